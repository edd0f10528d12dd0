//! What the protocols of agents have in common: an agent's id, the limits of its card, and the labels that say how
//! clients use it.

use std::fmt;

use axum::http::StatusCode;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rollcall_registry::registration::Capability;
use rollcall_registry::{Instance, InstanceId, KeySource, Lookup, PackedRegistration, Registration};
use sha2::{Digest, Sha256};

use crate::http::Failure;
use crate::limits::CARD_PACKED_BYTES_MAX;

/// Metadata keys of agents.
pub(crate) mod key {
    pub(crate) const DESCRIPTION: &str = "description";
    /// A name for people.
    pub(crate) const TITLE: &str = "title";
    /// Examples of what users ask the agent: a list of texts.
    pub(crate) const QUERIES: &str = "representative_queries";
    /// How the agent speaks A2A: one of [`A2A_BINDINGS`](super::A2A_BINDINGS).
    pub(crate) const A2A_BINDING: &str = "a2a.binding";
    pub(crate) const A2A_VERSION: &str = "a2a.version";
    /// How the agent speaks MCP: one of [`MCP_TRANSPORTS`](super::MCP_TRANSPORTS).
    pub(crate) const MCP_TRANSPORT: &str = "mcp.transport";
    /// How many tools of a server its registration lacks, and how many have no schemas there.
    pub(crate) const MCP_LEFT_OUT: [&str; 2] = ["mcp.tools_left_out", "mcp.schemas_left_out"];

    /// A member of a card's `capabilities`.
    pub(crate) fn setting(name: &str) -> String {
        format!("capabilities.{name}")
    }
}

pub(crate) const A2A_BINDINGS: [&str; 3] = ["JSONRPC", "HTTP+JSON", "GRPC"];

pub(crate) const MCP_TRANSPORTS: [&str; 2] = ["streamable-http", "sse"];

/// Marks a stored document as an A2A card, because other protocols store theirs in the same field.
const A2A_CARD_PREFIX: &str = "a2a:";

/// Each instance with an A2A card has the empty key. Its label does not tell, because a card can name any binding.
pub(crate) static A2A_CARD: KeySource = KeySource {
    name: "a2a/card",
    reads_only_registration: true,
    texts: |_, registration, each| {
        if registration.extras.document.is_some_and(|document| document.starts_with(A2A_CARD_PREFIX)) {
            each("");
        }
    },
};

/// Finds the instances whose protocol is [`AgentProtocol::A2a`].
pub(crate) fn speaking_a2a() -> Lookup {
    let labels = A2A_BINDINGS.map(|binding| Lookup::Label(key::A2A_BINDING.into(), binding.into()));
    Lookup::Any(labels.into_iter().chain([Lookup::Key(A2A_CARD.key(""))]).collect())
}

/// The protocol by which clients use an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AgentProtocol<'a> {
    /// The node has a card for it.
    A2a,
    /// By this transport.
    Mcp(&'a str),
}

impl<'a> AgentProtocol<'a> {
    /// None for instances that speak neither.
    pub(crate) fn from_instance(instance: &'a Instance) -> Option<Self> {
        let known = |key, words: &[&str]| instance.metadata_text(key).filter(|word| words.contains(word));
        if a2a_card(instance).is_some() || known(key::A2A_BINDING, &A2A_BINDINGS).is_some() {
            return Some(Self::A2a);
        }
        known(key::MCP_TRANSPORT, &MCP_TRANSPORTS).map(Self::Mcp)
    }
}

/// The document of a registration with an A2A card.
pub(crate) fn a2a_document(card: &str) -> Box<str> {
    [A2A_CARD_PREFIX, card].concat().into()
}

/// The A2A card that an agent registered.
pub(crate) fn a2a_card(instance: &Instance) -> Option<&str> {
    instance.registration().extras.document?.strip_prefix(A2A_CARD_PREFIX)
}

/// The id of an agent that names none: its name, and a part of the hash of its URL. An agent keeps it when it starts
/// again. It is part of URLs, and many proxies decode `%2F`, so it has only lower-case letters, digits and hyphens.
pub(crate) fn id_from(name: &str, url: &str) -> InstanceId {
    const NAME_CHARS_MAX: usize = 40;
    const HASH_DIGITS: usize = 12;
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let name: String = name.chars().take(NAME_CHARS_MAX).map(plain).collect();
    let hash = hex::encode(Sha256::digest(url.as_bytes()));
    InstanceId::parse(&format!("{name}-{}", &hash[..HASH_DIGITS])).expect("plain characters are a valid id")
}

/// Below this path of an agent's URL, clients of A2A look for its card.
pub(super) const CARD_PATH: &str = ".well-known/agent-card.json";

/// What an id needs as one segment of a path.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A name as one segment of a URL's path.
pub(crate) fn path_segment(name: &str) -> impl fmt::Display {
    utf8_percent_encode(&rollcall_api::segment::escape(name), SEGMENT).to_string()
}

/// The URL on this node that clients of A2A accept instead of the agent's own. `base` is the node's URL for the
/// tenant. It ends with a slash, because JavaScript's client would otherwise replace the id by the card's path.
pub(crate) fn a2a_url(base: &str, id: &str) -> String {
    format!("{base}/a2a/agents/{}/", path_segment(id))
}

/// The URL of an agent's card on this node.
pub(crate) fn a2a_card_url(base: &str, id: &str) -> String {
    a2a_url(base, id) + CARD_PATH
}

/// Removes capabilities whose name an earlier one has. A card can have a skill twice, and the registry allows each
/// capability once.
///
/// Each skill repeats the modes of its card. So this stops as soon as [`pack_card`] is sure to refuse the result.
pub(crate) fn distinct_capabilities(capabilities: impl IntoIterator<Item = Capability>) -> Box<[Capability]> {
    let (mut seen, mut bytes) = (std::collections::HashSet::new(), 0);
    let distinct = capabilities.into_iter().filter(|capability| seen.insert(capability.name.clone()));
    let needed = distinct.take_while(|capability| {
        let may_fit = bytes <= CARD_PACKED_BYTES_MAX;
        bytes += capability.detail.as_ref().map_or(0, |detail| detail.0.len());
        may_fit
    });
    needed.collect()
}

pub(super) fn card_too_large(detail: String) -> Failure {
    Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "card_too_large", detail)
}

/// Packs the registration that a card has become. It holds the card and also its skills, so it can be much larger.
pub(crate) fn pack_card(registration: &Registration) -> Result<PackedRegistration, Failure> {
    let packed = registration.pack();
    let bytes = packed.bytes();
    if bytes > CARD_PACKED_BYTES_MAX {
        return Err(card_too_large(format!(
            "the card takes at least {bytes} bytes with its skills, at most {CARD_PACKED_BYTES_MAX} are allowed: \
             shorten schemas or examples"
        )));
    }
    Ok(packed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn card_is_at_its_well_known_path() {
        let url = a2a_card_url("http://roll/ns/a", "http://a/b c");
        assert_eq!(url, "http://roll/ns/a/a2a/agents/http%3A%2F%2Fa%2Fb%20c/.well-known/agent-card.json");
    }

    #[test]
    fn id_is_safe_in_urls_and_stable() {
        assert_eq!(id_from("Hans", "http://10.0.0.7:9000/").as_str(), "hans-a95fa90c97eb");
        assert!(id_from("com/é: X", "u").as_str().starts_with("com----x-"));
        assert_eq!(id_from(&"N".repeat(300), "u").as_str().len(), 40 + 1 + 12);
        assert_ne!(id_from("Hans", "http://a"), id_from("Hans", "http://b"));
    }
}

//! Adds to a registration the tools or the card that the client has read itself, where the nodes may not connect.
//!
//! What the registration says comes before what the agent says.

use rollcall_agents::{McpServer, Transport, card_content};
use rollcall_api::Kind;
use rollcall_registry::Registration;
use serde::Deserialize;
use serde_json::Value;
use url::Url;

use super::agent::{CARD_PATH, distinct_capabilities};
use super::card::Card;
use super::local_card::{is_local, moved_to};
use super::terms::Terms;
use super::{RegistrationLimits, distinct, tools};
use crate::http::{Failure, Fields};

/// What an agent says about itself.
pub(crate) enum Description {
    Server(McpServer),
    /// As text, because a signature covers it.
    Card(String),
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Server {
    transport: String,
    name: String,
    title: String,
    version: String,
    description: String,
    tools: Vec<String>,
}

impl Description {
    /// Takes the member `mcp` or `a2a`.
    pub(crate) fn take(fields: &mut Fields<'_>) -> Option<Self> {
        let (member, taken) = match (fields.take("mcp"), fields.take("a2a")) {
            (Some(server), None) => ("mcp", parse_server(server).map(Self::Server)),
            (None, Some(Value::String(card))) => ("a2a", Ok(Self::Card(card))),
            (None, Some(_)) => ("a2a", Err("must be the text of a card".to_owned())),
            _ => ("mcp", Err("or `a2a` is required, but not both".to_owned())),
        };
        taken.map_err(|message| fields.fault(member, message)).ok()
    }

    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Server(_) => Kind::Tool,
            Self::Card(_) => Kind::Agent,
        }
    }

    /// A copy of `rollcall sync` is registered before its card is read, and then keeps its URL if that works.
    pub(crate) fn add_to(
        &self,
        own: &mut Registration,
        is_copy: bool,
        limits: RegistrationLimits,
    ) -> Result<(), Failure> {
        let url = Url::parse(&own.url).map_err(|error| Failure::fault("url", error.to_string()))?;
        let terms = Terms::of(own);
        let said = match self {
            Self::Server(server) => tools::registration(server, &url, &terms, limits),
            Self::Card(text) => {
                let (said, was_moved) = card_registration(text, &url, &terms, limits)?;
                if let Some(endpoint) = own_endpoint(&url, &said.url)
                    && (!is_copy || was_moved && Url::parse(&endpoint).is_ok_and(|it| it.path() != "/"))
                {
                    own.url = endpoint.as_str().into();
                }
                said
            }
        };
        own.version = own.version.take().or(said.version);
        own.metadata = said.metadata.merged(&own.metadata);
        let tags = distinct(own.tags.iter().chain(&said.tags).map(ToString::to_string).collect());
        own.tags = tags.into_iter().take(limits.tags_max).map(Into::into).collect();
        let named = std::mem::replace(&mut own.capabilities, said.capabilities);
        match self {
            Self::Server(server) => tools::set_tools(own, &server.tools, true, limits),
            Self::Card(_) => own.extras.document = said.extras.document,
        }
        let all = distinct_capabilities(std::mem::take(&mut own.capabilities).into_iter().chain(named));
        own.capabilities = all.into_iter().take(limits.capabilities_max).collect();
        Ok(())
    }
}

/// The endpoint that a card names, at the instance's own host. Replicas may share the name in their card, and callers
/// must be able to tell them apart. None if the instance has a path, or the card is for a proxy with other paths.
fn own_endpoint(instance_url: &Url, named: &str) -> Option<String> {
    let mut endpoint = Url::parse(named).ok()?;
    let is_same_server = endpoint.scheme() == instance_url.scheme() && endpoint.port() == instance_url.port();
    if !is_same_server || instance_url.path() != "/" || instance_url.query().is_some() {
        return None;
    }
    if endpoint.host() == instance_url.host() {
        return Some(named.to_owned());
    }
    endpoint.set_host(instance_url.host_str()).ok()?;
    Some(endpoint.into())
}

/// An agent in a container names `localhost`, so such a card gets the instance's address. Also returns whether it did.
fn card_registration(
    text: &str,
    instance_url: &Url,
    terms: &Terms,
    limits: RegistrationLimits,
) -> Result<(Registration, bool), Failure> {
    let as_given = Card::parse(text.as_bytes(), limits)?.registration(terms, limits);
    let named = Url::parse(&as_given.url);
    if !named.is_ok_and(|named| is_local(&named) && named.origin() != instance_url.origin()) {
        return Ok((as_given, false));
    }
    let mut place = instance_url.clone();
    place.set_path(&format!("{}/{CARD_PATH}", instance_url.path().trim_end_matches('/')));
    match card_content(text.as_bytes()).and_then(|card| moved_to(card, &place)) {
        Some(moved) => Ok((Card::parse(moved.as_bytes(), limits)?.registration(terms, limits), true)),
        None => Ok((as_given, false)),
    }
}

fn parse_server(server: Value) -> Result<McpServer, String> {
    let Server { transport, name, title, version, description, tools } =
        serde_json::from_value(server).map_err(|error| format!("is no description of a server: {error}"))?;
    let transport = Transport::parse(&transport).ok_or("needs the transport `streamable-http` or `sse`")?;
    Ok(McpServer { transport, name, title, version, description, tools })
}

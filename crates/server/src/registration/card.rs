//! Agent cards that clients register: each is checked, and converted into a registration that keeps its bytes.
//!
//! A card may be of either generation of A2A: 1.0 lists `supportedInterfaces`, and 0.3 has its `url` at the top. Many
//! agents write both into one card. Then the new members count.

use rollcall_agents::{DOCUMENT_VALUES_MAX, is_huge_document};
use rollcall_api::{CapabilityDetail, Fault};
use rollcall_registry::ids::check_name;
use rollcall_registry::registration::{Capability, Extras};
use rollcall_registry::{Kind, Metadata, MetadataValue, Protocol, Registration, ServiceName};
use serde::Deserialize;
use serde_json::{Map, Value};
use url::{Host, Url};

use super::agent::{a2a_document, card_too_large, distinct_capabilities, key};
use super::card_types;
use super::terms::Terms;
use super::{CAPABILITIES_MAX, RegistrationLimits, URL_BYTES_MAX, check_url, distinct, json_text, name_rule};
use crate::http::{Failure, Faults, LEVELS_MAX, parse_json, strip_bom};

/// The interface of a card that does not name it.
const BINDING: &str = "JSONRPC";
const GRPC: &str = "GRPC";
/// The versions of A2A of cards that do not name it.
const VERSION: &str = "1.0";
const FORMER_VERSION: &str = "0.3.0";

pub(crate) const UNSPECIFIED_HOST: &str = "has the host 0.0.0.0 or [::], which no other machine can use, and which \
    gives all replicas one id: let the agent name the address at which clients reach it";

/// Fewer examples say little about an agent, and readers of ARD want no more.
const QUERIES_MIN: usize = 2;
const QUERIES_MAX: usize = 5;

/// The members of a card's `capabilities` that become labels, with the names that the labels of all protocols have.
/// What the registry calls capabilities are a card's skills.
pub(crate) const SETTINGS: [(&str, &str); 4] = [
    ("streaming", "streaming"),
    ("pushNotifications", "push_notifications"),
    ("stateTransitionHistory", "state_transition_history"),
    ("extendedAgentCard", "extended_agent_card"),
];

/// The members of a card that a registration has too.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Document {
    name: Option<String>,
    description: Option<String>,
    version: Option<String>,
    supported_interfaces: Option<Vec<Interface>>,
    url: Option<String>,
    preferred_transport: Option<String>,
    protocol_version: Option<String>,
    #[serde(default, deserialize_with = "rollcall_api::json::literal")]
    capabilities: Option<Map<String, Value>>,
    default_input_modes: Option<Vec<String>>,
    default_output_modes: Option<Vec<String>>,
    skills: Option<Vec<Skill>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Interface {
    url: Option<String>,
    protocol_binding: Option<String>,
    protocol_version: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Skill {
    id: Option<String>,
    name: Option<String>,
    description: Option<String>,
    tags: Option<Vec<String>>,
    examples: Option<Vec<String>>,
    input_modes: Option<Vec<String>>,
    output_modes: Option<Vec<String>>,
}

/// How to reach an agent.
#[derive(Debug)]
struct Endpoint {
    url: String,
    binding: String,
    version: String,
}

/// A checked card.
#[derive(Debug)]
pub(crate) struct Card<'t> {
    text: &'t str,
    name: ServiceName,
    endpoint: Endpoint,
    document: Document,
}

impl<'t> Card<'t> {
    pub(crate) fn parse(text: &'t [u8], limits: RegistrationLimits) -> Result<Self, Failure> {
        let text = strip_bom(text);
        if is_huge_document(text) {
            return Err(card_too_large(format!(
                "the card has more than {DOCUMENT_VALUES_MAX} JSON names and values"
            )));
        }
        Self::check(text, parse_json(text, LEVELS_MAX)?, limits)
    }

    /// Checks a card whose text was parsed already.
    pub(crate) fn check(text: &'t [u8], mut value: Value, limits: RegistrationLimits) -> Result<Self, Failure> {
        let (mut wrong_types, mut faults) = (Faults::default(), Faults::default());
        card_types::check(&mut value, &mut wrong_types);
        let document: Document = serde_json::from_value(value).expect("the types of all members were checked");
        let is_short = |text: &str| check_name(text, limits.name_bytes_max);
        let name = match document.name.as_deref() {
            Some(name) => is_short(name).and_then(|()| ServiceName::parse(name)).map_err(|error| error.to_string()),
            None => Err("is required".to_owned()),
        };
        let name = name.map_err(|message| faults.push("name", message)).ok();
        let endpoint = endpoint(&document, limits, &mut faults);
        let version = document.version.as_deref().filter(|version| !version.is_empty());
        if let Some(Err(error)) = version.map(name_rule) {
            faults.push("version", error.to_string());
        }
        check_skills(document.skills.as_deref().unwrap_or_default(), limits, &mut faults);
        let is_valid = wrong_types.is_empty() && faults.is_empty();
        let (Some(name), Some(endpoint), true) = (name, endpoint, is_valid) else {
            return Err(Failure::from_faults(together(wrong_types, faults)));
        };
        let text = str::from_utf8(text).expect("JSON is UTF-8");
        Ok(Self { text, name, endpoint, document })
    }

    /// Converts the card into a registration with terms for which a card has no member.
    pub(crate) fn registration(&self, terms: &Terms, limits: RegistrationLimits) -> Registration {
        let Self { text, name, endpoint, document } = self;
        let skills = document.skills.as_deref().unwrap_or_default();
        let tags = skills.iter().flat_map(|skill| skill.tags.iter().flatten());
        // The card keeps tags that the registry cannot have.
        let tags = distinct(tags.filter(|tag| name_rule(tag).is_ok()).cloned().collect());
        let version = document.version.as_deref().filter(|version| !version.is_empty());
        let plain = terms.registration(name.clone(), &endpoint.url);
        Registration {
            kind: Kind::Agent,
            protocol: if endpoint.binding == GRPC { Protocol::Grpc } else { plain.protocol },
            version: version.map(Into::into),
            tags: tags.into_iter().take(limits.tags_max).map(Into::into).collect(),
            capabilities: distinct_capabilities(skills.iter().map(|skill| skill.capability(document))),
            metadata: self.metadata(skills),
            extras: Extras { document: Some(a2a_document(text)), ..plain.extras },
            ..plain
        }
    }

    /// The metadata: labels for selectors, and what searches by text read.
    fn metadata(&self, skills: &[Skill]) -> Metadata {
        let Self { endpoint, document, .. } = self;
        let queries = skills.iter().flat_map(|skill| skill.examples.iter().flatten());
        let mut queries = distinct(queries.filter(|query| !query.trim().is_empty()).cloned().collect());
        queries.truncate(QUERIES_MAX);
        let queries = (queries.len() >= QUERIES_MIN).then(|| json_text(&queries).0);
        let settings = document.capabilities.iter().flat_map(|capabilities| {
            let is_on = move |member: &str| capabilities.get(member) == Some(&Value::Bool(true));
            SETTINGS.iter().filter(move |(member, _)| is_on(member)).map(|(_, name)| key::setting(name))
        });
        let settings: Vec<_> = settings.collect();
        let labels = [
            (key::A2A_BINDING, Some(MetadataValue::Text(&endpoint.binding))),
            (key::A2A_VERSION, Some(MetadataValue::Text(&endpoint.version))),
            (key::DESCRIPTION, document.description.as_deref().map(MetadataValue::Text)),
            (key::QUERIES, queries.as_deref().map(MetadataValue::Json)),
        ];
        let labels = labels.into_iter().filter_map(|(key, value)| Some((key, value?)));
        Metadata::new(labels.chain(settings.iter().map(|name| (name.as_str(), MetadataValue::Json("true")))))
    }
}

impl Skill {
    fn capability(&self, card: &Document) -> Capability {
        let id = self.id.clone().expect("a checked skill has an id");
        let texts = [&self.name, &self.description].into_iter().flatten();
        let mut texts: Vec<&str> = texts.map(String::as_str).filter(|text| !text.is_empty()).collect();
        texts.dedup();
        let detail = CapabilityDetail {
            capability_name: id.clone(),
            description: Some(texts.join(" — ")).filter(|text| !text.is_empty()),
            input_types: modes(&self.input_modes, &card.default_input_modes),
            output_types: modes(&self.output_modes, &card.default_output_modes),
            ..CapabilityDetail::default()
        };
        Capability { name: id.into(), detail: Some(json_text(&detail)) }
    }
}

/// Many agents write the address that they listen on into their card.
pub(crate) fn has_unspecified_host(url: &str) -> bool {
    match Url::parse(url).ok().and_then(|url| Host::parse(url.host_str()?).ok()) {
        Some(Host::Ipv4(address)) => address.is_unspecified(),
        Some(Host::Ipv6(address)) => address.is_unspecified(),
        Some(Host::Domain(_)) | None => false,
    }
}

/// All faults of a card. A value with a wrong type was replaced by an empty one, whose faults say nothing new.
fn together(wrong_types: Faults, others: Faults) -> Faults {
    let wrong_types = wrong_types.into_vec();
    let is_new = |other: &Fault| !wrong_types.iter().any(|wrong| is_within(&other.field, &wrong.field));
    let others: Vec<_> = others.into_vec().into_iter().filter(is_new).collect();
    let mut all = Faults::default();
    wrong_types.into_iter().chain(others).for_each(|Fault { field, message }| all.push(field, message));
    all
}

/// Whether a path names a value or something in it. The empty path names the whole card.
fn is_within(path: &str, value: &str) -> bool {
    let rest = path.strip_prefix(value);
    value.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// A skill's own modes, otherwise those of its card.
fn modes(own: &Option<Vec<String>>, of_card: &Option<Vec<String>>) -> Option<Vec<String>> {
    [own, of_card].into_iter().flatten().find(|modes| !modes.is_empty()).cloned()
}

/// The interface that the agent prefers.
fn endpoint(document: &Document, limits: RegistrationLimits, faults: &mut Faults) -> Option<Endpoint> {
    let interfaces = document.supported_interfaces.as_deref().unwrap_or_default();
    let (field, default, interface) = match interfaces.first() {
        Some(interface) => ("supportedInterfaces[0].url", VERSION, interface.clone()),
        None => {
            let (url, binding) = (document.url.clone(), document.preferred_transport.clone());
            let interface =
                Interface { url, protocol_binding: binding, protocol_version: document.protocol_version.clone() };
            ("url", FORMER_VERSION, interface)
        }
    };
    let or_default = |text: Option<String>, default: &str| {
        text.filter(|text| !text.is_empty()).unwrap_or_else(|| default.to_owned())
    };
    let binding = or_default(interface.protocol_binding, BINDING);
    let version = or_default(interface.protocol_version, default);
    let Some(url) = interface.url.filter(|url| !url.is_empty()) else {
        faults.push(field, "is required");
        return None;
    };
    // Clients of gRPC write only host and port.
    let url = if binding == GRPC && !url.contains("://") { format!("grpc://{url}") } else { url };
    let fault = match limits.checks_urls {
        true => check_url(&url).err().map(|error| error.to_string()),
        false => check_name(&url, URL_BYTES_MAX).err().map(|error| error.to_string()),
    };
    if let Some(message) = fault {
        faults.push(field, message);
        return None;
    }
    Some(Endpoint { url, binding, version })
}

fn check_skills(skills: &[Skill], limits: RegistrationLimits, faults: &mut Faults) {
    let count_max = limits.capabilities_max.min(CAPABILITIES_MAX);
    if skills.len() > count_max {
        faults.push("skills", format!("has {} entries, at most {count_max} are allowed", skills.len()));
        return;
    }
    for (n, skill) in skills.iter().enumerate() {
        let fault = match skill.id.as_deref() {
            Some(id) => name_rule(id).err().map(|error| error.to_string()),
            None => Some("is required".to_owned()),
        };
        if let Some(message) = fault {
            faults.push(format!("skills[{n}].id"), message);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    const LIMITS: RegistrationLimits = RegistrationLimits::DEFAULT;

    fn registration(card: &Value) -> Registration {
        let text = card.to_string();
        Card::parse(text.as_bytes(), LIMITS).unwrap().registration(&Terms::default_for(LIMITS), LIMITS)
    }

    #[test]
    fn endpoint_is_that_of_the_newer_generation() {
        let label = |registration: &Registration, key| match registration.metadata.pairs().get(key) {
            Some(MetadataValue::Text(text)) => text.to_owned(),
            other => panic!("{key}: {other:?}"),
        };
        let old =
            json!({"name": "a", "url": "http://old", "preferredTransport": "HTTP+JSON", "protocolVersion": "0.3.1"});
        let mut both = old.clone();
        both["supportedInterfaces"] = json!([{"url": "new:50051", "protocolBinding": "GRPC"}, {"url": "http://x"}]);
        let bare = json!({"name": "a", "url": "http://old", "supportedInterfaces": []});
        for (card, url, binding, version) in [
            (&old, "http://old", "HTTP+JSON", "0.3.1"),
            (&both, "grpc://new:50051", "GRPC", "1.0"),
            (&bare, "http://old", "JSONRPC", "0.3.0"),
        ] {
            let registration = registration(card);
            assert_eq!(&*registration.url, url);
            assert_eq!(label(&registration, key::A2A_BINDING), binding);
            assert_eq!(label(&registration, key::A2A_VERSION), version);
        }
        assert_eq!(registration(&both).protocol, Protocol::Grpc);
    }

    #[test]
    fn skills_become_capabilities_tags_and_queries() {
        let skill =
            |n: usize| json!({"id": format!("s{n}"), "tags": [format!("t{n}"), "t"], "examples": [format!("e{n}")]});
        let mut skills: Vec<_> = (0..100).map(skill).collect();
        skills.push(json!({"id": "s0", "name": "second", "tags": ["", "a\nb"]}));
        let large = registration(&json!({"name": "a", "url": "http://a", "skills": skills}));
        assert_eq!((large.capabilities.len(), large.tags.len()), (100, 64));
        let queries = |registration: &Registration| match registration.metadata.pairs().get(key::QUERIES) {
            Some(MetadataValue::Json(list)) => list.to_owned(),
            _ => String::new(),
        };
        assert_eq!(queries(&large), r#"["e0","e1","e2","e3","e4"]"#);
        assert_eq!(queries(&registration(&json!({"name": "a", "url": "http://a", "skills": [skill(0)]}))), "");
    }

    #[test]
    fn byte_order_mark_is_no_part_of_the_card() {
        let card = Card::parse("\u{feff}{\"name\":\"a\",\"url\":\"http://a\"}".as_bytes(), LIMITS).unwrap();
        assert_eq!(card.text, r#"{"name":"a","url":"http://a"}"#);
    }

    /// Any JSON value, often one of a card.
    fn member() -> impl Strategy<Value = Value> {
        prop_oneof![
            Just(json!(null)),
            Just(json!("x")),
            Just(json!("http://a")),
            Just(json!(7)),
            Just(json!(true)),
            Just(json!(["x", null])),
            Just(json!([{"id": "s", "url": "http://a", "tags": ["x"], "examples": ["a", "b"]}])),
            Just(json!({"streaming": true, "x": ["y"]})),
        ]
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = Card::parse(&text, LIMITS);
        }

        #[test]
        fn accepted_cards_become_registrations(members in proptest::collection::vec((0..10usize, member()), 0..8)) {
            let names = [
                "url", "supportedInterfaces", "skills", "capabilities", "version", "security", "provider",
                "defaultInputModes", "signatures", "more",
            ];
            let mut card = json!({"name": "n", "url": "http://a"});
            for (at, value) in members {
                card[names[at]] = value;
            }
            let text = card.to_string();
            if let Ok(card) = Card::parse(text.as_bytes(), LIMITS) {
                let registration = card.registration(&Terms::default_for(LIMITS), LIMITS);
                let document = registration.extras.document.unwrap();
                prop_assert_eq!(&*document, format!("a2a:{text}"));
            }
        }
    }
}

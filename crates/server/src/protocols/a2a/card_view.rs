//! Cards for instances that registered without one. The node makes one if the labels say how the instance speaks A2A.
//! Otherwise no client could use it.

use std::borrow::Cow;

use rollcall_registry::registration::CapabilityView;
use rollcall_registry::{Instance, MetadataValue};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::registration::agent::{A2A_BINDINGS, key};
use crate::registration::card::SETTINGS;

/// What an instance of another protocol certainly understands.
const MODES: [&str; 1] = ["text/plain"];

/// The version of A2A without a label.
const VERSION: &str = "1.0";
/// What the versions before 1.0 begin with, and the last of them.
const FORMER: &str = "0.";
const FORMER_VERSION: &str = "0.3.0";

/// The version of an agent that names none. Clients need one.
const AGENT_VERSION: &str = "1.0.0";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Card<'a> {
    name: &'a str,
    description: &'a str,
    version: &'a str,
    #[serde(flatten)]
    endpoint: Endpoint<'a>,
    capabilities: Map<String, Value>,
    default_input_modes: [&'static str; 1],
    default_output_modes: [&'static str; 1],
    skills: Vec<Skill<'a>>,
}

/// How to reach the agent, in both generations of A2A.
#[derive(Serialize)]
#[serde(untagged)]
enum Endpoint<'a> {
    #[serde(rename_all = "camelCase")]
    Interfaces { supported_interfaces: [Interface<'a>; 1] },
    #[serde(rename_all = "camelCase")]
    Url { url: &'a str, preferred_transport: &'a str, protocol_version: &'a str },
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Interface<'a> {
    url: &'a str,
    protocol_binding: &'a str,
    protocol_version: &'a str,
}

#[derive(Serialize)]
struct Skill<'a> {
    id: &'a str,
    name: &'a str,
    description: Cow<'a, str>,
    tags: [&'a str; 1],
}

/// The member of a capability that a skill has too.
#[derive(Default, Deserialize)]
struct Detail<'a> {
    #[serde(borrow, default)]
    description: Cow<'a, str>,
}

/// Makes a card as JSON. None if the labels do not say how the instance speaks A2A.
pub(super) fn card_of(instance: &Instance) -> Option<Vec<u8>> {
    let binding = instance.metadata_text(key::A2A_BINDING).filter(|binding| A2A_BINDINGS.contains(binding))?;
    let label = |key: &str| instance.metadata_value(key).and_then(MetadataValue::label);
    let version = label(key::A2A_VERSION).filter(|version| !version.is_empty()).unwrap_or(VERSION);
    let registration = instance.registration();
    // Clients of gRPC expect only host and port.
    let url = registration.url.strip_prefix("grpc://").filter(|_| binding == "GRPC").unwrap_or(registration.url);
    let endpoint = match version.starts_with(FORMER) {
        true => Endpoint::Url {
            url,
            preferred_transport: binding,
            protocol_version: if version == "0.3" { FORMER_VERSION } else { version },
        },
        false => Endpoint::Interfaces {
            supported_interfaces: [Interface { url, protocol_binding: binding, protocol_version: version }],
        },
    };
    let is_on = |name: &str| label(&key::setting(name)) == Some("true");
    let settings = SETTINGS.iter().filter(|(_, name)| is_on(name));
    let card = Card {
        name: registration.name,
        description: instance.metadata_text(key::DESCRIPTION).unwrap_or(registration.name),
        version: registration.version.unwrap_or(AGENT_VERSION),
        endpoint,
        capabilities: settings.map(|(member, _)| ((*member).to_owned(), Value::Bool(true))).collect(),
        default_input_modes: MODES,
        default_output_modes: MODES,
        skills: registration.capabilities.map(skill).collect(),
    };
    Some(serde_json::to_vec(&card).expect("a card has no failing serializer"))
}

fn skill(capability: CapabilityView<'_>) -> Skill<'_> {
    let CapabilityView { name, detail } = capability;
    // Another protocol may store other members there.
    let Detail { description } = detail.and_then(|detail| serde_json::from_str(detail).ok()).unwrap_or_default();
    let description = if description.is_empty() { Cow::Borrowed(name) } else { description };
    Skill { id: name, name, description, tags: [name] }
}

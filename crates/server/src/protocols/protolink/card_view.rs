//! Instances as cards. A card that a client registered is returned as it was stored. For every other instance,
//! whichever protocol registered it, this module makes a card that clients can read.

use std::borrow::Cow;

use rollcall_api::json::Raw;
use rollcall_registry::registration::{CapabilityView, RegistrationView};
use rollcall_registry::{Instance, MetadataValue, Protocol};
use serde::Deserialize;

use super::card::{
    CARD_SETTINGS, CardSetting, CardSettings, Document, FORMAT, Formats, PROTOCOL_VERSION, SkillDocument, TRANSPORT,
    VERSION,
};

/// Metadata keys for members of a card that a registration has no field for.
pub(super) mod key {
    pub(in super::super) use crate::registration::agent::key::{DESCRIPTION, setting};

    pub(in super::super) const TRANSPORT: &str = "transport";
    pub(in super::super) const PROTOCOL_VERSION: &str = "protocol_version";
    pub(in super::super) const INPUT_FORMATS: &str = "input_formats";
    pub(in super::super) const OUTPUT_FORMATS: &str = "output_formats";
    pub(in super::super) const SECURITY_SCHEMES: &str = "security_schemes";
    pub(in super::super) const INTERFACES: &str = "additional_interfaces";
}

/// Marks a stored document as a card, because other protocols store theirs in the same field.
const CARD_PREFIX: &str = "protolink:";

pub(super) fn stored_document(card: &str) -> Box<str> {
    format!("{CARD_PREFIX}{card}").into()
}

/// An instance as a card.
pub(super) struct CardView<'a> {
    instance: &'a Instance,
    pub(super) registration: RegistrationView<'a>,
}

/// The members of a capability that a skill has too.
#[derive(Default, Deserialize)]
struct Detail<'a> {
    #[serde(borrow, default)]
    description: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    input_schema: Option<Raw<'a>>,
    #[serde(borrow, default)]
    output_schema: Option<Raw<'a>>,
}

impl<'a> CardView<'a> {
    pub(super) fn new(instance: &'a Instance) -> Self {
        Self { instance, registration: instance.registration() }
    }

    fn text(&self, key: &str) -> Option<&'a str> {
        match self.instance.metadata_value(key) {
            Some(MetadataValue::Text(text)) if !text.is_empty() => Some(text),
            _ => None,
        }
    }

    pub(super) fn description(&self) -> Cow<'a, str> {
        let default = || Cow::Owned(format!("{} {}", self.registration.kind, self.registration.name));
        self.text(key::DESCRIPTION).map_or_else(default, Cow::Borrowed)
    }

    /// Clients refuse a card without a URL.
    pub(super) fn url(&self) -> Cow<'a, str> {
        match self.registration.url {
            "" => format!("urn:rollcall:{}", self.registration.id).into(),
            url => url.into(),
        }
    }

    pub(super) fn transport(&self) -> &'a str {
        self.text(key::TRANSPORT).unwrap_or(match self.registration.protocol {
            Protocol::Http | Protocol::Https => TRANSPORT,
            Protocol::Ws => "websocket",
            other => other.as_str(),
        })
    }

    pub(super) fn version(&self) -> &'a str {
        self.registration.version.unwrap_or(VERSION)
    }

    pub(super) fn protocol_version(&self) -> &'a str {
        self.text(key::PROTOCOL_VERSION).unwrap_or(PROTOCOL_VERSION)
    }

    /// Returns one of the card's settings. Without a label a switch is off, even `delegation`: only Protolink agents
    /// can take a delegated task.
    pub(super) fn setting(&self, (name, setting): (&str, CardSetting)) -> CardSetting {
        let label = self.instance.metadata_value(&key::setting(name)).and_then(MetadataValue::label);
        match setting {
            CardSetting::Switch(_) => CardSetting::Switch(label == Some("true")),
            CardSetting::Count(default) => CardSetting::Count(label.and_then(|n| n.parse().ok()).unwrap_or(default)),
            CardSetting::OptionalSwitch(_) => CardSetting::OptionalSwitch(label.and_then(|on| on.parse().ok())),
        }
    }

    fn list(&self, key: &str) -> Formats<'a> {
        match self.instance.metadata_value(key) {
            Some(MetadataValue::Json(json)) if json.starts_with('[') => {
                Formats::Raw(serde_json::from_str(json).expect("the node wrote this metadata as JSON"))
            }
            _ => Formats::Default([FORMAT]),
        }
    }

    /// Appends the card as JSON.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let document = self.registration.extras.document;
        if let Some(document) = document.and_then(|document| document.strip_prefix(CARD_PREFIX)) {
            out.extend_from_slice(document.as_bytes());
            return;
        }
        let (description, url) = (self.description(), self.url());
        let capabilities: Vec<_> =
            self.registration.capabilities.map(|capability| (capability, detail(capability))).collect();
        let document = Document {
            name: self.registration.name,
            description: &description,
            url: &url,
            transport: self.transport(),
            version: self.version(),
            protocol_version: self.protocol_version(),
            capabilities: CardSettings(CARD_SETTINGS.map(|setting| self.setting(setting))),
            skills: capabilities.iter().map(|(capability, detail)| skill(capability, detail)).collect(),
            input_formats: self.list(key::INPUT_FORMATS),
            output_formats: self.list(key::OUTPUT_FORMATS),
            security_schemes: Raw::EMPTY_OBJECT,
            tags: self.registration.tags.collect(),
            additional_interfaces: &[],
        };
        serde_json::to_writer(out, &document).expect("a card has no failing serializer");
    }
}

fn detail(capability: CapabilityView<'_>) -> Detail<'_> {
    // Another protocol may store other members there.
    capability.detail.and_then(|detail| serde_json::from_str(detail).ok()).unwrap_or_default()
}

fn skill<'a>(capability: &CapabilityView<'a>, detail: &'a Detail<'a>) -> SkillDocument<'a> {
    let schema = |schema: Option<Raw<'a>>| schema.filter(|schema| schema.get().starts_with('{'));
    SkillDocument {
        id: capability.name,
        description: detail.description.as_deref().unwrap_or_default(),
        input_schema: schema(detail.input_schema).unwrap_or(Raw::EMPTY_OBJECT),
        output_schema: schema(detail.output_schema).unwrap_or(Raw::EMPTY_OBJECT),
        tags: &[],
        examples: Raw::EMPTY_LIST,
    }
}

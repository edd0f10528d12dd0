//! What Consul's clients register and a registration has no field for. The registry keeps it beside the registration.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use rollcall_api::CheckType;
use rollcall_node::checks::Probe;
use rollcall_registry::{CheckState, RegistrationView, Status};
use serde::{Deserialize, Serialize};

/// Marks a stored document as this protocol's, because other protocols store theirs in the same field.
const PREFIX: &str = "consul:";

/// The statuses of a check, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum CheckStatus {
    Passing,
    Warning,
    Critical,
}

impl CheckStatus {
    pub(super) const ALL: [Self; 3] = [Self::Passing, Self::Warning, Self::Critical];

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    pub(super) fn of(state: CheckState) -> Self {
        match state {
            _ if state.is_failing() => Self::Critical,
            CheckState::Warning => Self::Warning,
            _ => Self::Passing,
        }
    }

    pub(super) fn to_state(self) -> CheckState {
        match self {
            Self::Passing => CheckState::Passing,
            Self::Warning => CheckState::Warning,
            Self::Critical => CheckState::Critical,
        }
    }

    /// The status that an instance without named checks reports by this.
    pub(super) fn to_status(self) -> Status {
        match self {
            Self::Passing => Status::Active,
            Self::Warning => Status::Degraded,
            Self::Critical => Status::Error,
        }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|status| status.as_str() == text)
    }
}

/// Where the status of a check comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum CheckKind {
    /// The instance reports it.
    Ttl,
    Http,
    Tcp,
    Grpc,
    /// An order takes the instance out of service. No registration contains this kind.
    Maintenance,
    /// `catalog/register` sets it.
    Fixed,
}

impl CheckKind {
    pub(super) fn of(probe: &Probe) -> Self {
        match probe.check_type() {
            CheckType::Tcp => Self::Tcp,
            CheckType::Grpc => Self::Grpc,
            _ => Self::Http,
        }
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Ttl => "ttl",
            Self::Http => "http",
            Self::Tcp => "tcp",
            Self::Grpc => "grpc",
            Self::Maintenance => "maintenance",
            Self::Fixed => "",
        }
    }

    /// Whether the nodes make this check.
    pub(super) fn is_made_by_nodes(self) -> bool {
        matches!(self, Self::Http | Self::Tcp | Self::Grpc)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CheckDocument {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) kind: CheckKind,
    /// The status before the first report or result.
    pub(super) first_status: CheckStatus,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) notes: String,
}

/// A further address of a service. Kratos writes a URL into it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TaggedAddress {
    pub(super) address: String,
    pub(super) port: u16,
}

/// One of several ports of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NamedPort {
    pub(super) name: String,
    pub(super) number: u16,
    pub(super) is_default: bool,
}

/// The node that `catalog/register` names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ExternalNode {
    pub(super) name: String,
    pub(super) address: String,
}

impl ExternalNode {
    pub(super) fn machine(&self) -> Box<str> {
        external_machine(&self.name)
    }
}

/// Begins the registry's name of an [`ExternalNode`]. Any client can change those, so none may be named like a caller.
pub(super) const EXTERNAL_MACHINE: &str = "node:";

pub(super) fn external_machine(node: &str) -> Box<str> {
    format!("{EXTERNAL_MACHINE}{}", node.to_ascii_lowercase()).into()
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Document {
    /// Unique within one Consul agent. The registry's id can be longer.
    pub(super) id: String,
    /// The address that registered the instance, if it is not the instance's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) caller: Option<IpAddr>,
    /// Whether the registration had no port. Otherwise the URL's scheme would determine one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_without_port: bool,
    /// Whether the registration had an `Address`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_address: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) warning_weight: Option<u32>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) enable_tag_override: bool,
    /// Only in the form of [`unnamed_checks`](super::unnamed_checks).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) checks: Vec<CheckDocument>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) tagged_addresses: BTreeMap<String, TaggedAddress>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) ports: Vec<NamedPort>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) node: Option<ExternalNode>,
}

impl Document {
    pub(super) fn stored(&self) -> Box<str> {
        let text = serde_json::to_string(self).expect("a document has text keys and no failing serializer");
        format!("{PREFIX}{text}").into()
    }

    /// None if another protocol registered the instance.
    pub(super) fn from_registration(registration: &RegistrationView<'_>) -> Option<Self> {
        serde_json::from_str(registration.extras.document?.strip_prefix(PREFIX)?).ok()
    }
}

/// The part of a [`Document`] that names the instance. It is read in place, which is much faster.
#[derive(Deserialize)]
pub(super) struct Names<'a> {
    #[serde(borrow)]
    pub(super) id: Cow<'a, str>,
    pub(super) caller: Option<&'a str>,
    #[serde(default, borrow)]
    pub(super) checks: Vec<CheckName<'a>>,
    pub(super) node: Option<ExternalNode>,
}

#[derive(Deserialize)]
pub(super) struct CheckName<'a> {
    #[serde(borrow)]
    pub(super) id: Cow<'a, str>,
}

impl<'a> Names<'a> {
    /// None if another protocol registered the instance.
    pub(super) fn from_registration(registration: &RegistrationView<'a>) -> Option<Self> {
        serde_json::from_str(registration.extras.document?.strip_prefix(PREFIX)?).ok()
    }
}

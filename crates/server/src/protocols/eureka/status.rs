//! The words of this protocol for the status of an instance.

use rollcall_registry::{Instance, Status};
use serde::{Deserialize, Serialize};

use super::document::Document;

/// In alphabetical order, as in the hash of a registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(super) enum EurekaStatus {
    Down,
    OutOfService,
    Starting,
    Unknown,
    Up,
}

impl EurekaStatus {
    const ALL: [Self; 5] = [Self::Down, Self::OutOfService, Self::Starting, Self::Unknown, Self::Up];

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Down => "DOWN",
            Self::OutOfService => "OUT_OF_SERVICE",
            Self::Starting => "STARTING",
            Self::Unknown => "UNKNOWN",
            Self::Up => "UP",
        }
    }

    /// Accepts both cases, as the original does. The error names all words.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let known = Self::ALL.into_iter().find(|status| status.as_str().eq_ignore_ascii_case(text));
        known.ok_or_else(|| format!("must be one of {}", Self::ALL.map(Self::as_str).join(", ")))
    }

    /// The status that an instance reports when it registers with this one.
    pub(super) fn to_registry(self) -> Status {
        match self {
            Self::Up => Status::Active,
            Self::Down => Status::Error,
            // In every protocol, clients skip an instance under maintenance.
            Self::OutOfService | Self::Starting | Self::Unknown => Status::Maintenance,
        }
    }

    /// Whether a registration with this status counts in spite of an override. Only the instance can know that it
    /// does not work.
    pub(super) fn outranks_override(self) -> bool {
        matches!(self, Self::Down | Self::Starting | Self::Unknown)
    }

    /// The override that a client has set.
    pub(super) fn client_override(instance: &Instance) -> Option<Self> {
        Self::parse(instance.rare.order_label()?).ok()
    }

    /// The override that clients see. The orders of operators and of other protocols are overrides too.
    pub(super) fn shown_override(instance: &Instance) -> Self {
        let (set, has_orders) = (Self::client_override(instance), !instance.rare.orders().is_empty());
        match set {
            None | Some(Self::Up) if has_orders => Self::OutOfService,
            _ => set.unwrap_or(Self::Unknown),
        }
    }

    /// The status that clients see, unless the instance is [`stopping`](super::stopping). The registry decides whether
    /// it is `UP`.
    pub(super) fn from_instance(instance: &Instance) -> Self {
        match instance.status() {
            Status::Active | Status::Degraded => Self::Up,
            // Clients see an offline instance only as one that has left.
            Status::Error | Status::Offline => Self::Down,
            Status::Maintenance => Self::under_maintenance(instance),
        }
    }

    /// The registry has one status for several of this protocol's words.
    fn under_maintenance(instance: &Instance) -> Self {
        let document = Document::stored(&instance.registration());
        let (registered, outranked) = document.map_or((None, None), |document| (document.status, document.outranked));
        let registered = registered.filter(|status| status.to_registry() == instance.reported_status);
        if instance.rare.orders().is_empty() {
            return registered.unwrap_or(Self::OutOfService);
        }
        let overridden = Self::shown_override(instance);
        registered.filter(|_| outranked == Some(overridden)).unwrap_or(overridden)
    }
}

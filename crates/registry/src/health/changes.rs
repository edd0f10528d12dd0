//! What commands say about checks, and about the orders of clients.

use serde::{Deserialize, Serialize};

use super::checks::{
    CHECK_ID_BYTES_MAX, CHECK_TEXT_BYTES_MAX, CheckDefinition, CheckSecret, CheckState, OUTPUT_BYTES_MAX, is_id,
};
use super::lifetime::LifetimeChoice;
use super::orders::REASON_BYTES_MAX;
use super::spec::CheckSpec;
use crate::ids::InstanceId;
use crate::registration::Status;

/// A check as a client defines it. If its id is known, it keeps its state, and its TTL starts again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCheck {
    pub definition: CheckDefinition,
    pub secret: Option<CheckSecret>,
    /// The state and the output until the first result.
    pub first: CheckState,
    pub output: Box<str>,
}

impl NewCheck {
    pub(crate) fn secret_text(&self) -> &str {
        self.secret.as_ref().map_or("", CheckSecret::expose)
    }

    fn bytes(&self) -> usize {
        self.definition.bytes() + self.secret_text().len() + self.output.len()
    }

    fn is_within_bounds(&self) -> bool {
        let definition = &self.definition;
        let texts = [&*definition.notes, definition.spec().map_or("", CheckSpec::json), self.secret_text()];
        is_id(&definition.id)
            && definition.name.len() <= CHECK_ID_BYTES_MAX
            && texts.iter().all(|text| text.len() <= CHECK_TEXT_BYTES_MAX)
            && self.output.len() <= OUTPUT_BYTES_MAX
            && ![definition.ttl_ms(), definition.remove_after_ms].contains(&Some(0))
    }
}

/// What the result of a check rests on. The position of a variant is the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Basis {
    /// A refused connection is an answer too.
    #[default]
    Answer,
    Silence,
    /// The check could not run at any node.
    Obstacle,
}

/// One version of a check, which fails without an answer of its instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unanswered {
    pub id: Box<str>,
    pub version: u64,
    /// Critical. Only the previous release also calls this a warning, for an unnamed check.
    pub state: CheckState,
    pub output: Box<str>,
    /// Never [`Basis::Answer`].
    pub basis: Basis,
    /// Within this time, the nodes report the other checks that fail for the same cause.
    pub wait_ms: u32,
}

impl Unanswered {
    pub(crate) fn bytes(&self) -> usize {
        64 + self.id.len() + self.output.len()
    }
}

/// What a check or an order is about. The position of a variant is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Subject {
    Instance(InstanceId),
    /// All instances that name this machine, also those that register later.
    Machine(Box<str>),
}

impl Subject {
    pub fn name(&self) -> &str {
        match self {
            Self::Instance(id) => id.as_str(),
            Self::Machine(name) => name,
        }
    }
}

/// The checks that come with a registration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredChecks {
    pub checks: Vec<NewCheck>,
    /// Whether the instance loses its other checks.
    pub replace: bool,
    pub machine: Option<Box<str>>,
    pub lifetime: LifetimeChoice,
}

impl RegisteredChecks {
    pub(crate) fn bytes(&self) -> usize {
        self.checks.iter().map(NewCheck::bytes).sum::<usize>() + self.machine.as_deref().map_or(0, str::len)
    }

    pub(crate) fn is_within_bounds(&self) -> bool {
        self.checks.iter().all(NewCheck::is_within_bounds) && self.machine.as_deref().is_none_or(is_id)
    }
}

/// What a client orders for an instance that it may change. The order outlasts registrations of the same service,
/// and ends with the instance. The default ends it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientOrder {
    /// Starts maintenance, perhaps with a reason. None ends it, unless an operator ordered it.
    pub maintenance: Option<Option<Box<str>>>,
    /// A protocol's own word for the order. It does not affect the status.
    pub label: Option<Box<str>>,
    /// Replaces the status that the instance last reported.
    pub reported: Option<Status>,
}

impl ClientOrder {
    fn text_bytes(&self) -> impl Iterator<Item = usize> {
        self.maintenance.iter().flatten().chain(&self.label).map(|text| text.len())
    }
}

/// The position of a variant is the stored format. New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthChange {
    PutCheck(Box<NewCheck>),
    RemoveCheck {
        id: Box<str>,
    },
    /// A client's result for a check with a TTL. It also renews the lease of the instance.
    Report {
        id: Box<str>,
        state: CheckState,
        output: Box<str>,
    },
    /// A node's result for one version of a check. It renews no lease.
    Observe {
        id: Box<str>,
        version: u64,
        state: CheckState,
        output: Box<str>,
    },
    /// For a machine, only the maintenance counts.
    Order(ClientOrder),
    /// For instances that registered before registrations named a machine.
    SetMachine(Box<str>),
}

impl HealthChange {
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::PutCheck(check) => check.bytes(),
            Self::RemoveCheck { id } | Self::SetMachine(id) => id.len(),
            Self::Report { id, output, .. } | Self::Observe { id, output, .. } => id.len() + output.len(),
            Self::Order(order) => order.text_bytes().sum(),
        }
    }

    pub(crate) fn is_within_bounds(&self) -> bool {
        match self {
            Self::PutCheck(check) => check.is_within_bounds(),
            Self::RemoveCheck { .. } => true,
            Self::Report { output, .. } | Self::Observe { output, .. } => output.len() <= OUTPUT_BYTES_MAX,
            Self::Order(order) => order.text_bytes().all(|bytes| bytes <= REASON_BYTES_MAX),
            Self::SetMachine(name) => is_id(name),
        }
    }

    pub(crate) fn defined(&self) -> &[NewCheck] {
        if let Self::PutCheck(new) = self { std::slice::from_ref(new) } else { &[] }
    }

    /// Whether it changes which checks judge an instance. Results and orders do not.
    pub fn redefines(&self) -> bool {
        matches!(self, Self::PutCheck(_) | Self::RemoveCheck { .. } | Self::SetMachine(_))
    }

    /// The check that the change is about.
    pub fn check_id(&self) -> Option<&str> {
        match self {
            Self::PutCheck(check) => Some(&check.definition.id),
            Self::RemoveCheck { id } | Self::Report { id, .. } | Self::Observe { id, .. } => Some(id),
            Self::Order(_) | Self::SetMachine(_) => None,
        }
    }
}

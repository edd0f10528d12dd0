//! Named checks of instances and machines, and the commands that change them. [`crate::health`] derives the status.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::health::endpoint::Endpoint;
use crate::health::{REASON_BYTES_MAX, Verdict};
use crate::ids::{InstanceId, LeaseId, WallTime};
use crate::registration::{Status, text_enum};

/// Most checks of one instance or machine.
pub const CHECKS_MAX: usize = 32;

/// Longest id or name of a check, and longest name of a machine. An id can contain that of an instance.
pub const CHECK_ID_BYTES_MAX: usize = 512;

/// Longest notes, specification or secret of a check.
pub const CHECK_TEXT_BYTES_MAX: usize = 8 << 10;

/// The id of the check by which the nodes keep a registration equal to its source. It ends with that registration.
pub const SOURCE_CHECK: &str = "rollcall:source";

pub const OUTPUT_BYTES_MAX: usize = 4 << 10;

text_enum! {
    /// The position of a variant is the stored format.
    CheckState {
        /// The check has had no result yet.
        Unchecked = "unchecked",
        Passing = "passing",
        Warning = "warning",
        Critical = "critical",
        /// No report came within the TTL.
        Expired = "expired",
    }
}

impl CheckState {
    /// Whether the check keeps traffic from its instance.
    pub fn is_failing(self) -> bool {
        !matches!(self, Self::Passing | Self::Warning)
    }
}

text_enum! {
    /// What keeps an instance registered. The position of a variant is the stored format.
    #[derive(Default)]
    Lifetime {
        #[default]
        Lease = "lease",
        /// Becomes [`Self::Checks`] with the first check.
        LeaseOrChecks = "lease_or_checks",
        /// The lease runs out only while a check asks for reports within it. Otherwise the state machine renews it.
        Checks = "checks",
    }
}

/// Where the results of a check come from. The position of a variant is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckSource {
    /// A client reports them, at least once within the TTL.
    Reports { ttl_ms: u32 },
    /// The nodes run the check. Only they read `spec`, which contains no secret.
    Nodes { spec: Box<str> },
    /// The state is the one that came with the last definition.
    Fixed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckDefinition {
    pub id: Box<str>,
    pub name: Box<str>,
    pub notes: Box<str>,
    pub source: CheckSource,
    /// The instance is removed after the check has failed this long. A check of a machine removes nothing.
    pub remove_after_ms: Option<u32>,
}

impl CheckDefinition {
    /// None if the check takes no reports.
    pub fn ttl_ms(&self) -> Option<u32> {
        if let CheckSource::Reports { ttl_ms } = self.source { Some(ttl_ms) } else { None }
    }

    /// None if the nodes do not run the check.
    pub fn spec(&self) -> Option<&str> {
        if let CheckSource::Nodes { spec } = &self.source { Some(spec) } else { None }
    }

    /// Whether the nodes check a path at the instance's URL.
    pub fn is_relative(&self) -> bool {
        self.spec().is_some_and(|spec| spec.starts_with(r#"{"url":"/"#))
    }

    /// Whether both name a host and port for the nodes, and these differ.
    pub fn is_elsewhere_than(&self, other: &Self) -> bool {
        self.endpoint().zip(other.endpoint()).is_some_and(|(own, other)| own != other)
    }

    pub(crate) fn endpoint(&self) -> Option<Endpoint> {
        Endpoint::of_spec(self.spec()?)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.id.len() + self.name.len() + self.notes.len() + self.spec().map_or(0, str::len)
    }
}

/// The headers and password of a check. It is stored in plain text because the nodes send it. It is no part of an
/// instance, so whatever shows or copies instances cannot reach it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CheckSecret(Box<str>);

impl CheckSecret {
    pub fn new(text: &str) -> Self {
        Self(text.into())
    }

    /// The secret itself, for the request of a check.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for CheckSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CheckSecret(…)")
    }
}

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
        let texts = [&*definition.notes, definition.spec().unwrap_or_default(), self.secret_text()];
        is_id(&definition.id)
            && definition.name.len() <= CHECK_ID_BYTES_MAX
            && texts.iter().all(|text| text.len() <= CHECK_TEXT_BYTES_MAX)
            && self.output.len() <= OUTPUT_BYTES_MAX
            && ![definition.ttl_ms(), definition.remove_after_ms].contains(&Some(0))
    }
}

pub(crate) fn is_id(text: &str) -> bool {
    (1..=CHECK_ID_BYTES_MAX).contains(&text.len())
}

/// As much of an output as a check can have.
pub fn cut_output(output: &str) -> Box<str> {
    output[..output.floor_char_boundary(OUTPUT_BYTES_MAX)].into()
}

/// A check with its latest result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    pub definition: Arc<CheckDefinition>,
    /// Rises when the definition or the secret changes, so that a late result for an earlier one is refused.
    pub version: u64,
    pub state: CheckState,
    /// Versions of an instance share it.
    pub output: Arc<str>,
    /// Since when it has had this state.
    pub since: WallTime,
}

impl Check {
    pub fn id(&self) -> &str {
        &self.definition.id
    }

    pub(crate) fn bytes(&self) -> usize {
        self.definition.bytes() + self.output.len()
    }

    pub(crate) fn set(&mut self, state: CheckState, output: &str, wall: WallTime) {
        if self.state != state {
            self.since = wall;
        }
        (self.state, self.output) = (state, output.into());
    }

    /// Whether the nodes run the check, in this version.
    pub(crate) fn takes_result_of(&self, version: u64) -> bool {
        self.definition.spec().is_some() && self.version == version
    }

    pub(crate) fn differs_at_most_in_output(&self, other: &Self) -> bool {
        let Self { definition, version, state, output: _, since } = self;
        (version, state, since, definition) == (&other.version, &other.state, &other.since, &other.definition)
    }

    /// Whether a result changes the check. Outputs often contain a time, so that of a repeated pass is ignored.
    pub fn is_changed_by(&self, state: CheckState, output: &str) -> bool {
        self.state != state || state != CheckState::Passing && *self.output != *output
    }
}

pub(crate) fn find<'a>(checks: &'a [Check], id: &str) -> Option<&'a Check> {
    checks.iter().find(|check| check.id() == id)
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

/// The position of a variant is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnansweredCheck {
    /// The `health_check` of an incarnation. The verdict is `Degraded` or `Error`.
    Registration { lease: LeaseId, verdict: Verdict },
    /// One version of a named check, which becomes critical.
    Named { id: Box<str>, version: u64, output: Box<str> },
}

/// A check that fails without an answer of its instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unanswered {
    pub check: UnansweredCheck,
    /// Never [`Basis::Answer`].
    pub basis: Basis,
    /// Within this time, the nodes report the other checks that fail for the same cause.
    pub wait_ms: u32,
}

impl Unanswered {
    pub(crate) fn bytes(&self) -> usize {
        match &self.check {
            UnansweredCheck::Registration { .. } => 64,
            UnansweredCheck::Named { id, output, .. } => 64 + id.len() + output.len(),
        }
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
    pub lifetime: Lifetime,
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
    /// A node's result for one version of a check.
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

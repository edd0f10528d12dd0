//! The checks of instances and machines, and their results.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Serialize};

use super::spec::{CheckSpec, Endpoint};
use crate::ids::WallTime;
use crate::instance::Instance;
use crate::registration::text_enum;

/// Most checks of one instance or machine.
pub const CHECKS_MAX: usize = 32;

/// Longest id or name of a check, and longest name of a machine. An id can contain that of an instance.
pub const CHECK_ID_BYTES_MAX: usize = 512;

/// Longest notes, specification or secret of a check.
pub const CHECK_TEXT_BYTES_MAX: usize = 8 << 10;

/// The id of the check by which the nodes keep a registration equal to its source. It ends with that registration.
pub const SOURCE_CHECK: &str = "rollcall:source";

/// The id of the check that a registration asks for by its `health_check` or its metadata, or a tenant for all of its
/// instances. It has no name, no output and no secret, and ends with the incarnation.
pub const UNNAMED_CHECK: &str = "";

pub const OUTPUT_BYTES_MAX: usize = 4 << 10;

text_enum! {
    /// The result of a health check, or the obstacle that prevents it.
    Verdict {
        Healthy = "healthy",
        Degraded = "degraded",
        Error = "error",
        /// The nodes may not connect to any address of the instance.
        NoAddress = "no_address",
        /// The nodes' network has no route to the instance.
        NoRoute = "no_route",
        /// The nodes do not trust the authority of the instance's certificate.
        NoAuthority = "no_authority",
        /// The instance requires a client certificate, and the nodes have none.
        NoCertificate = "no_certificate",
    }
}

impl Verdict {
    /// Whether checks cannot run. This says nothing about the instance.
    pub fn is_obstacle(self) -> bool {
        match self {
            Self::Healthy | Self::Degraded | Self::Error => false,
            Self::NoAddress | Self::NoRoute | Self::NoAuthority | Self::NoCertificate => true,
        }
    }
}
text_enum! {
    /// Which instances of a tenant the nodes check.
    CheckScope { Nobody = "none", Asked = "asked", All = "all" }
}

/// An operator's setting for the checks of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantChecks {
    pub scope: CheckScope,
    /// The interval for instances that do not set their own.
    pub interval_ms: Option<u32>,
}

text_enum! {
    /// The position of a variant is the stored format.
    CheckState {
        /// The check has had no result yet, and the instance needs one.
        Unchecked = "unchecked",
        Passing = "passing",
        Warning = "warning",
        Critical = "critical",
        /// No report came within the TTL.
        Expired = "expired",
        /// The check has no result, and the instance needs none.
        NotRun = "not_run",
        /// This and the next three are [`Self::NotRun`], with the obstacle as the [`Verdict`] of the same name has it.
        NoAddress = "no_address",
        NoRoute = "no_route",
        NoAuthority = "no_authority",
        NoCertificate = "no_certificate",
    }
}

impl CheckState {
    /// The verdict that has led to this state.
    pub fn verdict(self) -> Option<Verdict> {
        Verdict::ALL.iter().copied().find(|verdict| Self::from(*verdict) == self)
    }

    /// What the check means for the status of its instance. None if it does not count.
    pub fn effect(self) -> Option<Verdict> {
        match self {
            Self::Passing => Some(Verdict::Healthy),
            Self::Warning => Some(Verdict::Degraded),
            Self::Unchecked | Self::Critical | Self::Expired => Some(Verdict::Error),
            Self::NotRun | Self::NoAddress | Self::NoRoute | Self::NoAuthority | Self::NoCertificate => None,
        }
    }

    /// Whether the check keeps traffic from its instance.
    pub fn is_failing(self) -> bool {
        self.effect() == Some(Verdict::Error)
    }

    pub fn is_obstacle(self) -> bool {
        self.verdict().is_some_and(Verdict::is_obstacle)
    }
}

impl From<Verdict> for CheckState {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Healthy => Self::Passing,
            Verdict::Degraded => Self::Warning,
            Verdict::Error => Self::Critical,
            Verdict::NoAddress => Self::NoAddress,
            Verdict::NoRoute => Self::NoRoute,
            Verdict::NoAuthority => Self::NoAuthority,
            Verdict::NoCertificate => Self::NoCertificate,
        }
    }
}

/// Who runs a check. The position of a variant is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckSource {
    /// A client reports the results, at least once within the TTL. Each report also renews the lease.
    Reports { ttl_ms: u32 },
    /// The nodes run the check.
    Nodes { spec: CheckSpec },
    /// The state is the one that came with the last definition.
    Fixed,
    /// The nodes run the check as the registration describes it, which also says whether it renews the lease.
    #[serde(skip)]
    Registration,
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

    /// None if the nodes do not run the check, or if the registration describes it.
    pub fn spec(&self) -> Option<&CheckSpec> {
        if let CheckSource::Nodes { spec } = &self.source { Some(spec) } else { None }
    }

    pub fn is_run_by_nodes(&self) -> bool {
        matches!(self.source, CheckSource::Nodes { .. } | CheckSource::Registration)
    }

    /// Whether the nodes check a path at the instance's URL.
    pub fn is_relative(&self) -> bool {
        self.spec().is_some_and(|spec| spec.is_relative)
    }

    /// Whether both name a host and port for the nodes, and these differ.
    pub fn is_elsewhere_than(&self, other: &Self) -> bool {
        self.endpoint().zip(other.endpoint()).is_some_and(|(own, other)| own != other)
    }

    pub(crate) fn endpoint(&self) -> Option<&Endpoint> {
        self.spec()?.endpoint.as_ref()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.id.len() + self.name.len() + self.notes.len() + self.spec().map_or(0, |spec| spec.json().len())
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
    /// Whether an instance has it as the copy of its machine's check.
    #[serde(skip)]
    pub is_copy: bool,
}

impl Check {
    pub fn new(definition: Arc<CheckDefinition>, state: CheckState, output: &str, since: WallTime) -> Self {
        Self { definition, version: 0, state, output: output.into(), since, is_copy: false }
    }

    /// The check [`UNNAMED_CHECK`].
    pub fn unnamed(state: CheckState, since: WallTime) -> Self {
        static DEFINITION: LazyLock<Arc<CheckDefinition>> = LazyLock::new(|| {
            let [id, name, notes] = [UNNAMED_CHECK, "", ""].map(Box::from);
            Arc::new(CheckDefinition { id, name, notes, source: CheckSource::Registration, remove_after_ms: None })
        });
        Self { definition: DEFINITION.clone(), version: 0, state, output: Arc::default(), since, is_copy: false }
    }

    pub fn is_unnamed(&self) -> bool {
        self.id() == UNNAMED_CHECK
    }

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
        self.definition.is_run_by_nodes() && self.version == version
    }

    pub(crate) fn differs_at_most_in_output(&self, other: &Self) -> bool {
        let Self { definition, version, state, output: _, since, is_copy: _ } = self;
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

/// The checks of an instance: the unnamed one while it has a result, the named ones in the order in which they were
/// added, and the copies of its machine's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checks(Vec<Check>);

impl Deref for Checks {
    type Target = [Check];

    fn deref(&self) -> &[Check] {
        &self.0
    }
}

impl Checks {
    pub(super) const EMPTY: Self = Self(Vec::new());

    pub fn new(unnamed: Option<Check>, named: Vec<Check>, of_machine: Vec<Check>) -> Self {
        let unnamed = unnamed.filter(|check| check.state != CheckState::NotRun).map(|it| Check { version: 0, ..it });
        let copies = of_machine.into_iter().map(|check| Check { is_copy: true, ..check });
        let mut all: Vec<_> = unnamed.into_iter().chain(named).chain(copies).collect();
        all.shrink_to_fit();
        Self(all)
    }

    pub fn unnamed(&self) -> Option<&Check> {
        self.first().filter(|check| check.is_unnamed())
    }

    /// Also those of the machine.
    pub fn with_names(&self) -> &[Check] {
        &self[usize::from(self.unnamed().is_some())..]
    }

    pub fn named(&self) -> &[Check] {
        let with_names = self.with_names();
        &with_names[..with_names.partition_point(|check| !check.is_copy)]
    }

    pub fn of_machine(&self) -> &[Check] {
        &self[self.partition_point(|check| !check.is_copy)..]
    }

    /// The check that decides the status, with its effect. Of equally bad ones, it has had its state the shortest.
    pub fn worst(&self) -> Option<(Verdict, &Check)> {
        let counting = self.iter().filter_map(|check| Some((check.state.effect()?, check)));
        counting.max_by_key(|(effect, check)| (*effect, check.since))
    }

    pub(crate) fn set_unnamed(&mut self, check: Option<Check>) {
        *self = Self::new(check, self.named().to_vec(), self.of_machine().to_vec());
    }

    pub(crate) fn set_named(&mut self, checks: Vec<Check>) {
        *self = Self::new(self.unnamed().cloned(), checks, self.of_machine().to_vec());
    }

    pub(crate) fn set_of_machine(&mut self, checks: Vec<Check>) {
        *self = Self::new(self.unnamed().cloned(), self.named().to_vec(), checks);
    }
}

impl Instance {
    /// The unnamed check, also without a result. It ends with the incarnation, so its version is the lease.
    pub fn unnamed_check(&self) -> Check {
        let without_result = || Check::unnamed(CheckState::NotRun, self.registered_at);
        Check { version: self.lease.0, ..self.rare.checks().unnamed().cloned().unwrap_or_else(without_result) }
    }
}

//! Tells the failure of an instance from its start and from its orderly stop.

use crate::health::Verdict;
use crate::history::{Change, ChangeKind};
use crate::ids::WallTime;
use crate::instance::Instance;
use crate::registration::Status;
use crate::state::State;

/// The keys of metadata by which clients say what an instance is doing, and where. The crate `api` describes them.
pub mod marks {
    pub const STARTING: &str = "rollcall-starting";
    pub const STOPPING: &str = "rollcall-stopping";
    pub const CRASHED: &str = "rollcall-crashed";
    pub const MACHINE: &str = "rollcall-machine";
}

/// For so long after its registration, an instance may fail checks that it has never passed.
pub(crate) const START_MS_MAX: u64 = 60_000;

/// A client without words for its start and its stop registers again with an error at both, as Eureka's do. It reports
/// its health every 30 s, and lets its last requests run as long before it deregisters.
const REGISTERED_ERROR_MS: u64 = 45_000;

/// How many versions of an instance to read in search of its start: two reports for each second of it.
const VERSIONS_MAX: usize = 128;

/// How an instance has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Expiry,
    Check,
    Crash,
    /// It reports `error`. That is also how the checks of `sync` and of Eureka's clients arrive.
    Report,
}

impl Instance {
    /// How its program has failed.
    pub fn crash(&self) -> Option<&str> {
        (self.reported_status == Status::Error).then(|| self.metadata_text(marks::CRASHED)).flatten()
    }

    pub fn is_stopping(&self) -> bool {
        matches!(self.reported_status, Status::Degraded | Status::Maintenance)
            && self.metadata_text(marks::STOPPING).is_some()
    }

    /// Whether it is offered, and will stay. So a service is down if its new version crashes while the old one stops.
    pub fn serves(&self) -> bool {
        matches!(self.status(), Status::Active | Status::Degraded) && !self.is_stopping()
    }

    /// A named check can also pass with a warning.
    fn has_passed_checks(&self) -> bool {
        self.rare.worst_result().is_some_and(|worst| worst.verdict != Verdict::Error)
            && self.rare.observed().is_none_or(|own| own.verdict != Verdict::Degraded)
    }
}

impl State {
    /// If what is wrong with an instance may be a part of its start or its stop: until when that is no trouble.
    pub fn grace_ends_at(&self, instance: &Instance) -> Option<WallTime> {
        self.start_ends_at(instance).or_else(|| self.registered_error_counts_at(instance))
    }

    /// If an instance's error came with a registration: from when that is a failure. An error in a heartbeat is one at
    /// once, because clients that send those have marks for their start and their stop.
    pub(crate) fn registered_error_counts_at(&self, instance: &Instance) -> Option<WallTime> {
        if instance.is_lapsed() || instance.reported_status != Status::Error || instance.crash().is_some() {
            return None;
        }
        let mut version = instance;
        for _ in 0..VERSIONS_MAX {
            match self.history().origin_of(version)? {
                (_, Some(before)) if before.reported_status == Status::Error => version = before,
                (_, Some(before)) if before.lease == version.lease => return None,
                (registered_at, _) => return Some(WallTime(registered_at.0.saturating_add(REGISTERED_ERROR_MS))),
            }
        }
        None
    }

    /// If checks that have never passed are all that is wrong with an instance: until when that is no trouble.
    fn start_ends_at(&self, instance: &Instance) -> Option<WallTime> {
        if instance.is_lapsed()
            || instance.reported_status != Status::Active
            || instance.rare.worst_result().is_none()
        {
            return None;
        }
        let mut version = instance;
        for _ in 0..VERSIONS_MAX {
            match self.history().origin_of(version).filter(|_| !version.has_passed_checks())? {
                (_, Some(before)) if before.lease == instance.lease => version = before,
                (registered_at, _) => return Some(WallTime(registered_at.0.saturating_add(START_MS_MAX))),
            }
        }
        None
    }

    /// Whether a change leaves an instance that may still be starting.
    pub(crate) fn is_start(&self, change: &Change<'_>) -> bool {
        change.after.and_then(|after| self.start_ends_at(after)).is_some_and(|end| change.wall < end)
    }
}

impl Change<'_> {
    /// Whether a program has crashed before it could serve.
    pub(crate) fn is_failed_start(&self) -> bool {
        self.after.is_some_and(|after| after.crash().is_some() && after.known_status() == Status::Error)
            && !self.before.is_some_and(|before| before.serves() || before.crash().is_some())
    }

    /// The failure by which an instance has ceased to serve, or does not begin to: at its start, or when its last order
    /// ends.
    pub(crate) fn failure(&self) -> Option<Cause> {
        if self.is_failed_start() {
            return Some(Cause::Crash);
        }
        let is_released = self.after.is_some_and(|after| after.rare.orders().is_empty() && !after.is_stopping());
        let before = self.before.filter(|it| it.serves() || is_released && !it.rare.orders().is_empty())?;
        let Some(after) = self.after else { return (self.kind == ChangeKind::Expired).then_some(Cause::Expiry) };
        if after.is_lapsed() {
            return Some(Cause::Expiry);
        }
        if after.known_status() != Status::Error || before.registration().name != after.registration().name {
            return None;
        }
        match after.reported_status {
            _ if after.crash().is_some() => Some(Cause::Crash),
            Status::Error => after.metadata_text(marks::STARTING).is_none().then_some(Cause::Report),
            _ => Some(Cause::Check),
        }
    }
}

//! Tells the failure of an instance from its start and from its orderly stop.

use serde::{Deserialize, Serialize};

use crate::history::{Change, ChangeKind, History};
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
    pub const REASON: &str = "rollcall-reason";
    pub const COPIED_FROM: &str = "rollcall-copied-from";
}

/// For so long after its registration, an instance may fail checks that it has never passed.
pub(crate) const START_MS_MAX: u64 = 60_000;

/// A client without words for its start and its stop registers again with an error at both, as Eureka's do. It reports
/// its health every 30 s, and lets its last requests run as long before it deregisters.
const REGISTERED_ERROR_MS: u64 = 45_000;

/// An instance that deregisters within this time after it has reported an error was stopping.
pub(crate) const LAST_REPORT_MS: u64 = 10_000;

/// How many versions of an instance to read in search of its start: two reports for each second of it.
pub(super) const VERSIONS_MAX: usize = 128;

/// How an instance has failed. The position of a variant is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    Expiry,
    Check,
    Crash,
    /// It reports `error`. That is also how the checks of `sync` and of Eureka's clients arrive.
    Report,
    /// It has not begun to work in the time for its start.
    Start,
}

/// What an instance does for its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Duty {
    Serving,
    /// It should serve, but has failed or has not begun yet.
    Failing,
    /// An operator or the program itself has taken it out of service.
    Excused,
}

pub(crate) fn later(time: WallTime, ms: u64) -> WallTime {
    WallTime(time.0.saturating_add(ms))
}

impl Instance {
    /// How its program has failed.
    pub fn crash(&self) -> Option<&str> {
        (self.reported_status == Status::Error).then(|| self.metadata_text(marks::CRASHED)).flatten()
    }

    /// Whether it is offered, and will stay. So a service is down if its new version crashes while the old one stops.
    pub fn serves(&self) -> bool {
        matches!(self.status(), Status::Active | Status::Degraded) && !self.is_stopping()
    }

    pub(crate) fn duty(&self) -> Duty {
        let is_paused = self.reported_status == Status::Maintenance && !self.is_marked_as_starting();
        if self.serves() {
            Duty::Serving
        } else if is_paused || self.is_stopping() || !self.rare.orders().is_empty() {
            Duty::Excused
        } else {
            Duty::Failing
        }
    }

    /// `rollcall run` registers such an instance once it has waited the minute for its program.
    pub(super) fn reports_overdue_start(&self) -> bool {
        self.reported_status == Status::Error
            && self.registration().metadata.get(marks::REASON).is_some()
            && self.metadata_text(marks::COPIED_FROM).is_none()
    }
}

impl State {
    /// If what is wrong with an instance may be a part of its start or its stop: until when that is no trouble.
    pub fn grace_ends_at(&self, instance: &Instance) -> Option<WallTime> {
        self.history().start_ends_at(instance).or_else(|| self.history().registered_error_counts_at(instance))
    }
}

impl History {
    /// What is wrong with a [failing](Duty::Failing) instance, and from when that counts if its service has no other.
    pub(crate) fn trouble_of(&self, instance: &Instance, now: WallTime) -> (Cause, WallTime) {
        // A dead instance that is still registered must not turn a restart of its replacement into an outage. One that
        // is alive may be the next to stop.
        let is_alive = instance.known_status() == Status::Error && !instance.shows_no_sign_of_life();
        let earliest = later(now, if is_alive { LAST_REPORT_MS } else { START_MS_MAX });
        if instance.crash().is_some() {
            (Cause::Crash, earliest)
        } else if instance.is_lapsed() {
            (Cause::Expiry, earliest)
        } else if instance.reports_overdue_start() {
            (Cause::Start, now)
        } else if instance.is_marked_as_starting() {
            (Cause::Start, later(now, START_MS_MAX))
        } else if let Some(end) = self.start_ends_at(instance) {
            (Cause::Start, end.max(earliest))
        } else if let Some(end) = self.registered_error_counts_at(instance) {
            (Cause::Report, later(end, START_MS_MAX - REGISTERED_ERROR_MS).max(earliest))
        } else if matches!(instance.reported_status, Status::Active | Status::Degraded) {
            (Cause::Check, earliest)
        } else {
            (Cause::Report, earliest)
        }
    }

    /// If an instance's error came with a registration: from when that is a failure. An error in a heartbeat is one at
    /// once, because clients that send those have marks for their start and their stop.
    pub(crate) fn registered_error_counts_at(&self, instance: &Instance) -> Option<WallTime> {
        let is_certain = instance.is_lapsed() || instance.crash().is_some() || instance.reports_overdue_start();
        if is_certain || instance.reported_status != Status::Error {
            return None;
        }
        let mut version = instance;
        for _ in 0..VERSIONS_MAX {
            match self.origin_of(version)? {
                (_, Some(before)) if before.reported_status == Status::Error => version = before,
                (_, Some(before)) if before.lease == version.lease => return None,
                (registered_at, _) => return Some(later(registered_at, REGISTERED_ERROR_MS)),
            }
        }
        None
    }

    /// Whether a change leaves an instance that may still be starting.
    pub(crate) fn is_start(&self, change: &Change<'_>) -> bool {
        change.after.and_then(|after| self.start_ends_at(after)).is_some_and(|end| change.wall < end)
    }

    /// Whether a lease lapses within the time for a start. A client of Consul sends nothing until its check can pass.
    pub(crate) fn awaits_first_report(&self, change: &Change<'_>) -> bool {
        change.after.is_some_and(|after| after.is_lapsed())
            && change.before.and_then(|before| self.start_ends_at(before)).is_some_and(|end| change.wall < end)
    }

    /// Whether an instance was offered only until the first result of its check.
    pub(crate) fn fails_first_check(&self, change: &Change<'_>) -> bool {
        change.before.zip(change.after).is_some_and(|(before, after)| before.lease == after.lease)
            && self.is_start(change)
    }
}

impl Change<'_> {
    /// How an instance was lost that did not serve: it has crashed or expired, usually during its start.
    pub(crate) fn lost_start(&self) -> Option<Cause> {
        let has_crashed = self.after.is_some_and(|it| it.crash().is_some() && it.known_status() == Status::Error);
        if has_crashed && !self.before.is_some_and(|before| before.serves() || before.crash().is_some()) {
            return Some(Cause::Crash);
        }
        let has_expired = self.after.map_or(self.kind == ChangeKind::Expired, |after| after.is_lapsed());
        self.before.filter(|it| has_expired && it.duty() == Duty::Failing && !it.is_lapsed()).map(|_| Cause::Expiry)
    }

    /// The failure by which an instance has ceased to serve, or does not begin to when its last order ends.
    pub(crate) fn failure(&self) -> Option<Cause> {
        let is_released = self.after.is_some_and(|after| after.rare.orders().is_empty() && !after.is_stopping());
        self.before.filter(|it| it.serves() || is_released && !it.rare.orders().is_empty())?;
        let Some(after) = self.after else { return (self.kind == ChangeKind::Expired).then_some(Cause::Expiry) };
        if after.is_lapsed() {
            return Some(Cause::Expiry);
        }
        if after.known_status() != Status::Error {
            return None;
        }
        match after.reported_status {
            _ if after.crash().is_some() => Some(Cause::Crash),
            Status::Error => (!after.is_marked_as_starting()).then_some(Cause::Report),
            _ => Some(Cause::Check),
        }
    }
}

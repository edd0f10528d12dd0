//! The start and the orderly stop of an instance, which explain a bad status.

use super::checks::Verdict;
use super::trouble::{START_MS_MAX, VERSIONS_MAX, later, marks};
use crate::history::History;
use crate::ids::WallTime;
use crate::instance::Instance;
use crate::registration::Status;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// With a time, it has failed if its checks have not passed by then. Without one, its client reports the outcome.
    Starting {
        until: Option<WallTime>,
    },
    Stopping,
}

impl Instance {
    pub fn is_stopping(&self) -> bool {
        matches!(self.reported_status, Status::Degraded | Status::Maintenance)
            && self.metadata_text(marks::STOPPING).is_some()
    }

    /// Whether it has begun to stop, and still takes calls.
    pub fn is_serving_its_pause(&self) -> bool {
        self.is_stopping() && self.status() == Status::Degraded
    }

    pub(super) fn is_marked_as_starting(&self) -> bool {
        self.metadata_text(marks::STARTING).is_some()
    }

    fn has_passed_checks(&self) -> bool {
        self.rare.checks().worst().is_some_and(|(effect, _)| effect != Verdict::Error)
    }
}

impl History {
    pub(crate) fn phase_of(&self, instance: &Instance) -> Option<Phase> {
        match instance.status() {
            Status::Active | Status::Offline => None,
            _ if instance.is_stopping() => Some(Phase::Stopping),
            Status::Degraded => None,
            _ if instance.crash().is_some() || instance.reports_overdue_start() => None,
            _ if !instance.rare.orders().is_empty() => None,
            _ if instance.is_marked_as_starting() => Some(Phase::Starting { until: None }),
            Status::Error | Status::Maintenance => {
                self.start_ends_at(instance).map(|end| Phase::Starting { until: Some(end) })
            }
        }
    }

    /// If checks that have never passed are all that is wrong with an instance: until when that is no trouble.
    pub(super) fn start_ends_at(&self, instance: &Instance) -> Option<WallTime> {
        if instance.is_lapsed()
            || instance.reported_status != Status::Active
            || instance.rare.checks().worst().is_none()
        {
            return None;
        }
        let mut version = instance;
        for _ in 0..VERSIONS_MAX {
            match self.origin_of(version).filter(|_| !version.has_passed_checks())? {
                (_, Some(before)) if before.lease == instance.lease => version = before,
                (registered_at, _) => return Some(later(registered_at, START_MS_MAX)),
            }
        }
        None
    }
}

//! How a source is doing. Its lock carries this, so the nodes' alerts need no rule for sources. Time is an argument.

use jiff::Timestamp;
use rollcall_client::api::Status;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::reconciler::OUTAGE_MIN;

/// Each heartbeat of the lock has them. The log has all.
const SKIPPED_MAX: usize = 20;
const TEXT_BYTES_MAX: usize = 400;

/// Why a part of a source is not copied as it is. The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Gap {
    /// It cannot be read.
    Unread,
    /// It asks for registration, and has a fault.
    Faulty,
    /// Nobody needs to act.
    #[serde(other)]
    Unfit,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    pub kind: Gap,
    pub what: String,
}

/// In the metadata of the lock. Other versions read it too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// The process copies nothing, so one that can may take the lock from it.
    pub(crate) is_idle: bool,
    pub(crate) selection: Option<String>,
    pub(crate) address: Option<String>,
    /// Why nothing is copied.
    pub(crate) failure: Option<String>,
    /// Only with a failure, because each change costs a revision.
    pub(crate) read_at: Option<String>,
    pub(crate) skipped: Vec<Skipped>,
    pub(crate) skipped_count: usize,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) report: Report,
    has_read: bool,
    /// From when the lock has that status. A short outage raises no alert.
    error_at: Option<Instant>,
    degraded_at: Option<Instant>,
}

impl State {
    pub(crate) fn note_read(&mut self, gaps: impl IntoIterator<Item = (Gap, String)>, now: Instant) {
        let mut gaps = Vec::from_iter(gaps);
        gaps.sort();
        // Only blindness is an error, so that it raises a new alert at a source that has a fault already.
        let is_partial = gaps.iter().any(|(kind, _)| *kind != Gap::Unfit);
        (self.error_at, self.degraded_at) = (None, is_partial.then(|| self.degraded_at.unwrap_or(now + OUTAGE_MIN)));
        let report = &mut self.report;
        (self.has_read, report.failure, report.read_at, report.skipped_count) = (true, None, None, gaps.len());
        report.skipped =
            gaps.iter().take(SKIPPED_MAX).map(|(kind, what)| Skipped { kind: *kind, what: short(what) }).collect();
    }

    pub(crate) fn note_failure(&mut self, reason: &str, now: Instant, wall: Timestamp) {
        if self.report.failure.replace(short(reason)).is_none() && self.has_read {
            self.report.read_at = Some(format!("{wall:.3}"));
        }
        self.error_at.get_or_insert(now + OUTAGE_MIN);
    }

    /// The platform answers again. A standby must not raise an alert later for what is over.
    pub(crate) fn forget_failure(&mut self) {
        if self.report.failure.take().is_some() {
            (self.error_at, self.report.read_at) = (None, None);
        }
    }

    /// The process ends. The next one may have other flags, and need not wait for this one.
    pub(crate) fn note_end(&mut self, reason: &str, now: Instant, wall: Timestamp) {
        self.note_failure(&format!("the command has ended: {reason}"), now, wall);
        (self.error_at, self.report.selection, self.report.address) = (Some(now), None, None);
    }

    pub(crate) fn status(&self, now: Instant) -> Status {
        let statuses = [(self.error_at, Status::Error), (self.degraded_at, Status::Degraded)];
        statuses
            .into_iter()
            .find(|(at, _)| at.is_some_and(|at| at <= now))
            .map_or(Status::Active, |(_, status)| status)
    }
}

pub(crate) fn short(text: &str) -> String {
    let end = text.floor_char_boundary(TEXT_BYTES_MAX);
    [&text[..end], if end < text.len() { "…" } else { "" }].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_lasts_changes_the_status() {
        let (mut state, start) = (State::default(), Instant::now());
        let at = |outages| start + OUTAGE_MIN * outages;
        state.note_read(vec![(Gap::Unfit, "ü".repeat(999)); 30], at(0));
        assert_eq!((state.status(at(1)), state.report.skipped.len()), (Status::Active, SKIPPED_MAX));
        state.note_read([(Gap::Faulty, String::new())], at(1));
        assert_eq!(state.status(at(1)), Status::Active);
        state.note_failure("403", at(2), Timestamp::UNIX_EPOCH);
        assert_eq!(state.status(at(2)), Status::Degraded);
        state.note_failure("401", at(3), Timestamp::MAX);
        assert_eq!(
            (state.status(at(3)), state.report.read_at.as_deref()),
            (Status::Error, Some("1970-01-01T00:00:00.000Z"))
        );
        state.note_read([], at(3));
        assert_eq!((state.status(at(3)), state.report), (Status::Active, Report::default()));
    }
}

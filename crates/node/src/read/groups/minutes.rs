//! Counts the changes of the last hour by minute, for charts.

use std::collections::VecDeque;

use rollcall_registry::{Change, Filter, Revision, State, Status, WallTime};

use super::cached::read_history;
use super::counts::MatchingSides;
use super::share;
use crate::caller::Caller;
use crate::node::Node;
use crate::read::Reader;
use crate::read::view::Search;
use crate::time::wall;

const MINUTE_MS: u64 = 60_000;

/// An hour.
const MINUTES: u64 = 60;

/// The changes in one minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeMinute {
    /// By the leader's clock.
    pub start: WallTime,
    pub changes: u64,
    /// Changes by which an instance came into `error`, `degraded` or `offline`, or expired.
    pub problems: u64,
}

impl ChangeMinute {
    fn at(time: WallTime) -> Self {
        Self { start: WallTime(time.0 / MINUTE_MS * MINUTE_MS), changes: 0, problems: 0 }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ChangeMinutes {
    /// The latest minutes with changes. The last one is the newest.
    counted: VecDeque<ChangeMinute>,
    /// All changes after this time are counted. None if the history had all when the count began.
    known_since: Option<WallTime>,
}

impl ChangeMinutes {
    /// Changes must come in their order.
    pub(super) fn count(&mut self, change: &Change<'_>, sides: &MatchingSides<'_>) {
        let empty = ChangeMinute::at(change.wall);
        if self.counted.back().is_none_or(|last| last.start != empty.start) {
            self.counted.push_back(empty);
        }
        if self.counted.len() as u64 > MINUTES {
            self.counted.pop_front();
        }
        let minute = self.counted.back_mut().expect("the minute of the change is there");
        minute.changes += 1;
        minute.problems += u64::from(sides.has_new_problem(change.kind));
    }

    /// The last hour, also the minutes without changes. It begins later if the earlier changes are unknown.
    pub(super) fn up_to(&self, now: WallTime) -> Vec<ChangeMinute> {
        let last = now.0 / MINUTE_MS;
        let first = (last + 1).saturating_sub(MINUTES).max(self.known_since.map_or(0, |since| since.0 / MINUTE_MS));
        let minute = |number: u64| {
            let empty = ChangeMinute::at(WallTime(number * MINUTE_MS));
            self.counted.iter().find(|counted| counted.start == empty.start).copied().unwrap_or(empty)
        };
        (first..=last).map(minute).collect()
    }
}

/// Counts the changes in the history up to a revision.
pub(super) async fn count_minutes(reader: &impl Reader, search: &Search, end: Revision) -> ChangeMinutes {
    let (known_since, position) = reader.read(|state| {
        let an_hour_ago = WallTime(state.wall().0.saturating_sub(MINUTES * MINUTE_MS));
        let history = state.history_of(search.tenant());
        (history.known_since(), history.revision_at(an_hour_ago).unwrap_or_default())
    });
    let mut minutes = ChangeMinutes { counted: VecDeque::new(), known_since };
    let count = |change: &Change<'_>| {
        if change.instance().tenant == *search.tenant()
            && let Some(sides) = MatchingSides::new(change, search.filter())
        {
            minutes.count(change, &sides);
        }
    };
    read_history(reader, search.tenant(), position, end, count).await;
    minutes
}

impl Node {
    /// Counts the changes of the last hour by minute, those of instances that matched before or after. Without
    /// statuses, all match. The result ends with the present minute. Also returns the revision that it shows. Call
    /// [`Self::wait_for`] first.
    pub async fn change_minutes(&self, by: &Caller, mut filter: Filter) -> (Vec<ChangeMinute>, Revision) {
        if filter.statuses.is_empty() {
            filter.statuses = Status::ALL.to_vec();
        }
        let (replica, questions) = (&self.running(by).replica, self.group_cache());
        let question = questions.open(&share(replica, questions, by.search(filter)));
        let (minutes, revision) = question.minutes(replica).await;
        // This node's clock may be behind that of the leader.
        (minutes.up_to(replica.read(State::wall).max(wall())), revision)
    }
}

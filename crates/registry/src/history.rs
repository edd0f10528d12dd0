//! The latest changes of the registry. Watchers get their events from here, and queries can read an earlier revision.
//!
//! The history has a size limit. It follows from the log, so no digest includes it. Checkpoints store it, so that it
//! survives a restart.
//!
//! If instances report their load, nearly all changes are of that alone. Such a change counts only with the few bytes
//! that it takes, and readers can skip it at no cost.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::{PrincipalId, Revision, WallTime};
use crate::instance::{BYTES_BESIDE_TEXTS, Instance};
use crate::query::mark::{Mark, MarkFilter};

/// The kind of event that watchers get. The position of a variant is the stored format. New variants go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeKind {
    Registered,
    Updated,
    StatusChanged,
    Deregistered,
    Expired,
}

#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    pub revision: Revision,
    pub kind: ChangeKind,
    pub wall: WallTime,
    pub before: Option<&'a Arc<Instance>>,
    pub after: Option<&'a Arc<Instance>>,
    is_load_only: bool,
}

/// Whether a reader of the history gets the changes of the load alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loads {
    Included,
    Skipped,
}

impl<'a> Change<'a> {
    /// Whether a heartbeat has reported another load, and nothing else has changed.
    pub fn is_load_only(&self) -> bool {
        self.is_load_only
    }

    /// The instance after the change, or the removed one.
    pub fn instance(&self) -> &'a Arc<Instance> {
        self.after.or(self.before).expect("a change has a before or an after")
    }
}

/// How much history to keep. If either limit is exceeded, the oldest changes are dropped.
#[derive(Clone, Copy, Debug)]
pub struct HistoryLimits {
    /// Changes of the load alone do not count.
    pub changes_max: usize,
    /// The estimated size of the instances that the changes replaced.
    pub bytes_max: usize,
}

impl Default for HistoryLimits {
    /// Enough for 60 s of 4,000 changes per second, at half a kilobyte each.
    fn default() -> Self {
        Self { changes_max: 250_000, bytes_max: 128 << 20 }
    }
}

/// A change as the history stores it. It takes half a cache line, because a query of an earlier revision scans all
/// records. Its revision follows from its position.
#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) before: Option<Arc<Instance>>,
    pub(crate) after: Option<Arc<Instance>>,
    pub(crate) wall: WallTime,
    kind: RecordKind,
    /// The mark of the replaced instance, or the default if there was none.
    pub(crate) mark: Mark,
}

/// It takes one byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RecordKind {
    Load,
    Other(ChangeKind),
}

/// What a version with reported metadata takes in memory, beside what [`Instance::bytes`] counts.
const REPORT_BYTES: usize = 192;

impl Record {
    pub(crate) fn new(
        kind: ChangeKind,
        wall: WallTime,
        [before, after]: [Option<Arc<Instance>>; 2],
        mark: Mark,
    ) -> Self {
        let kind = match (kind, &before, &after) {
            (ChangeKind::Updated, Some(before), Some(after)) if before.differs_only_in_load(after) => {
                RecordKind::Load
            }
            _ => RecordKind::Other(kind),
        };
        Self { before, after, wall, kind, mark }
    }

    fn is_load_only(&self) -> bool {
        self.kind == RecordKind::Load
    }

    fn change(&self, revision: Revision) -> Change<'_> {
        let kind = match self.kind {
            RecordKind::Load => ChangeKind::Updated,
            RecordKind::Other(kind) => kind,
        };
        let (before, after) = (self.before.as_ref(), self.after.as_ref());
        Change { revision, kind, wall: self.wall, before, after, is_load_only: self.is_load_only() }
    }

    /// In memory, the replaced instance may share parts with its successor. But the same limit applies to checkpoints
    /// and snapshots, so it counts as they store it: whole, or for a change of the load without the registration.
    fn estimated_bytes(&self) -> usize {
        let replaced = match &self.before {
            None => BYTES_BESIDE_TEXTS,
            Some(before) if self.is_load_only() => REPORT_BYTES + before.bytes() - before.registration.bytes(),
            Some(before) => before.bytes(),
        };
        size_of::<Self>() + replaced
    }
}

#[derive(Debug)]
pub(crate) struct History {
    limits: HistoryLimits,
    records: VecDeque<Record>,
    /// The revisions of all records but those of the load alone.
    except_loads: VecDeque<Revision>,
    bytes: usize,
    /// The revision before the first record. Changes up to it are dropped or were never known.
    floor: Revision,
    /// No change up to `floor` is later than this.
    floor_wall: WallTime,
    /// The principals that made changes, by revision. Most changes of a busy registry have none, so they are not in
    /// the records.
    principals: VecDeque<(Revision, PrincipalId)>,
    /// Why operators ended maintenance and drains, by revision.
    lift_reasons: VecDeque<(Revision, Box<str>)>,
}

/// The item of a revision in a list that is sorted by revision.
fn item_at<T>(items: &VecDeque<(Revision, T)>, revision: Revision) -> Option<&T> {
    let at = items.binary_search_by_key(&revision, |(revision, _)| *revision).ok()?;
    items.get(at).map(|(_, item)| item)
}

fn drop_items_up_to<T>(items: &mut VecDeque<(Revision, T)>, floor: Revision) {
    while items.front().is_some_and(|(revision, _)| *revision <= floor) {
        items.pop_front();
    }
}

impl History {
    /// An empty history after a revision. No change up to there may be later than `floor_wall`.
    pub(crate) fn new(limits: HistoryLimits, floor: Revision, floor_wall: WallTime) -> Self {
        let (principals, lift_reasons) = (VecDeque::new(), VecDeque::new());
        Self {
            limits,
            records: VecDeque::new(),
            except_loads: VecDeque::new(),
            bytes: 0,
            floor,
            floor_wall,
            principals,
            lift_reasons,
        }
    }

    pub(crate) fn push(&mut self, revision: Revision, record: Record) {
        let next = self.floor.0 + self.records.len() as u64 + 1;
        assert_eq!(revision.0, next, "a change was recorded twice or not at all");
        self.bytes += record.estimated_bytes();
        if !record.is_load_only() {
            self.except_loads.push_back(revision);
        }
        self.records.push_back(record);
    }

    /// Drops the oldest changes beyond the limits. The caller does this once after many changes. So the loop reads the
    /// dropped instances right after one another, and the processor can load the next ones ahead.
    pub(crate) fn drop_oldest(&mut self) {
        let mut dropped = 0;
        for record in &self.records {
            if self.except_loads.len() <= self.limits.changes_max && self.bytes <= self.limits.bytes_max {
                break;
            }
            dropped += 1;
            if !record.is_load_only() {
                self.except_loads.pop_front();
            }
            self.bytes -= record.estimated_bytes();
            self.floor_wall = self.floor_wall.max(record.wall);
        }
        drop(self.records.drain(..dropped));
        self.floor.0 += dropped as u64;
        drop_items_up_to(&mut self.principals, self.floor);
        drop_items_up_to(&mut self.lift_reasons, self.floor);
    }

    /// Adds who made the last change.
    pub(crate) fn note_principal(&mut self, revision: Revision, principal: PrincipalId) {
        self.principals.push_back((revision, principal));
    }

    pub(crate) fn principal(&self, revision: Revision) -> Option<&PrincipalId> {
        item_at(&self.principals, revision)
    }

    /// Adds why an operator ended maintenance or a drain by the last change.
    pub(crate) fn note_lift_reason(&mut self, revision: Revision, reason: Box<str>) {
        self.lift_reasons.push_back((revision, reason));
    }

    pub(crate) fn lift_reason(&self, revision: Revision) -> Option<&str> {
        item_at(&self.lift_reasons, revision).map(|reason| &**reason)
    }

    fn record(&self, revision: Revision) -> Option<&Record> {
        let place = revision.0.checked_sub(self.floor.0 + 1)?;
        self.records.get(usize::try_from(place).ok()?)
    }

    /// The time of a change.
    pub(crate) fn time_of(&self, revision: Revision) -> Option<WallTime> {
        self.record(revision).map(|record| record.wall)
    }

    /// The time at which a version of an instance began, and the version before it. None if the history no longer has
    /// that change.
    pub(crate) fn origin_of(&self, version: &Instance) -> Option<(WallTime, Option<&Arc<Instance>>)> {
        self.record(version.revision).map(|record| (record.wall, record.before.as_ref()))
    }

    pub(crate) fn floor(&self) -> Revision {
        self.floor
    }

    /// The latest time of a change that is no longer here. 0 if all changes are here.
    pub(crate) fn floor_wall(&self) -> WallTime {
        self.floor_wall
    }

    /// The revision up to which no change is later than a time. None if changes after this time may have been
    /// dropped.
    ///
    /// The state records no time that is earlier than the one before it. If the leader's clock steps back, the next
    /// changes get the time from before the step until the clock has passed it. They then count as later than they
    /// are, so a caller gets more changes, and misses none.
    pub(crate) fn revision_at(&self, time: WallTime) -> Option<Revision> {
        let earlier = self.records.partition_point(|record| record.wall <= time);
        (time >= self.floor_wall).then_some(Revision(self.floor.0 + earlier as u64))
    }

    /// The changes after `revision`, in order. None if some of them have been dropped.
    pub(crate) fn after(
        &self,
        revision: Revision,
        loads: Loads,
    ) -> Option<impl DoubleEndedIterator<Item = Change<'_>>> {
        Some(self.records_after(revision, loads)?.map(|(revision, record)| record.change(revision)))
    }

    /// Like [`Self::after`], as stored.
    pub(crate) fn records_after(
        &self,
        revision: Revision,
        loads: Loads,
    ) -> Option<impl DoubleEndedIterator<Item = (Revision, &Record)> + ExactSizeIterator> {
        let start = usize::try_from(revision.0.checked_sub(self.floor.0)?).ok()?;
        let places = match loads {
            Loads::Included => start..self.records.len(),
            Loads::Skipped => self.except_loads.partition_point(|known| *known <= revision)..self.except_loads.len(),
        };
        let first = self.floor.0 + 1;
        Some(places.map(move |place| {
            let revision = match loads {
                Loads::Included => Revision(first + place as u64),
                Loads::Skipped => self.except_loads[place],
            };
            (revision, &self.records[(revision.0 - first) as usize])
        }))
    }

    /// Undoes the last changes of an instance, as long as they are of the load alone and later than `revision`.
    pub(crate) fn before_loads<'a>(
        &'a self,
        mut instance: &'a Arc<Instance>,
        revision: Revision,
    ) -> &'a Arc<Instance> {
        while instance.revision > revision
            && let Some(Record { kind: RecordKind::Load, before: Some(before), .. }) = self.record(instance.revision)
        {
            instance = before;
        }
        instance
    }

    /// The version that the instance's id had at `revision`. None if the id was registered later. The history must
    /// still hold all changes after `revision`.
    pub(crate) fn version_at<'a>(
        &'a self,
        mut instance: &'a Arc<Instance>,
        revision: Revision,
    ) -> Option<&'a Arc<Instance>> {
        while instance.revision > revision {
            let index = instance.revision.0 - self.floor.0 - 1;
            instance = self.records[usize::try_from(index).ok()?].before.as_ref()?;
        }
        Some(instance)
    }

    /// The versions at `revision` of the instances that have changed since, without those whose mark shows that they
    /// do not match `wanted`.
    pub(crate) fn replaced_after<'a>(
        &'a self,
        revision: Revision,
        loads: Loads,
        wanted: &MarkFilter,
    ) -> impl Iterator<Item = &'a Arc<Instance>> {
        let records = self.records_after(revision, loads).into_iter().flatten();
        let may_fit = records.filter(|(_, record)| wanted.may_fit(record.mark));
        let replaced = may_fit.filter_map(|(_, record)| record.before.as_ref()).map(move |before| match loads {
            Loads::Included => before,
            Loads::Skipped => self.before_loads(before, revision),
        });
        // The first change after the revision replaced the version that was current then.
        replaced.filter(move |before| before.revision <= revision)
    }

    /// The last versions of the instances that existed at `revision`, and were removed since.
    pub(crate) fn removed_after(&self, revision: Revision) -> impl Iterator<Item = &Arc<Instance>> {
        let records = self.records_after(revision, Loads::Skipped).into_iter().flatten();
        let removed = records.filter_map(|(_, record)| record.before.as_ref().filter(|_| record.after.is_none()));
        removed.filter(move |last| last.created_revision <= revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_fills_half_a_cache_line() {
        assert_eq!(size_of::<Record>(), 32);
    }

    #[test]
    fn revision_at_a_time_is_known_while_no_later_change_was_dropped() {
        let limits = HistoryLimits { changes_max: 3, ..HistoryLimits::default() };
        let mut history = History::new(limits, Revision(0), WallTime(0));
        let record = |wall| Record::new(ChangeKind::Expired, WallTime(wall), [None, None], Mark::default());
        let known =
            |history: &History| [0, 9, 10, 15, 20, 99].map(|time| Some(history.revision_at(WallTime(time))?.0));
        assert_eq!(known(&history), [Some(0); 6]);
        for (n, wall) in [10, 10, 20].into_iter().enumerate() {
            history.push(Revision(n as u64 + 1), record(wall));
        }
        assert_eq!(known(&history), [Some(0), Some(0), Some(2), Some(2), Some(3), Some(3)]);
        history.push(Revision(4), record(20));
        history.drop_oldest();
        assert_eq!(known(&history), [None, None, Some(2), Some(2), Some(4), Some(4)], "one change at 10 was dropped");
        history.push(Revision(5), record(30));
        history.push(Revision(6), record(30));
        history.drop_oldest();
        assert_eq!(known(&history), [None, None, None, None, Some(4), Some(6)]);
    }
}

//! The stored form of the history. With it, watchers can resume after a restart of all nodes.
//!
//! A stored change holds only the instance that it replaced. The instance that it created is either still registered,
//! or a later change replaced it. So the loader rebuilds the history from its end.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::State;
use super::checkpoint::StateLoadError;
use crate::history::{Change, ChangeKind, History, Loads, Record};
use crate::ids::{Revision, WallTime};
use crate::index::property::Seeds;
use crate::instance::Instance;
use crate::metadata::Metadata;
use crate::query::mark::Mark;

/// The position of a variant is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredChange {
    Whole(WholeChange),
    /// A change of the load alone, with the fields in which the replaced version differs from the next one.
    Load {
        wall: WallTime,
        revision: Revision,
        reported: Option<Metadata>,
    },
}

impl StoredChange {
    /// About what it stores of the replaced instance.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Whole(change) => change.before.as_ref().map_or(0, |before| before.bytes()),
            Self::Load { reported, .. } => reported.as_ref().map_or(0, Metadata::bytes),
        }
    }

    pub fn as_whole(&self) -> Option<&WholeChange> {
        match self {
            Self::Whole(change) => Some(change),
            Self::Load { .. } => None,
        }
    }
}

/// A change with the whole instance that it replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WholeChange {
    pub kind: ChangeKind,
    pub wall: WallTime,
    pub before: Option<Arc<Instance>>,
}

/// The changes of the history since the last checkpoint.
#[derive(Debug)]
pub struct HistoryDelta {
    /// The revision of the first change. The others follow without a gap.
    pub first: Revision,
    pub changes: Vec<StoredChange>,
    /// Changes up to this revision have been dropped.
    pub forgotten: Revision,
}

impl State {
    pub(super) fn history_delta(&self, saved_revision: Revision) -> HistoryDelta {
        let forgotten = self.history.floor();
        let kept = saved_revision.max(forgotten);
        let changes = self.history.after(kept, Loads::Included).into_iter().flatten();
        let changes = changes.map(|change @ Change { kind, wall, before, .. }| match before {
            Some(before) if change.is_load_only() => {
                let reported = before.rare.reported_metadata().cloned();
                StoredChange::Load { wall, revision: before.revision, reported }
            }
            _ => StoredChange::Whole(WholeChange { kind, wall, before: before.cloned() }),
        });
        HistoryDelta { first: Revision(kept.0 + 1), changes: changes.collect(), forgotten }
    }

    /// Rebuilds a history that ends at the current revision.
    pub(super) fn restore_history(&mut self, history: Vec<StoredChange>) -> Result<(), StateLoadError> {
        let count = history.len() as u64;
        let Some(floor) = self.revision.0.checked_sub(count) else {
            return Err(StateLoadError::HistoryTooLong { changes: count, revision: self.revision });
        };
        // The instance that each change created, by position.
        let mut made: Vec<Option<Arc<Instance>>> = vec![None; history.len()];
        let position = |revision: Revision| usize::try_from(revision.0.checked_sub(floor + 1)?).ok();
        for entry in self.entries.iter().flatten() {
            if let Some(made) = position(entry.instance.revision).and_then(|position| made.get_mut(position)) {
                *made = Some(entry.instance.clone());
            }
        }
        let seeds = Seeds::new(self.options.seed);
        let mut records = Vec::with_capacity(history.len());
        for (n, change) in history.into_iter().enumerate().rev() {
            let revision = Revision(floor + 1 + n as u64);
            let after = made[n].take();
            let (kind, wall, before) = match change {
                StoredChange::Whole(WholeChange { kind, wall, before }) => {
                    (kind, wall, before.map(|before| self.share_parts(before, after.as_deref())))
                }
                StoredChange::Load { wall, revision, reported } => {
                    let before = after.as_ref().map(|after| Arc::new(after.with_reported_at(revision, reported)));
                    (ChangeKind::Updated, wall, before)
                }
            };
            if !is_possible(kind, revision, before.as_deref(), after.as_deref()) {
                return Err(StateLoadError::HistoryMismatch { revision });
            }
            let mark = before.as_deref().map_or(Mark::default(), |before| Mark::for_instance(&seeds, before));
            if let Some(before) = &before
                && let Some(made) = position(before.revision).and_then(|position| made.get_mut(position))
            {
                *made = Some(before.clone());
            }
            records.push(Record::new(kind, wall, [before, after], mark));
        }
        // The times of the earlier changes were not stored, but none is later than the next change.
        let floor_wall = if floor == 0 { WallTime(0) } else { records.last().map_or(self.wall, |first| first.wall) };
        self.history = History::new(self.options.history, Revision(floor), floor_wall);
        for (n, record) in records.into_iter().rev().enumerate() {
            self.history.push(Revision(floor + 1 + n as u64), record);
        }
        self.history.drop_oldest();
        for (entry, numbers) in self.entries.iter().zip(&mut self.numbers) {
            if let Some(entry) = entry.as_ref().filter(|_| numbers.changed > self.history.floor()) {
                numbers.changed = self.history.before_loads(&entry.instance, self.history.floor()).revision;
            }
        }
        Ok(())
    }

    /// Replaces parts of an instance by equal ones that are already in memory.
    fn share_parts(&self, before: Arc<Instance>, after: Option<&Instance>) -> Arc<Instance> {
        let mut before = Arc::unwrap_or_clone(before);
        before.tenant = self.intern_tenant(before.tenant);
        if let Some(Instance { registration, .. }) = after {
            let is_same = *registration == before.registration;
            let shared = if is_same { Some(registration.clone()) } else { before.registration.sharing(registration) };
            before.registration = shared.unwrap_or(before.registration);
        }
        Arc::new(before)
    }
}

/// Whether a change of this kind can lead from one instance to the other.
fn is_possible(kind: ChangeKind, revision: Revision, before: Option<&Instance>, after: Option<&Instance>) -> bool {
    let is_older = before.is_none_or(|before| before.revision < revision);
    is_older
        && match (kind, before, after) {
            (ChangeKind::Registered, None, Some(_)) => true,
            (ChangeKind::Updated | ChangeKind::StatusChanged, Some(before), Some(after)) => {
                before.tenant == after.tenant && before.id() == after.id()
            }
            (ChangeKind::Deregistered | ChangeKind::Expired, Some(_), None) => true,
            _ => false,
        }
}

//! The stored form of the history. With it, watchers can resume after a restart of all nodes.
//!
//! A stored change holds only what it replaced. The instance that it created is either still registered, or a later
//! change of the same tenant replaced it. So the loader rebuilds the history from its end.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::State;
use super::checkpoint::StateLoadError;
use super::down::Down;
use super::stored_downs::DownKey;
use crate::history::{Change, ChangeKind, EarlierVersion, Floor, Form, History, Loads, Record};
use crate::ids::{Revision, TenantId, WallTime};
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
    /// Any other change that keeps the registration. Only a [`PastDelta`] has these.
    SameRegistration {
        kind: ChangeKind,
        wall: WallTime,
        before: EarlierVersion,
    },
}

impl StoredChange {
    fn new(change: &Change<'_>, form: Form) -> Self {
        let Change { kind, wall, before, after, .. } = *change;
        match before.zip(after) {
            Some((before, _)) if change.is_load_only() => {
                let reported = before.rare.reported_metadata().cloned();
                Self::Load { wall, revision: before.revision, reported }
            }
            Some((before, after)) if form == Form::ByTenant && change.keeps_registration() => {
                Self::SameRegistration { kind, wall, before: EarlierVersion::new(before, after) }
            }
            _ => Self::Whole(WholeChange { kind, wall, before: before.cloned() }),
        }
    }

    /// About what it stores of the replaced instance.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Whole(change) => change.before.as_ref().map_or(0, |before| before.bytes()),
            Self::Load { reported, .. } => reported.as_ref().map_or(0, Metadata::bytes),
            Self::SameRegistration { before, .. } => before.bytes(),
        }
    }

    pub fn wall(&self) -> WallTime {
        match self {
            Self::Whole(WholeChange { wall, .. }) | Self::Load { wall, .. } | Self::SameRegistration { wall, .. } => {
                *wall
            }
        }
    }

    pub fn as_whole(&self) -> Option<&WholeChange> {
        match self {
            Self::Whole(change) => Some(change),
            Self::Load { .. } | Self::SameRegistration { .. } => None,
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

/// The changes of the history since the last checkpoint, in one sequence for all tenants.
#[derive(Debug)]
pub struct HistoryDelta {
    /// The revision of the first change. The others follow without a gap.
    pub first: Revision,
    pub changes: Vec<StoredChange>,
    /// Changes up to this revision have been dropped.
    pub forgotten: Revision,
}

/// What has changed since the last checkpoint in the tenants' histories, and in the services that are down.
#[derive(Debug)]
pub struct PastDelta {
    /// All tenants of which the history has a change. The stored changes of other tenants are obsolete.
    pub tenants: BTreeMap<TenantId, TenantChanges>,
    /// Where the histories of those other tenants begin.
    pub floor_of_others: Floor,
    /// None for a service that was forgotten.
    pub downs: Vec<(DownKey, Option<Down>)>,
}

/// Consecutive changes of one tenant.
#[derive(Clone, Debug, Default)]
pub struct TenantChanges {
    /// The tenant's changes up to here have been dropped.
    pub floor: Floor,
    pub changes: Vec<(Revision, StoredChange)>,
}

/// The history that a loader has read.
#[derive(Debug, Default)]
pub(super) struct LoadedHistory {
    pub(super) floors: BTreeMap<TenantId, Floor>,
    pub(super) floor_of_others: Floor,
    pub(super) changes: Vec<(Revision, StoredChange)>,
}

impl State {
    pub(super) fn history_delta(&self, saved_revision: Revision) -> HistoryDelta {
        let forgotten = if self.has_tenant_rules() { self.revision } else { self.history.floor() };
        let kept = saved_revision.max(forgotten);
        let changes = self.history.after(kept, Loads::Included).into_iter().flatten();
        let changes = changes.map(|change| StoredChange::new(&change, Form::Whole)).collect();
        HistoryDelta { first: Revision(kept.0 + 1), changes, forgotten }
    }

    /// The first one after the rules for tenants were adopted has everything.
    pub(super) fn take_past_delta(&mut self) -> Option<PastDelta> {
        let is_first = self.has_tenant_rules() && !self.dirty.has_saved_past;
        let downs = self.down.take_delta(is_first);
        if !self.has_tenant_rules() {
            return None;
        }
        let without_changes =
            |(tenant, floor): (&TenantId, _)| (tenant.clone(), TenantChanges { floor, changes: Vec::new() });
        let mut tenants: BTreeMap<_, _> = self.history.floors().map(without_changes).collect();
        for change in self.history.all_after(if is_first { Revision(0) } else { self.dirty.saved_revision }) {
            let tenant = tenants.get_mut(&change.instance().tenant).expect("a tenant with a change has a floor");
            tenant.changes.push((change.revision, StoredChange::new(&change, Form::ByTenant)));
        }
        Some(PastDelta { tenants, floor_of_others: self.history.floor_of_others(), downs })
    }

    /// Gives revisions to one sequence of all tenants' changes that ends at the current revision.
    pub(super) fn number_changes(&self, changes: Vec<StoredChange>) -> Result<LoadedHistory, StateLoadError> {
        let count = changes.len() as u64;
        let Some(floor) = self.revision.0.checked_sub(count) else {
            return Err(StateLoadError::HistoryTooLong { changes: count, revision: self.revision });
        };
        // The times of the earlier changes were not stored, but none is later than the next change.
        let wall = if floor == 0 { WallTime(0) } else { changes.first().map_or(self.wall, StoredChange::wall) };
        Ok(LoadedHistory {
            floors: BTreeMap::new(),
            floor_of_others: Floor { revision: Revision(floor), wall },
            changes: (1..).map(|position| Revision(floor + position)).zip(changes).collect(),
        })
    }

    pub(super) fn restore_history(&mut self, loaded: LoadedHistory) -> Result<(), StateLoadError> {
        let LoadedHistory { floors, floor_of_others, mut changes } = loaded;
        let lowest_floor = floors.values().copied().fold(floor_of_others, Floor::min).revision;
        let form = if self.has_tenant_rules() { Form::ByTenant } else { Form::Whole };
        let mut history = History::new(self.options.history, form, floors, floor_of_others);
        changes.sort_by_key(|(revision, _)| *revision);
        let mut last = Revision(0);
        for (revision, record) in self.rebuild_records(changes, lowest_floor)? {
            // After the highest floor, no tenant's change may be missing.
            let is_next = last < revision && revision.0 - 1 <= last.max(history.floor()).0;
            if !is_next || !history.expects(revision, &record) {
                return Err(StateLoadError::HistoryMismatch { revision });
            }
            history.push(revision, record);
            last = revision;
        }
        if last.max(history.floor()) != self.revision {
            return Err(StateLoadError::HistoryMismatch { revision: self.revision });
        }
        history.drop_oldest();
        for (entry, numbers) in self.entries.iter().zip(&mut self.numbers) {
            if let Some(entry) = entry.as_ref().filter(|_| numbers.changed > lowest_floor) {
                numbers.changed = history.before_loads(&entry.instance, lowest_floor).revision;
            }
        }
        self.history = history;
        Ok(())
    }

    /// Finds the instance after each change. `changes` are in order, and later than `floor`.
    fn rebuild_records(
        &self,
        changes: Vec<(Revision, StoredChange)>,
        floor: Revision,
    ) -> Result<impl Iterator<Item = (Revision, Record)> + use<>, StateLoadError> {
        let revisions: Vec<Revision> = changes.iter().map(|(revision, _)| *revision).collect();
        // The instance that each change created, by position.
        let mut made: Vec<Option<Arc<Instance>>> = vec![None; changes.len()];
        let note = |made: &mut [Option<Arc<Instance>>], instance: &Arc<Instance>| {
            if instance.revision > floor
                && let Ok(position) = revisions.binary_search(&instance.revision)
            {
                made[position] = Some(instance.clone());
            }
        };
        self.entries.iter().flatten().for_each(|entry| note(&mut made, &entry.instance));
        let seeds = Seeds::new(self.options.seed);
        let mut records = Vec::with_capacity(changes.len());
        for (position, (revision, change)) in changes.into_iter().enumerate().rev() {
            let after = made[position].take();
            let (kind, wall, before) = match change {
                StoredChange::Whole(WholeChange { kind, wall, before }) => {
                    (kind, wall, before.map(|before| self.share_parts(before, after.as_deref())))
                }
                StoredChange::Load { wall, revision, reported } => {
                    let before = after.as_ref().map(|after| after.with_reported_at(revision, reported));
                    (ChangeKind::Updated, wall, before.map(Arc::new))
                }
                StoredChange::SameRegistration { kind, wall, before } => {
                    let before = after.as_ref().and_then(|after| before.before(after));
                    (kind, wall, before.map(Arc::new))
                }
            };
            if !is_possible(kind, revision, before.as_deref(), after.as_deref()) {
                return Err(StateLoadError::HistoryMismatch { revision });
            }
            let mark = before.as_deref().map_or(Mark::default(), |before| Mark::for_instance(&seeds, before));
            before.iter().for_each(|before| note(&mut made, before));
            records.push((revision, Record::new(kind, wall, [before, after], mark)));
        }
        Ok(records.into_iter().rev())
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

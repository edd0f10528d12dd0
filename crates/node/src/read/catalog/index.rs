//! The instances and changes of one tenant by their entry in a catalog, whoever may see them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use rollcall_registry::{Change, Instance, LeaseId, Query, Revision, State, WallTime};

use super::{CatalogKey, CatalogSource};
use crate::read::history::{HistoryCursor, Progress};

/// How many instances or changes to read under one lock.
pub(super) const READ_MAX: usize = 128;

/// Sorts the best instance first, suspects last, and equal ones by id.
pub(super) type Rank = (bool, Reverse<u32>, Box<str>);

#[derive(Default)]
pub(super) struct Members {
    pub(super) by_rank: BTreeMap<Rank, Arc<Instance>>,
    pub(super) by_age: BTreeMap<(WallTime, LeaseId), Arc<Instance>>,
    /// Oldest first. The history may have dropped the first ones.
    pub(super) changes: Vec<(Revision, Side)>,
}

/// Which version of a changed instance belongs to an entry. If both do, the entry has the change twice.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Before,
    After,
}

impl Side {
    pub(super) fn of<'a>(self, change: &Change<'a>) -> Option<&'a Arc<Instance>> {
        match self {
            Self::Before => change.before,
            Self::After => change.after,
        }
    }
}

pub(super) struct Index {
    source: CatalogSource,
    query: Query,
    /// The fingerprint of the ranking.
    ranked_by: u64,
    pub(super) cursor: HistoryCursor,
    /// The revision of the first members. The cursor begins earlier, to learn when each entry changed.
    pub(super) scanned_at: Revision,
    pub(super) entries: BTreeMap<CatalogKey, Members>,
    changes_since_pruning: usize,
    pub(super) used_at: Instant,
}

impl Index {
    /// The caller then adds all instances of the revision `scanned`.
    pub(super) fn new(state: &State, source: CatalogSource, query: Query, scanned: HistoryCursor) -> Self {
        Self {
            source,
            ranked_by: state.ranking_fingerprint(&query.tenant, &query.ranking),
            query,
            cursor: HistoryCursor { revision: Revision(0), ..scanned },
            scanned_at: scanned.revision,
            entries: BTreeMap::new(),
            changes_since_pruning: 0,
            used_at: Instant::now(),
        }
    }

    pub(super) fn has_ranking_of(&self, state: &State) -> bool {
        self.ranked_by == state.ranking_fingerprint(&self.query.tenant, &self.query.ranking)
    }

    pub(super) fn rank(&self, state: &State, instance: &Instance) -> Rank {
        let score = state.scores(&self.query, [instance])[0];
        (score.suspect, Reverse(score.total), instance.id().into())
    }

    fn key_of(&self, instance: &Instance) -> Option<CatalogKey> {
        let matches = instance.tenant == self.query.tenant && self.query.filter.matches(instance);
        matches.then(|| (self.source.key_of)(instance))?
    }

    pub(super) fn add(&mut self, state: &State, instance: &Arc<Instance>) {
        if let Some(key) = self.key_of(instance) {
            let rank = self.rank(state, instance);
            self.entries.entry(key).or_default().apply(Side::After, rank, instance);
        }
    }

    /// Reads the next changes.
    pub(super) fn advance(&mut self, state: &State) -> Progress {
        if !self.has_ranking_of(state) {
            return Progress::Lost;
        }
        let mut cursor = self.cursor;
        cursor.revision = cursor.revision.max(self.oldest_known(state).min(self.scanned_at));
        let tenant = self.query.tenant.clone();
        let progress = cursor.advance_for(state, &tenant, READ_MAX, |change| self.note(state, change));
        self.cursor = cursor;
        progress
    }

    pub(super) fn oldest_known(&self, state: &State) -> Revision {
        state.history_of(&self.query.tenant).oldest_known()
    }

    fn note(&mut self, state: &State, change: &Change<'_>) {
        for side in [Side::Before, Side::After] {
            let Some(instance) = side.of(change) else { continue };
            let Some(key) = self.key_of(instance) else { continue };
            let rank = (change.revision > self.scanned_at).then(|| self.rank(state, instance));
            let members = self.entries.entry(key).or_default();
            members.changes.push((change.revision, side));
            if let Some(rank) = rank {
                members.apply(side, rank, instance);
            }
            self.changes_since_pruning += 1;
        }
    }

    /// Forgets what the history has forgotten. That visits all entries, so it waits for a like number of changes.
    pub(super) fn prune(&mut self, oldest_known: Revision) {
        if self.changes_since_pruning <= self.entries.len() / 2 {
            return;
        }
        self.changes_since_pruning = 0;
        self.entries.retain(|_, Members { changes, by_rank, .. }| {
            let forgotten = changes.partition_point(|(revision, _)| *revision <= oldest_known);
            if forgotten > changes.len() / 2 {
                *changes = changes.split_off(forgotten);
            }
            !(changes.is_empty() && by_rank.is_empty())
        });
    }
}

impl Members {
    fn apply(&mut self, side: Side, rank: Rank, instance: &Arc<Instance>) {
        let age = (instance.registered_at, instance.lease);
        match side {
            Side::Before => {
                self.by_rank.remove(&rank);
                self.by_age.remove(&age);
            }
            Side::After => {
                self.by_rank.insert(rank, instance.clone());
                self.by_age.insert(age, instance.clone());
            }
        }
    }
}

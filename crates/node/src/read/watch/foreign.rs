//! Other clusters' instances for one watcher: first all that match, then their changes.
//!
//! The node buffers nothing for this. The watcher reads a page of instances or a batch of changes from the registry,
//! which keeps the changes for a while. Each page has a state of its own time. So the watcher remembers which later
//! changes a page already contains. If the registry no longer has the next changes, the watcher starts again with all
//! instances. It keeps its position in this cluster's own changes.

use rollcall_registry::{InstanceId, Revision, State};
use smallvec::SmallVec;
use tokio::sync::watch;

use super::FeedQuery;
use super::bases::Bases;
use super::feed::Changes;
use super::hub::{ChangeRecord, Hub, READ_BYTES_MAX, READ_CHANGES_MAX};
use super::watcher::{EVENT_BYTES_MAX, SNAPSHOT_PAGE, WatchEvent};
use crate::time::Moment;

/// How many ranges of ids to remember. Beyond it, the watcher may get some changes twice.
const RANGES_MAX: usize = 64;

pub(super) struct ForeignWatcher {
    /// The number of the last change, as the hub saw it.
    newest: watch::Receiver<u64>,
    stage: Stage,
    /// The last change that the watcher got, or that came before the snapshot.
    position: u64,
    /// The pages of the snapshot, while the registry may have changes that they already contain.
    ranges: Vec<SnapshotRange>,
    /// Changes up to this number may be in the snapshot and come again. The watcher then has a later state of the
    /// instance than the change has replaced, so their events must be whole.
    repeats_up_to: u64,
    bases: Bases,
}

enum Stage {
    Snapshot {
        /// The last id of the previous page.
        after: Option<InstanceId>,
    },
    /// The watcher got all instances, but not the event that says so.
    Complete,
    Changes,
}

/// A range of ids, and the last change that its page contains.
struct SnapshotRange {
    /// None if the range has no end.
    up_to: Option<InstanceId>,
    sequence: u64,
}

impl ForeignWatcher {
    pub(super) fn new(hub: &Hub) -> Self {
        Self {
            newest: hub.subscribe_foreign(),
            stage: Stage::Snapshot { after: None },
            position: 0,
            ranges: Vec::new(),
            repeats_up_to: 0,
            bases: Bases::default(),
        }
    }

    pub(super) fn has_news(&mut self) -> bool {
        // Marks the number as seen before the read, so that a later change wakes the watcher.
        let newest = *self.newest.borrow_and_update();
        !matches!(self.stage, Stage::Changes) || self.position < newest
    }

    pub(super) async fn wait_for_changes(&mut self) {
        // This never fails, because the watcher keeps the hub alive, and the hub has the sender.
        let _ = self.newest.changed().await;
    }

    /// Does the next step, and returns its event if there is one. `revision` is the watcher's position in this
    /// cluster's own changes.
    pub(super) fn next(&mut self, hub: &Hub, query: &FeedQuery, revision: Revision) -> Option<WatchEvent> {
        match &mut self.stage {
            Stage::Snapshot { after } => {
                let after = after.take();
                self.page(hub, query, after, revision)
            }
            Stage::Complete => {
                self.stage = Stage::Changes;
                Some(WatchEvent::Synced(revision))
            }
            Stage::Changes => self.changes(hub, query),
        }
    }

    fn page(
        &mut self,
        hub: &Hub,
        query: &FeedQuery,
        after: Option<InstanceId>,
        revision: Revision,
    ) -> Option<WatchEvent> {
        let replica = &hub.shared().replica;
        let cluster_time = replica.cluster_time();
        let (page, moment) = replica.registry().read(|state| {
            let FeedQuery { tenant, filters, .. } = query;
            let page = state.foreign_page(tenant, filters, after.as_ref(), SNAPSHOT_PAGE, READ_BYTES_MAX);
            (page, Moment::new(state, cluster_time))
        });
        if after.is_none() {
            self.position = page.sequence;
            self.ranges.clear();
            self.bases = Bases::default();
        }
        let is_full = self.ranges.len() == RANGES_MAX;
        if is_full {
            self.repeats_up_to = page.sequence;
        }
        match self.ranges.last_mut() {
            // A longer range with an older number repeats some changes, but skips none.
            Some(last) if is_full || last.sequence == page.sequence => last.up_to = page.end.clone(),
            _ => self.ranges.push(SnapshotRange { up_to: page.end.clone(), sequence: page.sequence }),
        }
        self.stage = page.end.map_or(Stage::Complete, |end| Stage::Snapshot { after: Some(end) });
        let found: Vec<_> = page.found.into_iter().map(|(view, origin)| (view, Some(origin))).collect();
        (!found.is_empty()).then_some(WatchEvent::Snapshot { found, revision, moment })
    }

    fn changes(&mut self, hub: &Hub, query: &FeedQuery) -> Option<WatchEvent> {
        let shared = hub.shared();
        let cluster_time = shared.replica.cluster_time();
        let (batch, moment) = shared
            .replica
            .registry()
            .read(|state| (self.read_changes(state, query), Moment::new(state, cluster_time)));
        let Some((changes, position)) = batch else {
            self.stage = Stage::Snapshot { after: None };
            return None;
        };
        let may_repeat = self.position < self.repeats_up_to;
        self.position = position;
        if self.ranges.last().is_some_and(|last| last.sequence <= position) {
            self.ranges = Vec::new();
        }
        let events = changes.iter().filter_map(|changed| {
            let news = changed.news_for(query, (!may_repeat).then_some(&mut self.bases))?;
            Some(changed.event(&query.encoding, &moment, news))
        });
        let events: Vec<_> = events.collect();
        Changes::from_events(&events).map(|changes| WatchEvent::Changes(SmallVec::from([changes])))
    }

    /// Returns the next changes that may concern the query, and the number of the last one that was read. None if the
    /// registry no longer has some of them.
    fn read_changes(&self, state: &State, query: &FeedQuery) -> Option<(Vec<ChangeRecord>, u64)> {
        let (mut changes, mut position, mut bytes) = (Vec::new(), self.position, 0);
        for change in state.foreign_changes_after(self.position)?.take(READ_CHANGES_MAX) {
            if bytes >= EVENT_BYTES_MAX {
                break;
            }
            position = change.sequence;
            let instance = change.instance();
            if instance.tenant == query.tenant && !self.is_in_snapshot(instance.id(), position) {
                // A watcher for which the instance no longer matches gets its previous state.
                bytes += instance.bytes().max(change.before.map_or(0, |before| before.bytes()));
                changes.push(ChangeRecord::foreign(state, &change));
            }
        }
        Some((changes, position))
    }

    /// Whether the snapshot already contains a change.
    fn is_in_snapshot(&self, id: &str, sequence: u64) -> bool {
        let range = self.ranges.iter().find(|range| range.up_to.as_ref().is_none_or(|last| id <= last.as_str()));
        range.is_some_and(|range| sequence <= range.sequence)
    }
}

//! Reads the changes that may cause an alert from the history.

use rollcall_registry::{Change, Revision, TenantId};
use rollcall_replica::Replica;

use super::READ_CHANGES_MAX;
use super::condition::ConditionChange;
use super::target_queue::TargetQueue;
use crate::read::Reader;
use crate::read::history::{HistoryCursor, Progress};

pub(super) struct Batch {
    pub(super) changes: Vec<ConditionChange>,
    /// The last revision that was read.
    pub(super) next: Revision,
    /// The latest revision.
    pub(super) end: Revision,
}

impl Batch {
    /// Reads the next changes of one tenant, or of all. None if the history no longer has some of them, or if the
    /// registry has not reached `after`.
    pub(super) fn read(reader: &impl Reader, tenant: Option<&TenantId>, after: Revision) -> Option<Self> {
        reader.read(|state| {
            // The registry stores the targets' positions, so they continue in a later epoch.
            let (mut cursor, mut changes) = (HistoryCursor::at(state, after), Vec::new());
            let add = |change: &Change<'_>| {
                if tenant.is_none_or(|tenant| *tenant == change.instance().tenant) {
                    changes.extend(ConditionChange::from_registry(state, change));
                }
            };
            let progress = match tenant {
                Some(tenant) => cursor.advance_for(state, tenant, READ_CHANGES_MAX, add),
                None => cursor.advance(state, READ_CHANGES_MAX, add),
            };
            (progress != Progress::Lost).then_some(Self { changes, next: cursor.revision, end: state.revision() })
        })
    }

    /// The batch must begin at the queue's position. A full queue stops within it.
    pub(super) fn pass_to(&self, tenant: &TenantId, queue: &mut TargetQueue) {
        for change in self.changes.iter().filter(|change| change.instance.tenant == *tenant) {
            if !queue.has_room() {
                return;
            }
            queue.process(change);
        }
        queue.processed = self.next;
    }
}

/// Replays a tenant's changes up to `until` for a new queue. Up to there, the history has only some tenants' changes.
pub(super) async fn replay_older(replica: &Replica, tenant: &TenantId, queue: &mut TargetQueue, until: Revision) {
    let until = until.min(queue.processed);
    let mut position = replica.registry().read(|state| state.history_of(tenant).oldest_known());
    while position < until
        && let Some(batch) = Batch::read(replica, Some(tenant), position)
    {
        batch.changes.iter().filter(|change| change.revision <= until).for_each(|change| queue.replay(change));
        position = batch.next;
        tokio::task::yield_now().await;
    }
}

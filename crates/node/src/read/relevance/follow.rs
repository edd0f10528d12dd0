//! Builds an index, and moves it along the history: forwards to the present, or back to the revision of a first page.

use std::collections::VecDeque;
use std::sync::Arc;

use rollcall_registry::{Filter, Instance, InstanceId, PeerName, Revision, State, Status, TenantId};

use super::index::Index;
use crate::error::Compacted;
use crate::read::Reader;
use crate::read::history::{HistoryCursor, READ_CHANGES_MAX};
use crate::read::readers::{pause, step_aside};

/// A larger instance can take more than a cheap step.
const CHEAP_BYTES_MAX: usize = 4_096;

/// An index grows by so much, and by one instance, before the node makes room for it.
const GROWTH_BYTES_MAX: usize = 256 << 10;

/// What is still to be scanned, and after which id.
enum Scan {
    Own(Option<String>),
    Foreign(Option<InstanceId>),
    Done,
}

pub(super) struct Follower {
    pub(super) index: Index,
    pub(super) tenant: TenantId,
    scan: Scan,
    cursor: HistoryCursor,
    /// The last change of other clusters' instances that was read.
    foreign_sequence: u64,
    /// Arguments of [`Index::set`] that were read under the registry's lock, to be indexed outside it.
    pending: VecDeque<(u64, Option<Arc<Instance>>, Option<PeerName>)>,
}

impl Follower {
    pub(super) fn new(state: &State, tenant: TenantId, index: Index) -> Self {
        let (cursor, foreign_sequence) = (HistoryCursor::at_end(state), state.foreign_sequence());
        Self { index, tenant, scan: Scan::Own(None), cursor, foreign_sequence, pending: VecDeque::new() }
    }

    /// Moves to a revision, or past all that the node had applied at the call. Returns the revision, or None if the
    /// index needs more room. Then, or if this is cancelled, the next call goes on where it ended.
    pub(super) async fn seek(
        &mut self,
        registry: &impl Reader,
        at: Option<Revision>,
    ) -> Result<Option<Revision>, Compacted> {
        let present = |state: &State| (HistoryCursor::at_end(state), state.foreign_sequence());
        let (mut needed, mut needed_sequence) = registry.read(present);
        let bytes_max = self.index.bytes() + GROWTH_BYTES_MAX;
        loop {
            while let Some((_, next, _)) = self.pending.front() {
                if next.as_ref().is_some_and(|next| next.bytes() > CHEAP_BYTES_MAX) {
                    step_aside().await;
                }
                let (key, instance, origin) = self.pending.pop_front().expect("it has a front");
                self.index.set(key, instance, origin.as_ref());
                if self.index.bytes() > bytes_max {
                    return Ok(None);
                }
                pause().await;
            }
            let HistoryCursor { epoch, revision } = self.cursor;
            let is_there = epoch == needed.epoch && at.map_or(revision >= needed.revision, |at| revision == at);
            let is_done = is_there && matches!(self.scan, Scan::Done) && self.foreign_sequence >= needed_sequence;
            let is_lost = registry.read(|state| match (at, state.history_of(&self.tenant).oldest_known()) {
                (Some(at), oldest_known) if at < oldest_known || at > state.revision() => {
                    Err(Compacted::Forgotten { oldest_known })
                }
                _ => Ok(!is_done && self.read_next(state, at).is_none()),
            })?;
            if is_done {
                return Ok(Some(revision));
            }
            if is_lost {
                step_aside().await;
                *self = registry.read(|state| Self::new(state, self.tenant.clone(), self.index.emptied()));
                (needed, needed_sequence) = (self.cursor, self.foreign_sequence);
            }
            pause().await;
        }
    }

    /// Skips a part of the history in which the tenant had no change.
    pub(super) fn skip(&mut self, from: HistoryCursor, to: HistoryCursor) {
        if [from.epoch, to.epoch] == [self.cursor.epoch; 2] && self.cursor.revision >= from.revision {
            self.cursor.revision = self.cursor.revision.max(to.revision);
        }
    }

    fn note(&mut self, peer: Option<&PeerName>, which: &Instance, version: Option<&Arc<Instance>>) {
        if which.tenant == self.tenant {
            self.pending.push_back((self.index.key(peer, which.id()), version.cloned(), peer.cloned()));
        }
    }

    /// None if the history no longer has the next changes.
    fn read_next(&mut self, state: &State, at: Option<Revision>) -> Option<()> {
        for change in state.foreign_changes_after(self.foreign_sequence)?.take(READ_CHANGES_MAX) {
            self.note(Some(change.peer), change.instance(), change.after);
            self.foreign_sequence = change.sequence;
        }
        let mut cursor = Some(self.cursor).filter(|cursor| cursor.belongs_to(state))?;
        let target = at.filter(|_| matches!(self.scan, Scan::Done)).unwrap_or(state.revision());
        if target < cursor.revision {
            let end = cursor.revision;
            cursor.revision = state.history_of(&self.tenant).step_back(end, READ_CHANGES_MAX).max(target);
            let undone: Vec<_> = cursor.peek_for(state, &self.tenant)?.take_while(|it| it.revision <= end).collect();
            undone.iter().rev().for_each(|change| self.note(None, change.instance(), change.before));
        } else {
            let changes = cursor.peek_for(state, &self.tenant)?.take_while(|change| change.revision <= target);
            let changes: Vec<_> = changes.take(READ_CHANGES_MAX).collect();
            changes.iter().for_each(|change| self.note(None, change.instance(), change.after));
            cursor.revision = changes.get(READ_CHANGES_MAX - 1).map_or(target, |last| last.revision);
            // Only now, so that the scan reads nothing that is newer than the cursor.
            if cursor.revision == state.revision() && self.foreign_sequence == state.foreign_sequence() {
                self.scan_next(state);
            }
        }
        self.cursor = cursor;
        Some(())
    }

    fn scan_next(&mut self, state: &State) {
        self.scan = match std::mem::replace(&mut self.scan, Scan::Done) {
            Scan::Own(after) => {
                let page = state.tenant_instances_after(&self.tenant, after.as_deref());
                let page: Vec<_> = page.take(READ_CHANGES_MAX).collect();
                page.iter().for_each(|instance| self.note(None, instance, Some(instance)));
                page.last().map_or(Scan::Foreign(None), |last| Scan::Own(Some(last.id().to_owned())))
            }
            Scan::Foreign(after) => {
                let all = [Filter { statuses: Status::ALL.to_vec(), ..Filter::default() }];
                let page = state.foreign_page(&self.tenant, &all, after.as_ref(), READ_CHANGES_MAX, usize::MAX);
                for (view, origin) in &page.found {
                    self.note(Some(&origin.peer), &view.instance, Some(&view.instance));
                }
                page.end.map_or(Scan::Done, |end| Scan::Foreign(Some(end)))
            }
            Scan::Done => Scan::Done,
        };
    }
}

//! The changes since the last checkpoint.
//!
//! A node takes them while it holds the state's lock, and all of a million leases may have been renewed since. So each
//! renewal also writes its deadline into a list, which the node takes as a whole. It sorts the list without the lock.

use std::sync::Arc;

use roaring::RoaringBitmap;

use super::checkpoint::{Header, InstanceKey};
use super::stored_history::{HistoryDelta, PastDelta};
use super::tables::TablesDelta;
use super::{State, push_for_instance};
use crate::ids::{ClusterTime, LeaseId, Revision};
use crate::index::Slot;
use crate::instance::Instance;

/// The changes since the last checkpoint. Apply the removals first.
///
/// Instances are sorted by key, and deadlines by lease. A database writes rows faster in this order.
#[derive(Debug)]
pub struct Delta {
    pub header: Header,
    pub removed: Vec<InstanceKey>,
    pub removed_leases: Vec<LeaseId>,
    pub instances: Vec<Arc<Instance>>,
    pub deadlines: Vec<(LeaseId, ClusterTime)>,
    /// With `past`, it has no changes, and forgets all.
    pub history: HistoryDelta,
    /// None before the rules for tenants, because the previous release must be able to read the checkpoint.
    pub past: Option<PastDelta>,
    pub tables: TablesDelta,
}

/// A [`Delta`] as the state has noted it.
#[derive(Debug)]
pub struct UnsortedDelta {
    /// Its deadlines include leases that have ended, and its removed leases include some that were never saved.
    delta: Delta,
    /// The revision of the last checkpoint.
    saved_revision: Revision,
}

impl UnsortedDelta {
    pub fn header(&self) -> &Header {
        &self.delta.header
    }

    pub fn sort(self) -> Delta {
        let Self { mut delta, saved_revision } = self;
        delta.removed.sort_unstable();
        delta.removed_leases.sort_unstable();
        delta.instances.sort_unstable_by(|a, b| (&a.tenant, a.id()).cmp(&(&b.tenant, b.id())));
        delta.deadlines.sort_unstable_by_key(|(lease, _)| *lease);
        delta.deadlines.retain(|(lease, _)| delta.removed_leases.binary_search(lease).is_err());
        // A lease id is the revision that granted the lease, so the later ones have no row to remove.
        delta.removed_leases.retain(|lease| lease.0 <= saved_revision.0);
        delta
    }
}

#[derive(Debug, Default)]
pub(super) struct Dirty {
    /// The revision of the last checkpoint.
    pub(super) saved_revision: Revision,
    /// Whether the last checkpoint had a [`PastDelta`].
    pub(super) has_saved_past: bool,
    /// The size of the large registrations since then, in units of [`crate::LARGE_TEXT_BYTES_MIN`].
    pub(super) large_text_blocks: u64,
    /// A slot stays in the set if its instance is removed.
    instances: RoaringBitmap,
    /// Each lease is in the list at most once, and stays there if it ends.
    deadlines: Vec<(LeaseId, ClusterTime)>,
    removed: Vec<InstanceKey>,
    removed_leases: Vec<LeaseId>,
}

/// Where an entry's deadline was last put into the list of unsaved deadlines. It is valid only if the list has the
/// entry's lease there. So a checkpoint need not visit the entries to reset it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DeadlinePosition(u32);

impl Dirty {
    pub(super) fn lease_at(&self, position: DeadlinePosition) -> Option<LeaseId> {
        self.deadlines.get(position.0 as usize).map(|(lease, _)| *lease)
    }
}

impl State {
    /// The number of visible changes since the last delta was taken. A large registration counts as many, because a
    /// checkpoint needs the memory for all that it writes.
    pub fn unsaved(&self) -> u64 {
        self.revision.0 - self.dirty.saved_revision.0 + self.dirty.large_text_blocks
    }

    /// Returns the changes since the last delta was taken. The caller must store them or stop, because the next delta
    /// does not repeat them.
    pub fn take_delta(&mut self) -> Delta {
        self.take_unsorted_delta().sort()
    }

    /// Like [`Self::take_delta`], for callers that hold a lock. Its time does not depend on the number of renewals.
    pub fn take_unsorted_delta(&mut self) -> UnsortedDelta {
        let past = self.take_past_delta();
        let clean = Dirty { saved_revision: self.revision, has_saved_past: past.is_some(), ..Dirty::default() };
        let Dirty { saved_revision, instances, deadlines, removed, removed_leases, .. } =
            std::mem::replace(&mut self.dirty, clean);
        let entries = instances.iter().filter_map(|slot| self.entries[slot as usize].as_ref());
        let delta = Delta {
            header: self.header(),
            removed,
            removed_leases,
            instances: entries.map(|entry| entry.instance.clone()).collect(),
            deadlines,
            history: self.history_delta(saved_revision),
            past,
            tables: self.tables.take_delta(),
        };
        UnsortedDelta { delta, saved_revision }
    }

    pub(super) fn mark_instance_dirty(&mut self, slot: Slot) {
        self.dirty.instances.insert(slot);
    }

    /// Must run after each change of the deadline.
    pub(super) fn mark_deadline_dirty(&mut self, slot: Slot) {
        let instances = self.len();
        let entry = self.entries[slot as usize].as_mut().expect("an indexed slot has an entry");
        let row = (entry.instance.lease, entry.deadline);
        if self.dirty.lease_at(entry.deadline_position) == Some(entry.instance.lease) {
            self.dirty.deadlines[entry.deadline_position.0 as usize] = row;
        } else {
            let position = u32::try_from(self.dirty.deadlines.len()).expect("fewer than 2^32 deadlines are unsaved");
            entry.deadline_position = DeadlinePosition(position);
            push_for_instance(&mut self.dirty.deadlines, row, instances);
        }
    }

    /// Must run before the lease of an instance is replaced.
    pub(super) fn mark_superseded(&mut self, slot: Slot, by: LeaseId) {
        let lease = self.instance(slot).lease;
        if lease != by {
            self.dirty.removed_leases.push(lease);
        }
    }

    /// Must run before an instance is removed.
    pub(super) fn mark_removed(&mut self, slot: Slot) {
        let entry = self.entries[slot as usize].as_ref().expect("an indexed slot has an entry");
        let instances = self.len();
        if entry.instance.created_revision <= self.dirty.saved_revision {
            push_for_instance(&mut self.dirty.removed, entry.instance.key(), instances);
        }
        push_for_instance(&mut self.dirty.removed_leases, entry.instance.lease, instances);
    }
}

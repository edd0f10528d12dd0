//! Divides the history among the tenants, so that no tenant's changes push out those of another.
//!
//! The ring has the latest changes of all tenants. When the history is full, the oldest change leaves the ring. It is
//! dropped if its tenant has more than half of the history. Otherwise it is *spared*: it moves to a list of its tenant.
//! Those lists may take half of the history, and then the longest one is cut first.
//!
//! So the ring always has at least half of the history, for readers that follow all tenants. A single tenant gets all
//! of it.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::History;
use super::record::Record;
use super::usage::{Account, Form, Usage};
use crate::ids::{PrincipalId, Revision, TenantId, WallTime};
use crate::largest_first::cut_largest_first;

/// Where known changes begin. The order of the fields is the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Floor {
    /// Changes up to this revision may have been dropped.
    pub revision: Revision,
    /// None of those changes is later than this.
    pub wall: WallTime,
}

/// A change that has left the ring.
#[derive(Debug)]
pub(super) struct Spared {
    pub(super) revision: Revision,
    pub(super) record: Record,
    pub(super) principal: Option<PrincipalId>,
    pub(super) lift_reason: Option<Box<str>>,
}

/// What the history has of one tenant: all its changes after the floor.
#[derive(Debug, Default)]
pub(super) struct Share {
    pub(super) floor: Floor,
    pub(super) spared: VecDeque<Spared>,
    of_spared: Account,
    of_ring: Account,
}

impl Share {
    pub(super) fn new(floor: Floor) -> Self {
        Self { floor, ..Self::default() }
    }

    pub(super) fn spared_at(&self, revision: Revision) -> Option<&Spared> {
        let position = self.spared.binary_search_by_key(&revision, |spared| spared.revision).ok()?;
        self.spared.get(position)
    }

    fn drop_oldest_spared(&mut self, form: Form) -> Usage {
        let Some(Spared { revision, record, .. }) = self.spared.pop_front() else { return Usage::default() };
        self.floor = Floor { revision, wall: record.wall };
        // Without this, each tenant would keep the memory of its longest list.
        if self.spared.len() < self.spared.capacity() / 4 {
            self.spared.shrink_to(2 * self.spared.len());
        }
        self.of_spared.remove(&record, form)
    }

    fn is_empty(&self) -> bool {
        self.of_ring.is_empty() && self.spared.is_empty()
    }
}

/// Takes the item of a revision from a list that has none of an earlier one.
fn take_item<T>(items: &mut VecDeque<(Revision, T)>, revision: Revision) -> Option<T> {
    items.pop_front_if(|(first, _)| *first == revision).map(|(_, item)| item)
}

impl History {
    /// Counts a record that enters the ring.
    pub(super) fn count(&mut self, record: &Record) {
        let share = match self.shares.get_mut(record.tenant()) {
            Some(share) => share,
            None => self.shares.entry(record.tenant().clone()).or_insert(Share::new(self.floor_of_others)),
        };
        self.in_ring += share.of_ring.add(record, self.form);
    }

    /// Adds a change that is not later than the ring's floor. Its tenant must have a share, with no later change.
    pub(super) fn spare(&mut self, spared: Spared) {
        let share = self.shares.get_mut(spared.record.tenant()).expect("a tenant with a change has a share");
        self.in_spared += share.of_spared.add(&spared.record, self.form);
        share.spared.push_back(spared);
    }

    /// From now on, checkpoints store the history by tenant.
    pub(crate) fn divide_by_tenant(&mut self) {
        self.form = Form::ByTenant;
        self.in_ring = Usage::default();
        self.shares.values_mut().for_each(|share| share.of_ring = Account::default());
        let records = std::mem::take(&mut self.records);
        records.iter().for_each(|record| self.count(record));
        self.records = records;
    }

    /// Drops old changes until the history is within its limits.
    pub(crate) fn drop_oldest(&mut self) {
        while self.limits.taken_by(self.in_ring + self.in_spared) > self.limits.all() {
            if self.limits.taken_by(self.in_spared) > self.limits.all() / 2 {
                self.cut_longest_lists();
            } else {
                self.make_room_in_ring();
            }
        }
    }

    fn make_room_in_ring(&mut self) {
        let oldest = self.records.front().expect("the ring has what the lists do not");
        let share = self.shares.get_mut(oldest.tenant()).expect("a tenant with a change has a share");
        let has_most = self.limits.taken_by(share.of_ring.usage + share.of_spared.usage) > self.limits.all() / 2;
        if has_most && !share.spared.is_empty() {
            self.in_spared -= share.drop_oldest_spared(self.form);
            return;
        }
        let record = self.records.pop_front().expect("it was just read");
        let revision = Revision(self.floor.revision.0 + 1);
        self.floor = Floor { revision, wall: self.floor.wall.max(record.wall) };
        self.in_ring -= share.of_ring.remove(&record, self.form);
        self.except_loads.pop_front_if(|first| *first == revision);
        let principal = take_item(&mut self.principals, revision);
        let lift_reason = take_item(&mut self.lift_reasons, revision);
        if !has_most && self.form == Form::ByTenant {
            return self.spare(Spared { revision, record, principal, lift_reason });
        }
        share.floor = self.floor;
        if share.is_empty() {
            self.shares.remove(record.tenant());
            self.floor_of_others = self.floor;
        }
    }

    /// Frees a tenth of what the lists may take.
    fn cut_longest_lists(&mut self) {
        let limits = self.limits;
        let taken = |share: &Share| limits.taken_by(share.of_spared.usage);
        cut_largest_first(self.shares.values_mut(), taken, |share| {
            self.in_spared -= share.drop_oldest_spared(self.form);
            limits.taken_by(self.in_spared) > limits.all() / 20 * 9
        });
        for (_, share) in self.shares.extract_if(.., |_, share| share.is_empty()) {
            self.floor_of_others = self.floor_of_others.max(share.floor);
        }
    }

    /// The tenants that have a change, with their floors.
    pub(crate) fn floors(&self) -> impl Iterator<Item = (&TenantId, Floor)> {
        self.shares.iter().map(|(tenant, share)| (tenant, share.floor))
    }

    /// # Panics
    /// If the accounts are not those of the records, or the history exceeds its limits.
    pub(crate) fn assert_consistent(&self) {
        let (mut in_ring, mut in_spared) = (Usage::default(), Usage::default());
        let mut of_rings = std::collections::BTreeMap::<_, Account>::new();
        for record in &self.records {
            in_ring += of_rings.entry(record.tenant()).or_default().add(record, self.form);
        }
        for (tenant, share) in &self.shares {
            let mut of_spared = Account::default();
            share.spared.iter().for_each(|spared| in_spared += of_spared.add(&spared.record, self.form));
            let of_ring = of_rings.remove(tenant).unwrap_or_default();
            assert!(share.of_ring == of_ring && share.of_spared == of_spared, "tenant {tenant}: wrong accounts");
            assert!(!share.is_empty(), "tenant {tenant} has a share of the history, but no change");
            let revisions = share.spared.iter().map(|spared| spared.revision);
            let revisions = [share.floor.revision].into_iter().chain(revisions).chain([self.floor.revision]);
            assert!(revisions.is_sorted(), "tenant {tenant}: its spared changes are out of order");
        }
        assert_eq!((self.in_ring, self.in_spared), (in_ring, in_spared), "the history's usage is wrong");
        assert!(self.limits.taken_by(in_ring + in_spared) <= self.limits.all(), "the history exceeds its limits");
    }
}

//! The history as far back as it reaches for one tenant.

use std::sync::Arc;

use super::History;
use super::record::{Change, Loads, Record};
use super::shares::{Floor, Share};
use crate::ids::{Revision, TenantId, WallTime};
use crate::instance::Instance;
use crate::query::mark::MarkFilter;

/// It has all changes of the tenant after its oldest known revision, however much other tenants have changed since.
///
/// Its iterators also return the latest changes of other tenants, which callers must skip. So a caller that takes a
/// limited number of changes does not scan the whole ring for them.
#[derive(Clone, Copy, Debug)]
pub struct TenantHistory<'a> {
    history: &'a History,
    /// None if the history has no change of the tenant.
    share: Option<&'a Share>,
}

impl History {
    pub(crate) fn of(&self, tenant: &TenantId) -> TenantHistory<'_> {
        TenantHistory { history: self, share: self.shares.get(tenant) }
    }
}

impl<'a> TenantHistory<'a> {
    pub(crate) fn floor(self) -> Floor {
        self.share.map_or(self.history.floor_of_others, |share| share.floor)
    }

    /// The earliest revision for which [`Self::changes_after`] still returns changes.
    pub fn oldest_known(self) -> Revision {
        self.floor().revision
    }

    /// No change after this time was dropped. None if the history has all changes since the registry began.
    pub fn known_since(self) -> Option<WallTime> {
        (self.oldest_known() > Revision(0)).then_some(self.floor().wall)
    }

    /// The revision up to which no change is later than a time. So [`Self::changes_after`] returns the changes after
    /// this time. None if some of them may have been dropped.
    ///
    /// The time is that of the leader's clock. If that clock steps back, the next changes get the time from before the
    /// step, until the clock has passed it. A caller then gets more changes, and misses none.
    pub fn revision_at(self, time: WallTime) -> Option<Revision> {
        let History { floor: ring_floor, records, .. } = self.history;
        if time >= ring_floor.wall {
            let earlier = records.partition_point(|record| record.wall <= time);
            return Some(Revision(ring_floor.revision.0 + earlier as u64));
        }
        let last_earlier = self.share.and_then(|share| {
            let earlier = share.spared.partition_point(|spared| spared.record.wall <= time);
            share.spared.get(earlier.checked_sub(1)?)
        });
        (time >= self.floor().wall).then(|| last_earlier.map_or(self.oldest_known(), |spared| spared.revision))
    }

    /// A revision after which at most `count` changes come up to `revision`. With it, a caller reads backwards in
    /// steps, however far the tenant's old changes are apart.
    pub fn step_back(self, revision: Revision, count: usize) -> Revision {
        if revision > self.history.floor() {
            return Revision(revision.0.saturating_sub(count as u64)).max(self.history.floor());
        }
        let earlier = self.share.and_then(|Share { spared, .. }| {
            spared.get(spared.partition_point(|spared| spared.revision <= revision).checked_sub(count + 1)?)
        });
        earlier.map_or(self.oldest_known(), |spared| spared.revision)
    }

    /// The change with this revision, if the history has it.
    pub fn change(self, revision: Revision) -> Option<Change<'a>> {
        let record = self.history.in_ring(revision).or_else(|| Some(&self.share?.spared_at(revision)?.record))?;
        Some(record.change(revision))
    }

    /// The changes after `revision`, in order. None if one of the tenant's has been dropped.
    pub fn changes_after(self, revision: Revision) -> Option<impl DoubleEndedIterator<Item = Change<'a>>> {
        self.after(revision, Loads::Included)
    }

    /// Like [`Self::changes_after`], without the changes of the load alone.
    pub fn changes_except_loads_after(
        self,
        revision: Revision,
    ) -> Option<impl DoubleEndedIterator<Item = Change<'a>>> {
        self.after(revision, Loads::Skipped)
    }

    fn after(self, revision: Revision, loads: Loads) -> Option<impl DoubleEndedIterator<Item = Change<'a>>> {
        let changes = self.records_after(revision, loads).map(|(revision, record)| record.change(revision));
        (revision >= self.oldest_known()).then_some(changes)
    }

    /// The tenant's changes after `revision` that have left the ring.
    pub(crate) fn spared_after(
        self,
        revision: Revision,
    ) -> impl DoubleEndedIterator<Item = (Revision, &'a Record)> + use<'a> {
        let spared = self.share.into_iter().flat_map(move |Share { spared, .. }| {
            spared.range(spared.partition_point(|spared| spared.revision <= revision)..)
        });
        spared.map(|spared| (spared.revision, &spared.record))
    }

    fn records_after(
        self,
        revision: Revision,
        loads: Loads,
    ) -> impl DoubleEndedIterator<Item = (Revision, &'a Record)> {
        let is_wanted = move |(_, record): &(_, &Record)| loads == Loads::Included || !record.is_load_only();
        let in_ring = self.history.records_after(revision.max(self.history.floor()), loads);
        self.spared_after(revision).filter(is_wanted).chain(in_ring.expect("the ring has all after its floor"))
    }

    /// The versions at `revision` of the instances that have changed since, without those whose mark shows that they
    /// do not match `wanted`.
    pub(crate) fn replaced_after(
        self,
        revision: Revision,
        loads: Loads,
        wanted: &MarkFilter,
    ) -> impl Iterator<Item = &'a Arc<Instance>> {
        let may_fit = self.records_after(revision, loads).filter(|(_, record)| wanted.may_fit(record.mark));
        let replaced = may_fit.filter_map(|(_, record)| record.before.as_ref()).map(move |before| match loads {
            Loads::Included => before,
            Loads::Skipped => self.history.before_loads(before, revision),
        });
        // The first change after the revision replaced the version that was current then.
        replaced.filter(move |before| before.revision <= revision)
    }

    /// The last versions of the instances that existed at `revision`, and were removed since.
    pub(crate) fn removed_after(self, revision: Revision) -> impl Iterator<Item = &'a Arc<Instance>> {
        let records = self.records_after(revision, Loads::Skipped);
        let removed = records.filter_map(|(_, record)| record.before.as_ref().filter(|_| record.after.is_none()));
        removed.filter(move |last| last.created_revision <= revision)
    }
}

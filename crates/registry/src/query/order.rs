//! Finds the first matches in the order of a query, and reads few other instances.

use std::cmp::Reverse;
use std::ops::Bound::{Excluded, Unbounded};

use super::{Query, Sort, lowest, registration_order};
use crate::ids::TenantId;
use crate::index::Slot;
use crate::index::numbers::Numbers;
use crate::index::slots::Slots;
use crate::instance::Instance;
use crate::query::matches::Matches;
use crate::rank::Ranker;
use crate::state::State;

/// Instances by slot: this cluster's own, or the copies of its peers' instances.
pub(crate) trait Source {
    fn numbers(&self) -> &[Numbers];

    fn instance_at(&self, slot: Slot) -> &Instance;

    /// Counts the distinct ids of a tenant.
    fn ids_len(&self, tenant: &TenantId) -> usize;

    /// A tenant's slots in the order of ids, starting after an id. It reads no instance on the way.
    fn walk(&self, tenant: &TenantId, after: Option<&str>) -> impl Iterator<Item = Slot>;
}

impl Source for State {
    fn numbers(&self) -> &[Numbers] {
        &self.numbers
    }

    fn instance_at(&self, slot: Slot) -> &Instance {
        self.instance(slot)
    }

    fn ids_len(&self, tenant: &TenantId) -> usize {
        self.tenant_len(tenant)
    }

    fn walk(&self, tenant: &TenantId, after: Option<&str>) -> impl Iterator<Item = Slot> {
        let start = after.map_or(Unbounded, Excluded);
        let ids = self.ids(tenant).map(|ids| ids.range::<str, _>((start, Unbounded)));
        ids.into_iter().flatten().map(|(_, slot)| *slot)
    }
}

/// Sorts the instances of one source for one query.
pub(super) struct Sorter<'a, S> {
    pub(super) source: &'a S,
    pub(super) query: &'a Query,
    pub(super) ranker: &'a Ranker<'a>,
}

impl<S: Source> Sorter<'_, S> {
    /// The first matches after the query's position, one more than its limit, and the number of all matches.
    pub(super) fn first(&self, found: &Matches<'_>) -> (Vec<Slot>, u64) {
        let (after, wanted) = (self.query.after.as_ref(), self.query.limit + 1);
        let slots;
        let first = match self.query.sort {
            Sort::Worst => return (self.worst(found), found.len()),
            Sort::Id => {
                slots = found.slots();
                self.by_id(&slots, after.map(|after| after.id.as_str()), wanted)
            }
            Sort::Rank => {
                slots = found.slots();
                self.by_rank(found, &slots, after.map(|after| (after.score, after.id.as_str())), wanted)
            }
            Sort::Lease => {
                slots = found.slots();
                let leases = slots.map(|slot| registration_order(self.source.instance_at(slot)));
                self.by_key(&slots, &leases, after.map(|after| (after.lease, after.id.as_str())), wanted)
            }
        };
        (first, slots.len())
    }

    /// `slots` are those of `found`.
    pub(super) fn by_rank(
        &self,
        found: &Matches<'_>,
        slots: &Slots,
        after: Option<(Reverse<u32>, &str)>,
        wanted: usize,
    ) -> Vec<Slot> {
        let keys: Vec<_> = self.ranker.sort_keys(self.source, found, slots).into_iter().map(Reverse).collect();
        self.by_key(slots, &keys, after, wanted)
    }

    /// The first slots by their keys, and then by ids. Very many may have the key at which the page begins or ends, so
    /// it does not sort those.
    fn by_key<K: Copy + Ord>(&self, slots: &Slots, keys: &[K], after: Option<(K, &str)>, wanted: usize) -> Vec<Slot> {
        let with_key = |key: K| {
            if keys.iter().all(|own| *own == key) {
                return slots.clone();
            }
            let mut keys = keys.iter();
            slots.filter(|_| keys.next() == Some(&key))
        };
        let mut first = after.map(|(key, id)| self.by_id(&with_key(key), Some(id), wanted)).unwrap_or_default();
        if first.len() == wanted {
            return first;
        }
        let is_later = |key: &K| after.is_none_or(|(after, _)| *key > after);
        let mut later = keys.to_vec();
        later.retain(is_later);
        let Some(place) = later.len().min(wanted - first.len()).checked_sub(1) else { return first };
        let (before, &mut last, _) = later.select_nth_unstable(place);
        if before.iter().any(|key| *key < last) {
            let between = slots.iter().zip(keys).filter(|(_, key)| is_later(key) && **key < last);
            let between = between.map(|(slot, key)| ((*key, self.source.instance_at(slot).id()), slot));
            first.extend(lowest(between.collect(), wanted));
        }
        first.extend(self.by_id(&with_key(last), None, wanted - first.len()));
        first
    }

    pub(super) fn by_id(&self, slots: &Slots, after: Option<&str>, wanted: usize) -> Vec<Slot> {
        if self.is_walked(slots, wanted) {
            let walk = self.source.walk(&self.query.tenant, after);
            return walk.filter(|slot| slots.contains(*slot)).take(wanted).collect();
        }
        let mut with_ids = slots.map(|slot| (self.source.instance_at(slot).id(), slot));
        with_ids.retain(|(id, _)| after.is_none_or(|after| *id > after));
        lowest(with_ids, wanted)
    }

    /// Whether it is cheaper to go through all ids in order until the page is full than to sort all matches. That
    /// costs ids/found ids for each match. With few more ids than matches, it is cheaper even if the page takes all.
    pub(super) fn is_walked(&self, found: &Slots, wanted: usize) -> bool {
        /// Passing so many ids is faster than sorting one.
        const IDS_PER_MATCH: u128 = 4;
        /// Ids often begin with the name of their service, so all others may come before the first match. Among more
        /// ids than this for each match, that would take much longer than sorting.
        const IDS_PER_MATCH_MAX: u128 = 64;
        let (ids, found) = (self.source.ids_len(&self.query.tenant) as u128, u128::from(found.len()));
        found * IDS_PER_MATCH >= ids || found * IDS_PER_MATCH_MAX >= ids && found.pow(2) > wanted as u128 * ids
    }
}

//! The schedule of expiries: when to check each slot next, which is no later than its deadline.
//!
//! A renewal moves the deadline of the entry, but not the schedule. When the old time comes, the schedule reads the
//! new deadline. So a heartbeat costs nothing here, and each lease is checked about once per TTL.
//!
//! Distant times are in unsorted buckets, at four bytes per slot. A bucket is sorted when its time comes.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::{ClusterTime, LeaseId};
use crate::index::Slot;

/// The width of a bucket. At 30,000 registrations per second, a bucket holds about a hundred slots. If one client renews
/// a million leases as fast as it can, it holds about ten thousand. That is few enough to search it for a removal, and
/// to sort it between two log entries. With 16 ms, all nodes stood still for 3 to 5 ms while they sorted one.
const BUCKET_MS: u64 = 4;

/// When to check a slot, its lease, and the slot. Ties in time are resolved by lease.
pub(crate) type DueSlot = (ClusterTime, LeaseId, Slot);

#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// All slots that are due before `opened`.
    near: BTreeSet<DueSlot>,
    opened: ClusterTime,
    /// By bucket number.
    far: BTreeMap<u64, Vec<Slot>>,
}

impl Schedule {
    pub(super) fn insert(&mut self, due_slot: DueSlot) {
        let (at, _, slot) = due_slot;
        if at < self.opened {
            self.near.insert(due_slot);
        } else {
            self.far.entry(at.0 / BUCKET_MS).or_default().push(slot);
        }
    }

    pub(super) fn remove(&mut self, due_slot: DueSlot) {
        let (at, _, slot) = due_slot;
        let removed = if at < self.opened { self.remove_near(due_slot) } else { self.remove_far(at, slot) };
        assert!(removed, "slot {slot} was not scheduled at {at} ms");
    }

    fn remove_near(&mut self, due_slot: DueSlot) -> bool {
        // An expiry always removes the first, which needs no search.
        if self.first_near() == Some(due_slot) {
            self.near.pop_first().is_some()
        } else {
            self.near.remove(&due_slot)
        }
    }

    fn remove_far(&mut self, at: ClusterTime, slot: Slot) -> bool {
        let number = at.0 / BUCKET_MS;
        let Some(bucket) = self.far.get_mut(&number) else { return false };
        let Some(index) = bucket.iter().position(|s| *s == slot) else { return false };
        bucket.swap_remove(index);
        if bucket.is_empty() {
            self.far.remove(&number);
        }
        true
    }

    /// The next due slot among the sorted ones.
    pub(super) fn first_near(&self) -> Option<DueSlot> {
        self.near.first().copied()
    }

    /// Opens the first bucket if it begins by `up_to`. The caller must pass its slots to [`Self::refill`].
    pub(super) fn open(&mut self, up_to: ClusterTime) -> Option<Vec<Slot>> {
        let bucket = self.far.first_entry().filter(|bucket| bucket.key() * BUCKET_MS <= up_to.0)?;
        self.opened = ClusterTime((bucket.key() + 1) * BUCKET_MS);
        Some(bucket.remove())
    }

    /// Inserts the slots of an opened bucket again. After very many heartbeats at once, a bucket has very many slots,
    /// and all requests wait for this. So it sorts them together, which is faster than to insert each.
    pub(super) fn refill(&mut self, mut due_slots: Vec<DueSlot>) {
        let opened = self.opened;
        due_slots.extract_if(.., |(at, ..)| *at >= opened).for_each(|due_slot| self.insert(due_slot));
        self.near.append(&mut BTreeSet::from_iter(due_slots));
    }

    pub(super) fn len(&self) -> usize {
        self.near.len() + self.far.values().map(Vec::len).sum::<usize>()
    }

    pub(super) fn contains(&self, due_slot: DueSlot) -> bool {
        let (at, _, slot) = due_slot;
        if at < self.opened {
            self.near.contains(&due_slot)
        } else {
            self.far.get(&(at.0 / BUCKET_MS)).is_some_and(|bucket| bucket.contains(&slot))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Compares the schedule with one sorted set. Each slot is in it at most once.
        #[test]
        fn schedule_returns_due_slots_in_order(
            steps in vec((0u64..2_000, 0u32..30, any::<bool>(), 0u64..600), 0..200),
        ) {
            let (mut schedule, mut expected) = (Schedule::default(), BTreeSet::<DueSlot>::new());
            let mut now = 0;
            for (after, slot, comes, passes) in steps {
                let due_slot = (ClusterTime(now + after), LeaseId(u64::from(slot)), slot);
                if let Some(before) = expected.iter().find(|(_, _, s)| *s == slot).copied() {
                    prop_assert!(schedule.contains(before));
                    schedule.remove(before);
                    expected.remove(&before);
                    prop_assert!(!schedule.contains(before));
                }
                if comes {
                    schedule.insert(due_slot);
                    expected.insert(due_slot);
                }
                prop_assert_eq!(schedule.len(), expected.len());
                now += passes;
                // Takes everything that is due, and nothing else.
                while expected.first().is_some_and(|first| first.0.0 <= now) {
                    if schedule.first_near().is_none() {
                        let opened = schedule.open(ClusterTime(now)).unwrap();
                        let due_slot = |slot: Slot| *expected.iter().find(|(_, _, s)| *s == slot).unwrap();
                        schedule.refill(opened.into_iter().map(due_slot).collect());
                        continue;
                    }
                    let first = expected.pop_first().unwrap();
                    prop_assert_eq!(schedule.first_near(), Some(first));
                    schedule.remove(first);
                }
                prop_assert!(schedule.first_near().is_none_or(|near| Some(&near) == expected.first()));
            }
        }
    }
}

//! The table from leases to slots.

use hashbrown::HashTable;

use crate::ids::LeaseId;
use crate::index::Slot;

/// So many consecutive leases are neighbours in the table. Registrations, expiries and renewals of many leases go
/// through them in order, and so find most of them in the processor's cache. With longer runs, a search would have to
/// skip many buckets wherever two runs collide.
const NEIGHBOURS: u64 = 8;

/// For each current or superseded lease, the slot of its instance. It has no iterator, because its order differs between
/// nodes.
#[derive(Debug, Default)]
pub(super) struct LeaseTable(HashTable<Owner>);

/// Packed, because alignment would add 4 bytes.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed(4))]
struct Owner {
    lease: LeaseId,
    slot: Slot,
}

impl Owner {
    fn has(&self, lease: LeaseId) -> bool {
        ({ self.lease }) == lease
    }

    fn hash(&self) -> u64 {
        hash(self.lease)
    }
}

/// hashbrown takes the bucket from the low bits, and tells neighbours apart by the high ones.
fn hash(LeaseId(lease): LeaseId) -> u64 {
    const LOW: u64 = u32::MAX as u64;
    // Lease ids are consecutive, so multiplication by an odd constant spreads them without collisions.
    let spread = |number: u64| number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let bucket = spread(lease / NEIGHBOURS).wrapping_mul(NEIGHBOURS) + lease % NEIGHBOURS;
    (spread(lease) & !LOW) | (bucket & LOW)
}

impl LeaseTable {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn reserve(&mut self, more: usize) {
        self.0.reserve(more, Owner::hash);
    }

    pub(super) fn slot(&self, lease: LeaseId) -> Option<Slot> {
        self.0.find(hash(lease), |owner| owner.has(lease)).map(|owner| owner.slot)
    }

    /// The lease must be new.
    pub(super) fn insert(&mut self, lease: LeaseId, slot: Slot) {
        self.0.insert_unique(hash(lease), Owner { lease, slot }, Owner::hash);
    }

    pub(super) fn remove(&mut self, lease: LeaseId) {
        let owner = self.0.find_entry(hash(lease), |owner| owner.has(lease));
        owner.expect("a lease of an instance is in the table").remove();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn owner_is_small() {
        assert_eq!(size_of::<Owner>(), 12);
    }

    #[test]
    fn consecutive_leases_are_neighbours_and_do_not_collide() {
        const BUCKETS: u64 = 1 << 12;
        for first in [0, 1_000_000, u64::MAX - BUCKETS + 1] {
            let hashes: Vec<u64> = (0..BUCKETS).map(|n| hash(LeaseId(first + n))).collect();
            let buckets: BTreeSet<u64> = hashes.iter().map(|hash| hash % BUCKETS).collect();
            assert_eq!(buckets.len(), hashes.len(), "from {first} on");
            for run in hashes.chunks(NEIGHBOURS as usize) {
                assert!(run.windows(2).all(|pair| pair[1] % BUCKETS == pair[0] % BUCKETS + 1), "{run:x?}");
                // hashbrown compares these seven bits before it reads a bucket.
                let tags: BTreeSet<u64> = run.iter().map(|hash| hash >> 57).collect();
                assert_eq!(tags.len(), run.len(), "{run:x?}");
            }
        }
    }
}

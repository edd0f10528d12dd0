//! The table from the ids of one tenant to slots.
//!
//! The ordered map of ids could answer too. But it compares some thirty ids for a search among a million, and waits
//! for the memory at most of them. This table compares one.

use std::hint::black_box;

use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Options;
use crate::index::Slot;

/// How many removed entries the table erases at once. A mass expiry would otherwise wait for the memory at each.
const ERASED_TOGETHER: usize = 32;

/// Different ids can have the same hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IdHash(u32);

impl IdHash {
    pub(super) fn new(options: Options, id: &str) -> Self {
        Self(xxh3_64_with_seed(id.as_bytes(), options.seed) as u32)
    }

    /// hashbrown takes the bucket from the low bits, and tells neighbours apart by the high ones.
    fn widened(self) -> u64 {
        u64::from(self.0) << 32 | u64::from(self.0)
    }
}

/// It has no iterator, because its order differs between nodes.
#[derive(Debug, Default)]
pub(super) struct IdTable {
    /// With the hashes, so that the table reads no id when it grows.
    entries: HashTable<(IdHash, Slot)>,
    /// Removed entries that are still in `entries`. Their slots may be free, or belong to another tenant.
    removed: Vec<(IdHash, Slot)>,
}

impl IdTable {
    pub(super) fn len(&self) -> usize {
        self.entries.len() - self.removed.len()
    }

    /// `has_id` says whether the instance at a slot has the id.
    pub(super) fn find(&self, hash: IdHash, has_id: impl Fn(Slot) -> bool) -> Option<Slot> {
        let is_wanted = |entry: &(IdHash, Slot)| entry.0 == hash && !self.removed.contains(entry) && has_id(entry.1);
        self.entries.find(hash.widened(), is_wanted).map(|(_, slot)| *slot)
    }

    /// The id must be new.
    pub(super) fn insert(&mut self, hash: IdHash, slot: Slot) {
        // An id that comes back can get the same slot again.
        self.erase_removed();
        self.entries.insert_unique(hash.widened(), (hash, slot), |(hash, _)| hash.widened());
    }

    pub(super) fn remove(&mut self, hash: IdHash, slot: Slot) {
        self.removed.push((hash, slot));
        if self.removed.len() == ERASED_TOGETHER {
            self.erase_removed();
        }
    }

    fn erase_removed(&mut self) {
        // This loop only loads the entries. It is short, so the processor waits for many of them at once.
        for removed in &self.removed {
            black_box(self.entries.find(removed.0.widened(), |entry| entry == removed));
        }
        for removed in self.removed.drain(..) {
            let entry = self.entries.find_entry(removed.0.widened(), |entry| *entry == removed);
            entry.expect("the id of an instance is in the table").remove();
        }
    }
}

impl From<Vec<(IdHash, Slot)>> for IdTable {
    fn from(ids: Vec<(IdHash, Slot)>) -> Self {
        let mut entries = HashTable::with_capacity(ids.len());
        for entry in ids {
            entries.insert_unique(entry.0.widened(), entry, |(hash, _)| hash.widened());
        }
        Self { entries, removed: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::State;
    use super::*;
    use crate::{
        ClusterTime, Command, Condition, InstanceId, Proposal, Registration, ServiceName, TenantId, Term, WallTime,
    };

    #[test]
    fn removed_id_is_gone_before_and_after_its_entry_is_erased() {
        let hash = |slot: Slot| IdHash::new(Options::default(), &format!("i{slot}"));
        let slots = 0..3 * ERASED_TOGETHER as Slot - 1;
        let mut table = IdTable::from(slots.clone().map(|slot| (hash(slot), slot)).collect::<Vec<_>>());
        for removed in slots.clone() {
            table.remove(hash(removed), removed);
            let found: Vec<_> = slots.clone().filter_map(|slot| table.find(hash(slot), |_| true)).collect();
            assert_eq!(found, Vec::from_iter(removed + 1..slots.end));
            assert_eq!(table.len(), found.len());
        }
        assert_eq!(table.entries.len(), ERASED_TOGETHER - 1, "only the last removals wait");
    }

    /// Some 80,000 ids have such a pair.
    fn ids_with_equal_hashes(options: Options) -> [InstanceId; 2] {
        let mut seen = BTreeMap::new();
        let pair = (0..1_000_000).map(|n| format!("i{n}")).find_map(|id| {
            let earlier = seen.insert(IdHash::new(options, &id).0, id.clone())?;
            Some([earlier, id])
        });
        pair.unwrap().map(|id| InstanceId::parse(&id).unwrap())
    }

    #[test]
    fn ids_with_equal_hashes_name_their_own_instances() {
        let (options, tenant) = (Options::default(), TenantId::parse("t").unwrap());
        let ids = ids_with_equal_hashes(options);
        let register = |id: &InstanceId| {
            let registration = Registration::new(id.clone(), ServiceName::parse("s").unwrap(), "http://a", 1_000);
            Command::register(tenant.clone(), registration.pack(), Condition::None)
        };
        let deregister = |id: &InstanceId| {
            let (tenant, id, condition) = (tenant.clone(), id.clone(), Condition::None);
            Command::Deregister { tenant, id, lease: None, condition, by: None, signing: None }
        };
        let mut state = State::new(options);
        for (command, expected) in [
            (register(&ids[0]), [true, false]),
            (register(&ids[1]), [true, true]),
            (deregister(&ids[1]), [true, false]),
            (register(&ids[1]), [true, true]),
            (deregister(&ids[0]), [false, true]),
        ] {
            let (stamp, wall) = (ClusterTime(0), WallTime(0));
            state.apply(Term(1), &Proposal { stamp, wall, commands: vec![command], once: Vec::new() });
            for (id, is_registered) in ids.iter().zip(expected) {
                let found = state.named(&tenant, id, None).map(|instance| instance.id());
                assert_eq!(found, is_registered.then_some(id.as_str()));
            }
            state.assert_consistent();
        }
    }
}

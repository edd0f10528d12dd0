//! Checks all invariants together. This takes time linear in the size of the state, so only tests and restores call
//! it.

use super::State;
use crate::digest::{self, RowSum};
use crate::health::lifetime::Presence;
use crate::index::numbers::Numbers;
use crate::quota::instance_bytes;

impl State {
    /// # Panics
    /// If the state violates an invariant. The message names it.
    pub fn assert_consistent(&self) {
        let mut sum = RowSum::default();
        let mut leases = 0;
        let mut taken = 0;
        let (mut suspects, mut scheduled) = (0, 0);
        for (slot, entry) in self.entries.iter().enumerate() {
            let Some(entry) = entry else {
                assert!(self.free.contains(&(slot as u32)), "an empty slot is not free");
                continue;
            };
            let (slot, instance) = (slot as u32, &entry.instance);
            taken += 1;
            let (numbers, floor) = (self.numbers[slot as usize], self.history.of(&instance.tenant).oldest_known());
            let expected = Numbers { changed: numbers.changed, ..Numbers::new(self.options.seed, instance) };
            assert_eq!(numbers, expected, "a slot has the numbers of another instance");
            let changed = self.history.before_loads(instance, floor).revision;
            assert_eq!(numbers.changed.max(floor), changed.max(floor), "a slot names another last change");
            sum.add(digest::hash_instance(instance));
            sum.add(digest::hash_deadline(instance.lease, entry.deadline));
            let superseded = instance.rare.superseded();
            for lease in superseded.iter().chain([&instance.lease]) {
                leases += 1;
                assert_eq!(self.lease_slot(*lease), Some(slot), "lease {lease} points to another slot");
            }
            assert!(superseded.is_sorted(), "superseded leases are out of order");
            assert!(superseded.last() < Some(&instance.lease), "a superseded lease is newer");
            assert!(instance.revision <= self.revision, "an instance is ahead of the revision");
            assert!(instance.created_revision <= instance.revision, "an instance is older than its creation");
            assert!(instance.lease.0 <= instance.revision.0, "a lease is ahead of its instance's revision");
            if instance.is_suspect() {
                suspects += 1;
                let due_slot = (self.suspect_since(entry), instance.lease, slot);
                assert!(instance.has_lease() || entry.deadline <= self.now, "a suspect's lease has not run out");
                assert!(self.suspects.contains(&instance.tenant, due_slot), "a suspect is not in its queue");
            }
            if instance.presence != Presence::Suspect {
                scheduled += 1;
                assert!(entry.scheduled <= self.due(entry), "a slot is scheduled after it falls due");
                let due_slot = (entry.scheduled, instance.lease, slot);
                assert!(self.schedule.contains(due_slot), "a slot is not scheduled");
            }
            assert_eq!(entry.ttl_ms, instance.registration.ttl_ms(), "an entry and its instance have different TTLs");
            assert_eq!(self.slot(&instance.tenant, instance.id()), Some(slot), "an id points to another slot");
        }
        assert_eq!(taken, self.len(), "slots are lost");
        for slot in self.status_starts.slots() {
            assert!(self.entries[slot as usize].is_some(), "an empty slot has the start of a status");
        }
        assert_eq!(self.suspects.len(), suspects, "the queues of suspects have extra entries");
        assert_eq!(self.schedule.len(), scheduled, "the schedule has extra entries");
        assert_eq!(self.leases.len(), leases, "the lease table has extra entries");
        assert_eq!(self.rows, sum, "the digest does not match the instances");
        self.tables.assert_consistent(self);
        self.down.census().assert_counts(self.entries.iter().flatten().map(|entry| &entry.instance));
        for (name, tenant) in &self.tenants {
            assert!(!tenant.ids.is_empty(), "tenant {name} has no instances");
            let bytes: u64 = tenant.ids.values().map(|slot| instance_bytes(self.instance(*slot))).sum();
            assert_eq!(bytes, tenant.bytes, "tenant {name}: its size is wrong");
            tenant.index.assert_consistent(tenant.ids.values().map(|slot| (*slot, &**self.instance(*slot))));
            let instances = tenant.ids.values().map(|slot| (*slot, &**self.instance(*slot)));
            tenant.keys.assert_consistent(&self.options, instances);
            for (id, slot) in &tenant.ids {
                let (instance, group) = (self.instance(*slot), self.groups[*slot as usize]);
                assert!(id.is_of(instance), "tenant {name}: an id holds another registration");
                assert_eq!(group, tenant.index.group_of(instance), "tenant {name}: a slot names another group");
            }
        }
        self.history.assert_consistent();
        let mut newest = None;
        for change in self.changes_after(self.oldest_known()).into_iter().flatten() {
            assert!(newest < Some(change.revision), "history is out of order");
            newest = Some(change.revision);
        }
        assert!(newest <= Some(self.revision), "history is ahead of the revision");
    }
}

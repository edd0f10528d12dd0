//! Instances of peer clusters, indexed for each tenant like the registry's own. They have no lease here.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use smallvec::SmallVec;

use super::peer_changes::{PeerChangeRecord, PeerChanges};
use super::tables::{Row, RowFormat, Table, TrackedTable};
use super::tenant_settings::change_kind;
use super::{Lookup, State};
use crate::digest::{self, DigestFields};
use crate::federation::{
    FOREIGN_BYTES_MAX, FOREIGN_BYTES_MAX_OF_PEER, FOREIGN_MAX, FOREIGN_MAX_OF_PEER, ForeignInstance, ForeignKey,
};
use crate::history::ChangeKind;
use crate::ids::{InstanceId, PeerName, TenantId, WallTime};
use crate::index::numbers::Numbers;
use crate::index::slots::Slots;
use crate::index::{Index, Slot};
use crate::instance::Instance;
use crate::query::Source;
use crate::query::filter::Filter;
use crate::query::matches::Matches;

impl Row for ForeignInstance {
    // A registration takes at most 512 KiB. Metadata from heartbeats comes on top.
    const FORMAT: RowFormat = RowFormat { table: "foreign", kind: 48, bytes_max: 4 << 20 };

    type Key = ForeignKey;

    fn key(&self) -> ForeignKey {
        (self.peer.clone(), self.instance.tenant.clone(), InstanceId::from_checked(self.instance.id()))
    }

    /// Names of peers and tenants contain no zero byte, so the separator is unambiguous.
    fn key_bytes((peer, tenant, id): &ForeignKey) -> Vec<u8> {
        [peer.as_str().as_bytes(), &[0], tenant.as_str().as_bytes(), &[0], id.as_str().as_bytes()].concat()
    }

    fn digest(&self, fields: &mut DigestFields) {
        let Self { peer, generation, instance } = self;
        fields.texts(["foreign", peer.as_str()]);
        fields.number(*generation);
        fields.bytes(digest::hash_instance(instance).to_le_bytes());
    }

    fn fault(&self, state: &State) -> Option<&'static str> {
        (!state.foreign().has_room(self)).then_some("there are too many")
    }

    fn bytes(&self) -> usize {
        self.instance.bytes() + 512
    }
}

#[derive(Debug, Default)]
pub struct ForeignEntries {
    by_key: BTreeMap<ForeignKey, Slot>,
    entries: Vec<Option<ForeignInstance>>,
    /// By slot.
    numbers: Vec<Numbers>,
    /// Includes all copies whose id another peer or an own instance has too. Queries need not check the others.
    contested: Slots,
    free: Vec<Slot>,
    tenants: BTreeMap<TenantId, ForeignTenant>,
    usage: BTreeMap<PeerName, PeerUsage>,
    bytes: usize,
    changes: PeerChanges,
    /// Seeds the hashes of the indexes, like [`Options::seed`](super::Options::seed).
    pub(super) index_seed: u64,
}

#[derive(Debug)]
struct ForeignTenant {
    index: Index,
    /// The slots of each id. Several peers can have an instance with the same id.
    ids: BTreeMap<InstanceId, SmallVec<Slot, 1>>,
}

/// What one peer stores here.
#[derive(Debug, Default)]
struct PeerUsage {
    slots: Slots,
    count: usize,
    bytes: usize,
    /// A generation, and a key after which no instance is of an earlier one. This avoids a second search, and follows
    /// from the instances.
    searched_down_to: Option<(u64, ForeignKey)>,
}

/// How far a step of the sweep got.
#[derive(Debug, Default)]
pub(super) struct SweepProgress {
    pub(super) count: usize,
    pub(super) last: Option<(TenantId, InstanceId)>,
}

impl ForeignEntries {
    pub(super) fn get(&self, key: &ForeignKey) -> Option<&ForeignInstance> {
        self.by_key.get(key).map(|slot| self.at(*slot))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ForeignInstance> {
        self.by_key.values().map(|slot| self.at(*slot))
    }

    pub(crate) fn at(&self, slot: Slot) -> &ForeignInstance {
        self.entries[slot as usize].as_ref().expect("an indexed slot has an entry")
    }

    /// A tenant's instances that match a filter.
    pub(crate) fn matches(&self, tenant: &TenantId, filter: &Filter) -> Matches<'_> {
        let found = self.tenants.get(tenant).map(|own| filter.find(&own.index, &own.ids)).unwrap_or_default();
        let Some(lookup) = &filter.lookup else { return found };
        let mut slots = Slots::default();
        self.look_up(tenant, lookup, &found, &mut slots);
        found.within(slots)
    }

    /// Adds the slots that meet a condition. For anything but ids, it reads all instances in `among`.
    fn look_up(&self, tenant: &TenantId, lookup: &Lookup, among: &Matches<'_>, slots: &mut Slots) {
        let meets = |instance: &Instance| lookup.matches(instance, &instance.registration());
        let found: Vec<Slot> = match lookup {
            Lookup::Any(parts) => return parts.iter().for_each(|part| self.look_up(tenant, part, among, slots)),
            Lookup::Id(id) => self.slots_with_id(tenant, id).collect(),
            _ => among.slots().iter().filter(|slot| meets(&self.at(*slot).instance)).collect(),
        };
        for slot in found {
            if !slots.contains(slot) {
                slots.insert(slot);
            }
        }
    }

    /// The instances of all peers with this id.
    pub(crate) fn instances_with_id(&self, tenant: &TenantId, id: &str) -> impl Iterator<Item = &ForeignInstance> {
        self.slots_with_id(tenant, id).map(|slot| self.at(slot))
    }

    pub(crate) fn slots_with_id<'a>(&'a self, tenant: &TenantId, id: &str) -> impl Iterator<Item = Slot> + use<'a> {
        let slots = self.tenants.get(tenant).and_then(|own| own.ids.get(id));
        slots.into_iter().flatten().copied()
    }

    pub(crate) fn contested(&self) -> &Slots {
        &self.contested
    }

    /// The slots of a peer's instances in all tenants.
    pub(crate) fn slots_of(&self, peer: &PeerName) -> Option<&Slots> {
        Some(&self.usage.get(peer)?.slots)
    }

    /// Notes whether this cluster has an own instance with the tenant and the id of this one.
    pub(super) fn note_own(&mut self, instance: &Instance, has_own: bool) {
        let Some(slots) = self.tenants.get(&instance.tenant).and_then(|own| own.ids.get(instance.id())) else {
            return;
        };
        match slots.as_slice() {
            [only] if !has_own => self.contested.remove(*only),
            slots => slots.iter().for_each(|slot| self.contested.insert(*slot)),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn usage_of(&self, peer: &PeerName) -> (usize, usize) {
        self.usage.get(peer).map_or((0, 0), |of_peer| (of_peer.count, of_peer.bytes))
    }

    /// Whether the entry fits, in place of the one that now has its key.
    pub(super) fn has_room(&self, entry: &ForeignInstance) -> bool {
        let (count, bytes) = self.get(&entry.key()).map_or((0, 0), |before| (1, before.instance.bytes()));
        let (of_peer, bytes_of_peer) = self.usage_of(&entry.peer);
        let new = entry.instance.bytes();
        self.by_key.len() - count < FOREIGN_MAX
            && of_peer - count < FOREIGN_MAX_OF_PEER
            && self.bytes - bytes + new <= FOREIGN_BYTES_MAX
            && bytes_of_peer - bytes + new <= FOREIGN_BYTES_MAX_OF_PEER
    }

    /// The peer's last key, in order, whose instance is of an earlier generation. New instances are always of the
    /// current one. So all calls in one generation together read each instance once.
    pub(super) fn last_of_earlier_generation(&mut self, peer: &PeerName, generation: u64) -> Option<ForeignKey> {
        let searched_down_to = self.usage.get(peer)?.searched_down_to.as_ref().filter(|(of, _)| *of == generation);
        let end = match searched_down_to {
            Some((_, key)) => Included(key.clone()),
            None => {
                let next = self.usage.range::<PeerName, _>((Excluded(peer), Unbounded)).next();
                next.map_or(Unbounded, |(next, _)| Excluded(lowest_key(next)))
            }
        };
        let mut of_peer = self.by_key.range((Included(lowest_key(peer)), end)).rev();
        let last = of_peer.find(|(_, slot)| self.at(**slot).generation < generation).map(|(key, _)| key.clone());
        let down_to = last.clone().unwrap_or_else(|| lowest_key(peer));
        self.usage.get_mut(peer)?.searched_down_to = Some((generation, down_to));
        last
    }

    pub(super) fn changes(&self) -> &PeerChanges {
        &self.changes
    }

    pub(super) fn changes_mut(&mut self) -> &mut PeerChanges {
        &mut self.changes
    }

    /// Reads up to `limit` instances of a peer, in order, and returns the keys of those from earlier generations.
    pub(super) fn find_outdated(
        &self,
        peer: &PeerName,
        after: Option<&(TenantId, InstanceId)>,
        limit: usize,
        generation: u64,
    ) -> (SweepProgress, Vec<ForeignKey>) {
        let (mut progress, mut outdated) = (SweepProgress::default(), Vec::new());
        let start = match after {
            Some((tenant, id)) => Excluded((peer.clone(), tenant.clone(), id.clone())),
            None => Included(lowest_key(peer)),
        };
        let of_peer = self.by_key.range((start, Unbounded)).take_while(|(key, _)| key.0 == *peer);
        for (key, slot) in of_peer.take(limit) {
            progress.count += 1;
            progress.last = Some((key.1.clone(), key.2.clone()));
            if self.at(*slot).generation < generation {
                outdated.push(key.clone());
            }
        }
        (progress, outdated)
    }
}

impl Source for ForeignEntries {
    fn numbers(&self) -> &[Numbers] {
        &self.numbers
    }

    fn instance_at(&self, slot: Slot) -> &Instance {
        &self.at(slot).instance
    }

    fn ids_len(&self, tenant: &TenantId) -> usize {
        self.tenants.get(tenant).map_or(0, |own| own.ids.len())
    }

    fn walk(&self, tenant: &TenantId, after: Option<&str>) -> impl Iterator<Item = Slot> {
        let start = after.map_or(Unbounded, Excluded);
        let ids = self.tenants.get(tenant).map(|own| own.ids.range::<str, _>((start, Unbounded)));
        ids.into_iter().flatten().flat_map(|(_, slots)| slots.iter().copied())
    }
}

impl State {
    /// Must run after a copy was stored.
    pub(super) fn note_copy(&mut self, copy: &Instance) {
        let has_own = self.slot(&copy.tenant, copy.id()).is_some();
        self.tables.foreign.table_mut().note_own(copy, has_own);
    }

    /// Must run after all instances and copies were loaded.
    pub(super) fn restore_contested(&mut self) {
        let copies: Vec<_> = self.foreign().iter().map(|entry| entry.instance.clone()).collect();
        copies.iter().for_each(|copy| self.note_copy(copy));
    }
}

impl Table for ForeignEntries {
    type Row = ForeignInstance;

    fn row(&self, key: &ForeignKey) -> Option<ForeignInstance> {
        self.get(key).cloned()
    }

    fn insert(&mut self, key: ForeignKey, entry: ForeignInstance) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.entries.push(None);
            self.numbers.push(Numbers::UNUSED);
            Slot::try_from(self.entries.len() - 1).expect("the number of foreign instances is limited")
        });
        let bytes = entry.instance.bytes();
        let of_peer = self.usage.entry(entry.peer.clone()).or_default();
        (of_peer.count, of_peer.bytes) = (of_peer.count + 1, of_peer.bytes + bytes);
        of_peer.slots.insert(slot);
        self.bytes += bytes;
        let (own, seed) = (self.tenants.entry(key.1.clone()), self.index_seed);
        let own = own.or_insert_with(|| ForeignTenant { index: Index::new(seed), ids: BTreeMap::new() });
        own.index.insert(slot, &entry.instance);
        own.ids.entry(key.2.clone()).or_default().push(slot);
        self.numbers[slot as usize] = Numbers::new(seed, &entry.instance);
        self.by_key.insert(key, slot);
        self.entries[slot as usize] = Some(entry);
    }

    fn remove(&mut self, key: &ForeignKey) -> Option<ForeignInstance> {
        let slot = self.by_key.remove(key)?;
        let entry = self.entries[slot as usize].take().expect("an indexed slot has an entry");
        self.free.push(slot);
        let bytes = entry.instance.bytes();
        self.bytes -= bytes;
        let of_peer = self.usage.get_mut(&entry.peer).expect("a peer with instances has a count");
        (of_peer.count, of_peer.bytes) = (of_peer.count - 1, of_peer.bytes - bytes);
        of_peer.slots.remove(slot);
        self.contested.remove(slot);
        if of_peer.count == 0 {
            self.usage.remove(&entry.peer);
        }
        let own = self.tenants.get_mut(&key.1).expect("a tenant with instances has an index");
        own.index.remove(slot, own.index.group_of(&entry.instance), &entry.instance);
        let slots = own.ids.get_mut(&key.2).expect("every instance is listed by its id");
        slots.retain(|other| *other != slot);
        if slots.is_empty() {
            own.ids.remove(&key.2);
        }
        if own.ids.is_empty() {
            self.tenants.remove(&key.1);
        }
        Some(entry)
    }

    fn rows(&self) -> impl Iterator<Item = ForeignInstance> {
        self.iter().cloned()
    }

    fn assert_consistent(&self, state: &State) {
        let (mut bytes, mut usage) = (0, BTreeMap::<PeerName, (usize, usize)>::new());
        for (key, slot) in &self.by_key {
            let entry = self.at(*slot);
            assert_eq!(entry.key(), *key, "an instance has another key");
            bytes += entry.instance.bytes();
            let count = usage.entry(key.0.clone()).or_default();
            *count = (count.0 + 1, count.1 + entry.instance.bytes());
            let own = &self.tenants[&key.1];
            assert!(own.ids[&key.2].contains(slot), "an instance is not listed by its id");
            assert!(own.index.all().contains(*slot), "an instance is not indexed");
            assert!(self.usage[&key.0].slots.contains(*slot), "an instance is not listed by its peer");
            let is_alone = own.ids[&key.2].len() == 1 && state.slot(&key.1, key.2.as_str()).is_none();
            assert!(is_alone || self.contested.contains(*slot), "a contested id is not noted");
        }
        for own in self.tenants.values() {
            let slots = own.ids.values().flatten().copied();
            own.index.assert_consistent(slots.map(|slot| (slot, &*self.at(slot).instance)));
        }
        assert_eq!(self.bytes, bytes, "the size of all foreign instances is wrong");
        let counted = self.usage.keys().map(|peer| (peer.clone(), self.usage_of(peer)));
        assert_eq!(counted.collect::<BTreeMap<_, _>>(), usage, "the sizes of peers are wrong");
        let indexed: u64 = self.tenants.values().map(|own| own.index.all().len()).sum();
        assert_eq!(indexed, self.by_key.len() as u64, "the indexes have other instances");
        assert_eq!(self.entries.len() - self.free.len(), self.by_key.len(), "slots are lost");
        self.changes.assert_consistent();
    }
}

impl TrackedTable<ForeignEntries> {
    /// Stores an instance. It records a change only if the instance differs from the stored one.
    pub(super) fn put_and_record(&mut self, mut entry: ForeignInstance, wall: WallTime) {
        let known = self.get(&entry.key()).filter(|known| known.instance == entry.instance);
        if let Some(known) = known.map(|known| known.instance.clone()) {
            // Keeps the copy that readers already share.
            entry.instance = known;
            self.put(entry);
            return;
        }
        let (peer, after) = (entry.peer.clone(), entry.instance.clone());
        let before = self.put(entry).map(|before| before.instance);
        let kind = before.as_ref().map_or(ChangeKind::Registered, |before| change_kind(before, &after));
        self.table_mut().changes.push(PeerChangeRecord { peer, kind, wall, before, after: Some(after) });
    }

    /// Removes an instance and records the change, if there is one.
    pub(super) fn remove_and_record(&mut self, key: &ForeignKey, kind: ChangeKind, wall: WallTime) {
        let Some(before) = self.take(key).map(|before| before.instance) else { return };
        let record = PeerChangeRecord { peer: key.0.clone(), kind, wall, before: Some(before), after: None };
        self.table_mut().changes.push(record);
    }
}

/// Sorts before all keys of the peer.
fn lowest_key(peer: &PeerName) -> ForeignKey {
    (peer.clone(), TenantId::least(), InstanceId::from_checked(""))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ids::ServiceName;
    use crate::registration::Registration;

    fn entry(peer: &str, n: u64, generation: u64) -> ForeignInstance {
        let (id, name) = (InstanceId::parse(&format!("i{n:03}")).unwrap(), ServiceName::parse("web").unwrap());
        let tenant = if n.is_multiple_of(2) { "red" } else { "blue" };
        let instance = Instance::for_test(tenant, &Registration::new(id, name, "http://a", 1_000));
        ForeignInstance { peer: PeerName::parse(peer).unwrap(), generation, instance: Arc::new(instance) }
    }

    #[test]
    fn evicted_instance_is_last_of_earlier_generation() {
        let mut foreign = TrackedTable::<ForeignEntries>::default();
        let east = PeerName::parse("east").unwrap();
        assert_eq!(foreign.table_mut().last_of_earlier_generation(&east, 1), None);
        for peer in ["a", "east", "west"] {
            (0..100).for_each(|n| drop(foreign.put(entry(peer, n, 1))));
        }
        for generation in 2..5 {
            // Some instances are sent again, some are new, and others are evicted in between.
            for n in (0..150).map(|n| n * 7 % 150).filter(|n| n % generation != 0) {
                foreign.put(entry("east", n, generation));
                if n % 3 == 0 {
                    let before = foreign.iter().filter(|entry| entry.peer == east && entry.generation < generation);
                    let last = before.map(ForeignInstance::key).max();
                    assert_eq!(foreign.table_mut().last_of_earlier_generation(&east, generation), last);
                    if let Some(last) = last {
                        foreign.take(&last);
                    }
                }
            }
        }
        assert_eq!(foreign.usage_of(&PeerName::parse("west").unwrap()).0, 100);
    }
}

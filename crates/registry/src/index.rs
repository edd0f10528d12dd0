//! The index of one tenant: the instances that have a property.
//!
//! The instances of a service usually have the same properties. So the index keeps such instances as one group, and a
//! posting list of groups for each property. If a million instances expire, or are loaded at a restart, it touches
//! these lists only once for each group.
//!
//! A slot is the position of an instance in this node's memory. Slots and the numbers of groups differ between nodes,
//! so no snapshot, digest or answer has them.

pub(crate) mod folding;
pub(crate) mod host;
pub(crate) mod keys;
pub(crate) mod lists;
pub(crate) mod numbers;
pub(crate) mod property;
pub(crate) mod slots;
pub(crate) mod texts;

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use hashbrown::{HashTable, hash_table};
use roaring::RoaringBitmap;

use crate::index::folding::other_case;
use crate::index::lists::{Lists, OneOrList};
use crate::index::property::{Property, Seeds, content_key};
use crate::index::slots::{Posting, Slots};
use crate::index::texts::TextField;
use crate::instance::Instance;
use crate::query::mark::{Mark, mark_bits};
use crate::registration::Status;

/// The position of an instance in this node's memory.
pub(crate) type Slot = u32;

/// The number of a group of instances.
pub(crate) type GroupNumber = u32;

/// More slots than this are gathered as bits, and fewer are sorted.
const SORTED_MAX: u64 = 2_048;

/// So few groups are never found by leaving out the others. One of those could have most instances.
const FEW_GROUPS: u64 = 64;

/// Instances that have the same properties.
#[derive(Clone, Copy, Debug)]
struct Group {
    /// The [`content_key`] of all of them.
    hash: u64,
    check: u32,
    members: OneOrList,
    mark: Mark,
}

/// One property in the hash table.
#[derive(Clone, Copy, Debug)]
struct Entry {
    hash: u64,
    check: u32,
    groups: OneOrList,
}

#[derive(Debug)]
pub(crate) struct Index {
    seeds: Seeds,
    /// The slots of all instances.
    all: RoaringBitmap,
    /// The number of instances with each status, in the order of [`Status::ALL`].
    statuses: [u64; Status::ALL.len()],
    /// By number. Unused ones are in `free`, and not in `in_use`.
    groups: Vec<Group>,
    in_use: RoaringBitmap,
    free: Vec<GroupNumber>,
    by_content: HashTable<GroupNumber>,
    properties: HashTable<Entry>,
    lists: Lists,
    /// The number of groups for each version. A range is compared with each distinct version once.
    versions: TextCounts,
    /// The number of groups for each service's name in lower case, for searches by its beginning.
    names: TextCounts,
}

/// Distinct texts, in order, and how many groups have each.
#[derive(Debug, Default)]
struct TextCounts(BTreeMap<Box<str>, u32>);

impl TextCounts {
    fn add(&mut self, text: &str) {
        match self.0.get_mut(text) {
            Some(count) => *count += 1,
            None => drop(self.0.insert(text.into(), 1)),
        }
    }

    fn remove(&mut self, text: &str) {
        if let Some(count) = self.0.get_mut(text) {
            *count -= 1;
            if *count == 0 {
                self.0.remove(text);
            }
        }
    }
}

impl Index {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seeds: Seeds::new(seed),
            all: RoaringBitmap::default(),
            statuses: Default::default(),
            groups: Vec::new(),
            in_use: RoaringBitmap::default(),
            free: Vec::new(),
            by_content: HashTable::new(),
            properties: HashTable::new(),
            lists: Lists::default(),
            versions: TextCounts::default(),
            names: TextCounts::default(),
        }
    }

    /// Returns the group of the instance.
    pub(crate) fn insert(&mut self, slot: Slot, instance: &Instance) -> GroupNumber {
        self.insert_with(content_key(&self.seeds, instance), slot, instance)
    }

    /// Like [`Self::insert`], for callers that have the [`content_key`] already.
    pub(crate) fn insert_with(&mut self, key: (u64, u32), slot: Slot, instance: &Instance) -> GroupNumber {
        self.all.insert(slot);
        self.statuses[instance.status() as usize] += 1;
        let Some(number) = self.group_with(key) else { return self.add_group(key, slot, instance) };
        self.lists.insert(&mut self.groups[number as usize].members, slot);
        number
    }

    /// Removes an instance from its group. Returns the mark for the history.
    pub(crate) fn remove(&mut self, slot: Slot, number: GroupNumber, instance: &Instance) -> Mark {
        self.all.remove(slot);
        self.statuses[instance.status() as usize] -= 1;
        let group = &mut self.groups[number as usize];
        let mark = group.mark;
        if !self.lists.remove(&mut group.members, slot) {
            self.remove_group(number, instance);
        }
        mark
    }

    /// Replaces the instance at a slot, and updates the number of its group. Returns the mark of the previous instance.
    /// Most new versions have the same properties.
    pub(crate) fn replace(&mut self, slot: Slot, number: &mut GroupNumber, [before, after]: [&Instance; 2]) -> Mark {
        let (key, group) = (content_key(&self.seeds, after), self.groups[*number as usize]);
        if key != (group.hash, group.check) {
            self.remove(slot, *number, before);
            *number = self.insert_with(key, slot, after);
        }
        group.mark
    }

    /// The group of an instance that is in the index. This reads and hashes its whole registration.
    pub(crate) fn group_of(&self, instance: &Instance) -> GroupNumber {
        self.group_with(content_key(&self.seeds, instance)).expect("an indexed instance has a group")
    }

    fn group_with(&self, (hash, check): (u64, u32)) -> Option<GroupNumber> {
        let has_content = |number: &GroupNumber| {
            let group = &self.groups[*number as usize];
            (group.hash, group.check) == (hash, check)
        };
        self.by_content.find(hash, has_content).copied()
    }

    fn add_group(&mut self, (hash, check): (u64, u32), slot: Slot, instance: &Instance) -> GroupNumber {
        let number = self.free.pop().unwrap_or(self.groups.len() as GroupNumber);
        let registration = instance.registration();
        if let Some(version) = registration.version {
            self.versions.add(version);
        }
        self.names.add(other_case(registration.name).as_deref().unwrap_or(registration.name));
        let mut mark = 0;
        Property::for_each(instance, &registration, |property| {
            let key = property.key(&self.seeds);
            mark |= mark_bits(property, key.0);
            self.link(key, number);
        });
        let group = Group { hash, check, members: OneOrList::one(slot), mark: Mark::new(mark) };
        match self.groups.get_mut(number as usize) {
            Some(unused) => *unused = group,
            None => self.groups.push(group),
        }
        self.in_use.insert(number);
        let groups = &self.groups;
        self.by_content.insert_unique(hash, number, |number| groups[*number as usize].hash);
        number
    }

    /// Forgets a group whose last member was `instance`.
    fn remove_group(&mut self, number: GroupNumber, instance: &Instance) {
        let registration = instance.registration();
        if let Some(version) = registration.version {
            self.versions.remove(version);
        }
        self.names.remove(other_case(registration.name).as_deref().unwrap_or(registration.name));
        Property::for_each(instance, &registration, |property| self.unlink(property.key(&self.seeds), number));
        self.in_use.remove(number);
        self.free.push(number);
        let known = self.by_content.find_entry(self.groups[number as usize].hash, |other| *other == number);
        known.expect("a group is found by its content").remove();
    }

    fn link(&mut self, (hash, check): (u64, u32), number: GroupNumber) {
        match self.properties.entry(hash, |e| (e.hash, e.check) == (hash, check), |e| e.hash) {
            hash_table::Entry::Vacant(entry) => {
                entry.insert(Entry { hash, check, groups: OneOrList::one(number) });
            }
            hash_table::Entry::Occupied(entry) => self.lists.insert(&mut entry.into_mut().groups, number),
        }
    }

    fn unlink(&mut self, (hash, check): (u64, u32), number: GroupNumber) {
        // An instance may have a property twice, and the first call has removed it.
        let Ok(mut entry) = self.properties.find_entry(hash, |e| (e.hash, e.check) == (hash, check)) else { return };
        if !self.lists.remove(&mut entry.get_mut().groups, number) {
            entry.remove();
        }
    }

    /// The groups that have a property.
    pub(crate) fn posting(&self, property: Property<'_>) -> Option<Posting<'_>> {
        let (hash, check) = property.key(&self.seeds);
        let entry = self.properties.find(hash, |e| (e.hash, e.check) == (hash, check))?;
        Some(self.lists.get(entry.groups))
    }

    /// The members of each group that has a property.
    pub(crate) fn groups_with<'a>(&'a self, property: Property<'_>) -> impl Iterator<Item = Posting<'a>> + use<'a> {
        let numbers = self.posting(property).into_iter().flat_map(Posting::iter);
        numbers.map(|number| self.lists.get(self.groups[number as usize].members))
    }

    /// The slots of the instances that have a property.
    pub(crate) fn with(&self, property: Property<'_>) -> Slots {
        let groups = self.posting(property);
        groups.map(|groups| self.members(&Slots::union(&[groups]))).unwrap_or_default()
    }

    /// The number of instances with a status.
    pub(crate) fn count(&self, status: Status) -> u64 {
        self.statuses[status as usize]
    }

    /// The slots of all instances.
    pub(crate) fn all(&self) -> &RoaringBitmap {
        &self.all
    }

    /// The numbers of all groups.
    pub(crate) fn all_groups(&self) -> &RoaringBitmap {
        &self.in_use
    }

    /// The slots of all instances in some groups.
    pub(crate) fn members(&self, groups: &Slots) -> Slots {
        let Some(others) = self.fewer_others(groups) else { return self.gather(groups) };
        let mut members = Slots::Many(self.all.clone());
        members.subtract(Posting::List(&self.gather(&others)));
        members
    }

    /// The number of instances in some groups.
    pub(crate) fn count_members(&self, groups: &Slots) -> u64 {
        let count = |groups: &Slots| self.members_of_each(groups).map(Posting::len).sum::<u64>();
        match self.fewer_others(groups) {
            Some(others) => self.all.len() - count(&others),
            None => count(groups),
        }
    }

    /// All groups but these, if they are fewer. Then it is faster to leave out their members.
    fn fewer_others(&self, groups: &Slots) -> Option<Slots> {
        if groups.len() <= FEW_GROUPS.max(self.by_content.len() as u64 / 2) {
            return None;
        }
        let mut others = Slots::Many(self.in_use.clone());
        others.subtract(Posting::List(groups));
        Some(others)
    }

    fn members_of_each(&self, groups: &Slots) -> impl Iterator<Item = Posting<'_>> {
        groups.iter().map(|number| self.lists.get(self.groups[number as usize].members))
    }

    fn gather(&self, groups: &Slots) -> Slots {
        if let Some(only) = groups.only() {
            return Slots::union(&[self.lists.get(self.groups[only as usize].members)]);
        }
        let are_few = || self.members_of_each(groups).map(Posting::len).sum::<u64>() <= SORTED_MAX;
        if groups.len() <= SORTED_MAX && are_few() {
            let mut slots = Vec::new();
            self.members_of_each(groups).for_each(|posting| posting.for_each(|slot| slots.push(slot)));
            slots.sort_unstable();
            return Slots::from_sorted(slots);
        }
        Slots::gather(self.members_of_each(groups), self.all.max().unwrap_or(0))
    }

    pub(crate) fn texts_from(&self, field: TextField, first: &str) -> impl Iterator<Item = &str> {
        let texts = match field {
            TextField::LowerCaseName => &self.names,
            TextField::Version => &self.versions,
        };
        texts.0.range::<str, _>((Included(first), Unbounded)).map(|(text, _)| &**text)
    }

    pub(crate) fn versions(&self) -> impl Iterator<Item = &str> {
        self.versions.0.keys().map(|v| &**v)
    }

    /// The groups of all services whose names begin with a text in lower case, whatever the case of their letters.
    pub(crate) fn with_names_beginning(&self, lower_case: &str) -> impl Iterator<Item = Posting<'_>> {
        let following = self.names.0.range::<str, _>((Included(lower_case), Unbounded)).map(|(name, _)| &**name);
        let names = following.take_while(move |name| name.starts_with(lower_case));
        let properties = names.flat_map(|name| [Property::Name(name), Property::LowerCaseName(name)]);
        properties.filter_map(move |property| self.posting(property))
    }

    pub(crate) fn property_count(&self) -> usize {
        self.properties.len()
    }

    /// Compares the index with the instances that it should have.
    ///
    /// # Panics
    /// If it differs from them.
    pub(crate) fn assert_consistent<'a>(&self, instances: impl Iterator<Item = (Slot, &'a Instance)>) {
        let mut expected = BTreeMap::<(u64, u32), Vec<Slot>>::new();
        let (mut all, mut statuses) = (Vec::new(), [0; Status::ALL.len()]);
        for (slot, instance) in instances {
            all.push(slot);
            statuses[instance.status() as usize] += 1;
            Property::for_each(instance, &instance.registration(), |property| {
                expected.entry(property.key(&self.seeds)).or_default().push(slot);
            });
        }
        all.sort_unstable();
        assert!(self.all.iter().eq(all), "the index has other instances");
        assert_eq!(self.statuses, statuses, "the index counts other statuses");
        assert_eq!(self.in_use.len() as usize, self.by_content.len(), "groups are lost");
        assert_eq!(self.groups.len() - self.free.len(), self.by_content.len(), "numbers of groups are lost");
        assert_eq!(self.properties.len(), expected.len(), "the index has other properties");
        for Entry { hash, check, groups } in &self.properties {
            let mut slots = expected.remove(&(*hash, *check)).expect("each property belongs to an instance");
            slots.sort_unstable();
            slots.dedup();
            let found = self.members(&Slots::union(&[self.lists.get(*groups)]));
            assert!(found.iter().eq(slots), "a property has other instances");
        }
    }
}

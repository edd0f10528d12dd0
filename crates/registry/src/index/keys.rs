//! Further keys of instances: texts by which clients name them, and that only a protocol can read from them.
//!
//! A protocol says which keys an instance has, and each node indexes them when it applies a change or loads its state.
//! So the index is never behind, and nothing of it is stored or digested. Unlike a property, a key belongs to one
//! instance and not to its group: a host of its own does not separate an instance from its replicas.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use hashbrown::{HashTable, hash_table};
use serde::Serialize;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::index::Slot;
use crate::index::lists::{Lists, OneOrList};
use crate::index::slots::Posting;
use crate::instance::Instance;
use crate::registration::RegistrationView;
use crate::state::Options;

/// Calls its last argument with each key of an instance.
type ReadKeys = fn(&Instance, &RegistrationView<'_>, &mut dyn FnMut(&str));

/// One kind of keys. The state indexes those in its [`Options`].
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct KeySource {
    /// Tells it from all other sources.
    pub name: &'static str,
    /// If so, other changes of an instance cost nothing.
    #[serde(skip)]
    pub reads_only_registration: bool,
    /// It must depend on the instance alone, and neither on its load nor on the revision of its last change. It runs
    /// for the instances of all protocols while writes wait, so it must be fast.
    #[serde(skip)]
    pub texts: ReadKeys,
}

impl KeySource {
    pub fn key(&'static self, text: &str) -> Key {
        Key { source: self, text: text.into() }
    }

    /// The index has this instead of the text. The seed is secret, so no client can construct a collision.
    fn hash_of(&self, seed: u64, text: &str) -> u64 {
        xxh3_64_with_seed(text.as_bytes(), xxh3_64_with_seed(self.name.as_bytes(), seed))
    }
}

impl PartialEq for KeySource {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for KeySource {}

impl PartialOrd for KeySource {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for KeySource {
    fn cmp(&self, other: &Self) -> Ordering {
        self.name.cmp(other.name)
    }
}

impl Hash for KeySource {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.name.hash(hasher);
    }
}

/// A key that any number of instances can have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Key {
    source: &'static KeySource,
    text: Box<str>,
}

impl Key {
    pub(crate) fn belongs_to(&self, instance: &Instance, registration: &RegistrationView<'_>) -> bool {
        let mut is_found = false;
        (self.source.texts)(instance, registration, &mut |text| is_found |= *text == *self.text);
        is_found
    }
}

/// The hashes of the keys of one instance.
pub(crate) type KeyHashes = SmallVec<u64, 4>;

pub(crate) fn key_hashes(options: &Options, instance: &Instance) -> KeyHashes {
    hashes_from(options, instance, |_| true)
}

fn hashes_from(options: &Options, instance: &Instance, is_wanted: impl Fn(&KeySource) -> bool) -> KeyHashes {
    let (mut hashes, mut registration) = (KeyHashes::new(), None);
    for source in options.keys.iter().filter(|source| is_wanted(source)) {
        let registration = registration.get_or_insert_with(|| instance.registration());
        (source.texts)(instance, registration, &mut |text| hashes.push(source.hash_of(options.seed, text)));
    }
    hashes
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    /// As bytes, so that an entry needs no padding.
    hash: [u8; 8],
    slots: OneOrList,
}

impl Entry {
    fn hash(&self) -> u64 {
        u64::from_ne_bytes(self.hash)
    }
}

/// The instances of one tenant by their keys.
#[derive(Debug, Default)]
pub(crate) struct KeyIndex {
    entries: HashTable<Entry>,
    lists: Lists,
}

impl KeyIndex {
    pub(crate) fn insert(&mut self, slot: Slot, hashes: &[u64]) {
        for &hash in hashes {
            match self.entries.entry(hash, |entry| entry.hash() == hash, Entry::hash) {
                hash_table::Entry::Vacant(entry) => {
                    entry.insert(Entry { hash: hash.to_ne_bytes(), slots: OneOrList::one(slot) });
                }
                hash_table::Entry::Occupied(entry) => self.lists.insert(&mut entry.into_mut().slots, slot),
            }
        }
    }

    pub(crate) fn remove(&mut self, slot: Slot, hashes: &[u64]) {
        for &hash in hashes {
            // An instance may have a key twice.
            if let Ok(mut entry) = self.entries.find_entry(hash, |entry| entry.hash() == hash)
                && !self.lists.remove(&mut entry.get_mut().slots, slot)
            {
                entry.remove();
            }
        }
    }

    pub(crate) fn replace(&mut self, options: &Options, slot: Slot, versions: [&Instance; 2]) {
        let is_same = versions[0].registration.is_same(&versions[1].registration);
        let may_differ = |source: &KeySource| !(is_same && source.reads_only_registration);
        let [before, after] = versions.map(|instance| hashes_from(options, instance, may_differ));
        if before != after {
            self.remove(slot, &before);
            self.insert(slot, &after);
        }
    }

    /// The slots of the instances that have a key.
    pub(crate) fn posting(&self, options: &Options, Key { source, text }: &Key) -> Option<Posting<'_>> {
        assert!(options.keys.contains(source), "the state has no index of the keys {}", source.name);
        self.with_hash(source.hash_of(options.seed, text))
    }

    fn with_hash(&self, hash: u64) -> Option<Posting<'_>> {
        self.entries.find(hash, |entry| entry.hash() == hash).map(|entry| self.lists.get(entry.slots))
    }

    /// # Panics
    /// If the index differs from the instances that it should have.
    pub(crate) fn assert_consistent<'a>(&self, options: &Options, all: impl Iterator<Item = (Slot, &'a Instance)>) {
        let mut expected = BTreeMap::<u64, Vec<Slot>>::new();
        for (slot, instance) in all {
            key_hashes(options, instance).into_iter().for_each(|hash| expected.entry(hash).or_default().push(slot));
        }
        assert_eq!(self.entries.len(), expected.len(), "the index has other keys");
        for (hash, mut slots) in expected {
            slots.sort_unstable();
            slots.dedup();
            assert!(self.with_hash(hash).is_some_and(|found| found.iter().eq(slots)), "a key has other instances");
        }
    }
}

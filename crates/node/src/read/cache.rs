//! A cache for what callers share and update in place: answers, counts and lists of names.
//!
//! Its values grow after they were inserted, and a budget outside the cache can ask it for room. `quick_cache` weighs a
//! value when it is inserted, and evicts only by its own limit.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

/// Evicts the least recently used value first, but none that a caller holds. That would free nothing, and the next
/// caller would make a second one. The limits on requests and watchers bound those.
pub(crate) struct BoundedCache<K, V> {
    entries: Mutex<Entries<K, V>>,
    count_max: usize,
    weight: Arc<AtomicUsize>,
    weight_max: usize,
}

struct Entries<K, V> {
    /// The number of each key's last use.
    by_key: HashMap<K, u64>,
    by_use: BTreeMap<u64, (K, Arc<V>)>,
    uses: u64,
}

/// The part of a cache's weight that one value has, until it is dropped.
#[derive(Debug)]
pub(crate) struct Weight {
    own: AtomicUsize,
    all: Arc<AtomicUsize>,
}

impl Weight {
    /// The cache makes room at its next use.
    pub(crate) fn set(&self, weight: usize) {
        self.all.fetch_add(weight, Ordering::SeqCst);
        self.all.fetch_sub(self.own.swap(weight, Ordering::SeqCst), Ordering::SeqCst);
    }
}

impl Drop for Weight {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl<K: Clone + Eq + Hash, V> BoundedCache<K, V> {
    pub(crate) fn new(count_max: usize) -> Self {
        Self::with_weight_max(count_max, usize::MAX)
    }

    pub(crate) fn with_weight_max(count_max: usize, weight_max: usize) -> Self {
        let entries = Mutex::new(Entries { by_key: HashMap::new(), by_use: BTreeMap::new(), uses: 0 });
        Self { entries, count_max, weight: Arc::default(), weight_max }
    }

    pub(crate) fn get(&self, key: &K) -> Option<Arc<V>> {
        self.entries.lock().get(key)
    }

    /// `new` runs under the cache's lock, so it makes an empty value that callers fill.
    pub(crate) fn get_or_insert(&self, key: K, new: impl FnOnce(Weight) -> V) -> Arc<V> {
        let mut entries = self.entries.lock();
        let value = entries.get(&key).unwrap_or_else(|| {
            entries.insert(key, new(Weight { own: AtomicUsize::new(0), all: self.weight.clone() }))
        });
        while entries.by_key.len() > self.count_max || self.weight.load(Ordering::SeqCst) > self.weight_max {
            if !entries.evict_oldest() {
                break;
            }
        }
        value
    }

    /// Does not count as a use.
    pub(crate) fn values(&self) -> Vec<Arc<V>> {
        self.entries.lock().by_use.values().map(|(_, value)| value.clone()).collect()
    }

    /// Returns false if callers hold all values.
    pub(crate) fn evict_oldest(&self) -> bool {
        self.entries.lock().evict_oldest()
    }
}

impl<K: Clone + Eq + Hash, V> Entries<K, V> {
    fn get(&mut self, key: &K) -> Option<Arc<V>> {
        let used = self.by_key.get_mut(key)?;
        let (key, value) = self.by_use.remove(used).expect("each key has a use");
        self.uses += 1;
        *used = self.uses;
        self.by_use.insert(self.uses, (key, value.clone()));
        Some(value)
    }

    fn insert(&mut self, key: K, value: V) -> Arc<V> {
        let value = Arc::new(value);
        self.uses += 1;
        self.by_key.insert(key.clone(), self.uses);
        self.by_use.insert(self.uses, (key, value.clone()));
        value
    }

    fn evict_oldest(&mut self) -> bool {
        let unused = self.by_use.values().find(|(_, value)| Arc::strong_count(value) == 1);
        let used = unused.and_then(|(key, _)| self.by_key.remove(key));
        used.is_some_and(|used| self.by_use.remove(&used).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The least recently used first.
    fn keys(cache: &BoundedCache<char, Weight>) -> String {
        let entries = cache.entries.lock();
        assert_eq!(entries.by_key.len(), entries.by_use.len());
        entries.by_use.values().map(|(key, _)| key).collect()
    }

    #[test]
    fn p11_cache_evicts_the_least_recently_used_value_that_no_caller_holds() {
        let cache = BoundedCache::new(3);
        let open = |key| cache.get_or_insert(key, |weight| weight);
        let held = open('a');
        "bcbd".chars().map(open).for_each(drop);
        assert_eq!(keys(&cache), "abd");
        assert_eq!([(); 3].map(|()| cache.evict_oldest()), [true, true, false]);
        assert!(Arc::ptr_eq(&held, &open('a')));
    }

    #[test]
    fn p11_cache_makes_room_for_a_value_that_has_grown() {
        let cache = BoundedCache::with_weight_max(9, 10);
        let open = |key| cache.get_or_insert(key, |weight| weight);
        "abc".chars().for_each(|key| open(key).set(3));
        open('a').set(7);
        assert_eq!(keys(&cache), "bca");
        open('a').set(11);
        assert_eq!(keys(&cache), "ca");
        open('d');
        assert_eq!(keys(&cache), "d");
    }
}

//! Finds the filters that may match a changed instance, without testing each filter.

use hashbrown::HashTable;
use smallvec::SmallVec;

use crate::index::property::{Property, Seeds};
use crate::instance::Instance;
use crate::query::filter::Filter;

/// An index of filters. Each filter is listed under the properties of one of its clauses. A filter without a
/// selective clause is a candidate for every instance.
#[derive(Debug)]
pub struct FilterIndex<K> {
    seeds: Seeds,
    by_property: HashTable<Entry<K>>,
    /// The number of entries for each field. Properties of fields without entries are not even hashed.
    fields: [usize; Property::FIELDS],
    always: Vec<K>,
}

#[derive(Debug)]
struct Entry<K> {
    property: (u64, u32),
    keys: SmallVec<K, 2>,
}

impl<K: Copy + Eq> FilterIndex<K> {
    /// The seed must be secret, so that clients cannot register properties that collide.
    pub fn new(seed: u64) -> Self {
        Self {
            seeds: Seeds::new(seed),
            by_property: HashTable::new(),
            fields: [0; Property::FIELDS],
            always: Vec::new(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.by_property.is_empty() && self.always.is_empty()
    }

    /// Adds a filter under a key. Several filters may have the same key.
    pub fn insert(&mut self, filter: &Filter, key: K) {
        let properties = selective_properties(filter);
        if properties.is_empty() {
            self.always.push(key);
        }
        for property in properties {
            let hashed = property.key(&self.seeds);
            let entry = self.by_property.entry(hashed.0, |entry| entry.property == hashed, |entry| entry.property.0);
            let entry = entry.or_insert_with(|| Entry { property: hashed, keys: SmallVec::new() });
            entry.into_mut().keys.push(key);
            self.fields[property.field()] += 1;
        }
    }

    /// Removes a filter that [`Self::insert`] added.
    pub fn remove(&mut self, filter: &Filter, key: K) {
        let properties = selective_properties(filter);
        if properties.is_empty()
            && let Some(at) = self.always.iter().position(|known| *known == key)
        {
            self.always.swap_remove(at);
        }
        for property in properties {
            let hashed = property.key(&self.seeds);
            let Ok(mut entry) = self.by_property.find_entry(hashed.0, |entry| entry.property == hashed) else {
                continue;
            };
            let keys = &mut entry.get_mut().keys;
            let Some(at) = keys.iter().position(|known| *known == key) else { continue };
            keys.swap_remove(at);
            if keys.is_empty() {
                entry.remove();
            }
            self.fields[property.field()] -= 1;
        }
    }

    /// Calls `each` with the key of every filter that may match the instance. Some do not match, and some keys come
    /// twice.
    pub fn for_each_candidate(&self, instance: &Instance, mut each: impl FnMut(K)) {
        self.always.iter().copied().for_each(&mut each);
        if self.by_property.is_empty() {
            return;
        }
        Property::for_each(instance, &instance.registration(), |property| {
            if self.fields[property.field()] == 0 {
                return;
            }
            let hashed = property.key(&self.seeds);
            if let Some(entry) = self.by_property.find(hashed.0, |entry| entry.property == hashed) {
                entry.keys.iter().copied().for_each(&mut each);
            }
        });
    }
}

/// The filter's most selective properties, without duplicates.
fn selective_properties(filter: &Filter) -> SmallVec<Property<'_>, 2> {
    let mut properties = filter.selective_properties();
    properties.sort_unstable();
    properties.dedup();
    properties
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::folding::FoldedText;
    use crate::metadata::{Metadata, MetadataValue};
    use crate::registration::{Kind, Registration, Visibility};
    use crate::{InstanceId, ServiceName};

    fn instance(name: &str, tags: &[&str], label: &'static str) -> Instance {
        let registration = Registration {
            kind: Kind::Agent,
            visibility: Visibility::Public,
            tags: tags.iter().map(|tag| Box::from(*tag)).collect(),
            metadata: Metadata::new([("env", MetadataValue::Text(label))]),
            ..Registration::new(
                InstanceId::parse("i").unwrap(),
                ServiceName::parse(name).unwrap(),
                "http://h/",
                1_000,
            )
        };
        Instance::for_test("t", &registration)
    }

    fn filters() -> Vec<Filter> {
        let texts = |values: &[&str]| values.iter().map(|value| Box::from(*value)).collect::<Vec<_>>();
        let selector = |text: &str| text.parse().unwrap();
        vec![
            Filter::default(),
            Filter { names: texts(&["a", "b"]), ..Filter::default() },
            Filter { tags: texts(&["x", "y"]), ..Filter::default() },
            Filter { names: texts(&["a"]), tags: texts(&["x"]), ..Filter::default() },
            Filter { selector: selector("env=prod"), ..Filter::default() },
            Filter { selector: selector("env!=prod"), ..Filter::default() },
            Filter { selector: selector("env,tier in (1,2)"), ..Filter::default() },
            Filter { kinds: vec![Kind::Agent], ..Filter::default() },
            Filter { folded: vec![FoldedText::name_in_any_case("A")], ..Filter::default() },
        ]
    }

    fn for_each_candidate(interests: &FilterIndex<usize>, instance: &Instance) -> Vec<usize> {
        let mut keys = Vec::new();
        interests.for_each_candidate(instance, |key| keys.push(key));
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    #[test]
    fn filter_index_finds_matches_and_few_others() {
        let mut interests = FilterIndex::new(7);
        let filters = filters();
        filters.iter().enumerate().for_each(|(key, filter)| interests.insert(filter, key));
        let instances =
            [instance("a", &["x", "y"], "prod"), instance("b", &[], "test"), instance("c", &["y"], "prod")];
        for instance in &instances {
            let told = for_each_candidate(&interests, instance);
            for (key, filter) in filters.iter().enumerate() {
                assert!(!filter.matches(instance) || told.contains(&key), "{filter:?} finds {instance:?}");
            }
        }
        assert_eq!(for_each_candidate(&interests, &instances[0]), [0, 1, 2, 3, 4, 5, 6, 7, 8]);
        // Only the first tag and the first label requirement count.
        assert_eq!(for_each_candidate(&interests, &instances[1]), [0, 1, 5, 6, 7]);
        assert_eq!(for_each_candidate(&interests, &instances[2]), [0, 4, 5, 6, 7]);
    }

    #[test]
    fn filter_index_forgets_removed_filters() {
        let mut interests = FilterIndex::new(7);
        let filters = filters();
        for _ in 0..2 {
            filters.iter().enumerate().for_each(|(key, filter)| interests.insert(filter, key));
        }
        for round in 0..2 {
            for (key, filter) in filters.iter().enumerate() {
                interests.remove(filter, key);
                let told = for_each_candidate(&interests, &instance("a", &["x", "y"], "prod"));
                assert_eq!(told.contains(&key), round == 0, "{filter:?}");
            }
        }
        assert!(interests.is_empty());
    }
}

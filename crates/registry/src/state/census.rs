//! For each service, how many instances serve, and which ones should but do not.
//!
//! The index knows that only for the present. These counts can also be wound back through the history, so a node that
//! starts can judge each past change as the running nodes did.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::health::trouble::Duty;
use crate::ids::Revision;
use crate::instance::Instance;

/// The hash of a tenant and the name of a service.
pub(super) type ServiceHash = u64;

#[derive(Debug)]
pub(super) struct Census {
    /// Secret, so that no client can choose a name that counts for another tenant's service.
    seed: u64,
    serving: BTreeMap<ServiceHash, u32>,
    /// With the revision that created each.
    failing: BTreeMap<(ServiceHash, Revision), Arc<Instance>>,
}

impl Census {
    pub(super) fn new<'a>(seed: u64, instances: impl IntoIterator<Item = &'a Arc<Instance>>) -> Self {
        let mut census = Self { seed, serving: BTreeMap::new(), failing: BTreeMap::new() };
        for instance in instances {
            census.replace(None, Some(instance));
        }
        census
    }

    pub(super) fn service_of(&self, instance: &Instance) -> ServiceHash {
        let texts = [instance.tenant.as_str(), instance.registration().name];
        texts.iter().fold(self.seed, |seed, text| xxh3_64_with_seed(text.as_bytes(), seed))
    }

    /// Counts one version of an instance in place of another.
    pub(super) fn replace(&mut self, old: Option<&Arc<Instance>>, new: Option<&Arc<Instance>>) {
        if let Some(old) = old {
            let service = self.service_of(old);
            match (old.duty(), self.serving.entry(service)) {
                (Duty::Serving, Entry::Occupied(count)) if *count.get() == 1 => drop(count.remove()),
                (Duty::Serving, count) => drop(count.and_modify(|count| *count -= 1)),
                (Duty::Failing, _) => drop(self.failing.remove(&(service, old.created_revision))),
                (Duty::Excused, _) => {}
            }
        }
        if let Some(new) = new {
            let service = self.service_of(new);
            match new.duty() {
                Duty::Serving => *self.serving.entry(service).or_default() += 1,
                Duty::Failing => drop(self.failing.insert((service, new.created_revision), new.clone())),
                Duty::Excused => {}
            }
        }
    }

    pub(super) fn count_serving(&self, service: ServiceHash) -> u32 {
        self.serving.get(&service).copied().unwrap_or(0)
    }

    pub(super) fn newest_failing(&self, service: ServiceHash) -> Option<&Arc<Instance>> {
        let own = (service, Revision(0))..=(service, Revision(u64::MAX));
        self.failing.range(own).next_back().map(|(_, instance)| instance)
    }

    /// # Panics
    /// If the counts are not those of these instances.
    pub(super) fn assert_counts<'a>(&self, instances: impl IntoIterator<Item = &'a Arc<Instance>>) {
        let expected = Self::new(self.seed, instances);
        assert!(self.serving == expected.serving, "a service has another number of serving instances");
        assert!(self.failing.keys().eq(expected.failing.keys()), "a service has other failing instances");
    }
}

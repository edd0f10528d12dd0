//! Checkpoints in memory, for simulations and tests. Nodes store them in a database.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{
    Delta, Down, DownFacts, DownKey, Header, InstanceKey, LoadedInstances, Options, PastDelta, State, StateLoadError,
    StateLoader, StoredChange, StoredTables, TenantChanges,
};
use crate::history::Floor;
use crate::ids::{ClusterTime, LeaseId, Revision, TenantId};
use crate::instance::Instance;

/// The rows of all checkpoints so far.
#[derive(Clone, Debug, Default)]
pub struct MemoryCheckpoint {
    /// None before the first checkpoint.
    pub header: Option<Header>,
    pub instances: BTreeMap<InstanceKey, Arc<Instance>>,
    pub deadlines: BTreeMap<LeaseId, ClusterTime>,
    /// By the revision of the first change.
    pub history: BTreeMap<Revision, Vec<StoredChange>>,
    pub tables: StoredTables,
    pub tenant_histories: BTreeMap<TenantId, TenantChanges>,
    pub floor_of_others: Option<Floor>,
    pub downs: BTreeMap<DownKey, Down>,
}

impl MemoryCheckpoint {
    /// # Panics
    /// If the delta does not match the stored rows, or contains an instance or a deadline that has not changed.
    pub fn write(&mut self, delta: Delta) {
        let Delta { header, removed, removed_leases, instances, deadlines, history, past, tables } = delta;
        self.header = Some(header);
        for key in removed {
            assert!(self.instances.remove(&key).is_some(), "{key:?} was removed, but had no row");
        }
        for lease in removed_leases {
            assert!(self.deadlines.remove(&lease).is_some(), "lease {lease} was removed, but had no row");
        }
        for instance in instances {
            let before = self.instances.insert(instance.key(), instance.clone());
            assert_ne!(before, Some(instance), "an unchanged row was written");
        }
        for (lease, deadline) in deadlines {
            let before = self.deadlines.insert(lease, deadline);
            assert_ne!(before, Some(deadline), "an unchanged row was written");
        }
        if !history.changes.is_empty() {
            let before = self.history.insert(history.first, history.changes);
            assert_eq!(before, None, "a part of the history was written twice");
        }
        self.history.retain(|first, changes| first.0 + changes.len() as u64 > history.forgotten.0 + 1);
        self.tables.write(tables);
        if let Some(past) = past {
            self.write_past(past);
        }
    }

    fn write_past(&mut self, PastDelta { mut tenants, floor_of_others, downs }: PastDelta) {
        for (tenant, TenantChanges { floor, changes }) in &mut tenants {
            let earlier = self.tenant_histories.remove(tenant).unwrap_or_default().changes;
            changes.splice(..0, earlier.into_iter().filter(|(revision, _)| *revision > floor.revision));
        }
        self.tenant_histories = tenants;
        self.floor_of_others = Some(floor_of_others);
        for (key, down) in downs {
            match down {
                Some(down) => self.downs.insert(key, down),
                None => self.downs.remove(&key),
            };
        }
    }

    /// # Panics
    /// Before the first checkpoint.
    pub fn restore(&self, options: Options) -> Result<State, StateLoadError> {
        let header = self.header.clone().expect("a checkpoint was written");
        let mut loader = StateLoader::new(options, header);
        self.deadlines.iter().for_each(|(lease, deadline)| loader.deadline(*lease, *deadline));
        let mut loaded = LoadedInstances::new(options);
        self.instances.values().try_for_each(|instance| loaded.push(Instance::clone(instance)))?;
        loader.instances(loaded)?;
        self.history.iter().for_each(|(first, changes)| loader.history(*first, changes.clone()));
        self.floor_of_others.into_iter().for_each(|floor| loader.floor_of_others(floor));
        for (tenant, changes) in &self.tenant_histories {
            loader.tenant_history(tenant.clone(), changes.clone());
        }
        for (key, down) in &self.downs {
            loader.down(Instance::clone(&down.instance), DownFacts::new(key, down));
        }
        self.tables.restore(&mut loader)?;
        loader.finish()
    }
}

//! Builds the ids and the index of each tenant while a state is loaded.

use std::collections::BTreeMap;

use super::loaded_instances::LoadedTenant;
use super::{ById, Options, Tenant};
use crate::ids::TenantId;
use crate::index::keys::KeyIndex;
use crate::index::{GroupNumber, Index, Slot};
use crate::instance::Instance;

#[derive(Debug)]
pub(super) struct TenantsLoader {
    seed: u64,
    finished: BTreeMap<TenantId, Tenant>,
    /// The tenant of the last instance.
    current: Option<TenantLoader>,
}

/// A tenant whose instances are being loaded. Instances arrive in order, so its map is built faster at once.
#[derive(Debug)]
struct TenantLoader {
    name: TenantId,
    ids: Vec<(ById, Slot)>,
    index: Index,
    keys: KeyIndex,
    bytes: u64,
}

impl TenantsLoader {
    pub(super) fn new(options: Options) -> Self {
        Self { seed: options.seed, finished: BTreeMap::new(), current: None }
    }

    /// The next instances to be added are those of this tenant.
    pub(super) fn open(&mut self, LoadedTenant { name, bytes, .. }: &LoadedTenant) {
        if self.current.as_ref().is_some_and(|tenant| tenant.name != *name) {
            self.finish_tenant();
        }
        let tenant = self.current.get_or_insert_with(|| TenantLoader {
            name: name.clone(),
            ids: Vec::new(),
            index: Index::new(self.seed),
            keys: KeyIndex::default(),
            bytes: 0,
        });
        tenant.bytes += bytes;
    }

    /// Returns the group of the instance.
    pub(super) fn add(&mut self, slot: Slot, id: ById, content_key: (u64, u32), instance: &Instance) -> GroupNumber {
        let tenant = self.current.as_mut().expect("the tenant was opened");
        tenant.ids.push((id, slot));
        tenant.index.insert_with(content_key, slot, instance)
    }

    pub(super) fn add_keys(&mut self, slot: Slot, hashes: &[u64]) {
        self.current.as_mut().expect("the tenant was opened").keys.insert(slot, hashes);
    }

    fn finish_tenant(&mut self) {
        if let Some(TenantLoader { name, ids, index, keys, bytes }) = self.current.take() {
            self.finished.insert(name, Tenant { ids: BTreeMap::from_iter(ids), index, keys, bytes });
        }
    }

    pub(super) fn finish(mut self) -> BTreeMap<TenantId, Tenant> {
        self.finish_tenant();
        self.finished
    }
}

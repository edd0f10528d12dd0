//! One [`Down`] for each service, in bounded memory.

use std::collections::{BTreeMap, BinaryHeap};

use super::down::Down;
use crate::ids::{Revision, TenantId};
use crate::instance::Instance;

/// Some fleets have a name for each job. The oldest failures of a tenant make room for new ones.
const TENANT_SERVICES_MAX: usize = 1_000;

/// The limit for all tenants together. Each failure counts with its instance and the second size, so up to 16,000 fit.
const BYTES_MAX: usize = 64 << 20;
const BYTES_BESIDE_INSTANCE: usize = 4 << 10;

type Services = BTreeMap<Box<str>, Down>;

#[derive(Debug, Default)]
pub(super) struct DownTable {
    tenants: BTreeMap<TenantId, Services>,
    bytes: usize,
}

impl DownTable {
    pub(super) fn put(&mut self, down: Down) {
        let own = self.tenants.entry(down.instance.tenant.clone()).or_default();
        self.bytes += bytes(&down);
        self.bytes -= own.insert(down.service().into(), down).as_ref().map_or(0, bytes);
        if own.len() > TENANT_SERVICES_MAX {
            self.bytes -= forget_a_tenth(own);
        }
        if self.bytes > BYTES_MAX {
            self.shrink_largest_tenants();
        }
    }

    /// Removes that of the instance's service.
    pub(super) fn take(&mut self, instance: &Instance) -> Option<Down> {
        let own = self.tenants.get_mut(&instance.tenant)?;
        let down = own.remove(instance.registration().name)?;
        if own.is_empty() {
            self.tenants.remove(&instance.tenant);
        }
        self.bytes -= bytes(&down);
        Some(down)
    }

    /// The caller must leave its instance as it is.
    pub(super) fn get_mut(&mut self, instance: &Instance) -> Option<&mut Down> {
        self.tenants.get_mut(&instance.tenant)?.get_mut(instance.registration().name)
    }

    pub(super) fn of_tenant(&self, tenant: &TenantId) -> impl Iterator<Item = &Down> + use<'_> {
        self.tenants.get(tenant).into_iter().flat_map(BTreeMap::values)
    }

    pub(super) fn tenants(&self) -> impl Iterator<Item = &TenantId> {
        self.tenants.keys()
    }

    /// One tenant's failures must not end the alerts of a smaller one. Frees a tenth, because it reads all failures.
    fn shrink_largest_tenants(&mut self) {
        let mut tenants: Vec<_> = self.tenants.values_mut().collect();
        let mut largest: BinaryHeap<(usize, usize)> =
            tenants.iter().map(|own| own.values().map(bytes).sum()).zip(0..).collect();
        while self.bytes > BYTES_MAX / 10 * 9 {
            let (bytes, at) = largest.pop().expect("some tenant has the bytes");
            let freed = forget_a_tenth(tenants[at]);
            self.bytes -= freed;
            largest.push((bytes - freed, at));
        }
        self.tenants.retain(|_, own| !own.is_empty());
    }
}

fn bytes(down: &Down) -> usize {
    BYTES_BESIDE_INSTANCE + down.instance.bytes()
}

/// The lowest is forgotten first.
fn importance(down: &Down) -> (bool, Revision) {
    (down.end.is_none(), down.revision)
}

/// Returns the bytes that this frees. Forgetting one at a time would need an index.
fn forget_a_tenth(own: &mut Services) -> usize {
    let mut all: Vec<_> = own.values().map(importance).collect();
    let tenth = all.len() / 10;
    let last = *all.select_nth_unstable(tenth).1;
    let freed = own.values().filter(|down| importance(down) <= last).map(bytes).sum();
    own.retain(|_, down| importance(down) > last);
    freed
}

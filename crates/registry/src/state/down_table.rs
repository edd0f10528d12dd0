//! One [`Down`] for each service, in bounded memory.

use std::collections::{BTreeMap, BTreeSet};

use super::down::Down;
use crate::ids::{Revision, TenantId};
use crate::instance::Instance;
use crate::largest_first::cut_largest_first;

/// Some fleets have a name for each job. The oldest failures of a tenant make room for new ones.
const TENANT_SERVICES_MAX: usize = 1_000;

/// The limit for all tenants together. Each failure counts with its instance and the second size, so up to 16,000 fit.
const BYTES_MAX: usize = 64 << 20;
const BYTES_BESIDE_INSTANCE: usize = 4 << 10;

type ServiceKey = (TenantId, Box<str>);

#[derive(Debug, Default)]
struct OfTenant {
    services: BTreeMap<Box<str>, Down>,
    /// The table's number of changes at the last change of these services.
    version: u64,
}

/// What changes with each [`Down`] that comes, changes or goes.
#[derive(Debug, Default)]
struct Totals {
    bytes: usize,
    changes: u64,
    /// Since the last checkpoint.
    changed: BTreeSet<ServiceKey>,
}

impl Totals {
    /// Returns the new number of changes.
    fn note_change(&mut self, instance: &Instance) -> u64 {
        self.changed.insert((instance.tenant.clone(), instance.registration().name.into()));
        self.changes += 1;
        self.changes
    }
}

#[derive(Debug, Default)]
pub(super) struct DownTable {
    tenants: BTreeMap<TenantId, OfTenant>,
    totals: Totals,
}

impl DownTable {
    /// The stored table was within the same limits.
    pub(super) fn from_stored(downs: impl Iterator<Item = Down>) -> Self {
        let mut table = Self::default();
        downs.for_each(|down| table.put(down));
        table.totals.changed.clear();
        table
    }

    pub(super) fn put(&mut self, down: Down) {
        let own = self.tenants.entry(down.instance.tenant.clone()).or_default();
        own.version = self.totals.note_change(&down.instance);
        self.totals.bytes += bytes(&down);
        self.totals.bytes -= own.services.insert(down.service().into(), down).as_ref().map_or(0, bytes);
        if own.services.len() > TENANT_SERVICES_MAX {
            own.forget_a_tenth(&mut self.totals);
        }
        if self.totals.bytes > BYTES_MAX {
            self.shrink_largest_tenants();
        }
    }

    /// Removes that of the instance's service.
    pub(super) fn take(&mut self, instance: &Instance) -> Option<Down> {
        let own = self.tenants.get_mut(&instance.tenant)?;
        let down = own.services.remove(instance.registration().name)?;
        own.version = self.totals.note_change(instance);
        if own.services.is_empty() {
            self.tenants.remove(&instance.tenant);
        }
        self.totals.bytes -= bytes(&down);
        Some(down)
    }

    pub(super) fn get(&self, tenant: &TenantId, service: &str) -> Option<&Down> {
        self.tenants.get(tenant)?.services.get(service)
    }

    /// The caller must leave its instance as it is.
    pub(super) fn get_mut(&mut self, instance: &Instance) -> Option<&mut Down> {
        let own = self.tenants.get_mut(&instance.tenant)?;
        let down = own.services.get_mut(instance.registration().name)?;
        own.version = self.totals.note_change(instance);
        Some(down)
    }

    pub(super) fn forget(&mut self, is_forgotten: impl Fn(&Down) -> bool) {
        self.tenants.retain(|_, own| {
            own.forget(&mut self.totals, &is_forgotten);
            !own.services.is_empty()
        });
    }

    pub(super) fn of_tenant(&self, tenant: &TenantId) -> impl Iterator<Item = &Down> + use<'_> {
        self.tenants.get(tenant).into_iter().flat_map(|own| own.services.values())
    }

    pub(super) fn tenants(&self) -> impl Iterator<Item = &TenantId> {
        self.tenants.keys()
    }

    /// Is the same as long as the tenant has the same failures.
    pub(super) fn version(&self, tenant: &TenantId) -> u64 {
        self.tenants.get(tenant).map_or(0, |own| own.version)
    }

    /// The services that have changed since the last call. `with_all` adds all that the table has.
    pub(super) fn take_changed(&mut self, with_all: bool) -> BTreeSet<ServiceKey> {
        let mut changed = std::mem::take(&mut self.totals.changed);
        for (tenant, own) in self.tenants.iter().filter(|_| with_all) {
            changed.extend(own.services.keys().map(|service| (tenant.clone(), service.clone())));
        }
        changed
    }

    /// One tenant's failures must not end the alerts of a smaller one. Frees a tenth, because it reads all failures.
    fn shrink_largest_tenants(&mut self) {
        let size = |own: &OfTenant| own.services.values().map(bytes).sum::<usize>();
        cut_largest_first(self.tenants.values_mut(), size, |own| {
            own.forget_a_tenth(&mut self.totals);
            self.totals.bytes > BYTES_MAX / 10 * 9
        });
        self.tenants.retain(|_, own| !own.services.is_empty());
    }
}

impl OfTenant {
    /// Forgetting one at a time would need an index.
    fn forget_a_tenth(&mut self, totals: &mut Totals) {
        let mut all: Vec<_> = self.services.values().map(importance).collect();
        let tenth = all.len() / 10;
        let last = *all.select_nth_unstable(tenth).1;
        self.forget(totals, |down| importance(down) <= last);
    }

    fn forget(&mut self, totals: &mut Totals, is_forgotten: impl Fn(&Down) -> bool) {
        for (_, down) in self.services.extract_if(.., |_, down| is_forgotten(down)) {
            totals.bytes -= bytes(&down);
            self.version = totals.note_change(&down.instance);
        }
    }
}

fn bytes(down: &Down) -> usize {
    BYTES_BESIDE_INSTANCE + down.instance.bytes()
}

/// The lowest is forgotten first.
fn importance(down: &Down) -> (bool, Revision) {
    (down.end.is_none(), down.revision)
}

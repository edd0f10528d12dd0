//! The services in which an instance has ceased to serve. Only those can go down by a failed start.

use std::collections::BTreeMap;

use super::census::ServiceHash;
use crate::ids::{Revision, TenantId};
use crate::largest_first::cut_largest_first;

/// For all tenants together. A restart follows its stop closely, so the latest ones are enough.
const SERVICES_MAX: usize = 20_000;

/// With the revision at which that last happened.
type Services = BTreeMap<ServiceHash, Revision>;

#[derive(Debug, Default)]
pub(super) struct Served {
    tenants: BTreeMap<TenantId, Services>,
    services: usize,
}

impl Served {
    pub(super) fn contains(&self, tenant: &TenantId, service: ServiceHash) -> bool {
        self.tenants.get(tenant).is_some_and(|own| own.contains_key(&service))
    }

    pub(super) fn note(&mut self, tenant: &TenantId, service: ServiceHash, revision: Revision) {
        let own = self.tenants.entry(tenant.clone()).or_default();
        self.services += usize::from(own.insert(service, revision).is_none());
        if self.services > SERVICES_MAX {
            cut_largest_first(self.tenants.values_mut(), Services::len, |own| {
                self.services -= forget_older_half(own);
                self.services > SERVICES_MAX / 10 * 9
            });
            self.tenants.retain(|_, own| !own.is_empty());
        }
    }
}

/// Returns how many services it has forgotten.
fn forget_older_half(own: &mut Services) -> usize {
    let mut revisions: Vec<Revision> = own.values().copied().collect();
    let middle = (revisions.len() - 1) / 2;
    let last_forgotten = *revisions.select_nth_unstable(middle).1;
    own.retain(|_, revision| *revision > last_forgotten);
    revisions.len() - own.len()
}

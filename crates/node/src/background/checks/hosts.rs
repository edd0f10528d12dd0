//! Resolves the host names of instances for protocols whose clients need addresses. The rules of checks apply, so a
//! client learns of no address that it could not have checked.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quick_cache::sync::Cache;
use rollcall_limiter::Priority;
use rollcall_registry::TenantId;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::caller::Caller;
use crate::node::Node;

/// Below the time after which resolvers repeat a query.
const TIMEOUT_MS: u32 = 1_000;

/// The system's resolver tells no TTL. A container that restarts may have another address.
const FRESH_FOR: Duration = Duration::from_secs(5);

/// About two megabytes with the longest names.
const NAMES_MAX: usize = 4_096;

const ADDRESSES_MAX: usize = 8;

struct Lookup {
    started_at: Instant,
    addresses: OnceCell<Arc<[IpAddr]>>,
}

/// Recent look-ups, also failed and running ones. Tenants share none, because a fast answer would tell of another's
/// instance (P10).
pub(super) struct Hosts(Cache<(TenantId, Box<str>), Arc<Lookup>>);

impl Hosts {
    pub(super) fn new() -> Self {
        Self(Cache::new(NAMES_MAX))
    }

    fn lookup(&self, tenant: &TenantId, host: &str, now: Instant) -> Arc<Lookup> {
        let key = (tenant.clone(), Box::<str>::from(host));
        self.0.get(&key).filter(|lookup| now < lookup.started_at + FRESH_FOR).unwrap_or_else(|| {
            let lookup = Arc::new(Lookup { started_at: now, addresses: OnceCell::new() });
            self.0.insert(key, lookup.clone());
            lookup
        })
    }
}

impl Node {
    /// The addresses of a host that checks may reach, sorted. If no name server answers within a second, they are
    /// the last known ones, or none.
    pub async fn resolve_host(&self, by: &Caller, host: &str) -> Arc<[IpAddr]> {
        let checker = &*self.running(by).checker.0;
        let lookup = checker.hosts.lookup(&by.tenant, host, Instant::now());
        let resolve = || async {
            let found = checker.dialer.resolve(&by.tenant, Priority::Highest, host, TIMEOUT_MS).await;
            let mut addresses = found.map(|found| found.addresses).unwrap_or_default();
            addresses.sort_unstable();
            addresses.dedup();
            addresses.into_iter().take(ADDRESSES_MAX).collect()
        };
        lookup.addresses.get_or_init(resolve).await.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_is_shared_briefly_within_a_tenant() {
        let (hosts, now) = (Hosts::new(), Instant::now());
        let lookup = |tenant, at| hosts.lookup(&TenantId::parse(tenant).unwrap(), "db", at);
        let first = lookup("a", now);
        assert!(Arc::ptr_eq(&first, &lookup("a", now + FRESH_FOR / 2)));
        assert!(!Arc::ptr_eq(&first, &lookup("b", now)));
        assert!(!Arc::ptr_eq(&first, &lookup("a", now + FRESH_FOR)));
    }
}

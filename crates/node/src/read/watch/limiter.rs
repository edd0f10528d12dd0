//! Limits how many watchers a node and its tenants have, and how many connections they keep busy.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_net::connections::ConnectionId;
use rollcall_net::files::FileBudget;
use rollcall_registry::{QuotaKind, TenantId};

use crate::admin::quotas::Quotas;
use crate::background::metrics::WatchMetrics;
use crate::caller::Caller;
use crate::error::Error;

/// Other watchers may leave at any time.
const WATCHERS_RETRY_AFTER: Duration = Duration::from_secs(1);

/// Counts watchers: streams, waiting long polls, WebSocket connections and their subscriptions. Cheap to clone.
#[derive(Clone)]
pub(crate) struct WatcherLimiter(Arc<Shared>);

#[derive(Clone, Copy, Debug)]
pub struct WatcherLimits {
    pub node_max: usize,
    /// For tenants whose quota has no limit for watchers.
    pub tenant_max: usize,
}

struct Shared {
    limits: WatcherLimits,
    files: FileBudget,
    quotas: Quotas,
    counts: Mutex<Counts>,
    metrics: WatchMetrics,
}

#[derive(Default)]
struct Counts {
    all: Count,
    /// Contains only tenants that have watchers.
    by_tenant: HashMap<TenantId, Count>,
}

#[derive(Default)]
struct Count {
    watchers: usize,
    /// Many watchers can share a WebSocket, or a connection with HTTP/2.
    by_connection: HashMap<Option<ConnectionId>, usize>,
}

impl Count {
    fn lacks_room_for(&self, connection: Option<ConnectionId>, connections_max: usize) -> bool {
        self.by_connection.len() >= connections_max && !self.by_connection.contains_key(&connection)
    }

    fn add(&mut self, connection: Option<ConnectionId>) {
        self.watchers += 1;
        *self.by_connection.entry(connection).or_default() += 1;
    }

    fn remove(&mut self, connection: Option<ConnectionId>) {
        self.watchers -= 1;
        match self.by_connection.get_mut(&connection) {
            Some(1) => drop(self.by_connection.remove(&connection)),
            Some(count) => *count -= 1,
            None => unreachable!("the connection of a permit has a count"),
        }
    }
}

impl WatcherLimiter {
    pub(crate) fn new(limits: WatcherLimits, files: FileBudget, quotas: Quotas, metrics: WatchMetrics) -> Self {
        Self(Arc::new(Shared { limits, files, quotas, counts: Mutex::default(), metrics }))
    }

    pub(crate) fn acquire(&self, by: &Caller) -> Result<WatcherPermit, Error> {
        let (tenant, connection) = (&by.tenant, by.connection().map(|connection| connection.id));
        let quota = self.0.quotas.current(tenant).and_then(|quota| quota.watchers);
        let mut counts = self.0.counts.lock();
        let own = counts.by_tenant.get(tenant);
        let tenant_count = own.map_or(0, |own| own.watchers);
        let FileBudget { watching, tenant_watching, .. } = self.0.files;
        let WatcherLimits { node_max, tenant_max } = self.0.limits;
        let detail = |owner: &str, max: u64| format!("{owner} already has {max} watchers, the maximum");
        let no_connection = |owner: &str, max: usize| {
            Error::TooManyWatchers(format!(
                "{owner} already has watchers on {max} connections, the maximum that connections_max and the limit on \
                 open files allow"
            ))
        };
        let refused = if counts.all.watchers >= node_max {
            Some(Error::TooManyWatchers(detail("this node", node_max as u64)))
        } else if counts.all.lacks_room_for(connection, watching) {
            Some(no_connection("this node", watching))
        } else if own.is_some_and(|own| own.lacks_room_for(connection, tenant_watching)) {
            Some(no_connection("this tenant on this node", tenant_watching))
        } else if let Some(limit) = quota {
            let used = tenant_count as u64;
            (used >= limit).then(|| Error::QuotaExceeded {
                kind: QuotaKind::Watchers,
                limit,
                used,
                wait: WATCHERS_RETRY_AFTER,
                detail: detail("this tenant on this node", limit),
            })
        } else {
            (tenant_count >= tenant_max)
                .then(|| Error::TooManyWatchers(detail("this tenant on this node", tenant_max as u64)))
        };
        if let Some(error) = refused {
            self.0.metrics.refused.inc();
            return Err(error);
        }
        counts.all.add(connection);
        counts.by_tenant.entry(tenant.clone()).or_default().add(connection);
        self.0.metrics.watchers.inc();
        Ok(WatcherPermit { limiter: self.clone(), tenant: tenant.clone(), connection })
    }

    pub(crate) fn count(&self, tenant: &TenantId) -> usize {
        self.0.counts.lock().by_tenant.get(tenant).map_or(0, |own| own.watchers)
    }
}

/// Lets one watcher run. Dropping it makes room for another.
pub(crate) struct WatcherPermit {
    limiter: WatcherLimiter,
    tenant: TenantId,
    connection: Option<ConnectionId>,
}

impl Drop for WatcherPermit {
    fn drop(&mut self) {
        let shared = &self.limiter.0;
        let mut counts = shared.counts.lock();
        counts.all.remove(self.connection);
        match counts.by_tenant.get_mut(&self.tenant) {
            Some(Count { watchers: 1, .. }) => drop(counts.by_tenant.remove(&self.tenant)),
            Some(own) => own.remove(self.connection),
            None => unreachable!("the tenant of a permit has a count"),
        }
        shared.metrics.watchers.dec();
    }
}

//! Limits a tenant's watchers and requests at this node. The state machine limits registrations, because it applies
//! them at every node.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rollcall_registry::quota::QUOTAS_MAX;
use rollcall_registry::{Quota, QuotaKind, TenantId};
use rollcall_replica::Replica;
use tokio::time::Instant;

use crate::error::Error;

/// How often the node reads the quotas again.
const REFRESH_INTERVAL_MS: u64 = 20;

/// How much a tenant may send at once after a pause: the requests of this time.
const BURST: Duration = Duration::from_secs(1);

/// Allowed heartbeats a second for each of the tenant's instances, in addition to its other requests. Agents with the
/// shortest TTL send three heartbeats in each second. So other requests cannot use up the heartbeats that keep
/// instances alive.
const HEARTBEATS_PER_INSTANCE: u64 = 4;

/// Counts requests against a copy of the quotas. So a request of a tenant without a quota never waits for the
/// registry. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Quotas(Arc<Shared>);

struct Shared {
    replica: Replica,
    cached: RwLock<HashMap<TenantId, Quota>>,
    /// In milliseconds since `started_at`.
    refresh_at: AtomicU64,
    started_at: Instant,
    /// The version of `cached`.
    mark: Mutex<Option<u128>>,
    buckets: Mutex<HashMap<TenantId, TenantBuckets>>,
}

/// Each kind has an allowance of its own, so none can use up that of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Heartbeat,
    /// From a caller without a token, at a node that checks tokens.
    Anonymous,
    Other,
}

#[derive(Clone, Copy, Debug, Default)]
struct TenantBuckets {
    heartbeats: TokenBucket,
    anonymous: TokenBucket,
    others: TokenBucket,
}

/// A token bucket. The time when it is full again describes it completely. None if it is full.
#[derive(Clone, Copy, Debug, Default)]
struct TokenBucket(Option<Instant>);

impl TokenBucket {
    /// Takes a token from a bucket that gets `per_second` tokens. If it is empty, returns how long to wait.
    fn take(&mut self, per_second: u64, now: Instant) -> Result<(), Duration> {
        let cost = Duration::from_secs(1) / u32::try_from(per_second.max(1)).unwrap_or(u32::MAX);
        let full_at = self.0.map_or(now, |full_at| full_at.max(now)) + cost;
        let ahead = full_at - now;
        // One request is always allowed, even if it costs the whole burst.
        if ahead > BURST.max(cost) {
            return Err(ahead - BURST.max(cost));
        }
        self.0 = Some(full_at);
        Ok(())
    }

    fn is_full(self, now: Instant) -> bool {
        self.0.is_none_or(|full_at| full_at <= now)
    }
}

impl Quotas {
    pub(crate) fn new(replica: Replica) -> Self {
        Self(Arc::new(Shared {
            replica,
            cached: RwLock::default(),
            refresh_at: AtomicU64::new(0),
            started_at: Instant::now(),
            mark: Mutex::default(),
            buckets: Mutex::default(),
        }))
    }

    /// Reads the current quota from the registry. Only for rare requests.
    pub(crate) fn current(&self, tenant: &TenantId) -> Option<Quota> {
        self.0.replica.registry().read(|state| state.quota(tenant))
    }

    fn cached(&self, tenant: &TenantId) -> Option<Quota> {
        self.0.refresh();
        self.0.cached.read().get(tenant).copied()
    }

    /// Refuses a request if its tenant has sent too many.
    pub(crate) fn count_request(&self, tenant: &TenantId, kind: RequestKind) -> Result<(), Error> {
        let Some(limit) = self.cached(tenant).and_then(|quota| quota.requests_per_second) else { return Ok(()) };
        let per_second = match kind {
            RequestKind::Anonymous | RequestKind::Other => limit,
            RequestKind::Heartbeat => {
                let instances = self.0.replica.registry().read(|state| state.usage(tenant).registrations);
                limit.saturating_add(instances.saturating_mul(HEARTBEATS_PER_INSTANCE))
            }
        };
        let now = Instant::now();
        let mut buckets = self.0.buckets.lock();
        if buckets.len() >= QUOTAS_MAX && !buckets.contains_key(tenant) {
            // A full bucket is the same as none.
            buckets.retain(|_, all| ![all.heartbeats, all.anonymous, all.others].iter().all(|one| one.is_full(now)));
        }
        let tenant_buckets = buckets.entry(tenant.clone()).or_default();
        let bucket = match kind {
            RequestKind::Heartbeat => &mut tenant_buckets.heartbeats,
            RequestKind::Anonymous => &mut tenant_buckets.anonymous,
            RequestKind::Other => &mut tenant_buckets.others,
        };
        bucket.take(per_second, now).map_err(|wait| {
            let detail = match kind {
                RequestKind::Other => {
                    format!("the tenant's quota allows {limit} requests a second at each node, apart from heartbeats")
                }
                RequestKind::Anonymous => {
                    format!("the tenant's quota allows {limit} requests a second without a token at each node")
                }
                RequestKind::Heartbeat => format!(
                    "the tenant sends too many heartbeats for its instances: each node allows {per_second} a second"
                ),
            };
            Error::QuotaExceeded {
                kind: QuotaKind::RequestsPerSecond,
                limit: per_second,
                used: per_second,
                wait,
                detail,
            }
        })
    }
}

impl Shared {
    /// Reads the quotas again if that is due. While an entry is being applied, it leaves this to the next request.
    fn refresh(&self) {
        let now = u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let refresh_at = self.refresh_at.load(Ordering::Relaxed);
        let next_at = now.saturating_add(REFRESH_INTERVAL_MS);
        if now < refresh_at
            || self.refresh_at.compare_exchange(refresh_at, next_at, Ordering::Relaxed, Ordering::Relaxed).is_err()
        {
            return;
        }
        let mark = &mut *self.mark.lock();
        let found = self.replica.registry().try_read(|state| {
            let settings = state.tenant_settings();
            let found = settings.quotas_fingerprint();
            (mark.replace(found) != Some(found))
                .then(|| settings.quotas().map(|(tenant, quota)| (tenant.clone(), quota)).collect::<HashMap<_, _>>())
        });
        let Some(found) = found else {
            self.refresh_at.store(0, Ordering::Relaxed);
            return;
        };
        if let Some(found) = found {
            self.buckets.lock().retain(|tenant, _| found.contains_key(tenant));
            *self.cached.write() = found;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(bucket: &mut TokenBucket, per_second: u64, tries: usize, now: Instant) -> usize {
        (0..tries).filter(|_| bucket.take(per_second, now).is_ok()).count()
    }

    #[test]
    fn token_bucket_allows_one_second_of_requests_at_once() {
        let (started_at, mut bucket) = (Instant::now(), TokenBucket::default());
        let after = |ms| started_at + Duration::from_millis(ms);
        assert_eq!(taken(&mut bucket, 10, 30, started_at), 10);
        let wait = bucket.take(10, started_at).unwrap_err();
        assert_eq!(wait, Duration::from_millis(100));
        assert_eq!(taken(&mut bucket, 10, 30, after(99)), 0);
        assert_eq!(taken(&mut bucket, 10, 30, after(350)), 3);
        assert!(!bucket.is_full(after(350)));
        assert!(bucket.is_full(after(2_000)));
        assert_eq!(taken(&mut bucket, 10, 30, after(60_000)), 10, "a pause saves up only one second of requests");
        // Another limit applies to the next request.
        assert_eq!(taken(&mut bucket, 2, 30, after(60_000)), 0);
        assert_eq!(taken(&mut bucket, 1_000_000, 30, after(61_000)), 30);
    }

    #[test]
    fn token_bucket_allows_one_request_a_second() {
        let (now, mut bucket) = (Instant::now(), TokenBucket::default());
        assert_eq!(taken(&mut bucket, 1, 5, now), 1);
        assert_eq!(taken(&mut bucket, 1, 5, now + Duration::from_secs(1)), 1);
    }
}

//! Limits the connections of listeners, and decides which one yields to a new one.
//!
//! At the limit, a new connection gets the first of these:
//!
//! 1. the place of a connection whose request has stalled, if there are many of them;
//! 2. the place of the connection that has been idle longest;
//! 3. after a short wait, that of a busy one, which closes after its response;
//! 4. after a longer wait, a spare place, for one request.
//!
//! Further connections wait in the kernel's backlog meanwhile, where they take no file.
//!
//! Read in this order: `slot`, `table`.

mod pace;
mod slot;
mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use tokio::sync::Notify;
use tokio::time::Instant;

pub use slot::{Busy, ClientConnection, ConnectionId, Slot};
use table::Table;

/// A client often sends its next request as soon as it has the response.
const IDLE_GRACE: Duration = Duration::from_millis(50);

/// A request that takes longer to arrive has stalled.
const REQUEST_GRACE: Duration = Duration::from_secs(1);

/// The wait in the backlog counts towards [`REQUEST_GRACE`], but so much is left. Otherwise a heartbeat would wait long
/// behind thousands of silent connections.
const REQUEST_GRACE_MIN: Duration = Duration::from_millis(200);

/// Several round trips, and a wait for the processor.
pub(crate) const HANDSHAKE_GRACE: Duration = Duration::from_secs(2);

/// How long new connections wait until busy ones must close after their responses.
const CROWDED_AFTER: Duration = Duration::from_millis(250);

/// How long they wait until they get spare places. A burst is over sooner.
const SPARE_AFTER: Duration = Duration::from_secs(1);

/// How often a waiting connection looks for one that has become idle. So no request needs to announce that.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Agents send heartbeats in turn, so the one that has been idle longest is the next to call, and then displaces another.
/// A few agents too many would make all connect for each heartbeat. So one in so many gives its place back, which ends
/// such a chain.
const CHAIN_LENGTH: u64 = 4;

const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// No more than `max + spare` connections are ever open.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionLimit {
    pub max: usize,
    /// For connections that are closing, and for single requests while none can yield.
    pub spare: usize,
}

/// The connections of one or more listeners. Clones share them.
#[derive(Clone, Debug)]
pub struct Connections(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// `client` or `peer`.
    kind: &'static str,
    limit: ConnectionLimit,
    table: Mutex<Table>,
    closed: Notify,
    /// Wakes the connection that has lingered longest.
    needs_file: Notify,
    /// Whether a new connection waits, and none is idle.
    is_crowded: AtomicBool,
    logged_at: Mutex<Option<Instant>>,
    open: Gauge,
    evicted: Counter,
}

impl Connections {
    /// `kind` names them in metrics and in the log.
    pub fn new(kind: &'static str, limit: ConnectionLimit) -> Self {
        Self(Arc::new(Shared {
            kind,
            limit,
            table: Mutex::default(),
            closed: Notify::new(),
            needs_file: Notify::new(),
            is_crowded: AtomicBool::new(false),
            logged_at: Mutex::default(),
            open: Gauge::default(),
            evicted: Counter::default(),
        }))
    }

    pub fn register(&self, registry: &mut Registry) {
        let Shared { kind, limit, open, evicted, .. } = &*self.0;
        let (name, max) = (format!("{kind}_connections"), i64::try_from(limit.max).unwrap_or(i64::MAX));
        registry.register(&name, format!("Connections of {kind}s"), open.clone());
        registry.register(
            format!("{name}_max"),
            format!("The limit on connections of {kind}s"),
            ConstGauge::new(max),
        );
        let help = format!("Connections of {kind}s that were closed to make room for new ones");
        registry.register(format!("{name}_evicted"), help, evicted.clone());
    }

    /// Waits for a place for a new connection. `waiting_since` is since when connections of this listener have had to
    /// wait. The listener clears it when its backlog is empty.
    pub async fn admit(&self, waiting_since: &mut Option<Instant>) -> Slot {
        loop {
            let (closed, now) = (self.0.closed.notified(), Instant::now());
            let waited = waiting_since.map_or(Duration::ZERO, |since| now - since);
            if let Some(slot) = self.try_admit(now, waited) {
                return slot;
            }
            waiting_since.get_or_insert(now);
            let _ = tokio::time::timeout(RETRY_INTERVAL, closed).await;
        }
    }

    fn try_admit(&self, now: Instant, waited: Duration) -> Option<Slot> {
        let ConnectionLimit { max, spare } = self.0.limit;
        let mut table = self.0.table.lock();
        let is_full = table.staying() >= max;
        while table.staying() >= max && table.evict(now, max) {}
        let is_spare = table.staying() >= max;
        self.0.is_crowded.store(is_spare && waited >= CROWDED_AFTER, Ordering::Relaxed);
        // Unless nearly all connections are held, one of them will soon yield.
        let must_wait = is_spare && (waited < SPARE_AFTER || table.held() < max - max / 16);
        let slot = (!must_wait && table.open() < max + spare).then(|| {
            let grace = REQUEST_GRACE.saturating_sub(waited).max(REQUEST_GRACE_MIN);
            Slot::new(self.0.clone(), table.insert(now + grace, is_spare), is_full)
        });
        // Early, so that the next connections need not wait for it.
        if table.open() > max + spare / 2 {
            self.0.needs_file.notify_one();
        }
        drop(table);
        if is_full {
            self.log_limit(now);
        }
        slot
    }

    fn log_limit(&self, now: Instant) {
        let Shared { kind, limit, logged_at, evicted, .. } = &*self.0;
        let mut logged_at = logged_at.lock();
        if logged_at.is_none_or(|at| now - at >= LOG_INTERVAL) {
            *logged_at = Some(now);
            tracing::warn!(
                kind,
                limit = limit.max,
                evicted = evicted.get(),
                "connections are at their limit, so idle ones yield to new ones; the limit follows from the open files \
                 (ulimit -n), and for clients from connections_max"
            );
        }
    }

    /// Whether a connection is open, or was open less than `time` ago.
    pub fn any_within(&self, time: Duration) -> bool {
        let table = self.0.table.lock();
        table.open() > 0 || table.ended_at.is_some_and(|ended_at| ended_at.elapsed() < time)
    }
}

/// Counts one in a gauge until it is dropped.
pub struct GaugeGuard(Gauge);

impl GaugeGuard {
    pub fn new(gauge: Gauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

//! Counts the connections of a listener, and remembers when one last ended.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tokio::time::Instant;

/// The connections of one or more listeners. Clones share them.
#[derive(Clone, Debug)]
pub struct Connections {
    open: Gauge,
    ended_at: Arc<Mutex<Option<Instant>>>,
}

/// Counts as an open connection until it is dropped.
pub(crate) struct OpenConnection {
    ended_at: Arc<Mutex<Option<Instant>>>,
    _guard: GaugeGuard,
}

impl Connections {
    /// The gauge `open` shows how many are open.
    pub fn new(open: Gauge) -> Self {
        Self { open, ended_at: Arc::default() }
    }

    pub(crate) fn open(&self) -> OpenConnection {
        OpenConnection { ended_at: self.ended_at.clone(), _guard: GaugeGuard::new(self.open.clone()) }
    }

    /// Whether a connection is open, or was open less than `time` ago.
    pub fn any_within(&self, time: Duration) -> bool {
        self.open.get() > 0 || self.ended_at.lock().is_some_and(|ended_at| ended_at.elapsed() < time)
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        // The guard is dropped after this, so `any_within` sees at least one of the two.
        *self.ended_at.lock() = Some(Instant::now());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_counts_for_a_time_after_its_end() {
        let (connections, hour) = (Connections::new(Gauge::default()), Duration::from_secs(3_600));
        assert!(!connections.any_within(hour));
        let open = connections.open();
        assert!(connections.any_within(Duration::ZERO));
        drop(open);
        assert!(connections.any_within(hour));
        assert!(!connections.any_within(Duration::ZERO));
    }
}

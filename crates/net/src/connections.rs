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
pub(crate) struct OpenConnection(Connections);

impl Connections {
    /// The gauge `open` shows how many are open.
    pub fn new(open: Gauge) -> Self {
        Self { open, ended_at: Arc::default() }
    }

    pub(crate) fn open(&self) -> OpenConnection {
        self.open.inc();
        OpenConnection(self.clone())
    }

    /// Whether a connection is open, or was open less than `time` ago.
    pub fn any_within(&self, time: Duration) -> bool {
        self.open.get() > 0 || self.ended_at.lock().is_some_and(|ended_at| ended_at.elapsed() < time)
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        // In this order, so that `any_within` sees at least one of the two.
        *self.0.ended_at.lock() = Some(Instant::now());
        self.0.open.dec();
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

//! Limits how many requests of a client are under way.
//!
//! Each needs a connection. Thousands at once would use up the program's file descriptors and overflow the node's
//! queue of connections, and then fail although the node is healthy.

use tokio::sync::{Semaphore, SemaphorePermit};

/// For each lane. All lanes together stay well below the usual limit of 1,024 open files.
const REQUESTS_MAX: usize = 128;

/// A request waits only behind those of its own lane, so no number of other calls delays a heartbeat or a watch.
#[derive(Clone, Copy)]
pub(crate) enum Lane {
    Reads,
    Writes,
    Heartbeats,
    /// A stream needs its turn only until it is open.
    Streams,
}

#[derive(Debug)]
pub(crate) struct Turns([Semaphore; 4]);

impl Default for Turns {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Semaphore::new(REQUESTS_MAX)))
    }
}

impl Turns {
    /// Waits for a turn, in the order of arrival.
    pub(crate) async fn take(&self, lane: Lane) -> SemaphorePermit<'_> {
        self.0[lane as usize].acquire().await.expect("nothing closes the semaphore")
    }
}

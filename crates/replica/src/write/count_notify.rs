//! Counts the clients whose requests wait, and wakes a task once there are enough.

use std::sync::atomic::{AtomicIsize, Ordering, fence};

use tokio::sync::Notify;

/// Wakes the task that collects a batch. It does so once enough clients wait, not for each request.
#[derive(Debug)]
pub(crate) struct CountNotify {
    /// Too low for a moment if the task takes a request before its sender has counted it.
    waiting: AtomicIsize,
    awaited: AtomicIsize,
    reached: Notify,
}

/// The task waits for no number.
const DISABLED: isize = isize::MAX;

impl CountNotify {
    pub(crate) fn new() -> Self {
        Self { waiting: AtomicIsize::new(0), awaited: AtomicIsize::new(DISABLED), reached: Notify::new() }
    }

    /// Senders call this after each request, with the number of its clients.
    pub(crate) fn add(&self, clients: usize) {
        let clients = clients.cast_signed();
        let waiting = self.waiting.fetch_add(clients, Ordering::Relaxed) + clients;
        // The fences order both sides: either this call sees the awaited number, or the waiting task sees the
        // clients.
        fence(Ordering::SeqCst);
        if waiting >= self.awaited.load(Ordering::Relaxed) {
            self.reached.notify_one();
        }
    }

    /// The task calls this for each request that it takes.
    pub(crate) fn remove(&self, clients: usize) {
        self.waiting.fetch_sub(clients.cast_signed(), Ordering::Relaxed);
    }

    /// Waits until `clients` wait. May return earlier.
    pub(crate) async fn wait_for(&self, clients: usize) {
        let awaited = clients.cast_signed();
        self.awaited.store(awaited, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        if self.waiting.load(Ordering::Relaxed) < awaited {
            self.reached.notified().await;
        }
    }

    /// Stops notifications until the next wait.
    pub(crate) fn disable(&self) {
        self.awaited.store(DISABLED, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn count_notify_wakes_at_the_awaited_count() {
        let count_notify = CountNotify::new();
        let mut many = pin!(count_notify.wait_for(4));
        assert!(many.as_mut().now_or_never().is_none());
        count_notify.add(1);
        count_notify.add(2);
        assert!(many.as_mut().now_or_never().is_none());
        count_notify.add(1);
        many.await;
        // Enough clients wait already.
        count_notify.wait_for(4).await;
        count_notify.disable();
        count_notify.add(100);
        count_notify.remove(101);
        assert!(count_notify.wait_for(4).now_or_never().is_none());
    }
}

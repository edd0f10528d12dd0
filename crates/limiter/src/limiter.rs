//! Lets tasks wait for their tenant's share.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::shares::{Claim, Priority, Shares, Ticket};

type Waiters<K> = Shares<K, Option<oneshot::Sender<()>>>;

/// `K` names a tenant. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Limiter<K>(Arc<Mutex<Waiters<K>>>);

/// The tenant's share had no room in time. That says nothing about the work itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too much work is in progress")]
pub struct Busy;

/// Gives its amount back when it is dropped.
#[derive(Debug)]
pub struct Permit<K: Clone + Ord> {
    limiter: Limiter<K>,
    ticket: Ticket,
}

impl<K: Clone + Ord> Limiter<K> {
    pub fn new(max: usize) -> Self {
        Self(Arc::new(Mutex::new(Shares::new(max))))
    }

    pub async fn acquire(&self, tenant: &K, amount: usize, deadline: Instant) -> Result<Permit<K>, Busy> {
        self.acquire_as(tenant, Priority::Highest, amount, deadline).await
    }

    pub async fn acquire_as(
        &self,
        tenant: &K,
        priority: Priority,
        amount: usize,
        deadline: Instant,
    ) -> Result<Permit<K>, Busy> {
        let (permit, started) = self.enqueue(tenant, priority, amount);
        timeout_at(deadline, started).await.map(|_| permit).map_err(|_| Busy)
    }

    pub fn try_acquire(&self, tenant: &K, amount: usize) -> Result<Permit<K>, Busy> {
        let (permit, mut started) = self.enqueue(tenant, Priority::Highest, amount);
        started.try_recv().map(|()| permit).map_err(|_| Busy)
    }

    fn enqueue(&self, tenant: &K, priority: Priority, amount: usize) -> (Permit<K>, oneshot::Receiver<()>) {
        let (start, started) = oneshot::channel();
        let claim = Claim { tenant: tenant.clone(), priority, amount, due: 0 };
        let mut waiters = self.0.lock();
        let ticket = waiters.push(claim, Some(start));
        wake(&mut waiters);
        (Permit { limiter: self.clone(), ticket }, started)
    }
}

fn wake<K: Clone + Ord>(waiters: &mut Waiters<K>) {
    while let Some(start) = waiters.start_next().and_then(|(_, start)| start.take()) {
        // A task that has given up is about to drop its permit.
        let _ = start.send(());
    }
}

impl<K: Clone + Ord> Permit<K> {
    /// Changes the amount without waiting. Returns false and changes nothing if the tenant's share has no room for it.
    pub fn resize(&mut self, amount: usize) -> bool {
        let mut waiters = self.limiter.0.lock();
        let is_resized = waiters.resize(self.ticket, amount.max(1));
        wake(&mut waiters);
        is_resized
    }
}

impl<K: Clone + Ord> Drop for Permit<K> {
    fn drop(&mut self) {
        let mut waiters = self.limiter.0.lock();
        waiters.remove(self.ticket);
        wake(&mut waiters);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn p10_waiter_gets_room_or_gives_up_and_holds_up_no_other_tenant() {
        let (limiter, soon) = (Limiter::new(8), || Instant::now() + Duration::from_secs(1));
        let first = limiter.try_acquire(&'a', 4).unwrap();
        assert_eq!(limiter.acquire(&'a', 1, soon()).await.err(), Some(Busy));
        let (next, ()) = tokio::join!(limiter.acquire(&'a', 4, soon()), async {
            assert!(limiter.try_acquire(&'b', 2).is_ok());
            drop(first);
        });
        assert!(next.is_ok());
    }

    #[test]
    fn permit_outgrows_the_share_of_its_tenant_only_alone() {
        let limiter = Limiter::new(8);
        let [mut first, second] = [(); 2].map(|()| limiter.try_acquire(&'a', 1).unwrap());
        assert!(first.resize(3) && !first.resize(4));
        drop(second);
        assert!(first.resize(8) && !first.resize(9) && limiter.try_acquire(&'b', 1).is_err());
        assert!(first.resize(2) && limiter.try_acquire(&'b', 6).is_ok());
    }
}

//! Follows the leases that checks renew. At the leader, it limits expiry and renews leases as the [`Guard`] decides.

use std::sync::Arc;

use rollcall_check::cluster::{Decision, Guard};
use rollcall_net::log_limit::LogLimiter;
use rollcall_registry::{ClusterTime, Instance};
use tokio::task::yield_now;
use tokio::time::Instant;

use super::{READ_BATCH, SUBMIT_TIMEOUT, Shared, TICK, ticks};
use crate::history::{HistoryCursor, Progress};

pub(super) struct LeaseWatch {
    shared: Arc<Shared>,
    /// None if the whole registry must be scanned.
    cursor: Option<HistoryCursor>,
    guard: Guard,
    log: LogLimiter,
}

impl LeaseWatch {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, cursor: None, guard: Guard::default(), log: LogLimiter::default() }
    }

    pub(super) async fn run(mut self) {
        let (mut ticks, mut led_in) = (ticks(TICK), None);
        loop {
            ticks.tick().await;
            // The clock comes first: a node that has one has applied all registrations of earlier terms.
            let (term, now) = self.shared.replica.leader_clock().unzip();
            if std::mem::replace(&mut led_in, term) != term {
                self.shared.replica.limit_expiry(ClusterTime(0));
            }
            self.follow_registry().await;
            if let Some(now) = now {
                self.lead(now).await;
            }
        }
    }

    async fn follow_registry(&mut self) {
        loop {
            let Some(cursor) = &mut self.cursor else {
                self.scan().await;
                continue;
            };
            let mut changes = Vec::new();
            let progress = self.shared.replica.registry().read(|state| {
                cursor.advance(state, READ_BATCH, |change| {
                    let (before, after) = (change.before.filter(is_live), change.after.filter(is_live));
                    let ended = before.map(|instance| instance.lease);
                    if ended != after.map(|instance| instance.lease) {
                        changes.push((ended, after.cloned()));
                    }
                })
            });
            for (ended, begun) in changes {
                if let Some(lease) = ended.filter(|lease| self.guard.remove(*lease)) {
                    self.shared.prober.lock().targets.remove_guest(lease);
                }
                begun.iter().for_each(|instance| self.guard.add(instance));
            }
            match progress {
                Progress::CaughtUp => return,
                Progress::More => yield_now().await,
                Progress::Lost => self.cursor = None,
            }
        }
    }

    async fn scan(&mut self) {
        self.guard = Guard::default();
        self.cursor = Some(self.shared.visit_instances(|instance| self.guard.add(instance)).await);
    }

    async fn lead(&mut self, at: ClusterTime) {
        let (replica, mut decision) = (&self.shared.replica, Decision::new(at));
        for part in self.guard.doubtful(at).chunks(READ_BATCH) {
            let overdue = replica.registry().read(|state| self.guard.overdue(state, at, part));
            self.shared.with_prober(|prober, now| decision.add(prober, now, &overdue));
            yield_now().await;
        }
        replica.limit_expiry(decision.expiry_limit);
        let leases = decision.spared();
        if leases > 0 {
            self.shared.metrics.spared.inc_by(leases as u64);
            if self.log.admit(std::time::Instant::now()).is_some() {
                tracing::warn!(leases, "the leader renews leases whose checks are off, or have no result in time");
            }
            replica.submit_all(decision.renewals(), Instant::now() + SUBMIT_TIMEOUT).await;
        }
    }
}

fn is_live(instance: &&Arc<Instance>) -> bool {
    !instance.is_lapsed()
}

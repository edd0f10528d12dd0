//! Keeps the leader from expiring a lease only because no node ran its check (P5).
//!
//! The node that should check an instance may be down, frozen or cut off, and a lease can be shorter than it takes to
//! notice that. So the leader trusts only the log: if a renewal is overdue, it checks the instance itself. It limits
//! expiry to the deadlines before the first one that still awaits such a check or its renewal.
//!
//! Every node follows which leases checks renew, so that a new leader need not scan the registry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rollcall_net::log_limit::LogLimiter;
use rollcall_registry::{ClusterTime, Command, Instance, LeaseId, LeaseSet, TenantId, Term};
use tokio::task::{AbortHandle, JoinSet, yield_now};
use tokio::time::{Instant, MissedTickBehavior};

use super::overdue::{CheckEnd, CheckedLeases, Decision, Due, lead_ms};
use super::schedule::TICK_MS;
use super::{READ_BATCH, SUBMIT_TIMEOUT, Shared};
use crate::history::{HistoryCursor, Progress};
use rollcall_check::finding::Obstacle;
use rollcall_check::plan::Plan;

/// How far expiry may go beyond the time of a decision. A lease that was not overdue then, or was not registered yet,
/// lasts longer.
const HORIZON_MS: u64 = 700;

struct RunningCheck(AbortHandle);

impl Drop for RunningCheck {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(super) struct Guard {
    shared: Arc<Shared>,
    /// None if the whole registry must be scanned.
    cursor: Option<HistoryCursor>,
    leases: CheckedLeases<RunningCheck>,
    checks: JoinSet<(Due, CheckEnd)>,
    /// The term in which this node leads.
    term: Option<Term>,
    log: LogLimiter,
}

impl Guard {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let (leases, checks, log) = (CheckedLeases::new(shared.checks_max), JoinSet::new(), LogLimiter::default());
        Self { shared, cursor: None, leases, checks, term: None, log }
    }

    pub(super) async fn run(mut self) {
        let mut ticks = tokio::time::interval(Duration::from_millis(TICK_MS));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            // The clock comes first: a node that has one has applied all registrations of earlier terms.
            let (term, now) = self.shared.replica.leader_clock().unzip();
            if std::mem::replace(&mut self.term, term) != term {
                // This node may have been frozen or cut off. Then its failed checks prove nothing.
                self.shared.replica.limit_expiry(ClusterTime(0));
                self.leases.forget_results();
                self.checks = JoinSet::new();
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
                ended.into_iter().for_each(|lease| self.leases.remove(lease));
                begun.iter().for_each(|instance| self.add(instance));
            }
            match progress {
                Progress::CaughtUp => return,
                Progress::More => yield_now().await,
                Progress::Lost => self.cursor = None,
            }
        }
    }

    async fn scan(&mut self) {
        self.leases = CheckedLeases::new(self.shared.checks_max);
        let shared = self.shared.clone();
        let add = |instance: &Arc<Instance>| {
            if is_live(&instance) {
                self.add(instance);
            }
        };
        self.cursor = Some(shared.visit_instances(add).await);
    }

    fn add(&mut self, instance: &Instance) {
        // A tenant's setting can only shorten the interval, or forbid the check.
        if !self.leases.contains(instance.lease)
            && let Some(plan) = Plan::for_instance(instance, None).filter(|plan| plan.renews)
        {
            let lead_ms = lead_ms(instance.registration.ttl_ms(), plan.interval_ms);
            self.leases.insert(instance.lease, instance.tenant.clone(), lead_ms);
        }
    }

    async fn lead(&mut self, now: ClusterTime) {
        for part in self.leases.doubtful(now).chunks(READ_BATCH) {
            self.shared.replica.registry().read(|state| {
                let deadlines = part.iter().filter_map(|lease| Some((*lease, state.deadline(*lease)?)));
                deadlines.for_each(|(lease, deadline)| self.leases.set_deadline(lease, deadline));
            });
            yield_now().await;
        }
        while let Some(ended) = self.checks.try_join_next() {
            match ended {
                Ok((due, end)) => self.leases.record(due, end),
                Err(error) if error.is_panic() => tracing::error!(%error, "a bug ended a check"),
                Err(_) => {}
            }
        }
        let start = |due| RunningCheck(self.checks.spawn(check(self.shared.clone(), due)));
        let Decision { passed, unchecked, held_from } = self.leases.decide(now, start);
        let before_held = held_from.map_or(u64::MAX, |deadline| deadline.0.saturating_sub(1));
        self.shared.replica.limit_expiry(now.plus_ms(HORIZON_MS).min(ClusterTime(before_held)));

        // These cannot wait for a check, because all later expiries would wait too.
        let (failing, spared): (Vec<_>, Vec<_>) = unchecked.into_iter().partition(|due| self.is_failing(due.1));
        failing.into_iter().for_each(|due| self.leases.record(due, CheckEnd::Failed));
        if !spared.is_empty() && self.log.admit(std::time::Instant::now()).is_some() {
            tracing::warn!(leases = spared.len(), "the nodes cannot run all checks in time, and renew these leases");
        }
        self.renew([passed, spared].concat()).await;
    }

    /// Whether the log says that the last checks of an instance have failed.
    fn is_failing(&self, lease: LeaseId) -> bool {
        planned(&self.shared, lease).is_none_or(|(instance, plan)| {
            let verdict = instance.rare.observed().map(|observed| observed.verdict);
            verdict.is_some_and(|verdict| !verdict.is_obstacle() && !plan.renews_after(verdict))
        })
    }

    /// After an error, the next decision names the same leases again.
    async fn renew(&self, leases: Vec<Due>) {
        let mut commands = Vec::new();
        for part in leases.chunks(READ_BATCH) {
            let mut tenants: BTreeMap<TenantId, Vec<LeaseId>> = BTreeMap::new();
            self.shared.replica.registry().read(|state| {
                for instance in part.iter().filter_map(|(_, lease)| state.holder(*lease)) {
                    tenants.entry(instance.tenant.clone()).or_default().push(instance.lease);
                }
            });
            let renew = |(tenant, leases)| Command::Renew { tenant, leases: LeaseSet::new(leases), by: None };
            commands.extend(tenants.into_iter().map(renew));
        }
        self.shared.replica.submit_all(commands, Instant::now() + SUBMIT_TIMEOUT).await;
    }
}

fn is_live(instance: &&Arc<Instance>) -> bool {
    !instance.is_lapsed() && !instance.is_suspect()
}

/// None if the lease has ended, or if its tenant allows no checks.
fn planned(shared: &Shared, lease: LeaseId) -> Option<(Arc<Instance>, Plan)> {
    let (instance, tenant) = shared.replica.registry().read(|state| {
        let instance = state.holder(lease)?;
        Some((instance.clone(), state.tenant_settings().checks(&instance.tenant)))
    })?;
    shared.plan(&instance, tenant).map(|plan| (instance, plan))
}

/// The verdict remains the business of the node whose share the instance is.
async fn check(shared: Arc<Shared>, due: Due) -> (Due, CheckEnd) {
    let Some((instance, plan)) = planned(&shared, due.1) else { return (due, CheckEnd::Failed) };
    let end = match shared.perform(&instance.tenant, &plan).await {
        Ok(finding) if plan.renews_after(finding.result) => CheckEnd::Passed,
        Err(Obstacle::Exhausted) => CheckEnd::NotRun,
        // Other obstacles follow from the URL. An instance whose name is gone must not stay for ever.
        Ok(_) | Err(_) => CheckEnd::Failed,
    };
    (due, end)
}

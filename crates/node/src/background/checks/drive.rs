//! Does what the prober decides: runs attempts, sends requests to the other nodes, and writes verdicts.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use rollcall_check::attempt;
use rollcall_check::cluster::{self, Attempt, CheckId, Conclusion, Member, Ms, Prober, Reply, Request};
use rollcall_check::finding::{Found, Obstacle};
use rollcall_check::plan::Plan;
use rollcall_registry::Verdict;
use rollcall_replica::{MemberStatus, NodeId};
use tokio::task::{JoinSet, yield_now};
use tokio::time::Instant;

use super::share::{ProberTracker, Probers};
use super::{Checker, READ_BATCH, REFRESH_INTERVAL, SUBMIT_TIMEOUT, Shared, TICK, ticks};
use crate::admin::members;
use crate::background::metrics::CheckLabels;
use crate::time::wall;

/// Attempts that start later than this count as late.
const LATE_MS: Ms = 1_000;

impl Checker {
    /// None if this node is not current.
    pub(crate) fn reply(&self, request: Request) -> Option<Reply> {
        let from = request.from;
        let (reply, asks) = self.0.with_prober(|prober, now| prober.reply(now, request))?;
        for ask in asks {
            // If this node does not have the check yet, it will when the ask is repeated.
            if let Some(plan) = self.0.current_plan(&ask.check) {
                self.0.with_prober(|prober, now| prober.add_errand(now, from, ask, plan));
            }
        }
        Some(reply)
    }
}

impl Shared {
    fn current_plan(&self, CheckId { key, id, version }: &CheckId) -> Option<Plan> {
        self.current_check(key, id).filter(|it| it.check.version == *version && it.is_allowed)?.plan
    }

    /// Keeps the list of live nodes up to date.
    pub(super) async fn follow_members(self: Arc<Self>) {
        let (mut tracker, mut ticks) = (ProberTracker::default(), ticks(REFRESH_INTERVAL));
        let member = |it: &MemberStatus| Member { id: it.node_id, is_voter: it.voter };
        loop {
            ticks.tick().await;
            let status = self.replica.status().await;
            self.prober.lock().set_members(&status.members.iter().map(member).collect::<Vec<_>>());
            let alive = tracker.update(&status);
            let probers: Probers = self.with_prober(|prober, now| {
                alive.iter().filter(|it| !prober.is_silent(now, it.node_id)).cloned().collect()
            });
            if *self.probers.read() != probers {
                tracing::debug!(?probers, "the nodes that share the checks have changed");
                *self.probers.write() = probers;
            }
        }
    }

    /// If a write fails, the next survey names its check again.
    pub(super) async fn suspend_removals(self: Arc<Self>) {
        let mut ticks = ticks(TICK);
        loop {
            ticks.tick().await;
            let stalled = self.prober.lock().take_stalled();
            for part in stalled.chunks(READ_BATCH) {
                let now = self.replica.cluster_time();
                let commands = self.replica.registry().read(|state| {
                    part.iter().filter_map(|check| cluster::suspend_removal(state, now, check)).collect()
                });
                self.replica.submit_all(commands, Instant::now() + SUBMIT_TIMEOUT).await;
                yield_now().await;
            }
        }
    }

    pub(super) async fn drive(self: Arc<Self>) {
        if let Err(bug) = AssertUnwindSafe(self.clone().drive_prober()).catch_unwind().await {
            // The prober would wait for the tasks that have ended too. With the members, the registry is read anew.
            *self.prober.lock() = Prober::new(self.replica.node_id(), self.enabled, self.connections_max);
            *self.probers.write() = Arc::new([]);
            std::panic::resume_unwind(bug);
        }
    }

    async fn drive_prober(self: Arc<Self>) {
        let (mut tasks, mut ticks) = (JoinSet::new(), ticks(TICK));
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => self.tick(&mut tasks),
                Some(ended) = tasks.join_next() => {
                    if let Err(error) = ended {
                        tracing::error!(%error, "a bug ended a check");
                    }
                }
            }
            for conclusion in self.with_prober(|prober, now| prober.conclusions(now)) {
                tasks.spawn(self.clone().write(conclusion));
            }
        }
    }

    fn tick(self: &Arc<Self>, tasks: &mut JoinSet<()>) {
        let is_current = self.is_current();
        let (attempts, requests, survey) = self
            .with_prober(|prober, now| (prober.tick(now, wall(), is_current), prober.requests(now), prober.survey()));
        for (to, request) in requests {
            tasks.spawn(self.clone().send(to, request));
        }
        for attempt in attempts {
            tasks.spawn(self.clone().attempt(attempt));
        }
        self.metrics.contradicted.set(survey.contradicted as i64);
        self.metrics.without_result.set(survey.without_result as i64);
    }

    async fn send(self: Arc<Self>, to: NodeId, request: Request) {
        let reply = members::ask_for_attempts(&self.replica, to, request).await;
        self.with_prober(|prober, now| prober.end_request(now, to, reply));
    }

    async fn attempt(self: Arc<Self>, attempt: Attempt) {
        self.metrics.late.inc_by((attempt.late_ms > LATE_MS).into());
        self.metrics.in_work.inc();
        // A bug in a library that reads the answer must not keep the attempt's room for ever.
        let found = AssertUnwindSafe(self.find(&attempt)).catch_unwind().await.unwrap_or(Err(Obstacle::Exhausted));
        self.metrics.in_work.dec();
        let result = match found.map(|finding| finding.result) {
            // In metrics, `error` has always meant that a check could not run.
            Err(_) => "error",
            Ok(Verdict::Error) => "failed",
            Ok(result) => result.as_str(),
        };
        self.metrics.checks.get_or_create(&CheckLabels { kind: attempt.plan.check_type.as_str(), result }).inc();
        self.with_prober(|prober, now| prober.end_attempt(now, &attempt, found));
    }

    async fn find(&self, Attempt { check, plan, priority, .. }: &Attempt) -> Found {
        match self.source_of(check) {
            // Boxed, because the tasks of all other checks would reserve space for it too.
            Some((instance, spec)) => Box::pin(self.follow_source(&instance, spec, *priority)).await,
            None => attempt::run(&self.dialer, &check.key.0, *priority, plan).await,
        }
    }

    /// If a write fails, the next round repeats it.
    async fn write(self: Arc<Self>, conclusion: Conclusion) {
        let [renewal, verdict] = self.replica.registry().read(|state| cluster::commands(state, &conclusion));
        if let Some(renewal) = renewal {
            let _ = self.submit(renewal).await;
        }
        if let Some(verdict) = verdict
            && self.submit(verdict).await.is_ok()
        {
            self.metrics.verdicts.inc();
            let ((tenant, subject), check) =
                (&*conclusion.check.key, Some(&*conclusion.check.id).filter(|id| !id.is_empty()));
            let verdict = conclusion.found.map_or_else(Obstacle::verdict, |finding| finding.result);
            let obstacle = conclusion.obstacle.map(Obstacle::reason);
            tracing::info!(%tenant, id = %subject.name(), check, %verdict, obstacle, "checks changed a verdict");
        }
        self.with_prober(|prober, now| prober.end_write(now, &conclusion));
    }
}

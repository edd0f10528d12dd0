//! Health checks that nodes make, for instances whose registration or tenant asks for them.
//!
//! Each node checks its share of the instances, without asking other nodes ([`share`]). It keeps single results to
//! itself, and shows them to clients that ask it. It writes to the log only when enough results in a row contradict
//! the current verdict ([`verdict`]). So a check costs the cluster nothing, and two nodes may briefly check the same
//! instance.
//!
//! - A node resolves a name once for each check, judges the addresses, and connects only to an allowed one
//!   (`rollcall_net::outbound`).
//! - Of a server's answer, results show at most a number ([`finding`]).
//! - A check that cannot run proves nothing. The instance keeps the status that it reports, and every node shows the
//!   obstacle.
//! - A failed check renews no lease. A healthy one does if the registration says so. The leader checks such an
//!   instance itself before its lease expires ([`guard`]).
//! - Only a plain check, which has its own URL, can find an error. The others find an instance degraded.
//! - A named check ([`probe`]) is plain and strict: it also fails if it cannot run. Only it sends a client's
//!   [`headers`].
//!
//! One check needs no node: [`plan`], [`probe`], [`attempt`], [`dial`], [`finding`], [`http`], [`tcp`], [`grpc`],
//! [`verdict`], [`local`]. Then read [`share`], [`schedule`], [`follow`], [`named`], [`overdue`], [`guard`]. Protocols
//! use the same rules to read documents ([`fetch`]) and to resolve names ([`hosts`]). One named check also keeps a
//! registration current: [`source`].

mod fetch;
mod follow;
mod guard;
mod hosts;
mod named;
mod overdue;
mod schedule;
mod share;
mod source;

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rollcall_api::{CheckInfo, CheckObstacle, CheckResult, HealthCheck};
pub use rollcall_check::addresses::{Network, NetworkError};
use rollcall_check::dial::{Authorities, DialLimits, Dialer};
use rollcall_check::finding::{self, Finding, Obstacle};
use rollcall_check::plan::{self, Plan};
pub use rollcall_check::{
    CheckConfig, Connector, FetchError, HeaderError, INTERVAL_MS_MAX, INTERVAL_MS_MIN, Probe, ProbeHeaders,
    ProbeMethod, RequestError, THRESHOLD_MAX, TIMEOUT_MS_MAX, TIMEOUT_MS_MIN, TargetError, check_plain_url,
    check_server_name, check_target, default_type, interval_ms,
};
use rollcall_check::{attempt, verdict};
use rollcall_net::files::FileBudget;
use rollcall_net::log_limit::LogLimiter;
use rollcall_net::tls;
use rollcall_registry::{
    CheckScope, ClusterTime, Command, Instance, InstanceId, LeaseId, LeaseSet, Outcome, Subject, TenantChecks,
    TenantId, Verdict,
};
use rollcall_replica::{Replica, SubmitError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::history::HistoryCursor;
use crate::metrics::{CheckLabels, CheckMetrics};
use crate::node::Node;
use crate::time::{rfc3339, wall};
use guard::Guard;
use hosts::Hosts;
use schedule::{Job, Origin, Schedule, TICK_MS};
use share::{ProberTracker, Probers};
use source::Follower;
pub use source::{Source, SourceReader};

/// This is 2,000 checks a second. It limits how hard clients can make a node hit other servers.
const STARTS_PER_TICK_MAX: usize = 200;

/// How often to read which nodes are alive, and the tenants' settings.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// How many instances or changes to read under one lock.
const READ_BATCH: usize = 512;

/// A late verdict or renewal is useless, because the next check brings a new result.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Limits on verdicts to remove because nothing asks for these checks any more.
const REMOVALS_PER_TICK_MAX: usize = 32;
const REMOVALS_MAX: usize = 10_000;

/// When to scan the registry again after a removal failed, or after room for more targets appeared.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Checks that start later than this count as late.
const LATE_TICKS: u64 = 1_000 / TICK_MS;

impl Node {
    /// Why this node may not make the check of this registration, as far as it knows before any connection. `url` is
    /// that of the instance. The text names the setting that forbids the check. It repeats the URL as sent, but not
    /// the address behind it. None if the node may make the check, or if only a DNS query could tell.
    pub fn check_obstacle(&self, health_check: &HealthCheck, url: &str) -> Option<String> {
        plan::obstacle(&self.config().checks, health_check, url)
    }

    /// As [`Self::check_obstacle`], for a named check. The text repeats only the host.
    pub fn probe_obstacle(&self, probe: &Probe, headers: &ProbeHeaders) -> Option<String> {
        plan::probe_obstacle(&self.config().checks, probe, headers)
    }
}

/// Checks this node's share of the instances. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Checker(Arc<Shared>);

struct Shared {
    replica: Replica,
    enabled: bool,
    dialer: Dialer,
    hosts: Hosts,
    /// The nodes that share the checks.
    probers: RwLock<Probers>,
    /// Whether this node follows the log. Otherwise it must not check.
    is_ready: AtomicBool,
    schedule: Mutex<Schedule>,
    /// In progress at once.
    checks_max: usize,
    permits: Arc<Semaphore>,
    /// For documents that clients ask the node to fetch.
    fetches: Semaphore,
    fetch_log: LogLimiter,
    follower: OnceLock<Follower>,
    metrics: CheckMetrics,
    /// Whether some obsolete verdicts are left.
    must_retry_removals: AtomicBool,
    started_at: Instant,
    /// By the wall clock, so that the ticks of all nodes have about the same numbers.
    first_tick: u64,
}

/// How far the schedule follows the registry.
struct Progress {
    /// None if the whole registry must be scanned.
    position: Option<HistoryCursor>,
    probers: Probers,
    /// The tenants' settings for checks.
    tenants: Vec<(TenantId, TenantChecks)>,
    settings_read_at: Instant,
    /// The machines as last read.
    machines: HashSet<(TenantId, Box<str>)>,
    machines_fingerprint: Option<u128>,
    /// These remove the verdicts of checks that no longer run.
    removals: VecDeque<Command>,
    retry_at: Option<Instant>,
    is_full: bool,
}

impl Progress {
    fn setting(&self, tenant: &TenantId) -> Option<TenantChecks> {
        self.tenants.binary_search_by(|(known, _)| known.cmp(tenant)).ok().map(|index| self.tenants[index].1)
    }
}

fn key_of(instance: &Instance) -> (TenantId, Subject) {
    let (tenant, id) = instance.key();
    (tenant, Subject::Instance(id))
}

impl Checker {
    pub(crate) fn new(replica: Replica, config: CheckConfig, files: FileBudget, metrics: CheckMetrics) -> Self {
        let CheckConfig { enabled, allowed, ca } = config;
        if enabled {
            // Until the guard knows the leases.
            replica.limit_expiry(ClusterTime(0));
        }
        let ca = ca.map(|ca| -> Authorities {
            Arc::new(move || {
                tls::authorities(&ca).inspect_err(|error| tracing::warn!(%error, "cannot read check_ca")).ok()
            })
        });
        let limits = DialLimits { lookups: files.lookups, further_attempts: files.further_attempts };
        Self(Arc::new(Shared {
            replica,
            enabled,
            dialer: Dialer::new(&allowed, ca, limits),
            hosts: Hosts::new(),
            probers: RwLock::new(Arc::new([])),
            is_ready: AtomicBool::new(false),
            schedule: Mutex::new(Schedule::new(files.checks)),
            checks_max: files.checks,
            permits: Arc::new(Semaphore::new(files.checks)),
            fetches: Semaphore::new(files.fetches),
            fetch_log: LogLimiter::default(),
            follower: OnceLock::new(),
            metrics,
            must_retry_removals: AtomicBool::new(false),
            started_at: Instant::now(),
            first_tick: wall().0 / TICK_MS,
        }))
    }

    /// Which node checks an instance, and why checks cannot run. If this node checks it, also the last result. None
    /// if no known node checks it. Without a name, this is about the check of the registration, or else the first one.
    pub(crate) fn info(
        &self,
        instance: &Instance,
        tenant: Option<TenantChecks>,
        name: Option<&str>,
    ) -> Option<CheckInfo> {
        let plan = self.0.plan(instance, tenant).filter(|_| name.is_none()).or_else(|| {
            let mut checks = instance.rare.checks().iter().filter(|check| name.is_none_or(|name| name == check.id()));
            checks.find_map(|check| named::plan(check, ProbeHeaders::default()))
        });
        let plan = plan.filter(|_| self.0.may_check(tenant) && self.0.is_ready.load(Ordering::Relaxed))?;
        let probers = self.0.probers.read().clone();
        let prober = share::prober(&probers, &instance.tenant, instance.id())?;
        let current = instance.rare.observed().map(|observed| (observed.verdict, rfc3339(observed.since)));
        let (mut blocked, mut latest) = (current.filter(|(verdict, _)| verdict.is_obstacle()), None);
        if prober.node_id == self.0.replica.node_id() {
            let (schedule, key) = (self.0.schedule.lock(), key_of(instance));
            // This node may know of an obstacle that is not in the log yet.
            let own = || schedule.obstacle(&key, instance.lease).map(|(since, verdict)| (verdict, rfc3339(since)));
            blocked = blocked.or_else(own);
            latest = schedule.latest(&key, instance.lease, name);
        }
        let obstacle = blocked.filter(|_| plan.rigor != plan::Rigor::Strict).and_then(|(verdict, since)| {
            let (code, detail) = (verdict.as_str().to_owned(), finding::explain(verdict)?.to_owned());
            Some(CheckObstacle { code, detail, since })
        });
        Some(CheckInfo {
            check_type: plan.check_type,
            interval_ms: plan.interval_ms,
            prober: prober.node_id,
            prober_address: prober.api_address.to_string(),
            obstacle,
            latest,
        })
    }

    /// The results of this node's last checks of an instance, newest first.
    pub(crate) fn results(
        &self,
        (tenant, id): (TenantId, InstanceId),
        lease: LeaseId,
        name: Option<&str>,
    ) -> Vec<CheckResult> {
        self.0.schedule.lock().results(&(tenant, Subject::Instance(id)), lease, name)
    }

    /// Guards the leases that checks renew until `stop`. Without this, the node expires no lease.
    pub(crate) async fn guard_leases(self, stop: CancellationToken) {
        if !self.0.enabled {
            return;
        }
        loop {
            let guard = AbortOnDropHandle::new(tokio::spawn(Guard::new(self.0.clone()).run()));
            let Some(Err(error)) = stop.run_until_cancelled(guard).await else { return };
            tracing::error!(%error, "a bug ended the guard of leases, which starts again");
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }

    /// Runs until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let Self(shared) = self;
        tokio::select! {
            () = stop.cancelled() => {}
            () = shared.run_checks() => {}
        }
    }
}

impl Shared {
    fn now(&self) -> u64 {
        self.first_tick + u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX) / TICK_MS
    }

    fn may_check(&self, tenant: Option<TenantChecks>) -> bool {
        self.enabled && tenant.is_none_or(|tenant| tenant.scope != CheckScope::Nobody)
    }

    fn plan(&self, instance: &Instance, tenant: Option<TenantChecks>) -> Option<Plan> {
        if self.enabled { Plan::for_instance(instance, tenant) } else { None }
    }

    async fn run_checks(self: Arc<Self>) {
        let _update_task = AbortOnDropHandle::new(tokio::spawn(self.clone().update_probers()));
        let mut progress = Progress {
            position: None,
            probers: Arc::new([]),
            tenants: Vec::new(),
            settings_read_at: Instant::now(),
            machines: HashSet::new(),
            machines_fingerprint: None,
            removals: VecDeque::new(),
            retry_at: None,
            is_full: false,
        };
        let mut jobs = JoinSet::new();
        let mut ticks = tokio::time::interval(Duration::from_millis(TICK_MS));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            while let Some(ended) = jobs.try_join_next() {
                if let Err(error) = ended {
                    tracing::error!(%error, "a bug ended a check");
                }
            }
            // A node that does not follow the log knows neither which instances to check nor whether a verdict is
            // new.
            if !self.is_ready.load(Ordering::Relaxed) {
                continue;
            }
            self.sync(&mut progress).await;
            for command in progress.removals.drain(..progress.removals.len().min(REMOVALS_PER_TICK_MAX)) {
                jobs.spawn(self.clone().remove_verdict(command));
            }
            let now = self.now();
            for _ in 0..STARTS_PER_TICK_MAX {
                let Ok(permit) = self.permits.clone().try_acquire_owned() else { break };
                let Some(job) = self.schedule.lock().begin(now) else { break };
                jobs.spawn(self.clone().check(job, permit));
            }
        }
    }

    /// Keeps the list of live nodes up to date.
    async fn update_probers(self: Arc<Self>) {
        let mut tracker = ProberTracker::default();
        let mut ticks = tokio::time::interval(REFRESH_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let probers = tracker.update(&self.replica.status().await);
            if *self.probers.read() != probers {
                tracing::debug!(?probers, "the nodes that share the checks have changed");
                *self.probers.write() = probers;
            }
            let is_ready = self.replica.can_work();
            self.is_ready.store(is_ready, Ordering::Relaxed);
        }
    }

    /// Removes a verdict that no check will update.
    async fn remove_verdict(self: Arc<Self>, command: Command) {
        // The registry refuses this if the instance has left or registered again. Then no verdict is left either.
        if self.submit(command).await.is_err() {
            self.must_retry_removals.store(true, Ordering::Relaxed);
        }
    }

    async fn submit(&self, command: Command) -> Result<(), SubmitError> {
        let submitted = self.replica.submit(command, Instant::now() + SUBMIT_TIMEOUT).await;
        let applied = submitted
            .inspect_err(|error| tracing::debug!(%error, "cannot write the result of a check to the log"))?;
        if let Outcome::Refused(refusal) = &applied.outcome {
            tracing::debug!(%refusal, "the checked instance has changed or left");
        }
        Ok(())
    }

    /// Runs one check and counts it.
    async fn perform(&self, tenant: &TenantId, plan: &Plan) -> Result<Finding, Obstacle> {
        self.count(plan, attempt::run(&self.dialer, tenant, plan).await)
    }

    fn count(&self, plan: &Plan, found: Result<Finding, Obstacle>) -> Result<Finding, Obstacle> {
        let result = found.as_ref().map_or(Verdict::Error, |finding| finding.result);
        // In metrics, `error` has always meant that a check could not run.
        let label = if found.is_ok() && result == Verdict::Error { "failed" } else { result.as_str() };
        let labels = CheckLabels { kind: plan.check_type.as_str(), result: label };
        self.metrics.checks.get_or_create(&labels).inc();
        found
    }

    /// Runs one check and records its result.
    async fn check(self: Arc<Self>, job: Job, permit: OwnedSemaphorePermit) {
        if job.late > LATE_TICKS {
            self.metrics.late.inc();
        }
        self.metrics.in_work.inc();
        let found = match self.source_of(&job) {
            // Boxed, because the tasks of all other checks would reserve space for it too.
            Some((instance, spec)) => self.count(&job.plan, Box::pin(self.follow_source(&instance, spec)).await),
            None => self.perform(&job.key.0, &job.plan).await,
        };
        self.metrics.in_work.dec();
        drop(permit);
        let result = found.as_ref().map_or(Verdict::Error, |finding| finding.result);
        let obstacle = found.as_ref().err().copied();
        let found = found.or_else(|obstacle| attempt::judge_obstacle(&job.plan, obstacle));
        let recorded = self.schedule.lock().record(&job, found, wall());
        if let (Some(recorded), &Origin::Registration(lease)) = (recorded, &job.origin) {
            if job.plan.renews_after(result) {
                let leases = LeaseSet::new(vec![lease]);
                let _ = self.submit(Command::Renew { tenant: job.key.0.clone(), leases, by: None }).await;
            }
            self.propose_verdict(&job, lease, &recorded.streak, obstacle).await;
        } else if let (Some(recorded), Ok(finding)) = (recorded, found) {
            self.propose_state(&job, &finding, recorded, obstacle).await;
        }
        self.schedule.lock().end(&job, self.now());
    }

    /// Proposes another verdict if the results contradict the current one.
    async fn propose_verdict(&self, job: &Job, lease: LeaseId, streak: &verdict::Streak, obstacle: Option<Obstacle>) {
        let (tenant, Subject::Instance(id)) = &*job.key else { return };
        let current = self.replica.registry().read(|state| state.get(tenant, id)).map(|view| view.instance);
        let Some(instance) = current.filter(|instance| instance.lease == lease) else { return };
        let current = instance.rare.observed().map(|observed| observed.verdict);
        let Some(verdict) = streak.verdict(current, job.plan.needed) else { return };
        let observe = Command::Observe { tenant: tenant.clone(), id: id.clone(), lease, verdict };
        let submitted = match self.submit(observe).await {
            // Older nodes cannot read obstacles. But the previous verdict no longer applies, so it is removed.
            Err(SubmitError::FeatureLevel { .. }) if current.is_some() => {
                let (tenant, id) = instance.key();
                self.submit(Command::ForgetObserved { tenant, id, lease }).await
            }
            submitted => submitted,
        };
        if submitted.is_err() {
            return;
        }
        self.metrics.verdicts.inc();
        let (before, obstacle) = (current.map(Verdict::as_str), obstacle.map(Obstacle::reason));
        tracing::info!(%tenant, %id, %verdict, before, obstacle, "checks changed a verdict");
    }
}

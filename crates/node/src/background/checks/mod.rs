//! Health checks that nodes make, for instances whose registration or tenant asks for them.
//!
//! `rollcall_check` runs a check and has all rules. This module gives it the registry, the peers and the time.
//!
//! Each node has a [`share`] of the checks, which [`follow`] takes from the registry. [`drive`] runs them, and [`report`]
//! shows them. Protocols use the same rules to read documents ([`fetch`]) and to resolve names ([`hosts`]). One named
//! check also keeps a registration current: [`source`]. [`name_servers`] warns if look-ups fail.

mod drive;
mod fetch;
mod follow;
mod hosts;
mod name_servers;
mod report;
mod share;
mod source;

use crate::write::has_finished_upgrade;
use rollcall_registry::health::checks::SOURCE_CHECK;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
pub use report::InstanceDetails;
use rollcall_api::HealthCheck;
pub use rollcall_check::addresses::{Network, NetworkError};
use rollcall_check::cluster::{Ms, Prober};
use rollcall_check::dial::{Authorities, DialLimits, Dialer};
use rollcall_check::plan;
pub use rollcall_check::{
    CheckConfig, Connector, FetchError, HeaderError, INTERVAL_MS_MAX, INTERVAL_MS_MIN, Probe, ProbeHeaders,
    ProbeMethod, RequestError, THRESHOLD_MAX, TIMEOUT_MS_MAX, TIMEOUT_MS_MIN, TargetError, check_plain_url,
    check_server_name, check_target, default_type, interval_ms,
};
use rollcall_names::NameServerTrouble;
use rollcall_net::files::FileBudget;
use rollcall_net::log_limit::LogLimiter;
use rollcall_net::tls;
use rollcall_registry::{CheckScope, CheckState, Command, FEATURE_LEVEL_MIN, NewCheck, Outcome, TenantChecks};
use rollcall_replica::{Replica, SubmitError};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::background::metrics::CheckMetrics;
use crate::caller::Caller;
use crate::node::Node;
use crate::time::wall;
pub use fetch::Reading;
use hosts::Hosts;
use share::Probers;
use source::Follower;
pub use source::{Source, SourceReader};

/// How often to read which nodes are alive, and the tenants' settings.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

const TICK: Duration = Duration::from_millis(rollcall_check::cluster::TICK_MS);

/// How many instances or changes to read under one lock.
const READ_BATCH: usize = 512;

/// A late verdict or renewal is useless, because the next check brings a new result.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Why this node may not make the check of this registration, as far as it knows before any connection. `url` is
    /// that of the instance. The text names the setting that forbids the check. It repeats the URL as sent, but not
    /// the address behind it. None if the node may make the check, or if only a DNS query could tell.
    pub fn check_obstacle(&self, health_check: &HealthCheck, url: &str) -> Option<String> {
        plan::obstacle(&self.cluster_checks(), health_check, url)
    }

    /// While checks are off, a new one does not count either.
    pub(crate) fn switch_off_if_needed(&self, by: &Caller, checks: &mut [NewCheck]) {
        let by_nodes = checks.iter_mut().filter(|check| check.definition.is_run_by_nodes());
        let is_off = || !self.cluster_checks().enabled || !allows_checks(self.read(by, |view| view.checks()));
        for check in by_nodes.filter(|_| is_off()) {
            let (state, output) = self.running(by).checker.0.result_while_off(&check.definition.id);
            (check.first, check.output) = (state, output.into());
        }
    }

    /// A node whose checks are off leaves them to the others.
    fn cluster_checks(&self) -> CheckConfig {
        let own = self.config().checks.clone();
        let by_others = || self.try_running().is_ok_and(|it| it.checker.0.prober.lock().has_checks_on());
        CheckConfig { enabled: own.enabled || by_others(), ..own }
    }

    /// As [`Self::check_obstacle`], for a named check. The text repeats only the host.
    pub fn probe_obstacle(&self, probe: &Probe, headers: &ProbeHeaders) -> Option<String> {
        plan::probe_obstacle(&self.cluster_checks(), probe, headers)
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
    name_servers: Mutex<Option<NameServerTrouble>>,
    /// The nodes that share the checks.
    probers: RwLock<Probers>,
    /// No code reads the registry while it has this lock.
    prober: Mutex<Prober>,
    connections_max: usize,
    /// For documents that clients ask the node to fetch.
    fetches: fetch::Fetches,
    fetch_log: LogLimiter,
    follower: OnceLock<Follower>,
    metrics: CheckMetrics,
    /// Whether some obsolete verdicts are left.
    must_retry_removals: AtomicBool,
    started_at: Instant,
    /// The same moment by the wall clock.
    started_at_ms: Ms,
}

impl Checker {
    pub(crate) fn new(replica: Replica, config: CheckConfig, files: FileBudget, metrics: CheckMetrics) -> Self {
        let CheckConfig { enabled, allowed, ca } = config;
        let ca = ca.map(|ca| -> Authorities {
            Arc::new(move || {
                tls::authorities(&ca).inspect_err(|error| tracing::warn!(%error, "cannot read check_ca")).ok()
            })
        });
        let limits = DialLimits { lookups: files.lookups, further_attempts: files.further_attempts };
        Self(Arc::new(Shared {
            prober: Mutex::new(Prober::new(replica.node_id(), enabled, files.checks)),
            connections_max: files.checks,
            replica,
            enabled,
            dialer: Dialer::new(&allowed, ca, limits),
            hosts: Hosts::new(),
            name_servers: Mutex::default(),
            probers: RwLock::new(Arc::new([])),
            fetches: fetch::Fetches::new(files.fetches),
            fetch_log: LogLimiter::default(),
            follower: OnceLock::new(),
            metrics,
            must_retry_removals: AtomicBool::new(false),
            started_at: Instant::now(),
            started_at_ms: wall().0,
        }))
    }

    /// Runs until `stop`. Each part has its own task, so that a long scan does not look like a frozen node.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let members = keep_running(|| self.0.clone().follow_members());
        let (registry, checks) =
            (keep_running(|| self.0.clone().follow_registry()), keep_running(|| self.0.clone().drive()));
        let removals = keep_running(|| self.0.clone().suspend_removals());
        let sources = keep_running(|| self.0.clone().tidy_sources());
        let names = keep_running(|| self.0.clone().watch_name_servers());
        stop.run_until_cancelled(async { tokio::join!(members, registry, checks, removals, sources, names) }).await;
    }
}

async fn keep_running<F: Future<Output = ()> + Send + 'static>(task: impl Fn() -> F) {
    while let Err(error) = AbortOnDropHandle::new(tokio::spawn(task())).await {
        tracing::error!(%error, "a bug ended a task of the checks, which starts again");
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

fn ticks(period: Duration) -> Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

fn allows_checks(tenant: Option<TenantChecks>) -> bool {
    tenant.is_none_or(|tenant| tenant.scope != CheckScope::Nobody)
}

impl Shared {
    /// Reads the clock under the lock, so that the prober's time never goes back.
    fn with_prober<T>(&self, act: impl FnOnce(&mut Prober, Ms) -> T) -> T {
        let mut prober = self.prober.lock();
        act(&mut prober, self.started_at_ms + self.started_at.elapsed().as_millis() as Ms)
    }

    /// Whether this node follows the log, may write to it, and knows the members. An ordinary failover does not interrupt
    /// that.
    fn is_current(&self) -> bool {
        let may_write = self.replica.feature_level() >= FEATURE_LEVEL_MIN;
        may_write && !self.replica.is_leaderless() && !self.probers.read().is_empty()
    }

    /// The state and the output of a named check while checks are off.
    fn result_while_off(&self, id: &str) -> (CheckState, &'static str) {
        // A source keeps its check across registrations only while that passes.
        if id == SOURCE_CHECK {
            return (CheckState::Passing, "");
        }
        // The previous release has no state that does not count, so this begins with the end of the upgrade.
        let state = if has_finished_upgrade(&self.replica) { CheckState::NotRun } else { CheckState::Unchecked };
        (state, "the nodes do not run this check: checks are off for the nodes or the tenant")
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
}

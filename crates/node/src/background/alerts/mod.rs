//! Sends one alert for each change in the condition of an instance or a service, to the log and to the tenant's targets.
//!
//! The leader sends the alerts. The tenant's settings record how far each target has received them. A new leader
//! derives from the history which alerts were sent up to there. So a change of leader drops no alert that the history
//! still has. It repeats the alerts since the last record.
//!
//! Read in this order: [`condition`], [`tracker`], [`successors`], [`downs`], [`services`], [`log_limit`], [`source`],
//! [`message`], [`alertmanager`], [`webhook_client`], [`webhook_sender`], [`target_queue`], [`batch`],
//! [`deliveries`], [`problems`].

mod alertmanager;
mod batch;
mod condition;
mod deliveries;
mod downs;
mod log;
mod log_limit;
pub(crate) mod message;
mod problems;
mod services;
mod source;
mod successors;
mod target_queue;
#[cfg(test)]
mod tests;
mod tracker;
mod webhook_client;
mod webhook_sender;

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_registry::{
    AlertProgress, AlertTarget, Command, Down, EndedBy, ProtectionStatus, Revision, ServiceDismissal, SettingChange,
    State, TargetName, TenantId, WallTime,
};
use rollcall_replica::Replica;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use batch::{Batch, replay_older};
use condition::ConditionChange;
pub(crate) use condition::InstanceCondition;
pub(crate) use deliveries::Deliveries;
pub use deliveries::Delivery;
use downs::Downs;
use log::{log, log_unnamed};
use log_limit::LogLimit;
use message::Notice;
pub use problems::{Problem, Problems};
use services::ServiceAlerts;
pub(crate) use source::AlertSource;
use target_queue::{TargetQueue, next_protection_phase};
use tracker::{EXPIRED_MEMORY_MS, Ending, Tracker};
pub(crate) use webhook_client::WebhookClient;
pub use webhook_client::{AlertUrlError, WebhookError};
use webhook_sender::NamedTarget;

use crate::background::metrics::AlertMetrics;
use crate::node::NodeConfig;
use crate::time::wall;

/// How often to check timers, the leader and the targets.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Most log entries are heartbeats, and there may be thousands in a second. So the leader waits this long before it
/// looks for changes.
const APPLY_PAUSE: Duration = Duration::from_millis(20);

/// How many changes or instances to read under one lock. If the log names all of them, that takes about a millisecond.
const READ_CHANGES_MAX: usize = 256;

/// How often to save a target's position after it received alerts.
const SAVE_INTERVAL: Duration = Duration::from_secs(3);

/// Without alerts, the position is saved after this many changes, long before the history drops them.
const SAVE_CHANGES: u64 = 20_000;

const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The log gets at most one alert about an instance in this time.
const LOG_INTERVAL_MS: u64 = 60_000;

/// The previous leader may not have logged its last changes, so the new one logs them again.
const LOG_OVERLAP_MS: u64 = 3_000;

type Key = (TenantId, TargetName);

/// How often protection has begun, and whether it is in force.
type ProtectionPhase = (u64, bool);

/// Runs until `stop`. Sends alerts only while this node leads.
pub(crate) async fn run(
    replica: Replica,
    config: NodeConfig,
    webhook_client: WebhookClient,
    metrics: AlertMetrics,
    deliveries: Deliveries,
    stop: CancellationToken,
) {
    let mut applied = replica.registry().subscribe();
    let mut dispatcher: Option<Dispatcher> = None;
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            () = wait_for_changes(&mut applied, dispatcher.is_some()) => {}
        }
        let term = replica.leader_term();
        if dispatcher.as_ref().map(|dispatcher| dispatcher.term) != term {
            metrics.targets.set(0);
            deliveries.clear();
            // The next leader sends the alerts that still wait.
            dispatcher = term.map(|term| {
                let source = AlertSource::new(&replica, &config);
                Dispatcher::start(&replica, term, source, webhook_client.clone(), metrics.clone(), deliveries.clone())
            });
        }
        if let Some(dispatcher) = &mut dispatcher {
            dispatcher.update(&replica).await;
        }
    }
    if let Some(dispatcher) = &mut dispatcher {
        dispatcher.save_positions(&replica, true).await;
    }
}

/// Returns after a pause, or earlier at the leader if entries were applied.
async fn wait_for_changes(applied: &mut watch::Receiver<u64>, is_leader: bool) {
    let pause = tokio::time::sleep(CHECK_INTERVAL);
    if !is_leader {
        return pause.await;
    }
    tokio::select! {
        () = pause => {}
        // The channel closes when the node ends.
        changed = applied.changed() => {
            let pause = if changed.is_ok() { APPLY_PAUSE } else { CHECK_INTERVAL };
            tokio::time::sleep(pause).await;
        }
    }
}

/// The time of the changes' stamps, which also advances between changes.
///
/// If a former leader's clock was ahead, the stamps stand still until the other clocks catch up. The intervals
/// between alerts must not wait for that.
#[derive(Debug)]
struct Clock {
    base_ms: u64,
    base_at: Instant,
}

impl Clock {
    fn start() -> Self {
        Self { base_ms: 0, base_at: Instant::now() }
    }

    fn now(&mut self, replica: &Replica) -> u64 {
        let stamped = replica.registry().read(|state| state.wall().0);
        self.read(stamped.max(wall().0), Instant::now())
    }

    fn read(&mut self, wall: u64, now: Instant) -> u64 {
        let passed_ms = now.saturating_duration_since(self.base_at).as_millis();
        let counted = self.base_ms.saturating_add(u64::try_from(passed_ms).unwrap_or(u64::MAX));
        if wall > counted {
            (self.base_ms, self.base_at) = (wall, now);
        }
        counted.max(wall)
    }
}

fn protection_phase(status: &ProtectionStatus) -> ProtectionPhase {
    (status.begun, status.since.is_some())
}

/// The leader's state for alerts.
struct Dispatcher {
    term: u64,
    source: AlertSource,
    webhook_client: WebhookClient,
    metrics: AlertMetrics,
    deliveries: Deliveries,
    queues: BTreeMap<Key, TargetQueue>,
    log_tracker: Tracker,
    log_services: BTreeMap<TenantId, ServiceAlerts>,
    downs: BTreeMap<TenantId, Downs>,
    /// How far earlier leaders have logged.
    logged_before: Revision,
    log_limit: LogLimit,
    /// The last change that was processed for the log.
    logged: Revision,
    /// The last phase of protection in the log, by tenant.
    protection: BTreeMap<TenantId, ProtectionPhase>,
    clock: Clock,
    checked_at: Option<Instant>,
    saved_at: Instant,
}

impl Dispatcher {
    fn start(
        replica: &Replica,
        term: u64,
        source: AlertSource,
        webhook_client: WebhookClient,
        metrics: AlertMetrics,
        deliveries: Deliveries,
    ) -> Self {
        let (logged, protection) = replica.registry().read(|state| {
            let since = state.wall().0.saturating_sub(LOG_OVERLAP_MS);
            let changes = state.changes_after(state.oldest_known()).into_iter().flatten().rev();
            let late = changes.take_while(|change| change.wall.0 >= since).count() as u64;
            let protection =
                state.protection_statuses().map(|(tenant, status)| (tenant.clone(), protection_phase(&status)));
            (Revision(state.revision().0 - late), protection.collect())
        });
        Self {
            term,
            source,
            webhook_client,
            metrics,
            deliveries,
            queues: BTreeMap::new(),
            log_tracker: Tracker::new(LOG_INTERVAL_MS, EXPIRED_MEMORY_MS),
            log_services: BTreeMap::new(),
            downs: BTreeMap::new(),
            logged_before: logged,
            log_limit: LogLimit::default(),
            logged,
            protection,
            clock: Clock::start(),
            checked_at: None,
            saved_at: Instant::now(),
        }
    }

    async fn update(&mut self, replica: &Replica) {
        let is_first = self.checked_at.is_none();
        if self.checked_at.is_none_or(|checked_at| checked_at.elapsed() >= CHECK_INTERVAL) {
            self.checked_at = Some(Instant::now());
            let added = self.update_targets(replica);
            self.replay_history(replica, &added, is_first).await;
            self.add_existing_problems(replica).await;
            self.push_due(replica);
        }
        while self.process_changes(replica) {
            // Lets other tasks run.
            tokio::task::yield_now().await;
        }
        if self.saved_at.elapsed() >= SAVE_INTERVAL {
            self.saved_at = Instant::now();
            self.save_positions(replica, false).await;
        }
    }

    /// Reads the targets from the tenants' settings. Returns the new ones.
    fn update_targets(&mut self, replica: &Replica) -> Vec<Key> {
        let targets: BTreeMap<Key, (AlertTarget, AlertProgress)> = replica.registry().read(|state| {
            let settings = state.tenant_settings();
            let each = settings
                .tenants_with_targets()
                .flat_map(|tenant| settings.targets(tenant).map(move |row| (tenant, row)));
            each.map(|(tenant, (name, target, saved))| ((tenant.clone(), name.clone()), (target.clone(), saved)))
                .collect()
        });
        self.queues.retain(|key, queue| targets.get(key).is_some_and(|(target, _)| *target == queue.target));
        let mut added = Vec::new();
        for (key, (target, saved)) in targets {
            if self.queues.contains_key(&key) {
                continue;
            }
            let target = NamedTarget { tenant: key.0.clone(), name: key.1.to_string(), target };
            let (webhook_client, metrics) = (self.webhook_client.clone(), self.metrics.clone());
            let queue = TargetQueue::start(target, self.source.clone(), saved, webhook_client, metrics);
            self.queues.insert(key.clone(), queue);
            added.push(key);
        }
        self.metrics.targets.set(self.queues.len() as i64);
        self.deliveries.set(self.queues.iter());
        added
    }

    /// Derives from the history which alerts the new targets have received. `with_log` does the same for the log.
    async fn replay_history(&mut self, replica: &Replica, added: &[Key], with_log: bool) {
        if added.is_empty() && !with_log {
            return;
        }
        let mut at = replica.registry().read(State::oldest_known);
        for key in added {
            if let Some(queue) = self.queues.get_mut(key) {
                replay_older(replica, &key.0, queue, at).await;
            }
        }
        loop {
            let Some(Batch { changes, next, end }) = Batch::read(replica, None, at) else {
                // The history has dropped its oldest changes meanwhile.
                at = replica.registry().read(State::oldest_known);
                continue;
            };
            for change in &changes {
                let tenant = &change.instance.tenant;
                let is_old = |processed: Revision| change.revision <= processed;
                for key in added.iter().filter(|key| key.0 == *tenant) {
                    if let Some(queue) = self.queues.get_mut(key).filter(|queue| is_old(queue.processed)) {
                        queue.replay(change);
                    }
                }
                if with_log && is_old(self.logged) {
                    replay(&mut self.log_tracker, change);
                }
            }
            at = next;
            if next >= end {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Some targets also need the problems that began before the history.
    async fn add_existing_problems(&mut self, replica: &Replica) {
        if !self.queues.iter().any(|((tenant, _), queue)| queue.is_incomplete(tenant)) {
            return;
        }
        let (wall, mut after) = (WallTime(self.clock.now(replica)), None);
        loop {
            let mut batch: Vec<_> = replica
                .registry()
                .read(|state| state.instances_after(after.as_ref()).take(READ_CHANGES_MAX).cloned().collect());
            let Some(last) = batch.last() else { break };
            after = Some(last.key());
            replica.registry().read(|state| batch.retain(|it| state.grace_ends_at(it).is_none_or(|end| end <= wall)));
            for instance in &batch {
                for queue in self.queues.values_mut().filter(|queue| queue.is_incomplete(&instance.tenant)) {
                    queue.add_existing(instance, wall);
                }
            }
            tokio::task::yield_now().await;
        }
        for ((tenant, _), queue) in self.queues.iter_mut().filter(|((tenant, _), queue)| queue.is_incomplete(tenant))
        {
            queue.complete(&replica.registry().read(|state| state.protection_status(tenant)), wall);
        }
    }

    /// Queues and logs the alerts that are due, and those about protection.
    fn push_due(&mut self, replica: &Replica) {
        let now = self.clock.now(replica);
        let is_logged = |dismissal: &&ServiceDismissal| dismissal.revision <= self.logged;
        let dismissals: Vec<_> =
            replica.registry().read(|state| state.dismissals().filter(is_logged).cloned().collect());
        self.log_tracker.dismiss(&dismissals);
        for alert in self.log_tracker.take_due(now, usize::MAX) {
            if alert.ending != Some(Ending::Dismissed) || alert.revision >= self.logged_before {
                log(&alert.instance.tenant, &Notice::Instance(alert.clone()));
            }
        }
        for ((tenant, condition), count) in self.log_limit.take_unnamed(now) {
            log_unnamed(&tenant, condition, count);
        }
        self.log_down_services(replica, WallTime(now));
        let protections: BTreeMap<TenantId, ProtectionStatus> = replica.registry().read(|state| {
            let protections = state.protection_statuses().map(|(tenant, status)| (tenant.clone(), status));
            protections.collect()
        });
        for ((tenant, _), queue) in &mut self.queues {
            push_due(replica, tenant, queue, &mut self.downs, now);
            queue.update_protection(protections.get(tenant).unwrap_or(&ProtectionStatus::default()), now);
        }
        for tenant in self.protection.keys().chain(protections.keys()).cloned().collect::<Vec<_>>() {
            let status = protections.get(&tenant).cloned().unwrap_or_default();
            let logged = self.protection.get(&tenant).copied().unwrap_or_default();
            let Some((phase, begins)) = next_protection_phase(logged, protection_phase(&status)) else { continue };
            let (begun, at) = (phase.0, WallTime(now));
            let notice = match begins {
                true => Notice::ProtectionBegun { begun, at, suspects: status.suspects },
                false => Notice::ProtectionEnded { begun, at },
            };
            log(&tenant, &notice);
            self.protection.insert(tenant, phase);
        }
    }

    fn log_down_services(&mut self, replica: &Replica, now: WallTime) {
        for tenant in
            replica.registry().read(|state| state.tenants_with_downs().into_iter().cloned().collect::<Vec<_>>())
        {
            let new = || ServiceAlerts::new(LOG_INTERVAL_MS, self.logged_before, false);
            self.log_services.entry(tenant).or_insert_with(new);
        }
        self.log_services.retain(|tenant, alerts| {
            let downs = current_downs(replica, tenant, &mut self.downs, now);
            for alert in alerts.take_due(downs, self.logged, now, usize::MAX) {
                log(tenant, &Notice::Service(alert));
            }
            !(downs.list.is_empty() && alerts.is_empty())
        });
        self.downs.retain(|_, downs| !downs.list.is_empty());
    }

    /// Processes the next changes. Returns whether there are more.
    fn process_changes(&mut self, replica: &Replica) -> bool {
        let from = self.logged;
        let Some(shared) = Batch::read(replica, None, from) else {
            self.logged = replica.registry().read(|state| after_loss(state, state.oldest_known(), from));
            return true;
        };
        self.log_changes(&shared);
        let mut slowest = shared.next;
        for ((tenant, _), queue) in self.queues.iter_mut().filter(|(_, queue)| queue.has_room()) {
            // Targets that are up to date share one read. Others continue from their own position.
            if queue.processed == from {
                shared.pass_to(tenant, queue);
            } else if let Some(own) = Batch::read(replica, Some(tenant), queue.processed) {
                own.pass_to(tenant, queue);
            } else {
                let next =
                    |state: &State| after_loss(state, state.history_of(tenant).oldest_known(), queue.processed);
                queue.skip_lost_changes(replica.registry().read(next), wall());
            }
            if queue.has_room() {
                slowest = slowest.min(queue.processed);
            }
        }
        slowest < shared.end
    }

    fn log_changes(&mut self, batch: &Batch) {
        for change in &batch.changes {
            let (tenant, has_alert) = (&change.instance.tenant, || self.log_tracker.knows(&change.instance.key()));
            if let Some(condition) = change.mass_condition()
                && !self.log_limit.allows(tenant, condition, has_alert)
            {
                continue;
            }
            if let Some(alert) = self.log_tracker.apply(change) {
                log(tenant, &Notice::Instance(alert));
            }
        }
        self.logged = batch.next;
    }

    /// Saves how far each target has received alerts.
    async fn save_positions(&mut self, replica: &Replica, ends: bool) {
        let (now, deadline) = (self.clock.now(replica), Instant::now() + SAVE_TIMEOUT);
        for ((tenant, name), queue) in &mut self.queues {
            push_due(replica, tenant, queue, &mut self.downs, now);
            let Some((position, deliveries)) = queue.unsaved_position(SAVE_CHANGES) else { continue };
            let change = SettingChange::AlertProgress { name: name.clone(), told: position };
            let command = Command::ChangeSetting { tenant: tenant.clone(), change, by: None };
            match replica.submit(command, deadline).await {
                Ok(_) => queue.mark_saved(position, deliveries),
                Err(error) => {
                    tracing::debug!(%error, ends, "cannot save how far a target has received alerts");
                    return;
                }
            }
        }
    }
}

fn current_downs<'a>(
    replica: &Replica,
    tenant: &TenantId,
    copies: &'a mut BTreeMap<TenantId, Downs>,
    now: WallTime,
) -> &'a Downs {
    let downs = copies.entry(tenant.clone()).or_default();
    replica.registry().read(|state| downs.update(state, tenant, now));
    downs
}

fn push_due(
    replica: &Replica,
    tenant: &TenantId,
    queue: &mut TargetQueue,
    copies: &mut BTreeMap<TenantId, Downs>,
    now: u64,
) {
    let downs = current_downs(replica, tenant, copies, WallTime(now));
    queue.push_due(downs, replica.registry().read(|state| dismissals_of(state, tenant, &downs.list)), now);
}

/// The last dismissal of each service. Below feature level 10, only a service's failure shows that it was dismissed.
fn dismissals_of(state: &State, tenant: &TenantId, downs: &[Down]) -> Vec<ServiceDismissal> {
    let of_failures = downs.iter().filter_map(|down| {
        let end = down.end.filter(|end| end.by == EndedBy::Dismissal)?;
        let (tenant, service, revision) = (tenant.clone(), down.service().into(), Revision(end.revision.0 - 1));
        Some(ServiceDismissal { tenant, service, revision, at: end.at })
    });
    let all = of_failures.chain(state.dismissals_of(tenant).cloned());
    all.map(|dismissal| (dismissal.service.clone(), dismissal)).collect::<BTreeMap<_, _>>().into_values().collect()
}

/// Applies a change that a previous leader has already processed.
fn replay(tracker: &mut Tracker, change: &ConditionChange) {
    tracker.take_due(change.wall.0, usize::MAX);
    tracker.apply(change);
}

/// Where a reader goes on whose changes after `position` are lost. Either the history has dropped them, or the registry
/// was replaced by an older one.
fn after_loss(state: &State, oldest_known: Revision, position: Revision) -> Revision {
    position.clamp(oldest_known, state.revision())
}

//! Keeps the schedule equal to this node's share of the checks in the registry.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rollcall_check::ProbeHeaders;
use rollcall_check::cluster::{Insertion, TARGETS_MAX, Wanted, observe};
use rollcall_check::plan::Plan;
use rollcall_registry::{Basis, Check, CheckState, Command, FeatureLevel, Instance, Subject, TenantChecks, TenantId};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::share::{self, Probers};
use super::{READ_BATCH, REFRESH_INTERVAL, Shared, TICK, allows_checks, ticks};
use crate::read::history::{self, HistoryCursor};

/// Limits on verdicts to remove because nothing asks for these checks any more.
const REMOVALS_PER_TICK_MAX: usize = 32;
const REMOVALS_MAX: usize = 10_000;

/// When to scan the registry again after a removal failed, or after room for more targets appeared.
const RETRY_AFTER: Duration = Duration::from_secs(10);

const NO_TARGET: &str = "the nodes cannot run this check: a path needs an instance with an http or https url";

/// A check as the registry has it now.
pub(super) struct CurrentCheck {
    pub(super) check: Check,
    pub(super) plan: Option<Plan>,
    /// Whether its tenant has checks on.
    pub(super) is_allowed: bool,
    basis: Basis,
}

/// How far the schedule follows the registry.
struct Progress {
    /// None if the whole registry must be scanned.
    position: Option<HistoryCursor>,
    probers: Probers,
    /// The tenants' settings for checks.
    tenants: Vec<(TenantId, TenantChecks)>,
    /// Whether any node runs checks.
    has_checks_on: bool,
    /// It decides what a check shows while checks are off.
    feature_level: FeatureLevel,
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

impl Shared {
    pub(super) async fn follow_registry(self: Arc<Self>) {
        let mut progress = Progress {
            position: None,
            probers: Arc::new([]),
            tenants: Vec::new(),
            has_checks_on: true,
            feature_level: self.replica.feature_level(),
            settings_read_at: Instant::now(),
            machines: HashSet::new(),
            machines_fingerprint: None,
            removals: VecDeque::new(),
            retry_at: None,
            is_full: false,
        };
        let (mut removals, mut ticks) = (JoinSet::new(), ticks(TICK));
        loop {
            ticks.tick().await;
            while removals.try_join_next().is_some() {}
            if self.is_current() {
                self.sync(&mut progress).await;
                for command in progress.removals.drain(..progress.removals.len().min(REMOVALS_PER_TICK_MAX)) {
                    removals.spawn(self.clone().remove_verdict(command));
                }
            }
        }
    }

    /// Removes a verdict that no check will update.
    async fn remove_verdict(self: Arc<Self>, command: Command) {
        // The registry refuses this if the instance has left or registered again. Then no verdict is left either.
        if self.submit(command).await.is_err() {
            self.must_retry_removals.store(true, Ordering::Relaxed);
        }
    }

    /// Updates the schedule from the registry.
    async fn sync(&self, progress: &mut Progress) {
        let now = Instant::now();
        let probers = self.probers.read().clone();
        if !Arc::ptr_eq(&probers, &progress.probers) {
            (progress.probers, progress.position) = (probers, None);
        }
        let must_retry_removals = self.must_retry_removals.swap(false, Ordering::Relaxed);
        if must_retry_removals || (progress.retry_at.is_none() && self.prober.lock().targets.has_room_again()) {
            progress.retry_at = Some(now + RETRY_AFTER);
        }
        if progress.retry_at.is_some_and(|at| at <= now) {
            (progress.retry_at, progress.position) = (None, None);
        }
        if progress.position.is_none() || now.saturating_duration_since(progress.settings_read_at) >= REFRESH_INTERVAL
        {
            progress.settings_read_at = now;
            let tenants: Vec<_> = self.replica.registry().read(|state| {
                state.tenant_settings().all_checks().map(|(tenant, checks)| (tenant.clone(), checks)).collect()
            });
            let (has_checks_on, level) = (self.prober.lock().has_checks_on(), self.replica.feature_level());
            if std::mem::replace(&mut progress.feature_level, level) != level {
                (progress.position, progress.machines_fingerprint) = (None, None);
            }
            if tenants != progress.tenants || has_checks_on != progress.has_checks_on {
                (progress.tenants, progress.has_checks_on, progress.position) = (tenants, has_checks_on, None);
            }
        }
        let is_synced = match progress.position {
            Some(position) => self.apply_changes(progress, position).await,
            None => false,
        };
        if !is_synced {
            self.scan(progress).await;
        }
        self.sync_machines(progress).await;
        self.metrics.targets.set(i64::try_from(self.prober.lock().targets.count()).unwrap_or(i64::MAX));
    }

    /// Applies the latest changes. Returns false if the history no longer has them.
    async fn apply_changes(&self, progress: &mut Progress, mut cursor: HistoryCursor) -> bool {
        loop {
            let has_targets = self.prober.lock().targets.count() > 0;
            let (mut changes, revision) = (Vec::new(), cursor.revision);
            let reached = self.replica.registry().read(|state| {
                cursor.advance(state, READ_BATCH, |change| {
                    let (instance, is_gone) = (change.instance(), change.after.is_none());
                    // Usually there are no checks, and a mass expiry removes very many instances. Then a removal only
                    // matters if one of these changes may have added the instance to the schedule.
                    if !change.is_load_only() && (has_targets || !is_gone || instance.revision > revision) {
                        changes.push((instance.clone(), is_gone));
                    }
                })
            });
            for (instance, is_gone) in changes {
                if is_gone {
                    self.remove_target(&instance);
                } else {
                    self.update_target(progress, &instance);
                }
            }
            progress.position = Some(cursor);
            match reached {
                history::Progress::CaughtUp => return true,
                history::Progress::More => tokio::task::yield_now().await,
                history::Progress::Lost => return false,
            }
        }
    }

    /// Updates the schedule from the whole registry.
    async fn scan(&self, progress: &mut Progress) {
        progress.is_full = false;
        progress.removals.clear();
        self.prober.lock().targets.begin_scan();
        progress.position = Some(self.visit_instances(|instance| self.update_target(progress, instance)).await);
        progress.machines_fingerprint = None;
        self.sync_machines(progress).await;
        self.prober.lock().targets.end_scan();
    }

    /// Reads the whole registry in parts. The caller must then apply the changes after the returned cursor.
    async fn visit_instances(&self, mut visit: impl FnMut(&Arc<Instance>)) -> HistoryCursor {
        let registry = self.replica.registry();
        let (cursor, mut after) = (registry.read(HistoryCursor::at_end), None);
        loop {
            let piece: Vec<_> =
                registry.read(|state| state.instances_after(after.as_ref()).take(READ_BATCH).cloned().collect());
            let Some(last) = piece.last() else { return cursor };
            after = Some(last.key());
            piece.iter().for_each(&mut visit);
            tokio::task::yield_now().await;
        }
    }

    /// Whether the instance or machine of this name is in this node's share.
    fn is_own(&self, progress: &Progress, tenant: &TenantId, name: &str) -> bool {
        let prober = share::prober(&progress.probers, tenant, name);
        prober.is_some_and(|prober| prober.node_id == self.replica.node_id())
    }

    /// Adds the checks of an instance to the schedule, or removes them.
    fn update_target(&self, progress: &mut Progress, instance: &Instance) {
        if !self.is_own(progress, &instance.tenant, instance.id()) {
            return self.remove_target(instance);
        }
        let is_asked = Plan::for_instance(instance, progress.setting(&instance.tenant)).is_some();
        if !is_asked && instance.rare.checks().is_empty() {
            return self.remove_target(instance);
        }
        let (key, unnamed) = (key_of(instance), instance.unnamed_check());
        let wanted = self.wanted(progress, &key, [&unnamed].into_iter().chain(instance.rare.named_checks()));
        self.set_targets(progress, key, wanted.into_iter().map(|it| it.awaiting(instance)).collect());
    }

    /// Reads all at one moment, because a new secret must not go to an old URL.
    pub(super) fn current_check(&self, (tenant, subject): &(TenantId, Subject), id: &str) -> Option<CurrentCheck> {
        let (check, basis, instance, headers, setting) = self.replica.registry().read(|state| {
            let check = state.check(tenant, subject, id)?;
            let (_, basis) = state.last_result(tenant, subject, &check);
            let instance = if let Subject::Instance(id) = subject { state.named(tenant, id, None) } else { None };
            let headers = state.check_secret(tenant, subject, id).map(|it| ProbeHeaders::from_text(it.expose()));
            Some((check, basis, instance.cloned(), headers, state.tenant_settings().checks(tenant)))
        })?;
        let plan = Plan::of(&check, instance.as_deref(), setting, headers.unwrap_or_default());
        Some(CurrentCheck { check, plan, is_allowed: allows_checks(setting), basis })
    }

    /// The checks to schedule for an instance or machine of this node's share. The others lose their last result,
    /// which would otherwise judge the instance for ever (P16).
    fn wanted<'a>(
        &self,
        progress: &mut Progress,
        key: &(TenantId, Subject),
        checks: impl Iterator<Item = &'a Check>,
    ) -> Vec<Wanted> {
        let mut wanted = Vec::new();
        // `checks` may be from the history.
        let by_nodes = checks.filter(|check| check.definition.is_run_by_nodes());
        for CurrentCheck { check, plan, is_allowed, basis } in
            by_nodes.filter_map(|it| self.current_check(key, it.id()))
        {
            let is_on = is_allowed && progress.has_checks_on;
            let (state, output) = match plan {
                Some(plan) if is_on => {
                    wanted.push(Wanted::new(&check, plan));
                    continue;
                }
                _ if check.is_unnamed() => (CheckState::NotRun, ""),
                None if is_on => (CheckState::Unchecked, NO_TARGET),
                _ => self.result_while_off(check.id()),
            };
            if check.is_changed_by(state, output) || basis != Basis::Answer {
                self.queue_removal(progress, observe(key, &check, state, output));
            }
        }
        wanted
    }

    /// Updates the schedule if a machine has changed. The history does not have these changes.
    async fn sync_machines(&self, progress: &mut Progress) {
        let changed = self.replica.registry().read(|state| {
            let fingerprint = state.machines_fingerprint();
            (progress.machines_fingerprint.replace(fingerprint) != Some(fingerprint))
                .then(|| state.machines().map(|machine| (machine.tenant.clone(), machine.name.clone())).collect())
        });
        let Some(current) = changed else { return };
        let mut machines = std::mem::replace(&mut progress.machines, current);
        machines.extend(progress.machines.iter().cloned());
        for (n, (tenant, name)) in (1..).zip(machines) {
            let is_own = self.is_own(progress, &tenant, &name);
            let checks = self.replica.registry().read(|state| {
                state.machine(&tenant, &name).filter(|_| is_own).map(|machine| machine.checks().to_vec())
            });
            let key = (tenant, Subject::Machine(name));
            let wanted = self.wanted(progress, &key, checks.iter().flatten());
            self.set_targets(progress, key, wanted);
            if n % READ_BATCH == 0 {
                tokio::task::yield_now().await;
            }
        }
    }

    fn set_targets(&self, progress: &mut Progress, key: (TenantId, Subject), wanted: Vec<Wanted>) {
        if self.with_prober(|prober, now| prober.targets.set(key, wanted, now)) == Insertion::Full {
            self.metrics.refused.inc();
            if !std::mem::replace(&mut progress.is_full, true) {
                tracing::warn!(
                    max = TARGETS_MAX,
                    "this node has its maximum of checks, and leaves out some of the tenant with the most"
                );
            }
        }
    }

    fn queue_removal(&self, progress: &mut Progress, command: Command) {
        if progress.removals.len() < REMOVALS_MAX {
            progress.removals.push_back(command);
        } else {
            self.must_retry_removals.store(true, Ordering::Relaxed);
        }
    }

    fn remove_target(&self, instance: &Instance) {
        let targets = &mut self.prober.lock().targets;
        // Every node comes here for every registration that it does not check, and a key is a copy of the id.
        if targets.count() > 0 {
            targets.remove(&key_of(instance));
        }
    }
}

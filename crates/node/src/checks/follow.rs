//! Keeps the schedule equal to this node's share of the checks in the registry.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rollcall_registry::{Command, Instance, Subject, TenantId};
use tokio::time::Instant;

use super::schedule::{self, Insertion, Origin, Wanted};
use super::{Progress, READ_BATCH, REFRESH_INTERVAL, REMOVALS_MAX, RETRY_AFTER, Shared, key_of, share};
use crate::history::{self, HistoryCursor};

impl Shared {
    /// Updates the schedule from the registry.
    pub(super) async fn sync(&self, progress: &mut Progress) {
        let now = Instant::now();
        let probers = self.probers.read().clone();
        if !Arc::ptr_eq(&probers, &progress.probers) {
            (progress.probers, progress.position) = (probers, None);
        }
        let must_retry_removals = self.must_retry_removals.swap(false, Ordering::Relaxed);
        if must_retry_removals || (progress.retry_at.is_none() && self.schedule.lock().has_room_again()) {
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
            if tenants != progress.tenants {
                (progress.tenants, progress.position) = (tenants, None);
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
        self.metrics.targets.set(i64::try_from(self.schedule.lock().len()).unwrap_or(i64::MAX));
    }

    /// Applies the latest changes. Returns false if the history no longer has them.
    async fn apply_changes(&self, progress: &mut Progress, mut cursor: HistoryCursor) -> bool {
        loop {
            let has_targets = self.schedule.lock().len() > 0;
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
        self.schedule.lock().begin_scan();
        progress.position = Some(self.visit_instances(|instance| self.update_target(progress, instance)).await);
        progress.machines_fingerprint = None;
        self.sync_machines(progress).await;
        self.schedule.lock().end_scan();
    }

    /// Reads the whole registry in parts. The caller must then apply the changes after the returned cursor.
    pub(super) async fn visit_instances(&self, mut visit: impl FnMut(&Arc<Instance>)) -> HistoryCursor {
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
    pub(super) fn is_own(&self, progress: &Progress, tenant: &TenantId, name: &str) -> bool {
        let prober = share::prober(&progress.probers, tenant, name);
        prober.is_some_and(|prober| prober.node_id == self.replica.node_id())
    }

    /// Adds the checks of an instance to the schedule, or removes them.
    fn update_target(&self, progress: &mut Progress, instance: &Instance) {
        if !self.is_own(progress, &instance.tenant, instance.id()) {
            return self.remove_target(instance);
        }
        let (plan, lease) = (self.plan(instance, progress.setting(&instance.tenant)), instance.lease);
        if plan.is_none() && instance.rare.observed().is_some() {
            let (tenant, id) = instance.key();
            self.queue_removal(progress, Command::ForgetObserved { tenant, id, lease });
        }
        if plan.is_none() && instance.rare.checks().is_empty() {
            return self.remove_target(instance);
        }
        let own = plan.map(|plan| Wanted { origin: Origin::Registration(lease), plan, is_urgent: false });
        let key = key_of(instance);
        let named = self.named_targets(progress, &key, instance.rare.checks());
        self.set_targets(progress, key, own.into_iter().chain(named).collect());
    }

    pub(super) fn set_targets(&self, progress: &mut Progress, key: (TenantId, Subject), wanted: Vec<Wanted>) {
        if self.schedule.lock().set(key, wanted, self.now()) == Insertion::Full {
            self.metrics.refused.inc();
            if !std::mem::replace(&mut progress.is_full, true) {
                tracing::warn!(
                    max = schedule::TARGETS_MAX,
                    "this node checks its maximum of instances, and ignores the others"
                );
            }
        }
    }

    pub(super) fn queue_removal(&self, progress: &mut Progress, command: Command) {
        if progress.removals.len() < REMOVALS_MAX {
            progress.removals.push_back(command);
        } else {
            self.must_retry_removals.store(true, Ordering::Relaxed);
        }
    }

    fn remove_target(&self, instance: &Instance) {
        let mut schedule = self.schedule.lock();
        // Every node comes here for every registration that it does not check, and a key is a copy of the id.
        if schedule.len() > 0 {
            schedule.remove(&key_of(instance));
        }
    }
}

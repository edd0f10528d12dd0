//! Connects the named checks of instances and machines in the registry with the schedule.
//!
//! They renew no lease. The registry keeps an instance that lives by them, so they need no guard either.

use rollcall_check::cluster::{Wanted, observe};
use rollcall_check::plan::Plan;
use rollcall_check::{Probe, ProbeHeaders};
use rollcall_registry::health::checks::SOURCE_CHECK;
use rollcall_registry::{Basis, Check, CheckSource, CheckState, Instance, Subject, TenantId};

use super::follow::Progress;
use super::{READ_BATCH, Shared};

const NOT_RUN: &str = "the nodes do not run this check: checks are off for the nodes or the tenant";
const NO_TARGET: &str = "the nodes cannot run this check: a path needs an instance with an http or https url";

/// None if the nodes do not run this check. That of a machine has no instance.
pub(super) fn plan(check: &Check, instance: Option<&Instance>, headers: ProbeHeaders) -> Option<Plan> {
    Probe::of(&check.definition, instance)?.plan(headers).ok()
}

impl Shared {
    /// Reads all at one moment, because a new secret must not go to an old URL.
    pub(super) fn named_check(
        &self,
        (tenant, subject): &(TenantId, Subject),
        id: &str,
    ) -> Option<(Check, Option<Plan>)> {
        let (check, view, headers) = self.replica.registry().read(|state| {
            let secret = state.check_secret(tenant, subject, id);
            let headers = secret.map(|secret| ProbeHeaders::from_text(secret.expose())).unwrap_or_default();
            let view = if let Subject::Instance(id) = subject { state.get(tenant, id) } else { None };
            Some((state.check(tenant, subject, id)?.clone(), view, headers))
        })?;
        let plan = plan(&check, view.as_ref().map(|view| &*view.instance), headers);
        Some((check, plan))
    }

    /// The checks to schedule for an instance or machine of this node's share.
    pub(super) fn named_targets(
        &self,
        progress: &mut Progress,
        key: &(TenantId, Subject),
        checks: &[Check],
    ) -> Vec<Wanted> {
        let mut wanted = Vec::new();
        for check in checks.iter().filter(|check| matches!(check.definition.source, CheckSource::Nodes { .. })) {
            // `checks` may be from the history.
            let Some((check, plan)) = self.named_check(key, check.id()) else { continue };
            let reason = match plan {
                _ if !progress.may_check(&key.0) => NOT_RUN,
                None => NO_TARGET,
                Some(plan) => {
                    wanted.push(Wanted::named(&check, plan));
                    continue;
                }
            };
            if check.id() == SOURCE_CHECK && !check.state.is_failing() {
                // The agent stays, like every instance whose lease checks renew.
                let basis = self.replica.registry().read(|state| state.check_basis(&key.0, &key.1, Some(check.id())));
                if check.state != CheckState::Passing || basis != Basis::Answer {
                    self.queue_removal(progress, observe(key, &check, CheckState::Passing, reason));
                }
            } else if check.state != CheckState::Unchecked || &*check.output != reason {
                // Otherwise the last result would vouch for the instance for ever (P16).
                self.queue_removal(progress, observe(key, &check, CheckState::Unchecked, reason));
            }
        }
        wanted
    }

    /// Updates the schedule if a machine has changed. The history does not have these changes.
    pub(super) async fn sync_machines(&self, progress: &mut Progress) {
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
            let wanted = self.named_targets(progress, &key, &checks.unwrap_or_default());
            self.set_targets(progress, key, wanted);
            if n % READ_BATCH == 0 {
                tokio::task::yield_now().await;
            }
        }
    }
}

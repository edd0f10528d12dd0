//! Connects the named checks of instances and machines in the registry with the schedule.
//!
//! They renew no lease. The registry keeps an instance that lives by them, so they need no guard either.

use rollcall_registry::checks::SOURCE_CHECK;
use rollcall_registry::{Check, CheckSource, CheckState, Command, HealthChange, Subject, TenantId, Verdict};

use super::schedule::{Job, Origin, Recorded, Wanted};
use super::{Progress, READ_BATCH, Shared};
use rollcall_check::Probe;
use rollcall_check::ProbeHeaders;
use rollcall_check::finding::{Finding, Obstacle};
use rollcall_check::plan::Plan;

const NOT_RUN: &str = "the nodes do not run this check: checks are off for the nodes or the tenant";

/// None if the nodes do not run this check.
pub(super) fn plan(check: &Check, headers: ProbeHeaders) -> Option<Plan> {
    let CheckSource::Nodes { spec } = &check.definition.source else { return None };
    Probe::from_json(spec)?.plan(headers).ok()
}

fn observe((tenant, subject): &(TenantId, Subject), check: &Check, state: CheckState, output: &str) -> Command {
    let change =
        HealthChange::Observe { id: check.id().into(), version: check.version, state, output: output.into() };
    Command::Health { tenant: tenant.clone(), subject: subject.clone(), change, by: None }
}

fn to_verdict(state: CheckState) -> Option<Verdict> {
    match state {
        CheckState::Unchecked | CheckState::Expired => None,
        CheckState::Passing => Some(Verdict::Healthy),
        CheckState::Warning => Some(Verdict::Degraded),
        CheckState::Critical => Some(Verdict::Error),
    }
}

fn output(plan: &Plan, finding: &Finding) -> String {
    match finding.faults().next().filter(|_| finding.result != Verdict::Healthy) {
        None => format!("{} check by the nodes passed", plan.check_type),
        Some((_, fault)) => format!("{} check by the nodes failed: {fault}", plan.check_type),
    }
}

impl Shared {
    /// The checks to schedule for an instance or machine of this node's share.
    pub(super) fn named_targets(
        &self,
        progress: &mut Progress,
        key: &(TenantId, Subject),
        checks: &[Check],
    ) -> Vec<Wanted> {
        let (tenant, subject) = key;
        let mut wanted = Vec::new();
        for check in checks.iter().filter(|check| matches!(check.definition.source, CheckSource::Nodes { .. })) {
            // `checks` may be from the history. A new secret must not go to an old URL.
            let current = self.replica.registry().read(|state| {
                let secret = state.check_secret(tenant, subject, check.id());
                let headers = secret.map(|secret| ProbeHeaders::from_text(secret.expose())).unwrap_or_default();
                Some((state.check(tenant, subject, check.id())?.clone(), headers))
            });
            let Some((check, headers)) = current else { continue };
            let is_unchecked = check.state == CheckState::Unchecked;
            if self.may_check(progress.setting(tenant)) {
                let origin = Origin::Named { id: check.id().into(), version: check.version };
                wanted.extend(plan(&check, headers).map(|plan| Wanted { origin, plan, is_urgent: is_unchecked }));
            } else if check.id() == SOURCE_CHECK {
                // The lease decides, as for an agent that registers while checks are off.
                if check.state != CheckState::Passing {
                    self.queue_removal(progress, observe(key, &check, CheckState::Passing, NOT_RUN));
                }
            } else if !is_unchecked || &*check.output != NOT_RUN {
                // Otherwise the last result would vouch for the instance for ever (P16).
                self.queue_removal(progress, observe(key, &check, CheckState::Unchecked, NOT_RUN));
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

    /// Proposes another state if the results contradict the current one, or another output if the cause of the failures
    /// has changed and stays.
    pub(super) async fn propose_state(
        &self,
        job: &Job,
        finding: &Finding,
        recorded: Recorded,
        obstacle: Option<Obstacle>,
    ) {
        let Origin::Named { id, version } = &job.origin else { return };
        let (tenant, subject) = &*job.key;
        let check = self.replica.registry().read(|state| state.check(tenant, subject, id).cloned());
        let Some(check) = check.filter(|check| check.version == *version) else { return };
        let (current, output) = (to_verdict(check.state), output(&job.plan, finding));
        let has_other_cause = current == Some(finding.result) && recorded.repeats_fault && *check.output != *output;
        let state = match recorded.streak.verdict(current, job.plan.needed) {
            Some(Verdict::Healthy) => CheckState::Passing,
            Some(Verdict::Degraded) => CheckState::Warning,
            Some(_) => CheckState::Critical,
            None if has_other_cause && check.state != CheckState::Passing => check.state,
            None => return,
        };
        if self.submit(observe(&job.key, &check, state, &output)).await.is_ok() && state != check.state {
            self.metrics.verdicts.inc();
            let (state, before, obstacle) = (state.as_str(), check.state.as_str(), obstacle.map(Obstacle::reason));
            tracing::info!(%tenant, ?subject, check = &**id, state, before, obstacle, "a check changed its state");
        }
    }
}

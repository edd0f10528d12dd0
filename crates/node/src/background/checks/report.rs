//! Shows checks and their results to clients, and their problems to operators.

use rollcall_api::{CheckDetails, CheckObstacle, CheckResult, InstanceCheck, build};
use rollcall_check::ProbeHeaders;
use rollcall_check::cluster::{CheckId, PastResult, Survey};
use rollcall_check::finding::{self, round_score};
use rollcall_check::plan::Plan;
use rollcall_net::Warning;
use rollcall_registry::health::checks::UNNAMED_CHECK;
use rollcall_registry::{Check, CheckSource, Instance, InstanceId, LeaseId, Lifetime, TenantChecks, TenantId};
use rollcall_replica::NodeId;

use super::{Checker, allows_checks, share};
use crate::api_types::{to_api_state, to_api_verdict};
use crate::time::rfc3339;

/// What the read of a single instance shows beyond a list.
#[derive(Debug)]
pub struct InstanceDetails {
    pub check: Option<CheckDetails>,
    /// The instance's named checks, then those of its machine.
    pub checks: Vec<InstanceCheck>,
    /// `heartbeats`, `checks` or `nothing`.
    pub renewed_by: &'static str,
}

/// Without a name, the first check that the nodes run.
fn choose(instance: &Instance, tenant: Option<TenantChecks>, name: Option<&str>) -> Option<(CheckId, Plan)> {
    let unnamed = instance.unnamed_check();
    let checks = [&unnamed].into_iter().chain(instance.rare.named_checks());
    let mut asked = checks.filter(|check| allows_checks(tenant) && name.is_none_or(|name| name == check.id()));
    let plan = |check| Plan::of(check, Some(instance), tenant, ProbeHeaders::default());
    asked.find_map(|check| Some((CheckId::of(instance, check), plan(check)?)))
}

fn to_api(&PastResult { at, in_a_row, finding }: &PastResult) -> CheckResult {
    CheckResult {
        checked_at: rfc3339(at),
        result: to_api_verdict(finding.result),
        in_a_row,
        score: Some(round_score(finding.score())),
        response_time_ms: finding.response_ms,
        parts: finding.parts().collect(),
        issues: finding.issues(),
    }
}

impl Checker {
    /// The node in whose share an instance is. It has the results, also if another node has taken a check over.
    pub(crate) fn owner(&self, instance: &Instance) -> Option<NodeId> {
        share::prober(&self.0.probers.read(), &instance.tenant, instance.id()).map(|owner| owner.node_id)
    }

    /// The node that runs a check now. None if checks are off, or this node cannot know.
    fn runner(&self, check: &CheckId) -> Option<share::Prober> {
        let probers = self.0.is_current().then(|| self.0.probers.read().clone())?;
        let owner = share::prober(&probers, &check.key.0, check.key.1.name())?;
        let taken_by = self
            .0
            .with_prober(|prober, now| prober.has_checks_on().then(|| prober.taken_by(now, owner.node_id, check)))?;
        Some(probers.iter().find(|it| Some(it.node_id) == taken_by).unwrap_or(owner).clone())
    }

    pub(crate) fn details(&self, instance: &Instance, tenant: Option<TenantChecks>) -> InstanceDetails {
        let checks = instance.rare.checks().with_names().iter().map(|check| self.describe(instance, tenant, check));
        let renewed_by = match instance.lifetime() {
            Lifetime::Heartbeats => "heartbeats",
            Lifetime::Checks => "checks",
            Lifetime::UntilDeregistered => "nothing",
        };
        InstanceDetails { check: self.info(instance, tenant, None), checks: checks.collect(), renewed_by }
    }

    /// Shows neither query nor headers, because they may have secrets.
    fn describe(&self, instance: &Instance, tenant: Option<TenantChecks>, check: &Check) -> InstanceCheck {
        let plan = Plan::of(check, (!check.is_copy).then_some(instance), tenant, ProbeHeaders::default());
        let check_type = match check.definition.source {
            CheckSource::Reports { .. } => Some("ttl"),
            CheckSource::Fixed => Some("client"),
            CheckSource::Nodes { .. } | CheckSource::Registration => {
                plan.as_ref().map(|plan| plan.check_type.as_str())
            }
        };
        let runner =
            plan.as_ref().filter(|_| allows_checks(tenant)).and_then(|_| self.runner(&CheckId::of(instance, check)));
        build!(InstanceCheck {
            id: check.id().to_owned(),
            name: check.definition.name.to_string(),
            state: to_api_state(check.state),
            output: check.output.to_string(),
            machine: instance.rare.machine().filter(|_| check.is_copy).map(str::to_owned),
            since: rfc3339(check.since),
            check_type: check_type.map(str::to_owned),
            target: plan.as_ref().map(Plan::shown_target),
            interval_ms: plan.map(|plan| plan.interval_ms),
            ttl_ms: check.definition.ttl_ms(),
            node: runner.map(|runner| runner.name.into()),
        })
    }

    /// Which node checks an instance, and why checks cannot run. In this node's share, also the last result. None if no
    /// known node checks it.
    pub(crate) fn info(
        &self,
        instance: &Instance,
        tenant: Option<TenantChecks>,
        name: Option<&str>,
    ) -> Option<CheckDetails> {
        let (check, plan) = choose(instance, tenant, name)?;
        let prober = self.runner(&check)?;
        let (latest, own_obstacle) = self.0.with_prober(|prober, _| {
            prober.history(&check).map(|it| (it.results.front().copied(), it.obstacle)).unwrap_or_default()
        });
        let observed = instance.rare.checks().unnamed().filter(|check| check.state.is_obstacle());
        // This node may know of an obstacle that is not in the log yet.
        let blocked = observed.and_then(|check| Some((check.since, check.state.verdict()?))).or(own_obstacle);
        let obstacle = blocked.filter(|_| !plan.is_required).and_then(|(since, verdict)| {
            let (code, detail) = (verdict.as_str().to_owned(), finding::explain(verdict)?.to_owned());
            Some(CheckObstacle { code, detail, since: rfc3339(since) })
        });
        Some(build!(CheckDetails {
            check_type: plan.check_type,
            interval_ms: plan.interval_ms,
            target: Some(plan.shown_target()),
            prober: prober.node_id,
            prober_address: prober.api_address.into(),
            obstacle,
            latest: latest.as_ref().map(to_api),
            node: Some(prober.name.into()),
            id: Some(check.id.into_string()).filter(|id| id != UNNAMED_CHECK),
        }))
    }

    /// The last results of a check in this node's share, newest first.
    pub(crate) fn results(
        &self,
        (tenant, id): (TenantId, InstanceId),
        lease: LeaseId,
        name: Option<&str>,
    ) -> Vec<CheckResult> {
        let (view, setting) = self
            .0
            .replica
            .registry()
            .read(|state| (state.get(&tenant, &id), state.tenant_settings().checks(&tenant)));
        let chosen =
            view.filter(|view| view.instance.lease == lease).and_then(|view| choose(&view.instance, setting, name));
        let results = chosen.and_then(|(check, _)| Some(self.0.prober.lock().history(&check)?.results.clone()));
        results.iter().flatten().map(to_api).collect()
    }

    pub(crate) fn warnings(&self) -> impl Iterator<Item = Warning> {
        let Survey { contradicted, example, without_result } = self.0.prober.lock().survey();
        let cause = example.map_or(Ok(None), |found| found.map(|finding| finding.fault()));
        let cause = match cause {
            Ok(Some(fault)) => fault.to_string(),
            Ok(None) => "a slow answer".to_owned(),
            Err(obstacle) => format!("cannot connect: {}", obstacle.reason()),
        };
        let fails = format!("fail only at this node ({cause}), so others have taken them over");
        let all = [
            ("checks_contradicted", contradicted, fails),
            (
                "checks_without_result",
                without_result,
                "get no result, so their instances keep their last status".to_owned(),
            ),
        ];
        let found = all.into_iter().filter(|(_, count, _)| *count > 0);
        let warnings = found.map(|(name, count, what)| Warning {
            name,
            detail: format!("{count} of the node's health checks {what}"),
        });
        warnings.chain(self.0.name_server_warning())
    }
}

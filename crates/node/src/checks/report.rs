//! Shows checks and their results to clients, and their problems to operators.

use rollcall_api::{CheckInfo, CheckObstacle, CheckResult};
use rollcall_check::ProbeHeaders;
use rollcall_check::cluster::{CheckId, Origin, PastResult, Survey};
use rollcall_check::finding::{self, round_score};
use rollcall_check::plan::{Plan, Rigor};
use rollcall_net::Warning;
use rollcall_registry::{Instance, InstanceId, LeaseId, TenantChecks, TenantId};
use rollcall_replica::NodeId;

use super::{Checker, allows_checks, named, share};
use crate::api_types::to_api_verdict;
use crate::time::rfc3339;

/// Without a name, the check of the registration, or else the first one.
fn choose(instance: &Instance, tenant: Option<TenantChecks>, name: Option<&str>) -> Option<(CheckId, Plan)> {
    let own = Plan::for_instance(instance, tenant).filter(|_| name.is_none());
    let (origin, plan) = own.map(|plan| (Origin::Registration(instance.lease), plan)).or_else(|| {
        let mut checks = instance.rare.checks().iter().filter(|check| name.is_none_or(|name| name == check.id()));
        checks
            .find_map(|check| Some((Origin::of(check), named::plan(check, Some(instance), ProbeHeaders::default())?)))
    })?;
    allows_checks(tenant).then(|| (CheckId::of(instance, origin), plan))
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

    /// Which node checks an instance, and why checks cannot run. In this node's share, also the last result. None if no
    /// known node checks it.
    pub(crate) fn info(
        &self,
        instance: &Instance,
        tenant: Option<TenantChecks>,
        name: Option<&str>,
    ) -> Option<CheckInfo> {
        let (check, plan) = choose(instance, tenant, name).filter(|_| self.0.is_current())?;
        let owner = self.owner(instance)?;
        let (taken_by, latest, own_obstacle) = self.0.with_prober(|prober, now| {
            let history = prober.history(&check);
            let latest = history.and_then(|history| history.results.front().copied());
            prober
                .has_checks_on()
                .then(|| (prober.taken_by(now, owner, &check), latest, history.and_then(|it| it.obstacle)))
        })?;
        let observed = instance.rare.observed().filter(|observed| observed.verdict.is_obstacle());
        // This node may know of an obstacle that is not in the log yet.
        let blocked = observed.map(|observed| (observed.since, observed.verdict)).or(own_obstacle);
        let obstacle = blocked.filter(|_| plan.rigor != Rigor::Strict).and_then(|(since, verdict)| {
            let (code, detail) = (verdict.as_str().to_owned(), finding::explain(verdict)?.to_owned());
            Some(CheckObstacle { code, detail, since: rfc3339(since) })
        });
        let probers = self.0.probers.read().clone();
        let prober = taken_by.into_iter().chain([owner]).find_map(|id| probers.iter().find(|it| it.node_id == id))?;
        Some(CheckInfo {
            check_type: plan.check_type,
            interval_ms: plan.interval_ms,
            prober: prober.node_id,
            prober_address: prober.api_address.to_string(),
            obstacle,
            latest: latest.as_ref().map(to_api),
        })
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
        found.map(|(name, count, what)| Warning {
            name,
            detail: format!("{count} of the node's health checks {what}"),
        })
    }
}

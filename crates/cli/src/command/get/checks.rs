//! The checks of an instance, the worst first.
//!
//! Named checks carry their state and output. The unnamed `health_check` does not: `health` has only the worst verdict
//! of all checks, and only the node that runs it has its results.

use std::cmp::Reverse;

use rollcall_api::{CheckDetails, CheckResult, CheckState, HealthInfo, Instance, InstanceCheck, Verdict};
use rollcall_client::{Client, with_sources};

use super::{metadata, with_detail};

/// The last results of the unnamed check, newest first.
pub(super) struct Finding(Vec<CheckResult>);

impl Finding {
    /// A verdict outlasts the first results that contradict it, so its cause may be in an earlier one.
    fn issues(&self, verdict: Verdict) -> Option<String> {
        self.0.iter().find(|result| result.result == verdict).map(|result| result.issues.join("; "))
    }
}

/// The error says what is unknown.
pub(super) async fn finding(client: &Client, instance: &Instance) -> Result<Option<Finding>, String> {
    if !has_unnamed(instance) {
        return Ok(None);
    }
    let unknown = |why: &str| format!("what its health check finds now: {why}");
    let Some(check) = unnamed(instance) else {
        return Err(unknown(match client.staleness() {
            Some(_) => "this node has no leader",
            None => "no node is known to run it; `rollcall checks show` says whether checks are off",
        }));
    };
    let explains =
        |latest: &CheckResult| unnamed_health(instance).is_none_or(|health| health.verdict == latest.result);
    if let Some(latest) = check.latest.clone().filter(explains) {
        return Ok(Some(Finding(vec![latest])));
    }
    let history = client.check_history(&instance.id, None).await.map_err(|error| unknown(&with_sources(&error)))?;
    let has_failed = unnamed_health(instance).is_some_and(|health| health.verdict != Verdict::Healthy);
    if has_failed && history.results.is_empty() {
        return Err(unknown("the node that runs it now has no result yet"));
    }
    Ok(Some(Finding(history.results)))
}

/// Names the worst check, unless all pass.
pub(super) fn cause(instance: &Instance, finding: Option<&Finding>) -> Option<String> {
    if let Some(&HealthInfo { verdict, .. }) = unnamed_health(instance) {
        let text = match verdict {
            Verdict::Healthy => return None,
            Verdict::Degraded => "its health check finds it degraded",
            Verdict::Error => "its health check fails",
        };
        return Some(with_detail(text, finding.and_then(|finding| finding.issues(verdict)).as_deref()));
    }
    let check = instance.checks.iter().min_by_key(|check| Reverse(severity(check.state)))?;
    let state = match check.state {
        CheckState::Passing => return None,
        CheckState::Warning => "has a warning".to_owned(),
        CheckState::Unchecked => "has no result".to_owned(),
        CheckState::Expired => "has expired: no report came within its TTL".to_owned(),
        state => format!("is {state}"),
    };
    Some(with_detail(&format!("the check {} {state}", label(check)), Some(&check.output)))
}

/// A line for each check.
pub(super) fn lines(instance: &Instance, finding: Option<&Finding>) -> Vec<String> {
    let mut lines: Vec<_> = instance.checks.iter().map(|check| (severity(check.state), named_line(check))).collect();
    lines.extend(has_unnamed(instance).then(|| unnamed_line(instance, finding)));
    lines.sort_by_key(|(severity, _)| Reverse(*severity));
    lines.into_iter().map(|(_, line)| line).collect()
}

fn named_line(check: &InstanceCheck) -> String {
    let mut text = format!("{}: {} since {}", label(check), check.state, check.since);
    match (check.check_type.as_deref(), check.interval_ms, check.ttl_ms) {
        (_, _, Some(ttl_ms)) => text += &format!(", by reports with a TTL of {ttl_ms} ms"),
        (Some(kind), Some(interval_ms), _) => text += &schedule(kind, interval_ms, check.node.as_deref()),
        (Some("client"), ..) => text += ", set by a client",
        _ => {}
    }
    with_target(with_detail(&text, Some(&check.output)), check.target.as_deref())
}

fn unnamed_line(instance: &Instance, finding: Option<&Finding>) -> (u8, String) {
    let (check, latest) = (unnamed(instance), finding.and_then(|finding| finding.0.first()));
    let obstacle = check.and_then(|check| check.obstacle.as_ref());
    let (verdict, state) = match (unnamed_health(instance), obstacle, latest) {
        (Some(health), ..) => (Some(health.verdict), format!("{} since {}", health.verdict, health.since)),
        (_, Some(obstacle), _) => (None, format!("cannot run since {}", obstacle.since)),
        (.., Some(latest)) => {
            (Some(latest.result), format!("last result {} at {}", latest.result, latest.checked_at))
        }
        _ => (None, "no known result".to_owned()),
    };
    let how = check.map(|check| schedule(check.check_type.as_str(), check.interval_ms, Some(&node_name(check))));
    let issues = verdict.zip(finding).and_then(|(verdict, finding)| finding.issues(verdict));
    let text = format!("health_check: {state}{}", how.unwrap_or_default());
    // A single result can be worse than the verdict, and must not come before the check that decides.
    let worst = instance.health.as_ref().map_or(0, |health| least_severity(health.verdict));
    (
        verdict.map_or(0, least_severity).min(worst),
        with_target(with_detail(&text, issues.as_deref()), check.and_then(|check| check.target.as_deref())),
    )
}

pub(super) fn node_name(check: &CheckDetails) -> String {
    check.node.clone().unwrap_or_else(|| check.prober.to_string())
}

fn schedule(kind: &str, interval_ms: u32, node: Option<&str>) -> String {
    let node = node.map(|node| format!(" from node {node}")).unwrap_or_default();
    format!(", by {kind} every {interval_ms} ms{node}")
}

/// The output of a failed check may name the target already.
fn with_target(line: String, target: Option<&str>) -> String {
    match target {
        Some(target) if !line.contains(target) => format!("{line} (requests {target})"),
        _ => line,
    }
}

fn label(InstanceCheck { id, machine, .. }: &InstanceCheck) -> String {
    machine.as_ref().map_or_else(|| id.clone(), |machine| format!("{id} of its machine {machine}"))
}

/// The last result of the one check that the node describes. If other checks disagree, it says whose result it is.
pub(super) fn last_result(instance: &Instance) -> Option<String> {
    let check = instance.check.as_ref()?;
    let latest = check.latest.as_ref()?;
    let has_others = instance.checks.len() + usize::from(has_unnamed(instance)) > 1;
    let differs = instance.health.as_ref().is_some_and(|health| health.verdict != latest.result);
    let whose = match &check.id {
        _ if !(has_others && differs) => String::new(),
        Some(id) => format!(" (only the check {id})"),
        None => " (only health_check)".to_owned(),
    };
    let score = latest.score.map_or_else(String::new, |score| format!(", score {score}"));
    let took = latest.response_time_ms.map_or_else(String::new, |ms| format!(", {ms} ms"));
    let CheckResult { result, in_a_row, checked_at, issues, .. } = latest;
    let text = format!("{result} {in_a_row} times in a row{score}{took}, at {checked_at}");
    Some(with_detail(&text, Some(&issues.join("; "))) + &whose)
}

/// Lists and the history have no `renewed_by`.
pub(super) fn renew_lease(instance: &Instance) -> bool {
    instance.renewed_by.as_deref() == Some("checks")
        || instance.health_check.as_ref().is_some_and(|check| check["renews"] == true)
}

/// A failure says more than a missing report, and that more than a missing result.
fn severity(state: CheckState) -> u8 {
    match state {
        CheckState::Passing => 0,
        CheckState::Warning => 1,
        CheckState::Unchecked => 2,
        CheckState::Expired => 3,
        _ => 4,
    }
}

/// Of the states that lead to this verdict.
fn least_severity(verdict: Verdict) -> u8 {
    severity(match verdict {
        Verdict::Healthy => CheckState::Passing,
        Verdict::Degraded => CheckState::Warning,
        Verdict::Error => CheckState::Unchecked,
    })
}

fn has_unnamed(instance: &Instance) -> bool {
    let asks = instance.health_check.is_some() || metadata(instance, "health_check_endpoint").is_some();
    // A tenant can have all instances checked.
    let is_checked = unnamed(instance).is_some();
    asks && instance.origin.is_none() || is_checked || unnamed_health(instance).is_some()
}

fn unnamed(instance: &Instance) -> Option<&CheckDetails> {
    instance.check.as_ref().filter(|check| check.id.is_none())
}

/// The verdict of the unnamed check, if no named one accounts for `health`.
fn unnamed_health(instance: &Instance) -> Option<&HealthInfo> {
    let health = instance.health.as_ref()?;
    instance.checks.iter().all(|check| severity(check.state) < least_severity(health.verdict)).then_some(health)
}

//! Decides what a result changes in the log. Most change nothing.

use rollcall_api::CheckType;
use rollcall_registry::health::checks::cut_output;
use rollcall_registry::{
    Basis, Check, CheckState, ClusterTime, Command, HealthChange, LeaseId, LeaseSet, State, Subject, TenantId,
    Unanswered, Verdict,
};

use super::target::{CheckId, Conclusion};
use crate::finding::{Evidence, Fault, Finding, Obstacle};
use crate::plan::Plan;

/// How much longer than its timeout a round takes to confirm silence.
const CONFIRMATION_MS: u32 = 2_000;

/// Leaves time for a few attempts to stop a removal. Until then, a result may still come.
const REMOVAL_LEAD_MS: u64 = 5_000;

/// A renewal of the lease, and a new state of the check.
pub fn commands(state: &State, conclusion: &Conclusion) -> [Option<Command>; 2] {
    let Conclusion { check, plan, found, .. } = conclusion;
    // A degraded server has answered, and has too much to do. It must not lose its lease for that.
    let renews = plan.renews && found.is_ok_and(|finding| finding.result != Verdict::Error);
    let leases = || LeaseSet::new(vec![LeaseId(check.version)]);
    let renewal = renews.then(|| Command::Renew { tenant: check.key.0.clone(), leases: leases(), by: None });
    [renewal, new_state(state, conclusion)]
}

/// None unless the results contradict the check's state, or that state has another cause now.
fn new_state(state: &State, conclusion: &Conclusion) -> Option<Command> {
    let Conclusion { check: id, plan, found, streak, repeats_fault, .. } = conclusion;
    let check = state.check(&id.key.0, &id.key.1, &id.id).filter(|check| check.version == id.version)?;
    let verdict = found.map_or_else(Obstacle::verdict, |finding| finding.result);
    let basis = match Evidence::of(found) {
        Evidence::Silence if verdict == Verdict::Error => Basis::Silence,
        Evidence::Obstacle if verdict == Verdict::Error => Basis::Obstacle,
        _ => Basis::Answer,
    };
    let is_same = check.state == verdict.into();
    let output = match found {
        Ok(finding) if !check.is_unnamed() => {
            // Causes that alternate must not take a revision in each interval. Without any, no removal begins.
            let has_news = verdict != Verdict::Healthy && (*repeats_fault || check.output.is_empty());
            // A stored output may lack the target. That alone must not change each failing instance.
            let text = output(plan, finding);
            let keeps_output = is_same && (!has_news || *check.output == text);
            if keeps_output { Box::from(&*check.output) } else { cut_output(&(text + &target(plan, finding))) }
        }
        _ => Box::default(),
    };
    // Protection may hold a failure back, so the check may not show what was written last.
    let (written, written_basis) = state.last_result(&id.key.0, &id.key.1, &check);
    let has_other_cause = is_same && *check.output != *output || written == verdict.into() && written_basis != basis;
    (has_other_cause || streak.verdict(written.verdict(), plan.needed) == Some(verdict)).then(|| match basis {
        Basis::Answer => observe(&id.key, &check, verdict.into(), &output),
        // By then, all like checks that fell silent at the same moment have their result too.
        _ => unanswered(id, output, basis, plan.interval_ms + plan.timeout_ms + CONFIRMATION_MS),
    })
}

fn unanswered(check: &CheckId, output: Box<str>, basis: Basis, wait_ms: u32) -> Command {
    let CheckId { key, id, version } = check.clone();
    let finding = Box::new(Unanswered { id, version, state: CheckState::Critical, output, basis, wait_ms });
    Command::Unanswered { tenant: key.0.clone(), subject: key.1.clone(), finding }
}

/// Gives a check a state at once.
pub fn observe((tenant, subject): &(TenantId, Subject), check: &Check, state: CheckState, output: &str) -> Command {
    let change =
        HealthChange::Observe { id: check.id().into(), version: check.version, state, output: output.into() };
    Command::Health { tenant: tenant.clone(), subject: subject.clone(), change, by: None }
}

/// Keeps a check that cannot be repeated from removing its instance, which may have recovered (P18). The next failure
/// starts that time anew.
pub fn suspend_removal(state: &State, now: ClusterTime, check: &CheckId) -> Option<Command> {
    let is_near = state.removal_time(&check.key.0, &check.key.1, &check.id)? <= now.plus_ms(REMOVAL_LEAD_MS);
    let output = "the check has failed, and the nodes could not repeat it in time";
    is_near.then(|| unanswered(check, output.into(), Basis::Obstacle, 0))
}

fn output(plan: &Plan, finding: &Finding) -> String {
    match finding.fault().filter(|_| finding.result != Verdict::Healthy) {
        None => format!("{} check by the nodes passed", plan.check_type),
        Some(fault) => {
            let hint = plan.failure_hint().filter(|_| finding.response_ms.is_none()).map(|hint| format!("; {hint}"));
            format!("{} check by the nodes failed: {fault}{}", plan.check_type, hint.unwrap_or_default())
        }
    }
}

/// What a failed HTTP check has requested, as the end of its output.
fn target(plan: &Plan, finding: &Finding) -> String {
    match finding.fault().filter(|_| finding.result != Verdict::Healthy && plan.check_type == CheckType::Http) {
        None => String::new(),
        Some(Fault::HttpCode(_)) => format!(" from {}", plan.shown_target()),
        Some(_) => format!(" ({})", plan.shown_target()),
    }
}

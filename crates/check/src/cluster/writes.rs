//! Decides what a result changes in the log. Most change nothing.

use rollcall_api::CheckType;
use rollcall_registry::health::checks::cut_output;
use rollcall_registry::{
    Basis, Check, CheckState, ClusterTime, Command, HealthChange, LeaseId, LeaseSet, State, Subject, TenantId,
    Unanswered, UnansweredCheck, Verdict,
};

use super::target::{CheckId, Conclusion, Origin};
use crate::finding::{Evidence, Fault, Finding};
use crate::plan::Plan;

/// How much longer than its timeout a round takes to confirm silence.
const CONFIRMATION_MS: u32 = 2_000;

/// Leaves time for a few attempts to stop a removal. Until then, a result may still come.
const REMOVAL_LEAD_MS: u64 = 5_000;

/// A renewal of the lease, and a new verdict.
pub fn commands(state: &State, conclusion: &Conclusion) -> [Option<Command>; 2] {
    let Conclusion { check, plan, found, .. } = conclusion;
    let has_failed = found.is_ok_and(|finding| finding.result == plan.rigor.failure());
    let basis = match Evidence::of(found) {
        Evidence::Silence if has_failed => Basis::Silence,
        Evidence::Obstacle if has_failed => Basis::Obstacle,
        _ => Basis::Answer,
    };
    let writer = Writer { state, conclusion, basis };
    match &check.origin {
        Origin::Registration(lease) => {
            let renew =
                || Command::Renew { tenant: check.key.0.clone(), leases: LeaseSet::new(vec![*lease]), by: None };
            [found.is_ok_and(|it| plan.renews_after(it.result)).then(renew), writer.of_registration(*lease)]
        }
        Origin::Named { id, version } => [None, writer.of_named(id, *version)],
    }
}

/// Gives a named check a state at once.
pub fn observe((tenant, subject): &(TenantId, Subject), check: &Check, state: CheckState, output: &str) -> Command {
    let change =
        HealthChange::Observe { id: check.id().into(), version: check.version, state, output: output.into() };
    Command::Health { tenant: tenant.clone(), subject: subject.clone(), change, by: None }
}

/// Keeps a check that cannot be repeated from removing its instance, which may have recovered (P18). The next failure
/// starts that time anew.
pub fn suspend_removal(state: &State, now: ClusterTime, CheckId { key, origin }: &CheckId) -> Option<Command> {
    let (Origin::Named { id, version }, (tenant, subject)) = (origin, &**key) else { return None };
    let is_near = state.removal_time(tenant, subject, id)? <= now.plus_ms(REMOVAL_LEAD_MS);
    is_near.then(|| {
        let output = "the check has failed, and the nodes could not repeat it in time".into();
        let check = UnansweredCheck::Named { id: id.clone(), version: *version, output };
        let finding = Box::new(Unanswered { check, basis: Basis::Obstacle, wait_ms: 0 });
        Command::Unanswered { tenant: tenant.clone(), subject: subject.clone(), finding }
    })
}

struct Writer<'a> {
    state: &'a State,
    conclusion: &'a Conclusion,
    basis: Basis,
}

impl Writer<'_> {
    /// The verdict to write, if the results contradict the last one or have another basis.
    fn verdict(&self, shown: Option<Verdict>) -> Option<Verdict> {
        let Conclusion { check, plan, found, streak, .. } = self.conclusion;
        let basis = self.state.check_basis(&check.key.0, &check.key.1, check.name());
        // Protection may hold a failure back.
        let written = if basis == Basis::Answer { shown } else { Some(plan.rigor.failure()) };
        let has_other_basis = basis != self.basis && found.is_ok_and(|finding| Some(finding.result) == written);
        (*streak)?.verdict(written, plan.needed).or(written.filter(|_| has_other_basis))
    }

    fn unanswered(&self, check: UnansweredCheck) -> Command {
        let ((tenant, subject), plan) = (&*self.conclusion.check.key, &self.conclusion.plan);
        // By then, all like checks that fell silent at the same moment have their result too.
        let wait_ms = plan.interval_ms + plan.timeout_ms + CONFIRMATION_MS;
        let finding = Box::new(Unanswered { check, basis: self.basis, wait_ms });
        Command::Unanswered { tenant: tenant.clone(), subject: subject.clone(), finding }
    }

    fn of_registration(&self, lease: LeaseId) -> Option<Command> {
        let instance = self.state.holder(lease).filter(|instance| instance.lease == lease)?;
        let shown = instance.rare.observed().map(|observed| observed.verdict);
        let (verdict, (tenant, id)) = (self.verdict(shown)?, instance.key());
        if self.basis != Basis::Answer {
            return Some(self.unanswered(UnansweredCheck::Registration { lease, verdict }));
        }
        Some(Command::Observe { tenant, id, lease, verdict })
    }

    fn of_named(&self, id: &str, version: u64) -> Option<Command> {
        let Conclusion { check: CheckId { key, .. }, plan, found, repeats_fault, .. } = self.conclusion;
        let check = self.state.check(&key.0, &key.1, id).filter(|check| check.version == version)?;
        let finding = found.ok()?;
        let (shown, state) = (to_verdict(check.state), to_state(finding.result));
        // Causes that alternate must not take a revision in each interval. Without any, no removal begins.
        let has_news = state != CheckState::Passing && (*repeats_fault || check.output.is_empty());
        // A stored output may lack the target. That alone must not change each failing instance.
        let text = output(plan, &finding);
        let keeps_output = check.state == state && (!has_news || *check.output == text);
        let output =
            if keeps_output { Box::from(&*check.output) } else { cut_output(&(text + &target(plan, &finding))) };
        let has_other_cause = check.state == state && *check.output != *output;
        (has_other_cause || self.verdict(shown).is_some()).then(|| match self.basis {
            Basis::Answer => observe(key, check, state, &output),
            Basis::Silence | Basis::Obstacle => {
                self.unanswered(UnansweredCheck::Named { id: id.into(), version, output })
            }
        })
    }
}

fn to_verdict(state: CheckState) -> Option<Verdict> {
    match state {
        CheckState::Unchecked | CheckState::Expired => None,
        CheckState::Passing => Some(Verdict::Healthy),
        CheckState::Warning => Some(Verdict::Degraded),
        CheckState::Critical => Some(Verdict::Error),
    }
}

fn to_state(result: Verdict) -> CheckState {
    match result {
        Verdict::Healthy => CheckState::Passing,
        Verdict::Degraded => CheckState::Warning,
        _ => CheckState::Critical,
    }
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

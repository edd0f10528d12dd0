//! One check at the node that holds its rounds, and what that node learns from each.

use std::sync::Arc;

use rollcall_limiter::{Claim, Priority, Ticket};
use rollcall_registry::checks::SOURCE_CHECK;
use rollcall_registry::{Check, CheckState, Instance, LeaseId, Subject, TenantId, Verdict, WallTime};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::history::History;
use super::round::{Opinion, Round};
use super::{Ms, NodeId};
use crate::attempt::judge_obstacle;
use crate::finding::{Evidence, Fault, Found, Obstacle};
use crate::plan::Plan;
use crate::verdict::Streak;

/// An attempt is slow after this time plus twice the time of the last one.
const PATIENCE_MS: Ms = 500;

/// One contradiction can also be an instance that has just started.
const CONTRADICTIONS_NEEDED: u8 = 2;

pub type Key = Arc<(TenantId, Subject)>;

/// Never used again within a process.
pub(super) type TargetId = u64;

/// Hashes the name of an instance or machine, alike at all nodes and in all versions.
pub fn hash(seed: u64, tenant: &TenantId, name: &str) -> u64 {
    xxh3_64_with_seed(name.as_bytes(), xxh3_64_with_seed(tenant.as_str().as_bytes(), seed))
}

/// What asks for a check. Results count only as long as this stays the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// A registration's `health_check`, its metadata, or its tenant's setting.
    Registration(LeaseId),
    Named {
        id: Box<str>,
        version: u64,
    },
}

impl Origin {
    pub(super) fn name(&self) -> Option<&str> {
        if let Self::Named { id, .. } = self { Some(id) } else { None }
    }

    pub fn of(check: &Check) -> Self {
        Self::Named { id: check.id().into(), version: check.version }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckId {
    pub key: Key,
    pub origin: Origin,
}

impl CheckId {
    pub fn of(instance: &Instance, origin: Origin) -> Self {
        let (tenant, id) = instance.key();
        Self { key: Key::new((tenant, Subject::Instance(id))), origin }
    }

    pub fn name(&self) -> Option<&str> {
        self.origin.name()
    }

    pub(super) fn hash(&self) -> u64 {
        xxh3_64_with_seed(self.name().unwrap_or_default().as_bytes(), hash(0, &self.key.0, self.key.1.name()))
    }

    pub(super) fn claim(&self, standing: Standing, due: Ms) -> Claim<TenantId> {
        // The read of a source may open a second connection.
        let amount = if self.name() == Some(SOURCE_CHECK) { 2 } else { 1 };
        Claim { tenant: self.key.0.clone(), priority: standing.priority(), amount, due }
    }
}

/// What to expect of the next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Standing {
    Passing,
    New,
    Failing,
    /// Its failure is the verdict already, and it may take its whole timeout.
    Hanging,
}

impl Standing {
    pub(super) fn priority(self) -> Priority {
        match self {
            Self::Passing => Priority::Highest,
            Self::New => Priority::High,
            Self::Failing => Priority::Low,
            Self::Hanging => Priority::Lowest,
        }
    }
}

/// A check that a node should have.
pub struct Wanted {
    pub(super) origin: Origin,
    pub(super) plan: Plan,
    standing: Standing,
    /// Whether the first round begins at once.
    pub(super) is_urgent: bool,
}

impl Wanted {
    pub fn of_registration(instance: &Instance, plan: Plan) -> Self {
        let standing = match instance.rare.observed().map(|observed| observed.verdict) {
            None => Standing::New,
            Some(Verdict::Healthy) => Standing::Passing,
            Some(_) => Standing::Hanging,
        };
        Self { origin: Origin::Registration(instance.lease), plan, standing, is_urgent: false }
    }

    pub fn named(check: &Check, plan: Plan) -> Self {
        let standing = match check.state {
            CheckState::Passing | CheckState::Warning => Standing::Passing,
            // Without an output, it is the state that the client gave it.
            CheckState::Critical if !check.output.is_empty() => Standing::Hanging,
            CheckState::Critical | CheckState::Unchecked | CheckState::Expired => Standing::New,
        };
        // Its instance gets no traffic until the first result.
        Self { origin: Origin::of(check), plan, standing, is_urgent: standing == Standing::New }
    }
}

/// The certain result of a round.
#[derive(Clone, Debug)]
pub struct Conclusion {
    pub check: CheckId,
    pub(super) target: TargetId,
    pub(super) plan: Arc<Plan>,
    pub found: Found,
    /// For the node's log, also if it has made a strict check fail.
    pub obstacle: Option<Obstacle>,
    /// None if the verdict is the business of another node.
    pub(super) streak: Option<Streak>,
    /// Whether the last two results have the same fault.
    pub(super) repeats_fault: bool,
}

#[derive(Debug)]
pub(super) struct Target {
    pub(super) check: CheckId,
    pub(super) plan: Arc<Plan>,
    pub(super) history: History,
    pub(super) standing: Standing,
    /// When the next result is due, or was.
    pub(super) due: Ms,
    /// The time within each interval at which results are due.
    phase: Ms,
    pub(super) round: Option<Round>,
    pub(super) patience_ms: Ms,
    /// This node's own attempt, which can outlast its round.
    pub(super) attempt: Option<Ticket>,
    pub(super) attempted_at: Ms,
    /// The last result, unless this node was frozen or cut off since.
    pub(super) last: Option<Found>,
    /// The node that makes the first attempt instead of this one.
    pub(super) taken_by: Option<NodeId>,
    /// What this node has last found itself.
    own: Option<Found>,
    contradictions: u8,
    /// Set if the check is not in this node's share, and only guards a lease.
    pub(super) guest_until: Option<Ms>,
}

impl Target {
    pub(super) fn new(key: Key, Wanted { origin, plan, standing, is_urgent }: Wanted, now: Ms) -> Self {
        // Spreads the checks over their interval. All nodes choose the same times, so a handover postpones no check.
        // But the passes that admit an instance must be whole intervals apart.
        let phase = if is_urgent && plan.needed.passes > 1 { now } else { hash(1, &key.0, key.1.name()) };
        let mut target = Self {
            check: CheckId { key, origin },
            plan: Arc::new(plan),
            history: History::default(),
            standing,
            due: now,
            phase,
            round: None,
            patience_ms: 2 * PATIENCE_MS,
            attempt: None,
            attempted_at: 0,
            last: None,
            taken_by: None,
            own: None,
            contradictions: 0,
            guest_until: None,
        };
        if !is_urgent {
            target.due = target.first_in_phase(now);
        }
        target
    }

    pub(super) fn first_in_phase(&self, from: Ms) -> Ms {
        let interval = Ms::from(self.plan.interval_ms).max(1);
        from + (self.phase % interval + interval - from % interval) % interval
    }

    /// Whether a source has refused the connection, and is still offered. That is no lost answer, so the next round need
    /// not wait. The client of any other check has chosen how long a failure must last.
    pub(super) fn needs_confirmation(&self) -> bool {
        self.check.name() == Some(SOURCE_CHECK)
            && matches!(self.last, Some(Ok(finding)) if finding.fault() == Some(Fault::NotListening))
            && self.history.streak.in_a_row() < self.plan.needed.failures
    }

    /// What this node finds, if other nodes keep getting answers and it does not.
    pub(super) fn contradicted(&self) -> Option<Found> {
        self.own.filter(|_| self.contradictions == CONTRADICTIONS_NEEDED)
    }

    /// Compares this node's own attempt with the last result.
    pub(super) fn compare_own(&mut self, own: Found) {
        self.own = Some(own);
        match (Evidence::of(&own), self.last.as_ref().map(Evidence::of)) {
            (Evidence::Answer, _) => {
                (self.taken_by, self.contradictions) = (None, self.contradictions.saturating_sub(1))
            }
            (Evidence::Nothing, _) | (_, None) => {}
            (_, Some(Evidence::Answer)) => self.contradictions = CONTRADICTIONS_NEEDED.min(self.contradictions + 1),
            (_, Some(_)) => self.contradictions = 0,
        }
    }

    /// `checks` is how many the node has.
    pub(super) fn conclude(&mut self, id: TargetId, opinion: Opinion, at: WallTime, checks: usize) -> Conclusion {
        let found = opinion.found.or_else(|obstacle| judge_obstacle(&self.plan, obstacle));
        let repeats_fault = self.history.add(found, at, checks);
        let (timeout_ms, streak) = (Ms::from(self.plan.timeout_ms), self.history.streak);
        let is_known =
            self.standing == Standing::Hanging || found.is_err() || streak.in_a_row() >= self.plan.needed.failures;
        self.standing = match found {
            Ok(finding) if finding.result < self.plan.rigor.failure() && finding.response_ms.is_some() => {
                Standing::Passing
            }
            _ if is_known && opinion.took_ms >= timeout_ms / 2 => Standing::Hanging,
            _ => Standing::Failing,
        };
        // Until silence is the verdict, its confirmation must not wait for the first timeout.
        if self.standing == Standing::Hanging || Evidence::of(&found) > Evidence::Silence {
            self.patience_ms = PATIENCE_MS + 2 * opinion.took_ms.min(timeout_ms);
        }
        self.last = Some(found);
        Conclusion {
            check: self.check.clone(),
            target: id,
            plan: self.plan.clone(),
            found,
            obstacle: opinion.found.err(),
            streak: self.guest_until.is_none().then_some(streak),
            repeats_fault,
        }
    }
}

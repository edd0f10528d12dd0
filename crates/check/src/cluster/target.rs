//! One check at the node that holds its rounds, and what that node learns from each.

use std::sync::Arc;

use rollcall_limiter::{Claim, Priority, Ticket};
use rollcall_registry::health::checks::{SOURCE_CHECK, UNNAMED_CHECK};
use rollcall_registry::{Check, Instance, LeaseId, Subject, TenantId, Verdict, WallTime};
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

/// A starting instance is checked this often, so that it gets calls as soon as it serves. Its start ends when it passes,
/// or after the second time.
const START_INTERVAL_MS: Ms = 1_000;
const START_MS_MAX: Ms = 60_000;

pub type Key = Arc<(TenantId, Subject)>;

/// Never used again within a process.
pub(super) type TargetId = u64;

/// Hashes the name of an instance or machine, alike at all nodes and in all versions.
pub fn hash(seed: u64, tenant: &TenantId, name: &str) -> u64 {
    xxh3_64_with_seed(name.as_bytes(), xxh3_64_with_seed(tenant.as_str().as_bytes(), seed))
}

/// One version of a check. Results count only as long as this stays the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SentCheckId", into = "SentCheckId")]
pub struct CheckId {
    pub key: Key,
    pub id: Box<str>,
    pub version: u64,
}

/// The form between nodes.
#[derive(Serialize, Deserialize)]
struct SentCheckId {
    key: Key,
    origin: SentOrigin,
}

#[derive(Serialize, Deserialize)]
enum SentOrigin {
    Registration(u64),
    Named { id: Box<str>, version: u64 },
}

impl From<CheckId> for SentCheckId {
    fn from(CheckId { key, id, version }: CheckId) -> Self {
        let is_unnamed = *id == *UNNAMED_CHECK;
        Self {
            key,
            origin: if is_unnamed { SentOrigin::Registration(version) } else { SentOrigin::Named { id, version } },
        }
    }
}

impl From<SentCheckId> for CheckId {
    fn from(SentCheckId { key, origin }: SentCheckId) -> Self {
        match origin {
            SentOrigin::Registration(version) => Self { key, id: UNNAMED_CHECK.into(), version },
            SentOrigin::Named { id, version } => Self { key, id, version },
        }
    }
}

impl CheckId {
    pub fn of(instance: &Instance, check: &Check) -> Self {
        let key = Key::new((instance.tenant.clone(), instance.subject_of(check)));
        Self { key, id: check.id().into(), version: check.version }
    }

    pub fn is_source(&self) -> bool {
        *self.id == *SOURCE_CHECK
    }

    pub(super) fn hash(&self) -> u64 {
        xxh3_64_with_seed(self.id.as_bytes(), hash(0, &self.key.0, self.key.1.name()))
    }

    pub(super) fn claim(&self, standing: Standing, due: Ms) -> Claim<TenantId> {
        // The read of a source may open a second connection.
        let amount = if self.is_source() { 2 } else { 1 };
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
    pub(super) id: Box<str>,
    pub(super) version: u64,
    pub(super) plan: Plan,
    standing: Standing,
    /// Whether the first round begins at once.
    pub(super) is_urgent: bool,
    /// The lease of its instance, and when that was first registered. None for a machine.
    incarnation: Option<(LeaseId, WallTime)>,
}

impl Wanted {
    pub fn new(check: &Check, plan: Plan) -> Self {
        let standing = match check.state.verdict() {
            Some(Verdict::Healthy | Verdict::Degraded) => Standing::Passing,
            // Without an output, a named check has the state that its client gave it.
            Some(_) if check.is_unnamed() || !check.output.is_empty() => Standing::Hanging,
            Some(_) | None => Standing::New,
        };
        let (id, version) = (check.id().into(), check.version);
        // Its instance gets no traffic until the first result.
        let is_urgent = standing == Standing::New && !check.is_unnamed();
        Self { id, version, plan, standing, is_urgent, incarnation: None }
    }

    pub(super) fn is_version(&self, check: &CheckId) -> bool {
        (&self.id, self.version) == (&check.id, check.version)
    }

    /// Names the instance whose start the check awaits. A source is registered only once it serves.
    pub fn awaiting(self, instance: &Instance) -> Self {
        let is_source = *self.id == *SOURCE_CHECK;
        Self { incarnation: (!is_source).then_some((instance.lease, instance.registered_at)), ..self }
    }
}

/// The certain result of a round.
#[derive(Clone, Debug)]
pub struct Conclusion {
    pub check: CheckId,
    pub(super) target: TargetId,
    pub(super) plan: Arc<Plan>,
    pub found: Found,
    /// For the node's log, also if it has made a required check fail.
    pub obstacle: Option<Obstacle>,
    pub(super) streak: Streak,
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
    lease: Option<LeaseId>,
    /// Until when the instance counts as starting.
    starts_until: Ms,
    /// When the interval asks for the next result. A start has rounds before that, in which only a pass counts. So a
    /// failure takes as long to become the verdict as the client has chosen.
    regular_due: Ms,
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
}

impl Target {
    pub(super) fn new(key: Key, wanted: Wanted, now: Ms) -> Self {
        let Wanted { id, version, plan, standing, is_urgent, incarnation } = wanted;
        // The unnamed checks of older instances keep their times, because an operator can ask for all of them at once.
        let is_starting = incarnation.is_some_and(|(_, registered_at)| now < registered_at.0 + START_MS_MAX);
        let is_urgent = is_urgent || standing == Standing::New && is_starting;
        // Spreads the checks over their interval. All nodes choose the same times, so a handover postpones no check.
        // But the passes that admit an instance must be whole intervals apart.
        let phase = if is_urgent && plan.needed.passes > 1 { now } else { hash(1, &key.0, key.1.name()) };
        // Another node may have had the check since the registration.
        let starts_until = incarnation.map_or(0, |(_, registered_at)| {
            START_MS_MAX + if standing == Standing::New { now } else { registered_at.0.min(now) }
        });
        let mut target = Self {
            check: CheckId { key, id, version },
            plan: Arc::new(plan),
            history: History::default(),
            standing,
            due: now,
            phase,
            lease: incarnation.map(|(lease, _)| lease),
            starts_until: if standing == Standing::Passing { 0 } else { starts_until },
            regular_due: now,
            round: None,
            patience_ms: 2 * PATIENCE_MS,
            attempt: None,
            attempted_at: 0,
            last: None,
            taken_by: None,
            own: None,
            contradictions: 0,
        };
        let awaits_pass = standing == Standing::Hanging && now < target.starts_until;
        if !is_urgent && !awaits_pass {
            target.due = target.first_in_phase(now);
        }
        target
    }

    /// A named check outlasts a new registration of its id, which is another start. Returns whether the next round is
    /// now due earlier.
    pub(super) fn note_restart(&mut self, wanted: &Wanted, now: Ms) -> bool {
        let lease = wanted.incarnation.map(|(lease, _)| lease);
        if std::mem::replace(&mut self.lease, lease) == lease {
            return false;
        }
        self.starts_until = now + START_MS_MAX;
        let soon = now.max(self.attempted_at + START_INTERVAL_MS);
        // A round or a write in progress was due in the past, and schedules the next round itself.
        if self.due <= soon {
            return false;
        }
        self.due = soon;
        if self.standing == Standing::Passing {
            // That pass was the predecessor's.
            self.regular_due = soon;
        }
        true
    }

    /// Sets when the next result is due, after the last one was written.
    pub(super) fn schedule(&mut self, now: Ms) {
        let was_early = self.due < self.regular_due;
        if self.standing == Standing::Passing {
            self.starts_until = 0;
            if was_early && self.plan.needed.passes > 1 {
                self.phase = now;
            }
        }
        if !was_early || self.standing == Standing::Passing {
            self.regular_due = if self.needs_confirmation() { now + 1 } else { self.first_in_phase(now + 1) };
        }
        let early = if now < self.starts_until { self.due + START_INTERVAL_MS } else { Ms::MAX };
        self.due = self.regular_due.min(early).max(now + 1);
    }

    pub(super) fn first_in_phase(&self, from: Ms) -> Ms {
        let interval = Ms::from(self.plan.interval_ms).max(1);
        from + (self.phase % interval + interval - from % interval) % interval
    }

    /// Whether a source has refused the connection, and is still offered. That is no lost answer, so the next round need
    /// not wait. The client of any other check has chosen how long a failure must last.
    fn needs_confirmation(&self) -> bool {
        self.check.is_source()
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
        let passes = found.is_ok_and(|it| it.result != Verdict::Error && it.response_ms.is_some());
        if passes || self.due >= self.regular_due {
            self.history.count(found);
        }
        let repeats_fault = self.history.add(found, at, checks);
        let (timeout_ms, streak) = (Ms::from(self.plan.timeout_ms), self.history.streak);
        let is_known =
            self.standing == Standing::Hanging || found.is_err() || streak.in_a_row() >= self.plan.needed.failures;
        self.standing = match found {
            _ if passes => Standing::Passing,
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
            streak,
            repeats_fault,
        }
    }
}

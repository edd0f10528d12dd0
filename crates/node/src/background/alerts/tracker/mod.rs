//! Decides which changes cause an alert: each new condition of an instance, at most once in an interval.
//!
//! Plain state. Its only inputs are the registry's changes, in their order, its dismissals, and the time. So a new leader
//! learns which alerts were sent by reading the same changes again.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_registry::state::InstanceKey;
use rollcall_registry::{
    Instance, InstanceId, RareFields, Registration, Revision, ServiceDismissal, ServiceName, TenantId, WallTime,
};

use super::condition::{ConditionChange, InstanceCondition};
use super::successors::{Successors, Vacancy};

/// How long to remember that an instance expired, so that its return counts as a recovery.
pub(super) const EXPIRED_MEMORY_MS: u64 = 600_000;

/// A client can let very many instances expire. While the tracker has more entries than this, it forgets expired
/// instances after the alert interval.
pub(super) const TRACKED_MAX: usize = 10_000;

/// An instance that came to another address shortly before an expiry may be the replacement, or one more replica. So the
/// expiry still causes an alert, which ends after this time.
const DOUBT_MS: u64 = 30_000;

/// A new condition of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Alert {
    /// The condition of the last alert.
    pub(super) before: InstanceCondition,
    pub(super) now: InstanceCondition,
    /// Of the change that caused the condition.
    pub(super) revision: Revision,
    pub(super) wall: WallTime,
    pub(super) instance: Arc<Instance>,
    pub(super) ending: Option<Ending>,
}

/// What ends an alert although its instance has not changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    ReplacedBy(InstanceId),
    Dismissed,
}

#[derive(Debug)]
struct Entry {
    sent: InstanceCondition,
    sent_at: u64,
    /// The latest change since the last alert. Only this keeps a registration in memory.
    pending: Option<ConditionChange>,
    /// When to evaluate the entry again.
    timer: Option<u64>,
    /// Set until the instance is well again.
    problem: Option<Problem>,
}

#[derive(Debug)]
struct Problem {
    /// Only its id, its service and its URL.
    instance: Arc<Instance>,
    condition: InstanceCondition,
    began: Revision,
    has_served: bool,
    /// Set while it is dead.
    vacancy: Option<Vacancy>,
    /// Whether its alert has an [`Ending`]. What else goes wrong with the instance then causes none.
    is_closed: bool,
}

/// The last alert of each instance that may cause another.
#[derive(Debug)]
pub(super) struct Tracker {
    interval_ms: u64,
    /// How long to remember expired instances.
    expired_memory_ms: u64,
    entries: BTreeMap<InstanceKey, Entry>,
    timers: BTreeSet<(u64, InstanceKey)>,
    successors: Successors,
    /// The dismissals that were applied, by tenant and service.
    dismissed: BTreeMap<(TenantId, Box<str>), Revision>,
}

impl Tracker {
    pub(super) fn new(interval_ms: u64, expired_memory_ms: u64) -> Self {
        Self {
            interval_ms,
            expired_memory_ms,
            entries: BTreeMap::new(),
            timers: BTreeSet::new(),
            successors: Successors::new(),
            dismissed: BTreeMap::new(),
        }
    }

    /// Whether the tracker remembers alerts of this instance.
    pub(super) fn knows(&self, key: &InstanceKey) -> bool {
        self.entries.contains_key(key)
    }

    /// Whether the problem of a registered instance needs no alert any more, because it was replaced or dismissed.
    pub(super) fn is_settled(&self, instance: &Instance) -> bool {
        self.problem(&instance.key()).is_some_and(|problem| problem.is_closed)
            || instance.is_lapsed() && self.successors.was_restarted(instance)
    }

    fn problem(&self, key: &InstanceKey) -> Option<&Problem> {
        self.entries.get(key)?.problem.as_ref()
    }

    /// Applies a change, and returns the alert to send now.
    pub(super) fn apply(&mut self, change: &ConditionChange) -> Option<Alert> {
        let (key, at, mut change) = (change.instance.key(), change.wall.0, change.clone());
        if change.begins_to_serve {
            for id in self.successors.serves(&change).into_iter().filter(|id| *id != key.1) {
                self.close(&(key.0.clone(), id), Ending::ReplacedBy(key.1.clone()), change.revision, change.wall, 0);
            }
        } else if self.successors.take_restart(&change) {
            (change.before, change.now) = (InstanceCondition::Fine, InstanceCondition::Removed);
        }
        let is_harmless = change.before.is_harmless() && change.now.is_harmless();
        if !self.knows(&key) && is_harmless {
            return None;
        }
        if self.entries.get(&key).is_none_or(|entry| entry.sent.is_harmless()) && self.is_crash_loop(&change) {
            self.forget(&key);
            return None;
        }
        let new = Entry { sent: change.before, sent_at: 0, pending: None, timer: None, problem: None };
        let entry = self.entries.entry(key.clone()).or_insert(new);
        let earlier = entry.problem.take();
        if let Some(vacancy) = earlier.as_ref().and_then(|problem| problem.vacancy) {
            self.successors.forget(vacancy);
        }
        if !change.now.is_harmless() {
            // A degraded instance still served, so its failure is news even after a dismissal.
            let is_degraded = |condition| condition == InstanceCondition::Degraded;
            let earlier =
                earlier.filter(|it| !(it.is_closed && is_degraded(it.condition) && !is_degraded(change.now)));
            let first = (change.revision, change.has_served, false);
            let (began, has_served, is_closed) = earlier.map_or(first, |it| (it.began, it.has_served, it.is_closed));
            let vacancy = self.successors.remember(&change, has_served && !is_closed);
            let (instance, condition) = (outline(&change.instance), change.now);
            entry.problem = Some(Problem { instance, condition, began, has_served, vacancy, is_closed });
            if is_closed {
                return self.evaluate(&key, at);
            }
        }
        let needs_successor = entry.problem.as_ref().is_some_and(|problem| problem.has_served);
        let spare = needs_successor.then(|| self.successors.take_spare(&change)).flatten();
        let (revision, wall) = (change.revision, change.wall);
        if let Some(pending) = entry.pending.as_ref().filter(|_| change.instance.is_stopping()) {
            // A start that is stopped in time keeps its minute.
            change.quiet_until = change.quiet_until.max(pending.quiet_until);
        }
        entry.pending = Some(change);
        let alert = self.evaluate(&key, at);
        if let Some(spare) = spare {
            self.close(&key, Ending::ReplacedBy(spare), revision, wall, DOUBT_MS);
        }
        alert
    }

    /// Each start of a program has another id. The alert of its first crash stands for all, until a start serves.
    fn is_crash_loop(&self, ConditionChange { now, instance, .. }: &ConditionChange) -> bool {
        let has_crashed = |id: &InstanceId| {
            let problem = self.problem(&(instance.tenant.clone(), id.clone()));
            *id != instance.key().1 && problem.is_some_and(|problem| problem.condition == InstanceCondition::Crashed)
        };
        *now == InstanceCondition::Crashed && self.successors.dead_in_place_of(instance).any(has_crashed)
    }

    /// Lets [`Self::take_due`] end the alerts of the problems that these dismissals cover. It needs all dismissals of its
    /// tenants that are no later than the last change that it has applied.
    pub(super) fn dismiss(&mut self, dismissals: &[ServiceDismissal]) {
        let key = |row: &ServiceDismissal| (row.tenant.clone(), row.service.clone());
        let is_new = |row: &&ServiceDismissal| self.dismissed.get(&key(row)) != Some(&row.revision);
        let new: BTreeMap<_, _> =
            dismissals.iter().filter(is_new).map(|it| ((&it.tenant, &*it.service), it)).collect();
        if new.is_empty() {
            return;
        }
        let covered = self.entries.iter().filter_map(|(key, entry)| {
            let problem = entry.problem.as_ref().filter(|it| !it.is_closed || entry.pending.is_some())?;
            let row = new.get(&(&key.0, problem.instance.registration().name))?;
            (problem.began <= row.revision).then(|| (key.clone(), *row))
        });
        for (key, row) in covered.collect::<Vec<_>>() {
            self.close(&key, Ending::Dismissed, row.revision, row.at, 0);
        }
        self.dismissed = dismissals.iter().map(|row| (key(row), row.revision)).collect();
    }

    /// Lets [`Self::take_due`] end the alert of an instance after a delay. That waits for no interval, because the
    /// instance causes no further alert.
    fn close(&mut self, key: &InstanceKey, ending: Ending, revision: Revision, wall: WallTime, delay_ms: u64) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let Some(problem) = &mut entry.problem else { return };
        let now = if ending == Ending::Dismissed { InstanceCondition::Removed } else { InstanceCondition::Fine };
        let due_at = wall.0.saturating_add(delay_ms);
        entry.pending = Some(ConditionChange {
            revision,
            wall: WallTime(due_at),
            before: problem.condition,
            now,
            instance: problem.instance.clone(),
            quiet_until: due_at,
            begins_to_serve: false,
            has_served: false,
            ending: Some(ending),
        });
        problem.is_closed = true;
        problem.vacancy = problem.vacancy.and_then(|vacancy| self.successors.close(vacancy));
        // Its id may come back, and that is a new problem.
        entry.problem.take_if(|problem| problem.vacancy.is_none() && problem.condition.is_final());
        if let Some(timer) = entry.timer.replace(due_at) {
            self.timers.remove(&(timer, key.clone()));
        }
        self.timers.insert((due_at, key.clone()));
    }

    /// Returns the alerts whose interval has passed, at most `count_max`.
    pub(super) fn take_due(&mut self, now: u64, count_max: usize) -> Vec<Alert> {
        let mut alerts = Vec::new();
        while let Some((at, key)) = self.timers.first().filter(|(at, _)| *at <= now).cloned()
            && alerts.len() < count_max
        {
            alerts.extend(self.evaluate(&key, at));
        }
        alerts
    }

    /// Whether [`Self::take_due`] would return more alerts.
    pub(super) fn is_overdue(&self, now: u64) -> bool {
        self.timers.first().is_some_and(|(at, _)| *at <= now)
    }

    /// Returns an alert, sets a timer, or forgets the instance.
    fn evaluate(&mut self, key: &InstanceKey, at: u64) -> Option<Alert> {
        let has_many = self.entries.len() > TRACKED_MAX;
        let entry = self.entries.get_mut(key)?;
        if let Some(timer) = entry.timer.take() {
            self.timers.remove(&(timer, key.clone()));
        }
        entry.pending.take_if(|change| change.now.is_equivalent(entry.sent));
        let may_send_at = entry.sent_at.saturating_add(self.interval_ms);
        let due_at = |change: &ConditionChange| match change.ending {
            Some(_) => change.quiet_until,
            None => change.quiet_until.max(may_send_at),
        };
        let alert = entry.pending.take_if(|change| at >= due_at(change)).map(|change| {
            entry.sent_at = at;
            let before = std::mem::replace(&mut entry.sent, change.now);
            change.into_alert(before)
        });
        let memory_ms = if has_many { self.interval_ms } else { self.expired_memory_ms.max(self.interval_ms) };
        let timer = match (&entry.pending, &entry.problem) {
            (Some(change), _) => Some(due_at(change)),
            (None, None) => Some(entry.sent_at.saturating_add(self.interval_ms)),
            (None, Some(problem)) => problem.condition.is_final().then(|| entry.sent_at.saturating_add(memory_ms)),
        };
        match timer {
            // The instance is well or long gone, and a new problem could cause an alert at once.
            Some(timer) if timer <= at => self.forget(key),
            Some(timer) => {
                entry.timer = Some(timer);
                self.timers.insert((timer, key.clone()));
            }
            None => {}
        }
        alert
    }

    fn forget(&mut self, key: &InstanceKey) {
        let Some(entry) = self.entries.remove(key) else { return };
        if let Some(timer) = entry.timer {
            self.timers.remove(&(timer, key.clone()));
        }
        if let Some(vacancy) = entry.problem.and_then(|problem| problem.vacancy) {
            self.successors.forget(vacancy);
        }
    }
}

/// An instance with only what an alert needs to name it. The whole one may be large, and is often gone.
fn outline(instance: &Instance) -> Arc<Instance> {
    let (whole, (tenant, id)) = (instance.registration(), instance.key());
    let name = ServiceName::parse(whole.name).unwrap_or_else(|_| ServiceName::parse("-").expect("a valid name"));
    let registration = Registration::new(id, name, whole.url, instance.registration.ttl_ms()).pack();
    Arc::new(Instance { tenant, registration, rare: RareFields::default(), ..*instance })
}

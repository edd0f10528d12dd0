//! The services that are down.
//!
//! A service that has served, and has no instance that serves, is down unless nothing is wrong with it: its instances
//! were stopped in order or have an order, and none is trying to start. A failure of its last instance counts at once.
//! Any other instance that does not work gets some time first, above all the minute for its start.
//!
//! This follows from the changes and the time, so no digest has it, and no outcome depends on it. Checkpoints
//! [store it](super::stored_downs) all the same, because an outage can last longer than the history reaches.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::State;
use super::census::Census;
use super::down_table::DownTable;
use super::served::Served;
use crate::health::trouble::{Cause, Duty, LAST_REPORT_MS, START_MS_MAX, later, marks};
use crate::history::{Change, ChangeKind, History, Loads};
use crate::ids::{Revision, TenantId, WallTime};
use crate::index::property::Property;
use crate::instance::Instance;
use crate::query::filter::Filter;
use crate::query::matches::Matches;
use crate::registration::Status;
use crate::visibility::Viewer;

/// A service may never return. After a day, an operator should have seen it.
pub const DOWN_MS_MAX: u64 = 86_400_000;

/// A failure that has ended stays for another day, so that a new leader can end its alert.
const REMEMBERED_MS: u64 = 2 * DOWN_MS_MAX;

/// How often old failures are forgotten.
const FORGET_INTERVAL_MS: u64 = 3_600_000;

/// A start that follows the stop of the last one within this time continues it. So a supervisor that stops each start
/// before its minute is over cannot hide an outage, and a rollback does not page twice.
const RESTART_MS_MAX: u64 = 15_000;

/// A service that fails again so soon has not really recovered.
const RELAPSE_MS_MAX: u64 = 60_000;

/// The last time that a service went down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Down {
    /// Its last instance, as the failure left it.
    pub instance: Arc<Instance>,
    pub cause: Cause,
    /// Of the change that left the service with nothing but this instance's trouble.
    pub revision: Revision,
    pub since: WallTime,
    /// Whether it had been down before.
    pub is_repeated: bool,
    /// Whether it had only just recovered, as in a loop of crashes.
    pub is_relapse: bool,
    /// Whether it counted only some time after its revision.
    pub is_late: bool,
    pub end: Option<DownEnd>,
    /// Whether the token that registered the instance is no longer valid.
    pub has_lost_token: bool,
    /// Whether an instance has failed that served, or was lost. Then no later stop is an orderly end of the service.
    pub(super) has_failure: bool,
    /// Until when a reported error may turn out to be a part of a start or a stop. None for the other causes.
    pub(super) grace_ends_at: Option<WallTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DownEnd {
    pub by: EndedBy,
    /// The first revision that is known to come no earlier.
    pub revision: Revision,
    pub at: WallTime,
}

/// The position of a variant is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndedBy {
    Serving,
    /// The reported error was a part of an orderly stop.
    Stop,
    /// The instances that did not work were stopped in order, and no other start has followed.
    NoRestart,
    /// The instances that did not work have an order.
    Order,
    Dismissal,
}

impl DownEnd {
    /// Whether its revision is that of a change that caused it. Otherwise no change need have this revision yet.
    pub fn is_change(&self) -> bool {
        !matches!(self.by, EndedBy::NoRestart | EndedBy::Dismissal)
    }

    fn by(by: EndedBy, change: &Change<'_>) -> Self {
        let at = if by == EndedBy::NoRestart { later(change.wall, RESTART_MS_MAX) } else { change.wall };
        Self { by, revision: change.revision, at }
    }
}

impl Down {
    pub fn service(&self) -> &str {
        self.instance.registration().name
    }

    pub fn lasts(&self, now: WallTime) -> bool {
        !self.has_ended(now) && now < later(self.since, DOWN_MS_MAX)
    }

    /// Whether it may still turn out to be a part of an orderly start or stop.
    pub fn may_be_orderly(&self, now: WallTime) -> bool {
        self.grace_ends_at.is_some_and(|end| now <= end)
    }

    fn has_ended(&self, now: WallTime) -> bool {
        self.end.is_some_and(|end| end.by != EndedBy::NoRestart || end.at <= now)
    }

    /// The times at which an answer about it changes without a change of the registry.
    fn turning_points(&self) -> impl Iterator<Item = WallTime> {
        let grace_is_over = self.grace_ends_at.map(|end| later(end, 1));
        let end = self.end.map(|end| end.at);
        [Some(self.since), grace_is_over, end, Some(later(self.since, DOWN_MS_MAX))].into_iter().flatten()
    }

    /// For one that is foreseen.
    fn has_begun(&self, now: WallTime) -> bool {
        self.end.is_none() && self.since <= now
    }

    /// Follows a change that leaves the service without a serving instance.
    fn go_on(&mut self, change: &Change<'_>, failure: Option<Cause>, has_failing: bool) {
        let was_failing = change.before.is_some_and(|before| before.duty() == Duty::Failing);
        let has_order = change.after.is_some_and(|after| !after.rare.orders().is_empty());
        if matches!(failure, Some(Cause::Crash | Cause::Expiry)) {
            (self.end, self.has_failure, self.grace_ends_at) = (None, true, None);
        } else if change.kind == ChangeKind::Deregistered
            && change.instance().created_revision == self.instance.created_revision
            && self.may_be_orderly(change.wall)
        {
            self.end = Some(DownEnd::by(EndedBy::Stop, change));
        } else if has_failing {
            self.end = None;
        } else if has_order && (was_failing || change.before.is_none()) {
            self.end = Some(DownEnd::by(EndedBy::Order, change));
        } else if was_failing && !self.has_failure {
            self.end = Some(DownEnd::by(EndedBy::NoRestart, change));
        }
    }
}

/// See [`State::downs_version`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DownsVersion([u64; 2], [u128; 2]);

#[derive(Debug)]
pub(super) struct DownServices {
    census: Census,
    /// Those that have ended stay too, so that a new leader can end their alerts.
    pub(super) begun: DownTable,
    /// Those that begin at their time, unless a change prevents that. They move at the next change of their service.
    pub(super) foreseen: DownTable,
    pub(super) served: Served,
    /// The number of the interval in which old failures were last forgotten.
    forgotten_in: u64,
}

impl DownServices {
    pub(super) fn new(seed: u64) -> Self {
        let (begun, foreseen) = Default::default();
        Self { census: Census::new(seed, []), begun, foreseen, served: Served::default(), forgotten_in: 0 }
    }

    pub(super) fn census(&self) -> &Census {
        &self.census
    }

    fn follow(&mut self, history: &History, change: &Change<'_>) {
        self.census.replace(change.before, change.after);
        let names = [change.before, change.after].map(|side| side.map(|instance| instance.registration().name));
        if matches!(names, [Some(before), Some(after)] if before != after) {
            // The instance leaves one service, and joins another.
            let (mut leaves, mut joins) = (*change, *change);
            (leaves.after, joins.before) = (None, None);
            self.judge(history, &leaves);
            self.judge(history, &joins);
        } else {
            self.judge(history, change);
        }
    }

    fn judge(&mut self, history: &History, change: &Change<'_>) {
        let [was, is] = [change.before, change.after].map(|side| side.map(|instance| instance.duty()));
        if was == is && is != Some(Duty::Failing) {
            return;
        }
        let (instance, now) = (change.instance(), change.wall);
        let service = self.census.service_of(instance);
        if was == Some(Duty::Serving) && !history.fails_first_check(change) {
            self.served.note(&instance.tenant, service, change.revision);
        }
        let mut foreseen = self.foreseen.take(instance);
        if let Some(down) = foreseen.take_if(|down| down.has_begun(now)) {
            self.begun.put(down);
        }
        let has_served = self.served.contains(&instance.tenant, service);
        let (last, failing) = (self.begun.get_mut(instance), self.census.newest_failing(service));
        if self.census.count_serving(service) > 0 {
            if let Some(down) = last.filter(|down| !down.has_ended(now)) {
                down.end = Some(DownEnd::by(EndedBy::Serving, change));
            }
            return;
        }
        let failure = failure(history, change, has_served, last.as_deref());
        let is_repeated = last.is_some();
        let is_recent = |end: DownEnd| end.by == EndedBy::Serving && now < later(end.at, RELAPSE_MS_MAX);
        let is_relapse = last.as_ref().and_then(|down| down.end).is_some_and(is_recent);
        if let Some(down) = last.filter(|down| down.lasts(now)) {
            down.go_on(change, failure, failing.is_some());
            if down.lasts(now) {
                return;
            }
        }
        let new = |instance: &Arc<Instance>, cause, since| Down {
            instance: instance.clone(),
            cause,
            revision: change.revision,
            since,
            is_repeated,
            is_relapse,
            is_late: failure.is_none(),
            end: None,
            has_lost_token: false,
            has_failure: failure.is_some(),
            grace_ends_at: None,
        };
        if let Some(cause) = failure {
            let grace_ends_at = (cause == Cause::Report)
                .then(|| history.registered_error_counts_at(instance).unwrap_or(later(now, LAST_REPORT_MS)));
            return self.begun.put(Down { grace_ends_at, ..new(instance, cause, now) });
        }
        match (failing.filter(|_| has_served), foreseen.filter(|down| !down.has_ended(now))) {
            (Some(failing), earlier) => {
                let (cause, since) = history.trouble_of(failing, now);
                let since = earlier.map_or(since, |earlier| earlier.since.clamp(now, since));
                self.foreseen.put(new(failing, cause, since));
            }
            (None, Some(mut earlier)) => {
                earlier.end.get_or_insert(DownEnd::by(EndedBy::NoRestart, change));
                self.foreseen.put(earlier);
            }
            (None, None) => {}
        }
    }

    fn forget_old(&mut self, now: WallTime) {
        let interval = now.0 / FORGET_INTERVAL_MS;
        if std::mem::replace(&mut self.forgotten_in, interval) != interval {
            let is_old = |down: &Down| later(down.since, REMEMBERED_MS).0 < interval * FORGET_INTERVAL_MS;
            self.begun.forget(is_old);
            self.foreseen.forget(is_old);
        }
    }
}

/// The failure that counts at once, by a change that leaves a service without a serving instance.
fn failure(history: &History, change: &Change<'_>, has_served: bool, last: Option<&Down>) -> Option<Cause> {
    if let Some(cause) = change.lost_start() {
        return (has_served && !history.awaits_first_report(change)).then_some(cause);
    }
    // An instance with a `health_check` is offered until its first result. If that fails, the service was not back.
    let is_recent = |end: DownEnd| end.by == EndedBy::Serving && change.wall < later(end.at, START_MS_MAX);
    let was_not_back = history.fails_first_check(change) && last.and_then(|last| last.end).is_some_and(is_recent);
    change.failure().filter(|_| !history.is_start(change) || was_not_back)
}

impl State {
    /// The last failure of each service of a tenant as it is at this time, by name. See [`Down::lasts`].
    pub fn downs_of(&self, tenant: &TenantId, now: WallTime) -> Vec<Down> {
        let now = now.max(self.wall);
        let foreseen = self.down.foreseen.of_tenant(tenant).filter(|down| down.has_begun(now));
        let mut by_name = BTreeMap::new();
        for down in self.down.begun.of_tenant(tenant).chain(foreseen) {
            by_name.insert(down.service(), down);
        }
        let complete = |down: &Down| {
            let token = down.instance.rare.registered_by().and_then(|by| self.access_token(by.token_id()?));
            let has_lost_token = token.is_some_and(|token| token.is_over(self.now));
            Down { end: self.end_of(down, now), has_lost_token, ..down.clone() }
        };
        by_name.into_values().map(complete).collect()
    }

    /// While this is the same, only time changes [`Self::downs_of`], apart from the tokens of their instances.
    pub fn downs_version(&self, tenant: &TenantId) -> DownsVersion {
        let dismissals = [self.tables.dismissals.fingerprint(), self.tables.service_dismissals.fingerprint()];
        DownsVersion([self.down.begun.version(tenant), self.down.foreseen.version(tenant)], dismissals)
    }

    /// The next time at which one of a tenant's failures begins, counts or ends, unless the registry changes.
    pub fn downs_change_at(&self, tenant: &TenantId, now: WallTime) -> Option<WallTime> {
        let all = self.down.begun.of_tenant(tenant).chain(self.down.foreseen.of_tenant(tenant));
        all.flat_map(Down::turning_points).filter(|time| *time > now).min()
    }

    fn end_of(&self, down: &Down, now: WallTime) -> Option<DownEnd> {
        let mut own = down.end.filter(|_| down.has_ended(now));
        if let Some(end) = own.as_mut().filter(|end| !end.is_change()) {
            end.revision =
                Revision(self.history.of(&down.instance.tenant).revision_at(end.at).unwrap_or(end.revision).0 + 1);
        }
        own.into_iter().chain(self.dismissal_of(down)).min_by_key(|end| end.at)
    }

    /// The tenants for which [`Self::downs_of`] may have something.
    pub fn tenants_with_downs(&self) -> BTreeSet<&TenantId> {
        self.down.begun.tenants().chain(self.down.foreseen.tenants()).collect()
    }

    pub(crate) fn offered(&self, tenant: &TenantId, service: &str, viewer: &Viewer) -> Matches<'_> {
        let (names, statuses) = (vec![service.into()], vec![Status::Active, Status::Degraded]);
        self.find(tenant, &Filter { names, statuses, viewer: viewer.clone(), ..Filter::default() })
    }

    /// How many instances of a service are active or degraded.
    pub fn count_offered(&self, tenant: &TenantId, service: &str, viewer: &Viewer) -> u64 {
        self.offered(tenant, service, viewer).len()
    }

    /// The same without those that stop.
    pub fn count_serving(&self, tenant: &TenantId, service: &str, viewer: &Viewer) -> u64 {
        let is_stopping = |slot| self.instance(slot).is_stopping();
        self.offered(tenant, service, viewer).except(Property::LabelKey(marks::STOPPING), is_stopping).len()
    }

    /// Follows the changes after a revision.
    pub(super) fn note_down_services(&mut self, after: Revision) {
        for change in self.history.after(after, Loads::Skipped).into_iter().flatten() {
            self.down.follow(&self.history, &change);
        }
        self.down.forget_old(self.wall);
    }

    /// Follows the whole history, after the instances were loaded.
    pub(super) fn derive_down_services(&mut self) {
        let instances = self.entries.iter().flatten().map(|entry| &entry.instance);
        self.down.census = Census::new(self.options.seed, instances);
        let changes = || self.history.all_after(Revision(0)).filter(|change| !change.is_load_only());
        changes().rev().for_each(|change| self.down.census.replace(change.after, change.before));
        changes().for_each(|change| self.down.follow(&self.history, &change));
    }
}

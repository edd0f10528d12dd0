//! The problems of a tenant that alerts are about, as they are now.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use rollcall_api::AlertKind;
use rollcall_registry::{Change, Filter, Instance, InstanceView, ServiceDismissal, Sort, Status, WallTime};

use super::alertmanager::EXPIRED_ACTIVE_MS;
use super::condition::{ConditionChange, InstanceCondition};
use super::dismissals_of;
use super::message::kind;
use super::tracker::{Alert, EXPIRED_MEMORY_MS, Tracker};
use crate::caller::Caller;
use crate::node::Node;
use crate::read::history::{HistoryCursor, Progress, READ_CHANGES_MAX};
use crate::read::readers::{assert_measured, pause};
use crate::read::view::View;

/// Most problems in one list. People need the worst, and the number of all.
const PROBLEMS_MAX: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: AlertKind,
    /// None for a problem of the whole tenant.
    pub instance: Option<Arc<Instance>>,
    pub since: WallTime,
    /// Whether it may have begun earlier.
    pub or_earlier: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problems {
    /// The worst first: protection in force, then instances in error, expired, degraded and offline.
    pub worst: Vec<Problem>,
    /// The number of all.
    pub total: u64,
}

impl Problems {
    /// Adds the visible instances with these statuses.
    fn add_present(&mut self, view: &View<'_>, statuses: &[Status], gone: &Gone<'_>) {
        let names = gone.service.into_iter().map(Into::into).collect();
        let search = view.by.search(Filter { statuses: statuses.to_vec(), names, ..Filter::default() });
        let found = view.page(&search.sorted(Sort::Worst).page(None, PROBLEMS_MAX), None);
        // Only an earlier revision can be forgotten.
        let mut page = found.unwrap_or_default().page;
        let harmless = page.found.extract_if(.., |InstanceView { instance, .. }| {
            InstanceCondition::for_instance(instance).is_harmless()
                || view.state.grace_ends_at(instance).is_some_and(|end| view.wall_now() < end)
                || gone.tracker.is_settled(instance)
                || gone.is_dismissed(instance)
        });
        self.total += page.total - harmless.count() as u64;
        self.worst.extend(page.found.iter().filter_map(|InstanceView { instance, status_since, .. }| {
            let start = status_since.as_ref()?;
            Some(Problem {
                kind: kind(InstanceCondition::for_instance(instance)),
                instance: Some(instance.clone()),
                since: start.at,
                or_earlier: start.or_earlier,
            })
        }));
    }
}

/// Finds the instances that have expired or crashed lately, and are neither back nor replaced. It reads the history as
/// the alerts do.
struct Gone<'s> {
    /// None for all.
    service: Option<&'s str>,
    since: WallTime,
    cursor: HistoryCursor,
    tracker: Tracker,
    dismissals: Vec<ServiceDismissal>,
    found: HashMap<Box<str>, Alert>,
}

impl<'s> Gone<'s> {
    fn new(view: &View<'_>, service: Option<&'s str>, memory_ms: u64) -> Self {
        let since = WallTime(view.wall_now().0.saturating_sub(memory_ms));
        // A successor can come a TTL before the expiry.
        let start = view.history().revision_at(WallTime(since.0.saturating_sub(EXPIRED_MEMORY_MS)));
        let cursor = HistoryCursor::at(view.state, start.unwrap_or_default());
        let tracker = Tracker::new(0, memory_ms);
        Self { service, since, cursor, tracker, dismissals: Vec::new(), found: HashMap::new() }
    }

    /// Applies what has happened without a change, after the last [`Self::read`].
    fn finish(&mut self, view: &View<'_>) {
        let (tenant, now) = (&view.by.tenant, view.wall_now());
        self.dismissals = dismissals_of(view.state, tenant, &view.state.downs_of(tenant, now));
        self.tracker.dismiss(&self.dismissals);
        for alert in self.tracker.take_due(now.0, usize::MAX).iter().filter(|alert| alert.ending.is_some()) {
            self.found.remove(alert.instance.id());
        }
    }

    /// For a problem that is older than the changes that the tracker has got.
    fn is_dismissed(&self, instance: &Instance) -> bool {
        let found = self.dismissals.binary_search_by(|it| (*it.service).cmp(instance.registration().name));
        found.is_ok_and(|at| instance.revision <= self.dismissals[at].revision)
    }

    /// Reads the next changes. Returns whether there are more.
    fn read(&mut self, view: &View<'_>) -> bool {
        let service = self.service;
        let is_visible = |instance: &Instance| {
            instance.tenant == view.by.tenant
                && service.is_none_or(|service| service == instance.registration().name)
                && view.by.viewer.sees(instance)
        };
        let each = |change: &Change<'_>| {
            if change.is_load_only() || !is_visible(change.instance()) {
                return;
            }
            let Some(change) = ConditionChange::from_registry(view.state, change) else { return };
            self.found.remove(change.instance.id());
            for alert in
                self.tracker.apply(&change).into_iter().chain(self.tracker.take_due(change.wall.0, usize::MAX))
            {
                match alert.now.is_final() && alert.wall > self.since {
                    true => self.found.insert(alert.instance.id().into(), alert),
                    false => self.found.remove(alert.instance.id()),
                };
            }
        };
        // The history drops its oldest changes meanwhile.
        self.cursor.revision = self.cursor.revision.max(view.history().oldest_known());
        self.cursor.advance_for(view.state, &view.by.tenant, READ_CHANGES_MAX, each) == Progress::More
    }
}

impl Node {
    /// The present problems that the caller may see. Call [`Self::wait_for`] first.
    pub async fn problems(&self, by: &Caller) -> Problems {
        self.problems_of(by, None, EXPIRED_MEMORY_MS).await
    }

    /// How many instances of a service may have an active alert at some target.
    pub(crate) async fn count_alerts(&self, by: &Caller, service: &str) -> u64 {
        self.problems_of(by, Some(service), EXPIRED_ACTIVE_MS).await.total
    }

    /// Instances that are gone count for `memory_ms`.
    async fn problems_of(&self, by: &Caller, service: Option<&str>, memory_ms: u64) -> Problems {
        assert_measured();
        let mut gone = self.read(by, |view| Gone::new(view, service, memory_ms));
        while self.read(by, |view| gone.read(view)) {
            pause().await;
        }
        self.read(by, |view| gone.finish(view));
        let mut found: Vec<_> = std::mem::take(&mut gone.found).into_values().collect();
        found.sort_unstable_by_key(|alert| Reverse(alert.revision));
        let further = found.split_off(found.len().min(PROBLEMS_MAX)).len();
        self.read(by, |view| {
            let mut problems = Problems::default();
            if let Some(since) = view.protection_status().since.filter(|_| service.is_none()) {
                let kind = AlertKind::ProtectionBegun;
                problems.worst.push(Problem { kind, instance: None, since, or_earlier: false });
                problems.total += 1;
            }
            problems.add_present(view, &[Status::Error], &gone);
            // A crashed instance may still be registered.
            found.retain(|alert| view.get(&alert.instance.key().1).is_none());
            problems.total += (found.len() + further) as u64;
            problems.worst.extend(found.iter().map(|Alert { now, instance, wall, .. }| Problem {
                kind: kind(*now),
                instance: Some(instance.clone()),
                since: *wall,
                or_earlier: false,
            }));
            problems.add_present(view, &[Status::Degraded, Status::Offline], &gone);
            problems.worst.truncate(PROBLEMS_MAX);
            problems
        })
    }
}

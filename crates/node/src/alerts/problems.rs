//! The problems of a tenant that alerts are about, as they are now.

use std::collections::HashSet;

use rollcall_api::AlertKind;
use rollcall_registry::{ChangeKind, Filter, InstanceView, Revision, Sort, Status, WallTime};

use super::message::kind;
use super::tracker::{EXPIRED_MEMORY_MS, InstanceCondition};
use crate::caller::Caller;
use crate::history::READ_CHANGES_MAX;
use crate::node::Node;
use crate::readers::{assert_measured, pause};
use crate::time::Moment;
use crate::view::View;

/// Most problems in one list. People need the worst, and the number of all.
const PROBLEMS_MAX: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: AlertKind,
    /// The id and the service of the instance. None for a problem of the whole tenant.
    pub instance: Option<(Box<str>, Box<str>)>,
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
    fn add_present(&mut self, view: &View<'_>, statuses: &[Status]) {
        let search = view.by.search(Filter { statuses: statuses.to_vec(), ..Filter::default() });
        let found = view.page(&search.sorted(Sort::Worst).page(None, PROBLEMS_MAX), None);
        // Only an earlier revision can be forgotten.
        let mut page = found.unwrap_or_default().page;
        // These only await their first check, or stop.
        let harmless =
            page.found.extract_if(.., |view| InstanceCondition::for_instance(&view.instance).is_harmless());
        self.total += page.total - harmless.count() as u64;
        self.worst.extend(page.found.iter().filter_map(|InstanceView { instance, status_since, .. }| {
            let start = status_since.as_ref()?;
            Some(Problem {
                kind: kind(InstanceCondition::for_instance(instance)),
                instance: Some((instance.id().into(), instance.registration().name.into())),
                since: start.at,
                or_earlier: start.or_earlier,
            })
        }));
    }
}

/// Finds the instances that have expired lately and are not back.
struct Expired {
    since: WallTime,
    /// The changes up to this revision were not read.
    unread: Revision,
    /// The instances whose last change was read.
    seen: HashSet<Box<str>>,
    /// The latest first.
    found: Vec<Problem>,
    total: u64,
}

impl Expired {
    fn new(view: &View<'_>) -> Self {
        let Moment { wall_clock, cluster_time, .. } = view.moment();
        let since = WallTime(wall_clock.at(cluster_time).0.saturating_sub(EXPIRED_MEMORY_MS));
        Self { since, unread: view.revision(), seen: HashSet::new(), found: Vec::new(), total: 0 }
    }

    /// Reads the next earlier changes. Returns whether there are more.
    fn read_earlier(&mut self, view: &View<'_>) -> bool {
        let state = view.state;
        let end = state.revision_at(self.since).unwrap_or_else(|| state.oldest_known());
        let start = Revision(self.unread.0.saturating_sub(READ_CHANGES_MAX as u64)).max(end);
        if start >= self.unread {
            return false;
        }
        let Some(changes) = state.changes_after(start) else { return false };
        let changes = changes.take_while(|change| change.revision <= self.unread);
        let removals: Vec<_> = changes.filter(|change| change.after.is_none()).collect();
        for change in removals.into_iter().rev() {
            let instance = change.instance();
            let is_visible = instance.tenant == view.by.tenant && view.by.viewer.sees(instance);
            let is_last_change = is_visible
                && state.get(&view.by.tenant, &instance.key().1).is_none()
                && self.seen.insert(instance.id().into());
            if !is_last_change || change.kind != ChangeKind::Expired {
                continue;
            }
            self.total += 1;
            if self.found.len() < PROBLEMS_MAX {
                self.found.push(Problem {
                    kind: AlertKind::Expired,
                    instance: Some((instance.id().into(), instance.registration().name.into())),
                    since: change.wall,
                    or_earlier: false,
                });
            }
        }
        self.unread = start;
        start > end
    }
}

impl Node {
    /// The present problems that the caller may see. Call [`Self::wait_for`] first.
    pub async fn problems(&self, by: &Caller) -> Problems {
        assert_measured();
        let mut expired = self.read(by, Expired::new);
        while self.read(by, |view| expired.read_earlier(view)) {
            pause().await;
        }
        self.read(by, |view| {
            let mut problems = Problems::default();
            if let Some(since) = view.protection_status().since {
                let kind = AlertKind::ProtectionBegun;
                problems.worst.push(Problem { kind, instance: None, since, or_earlier: false });
                problems.total += 1;
            }
            problems.add_present(view, &[Status::Error]);
            problems.total += expired.total;
            problems.worst.append(&mut expired.found);
            problems.add_present(view, &[Status::Degraded, Status::Offline]);
            problems.worst.truncate(PROBLEMS_MAX);
            problems
        })
    }
}

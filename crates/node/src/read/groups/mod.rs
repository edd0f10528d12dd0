//! The instances of a tenant, grouped by service, for overviews.
//!
//! The node counts the instances of a question once, and then updates the counts by each change. So an answer depends
//! on the number of services, and not on that of instances.

mod cached;
mod counts;
mod minutes;

use std::cmp::Reverse;

use rollcall_registry::query::Forgotten;
use rollcall_registry::{Filter, Revision, Status, TenantHistory, Viewer, Visibility, WallTime, begins_in_any_case};
use serde::{Deserialize, Serialize};

use crate::caller::Caller;
use crate::node::Node;
use crate::read::Reader;
use crate::read::view::Search;
use cached::CountedServices;
pub(crate) use cached::GroupCache;
pub use minutes::ChangeMinute;

/// Which services to list, and in which order.
#[derive(Clone, Debug)]
pub struct GroupSearch {
    /// Selects the instances that count. The statuses and `suspect` select whole services: those with such an
    /// instance.
    pub filter: Filter,
    /// The beginning of the service's name, in any case.
    pub prefix: Box<str>,
    pub sort: GroupSort,
    /// The end of the previous page.
    pub after: Option<GroupKey>,
    pub limit: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum GroupSort {
    /// By the share of instances in `error`, then `degraded`, `offline`, suspect and in `maintenance`.
    #[default]
    Worst,
    Name,
    /// The service with the most instances first.
    Size,
    /// The service that changed last first.
    Changed,
}

/// The position of a service in its order. Cursors contain it as JSON.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupKey(Reverse<[u64; 5]>, Box<str>);

/// The number of instances with each status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatusCounts([u64; Status::ALL.len()]);

impl StatusCounts {
    pub fn get(&self, status: Status) -> u64 {
        self.0[status as usize]
    }

    pub(crate) fn add(&mut self, status: Status, count: u64) {
        self.0[status as usize] += count;
    }
}

/// The matching instances of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub name: Box<str>,
    pub instances: u64,
    pub statuses: StatusCounts,
    /// The instances that protection keeps although their leases have run out.
    pub suspects: u64,
    /// The versions with the most instances, the largest first.
    pub versions: Vec<GroupShare>,
    /// Like `versions`.
    pub zones: Vec<GroupShare>,
    /// The last change of an instance, which may have been its removal.
    pub changed: Revision,
    /// The time of that change. If the history no longer has the change, this is the latest time in the instance: of
    /// its first registration, an order, or a new check result.
    pub changed_at: WallTime,
}

/// The instances of one service that have the same version or zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupShare {
    /// None for instances without a version or zone.
    pub value: Option<Box<str>>,
    pub instances: u64,
    pub statuses: StatusCounts,
    /// The sum of the weights of those instances that get new work.
    pub weight: u64,
}

#[derive(Clone, Debug)]
pub struct GroupPage {
    pub groups: Vec<Group>,
    /// All selected services, not only those on this page.
    pub total: u64,
    /// How many services have an instance with each status, whatever statuses the search names.
    pub services: StatusCounts,
    /// The instances of these services.
    pub instances: StatusCounts,
    pub revision: Revision,
    /// The start of the next page, if there is one.
    pub next: Option<GroupKey>,
}

impl GroupPage {
    fn new(counted: &CountedServices, search: &GroupSearch) -> Self {
        let CountedServices { revision, services: all } = counted;
        let prefix = search.prefix.to_lowercase();
        let GroupSearch { filter: Filter { statuses, suspect, .. }, sort, after, limit, .. } = search;
        let (mut services, mut instances) = (StatusCounts::default(), StatusCounts::default());
        let (mut rows, mut total) = (Vec::new(), 0);
        for (name, service) in all.iter().filter(|(name, _)| begins_in_any_case(name, &prefix)) {
            let counts = service.statuses;
            for status in Status::ALL {
                services.add(*status, u64::from(counts.get(*status) > 0));
                instances.add(*status, counts.get(*status));
            }
            let has_status = statuses.is_empty() || statuses.iter().any(|status| counts.get(*status) > 0);
            if !has_status || suspect.is_some_and(|wanted| wanted != (service.suspects > 0)) {
                continue;
            }
            total += 1;
            let key = (service.order(*sort), name);
            if after.as_ref().is_none_or(|after| key > (after.0, &*after.1)) {
                rows.push((key, service));
            }
        }
        // One more shows whether there is another page.
        if rows.len() > limit + 1 {
            rows.select_nth_unstable_by_key(*limit, |(key, _)| *key);
            rows.truncate(limit + 1);
        }
        rows.sort_unstable_by_key(|(key, _)| *key);
        let has_more = rows.len() > *limit;
        rows.truncate(*limit);
        let next = rows.last().filter(|_| has_more).map(|((order, name), _)| GroupKey(*order, (*name).into()));
        let groups = rows.into_iter().map(|((_, name), service)| service.group(name)).collect();
        Self { groups, total, services, instances, revision: *revision, next }
    }

    /// Takes exact times from the history, where it has them.
    fn date_changes(&mut self, history: TenantHistory<'_>) {
        for group in &mut self.groups {
            let change = history.change(group.changed);
            group.changed_at = change.map_or(group.changed_at, |change| change.wall);
        }
    }
}

/// Clients that see no restricted or private instance all see the same. So they share one question. A client that saw
/// such an instance keeps its own question. Otherwise it would not see that the instance has expired.
fn share(reader: &impl Reader, questions: &GroupCache, search: Search) -> Search {
    let (tenant, filter) = (search.tenant().clone(), search.filter().clone());
    if !matches!(filter.viewer, Viewer::One { .. }) || questions.knows(&search) {
        return search;
    }
    let hidden = Filter {
        visibilities: vec![Visibility::Restricted, Visibility::Private],
        statuses: Status::ALL.to_vec(),
        viewer: filter.viewer.clone(),
        ..Filter::default()
    };
    let Search { query, .. } = Search::new(tenant.clone(), hidden);
    if reader.read(|state| state.count(&query)) > 0 {
        return search;
    }
    Search::new(tenant, Filter { viewer: Viewer::Unnamed, ..filter })
}

/// Counts the instances that `instances` finds, or takes counts that the node has cached.
async fn find(
    reader: &impl Reader,
    questions: &GroupCache,
    instances: Search,
    search: &GroupSearch,
    at: Option<Revision>,
) -> Result<GroupPage, Forgotten> {
    let tenant = instances.tenant().clone();
    let cached = questions.open(&share(reader, questions, instances));
    let (epoch, present, oldest) =
        reader.read(|state| (state.epoch(), state.revision(), state.history_of(&tenant).oldest_known()));
    // Another node could not answer this either.
    if let Some(at) = at.filter(|at| *at < oldest) {
        return Err(Forgotten(at));
    }
    let mut counted = match at {
        Some(at) => cached.at(epoch, at).await,
        None => None,
    };
    if counted.is_none() && at.is_none_or(|at| at == present) {
        let current = cached.current(reader).await;
        counted = Some(current).filter(|current| at.is_none_or(|at| at == current.revision));
    }
    let counted = match counted {
        Some(counted) => counted,
        None => cached.count_at(reader, at.unwrap_or(present)).await?,
    };
    let mut page = GroupPage::new(&counted, search);
    if page.next.is_some() {
        cached.keep(epoch, counted).await;
    }
    reader.read(|state| page.date_changes(state.history_of(&tenant)));
    Ok(page)
}

impl Node {
    /// Groups the matching instances that the caller may see by service. Call [`Self::wait_for`] first. All pages
    /// show the same revision if the caller passes that of the first one. Fails if the history no longer has it.
    pub async fn groups(
        &self,
        by: &Caller,
        search: &GroupSearch,
        at: Option<Revision>,
    ) -> Result<GroupPage, Forgotten> {
        let replica = &self.running(by).replica;
        find(replica, self.group_cache(), all_instances(by, search), search, at).await
    }
}

/// The instances that count. The statuses and `suspect` select whole services.
fn all_instances(by: &Caller, search: &GroupSearch) -> Search {
    by.search(Filter { statuses: Status::ALL.to_vec(), suspect: None, ..search.filter.clone() })
}

#[cfg(test)]
mod tests;

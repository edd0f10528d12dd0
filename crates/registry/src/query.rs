//! Discovery: queries and their results, from the posting lists of the index.

pub(crate) mod beginning;
pub mod escaping;
mod federated;
pub(crate) mod filter;
pub(crate) mod filter_index;
mod foreign;
mod last_change;
pub(crate) mod mark;
pub(crate) mod matches;
mod order;
mod past;
mod pick;
mod selection;
pub mod selector;
mod worst;

use crate::health::phase::Phase;
use std::cmp::Reverse;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::{ClusterTime, InstanceId, LeaseId, Revision, TenantId};
use crate::instance::Instance;
use crate::query::filter::Filter;
use crate::query::matches::Matches;
use crate::rank::{Location, Ranker, Ranking, Score};
use crate::state::{State, StatusStart};

pub use federated::{FederatedPage, ForeignOrigin};
pub use foreign::ForeignPage;
use order::Sorter;
pub(crate) use order::Source;
pub use selection::Selection;

/// Largest page. With registrations of a few hundred bytes, its answer takes less than a megabyte.
pub const LIMIT_MAX: usize = 1_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Sort {
    #[default]
    Id,
    /// By score, best first. Equal scores are in the order of ids.
    Rank,
    /// By lease, which is the order of registration.
    Lease,
    /// By how much the instance needs an operator: first those in error, then the degraded, offline and suspect ones,
    /// those in maintenance, and the others. Equal ones are in the order of ids.
    Worst,
}

/// The end of a page in a sorted result. Cursors contain it as JSON, so its field names are part of their format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Descending. The score with [`Sort::Rank`], the severity with [`Sort::Worst`], and otherwise 0.
    score: Reverse<u32>,
    /// Only with [`Sort::Lease`].
    lease: LeaseId,
    id: InstanceId,
    /// The number of all matches. All pages show the same revision, so only the first page counts them.
    total: u64,
}

type SortKey<'a> = (Reverse<u32>, LeaseId, &'a str);

impl Position {
    fn sort_key(&self) -> SortKey<'_> {
        (self.score, self.lease, self.id.as_str())
    }
}

#[derive(Clone, Debug)]
pub struct Query {
    pub tenant: TenantId,
    pub filter: Filter,
    pub sort: Sort,
    /// Used for [`Sort::Rank`] and for scores.
    pub ranking: Ranking,
    pub after: Option<Position>,
    pub limit: usize,
}

/// An instance with its deadline. The deadline is separate because a renewal has no revision.
#[derive(Clone, Debug)]
pub struct InstanceView {
    pub instance: Arc<Instance>,
    /// One TTL after the last heartbeat. For an offline instance, it is in the past.
    pub deadline: ClusterTime,
    /// When the lease expires without another heartbeat: at the deadline, or later after an outage.
    pub expires_at: ClusterTime,
    /// None if this node does not know it: for copies of other clusters' instances.
    pub status_since: Option<StatusStart>,
    pub phase: Option<Phase>,
}

impl InstanceView {
    /// For an instance that is not read from this registry's own.
    pub fn until(instance: Arc<Instance>, deadline: ClusterTime) -> Self {
        Self { instance, deadline, expires_at: deadline, status_since: None, phase: None }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Page {
    pub found: Vec<InstanceView>,
    /// One score for each instance with [`Sort::Rank`], and otherwise empty.
    pub scores: Vec<Score>,
    /// The number of all matches.
    pub total: u64,
    pub revision: Revision,
    /// The start of the next page, if there is one.
    pub next: Option<Position>,
}

/// The history no longer has this revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("revision {0} is no longer kept")]
pub struct Forgotten(pub Revision);

/// How to choose one of the matching instances. Each strategy chooses weight 0 only if all weights are 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PickStrategy {
    /// The instance with the best score.
    Best,
    /// A random instance. Its probability is proportional to its weight. The caller passes a random number.
    Weighted(u64),
    /// Each instance in turn, in an order of this node. The caller passes a number that rises by one with each call.
    RoundRobin(u64),
    /// The instance with the lowest load. Equals take turns, so instances that report no load get equal shares.
    /// The caller passes a number as for `RoundRobin`.
    LeastLoaded(u64),
}

#[derive(Clone, Debug)]
pub struct Picked {
    pub view: InstanceView,
    pub score: Score,
    /// The number of instances from which it was chosen, including those of weight 0.
    pub candidates: u64,
}

impl Query {
    fn sort_key<'a>(&self, ranker: &Ranker<'_>, instance: &'a Instance) -> SortKey<'a> {
        let (score, lease) = match self.sort {
            Sort::Id => (0, LeaseId(0)),
            Sort::Rank => (ranker.score(instance).sort_key(), LeaseId(0)),
            Sort::Lease => (0, registration_order(instance)),
            Sort::Worst => (worst::severity(instance), LeaseId(0)),
        };
        (Reverse(score), lease, instance.id())
    }

    fn is_after(&self, key: SortKey<'_>) -> bool {
        self.after.as_ref().is_none_or(|after| key > after.sort_key())
    }

    /// The first `wanted` items after the query's position, in order.
    fn first<'a, T: Copy>(
        &self,
        ranker: &Ranker<'_>,
        found: impl Iterator<Item = (&'a Instance, T)>,
        wanted: usize,
    ) -> Vec<T> {
        let keyed = found.map(|(instance, each)| (self.sort_key(ranker, instance), each));
        lowest(keyed.filter(|(key, _)| self.is_after(*key)).collect(), wanted)
    }
}

/// The items with the lowest keys, in order.
fn lowest<K: Copy + Ord, T>(mut keyed: Vec<(K, T)>, wanted: usize) -> Vec<T> {
    if keyed.len() > wanted && wanted > 0 {
        keyed.select_nth_unstable_by_key(wanted - 1, |(key, _)| *key);
        keyed.truncate(wanted);
    }
    keyed.sort_unstable_by_key(|(key, _)| *key);
    keyed.into_iter().map(|(_, each)| each).collect()
}

/// The position in the order of registration. Instances of other clusters have no lease here, so they come last.
fn registration_order(instance: &Instance) -> LeaseId {
    if instance.lease == LeaseId(0) { LeaseId(u64::MAX) } else { instance.lease }
}

impl Page {
    /// `found` may have one instance more than the limit. This shows that there is another page.
    fn new(query: &Query, ranker: &Ranker<'_>, mut found: Vec<InstanceView>, total: u64, revision: Revision) -> Self {
        let more = found.len() > query.limit;
        found.truncate(query.limit);
        let scores = match query.sort {
            Sort::Rank => found.iter().map(|view| ranker.score(&view.instance)).collect(),
            Sort::Id | Sort::Lease | Sort::Worst => Vec::new(),
        };
        let mut page = Self { found, scores, total, revision, next: None };
        if more {
            page.next = page.end(query.sort);
        }
        page
    }

    /// Shortens the page to `count` instances.
    pub fn cut(&mut self, sort: Sort, count: usize) {
        if count < self.found.len() {
            self.found.truncate(count);
            self.scores.truncate(count);
            self.next = self.end(sort);
        }
    }

    fn end(&self, sort: Sort) -> Option<Position> {
        let instance = &self.found.last()?.instance;
        let lease = if sort == Sort::Lease { registration_order(instance) } else { LeaseId(0) };
        let score = match sort {
            Sort::Worst => worst::severity(instance),
            Sort::Id | Sort::Rank | Sort::Lease => self.scores.last().map_or(0, Score::sort_key),
        };
        Some(Position {
            score: Reverse(score),
            lease,
            id: InstanceId::from_checked(instance.id()),
            total: self.total,
        })
    }
}

impl State {
    fn ranker<'a>(&'a self, query: &'a Query) -> Ranker<'a> {
        Ranker::new(&query.ranking, &query.tenant, self.tenant_settings())
    }

    /// The score of each instance in a query's ranking, whether or not it matches.
    pub fn scores<'a>(&self, query: &Query, instances: impl IntoIterator<Item = &'a Instance>) -> Vec<Score> {
        let ranker = self.ranker(query);
        instances.into_iter().map(|instance| ranker.score(instance)).collect()
    }

    /// The number of current matches.
    pub fn count(&self, query: &Query) -> u64 {
        self.find(&query.tenant, &query.filter).len()
    }

    /// The location that an instance registered. It is unknown if there is no such instance.
    pub fn location_of(&self, tenant: &TenantId, id: &InstanceId) -> Location {
        let slot = self.slot(tenant, id.as_str());
        slot.map(|slot| Location::from_registration(&self.instance(slot).registration())).unwrap_or_default()
    }

    /// Answers from the current state.
    pub fn query(&self, query: &Query) -> Page {
        let (found, ranker) = (self.find(&query.tenant, &query.filter), self.ranker(query));
        let (slots, total) = Sorter { source: self, query, ranker: &ranker }.first(&found);
        let views = slots.into_iter().map(|slot| self.view(slot)).collect();
        Page::new(query, &ranker, views, total, self.revision())
    }

    /// A tenant's instances that match a filter.
    pub(crate) fn find(&self, tenant: &TenantId, filter: &Filter) -> Matches<'_> {
        let indexed = self.index(tenant).zip(self.ids(tenant));
        let found = indexed.map(|(index, ids)| filter.find(index, ids)).unwrap_or_default();
        match &filter.lookup {
            Some(lookup) => found.within(self.look_up(tenant, lookup)),
            None => found,
        }
    }
}

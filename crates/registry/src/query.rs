//! Discovery: queries and their results, from the posting lists of the index.

mod federated;
mod foreign;
mod last_change;
mod selection;
mod worst;

use std::cmp::Reverse;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::filter::Filter;
use crate::ids::{ClusterTime, InstanceId, LeaseId, Revision, TenantId};
use crate::index::Slot;
use crate::instance::Instance;
use crate::mark::MarkFilter;
use crate::matches::Matches;
use crate::rank::{Location, Ranker, Ranking, Score};
use crate::slots::Slots;
use crate::state::{State, StatusStart};

pub use federated::{FederatedPage, ForeignOrigin};
pub use foreign::ForeignPage;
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
    /// When the lease expires without another heartbeat. For an offline instance, it is in the past.
    pub deadline: ClusterTime,
    /// None if this node does not know it: for copies of other clusters' instances.
    pub status_since: Option<StatusStart>,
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

/// How to choose one of the matching instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PickStrategy {
    /// The instance with the best score.
    Best,
    /// A random instance. Its probability is proportional to its weight, so weight 0 is chosen only if all weights
    /// are 0. The caller passes a random number.
    Weighted(u64),
    /// Each instance in turn, in an order of this node. The caller passes a number that rises by one with each call.
    RoundRobin(u64),
    /// The instance with the lowest load. Equals take turns, so instances that report no load get equal shares. An
    /// instance of weight 0 is chosen only if all weights are 0. The caller passes a number as for `RoundRobin`.
    LeastLoaded(u64),
}

#[derive(Clone, Debug)]
pub struct Picked {
    pub view: InstanceView,
    pub score: Score,
    /// The number of instances from which it was chosen.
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
fn lowest<T>(mut keyed: Vec<(SortKey<'_>, T)>, wanted: usize) -> Vec<T> {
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

impl PickStrategy {
    /// Chooses one of `count` instances. Each call of `all` must return them in the same order.
    fn choose<'a, T, I>(self, ranker: &Ranker<'_>, count: u64, all: impl Fn() -> I) -> Option<T>
    where
        I: Iterator<Item = (&'a Instance, T)>,
    {
        let nth = |n: u64| all().nth(usize::try_from(n % count.max(1)).ok()?).map(|(_, each)| each);
        match self {
            Self::Best => {
                let ranked =
                    all().map(|(instance, each)| ((Reverse(ranker.score(instance).sort_key()), instance.id()), each));
                ranked.min_by(|(a, _), (b, _)| a.cmp(b)).map(|(_, each)| each)
            }
            Self::RoundRobin(n) => nth(n),
            Self::LeastLoaded(n) => {
                let (mut lowest, mut equals) = (None::<(bool, u32)>, Vec::new());
                for (instance, each) in all() {
                    let key = (instance.registration().weight == 0, instance.load());
                    if lowest.is_none_or(|lowest| key < lowest) {
                        lowest = Some(key);
                        equals.clear();
                    }
                    if lowest == Some(key) {
                        equals.push(each);
                    }
                }
                let turn = n.checked_rem(equals.len() as u64)?;
                equals.into_iter().nth(usize::try_from(turn).ok()?)
            }
            Self::Weighted(random) => {
                let weight = |instance: &Instance| u64::from(instance.registration().weight);
                let sum: u64 = all().map(|(instance, _)| weight(instance)).sum();
                match random.checked_rem(sum) {
                    None => nth(random),
                    Some(mut drawn) => all().find_map(|(instance, each)| {
                        let weight = weight(instance);
                        let is_drawn = drawn < weight;
                        drawn = drawn.saturating_sub(weight);
                        is_drawn.then_some(each)
                    }),
                }
            }
        }
    }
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

    /// Chooses one of the current matches, whatever the query's order and position. It chooses a suspect only if all
    /// are.
    pub fn pick(&self, query: &Query, strategy: PickStrategy) -> Option<Picked> {
        let ((found, _), ranker) = (self.without_suspects(query), self.ranker(query));
        let found = found.slots();
        let candidates = found.len();
        let all = || found.iter().map(|slot| (&**self.instance(slot), slot));
        let slot = strategy.choose(&ranker, candidates, all)?;
        let view = self.view(slot);
        let score = ranker.score(&view.instance);
        Some(Picked { view, score, candidates })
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
        let (slots, total) = match query.sort {
            Sort::Worst => (self.worst(query, &ranker, &found), found.len()),
            Sort::Id | Sort::Rank | Sort::Lease => {
                let found = found.slots();
                (self.first(query, &ranker, &found), found.len())
            }
        };
        let views = slots.into_iter().map(|slot| self.view(slot)).collect();
        Page::new(query, &ranker, views, total, self.revision())
    }

    /// The first of these slots after the query's position, and one more than its limit.
    fn first(&self, query: &Query, ranker: &Ranker<'_>, found: &Slots) -> Vec<Slot> {
        let wanted = query.limit + 1;
        match self.is_walked(query, found) {
            true => self
                .walk(query)
                .filter(|(_, slot)| found.contains(*slot))
                .map(|(_, slot)| slot)
                .take(wanted)
                .collect(),
            false => query.first(ranker, found.iter().map(|slot| (&**self.instance(slot), slot)), wanted),
        }
    }

    /// Answers from the state at `revision`, by undoing the changes since then. The ranking uses the current tenant
    /// settings. So between pages, the caller must check that [`Self::ranking_fingerprint`] is still the same.
    pub fn query_at(&self, query: &Query, revision: Revision) -> Result<Page, Forgotten> {
        if revision < self.oldest_known() || revision > self.revision() {
            return Err(Forgotten(revision));
        }
        if revision == self.revision() {
            return Ok(self.query(query));
        }
        let (found, ranker) = (self.slots(query), self.ranker(query));
        let marks = query.filter.mark_filter(self.index_seed());
        let (instances, total) = match &query.after {
            Some(after) if self.is_walked(query, &found) => {
                (self.walk_at(query, &ranker, revision, &found), after.total)
            }
            _ => self.undo(query, &ranker, revision, &found, &marks),
        };
        let views = instances.into_iter().map(|instance| self.view_of_past(instance)).collect();
        Ok(Page::new(query, &ranker, views, total, revision))
    }

    fn slots(&self, query: &Query) -> Slots {
        self.find(&query.tenant, &query.filter).slots()
    }

    /// A tenant's instances that match a filter.
    fn find(&self, tenant: &TenantId, filter: &Filter) -> Matches<'_> {
        let tenant = self.index(tenant).zip(self.ids(tenant));
        tenant.map(|(index, ids)| filter.find(index, ids)).unwrap_or_default()
    }

    /// Whether it is cheaper to go through all ids in order until the page is full than to sort all matches. That
    /// costs ids/found ids for each match. With few more ids than matches, it is cheaper even if the page takes all.
    fn is_walked(&self, query: &Query, found: &Slots) -> bool {
        /// Passing so many ids is faster than sorting one.
        const IDS_PER_MATCH: u128 = 4;
        let (ids, found) = (self.ids(&query.tenant).map_or(0, |ids| ids.len()) as u128, u128::from(found.len()));
        query.sort == Sort::Id && (found * IDS_PER_MATCH >= ids || found.pow(2) > (query.limit as u128 + 1) * ids)
    }

    /// All ids of the tenant after the query's position.
    fn walk(&self, query: &Query) -> impl Iterator<Item = (&str, Slot)> {
        let start = query.after.as_ref().map_or(Unbounded, |after| Excluded(after.id.as_str()));
        let ids = self.ids(&query.tenant).into_iter();
        ids.flat_map(move |ids| ids.range::<str, _>((start, Unbounded))).map(|(id, slot)| (id.id(), *slot))
    }

    /// The first matches at a revision, in the order of ids. It goes through the current ids, and then adds instances
    /// that were removed since.
    fn walk_at<'a>(
        &'a self,
        query: &'a Query,
        ranker: &Ranker<'_>,
        revision: Revision,
        found: &'a Slots,
    ) -> Vec<&'a Arc<Instance>> {
        let (history, wanted, anything) = (self.history(), query.limit + 1, MarkFilter::default());
        let present = self.walk(query).filter_map(|(_, slot)| {
            let instance = self.instance(slot);
            let at = history.version_at(instance, revision)?;
            let fits = if Arc::ptr_eq(at, instance) { found.contains(slot) } else { query.filter.matches(at) };
            fits.then_some(at)
        });
        let present: Vec<_> = present.take(wanted).collect();
        // Instances after the end of a full page do not matter.
        let last = present.get(query.limit).map(|instance| instance.id());
        // The mark of a removal is that of the last version. The version at the revision may differ, so any mark is
        // accepted.
        let removed = history.replaced_after(revision, &anything).filter(|(_, record)| record.after.is_none());
        let removed = removed.map(|(before, _)| before).filter(|before| {
            let key = query.sort_key(ranker, before);
            before.tenant == query.tenant && query.is_after(key) && last.is_none_or(|last| key.2 < last)
        });
        let removed = removed.filter_map(|before| history.version_at(before, revision));
        let removed = removed.filter(|before| query.filter.matches(before));
        let both = present.iter().copied().chain(removed);
        query.first(ranker, both.map(|instance| (&**instance, instance)), wanted)
    }

    /// The first matches at a revision, and the number of all. These are the current matches that have not changed
    /// since, and the earlier versions of the others.
    fn undo<'a>(
        &'a self,
        query: &'a Query,
        ranker: &Ranker<'_>,
        revision: Revision,
        found: &'a Slots,
        marks: &'a MarkFilter,
    ) -> (Vec<&'a Arc<Instance>>, u64) {
        let present = found.iter().map(|slot| self.instance(slot)).filter(|instance| instance.revision <= revision);
        // The first change after the revision replaced the version that was current then.
        let replaced = self.history().replaced_after(revision, marks).map(|(before, _)| before);
        let replaced = replaced.filter(|before| before.revision <= revision && before.tenant == query.tenant);
        let both: Vec<_> = present.chain(replaced.filter(|before| query.filter.matches(before))).collect();
        let total = both.len() as u64;
        (query.first(ranker, both.into_iter().map(|instance| (&**instance, instance)), query.limit + 1), total)
    }
}

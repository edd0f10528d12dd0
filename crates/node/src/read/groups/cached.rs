//! Keeps the counts of the latest questions, and updates them by what has changed since. So a page that many people
//! look at costs little, however many instances there are.

use std::collections::VecDeque;
use std::sync::Arc;

use rollcall_registry::query::{Forgotten, LIMIT_MAX};
use rollcall_registry::{Change, Epoch, Filter, Instance, Page, Position, Revision, State, TenantId};
use tokio::sync::Mutex as AsyncMutex;

use super::counts::{MatchingSides, Services};
use super::minutes::{ChangeMinutes, count_minutes};
use crate::read::cache::{BoundedCache, Weight};
use crate::read::history::{HistoryCursor, Progress, READ_CHANGES_MAX, catch_up};
use crate::read::readers::{assert_measured, behind_others, pause};
use crate::read::view::Search;
use crate::read::{FIRST_PAGE_MAX, Reader};

/// How many instances to read under one lock. That takes less than a millisecond. In tests it is less than they have,
/// so that the registry changes while the node counts.
const READ_INSTANCES_MAX: usize = if cfg!(test) { 7 } else { LIMIT_MAX };

/// How many questions the node keeps. Each tenant, filter and viewer is a question of its own.
const QUESTIONS_MAX: usize = 64;

/// The size of all cached counts: each service, version of a service and zone of a service counts as one. They take
/// about 300 bytes each, and 80 MB together.
const SIZE_MAX: usize = 1 << 18;

/// How many earlier revisions of one question the node keeps, for callers that read page after page.
const EARLIER_MAX: usize = 4;

/// The counts of all matching instances at one revision.
#[derive(Clone, Debug)]
pub(super) struct CountedServices {
    pub(super) revision: Revision,
    pub(super) services: Arc<Services>,
}

/// What the node knows about one question.
#[derive(Debug)]
struct Cached {
    epoch: Epoch,
    current: CountedServices,
    /// The last one is the newest.
    earlier: VecDeque<CountedServices>,
    /// At the same revision as `current`. None until a caller asks for them.
    minutes: Option<ChangeMinutes>,
}

/// The counts for one question.
#[derive(Debug)]
pub(super) struct CachedServices {
    /// Finds the instances that count.
    search: Search,
    /// None before the first use.
    cached: AsyncMutex<Option<Cached>>,
    size: Weight,
}

pub(crate) struct GroupCache(BoundedCache<(TenantId, Filter), CachedServices>);

impl Default for GroupCache {
    fn default() -> Self {
        Self(BoundedCache::with_weight_max(QUESTIONS_MAX, SIZE_MAX))
    }
}

impl GroupCache {
    pub(super) fn open(&self, search: &Search) -> Arc<CachedServices> {
        let new = |size| CachedServices { search: search.clone(), cached: AsyncMutex::new(None), size };
        self.0.get_or_insert((search.tenant().clone(), search.filter().clone()), new)
    }

    /// Whether a caller has asked exactly this lately.
    pub(super) fn knows(&self, search: &Search) -> bool {
        self.0.get(&(search.tenant().clone(), search.filter().clone())).is_some()
    }
}

impl Cached {
    /// Drops the earliest revisions until the others fit. Returns the size of these, as if they shared no parts.
    fn shrink(&mut self) -> usize {
        let all = self.earlier.iter().chain([&self.current]);
        let mut size: usize = all.map(|counted| counted.services.size()).sum();
        while self.earlier.len() > EARLIER_MAX || size > SIZE_MAX {
            let Some(dropped) = self.earlier.pop_front() else { break };
            size -= dropped.services.size();
        }
        size
    }

    /// Reads the next changes.
    fn step(&mut self, reader: &impl Reader, search: &Search, needed: Revision) -> (Progress, Revision) {
        if self.current.revision < needed {
            // Copies the list of services if an earlier revision shares it. A long one would hold up writes.
            let _ = Arc::make_mut(&mut self.current.services);
        }
        let CountedServices { revision, services } = &mut self.current;
        let mut cursor = HistoryCursor { epoch: self.epoch, revision: *revision };
        let count = |change: &Change<'_>| {
            if change.instance().tenant == *search.tenant()
                && let Some(sides) = MatchingSides::new(change, search.filter())
            {
                Arc::make_mut(services).apply(change, &sides);
                if let Some(minutes) = &mut self.minutes {
                    minutes.count(change, &sides);
                }
            }
        };
        let progress = reader.read(|state| cursor.advance_for(state, search.tenant(), READ_CHANGES_MAX, count));
        *revision = cursor.revision;
        (progress, cursor.revision)
    }
}

impl CachedServices {
    /// The counts at the present revision.
    pub(super) async fn current(&self, reader: &impl Reader) -> CountedServices {
        let needed = reader.read(State::revision);
        let mut cached = behind_others(self.cached.lock()).await;
        let current = self.update(&mut cached, reader, needed).await.current.clone();
        self.limit(&mut cached);
        current
    }

    /// The changes of the last hour, and the revision up to which they are counted.
    pub(super) async fn minutes(&self, reader: &impl Reader) -> (ChangeMinutes, Revision) {
        let needed = reader.read(State::revision);
        let mut cached = behind_others(self.cached.lock()).await;
        let counted = self.update(&mut cached, reader, needed).await;
        let revision = counted.current.revision;
        let minutes = match &counted.minutes {
            Some(minutes) => minutes.clone(),
            None => {
                let minutes = count_minutes(reader, &self.search, revision).await;
                counted.minutes.insert(minutes).clone()
            }
        };
        self.limit(&mut cached);
        (minutes, revision)
    }

    /// Reads what has changed up to `needed`, or counts all instances.
    async fn update<'k>(
        &self,
        cached: &'k mut Option<Cached>,
        reader: &impl Reader,
        needed: Revision,
    ) -> &'k mut Cached {
        assert_measured();
        let step = |cached: &mut Cached| cached.step(reader, &self.search, needed);
        if !catch_up(needed, || cached.as_mut().map_or((Progress::Lost, needed), step)).await {
            let (epoch, current) = count_all(reader, &self.search).await;
            *cached = Some(Cached { epoch, current, earlier: VecDeque::new(), minutes: None });
        }
        cached.as_mut().expect("counts that were lost are made again")
    }

    /// Drops the counts if there is no room for so many. The next caller counts again.
    fn limit(&self, cached: &mut Option<Cached>) {
        let mut size = cached.as_mut().map_or(0, Cached::shrink);
        if size > SIZE_MAX {
            (*cached, size) = (None, 0);
        }
        self.size.set(size);
    }

    /// The counts at an earlier revision, if the node still has them.
    pub(super) async fn at(&self, epoch: Epoch, revision: Revision) -> Option<CountedServices> {
        let cached = behind_others(self.cached.lock()).await;
        let cached = cached.as_ref().filter(|cached| cached.epoch == epoch)?;
        let mut all = cached.earlier.iter().chain([&cached.current]);
        all.find(|counted| counted.revision == revision).cloned()
    }

    /// Counts the instances as they were at an earlier revision. Fails if the history no longer has it.
    pub(super) async fn count_at(
        &self,
        reader: &impl Reader,
        revision: Revision,
    ) -> Result<CountedServices, Forgotten> {
        assert_measured();
        let (mut services, mut after) = (Services::default(), None);
        loop {
            let Search { query, .. } = next_page(&self.search, after);
            let page = reader.read(|state| state.query_at(&query, revision))?;
            services.add(&page.found);
            if page.next.is_none() {
                break;
            }
            after = page.next;
            pause().await;
        }
        read_removals(reader, &self.search, &mut services, revision).await;
        Ok(CountedServices { revision, services: Arc::new(services) })
    }

    /// Keeps counts for the next page of a caller. They share all parts that do not change.
    pub(super) async fn keep(&self, epoch: Epoch, counted: CountedServices) {
        let mut cached = behind_others(self.cached.lock()).await;
        let Some(cached) = cached.as_mut().filter(|cached| cached.epoch == epoch) else { return };
        if cached.earlier.iter().any(|earlier| earlier.revision == counted.revision) {
            return;
        }
        cached.earlier.push_back(counted);
        self.size.set(cached.shrink());
    }
}

fn next_page(search: &Search, after: Option<Position>) -> Search {
    let limit = if after.is_some() { READ_INSTANCES_MAX } else { READ_INSTANCES_MAX.min(FIRST_PAGE_MAX) };
    search.clone().page(after, limit)
}

/// Counts all instances, while the registry changes.
struct Scan {
    /// The counts are right at this position, for all instances that were read.
    cursor: HistoryCursor,
    services: Services,
    /// The instance that was read last. All matching ones with earlier ids were read too.
    last: Option<Arc<Instance>>,
    next: Option<Position>,
}

impl Scan {
    fn new(state: &State) -> Self {
        Self { cursor: HistoryCursor::at_end(state), services: Services::default(), last: None, next: None }
    }

    /// Reads what has changed among the instances that were read, and then the next instances. None if more changes
    /// wait, or if they are lost and the scan has begun again.
    fn read(&mut self, state: &State, search: &Search) -> Option<Page> {
        let progress = self.cursor.advance(state, READ_CHANGES_MAX, |change| {
            let instance = change.instance();
            if instance.tenant == *search.tenant()
                && self.last.as_ref().is_some_and(|last| instance.id() <= last.id())
                && let Some(sides) = MatchingSides::new(change, search.filter())
            {
                self.services.apply(change, &sides);
            }
        });
        if progress == Progress::Lost {
            *self = Self::new(state);
        }
        (progress == Progress::CaughtUp).then(|| state.query(&next_page(search, self.next.take()).query))
    }
}

async fn count_all(reader: &impl Reader, search: &Search) -> (Epoch, CountedServices) {
    let mut scan = reader.read(Scan::new);
    loop {
        let Some(page) = reader.read(|state| scan.read(state, search)) else {
            pause().await;
            continue;
        };
        scan.services.add(&page.found);
        if page.next.is_none() {
            break;
        }
        (scan.last, scan.next) = (page.found.last().map(|view| view.instance.clone()), page.next);
        pause().await;
    }
    let Scan { cursor: HistoryCursor { epoch, revision }, mut services, .. } = scan;
    read_removals(reader, search, &mut services, revision).await;
    (epoch, CountedServices { revision, services: Arc::new(services) })
}

/// Reads the removals up to a revision, because a service also changes when an instance leaves it.
async fn read_removals(reader: &impl Reader, search: &Search, services: &mut Services, end: Revision) {
    let note = |change: &Change<'_>| {
        let instance = change.instance();
        let is_removed = change.after.is_none() && instance.tenant == *search.tenant();
        if is_removed && search.filter().matches(instance) {
            services.note_removal(change);
        }
    };
    read_history(reader, search.tenant(), Revision(0), end, note).await;
}

/// Reads the changes in a tenant's history after `position` and up to `end`. Writes can go on between its steps.
pub(super) async fn read_history(
    reader: &impl Reader,
    tenant: &TenantId,
    mut position: Revision,
    end: Revision,
    mut each: impl FnMut(&Change<'_>),
) {
    while position < end {
        let progress = reader.read(|state| {
            let mut cursor = HistoryCursor::at(state, position.max(state.history_of(tenant).oldest_known()));
            let progress = cursor.advance_for(state, tenant, READ_CHANGES_MAX, |change| {
                if change.revision <= end {
                    each(change);
                }
            });
            position = cursor.revision;
            progress
        });
        if progress != Progress::More {
            return;
        }
        pause().await;
    }
}

//! Keeps the counts of the latest questions, and updates them by what has changed since. So a page that many people
//! look at costs little, however many instances there are.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rollcall_registry::query::{Forgotten, LIMIT_MAX};
use rollcall_registry::{Change, Epoch, Filter, Instance, Page, Position, Revision, State, TenantId, Viewer};
use tokio::sync::Mutex as AsyncMutex;

use super::Reader;
use super::counts::{MatchingSides, Services};
use super::minutes::{ChangeMinutes, count_minutes};
use crate::view::Search;

/// How many changes to read under one lock. Few, because the node applies no entry meanwhile.
const READ_CHANGES_MAX: usize = 256;

/// How many instances to read under one lock. That takes less than a millisecond. In tests it is less than they have,
/// so that the registry changes while the node counts.
pub(super) const READ_INSTANCES_MAX: usize = if cfg!(test) { 7 } else { 4_000 };

/// How many questions the node keeps. Each tenant, filter and viewer is a question of its own.
const QUESTIONS_MAX: usize = 64;

/// The size of all kept counts: each service, version of a service and zone of a service counts as one. They take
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
struct Kept {
    epoch: Epoch,
    current: CountedServices,
    /// The last one is the newest.
    earlier: VecDeque<CountedServices>,
    /// At the same revision as `current`. None until a caller asks for them.
    minutes: Option<ChangeMinutes>,
}

/// The counts for one question.
#[derive(Debug)]
pub(super) struct KeptServices {
    /// Finds the instances that count.
    search: Search,
    /// None before the first use.
    kept: AsyncMutex<Option<Kept>>,
    size: AtomicUsize,
}

#[derive(Debug, Default)]
pub(crate) struct KeptQuestions {
    /// The latest questions. The last one was used last.
    latest: Mutex<VecDeque<Arc<KeptServices>>>,
    /// All instances of each large tenant that a viewer sees. The node updates these counts before a caller asks for
    /// them.
    pub(super) large: Mutex<BTreeMap<(TenantId, Viewer), Arc<KeptServices>>>,
}

impl KeptQuestions {
    pub(super) fn open(&self, search: &Search) -> Arc<KeptServices> {
        self.of_large_tenant(search.tenant(), search.filter()).unwrap_or_else(|| self.open_latest(search))
    }

    /// Like [`Self::open`], for callers that choose the services by name. The counts may have others too.
    pub(super) fn open_with_others(&self, search: &Search) -> Arc<KeptServices> {
        let with_others = Filter { names: Vec::new(), ..search.filter().clone() };
        self.of_large_tenant(search.tenant(), &with_others).unwrap_or_else(|| self.open_latest(search))
    }

    fn of_large_tenant(&self, tenant: &TenantId, filter: &Filter) -> Option<Arc<KeptServices>> {
        let large = self.large.lock().get(&(tenant.clone(), filter.viewer.clone())).cloned();
        large.filter(|services| services.search.filter() == filter)
    }

    /// Whether a caller has asked exactly this lately.
    pub(super) fn knows(&self, search: &Search) -> bool {
        self.latest.lock().iter().any(|known| known.is_for(search))
    }

    fn open_latest(&self, search: &Search) -> Arc<KeptServices> {
        let mut latest = self.latest.lock();
        let place = latest.iter().position(|known| known.is_for(search));
        let known = place.and_then(|place| latest.remove(place));
        let services = known.unwrap_or_else(|| Arc::new(KeptServices::new(search.clone())));
        latest.push_back(services.clone());
        let mut size: usize = latest.iter().map(|known| known.size()).sum();
        while latest.len() > QUESTIONS_MAX || (latest.len() > 1 && size > SIZE_MAX) {
            let dropped = latest.pop_front().map_or(0, |dropped| dropped.size());
            // Its callers may have changed it since the sum was taken.
            size = size.saturating_sub(dropped);
        }
        services
    }
}

impl Kept {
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

    /// Reads the next changes. Returns whether it has all up to `needed`, or all that there are. None if the node no
    /// longer has the next changes.
    fn step(&mut self, reader: &impl Reader, search: &Search, needed: Revision) -> Option<bool> {
        if self.current.revision < needed {
            // Copies the list of services if an earlier revision shares it. A long one would hold up writes.
            let _ = Arc::make_mut(&mut self.current.services);
        }
        reader.read(|state| self.read_changes(state, search, needed))
    }

    fn read_changes(&mut self, state: &State, search: &Search, needed: Revision) -> Option<bool> {
        // A snapshot may have replaced the registry.
        if state.epoch() != self.epoch || state.revision() < self.current.revision {
            return None;
        }
        let CountedServices { revision, services } = &mut self.current;
        for change in state.changes_after(*revision)?.take(READ_CHANGES_MAX) {
            if change.instance().tenant == *search.tenant()
                && let Some(sides) = MatchingSides::new(&change, search.filter())
            {
                Arc::make_mut(services).apply(&change, &sides);
                if let Some(minutes) = &mut self.minutes {
                    minutes.count(&change, &sides);
                }
            }
            *revision = change.revision;
        }
        Some(*revision >= needed.min(state.revision()))
    }
}

impl KeptServices {
    pub(super) fn new(search: Search) -> Self {
        Self { search, kept: AsyncMutex::new(None), size: AtomicUsize::new(0) }
    }

    fn is_for(&self, search: &Search) -> bool {
        self.search.tenant() == search.tenant() && self.search.filter() == search.filter()
    }

    fn size(&self) -> usize {
        self.size.load(Ordering::Relaxed)
    }

    /// The counts at the present revision.
    pub(super) async fn current(&self, reader: &impl Reader) -> CountedServices {
        let needed = reader.read(State::revision);
        let mut kept = self.kept.lock().await;
        let current = self.update(&mut kept, reader, needed).await.current.clone();
        self.limit(&mut kept);
        current
    }

    /// The changes of the last hour, and the revision up to which they are counted.
    pub(super) async fn minutes(&self, reader: &impl Reader) -> (ChangeMinutes, Revision) {
        let needed = reader.read(State::revision);
        let mut kept = self.kept.lock().await;
        let counted = self.update(&mut kept, reader, needed).await;
        let revision = counted.current.revision;
        let minutes = match &counted.minutes {
            Some(minutes) => minutes.clone(),
            None => {
                let minutes = count_minutes(reader, &self.search, revision).await;
                counted.minutes.insert(minutes).clone()
            }
        };
        self.limit(&mut kept);
        (minutes, revision)
    }

    /// Reads the next few changes, if there are counts that they continue. Returns whether further ones wait.
    pub(super) async fn step(&self, reader: &impl Reader) -> bool {
        let mut kept = self.kept.lock().await;
        let needed = reader.read(State::revision);
        kept.as_mut().and_then(|kept| kept.step(reader, &self.search, needed)) == Some(false)
    }

    /// Reads what has changed up to `needed`, or counts all instances.
    async fn update<'k>(&self, kept: &'k mut Option<Kept>, reader: &impl Reader, needed: Revision) -> &'k mut Kept {
        loop {
            match kept.as_mut().and_then(|kept| kept.step(reader, &self.search, needed)) {
                Some(true) => break,
                Some(false) => tokio::task::yield_now().await,
                None => {
                    let (epoch, current) = count_all(reader, &self.search).await;
                    *kept = Some(Kept { epoch, current, earlier: VecDeque::new(), minutes: None });
                    break;
                }
            }
        }
        kept.as_mut().expect("the loop ends with counts")
    }

    /// Drops the counts if there is no room for so many. The next caller counts again.
    fn limit(&self, kept: &mut Option<Kept>) {
        let mut size = kept.as_mut().map_or(0, Kept::shrink);
        if size > SIZE_MAX {
            (*kept, size) = (None, 0);
        }
        self.size.store(size, Ordering::Relaxed);
    }

    /// The counts at an earlier revision, if the node still has them.
    pub(super) async fn at(&self, epoch: Epoch, revision: Revision) -> Option<CountedServices> {
        let kept = self.kept.lock().await;
        let kept = kept.as_ref().filter(|kept| kept.epoch == epoch)?;
        let mut all = kept.earlier.iter().chain([&kept.current]);
        all.find(|counted| counted.revision == revision).cloned()
    }

    /// Counts the instances as they were at an earlier revision. Fails if the history no longer has it.
    pub(super) async fn count_at(
        &self,
        reader: &impl Reader,
        revision: Revision,
    ) -> Result<CountedServices, Forgotten> {
        let (mut services, mut after) = (Services::default(), None);
        loop {
            let Search { query, .. } = self.search.clone().page(after, LIMIT_MAX);
            let page = reader.read(|state| state.query_at(&query, revision))?;
            services.add(&page.found);
            if page.next.is_none() {
                break;
            }
            after = page.next;
            tokio::task::yield_now().await;
        }
        read_removals(reader, &self.search, &mut services, revision).await;
        Ok(CountedServices { revision, services: Arc::new(services) })
    }

    /// Keeps counts for the next page of a caller. They share all parts that do not change.
    pub(super) async fn keep(&self, epoch: Epoch, counted: CountedServices) {
        let mut kept = self.kept.lock().await;
        let Some(kept) = kept.as_mut().filter(|kept| kept.epoch == epoch) else { return };
        if kept.earlier.iter().any(|earlier| earlier.revision == counted.revision) {
            return;
        }
        kept.earlier.push_back(counted);
        self.size.store(kept.shrink(), Ordering::Relaxed);
    }
}

/// Counts all instances, while the registry changes.
struct Scan {
    epoch: Epoch,
    /// The counts are right at this revision, for all instances that were read.
    revision: Revision,
    services: Services,
    /// The instance that was read last. All matching ones with earlier ids were read too.
    last: Option<Arc<Instance>>,
    next: Option<Position>,
}

impl Scan {
    fn new(state: &State) -> Self {
        let (epoch, revision) = (state.epoch(), state.revision());
        Self { epoch, revision, services: Services::default(), last: None, next: None }
    }

    /// Reads what has changed among the instances that were read, and then the next instances. None if the node no
    /// longer has the changes.
    fn read(&mut self, state: &State, search: &Search) -> Option<Page> {
        if state.epoch() != self.epoch || state.revision() < self.revision {
            return None;
        }
        for change in state.changes_after(self.revision)? {
            let instance = change.instance();
            if instance.tenant == *search.tenant()
                && self.last.as_ref().is_some_and(|last| instance.id() <= last.id())
                && let Some(sides) = MatchingSides::new(&change, search.filter())
            {
                self.services.apply(&change, &sides);
            }
        }
        self.revision = state.revision();
        Some(state.query(&search.clone().page(self.next.take(), READ_INSTANCES_MAX).query))
    }
}

async fn count_all(reader: &impl Reader, search: &Search) -> (Epoch, CountedServices) {
    let mut scan = reader.read(Scan::new);
    loop {
        let Some(page) = reader.read(|state| scan.read(state, search)) else {
            scan = reader.read(Scan::new);
            continue;
        };
        scan.services.add(&page.found);
        if page.next.is_none() {
            break;
        }
        (scan.last, scan.next) = (page.found.last().map(|view| view.instance.clone()), page.next);
        tokio::task::yield_now().await;
    }
    let Scan { epoch, revision, mut services, .. } = scan;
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
    read_history(reader, Revision(0), end, note).await;
}

/// Reads the changes in the history after `position` and up to `end`. Writes can go on between its steps.
pub(super) async fn read_history(
    reader: &impl Reader,
    mut position: Revision,
    end: Revision,
    mut each: impl FnMut(&Change<'_>),
) {
    loop {
        let last = reader.read(|state| {
            let changes = state.changes_after(position.max(state.oldest_known()))?.take(READ_CHANGES_MAX);
            changes
                .take_while(|change| change.revision <= end)
                .inspect(&mut each)
                .last()
                .map(|change| change.revision)
        });
        let Some(last) = last else { return };
        position = last;
        tokio::task::yield_now().await;
    }
}

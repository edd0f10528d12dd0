//! The hub: one task that reads the registry's changes for all watchers of a node.

use std::borrow::Cow;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use rollcall_api::UpdateType;
use rollcall_registry::{
    ChangeKind, Epoch, FilterIndex, ForeignOrigin as Origin, Instance, InstanceView, PeerChange, Revision, State,
    TenantId, WallTime,
};
use rollcall_replica::Replica;
use slab::Slab;
use smallvec::SmallVec;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::{JoinSet, unconstrained};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::FeedQuery;
use super::bases::Bases;
use super::change::{Change, Event, SharedEncoding, classify};
use super::feed::{Changes, Feed, FeedReader};
use super::group::WatcherGroup;
use crate::background::metrics::WatchMetrics;
use crate::limits::{FEED_BYTES_MAX, FEEDS_BYTES_MAX};
use crate::read::history::HistoryCursor;
use crate::time::Moment;

/// How many watchers may read the history at once. This work never waits, so it must leave a thread to others.
const CATCHING_UP_MAX: usize = 1;

/// How often to drop changes that all watchers have fetched.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

/// How many changes to read under one lock.
pub(super) const READ_CHANGES_MAX: usize = 1_024;

/// A batch of changes ends at about this size. A watcher that does not read may keep one batch in memory.
pub(super) const READ_BYTES_MAX: usize = 128 << 10;

type FeedId = usize;

/// Publishes the registry's changes to the feeds. Cheap to clone. The task ends with the last clone.
#[derive(Clone)]
pub(crate) struct Hub {
    shared: Arc<Shared>,
    _task: Arc<AbortOnDropHandle<()>>,
}

pub(super) struct Shared {
    pub(super) replica: Replica,
    pub(super) metrics: WatchMetrics,
    feeds: Mutex<Feeds>,
    /// Wakes the task when the first watcher arrives. Without watchers, the task does not read the registry.
    first_watcher: Notify,
    /// Limits the watchers that read the history.
    pub(super) catching_up: Semaphore,
    /// The feeds have all changes up to this revision.
    published: AtomicU64,
    /// The number of the last change of another cluster's instance. Wakes the watchers of these instances.
    foreign: watch::Sender<u64>,
    /// The seed of the index's hashes, so that clients cannot choose colliding terms.
    seed: u64,
    /// The memory of all feeds.
    bytes: Arc<AtomicUsize>,
}

/// A change with everything that watchers need.
pub(super) struct ChangeRecord {
    pub(super) revision: Revision,
    kind: ChangeKind,
    wall: WallTime,
    before: Option<Arc<Instance>>,
    /// The instance after the change, or before its removal.
    view: InstanceView,
    /// Set if the instance belongs to another cluster.
    origin: Option<Origin>,
    is_gone: bool,
    is_load_only: bool,
}

/// A change as the watchers of one query see it.
#[derive(Clone)]
pub(super) struct News {
    update: UpdateType,
    base: Option<Arc<Instance>>,
}

impl News {
    /// Whether an encoding makes the same event of both.
    fn is_same(&self, other: &Self) -> bool {
        self.update == other.update && self.base.as_ref().map(Arc::as_ptr) == other.base.as_ref().map(Arc::as_ptr)
    }
}

impl ChangeRecord {
    /// The next changes after a position. None if they are lost.
    fn after(state: &State, cursor: HistoryCursor) -> Option<Vec<Self>> {
        Some(Self::batch(state, cursor.peek(state)?, |_| true).0)
    }

    /// The next changes of one tenant, and the revision up to which it has no others. None if they are lost.
    pub(super) fn of_tenant(
        state: &State,
        tenant: &TenantId,
        cursor: HistoryCursor,
    ) -> Option<(Vec<Self>, Revision)> {
        let (records, last) = Self::batch(state, cursor.peek_for(state, tenant)?, |own| own.tenant == *tenant);
        Some((records, last.unwrap_or(state.revision())))
    }

    /// Also returns the last revision that it has read.
    fn batch<'s>(
        state: &State,
        changes: impl Iterator<Item = rollcall_registry::Change<'s>>,
        is_wanted: impl Fn(&Instance) -> bool,
    ) -> (Vec<Self>, Option<Revision>) {
        let (mut records, mut bytes, mut last) = (Vec::new(), 0, None);
        for change in changes.take(READ_CHANGES_MAX) {
            last = Some(change.revision);
            if !is_wanted(change.instance()) {
                continue;
            }
            records.push(Self {
                revision: change.revision,
                kind: change.kind,
                wall: change.wall,
                before: change.before.cloned(),
                view: state.view_of_past(change.instance()),
                origin: None,
                is_gone: change.after.is_none(),
                is_load_only: change.is_load_only(),
            });
            // A watcher for which the instance no longer matches gets its previous state.
            bytes += change.instance().bytes().max(change.before.map_or(0, |before| before.bytes()));
            if bytes >= READ_BYTES_MAX {
                break;
            }
        }
        (records, last)
    }

    /// The revision is that of the other cluster.
    pub(super) fn foreign(state: &State, change: &PeerChange<'_>) -> Self {
        let (view, origin) = state.foreign_changed(change);
        Self {
            revision: view.instance.revision,
            kind: change.kind,
            wall: change.wall,
            before: change.before.cloned(),
            view,
            origin: Some(origin),
            is_gone: change.after.is_none(),
            is_load_only: false,
        }
    }

    pub(super) fn tenant(&self) -> &TenantId {
        &self.view.instance.tenant
    }

    /// What the change means for a query. None if the change does not concern it. `bases` must have seen the query's
    /// earlier events, or none of them. Without `bases`, the event is whole.
    pub(super) fn news_for(&self, query: &FeedQuery, bases: Option<&mut Bases>) -> Option<News> {
        if self.is_load_only && !query.with_loads {
            return None;
        }
        let known = self.before.as_ref().filter(|before| query.matches(before));
        let matches = !self.is_gone && query.matches(&self.view.instance);
        let update = classify(self.kind, known.is_some(), matches)?;
        let base = bases.filter(|_| query.encoding.takes_bases()).and_then(|bases| match matches {
            true => bases.of_present(&self.view.instance, self.origin.as_ref(), known),
            false => bases.of_gone(known?, self.origin.as_ref()),
        });
        Some(News { update, base })
    }

    pub(super) fn event(&self, encoding: &SharedEncoding, moment: &Moment, News { update, base }: News) -> Event {
        let view = match (&self.before, update) {
            // The watcher may not be allowed to see the new state.
            (Some(before), UpdateType::Left) => {
                Cow::Owned(InstanceView { instance: before.clone(), status_since: None, phase: None, ..self.view })
            }
            _ => Cow::Borrowed(&self.view),
        };
        let origin = self.origin.as_ref().map(Cow::Borrowed);
        let change = Change { update, revision: self.revision, wall: self.wall, view, origin, base };
        Event::new(encoding, change, moment)
    }
}

struct Feeds {
    /// The epoch of the revisions in the feeds.
    epoch: Epoch,
    slots: Slab<Slot>,
    by_query: HashMap<FeedQuery, FeedId>,
    interests: HashMap<TenantId, FilterIndex<FeedId>>,
}

struct Slot {
    feed: Arc<Feed>,
    /// The events of the current commit.
    pending: Vec<Event>,
    bases: Bases,
}

impl Feeds {
    fn new(epoch: Epoch) -> Self {
        Self { epoch, slots: Slab::new(), by_query: HashMap::new(), interests: HashMap::new() }
    }

    /// The feeds that a change may concern, each once.
    fn concerned(&self, changed: &ChangeRecord) -> SmallVec<FeedId, 16> {
        let mut feeds = SmallVec::new();
        let Some(interests) = self.interests.get(changed.tenant()) else { return feeds };
        if let Some(before) = &changed.before {
            interests.for_each_candidate(before, |feed| feeds.push(feed));
        }
        if !changed.is_gone {
            interests.for_each_candidate(&changed.view.instance, |feed| feeds.push(feed));
        }
        feeds.sort_unstable();
        feeds.dedup();
        feeds
    }

    fn remove(&mut self, feed: FeedId) {
        let query = &self.slots.remove(feed).feed.query;
        self.by_query.remove(query);
        if let Some(interests) = self.interests.get_mut(&query.tenant) {
            query.filters.iter().for_each(|filter| interests.remove(filter, feed));
            if interests.is_empty() {
                self.interests.remove(&query.tenant);
            }
        }
    }
}

impl Hub {
    /// Starts the task. `broken` is cancelled if a bug ends it. Must be called on a runtime.
    pub(crate) fn start(replica: Replica, metrics: WatchMetrics, broken: CancellationToken) -> Self {
        // Subscribes before the first read, so that it misses no entry.
        let applied = replica.registry().subscribe();
        let (published, epoch, foreign) =
            replica.registry().read(|state| (state.revision(), state.epoch(), state.foreign_sequence()));
        let shared = Arc::new(Shared {
            replica,
            metrics,
            feeds: Mutex::new(Feeds::new(epoch)),
            first_watcher: Notify::new(),
            catching_up: Semaphore::new(CATCHING_UP_MAX),
            published: AtomicU64::new(published.0),
            foreign: watch::Sender::new(foreign),
            seed: rand::random(),
            bytes: Arc::default(),
        });
        let following = AssertUnwindSafe(follow(shared.clone(), applied)).catch_unwind();
        let task = tokio::spawn(async move {
            if following.await.is_err() {
                broken.cancel();
            }
        });
        Self { shared, _task: Arc::new(AbortOnDropHandle::new(task)) }
    }

    pub(super) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Returns the number of the last change of another cluster's instance, and its updates.
    pub(super) fn subscribe_foreign(&self) -> watch::Receiver<u64> {
        let newest = self.shared.foreign.subscribe();
        self.shared.first_watcher.notify_one();
        newest
    }

    /// The feeds have all changes up to this revision.
    pub(super) fn published(&self) -> Revision {
        Revision(self.shared.published.load(Ordering::Acquire))
    }

    /// Adds a watcher that knows everything up to `known`. The subscription has all changes after the returned
    /// revision.
    pub(super) fn join(&self, query: &FeedQuery, known: Revision) -> (Subscription, Revision) {
        let feeds = &mut *self.shared.feeds.lock();
        if feeds.slots.is_empty() {
            let (revision, epoch) = self.shared.replica.registry().read(|state| (state.revision(), state.epoch()));
            self.shared.published.store(revision.0, Ordering::Release);
            feeds.epoch = epoch;
            self.shared.first_watcher.notify_one();
        }
        let published = self.published();
        let id = match feeds.by_query.entry(query.clone()) {
            Entry::Occupied(entry) => *entry.get(),
            Entry::Vacant(entry) => {
                let feed = Arc::new(Feed::new(query.clone(), published, self.shared.bytes.clone()));
                let id = feeds.slots.insert(Slot { feed, pending: Vec::new(), bases: Bases::default() });
                let tenant = query.tenant.clone();
                let interests = feeds.interests.entry(tenant).or_insert_with(|| FilterIndex::new(self.shared.seed));
                query.filters.iter().for_each(|filter| interests.insert(filter, id));
                self.shared.metrics.feeds.inc();
                *entry.insert(id)
            }
        };
        let feed = &feeds.slots[id].feed;
        let start = if feed.has_all_after(known) { known } else { published };
        let reader = feed.add_reader(start);
        (Subscription { hub: self.clone(), id, reader }, start)
    }
}

/// A position in a feed. The feed ends with its last subscription.
pub(super) struct Subscription {
    hub: Hub,
    id: FeedId,
    pub(super) reader: FeedReader,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let shared = &self.hub.shared;
        let mut feeds = shared.feeds.lock();
        self.reader.leave();
        // A feed that was closed is no longer in the list, and another may have its slot.
        let is_current = feeds.slots.get(self.id).is_some_and(|slot| Arc::ptr_eq(&slot.feed, &self.reader.feed));
        if is_current && self.reader.feed.watchers() == 0 {
            feeds.remove(self.id);
            shared.metrics.feeds.dec();
        }
    }
}

async fn follow(shared: Arc<Shared>, mut applied: watch::Receiver<u64>) {
    let mut cleaned_up_at = Instant::now();
    loop {
        if !shared.is_watched() {
            shared.first_watcher.notified().await;
        }
        match tokio::time::timeout(CLEANUP_INTERVAL, applied.changed()).await {
            Ok(Ok(())) => loop {
                let (groups, is_done) = shared.publish();
                deliver(groups).await;
                if is_done {
                    break;
                }
                // Lets other tasks run, and new watchers join.
                tokio::task::yield_now().await;
            },
            Ok(Err(_)) => return,
            Err(_) => {}
        }
        if cleaned_up_at.elapsed() >= CLEANUP_INTERVAL {
            shared.drop_fetched(&shared.feeds.lock());
            cleaned_up_at = Instant::now();
        }
    }
}

/// Delivers to the watchers on all threads but one. The free thread serves other requests meanwhile.
async fn deliver(mut groups: Vec<Arc<WatcherGroup>>) {
    let share = groups.len().div_ceil((Handle::current().metrics().num_workers() - 1).max(1));
    let mut others = JoinSet::new();
    while groups.len() > share {
        others.spawn(deliver_all(groups.split_off(groups.len() - share)));
    }
    deliver_all(groups).await;
    others.join_all().await;
}

async fn deliver_all(groups: Vec<Arc<WatcherGroup>>) {
    for group in groups {
        // Otherwise the runtime would stop the task after some hundred writes, and report the other connections as
        // busy.
        unconstrained(async { group.deliver() }).await;
        tokio::task::yield_now().await;
    }
}

impl Shared {
    fn is_watched(&self) -> bool {
        self.foreign.receiver_count() > 0 || !self.feeds.lock().slots.is_empty()
    }

    /// Publishes the changes since the last call, at most one batch. Returns the groups that have new changes, and
    /// whether that was all. The changes of one log entry are applied under one lock, so they are published together.
    fn publish(&self) -> (Vec<Arc<WatcherGroup>>, bool) {
        let feeds = &mut *self.feeds.lock();
        let published = Revision(self.published.load(Ordering::Relaxed));
        let cluster_time = self.replica.cluster_time();
        let (changes, revision, foreign, moment) = self.replica.registry().read(|state| {
            let changes = match feeds.slots.is_empty() {
                true => Some(Vec::new()),
                false => ChangeRecord::after(state, HistoryCursor { epoch: feeds.epoch, revision: published }),
            };
            (changes, state.revision(), state.foreign_sequence(), Moment::new(state, cluster_time))
        });
        self.foreign.send_if_modified(|known| std::mem::replace(known, foreign) != foreign);
        let mut groups = Vec::new();
        feeds.epoch = moment.epoch;
        let published = match changes {
            Some(changes) => {
                self.publish_changes(feeds, &changes, moment, &mut groups);
                changes.last().map_or(revision, |changed| changed.revision)
            }
            // The registry was replaced by one with another history.
            None => {
                self.close_feeds(feeds, &mut groups);
                revision
            }
        };
        self.published.store(published.0, Ordering::Release);
        (groups, published >= revision)
    }

    fn publish_changes(
        &self,
        feeds: &mut Feeds,
        changes: &[ChangeRecord],
        moment: Moment,
        groups: &mut Vec<Arc<WatcherGroup>>,
    ) {
        let mut changed_feeds: Vec<FeedId> = Vec::new();
        for changed in changes {
            let mut events: SmallVec<(News, *const (), Event), 2> = SmallVec::new();
            for id in feeds.concerned(changed) {
                let slot = &mut feeds.slots[id];
                let Some(news) = changed.news_for(&slot.feed.query, Some(&mut slot.bases)) else { continue };
                let encoding = &slot.feed.query.encoding;
                let event =
                    match events.iter().find(|(known, by, _)| known.is_same(&news) && *by == encoding.address()) {
                        Some((.., event)) => event.clone(),
                        None => {
                            let event = changed.event(encoding, &moment, news.clone());
                            events.push((news, encoding.address(), event.clone()));
                            event
                        }
                    };
                if slot.pending.is_empty() {
                    changed_feeds.push(id);
                }
                slot.pending.push(event);
            }
            self.metrics.events.inc_by(events.len() as u64);
        }
        for id in changed_feeds {
            let slot = &mut feeds.slots[id];
            if let Some(commit) = Changes::from_events(&std::mem::take(&mut slot.pending)) {
                slot.feed.push(commit, FEED_BYTES_MAX);
                groups.extend(slot.feed.groups());
            }
            if self.bytes.load(Ordering::Relaxed) > FEEDS_BYTES_MAX {
                // A watcher is slow only if it did not take what it was offered.
                groups.drain(..).for_each(|group| group.deliver());
                self.free_memory(feeds);
            }
        }
    }

    /// First drops what all watchers have fetched. Then limits each feed to an equal share, because the slow watchers
    /// are in the larger feeds.
    fn free_memory(&self, feeds: &Feeds) {
        self.drop_fetched(feeds);
        if self.bytes.load(Ordering::Relaxed) > FEEDS_BYTES_MAX {
            let share = FEEDS_BYTES_MAX / feeds.slots.len().max(1);
            feeds.slots.iter().for_each(|(_, slot)| slot.feed.trim(share));
        }
    }

    fn close_feeds(&self, feeds: &mut Feeds, groups: &mut Vec<Arc<WatcherGroup>>) {
        for (_, slot) in std::mem::replace(feeds, Feeds::new(feeds.epoch)).slots {
            slot.feed.close();
            groups.extend(slot.feed.groups());
            self.metrics.feeds.dec();
        }
    }

    fn drop_fetched(&self, feeds: &Feeds) {
        feeds.slots.iter().for_each(|(_, slot)| slot.feed.drop_fetched());
    }
}

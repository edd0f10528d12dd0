//! One watcher. It reads the matching instances, then the history since then, and then its feed.

use std::pin::Pin;
use std::time::Duration;

use rollcall_net::client_stream::ClientStream;
use rollcall_registry::{Epoch, ForeignOrigin, InstanceView, Page, Position, Query, Ranking, Revision, Sort, State};
use smallvec::SmallVec;
use tokio::time::{Instant, Sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::bases::Bases;
use super::feed::{Changes, Fetched};
use super::foreign::ForeignWatcher;
use super::hub::{ChangeRecord, Hub, READ_BYTES_MAX, Subscription};
use super::{FeedQuery, WatcherPermit};
use crate::error::Compacted;
use crate::limits::SILENCE_MAX;
use crate::read::history::HistoryCursor;
use crate::read::readers::{pause, step_aside};
use crate::time::Moment;

/// Bookmarks keep a stream from being silent for [`SILENCE_MAX`]. The range spreads those of watchers that started
/// together.
const BOOKMARK_AFTER: std::ops::Range<Duration> = Duration::from_secs(5)..Duration::from_secs(7);
const _: () = assert!(BOOKMARK_AFTER.end.as_secs() < SILENCE_MAX.as_secs());

/// How many instances of a snapshot to read under one lock.
pub(super) const SNAPSHOT_PAGE: usize = 128;

/// A watcher that is further behind reads the history before it subscribes to its feed.
const FAR_BEHIND: u64 = 4_096;

/// The size of one event with changes. Connections buffer as much.
pub(super) const EVENT_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartPoint {
    /// With the instances that match now.
    Now,
    After(Revision),
}

/// An instance that matches at the start. The origin is set if it belongs to another cluster.
pub type SnapshotItem = (InstanceView, Option<ForeignOrigin>);

#[derive(Debug)]
pub enum WatchEvent {
    /// Some of the instances that match at the start.
    Snapshot { found: Vec<SnapshotItem>, revision: Revision, moment: Moment },
    /// The snapshot is complete.
    Synced(Revision),
    /// Changes in their order, either of this cluster or of other clusters.
    Changes(SmallVec<Changes, 1>),
    /// The watcher has all changes up to this revision.
    Bookmark(Revision),
    /// The watcher was cut off after this revision, and must start again. This is the last event.
    Resync(Revision),
}

pub(super) struct Watcher {
    hub: Hub,
    query: FeedQuery,
    phase: Phase,
    /// The watcher has all changes up to this revision. Not valid during the snapshot.
    position: Revision,
    epoch: Epoch,
    /// Set if the caller asked for other clusters' instances too.
    foreign: Option<Box<ForeignWatcher>>,
    /// If set, the feed writes changes to it while the watcher waits. The caller writes the events of [`Self::next`].
    client_stream: Option<ClientStream>,
    bookmark_timer: Pin<Box<Sleep>>,
    stop: CancellationToken,
    /// Waits for `stop`. Kept, because a new future for each change would cost more.
    stopped: Pin<Box<WaitForCancellationFutureOwned>>,
    _permit: WatcherPermit,
}

enum Phase {
    /// Boxed, so that a watcher in the last phase needs no memory for it.
    Snapshot(Box<Snapshot>),
    CatchUp {
        /// Whether the watcher gets a bookmark at the end of this phase.
        resumed: bool,
        bases: Bases,
    },
    Live(Subscription),
    Ended,
}

/// The position in the instances that match at one revision.
struct Snapshot {
    revision: Revision,
    /// The index of the current filter.
    filter: usize,
    /// The next page, if it was already read.
    page: Option<(Page, Moment)>,
    after: Option<Position>,
}

impl Hub {
    /// Starts a watcher. This node must have applied the resume point, which must be in the current epoch.
    pub(super) fn watch(
        &self,
        query: FeedQuery,
        start: StartPoint,
        permit: WatcherPermit,
        stop: CancellationToken,
    ) -> Result<Watcher, Compacted> {
        let replica = &self.shared().replica;
        let first = page_query(&query, 0, None);
        let cluster_time = replica.cluster_time();
        let (page, epoch) = replica.registry().read(|state| {
            let oldest_known = state.history_of(&query.tenant).oldest_known();
            let page = match start {
                // Reads the first page at once, because a query at a past revision is slower.
                StartPoint::Now => Ok(Some((state.query(&first), Moment::new(state, cluster_time)))),
                StartPoint::After(known) if known < oldest_known => Err(Compacted::Forgotten { oldest_known }),
                StartPoint::After(_) => Ok(None),
            };
            (page, state.epoch())
        });
        let (phase, position) = match (page?, start) {
            (Some((page, moment)), _) => {
                let revision = page.revision;
                let page = Some((page, moment));
                (Phase::Snapshot(Box::new(Snapshot { revision, filter: 0, page, after: None })), Revision(0))
            }
            (None, StartPoint::After(known)) => (Phase::CatchUp { resumed: true, bases: Bases::default() }, known),
            (None, StartPoint::Now) => unreachable!("a page was read"),
        };
        Ok(Watcher {
            hub: self.clone(),
            query,
            phase,
            position,
            epoch,
            foreign: None,
            client_stream: None,
            bookmark_timer: Box::pin(tokio::time::sleep(bookmark_after())),
            stopped: Box::pin(stop.clone().cancelled_owned()),
            stop,
            _permit: permit,
        })
    }
}

fn page_query(query: &FeedQuery, filter: usize, after: Option<Position>) -> Query {
    let (tenant, filter) = (query.tenant.clone(), query.filters[filter].clone());
    Query { tenant, filter, sort: Sort::Id, ranking: Ranking::default(), after, limit: SNAPSHOT_PAGE }
}

fn bookmark_after() -> Duration {
    rand::random_range(BOOKMARK_AFTER)
}

impl Watcher {
    /// Whether to watch other clusters' instances too.
    pub(super) fn federated(mut self, federated: bool) -> Self {
        self.foreign = federated.then(|| Box::new(ForeignWatcher::new(&self.hub)));
        self
    }

    /// Lets the feed write changes directly to the client's connection. [`Self::next`] does not return them then.
    pub(super) fn write_directly_to(mut self, client_stream: Option<ClientStream>) -> Self {
        self.client_stream = client_stream;
        self
    }

    /// The epoch of the revisions. It cannot change while the node runs.
    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The revision of the snapshot, or the resume point.
    pub(super) fn start_revision(&self) -> Revision {
        match &self.phase {
            Phase::Snapshot(snapshot) => snapshot.revision,
            _ => self.position,
        }
    }

    /// Waits for the next event. Returns None at the end. Safe to cancel.
    pub(super) async fn next(&mut self) -> Option<WatchEvent> {
        loop {
            if self.stop.is_cancelled() {
                self.phase = Phase::Ended;
            }
            if self.has_much_to_read() {
                step_aside().await;
            }
            let event = match &mut self.phase {
                Phase::Snapshot(_) => self.read_snapshot(),
                Phase::CatchUp { .. } => {
                    let hub = self.hub.clone();
                    let _permit = hub.shared().catching_up.acquire().await;
                    self.catch_up()
                }
                Phase::Live(_) => return self.follow_feed().await,
                Phase::Ended => return None,
            };
            if event.is_some() {
                return event;
            }
            pause().await;
        }
    }

    /// Each event is cheap, but the connection asks for one after the other for as long as its client reads.
    fn has_much_to_read(&self) -> bool {
        match &self.phase {
            Phase::Snapshot(snapshot) if snapshot.filter == self.query.filters.len() => self.foreign.is_some(),
            Phase::Snapshot(snapshot) => snapshot.page.is_none(),
            Phase::CatchUp { .. } => self.hub.published().0.saturating_sub(self.position.0) > SNAPSHOT_PAGE as u64,
            Phase::Live(_) | Phase::Ended => false,
        }
    }

    fn read_snapshot(&mut self) -> Option<WatchEvent> {
        let Phase::Snapshot(snapshot) = &mut self.phase else { unreachable!("this is the phase of the snapshot") };
        let revision = snapshot.revision;
        if snapshot.filter == self.query.filters.len() {
            // The other clusters' instances follow, and one event ends both.
            let event = match &mut self.foreign {
                Some(foreign) => foreign.next(&self.hub, &self.query, revision),
                None => Some(WatchEvent::Synced(revision)),
            };
            if let Some(WatchEvent::Synced(_)) = event {
                self.position = revision;
                self.phase = Phase::CatchUp { resumed: false, bases: Bases::default() };
            }
            return event;
        }
        let replica = &self.hub.shared().replica;
        let read = snapshot.page.take().or_else(|| {
            let query = page_query(&self.query, snapshot.filter, snapshot.after.take());
            let cluster_time = replica.cluster_time();
            let read = |state: &State| (state.query_at(&query, revision), Moment::new(state, cluster_time));
            let (page, moment) = replica.registry().read(read);
            Some((page.ok()?, moment))
        });
        let Some((mut page, moment)) = read else {
            // The history no longer has this revision. So slow a client could not follow the changes either.
            return Some(self.resync());
        };
        let mut bytes = 0;
        let fitting = page.found.iter().take_while(|view| {
            let fits = bytes < READ_BYTES_MAX;
            bytes += view.instance.bytes();
            fits
        });
        page.cut(Sort::Id, fitting.count());
        let before = &self.query.filters[..snapshot.filter];
        let mut found = page.found;
        found.retain(|view| !before.iter().any(|earlier| earlier.matches(&view.instance)));
        snapshot.after = page.next;
        snapshot.filter += usize::from(snapshot.after.is_none());
        let found: Vec<_> = found.into_iter().map(|view| (view, None)).collect();
        (!found.is_empty()).then_some(WatchEvent::Snapshot { found, revision, moment })
    }

    /// Reads one batch of the history.
    fn catch_up(&mut self) -> Option<WatchEvent> {
        let Phase::CatchUp { resumed, ref mut bases } = self.phase else {
            unreachable!("this is the phase of the history")
        };
        // Subscribes first, so that later changes wait in the feed during the read.
        let is_far = self.hub.published().0.saturating_sub(self.position.0) > FAR_BEHIND;
        let joined = (!is_far).then(|| self.hub.join(&self.query, self.position));
        let mut events = Vec::new();
        if joined.as_ref().is_none_or(|(_, start)| self.position < *start) {
            let shared = self.hub.shared();
            let cluster_time = shared.replica.cluster_time();
            let cursor = HistoryCursor { epoch: self.epoch, revision: self.position };
            let (changes, moment) = shared.replica.registry().read(|state| {
                (ChangeRecord::of_tenant(state, &self.query.tenant, cursor), Moment::new(state, cluster_time))
            });
            let Some((changes, reached)) = changes else { return Some(self.resync()) };
            events.extend(changes.iter().filter_map(|changed| {
                let news = changed.news_for(&self.query, Some(bases))?;
                Some(changed.event(&self.query.encoding, &moment, news))
            }));
            self.position = reached;
        }
        let event = Changes::from_events(&events).map(|changes| WatchEvent::Changes(SmallVec::from([changes])));
        let Some((subscription, _)) = joined.filter(|(_, start)| self.position >= *start) else { return event };
        self.phase = Phase::Live(subscription);
        match event {
            None if resumed => Some(WatchEvent::Bookmark(self.position)),
            Some(_) if resumed => {
                // The bookmark follows when there are no more changes.
                self.request_bookmark();
                event
            }
            _ => event,
        }
    }

    async fn follow_feed(&mut self) -> Option<WatchEvent> {
        loop {
            let Phase::Live(subscription) = &mut self.phase else { unreachable!("this is the phase of the feed") };
            // Must be read before the fetch. Then the fetch returns all changes up to this revision.
            let published = self.hub.published();
            let client_stream;
            match subscription.reader.fetch(EVENT_BYTES_MAX) {
                Fetched::Commits(commits) => {
                    let known = self.position;
                    self.position = commits.last().map_or(known, |last| known.max(last.last()));
                    // The feed may start before the revision of the snapshot.
                    let new: SmallVec<_, _> = commits.into_iter().filter_map(|commit| commit.after(known)).collect();
                    if new.is_empty() {
                        continue;
                    }
                    return Some(WatchEvent::Changes(new));
                }
                Fetched::Lost => {
                    self.position = self.position.max(subscription.reader.written_up_to());
                    return Some(self.resync());
                }
                Fetched::UpToDate(last) => {
                    // If the snapshot is newer than the feed, a direct write could repeat its changes.
                    client_stream = self.client_stream.as_ref().filter(|_| self.position <= published.max(last));
                    self.position = self.position.max(published).max(last);
                }
            }
            if self.bookmark_timer.deadline() <= Instant::now() {
                return Some(self.bookmark());
            }
            // This cluster's changes go first, because the feed drops old ones. Other clusters' changes can wait.
            if let Some(foreign) = &mut self.foreign
                && foreign.has_news()
            {
                if let Some(event) = foreign.next(&self.hub, &self.query, self.position) {
                    return Some(event);
                }
                pause().await;
                continue;
            }
            tokio::select! {
                () = subscription.reader.wait_for_changes(client_stream) => {}
                () = wait_for_foreign_changes(&mut self.foreign) => {}
                // The next round returns the bookmark, after the fetch has stopped direct writes.
                () = &mut self.bookmark_timer => {}
                () = &mut self.stopped => {
                    // This future must not be polled again.
                    self.phase = Phase::Ended;
                    return None;
                }
            }
        }
    }

    pub(super) fn request_bookmark(&mut self) {
        self.bookmark_timer.as_mut().reset(Instant::now());
    }

    fn bookmark(&mut self) -> WatchEvent {
        self.bookmark_timer.as_mut().reset(Instant::now() + bookmark_after());
        WatchEvent::Bookmark(self.position)
    }

    /// Cuts the watcher off.
    fn resync(&mut self) -> WatchEvent {
        self.phase = Phase::Ended;
        self.hub.shared().metrics.resyncs.inc();
        WatchEvent::Resync(self.position)
    }
}

async fn wait_for_foreign_changes(foreign: &mut Option<Box<ForeignWatcher>>) {
    match foreign {
        Some(foreign) => foreign.wait_for_changes().await,
        None => std::future::pending().await,
    }
}

//! The place of one connection, through which its task reports what it does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::pace::Pace;
use super::table::{Activity, Entry, State};
use super::{CHAIN_LENGTH, IDLE_GRACE, REQUEST_GRACE, REQUEST_GRACE_MIN, Shared};

/// Tells the connections of clients apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConnectionId(pub(super) u64);

/// The connection on which a request arrived. Every request has this extension.
#[derive(Clone, Debug)]
pub struct ClientConnection {
    pub id: ConnectionId,
    stop: CancellationToken,
    abort: CancellationToken,
    pace: Arc<Pace>,
}

impl ClientConnection {
    pub(crate) fn new(slot: &Slot, stop: CancellationToken, abort: CancellationToken) -> Self {
        Self { id: slot.id(), stop, abort, pace: slot.0.pace.clone() }
    }

    /// Whether the client has lately read its long responses at less than a usual speed.
    pub fn is_slow(&self) -> bool {
        self.pace.is_slow()
    }

    /// Closes the connection at once, and drops the responses in progress.
    pub fn cut_off(&self) {
        self.abort.cancel();
        self.stop.cancel();
    }

    /// Closes the connection after the responses in progress.
    pub fn close(&self) {
        self.stop.cancel();
    }
}

/// A connection counts as open until all clones are dropped. So one of them must live as long as the socket.
#[derive(Clone, Debug)]
pub struct Slot(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    all: Arc<Shared>,
    entry: Arc<Entry>,
    came_at_limit: bool,
    gives_place_back: AtomicBool,
    pace: Arc<Pace>,
}

/// A request in progress. Its connection is not idle until this is dropped.
#[derive(Debug)]
pub struct Busy(Slot);

impl Slot {
    pub(super) fn new(all: Arc<Shared>, entry: Arc<Entry>, came_at_limit: bool) -> Self {
        all.open.inc();
        Self(Arc::new(Inner { all, entry, came_at_limit, gives_place_back: false.into(), pace: Arc::default() }))
    }

    pub(crate) fn id(&self) -> ConnectionId {
        self.0.entry.id
    }

    /// Reports that the client has taken bytes of a long response.
    pub(crate) fn sent(&self, bytes: usize) {
        self.0.pace.note(bytes);
    }

    /// Whether the connection is beyond the limit. It is evicted as soon as it is idle.
    pub(crate) fn is_spare(&self) -> bool {
        self.0.entry.is_spare
    }

    pub(crate) fn is_near_limit(&self) -> bool {
        let Shared { open, limit, .. } = &*self.0.all;
        usize::try_from(open.get()).is_ok_and(|open| open >= limit.max - limit.max / 8)
    }

    /// Lets an evicted connection stay for this time, or until a new one needs its file.
    pub(crate) async fn linger(&self, time: Duration) {
        let _ = tokio::time::timeout(time, self.0.all.needs_file.notified()).await;
    }

    /// Reports a request. It also cancels an eviction that the connection's task has not followed yet.
    pub fn busy(&self) -> Busy {
        self.change(|state| {
            state.requests += 1;
            (state.activity, state.has_yielded) = (Activity::Busy, false);
        });
        Busy(self.clone())
    }

    /// Reports bytes from the client. Returns whether they begin a request on an idle connection.
    pub fn received(&self) -> bool {
        let mut was_idle = false;
        self.change(|state| {
            was_idle = matches!(state.activity, Activity::Idle(_));
            if was_idle {
                state.activity = Activity::Receiving(Instant::now() + REQUEST_GRACE);
            }
        });
        was_idle
    }

    /// Gives a new connection this long from now for its first request.
    pub(crate) fn allow(&self, grace: Duration) {
        let due = Instant::now() + grace;
        self.change(|state| (state.activity, state.first_due) = (Activity::Receiving(due), Some(due)));
    }

    /// Reports whether the only request in progress waits for the rest of its body.
    pub(crate) fn set_awaits_body(&self, awaits: bool) {
        self.change(|state| match state.activity {
            Activity::Busy if awaits => {
                let now = Instant::now();
                let due = state.first_due.map_or(now + REQUEST_GRACE, |due| due.max(now + REQUEST_GRACE_MIN));
                state.activity = Activity::Receiving(due);
            }
            Activity::Receiving(_) if !awaits && state.requests > 0 => state.activity = Activity::Busy,
            _ => {}
        });
    }

    /// For a port whose connections cost far more than their requests: see [`CHAIN_LENGTH`].
    pub(crate) fn limit_displacements(&self) {
        self.0
            .gives_place_back
            .store(self.0.came_at_limit && self.id().0.is_multiple_of(CHAIN_LENGTH), Ordering::Relaxed);
    }

    /// Whether the connection must close after the present response, because others need its place.
    pub(crate) fn must_yield(&self) -> bool {
        let must_yield =
            self.0.all.is_crowded.load(Ordering::Relaxed) || self.0.gives_place_back.load(Ordering::Relaxed);
        if must_yield {
            self.0.entry.state.lock().has_yielded = true;
        }
        must_yield
    }

    /// Returns when the connection must close. Poll the connection first, so that a request that has arrived is served.
    pub async fn evicted(&self) {
        while !self.0.entry.state.lock().is_leaving() {
            self.0.entry.evicted.notified().await;
        }
        self.0.entry.state.lock().has_yielded = true;
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let Inner { all, entry, .. } = &*self.0;
        if entry.change(change) {
            all.table.lock().refile(entry);
        }
    }
}

impl Busy {
    pub(crate) fn slot(&self) -> &Slot {
        &self.0
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.change(|state| {
            state.requests -= 1;
            if state.requests == 0 {
                (state.activity, state.first_due) = (Activity::Idle(Instant::now() + IDLE_GRACE), None);
            }
        });
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let Self { all, entry, .. } = self;
        let mut table = all.table.lock();
        if table.remove(entry) && !entry.is_spare {
            all.evicted.inc();
        }
        if table.staying() < all.limit.max {
            all.is_crowded.store(false, Ordering::Relaxed);
        }
        all.open.dec();
        drop(table);
        all.closed.notify_waiters();
    }
}

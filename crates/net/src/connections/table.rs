//! The order in which connections yield.
//!
//! A request changes only the state of its own connection, so the queue is out of date. But no connection stands in it
//! later than it should. [`Table::evict`] corrects the first entries until one is right, which is then the true first.
//! So below the limit, a connection takes the table's lock when it opens, after its first response, and when it closes.
//!
//! Lock the table before an entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::ConnectionId;

/// Stalled requests may keep one in so many places. A few slow clients are normal, and closing loses their requests.
const STALLED_DIVISOR: usize = 8;

/// What a connection does, and from when on it may yield.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Activity {
    /// It is new, or a part of a request has arrived.
    Receiving(Instant),
    Busy,
    Idle(Instant),
}

/// Where the table has a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Queued(Instant),
    Stalled(Instant),
    /// It was found busy.
    Unlisted,
    Leaving,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) id: ConnectionId,
    pub(super) is_spare: bool,
    pub(super) state: Mutex<State>,
    pub(super) evicted: Notify,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) activity: Activity,
    pub(super) requests: usize,
    /// When the body of the first request is due. None after that request.
    pub(super) first_due: Option<Instant>,
    /// Whether it closes to make room.
    pub(super) has_yielded: bool,
    place: Place,
}

impl State {
    pub(super) fn is_leaving(&self) -> bool {
        self.place == Place::Leaving
    }
}

impl Entry {
    /// Returns whether the table must [refile](Table::refile) the entry.
    pub(super) fn change(&self, change: impl FnOnce(&mut State)) -> bool {
        let state = &mut *self.state.lock();
        let before = state.activity;
        change(state);
        match (state.place, state.activity) {
            _ if state.activity == before => false,
            (Place::Queued(_) | Place::Unlisted, Activity::Busy) => false,
            (Place::Queued(at), Activity::Idle(due) | Activity::Receiving(due)) => due < at || self.is_spare,
            (Place::Unlisted | Place::Stalled(_) | Place::Leaving, _) => true,
        }
    }
}

type Queue = BTreeMap<(Instant, ConnectionId), Arc<Entry>>;

#[derive(Debug, Default)]
pub(super) struct Table {
    queued: Queue,
    stalled: Queue,
    unlisted: usize,
    leaving: usize,
    last_id: u64,
    /// When a connection last ended.
    pub(super) ended_at: Option<Instant>,
}

impl Table {
    pub(super) fn open(&self) -> usize {
        self.staying() + self.leaving
    }

    pub(super) fn staying(&self) -> usize {
        self.queued.len() + self.stalled.len() + self.unlisted
    }

    /// At least so many connections are held by requests.
    pub(super) fn held(&self) -> usize {
        self.unlisted + self.stalled.len()
    }

    /// Adds a connection whose first request is `due` then.
    pub(super) fn insert(&mut self, due: Instant, is_spare: bool) -> Arc<Entry> {
        self.last_id += 1;
        let (activity, place) = (Activity::Receiving(due), Place::Queued(due));
        let state = Mutex::new(State { activity, requests: 0, first_due: Some(due), has_yielded: false, place });
        let entry = Arc::new(Entry { id: ConnectionId(self.last_id), is_spare, state, evicted: Notify::new() });
        self.queued.insert((due, entry.id), entry.clone());
        entry
    }

    /// Returns whether the connection has closed to make room.
    pub(super) fn remove(&mut self, entry: &Entry) -> bool {
        let state = entry.state.lock();
        self.take(entry.id, state.place);
        self.ended_at = Some(Instant::now());
        state.has_yielded
    }

    /// Puts an entry where it belongs now.
    pub(super) fn refile(&mut self, entry: &Arc<Entry>) {
        let state = &mut *entry.state.lock();
        let place = match state.activity {
            Activity::Busy => Place::Unlisted,
            Activity::Idle(_) if entry.is_spare => Place::Leaving,
            Activity::Idle(due) | Activity::Receiving(due) => Place::Queued(due),
        };
        self.put(entry, state, place);
    }

    /// Tells one connection to close. Returns false if none may yield. `max` is the limit on connections.
    pub(super) fn evict(&mut self, now: Instant, max: usize) -> bool {
        loop {
            let has_many_stalled = self.stalled.len() > max / STALLED_DIVISOR;
            let queue = if has_many_stalled { &self.stalled } else { &self.queued };
            let Some((&(at, _), entry)) = queue.first_key_value().filter(|((at, _), _)| *at <= now) else {
                return false;
            };
            let entry = entry.clone();
            let state = &mut *entry.state.lock();
            let place = match state.activity {
                Activity::Busy => Place::Unlisted,
                Activity::Idle(due) | Activity::Receiving(due) if due != at => Place::Queued(due),
                Activity::Receiving(_) if !has_many_stalled && !entry.is_spare => Place::Stalled(at),
                Activity::Idle(_) | Activity::Receiving(_) => Place::Leaving,
            };
            self.put(&entry, state, place);
            if place == Place::Leaving {
                return true;
            }
        }
    }

    fn take(&mut self, id: ConnectionId, place: Place) {
        match place {
            Place::Queued(at) => drop(self.queued.remove(&(at, id))),
            Place::Stalled(at) => drop(self.stalled.remove(&(at, id))),
            Place::Unlisted => self.unlisted -= 1,
            Place::Leaving => self.leaving -= 1,
        }
    }

    fn put(&mut self, entry: &Arc<Entry>, state: &mut State, place: Place) {
        self.take(entry.id, std::mem::replace(&mut state.place, place));
        match place {
            Place::Queued(at) => drop(self.queued.insert((at, entry.id), entry.clone())),
            Place::Stalled(at) => drop(self.stalled.insert((at, entry.id), entry.clone())),
            Place::Unlisted => self.unlisted += 1,
            Place::Leaving => {
                self.leaving += 1;
                entry.evicted.notify_one();
            }
        }
    }
}

//! Access to the state in memory, for readers and for apply.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use rollcall_registry::{ClusterTime, Command, Digest, State, Term};
use tokio::sync::watch;

use super::rows::StateHeader;
use super::terms::TermBounds;
use crate::meter::Histogram;
use crate::types::{LogEntry, LogId, Reply, StoredMembership};

/// How many digests are kept: a minute and a half at 100 entries per second.
const DIGESTS_MAX: usize = 8192;

/// How often apply hands its lock to waiting readers. Otherwise it takes the lock for the next entry before they have
/// woken, and they may wait for a whole batch. To hand it over after each entry would make apply wait for them instead.
const HANDOVER_INTERVAL: Duration = Duration::from_millis(1);

/// A handle to the replicated state in memory. Cheap to clone.
///
/// Reads take a short shared lock. Apply takes an exclusive lock for one entry at a time.
#[derive(Clone, Debug)]
pub struct StateHandle(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    replicated: RwLock<ReplicatedState>,
    applied: watch::Sender<u64>,
    applying_since: Mutex<Option<Instant>>,
    handed_over_at: Mutex<Instant>,
    meters: StateMeters,
}

/// Durations of work on the state.
#[derive(Debug)]
pub struct StateMeters {
    /// Applying one log entry.
    pub apply: Histogram,
    /// Writing one checkpoint.
    pub checkpoint: Histogram,
}

#[derive(Debug)]
pub(super) struct ReplicatedState {
    pub(super) state: State,
    pub(super) applied: Option<LogId>,
    pub(super) membership: StoredMembership,
    pub(super) terms: TermBounds,
    digests: Digests,
}

/// The digests after the last entries, ordered by index.
#[derive(Debug, Default)]
struct Digests(VecDeque<(u64, Digest)>);

impl Digests {
    fn push(&mut self, index: u64, digest: Digest) {
        if self.0.len() == DIGESTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((index, digest));
    }

    fn get(&self, index: u64) -> Option<Digest> {
        let at = self.0.binary_search_by_key(&index, |(index, _)| *index).ok()?;
        Some(self.0[at].1)
    }
}

impl ReplicatedState {
    pub(super) fn new(state: State, applied: Option<LogId>, membership: StoredMembership) -> Self {
        let mut replicated =
            Self { state, applied, membership, terms: TermBounds::default(), digests: Digests::default() };
        if let Some(applied) = applied {
            replicated.terms.note(applied);
            replicated.digests.push(applied.index, replicated.state.digest());
        }
        replicated
    }

    /// Returns the part of the state that is not in rows.
    pub(super) fn header(&self) -> StateHeader {
        StateHeader { applied: self.applied, membership: self.membership.clone(), header: self.state.header() }
    }

    fn apply(&mut self, entry: LogEntry) -> Reply {
        let log_id = entry.log_id();
        assert!(self.applied < Some(log_id), "log applied out of order: {log_id} after {:?}", self.applied);
        let outcomes = match entry.payload {
            EntryPayload::Blank => Vec::new(),
            EntryPayload::Normal(payload) => {
                self.state.apply(Term(log_id.committed_leader_id().term), payload.proposal())
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(log_id), membership);
                Vec::new()
            }
        };
        self.applied = Some(log_id);
        self.terms.note(log_id);
        self.digests.push(log_id.index, self.state.digest());
        Reply { outcomes, revision: self.state.revision() }
    }
}

impl StateHandle {
    pub(super) fn new(replicated: ReplicatedState) -> Self {
        let applied = watch::Sender::new(replicated.applied.map_or(0, |applied| applied.index));
        let (applying_since, handed_over_at) = (Mutex::new(None), Mutex::new(Instant::now()));
        let meters = StateMeters { apply: Histogram::for_durations(), checkpoint: Histogram::for_durations() };
        Self(Arc::new(Shared {
            replicated: RwLock::new(replicated),
            applied,
            applying_since,
            handed_over_at,
            meters,
        }))
    }

    /// Calls `f` with the current state. `f` holds a shared lock that blocks apply, so it should only collect `Arc`s.
    /// Encode them afterwards.
    pub fn read<T>(&self, f: impl FnOnce(&State) -> T) -> T {
        f(&self.0.replicated.read().state)
    }

    /// As [`Self::read`], and returns the index of the last entry in that state first.
    pub fn read_with_index<T>(&self, f: impl FnOnce(&State) -> T) -> (u64, T) {
        let replicated = self.0.replicated.read();
        (replicated.applied.map_or(0, |applied| applied.index), f(&replicated.state))
    }

    /// As [`Self::read`], but returns none while an entry is being applied.
    pub fn try_read<T>(&self, f: impl FnOnce(&State) -> T) -> Option<T> {
        self.0.replicated.try_read().map(|replicated| f(&replicated.state))
    }

    /// The index of the last applied entry, or 0 before the first.
    pub fn applied_index(&self) -> u64 {
        self.applied().map_or(0, |applied| applied.index)
    }

    /// The position of the last applied entry.
    pub fn applied(&self) -> Option<LogId> {
        self.0.replicated.read().applied
    }

    /// The membership after the last applied entry.
    pub fn membership(&self) -> StoredMembership {
        self.0.replicated.read().membership.clone()
    }

    pub fn term_bounds(&self) -> TermBounds {
        self.0.replicated.read().terms.clone()
    }

    /// The receiver gets the applied index after each batch of applied entries, before the callers get their replies.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.0.applied.subscribe()
    }

    /// The digest of the state after exactly the entry `index`. Only the last 8,192 are available.
    pub fn digest_at(&self, index: u64) -> Option<Digest> {
        self.0.replicated.read().digests.get(index)
    }

    /// The time at which the first instance expires or is removed if no further heartbeat comes. Returns none if that
    /// is after `up_to`.
    pub fn next_due_by(&self, up_to: ClusterTime) -> Option<ClusterTime> {
        self.0.replicated.write().state.next_due_by(up_to)
    }

    /// See [`State::renewals_without_failure`].
    pub fn renewals_without_failure(&self, up_to: ClusterTime) -> Vec<Command> {
        self.0.replicated.write().state.renewals_without_failure(up_to)
    }

    /// When the current batch of entries began to be applied. None between batches.
    pub fn applying_since(&self) -> Option<Instant> {
        *self.0.applying_since.lock()
    }

    pub fn meters(&self) -> &StateMeters {
        &self.0.meters
    }

    /// Starts to count applied changes. Entries that were replayed at the start do not count.
    pub fn reset_tally(&self) {
        self.write(|replicated| replicated.state.reset_tally());
    }

    /// Marks that entries are being applied, until the guard is dropped.
    pub(super) fn begin_apply(&self) -> ApplyGuard<'_> {
        *self.0.applying_since.lock() = Some(Instant::now());
        ApplyGuard(&self.0)
    }

    pub(super) fn apply(&self, entry: LogEntry) -> Reply {
        let begun = Instant::now();
        let mut replicated = self.0.replicated.write();
        let reply = replicated.apply(entry);
        let (ended, mut handed_over_at) = (Instant::now(), self.0.handed_over_at.lock());
        if ended.duration_since(*handed_over_at) >= HANDOVER_INTERVAL {
            *handed_over_at = ended;
            RwLockWriteGuard::unlock_fair(replicated);
        }
        self.0.meters.apply.observe_duration(ended.duration_since(begun));
        reply
    }

    /// Sends the applied index to subscribers.
    pub(super) fn publish(&self) {
        self.0.applied.send_replace(self.applied_index());
    }

    pub(super) fn write<T>(&self, f: impl FnOnce(&mut ReplicatedState) -> T) -> T {
        f(&mut self.0.replicated.write())
    }
}

pub(super) struct ApplyGuard<'a>(&'a Shared);

impl Drop for ApplyGuard<'_> {
    fn drop(&mut self) {
        *self.0.applying_since.lock() = None;
    }
}

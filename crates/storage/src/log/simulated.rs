//! A log on a simulated disk. The simulation decides how long a flush takes and when the power fails.
//!
//! It gives the same guarantees as the log on a real disk. A write is durable only after a flush that started later.
//! Votes and entries become durable in the order of their writes, and one flush serves all waiting writers. After a
//! power loss, the old process gets errors from the disk, as if it had ended.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::db::LogStatus;
use super::tail::Tail;
use super::{FlushLog, LogEnd, NodeLog, VoteFlush};
use crate::failure::{Health, StoreFailure};
use crate::meter::Histogram;
use crate::types::{LogEntry, LogId, TypeConfig, Vote};

/// Requests that may wait for a flush.
const REQUESTS_MAX: usize = 4096;

/// Returns how long the next flush takes.
pub type FlushDelay = Arc<dyn Fn() -> Duration + Send + Sync>;

/// A later process uses the disk.
#[derive(Debug, thiserror::Error)]
#[error("another process uses the simulated disk")]
struct DiskTaken;

/// The disk of one simulated node. One process after another may use it.
#[derive(Clone)]
pub struct SimulatedDisk(Arc<Mutex<DiskState>>);

struct DiskState {
    written: LogContents,
    durable: LogContents,
    /// The number of the process that uses the disk.
    process: u64,
    flush_delay: FlushDelay,
    ignores_flushes: bool,
}

#[derive(Clone, Default)]
struct LogContents {
    entries: BTreeMap<u64, LogEntry>,
    purged: Option<LogId>,
    committed: Option<LogId>,
    vote: Option<Vote>,
    starts: u64,
}

impl LogContents {
    fn last(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, entry)| entry.log_id()).or(self.purged)
    }
}

impl SimulatedDisk {
    pub fn new(flush_delay: FlushDelay) -> Self {
        let (written, durable) = Default::default();
        Self(Arc::new(Mutex::new(DiskState { written, durable, process: 0, flush_delay, ignores_flushes: false })))
    }

    /// From now on, whether flushes are acknowledged but have no effect.
    pub fn ignore_flushes(&self, ignores_flushes: bool) {
        self.0.lock().ignores_flushes = ignores_flushes;
    }

    /// Ends the process. Everything that it wrote stays, flushed or not.
    pub fn end_process(&self) {
        let mut state = self.0.lock();
        state.process += 1;
        state.durable = state.written.clone();
    }

    /// Cuts the power. Unflushed writes are lost. Returns how many entries that were.
    pub fn lose_power(&self) -> u64 {
        let mut state = self.0.lock();
        state.process += 1;
        let reaches = |contents: &LogContents| contents.last().map_or(0, |last| last.index);
        let lost = reaches(&state.written).saturating_sub(reaches(&state.durable));
        state.written = state.durable.clone();
        lost
    }

    /// Another disk with all that this one has flushed, like a snapshot of a volume.
    pub fn copy(&self) -> Self {
        let DiskState { durable, flush_delay, .. } = &*self.0.lock();
        let (written, durable, flush_delay) = (durable.clone(), durable.clone(), flush_delay.clone());
        Self(Arc::new(Mutex::new(DiskState { written, durable, process: 0, flush_delay, ignores_flushes: false })))
    }

    /// Starts a new process on the disk. The earlier one gets errors from now on.
    fn acquire(&self) -> DiskHandle {
        let mut state = self.0.lock();
        state.process += 1;
        DiskHandle { disk: self.clone(), process: state.process }
    }
}

/// Access to the disk for one process.
#[derive(Clone)]
struct DiskHandle {
    disk: SimulatedDisk,
    process: u64,
}

impl DiskHandle {
    fn with<T>(&self, f: impl FnOnce(&mut DiskState) -> T) -> Result<T, io::Error> {
        let mut state = self.disk.0.lock();
        if state.process == self.process { Ok(f(&mut state)) } else { Err(io::Error::other(DiskTaken)) }
    }

    fn make_durable(&self, contents: LogContents) -> Result<(), io::Error> {
        self.with(|state| {
            if !state.ignores_flushes {
                state.durable = contents;
            }
        })
    }
}

/// A writer that waits until its write is durable.
enum FlushRequest {
    Append(IOFlushed<TypeConfig>),
    Vote(oneshot::Sender<Result<(), io::Error>>),
}

/// The log as openraft writes it.
pub struct SimulatedLog {
    disk: DiskHandle,
    status: Arc<Mutex<LogStatus>>,
    queue: mpsc::Sender<FlushRequest>,
    health: Health,
    durations: Arc<Histogram>,
}

/// Reads the log, also while the [`SimulatedLog`] writes.
#[derive(Clone)]
pub struct SimulatedLogReader {
    disk: DiskHandle,
    health: Health,
}

impl SimulatedLog {
    /// Starts a new process on the disk. Must be called within a runtime, because flushes take time.
    pub(crate) fn open(disk: &SimulatedDisk, health: Health) -> Result<Self, io::Error> {
        let disk = disk.acquire();
        let status = disk.with(|state| {
            let LogContents { entries, purged, committed, vote, starts } = &state.written;
            let first = entries.first_key_value().map_or(purged.map_or(0, |purged| purged.index + 1), |(at, _)| *at);
            let (last, tail) = (state.written.last(), Tail::new(0));
            LogStatus {
                first,
                purged: *purged,
                last,
                vote: *vote,
                vote_flush: None,
                flush_began_at: None,
                write_began_at: None,
                committed: *committed,
                starts: *starts,
                tail,
            }
        })?;
        let (queue, requests) = mpsc::channel(REQUESTS_MAX);
        let durations = Arc::new(Histogram::for_durations());
        let status = Arc::new(Mutex::new(status));
        tokio::spawn(flush(disk.clone(), requests, durations.clone(), status.clone()));
        Ok(Self { disk, status, queue, health, durations })
    }

    pub(crate) fn reader(&self) -> SimulatedLogReader {
        SimulatedLogReader { disk: self.disk.clone(), health: self.health.clone() }
    }

    pub(crate) fn end(&self) -> LogEnd {
        LogEnd(self.status.clone())
    }

    pub(crate) fn flush_durations(&self) -> Arc<Histogram> {
        self.durations.clone()
    }

    pub(crate) fn purged(&self) -> Option<LogId> {
        self.status.lock().purged
    }

    /// Changes the disk, and then the bounds in memory.
    fn write(&self, change: impl FnOnce(&mut LogContents)) -> Result<(), io::Error> {
        let (last, purged, first) = self.disk.with(|state| {
            let written = &mut state.written;
            change(written);
            (written.last(), written.purged, written.entries.first_key_value().map(|(at, _)| *at))
        })?;
        let mut status = self.status.lock();
        (status.last, status.purged) = (last, purged);
        status.first = first.unwrap_or_else(|| purged.map_or(0, |purged| purged.index + 1));
        Ok(())
    }

    async fn enqueue(&self, request: FlushRequest) -> Result<(), io::Error> {
        self.queue.send(request).await.map_err(|_| io::Error::other(DiskTaken))
    }
}

/// Runs one flush after another. Each serves all waiting writers.
async fn flush(
    disk: DiskHandle,
    mut queue: mpsc::Receiver<FlushRequest>,
    durations: Arc<Histogram>,
    status: Arc<Mutex<LogStatus>>,
) {
    while let Some(first) = queue.recv().await {
        let mut group = vec![first];
        group.extend(std::iter::from_fn(|| queue.try_recv().ok()));
        // The next flush makes later writes durable.
        let begun = disk.with(|state| (state.written.clone(), (state.flush_delay)()));
        let flushed = match begun {
            Ok((contents, time)) => {
                status.lock().flush_began_at = Some(Instant::now());
                tokio::time::sleep(time).await;
                status.lock().flush_began_at = None;
                durations.observe_duration(time);
                disk.make_durable(contents)
            }
            Err(lost) => Err(lost),
        };
        for request in group {
            let flushed = flushed.as_ref().map(drop).map_err(|_| io::Error::other(DiskTaken));
            match request {
                FlushRequest::Append(callback) => callback.io_completed(flushed),
                // The caller may have stopped waiting.
                FlushRequest::Vote(done) => drop(done.send(flushed)),
            }
        }
    }
}

impl FlushLog for SimulatedLogReader {
    fn flush_log(&self) -> Result<(), StoreFailure> {
        let flushed =
            self.disk.with(|state| state.written.clone()).and_then(|contents| self.disk.make_durable(contents));
        self.health.guard("flush the log", flushed)
    }
}

impl NodeLog for SimulatedLog {
    fn count_start(&self, least: u64) -> Result<u64, StoreFailure> {
        let counted = self.disk.with(|state| {
            let start = state.written.starts.max(least).saturating_add(1);
            (state.written.starts, state.durable.starts) = (start, start);
            start
        });
        self.health.guard("count the start", counted)
    }
}

impl RaftLogReader<TypeConfig> for SimulatedLogReader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<LogEntry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let bounds = (range.start_bound().cloned(), range.end_bound().cloned());
        self.disk.with(|state| state.written.entries.range(bounds).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.disk.with(|state| state.written.vote)
    }
}

impl RaftLogStorage<TypeConfig> for SimulatedLog {
    type LogReader = SimulatedLogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let status = self.status.lock();
        Ok(LogState { last_purged_log_id: status.purged, last_log_id: status.last })
    }

    async fn get_log_reader(&mut self) -> SimulatedLogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let began_at = Instant::now();
        self.write(|contents| contents.vote = Some(*vote))?;
        let (done, wait) = oneshot::channel();
        self.enqueue(FlushRequest::Vote(done)).await?;
        wait.await.map_err(|_| io::Error::other(DiskTaken))??;
        self.status.lock().vote_flush = Some(VoteFlush::ended(vote, began_at));
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.write(|contents| contents.committed = committed)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        self.disk.with(|state| state.written.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<LogEntry> = entries.into_iter().collect();
        self.write(|contents| contents.entries.extend(entries.into_iter().map(|entry| (entry.index(), entry))))?;
        self.enqueue(FlushRequest::Append(callback)).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let end = last.map_or(0, |last| last.index + 1);
        self.write(|contents| drop(contents.entries.split_off(&end)))
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.write(|contents| {
            if contents.purged < Some(upto) {
                contents.entries = contents.entries.split_off(&(upto.index + 1));
                contents.purged = Some(upto);
            }
        })
    }
}

//! The Raft log, the vote, and the committed position.
//!
//! An append writes to RocksDB without waiting for the disk, so readers see the entries at once. The `Flusher` then
//! flushes, and reports that they are durable. Votes go the same way, so votes and entries become durable in the
//! order of their writes. While one flush runs, further writes gather for the next one.
//!
//! Invariants:
//! - The entries have no gap between the purged position and the last entry, neither on disk nor in `LogStatus`.
//! - A write is acknowledged only after a flush that started later has succeeded.
//! - A reader takes its bounds and its view of the database under one lock. So it never mistakes a truncated or
//!   purged entry for a missing one.

mod db;
mod flusher;
mod simulated;
mod tail;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::{Stream, stream};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use rocksdb::{ReadOptions, WriteBatch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub use db::LogOpenError;
use db::{COMMITTED, END_KEY, LOG, LogStatus, META, PURGED, STARTS, VOTE, cf};
use flusher::{Flush, Flusher};
pub use simulated::{FlushDelay, SimulatedDisk, SimulatedLog, SimulatedLogReader};

use crate::codec::{self, Kind};
use crate::data_dir::DataDir;
use crate::failure::{DatabaseMonitor, Health, StoreFailure};
use crate::meter::Histogram;
use crate::rocks::Database;
use crate::stored::{HasForm, Stored};
use crate::types::{LogEntry, LogId, NodeId, TypeConfig, Vote};

/// The maximum size of a read that may return a part of its range: as much as a follower accepts in one request.
const READ_BYTES_MAX: usize = 1 << 20;

/// How long the committed position waits for an append that stores it too.
const COMMIT_WAIT: Duration = Duration::from_millis(10);

#[derive(Debug, thiserror::Error)]
enum LogReadError {
    #[error("read the log from {start} until {end}")]
    Read {
        start: u64,
        end: u64,
        #[source]
        source: rocksdb::Error,
    },
    #[error("read log entry {index}")]
    Entry {
        index: u64,
        #[source]
        source: codec::CodecError,
    },
    #[error("log entry {index} is missing")]
    Missing { index: u64 },
}

/// An append would leave a gap in the log, or overwrite an entry.
#[derive(Debug, thiserror::Error)]
#[error("append log entry {found}: the next one must be {expected}")]
struct OutOfOrder {
    expected: u64,
    found: u64,
}

/// What a member needs from its log in addition to openraft's interface.
pub trait NodeLog: RaftLogStorage<TypeConfig> {
    /// Records durably that a process has started, and returns its number. The number is greater than `least`, and
    /// than the number of every earlier process on this log. Blocks.
    fn count_start(&self, least: u64) -> Result<u64, StoreFailure>;
}

/// Makes all appended entries durable.
pub(crate) trait FlushLog: Send + Sync {
    /// Blocks.
    fn flush_log(&self) -> Result<(), StoreFailure>;
}

/// The log as openraft writes it. There is one [`LogStore`], and any number of [`LogReader`]s.
pub struct LogStore {
    flusher: Flusher,
    shared: Arc<Shared>,
    /// Stores the committed position unless an append does so soon.
    commit_writer: Option<JoinHandle<()>>,
}

/// Reads the log, also while the [`LogStore`] writes. Cheap to clone.
#[derive(Clone)]
pub struct LogReader(Arc<Shared>);

/// Reports the end of the log, without keeping the log open.
#[derive(Clone, Debug)]
pub struct LogEnd(Arc<Mutex<LogStatus>>);

impl LogEnd {
    /// Returns the last entry, flushed or not. If the log is empty, returns the last purged one.
    pub fn last(&self) -> Option<LogId> {
        self.0.lock().last
    }

    /// The last vote that this process has flushed.
    pub fn vote_flush(&self) -> Option<VoteFlush> {
        self.0.lock().vote_flush
    }

    /// For how long a flush or a write has been waiting for the disk. Zero if none is under way. Never waits itself.
    pub fn disk_wait(&self) -> Duration {
        let status = self.0.lock();
        let began_at = status.flush_began_at.into_iter().chain(status.write_began_at).min();
        began_at.map_or(Duration::ZERO, |began_at| began_at.elapsed())
    }
}

#[derive(Clone, Copy, Debug)]
pub struct VoteFlush {
    pub term: u64,
    pub took: Duration,
    pub ended_at: Instant,
}

impl VoteFlush {
    fn ended(vote: &Vote, began_at: Instant) -> Self {
        Self { term: vote.leader_id.term, took: began_at.elapsed(), ended_at: Instant::now() }
    }
}

struct Shared {
    _monitor: DatabaseMonitor,
    db: Database,
    health: Health,
    status: Arc<Mutex<LogStatus>>,
    /// The committed position that is stored in the database.
    committed_written: Mutex<Option<LogId>>,
    /// Keeps the data directory locked while the log is open.
    _dir: DataDir,
}

struct FlushWal(Arc<Shared>);

impl Flush for FlushWal {
    fn flush(&mut self) -> io::Result<()> {
        self.0.timed(|status| &mut status.flush_began_at, Database::sync).map_err(io::Error::other)
    }

    fn probe(&mut self) -> io::Result<()> {
        let probe = |db: &Database| db.write(WriteBatch::default()).and_then(|()| db.flush());
        self.0.timed(|status| &mut status.flush_began_at, probe).map_err(io::Error::other)
    }

    fn record_flush(&mut self) -> io::Result<()> {
        self.0.timed(|status| &mut status.flush_began_at, Database::record_flush).map_err(io::Error::other)
    }
}

impl LogStore {
    /// Opens the log and checks every entry. `create` permits a new log if none exists.
    pub(crate) fn open(dir: &DataDir, create: bool, health: Health) -> Result<Self, LogOpenError> {
        let shared = Shared::open(&dir.log_path(), create, dir.clone(), health)?;
        let flush = FlushWal(shared.clone());
        Self::with_flush(shared, flush)
    }

    fn with_flush(shared: Arc<Shared>, flush: impl Flush) -> Result<Self, LogOpenError> {
        let flusher = Flusher::spawn(flush, shared.health.clone()).map_err(LogOpenError::Thread)?;
        Ok(Self { flusher, shared, commit_writer: None })
    }

    pub(crate) fn reader(&self) -> LogReader {
        LogReader(self.shared.clone())
    }

    pub(crate) fn end(&self) -> LogEnd {
        LogEnd(self.shared.status.clone())
    }

    /// Empties the log, durably. The next entry follows `upto`.
    ///
    /// Also stores a vote of `node_id` for itself, in a later term than any that the log has seen. So the node must
    /// win an election before it leads.
    pub(crate) fn reset_after(&self, upto: LogId, node_id: NodeId) -> Result<(), StoreFailure> {
        let voted = self.shared.status.lock().vote.map_or(0, |vote| vote.leader_id.term);
        let vote = Vote::new(voted.max(upto.committed_leader_id().term) + 1, node_id);
        let mut batch = WriteBatch::default();
        let (log, meta) = (cf(&self.shared.db, LOG), cf(&self.shared.db, META));
        batch.delete_range_cf(log, &[][..], &END_KEY[..]);
        batch.put_cf(meta, PURGED, codec::encode_record(Kind::LogId, PURGED, &Stored(upto)));
        batch.put_cf(meta, COMMITTED, codec::encode_record(Kind::LogId, COMMITTED, &Stored(upto)));
        batch.put_cf(meta, VOTE, codec::encode_record(Kind::Vote, VOTE, &Stored(vote)));
        self.shared.write("reset the log", batch)?;
        self.reader().flush_log()
    }

    /// Returns the last position that is known to be committed.
    pub(crate) fn committed(&self) -> Option<LogId> {
        self.shared.status.lock().committed
    }

    pub(crate) fn flush_durations(&self) -> Arc<Histogram> {
        self.flusher.durations.clone()
    }

    /// Returns the last purged position.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.shared.status.lock().purged
    }
}

impl NodeLog for LogStore {
    fn count_start(&self, least: u64) -> Result<u64, StoreFailure> {
        let start = {
            let mut status = self.shared.status.lock();
            status.starts = status.starts.max(least).saturating_add(1);
            status.starts
        };
        self.shared.put_meta("count the start", STARTS, codec::encode_record(Kind::Starts, STARTS, &start))?;
        self.reader().flush_log()?;
        Ok(start)
    }
}

impl FlushLog for LogReader {
    fn flush_log(&self) -> Result<(), StoreFailure> {
        self.0.health.guard("flush the log", self.0.db.flush())
    }
}

impl LogReader {
    /// Returns entries from `start` on: at least one, if there are any. Blocks.
    pub(crate) fn read_from(&self, start: u64) -> Result<Vec<LogEntry>, StoreFailure> {
        let range = start..;
        let (start, end) = Shared::clip(&self.0.status.lock(), &range);
        if start >= end {
            return Ok(Vec::new());
        }
        self.0.health.guard("read the log", self.0.read_rows(&range, READ_BYTES_MAX))
    }
}

impl Shared {
    fn open(path: &Path, create: bool, dir: DataDir, health: Health) -> Result<Arc<Self>, LogOpenError> {
        let db = db::open(path, create)?;
        let status = db::recover(&db)?;
        db.begin_writing().map_err(LogOpenError::Write)?;
        Ok(Arc::new(Self {
            _monitor: health.monitor(&db),
            db,
            health,
            committed_written: Mutex::new(status.committed),
            status: Arc::new(Mutex::new(status)),
            _dir: dir,
        }))
    }

    fn write(&self, attempted: &'static str, batch: WriteBatch) -> Result<(), StoreFailure> {
        self.health.check()?;
        self.health.guard(attempted, self.timed(|status| &mut status.write_began_at, |db| db.write(batch)))
    }

    /// Lets other threads see that this one waits for the disk, and since when.
    fn timed<T>(&self, began_at: fn(&mut LogStatus) -> &mut Option<Instant>, work: impl FnOnce(&Database) -> T) -> T {
        *began_at(&mut self.status.lock()) = Some(Instant::now());
        let result = work(&self.db);
        *began_at(&mut self.status.lock()) = None;
        result
    }

    fn put_meta(&self, attempted: &'static str, key: &[u8], record: Vec<u8>) -> Result<(), StoreFailure> {
        let mut batch = WriteBatch::default();
        batch.put_cf(cf(&self.db, META), key, record);
        self.write(attempted, batch)
    }

    /// Adds the committed position to a write, unless it is stored already.
    fn put_committed(&self, batch: &mut WriteBatch) {
        let Some(committed) = self.status.lock().committed else { return };
        if self.committed_written.lock().replace(committed) != Some(committed) {
            let record = codec::encode_record(Kind::LogId, COMMITTED, &Stored(committed));
            batch.put_cf(cf(&self.db, META), COMMITTED, record);
        }
    }

    async fn write_committed_soon(shared: Weak<Self>) {
        tokio::time::sleep(COMMIT_WAIT).await;
        let Some(shared) = shared.upgrade() else { return };
        let mut batch = WriteBatch::default();
        shared.put_committed(&mut batch);
        if !batch.is_empty() {
            // A failure is recorded, and ends the node.
            let _ = shared.write("write the committed position", batch);
        }
    }

    /// Limits a range to the entries that the log has.
    fn clip(status: &LogStatus, range: &impl RangeBounds<u64>) -> (u64, u64) {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        (start.max(status.first), end.min(status.next().unwrap_or(0)))
    }

    /// Reads from the database. Blocks.
    fn read_rows(&self, range: &impl RangeBounds<u64>, bytes_max: usize) -> Result<Vec<LogEntry>, LogReadError> {
        let status = self.status.lock();
        let (start, end) = Self::clip(&status, range);
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_iterate_lower_bound(start.to_be_bytes());
        options.set_iterate_upper_bound(end.to_be_bytes());
        let mut rows = self.db.raw_iterator_cf_opt(cf(&self.db, LOG), options);
        // The iterator has a consistent view, so later purges and truncations do not affect it. Only the seek reads from
        // the disk, for which no other thread may wait.
        drop(status);
        rows.seek(start.to_be_bytes());

        let mut entries = Vec::new();
        let mut bytes = 0;
        for index in start..end {
            if index > start {
                rows.next();
            }
            rows.status().map_err(|source| LogReadError::Read { start, end, source })?;
            let (key, record) = rows.item().ok_or(LogReadError::Missing { index })?;
            if *key != index.to_be_bytes() {
                return Err(LogReadError::Missing { index });
            }
            if bytes > 0 && bytes + record.len() > bytes_max {
                break;
            }
            bytes += record.len();
            let entry = db::decode_entry(index, record).map_err(|source| LogReadError::Entry { index, source })?;
            entries.push(entry);
        }
        Ok(entries)
    }
}

impl LogReader {
    /// Returns the entries of a range that the log has. After the first entry, stops at `bytes_max`.
    async fn read<R>(&self, range: R, bytes_max: usize) -> Result<Vec<LogEntry>, io::Error>
    where
        R: RangeBounds<u64> + Send + 'static,
    {
        self.0.health.check()?;
        {
            let status = self.0.status.lock();
            let (start, end) = Shared::clip(&status, &range);
            if start >= end {
                return Ok(Vec::new());
            }
            if let Some(entries) = status.tail.read(start, end, bytes_max) {
                return Ok(entries);
            }
        }
        let shared = self.0.clone();
        let read = tokio::task::spawn_blocking(move || {
            let entries = shared.read_rows(&range, bytes_max);
            shared.health.guard("read the log", entries)
        });
        Ok(read.await.map_err(io::Error::other)??)
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> (Bound<u64>, Bound<u64>) {
    (range.start_bound().cloned(), range.end_bound().cloned())
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<LogEntry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(bounds(&range), usize::MAX).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.0.status.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<LogEntry>, io::Error> {
        self.read(start..end, READ_BYTES_MAX).await
    }

    /// Reads in parts, so that a long replay does not need much memory.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<LogEntry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let reader = self.clone();
        let start = bounds(&range);
        stream::unfold(Some((start, Vec::new().into_iter())), move |state| {
            let reader = reader.clone();
            async move {
                let (mut rest, mut piece) = state?;
                loop {
                    if let Some(entry) = Iterator::next(&mut piece) {
                        rest.0 = Bound::Excluded(RaftEntry::index(&entry));
                        return Some((Ok(entry), Some((rest, piece))));
                    }
                    match reader.read(rest, READ_BYTES_MAX).await {
                        Ok(entries) if entries.is_empty() => return None,
                        Ok(entries) => piece = entries.into_iter(),
                        Err(error) => return Some((Err(error), None)),
                    }
                }
            }
        })
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let status = self.shared.status.lock();
        Ok(LogState { last_purged_log_id: status.purged, last_log_id: status.last })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader(self.shared.clone())
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let began_at = Instant::now();
        self.shared.put_meta("write the vote", VOTE, codec::encode_record(Kind::Vote, VOTE, &Stored(*vote)))?;
        self.flusher.wait_durable().await?;
        let mut status = self.shared.status.lock();
        (status.vote, status.vote_flush) = (Some(*vote), Some(VoteFlush::ended(vote, began_at)));
        Ok(())
    }

    /// Raft could do with an older position after a crash. But a node defends only those entries against a leader with
    /// old data that it knows to be committed. So the position is stored soon, though without a flush.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.shared.health.check()?;
        self.shared.status.lock().committed = committed;
        if self.commit_writer.as_ref().is_none_or(JoinHandle::is_finished) {
            self.commit_writer = Some(tokio::spawn(Shared::write_committed_soon(Arc::downgrade(&self.shared))));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.status.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut next = self.shared.status.lock().next();
        let mut appended = Vec::new();
        let mut batch = WriteBatch::default();
        for entry in entries {
            let (index, key) = (entry.index(), entry.index().to_be_bytes());
            if let Some(expected) = next.filter(|expected| *expected != index) {
                let error = OutOfOrder { expected, found: index };
                return Err(self.shared.health.fail("append to the log", error).into());
            }
            next = Some(index + 1);
            let record = codec::encode_record(Kind::LogEntry, &key, &entry.to_form());
            batch.put_cf(cf(&self.shared.db, LOG), key, &record);
            appended.push((entry, record.len()));
        }
        self.shared.put_committed(&mut batch);
        self.shared.write("append to the log", batch)?;
        {
            let mut status = self.shared.status.lock();
            for (entry, bytes) in appended {
                if status.last.is_none() {
                    status.first = entry.index();
                }
                status.last = Some(entry.log_id());
                status.tail.push(entry, bytes);
            }
        }
        self.flusher.notify(callback).await;
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let end = last.map_or(0, |last| last.index + 1);
        {
            let mut status = self.shared.status.lock();
            if status.next().is_none_or(|next| next <= end) {
                return Ok(());
            }
            status.last = last.max(status.purged);
            status.tail.truncate(end);
        }
        let mut batch = WriteBatch::default();
        batch.delete_range_cf(cf(&self.shared.db, LOG), &end.to_be_bytes()[..], &END_KEY[..]);
        Ok(self.shared.write("truncate the log", batch)?)
    }

    /// Does not flush. If a crash brings entries back, they are purged again.
    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        let (start, end) = {
            let mut status = self.shared.status.lock();
            if status.purged >= Some(upto) {
                return Ok(());
            }
            let (start, end) = (status.first, upto.index + 1);
            status.purged = Some(upto);
            // After an installed snapshot, `upto` may be beyond the last entry.
            if status.next().is_none_or(|next| next <= end) {
                status.last = Some(upto);
            }
            status.first = start.max(end);
            status.tail.purge(end);
            (start.min(end), end)
        };
        let mut batch = WriteBatch::default();
        batch.put_cf(cf(&self.shared.db, META), PURGED, codec::encode_record(Kind::LogId, PURGED, &Stored(upto)));
        batch.delete_range_cf(cf(&self.shared.db, LOG), start.to_be_bytes(), end.to_be_bytes());
        Ok(self.shared.write("purge the log", batch)?)
    }
}

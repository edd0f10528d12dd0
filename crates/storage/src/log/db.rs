//! The log's column families and keys in RocksDB, and the check of all entries at the start.

use std::path::{Path, PathBuf};

use rocksdb::{ColumnFamily, DB, DBCompressionType, Options, ReadOptions};
use tokio::time::Instant;

use super::VoteFlush;
use super::tail::Tail;
use crate::codec::{self, CodecError, Kind};
use crate::rocks::{self, Database, DatabaseError};
use crate::stored::Stored;
use crate::types::{LogEntry, LogId, Vote};

pub(super) const LOG: &str = "log";
pub(super) const META: &str = "meta";
pub(super) const VOTE: &[u8] = b"vote";
pub(super) const COMMITTED: &[u8] = b"committed";
pub(super) const PURGED: &[u8] = b"purged";
pub(super) const STARTS: &[u8] = b"starts";

/// Greater than the key of any entry.
pub(super) const END_KEY: [u8; 9] = [0xFF; 9];

/// Encoded size of the newest entries that stay in memory. That is a few seconds on a busy node, and as much as a
/// slightly delayed follower needs.
const TAIL_BYTES_MAX: usize = 4 << 20;

/// RocksDB writes a full buffer to a file.
const WRITE_BUFFER_BYTES: usize = 4 << 20;
/// One buffer fills while the other is written to a file.
const WRITE_BUFFERS_MAX: i32 = 2;
/// At this size of the WAL, RocksDB writes the oldest buffers to files. Otherwise rare writes, such as votes, would
/// keep the whole WAL alive, and each start would replay it.
const WAL_BYTES_MAX: u64 = 16 << 20;

/// Why the log cannot be opened. Every fault is an error, because a missing entry may have been acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum LogOpenError {
    #[error("open the log in {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: DatabaseError,
    },
    #[error("write to the log")]
    Write(#[source] rocksdb::Error),
    #[error("read the log")]
    Read(#[source] rocksdb::Error),
    #[error("read the log's {name}")]
    Meta {
        name: &'static str,
        #[source]
        source: CodecError,
    },
    #[error("the log contains a key of {bytes} bytes")]
    Key { bytes: usize },
    #[error("read log entry {index}")]
    Entry {
        index: u64,
        #[source]
        source: CodecError,
    },
    #[error("log entry {expected} is missing: {found} comes instead")]
    Gap { expected: u64, found: u64 },
    #[error("log entry {found} is older than the entry before it")]
    TermOrder { found: LogId },
    #[error("start the log's flush thread")]
    Thread(#[source] std::io::Error),
}

/// The log's bounds, metadata and newest entries, in memory.
#[derive(Debug)]
pub(super) struct LogStatus {
    /// The index of the first entry, if there are any.
    pub(super) first: u64,
    pub(super) purged: Option<LogId>,
    /// The last entry, or the purged position if there is none.
    pub(super) last: Option<LogId>,
    pub(super) vote: Option<Vote>,
    pub(super) vote_flush: Option<VoteFlush>,
    /// When the flush and the write began that are under way.
    pub(super) flush_began_at: Option<Instant>,
    pub(super) write_began_at: Option<Instant>,
    pub(super) committed: Option<LogId>,
    /// How many processes have started on this log.
    pub(super) starts: u64,
    pub(super) tail: Tail,
}

impl LogStatus {
    /// The index of the next entry. A new log has none, because openraft's tests start at any index.
    pub(super) fn next(&self) -> Option<u64> {
        self.last.map(|last| last.index + 1)
    }
}

pub(super) fn open(path: &Path, create: bool) -> Result<Database, LogOpenError> {
    let failed = |source| LogOpenError::Open { path: path.to_owned(), source };
    let mut options = rocks::options(path, create).map_err(|source| failed(source.into()))?;
    options.set_write_buffer_size(WRITE_BUFFER_BYTES);
    options.set_max_write_buffer_number(WRITE_BUFFERS_MAX);
    options.set_max_total_wal_size(WAL_BYTES_MAX);
    // Entries are purged after minutes. Compression would cost more than the disk space it saves.
    options.set_compression_type(DBCompressionType::None);
    let families = [(LOG, entry_options(options.clone())), (META, options.clone())];
    Database::open(path, &options, families.into_iter()).map_err(failed)
}

/// Keeps RocksDB from rewriting more than a few files after a purge.
///
/// A file with new entries and a purge has keys from both ends of the log, so RocksDB merges it with all of the next
/// level. By default, that level has up to 256 MiB. Here it is as small as one file. And no result of a merge may
/// overlap many files below it, so the purge gets a file of its own. Files without a purge move down without a copy.
fn entry_options(mut options: Options) -> Options {
    let file_bytes = WRITE_BUFFER_BYTES as u64;
    options.set_level_zero_file_num_compaction_trigger(1);
    options.set_max_bytes_for_level_base(file_bytes);
    options.set_target_file_size_base(file_bytes);
    options.set_max_compaction_bytes(2 * file_bytes);
    options
}

pub(super) fn cf<'a>(db: &'a DB, name: &str) -> &'a ColumnFamily {
    db.cf_handle(name).expect("every column family was opened with the database")
}

/// Reads the log's metadata, and checks that no entry is missing, misplaced or damaged.
///
/// All entries found are durable, even those that the last process did not flush. While it opens, RocksDB copies the
/// WAL's content to flushed files.
pub(super) fn recover(db: &DB) -> Result<LogStatus, LogOpenError> {
    let purged: Option<LogId> = meta(db, "purged position", PURGED, Kind::LogId)?.map(|Stored(value)| value);
    let committed = meta(db, "committed position", COMMITTED, Kind::LogId)?.map(|Stored(value)| value);
    let vote = meta(db, "vote", VOTE, Kind::Vote)?.map(|Stored(value)| value);
    let starts = meta(db, "count of starts", STARTS, Kind::Starts)?.unwrap_or(0);
    let first = purged.map_or(0, |purged| purged.index + 1);
    let tail = Tail::new(TAIL_BYTES_MAX);
    let mut status = LogStatus {
        first,
        purged,
        last: purged,
        vote,
        vote_flush: None,
        flush_began_at: None,
        write_began_at: None,
        committed,
        starts,
        tail,
    };

    let mut read_options = ReadOptions::default();
    read_options.fill_cache(false);
    read_options.set_readahead_size(rocks::READAHEAD_BYTES);
    // The usual iterator would copy each entry. The log may have hundreds of megabytes, and the node does not serve
    // before this has read them.
    let mut rows = db.raw_iterator_cf_opt(cf(db, LOG), read_options);
    rows.seek_to_first();
    let mut expected = first;
    while let Some((key, record)) = rows.item() {
        let index = u64::from_be_bytes(key.try_into().map_err(|_| LogOpenError::Key { bytes: key.len() })?);
        if index != expected {
            return Err(LogOpenError::Gap { expected, found: index });
        }
        // The checksum also covers the commands. They are decoded when they are applied.
        let Stored::<LogId>(log_id) = codec::decode_record_head(Kind::LogEntry, key, record)
            .map_err(|source| LogOpenError::Entry { index, source })?;
        if log_id.index != index {
            return Err(LogOpenError::Gap { expected, found: log_id.index });
        }
        if status.last > Some(log_id) {
            return Err(LogOpenError::TermOrder { found: log_id });
        }
        status.last = Some(log_id);
        expected += 1;
        rows.next();
    }
    rows.status().map_err(LogOpenError::Read)?;
    Ok(status)
}

pub(super) fn decode_entry(index: u64, record: &[u8]) -> Result<LogEntry, CodecError> {
    codec::decode_record(Kind::LogEntry, &index.to_be_bytes(), record).map(|Stored(entry)| entry)
}

fn meta<T: serde::de::DeserializeOwned>(
    db: &DB,
    name: &'static str,
    key: &[u8],
    kind: Kind,
) -> Result<Option<T>, LogOpenError> {
    let record = db.get_cf(cf(db, META), key).map_err(LogOpenError::Read)?;
    record
        .map(|record| codec::decode_record(kind, key, &record))
        .transpose()
        .map_err(|source| LogOpenError::Meta { name, source })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::ops::Range;

    use rocksdb::{WaitForCompactOptions, WriteBatch};

    use super::*;

    const ENTRIES_PER_FILE: u64 = 60;

    /// Appends a file's worth of entries for each number, and lets RocksDB finish its work after each.
    fn append(db: &Database, files: Range<u64>) {
        for file in files {
            let mut batch = WriteBatch::default();
            for index in file * ENTRIES_PER_FILE..(file + 1) * ENTRIES_PER_FILE {
                batch.put_cf(cf(db, LOG), index.to_be_bytes(), vec![0; WRITE_BUFFER_BYTES / 64]);
            }
            db.write(batch).unwrap();
            db.flush_cf(cf(db, LOG)).unwrap();
            db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
        }
    }

    fn file_names(db: &Database) -> BTreeSet<String> {
        db.live_files().unwrap().into_iter().map(|file| file.name).collect()
    }

    #[test]
    fn purge_frees_the_disk_without_rewriting_the_rest_of_the_log() {
        let dir = tempfile::tempdir().unwrap();
        let db = open(dir.path(), true).unwrap();
        append(&db, 0..2);
        let purged = file_names(&db);
        append(&db, 2..6);
        let kept = &file_names(&db) - &purged;
        assert_eq!((purged.len(), kept.len()), (2, 4));
        append(&db, 6..12);

        let mut batch = WriteBatch::default();
        batch.delete_range_cf(cf(&db, LOG), 0u64.to_be_bytes(), (2 * ENTRIES_PER_FILE).to_be_bytes());
        db.write(batch).unwrap();
        append(&db, 12..18);

        let files = file_names(&db);
        assert!(files.is_superset(&kept), "{kept:?} are not among {files:?}");
        assert!(files.is_disjoint(&purged), "{purged:?} are among {files:?}");
    }
}

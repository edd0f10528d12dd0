//! RocksDB's configuration. [`database`] opens databases and writes to them. [`unflushed`] repairs them after a power
//! loss.

mod database;
mod flush_mark;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod manifest;
mod records;
mod unflushed;

use std::path::Path;

use rocksdb::{BlockBasedOptions, Cache, DBCompressionType, DBPath, DBRecoveryMode, LogLevel, Options};
use rustix::process::{Resource, getrlimit};

pub(crate) use database::Database;
pub use database::DatabaseError;
pub use unflushed::UnflushedError;

/// Cache for reads, per database. It is small, because the newest log entries and the whole state are in memory.
const BLOCK_CACHE_BYTES: usize = 4 << 20;
/// The size of the blocks in RocksDB's files. Nearly every read is for many rows that follow each other. For these,
/// larger blocks than the usual 4 KiB are faster, and they compress better.
const TABLE_BLOCK_BYTES: usize = 32 << 10;
/// For readers of a whole table.
pub(crate) const READAHEAD_BYTES: usize = 1 << 20;
/// RocksDB hands a long write to the disk in steps of this size. Otherwise the disk would get tens of megabytes at
/// once, and a flush of the log would wait for all of them.
const WRITEBACK_BYTES: u64 = 256 << 10;
/// The log, the state, and the next state while a snapshot arrives.
const DATABASES_MAX: usize = 3;
/// Disk space that RocksDB reserves for a new MANIFEST, which needs a few kilobytes.
const MANIFEST_BYTES: usize = 64 << 10;

/// How many files the databases keep open in a process that may open `files`. RocksDB takes no limit below 20.
pub fn store_files_max(files: usize) -> usize {
    DATABASES_MAX * (files / 32).clamp(20, 128)
}

/// Options that both databases share. `path` is the database's directory.
pub(crate) fn options(path: &Path, create: bool) -> Result<Options, rocksdb::Error> {
    let mut options = Options::default();
    options.create_if_missing(create);
    options.create_missing_column_families(create);
    options.set_paranoid_checks(true);
    // After a crash, the end of a WAL may be missing. Refuse every other damage. RocksDB's default mode would
    // silently drop everything after it.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_bytes_per_sync(WRITEBACK_BYTES);
    options.set_wal_bytes_per_sync(WRITEBACK_BYTES);
    let files = getrlimit(Resource::Nofile).current.and_then(|files| usize::try_from(files).ok());
    let open_files = store_files_max(files.unwrap_or(usize::MAX)) / DATABASES_MAX;
    options.set_max_open_files(i32::try_from(open_files).expect("it is at most 128"));
    // Each of the usual 64 shards would keep a file open, whatever the limit is.
    options.set_table_cache_num_shard_bits(0);
    options.set_max_background_jobs(2);
    // By default, RocksDB starts fifteen more threads to open a few files.
    options.set_max_file_opening_threads(1);
    options.set_manifest_preallocation_size(MANIFEST_BYTES);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(BLOCK_CACHE_BYTES));
    table.set_block_size(TABLE_BLOCK_BYTES);
    options.set_block_based_table_factory(&table);
    // With a single path for the whole database, RocksDB waits for free space when the disk is full, and writers may
    // wait for ever. With paths per column family it reports an error, even if the paths are the same.
    options.set_cf_paths(&[DBPath::new(path, u64::MAX)?]);
    Ok(options)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::error::Error;
    use std::os::unix::fs::symlink;
    use std::sync::{Arc, mpsc};
    use std::thread;
    use std::time::Duration;

    use parking_lot::Mutex;
    use rocksdb::properties::IS_WRITE_STOPPED;
    use rocksdb::{DB, FlushOptions, MergeOperands};

    use super::*;
    use crate::failure::Health;

    /// The WAL still has space on this disk, but a new table file has not.
    fn open_on_full_disk(path: &Path, options: &Options) -> Arc<DB> {
        let db = DB::open(options, path).unwrap();
        for number in 0..1_000 {
            symlink("/dev/full", path.join(format!("{number:06}.sst"))).unwrap();
        }
        Arc::new(db)
    }

    #[tokio::test]
    async fn p12_failed_background_flush_is_noticed_without_another_write() {
        let dir = tempfile::tempdir().unwrap();
        let db = open_on_full_disk(dir.path(), &options(dir.path(), true).unwrap());
        let health = Health::new();
        let _monitor = health.monitor(&db);
        db.put(b"key", b"value").unwrap();
        let mut flush = FlushOptions::default();
        flush.set_wait(false);
        db.flush_opt(&flush).unwrap();
        let failure = health.watch().failed().await;
        let reason = failure.source().expect("the database says why").to_string();
        assert!(reason.contains("No space left on device"), "{reason}");
    }

    #[test]
    fn p12_waiting_flush_fails_if_the_disk_is_full() {
        let dir = tempfile::tempdir().unwrap();
        let mut options = options(dir.path(), true).unwrap();
        options.set_write_buffer_size(64 << 10);
        // The first flush blocks in the merge operator, until enough data is written that RocksDB also stops the
        // writers.
        let gate = Arc::new(Mutex::new(()));
        let passed = gate.clone();
        options.set_merge_operator_associative("gate", move |_: &[u8], _: Option<&[u8]>, _: &MergeOperands| {
            drop(passed.lock());
            Some(Vec::new())
        });
        let db = open_on_full_disk(dir.path(), &options);
        let closed = gate.lock();
        db.put(b"\0", b"").unwrap();
        db.merge(b"\0", b"").unwrap();
        let (sender, result) = mpsc::channel();
        let writer = db.clone();
        let writing = thread::spawn(move || {
            let refused = (0u64..).find_map(|n| writer.put(n.to_be_bytes(), [0u8; 1 << 10]).err());
            sender.send(refused.expect("it writes until it is refused"))
        });
        while db.property_int_value(IS_WRITE_STOPPED).unwrap() != Some(1) {
            thread::yield_now();
        }
        drop(closed);
        let refused = result.recv_timeout(Duration::from_secs(60)).expect("the writer does not wait for ever");
        // Otherwise the process could end while the database is closing.
        writing.join().unwrap().unwrap();
        assert!(refused.to_string().contains("No space left on device"), "{refused}");
    }
}

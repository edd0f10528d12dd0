//! A database whose WAL records how far it was flushed.

use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rocksdb::{DB, DEFAULT_COLUMN_FAMILY_NAME, Options, WriteBatch};

use super::flush_mark::FlushMark;
use super::unflushed::{UnflushedError, truncate_unflushed};

#[derive(Debug, thiserror::Error)]
pub enum DatabaseError {
    #[error(transparent)]
    Unflushed(#[from] UnflushedError),
    #[error(transparent)]
    RocksDb(#[from] rocksdb::Error),
}

/// An open database. Reads go directly to RocksDB. Writes with a WAL must use the methods here.
///
/// Each record of the WAL ends with a [`FlushMark`], which says how far the WAL was flushed before. After a power
/// loss, [`truncate_unflushed`] uses the marks to distinguish lost unflushed writes from damage. The marks need no
/// extra flush.
pub(crate) struct Database {
    db: Arc<DB>,
    process: [u8; 8],
    /// Every write up to this sequence number is flushed.
    flushed: AtomicU64,
    /// The value of `flushed` in the newest mark.
    recorded: AtomicU64,
}

impl Deref for Database {
    type Target = Arc<DB>;

    fn deref(&self) -> &Arc<DB> {
        &self.db
    }
}

impl Database {
    /// Opens a database with its column families, each with its options. After a power loss, first removes the remains
    /// of unflushed writes.
    pub(crate) fn open<'a>(
        path: &Path,
        options: &Options,
        families: impl Iterator<Item = (&'a str, Options)>,
    ) -> Result<Self, DatabaseError> {
        truncate_unflushed(path)?;
        // Every database has the default family. With default options it would have a buffer of 64 MiB, and RocksDB
        // reserves disk space for each WAL by the largest buffer.
        let families = families.chain([(DEFAULT_COLUMN_FAMILY_NAME, options.clone())]);
        let db = DB::open_cf_with_opts(options, path, families)?;
        // RocksDB has just written the content of the old WAL to tables.
        let flushed = AtomicU64::new(db.latest_sequence_number());
        Ok(Self { db: Arc::new(db), process: rand::random(), flushed, recorded: AtomicU64::new(0) })
    }

    pub(crate) fn write(&self, mut batch: WriteBatch) -> Result<(), rocksdb::Error> {
        let flushed = self.flushed.load(Ordering::Acquire);
        batch.put_log_data(FlushMark::new(self.process, flushed).encode());
        self.db.write(batch)?;
        self.recorded.fetch_max(flushed, Ordering::AcqRel);
        Ok(())
    }

    /// Makes all earlier writes durable, and records that in the WAL.
    pub(crate) fn flush(&self) -> Result<(), rocksdb::Error> {
        self.sync()?;
        self.record_flush()
    }

    /// Makes all earlier writes durable. The next write or [`Self::record_flush`] records that in the WAL.
    pub(crate) fn sync(&self) -> Result<(), rocksdb::Error> {
        let written = self.db.latest_sequence_number();
        self.db.flush_wal(true)?;
        self.flushed.fetch_max(written, Ordering::AcqRel);
        Ok(())
    }

    /// Records in the WAL how far it was flushed, unless a later write has done so. Without this record, damage to
    /// the last flushed writes would look like writes that were never flushed.
    pub(crate) fn record_flush(&self) -> Result<(), rocksdb::Error> {
        if self.recorded.load(Ordering::Acquire) < self.flushed.load(Ordering::Acquire) {
            self.write(WriteBatch::default())?;
        }
        Ok(())
    }

    /// Writes a first mark and flushes it. It identifies the process even if a power loss destroys the first page of
    /// the next writes.
    pub(crate) fn begin_writing(&self) -> Result<(), rocksdb::Error> {
        self.write(WriteBatch::default())?;
        self.sync()
    }
}

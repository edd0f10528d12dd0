//! Removes the remains of unflushed writes after a power loss.
//!
//! A disk writes pages in any order. So the unflushed end of a file may have holes, with complete records after them.
//! RocksDB accepts a truncated file, but refuses most holes, and skips some of them. For this reason, this module
//! truncates each file at its first hole before RocksDB opens it.
//!
//! - If a record after the hole says that the hole was flushed, the WAL is damaged. Acknowledged writes may be lost,
//!   so the database is refused.
//! - RocksDB flushes a change of the MANIFEST before it acts on it, so only the last changes can be torn. If those
//!   had been flushed, RocksDB would have removed files that the remaining MANIFEST still needs. RocksDB detects
//!   missing tables, and [`is_wal_missing`] detects missing WALs.

use std::fs::{self, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use super::flush_mark::FlushMark;
use super::manifest::{Integrity, Manifest};
use super::records::{BLOCK_BYTES, HEADER_BYTES, Next, Records};

#[derive(Debug, thiserror::Error)]
pub enum UnflushedError {
    #[error("read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{path} is damaged at byte {at}, before the end of its last flush")]
    Damaged { path: PathBuf, at: u64 },
    #[error("cut off the end of {path}, which was never flushed")]
    Cut {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// A batch of writes in a WAL.
struct Batch {
    /// The sequence number of the first write. The next batch continues after the last one.
    first: u64,
    writes: u32,
    mark: Option<FlushMark>,
}

impl Batch {
    fn read(record: &[u8]) -> Option<Self> {
        let (first, rest) = record.split_first_chunk()?;
        let writes = u32::from_le_bytes(*rest.first_chunk()?);
        Some(Self { first: u64::from_le_bytes(*first), writes, mark: FlushMark::from_end_of(record) })
    }
}

/// What the next batch of the WAL must look like.
#[derive(Clone, Copy)]
struct ExpectedBatch {
    /// The process that writes the WAL. Unknown before the first record.
    process: Option<[u8; 8]>,
    sequence: u64,
}

impl ExpectedBatch {
    /// Whether `batch` is the next one of the WAL.
    fn matches(&self, batch: &Batch, is_first_wal: bool) -> bool {
        match (self.process, batch.mark) {
            (Some(process), Some(mark)) => process == mark.process && self.sequence == batch.first,
            // A batch without a mark still belongs to the WAL if its number is right.
            (Some(_), None) => self.sequence == batch.first,
            // The first WAL may begin with writes that the tables also contain. If the first batch comes from a later
            // WAL, the first one was lost completely. Then the batch must continue the tables.
            (None, _) => is_first_wal || batch.first <= self.sequence,
        }
    }

    fn after(self, batch: &Batch) -> Self {
        let process = self.process.or(batch.mark.map(|mark| mark.process));
        Self { process, sequence: batch.first.saturating_add(batch.writes.into()) }
    }
}

/// Truncates the WALs and the MANIFEST of a database at their first hole. Leaves WALs without marks as they are,
/// because an earlier release wrote them.
pub(super) fn truncate_unflushed(path: &Path) -> Result<(), UnflushedError> {
    let read = |source| UnflushedError::Read { path: path.to_owned(), source };
    let Some(manifest) = Manifest::read(path).map_err(read)? else { return Ok(()) };
    let wals = wals_from(manifest.first_wal_needed, path).map_err(read)?;
    match manifest.integrity {
        Integrity::Whole => {}
        Integrity::Torn(at) if is_wal_missing(&manifest, &wals).map_err(read)? => {
            return Err(UnflushedError::Damaged { path: manifest.path, at });
        }
        Integrity::Torn(at) => truncate(&manifest.path, at)?,
        Integrity::Overwritten(at) => return Err(UnflushedError::Damaged { path: manifest.path, at }),
        // RocksDB will refuse this MANIFEST. Until it is repaired, it is unknown which WALs are needed.
        Integrity::Damaged => return Ok(()),
    }
    let wals: Vec<_> = wals.into_iter().map(|(_, wal)| wal).collect();
    let mut expected = ExpectedBatch { process: None, sequence: manifest.last_sequence.saturating_add(1) };
    for (number, wal) in wals.iter().enumerate() {
        let read = |source| UnflushedError::Read { path: wal.clone(), source };
        let mut records = Records::open(wal).map_err(read)?;
        loop {
            let end = records.position();
            let batch = match records.next().map_err(read)? {
                Next::Record => Batch::read(records.record()),
                Next::Broken => None,
                Next::End => break,
            };
            if batch.as_ref().is_some_and(|batch| batch.mark.is_none()) && expected.process.is_none() {
                return Ok(());
            }
            match batch.filter(|batch| expected.matches(batch, number == 0)) {
                Some(batch) => expected = expected.after(&batch),
                None => return truncate_from(&wals[number..], end, expected),
            }
        }
    }
    Ok(())
}

/// Whether a WAL is missing that the remaining MANIFEST still needs. Then RocksDB had flushed a later change, and
/// removed the WAL.
fn is_wal_missing(manifest: &Manifest, wals: &[(u64, PathBuf)]) -> io::Result<bool> {
    // After each change, there is a WAL with a smaller number than the next file.
    if wals.first().is_none_or(|(number, _)| *number >= manifest.next_file_number) {
        return Ok(true);
    }
    for (_, wal) in wals {
        let mut records = Records::open(wal)?;
        match records.next()? {
            Next::Record => {
                let first = Batch::read(records.record()).map_or(0, |batch| batch.first);
                return Ok(first > manifest.last_sequence.saturating_add(1));
            }
            Next::Broken => break,
            Next::End => {}
        }
    }
    Ok(false)
}

/// Returns the WALs from number `first` on, in order.
fn wals_from(first: u64, path: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut wals = Vec::new();
    for file in fs::read_dir(path)? {
        let path = file?.path();
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok());
        if let Some(number) = number.filter(|number| *number >= first)
            && path.extension().is_some_and(|extension| extension == "log")
        {
            wals.push((number, path));
        }
    }
    wals.sort();
    Ok(wals)
}

/// Truncates the first WAL at byte `at`, where an unexpected batch begins, and empties the others. Fails if the rest
/// was flushed.
fn truncate_from(wals: &[PathBuf], at: u64, expected: ExpectedBatch) -> Result<(), UnflushedError> {
    let mut flushed = None;
    for (wal, start) in wals.iter().zip([at].into_iter().chain(std::iter::repeat(0))) {
        let recorded = last_recorded_flush(wal, start, expected.process);
        flushed = flushed.max(recorded.map_err(|source| UnflushedError::Read { path: wal.clone(), source })?);
    }
    if flushed.is_none() && expected.process.is_none() {
        return Ok(());
    }
    if flushed >= Some(expected.sequence) {
        return Err(UnflushedError::Damaged { path: wals[0].clone(), at });
    }
    // Start with the last WAL. If this is interrupted, the hole is still there, and the next start continues.
    wals[1..].iter().rev().try_for_each(|wal| truncate(wal, 0))?;
    truncate(&wals[0], at)
}

fn truncate(log: &Path, end: u64) -> Result<(), UnflushedError> {
    let truncate = || {
        let file = OpenOptions::new().write(true).open(log)?;
        let bytes = file.metadata()?.len() - end;
        file.set_len(end)?;
        file.sync_all()?;
        Ok(bytes)
    };
    let bytes = truncate().map_err(|source| UnflushedError::Cut { path: log.to_owned(), source })?;
    if bytes > 0 {
        let path = log.display();
        tracing::info!(%path, bytes, "cut off what was written before a power loss and never flushed");
    }
    Ok(())
}

/// Returns how far `process` had flushed its writes, according to all marks after byte `start`.
fn last_recorded_flush(wal: &Path, start: u64, process: Option<[u8; 8]>) -> io::Result<Option<u64>> {
    let mut file = fs::File::open(wal)?;
    let mut at = file.seek(SeekFrom::Start(start))?;
    let (mut bytes, mut flushed) = (Vec::new(), None);
    loop {
        let in_block = at % BLOCK_BYTES as u64;
        let kept = bytes.len();
        let read = file.by_ref().take(BLOCK_BYTES as u64 - in_block).read_to_end(&mut bytes)?;
        if read == 0 {
            return Ok(flushed);
        }
        at += read as u64;
        if in_block == 0 {
            // A mark may continue after the header of the next block.
            bytes.drain(kept..kept + read.min(HEADER_BYTES));
        }
        flushed = flushed.max(FlushMark::find_all(&bytes, process).map(|mark| mark.flushed()).max());
        bytes.drain(..bytes.len().saturating_sub(FlushMark::BYTES - 1));
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use rocksdb::{DB, WriteBatch};

    use crate::rocks::records::{Next, Records};
    use crate::rocks::{Database, DatabaseError, UnflushedError, options};

    fn open(path: &Path) -> Result<Database, DatabaseError> {
        let options = options(path, true)?;
        Database::open(path, &options, [("rows", options.clone())].into_iter())
    }

    fn put(db: &Database, key: &str) {
        let mut batch = WriteBatch::default();
        batch.put_cf(db.cf_handle("rows").unwrap(), key, b"value");
        db.write(batch).unwrap();
    }

    fn has(db: &Database, key: &str) -> bool {
        db.get_cf(db.cf_handle("rows").unwrap(), key).unwrap().is_some()
    }

    fn manifest(path: &Path) -> PathBuf {
        path.join(fs::read_to_string(path.join("CURRENT")).unwrap().trim_end())
    }

    fn last_wal(path: &Path) -> PathBuf {
        let files = fs::read_dir(path).unwrap().map(|file| file.unwrap().path());
        files.filter(|file| file.extension().is_some_and(|it| it == "log")).max().unwrap()
    }

    /// Copies all files. Files that an earlier call copied stay, even if they are gone from the source.
    fn copy(from: &Path, to: &Path) {
        fs::create_dir_all(to).unwrap();
        for file in fs::read_dir(from).unwrap().map(|file| file.unwrap()) {
            // RocksDB may remove a file meanwhile.
            let _ = fs::copy(file.path(), to.join(file.file_name()));
        }
    }

    /// Returns where each record begins, and the end of the last one.
    fn bounds(log: &Path) -> Vec<usize> {
        let (mut records, mut bounds) = (Records::open(log).unwrap(), vec![0]);
        while records.next().unwrap() == Next::Record {
            bounds.push(records.position() as usize);
        }
        bounds
    }

    #[test]
    fn p1_unflushed_change_of_the_manifest_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let (path, torn) = (dir.path().join("whole"), dir.path().join("torn"));
        let db = open(&path).unwrap();
        put(&db, "key");
        db.flush().unwrap();
        copy(&path, &torn);
        let flushed = fs::metadata(manifest(&torn)).unwrap().len() as usize;
        // The last page ends within the next change, and the disk has not written the following page.
        db.flush_cf(db.cf_handle("rows").unwrap()).unwrap();
        let mut changed = fs::read(manifest(&path)).unwrap();
        changed[flushed + 10..].fill(0);
        fs::write(manifest(&torn), changed).unwrap();
        DB::open_cf(&options(&torn, true).unwrap(), &torn, ["rows"]).expect_err("RocksDB takes it as it is");
        assert!(has(&open(&torn).unwrap(), "key"));
    }

    #[test]
    fn p1_any_of_the_changes_that_the_manifest_flushes_at_once_may_be_lost() {
        let dir = tempfile::tempdir().unwrap();
        let (path, torn) = (dir.path().join("whole"), dir.path().join("torn"));
        let db = open(&path).unwrap();
        put(&db, "key");
        db.flush().unwrap();
        // Includes the WAL that the next changes make unnecessary.
        copy(&path, &torn);
        db.flush_cf(db.cf_handle("rows").unwrap()).unwrap();
        copy(&path, &torn);
        // The first change adds a table, the second removes a WAL. Only the page with the second one reached the
        // disk.
        let [.., begin, end, _] = bounds(&manifest(&torn))[..] else { panic!("no two changes") };
        let mut changed = fs::read(manifest(&torn)).unwrap();
        changed[begin..end].fill(0);
        fs::write(manifest(&torn), changed).unwrap();
        assert!(has(&open(&torn).unwrap(), "key"));
    }

    #[test]
    fn p1_old_page_that_continues_the_manifest_with_whole_changes_is_cut_off() {
        let dir = tempfile::tempdir().unwrap();
        let (path, torn) = (dir.path().join("whole"), dir.path().join("torn"));
        let db = open(&path).unwrap();
        let mut old_bounds = Vec::new();
        for key in ["earlier", "key"] {
            old_bounds = bounds(&manifest(&path));
            put(&db, key);
            db.flush_cf(db.cf_handle("rows").unwrap()).unwrap();
        }
        put(&db, "later");
        db.flush().unwrap();
        drop(db);
        let (flushed, old_end) = (fs::read(manifest(&path)).unwrap(), old_bounds.pop().unwrap());
        for begin in old_bounds {
            copy(&path, &torn);
            fs::write(manifest(&torn), [&flushed[..], &flushed[begin..old_end]].concat()).unwrap();
            let db = open(&torn).unwrap_or_else(|error| panic!("from byte {begin}: {error}"));
            assert!(["earlier", "key", "later"].iter().all(|key| has(&db, key)), "from byte {begin}");
            drop(db);
            fs::remove_dir_all(&torn).unwrap();
        }
    }

    #[test]
    fn p12_changes_of_the_manifest_that_were_flushed_are_missed() {
        let dir = tempfile::tempdir().unwrap();
        let (path, damaged) = (dir.path().join("whole"), dir.path().join("damaged"));
        let db = open(&path).unwrap();
        put(&db, "key");
        db.flush().unwrap();
        let flushed = fs::metadata(manifest(&path)).unwrap().len() as usize;
        db.flush_cf(db.cf_handle("rows").unwrap()).unwrap();
        for is_written in [false, true] {
            if is_written {
                put(&db, "later");
                db.flush().unwrap();
            }
            copy(&path, &damaged);
            let mut changed = fs::read(manifest(&damaged)).unwrap();
            changed[flushed + 10..].fill(0);
            fs::write(manifest(&damaged), changed).unwrap();
            let refused = open(&damaged).err().expect("the table with the key is unknown, and its WAL is gone");
            assert!(matches!(refused, DatabaseError::Unflushed(UnflushedError::Damaged { .. })), "{refused}");
            fs::remove_dir_all(&damaged).unwrap();
        }
    }

    #[test]
    fn p12_a_change_of_the_manifest_that_others_follow_was_flushed() {
        let dir = tempfile::tempdir().unwrap();
        let db = open(dir.path()).unwrap();
        let mut begins = Vec::new();
        for key in ["key", "later"] {
            put(&db, key);
            begins.push(fs::metadata(manifest(dir.path())).unwrap().len() as usize);
            db.flush_cf(db.cf_handle("rows").unwrap()).unwrap();
        }
        drop(db);
        let mut changed = fs::read(manifest(dir.path())).unwrap();
        changed[begins[0] + 10..begins[1]].fill(0);
        fs::write(manifest(dir.path()), &changed).unwrap();
        assert!(matches!(open(dir.path()), Err(DatabaseError::RocksDb(_))));
        assert_eq!(fs::read(manifest(dir.path())).unwrap(), changed, "it is as it was");
    }

    #[test]
    fn p12_old_change_among_flushed_ones_of_the_manifest_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let db = open(dir.path()).unwrap();
        let [0, first_end, .., end] = bounds(&manifest(dir.path()))[..] else { panic!("no two changes") };
        for key in ["key", "later"] {
            put(&db, key);
            db.flush_cf(db.cf_handle("rows").unwrap()).unwrap();
        }
        drop(db);
        let whole = fs::read(manifest(dir.path())).unwrap();
        let changed = [&whole[..end], &whole[..first_end], &whole[end..]].concat();
        fs::write(manifest(dir.path()), &changed).unwrap();
        assert!(matches!(open(dir.path()), Err(DatabaseError::Unflushed(UnflushedError::Damaged { .. }))));
        assert_eq!(fs::read(manifest(dir.path())).unwrap(), changed, "it is as it was");
    }

    #[test]
    fn p12_a_manifest_that_was_damaged_is_refused_and_costs_no_wal() {
        let dir = tempfile::tempdir().unwrap();
        let db = open(dir.path()).unwrap();
        put(&db, "earlier");
        let earlier = last_wal(dir.path());
        let kept = fs::read(&earlier).unwrap();
        drop(db);
        let db = open(dir.path()).unwrap();
        put(&db, "key");
        db.flush().unwrap();
        drop(db);
        // As if RocksDB had not yet removed this WAL.
        fs::write(earlier, kept).unwrap();
        let wal = fs::read(last_wal(dir.path())).unwrap();
        let mut bytes = fs::read(manifest(dir.path())).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(manifest(dir.path()), bytes).unwrap();
        assert!(matches!(open(dir.path()), Err(DatabaseError::RocksDb(_))));
        assert_eq!(fs::read(last_wal(dir.path())).unwrap(), wal, "what could still be saved is gone");
    }

    #[test]
    fn p1_nothing_is_kept_behind_a_wal_that_was_lost_whole() {
        let dir = tempfile::tempdir().unwrap();
        let (path, torn) = (dir.path().join("whole"), dir.path().join("torn"));
        let db = open(&path).unwrap();
        put(&db, "earlier");
        copy(&path, &torn);
        let lost = last_wal(&torn);
        db.flush_cf(db.cf_handle("rows").unwrap()).unwrap();
        put(&db, "later");
        let later = last_wal(&path);
        fs::copy(&later, torn.join(later.file_name().unwrap())).unwrap();
        fs::write(lost, []).unwrap();
        let torn = open(&torn).unwrap();
        assert!(!has(&torn, "earlier") && !has(&torn, "later"));
    }

    #[test]
    fn p1_a_write_without_a_mark_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let db = open(dir.path()).unwrap();
        put(&db, "earlier");
        db.put_cf(db.cf_handle("rows").unwrap(), "key", b"value").unwrap();
        put(&db, "later");
        db.flush().unwrap();
        drop(db);
        let db = open(dir.path()).unwrap();
        assert!(["earlier", "key", "later"].iter().all(|key| has(&db, key)));
    }
}

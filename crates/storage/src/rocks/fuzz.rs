//! What holds for the repair of any WAL and MANIFEST. For unit tests and `scripts/long/fuzz`.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use rocksdb::WriteBatch;

use super::records::{BLOCK_BYTES, HEADER_BYTES, checksum};
use super::unflushed::truncate_unflushed;
use super::{Database, UnflushedError, options};

/// Stands between the files in an input.
const SEPARATOR: &[u8] = b"\nnext\n";

/// Less than the unflushed end of the sample, so a mark of the flush always survives.
const DAMAGE_BYTES_MAX: usize = 512;

/// A MANIFEST and two WALs.
type Files = [Vec<u8>; 3];

/// A database that RocksDB wrote. Its WAL has flushed writes, and unflushed ones after them.
pub struct Sample {
    directory: PathBuf,
    paths: [PathBuf; 3],
    manifest: Vec<u8>,
    wal: Vec<u8>,
    /// Where the records of the WAL end.
    ends: Vec<usize>,
    flushed_bytes: usize,
}

impl Sample {
    /// Creates the database in an empty directory.
    pub fn create(directory: &Path) -> Result<Self, Box<dyn Error>> {
        let db = Database::open(directory, &options(directory, true)?, std::iter::empty())?;
        let mut files = fs::read_dir(directory)?.flatten().map(|file| file.path());
        let wal = files.find(|file| file.extension().is_some_and(|it| it == "log")).ok_or("there is no WAL")?;
        let (mut ends, mut flushed_bytes) = (Vec::new(), 0);
        for (sizes, is_flushed) in [([0, 10, 10], true), ([10, BLOCK_BYTES, 10], true), ([500; 3], false)] {
            for size in sizes {
                let mut batch = WriteBatch::default();
                batch.put(b"key", vec![b'v'; size]);
                db.write(batch)?;
                ends.push(fs::metadata(&wal)?.len() as usize);
            }
            if is_flushed {
                db.sync()?;
                flushed_bytes = ends[ends.len() - 1];
            }
        }
        drop(db);
        let manifest = directory.join(fs::read_to_string(directory.join("CURRENT"))?.trim_end());
        Ok(Self {
            directory: directory.to_owned(),
            manifest: fs::read(&manifest)?,
            wal: fs::read(&wal)?,
            paths: [manifest, wal, directory.join("999999.log")],
            ends,
            flushed_bytes,
        })
    }

    pub fn seeds(&self) -> Vec<Vec<u8>> {
        let (manifest, wal) = (&self.manifest[..], &self.wal[..]);
        let (first, second) = wal[..self.ends[3]].split_at(self.ends[1]);
        vec![[manifest, wal].join(SEPARATOR), [manifest, first, second].join(SEPARATOR)]
    }

    /// Takes the input as the files of a database, and then as damage to the sample.
    pub fn check(&self, input: &[u8]) {
        let mut rest = input;
        let files: Files = std::array::from_fn(|_| {
            let end = rest.windows(SEPARATOR.len()).position(|bytes| bytes == SEPARATOR).unwrap_or(rest.len());
            let file = rest[..end].to_vec();
            rest = rest.get(end + SEPARATOR.len()..).unwrap_or_default();
            file
        });
        self.check_files(&files);
        self.check_files(&files.map(with_valid_checksums));
        if let Some((damage, at)) = input.split_last_chunk() {
            self.check_damage(usize::from(u16::from_le_bytes(*at)) % self.wal.len(), damage);
        }
    }

    fn check_files(&self, files: &Files) {
        let (result, kept) = self.repair(files);
        assert!(files.iter().zip(&kept).all(|(file, kept)| file.starts_with(kept)), "a repair only truncates");
        if result.is_err() {
            assert!(kept[1..] == files[1..], "a refused database keeps its WALs");
        } else if kept != *files {
            let (result, again) = self.repair(&kept);
            assert!(result.is_ok() && again == kept, "one repair is enough: {result:?}");
        }
    }

    /// Damage to flushed writes is refused (P12). Other damage costs no record before it (P1).
    fn check_damage(&self, at: usize, damage: &[u8]) {
        let mut wal = self.wal.clone();
        // If it could write any bytes, a fuzzer would forge valid records.
        for (byte, bits) in wal[at..].iter_mut().zip(damage).take(DAMAGE_BYTES_MAX) {
            *byte = if *bits == 0 { 0 } else { *byte ^ bits };
        }
        let intact = (at..wal.len()).find(|at| wal[*at] != self.wal[*at]).unwrap_or(wal.len());
        let (result, [_, kept, _]) = self.repair(&[self.manifest.clone(), wal, Vec::new()]);
        if intact < self.flushed_bytes {
            assert!(matches!(result, Err(UnflushedError::Damaged { .. })), "damage at {intact}: {result:?}");
        } else {
            assert!(result.is_ok(), "damage at {intact}: {result:?}");
            assert_eq!(Some(&kept.len()), self.ends.iter().rfind(|end| **end <= intact), "damage at {intact}");
        }
    }

    /// Also returns what is left of the files.
    fn repair(&self, files: &Files) -> (Result<(), UnflushedError>, Files) {
        for (path, file) in self.paths.iter().zip(files) {
            fs::write(path, file).expect("the directory is writable");
        }
        let result = truncate_unflushed(&self.directory);
        (result, self.paths.each_ref().map(|path| fs::read(path).expect("a repair removes no file")))
    }
}

/// Without this, hardly any changed record would reach the code that reads its content.
fn with_valid_checksums(mut file: Vec<u8>) -> Vec<u8> {
    for mut block in file.chunks_mut(BLOCK_BYTES) {
        while let Some((header, rest)) = block.split_first_chunk_mut::<HEADER_BYTES>() {
            let [sum @ .., low, high, record_type] = header;
            let length = usize::from(u16::from_le_bytes([*low, *high]));
            let Some((payload, rest)) = rest.split_at_mut_checked(length) else { break };
            *sum = checksum(*record_type, payload).to_le_bytes();
            block = rest;
        }
    }
    file
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p1_p12_repair_removes_only_unflushed_writes() {
        let dir = tempfile::tempdir().unwrap();
        let sample = Sample::create(dir.path()).unwrap();
        assert!(with_valid_checksums(sample.wal.clone()) == sample.wal);
        for seed in sample.seeds() {
            sample.check(&seed);
            sample.check(&seed[..seed.len() - 1]);
        }
        for at in sample.ends.iter().flat_map(|end| [end - 1, *end]).chain([0, BLOCK_BYTES]) {
            sample.check_damage(at, &[1]);
            sample.check_damage(at, &[0; DAMAGE_BYTES_MAX]);
        }
    }
}

//! Reads from a database's MANIFEST what [`unflushed`](super::unflushed) needs before RocksDB opens the database.

use std::io;
use std::path::{Path, PathBuf};

use super::records::{Next, Records};
use crate::fs::read_if_present;

// The fields that may come first in a change, from RocksDB's `db/version_edit.h`.
const COMPARATOR: u64 = 1;
const LOG_NUMBER: u64 = 2;
const NEXT_FILE_NUMBER: u64 = 3;
const LAST_SEQUENCE: u64 = 4;
const PREVIOUS_LOG_NUMBER: u64 = 9;
const FIRST_WAL_NEEDED: u64 = 10;
const COLUMN_FAMILY_MAX: u64 = 203;
const DATABASE_ID: u64 = 8193;

pub(super) struct Manifest {
    pub(super) path: PathBuf,
    /// The number of the first WAL with writes that the tables do not contain.
    pub(super) first_wal_needed: u64,
    /// The sequence number of the last write that the tables contain.
    pub(super) last_sequence: u64,
    /// All files that existed at the last change have smaller numbers.
    pub(super) next_file_number: u64,
    pub(super) integrity: Integrity,
}

/// Whether the MANIFEST is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Integrity {
    Whole,
    /// From this byte on, the file has only a part of the changes that would have been flushed next.
    Torn(u64),
    /// A flushed part is missing.
    Damaged,
    /// From this byte on, old records stand in place of flushed ones. RocksDB may not notice that.
    Overwritten(u64),
}

impl Manifest {
    /// Reads the current MANIFEST of a database. Returns none if there is no database yet.
    pub(super) fn read(directory: &Path) -> io::Result<Option<Self>> {
        let Some(current) = read_if_present(&directory.join("CURRENT"))? else { return Ok(None) };
        let name = String::from_utf8_lossy(&current);
        let path = directory.join(name.trim_end());
        let own_number = name.trim_end().rsplit('-').next().and_then(|number| number.parse::<u64>().ok());
        let mut manifest =
            Self { path, first_wal_needed: 0, last_sequence: 0, next_file_number: 0, integrity: Integrity::Whole };
        let mut records = Records::open(&manifest.path)?;
        // RocksDB flushes the first changes before it names the MANIFEST in `CURRENT`. It flushes each later change
        // when it writes it.
        let mut is_begun = false;
        let (hole, if_flushed) = loop {
            let end = records.position();
            let change = match records.next()? {
                Next::Record => Change::read(records.record()),
                Next::End => return Ok(Some(manifest)),
                Next::Broken => break (end, Integrity::Damaged),
            };
            if is_begun && change.is_from_old_page(manifest.next_file_number) {
                break (end, Integrity::Overwritten(end));
            }
            manifest.first_wal_needed = manifest.first_wal_needed.max(change.first_wal_needed.unwrap_or(0));
            manifest.last_sequence = manifest.last_sequence.max(change.last_sequence.unwrap_or(0));
            manifest.next_file_number = manifest.next_file_number.max(change.next_file_number.unwrap_or(0));
            is_begun |= own_number.is_some() && change.next_file_number > own_number;
        };
        let is_torn = is_begun && may_share_a_flush(&mut records, manifest.next_file_number)?;
        manifest.integrity = if is_torn { Integrity::Torn(hole) } else { if_flushed };
        Ok(Some(manifest))
    }
}

/// Whether all changes after a broken one may belong to the same flush as the broken one. RocksDB sometimes flushes a
/// few changes together, such as a new table and the WAL that it replaces. All of them have the same next file
/// number.
fn may_share_a_flush(records: &mut Records, next_file_number: u64) -> io::Result<bool> {
    let mut named = None;
    while records.find_next()? {
        while records.next()? == Next::Record {
            let change = Change::read(records.record());
            if change.is_from_old_page(next_file_number) {
                continue;
            }
            if named.is_some() && named != change.next_file_number {
                return Ok(false);
            }
            named = change.next_file_number;
        }
    }
    Ok(true)
}

/// The first fields of a change.
#[derive(Default)]
struct Change {
    next_file_number: Option<u64>,
    first_wal_needed: Option<u64>,
    last_sequence: Option<u64>,
}

impl Change {
    /// An old page of the disk has valid checksums, and one of its records may begin just where the flushed ones end.
    /// But after the first flush of a MANIFEST, each change has a next file number, and that never decreases.
    /// A page of another database with higher numbers is not recognised.
    fn is_from_old_page(&self, next_file_number: u64) -> bool {
        self.next_file_number < Some(next_file_number)
    }

    fn read(mut record: &[u8]) -> Self {
        let mut change = Self::default();
        while let Some(field) = read_varint(&mut record) {
            match field {
                NEXT_FILE_NUMBER => change.next_file_number = read_varint(&mut record),
                FIRST_WAL_NEEDED => change.first_wal_needed = read_varint(&mut record),
                LAST_SEQUENCE => change.last_sequence = read_varint(&mut record),
                LOG_NUMBER | PREVIOUS_LOG_NUMBER | COLUMN_FAMILY_MAX => {
                    read_varint(&mut record);
                }
                COMPARATOR | DATABASE_ID => {
                    let length = read_varint(&mut record).and_then(|length| usize::try_from(length).ok());
                    record = length.and_then(|length| record.get(length..)).unwrap_or_default();
                }
                // All other fields come later.
                _ => break,
            }
        }
        change
    }
}

/// Takes a variable-length number from the beginning of `bytes`. Each byte has seven bits, the lowest ones first.
fn read_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7F) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

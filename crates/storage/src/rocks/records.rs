//! Reads the record format that RocksDB's WAL and MANIFEST share. A record consists of fragments, and no fragment
//! crosses the end of a block. RocksDB's `db/log_format.h` describes the format.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub(super) const BLOCK_BYTES: usize = 32 << 10;
/// Checksum, length and type of a fragment.
pub(super) const HEADER_BYTES: usize = 7;

const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

/// The result of reading the next record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// [`Records::record`] returns the record.
    Record,
    End,
    /// The next bytes are not a complete record.
    Broken,
}

/// Reads a file from its beginning.
pub(super) struct Records {
    file: File,
    block: Vec<u8>,
    /// Where the next fragment begins in the block.
    at: usize,
    /// How much of the file was read, including the block.
    read: u64,
    record: Vec<u8>,
}

impl Records {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { file: File::open(path)?, block: Vec::new(), at: 0, read: 0, record: Vec::new() })
    }

    pub(super) fn record(&self) -> &[u8] {
        &self.record
    }

    /// Returns where the last record ended in the file.
    pub(super) fn position(&self) -> u64 {
        self.read - (self.block.len() - self.at) as u64
    }

    pub(super) fn next(&mut self) -> io::Result<Next> {
        self.record.clear();
        let mut is_begun = false;
        loop {
            let rest = &self.block[self.at..];
            // If a header does not fit into the block, zeros fill the block, and the header comes in the next one.
            if rest.len() < HEADER_BYTES && (rest.is_empty() || self.block.len() == BLOCK_BYTES) {
                if self.read_block()? {
                    continue;
                }
                return Ok(if is_begun { Next::Broken } else { Next::End });
            }
            let Some((record_type, payload)) = parse_fragment(rest) else { return Ok(Next::Broken) };
            match (record_type, is_begun) {
                (FULL | FIRST, false) | (MIDDLE | LAST, true) => self.record.extend_from_slice(payload),
                (FULL..=LAST, _) => return Ok(Next::Broken),
                (record_type, _) => {
                    let unknown = format!("unknown record type {record_type}");
                    return Err(io::Error::new(io::ErrorKind::InvalidData, unknown));
                }
            }
            self.at += HEADER_BYTES + payload.len();
            if matches!(record_type, FULL | LAST) {
                return Ok(Next::Record);
            }
            is_begun = true;
        }
    }

    /// After a hole, moves to the next position where a record begins. Returns whether there is one.
    pub(super) fn find_next(&mut self) -> io::Result<bool> {
        loop {
            let begins = |at: &usize| {
                matches!(self.block.get(at + HEADER_BYTES - 1), Some(&(FULL | FIRST)))
                    && parse_fragment(&self.block[*at..]).is_some()
            };
            if let Some(at) = (self.at..self.block.len()).find(begins) {
                self.at = at;
                return Ok(true);
            }
            if !self.read_block()? {
                return Ok(false);
            }
        }
    }

    /// Returns whether there was another block.
    fn read_block(&mut self) -> io::Result<bool> {
        self.block.clear();
        self.at = 0;
        let read = self.file.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut self.block)?;
        self.read += read as u64;
        Ok(read > 0)
    }
}

/// Returns the type and the payload of the fragment at the beginning of `bytes`, if there is a valid one.
fn parse_fragment(bytes: &[u8]) -> Option<(u8, &[u8])> {
    let (&[a, b, c, d, low, high, record_type], rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
    let payload = rest.get(..usize::from(u16::from_le_bytes([low, high])))?;
    (checksum(record_type, payload) == u32::from_le_bytes([a, b, c, d])).then_some((record_type, payload))
}

pub(super) fn checksum(record_type: u8, payload: &[u8]) -> u32 {
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&[record_type]), payload);
    // RocksDB masks its checksums, because a payload may itself contain checksums.
    checksum.rotate_right(15).wrapping_add(0xA282_EAD8)
}

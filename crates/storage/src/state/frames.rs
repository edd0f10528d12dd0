//! The byte format of snapshots, on the wire and in received files.
//!
//! A frame is `length: u32`, `checksum: u32` (little-endian) and a payload. Each checksum continues the previous one.
//! So a changed, missing, repeated or moved frame breaks the chain. The end frame shows that the snapshot is
//! complete.
//!
//! The header comes first, then the wall clock, the rows of each table, and the end frame.

use std::io::{self, Read};

use rollcall_registry::{Digest, WallClock};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::rows::{StateHeader, Table};
use crate::codec::{self, CodecError, Kind};

const HEAD_BYTES: usize = 8;
/// Rows are grouped into frames of about this size. A larger row gets a frame of its own.
pub(super) const FRAME_BYTES: usize = 256 << 10;

/// The maximum size of a payload, including kind and version.
fn payload_bytes_max() -> usize {
    Kind::SnapshotFrame.bytes_max() + 2
}

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("read snapshot")]
    Read(#[source] io::Error),
    #[error("read snapshot: it ends after {frames} frames without an end frame")]
    Cut { frames: u64 },
    #[error("read snapshot: frame {frame} of {bytes} bytes is longer than the {max} allowed")]
    TooLong { frame: u64, bytes: usize, max: usize },
    #[error("read snapshot: frame {frame} has the checksum {found:#010x}, but {expected:#010x} was computed")]
    Checksum { frame: u64, found: u32, expected: u32 },
    #[error("read snapshot: frame {frame}")]
    Frame {
        frame: u64,
        #[source]
        source: CodecError,
    },
    #[error("read snapshot: frame {frame} is out of place")]
    OutOfPlace { frame: u64 },
    #[error("read snapshot: the end frame counts {expected} rows, but {found} came")]
    RowCount { expected: u64, found: u64 },
    #[error("read snapshot: header and end frame have different digests")]
    Digest,
    #[error("read rows of table {table}")]
    Database {
        table: &'static str,
        #[source]
        source: rocksdb::Error,
    },
    #[error("read a row of table {table}")]
    Row {
        table: &'static str,
        #[source]
        source: CodecError,
    },
    #[error("read a row of table {table}: its key does not match its content")]
    Key { table: &'static str },
    #[error("read a registration: one of its texts is missing or invalid")]
    Text,
    #[error("build the state from the rows")]
    Restore(#[source] rollcall_registry::state::StateLoadError),
    #[error("start a thread that builds the state")]
    Thread(#[source] io::Error),
    #[error("send snapshot: the receiver is gone")]
    Abandoned,
}

impl From<SnapshotError> for io::Error {
    fn from(error: SnapshotError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// The position of a variant is part of the format, so new ones must come last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Frame {
    Head(StateHeader),
    Rows {
        table: Table,
        rows: Rows,
    },
    End {
        /// The number of rows in all tables.
        rows: u64,
        /// The digest of the state, as in the header.
        digest: Digest,
    },
    /// Follows the header, if all members can read it.
    WallClock(WallClock),
}

impl Frame {
    /// Finds the table of rows that were sent under the number of another.
    pub(super) fn with_true_table(self) -> Self {
        match self {
            Self::Rows { table, rows } => {
                let table = rows.iter().next().map_or(table, |row| table.of_record(row.record));
                Self::Rows { table, rows }
            }
            other => other,
        }
    }
}

/// A key with its record, as in the database.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Row<'a> {
    #[serde(serialize_with = "serialize_bytes")]
    pub(super) key: &'a [u8],
    #[serde(serialize_with = "serialize_bytes")]
    pub(super) record: &'a [u8],
}

impl Row<'_> {
    /// For a table with records of several kinds.
    pub(super) fn is(self, kind: Kind) -> bool {
        self.record.first() == Some(&kind.number())
    }

    pub(super) fn decode<T: DeserializeOwned>(self, table: Table, kind: Kind) -> Result<T, SnapshotError> {
        codec::decode_record(kind, self.key, self.record).map_err(table.unreadable())
    }
}

/// Writes the same as the default, but not byte by byte.
fn serialize_bytes<S: Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// The rows of a frame in one buffer. A start reads millions of rows, so they have no buffers of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rows {
    bytes: Vec<u8>,
    /// Where each key ends, and where its record ends. The next key follows.
    ends: Vec<(usize, usize)>,
}

impl Rows {
    pub(super) fn push(&mut self, Row { key, record }: Row<'_>) {
        if self.ends.is_empty() {
            self.bytes.reserve(FRAME_BYTES);
        }
        self.bytes.extend_from_slice(key);
        let key_end = self.bytes.len();
        self.bytes.extend_from_slice(record);
        self.ends.push((key_end, self.bytes.len()));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Row<'_>> {
        let mut begin = 0;
        self.ends.iter().map(move |&(key_end, end)| {
            let row = Row { key: &self.bytes[begin..key_end], record: &self.bytes[key_end..end] };
            begin = end;
            row
        })
    }

    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The size of all keys and records.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }
}

impl<'a> FromIterator<Row<'a>> for Rows {
    fn from_iter<T: IntoIterator<Item = Row<'a>>>(rows: T) -> Self {
        let mut all = Self::default();
        rows.into_iter().for_each(|row| all.push(row));
        all
    }
}

impl Serialize for Rows {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

/// Works only for a frame in memory, as the codec has it.
impl<'de> Deserialize<'de> for Rows {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Vec::<Row<'de>>::deserialize(deserializer)?.into_iter().collect())
    }
}

#[derive(Default)]
pub(super) struct FrameWriter {
    checksum: u32,
}

impl FrameWriter {
    pub(super) fn write(&mut self, frame: Frame) -> Vec<u8> {
        self.write_payload(&codec::encode(Kind::SnapshotFrame, &frame))
    }

    /// Encodes a payload that precedes the snapshot's frames, in the same chain of checksums.
    pub(super) fn write_payload(&mut self, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).expect("a frame's length is bounded by the codec").to_le_bytes();
        self.checksum = chain_checksum(self.checksum, length, payload);
        [&length[..], &self.checksum.to_le_bytes(), payload].concat()
    }
}

/// Decodes frames, and checks that they are a complete snapshot.
pub(super) struct FrameReader<R> {
    source: R,
    checksum: u32,
    /// The last frame, with its length and checksum.
    bytes: Vec<u8>,
    frames: u64,
    rows: u64,
    digest: Option<Digest>,
    table: Table,
    ended: bool,
}

impl<R: Read> FrameReader<R> {
    pub(super) fn new(source: R) -> Self {
        let table = Table::Texts;
        Self { source, checksum: 0, bytes: Vec::new(), frames: 0, rows: 0, digest: None, table, ended: false }
    }

    /// Returns the next frame, or none after the end frame.
    pub(super) fn next(&mut self) -> Result<Option<Frame>, SnapshotError> {
        if self.next_payload()?.is_none() {
            return Ok(None);
        }
        self.decode().map(Some)
    }

    /// Decodes the payload that was just read, and checks its place in the snapshot.
    pub(super) fn decode(&mut self) -> Result<Frame, SnapshotError> {
        let frame = self.frames - 1;
        let value: Frame = codec::decode(Kind::SnapshotFrame, &self.bytes[HEAD_BYTES..])
            .map_err(|source| SnapshotError::Frame { frame, source })?;
        let value = value.with_true_table();
        self.check_order(frame, &value)?;
        Ok(value)
    }

    /// As [`Self::decode`], for the snapshot of a newer program. Only the chain of checksums and the end frame show
    /// that such a snapshot is whole.
    pub(super) fn decode_if_known(&mut self) -> Option<Frame> {
        let (frame, _) = codec::decode_head(Kind::SnapshotFrame, &self.bytes[HEAD_BYTES..]).ok()?;
        self.ended = matches!(frame, Frame::End { .. });
        Some(frame)
    }

    /// Returns the payload of the next frame, or none after the end frame.
    pub(super) fn next_payload(&mut self) -> Result<Option<&[u8]>, SnapshotError> {
        let frame = self.frames;
        self.bytes.resize(HEAD_BYTES, 0);
        let read = read_full(&mut self.source, &mut self.bytes).map_err(SnapshotError::Read)?;
        match (read, self.ended) {
            (0, true) => return Ok(None),
            (_, true) => return Err(SnapshotError::OutOfPlace { frame }),
            (HEAD_BYTES, false) => {}
            (_, false) => return Err(SnapshotError::Cut { frames: frame }),
        }
        let length: [u8; 4] = self.bytes[..4].try_into().expect("four bytes");
        let found = u32::from_le_bytes(self.bytes[4..].try_into().expect("four bytes"));
        let bytes = u32::from_le_bytes(length) as usize;
        if bytes > payload_bytes_max() {
            return Err(SnapshotError::TooLong { frame, bytes, max: payload_bytes_max() });
        }
        self.bytes.resize(HEAD_BYTES + bytes, 0);
        let payload = &mut self.bytes[HEAD_BYTES..];
        if read_full(&mut self.source, payload).map_err(SnapshotError::Read)? < bytes {
            return Err(SnapshotError::Cut { frames: frame });
        }
        let expected = chain_checksum(self.checksum, length, payload);
        if found != expected {
            return Err(SnapshotError::Checksum { frame, found, expected });
        }
        self.checksum = expected;
        self.frames += 1;
        Ok(Some(&self.bytes[HEAD_BYTES..]))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn check_order(&mut self, frame: u64, value: &Frame) -> Result<(), SnapshotError> {
        match (value, self.digest) {
            (Frame::Head(head), None) => self.digest = Some(head.header.digest),
            (Frame::Rows { table, rows }, Some(_)) if *table >= self.table => {
                for Row { key, record } in rows.iter() {
                    codec::verify_checksum(table.kind(), key, record).map_err(table.unreadable())?;
                }
                self.table = *table;
                self.rows += rows.len() as u64;
            }
            (Frame::WallClock(_), Some(_)) if self.rows == 0 => {}
            (Frame::End { rows, digest }, Some(expected)) => {
                if *rows != self.rows {
                    return Err(SnapshotError::RowCount { expected: *rows, found: self.rows });
                }
                if *digest != expected {
                    return Err(SnapshotError::Digest);
                }
                self.ended = true;
            }
            _ => return Err(SnapshotError::OutOfPlace { frame }),
        }
        Ok(())
    }
}

fn chain_checksum(before: u32, length: [u8; 4], payload: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c_append(before, &length), payload)
}

/// Fills the buffer, unless the source ends. Returns the number of bytes read.
fn read_full(source: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match source.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(filled)
}

//! Encodes and decodes all values on disk and between peers.
//!
//! A frame is `kind: u8`, `version: u8` and a payload in bincode's standard configuration. A record on disk is a
//! frame with a CRC32C (little-endian) at its end. This checksum also covers the record's key, so it detects a record
//! under a wrong key. A program refuses a kind or version that it does not know.
//!
//! Commit 6e6da21 froze version 1. Every program must read what any release wrote, so the golden bytes in the tests
//! never change. Until an upgrade is finished, the previous release must also read what this program writes. So a
//! payload with new content needs the next version of its kind, which nodes write only at the new feature level.

use std::marker::PhantomData;

use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use rollcall_registry::state::{ROW_FORMATS, RowFormat};
use serde::Serialize;
use serde::de::{DeserializeOwned, DeserializeSeed};

/// `kind` and `version`.
const HEAD_BYTES: usize = 2;
const CHECKSUM_BYTES: usize = 4;
/// How much memory decoding one frame may allocate. The largest kind has 33 MiB, and values take more space in
/// memory.
const DECODED_BYTES_MAX: usize = 64 << 20;

/// Each kind has its number, which is part of the format and never reused, and the maximum size of its payload in
/// bytes.
macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $number:literal, $bytes_max:expr;)*) => {
        /// The content of a frame.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Kind {
            $($(#[$doc])* $kind,)*
            /// A row of a table that the registry defines, with its number and maximum size.
            Row(&'static RowFormat),
        }

        impl Kind {
            pub fn all() -> impl Iterator<Item = Self> {
                [$(Self::$kind),*].into_iter().chain(ROW_FORMATS.iter().map(Self::Row))
            }

            pub fn number(self) -> u8 {
                match self {
                    $(Self::$kind => $number,)*
                    Self::Row(format) => format.kind,
                }
            }

            pub fn bytes_max(self) -> usize {
                match self {
                    $(Self::$kind => $bytes_max,)*
                    Self::Row(format) => format.bytes_max,
                }
            }
        }
    };
}

kinds! {
    /// One entry of the Raft log, with its position.
    LogEntry = 1, (4 << 20) + 256;
    Vote = 2, 256;
    /// A position in the log, such as the committed or the purged one.
    LogId = 3, 256;
    /// An instance. A registration has at most 512 KiB. Metadata that heartbeats report adds to that.
    Instance = 4, 4 << 20;
    /// When a lease expires.
    Deadline = 5, 256;
    /// The part of the state that is not in rows, with the applied position and the membership. The last answers to
    /// each node take most of the space: at most 64 times 4,096 of about 40 bytes each.
    StateHeader = 6, 32 << 20;
    /// A part of a snapshot. It has at least one row or the state's header, so it must have space for the largest of
    /// them.
    SnapshotFrame = 7, 33 << 20;
    /// The node and cluster that a data directory belongs to.
    Identity = 8, 256;
    /// A request to a peer. It carries log entries of at most 1 MiB together, or a single larger one.
    PeerRequest = 9, 5 << 20;
    PeerResponse = 10, 5 << 20;
    /// The number of the current generation of the state.
    Generation = 11, 256;
    /// The commands of one log entry. The leader fills an entry up to about 1 MiB, and no single command is larger
    /// than that.
    Proposal = 12, 4 << 20;
    /// Consecutive changes of instances. At most one of them is large.
    History = 13, 8 << 20;
    /// Where a backup comes from.
    BackupHead = 14, 256;
    /// An offline operation that was started on a data directory and has not finished.
    Unfinished = 15, 256;
    /// How many processes have started on this log.
    Starts = 19, 256;
    /// How far a database was flushed.
    FlushMark = 49, 256;
    /// Maps cluster time to the wall clock.
    WallClock = 55, 256;
    /// Like `History`, with changes of the load in their short form.
    HistoryWithLoads = 56, 8 << 20;
    /// What founders have agreed on. It may come from a peer, so it has room for any response.
    Founding = 90, (5 << 20) + 256;
    /// Like `Identity`, with the reason why the node must not run again.
    QuarantinedIdentity = 91, 256;
    /// Where the last terms begin and end in the log.
    TermBounds = 92, 16 << 10;
    /// A large part of a registration.
    Text = 102, 4 << 20;
    /// Like `Instance`, with references to its large texts.
    InstanceWithTexts = 103, 4 << 20;
    /// Consecutive changes of one tenant. At most one of them is large.
    TenantHistory = 104, 8 << 20;
    /// Where the history of tenants without stored changes begins.
    HistoryFloor = 105, 256;
    /// A service that went down, with its last instance.
    Down = 106, (4 << 20) + 256;
}

impl Kind {
    /// The version that this program writes, and the only one that it reads.
    pub fn version(self) -> u8 {
        1
    }
}

#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error("decode {kind:?}: {bytes} bytes are too few for a frame")]
    Truncated { kind: Kind, bytes: usize },
    #[error("decode {kind:?}: its checksum is {found:#010x}, but {expected:#010x} was computed")]
    Checksum { kind: Kind, found: u32, expected: u32 },
    #[error("decode {kind:?}: found a frame of kind {found}")]
    Kind { kind: Kind, found: u8 },
    #[error("decode {kind:?}: found version {found}, but only version {known} is known")]
    Version { kind: Kind, found: u8, known: u8 },
    #[error("decode {kind:?}: {bytes} bytes are more than the {max} allowed")]
    TooLarge { kind: Kind, bytes: usize, max: usize },
    #[error("decode {kind:?} version {version}")]
    Malformed {
        kind: Kind,
        version: u8,
        #[source]
        source: Box<bincode::error::DecodeError>,
    },
    #[error("decode {kind:?} version {version}: {bytes} bytes are left over")]
    Trailing { kind: Kind, version: u8, bytes: usize },
}

impl From<CodecError> for std::io::Error {
    fn from(error: CodecError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

fn configuration() -> Configuration<LittleEndian, Varint, Limit<DECODED_BYTES_MAX>> {
    bincode::config::standard().with_limit::<DECODED_BYTES_MAX>()
}

/// Encodes a value as a frame.
///
/// # Panics
/// If the value is larger than its kind allows, because no node could read it. The caller must prevent this.
pub fn encode<T: Serialize>(kind: Kind, value: &T) -> Vec<u8> {
    let mut frame = Vec::new();
    encode_into(&mut frame, kind, value);
    frame
}

/// Replaces the content of `frame`.
fn encode_into<T: Serialize>(frame: &mut Vec<u8>, kind: Kind, value: &T) {
    frame.clear();
    frame.extend([kind.number(), kind.version()]);
    bincode::serde::encode_into_std_write(value, frame, bincode::config::standard())
        .expect("every framed type serializes into memory");
    let bytes = frame.len() - HEAD_BYTES;
    assert!(bytes <= kind.bytes_max(), "encode {kind:?}: {bytes} bytes are more than {} allowed", kind.bytes_max());
}

pub fn decode<T: DeserializeOwned>(kind: Kind, frame: &[u8]) -> Result<T, CodecError> {
    decode_by(PhantomData, kind, frame)
}

/// Decodes a frame by a reader, which may keep something for the next frames.
fn decode_by<'a, R: DeserializeSeed<'a>>(reader: R, kind: Kind, frame: &'a [u8]) -> Result<R::Value, CodecError> {
    let (value, left_over) = decode_head_by(reader, kind, frame)?;
    match left_over {
        0 => Ok(value),
        bytes => Err(CodecError::Trailing { kind, version: kind.version(), bytes }),
    }
}

/// Decodes the first part of a frame, and returns how many bytes follow. The frame may be truncated after this part.
pub fn decode_head<T: DeserializeOwned>(kind: Kind, frame: &[u8]) -> Result<(T, usize), CodecError> {
    decode_head_by(PhantomData, kind, frame)
}

fn decode_head_by<'a, R: DeserializeSeed<'a>>(
    reader: R,
    kind: Kind,
    frame: &'a [u8],
) -> Result<(R::Value, usize), CodecError> {
    let payload = payload(kind, frame)?;
    let (value, read) = bincode::serde::seed_decode_from_slice(reader, payload, configuration())
        .map_err(|source| CodecError::Malformed { kind, version: kind.version(), source: source.into() })?;
    Ok((value, payload.len() - read))
}

/// Checks what precedes the payload, and its size.
fn payload(kind: Kind, frame: &[u8]) -> Result<&[u8], CodecError> {
    let Some((&[found_kind, version], payload)) = frame.split_first_chunk::<HEAD_BYTES>() else {
        return Err(CodecError::Truncated { kind, bytes: frame.len() });
    };
    if found_kind != kind.number() {
        return Err(CodecError::Kind { kind, found: found_kind });
    }
    if version != kind.version() {
        return Err(CodecError::Version { kind, found: version, known: kind.version() });
    }
    if payload.len() > kind.bytes_max() {
        return Err(CodecError::TooLarge { kind, bytes: payload.len(), max: kind.bytes_max() });
    }
    Ok(payload)
}

/// Encodes a value as a record to be stored under `key`.
///
/// # Panics
/// As [`encode`].
pub fn encode_record<T: Serialize>(kind: Kind, key: &[u8], value: &T) -> Vec<u8> {
    let mut record = Vec::new();
    encode_record_into(&mut record, kind, key, value);
    record
}

/// Like [`encode_record`], for many records that use one buffer in turn.
pub(crate) fn encode_record_into<T: Serialize>(record: &mut Vec<u8>, kind: Kind, key: &[u8], value: &T) {
    encode_into(record, kind, value);
    let checksum = crc32c::crc32c_append(crc32c::crc32c(key), record);
    record.extend_from_slice(&checksum.to_le_bytes());
}

/// Decodes a record that was stored under `key`.
pub fn decode_record<T: DeserializeOwned>(kind: Kind, key: &[u8], record: &[u8]) -> Result<T, CodecError> {
    decode(kind, verify_checksum(kind, key, record)?)
}

/// Like [`decode_record`], by a reader that may keep something for the next records.
pub(crate) fn decode_record_by<'a, R: DeserializeSeed<'a>>(
    reader: R,
    kind: Kind,
    key: &[u8],
    record: &'a [u8],
) -> Result<R::Value, CodecError> {
    decode_by(reader, kind, verify_checksum(kind, key, record)?)
}

/// Decodes the first part of a record. The checksum covers the rest.
pub(crate) fn decode_record_head<T: DeserializeOwned>(
    kind: Kind,
    key: &[u8],
    record: &[u8],
) -> Result<T, CodecError> {
    decode_head(kind, verify_checksum(kind, key, record)?).map(|(value, _)| value)
}

/// Verifies a record's checksum and returns its frame.
pub(crate) fn verify_checksum<'a>(kind: Kind, key: &[u8], record: &'a [u8]) -> Result<&'a [u8], CodecError> {
    let Some((frame, &checksum)) = record.split_last_chunk::<CHECKSUM_BYTES>() else {
        return Err(CodecError::Truncated { kind, bytes: record.len() });
    };
    let (found, expected) = (u32::from_le_bytes(checksum), crc32c::crc32c_append(crc32c::crc32c(key), frame));
    if found != expected {
        return Err(CodecError::Checksum { kind, found, expected });
    }
    Ok(frame)
}

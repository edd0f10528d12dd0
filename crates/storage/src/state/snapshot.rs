//! The content of a snapshot: a consistent view of the last checkpoint, or a received file.

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, stream};
use rocksdb::{PrefixRange, ReadOptions};
use rollcall_registry::{FeatureLevel, WallClock};
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::frames::{FRAME_BYTES, Frame, FrameReader, FrameWriter, Row, Rows, SnapshotError};
use super::generation::Generation;
use super::handle::StateHandle;
use super::rows::{HEADER, META, StateHeader, TERMS, Table, WALL_CLOCK, cf};
use super::terms::TermBounds;
use crate::codec::{self, Kind};
use crate::rocks;
use crate::stored::Stored;
use crate::types::{LogId, StoredMembership, lowest_feature_level};

/// Maximum size of a streamed chunk.
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// Chunks that are read before the receiver asks for them.
const CHUNKS_AHEAD_MAX: usize = 4;

type Pinned<'a> = rocksdb::Snapshot<'a>;

self_cell::self_cell!(
    /// A consistent view of the database. Later checkpoints do not change it.
    pub(super) struct CheckpointView {
        owner: Arc<Generation>,

        #[covariant]
        dependent: Pinned,
    }
);

impl CheckpointView {
    pub(super) fn open(generation: Arc<Generation>) -> Self {
        Self::new(generation, |generation| generation.db.snapshot())
    }

    /// Returns none if there is no checkpoint yet.
    pub(super) fn header(&self) -> Result<Option<StateHeader>, SnapshotError> {
        self.decode_meta(Kind::StateHeader, HEADER)
    }

    /// Reads only the beginning of the header, which is the same at every level.
    pub(super) fn feature_level(&self) -> Result<Option<FeatureLevel>, SnapshotError> {
        let Some(record) = self.meta(HEADER)? else { return Ok(None) };
        let (_, Stored(members)): (Stored<Option<LogId>>, Stored<StoredMembership>) =
            codec::decode_record_head(Kind::StateHeader, HEADER, &record)
                .map_err(|source| SnapshotError::Row { table: META, source })?;
        Ok(lowest_feature_level(members.membership()))
    }

    /// Returns none if an older program wrote the checkpoint.
    fn wall_clock(&self) -> Result<Option<WallClock>, SnapshotError> {
        self.decode_meta(Kind::WallClock, WALL_CLOCK)
    }

    /// Returns none if an older program wrote the checkpoint, or if it came as a snapshot.
    pub(super) fn terms(&self) -> Result<Option<TermBounds>, SnapshotError> {
        self.decode_meta(Kind::TermBounds, TERMS)
    }

    fn decode_meta<T: DeserializeOwned>(&self, kind: Kind, key: &[u8]) -> Result<Option<T>, SnapshotError> {
        let decoded = self.meta(key)?.map(|record| codec::decode_record(kind, key, &record)).transpose();
        decoded.map_err(|source| SnapshotError::Row { table: META, source })
    }

    fn meta(&self, key: &[u8]) -> Result<Option<Vec<u8>>, SnapshotError> {
        let db = &self.borrow_owner().db;
        let record = self.borrow_dependent().get_cf(cf(db, META), key);
        record.map_err(|source| SnapshotError::Database { table: META, source })
    }

    /// Calls `take` with every frame of the snapshot, in order. Without a checkpoint, there are none.
    pub(super) fn read<E: From<SnapshotError>>(&self, take: impl FnMut(Frame) -> Result<(), E>) -> Result<(), E> {
        self.read_in_frames(FRAME_BYTES, take)
    }

    /// Like [`Self::read`], with about `frame_bytes` of rows in each frame.
    pub(super) fn read_in_frames<E: From<SnapshotError>>(
        &self,
        frame_bytes: usize,
        mut take: impl FnMut(Frame) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(head) = self.header()? else { return Ok(()) };
        let digest = head.header.digest;
        take(Frame::Head(head))?;
        if let Some(clock) = self.wall_clock()? {
            take(Frame::WallClock(clock))?;
        }
        let mut count = 0;
        for table in Table::all() {
            count += self.read_table(table, frame_bytes, &mut take)?;
        }
        take(Frame::End { rows: count, digest })
    }

    fn read_table<E: From<SnapshotError>>(
        &self,
        table: Table,
        frame_bytes: usize,
        take: &mut impl FnMut(Frame) -> Result<(), E>,
    ) -> Result<u64, E> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_readahead_size(rocks::READAHEAD_BYTES);
        options.set_iterate_range(PrefixRange(table.prefix()));
        let family = table.family(&self.borrow_owner().db);
        // The usual iterator would copy each row to buffers of its own.
        let mut stored = self.borrow_dependent().raw_iterator_cf_opt(family, options);
        stored.seek_to_first();
        let (mut rows, mut count) = (Rows::default(), 0);
        while let Some((key, record)) = stored.item() {
            if !rows.is_empty() && rows.bytes() + key.len() + record.len() > frame_bytes {
                take(Frame::Rows { table, rows: std::mem::take(&mut rows) })?;
            }
            rows.push(Row { key, record });
            count += 1;
            stored.next();
        }
        stored.status().map_err(|source| SnapshotError::Database { table: table.name(), source })?;
        if !rows.is_empty() {
            take(Frame::Rows { table, rows })?;
        }
        Ok(count)
    }
}

/// The file of a received snapshot. Deleted when dropped.
#[derive(Debug)]
pub(super) struct ReceivedFile {
    pub(super) path: PathBuf,
}

impl ReceivedFile {
    fn open(&self) -> Result<File, SnapshotError> {
        File::open(&self.path).map_err(SnapshotError::Read)
    }
}

impl Drop for ReceivedFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove a snapshot file; the next start will");
        }
    }
}

/// The content of a snapshot. Later changes of the state do not affect it.
pub struct SnapshotData(pub(super) Source);

pub(super) enum Source {
    View(CheckpointView),
    File(ReceivedFile),
}

impl std::fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self.0 {
            Source::View(_) => "SnapshotData(view)",
            Source::File(_) => "SnapshotData(file)",
        })
    }
}

impl SnapshotData {
    /// Whether a received snapshot has a later log position than the state, but an earlier revision or time. Then it
    /// comes from another log. Reads only the first frame, and leaves errors to the installation.
    pub fn contradicts(&self, state: &StateHandle) -> bool {
        let Source::File(file) = &self.0 else { return false };
        let Ok(Some(Frame::Head(head))) = file.open().and_then(|file| FrameReader::new(file).next()) else {
            return false;
        };
        let (applied, is_behind) = state.read_with_index(|state| head.is_behind(state));
        is_behind && head.applied.is_some_and(|position| position.index > applied)
    }

    /// Streams the snapshot to a [`SnapshotReceiver`](crate::SnapshotReceiver), in chunks of at most 1 MiB. Reads a
    /// few chunks ahead, on a blocking thread. Must be called on a tokio runtime.
    pub fn into_stream(self) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
        self.into_stream_after(FrameWriter::default(), Vec::new())
    }

    /// As [`Self::into_stream`], but starts with the bytes `before`, which `writer` wrote.
    pub(super) fn into_stream_after(
        self,
        writer: FrameWriter,
        before: Vec<u8>,
    ) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
        let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD_MAX);
        let reader = tokio::task::spawn_blocking(move || self.send(writer, before, &sender));
        stream::unfold(Some((chunks, reader)), |sending| async {
            let (mut chunks, reader) = sending?;
            match chunks.recv().await {
                Some(chunk) => Some((Ok(chunk), Some((chunks, reader)))),
                None => finish(reader).await.err().map(|error| (Err(error), None)),
            }
        })
    }

    fn send(
        self,
        mut writer: FrameWriter,
        before: Vec<u8>,
        sender: &mpsc::Sender<Bytes>,
    ) -> Result<(), SnapshotError> {
        let send = |bytes: Vec<u8>| {
            let mut bytes = Bytes::from(bytes);
            while !bytes.is_empty() {
                let chunk = bytes.split_to(bytes.len().min(CHUNK_BYTES_MAX));
                sender.blocking_send(chunk).map_err(|_| SnapshotError::Abandoned)?;
            }
            Ok(())
        };
        send(before)?;
        self.read(|frame| send(writer.write(frame)))
    }

    /// Calls `take` with every frame, in order. Blocks.
    pub(super) fn read<E: From<SnapshotError>>(&self, mut take: impl FnMut(Frame) -> Result<(), E>) -> Result<(), E> {
        match &self.0 {
            Source::View(view) => view.read(take),
            Source::File(file) => {
                let mut reader = FrameReader::new(BufReader::new(file.open()?));
                while let Some(frame) = reader.next()? {
                    take(frame)?;
                }
                Ok(())
            }
        }
    }
}

async fn finish(reader: JoinHandle<Result<(), SnapshotError>>) -> io::Result<()> {
    Ok(reader.await.map_err(io::Error::other)??)
}

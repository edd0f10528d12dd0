//! A backup is a snapshot with a header, in one chain of checksums. So a reader detects any change or missing part
//! without further information.
//!
//! ```text
//! rollcall-backup\n    identifies the file format
//! frame                cluster, node and program version
//! frames               a snapshot, see `frames`
//! ```
//!
//! A backup job may run an older program than the cluster. So a program copies the backup of a higher feature level
//! without knowing its content. It relies on the framing, on [`BackupHead`], on [`FirstFrame`] and on the end frame.
//! These never change.

use std::io::{self, Read, Write};
use std::sync::Weak;

use bytes::Bytes;
use futures_util::Stream;
use parking_lot::Mutex;
use rollcall_registry::{
    ClusterTime, Digest, Edition, Epoch, FEATURE_LEVEL, FeatureLevel, Options, Revision, WallTime,
};
use serde::{Deserialize, Serialize};

use super::checkpoints::Checkpoints;
use super::frames::{Frame, FrameReader, FrameWriter, SnapshotError};
use super::receive::read_blocking;
use super::rows::{StateHeader, Table};
use super::snapshot::SnapshotData;
use super::{loader, run_blocking};
use crate::codec::{self, Kind};
use crate::data_dir::ClusterId;
use crate::types::{self, LogId, NodeId, StoredMembership};

const MAGIC: &[u8; 16] = b"rollcall-backup\n";

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("this is no backup of a Rollcall cluster")]
    Foreign,
    #[error("read the backup")]
    Read(#[source] io::Error),
    #[error("the backup is cut off or damaged")]
    Damaged(#[from] SnapshotError),
    #[error(
        "this program has feature level {own}, and the backup is from a cluster at {level}: use the version that took \
         the backup, or a newer one"
    )]
    TooOld { own: FeatureLevel, level: FeatureLevel },
    /// The checksums are right, so these are the bytes that were written.
    #[error("this program does not know the format of the backup: use the version that took it, or a newer one")]
    Head(#[source] codec::CodecError),
    #[error("the backup holds no state")]
    Empty,
    #[error("the stream of the backup broke")]
    Stream(#[source] io::Error),
    #[error("write the backup")]
    Write(#[source] io::Error),
}

/// Where a backup comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BackupHead {
    pub(super) cluster_id: ClusterId,
    /// The node that the backup was taken from.
    pub(super) node_id: NodeId,
    /// The version of that node's program.
    pub(super) version: String,
}

/// Identifies a state, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateSummary {
    pub epoch: Epoch,
    pub revision: Revision,
    pub cluster_time: ClusterTime,
    /// The leader's wall clock at the last entry.
    pub wall: WallTime,
    pub applied_index: u64,
    pub digest: Digest,
}

impl StateSummary {
    pub(crate) fn new(StateHeader { applied, header, .. }: &StateHeader) -> Self {
        Self {
            epoch: header.epoch,
            revision: header.revision,
            cluster_time: header.now,
            wall: header.wall,
            applied_index: applied.map_or(0, |applied| applied.index),
            digest: header.digest,
        }
    }
}

/// Describes a complete backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSummary {
    pub cluster_id: ClusterId,
    /// The node that the backup was taken from.
    pub node_id: NodeId,
    /// The version of that node's program.
    pub version: String,
    pub state: StateSummary,
    pub instances: u64,
    pub bytes: u64,
}

/// Takes backups while the state is open, but does not keep it open. Cheap to clone.
#[derive(Clone)]
pub struct Backups(pub(super) Weak<Checkpoints>);

/// A backup that can be read. Later changes of the state do not affect it.
pub struct Backup {
    head: BackupHead,
    state: StateSummary,
    data: SnapshotData,
}

impl Backups {
    /// Writes a checkpoint of everything that is applied now, and takes a view of it. Must be called on a tokio
    /// runtime.
    ///
    /// # Errors
    /// If the state is closed, or the store fails. After a store failure, the process must end.
    pub async fn take(&self, cluster_id: ClusterId, node_id: NodeId, version: &str) -> io::Result<Backup> {
        let head = BackupHead { cluster_id, node_id, version: version.to_owned() };
        let checkpoints = self.0.upgrade().ok_or_else(|| io::Error::other("the state is closed"))?;
        run_blocking(&checkpoints, |checkpoints| {
            checkpoints.take();
            let (header, data) = checkpoints.write_and_view()?.expect("a checkpoint was just taken");
            Ok(Backup { head, state: StateSummary::new(&header), data })
        })
        .await
    }
}

impl Backup {
    pub fn state(&self) -> &StateSummary {
        &self.state
    }

    /// Streams the backup, and reads a few chunks ahead. Must be called on a tokio runtime.
    pub fn into_stream(self) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
        let mut writer = FrameWriter::default();
        let head = writer.write_payload(&codec::encode(Kind::BackupHead, &self.head));
        self.data.into_stream_after(writer, [&MAGIC[..], &head].concat())
    }
}

/// The beginning of [`Frame::Head`]. The rest has outcomes of commands, which an older program may not know.
#[derive(Deserialize)]
struct FirstFrame {
    _variant: u32,
    #[serde(with = "crate::stored")]
    applied: Option<LogId>,
    #[serde(with = "crate::stored")]
    membership: StoredMembership,
    epoch: Epoch,
    revision: Revision,
    _edition: Edition,
    now: ClusterTime,
    wall: WallTime,
}

/// Reads a backup, and checks each frame.
pub(crate) struct BackupReader<R> {
    frames: FrameReader<R>,
    level: FeatureLevel,
    summary: BackupSummary,
    /// The first frame of the snapshot, until [`Self::next`] returns it.
    first: Option<Frame>,
}

impl<R: Read> BackupReader<R> {
    /// Reads up to the first frame of the snapshot. Refuses a backup whose state this program cannot build.
    pub(crate) fn open(source: R) -> Result<Self, BackupError> {
        let (mut backup, _) = Self::open_any_level(source)?;
        if backup.level > FEATURE_LEVEL {
            return Err(BackupError::TooOld { own: FEATURE_LEVEL, level: backup.level });
        }
        backup.first = backup.decode()?;
        Ok(backup)
    }

    /// Reads the first frame of the snapshot, but decodes only its beginning. Also returns the bytes before that frame.
    fn open_any_level(mut source: R) -> Result<(Self, Vec<u8>), BackupError> {
        let mut magic = Vec::new();
        source.by_ref().take(MAGIC.len() as u64).read_to_end(&mut magic).map_err(BackupError::Read)?;
        if !MAGIC.starts_with(&magic) {
            return Err(BackupError::Foreign);
        }
        if magic.len() < MAGIC.len() {
            return Err(SnapshotError::Cut { frames: 0 }.into());
        }
        let mut frames = FrameReader::new(source);
        let head = frames.next_payload()?.unwrap_or_default();
        let (BackupHead { cluster_id, node_id, version }, _) =
            codec::decode_head(Kind::BackupHead, head).map_err(BackupError::Head)?;
        let opening = [&magic[..], frames.bytes()].concat();
        let first = frames.next_payload()?.unwrap_or_default();
        let (FirstFrame { applied, membership, epoch, revision, now, wall, .. }, _) =
            codec::decode_head(Kind::SnapshotFrame, first).map_err(BackupError::Head)?;
        let level = types::lowest_feature_level(membership.membership()).unwrap_or(FEATURE_LEVEL);
        let applied_index = applied.map_or(0, |applied| applied.index);
        let state = StateSummary { epoch, revision, cluster_time: now, wall, applied_index, digest: Digest(0) };
        let summary =
            BackupSummary { cluster_id, node_id, version, state, instances: 0, bytes: opening.len() as u64 };
        Ok((Self { frames, level, summary, first: None }, opening))
    }

    /// Returns the next frame of the snapshot, or none after the end.
    pub(super) fn next(&mut self) -> Result<Option<Frame>, BackupError> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        if self.frames.next_payload()?.is_none() {
            return Ok(None);
        }
        self.decode()
    }

    /// Adds the frame that was just read to the summary. Returns none for an unknown frame of a newer backup.
    fn decode(&mut self) -> Result<Option<Frame>, BackupError> {
        let frame =
            if self.level > FEATURE_LEVEL { self.frames.decode_if_known() } else { Some(self.frames.decode()?) };
        self.summary.bytes += self.frames.bytes().len() as u64;
        match &frame {
            Some(Frame::Rows { table: Table::Instances, rows }) => self.summary.instances += rows.len() as u64,
            Some(Frame::End { digest, .. }) => self.summary.state.digest = *digest,
            _ => {}
        }
        Ok(frame)
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.summary.state.epoch
    }

    /// The feature level of the cluster that was backed up.
    pub(crate) fn feature_level(&self) -> FeatureLevel {
        self.level
    }

    /// Describes the backup, once it has been read to its end.
    pub(crate) fn summary(&self) -> BackupSummary {
        self.summary.clone()
    }
}

/// Copies a backup of any feature level, and checks that it is whole. Only [`verify_backup`] also checks that a state
/// can be built from it.
fn copy_backup(source: &mut dyn Read, sink: &mut dyn Write) -> Result<BackupSummary, BackupError> {
    let (mut backup, opening) = BackupReader::open_any_level(source)?;
    sink.write_all(&opening).map_err(BackupError::Write)?;
    loop {
        backup.decode()?;
        sink.write_all(backup.frames.bytes()).map_err(BackupError::Write)?;
        if backup.frames.next_payload()?.is_none() {
            break;
        }
    }
    sink.flush().map_err(BackupError::Write)?;
    Ok(backup.summary())
}

/// Copies a backup from a stream to `sink`. Checks that it is complete and undamaged. Returns the sink, which the
/// caller must make durable. Must be called on a tokio runtime.
pub async fn receive_backup<S, W>(stream: S, mut sink: W) -> Result<(BackupSummary, W), BackupError>
where
    S: Stream<Item = io::Result<Bytes>> + Send,
    W: Write + Send + 'static,
{
    let copied =
        read_blocking(stream, move |mut chunks| copy_backup(&mut chunks, &mut sink).map(|summary| (summary, sink)));
    copied.await.map_err(BackupError::Stream)?
}

/// Reads a backup and builds its state in memory, as a restore does. So it finds every fault that would make a
/// restore fail.
pub fn verify_backup(mut source: impl Read, options: Options) -> Result<BackupSummary, BackupError> {
    verify(&mut source, options)
}

/// Without type parameters, because the compiler would otherwise generate the code of the state again for each caller.
fn verify(source: &mut dyn Read, options: Options) -> Result<BackupSummary, BackupError> {
    let mut backup = BackupReader::open(source)?;
    let loaded: Result<_, BackupError> = loader::load(options, &Mutex::default(), |take| {
        while let Some(frame) = backup.next()? {
            take(frame)?;
        }
        Ok(())
    });
    loaded?.ok_or(BackupError::Empty)?;
    Ok(backup.summary())
}

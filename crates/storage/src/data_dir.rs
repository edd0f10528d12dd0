//! A node's data directory, its lock and its identity.
//!
//! ```text
//! LOCK        locked by the process that uses the directory
//! IDENTITY    format version, cluster id, node id, whether the node was removed or is in quarantine
//! UNFINISHED  an offline operation that has not finished
//! FOUNDING    until a first start has created the stores, with what this node has agreed with other founders
//! log/        the Raft log
//! state/      the checkpointed state
//! snapshots/  snapshots that are being received
//! removed/    the data of the node that had this directory before
//! ```

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rollcall_registry::Epoch;
use rustix::fs::FlockOperation;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::codec::{self, CodecError, Kind};
use crate::founding::{DiskId, Founding};
use crate::fs::{create_dir, create_dir_all, read_if_present, remove, replace, sync_dir};
use crate::ownership::give_to_owner;
use crate::quarantine::{Quarantine, Quarantined};
use crate::types::NodeId;

const LOCK: &str = "LOCK";
const IDENTITY: &str = "IDENTITY";
const LOG: &str = "log";
const STATE: &str = "state";
const SNAPSHOTS: &str = "snapshots";
const IDENTITY_TMP: &str = "IDENTITY.tmp";
const UNFINISHED: &str = "UNFINISHED";
const UNFINISHED_TMP: &str = "UNFINISHED.tmp";
const FOUNDING: &str = "FOUNDING";
const FOUNDING_TMP: &str = "FOUNDING.tmp";
const REMOVED: &str = "removed";
/// The files that may exist before the identity does.
const EARLY_FILES: [&str; 6] = [LOCK, IDENTITY_TMP, UNFINISHED, UNFINISHED_TMP, FOUNDING, FOUNDING_TMP];
/// Some file systems create this directory in their root.
const LOST_AND_FOUND: &str = "lost+found";

const LOG_LINE_BEGINNING: &[u8; 14] = b"{\"timestamp\":\"";

/// A cluster's id: random, and displayed as a UUID.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(pub u128);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(id) = *self;
        let (a, b, c, d) = (id >> 96, (id >> 80) & 0xFFFF, (id >> 64) & 0xFFFF, (id >> 48) & 0xFFFF);
        write!(f, "{a:08x}-{b:04x}-{c:04x}-{d:04x}-{:012x}", id & 0xFFFF_FFFF_FFFF)
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a cluster id has the form xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx")]
pub struct ClusterIdError;

impl FromStr for ClusterId {
    type Err = ClusterIdError;

    fn from_str(text: &str) -> Result<Self, ClusterIdError> {
        let groups = text.split('-').map(str::len);
        let digits: String = text.split('-').collect();
        if !groups.eq([8, 4, 4, 4, 12]) || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(ClusterIdError);
        }
        u128::from_str_radix(&digits, 16).map(Self).map_err(|_| ClusterIdError)
    }
}

/// The node and cluster that a data directory belongs to. The format version is the version of the file's frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub cluster_id: ClusterId,
    pub node_id: NodeId,
    /// The cluster removed the node, which must not return under this id.
    pub removed: bool,
}

/// The content of the file `IDENTITY`. A quarantine is part of it, in a record of another kind. So it ends only with the
/// identity, and earlier releases refuse the directory too.
type IdentityRecord = (Identity, Option<Quarantine>);

/// An operation on a data directory while no node uses it. No node starts on the directory before the operation has
/// finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OfflineOperation {
    /// Creates a new cluster from a backup. The directory has no useful data until this is done.
    Restore,
    /// Turns a member of a lost cluster into a new cluster with this id and epoch.
    Recovery { cluster_id: ClusterId, epoch: Epoch },
}

impl fmt::Display for OfflineOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Restore => "restore from a backup",
            Self::Recovery { .. } => "recovery",
        })
    }
}

#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    #[error("create data directory {path}")]
    Create {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("lock data directory {path}")]
    Lock {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("data directory {path} is in use: a node runs on it, or has not ended yet")]
    InUse { path: PathBuf },
    #[error("read data directory {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("directory {path} is no data directory: it has no identity but holds `{found}`")]
    Foreign { path: PathBuf, found: String },
    #[error("data directory {path} has format {found}, but this program knows only format {known}")]
    NewerFormat { path: PathBuf, found: u8, known: u8 },
    #[error("data directory {path} has format {found}, which this program no longer reads: it knows format {known}")]
    OlderFormat { path: PathBuf, found: u8, known: u8 },
    #[error("the file IDENTITY, UNFINISHED or FOUNDING in data directory {path} is damaged")]
    Damaged {
        path: PathBuf,
        #[source]
        source: CodecError,
    },
    #[error("data directory {path} belongs to node {node_id}, which was removed from cluster {cluster_id}")]
    Removed { path: PathBuf, cluster_id: ClusterId, node_id: NodeId },
    #[error(transparent)]
    Quarantined(Quarantined),
    #[error("a {unfinished} in data directory {path} was cut short: run it again")]
    Unfinished { path: PathBuf, unfinished: OfflineOperation },
    #[error("flush data directory {path}")]
    Sync {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("write the file UNFINISHED in data directory {path}")]
    WriteUnfinished {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("clear data directory {path}")]
    Clear {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("write the identity of data directory {path}")]
    WriteIdentity {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("data directory {path} belongs to node {node_id} of cluster {cluster_id} already")]
    Taken { path: PathBuf, cluster_id: ClusterId, node_id: NodeId },
    #[error("data directory {path} has no identity")]
    NoIdentity { path: PathBuf },
}

/// A locked data directory. The lock is released when the last clone is dropped, and every store that was opened from
/// it.
#[derive(Clone, Debug)]
pub struct DataDir(Arc<Inner>);

/// A reference to a data directory that does not keep it locked.
#[derive(Clone, Debug)]
pub struct WeakDataDir(Weak<Inner>);

impl WeakDataDir {
    pub fn upgrade(&self) -> Option<DataDir> {
        self.0.upgrade().map(DataDir)
    }
}

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    identity: Mutex<Option<IdentityRecord>>,
    unfinished: Mutex<Option<OfflineOperation>>,
    _lock: Lock,
    /// Notifies waiters when it is dropped. That happens after `_lock` is dropped.
    released: watch::Sender<()>,
}

/// The open file `LOCK`.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    /// Closing the file is not enough. A child process that is just being started shares the open file until it
    /// executes its program.
    fn drop(&mut self) {
        let _ = rustix::fs::flock(&self.0, FlockOperation::Unlock);
    }
}

impl Drop for Inner {
    /// By now the stores are closed, and the directory is still locked.
    fn drop(&mut self) {
        // Other files are not Rollcall's to give away.
        let names = EARLY_FILES.into_iter().chain([IDENTITY, LOG, STATE, SNAPSHOTS, REMOVED]);
        if let Err(error) = give_to_owner(&self.path, names) {
            let path = self.path.display();
            tracing::warn!(%error, %path, "cannot give files that root wrote to the owner of the directory");
        }
    }
}

/// Notifies its owner when a directory is unlocked. It does not keep the directory locked.
#[derive(Debug)]
pub struct ReleaseNotice(watch::Receiver<()>);

impl ReleaseNotice {
    /// Waits until this process has closed every store of the directory, and every task that wrote to one has ended.
    pub async fn released(mut self) {
        // No value is ever sent. The loop ends when the sender is dropped.
        while self.0.changed().await.is_ok() {}
    }
}

impl DataDir {
    /// Locks a directory for this process, and creates it if it does not exist.
    ///
    /// Refuses a directory that another process uses, or that contains something else. Also refuses one with a newer
    /// format, a removed node, a quarantine or an unfinished operation.
    pub fn lock(path: impl AsRef<Path>) -> Result<Self, DataDirError> {
        Self::lock_for_successor(path.as_ref(), false, false)
    }

    /// As [`Self::lock`], but may accept the directory of a node that was removed or has lost data, so that it can get a
    /// new identity.
    pub fn lock_for_successor(path: &Path, of_removed: bool, of_lost: bool) -> Result<Self, DataDirError> {
        let dir = Self::lock_any(path)?;
        if let Some(unfinished) = dir.unfinished() {
            return Err(DataDirError::Unfinished { path: dir.path().to_owned(), unfinished });
        }
        match dir.quarantined() {
            Some(quarantined) if of_lost && quarantined.is_replaceable() && !has_store_elsewhere(path) => Ok(dir),
            Some(quarantined) => Err(DataDirError::Quarantined(quarantined)),
            None if of_removed => Ok(dir),
            None => dir.unless_removed(),
        }
    }

    /// As [`Self::lock`], but accepts a directory in quarantine, or with an unfinished operation.
    pub(crate) fn lock_unfinished(path: &Path) -> Result<Self, DataDirError> {
        Self::lock_any(path)?.unless_removed()
    }

    fn unless_removed(self) -> Result<Self, DataDirError> {
        let Some(Identity { cluster_id, node_id, removed: true }) = self.identity() else { return Ok(self) };
        Err(DataDirError::Removed { path: self.0.path.clone(), cluster_id, node_id })
    }

    fn lock_any(path: &Path) -> Result<Self, DataDirError> {
        let path = path.to_owned();
        create_dir_all(&path).map_err(|source| DataDirError::Create { path: path.clone(), source })?;
        // Checked before the lock file is created, so that a foreign directory stays as it is.
        read_records(&path)?;
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path.join(LOCK))
            .map_err(|source| DataDirError::Lock { path: path.clone(), source })?;
        match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(DataDirError::InUse { path }),
            Err(errno) => return Err(DataDirError::Lock { path, source: errno.into() }),
        }
        // A killed process may have renamed or removed files here without a flush. A power loss would undo that,
        // after this process has relied on it.
        sync_dir(&path).map_err(|source| DataDirError::Sync { path: path.clone(), source })?;
        let (identity, unfinished) = read_records(&path)?;
        let (identity, unfinished) = (Mutex::new(identity), Mutex::new(unfinished));
        Ok(Self(Arc::new(Inner { path, identity, unfinished, _lock: Lock(lock), released: watch::Sender::new(()) })))
    }

    pub fn path(&self) -> &Path {
        &self.0.path
    }

    pub fn downgrade(&self) -> WeakDataDir {
        WeakDataDir(Arc::downgrade(&self.0))
    }

    pub fn release_notice(&self) -> ReleaseNotice {
        ReleaseNotice(self.0.released.subscribe())
    }

    /// Returns none for a new directory.
    pub fn identity(&self) -> Option<Identity> {
        self.0.identity.lock().map(|(identity, _)| identity)
    }

    pub(crate) fn quarantined(&self) -> Option<Quarantined> {
        let (Identity { node_id, .. }, why) = (*self.0.identity.lock())?;
        Some(Quarantined { path: self.0.path.clone(), node_id, why: why? })
    }

    /// The identity, if its node never runs again: the cluster has removed it, or it is in quarantine.
    pub fn former_identity(&self) -> Option<Identity> {
        self.identity().filter(|identity| identity.removed || self.quarantined().is_some())
    }

    pub fn founding(&self) -> Result<Option<Founding>, DataDirError> {
        read_record(&self.0.path, FOUNDING, Kind::Founding)
    }

    /// Records durably how far this node has come in founding a cluster.
    pub fn write_founding(&self, founding: &Founding) -> Result<(), DataDirError> {
        replace(&self.0.path, FOUNDING, &codec::encode_record(Kind::Founding, FOUNDING.as_bytes(), founding))
            .map_err(|source| DataDirError::WriteIdentity { path: self.0.path.clone(), source })
    }

    /// Removes that record durably. With it, a node that lost its other files could take its id again.
    pub fn end_founding(&self) -> Result<(), DataDirError> {
        remove(&self.0.path, FOUNDING)
            .map_err(|source| DataDirError::WriteIdentity { path: self.0.path.clone(), source })
    }

    pub(crate) fn unfinished(&self) -> Option<OfflineOperation> {
        *self.0.unfinished.lock()
    }

    /// Records durably that an operation starts.
    pub(crate) fn begin_operation(&self, unfinished: OfflineOperation) -> Result<(), DataDirError> {
        let mut current = self.0.unfinished.lock();
        let record = codec::encode_record(Kind::Unfinished, UNFINISHED.as_bytes(), &unfinished);
        replace(&self.0.path, UNFINISHED, &record)
            .map_err(|source| DataDirError::WriteUnfinished { path: self.0.path.clone(), source })?;
        *current = Some(unfinished);
        Ok(())
    }

    /// Records durably that the operation has finished.
    pub(crate) fn finish_operation(&self) -> Result<(), DataDirError> {
        let mut current = self.0.unfinished.lock();
        remove(&self.0.path, UNFINISHED)
            .map_err(|source| DataDirError::WriteUnfinished { path: self.0.path.clone(), source })?;
        *current = None;
        Ok(())
    }

    /// Removes the stores and the identity that a restore created.
    pub(crate) fn clear(&self) -> Result<(), DataDirError> {
        let mut identity = self.0.identity.lock();
        let failed = |source| DataDirError::Clear { path: self.0.path.clone(), source };
        for dir in [self.log_path(), self.state_path(), self.snapshots_path()] {
            match fs::remove_dir_all(&dir) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
                _ => {}
            }
        }
        remove(&self.0.path, IDENTITY).map_err(failed)?;
        *identity = None;
        Ok(())
    }

    /// Creates the directories of the stores, unless they exist.
    pub(crate) fn create_store_dirs(&self) -> Result<(), DataDirError> {
        for dir in [self.log_path(), self.state_path(), self.snapshots_path()] {
            create_dir(&dir).map_err(|source| DataDirError::Create { path: dir, source })?;
        }
        Ok(())
    }

    /// Assigns a new directory to a node, durably. Also creates the directories of the stores, so a directory that is
    /// missing later was lost. Writing the same identity again has no effect. The data of a former node is set aside.
    pub fn write_identity(&self, identity: Identity) -> Result<(), DataDirError> {
        let mut current = self.0.identity.lock();
        match *current {
            Some((own, None)) if own == identity => Ok(()),
            Some((
                Identity { cluster_id, node_id, removed: false },
                None | Some(Quarantine::Contradicted { .. }),
            )) => Err(DataDirError::Taken { path: self.0.path.clone(), cluster_id, node_id }),
            former => {
                if former.is_some() {
                    set_aside(&self.0.path)
                        .map_err(|source| DataDirError::Clear { path: self.0.path.clone(), source })?;
                }
                self.create_store_dirs()?;
                if !self.has_state() && !self.is_in_first_start() {
                    self.write_founding(&Founding { disk: DiskId(rand::random()), agreement: None })?;
                }
                self.save_identity((identity, None))?;
                *current = Some((identity, None));
                Ok(())
            }
        }
    }

    /// Records durably that the cluster removed the node. From now on, [`Self::lock`] refuses the directory.
    pub fn mark_removed(&self) -> Result<(), DataDirError> {
        // A quarantine says more, and allows a recovery.
        self.change_identity(|(identity, why)| (Identity { removed: why.is_none(), ..identity }, why))
    }

    /// Records a quarantine durably. From now on, [`Self::lock`] refuses the directory.
    pub fn quarantine(&self, why: Quarantine) -> Result<(), DataDirError> {
        self.change_identity(|(identity, _)| (Identity { removed: false, ..identity }, Some(why)))
    }

    /// Assigns the directory to another cluster, durably. Its data is right there, so a quarantine ends.
    pub(crate) fn set_cluster_id(&self, cluster_id: ClusterId) -> Result<(), DataDirError> {
        self.change_identity(|(identity, _)| (Identity { cluster_id, ..identity }, None))
    }

    fn change_identity(&self, change: impl FnOnce(IdentityRecord) -> IdentityRecord) -> Result<(), DataDirError> {
        let mut current = self.0.identity.lock();
        let changed = change(current.ok_or_else(|| DataDirError::NoIdentity { path: self.0.path.clone() })?);
        self.save_identity(changed)?;
        *current = Some(changed);
        Ok(())
    }

    fn save_identity(&self, (identity, why): IdentityRecord) -> Result<(), DataDirError> {
        let record = match why {
            Some(why) => codec::encode_record(Kind::QuarantinedIdentity, IDENTITY.as_bytes(), &(identity, why)),
            None => codec::encode_record(Kind::Identity, IDENTITY.as_bytes(), &identity),
        };
        replace(&self.0.path, IDENTITY, &record)
            .map_err(|source| DataDirError::WriteIdentity { path: self.0.path.clone(), source })
    }

    /// Returns the size of each store in bytes. The sizes are approximate, because files change meanwhile. Unreadable
    /// files count as empty.
    pub fn usage(path: &Path) -> [(&'static str, u64); 3] {
        [LOG, STATE, SNAPSHOTS].map(|store| (store, bytes_below(&path.join(store))))
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        self.0.path.join(LOG)
    }

    pub(crate) fn state_path(&self) -> PathBuf {
        self.0.path.join(STATE)
    }

    /// Whether the node has never run. Only then may its stores be missing.
    pub(crate) fn is_in_first_start(&self) -> bool {
        self.0.path.join(FOUNDING).exists()
    }

    /// Whether a state was ever opened here.
    pub(crate) fn has_state(&self) -> bool {
        self.state_path().join(crate::state::CURRENT).exists()
    }

    pub(crate) fn snapshots_path(&self) -> PathBuf {
        self.0.path.join(SNAPSHOTS)
    }
}

/// Whether a store is a link or on another disk. [`set_aside`] would fail, or leave the new store on the wrong disk.
fn has_store_elsewhere(path: &Path) -> bool {
    let device = fs::metadata(path).map(|dir| dir.dev()).ok();
    let mut stores = [LOG, STATE].into_iter().flat_map(|store| fs::symlink_metadata(path.join(store)));
    stores.any(|store| store.is_symlink() || Some(store.dev()) != device)
}

/// Moves the stores of a former node to `removed/`, in place of earlier ones. Its identity stays until the next one
/// replaces it, so the directory never looks empty, and a start after a crash continues here.
fn set_aside(path: &Path) -> io::Result<()> {
    let aside = path.join(REMOVED);
    create_dir(&aside)?;
    replace(&aside, IDENTITY, &fs::read(path.join(IDENTITY))?)?;
    for store in [LOG, STATE, SNAPSHOTS] {
        let (from, to) = (path.join(store), aside.join(store));
        if fs::exists(&from)? && fs::read_dir(&from)?.next().is_some() {
            if fs::exists(&to)? {
                fs::remove_dir_all(&to)?;
            }
            fs::rename(from, &to)?;
        }
        // A recovery needs all three.
        create_dir(&to)?;
    }
    sync_dir(&aside)?;
    sync_dir(path)
}

fn bytes_below(dir: &Path) -> u64 {
    let bytes = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_below(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    };
    fs::read_dir(dir).into_iter().flatten().flatten().map(bytes).sum()
}

/// Reads the files `IDENTITY` and `UNFINISHED`.
fn read_records(path: &Path) -> Result<(Option<IdentityRecord>, Option<OfflineOperation>), DataDirError> {
    let unfinished = read_record(path, UNFINISHED, Kind::Unfinished)?;
    let identity = match read_record(path, IDENTITY, Kind::QuarantinedIdentity) {
        Ok(record) => record.map(|(identity, why)| (identity, Some(why))),
        Err(_) => read_record(path, IDENTITY, Kind::Identity)?.map(|identity| (identity, None)),
    };
    if identity.is_none() {
        check_unused(path, unfinished.is_some())?;
    }
    Ok((identity, unfinished))
}

/// Refuses a directory without an identity, unless it is empty or has only the remains of an earlier attempt.
fn check_unused(path: &Path, is_unfinished: bool) -> Result<(), DataDirError> {
    let read = |source| DataDirError::Read { path: path.to_owned(), source };
    for file in fs::read_dir(path).map_err(read)? {
        let file = file.map_err(read)?;
        let name = file.file_name();
        let expected = name == LOST_AND_FOUND || EARLY_FILES.iter().any(|own| name == *own);
        // A crash before the identity was written leaves these directories empty.
        let unused = [LOG, STATE, SNAPSHOTS].iter().any(|own| name == *own)
            && (is_unfinished || fs::read_dir(file.path()).map_err(read)?.next().is_none());
        let is_store = [LOG, STATE, SNAPSHOTS].iter().any(|own| name == *own);
        if !expected && !unused && (is_store || !is_own_log(&file.path())) {
            let found = name.to_string_lossy().into_owned();
            return Err(DataDirError::Foreign { path: path.to_owned(), found });
        }
    }
    Ok(())
}

/// Whether a file is an audit log, or a directory has nothing else. A node opens that log before it has an identity, under
/// any name, and the log outlives a lost state.
fn is_own_log(path: &Path) -> bool {
    let Ok(found) = fs::symlink_metadata(path) else { return false };
    if found.is_dir() {
        let files: Vec<_> = fs::read_dir(path).into_iter().flatten().collect();
        let is_log = |file: &fs::DirEntry| file.file_type().is_ok_and(|it| !it.is_dir()) && is_own_log(&file.path());
        return !files.is_empty() && files.iter().all(|file| file.as_ref().is_ok_and(is_log));
    }
    let mut beginning = [0; LOG_LINE_BEGINNING.len()];
    let mut is_log = || File::open(path).and_then(|mut file| file.read_exact(&mut beginning)).is_ok();
    found.is_file() && (found.len() == 0 || is_log() && beginning == *LOG_LINE_BEGINNING)
}

fn read_record<T: DeserializeOwned>(path: &Path, name: &str, kind: Kind) -> Result<Option<T>, DataDirError> {
    let read = |source| DataDirError::Read { path: path.to_owned(), source };
    let Some(record) = read_if_present(&path.join(name)).map_err(read)? else { return Ok(None) };
    match codec::decode_record(kind, name.as_bytes(), &record) {
        Ok(value) => Ok(Some(value)),
        Err(CodecError::Version { found, known, .. }) => {
            let path = path.to_owned();
            Err(if found > known {
                DataDirError::NewerFormat { path, found, known }
            } else {
                DataDirError::OlderFormat { path, found, known }
            })
        }
        Err(source) => Err(DataDirError::Damaged { path: path.to_owned(), source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_is_released_despite_an_inherited_file() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::lock(dir.path()).unwrap();
        let _inherited = data.0._lock.0.try_clone().unwrap();
        drop(data);
        DataDir::lock(dir.path()).expect("the directory is unlocked");
    }
}

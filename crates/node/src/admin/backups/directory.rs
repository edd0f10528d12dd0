//! The files in the directory for backups. Everything here blocks.
//!
//! A node changes only files that it named itself. Their names have the cluster's id and the node's number, because
//! several nodes and clusters may share a directory.

use std::cmp::Reverse;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use jiff::Timestamp;
use rollcall_replica::offline::{self, BackupError, BackupSummary};
use rollcall_replica::{ClusterId, NodeId};
use rustix::fs::Access;

use crate::background::environment::disk_space;

/// A backup never takes the last part of a disk, because a node whose own disk is full stops.
const FREE_BYTES_MIN: u64 = 1 << 30;
const FREE_PARTS_MIN: u64 = 20;

const READ_BUFFER_BYTES: usize = 1 << 20;

/// The time in the name of a backup. The order of such names is that of their times.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
/// Each 0 stands for any digit.
const TIME_PATTERN: &str = "00000000T000000Z";

/// Why the directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("use the directory for backups {path}")]
    Access {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{path} is for backups, but is no directory")]
    NoDirectory { path: PathBuf },
    #[error("the disk of {path} is too full for a backup: {free_mib} MiB are free, and {needed_mib} MiB are needed")]
    Full { path: PathBuf, free_mib: u64, needed_mib: u64 },
}

/// Why a backup was not made.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    #[error("create {path}")]
    Create {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("read the written backup {path}")]
    Verify {
        path: PathBuf,
        #[source]
        source: BackupError,
    },
    #[error("complete {path}")]
    Complete {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// The names of a node's files.
#[derive(Clone, Copy, Debug)]
pub(super) struct Names {
    pub(super) cluster: ClusterId,
    pub(super) node: NodeId,
}

impl Names {
    /// An incomplete backup always has the same name, so the next one replaces what a killed process left.
    fn partial(&self) -> String {
        format!("rollcall-{}-node{}.partial", self.cluster, self.node)
    }

    fn complete(&self, time: &str) -> String {
        format!("rollcall-{}-{time}-node{}.backup", self.cluster, self.node)
    }

    /// Whether this node gave a backup this name.
    fn include(&self, name: &str) -> bool {
        cluster_of_backup(name) == Some(self.cluster) && name.ends_with(&format!("-node{}.backup", self.node))
    }
}

/// The cluster whose node gave a backup this name. The names of one cluster sort by their time.
pub fn cluster_of_backup(name: &str) -> Option<ClusterId> {
    let (rest, node) = name.strip_prefix("rollcall-")?.strip_suffix(".backup")?.rsplit_once("-node")?;
    let (cluster, time) = rest.rsplit_once('-')?;
    let fits = |(byte, expected): (u8, u8)| byte == expected || expected == b'0' && byte.is_ascii_digit();
    let has_time = time.len() == TIME_PATTERN.len() && time.bytes().zip(TIME_PATTERN.bytes()).all(fits);
    cluster.parse().ok().filter(|_| has_time && node.parse::<NodeId>().is_ok())
}

/// Checks whether the directory exists and has room for a backup of this size. Never creates it, because a missing
/// directory may be a disk that is not mounted.
pub(super) fn check(dir: &Path, bytes: u64) -> Result<(), Obstacle> {
    let failed = |source| Obstacle::Access { path: dir.to_owned(), source };
    if !fs::metadata(dir).map_err(failed)?.is_dir() {
        return Err(Obstacle::NoDirectory { path: dir.to_owned() });
    }
    rustix::fs::access(dir, Access::WRITE_OK | Access::EXEC_OK).map_err(|error| failed(error.into()))?;
    let needed = |size| reserved(size).saturating_add(bytes);
    match disk_space(dir) {
        Some((size, free)) if free < needed(size) => {
            Err(Obstacle::Full { path: dir.to_owned(), free_mib: free >> 20, needed_mib: needed(size) >> 20 })
        }
        _ => Ok(()),
    }
}

/// How much of a file system stays free.
fn reserved(size: u64) -> u64 {
    (size / FREE_PARTS_MIN).min(FREE_BYTES_MIN)
}

/// A backup that is being written. Its file is removed on drop, unless it is complete.
pub(super) struct PartialFile {
    file: File,
    dir: PathBuf,
    names: Names,
    is_complete: bool,
    /// Exists as long as a thread uses the directory.
    _in_use: Arc<()>,
}

impl PartialFile {
    pub(super) fn create(dir: PathBuf, names: Names, in_use: Arc<()>) -> Result<Self, Fault> {
        let path = dir.join(names.partial());
        let created = match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            // Only the owner can read it, because it has the registrations of all tenants.
            _ => OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path),
        };
        let file = created.map_err(|source| Fault::Create { path, source })?;
        Ok(Self { file, dir, names, is_complete: false, _in_use: in_use })
    }

    /// Makes the backup durable, verifies it as a restore would, and gives it its name. Then removes all but the last
    /// `kept` backups of this node.
    pub(super) fn complete(mut self, kept: usize) -> Result<(PathBuf, BackupSummary), Fault> {
        let partial = self.dir.join(self.names.partial());
        let failed = |source| Fault::Complete { path: partial.clone(), source };
        self.file.sync_all().map_err(failed)?;
        // The next read then comes from the disk. If that is impossible, it comes from memory.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed);
        let written = File::open(&partial).map_err(failed)?;
        let summary = offline::verify(BufReader::with_capacity(READ_BUFFER_BYTES, written))
            .map_err(|source| Fault::Verify { path: partial.clone(), source })?;
        let name = self.names.complete(&Timestamp::now().strftime(TIME_FORMAT).to_string());
        let path = self.dir.join(&name);
        fs::rename(&partial, &path).map_err(failed)?;
        self.is_complete = true;
        sync_dir(&self.dir).map_err(failed)?;
        if let Err(error) = remove_old(&self.dir, self.names, &name, kept) {
            tracing::warn!(%error, dir = %self.dir.display(), "cannot remove old backups");
        }
        Ok((path, summary))
    }
}

impl Write for PartialFile {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let is_full = |(size, free): (u64, u64)| free < reserved(size).saturating_add(buffer.len() as u64);
        if disk_space(&self.dir).is_some_and(is_full) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is almost full"));
        }
        self.file.write(buffer)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if !self.is_complete {
            // If this fails, the next backup removes it.
            let _ = fs::remove_file(self.dir.join(self.names.partial()));
        }
    }
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    match File::open(dir)?.sync_all() {
        // Some network file systems cannot flush a directory.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        synced => synced,
    }
}

/// Removes this node's oldest backups, so that `kept` remain. Never removes `newest`.
fn remove_old(dir: &Path, names: Names, newest: &str, kept: usize) -> io::Result<()> {
    let mut old = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name().into_string().ok();
        old.extend(name.filter(|name| name != newest && names.include(name)));
    }
    // A name from the future is due to a wrong clock. It must not displace later backups.
    old.sort_by_cached_key(|name| Reverse((name.as_str() < newest, name.clone())));
    old.iter().skip(kept.saturating_sub(1)).try_for_each(|name| fs::remove_file(dir.join(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: Names = Names { cluster: ClusterId(7), node: 2 };

    fn files(dir: &Path) -> Vec<String> {
        let name = |entry: io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string().unwrap();
        let mut names: Vec<_> = fs::read_dir(dir).unwrap().map(name).collect();
        names.sort();
        names
    }

    #[test]
    fn old_backups_are_removed_and_no_other_file() {
        let dir = tempfile::tempdir().unwrap();
        let own = |time: &str| NAMES.complete(time);
        let (newest, before, future) = (own("20261126T140000Z"), own("20261126T080000Z"), own("20300101T000000Z"));
        let foreign = [
            // Another node, another cluster, and copies that an operator named.
            Names { node: 22, ..NAMES }.complete("20200101T000000Z"),
            Names { cluster: ClusterId(8), ..NAMES }.complete("20200101T000000Z"),
            own("20200101T000000Z-copy"),
            own("before-the-upgrade"),
            format!("{}.gz", own("20200101T000000Z")),
            "roll.backup".to_owned(),
            NAMES.partial(),
        ];
        let all = [&newest, &before, &future, &own("20261125T140000Z"), &own("20261126T020000Z")];
        for name in all.into_iter().chain(&foreign) {
            fs::write(dir.path().join(name), "").unwrap();
        }
        let remaining = |kept: &[&String]| {
            let mut names: Vec<String> = kept.iter().copied().chain(&foreign).cloned().collect();
            names.sort();
            names
        };
        remove_old(dir.path(), NAMES, &newest, 3).unwrap();
        assert_eq!(files(dir.path()), remaining(&[&newest, &before, &own("20261126T020000Z")]));
        remove_old(dir.path(), NAMES, &newest, 1).unwrap();
        assert_eq!(files(dir.path()), remaining(&[&newest]));
    }

    #[test]
    fn incomplete_backup_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(NAMES.partial()), "left by a killed process").unwrap();
        let mut file = PartialFile::create(dir.path().to_owned(), NAMES, Arc::default()).unwrap();
        file.write_all(b"no backup").unwrap();
        assert_eq!(fs::read(dir.path().join(NAMES.partial())).unwrap(), b"no backup");
        let refused = file.complete(1).unwrap_err();
        assert!(matches!(refused, Fault::Verify { .. }), "{refused}");
        assert!(files(dir.path()).is_empty());
    }

    #[test]
    fn unusable_directory_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let (missing, file) = (dir.path().join("missing"), dir.path().join("file"));
        fs::write(&file, "").unwrap();
        assert!(check(dir.path(), 0).is_ok());
        let obstacles = [(&missing, 0), (&file, 0), (&dir.path().to_owned(), u64::MAX)]
            .map(|(path, bytes)| check(path, bytes).unwrap_err());
        assert!(matches!(obstacles, [Obstacle::Access { .. }, Obstacle::NoDirectory { .. }, Obstacle::Full { .. }]));
        assert!(obstacles[0].to_string().contains("missing"), "{}", obstacles[0]);
        assert!(!missing.exists(), "it may be a disk that is not mounted");
    }
}

//! Who owns the files of a data directory.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, Gid, Mode, OFlags, Uid};
use rustix::io::Errno;
use rustix::path::Arg;

/// Gives the files to the owner of the directory, if this process is root. Otherwise a node that runs as another user
/// could not open what an operator wrote as root.
pub(crate) fn give_to_owner(path: &Path, names: impl Iterator<Item = &'static str>) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let dir = File::open(path)?;
    let metadata = dir.metadata()?;
    let (owner, group) = (Uid::from_raw(metadata.uid()), Gid::from_raw(metadata.gid()));
    if owner.is_root() {
        return Ok(());
    }
    for name in names {
        match chown_recursively(dir.as_fd(), name, owner, group) {
            Err(Errno::NOENT) => {}
            given => given?,
        }
    }
    Ok(())
}

/// Changes the owner of a file, or of a directory with its content. Works on open directories instead of paths,
/// because the owner could replace a path by a link to another user's files.
fn chown_recursively(dir: BorrowedFd<'_>, name: impl Arg + Copy, owner: Uid, group: Gid) -> rustix::io::Result<()> {
    rustix::fs::chownat(dir, name, Some(owner), Some(group), AtFlags::SYMLINK_NOFOLLOW)?;
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let inner = match rustix::fs::openat(dir, name, flags, Mode::empty()) {
        Err(Errno::NOTDIR | Errno::LOOP) => return Ok(()),
        opened => opened?,
    };
    for entry in Dir::read_from(&inner)? {
        let entry = entry?;
        if ![c".", c".."].contains(&entry.file_name()) {
            chown_recursively(inner.as_fd(), entry.file_name(), owner, group)?;
        }
    }
    Ok(())
}

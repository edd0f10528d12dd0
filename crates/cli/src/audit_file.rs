//! The file of a node's audit log. If an operator moves the file away, the next line begins a new one.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

pub(crate) struct AuditFile {
    path: PathBuf,
    file: File,
    /// Device and inode of the file.
    identity: (u64, u64),
    /// Whether the last line is incomplete, for example after a power loss or on a full disk.
    is_torn: bool,
}

impl AuditFile {
    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let (file, identity) = open(&path)?;
        // The node may have no right to read the file. Then it writes as if the last line were complete.
        let is_torn = is_torn(&path).unwrap_or(false);
        Ok(Self { path, file, identity, is_torn })
    }

    fn is_in_place(&self) -> bool {
        std::fs::metadata(&self.path).is_ok_and(|found| (found.dev(), found.ino()) == self.identity)
    }
}

/// Only the file's owner can read it, because it has names and addresses of all tenants.
fn open(path: &Path) -> io::Result<(File, (u64, u64))> {
    let file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    let found = file.metadata()?;
    Ok((file, (found.dev(), found.ino())))
}

/// Whether the last line of a file is incomplete.
fn is_torn(path: &Path) -> io::Result<bool> {
    // Only a regular file can be read from its end.
    if !std::fs::metadata(path)?.is_file() {
        return Ok(false);
    }
    let (mut file, mut last) = (File::open(path)?, *b"\n");
    if file.seek(SeekFrom::End(0))? > 0 {
        file.seek(SeekFrom::End(-1))?;
        file.read_exact(&mut last)?;
    }
    Ok(last != *b"\n")
}

impl Write for AuditFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.write_all(line).map(|()| line.len())
    }

    fn write_all(&mut self, line: &[u8]) -> io::Result<()> {
        if !self.is_in_place() {
            // If no new file can be created, the log continues in the old one.
            if let Ok((file, identity)) = open(&self.path) {
                (self.file, self.identity, self.is_torn) = (file, identity, false);
            }
        }
        if self.is_torn {
            self.file.write_all(b"\n")?;
        }
        self.is_torn = true;
        self.file.write_all(line)?;
        self.is_torn = false;
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_file_is_created_again_after_it_was_moved() {
        let directory = tempfile::tempdir().unwrap();
        let (path, moved) = (directory.path().join("audit"), directory.path().join("audit.1"));
        std::fs::write(&path, "earlier\n").unwrap();
        let mut file = AuditFile::open(path.clone()).unwrap();
        file.write_all(b"one\n").unwrap();
        std::fs::rename(&path, &moved).unwrap();
        file.write_all(b"two\n").unwrap();
        assert_eq!(std::fs::read_to_string(moved).unwrap(), "earlier\none\n");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "two\n");
        assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn audit_file_begins_a_new_line_after_a_torn_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit");
        std::fs::write(&path, "earlier\ncut o").unwrap();
        AuditFile::open(path.clone()).unwrap().write_all(b"one\n").unwrap();
        AuditFile::open(path.clone()).unwrap().write_all(b"two\n").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "earlier\ncut o\none\ntwo\n");
    }
}

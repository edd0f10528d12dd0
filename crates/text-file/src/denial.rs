//! Says why a file is closed to this process. A service or a container runs as another user than its operator, so
//! `Permission denied` alone does not tell what to change.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

/// Adds to a denied access the user of this process, and the owner and mode of what is in the way. Other errors stay as
/// they are.
pub fn explain_denial(path: &Path, error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return error;
    }
    let user = account("/etc/passwd", rustix::process::geteuid().as_raw());
    let mut text = format!("Permission denied for user {user}");
    // If the process cannot even see the file, the last directory that it sees is the closed one.
    if let Some((closed, found)) = path.ancestors().find_map(|path| Some((path, fs::metadata(path).ok()?))) {
        let what = if closed == path { "it".to_owned() } else { closed.display().to_string() };
        let (owner, group) = (account("/etc/passwd", found.uid()), account("/etc/group", found.gid()));
        text +=
            &format!(": {what} belongs to user {owner} and group {group}, with mode {:04o}", found.mode() & 0o7777);
    }
    io::Error::new(error.kind(), text)
}

/// The number, with its name if the machine has one. Containers often have none.
fn account(list: &str, id: u32) -> String {
    let (list, id) = (crate::read(Path::new(list)).unwrap_or_default(), id.to_string());
    match list.lines().find(|line| line.split(':').nth(2) == Some(&id)).and_then(|line| line.split_once(':')) {
        Some((name, _)) => format!("{id} ({name})"),
        None => id,
    }
}

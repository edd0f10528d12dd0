//! Replaces files in one step, and remembers that their reader must learn of it.

use std::ffi::OsString;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use crate::error::Error;

/// The mode of a file that did not exist before, less the umask.
const MODE_DEFAULT: u32 = 0o644;

/// As many as Linux follows.
const LINKS_MAX: usize = 40;

/// A file that a template becomes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Destination {
    /// As the operator wrote it.
    path: PathBuf,
}

/// The new text of a destination in a file beside it. If it is not put in place, it is removed.
#[derive(Debug)]
pub(crate) struct Staged {
    destination: Destination,
    /// The file to replace: the destination, or the target of its link.
    target: PathBuf,
    file: NamedTempFile,
}

impl Destination {
    pub(crate) fn new(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the absolute path of the file to replace, without links. It need not exist, but its folder must.
    pub(crate) fn target(&self) -> Result<PathBuf, Error> {
        let mut path = self.path.clone();
        for _ in 0..LINKS_MAX {
            let (folder, name) = (folder_of(&path), path.file_name());
            let Some(name) = name else { return Err(Error::NotRegular { path: self.path.clone() }) };
            let folder = match fs::canonicalize(folder) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    return Err(Error::NoFolder { path: folder.to_owned() });
                }
                folder => folder.map_err(|source| self.fault(source))?,
            };
            let target = folder.join(name);
            match fs::read_link(&target) {
                Ok(link) => path = folder.join(link),
                // It is no link, or does not exist.
                Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::NotFound) => {
                    return Ok(target);
                }
                Err(source) => return Err(self.fault(source)),
            }
        }
        Err(self.fault(io::Error::new(ErrorKind::InvalidInput, "too many symbolic links")))
    }

    /// Whether the file has another text or does not exist.
    pub(crate) fn differs(&self, text: &str) -> Result<bool, Error> {
        let target = self.target()?;
        match self.old(&target)? {
            None => Ok(true),
            Some(old) if old.len() != text.len() as u64 => Ok(true),
            Some(_) => fs::read(&target).map(|old| old != text.as_bytes()).map_err(|source| self.fault(source)),
        }
    }

    /// Returns what is known about the present file. None if there is none.
    fn old(&self, target: &Path) -> Result<Option<Metadata>, Error> {
        match fs::metadata(target) {
            Ok(old) if old.is_file() => Ok(Some(old)),
            // Otherwise, root would replace a device such as `/dev/null` by a file.
            Ok(_) => Err(Error::NotRegular { path: self.path.clone() }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(source) => Err(self.fault(source)),
        }
    }

    /// Writes the new text into a file beside the old one, with its mode and owner.
    pub(crate) fn stage(&self, text: &str) -> Result<Staged, Error> {
        let target = self.target()?;
        let old = self.old(&target)?;
        let file = stage(&target, old.as_ref(), text).map_err(|source| self.fault(source))?;
        Ok(Staged { destination: self.clone(), target, file })
    }

    /// Whether the file was replaced and the command has not succeeded since.
    pub(crate) fn is_due(&self) -> Result<bool, Error> {
        due_path(&self.target()?).try_exists().map_err(|source| self.fault(source))
    }

    /// Records that the command has succeeded.
    pub(crate) fn clear_due(&self) -> Result<(), Error> {
        match fs::remove_file(due_path(&self.target()?)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(self.fault(error)),
            _ => Ok(()),
        }
    }

    fn fault(&self, source: io::Error) -> Error {
        Error::Write { path: self.path.clone(), source }
    }
}

impl Staged {
    /// The destination as the operator wrote it.
    pub(crate) fn path_as_given(&self) -> &Path {
        &self.destination.path
    }

    /// The file with the new text.
    pub(crate) fn path(&self) -> &Path {
        self.file.path()
    }

    /// Replaces the old file. With `is_due`, records before that the command must run.
    pub(crate) fn put(self, is_due: bool) -> Result<(), Error> {
        let Self { destination, target, file } = self;
        let due = due_path(&target);
        let was_due = due.exists();
        if is_due {
            File::create(&due).map_err(|source| destination.fault(source))?;
        }
        let Err(error) = file.persist(&target) else { return Ok(()) };
        if is_due && !was_due {
            // The old file is still there, and its reader knows it. If this fails too, the command runs in vain.
            let _ = fs::remove_file(&due);
        }
        Err(match error.error.kind() {
            ErrorKind::ResourceBusy => Error::Mounted { path: destination.path },
            _ => destination.fault(error.error),
        })
    }
}

fn stage(target: &Path, old: Option<&Metadata>, text: &str) -> io::Result<NamedTempFile> {
    // Programs that include a whole folder pass over names that begin with a dot.
    let prefix = hidden(target, ".");
    let mut file = tempfile::Builder::new()
        .prefix(&prefix)
        .suffix(".new")
        .permissions(Permissions::from_mode(MODE_DEFAULT))
        .tempfile_in(folder_of(target))?;
    file.write_all(text.as_bytes())?;
    if let Some(old) = old {
        let new = file.as_file().metadata()?;
        let changed = |old, new| (old != new).then_some(old);
        let (user, group) = (changed(old.uid(), new.uid()), changed(old.gid(), new.gid()));
        if user.is_some() || group.is_some() {
            fchown(file.as_file(), user, group)
                .map_err(|error| io::Error::new(error.kind(), format!("keep the owner of the old file: {error}")))?;
        }
        // After the change of owner, which clears some bits.
        file.as_file().set_permissions(Permissions::from_mode(old.mode() & 0o7777))?;
    }
    file.as_file().sync_all()?;
    Ok(file)
}

/// `.NAME.due` beside the file.
fn due_path(target: &Path) -> PathBuf {
    target.with_file_name(hidden(target, ".due"))
}

fn hidden(target: &Path, end: &str) -> OsString {
    let mut name = OsString::from(".");
    name.push(target.file_name().unwrap_or_default());
    name.push(end);
    name
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::skip::{Missing, skip};

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").file_name());
        let mut names: Vec<_> = entries.map(|name| name.into_string().expect("text")).collect();
        names.sort();
        names
    }

    fn write(destination: &Destination, text: &str) -> Result<(), Error> {
        destination.stage(text)?.put(false)
    }

    #[test]
    fn new_file_is_readable_by_all_and_an_old_one_keeps_its_mode() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("web.conf");
        let destination = Destination::new(&path);
        assert!(destination.differs("").expect("readable"), "it does not exist");
        write(&destination, "a").expect("written");
        let mode = || fs::metadata(&path).expect("a file").mode() & 0o7777;
        let sibling = folder.path().join("sibling");
        fs::write(&sibling, "").expect("a file");
        assert_eq!(mode(), fs::metadata(&sibling).expect("a file").mode() & 0o644, "0644 less the umask");

        fs::set_permissions(&path, Permissions::from_mode(0o640)).expect("ours");
        let before = fs::metadata(&path).expect("a file").ino();
        write(&destination, "b").expect("written");
        assert_eq!((mode(), fs::read_to_string(&path).expect("text")), (0o640, "b".to_owned()));
        assert_ne!(fs::metadata(&path).expect("a file").ino(), before, "it was not written in place");
        assert_eq!(["b", "c", ""].map(|text| destination.differs(text).expect("readable")), [false, true, true]);
        assert_eq!(names(folder.path()), ["sibling", "web.conf"]);
    }

    #[test]
    fn old_owner_is_kept() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("web.conf");
        fs::write(&path, "a").expect("a file");
        if let Err(error) = std::os::unix::fs::chown(&path, Some(65_534), Some(65_534)) {
            return skip("the owner of a file", Missing::Root(format!("only root can change an owner: {error}")));
        }
        write(&Destination::new(&path), "b").expect("written");
        let new = fs::metadata(&path).expect("a file");
        assert_eq!((new.uid(), new.gid(), new.len()), (65_534, 65_534, 1));
    }

    #[test]
    fn link_stays_and_its_target_is_replaced() {
        let folder = tempfile::tempdir().expect("a folder");
        let (real, links) = (folder.path().join("real"), folder.path().join("links"));
        fs::create_dir(&real).expect("a folder");
        fs::create_dir(&links).expect("a folder");
        symlink("../real/web.conf", links.join("web.conf")).expect("a link");
        symlink("web.conf", links.join("again.conf")).expect("a link");
        let destination = Destination::new(&links.join("again.conf"));
        for text in ["a", "b"] {
            let staged = destination.stage(text).expect("staged");
            assert_eq!(staged.path().parent(), fs::canonicalize(&real).ok().as_deref(), "on the same file system");
            staged.put(true).expect("written");
            assert_eq!(fs::read_to_string(real.join("web.conf")).expect("text"), text);
        }
        assert_eq!(names(&real), [".web.conf.due", "web.conf"]);
        assert!(destination.is_due().expect("readable"));
        destination.clear_due().expect("removed");
        destination.clear_due().expect("it is gone already");
        assert_eq!(
            (names(&real), names(&links)),
            (vec!["web.conf".into()], vec!["again.conf".into(), "web.conf".into()])
        );

        symlink("round.conf", links.join("round.conf")).expect("a link");
        let error = Destination::new(&links.join("round.conf")).stage("a").expect_err("a circle");
        assert!(matches!(error, Error::Write { .. }), "{error:?}");
    }

    #[test]
    fn staged_file_is_beside_the_old_one_and_disappears_if_it_is_not_used() {
        let folder = tempfile::tempdir().expect("a folder");
        let destination = Destination::new(&folder.path().join("web.conf"));
        let staged = destination.stage("a").expect("staged");
        assert_eq!(fs::read_to_string(staged.path()).expect("text"), "a");
        let found = names(folder.path());
        let [name] = &found[..] else { panic!("{found:?}") };
        assert!(name.starts_with(".web.conf.") && name.ends_with(".new"), "{name}");
        drop(staged);
        assert!(names(folder.path()).is_empty());
    }

    #[test]
    fn special_file_and_folder_are_never_replaced() {
        let folder = tempfile::tempdir().expect("a folder");
        for path in [folder.path(), Path::new("/dev/null"), Path::new("/")] {
            for result in [Destination::new(path).differs("a").map(drop), write(&Destination::new(path), "a")] {
                assert!(matches!(result, Err(Error::NotRegular { .. })), "{result:?}");
            }
        }
        let missing = folder.path().join("no/web.conf");
        assert!(matches!(write(&Destination::new(&missing), "a"), Err(Error::NoFolder { .. })));
    }
}

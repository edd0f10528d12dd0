//! The files of a directory, each with its last good definitions.
//!
//! It polls. That works on every file system, and also if a link to the directory or to a file gets another target.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rollcall_text_file as text_file;

use super::definition::Definitions;
use super::tree::Fault;
use crate::error::Error;
use crate::platform::snapshot::{Snapshot, Spared};

const FILE_BYTES_MAX: u64 = 4 << 20;

/// People mean such a file as a definition. Backups of editors and certificates have other endings.
const MISTAKEN_ENDINGS: [&str; 5] = [".json.txt", ".hcl.txt", ".yaml", ".yml", ".toml"];

/// Differs after each change of a file.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    bytes: u64,
    changed_at: (i64, i64),
}

#[derive(Default)]
struct File {
    /// None if it could not be read, so that it is tried again.
    stamp: Option<Stamp>,
    good: Option<Definitions>,
    fault: Option<String>,
}

pub(super) struct Directory<'p> {
    path: &'p Path,
    /// At the last poll.
    stamps: BTreeMap<PathBuf, Stamp>,
    files: BTreeMap<PathBuf, File>,
    /// Why it cannot be listed.
    fault: Option<String>,
}

impl<'p> Directory<'p> {
    pub(super) fn open(path: &'p Path) -> Result<Self, Error> {
        let stamps = list(path).map_err(|error| Error::setup(&format!("read {}", path.display()), &error))?;
        let mut directory = Self { path, stamps: stamps.clone(), files: BTreeMap::new(), fault: None };
        directory.read(stamps);
        Ok(directory)
    }

    /// Returns whether anything has changed.
    pub(super) fn poll(&mut self) -> bool {
        let (has_changed, fault) = match list(self.path) {
            Ok(stamps) => (self.read(stamps), None),
            Err(error) => (false, Some(format!("cannot read {}: {error}; all services stay", self.path.display()))),
        };
        std::mem::replace(&mut self.fault, fault) != self.fault || has_changed
    }

    /// A change counts once two polls have seen it. While an editor saves, a file is missing or half written.
    fn read(&mut self, stamps: BTreeMap<PathBuf, Stamp>) -> bool {
        let (before, count) = (std::mem::replace(&mut self.stamps, stamps), self.files.len());
        self.files.retain(|path, _| before.contains_key(path) || self.stamps.contains_key(path));
        let mut has_changed = count != self.files.len();
        for (path, stamp) in self.stamps.iter().filter(|(path, stamp)| before.get(*path) == Some(stamp)) {
            let file = self.files.entry(path.clone()).or_default();
            if file.stamp != Some(*stamp) {
                let fault = file.read(path, *stamp).err();
                has_changed |= fault.is_none() || fault != file.fault;
                file.fault = fault;
            }
        }
        has_changed
    }

    /// In the order of the files' names.
    pub(super) fn definitions(&self) -> Vec<&Definitions> {
        self.files.values().filter_map(|file| file.good.as_ref()).collect()
    }

    /// Adds the notes, and what is broken.
    pub(super) fn describe(&self, snapshot: &mut Snapshot) {
        snapshot.notes.extend(self.fault.clone());
        if self.files.is_empty() {
            snapshot.notes.insert(format!("{} has no file that ends with .json or .hcl", self.path.display()));
        }
        for (path, File { good, fault, .. }) in &self.files {
            snapshot.notes.extend(good.iter().flat_map(|good| good.notes.clone()));
            let Some(fault) = fault else { continue };
            let effect =
                if good.is_some() { "its last good definitions hold" } else { "any copies from it stay, unchecked" };
            snapshot.notes.insert(format!("{fault} ({effect})"));
            snapshot.broken_files.push(name(path));
            snapshot.spared.extend(good.is_none().then(|| Spared::File(name(path))));
        }
    }
}

impl File {
    fn read(&mut self, path: &Path, stamp: Stamp) -> Result<(), String> {
        let name = name(path);
        if stamp.bytes > FILE_BYTES_MAX {
            return Err(format!("{name} has more than {} MiB", FILE_BYTES_MAX >> 20));
        }
        if ends_with(path, &MISTAKEN_ENDINGS) {
            let mut nothing = Definitions::default();
            nothing.notes.push(format!("skipped {name}: the name must end with .json or .hcl"));
            (self.stamp, self.good) = (Some(stamp), Some(nothing));
            return Ok(());
        }
        let text = text_file::read(path);
        self.stamp = text.is_ok().then_some(stamp);
        let parsed = Definitions::parse(&name, &text.map_err(|error| format!("cannot read {name}: {error}"))?);
        self.good = Some(parsed.map_err(|Fault { line, message }| format!("{name}, line {line}: {message}"))?);
        Ok(())
    }
}

fn list(path: &Path) -> io::Result<BTreeMap<PathBuf, Stamp>> {
    let mut paths = vec![path.to_owned()];
    if !path.is_file() {
        let entries = fs::read_dir(path).map_err(|error| text_file::explain_denial(path, error))?;
        paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
        paths.retain(|path| {
            !name(path).starts_with('.')
                && (ends_with(path, &[".json", ".hcl"]) || ends_with(path, &MISTAKEN_ENDINGS))
        });
    }
    let stamp = |path: &Path| match fs::metadata(path) {
        Ok(it) => it.is_file().then(|| Stamp {
            inode: it.ino(),
            bytes: it.len(),
            changed_at: (it.ctime(), it.ctime_nsec()),
        }),
        // Reading it names the cause.
        Err(_) => Some(Stamp::default()),
    };
    Ok(paths.into_iter().filter_map(|path| stamp(&path).map(|stamp| (path, stamp))).collect())
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn ends_with(path: &Path, endings: &[&str]) -> bool {
    let name = name(path).to_ascii_lowercase();
    endings.iter().any(|ending| name.ends_with(ending))
}

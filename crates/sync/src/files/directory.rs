//! The files of a directory, each with its last good definitions.
//!
//! It polls. That works on every file system, and also if a link to the directory or to a file gets another target.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rollcall_text_file as text_file;

use super::definition::{Definitions, Service};
use super::hints::Hints;
use super::tree::Fault;
use crate::error::Error;
use crate::platform::snapshot::{Snapshot, Spared};
use crate::state::Gap;

const FILE_BYTES_MAX: usize = 4 << 20;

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
    /// Newer definitions. They are good once each of their checks has its service.
    pending: Option<Definitions>,
    /// Why it cannot be read or parsed.
    fault: Option<String>,
    /// Names a check whose service no file has.
    stray: Option<String>,
    hints: Hints,
}

pub(super) struct Directory<'p> {
    path: &'p Path,
    /// At the last poll.
    stamps: BTreeMap<PathBuf, Stamp>,
    files: BTreeMap<PathBuf, File>,
    /// Of the services in the latest definitions.
    ids: BTreeSet<String>,
    /// Why it cannot be listed.
    fault: Option<String>,
}

impl<'p> Directory<'p> {
    pub(super) fn open(path: &'p Path) -> Result<Self, Error> {
        let stamps = list(path).map_err(|error| Error::setup(&format!("read {}", path.display()), &error))?;
        let mut directory =
            Self { path, stamps: stamps.clone(), files: BTreeMap::new(), ids: BTreeSet::new(), fault: None };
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
        if has_changed {
            self.match_checks();
        }
        has_changed
    }

    /// A check with a wrong `service_id` breaks its file: the service that it means would be offered without it.
    fn match_checks(&mut self) {
        let services = self.files.values().filter_map(File::latest).flat_map(|file| &file.services);
        self.ids = services.map(|service| service.id.clone()).collect();
        let stray = |file: &File| {
            file.latest()?.checks.iter().find_map(|(id, check)| {
                let id = id.as_deref().filter(|id| !self.may_have(id))?;
                Some(format!("{}: no service has the id `{id}`", check.place))
            })
        };
        let strays: Vec<_> = self.files.values().map(stray).collect();
        for (file, stray) in self.files.values_mut().zip(strays) {
            // At the start there is nothing better, and the file's other services must not expire.
            let has_more = |new: &Definitions| {
                !new.services.is_empty()
                    || new.checks.iter().any(|(id, _)| id.as_ref().is_none_or(|id| self.ids.contains(id)))
            };
            if file.pending.as_ref().is_some_and(|new| stray.is_none() || file.good.is_none() && has_more(new)) {
                file.good = file.pending.take();
            }
            file.stray = stray;
        }
    }

    fn may_have(&self, id: &str) -> bool {
        self.ids.contains(id) || self.files.values().any(|file| file.fault.is_some() && file.hints.may_define(id))
    }

    /// The name of a broken file that may have a check for this service.
    pub(super) fn missing_check(&self, service: &Service) -> Option<String> {
        let mut broken = self.files.iter().filter(|(_, file)| file.fault.is_some() || file.stray.is_some());
        broken
            .find(|(_, file)| match file.fault.is_some() || file.pending.is_some() {
                true => file.hints.may_check(service, |id| self.may_have(id)),
                false => file.hints.may_mean(service, |id| self.may_have(id)),
            })
            .map(|(path, _)| name(path))
    }

    /// In the order of the files' names.
    pub(super) fn definitions(&self) -> Vec<&Definitions> {
        self.files.values().filter_map(|file| file.good.as_ref()).collect()
    }

    /// Whether the file of this name seems to be there still, with an ending that is not read.
    pub(super) fn has_misnamed(&self, former: &str) -> bool {
        let is_same = |path: &PathBuf| name(path).split('.').next() == former.split('.').next();
        self.files.keys().any(|path| ends_with(path, &MISTAKEN_ENDINGS) && is_same(path))
            && !self.files.keys().any(|path| name(path) == former)
    }

    /// The name of each broken file, with the cause.
    pub(super) fn faults(&self) -> Vec<(String, String)> {
        let fault = |file: &File| file.fault.clone().or_else(|| file.stray.clone());
        self.files.iter().filter_map(|(path, file)| Some((name(path), fault(file)?))).collect()
    }

    /// Adds the notes, and what is broken.
    pub(super) fn describe(&self, snapshot: &mut Snapshot) {
        snapshot.gaps.extend(self.fault.clone().map(|fault| (Gap::Unread, fault)));
        if self.files.is_empty() {
            snapshot.notes.insert(format!("{} has no file that ends with .json or .hcl", self.path.display()));
        }
        for (path, File { stamp, good, fault, stray, .. }) in &self.files {
            snapshot.notes.extend(good.iter().flat_map(|good| good.notes.clone()));
            snapshot.gaps.extend(good.iter().flat_map(|good| &good.skipped).map(|note| (Gap::Unfit, note.clone())));
            let Some(fault) = fault.as_ref().or(stray.as_ref()) else { continue };
            let effect =
                if good.is_some() { "its last good definitions hold" } else { "any copies that need it expire" };
            let gap = if stamp.is_some() { Gap::Faulty } else { Gap::Unread };
            snapshot.gaps.insert((gap, format!("{fault} ({effect})")));
            snapshot.broken_files.push(name(path));
            snapshot.spared.extend(good.is_none().then(|| Spared::File(name(path))));
        }
    }
}

impl File {
    fn latest(&self) -> Option<&Definitions> {
        self.pending.as_ref().or(self.good.as_ref())
    }

    fn read(&mut self, path: &Path, stamp: Stamp) -> Result<(), String> {
        let name = name(path);
        (self.stamp, self.pending, self.hints) = (None, None, Hints::new(&name, ""));
        if stamp.bytes > FILE_BYTES_MAX as u64 {
            return Err(format!("{name} has more than {} MiB", FILE_BYTES_MAX >> 20));
        }
        if ends_with(path, &MISTAKEN_ENDINGS) {
            let mut nothing = Definitions::default();
            nothing.skipped.push(format!("skipped {name}: the name must end with .json or .hcl"));
            (self.stamp, self.good) = (Some(stamp), Some(nothing));
            return Ok(());
        }
        let text =
            text_file::read_within(path, FILE_BYTES_MAX).map_err(|error| format!("cannot read {name}: {error}"))?;
        (self.stamp, self.hints) = (Some(stamp), Hints::new(&name, &text));
        let parsed = Definitions::parse(&name, &text);
        self.pending = Some(parsed.map_err(|Fault { line, message }| format!("{name}, line {line}: {message}"))?);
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

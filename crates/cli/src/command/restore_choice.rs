//! Decides whether `rollcall cluster restore` has something to do, and which backup it takes.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use rollcall_server::{cluster_of_backup, offline};

use crate::args::Restore;
use crate::failure::Failure;

/// Why `--if-empty` leaves the directory as it is.
pub(super) fn reason_to_skip(args: &Restore, data_dir: &Path) -> Result<Option<String>, Failure> {
    let failed = |source| Failure::Restore { file: args.file.clone(), source: Box::new(source) };
    let is_taken = args.if_empty && offline::has_node(data_dir).map_err(failed)?;
    Ok(is_taken.then(|| format!("{} belongs to a node already", data_dir.display())))
}

/// The path itself, or the newest scheduled backup if it is a directory.
pub(super) fn backup_at(path: &Path) -> Result<PathBuf, Failure> {
    if path == Path::new("-") || !path.is_dir() {
        return Ok(path.to_owned());
    }
    let failed = |source| Failure::ReadFile { path: path.to_owned(), source };
    let mut newest: BTreeMap<u128, String> = BTreeMap::new();
    for entry in fs::read_dir(path).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name().to_string_lossy().into_owned();
        if let Some(cluster) = cluster_of_backup(&name) {
            let known = newest.entry(cluster.0).or_default();
            *known = name.max(std::mem::take(known));
        }
    }
    // The newest of all may be that of an empty cluster, which the nodes founded after the loss.
    let fault = match newest.into_values().collect::<Vec<_>>().as_slice() {
        [name] => return Ok(path.join(name)),
        [] => "no scheduled backup (rollcall-CLUSTER-TIME-nodeN.backup): name a file".to_owned(),
        names => format!("backups of several clusters: name a file; the newest of each are {}", names.join(", ")),
    };
    Err(Failure::Usage { what: format!("{} has {fault}", path.display()) })
}

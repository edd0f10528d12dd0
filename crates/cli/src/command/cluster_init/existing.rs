//! Reads which machines a directory has, and brings their files up to date.

use std::fs;
use std::path::{Path, PathBuf};

use toml::{Table, Value};

use super::document::Document;
use super::layout::{Layout, list};
use super::machine::Machine;
use super::{CLIENT_CONFIG, NODE_CONFIG, NewFile, RECORD};
use crate::failure::Failure;

/// No machine can have this name, and `tls renew` leaves it out.
pub(super) const REMOVED: &str = ".removed";

/// A folder with one of these belongs to a machine, even if a command was killed while it wrote the rest.
const MACHINE_FILES: [&str; 3] = ["peer.pem", "tls.pem", NODE_CONFIG];

fn is_name(name: &str) -> bool {
    Machine::parse(name).is_ok_and(|machine| machine.name() == name)
}

pub(super) fn has_folder(dir: &Path, name: &str) -> bool {
    is_name(name) && MACHINE_FILES.iter().any(|file| dir.join(name).join(file).exists())
}

/// Also returns every machine that the files may name, at old addresses too.
///
/// The folders count beside the record: an old record has only the first machines, and the operator may have changed
/// an address. The record counts too, because a folder may have moved to its machine.
pub(super) fn read(dir: &Path, removed: &[String]) -> Result<(Layout, Vec<Machine>), Failure> {
    let mut layout = Layout::read(&dir.join(RECORD))?;
    let (mut known, mut peers) = (layout.machines.clone(), Vec::new());
    for name in &folders(dir)? {
        let (machine, config) = match configured(&dir.join(name), name) {
            Ok(Some(found)) => found,
            Err(failure) if !removed.contains(name) => return Err(failure),
            _ => continue,
        };
        let is_other = |other: &str| {
            other != name && (has_folder(dir, other) || known.iter().any(|machine| machine.name() == other))
        };
        // Such as `n3.old`.
        let is_copy = config.text("node_name").is_some_and(is_other);
        known.push(machine.clone());
        match layout.machines.iter_mut().find(|recorded| recorded.name() == name) {
            Some(recorded) => *recorded = machine,
            None if is_copy => continue,
            None => layout.machines.push(machine),
        }
        peers.extend(config.list("join"));
    }
    for peer in peers {
        if !known.iter().any(|machine| machine.peer_address() == peer) && !layout.other_peers.contains(&peer) {
            layout.other_peers.push(peer);
        }
    }
    Ok((layout, known))
}

fn folders(dir: &Path) -> Result<Vec<String>, Failure> {
    let entries = fs::read_dir(dir).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let entries = entries.map_err(|source| Failure::ReadFile { path: dir.to_owned(), source })?;
    let names = entries.iter().filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<_> = names.filter(|name| is_name(name) && dir.join(name).is_dir()).collect();
    names.sort();
    Ok(names)
}

fn configured(folder: &Path, name: &str) -> Result<Option<(Machine, Document)>, Failure> {
    let Some(config) = Document::read(folder.join(NODE_CONFIG))? else { return Ok(None) };
    match Machine::configured(name, &config) {
        Ok(machine) => Ok(Some((machine, config))),
        Err(fault) => Err(Failure::Usage { what: format!("{}: {fault}", config.path.display()) }),
    }
}

/// The files that must change, the record last. Until that is replaced, a repeated command knows the same machines.
pub(super) fn updates(
    dir: &Path,
    layout: &Layout,
    kept: &[Machine],
    known: &[Machine],
    given: &Table,
) -> Result<Vec<(PathBuf, NewFile)>, Failure> {
    let mut files = Vec::new();
    let mut update = |path: PathBuf, edit: &dyn Fn(&mut Document)| {
        if let Some(mut document) = Document::read(path)? {
            edit(&mut document);
            files.extend(document.changed());
        }
        Ok::<_, Failure>(())
    };
    let endpoints = |config: &mut Document| set_endpoints(config, layout, known);
    for folder in kept.iter().map(|machine| dir.join(machine.name())) {
        update(folder.join(NODE_CONFIG), &|config| {
            set_founders(config, layout);
            config.set_all(given);
        })?;
        update(folder.join(CLIENT_CONFIG), &endpoints)?;
    }
    update(dir.join(CLIENT_CONFIG), &endpoints)?;
    update(dir.join(RECORD), &|record| {
        record.set("founders", list(&layout.first, Machine::record));
        record.set("machines", list(&layout.machines, Machine::record));
    })?;
    Ok(files)
}

/// A node that the operator has forbidden to found a cluster stays so.
fn set_founders(config: &mut Document, layout: &Layout) {
    config.remove("bootstrap");
    config.set("join", layout.join().into());
    match layout.founders().filter(|_| config.has("bootstrap_expect")) {
        Some(count) => config.set("bootstrap_expect", Value::Integer(count as i64)),
        None => config.remove("bootstrap_expect"),
    }
}

/// Keeps the order, and endpoints of the operator's own. A file that names only a load balancer stays as it is.
fn set_endpoints(config: &mut Document, layout: &Layout, known: &[Machine]) {
    let is_among = |machines: &[Machine], endpoint: &str| machines.iter().any(|one| one.endpoint() == endpoint);
    let mut endpoints = config.list("endpoints");
    if endpoints.iter().any(|endpoint| is_among(known, endpoint)) {
        endpoints.retain(|endpoint| is_among(&layout.machines, endpoint) || !is_among(known, endpoint));
        let new = layout.machines.iter().map(Machine::endpoint).filter(|endpoint| !endpoints.contains(endpoint));
        let new: Vec<_> = new.collect();
        config.set("endpoints", [endpoints, new].concat().into());
    }
}

/// Deletes nothing: the folder has the operator's settings, and with a relative `data_dir` the node's data.
pub(super) fn move_aside(dir: &Path, name: &str) -> Result<PathBuf, Failure> {
    let removed = dir.join(REMOVED);
    let (mut path, mut number) = (removed.join(name), 1);
    while path.exists() {
        number += 1;
        path = removed.join(format!("{name}~{number}"));
    }
    match fs::create_dir_all(&removed).and_then(|()| fs::rename(dir.join(name), &path)) {
        Ok(()) => Ok(path),
        Err(source) => Err(Failure::Create { path, source }),
    }
}

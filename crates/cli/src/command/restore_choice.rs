//! Decides whether `rollcall cluster restore` has something to do, and which backup it takes.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use rollcall_client::with_sources;
use rollcall_server::offline::{self, Occupant};
use rollcall_server::{Settings, cluster_of_backup};
use tokio::time::Instant;

use super::cluster::{POLL_PAUSE, WAIT_TIMEOUT_DEFAULT};
use super::config;
use crate::args::{Global, Restore};
use crate::failure::Failure;

/// Why `--if-empty` or `--as-founder` leaves the directory as it is.
pub(super) async fn reason_to_skip(
    global: &Global,
    args: &Restore,
    data_dir: &Path,
) -> Result<Option<String>, Failure> {
    let failed = |source| Failure::Restore { file: args.file.clone(), source: Box::new(source) };
    if (args.if_empty || args.as_founder) && offline::has_node(data_dir).map_err(failed)? {
        return Ok(Some(format!("{} belongs to a node already", data_dir.display())));
    }
    if args.as_founder { reason_not_to_found(global, args).await } else { Ok(None) }
}

/// A restore founds a cluster, so silence never allows it (P17).
async fn reason_not_to_found(global: &Global, args: &Restore) -> Result<Option<String>, Failure> {
    let (advertise, peer_advertise) = (args.advertise.clone(), args.peer_advertise.clone());
    let settings = Settings { advertise, peer_advertise, ..Settings::default() }.over(config::settings(&args.node));
    let config = settings.resolve().map_err(|source| Failure::Settings { source })?;
    let Some((first, others)) = config.join.split_first().filter(|_| config.bootstrap_expect.is_some()) else {
        return Err(Failure::Usage {
            what: "--as-founder needs the node's settings bootstrap_expect and join".into(),
        });
    };
    let own = config.peer_advertise.as_ref().unwrap_or(&config.peer_listen);
    if !first.eq_ignore_ascii_case(own) {
        return Ok(Some(format!("only the first founder restores, which is {first}, and this node is {own}")));
    }
    let (began_at, timeout) = (Instant::now(), global.timeout.unwrap_or(WAIT_TIMEOUT_DEFAULT));
    loop {
        let found = config.occupants(others).await.map_err(|error| Failure::Usage { what: with_sources(&error) })?;
        let mut silent = Vec::new();
        for (address, occupant) in others.iter().zip(found) {
            match occupant {
                Occupant::Member(cluster) => return Ok(Some(format!("{address} is a node of cluster {cluster}"))),
                Occupant::Unknown(why) => silent.push(why),
                Occupant::Empty => {}
            }
        }
        if silent.is_empty() {
            return Ok(None);
        }
        if began_at.elapsed() >= timeout {
            let missing = format!("all other founders must answer as empty before a restore: {}", silent.join("; "));
            return Err(Failure::NotReady { timeout_ms: timeout.as_millis(), missing });
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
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

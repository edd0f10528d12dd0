//! P12, P13: a node with a damaged file ends with an error, or still has its whole state.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rollcall_tests::{Cluster, wait_until};
use serde_json::Value;

const DEADLINE: Duration = Duration::from_secs(120);

/// How many damages are tried, unless `ROLLCALL_SOAK_MINUTES` is set.
const TRIES: u32 = 16;

#[derive(Clone, Copy, Debug)]
enum Damage {
    /// Changes one bit.
    Flip,
    /// Replaces 512 bytes by random ones.
    Garble,
    /// Replaces 512 bytes by zeros, like a block that was never written.
    Zero,
    /// Removes the end of the file.
    Cut,
    /// Removes the file.
    Remove,
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("a readable directory").map(|entry| entry.expect("an entry")) {
        if entry.path().is_dir() {
            found.extend(files(&entry.path()));
        } else {
            found.push(entry.path());
        }
    }
    found.sort();
    found
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("a readable directory").map(|entry| entry.expect("an entry")) {
        let into = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &into);
        } else {
            fs::copy(entry.path(), into).expect("a copy");
        }
    }
}

/// Damages a file. Returns whether its content has changed.
fn damage(path: &Path, kind: Damage, random: &mut SmallRng) -> bool {
    let mut bytes = fs::read(path).expect("a file of the node");
    if bytes.is_empty() {
        return false;
    }
    let before = bytes.clone();
    let at = random.random_range(0..bytes.len());
    let end = bytes.len().min(at + 512);
    match kind {
        Damage::Flip => bytes[at] ^= 1 << random.random_range(0..8),
        Damage::Garble => bytes[at..end].iter_mut().for_each(|byte| *byte = random.random()),
        Damage::Zero => bytes[at..end].fill(0),
        Damage::Cut => bytes.truncate(at),
        Damage::Remove => {
            fs::remove_file(path).expect("a file is removed");
            return true;
        }
    }
    fs::write(path, &bytes).expect("a file is written");
    bytes != before
}

/// Whether RocksDB does not need the file: its own log, its lock and its options.
fn is_optional(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with("LOG") || name == "LOCK" || name.starts_with("OPTIONS") || name.ends_with(".dbtmp")
}

#[tokio::test]
async fn p12_damaged_files_are_refused_or_did_not_matter() {
    let mut random = SmallRng::seed_from_u64(super::seed(21));
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "100", "--log-entries-kept", "150"]).await;
    for n in 0..450 {
        cluster.nodes[n % 3].api.register(&format!("web-{n:03}"), 86_400_000).await;
    }
    cluster.assert_equal_digests().await;
    let victim = cluster.follower().await;
    cluster.nodes[victim].kill9();
    let original = cluster.directory().join("original");
    copy(&cluster.nodes[victim].data_dir(), &original);
    let candidates: Vec<PathBuf> = files(&original).into_iter().filter(|path| !is_optional(path)).collect();

    let (mut refused, mut harmless, mut unnoticed) = (0, 0, Vec::new());
    let kinds = [Damage::Flip, Damage::Flip, Damage::Garble, Damage::Zero, Damage::Cut, Damage::Remove];
    let tries = super::soak_minutes().map_or(TRIES, |minutes| minutes * 40);
    for number in 0..tries {
        let data_dir = cluster.nodes[victim].data_dir();
        fs::remove_dir_all(&data_dir).expect("the damaged directory is removed");
        copy(&original, &data_dir);
        let chosen = candidates.choose(&mut random).expect("a file");
        let path = data_dir.join(chosen.strip_prefix(&original).expect("a path in the copy"));
        let kind = *kinds.choose(&mut random).expect("a kind");
        if !damage(&path, kind, &mut random) {
            continue;
        }
        let what = format!(
            "{number}: {kind:?} {}",
            path.strip_prefix(&data_dir).expect("a path in the directory").display()
        );
        let log_bytes = cluster.nodes[victim].log().len();
        cluster.nodes[victim].start();
        let api = cluster.nodes[victim].api.clone();
        let ended = wait_until(&what, DEADLINE, || {
            let (ended, api) = (cluster.nodes[victim].exit_status(), api.clone());
            async move {
                match ended {
                    Some(status) => Some(Some(status)),
                    None => api.is_ready().await.then_some(None),
                }
            }
        })
        .await;
        let log = cluster.nodes[victim].log()[log_bytes..].to_owned();
        match ended {
            Some(status) => {
                assert!(!status.success() && status.code().is_some(), "{what}: the node ended with {status}\n{log}");
                assert!(
                    log.contains("ERROR") || log.contains("rollcall: "),
                    "{what}: the log contains no error\n{log}"
                );
                refused += 1;
            }
            None => {
                let ids = api.ids("consistency=linearizable").await.expect("a list");
                if ids.len() != 450 || !digests_agree(&cluster).await {
                    unnoticed.push(format!("{what}: the node has {} of 450 instances", ids.len()));
                }
                harmless += 1;
                cluster.nodes[victim].kill9();
            }
        }
    }
    assert!(unnoticed.is_empty(), "\n{}", unnoticed.join("\n"));
    assert!(refused > 0 && refused + harmless >= tries / 2, "{refused} refused, {harmless} harmless");

    // The undamaged copy still works.
    let data_dir = cluster.nodes[victim].data_dir();
    fs::remove_dir_all(&data_dir).expect("the damaged directory is removed");
    copy(&original, &data_dir);
    cluster.nodes[victim].start();
    cluster.ready().await;
    cluster.assert_equal_digests().await;
}

/// Whether all nodes at one index have the same state.
async fn digests_agree(cluster: &Cluster) -> bool {
    let mut rows = Vec::new();
    for node in &cluster.nodes {
        let digest: Value = node.api.get("/api/cluster/digest").await.body;
        rows.push((digest["applied_index"].clone(), digest["digest"].clone()));
    }
    rows.iter().all(|row| row.0 != rows[0].0 || row.1 == rows[0].1)
}

//! Starts the process of one member.

use std::path::Path;

use rollcall_registry::{FEATURE_LEVEL, HistoryLimits};
use rollcall_replica::{Autopilot, Options, Replica, StartError, StartMode};
use rollcall_storage::SimulatedDisk;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use crate::network::{Endpoint, Network, Process};

pub(crate) const ELECTION_MS_MIN: u64 = 400;
pub(crate) const ELECTION_MS_MAX: u64 = 800;

/// Only the log is on a simulated disk. Checkpoints are real files.
pub(crate) fn memory_dir() -> TempDir {
    let memory = Path::new("/dev/shm");
    let dir = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    dir.expect("a directory")
}

/// The name is also the member's address, and its directory in `dir`.
pub(crate) fn options(dir: &Path, name: &str, start: StartMode) -> Options {
    Options {
        data_dir: dir.join(name),
        api_address: format!("{name}:7900"),
        peer_address: name.to_owned(),
        start,
        learner: false,
        feature_level: FEATURE_LEVEL,
        name: None,
        join_token_required: false,
        autopilot: Autopilot::default(),
        heartbeat_interval_ms: 100,
        election_timeout_ms_min: ELECTION_MS_MIN,
        election_timeout_ms_max: ELECTION_MS_MAX,
        drain_ms: 0,
        snapshot_entries: 60,
        log_entries_kept: 20,
        history: HistoryLimits::default(),
        keys: &[],
        version: "simulated",
        trace: None,
    }
}

/// Starts a member, and connects it to the network.
pub(crate) async fn start(network: &Network, options: Options, disk: SimulatedDisk) -> Result<Process, StartError> {
    let (address, stop) = (options.peer_address.clone(), CancellationToken::new());
    let endpoint = Endpoint { network: network.clone(), from: address.clone(), stop: stop.clone() };
    let open = move |dir: &_, registry| rollcall_storage::open_simulated(dir, registry, &disk);
    let process = Process { replica: Replica::start_on(options, endpoint, open).await?, stop };
    network.connect(&address, process.clone());
    Ok(process)
}

//! Backups that the nodes make by themselves, into a directory of each node or one that they share.
//!
//! One node makes each backup ([`turn`]). The nodes tell each other how old the last one is. So another node steps in
//! if the usual one is away or cannot write, and a restart neither repeats nor skips a backup ([`times`]). A file
//! gets its name only after it was verified, and only then does the node remove its oldest ones ([`directory`]).
//!
//! A problem with the directory never stops the node. The node logs it, and shows it in its warnings and metrics.

mod directory;
mod times;
mod turn;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_net::Warning;
use rollcall_replica::offline::{self, BackupError, BackupSummary};
use rollcall_replica::{BackupDuty, BackupReport, Replica};
use tokio::sync::Semaphore;
use tokio::task::JoinError;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::background::metrics::BackupMetrics;
use crate::error::with_sources;
pub use directory::cluster_of_backup;
use directory::{Names, PartialFile};
use times::TimesFile;
use turn::Candidate;

/// How often a node asks the others, and looks at its directory.
const STEP_INTERVAL: Duration = Duration::from_secs(5);

/// How often a node that starts checks whether it is ready.
const START_INTERVAL: Duration = Duration::from_millis(200);

/// A directory that does not answer for so long is on a network that hangs.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(10);

/// The time limit for one backup, because it keeps an old state of the registry in memory.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(3_600);

/// How long a node makes no backup after it failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(600);

/// Where and when a node makes backups by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupConfig {
    pub dir: PathBuf,
    /// The time between two backups of the cluster.
    pub interval: Duration,
    /// How many of its own backups the node keeps.
    pub kept: usize,
}

impl BackupConfig {
    /// Why this process could not write a backup to the directory. Blocks.
    pub fn obstacle(&self) -> Option<String> {
        directory::check(&self.dir, 0).err().map(|obstacle| match obstacle {
            directory::Obstacle::Access { path, source } => format!("{}: {source}", path.display()),
            obstacle => obstacle.to_string(),
        })
    }
}

/// Why a backup was not made.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("read the registry")]
    Read(#[source] io::Error),
    #[error("write to {dir}")]
    Write {
        dir: PathBuf,
        #[source]
        source: BackupError,
    },
    #[error(transparent)]
    File(#[from] directory::Fault),
    #[error("it took longer than {} s", BACKUP_TIMEOUT.as_secs())]
    Timeout,
    #[error("a bug ended it")]
    Panic(#[source] JoinError),
}

/// Makes this node's share of the backups, and knows how old the cluster's last one is. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Backups(Arc<Shared>);

struct Shared {
    /// None if this node makes no backups.
    config: Option<BackupConfig>,
    metrics: BackupMetrics,
    state: Mutex<State>,
    /// Each thread that uses the directory has a clone. While one hangs, no other follows it.
    in_use: Arc<()>,
}

#[derive(Default)]
struct State {
    /// What this node knew at that moment.
    report: Option<(BackupReport, Instant)>,
    /// What is wrong with the directory now.
    obstacle: Option<String>,
    /// When and why this node's last attempt failed. None after a success, or after the time between two backups.
    failure: Option<(Instant, String)>,
    /// The size of this node's last backup.
    bytes: u64,
}

impl Backups {
    pub(crate) fn new(config: Option<BackupConfig>, metrics: BackupMetrics) -> Self {
        Self(Arc::new(Shared { config, metrics, state: Mutex::default(), in_use: Arc::default() }))
    }

    /// The time between two backups. None if this node makes none.
    pub(crate) fn interval(&self) -> Option<Duration> {
        self.0.config.as_ref().map(|config| config.interval)
    }

    /// The age of the cluster's last backup. None if this node knows of none.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.0.state.lock().report().age_ms.map(Duration::from_millis)
    }

    /// Why this node makes no backups, although it should.
    pub(crate) fn warning(&self) -> Option<Warning> {
        let state = self.0.state.lock();
        let failure = state.failure.as_ref().map(|(_, why)| format!("this node's last backup failed: {why}"));
        Some(Warning { name: "backup", detail: state.obstacle.clone().or(failure)? })
    }

    /// A client has downloaded a whole backup. It counts for the age, but does not replace a backup of the nodes.
    pub(crate) fn note_download(&self) {
        self.0.state.lock().update(|report| report.age_ms = Some(0));
    }

    /// Runs until `stop`. `permits` limit how many backups this node makes and sends at once.
    pub(crate) async fn run(
        self,
        replica: Replica,
        permits: Arc<Semaphore>,
        data_dir: PathBuf,
        stop: CancellationToken,
    ) {
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.work(&replica, &permits, &data_dir) => {}
        }
    }

    async fn work(&self, replica: &Replica, permits: &Semaphore, data_dir: &Path) {
        let mut times = TimesFile::open(data_dir, replica.cluster_id().to_string()).await;
        self.0.state.lock().update(|report| *report = times.saved());
        loop {
            // A node that is cut off would back up an old state, and believe that the others are gone.
            while !replica.can_work() {
                tokio::time::sleep(START_INTERVAL).await;
            }
            self.step(replica, permits).await;
            let known = self.0.state.lock().report();
            if let Err(error) = times.save(known).await {
                tracing::warn!(%error, "cannot save when the last backup was made");
            }
            tokio::time::sleep(STEP_INTERVAL).await;
        }
    }

    /// Exchanges reports with the other nodes. Makes a backup if one is due and it is this node's turn.
    async fn step(&self, replica: &Replica, permits: &Semaphore) {
        let duty = self.duty().await;
        let others = replica.backup_reports().await;
        let report = self.0.state.lock().update(|report| {
            report.duty = duty;
            for (_, other) in &others {
                report.scheduled_age_ms = younger(report.scheduled_age_ms, other.scheduled_age_ms);
                report.age_ms = younger(report.age_ms, other.age_ms);
            }
        });
        replica.set_backup_report(report);
        let Some(config) = &self.0.config else { return };
        let (own_id, leader) = (replica.node_id(), replica.leader());
        let duties = others.iter().map(|(node_id, other)| (*node_id, other.duty)).chain([(own_id, duty)]);
        let candidates: Vec<_> =
            duties.map(|(node_id, duty)| Candidate { node_id, duty, leads: leader == Some(node_id) }).collect();
        let age = report.scheduled_age_ms.map(Duration::from_millis);
        if !turn::is_due(age, config.interval) || turn::chosen(&candidates) != Some(own_id) {
            return;
        }
        replica.set_backup_report(BackupReport { duty: BackupDuty::Working, ..report });
        let making = tokio::time::timeout(BACKUP_TIMEOUT, self.make(replica, permits, config));
        let made = making.await.unwrap_or(Err(Failure::Timeout));
        replica.set_backup_report(self.finish(made));
    }

    /// Whether this node can make a backup now.
    async fn duty(&self) -> BackupDuty {
        let Some(config) = &self.0.config else { return BackupDuty::Unable };
        let obstacle = self.obstacle(&config.dir).await;
        let mut state = self.0.state.lock();
        if let Some(obstacle) = &obstacle
            && state.obstacle.is_none()
        {
            tracing::warn!(obstacle, "this node cannot make backups; another one makes them if it can");
        }
        state.obstacle = obstacle;
        let since_failure = state.failure.as_ref().map(|(at, _)| at.elapsed());
        match since_failure {
            _ if state.obstacle.is_some() => BackupDuty::Unable,
            Some(elapsed) if elapsed < FAILURE_PAUSE.min(config.interval) => BackupDuty::Unable,
            Some(elapsed) if elapsed < config.interval => BackupDuty::Spare,
            _ => {
                state.failure = None;
                BackupDuty::Able
            }
        }
    }

    /// Returns what is wrong with the directory.
    async fn obstacle(&self, dir: &Path) -> Option<String> {
        let hangs = || Some(format!("the directory for backups {} does not answer", dir.display()));
        if Arc::strong_count(&self.0.in_use) > 1 {
            return hangs();
        }
        let (path, in_use, bytes) = (dir.to_owned(), self.0.in_use.clone(), self.0.state.lock().bytes);
        let checking = tokio::task::spawn_blocking(move || {
            let _in_use = in_use;
            directory::check(&path, bytes).err().map(|obstacle| with_sources(&obstacle))
        });
        match tokio::time::timeout(DIRECTORY_TIMEOUT, checking).await {
            Ok(checked) => checked.unwrap_or_else(|panicked| Some(with_sources(&panicked))),
            Err(_) => hangs(),
        }
    }

    async fn make(
        &self,
        replica: &Replica,
        permits: &Semaphore,
        config: &BackupConfig,
    ) -> Result<(PathBuf, BackupSummary), Failure> {
        let _permit = permits.acquire().await.expect("the semaphore is never closed");
        let names = Names { cluster: replica.cluster_id(), node: replica.node_id() };
        let (dir, kept, in_use) = (config.dir.clone(), config.kept, self.0.in_use.clone());
        let creating = tokio::task::spawn_blocking(move || PartialFile::create(dir, names, in_use));
        let file = creating.await.map_err(Failure::Panic)??;
        let backup = replica.backup().await.map_err(Failure::Read)?;
        let written = offline::receive_backup(backup.into_stream(), file).await;
        let (_, file) = written.map_err(|source| Failure::Write { dir: config.dir.clone(), source })?;
        let completing = tokio::task::spawn_blocking(move || file.complete(kept));
        Ok(completing.await.map_err(Failure::Panic)??)
    }

    /// Records the result of an attempt. Returns what the other nodes need to know.
    fn finish(&self, made: Result<(PathBuf, BackupSummary), Failure>) -> BackupReport {
        let (mut state, metrics) = (self.0.state.lock(), &self.0.metrics);
        match made {
            Ok((path, BackupSummary { state: registry, instances, bytes, .. })) => {
                let revision = registry.revision;
                tracing::info!(path = %path.display(), %revision, instances, bytes, "made and verified a backup");
                metrics.made.inc();
                (state.failure, state.bytes) = (None, bytes);
                state.update(|report| (report.scheduled_age_ms, report.age_ms) = (Some(0), Some(0)))
            }
            Err(failure) => {
                let why = with_sources(&failure);
                tracing::error!(why, "a backup failed; another node makes it, or this one tries again later");
                metrics.failures.inc();
                state.failure = Some((Instant::now(), why));
                state.update(|report| report.duty = BackupDuty::Unable)
            }
        }
    }
}

impl State {
    fn report(&self) -> BackupReport {
        self.report.map(|(report, at)| report.after(at.elapsed())).unwrap_or_default()
    }

    fn update(&mut self, change: impl FnOnce(&mut BackupReport)) -> BackupReport {
        let mut report = self.report();
        change(&mut report);
        self.report = Some((report, Instant::now()));
        report
    }
}

fn younger(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    [one, other].into_iter().flatten().min()
}

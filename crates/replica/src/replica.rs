//! The handle to a member: it takes options, runs tasks until shutdown, and is cheap to clone.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use rollcall_registry::{ClusterTime, Digest, Outcome, Revision};
use rollcall_storage::{
    Backup, ClusterId, DataDir, FailureWatch, Identity, NodeId, NodeLog, OpenError, ReleaseNotice, StateHandle,
    Stores, lowest_feature_level,
};
use tokio::sync::{Notify, SetOnce};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::checkpoints;
use crate::core::{Core, Raft};
use crate::failure::{Failure, StartError};
use crate::integrity::comparison::{self, Comparisons};
use crate::integrity::quarantine;
use crate::leader::callers::Callers;
use crate::leader::election::Election;
use crate::leader::hanging_disk::{self, HangingDisk};
use crate::leader::link::{self, Link};
use crate::leader::outage::{self, Availability};
use crate::leader::{backoff, expiry, takeover, transfer};
use crate::membership::leaving::Leaving;
use crate::membership::migration::{self, Migration};
use crate::membership::operation::{OperateError, Operation, OperationOptions, OperationReport};
use crate::membership::{self, ClusterStatus};
use crate::membership::{admission, announce, operate, start, succession};
use crate::observe::backup_reports::OwnReport;
use crate::observe::meters::{self, Meters, Observation};
use crate::observe::other_cluster::OtherCluster;
use crate::observe::peer_warnings;
use crate::observe::wall_clocks::{self, WallClocks};
use crate::options::{Options, Search, StartMode};
use crate::peer::handler;
use crate::peer::network::{AnyTransport, Connector, Network};
use crate::peer::questions::Questions;
use crate::peer::{ByteStream, PeerRefusal, PeerRoute, Transport};
use crate::read::barrier::{self, BarrierError, Consistency, DigestError, Freshness};
use crate::read::freshness::Stamps;
use crate::read::read_index;
use crate::write::driver;
use crate::write::queue::{self, BatchTimings};

/// The id of the first founder. [`node_ids`](crate::membership::node_ids) assigns those of nodes that join.
pub(crate) const FOUNDER: NodeId = 1;

/// How long a removed node may still answer commands that are already committed. It will never learn about later
/// ones.
const REMOVED_GRACE: Duration = Duration::from_millis(100);

/// How often a running member checks whether openraft's task has ended.
const FAILURE_INTERVAL: Duration = Duration::from_millis(100);

/// The result of a command.
#[derive(Clone, Debug)]
pub struct Applied {
    pub outcome: Outcome,
    /// The registry's revision after the log entry.
    pub revision: Revision,
    pub timings: BatchTimings,
}

/// One condition for readiness.
#[derive(Clone, Debug)]
pub struct Check {
    pub name: &'static str,
    pub ok: bool,
    pub detail: String,
}

type Starting = Pin<Box<dyn Future<Output = Result<Replica, StartError>> + Send>>;

/// A running member. Cheap to clone.
///
/// Some of its futures are boxed, so that openraft is compiled with this crate only, and not again in every crate that
/// waits for them.
#[derive(Clone)]
pub struct Replica {
    pub(crate) core: Arc<Core>,
    failure: FailureWatch,
    tasks: Arc<Mutex<Vec<JoinHandle<()>>>>,
    release: Arc<Mutex<Option<ReleaseNotice>>>,
    broken: CancellationToken,
    /// Whether the directory had its identity before this start.
    has_resumed: bool,
}

impl Replica {
    /// Opens the data directory, gets an identity if there is none, and starts the member's tasks. A node that joins
    /// tries until a member answers. Drop the future to give up.
    pub async fn start<T: Transport>(options: Options, transport: T) -> Result<Self, StartError> {
        Self::start_boxed(options, Arc::new(Arc::new(transport))).await
    }

    /// Boxed, and therefore without type parameters.
    fn start_boxed(options: Options, transport: Arc<dyn AnyTransport>) -> Starting {
        Box::pin(Self::start_with(options, transport, rollcall_storage::open))
    }

    /// Like [`Self::start`], with stores that `open` opens. Simulations use their own log.
    pub async fn start_on<T: Transport, L: NodeLog>(
        options: Options,
        transport: T,
        open: impl FnOnce(&DataDir, rollcall_registry::Options) -> Result<Stores<L>, OpenError> + Send + 'static,
    ) -> Result<Self, StartError> {
        Self::start_with(options, Arc::new(Arc::new(transport)), open).await
    }

    async fn start_with<L: NodeLog>(
        options: Options,
        transport: Arc<dyn AnyTransport>,
        open: impl FnOnce(&DataDir, rollcall_registry::Options) -> Result<Stores<L>, OpenError> + Send + 'static,
    ) -> Result<Self, StartError> {
        let config = options.raft_config()?;
        let dir = match options.start {
            StartMode::Search(Search { rejoins, replaces_lost, .. }) => {
                DataDir::lock_for_successor(&options.data_dir, rejoins, replaces_lost)?
            }
            _ => DataDir::lock(&options.data_dir)?,
        };
        let (identity, has_resumed) = match dir.identity().filter(|_| dir.former_identity().is_none()) {
            Some(identity) => (identity, true),
            None => (start::new_identity(&options, &*transport, &dir).await?, false),
        };
        let Identity { cluster_id: cluster, node_id, .. } = identity;
        let registry =
            rollcall_registry::Options { seed: rand::random(), history: options.history, keys: options.keys };
        let (mut opened, start) = {
            let (dir, path, level) = (dir.clone(), options.data_dir.clone(), options.feature_level);
            let opening = tokio::task::spawn_blocking(move || {
                let opened = open(&dir, registry).map_err(|source| StartError::open(path.clone(), level, source))?;
                let start =
                    driver::count_start(&opened, node_id).map_err(|source| StartError::Count { path, source })?;
                Ok::<_, StartError>((opened, start))
            });
            opening.await.map_err(|error| StartError::Raft { source: error.into() })??
        };
        start::write_founders(&dir, identity, &mut opened.log).await?;
        let cluster_level = lowest_feature_level(opened.state.membership().membership());
        if let Some(level) = cluster_level.filter(|level| *level > options.feature_level) {
            return Err(StartError::TooOld { own: options.feature_level, level });
        }
        if let Some(level) = cluster_level.filter(|level| *level == options.feature_level_min()) {
            let own = options.feature_level;
            tracing::info!(%own, %level, "the cluster keeps its feature level until an operator finishes the upgrade");
        }
        let election_timeout = Duration::from_millis(options.election_timeout_ms_max);
        let network = Network::new(transport.clone(), cluster, node_id, election_timeout);
        let election = Election::new(opened.log_end.clone(), opened.state.clone(), election_timeout);
        let connector =
            Connector { network: network.clone(), state: opened.state.clone(), election: election.clone() };
        let raft = Raft::new(node_id, config, connector, opened.log, opened.state_machine)
            .await
            .map_err(|error| StartError::Raft { source: error.into() })?;
        // Until the first round of `comparison`.
        raft.runtime_config().elect(false);
        let members = membership::at_start(&raft).await.map_err(|error| StartError::Raft { source: error.into() })?;
        if has_resumed {
            let (patience, path, peers) = (options.patience(), &options.data_dir, options.start.peers());
            let is_meant = async {
                admission::check_cluster(&*transport, patience, path, identity, &members, peers).await?;
                Ok::<_, StartError>(
                    migration::check_members(&*transport, &options, cluster, node_id, &members).await?,
                )
            };
            let is_meant = is_meant.await;
            if is_meant.is_err() {
                // The member does not start, so a failed shutdown does not matter.
                let _ = raft.shutdown().await;
            }
            is_meant?;
        }
        // A founder that stopped before it wrote its first entry continues here.
        if node_id == FOUNDER {
            start::bootstrap(&raft, &options).await?;
        }
        opened.state.reset_tally();
        let (queue, waiting) = queue::channel(options.trace.is_some());
        let (read_index_queue, readers) = read_index::channel();
        let meters = Meters::new(opened.flush_durations, network.snapshots_sent.clone());
        let core = Arc::new(Core {
            availability: Mutex::new(Availability::new(Duration::from_millis(options.heartbeat_interval_ms))),
            outage_noticed: Notify::new(),
            options,
            cluster,
            node_id,
            dir: dir.downgrade(),
            raft,
            registry: opened.state,
            log_end: opened.log_end,
            snapshots: opened.receiver,
            backups: opened.backups,
            network,
            election,
            link: Link::default(),
            callers: Callers::default(),
            queue,
            proposing: tokio::sync::Mutex::new(()),
            read_index_queue,
            stop: CancellationToken::new(),
            leaving: Leaving::default(),
            removed: CancellationToken::new(),
            quarantine: SetOnce::new(),
            comparisons: Comparisons::default(),
            migration: Migration::default(),
            membership: tokio::sync::Mutex::new(()),
            leadership_clock: Mutex::default(),
            freshness: Mutex::default(),
            leader_contact: Mutex::default(),
            received_clock: Mutex::new(None),
            committed: AtomicU64::new(0),
            has_announced: AtomicBool::new(false),
            stamps: Stamps::new(rand::random(), Instant::now()),
            contact_lost: Notify::new(),
            meters,
            wall_clocks: WallClocks::default(),
            questions: Questions::default(),
            connection_check: tokio::sync::Mutex::default(),
            autopilot: Mutex::default(),
            backup_report: OwnReport::default(),
            other_cluster: OtherCluster::default(),
        });
        let broken = CancellationToken::new();
        let watched = |work: BoxFuture<'static, ()>| {
            let (task, broken) = (tokio::spawn(work), broken.clone());
            tokio::spawn(async move {
                if task.await.is_err_and(|error| error.is_panic()) {
                    broken.cancel();
                }
            })
        };
        let tasks = vec![
            watched(Box::pin(driver::drive(core.clone(), waiting, start))),
            watched(Box::pin(read_index::drive(core.clone(), readers))),
            watched(Box::pin(barrier::catch_up(core.clone()))),
            watched(Box::pin(expiry::drive(core.clone()))),
            watched(Box::pin(outage::drive(core.clone()))),
            watched(Box::pin(checkpoints::drive(core.clone(), cluster_level))),
            watched(Box::pin(backoff::drive(core.clone()))),
            watched(Box::pin(membership::drive(core.clone()))),
            watched(Box::pin(migration::drive(core.clone()))),
            watched(Box::pin(announce::drive(core.clone()))),
            watched(Box::pin(crate::membership::names::drive(core.clone()))),
            watched(Box::pin(membership::presence::drive(core.clone()))),
            watched(Box::pin(membership::detect_removal(core.clone()))),
            watched(Box::pin(takeover::drive(core.clone()))),
            watched(Box::pin(takeover::stand_when_lease_ends(core.clone()))),
            watched(Box::pin(link::drive(core.clone()))),
            watched(Box::pin(hanging_disk::drive(core.clone()))),
            watched(Box::pin(quarantine::drive(core.clone()))),
            watched(Box::pin(comparison::drive(core.clone()))),
            watched(Box::pin(wall_clocks::drive(core.clone()))),
            watched(Box::pin(peer_warnings::drive(core.clone()))),
        ];
        tracing::info!(%cluster, node = node_id, "the member runs");
        let (tasks, release) = (Arc::new(Mutex::new(tasks)), Arc::new(Mutex::new(Some(dir.release_notice()))));
        Ok(Self { core, failure: opened.failure, tasks, release, broken, has_resumed })
    }

    /// Waits until [`Self::registry`] meets the requirement.
    pub async fn barrier(&self, wanted: Consistency, deadline: Instant) -> Result<Freshness, BarrierError> {
        tokio::select! {
            biased;
            reached = self.core.barrier(wanted, deadline) => reached,
            () = self.removed_from_cluster() => Err(BarrierError::NoLeader),
        }
    }

    /// Whether this node has been current at some time since its start.
    pub fn has_caught_up(&self) -> bool {
        self.core.staleness().is_some()
    }

    /// Whether this node has been without a leader for longer than a failover takes.
    pub fn is_leaderless(&self) -> bool {
        !self.has_caught_up() || self.leaderless_for().is_some()
    }

    /// How long ago this node was last current. None until it has caught up.
    pub fn staleness(&self) -> Option<Duration> {
        self.core.staleness()
    }

    /// How long ago this node was last current, if that is longer than a failover takes. None until it has caught up.
    pub fn leaderless_for(&self) -> Option<Duration> {
        self.core.staleness().filter(|staleness| *staleness > self.core.silence_max() / 2)
    }

    /// Waits until this node was removed, and then for answers that are about to arrive.
    pub(crate) async fn removed_from_cluster(&self) {
        self.core.removed.cancelled().await;
        tokio::time::sleep(self.core.patience().wait(REMOVED_GRACE, 1)).await;
    }

    pub fn registry(&self) -> &StateHandle {
        &self.core.registry
    }

    /// The current term, if this node leads.
    pub fn leader_term(&self) -> Option<u64> {
        let metrics = self.core.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.state.is_leader().then_some(metrics.current_term)
    }

    /// Whether this node leads and a quorum confirmed that recently. Sends no request.
    pub fn is_confirmed_leader(&self) -> bool {
        self.core.is_confirmed_leader()
    }

    pub fn cluster_id(&self) -> ClusterId {
        self.core.cluster
    }

    pub fn node_id(&self) -> NodeId {
        self.core.node_id
    }

    /// The leader. None if no leader has contacted this node recently and since its start.
    pub fn leader(&self) -> Option<NodeId> {
        self.core.current_leader()
    }

    /// The members and their client addresses, as far as this node knows them.
    pub fn client_addresses(&self) -> Vec<(NodeId, String)> {
        let metrics = self.core.metrics();
        let members = metrics.membership_config.membership().nodes();
        members.map(|(id, member)| (*id, member.api_address.clone())).collect()
    }

    /// The log index of the committed membership and its client addresses, those of voters first. None unless the index
    /// is higher than `known`.
    pub fn client_addresses_after(&self, known: Option<u64>) -> Option<(u64, Vec<String>)> {
        let has_announced = self.core.has_announced.load(Ordering::Acquire);
        let committed = self.core.raft.metrics().borrow_watched().committed_membership_config.clone();
        let index = committed.log_id().as_ref().map(|id| id.index()).filter(|index| Some(*index) > known)?;
        let membership = committed.membership();
        // A restored node starts with an address that the restore may have guessed, until it has announced its own. As
        // the only member, it can correct that at once: no other node tells clients a list with this index.
        if !has_announced && membership.nodes().map(|(id, _)| *id).eq([self.core.node_id]) {
            return Some((index, vec![self.core.options.api_address.clone()]));
        }
        let members =
            membership.voter_ids().chain(membership.non_write_voter_ids()).filter_map(|id| membership.get_node(&id));
        Some((index, members.map(|member| member.api_address.clone()).collect()))
    }

    /// An estimate of cluster time, for showing how long a lease still lasts. No decision depends on it.
    pub fn cluster_time(&self) -> ClusterTime {
        self.core.cluster_time()
    }

    /// Asks the other members for their state. A member that does not answer within half a second, or six round trips
    /// if that is longer, counts as unreachable.
    pub fn status(&self) -> BoxFuture<'_, ClusterStatus> {
        Box::pin(membership::status(&self.core))
    }

    /// Runs an operator's request on the leader. Waits for a leader until `deadline`.
    pub fn operate(
        &self,
        operation: Operation,
        options: OperationOptions,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<OperationReport, OperateError>> {
        Box::pin(operate::request(&self.core, operation, options, deadline))
    }

    /// The state of this member, as far as it knows by itself.
    pub fn observe(&self) -> Observation {
        meters::observe(&self.core)
    }

    /// A warning while another cluster calls this node as its member.
    pub fn other_cluster(&self) -> Option<String> {
        self.core.other_cluster.warning(self.core.cluster)
    }

    /// A warning while another member has another state.
    pub fn state_differs(&self) -> Option<String> {
        self.core.comparisons.warning()
    }

    /// Never waits, not even while that disk blocks the member's own thread.
    pub fn hanging_disk(&self) -> Option<HangingDisk> {
        hanging_disk::find(&self.core)
    }

    pub fn meters(&self) -> &Meters {
        &self.core.meters
    }

    /// The size of each store on disk, in bytes. Blocks for a moment.
    pub fn disk_usage(&self) -> [(&'static str, u64); 3] {
        DataDir::usage(&self.core.options.data_dir)
    }

    /// A digest of the whole state after exactly the entry `index`. None means the last applied entry.
    pub async fn digest(&self, index: Option<u64>, deadline: Instant) -> Result<(u64, Digest), DigestError> {
        self.core.digest(index, deadline).await
    }

    /// Everything that this node has applied. Takes as long as a checkpoint and blocks nothing.
    ///
    /// # Errors
    /// If the member has stopped. Also if the store fails, which breaks the member.
    pub async fn backup(&self) -> io::Result<Backup> {
        self.core.backups.take(self.core.cluster, self.core.node_id, self.core.options.version).await
    }

    /// The conditions under which this node can serve requests, and an operator can go on to the next node.
    pub fn readiness(&self) -> Vec<Check> {
        let checks = self.conditions_for_work();
        // An old membership proves nothing.
        let members = self.has_caught_up().then(|| self.core.metrics().committed_membership_config);
        let succession = members.and_then(|members| succession::unfinished(members.membership(), self.core.node_id));
        let vote = succession.map(|detail| Check { name: "vote", ok: false, detail });
        let flush = self.hanging_disk().map(|hang| Check { name: "flush", ok: false, detail: hang.to_string() });
        flush.into_iter().chain(checks).chain(link::failed_check(&self.core)).chain(vote).collect()
    }

    /// Whether the leader is about to remove this node, so that its clients should move.
    pub fn is_leaving(&self) -> bool {
        self.core.leaving.is_expected()
    }

    /// Whether this node follows the log, so that it can do its share of the cluster's work. It needs no vote for that.
    pub fn can_work(&self) -> bool {
        self.conditions_for_work().iter().all(|check| check.ok)
    }

    fn conditions_for_work(&self) -> Vec<Check> {
        // A leader without a quorum still considers itself the leader.
        let staleness = self.core.staleness();
        let has_quorum = staleness.is_none_or(|staleness| staleness <= self.core.silence_max());
        let leader = self.core.current_leader().filter(|_| has_quorum);
        let failure = self.failure.get();
        let mut checks = vec![
            Check {
                name: "leader",
                ok: leader.is_some(),
                detail: leader.map_or("no leader is known".to_owned(), |leader| format!("node {leader} leads")),
            },
            Check {
                name: "caught_up",
                ok: staleness.is_some(),
                detail: staleness.map_or("not current since it started".to_owned(), |staleness| {
                    format!("current {} ms ago", staleness.as_millis())
                }),
            },
            Check {
                name: "disk",
                ok: failure.is_none(),
                detail: failure.map_or("writes succeed".to_owned(), |failure| failure.to_string()),
            },
        ];
        checks.extend(migration::failed_check(&self.core));
        checks
    }

    /// Whether the member's tasks run. Does not depend on the quorum.
    pub fn is_alive(&self) -> bool {
        let metrics = self.core.raft.metrics();
        let runs = metrics.borrow_watched().running_state.is_ok();
        runs && self.failure.get().is_none() && !self.broken.is_cancelled()
    }

    /// Whether a request that starts with these bytes names this cluster and this node. False for requests without an
    /// envelope, such as a join.
    pub fn is_addressed(&self, route: PeerRoute, head: &[u8]) -> bool {
        handler::is_addressed(&self.core, route, head)
    }

    /// The peer address of the request's sender, if this node knows it.
    pub fn sender_address(&self, route: PeerRoute, body: &[u8]) -> Option<String> {
        handler::sender_address(&self.core, route, body)
    }

    /// Handles a peer's request. Snapshots go to [`Self::handle_snapshot`].
    pub fn handle_peer(&self, route: PeerRoute, body: Bytes) -> BoxFuture<'_, Result<Bytes, PeerRefusal>> {
        Box::pin(handler::handle(&self.core, route, body))
    }

    /// The network layer calls this when a connection closes that has carried appends: the leader may be gone.
    pub fn contact_lost(&self) {
        self.core.contact_lost.notify_one();
    }

    /// Receives a snapshot from the leader.
    pub fn handle_snapshot(&self, body: ByteStream) -> BoxFuture<'_, Result<Bytes, PeerRefusal>> {
        Box::pin(handler::receive_snapshot(&self.core, body))
    }

    /// Waits until the member breaks.
    pub async fn failed(&self) -> Failure {
        let raft = async {
            // The metrics change with every entry, so this checks them at an interval.
            let (mut checks, mut metrics) = (tokio::time::interval(FAILURE_INTERVAL), self.core.raft.metrics());
            loop {
                checks.tick().await;
                let state = metrics.borrow_and_update().running_state.clone();
                match state {
                    // After a panic, openraft reports no error and its metrics channel is closed.
                    Ok(()) if metrics.changed().now_or_never().is_some_and(|changed| changed.is_err()) => {
                        return "it panicked".to_owned();
                    }
                    // A requested shutdown is no failure.
                    Err(openraft::errors::Fatal::Stopped) | Ok(()) => {}
                    Err(fatal) => return fatal.to_string(),
                }
            }
        };
        tokio::select! {
            // If several parts fail, the first of these names the cause.
            biased;
            failure = self.core.quarantine.wait() => failure.clone(),
            older_node = self.core.migration.older_node.wait() => Failure::OlderNode(older_node.clone()),
            failure = self.failure.failed() => Failure::Store(failure),
            fatal = raft => self.failure.get().map_or(Failure::Raft(fatal), Failure::Store),
            () = self.broken.cancelled() => Failure::Task,
            () = self.core.removed.cancelled() => self.removed(),
        }
    }

    fn removed(&self) -> Failure {
        let marked = self.core.dir.upgrade().map(|dir| dir.mark_removed());
        if let Some(Err(error)) = marked {
            return Failure::Unmarked(error.to_string());
        }
        Failure::Removed {
            cluster_id: self.core.cluster,
            node_id: self.core.node_id,
            path: self.core.options.data_dir.clone(),
            while_down: self.has_resumed && self.core.staleness().is_none(),
        }
    }

    /// Transfers leadership if this node leads, stops the member, and waits until its directory is free. Safe to call
    /// twice.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.core.stop.is_cancelled() {
                return;
            }
            transfer::before_shutdown(&self.core).await;
            self.halt().await;
        })
    }

    /// Stops the member without a transfer of leadership, and waits until its directory is free.
    pub async fn halt(&self) {
        if self.core.stop.is_cancelled() {
            return;
        }
        self.core.stop.cancel();
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            // A task fails only by a panic, which was reported already.
            let _ = task.await;
        }
        if let Err(error) = self.core.raft.shutdown().await {
            tracing::warn!(%error, "the raft member did not stop cleanly");
        }
        // openraft does not wait for a checkpoint in progress.
        let release = self.release.lock().take();
        if let Some(release) = release {
            release.released().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::handler::tests::member;

    #[tokio::test]
    async fn member_fails_after_openraft_panics() {
        let dir = tempfile::TempDir::new().unwrap();
        let member = member(&dir).await;
        member.core.raft.external_request(|_| panic!("on purpose")).await.expect("it runs yet");
        let broke = member.failed().await;
        assert!(matches!(broke, Failure::Raft(_)), "{broke}");
        member.halt().await;
    }
}

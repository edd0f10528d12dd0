//! Access to the state of federation, for the protocol between clusters: what to send to other clusters, and what
//! they sent.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use rollcall_registry::federation::SWEEP_MAX;
use rollcall_registry::federation::sender::{self, Batch, Next, Sender};
use rollcall_registry::{
    ClusterKey, ClusterSeed, ClusterTime, Command, FederationCommand, FederationOutcome, ForeignBatch, ForeignOrigin,
    MessageResult, Outcome, Peer, PeerName, PeerTerms, Received, Revision, State, TenantId, WallTime,
};
use rollcall_replica::{Consistency, NodeId, Replica};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;

const SWEEP_TIMEOUT: Duration = Duration::from_secs(5);

/// How many parts to remove in a row.
const SWEEPS_MAX: usize = 8;

/// This node's view of other clusters. Cheap to clone.
#[derive(Clone)]
pub struct Clusters(Replica);

/// Identifies a peer under its current terms: its name, and the time from which the terms apply.
pub type PeerTermsId = (PeerName, ClusterTime);

/// A peer, and how much of its registry this cluster has copied.
#[derive(Clone, Debug)]
pub struct PeerUsage {
    pub peer: Peer,
    pub instances: usize,
    pub bytes: usize,
}

/// Whether this node could refresh its copy of another cluster's instances.
#[derive(Clone, Debug)]
pub struct RefreshResult {
    pub peer: PeerName,
    /// Why the refresh failed. None if it succeeded.
    pub reason: Option<&'static str>,
}

/// Requests the latest changes from other clusters.
pub trait Refresh: Send + Sync {
    /// Asks all peers that share instances with a tenant. Each has `timeout` to answer.
    fn refresh<'a>(
        &'a self,
        clusters: Clusters,
        tenant: &'a TenantId,
        timeout: Duration,
    ) -> Pin<Box<dyn Future<Output = Vec<RefreshResult>> + Send + 'a>>;
}

/// Marks an instance's cluster as reachable if that cluster has just answered.
pub fn mark_refreshed(origin: &mut ForeignOrigin, results: &[RefreshResult]) {
    let mut succeeded = results.iter().filter(|result| result.reason.is_none());
    if succeeded.any(|result| result.peer == origin.peer) {
        origin.stale_after = ClusterTime(u64::MAX);
    }
}

impl Node {
    pub fn clusters(&self) -> Result<Clusters, Error> {
        Ok(Clusters(self.try_running()?.replica.clone()))
    }

    /// Sets how this node refreshes its copies of other clusters. At most one protocol does this.
    pub fn set_refresher(&self, refresh: Arc<dyn Refresh>) {
        assert!(self.refresher().set(refresh).is_ok(), "only one protocol refreshes other clusters");
    }

    /// Refreshes this node's copies of other clusters' instances, and reports which clusters answered.
    pub async fn refresh(&self, by: &Caller, timeout: Duration) -> Vec<RefreshResult> {
        match self.refresher().get() {
            Some(refresh) => refresh.refresh(Clusters(self.running(by).replica.clone()), &by.tenant, timeout).await,
            None => Vec::new(),
        }
    }
}

impl Clusters {
    fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        self.0.registry().read(read)
    }

    /// Whether this node believes that it leads. An isolated leader believes it for a while.
    pub fn leads(&self) -> bool {
        self.0.leader_term().is_some()
    }

    /// Whether a quorum has just confirmed that this node leads.
    pub fn is_confirmed_leader(&self) -> bool {
        self.0.is_confirmed_leader()
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.0.leader()
    }

    /// The current cluster time, as far as this node knows.
    pub fn now(&self) -> ClusterTime {
        let now = self.0.cluster_time();
        now.max(self.read(State::now))
    }

    /// The wall-clock time of the last log entry.
    pub fn wall(&self) -> WallTime {
        self.read(State::wall)
    }

    pub fn revision(&self) -> Revision {
        self.read(State::revision)
    }

    /// Notifies of every applied log entry.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.0.registry().subscribe()
    }

    /// Waits until this node has applied every acknowledged write.
    pub async fn wait_for_latest(&self, deadline: Instant) -> Result<(), Error> {
        let wanted = Consistency { linearizable: true, ..Consistency::default() };
        Ok(self.0.barrier(wanted, deadline).await.map(drop)?)
    }

    /// The cluster's signing key. None if it has none yet.
    pub fn seed(&self) -> Option<ClusterSeed> {
        self.read(State::cluster_seed)
    }

    /// All peers, also those that are being removed.
    pub fn peers(&self) -> Vec<PeerUsage> {
        self.read(|state| state.peers().map(|peer| peer_usage(state, peer.clone())).collect())
    }

    /// A peer after a change, with its current usage.
    pub fn usage_of(&self, peer: Peer) -> PeerUsage {
        self.read(|state| peer_usage(state, peer))
    }

    /// The size of all copied instances.
    pub fn foreign_bytes(&self) -> usize {
        self.read(|state| state.foreign_total().1)
    }

    /// Whether this cluster accepts messages from any other.
    pub fn has_peers(&self) -> bool {
        self.read(|state| state.peers().any(|peer| !peer.leaving))
    }

    pub fn by_key(&self, key: ClusterKey) -> Option<Peer> {
        self.read(|state| state.peers().find(|peer| peer.terms.key == key && !peer.leaving).cloned())
    }

    /// The current state of a peer. None if it was removed or its terms have changed.
    pub fn find_unchanged(&self, name: &PeerName, since: ClusterTime) -> Option<Peer> {
        self.read_peer(name, since, |_, peer| peer.clone())
    }

    fn read_peer<T>(&self, name: &PeerName, since: ClusterTime, read: impl FnOnce(&State, &Peer) -> T) -> Option<T> {
        self.read(|state| {
            let peer = state.peer(name).filter(|peer| peer.since == since && !peer.leaving)?;
            Some(read(state, peer))
        })
    }

    /// The peers to which this cluster sends changes.
    pub fn receivers(&self) -> Vec<(PeerTermsId, Arc<PeerTerms>)> {
        self.read(|state| {
            let receivers = state.peers().filter(|peer| sender::sends_to(peer));
            receivers.map(|peer| (sender::sender_key(peer), peer.terms.clone())).collect()
        })
    }

    /// The peers that share instances with a tenant.
    pub fn senders(&self, tenant: &TenantId) -> Vec<Peer> {
        self.read(|state| {
            let senders = state.peers().filter(|peer| {
                let has_tenant = peer.terms.tenants.iter().any(|pair| pair.local == *tenant);
                has_tenant && peer.terms.direction.receives() && !peer.leaving
            });
            senders.cloned().collect()
        })
    }

    /// What to send to a peer next. None if its terms have changed.
    pub fn next_batch(&self, (name, since): &PeerTermsId, sender: &mut Sender, is_due: bool) -> Option<Next> {
        self.read_peer(name, *since, |state, peer| sender.next(state, peer, is_due))
    }

    /// Takes a peer's answer to a batch. Returns whether the peer has made progress, or None if its terms have
    /// changed.
    pub fn acknowledge(
        &self,
        (name, since): &PeerTermsId,
        sender: &mut Sender,
        batch: &Arc<Batch>,
        received: &Received,
    ) -> Option<bool> {
        self.read_peer(name, *since, |state, peer| sender.on_answer(state, peer, batch, received))
    }

    /// The changes after `after` for a peer that already has everything up to `at`. None if the history no longer has
    /// them.
    pub fn batch_after(&self, peer: &Peer, after: Revision, at: Revision) -> Option<Batch> {
        self.read_peer(peer.name(), peer.since, |state, peer| sender::batch_after(state, peer, after, at)).flatten()
    }

    /// Writes a peer's messages to the log. Returns the result of each, and the position of the copy.
    pub async fn receive(
        &self,
        batch: ForeignBatch,
        deadline: Instant,
    ) -> Result<(Vec<MessageResult>, Received), Error> {
        let command = Command::Federation(FederationCommand::Receive(batch));
        match self.0.submit(command, deadline).await?.outcome {
            Outcome::Federation(outcome) => match *outcome {
                FederationOutcome::Received { results, received } => Ok((results, received)),
                other => unreachable!("unexpected outcome of a received batch: {other:?}"),
            },
            Outcome::Refused(refusal) => Err(refusal.into()),
            other => unreachable!("unexpected outcome of a received batch: {other:?}"),
        }
    }

    /// Removes some instances that other clusters no longer share.
    pub async fn sweep(&self) {
        for _ in 0..SWEEPS_MAX {
            let now = self.0.cluster_time();
            if !self.read(|state| state.is_sweep_due(now.max(state.now()))) {
                return;
            }
            let command = Command::Federation(FederationCommand::Sweep { limit: SWEEP_MAX });
            match self.0.submit(command, Instant::now() + SWEEP_TIMEOUT).await.map(|applied| applied.outcome) {
                Ok(Outcome::Federation(outcome)) if matches!(*outcome, FederationOutcome::Swept { more: true }) => {}
                Ok(_) => return,
                Err(error) => {
                    tracing::debug!(%error, "cannot remove instances that other clusters no longer share yet");
                    return;
                }
            }
        }
    }
}

fn peer_usage(state: &State, peer: Peer) -> PeerUsage {
    let (instances, bytes) = state.foreign_count(peer.name());
    PeerUsage { peer, instances, bytes }
}

//! The state that the tasks of a member share: who leads, what time it is, and how fresh this node is.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use openraft::alias::CommittedLeaderIdOf;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, RaftMetrics};
use parking_lot::{Mutex, MutexGuard};
use rollcall_registry::{ClusterTime, WallTime};
use rollcall_storage::{
    Backups, ClusterId, LogEnd, NodeId, SnapshotReceiver, StateHandle, StateMachine, TypeConfig, WeakDataDir,
};
use tokio::sync::{Notify, SetOnce};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::failure::Failure;
use crate::integrity::comparison::Comparisons;
use crate::leader::callers::Callers;
use crate::leader::clock::{ClockOptions, LeadershipClock, ReceivedClock};
use crate::leader::election::Election;
use crate::leader::link::Link;
use crate::leader::outage::Availability;
use crate::membership::autopilot;
use crate::membership::leaving::Leaving;
use crate::membership::migration::{self, Migration};
use crate::observe::backup_reports::OwnReport;
use crate::observe::contacts::LastCheck;
use crate::observe::meters::Meters;
use crate::observe::other_cluster::OtherCluster;
use crate::observe::wall_clocks::WallClocks;
use crate::options::Options;
use crate::peer::message::LeaderReport;
use crate::peer::network::{LeaderState, Network};
use crate::peer::patience::Patience;
use crate::peer::questions::Questions;
use crate::read::freshness::{FreshnessTracker, Stamps};
use crate::read::read_index::ReadIndexQueue;
use crate::write::queue::Queue;

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;
pub(crate) type Metrics = RaftMetrics<TypeConfig>;
pub(crate) type LeaderId = CommittedLeaderIdOf<TypeConfig>;

pub(crate) struct Core {
    pub options: Options,
    pub cluster: ClusterId,
    pub node_id: NodeId,
    pub dir: WeakDataDir,
    pub raft: Raft,
    pub registry: StateHandle,
    pub log_end: LogEnd,
    pub snapshots: SnapshotReceiver,
    pub backups: Backups,
    pub network: Network,
    pub election: Election,
    pub link: Link,
    pub callers: Callers,
    pub queue: Queue,
    /// Locked while the driver proposes an entry, and while leadership is transferred.
    pub proposing: tokio::sync::Mutex<()>,
    pub read_index_queue: ReadIndexQueue,
    pub stop: CancellationToken,
    pub leaving: Leaving,
    /// Cancelled when this node learns that it was removed from the cluster.
    pub removed: CancellationToken,
    /// Set when this node learns that its log is not the cluster's.
    pub quarantine: SetOnce<Failure>,
    pub comparisons: Comparisons,
    pub migration: Migration,
    /// Locked during a change of the membership, so that only one runs at a time.
    pub membership: tokio::sync::Mutex<()>,
    pub leadership_clock: Mutex<LeadershipClock<LeaderId>>,
    pub freshness: Mutex<FreshnessTracker>,
    pub availability: Mutex<Availability>,
    /// Notified while this leader must record an outage.
    pub outage_noticed: Notify,
    /// The last leader that contacted this node since its start.
    pub leader_contact: Mutex<Option<LeaderContact>>,
    pub received_clock: Mutex<Option<ReceivedClock<LeaderId>>>,
    /// The highest index that this node has ever known to be committed.
    pub committed: AtomicU64,
    /// Whether the membership has had this member's own addresses since its start.
    pub has_announced: AtomicBool,
    pub stamps: Stamps,
    /// Notified when a connection closes on which a leader sent appends.
    pub contact_lost: Notify,
    pub meters: Meters,
    pub wall_clocks: WallClocks,
    pub questions: Questions,
    pub connection_check: LastCheck,
    /// What this node, as leader, has observed of the other members.
    pub autopilot: Mutex<autopilot::PeerHistory>,
    /// What this node tells the others about backups.
    pub backup_report: OwnReport,
    pub other_cluster: OtherCluster,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderContact {
    leader: LeaderId,
    at: Instant,
}

/// This node's wall clock, for people to read, and as a minimum for its number of starts. No lease depends on it.
pub(crate) fn wall_time() -> WallTime {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallTime(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(target_os = "linux")]
fn suspended() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    let read = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
    // The boot clock is read first, so that time between the two reads does not count as suspended.
    let since_boot = read(ClockId::Boottime);
    since_boot.saturating_sub(read(ClockId::Monotonic))
}

/// Other systems do not report it.
#[cfg(not(target_os = "linux"))]
fn suspended() -> Duration {
    Duration::ZERO
}

/// The cluster clock, as this leader reads it. It exists once the leader has applied the first entry of its term.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderTime {
    pub leader: LeaderId,
    pub now: ClusterTime,
    /// The latest deadline of a lease that may expire now.
    pub expires_up_to: Option<ClusterTime>,
    /// Whether an outage has ended that the log does not have yet.
    pub is_after_outage: bool,
}

impl Core {
    pub(crate) fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow_watched().clone()
    }

    /// The leader that this node has voted for or follows. After a restart this may be an old leader that is down.
    /// This node may send it requests, but must not report it as the leader: [`Self::leadership`] does that.
    pub(crate) fn leader_to_ask(&self) -> Option<NodeId> {
        self.raft.metrics().borrow_watched().current_leader
    }

    /// The current leader and its term: this node, or one that contacted it recently and since its start.
    pub(crate) fn leadership(&self) -> Option<(u64, NodeId)> {
        let (term, leader, leads) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.current_term, metrics.current_leader?, metrics.state.is_leader())
        };
        let silence = if leads {
            // A new leader may never have been current.
            self.staleness().unwrap_or_default()
        } else {
            let contact = (*self.leader_contact.lock())?;
            (contact.leader.term == term && contact.leader.node_id == leader).then(|| contact.at.elapsed())?
        };
        (silence <= self.silence_max()).then_some((term, leader))
    }

    /// The current leader, if it leads this term. An answer that has a term must not name the leader of a later one.
    pub(crate) fn leader_of(&self, term: u64) -> Option<NodeId> {
        self.leadership().filter(|(current, _)| *current == term).map(|(_, leader)| leader)
    }

    pub(crate) fn current_leader(&self) -> Option<NodeId> {
        self.leadership().map(|(_, leader)| leader)
    }

    /// After this silence a leader no longer counts: others were elected since, or there is no quorum.
    pub(crate) fn silence_max(&self) -> Duration {
        Duration::from_millis(4 * self.options.election_timeout_ms_max)
    }

    /// The last leader that has contacted this node, and when.
    pub(crate) fn last_leader_contact(&self) -> Option<(NodeId, Instant)> {
        self.leader_contact.lock().map(|contact| (contact.leader.node_id, contact.at))
    }

    pub(crate) fn heard_within(&self, leader: LeaderId, period: Duration) -> bool {
        self.leader_contact.lock().is_some_and(|contact| contact.leader == leader && contact.at.elapsed() <= period)
    }

    pub(crate) fn note_leader_contact(&self, leader: LeaderId) {
        let before = self.leader_contact.lock().replace(LeaderContact { leader, at: Instant::now() });
        if before.is_none_or(|before| before.leader != leader) {
            self.link.new_leader.notify_one();
        }
    }

    /// The highest index that this node knows to be committed. It never goes back, although a new leader may know
    /// less than the last one.
    pub(crate) fn committed_index(&self) -> u64 {
        let committed =
            self.raft.metrics().borrow_watched().cluster_committed.as_ref().map_or(0, |log_id| log_id.index());
        let known = committed.max(self.registry.applied_index());
        self.committed.fetch_max(known, Ordering::Relaxed).max(known)
    }

    /// Whether a follower has answered this leader within this period.
    pub(crate) fn answered_within(&self, peer: NodeId, period: Duration) -> bool {
        let metrics = self.metrics();
        let acked = metrics.heartbeat.as_ref().and_then(|heartbeats| heartbeats.get(&peer)?.as_ref());
        acked.is_some_and(|acked| acked.elapsed() <= period)
    }

    pub(crate) fn patience(&self) -> Patience {
        self.options.patience()
    }

    /// How long a leader may be silent without being deposed. Its lease lasts as long.
    pub(crate) fn quorum_lease(&self) -> Duration {
        Duration::from_millis(self.options.election_timeout_ms_min)
    }

    /// Advances and reads the cluster clock. None if this node does not lead.
    pub(crate) fn leader_time(&self) -> Option<LeaderTime> {
        let (is_leader, alone) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            // Each read comes here. `voter_ids` would build a set, and a refusal of `as_leader` would copy addresses.
            let mut voters = metrics.membership_config.membership().get_joint_config().iter().flatten();
            let alone = voters.next() == Some(&self.node_id) && voters.all(|voter| *voter == self.node_id);
            (metrics.state.is_leader(), alone)
        };
        let leader = if is_leader { Some(self.raft.as_leader()) } else { None };
        let mut leadership_clock = self.leadership_clock.lock();
        let Some(Ok(leader)) = leader else {
            leadership_clock.end();
            self.network.set_leader_state(None);
            return None;
        };
        let id = leader.to_committed_leader_id();
        let at = Instant::now();
        if !leadership_clock.is_for(id) {
            self.network.set_leader_state(None);
            let applied_by = self.registry.applied().map(|applied| *applied.committed_leader_id());
            let options = ClockOptions { step_max: self.quorum_lease(), grace: self.expiry_grace() };
            let (now, received) = (self.registry.read(|state| state.now()), *self.received_clock.lock());
            if !leadership_clock.begin(id, applied_by, options, now, received, at) {
                return None;
            }
        }
        // openraft counts the answers of followers. A single voter is its own quorum.
        let acked_at = if alone {
            Some(at)
        } else {
            leader.last_quorum_acked().and_then(|acked| at.checked_sub(acked.elapsed()))
        };
        // Answers from before a suspension of the machine say nothing about the present.
        let acked_at = acked_at.filter(|acked| self.freshness().is_awake_since(*acked));
        let (now, expires_up_to) = leadership_clock.read(at, acked_at)?;
        // This node may be the next leader too, if no other leader reports a time until then.
        *self.received_clock.lock() = Some(ReceivedClock { leader: id, at, clock: now });
        let is_after_outage = acked_at.is_some_and(|acked| self.notices_outage(acked));
        // The leader has applied everything that it had acknowledged when a quorum last answered.
        let applied_index = self.registry.applied_index();
        self.network.set_leader_state(acked_at.filter(|_| !is_after_outage).map(|acked| LeaderState {
            clock: now,
            quorum_acked_at: acked,
            applied_index,
        }));
        if let Some(acked) = acked_at {
            self.freshness.lock().note(acked, applied_index, applied_index);
        }
        Some(LeaderTime {
            leader: id,
            now,
            expires_up_to: expires_up_to.filter(|_| !is_after_outage),
            is_after_outage,
        })
    }

    fn notices_outage(&self, acked_at: Instant) -> bool {
        let refuses_heartbeats = migration::is_pending(self);
        let mut availability = self.availability.lock();
        if refuses_heartbeats {
            availability.forget();
        }
        availability.forget_unless(|known| self.freshness.lock().is_awake_since(known));
        let is_after_outage = availability.note_quorum(acked_at);
        if is_after_outage {
            self.outage_noticed.notify_one();
        }
        is_after_outage
    }

    /// Whether this node leads and a quorum has answered within its lease. Without that check, a leader that is cut
    /// off would believe that it still leads.
    pub(crate) fn is_confirmed_leader(&self) -> bool {
        self.leader_time().is_some() && self.staleness().is_some_and(|staleness| staleness < self.quorum_lease())
    }

    /// How long no lease expires after a change of leader. Agents find the new leader within two elections.
    fn expiry_grace(&self) -> Duration {
        Duration::from_millis(2 * self.options.election_timeout_ms_max)
    }

    pub(crate) fn note_leader_report(&self, leader: LeaderId, report: Option<LeaderReport>) {
        let at = Instant::now();
        {
            let mut received = self.received_clock.lock();
            *received = ReceivedClock::after_append(*received, leader, report.map(|report| report.clock), at);
        }
        if let Some(report) = report {
            self.freshness().note_report(&report, &self.stamps, self.registry.applied_index());
            if let Some(acked_at) = self.stamps.quorum_moment(&report)
                && !self.link.has_given_up(leader.node_id)
            {
                self.availability.lock().confirm(acked_at);
            }
        }
    }

    /// Takes suspensions of the machine into account first.
    fn freshness(&self) -> MutexGuard<'_, FreshnessTracker> {
        let mut freshness = self.freshness.lock();
        freshness.note_suspended(suspended(), Instant::now());
        freshness
    }

    /// The maximum age of the local state. None if this node has not been current since its start, or is in quarantine.
    pub(crate) fn staleness(&self) -> Option<Duration> {
        if self.quarantine.initialized() {
            return None;
        }
        self.freshness().staleness(Instant::now(), self.registry.applied_index())
    }

    /// An estimate of cluster time, for people to read. It advances between reports of the leader, but no longer than
    /// a leader may be silent.
    pub(crate) fn cluster_time(&self) -> ClusterTime {
        let applied = self.registry.read(|state| state.now());
        let now = self.leader_time().map(|time| time.now).or_else(|| {
            let received = (*self.received_clock.lock())?;
            let since = received.at.elapsed().min(self.quorum_lease());
            Some(received.clock.plus_ms(u64::try_from(since.as_millis()).unwrap_or(0)))
        });
        now.map_or(applied, |now| now.max(applied))
    }

    pub(crate) fn peer_address(&self, node: NodeId) -> Option<String> {
        let metrics = self.raft.metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        membership.membership().get_node(&node).map(|member| self.network.address_of(node, &member.peer_address))
    }

    /// Waits until this node has applied the entry. False at the deadline.
    pub(crate) async fn wait_applied(&self, index: u64, deadline: Instant) -> bool {
        let mut applied = self.registry.subscribe();
        let reached = applied.wait_for(|applied| *applied >= index);
        matches!(tokio::time::timeout_at(deadline, reached).await, Ok(Ok(_)))
    }

    /// Waits until the leader changes, for a short time at most.
    pub(crate) async fn wait_before_retry(&self, seen_leader: Option<NodeId>) {
        const PAUSE: Duration = Duration::from_millis(20);
        let mut metrics = self.raft.server_metrics();
        let changed = async {
            while metrics.borrow_watched().current_leader == seen_leader {
                if metrics.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        let _ = tokio::time::timeout(PAUSE, changed).await;
    }
}

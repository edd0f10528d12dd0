//! Starts an election as soon as the leader's process has ended, or else when its lease has run out. openraft would
//! wait a whole election timeout after the lease.
//!
//! When a process ends, its connections close, and the other nodes notice at once. If then nothing listens at the
//! leader's address, its lease protects no leader, and this node stands for election. If an attempt fails,
//! the election timeout decides.
//!
//! Several nodes may notice at once. A second candidate would take votes away from the first. So each node asks the
//! others how far their logs reach. They stand in that order, and the node with the longest log is first.
//!
//! A wrong guess, for example because a firewall refuses connections, costs one election. It endangers nothing: votes
//! and answers of a quorum decide what a leader may do, not its lease.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use rollcall_storage::{LogId, NodeId, Vote};

use crate::core::Core;
use crate::membership;

/// A process that ends closes its sockets one by one, the last one a little later.
const PROBES_MAX: u32 = 40;
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// Timeout for asking how far another node's log reaches. The node answers from memory.
const INFO_TIMEOUT: Duration = Duration::from_millis(50);

/// How long the first candidate may take until it leads: two flushes of a slow disk, and the round trips for the
/// votes. It doubles with each attempt.
const VOTE_TIMEOUT: Duration = Duration::from_millis(200);
const VOTE_ROUND_TRIPS: u32 = 2;

/// After these attempts the election timeout decides.
const ATTEMPTS_MAX: u32 = 5;

pub(crate) async fn drive(core: Arc<Core>) {
    let watching = async {
        loop {
            core.contact_lost.notified().await;
            // Another candidate may have made openraft forget the leader.
            if let Some(leader) = core.leader_to_ask().or_else(|| Some(core.last_leader_contact()?.0)) {
                take_over(&core, leader).await;
            }
        }
    };
    core.stop.run_until_cancelled(watching).await;
}

/// Asks for pre-votes once for each silence of a leader. A leader stops sending when its lease ends, so a longer wait
/// could not save it.
pub(crate) async fn stand_when_lease_ends(core: Arc<Core>) {
    // The other voters may have heard the leader one append later, and refuse until their lease ends too.
    let silence_max =
        Duration::from_millis(core.options.election_timeout_ms_max + core.options.heartbeat_interval_ms);
    let watching = async {
        core.comparisons.first_round.cancelled().await;
        let mut handled = None;
        loop {
            let contact = core.last_leader_contact().filter(|contact| Some(*contact) != handled);
            let Some((leader, heard_at)) = contact else {
                tokio::time::sleep(silence_max).await;
                continue;
            };
            tokio::time::sleep_until(heard_at + silence_max).await;
            if core.last_leader_contact() == contact {
                handled = contact;
                ask_in_turn(&core, leader).await;
            }
        }
    };
    core.stop.run_until_cancelled(watching).await;
}

/// openraft sends no pre-vote if this node leads, or has heard a leader meanwhile.
async fn ask_in_turn(core: &Core, leader: NodeId) {
    if core.leader_to_ask() != Some(leader) {
        return;
    }
    let Some(better) = better_candidates(core, leader).await else { return };
    let timeout = core.patience().wait(VOTE_TIMEOUT, VOTE_ROUND_TRIPS);
    let is_decided = has_new_leader(core, leader, better.iter().map(|_| timeout).sum()).await;
    // A vote for a candidate makes openraft forget the leader. That election must get its time.
    if !is_decided
        && core.leader_to_ask() == Some(leader)
        && let Err(error) = core.raft.trigger().elect(true).await
    {
        tracing::debug!(%error, "cannot stand for election");
    }
}

async fn take_over(core: &Core, leader: NodeId) {
    if leader == core.node_id {
        return;
    }
    let Some(address) = core.peer_address(leader) else { return };
    for probe in 0.. {
        if core.network.is_gone(&address).await {
            break;
        }
        if probe == PROBES_MAX {
            return;
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    tracing::info!(leader, address, "the leader's process has ended");
    for attempt in 0..ATTEMPTS_MAX {
        let timeout = core.patience().wait(VOTE_TIMEOUT, VOTE_ROUND_TRIPS) * (1 << attempt);
        let Some(better) = better_candidates(core, leader).await else { return };
        if has_new_leader(core, leader, better.iter().map(|_| timeout).sum()).await {
            return;
        }
        let vote = core.raft.metrics().borrow_watched().vote;
        let has_longest_log = better.iter().all(|last| *last <= core.log_end.last());
        // A new candidacy would discard the votes that slow disks are still writing. A pre-vote does not.
        let is_open = ![leader, core.node_id].contains(&vote.leader_id.node_id)
            || !core.election.vote_requests.is_idle()
            || core.election.check_decided().is_err();
        if has_longest_log && !is_open && !core.link.calls_fail() {
            stand(core, vote).await;
        } else if core.raft.trigger().elect(true).await.is_err() {
            return;
        }
        if has_new_leader(core, leader, timeout).await {
            return;
        }
    }
}

/// Stands as if the leader had asked for this election. The voters then ignore its lease. Does nothing if this node's
/// vote is no longer `vote`.
pub(crate) async fn stand(core: &Core, vote: Vote) {
    if let Err(error) = core.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, core.node_id, None)).await {
        tracing::debug!(%error, "cannot stand for election");
    }
}

/// The last entries of the voters that should stand before this node: those that answer and have a longer log. Among
/// equal logs, the lower id is first. None if this node has no vote.
async fn better_candidates(core: &Core, leader: NodeId) -> Option<Vec<Option<LogId>>> {
    let membership = core.metrics().membership_config.membership().clone();
    if !membership.voter_ids().any(|id| id == core.node_id) {
        return None;
    }
    let others = membership.voter_ids().filter(|id| *id != core.node_id && *id != leader);
    let others = others.filter_map(|id| Some((id, membership.get_node(&id)?)));
    let timeout = core.patience().wait(INFO_TIMEOUT, 1);
    let asked = others.map(|(id, member)| membership::ask_info(core, id, member, timeout));
    let others = join_all(asked).await;
    let own = (core.log_end.last(), Reverse(core.node_id));
    let further = others.iter().flatten().filter(|info| (info.last_log_id, Reverse(info.node_id)) > own);
    Some(further.map(|info| info.last_log_id).collect())
}

/// Waits for a new leader. Returns whether one was elected in time.
async fn has_new_leader(core: &Core, gone: NodeId, within: Duration) -> bool {
    let mut server = core.raft.server_metrics();
    let decided = async {
        while server.borrow_watched().current_leader.is_none_or(|now| now == gone) {
            if server.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    };
    tokio::time::timeout(within, decided).await.is_ok()
}

//! Transfers leadership at an operator's request, or because the leader is about to stop.
//!
//! The leader first brings its successor up to date, and accepts writes meanwhile. Then it holds writes back until the
//! successor leads, for at most one election timeout. If the successor has not taken over by then, the leader continues
//! (Raft dissertation, 3.10). The transfer of openraft refuses writes from its beginning, even if the successor lacks
//! many entries. Only an election ends it.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use rollcall_storage::NodeId;
use tokio::time::{Instant, timeout_at};

use crate::core::Core;
use crate::leader::hanging_disk;
use crate::membership::info_timeout;
use crate::membership::operate::{acknowledged, index, lag, nodes, voters};
use crate::membership::operation::{Objection, OperateError, OperationOptions, OperationReport, refused};
use crate::membership::quorum::majority;
use crate::peer::message::InfoResponse;
use crate::peer::raft_message::{TransferRequest, TransferResponse};
use crate::peer::{PeerRoute, probe};

/// How long a leader that stops waits until its successor is up to date. It avoids one that is far behind.
const SHUTDOWN_TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
const SHUTDOWN_TRANSFER_ROUND_TRIPS: u32 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferOutcome {
    /// Another node leads.
    Done,
    /// The successor was not up to date in time, so the leader tried nothing. `lag` is the number of entries that it
    /// lacked, if known.
    Behind { lag: Option<u64> },
    /// The successor did not take over, and this node continues to lead.
    NotTakenOver,
}

/// The voters other than this node that answer, those with the longest log first.
fn candidates(core: &Core, voters: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let metrics = core.metrics();
    let answering =
        voters.iter().filter(|id| **id != core.node_id && core.answered_within(**id, core.quorum_lease()));
    let by_log: BTreeSet<_> = answering.filter_map(|id| Some((acknowledged(&metrics, *id)?, *id))).collect();
    by_log.into_iter().rev().map(|(_, id)| id).collect()
}

/// Why writes would not pass between this node and that leader.
async fn link_fault(core: &Core, successor: NodeId) -> Option<String> {
    match probe::ask(core, successor, 2 * info_timeout(core)).await {
        Ok(answer) => answer?.calls_fail.then(|| format!("node {successor} cannot call node {}", core.node_id)),
        Err(lost) => Some(lost.to_string()),
    }
}

/// The first candidate with a sound link. If there is none, the fault may be this node's, so the first of all.
pub(crate) async fn best_successor(core: &Core, voters: &BTreeSet<NodeId>) -> Option<NodeId> {
    let candidates = candidates(core, voters);
    for id in &candidates {
        if link_fault(core, *id).await.is_none() {
            return Some(*id);
        }
    }
    candidates.first().copied()
}

/// Transfers leadership to a voter, so that clients wait for a few round trips instead of an election. `deadline`
/// limits the time for bringing the voter up to date.
pub(crate) async fn transfer_to(core: &Core, successor: NodeId, deadline: Instant) -> TransferOutcome {
    let outcome = if bring_up_to_date(core, successor, deadline).await {
        elect(core, successor).await
    } else {
        TransferOutcome::Behind { lag: lag(&core.metrics(), successor) }
    };
    match outcome {
        TransferOutcome::Done => tracing::info!(successor, "transferred leadership"),
        TransferOutcome::Behind { lag } => {
            tracing::info!(successor, lag, "the successor is not up to date; this node continues to lead")
        }
        TransferOutcome::NotTakenOver => {
            tracing::info!(successor, "the successor did not take over; this node continues to lead")
        }
    }
    outcome
}

/// Waits until the successor lacks only entries that are on their way. That is so if it acknowledges the end of this
/// log within a small part of an election timeout.
async fn bring_up_to_date(core: &Core, successor: NodeId, deadline: Instant) -> bool {
    let round_max = core.quorum_lease() / 4;
    // If the successor was down, openraft contacts it less and less often.
    if core.raft.trigger().reset_backoff([successor]).await.is_err() {
        return false;
    }
    loop {
        let (begun, last) = (Instant::now(), core.metrics().last_log_index.unwrap_or(0));
        if !has_reached(core, successor, last, deadline).await {
            return false;
        }
        if begun.elapsed() <= round_max {
            return true;
        }
    }
}

/// Waits until a follower has acknowledged this index. False if this node stops leading, or at the deadline.
async fn has_reached(core: &Core, follower: NodeId, index: u64, deadline: Instant) -> bool {
    let mut metrics = core.raft.metrics();
    loop {
        {
            let metrics = metrics.borrow_and_update();
            if !metrics.state.is_leader() {
                return false;
            }
            if acknowledged(&metrics, follower).is_some_and(|acknowledged| acknowledged >= index) {
                return true;
            }
        }
        if !matches!(timeout_at(deadline, metrics.changed()).await, Ok(Ok(()))) {
            return false;
        }
    }
}

/// Holds writes back and makes the successor, which is up to date, stand for election.
async fn elect(core: &Core, successor: NodeId) -> TransferOutcome {
    let until = Instant::now() + Duration::from_millis(core.options.election_timeout_ms_max);
    let Ok(_held_back) = timeout_at(until, core.proposing.lock()).await else { return TransferOutcome::NotTakenOver };
    let last = core.log_end.last();
    let Some(address) = core.peer_address(successor) else { return TransferOutcome::NotTakenOver };
    if !has_reached(core, successor, last.map_or(0, |last| last.index()), until).await {
        return TransferOutcome::NotTakenOver;
    }
    // The voters ignore this leader's lease in an election that it has asked for.
    let stand = TransferRequest { leader: core.metrics().vote, successor, last_log_id: last };
    let timeout = until.saturating_duration_since(Instant::now());
    let response = core.network.call(successor, &address, PeerRoute::TransferLeader, stand, timeout);
    let response: Result<TransferResponse, _> = response.await;
    if !matches!(response, Ok(Ok(()))) {
        tracing::debug!(?response, successor, "the successor did not stand for election");
        return TransferOutcome::NotTakenOver;
    }
    let mut server = core.raft.server_metrics();
    let taken = async {
        while server.borrow_watched().current_leader.is_none_or(|leader| leader == core.node_id) {
            if server.changed().await.is_err() {
                return;
            }
        }
    };
    if timeout_at(until, taken).await.is_ok() || says_it_leads(core, successor, &address).await {
        TransferOutcome::Done
    } else {
        TransferOutcome::NotTakenOver
    }
}

/// A node whose disk hangs cannot store its vote, and so never learns of the next leader by itself.
async fn says_it_leads(core: &Core, successor: NodeId, address: &str) -> bool {
    let asked = core.network.call::<_, InfoResponse>(successor, address, PeerRoute::Info, (), info_timeout(core));
    hanging_disk::find(core).is_some() && asked.await.is_ok_and(|info| info.autopilot.is_some())
}

/// Waits until `find` returns a node. A new leader has not heard from its followers yet, but does so within an election
/// timeout.
async fn wait_for_answers(core: &Core, deadline: Instant, find: impl Fn() -> Option<NodeId>) -> Option<NodeId> {
    let until = deadline.min(Instant::now() + core.quorum_lease());
    let mut metrics = core.raft.metrics();
    loop {
        if let Some(found) = find() {
            return Some(found);
        }
        if !matches!(timeout_at(until, metrics.changed()).await, Ok(Ok(()))) {
            return None;
        }
    }
}

/// Lets the writes through that were held back, before the next attempt. Waits as long as they were held back.
pub(crate) async fn pause_before_retry(core: &Core) {
    tokio::time::sleep(Duration::from_millis(core.options.election_timeout_ms_max)).await;
}

/// Handles an operator's request on the leader.
pub(crate) async fn run(
    core: &Core,
    to: Option<NodeId>,
    options: OperationOptions,
    deadline: Instant,
) -> Result<OperationReport, OperateError> {
    let metrics = core.metrics();
    let (nodes, voters) = (nodes(&metrics), voters(&metrics));
    let report = |leader_id| OperationReport {
        node_id: Some(leader_id),
        leader_id,
        membership_index: index(&metrics),
        voters: voters.clone(),
        learners: nodes.keys().filter(|id| !voters.contains(id)).copied().collect(),
        newcomer: None,
        quorum_before: majority(voters.len()),
        quorum: majority(voters.len()),
        warnings: Vec::new(),
    };
    let successor = match to {
        Some(to) if to == core.node_id => return Ok(report(to)),
        Some(node_id) if !nodes.contains_key(&node_id) => return Err(OperateError::NoSuchNode { node_id }),
        Some(to) if !voters.contains(&to) => {
            let reason = format!("node {to} is a learner; promote it before it can lead");
            return Err(refused(Objection::NotAVoter, reason));
        }
        Some(to) => {
            let answered = || core.answered_within(to, core.quorum_lease()).then_some(to);
            wait_for_answers(core, deadline, answered)
                .await
                .ok_or_else(|| refused(Objection::NodeUnreachable, format!("node {to} does not answer")))?;
            if let Some(fault) = link_fault(core, to).await {
                return Err(refused(Objection::NodeUnreachable, format!("node {to} could not lead: {fault}")));
            }
            to
        }
        None => {
            wait_for_answers(core, deadline, || candidates(core, &voters).pop()).await;
            best_successor(core, &voters).await.ok_or_else(|| {
                refused(Objection::NodeUnreachable, "no other voter answers that could take over the lead")
            })?
        }
    };
    if options.dry_run {
        return Ok(report(successor));
    }
    match transfer_to(core, successor, deadline).await {
        // openraft's metrics may still name this node.
        TransferOutcome::Done => {
            Ok(report(core.leader_to_ask().filter(|leader| *leader != core.node_id).unwrap_or(successor)))
        }
        TransferOutcome::Behind { lag } => Err(successor_behind(successor, lag)),
        TransferOutcome::NotTakenOver => Err(OperateError::Unknown { shortage: None }),
    }
}

/// The error for a successor that was not up to date in time. The leader is unchanged.
pub(crate) fn successor_behind(successor: NodeId, lag: Option<u64>) -> OperateError {
    let lack = lag.map_or("has acknowledged no entry yet".to_owned(), |lag| format!("is {lag} entries behind"));
    let reason =
        format!("node {successor} {lack}, and was not up to date in time to take over the lead; try again later");
    refused(Objection::NotCaughtUp, reason)
}

/// Transfers leadership, if this node leads, to the follower with the longest log.
pub(crate) async fn before_shutdown(core: &Core) {
    let deadline = Instant::now() + core.patience().wait(SHUTDOWN_TRANSFER_TIMEOUT, SHUTDOWN_TRANSFER_ROUND_TRIPS);
    // A change of the membership would add entries that the successor lacks.
    let _one_at_a_time = timeout_at(deadline, core.membership.lock()).await;
    let metrics = core.metrics();
    if !metrics.state.is_leader() {
        return;
    }
    let voters = metrics.membership_config.membership().voter_ids().collect();
    if let Some(successor) = best_successor(core, &voters).await {
        transfer_to(core, successor, deadline).await;
    }
}

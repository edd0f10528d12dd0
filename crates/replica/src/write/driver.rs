//! Takes batches from the queue and brings them into the log. A leader makes one entry of each batch, and a follower
//! sends the batch to the leader in one request. Without a leader, the batch waits.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::FusedFuture;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::AppendEntriesRequest;
use rollcall_registry::{BatchId, Command, Proposal, TenancyCommand};
use rollcall_storage::{LogId, NodeId, NodeLog, Payload, StoreFailure, Stores, Vote};
use tokio::time::Instant;
use tracing::Instrument;

use crate::core::{Core, LeaderTime, wall_time};
use crate::membership::migration;
use crate::membership::upgrade::cluster_feature_level;
use crate::observe::trace;
use crate::peer::message::{ProposeRequest, ProposeResponse};
use crate::peer::{PeerRoute, SentFlag};
use crate::write::in_flight_batch::{AfterAttempt, AttemptResult, BatchStep, InFlightBatch};
use crate::write::merged::Commands;
use crate::write::queue::{
    Answer, BatchTimings, GROUP_COMMIT_MIN, PreviousBatch, QueueReceiver, QueuedRequest, count_merged,
};

/// How long a follower waits for the leader's answer to a batch. No client has a longer deadline.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(60);

/// Counts the starts of this node's process. The state machine needs the number to order the batches of different
/// processes. A restored directory has not counted the starts in the backup, so the state's count is the minimum.
/// So is the wall clock: an old copy of the disk would repeat a number, and its batches would count as applied. Blocks.
pub(crate) fn count_start<L: NodeLog>(opened: &Stores<L>, node_id: NodeId) -> Result<u64, StoreFailure> {
    let least = opened.state.read(|state| state.last_start(node_id));
    opened.log.count_start(least.max(wall_time().0))
}

/// `start` is the result of [`count_start`].
pub(crate) async fn drive(core: Arc<Core>, mut waiting: QueueReceiver, start: u64) {
    let mut origin = BatchId { node: core.node_id, start, batch: 0 };
    let mut previous = PreviousBatch { clients: 0, took: Duration::ZERO, answered_at: Instant::now() };
    loop {
        let batch = tokio::select! {
            () = core.stop.cancelled() => break,
            batch = waiting.next_batch(previous) => batch,
        };
        let Some(batch) = batch else { break };
        origin.batch += 1;
        let clients = batch.iter().map(|request| request.clients).sum::<usize>();
        let has_expiry = batch.iter().any(|queued| queued.request.has_expiry());
        let started = Instant::now();
        let span = trace::batch_span(core.options.trace, &batch, origin.batch);
        tokio::select! {
            () = core.stop.cancelled() => break,
            () = submit(&core, batch, origin).instrument(span) => {}
        }
        previous = PreviousBatch { clients, took: started.elapsed(), answered_at: Instant::now() };
        if has_expiry {
            // While more leases are due, this lets the next expiry join the next entry. Otherwise it would miss every
            // second one, because other writes wait already.
            tokio::task::yield_now().await;
        }
    }
    waiting.close();
}

/// A batch that was taken from the queue.
#[derive(Clone, Copy)]
struct BatchStart {
    batch: u64,
    dequeued_at: Instant,
}

impl BatchStart {
    fn committed(self) -> BatchTimings {
        BatchTimings { batch: self.batch, dequeued_at: self.dequeued_at, committed_at: Instant::now() }
    }
}

async fn submit(core: &Arc<Core>, batch: Vec<QueuedRequest>, origin: BatchId) {
    let mut in_flight = InFlightBatch::new(batch, origin);
    let started = BatchStart { batch: origin.batch, dequeued_at: Instant::now() };
    loop {
        let (seen_leader, attempt) = {
            // Waits during a transfer of leadership.
            let proposing = core.proposing.lock().await;
            let (seen_leader, time) = (core.leader_to_ask(), core.leader_time());
            let attempt = match (in_flight.step(core.node_id, time.is_some(), seen_leader), time) {
                (BatchStep::Finished, _) => return,
                (BatchStep::Propose(commands), Some(time)) => Some(propose(core, time, commands, started).await),
                (BatchStep::Forward(leader, commands), _) => {
                    drop(proposing);
                    Some(forward(core, leader, commands, started).await)
                }
                (BatchStep::Propose(_) | BatchStep::Wait, _) => None,
            };
            (seen_leader, attempt)
        };
        match attempt.map(|attempt| in_flight.on_result(attempt)) {
            Some(AfterAttempt::Finished) => return,
            Some(AfterAttempt::Deliver(delivery)) if core.registry.applied_index() >= delivery.index() => {
                return delivery.deliver();
            }
            Some(AfterAttempt::Deliver(delivery)) => {
                // The leader has applied the entry, but this node has not yet. The next batch does not wait for that.
                let core = core.clone();
                tokio::spawn(async move {
                    // Runs beside the wait: it ends only after a flush here, which the client does not need.
                    let mut learning = pin!(learn_committed(&core, delivery.log_id()).fuse());
                    let applied = core.wait_applied(delivery.index(), Instant::now() + FORWARD_TIMEOUT);
                    let mut applied = pin!(applied);
                    loop {
                        tokio::select! {
                            biased;
                            () = core.stop.cancelled() => break,
                            () = &mut learning, if !learning.is_terminated() => {}
                            _ = &mut applied => break,
                        }
                    }
                    delivery.deliver();
                });
                return;
            }
            Some(AfterAttempt::Retry) | None => core.wait_before_retry(seen_leader).await,
        }
    }
}

/// The number of commands that clients sent: merged renewals count one by one.
fn count_commands((commands, once): &Commands) -> usize {
    commands.iter().chain(once.iter().flat_map(|once| &once.commands)).map(count_merged).sum()
}

/// The commands that switch to the rules of the cluster's feature level, if the state lacks those rules.
fn due_adoptions(core: &Core) -> Vec<Command> {
    let (has_check_rules, has_tenant_rules) =
        core.registry.read(|state| (state.has_check_rules(), state.has_tenant_rules()));
    let adopts_check_rules = !has_check_rules && !migration::is_pending(core);
    let of_tenants = Command::Tenancy(TenancyCommand::AdoptRules);
    let adopts_tenant_rules = !has_tenant_rules && of_tenants.feature_level() <= cluster_feature_level(core);
    let of_checks = adopts_check_rules.then_some(Command::AdoptCheckRules);
    of_checks.into_iter().chain(adopts_tenant_rules.then_some(of_tenants)).collect()
}

async fn propose(core: &Core, time: LeaderTime, commands: Commands, started: BatchStart) -> AttemptResult {
    let (meters, proposed_at) = (&core.meters, Instant::now());
    let size = count_commands(&commands);
    core.network.set_busy(size >= GROUP_COMMIT_MIN);
    let (mut commands, once) = commands;
    // They go first in the same entry, so no new write meets the former rules.
    let adoptions = due_adoptions(core);
    let adoptions_len = adoptions.len();
    commands.splice(0..0, adoptions);
    let payload = Payload::new(Proposal { stamp: time.now, wall: wall_time(), commands, once });
    let (responder, answer) = ProgressResponder::complete_only();
    // The entry has a timestamp of this leader's clock, so it must not enter the log under another leader.
    if core.raft.write(payload).with_leader(time.leader).responder(responder).await.is_err() {
        return AttemptResult::NotProposed;
    }
    core.availability.lock().set_proposed_at(Some(proposed_at));
    let answer = answer.await;
    core.availability.lock().set_proposed_at(None);
    match answer {
        Ok(Ok(applied)) => {
            let (log_id, timings) = (applied.log_id, started.committed());
            meters.entry_commands.observe(size as u64);
            meters.commit.observe_duration(timings.committed_at - proposed_at);
            AttemptResult::Done(Answer {
                outcomes: applied.response().outcomes[adoptions_len..].to_vec(),
                revision: applied.response().revision,
                log_id,
                timings,
            })
        }
        Ok(Err(ClientWriteError::ForwardToLeader(_))) => AttemptResult::NotProposed,
        Ok(Err(_)) | Err(_) => AttemptResult::Unknown,
    }
}

async fn forward(core: &Core, leader: NodeId, commands: Commands, started: BatchStart) -> AttemptResult {
    let span = trace::forward_span(core.options.trace, leader);
    forward_traced(core, leader, commands, started).instrument(span).await
}

async fn forward_traced(
    core: &Core,
    leader: NodeId,
    (commands, once): Commands,
    started: BatchStart,
) -> AttemptResult {
    let Some(address) = core.peer_address(leader) else { return AttemptResult::NotProposed };
    let (batch, trace) = (started.batch, trace::current_context(core.options.trace));
    tracing::debug!(batch, leader, "forwarding a batch");
    let (request, sent) = (ProposeRequest { commands, once, batch, trace }, SentFlag::default());
    let sent_at = Instant::now();
    let answered =
        core.network.call_tracked(leader, &address, PeerRoute::Propose, request, FORWARD_TIMEOUT, sent.clone());
    let answer = tokio::select! {
        answer = answered => answer,
        // A deposed leader may never answer. Its log no longer decides about the batch.
        () = leader_changed(core, leader) => {
            return if sent.get() { AttemptResult::Unknown } else { AttemptResult::NotProposed };
        }
    };
    match answer {
        Ok(response) => {
            if matches!(response, ProposeResponse::Applied { .. }) {
                core.meters.forward.observe_duration(sent_at.elapsed());
            }
            AttemptResult::from_response(response, || started.committed())
        }
        Err(error) => {
            tracing::debug!(%error, leader, "a batch did not reach the leader");
            if error.was_not_sent() { AttemptResult::NotProposed } else { AttemptResult::Unknown }
        }
    }
}

/// Tells openraft that the entry is committed. The leader's answer implies it. A busy leader would report the commit
/// only with its next entry (`network::skip_commit_only_appends`).
async fn learn_committed(core: &Core, log_id: LogId) {
    let leader = log_id.committed_leader_id();
    let append = AppendEntriesRequest {
        vote: Vote::new_committed(leader.term, leader.node_id),
        prev_log_id: Some(log_id),
        entries: Vec::new(),
        leader_commit: Some(log_id),
    };
    // An error does no harm: the leader's own appends follow.
    if let Err(error) = core.raft.append_entries(append).await {
        tracing::debug!(%error, "cannot take over the commit index from the leader's answer");
    }
}

async fn leader_changed(core: &Core, leader: NodeId) {
    loop {
        core.wait_before_retry(Some(leader)).await;
        if core.leader_to_ask() != Some(leader) {
            return;
        }
    }
}

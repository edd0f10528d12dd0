//! The members of the cluster: changes that the leader makes on its own, and the status of all members.
//!
//! Read in this order: `start`, `founding`, `pending`, `presence`, `membership_lock`, `admission`, `node_ids`,
//! `join_secret`, `announce`, `names`, `autopilot`, `operation`, `operate`, `change_text`, `quorum`, `succession`,
//! `vetting`, `upgrade`, `migration`.

pub(crate) mod admission;
pub(crate) mod announce;
pub(crate) mod autopilot;
pub(crate) mod change_text;
pub(crate) mod founding;
pub(crate) mod join_secret;
pub(crate) mod leaving;
pub(crate) mod membership_lock;
pub(crate) mod migration;
pub(crate) mod names;
pub(crate) mod node_ids;
pub(crate) mod operate;
pub(crate) mod operation;
pub(crate) mod pending;
pub(crate) mod presence;
pub(crate) mod quorum;
pub(crate) mod start;
pub(crate) mod succession;
pub(crate) mod upgrade;
pub(crate) mod vetting;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::error::Fatal;
use openraft::{ChangeMembers, Membership};
use rollcall_registry::{ClusterTime, Epoch, FeatureLevel, Revision};
use rollcall_storage::{Member, NodeId, TypeConfig};
use tokio::time::{Instant, MissedTickBehavior};

use crate::core::{Core, Raft, wall_time};
use crate::integrity::comparison;
use crate::leader::transfer::TransferOutcome;
use crate::leader::{hanging_disk, transfer};
use crate::membership::autopilot::AutopilotReport;
use crate::membership::upgrade::cluster_feature_level;
use crate::membership::vetting::Vetting;
use crate::peer::PeerRoute;
use crate::peer::message::{IdentifyResponse, InfoResponse, MembershipQueryResponse};
use crate::read::read_index;

/// A new node becomes a voter in two steps, and each waits for the next tick.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);

/// A learner that lacks at most this many entries has caught up. As a voter it would not delay commits for long.
pub(crate) const LAG_ENTRIES_MAX: u64 = 100;

/// How often a node that hears from no leader asks whether it is still a member.
const MEMBERSHIP_QUERY_INTERVAL: Duration = Duration::from_secs(1);

/// A member that does not answer within this time counts as unreachable.
const INFO_TIMEOUT: Duration = Duration::from_millis(500);

/// Connecting takes most of them.
const INFO_ROUND_TRIPS: u32 = 6;

/// Returns the membership when the node starts. It waits until openraft's metrics have it, because a node without a
/// membership takes the feature level of its program for the cluster's.
pub(crate) async fn at_start(raft: &Raft) -> Result<Membership<NodeId, Member>, Fatal<TypeConfig>> {
    membership_lock::wait_for_metrics(raft).await?;
    Ok(raft.metrics().borrow_watched().membership_config.membership().clone())
}

/// Runs on the leader. Promotes learners that have caught up, and completes changes that an earlier leader began. If
/// there is nothing to do, [`autopilot`] may remove an unreachable member.
pub(crate) async fn drive(core: Arc<Core>) {
    let mut ticks = tokio::time::interval(CHANGE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut vetting = Vetting::default();
    loop {
        let vetted = tokio::select! {
            () = core.stop.cancelled() => return,
            _ = ticks.tick() => None,
            Some(learner) = vetting.next_passed() => Some(learner),
        };
        autopilot::observe_peers(&core);
        if next_change(&core, &mut vetting, vetted).is_none() {
            tokio::select! {
                () = core.stop.cancelled() => return,
                () = autopilot::remove_unreachable(&core) => {}
            }
            continue;
        }
        let lock = tokio::select! {
            () = core.stop.cancelled() => return,
            lock = membership_lock::as_leader(&core) => lock,
        };
        let Some(_one_at_a_time) = lock else { continue };
        // The change may have been made while this task waited for the lock.
        let Some(change) = next_change(&core, &mut vetting, vetted) else { continue };
        tokio::select! {
            () = core.stop.cancelled() => return,
            () = execute(&core, change) => {}
        }
    }
}

enum PendingChange {
    /// The second step of a change of voters.
    Complete,
    Promote(NodeId),
    Replace {
        predecessor: NodeId,
        successor: NodeId,
    },
}

/// `vetted` has just passed its check. Other learners that are ready for a vote get theirs now.
fn next_change<'a>(core: &'a Core, vetting: &mut Vetting<'a>, vetted: Option<NodeId>) -> Option<PendingChange> {
    let metrics = &core.metrics();
    metrics.replication.as_ref()?;
    let membership = metrics.membership_config.membership();
    if metrics.membership_config != metrics.committed_membership_config {
        return None;
    }
    if membership.get_joint_config().len() > 1 {
        return Some(PendingChange::Complete);
    }
    let voters = operate::voters(metrics);
    let is_ready = |id: NodeId| {
        // An old acknowledgement does not prove that the node is still there.
        let answers = || id == core.node_id || core.answered_within(id, core.quorum_lease());
        let caught_up = || operate::lag(metrics, id).is_some_and(|lag| lag <= LAG_ENTRIES_MAX);
        (voters.contains(&id) || (caught_up() && autopilot::is_stable(core, id))) && answers()
    };
    let mut waiting = membership.nodes().filter(|(_, member)| !member.learner);
    waiting.find_map(|(&id, member)| {
        // The member to replace may have been removed already.
        let predecessor = member.replaces.filter(|gone| membership.get_node(gone).is_some());
        let change = match predecessor {
            // A single voter can transfer leadership only after its successor has a vote.
            Some(predecessor) if voters != BTreeSet::from([predecessor]) => {
                PendingChange::Replace { predecessor, successor: id }
            }
            _ if voters.contains(&id) => return None,
            _ => PendingChange::Promote(id),
        };
        if !is_ready(id) {
            return None;
        }
        if voters.contains(&id) || vetted == Some(id) {
            return Some(change);
        }
        // It can call only the voters that it knows.
        if operate::acknowledged(metrics, id) >= Some(operate::index(metrics)) {
            vetting.start(core, id);
        }
        None
    })
}

/// The voter that the change in progress removes.
fn removed_voter(membership: &Membership<NodeId, Member>) -> Option<(NodeId, Member)> {
    let sets = membership.get_joint_config();
    let id = *sets.first()?.difference(sets.last()?).next()?;
    Some((id, membership.get_node(&id)?.clone()))
}

async fn execute(core: &Core, change: PendingChange) {
    // The next tick retries a change that fails.
    let (change, retain, removed_node) = match change {
        PendingChange::Complete => {
            let metrics = core.metrics();
            let membership = metrics.membership_config.membership();
            let removed_voter = removed_voter(membership);
            let remaining = membership.get_joint_config().last().cloned().unwrap_or_default();
            if !remaining.contains(&core.node_id) && hand_over_to_remaining(core, &remaining).await {
                return;
            }
            // A voter that remains as a learner was marked as one in the first step.
            let keep_removed = removed_voter.as_ref().is_none_or(|(_, member)| member.learner);
            (ChangeMembers::AddVoterIds(BTreeSet::new()), keep_removed, removed_voter.filter(|_| !keep_removed))
        }
        PendingChange::Promote(id) => (ChangeMembers::AddVoterIds(BTreeSet::from([id])), true, None),
        PendingChange::Replace { predecessor, successor } => {
            let metrics = core.metrics();
            let membership = metrics.membership_config.membership();
            let (Some(gone), Some(member)) = (membership.get_node(&predecessor), membership.get_node(&successor))
            else {
                return;
            };
            let mut voters: BTreeSet<NodeId> = membership.voter_ids().collect();
            let voted = voters.remove(&predecessor);
            if predecessor == core.node_id {
                hand_over_to_remaining(core, &voters).await;
                return;
            }
            if core.answered_within(predecessor, core.quorum_lease()) {
                leaving::give_notice(core, predecessor, gone, operate::change_deadline(core)).await;
                // The successor may have failed meanwhile.
                if successor != core.node_id && !core.answered_within(successor, core.quorum_lease()) {
                    return;
                }
            }
            // The successor takes over the role, but a voter never loses its vote this way.
            let learner = gone.learner && !voted && !voters.contains(&successor);
            let member = Member { replaces: None, learner, ..member.clone() };
            let set = ChangeMembers::SetNodes(BTreeMap::from([(successor, member)]));
            let change = if voted {
                voters.insert(successor);
                ChangeMembers::ReplaceAllVoters(voters)
            } else {
                ChangeMembers::RemoveNodes(BTreeSet::from([predecessor]))
            };
            let changes = vec![set, change];
            (ChangeMembers::Batch(changes), false, Some((predecessor, gone.clone())))
        }
    };
    if operate::commit(core, change, retain, operate::change_deadline(core)).await.is_ok()
        && let Some((id, member)) = removed_node
    {
        operate::notify_removed(core, id, &member).await;
    }
}

/// Transfers leadership to one of the remaining voters. The next leader then completes the change. Returns whether
/// there is one.
async fn hand_over_to_remaining(core: &Core, remaining: &BTreeSet<NodeId>) -> bool {
    let Some(next) = transfer::best_successor(core, remaining).await else { return false };
    match transfer::transfer_to(core, next, operate::change_deadline(core)).await {
        TransferOutcome::Done => true,
        TransferOutcome::Behind { .. } => false,
        TransferOutcome::NotTakenOver => {
            transfer::pause_before_retry(core).await;
            false
        }
    }
}

/// Asks other nodes whether this node is still a member, after it has heard from no leader for long.
pub(crate) async fn detect_removal(core: Arc<Core>) {
    let silence_max = core.silence_max();
    let mut ticks = tokio::time::interval(MEMBERSHIP_QUERY_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut led_at = Instant::now();
    let mut staleness_before = None;
    loop {
        tokio::select! {
            () = core.stop.cancelled() => return,
            _ = ticks.tick() => {}
        }
        let staleness = core.staleness();
        if staleness.is_some_and(|staleness| staleness < silence_max) || staleness < staleness_before {
            led_at = Instant::now();
        }
        staleness_before = staleness;
        if led_at.elapsed() < silence_max {
            continue;
        }
        let membership = core.metrics().membership_config.membership().clone();
        let others = membership.nodes().filter(|(id, _)| **id != core.node_id);
        let mut known: BTreeMap<_, _> = others.map(|(id, member)| (*id, member.peer_address.clone())).collect();
        known.extend(crate::membership::start::members_to_join(&core).await);
        let answers = query_membership(&core, &known).await;
        // The leader may have joined after this node last heard from the cluster.
        let led_by = |answer: &MembershipQueryResponse| match answer {
            MembershipQueryResponse::AskLeader { node_id, peer_address } => Some((*node_id, peer_address.clone())),
            MembershipQueryResponse::Member
            | MembershipQueryResponse::Removed
            | MembershipQueryResponse::NotKnown => None,
        };
        let leaders = answers.iter().filter_map(led_by).filter(|(id, _)| !known.contains_key(id)).collect();
        let of_leaders = query_membership(&core, &leaders).await;
        if answers.iter().chain(&of_leaders).any(|answer| matches!(answer, MembershipQueryResponse::Removed)) {
            // A removed node gets no appends. It must not give up its directory if the cluster lacks its writes.
            join_all(known.iter().chain(&leaders).map(|(id, address)| comparison::compare(&core, *id, address)))
                .await;
            core.removed.cancel();
            return;
        }
    }
}

/// Asks these nodes, at their peer addresses, whether this node is still a member.
async fn query_membership(core: &Core, nodes: &BTreeMap<NodeId, String>) -> Vec<MembershipQueryResponse> {
    let timeout = info_timeout(core);
    let asked =
        nodes.iter().map(|(id, address)| core.network.call(*id, address, PeerRoute::MembershipQuery, (), timeout));
    join_all(asked).await.into_iter().filter_map(Result::ok).collect()
}

/// Answers whether a node is a member, as far as this node knows.
pub(crate) async fn answer_membership_query(core: &Core, node: NodeId) -> MembershipQueryResponse {
    let metrics = core.metrics();
    let membership = metrics.committed_membership_config.membership();
    let leads = core.is_confirmed_leader();
    match membership.get_node(&node) {
        Some(_) => MembershipQueryResponse::Member,
        // A node gets its id after it was added to the membership. So an unknown id belongs to a removed node.
        None if leads && operate::is_settled(&metrics) => match read_index::local_index(core).await {
            Some(_) => MembershipQueryResponse::Removed,
            // A leader that wakes from a suspension may have been deposed, and does not know later members.
            None => MembershipQueryResponse::NotKnown,
        },
        None => {
            let leader = core.current_leader().filter(|leader| *leader != core.node_id);
            let led_by = leader.and_then(|node_id| Some((node_id, core.peer_address(node_id)?)));
            led_by.map_or(MembershipQueryResponse::NotKnown, |(node_id, peer_address)| {
                MembershipQueryResponse::AskLeader { node_id, peer_address }
            })
        }
    }
}

pub(crate) fn identify(core: &Core) -> IdentifyResponse {
    IdentifyResponse {
        identity: Some((core.cluster, core.node_id)),
        api_address: core.options.api_address.clone(),
        learner: core.options.learner,
        feature_level: core.options.feature_level,
    }
}

/// The cluster as one node sees it.
#[derive(Clone, Debug)]
pub struct ClusterStatus {
    pub cluster_id: String,
    pub epoch: Epoch,
    pub node_id: NodeId,
    pub leader_id: Option<NodeId>,
    pub term: u64,
    pub revision: Revision,
    pub applied_index: u64,
    pub committed_index: u64,
    pub membership_index: u64,
    /// Whether a change of the membership is in progress, or a member waits for its vote or for the place of another.
    pub members_changing: bool,
    /// The cluster's feature level. Its programs may support a higher one.
    pub feature_level: FeatureLevel,
    /// From the applied state.
    pub cluster_time: ClusterTime,
    /// The leader's report. None if no leader answers.
    pub autopilot: Option<AutopilotReport>,
    pub members: Vec<MemberStatus>,
}

#[derive(Clone, Debug)]
pub struct MemberStatus {
    pub node_id: NodeId,
    /// The name in the membership, if there is one.
    pub name: Option<String>,
    pub voter: bool,
    pub api_address: String,
    pub peer_address: String,
    /// The member that this one replaces once it has caught up.
    pub replaces: Option<NodeId>,
    /// Whether it has just answered this node. One whose disk hangs does not, even to itself.
    pub reachable: bool,
    /// None if the member is unreachable.
    pub applied_index: Option<u64>,
    /// How far it is behind this node's commit index.
    pub lag_entries: Option<u64>,
    pub version: Option<String>,
    /// The feature level of its program. If the member is unreachable, the one in the membership.
    pub feature_level: FeatureLevel,
}

pub(crate) fn info(core: &Core) -> InfoResponse {
    InfoResponse {
        cluster: core.cluster,
        node_id: core.node_id,
        applied_index: core.registry.applied_index(),
        last_log_id: core.log_end.last(),
        version: core.options.version.to_owned(),
        // A leader finishes an upgrade only if all members report the same level, and some may run the previous release.
        feature_level: match migration::is_pending(core) {
            true => core.options.feature_level_min(),
            false => core.options.feature_level,
        },
        process: core.stamps.process(),
        autopilot: autopilot::report(core),
        wall: wall_time(),
    }
}

/// [`INFO_TIMEOUT`], or longer if the members are far apart.
pub(crate) fn info_timeout(core: &Core) -> Duration {
    core.patience().wait(INFO_TIMEOUT, INFO_ROUND_TRIPS)
}

/// Asks a member about itself. None if it does not answer in time.
pub(crate) async fn ask_info(core: &Core, id: NodeId, member: &Member, timeout: Duration) -> Option<InfoResponse> {
    let asked = core.network.call(id, &member.peer_address, PeerRoute::Info, (), timeout);
    asked.await.inspect_err(|error| tracing::debug!(%error, node = id, "a member is unreachable")).ok()
}

/// Reads all of this node's state before it waits for the others, so that the answer shows one moment.
pub(crate) async fn status(core: &Core) -> ClusterStatus {
    let metrics = core.metrics();
    let (leader_id, feature_level) = (core.leader_of(metrics.current_term), cluster_feature_level(core));
    let (applied_index, (epoch, revision, cluster_time)) =
        core.registry.read_with_index(|state| (state.epoch(), state.revision(), state.now()));
    let committed_index = core.committed_index();
    let membership = metrics.membership_config.membership().clone();
    // During a change of voters, both the old set and the new one must agree. Only members of both count as voters
    // here.
    let settled = metrics.committed_membership_config.membership().get_joint_config().clone();
    let is_voter = |id: &NodeId| settled.iter().all(|voters| voters.contains(id));
    let is_changing = |(id, member): (&NodeId, &Member)| {
        let replaces = member.replaces.is_some_and(|gone| membership.get_node(&gone).is_some());
        replaces || (!member.learner && !is_voter(id))
    };
    let members_changing = !operate::is_settled(&metrics) || membership.nodes().any(is_changing);
    let timeout = info_timeout(core);
    let members = membership.nodes().map(|(id, member)| {
        let voter = is_voter(id);
        async move {
            let info = if *id == core.node_id {
                hanging_disk::find(core).is_none().then(|| InfoResponse { applied_index, ..info(core) })
            } else {
                ask_info(core, *id, member, timeout).await
            };
            let applied_index = info.as_ref().map(|info| info.applied_index);
            let autopilot = info.as_ref().filter(|_| leader_id == Some(*id)).and_then(|info| info.autopilot.clone());
            let status = MemberStatus {
                name: member.name.clone(),
                node_id: *id,
                voter,
                api_address: member.api_address.clone(),
                peer_address: member.peer_address.clone(),
                replaces: member.replaces,
                reachable: info.is_some(),
                applied_index,
                lag_entries: applied_index.map(|applied| committed_index.saturating_sub(applied)),
                feature_level: info.as_ref().map_or(member.feature_level, |info| info.feature_level),
                version: info.map(|info| info.version),
            };
            (status, autopilot)
        }
    });
    let (members, reports): (Vec<_>, Vec<_>) = join_all(members).await.into_iter().unzip();
    ClusterStatus {
        cluster_id: core.cluster.to_string(),
        epoch,
        node_id: core.node_id,
        leader_id,
        term: metrics.current_term,
        revision,
        applied_index,
        committed_index,
        membership_index: metrics.membership_config.log_id().as_ref().map_or(0, |log_id| log_id.index),
        members_changing,
        feature_level,
        cluster_time,
        autopilot: reports.into_iter().flatten().next(),
        members,
    }
}

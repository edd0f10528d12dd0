//! Operators' requests: adding and removing members, changing who votes, and transferring leadership. The leader
//! handles them, whichever node receives them.
//!
//! Only one change runs at a time. A change of voters has two steps: first the old and the new set must both agree,
//! then only the new one. If a leader fails in between, the next one takes the second step. A change waits until
//! enough of the current voters answer, like a write during an election.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::errors::{ClientWriteError, RaftError};
use rollcall_storage::{JointStep, Member, NodeId};
use tokio::time::Instant;

use crate::core::{Core, Metrics};
use crate::leader::transfer;
use crate::leader::transfer::TransferOutcome;
use crate::membership::LAG_ENTRIES_MAX;
use crate::membership::operation::{
    Newcomer, Objection, OperateError, Operation, OperationOptions, OperationReport, refused,
};
use crate::membership::quorum::{answering, majority, shortage, shortage_of_any};
use crate::membership::upgrade::{self, cluster_feature_level};
use crate::membership::{admission, announce, change_text, leaving, membership_lock, names, vetting};
use crate::peer::PeerRoute;
use crate::peer::message::OperateRequest;

/// How long the members may take to commit a change, in two entries, that no operator waits for.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const CHANGE_ROUND_TRIPS: u32 = 10;

/// A leader cannot answer in less time.
const FORWARD_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// How long a removed node may take to confirm that it knows.
const NOTIFY_REMOVED_TIMEOUT: Duration = Duration::from_secs(1);
const NOTIFY_REMOVED_ROUND_TRIPS: u32 = 6;

/// The deadline for a change that starts now and that no operator waits for.
pub(crate) fn change_deadline(core: &Core) -> Instant {
    Instant::now() + core.patience().wait(CHANGE_TIMEOUT, CHANGE_ROUND_TRIPS)
}

/// Runs an operator's request on the leader. Retries until `deadline` while there is none.
pub(crate) async fn request(
    core: &Core,
    operation: Operation,
    options: OperationOptions,
    deadline: Instant,
) -> Result<OperationReport, OperateError> {
    let finishes_upgrade = operation == Operation::FinishUpgrade;
    let report = submit(core, operation, options, deadline).await?;
    if finishes_upgrade && !options.dry_run {
        upgrade::wait_for_membership(core, report.membership_index, deadline).await;
    }
    Ok(report)
}

async fn submit(
    core: &Core,
    operation: Operation,
    options: OperationOptions,
    deadline: Instant,
) -> Result<OperationReport, OperateError> {
    loop {
        let leader = core.leader_to_ask();
        let answer = match leader {
            Some(leader) if leader == core.node_id => run(core, &operation, options, deadline).await,
            Some(leader) => forward(core, leader, &operation, options, deadline).await,
            None => Err(OperateError::NoLeader),
        };
        match answer {
            Err(OperateError::NoLeader) if Instant::now() < deadline => core.wait_before_retry(leader).await,
            answer => return answer,
        }
    }
}

async fn forward(
    core: &Core,
    leader: NodeId,
    operation: &Operation,
    options: OperationOptions,
    deadline: Instant,
) -> Result<OperationReport, OperateError> {
    let address = core.peer_address(leader).ok_or(OperateError::NoLeader)?;
    let timeout = deadline.saturating_duration_since(Instant::now());
    // An operation that cannot be answered in time must not start. Otherwise its outcome would be unknown.
    if timeout < core.patience().wait(FORWARD_TIMEOUT_MIN, 1) {
        return Err(OperateError::NoLeader);
    }
    // The leader gets a little less time, so that its error arrives before the deadline.
    let timeout_ms = u64::try_from((timeout * 9 / 10).as_millis()).unwrap_or(u64::MAX);
    let request = OperateRequest { operation: operation.clone(), options, timeout_ms };
    match core.network.call(leader, &address, PeerRoute::Operate, request, timeout).await {
        Ok(answer) => answer,
        Err(error) if error.was_not_sent() => Err(OperateError::NoLeader),
        Err(error) => {
            tracing::warn!(%error, leader, "the leader did not answer an operator's request");
            Err(OperateError::Unknown { shortage: None })
        }
    }
}

/// Runs an operation on this node, which must be the leader.
pub(crate) async fn run(
    core: &Core,
    operation: &Operation,
    options: OperationOptions,
    deadline: Instant,
) -> Result<OperationReport, OperateError> {
    let in_progress = |shortage: Option<String>| {
        let why = shortage.map(|why| format!(", and {why}")).unwrap_or_default();
        let reason = format!("another change of the membership is under way{why}; try again when it is done");
        refused(Objection::ChangeInProgress, reason)
    };
    if let Operation::Relocate { node_id, peer_address, .. } = operation {
        announce::try_new_address(core, *node_id, peer_address).await;
    }
    let lock = tokio::time::timeout_at(deadline, membership_lock::as_leader(core)).await;
    let _one_at_a_time = match lock {
        Ok(Some(lock)) => lock,
        Err(_) if core.membership.try_lock().is_err() => return Err(in_progress(None)),
        // A leader whose consensus does not answer in time is no leader either.
        Ok(None) | Err(_) => return Err(OperateError::NoLeader),
    };
    let metrics = core.metrics();
    let membership_index = index(&metrics);
    if let Some(seen) = options.if_membership.filter(|seen| *seen != membership_index) {
        let reason = format!(
            "the membership has changed: log entry {membership_index} defines it now, not {seen}; look again"
        );
        return Err(refused(Objection::MembershipChanged, reason));
    }
    if let Operation::Transfer { to } = operation {
        return transfer::run(core, *to, options, deadline).await;
    }
    let answering = answering(core, deadline).await;
    let shortage = shortage_of_any(&metrics, &answering);
    if !is_settled(&metrics) {
        return Err(in_progress(shortage));
    }
    // Without a quorum this node is no leader, and `force` does not change that.
    if shortage.is_some() {
        return Err(OperateError::NoLeader);
    }
    let change = Change { core, options, deadline, answering, nodes: nodes(&metrics), voters: voters(&metrics) };
    match operation {
        Operation::Add { peer_address, api_address, learner } => {
            change.add(peer_address, api_address.as_deref(), *learner).await
        }
        Operation::Promote { node_id } => change.promote(*node_id, &metrics).await,
        Operation::Demote { node_id } => change.demote(*node_id).await,
        Operation::Remove { node_id } => change.remove(*node_id).await,
        Operation::Replace { node_id, peer_address, api_address } => {
            change.replace(*node_id, peer_address, api_address.as_deref()).await
        }
        Operation::Relocate { node_id, peer_address, api_address } => {
            let api_address = api_address.as_deref();
            announce::relocate(core, *node_id, peer_address, api_address, options.dry_run, deadline).await?;
            Ok(change.report(*node_id, Vec::new()))
        }
        Operation::FinishUpgrade => {
            upgrade::finish(core, options.dry_run, deadline).await?;
            Ok(change.preview(None, change.voters.clone(), Vec::new()))
        }
        Operation::Rename { node_id, name } => {
            names::record(core, *node_id, name.as_deref(), options.dry_run, deadline).await?;
            Ok(change.report(*node_id, Vec::new()))
        }
        Operation::Transfer { .. } => unreachable!("a transfer was handled above"),
    }
}

pub(crate) fn index(metrics: &Metrics) -> u64 {
    metrics.membership_config.log_id().as_ref().map_or(0, |log_id| log_id.index)
}

pub(crate) fn nodes(metrics: &Metrics) -> BTreeMap<NodeId, Member> {
    metrics.membership_config.membership().nodes().map(|(id, member)| (*id, member.clone())).collect()
}

pub(crate) fn voters(metrics: &Metrics) -> BTreeSet<NodeId> {
    metrics.membership_config.membership().voter_ids().collect()
}

/// Whether no change of the membership is in progress.
pub(crate) fn is_settled(metrics: &Metrics) -> bool {
    metrics.membership_config == metrics.committed_membership_config
        && metrics.membership_config.membership().get_joint_config().len() == 1
}

/// An operation with the membership at its start.
struct Change<'a> {
    core: &'a Core,
    options: OperationOptions,
    deadline: Instant,
    answering: BTreeSet<NodeId>,
    nodes: BTreeMap<NodeId, Member>,
    voters: BTreeSet<NodeId>,
}

impl Change<'_> {
    fn member(&self, node_id: NodeId) -> Result<&Member, OperateError> {
        self.nodes.get(&node_id).ok_or(OperateError::NoSuchNode { node_id })
    }

    async fn add(
        &self,
        peer_address: &str,
        api_address: Option<&str>,
        learner: bool,
    ) -> Result<OperationReport, OperateError> {
        let node = match self.member_at(peer_address, None) {
            Some((id, member)) if self.answering.contains(&id) => {
                let reason = format!("node {id} ({member}) is a member already");
                return Err(refused(Objection::AlreadyMember, reason));
            }
            Some((id, member)) if self.voters.contains(&id) => {
                let reason = format!(
                    "node {id} ({member}) is a voter that does not answer: start it again; if its data directory is \
                     lost, run `rollcall cluster replace {peer_address}`"
                );
                return Err(refused(Objection::AlreadyMember, reason));
            }
            _ => admission::identify(self.core, peer_address).await?,
        };
        let api_address = api_address.map_or(node.api_address, str::to_owned);
        let learner = learner || node.learner;
        let warnings = if learner { Vec::new() } else { even_voters_warning(self.voters.len() + 1) };
        if self.options.dry_run {
            let newcomer = Newcomer { peer_address: peer_address.to_owned(), learner };
            return Ok(self.preview(None, self.voters.clone(), warnings).with_newcomer(newcomer));
        }
        let member = Member {
            name: None,
            api_address,
            peer_address: peer_address.to_owned(),
            learner,
            replaces: None,
            feature_level: cluster_feature_level(self.core),
        };
        let node_id = self.add_pending(member).await?;
        Ok(self.report(node_id, warnings))
    }

    /// Adds a node that has identified itself as waiting.
    async fn add_pending(&self, member: Member) -> Result<NodeId, OperateError> {
        // The node still waits for an id, so an earlier attempt was interrupted. Its id cannot be used again.
        if let Some((id, _)) = self.member_at(&member.peer_address, member.replaces) {
            self.commit(ChangeMembers::RemoveNodes(BTreeSet::from([id])), true).await?;
        }
        admission::add_pending_node(self.core, member, self.deadline).await
    }

    /// A member that is being replaced may share its address with its successor.
    fn member_at(&self, peer_address: &str, except: Option<NodeId>) -> Option<(NodeId, &Member)> {
        let mut members = self.nodes.iter().map(|(id, member)| (*id, member));
        members.find(|(id, member)| Some(*id) != except && member.peer_address == peer_address)
    }

    async fn promote(&self, node_id: NodeId, metrics: &Metrics) -> Result<OperationReport, OperateError> {
        let member = self.member(node_id)?;
        if self.voters.contains(&node_id) {
            return Ok(self.report(node_id, vec![format!("node {node_id} is a voter already")]));
        }
        let lag = lag(metrics, node_id).filter(|_| self.answering.contains(&node_id));
        if lag.is_none_or(|lag| lag > LAG_ENTRIES_MAX) {
            let behind = lag.map_or("does not answer".to_owned(), |lag| format!("is {lag} entries behind"));
            let reason = format!(
                "node {node_id} {behind}; it can vote once it lacks at most {LAG_ENTRIES_MAX}, because commits wait \
                 for voters"
            );
            return Err(refused(Objection::NotCaughtUp, reason));
        }
        let mut after = self.voters.clone();
        after.insert(node_id);
        let mut warnings = even_voters_warning(after.len());
        warnings.extend(self.check_quorum(&after, &self.answering)?);
        match vetting::objection(self.core, node_id).await {
            Some(why) if !self.options.force => return Err(refused(Objection::NodeUnreachable, why)),
            why => warnings.extend(why),
        }
        if self.options.dry_run {
            return Ok(self.preview(Some(node_id), after, warnings));
        }
        let member = Member { learner: false, ..member.clone() };
        let set = ChangeMembers::SetNodes(BTreeMap::from([(node_id, member)]));
        let promote = ChangeMembers::AddVoterIds(BTreeSet::from([node_id]));
        self.commit(ChangeMembers::Batch(vec![set, promote]), true).await?;
        Ok(self.report(node_id, warnings))
    }

    async fn demote(&self, node_id: NodeId) -> Result<OperationReport, OperateError> {
        let member = self.member(node_id)?;
        if !self.voters.contains(&node_id) && member.learner && member.replaces.is_none() {
            return Ok(self.report(node_id, vec![format!("node {node_id} is a learner already")]));
        }
        let (after, warnings) = self.voters_without(node_id)?;
        if self.options.dry_run {
            return Ok(self.preview(Some(node_id), after, warnings));
        }
        self.hand_over_if_leader(node_id, &after).await?;
        // A node that is to stay a learner replaces no other member.
        let member = Member { learner: true, replaces: None, ..member.clone() };
        let set = ChangeMembers::SetNodes(BTreeMap::from([(node_id, member)]));
        let demote = ChangeMembers::RemoveVoters(BTreeSet::from([node_id]));
        self.commit(ChangeMembers::Batch(vec![set, demote]), true).await?;
        Ok(self.report(node_id, warnings))
    }

    async fn remove(&self, node_id: NodeId) -> Result<OperationReport, OperateError> {
        let member = self.member(node_id)?;
        let (after, warnings) = self.voters_without(node_id)?;
        if self.options.dry_run {
            return Ok(self.preview(Some(node_id), after, warnings).without_node(node_id));
        }
        self.hand_over_if_leader(node_id, &after).await?;
        if self.answering.contains(&node_id) {
            leaving::give_notice(self.core, node_id, member, self.deadline).await;
            // A voter may have failed meanwhile.
            self.check_quorum(&after, &answering(self.core, self.deadline).await)?;
        }
        let change = if self.voters.contains(&node_id) {
            ChangeMembers::RemoveVoters(BTreeSet::from([node_id]))
        } else {
            ChangeMembers::RemoveNodes(BTreeSet::from([node_id]))
        };
        self.commit(change, false).await?;
        notify_removed(self.core, node_id, member).await;
        Ok(self.report(node_id, warnings))
    }

    async fn replace(
        &self,
        node_id: NodeId,
        peer_address: &str,
        api_address: Option<&str>,
    ) -> Result<OperationReport, OperateError> {
        let old = self.member(node_id)?;
        let is_in_place = old.peer_address == peer_address;
        match self.member_at(peer_address, Some(node_id)) {
            _ if is_in_place && self.answering.contains(&node_id) => {
                let reason = format!(
                    "node {node_id} answers at {peer_address} and has its data, so it needs no successor on an \
                     empty directory there: name the address of another node"
                );
                return Err(refused(Objection::AlreadyMember, reason));
            }
            Some((first, _)) if is_in_place && old.replaces == Some(first) => {
                let reason = format!("node {node_id} has not taken the place of node {first}: replace that one");
                return Err(refused(Objection::AlreadyMember, reason));
            }
            Some((successor, _)) if self.voters.contains(&successor) => {
                // An earlier attempt added and promoted the successor. Only the removal is left.
                let removed = self.remove(node_id).await?;
                return Ok(OperationReport { node_id: Some(successor), ..removed });
            }
            Some((successor, member)) if self.answering.contains(&successor) => {
                return self.replace_by_learner(node_id, successor, member).await;
            }
            _ => {}
        }
        let node = admission::identify(self.core, peer_address).await?;
        if node.learner && self.voters.contains(&node_id) {
            let reason = format!(
                "node {node_id} is a voter, but the node at {peer_address} was started as a learner: start it \
                 without --node-role learner, then try again"
            );
            return Err(refused(Objection::NotAVoter, reason));
        }
        let mut warnings = self.check_replacement(node_id, 0)?;
        if self.options.dry_run {
            let mut after = self.voters.clone();
            let newcomer = Newcomer { peer_address: peer_address.to_owned(), learner: !after.remove(&node_id) };
            return Ok(self.preview(None, after, warnings).without_node(node_id).with_newcomer(newcomer));
        }
        let api_address = api_address.map_or(node.api_address, str::to_owned);
        let member = Member {
            name: old.name.clone().filter(|_| is_in_place),
            api_address,
            peer_address: peer_address.to_owned(),
            learner: false,
            replaces: Some(node_id),
            feature_level: cluster_feature_level(self.core),
        };
        let successor = self.add_pending(member).await?;
        warnings.push(replaced_when_caught_up(successor, node_id));
        Ok(self.report(successor, warnings))
    }

    async fn replace_by_learner(
        &self,
        node_id: NodeId,
        successor: NodeId,
        member: &Member,
    ) -> Result<OperationReport, OperateError> {
        let mut warnings = self.check_replacement(node_id, successor)?;
        if self.options.dry_run {
            let mut after = self.voters.clone();
            if after.remove(&node_id) {
                after.insert(successor);
            }
            return Ok(self.preview(Some(successor), after, warnings).without_node(node_id));
        }
        let member = Member { learner: false, replaces: Some(node_id), ..member.clone() };
        let set = ChangeMembers::SetNodes(BTreeMap::from([(successor, member)]));
        self.commit(set, true).await?;
        warnings.push(replaced_when_caught_up(successor, node_id));
        Ok(self.report(successor, warnings))
    }

    /// Checks the quorum with the successor, which answers, instead of the other member.
    fn check_replacement(&self, node_id: NodeId, successor: NodeId) -> Result<Vec<String>, OperateError> {
        let (mut after, mut answering) = (self.voters.clone(), self.answering.clone());
        if after.remove(&node_id) {
            after.insert(successor);
            answering.insert(successor);
        }
        self.check_quorum(&after, &answering)
    }

    /// The voters after the removal of one member, with warnings. Fails if they could not work.
    fn voters_without(&self, node_id: NodeId) -> Result<(BTreeSet<NodeId>, Vec<String>), OperateError> {
        let mut after = self.voters.clone();
        if !after.remove(&node_id) {
            return Ok((after, Vec::new()));
        }
        if after.is_empty() {
            let reason = format!("node {node_id} is the last voter, and a cluster needs at least one");
            return Err(refused(Objection::LastVoter, reason));
        }
        let mut warnings = even_voters_warning(after.len());
        warnings.extend(self.check_quorum(&after, &self.answering)?);
        Ok((after, warnings))
    }

    /// Refuses a set of voters without a quorum that answers. With `force`, it only warns.
    fn check_quorum(
        &self,
        after: &BTreeSet<NodeId>,
        answering: &BTreeSet<NodeId>,
    ) -> Result<Vec<String>, OperateError> {
        let Some(shortage) = shortage(after, answering) else { return Ok(Vec::new()) };
        let loss = format!(
            "after that {shortage}: until more of them answer, nothing could be written and no other change made"
        );
        if self.options.force {
            return Ok(vec![loss]);
        }
        let reason = format!("{loss}; start them first, or force the change");
        Err(refused(Objection::QuorumAtRisk, reason))
    }

    /// A leader that is to lose its vote transfers leadership first. The caller then retries at the new leader.
    async fn hand_over_if_leader(&self, node_id: NodeId, after: &BTreeSet<NodeId>) -> Result<(), OperateError> {
        if node_id != self.core.node_id {
            return Ok(());
        }
        let Some(successor) = transfer::best_successor(self.core, after).await else {
            let reason = format!("node {node_id} leads, and no other voter answers that could take over");
            return Err(refused(Objection::QuorumAtRisk, reason));
        };
        match transfer::transfer_to(self.core, successor, self.deadline).await {
            TransferOutcome::Done => {}
            TransferOutcome::Behind { lag } => return Err(transfer::successor_behind(successor, lag)),
            TransferOutcome::NotTakenOver => transfer::pause_before_retry(self.core).await,
        }
        Err(OperateError::NoLeader)
    }

    async fn commit(&self, change: ChangeMembers<NodeId, Member>, retain: bool) -> Result<(), OperateError> {
        let agreed = commit(self.core, change, retain, self.deadline).await;
        agreed.map_err(|error| match error {
            OperateError::Unknown { .. } => {
                OperateError::Unknown { shortage: shortage_of_any(&self.core.metrics(), &self.answering) }
            }
            error => error,
        })
    }

    fn preview(&self, node_id: Option<NodeId>, voters: BTreeSet<NodeId>, warnings: Vec<String>) -> OperationReport {
        let nodes = self.nodes.keys().copied().collect();
        OperationReport { node_id, ..self.report_with(voters, nodes, warnings) }
    }

    fn report(&self, node_id: NodeId, warnings: Vec<String>) -> OperationReport {
        let metrics = self.core.metrics();
        let nodes = nodes(&metrics).into_keys().collect();
        OperationReport { node_id: Some(node_id), ..self.report_with(voters(&metrics), nodes, warnings) }
    }

    fn report_with(
        &self,
        voters: BTreeSet<NodeId>,
        nodes: BTreeSet<NodeId>,
        warnings: Vec<String>,
    ) -> OperationReport {
        OperationReport {
            node_id: None,
            leader_id: self.core.node_id,
            membership_index: index(&self.core.metrics()),
            learners: nodes.difference(&voters).copied().collect(),
            newcomer: None,
            quorum_before: majority(self.voters.len()),
            quorum: majority(voters.len()),
            voters,
            warnings,
        }
    }
}

fn replaced_when_caught_up(successor: NodeId, node_id: NodeId) -> String {
    format!("node {successor} takes the place of node {node_id} as soon as it has caught up")
}

fn even_voters_warning(voters: usize) -> Vec<String> {
    if voters.is_multiple_of(2) {
        vec![format!("{voters} voters tolerate the loss of no more nodes than {} do", voters - 1)]
    } else {
        Vec::new()
    }
}

/// How far a member has acknowledged the log to this leader.
pub(crate) fn acknowledged(metrics: &Metrics, node_id: NodeId) -> Option<u64> {
    Some(metrics.replication.as_ref()?.get(&node_id)?.as_ref()?.index)
}

/// How many entries a member lacked when it last acknowledged any, which may be long ago. None if it never did.
pub(crate) fn lag(metrics: &Metrics, node_id: NodeId) -> Option<u64> {
    let acknowledged = acknowledged(metrics, node_id)?;
    Some(metrics.last_log_index.unwrap_or(0).saturating_sub(acknowledged))
}

/// Commits a change of the membership. When it succeeds, the metrics show the change.
pub(crate) async fn commit(
    core: &Core,
    change: ChangeMembers<NodeId, Member>,
    retain: bool,
    deadline: Instant,
) -> Result<(), OperateError> {
    crate::membership::node_ids::record_founders(core, deadline).await?;
    let before = index(&core.metrics());
    let what = change_text::describe(&change, &nodes(&core.metrics()));
    let agreed = async {
        let mut answer = core.raft.change_membership(JointStep(change), retain).await;
        if answer.iter().flat_map(|first| &first.membership).any(|first| first.get_joint_config().len() > 1) {
            answer =
                core.raft.change_membership(JointStep(ChangeMembers::AddVoterIds(BTreeSet::new())), retain).await;
        }
        // The answer holds even if openraft has stopped since.
        let _ = membership_lock::wait_for_metrics(&core.raft).await;
        answer
    };
    match tokio::time::timeout_at(deadline, agreed).await {
        Ok(Ok(_)) => {
            tracing::info!("the membership changed: the voters agreed to {what}");
            Ok(())
        }
        Ok(Err(error)) => {
            tracing::warn!(%error, "the membership did not change: cannot {what}");
            let turned_away = matches!(
                error,
                RaftError::APIError(
                    ClientWriteError::ForwardToLeader(_) | ClientWriteError::ChangeMembershipError(_)
                )
            );
            // The second step of the change may have failed, after the first one was written.
            let nothing_was_written = turned_away && index(&core.metrics()) == before;
            Err(if nothing_was_written { OperateError::NoLeader } else { OperateError::Unknown { shortage: None } })
        }
        Err(_) => {
            tracing::warn!("the change is not committed yet: {what}");
            Err(OperateError::Unknown { shortage: None })
        }
    }
}

/// Tells a node that it was removed. An unreachable node finds out when it returns.
pub(crate) async fn notify_removed(core: &Core, node_id: NodeId, member: &Member) {
    let timeout = core.patience().wait(NOTIFY_REMOVED_TIMEOUT, NOTIFY_REMOVED_ROUND_TRIPS);
    let call = core.network.call(node_id, &member.peer_address, PeerRoute::Removed, (), timeout);
    let notified: Result<(), _> = call.await;
    if let Err(error) = notified {
        tracing::info!(%error, node = node_id, "cannot tell a node that it was removed; it will ask when it returns");
    }
}

//! The cluster's feature level: which log entries its nodes may write. It rises to the level of this program only
//! when an operator finishes the upgrade. Until then, every node can go back to the previous release. A cluster below
//! the level of that release rises to it by itself ([`super::migration`]).
//!
//! Each member has a level in the membership, and the lowest one is the cluster's. A leader gives new members the
//! cluster's level, and [`finish`] raises that of all members in one log entry. Every release reads the membership.
//! So a program that is too old does not start, and no leader admits it.

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use rollcall_registry::FeatureLevel;
use rollcall_storage::{Member, NodeId, lowest_feature_level};
use tokio::time::Instant;

use crate::core::Core;
use crate::membership::operate;
use crate::membership::operation::{Objection, OperateError, refused};
use crate::membership::quorum::shortage_of_any;
use crate::membership::{self, ClusterStatus, MemberStatus};

/// The cluster's feature level. It never goes down, because a program with a lower level cannot join.
pub(crate) fn cluster_feature_level(core: &Core) -> FeatureLevel {
    let metrics = core.raft.metrics();
    let metrics = metrics.borrow_watched();
    // An uncommitted membership may be rolled back.
    let memberships = [&metrics.membership_config, &metrics.committed_membership_config];
    let levels = memberships.map(|membership| lowest_feature_level(membership.membership()));
    levels.into_iter().flatten().min().unwrap_or(core.options.feature_level)
}

/// Whether the level has risen since the last checkpoint. An earlier program finds the level only there when it starts.
/// Without it, that program would run until it fails at an entry that it cannot read.
pub(crate) fn has_unsaved_level(core: &Core, saved: &mut Option<FeatureLevel>) -> bool {
    let level = cluster_feature_level(core);
    let saved = saved.get_or_insert(level);
    // A new node knows no membership at first, and takes the level of its program for the cluster's.
    *saved = level.min(*saved);
    if *saved == level {
        return false;
    }
    let metrics = core.metrics();
    let is_saved = metrics.snapshot.as_ref() >= metrics.committed_membership_config.log_id().as_ref();
    if is_saved {
        *saved = level;
    }
    !is_saved
}

/// Some programs support a higher feature level than the cluster has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnfinishedUpgrade {
    /// The highest level that a program supports.
    pub feature_level: FeatureLevel,
    /// The members that do not answer, or whose program does not support that level. An operator can finish the upgrade
    /// when there are none.
    pub waits_for: Vec<NodeId>,
}

impl ClusterStatus {
    /// None if no program supports more than the cluster uses.
    pub fn unfinished_upgrade(&self) -> Option<UnfinishedUpgrade> {
        let answering = self.members.iter().filter(|member| member.reachable);
        let feature_level = answering.map(|member| member.feature_level).max()?;
        let is_ready = |member: &MemberStatus| member.reachable && member.feature_level == feature_level;
        let waits_for = self.members.iter().filter(|member| !is_ready(member)).map(|member| member.node_id);
        (feature_level > self.feature_level)
            .then(|| UnfinishedUpgrade { feature_level, waits_for: waits_for.collect() })
    }
}

/// Returns the level to which the cluster can rise, or none if it has that level already. Refuses if a member is not
/// ready for it.
async fn next_level(core: &Core) -> Result<Option<FeatureLevel>, OperateError> {
    let status = membership::status(core).await;
    // The cluster takes no writes below this level, so a quorum is enough. An older program must not be a part of it.
    let level_min = core.options.feature_level_min();
    let answering = || status.members.iter().filter(|member| member.reachable);
    let has_older = answering().any(|member| member.feature_level < level_min);
    let has_quorum = shortage_of_any(&core.metrics(), &answering().map(|member| member.node_id).collect()).is_none();
    if status.feature_level < level_min && has_quorum && !has_older {
        return Ok(Some(level_min));
    }
    let Some(UnfinishedUpgrade { feature_level, waits_for }) = status.unfinished_upgrade() else { return Ok(None) };
    if waits_for.is_empty() {
        return Ok(Some(feature_level));
    }
    let waiting: Vec<_> = status.members.iter().filter(|member| waits_for.contains(&member.node_id)).collect();
    let objection = match waiting.iter().any(|member| member.reachable) {
        true => Objection::FeatureLevel,
        false => Objection::NodeUnreachable,
    };
    let reasons: Vec<String> = waiting.into_iter().map(|member| missing(member, feature_level)).collect();
    let reason = format!("the cluster stays at feature level {}: {}", status.feature_level, reasons.join("; "));
    Err(refused(objection, reason))
}

fn missing(member: &MemberStatus, needed: FeatureLevel) -> String {
    let MemberStatus { node_id, version, feature_level, .. } = member;
    match version {
        Some(version) => format!(
            "node {node_id} runs version {version}, which supports feature level {feature_level} and not {needed}: \
             upgrade it first"
        ),
        None => format!("node {node_id} does not answer: start it, or remove it from the cluster"),
    }
}

/// Runs on the leader. The caller must hold the membership lock.
pub(crate) async fn finish(core: &Core, dry_run: bool, deadline: Instant) -> Result<(), OperateError> {
    let Some(feature_level) = next_level(core).await?.filter(|_| !dry_run) else { return Ok(()) };
    let members = operate::nodes(&core.metrics()).into_iter();
    let members = members.map(|(id, member)| (id, Member { feature_level, ..member }));
    operate::commit(core, ChangeMembers::SetNodes(members.collect()), true, deadline).await?;
    tracing::info!(%feature_level, "the cluster has finished an upgrade; no node can go back to a program below this level");
    Ok(())
}

/// Waits until this node knows that the membership of this index is committed. So the operator's next request can use
/// the new level.
pub(crate) async fn wait_for_membership(core: &Core, index: u64, deadline: Instant) {
    let mut metrics = core.raft.metrics();
    let committed = || core.metrics().committed_membership_config.log_id().as_ref().map_or(0, |log_id| log_id.index);
    let known = async { while committed() < index && metrics.changed().await.is_ok() {} };
    // After the deadline, the node learns it from the next append.
    let _ = tokio::time::timeout_at(deadline, known).await;
}

#[cfg(test)]
mod tests {
    use rollcall_registry::{ClusterTime, Epoch, Revision};

    use super::*;

    /// The members have the numbers from 1 on. None: the member does not answer.
    fn upgrade(cluster: u64, programs: &[Option<u64>]) -> Option<(u64, Vec<NodeId>)> {
        let member = |(node_id, program): (NodeId, &Option<u64>)| MemberStatus {
            name: None,
            node_id,
            voter: true,
            api_address: String::new(),
            peer_address: String::new(),
            replaces: None,
            reachable: program.is_some(),
            applied_index: None,
            lag_entries: None,
            version: program.map(|level| format!("0.{level}")),
            feature_level: FeatureLevel(program.unwrap_or(cluster)),
        };
        let status = ClusterStatus {
            cluster_id: String::new(),
            epoch: Epoch(0),
            node_id: 1,
            leader_id: Some(1),
            term: 1,
            revision: Revision(0),
            applied_index: 0,
            committed_index: 0,
            membership_index: 0,
            members_changing: false,
            feature_level: FeatureLevel(cluster),
            cluster_time: ClusterTime(0),
            autopilot: None,
            members: (1..).zip(programs).map(member).collect(),
        };
        status.unfinished_upgrade().map(|upgrade| (upgrade.feature_level.0, upgrade.waits_for))
    }

    #[test]
    fn upgrade_waits_for_old_and_silent_members() {
        assert_eq!(upgrade(10, &[Some(10), Some(10), None]), None);
        assert_eq!(upgrade(11, &[Some(11), Some(11), Some(11)]), None);
        assert_eq!(upgrade(10, &[Some(11), Some(10), None]), Some((11, vec![2, 3])));
        assert_eq!(upgrade(10, &[Some(11), Some(12), Some(11)]), Some((12, vec![1, 3])));
        assert_eq!(upgrade(10, &[Some(11), Some(11), Some(11)]), Some((11, Vec::new())));
    }
}

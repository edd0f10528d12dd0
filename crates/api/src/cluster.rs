//! The cluster and its members.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::cluster_report::PeerError;
use crate::node_name::NamedNode;

/// `GET /api/cluster/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ClusterStatusResponse)]
#[non_exhaustive]
pub struct Cluster {
    pub cluster_id: String,
    /// The setting `cluster_name` of the node that responded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<String>,
    /// Rises only when the registry is restored or recovered.
    pub epoch: u64,
    /// The node that responded.
    pub node_id: u64,
    /// `null` while this node knows of no leader.
    #[schema(required)]
    pub leader_id: Option<u64>,
    pub term: u64,
    pub revision: u64,
    pub applied_index: u64,
    pub committed_index: u64,
    /// The log index of the current membership. Send it as `if_membership` to make a change conditional.
    #[serde(default)]
    pub membership_index: u64,
    /// Whether a change of the members is in progress, or a node waits to become a voter or to replace another.
    #[serde(default)]
    pub members_changing: bool,
    /// The cluster's feature level. The cluster refuses requests that need a higher one. It rises only by
    /// `POST /api/cluster/upgrade`.
    #[serde(default)]
    pub feature_level: u64,
    /// Absent if no node's program supports more than `feature_level`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfinished_upgrade: Option<UnfinishedUpgrade>,
    /// Cluster time of the applied state: milliseconds in which a leader had a quorum, since the cluster was created.
    pub cluster_time_ms: u64,
    /// What the leader does about unreachable members. Absent while there is no leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autopilot: Option<AutopilotInfo>,
    pub members: Vec<Member>,
}

impl Cluster {
    pub fn member(&self, node_id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.node_id == node_id)
    }

    pub fn nodes(&self) -> Vec<NamedNode> {
        self.members.iter().map(Member::named).collect()
    }

    /// Adds the members' names to a message that has their numbers.
    pub fn with_names(&self, message: &str) -> String {
        crate::node_name::with_names(message, &self.nodes())
    }

    /// The name of a member. For another node, its number.
    pub fn name(&self, node_id: u64) -> String {
        self.member(node_id).map_or_else(|| node_id.to_string(), |member| member.named().name)
    }

    /// Why a member does not answer the leader, or else the node that responded.
    pub fn last_error(&self, node_id: u64) -> Option<&PeerError> {
        self.member(node_id)?.last_error.as_ref()
    }
}

/// An upgrade that an operator has not finished. Until then, every node can go back to the earlier program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnfinishedUpgrade {
    /// The feature level that the cluster will have.
    pub feature_level: u64,
    /// The nodes whose program does not support it, or that do not respond. If there are none, an operator can finish
    /// the upgrade.
    pub waits_for: Vec<u64>,
}

/// What the leader does about unreachable members on its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AutopilotInfo {
    /// How long a node must be unreachable before it is removed; 0 for never.
    pub dead_node_removal_ms: u64,
    /// The leader never removes a voter if fewer than this would remain.
    pub voters_min: u64,
    /// How long a learner must have kept up before it becomes a voter.
    pub learner_stable_ms: u64,
    /// The last node that this leader removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_removed: Option<u64>,
    /// The unreachable nodes, those unreachable for longest first.
    pub findings: Vec<AutopilotFinding>,
}

/// A node that the leader cannot reach.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AutopilotFinding {
    pub node_id: u64,
    /// How long it has been unreachable, but no longer than this leader has led.
    pub silent_ms: u64,
    /// Time until the leader removes it. Absent if it will not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removal_in_ms: Option<u64>,
    /// Why the leader keeps it although the time is over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_because: Option<KeptBecause>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum KeptBecause {
    /// Too few voters would remain.
    VotersMin,
    /// Too few of the remaining voters are reachable.
    QuorumAtRisk,
    /// Another node is about to replace it.
    BeingReplaced,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MemberInfo)]
#[non_exhaustive]
pub struct Member {
    pub node_id: u64,
    pub role: Role,
    /// The node that this learner replaces once it has caught up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
    /// `host:port` of the client port.
    pub api_address: String,
    /// `host:port` of the peer port.
    pub peer_address: String,
    /// Whether the node that responds can reach it.
    pub reachable: bool,
    /// When its process started: RFC 3339, by its own clock. Absent if it does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<String>,
    /// The problems that `/readyz?verbose` lists at this node. Absent if it does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warnings: Option<Vec<NodeWarning>>,
    /// `null` while the node that responds does not know it.
    #[schema(required)]
    pub applied_index: Option<u64>,
    /// How many log entries it lags behind. `null` while the node that responds does not know it.
    #[schema(required)]
    pub lag_entries: Option<u64>,
    /// Its program version. `null` while the node that responds does not know it.
    #[schema(required)]
    pub version: Option<String>,
    /// The feature level that its program supports. While the node does not respond, that of the cluster.
    #[serde(default)]
    pub feature_level: u64,
    /// Its `node_name`, or a name from its address.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub name: Option<String>,
    /// Why it does not answer the leader, or else the node that responds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub last_error: Option<PeerError>,
}

impl Member {
    pub fn named(&self) -> NamedNode {
        NamedNode::new(self.node_id, self.name.as_deref(), &self.peer_address, &self.api_address)
    }
}

/// A problem that does not stop a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeWarning {
    /// For example `disk_space` or `tls_expiry`. Later versions may add names.
    pub name: String,
    pub detail: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    #[default]
    Voter,
    /// Replicates the registry and serves reads, but has no vote.
    Learner,
}

/// `POST /api/cluster/members`: adds a node that waits to join.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddMemberRequest {
    /// `host:port` of the node's peer port.
    pub peer_address: String,
    /// `host:port` of the node's client port. Default: the address that the node reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_address: Option<String>,
    /// `voter` becomes a voter once it has caught up. `learner` stays a learner. Default: `voter`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
}

/// `POST /api/cluster/members/{id}/replace`: the node that replaces this one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplaceMemberRequest {
    /// `host:port` of the peer port of a learner, or of a node that waits to join.
    pub peer_address: String,
    /// `host:port` of the node's client port. Default: the address that the node reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_address: Option<String>,
}

/// `POST /api/cluster/members/{id}/address`: the node's new addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RelocateMemberRequest {
    /// `host:port` of the peer port. The node must already respond there.
    pub peer_address: String,
    /// `host:port` of the client port. Default: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_address: Option<String>,
}

/// `POST /api/cluster/leader`: the next leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TransferLeaderRequest {
    /// Default: the voter with the most complete log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<u64>,
}

/// `POST /api/cluster/upgrade`: the result, or that of a dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FinishUpgradeResponse {
    /// The cluster's feature level after the request. For a dry run, the level that it would have.
    pub feature_level: u64,
    /// The level before the request. If it is the same, there was nothing to finish.
    pub feature_level_before: u64,
    /// Whether this was a dry run, which changes nothing.
    pub dry_run: bool,
}

/// The result of a membership change, or of its dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterChangeResponse {
    /// The node that was changed. `null` for a dry run that would add one.
    #[schema(required)]
    pub node_id: Option<u64>,
    pub leader_id: u64,
    /// The log index of the membership.
    pub membership_index: u64,
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// The node that a dry run would add. Absent if it would add none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newcomer: Option<Newcomer>,
    /// The quorum before the change.
    #[serde(default)]
    pub quorum_before: u64,
    /// The quorum after the change.
    #[serde(default)]
    pub quorum: u64,
    /// Risks of this change.
    pub warnings: Vec<String>,
    /// Whether this was a dry run, which changes nothing.
    pub dry_run: bool,
}

/// A node that a dry run would add. It has no id yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Newcomer {
    pub peer_address: String,
    /// Its role once it has caught up.
    pub role: Role,
}

/// `GET /api/cluster/digest`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DigestResponse {
    /// The log index of the state that the digest covers.
    pub applied_index: u64,
    /// 32 hexadecimal digits. Equal on all nodes at the same index, and before and after a restore or recovery.
    pub digest: String,
    /// Not part of the digest.
    pub epoch: u64,
}

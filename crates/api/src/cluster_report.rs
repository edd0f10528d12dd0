//! The names of a cluster's members, and why they do not reach each other.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::Value;
use utoipa::ToSchema;

use crate::cluster::{ClusterStatusResponse, MemberInfo};
use crate::node_name::NamedNode;

/// All of `GET /api/cluster/status`. In JSON, the details of a member are beside its other fields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterReport {
    pub status: ClusterStatusResponse,
    /// By the number of the node.
    pub details: BTreeMap<u64, MemberDetails>,
}

/// The fields of a member that [`MemberInfo`] lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberDetails {
    /// Nodes before version 0.3 send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<PeerError>,
}

impl MemberDetails {
    pub fn new(name: String, last_error: Option<PeerError>) -> Self {
        Self { name: Some(name), last_error }
    }
}

impl ClusterReport {
    pub fn new(status: ClusterStatusResponse, details: BTreeMap<u64, MemberDetails>) -> Self {
        Self { status, details }
    }

    pub fn nodes(&self) -> Vec<NamedNode> {
        self.status.members.iter().map(|member| self.named(member)).collect()
    }

    pub fn named(&self, member: &MemberInfo) -> NamedNode {
        let name = self.details.get(&member.node_id).and_then(|details| details.name.as_deref());
        NamedNode::new(member.node_id, name, &member.peer_address, &member.api_address)
    }

    /// The name of a member. For another node, its number.
    pub fn name(&self, node_id: u64) -> String {
        let member = self.status.members.iter().find(|member| member.node_id == node_id);
        member.map_or_else(|| node_id.to_string(), |member| self.named(member).name)
    }

    /// Why a member does not answer the leader, or else the node that responded.
    pub fn last_error(&self, node_id: u64) -> Option<&PeerError> {
        self.details.get(&node_id)?.last_error.as_ref()
    }
}

impl Serialize for ClusterReport {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut whole = serde_json::to_value(&self.status).map_err(ser::Error::custom)?;
        for (member, object) in self.status.members.iter().zip(whole["members"].as_array_mut().into_iter().flatten())
        {
            let details = serde_json::to_value(self.details.get(&member.node_id)).map_err(ser::Error::custom)?;
            if let (Value::Object(object), Value::Object(details)) = (object, details) {
                object.extend(details);
            }
        }
        whole.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ClusterReport {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let whole = Value::deserialize(deserializer)?;
        let status = ClusterStatusResponse::deserialize(&whole).map_err(de::Error::custom)?;
        let details = Vec::<MemberDetails>::deserialize(&whole["members"]).map_err(de::Error::custom)?;
        let details = status.members.iter().map(|member| member.node_id).zip(details).collect();
        Ok(Self { status, details })
    }
}

/// Why one node got no answer from another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct PeerError {
    /// The node that called.
    pub from: u64,
    /// The node that it called.
    pub to: u64,
    pub cause: PeerCause,
    /// The error, for people to read.
    pub detail: String,
}

impl PeerError {
    pub fn new(from: u64, to: u64, cause: PeerCause, detail: String) -> Self {
        Self { from, to, cause, detail }
    }
}

/// The kind of an error between nodes. Later versions may add kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PeerCause {
    /// Nothing listens at the address.
    Down,
    /// The host is unknown or silent, or the connection broke.
    Network,
    Starting,
    /// A node without data waits at the address.
    Empty,
    /// A node of another cluster has the address.
    OtherCluster,
    /// Another node of this cluster has the address.
    OtherNode,
    /// One node does not trust the authority of the other's certificate.
    TlsAuthority,
    /// A certificate has expired, or is not valid yet.
    TlsValidity,
    /// A certificate is for another host or purpose.
    TlsCertificate,
    /// Only one of the nodes uses TLS.
    TlsMissing,
    #[serde(other)]
    Other,
}

/// `GET /api/cluster/connections`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ConnectionsResponse {
    /// The nodes that tried a new connection to each other member that answers.
    pub checked: Vec<u64>,
    /// The connections that failed twice.
    pub failures: Vec<PeerError>,
}

impl ConnectionsResponse {
    pub fn new(checked: Vec<u64>, failures: Vec<PeerError>) -> Self {
        Self { checked, failures }
    }
}

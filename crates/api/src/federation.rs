//! Federation: peer clusters, what this cluster shares with them, and the messages that clusters exchange.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use crate::service::{UnknownWord, words};

words! {
    /// The direction in which instances are shared with a peer cluster.
    Direction {
        /// This cluster sends its instances and accepts none.
        Send = "send",
        Receive = "receive",
        Both = "both",
    }
}

words! {
    /// Which instances of a tenant are shared. Restricted and private ones never are.
    Offered {
        Public = "public",
        /// Internal ones too.
        Internal = "internal",
    }
}

/// `POST /api/federation/peers`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AddPeerRequest {
    /// 1 to 64 ASCII letters, digits, `-`, `_`, `.`, `:`.
    pub name: String,
    /// The other cluster's Ed25519 key, as `rollcall federation key` prints it there.
    pub public_key: String,
    /// Client URLs of its nodes, in the order to try them, 1 to 9.
    pub urls: Vec<String>,
    /// The authorities of its nodes' certificates, in PEM. Default: those that this machine trusts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// Default: `both`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub direction: Option<Direction>,
    /// Maps tenants of this cluster to their names in the other one. Only these tenants are shared. Default:
    /// `default` to `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenants: Option<BTreeMap<String, String>>,
    /// Default: `public`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offered: Option<Offered>,
    /// Shares only instances with these labels, as `env=prod,!secret`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// 0 to 10. Below 6, nothing is shared in either direction. Default: 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trust: Option<f64>,
    /// If several clusters have an instance with the same id, the one with the highest priority is shown. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<u32>,
}

/// A peer cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PeerInfo {
    pub name: String,
    pub public_key: String,
    pub urls: Vec<String>,
    /// Whether the peer has its own certificate authorities.
    pub ca: bool,
    pub direction: Direction,
    pub tenants: BTreeMap<String, String>,
    pub offered: Offered,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    pub trust: f64,
    pub priority: u32,
    pub paused: bool,
    /// Whether the peer was removed and its data is still being deleted.
    pub leaving: bool,
    /// RFC 3339.
    pub added_at: String,
    /// What was received from the peer. Absent if nothing is accepted from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receiving: Option<ReceivingInfo>,
    /// How far sending has come. Only at the leader, and absent if nothing is sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sending: Option<SendingInfo>,
}

/// What this cluster has received from a peer cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReceivingInfo {
    /// How many of its instances are stored here.
    pub instances: u64,
    pub bytes: u64,
    /// All its changes up to this revision have arrived. `null` until the first full sync is complete.
    #[schema(required)]
    pub revision: Option<u64>,
    /// Instances received so far during a full sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resync_received: Option<u64>,
    /// Instances that it sent and that were not stored: there was no room, their tenant is not mapped, or they may
    /// not be shared.
    pub lacking: u64,
    /// When it was last heard from: RFC 3339. Absent if never.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heard_at: Option<String>,
    /// Whether it has been unreachable for a while.
    pub stale: bool,
    /// Time until its instances are removed if it sends nothing more, in cluster time.
    pub expires_in_ms: u64,
}

words! {
    /// How far sending to a peer cluster has come.
    SendingState {
        /// This cluster is asking the peer what it has already received.
        Asking = "asking",
        /// A full sync is running.
        Resyncing = "resyncing",
        /// The peer has everything, and receives changes as they happen.
        Following = "following",
        /// None of the peer's nodes can be reached.
        Failing = "failing",
    }
}

/// Progress of sending to a peer cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SendingInfo {
    pub state: SendingState,
    /// The peer has acknowledged everything up to this revision. `null` while that is unknown.
    #[schema(required)]
    pub acknowledged: Option<u64>,
    /// How many revisions the peer is behind, including those that are not shared with it.
    #[schema(required)]
    pub lag: Option<u64>,
    /// The progress of a full sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resync: Option<ResyncInfo>,
    /// Successful and failed requests since this node became leader.
    pub successes: u64,
    pub failures: u64,
    /// Instances that the protocol between clusters cannot represent.
    pub unsendable: u64,
    /// Instances that the peer did not accept.
    pub refused: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ResyncInfo {
    pub told: u64,
    pub total: u64,
}

/// The result of the last request to each peer cluster that receives instances.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PropagationRecord {
    pub peers_contacted: u64,
    pub successful_propagations: u64,
    pub failed_propagations: u64,
    pub propagation_results: Vec<PropagationResult>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PropagationResult {
    pub peer_id: String,
    pub success: bool,
    /// RFC 3339.
    pub at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_time_ms: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// `GET /api/federation`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct FederationResponse {
    /// This cluster's Ed25519 key. `null` until it has one.
    #[schema(required)]
    pub public_key: Option<String>,
    /// This cluster's identifier in messages. `null` until it has a key.
    #[schema(required)]
    pub did: Option<String>,
    /// The node that responded.
    pub node_id: u64,
    /// The leader. Only this node sends to peers, and knows how far that has come.
    #[schema(required)]
    pub leader_id: Option<u64>,
    /// Sorted by name.
    pub peers: Vec<PeerInfo>,
    /// Only at the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub propagation: Option<PropagationRecord>,
}

/// `POST /api/federation/key`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FederationKeyResponse {
    /// Ed25519, in base64.
    pub public_key: String,
    pub did: String,
}

/// `DELETE /api/federation/peers/{name}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemovePeerResponse {
    pub name: String,
    pub removed: bool,
}

/// `POST /klp/messages`: messages in their order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct KlpRequest {
    /// 1 to 256, all from one cluster.
    pub messages: Vec<KlpMessage>,
}

/// A message from one cluster to another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct KlpMessage {
    /// `SERVICE_REGISTRATION`, `SERVICE_STATUS_UPDATE`, `SERVICE_DEREGISTRATION`, `REGISTRY_SYNC`.
    #[serde(rename = "type")]
    pub message_type: String,
    /// The sender: `kind:did:KEY#ed25519`.
    pub source: String,
    /// The receiver, in the same form as `source`.
    pub target: String,
    /// The content. docs/reference/federation.md describes it.
    #[schema(value_type = Object)]
    #[serde(deserialize_with = "crate::json::literal")]
    pub payload: Map<String, Value>,
    pub metadata: KlpMetadata,
    /// 16 to 64 visible ASCII characters, different in each message.
    pub nonce: String,
    /// RFC 3339, within five minutes of the receiver's clock.
    pub timestamp: String,
    /// The sender's Ed25519 signature of the message without this field, as canonical JSON (RFC 8785).
    pub signature: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct KlpMetadata {
    pub priority: String,
    /// How long the content is valid without another message from the sender, in seconds.
    pub ttl: u64,
    /// Always 1: receivers do not pass messages on.
    pub hop_count: u32,
    pub trust_requirements: TrustRequirements,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TrustRequirements {
    /// How much the receiver must trust the sender.
    pub minimum_trust_score: f64,
    /// `none`, `basic`, `strong` or `cryptographic`. Signatures are always checked.
    pub verification_level: String,
}

/// The response to `POST /klp/messages`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KlpResponse {
    /// One result for each message, in the same order.
    pub results: Vec<KlpResult>,
    pub received: KlpReceived,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KlpResult {
    pub nonce: String,
    /// Whether the receiver now has the content of the message.
    pub accepted: bool,
    /// `applied`, `already_known`, `out_of_order`, `resync_needed`, `tenant_not_mapped`, `unreadable`, `not_offered`,
    /// `foreign_full`.
    pub code: String,
}

/// What the receiver has from this sender.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KlpReceived {
    /// `null` if the sender must start a full sync.
    #[schema(required)]
    pub stream: Option<KlpStream>,
    /// The receiver has everything up to this revision.
    pub revision: u64,
    /// The progress of a full sync, if one is running.
    #[schema(required)]
    pub resync: Option<KlpResync>,
    /// The latest timestamp of a message, in milliseconds since 1970. Older messages are refused.
    pub told_at_ms: u64,
}

/// The response to `POST /klp/changes`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct KlpChanges {
    /// The changes, each as a [`KlpMessage`].
    #[schema(value_type = Vec<KlpMessage>)]
    #[serde(deserialize_with = "crate::json::literal")]
    pub messages: Vec<Value>,
    /// A message with the nonce of the request. It says up to which revision the changes go, and the registry's
    /// present revision.
    #[schema(value_type = KlpMessage)]
    #[serde(deserialize_with = "crate::json::literal")]
    pub closing: Value,
}

/// Identifies a sequence of revisions: one epoch of the sender's registry, and one set of sharing rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KlpStream {
    pub epoch: u64,
    pub since: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KlpResync {
    pub at: u64,
    /// The number of the next instance to send.
    pub next: u64,
}

//! Why the members of a cluster do not reach each other.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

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

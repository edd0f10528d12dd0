//! The registrations that a node has refused.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The refusals of one client's registrations of one service, with the same error code.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct RefusedRegistration {
    /// Absent if the request was refused before its tenant was known, as for its token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// As the client spelled it, or the id of the instance for a check. Absent if the node found none in the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The IP address that the connection came from, which may be that of a proxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// The path of the last request, as in this document.
    pub route: String,
    /// As in a problem document.
    pub code: String,
    /// What the last response said, as one short line without secrets.
    pub reason: String,
    pub count: u64,
    /// RFC 3339, by the node's clock.
    pub last_at: String,
}

/// `GET /api/cluster/refused-registrations`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct RefusedRegistrations {
    /// The latest first. A node remembers up to 100.
    pub refusals: Vec<RefusedRegistration>,
}

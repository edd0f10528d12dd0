//! The creation and removal of tenants, and the end of `auth`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::AccessMode;

/// `POST /api/tenants`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct TenantRequest {
    pub name: String,
    /// Default: `strict`. A tenant that exists keeps its mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<AccessMode>,
}

/// A tenant that exists now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct CreatedTenant {
    pub name: String,
    pub mode: AccessMode,
    /// False if it existed before.
    pub changed: bool,
}

/// `DELETE /api/tenants`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct RemovedTenant {
    pub name: String,
    /// False if there was no such tenant.
    pub changed: bool,
}

/// `DELETE /api/cluster/auth`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct AuthEnded {
    /// False if the cluster required no tokens before.
    pub changed: bool,
}

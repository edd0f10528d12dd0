//! What is wrong in each tenant, for callers that may read all tenants.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{DownService, StatusCounts};

/// A tenant with a service that is down, or with an instance that is degraded, in error or offline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct TenantTrouble {
    pub tenant: String,
    /// Of all its instances.
    pub statuses: StatusCounts,
    /// The last 10 services that went down, the latest first.
    pub down: Vec<DownService>,
    /// The number of all that are down.
    pub down_count: u64,
}

/// `GET /api/tenants/trouble`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct TenantsTrouble {
    /// Up to 1,000. Those with a service that is down come first, and each group is sorted by name.
    pub tenants: Vec<TenantTrouble>,
    /// The number of all tenants with trouble.
    pub total_count: u64,
    pub revision: u64,
}

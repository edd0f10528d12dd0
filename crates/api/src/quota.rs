//! Quotas of tenants.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::group::StatusCounts;
use crate::service::{UnknownWord, words};

words! {
    /// What a quota limits. The cluster counts registrations and bytes; each node counts the others for itself.
    QuotaKind {
        Registrations = "registrations",
        Bytes = "bytes",
        Watchers = "watchers",
        RequestsPerSecond = "requests_per_second",
    }
}

/// `PUT /api/quota`: the limits of a tenant. Without a limit, the tenant may use any amount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QuotaLimits {
    /// Registered instances, including offline ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 4_294_967_295_u64)]
    pub registrations: Option<u64>,
    /// Total size of registrations, with the metadata that heartbeats reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// For each node. Replaces the limit in the node's configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 4_294_967_295_u64)]
    pub watchers: Option<u64>,
    /// For each node. Heartbeats have a separate allowance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 1_000_000)]
    pub requests_per_second: Option<u64>,
}

/// What a tenant uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuotaUsage {
    pub registrations: u64,
    pub bytes: u64,
    /// At the node that responded.
    pub watchers: u64,
}

/// A tenant's limits and usage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuotaResponse {
    pub tenant: String,
    pub limits: QuotaLimits,
    pub used: QuotaUsage,
}

/// A tenant with what it has and may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TenantInfo {
    pub tenant: String,
    /// The number of its instances.
    pub instances: u64,
    pub statuses: StatusCounts,
    pub limits: QuotaLimits,
    pub used: QuotaUsage,
}

/// `GET /api/tenants`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TenantsResponse {
    /// The tenants that were created, or have instances or quotas, sorted by name.
    pub tenants: Vec<TenantInfo>,
    /// All tenants, not only those on this page.
    pub total_count: u64,
    /// The `after` of the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_after: Option<String>,
    /// The revision of the registry that this response shows.
    pub revision: u64,
}

/// The quota that a request would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuotaExceeded {
    pub quota: QuotaKind,
    pub limit: u64,
    pub used: u64,
}

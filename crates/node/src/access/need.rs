//! What a protocol declares about each of its endpoints.

use rollcall_registry::{AccessRole, Verb};

/// The rights that a token must have to call an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Need {
    pub role: AccessRole,
    /// None if a token with any verb is enough.
    pub verb: Option<Verb>,
    pub reach: RequiredReach,
}

/// Which tenants a token must be for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredReach {
    /// The tenant of the request.
    Tenant,
    /// Any. The request is about all that the token is for: its own tenant, or the cluster.
    Own,
    /// All tenants, although the request is about one. Tenants cannot decide this about themselves.
    AnyTenant,
    /// All tenants. The request is about the cluster.
    Cluster,
}

/// Decides when an overloaded node refuses a request, and to which quota of its tenant the request counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// Never refused, and counts to no quota.
    Always,
    /// Refused first.
    Read,
    /// Like a read, but the node reserves room for a few. Operators need these requests when something is wrong.
    Diagnostics,
    /// Refused after reads.
    Write,
    /// Refused last, because instances would expire. Heartbeats have a quota of their own.
    Heartbeat,
}

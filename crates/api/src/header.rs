//! Names of HTTP headers with a meaning in this API, in lower case, which HTTP/2 requires.

/// On responses: the revision that was written, or that the response shows.
pub const REVISION: &str = "rollcall-revision";

/// On responses to reads: milliseconds since this node last knew from the leader that its state was current. 0 for
/// linearizable reads.
pub const STALENESS_MS: &str = "rollcall-staleness-ms";

/// A node is stale if its [`STALENESS_MS`] is above this. An ordinary failover takes less.
pub const STALE_AFTER_MS: u64 = 3_000;

/// On responses with a revision: its epoch, which rises when the registry is restored or recovered. Revisions of
/// different epochs cannot be compared.
pub const EPOCH: &str = "rollcall-epoch";

/// On backups: the index of the last log entry in it.
pub const APPLIED_INDEX: &str = "rollcall-applied-index";

/// On responses: the id of the node that responded.
pub const NODE: &str = "rollcall-node";

/// On responses: the first digits of the cluster's id. A lease, a revision or a resume point of one cluster means
/// something else in another. On requests: the cluster that may answer. A node of another one refuses the request.
pub const CLUSTER: &str = "rollcall-cluster";

/// On requests: the [version](crate::MemberList::version) of the client's list of members, or `none`. On responses to
/// these: the node's [list](crate::MemberList) as JSON, if that is another one.
pub const MEMBERS: &str = "rollcall-members";

/// On requests for a watch: [`SHORT_EVENTS`] lets the node send events with a [`base`](crate::watch::EventBase).
pub const EVENTS: &str = "rollcall-events";

/// The only value of [`EVENTS`] that has an effect.
pub const SHORT_EVENTS: &str = "short";

/// On requests and responses: identifies the request in logs, at most 128 visible ASCII characters. Default:
/// generated.
pub const REQUEST_ID: &str = "x-request-id";

/// On requests: how long the server may take, in milliseconds, 1 to 60,000. Default: 8,000.
pub const REQUEST_TIMEOUT_MS: &str = "x-request-timeout-ms";

/// On requests: the tenant. Default: the tenant of the token, or else `default`. A token for one tenant cannot be
/// used for another.
pub const TENANT_ID: &str = "x-tenant-id";

/// On requests and responses: W3C trace context.
pub const TRACEPARENT: &str = "traceparent";

/// The media type of errors.
pub const PROBLEM_JSON: &str = "application/problem+json";

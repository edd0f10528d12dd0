//! The cluster's status and digest, for operators.

use std::time::Duration;

use axum::extract::{Extension, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{Cluster, ConnectionsResponse, DigestResponse, Problem, RefusedRegistrations, build};
use rollcall_node::{Node, rfc3339};
use tokio::time::Instant;

use super::{params, translate};
use crate::http::{ActiveRequest, Failure, RequestCaller, json, with_read_headers};

/// How long a request waits for the digest of a later index.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Show the cluster as this node sees it
///
/// Every node answers, with or without a leader.
#[utoipa::path(
    get, path = "/api/cluster/status", tag = "cluster", operation_id = "clusterStatus",
    responses(
        (status = 200, description = "Members and progress", body = Cluster),
        (status = 400, description = "The request is faulty. The response names every fault", body = Problem),
    ),
)]
pub(super) async fn status(State(node): State<Node>, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    let ((status, mut errors, shown), mut health) =
        tokio::try_join!(node.status_with_errors(), node.member_health())?;
    let mut status = translate::cluster_status(status);
    status.cluster_name = node.cluster_name().map(str::to_owned);
    for member in &mut status.members {
        member.last_error = errors.remove(&member.node_id).map(translate::peer_error);
        let health = health.remove(&member.node_id);
        (member.started_at, member.warnings) =
            health.map(|health| (rfc3339(health.started_at), health.warnings)).unzip();
    }
    let response = json(StatusCode::OK, &status);
    Ok(match shown {
        Some(shown) => with_read_headers(shown, response),
        None => response,
    })
}

/// Check whether the members could connect anew
///
/// Each member that answers this node opens a new connection to each other one, with the certificates that its files
/// have now. This takes some seconds if a connection hangs.
#[utoipa::path(
    get, path = "/api/cluster/connections", tag = "cluster", operation_id = "clusterConnections",
    responses(
        (status = 200, description = "The connections that failed", body = ConnectionsResponse),
        (status = 400, description = "The request is faulty. The response names every fault", body = Problem),
    ),
)]
pub(super) async fn connections(State(node): State<Node>, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    let found = node.check_connections().await?;
    let failures = found.failures.into_iter().map(translate::peer_error).collect();
    Ok(json(StatusCode::OK, &ConnectionsResponse::new(found.checked, failures)))
}

/// List the registrations that this node has refused
///
/// The list covers all tenants and the last day, unless the node has restarted since. Each node has its own.
#[utoipa::path(
    get, path = "/api/cluster/refused-registrations", tag = "cluster", operation_id = "listRefusedRegistrations",
    responses(
        (status = 200, description = "The latest first", body = RefusedRegistrations),
        (status = 400, description = "The request is faulty. The response names every fault", body = Problem),
    ),
)]
pub(super) async fn refused_registrations(
    Extension(request): Extension<ActiveRequest>,
    _: RequestCaller,
    uri: Uri,
) -> Result<Response, Failure> {
    params::none(&uri)?;
    let refusals = request.context().refused_registrations.list(Instant::now().into_std());
    Ok(json(StatusCode::OK, &build!(RefusedRegistrations { refusals })))
}

/// Get a digest of the whole state
///
/// Without `index`, it is the digest of the last log entry that the node has applied. At the same index, all nodes
/// have the same digest.
#[utoipa::path(
    get, path = "/api/cluster/digest", tag = "cluster", operation_id = "clusterDigest",
    params(("index" = Option<u64>, Query, description = "The log index. The node waits for it up to 5 s")),
    responses(
        (status = 200, description = "The digest", body = DigestResponse),
        (status = 400, description = "The request is faulty. The response names every fault", body = Problem),
        (status = 410, description = "`digest_gone`: the node has passed the index and no longer keeps its digest", body = Problem),
        (status = 504, description = "`index_not_reached`", body = Problem),
    ),
)]
pub(super) async fn digest(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let index = params::index(&uri)?;
    let (applied_index, digest) = node.digest(&by, index, Instant::now() + DIGEST_TIMEOUT).await?;
    let epoch = node.read(&by, |view| view.epoch()).0;
    let answer = DigestResponse { applied_index, digest: digest.to_string(), epoch };
    Ok(json(StatusCode::OK, &answer))
}

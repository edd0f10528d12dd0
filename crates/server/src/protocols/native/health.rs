//! Probes for orchestrators, and the node's metrics.

use axum::extract::{Extension, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::Response;
use rollcall_api::{Problem, ReadinessCheck};
use rollcall_net::Warning;
use rollcall_node::Node;
use rollcall_replica::Check;
use serde::Serialize;
use tokio::time::Instant;
use utoipa::ToSchema;

use super::{Native, params};
use crate::blocking;
use crate::http::{ActiveRequest, EdgeContext, Failure, json};
use crate::limits::REQUEST_TIMEOUT;
use crate::metrics;

const OPEN_METRICS: &str = "application/openmetrics-text";

/// `GET /livez`, `GET /readyz`.
#[derive(Serialize, ToSchema)]
pub(in crate::protocols) struct Health {
    pub(in crate::protocols) status: &'static str,
    /// Not in `/livez`.
    #[serde(flatten)]
    #[schema(value_type = Served)]
    pub(in crate::protocols) served: Option<Served>,
    /// With `?verbose`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(in crate::protocols) checks: Vec<ReadinessCheck>,
    /// With `?verbose`: problems that do not stop the node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(in crate::protocols) warnings: Vec<HealthWarning>,
}

#[derive(Serialize, ToSchema)]
pub(in crate::protocols) struct HealthWarning {
    pub(in crate::protocols) name: String,
    pub(in crate::protocols) detail: String,
}

/// The members that Protolink's probes read in a registry's `/healthz` and `/readyz`.
#[derive(Serialize, ToSchema)]
pub(in crate::protocols) struct Served {
    #[schema(required = false)]
    pub(in crate::protocols) ready: bool,
    #[schema(required = false)]
    transport: &'static str,
    /// Where clients reach this node.
    #[schema(required = false)]
    url: String,
    #[schema(required = false)]
    capabilities: TransportCapabilities,
    #[schema(required = false)]
    metrics: TransportMetrics,
}

#[derive(Serialize, ToSchema)]
struct TransportCapabilities {
    networked: bool,
    streaming: bool,
    tls: bool,
    bidirectional: bool,
    persistent_connections: bool,
}

/// Requests by all protocols since this process started.
#[derive(Serialize, ToSchema)]
struct TransportMetrics {
    requests_started: u64,
    requests_succeeded: u64,
    requests_failed: u64,
    active_requests: u64,
}

/// The members for Protolink's probes.
pub(in crate::protocols) fn served(front: &EdgeContext, ready: bool) -> Served {
    let EdgeContext { url, is_secure, metrics, .. } = front;
    let (requests_succeeded, requests_failed) = metrics.http.succeeded_and_failed();
    let active_requests = u64::try_from(metrics.active_requests.get()).unwrap_or(0);
    Served {
        ready,
        transport: "http",
        url: url.clone(),
        capabilities: TransportCapabilities {
            networked: true,
            streaming: false,
            tls: *is_secure,
            bidirectional: false,
            persistent_connections: true,
        },
        metrics: TransportMetrics {
            requests_started: requests_succeeded + requests_failed + active_requests,
            requests_succeeded,
            requests_failed,
            active_requests,
        },
    }
}

/// Fails if the process is stuck.
pub(in crate::protocols) fn check_alive(node: &Node) -> Result<(), Failure> {
    match node.is_alive() {
        true => Ok(()),
        false => {
            let detail = "the node has stopped applying log entries";
            Err(Failure::new(StatusCode::SERVICE_UNAVAILABLE, "stuck", detail))
        }
    }
}

/// Whether the process is alive
///
/// This does not depend on the quorum: a node that waits for other nodes is alive.
#[utoipa::path(
    get, path = "/livez", tag = "health", operation_id = "livez",
    responses(
        (status = 200, description = "Alive", body = Health),
        (status = 503, description = "`stuck`: restart the process", body = Problem),
    ),
)]
pub(super) async fn livez(State(node): State<Node>) -> Result<Response, Failure> {
    check_alive(&node)?;
    Ok(json(StatusCode::OK, &Health { status: "alive", served: None, checks: Vec::new(), warnings: Vec::new() }))
}

/// Whether the node can take requests
///
/// A node is ready if it can call a leader, has caught up, can write to its disk, and was not asked to stop. The successor
/// of a voter must also have taken its vote. Warnings do not make a node unready: `disk_space`, `clock_offset`,
/// `tls_expiry`, `tls_files`, `peer_tls_expiry`, `peer_tls_files`, `backup`, `embeddings`, `other_cluster`,
/// `state_differs`, `issuer_keys`, `checks_contradicted`, `checks_without_result`, `name_servers`, `disk_hangs`,
/// `audit_hangs`, and from its start `slow_flush`, `filesystem`, `open_files`.
#[utoipa::path(
    get, path = "/readyz", tag = "health", operation_id = "readyz",
    params(
        ("verbose" = Option<bool>, Query, description = "List all checks, and the warnings"),
        ("lookups" = Option<bool>, Query, description = "Ask only whether the node can answer lookups from its own state, for which it needs no leader"),
    ),
    responses(
        (status = 200, description = "Ready", body = Health),
        (status = 400, description = "The request is faulty. The response names every fault", body = Problem),
        (status = 503, description = "`not_ready`: the checks that failed are in `errors`", body = Problem),
    ),
)]
pub(in crate::protocols) async fn readyz(
    State(node): State<Node>,
    Extension(work): Extension<ActiveRequest>,
    uri: Uri,
) -> Result<Response, Failure> {
    let params::Readiness { verbose, lookups } = params::readiness(&uri)?;
    let checks = if lookups { node.readiness_for_lookups() } else { node.readiness() };
    let check = |Check { name, ok, detail }| ReadinessCheck { name: name.to_owned(), ok, detail };
    let mut checks: Vec<_> = checks.into_iter().map(check).collect();
    if checks.iter().all(|check| check.ok) {
        if !verbose {
            checks.clear();
        }
        let warning = |Warning { name, detail }| HealthWarning { name: name.to_owned(), detail };
        let notices = match verbose {
            true => blocking::REPORTS.start_by(Instant::now() + REQUEST_TIMEOUT, move || node.warnings()).await?,
            false => Vec::new(),
        };
        let (served, warnings) = (Some(served(work.context(), true)), notices.into_iter().map(warning).collect());
        return Ok(json(StatusCode::OK, &Health { status: "ready", served, checks, warnings }));
    }
    let failed = checks.iter().filter(|check| !check.ok);
    let failure = Failure::not_ready(failed.map(|check| (check.name.clone(), check.detail.clone())));
    Err(if verbose { failure.with_checks(checks) } else { failure })
}

/// Get this node's metrics
///
/// In the text format of Prometheus, or as OpenMetrics for clients that accept it. Prometheus does.
#[utoipa::path(
    get, path = "/metrics", tag = "health", operation_id = "metrics",
    responses(
        (status = 200, description = "All metrics", content(
            (String = "text/plain"),
            (String = "application/openmetrics-text"),
        )),
        (status = 400, description = "The request is faulty. The response names every fault", body = Problem),
    ),
)]
pub(super) async fn metrics(State(native): State<Native>, headers: HeaderMap, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    let text = blocking::REPORTS.start_by(Instant::now() + REQUEST_TIMEOUT, move || native.exposition.text()).await?;
    let mut accepted = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let (content_type, text) = if accepted.any(|accepted| accepted.contains(OPEN_METRICS)) {
        ("application/openmetrics-text; version=1.0.0; charset=utf-8", text)
    } else {
        ("text/plain; version=0.0.4; charset=utf-8", metrics::to_prometheus_text(&text))
    };
    let mut response = Response::new(text.into());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    Ok(response)
}

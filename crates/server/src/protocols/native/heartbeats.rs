//! Heartbeats: for one instance, and for many leases at once.

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use rollcall_api::{
    HeartbeatRequest, HeartbeatResponse, HeartbeatsRequest, HeartbeatsResponse, LeaseReport, Problem,
};
use rollcall_node::{Error, HandledLeases, Node, Report, wall};
use rollcall_registry::{InstanceId, LeaseId, Refusal};

use super::deregistrations::{lease_ids, lease_set, refused_leases};
use super::{Native, params, parse, translate};
use crate::http::{
    Failure, PathParam, RequestCaller, WriteRefusals, body_missing, json, json_text, parse_body, parse_body_up_to,
    set_revision_header,
};
use crate::registration::metadata_in;
use crate::render::heartbeat_response;

/// Send one heartbeat
///
/// It renews the instance's lease. The body is optional. If it reports another status or other metadata, the instance
/// gets a new revision and keeps its lease.
#[utoipa::path(
    post, path = "/api/services/{id}/heartbeat", tag = "heartbeats", operation_id = "heartbeat",
    params(("id" = String, Path, description = "The instance's id")),
    request_body(content = Option<HeartbeatRequest>),
    responses(
        WriteRefusals,
        (status = 200, description = "Renewed", body = HeartbeatResponse),
        (status = 404, description = "`lease_not_found`: register again", body = Problem),
        (status = 409, description = "`lease_superseded`: a newer registration has the id; stop", body = Problem),
    ),
)]
pub(super) async fn heartbeat(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<InstanceId>,
    request: Request,
) -> Result<Response, Failure> {
    params::none(request.uri())?;
    let request = parse_body(request, by.deadline(), parse::heartbeat).await?.unwrap_or_default();
    let HeartbeatRequest { lease_id, status, metadata } = request;
    let report = Report {
        lease: lease_id.map(LeaseId),
        status: status.map(translate::status_in),
        metadata: metadata.map(metadata_in),
    };
    let renewed = node.heartbeat(&by, &id, report).await.map_err(|error| match error {
        Error::Refused(Refusal::LeaseNotFound) if lease_id.is_none() => {
            Failure::new(StatusCode::NOT_FOUND, "lease_not_found", format!("Service not found: {id}"))
        }
        error => error.into(),
    })?;
    let mut response = json_text(StatusCode::OK, heartbeat_response(&id, &renewed, wall()));
    set_revision_header(&mut response, renewed.revision);
    Ok(response)
}

/// Renew many leases at once
///
/// The answer lists the leases that could not be renewed. All others are renewed. `reports` has what some of the
/// instances report, as in a heartbeat for one instance.
#[utoipa::path(
    post, path = "/api/heartbeats", tag = "heartbeats", operation_id = "heartbeats",
    request_body = HeartbeatsRequest,
    responses(
        WriteRefusals,
        (status = 200, description = "The number of renewed leases, the other leases, and reports that the node refused", body = HeartbeatsResponse),
        (status = 413, description = "`body_too_large`: more than 4 MiB", body = Problem),
    ),
)]
pub(super) async fn heartbeats(
    State(native): State<Native>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    params::none(request.uri())?;
    let request = parse_body_up_to(request, native.limits.batch_bytes_max, by.deadline(), parse::heartbeats).await?;
    let HeartbeatsRequest { leases, reports } = request.ok_or_else(body_missing)?;
    let reports = reports.into_iter().map(|LeaseReport { lease_id, status, metadata }| rollcall_node::LeaseReport {
        lease: LeaseId(lease_id),
        status: status.map(translate::status_in),
        metadata: metadata.map(metadata_in),
    });
    let handled = native.node.renew_and_report(&by, lease_set(leases), reports.collect()).await?;
    let HandledLeases { done, not_found, superseded, refused, revision } = handled;
    let answer = HeartbeatsResponse {
        renewed: done as u64,
        not_found: lease_ids(&not_found),
        superseded: lease_ids(&superseded),
        refused: refused_leases(refused),
    };
    let mut response = json(StatusCode::OK, &answer);
    set_revision_header(&mut response, revision);
    Ok(response)
}

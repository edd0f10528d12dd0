//! Adds and removes the named checks of an instance. They are no part of its registration, which every reader sees,
//! because they can have secrets.

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use rollcall_api::{CheckType, NamedCheckRequest, Problem, segment};
use rollcall_node::checks::{
    INTERVAL_MS_MAX, INTERVAL_MS_MIN, Probe, ProbeHeaders, THRESHOLD_MAX, TIMEOUT_MS_MAX, TIMEOUT_MS_MIN,
    check_server_name,
};
use rollcall_node::{Error, Node};
use rollcall_registry::checks::CHECK_ID_BYTES_MAX;
use rollcall_registry::ids::check_name;
use rollcall_registry::{
    CheckDefinition, CheckSecret, CheckSource, CheckState, HealthChange, InstanceId, NewCheck, Refusal, Revision,
    Subject,
};
use serde_json::Value;

use super::params;
use crate::http::{
    Failure, Faults, Fields, Path, PathParam, RequestCaller, WriteRefusals, object, parse_body, set_revision_header,
};
use crate::registration::name_rule;

/// Add or replace a named check of an instance
///
/// The instance has the status `error` until a new check has passed, and while the check fails or cannot run. A replaced
/// check keeps its state until its results contradict it.
#[utoipa::path(
    put, path = "/api/services/{id}/checks/{check}", tag = "services", operation_id = "setNamedCheck",
    params(("id" = String, Path, description = "The instance's id"), ("check" = String, Path, description = "The check's id")),
    request_body = NamedCheckRequest,
    responses(
        WriteRefusals,
        (status = 204, description = "The instance has the check"),
        (status = 404, description = "`not_found`", body = Problem),
        (status = 409, description = "`too_many_rulings`: the instance has 32 checks; `feature_level_too_low`", body = Problem),
    ),
)]
pub(super) async fn put(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<InstanceId>,
    Path((_, check)): Path<(String, String)>,
    request: Request,
) -> Result<Response, Failure> {
    params::none(request.uri())?;
    let check = check_id(&check)?;
    let parsed = parse_body(request, by.deadline(), parse).await?;
    let (probe, headers) = parsed.ok_or_else(|| Failure::fault("url", "is required"))?;
    if let Some(obstacle) = node.probe_obstacle(&probe, &headers) {
        return Err(Failure::fault("url", format!("cannot be checked: {obstacle}")));
    }
    let definition = CheckDefinition {
        id: check.into(),
        name: check.into(),
        notes: "".into(),
        source: CheckSource::Nodes { spec: probe.to_json().into() },
        remove_after_ms: None,
    };
    let secret = headers.to_text().map(CheckSecret::new);
    let new = NewCheck { definition, secret, first: CheckState::Unchecked, output: "".into() };
    Ok(done(node.change_health(&by, Subject::Instance(id), HealthChange::PutCheck(Box::new(new))).await?))
}

/// Remove a named check of an instance
#[utoipa::path(
    delete, path = "/api/services/{id}/checks/{check}", tag = "services", operation_id = "removeNamedCheck",
    params(("id" = String, Path, description = "The instance's id"), ("check" = String, Path, description = "The check's id")),
    responses(
        WriteRefusals,
        (status = 204, description = "The check is removed"),
        (status = 404, description = "`not_found`: no such instance or check", body = Problem),
        (status = 409, description = "`feature_level_too_low`", body = Problem),
    ),
)]
pub(super) async fn remove(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<InstanceId>,
    Path((_, check)): Path<(String, String)>,
    uri: Uri,
) -> Result<Response, Failure> {
    params::none(&uri)?;
    let check = check_id(&check)?;
    match node.change_health(&by, Subject::Instance(id), HealthChange::RemoveCheck { id: check.into() }).await {
        Err(Error::Refused(Refusal::LeaseNotFound)) => Err(not_found(check)),
        removed => Ok(done(removed?)),
    }
}

pub(super) fn check_id(in_path: &str) -> Result<&str, Failure> {
    let id = segment::unescape(in_path);
    check_name(id, CHECK_ID_BYTES_MAX).map_err(|error| Failure::fault("check", error.to_string()))?;
    Ok(id)
}

pub(super) fn not_found(check: &str) -> Failure {
    Failure::new(StatusCode::NOT_FOUND, "not_found", format!("the instance has no check `{check}`"))
}

fn done(revision: Revision) -> Response {
    let mut response = StatusCode::NO_CONTENT.into_response();
    set_revision_header(&mut response, revision);
    response
}

fn parse(body: Value) -> Result<(Probe, ProbeHeaders), Faults> {
    object(body, |fields| {
        let mut headers = headers(fields);
        let mut probe = None;
        fields.required("url", |url| Probe::new(url, &mut headers).map(|made| probe = Some(made)));
        let (method, follows_redirects) = (fields.word("method"), fields.boolean("follows_redirects"));
        let service = fields.checked("service", name_rule);
        let tls_skip_verify = fields.boolean("tls_skip_verify");
        let tls_server_name = fields.checked("tls_server_name", check_server_name);
        let interval_ms = fields.number("interval_ms", INTERVAL_MS_MIN, INTERVAL_MS_MAX);
        let timeout_ms = fields.number("timeout_ms", TIMEOUT_MS_MIN, TIMEOUT_MS_MAX);
        let passes_needed = fields.number("passes_needed", 1, THRESHOLD_MAX);
        let failures_needed = fields.number("failures_needed", 1, THRESHOLD_MAX);
        let probe = probe?;
        for (member, is_given, needed) in [
            ("method", method.is_some(), CheckType::Http),
            ("headers", !headers.is_empty(), CheckType::Http),
            ("follows_redirects", follows_redirects.is_some(), CheckType::Http),
            ("service", service.is_some(), CheckType::Grpc),
        ] {
            if is_given && probe.check_type() != needed {
                fields.fault(
                    member,
                    format!("is only for {needed} checks, and this check uses {}", probe.check_type()),
                );
            }
        }
        let probe = Probe {
            method: method.unwrap_or(probe.method),
            service: service.unwrap_or_default(),
            follows_redirects: follows_redirects.unwrap_or(probe.follows_redirects),
            tls_skip_verify: tls_skip_verify.unwrap_or(probe.tls_skip_verify),
            tls_server_name,
            interval_ms: interval_ms.unwrap_or(probe.interval_ms),
            timeout_ms: timeout_ms.unwrap_or(probe.timeout_ms),
            passes_needed: passes_needed.unwrap_or(probe.passes_needed),
            failures_needed: failures_needed.unwrap_or(probe.failures_needed),
            ..probe
        };
        Some((probe, headers))
    })
}

fn headers(fields: &mut Fields<'_>) -> ProbeHeaders {
    let mut headers = ProbeHeaders::default();
    let added = fields.object("headers").unwrap_or_default().iter().try_for_each(|(name, value)| {
        let value = value.as_str().ok_or_else(|| "must have a string for each name".to_owned())?;
        headers.add(name, value).map_err(|error| error.to_string())
    });
    if let Err(message) = added {
        fields.fault("headers", message);
    }
    headers
}

//! Adds and removes the named checks of an instance. They are no part of its stored registration, which every reader
//! sees, because they can have secrets.

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use rollcall_api::{Fault, NamedCheckRequest, Problem, segment};
use rollcall_check::NamedCheck;
use rollcall_node::{Error, NewRegistration, Node};
use rollcall_registry::health::checks::CHECK_ID_BYTES_MAX;
use rollcall_registry::ids::check_name;
use rollcall_registry::{
    CheckDefinition, CheckSecret, CheckSource, CheckState, HealthChange, InstanceId, LifetimeChoice, NewCheck,
    Refusal, Registered, RegisteredChecks, Revision, Subject,
};

use super::{params, services};
use crate::http::{Failure, Faults, Path, PathParam, RequestCaller, WriteRefusals, parse_body, set_revision_header};

const SECRET_IN_SIGNED: &str =
    "cannot have headers or a password in a signed registration, because every reader can get the signed document";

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
        (status = 409, description = "`too_many_rulings`: the instance has 32 checks", body = Problem),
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
    let parse = |body| NamedCheck::parse(check, body).map_err(Faults::from_iter);
    let parsed = parse_body(request, by.deadline(), parse).await?;
    let check = parsed.ok_or_else(|| Failure::fault("url", "is required, or path"))?;
    let mut url = String::new();
    if check.probe.is_relative() {
        // The client may just have registered at another node.
        node.wait_for_latest(&by).await?;
        let found = node.read(&by, |view| view.get(&id)).ok_or_else(|| services::not_found(&id))?;
        url.push_str(found.instance.registration().url);
    }
    may_run(&node, &check, &url).map_err(|fault| Failure::from_faults(Faults::from_iter([fault])))?;
    let change = HealthChange::PutCheck(Box::new(to_registry(&check)));
    Ok(done(node.change_health(&by, Subject::Instance(id), change).await?))
}

/// Registers an instance. If it comes with `checks`, they replace its earlier ones.
pub(super) async fn register(
    node: &Node,
    by: &RequestCaller,
    new: NewRegistration,
    checks: Option<Vec<NamedCheck>>,
    expires: Option<bool>,
) -> Result<Registered, Failure> {
    let lifetime = if expires == Some(false) { LifetimeChoice::Checks } else { LifetimeChoice::Lease };
    if checks.is_none() && lifetime == LifetimeChoice::Lease {
        return Ok(node.register(by, new).await?);
    }
    let (replace, checks) = (checks.is_some(), checks.unwrap_or_default());
    let (url, is_signed) = (new.registration.view().url, new.key.is_some());
    let fault = |check: &NamedCheck| {
        if is_signed && !check.headers.is_empty() {
            return Some(check.fault(SECRET_IN_SIGNED));
        }
        // An SDK gives up if it cannot register again. So while checks are off, the node accepts them.
        if node.checks_enabled() { may_run(node, check, url).err() } else { check.probe_at(url).err() }
    };
    let faults: Faults = checks.iter().filter_map(fault).collect();
    if !faults.is_empty() {
        return Err(Failure::from_faults(faults));
    }
    let checks = checks.iter().map(to_registry).collect();
    let checks = RegisteredChecks { checks, replace, machine: None, lifetime };
    Ok(node.register_with_checks(by, new, checks).await?)
}

fn may_run(node: &Node, check: &NamedCheck, instance_url: &str) -> Result<(), Fault> {
    let obstacle = node.probe_obstacle(&check.probe_at(instance_url)?, &check.headers);
    obstacle.map_or(Ok(()), |obstacle| Err(check.fault(format!("cannot be checked: {obstacle}"))))
}

fn to_registry(NamedCheck { id, probe, headers, .. }: &NamedCheck) -> NewCheck {
    let definition = CheckDefinition {
        id: id.as_str().into(),
        name: id.as_str().into(),
        notes: "".into(),
        source: CheckSource::Nodes { spec: probe.to_json().into() },
        remove_after_ms: None,
    };
    let secret = headers.to_text().map(CheckSecret::new);
    NewCheck { definition, secret, first: CheckState::Unchecked, output: "".into() }
}

/// Remove a named check of an instance
#[utoipa::path(
    delete, path = "/api/services/{id}/checks/{check}", tag = "services", operation_id = "removeNamedCheck",
    params(("id" = String, Path, description = "The instance's id"), ("check" = String, Path, description = "The check's id")),
    responses(
        WriteRefusals,
        (status = 204, description = "The check is removed"),
        (status = 404, description = "`not_found`: no such instance or check", body = Problem),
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

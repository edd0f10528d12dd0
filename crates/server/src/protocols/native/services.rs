//! Registration, reading and deregistration of one instance.

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{DeregisterRequest, DeregisterResponse, Instance, Problem, Registered, Registration};
use rollcall_node::{Error, NewRegistration, Node, ReadPoint, mark_refreshed};
use rollcall_registry::health::checks::SOURCE_CHECK;
use rollcall_registry::{InstanceId, LeaseId, OwnerKey, Refusal, RegisteredStatus, SignatureMode};
use rollcall_signature::Signature;
use serde_json::Value;
use uuid::Uuid;

use super::signing::{self, SignedContent};
use super::{Native, named_checks, params, parse, refresh_peers, translate};
use crate::http::{
    Failure, PathParam, ReadRefusals, RequestCaller, WriteRefusals, body_missing, condition, json, json_text,
    parse_body, parse_body_up_to, set_entity_tag, set_revision_header, with_read_headers,
};
use crate::registration;
use crate::render::{object_bytes, registered_response};

/// Register an instance
///
/// The same content again renews the lease. Other content with the same id is a new incarnation, with a new lease.
/// Another `status` alone keeps the lease, unless the registration is signed.
#[utoipa::path(
    post, path = "/api/services/register", tag = "services", operation_id = "register",
    params(
        ("If-Match" = Option<String>, Header, description = "`*`, or the quoted revision to replace"),
        ("If-None-Match" = Option<String>, Header, description = "`*`: only create"),
    ),
    request_body = Registration,
    responses(
        WriteRefusals,
        (status = 201, description = "Created", body = Registered),
        (status = 200, description = "Replaced or renewed", body = Registered),
        (status = 401, description = "`invalid_signature`", body = Problem),
        (status = 403, description = "`signature_required`: the tenant requires signatures, or the owner has a key; `owner_key_mismatch`: the owner has another key; `owner_mismatch`: the instance belongs to another owner; `signature_replayed`: the owner has replaced or removed this registration", body = Problem),
        (status = 409, description = "`too_many_owner_keys`; `signatures_changed`", body = Problem),
        (status = 412, description = "`precondition_failed`: the condition does not hold", body = Problem),
        (status = 413, description = "`body_too_large`: more than 64 KiB", body = Problem),
        (status = 415, description = "`unsupported_media_type`: not JSON", body = Problem),
    ),
)]
pub(super) async fn register(
    State(native): State<Native>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    params::none(request.uri())?;
    let node = &native.node;
    let condition = condition(request.headers())?;
    let are_checked = node.signature_mode(&by) != SignatureMode::Off;
    let parse = |body: Value| {
        let signed = if are_checked { SignedContent::read(&body) } else { None };
        registration::parse_with_checks(body, native.limits).map(|request| (request, signed))
    };
    let parsed = parse_body_up_to(request, native.limits.bytes_max, by.deadline(), parse).await;
    let parsed = parsed.map_err(|failure| failure.with_context("Registration validation failed"))?;
    let ((mut request, checks), signed) = parsed.ok_or_else(body_missing)?;
    let signed = signed.map(|content| content.verify(&mut request)).transpose()?;
    let (status, expires) = (request.status.map(translate::status_in), request.expires);
    let mut registration = registration::to_registry(request, native.limits, new_id);
    if let Some(signed) = &signed {
        registration.extras.set_signed_document(&signed.document);
    }
    let registration = registration.pack();
    let key = signed.map(|signed| signed.key);
    let new = NewRegistration {
        registration: registration.clone(),
        condition,
        key,
        status: status.map(RegisteredStatus::Now),
    };
    let registered = named_checks::register(node, &by, new, checks, expires).await?;

    let text = native.renderer.registered(node, &by, registration, registered, status);
    Ok(registered_response(text, registered))
}

/// The wording of the message is part of the API's contract, so it must not change.
pub(super) fn not_found(id: &InstanceId) -> Failure {
    Failure::new(StatusCode::NOT_FOUND, "not_found", format!("Service not found: {id}"))
}

pub(super) fn new_id() -> InstanceId {
    InstanceId::parse(&Uuid::new_v4().to_string()).expect("a UUID is a valid id")
}

/// Read one instance
///
/// The instance can have any status.
#[utoipa::path(
    get, path = "/api/services/{id}", tag = "services", operation_id = "getService",
    params(
        ("id" = String, Path, description = "The instance's id"),
        params::Freshness,
        ("include_federated" = Option<bool>, Query, description = "If this cluster has no instance with the id, return the copy of another cluster's"),
        ("federated" = Option<String>, Query, description = "`copy`: the same as `include_federated=true`; `live`: first ask the other clusters for their latest changes"),
        ("federated_timeout_ms" = Option<u64>, Query, minimum = 1, maximum = 10000, description = "With `federated=live`: how long each of them can take, default 1000"),
        ("requester_id" = Option<String>, Query, description = "Has no effect: only a token identifies a client"),
    ),
    responses(
        ReadRefusals,
        (status = 200, description = "The instance; `ETag` is its revision in quotes, unless it belongs to another cluster", body = Instance),
        (status = 404, description = "`not_found`", body = Problem),
        (status = 410, description = "`revision_compacted`: the registry was restored since `epoch`", body = Problem),
    ),
)]
pub(super) async fn get(
    State(native): State<Native>,
    by: RequestCaller,
    PathParam(id): PathParam<InstanceId>,
    uri: Uri,
) -> Result<Response, Failure> {
    let (consistency, federated) = params::read_instance(&uri)?;
    let node = &native.node;
    let sources = refresh_peers(node, &by, federated).await;
    let freshness = node.wait_for(&by, consistency).await?;
    let (found, checks, revision, moment) = node.read(&by, |view| {
        let found = match federated.is_included() {
            true => view.get_federated(&id),
            false => view.get(&id).map(|view| (view, None)),
        };
        (found, view.checks(), view.revision(), view.moment())
    });
    let shown = ReadPoint { revision, freshness };
    let (view, origin) = found.ok_or_else(|| not_found(&id).with_read_headers(shown))?;
    let bytes = object_bytes(&view);
    node.reserve(&by, bytes).await?;
    let (mut text, mut rendering) = (Vec::with_capacity(bytes), native.renderer.at(moment));
    let is_own = origin.is_none();
    match origin {
        Some(mut origin) => {
            mark_refreshed(&mut origin, sources.as_deref().unwrap_or_default());
            rendering.write_instance(&view, Some(&origin), None, &mut text);
        }
        None => {
            let mut details = node.instance_details(&by, &view.instance, checks);
            if let Some(check) = details.checks.iter_mut().find(|check| check.id == SOURCE_CHECK)
                && let Some(protocol) = registration::source::protocol(&view.instance)
            {
                check.check_type = Some(protocol.to_owned());
            }
            rendering.write_with_details(&view, &details, &mut text);
        }
    }
    let mut response = json_text(StatusCode::OK, text);
    // A revision of another cluster cannot be a condition for a change here.
    if is_own {
        set_entity_tag(&mut response, view.instance.revision);
    }
    Ok(with_read_headers(shown, response))
}

/// Deregister an instance
#[utoipa::path(
    delete, path = "/api/services/{id}", tag = "services", operation_id = "deregister",
    params(
        ("id" = String, Path, description = "The instance's id"),
        ("lease_id" = Option<u64>, Query, description = "Only if this is the current lease"),
        ("If-Match" = Option<String>, Header, description = "`*`, or the quoted revision to remove"),
    ),
    request_body(content = Option<DeregisterRequest>),
    responses(
        WriteRefusals,
        (status = 200, description = "Removed", body = DeregisterResponse),
        (status = 403, description = "`signature_required`: the owner has a key; `invalid_signature`, `owner_key_mismatch`", body = Problem),
        (status = 404, description = "`not_found`, or `lease_not_found` for a lease that was never granted", body = Problem),
        (status = 409, description = "`lease_superseded`: a newer registration has the id", body = Problem),
        (status = 412, description = "`precondition_failed`: the condition does not hold", body = Problem),
    ),
)]
pub(super) async fn deregister(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<InstanceId>,
    request: Request,
) -> Result<Response, Failure> {
    let lease = params::lease(request.uri())?.map(LeaseId);
    let condition = condition(request.headers())?;
    let request = parse_body(request, by.deadline(), parse::deregister).await?.unwrap_or_default();
    let signed = match request.deregistration_signature {
        Some(text) if node.signature_mode(&by) != SignatureMode::Off => {
            let signature = signing::parse("deregistration_signature", &text)?;
            Some(verify_deregistration(&node, &by, &id, &signature).await?)
        }
        _ => None,
    };
    let (key, signed_lease) = signed.unzip();
    let revision = node.deregister(&by, id.clone(), lease.or(signed_lease), condition, key).await;
    let revision = revision.map_err(|error| match error {
        Error::Refused(Refusal::NotRegistered) => not_found(&id),
        error => error.into(),
    })?;
    let answer = DeregisterResponse { service_id: id.to_string(), deregistered: true, revision: revision.0 };
    let mut response = json(StatusCode::OK, &answer);
    set_revision_header(&mut response, revision);
    Ok(response)
}

/// Verifies the signature of a deregistration. Returns the owner's key, and the lease of the signed registration.
async fn verify_deregistration(
    node: &Node,
    by: &RequestCaller,
    id: &InstanceId,
    signature: &Signature,
) -> Result<(OwnerKey, LeaseId), Failure> {
    // The signature is valid only for the latest registration.
    node.wait_for_latest(by).await?;
    let found = node.read(by, |view| {
        let found = view.get(id)?;
        let owner = found.instance.registration().owner;
        let key = owner.and_then(|owner| view.owner_key(owner)).map(|pinned| pinned.key);
        Some((found, key))
    });
    let (view, key) = found.ok_or_else(|| not_found(id))?;
    let registration = view.instance.registration();
    let is_signed = view.instance.registration.stored_view().signed_document().is_some();
    let parts = (key, registration.owner, registration.extras.signature.filter(|_| is_signed));
    let (Some(key), Some(owner), Some(registration_signature)) = parts else {
        return Err(signing::invalid_removal("the instance is not signed, or its owner has no key"));
    };
    signing::verify_removal(signature, key, (registration.id, owner, registration_signature))?;
    Ok((key, view.instance.lease))
}

//! Signatures: how a tenant uses them, the keys of its owners, and the signature of an instance.

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{
    OwnerKeyInfo, OwnerKeysResponse, Problem, PutOwnerKeyRequest, RemoveOwnerKeyResponse, ServiceSignatureResponse,
    SetSignaturesRequest, SignatureMode as ApiMode, SignaturesResponse,
};
use rollcall_node::{Node, ReadPoint, rfc3339};
use rollcall_registry::{InstanceId, OwnerKey, OwnerName, WallTime};
use rollcall_signature::PublicKey;
use serde_json::Value;

use super::{params, read_body, translate};
use crate::http::{
    Failure, Faults, LatestRefusals, PathParam, ReadRefusals, RequestCaller, WriteRefusals, json, object,
    with_read_headers, within_budget,
};

/// Show how the tenant uses signatures
#[utoipa::path(
    get, path = "/api/signatures", tag = "signatures", operation_id = "getSignatures",
    responses(LatestRefusals, (status = 200, description = "The tenant's mode", body = SignaturesResponse)),
)]
pub(super) async fn mode(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    let shown = node.wait_for_latest(&by).await?;
    Ok(with_read_headers(shown, json(StatusCode::OK, &signatures_response(&node, &by))))
}

/// Set how the tenant uses signatures
///
/// The mode applies at once to every registration, replacement and removal. Owners keep their keys.
#[utoipa::path(
    put, path = "/api/signatures", tag = "signatures", operation_id = "setSignatures",
    request_body = SetSignaturesRequest,
    responses(
        WriteRefusals,
        (status = 200, description = "The tenant has its own mode", body = SignaturesResponse),
        (status = 409, description = "`too_many_signature_modes`: 4096 tenants have their own mode", body = Problem),
    ),
)]
pub(super) async fn set_mode(
    State(node): State<Node>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    let wanted = read_body(request, &by, parse_mode).await?;
    node.set_signature_mode(&by, Some(translate::signature_mode_in(wanted.mode))).await?;
    Ok(json(StatusCode::OK, &signatures_response(&node, &by)))
}

/// Use signatures in the tenant as the nodes are configured
#[utoipa::path(
    delete, path = "/api/signatures", tag = "signatures", operation_id = "unsetSignatures",
    responses(
        WriteRefusals,
        (status = 200, description = "The tenant has no mode of its own", body = SignaturesResponse),
    ),
)]
pub(super) async fn unset_mode(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    node.set_signature_mode(&by, None).await?;
    Ok(json(StatusCode::OK, &signatures_response(&node, &by)))
}

/// List the owners that have a key
///
/// An owner gets a key by the first signed registration in the owner's name, or from an operator.
#[utoipa::path(
    get, path = "/api/owner-keys", tag = "signatures", operation_id = "listOwnerKeys",
    params(
        ("after" = Option<String>, Query, description = "`next_after` of the previous page"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "Size of the page, default 50"),
    ),
    responses(LatestRefusals, (status = 200, description = "A page of owners, sorted by name", body = OwnerKeysResponse)),
)]
pub(super) async fn owner_keys(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let (after, limit) = params::owner_page(&uri)?;
    let shown = node.wait_for_latest(&by).await?;
    let respond = || async {
        let mut owner_keys: Vec<_> = node.read(&by, |view| {
            let pinned = view.owner_keys(after.as_deref().unwrap_or_default()).take(limit + 1);
            pinned.map(|pinned| info(&pinned.owner, pinned.key, pinned.pinned_at)).collect()
        });
        let more = owner_keys.len() > limit;
        owner_keys.truncate(limit);
        let next_after = owner_keys.last().filter(|_| more).map(|last| last.owner.clone());
        Ok(with_read_headers(shown, json(StatusCode::OK, &OwnerKeysResponse { owner_keys, next_after })))
    };
    within_budget(&node, &by, respond).await
}

/// Set an owner's key
///
/// From then on, every change in the owner's name needs a signature by this key. Registrations that the owner has
/// replaced or removed stay invalid.
#[utoipa::path(
    put, path = "/api/owner-keys/{owner}", tag = "signatures", operation_id = "putOwnerKey",
    params(("owner" = String, Path, description = "The owner's name")),
    request_body = PutOwnerKeyRequest,
    responses(
        WriteRefusals,
        (status = 200, description = "The owner's key", body = OwnerKeyInfo),
        (status = 409, description = "`too_many_owner_keys`", body = Problem),
    ),
)]
pub(super) async fn put_owner_key(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(owner): PathParam<OwnerName>,
    request: Request,
) -> Result<Response, Failure> {
    let key = OwnerKey(*read_body(request, &by, parse_key).await?.as_bytes());
    let pinned_at = node.put_owner_key(&by, owner.as_str().into(), key).await?;
    Ok(json(StatusCode::OK, &info(owner.as_str(), key, pinned_at)))
}

/// Remove an owner's key
///
/// Changes in the owner's name then need no signature. The next signed registration gives the owner a key again.
#[utoipa::path(
    delete, path = "/api/owner-keys/{owner}", tag = "signatures", operation_id = "removeOwnerKey",
    params(("owner" = String, Path, description = "The owner's name")),
    responses(
        WriteRefusals,
        (status = 200, description = "Removed", body = RemoveOwnerKeyResponse),
        (status = 404, description = "`owner_key_not_found`", body = Problem),
    ),
)]
pub(super) async fn remove_owner_key(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(owner): PathParam<OwnerName>,
    uri: Uri,
) -> Result<Response, Failure> {
    params::none(&uri)?;
    node.remove_owner_key(&by, owner.as_str().into()).await?;
    Ok(json(StatusCode::OK, &RemoveOwnerKeyResponse { owner: owner.to_string(), removed: true }))
}

/// Get the signature of an instance
///
/// With it, a client can verify the instance without trusting the registry. If the signed content has a secret, such as
/// `auth.token`, the response is 403.
#[utoipa::path(
    get, path = "/api/services/{id}/signature", tag = "signatures", operation_id = "getServiceSignature",
    params(
        ("id" = String, Path, description = "The instance's id"),
        params::Freshness,
        ("requester_id" = Option<String>, Query, description = "Has no effect: only a token identifies a client"),
    ),
    responses(
        ReadRefusals,
        (status = 200, description = "The signature, the key and the signed content", body = ServiceSignatureResponse),
        (status = 404, description = "`not_found`; `not_signed`: the instance was registered without a signature, or while the tenant ignored signatures", body = Problem),
        (status = 410, description = "`revision_compacted`: the registry was restored since `epoch`", body = Problem),
    ),
)]
pub(super) async fn of_service(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<InstanceId>,
    uri: Uri,
) -> Result<Response, Failure> {
    let consistency = params::read(&uri)?;
    let freshness = node.wait_for(&by, consistency).await?;
    let (view, revision) = node.read(&by, |view| (view.get(&id), view.revision()));
    let shown = ReadPoint { revision, freshness };
    let view = view.ok_or_else(|| Failure::not_found().with_read_headers(shown))?;
    // The document is JSON within a string, so its quotes need escapes.
    node.reserve(&by, 2 * view.instance.bytes()).await?;
    let registration = view.instance.registration();
    if registration.signed_document() != view.instance.registration.stored_view().signed_document() {
        let detail = "the signed document has a secret, such as `auth.token`, so no client gets it: register the \
                      instance without the secret";
        return Err(Failure::new(StatusCode::FORBIDDEN, "forbidden", detail).with_read_headers(shown));
    }
    let extras = registration.extras;
    let parts = (registration.owner, extras.public_key, extras.signature, registration.signed_document());
    let (Some(owner), Some(public_key), Some(signature), Some(signed_document)) = parts else {
        let detail = "the instance was registered without a signature, or while the tenant ignored signatures";
        return Err(Failure::new(StatusCode::NOT_FOUND, "not_signed", detail).with_read_headers(shown));
    };
    let answer = ServiceSignatureResponse {
        service_id: registration.id.to_owned(),
        owner: owner.to_owned(),
        public_key: public_key.to_owned(),
        signature: signature.to_owned(),
        signed_document: signed_document.to_owned(),
    };
    Ok(with_read_headers(shown, json(StatusCode::OK, &answer)))
}

fn signatures_response(node: &Node, by: &RequestCaller) -> SignaturesResponse {
    SignaturesResponse {
        tenant: by.tenant().as_str().to_owned(),
        mode: translate::signature_mode_out(node.signature_mode(by)),
        own: node.read(by, |view| view.signature_mode()).is_some(),
    }
}

fn info(owner: &str, OwnerKey(key): OwnerKey, pinned_at: WallTime) -> OwnerKeyInfo {
    let public_key = PublicKey::from_bytes(key).map_or_else(|error| error.to_string(), |key| key.to_string());
    OwnerKeyInfo { owner: owner.to_owned(), public_key, pinned_at: rfc3339(pinned_at) }
}

fn parse_mode(body: Value) -> Result<SetSignaturesRequest, Faults> {
    object(body, |fields| {
        let mode = fields.required("mode", |text| text.parse::<ApiMode>().map(drop));
        Some(SetSignaturesRequest { mode: mode?.parse().ok()? })
    })
}

fn parse_key(body: Value) -> Result<PublicKey, Faults> {
    object(body, |fields| {
        let key = fields.required("public_key", |text| PublicKey::parse(text).map(drop));
        PublicKey::parse(&key?).ok()
    })
}

//! The creation and removal of tenants, and the end of `auth`.

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{AuthEnded, CreatedTenant, Problem, RemovedTenant, TenantRequest, build};
use rollcall_node::Node;
use rollcall_registry::{AccessMode, TenantId};
use serde_json::Value;

use super::access_mode::mode_out;
use crate::http::{Failure, Faults, RequestCaller, WriteRefusals, json, object};
use crate::protocols::native::{params, read_body, setting_response};

/// Create a tenant
///
/// With `auth`, a token for all tenants can name only tenants that exist. A tenant that exists keeps its mode.
#[utoipa::path(
    post, path = "/api/tenants", tag = "operators", operation_id = "createTenant",
    request_body = TenantRequest,
    responses(
        WriteRefusals,
        (status = 200, description = "The tenant exists now", body = CreatedTenant),
        (status = 409, description = "`tenant_exists`: it has another mode than the request names, `too_many_tenants`, `feature_level_too_low`", body = Problem),
    ),
)]
pub(crate) async fn create(
    State(node): State<Node>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    let (tenant, named_mode) = read_body(request, &by, parse).await?;
    let name = tenant.to_string();
    let (outcome, mode) = node.create_tenant(&by, tenant, named_mode.unwrap_or(AccessMode::Strict)).await?;
    if named_mode.is_some_and(|named| named != mode) {
        let detail =
            format!("the tenant exists, and is {mode}: `rollcall --tenant {name} tenant access set` changes that");
        return Err(Failure::new(StatusCode::CONFLICT, "tenant_exists", detail));
    }
    Ok(setting_response(outcome, &build!(CreatedTenant { name, mode: mode_out(mode), changed: outcome.changed })))
}

fn parse(body: Value) -> Result<(TenantId, Option<AccessMode>), Faults> {
    object(body, |fields| {
        let name = fields.required("name", |text| TenantId::parse(text).map(drop).map_err(|error| error.to_string()));
        let mode = fields.checked("mode", |text| text.parse::<AccessMode>().map(drop));
        Some((TenantId::parse(&name?).ok()?, mode.and_then(|mode| mode.parse().ok())))
    })
}

// The name is no part of the path, where `trouble` has another meaning.
/// Remove a tenant
///
/// Its mode, quota, alert targets and other settings go with it. It must have no instances, valid tokens or peers.
#[utoipa::path(
    delete, path = "/api/tenants", tag = "operators", operation_id = "removeTenant",
    params(("name" = String, Query, description = "The tenant")),
    responses(
        WriteRefusals,
        (status = 200, description = "The tenant no longer exists", body = RemovedTenant),
        (status = 409, description = "`tenant_in_use`, `feature_level_too_low`", body = Problem),
    ),
)]
pub(crate) async fn remove(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let tenant = params::tenant_name(&uri)?;
    let name = tenant.to_string();
    let outcome = node.remove_tenant(&by, tenant).await?;
    Ok(setting_response(outcome, &build!(RemovedTenant { name, changed: outcome.changed })))
}

/// Stop requiring tokens
///
/// Every client that reaches a node may then do everything. All members must answer, and none may have the setting
/// `auth`. The tokens stay, without effect.
#[utoipa::path(
    delete, path = "/api/cluster/auth", tag = "cluster", operation_id = "endAuth",
    responses(
        WriteRefusals,
        (status = 200, description = "The cluster requires no tokens", body = AuthEnded),
        (status = 409, description = "`auth_stays`: a member has the setting, or does not answer", body = Problem),
    ),
)]
pub(crate) async fn end_auth(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    let changed = node.end_auth(&by).await?;
    Ok(json(StatusCode::OK, &build!(AuthEnded { changed })))
}

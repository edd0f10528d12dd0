//! The tenants of the cluster, with their instances and quotas.

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{Problem, TenantInfo, TenantsResponse};
use rollcall_node::{Node, ReadPoint, TenantOverview, TenantPage};

use super::groups::counts_out;
use super::{params, translate};
use crate::http::{Failure, ReadRefusals, RequestCaller, json, with_read_headers};

/// List the tenants
///
/// Only for tokens of all tenants.
#[utoipa::path(
    get, path = "/api/tenants", tag = "operators", operation_id = "listTenants",
    params(
        ("after" = Option<String>, Query, description = "`next_after` of the previous page"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "Size of the page, default 50"),
        params::Freshness,
    ),
    responses(
        ReadRefusals,
        (status = 200, description = "A page of tenants, sorted by name", body = TenantsResponse),
        (status = 410, description = "`revision_compacted`: the registry was restored since `epoch`", body = Problem),
    ),
)]
pub(super) async fn list(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let (after, limit, consistency) = params::tenants(&uri)?;
    let freshness = node.wait_for(&by, consistency).await?;
    // One more shows whether there is another page.
    let TenantPage { mut tenants, total, revision } = node.tenants(&by, after.as_ref(), limit + 1);
    let has_more = tenants.len() > limit;
    tenants.truncate(limit);
    let next_after = tenants.last().filter(|_| has_more).map(|last| last.tenant.to_string());
    let tenants = tenants.into_iter().map(info).collect();
    let answer = TenantsResponse { tenants, total_count: total, next_after, revision: revision.0 };
    Ok(with_read_headers(ReadPoint { revision, freshness }, json(StatusCode::OK, &answer)))
}

fn info(overview: TenantOverview) -> TenantInfo {
    let TenantOverview { tenant, statuses, quota, usage, watchers } = overview;
    TenantInfo {
        tenant: tenant.to_string(),
        instances: usage.registrations,
        statuses: counts_out(statuses),
        limits: translate::quota_out(quota.unwrap_or_default()),
        used: translate::usage_out(usage, watchers),
    }
}

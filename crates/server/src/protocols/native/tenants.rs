//! The tenants of the cluster, with their instances and quotas.

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{Problem, TenantInfo, TenantTrouble, TenantsResponse, TenantsTrouble, build};
use rollcall_node::{Node, ReadPoint, TenantOverview, TenantPage, Trouble};

use super::down::down_out;
use super::groups::counts_out;
use super::{params, translate};
use crate::http::{Failure, ReadRefusals, RequestCaller, json, with_read_headers, within_budget};

const TROUBLED_MAX: usize = 1_000;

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
    let respond = || async {
        // One more shows whether there is another page.
        let TenantPage { mut tenants, total, revision } = node.tenants(&by, after.as_ref(), limit + 1);
        let has_more = tenants.len() > limit;
        tenants.truncate(limit);
        let next_after = tenants.last().filter(|_| has_more).map(|last| last.tenant.to_string());
        let tenants = tenants.into_iter().map(info).collect();
        let answer = TenantsResponse { tenants, total_count: total, next_after, revision: revision.0 };
        Ok(with_read_headers(ReadPoint { revision, freshness }, json(StatusCode::OK, &answer)))
    };
    within_budget(&node, &by, respond).await
}

/// List the tenants that have trouble
///
/// These have a service that is down, or an instance that is degraded, in error or offline. Only for tokens of all tenants.
#[utoipa::path(
    get, path = "/api/tenants/trouble", tag = "operators", operation_id = "listTenantsWithTrouble",
    params(params::Freshness),
    responses(
        ReadRefusals,
        (status = 200, description = "First those with a service that is down", body = TenantsTrouble),
        (status = 410, description = "`revision_compacted`: the registry was restored since `epoch`", body = Problem),
    ),
)]
pub(super) async fn trouble(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let freshness = node.wait_for(&by, params::consistency(&uri)?).await?;
    let respond = || async {
        let revision = node.read(&by, |view| view.revision());
        let (tenants, total) = node.tenants_trouble(&by, TROUBLED_MAX).await;
        let tenants = tenants.into_iter().map(trouble_out).collect();
        let answer = build!(TenantsTrouble { tenants, total_count: total as u64, revision: revision.0 });
        Ok(with_read_headers(ReadPoint { revision, freshness }, json(StatusCode::OK, &answer)))
    };
    within_budget(&node, &by, respond).await
}

fn trouble_out(Trouble { tenant, statuses, down, down_count }: Trouble) -> TenantTrouble {
    build!(TenantTrouble {
        tenant: tenant.to_string(),
        statuses: counts_out(statuses),
        down: down.iter().map(down_out).collect(),
        down_count: down_count as u64,
    })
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

//! The results of the last checks of one instance.

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{CheckHistory, Problem, build};
use rollcall_node::{Node, ReadPoint};
use rollcall_registry::InstanceId;

use super::{named_checks, params, services};
use crate::http::{Failure, Path, PathParam, ReadRefusals, RequestCaller, json, with_read_headers};

/// List the last checks of one instance
///
/// Every node answers. It asks the node that checks the instance. Without a check in the registration, the results are
/// those of the first named check.
#[utoipa::path(
    get, path = "/api/services/{id}/checks", tag = "services", operation_id = "listCheckResults",
    params(("id" = String, Path, description = "The instance's id"), params::Freshness),
    responses(
        ReadRefusals,
        (status = 200, description = "The last 50 results, newest first", body = CheckHistory),
        (status = 404, description = "`not_found`", body = Problem),
        (status = 410, description = "`revision_compacted`: the registry was restored since `epoch`", body = Problem),
        (status = 503, description = "`checks_unavailable`: the node that checks the instance does not answer; `not_ready`, `no_leader`, `too_stale`", body = Problem),
    ),
)]
pub(super) async fn list(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<InstanceId>,
    uri: Uri,
) -> Result<Response, Failure> {
    answer(node, by, id, None, uri).await
}

/// List the last results of a named check
#[utoipa::path(
    get, path = "/api/services/{id}/checks/{check}", tag = "services", operation_id = "listNamedCheckResults",
    params(("id" = String, Path, description = "The instance's id"), ("check" = String, Path, description = "The check's id"), params::Freshness),
    responses(
        ReadRefusals,
        (status = 200, description = "The last 50 results, newest first", body = CheckHistory),
        (status = 404, description = "`not_found`", body = Problem),
        (status = 410, description = "`revision_compacted`: the registry was restored since `epoch`", body = Problem),
        (status = 503, description = "`checks_unavailable`: the node that checks the instance does not answer; `not_ready`, `no_leader`, `too_stale`", body = Problem),
    ),
)]
pub(super) async fn list_named(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<InstanceId>,
    Path((_, check)): Path<(String, String)>,
    uri: Uri,
) -> Result<Response, Failure> {
    answer(node, by, id, Some(named_checks::check_id(&check)?), uri).await
}

async fn answer(
    node: Node,
    by: RequestCaller,
    id: InstanceId,
    name: Option<&str>,
    uri: Uri,
) -> Result<Response, Failure> {
    let freshness = node.wait_for(&by, params::consistency(&uri)?).await?;
    let (found, checks, revision) = node.read(&by, |view| (view.get(&id), view.checks(), view.revision()));
    let shown = ReadPoint { revision, freshness };
    let instance = found.ok_or_else(|| services::not_found(&id).with_read_headers(shown))?.instance;
    let mut check = match name {
        None => node.check_info(&by, &instance, checks),
        Some(name) if instance.rare.named_checks().iter().any(|check| check.id() == name) => {
            node.named_check_info(&by, &instance, checks, name)
        }
        Some(name) => return Err(named_checks::not_found(name).with_read_headers(shown)),
    };
    let results = match &mut check {
        Some(check) => {
            let results = node.check_results(&by, &instance, name.map(str::to_owned)).await;
            let results = results.ok_or_else(|| unavailable(&node, check.prober).with_read_headers(shown))?;
            check.latest = results.first().cloned();
            results
        }
        None => Vec::new(),
    };
    let answer = build!(CheckHistory { service_id: id.to_string(), check, results });
    Ok(with_read_headers(shown, json(StatusCode::OK, &answer)))
}

fn unavailable(node: &Node, prober: u64) -> Failure {
    let detail = format!("node {prober} checks this instance, and does not answer");
    Failure::new(StatusCode::SERVICE_UNAVAILABLE, "checks_unavailable", node.with_names(&detail))
}

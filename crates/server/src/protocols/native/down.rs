//! The services that are down.

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{Dismissed, DownService, DownServices, Problem, build};
use rollcall_node::{Dismissal, Node, ReadPoint, describe_failure, rfc3339};
use rollcall_registry::{Cause, Down, ServiceName};

use super::params;
use crate::http::{
    Failure, Filters, PathParam, ReadRefusals, RequestCaller, WriteRefusals, json, set_revision_header,
    with_read_headers, within_budget,
};

/// List the services that are down
///
/// A service is down if it has served, and none of its instances works now. It is not if they were stopped in order and none
/// is trying to start, or if they have an order. A start gets a minute first. It ends when an instance serves, when an
/// operator dismisses it, or after a day. The filters of discovery apply to its last instance, which counts as both `error`
/// and `offline`.
#[utoipa::path(
    get, path = "/api/down", tag = "services", operation_id = "listDownServices",
    params(Filters, params::Freshness),
    responses(
        ReadRefusals,
        (status = 200, description = "The latest failure first", body = DownServices),
        (status = 410, description = "`revision_compacted`: the registry was restored since `epoch`", body = Problem),
    ),
)]
pub(super) async fn list(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let (filter, consistency) = params::filtered(&uri)?;
    let freshness = node.wait_for(&by, consistency).await?;
    let respond = || async {
        let (found, revision) = node.read(&by, |view| (view.down_services(filter.clone()), view.revision()));
        let answer = build!(DownServices { services: found.iter().map(down_out).collect(), revision: revision.0 });
        Ok(with_read_headers(ReadPoint { revision, freshness }, json(StatusCode::OK, &answer)))
    };
    within_budget(&node, &by, respond).await
}

/// Dismiss a service
///
/// It leaves the list, and its alert ends, as do those of its instances. If it returns and fails again, it is down again.
#[utoipa::path(
    delete, path = "/api/down/{name}", tag = "operators", operation_id = "dismissService",
    params(("name" = String, Path, description = "The service's name")),
    responses(
        WriteRefusals,
        (status = 200, description = "The service is not down any more, or never was", body = Dismissed),
        (status = 409, description = "`too_many_rulings`: the tenant has had 10000 dismissals within a day", body = Problem),
    ),
)]
pub(super) async fn dismiss(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(name): PathParam<ServiceName>,
    uri: Uri,
) -> Result<Response, Failure> {
    params::none(&uri)?;
    let Dismissal { was_down, instances } = node.dismiss(&by, name.clone()).await?;
    let dismissed = was_down || instances > 0;
    let mut response = json(StatusCode::OK, &build!(Dismissed { name: name.to_string(), dismissed, instances }));
    set_revision_header(&mut response, node.read(&by, |view| view.revision()));
    Ok(response)
}

pub(super) fn down_out(down: &Down) -> DownService {
    let cause = match down.cause {
        Cause::Expiry => "expiry",
        Cause::Check => "check",
        Cause::Crash => "crash",
        Cause::Report => "report",
        Cause::Start => "start",
    };
    build!(DownService {
        name: down.service().to_owned(),
        since: rfc3339(down.since),
        cause: cause.to_owned(),
        detail: describe_failure(down),
        service_id: down.instance.id().to_owned(),
        url: down.instance.registration().url.to_owned(),
        revision: down.revision.0,
    })
}

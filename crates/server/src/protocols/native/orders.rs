//! Operators' orders for single instances: maintenance and drain.

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{OrderList, OrderOutcome, OrderRequest, OrdersEntry, Problem, build};
use rollcall_node::{Node, ReadPoint, to_api_orders, to_api_status};
use rollcall_registry::health::REASON_BYTES_MAX;
use rollcall_registry::ids::check_name;
use rollcall_registry::{InstanceId, OrderKind, OrderTerms, Orders, SettingChange, SettingOutcome};
use serde_json::Value;

use super::{filter_orders, params};
use crate::http::{
    Failure, Faults, PathParam, ReadRefusals, RequestCaller, WriteRefusals, json, object, parse_body,
    set_read_headers, set_revision_header, within_budget,
};

/// Put an instance under maintenance
///
/// Its status is then `maintenance`, whatever the instance reports and checks find, until an operator ends the order.
/// The order also applies to later registrations with the same id. A second request replaces the reason.
#[utoipa::path(
    put, path = "/api/services/{id}/maintenance", tag = "operators", operation_id = "orderMaintenance",
    params(("id" = String, Path, description = "The instance's id")),
    request_body(content = Option<OrderRequest>),
    responses(
        WriteRefusals,
        (status = 200, description = "The order applies", body = OrderOutcome),
        (status = 404, description = "`not_found`: no such instance is registered, and the last one with this id was not under maintenance", body = Problem),
        (status = 409, description = "`too_many_rulings`: 10000 ids of the tenant are under maintenance", body = Problem),
    ),
)]
pub(super) async fn start_maintenance(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<InstanceId>,
    request: Request,
) -> Result<Response, Failure> {
    give_order(&node, &by, id, OrderKind::Maintenance, request).await
}

/// End the maintenance of an instance
///
/// Its status is then again what the instance reports and checks find.
#[utoipa::path(
    delete, path = "/api/services/{id}/maintenance", tag = "operators", operation_id = "liftMaintenance",
    params(("id" = String, Path, description = "The instance's id")),
    request_body(content = Option<OrderRequest>),
    responses(
        WriteRefusals,
        (status = 200, description = "The order does not apply any more, or never did", body = OrderOutcome),
        (status = 404, description = "`not_found`: there is no instance with this id, and no order for it", body = Problem),
    ),
)]
pub(super) async fn end_maintenance(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<InstanceId>,
    request: Request,
) -> Result<Response, Failure> {
    lift_order(&node, &by, id, OrderKind::Maintenance, request).await
}

/// Drain an instance
///
/// Its status is then `maintenance`, so that it gets no new work while it finishes the rest. The order ends when the
/// instance leaves.
#[utoipa::path(
    put, path = "/api/services/{id}/drain", tag = "operators", operation_id = "orderDrain",
    params(("id" = String, Path, description = "The instance's id")),
    request_body(content = Option<OrderRequest>),
    responses(
        WriteRefusals,
        (status = 200, description = "The order applies", body = OrderOutcome),
        (status = 404, description = "`not_found`", body = Problem),
    ),
)]
pub(super) async fn start_drain(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<InstanceId>,
    request: Request,
) -> Result<Response, Failure> {
    give_order(&node, &by, id, OrderKind::Drain, request).await
}

/// End the drain of an instance
#[utoipa::path(
    delete, path = "/api/services/{id}/drain", tag = "operators", operation_id = "liftDrain",
    params(("id" = String, Path, description = "The instance's id")),
    request_body(content = Option<OrderRequest>),
    responses(
        WriteRefusals,
        (status = 200, description = "The order does not apply any more, or never did", body = OrderOutcome),
        (status = 404, description = "`not_found`", body = Problem),
    ),
)]
pub(super) async fn end_drain(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<InstanceId>,
    request: Request,
) -> Result<Response, Failure> {
    lift_order(&node, &by, id, OrderKind::Drain, request).await
}

/// List the current orders
///
/// The list includes orders for ids that are not registered.
#[utoipa::path(
    get, path = "/api/orders", tag = "operators", operation_id = "listOrders",
    params(params::Freshness),
    responses(
        ReadRefusals,
        (status = 200, description = "Sorted by id", body = OrderList),
        (status = 410, description = "`revision_compacted`: the registry was restored since `epoch`", body = Problem),
    ),
)]
pub(super) async fn list(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let consistency = params::consistency(&uri)?;
    let freshness = node.wait_for(&by, consistency).await?;
    let respond = || async {
        let (mut orders, revision) = node.read(&by, |view| {
            let present = view.orders().map(|(id, orders)| {
                build!(OrdersEntry { service_id: id.to_owned(), present: true, operator: to_api_orders(orders) })
            });
            let absent = view.absent_orders().map(|(id, order)| {
                build!(OrdersEntry {
                    service_id: id.as_str().to_owned(),
                    present: false,
                    operator: to_api_orders(&Orders::default().with(OrderTerms::MAINTENANCE, Some(order.clone()))),
                })
            });
            (present.chain(absent).collect::<Vec<_>>(), view.revision())
        });
        orders.sort_by(|a, b| a.service_id.cmp(&b.service_id));
        let filters = node.filter_orders(&by).await.into_iter().map(filter_orders::order_out).collect();
        let mut response = json(StatusCode::OK, &build!(OrderList { orders, filters, revision: revision.0 }));
        set_read_headers(&mut response, ReadPoint { revision, freshness });
        Ok(response)
    };
    within_budget(&node, &by, respond).await
}

async fn give_order(
    node: &Node,
    by: &RequestCaller,
    id: InstanceId,
    kind: OrderKind,
    request: Request,
) -> Result<Response, Failure> {
    let reason = read_reason(request, by).await?;
    tracing::info!(tenant = %by.tenant(), %id, order = %kind, reason, "an operator gives an order");
    let change = SettingChange::GiveOrder { id: id.clone(), kind, reason: reason.map(Into::into) };
    apply_order(node, by, &id, change).await
}

async fn lift_order(
    node: &Node,
    by: &RequestCaller,
    id: InstanceId,
    kind: OrderKind,
    request: Request,
) -> Result<Response, Failure> {
    let reason = read_reason(request, by).await?;
    tracing::info!(tenant = %by.tenant(), %id, order = %kind, reason, "an operator lifts an order");
    let change = match reason {
        Some(reason) => SettingChange::LiftOrderBecause { id: id.clone(), kind, reason: reason.into() },
        None => SettingChange::LiftOrder { id: id.clone(), kind },
    };
    apply_order(node, by, &id, change).await
}

async fn read_reason(request: Request, by: &RequestCaller) -> Result<Option<String>, Failure> {
    params::none(request.uri())?;
    let request = parse_body(request, by.deadline(), parse).await?;
    Ok(request.and_then(|OrderRequest { reason }| reason))
}

async fn apply_order(
    node: &Node,
    by: &RequestCaller,
    id: &InstanceId,
    change: SettingChange,
) -> Result<Response, Failure> {
    let SettingOutcome { changed, revision } = node.set(by, change).await?;
    let (status, orders) = node.read(by, |view| {
        let found = view.get(id);
        (found.map(|found| to_api_status(found.instance.status())), view.orders_for(id))
    });
    let answer = build!(OrderOutcome {
        service_id: id.as_str().to_owned(),
        changed,
        present: status.is_some(),
        status,
        operator: to_api_orders(&orders),
        revision: revision.0,
    });
    let mut response = json(StatusCode::OK, &answer);
    set_revision_header(&mut response, revision);
    Ok(response)
}

fn parse(body: Value) -> Result<OrderRequest, Faults> {
    object(body, |fields| {
        Some(OrderRequest { reason: fields.checked("reason", |text| check_name(text, REASON_BYTES_MAX)) })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::http::faulty_fields;

    #[test]
    fn reasons_have_a_length_limit() {
        assert_eq!(parse(json!({})).unwrap(), OrderRequest::default());
        assert!(parse(json!({"reason": "new disk"})).is_ok());
        assert_eq!(faulty_fields(parse(json!({"reason": "x".repeat(257)}))), ["reason"]);
        assert_eq!(faulty_fields(parse(json!({"reason": "", "y": 1}))), ["reason", "y"]);
    }
}

//! Operators' orders for all instances of a host or a service.

use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use rollcall_api::{self as api, FilterOrderOutcome, FilterOrderRequest, Problem, build};
use rollcall_node::{Coverage, Neighbour, Node, hosts, rfc3339, to_api_filter};
use rollcall_registry::health::REASON_BYTES_MAX;
use rollcall_registry::ids::{NAME_BYTES_MAX, check_name};
use rollcall_registry::{FilterOrder, OrderFilter, OrderKind, ServiceName, VersionRange};
use serde_json::Value;

use super::read_body;
use crate::http::{Failure, Faults, Fields, RequestCaller, WriteRefusals, json, object, set_revision_header};

/// Put a host or a service under maintenance
///
/// The order also covers instances that register later, until an operator ends it. A second request replaces the reason.
#[utoipa::path(
    put, path = "/api/orders/maintenance", tag = "operators", operation_id = "orderMaintenanceByFilter",
    request_body = FilterOrderRequest,
    responses(
        WriteRefusals,
        (status = 200, description = "The order applies", body = FilterOrderOutcome),
        (status = 409, description = "`last_instances`: a service would have no instance left, which needs `force`; `too_many_rulings`: the tenant has 1000 such orders", body = Problem),
    ),
)]
pub(super) async fn start_maintenance(
    State(node): State<Node>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    change(&node, &by, OrderKind::Maintenance, request).await
}

/// End the maintenance of a host or a service
///
/// The filter must be that of the order. Other orders for the same instances stay.
#[utoipa::path(
    delete, path = "/api/orders/maintenance", tag = "operators", operation_id = "liftMaintenanceByFilter",
    request_body = FilterOrderRequest,
    responses(
        WriteRefusals,
        (status = 200, description = "The order does not apply any more, or never did", body = FilterOrderOutcome),
    ),
)]
pub(super) async fn end_maintenance(
    State(node): State<Node>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    change(&node, &by, OrderKind::Maintenance, request).await
}

/// Drain the instances of a host or a service
///
/// Each registered instance gets an order of its own. Later ones are in service.
#[utoipa::path(
    put, path = "/api/orders/drain", tag = "operators", operation_id = "orderDrainByFilter",
    request_body = FilterOrderRequest,
    responses(
        WriteRefusals,
        (status = 200, description = "The order applies", body = FilterOrderOutcome),
        (status = 409, description = "`last_instances`: a service would have no instance left, which needs `force`", body = Problem),
    ),
)]
pub(super) async fn start_drain(
    State(node): State<Node>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    change(&node, &by, OrderKind::Drain, request).await
}

/// End the drains on a host or of a service
///
/// This includes drains that were ordered by id.
#[utoipa::path(
    delete, path = "/api/orders/drain", tag = "operators", operation_id = "liftDrainByFilter",
    request_body = FilterOrderRequest,
    responses(
        WriteRefusals,
        (status = 200, description = "The order does not apply any more, or never did", body = FilterOrderOutcome),
    ),
)]
pub(super) async fn end_drain(
    State(node): State<Node>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    change(&node, &by, OrderKind::Drain, request).await
}

async fn change(node: &Node, by: &RequestCaller, kind: OrderKind, request: Request) -> Result<Response, Failure> {
    let gives = request.method() == Method::PUT;
    let (filter, reason, force) = read_body(request, by, parse).await?;
    let changed = match gives {
        true => node.give_filter_order(by, (kind, &filter), reason.as_deref().map(Box::from), force).await?,
        false => node.lift_filter_order(by, (kind, &filter)).await?,
    };
    let what = if gives { "gives" } else { "lifts" };
    tracing::info!(tenant = %by.tenant(), filter = %to_api_filter(&filter), order = %kind, reason, "an operator {what} an order");
    let Coverage { instances, out_of_service, hidden_services } = node.coverage(by, &filter).await;
    let other_tenants = node.neighbours(by, &filter).await.into_iter().map(neighbour_out).collect();
    let revision = node.read(by, |view| view.revision());
    let answer = build!(FilterOrderOutcome {
        changed,
        instances,
        out_of_service,
        hidden_services,
        other_tenants,
        revision: revision.0
    });
    let mut response = json(StatusCode::OK, &answer);
    set_revision_header(&mut response, revision);
    Ok(response)
}

fn neighbour_out(Neighbour { tenant, instances, out_of_service, services }: Neighbour) -> api::OtherTenant {
    build!(api::OtherTenant { tenant: tenant.to_string(), instances, out_of_service, services })
}

pub(super) fn order_out((FilterOrder { filter, order }, coverage): (FilterOrder, Coverage)) -> api::FilterOrder {
    build!(api::FilterOrder {
        filter: to_api_filter(&filter),
        reason: order.reason.map(String::from),
        since: rfc3339(order.since),
        instances: coverage.instances,
        hidden_services: coverage.hidden_services,
    })
}

fn parse(body: Value) -> Result<(OrderFilter, Option<String>, bool), Faults> {
    let [has_host, has_name, has_version] = ["host", "name", "version"].map(|member| !body[member].is_null());
    object(body, |fields| {
        if !has_name && (has_version || !has_host) {
            fields.fault("name", if has_version { "is required with version" } else { "is required, or host" });
        }
        let filter = OrderFilter {
            host: parsed(fields, "host", hosts::parse),
            name: parsed(fields, "name", ServiceName::parse),
            version: parsed(fields, "version", VersionRange::parse),
        };
        let reason = fields.checked("reason", |text| check_name(text, REASON_BYTES_MAX));
        Some((filter, reason, fields.boolean("force").unwrap_or_default()))
    })
}

fn parsed<T, E: ToString>(fields: &mut Fields<'_>, member: &str, parse: fn(&str) -> Result<T, E>) -> Option<T> {
    let text = fields.checked(member, |text| check_name(text, NAME_BYTES_MAX))?;
    parse(&text).map_err(|error| fields.fault(member, error.to_string())).ok()
}

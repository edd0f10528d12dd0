//! Overrides of an instance's status. In the registry, an override is a client's order, with the status as its label.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_node::{Caller, Node};
use rollcall_registry::{ClientOrder, Instance, Status};

use super::document::{Document, is_registered_here};
use super::instances::{done, registry_id};
use super::lookup::find;
use super::status::EurekaStatus;
use super::{PathNames, query};
use crate::http::{Failure, RequestCaller};

/// The order for an override. It leaves the reported status as it is.
pub(super) fn order_for(status: EurekaStatus) -> ClientOrder {
    let maintenance = (status != EurekaStatus::Up).then(|| Some(format!("{} by Eureka", status.as_str()).into()));
    ClientOrder { maintenance, label: Some(status.as_str().into()), reported: None }
}

/// Take an instance out of service, or back
///
/// The override lasts over renewals and registrations, and ends with the instance. `UP` hides no failed check, and
/// ends an operator's maintenance only with an operator's token.
#[utoipa::path(
    put, path = "/eureka/apps/{app}/{id}/status", tag = "eureka", operation_id = "eurekaOverrideStatus",
    params(
        ("app" = String, Path, description = "The application, in any case"),
        ("id" = String, Path, description = "The instance"),
        ("value" = String, Query, description = "`UP`, `DOWN`, `OUT_OF_SERVICE`, `STARTING` or `UNKNOWN`"),
    ),
    responses(
        (status = 200, description = "Changed"),
        (status = 400, description = "`value` is missing or unknown"),
        (status = 404, description = "No such instance"),
        (status = 503, description = "Not applied, or this node cannot know whether the instance is registered"),
    ),
)]
pub(super) async fn override_status(
    State(node): State<Node>,
    by: RequestCaller,
    PathNames((app, id)): PathNames<(String, String)>,
    uri: Uri,
) -> Result<Response, Failure> {
    let word = value(&uri)?.ok_or_else(|| Failure::fault("value", "is required"))?;
    let status = EurekaStatus::parse(&word).map_err(|message| Failure::fault("value", message))?;
    let instance = find_latest(&node, &by, &app, &id).await?;
    // An instance of another protocol reports its status there.
    let is_raised = status == EurekaStatus::Up && is_registered_here(&instance.registration());
    let order = ClientOrder { reported: is_raised.then_some(Status::Active), ..order_for(status) };
    Ok(done(StatusCode::OK, node.set_own_order(&by, &registry_id(&instance), order).await?))
}

/// End the override of an instance's status
#[utoipa::path(
    delete, path = "/eureka/apps/{app}/{id}/status", tag = "eureka", operation_id = "eurekaRestoreStatus",
    params(
        ("app" = String, Path, description = "The application, in any case"),
        ("id" = String, Path, description = "The instance"),
        ("value" = Option<String>, Query, description = "The status after the override. Default: the registered one"),
    ),
    responses(
        (status = 200, description = "Changed"),
        (status = 404, description = "No such instance"),
        (status = 503, description = "Not applied, or this node cannot know whether the instance is registered"),
    ),
)]
pub(super) async fn restore_status(
    State(node): State<Node>,
    by: RequestCaller,
    PathNames((app, id)): PathNames<(String, String)>,
    uri: Uri,
) -> Result<Response, Failure> {
    // In the original, `UNKNOWN` makes the client register its status again.
    let given = value(&uri)?.and_then(|word| EurekaStatus::parse(&word).ok());
    let given = given.filter(|status| *status != EurekaStatus::Unknown);
    let instance = find_latest(&node, &by, &app, &id).await?;
    let document = EurekaStatus::client_override(&instance).and_then(|_| Document::stored(&instance.registration()));
    let reported = document.and_then(|document| given.or(document.status)).map(EurekaStatus::to_registry);
    let order = ClientOrder { reported, ..ClientOrder::default() };
    Ok(done(StatusCode::OK, node.set_own_order(&by, &registry_id(&instance), order).await?))
}

fn value(uri: &Uri) -> Result<Option<String>, Failure> {
    Ok(query(uri)?.into_iter().find_map(|(name, word)| (name == "value").then_some(word)))
}

/// The order depends on the instance, which the client may just have changed at another node.
async fn find_latest(node: &Node, by: &Caller, app: &str, id: &str) -> Result<Arc<Instance>, Failure> {
    node.wait_for_latest(by).await?;
    node.read(by, |view| Some(find(view, app, id)?.instance)).ok_or_else(Failure::not_found)
}

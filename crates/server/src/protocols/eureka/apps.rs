//! The lists of instances that clients fetch again and again.

use axum::extract::State;
use axum::response::Response;
use rollcall_node::Node;
use rollcall_registry::{Filter, FoldedText};

use super::PathNames;
use super::answers::{Root, shared_list};
use super::tree::Format;
use crate::http::{Failure, RequestCaller};
use crate::registration::naming::Naming;

/// Fetch all instances
///
/// The response is JSON if `Accept` contains `json`, and XML otherwise. It omits instances whose lease has
/// run out, and those without a usable address.
#[utoipa::path(
    get, path = "/eureka/apps", tag = "eureka", operation_id = "eurekaApplications",
    responses(
        (status = 200, description = "`applications`", content((serde_json::Value = "application/json"), (String = "application/xml"))),
        (status = 413, description = "More than 250000 instances or 64 MiB. Fetch those of a VIP address instead"),
        (status = 503, description = "This node has not caught up yet"),
    ),
)]
pub(super) async fn applications(
    State(node): State<Node>,
    by: RequestCaller,
    format: Format,
) -> Result<Response, Failure> {
    shared_list(&node, &by, Filter::default(), |_| true, &Root::Applications, format).await
}

/// Fetch the instances of an application
#[utoipa::path(
    get, path = "/eureka/apps/{app}", tag = "eureka", operation_id = "eurekaApplication",
    params(("app" = String, Path, description = "The application, in any case")),
    responses(
        (status = 200, description = "`application`", content((serde_json::Value = "application/json"), (String = "application/xml"))),
        (status = 404, description = "The application has no instances"),
        (status = 413, description = "More than 250000 instances or 64 MiB"),
        (status = 503, description = "This node has not caught up yet"),
    ),
)]
pub(super) async fn application(
    State(node): State<Node>,
    by: RequestCaller,
    PathNames(app): PathNames<String>,
    format: Format,
) -> Result<Response, Failure> {
    let (naming, service) = Naming::of_lookup(&app);
    let filter = Filter { folded: vec![FoldedText::name_in_any_case(&service)], ..Filter::default() };
    shared_list(&node, &by, filter, |_| true, &Root::Application(naming), format).await
}

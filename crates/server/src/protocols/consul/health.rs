//! `/v1/health/…`: instances with their checks.

use axum::extract::{Extension, State};
use axum::http::Uri;
use axum::response::Response;

use super::Consul;
use super::blocking::ReadingTerms;
use super::caller::ConsulCaller;
use super::document::CheckStatus;
use super::lists::{Form, Selection, everything};
use super::params::Parameters;
use crate::http::{ActiveRequest, Failure, Path};

/// The tags that an instance must have. Consul ignores their case, so equal requests are equal here.
pub(super) fn tags(params: &mut Parameters) -> Vec<Box<str>> {
    let mut tags: Vec<Box<str>> =
        params.texts("tag").into_iter().map(|tag| tag.to_ascii_lowercase().into()).collect();
    tags.sort();
    tags.dedup();
    tags
}

/// List the instances of a service with their checks
///
/// Includes critical instances, unless the request has `passing`. With `index`, the node answers when an instance of
/// the service changes.
#[utoipa::path(
    get, path = "/v1/health/service/{*name}", tag = "consul", operation_id = "consulHealthService",
    params(
        ("name" = String, Path, description = "The service's name, in any case"),
        ("passing" = Option<bool>, Query, description = "Only passing instances. `false` filters nothing"),
        ("tag" = Option<Vec<String>>, Query, description = "An instance must have all of them"),
        ("filter" = Option<String>, Query, description = "An expression such as `Service.Meta.env == prod`"),
        ReadingTerms,
    ),
    responses(
        (status = 200, description = "`[{Node: {…}, Service: {…}, Checks: […]}]`, sorted by ID. Empty if there is no such service", body = serde_json::Value),
        (status = 400, description = "The text names every fault", content_type = "text/plain", body = String),
        (status = 413, description = "More than 250000 instances or 16 MiB, or with gzip 64 MiB", content_type = "text/plain", body = String),
        (status = 429, description = "Too many clients wait", content_type = "text/plain", body = String),
        (status = 500, description = "`No cluster leader`, or `No path to datacenter`", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn service(
    State(consul): State<Consul>,
    Extension(work): Extension<ActiveRequest>,
    by: ConsulCaller,
    Path(name): Path<String>,
    uri: Uri,
) -> Result<Response, Failure> {
    let (instances, naming) = consul.service_named(&by, &name).await?;
    let select = |params: &mut Parameters| Selection {
        status: params.flag("passing").then_some(CheckStatus::Passing),
        tags: tags(params),
        naming,
        ..Selection::new(Form::Health)
    };
    consul.list(&work, by, &uri, instances, select).await
}

/// List the checks of a service
#[utoipa::path(
    get, path = "/v1/health/checks/{*name}", tag = "consul", operation_id = "consulChecks",
    params(
        ("name" = String, Path, description = "The service's name, in any case"),
        ("filter" = Option<String>, Query, description = "An expression such as `Status == critical`"),
        ReadingTerms,
    ),
    responses(
        (status = 200, description = "`[{CheckID, Name, Status, Output, ServiceID, …}]`", body = serde_json::Value),
        (status = 400, description = "The text names every fault", content_type = "text/plain", body = String),
        (status = 500, description = "`No cluster leader`, or `No path to datacenter`", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn checks(
    State(consul): State<Consul>,
    Extension(work): Extension<ActiveRequest>,
    by: ConsulCaller,
    Path(name): Path<String>,
    uri: Uri,
) -> Result<Response, Failure> {
    let (instances, naming) = consul.service_named(&by, &name).await?;
    let select = |_: &mut Parameters| Selection { with_machines: false, naming, ..Selection::new(Form::Checks) };
    consul.list(&work, by, &uri, instances, select).await
}

/// List the checks of a machine
#[utoipa::path(
    get, path = "/v1/health/node/{*node}", tag = "consul", operation_id = "consulNodeChecks",
    params(
        ("node" = String, Path, description = "The machine's name: its address, or the `Node` of `catalog/register`"),
        ("filter" = Option<String>, Query, description = "An expression such as `Status == critical`"),
        ReadingTerms,
    ),
    responses(
        (status = 200, description = "`[{CheckID, Name, Status, Output, ServiceID, …}]`", body = serde_json::Value),
        (status = 400, description = "The text names every fault", content_type = "text/plain", body = String),
        (status = 500, description = "`No cluster leader`, or `No path to datacenter`", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn node(
    State(consul): State<Consul>,
    Extension(work): Extension<ActiveRequest>,
    by: ConsulCaller,
    Path(name): Path<String>,
    uri: Uri,
) -> Result<Response, Failure> {
    let select = |_: &mut Parameters| Selection {
        node: Some(name.trim_end_matches('/').into()),
        ..Selection::new(Form::Checks)
    };
    consul.list(&work, by, &uri, everything(), select).await
}

/// List all checks with a status
///
/// With `index`, the node answers at any change of an instance.
#[utoipa::path(
    get, path = "/v1/health/state/{state}", tag = "consul", operation_id = "consulState",
    params(
        ("state" = String, Path, description = "`any`, `passing`, `warning` or `critical`"),
        ("filter" = Option<String>, Query, description = "An expression such as `ServiceName == web`"),
        ReadingTerms,
    ),
    responses(
        (status = 200, description = "`[{CheckID, Name, Status, Output, ServiceID, …}]`", body = serde_json::Value),
        (status = 400, description = "The text names every fault", content_type = "text/plain", body = String),
        (status = 413, description = "More than 250000 instances or 16 MiB, or with gzip 64 MiB", content_type = "text/plain", body = String),
        (status = 429, description = "Too many clients wait", content_type = "text/plain", body = String),
        (status = 500, description = "`No cluster leader`, or `No path to datacenter`", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn state(
    State(consul): State<Consul>,
    Extension(work): Extension<ActiveRequest>,
    by: ConsulCaller,
    Path(state): Path<String>,
    uri: Uri,
) -> Result<Response, Failure> {
    let status = CheckStatus::parse(&state);
    let select = |params: &mut Parameters| {
        if status.is_none() && state != "any" {
            params.fault("state", "must be any, passing, warning or critical");
        }
        Selection { status, ..Selection::new(Form::Checks) }
    };
    consul.list(&work, by, &uri, everything(), select).await
}

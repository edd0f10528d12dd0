//! `/v1/catalog/…`: services and their instances.

use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_node::{AnswerKey, ServiceNames};

use super::blocking::{Reading, ReadingTerms, Subject};
use super::caller::ConsulCaller;
use super::encoding::write_names;
use super::filter::fields_of;
use super::keys::HARMFUL_NAME;
use super::lists::{Form, Selection, everything, too_large};
use super::params::Parameters;
use super::{Consul, health};
use crate::http::{ActiveRequest, Failure, Path, json};
use crate::registration::naming::listed_name;

/// List all services with their tags
///
/// With `index`, the node answers when an instance is registered or removed.
#[utoipa::path(
    get, path = "/v1/catalog/services", tag = "consul", operation_id = "consulServices",
    params(
        ReadingTerms,
        ("filter" = Option<String>, Query, description = "An expression such as `ServiceMeta.env == prod`"),
    ),
    responses(
        (status = 200, description = "`{\"web\": [\"blue\"]}`", body = serde_json::Value),
        (status = 400, description = "The text names every fault", content_type = "text/plain", body = String),
        (status = 413, description = "More than 16 MiB, or with gzip 64 MiB", content_type = "text/plain", body = String),
        (status = 429, description = "Too many clients wait", content_type = "text/plain", body = String),
        (status = 500, description = "`No cluster leader`, or `No path to datacenter`", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn services(
    State(consul): State<Consul>,
    Extension(work): Extension<ActiveRequest>,
    mut by: ConsulCaller,
    uri: Uri,
) -> Result<Response, Failure> {
    let node = &consul.node;
    let mut params = Parameters::parse(&uri);
    let reading = Reading::take(&mut params, &consul.datacenter);
    let filter = params.filter(fields_of(Form::Names));
    params.check()?;
    // With a filter, each change can make a service match.
    let instances = everything();
    let subject = if filter.is_some() { Subject::Instances(&instances) } else { Subject::Names };
    let shown = reading.wait(node, &work, &mut by, subject).await?;
    // The node's list of names does not tell which protocol registered them.
    let has_own_harmful_name = node.read(&by, |view| !view.with_keys(&[&HARMFUL_NAME.key("")], 1).is_empty());
    let answer = if filter.is_some() || has_own_harmful_name {
        consul.answer(&by, instances, &Selection::new(Form::Names), filter.as_ref()).await?
    } else {
        let gzip = by.accepts_gzip;
        let key = AnswerKey::new(&("consul/names", gzip));
        let encode = |names: Arc<ServiceNames>| async move {
            write_names(&names.services, |name| listed_name(name, false), gzip).await
        };
        node.names_answer(&by, key, encode).await?.ok_or_else(too_large)?
    };
    Ok(shown.response(answer.body, answer.revision))
}

/// List the instances of a service
///
/// The same instances as `health/service`, in the same order.
#[utoipa::path(
    get, path = "/v1/catalog/service/{*name}", tag = "consul", operation_id = "consulCatalogService",
    params(
        ("name" = String, Path, description = "The service's name, in any case"),
        ("tag" = Option<Vec<String>>, Query, description = "An instance must have all of them"),
        ("filter" = Option<String>, Query, description = "An expression such as `ServiceMeta.env == prod`"),
        ReadingTerms,
    ),
    responses(
        (status = 200, description = "Sorted by ID. Empty if there is no such service", body = serde_json::Value),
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
    let select =
        |params: &mut Parameters| Selection { tags: health::tags(params), naming, ..Selection::new(Form::Catalog) };
    consul.list(&work, by, &uri, instances, select).await
}

/// List the machines: the hosts of all instances
#[utoipa::path(
    get, path = "/v1/catalog/nodes", tag = "consul", operation_id = "consulNodes",
    params(
        ("filter" = Option<String>, Query, description = "An expression such as `Address == 10.0.0.7`"),
        ReadingTerms,
    ),
    responses(
        (status = 200, description = "Sorted by name", body = serde_json::Value),
        (status = 400, description = "The text names every fault", content_type = "text/plain", body = String),
        (status = 413, description = "More than 250000 instances or 16 MiB, or with gzip 64 MiB", content_type = "text/plain", body = String),
        (status = 500, description = "`No cluster leader`, or `No path to datacenter`", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn nodes(
    State(consul): State<Consul>,
    Extension(work): Extension<ActiveRequest>,
    by: ConsulCaller,
    uri: Uri,
) -> Result<Response, Failure> {
    consul.list(&work, by, &uri, everything(), |_| Selection::new(Form::Nodes)).await
}

/// List the services of a machine
#[utoipa::path(
    get, path = "/v1/catalog/node/{*node}", tag = "consul", operation_id = "consulNode",
    params(
        ("node" = String, Path, description = "The machine's name: its address, or the `Node` of `catalog/register`"),
        ("filter" = Option<String>, Query, description = "An expression such as `gpu in Tags`"),
        ReadingTerms,
    ),
    responses(
        (status = 200, description = "`{Node: {…}, Services: {ID: {…}}}`, or `null` if no instance is there", body = serde_json::Value),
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
        ..Selection::new(Form::Node)
    };
    consul.list(&work, by, &uri, everything(), select).await
}

/// List the services of a machine as an array
#[utoipa::path(
    get, path = "/v1/catalog/node-services/{*node}", tag = "consul", operation_id = "consulNodeServices",
    params(
        ("node" = String, Path, description = "The machine's name: its address, or the `Node` of `catalog/register`"),
        ("filter" = Option<String>, Query, description = "An expression such as `gpu in Tags`"),
        ReadingTerms,
    ),
    responses(
        (status = 200, description = "`{Node: {…}, Services: [{…}]}`, or `null` if no instance is there", body = serde_json::Value),
        (status = 400, description = "The text names every fault", content_type = "text/plain", body = String),
        (status = 500, description = "`No cluster leader`, or `No path to datacenter`", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn node_services(
    State(consul): State<Consul>,
    Extension(work): Extension<ActiveRequest>,
    by: ConsulCaller,
    Path(name): Path<String>,
    uri: Uri,
) -> Result<Response, Failure> {
    let select = |_: &mut Parameters| Selection {
        node: Some(name.trim_end_matches('/').into()),
        ..Selection::new(Form::NodeServices)
    };
    consul.list(&work, by, &uri, everything(), select).await
}

/// List the datacenters: the configured one
#[utoipa::path(
    get, path = "/v1/catalog/datacenters", tag = "consul", operation_id = "consulDatacenters",
    responses((status = 200, description = "`[\"dc1\"]`", body = Vec<String>)),
)]
pub(super) async fn datacenters(State(consul): State<Consul>) -> Response {
    json(StatusCode::OK, &[&*consul.datacenter])
}

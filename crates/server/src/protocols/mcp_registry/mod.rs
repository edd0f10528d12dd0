//! The MCP registry API: clients find the MCP servers that run now, and mirrors follow them. All paths exist below
//! `/v0.1` and `/v0`.
//!
//! A server is a name and a version. The instances that have both are its `remotes`.
//!
//! Read in this order: `query`, `catalog`, `entry`. Then `document` for clients that publish a server.

mod catalog;
mod document;
mod entry;
mod query;

use std::sync::Arc;

use axum::extract::{FromRef, FromRequestParts, Request, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use futures_util::future::join_all;
use rollcall_node::{Caller, CatalogSource, Load, Node, ReadPoint, pause};
use rollcall_registry::{ClusterTime, Condition, Filter, Instance, REAP_AFTER_MS, Registration, Status};
use serde::Serialize;
use serde_json::{Value, json};

use super::{AVAILABLE, NoSettings, ProtocolContext};
use crate::http::{
    Access, Endpoint, ErrorBody, ErrorForm, Failure, Params, Protocol, RequestCaller, body_missing, json as answer,
    json_text, parse_body, path_param, routes, with, with_read_headers,
};
use crate::registration::{Namespace, REAP_AFTER_MS_MAX, RegistrationLimits, source};
use crate::render::{list_object, write_json};
use catalog::{Catalog, History, ServerKey};
use document::ServerDocument;
use entry::Official;
use query::{Cursor, LATEST, ListQuery, include_deleted};

pub(crate) type Settings = NoSettings;

const SELF_DESCRIBED: &str = "a server describes itself: it changes its entry when it registers again, and its \
    status when it comes and goes";

/// How many instances a deregistration reads under one lock.
const PAGE_INSTANCES: usize = 1_000;

/// The state that the protocol's handlers share.
#[derive(Clone)]
struct McpRegistry {
    node: Node,
    limits: RegistrationLimits,
    namespace: Arc<Namespace>,
    source: Arc<CatalogSource>,
}

impl FromRef<McpRegistry> for Node {
    fn from_ref(registry: &McpRegistry) -> Self {
        registry.node.clone()
    }
}

pub(crate) fn protocol(_: &Settings, context: &mut ProtocolContext<'_>) -> Protocol {
    use Load::{Read, Write};
    let namespace = Arc::new(Namespace::new(&context.common.ard_publisher));
    let source = Arc::new(catalog::source(namespace.clone()));
    let registry =
        McpRegistry { node: context.node.clone(), limits: context.common.registrations, namespace, source };
    let endpoints = [
        Endpoint(Access::READ, Read, with(&registry, routes!(list))),
        Endpoint(Access::READ, Read, with(&registry, routes!(versions))),
        Endpoint(Access::READ, Read, with(&registry, routes!(version))),
        Endpoint(Access::REGISTER, Write, with(&registry, routes!(publish))),
        Endpoint(Access::DEREGISTER, Write, with(&registry, routes!(delete))),
        Endpoint(Access::REGISTER, Write, routes!(update)),
    ];
    Protocol {
        path_prefixes: &["/v0.1", "/v0"],
        // Clients change the status at several paths below these.
        unsupported: &[("/v0.1/servers", SELF_DESCRIBED), ("/v0/servers", SELF_DESCRIBED)],
        explain_path,
        in_namespaces: true,
        endpoints: endpoints.into_iter().flat_map(|row| row.at_both_paths(("/v0.1", "/v0"), "V0")).collect(),
        refuse: |failure| Some(ErrorBody::json(json!({ "error": failure.detail() }))),
        tags: &[(
            "mcp",
            "The MCP registry API, and tools for models: PROTOCOLS.md. Each path also exists below `/ns/{tenant}`",
        )],
        error_form: ErrorForm::Other,
        ..Protocol::default()
    }
}

fn explain_path(path: &str) -> Option<Failure> {
    let segments: Vec<_> = path.split('/').skip(2).collect();
    let detail = "Server not found: write the slash of its name as %2F, as in com.example%2Fweather";
    matches!(segments[..], ["servers", _, _, "versions"] | ["servers", _, _, "versions", _])
        .then(|| Failure::new(StatusCode::NOT_FOUND, "not_found", detail))
}

/// The names in a path. A server's name contains a slash, which clients write as `%2F`.
struct ServerPath {
    name: String,
    /// Empty if the path has none.
    version: String,
}

impl<S: Send + Sync> FromRequestParts<S> for ServerPath {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        let fault = |message: String| Failure::fault("path", message);
        let name = path_param(parts, 0).map_err(fault)?.unwrap_or_default().into_owned();
        let version = path_param(parts, 1).map_err(fault)?.unwrap_or_default().into_owned();
        Ok(Self { name, version })
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ListMetadata {
    count: usize,
    /// Absent on the last page. With an empty cursor, old clients would begin again.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_cursor: Option<String>,
}

async fn server_list(
    node: &Node,
    by: &Caller,
    servers: &[catalog::Server],
    now: ClusterTime,
    next_cursor: Option<String>,
) -> Result<Response, Failure> {
    let rest = json!({ "metadata": ListMetadata { count: servers.len(), next_cursor } });
    let write = |server: &catalog::Server, text: &mut Vec<u8>| write_json(&server.entry(now), text);
    Ok(json_text(StatusCode::OK, list_object(node, by, ("servers", servers), write, &rest).await?))
}

/// List MCP servers
///
/// The list has the servers that run now, sorted by name and version. With `updated_since`, it has those that changed
/// at this time or later, and also those that are gone.
#[utoipa::path(
    get, path = "/v0.1/servers", tag = "mcp", operation_id = "mcpServers",
    params(
        ("search" = Option<String>, Query, description = "A part of the name, in any case"),
        ("version" = Option<String>, Query, description = "An exact version, or `latest`"),
        ("limit" = Option<u64>, Query, minimum = 1, description = "Size of the page, default 30, at most 100"),
        ("cursor" = Option<String>, Query, description = "`nextCursor` of the previous page"),
        ("updated_since" = Option<String>, Query, description = "A time with its offset: `updatedAt` of an earlier response"),
        ("include_deleted" = Option<bool>, Query, description = "Also servers that are gone, as far as the node knows them"),
    ),
    responses(
        (status = 200, description = "`servers` and `metadata`", body = serde_json::Value),
        (status = 410, description = "The node no longer knows all changes since then: list all servers again"),
        (status = 503, description = "This node has not caught up yet"),
    ),
)]
async fn list(State(registry): State<McpRegistry>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let query = ListQuery::parse(&uri)?;
    let freshness = registry.node.wait_for_latest_or_local(&by).await?;
    let history = match query.updated_since {
        Some(wall) => History::Since(wall),
        None if query.include_deleted => History::Known,
        None => History::Nothing,
    };
    let point = query.cursor.as_ref().map(|cursor| cursor.point);
    let catalog = Catalog::open(&registry, &by, point, history).await?;
    let mut page = catalog.page(&query).await?;
    let has_more = page.len() > query.limit;
    page.truncate(query.limit);
    let last = page.last().filter(|_| has_more);
    let next_cursor = last.map(|last| Cursor { point: catalog.point, last: last.key.clone() }.encode());
    let shown = ReadPoint { revision: catalog.point.revision, freshness };
    let now = catalog.close();
    Ok(with_read_headers(shown, server_list(&registry.node, &by, &page, now, next_cursor).await?))
}

/// List the versions of an MCP server
///
/// The highest version comes first.
#[utoipa::path(
    get, path = "/v0.1/servers/{name}/versions", tag = "mcp", operation_id = "mcpServerVersions",
    params(
        ("name" = String, Path, description = "The server's name, with `%2F` for its slash"),
        ("include_deleted" = Option<bool>, Query, description = "Also versions that are gone, as far as the node knows them"),
    ),
    responses(
        (status = 200, description = "`servers` and `metadata`", body = serde_json::Value),
        (status = 404, description = "No such server runs"),
        (status = 503, description = "This node has not caught up yet"),
    ),
)]
async fn versions(
    State(registry): State<McpRegistry>,
    by: RequestCaller,
    ServerPath { name, .. }: ServerPath,
    uri: Uri,
) -> Result<Response, Failure> {
    let history = if include_deleted(&uri)? { History::Known } else { History::Nothing };
    let freshness = registry.node.wait_for_latest_or_local(&by).await?;
    let catalog = Catalog::open(&registry, &by, None, history).await?;
    let (latest, mut servers) = (catalog.latest(&name).await?, Vec::new());
    for key in catalog.versions(&name) {
        servers.extend(catalog.server(key, latest).await?);
        pause().await;
    }
    if servers.is_empty() {
        return Err(not_found());
    }
    let shown = ReadPoint { revision: catalog.point.revision, freshness };
    let now = catalog.close();
    Ok(with_read_headers(shown, server_list(&registry.node, &by, &servers, now, None).await?))
}

/// Fetch one version of an MCP server
#[utoipa::path(
    get, path = "/v0.1/servers/{name}/versions/{version}", tag = "mcp", operation_id = "mcpServerVersion",
    params(
        ("name" = String, Path, description = "The server's name, with `%2F` for its slash"),
        ("version" = String, Path, description = "The version, or `latest`"),
        ("include_deleted" = Option<bool>, Query, description = "Also if it is gone, as far as the node knows it"),
    ),
    responses(
        (status = 200, description = "`server` and `_meta`", body = serde_json::Value),
        (status = 404, description = "No such server runs"),
        (status = 503, description = "This node has not caught up yet"),
    ),
)]
async fn version(
    State(registry): State<McpRegistry>,
    by: RequestCaller,
    path: ServerPath,
    uri: Uri,
) -> Result<Response, Failure> {
    let (shown, entry) = registry.server(&by, path, include_deleted(&uri)?).await?;
    Ok(with_read_headers(shown, answer(StatusCode::OK, &entry.ok_or_else(not_found)?)))
}

/// Publish an MCP server
///
/// The body is a `server.json` with at least one entry in `remotes`. The nodes read the tools of the first one, follow
/// their changes, and hide the server while it does not answer.
#[utoipa::path(
    post, path = "/v0.1/publish", tag = "mcp", operation_id = "mcpPublish",
    params(("reap_after_ms" = Option<u32>, Query, description = "How long the nodes wait for a server that is down, default 3 days")),
    request_body = serde_json::Value,
    responses(
        (status = 200, description = "`server` and `_meta`", body = serde_json::Value),
        (status = 404, description = "Another client has deregistered the server at once"),
        (status = 413, description = "The body has more than 64 KiB"),
        (status = 503, description = "There is no leader, or the node is overloaded: not applied"),
        (status = 504, description = "Possibly applied"),
    ),
)]
async fn publish(
    State(registry): State<McpRegistry>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    let reap_after_ms = reap_after_ms(request.uri())?;
    let parse = |body| ServerDocument::parse(body, &registry.namespace, registry.limits);
    let document = parse_body(request, by.deadline(), parse).await?.ok_or_else(body_missing)?;
    if let Some(obstacle) = registry.node.check_obstacle(&source::health_check(), &document.url) {
        return Err(Failure::fault("", obstacle));
    }
    let path = ServerPath { name: document.name.clone(), version: document.version.clone() };
    let registration = Registration { reap_after_ms, ..document.registration() };
    let unread = source::publish(&registry.node, &by, registration, registry.limits).await?;
    let (shown, entry) = registry.server(&by, path, false).await?;
    let mut entry = entry.ok_or_else(not_found)?;
    if let Some(cause) = unread {
        entry["_meta"][entry::LIVE]["warning"] = format!("the tools were not read: {cause}").into();
    }
    Ok(with_read_headers(shown, answer(StatusCode::OK, &entry)))
}

/// Other parameters are ignored, as everywhere in this API.
fn reap_after_ms(uri: &Uri) -> Result<u32, Failure> {
    let mut params = Params::parse(uri);
    let given = params.number("reap_after_ms", 0, REAP_AFTER_MS_MAX.into()).and_then(|ms| u32::try_from(ms).ok());
    match params.faults.is_empty() {
        true => Ok(given.unwrap_or(REAP_AFTER_MS)),
        false => Err(Failure::from_faults(params.faults)),
    }
}

/// Deregister a version of an MCP server
///
/// The node deregisters all instances that the caller may deregister. If others remain, the server stays `active`.
#[utoipa::path(
    delete, path = "/v0.1/servers/{name}/versions/{version}", tag = "mcp", operation_id = "mcpDelete",
    params(
        ("name" = String, Path, description = "The server's name, with `%2F` for its slash"),
        ("version" = String, Path, description = "The version"),
    ),
    responses(
        (status = 200, description = "`server` as it was last, and `_meta`", body = serde_json::Value),
        (status = 404, description = "No such server runs"),
        (status = 503, description = "There is no leader, or the node is overloaded: not applied"),
        (status = 504, description = "Possibly applied"),
    ),
)]
async fn delete(
    State(registry): State<McpRegistry>,
    by: RequestCaller,
    path: ServerPath,
) -> Result<Response, Failure> {
    let key = (path.name.clone(), path.version.clone());
    let last = registry.deregister(&by, &key).await?;
    let (shown, entry) = registry.server(&by, path, true).await?;
    // The history may have forgotten a server that was down for long.
    let entry = entry.unwrap_or_else(|| {
        let (status, now) = (entry::Status::Deleted, registry.node.read(&by, |view| view.wall()));
        let official =
            Official { status, published: last.registered_at, updated: now, status_changed: now, is_latest: false };
        entry::former(&key, &last, official)
    });
    Ok(with_read_headers(shown, answer(StatusCode::OK, &entry)))
}

/// Change an MCP server
///
/// This registry does not support it.
#[utoipa::path(
    put, path = "/v0.1/servers/{name}/versions/{version}", tag = "mcp", operation_id = "mcpUpdate",
    params(
        ("name" = String, Path, description = "The server's name, with `%2F` for its slash"),
        ("version" = String, Path, description = "The version"),
    ),
    responses((status = 501, description = "A server describes itself when it registers")),
)]
async fn update() -> Failure {
    Failure::new(StatusCode::NOT_IMPLEMENTED, "not_supported", SELF_DESCRIBED)
}

impl McpRegistry {
    /// One server as clients read it.
    async fn server(
        &self,
        by: &Caller,
        path: ServerPath,
        include_deleted: bool,
    ) -> Result<(ReadPoint, Option<Value>), Failure> {
        let ServerPath { name, version } = path;
        let freshness = self.node.wait_for_latest_or_local(by).await?;
        let history = if include_deleted { History::Known } else { History::Nothing };
        let catalog = Catalog::open(self, by, None, history).await?;
        let latest = catalog.latest(&name).await?;
        let key = latest.filter(|_| version == LATEST).cloned().unwrap_or((name, version));
        let server = catalog.server(&key, latest).await?;
        let shown = ReadPoint { revision: catalog.point.revision, freshness };
        let now = catalog.close();
        Ok((shown, server.map(|server| server.entry(now))))
    }

    /// The instances of a server, also those that are down and could return.
    async fn instances(&self, by: &Caller, key: &ServerKey) -> Vec<Arc<Instance>> {
        let Some(name) = self.namespace.service_name(&key.0) else { return Vec::new() };
        let filter =
            Filter { names: vec![name.into()], statuses: Status::ALL.to_vec(), ..self.source.filter.clone() };
        let (mut instances, mut after) = (Vec::new(), None);
        loop {
            let search = by.search(filter.clone()).page(after, PAGE_INSTANCES);
            let page = self.node.read(by, |view| view.page(&search, None)).expect("the present is known").page;
            let found = page.found.into_iter().map(|view| view.instance);
            instances.extend(found.filter(|it| catalog::key_of(&self.namespace, it).as_ref() == Some(key)));
            after = page.next;
            if after.is_none() {
                return instances;
            }
            pause().await;
        }
    }

    /// Deregisters all instances of a server that the caller may deregister. Fails if there are none. Returns one of
    /// the server's instances.
    async fn deregister(&self, by: &Caller, key: &ServerKey) -> Result<Arc<Instance>, Failure> {
        self.node.wait_for_latest_or_local(by).await?;
        let instances = self.instances(by, key).await;
        let last = instances.last().cloned().ok_or_else(not_found)?;
        let removals: Vec<_> =
            instances.iter().map(|it| self.node.deregister(by, it.key().1, None, Condition::None, None)).collect();
        let (mut is_any_gone, mut refusal) = (false, None);
        for removal in join_all(removals).await {
            match removal.map_err(Failure::from) {
                Ok(_) => is_any_gone = true,
                // Another client was faster.
                Err(failure) if failure.status() == StatusCode::NOT_FOUND => is_any_gone = true,
                Err(failure) if failure.status() == StatusCode::FORBIDDEN => refusal = Some(failure),
                Err(failure) => return Err(failure),
            }
        }
        refusal.filter(|_| !is_any_gone).map_or(Ok(last), Err)
    }
}

fn not_found() -> Failure {
    Failure::new(StatusCode::NOT_FOUND, "not_found", "Server not found")
}

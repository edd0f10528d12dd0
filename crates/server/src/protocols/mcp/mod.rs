//! Tools with which a model finds, inspects and picks agents, by the Model Context Protocol.
//!
//! There is no session, so any node answers any request. The crate `rmcp` speaks all versions of the protocol. Before
//! it gets a request, the node has checked the caller and read the body within its limits.
//!
//! What agents say about themselves is data that models read. It never gets into the instructions or the descriptions
//! of the tools.
//!
//! Read in this order: `definitions`, `agent`, `tools`.

mod agent;
mod definitions;
mod tools;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{FromRef, Request, State};
use axum::response::Response;
use bytes::Bytes;
use rmcp::transport::streamable_http_server::session::never::NeverSessionManager;
use rmcp::transport::{StreamableHttpServerConfig, StreamableHttpService};
use rollcall_node::{Load, Node};
use serde_json::{Map, Value};
use tokio_util::sync::CancellationToken;

use super::{NoSettings, ProtocolContext};
use crate::http::{
    Access, Endpoint, ErrorForm, Failure, NodeUrl, Protocol, RequestCaller, read_text_body, routes, with,
};
use crate::limits::BODY_BYTES_MAX;
use tools::{ToolCaller, Tools};

pub(crate) type Settings = NoSettings;

/// The state of the protocol's handler.
#[derive(Clone)]
struct Mcp {
    node: Node,
    service: StreamableHttpService<Tools, NeverSessionManager>,
}

impl FromRef<Mcp> for Node {
    fn from_ref(mcp: &Mcp) -> Self {
        mcp.node.clone()
    }
}

pub(crate) fn protocol(_: &Settings, context: &mut ProtocolContext<'_>) -> Protocol {
    let node = context.node.clone();
    let tools = Tools::new(node.clone());
    let config = StreamableHttpServerConfig::default()
        .with_legacy_session_mode(false)
        .with_json_response(true)
        .disable_allowed_hosts()
        .with_max_request_body_bytes(BODY_BYTES_MAX);
    let service =
        StreamableHttpService::new(move || Ok(tools.clone()), Arc::new(NeverSessionManager::default()), config);
    let endpoints = vec![Endpoint(Access::READ, Load::Read, with(&Mcp { node, service }, routes!(message)))];
    Protocol {
        path_prefixes: &["/mcp"],
        in_namespaces: true,
        endpoints,
        error_form: ErrorForm::Other,
        ..Protocol::default()
    }
}

/// Find agents as a model
///
/// The body is a JSON-RPC message of the Model Context Protocol. The tools are `find_agents`, `get_agent` and
/// `pick_agent`.
#[utoipa::path(
    post, path = "/mcp", tag = "mcp", operation_id = "mcp",
    request_body = serde_json::Value,
    responses(
        (status = 200, description = "A JSON-RPC response", body = serde_json::Value),
        (status = 202, description = "The message was a notification"),
        (status = 404, description = "The protocol's version has no such method"),
        (status = 406, description = "The client must accept `application/json` and `text/event-stream`"),
        (status = 413, description = "The body has more than 64 KiB"),
        (status = 415, description = "The content type must be `application/json`"),
        (status = 503, description = "This node has too much to do"),
    ),
)]
async fn message(
    State(mcp): State<Mcp>,
    RequestCaller(by): RequestCaller,
    url: NodeUrl,
    request: Request,
) -> Result<Response, Failure> {
    let (mut parts, body) = request.into_parts();
    let request = Request::from_parts(parts.clone(), body);
    let mut body = read_text_body(request, BODY_BYTES_MAX, by.deadline()).await?;
    let text = body.as_mut().map(|body| std::mem::take(&mut body.text)).unwrap_or_default();
    let node_url = url.of_tenant(by.tenant());
    let has_left = CancellationToken::new();
    let _present = has_left.clone().drop_guard();
    parts.extensions.insert(ToolCaller { by, node_url, has_left });
    let text = with_empty_arguments(&text).unwrap_or_else(|| text.into());
    let response = mcp.service.handle(Request::from_parts(parts, Body::from(text))).await;
    Ok(response.map(Body::new))
}

/// Go's clients send `"arguments": null` for a call without arguments, which `rmcp` refuses. Returns such a message
/// with `{}` instead, and None for all others.
fn with_empty_arguments(text: &[u8]) -> Option<Bytes> {
    let mut message: Value = serde_json::from_slice(text).ok()?;
    let arguments = message.pointer_mut("/params/arguments").filter(|arguments| arguments.is_null())?;
    *arguments = Value::Object(Map::new());
    Some(message.to_string().into())
}

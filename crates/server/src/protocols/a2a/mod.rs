//! Agents that speak A2A register with their card, and clients find it at its well-known path below this registry.
//!
//! The node returns a card byte for byte, because its signatures cover every member. `docs/protocols/A2A.md`
//! describes how cards and registrations correspond. ARD and MCP find the agents.
//!
//! `registration::card` translates cards, and `card_view` makes them for other instances.

mod card_view;

use std::sync::Arc;

use axum::extract::{FromRef, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use reqwest::Url;
use rollcall_api::{self as api, Problem};
use rollcall_node::{Load, Node, ReadPoint};
use rollcall_registry::{InstanceId, Revision};
use serde_json::Value;

use super::{AVAILABLE, NoSettings, ProtocolContext};
use crate::http::{
    Access, Endpoint, Failure, LEVELS_MAX, NodeUrl, PathParam, Protocol, RequestCaller, WriteRefusals, body_missing,
    json_text, parse_json, read_text_body, routes, set_entity_tag, with, with_read_headers,
};
use crate::limits::CARD_BYTES_MAX;
use crate::registration::agent::{a2a_card, a2a_card_url, pack_card};
use crate::registration::card::{Card, UNSPECIFIED_HOST, has_unspecified_host};
use crate::registration::source::{ByAddress, Content, Recipe};
use crate::registration::terms::Terms;
use crate::registration::{JsonWriter, RegistrationLimits};
use crate::render::{Renderer, object_bytes, registered_response};

pub(crate) type Settings = NoSettings;

/// The only member of a body that refers to a card.
const CARD_URL: &str = "card_url";

/// The state that the protocol's handlers share.
#[derive(Clone)]
struct A2a {
    node: Node,
    limits: RegistrationLimits,
    renderer: Arc<Renderer>,
}

impl FromRef<A2a> for Node {
    fn from_ref(a2a: &A2a) -> Self {
        a2a.node.clone()
    }
}

pub(crate) fn protocol(_: &Settings, context: &mut ProtocolContext<'_>) -> Protocol {
    // The responses to registrations are never repeated, so a cache is of no use.
    let renderer = Arc::new(Renderer::with_cache_bytes(0));
    let (node, limits) = (context.node.clone(), context.common.registrations);
    let a2a = A2a { node, limits, renderer };
    // The node's URL of an agent ends with a slash, and some clients append `/.well-known` to it as it is.
    let card = Endpoint(Access::READ, Load::Read, routes!(agent_card));
    let mut endpoints = vec![Endpoint(Access::REGISTER, Load::Write, with(&a2a, routes!(register)))];
    endpoints.extend(card.at_both_paths(("/.well-known", "//.well-known"), ""));
    Protocol {
        path_prefixes: &["/a2a"],
        in_namespaces: true,
        endpoints,
        tags: &[("a2a", "Agents that speak A2A: PROTOCOLS.md. Each path also exists below `/ns/{tenant}`")],
        ..Protocol::default()
    }
}

/// Register an agent with its A2A card
///
/// The body is the agent's card, unchanged, of either generation of A2A. Or it is `{"card_url": URL}`: then the nodes
/// fetch the card, follow its changes, and hide the agent while it does not answer. The query has what a card has no
/// member for.
///
/// The same card again renews the lease. The agent sends heartbeats and deregisters as after
/// `POST /api/services/register`.
#[utoipa::path(
    post, path = "/a2a/agents", tag = "a2a", operation_id = "a2aRegister",
    params(
        ("id" = Option<String>, Query, description = "The instance's id. Default: the name and a hash of the URL"),
        ("ttl_ms" = Option<u32>, Query, description = "How long the lease is valid after a heartbeat"),
        ("reap_after_ms" = Option<u32>, Query, description = "How long the agent stays registered as `offline` after its lease has expired. Default: 0, and 3 days with `card_url`"),
        ("visibility" = Option<String>, Query, description = "`internal` (default), public, restricted, private"),
        ("weight" = Option<u32>, Query, description = "The share of requests in weighted picks, default 1"),
        ("region" = Option<String>, Query, description = "Where the agent runs"),
        ("zone" = Option<String>, Query, description = "Where in the region the agent runs"),
    ),
    request_body = Value,
    responses(
        WriteRefusals,
        (status = 201, description = "Created. `card_url` is the URL of the card at this node", body = api::Registered),
        (status = 200, description = "Replaced or renewed", body = api::Registered),
        (status = 400, description = "The request is faulty. The response names every fault. `card_not_fetched`: there is no card at `card_url`, or the nodes may not connect to it", body = Problem),
        (status = 403, description = "`signature_required`, `owner_mismatch`: the tenant or the owner requires signatures, and cards have others", body = Problem),
        (status = 413, description = "`body_too_large`: more than 256 KiB; `card_too_large`: more than 512 KiB as stored, with its skills", body = Problem),
    ),
)]
async fn register(
    State(a2a): State<A2a>,
    by: RequestCaller,
    url: NodeUrl,
    request: Request,
) -> Result<Response, Failure> {
    let A2a { node, limits, renderer } = &a2a;
    let terms = Terms::parse(request.uri(), *limits)?;
    let body = read_text_body(request, CARD_BYTES_MAX, by.deadline()).await?.ok_or_else(body_missing)?;
    let value = parse_json(&body.text, LEVELS_MAX)?;
    let (registration, registered) = if let Some(url) = card_reference(&value)? {
        drop((value, body));
        let request = ByAddress {
            member: CARD_URL,
            url,
            headers: Default::default(),
            recipe: Recipe::new(Content::Card),
            terms,
        };
        request.register(node, &by, *limits).await?
    } else {
        let registration = pack_card(&Card::check(&body.text, value, *limits)?.registration(&terms, *limits))?;
        drop(body);
        (registration.clone(), node.register(&by, registration).await?)
    };
    let is_unusable = has_unspecified_host(registration.view().url);
    let card_url = a2a_card_url(&url.of_tenant(by.tenant()), registration.id());
    let mut text = renderer.registered(node, &by, registration, registered, None);
    assert_eq!(text.pop(), Some(b'}'), "the response is an object");
    if is_unusable {
        JsonWriter(&mut text).raw(r#","warning":"#).text(&format!("the card's URL {UNSPECIFIED_HOST}"));
    }
    JsonWriter(&mut text).raw(r#","card_url":"#).text(&card_url).raw("}");
    Ok(registered_response(text, registered))
}

/// The URL of the card, if the body has one instead of the card.
fn card_reference(body: &Value) -> Result<Option<Url>, Failure> {
    let members = body.as_object().filter(|members| members.len() == 1);
    match members.and_then(|members| members.get(CARD_URL)) {
        None => Ok(None),
        Some(Value::String(url)) => match Url::parse(url) {
            Ok(url) => Ok(Some(url)),
            Err(_) => Err(Failure::fault(CARD_URL, "must be an http:// or https:// URL")),
        },
        Some(_) => Err(Failure::fault(CARD_URL, "must be a string")),
    }
}

/// Get an agent's A2A card
///
/// Returns the bytes that the agent registered. Clients of A2A look for a card at this path. So they accept the URL
/// before `.well-known` instead of the agent's own. For an instance without a card, the node makes one if the label
/// `a2a.binding` says how it speaks A2A.
#[utoipa::path(
    get, path = "/a2a/agents/{id}/.well-known/agent-card.json", tag = "a2a", operation_id = "a2aCard",
    params(
        ("id" = String, Path, description = "The instance's id"),
        ("If-None-Match" = Option<String>, Header, description = "The `ETag` of an earlier response"),
    ),
    responses(
        (status = 200, description = "The card; `ETag` is the instance's revision in quotes", body = Value),
        (status = 304, description = "The instance has not changed since"),
        (status = 404, description = "`not_found`: the agent is not registered any more, has failed, or is under maintenance; `no_card`: the instance does not speak A2A", body = Problem),
        (status = 503, description = "`not_ready`: this node has not caught up yet", body = Problem),
    ),
)]
async fn agent_card(
    State(node): State<Node>,
    by: RequestCaller,
    PathParam(id): PathParam<InstanceId>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let freshness = node.wait_for_latest_or_local(&by).await?;
    let (view, revision) = node.read(&by, |view| (view.get(&id), view.revision()));
    let shown = ReadPoint { revision, freshness };
    let view = view.filter(|view| AVAILABLE.contains(&view.instance.status()));
    let view = view.ok_or_else(|| Failure::not_found().with_read_headers(shown))?;
    node.reserve(&by, object_bytes(&view)).await?;
    let instance = &*view.instance;
    let card = a2a_card(instance).map(|card| card.as_bytes().to_vec()).or_else(|| card_view::card_of(instance));
    let card = card.ok_or_else(|| no_card().with_read_headers(shown))?;
    let mut response = match is_known(&headers, instance.revision) {
        true => StatusCode::NOT_MODIFIED.into_response(),
        false => json_text(StatusCode::OK, card),
    };
    set_entity_tag(&mut response, instance.revision);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    Ok(with_read_headers(shown, response))
}

fn no_card() -> Failure {
    let detail = "the instance has no A2A card: register it with its card, or with the label a2a.binding: JSONRPC, \
                  HTTP+JSON or GRPC";
    Failure::new(StatusCode::NOT_FOUND, "no_card", detail)
}

/// Whether the client has the instance's card of this revision.
fn is_known(headers: &HeaderMap, revision: Revision) -> bool {
    let tags = headers.get_all(header::IF_NONE_MATCH).iter().filter_map(|tags| tags.to_str().ok());
    let mut tags = tags.flat_map(|tags| tags.split(',')).map(|tag| tag.trim().trim_start_matches("W/"));
    let current = format!("\"{revision}\"");
    tags.any(|tag| tag == "*" || tag == current)
}

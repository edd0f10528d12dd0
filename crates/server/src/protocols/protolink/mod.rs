//! The registry API of Protolink: `/agents`, the status page and the probes. The same paths exist below `/ns/TENANT`,
//! for clients that can set nothing but a URL.
//!
//! `docs/reference/protocols.md` describes how cards and registrations correspond, and how this API differs from the
//! original server.

mod card;
mod card_view;
mod credential;
mod filter;
mod status;

use axum::extract::{Extension, FromRef, Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use rollcall_api::Problem;
use rollcall_node::{AnswerKey, Error, Load, NewRegistration, Node, Report};
use rollcall_registry::{
    Condition, Filter, Instance, InstanceView, LONG_TTL_MS, LeaseId, LifetimeChoice, Refusal, RegisteredChecks,
    Revision, Sort,
};
use serde::Serialize;
use serde_json::json;
use utoipa::ToSchema;

use self::card::Card;
use self::card_view::CardView;
use self::filter::{CardFields, CardQuery};
use super::native::health::{self, Health};
use super::{ProtocolContext, SettingRules};
use crate::http::{
    Access, ActiveRequest, Endpoint, ErrorBody, Failure, Protocol, RequestCaller, WithoutToken, WriteRefusals,
    body_missing, json as answer, json_text, read_text_body, routes, set_revision_header, with, with_read_headers,
};
use crate::limits::{BODY_BYTES_MAX, CARD_BYTES_MAX, CARDS_BYTES_MAX, CARDS_MAX, STATUS_AGENTS_MAX};
use crate::render::write_list;
use crate::settings::settings;

const REQUEST_ID: HeaderName = HeaderName::from_static("x-protolink-request-id");

settings! {
    /// Settings for what the contract cannot express.
    pub struct Settings => Config {
        /// The TTL of agents that register by the Protolink protocol, which cannot name one. They send heartbeats only if configured to.
        protolink_ttl_ms: u32, "MS" ("30 days, from an agent's first heartbeat on") in 1..;
    }
}

impl SettingRules for Config {}

/// The state that the protocol's handlers share.
#[derive(Clone)]
struct Protolink {
    node: Node,
    /// The TTL of every agent. None: an agent does not expire until it has sent a heartbeat.
    ttl_ms: Option<u32>,
}

impl FromRef<Protolink> for Node {
    fn from_ref(protolink: &Protolink) -> Self {
        protolink.node.clone()
    }
}

pub(crate) fn protocol(config: &Config, context: &mut ProtocolContext<'_>) -> Protocol {
    use Load::{Heartbeat, Read, Write};
    let protolink = Protolink { node: context.node.clone(), ttl_ms: config.protolink_ttl_ms };
    Protocol {
        path_prefixes: &["/agents", "/status"],
        in_namespaces: true,
        endpoints: vec![
            Endpoint(Access::REGISTER, Write, with(&protolink, routes!(register))),
            Endpoint(Access::DEREGISTER, Write, routes!(unregister)),
            Endpoint(Access::HEARTBEAT, Heartbeat, routes!(heartbeat)),
            Endpoint(Access::READ, Read, routes!(discover)),
            Endpoint(Access::READ, Read, routes!(status_page)),
            Endpoint(Access::Probe, Read, routes!(healthz)),
            // Clients look for this probe below their registry's URL. It is the native API's.
            Endpoint(Access::Probe, Read, routes!(health::readyz)),
        ],
        credential: |headers, _| credential::credential(headers),
        refuse,
        echo: Some(REQUEST_ID),
        tags: &[("protolink", "The registry protocol of Protolink. Each path also exists below `/ns/{tenant}`")],
        without_token: WithoutToken::OwnBody("`{\"error\": …}`: the request has no valid token"),
        ..Protocol::default()
    }
}

/// The protocol has its own words only for a missing or invalid token.
fn refuse(failure: &Failure) -> Option<ErrorBody> {
    let error = match failure.code() {
        _ if failure.status() != StatusCode::UNAUTHORIZED => return None,
        "token_missing" => "Missing credentials".to_owned(),
        _ => format!("Authentication failed: {}", failure.detail()),
    };
    Some(ErrorBody::json(json!({ "error": error })))
}

/// The result of a request, in words that clients compare.
#[derive(Serialize, ToSchema)]
struct Done {
    status: &'static str,
}

fn done(status: &'static str, revision: Option<Revision>) -> Response {
    let mut response = answer(StatusCode::OK, &Done { status });
    if let Some(revision) = revision {
        set_revision_header(&mut response, revision);
    }
    response
}

/// Register an agent
///
/// The body is an agent card. Its `url` identifies the agent, so a card with the same URL replaces the previous one.
#[utoipa::path(
    post, path = "/agents", tag = "protolink", operation_id = "protolinkRegister",
    request_body = serde_json::Value,
    responses(
        WriteRefusals,
        (status = 200, description = "Registered", body = Done),
        (status = 403, description = "`signature_required`, `owner_mismatch`: the tenant or the owner requires signatures, and this protocol has none", body = Problem),
        (status = 413, description = "`body_too_large`: more than 256 KiB; `card_too_large`: more than 512 KiB as stored, with its skills", body = Problem),
    ),
)]
async fn register(
    State(protolink): State<Protolink>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    let registration = {
        let body = read_text_body(request, CARD_BYTES_MAX, by.deadline()).await?.ok_or_else(body_missing)?;
        Card::parse(&body.text)?.registration(protolink.ttl_ms.unwrap_or(LONG_TTL_MS))?
    };
    // The same card again moves the agent to the end of the list, as a changed card does.
    let new = NewRegistration { condition: Condition::NewIncarnation, ..registration.pack().into() };
    let lifetime = if protolink.ttl_ms.is_some() { LifetimeChoice::Lease } else { LifetimeChoice::Undecided };
    let checks = RegisteredChecks { lifetime, ..RegisteredChecks::default() };
    let registered = protolink.node.register_with_checks(&by, new, checks).await?;
    Ok(done("agent registered successfully", Some(registered.revision)))
}

/// Unregister an agent
///
/// The body is `{"agent_url": URL}`. The answer is the same if no such agent is registered.
#[utoipa::path(
    delete, path = "/agents", tag = "protolink", operation_id = "protolinkUnregister",
    request_body = serde_json::Value,
    responses(
        WriteRefusals,
        (status = 200, description = "The agent is not registered any more, or never was", body = Done),
        (status = 403, description = "`signature_required`: the agent's owner has a key", body = Problem),
    ),
)]
async fn unregister(State(node): State<Node>, by: RequestCaller, request: Request) -> Result<Response, Failure> {
    const DONE: &str = "agent unregistered successfully";
    let Some(url) = agent_url(&by, request).await? else { return Ok(done(DONE, None)) };
    match node.deregister(&by, card::id_from_url(&url), None, Condition::None, None).await {
        Ok(revision) => Ok(done(DONE, Some(revision))),
        Err(Error::Refused(Refusal::NotRegistered)) => Ok(done(DONE, None)),
        Err(error) => Err(error.into()),
    }
}

/// Send an agent's heartbeat
///
/// The body is `{"agent_url": URL}`. Each heartbeat counts, even if its `Idempotency-Key` was used before.
#[utoipa::path(
    post, path = "/agents/heartbeat", tag = "protolink", operation_id = "protolinkHeartbeat",
    request_body = serde_json::Value,
    responses(
        WriteRefusals,
        (status = 200, description = "`agent heartbeat recorded`, or `agent not found`: register again", body = Done),
    ),
)]
async fn heartbeat(State(node): State<Node>, by: RequestCaller, request: Request) -> Result<Response, Failure> {
    const NOT_FOUND: &str = "agent not found";
    let Some(url) = agent_url(&by, request).await? else { return Ok(done(NOT_FOUND, None)) };
    match node.heartbeat(&by, &card::id_from_url(&url), Report::default()).await {
        Ok(renewed) => Ok(done("agent heartbeat recorded", Some(renewed.revision))),
        Err(Error::Refused(Refusal::LeaseNotFound)) => Ok(done(NOT_FOUND, None)),
        Err(error) => Err(error.into()),
    }
}

async fn agent_url(by: &RequestCaller, request: Request) -> Result<Option<String>, Failure> {
    let body = read_text_body(request, BODY_BYTES_MAX, by.deadline()).await?.ok_or_else(body_missing)?;
    card::agent_url(&body.text)
}

/// Find agents
///
/// Returns all matching cards in the order of registration. Parameters are fields of a card that must be equal:
/// `name`, `description`, `url`, `transport`, `version`, `protocol_version`, `role`, `capabilities.KEY`, and `tags`.
/// A card must have all the given tags. A parameter that is not a field of cards matches none.
#[utoipa::path(
    get, path = "/agents", tag = "protolink", operation_id = "protolinkDiscover",
    params(
        ("name" = Option<String>, Query, description = "The agent's name"),
        ("tags" = Option<Vec<String>>, Query, description = "The agent must have all of these"),
        ("include_federated" = Option<bool>, Query, description = "Also agents of other clusters, after those of this one"),
        CardFields,
    ),
    responses(
        (status = 200, description = "Agent cards", body = Vec<serde_json::Value>),
        (status = 400, description = "The query does not parse or is too long", body = Problem),
        (status = 413, description = "`answer_too_large`: more than 32768 cards or 15 MiB match", body = Problem),
        (status = 503, description = "`not_ready`: this node has not caught up yet", body = Problem),
    ),
)]
async fn discover(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let query = CardQuery::parse(&uri)?;
    let freshness = node.wait_for_latest_or_local(&by).await?;
    let (body, revision) = match &query {
        Some(query) => {
            let search = by.search(query.filter.clone()).federated(query.is_federated);
            let (key, fits) =
                (AnswerKey::new(&("protolink/cards", uri.query())), |one: &Instance| query.matches(one));
            let answer = node.answer(&by, search, key, CARDS_MAX, fits, |found, _| write_cards(found)).await?;
            answer.map(|answer| (answer.body, answer.revision)).ok_or_else(answer_too_large)?
        }
        None => (Bytes::from_static(b"[]"), node.read(&by, |view| view.revision())),
    };
    Ok(with_read_headers(rollcall_node::ReadPoint { revision, freshness }, json_text(StatusCode::OK, body)))
}

/// The answer is an error and not a part of the list, because a client would take the missing agents for gone.
fn answer_too_large() -> Failure {
    let detail = format!(
        "more than {CARDS_MAX} agents match, or their cards take more than {CARDS_BYTES_MAX} bytes: filter by name or \
         tags, or read pages from /api/services"
    );
    Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "answer_too_large", detail)
}

/// Lists agents in the order of their registration. None if the list is too large.
async fn write_cards(mut found: Vec<InstanceView>) -> Option<Bytes> {
    // Agents of other clusters have no lease here, and come last.
    found.sort_by_cached_key(|view| (view.instance.lease == LeaseId(0), view.instance.lease));
    let text = write_list("", &found, CARDS_BYTES_MAX, |view, text| CardView::new(&view.instance).write(text)).await;
    text.map(Bytes::from)
}

/// Show the registered agents as a page
///
/// The page lists the first 1,000.
#[utoipa::path(
    get, path = "/status", tag = "protolink", operation_id = "protolinkStatus",
    responses(
        (status = 200, description = "A page", content_type = "text/html", body = String),
        (status = 400, description = "The request is faulty. The response names every fault", body = Problem),
        (status = 503, description = "`not_ready`: this node has not caught up yet", body = Problem),
    ),
)]
async fn status_page(State(node): State<Node>, by: RequestCaller) -> Result<Response, Failure> {
    let freshness = node.wait_for_latest_or_local(&by).await?;
    let search = by.search(Filter::default()).sorted(Sort::Lease).page(None, STATUS_AGENTS_MAX);
    let agents = node.read(&by, |view| view.page(&search, None)).expect("the current revision is available").page;
    let page = node.build(&by, || status::page(by.tenant(), &agents)).await?;
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8")),
        // The page needs nothing more, and agents choose the texts on it.
        (header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(status::POLICY)),
    ];
    Ok(with_read_headers(
        rollcall_node::ReadPoint { revision: agents.revision, freshness },
        (headers, page).into_response(),
    ))
}

/// Whether the process is alive, and whether it is ready
///
/// Like `/livez`, with the members that Protolink's probes read. A node that waits for other nodes is alive, but not
/// ready.
#[utoipa::path(
    get, path = "/healthz", tag = "protolink", operation_id = "healthz",
    responses(
        (status = 200, description = "Alive", body = Health),
        (status = 503, description = "`stuck`: restart the process", body = Problem),
    ),
)]
async fn healthz(State(node): State<Node>, Extension(work): Extension<ActiveRequest>) -> Result<Response, Failure> {
    health::check_alive(&node)?;
    let ready = node.readiness().iter().all(|check| check.ok);
    let status = if ready { "ready" } else { "starting" };
    let served = Some(health::served(work.context(), ready));
    Ok(answer(StatusCode::OK, &Health { status, served, checks: Vec::new(), warnings: Vec::new() }))
}

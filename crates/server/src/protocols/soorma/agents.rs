//! Agents: registration, heartbeats, searches and removal.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use bytes::Bytes;
use rollcall_node::{AnswerKey, Caller, Error, Node, ReadPoint, Report, Search, pause};
use rollcall_registry::{Condition, Filter, Instance, InstanceId, InstanceView, LeaseId, Refusal, Revision, Status};
use serde_json::json;

use super::fields::Faults;
use super::params::QueryParams;
use super::wire::AgentDefinition;
use super::{PathParams, Soorma, read_body, translate, wire};
use crate::http::{Failure, RequestCaller, json as answer, json_text, set_revision_header, with_read_headers};
use crate::protocols::AVAILABLE;
use crate::render::write_list;

/// The most instances that one answer is made from. The contract has no pages.
const MATCHES_MAX: usize = 100_000;

/// The largest answer: some ten thousand agents.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// A heartbeat can change which instance stands for a name, and outdates no shared answer. So clients share a list only
/// for a moment, and only in a tenant with so many instances that it is dear.
const SHARED_AGE_MAX: Duration = Duration::from_secs(1);
const SHARED_INSTANCES_MIN: usize = 1_000;

/// Register an agent
///
/// Another registration with the same agent id replaces the agent. If the request lists no events, those of the
/// capabilities count.
#[utoipa::path(
    post, path = "/v1/agents", tag = "soorma", operation_id = "soormaRegisterAgent",
    request_body(content = AgentDefinition, description = "In the member `agent`"),
    responses(
        (status = 200, description = "`{agentId, success, message}`", body = Value),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 403, description = "The tenant requires signatures, or the owner of the id has a key", body = Value),
        (status = 422, description = "The body is faulty. The response names every fault", body = Value),
        (status = 503, description = "Not applied", body = Value),
    ),
)]
pub(super) async fn register(
    State(soorma): State<Soorma>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    let agent = read_body(&by, request, wire::agent).await?;
    let id = agent.agent_id.clone();
    let registration = translate::registration(agent, &soorma).pack();
    let registered = soorma.node.register(&by, registration).await?;
    let word = if registered.created { "registered" } else { "updated" };
    let message = format!("Agent '{id}' {word} successfully.");
    let mut response = answer(StatusCode::OK, &json!({ "agentId": id, "success": true, "message": message }));
    set_revision_header(&mut response, registered.revision);
    Ok(response)
}

/// Send an agent's heartbeat
///
/// A heartbeat also brings back an agent that has expired and is not removed yet.
#[utoipa::path(
    put, path = "/v1/agents/{id}/heartbeat", tag = "soorma", operation_id = "soormaHeartbeat",
    params(("id" = String, Path, description = "The agent's id")),
    responses(
        (status = 200, description = "`{agentId, success, message}`", body = Value),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 404, description = "No such agent: register again", body = Value),
        (status = 503, description = "Not applied", body = Value),
    ),
)]
pub(super) async fn heartbeat(
    State(node): State<Node>,
    by: RequestCaller,
    PathParams(id): PathParams<String>,
) -> Result<Response, Failure> {
    let unknown = || Failure::new(StatusCode::NOT_FOUND, "lease_not_found", format!("Agent '{id}' not found."));
    let instance = InstanceId::parse(&id).map_err(|_| unknown())?;
    let renewed = node.heartbeat(&by, &instance, Report::default()).await.map_err(|error| match error {
        Error::Refused(Refusal::LeaseNotFound) => unknown(),
        error => error.into(),
    })?;
    let message = format!("Agent '{id}' heartbeat refreshed successfully.");
    let mut response = answer(StatusCode::OK, &json!({ "agentId": id, "success": true, "message": message }));
    set_revision_header(&mut response, renewed.revision);
    Ok(response)
}

/// Remove an agent with all its capabilities
#[utoipa::path(
    delete, path = "/v1/agents/{id}", tag = "soorma", operation_id = "soormaDeregister",
    params(("id" = String, Path, description = "The agent's id")),
    responses(
        (status = 204, description = "Removed"),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 404, description = "No such agent", body = Value),
        (status = 503, description = "Not applied", body = Value),
    ),
)]
pub(super) async fn deregister(
    State(node): State<Node>,
    by: RequestCaller,
    PathParams(id): PathParams<String>,
) -> Result<Response, Failure> {
    let unknown = || Failure::new(StatusCode::NOT_FOUND, "not_found", format!("Agent '{id}' not found"));
    let instance = InstanceId::parse(&id).map_err(|_| unknown())?;
    match node.deregister(&by, instance, None, Condition::None, None).await {
        Ok(revision) => {
            let mut response = json_text(StatusCode::NO_CONTENT, Vec::new());
            set_revision_header(&mut response, revision);
            Ok(response)
        }
        Err(Error::Refused(Refusal::NotRegistered)) => Err(unknown()),
        Err(error) => Err(error.into()),
    }
}

/// Send an agent's heartbeat by POST
///
/// The same as PUT, because the original server accepts both.
#[utoipa::path(
    post, path = "/v1/agents/{id}/heartbeat", tag = "soorma", operation_id = "soormaHeartbeatByPost",
    params(("id" = String, Path, description = "The agent's id")),
    responses(
        (status = 200, description = "`{agentId, success, message}`", body = Value),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 404, description = "No such agent: register again", body = Value),
        (status = 503, description = "Not applied", body = Value),
    ),
)]
pub(super) async fn heartbeat_by_post(
    node: State<Node>,
    caller: RequestCaller,
    id: PathParams<String>,
) -> Result<Response, Failure> {
    heartbeat(node, caller, id).await
}

/// Remove the agent with the id `discover`
///
/// A GET of the same path searches for agents.
#[utoipa::path(
    delete, path = "/v1/agents/discover", tag = "soorma", operation_id = "soormaDeregisterDiscover",
    responses(
        (status = 204, description = "Removed"),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 404, description = "No such agent", body = Value),
        (status = 503, description = "Not applied", body = Value),
    ),
)]
pub(super) async fn deregister_discover(node: State<Node>, caller: RequestCaller) -> Result<Response, Failure> {
    deregister(node, caller, PathParams("discover".to_owned())).await
}

/// Find agents
///
/// Only the first given of `agent_id`, `name`, `consumed_event` and `produced_event` counts. If several agents have
/// the same name and version, the answer has the one with the latest heartbeat.
#[utoipa::path(
    get, path = "/v1/agents", tag = "soorma", operation_id = "soormaAgents",
    params(
        ("agent_id" = Option<String>, Query, description = "The agent with this id"),
        ("agentId" = Option<String>, Query, description = "The same as `agent_id`"),
        ("name" = Option<String>, Query, description = "A part of the name, in upper or lower case"),
        ("consumed_event" = Option<String>, Query, description = "Agents that consume this event"),
        ("consumedEvent" = Option<String>, Query, description = "The same as `consumed_event`"),
        ("produced_event" = Option<String>, Query, description = "Agents that produce this event"),
        ("producedEvent" = Option<String>, Query, description = "The same as `produced_event`"),
        ("include_expired" = Option<bool>, Query, description = "Also agents that have expired and are not removed yet"),
        ("includeExpired" = Option<bool>, Query, description = "The same as `include_expired`"),
        ("include_federated" = Option<bool>, Query, description = "Also agents of other clusters"),
        ("includeFederated" = Option<bool>, Query, description = "The same as `include_federated`"),
    ),
    responses(
        (status = 200, description = "`{agents: […], count}`, sorted by name", body = Value),
        (status = 400, description = "The answer would be too large", body = Value),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 422, description = "A parameter is faulty. The response names every fault", body = Value),
        (status = 503, description = "This node cannot answer now", body = Value),
    ),
)]
pub(super) async fn list(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let params = QueryParams::parse(&uri);
    let include = parse_include(&params)?;
    let query = match params.first_of(&[
        &["agent_id", "agentId"],
        &["name"],
        &["consumed_event", "consumedEvent"],
        &["produced_event", "producedEvent"],
    ]) {
        None => AgentQuery::All,
        Some((0, id)) => AgentQuery::Id(id),
        Some((1, part)) => AgentQuery::NamePart(part.to_lowercase()),
        Some((2, event)) => AgentQuery::Consumes(event),
        Some((_, event)) => AgentQuery::Produces(event),
    };
    find_agents(&node, &by, &query, include).await
}

/// Find agents by an event that they consume
#[utoipa::path(
    get, path = "/v1/agents/discover", tag = "soorma", operation_id = "soormaDiscover",
    params(
        ("consumed_event" = Option<String>, Query, description = "Agents that consume this event"),
        ("consumedEvent" = Option<String>, Query, description = "The same as `consumed_event`"),
        ("include_expired" = Option<bool>, Query, description = "Also agents that have expired and are not removed yet"),
        ("includeExpired" = Option<bool>, Query, description = "The same as `include_expired`"),
        ("include_federated" = Option<bool>, Query, description = "Also agents of other clusters"),
        ("includeFederated" = Option<bool>, Query, description = "The same as `include_federated`"),
    ),
    responses(
        (status = 200, description = "`{agents: […], count}`, sorted by name", body = Value),
        (status = 400, description = "The answer would be too large", body = Value),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 422, description = "A parameter is faulty. The response names every fault", body = Value),
        (status = 503, description = "This node cannot answer now", body = Value),
    ),
)]
pub(super) async fn discover(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let params = QueryParams::parse(&uri);
    let include = parse_include(&params)?;
    let event = params.first_of(&[&["consumed_event", "consumedEvent"]]);
    let query = event.map_or(AgentQuery::All, |(_, event)| AgentQuery::Consumes(event));
    find_agents(&node, &by, &query, include).await
}

/// Which agents an answer has besides the current ones of this cluster.
#[derive(Clone, Copy)]
struct Include {
    /// Expired agents that are not removed yet.
    expired: bool,
    /// Agents of other clusters.
    federated: bool,
}

fn parse_include(params: &QueryParams) -> Result<Include, Failure> {
    Ok(Include {
        expired: parse_bool(params, &["include_expired", "includeExpired"])?,
        federated: parse_bool(params, &["include_federated", "includeFederated"])?,
    })
}

/// Reads a parameter with several spellings. A fault names the first one.
fn parse_bool(params: &QueryParams, names: &[&'static str]) -> Result<bool, Failure> {
    let Some((_, text)) = params.first_of(&[names]) else { return Ok(false) };
    match text.to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "on" | "t" | "y" => Ok(true),
        "false" | "0" | "no" | "off" | "f" | "n" => Ok(false),
        _ => {
            let mut faults = Faults::default();
            let location = ["query".into(), names[0].into()];
            faults.push(
                "bool_parsing",
                &location,
                "Input should be a valid boolean, unable to interpret input",
                &text.into(),
            );
            Err(faults.into_failure())
        }
    }
}

/// The agents that a client asks for.
#[derive(Hash)]
enum AgentQuery {
    All,
    Id(String),
    /// A part of the name, in lower case.
    NamePart(String),
    Consumes(String),
    Produces(String),
}

impl AgentQuery {
    fn filter(&self, expired: bool) -> Filter {
        let (mut consumed_events, mut produced_events) = (Vec::new(), Vec::new());
        match self {
            Self::Consumes(event) => consumed_events.push(event.as_str().into()),
            Self::Produces(event) => produced_events.push(event.as_str().into()),
            Self::All | Self::Id(_) | Self::NamePart(_) => {}
        }
        let statuses = match self {
            _ if expired => Status::ALL.to_vec(),
            // The agent itself may ask, so its status does not matter unless it is offline.
            Self::Id(_) => Vec::new(),
            Self::All | Self::NamePart(_) | Self::Consumes(_) | Self::Produces(_) => AVAILABLE.to_vec(),
        };
        Filter { statuses, consumed_events, produced_events, ..Filter::default() }
    }

    /// Texts that the name or the version of each match contains, in lower case.
    fn name_parts(&self) -> Vec<&str> {
        let Self::NamePart(part) = self else { return Vec::new() };
        // A colon may be the one before the version. The lower case of a sigma depends on the letters beyond it.
        part.split([':', 'σ', 'ς']).filter(|part| !part.is_empty()).collect()
    }

    /// Whether an instance that the filter found matches the rest of the query.
    fn matches(&self, instance: &Instance) -> bool {
        match self {
            Self::NamePart(part) => translate::wire_name(&instance.registration()).to_lowercase().contains(part),
            Self::All | Self::Id(_) | Self::Consumes(_) | Self::Produces(_) => true,
        }
    }
}

async fn find_agents(
    node: &Node,
    by: &RequestCaller,
    query: &AgentQuery,
    include: Include,
) -> Result<Response, Failure> {
    let shown = node.wait_for_latest(by).await?;
    let is_list = !matches!(query, AgentQuery::Id(_));
    let found = if is_list && !include.federated && node.read(by, |view| view.instances()) >= SHARED_INSTANCES_MIN {
        let key = AnswerKey::new(&("soorma/agents", query)).with_age_max(SHARED_AGE_MAX);
        let make = |by: Caller| async move { encode(node, &by, query, include).await };
        let answer = node.answer_with(by, query.filter(include.expired), key, make).await?;
        answer.map(|answer| (answer.body, answer.revision))
    } else {
        node.build(by, || encode(node, by, query, include)).await?
    };
    let (body, revision) = found.ok_or_else(answer_too_large)?;
    Ok(with_read_headers(ReadPoint { revision, ..shown }, json_text(StatusCode::OK, body)))
}

/// None if the answer would be too large.
async fn encode(node: &Node, by: &Caller, query: &AgentQuery, include: Include) -> Option<(Bytes, Revision)> {
    let search = by.search(query.filter(include.expired)).federated(include.federated);
    let (found, revision) = match query {
        AgentQuery::Id(id) => find_by_id(node, by, id, &search),
        AgentQuery::All | AgentQuery::NamePart(_) | AgentQuery::Consumes(_) | AgentQuery::Produces(_) => {
            let matches = |instance: &Instance| query.matches(instance);
            node.find_by_name_parts(by, search, &query.name_parts(), MATCHES_MAX, matches).await?
        }
    };
    let agents = keep_latest(found).await;
    let write = |view: &InstanceView, text: &mut Vec<u8>| {
        text.extend_from_slice(translate::agent_text(&view.instance).as_bytes());
    };
    let mut text = write_list(r#"{"agents":"#, &agents, ANSWER_BYTES_MAX, write).await?;
    text.extend_from_slice(format!(r#","count":{}}}"#, agents.len()).as_bytes());
    Some((text.into(), revision))
}

fn answer_too_large() -> Failure {
    let detail = format!(
        "the answer would be more than {MATCHES_MAX} instances or more than {ANSWER_BYTES_MAX} bytes of agents; ask \
         for a name or an event, or read pages from /api/services"
    );
    Failure::new(StatusCode::BAD_REQUEST, "answer_too_large", detail)
}

fn find_by_id(node: &Node, by: &Caller, id: &str, search: &Search) -> (Vec<InstanceView>, Revision) {
    node.read(by, |view| {
        let found = InstanceId::parse(id).ok().and_then(|id| match search.is_federated() {
            true => view.get_federated(&id).map(|(found, _)| found),
            false => view.get(&id),
        });
        (found.into_iter().filter(|found| search.filter().matches(&found.instance)).collect(), view.revision())
    })
}

/// Orders instances of one name and version by their last heartbeat, which came one TTL before the deadline.
///
/// At equal times the later registration counts, because it is the restart of the others. Other clusters do not share
/// heartbeats, so their instances, which have no lease here, count only if this cluster has none.
fn recency(view: &InstanceView) -> (bool, u64, LeaseId) {
    let ttl_ms = u64::from(view.instance.registration.ttl_ms());
    let lease = view.instance.lease;
    (lease != LeaseId(0), view.deadline.0.saturating_sub(ttl_ms), lease)
}

/// Keeps the instance with the latest heartbeat for each name and version. The result is sorted by name.
async fn keep_latest(found: Vec<InstanceView>) -> Vec<InstanceView> {
    let mut latest: BTreeMap<String, InstanceView> = BTreeMap::new();
    for view in found {
        match latest.entry(translate::wire_name(&view.instance.registration())) {
            Entry::Vacant(entry) => {
                entry.insert(view);
            }
            Entry::Occupied(mut entry) => {
                if recency(&view) > recency(entry.get()) {
                    entry.insert(view);
                }
            }
        }
        pause().await;
    }
    latest.into_values().collect()
}

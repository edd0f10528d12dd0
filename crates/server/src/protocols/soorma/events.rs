//! Definitions of events: their topics and payloads.

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_node::{Error, Node};
use rollcall_registry::{Defined, DefinitionChange, DefinitionContent, DefinitionKey, DefinitionRefusal, Refusal};
use serde_json::json;

use super::params::QueryParams;
use super::wire::EventDefinition;
use super::{PathParams, read_body, translate, wire};
use crate::http::{Failure, RequestCaller, json as answer, json_text, with_read_headers};
use crate::render::list_object;

/// Define an event, or replace its definition
#[utoipa::path(
    post, path = "/v1/events", tag = "soorma", operation_id = "soormaDefineEvent",
    request_body(content = EventDefinition, description = "In the member `event`"),
    responses(
        (status = 200, description = "`{eventName, success, message}`", body = Value),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 413, description = "The tenant has too many definitions, or they take too much space", body = Value),
        (status = 422, description = "The body is faulty. The response names every fault", body = Value),
        (status = 503, description = "Not applied", body = Value),
    ),
)]
pub(super) async fn define(
    State(node): State<Node>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    let event = read_body(&by, request, wire::event).await?;
    let name = event.event_name.clone();
    let change = DefinitionChange::Event(translate::event(event));
    let defined = node.define(&by, change).await?;
    let word = if defined.created { "registered" } else { "updated" };
    let message = format!("Event '{name}' {word} successfully.");
    Ok(answer(StatusCode::OK, &json!({ "eventName": name, "success": true, "message": message })))
}

/// Find events
#[utoipa::path(
    get, path = "/v1/events", tag = "soorma", operation_id = "soormaEvents",
    params(
        ("event_name" = Option<String>, Query, description = "The event with this name"),
        ("eventName" = Option<String>, Query, description = "The same as `event_name`"),
        ("topic" = Option<String>, Query, description = "Events of this topic"),
    ),
    responses(
        (status = 200, description = "`{events: […], count}`, sorted by name", body = Value),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 503, description = "This node cannot answer now", body = Value),
    ),
)]
pub(super) async fn list(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let query = QueryParams::parse(&uri).first_of(&[&["event_name", "eventName"], &["topic"]]);
    let shown = node.wait_for_latest(&by).await?;
    let found: Vec<_> = node.read(&by, |view| match &query {
        Some((0, name)) => {
            let key = wire::definition_name(name).map(DefinitionKey::Event);
            key.and_then(|key| view.definition(&key)).cloned().into_iter().collect()
        }
        _ => view.events().cloned().collect(),
    });
    let events = found.iter().filter_map(|definition| match (&definition.content, &query) {
        (DefinitionContent::Event(event), Some((1, topic))) if *event.topic != **topic => None,
        (DefinitionContent::Event(event), _) => Some(&event.document),
        (DefinitionContent::Schema(_) | DefinitionContent::Compatibility { .. }, _) => None,
    });
    let events: Vec<_> = events.collect();
    let rest = json!({ "count": events.len() });
    let text = list_object(&node, &by, ("events", &events), |event, text| text.extend(event.bytes()), &rest).await?;
    Ok(with_read_headers(shown, json_text(StatusCode::OK, text)))
}

/// Remove an event's definition
///
/// The original server cannot do this. Here definitions do not expire, and their number is limited.
#[utoipa::path(
    delete, path = "/v1/events/{id}", tag = "soorma", operation_id = "soormaRemoveEvent",
    params(("id" = String, Path, description = "The event's name")),
    responses(
        (status = 204, description = "Removed"),
        (status = 401, description = "No valid token, if the node checks tokens", body = Value),
        (status = 404, description = "No such event", body = Value),
        (status = 503, description = "Not applied", body = Value),
    ),
)]
pub(super) async fn remove(
    State(node): State<Node>,
    by: RequestCaller,
    PathParams(name): PathParams<String>,
) -> Result<Response, Failure> {
    let unknown = || Failure::new(StatusCode::NOT_FOUND, "not_defined", format!("Event '{name}' not found"));
    let key = wire::definition_name(&name).map(DefinitionKey::Event).ok_or_else(unknown)?;
    removal_response(node.define(&by, DefinitionChange::Remove(key)).await, unknown)
}

/// The response to the removal of a definition.
pub(super) fn removal_response(
    outcome: Result<Defined, Error>,
    unknown: impl FnOnce() -> Failure,
) -> Result<Response, Failure> {
    match outcome {
        Ok(_) => Ok(json_text(StatusCode::NO_CONTENT, Vec::new())),
        Err(Error::Refused(Refusal::Definition(DefinitionRefusal::NotDefined))) => Err(unknown()),
        Err(error) => Err(error.into()),
    }
}

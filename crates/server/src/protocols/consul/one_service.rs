//! `/v1/agent/service/ID`: the definition of one service. Clients wait for its change by a hash, and not by an index.

use axum::extract::{Extension, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, Uri};
use axum::response::Response;
use rollcall_registry::{Filter, Lookup};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::blocking::{take_wait, wait_briefly_if_draining};
use super::caller::ConsulCaller;
use super::lists::everything;
use super::params::Parameters;
use super::view::ServiceView;
use super::{Consul, agent, render};
use crate::http::{ActiveRequest, Failure, Path, json_text};
use crate::registration::JsonWriter;

pub(super) const CONTENT_HASH_NAME: &str = "x-consul-contenthash";

/// Get a service by its ID
///
/// With `hash`, the node answers when the service's definition has another one. Its health does not count.
#[utoipa::path(
    get, path = "/v1/agent/service/{*id}", tag = "consul", operation_id = "consulAgentService",
    params(
        ("id" = String, Path, description = "The service's ID"),
        ("hash" = Option<String>, Query, description = "`X-Consul-ContentHash` of the last answer: wait for another one"),
        ("wait" = Option<String>, Query, description = "The longest wait, such as `2s`. Default and maximum: `5m`"),
    ),
    responses(
        (status = 200, description = "`{ID, Service, Tags, Address, Port, Meta, ContentHash, …}`", body = serde_json::Value),
        (status = 400, description = "Several machines have registered this ID, and none of them sent the request", content_type = "text/plain", body = String),
        (status = 404, description = "`Unknown service ID`", content_type = "text/plain", body = String),
        (status = 429, description = "Too many clients wait", content_type = "text/plain", body = String),
        (status = 503, description = "This node has not caught up yet", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn service(
    State(consul): State<Consul>,
    Extension(work): Extension<ActiveRequest>,
    mut by: ConsulCaller,
    Path(id): Path<String>,
    uri: Uri,
) -> Result<Response, Failure> {
    let node = &consul.node;
    let mut waiting = take_waiting(&uri)?;
    loop {
        // The wait begins before the read, so it misses no change.
        let revision = node.read(&by, |view| view.revision());
        let found = consul.read_service(&by, &id).await?;
        let service = ServiceView::new(&found).ok_or_else(|| agent::unknown("service", &id))?;
        let mut text = Vec::new();
        render::write_definition(&mut JsonWriter(&mut text), &service);
        let hash = format!("{:016x}", xxh3_64(&text));
        let Some((_, until)) = waiting.as_ref().filter(|(known_hash, _)| *known_hash == hash) else {
            return Ok(response(text, &service, &hash));
        };
        let this_instance = Filter { lookup: Some(Lookup::Id(found.id().into())), ..everything() };
        // A waiting request does not count as one in progress.
        work.release_slot();
        let is_draining = wait_briefly_if_draining(node, *until).await;
        let has_changed = !is_draining && node.wait_for_change(&by, this_instance, revision, *until).await?;
        work.reclaim_slot()?;
        by.reset_deadline();
        waiting.take_if(|(_, until)| !has_changed || *until <= Instant::now());
    }
}

/// The hash that the client knows, and until when it waits for another.
fn take_waiting(uri: &Uri) -> Result<Option<(String, Instant)>, Failure> {
    let mut params = Parameters::parse(uri);
    let Some(known_hash) = params.text("hash") else { return Ok(None) };
    let until = Instant::now() + take_wait(&mut params);
    params.check()?;
    Ok(Some((known_hash, until)))
}

fn response(mut definition: Vec<u8>, service: &ServiceView<'_>, hash: &str) -> Response {
    render::write_indexes(JsonWriter(&mut definition).raw(r#","ContentHash":"#).text(hash), service);
    let mut response = json_text(StatusCode::OK, definition);
    let hash = HeaderValue::from_str(hash).expect("a hash has only digits and letters");
    response.headers_mut().insert(HeaderName::from_static(CONTENT_HASH_NAME), hash);
    response
}

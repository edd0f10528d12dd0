//! Endpoints by REST. Envoy polls this route, once for each of its clusters.

use std::collections::BTreeSet;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use rollcall_api::Problem;
use rollcall_node::watch::StreamEnd;
use rollcall_node::{ReadPoint, claim_room};
use rollcall_replica::Consistency;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::endpoints::Format;
use super::resource::ENDPOINTS;
use super::{Envoy, FoundEndpoints, INSTANCES_MAX, NAMES_MAX, REQUEST_BYTES_MAX, version_of_all};
use crate::http::{Failure, RequestCaller, body_missing, json_text, read_text_body, with_read_headers};
use crate::render::write_list;

/// The endpoints of all names together.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The members of a request that matter. The parser skips all others, without a copy. In the JSON of
/// Protobuf, each has two spellings, and `null` is the same as absent.
#[derive(Debug, Deserialize)]
struct DiscoveryRequest {
    node: Option<ClientNode>,
    #[serde(default, alias = "resourceNames", deserialize_with = "or_default")]
    resource_names: BTreeSet<String>,
    #[serde(default, alias = "versionInfo", deserialize_with = "or_default")]
    version_info: String,
    #[serde(default, alias = "typeUrl", deserialize_with = "or_default")]
    type_url: String,
}

#[derive(Debug, Deserialize)]
struct ClientNode {
    #[serde(default, deserialize_with = "or_default")]
    id: String,
}

fn or_default<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    Option::<T>::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Get the endpoints of services
///
/// Envoy polls this route if `api_type` is `REST`. A resource name is `NAME?FILTERS`, with the filters of
/// `GET /api/services` and `tenant`. The answer lacks invalid names, and the node's log says why. Without a leader,
/// the node answers from its own state.
#[utoipa::path(
    post, path = "/v3/discovery:endpoints", tag = "envoy", operation_id = "envoyEndpoints",
    request_body(content = Value, description = "A `DiscoveryRequest`: `{\"node\"?: {\"id\"}, \"resource_names\": […], \"version_info\"?, \"type_url\"?}`. Other members are ignored"),
    responses(
        (status = 200, description = "A `DiscoveryResponse` with a `ClusterLoadAssignment` for each name", body = Value),
        (status = 304, description = "The answer would have the `version_info` of the request"),
        (status = 400, description = "The request is faulty. The response names every fault", body = Problem),
        (status = 413, description = "`body_too_large`: more than 1 MiB; `answer_too_large`: more than 100000 instances behind a name, or 64 MiB", body = Problem),
        (status = 415, description = "`unsupported_media_type`: the body is compressed", body = Problem),
        (status = 503, description = "`not_ready`: this node has not caught up yet, or it has no leader and the client has other endpoints; `overloaded`", body = Problem),
    ),
)]
pub(super) async fn endpoints(
    State(envoy): State<Envoy>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    let body = read_text_body(request, REQUEST_BYTES_MAX, by.deadline()).await?.ok_or_else(body_missing)?;
    let parsed = serde_json::from_slice::<DiscoveryRequest>(&body.text);
    let DiscoveryRequest { node, resource_names, version_info, type_url } = parsed.map_err(|error| {
        if error.is_data() {
            return Failure::coded_fault("invalid_request", "", error.to_string());
        }
        Failure::coded_fault("malformed_json", "", format!("{error}: the body is not JSON"))
    })?;
    if !type_url.is_empty() && type_url != ENDPOINTS {
        return Err(Failure::fault("type_url", format!("must be {ENDPOINTS}")));
    }
    if resource_names.len() > NAMES_MAX {
        return Err(Failure::fault("resource_names", format!("must have at most {NAMES_MAX} names")));
    }
    let client = node.map(|node| node.id).unwrap_or_default();
    let freshness = envoy.node.wait_for(&by, Consistency::default()).await?;
    let revision = envoy.node.read(&by, |view| view.revision());
    let mut found = Vec::new();
    for name in &resource_names {
        if let Some(query) = envoy.query(&by, &client, name)? {
            found.push((name, envoy.find(&query, Format::Json).await?.ok_or_else(answer_too_large)?));
        }
    }

    let version = version_of_all(found.iter().map(|(name, endpoints)| (name.as_str(), endpoints.version.as_str())));
    let read_point = ReadPoint { revision, freshness };
    if version == version_info {
        return Ok(with_read_headers(read_point, StatusCode::NOT_MODIFIED.into_response()));
    }
    // Envoy polls the nodes in turn, so it may have newer endpoints from another.
    if !version_info.is_empty() && envoy.node.stale_for().is_some() {
        return Err(rollcall_node::Error::from(StreamEnd::NoLeader).into());
    }
    let write = |(name, endpoints): &(&String, FoundEndpoints), text: &mut Vec<u8>| {
        let name = Value::from(name.as_str());
        text.extend_from_slice(format!(r#"{{"@type":"{ENDPOINTS}","cluster_name":{name},"endpoints":"#).as_bytes());
        text.extend_from_slice(&endpoints.text);
        text.push(b'}');
    };
    let bytes: usize = found.iter().map(|(_, endpoints)| endpoints.text.len()).sum();
    if bytes > ANSWER_BYTES_MAX {
        return Err(answer_too_large());
    }
    let start = format!(r#"{{"version_info":"{version}","type_url":"{ENDPOINTS}","resources":"#);
    let write_all = || async {
        // One entry can be most of the response.
        claim_room(bytes).await;
        write_list(&start, &found, ANSWER_BYTES_MAX, write).await
    };
    let mut text = envoy.node.build(&by, write_all).await?.ok_or_else(answer_too_large)?;
    text.push(b'}');
    Ok(with_read_headers(read_point, json_text(StatusCode::OK, text)))
}

/// Envoy keeps its endpoints after this error.
fn answer_too_large() -> Failure {
    let detail = format!(
        "more than {INSTANCES_MAX} instances match a name, or the endpoints take more than {ANSWER_BYTES_MAX} bytes: \
         add filters to the name"
    );
    Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "answer_too_large", detail)
}

//! Prometheus' HTTP service discovery: `GET /sd/prometheus` returns the addresses of the instances that match a
//! scrape job. vmagent, Grafana Alloy and the OpenTelemetry collector use the same interface.
//!
//! After an error, Prometheus keeps its targets. After an empty list, it drops all of them. So the answer is either
//! complete or an error.

mod credential;
mod target;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::{Buf, Bytes};
use rollcall_api::Problem;
use rollcall_node::{Answer, AnswerKey, Load, Node, ReadPoint, end_entry};
use rollcall_registry::{Epoch, InstanceView, Revision};
use rollcall_replica::Consistency;

use super::{NoSettings, ProtocolContext};
use crate::http::{Access, Endpoint, Failure, Filters, Protocol, RequestCaller, filters, routes, with_read_headers};
use target::Target;

pub(crate) type Settings = NoSettings;

/// More than one Prometheus server can scrape.
const INSTANCES_MAX: usize = 100_000;
const ANSWER_BYTES_MAX: usize = 64 << 20;

const LEFT_OUT: HeaderName = HeaderName::from_static("rollcall-left-out");

/// Returns the number of instances without an address as eight bytes, and then the list.
async fn encode(found: Vec<InstanceView>, _: Revision) -> Option<Bytes> {
    let (mut text, mut left_out) = (vec![0; size_of::<u64>()], 0_u64);
    text.push(b'[');
    for view in found {
        end_entry(&mut text).await;
        let Some(target) = Target::from_instance(&view.instance) else {
            left_out += 1;
            continue;
        };
        if !text.ends_with(b"[") {
            text.push(b',');
        }
        serde_json::to_writer(&mut text, &target).expect("texts have no failing serializer");
        if text.len() > ANSWER_BYTES_MAX {
            return None;
        }
    }
    text.push(b']');
    text[..size_of::<u64>()].copy_from_slice(&left_out.to_be_bytes());
    Some(text.into())
}

pub(crate) fn protocol(_: &Settings, _: &mut ProtocolContext<'_>) -> Protocol {
    Protocol {
        path_prefixes: &["/sd/prometheus"],
        in_namespaces: true,
        endpoints: vec![Endpoint(Access::READ, Load::Read, routes!(targets))],
        credential: |headers, _| credential::credential(headers),
        tags: &[("prometheus", "Scrape targets: PROTOCOLS.md. Each path also exists below `/ns/{tenant}`")],
        ..Protocol::default()
    }
}

/// List instances as scrape targets
///
/// Takes the filters of `GET /api/services`. Without `status`, all instances except `offline` ones are targets,
/// including those under maintenance. The node answers from its own state, even without a leader. The header
/// `Rollcall-Left-Out` counts matching instances that have no address.
#[utoipa::path(
    get, path = "/sd/prometheus", tag = "prometheus", operation_id = "prometheusTargets",
    params(
        Filters,
        ("If-None-Match" = Option<String>, Header, description = "The `ETag` of the previous answer"),
    ),
    responses(
        (status = 200, description = "One group for each instance, sorted by id: `[{\"targets\": [\"HOST:PORT\"], \"labels\": {…}}]`", body = serde_json::Value),
        (status = 304, description = "Nothing has changed since the previous answer"),
        (status = 400, description = "The request is faulty. The response names every fault", body = Problem),
        (status = 413, description = "`answer_too_large`: more than 100000 instances or 64 MiB", body = Problem),
        (status = 503, description = "`not_ready`: this node has not caught up yet", body = Problem),
    ),
)]
async fn targets(
    State(node): State<Node>,
    by: RequestCaller,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, Failure> {
    let search = by.search(filters(&uri)?);
    let freshness = node.wait_for(&by, Consistency::default()).await?;
    let epoch = node.read(&by, |view| view.epoch());
    let key = AnswerKey::new(&"prometheus/targets");
    let answer =
        node.answer(&by, search, key, INSTANCES_MAX, |_| true, encode).await?.ok_or_else(answer_too_large)?;
    // Another node may have encoded the same list at a later revision, so several tags are right.
    let known = headers.get_all(header::IF_NONE_MATCH).iter().find(|known| {
        tagged_revision(known, epoch).is_some_and(|known| (answer.encoded_at..=answer.revision).contains(&known))
    });
    if let Some(known) = known {
        return Ok(with_cache_headers(&node, StatusCode::NOT_MODIFIED.into_response(), known.clone()));
    }

    let Answer { revision, encoded_at, mut body } = answer;
    let left_out = body.get_u64();
    let response = ([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))], body).into_response();
    let mut response = with_read_headers(ReadPoint { revision, freshness }, response);
    response.headers_mut().insert(LEFT_OUT, HeaderValue::from(left_out));
    let tag =
        HeaderValue::try_from(format!("\"{epoch}-{encoded_at}\"")).expect("digits in quotes are a valid header");
    Ok(with_cache_headers(&node, response, tag))
}

/// The revision in the tag of an earlier answer. `None` if the tag is of another epoch.
fn tagged_revision(tag: &HeaderValue, epoch: Epoch) -> Option<Revision> {
    let (of, revision) = tag.to_str().ok()?.strip_prefix('"')?.strip_suffix('"')?.split_once('-')?;
    let revision = revision.parse().ok()?;
    (of.parse::<u64>() == Ok(epoch.0)).then_some(Revision(revision))
}

/// Adds headers for scripts and caches. Prometheus ignores them.
fn with_cache_headers(node: &Node, mut response: Response, tag: HeaderValue) -> Response {
    let headers = response.headers_mut();
    // Without it, a shared cache would answer one tenant with the targets of another.
    let vary = if node.requires_auth() { "Authorization, X-Tenant-ID" } else { "X-Tenant-ID" };
    headers.insert(header::VARY, HeaderValue::from_static(vary));
    headers.insert(header::ETAG, tag);
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}

/// The answer is an error and not a part of the list, because Prometheus would drop the missing targets.
fn answer_too_large() -> Failure {
    let detail = format!(
        "more than {INSTANCES_MAX} instances match, or the targets take more than {ANSWER_BYTES_MAX} bytes: add \
         filters to the scrape job, or split it into several"
    );
    Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "answer_too_large", detail)
}

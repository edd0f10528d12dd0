//! The manifest, from which clients learn that this registry exists. Every client may read it, so it has only
//! `public` instances. If requests need a token, a client without one gets only the entries that lead to the
//! registry.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use rollcall_net::tls::ClientCertificate;
use rollcall_node::{AnswerKey, Caller, Need, ReadPoint, RequiredReach, bearer, end_entry};
use rollcall_registry::{AccessRole, Filter, InstanceView, Verb, Visibility};

use super::listing::list_page;
use super::{Ard, ArdError};
use crate::http::{Failure, NodeUrl, RequestCaller, with_read_headers};
use crate::protocols::AVAILABLE;

/// Instances in the manifest. The others are in the registry.
const INSTANCES_MAX: usize = 1_000;

/// Entries show the remaining time of their leases, which moves without a change.
const AGE_MAX: Duration = Duration::from_secs(1);

const NEED: Need = Need { role: AccessRole::Reader, verb: Some(Verb::Read), reach: RequiredReach::Tenant };

/// A client that may send a token, and need not.
pub(super) struct OptionalCaller(RequestCaller);

impl FromRequestParts<Ard> for OptionalCaller {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, ard: &Ard) -> Result<Self, Failure> {
        let token = bearer(&parts.headers);
        let token = token.as_ref().map(|token| token.as_str());
        let certificate = parts.extensions.get::<Arc<ClientCertificate>>().cloned();
        let need = (token.is_some() || certificate.is_some()).then_some(NEED);
        let identified = ard.node.identify(need, token, certificate.as_deref(), &parts.headers).await;
        match identified {
            // A certificate without rights only opens the port.
            Err(_) if token.is_none() => RequestCaller::from_request_parts(parts, ard).await.map(Self),
            identified => RequestCaller::new(identified?, parts, &ard.node).await.map(Self),
        }
    }
}

/// Get the manifest
///
/// Leads clients of ARD and MCP to this registry, and lists up to 1000 `public` instances. With `auth`, only a client
/// with a token gets the instances.
#[utoipa::path(
    get, path = "/.well-known/ard.json", tag = "ard", operation_id = "ardManifest",
    responses(
        (status = 200, description = "`{\"specVersion\", \"host\", \"entries\": […]}`", body = serde_json::Value),
        (status = 401, description = "The token is invalid", body = ArdError),
        (status = 503, description = "This node has not caught up yet", body = ArdError),
    ),
)]
pub(super) async fn ard(State(ard): State<Ard>, by: OptionalCaller, url: NodeUrl) -> Result<Response, Failure> {
    manifest(&ard, &by.0, &url, HeaderValue::from_static("application/json")).await
}

/// Get the manifest by its former name
///
/// The same document as `/.well-known/ard.json`, with the content type of an AI Catalog.
#[utoipa::path(
    get, path = "/.well-known/ai-catalog.json", tag = "ard", operation_id = "aiCatalog",
    responses(
        (status = 200, description = "`{\"specVersion\", \"host\", \"entries\": […]}`", content_type = "application/ai-catalog+json", body = serde_json::Value),
        (status = 401, description = "The token is invalid", body = ArdError),
        (status = 503, description = "This node has not caught up yet", body = ArdError),
    ),
)]
pub(super) async fn ai_catalog(
    State(ard): State<Ard>,
    by: OptionalCaller,
    url: NodeUrl,
) -> Result<Response, Failure> {
    manifest(&ard, &by.0, &url, HeaderValue::from_static("application/ai-catalog+json")).await
}

async fn manifest(
    ard: &Ard,
    by: &RequestCaller,
    url: &NodeUrl,
    media_type: HeaderValue,
) -> Result<Response, Failure> {
    let freshness = ard.node.wait_for_latest_or_local(by).await?;
    let (revision, body) = if !ard.node.requires_auth() || by.is_authenticated() {
        let filter =
            &Filter { statuses: AVAILABLE.to_vec(), visibilities: vec![Visibility::Public], ..Filter::default() };
        let key = AnswerKey::new(&("ard/manifest", url.of_tenant(by.tenant()))).with_age_max(AGE_MAX);
        let make = |by: Caller| async move {
            loop {
                // A short history can end between two parts of the list.
                if let Ok(page) = list_page(ard, &by, filter.clone(), None, INSTANCES_MAX).await {
                    return Some((encode(ard, &by, url, &page.found).await, page.revision));
                }
            }
        };
        let answer = ard.node.answer_with(by, filter.clone(), key, make).await?.expect("`make` always has an answer");
        (answer.revision, answer.body)
    } else {
        (ard.node.read(by, |view| view.revision()), encode(ard, by, url, &[]).await)
    };
    let mut response = body.into_response();
    response.headers_mut().insert(header::CONTENT_TYPE, media_type);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    Ok(with_read_headers(ReadPoint { revision, freshness }, response))
}

async fn encode(ard: &Ard, by: &Caller, url: &NodeUrl, found: &[InstanceView]) -> Bytes {
    const IN_MEMORY: &str = "writing into memory does not fail";
    let entries = ard.entries(url, by, ard.node.read(by, |view| view.moment()));
    let mut text = br#"{"specVersion":"1.0","host":{"displayName":"Rollcall"},"entries":"#.to_vec();
    serde_json::to_writer(&mut text, &entries.pointers()).expect(IN_MEMORY);
    // The list goes on.
    text.pop();
    for view in found {
        text.push(b',');
        serde_json::to_writer(&mut text, &entries.entry(view)).expect(IN_MEMORY);
        end_entry(&mut text).await;
    }
    text.extend_from_slice(b"]}");
    text.into()
}

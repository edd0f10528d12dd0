//! AI Catalog and ARD (Agentic Resource Discovery): clients of any framework find the instances that are registered
//! at this moment.
//!
//! What agents say about themselves is untrusted text. It appears only as values in JSON.
//!
//! Read in this order: `identifier`, `entry`, `filter`, `page_token`, `search`, `explore`, `listing`, `manifest`.

mod entry;
mod explore;
mod filter;
mod identifier;
mod listing;
mod manifest;
mod page_token;
mod search;

use std::sync::Arc;

use axum::extract::FromRef;
use axum::http::StatusCode;
use rollcall_node::{Caller, Load, Moment, Node};
use serde::Serialize;
use serde_json::json;
use utoipa::ToSchema;

use self::entry::Entries;
pub(super) use self::identifier::HASHED_NAME;
use self::identifier::Publisher;
use super::{NoSettings, ProtocolContext};
use crate::http::{Access, Endpoint, ErrorBody, ErrorForm, Failure, NodeUrl, Protocol, routes, with};

pub(crate) type Settings = NoSettings;

/// The state that the protocol's handlers share.
#[derive(Clone)]
struct Ard {
    node: Node,
    /// The domain name in identifiers.
    domain: Arc<str>,
}

impl FromRef<Ard> for Node {
    fn from_ref(ard: &Ard) -> Self {
        ard.node.clone()
    }
}

impl Ard {
    fn publisher(&self, by: &Caller) -> Publisher {
        Publisher::new(&self.domain, by.tenant())
    }

    fn entries<'a>(&'a self, url: &NodeUrl, by: &'a Caller, moment: Moment) -> Entries<'a> {
        Entries::new(&self.node, by, url.of_tenant(by.tenant()), &self.domain, self.publisher(by), moment)
    }
}

pub(crate) fn protocol(_: &Settings, context: &mut ProtocolContext<'_>) -> Protocol {
    use Load::Read;
    let ard = Ard { node: context.node.clone(), domain: context.common.ard_publisher.as_str().into() };
    let manifests = [
        Endpoint(Access::Open, Read, with(&ard, routes!(manifest::ard))),
        Endpoint(Access::Open, Read, with(&ard, routes!(manifest::ai_catalog))),
    ];
    let registry = [
        Endpoint(Access::READ, Read, with(&ard, routes!(search::search))),
        Endpoint(Access::READ, Read, with(&ard, routes!(explore::explore))),
        Endpoint(Access::READ, Read, with(&ard, routes!(listing::list))),
        Endpoint(Access::READ, Read, with(&ard, routes!(listing::get))),
    ];
    // The URL of the registry ends with a slash, and some clients append `/search` to it as it is.
    let registry = registry.into_iter().flat_map(|row| row.at_both_paths(("/ard/", "/ard//"), ""));
    Protocol {
        path_prefixes: &["/ard", "/.well-known/ard.json", "/.well-known/ai-catalog.json"],
        in_namespaces: true,
        endpoints: manifests.into_iter().chain(registry).collect(),
        refuse: |failure| Some(error_body(failure)),
        tags: &[(
            "ard",
            "Search for agents by AI Catalog and ARD: PROTOCOLS.md. Each path also exists below `/ns/{tenant}`",
        )],
        error_form: ErrorForm::Json,
        ..Protocol::default()
    }
}

/// An error as clients of ARD expect it.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
struct ArdError {
    error_code: &'static str,
    message: String,
}

fn error_body(failure: &Failure) -> ErrorBody {
    let status = failure.status();
    let error_code = match status {
        StatusCode::UNAUTHORIZED => "UNAUTHENTICATED",
        StatusCode::FORBIDDEN => "PERMISSION_DENIED",
        StatusCode::NOT_FOUND => "NOT_FOUND",
        StatusCode::GONE => "CURSOR_EXPIRED",
        StatusCode::TOO_MANY_REQUESTS => "RATE_LIMIT_EXCEEDED",
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => "UNAVAILABLE",
        _ if status.is_server_error() => "INTERNAL_ERROR",
        _ => "INVALID_ARGUMENT",
    };
    let error = ArdError { error_code, message: failure.detail().to_owned() };
    let body = ErrorBody::json(json!(error));
    // The node did not reach the revision of an earlier page in time. Clients know only this status for that.
    if status == StatusCode::GATEWAY_TIMEOUT { body.with_status(StatusCode::SERVICE_UNAVAILABLE) } else { body }
}

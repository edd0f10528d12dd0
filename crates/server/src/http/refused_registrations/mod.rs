//! Tells operators which registrations the node has refused, because many clients discard the response that says why.
//!
//! The edge begins an [`Attempt`] for each request to an endpoint that registers, whatever its protocol. After a
//! refusal, it logs the attempt, and keeps it in [`RecentRefusals`] for `rollcall doctor`.
//!
//! Read in this order: `body_start`, `service_name`, `redaction`, `recent`.

mod body_start;
mod recent;
mod redaction;
mod service_name;

use std::net::IpAddr;
use std::time::Instant;

use axum::body::Body;
use axum::http::{HeaderValue, Method, Request, StatusCode, header};
use percent_encoding::percent_decode_str;
use rollcall_net::listener::ClientAddress;
use rollcall_node::wall;
use rollcall_registry::TenantId;

use self::body_start::BodyStart;
pub(crate) use self::recent::RecentRefusals;
use self::recent::{Refusal, Subject};
use self::redaction::redacted;
use super::active_request::EdgeContext;
use super::endpoint::Access;
use super::endpoint_table::EndpointMatch;
use super::reply::Failure;

const NAME_CHARS_MAX: usize = 128;

/// Enough for several faults, or for one with its remedy.
const REASON_CHARS_MAX: usize = 512;

/// These only say that another request came first, or that the client is at the wrong node. It then tries again.
const RACES: [&str; 4] = ["precondition_failed", "lease_superseded", "signatures_changed", "other_cluster"];

/// A request to register. The handler consumes the request, so this keeps what describes it.
pub(super) struct Attempt {
    client: Option<IpAddr>,
    user_agent: Option<HeaderValue>,
    /// Still percent-encoded.
    service_in_path: Option<String>,
    body_start: BodyStart,
}

impl Attempt {
    /// None if the request registers nothing.
    pub(super) fn begin(request: &mut Request<Body>, endpoint: &EndpointMatch<'_>) -> Option<Self> {
        if endpoint.access != Access::REGISTER || *request.method() == Method::DELETE {
            return None;
        }
        let path_start = endpoint.namespace.as_ref().map_or(0, |namespace| namespace.rest);
        let path = &request.uri().path()[path_start..];
        Some(Self {
            client: request.extensions().get::<ClientAddress>().map(|address| address.0),
            user_agent: request.headers().get(header::USER_AGENT).cloned(),
            service_in_path: endpoint.params.first(path).map(str::to_owned),
            body_start: BodyStart::tap(request),
        })
    }

    /// Counts and remembers a refusal, and logs it unless the log has had it lately.
    pub(super) async fn note_refusal(
        self,
        failure: &Failure,
        endpoint: &EndpointMatch<'_>,
        tenant: Option<&TenantId>,
        context: &EdgeContext,
    ) {
        let service = match &self.service_in_path {
            Some(encoded) => Some(percent_decode_str(encoded).decode_utf8_lossy().into_owned()),
            None => service_name::find(&self.body_start.read().await, endpoint.protocol.service_members),
        };
        let subject = Subject {
            tenant: tenant.cloned(),
            service: service.map(|service| redacted(&service, NAME_CHARS_MAX)),
            client: self.client,
            code: failure.code(),
        };
        let route = context.table.template(endpoint.route);
        let reason = redacted(failure.detail(), REASON_CHARS_MAX);
        let refusal =
            Refusal { subject: subject.clone(), route: route.to_owned(), reason: reason.clone(), at: wall() };
        context.metrics.refused_registrations.inc();
        let Some(untold) = context.refused_registrations.add(refusal, Instant::now()) else { return };
        let user_agent = self.user_agent.as_ref().and_then(|value| value.to_str().ok());
        tracing::warn!(
            service = subject.service,
            tenant = tenant.map(TenantId::as_str),
            client = subject.client.map(tracing::field::display),
            user_agent = user_agent.map(|text| redacted(text, NAME_CHARS_MAX)),
            route,
            code = subject.code,
            reason,
            untold,
            "a registration was refused"
        );
    }
}

/// Whether the same request would fail again until somebody changes the client or the cluster's settings.
pub(super) fn is_refusal(failure: &Failure) -> bool {
    let status = failure.status();
    // Without its instance, a check cannot be registered. Then the instance has expired, or its refusal was noted.
    status.is_client_error() && status != StatusCode::NOT_FOUND && !RACES.contains(&failure.code())
}

//! Responses: JSON, and errors.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use rollcall_api::{Problem, QuotaExceeded, ReadinessCheck, WriteOutcome, header as names};
use rollcall_node::ReadPoint;
use rollcall_registry::{QuotaKind, Refusal, Revision};
use serde::Serialize;
use serde_json::Value;

use super::fault::Faults;
use super::header_names;

/// How many headers a handler and the edge give to a usual response.
pub(super) const USUAL_HEADERS: usize = 10;

/// When a client should try again, unless the node knows better.
pub(super) const RETRY_AFTER_MS: u64 = 1_000;

/// An error response. The edge renders it, because it knows the request's id.
#[derive(Clone, Debug)]
pub(crate) struct Failure(pub(super) Box<Parts>);

#[derive(Clone, Debug)]
pub(super) struct Parts {
    status: StatusCode,
    code: &'static str,
    detail: String,
    errors: Vec<rollcall_api::Fault>,
    pub(super) retry_after_ms: Option<u64>,
    pub(super) current_revision: Option<u64>,
    quota: Option<QuotaExceeded>,
    checks: Vec<ReadinessCheck>,
    pub(super) outcome: Option<WriteOutcome>,
    /// What the failed read looked at.
    shown: Option<ReadPoint>,
    /// Headers that were added to the response on its way out.
    headers: HeaderMap,
    /// Replaces the problem document, for protocols with another error format.
    body: Option<ErrorBody>,
}

/// An error response in a protocol's own format.
#[derive(Clone, Debug)]
pub(crate) struct ErrorBody {
    /// `None` keeps the failure's status.
    status: Option<StatusCode>,
    content_type: &'static str,
    text: Vec<u8>,
}

impl ErrorBody {
    pub(crate) fn json(value: Value) -> Self {
        Self { status: None, content_type: "application/json", text: value.to_string().into_bytes() }
    }

    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self { status: None, content_type: "text/plain; charset=utf-8", text: text.into().into_bytes() }
    }

    /// Replaces the failure's status.
    pub(crate) fn with_status(self, status: StatusCode) -> Self {
        Self { status: Some(status), ..self }
    }
}

impl Failure {
    pub(crate) fn new(status: StatusCode, code: &'static str, detail: impl Into<String>) -> Self {
        Self(Box::new(Parts {
            status,
            code,
            detail: detail.into(),
            errors: Vec::new(),
            retry_after_ms: (status == StatusCode::SERVICE_UNAVAILABLE).then_some(RETRY_AFTER_MS),
            current_revision: None,
            quota: None,
            checks: Vec::new(),
            outcome: None,
            shown: None,
            headers: HeaderMap::new(),
            body: None,
        }))
    }

    /// A 400 that names each fault of the request.
    pub(crate) fn from_faults(faults: Faults) -> Self {
        let errors = faults.into_vec();
        let detail = errors.iter().map(|fault| format!("{} {}", fault.field, fault.message)).collect::<Vec<_>>();
        let mut failure = Self::new(StatusCode::BAD_REQUEST, "invalid_request", detail.join("; ").trim());
        failure.0.errors = errors;
        failure
    }

    /// A 400 for a single fault.
    pub(crate) fn fault(field: &str, message: impl Into<String>) -> Self {
        let mut faults = Faults::default();
        faults.push(field, message);
        Self::from_faults(faults)
    }

    /// As [`Self::fault`], with another error code.
    pub(crate) fn coded_fault(code: &'static str, field: &str, message: impl Into<String>) -> Self {
        let mut failure = Self::fault(field, message);
        failure.0.code = code;
        failure
    }

    /// Sets whether a write may have been applied.
    pub(crate) fn with_outcome(mut self, outcome: WriteOutcome) -> Self {
        self.0.outcome = Some(outcome);
        self
    }

    /// No endpoint has this path.
    pub(crate) fn no_route(path: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, "no_such_route", format!("no endpoint has the path {}", path.escape_debug()))
    }

    /// The path ends before its last parameter, or the parameter is empty.
    pub(super) fn no_parameter(name: &str) -> Self {
        Self::coded_fault("parameter_missing", name, "must not be empty")
    }

    /// Clients of the protocol know this path, but the node does not support it.
    pub(super) fn unsupported(reason: &str) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, "not_supported", reason)
    }

    /// The path exists, but not with this method.
    pub(crate) fn no_method(method: &Method) -> Self {
        let detail = format!("this path does not support {method}");
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", detail)
    }

    pub(crate) fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "not_found", Refusal::NotRegistered.to_string())
    }

    pub(crate) fn not_ready(checks: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut faults = Faults::default();
        checks.into_iter().for_each(|(name, detail)| faults.push(name, detail));
        let mut failure = Self::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", "this node is not ready for work");
        failure.0.errors = faults.into_vec();
        failure
    }

    pub(crate) fn overloaded(what: &str) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "overloaded", format!("this node has too many {what}"))
    }

    /// The client has no certificate, and the endpoint requires one.
    pub(crate) fn certificate_missing() -> Self {
        let detail = "without a client certificate, this node answers health checks only: present one from an authority in \
                      its tls_client_ca";
        Self::new(StatusCode::FORBIDDEN, "certificate_missing", detail)
    }

    /// The client wants another cluster, such as the one that granted its leases.
    pub(super) fn other_cluster(wanted: &HeaderValue, own: &HeaderValue) -> Self {
        let detail = format!("the request is for cluster {wanted:?}, and this node belongs to cluster {own:?}");
        Self::new(StatusCode::MISDIRECTED_REQUEST, "other_cluster", detail)
    }

    pub(crate) fn too_many_watchers(detail: String) -> Self {
        Self::too_many("too_many_watchers", detail)
    }

    pub(crate) fn too_many_backups(detail: String) -> Self {
        Self::too_many("too_many_backups", detail)
    }

    fn too_many(code: &'static str, detail: String) -> Self {
        let mut failure = Self::new(StatusCode::TOO_MANY_REQUESTS, code, detail);
        failure.0.retry_after_ms = Some(RETRY_AFTER_MS);
        failure
    }

    /// The tenant has used up a quota.
    pub(crate) fn quota_exceeded(kind: QuotaKind, limit: u64, used: u64, wait: Duration, detail: String) -> Self {
        let mut failure = Self::new(StatusCode::TOO_MANY_REQUESTS, "quota_exceeded", detail);
        failure.0.retry_after_ms = Some(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX).max(1));
        failure.0.quota = Some(QuotaExceeded { quota: quota_kind_out(kind), limit, used });
        failure
    }

    pub(crate) fn revision_compacted(detail: String) -> Self {
        Self::new(StatusCode::GONE, "revision_compacted", detail)
    }

    /// A handler panicked, so a write may have been applied.
    pub(crate) fn panicked() -> Self {
        let detail = "the request hit a bug in this node; the node's log has details";
        let mut failure = Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", detail);
        failure.0.outcome = Some(WriteOutcome::Unknown);
        failure
    }

    /// Puts `what` before the detail if the request has faults.
    pub(crate) fn with_context(mut self, what: &str) -> Self {
        if !self.0.errors.is_empty() {
            self.0.detail = format!("{what}: {}", self.0.detail);
        }
        self
    }

    /// Adds all readiness checks, not only the failed ones.
    pub(crate) fn with_checks(mut self, checks: Vec<ReadinessCheck>) -> Self {
        self.0.checks = checks;
        self
    }

    /// Adds the headers of a read that found nothing.
    pub(crate) fn with_read_headers(mut self, shown: ReadPoint) -> Self {
        self.0.shown = Some(shown);
        self
    }

    /// Replaces the problem document by a body in the protocol's format, unless it has one already.
    pub(crate) fn or_body(mut self, body: Option<ErrorBody>) -> Self {
        self.0.body = self.0.body.or(body);
        self
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.0.status
    }

    pub(crate) fn code(&self) -> &'static str {
        self.0.code
    }

    /// Whether the node or the cluster is to blame, and not the request.
    pub(super) fn is_server_fault(&self) -> bool {
        self.0.status.is_server_error() && self.0.status != StatusCode::NOT_IMPLEMENTED
    }

    /// When the client may try again, if known.
    pub(super) fn retry_after_ms(&self) -> Option<u64> {
        self.0.retry_after_ms
    }

    /// The headers that were added to the response on its way out.
    pub(super) fn headers(&self) -> &HeaderMap {
        &self.0.headers
    }

    /// The quota that caused the error, if one did.
    pub(crate) fn quota(&self) -> Option<QuotaExceeded> {
        self.0.quota
    }

    pub(crate) fn detail(&self) -> &str {
        &self.0.detail
    }

    /// The problem document. The 5xx response to a write also says whether the write may have been applied.
    pub(crate) fn problem(&self, request_id: &str, write: bool) -> Problem {
        let parts = &*self.0;
        let outcome = parts.outcome.unwrap_or(WriteOutcome::NotApplied);
        Problem {
            problem_type: "about:blank".to_owned(),
            title: parts.status.canonical_reason().unwrap_or("Error").to_owned(),
            status: parts.status.as_u16(),
            detail: parts.detail.clone(),
            code: parts.code.to_owned(),
            request_id: request_id.to_owned(),
            outcome: (write && parts.status.is_server_error()).then_some(outcome),
            errors: parts.errors.clone(),
            retry_after_ms: parts.retry_after_ms,
            current_revision: parts.current_revision,
            quota: parts.quota,
            checks: parts.checks.clone(),
        }
    }

    /// The response, with the arguments of [`Self::problem`].
    pub(crate) fn render(self, request_id: &str, write: bool) -> Response {
        let problem = self.problem(request_id, write);
        let parts = *self.0;
        let ErrorBody { status, content_type, text } = parts.body.unwrap_or_else(|| {
            let text = serde_json::to_vec(&problem).expect("a problem has no failing serializer");
            ErrorBody { status: None, content_type: names::PROBLEM_JSON, text }
        });
        let status = status.unwrap_or(parts.status);
        let mut response = Response::new(Body::from(text));
        *response.status_mut() = status;
        *response.headers_mut() = parts.headers;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, challenge(parts.code));
        }
        if status == StatusCode::UPGRADE_REQUIRED {
            headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
        }
        let is_unavailable = status == StatusCode::SERVICE_UNAVAILABLE;
        if let Some(ms) = parts.retry_after_ms.or(is_unavailable.then_some(RETRY_AFTER_MS)) {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(ms.div_ceil(1_000).max(1)));
        }
        if let Some(shown) = parts.shown {
            set_read_headers(&mut response, shown);
        }
        response
    }
}

fn quota_kind_out(kind: QuotaKind) -> rollcall_api::QuotaKind {
    match kind {
        QuotaKind::Registrations => rollcall_api::QuotaKind::Registrations,
        QuotaKind::Bytes => rollcall_api::QuotaKind::Bytes,
        QuotaKind::Watchers => rollcall_api::QuotaKind::Watchers,
        QuotaKind::RequestsPerSecond => rollcall_api::QuotaKind::RequestsPerSecond,
    }
}

/// Which credentials the endpoint needs, and whether the client sent wrong ones (RFC 6750).
fn challenge(code: &str) -> HeaderValue {
    HeaderValue::from_static(match code {
        // A token does not help against a wrong signature.
        "invalid_signature" => "Ed25519",
        "token_missing" => "Bearer realm=\"rollcall\"",
        _ => "Bearer realm=\"rollcall\", error=\"invalid_token\"",
    })
}

/// Carries the failure out of the handler. The edge renders it there, because it knows the request's id.
impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let mut response = self.0.status.into_response();
        response.extensions_mut().insert(self);
        response
    }
}

/// Takes the failure out of a response. Headers that were added on the way out stay, such as `Allow`.
pub(crate) fn failure_of(response: &mut Response) -> Option<Failure> {
    let mut failure = response.extensions_mut().remove::<Failure>()?;
    failure.0.headers = std::mem::take(response.headers_mut());
    failure.0.headers.remove(header::CONTENT_LENGTH);
    Some(failure)
}

/// Adds the headers of a read to its response.
pub(crate) fn with_read_headers(shown: ReadPoint, mut response: Response) -> Response {
    set_read_headers(&mut response, shown);
    response
}

/// Sets the revision that a read shows, and how old it may be.
pub(crate) fn set_read_headers(response: &mut Response, shown: ReadPoint) {
    let headers = response.headers_mut();
    headers.insert(&header_names::REVISION, HeaderValue::from(shown.revision.0));
    headers.insert(&header_names::STALENESS_MS, HeaderValue::from(shown.freshness.staleness_ms));
}

/// Sets the revision of a write.
pub(crate) fn set_revision_header(response: &mut Response, revision: Revision) {
    response.headers_mut().insert(&header_names::REVISION, HeaderValue::from(revision.0));
}

/// Sets the tag by which clients name an instance's revision in conditions.
pub(crate) fn set_entity_tag(response: &mut Response, revision: Revision) {
    let tag = ["\"", itoa::Buffer::new().format(revision.0), "\""].concat();
    let tag = HeaderValue::try_from(tag).expect("digits in quotes are a valid header");
    response.headers_mut().insert(header::ETAG, tag);
}

pub(crate) fn json(status: StatusCode, body: &impl Serialize) -> Response {
    json_text(status, serde_json::to_vec(body).expect("wire types have no failing serializer"))
}

/// A response whose body is JSON text already.
pub(crate) fn json_text(status: StatusCode, text: impl Into<Body>) -> Response {
    let mut response = Response::new(text.into());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.reserve(USUAL_HEADERS);
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// The request's body did not arrive in time.
pub(crate) fn body_timeout(waited: Duration) -> Failure {
    let detail = format!("the body did not arrive within {} ms", waited.as_millis());
    Failure::new(StatusCode::REQUEST_TIMEOUT, "body_timeout", detail)
}

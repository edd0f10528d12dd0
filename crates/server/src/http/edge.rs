//! What happens to every request before and after its handler: access, limits, errors, headers, traces, metrics and
//! logs.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody};
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use percent_encoding::percent_decode_str;
use rollcall_net::listener::ConnectionStatus;
use rollcall_net::log_limit::LogLimiter;
use rollcall_net::tls::ClientCertificate;
use rollcall_node::{Identity, Load, Need, Node, RequestTrace, WorkKind, short_cluster_id};
use rollcall_registry::TenantId;
use rollcall_replica::{BatchTimings, ClusterId, NodeId};
use tracing::Instrument;
use tracing::field::Empty;
use zeroize::Zeroizing;

use super::active_request::{ActiveRequest, EdgeContext, RequestState};
use super::cross_origin::{self, CrossOrigin};
use super::endpoint::Access;
use super::endpoint_table::{EndpointMatch, EndpointTable, Namespace, Route};
use super::event_source::{is_event_source, retry_response};
use super::grpc;
use super::header_names as names;
use super::hosts::AllowedHosts;
use super::member_news::MemberNews;
use super::metrics::{QuotaLabel, RefusalLabel};
use super::refused_registrations::{Attempt, is_refusal};
use super::reply::{self, Failure};
use super::request;
use super::response_memory;
use super::routes::Handler;
use super::slow_log::SlowLog;
use super::uri::{remove_params, replace_path, trim_trailing_slashes};
use crate::limits::{READS_MAX, REQUESTS_MAX, WRITES_MAX};
use crate::telemetry;

/// The header in which clients of some protocols send their token.
pub(crate) const API_KEY: &str = "x-api-key";

const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");

const READYZ: &str = "/readyz";

/// How much of a client's text one log line shows.
const LOGGED_CHARS_MAX: usize = 256;

/// Handles the requests of clients. Until the node is a member of a cluster, only probes get an answer.
pub(crate) struct Edge {
    hosts: AllowedHosts,
    cross_origin: CrossOrigin,
    node: Node,
    /// The headers that name the node and its cluster, once it is a member.
    member: OnceLock<[(&'static HeaderName, HeaderValue); 2]>,
    /// The epoch of all revisions in responses, once a response has named one.
    epoch: OnceLock<HeaderValue>,
    handlers: Vec<(Handler, WorkKind)>,
    context: Arc<EdgeContext>,
    slow_log: SlowLog,
    error_log: LogLimiter,
}

impl Edge {
    pub(crate) fn new(
        handlers: Vec<Handler>,
        node: Node,
        hosts: AllowedHosts,
        cross_origin: CrossOrigin,
        context: Arc<EdgeContext>,
        slow_log: SlowLog,
    ) -> Self {
        let (member, epoch, error_log) = (OnceLock::new(), OnceLock::new(), LogLimiter::default());
        let handlers = handlers.into_iter().map(|handler| (handler, WorkKind::new())).collect();
        Self { hosts, cross_origin, node, member, epoch, handlers, context, slow_log, error_log }
    }

    /// Opens all endpoints. Call this once, when the node is a member.
    pub(crate) fn open(&self, node_id: NodeId, cluster: ClusterId) {
        let cluster = HeaderValue::try_from(short_cluster_id(cluster)).expect("digits are a header value");
        let member = [(&names::NODE, HeaderValue::from(node_id)), (&names::CLUSTER, cluster)];
        assert!(self.member.set(member).is_ok(), "the edge was opened twice");
    }

    /// Whether the node shuts down, or is about to be removed.
    pub(crate) fn is_draining(&self) -> bool {
        self.node.coming_end().is_some()
    }

    pub(crate) async fn handle(&self, mut request: Request<Body>, connection: ConnectionStatus) -> Response {
        let begun = Instant::now();
        if !self.context.table.ends_with_slash_of_parameter(request.uri().path()) {
            trim_trailing_slashes(request.uri_mut());
        }
        self.rewrite_balancer_check(&mut request);
        let table = &*self.context.table;
        let endpoint = table.find(request.method(), request.uri().path());
        let EndpointMatch { protocol, .. } = endpoint;
        let token = need(&endpoint).and_then(|_| (protocol.credential)(request.headers(), request.uri()));
        remove_params(request.uri_mut(), protocol.secret_params);
        let (route, method) = (table.template(endpoint.route), EndpointTable::method(endpoint.route));
        let trace =
            RequestTrace::on_connection(request::request_id(request.headers()), request.extensions_mut().remove());
        let active = ActiveRequest::new(self.context.clone(), &endpoint, trace);
        let echoed = protocol.echo.as_ref().map(|name| {
            let value = request.headers().get(name).cloned();
            (name.clone(), value.unwrap_or_else(|| HeaderValue::from_static("")))
        });
        let request_label = active.request();
        let request_id = request_label.id();
        let traceparent = request.headers().get(&names::TRACEPARENT).cloned();
        // Some protocols read by POST.
        let write = is_write(request.method()) && endpoint.load != Load::Read;
        let is_head = *request.method() == Method::HEAD;
        let from_event_source = is_event_source(request.headers());
        let (from_grpc, mut grpc_error) = (grpc::is_grpc(&request), None);
        let path = request.uri().path_and_query().cloned();
        let mut registration = Attempt::begin(&mut request, &endpoint);
        // At debug level, because formatting a span costs more than many requests. Log lines about errors name the
        // request themselves.
        let span = tracing::debug_span!(
            "request",
            otel.name = Empty,
            otel.kind = "server",
            otel.status_code = Empty,
            id = %request_id,
            tenant = Empty,
            http.request.method = %request.method(),
            http.route = Empty,
            http.response.status_code = Empty,
            url.path = request.uri().path(),
        );
        telemetry::begin_request(&span, route, method, traceparent.as_ref());
        let request_span = span.clone();
        // Pinned where it is made, because each move would copy some kilobytes.
        let mut response = pin!(async {
            // This check comes first, so everything after it may rely on the client's certificate.
            let response = if connection == ConnectionStatus::NoCertificate && endpoint.access != Access::Probe {
                Failure::certificate_missing().into_response()
            } else {
                let dispatch = |request| self.dispatch(request, token, &endpoint, connection, &active);
                self.cross_origin.handle(request, dispatch).await
            };
            let mut response = response_memory::hold(&self.node, response, write, &active).await;
            let mut refused_registration = None;
            if let Some(failure) = reply::failure_of(&mut response) {
                let attempt = registration.take_if(|_| is_refusal(&failure));
                refused_registration = attempt.map(|attempt| (attempt, failure.clone()));
                grpc_error = from_grpc.then(|| grpc::error_response(failure.clone()));
                let metrics = &self.context.metrics;
                metrics.refusals.get_or_create(&RefusalLabel { code: failure.code() }).inc();
                if let Some(exceeded) = failure.quota() {
                    metrics.quota_refusals.get_or_create(&QuotaLabel { quota: exceeded.quota.as_str() }).inc();
                }
                let path = path.as_ref().map(PathAndQuery::path);
                self.log_failure(&failure, request_id, method, path, traceparent.as_ref());
                let retry = if from_event_source { retry_response(&failure) } else { None };
                // A client whose lookups find nothing needs the members too.
                let members = response.headers_mut().remove(&names::MEMBERS);
                response = retry.unwrap_or_else(|| {
                    let body = (protocol.refuse)(&failure);
                    failure.or_body(body).render(request_id, write)
                });
                response.headers_mut().extend(members.map(|members| (names::MEMBERS.clone(), members)));
            }
            let state = active.finish();
            let timings = request_label.timings();
            let batch = timings.map(|timings| timings.batch);
            tracing::debug!(status = response.status().as_u16(), batch, "answered");
            telemetry::end_request(&request_span, response.status(), state.tenant.as_ref());
            self.record(&endpoint, request_id, response.status(), (begun, timings), &state);
            // This may wait for the body, so it comes after the request has given up its slot.
            if let Some((attempt, failure)) = refused_registration {
                Box::pin(attempt.note_refusal(&failure, &endpoint, state.tenant.as_ref(), &self.context)).await;
            }
            response
        })
        .instrument(span)
        .await;
        // Clients of gRPC expect status 200 for errors too. The metrics have the real status.
        response = grpc_error.unwrap_or(response);
        if is_head {
            response = without_body(response);
        }
        self.add_headers(response.headers_mut(), route, request_id, traceparent, echoed);
        response
    }

    /// Logs a failure that is the node's fault, unless the log has had too many of them lately.
    fn log_failure(
        &self,
        failure: &Failure,
        request_id: &str,
        method: &str,
        path: Option<&str>,
        traceparent: Option<&HeaderValue>,
    ) {
        // Probes ask a starting node again and again, and `not_ready` is no error then.
        if !failure.is_server_fault() || failure.code() == "not_ready" {
            return;
        }
        let Some(untold) = self.error_log.admit(Instant::now()) else { return };
        tracing::warn!(
            id = %request_id,
            method,
            path = path.map(logged),
            traceparent = traceparent.and_then(|value| value.to_str().ok()).map(logged),
            code = failure.code(),
            detail = %failure.detail(),
            untold,
            "the request failed"
        );
    }

    /// Adds the headers that do not depend on the handler. `echoed` is a header of the request that its protocol
    /// expects in the response too.
    fn add_headers(
        &self,
        headers: &mut HeaderMap,
        route: &str,
        request_id: &str,
        traceparent: Option<HeaderValue>,
        echoed: Option<(HeaderName, HeaderValue)>,
    ) {
        let request_id = HeaderValue::from_str(request_id).expect("a request id is visible ASCII");
        headers.insert(&names::REQUEST_ID, request_id);
        if let Some(traceparent) = traceparent {
            headers.insert(&names::TRACEPARENT, traceparent);
        }
        for (name, value) in self.member.get().into_iter().flatten() {
            headers.insert(*name, value.clone());
        }
        // By these two, clients without credentials decide whether to leave their cluster for another.
        let staleness = if route == READYZ { self.node.staleness() } else { None };
        if let Some(staleness) = staleness {
            headers.insert(&names::STALENESS_MS, u64::try_from(staleness.as_millis()).unwrap_or(u64::MAX).into());
        }
        if (staleness.is_some() || headers.contains_key(&names::REVISION))
            && let Some(epoch) = self.epoch()
        {
            headers.insert(&names::EPOCH, epoch);
        }
        if let Some((name, value)) = echoed {
            headers.insert(name, value);
        }
        // Responses depend on the tenant and the caller, which a cache does not know.
        headers.entry(header::CACHE_CONTROL).or_insert(NO_STORE);
    }

    /// A node names a revision only once it has caught up, and from then on its epoch cannot change.
    fn epoch(&self) -> Option<HeaderValue> {
        if let Some(epoch) = self.epoch.get() {
            return Some(epoch.clone());
        }
        let epoch = HeaderValue::from(self.node.epoch()?.0);
        Some(self.epoch.get_or_init(|| epoch).clone())
    }

    /// Turns the health check of HAProxy into a probe: `OPTIONS` with the path `/` or `*`, unless the operator
    /// configures another path. A browser's preflight request stays as it is.
    fn rewrite_balancer_check(&self, request: &mut Request<Body>) {
        let is_preflight = request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
        if *request.method() != Method::OPTIONS || is_preflight {
            return;
        }
        if matches!(request.uri().path(), "/" | "*") {
            *request.uri_mut() = Uri::from_static(READYZ);
        }
        if self.context.table.find(&Method::GET, request.uri().path()).access == Access::Probe {
            *request.method_mut() = Method::GET;
        }
    }

    /// Counts a response in the metrics, and logs it if it was slow.
    fn record(
        &self,
        endpoint: &EndpointMatch<'_>,
        id: &str,
        status: StatusCode,
        (begun, timings): (Instant, Option<BatchTimings>),
        state: &RequestState,
    ) {
        let now = Instant::now();
        // A request that waited because the client asked for it is not slow.
        let took = (!state.has_waited).then(|| now.saturating_duration_since(begun));
        self.context.metrics.http.count(endpoint.route, status, took);
        let Some((took, untold)) = took.and_then(|took| Some((took, self.slow_log.admit(took, now)?))) else {
            return;
        };
        let whole_ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let ms = |from: Instant, to: Instant| whole_ms(to.saturating_duration_since(from));
        let times = timings.map(|timings| (timings.dequeued_at.into_std(), timings.committed_at.into_std()));
        tracing::warn!(
            id,
            route = self.context.table.template(endpoint.route),
            method = EndpointTable::method(endpoint.route),
            tenant = state.tenant.as_ref().map(TenantId::as_str),
            status = status.as_u16(),
            ms = whole_ms(took),
            queue_ms = times.map(|(dequeued_at, _)| ms(begun, dequeued_at)),
            commit_ms = times.map(|(dequeued_at, committed_at)| ms(dequeued_at, committed_at)),
            apply_ms = times.map(|(_, committed_at)| ms(committed_at, now)),
            batch = timings.map(|timings| timings.batch),
            untold,
            "a slow request"
        );
    }

    /// Adds the caller's identity to the request. Without it, no handler runs.
    async fn identify(
        &self,
        request: &mut Request<Body>,
        token: Option<Zeroizing<String>>,
        endpoint: &EndpointMatch<'_>,
    ) -> Result<(), Failure> {
        self.cross_origin.check(request, endpoint.access)?;
        if let Some(namespace) = &endpoint.namespace {
            apply_namespace(namespace, request)?;
        }
        let need = need(endpoint);
        let token = token.as_ref().map(|token| token.as_str());
        let certificate = request.extensions().get::<Arc<ClientCertificate>>().map(Arc::as_ref);
        let identity = self.node.identify(need, token, certificate, request.headers()).await?;
        // Nothing after this needs the credentials, and without them they cannot reach a log.
        if need.is_some() {
            request.headers_mut().remove(header::AUTHORIZATION);
            request.headers_mut().remove(API_KEY);
        }
        request.extensions_mut().insert(identity);
        Ok(())
    }

    /// Refuses a request that is for another cluster. Each cluster numbers its leases itself, so a lease of another one
    /// can belong to any instance here.
    fn check_cluster(&self, headers: &HeaderMap) -> Result<(), Failure> {
        let Some([_, (_, own)]) = self.member.get() else { return Ok(()) };
        match headers.get_all(&names::CLUSTER).iter().find(|wanted| *wanted != own) {
            Some(wanted) => Err(Failure::other_cluster(wanted, own)),
            None => Ok(()),
        }
    }

    /// Checks limits and access, then runs the handler.
    async fn dispatch(
        &self,
        mut request: Request<Body>,
        token: Option<Zeroizing<String>>,
        endpoint: &EndpointMatch<'_>,
        connection: ConnectionStatus,
        active: &ActiveRequest,
    ) -> Response {
        let max = match endpoint.load {
            Load::Always => None,
            // A read can keep a spare connection for long, and heartbeats need those (P15).
            Load::Read if connection == ConnectionStatus::OverLimit => {
                return Failure::overloaded("connections").into_response();
            }
            Load::Read | Load::Diagnostics => Some(READS_MAX),
            Load::Write => Some(WRITES_MAX),
            Load::Heartbeat => Some(REQUESTS_MAX),
        };
        // Before the node is a member, only probes about the process itself get an answer.
        if self.member.get().is_none() && (endpoint.access, endpoint.load) != (Access::Probe, Load::Always) {
            let lacking = self.node.readiness().into_iter().filter(|check| !check.ok);
            return Failure::not_ready(lacking.map(|check| (check.name.to_owned(), check.detail))).into_response();
        }
        // Load balancers send any name with their probes.
        if endpoint.access != Access::Probe
            && let Err(failure) = self.hosts.check(&request, &self.node)
        {
            return failure.into_response();
        }
        // Writes that wait for a leader would keep all connections, and lookups must go on without a quorum.
        if matches!(endpoint.load, Load::Write | Load::Heartbeat)
            && matches!(connection, ConnectionStatus::NearLimit | ConnectionStatus::OverLimit)
            && let Err(error) = self.node.check_leader()
        {
            return Failure::from(error).into_response();
        }
        if let Some(max) = max
            && let Err(failure) = active.take_slot(max)
        {
            return failure.into_response();
        }
        if *request.method() == Method::OPTIONS
            && let Some(response) = cross_origin::options(&self.context.table, endpoint.route)
        {
            return response;
        }
        let identified = self.identify(&mut request, token, endpoint).await;
        if let Err(failure) = identified.and_then(|()| self.check_cluster(request.headers())) {
            return failure.into_response();
        }
        let Some(handler) = endpoint.handler else {
            return no_handler(&self.context.table, endpoint.route, &request);
        };
        request.extensions_mut().insert(active.clone());
        let ((handler, kind), urgency) =
            (&self.handlers[handler], request::urgency(endpoint.load, request.headers()));
        let identity = request.extensions().get::<Identity>().cloned().expect("the caller was identified");
        let named =
            request.headers().get(&names::TENANT_ID).and_then(|named| TenantId::parse(named.to_str().ok()?).ok());
        let share = || self.node.share(&identity, active.tenant().or_else(|| named.clone()));
        // Only callers that were identified may learn the addresses.
        let members = MemberNews::asked_by(&self.node, request.headers());
        let members = members.filter(|_| matches!(endpoint.access, Access::Token(_)));
        let handling = self.node.run(kind, urgency, share, handler.call(request, &self.node));
        match AssertUnwindSafe(handling).catch_unwind().await {
            Ok(Ok(mut response)) => {
                if let Some(members) = members {
                    members.add_to(response.headers_mut());
                }
                response
            }
            Ok(Err(refused)) => Failure::from(refused).into_response(),
            Err(panic) => {
                let message = panic
                    .downcast_ref::<String>()
                    .map(String::as_str)
                    .or_else(|| panic.downcast_ref::<&str>().copied())
                    .unwrap_or("no message");
                tracing::error!(panic = message, "a handler panicked");
                Failure::panicked().into_response()
            }
        }
    }
}

/// What the caller of an endpoint must be allowed to do, if the cluster requires tokens.
fn need(endpoint: &EndpointMatch<'_>) -> Option<Need> {
    match endpoint.access {
        Access::Token(need) => Some(need),
        Access::Probe | Access::Open => None,
    }
}

/// The response if no endpoint has the path, or none has it with this method.
fn no_handler(table: &EndpointTable, route: Route, request: &Request<Body>) -> Response {
    let methods: Vec<_> = table.methods(route).collect();
    if methods.is_empty() {
        return table.no_route(request.uri().path()).into_response();
    }
    let allowed = methods.join(",").replace("GET", "GET,HEAD");
    let allowed = HeaderValue::try_from(allowed).expect("names of methods are a valid header");
    let mut response = Failure::no_method(request.method()).into_response();
    response.headers_mut().insert(header::ALLOW, allowed);
    response
}

/// The response to HEAD: without a body, but with its length. hyper removes bodies only from responses of HTTP/1, and
/// clients of HTTP/2 treat them as protocol errors.
fn without_body(mut response: Response) -> Response {
    if let Some(bytes) = response.body().size_hint().exact() {
        response.headers_mut().entry(header::CONTENT_LENGTH).or_insert_with(|| bytes.into());
    }
    *response.body_mut() = Body::empty();
    response
}

fn is_write(method: &Method) -> bool {
    !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

fn logged(text: &str) -> String {
    text.chars().take(LOGGED_CHARS_MAX).collect()
}

/// Replaces a `/ns/{tenant}` prefix with the header `X-Tenant-ID`.
fn apply_namespace(Namespace { tenant, rest }: &Namespace, request: &mut Request<Body>) -> Result<(), Failure> {
    let tenant = percent_decode_str(tenant).decode_utf8_lossy();
    let tenant = TenantId::parse(&tenant).map_err(|error| Failure::fault("tenant", error.to_string()))?;
    let tenant = HeaderValue::from_str(tenant.as_str()).expect("a tenant is visible ASCII");
    if request.headers().get_all(&names::TENANT_ID).iter().any(|named| *named != tenant) {
        return Err(Failure::fault("tenant", "must be the same as in X-Tenant-ID"));
    }
    request.headers_mut().insert(&names::TENANT_ID, tenant);
    let path = request.uri().path()[*rest..].to_owned();
    replace_path(request.uri_mut(), &path);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::tests::sample;
    use crate::limits::STATUS_REQUESTS_MAX;

    /// The edge of a node that is not a member yet.
    fn edge() -> Edge {
        let (table, handlers) = EndpointTable::new(sample::protocols());
        let context = Arc::new(EdgeContext::new(String::new(), false, Arc::new(table)));
        let cross_origin = CrossOrigin::new(&[], &[]);
        Edge::new(handlers, Node::default(), AllowedHosts::default(), cross_origin, context, SlowLog::new(0))
    }

    #[tokio::test]
    async fn only_livez_answers_before_the_node_is_a_member() {
        let edge = edge();
        let ask =
            |path: &str| Request::builder().uri(path).header("x-request-id", "r-1").body(Body::empty()).unwrap();
        assert_eq!(edge.handle(ask("/livez"), ConnectionStatus::Accepted).await.status(), 200);
        assert_eq!(edge.handle(ask("/livez"), ConnectionStatus::OverLimit).await.status(), 200);
        let response = edge.handle(ask("/api/services"), ConnectionStatus::Accepted).await;
        assert_eq!(response.status(), 503);
        assert_eq!(response.headers()["content-type"], "application/problem+json");
        assert_eq!(response.headers()["x-request-id"], "r-1");
        assert!(response.headers().contains_key("retry-after"));
        assert_eq!(problem(response).await.errors[0].field, "member");
        assert_eq!(edge.handle(ask("/readyz"), ConnectionStatus::OverLimit).await.status(), 503);
    }

    /// The edge of a member, with another handler for all endpoints.
    fn running(handler: &Handler) -> Edge {
        let mut edge = edge();
        edge.handlers.fill_with(|| (handler.clone(), WorkKind::new()));
        edge.open(1, ClusterId(1));
        edge
    }

    async fn problem(response: Response) -> rollcall_api::Problem {
        let body = axum::body::to_bytes(response.into_body(), 1 << 16).await.unwrap();
        serde_json::from_slice(&body).unwrap()
    }

    #[tokio::test]
    async fn handler_panic_fails_one_request_only() {
        async fn answer_reads(method: Method) {
            assert!(method == Method::GET, "boom");
        }
        let edge = running(&Handler::new(|request, node| axum::handler::Handler::call(answer_reads, request, node)));
        let ask = |method: &str, path: &str| Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
        let asked = ask("POST", "/api/heartbeats");
        let problem = problem(edge.handle(asked, ConnectionStatus::Accepted).await).await;
        assert_eq!((problem.status, problem.code.as_str()), (500, "internal"));
        assert_eq!(problem.outcome, Some(rollcall_api::WriteOutcome::Unknown));
        assert!(!problem.detail.contains("boom"), "only the log shows the panic's message");
        assert_eq!(edge.handle(ask("GET", "/livez"), ConnectionStatus::Accepted).await.status(), 200);
        assert_eq!(edge.context.requests.available_permits(), REQUESTS_MAX);
    }

    #[tokio::test]
    async fn p11_reads_are_refused_first_and_heartbeats_last() {
        let edge = running(&Handler::new(|_, _| Box::pin(async { StatusCode::NOT_FOUND.into_response() })));
        let asks =
            [("GET", "/api/services"), ("POST", "/api/services/register"), ("POST", "/api/services/a/heartbeat")];
        let mut statuses = Vec::new();
        for active in [READS_MAX - 1, READS_MAX, WRITES_MAX, REQUESTS_MAX] {
            let _slots = edge.context.requests.try_acquire_many(u32::try_from(active).unwrap()).unwrap();
            for (method, path) in asks {
                let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
                statuses.push(edge.handle(request, ConnectionStatus::Accepted).await.status().as_u16());
            }
        }
        // 404 means that the request was admitted: all handlers of this edge answer it.
        assert_eq!(statuses, [404, 404, 404, 503, 404, 404, 503, 503, 404, 503, 503, 503]);
    }

    #[tokio::test]
    async fn overloaded_node_answers_livez_and_metrics() {
        let edge = running(&Handler::new(|_, _| Box::pin(async { "alive".into_response() })));
        let _slots = edge.context.requests.try_acquire_many(u32::try_from(REQUESTS_MAX).unwrap()).unwrap();
        let ask = |path: &str| Request::builder().method("POST").uri(path).body(Body::empty()).unwrap();
        let response = edge.handle(ask("/api/heartbeats"), ConnectionStatus::Accepted).await;
        assert_eq!(response.headers()["retry-after"], "1");
        let problem = problem(response).await;
        assert_eq!((problem.status, problem.code.as_str()), (503, "overloaded"));
        assert_eq!(problem.outcome, Some(rollcall_api::WriteOutcome::NotApplied));
        let status_of = async |path: &str| {
            edge.handle(Request::builder().uri(path).body(Body::empty()).unwrap(), ConnectionStatus::Accepted)
                .await
                .status()
                .as_u16()
        };
        assert_eq!(status_of("/livez").await, 200);
        assert_eq!(status_of("/metrics").await, 200, "an operator can see the overload");
        let status_requests = &edge.context.status_requests;
        let _status_slots = status_requests.try_acquire_many(u32::try_from(STATUS_REQUESTS_MAX).unwrap()).unwrap();
        assert_eq!((status_of("/livez").await, status_of("/metrics").await), (200, 503));
    }
}

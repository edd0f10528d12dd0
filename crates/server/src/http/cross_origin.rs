//! Which web pages of other sites may call this node from a browser (Fetch standard, "CORS protocol"). One rule holds
//! for all endpoints and responses, including errors.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Request, StatusCode, header};
use axum::response::Response;
use tower::{Layer, ServiceExt, service_fn};
use tower_http::cors::{AllowHeaders, AllowMethods, AllowOrigin, CorsLayer, ExposeHeaders};

use super::endpoint::Protocol;
use super::endpoint_table::{EndpointTable, Route};
use super::reply::Failure;

/// The response headers that a page may read, besides those that protocols add.
const EXPOSED: [&str; 10] = [
    "etag",
    "location",
    "retry-after",
    "rollcall-cluster",
    "rollcall-epoch",
    "rollcall-left-out",
    "rollcall-node",
    "rollcall-revision",
    "rollcall-staleness-ms",
    "x-request-id",
];

pub(crate) struct CrossOrigin {
    /// Besides this node's own origin.
    allowed: Vec<HeaderValue>,
    layer: CorsLayer,
}

impl CrossOrigin {
    pub(crate) fn new(protocols: &[Protocol]) -> Self {
        let allowed: Vec<_> = protocols.iter().flat_map(|protocol| &protocol.origins).cloned().collect();
        let exposed = EXPOSED.iter().chain(protocols.iter().flat_map(|protocol| protocol.exposed_headers));
        let layer = CorsLayer::new()
            .allow_origin(AllowOrigin::list(allowed.iter().cloned()))
            .allow_credentials(true)
            .allow_methods(AllowMethods::mirror_request())
            .allow_headers(AllowHeaders::mirror_request())
            .expose_headers(ExposeHeaders::list(exposed.map(|name| name.parse().expect("a header's name"))));
        Self { allowed, layer }
    }

    /// Answers preflight requests, and adds to every other response whether the page may read it.
    pub(crate) async fn handle<F>(&self, request: Request<Body>, answer: impl FnOnce(Request<Body>) -> F) -> Response
    where
        F: Future<Output = Response>,
    {
        if !request.headers().contains_key(header::ORIGIN) {
            return answer(request).await;
        }
        let mut answer = Some(answer);
        let service = service_fn(|request| {
            // Boxed, because the futures of all other requests would reserve space for it too.
            let answered = Box::pin(answer.take().expect("one request is one call")(request));
            async { Ok::<_, Infallible>(answered.await) }
        });
        match self.layer.layer(service).oneshot(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        }
    }

    /// Refuses writes and WebSockets from pages of other origins. A browser sends them without asking, but names the
    /// origin.
    pub(crate) fn check(&self, request: &Request<Body>, is_write: bool) -> Result<(), Failure> {
        let headers = request.headers();
        if !is_write && !asks_for_websocket(headers) {
            return Ok(());
        }
        let Some(origin) = headers.get(header::ORIGIN) else { return Ok(()) };
        // HTTP/2 has no `Host`.
        let authority = request.uri().authority().map(|authority| authority.as_str());
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).or(authority);
        let origin_host = origin.to_str().ok().and_then(|origin| origin.split_once("://")).map(|(_, host)| host);
        if (origin_host.is_some() && origin_host == host) || self.allowed.contains(origin) {
            return Ok(());
        }
        let detail = format!("web pages of {origin:?} may not write to this node or open WebSockets to it");
        Err(Failure::new(StatusCode::FORBIDDEN, "foreign_origin", detail))
    }
}

/// Whether the client asks to switch to WebSocket. The node ignores offers of other protocols (RFC 9110, 7.8).
fn asks_for_websocket(headers: &HeaderMap) -> bool {
    let offers =
        headers.get_all(header::UPGRADE).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    let mut names = offers.filter_map(|offer| offer.trim_ascii().split(|byte| *byte == b'/').next());
    names.any(|name| name.eq_ignore_ascii_case(b"websocket"))
}

/// The response to `OPTIONS`, if it is not a preflight request (RFC 9110, 9.3.7).
pub(super) fn options(table: &EndpointTable, route: Route) -> Option<Response> {
    let mut methods: Vec<_> = table.methods(route).collect();
    if methods.is_empty() {
        return None;
    }
    if methods.contains(&"GET") {
        methods.push("HEAD");
    }
    methods.push("OPTIONS");
    let allowed = HeaderValue::try_from(methods.join(", ")).expect("names of methods are a valid header");
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    response.headers_mut().insert(header::ALLOW, allowed);
    Some(response)
}

//! Which web pages of other sites may call this node from a browser (Fetch standard, "CORS protocol"). One rule holds
//! for all endpoints and responses, including errors.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::{HeaderValue, Method, Request, StatusCode, header};
use axum::response::Response;
use tower::{Layer, ServiceExt, service_fn};
use tower_http::cors::{AllowHeaders, AllowMethods, AllowOrigin, CorsLayer, ExposeHeaders};

use super::endpoint::{Access, Protocol};
use super::endpoint_table::{EndpointTable, Route};
use super::header_names as names;
use super::reply::Failure;
use crate::settings::Origin;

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
    pub(crate) fn new(origins: &[Origin], protocols: &[Protocol]) -> Self {
        let as_header =
            |origin: &Origin| HeaderValue::try_from(origin.to_string()).expect("an origin is visible ASCII");
        let allowed: Vec<_> = origins.iter().map(as_header).collect();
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

    /// Refuses the requests of pages of other origins. A browser sends many of them without asking, and hides only the
    /// response. By then the node would have applied a write, opened a stream or made a backup.
    pub(crate) fn check(&self, request: &Request<Body>, access: Access) -> Result<(), Failure> {
        let is_get = matches!(*request.method(), Method::GET | Method::HEAD);
        // Browsers name an origin for the console's own scripts too. The console must load behind a proxy that changes
        // `Host`, so that it can say what is wrong.
        if is_get && !matches!(access, Access::Token(_)) {
            return Ok(());
        }
        let headers = request.headers();
        let detail = match headers.get(header::ORIGIN) {
            Some(origin) if is_own(origin, request) || self.allowed.contains(origin) => return Ok(()),
            Some(origin) => format!(
                "web pages of {origin:?} may not use this node: if the page is yours, add its origin to the setting \
                 allowed_origins of all nodes"
            ),
            None => {
                // For an image, a script, a frame or a link, a browser names no origin. It only says that it is another.
                let is_foreign =
                    headers.get(&names::FETCH_SITE).is_some_and(|site| site != "same-origin" && site != "none");
                let is_link = || is_get && headers.get(&names::FETCH_DEST).is_some_and(|place| place == "document");
                if !is_foreign || (is_link() && access != Access::BACKUP) {
                    return Ok(());
                }
                "a web page of another origin may not load this URL: open it yourself, or fetch it from a page of \
                 allowed_origins"
                    .to_owned()
            }
        };
        Err(Failure::new(StatusCode::FORBIDDEN, "foreign_origin", detail))
    }
}

/// Whether the page has the host and port to which it sent the request.
fn is_own(origin: &HeaderValue, request: &Request<Body>) -> bool {
    // HTTP/2 has no `Host`.
    let authority = request.uri().authority().map(|authority| authority.as_str());
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).or(authority);
    let origin_host = origin.to_str().ok().and_then(|origin| origin.split_once("://")).map(|(_, host)| host);
    origin_host.is_some() && origin_host == host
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

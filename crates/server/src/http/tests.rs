//! Sends requests to a protocol that uses what [`Protocol`] offers, beside those in `sample`.

pub(super) mod sample;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::Response;
use rollcall_net::listener::ConnectionStatus;
use rollcall_node::{Load, Node, NodeConfig};
use rollcall_registry::InstanceId;
use rollcall_replica::ClusterId;
use tokio::time::Instant;
use tracing::Level;
use zeroize::Zeroizing;

use super::{
    Access, AllowedHosts, CrossOrigin, Edge, EdgeContext, Endpoint, EndpointTable, ErrorBody, Failure, PathParam,
    Protocol, SlowLog, body_missing, read_text_body, routes,
};

const BODY_BYTES_MAX: usize = 8;

/// The tokens that [`credential`] has read.
static TOKENS: Mutex<Vec<String>> = Mutex::new(Vec::new());

#[utoipa::path(
    get, path = "/v1/probe/check/{id}", params(("id" = String, Path, description = "A check")),
    responses((status = 200, description = "The check's id and the URI")),
)]
async fn check(PathParam(id): PathParam<InstanceId>, uri: Uri) -> String {
    format!("{id} {uri}")
}

#[utoipa::path(
    get, path = "/v1/probe/service/{*id}", params(("id" = String, Path, description = "A service")),
    responses((status = 200, description = "The service's id")),
)]
async fn service(PathParam(id): PathParam<InstanceId>) -> String {
    id.to_string()
}

#[utoipa::path(put, path = "/v1/probe/body", responses((status = 200, description = "The body")))]
async fn body(request: Request) -> Result<String, Failure> {
    let deadline = Instant::now() + Duration::from_secs(5);
    let body = read_text_body(request, BODY_BYTES_MAX, deadline).await?.ok_or_else(body_missing)?;
    Ok(String::from_utf8_lossy(&body.text).into_owned())
}

#[utoipa::path(put, path = "/v1/probe/crash", responses((status = 200, description = "Never")))]
async fn crash() -> Response {
    panic!("boom")
}

fn credential(_: &HeaderMap, uri: &Uri) -> Option<Zeroizing<String>> {
    let token = uri.query()?.split('&').find_map(|pair| pair.strip_prefix("token="))?;
    TOKENS.lock().unwrap().push(token.to_owned());
    Some(Zeroizing::new(token.to_owned()))
}

/// Errors are text, and an overloaded node answers 500.
fn refuse(failure: &Failure) -> Option<ErrorBody> {
    let body = ErrorBody::text(failure.detail());
    let is_overloaded = failure.status() == StatusCode::SERVICE_UNAVAILABLE;
    Some(if is_overloaded { body.with_status(StatusCode::INTERNAL_SERVER_ERROR) } else { body })
}

fn text_protocol() -> Protocol {
    Protocol {
        path_prefixes: &["/v1/probe"],
        unsupported: &[("/v1/store", "there is no store"), ("/v1/probe/token", "there are no tokens")],
        in_namespaces: true,
        endpoints: vec![
            Endpoint(Access::READ, Load::Read, routes!(check)),
            Endpoint(Access::READ, Load::Read, routes!(service)),
            Endpoint(Access::REGISTER, Load::Write, routes!(body)),
            Endpoint(Access::REGISTER, Load::Write, routes!(crash)),
        ],
        credential,
        secret_params: &["token"],
        refuse,
        ..Protocol::default()
    }
}

/// The edge of a member.
fn edge(node: Node) -> Edge {
    let mut all = sample::protocols();
    all.push(text_protocol());
    let (table, handlers) = EndpointTable::new(all);
    let context = EdgeContext::new(String::new(), false, Arc::new(table));
    let cross_origin = CrossOrigin::new(&[], &[]);
    let edge = Edge::new(handlers, node, AllowedHosts::default(), cross_origin, Arc::new(context), SlowLog::new(0));
    edge.open(1, ClusterId(1));
    edge
}

fn request(method: Method, path: &str, body: &'static str) -> Request {
    Request::builder().method(method).uri(path).body(Body::from(body)).unwrap()
}

/// Returns status, content type and text of the response.
async fn read(response: Response) -> (u16, String, String) {
    let (parts, body) = response.into_parts();
    let content_type = parts.headers[header::CONTENT_TYPE].to_str().unwrap().to_owned();
    let text = String::from_utf8(to_bytes(body, 1 << 16).await.unwrap().to_vec()).unwrap();
    (parts.status.as_u16(), content_type, text)
}

async fn get(edge: &Edge, path: &str) -> (u16, String) {
    let response = edge.handle(request(Method::GET, path, ""), ConnectionStatus::Accepted).await;
    let (status, _, text) = read(response).await;
    (status, text)
}

#[tokio::test]
async fn every_error_has_the_format_of_its_protocol() {
    let edge = edge(Node::default());
    let long = format!("/v1/probe/check/{}", "x".repeat(257));
    for (method, path, status, text) in [
        (Method::GET, "/v1/probe/nothing", 404, "no endpoint has the path /v1/probe/nothing"),
        (Method::GET, "/ns/a/v1/probe/nothing", 404, "no endpoint has the path /ns/a/v1/probe/nothing"),
        (Method::GET, "/v1/probe/check/", 400, "id must not be empty"),
        (Method::GET, "/v1/probe/service/", 400, "id must not be empty"),
        (Method::GET, &*long, 400, "id "),
        (Method::GET, "/v1/probe/check/%ff", 400, "id Invalid URL: Invalid UTF-8 in `id`"),
        (Method::PUT, "/v1/probe/check/a", 405, "this path does not support PUT"),
        (Method::PUT, "/v1/probe/body", 413, "the body is larger than 8 bytes"),
        (Method::PUT, "/v1/probe/crash", 500, "the request hit a bug"),
        (Method::GET, "/v1/store", 501, "there is no store"),
        (Method::DELETE, "/v1/store/a/b?recurse", 501, "there is no store"),
        (Method::PUT, "/ns/a/v1/store/a", 501, "there is no store"),
        (Method::PUT, "/v1/probe/token/default", 501, "there are no tokens"),
    ] {
        let response = edge.handle(request(method, path, "a long body"), ConnectionStatus::Accepted).await;
        let allowed = response.headers().get(header::ALLOW).map(|allowed| allowed.to_str().unwrap().to_owned());
        assert_eq!(allowed.as_deref(), (status == 405).then_some("GET,HEAD"), "{path}");
        let (found, content_type, body) = read(response).await;
        assert_eq!((found, &*content_type), (status, "text/plain; charset=utf-8"), "{path}: {body}");
        assert!(body.starts_with(text), "{path}: {body}");
    }
    for (connection, status, text) in [
        (ConnectionStatus::OverLimit, 500, "this node has too many connections"),
        (ConnectionStatus::NoCertificate, 403, "without a client certificate"),
    ] {
        let response = edge.handle(request(Method::GET, "/v1/probe/check/a", ""), connection).await;
        let (found, content_type, body) = read(response).await;
        assert_eq!((found, &*content_type), (status, "text/plain; charset=utf-8"), "{connection:?}");
        assert!(body.starts_with(text), "{body}");
    }
}

#[tokio::test]
async fn protocol_does_not_answer_beside_its_prefix() {
    let edge = edge(Node::default());
    for path in ["/v1/agents/a/b", "/v1/probes", "/v1/stores", "/v1"] {
        assert_eq!(get(&edge, path).await, (404, r#"{"detail":"Not Found"}"#.to_owned()), "{path}");
    }
}

#[tokio::test]
async fn parameter_may_be_percent_encoded() {
    let edge = edge(Node::default());
    for id in ["service:web-1", "service%3Aweb-1", "service%3aweb%2D1"] {
        let (status, text) = get(&edge, &format!("/v1/probe/check/{id}")).await;
        assert_eq!((status, text.split(' ').next()), (200, Some("service:web-1")), "{id}");
        assert_eq!(get(&edge, &format!("/ns/a/v1/probe/service/{id}")).await, (200, "service:web-1".to_owned()));
    }
    // The slash can be a part of the name, which only the protocol knows.
    assert_eq!(get(&edge, "/v1/probe/service/api/").await, (200, "api/".to_owned()));
    for id in ["http://a/b", "http:%2F%2Fa%2Fb"] {
        assert_eq!(get(&edge, &format!("/v1/probe/service/{id}")).await, (200, "http://a/b".to_owned()), "{id}");
    }
}

#[tokio::test]
async fn head_returns_the_length_of_the_body_only() {
    let edge = edge(Node::default());
    for (path, status) in [
        ("/v1/probe/check/a", 200),
        ("/ns/t/v1/probe/check/a", 200),
        ("/v1/probe/check/%ff", 400),
        ("/v1/probe/nothing", 404),
        ("/v1/probe/body", 405),
    ] {
        let (_, text) = get(&edge, path).await;
        let response = edge.handle(request(Method::HEAD, path, ""), ConnectionStatus::Accepted).await;
        let length = response.headers()[header::CONTENT_LENGTH].to_str().unwrap().to_owned();
        let (found, _, body) = read(response).await;
        assert_eq!((found, &*body), (status, ""), "{path}");
        // The text of 405 names the method.
        assert_eq!(length, text.replace("GET", "HEAD").len().to_string(), "{path}");
    }
}

/// A node may have another endpoint with the rest of the path. It needs other rights.
#[tokio::test]
async fn namespace_has_only_the_endpoints_of_its_protocols() {
    let edge = edge(Node::default());
    let register = request(Method::POST, "/ns/a/api/services/register", "{}");
    let response = edge.handle(register, ConnectionStatus::Accepted).await;
    let allowed = response.headers()[header::ALLOW].to_str().unwrap().to_owned();
    assert_eq!((response.status(), &*allowed), (StatusCode::METHOD_NOT_ALLOWED, "GET,HEAD,DELETE"));
}

#[tokio::test]
async fn body_may_have_any_content_type() {
    let edge = edge(Node::default());
    for content_type in [None, Some("application/x-www-form-urlencoded"), Some("text/plain"), Some("nonsense")] {
        let mut request = request(Method::PUT, "/v1/probe/body", "{}");
        if let Some(content_type) = content_type {
            request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        }
        let (status, _, text) = read(edge.handle(request, ConnectionStatus::Accepted).await).await;
        assert_eq!((status, &*text), (200, "{}"), "{content_type:?}");
    }
}

#[tokio::test]
async fn token_in_the_query_reaches_only_the_credential_function() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber =
        tracing_subscriber::fmt().with_max_level(Level::TRACE).with_writer(log.reopen().unwrap()).finish();
    let _here = tracing::subscriber::set_default(subscriber);
    let path = "/v1/probe/check/a?token=secret-1&b=c";
    assert_eq!(get(&edge(Node::default()), path).await, (200, "a /v1/probe/check/a?b=c".to_owned()));
    // This node has no registry yet to check the token.
    let node = Node::new(NodeConfig { auth: true, ..NodeConfig::default() }).unwrap();
    assert_eq!(get(&edge(node), path).await.0, 500);
    assert_eq!(*TOKENS.lock().unwrap(), ["secret-1"; 2]);
    let log = std::fs::read_to_string(log.path()).unwrap();
    assert!(log.contains("/v1/probe/check/a") && !log.contains("secret-1"), "{log}");
}

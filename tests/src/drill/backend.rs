//! The servers that the drill owns.

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// Answers each request with a status and JSON. Dropping the future closes the connections. While the listener
/// stays, the kernel accepts new ones, as it does for a process that hangs.
pub(super) async fn serve(
    listener: &TcpListener,
    answer: impl Fn(&Method, &str, &Value) -> (u16, Value) + Clone + Send + 'static,
) {
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.expect("enough open files");
        while connections.try_join_next().is_some() {}
        let answer = answer.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let answer = answer.clone();
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
                let (status, body) =
                    answer(&head.method, head.uri.path(), &serde_json::from_slice(&body).unwrap_or_default());
                let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
                Response::builder().status(status).header("content-type", "application/json").body(Full::new(body))
            }
        });
        connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

/// A healthy HTTP server, with an MCP server at `/mcp`.
pub(super) fn answer(method: &Method, path: &str, call: &Value) -> (u16, Value) {
    let result = match call["method"].as_str() {
        _ if path != "/mcp" => return (200, Value::Null),
        _ if method != Method::POST => return (405, Value::Null),
        Some("initialize") => json!({
            "protocolVersion": "2025-06-18",
            "capabilities": {"tools": {}},
            "serverInfo": {"name": "backend", "version": "1.0.0"},
        }),
        Some("tools/list") => json!({"tools": [{"name": "echo", "inputSchema": {"type": "object"}}]}),
        _ => return (202, Value::Null),
    };
    (200, json!({"jsonrpc": "2.0", "id": call["id"], "result": result}))
}

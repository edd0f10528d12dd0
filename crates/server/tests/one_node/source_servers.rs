//! Servers as they are found in the field, registered by their address.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use parking_lot::Mutex;
use rollcall_api::Instance;
use rollcall_server::Settings;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use crate::node::{Answer, Node, answer, until};
use crate::sources::until_has;

/// Serves a card, and MCP with sessions at `/mcp/`.
#[derive(Default)]
struct Behavior {
    authorization: Option<&'static str>,
    card: Value,
    /// The results of `tools/list` by cursor. The first has the key `-`.
    pages: Value,
    is_stateless: bool,
    /// Speaks an older version, and fails for good after a method that it does not know.
    is_fragile: bool,
    sessions_max: Option<usize>,
    ignores_pings: bool,
    needs_login: bool,
    is_gone: bool,
    fails: bool,
    /// A method, and how many seconds it takes.
    slow: (&'static str, u64),
    closes_streams: bool,
    /// What a resumed stream brings.
    pending: Value,
    sessions: BTreeSet<String>,
    methods: Vec<String>,
}

impl Behavior {
    fn answer(&mut self, head: &Parts, request: &Value) -> Response {
        let header = |name: &str| head.headers.get(name).map(|value| value.to_str().expect("a text"));
        let events = |text: String| ([("content-type", "text/event-stream")], text).into_response();
        match head.uri.path() {
            _ if header("authorization") != self.authorization => return StatusCode::UNAUTHORIZED.into_response(),
            _ if self.is_gone => return StatusCode::NOT_FOUND.into_response(),
            "/login" => return "Please log in".into_response(),
            _ if self.needs_login => return Redirect::to("/login").into_response(),
            "/mcp" => return Redirect::temporary("mcp/").into_response(),
            "/loop" => return Redirect::temporary("/loop").into_response(),
            "/away" => return Redirect::temporary(head.uri.query().expect("a URL")).into_response(),
            "/sse" if head.method == Method::GET => {
                return events(format!("event: endpoint\ndata: {}\n\n", head.uri.query().expect("a URL")));
            }
            "/card" => return Json(&self.card).into_response(),
            "/mcp/" => {}
            path if path.ends_with("/agent-card.json") => return Redirect::permanent("/card").into_response(),
            _ => return StatusCode::NOT_FOUND.into_response(),
        }
        let method = request["method"].as_str().unwrap_or(head.method.as_str());
        self.methods.push(method.to_owned());
        let session = header("mcp-session-id").map_or_else(|| self.methods.len().to_string(), str::to_owned);
        let (info, offers) = (json!({"name": "office", "version": "1"}), json!({"tools": {}}));
        self.fails |= self.is_fragile && method == "server/discover";
        let version = if self.is_fragile { "2025-03-26" } else { "2025-11-25" };
        let result = match method {
            _ if self.fails => Value::Null,
            "server/discover" if self.is_stateless => {
                json!({"supportedVersions": ["2026-07-28"], "capabilities": offers,
                "_meta": {"io.modelcontextprotocol/serverInfo": info}})
            }
            "initialize" if self.sessions_max.is_some_and(|max| self.sessions.len() >= max) => {
                return StatusCode::SERVICE_UNAVAILABLE.into_response();
            }
            "ping" if header("mcp-session-id").is_none() => return StatusCode::BAD_REQUEST.into_response(),
            "ping" if self.ignores_pings => return StatusCode::ACCEPTED.into_response(),
            "tools/list" if request["params"]["cursor"] == "" && self.pages[""] == 500 => {
                return StatusCode::INTERNAL_SERVER_ERROR.into_response();
            }
            "initialize" => {
                self.sessions.insert(session.clone());
                json!({"protocolVersion": version, "capabilities": offers, "serverInfo": info})
            }
            _ if !self.is_stateless && !self.sessions.contains(&session) => {
                return StatusCode::NOT_FOUND.into_response();
            }
            "GET" if header("last-event-id") == Some("7") => return events(format!("data: {}\n\n", self.pending)),
            "DELETE" => self.sessions.remove(&session).into(),
            "tools/list" => self.pages[request["params"]["cursor"].as_str().unwrap_or("-")].clone(),
            _ => json!({}),
        };
        self.pending = match result {
            Value::Null => {
                json!({"jsonrpc": "2.0", "id": request["id"], "error": {"code": -32_603, "message": "no"}})
            }
            result => json!({"jsonrpc": "2.0", "id": request["id"], "result": result}),
        };
        let body = if self.closes_streams {
            events("id: 7\nretry: 10\ndata:\n\n".into())
        } else {
            Json(&self.pending).into_response()
        };
        ([("mcp-session-id", session)], body).into_response()
    }
}

struct Server {
    url: String,
    behavior: Arc<Mutex<Behavior>>,
    _serving: AbortOnDropHandle<std::io::Result<()>>,
}

impl Server {
    async fn start(behavior: Behavior) -> Self {
        let listener = TcpListener::bind("127.0.0.2:0").await.expect("a free port");
        let (url, behavior) =
            (format!("http://{}", listener.local_addr().expect("an address")), Arc::new(Mutex::new(behavior)));
        let served = behavior.clone();
        let handler = move |head: Parts, body: String| async move {
            let (request, (slow, seconds)) =
                (serde_json::from_str::<Value>(&body).unwrap_or_default(), served.lock().slow);
            if request["method"] == slow {
                wait_for(seconds).await;
            }
            served.lock().answer(&head, &request)
        };
        let serving = tokio::spawn(axum::serve(listener, axum::Router::new().fallback(handler)).into_future());
        Self { url, behavior, _serving: AbortOnDropHandle::new(serving) }
    }

    async fn register(&self, node: &Node, id: &str, headers: Value) -> Answer {
        node.post("/api/sources", &json!({"mcp": format!("{}/mcp", self.url), "id": id, "headers": headers})).await
    }

    fn count(&self, method: &str) -> usize {
        self.behavior.lock().methods.iter().filter(|it| *it == method).count()
    }

    /// Loses its sessions, and waits until the node has noticed the new tool.
    async fn restart(&self, node: &Node, id: &str, tool: &str) {
        self.behavior.lock().pages = offering(tool).pages;
        self.behavior.lock().sessions.clear();
        until_has(node, id, "/capabilities/0/capability_name", tool).await;
    }
}

/// The delay of a slow server.
async fn wait_for(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// With this TTL, the node checks each second.
async fn start_node() -> Node {
    let check_allow = Some(vec!["127.0.0.2/32".parse().expect("a network")]);
    Node::start_with(Settings { check_allow, ttl_ms_max: Some(3_000), ..Node::founder() }).await
}

fn page(tool: &str, cursor: Option<&str>) -> Value {
    json!({"tools": [{"name": tool, "inputSchema": {}}], "nextCursor": cursor})
}

fn offering(tool: &str) -> Behavior {
    Behavior { pages: json!({"-": page(tool, None)}), ..Behavior::default() }
}

#[track_caller]
fn assert_refused(refused: &Answer, cause: &str) {
    let text = refused.body.to_string();
    assert!(refused.status == 400 && text.contains(cause) && !text.contains("s3cret"), "{refused:?}");
}

#[tokio::test]
async fn headers_outlast_changes_are_never_shown_and_are_not_inherited() {
    let (node, open) = (start_node().await, Server::start(offering("a")).await);
    let server = Server::start(Behavior { authorization: Some("Bearer s3cret"), ..offering("a") }).await;
    let used = async || node.get("/api/quota").await.body["used"]["bytes"].as_u64().expect("a number");
    assert_refused(&server.register(&node, "o", Value::Null).await, "needs `headers`");
    let headers = json!({"Authorization": "Bearer s3cret", "X-Long": "x".repeat(7_000)});
    assert_eq!(server.register(&node, "o", headers).await.status, 201);
    server.restart(&node, "o", "b").await;
    server.restart(&node, "o", "c").await;
    assert!(used().await > 7_000);
    for path in ["/api/services", "/api/services/o", "/v0.1/servers"] {
        assert!(!node.get(path).await.body.to_string().contains("s3cret"), "{path}");
    }

    server.behavior.lock().authorization = Some("Basic YW5uOnMzY3JldA==");
    until_has(&node, "o", "/status", "degraded").await;
    let with_password = json!({"mcp": server.url.replace("//", "//ann:s3cret@") + "/mcp", "id": "o"});
    assert_eq!(node.post("/api/sources", &with_password).await.body["service"]["url"], format!("{}/mcp", server.url));
    server.restart(&node, "o", "d").await;

    // This server refuses any credentials.
    assert_eq!(open.register(&node, "o", Value::Null).await.status, 200);
    open.restart(&node, "o", "e").await;
    assert!(used().await < 7_000);
    let with_key = node.post("/api/sources", &json!({"mcp": format!("{}/mcp?api_key=1", open.url)})).await;
    assert!(with_key.status == 400 && with_key.body["detail"].to_string().contains("`headers`"), "{with_key:?}");
}

#[tokio::test]
async fn headers_are_valid_and_reach_no_other_origin() {
    let (node, server, other) =
        (start_node().await, Server::start(offering("a")).await, Server::start(offering("a")).await);
    for (path, headers, cause) in [
        ("away", json!({"key": "s3cret"}), "another scheme, host or port"),
        ("sse", json!({"key": "s3cret"}), "no MCP server"),
        ("loop", json!({}), "too many redirects"),
        ("mcp", json!(["key: s3cret"]), "must be an object"),
        ("mcp", json!({"key: s3cret": ""}), "header name"),
        ("mcp", json!({"key": "s3cret\r\na: b"}), "line break"),
    ] {
        let request = json!({"mcp": format!("{}/{path}?{}/mcp/", server.url, other.url), "headers": headers});
        assert_refused(&node.post("/api/sources", &request).await, cause);
    }
    assert_refused(&other.register(&Node::start().await, "o", json!({"key": "s3cret"})).await, "check_allow");
    assert!(other.behavior.lock().methods.is_empty());
}

#[tokio::test]
async fn odd_lists_lose_no_valid_tool() {
    let node = start_node().await;
    let odd = json!([{"name": "x"}, 7, {"name": "y", "inputSchema": {}, "annotations": {"readOnlyHint": "yes"}}]);
    for (pages, tools, left_out) in [
        (json!({"-": page("a", Some("1")), "1": {"tools": odd}}), 1, Some(3)),
        (json!({"-": page("a", Some("1")), "1": page("a", Some("1"))}), 1, None),
        (json!({"-": page("a", Some("1")), "1": page("b", Some("2")), "2": page("c", Some("1"))}), 3, None),
        (json!({"-": page("a", Some("")), "": page("b", None)}), 2, None),
        (json!({"-": page("a", Some(""))}), 1, None),
        (json!({"-": page("a", Some("")), "": 500}), 1, None),
    ] {
        for closes_streams in [false, true] {
            let server =
                Server::start(Behavior { pages: pages.clone(), closes_streams, ..Behavior::default() }).await;
            let body = server.register(&node, "o", Value::Null).await.body;
            assert_eq!(body["service"]["capabilities"].as_array().map(Vec::len), Some(tools), "{pages}: {body}");
            assert_eq!(body["service"]["metadata"]["mcp.tools_left_out"].as_u64(), left_out, "{pages}");
        }
    }
}

#[tokio::test]
async fn annotations_stay_without_the_schemas() {
    let hints = json!({"destructiveHint": true, "idempotentHint": false});
    let tool = json!({"name": "a", "inputSchema": {"enum": vec![1; 100_001]}, "annotations": hints});
    let server = Server::start(Behavior { pages: json!({"-": {"tools": [tool]}}), ..Behavior::default() }).await;
    let service = server.register(&start_node().await, "o", Value::Null).await.body["service"].take();
    let service: Instance = serde_json::from_value(service).expect("a service");
    assert_eq!(service.metadata["mcp.schemas_left_out"], 1);
    assert_eq!(service.annotations("a"), hints.as_object());
}

#[tokio::test]
async fn slow_server_has_the_callers_timeout() {
    let node = start_node().await;
    let register = async |slow, timeout_ms: u32| {
        let server = Server::start(Behavior { slow, ..offering("a") }).await;
        let request = node.request(Method::POST, "/api/sources").header("x-request-timeout-ms", timeout_ms);
        answer(request.json(&json!({"mcp": format!("{}/mcp/", server.url)}))).await.status
    };
    let list = ("tools/list", 6);
    let statuses =
        tokio::join!(register(list, 30_000), register(list, 4_000), register(("server/discover", 600), 30_000));
    assert_eq!(statuses, (201, 400, 201));
}

#[tokio::test]
async fn checks_share_one_session_whose_loss_is_no_failure() {
    let (node, server) = (start_node().await, Server::start(offering("a")).await);
    server.behavior.lock().pages["-"]["ttlMs"] = 600_000.into();
    assert_eq!(server.register(&node, "o", Value::Null).await.status, 201);
    until("seven checks", async || server.count("ping") >= 7).await;
    // One session registers, one is kept, and one shows that there is room beside it.
    assert_eq!(["initialize", "tools/list", "DELETE"].map(|method| server.count(method)), [3, 2, 2]);
    server.restart(&node, "o", "b").await;
    assert!(!node.get("/metrics").await.body.to_string().contains(r#"result=\"failed\"} 1"#));
    assert_eq!(node.delete("/api/services/o").await.status, 200);
    until("the session ends", async || server.behavior.lock().sessions.is_empty()).await;
}

#[tokio::test]
async fn stateless_server_keeps_no_session_and_gets_few_lists() {
    let (node, server) = (start_node().await, Server::start(Behavior { is_stateless: true, ..offering("a") }).await);
    assert_eq!(server.register(&node, "o", Value::Null).await.status, 201);
    until("checks list no tools", async || server.count("server/discover") > server.count("tools/list") + 2).await;
    assert!(server.behavior.lock().sessions.is_empty());
    server.restart(&node, "o", "b").await;
    assert_eq!(server.count("initialize"), 2, "for the registration and the first check");
}

#[tokio::test]
async fn odd_servers_are_neither_harmed_nor_read_at_each_check() {
    let node = start_node().await;
    let follow = async |id, mut behavior: Behavior, kept| {
        behavior.pages["-"]["ttlMs"] = 600_000.into();
        let server = Server::start(behavior).await;
        assert_eq!(server.register(&node, id, Value::Null).await.status, 201, "{id}");
        until(id, async || server.count("ping") >= 4).await;
        assert!(server.count("tools/list") <= 3 && !server.behavior.lock().fails, "{id}");
        assert_eq!(server.behavior.lock().sessions.len(), kept, "{id}");
        server.behavior.lock().is_gone = true;
        until_has(&node, id, "/status", "error").await;
    };
    tokio::join!(
        follow("fragile", Behavior { is_fragile: true, ..offering("a") }, 1),
        follow("single", Behavior { sessions_max: Some(1), ..offering("a") }, 0),
        follow("mute", Behavior { ignores_pings: true, ..offering("a") }, 1),
    );
}

#[tokio::test]
async fn p16_server_that_admits_no_new_client_is_not_offered() {
    let (node, server) = (start_node().await, Server::start(offering("a")).await);
    assert_eq!(server.register(&node, "o", Value::Null).await.status, 201);
    for pings in [5, 10, 15, 18] {
        until("more checks", async || server.count("ping") >= pings).await;
    }
    server.behavior.lock().sessions_max = Some(0);
    until_has(&node, "o", "/status", "error").await;
}

#[tokio::test]
async fn login_page_and_list_without_a_valid_tool_leave_the_entry_its_tools() {
    let node = start_node().await;
    let invalid = Behavior { pages: json!({"-": {"tools": [7]}}), ..Behavior::default() };
    for (id, later) in [("login", Behavior { needs_login: true, ..offering("a") }), ("invalid", invalid)] {
        let server = Server::start(offering("a")).await;
        assert_eq!(server.register(&node, id, Value::Null).await.status, 201);
        *server.behavior.lock() = later;
        until_has(&node, id, "/status", "degraded").await;
        until_has(&node, id, "/capabilities/0/capability_name", "a").await;
    }
}

#[tokio::test]
async fn p16_server_that_fails_every_request_is_not_offered() {
    let (node, server) = (start_node().await, Server::start(offering("a")).await);
    assert_eq!(server.register(&node, "o", Value::Null).await.status, 201);
    until("a check", async || server.count("ping") > 0).await;
    server.behavior.lock().fails = true;
    until_has(&node, "o", "/status", "error").await;
    assert_refused(&server.register(&node, "o", Value::Null).await, "JSON-RPC error -32603");
    server.behavior.lock().fails = false;
    until_has(&node, "o", "/status", "active").await;
}

#[tokio::test]
async fn local_cards_get_the_address_at_which_they_were_read() {
    let (node, mut agents) = (start_node().await, Vec::new());
    let card = |http: &str, grpc: &str| {
        json!({"name": "n", "url": http, "skills": [{"id": "a"}], "securitySchemes": {},
            "supportedInterfaces": [{"url": http}, {"url": grpc, "protocolBinding": "GRPC"}]})
    };
    for (host, prefix) in
        [("localhost", ""), ("localhost", ""), ("127.0.0.1", ""), ("0.0.0.0", "/team"), ("[::1]", "")]
    {
        let mut said = card(&format!("http://{host}:9/rpc"), &format!("{host}:7"));
        said["signatures"] = json!([]);
        let agent = Server::start(Behavior { card: said, authorization: Some("k"), ..Behavior::default() }).await;
        let address = format!("{}{prefix}", agent.url);
        let registered = node.post("/api/sources", &json!({"a2a": address, "headers": {"authorization": "k"}})).await;
        assert_eq!(registered.status, 201, "{registered:?}");
        let (id, url) = (registered.body["registration_id"].as_str().expect("an id").to_owned(), address + "/rpc");
        assert_eq!(
            node.get(&format!("/a2a/agents/{id}/.well-known/agent-card.json")).await.body,
            card(&url, "127.0.0.2:7")
        );
        agent.behavior.lock().card["skills"][0]["id"] = "b".into();
        agents.push((agent, id, url));
    }
    for (_, id, url) in &agents {
        until_has(&node, id, "/capabilities/0/capability_name", "b").await;
        assert_eq!(node.get(&format!("/api/services/{id}")).await.body["url"], *url);
    }
}

//! Agents that are registered by their address, and whose registrations the nodes keep current.

use std::sync::Arc;

use axum::Json;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use crate::agent::{Agent, Behavior};
use crate::auth::{ask, id_of, make_token, post, start_with_auth_and};
use crate::node::{Node, answer, until};

pub(crate) const SOURCES: &str = "/api/sources";
const PAGE_TOOLS: usize = 50;

/// Serves a card, and MCP at `/mcp`.
#[derive(Default)]
pub(crate) struct Content {
    card_path: String,
    pub(crate) card: Value,
    pub(crate) tools: Vec<Value>,
    /// The answer to every request, as a proxy gives it.
    failure: Option<StatusCode>,
    methods: Vec<String>,
    /// The pages by cursor. A reader's pages belong together, even if another reader reverses the tools meanwhile.
    pages: Vec<Value>,
}

impl Content {
    fn answer(&mut self, path: &str, body: &str) -> Response {
        let request: Value = serde_json::from_str(body).unwrap_or_default();
        let method = request["method"].as_str().unwrap_or("GET");
        self.methods.push(method.to_owned());
        let result = match (self.failure, path, method) {
            (Some(status), ..) => return status.into_response(),
            _ if path == self.card_path => return Json(&self.card).into_response(),
            (_, "/mcp", "initialize") => {
                self.tools.reverse();
                json!({"protocolVersion": "2025-06-18", "capabilities": {"tools": {}},
                    "serverInfo": {"name": "Back Office", "version": "2.0.0"}})
            }
            (_, "/mcp", "tools/list") => match request["params"]["cursor"].as_str() {
                Some(cursor) => self.pages[cursor.parse::<usize>().expect("a cursor")].clone(),
                None => {
                    let mut next = None;
                    for tools in self.tools.chunks(PAGE_TOOLS).skip(1).rev() {
                        self.pages.push(json!({"tools": tools, "nextCursor": next}));
                        next = Some((self.pages.len() - 1).to_string());
                    }
                    json!({"tools": self.tools[..self.tools.len().min(PAGE_TOOLS)], "nextCursor": next})
                }
            },
            (_, "/mcp", _) => return StatusCode::ACCEPTED.into_response(),
            _ => return StatusCode::NOT_FOUND.into_response(),
        };
        Json(json!({"jsonrpc": "2.0", "id": request["id"], "result": result})).into_response()
    }
}

pub(crate) struct Site {
    pub(crate) url: String,
    pub(crate) content: Arc<Mutex<Content>>,
    _serving: AbortOnDropHandle<std::io::Result<()>>,
}

impl Site {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let content = Arc::<Mutex<Content>>::default();
        let served = content.clone();
        let handler = move |uri: Uri, body: String| async move { served.lock().answer(uri.path(), &body) };
        let serving = tokio::spawn(axum::serve(listener, axum::Router::new().fallback(handler)).into_future());
        Self { url, content, _serving: AbortOnDropHandle::new(serving) }
    }

    pub(crate) fn at(&self, path: &str) -> String {
        format!("{}{path}", self.url)
    }

    pub(crate) fn set_card(&self, name: &str, skill: &str) {
        let mut content = self.content.lock();
        content.card = json!({"name": name, "url": self.at("/rpc"), "skills": [{"id": skill}]});
        content.card_path = "/.well-known/agent.json".to_owned();
    }

    /// A read has ended when the next one begins.
    async fn until_read_again(&self) {
        let count = || self.content.lock().methods.iter().filter(|method| *method == "initialize").count();
        let before = count();
        until("the node reads again", async || count() >= before + 2).await;
    }
}

/// With this TTL, the node reads each second.
pub(crate) fn settings() -> Settings {
    let check_allow = Some(vec!["127.0.0.1/32".parse().expect("a network")]);
    Settings { check_allow, ttl_ms_max: Some(3_000), ..Node::founder() }
}

pub(crate) fn tool(name: &str, schema_bytes: usize) -> Value {
    json!({"name": name, "title": "Title", "description": "Does it", "annotations": {"readOnlyHint": true},
        "inputSchema": {"type": "object", "description": "x".repeat(schema_bytes)}})
}

pub(crate) async fn until_has(node: &Node, id: &str, pointer: &str, value: &str) {
    let path = format!("/api/services/{id}");
    let holds = async || node.get(&path).await.body.pointer(pointer).is_some_and(|found| found == value);
    until(&format!("{pointer} is {value}"), holds).await;
}

#[tokio::test]
async fn large_server_is_followed_without_needless_revisions() {
    let (node, site) = (Node::start_with(settings()).await, Site::start().await);
    site.content.lock().tools = (0..120).map(|n| tool(&format!("t{n:03}"), 1_000)).collect();
    let request = json!({"mcp": site.at("/mcp"), "id": "o", "tags": ["eu"], "metadata": {"team": "a"}, "weight": 3});
    let registered = node.post(SOURCES, &request).await;
    let service = &registered.body["service"];
    assert_eq!((registered.status, &service["name"]), (201, &json!("Back-Office")), "{registered:?}");
    let last = json!({"capability_name": "t119", "description": "Title — Does it",
        "input_schema": tool("", 1_000)["inputSchema"], "performance_metrics": {"annotations": {"readOnlyHint": true}}});
    assert_eq!(service["capabilities"][119], last);
    assert_eq!(node.get("/v0.1/servers").await.body["servers"][0]["server"]["title"], "Back Office");

    // Each registration with other content gets another lease.
    site.until_read_again().await;
    assert_eq!(node.post(SOURCES, &request).await.body["lease"]["id"], registered.body["lease"]["id"]);
    site.content.lock().tools.push(tool("u", 1));
    until_has(&node, "o", "/capabilities/120/capability_name", "u").await;
    let changed = node.get("/api/services/o").await.body;
    for member in ["tags", "metadata", "weight", "visibility", "reap_after_ms"] {
        assert_eq!(changed[member], service[member], "{member}");
    }
    let methods = site.content.lock().methods.clone();
    let allowed = ["server/discover", "ping", "initialize", "notifications/initialized", "tools/list"];
    assert!(methods.iter().all(|method| allowed.contains(&method.as_str())), "{methods:?}");
}

#[tokio::test]
async fn p11_tools_beyond_the_limits_are_counted_or_refused() {
    let node = Node::start_with(Settings { capabilities_max: Some(2), ..settings() }).await;
    let site = Site::start().await;
    let request = json!({"mcp": site.at("/mcp")});
    site.content.lock().tools = vec![tool("a", 600_000), tool("b", 1), tool("c", 1), tool("", 1)];
    let service = node.post(SOURCES, &request).await.body["service"].take();
    assert_eq!([&service["metadata"]["mcp.tools_left_out"], &service["metadata"]["mcp.schemas_left_out"]], [2, 1]);
    assert_eq!([0, 1].map(|n| service["capabilities"][n]["input_schema"].is_object()), [false, true]);
    site.content.lock().tools = vec![tool("a", 3 << 20)];
    let refused = node.post(SOURCES, &request).await;
    assert_eq!(refused.body["errors"][0]["message"], "leads to no MCP server: the document is too large");
}

#[tokio::test]
async fn agent_that_the_client_has_read_needs_no_route_from_the_node() {
    let node = Node::start().await;
    let own = json!({"id": "o", "name": "office", "url": "http://10.0.0.9:80/mcp", "capabilities": ["own"], "status": "error"});
    let server =
        json!({"transport": "sse", "name": "Other", "version": "2", "tools": [tool("t", 100_000).to_string()]});
    let service = node.post(SOURCES, &json!({"registration": own, "mcp": server})).await.body["service"].take();
    assert_eq!(["name", "version", "status"].map(|member| &service[member]), ["office", "2", "error"]);
    assert_eq!([&service["capabilities"][0]["capability_name"], &service["capabilities"][1]], ["t", "own"]);
    let large = json!({"name": "a", "url": "http://a", "metadata": {"a": "x".repeat(70_000)}});
    for (request, part) in [
        (json!({"registration": own}), "required"),
        (json!({"registration": own, "mcp": {}}), "transport"),
        (json!({"registration": own, "a2a": "{}"}), "name"),
        (json!({"registration": large, "mcp": server}), "at most 65536 bytes"),
    ] {
        let refused = node.post(SOURCES, &request).await;
        assert!(refused.status == 400 && refused.body["detail"].to_string().contains(part), "{refused:?}");
    }
}

#[tokio::test]
async fn faulty_addresses_are_refused_without_reaching_others() {
    let (node, closed, site) = (Node::start_with(settings()).await, Node::start().await, Site::start().await);
    let redirecting = Agent::start(Behavior::Redirect(site.at("/mcp"))).await;
    for (node, request, part) in [
        (&closed, json!({"mcp": site.at("/mcp")}), "check_allow"),
        (&node, json!({"mcp": redirecting.url()}), "follow no redirect"),
        (&node, json!({"mcp": "server.py"}), "mcp must be an http://"),
        (&node, json!({"mcp": site.url, "a2a": site.url}), "not both"),
        (&node, json!({"a2a": site.url, "capabilities": []}), "capabilities"),
        (&node, json!({"a2a": site.url, "metadata": {"a": "x".repeat(3_000)}}), "2048 bytes"),
    ] {
        let refused = node.post(SOURCES, &request).await;
        assert!(refused.status == 400 && refused.body["detail"].to_string().contains(part), "{refused:?}");
    }
    assert!(site.content.lock().methods.is_empty());
}

#[tokio::test]
async fn p16_published_server_is_hidden_behind_a_failing_proxy_and_can_be_deleted_then() {
    let (node, site) = (Node::start_with(settings()).await, Site::start().await);
    let fail = |status| site.content.lock().failure = status;
    site.content.lock().tools = vec![tool("refund", 1)];
    fail(Some(StatusCode::UNAUTHORIZED));
    let remotes =
        json!([{"type": "streamable-http", "url": site.at("/mcp")}, {"type": "sse", "url": site.at("/sse")}]);
    let document = json!({"name": "com.example/office", "description": "Office", "version": "1", "remotes": remotes});
    let published = node.post("/v0.1/publish?reap_after_ms=600000", &document).await.body;
    let live = &published["_meta"]["rollcall/live"];
    assert_eq!(published["server"], document);
    assert!(live["warning"].to_string().contains("HTTP code 401; to give the nodes credentials"), "{live}");
    let id = live["instances"][0]["id"].as_str().expect("an id");
    let (native, version) = (format!("/api/services/{id}"), "/v0.1/servers/com.example%2Foffice/versions/1");
    assert_eq!(node.get(&native).await.body["reap_after_ms"], 600_000);
    let unescaped = node.get(&version.replace("%2F", "/")).await;
    assert!(unescaped.status == 404 && unescaped.body["error"].to_string().contains("%2F"), "{unescaped:?}");

    fail(None);
    until_has(&node, id, "/capabilities/0/capability_name", "refund").await;
    fail(Some(StatusCode::BAD_GATEWAY));
    until_has(&node, id, "/status", "error").await;
    assert_eq!(node.get(version).await.status, 404);
    assert_eq!(node.post("/v0.1/publish", &document).await.status, 200);
    assert_eq!(node.get(&native).await.body["capabilities"][0]["capability_name"], "refund");
    until_has(&node, id, "/status", "error").await;
    assert_eq!((node.delete(version).await.status, node.get(&native).await.status), (200, 404));
}

#[tokio::test]
async fn one_card_url_is_one_agent_that_follows_its_card() {
    let (node, site) = (Node::start_with(settings()).await, Site::start().await);
    let register = async |path: &str| node.post("/a2a/agents", &json!({"card_url": site.at(path)})).await;
    site.set_card("Packer", "pack");
    let first = register("").await;
    let id = first.body["registration_id"].as_str().expect("an id");
    site.set_card("Packer", "ship");
    until_has(&node, id, "/capabilities/0/capability_name", "ship").await;
    site.set_card("Shipper", "ship");
    for path in ["/", "/rpc", "/.well-known/agent-card.json"] {
        let again = register(path).await.body;
        assert_eq!([&again["registration_id"], &again["service"]["name"]], [id, "Shipper"], "{path}: {again}");
    }
    assert_eq!(register("/a2a/sub").await.code(), "card_not_fetched", "the host's card is another agent's");
    site.content.lock().card_path = "/a2a/sub/.well-known/agent-card.json".to_owned();
    assert_eq!(register("/a2a/sub").await.status, 201);

    let own = node.post(&format!("/a2a/agents?id={id}"), &json!({"name": "Own", "url": site.url})).await;
    assert!(first.body["service"]["checks"].is_array() && own.body["service"]["checks"].is_null(), "{own:?}");
}

#[tokio::test]
async fn changes_need_the_rights_and_the_quota_of_the_registrant() {
    let ((node, admin), site) = (start_with_auth_and(settings()).await, Site::start().await);
    let token = make_token(&node, &admin, json!({"role": "agent", "services": ["web"], "capabilities": ["*"]})).await;
    let other = make_token(&node, &admin, json!({"role": "agent", "tenant": "default"})).await;
    let shown = async || ask(&node, &admin, Method::GET, "/api/services/a").await.body;
    let refused = async |cause: &str, name: &str| {
        until(cause, async || shown().await["checks"][0]["output"].to_string().contains(cause)).await;
        assert_eq!(shown().await["name"], name);
    };
    site.set_card("web-1", "a");
    assert_eq!(post(&node, &token, SOURCES, &json!({"a2a": site.url, "id": "a"})).await.status, 201);
    site.set_card("payments", "a");
    refused("may not register", "web-1").await;
    site.set_card("web-2", "a");
    until("the name changes", async || shown().await["name"] == "web-2").await;
    assert_eq!(ask(&node, &other, Method::DELETE, "/api/services/a").await.status, 403);

    let quota = node.request(Method::PUT, "/api/quota").bearer_auth(&admin).json(&json!({"bytes": 1}));
    assert_eq!(answer(quota).await.status, 200);
    site.set_card("web-3", "longer");
    refused("quota", "web-2").await;
    assert_eq!(ask(&node, &admin, Method::DELETE, &format!("/api/tokens/{}", id_of(&token))).await.status, 200);
    site.set_card("web-4", "a");
    refused("may not register", "web-2").await;
}

#[tokio::test]
async fn read_in_progress_does_not_bring_back_a_deregistered_server() {
    let node = Node::start_with(settings()).await;
    let (site, witness) = (Site::start().await, Site::start().await);
    for (id, site) in [("gone", &site), ("witness", &witness)] {
        assert_eq!(node.post(SOURCES, &json!({"mcp": site.at("/mcp"), "id": id})).await.status, 201);
    }
    // So many pages keep the node reading.
    site.content.lock().tools = (0..40 * PAGE_TOOLS).map(|n| tool(&n.to_string(), 1)).collect();
    let requests = site.content.lock().methods.len();
    until("a read begins", async || site.content.lock().methods.len() > requests).await;
    assert_eq!(node.delete("/api/services/gone").await.status, 200);
    witness.until_read_again().await;
    assert_eq!(node.get("/api/services/gone").await.status, 404);
}

#[tokio::test]
async fn usual_first_attempts_work_or_warn() {
    let node = Node::start().await;
    let server = json!({"id": "a", "name": "a", "url": "http://a", "capabilities": [tool("refund", 1)]});
    assert_eq!(node.post("/ns/blue/api/services/register", &server).await.status, 201);
    let shown = node.get("/ns/blue/api/services/a").await.body;
    assert_eq!(shown["capabilities"][0]["input_schema"], tool("", 1)["inputSchema"]);
    for (url, warns) in [("http://0.0.0.0:9/", true), ("grpc://[::]:9", true), ("http://a", false)] {
        let registered = node.post("/a2a/agents", &json!({"name": "n", "url": url})).await;
        assert_eq!((registered.status, registered.body["warning"].is_string()), (201, warns), "{url}");
    }
}

//! A registration reaches only the readers that it names, and its secrets reach none.

use reqwest::Method;
use rollcall_server::Settings;
use rollcall_signature::SigningKey;
use serde_json::{Value, json};

use crate::eureka;
use crate::federation::{add_peer, until_found, web};
use crate::node::{Answer, Node, answer, until};
use crate::round_trip::serve_card;
use crate::signatures::{removal, signed};
use crate::sources::{self, SOURCES, Site};

const REGISTER: &str = "/api/services/register";
const SECRET: &str = "hunter2";

/// A registration in each protocol. `url` is in a field that the protocol has for a URL.
fn registrations(url: &str) -> [(Method, &'static str, Value); 8] {
    let card = |name: &str| json!({"name": name, "description": "d", "url": url});
    let own = |name: &str| json!({"name": name, "url": url});
    let tools = json!({"transport": "sse", "tools": []});
    let remotes = json!([{"type": "sse", "url": "http://127.0.0.1:9"}, {"type": "sse", "url": url}]);
    let server = json!({"name": "com.example/published", "description": "d", "version": "1.0.0", "remotes": remotes});
    [
        (Method::POST, REGISTER, own("native")),
        (Method::POST, "/api/sources", json!({"registration": own("tools"), "mcp": tools})),
        (Method::POST, "/api/sources", json!({"registration": own("card"), "a2a": card("card").to_string()})),
        (Method::POST, "/a2a/agents", card("a2a")),
        (Method::POST, "/agents", card("protolink")),
        (Method::POST, "/v0.1/publish", server),
        (Method::PUT, "/v1/agent/service/register", json!({"Name": "consul", "Port": 80, "Meta": {"db": url}})),
        (Method::POST, "/eureka/apps/EUREKA", eureka::instance("EUREKA", "e", json!({"homePageUrl": url}))),
    ]
}

fn checking_loopback() -> Settings {
    Settings { check_allow: Some(vec!["127.0.0.1/32".parse().expect("a network")]), ..Node::founder() }
}

fn assert_refused_without_echo(refused: &Answer) {
    let text = refused.body.to_string();
    assert!(refused.status == 400 && text.contains("every reader") && !text.contains(SECRET), "{refused:?}");
}

#[tokio::test]
async fn instance_without_a_visibility_stays_in_its_cluster() {
    let (east, west) = (Node::start_with(checking_loopback()).await, Node::start().await);
    let (agent_url, _serving) = serve_card().await;
    let by_address = [
        (Method::POST, "/api/sources", json!({"id": "by-address", "a2a": agent_url})),
        (Method::POST, "/a2a/agents?id=by-card-url", json!({"card_url": agent_url})),
    ];
    for (method, path, body) in registrations("http://127.0.0.1:9").into_iter().chain(by_address) {
        let registered = answer(east.request(method, path).json(&body)).await;
        assert!(registered.status < 300, "{path}: {registered:?}");
    }
    let internal = east.get("/api/services?visibility=internal&status=active,degraded,error").await.body;
    assert_eq!(internal["total_count"], 10, "{internal}");
    let manifest = east.get("/.well-known/ard.json").await.body;
    assert_eq!(manifest["entries"].as_array().map(Vec::len), Some(2), "only the pointers: {manifest}");

    east.register(web("offered", "public")).await;
    assert_eq!(add_peer(&east, "west", &west, json!({})).await.status, 201);
    assert_eq!(add_peer(&west, "east", &east, json!({})).await.status, 201);
    until_found(&west, &[("offered", Some("east"))]).await;
}

#[tokio::test]
async fn secret_in_a_url_is_refused_in_every_protocol() {
    let node = Node::start_with(checking_loopback()).await;
    for url in [format!("http://app:{SECRET}@127.0.0.1:9/x"), format!("http://127.0.0.1:9/x?api_key={SECRET}")] {
        for (method, path, body) in registrations(&url) {
            assert_refused_without_echo(&answer(node.request(method, path).json(&body)).await);
        }
        for (member, value, field) in [
            ("id", json!(url), "id"),
            ("tags", json!(["a", url]), "tags[1]"),
            ("endpoints", json!([{"path": format!("/mcp?api_key={SECRET}"), "method": "GET"}]), "endpoints.path"),
            ("endpoints", json!([{"path": url, "method": "GET"}]), "endpoints.path"),
            ("auth", json!({"type": "oauth", "token": "t", "auth_endpoint": url}), "auth.auth_endpoint"),
            ("metadata", json!({"db": {"replicas": [url]}}), "metadata.db.replicas"),
        ] {
            let refused = node.register(json!({"name": "web", "url": "http://a", member: value})).await;
            assert_refused_without_echo(&refused);
            assert_eq!(refused.faults(), [field]);
        }
    }
    let with_key = format!("http://127.0.0.1:9/?key={SECRET}");
    for (path, member) in [("/api/sources", "mcp"), ("/api/sources", "a2a"), ("/a2a/agents", "card_url")] {
        let refused = node.post(path, &json!({ member: with_key })).await;
        assert_refused_without_echo(&refused);
        assert!(refused.body["detail"].to_string().contains("`headers`"), "{refused:?}");
    }
    assert_eq!(node.get("/api/changes").await.body["changes"], json!([]));

    // The URL in the description of a tool is an example.
    let tool = json!({"name": "connect", "description": "As in postgres://user:password@host", "inputSchema": {}});
    assert_eq!(node.register(json!({"name": "db", "url": "ssh://git@a", "capabilities": [tool]})).await.status, 201);
}

#[tokio::test]
async fn token_and_reported_password_are_accepted_and_reach_no_client() {
    let node = Node::start().await;
    let auth = json!({"type": "api_key", "token": SECRET});
    let key = SigningKey::generate();
    let body = json!({"id": "a", "name": "a", "url": "http://a", "owner": "ann", "auth": auth});
    let body = signed(body, &key);
    let registered = node.register(body.clone()).await;
    assert_eq!((registered.status, &registered.body["service"]["auth"]), (201, &json!({"type": "api_key"})));
    assert_eq!(node.register(body).await.body["lease"]["id"], registered.body["lease"]["id"]);
    let reported = format!("redis://:{SECRET}@db");
    assert_eq!(node.post("/api/services/a/heartbeat", &json!({"metadata": {"db": reported}})).await.status, 200);

    assert_eq!(node.get("/api/services/a/signature").await.status, 403);
    for path in ["/api/services/a", "/api/services", "/api/services/pick", "/api/changes", "/v1/health/service/a"] {
        let shown = node.get(path).await.body.to_string();
        assert!(shown.contains("redis://db") && !shown.contains(SECRET), "{path}: {shown}");
    }
    let removed = answer(node.request(Method::DELETE, "/api/services/a").json(&removal(&registered, &key))).await;
    assert_eq!(removed.status, 200, "{removed:?}");
}

#[tokio::test]
async fn key_in_the_path_of_a_check_is_accepted_and_hidden() {
    let (node, (url, _serving)) = (Node::start_with(checking_loopback()).await, serve_card().await);
    let check = json!({"path": format!("/health?token={SECRET}")});
    let registered = node.register(json!({"id": "a", "name": "a", "url": url, "health_check": check})).await;
    assert_eq!((registered.status, &registered.body["service"]["health_check"]["path"]), (201, &json!("/health")));
    assert!(!node.get("/api/services/a").await.body.to_string().contains(SECRET));
}

#[tokio::test]
async fn followed_card_cannot_gain_a_secret() {
    let (node, site) = (Node::start_with(sources::settings()).await, Site::start().await);
    site.set_card("web", "a");
    assert_eq!(node.post(SOURCES, &json!({"a2a": site.url, "id": "a"})).await.status, 201);
    site.content.lock().card["url"] = site.at(&format!("/new?api_key={SECRET}")).into();
    let shown = async || node.get("/api/services/a").await.body;
    until("the change is refused", async || {
        shown().await["checks"][0]["output"].to_string().contains("may not register")
    })
    .await;
    assert_eq!(shown().await["url"], site.at("/rpc"));
}

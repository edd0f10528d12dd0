//! Clients of the MCP registry API: those that look for servers, mirrors, and publishers.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::auth::{make_token, start_with_auth};
use crate::node::{Answer, Node, answer};

const OFFICIAL: &str = "io.modelcontextprotocol.registry/official";

/// Registers an instance of an MCP server natively.
async fn register(node: &Node, id: &str, name: &str, version: &str, more: Value) {
    let mut body = json!({"id": id, "name": name, "type": "tool", "version": version, "ttl_ms": 600_000,
        "url": format!("http://{id}:8000/mcp"),
        "metadata": {"mcp.transport": "streamable-http", "description": "Weather for any city"}});
    body.as_object_mut().expect("members").extend(more.as_object().expect("members").clone());
    let registered = node.register(body).await;
    assert!(matches!(registered.status, 200 | 201), "{registered:?}");
}

async fn list(node: &Node, query: &str) -> Value {
    let listed = node.get(&format!("/v0.1/servers?{query}")).await;
    assert_eq!(listed.status, 200, "{query}: {listed:?}");
    let count = listed.body["servers"].as_array().expect("a list").len();
    assert_eq!(listed.body["metadata"]["count"], count);
    listed.body
}

/// Name, version and status of each server.
fn servers(list: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    let entries = list["servers"].as_array().expect("a list").iter();
    let shown = entries.map(|entry| {
        let (server, official) = (&entry["server"], &entry["_meta"][OFFICIAL]);
        [text(&server["name"]), text(&server["version"]), text(&official["status"])].join(" ")
    });
    shown.collect()
}

fn updated(entry: &Value) -> &str {
    entry["_meta"][OFFICIAL]["updatedAt"].as_str().expect("a time")
}

fn urls(entry: &Value) -> Vec<&str> {
    let remotes = entry["server"]["remotes"].as_array().expect("remotes").iter();
    remotes.map(|remote| remote["url"].as_str().expect("a URL")).collect()
}

/// Changes the server `clock` until its time is later than that of all servers. Returns this time.
async fn later(node: &Node) -> String {
    let before = list(node, "limit=100&include_deleted=true").await;
    let before =
        before["servers"].as_array().expect("a list").iter().map(updated).max().unwrap_or_default().to_owned();
    for n in 0.. {
        register(node, "clock", "clock", "1.0.0", json!({"url": format!("http://clock/{n}")})).await;
        let now = updated(&list(node, "search=clock").await["servers"][0]).to_owned();
        if now > before {
            return now;
        }
    }
    unreachable!("time passes")
}

#[tokio::test]
async fn server_has_its_instances_as_remotes() {
    let node = Node::start().await;
    register(&node, "weather-1", "com.example/weather", "1.4.0", json!({})).await;
    register(&node, "weather-2", "com.example/weather", "1.4.0", json!({})).await;
    node.register(json!({"id": "web", "name": "web", "url": "http://web"})).await;
    // The best instance comes first.
    node.post("/api/services/weather-1/heartbeat", &json!({"status": "degraded"})).await;
    let listed = list(&node, "search=WEATHER").await;
    assert_eq!(listed["metadata"], json!({"count": 1}));
    let entry = &listed["servers"][0];
    let server = json!({
        "name": "com.example/weather", "title": "com.example/weather", "description": "Weather for any city",
        "version": "1.4.0",
        "remotes": [{"type": "streamable-http", "url": "http://weather-2:8000/mcp"},
            {"type": "streamable-http", "url": "http://weather-1:8000/mcp"}],
    });
    assert_eq!(entry["server"], server);
    let official = entry["_meta"][OFFICIAL].as_object().expect("members");
    assert_eq!((&official["status"], &official["isLatest"]), (&json!("active"), &json!(true)));
    let members: Vec<_> = official.keys().map(String::as_str).collect();
    assert_eq!(members, ["status", "publishedAt", "updatedAt", "statusChangedAt", "isLatest"]);
    let live = &entry["_meta"]["rollcall/live"]["instances"];
    assert_eq!((&live[0]["id"], &live[1]["status"]), (&json!("weather-2"), &json!("degraded")));
    assert!(live[0]["expires_in_ms"].as_u64().is_some_and(|ms| ms <= 600_000), "{live}");

    // All paths show the same server.
    for base in ["/v0.1", "/v0", "/ns/default/v0.1"] {
        for version in ["1.4.0", "latest"] {
            let one = node.get(&format!("{base}/servers/com.example%2Fweather/versions/{version}")).await;
            assert_eq!((one.status, &one.body["server"]), (200, &server), "{base} {version}");
        }
    }
    let missing = node.get("/v0.1/servers/com.example%2Fweather/versions/2.0.0").await;
    assert_eq!((missing.status, missing.body), (404, json!({"error": "Server not found"})));
    assert_eq!(node.get("/ns/other/v0.1/servers").await.body["servers"], json!([]));
}

#[tokio::test]
async fn plain_name_gets_the_namespace_of_the_registry() {
    let settings = Settings { ard_publisher: Some("agents.example.com".to_owned()), ..Node::founder() };
    let node = Node::start_with(settings).await;
    for (id, name) in [("a", "ocr"), ("b", "my service"), ("c", "com.example.agents/ocr")] {
        register(&node, id, name, "1.0.0+1", json!({})).await;
    }
    // Clients could not read a page with one of these.
    register(&node, "d", "d", "1.0.0", json!({"url": "urn:x"})).await;
    register(&node, "e", "e", &"1".repeat(256), json!({})).await;
    assert_eq!(servers(&list(&node, "").await), ["com.example.agents/ocr 1.0.0+1 active"]);
    let one = node.get("/v0.1/servers/com.example.agents%2Focr/versions/1.0.0%2B1").await;
    assert_eq!((one.status, urls(&one.body)), (200, vec!["http://a:8000/mcp"]));
}

#[tokio::test]
async fn latest_version_is_the_highest() {
    let node = Node::start().await;
    for version in ["1.10.0", "1.9.0", "nightly"] {
        register(&node, version, "com.example/a", version, json!({})).await;
    }
    let versions = node.get("/v0.1/servers/com.example%2Fa/versions").await.body;
    let sorted = ["1.10.0", "1.9.0", "nightly"].map(|version| format!("com.example/a {version} active"));
    assert_eq!(servers(&versions), sorted);
    let latest: Vec<_> = versions["servers"].as_array().expect("a list").iter().collect();
    assert_eq!(
        latest.iter().map(|entry| &entry["_meta"][OFFICIAL]["isLatest"]).collect::<Vec<_>>(),
        [true, false, false]
    );
    assert_eq!(servers(&list(&node, "version=latest").await), sorted[..1]);
    assert_eq!(servers(&list(&node, "version=1.9.0&unknown=1").await), sorted[1..2]);
    assert_eq!(node.get("/v0.1/servers/com.example%2Fb/versions").await.status, 404);
}

#[tokio::test]
async fn all_pages_show_the_registry_as_at_the_first() {
    let node = Node::start().await;
    for id in ["a", "b", "c", "d", "e"] {
        register(&node, id, id, "1.0.0", json!({})).await;
    }
    let (mut listed, mut query) = (Vec::new(), "limit=2".to_owned());
    loop {
        let page = list(&node, &query).await;
        listed.extend(servers(&page));
        let Some(cursor) = page["metadata"].get("nextCursor") else { break };
        query = format!("limit=2&cursor={}", cursor.as_str().expect("a text"));
        // Neither is on a later page.
        node.delete("/api/services/e").await;
        register(&node, "cc", "cc", "1.0.0", json!({})).await;
    }
    assert_eq!(listed, ["a", "b", "c", "d", "e"].map(|name| format!("localhost.rollcall/{name} 1.0.0 active")));
    assert!(!servers(&list(&node, "").await).concat().contains("/e "));
    for query in ["cursor=x", "limit=0", "updated_since=2026-01-31T12:00:00", "include_deleted=maybe"] {
        let refused = node.get(&format!("/v0.1/servers?{query}")).await;
        let name = query.split('=').next().expect("a name");
        let error = refused.body["error"].as_str().expect("an error");
        assert!(refused.status == 400 && error.starts_with(name), "{refused:?}");
    }
}

#[tokio::test]
async fn mirror_learns_what_changed_and_what_is_gone() {
    let node = Node::start().await;
    for (id, name) in [("a-1", "a"), ("a-2", "a"), ("b-1", "b"), ("c-1", "c")] {
        register(&node, id, name, "1.0.0", json!({})).await;
    }
    let since = later(&node).await;
    let changed = async |since: &str| list(&node, &format!("updated_since={since}")).await;
    let unchanged = "localhost.rollcall/clock 1.0.0 active";
    assert_eq!(servers(&changed(&since).await), [unchanged]);

    node.delete("/api/services/a-1").await;
    node.delete("/api/services/b-1").await;
    // An instance in maintenance takes no requests, so the list treats it as gone.
    node.post("/api/services/c-1/heartbeat", &json!({"status": "maintenance"})).await;
    let found = changed(&since).await;
    let [a, b, c] =
        ["a 1.0.0 active", "b 1.0.0 deleted", "c 1.0.0 deleted"].map(|server| format!("localhost.rollcall/{server}"));
    assert_eq!(servers(&found), [&*a, &*b, &*c, unchanged]);
    let [a, b] = [0, 1].map(|at| &found["servers"][at]);
    assert!(updated(a) >= &*since && updated(b) >= &*since, "{found}");
    assert_eq!((urls(a), urls(b)), (vec!["http://a-2:8000/mcp"], vec!["http://b-1:8000/mcp"]));
    assert_eq!(b["_meta"][OFFICIAL]["statusChangedAt"], b["_meta"][OFFICIAL]["updatedAt"]);
    assert_eq!(updated(&list(&node, "search=/a").await["servers"][0]), updated(a), "both lists name the same time");

    // Without a time, only those that run are listed, unless the client asks for the others.
    assert_eq!(servers(&list(&node, "").await).len(), 2);
    assert_eq!(servers(&list(&node, "include_deleted=true").await).len(), 4);
    let one = "/v0.1/servers/localhost.rollcall%2Fb/versions/1.0.0";
    assert_eq!(node.get(one).await.status, 404);
    assert_eq!(&node.get(&format!("{one}?include_deleted=true")).await.body["server"], &b["server"]);

    // A server that comes back is active again.
    let since = later(&node).await;
    register(&node, "b-2", "b", "1.0.0", json!({})).await;
    assert_eq!(servers(&changed(&since).await), ["localhost.rollcall/b 1.0.0 active", unchanged]);
}

#[tokio::test]
async fn list_is_never_shorter_because_the_history_ended() {
    let node = Node::start_with(Settings { history_changes_max: Some(4), ..Node::founder() }).await;
    register(&node, "a", "a", "1.0.0", json!({})).await;
    let registered = updated(&list(&node, "").await["servers"][0]).to_owned();
    for n in 0..8 {
        node.register(json!({"id": "web", "name": "web", "url": format!("http://web/{n}")})).await;
    }
    let outdated = node.get(&format!("/v0.1/servers?updated_since={registered}")).await;
    assert_eq!(outdated.status, 410, "{outdated:?}");
    assert!(outdated.body["error"].as_str().is_some_and(|error| error.contains("list all servers again")));
    // The new list has a time from which the mirror can go on, unless all changes were in the same millisecond.
    let (since, n) = (Mutex::default(), AtomicU32::new(8));
    node.until("the node knows all changes since the list", async || {
        let url = format!("http://web/{}", n.fetch_add(1, Relaxed));
        node.register(json!({"id": "web", "name": "web", "url": url})).await;
        let updated = updated(&list(&node, "").await["servers"][0]).to_owned();
        let found = node.get(&format!("/v0.1/servers?updated_since={updated}")).await;
        *since.lock().expect("no panic") = updated;
        found.status == 200
    })
    .await;
    let since: String = since.into_inner().expect("no panic");
    node.delete("/api/services/a").await;
    let changed = list(&node, &format!("updated_since={since}")).await;
    assert_eq!(servers(&changed), ["localhost.rollcall/a 1.0.0 deleted"]);
}

/// A `server.json` whose server runs on this machine.
fn document(port: u16) -> Value {
    json!({"$schema": "https://static.modelcontextprotocol.io/schemas/2025-12-11/server.schema.json",
        "name": "com.example/Weather", "description": "Forecasts", "version": "1.0.0",
        "repository": {"url": "https://example.com/weather", "source": "github"},
        "remotes": [{"type": "sse", "url": format!("http://127.0.0.1:{port}/sse"), "headers": [{"name": "X-Key"}]}],
        "_meta": {"com.example": {"category": "weather"}}})
}

#[tokio::test]
async fn published_server_is_registered_while_it_answers() {
    let allowed = vec!["127.0.0.0/8".parse().expect("a network")];
    let node = Node::start_with(Settings { check_allow: Some(allowed), ..Node::founder() }).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("an address").port();
    let publish = async |body: &Value| node.post("/v0.1/publish", body).await;
    let published = publish(&document(port)).await;
    assert_eq!((published.status, &published.body["server"]), (200, &document(port)), "{published:?}");
    let instances = published.body["_meta"]["rollcall/live"]["instances"].clone();
    let id = instances[0]["id"].as_str().expect("an id");
    assert!(id.starts_with("weather-"), "{id}");
    let native = node.get(&format!("/api/services/{id}")).await.body;
    for (member, wanted) in [
        ("name", json!("com.example/Weather")),
        ("type", json!("tool")),
        ("visibility", json!("internal")),
        ("ttl_ms", json!(30_000)),
        ("health_check", json!({"type": "tcp", "renews": true})),
        ("metadata", json!({"description": "Forecasts", "mcp.transport": "sse"})),
    ] {
        assert_eq!(native[member], wanted, "{member}: {native}");
    }
    // The nodes renew the lease.
    node.until("the server is checked", async || {
        node.get(&format!("/api/services/{id}")).await.body["check"]["latest"]["result"] == "healthy"
    })
    .await;

    // The same document is a renewal, and one with another URL is another instance.
    publish(&document(port)).await;
    assert_eq!(node.get(&format!("/api/services/{id}")).await.body["lease"]["id"], native["lease"]["id"]);
    let other = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let both = publish(&document(other.local_addr().expect("an address").port())).await;
    assert_eq!(urls(&both.body).len(), 2, "{both:?}");

    let version = "/v0.1/servers/com.example%2FWeather/versions/1.0.0";
    let deleted = node.delete(version).await;
    assert_eq!((deleted.status, &deleted.body["_meta"][OFFICIAL]["status"]), (200, &json!("deleted")));
    assert_eq!(deleted.body["server"]["name"], "com.example/Weather");
    assert_eq!((node.get(version).await.status, node.delete(version).await.status), (404, 404));
}

#[tokio::test]
async fn faulty_documents_and_updates_are_refused() {
    let node = Node::start().await;
    let error = |refused: &Answer| refused.body["error"].as_str().expect("an error").to_owned();
    let mut package = document(1);
    package.as_object_mut().expect("members").shift_remove("remotes");
    package["title"] = json!(5);
    let refused = node.post("/v0.1/publish", &package).await;
    assert!(refused.status == 400 && error(&refused).contains("remotes") && error(&refused).contains("title"));
    // The nodes may not connect to this machine.
    let refused = node.post("/v0.1/publish", &document(1)).await;
    assert!(refused.status == 400 && error(&refused).contains("check_allow"), "{refused:?}");
    assert_eq!(node.post("/v0.1/publish", &json!({"name": "x".repeat(70_000)})).await.status, 413);
    assert_eq!(list(&node, "").await["servers"], json!([]));

    let version = "/v0.1/servers/com.example%2FWeather/versions/1.0.0";
    for (method, path) in [
        (Method::PUT, version.to_owned()),
        (Method::PATCH, format!("{version}/status")),
        (Method::PATCH, "/v0/servers/com.example%2FWeather/status".to_owned()),
    ] {
        let refused = answer(node.request(method, &path).json(&json!({"status": "deprecated"}))).await;
        assert!(refused.status == 501 && error(&refused).contains("describes itself"), "{refused:?}");
    }
}

#[tokio::test]
async fn token_decides_what_a_client_may_do() {
    let (node, admin) = start_with_auth().await;
    let refused = node.get("/v0.1/servers").await;
    assert_eq!((refused.status, refused.body["error"].is_string()), (401, true), "{refused:?}");
    let [owner, other, reader] = ["agent", "agent", "reader"].map(|role| json!({"role": role, "tenant": "default"}));
    let owner = make_token(&node, &admin, owner).await;
    let other = make_token(&node, &admin, other).await;
    let reader = make_token(&node, &admin, reader).await;
    for (id, visibility) in [("open", "internal"), ("hidden", "private")] {
        let body = json!({"id": id, "name": id, "url": "http://a/mcp", "visibility": visibility,
            "metadata": {"mcp.transport": "sse"}});
        let registered = node.request(Method::POST, "/api/services/register").bearer_auth(&owner).json(&body);
        assert_eq!(answer(registered).await.status, 201);
    }
    let send =
        async |token: &str, method: Method, path: &str| answer(node.request(method, path).bearer_auth(token)).await;
    let seen = async |token: &str| servers(&send(token, Method::GET, "/v0.1/servers").await.body).len();
    assert_eq!((seen(&owner).await, seen(&other).await, seen(&reader).await), (2, 1, 1));
    let version = "/v0.1/servers/localhost.rollcall%2Fopen/versions/1.0.0";
    assert_eq!(send(&reader, Method::DELETE, version).await.status, 403);
    assert_eq!(send(&other, Method::DELETE, version).await.status, 403, "another client registered it");
    assert_eq!(send(&owner, Method::DELETE, version).await.status, 200);
}

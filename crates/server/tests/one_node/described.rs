//! Agents that register themselves with their tools or their card, here by the Rust SDK.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Bytes;
use axum::http::{Method, StatusCode, Uri};
use rollcall_client::{Client, Description, KeepAliveError};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use crate::node::{Node, until};
use crate::sources::{SOURCES, Site, settings, tool, until_has};

const CARD: &str = ".well-known/agent-card.json";

fn client(node: &Node) -> Client {
    Client::builder().endpoint(&node.base).build().expect("a client")
}

fn tools(names: &[&str]) -> Description {
    Description::tools(names.iter().map(|name| tool(name, 10))).expect("JSON")
}

/// What callers learn of the instance `a`, without what tells a lease by checks from one by heartbeats.
async fn entry(node: &Node) -> Value {
    let instance = node.get("/api/services/a").await.body;
    let members = ["name", "type", "version", "url", "protocol", "visibility", "tags", "capabilities", "metadata"];
    let servers = node.get("/v0.1/servers").await.body["servers"][0]["server"].clone();
    let card = node.get(&format!("/a2a/agents/a/{CARD}")).await;
    json!([members.map(|member| &instance[member]), servers, (card.status == 200).then_some(card.body)])
}

#[tokio::test]
async fn entry_equals_that_by_address() {
    let (node, site) = (Node::start_with(settings()).await, Site::start().await);
    // Together nearly the 2 MiB that a node reads.
    let listed: Vec<_> = (0..200).map(|n| tool(&format!("t{n}"), 10_000)).collect();
    site.content.lock().tools = listed.clone();
    node.post(SOURCES, &json!({"id": "a", "mcp": site.at("/mcp")})).await;
    let by_address = entry(&node).await;
    let texts: Vec<_> = listed.iter().map(Value::to_string).collect();
    let server = json!({"transport": "streamable-http", "name": "Back Office", "version": "2.0.0", "tools": texts});
    let own = json!({"id": "a", "name": "Back-Office", "url": site.at("/mcp")});
    assert_eq!(node.post(SOURCES, &json!({"registration": own, "mcp": server})).await.status, 200);
    assert!(entry(&node).await == by_address);

    site.set_card("planner", "plan");
    for url in [site.at("/rpc"), site.at("/"), "http://localhost:9/rpc".to_owned(), "http://0.0.0.0:9".to_owned()] {
        let card = json!({"name": "planner", "url": url, "capabilities": {"streaming": true}, "iconUrl": "http://i"});
        site.content.lock().card = card.clone();
        assert_eq!(node.post(SOURCES, &json!({"id": "a", "a2a": site.url})).await.status, 200);
        let by_address = entry(&node).await;
        let own = json!({"id": "a", "name": "planner", "url": site.url});
        client(&node).register_agent(&own, &Description::card(&card).expect("JSON")).await.expect("a registration");
        assert_eq!(entry(&node).await, by_address, "{url}");
    }
}

#[tokio::test]
async fn copy_keeps_its_url_and_its_readers() {
    let node = Node::start().await;
    let own = json!({"name": "a", "url": "http://10.0.0.9:80", "metadata": {"rollcall-copied-from": "docker:a"}});
    for (named, url) in [
        ("http://10.0.0.9/rpc", "http://10.0.0.9:80"),
        ("http://localhost:80", "http://10.0.0.9:80"),
        ("http://localhost:80/rpc", "http://10.0.0.9/rpc"),
    ] {
        let card = json!({"name": "a", "url": named}).to_string();
        let service = node.post(SOURCES, &json!({"registration": own, "a2a": card})).await.body["service"].take();
        assert_eq!([&service["url"], &service["visibility"]], [url, "internal"]);
    }
}

#[tokio::test]
async fn check_stays_below_the_url_that_the_agent_gave() {
    let (node, site) = (Node::start_with(settings()).await, Site::start().await);
    site.set_card("planner", "plan");
    let own = json!({"id": "a", "name": "planner", "url": site.url, "checks": [{"path": "/.well-known/agent.json"}]});
    let card = Description::card(&site.content.lock().card).expect("JSON");
    let kept = client(&node).keep_agent_alive(&own, card).await.expect("a registration");
    assert_eq!(kept.instance().url, site.at("/rpc"));
    kept.run(until_has(&node, "a", "/status", "active")).await.expect("a deregistration");
}

#[tokio::test]
async fn card_is_also_found_by_clients_that_append_to_the_slash() {
    let node = Node::start().await;
    node.post("/a2a/agents?id=a", &json!({"name": "a", "url": "http://a"})).await;
    for base in ["/a2a/agents/a/", "/a2a/agents/a//", "/ns/default/a2a/agents/a//"] {
        assert_eq!(node.get(&format!("{base}{CARD}")).await.body["name"], "a", "{base}");
    }
}

#[tokio::test]
async fn kept_agent_changes_its_tools_and_has_them_after_a_lost_lease() {
    let node = Node::start().await;
    let own = json!({"id": "a", "name": "office", "url": "http://10.0.0.9/mcp", "ttl_ms": 3_000});
    let kept = client(&node).keep_agent_alive(&own, tools(&["old"])).await.expect("a registration");
    let reporter = kept.reporter();
    let life = async {
        node.post("/api/services/a/heartbeat", &json!({"status": "maintenance"})).await;
        reporter.set_description(tools(&["new"]));
        until_has(&node, "a", "/capabilities/0/capability_name", "new").await;
        let changes = node.get("/api/changes").await.body["changes"].take();
        let with_new = changes.as_array().into_iter().flatten().filter(|it| it.to_string().contains("\"new\""));
        assert_eq!(with_new.map(|it| &it["service"]["status"]).collect::<Vec<_>>(), ["maintenance"]);

        client(&node).deregister("a", None).await.expect("a deregistration");
        until_has(&node, "a", "/capabilities/0/capability_name", "new").await;
    };
    kept.run(life).await.expect("a deregistration");
    until("it has left", async || node.get("/api/services/a").await.status == 404).await;
}

#[tokio::test]
async fn p7_changed_tools_do_not_take_the_id_back() {
    let node = Node::start().await;
    let own = json!({"id": "a", "name": "office", "url": "http://10.0.0.9/mcp"});
    let kept = client(&node).keep_agent_alive(&own, tools(&["old"])).await.expect("a registration");
    client(&node).register_agent(&own, &tools(&["newer"])).await.expect("a registration");
    kept.reporter().set_description(tools(&["changed"]));
    let ended = kept.run(std::future::pending()).await;
    assert!(matches!(ended, Err(KeepAliveError::Superseded { .. })), "{ended:?}");
    assert_eq!(node.get("/api/services/a").await.body["capabilities"][0]["capability_name"], "newer");
}

/// A proxy that can break at the next registration, and then answers everything with 502.
#[derive(Default)]
struct Breaking {
    is_armed: AtomicBool,
    is_broken: AtomicBool,
    has_broken: Notify,
}

impl Breaking {
    /// `passes` says whether that registration still reaches the node.
    async fn before(node: &Node, passes: bool) -> (Arc<Self>, Client, AbortOnDropHandle<std::io::Result<()>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let endpoint = listener.local_addr().expect("an address").to_string();
        let (proxy, base) = (Arc::<Self>::default(), node.base.clone());
        let (served, http) = (proxy.clone(), reqwest::Client::builder().no_proxy().build().expect("a client"));
        let handler = move |method: Method, uri: Uri, body: Bytes| async move {
            let breaks = uri.path() == SOURCES && served.is_armed.swap(false, Ordering::SeqCst);
            let was_broken = served.is_broken.fetch_or(breaks, Ordering::SeqCst);
            let mut answer = (StatusCode::BAD_GATEWAY, Bytes::new());
            if !was_broken && (passes || !breaks) {
                let request = http.request(method, format!("{base}{uri}")).header("content-type", "application/json");
                let response = request.body(body).send().await.expect("an answer");
                answer = if breaks { answer } else { (response.status(), response.bytes().await.expect("a body")) };
            }
            if breaks {
                served.has_broken.notify_one();
            }
            answer
        };
        let serving = tokio::spawn(axum::serve(listener, axum::Router::new().fallback(handler)).into_future());
        let client = Client::builder().endpoint(endpoint).fixed_endpoints(true).build().expect("a client");
        (proxy, client, AbortOnDropHandle::new(serving))
    }

    /// Waits until the client has given its registration up, which it shows by a heartbeat that fails.
    async fn until_outage(&self, is_at_risk: &AtomicBool) {
        self.has_broken.notified().await;
        until("a heartbeat fails", async || is_at_risk.load(Ordering::SeqCst)).await;
    }
}

#[tokio::test]
async fn p7_change_without_an_answer_goes_on_only_with_its_own_lease() {
    for has_successor in [true, false] {
        let node = Node::start().await;
        let (proxy, proxied, _serving) = Breaking::before(&node, !has_successor).await;
        let own = json!({"id": "a", "name": "office", "url": "http://10.0.0.9/mcp", "ttl_ms": 1_000, "reap_after_ms": 600_000});
        let kept = proxied.keep_agent_alive(&own, tools(&["old"])).await.expect("a registration");
        let is_at_risk = Arc::<AtomicBool>::default();
        let told = is_at_risk.clone();
        let kept = kept.on_state(move |_, error| told.store(error.is_some(), Ordering::SeqCst));
        proxy.is_armed.store(true, Ordering::SeqCst);
        kept.reporter().set_description(tools(&["changed"]));
        let life = async {
            proxy.until_outage(&is_at_risk).await;
            if has_successor {
                let newer = json!({"id": "a", "name": "office", "url": "http://10.0.0.8/mcp"});
                client(&node).register_agent(&newer, &tools(&["newer"])).await.expect("a registration");
            }
            proxy.is_broken.store(false, Ordering::SeqCst);
            until("the lease is held", async || !is_at_risk.load(Ordering::SeqCst)).await;
            until_has(&node, "a", "/capabilities/0/capability_name", "changed").await;
        };
        let ended = kept.run(life).await;
        assert_eq!(matches!(ended, Err(KeepAliveError::Superseded { .. })), has_successor, "{ended:?}");
        assert_eq!(node.get("/api/services/a").await.status, if has_successor { 200 } else { 404 });
    }
}

#[tokio::test]
async fn instance_keeps_its_host_beside_a_card_that_names_another() {
    let node = Node::start().await;
    for (named, url) in [
        ("http://planner.internal:9000/rpc", "http://10.0.0.9:9000/rpc"),
        ("https://gateway.example/agents/planner", "http://10.0.0.9:9000"),
    ] {
        let card = json!({"name": "a", "url": named});
        let own = json!({"id": "a", "name": "a", "url": "http://10.0.0.9:9000"});
        let registered = client(&node).register_agent(&own, &Description::card(&card).expect("JSON")).await;
        assert_eq!(registered.expect("a registration").service.url, url);
        assert_eq!(node.get(&format!("/a2a/agents/a/{CARD}")).await.body, card);
    }
}

#[tokio::test]
async fn kept_instance_gets_the_own_address_for_an_unspecified_one() {
    let node = Node::start().await;
    for (given, registered) in [
        ("http://0.0.0.0:8080", "http://127.0.0.1:8080"),
        ("http://[::]:8080/mcp/", "http://127.0.0.1:8080/mcp/"),
        ("grpc://0.0.0.0:1", "grpc://127.0.0.1:1"),
        ("http://10.0.0.0:1", "http://10.0.0.0:1"),
    ] {
        let kept = client(&node).keep_alive(&json!({"name": "web", "url": given})).await.expect("a registration");
        assert_eq!(kept.instance().url, registered);
    }
}

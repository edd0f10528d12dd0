//! Live queries to other clusters, and federated instances outside of discovery.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::routing::any;
use serde_json::{Value, json};

use crate::federation::{FakeCluster, add_peer, did, expected, found, key, now_ms, rfc3339, until_found, web};
use crate::node::{Answer, Node};

/// A server at the address of a peer.
struct TestServer {
    base: String,
    _serving: tokio::task::JoinHandle<()>,
}

impl TestServer {
    async fn serving(router: Router) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let base = format!("http://{}", listener.local_addr().expect("an address"));
        let serving = tokio::spawn(async move { axum::serve(listener, router).await.expect("the server runs") });
        Self { base, _serving: serving }
    }
}

/// Forwards messages to a node, unless it is closed.
struct Relay {
    server: TestServer,
    is_closed: Arc<AtomicBool>,
    /// What the node answered to the requests that it refused.
    refusals: Arc<parking_lot::Mutex<Vec<String>>>,
}

impl Relay {
    async fn to(node: &Node) -> Self {
        type Target = (String, Arc<AtomicBool>, Arc<parking_lot::Mutex<Vec<String>>>, reqwest::Client);
        async fn pass(
            State((base, is_closed, refusals, client)): State<Target>,
            uri: Uri,
            body: Bytes,
        ) -> (StatusCode, Vec<u8>) {
            if is_closed.load(Ordering::SeqCst) {
                return (StatusCode::SERVICE_UNAVAILABLE, Vec::new());
            }
            let request = client.post(format!("{base}{}", uri.path())).header("content-type", "application/json");
            let answer = request.body(body).send().await.expect("the node answers");
            let (status, body) = (answer.status(), answer.bytes().await.expect("a body").to_vec());
            if !status.is_success() {
                refusals.lock().push(String::from_utf8_lossy(&body).into_owned());
            }
            (status, body)
        }
        let (is_closed, refusals) = (Arc::new(AtomicBool::new(false)), Arc::default());
        let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().expect("a client");
        let target: Target = (node.base.clone(), is_closed.clone(), Arc::clone(&refusals), client);
        let server = TestServer::serving(Router::new().fallback(any(pass)).with_state(target)).await;
        Self { server, is_closed, refusals }
    }
}

/// East can send to West only while the relay is open. West can always query East.
async fn start_behind_relay() -> (Node, Node, Relay) {
    let (east, west) = (Node::start().await, Node::start().await);
    let relay = Relay::to(&west).await;
    // West would refuse a message that arrives before it knows East.
    relay.is_closed.store(true, Ordering::SeqCst);
    assert_eq!(add_peer(&east, "west", &west, json!({"urls": [relay.server.base]})).await.status, 201);
    assert_eq!(add_peer(&west, "east", &east, json!({})).await.status, 201);
    relay.is_closed.store(false, Ordering::SeqCst);
    east.register(web("first", "public")).await;
    until_found(&west, &[("first", Some("east"))]).await;
    let is_complete =
        async || west.get("/api/federation").await.body["peers"][0]["receiving"]["revision"].is_number();
    west.until("east has sent everything", is_complete).await;
    relay.is_closed.store(true, Ordering::SeqCst);
    (east, west, relay)
}

async fn live(node: &Node, query: &str) -> Answer {
    let answer = node.get(&format!("/api/services?federated=live&federated_timeout_ms=10000{query}")).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    answer
}

fn ids(answer: &Answer) -> Vec<&str> {
    answer.body["services"].as_array().expect("services").iter().map(|s| s["id"].as_str().expect("an id")).collect()
}

fn sources(answer: &Answer) -> &Value {
    &answer.body["federated_sources"]
}

/// As one tree, the batch with both agents would be too large for a body.
#[tokio::test]
async fn agents_with_many_compact_tools_arrive_in_one_batch() {
    let (east, west, _relay) = start_behind_relay().await;
    let mut properties: Value = (0..70).map(|n| (format!("p{n}"), json!({"type": "string"}))).collect();
    properties["minute"] = json!({"type": "integer", "enum": Vec::from_iter(0..60)});
    properties["hour"] = json!({"type": "integer", "enum": Vec::from_iter(0..24)});
    let schema = json!({"type": "object", "properties": properties});
    for (id, count) in [("a", 120), ("b", 245)] {
        let tool = |n| json!({"name": format!("t{n}"), "inputSchema": schema}).to_string();
        let server = json!({"transport": "sse", "tools": Vec::from_iter((0..count).map(tool))});
        let answer = east.post("/api/sources", &json!({"registration": web(id, "public"), "mcp": server})).await;
        assert_eq!(answer.body["service"]["capabilities"][count - 1]["input_schema"], schema, "{}", answer.status);
    }
    assert_eq!(ids(&live(&west, "").await), ["a", "b", "first"]);

    let north = Node::start().await;
    assert_eq!(add_peer(&north, "east", &east, json!({})).await.status, 201);
    assert_eq!(add_peer(&east, "north", &north, json!({})).await.status, 201);
    until_found(&north, &["a", "b", "first"].map(|id| (id, Some("east")))).await;
}

#[tokio::test]
async fn live_query_fetches_missing_changes() {
    let (east, west, relay) = start_behind_relay().await;
    east.register(web("second", "public")).await;
    east.register(web("hidden", "private")).await;
    assert_eq!(found(&west, "").await, expected(&[("first", Some("east"))]), "the relay is closed");
    let answer = live(&west, "").await;
    assert_eq!(
        (ids(&answer), sources(&answer)),
        (vec!["first", "second"], &json!([{"peer": "east", "answered": "live"}]))
    );
    assert_eq!(answer.body["services"][1]["origin"], "east");
    assert_eq!(found(&west, "").await.len(), 2, "the node keeps what it got");

    // Each page shows the latest state.
    assert_eq!(east.delete("/api/services/first").await.status, 200);
    for n in 0..4 {
        east.register(web(&format!("w{n}"), "public")).await;
    }
    let first = live(&west, "&limit=3").await;
    assert_eq!(ids(&first), ["second", "w0", "w1"]);
    let cursor = first.body["next_cursor"].as_str().expect("there is more");
    let second = live(&west, &format!("&limit=3&cursor={cursor}")).await;
    assert_eq!((ids(&second), &second.body["total_count"]), (vec!["w2", "w3"], &json!(5)));

    // Without news, the answer causes no log entry.
    let before = west.get("/api/cluster/status").await.body["applied_index"].clone();
    assert_eq!(ids(&live(&west, "").await).len(), 5);
    assert_eq!(
        west.get("/api/cluster/status").await.body["applied_index"],
        before,
        "an answer without news adds no log entry"
    );

    // Requests for a single instance work the same way.
    east.register(web("third", "public")).await;
    assert_eq!(west.get("/api/services/third?include_federated=true").await.status, 404);
    let got = west.get("/api/services/third?federated=live").await;
    assert_eq!((got.status, &got.body["origin"], got.header("etag")), (200, &json!("east"), ""));
    for id in ["first", "second", "third", "w0", "w1", "w2", "w3"] {
        east.delete(&format!("/api/services/{id}")).await;
    }
    east.register(web("last", "public")).await;
    let picked = west.get("/api/services/pick?federated=live&name=web").await;
    assert_eq!(
        (&picked.body["service"]["id"], &picked.body["candidates"]),
        (&json!("last"), &json!(1)),
        "{picked:?}"
    );
    assert_eq!(picked.body["federated_sources"][0]["answered"], "live");

    // West does not apply again what it got by live queries.
    relay.is_closed.store(false, Ordering::SeqCst);
    east.register(web("again", "public")).await;
    until_found(&west, &[("again", Some("east")), ("last", Some("east"))]).await;
    let status = west.get("/api/federation").await;
    assert_eq!(status.body["peers"][0]["receiving"]["lacking"], 0, "{status:?}");
    // Neither does it refuse the messages that were on their way during those queries.
    assert!(relay.refusals.lock().is_empty(), "{:?}", relay.refusals.lock());
}

#[tokio::test]
async fn live_query_fetches_many_changes_in_parts() {
    let (east, west, _gate) = start_behind_relay().await;
    let of_all: Vec<String> = (0..300).map(|n| format!("w{n:03}")).collect();
    for id in &of_all {
        east.register(web(id, "public")).await;
    }
    // Concurrent queries share one request to the peer.
    let answers = futures_util::future::join_all((0..8).map(|_| live(&west, "&name=web&limit=1000"))).await;
    for answer in answers {
        assert_eq!(answer.body["federated_count"], 301, "{:?}", sources(&answer));
    }
}

#[tokio::test]
async fn live_query_falls_back_to_the_copy() {
    let (east, west, relay) = start_behind_relay().await;
    east.register(web("second", "public")).await;
    drop(east.stop().await);
    let answer = live(&west, "").await;
    let unreachable = json!([{"peer": "east", "answered": "copy", "reason": "unreachable"}]);
    assert_eq!((ids(&answer), sources(&answer)), (vec!["first"], &unreachable));
    assert_eq!(west.post("/api/federation/peers/east/pause", &json!(null)).await.status, 200);
    assert_eq!(sources(&live(&west, "").await)[0]["reason"], "paused");
    drop(relay);
    let faulty = west.get("/api/services?federated=new&federated_timeout_ms=0").await;
    assert_eq!((faulty.status, faulty.faults()), (400, vec!["federated", "federated_timeout_ms"]));
    let contradicts = west.get("/api/services?federated=live&include_federated=false").await;
    assert_eq!(contradicts.faults(), ["federated"]);
    assert_eq!(west.get("/api/services/pick?federated_timeout_ms=5").await.faults(), ["federated_timeout_ms"]);
}

#[tokio::test]
async fn peer_refusal_is_shown_despite_an_unreachable_node() {
    let (east, west) = (Node::start().await, Node::start().await);
    // West does not know East.
    let urls = json!({"urls": [west.base, "http://127.0.0.1:1"]});
    assert_eq!(add_peer(&east, "west", &west, urls).await.status, 201);
    east.until("the status shows the reason", async || {
        let status = east.get("/api/federation").await;
        let error = status.body["propagation"]["propagation_results"][0]["error"].clone();
        error.as_str().is_some_and(|error| error.contains("unknown_peer"))
    })
    .await;
}

#[tokio::test]
async fn sender_recovers_after_a_leader_with_a_fast_clock() {
    let node = Node::start().await;
    // Waiting for the clock alone would take longer than the test's timeout.
    let (last, is_accepted) = (rfc3339(now_ms() + 40_000), Arc::new(AtomicBool::new(false)));
    let accept = is_accepted.clone();
    let take = async move |body: Bytes| {
        let request: Value = serde_json::from_slice(&body).expect("messages");
        let sent_at = request["messages"][0]["timestamp"].as_str().expect("a time");
        if sent_at < last.as_str() {
            let problem = json!({"type": "about:blank", "title": "Conflict", "status": 409, "detail": "it is older",
                "code": "message_replayed", "request_id": "r"});
            return (StatusCode::CONFLICT, axum::Json(problem));
        }
        accept.store(true, Ordering::SeqCst);
        let received = json!({"stream": null, "revision": 0, "resync": null, "told_at_ms": 0});
        (StatusCode::OK, axum::Json(json!({"results": [], "received": received})))
    };
    let server = TestServer::serving(Router::new().fallback(any(take))).await;
    let key = rollcall_signature::SigningKey::generate().public_key().to_string();
    let peer = json!({"name": "west", "public_key": key, "urls": [server.base]});
    assert_eq!(node.post("/api/federation/peers", &peer).await.status, 201);
    node.until("west accepts a message", async || is_accepted.load(Ordering::SeqCst)).await;
}

/// Fake answers of a cluster.
struct FakeAnswers {
    origin: Option<FakeCluster>,
    messages: Vec<Value>,
    closing: Value,
    /// Replaces the nonce of the question.
    nonce: Option<&'static str>,
    is_signed: bool,
}

impl FakeAnswers {
    fn answer(&mut self, question: &Value) -> Value {
        let Some(origin) = &mut self.origin else { return json!({}) };
        let mut closing =
            json!({"action": "answer", "after": 1, "at": 1, "present": 1, "count": self.messages.len()});
        let more = self.closing.as_object().expect("an object").clone();
        closing.as_object_mut().expect("an object").extend(more);
        let mut closing = origin.message("REGISTRY_SYNC", closing);
        closing["nonce"] = self.nonce.map_or_else(|| question["nonce"].clone(), Into::into);
        let mut closing = origin.sign(closing);
        if !self.is_signed {
            closing["timestamp"] = "2026-01-01T00:00:00.000Z".into();
        }
        json!({"messages": self.messages, "closing": closing})
    }
}

#[tokio::test]
async fn invalid_live_answer_is_ignored() {
    let node = Node::start().await;
    let answering = Arc::new(parking_lot::Mutex::new(FakeAnswers {
        origin: None,
        messages: Vec::new(),
        closing: json!({}),
        nonce: None,
        is_signed: true,
    }));
    let answers = answering.clone();
    let answer = async move |body: Bytes| {
        let question = serde_json::from_slice(&body).expect("a question");
        axum::Json(answers.lock().answer(&question))
    };
    let server = TestServer::serving(Router::new().fallback(any(answer))).await;
    let mut origin = FakeCluster::add_to(&node, json!({"urls": [server.base]})).await;
    origin.send_empty_snapshot(&node).await;
    let message = origin.registration(2, "default", web("a", "public"));
    let valid = origin.sign(message);
    let mut tampered = valid.clone();
    tampered["payload"]["service"]["url"] = "http://evil".into();

    let query = async |set: &dyn Fn(&mut FakeAnswers)| {
        set(&mut answering.lock());
        let answer = live(&node, "").await;
        let source = sources(&answer)[0].clone();
        (source["reason"].clone(), answer.body["federated_count"].clone())
    };
    assert_eq!(query(&|_| {}).await, (json!("unreachable"), json!(0)), "the body is not an answer");
    answering.lock().origin = Some(origin);
    let none = (json!("invalid_answer"), json!(0));
    let at_2 = || json!({"at": 2, "present": 2});
    assert_eq!(query(&|answer| answer.nonce = Some("somebody-else-s-1234")).await, none);
    assert_eq!(query(&|answer| (answer.nonce, answer.is_signed) = (None, false)).await, none);
    assert_eq!(query(&|answer| (answer.is_signed, answer.closing) = (true, json!({"after": 0}))).await, none);
    let kept_back = json!({"at": 2, "present": 2, "count": 1});
    assert_eq!(query(&|answer| answer.closing = kept_back.clone()).await, none, "one message is missing");
    let set = |answer: &mut FakeAnswers| (answer.closing, answer.messages) = (at_2(), vec![tampered.clone()]);
    assert_eq!(query(&set).await, none);
    // A valid answer.
    assert_eq!(query(&|answer| answer.messages = vec![valid.clone()]).await, (json!(null), json!(1)));
}

#[tokio::test]
async fn live_question_is_verified() {
    let node = Node::start().await;
    let mut origin = FakeCluster::add_to(&node, json!({"direction": "both"})).await;
    let ask = |more: Value| {
        let mut payload = json!({"action": "ask", "after": 0, "told_at_ms": 0});
        payload.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
        payload
    };
    // The terms differ from those of the peer, so the peer needs a full resync.
    let question = origin.signed("REGISTRY_SYNC", ask(json!({})));
    let refused = node.post("/klp/changes", &question).await;
    assert_eq!((refused.status, refused.code()), (409, "resync_needed"), "{refused:?}");
    let mut tampered = question.clone();
    tampered["payload"]["after"] = 1.into();
    assert_eq!(node.post("/klp/changes", &tampered).await.code(), "invalid_signature");
    let mut foreign = origin.message("REGISTRY_SYNC", ask(json!({})));
    foreign["target"] = did(&rollcall_signature::SigningKey::generate().public_key().to_string()).into();
    assert_eq!(node.post("/klp/changes", &origin.sign(foreign)).await.code(), "wrong_target");
    let bookmark = origin.signed("REGISTRY_SYNC", json!({"action": "bookmark", "after": 0, "at": 0}));
    let faulty = node.post("/klp/changes", &bookmark).await;
    assert_eq!((faulty.status, faulty.faults()), (400, vec!["payload.action"]), "{faulty:?}");
    assert_eq!(node.post("/api/federation/peers/east/pause", &json!(null)).await.status, 200);
    let question = origin.signed("REGISTRY_SYNC", ask(json!({})));
    assert_eq!(node.post("/klp/changes", &question).await.code(), "peer_paused");
    let unknown = Node::start().await;
    let _ = key(&unknown).await;
    assert_eq!(unknown.post("/klp/changes", &question).await.code(), "unknown_peer");
}

#[tokio::test]
async fn protolink_and_soorma_include_other_clusters_on_request() {
    let (east, west) = (Node::start().await, Node::start().await);
    assert_eq!(add_peer(&east, "west", &west, json!({"offered": "internal"})).await.status, 201);
    assert_eq!(add_peer(&west, "east", &east, json!({})).await.status, 201);
    let card = |url: &str, name: &str| json!({"name": name, "url": url, "description": "d", "version": "1.0.0"});
    assert_eq!(east.post("/agents", &card("http://far", "far")).await.status, 200);
    assert_eq!(west.post("/agents", &card("http://near", "near")).await.status, 200);
    west.until("west has east's agent", async || found(&west, "").await.len() == 2).await;

    let names = async |path: &str, member: Option<&str>| {
        let answer = west.get(path).await;
        let list = member.map_or(&answer.body, |member| &answer.body[member]);
        let list = list.as_array().unwrap_or_else(|| panic!("{path}: {answer:?}"));
        list.iter().map(|agent| agent["name"].as_str().expect("a name").to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(names("/agents", None).await, ["near"]);
    assert_eq!(names("/agents?include_federated=true", None).await, ["near", "far"]);
    assert_eq!(names("/agents?include_federated=true&name=far", None).await, ["far"]);
    assert_eq!(west.get("/agents?include_federated=perhaps").await.status, 400);
    assert_eq!(names("/v1/agents", Some("agents")).await.len(), 1);
    assert_eq!(names("/v1/agents?include_federated=true", Some("agents")).await.len(), 2);
    let id = found(&west, "&name=far").await[0].0.clone();
    assert_eq!(names(&format!("/v1/agents?agent_id={id}"), Some("agents")).await.len(), 0);
    assert_eq!(names(&format!("/v1/agents?agent_id={id}&include_federated=1"), Some("agents")).await.len(), 1);
}

//! Agents that speak A2A: their registration, and their cards, whose bytes these tests compare.

use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::agent::{Agent, Behavior};
use crate::auth::{ask, make_token, start_with_auth};
use crate::hosts::allowing_hosts;
use crate::node::{Answer, Node, answer};

/// A card of the newer generation. Its blanks, its long number and its unknown members must stay as they are.
const HANS: &str = concat!(
    r#"{"name":"Hans","description":"Translates letters — quickly","version":"1.2.0","#,
    r#" "capabilities":{"streaming":true,"pushNotifications":false,"extensions":[{"uri":"urn:x","params":{}}]},"#,
    r#""defaultInputModes":["text/plain"],"defaultOutputModes":["text/plain","application/json"],"#,
    r#""supportedInterfaces":[{"url":"http://10.0.0.7:9000/","protocolBinding":"JSONRPC","protocolVersion":"1.0"}],"#,
    r#""skills":[{"id":"translate","name":"Translate","description":"German to English","tags":["language"],"#,
    r#""examples":["Translate this letter","What does Brot mean?"]},{"id":"translate","name":"again"}],"#,
    r#""x-number":123456789012345678901234567890,"signatures":[{"protected":"e30","signature":"AA"}]}"#,
    "\n",
);

/// A card of the older generation, as its SDK writes it.
const OLD: &str = concat!(
    r#"{"capabilities":{},"defaultInputModes":["text"],"defaultOutputModes":["text"],"description":"Weighs","#,
    r#""name":"Old Scale","preferredTransport":"JSONRPC","protocolVersion":"0.3.0","skills":[],"#,
    r#""url":"http://10.0.0.8/a2a","version":"0.1","iconUrl":null}"#,
);

const CARD_PATH: &str = ".well-known/agent-card.json";

impl Node {
    async fn register_a2a_card(&self, query: &str, card: impl Into<String>) -> Answer {
        answer(self.request(Method::POST, &format!("/a2a/agents{query}")).body(card.into())).await
    }

    async fn card_text(&self, id: &str) -> String {
        let response = self
            .request(Method::GET, &format!("/a2a/agents/{id}/{CARD_PATH}"))
            .send()
            .await
            .expect("the node answers");
        assert_eq!(response.headers()["content-type"], "application/json", "{id}");
        response.text().await.expect("a text")
    }
}

#[tokio::test]
async fn a2a_card_is_returned_byte_for_byte() {
    let node = Node::start().await;
    for (card, id) in [(HANS, "hans-a95fa90c97eb"), (OLD, "old-scale-2ab74cc8366e")] {
        let registered = node.register_a2a_card("", card).await;
        assert_eq!(registered.status, 201, "{registered:?}");
        assert_eq!(registered.body["registration_id"], id);
        assert_eq!(registered.body["card_url"], format!("{}/a2a/agents/{id}/{CARD_PATH}", node.base));
        assert_eq!(node.card_text(id).await, card);
    }

    let path = format!("/a2a/agents/hans-a95fa90c97eb/{CARD_PATH}");
    let shown = node.get(&path).await;
    let tag = format!("\"{}\"", node.get("/api/services/hans-a95fa90c97eb").await.body["revision"]);
    assert_eq!((shown.header("etag"), shown.header("cache-control")), (&*tag, "no-cache"));
    let known = answer(node.request(Method::GET, &path).header("if-none-match", &tag)).await;
    assert_eq!((known.status, known.body, known.headers["etag"].to_str().unwrap()), (304, json!(""), &*tag));
    let other = answer(node.request(Method::GET, &path).header("if-none-match", "\"0\"")).await;
    assert_eq!(other.status, 200);

    assert_eq!(node.delete("/api/services/hans-a95fa90c97eb").await.status, 200);
    let gone = node.get(&path).await;
    assert_eq!((gone.status, gone.code()), (404, "not_found"));
}

#[tokio::test]
async fn a2a_card_becomes_a_registration() {
    let node = Node::start().await;
    let registered = node.register_a2a_card("?ttl_ms=15000&region=eu&weight=3", HANS).await;
    assert_eq!(registered.body["lease"]["ttl_ms"], 15_000);
    assert_eq!(registered.body["lease"]["heartbeat_interval_ms"], 5_000);
    let service = node.get("/api/services/hans-a95fa90c97eb").await.body;
    for (member, expected) in [
        ("name", json!("Hans")),
        ("type", json!("agent")),
        ("version", json!("1.2.0")),
        ("url", json!("http://10.0.0.7:9000/")),
        ("visibility", json!("internal")),
        ("tags", json!(["language"])),
        ("weight", json!(3)),
        ("locality", json!({"region": "eu"})),
        (
            "capabilities",
            json!([{
                "capability_name": "translate", "description": "Translate — German to English",
                "input_types": ["text/plain"], "output_types": ["text/plain", "application/json"],
            }]),
        ),
        (
            "metadata",
            json!({
                "a2a.binding": "JSONRPC", "a2a.version": "1.0", "capabilities.streaming": true,
                "description": "Translates letters — quickly",
                "representative_queries": ["Translate this letter", "What does Brot mean?"],
            }),
        ),
    ] {
        assert_eq!(service[member], expected, "{member}");
    }
    // The same bytes renew the lease. Other bytes are a new incarnation.
    let again = node.register_a2a_card("?ttl_ms=15000&region=eu&weight=3", HANS).await;
    assert_eq!((again.status, &again.body["lease"]["id"]), (200, &registered.body["lease"]["id"]));
    let changed = node.register_a2a_card("?ttl_ms=15000&region=eu&weight=3", HANS.trim_end()).await;
    assert_ne!(changed.body["lease"]["id"], registered.body["lease"]["id"]);
    let heartbeat = node.post("/api/services/hans-a95fa90c97eb/heartbeat", &json!({})).await;
    assert_eq!(heartbeat.status, 200);
}

#[tokio::test]
async fn card_url_leads_to_the_tenant_and_through_the_proxy() {
    let node = Node::start_with(allowing_hosts("agents.example.com")).await;
    let register = |path: &str, headers: &[(&str, &str)]| {
        let request = node.request(Method::POST, path).body(HANS);
        answer(headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)))
    };
    let card = format!("a2a/agents/hans-a95fa90c97eb/{CARD_PATH}");
    let by_prefix = register("/ns/team-a/a2a/agents", &[]).await;
    assert_eq!(by_prefix.body["card_url"], format!("{}/ns/team-a/{card}", node.base));
    let heartbeat = node.post("/ns/team-a/api/services/hans-a95fa90c97eb/heartbeat", &json!({})).await;
    assert_eq!(heartbeat.status, 200);
    let by_header = register("/a2a/agents", &[("X-Tenant-ID", "team-b")]).await;
    let url = by_header.body["card_url"].as_str().expect("a URL").to_owned();
    assert_eq!(url, format!("{}/ns/team-b/{card}", node.base));
    let path = url.strip_prefix(&node.base).unwrap();
    assert_eq!(node.request(Method::GET, path).send().await.unwrap().text().await.unwrap(), HANS);
    let proxied = register("/a2a/agents", &[("Host", "agents.example.com"), ("X-Forwarded-Proto", "https")]).await;
    assert_eq!(proxied.body["card_url"], format!("https://agents.example.com/{card}"));
}

#[tokio::test]
async fn faulty_a2a_card_is_refused_with_every_fault() {
    let node = Node::start().await;
    let with = |member: &str, value: Value| {
        let mut card: Value = serde_json::from_str(HANS).unwrap();
        card[member] = value;
        card
    };
    let cases: [(Value, &[&str]); 12] = [
        (json!({}), &["name", "url"]),
        (json!([]), &[""]),
        (json!({"name": 1, "url": [], "version": 2}), &["name", "version", "url"]),
        (with("name", json!("")), &["name"]),
        (with("supportedInterfaces", json!([{"protocolBinding": "GRPC"}])), &["supportedInterfaces[0].url"]),
        (with("supportedInterfaces", json!([{"url": "10.0.0.7:9000"}])), &["supportedInterfaces[0].url"]),
        (with("skills", json!([{"name": "x"}, {"id": "a", "tags": "b"}])), &["skills[1].tags", "skills[0].id"]),
        (
            json!({"name": "x", "supportedInterfaces": {}, "skills": [1, {}]}),
            &["supportedInterfaces", "skills[0]", "skills[1].id"],
        ),
        (with("skills", json!([{"name": "x"}, {"id": ""}])), &["skills[0].id", "skills[1].id"]),
        (with("skills", (0..257).map(|n| json!({"id": n.to_string()})).collect()), &["skills"]),
        (
            with("capabilities", json!({"streaming": "yes", "extensions": [1]})),
            &["capabilities.streaming", "capabilities.extensions[0]"],
        ),
        (with("security", json!([{"oauth": "read"}])), &["security[0].oauth"]),
    ];
    for (card, faults) in cases {
        let refused = node.register_a2a_card("", card.to_string()).await;
        assert_eq!((refused.status, refused.code()), (400, "invalid_request"), "{refused:?}");
        assert_eq!(refused.faults(), faults, "{card}");
    }
    assert_eq!(node.register_a2a_card("", "{").await.code(), "malformed_json");
    assert_eq!(node.register_a2a_card("", "").await.status, 400);
    let large = with("description", "x".repeat(300 << 10).into());
    assert_eq!(node.register_a2a_card("", large.to_string()).await.code(), "body_too_large");
    assert_eq!(node.register_a2a_card("?ttl_ms=1&name=x", HANS).await.faults(), ["ttl_ms", "name"]);
    assert_eq!(node.get("/api/services").await.body["total_count"], 0);
    // Listing is what ARD is for.
    assert_eq!(node.get("/a2a/agents").await.status, 405);
}

#[tokio::test]
async fn agent_registered_by_url_stays_as_long_as_it_answers() {
    let check_allow = Some(vec!["127.0.0.0/8".parse().expect("a network")]);
    let node = Node::start_with(Settings { check_allow, ..Node::founder() }).await;
    let agent = Agent::start(Behavior::Code(404)).await;
    let card = json!({"name": "far", "url": agent.url(), "skills": []}).to_string();
    let by_url =
        async |query: &str, url: &str| node.register_a2a_card(query, json!({"card_url": url}).to_string()).await;

    let refused = by_url("", &agent.url()).await;
    assert_eq!((refused.status, refused.code()), (400, "card_not_fetched"), "{refused:?}");
    let tried = format!("{0}/{CARD_PATH}, {0}/.well-known/agent.json", agent.url());
    assert_eq!(refused.body["errors"][0]["message"], format!("leads to no card: HTTP code 404 (tried {tried})"));
    assert!(agent.requests()[0].starts_with(&format!("GET /{CARD_PATH} HTTP/1.1\r\n")), "{:?}", agent.requests());
    let other = Agent::start(Behavior::Document(card.clone())).await;
    for behavior in [
        Behavior::Redirect(other.url()),
        Behavior::Close,
        Behavior::NotHttp,
        Behavior::Document("[1]".to_owned()),
        Behavior::Document(" ".repeat((256 << 10) + 1)),
    ] {
        agent.set(behavior.clone());
        assert_eq!(by_url("", &agent.url()).await.code(), "card_not_fetched", "{behavior:?}");
    }
    assert!(other.requests().is_empty(), "the node follows no redirect");

    // Only the node's log has the reason, because a client may not see what is in the other server's document.
    agent.set(Behavior::Document(json!({"name": "far", "url": "http://[::1]:1/"}).to_string()));
    let unchecked = by_url("", &agent.url()).await;
    assert_eq!((unchecked.status, unchecked.code()), (400, "card_not_fetched"), "{unchecked:?}");
    assert!(!unchecked.body.to_string().contains("::1"), "{unchecked:?}");

    agent.set(Behavior::Document(card.clone()));
    assert_eq!(by_url("?ttl_ms=1000", &agent.url()).await.faults(), ["ttl_ms"]);
    let registered = by_url("?ttl_ms=3000&reap_after_ms=0&id=far", &format!("{}/my/card", agent.url())).await;
    assert_eq!(registered.status, 201, "{registered:?}");
    assert!(agent.requests().last().unwrap().starts_with("GET /my/card "), "{:?}", agent.requests());
    assert_eq!(registered.body["service"]["health_check"], json!({"type": "tcp", "renews": true}));
    assert_eq!(node.card_text("far").await, card);
    let heartbeat = async || node.get("/api/services/far").await.body["heartbeat"].clone();
    let first = heartbeat().await;
    node.until("a check renews the lease", async || heartbeat().await != first).await;
    drop(agent);
    node.until("the agent expires", async || node.get("/api/services/far").await.status == 404).await;
}

#[tokio::test]
async fn node_does_not_fetch_cards_from_forbidden_addresses() {
    let (node, agent) = (Node::start().await, Agent::start(Behavior::Document(HANS.to_owned())).await);
    let refused = node.register_a2a_card("", json!({"card_url": agent.url()}).to_string()).await;
    assert_eq!((refused.status, refused.code()), (400, "card_not_fetched"), "{refused:?}");
    assert_eq!(refused.body["errors"][0]["message"], "leads to no card: the nodes cannot connect to this URL");
    assert!(agent.requests().is_empty(), "the node did not connect");
    for (url, code) in [("card.json", "invalid_request"), ("ftp://a/card", "card_not_fetched")] {
        let refused = node.register_a2a_card("", json!({"card_url": url}).to_string()).await;
        assert_eq!((refused.status, refused.code()), (400, code), "{url}");
    }
    let with_others = json!({"card_url": agent.url(), "url": "http://a"}).to_string();
    assert_eq!(
        node.register_a2a_card("", with_others).await.faults(),
        ["name"],
        "this is a card with an unknown member"
    );
}

#[tokio::test]
async fn labels_give_other_instances_a_card() {
    let node = Node::start().await;
    let scale = |id: &str, url: &str, more: Value| {
        let mut metadata = json!({"description": "Weighs parcels"});
        more.as_object().unwrap().iter().for_each(|(key, value)| metadata[key] = value.clone());
        json!({"id": id, "name": "scale", "url": url, "capabilities": ["weigh"], "metadata": metadata})
    };
    let skills = r#""skills":[{"id":"weigh","name":"weigh","description":"weigh","tags":["weigh"]}]"#;
    let modes = r#""defaultInputModes":["text/plain"],"defaultOutputModes":["text/plain"]"#;
    let start = r#"{"name":"scale","description":"Weighs parcels","version":"1.0.0""#;
    let interfaces = concat!(
        r#""supportedInterfaces":[{"url":"http://10.0.0.8/","protocolBinding":"JSONRPC","#,
        r#""protocolVersion":"1.0"}]"#,
    );
    for (id, url, labels, endpoint, settings) in [
        ("scale-1", "http://10.0.0.8/", json!({"a2a.binding": "JSONRPC"}), interfaces, "{}"),
        (
            "scale-2",
            "grpc://10.0.0.8:50051",
            json!({"a2a.binding": "GRPC", "a2a.version": "0.3", "capabilities.streaming": true}),
            r#""url":"10.0.0.8:50051","preferredTransport":"GRPC","protocolVersion":"0.3.0""#,
            r#"{"streaming":true}"#,
        ),
    ] {
        assert_eq!(node.register(scale(id, url, labels)).await.status, 201);
        let expected = format!(r#"{start},{endpoint},"capabilities":{settings},{modes},{skills}}}"#);
        assert_eq!(node.card_text(id).await, expected);
    }
    for (id, labels) in [("none", json!({})), ("unknown", json!({"a2a.binding": "SMTP"}))] {
        node.register(scale(id, "http://a", labels)).await;
        let missing = node.get(&format!("/a2a/agents/{id}/{CARD_PATH}")).await;
        assert_eq!((missing.status, missing.code()), (404, "no_card"), "{id}");
    }
    let order = answer(node.request(Method::PUT, "/api/services/scale-1/maintenance").json(&json!({}))).await;
    assert_eq!(order.status, 200, "{order:?}");
    let path = format!("/a2a/agents/scale-1/{CARD_PATH}");
    assert_eq!(node.get(&path).await.status, 404, "clients must not call it now");
}

#[tokio::test]
async fn private_card_is_hidden_from_other_clients() {
    let (node, admin) = start_with_auth().await;
    let token = async |role: &str| make_token(&node, &admin, json!({"role": role, "tenant": "default"})).await;
    let (own, other) = (token("agent").await, token("reader").await);
    let request = node.request(Method::POST, "/a2a/agents?visibility=private").bearer_auth(&own).body(HANS);
    assert_eq!(answer(request).await.status, 201);
    let path = format!("/a2a/agents/hans-a95fa90c97eb/{CARD_PATH}");
    assert_eq!(ask(&node, &own, Method::GET, &path).await.status, 200);
    assert_eq!(ask(&node, &other, Method::GET, &path).await.status, 404);
    assert_eq!(node.get(&path).await.status, 401);
    let request = node.request(Method::POST, "/a2a/agents").bearer_auth(&other).body(HANS);
    assert_eq!(answer(request).await.status, 403, "a reader registers nothing");
}

/// The HTTP client of this test removes dots from a path, as browsers do.
#[tokio::test]
async fn ids_of_dots_are_reached_behind_a_mark() {
    let node = Node::start().await;
    for id in [".", ".."] {
        assert_eq!(node.register_a2a_card(&format!("?id={id}"), HANS).await.status, 201);
        assert_eq!(node.card_text(&format!("%1F{id}")).await, HANS);
        let path = format!("/api/services/%1F{id}");
        assert_eq!(node.post(&format!("{path}/heartbeat"), &json!({})).await.status, 200);
        assert_eq!(node.delete(&path).await.body["service_id"], id);
    }
    assert_eq!(node.get("/api/services/%1Fa").await.status, 400);
}

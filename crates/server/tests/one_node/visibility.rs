//! Visibility of instances, with and without identified callers.

use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::auth::{ask, make_token, start_with_auth_and};
use crate::events::Events;
use crate::node::{Answer, Node, answer};

const SECRET: &str = "a secret of this test, long enough";

fn token(subject: Option<&str>, role: Option<&str>) -> String {
    let mut claims = json!({ "exp": jsonwebtoken::get_current_timestamp() + 600, "platform_tenant_id": "red" });
    if let Some(subject) = subject {
        claims["sub"] = subject.into();
    }
    if let Some(role) = role {
        claims["role"] = role.into();
    }
    let key = jsonwebtoken::EncodingKey::from_secret(SECRET.as_bytes()).expect("a secret");
    jsonwebtoken::encode(&jsonwebtoken::Header::default(), &claims, &key).expect("a token")
}

/// A node without `auth` ignores the operator's token.
async fn populated(node: Node) -> Node {
    let operator = token(Some("olga"), Some("operator"));
    for (id, visibility) in [("pub", "public"), ("int", "internal"), ("res", "restricted"), ("pri", "private")] {
        let body = json!({
            "id": id, "name": "web", "url": "http://a", "owner": "ann", "visibility": visibility, "type": "agent",
            "metadata": {"allowed_requesters": ["bob"]},
        });
        let request = node.request(Method::POST, "/api/services/register").header("X-Tenant-ID", "red");
        assert_eq!(answer(request.bearer_auth(&operator).json(&body)).await.status, 201);
    }
    node
}

#[tokio::test]
async fn token_sees_only_visible_instances() {
    let settings = Settings { jwt_secret: Some(SECRET.to_owned().into()), ..Settings::default() };
    let node = populated(start_with_auth_and(settings).await.0).await;
    let ids = async |token: &str, path: &str| {
        let found = answer(node.request(Method::GET, path).bearer_auth(token)).await;
        let agents = found.body["agents"].as_array().unwrap_or_else(|| panic!("{found:?}"));
        let mut ids: Vec<_> =
            agents.iter().map(|agent| agent["agentId"].as_str().expect("an id").to_owned()).collect();
        ids.sort();
        ids.join(" ")
    };
    // The Soorma protocol shows one agent for each name, so the test queries each id.
    let seen = async |token: &str| {
        let mut seen = Vec::new();
        for id in ["int", "pri", "pub", "res"] {
            seen.push(ids(token, &format!("/v1/agents?agent_id={id}")).await);
        }
        seen.retain(|id| !id.is_empty());
        seen.join(" ")
    };
    for (subject, role, expected) in [
        (Some("ann"), None, "int pri pub res"),
        (Some("bob"), None, "int pub res"),
        (Some("eve"), None, "int pub"),
        (None, None, "int pub"),
        (Some("eve"), Some("operator"), "int pri pub res"),
        (Some("eve"), Some("auditor"), "int pub"),
    ] {
        let token = token(subject, role);
        assert_eq!(seen(&token).await, expected, "{subject:?} {role:?}");
        assert_eq!(ids(&token, "/v1/agents").await.is_empty(), expected.is_empty());
    }
    // A client can neither renew nor remove a hidden instance. The response is the same as for a missing one.
    let (eve, olga) = (token(Some("eve"), Some("agent")), token(Some("olga"), Some("operator")));
    for id in ["pri", "nobody"] {
        let heartbeat =
            answer(node.request(Method::PUT, &format!("/v1/agents/{id}/heartbeat")).bearer_auth(&eve)).await;
        assert_eq!(
            (heartbeat.status, &heartbeat.body),
            (404, &json!({"detail": format!("Agent '{id}' not found.")}))
        );
        let gone = answer(node.request(Method::DELETE, &format!("/v1/agents/{id}")).bearer_auth(&eve)).await;
        assert_eq!((gone.status, &gone.body), (404, &json!({"detail": format!("Agent '{id}' not found")})));
    }
    let gone = answer(node.request(Method::DELETE, "/v1/agents/pri").bearer_auth(&olga)).await;
    assert_eq!(gone.status, 204);
}

/// Returns a node that requires tokens, with the tokens of an operator and of two agents.
async fn start_with_tokens() -> (Node, [String; 3]) {
    let mut node = Node::start_with(Settings {
        auth: Some(true),
        jwt_secret: Some(SECRET.to_owned().into()),
        ..Node::founder()
    })
    .await;
    let admin = node.admin_token().await;
    let mut tokens = Vec::new();
    for role in ["operator", "agent", "agent"] {
        tokens.push(make_token(&node, &admin, json!({ "role": role, "tenant": "red" })).await);
    }
    (node, tokens.try_into().expect("three tokens"))
}

async fn register(node: &Node, token: &str, id: &str, with: Value) -> Answer {
    let mut body = json!({ "id": id, "name": "web", "url": "http://a", "ttl_ms": 60_000 });
    body.as_object_mut().expect("an object").extend(with.as_object().cloned().expect("an object"));
    answer(node.request(Method::POST, "/api/services/register").bearer_auth(token).json(&body)).await
}

#[tokio::test]
async fn order_of_a_hidden_instance_stays_hidden_when_it_leaves() {
    let (node, [operator, one, two]) = start_with_tokens().await;
    for visibility in ["private", "restricted", "internal"] {
        assert_eq!(register(&node, &one, visibility, json!({"visibility": visibility})).await.status, 201);
        let path = format!("/api/services/{visibility}");
        assert_eq!(ask(&node, &operator, Method::PUT, &format!("{path}/maintenance")).await.status, 200);
        assert_eq!(ask(&node, &one, Method::DELETE, &path).await.status, 200);
    }
    for (token, count) in [(&two, 1), (&operator, 3)] {
        let orders = ask(&node, token, Method::GET, "/api/orders").await;
        assert_eq!(orders.body["orders"].as_array().map(Vec::len), Some(count), "{orders:?}");
        assert_eq!(orders.body["orders"][0]["service_id"], "internal");
    }
}

#[tokio::test]
async fn every_read_respects_visibility() {
    let (node, [operator, one, two]) = start_with_tokens().await;
    let get = async |token: &str, path: &str| answer(node.request(Method::GET, path).bearer_auth(token)).await;
    let ids = async |token: &str| {
        let found = get(token, "/api/services").await;
        let services = found.body["services"].as_array().unwrap_or_else(|| panic!("{found:?}"));
        assert_eq!(found.body["total_count"], services.len());
        let ids = services.iter().map(|service| service["id"].as_str().expect("an id"));
        ids.collect::<Vec<_>>().join(" ")
    };
    let watch = |token: &str| {
        let request = node.request(Method::GET, "/api/services/watch").bearer_auth(token);
        Events::open(request)
    };
    let mut watchers = [watch(&one).await, watch(&two).await, watch(&operator).await];
    for watcher in &mut watchers {
        assert_eq!(watcher.summaries(1).await, ["synced r0"]);
    }

    // Without a visibility, an instance is internal.
    let plain = register(&node, &one, "plain", json!({})).await;
    assert_eq!((plain.status, &plain.body["service"]["visibility"]), (201, &json!("internal")), "{plain:?}");
    assert_eq!(register(&node, &one, "secret", json!({"visibility": "private"})).await.status, 201);
    assert_eq!(register(&node, &one, "anns", json!({"visibility": "private", "owner": "ann"})).await.status, 201);
    let friends = json!({"visibility": "restricted", "owner": "x", "metadata": {"allowed_requesters": ["ann"]}});
    assert_eq!(register(&node, &one, "shared", friends).await.status, 201);
    assert_eq!(register(&node, &one, "end", json!({})).await.status, 201);

    let ann = token(Some("ann"), Some("reader"));
    let bob = token(Some("bob"), Some("operator"));
    assert_eq!(ids(&one).await, "anns end plain secret shared");
    assert_eq!(ids(&two).await, "end plain");
    assert_eq!(ids(&ann).await, "anns end plain shared");
    assert_eq!(ids(&operator).await, "anns end plain secret shared");
    assert_eq!(ids(&bob).await, "anns end plain secret shared");
    for (token, id, status) in
        [(&one, "secret", 200), (&two, "secret", 404), (&two, "shared", 404), (&ann, "anns", 200)]
    {
        assert_eq!(get(token, &format!("/api/services/{id}")).await.status, status, "{id}");
    }
    // Orders for hidden instances are hidden too, and `pick` does not select them.
    let order = node.request(Method::PUT, "/api/services/secret/maintenance").bearer_auth(&operator);
    assert_eq!(answer(order).await.status, 200);
    for (token, count) in [(&one, 1), (&two, 0), (&operator, 1)] {
        assert_eq!(get(token, "/api/orders").await.body["orders"].as_array().map(Vec::len), Some(count));
    }
    let pick = "/api/services/pick?visibility=private,restricted";
    assert_eq!((get(&one, pick).await.status, get(&two, pick).await.code()), (200, "nobody_fits"));
    // A heartbeat or deregistration of a hidden instance gets the same response as for a missing one.
    for id in ["secret", "nowhere"] {
        let path = format!("/api/services/{id}");
        let heartbeat = answer(node.request(Method::POST, &format!("{path}/heartbeat")).bearer_auth(&two)).await;
        assert_eq!((heartbeat.status, heartbeat.code()), (404, "lease_not_found"));
        let gone = answer(node.request(Method::DELETE, &path).bearer_auth(&two)).await;
        assert_eq!((gone.status, gone.code()), (404, "not_found"));
    }

    // Watches report the same instances.
    let reported = async |watcher: &mut Events| {
        let mut reported = Vec::new();
        loop {
            let summary = watcher.summaries(1).await.remove(0);
            let is_end = summary.contains(" end ");
            reported.push(summary);
            if is_end {
                return reported.join(", ");
            }
        }
    };
    let [by_one, by_two, by_operator] = &mut watchers;
    let all =
        "registered plain r1, registered secret r2, registered anns r3, registered shared r4, registered end r5";
    assert_eq!(reported(by_one).await, all);
    assert_eq!(reported(by_two).await, "registered plain r1, registered end r5");
    assert_eq!(reported(by_operator).await, all);
    // An instance that becomes hidden leaves the watch.
    assert_eq!(register(&node, &one, "plain", json!({"visibility": "private"})).await.status, 200);
    assert_eq!(by_two.summaries(1).await, ["left plain r7"]);
    assert_eq!(by_one.summaries(2).await, ["status_changed secret r6", "updated plain r7"]);
    let polled = get(&two, "/api/services?after_revision=5&wait_ms=60000").await;
    assert_eq!((polled.status, &polled.body["total_count"]), (200, &json!(1)), "{polled:?}");
}

#[tokio::test]
async fn unidentified_caller_sees_the_whole_tenant() {
    let node = populated(Node::start().await).await;
    let found = node.request(Method::GET, "/api/services?requester_id=eve").header("X-Tenant-ID", "red");
    assert_eq!(answer(found).await.body["total_count"], 4);
    let private = node.request(Method::GET, "/api/services/pri").header("X-Tenant-ID", "red");
    assert_eq!(answer(private).await.status, 200);
    let narrowed =
        node.request(Method::GET, "/api/services?visibility=private,restricted").header("X-Tenant-ID", "red");
    let ids: Vec<Value> = answer(narrowed).await.body["services"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|service| service["id"].clone())
        .collect();
    assert_eq!(ids, ["pri", "res"]);
}

//! The model of health, through every protocol: `docs/concepts/health.md`.

use std::net::SocketAddr;

use domain::base::iana::Rtype;
use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::agent::{Agent, Behavior};
use crate::checks::get_service;
use crate::dns_client::{by_udp, settings};
use crate::node::{Node, answer};

const SPELLINGS: [&str; 5] = ["named", "path", "url", "metadata", "consul"];

/// The name of the instance is its id.
async fn register(node: &Node, spelling: &str, name: &str, url: &str) {
    let endpoint = format!("{url}/health");
    let mut body = json!({"id": name, "name": name, "url": url, "ttl_ms": 600_000});
    let quick = json!({"interval_ms": 1_000, "timeout_ms": 1_000});
    let with = |key: &str, value: &str| {
        let mut check = quick.clone();
        check[key] = value.into();
        check
    };
    match spelling {
        "named" => body["checks"] = json!([with("path", "/health")]),
        "path" => body["health_check"] = with("path", "/health"),
        "url" => body["health_check"] = with("url", &endpoint),
        "metadata" => (body["health_check"], body["metadata"]) = (quick, json!({"health_check_endpoint": "/health"})),
        _ => {
            let port: u16 = url.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
            let check = json!({"HTTP": endpoint, "Interval": "1s", "Timeout": "1s"});
            let body = json!({"Name": name, "Address": "127.0.0.1", "Port": port, "Check": check});
            return assert_eq!(node.put("/v1/agent/service/register", body).await.status, 200);
        }
    }
    assert_eq!(node.register(body).await.status, 201);
}

/// Of the checks of a service's instances, in the order of their ids.
async fn consul_states(node: &Node, name: &str) -> Vec<Value> {
    let entries = node.get(&format!("/v1/health/service/{name}")).await.body;
    let checks = entries.as_array().into_iter().flatten().flat_map(|entry| entry["Checks"].as_array()).flatten();
    checks.filter(|check| check["ServiceName"] == name).map(|check| check["Status"].clone()).collect()
}

/// The native status, Consul's, and whether Eureka, a pick and DNS offer the instance.
async fn in_each_protocol(node: &Node, dns: SocketAddr, name: &str) -> Value {
    let eureka = node.request(Method::GET, &format!("/eureka/apps/{name}")).header("accept", "application/json");
    json!([
        get_service(node, name).await["status"],
        consul_states(node, name).await,
        answer(eureka).await.body["application"]["instance"][0]["status"] == "UP",
        node.get(&format!("/api/services/pick?name={name}")).await.status == 200,
        !by_udp(dns, &format!("{name}.service.rollcall.internal"), Rtype::A).await.answers.is_empty(),
    ])
}

#[tokio::test]
async fn p16_each_spelling_of_a_check_gives_each_failure_one_status_in_every_protocol() {
    let check_allow = Some(vec!["127.0.0.0/8".parse().expect("a network")]);
    let node = Node::start_with(Settings { check_allow, ..settings() }).await;
    let dns = node.dns.expect("the node has a DNS port");
    let (active, degraded) =
        (json!(["active", ["passing"], true, true, true]), json!(["degraded", ["warning"], true, true, true]));
    let error = json!(["error", ["critical"], false, false, false]);
    let failures = [
        ("code-500", Some(Behavior::Code(500)), &error),
        ("code-404", Some(Behavior::Code(404)), &error),
        ("code-429", Some(Behavior::Code(429)), &degraded),
        ("hang", Some(Behavior::Hang), &error),
        ("no-http", Some(Behavior::NotHttp), &error),
        ("redirect", Some(Behavior::Redirect("http://192.0.2.1/login".to_owned())), &error),
        ("closed-port", None, &error),
    ];
    let until_all = async |failure: &str, expected: &Value| {
        for name in SPELLINGS.map(|spelling| format!("{spelling}-{failure}")) {
            let holds = async || in_each_protocol(&node, dns, &name).await == *expected;
            node.until(&format!("{name} shows {expected}"), holds).await;
        }
    };
    let mut agents = Vec::new();
    for (failure, ..) in &failures {
        let agent = Agent::start(Behavior::CloseAfterAnswer).await;
        for spelling in SPELLINGS {
            register(&node, spelling, &format!("{spelling}-{failure}"), &agent.url()).await;
        }
        agents.push(agent);
    }
    for (failure, ..) in &failures {
        until_all(failure, &active).await;
    }
    let fail = |(agent, (_, behavior, _)): (Agent, &(_, Option<Behavior>, _))| {
        agent.set(behavior.clone()?);
        Some(agent)
    };
    let _failing: Vec<_> = agents.into_iter().zip(&failures).filter_map(fail).collect();
    for (failure, _, expected) in &failures {
        until_all(failure, expected).await;
    }
}

#[tokio::test]
async fn clients_that_name_no_ttl_do_not_expire_until_they_send_a_heartbeat() {
    let node = Node::start_with(Settings { ttl_ms_default: Some(1_000), ..Node::founder() }).await;
    node.put("/v1/agent/service/register", json!({"Name": "db", "Address": "10.0.0.5", "Port": 5432})).await;
    node.register(json!({"id": "saas", "name": "saas", "url": "https://saas.example", "expires": false})).await;
    let card = json!({"name": "agent", "description": "d", "url": "http://agent.example"});
    assert_eq!(node.post("/agents", &card).await.status, 200);
    let agent = node.get("/api/services?name=agent").await.body["services"][0]["id"].take();
    let agent = agent.as_str().expect("an id").replace('/', "%2F");
    for id in ["db", "saas", &agent] {
        assert_eq!(get_service(&node, id).await["renewed_by"], "nothing", "{id}");
    }
    node.post("/agents/heartbeat", &json!({"agent_url": "http://agent.example"})).await;
    let beating = get_service(&node, &agent).await;
    assert_eq!(json!([beating["renewed_by"], beating["ttl_ms"]]), json!(["heartbeats", 2_592_000_000_u32]));
}

#[tokio::test]
async fn consul_leaves_a_stopping_instance_only_beside_an_active_one() {
    let node = Node::start().await;
    let stop = json!({"status": "degraded", "metadata": {"rollcall-stopping": "2030-01-01T00:00:00Z"}});
    for id in ["a", "b"] {
        node.register(json!({"id": id, "name": "web", "url": format!("http://{id}:80"), "ttl_ms": 600_000})).await;
    }
    node.post("/api/services/a/heartbeat", &stop).await;
    assert_eq!(get_service(&node, "a").await["phase"], "stopping");
    assert_eq!(consul_states(&node, "web").await, ["critical", "passing"]);
    node.post("/api/services/b/heartbeat", &stop).await;
    assert_eq!(consul_states(&node, "web").await, ["warning", "warning"]);
}

#[tokio::test]
async fn history_tells_a_start_from_a_later_failure() {
    let node = Node::start().await;
    node.put("/v1/agent/service/register", json!({"Name": "web", "Port": 80, "Check": {"TTL": "10m"}})).await;
    assert!(get_service(&node, "web").await["phase_ends_at"].is_string());
    for result in ["pass", "fail"] {
        node.put(&format!("/v1/agent/check/{result}/service:web"), json!({})).await;
    }
    let changes = node.get("/api/changes?id=web").await.body["changes"].take();
    let row = |it: &Value| json!([it["previous_phase"], it["service"]["status"], it["service"]["phase"]]);
    assert_eq!(
        changes.as_array().into_iter().flatten().rev().map(row).collect::<Value>(),
        json!([[null, "error", "starting"], ["starting", "active", null], [null, "error", null]])
    );
}

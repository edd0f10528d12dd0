//! What operators see of whole services and hosts, and order for them.

use domain::base::iana::Rtype;
use reqwest::Method;
use serde_json::{Value, json};

use crate::auth::{ask, assert_refused, get, make_token, post, start_with_auth};
use crate::consul::Machine;
use crate::dns_client::{by_udp, start};
use crate::node::{Answer, Node, answer};

const MAINTENANCE: &str = "/api/orders/maintenance";

fn web(id: &str, host: &str) -> Value {
    json!({"id": id, "name": "web", "url": format!("http://{host}:80"), "ttl_ms": 600_000})
}

fn members(answer: &Answer, list: &str, member: &str) -> Vec<Value> {
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.body[list].as_array().into_iter().flatten().map(|it| it[member].clone()).collect()
}

async fn ids(node: &Node, query: &str) -> Vec<Value> {
    members(&node.get(&format!("/api/services?{query}")).await, "services", "id")
}

#[tokio::test]
async fn p16_host_in_maintenance_stays_out_of_dns_while_its_programs_restart() {
    let (node, dns) = start().await;
    let addresses = async || by_udp(dns, "web.service.rollcall.internal", Rtype::A).await.answers;
    node.register(web("old", "10.0.0.7")).await;
    node.register(web("other", "10.0.0.70")).await;
    assert_eq!(node.put(MAINTENANCE, json!({"host": "10.0.0.7"})).await.body["instances"], 1);
    assert_eq!(addresses().await, ["A 10.0.0.70"]);
    node.delete("/api/services/old").await;
    let new = node.register(web("new", "10.0.0.7")).await.body["service"].take();
    assert_eq!(new["operator"]["maintenance"]["filter"], json!({"host": "10.0.0.7"}));
    assert_eq!(node.delete("/api/services/new/maintenance").await.body["status"], "maintenance");
    assert_eq!(addresses().await, ["A 10.0.0.70"]);
    assert_eq!(ids(&node, "host=10.0.0.7").await, ["new"]);
    answer(node.request(Method::DELETE, MAINTENANCE).json(&json!({"host": "10.0.0.7"}))).await;
    assert_eq!(addresses().await, ["A 10.0.0.7", "A 10.0.0.70"]);
}

#[tokio::test]
async fn last_instances_need_force_also_if_two_orders_come_together() {
    let node = Node::start().await;
    node.register(web("a", "a")).await;
    node.register(web("b", "b")).await;
    let (a, b) =
        tokio::join!(node.put(MAINTENANCE, json!({"host": "a"})), node.put(MAINTENANCE, json!({"host": "B"})));
    assert_eq!([a.status.min(b.status), a.status.max(b.status)], [200, 409]);
    assert_refused(&node.put("/api/orders/drain", json!({"name": "web"})).await, 409, "last_instances");
    let forced = node.put("/api/orders/drain", json!({"name": "web", "force": true})).await;
    assert_eq!(forced.body["hidden_services"], json!(["web"]));
    node.register(web("later", "c")).await;
    assert_eq!(ids(&node, "status=active").await, ["later"]);
    for (body, fault) in
        [(json!({}), "name"), (json!({"host": "a:80"}), "host"), (json!({"name": "w", "version": ">x y"}), "version")]
    {
        assert_eq!(node.put(MAINTENANCE, body).await.faults(), [fault]);
    }
}

#[tokio::test]
async fn two_drains_at_once_leave_a_service_one_host() {
    let node = Node::start().await;
    for round in 0..10 {
        let [a, b] = ["a", "b"].map(|host| format!("{host}{round}"));
        for host in [&a, &b] {
            node.register(json!({"name": format!("web{round}"), "url": format!("http://{host}:80")})).await;
        }
        let drain = |host: &str| node.put("/api/orders/drain", json!({"host": host}));
        let (a, b) = tokio::join!(drain(&a), drain(&b));
        assert_eq!([a.status.min(b.status), a.status.max(b.status)], [200, 409]);
        assert_eq!(ids(&node, &format!("name=web{round}&status=active")).await.len(), 1);
    }
}

#[tokio::test]
async fn drain_of_a_host_in_two_spellings_is_refused_with_the_cause() {
    let node = Node::start().await;
    node.register(web("a", "[fd00::7]")).await;
    let mut on_machine = web("b", "b");
    on_machine["metadata"] = json!({"rollcall-machine": "fd00:0::7"});
    node.register(on_machine).await;
    assert_refused(&node.put("/api/orders/drain", json!({"host": "fd00::7"})).await, 409, "last_instances");
}

#[tokio::test]
async fn machine_of_consul_takes_all_instances_at_its_address() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    node.register(web("before", "127.0.0.2")).await;
    assert_eq!(machine.put("/agent/maintenance?enable=true").await.status, 200);
    node.register(web("later", "127.0.0.2")).await;
    node.register(web("other", "127.0.0.3")).await;
    assert_eq!(ids(&node, "status=active").await, ["other"]);
    machine.put("/agent/maintenance?enable=false").await;
    assert_eq!(ids(&node, "status=active").await.len(), 3);
}

#[tokio::test]
async fn operator_sees_and_ends_the_maintenance_of_a_machine_of_consul() {
    let node = Node::start().await;
    node.register(web("a", "127.0.0.2")).await;
    Machine::new(&node, 2).put("/agent/maintenance?enable=true").await;
    assert_eq!(members(&node.get("/api/orders").await, "filters", "hidden_services"), [json!(["web"])]);
    let lifted = answer(node.request(Method::DELETE, MAINTENANCE).json(&json!({"host": "127.0.0.2"}))).await;
    assert_eq!(lifted.body["changed"], true);
    assert_eq!(ids(&node, "status=active").await, ["a"]);
}

#[tokio::test]
async fn machine_of_consul_is_refused_if_a_copy_at_another_address_would_stay() {
    let node = Node::start().await;
    for (id, host) in [("a", "127.0.0.2"), ("b", "127.0.0.3")] {
        let mut copy = web(id, host);
        copy["metadata"] = json!({"rollcall-machine": "box"});
        node.register(copy).await;
    }
    assert_eq!(Machine::new(&node, 2).put("/agent/maintenance?enable=true").await.status, 403);
    assert_eq!(ids(&node, "status=active").await, ["a", "b"]);
}

#[tokio::test]
async fn expiry_shows_in_the_metrics_and_in_the_changes_of_its_time() {
    let node = Node::start().await;
    let series = |name| format!(r#"rollcall_service_{name}{{tenant="default",service="Mail\"er"}}"#);
    let mailer = |ttl_ms| json!({"id": "m", "name": "Mail\"er", "url": "http://a", "ttl_ms": ttl_ms});
    node.register(mailer(600_000)).await;
    assert_eq!(node.metric(&series("instances_offered")).await, 1);
    node.register(mailer(1_000)).await;
    node.until("it is down", async || members(&node.get("/api/down").await, "services", "cause") == ["expiry"]).await;
    assert_eq!([node.metric(&series("instances_offered")).await, node.metric(&series("down")).await], [0, 1]);
    assert_eq!(node.get("/api/groups").await.body["total_count"], 0);
    let changes =
        async |query: &str, member| members(&node.get(&format!("/api/changes?{query}")).await, "changes", member);
    assert_eq!(changes("status=offline", "update_type").await, ["expired"]);
    let updated_at = changes("", "timestamp").await.remove(1);
    assert_eq!(
        changes(&format!("until={}", updated_at.as_str().unwrap()), "update_type").await,
        ["updated", "registered"]
    );
}

#[tokio::test]
async fn p10_down_services_and_orders_respect_tenants_visibility_and_scopes() {
    let (node, admin) = start_with_auth().await;
    let token = async |terms| make_token(&node, &admin, terms).await;
    let reader = token(json!({"role": "reader", "tenant": "default"})).await;
    let stranger = token(json!({"role": "operator", "tenant": "other"})).await;
    let team = token(json!({"role": "operator", "tenant": "default", "services": ["internal"]})).await;
    let order = async |token: &str, body: Value| {
        answer(node.request(Method::PUT, MAINTENANCE).bearer_auth(token).json(&body)).await.status
    };
    for name in ["private", "internal"] {
        let instance = json!({"id": name, "name": name, "visibility": name, "url": "http://a", "ttl_ms": 600_000});
        post(&node, &admin, "/api/services/register", &instance).await;
        post(&node, &admin, &format!("/api/services/{name}/heartbeat"), &json!({"status": "error"})).await;
    }
    let seen = [(&admin, &["internal", "private"][..]), (&reader, &["internal"]), (&stranger, &[])];
    for (token, names) in seen {
        assert_eq!(members(&get(&node, token, "/api/down").await, "services", "name"), names);
    }
    let metrics =
        node.request(Method::GET, "/metrics").bearer_auth(&admin).send().await.unwrap().text().await.unwrap();
    assert!(metrics.contains(r#"service="internal""#) && !metrics.contains(r#"service="private""#));
    assert_eq!(ask(&node, &team, Method::DELETE, "/api/down/private").await.status, 403);
    assert_eq!(ask(&node, &stranger, Method::DELETE, "/api/down/internal").await.body["dismissed"], false);
    assert_eq!(ask(&node, &team, Method::DELETE, "/api/down/internal").await.body["dismissed"], true);
    assert_eq!(members(&get(&node, &admin, "/api/down").await, "services", "name"), ["private"]);

    for name in ["private", "internal"] {
        assert_eq!(order(&admin, json!({"name": name})).await, 200);
    }
    for (token, names) in seen {
        assert_eq!(members(&get(&node, token, "/api/orders").await, "filters", "name"), names);
    }
    for (body, status) in
        [(json!({"host": "a"}), 403), (json!({"name": "private"}), 403), (json!({"name": "internal"}), 200)]
    {
        assert_eq!(order(&team, body).await, status);
    }
}

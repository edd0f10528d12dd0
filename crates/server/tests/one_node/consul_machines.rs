//! What belongs to a machine of Consul's clients: IDs, checks and maintenance.

use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::consul::Machine;
use crate::node::Node;

async fn passing(machine: &Machine, name: &str) -> Vec<Value> {
    machine.instances(&format!("{name}?passing"), "/Service/Address").await
}

#[tokio::test]
async fn three_machines_deregister_and_register_the_same_id() {
    let node = Node::start().await;
    let machines = [2, 3, 4].map(|number| Machine::new(&node, number));
    for expected in [404, 200] {
        for machine in &machines {
            assert_eq!(machine.put("/agent/service/deregister/web").await.status, expected);
            assert_eq!(machine.put("/agent/service/deregister/web").await.status, 404, "a retry");
            machine.register(json!({"Name": "web", "Port": 80})).await;
        }
        assert_eq!(passing(&machines[0], "web").await, ["127.0.0.2", "127.0.0.3", "127.0.0.4"]);
    }
    let nodes = machines[0].instances("web", "/Node/ID").await;
    assert!(nodes[0] != nodes[1] && nodes[1] != nodes[2], "Traefik tells them apart by {nodes:?}");
}

#[tokio::test]
async fn other_machine_finds_and_changes_nothing() {
    let node = Node::start().await;
    let [own, other] = [2, 3].map(|number| Machine::new(&node, number));
    own.register(json!({"Name": "web", "Port": 80, "Check": {"TTL": "10m"}})).await;
    let before = own.instances("web", "").await;
    for path in ["check/pass/service:web", "check/deregister/service:web", "service/maintenance/web?enable=true"] {
        assert_eq!(other.put(&format!("/agent/{path}")).await.status, 404, "{path}");
    }
    for path in ["service/web", "health/service/id/web", "health/service/name/web"] {
        assert_eq!(other.get(&format!("/agent/{path}")).await.status, 404, "{path}");
    }
    let check = json!({"Name": "open", "ServiceID": "web", "TTL": "10m"});
    assert_eq!(other.send("/agent/check/register", &check).await.status, 500);
    assert_eq!(other.send("/catalog/deregister", &json!({"Node": "127.0.0.2"})).await.status, 403);
    assert_eq!(other.get("/agent/services").await.body["web"]["Port"], 80);
    other.register(json!({"Name": "web", "Address": "127.0.0.2", "Port": 81})).await;
    assert_eq!(other.put("/agent/service/deregister/web").await.status, 200);
    assert_eq!(own.instances("web", "").await, before);

    for address in ["10.0.0.20", "10.0.0.21"] {
        own.register(json!({"Name": "web", "Address": address})).await;
        assert_eq!(own.instances("web", "/Service/Address").await, [address]);
    }
}

#[tokio::test]
async fn unique_ids_work_through_any_address_of_a_load_balancer() {
    let node = Node::start().await;
    let [a, b, c] = [2, 3, 4].map(|number| Machine::new(&node, number));
    let web = json!({"ID": "web-7f3a", "Name": "web", "Address": "10.0.0.5", "Check": {"TTL": "10m"}});
    a.register(web.clone()).await;
    assert_eq!(b.put("/agent/check/pass/service:web-7f3a").await.status, 200);
    c.register(web).await;
    assert_eq!(passing(&a, "web").await, ["10.0.0.5"]);
    assert_eq!(b.put("/agent/service/deregister/web-7f3a").await.status, 200);
    assert_eq!(a.get("/agent/services").await.body, json!({}));
}

#[tokio::test]
async fn shared_id_is_deregistered_from_anywhere_unless_it_is_ambiguous() {
    let mut settings: Settings = Node::founder();
    settings.protocols.consul.consul_shared_ids = Some(true);
    let node = Node::start_with(settings).await;
    let [a, b, other] = [2, 3, 4].map(|number| Machine::new(&node, number));
    for machine in [&a, &b] {
        machine.register(json!({"Name": "web"})).await;
    }
    let refused = other.put("/agent/service/deregister/web").await;
    assert!(refused.status == 400 && refused.body.to_string().contains("several machines"), "{refused:?}");
    for machine in [&a, &other] {
        assert_eq!(machine.put("/agent/service/deregister/web").await.status, 200);
    }
    assert_eq!(a.get("/agent/services").await.body, json!({}));
}

#[tokio::test]
async fn checks_and_maintenance_of_a_machine_count_for_all_its_services() {
    let node = Node::start().await;
    let [own, other] = [2, 3].map(|number| Machine::new(&node, number));
    assert_eq!(own.get("/agent/checks").await.body, json!({}));
    assert_eq!(own.send("/agent/check/register", &json!({"Name": "disk", "TTL": "10m"})).await.status, 200);
    assert_eq!(own.get("/agent/checks").await.body["disk"]["ServiceID"], "");
    for (machine, name) in [(&own, "web"), (&own, "db"), (&other, "web")] {
        machine.register(json!({ "Name": name })).await;
    }
    assert_eq!(other.put("/agent/check/pass/disk").await.status, 404);
    for (request, critical, word, code) in [
        ("check/fail/disk", Some("disk"), "critical", 503),
        ("check/warn/disk", None, "warning", 429),
        ("check/deregister/disk", None, "passing", 200),
        ("maintenance?enable=true", Some("_node_maintenance"), "maintenance", 503),
        ("service/maintenance/web?enable=false", Some("_node_maintenance"), "maintenance", 503),
        ("maintenance?enable=false", None, "passing", 200),
    ] {
        assert_eq!(own.put(&format!("/agent/{request}")).await.status, 200, "{request}");
        assert_eq!(passing(&own, "web").await.len(), 1 + usize::from(code == 200), "{request}");
        let listed = own.get("/health/state/critical?filter=ServiceID%20is%20empty").await.body;
        assert_eq!((listed[0]["CheckID"].as_str(), listed.get(1)), (critical, None), "{request}");
        let by_id = own.get("/agent/health/service/id/db?format=text").await;
        assert_eq!((by_id.status, by_id.body), (code, json!(word)));
        let by_name = own.get("/agent/health/service/name/web").await;
        assert_eq!((by_name.status, &by_name.body[0]["AggregatedStatus"]), (code, &json!(word)));
    }
}

#[tokio::test]
async fn catalog_has_services_without_an_agent() {
    let node = Node::start().await;
    let [a, b] = [2, 3].map(|number| Machine::new(&node, number));
    for (machine, name, address) in [(&a, "east", "10.0.0.4"), (&a, "west", "10.0.0.6"), (&b, "east", "10.0.0.5")] {
        let entry = json!({"Node": name, "Address": address, "Service": {"Service": "db", "Port": 5432}});
        assert_eq!(machine.send("/catalog/register", &entry).await.body, true);
    }
    assert_eq!(a.put("/agent/service/deregister/db").await.status, 404);
    assert_eq!(passing(&a, "db").await, ["10.0.0.5", "10.0.0.6"]);
    assert_eq!(a.instances("db", "/Node/Node").await, ["east", "west"]);
    assert_eq!(a.get("/catalog/node/west").await.body["Services"]["db"]["Port"], 5432);
    for (path, body, expected) in [
        ("register", json!({"Node": "east", "Check": {"Name": "up", "ServiceID": "db"}}), &["10.0.0.6"][..]),
        ("register", json!({"Node": "west", "Check": {"Name": "ping"}}), &[]),
        ("deregister", json!({"Node": "east", "CheckID": "up"}), &["10.0.0.5"]),
        ("deregister", json!({"Node": "east", "ServiceID": "db"}), &[]),
        ("register", json!({"Node": "west", "Check": {"Name": "ping", "Status": "passing"}}), &["10.0.0.6"]),
        ("deregister", json!({"Node": "west"}), &[]),
    ] {
        assert_eq!(b.send(&format!("/catalog/{path}"), &body).await.body, true, "{body}");
        assert_eq!(passing(&a, "db").await, expected, "{body}");
    }
    assert_eq!(a.get("/health/state/any").await.body, json!([]));
}

//! What belongs to a machine of Consul's clients: IDs, checks and maintenance.

use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::auth::{make_token, start_with_auth};
use crate::consul::Machine;
use crate::node::{Node, answer};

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

fn catalog_entry(node: &str, service: Value) -> Value {
    json!({"Node": node, "Address": node, "Service": service})
}

#[tokio::test]
async fn catalog_changes_the_service_of_a_machine() {
    let node = Node::start().await;
    let [replica, own, tool] = [2, 3, 4].map(|number| Machine::new(&node, number));
    replica.register(json!({"Name": "db", "Port": 81})).await;
    let active = json!({"Service": "db", "Port": 81, "Tags": ["active"], "Weights": {"Passing": 0, "Warning": 0}});
    assert_eq!(tool.send("/catalog/register", &catalog_entry("127.0.0.2", active.clone())).await.status, 403);
    for (address, name) in [("", "127.0.0.3"), ("10.0.0.5", "127.0.0.3"), ("10.0.0.5", "10.0.0.5")] {
        own.register(json!({
            "Name": "db", "Address": address, "Port": 81, "Tags": ["standby"], "Meta": {"a": "b"},
            "EnableTagOverride": true, "Check": {"TTL": "10m", "Status": "warning"},
        }))
        .await;
        let mut entry = catalog_entry(name, active.clone());
        entry["Service"]["Meta"] = json!({"role": "primary"});
        entry["Check"] = json!({"CheckID": "service:db", "ServiceID": "db", "Status": "passing"});
        assert_eq!(tool.send("/catalog/register", &entry).await.body, true);
        assert_eq!(tool.instances("db", "/Service/Tags").await, [json!([]), json!(["active"])]);
        assert_eq!(tool.instances("db?tag=active", "/Service/Meta/a").await, ["b"]);
        assert_eq!(tool.instances("db?tag=active", "/Checks/0/Status").await, ["warning"]);
        let mut failing = entry.clone();
        failing["Check"]["Status"] = json!("critical");
        entry["Check"]["CheckID"] = json!("further");
        for refused in [entry, failing, catalog_entry(name, json!({"Service": "db", "Port": 82}))] {
            assert_eq!(tool.send("/catalog/register", &refused).await.status, 400, "{refused}");
        }
        for path in ["/agent/check/pass/service:db", "/agent/service/deregister/db"] {
            assert_eq!(own.put(path).await.status, 200, "{path}");
        }
        assert_eq!(tool.instances("db", "/Node/Node").await, ["127.0.0.2"]);
    }
}

#[tokio::test]
async fn machine_takes_over_what_the_catalog_has_on_its_node() {
    let node = Node::start().await;
    let own = Machine::new(&node, 2);
    let mut entry = catalog_entry("127.0.0.2", json!({"Service": "db"}));
    entry["Check"] = json!({"Name": "fixed", "ServiceID": "db"});
    assert_eq!(own.send("/catalog/register", &entry).await.body, true);
    let other = Machine::new(&node, 3);
    other.register(json!({"ID": "db", "Name": "exporter", "Address": "127.0.0.2", "Port": 81})).await;
    assert_eq!(own.instances("db", "/Checks/0/CheckID").await, ["fixed"]);
    assert_eq!(other.put("/agent/service/deregister/db").await.status, 200);
    own.register(json!({"Name": "db"})).await;
    assert_eq!(own.instances("db", "/Checks/0/CheckID").await, ["service:db"]);
}

#[tokio::test]
async fn catalog_leaves_a_service_to_its_token() {
    let (node, admin) = start_with_auth().await;
    let token = async |role: &str| make_token(&node, &admin, json!({"role": role, "tenant": "default"})).await;
    let (own, other, operator) = (token("agent").await, token("agent").await, token("operator").await);
    let entry = catalog_entry("127.0.0.2", json!({"Service": "db", "Tags": ["active"]}));
    for (token, path, body, status) in [
        (&own, "/agent/service/register", &json!({"Name": "db", "Check": {"TTL": "10m"}}), 200),
        (&other, "/catalog/register", &entry, 403),
        (&operator, "/catalog/register", &entry, 200),
        (&own, "/agent/check/pass/service:db", &Value::Null, 200),
        (&operator, "/catalog/register", &catalog_entry("127.0.0.2", json!({"Service": "web"})), 200),
        (&own, "/agent/service/register", &json!({"Name": "web"}), 200),
    ] {
        let answered = answer(Machine::new(&node, 2).request(Method::PUT, path).bearer_auth(token).json(body)).await;
        assert_eq!(answered.status, status, "{path}: {answered:?}");
    }
}

#[tokio::test]
async fn machine_view_lists_one_machine_and_has_the_version_for_nomad() {
    for (view, version, services, checks) in [
        ("all", "1.7.3+", "box guest own", "service:box service:guest service:own"),
        ("machine", "1.8.0+", "box own", "service:box service:own"),
    ] {
        let mut settings: Settings = Node::founder();
        settings.protocols.consul.consul_agent_view = clap::ValueEnum::from_str(view, false).ok();
        let node = Node::start_with(settings).await;
        let [own, other] = [2, 3].map(|number| Machine::new(&node, number));
        for (machine, name, address) in [(&own, "own", ""), (&own, "box", "10.0.0.5"), (&other, "guest", "127.0.0.2")]
        {
            machine.register(json!({"Name": name, "Address": address})).await;
        }
        assert_eq!(other.put("/agent/maintenance?enable=true").await.status, 200);
        assert_eq!(other.get("/agent/checks").await.body["_node_maintenance"]["Status"], "critical");
        for (path, expected) in [("/agent/services", services), ("/agent/checks", checks)] {
            let mut ids: Vec<_> = own.get(path).await.body.as_object().unwrap().keys().cloned().collect();
            ids.sort();
            assert_eq!(ids.join(" "), expected, "{view}");
        }
        assert!(own.get("/agent/self").await.body["Config"]["Version"].as_str().unwrap().starts_with(version));
    }
}

#[tokio::test]
async fn copy_shows_its_machine_and_why_it_fails() {
    let node = Node::start().await;
    let client = Machine::new(&node, 2);
    node.register(json!({"id": "copy", "name": "db", "url": "tcp://10.0.0.5:81"})).await;
    for (status, machine, name, output) in [
        ("error", json!("Rack-1"), "Rack-1", "exit code 2"),
        ("active", json!("rack-2"), "rack-2", ""),
        ("degraded", Value::Null, "10.0.0.5", "exit code 2"),
    ] {
        let report =
            json!({"status": status, "metadata": {"rollcall-machine": machine, "rollcall-reason": "exit code 2"}});
        assert_eq!(
            answer(node.request(Method::POST, "/api/services/copy/heartbeat").json(&report)).await.status,
            200
        );
        for asked in [name, "10.0.0.5"] {
            let check = &client.get(&format!("/health/node/{asked}")).await.body[0];
            assert_eq!([&check["Node"], &check["Output"]], [name, output]);
            assert_eq!(
                client.get(&format!("/catalog/node-services/{asked}")).await.body["Services"][0]["ID"],
                "copy"
            );
            let twin = catalog_entry(asked, json!({"ID": "copy", "Service": "db"}));
            assert_eq!(client.send("/catalog/register", &twin).await.status, 400);
        }
    }
    assert_eq!(client.get("/health/node/rack-2").await.body, json!([]));
}

#[tokio::test]
async fn agent_names_the_callers_host_and_reloads_nothing() {
    let node = Node::start().await;
    let own = Machine::new(&node, 2);
    assert_eq!(own.get("/agent/host").await.body["Host"]["hostname"], "127.0.0.2");
    assert_eq!(own.put("/agent/reload").await.status, 501);
}

#[tokio::test]
async fn p11_catalog_cannot_grow_a_service_without_bound() {
    let node = Node::start().await;
    let own = Machine::new(&node, 2);
    own.register(json!({"Name": "db"})).await;
    for (key, status) in [("a", 200), ("b", 200), ("c", 400), ("a", 200)] {
        let entry = catalog_entry("127.0.0.2", json!({"Service": "db", "Meta": {key: "x".repeat(30_000)}}));
        assert_eq!(own.send("/catalog/register", &entry).await.status, status, "{key}");
    }
}

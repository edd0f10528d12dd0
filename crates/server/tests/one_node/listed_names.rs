//! The names under which Eureka's and Consul's clients see the services of other protocols.

use std::collections::BTreeSet;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Method;
use serde_json::{Value, json};

use crate::consul::Machine;
use crate::eureka::instance;
use crate::eureka_lists::summaries;
use crate::node::Node;

const AGENT: &str = "Hello World Agent";
const SUBSTITUTE: &str = "Hello-World-Agent--x2020";

fn encoded(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

async fn register(node: &Node, id: &str, name: &str) {
    let registered =
        node.register(json!({"id": id, "name": name, "url": "http://10.0.0.7", "ttl_ms": 600_000})).await;
    assert_eq!(registered.status, 201, "{registered:?}");
}

async fn catalog(machine: &Machine, query: &str) -> Vec<String> {
    let found = machine.get(&format!("/catalog/services{query}")).await;
    let names: BTreeSet<_> = found.body.as_object().expect("services by name").keys().cloned().collect();
    names.into_iter().collect()
}

async fn application(node: &Node, name: &str) -> Vec<String> {
    let found = node.eureka(Method::GET, &format!("/apps/{}", encoded(name))).await;
    assert_eq!(found.status, 200, "{name}: {found:?}");
    summaries(&json!({"application": [found.body["application"]]}))
}

#[tokio::test]
async fn p22_lists_give_each_service_its_own_name_that_a_uri_can_have() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    let names = [
        "a b",
        "a  b",
        "a-b",
        "a{b",
        "a%b",
        "a[b",
        "a|b",
        "a\"b",
        "a\\b",
        "a?b",
        "a#b",
        "a,b",
        "a(b",
        " a",
        "*",
        "..",
        "/",
        "ü b",
        "Ü b",
        "a\u{3000}b",
        "a-b--x20",
    ];
    for (number, name) in names.iter().enumerate() {
        register(&node, &format!("i{number}"), name).await;
    }
    let listed = catalog(&machine, "").await;
    assert_eq!(listed, catalog(&machine, "?filter=ServicePort==80").await);
    let mut ids = BTreeSet::new();
    for name in &listed {
        assert!(name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-'), "{name}");
        let [service]: [Value; 1] = machine.instances(name, "/Service").await.try_into().expect("one instance");
        assert_eq!(service["Service"], *name);
        let id = service["ID"].as_str().expect("an ID");
        let entry = [format!("{}/{id} ADDED UP", name.to_uppercase())];
        assert_eq!(application(&node, &name.to_lowercase()).await, entry);
        assert_eq!(summaries(&node.eureka_applications(&format!("/vips/{name}")).await), entry);
        ids.insert(id.to_owned());
    }
    assert_eq!(ids.len(), names.len());

    let all = node.eureka_applications("/apps").await;
    let applications = all["application"].as_array().expect("a list").iter();
    let applications: BTreeSet<_> = applications.map(|it| it["name"].as_str().expect("a name").to_owned()).collect();
    assert_eq!(applications, listed.iter().map(|name| name.to_uppercase()).collect());
    assert_eq!(node.eureka_applications("/apps/delta").await, all);
    // Spring finds a service by these addresses, so no two may share one.
    let mut vips = BTreeSet::new();
    for application in all["application"].as_array().expect("a list") {
        for vip in application["instance"][0]["vipAddress"].as_str().expect("addresses").split(',') {
            assert!(vips.insert(vip.to_owned()), "{vip}");
        }
    }
}

#[tokio::test]
async fn lookups_by_the_registered_name_show_that_name() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    register(&node, "agent", AGENT).await;
    let path = encoded(AGENT);
    assert_eq!(application(&node, AGENT).await, ["HELLO WORLD AGENT/agent ADDED UP"]);
    let by_vip = node.eureka_applications(&format!("/vips/{path}")).await;
    assert_eq!(by_vip["application"][0]["instance"][0]["vipAddress"], format!("{SUBSTITUTE},{AGENT}"));
    for name in [AGENT, SUBSTITUTE] {
        let path = encoded(name);
        let one = node.eureka(Method::GET, &format!("/apps/{path}/agent")).await.body;
        assert_eq!(one["instance"]["app"], name.to_uppercase());
        assert_eq!(node.eureka(Method::PUT, &format!("/apps/{path}/agent")).await.status, 200);
        assert_eq!(machine.instances(&path, "/Service/Service").await, [name]);
        for route in ["catalog/service", "health/checks"] {
            assert_eq!(machine.get(&format!("/{route}/{path}")).await.body[0]["ServiceName"], name, "{route}");
        }
        let filter = |operator: &str| format!("?filter={}", encoded(&format!("ServiceName {operator} {name:?}")));
        assert_eq!(catalog(&machine, &filter("==")).await, [SUBSTITUTE]);
        assert_eq!(catalog(&machine, &filter("!=")).await, [""; 0]);
    }
    assert_eq!(machine.get("/agent/services").await.body["agent"]["Service"], SUBSTITUTE);
}

#[tokio::test]
async fn protocol_returns_the_names_of_its_own_clients_unchanged() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    machine.register(json!({"ID": "c", "Name": "by consul", "Port": 80})).await;
    node.eureka_register(&instance("BY EUREKA", "e", json!({}))).await;
    assert_eq!(catalog(&machine, "").await, ["by consul", "by-eureka--x20"]);
    let applications = summaries(&node.eureka_applications("/apps").await);
    assert_eq!(applications, ["BY EUREKA/e ADDED UP", "BY-CONSUL--X20/c ADDED UP"]);

    register(&node, "native", "by consul").await;
    assert_eq!(machine.instances("by-consul--x20", "/Service/ID").await, ["native"]);
    assert_eq!(machine.put("/agent/service/deregister/c").await.status, 200);
    assert_eq!(catalog(&machine, "").await, ["by-consul--x20", "by-eureka--x20"]);
}

//! What Consul's clients read: instances of all protocols, in Consul's forms.

use rollcall_registry::Status;
use serde_json::{Value, json};

use crate::consul::Machine;
use crate::node::Node;

/// An agent of the native API.
fn ocr(id: &str, more: Value) -> Value {
    let mut agent = json!({
        "id": id, "name": "ocr", "type": "agent", "url": "https://10.0.0.7:9000/v1", "version": "1.4.2", "tags": ["gpu"],
        "capabilities": ["read-text"], "locality": {"zone": "b"}, "visibility": "public",
        "metadata": {"env": "prod", "cores": 8, "list": [1], "object": {}},
    });
    agent.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    agent
}

/// Registers four instances of two services. One of them has no address.
async fn start() -> (Node, Machine) {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    for instance in [
        ocr("ocr-1", json!({})),
        ocr("ocr-2", json!({"url": "http://10.0.0.8", "tags": ["GPU", "v2"], "metadata": {"zone": "own"}})),
        ocr("ocr-3", json!({"url": "soorma:x"})),
        json!({"id": "web-1", "name": "Web", "url": "http://10.0.0.8:81"}),
    ] {
        assert_eq!(node.register(instance).await.status, 201);
    }
    (node, machine)
}

/// What each entry of a list has at this place, with blanks between them.
fn joined(list: &Value, place: &str) -> String {
    let entries = list.as_array().unwrap_or_else(|| panic!("{list} is no list")).iter();
    let texts = entries.map(|entry| entry.pointer(place).and_then(Value::as_str).expect("a text"));
    texts.collect::<Vec<_>>().join(" ")
}

fn keys(object: &Value) -> String {
    let members = object.as_object().unwrap_or_else(|| panic!("{object} is no object"));
    members.keys().map(String::as_str).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn native_instance_has_consuls_form() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    assert_eq!(node.register(ocr("ocr-1", json!({}))).await.status, 201);
    let meta = json!({
        "env": "prod", "cores": "8", "version": "1.4.2", "zone": "b", "capabilities": "read-text", "secure": "true",
    });
    let found = machine.get("/health/service/ocr?passing").await;
    assert_eq!(found.header("content-type"), "application/json");
    assert_eq!(
        found.body,
        json!([{
            "Node": {"ID": "", "Node": "10.0.0.7", "Address": "10.0.0.7", "Datacenter": "dc1", "TaggedAddresses": {},
                "Meta": {}, "CreateIndex": 1, "ModifyIndex": 1},
            "Service": {"ID": "ocr-1", "Service": "ocr", "Tags": ["gpu"], "Address": "10.0.0.7", "Port": 9000,
                "TaggedAddresses": {}, "EnableTagOverride": false, "Meta": &meta,
                "Weights": {"Passing": 1, "Warning": 1}, "CreateIndex": 2, "ModifyIndex": 2},
            "Checks": [{"Node": "10.0.0.7", "CheckID": "service:ocr-1", "Name": "Service 'ocr' check",
                "Status": "passing", "Notes": "", "Output": "", "ServiceID": "ocr-1", "ServiceName": "ocr",
                "ServiceTags": ["gpu"], "Type": "ttl", "CreateIndex": 2, "ModifyIndex": 2}],
        }])
    );
    let entry = machine.get("/catalog/service/ocr").await.body[0].clone();
    for (member, expected) in [
        ("ID", json!("")),
        ("Node", json!("10.0.0.7")),
        ("Address", json!("10.0.0.7")),
        ("Datacenter", json!("dc1")),
        ("TaggedAddresses", json!({})),
        ("NodeMeta", json!({})),
        ("ServiceID", json!("ocr-1")),
        ("ServiceName", json!("ocr")),
        ("ServiceTags", json!(["gpu"])),
        ("ServiceAddress", json!("10.0.0.7")),
        ("ServicePort", json!(9000)),
        ("ServiceMeta", meta),
        ("ServiceWeights", json!({"Passing": 1, "Warning": 1})),
    ] {
        assert_eq!(entry[member], expected, "{member}");
    }
}

#[tokio::test]
async fn status_of_every_protocol_is_a_check() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    for status in Status::ALL {
        let instance = json!({"id": status.as_str(), "name": "web", "url": "http://a", "ttl_ms": 600_000});
        assert_eq!(node.register(instance).await.status, 201);
        let report = json!({ "status": status.as_str() });
        assert_eq!(node.post(&format!("/api/services/{status}/heartbeat"), &report).await.status, 200, "{status}");
    }
    let found = machine.get("/health/checks/web").await.body;
    assert_eq!(joined(&found, "/ServiceID"), "active degraded error maintenance offline");
    assert_eq!(joined(&found, "/Status"), "passing warning critical critical critical");
}

#[tokio::test]
async fn lists_have_the_same_instances_in_one_order() {
    let (_node, machine) = start().await;
    let health = machine.get("/health/service/ocr").await.body;
    assert_eq!(joined(&health, "/Service/ID"), "ocr-1 ocr-2", "without the one that has no address");
    let catalog = machine.get("/catalog/service/OCR").await.body;
    assert_eq!(joined(&catalog, "/ServiceID"), "ocr-1 ocr-2");
    assert_eq!(catalog[1]["ServiceMeta"]["zone"], "own", "the instance's own key wins");
    assert_eq!(machine.get("/catalog/services").await.body, json!({"Web": [], "ocr": ["GPU", "gpu", "v2"]}));

    let nodes = machine.get("/catalog/nodes").await.body;
    assert_eq!(joined(&nodes, "/Node"), "10.0.0.7 10.0.0.8");
    let on_node = machine.get("/catalog/node/10.0.0.8").await.body;
    assert_eq!(on_node["Node"], nodes[1]);
    assert_eq!(keys(&on_node["Services"]), "ocr-2 web-1");
    assert_eq!(on_node["Services"]["web-1"]["Port"], 81);
    assert_eq!(machine.get("/catalog/node/10.0.0.9").await.body, json!(null));
    let checks = machine.get("/health/node/10.0.0.8").await.body;
    assert_eq!(joined(&checks, "/CheckID"), "service:ocr-2 service:web-1");
    assert_eq!(machine.get("/health/node/10.0.0.9").await.body, json!([]));
    assert_eq!(keys(&machine.get("/agent/services").await.body), "ocr-1 ocr-2 web-1");
}

#[tokio::test]
async fn tags_and_status_select_instances() {
    let (node, machine) = start().await;
    let degraded = json!({"status": "degraded"});
    assert_eq!(node.post("/api/services/ocr-1/heartbeat", &degraded).await.status, 200);
    for (query, expected) in [
        ("", "ocr-1 ocr-2"),
        ("?passing=false&token=x", "ocr-1 ocr-2"),
        ("?passing", "ocr-2"),
        ("?passing=1", "ocr-2"),
        ("?passing=true", "ocr-2"),
        ("?tag=gpu", "ocr-1 ocr-2"),
        ("?tag=v2&tag=Gpu", "ocr-2"),
        ("?tag=gpu&tag=v3", ""),
        ("?filter=gpu%20in%20Service.Tags", "ocr-1"),
        ("?filter=Service.Meta.env%20%3D%3D%20prod%20and%20Checks.Status%20!%3D%20passing", "ocr-1"),
        ("?filter=Service.Meta%5B%22a-b%22%5D%20is%20empty&passing", "ocr-2"),
    ] {
        let found = machine.get(&format!("/health/service/ocr{query}")).await.body;
        assert_eq!(joined(&found, "/Service/ID"), expected, "{query}");
    }
    for (state, expected) in
        [("any", "ocr-1 ocr-2 web-1"), ("passing", "ocr-2 web-1"), ("warning", "ocr-1"), ("critical", "")]
    {
        let found = machine.get(&format!("/health/state/{state}")).await.body;
        assert_eq!(joined(&found, "/ServiceID"), expected, "{state}");
    }
    let filtered = machine.get("/health/state/any?filter=Status%20%3D%3D%20warning").await.body;
    assert_eq!(joined(&filtered, "/ServiceID"), "ocr-1");
    let filtered = machine.get("/catalog/services?filter=ServicePort%20%3D%3D%2081").await.body;
    assert_eq!(filtered, json!({"Web": []}));
    let filtered = machine.get("/agent/services?filter=Port%20%3D%3D%2081").await.body;
    assert_eq!(keys(&filtered), "web-1");
}

#[tokio::test]
async fn faulty_query_finds_nothing_out() {
    let (_node, machine) = start().await;
    for (path, fault) in [
        (
            "/health/service/ocr?filter=Service.Tag%20%3D%3D%20x",
            "filter is faulty at character 1: `Service.Tag` is not",
        ),
        ("/catalog/service/ocr?filter=Service.Tags%20is%20empty", "`Service.Tags` is not a field of this list"),
        ("/health/service/ocr?passing=maybe", "passing must be true or false"),
        ("/health/service/ocr?index=x", "index must be a whole number"),
        ("/health/service/ocr?index=1&wait=soon", "wait must be a duration"),
        ("/health/service/ocr?stale&consistent", "stale contradicts consistent"),
        ("/health/state/unknown", "state must be any, passing, warning or critical"),
        ("/catalog/services?node-meta=a:b", "node-meta is not supported"),
    ] {
        let refused = machine.get(path).await;
        assert!(
            refused.status == 400 && refused.body.as_str().is_some_and(|text| text.contains(fault)),
            "{refused:?}"
        );
    }
    for path in ["/health/service/ocr?dc=dc2", "/catalog/services?dc=dc2&index=1", "/catalog/nodes?dc=x"] {
        let refused = machine.get(path).await;
        assert_eq!((refused.status, refused.body), (500, json!("No path to datacenter")), "{path}");
    }
    assert_eq!(machine.get("/catalog/services?dc=dc1&near=_agent&cached&pretty").await.status, 200);
}

#[tokio::test]
async fn cluster_looks_like_a_consul_agent() {
    let mut settings = Node::founder();
    settings.protocols.consul.consul_datacenter = Some("lab".to_owned());
    settings.protocols.consul.consul_listen = Some("127.0.0.1:0".to_owned());
    let node = Node::start_with(settings).await;
    let machine = Machine::new(&node, 2);
    let address = node.base.replace("http://", "");
    assert_eq!(machine.get("/status/leader").await.body, json!(address));
    assert_eq!(machine.get("/status/peers").await.body, json!([address]));
    assert_eq!(machine.get("/catalog/datacenters").await.body, json!(["lab"]));
    let agent = machine.get("/agent/self").await;
    assert_eq!(agent.body["Config"]["Datacenter"], "lab");
    assert_eq!(agent.body["Config"]["NodeName"], "127.0.0.2");
    assert!(agent.body["Config"]["Version"].as_str().is_some_and(|it| it.starts_with("1.7.3+rollcall.")));
    assert_eq!(agent.body["Stats"]["consul"]["known_servers"], "1");
    assert_eq!(agent.header("x-consul-index"), "");
    let members = machine.get("/agent/members").await.body;
    assert_eq!((&members[0]["Addr"], &members[0]["Status"]), (&json!("127.0.0.1"), &json!(1)));

    // The same node at the port that clients expect.
    let listen = node.consul.expect("the node has a port for Consul's clients");
    let machine = Machine::at(format!("http://{listen}"), 2);
    assert_eq!(machine.get("/status/leader").await.body, json!(address));
}

#[tokio::test]
async fn too_large_list_is_an_error_and_never_a_part() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    // Together more than 16 MiB.
    let metadata = json!({"text": "x".repeat(60_000)});
    for number in 0..300 {
        let id = format!("big-{number}");
        let instance = json!({"id": id, "name": "big", "url": "http://a", "ttl_ms": 600_000, "metadata": &metadata});
        assert_eq!(node.register(instance).await.status, 201);
    }
    for path in ["/health/service/big", "/catalog/service/big", "/catalog/node/a", "/agent/services"] {
        let refused = machine.get(path).await;
        let advice = refused.body.as_str().is_some_and(|text| text.contains("use `filter`"));
        assert!(refused.status == 413 && advice, "{path}: {} {}", refused.status, refused.body.to_string().len());
    }
    assert_eq!(machine.get("/health/checks/big").await.body.as_array().map(Vec::len), Some(300));
    let found = machine.get("/health/service/big?filter=Service.ID%20%3D%3D%20big-7").await.body;
    assert_eq!(joined(&found, "/Service/ID"), "big-7");
}

//! Consul's clients register instances, each at the Consul agent of its machine.

use std::net::Ipv4Addr;

use futures_util::future::join_all;
use reqwest::{Client, Method, RequestBuilder};
use serde_json::{Value, json};

use crate::node::{Answer, Node, TIMEOUT, answer};

/// A machine with its own address. The node takes it for a Consul agent.
pub(crate) struct Machine {
    base: String,
    client: Client,
}

impl Machine {
    /// `number` is the last part of the address in 127.0.0.0/8.
    pub(crate) fn new(node: &Node, number: u8) -> Self {
        Self::at(node.base.clone(), number)
    }

    /// A machine whose requests go to another address of a node.
    pub(crate) fn at(base: String, number: u8) -> Self {
        let address = Ipv4Addr::new(127, 0, 0, number);
        let client = Client::builder().no_proxy().tls_certs_only([]).local_address(std::net::IpAddr::V4(address));
        Self { base, client: client.build().expect("a client") }
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.client.request(method, format!("{}/v1{path}", self.base)).timeout(TIMEOUT)
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        answer(self.request(Method::GET, path)).await
    }

    pub(crate) async fn put(&self, path: &str) -> Answer {
        answer(self.request(Method::PUT, path)).await
    }

    pub(crate) async fn try_register(&self, service: &Value) -> Answer {
        self.send("/agent/service/register", service).await
    }

    /// Sends a body as `curl -X PUT --data` does.
    pub(crate) async fn send(&self, path: &str, body: &Value) -> Answer {
        let request = self.request(Method::PUT, path).body(body.to_string());
        answer(request.header("content-type", "application/x-www-form-urlencoded")).await
    }

    pub(crate) async fn register(&self, service: Value) {
        let registered = self.try_register(&service).await;
        assert_eq!((registered.status, &registered.body), (200, &json!("")), "{service}: {registered:?}");
    }

    /// What each instance of a service has at this place.
    pub(crate) async fn instances(&self, name: &str, pointer: &str) -> Vec<Value> {
        let found = self.get(&format!("/health/service/{name}")).await;
        assert_eq!(found.status, 200, "{found:?}");
        let entries = found.body.as_array().expect("a list").iter();
        entries.map(|entry| entry.pointer(pointer).cloned().unwrap_or_default()).collect()
    }
}

#[tokio::test]
async fn consul_registration_becomes_a_native_one() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    let meta = json!({"secure": "false", "zone": "a", "capabilities": "pay,refund", "version": "2.0"});
    machine
        .register(json!({
            "ID": "orders-8080", "Name": "orders", "Address": "10.0.0.5", "Port": 8080, "Tags": ["blue"], "Meta": meta,
            "Weights": {"Passing": 10}, "Check": {"TTL": "30s", "DeregisterCriticalServiceAfter": "10m"},
        }))
        .await;
    let native = node.get("/api/services/orders-8080").await.body;
    for (member, expected) in [
        ("id", json!("orders-8080")),
        ("name", json!("orders")),
        ("type", json!("service")),
        ("url", json!("http://10.0.0.5:8080")),
        ("tags", json!(["blue"])),
        ("metadata", meta.clone()),
        ("locality", json!({"zone": "a"})),
        ("capabilities", json!(["pay", "refund"])),
        ("version", json!("2.0")),
        ("weight", json!(10)),
        ("ttl_ms", json!(30_000)),
        ("reap_after_ms", json!(600_000)),
        ("visibility", json!("internal")),
        ("status", json!("error")),
    ] {
        assert_eq!(native[member], expected, "{member}");
    }
    let found = machine.get("/agent/service/orders-8080").await.body;
    assert_eq!((&found["Meta"], &found["Weights"]), (&meta, &json!({"Passing": 10, "Warning": 1})));
}

#[tokio::test]
async fn members_have_any_spelling_and_defaults() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    let body = json!({"name": "web", "enable_tag_override": true, "tags": null, "meta": {"none": null},
        "check": {"ttl": "10.0s"}, "kind": "x"});
    let request = machine.request(Method::PUT, "/agent/service/register").body(body.to_string());
    assert_eq!(answer(request).await.status, 200, "without a content type");
    machine.register(json!({"Name": "db", "Address": "fd00::7", "Port": 5432, "Meta": {"secure": "true"}})).await;
    machine.register(json!({"Name": "cache", "Address": "Cache.example", "Meta": {"scheme": "redis"}})).await;

    let web = machine.get("/agent/service/web").await.body;
    assert_eq!((&web["ID"], &web["Address"], &web["Port"]), (&json!("web"), &json!("127.0.0.2"), &json!(0)));
    assert_eq!((&web["Tags"], &web["Meta"], &web["EnableTagOverride"]), (&json!([]), &json!({}), &json!(true)));
    for (id, url, ttl_ms) in [
        ("web", "http://127.0.0.2", 10_000_u64),
        ("db", "https://[fd00::7]:5432", 2_592_000_000),
        ("cache", "redis://cache.example", 2_592_000_000),
    ] {
        let native = node.get(&format!("/api/services/{id}")).await.body;
        assert_eq!((&native["url"], &native["ttl_ms"]), (&json!(url), &json!(ttl_ms)));
        assert_eq!(native["reap_after_ms"], 259_200_000);
    }
}

#[tokio::test]
async fn machines_can_have_the_same_id() {
    let node = Node::start().await;
    let [a, b] = [2, 3].map(|number| Machine::new(&node, number));
    let orders = json!({"ID": "orders-8080", "Name": "orders", "Port": 8080, "Check": {"TTL": "10m"}});
    a.register(orders.clone()).await;
    b.register(orders.clone()).await;
    assert_eq!(a.instances("orders", "/Service/ID").await, ["orders-8080"; 2]);
    assert_eq!(a.instances("orders", "/Service/Address").await, ["127.0.0.2", "127.0.0.3"]);
    assert_eq!(node.get("/api/services/orders-8080@127.0.0.3").await.body["url"], "http://127.0.0.3:8080");

    // Each means its own instance, although no request names an address.
    assert_eq!(b.put("/agent/check/pass/service:orders-8080").await.status, 200);
    assert_eq!(a.instances("orders", "/Checks/0/Status").await, ["critical", "passing"]);
    assert_eq!(a.get("/agent/service/orders-8080").await.body["Address"], "127.0.0.2");
    assert_eq!(b.get("/agent/service/orders-8080").await.body["Address"], "127.0.0.3");
    assert_eq!(b.get("/agent/services").await.body["orders-8080"]["Address"], "127.0.0.3");
    assert_eq!(b.get("/agent/services").await.body["orders-8080@127.0.0.2"]["ID"], "orders-8080");

    // The other instance keeps its id when the plain one becomes free.
    assert_eq!(a.put("/agent/service/deregister/orders-8080").await.status, 200);
    b.register(orders).await;
    assert_eq!(a.instances("orders", "/Service/Address").await, ["127.0.0.3"]);
    assert_eq!(a.instances("orders", "/Checks/0/Status").await, ["passing"]);
    assert_eq!(a.put("/agent/service/deregister/orders-8080").await.status, 404);
    assert_eq!(b.put("/agent/service/deregister/orders-8080").await.status, 200);
    assert_eq!(a.instances("orders", "").await, [json!(null); 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn request_at_another_node_means_the_callers_own_instance() {
    let first = Node::start().await;
    let second = Node::join(&first).await;
    let [a, b] = [2, 3].map(|number| Machine::new(&first, number));
    let b_at_second = Machine::new(&second, 3);
    let orders = json!({"ID": "orders-8080", "Name": "orders", "Check": {"TTL": "10m"}});
    a.register(orders.clone()).await;
    for _ in 0..30 {
        b.register(orders.clone()).await;
        // The second node may know only the other machine's instance yet.
        assert_eq!(b_at_second.put("/agent/service/deregister/orders-8080").await.status, 200);
        assert_eq!(a.instances("orders", "/Service/Address").await, ["127.0.0.2"]);
    }
}

#[tokio::test]
async fn registrations_at_once_replace_none() {
    let node = Node::start().await;
    let machines: Vec<_> = (2..10).map(|number| Machine::new(&node, number)).collect();
    join_all(machines.iter().map(|machine| machine.register(json!({"Name": "web", "Port": 80})))).await;
    let mut addresses = machines[0].instances("web", "/Service/Address").await;
    addresses.sort_by_key(Value::to_string);
    assert_eq!(addresses, (2..10).map(|number| json!(format!("127.0.0.{number}"))).collect::<Vec<_>>());
}

#[tokio::test]
async fn reserved_word_can_be_an_id() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    for id in ["watch", "a/b:c d"] {
        machine.register(json!({"ID": id, "Name": "n", "Check": {"TTL": "10m"}})).await;
        let encoded = id.replace('/', "%2F").replace(':', "%3A").replace(' ', "%20");
        for id in [id, &encoded] {
            assert_eq!(machine.put(&format!("/agent/check/pass/service:{id}")).await.status, 200, "{id}");
        }
        assert_eq!(machine.get(&format!("/agent/service/{encoded}")).await.body["ID"], id);
        assert_eq!(machine.put(&format!("/agent/service/deregister/{encoded}")).await.status, 200);
    }
}

#[tokio::test]
async fn maintenance_survives_heartbeats() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    machine.register(json!({"ID": "web-1", "Name": "web", "Check": {"TTL": "10m", "Status": "passing"}})).await;
    for query in ["", "?enable=", "?enable=maybe"] {
        let refused = machine.put(&format!("/agent/service/maintenance/web-1{query}")).await;
        assert_eq!((refused.status, refused.body), (400, json!("enable must be true or false")), "{query}");
    }
    assert_eq!(machine.put("/agent/service/maintenance/web-1?enable=true&reason=new%20disk").await.status, 200);
    assert_eq!(machine.put("/agent/check/pass/service:web-1").await.status, 200);
    let checks = &machine.instances("web", "/Checks").await[0];
    assert_eq!((&checks[0]["CheckID"], &checks[0]["Status"]), (&json!("service:web-1"), &json!("passing")));
    let expected = json!(["_service_maintenance:web-1", "Service Maintenance Mode", "critical", "new disk"]);
    let order = ["CheckID", "Name", "Status", "Output"].map(|member| checks[1][member].clone());
    assert_eq!(json!(order), expected);
    assert_eq!(machine.get("/health/service/web?passing").await.body, json!([]));
    assert_eq!(node.get("/api/services/web-1").await.body["status"], "maintenance");

    assert_eq!(machine.put("/agent/service/maintenance/web-1?enable=false").await.status, 200);
    assert_eq!(machine.instances("web", "/Checks/1").await, [json!(null)]);
    assert_eq!(machine.put("/agent/service/maintenance/web-2?enable=true").await.status, 404);

    for path in ["maintenance/web-1?enable=true", "deregister/web-1"] {
        assert_eq!(machine.put(&format!("/agent/service/{path}")).await.status, 200);
    }
    machine.register(json!({"ID": "web-1", "Name": "web"})).await;
    assert_eq!(machine.instances("web?passing", "/Service/ID").await, ["web-1"], "it ends with the instance");
}

#[tokio::test]
async fn faulty_registration_names_every_fault() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    for (body, faults) in [
        (json!([]), vec!["must be an object"]),
        (json!({"ID": "a"}), vec!["Name is required"]),
        (
            json!({"Name": "a", "Port": 70_000, "Tags": [1]}),
            vec!["Port must be a whole number", "Tags[0] must be a string"],
        ),
        (json!({"Name": "a", "Address": "10.0.0.5:80"}), vec!["Address must be an IP address or a host name"]),
        (json!({"Name": "a", "Meta": {"b": 1}}), vec!["Meta.b must be a string"]),
        (json!({"Name": "a", "Weights": {"Passing": 0}}), vec!["Weights.Passing must be a whole number from 1"]),
        (json!({"Name": "a", "Namespace": "other"}), vec!["Namespace must be that of the request"]),
        (json!({"Name": "a", "Tags": vec!["t"; 1_025]}), vec!["Tags has 1025 entries, at most 1024 are allowed"]),
        (
            json!({"Name": "a", "Adress": "10.0.0.5", "Chek": {"TTL": "10s"}, "prot": 80}),
            vec!["Adress is unknown: did you mean Address?", "Chek is unknown", "prot is unknown"],
        ),
        (json!({"Name": "a", "Check": {"TTL": "10s", "Satus": "passing"}}), vec!["Check.Satus is unknown"]),
        (json!({"Name": "a", "connect": {"sidecar_service": {}}}), vec!["Connect.SidecarService is not supported"]),
        (json!({"Name": "x".repeat(257)}), vec!["Name is 257 bytes long, at most 256 are allowed"]),
    ] {
        let refused = machine.try_register(&body).await;
        let text = refused.body.as_str().expect("a text");
        assert!(refused.status == 400 && faults.iter().all(|fault| text.contains(fault)), "{body}: {refused:?}");
    }
    let empty = machine.put("/agent/service/register").await;
    assert_eq!((empty.status, empty.body), (400, json!("a JSON body is required")));
    let large = machine.try_register(&json!({"Name": "x".repeat(70_000)})).await;
    assert_eq!(large.status, 413, "{large:?}");
    assert_eq!(machine.get("/catalog/services").await.body, json!({}));
}

#[tokio::test]
async fn odd_registrations_come_back_and_harm_no_list() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    let tags: Vec<_> = (0..100).map(|n| "x".repeat(4 * n)).collect();
    let tagged = json!({"grpc": {"Address": "grpc://10.0.0.5:9000", "Port": 9000}});
    let web = json!({"Name": "web", "Address": "0.0.0.0", "Tags": tags, "TaggedAddresses": tagged, "Tag": "beside Tags",
        "Connect": {"Native": false, "SidecarService": null}, "Future": 1});
    machine.register(web).await;
    machine.register(json!({"ID": "odd", "Name": "web", "Address": "a..invalid"})).await;
    assert_eq!(machine.instances("web", "/Service/Address").await, ["127.0.0.2"]);
    assert_eq!(machine.instances("web/", "/Service/Tags").await, [json!(tags)]);
    let by_port = "web?filter=Service.TaggedAddresses.grpc.Port==9000";
    let found = &machine.instances(by_port, "/Service/TaggedAddresses").await[0];
    assert_eq!((&found["grpc"], &found["lan_ipv4"]["Address"]), (&tagged["grpc"], &json!("127.0.0.2")));
    for name in ["/", "api", "api/"] {
        machine.register(json!({ "Name": name })).await;
        assert_eq!(machine.instances(name, "/Service/Service").await, [name]);
    }
    for id in ["/", "api/", "odd", "web/"] {
        assert_eq!(machine.put(&format!("/agent/service/deregister/{id}")).await.status, 200, "{id}");
    }
    assert_eq!(machine.get("/catalog/services").await.body, json!({"api": []}));
}

#[tokio::test]
async fn named_ports_come_back_and_the_default_one_is_the_port() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    let ports =
        json!([{"Name": "admin", "Port": 81, "Default": false}, {"Name": "http", "Port": 80, "Default": true}]);
    machine.register(json!({"Name": "web", "Ports": ports})).await;
    let service = &machine.instances("web", "/Service").await[0];
    assert_eq!((&service["Port"], &service["Ports"]), (&json!(80), &ports));
    assert_eq!(machine.get("/catalog/service/web").await.body[0]["ServicePorts"], ports);
    assert_eq!(node.get("/api/services/web").await.body["url"], "http://127.0.0.2:80");

    let refused = machine.try_register(&json!({"Name": "web", "Ports": [80]})).await;
    assert!(refused.status == 400 && refused.body.to_string().contains("named ports"), "{refused:?}");
    machine.register(json!({"Name": "web", "Port": 82, "Ports": [80]})).await;
    assert_eq!(machine.instances("web", "/Service/Port").await, [82]);
}

#[tokio::test]
async fn questions_about_what_rollcall_lacks_get_no_wrong_answer() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    machine.register(json!({"Name": "web", "Port": 80})).await;
    for (path, status) in [
        ("/health/service/web?peer=other", 400),
        ("/catalog/services?partition=eu", 400),
        ("/health/service/web?partition=default", 200),
        ("/agent/metrics", 501),
        ("/agent/version", 501),
    ] {
        assert_eq!(machine.get(path).await.status, status, "{path}");
    }
    for (filter, count) in [
        ("Service.Connect.Native==false", 1),
        ("Service.Connect.Native==true", 0),
        ("Service.Proxy.DestinationServiceName==web", 0),
    ] {
        assert_eq!(machine.instances(&format!("web?filter={filter}"), "").await.len(), count, "{filter}");
    }
}

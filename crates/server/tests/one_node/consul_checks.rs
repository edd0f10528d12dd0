//! Checks of Consul's clients: TTLs that they renew themselves, and checks by the nodes.

use serde_json::{Value, json};

use crate::agent::{Agent, Behavior};
use crate::checks;
use crate::consul::Machine;
use crate::node::{Answer, Node};

async fn status(machine: &Machine, name: &str) -> Value {
    machine.instances(name, "/Checks/0/Status").await.pop().unwrap_or_default()
}

fn text(answer: &Answer) -> &str {
    answer.body.as_str().expect("a text")
}

#[tokio::test]
async fn reports_change_the_status() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    machine.register(json!({"ID": "web-1", "Name": "web", "Check": {"TTL": "10m"}})).await;
    assert_eq!(status(&machine, "web").await, "critical", "until the first report");
    for (report, expected, native) in
        [("pass", "passing", "active"), ("warn", "warning", "degraded"), ("fail", "critical", "error")]
    {
        let reported = machine.put(&format!("/agent/check/{report}/service:web-1?note=x")).await;
        assert_eq!((reported.status, reported.body), (200, json!("")));
        assert_eq!(status(&machine, "web").await, expected);
        assert_eq!(node.get("/api/services/web-1").await.body["status"], native);
    }
    let update = async |body: &'static str| {
        let request = machine.request(reqwest::Method::PUT, "/agent/check/update/service%3Aweb-1").body(body);
        crate::node::answer(request).await
    };
    assert_eq!(update(r#"{"Status": "passing", "Output": "fine"}"#).await.status, 200);
    assert_eq!(status(&machine, "web").await, "passing");
    let refused = update(r#"{"Status": "fine"}"#).await;
    assert_eq!((refused.status, text(&refused)), (400, "Status must be passing, warning or critical"));

    // A repeated report changes nothing that others see.
    let revision = node.get("/api/services/web-1").await.body["revision"].clone();
    assert_eq!(machine.put("/agent/check/pass/service:web-1?note=another").await.status, 200);
    assert_eq!(node.get("/api/services/web-1").await.body["revision"], revision);
}

#[tokio::test]
async fn missed_ttl_is_critical_until_the_next_pass() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    machine.register(json!({"ID": "web-1", "Name": "web", "Check": {"TTL": "1s", "Status": "passing"}})).await;
    node.until("the TTL expires", async || status(&machine, "web").await == "critical").await;
    assert_eq!(machine.instances("web", "/Checks/0/Output").await, ["the TTL expired without a heartbeat"]);
    assert_eq!(machine.get("/catalog/services").await.body, json!({"web": []}), "it stays registered");
    node.until("a report makes it passing again", async || {
        machine.put("/agent/check/pass/service:web-1").await.status == 200
            && status(&machine, "web").await == "passing"
    })
    .await;

    // A registration is no report.
    node.until("the TTL expires again", async || status(&machine, "web").await == "critical").await;
    machine.register(json!({"ID": "web-1", "Name": "web", "Check": {"TTL": "10m", "Status": "passing"}})).await;
    assert_eq!(status(&machine, "web").await, "critical");
    assert_eq!(machine.put("/agent/check/pass/service:web-1").await.status, 200);
    assert_eq!(status(&machine, "web").await, "passing");
}

#[tokio::test]
async fn repeated_registration_keeps_the_state() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    let web = |port: u16| json!({"ID": "web-1", "Name": "web", "Port": port, "Check": {"TTL": "10m"}});
    machine.register(web(80)).await;
    assert_eq!(machine.put("/agent/check/warn/service:web-1").await.status, 200);
    for port in [80, 81] {
        machine.register(web(port)).await;
        assert_eq!(machine.instances("web", "/Service/Port").await, [port]);
        assert_eq!(status(&machine, "web").await, "warning");
    }
    let plain = json!({"ID": "web-1", "Name": "web", "Port": 81});
    machine.register(plain.clone()).await;
    assert_eq!(status(&machine, "web").await, "warning");
    // Without a check, it always passes. With a new one, it must report first.
    assert_eq!(machine.send("/agent/service/register?replace-existing-checks=true", &plain).await.status, 200);
    assert_eq!(status(&machine, "web").await, "passing");
    machine.register(web(81)).await;
    assert_eq!(status(&machine, "web").await, "critical");
}

#[tokio::test]
async fn checks_have_ids_and_names() {
    let (node, agent) = (checks::node().await, Agent::start(Behavior::Code(500)).await);
    let machine = Machine::new(&node, 2);
    let http = json!({"HTTP": agent.url(), "Interval": "1h", "Notes": "n", "Method": "get"});
    machine.register(json!({"ID": "a:1", "Name": "a", "Checks": [{"TTL": "10m"}, http]})).await;
    machine
        .register(json!({"ID": "b", "Name": "b", "Check": {"CheckID": "alive", "Name": "Alive", "TTL": "10m"}}))
        .await;
    machine.register(json!({"ID": "c", "Name": "c", "Check": {}})).await;
    let listed = machine.get("/agent/checks").await.body;
    let checks: Vec<_> = listed.as_object().expect("an object").iter().collect();
    let of = |member: &str| checks.iter().map(|(_, check)| check[member].clone()).collect::<Vec<_>>();
    assert_eq!(of("CheckID"), ["service:a:1:1", "service:a:1:2", "alive", "service:c"]);
    assert_eq!(of("Name"), ["Service 'a' check", "Service 'a' check", "Alive", "Service 'c' check"]);
    assert_eq!(of("Type"), ["ttl", "http", "ttl", "ttl"]);
    assert_eq!(of("Status"), ["critical", "critical", "critical", "passing"]);
    assert!(checks.iter().all(|(key, check)| check["CheckID"] == **key), "{checks:?}");

    for id in ["service:a:1:1", "alive", "service:c"] {
        for _ in 0..2 {
            assert_eq!(machine.put(&format!("/agent/check/pass/{id}")).await.status, 200, "{id}");
        }
    }
    let refused = machine.put("/agent/check/pass/service:a:1:2").await;
    assert!(refused.status == 400 && text(&refused).contains("takes no reports"), "{refused:?}");
    for id in ["service:d", "service:a:1", "a", "Alive"] {
        let unknown = machine.put(&format!("/agent/check/pass/{id}")).await;
        assert_eq!(unknown.status, 404, "{id}");
        assert!(text(&unknown).starts_with(&format!("Unknown check ID \"{id}\". Ensure that ")), "{unknown:?}");
    }
    let unknown = machine.put("/agent/service/deregister/d").await;
    assert!(unknown.status == 404 && text(&unknown).starts_with("Unknown service ID \"d\". "), "{unknown:?}");
}

#[tokio::test]
async fn node_checks_the_url_of_the_check() {
    let (node, agent) = (checks::node().await, Agent::start(Behavior::Code(500)).await);
    let machine = Machine::new(&node, 2);
    // The service itself has another port, which the nodes leave alone.
    let service = Agent::start(Behavior::Code(200)).await;
    let port = service.address.port();
    let at_service = |id: &str, name: &str| json!({"ID": id, "Name": name, "Address": "127.0.0.1", "Port": port});
    let check = json!({"HTTP": format!("{}/health?deep=1", agent.url()), "Interval": "1s", "Timeout": "10s"});
    let mut web = at_service("web-1", "web");
    web["Check"] = check.clone();
    machine.register(web).await;
    assert_eq!(status(&machine, "web").await, "critical", "before the first check");
    for (behavior, expected) in [(200, "passing"), (429, "warning"), (404, "critical"), (204, "passing")] {
        agent.set(Behavior::Code(behavior));
        node.until(&format!("{behavior} is {expected}"), async || status(&machine, "web").await == expected).await;
    }
    assert!(agent.requests().iter().all(|head| head.starts_with("GET /health?deep=1 HTTP/1.1\r\n")));

    // Both checks count, and each shows its own status.
    let mut db = at_service("db-1", "db");
    db["Checks"] = json!([{"TTL": "10m"}, check]);
    machine.register(db).await;
    assert_eq!(machine.put("/agent/check/pass/service:db-1:1").await.status, 200);
    agent.set(Behavior::Code(500));
    node.until("the second check fails", async || {
        machine.instances("db", "/Checks/1/Output").await[0].to_string().contains("500")
    })
    .await;
    assert_eq!(machine.instances("db", "/Checks/0/Status").await, ["passing"]);
    assert_eq!(machine.get("/health/service/db?passing=1").await.body, json!([]));
    assert!(service.requests().is_empty(), "{:?}", service.requests());
}

#[tokio::test]
async fn impossible_check_is_refused_with_its_reason() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    let agent = Agent::start(Behavior::Code(200)).await;
    let (port, local) = (agent.address.port(), format!("localhost:{}", agent.address.port()));
    let http = json!({"HTTP": agent.url(), "Interval": "10s"});
    let with = |member: &str, value: Value| {
        let mut check = http.clone();
        check[member] = value;
        json!({ "Check": check })
    };
    for (checks, fault) in [
        (json!({"Check": {"Args": ["true"], "Interval": "10s"}}), "Check.Args is not supported"),
        (json!({"Check": {"script": "true", "interval": "10s"}}), "Check.Script is not supported"),
        (json!({"Check": {"docker_container_id": "x"}}), "Check.DockerContainerID is not supported"),
        (json!({"Check": {"AliasService": "x"}}), "Check.AliasService is not supported"),
        (json!({"Check": {"H2PING": "x:1"}}), "Check.H2PING is not supported"),
        (json!({"Check": {"UDP": "x:1"}}), "Check.UDP is not supported"),
        (json!({"Check": {"OSService": "x"}}), "Check.OSService is not supported"),
        (with("Method", json!("POST")), "Check.Method must be GET"),
        (with("Header", json!({"a": [1]})), "Check.Header must be an object"),
        (with("Body", json!("x")), "Check.Body is not supported"),
        (with("Interval", json!("")), "Check.Interval is required"),
        (with("Interval", json!("soon")), "Check.Interval must be a duration"),
        (with("TTL", json!("1m")), "Check.TTL cannot be combined"),
        (with("HTTP", json!("/health")), "Check.HTTP "),
        (json!({"Check": {"TTL": "25h"}}), "Check.TTL is 90000000 ms, at most 86400000 are allowed"),
        (json!({"Check": {"TTL": "1m", "Status": "up"}}), "Check.Status must be passing, warning or critical"),
        (json!({"Check": {"Name": "x"}}), "Check.TTL is required"),
        (json!({"Check": {"TCP": "db", "Interval": "1s"}}), "Check.TCP must be HOST:PORT"),
    ] {
        let mut service = json!({"ID": "web-1", "Name": "web", "Address": "127.0.0.1", "Port": port});
        service.as_object_mut().expect("an object").extend(checks.as_object().expect("an object").clone());
        let refused = machine.try_register(&service).await;
        assert!(refused.status == 400 && text(&refused).contains(fault), "{service}: {refused:?}");
    }
    // By default, the nodes may not check private addresses.
    for check in [http, json!({"TCP": local, "Interval": "10s"})] {
        let service = json!({"Name": "web", "Address": "127.0.0.1", "Port": port, "Check": check});
        let refused = machine.try_register(&service).await;
        let text = text(&refused);
        assert!(refused.status == 400 && text.contains("check_allow") && text.contains("127.0.0.1"), "{refused:?}");
    }
    assert_eq!(machine.get("/catalog/services").await.body, json!({}), "none was registered");
}

#[tokio::test]
async fn ttl_and_removal_have_a_minimum() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    machine.register(json!({"Name": "a", "Check": {"TTL": "10ms", "DeregisterCriticalServiceAfter": "30s"}})).await;
    let native = node.get("/api/services/a").await.body;
    assert_eq!((&native["ttl_ms"], &native["reap_after_ms"]), (&json!(1_000), &json!(60_000)));
}

#[tokio::test]
async fn vaults_service_is_critical_when_its_reports_stop() {
    let node = Node::start().await;
    let vault = Machine::new(&node, 2);
    let id = "vault:127.0.0.2:8200";
    let (check, pass) = (format!("{id}:vault-sealed-check"), format!("/agent/check/pass/{id}:vault-sealed-check"));
    let service = |tag: &str| json!({"ID": id, "Name": "vault", "Tags": [tag], "Address": "127.0.0.2", "Port": 8200, "Check": null});
    assert_eq!(vault.get("/catalog/service/vault?stale=").await.body, json!([]));
    vault.register(service("standby")).await;
    let sealed =
        json!({"ID": check, "Name": "Vault Sealed Status", "ServiceID": id, "TTL": "1s", "Status": "critical"});
    assert_eq!(vault.send("/agent/check/register", &sealed).await.status, 200);
    assert_eq!(status(&vault, "vault").await, "critical");
    vault.register(service("active")).await;
    let passes = async || vault.put(&pass).await.status == 200 && status(&vault, "vault").await == "passing";
    node.until("Vault is unsealed", passes).await;
    node.until("its reports stop", async || status(&vault, "vault").await == "critical").await;
    assert_eq!(node.get(&format!("/api/services/{id}")).await.body["status"], "error");
    assert_eq!(vault.put(&format!("/agent/check/deregister/{check}")).await.status, 200);
    assert_eq!((status(&vault, "vault").await, vault.put(&pass).await.status), (json!("passing"), 404));
}

#[tokio::test]
async fn several_checks_reach_the_machine_of_the_service() {
    let node = checks::node().await;
    let machine = Machine::new(&node, 2);
    let own = tokio::net::TcpListener::bind("127.0.0.2:0").await.expect("a port");
    // The node's machine has this port open, and that of the service has not.
    let nodes = Agent::start(Behavior::Code(200)).await;
    let checks = json!([
        {"TCP": format!("localhost:{}", own.local_addr().expect("an address").port()), "Interval": "1s", "Timeout": "30s"},
        {"HTTP": nodes.url(), "Interval": "1s", "Status": "passing", "Method": "HEAD", "TLSSkipVerify": true},
    ]);
    machine.register(json!({"Name": "web", "Port": 80, "Checks": checks})).await;
    node.until("the port is open", async || status(&machine, "web").await == "passing").await;
    node.until("the URL fails", async || machine.instances("web", "/Checks/1/Status").await == ["critical"]).await;
    assert!(nodes.requests().is_empty(), "{:?}", nodes.requests());
    drop(own);
    node.until("the port is closed", async || status(&machine, "web").await == "critical").await;
}

#[tokio::test]
async fn check_moves_to_another_service_with_its_state() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    machine.register(json!({"Name": "a", "Check": {"CheckID": "alive", "TTL": "10m"}})).await;
    assert_eq!(machine.put("/agent/check/warn/alive?note=slow").await.status, 200);
    machine.register(json!({"Name": "b", "Check": {"CheckID": "alive", "TTL": "10m"}})).await;
    assert_eq!([status(&machine, "a").await, status(&machine, "b").await], ["passing", "warning"]);
    assert_eq!(machine.instances("b", "/Checks/0/Output").await, ["slow"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn check_moves_although_another_node_has_just_registered_it() {
    let first = Node::start().await;
    let second = Node::join(&first).await;
    let [at_first, at_second] = [&first, &second].map(|node| Machine::new(node, 2));
    for round in 0..30 {
        let (former, next) = (format!("a{round}"), format!("b{round}"));
        let check = json!({"CheckID": format!("alive{round}"), "TTL": "10m"});
        at_first.register(json!({"Name": former, "Check": check})).await;
        // The second node may not know the first service yet.
        at_second.register(json!({"Name": next, "Check": check})).await;
        assert_ne!(at_second.instances(&former, "/Checks/0/CheckID").await, [check["CheckID"].clone()]);
        assert_eq!(at_second.instances(&next, "/Checks/0/CheckID").await, [check["CheckID"].clone()]);
    }
}

#[tokio::test]
async fn first_check_replaces_the_reports_of_a_service_without_one() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    machine.register(json!({"Name": "web"})).await;
    assert_eq!(machine.put("/agent/check/fail/service:web").await.status, 200);
    assert_eq!(status(&machine, "web").await, "critical");
    let check = json!({"Name": "alive", "ServiceID": "web", "TTL": "10m", "Status": "passing"});
    assert_eq!(machine.send("/agent/check/register", &check).await.status, 200);
    assert_eq!(status(&machine, "web").await, "passing");
}

#[tokio::test]
async fn later_check_removes_no_service_that_reports_to_its_registered_ttl() {
    let mut settings = Node::founder();
    settings.protocols.consul.consul_reap_after_ms = Some(1_000);
    let node = Node::start_with(settings).await;
    let machine = Machine::new(&node, 2);
    machine.register(json!({"Name": "reports", "Check": {"TTL": "10m", "Status": "passing"}})).await;
    machine.register(json!({"Name": "silent"})).await;
    for id in ["reports", "silent"] {
        let failing = json!({"Name": format!("{id}-disk"), "ServiceID": id, "TTL": "1s"});
        assert_eq!(machine.send("/agent/check/register", &failing).await.status, 200);
    }
    node.until("the silent service is removed", async || node.get("/api/services/silent").await.status == 404).await;
    assert_eq!(machine.put("/agent/check/pass/service:reports").await.status, 200);
}

#[tokio::test]
async fn checks_of_native_replicas_take_no_id_from_a_consul_client() {
    let (node, agent) = (checks::node().await, Agent::start(Behavior::Code(200)).await);
    let put = async |path: &str, body| {
        crate::node::answer(node.request(reqwest::Method::PUT, path).json(&body)).await.status
    };
    for n in 0..12 {
        node.register(json!({"id": format!("n{n}"), "name": "web", "url": agent.url(), "checks": [{"path": "/h"}]}))
            .await;
        assert_eq!(put(&format!("/api/services/n{n}/checks/same"), json!({"url": agent.url()})).await, 204);
    }
    assert_eq!(
        put("/v1/agent/service/register", json!({"Name": "db", "Check": {"CheckID": "health", "TTL": "30s"}})).await,
        200
    );
    assert_eq!(node.request(reqwest::Method::PUT, "/v1/agent/check/pass/health").send().await.unwrap().status(), 200);
    let listed = node.get("/v1/agent/checks").await.body;
    assert_eq!(
        (&listed["health"]["Status"], &listed["service:n3:health"]["Name"]),
        (&json!("passing"), &json!("health"))
    );
    let lengths: Vec<_> = listed.as_object().unwrap().keys().map(String::len).collect();
    assert_eq!((lengths.len(), lengths.into_iter().max()), (25, Some("same@127.0.0.1@127.0.0.1".len())));
}

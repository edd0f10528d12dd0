//! Requests of Consul's clients use indexes and shared answers, and get what a scan would give them.

use flate2::read::GzDecoder;
use futures_util::future::join_all;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::consul::Machine;
use crate::node::{Node, reserve_address};

fn filtered(path: &str, filter: &str) -> String {
    format!("{path}?filter={}", utf8_percent_encode(filter, NON_ALPHANUMERIC))
}

async fn list(machine: &Machine, path: &str) -> Value {
    let found = machine.get(path).await;
    assert_eq!(found.status, 200, "{path}: {found:?}");
    found.body
}

async fn encodings(node: &Node) -> u64 {
    node.metric("rollcall_answers_encoded_total").await
}

/// Registers services with shared and own IDs, in each status, and an instance of another protocol.
async fn fill(node: &Node) {
    for n in 0..12 {
        let status = ["passing", "warning", "critical"][n % 3];
        let check = match n % 4 {
            0 => json!({"TTL": "10m", "Status": status}),
            1 => json!({"TTL": "10m", "Status": status, "CheckID": "alive"}),
            2 => json!({"TTL": "10m", "Status": status, "CheckID": format!("ttl-\"{n}")}),
            _ => json!(null),
        };
        let (address, tag) = (["10.0.0.1", "Host.example", "fd00::7"][n / 4], ["gpu", "GPU", "v2"][n % 3]);
        let service = json!({
            "ID": format!("s{}", n % 5), "Name": format!("shop{}", n % 2), "Address": address, "Tags": [tag],
            "Meta": {"pod": format!("p{n}"), "zone": "a"}, "Check": check,
        });
        Machine::new(node, [10, 11, 12][n / 4]).register(service).await;
    }
    let agent = json!({
        "id": "ocr", "name": "shop0", "url": "grpcs://HOST.example", "version": "1.2", "capabilities": ["read"],
        "locality": {"zone": "b", "region": "eu"}, "metadata": {"cores": 8, "load": 0.5}, "ttl_ms": 600_000,
    });
    assert_eq!(node.register(agent).await.status, 201);
}

const OF_SERVICES: &[&str] = &[
    "Service.ID == s1",
    "Service.ID == ocr",
    "Service.Service == shop0",
    "gpu in Service.Tags",
    "Node.Node == host.example",
    "Service.Address == HOST.example",
    "Service.Address == `fd00::7`",
    "Service.Meta.pod == p4",
    "Service.Meta.pod != p4",
    "Service.Meta.pod is empty",
    "Service.Meta.pod matches `1`",
    "Service.Meta.cores == 8",
    "Service.Meta.load == 0.5",
    "Service.Meta.zone == a",
    "Service.Meta.zone == b",
    "Service.Meta.region == eu",
    "Service.Meta.version == 1.2",
    "Service.Meta.secure == true",
    "Service.Meta.capabilities == read",
    "version in Service.Meta",
    "cores in Service.Meta",
    "Checks.Status == warning",
    "Checks.Status != passing",
    "`service:s4` in Checks",
];

const OF_CHECKS: &[&str] = &[
    "CheckID == alive",
    "CheckID == `ttl-\"6`",
    "CheckID == `service:s2`",
    "CheckID == `service:ocr`",
    "CheckID == `service:both:2`",
    "CheckID == `_service_maintenance:both`",
    "Status == passing",
    "Status == warning",
    "Status == critical",
    "ServiceID == s3",
];

#[tokio::test]
async fn index_finds_what_a_scan_finds() {
    let check_allow = Some(vec!["127.0.0.0/8".parse().expect("a network")]);
    let node = Node::start_with(Settings { check_allow, ..Node::founder() }).await;
    let machine = Machine::new(&node, 2);
    fill(&node).await;
    // The checks of this service differ, and nothing listens at its address.
    let (closed, _socket) = reserve_address();
    let checks = json!([{"TTL": "10m", "Status": "warning"}, {"HTTP": format!("http://{closed}"), "Interval": "1s"}]);
    machine.register(json!({"ID": "both", "Name": "shop0", "Address": "127.0.0.1", "Checks": checks})).await;
    let has_failed = async || !list(&machine, "/agent/checks").await.to_string().contains("not checked it yet");
    node.until("the check fails", has_failed).await;
    assert_eq!(machine.put("/agent/service/maintenance/both?enable=true").await.status, 200);

    // No index answers `never`, so an expression with this alternative reads all instances.
    for (path, conditions, never) in [
        ("/health/service/shop0", OF_SERVICES, "Service.ID is empty"),
        ("/health/state/any", OF_CHECKS, "Name is empty"),
    ] {
        for (a, b) in conditions.iter().zip(conditions.iter().cycle().skip(3)) {
            assert_ne!(list(&machine, &filtered(path, a)).await, json!([]), "{a}");
            for form in ["{a}", "not {a}", "{a} and {b}", "{a} or {b}", "not (not {a} or {b})", "not ({a} and {b})"] {
                let filter = form.replace("{a}", a).replace("{b}", b);
                let scanned = list(&machine, &filtered(path, &format!("({filter}) or {never}"))).await;
                assert_eq!(list(&machine, &filtered(path, &filter)).await, scanned, "{filter}");
            }
        }
    }
    for (path, filter) in [
        ("/health/state/passing", "Status == passing"),
        ("/health/state/warning", "Status == warning"),
        ("/health/state/critical", "Status == critical"),
        ("/health/node/hoST.example", "Node matches `(?i)host`"),
    ] {
        let scanned = list(&machine, &filtered("/health/state/any", &format!("{filter} or Name is empty"))).await;
        assert_eq!(list(&machine, path).await, scanned, "{path}");
    }
    // More alternatives than a lookup has.
    let many: Vec<_> = (0..100).rev().map(|n| format!("Meta.pod == p{n}")).collect();
    let found = list(&machine, &filtered("/agent/services", &many.join(" or "))).await;
    assert_eq!(found.as_object().map(|found| found.len()), Some(12));
}

#[tokio::test]
async fn lists_are_shared_and_short_ones_ignore_other_instances() {
    let node = Node::start().await;
    let [a, b] = [2, 3].map(|number| Machine::new(&node, number));
    fill(&node).await;
    b.register(json!({"Name": "own"})).await;
    let short = [
        filtered("/agent/services", "Meta.pod == p7"),
        filtered("/agent/services", "ID == s1 or gpu in Tags"),
        filtered("/agent/checks", "Status != passing"),
        filtered("/agent/checks", "CheckID == alive"),
        filtered("/catalog/services", "ServiceName == shop1"),
        filtered("/catalog/nodes", "Node == 10.0.0.1"),
        filtered("/health/service/shop0", "Service.Meta.zone == a and Service.Port != 1"),
        "/catalog/service/shop0?tag=Gpu".to_owned(),
        "/health/state/critical".to_owned(),
        "/health/node/10.0.0.1".to_owned(),
        "/catalog/node/10.0.0.1".to_owned(),
        "/catalog/services".to_owned(),
    ];
    let long = ["/agent/services", "/agent/checks", "/catalog/nodes", "/health/state/any"].map(str::to_owned);
    for path in short.iter().chain(&long) {
        let before = encodings(&node).await;
        assert_eq!(list(&a, path).await, list(&b, path).await, "{path}");
        assert_eq!(encodings(&node).await - before, 1, "{path}");
    }
    a.register(json!({"ID": "new", "Name": "shop0", "Address": "10.0.0.9"})).await;
    for path in short.iter().chain(&long) {
        let before = encodings(&node).await;
        list(&a, path).await;
        assert_eq!(encodings(&node).await - before, u64::from(long.contains(path)), "{path}");
    }
}

#[tokio::test]
async fn first_pass_after_a_restart_finds_the_callers_own_check() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Node::start_in(dir.path()).await;
    for n in 2..8 {
        // Half of the machines register a host name.
        let (machine, address) = (Machine::new(&node, n), (n % 2 == 1).then(|| format!("m{n}.example")));
        let check = json!({"TTL": "10m", "CheckID": "alive"});
        machine.register(json!({"Name": "web", "Address": address, "Check": {"TTL": "10m"}})).await;
        machine.register(json!({"ID": format!("db-{n}"), "Name": "db", "Address": address, "Check": check})).await;
    }
    node.stop().await.expect("a clean stop");
    let node = Node::start_in(dir.path()).await;
    let stranger = Machine::new(&node, 9);
    for (service, check) in [("web", "service:web"), ("db", "alive")] {
        for (n, address) in [(7, "m7.example"), (6, "127.0.0.6"), (2, "127.0.0.2")] {
            let machine = Machine::new(&node, n);
            assert_eq!(machine.put(&format!("/agent/check/pass/{check}")).await.status, 200);
            assert_eq!(machine.instances(&format!("{service}?passing"), "/Service/Address").await, [address]);
            assert_eq!(machine.put(&format!("/agent/check/fail/{check}")).await.status, 200);
        }
        assert_eq!(stranger.put(&format!("/agent/check/pass/{check}")).await.status, 404);
        assert_eq!(stranger.put(&format!("/agent/check/pass/{check}:2")).await.status, 404);
        for n in [2, 4, 6] {
            let checks = list(&Machine::new(&node, n), "/agent/checks").await;
            assert_eq!(checks[check]["Node"], format!("127.0.0.{n}"));
        }
    }
    // A machine's own service hides the checks of its replicas.
    stranger.register(json!({"Name": "web", "Check": {"TTL": "10m", "CheckID": "service:web:own"}})).await;
    assert_eq!(Machine::new(&node, 4).put("/agent/check/pass/service:web:own").await.status, 404);
}

#[tokio::test]
async fn reported_load_ends_no_blocking_query() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    fill(&node).await;
    let paths = ["/health/service/shop0?passing", "/health/state/any?", "/catalog/node/host.example?"];
    for (path, load) in paths.into_iter().zip([0.1, 0.2, 0.3]) {
        let (first, before) = (machine.get(path).await, encodings(&node).await);
        let index = first.header("x-consul-index");
        let reported = node.post("/api/services/ocr/heartbeat", &json!({"metadata": {"load": load}})).await;
        assert!(reported.revision() > first.revision(), "{reported:?}");
        let next = machine.get(&format!("{path}&index={index}&wait=50ms")).await;
        assert_eq!((next.header("x-consul-index"), encodings(&node).await), (index, before), "{path}");
    }
    let busy = filtered("/agent/services", "Meta.load == 0.9");
    assert_eq!(list(&machine, &busy).await, json!({}));
    assert_eq!(node.post("/api/services/ocr/heartbeat", &json!({"metadata": {"load": 0.9}})).await.status, 200);
    node.until("a filter finds the load", async || list(&machine, &busy).await["ocr"].is_object()).await;
}

#[tokio::test]
async fn limit_of_a_list_counts_compressed_bytes() {
    let node = Node::start().await;
    let (machine, meta) = (Machine::new(&node, 2), json!({"text": "x".repeat(60_000)}));
    for batch in 0..30 {
        let service = |n| json!({"ID": format!("{batch}-{n}"), "Name": "big", "Meta": &meta});
        join_all((0..10).map(|n| machine.register(service(n)))).await;
    }
    assert_eq!(machine.get("/agent/services").await.status, 413);
    let response = machine.request(Method::GET, "/agent/services").header("accept-encoding", "gzip").send().await;
    let body = response.expect("a response").bytes().await.expect("a body");
    let text = std::io::read_to_string(GzDecoder::new(&body[..])).expect("a whole gzip file");
    let services: serde_json::Map<String, Value> = serde_json::from_str(&text).expect("an object");
    assert_eq!(services.len(), 300);
}

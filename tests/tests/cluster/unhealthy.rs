//! Asks every protocol about instances that must get no traffic.
//!
//! Two offer no instances to clients: mDNS announces only nodes, and federation sends each status as it is.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use reqwest::Method;
use rollcall_tests::{Api, Cluster, Port, dns_query, rollcall, run_program, wait_until};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::sync::put;

const DEADLINE: Duration = Duration::from_secs(60);

/// Each word is the id, service and capability of one instance. Alone in its service, it would be the last resort.
const HEALTHY: &str = "is-healthy";
const UNHEALTHY: [&str; 7] = [
    "failed-check",
    "failed-report",
    "awaits-check",
    "awaits-report",
    "in-maintenance",
    "reports-offline",
    "has-expired",
];

/// A folder of `protocols` or a command, the question, and whether the answer offers the instance.
type Offer = (&'static str, String, bool);

#[tokio::test]
async fn p16_no_protocol_offers_a_failed_unchecked_maintained_or_offline_instance() {
    let cluster = Cluster::start_with(1, &["--check-allow", "127.0.0.1/32", "--dns-listen", "127.0.0.1:0"]).await;
    // It accepts connections, and answers no request.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let closed = Port::reserve();
    let api = &cluster.nodes[0].api;
    register(api, silent.local_addr().expect("an address"), &closed).await;

    let mut wrong = Vec::new();
    for name in UNHEALTHY.into_iter().chain([HEALTHY]) {
        assert_eq!(api.get(&format!("/api/services/{name}")).await.ok()["id"], name, "it is registered");
        let mut offers = by_http(api, name).await;
        offers.extend(by_dns(&cluster.nodes[0].dns_address(), name).await);
        offers.push(by_template(&cluster, name).await);
        offers.retain(|(.., is_offered)| *is_offered != (name == HEALTHY));
        wrong.extend(offers.iter().map(|offer| format!("{name}: {offer:?}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

async fn register(api: &Api, open: SocketAddr, closed: &Port) {
    let metadata = |name: &str| json!({"capabilities": name, "a2a.binding": "JSONRPC", "mcp.transport": "sse"});
    for (name, status, ttl_ms) in [
        ("failed-report", "error", 3_600_000),
        ("reports-offline", "offline", 3_600_000),
        ("has-expired", "active", 1_000),
    ] {
        let instance = json!({
            "id": name, "name": name, "url": format!("http://{open}"), "capabilities": [name],
            "metadata": metadata(name), "status": status, "ttl_ms": ttl_ms, "reap_after_ms": 3_600_000,
        });
        api.post("/api/services/register", &instance).await.ok();
    }
    let passing = json!({"TTL": "1h", "Status": "passing"});
    for (name, port, checks) in [
        (HEALTHY, open.port(), json!([passing])),
        ("in-maintenance", open.port(), json!([passing])),
        (
            "failed-check",
            closed.number(),
            json!([passing, {"TCP": closed.address(), "Interval": "1s", "Status": "passing"}]),
        ),
        (
            "awaits-check",
            open.port(),
            json!([{"HTTP": format!("http://{open}/"), "Interval": "10m", "Timeout": "10s"}]),
        ),
        ("awaits-report", open.port(), json!([{"TTL": "1h"}])),
    ] {
        let service = json!({"Name": name, "Port": port, "Meta": metadata(name), "Checks": checks});
        put(api, "/v1/agent/service/register", &service).await;
    }
    put(api, "/api/services/in-maintenance/maintenance", &json!({})).await;
    for name in ["failed-check", "has-expired"] {
        wait_until(&format!("{name} is no longer active"), DEADLINE, || async {
            (api.get(&format!("/api/services/{name}")).await.ok()["status"] != "active").then_some(())
        })
        .await;
    }
}

/// An answer offers the instance if it is a success, and contains a certain text.
async fn by_http(api: &Api, name: &str) -> Vec<Offer> {
    let tool = |tool: &str, arguments: Value| json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": tool, "arguments": arguments}});
    let gets = [
        ("native", "/api/services/pick?name=NAME", name),
        ("native", "/api/services?status=active,degraded", name),
        ("consul", "/v1/health/service/NAME?passing", name),
        ("consul", "/v1/agent/health/service/name/NAME", name),
        ("eureka", "/eureka/apps/NAME", r#""status":"UP""#),
        ("eureka", "/eureka/vips/NAME", r#""status":"UP""#),
        // Prometheus must also scrape instances that have failed. A label has their status.
        ("prometheus", "/sd/prometheus?name=NAME", r#""__meta_rollcall_status":"active""#),
        ("a2a", "/a2a/agents/NAME/.well-known/agent-card.json", name),
        ("ard", "/ard/agents", name),
        ("ard", "/ard/agents/urn:air:rollcall.localhost:NAME", name),
        ("mcp_registry", "/v0.1/servers", name),
        ("mcp_registry", "/v0.1/servers/localhost.rollcall%2FNAME/versions/latest", name),
        ("protolink", "/agents", name),
        ("soorma", "/v1/agents", name),
        ("soorma", "/v1/agents/discover", name),
    ];
    let posts = [
        ("envoy", "/v3/discovery:endpoints", json!({"resource_names": [name]}), "127.0.0.1"),
        ("ard", "/ard/search", json!({"query": {"text": name}}), name),
        ("mcp", "/mcp", tool("find_agents", json!({"limit": 20})), name),
        ("mcp", "/mcp", tool("get_agent", json!({"id": name})), "structuredContent"),
        ("mcp", "/mcp", tool("pick_agent", json!({"skills": [name]})), "structuredContent"),
    ];
    let gets = gets.map(|(protocol, path, text)| {
        (protocol, path.to_owned(), api.request(Method::GET, &path.replace("NAME", name)), text)
    });
    let posts = posts.map(|(protocol, path, body, text)| {
        let request = api.request(Method::POST, path).header("mcp-protocol-version", "2025-11-25");
        (protocol, format!("{path} {body}"), request.json(&body), text)
    });
    let mut offers = Vec::new();
    for (protocol, question, request, text) in gets.into_iter().chain(posts) {
        let answer = api.send(request.header("accept", "application/json, text/event-stream")).await;
        let answer = answer.expect("an answer");
        // Consul's 429 is a warning, with which proxies still use an instance.
        offers.push((
            protocol,
            question,
            matches!(answer.status, 200 | 429) && answer.body.to_string().contains(text),
        ));
    }
    offers
}

async fn by_dns(server: &str, name: &str) -> Vec<Offer> {
    const A: u8 = 1;
    const SRV: u8 = 33;
    let mut stream = TcpStream::connect(server).await.expect("the DNS port");
    let mut offers = Vec::new();
    for (form, record_type) in [("NAME.service", A), ("_NAME._tcp.service", SRV), ("NAME.capability", A)] {
        let query = dns_query(&form.replace("NAME", name), record_type);
        let length = (query.len() as u16).to_be_bytes();
        stream.write_all(&[&length[..], &query[..]].concat()).await.expect("a connection");
        let mut answer = vec![0; stream.read_u16().await.expect("a length").into()];
        stream.read_exact(&mut answer).await.expect("an answer");
        let records = u16::from_be_bytes([answer[6], answer[7]]);
        offers.push(("dns", form.to_owned(), records > 0));
    }
    offers
}

async fn by_template(cluster: &Cluster, name: &str) -> Offer {
    let (directory, template) = (cluster.directory(), format!("{{{{ services('{name}') | length }}}}"));
    fs::write(directory.join("count.j2"), &template).expect("a file");
    let mut command = rollcall();
    command.current_dir(directory).args(["--endpoint", &cluster.nodes[0].client_address()]);
    command.args(["template", "--once", &format!("count.j2:{name}")]);
    run_program(command).await;
    ("template", template, fs::read_to_string(directory.join(name)).expect("the result").trim() != "0")
}

//! What one tenant makes a node do neither fails another tenant nor needs more memory than the manual recommends.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use rollcall_tests::{Answer, Api, Cluster, wait_until};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

/// For up to 10,000 instances.
const MEMORY_BYTES_MAX: u64 = 512_000_000;

const DEADLINE: Duration = Duration::from_secs(300);

async fn start<const N: usize>(tenants: [&str; N]) -> (Cluster, [Api; N]) {
    let cluster = Cluster::start_with(1, &["--check-allow", "127.0.0.1/32"]).await;
    let apis = tenants.map(|tenant| cluster.apis(tenant).remove(0));
    (cluster, apis)
}

#[track_caller]
fn assert_memory(cluster: &Cluster) {
    let peak = cluster.nodes[0].memory_bytes("VmHWM");
    assert!(peak < MEMORY_BYTES_MAX, "the node took {} MB", peak / 1_000_000);
}

async fn put(api: &Api, path: &str, body: Value) -> Answer {
    let request = api.request(Method::PUT, path).header("x-request-timeout-ms", "30000");
    api.send(request.json(&body)).await.expect("an answer")
}

async fn many<F: Future>(count: usize, each: impl FnMut(usize) -> F) -> Vec<F::Output> {
    stream::iter(0..count).map(each).buffered(32).collect().await
}

/// MCP servers with one tool. Those below `/hanging` never answer.
#[derive(Default)]
struct Servers {
    hanging: AtomicUsize,
    /// Then the tool has another name, and below `/large` a schema of 1.8 MB.
    have_changed: AtomicBool,
}

impl Servers {
    async fn start() -> (Arc<Self>, String, AbortOnDropHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let (servers, address) = (Arc::<Self>::default(), listener.local_addr().expect("an address"));
        let served = servers.clone();
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let served = served.clone();
                let service = service_fn(move |request| served.clone().answer(request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        (servers, format!("http://{address}"), AbortOnDropHandle::new(task))
    }

    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
        let (head, body) = request.into_parts();
        if head.uri.path().starts_with("/hanging") {
            self.hanging.fetch_add(1, Ordering::Relaxed);
            return std::future::pending().await;
        }
        let body = body.collect().await.unwrap_or_default().to_bytes();
        let request: Value = serde_json::from_slice(&body).unwrap_or_default();
        let result = if request["method"] == "tools/list" {
            let (name, objects) = match self.have_changed.load(Ordering::Relaxed) {
                true => ("new", if head.uri.path().starts_with("/large") { 225_000 } else { 0 }),
                false => ("old", 0),
            };
            let objects = r#"{"a":1},"#.repeat(objects);
            format!(r#"{{"tools":[{{"name":"{name}","inputSchema":{{"enum":[{objects}1]}}}}]}}"#)
        } else {
            let server = json!({"name": "office", "version": "1"});
            json!({"protocolVersion": "2025-06-18", "capabilities": {"tools": {}}, "serverInfo": server}).to_string()
        };
        Ok(Response::new(format!(r#"{{"jsonrpc":"2.0","id":{},"result":{result}}}"#, request["id"]).into()))
    }
}

#[tokio::test]
async fn p11_new_outputs_of_a_machines_check_rewrite_no_instances() {
    let (cluster, [api]) = start(["default"]).await;
    let service = |n| json!({"ID": format!("web-{n}"), "Name": "web", "Port": 1_000 + n});
    many(1_000, async |n| put(&api, "/v1/agent/service/register", service(n)).await.ok()).await;
    put(&api, "/v1/agent/check/register", json!({"Name": "disk", "TTL": "10m"})).await.ok();
    let warn = async |n: u64| put(&api, &format!("/v1/agent/check/warn/disk?note={n}"), json!({})).await.status;
    let revision = async || api.get("/api/services?limit=1").await.ok()["revision"].as_u64().expect("a revision");
    assert_eq!(warn(0).await, 200);
    let before = revision().await;
    let statuses = join_all((1..=300).map(&warn)).await;
    assert_memory(&cluster);
    let revisions = revision().await - before;
    assert!(revisions <= 300, "300 outputs took {revisions} revisions");
    assert_eq!(statuses, [200; 300]);
}

#[tokio::test]
async fn p11_p18_large_sources_are_all_read_beside_small_ones() {
    let ((cluster, [api, other]), (servers, url, _serving)) = (start(["a", "b"]).await, Servers::start().await);
    let large = (0..64).map(|n| (&api, format!("large-{n}")));
    for (api, id) in large.chain([&api, &other].map(|api| (api, "small".to_owned()))) {
        api.post("/api/sources", &json!({"mcp": format!("{url}/{id}"), "id": id, "ttl_ms": 3_000})).await.ok();
    }
    servers.have_changed.store(true, Ordering::Relaxed);
    for (api, count) in [(&other, 1), (&api, 65)] {
        wait_until("all sources were read again", DEADLINE, || async {
            assert_memory(&cluster);
            assert_eq!(api.get("/api/services?status=error,degraded").await.ok()["services"], json!([]));
            let unread = api.get("/api/services?capabilities=old&status=active,offline&limit=1").await.ok();
            (unread["services"] == json!([])).then_some(())
        })
        .await;
        let read = api.get("/api/services?capabilities=new&status=active,offline&limit=100").await.ok();
        assert_eq!(read["services"].as_array().map(Vec::len), Some(count));
    }
    assert_eq!(api.get("/api/services/large-0").await.ok()["metadata"]["mcp.schemas_left_out"], 1);
    for (api, path) in [(&api, "small"), (&other, "large")] {
        api.post("/api/sources", &json!({"mcp": format!("{url}/{path}-late")})).await.ok();
    }
    assert_memory(&cluster);
}

#[tokio::test]
async fn p11_machines_without_services_count_towards_the_quota() {
    let (cluster, [api]) = start(["default"]).await;
    put(&api, "/api/quota", json!({"bytes": 100_000})).await.ok();
    let check =
        |n| json!({"CheckID": format!("c{n}"), "Name": "disk", "Status": "passing", "Output": "x".repeat(1_000)});
    let checks: Vec<_> = (0..16).map(check).collect();
    let machine = |n| json!({"Node": format!("m{n}"), "Address": "127.0.0.1", "Checks": checks});
    // Each check is a write of its own, so requests at the same time can fill the quota before one is complete.
    put(&api, "/v1/catalog/register", machine(0)).await.ok();
    let answers = many(2_000, |n| put(&api, "/v1/catalog/register", machine(n))).await;
    assert_memory(&cluster);
    let accepted = answers.iter().filter(|answer| answer.status == 200).count();
    assert_eq!(accepted, 1, "only the unchanged machine fits");
    let used = api.get("/api/quota").await.ok()["used"]["bytes"].as_u64().expect("a number");
    assert!((16_000..=100_000).contains(&used), "{used}");
}

#[tokio::test]
async fn p11_tenants_search_megabytes_of_distinct_words() {
    let (cluster, apis) = start(["a", "b", "c", "d"]).await;
    let mut random = SmallRng::seed_from_u64(1);
    let mut description = || (0..2_000).map(|_| random.random_range('\u{4e00}'..'\u{9fa5}')).collect::<String>();
    let descriptions: Vec<_> = (0..667).map(|_| description()).collect();
    let agent = |n: usize| {
        json!({"id": format!("a{n}"), "name": "a", "url": "http://a", "ttl_ms": 600_000,
            "metadata": {"description": descriptions[n]}})
    };
    let last_words: String = descriptions[99].chars().skip(1_990).collect();
    for api in &apis {
        many(descriptions.len(), async |n| api.post("/api/services/register", &agent(n)).await.ok()).await;
        // A search that is refused for its CPU time leaves its part of the index to the next.
        let found = wait_until("the index is built", DEADLINE, || async {
            let answer =
                api.send(api.request(Method::GET, &format!("/api/services?task={last_words}&limit=1"))).await;
            answer.ok().filter(|answer| answer.status != 503)
        });
        assert_eq!(found.await.ok()["services"][0]["id"], "a99");
        assert_memory(&cluster);
    }
    assert!(apis[0].metric("rollcall_search_index_bytes").await > Some(50_000_000));
}

#[tokio::test]
async fn p10_hanging_fetches_fail_no_other_tenant() {
    let ((_cluster, [api, other]), (servers, url, _serving)) = (start(["a", "b"]).await, Servers::start().await);
    let fetch = async |api: &Api, path: &str| {
        let request = api.request(Method::POST, "/api/sources").json(&json!({"mcp": format!("{url}/{path}")}));
        api.send(request).await.expect("an answer")
    };
    let (refused, _) = tokio::join!(join_all((0..70).map(|_| fetch(&api, "hanging"))), async {
        let hang = || async { (servers.hanging.load(Ordering::Relaxed) > 0).then_some(()) };
        wait_until("fetches hang", DEADLINE, hang).await;
        fetch(&other, "small").await.ok()
    });
    let (blamed, busy): (Vec<_>, Vec<_>) = refused.iter().partition(|answer| answer.status == 400);
    assert!(!busy.is_empty() && blamed.len() <= servers.hanging.load(Ordering::Relaxed), "{} got 400", blamed.len());
    for answer in busy {
        assert_eq!(answer.refused(503), "overloaded");
        assert_eq!(answer.body["detail"], "this node has too many reads of agents in progress");
    }
}

#[tokio::test]
async fn p10_costly_validations_of_two_tenants_fail_no_third() {
    let (_cluster, apis) = start(["a", "b", "c"]).await;
    let mut schema = json!({"$ref": "#/$defs/a0", "$defs": {"a40": {"type": "string"}}});
    for n in 0..40 {
        let next = json!({"$ref": format!("#/$defs/a{}", n + 1)});
        schema["$defs"][format!("a{n}")] = json!({"anyOf": [next, {"allOf": [next]}]});
    }
    for (api, schema) in apis.iter().zip([&schema, &schema, &json!({})]) {
        let definition = json!({"schema_name": "s", "version": "1", "json_schema": schema});
        api.post("/v1/schemas", &json!({"payload_schema": definition})).await.ok();
    }
    let payload = json!({"payload": 1});
    let validate = |tenant: usize| apis[tenant].post("/v1/schemas/s/validate", &payload);
    let costly = join_all((0..12).map(|n| async move {
        loop {
            validate(n % 2).await;
        }
    }));
    let trivial = async {
        for _ in 0..50 {
            assert_eq!(validate(2).await.ok()["valid"], true);
        }
    };
    tokio::select! {
        _ = costly => unreachable!("these clients never end"),
        () = trivial => {}
    }
}

#[tokio::test]
async fn p15_readers_behind_a_catalog_are_refused_in_time() {
    let (_cluster, [api]) = start(["default"]).await;
    let server = |n| {
        json!({"name": "com.example/a", "version": format!("1.0.{n}"), "url": "http://a", "ttl_ms": 600_000,
            "metadata": {"mcp.transport": "sse"}})
    };
    many(2_000, async |n| api.post("/api/services/register", &server(n)).await.ok()).await;
    // It goes through all versions, and holds the catalog meanwhile.
    let path = "/v0/servers?version=latest";
    api.get(path).await.ok();
    let read = async || {
        let request = api.request(Method::GET, path).header("x-request-timeout-ms", "1000");
        api.send(request).await.expect("an answer").status
    };
    let begun_at = Instant::now();
    let statuses = BTreeSet::from_iter(join_all((0..500).map(|_| read())).await);
    assert!(begun_at.elapsed() < Duration::from_secs(8), "the last answer took {:?}", begun_at.elapsed());
    assert_eq!(statuses, [200, 503].into());
    api.get(path).await.ok();
}

//! Health checks of real agents, and their effect on the status.

use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use rollcall_client::Client;
use rollcall_client::api::Verdict;
use rollcall_server::{Checks, Settings};
use serde_json::{Value, json};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use crate::agent::{Agent, Behavior, GrpcAgent};
use crate::events::Events;
use crate::node::{Node, answer, reserve_address};

/// Returns a node that may check agents on this machine.
pub(crate) async fn node() -> Node {
    Node::start_with(Settings {
        check_allow: Some(vec!["127.0.0.0/8".parse().expect("a network")]),
        ..Node::founder()
    })
    .await
}

/// The shortest interval, so that tests are fast.
fn quick_check(more: Value) -> Value {
    let mut check = json!({"interval_ms": 1_000, "timeout_ms": 5_000, "passes_needed": 1, "failures_needed": 1});
    let more = more.as_object().into_iter().flatten();
    more.for_each(|(key, value)| check[key] = value.clone());
    check
}

async fn register(node: &Node, id: &str, url: &str, check: Value) {
    let body = json!({"id": id, "name": "web", "url": url, "ttl_ms": 60_000, "health_check": check});
    let answer = node.register(body).await;
    assert_eq!(answer.status, 201, "{answer:?}");
}

pub(crate) async fn get_service(node: &Node, id: &str) -> Value {
    node.get(&format!("/api/services/{id}")).await.body
}

async fn until_status(node: &Node, id: &str, status: &str) -> Value {
    node.until(&format!("{id} becomes {status}"), async || {
        let shown = get_service(node, id).await;
        shown["status"] == status && shown["check"]["latest"].is_object()
    })
    .await;
    get_service(node, id).await
}

#[tokio::test]
async fn check_result_is_shown_and_reported_to_watches() {
    let (node, agent) = (node().await, Agent::start(Behavior::GetOnly).await);
    let check = quick_check(json!({"path": "/health?deep=1", "passes_needed": 2, "failures_needed": 2}));
    register(&node, "a", &format!("{}/base", agent.url()), check.clone()).await;
    node.until("the agent is healthy", async || get_service(&node, "a").await["health"]["verdict"] == "healthy")
        .await;

    let body = get_service(&node, "a").await;
    assert_eq!((&body["status"], &body["reported_status"]), (&json!("active"), &json!("active")));
    assert_eq!(body["health_check"], check);
    let (check, latest) = (&body["check"], &body["check"]["latest"]);
    assert_eq!((&check["type"], &check["interval_ms"]), (&json!("http"), &json!(1_000)));
    assert_eq!((&check["prober"], &check["prober_address"]), (&json!(1), &json!(node.base.replace("http://", ""))));
    assert_eq!(
        (&latest["result"], &latest["score"], &latest["issues"]),
        (&json!("healthy"), &json!(1.0), &json!([]))
    );
    assert!(latest["in_a_row"].as_u64() >= Some(2) && latest["checked_at"].is_string(), "{latest}");
    let parts: Vec<_> = latest["parts"].as_array().unwrap().iter().map(|part| part["part"].clone()).collect();
    assert_eq!(parts, ["connectivity", "endpoint", "response_time"]);

    // Only host, path and query of the request depend on the instance.
    let requests = agent.requests();
    let head = format!(" HTTP/1.1\r\nhost: {}\r\nuser-agent: rollcall-check/", agent.address);
    assert!(requests[0].starts_with(&format!("GET /base/health?deep=1{head}")), "{}", requests[0]);
    assert!(
        requests.iter().all(|head| head.lines().count() == 5 && head.contains("\r\naccept: */*\r\n")),
        "{requests:?}"
    );

    // A changed result is reported once, without text of the agent. Only a new verdict changes the revision.
    let before = body["revision"].as_u64().unwrap();
    let mut events = Events::watch(&node, &format!("?from_revision={before}")).await;
    agent.set(Behavior::Endpoint(500));
    let body = until_status(&node, "a", "error").await;
    assert_eq!(body["revision"], before + 1);
    assert_eq!(body["health"]["verdict"], "error");
    assert_eq!(body["check"]["latest"]["issues"], json!(["endpoint: HTTP code 500"]));
    assert_eq!(body["check"]["latest"]["score"], 0.667);
    assert!(!body.to_string().contains("Some reason"), "{body}");
    let event = loop {
        let event = events.next().await.expect("the stream goes on");
        if event.event == "change" {
            break event;
        }
    };
    assert_eq!(event.data["update_type"], "status_changed");
    agent.set(Behavior::CloseAfterAnswer);
    let body = until_status(&node, "a", "active").await;
    assert_eq!((&body["health"]["verdict"], &body["revision"]), (&json!("healthy"), &json!(before + 2)));

    // The node knows the earlier results too.
    let client = Client::builder().endpoint(&node.base).build().expect("a client");
    let known = client.check_history("a", None).await.expect("the results");
    assert!(known.results.iter().any(|result| result.result == Verdict::Error), "{known:?}");
    let check = known.check.expect("a node checks the instance");
    assert_eq!((check.prober, check.latest.as_ref()), (1, known.results.first()));
    let missing = node.get("/api/services/b/checks").await;
    assert_eq!((missing.status, missing.code()), (404, "not_found"));
}

#[tokio::test]
async fn failed_check_names_its_cause() {
    let (node, agent) = (node().await, Agent::start(Behavior::Code(503)).await);
    register(&node, "a", &agent.url(), quick_check(json!({"path": "/h", "timeout_ms": 400}))).await;
    let cases = [
        (Behavior::Code(503), vec!["endpoint: HTTP code 503"], 0.667),
        (Behavior::Hang, vec!["connectivity: no answer within 400 ms", "endpoint: no answer within 400 ms"], 0.0),
        (Behavior::NotHttp, vec!["connectivity: no valid answer", "endpoint: no valid answer"], 0.0),
        (Behavior::EndlessHeaders, vec!["connectivity: no valid answer", "endpoint: no valid answer"], 0.0),
        (
            Behavior::Redirect("/h".to_owned()),
            vec!["connectivity: too many redirects", "endpoint: too many redirects"],
            0.0,
        ),
    ];
    for (behavior, issues, score) in cases {
        agent.set(behavior.clone());
        node.until(&format!("the check finds {behavior:?}"), async || {
            let latest = &get_service(&node, "a").await["check"]["latest"];
            latest["issues"] == json!(issues) && latest["score"] == score
        })
        .await;
        until_status(&node, "a", "error").await;
    }
    // The port is closed now.
    drop(agent);
    node.until("the port is closed", async || {
        let latest = &get_service(&node, "a").await["check"]["latest"];
        latest["issues"] == json!(["connectivity: connection refused", "endpoint: connection refused"])
    })
    .await;
}

#[tokio::test]
async fn plain_check_decides_the_status_by_one_answer() {
    let (node, agent) = (node().await, Agent::start(Behavior::Code(200)).await);
    let elsewhere = Agent::start_at("127.0.0.2", Behavior::Code(200)).await;
    // No node could check the URL of this instance.
    let check = json!({"url": format!("{}/ready?deep=1", agent.url()), "interval_ms": 1_000, "timeout_ms": 400});
    register(&node, "a", "urn:web-1", check.clone()).await;
    let body = until_status(&node, "a", "active").await;
    assert_eq!((&body["health_check"], &body["check"]["type"]), (&check, &json!("http")));
    let cases = [
        (Behavior::Code(429), "degraded", vec!["endpoint: HTTP code 429"]),
        (Behavior::Code(500), "error", vec!["endpoint: HTTP code 500"]),
        (Behavior::Code(204), "active", vec![]),
        (Behavior::Close, "error", vec!["connectivity: no valid answer", "endpoint: no valid answer"]),
        (Behavior::Hang, "error", vec!["connectivity: no answer within 400 ms", "endpoint: no answer within 400 ms"]),
        (Behavior::Code(404), "error", vec!["endpoint: HTTP code 404"]),
        // The node follows no redirect to another server.
        (Behavior::Redirect(elsewhere.url()), "error", vec!["endpoint: HTTP code 302"]),
        (Behavior::Code(200), "active", vec![]),
    ];
    for (behavior, status, issues) in cases {
        agent.set(behavior.clone());
        node.until(&format!("{behavior:?} makes it {status}"), async || {
            let body = get_service(&node, "a").await;
            body["status"] == status && body["check"]["latest"]["issues"] == json!(issues)
        })
        .await;
    }
    let requests = agent.requests();
    let head = format!("GET /ready?deep=1 HTTP/1.1\r\nhost: {}\r\n", agent.address);
    assert!(requests.iter().all(|request| request.starts_with(&head)), "{requests:?}");
    assert_eq!(elsewhere.requests(), [""; 0]);
    // The port is closed now.
    drop(agent);
    let body = until_status(&node, "a", "error").await;
    assert_eq!((&body["reported_status"], &body["health"]["verdict"]), (&json!("active"), &json!("error")));
    let metrics = node.get("/metrics").await.body;
    let failed = r#"rollcall_checks_total{kind="http",result="failed"}"#;
    assert!(metrics.as_str().is_some_and(|text| text.contains(failed)), "{metrics}");
}

#[tokio::test]
async fn server_without_health_endpoint_is_healthy_if_it_answers() {
    let (node, trap) = (node().await, Agent::start_at("127.0.0.2", Behavior::Code(200)).await);
    let elsewhere = Behavior::Redirect(format!("{}/inside", trap.url()));
    let cases = [
        // Without a health endpoint, any response to `HEAD` is healthy, except a 5xx other than 501.
        (None, Behavior::Code(404), "healthy"),
        (None, Behavior::Code(405), "healthy"),
        (None, Behavior::Code(501), "healthy"),
        (None, Behavior::NotHttp, "healthy"),
        (None, elsewhere.clone(), "healthy"),
        (None, Behavior::Code(500), "error"),
        (None, Behavior::Code(503), "error"),
        // The node follows no redirect to another server, so that proves nothing about the endpoint.
        (Some("/h"), elsewhere, "error"),
        (Some("/h"), Behavior::Code(404), "error"),
    ];
    let mut agents = Vec::new();
    for (n, (path, behavior, _)) in cases.iter().enumerate() {
        let agent = Agent::start(behavior.clone()).await;
        register(&node, &n.to_string(), &agent.url(), quick_check(json!({ "path": path }))).await;
        agents.push(agent);
    }
    for (n, (path, behavior, verdict)) in cases.iter().enumerate() {
        node.until(&format!("{path:?} with {behavior:?} is {verdict}"), async || {
            get_service(&node, &n.to_string()).await["health"]["verdict"] == *verdict
        })
        .await;
    }
    assert_eq!(trap.requests(), [""; 0]);
}

#[tokio::test]
async fn slow_agent_is_degraded() {
    let (node, agent) = (node().await, Agent::start(Behavior::Code(200)).await);
    let check = quick_check(json!({"timeout_ms": 10_000}));
    register(&node, "a", &agent.url(), check).await;
    node.until("the agent is healthy", async || get_service(&node, "a").await["health"]["verdict"] == "healthy")
        .await;
    agent.set(Behavior::Slow(Duration::from_millis(3_500)));
    let body = until_status(&node, "a", "degraded").await;
    let latest = &body["check"]["latest"];
    assert!(latest["response_time_ms"].as_u64().is_some_and(|ms| ms >= 3_500), "{latest}");
    assert!(latest["score"].as_f64().is_some_and(|score| score < 0.67), "{latest}");
    agent.set(Behavior::Code(200));
    until_status(&node, "a", "active").await;
}

#[tokio::test]
async fn check_that_cannot_run_leaves_the_status() {
    let (node, agent) = (Node::start().await, Agent::start(Behavior::Code(200)).await);
    let port = agent.address.port();
    // `localhost` may mean the IPv6 address.
    let _other = tokio::net::TcpListener::bind(("::1", port)).await;
    // This label is too long for DNS, so no name server is asked.
    let unknown = "x".repeat(64);
    let hosts = ["127.0.0.1", "0x7f000001", "127.1", "[::ffff:127.0.0.1]", "localhost", &unknown];
    let kinds = ["http", "tcp", "grpc"];
    for (n, host) in hosts.into_iter().enumerate() {
        for kind in kinds {
            register(
                &node,
                &format!("{kind}-{n}"),
                &format!("http://{host}:{port}"),
                quick_check(json!({"type": kind})),
            )
            .await;
        }
    }
    // This instance did not ask for checks, but its tenant will. It reports its own status.
    let body = json!({"id": "silent", "name": "web", "url": agent.url(), "ttl_ms": 60_000});
    assert_eq!(node.register(body).await.status, 201);
    node.post("/api/services/silent/heartbeat", &json!({"status": "degraded"})).await;
    let all = json!({"scope": "all", "interval_ms": 1_000});
    assert_eq!(answer(node.request(Method::PUT, "/api/checks").json(&all)).await.status, 200);

    let ids = kinds.iter().flat_map(|kind| (0..hosts.len()).map(move |n| format!("{kind}-{n}")));
    for (id, status) in ids.map(|id| (id, "active")).chain([("silent".to_owned(), "degraded")]) {
        node.until(&format!("{id} shows the obstacle"), async || {
            get_service(&node, &id).await["check"]["obstacle"].is_object()
        })
        .await;
        let body = get_service(&node, &id).await;
        let obstacle = &body["check"]["obstacle"];
        assert_eq!((&body["status"], &obstacle["code"]), (&json!(status), &json!("no_address")), "{body}");
        // The message does not reveal which private address the name has.
        let detail = obstacle["detail"].as_str().expect("a text");
        assert!(detail.contains("check_allow") && !detail.contains("loopback"), "{detail}");
        assert!(body.get("health").is_none() && body["check"].get("latest").is_none(), "{body}");
    }
    // The same rules apply to the URL of a plain check.
    register(&node, "plain", "urn:web-1", quick_check(json!({"url": agent.url()}))).await;
    node.until("the plain check shows the obstacle", async || {
        get_service(&node, "plain").await["check"]["obstacle"]["code"] == "no_address"
    })
    .await;
    assert_eq!(get_service(&node, "plain").await["status"], "active");
    assert_eq!(agent.requests(), [""; 0]);
    // `pick` treats these instances like others.
    assert_eq!(node.get("/api/services/pick?name=web&type=service").await.status, 200);
}

#[tokio::test]
async fn flapping_agent_keeps_its_verdict() {
    let (node, agent) = (node().await, Agent::start(Behavior::Code(200)).await);
    register(&node, "a", &agent.url(), quick_check(json!({"failures_needed": 2}))).await;
    node.until("the agent is healthy", async || get_service(&node, "a").await["health"]["verdict"] == "healthy")
        .await;
    let revision = get_service(&node, "a").await["revision"].clone();
    for round in 0..3 {
        for (behavior, result) in [(Behavior::Code(500), "error"), (Behavior::Code(200), "healthy")] {
            let (requests, is_failing) = (agent.requests().len(), result == "error");
            agent.set(behavior);
            node.until(&format!("round {round} finds {result}"), async || {
                agent.requests().len() > requests
                    && get_service(&node, "a").await["check"]["latest"]["result"] == result
            })
            .await;
            // A second failure in a row would change the verdict.
            if is_failing {
                agent.set(Behavior::Code(200));
            }
        }
    }
    let body = get_service(&node, "a").await;
    assert_eq!((&body["revision"], &body["status"]), (&revision, &json!("active")));
}

#[tokio::test]
async fn only_a_passing_check_renews_the_lease() {
    let (node, agent) = (node().await, Agent::start(Behavior::Code(200)).await);
    let own_url = json!({"renews": true, "url": agent.url()});
    for (id, check) in [("renewed", json!({"renews": true})), ("plain", own_url), ("left", json!({}))] {
        let check = quick_check(check);
        let body = json!({"id": id, "name": "web", "url": agent.url(), "ttl_ms": 5_000, "health_check": check});
        assert_eq!(node.register(body).await.status, 201);
    }
    node.until("the instance without renewals is gone", async || node.get("/api/services/left").await.status == 404)
        .await;
    // An overloaded server keeps its lease.
    agent.set(Behavior::Code(429));
    until_status(&node, "plain", "degraded").await;
    for id in ["renewed", "plain"] {
        let beaten = get_service(&node, id).await["heartbeat"].clone();
        node.until("the check renews the lease again", async || get_service(&node, id).await["heartbeat"] != beaten)
            .await;
    }
    agent.set(Behavior::Code(500));
    for id in ["renewed", "plain"] {
        let body = until_status(&node, id, "offline").await;
        assert_eq!(body["reap_after_ms"], 3 * 86_400_000);
    }
    agent.set(Behavior::Code(200));
    for id in ["renewed", "plain"] {
        until_status(&node, id, "active").await;
    }
}

#[tokio::test]
async fn check_does_not_override_maintenance() {
    let (node, agent) = (node().await, Agent::start(Behavior::Code(500)).await);
    register(&node, "a", &agent.url(), quick_check(json!({}))).await;
    until_status(&node, "a", "error").await;
    assert_eq!(answer(node.request(Method::PUT, "/api/services/a/maintenance")).await.status, 200);
    for (behavior, verdict) in
        [(Behavior::Code(200), "healthy"), (Behavior::Code(503), "error"), (Behavior::Code(200), "healthy")]
    {
        agent.set(behavior);
        node.until("the verdict changes", async || get_service(&node, "a").await["health"]["verdict"] == verdict)
            .await;
        assert_eq!(get_service(&node, "a").await["status"], "maintenance");
    }
    assert_eq!(node.delete("/api/services/a/maintenance").await.body["status"], "active");
}

#[tokio::test]
async fn operator_chooses_which_instances_are_checked() {
    let (node, agent) = (node().await, Agent::start(Behavior::Code(500)).await);
    let put = async |body: Value| answer(node.request(Method::PUT, "/api/checks").json(&body)).await;
    let usual = node.get("/api/checks").await;
    assert_eq!(usual.body, json!({"scope": "asked", "default": true, "enabled": true}));
    // The metadata may name the health endpoint too.
    let mut body = json!({"id": "named", "name": "web", "url": agent.url(), "ttl_ms": 3_000, "reap_after_ms": 600_000,
        "metadata": {"health_check_endpoint": "/health"}});
    assert_eq!(node.register(body.clone()).await.status, 201);
    body["id"] = "silent".into();
    body["metadata"] = json!({});
    assert_eq!(node.register(body).await.status, 201);
    let other = json!({"id": "other", "name": "web", "url": agent.url(), "ttl_ms": 60_000});
    let registering = node.request(Method::POST, "/api/services/register").header("x-tenant-id", "t2").json(&other);
    assert_eq!(answer(registering).await.status, 201);

    node.until("the instance that asks is checked", async || {
        get_service(&node, "named").await["health"]["verdict"] == "error"
    })
    .await;
    assert!(agent.requests().iter().any(|head| head.starts_with("GET /health HTTP")), "{:?}", agent.requests());
    assert!(get_service(&node, "silent").await.get("check").is_none());

    let all = put(json!({"scope": "all", "interval_ms": 1_000})).await;
    assert_eq!(all.body, json!({"scope": "all", "interval_ms": 1_000, "default": false, "enabled": true}));
    node.until("all instances are checked", async || {
        get_service(&node, "silent").await["health"]["verdict"] == "error"
    })
    .await;
    assert_eq!(get_service(&node, "silent").await["check"]["interval_ms"], 1_000);
    // Results are dropped when an instance is no longer checked.
    assert_eq!(put(json!({"scope": "none"})).await.status, 200);
    node.until("all results are gone", async || {
        let [named, silent] = [get_service(&node, "named").await, get_service(&node, "silent").await];
        named.get("health").or(silent.get("health")).or(named.get("check")).is_none()
    })
    .await;
    assert_eq!(node.delete("/api/checks").await.body["default"], true);
    node.until("the instance that asks is checked again", async || {
        get_service(&node, "named").await["health"].is_object()
    })
    .await;
    assert!(get_service(&node, "silent").await.get("health").is_none());
    let in_t2 = answer(node.request(Method::GET, "/api/services/other").header("x-tenant-id", "t2")).await;
    assert!(in_t2.body.get("check").is_none(), "the other tenant has no setting: {in_t2:?}");
    let faulty = put(json!({"scope": "some", "interval_ms": 5})).await;
    assert_eq!((faulty.status, faulty.faults()), (400, vec!["scope", "interval_ms"]));
}

#[tokio::test]
async fn invalid_check_is_refused_with_its_faults() {
    let node = Node::start().await;
    let faults = async |url: &str, check: Value| {
        let body = json!({"name": "web", "url": url, "ttl_ms": 30_000, "health_check": check});
        let answer = node.register(body).await;
        assert_eq!(answer.status, 400, "{answer:?}");
        answer.faults().into_iter().map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(faults("klp://a", json!({})).await, ["health_check.type"]);
    assert_eq!(faults("http://a", json!({"path": "http://b/"})).await, ["health_check.path"]);
    assert_eq!(
        faults("http://a", json!({"url": "/health", "type": "tcp"})).await,
        ["health_check.url", "health_check.type"]
    );
    assert_eq!(
        faults("http://a", json!({"headers": {"x": "y"}, "body": "z"})).await,
        ["health_check.body", "health_check.headers"]
    );
    assert_eq!(
        faults("http://a", json!({"renews": true, "interval_ms": 20_000})).await,
        ["health_check.interval_ms"]
    );
}

#[tokio::test]
async fn tcp_and_grpc_checks_find_failures() {
    let (node, grpc) = (node().await, GrpcAgent::start(1).await);
    let (address, _reserved) = reserve_address();
    let tcp = tokio::net::TcpListener::bind(&address).await.expect("the port was reserved");
    let tcp_url = format!("mqtt://{address}");
    register(&node, "tcp", &tcp_url, quick_check(json!({}))).await;
    register(&node, "grpc", &format!("grpc://{}", grpc.address), quick_check(json!({"service": "a.B"}))).await;
    for id in ["tcp", "grpc"] {
        node.until(&format!("{id} is healthy"), async || {
            get_service(&node, id).await["health"]["verdict"] == "healthy"
        })
        .await;
        assert_eq!(get_service(&node, id).await["check"]["type"], id);
    }
    assert!(
        grpc.requests().iter().all(|message| message[..] == *b"\0\0\0\0\x05\x0a\x03a.B"),
        "{:?}",
        grpc.requests()
    );
    for (status, issue) in
        [(2, "serving: not serving"), (-12, "serving: gRPC status 12"), (-5, "serving: gRPC status 5")]
    {
        grpc.set(status);
        node.until(issue, async || get_service(&node, "grpc").await["check"]["latest"]["issues"] == json!([issue]))
            .await;
        assert_eq!(until_status(&node, "grpc", "error").await["check"]["latest"]["parts"][0]["score"], 1.0);
    }
    grpc.set(1);
    until_status(&node, "grpc", "active").await;
    // Most servers have no health service. If the check names no service, such a server is healthy.
    register(&node, "bare", &format!("grpc://{}", grpc.address), quick_check(json!({}))).await;
    for (status, verdict) in [(-12, "healthy"), (2, "error"), (-16, "healthy"), (-14, "error")] {
        grpc.set(status);
        node.until(&format!("{status} is {verdict}"), async || {
            get_service(&node, "bare").await["health"]["verdict"] == verdict
        })
        .await;
    }
    drop(tcp);
    let body = until_status(&node, "tcp", "error").await;
    assert_eq!(body["check"]["latest"]["issues"], json!(["connectivity: connection refused"]));
}

/// Returns a TLS acceptor with a certificate for these names, and the certificate. `asks` requires client
/// certificates.
pub(crate) fn tls_acceptor(names: &[&str], asks: bool) -> (TlsAcceptor, String) {
    let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
    let made = rcgen::generate_simple_self_signed(names).expect("a certificate");
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).expect("a key");
    let provider = Arc::new(tokio_rustls::rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
    let config = config.expect("versions");
    let config = if asks {
        let mut roots = RootCertStore::empty();
        roots.add(made.cert.der().clone()).expect("a certificate");
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
        config.with_client_cert_verifier(verifier.expect("a verifier"))
    } else {
        config.with_no_client_auth()
    };
    let config = config.with_single_cert(vec![made.cert.der().clone()], key);
    (TlsAcceptor::from(Arc::new(config.expect("they fit"))), made.cert.pem())
}

#[tokio::test]
async fn check_verifies_the_host_of_a_certificate() {
    let (right, right_pem) = tls_acceptor(&["localhost", "127.0.0.1"], false);
    let (wrong, wrong_pem) = tls_acceptor(&["elsewhere.example"], false);
    let (asking, asking_pem) = tls_acceptor(&["127.0.0.1"], true);
    let (stranger, _) = tls_acceptor(&["127.0.0.1"], false);
    let dir = tempfile::tempdir().expect("a directory");
    let ca = dir.path().join("ca.pem");
    std::fs::write(&ca, format!("{right_pem}{wrong_pem}{asking_pem}")).expect("a file");
    let settings = Settings {
        check_allow: Some(["127.0.0.0/8", "::1"].map(|network| network.parse().expect("a network")).to_vec()),
        check_ca: Some(ca),
        ..Node::founder()
    };
    let node = Node::start_with(settings).await;
    let mut agents = Vec::new();
    for (id, tls) in [("right", right), ("wrong", wrong), ("asking", asking), ("stranger", stranger)] {
        let agent = Agent::start_secured(Behavior::Code(200), tls).await;
        register(&node, id, &format!("https://{}", agent.address), quick_check(json!({}))).await;
        agents.push(agent);
    }
    node.until("the instance with the right certificate is healthy", async || {
        get_service(&node, "right").await["health"]["verdict"] == "healthy"
    })
    .await;
    let body = until_status(&node, "wrong", "error").await;
    assert_eq!(body["check"]["latest"]["issues"], json!(["connectivity: no secure connection"]));
    // The status stays if the node lacks the authority or a certificate of its own.
    for (id, code) in [("stranger", "no_authority"), ("asking", "no_certificate")] {
        node.until(&format!("{id} shows {code}"), async || {
            get_service(&node, id).await["check"]["obstacle"]["code"] == code
        })
        .await;
        assert_eq!(get_service(&node, id).await["status"], "active");
    }
    assert!(agents[1..].iter().all(|agent| agent.requests().is_empty()));
}

#[tokio::test]
async fn node_with_checks_off_checks_nothing() {
    let allow = Some(vec!["127.0.0.0/8".parse().expect("a network")]);
    let (dir, agent) = (tempfile::tempdir().expect("a directory"), Agent::start(Behavior::Code(500)).await);
    let settings = Settings { check_allow: allow.clone(), ..Node::founder() };
    let node = Node::serve(dir.path(), settings).await;
    register(&node, "a", &agent.url(), quick_check(json!({}))).await;
    until_status(&node, "a", "error").await;
    node.stop().await.expect("the node stops cleanly");
    let node =
        Node::serve(dir.path(), Settings { checks: Some(Checks::Off), check_allow: allow, ..Node::founder() }).await;
    node.until("the old result is gone", async || get_service(&node, "a").await.get("health").is_none()).await;
    assert_eq!(node.get("/api/checks").await.body["enabled"], false);
    let requests = agent.requests().len();
    node.until("the node has updated its metrics", async || {
        node.get("/metrics").await.body.as_str().is_some_and(|text| text.contains("rollcall_check_targets 0"))
    })
    .await;
    assert_eq!((agent.requests().len(), get_service(&node, "a").await.get("check")), (requests, None));
}

#[tokio::test]
async fn checks_end_if_the_instance_leaves_or_no_longer_asks_for_them() {
    let (node, agent) = (node().await, Agent::start(Behavior::Code(500)).await);
    let until_targets = async |count: usize| {
        let line = format!("\nrollcall_check_targets {count}\n");
        node.until(&format!("the node checks {count} instances"), async || {
            node.get("/metrics").await.body.as_str().is_some_and(|text| text.contains(&line))
        })
        .await;
    };
    for id in ["a", "b"] {
        register(&node, id, &agent.url(), quick_check(json!({}))).await;
        until_status(&node, id, "error").await;
    }
    until_targets(2).await;

    let removed = node.delete("/api/services/a").await;
    assert_eq!(removed.status, 200, "{removed:?}");
    until_targets(1).await;

    let replaced = node.register(json!({"id": "b", "name": "web", "url": agent.url(), "ttl_ms": 60_000})).await;
    assert_eq!(replaced.status, 200, "{replaced:?}");
    until_targets(0).await;
}

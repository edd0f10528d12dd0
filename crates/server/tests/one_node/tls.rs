//! TLS on the client port.

use std::error::Error;
use std::path::Path;

use reqwest::tls::Version;
use reqwest::{Certificate, Client, ClientBuilder, Identity, Method, RequestBuilder};
use rollcall_server::Settings;
use rollcall_server::tls::init::{CertificatePlan, ClientFiles, CreatedFiles, Hosts, init};
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::auth::operations;
use crate::node::{Node, TIMEOUT, answer};

pub(crate) struct Secured {
    pub(crate) node: Node,
    pub(crate) made: CreatedFiles,
    dir: TempDir,
}

pub(crate) fn certificates(dir: &Path) -> CreatedFiles {
    let nodes = vec![Hosts::parse("127.0.0.1").expect("a host")];
    let clients = vec!["agent".to_owned()];
    init(&CertificatePlan { dir: dir.to_owned(), nodes, clients, days: 30 }).expect("certificates")
}

pub(crate) fn trusting(ca: &Path) -> ClientBuilder {
    let ca = std::fs::read(ca).expect("an authority");
    let ca = Certificate::from_pem_bundle(&ca).expect("PEM");
    Client::builder().no_proxy().tls_certs_only(ca).timeout(TIMEOUT)
}

fn identity(client: &ClientFiles) -> Identity {
    let read = |path: &Path| std::fs::read(path).expect("a file");
    Identity::from_pem(&[read(&client.cert), read(&client.key)].concat()).expect("PEM")
}

/// Returns a node with TLS on the peer port only, and the directory with its certificates.
pub(crate) async fn secured_among_peers() -> (Node, TempDir) {
    let dir = tempfile::tempdir().expect("a directory");
    let made = certificates(dir.path());
    let [files] = &made.nodes[..] else { panic!("one node") };
    let settings = Settings {
        peer_tls_cert: Some(files.peer_tls_cert.clone()),
        peer_tls_key: Some(files.peer_tls_key.clone()),
        peer_tls_ca: Some(made.peer_ca.clone()),
        ..Node::founder()
    };
    (Node::start_with(settings).await, dir)
}

impl Secured {
    /// `mutual` is whether clients need certificates.
    pub(crate) async fn start(mutual: bool) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let made = certificates(&dir.path().join("tls"));
        let [files] = &made.nodes[..] else { panic!("one node") };
        let settings = Settings {
            tls_cert: Some(files.tls_cert.clone()),
            tls_key: Some(files.tls_key.clone()),
            tls_client_ca: mutual.then(|| made.client_ca.clone()),
            peer_tls_cert: Some(files.peer_tls_cert.clone()),
            peer_tls_key: Some(files.peer_tls_key.clone()),
            peer_tls_ca: Some(made.peer_ca.clone()),
            ..Node::founder()
        };
        let client = trusting(&made.client_ca);
        let client = if mutual { client.identity(identity(&made.clients[0])) } else { client };
        let client = client.build().expect("a client");
        let node = Node::spawn_with_client(&dir.path().join("data"), settings, "https", client).await;
        node.until("the node becomes ready", async || node.get("/readyz").await.status == 200).await;
        Self { node, made, dir }
    }

    pub(crate) fn address(&self) -> &str {
        self.node.base.strip_prefix("https://").expect("https")
    }

    async fn fails(&self, client: ClientBuilder) -> String {
        let client = client.build().expect("a client");
        let error = client.get(format!("{}/livez", self.node.base)).send().await.expect_err("no answer");
        let mut text = error.to_string();
        let mut source = error.source();
        while let Some(error) = source {
            text = format!("{text}: {error}");
            source = error.source();
        }
        text
    }
}

#[tokio::test]
async fn tls_node_serves_requests_and_metrics() {
    let secured = Secured::start(false).await;
    let node = &secured.node;
    let registered = node.register(json!({ "id": "a", "name": "web", "url": "http://a" })).await;
    assert_eq!(registered.status, 201, "{registered:?}");
    assert_eq!(node.post("/api/services/a/heartbeat", &json!({})).await.status, 200);
    assert_eq!(node.get("/api/services").await.body["total_count"], 1);
    // This is more than a TLS stream buffers.
    let tags: Vec<_> = (0..60).map(|n| format!("{n:0>200}")).collect();
    for n in 0..30 {
        let body = json!({ "id": format!("b{n}"), "name": "web", "url": "http://b", "tags": tags });
        assert_eq!(node.register(body).await.status, 201);
    }
    assert_eq!(node.get("/api/services?limit=1000").await.body["services"].as_array().map(Vec::len), Some(31));
    let metrics = node.get("/metrics").await.body.as_str().expect("text").to_owned();
    for port in ["client", "peer"] {
        let name = format!("rollcall_tls_certificate_expiry_timestamp_seconds{{port=\"{port}\"}}");
        assert!(metrics.contains(&name), "{metrics}");
    }
    secured.node.stop().await.expect("the node stops cleanly");
}

#[tokio::test]
async fn plain_http_on_a_tls_port_gets_an_explanation() {
    let secured = Secured::start(false).await;
    let plain = Client::builder().no_proxy().tls_certs_only([]).build().expect("a client");
    let answer = plain.post(format!("http://{}/api/heartbeats", secured.address())).body("{}").send().await;
    let answer = answer.expect("an answer");
    assert_eq!(answer.status(), 400);
    assert_eq!(answer.headers()["content-type"], "application/problem+json");
    let problem: serde_json::Value = answer.json().await.expect("a problem");
    assert_eq!(problem["code"], "tls_required");
    assert!(problem["detail"].as_str().expect("a text").contains("https://"), "{problem}");
}

#[tokio::test]
async fn tls_on_a_plain_port_fails_at_once() {
    let node = Node::start().await;
    let client = Client::builder().no_proxy().tls_certs_only([]).build().expect("a client");
    let error = client.get(node.base.replace("http://", "https://")).send().await.expect_err("no answer");
    // The node has answered in plain text. After a timeout, it would only have closed the connection.
    assert!(error.is_connect() && format!("{error:?}").contains("InvalidContentType"), "{error:?}");
    node.stop().await.expect("the node stops cleanly");
}

#[tokio::test]
async fn tls_version_must_be_1_2_or_later() {
    let secured = Secured::start(false).await;
    for version in [Version::TLS_1_2, Version::TLS_1_3] {
        let client = trusting(&secured.made.client_ca).tls_version_min(version).tls_version_max(version).build();
        let answer = client.expect("a client").get(format!("{}/livez", secured.node.base)).send().await;
        assert_eq!(answer.expect("an answer").status(), 200, "{version:?}");
    }
    // The start of a TLS 1.0 handshake: record and hello have version 3.1.
    let mut stream = TcpStream::connect(secured.address()).await.expect("a port");
    let mut hello = vec![22, 3, 1, 0, 45, 1, 0, 0, 41, 3, 1];
    hello.extend([7; 32]);
    hello.extend([0, 0, 2, 0, 0x2f, 1, 0]);
    stream.write_all(&hello).await.expect("written");
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.expect("an end");
    // The TLS library may name either reason: no common version, or no common signature scheme.
    assert!(matches!(answer[..], [21, .., 2, 40 | 70]), "a fatal alert: {answer:?}");
}

#[tokio::test]
async fn client_refuses_an_untrusted_node() {
    let secured = Secured::start(false).await;
    let other = certificates(&secured.dir.path().join("other"));
    let failure = secured.fails(trusting(&other.client_ca)).await;
    assert!(failure.contains("invalid peer certificate"), "{failure}");
    let failure = secured.fails(trusting(&secured.made.peer_ca)).await;
    assert!(failure.contains("UnknownIssuer"), "{failure}");
}

#[tokio::test]
async fn client_certificate_must_have_a_trusted_authority() {
    let secured = Secured::start(true).await;
    // The second connection resumes the session of the first.
    for _ in 0..2 {
        let once = secured.node.request(Method::GET, "/api/services").header("connection", "close");
        assert_eq!(answer(once).await.status, 200);
    }
    let other = certificates(&secured.dir.path().join("other"));
    let foreign = trusting(&secured.made.client_ca).identity(identity(&other.clients[0]));
    let failure = secured.fails(foreign).await;
    assert!(failure.contains("alert"), "{failure}");
}

/// Kubernetes' probes and most load balancers have no client certificate.
#[tokio::test]
async fn only_probes_need_no_client_certificate() {
    let secured = Secured::start(true).await;
    let client = trusting(&secured.made.client_ca).build().expect("a client");
    let request =
        |method: &Method, path: &str| client.request(method.clone(), format!("{}{path}", secured.node.base));
    let probes = [
        "/livez",
        "/readyz",
        "/readyz?verbose",
        "/healthz",
        "/health",
        "/health/",
        "/ns/default/readyz",
        "/ns/default/healthz",
    ];
    for path in probes {
        for method in [Method::GET, Method::HEAD, Method::OPTIONS] {
            assert_eq!(answer(request(&method, path)).await.status, 200, "{method} {path}");
        }
    }
    assert_eq!(answer(request(&Method::OPTIONS, "/")).await.status, 200, "HAProxy's check");

    let refused = async |request: RequestBuilder, what: &str| {
        let refused = answer(request).await;
        assert_eq!(refused.status, 403, "{what}: {refused:?}");
        // Soorma's errors have another format.
        if refused.header("content-type") == "application/problem+json" {
            assert_eq!(refused.code(), "certificate_missing", "{what}");
        }
        // Each protocol has its own form of errors, and some are plain texts.
        assert!(refused.body.to_string().contains("tls_client_ca"), "{what}: {refused:?}");
    };
    let others = operations().into_iter().filter(|(_, path)| !probes.contains(&path.as_str()));
    let made_up = ["/nowhere", "/ns/a/nowhere", "//livez", "/livez/x"].map(str::to_owned);
    for (method, path) in others.chain(made_up.map(|path| (Method::GET, path))) {
        refused(request(&method, &path), &format!("{method} {path}")).await;
    }
    refused(request(&Method::POST, "/livez"), "another method").await;
    for path in ["/", "/livez", "/v1/agents"] {
        let preflight = request(&Method::OPTIONS, path).header("origin", "http://localhost:3000");
        refused(preflight.header("access-control-request-method", "GET"), path).await;
    }
    // This is more than the connection can buffer.
    refused(request(&Method::POST, "/api/heartbeats").body(vec![b' '; 4 << 20]), "a large body").await;
}

#[tokio::test]
async fn p11_silent_and_incomplete_handshakes_end_soon() {
    let secured = Secured::start(false).await;
    let ends = async |bytes: &[u8]| {
        let mut stream = TcpStream::connect(secured.address()).await.expect("a port");
        stream.write_all(bytes).await.expect("written");
        let mut rest = Vec::new();
        tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut rest)).await.expect("in time").expect("an end");
        rest
    };
    let (nothing, half) = tokio::join!(ends(b""), ends(&[22, 3, 1, 2, 0, 1]));
    assert_eq!((nothing.len(), half.len()), (0, 0));
    // The node still serves other clients.
    assert_eq!(secured.node.get("/livez").await.status, 200);
}

#[tokio::test]
async fn certificates_are_replaced_without_a_restart() {
    let secured = Secured::start(false).await;
    let node = &secured.node;
    let files = &secured.made.nodes[0];
    let other = certificates(&secured.dir.path().join("other"));
    let new_client = || trusting(&other.client_ca).build().expect("a client");
    assert!(new_client().get(format!("{}/livez", node.base)).send().await.is_err());

    // With a new certificate but the old key, the node keeps its certificate and reports the fault.
    std::fs::copy(&other.nodes[0].tls_cert, &files.tls_cert).expect("a file");
    node.reload.now();
    let warned = async || node.get("/readyz?verbose").await.body["warnings"].to_string().contains("tls_key: ");
    node.until("the node reports the fault", warned).await;
    assert!(
        node.get("/metrics").await.body.to_string().contains("rollcall_tls_certificate_stale{port=\\\"client\\\"} 1")
    );

    std::fs::copy(&other.nodes[0].tls_key, &files.tls_key).expect("a file");
    node.reload.now();
    node.until("the new certificate is used", async || {
        new_client().get(format!("{}/livez", node.base)).send().await.is_ok()
    })
    .await;
    // The old connection stays open.
    assert_eq!(node.get("/livez").await.status, 200);
    let failure = secured.fails(trusting(&secured.made.client_ca)).await;
    assert!(failure.contains("invalid peer certificate"), "{failure}");
}

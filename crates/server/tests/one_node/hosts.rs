//! The host names and origins to which a node answers. `tests/tests/console/foreign_pages.py` tries them in a browser.

use reqwest::{Method, RequestBuilder};
use rollcall_server::Settings;
use rollcall_server::settings::Value;
use rollcall_server::tls::init::{CertificatePlan, Hosts, init};

use crate::auth::{operations, start_with_auth};
use crate::node::{Node, answer};
use crate::tls::trusting;

const FOREIGN_HOST: &str = "site.example:7900";

pub(crate) fn allowing_hosts(hosts: &str) -> Settings {
    Settings { allowed_hosts: Some(Vec::parse(hosts).expect("hosts")), ..Node::founder() }
}

pub(crate) fn allowing_origins(origins: &str) -> Settings {
    Settings { allowed_origins: Some(Vec::parse(origins).expect("origins")), ..Node::founder() }
}

fn is_probe(path: &str) -> bool {
    ["/livez", "/readyz", "/healthz", "/health"].contains(&path.trim_start_matches("/ns/default"))
}

async fn status_for(node: &Node, host: &str) -> u16 {
    answer(node.request(Method::GET, "/api/services").header("host", host)).await.status
}

/// Each protocol has its own form of errors, so this looks only for the words.
async fn assert_refused(request: RequestBuilder, words: [&str; 2], what: &str) {
    let refused = answer(request).await;
    assert_eq!(refused.status, 403, "{what}: {refused:?}");
    assert!(words.iter().all(|word| refused.body.to_string().contains(word)), "{what}: {refused:?}");
}

#[tokio::test]
async fn foreign_host_gets_only_probes() {
    let mut settings = Node::founder();
    settings.protocols.consul.consul_listen = Some("127.0.0.1:0".to_owned());
    let node = Node::start_with(settings).await;
    let words = ["`site.example`", "allowed_hosts"];
    for (method, path) in operations() {
        let what = format!("{method} {path}");
        let request = node.request(method, &path).header("host", FOREIGN_HOST);
        // A page can send this header to its own origin.
        let request = request.header("x-forwarded-host", "localhost");
        if is_probe(&path) {
            assert_eq!(answer(request).await.status, 200, "{what}");
        } else {
            assert_refused(request, words, &what).await;
        }
    }
    let balancer_check = node.request(Method::OPTIONS, "/").header("host", FOREIGN_HOST);
    assert_eq!(answer(balancer_check).await.status, 200);

    let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().expect("a client");
    let second_port = format!("http://{}/v1/catalog/services", node.consul.expect("a second port"));
    assert_refused(client.get(second_port).header("host", FOREIGN_HOST), words, "consul_listen").await;
}

#[tokio::test]
async fn node_with_auth_answers_to_every_host() {
    let (node, admin) = start_with_auth().await;
    assert_eq!(status_for(&node, FOREIGN_HOST).await, 401);
    let request = node.request(Method::GET, "/api/services").header("host", FOREIGN_HOST);
    assert_eq!(answer(request.bearer_auth(admin)).await.status, 200);
}

#[tokio::test]
async fn node_answers_to_the_names_in_its_settings_and_of_other_members() {
    let mut settings = allowing_hosts("registry.example,*.corp.example");
    settings.advertise = Some("First.example:7900".to_owned());
    settings.ard_publisher = Some("agents.example".to_owned());
    settings.protocols.dns.dns_listen = Some("127.0.0.1:0".to_owned());
    settings.protocols.dns.dns_domains = Some(vec!["Dc1.example".parse().expect("a name")]);
    let first = Node::start_with(settings).await;
    for host in ["registry.example", "a.corp.example", "first.example", "agents.example", "a.service.dc1.example"] {
        assert_eq!(status_for(&first, host).await, 200, "{host}");
    }
    let second = Node::join(&first).await;
    assert_eq!(status_for(&second, "first.example:7900").await, 200);
    assert_eq!(status_for(&second, "registry.example").await, 403);
}

#[tokio::test]
async fn node_answers_to_the_names_in_its_certificate() {
    let dir = tempfile::tempdir().expect("a directory");
    let nodes = vec![Hosts::parse("127.0.0.1,registry.example,*.nodes.example").expect("hosts")];
    let plan = CertificatePlan { dir: dir.path().join("tls"), nodes, clients: Vec::new(), days: 30 };
    let made = init(&plan).expect("certificates");
    let settings = Settings {
        tls_cert: Some(made.nodes[0].tls_cert.clone()),
        tls_key: Some(made.nodes[0].tls_key.clone()),
        ..Node::founder()
    };
    let client = trusting(&made.client_ca).http1_only().build().expect("a client");
    let node = Node::spawn_with_client(&dir.path().join("data"), settings, "https", client).await;
    node.until("the node becomes ready", async || node.get("/readyz").await.status == 200).await;
    for (host, status) in [("Registry.example:1", 200), ("a.nodes.example", 200), (FOREIGN_HOST, 403)] {
        assert_eq!(status_for(&node, host).await, status, "{host}");
    }
}

#[tokio::test]
async fn no_foreign_origin_is_allowed_by_default() {
    let node = Node::start().await;
    for origin in ["http://localhost:3000", "http://localhost:8000", "http://127.0.0.1:1", "null"] {
        for (method, path) in [
            (Method::GET, "/api/cluster/backup"),
            (Method::GET, "/v1/agents"),
            (Method::GET, "/v1/catalog/services"),
            (Method::GET, "/eureka/apps"),
            (Method::POST, "/api/tokens"),
            (Method::POST, "/mcp"),
        ] {
            let request = node.request(method, path).header("origin", origin);
            assert_refused(request, [origin, "allowed_origins"], path).await;
        }
        let page = answer(node.request(Method::GET, "/openapi.json").header("origin", origin)).await;
        assert_eq!((page.status, page.header("access-control-allow-origin")), (200, ""), "{origin}");
    }
}

/// Browsers name no origin in these requests.
#[tokio::test]
async fn foreign_page_can_link_to_a_list_and_embed_nothing() {
    let node = Node::start().await;
    for (site, destination, path, status) in [
        ("cross-site", "document", "/api/services", 200),
        ("cross-site", "iframe", "/api/services", 403),
        ("same-site", "script", "/api/services", 403),
        ("cross-site", "document", "/api/cluster/backup", 403),
        ("none", "document", "/api/cluster/backup", 200),
        ("same-origin", "empty", "/api/cluster/backup", 200),
    ] {
        let request = node.request(Method::GET, path).header("sec-fetch-site", site);
        let answered = answer(request.header("sec-fetch-dest", destination)).await;
        assert_eq!(answered.status, status, "{site} {destination} {path}");
    }
}

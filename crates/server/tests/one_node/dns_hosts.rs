//! DNS: Consul's further names, host names, and addresses that no client can use.

use std::net::SocketAddr;

use domain::base::iana::Rtype;
use serde_json::json;

use crate::dns_client::{Response, by_tcp, by_udp, settings, start};
use crate::node::{Node, answer};

async fn register(node: &Node, name: &str, urls: &[&str]) {
    for url in urls {
        let body =
            json!({ "name": name, "id": format!("{name} {url}"), "url": url, "tags": ["v1.2.3"], "ttl_ms": 600_000 });
        let answer = node.register(body).await;
        assert_eq!(answer.status, 201, "{answer:?}");
    }
}

async fn ask(dns: SocketAddr, name: &str, record_type: Rtype) -> Response {
    by_udp(dns, &format!("{name}.rollcall.internal"), record_type).await
}

#[tokio::test]
async fn dns_has_the_datacenter_machines_and_nodes_of_consul() {
    let mut settings = settings();
    settings.protocols.consul.consul_datacenter = Some("Lab".to_owned());
    let node = Node::start_with(settings).await;
    let dns = node.dns.expect("the node has a DNS port");
    register(&node, "web", &["http://127.0.0.7:80"]).await;
    register(&node, "db", &["http://box.example:80"]).await;
    let of_web = ["web.service", "_web._tcp.service", "v1.2.3.web.service", "web.service.default.ns"];
    for datacenter in ["", ".lab", ".LAB.dc"] {
        let ask = async |name: &str, record_type| ask(dns, &format!("{name}{datacenter}"), record_type).await;
        for name in of_web.into_iter().chain(["127.0.0.7.node", "7f000007-80.addr"]) {
            assert_eq!(ask(name, Rtype::A).await.answers, ["A 127.0.0.7"], "{name}{datacenter}");
            assert!(ask(name, Rtype::AAAA).await.is_no_data(), "{name}{datacenter}");
        }
        assert_eq!(ask("Box.example.node", Rtype::A).await.answers, ["CNAME box.example"]);
        assert_eq!(ask("consul.service", Rtype::A).await.answers, ["A 127.0.0.1"]);
        let browsed = ask("_services._dns-sd._udp", Rtype::PTR).await;
        assert_eq!(browsed.answers, [format!("PTR _http._tcp{datacenter}.rollcall.internal")]);
    }
    for name in ["web.service.dc1", "v1.2.web.service", "127.0.0.8.node", "127.0.0.7.node.red.ns"] {
        assert!(ask(dns, name, Rtype::A).await.is_no_name(), "{name}");
    }
    for name in ["lab", "dc", "lab.dc", "service.lab", "node.lab"] {
        assert!(ask(dns, name, Rtype::A).await.is_no_data(), "{name}");
    }
    let external =
        json!({ "Node": "Db-1", "Address": "127.0.0.5", "Service": { "Service": "db", "Address": "127.0.0.6" } });
    assert_eq!(answer(node.request(reqwest::Method::PUT, "/v1/catalog/register").json(&external)).await.status, 200);
    assert_eq!(ask(dns, "db-1.node", Rtype::A).await.answers, ["A 127.0.0.5"]);
    let (_, port) = node.base.rsplit_once(':').expect("a port");
    let own = format!("SRV 1 256 {port} 7f000001-{port}.addr.rollcall.internal");
    assert_eq!(ask(dns, "consul.service", Rtype::SRV).await.answers, [own]);
    register(&node, "consul", &["http://127.0.0.9:8500"]).await;
    assert_eq!(ask(dns, "consul.service", Rtype::A).await.answers, ["A 127.0.0.9"]);
}

#[tokio::test]
async fn dns_and_prometheus_omit_unusable_addresses() {
    let (node, dns) = start().await;
    let odd = ["http://127.0.0.3:0", "http://0.0.0.0:80", "http://[::]", "grpc://127.0.0.300:1", "http://${HOST}:80"];
    register(&node, "web", &odd).await;
    for (name, record_type) in [("web.service", Rtype::A), ("web.service", Rtype::SRV), ("_http._tcp", Rtype::PTR)] {
        assert!(ask(dns, name, record_type).await.is_no_name(), "{name} {record_type}");
    }
    for status in ["degraded", "active"] {
        node.register(
            json!({ "id": status, "name": "web", "url": format!("http://{status}.example"), "status": status }),
        )
        .await;
        assert_eq!(ask(dns, "web.service", Rtype::A).await.answers, [format!("CNAME {status}.example")]);
        assert_eq!(ask(dns, "web.service", Rtype::SRV).await.answers, [format!("SRV 1 256 80 {status}.example")]);
        assert_eq!(ask(dns, "_http._tcp", Rtype::PTR).await.answers.len(), 1);
    }
    let targets = node.get("/sd/prometheus").await;
    assert_eq!((targets.body.as_array().map(Vec::len), targets.header("rollcall-left-out")), (Some(2), "5"));
}

#[tokio::test]
async fn dns_adds_the_addresses_of_hosts_that_checks_may_reach() {
    for (resolves, allowed, adds) in
        [(true, "127.0.0.1", true), (true, "127.0.0.9", false), (false, "127.0.0.1", false)]
    {
        let mut settings = settings();
        settings.protocols.dns.dns_resolve_hosts = Some(resolves);
        settings.check_allow = Some(vec![allowed.parse().expect("a network")]);
        let node = Node::start_with(settings).await;
        let dns = node.dns.expect("the node has a DNS port");
        register(&node, "named", &["http://localhost:81", "http://localhost:82"]).await;
        register(&node, "mixed", &["http://localhost:81", "http://127.0.0.7:80"]).await;
        let with = |own: &'static str| if adds { vec!["A 127.0.0.1", own] } else { vec![own] };
        // On a busy machine, a lookup can take longer than the node waits.
        node.until("the answers have the expected addresses", async || {
            let services = ask(dns, "named.service", Rtype::SRV).await;
            assert_eq!(services.answers.len(), 2);
            services.additional == adds.then_some("localhost A 127.0.0.1").as_slice()
                && ask(dns, "named.service", Rtype::A).await.answers == with("CNAME localhost")
                && by_tcp(dns, "localhost.node.rollcall.internal", Rtype::A).await.answers == with("CNAME localhost")
                && ask(dns, "mixed.service", Rtype::A).await.answers == with("A 127.0.0.7")
        })
        .await;
        assert_eq!(ask(dns, "named.service", Rtype::AAAA).await.answers, ["CNAME localhost"]);
        assert!(ask(dns, "mixed.service", Rtype::AAAA).await.is_no_data());
    }
}

//! Traefik in front of instances that the nodes check.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use reqwest::Method;
use rollcall_tests::{Cluster, Missing, Port, Process, python_tool, skip, wait_until};
use serde_json::{Value, json};

use crate::backends::Backend;
use crate::programs::Proxy;
use crate::{DEADLINE, REQUESTS};

/// Starts Traefik with these options of its provider for Consul's catalog.
pub(crate) fn start(program: &Path, address: &str, registry: &str, options: &[&str], log: &Path) -> Proxy {
    let mut command = Command::new(program);
    // By default, it asks a server of its makers for new versions.
    command.args(["--global.checknewversion=false", "--global.sendanonymoususage=false"]);
    command.arg(format!("--entrypoints.web.address={address}"));
    command.arg(format!("--providers.consulcatalog.endpoint.address={registry}"));
    command.args(options.iter().map(|option| format!("--providers.consulcatalog.{option}")));
    let mut process = Process::default();
    process.start(command, log);
    let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).timeout(DEADLINE);
    Proxy {
        name: "traefik",
        address: address.parse().expect("an address"),
        keeps_backends: true,
        client: client.build().expect("a client"),
        _process: process,
    }
}

#[tokio::test]
async fn p16_traefik_drops_a_killed_backend_beside_odd_registrations() {
    let Some(traefik) = python_tool("traefik", "traefik") else {
        return skip("traefik", Missing::Tool("traefik"));
    };
    let cluster = Cluster::start_with(1, &["--check-allow", "127.0.1.0/24"]).await;
    let (node, api) = (&cluster.nodes[0], &cluster.nodes[0].api);
    let (front, back) = (Port::reserve(), Port::reserve());
    let living = Backend::start("living".to_owned(), 1, back.number()).await;
    let killed = Backend::start("killed".to_owned(), 2, back.number()).await;
    // Only the end of this long rule matches the requests.
    let rule = format!("traefik.http.routers.web.rule=Path(`/{}`) || Path(`/`)", "x".repeat(300));
    let register = async |service: Value| {
        let request = api.request(Method::PUT, "/v1/agent/service/register").json(&service);
        api.send(request).await.expect("an answer").ok();
    };
    for Backend { id, address, .. } in [&living, &killed] {
        // The TTL keeps the lease alive for longer than the test. So only the failed check can end the traffic.
        register(json!({
            "ID": id, "Name": "web", "Address": address.ip(), "Port": address.port(),
            "Tags": ["traefik.enable=true", rule],
            "Checks": [{"TCP": address, "Interval": "1s"}, {"TTL": "1h", "Status": "passing"}],
        }))
        .await;
    }
    let url = format!("http://{}", living.address);
    for (id, name, url) in [
        ("variable", "web", "http://${HOST}:80"),
        ("no-port", "web", "http://127.0.1.1:0"),
        ("slash", "/", &url),
        ("..", "api/", &url),
    ] {
        let odd = json!({"id": id, "name": name, "url": url, "tags": ["traefik.enable=true"], "ttl_ms": 3_600_000});
        api.post("/api/services/register", &odd).await.ok();
    }
    let options = ["watch=true", "refreshinterval=1h", "exposedbydefault=false"];
    let log = cluster.directory().join("traefik.log");
    let proxy = start(&traefik, &front.address(), &node.client_address(), &options, &log);
    let is_answered_by = async |ids: &[&str]| {
        let expected: BTreeSet<_> = ids.iter().map(|id| (*id).to_owned()).collect();
        wait_until(&format!("{ids:?} answer all requests"), DEADLINE, || async {
            (proxy.backends(REQUESTS).await == expected).then_some(())
        })
        .await;
    };
    is_answered_by(&["living", "killed"]).await;

    drop(killed);
    is_answered_by(&["living"]).await;

    let _restarted = Backend::start("restarted".to_owned(), 2, back.number()).await;
    is_answered_by(&["living", "restarted"]).await;
}

/// A replica closes its port only after its pause, so a proxy that has left it by then loses no call.
#[tokio::test]
async fn traefik_leaves_a_replica_during_the_pause_of_its_stop() {
    let Some(traefik) = python_tool("traefik", "traefik") else {
        return skip("traefik", Missing::Tool("traefik"));
    };
    let cluster = Cluster::start(1).await;
    let (node, api) = (&cluster.nodes[0], &cluster.nodes[0].api);
    let (front, back) = (Port::reserve(), Port::reserve());
    let old = Backend::start("old".to_owned(), 1, back.number()).await;
    let new = Backend::start("new".to_owned(), 2, back.number()).await;
    let tags = ["traefik.enable=true", "traefik.http.routers.web.rule=Path(`/`)"];
    for Backend { id, address, .. } in [&old, &new] {
        let body =
            json!({"id": id, "name": "web", "url": format!("http://{address}"), "tags": tags, "ttl_ms": 3_600_000});
        api.post("/api/services/register", &body).await.ok();
    }
    let log = cluster.directory().join("traefik.log");
    let proxy =
        start(&traefik, &front.address(), &node.client_address(), &["watch=true", "exposedbydefault=false"], &log);
    // If all replicas stop, they are the best that callers have.
    for (stopping, answering) in
        [(None, &["new", "old"][..]), (Some("old"), &["new"]), (Some("new"), &["new", "old"])]
    {
        if let Some(id) = stopping {
            let pause = json!({"status": "degraded", "metadata": {"rollcall-stopping": "true"}});
            api.post(&format!("/api/services/{id}/heartbeat"), &pause).await.ok();
        }
        let expected: BTreeSet<_> = answering.iter().map(|id| (*id).to_owned()).collect();
        let is_answered = || async { (proxy.backends(REQUESTS).await == expected).then_some(()) };
        wait_until(&format!("{answering:?} answer all requests"), DEADLINE, is_answered).await;
    }
}

//! What a real API server does not do on demand: requests hang, and objects cannot be decoded.

use std::future::pending;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::faults::shows;
use super::{service, slice};
use crate::syncing::Registry;

const SERVICES: [&str; 4] = ["web", "bad-service", "bad-slice", "machines"];

fn list(namespace: &str, kind: &str, is_broken: bool) -> Value {
    let items = SERVICES.map(|name| {
        let port = if is_broken && name == "bad-service" { json!("eighty") } else { json!(80) };
        let addresses = if is_broken && name == "bad-slice" { json!(1) } else { json!(["127.0.0.2"]) };
        let keys = json!({"rollcall/address": if name == "machines" { "node-port" } else { "pod" }});
        let mut object = match kind {
            "services" => service(name, &keys, &json!({"ports": [{"port": port, "nodePort": 8080}]})),
            _ => slice(name, "IPv4", &json!([{"addresses": addresses, "nodeName": "machine-1"}])),
        };
        object["metadata"]["namespace"] = namespace.into();
        object
    });
    json!({"metadata": {"resourceVersion": "1"}, "items": items})
}

async fn answer(stream: TcpStream, mut broken: watch::Receiver<bool>) -> Option<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await.ok()? > 2 {}
    let path: Vec<_> = head.split([' ', '?']).nth(1)?.split('/').collect();
    let (is_broken, is_watch) = (*broken.borrow_and_update(), head.contains("watch=true"));
    if is_broken && (path.contains(&"no-list") || path.contains(&"nodes") || is_watch && path.contains(&"no-watch")) {
        return pending().await;
    }
    stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n").await.ok()?;
    let body = match path[..] {
        _ if is_watch => {
            broken.changed().await.ok()?;
            json!({"type": "ERROR", "object": {"status": "Failure", "reason": "Expired", "code": 410}})
        }
        [.., "nodes", _] => json!({"status": {"addresses": [{"type": "InternalIP", "address": "127.0.0.2"}]}}),
        [.., "namespaces", namespace, kind] => list(namespace, kind, is_broken),
        _ => json!({"metadata": {"uid": "1"}}),
    };
    stream.write_all(format!("{body}\n").as_bytes()).await.ok()
}

#[tokio::test]
async fn what_hangs_or_cannot_be_decoded_from_the_start_affects_nothing_else_and_recovers() {
    let (registry, broken) = (Registry::start(1).await, watch::Sender::new(true));
    let (listener, state) = (TcpListener::bind("127.0.0.1:0").await.expect("a port"), broken.subscribe());
    let server = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(answer(stream, state.clone()));
        }
    });
    let config = json!({
        "clusters": [{"name": "test", "cluster": {"server": server}}],
        "contexts": [{"name": "test", "context": {"cluster": "test"}}],
        "current-context": "test",
    });
    let (path, namespaces) = (registry.cluster.directory().join("kubeconfig"), ["no-list", "no-watch", "shop"]);
    std::fs::write(&path, config.to_string()).expect("a file");
    let start = || {
        let mut command = registry.command(&["kubernetes", "--source", "cluster", "--kubeconfig"]);
        command.arg(&path).args(namespaces.map(|name| format!("--namespace={name}")));
        command.env_remove("HTTPS_PROXY").env_remove("https_proxy");
        registry.spawn(command)
    };
    let ids = namespaces.map(|it| SERVICES.map(|name| format!("kubernetes:cluster:{it}:{name}:127.0.0.2:8080")));
    let ids: Vec<_> = ids.iter().flatten().map(String::as_str).collect();

    let first = start();
    registry.has_status("kubernetes:cluster:shop:web:127.0.0.2:8080", "active").await;
    broken.send_replace(false);
    for id in &ids {
        registry.has_status(id, "active").await;
    }
    let before = registry.revisions(&ids).await;

    first.stop().await;
    broken.send_replace(true);
    let _second = start();
    let gaps = [
        "namespace no-list: list and watch services: no answer",
        "namespace no-watch: list and watch services: no answer",
        "Node machine-1: no answer",
        "shop/bad-service: it cannot be decoded",
        "cannot decode the EndpointSlice shop/bad-slice-ipv4",
    ];
    shows(&registry, "degraded", &gaps).await;
    assert_eq!(registry.revisions(&ids).await, before);
}

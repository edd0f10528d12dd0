//! `rollcall dev` works without any setting for the applications on its machine.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

use reqwest::Method;
use rollcall_tests::{Api, Missing, Port, Process, rollcall, skip, succeeds, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::DEADLINE;
use crate::programs::{dig, is_installed, start};

/// Reserves consecutive ports, and returns the first address too.
fn reserve_ports(count: u16) -> (Vec<Port>, SocketAddr) {
    loop {
        let ports: Vec<_> = (0..count).map(|_| Port::reserve()).collect();
        if ports.windows(2).all(|pair| pair[1].number() == pair[0].number() + 1) {
            let first = ports[0].address().parse().expect("an address");
            return (ports, first);
        }
    }
}

/// Returns the process, and what it has printed once the cluster was ready.
async fn start_dev(directory: &Path, nodes: &str, port: u16) -> (Process, Value) {
    let mut command = rollcall();
    command.args(["dev", "--nodes", nodes, "--port", &port.to_string(), "-o", "json", "--data-dir"]);
    command.arg(directory.join("data")).arg("--allowed-hosts=a.example,b.example");
    command.env("ROLLCALL_ALLOWED_ORIGINS", "http://localhost:3000");
    let cluster = start(command, directory, "dev");
    let ready = wait_until("the cluster is ready", DEADLINE, || async {
        serde_json::from_str(&std::fs::read_to_string(directory.join("dev.log")).ok()?).ok()
    });
    (cluster, ready.await)
}

#[tokio::test]
async fn dev_checks_applications_answers_dns_and_outlasts_a_node() {
    // One after the other, because two clusters that start at once may choose the same port for DNS.
    checks_applications_and_answers_dns().await;
    goes_on_until_its_last_node_ends().await;
}

async fn goes_on_until_its_last_node_ends() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (ports, address) = reserve_ports(22);
    let (mut cluster, ready) = start_dev(directory.path(), "3", address.port()).await;
    let kill = |index: usize| {
        let pid = ready["pids"][index].as_i64().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
        kill_process(pid.expect("a process id"), Signal::KILL).expect("the node runs");
    };

    let warning_of = async |index: usize| {
        let warning = format!("warning: the node at {} ended", ports[index * 10].address());
        wait_until("the command tells of it", DEADLINE, || async {
            let printed = std::fs::read_to_string(directory.path().join("dev.log")).ok()?;
            printed.lines().find(|line| line.contains(&warning)).map(str::to_owned)
        })
        .await
    };

    let last = Api::new(&ports[20].address());
    for (host, status) in [("b.example", 200), ("site.example", 403)] {
        let request = last.request(Method::GET, "/api/cluster/status").header("host", host);
        let answer = last.send(request.header("origin", "http://localhost:3000")).await.expect("an answer");
        assert_eq!(answer.status, status, "{host}");
    }

    kill(0);
    assert!(warning_of(0).await.contains("the others go on"));
    let register = ["register", "--name", "web", "--url", "http://web", "--timeout", "60s", "--endpoint"];
    succeeds(rollcall().args(register).arg(ports[10].address()));

    kill(1);
    assert!(warning_of(1).await.contains("no majority is left"));
    kill(2);
    assert_eq!(cluster.wait_for_exit(DEADLINE).await.code(), Some(1));
}

async fn checks_applications_and_answers_dns() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (_reserved, address) = reserve_ports(2);
    let (mut cluster, ready) = start_dev(directory.path(), "1", address.port()).await;
    assert_eq!(ready["endpoints"], json!([format!("http://{address}")]));

    // Some applications for Consul ask for such a check, and end if the node refuses it.
    let api = Api::new(&address.to_string());
    let check = json!({"HTTP": format!("http://{address}/readyz"), "Interval": "1s"});
    let service = json!({"Name": "web", "Address": "127.0.0.1", "Port": address.port(), "Check": check});
    let registered = api.send(api.request(Method::PUT, "/v1/agent/service/register").json(&service)).await;
    assert_eq!(registered.expect("an answer").status, 200);
    wait_until("the check passes", DEADLINE, || async {
        let passing = api.try_get("/v1/health/service/web?passing").await.ok()?.body;
        (passing.as_array().map(Vec::len) == Some(1)).then_some(())
    })
    .await;

    if is_installed("dig") {
        let dns: SocketAddr = ready["dns"][0].as_str().and_then(|address| address.parse().ok()).expect("a DNS port");
        assert!(dns.ip().is_loopback() && dns.port() >= 8_600, "{dns}");
        let found = dig(dns, "web.service.rollcall.internal", "A").await;
        assert_eq!(found, Some(BTreeSet::from(["127.0.0.1".to_owned()])));
    } else {
        skip("DNS of `rollcall dev`", Missing::Tool("dig"));
    }

    cluster.signal(Signal::TERM);
    assert!(cluster.wait_for_exit(DEADLINE).await.success());
}

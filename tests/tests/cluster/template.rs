//! A configuration file that follows a registry whose nodes fail.

use std::fs;
use std::time::Duration;

use futures_util::future::join_all;
use rollcall_tests::{Cluster, Process, rollcall, wait_until};

/// Longer than the test, because no client sends heartbeats.
const TTL_MS: u64 = 3_600_000;

/// A loaded machine may take a while for a hundred registrations.
const SETTLE: &str = "3s";

const DEADLINE: Duration = Duration::from_secs(120);

#[tokio::test]
async fn template_follows_its_registry_through_bursts_failovers_and_outages() {
    let mut cluster = Cluster::start(3).await;
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    let read = |name: &str| fs::read_to_string(path(name)).unwrap_or_default();
    fs::write(path("web.j2"), "{% for s in services('web') %}\n{{ s.address }}\n{% endfor %}").expect("a file");
    cluster.nodes[0].api.register("web-0", TTL_MS).await;
    cluster.catch_up().await;

    let mut command = rollcall();
    command.current_dir(folder.path()).env("ROLLCALL_ENDPOINTS", cluster.endpoints());
    command.arg("--fixed-endpoints");
    command.args(["template", "--settle", SETTLE, "--exec", "wc -l < web >> reloads", "web.j2:web"]);
    let mut program = Process::default();
    program.start(command, &path("log"));
    let until = async |what: &str, name: &str, expected: &str| {
        wait_until(what, DEADLINE, || async { read(name).contains(expected).then_some(()) }).await;
    };
    until("the first file", "reloads", "1\n").await;

    let register = |n: usize| {
        let api = &cluster.nodes[n % 3].api;
        async move { api.register(&format!("web-{n}"), TTL_MS).await }
    };
    join_all((1..=100).map(register)).await;
    until("a burst of registrations", "reloads", "101\n").await;

    cluster.nodes[0].kill9();
    cluster.nodes[1].api.register("web-101", TTL_MS).await;
    until("a change without one node", "reloads", "102\n").await;

    cluster.nodes[1..].iter_mut().for_each(|node| node.kill9());
    until("an outage", "log", "all files stay as they are").await;
    assert_eq!(read("web").lines().count(), 102);
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.ready().await;
    until("the end of the outage", "log", "the registry answers again").await;
    cluster.nodes[2].api.delete("/api/services/web-0").await.ok();
    until("a change after the outage", "reloads", "102\n101\n").await;
    // A slow machine may divide the burst.
    let reloads = read("reloads");
    assert!(reloads.lines().count() < 20, "the registrations of the burst were not combined: {reloads}");
    assert!(reloads.ends_with("\n101\n102\n101\n"), "one reload for each change, and none for the outage: {reloads}");
}

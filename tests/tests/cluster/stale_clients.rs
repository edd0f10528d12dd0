//! Commands whose first endpoint has no leader. `template` shows a directory of the Rust SDK.

use std::fs;
use std::process::Command;
use std::time::Duration;

use rollcall_tests::faults::{Fault, Link, with_testbed};
use rollcall_tests::{Cluster, Process, rollcall, wait_until};
use serde_json::Value;

/// Longer than the test, for instances without heartbeats.
const TTL_MS: u64 = 3_600_000;

const DEADLINE: Duration = Duration::from_secs(60);

/// A command that knows all nodes, beginning with `first`.
fn command(cluster: &Cluster, first: usize, line: &str) -> Command {
    let endpoints: Vec<_> = (0..3).map(|step| cluster.nodes[(first + step) % 3].client_address()).collect();
    let mut command = rollcall();
    command.current_dir(cluster.directory()).env("ROLLCALL_ENDPOINTS", endpoints.join(",")).args(line.split(' '));
    command.env("ROLLCALL_FIXED_ENDPOINTS", "true");
    command
}

/// Returns the output and the errors of a command that succeeds.
fn run(cluster: &Cluster, first: usize, line: &str) -> [String; 2] {
    let output = command(cluster, first, line).output().expect("the program starts");
    assert!(output.status.success(), "{line}: {output:?}");
    [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned())
}

fn read(cluster: &Cluster, file: &str) -> String {
    fs::read_to_string(cluster.directory().join(file)).unwrap_or_default()
}

async fn until(cluster: &Cluster, file: &str, text: &str) {
    let what = format!("`{text}` in {file}");
    wait_until(&what, DEADLINE, || async { read(cluster, file).contains(text).then_some(()) }).await;
}

async fn until_stale(cluster: &Cluster, node: usize) {
    let staleness =
        async || cluster.nodes[node].api.get("/api/services").await.header_number("rollcall-staleness-ms");
    wait_until("a stale node", DEADLINE, || async { (staleness().await > 3_000).then_some(()) }).await;
}

/// Registers `old`, and starts `watch` and `template`. Their logs have these names.
async fn follow(cluster: &Cluster, first: usize) -> [Process; 2] {
    cluster.nodes[first].api.register("old", TTL_MS).await;
    let template = "[{% for s in services('web') %}{{ s.id }}{% endfor %}]";
    fs::write(cluster.directory().join("web.j2"), template).expect("a file");
    let programs = [("watch", "watch"), ("template", "template web.j2:web")].map(|(log, line)| {
        let mut program = Process::default();
        program.start(command(cluster, first, line), &cluster.directory().join(log));
        program
    });
    until(cluster, "watch", "synced").await;
    until(cluster, "web", "[old]").await;
    programs
}

#[test]
fn p18_p19_commands_leave_a_node_that_is_cut_off() {
    with_testbed(3, 1, async |testbed| {
        if !testbed.can_inject(&[Fault::Isolate]) {
            return;
        }
        let (cluster, network) = (&testbed.cluster, testbed.network.as_ref().expect("a network"));
        let first = cluster.follower().await;
        let (_programs, mut agent) = (follow(cluster, first).await, Process::default());
        let register = "register --id kept --name db --url http://db --ttl 5s --keep-alive";
        agent.start(command(cluster, first, register), &cluster.directory().join("agent"));
        until(cluster, "watch", "kept").await;

        network.set(|from, to| Link { cut: from == first || to == first, ..Link::default() });
        let api = &cluster.nodes[(first + 1) % 3].api;
        api.delete("/api/services/old").await.ok();
        api.register("new", TTL_MS).await;
        until_stale(cluster, first).await;
        for line in ["discover", "get new", "pick --name web"] {
            let [out, errors] = run(cluster, first, line);
            assert!(out.contains("new") && !out.contains("old") && errors.is_empty(), "{line}: {out}{errors}");
        }
        until(cluster, "watch", "new").await;
        until(cluster, "web", "[new]").await;

        let status: Value = serde_json::from_str(&run(cluster, first, "cluster status -o json")[0]).expect("JSON");
        let members = status["members"].as_array().expect("members");
        assert_eq!(members.iter().filter(|member| member["reachable"] == true).count(), 2, "{status}");
        let [backup, _] = run(cluster, first, "cluster backup saved");
        assert!(!backup.contains(&cluster.nodes[first].client_address()), "{backup}");
        run(cluster, first, "deregister new");
        until(cluster, "web", "[]").await;
        let watched = read(cluster, "watch");
        assert!(!watched.contains("expired") && !watched.contains("warning"), "{watched}");
    });
}

#[tokio::test]
async fn p19_commands_go_on_without_a_quorum_and_say_so() {
    let cluster = Cluster::start(3).await;
    let _programs = follow(&cluster, 0).await;
    cluster.nodes[1..].iter().for_each(|node| node.stop());
    until_stale(&cluster, 0).await;
    for line in ["discover -o json", "get old", "cluster status", "template --once web.j2:web"] {
        let [out, errors] = run(&cluster, 0, line);
        assert!(errors.starts_with("warning: only stale nodes") && errors.lines().count() == 1, "{line}: {errors}");
        assert!(!out.contains("only stale"), "{line}: {out}");
    }
    for log in ["watch", "template"] {
        until(&cluster, log, "warning: only stale nodes").await;
    }
    cluster.nodes[1..].iter().for_each(|node| node.cont());
    for log in ["watch", "template"] {
        until(&cluster, log, "a current node answers again").await;
        assert_eq!(read(&cluster, log).matches("warning:").count(), 1, "{log}");
    }
    assert_eq!(read(&cluster, "web").trim(), "[old]");
}

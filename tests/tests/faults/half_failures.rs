//! P4, P18: nodes and links that work in part. Writes go on while a majority can take them.
//!
//! All nodes have the default timeouts, and each fault lasts while the test judges the cluster.

use std::process::Output;
use std::time::{Duration, Instant};

use reqwest::Method;
use rollcall_tests::faults::{Flush, HostNames, Link, Network, Testbed, with_testbed};
use rollcall_tests::{Missing, Node, pace, rollcall, skip, wait_for, wait_until};
use serde_json::{Value, json};

/// How soon after a fault writes work again, or a node is no longer ready.
const REACTION: Duration = Duration::from_secs(15);

/// For what has no promised time.
const DEADLINE: Duration = Duration::from_secs(60);

/// How long a state must last. A leader needs less time to give way, and a node to call its peers.
const STEADY: Duration = Duration::from_secs(7);

const PEER_PORT: u16 = 7901;
const TTL_MS: u64 = 600_000;

/// Runs `body` with the nodes `n1` to `n3`, on a network that has room for a fourth.
fn with_network(body: impl AsyncFnOnce(Testbed)) {
    let network = match Network::new(4, 1) {
        Ok(network) => network,
        Err(error) => return skip("network faults", Missing::Root(error.to_string())),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async { body(Testbed::new(3, Ok(network), named).await).await });
}

fn network(testbed: &Testbed) -> &Network {
    testbed.network.as_ref().expect("a network")
}

/// By the last number of the node's address.
fn name(node: &Node) -> String {
    format!("n{}", node.peer_address().split(['.', ':']).nth(3).expect("an IPv4 address"))
}

fn named(mut node: Node) -> Node {
    node.add_argument(&format!("--node-name={}", name(&node)));
    node
}

fn others(testbed: &Testbed, node: usize) -> [&Node; 2] {
    [1, 2].map(|step| &testbed.cluster.nodes[(node + step) % 3])
}

async fn status(node: &Node) -> Value {
    node.api.status().await.expect("a status")
}

/// The names of its nodes are the last thing that a new cluster writes by itself.
async fn wait_until_idle(testbed: &Testbed) {
    wait_until("the log has all names", DEADLINE, || async {
        let status = status(&testbed.cluster.nodes[0]).await;
        let is_named = |member: &Value| member["name"].as_str().is_some_and(|name| name.starts_with('n'));
        status["members"].as_array()?.iter().all(is_named).then_some(())
    })
    .await;
    testbed.cluster.catch_up().await;
}

/// Whether the node acknowledges a registration, which needs several packets.
async fn takes_write(node: &Node, timeout: Duration) -> bool {
    let metadata = json!({ "a": "a".repeat(1_000), "b": "b".repeat(1_000), "c": "c".repeat(1_000) });
    let body = json!({ "id": "large", "name": "web", "url": "http://web", "ttl_ms": TTL_MS, "metadata": metadata });
    let request = node.api.request(Method::POST, "/api/services/register").json(&body);
    let answer = node.api.send(request.header("x-request-timeout-ms", timeout.as_millis().to_string())).await;
    let answer = answer.expect("an answer");
    assert!(!(300..500).contains(&answer.status), "{}", answer.body);
    answer.status < 300
}

async fn assert_writes_work(nodes: [&Node; 2]) {
    let write = async |node| {
        wait_until("a write", DEADLINE, || async { takes_write(node, REACTION).await.then_some(()) }).await;
    };
    let both = async { tokio::join!(write(nodes[0]), write(nodes[1])) };
    assert!(tokio::time::timeout(REACTION, both).await.is_ok(), "no write within {REACTION:?}");
}

/// The term stays under writes. A busy machine may cause an election of its own, so there is a second try.
async fn assert_leader_stays(nodes: [&Node; 2]) {
    for _ in 0..2 {
        let term = status(nodes[0]).await["term"].clone();
        let (began, mut ticks) = (Instant::now(), pace(Duration::from_millis(250)));
        while began.elapsed() < STEADY {
            ticks.tick().await;
            assert_writes_work(nodes).await;
        }
        if status(nodes[0]).await["term"] == term {
            return;
        }
    }
    panic!("the nodes elect again and again");
}

/// Runs `rollcall cluster …` at one node.
async fn run(node: &Node, arguments: &[&str]) -> Output {
    let mut command = tokio::process::Command::from(rollcall());
    command.arg("cluster").args(arguments).args(["--endpoint", &node.client_address()]);
    command.kill_on_drop(true).output().await.expect("the program starts")
}

/// The critical findings about leaders and links. All voters run, so no finding may advise a recovery.
async fn doctor(node: &Node) -> Vec<Value> {
    let text = String::from_utf8(run(node, &["doctor", "-o", "json"]).await.stdout).expect("text");
    assert!(!text.contains("cluster recover") && !text.contains("bring back"), "{text}");
    let report: Value = serde_json::from_str(&text).expect("a report");
    let findings = report["findings"].as_array().expect("findings").iter();
    // Tests may keep their data in memory.
    findings.filter(|found| found["severity"] == "critical" && found["name"] != "filesystem").cloned().collect()
}

/// Whichever node is asked, the doctor names the faulty one, and says this.
async fn assert_doctor_blames(testbed: &Testbed, faulty: usize, says: &str) {
    let node = &testbed.cluster.nodes[faulty];
    let label = format!("node {} ({} at ", status(node).await["node_id"], name(node));
    let ask = async |asked| {
        let began = Instant::now();
        loop {
            let findings = doctor(asked).await;
            let blames = |found: &Value| found["what"].as_str().is_some_and(|what| what.starts_with(&label));
            if findings.iter().all(blames) && findings.iter().any(|found| found.to_string().contains(says)) {
                return;
            }
            assert!(began.elapsed() < REACTION, "expected only {label}…), and `{says}`: {findings:#?}");
        }
    };
    let [a, b] = others(testbed, faulty);
    tokio::join!(ask(node), ask(a), ask(b));
}

/// Slows the disks of this many nodes, the leader's last. Then `end` takes the leader away.
fn slow_disks_elect(count: usize, delay_ms: u64, end: impl AsyncFnOnce(&mut Node)) {
    with_testbed(3, 1, async |mut testbed| {
        let leader = testbed.cluster.leader().await;
        for step in 1..=count {
            testbed.disks[(leader + step) % 3].set_flush(Flush::Slow { delay_ms });
        }
        assert!(takes_write(&testbed.cluster.nodes[leader], REACTION).await, "slow disks can commit");
        let leader = testbed.cluster.leader().await;
        end(&mut testbed.cluster.nodes[leader]).await;
        assert_writes_work(others(&testbed, leader)).await;
        assert_leader_stays(others(&testbed, leader)).await;
    });
}

#[test]
fn slow_follower_helps_to_replace_a_killed_leader() {
    slow_disks_elect(1, 450, async |leader| {
        // The slow node falls behind. So it cannot win, and the other one needs its late vote.
        for _ in 0..10 {
            leader.api.register("ahead", TTL_MS).await;
        }
        leader.kill9();
    });
}

#[test]
fn slow_disks_replace_a_leader_that_stops_in_order() {
    slow_disks_elect(3, 450, async |leader| {
        leader.term();
        leader.wait_for_exit(DEADLINE).await;
    });
}

#[test]
fn slow_disks_have_a_leader_after_it_paused() {
    slow_disks_elect(3, 450, async |leader| {
        leader.stop();
        wait_for(Duration::from_millis(2_500)).await;
        leader.cont();
    });
}

#[test]
fn slow_disks_of_one_second_replace_a_killed_leader() {
    slow_disks_elect(3, 1_000, async |leader| leader.kill9());
}

#[test]
fn doctor_advises_no_recovery_while_a_majority_runs_without_a_leader() {
    with_testbed(3, 1, async |mut testbed| {
        let leader = testbed.cluster.leader().await;
        testbed.disks.iter().for_each(|disk| disk.set_flush(Flush::Hangs));
        testbed.cluster.nodes[leader].kill9();
        let found = wait_until("the doctor misses the leader", DEADLINE, || async {
            doctor(others(&testbed, leader)[0]).await.into_iter().find(|found| found["name"] == "no_leader")
        });
        let found = found.await;
        assert!(found["help"].to_string().contains("disks"), "{found}");
    });
}

#[test]
fn p18_leader_behind_a_wrong_mtu_gives_way() {
    with_network(async |testbed| {
        let faulty = testbed.cluster.leader().await;
        network(&testbed).set(|from, to| Link {
            packet_bytes_max: (from == faulty || to == faulty).then_some(1_400),
            ..Link::default()
        });
        assert!(!takes_write(&testbed.cluster.nodes[faulty], Duration::from_millis(500)).await);
        let healthy = others(&testbed, faulty);
        assert_writes_work(healthy).await;
        for node in healthy {
            node.ready(REACTION).await;
        }
        tokio::join!(assert_leader_stays(healthy), assert_doctor_blames(&testbed, faulty, "MTU"));
    });
}

#[test]
fn p18_writes_go_on_while_the_disk_of_the_leader_hangs() {
    with_testbed(3, 1, async |testbed| {
        let faulty = testbed.cluster.leader().await;
        testbed.disks[faulty].set_flush(Flush::Hangs);
        assert_writes_work(others(&testbed, faulty)).await;
        assert_leader_stays(others(&testbed, faulty)).await;
        testbed.disks[faulty].set_flush(Flush::Works);
        testbed.cluster.ready().await;
        testbed.cluster.assert_equal_digests().await;
    });
}

#[test]
fn leader_whose_flush_does_not_return_hands_over_and_counts_for_no_guard() {
    with_network(async |testbed| {
        let faulty = testbed.cluster.leader().await;
        let (node, healthy) = (&testbed.cluster.nodes[faulty], others(&testbed, faulty));
        let id = status(node).await["node_id"].clone();
        // After a slow flush, the next one runs on its own thread. So the node goes on leading and answering.
        testbed.disks[faulty].set_flush(Flush::Slow { delay_ms: 3 });
        node.api.register("before", TTL_MS).await;
        testbed.disks[faulty].set_flush(Flush::Hangs);
        assert_writes_work(healthy).await;
        wait_until("another node leads, and the log names the disk", REACTION, || async {
            let leader = healthy[0].api.status().await?["leader_id"].clone();
            (leader.is_u64() && leader != id && node.log().contains("its disk hangs")).then_some(())
        })
        .await;

        assert!(!node.api.is_ready().await);
        let metrics = node.api.request(Method::GET, "/metrics").send().await.expect("an answer");
        let metrics = metrics.text().await.expect("text");
        let waiting = metrics.lines().find_map(|line| line.strip_prefix("rollcall_log_flush_waiting_seconds "));
        assert!(waiting.expect("the metric").parse::<f64>().expect("a number") >= 3.0);
        assert_doctor_blames(&testbed, faulty, "its disk hangs").await;
        wait_until("the former leader knows that it has handed over", REACTION, || async {
            (node.api.metric("rollcall_raft_is_leader").await? == 0).then_some(())
        })
        .await;
        let shown = String::from_utf8(run(healthy[0], &["status"]).await.stdout).expect("text");
        assert!(shown.contains("counts towards no quorum, because its disk hangs"), "{shown}");
        for command in [&["upgrade", "--check"], &["remove", &name(healthy[1])]] {
            let output = run(healthy[0], command).await;
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && said.contains(&name(node)), "{command:?}: {said}");
        }

        testbed.disks[faulty].set_flush(Flush::Works);
        testbed.cluster.ready().await;
        testbed.cluster.assert_equal_digests().await;
    });
}

#[test]
fn doctor_names_a_disk_that_hangs_after_a_fast_flush() {
    with_network(async |testbed| {
        let faulty = testbed.cluster.follower().await;
        testbed.disks[faulty].set_flush(Flush::Hangs);
        assert_writes_work(others(&testbed, faulty)).await;
        assert_doctor_blames(&testbed, faulty, "its disk hangs").await;
        testbed.disks[faulty].set_flush(Flush::Works);
    });
}

#[test]
fn idle_cluster_notices_a_disk_that_hangs() {
    with_network(async |testbed| {
        let faulty = testbed.cluster.leader().await;
        wait_until_idle(&testbed).await;
        testbed.disks[faulty].set_flush(Flush::Hangs);
        assert_doctor_blames(&testbed, faulty, "its disk hangs").await;
        assert!(!run(others(&testbed, faulty)[0], &["upgrade", "--check"]).await.status.success());
        testbed.disks[faulty].set_flush(Flush::Works);
    });
}

#[test]
fn nodes_that_restart_at_each_others_addresses_find_each_other() {
    let network = match Network::new(3, 1) {
        Ok(network) => network,
        Err(error) => return skip("network faults", Missing::Root(error.to_string())),
    };
    let names = HostNames::enter(&network).expect("the right to create a network includes mounts");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let by_name = |mut node| {
            names.advertise(&mut node);
            node
        };
        let mut testbed = Testbed::new(3, Ok(network), by_name).await;
        testbed.cluster.nodes.iter_mut().for_each(Node::kill9);
        names.shift(1);
        for node in &mut testbed.cluster.nodes {
            names.join_all(node);
            node.start();
        }
        // Meanwhile, each node calls the wrong peers also by their own numbers, so they keep these connections.
        wait_for(Duration::from_secs(8)).await;
        names.shift(0);
        for node in &testbed.cluster.nodes {
            node.ready(REACTION).await;
        }
    });
}

/// The node cannot call the others, and still answers their calls.
fn block_calls(testbed: &Testbed, node: usize) {
    network(testbed).set(|from, _| Link { blocked_port: (from == node).then_some(PEER_PORT), ..Link::default() });
}

#[test]
fn p18_follower_that_cannot_call_is_not_ready_in_an_idle_cluster() {
    with_network(async |testbed| {
        let faulty = testbed.cluster.follower().await;
        let (node, healthy) = (&testbed.cluster.nodes[faulty], others(&testbed, faulty));
        wait_until_idle(&testbed).await;
        let before = status(healthy[0]).await;

        block_calls(&testbed, faulty);
        wait_until("the check `leader_calls` fails", REACTION, || async {
            let answer = node.api.get("/readyz?verbose").await;
            let fails = |check: &Value| check["name"] == "leader_calls" && check["ok"] == false;
            answer.body["checks"].as_array()?.iter().any(fails).then_some(())
        })
        .await;
        assert_eq!(node.api.get("/readyz").await.status, 503);
        assert_eq!(node.api.get("/readyz?lookups").await.status, 200);
        let are_ready = healthy[0].api.is_ready().await && healthy[1].api.is_ready().await;
        let after = status(healthy[0]).await;
        // A busy machine may cause an election.
        if after["term"] == before["term"] {
            assert!(are_ready, "a healthy node is not ready");
            assert_eq!(after["committed_index"], before["committed_index"], "probes write nothing");
        }

        network(&testbed).heal();
        node.ready(DEADLINE).await;
        node.api.register("after", TTL_MS).await;
    });
}

#[test]
fn p18_follower_that_starts_and_cannot_call_is_never_ready() {
    with_network(async |mut testbed| {
        let faulty = testbed.cluster.follower().await;
        testbed.cluster.nodes[faulty].kill9();
        block_calls(&testbed, faulty);
        testbed.cluster.nodes[faulty].start();
        let node = &testbed.cluster.nodes[faulty];
        let stays_unready = async || assert!(!node.api.is_ready().await, "the node is ready");
        wait_until("the node answers lookups", DEADLINE, || async {
            stays_unready().await;
            (node.api.try_get("/readyz?lookups").await.ok()?.status == 200).then_some(())
        })
        .await;
        let (began, mut ticks) = (Instant::now(), pace(Duration::from_millis(50)));
        while began.elapsed() < STEADY {
            ticks.tick().await;
            stays_unready().await;
        }
        network(&testbed).heal();
        node.ready(DEADLINE).await;
    });
}

#[test]
fn doctor_names_the_follower_that_cannot_call() {
    with_network(async |testbed| {
        let faulty = testbed.cluster.follower().await;
        block_calls(&testbed, faulty);
        assert_doctor_blames(&testbed, faulty, &format!("{} cannot call n", name(&testbed.cluster.nodes[faulty])))
            .await;
    });
}

#[test]
fn new_node_that_cannot_call_gets_no_vote() {
    with_network(async |testbed| {
        block_calls(&testbed, 3);
        let namespace = network(&testbed).namespaces[3].clone();
        let mut new = named(Node::in_namespace(testbed.cluster.directory(), "node-4", namespace, Vec::new()));
        new.start();
        wait_until("the node waits", DEADLINE, || async { new.api.try_get("/livez").await.ok() }).await;

        let asked = &testbed.cluster.nodes[0];
        let output = run(asked, &["add", &new.peer_address(), "--timeout", "30s"]).await;
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "the node was added: {said}");
        let caller = said.split_once(" cannot call ").map_or("", |(caller, _)| caller);
        let caller = caller.rsplit(": ").next().unwrap_or_default();
        assert!(caller.contains(&name(&new)) || caller.contains(&new.peer_address()), "{said}");
        let status = status(asked).await;
        let members = status["members"].as_array().expect("members").iter();
        assert_eq!(members.filter(|member| member["role"] == "voter").count(), 3, "{status}");
    });
}

#[test]
fn p3_p4_leader_that_stalls_again_and_again_expires_only_the_dead() {
    /// The leader runs for three times the TTL.
    const STALLS_MAX: usize = 15;
    with_testbed(3, 1, async |testbed| {
        let cluster = &testbed.cluster;
        let api = &cluster.nodes[cluster.follower().await].api;
        let heartbeat = json!({ "lease_id": api.register("live", 5_000).await });
        api.register("dead", 5_000).await;
        for _ in 0..STALLS_MAX {
            let leader = &cluster.nodes[cluster.leader().await];
            leader.stop();
            let stall = async {
                wait_for(Duration::from_millis(500)).await;
                leader.cont();
                wait_for(Duration::from_secs(1)).await;
            };
            tokio::join!(api.post("/api/services/live/heartbeat", &heartbeat), stall).0.ok();
            let ids = api.ids("status=active").await.expect("a list");
            assert!(ids.iter().any(|id| id == "live"), "P3: the live instance expired");
            if ids == ["live"] {
                return;
            }
        }
        panic!("P4: the dead instance is still offered");
    });
}

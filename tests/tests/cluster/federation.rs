//! Federated clusters stay in sync when nodes die, clusters are unreachable, or data is restored.

use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use rollcall_tests::mesh::{federated_count, federated_instances, public_instance, register_all, wait_until_synced};
use rollcall_tests::{Api, Cluster, Node, Process, TcpLink, pace, rollcall, wait_for, wait_until};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(120);

fn endpoints(cluster: &Cluster) -> Vec<String> {
    cluster.nodes.iter().map(|node| format!("http://{}", node.client_address())).collect()
}

fn succeeds(cluster: &Cluster, arguments: &[&str]) -> String {
    let mut command: Command = rollcall();
    let Output { status, stdout, stderr } =
        command.args(arguments).args(["--endpoint", &endpoints(cluster).join(",")]).output().expect("it starts");
    assert!(status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).expect("text")
}

/// Makes `other` a peer of a cluster, under the name `peer`.
fn add_peer(cluster: &Cluster, peer: &str, other: &Cluster) {
    let key = succeeds(other, &["federation", "key"]);
    let urls = endpoints(other);
    let urls: Vec<&str> = urls.iter().map(String::as_str).collect();
    succeeds(cluster, &[&["federation", "add", peer][..], &urls, &["--key", key.trim()]].concat());
}

fn federate(clusters: &[(&str, &Cluster)]) {
    for (name, cluster) in clusters {
        for (other_name, other) in clusters.iter().filter(|(other, _)| other != name) {
            add_peer(cluster, other_name, other);
        }
    }
}

async fn register(api: &Api, id: &str, url: &str) {
    api.post("/api/services/register", &public_instance(id, url)).await.ok();
}

async fn wait_for_count(cluster: &Cluster, count: u64) {
    for node in cluster.nodes.iter().filter(|node| node.is_running()) {
        let is_equal = || async { (federated_count(node).await == Some(count)).then_some(()) };
        wait_until(&format!("the node knows {count} federated instances"), DEADLINE, is_equal).await;
    }
}

fn ids(range: std::ops::Range<usize>) -> impl Iterator<Item = String> {
    range.map(|n| format!("s-{n:05}"))
}

#[tokio::test]
async fn federation_delivers_soon_and_survives_failover() {
    let mut east = Cluster::start(3).await;
    let (west, north) = (Cluster::start(1).await, Cluster::start(1).await);
    federate(&[("east", &east), ("west", &west), ("north", &north)]);
    register(&east.nodes[0].api, "first", "http://a").await;
    for cluster in [&west, &north] {
        wait_for_count(cluster, 1).await;
    }
    // If each change waited for the next keepalive, which is due after 8 s, together they would miss the deadline.
    let deliveries = async {
        for n in 0..21 {
            register(&east.nodes[n % 3].api, &format!("e-{n}"), "http://a").await;
            tokio::join!(wait_for_count(&west, n as u64 + 2), wait_for_count(&north, n as u64 + 2));
        }
    };
    tokio::time::timeout(DEADLINE, deliveries).await.expect("each change is sent at once");

    // The next leader continues.
    let leader = east.leader().await;
    east.nodes[leader].kill9();
    let other = &east.nodes[(leader + 1) % 3];
    register(&other.api, "after", "http://a").await;
    other.api.delete("/api/services/first").await.ok();
    for cluster in [&west, &north] {
        let both = || async {
            let known = federated_instances(&cluster.nodes[0].api).await?;
            (known.len() == 22 && known.contains_key("after") && !known.contains_key("first")).then_some(())
        };
        wait_until("both changes are known", DEADLINE, both).await;
    }
    east.nodes[leader].start();
    east.ready().await;
    // No cluster receives its own instances back, or an instance twice.
    register(&west.nodes[0].api, "w", "http://w").await;
    wait_for_count(&east, 1).await;
    wait_for_count(&north, 23).await;
    let status = succeeds(&east, &["federation", "status"]);
    assert!(status.contains("west") && status.contains("north"), "{status}");
    for cluster in [&east, &west, &north] {
        cluster.assert_equal_digests().await;
    }
}

#[tokio::test]
async fn resync_completes_after_both_leaders_die() {
    const COUNT: usize = 4_000;
    let (mut east, mut west) = (Cluster::start(3).await, Cluster::start(3).await);
    register_all(&east, ids(0..COUNT), "http://1").await;
    let (sender, receiver) = (east.leader().await, west.leader().await);
    add_peer(&west, "east", &east);
    add_peer(&east, "west", &west);
    let added_at = Instant::now();
    // Without pauses, because the leaders must die before the end of the resync.
    let received = loop {
        match federated_count(&west.nodes[0]).await {
            Some(count) if count > 0 => break count,
            _ => assert!(added_at.elapsed() < DEADLINE, "west has received nothing"),
        }
    };
    east.nodes[sender].kill9();
    west.nodes[receiver].kill9();
    assert!(received < COUNT as u64, "the resync ended before the leaders died");
    // Changes during the resync arrive too.
    register(&east.nodes[(sender + 1) % 3].api, "s-00000", "http://2").await;
    east.nodes[(sender + 1) % 3].api.delete("/api/services/s-00001").await.ok();
    wait_for_count(&west, COUNT as u64 - 1).await;
    wait_until_synced(&west, &[("east", &east)], DEADLINE).await;
    west.nodes[receiver].start();
    west.ready().await;
    west.assert_equal_digests().await;
}

#[tokio::test]
async fn unreachable_peer_receives_missed_changes_later() {
    let east = Cluster::start(1).await;
    let mut west = Cluster::start(1).await;
    federate(&[("east", &east), ("west", &west)]);
    register_all(&east, ids(0..50), "http://1").await;
    wait_for_count(&west, 50).await;
    west.nodes[0].stop();
    let started = Instant::now();
    register_all(&east, ids(0..20), "http://2").await;
    for n in 20..30 {
        east.nodes[0].api.delete(&format!("/api/services/s-{n:05}")).await.ok();
    }
    assert!(started.elapsed() < DEADLINE, "writes waited for the unreachable peer");
    let failing = || async {
        let status = east.nodes[0].api.get("/api/federation").await.ok();
        (status["peers"][0]["sending"]["state"] == "failing").then_some(())
    };
    wait_until("the status shows that the peer is unreachable", DEADLINE, failing).await;
    west.nodes[0].cont();
    wait_for_count(&west, 40).await;
    wait_until_synced(&west, &[("east", &east)], DEADLINE).await;
    // After a restart, the peer still has the instances, and receives later changes.
    west.nodes[0].kill9();
    east.nodes[0].api.delete("/api/services/s-00000").await.ok();
    west.nodes[0].start();
    west.ready().await;
    wait_for_count(&west, 39).await;
    wait_until_synced(&west, &[("east", &east)], DEADLINE).await;
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}

fn restore(backup: &Path, node: &Node) {
    let (data_dir, clients, peers) = (node.data_dir(), node.client_address(), node.peer_address());
    let arguments = ["cluster", "restore", text(backup), "--data-dir", text(&data_dir)];
    let mut command: Command = rollcall();
    let output = command.args(arguments).args(["--advertise", &clients, "--peer-advertise", &peers]).output();
    let Output { status, stderr, .. } = output.expect("it starts");
    assert!(status.success(), "{}", String::from_utf8_lossy(&stderr));
}

#[tokio::test]
async fn peers_accept_the_state_of_a_restored_cluster() {
    let mut east = Cluster::start(1).await;
    let mut west = Cluster::start(1).await;
    federate(&[("east", &east), ("west", &west)]);
    register_all(&east, ids(0..30), "http://1").await;
    wait_for_count(&west, 30).await;
    let file = east.directory().join("registry.backup");
    succeeds(&east, &["cluster", "backup", text(&file)]);
    // The restored cluster will not have these registrations.
    register_all(&east, ids(30..40), "http://1").await;
    register_all(&east, ids(0..5), "http://2").await;
    wait_for_count(&west, 40).await;
    east.nodes[0].kill9();
    let restored = Cluster::start_from_data(async |node| restore(&file, node)).await;
    wait_for_count(&west, 30).await;
    wait_until_synced(&west, &[("east", &restored)], DEADLINE).await;
    register_all(&restored, ids(30..32), "http://3").await;
    wait_for_count(&west, 32).await;

    // A restored receiver gets the changes again that came after its backup.
    let file = west.directory().join("registry.backup");
    succeeds(&west, &["cluster", "backup", text(&file)]);
    register_all(&restored, ids(32..40), "http://3").await;
    restored.nodes[0].api.delete("/api/services/s-00000").await.ok();
    wait_for_count(&west, 39).await;
    west.nodes[0].kill9();
    std::fs::remove_dir_all(west.nodes[0].data_dir()).expect("the data directory");
    restore(&file, &west.nodes[0]);
    west.nodes[0].start();
    west.ready().await;
    wait_for_count(&west, 39).await;
    wait_until_synced(&west, &[("east", &restored)], DEADLINE).await;
}

/// Also an idle cluster notices that a peer is silent.
#[tokio::test]
async fn instances_of_a_silent_peer_become_stale() {
    let (east, west) = (Cluster::start(1).await, Cluster::start(1).await);
    federate(&[("east", &east), ("west", &west)]);
    // The last message of east is later than this.
    let started = Instant::now();
    register(&east.nodes[0].api, "web", "http://1").await;
    wait_for_count(&west, 1).await;
    let wait_for_stale = async |is_stale: bool| {
        let is_shown =
            || async { (federated_instances(&west.nodes[0].api).await?["web"].is_stale == is_stale).then_some(()) };
        wait_until(&format!("stale is {is_stale}"), DEADLINE, is_shown).await;
    };
    wait_for_stale(false).await;
    east.nodes[0].stop();
    wait_for_stale(true).await;
    assert!(started.elapsed() > Duration::from_secs(15), "the instance became stale too early");
    east.nodes[0].cont();
    wait_for_stale(false).await;
}

#[tokio::test]
async fn idle_federation_sends_only_keepalives() {
    let (east, west) = (Cluster::start(1).await, Cluster::start(1).await);
    federate(&[("east", &east), ("west", &west)]);
    let lease = east.nodes[0].api.register("web", 600_000).await;
    let sending = || async {
        let status = east.nodes[0].api.get("/api/federation").await.ok();
        (status["peers"][0]["sending"]["state"] == "following").then(|| status["peers"][0]["sending"].clone())
    };
    let started = Instant::now();
    let before = wait_until("east has sent everything", DEADLINE, sending).await;
    for _ in 0..25 {
        east.nodes[0].api.post("/api/heartbeats", &json!({ "leases": [lease] })).await.ok();
        wait_for(Duration::from_millis(100)).await;
    }
    let after = sending().await.expect("the state is still `following`");
    let count = |sending: &Value| sending["successes"].as_u64().expect("a count");
    // A keepalive is due every 8 s.
    assert!(count(&after) - count(&before) <= 2 + started.elapsed().as_secs() / 8, "{before} then {after}");

    agents_move_without_a_lost_lease(&east, &west).await;
}

/// An operator leads the agents' address to west, then back to east, and to west again.
async fn agents_move_without_a_lost_lease(east: &Cluster, west: &Cluster) {
    // Leases of west have lower numbers than those of east. So in east, they look like those of older registrations.
    register_all(east, ids(0..50), "http://1").await;
    let link = TcpLink::new(east.nodes[0].client_address()).await;
    let agents: Vec<String> = (0..3).map(|n| format!("agent-{n}")).collect();
    let mut processes: Vec<Process> = agents.iter().map(|_| Process::default()).collect();
    for (process, agent) in processes.iter_mut().zip(&agents) {
        let mut command = rollcall();
        command.args(["--endpoint", link.address(), "register", "--keep-alive", "--id", agent, "--name", "agent"]);
        command.args(["--url", "http://a", "--visibility", "public"]);
        // If a lease expires in one cluster, the registry still knows its number.
        command.args(["--ttl", "9s", "--reap-after", "10m"]);
        process.start(command, &east.directory().join(agent));
    }
    for cluster in [east, west] {
        let all = || async { (find_agents(cluster).await == agents).then_some(()) };
        wait_until("the cluster knows all agents", DEADLINE, all).await;
    }

    let moves = async {
        for to in [west, east, west] {
            let before = last_heartbeats(to, &agents).await;
            link.lead_to(to.nodes[0].client_address());
            let have_moved = || async {
                let now = last_heartbeats(to, &agents).await;
                now.iter().zip(&before).all(|(now, before)| now.is_string() && now != before).then_some(())
            };
            wait_until("all agents send their heartbeats to the other cluster", DEADLINE, have_moved).await;
        }
    };
    tokio::select! {
        () = moves => {}
        () = look_for_agents([east, west], &agents) => {}
    }
    assert!(processes.iter_mut().all(|process| process.exit_status().is_none()), "an agent has ended");
}

async fn find_agents(cluster: &Cluster) -> Vec<String> {
    cluster.nodes[0].api.ids("include_federated=true&name=agent").await.expect("a list of services")
}

/// Looks for the agents in both clusters, without end. No lookup may miss one.
async fn look_for_agents(clusters: [&Cluster; 2], agents: &[String]) {
    let mut tick = pace(Duration::from_millis(50));
    loop {
        tick.tick().await;
        for cluster in clusters {
            assert_eq!(find_agents(cluster).await, agents, "a lookup misses an agent");
        }
    }
}

/// When each agent last renewed a lease of this cluster.
async fn last_heartbeats(cluster: &Cluster, agents: &[String]) -> Vec<Value> {
    let mut heartbeats = Vec::new();
    for agent in agents {
        let answer = cluster.nodes[0].api.get(&format!("/api/services/{agent}")).await;
        heartbeats.push(answer.body["heartbeat"].clone());
    }
    heartbeats
}

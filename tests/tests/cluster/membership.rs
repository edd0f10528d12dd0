//! Operators add, remove, replace, restart and move nodes. No request fails meanwhile, and no acknowledged write is
//! lost.

use std::collections::BTreeSet;
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use reqwest::Method;
use rollcall_tests::{Api, Cluster, Node, Port, Proxy, pace, rollcall, wait_until};
use serde_json::{Value, json};
use tokio::sync::RwLock;
use tokio::task::JoinSet;

pub(crate) const DEADLINE: Duration = Duration::from_secs(120);

const WRITERS: usize = 3;

/// The interval between two writes of a client.
const PAUSE: Duration = Duration::from_millis(20);

/// The exit code of a removed node.
pub(crate) const REMOVED: i32 = 8;

/// Clients that write to the current nodes, and try the next node if one fails.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    nodes: Arc<RwLock<Vec<Api>>>,
    writers: JoinSet<BTreeSet<String>>,
}

impl Load {
    pub(crate) fn start(nodes: Vec<Api>) -> Self {
        let (stop, nodes) = (Arc::new(AtomicBool::new(false)), Arc::new(RwLock::new(nodes)));
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            writers.spawn(write(writer, nodes.clone(), stop.clone()));
        }
        Self { stop, nodes, writers }
    }

    async fn set_nodes(&self, nodes: Vec<Api>) {
        *self.nodes.write().await = nodes;
    }

    /// Stops the clients, and returns the ids of all acknowledged registrations.
    pub(crate) async fn stop(self) -> BTreeSet<String> {
        self.stop.store(true, Ordering::Relaxed);
        self.writers.join_all().await.into_iter().flatten().collect()
    }
}

async fn write(writer: usize, nodes: Arc<RwLock<Vec<Api>>>, stop: Arc<AtomicBool>) -> BTreeSet<String> {
    let (mut acknowledged, mut tick) = (BTreeSet::new(), pace(PAUSE));
    for n in 0.. {
        tick.tick().await;
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let id = format!("w{writer}-{n:06}");
        let body = json!({ "id": id, "name": "web", "url": "http://web", "ttl_ms": 600_000 });
        let mut next = writer + n;
        wait_until("a node acknowledges the write", DEADLINE, || {
            next += 1;
            let (nodes, body) = (nodes.clone(), body.clone());
            async move {
                let api = {
                    let nodes = nodes.read().await;
                    nodes.get(next % nodes.len()).cloned()?
                };
                let answer = api.try_post("/api/services/register", &body).await.ok()?;
                (answer.status < 300).then_some(())
            }
        })
        .await;
        acknowledged.insert(id);
    }
    acknowledged
}

/// Writes to one node until it refuses connections. Any answer is allowed.
async fn write_until_unreachable(api: Api) {
    let mut tick = pace(PAUSE);
    for n in 0.. {
        tick.tick().await;
        let body = json!({ "id": format!("late-{n}"), "name": "web", "url": "http://web", "ttl_ms": 600_000 });
        if api.try_post("/api/services/register", &body).await.is_err_and(|error| error.is_connect()) {
            return;
        }
    }
}

/// Runs `rollcall cluster …` against a node.
pub(crate) async fn cluster_command(node: &Node, arguments: &[&str]) -> Output {
    let mut command = rollcall();
    let endpoint = format!("http://{}", node.client_address());
    command.args(["--endpoint", &endpoint, "-o", "json", "cluster"]).args(arguments);
    let run = tokio::task::spawn_blocking(move || command.output().expect("the program runs"));
    run.await.expect("it does not panic")
}

/// Runs `rollcall cluster …`, which must succeed.
pub(crate) async fn succeed(node: &Node, arguments: &[&str]) -> Value {
    // Slow voters can make the node refuse the change, so this refusal is retried.
    let output = wait_until("enough voters answer", DEADLINE, || async {
        let output = cluster_command(node, arguments).await;
        (!String::from_utf8_lossy(&output.stderr).contains("too few voters answer")).then_some(output)
    })
    .await;
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?} ended with {}: {error}", output.status);
    serde_json::from_slice(&output.stdout).expect("the answer is JSON")
}

/// Runs `rollcall cluster …`, which must fail with this exit code and reason.
pub(crate) async fn assert_refused(node: &Node, arguments: &[&str], code: i32, reason: &str) {
    let output = cluster_command(node, arguments).await;
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {error}");
    assert!(error.contains(reason), "{arguments:?}: {error}");
}

async fn node_id(node: &Node) -> String {
    node.api.status().await.expect("a status")["node_id"].to_string()
}

/// Starts a node that waits until an operator adds it.
fn start_pending_node(cluster: &Cluster, name: &str) -> Node {
    let mut node = Node::new(cluster.directory(), name, Vec::new());
    node.start();
    node
}

/// Checks that a node has all acknowledged registrations.
pub(crate) async fn assert_none_lost(api: &Api, acknowledged: &BTreeSet<String>) {
    let found: BTreeSet<String> = api.ids("consistency=linearizable").await.expect("a list").into_iter().collect();
    let lost: Vec<_> = acknowledged.difference(&found).collect();
    assert!(lost.is_empty(), "{} of {} were lost: {:?}", lost.len(), acknowledged.len(), lost.first());
}

#[tokio::test]
async fn p1_one_to_three_to_five_to_three_nodes_under_writes() {
    let mut cluster = Cluster::start(1).await;
    let load = Load::start(vec![cluster.nodes[0].api.clone()]);
    for number in 2..=5 {
        let node = start_pending_node(&cluster, &format!("node-{number}"));
        wait_until("the node waits to be added", DEADLINE, || async {
            node.log().contains("waiting for `rollcall cluster add").then_some(())
        })
        .await;
        // Any node accepts the command. Here it is the newest one.
        let newest = cluster.nodes.last().expect("a node");
        let added = succeed(newest, &["add", &node.peer_address()]).await;
        assert_eq!(added["voters"].as_array().map(Vec::len), Some(number), "{added}");
        node.ready(DEADLINE).await;
        cluster.nodes.push(node);
        load.set_nodes(cluster.nodes.iter().map(|node| node.api.clone()).collect()).await;
    }
    for _ in 0..2 {
        // Each time, the leader is removed. Most clients stop using it before.
        let leader = cluster.leader().await;
        let mut removed = cluster.nodes.remove(leader);
        load.set_nodes(cluster.nodes.iter().map(|node| node.api.clone()).collect()).await;
        // Some clients continue to use it. It must answer their requests before it ends.
        let unaware: JoinSet<()> = (0..WRITERS).map(|_| write_until_unreachable(removed.api.clone())).collect();
        let answer = succeed(&cluster.nodes[0], &["remove", &node_id(&removed).await]).await;
        assert!(!answer["voters"].as_array().expect("a list").contains(&answer["node_id"]), "{answer}");
        assert_eq!(removed.wait_for_exit(DEADLINE).await.code(), Some(REMOVED), "{}", removed.log_tail());
        assert!(removed.log().contains("was removed from cluster"), "{}", removed.log_tail());
        unaware.join_all().await;
        assert!(!removed.log().contains("cut off"), "the node did not answer all writes: {}", removed.log_tail());
        // If it starts again, it ends at once.
        removed.start();
        assert_eq!(removed.wait_for_exit(DEADLINE).await.code(), Some(REMOVED));
        assert!(removed.log_tail().contains("was removed from cluster"), "{}", removed.log_tail());
    }
    cluster.ready().await;
    let acknowledged = load.stop().await;
    assert!(acknowledged.len() > 100, "{} writes are no load", acknowledged.len());
    for node in &cluster.nodes {
        assert_none_lost(&node.api, &acknowledged).await;
    }
    cluster.assert_equal_digests().await;
}

#[tokio::test]
async fn dead_node_is_replaced_by_one_command() {
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(cluster.nodes.iter().map(|node| node.api.clone()).collect());
    let membership = || async {
        let status = cluster.nodes[0].api.status().await.expect("a status");
        (status["membership_index"].clone(), status["members"].as_array().map(Vec::len))
    };
    let before = membership().await;
    let foreign = Cluster::start(1).await;
    assert_refused(&cluster.nodes[0], &["add", &foreign.nodes[0].peer_address()], 4, "another cluster").await;
    assert_refused(&cluster.nodes[1], &["add", &cluster.nodes[2].peer_address()], 4, "is a member already").await;
    assert_refused(&cluster.nodes[1], &["add", "127.0.0.1:1"], 4, "no node waits at 127.0.0.1:1").await;
    assert_refused(&cluster.nodes[1], &["remove", "77"], 3, "has no node 77").await;
    assert_refused(&cluster.nodes[2], &["transfer", "77"], 3, "has no node 77").await;
    assert_eq!(membership().await, before, "a refused command changed the membership");

    let killed = cluster.follower().await;
    let other = (0..3).find(|index| *index != killed).expect("another node");
    let (dead, alive) = (node_id(&cluster.nodes[killed]).await, node_id(&cluster.nodes[other]).await);
    cluster.nodes[killed].kill9();
    // One of three nodes is dead, so both others are needed for a quorum.
    assert_refused(&cluster.nodes[other], &["remove", &alive], 4, "too few voters answer").await;
    // Clients of Consul see it too: 4 means failed.
    let members = cluster.nodes[other].api.get("/v1/agent/members").await.ok();
    let is_dead = |member: &&Value| member["Status"] == 4;
    assert_eq!(members.as_array().map(|members| members.iter().filter(is_dead).count()), Some(1), "{members}");
    let successor = start_pending_node(&cluster, "successor");
    let peer_address = successor.peer_address();
    wait_until("the successor waits", DEADLINE, || async {
        let plan = ["replace", &dead, &peer_address, "--dry-run"];
        cluster_command(&cluster.nodes[other], &plan).await.status.success().then_some(())
    })
    .await;
    let replaced = succeed(&cluster.nodes[other], &["replace", &dead, &peer_address]).await;
    let voters = replaced["voters"].as_array().expect("a list");
    assert_eq!(voters.len(), 3, "{replaced}");
    assert!(!voters.contains(&json!(dead.parse::<u64>().expect("a number"))), "{replaced}");
    let acknowledged = load.stop().await;
    assert_none_lost(&successor.api, &acknowledged).await;
    // The old node was removed while it was dead. It learns that when it returns.
    cluster.nodes[killed].start();
    assert_eq!(cluster.nodes[killed].wait_for_exit(DEADLINE).await.code(), Some(REMOVED));
    cluster.nodes[killed] = successor;
    cluster.assert_equal_digests().await;
}

/// Some clients try the next node if one fails. Others use one address of a load balancer, and every request of theirs
/// must succeed at the first attempt.
#[tokio::test]
async fn p1_all_nodes_restart_one_after_the_other_and_no_request_fails() {
    // So long that the proxy notices in time that a node is about to end, even on a slow machine.
    let mut cluster = Cluster::start_with(3, &["--drain-ms", "3000"]).await;
    let load = Load::start(cluster.nodes.iter().map(|node| node.api.clone()).collect());
    let proxy = Proxy::start(cluster.nodes.iter().map(Node::client_address).collect()).await;
    let (stop, mut writers) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
    for writer in 0..WRITERS {
        // The first writer opens a new connection for each request. The others keep theirs.
        let (api, stop) = (Api::new(proxy.address()), stop.clone());
        writers.spawn(async move {
            let (mut acknowledged, mut failed, mut tick) = (BTreeSet::new(), Vec::new(), pace(PAUSE));
            for n in 0.. {
                tick.tick().await;
                if stop.load(Ordering::Relaxed) {
                    break;
                }
                let id = format!("p{writer}-{n:06}");
                let body = json!({ "id": id, "name": "web", "url": "http://web", "ttl_ms": 600_000 });
                let request = api.request(Method::POST, "/api/services/register").json(&body);
                let request = request.header("x-request-timeout-ms", "30000");
                let request = if writer == 0 { request.header("connection", "close") } else { request };
                match api.send(request).await {
                    Ok(answer) if answer.status == 201 => drop(acknowledged.insert(id)),
                    Ok(answer) => failed.push(format!("{id}: {} {}", answer.status, answer.body)),
                    Err(error) => failed.push(format!("{id}: {error:?}")),
                }
            }
            (acknowledged, failed)
        });
    }
    for node in &mut cluster.nodes[..3] {
        node.term();
        assert!(node.wait_for_exit(DEADLINE).await.success(), "{}", node.log_tail());
        node.start();
        node.ready(DEADLINE).await;
    }
    stop.store(true, Ordering::Relaxed);
    let retried = load.stop().await;
    let (acknowledged, failed): (Vec<_>, Vec<_>) = writers.join_all().await.into_iter().unzip();
    let failed = failed.concat();
    let acknowledged: BTreeSet<String> = acknowledged.into_iter().flatten().collect();
    assert!(failed.is_empty(), "{} requests failed beside {}: {failed:#?}", failed.len(), acknowledged.len());
    assert!(acknowledged.len() > 100, "{} writes are no load", acknowledged.len());
    assert_none_lost(&cluster.nodes[0].api, &acknowledged).await;
    assert_none_lost(&cluster.nodes[0].api, &retried).await;
    cluster.assert_equal_digests().await;
}

#[tokio::test]
async fn node_stays_a_member_at_a_new_address() {
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(cluster.nodes.iter().map(|node| node.api.clone()).collect());
    let mut spares = Vec::new();
    for index in [cluster.follower().await, cluster.leader().await] {
        cluster.nodes[index].term();
        assert!(cluster.nodes[index].wait_for_exit(DEADLINE).await.success(), "{}", cluster.nodes[index].log_tail());
        spares.push(Port::reserve());
        let (data_dir, new_address) = (cluster.nodes[index].data_dir(), spares[spares.len() - 1].address());
        cluster.nodes[index].start_on(&data_dir, &new_address);
        cluster.nodes[index].ready(DEADLINE).await;
        for node in &cluster.nodes {
            wait_until("all nodes reach it at its new address", DEADLINE, || async {
                let status = node.api.status().await?;
                let members = status["members"].as_array()?;
                let is_known = members.iter().any(|member| member["peer_address"] == new_address.as_str());
                (is_known && members.iter().all(|member| member["reachable"] == true)).then_some(())
            })
            .await;
        }
    }
    let moved = cluster.follower().await;
    let own = cluster.nodes[moved].api.status().await.expect("a status");
    assert_refused(
        &cluster.nodes[0],
        &["relocate", &own["node_id"].to_string(), "127.0.0.1:1"],
        4,
        "does not answer",
    )
    .await;
    let acknowledged = load.stop().await;
    for node in &cluster.nodes {
        assert_none_lost(&node.api, &acknowledged).await;
    }
    cluster.assert_equal_digests().await;
}

#[tokio::test]
async fn one_of_two_nodes_moves_without_a_quorum() {
    let mut cluster = Cluster::start(2).await;
    let (moved, stays) = (cluster.follower().await, cluster.leader().await);
    let id = node_id(&cluster.nodes[moved]).await;
    cluster.nodes[moved].kill9();
    // Without a quorum, the other node cannot remove it, and the error names the command for a recovery.
    let asked_at = Instant::now();
    let remove = ["remove", &id, "--force", "--timeout", "4s"];
    assert_refused(&cluster.nodes[stays], &remove, 6, "rollcall cluster recover").await;
    assert!(asked_at.elapsed() > Duration::from_secs(3), "the command failed after {:?}", asked_at.elapsed());

    let (data_dir, new_port) = (cluster.nodes[moved].data_dir(), Port::reserve());
    cluster.nodes[moved].start_on(&data_dir, &new_port.address());
    cluster.ready().await;
    for node in &cluster.nodes {
        wait_until("both know the new address", DEADLINE, || async {
            let status = node.api.status().await?;
            let mut members = status["members"].as_array()?.iter();
            members.any(|member| member["peer_address"] == new_port.address().as_str()).then_some(())
        })
        .await;
    }
    cluster.nodes[stays].api.register("web-1", 600_000).await;
    cluster.assert_equal_digests().await;
}

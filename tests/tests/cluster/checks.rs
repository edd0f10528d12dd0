//! Health checks continue when nodes die.

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_tests::{Agents, Cluster, wait_until};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(120);

/// Agents whose status follows their checks. They need no heartbeats during the test.
const AGENTS: usize = 16;

/// All agents. Only passing checks renew the leases of the last four.
const ALL: usize = AGENTS + 4;

/// Much longer than other nodes need to take over the checks of a dead one, also on a busy machine.
const RENEWED_TTL_MS: u64 = 15_000;

/// A renewal so long after the death of a node cannot come from a check of that node.
const LATE_MS: u64 = 3_000;

const TARGETS: &str = "rollcall_check_targets";

fn id(n: usize) -> String {
    format!("web-{n:02}")
}

/// How many agents have this status at a node, without those that checks renew.
async fn count(cluster: &Cluster, node: usize, status: &str) -> Option<u64> {
    let answer = cluster.nodes[node].api.try_get(&format!("/api/services?name=web&status={status}")).await.ok()?;
    answer.body["total_count"].as_u64()
}

async fn wait_for_status(cluster: &Cluster, nodes: &[usize], status: &str) {
    for node in nodes {
        wait_until(&format!("all are {status} at node {node}"), DEADLINE, || async {
            (count(cluster, *node, status).await? == AGENTS as u64).then_some(())
        })
        .await;
    }
}

async fn check(cluster: &Cluster, node: usize, n: usize) -> Option<Value> {
    let answer = cluster.nodes[node].api.try_get(&format!("/api/services/{}", id(n))).await.ok()?;
    answer.body.get("check").cloned()
}

/// Waits until these nodes agree which node checks each agent, and each checks its own share. Returns the id of the
/// checking node for each agent.
async fn probers(cluster: &Cluster, nodes: &[usize]) -> BTreeMap<usize, u64> {
    wait_until("the nodes agree which node checks each agent", DEADLINE, || async {
        // Asking for each agent at each node costs much, so this first asks how many agents each node checks.
        let mut shares = Vec::new();
        for node in nodes {
            shares.push(cluster.nodes[*node].api.metric(TARGETS).await?);
        }
        if shares.iter().sum::<u64>() != ALL as u64 {
            return None;
        }
        let mut probers = BTreeMap::new();
        for n in 0..ALL {
            let mut answers = Vec::new();
            for node in nodes {
                answers.push(check(cluster, *node, n).await?["prober"].as_u64()?);
            }
            if answers.iter().any(|prober| *prober != answers[0]) {
                return None;
            }
            probers.insert(n, answers[0]);
        }
        for (node, targets) in nodes.iter().zip(shares) {
            let own = node_id(cluster, *node).await;
            if targets == 0 || targets != probers.values().filter(|prober| **prober == own).count() as u64 {
                return None;
            }
        }
        Some(probers)
    })
    .await
}

async fn node_id(cluster: &Cluster, node: usize) -> u64 {
    cluster.nodes[node].api.status().await.expect("a status")["node_id"].as_u64().expect("an id")
}

async fn cluster_time_ms(cluster: &Cluster, node: usize) -> Option<u64> {
    cluster.nodes[node].api.status().await?["cluster_time_ms"].as_u64()
}

/// Waits until a node that still lives has renewed each lease that only checks renew. `killed_at_ms` is when the other
/// one died, in cluster time.
async fn wait_for_renewals(cluster: &Cluster, node: usize, killed_at_ms: u64) {
    for n in AGENTS..ALL {
        wait_until(&format!("a check renews the lease of {}", id(n)), DEADLINE, || async {
            let now_ms = cluster_time_ms(cluster, node).await?;
            let shown = cluster.nodes[node].api.try_get(&format!("/api/services/{}", id(n))).await.ok()?.body;
            let left_ms = shown["lease"]["expires_in_ms"].as_u64()?;
            (now_ms + left_ms >= killed_at_ms + LATE_MS + RENEWED_TTL_MS).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn checks_go_on_when_prober_and_leader_die() {
    let agents = Agents::start().await;
    let mut cluster = Cluster::start_with(3, &["--check-allow", "127.0.0.0/8"]).await;
    let mut leases = Vec::new();
    for n in 0..ALL {
        let (name, ttl_ms, health_check) = if n < AGENTS {
            let check = json!({"path": "/health", "interval_ms": 1_000, "passes_needed": 2, "failures_needed": 2});
            ("web", 600_000, check)
        } else {
            ("renewed", RENEWED_TTL_MS, json!({"interval_ms": 1_000, "failures_needed": 2, "renews": true}))
        };
        let body = json!({"id": id(n), "name": name, "url": agents.url(&id(n)), "ttl_ms": ttl_ms,
            "health_check": health_check});
        let answer = cluster.nodes[n % 3].api.post("/api/services/register", &body).await.ok();
        leases.push(answer["lease"]["id"].clone());
    }
    let before = probers(&cluster, &[0, 1, 2]).await;
    for n in 0..ALL {
        let shown = || async {
            let body = cluster.nodes[n % 3].api.try_get(&format!("/api/services/{}", id(n))).await.ok()?.body;
            (body["health"]["verdict"] == "healthy").then_some(())
        };
        wait_until(&format!("{} is healthy", id(n)), DEADLINE, shown).await;
    }

    // A check that cannot run does not change the status, and every node shows the reason. The label is too long for
    // DNS, so no node asks a name server.
    let body = json!({"id": "unknown", "name": "other", "url": format!("http://{}/", "x".repeat(64)), "ttl_ms": 600_000,
        "health_check": {"interval_ms": 1_000}});
    cluster.nodes[0].api.post("/api/services/register", &body).await.ok();
    for node in &cluster.nodes {
        wait_until("every node shows why the check cannot run", DEADLINE, || async {
            let answer = node.api.try_get("/api/services/unknown").await.ok()?;
            assert!(answer.status != 200 || answer.body["status"] == "active", "{}", answer.body);
            (answer.body["check"]["obstacle"]["code"] == "no_address").then_some(())
        })
        .await;
    }
    cluster.nodes[0].api.delete("/api/services/unknown").await.ok();

    // A check with the same result as before writes nothing.
    let revision = cluster.nodes[0].api.get("/api/services?consistency=linearizable").await.ok()["revision"].clone();
    let counts: Vec<u64> = (0..AGENTS).map(|n| agents.request_count(&id(n))).collect();
    wait_until("all agents are checked three more times", DEADLINE, || async {
        (0..AGENTS).all(|n| agents.request_count(&id(n)) >= counts[n] + 3).then_some(())
    })
    .await;
    let now = cluster.nodes[0].api.get("/api/services?consistency=linearizable").await.ok()["revision"].clone();
    assert_eq!(now, revision);
    // Only the checking node has the details of the latest check.
    for node in 0..3 {
        let own = node_id(&cluster, node).await;
        for (n, prober) in &before {
            let check = check(&cluster, node, *n).await.expect("a check");
            assert_eq!(check.get("latest").is_some(), *prober == own, "{n} at node {own}: {check}");
        }
    }

    // A follower dies. The other nodes take over its agents, and keep their own.
    let (follower, leader) = (cluster.follower().await, cluster.leader().await);
    let dead = node_id(&cluster, follower).await;
    let killed_at_ms = cluster_time_ms(&cluster, leader).await.expect("the leader's status");
    cluster.nodes[follower].kill9();
    (0..AGENTS).for_each(|n| agents.set_status(&id(n), 500));
    let survivors: Vec<usize> = (0..3).filter(|node| *node != follower).collect();
    wait_for_status(&cluster, &survivors, "error").await;
    let after = probers(&cluster, &survivors).await;
    assert!(before.iter().all(|(n, prober)| *prober == dead || after[n] == *prober), "{before:?} became {after:?}");
    wait_for_renewals(&cluster, leader, killed_at_ms).await;

    // The follower returns, and gets its agents back. Then the leader dies, which checks agents too.
    cluster.nodes[follower].start();
    cluster.ready().await;
    assert_eq!(probers(&cluster, &[0, 1, 2]).await, before);
    let killed_at_ms = cluster_time_ms(&cluster, follower).await.expect("the status of a node");
    cluster.nodes[leader].kill9();
    (0..AGENTS).for_each(|n| agents.set_status(&id(n), 204));
    let survivors: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    wait_for_status(&cluster, &survivors, "active").await;
    wait_for_renewals(&cluster, follower, killed_at_ms).await;

    // Passing checks have renewed the leases all the time. After they fail, the leases expire.
    for (n, lease) in leases.iter().enumerate().skip(AGENTS) {
        let shown = cluster.nodes[follower].api.get(&format!("/api/services/{}", id(n))).await.ok();
        assert_eq!(shown["lease"]["id"], *lease, "{}", id(n));
        agents.set_status(&id(n), 500);
    }
    cluster.nodes[leader].start();
    cluster.ready().await;
    wait_for_status(&cluster, &[0, 1, 2], "active").await;
    for n in AGENTS..ALL {
        wait_until("the lease expires after checks fail", DEADLINE, || async {
            let answer = cluster.nodes[0].api.try_get(&format!("/api/services/{}", id(n))).await.ok()?;
            (answer.body["status"] == "offline").then_some(())
        })
        .await;
    }
    cluster.assert_equal_digests().await;
}

//! Health checks by nodes whose packets do not reach the instances.

use std::time::Duration;

use reqwest::Method;
use rollcall_tests::faults::{Link, Network, Testbed};
use rollcall_tests::{Agents, Api, Missing, rollcall, skip, wait_until};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(120);

/// Enough for each node to have a share. Consul's checks and checks that renew take turns.
const INSTANCES: usize = 24;

/// That of the instances. The test itself runs on the first one.
const MACHINE: usize = 1;

fn ids() -> impl Iterator<Item = String> {
    (0..INSTANCES).map(|n| format!("web-{n}"))
}

async fn put(api: &Api, path: &str, body: Value) {
    api.send(api.request(Method::PUT, path).json(&body)).await.expect("an answer").ok();
}

fn with_instances(body: impl AsyncFnOnce(&Testbed, Agents)) {
    let network = match Network::with_machines(3, 2, 1) {
        Ok(network) => network,
        Err(error) => return skip("checks across a network", Missing::Root(error.to_string())),
    };
    let (machine, host) = (network.machines[MACHINE].clone(), network.machines[MACHINE].address.clone());
    let listen = std::thread::spawn(move || {
        machine.join();
        std::net::TcpListener::bind((machine.address.as_str(), 0)).expect("a free port")
    });
    let listener = listen.join().expect("a listener");
    listener.set_nonblocking(true).expect("a socket");
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let agents = Agents::serve(listener.try_into().expect("a listener"));
        let testbed = Testbed::new(3, Ok(network), |mut node| {
            node.add_argument(&format!("--check-allow={host}"));
            node
        })
        .await;
        let api = &testbed.cluster.nodes[0].api;
        for (n, id) in ids().enumerate() {
            let url = agents.url(&id);
            if n % 2 == 0 {
                let check =
                    json!({"HTTP": url, "Interval": "1s", "Timeout": "3s", "DeregisterCriticalServiceAfter": "1m"});
                put(
                    api,
                    "/v1/agent/service/register",
                    json!({"ID": id, "Name": "web", "Address": host, "Port": 80, "Check": check}),
                )
                .await;
            } else {
                let check = json!({"url": url, "interval_ms": 1_000, "timeout_ms": 3_000, "renews": true});
                let body = json!({"id": id, "name": "web", "url": url, "ttl_ms": 3_000, "health_check": check});
                api.post("/api/services/register", &body).await.ok();
            }
        }
        until_all(api, "are healthy", |it| it["health"]["verdict"] == "healthy").await;
        body(&testbed, agents).await;
    });
}

async fn until_all(api: &Api, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    wait_until(&format!("all instances {what}"), DEADLINE, || async {
        let list = api.try_get("/api/services?consistency=linearizable").await.ok()?.body;
        (list["services"].as_array()?.iter().filter(|it| holds(it)).count() == INSTANCES).then_some(list)
    })
    .await
}

async fn until_none_is_active(api: &Api) {
    wait_until("all instances are out", DEADLINE, || async {
        api.ids("status=active").await.ok()?.is_empty().then_some(())
    })
    .await;
}

fn cut(testbed: &Testbed, nodes: &[usize]) {
    let network = testbed.network.as_ref().expect("a network");
    (0..3).for_each(|node| network.change(node, MACHINE, |link| link.cut = nodes.contains(&node)));
}

#[test]
fn p18_node_that_reaches_no_instance_hides_none_and_is_named() {
    with_instances(async |testbed, agents| {
        let cluster = &testbed.cluster;
        let before = until_all(&cluster.nodes[0].api, "are active", |it| it["status"] == "active").await;
        for faulty in [cluster.follower().await, cluster.leader().await] {
            let (node, other) = (&cluster.nodes[faulty], &cluster.nodes[(faulty + 1) % 3]);
            let id = node.api.status().await.expect("a status")["node_id"].clone();
            cut(testbed, &[faulty]);
            wait_until("only that node is contradicted, in its whole share", DEADLINE, || async {
                assert_eq!(
                    other.api.status().await?["revision"].as_u64().max(before["revision"].as_u64()),
                    before["revision"].as_u64()
                );
                for (index, node) in cluster.nodes.iter().enumerate() {
                    let expected =
                        if index == faulty { node.api.metric("rollcall_check_targets").await?.max(1) } else { 0 };
                    (node.api.metric("rollcall_checks_contradicted").await? == expected).then_some(())?;
                }
                Some(())
            })
            .await;
            wait_until("the doctor names it, and the others check its instances", DEADLINE, || async {
                for instance in ids().skip(1).step_by(2) {
                    let shown = other.api.try_get(&format!("/api/services/{instance}")).await.ok()?.body;
                    (shown["check"]["prober"].as_u64()? != id).then_some(())?;
                }
                let doctor = rollcall()
                    .args(["cluster", "doctor", "-o", "json", "--endpoint", &other.client_address()])
                    .output();
                let report: Value = serde_json::from_slice(&doctor.ok()?.stdout).ok()?;
                let is_named = |it: &Value| it["name"] == "checks_contradicted" && it["nodes"] == json!([id]);
                report["findings"].as_array()?.iter().any(is_named).then_some(())
            })
            .await;
        }
        drop(agents);
        until_none_is_active(&cluster.nodes[0].api).await;
    });
}

#[test]
fn protection_keeps_silent_instances_but_not_those_that_refuse() {
    with_instances(async |testbed, agents| {
        let api = &testbed.cluster.nodes[0].api;
        put(api, "/api/protection", json!({"share": 0.3, "release_per_minute": 1})).await;
        cut(testbed, &[0, 1, 2]);
        until_all(api, "are active suspects", |it| it["status"] == "active" && it["suspect"] == true).await;
        cut(testbed, &[]);
        until_all(api, "are back", |it| it["status"] == "active" && it["suspect"] != true).await;
        drop(agents);
        until_none_is_active(api).await;
        testbed.cluster.assert_equal_digests().await;
    });
}

#[test]
fn p16_node_that_has_lost_only_its_leader_loses_its_share() {
    with_instances(async |testbed, agents| {
        let ends = [testbed.cluster.leader().await, testbed.cluster.follower().await];
        let network = testbed.network.as_ref().expect("a network");
        network.set(|from, to| Link { cut: ends.contains(&from) && ends.contains(&to), ..Link::default() });
        let third = &testbed.cluster.nodes[3 - ends[0] - ends[1]].api;
        wait_until("the two nodes with a leader have all checks", DEADLINE, || async {
            let mut count = 0;
            for node in &testbed.cluster.nodes {
                if node.api.is_ready().await {
                    count += node.api.metric("rollcall_check_targets").await?;
                }
            }
            let has_lost = !testbed.cluster.nodes[ends[0]].api.is_ready().await
                || !testbed.cluster.nodes[ends[1]].api.is_ready().await;
            (has_lost && count == INSTANCES as u64).then_some(())
        })
        .await;
        ids().for_each(|id| agents.set_status(&id, 500));
        until_none_is_active(third).await;
    });
}

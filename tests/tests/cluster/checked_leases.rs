//! A check that the cluster did not run is not silence of the instance.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use reqwest::Method;
use rollcall_tests::{Agents, Api, Cluster, wait_until};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);

/// Enough for each node to have a share.
const SERVERS: usize = 24;

/// The shortest lease that checks can renew. The nodes take longer to notice that one of them is dead.
const TTL_MS: u64 = 2_000;

async fn wait_until_gone(api: &Api, name: &str) {
    let query = format!("consistency=linearizable&name={name}&status=active,degraded");
    let is_gone = || async { api.ids(&query).await.ok()?.is_empty().then_some(()) };
    wait_until(&format!("P4: all instances of {name} expire"), DEADLINE, is_gone).await;
}

async fn register(api: &Api, name: &str, n: usize, url: &str, check_type: &str) {
    let check = json!({"type": check_type, "interval_ms": 1_000, "timeout_ms": 3_000, "renews": true});
    let body =
        json!({"id": format!("{name}-{n}"), "name": name, "url": url, "ttl_ms": TTL_MS, "health_check": check});
    wait_until("a registration succeeds", DEADLINE, || async {
        (api.try_post("/api/services/register", &body).await.ok()?.status < 300).then_some(())
    })
    .await;
}

/// Waits until a new instance whose checks hang has expired. By then, every older lease has needed a renewal.
async fn assert_servers_stay(api: &Api, fault: &str) {
    let hanging = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    register(api, "hanging", 0, &format!("http://{}", hanging.local_addr().expect("an address")), "http").await;
    wait_until_gone(api, "hanging").await;
    let list = || async { api.ids("name=server&status=active,degraded").await.ok() };
    assert_eq!(wait_until("a list", DEADLINE, list).await.len(), SERVERS, "after {fault}");
}

#[tokio::test]
async fn p5_lease_that_checks_renew_outlasts_the_checking_node() {
    let servers = Agents::start().await;
    let mut cluster = Cluster::start_with(3, &["--check-allow", "127.0.0.0/8"]).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let api = cluster.nodes[leader].api.clone();
    for n in 0..SERVERS {
        register(&api, "server", n, &servers.url("server"), "tcp").await;
    }
    assert_servers_stay(&api, "the start").await;

    cluster.nodes[follower].stop();
    assert_servers_stay(&api, "a follower froze").await;

    cluster.restart_all().await;
    assert_servers_stay(&api, "all nodes restarted").await;

    let leader = cluster.leader().await;
    cluster.nodes[leader].kill9();
    let api = &cluster.nodes[(leader + 1) % 3].api;
    assert_servers_stay(api, "the leader died").await;

    drop(servers);
    wait_until_gone(api, "server").await;
}

#[tokio::test]
async fn p18_lease_that_checks_renew_outlasts_the_time_without_checks() {
    let servers = Agents::start().await;
    let mut cluster = Cluster::start_with(1, &["--check-allow", "127.0.0.0/8"]).await;
    let api = cluster.nodes[0].api.clone();
    let assert_it_stays = async || {
        let clock = json!({"name": "clock", "url": "urn:clock", "ttl_ms": 3 * TTL_MS});
        api.post("/api/services/register", &clock).await.ok();
        wait_until_gone(&api, "clock").await;
        assert_eq!(api.ids("status=active").await.ok(), Some(vec!["server-0".to_owned()]));
    };
    register(&api, "server", 0, &servers.url("server"), "tcp").await;
    api.send(api.request(Method::PUT, "/api/checks").json(&json!({"scope": "none"}))).await.expect("an answer").ok();
    assert_it_stays().await;
    api.delete("/api/checks").await.ok();

    cluster.nodes[0].kill9();
    cluster.nodes[0].add_argument("--checks=off");
    cluster.nodes[0].start();
    cluster.ready().await;
    assert_it_stays().await;
    assert!(api.metric("rollcall_check_leases_spared_total").await > Some(0));
}

#[tokio::test]
async fn p10_p18_slow_instances_stay_beside_thousands_that_hang() {
    let (slow, quick) = (Agents::start().await, Agents::start().await);
    slow.set_delay(Duration::from_millis(2_500));
    let hanging = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let hanging = format!("http://{}", hanging.local_addr().expect("an address"));
    let cluster = Cluster::start_with(1, &["--check-allow", "127.0.0.0/8"]).await;
    let (api, other) = (&cluster.nodes[0].api, cluster.nodes[0].api.clone().with_tenant("other"));
    register(&other, "quick", 0, &quick.url("quick"), "http").await;
    let registrations = stream::iter(0..3_030).for_each_concurrent(16, |n| {
        let (name, url) = if n % 101 == 0 { ("slow", slow.url("slow")) } else { ("hanging", hanging.clone()) };
        let check = json!({"path": "/health", "timeout_ms": 5_000, "renews": true});
        let body = json!({"id": n.to_string(), "name": name, "url": url, "ttl_ms": 15_000, "health_check": check});
        async move { drop(api.post("/api/services/register", &body).await.ok()) }
    });
    registrations.await;
    let checks_before = quick.request_count("quick");
    wait_until("P4: the hanging instances expire", 3 * DEADLINE, || async {
        (api.try_get("/api/services?name=hanging&limit=1").await.ok()?.body["total_count"] == 0).then_some(())
    })
    .await;
    assert_eq!(api.ids("status=active").await.ok().map(|ids| ids.len()), Some(30));
    // In one queue with the hanging ones, it would have had one turn or two.
    assert!(quick.request_count("quick") >= checks_before + 10);
}

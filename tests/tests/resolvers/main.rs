//! Real resolvers and proxies in front of a cluster, with the configurations from `docs/protocols/DNS.md`, and in
//! `registry_clients` programs for other registries. The gate installs the programs. Without one of them, the
//! others are still tested.
//!
//! The claims of a test share one cluster, and run in an order in which none disturbs the next.

mod backends;
mod dev;
mod frozen_node;
mod programs;
mod recorded_consul;
mod registry_clients;
mod traefik;
mod world;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use rollcall_tests::{pace, wait_until};
use serde_json::json;

use programs::dig;
use world::{SERVICE, World};

/// Much more than a program needs for any step, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// So many requests show which backends a proxy uses.
const REQUESTS: usize = 30;

/// How long nodes are down. No cache keeps an answer longer than its TTL of at most 5 s.
const OUTAGE: Duration = Duration::from_secs(8);

/// How often a test looks at every program while nodes are down. Each look sends dozens of requests.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

const MANY: u32 = 5_000;

#[tokio::test]
async fn resolvers_and_proxies_follow_the_registry() {
    let mut world = World::start().await;
    resolvers_find_services(&world).await;
    resolvers_find_the_address_of_a_host_name(&world).await;
    resolvers_find_five_thousand_instances(&world).await;
    proxies_use_every_instance(&world).await;
    dead_instance_leaves_every_proxy(&mut world).await;
    dead_node_costs_no_backend(&mut world).await;
    proxies_keep_their_backends_without_nodes(&mut world).await;
}

async fn resolvers_find_services(world: &World) {
    let expected = world.addresses();
    for (name, server) in world.resolvers() {
        let found = || async { dig(server, &format!("{SERVICE}.service.rollcall.internal"), "A").await };
        wait_until(&format!("{name} finds the service"), DEADLINE, || async {
            (found().await? == expected).then_some(())
        })
        .await;
        let services = dig(server, &format!("_{SERVICE}._tcp.service.rollcall.internal"), "SRV").await;
        assert_eq!(services.map(|services| services.len()), Some(expected.len()), "{name}");
    }
}

/// unbound would look the name up itself.
async fn resolvers_find_the_address_of_a_host_name(world: &World) {
    let body = json!({ "name": "named", "url": "http://localhost:80", "ttl_ms": 3_600_000 });
    world.cluster.nodes[0].api.post("/api/services/register", &body).await.ok();
    for (name, server) in world.resolvers().filter(|(name, _)| *name != "unbound") {
        wait_until(&format!("{name} finds the address of the host"), DEADLINE, || async {
            dig(server, "named.service.dc1.rollcall.internal", "A").await?.contains("127.0.0.1").then_some(())
        })
        .await;
    }
}

/// Each resolver asks again by TCP, where the answer is as large as it can be.
async fn resolvers_find_five_thousand_instances(world: &World) {
    let register = |n: u32| async move {
        let url = format!("http://{}:8080", std::net::Ipv4Addr::from(10 << 24 | n));
        let body = json!({ "id": format!("many-{n}"), "name": "many", "url": url, "ttl_ms": 3_600_000 });
        world.cluster.nodes[0].api.post("/api/services/register", &body).await.ok();
    };
    stream::iter(1..=MANY).for_each_concurrent(64, register).await;
    world.cluster.catch_up().await;
    for (name, server) in world.resolvers() {
        for (record_type, count) in [("A", 4_092), ("SRV", 1_169)] {
            let question = format!("_many._tcp.service.rollcall.internal {record_type} at {name}");
            let found = wait_until(&question, DEADLINE, || async {
                dig(server, "_many._tcp.service.rollcall.internal", record_type)
                    .await
                    .filter(|found| !found.is_empty())
            });
            let found = found.await.len();
            assert!((count - 3..count + 3).contains(&found), "{question}: {found} records, and {count} fit");
        }
    }
}

async fn proxies_use_every_instance(world: &World) {
    let expected: BTreeSet<_> = world.instances().collect();
    for proxy in &world.proxies {
        wait_until(&format!("{} uses every instance", proxy.name), DEADLINE, || async {
            (proxy.backends(REQUESTS).await == expected).then_some(())
        })
        .await;
    }
}

/// The instance still answers, but sends no heartbeats.
async fn dead_instance_leaves_every_proxy(world: &mut World) {
    let dead = world.kill_instance();
    for proxy in &world.proxies {
        wait_until(&format!("{} no longer uses {dead}", proxy.name), DEADLINE, || async {
            (!proxy.backends(REQUESTS).await.contains(&dead)).then_some(())
        })
        .await;
    }
}

async fn dead_node_costs_no_backend(world: &mut World) {
    let expected: BTreeSet<_> = world.instances().collect();
    world.cluster.catch_up().await;
    world.cluster.nodes[0].kill9();
    let (until, mut looks) = (Instant::now() + OUTAGE, pace(LOOK_INTERVAL));
    while Instant::now() < until {
        looks.tick().await;
        for proxy in &world.proxies {
            assert_eq!(proxy.backends(REQUESTS).await, expected, "{}", proxy.name);
        }
    }
}

async fn proxies_keep_their_backends_without_nodes(world: &mut World) {
    let expected: BTreeSet<_> = world.instances().collect();
    let (name, addresses) = (format!("{SERVICE}.service.rollcall.internal"), world.addresses());
    let unbound = world.resolvers().find(|(name, _)| *name == "unbound").map(|(_, server)| server);
    if let Some(server) = unbound {
        wait_until("unbound knows the instances", DEADLINE, || async {
            (dig(server, &name, "A").await? == addresses).then_some(())
        })
        .await;
    }
    let running = world.cluster.nodes.iter_mut().filter(|node| node.is_running());
    running.for_each(rollcall_tests::Node::kill9);
    let (until, mut looks) = (Instant::now() + OUTAGE, pace(LOOK_INTERVAL));
    while Instant::now() < until {
        looks.tick().await;
        for proxy in world.proxies.iter().filter(|proxy| proxy.keeps_backends) {
            assert_eq!(proxy.backends(REQUESTS).await, expected, "{}", proxy.name);
        }
    }
    if let Some(server) = unbound {
        assert_eq!(dig(server, &name, "A").await, Some(addresses), "unbound returns the last known records");
    }
}

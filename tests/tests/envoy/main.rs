//! Real Envoys and a real gRPC client in front of a cluster, with the configuration from `examples/envoy`.
//! The gate installs them.

#[path = "../resolvers/backends.rs"]
mod backends;
mod proxy;
mod stale;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use rollcall_tests::{
    Cluster, Missing, Port, pace, python_command, python_tool, run_program, skip, wait_until, workspace,
};
use serde_json::json;

use backends::Backend;
use proxy::{Envoy, Transport};

/// Much more than a program needs for any step, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// So many requests show which backends a proxy uses.
const REQUESTS: usize = 30;

/// How long the proxies must work without any node.
const OUTAGE: Duration = Duration::from_secs(5);

/// How often the test looks at every proxy meanwhile. Each look sends dozens of requests.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

const DEPLOYMENT: usize = 100;

struct World {
    cluster: Cluster,
    proxies: Vec<Envoy>,
    backends: Vec<Backend>,
    /// All backends have this port, at different addresses.
    port: Port,
}

impl World {
    /// Registers a new backend.
    async fn add_backend(&mut self, number: u8) {
        let port = self.port.address().rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
        let backend = Backend::start(format!("web-{number}"), number, port).await;
        let url = format!("http://{}", backend.address);
        self.register(&backend.id, &url).await;
        self.backends.push(backend);
    }

    async fn register(&self, id: &str, url: &str) {
        let instance = json!({ "id": id, "name": proxy::SERVICE, "url": url, "ttl_ms": 3_600_000 });
        self.cluster.nodes[0].api.post("/api/services/register", &instance).await.ok();
    }

    async fn deregister(&self, id: &str) {
        self.cluster.nodes[1].api.delete(&format!("/api/services/{id}")).await.ok();
    }

    fn expected(&self) -> BTreeSet<String> {
        self.backends.iter().map(|backend| backend.id.clone()).collect()
    }

    async fn all_use_every_backend(&self) {
        let expected = self.expected();
        for proxy in &self.proxies {
            wait_until(&format!("{proxy} uses {expected:?}"), DEADLINE, || async {
                (proxy.backends(REQUESTS).await == expected).then_some(())
            })
            .await;
        }
    }
}

#[tokio::test]
async fn envoy_follows_the_registry() {
    let Some(envoy) = python_tool("envoy", "envoy") else {
        return skip("envoy", Missing::Tool("Envoy"));
    };
    let cluster = Cluster::start(3).await;
    let mut world = World { cluster, proxies: Vec::new(), backends: Vec::new(), port: Port::reserve() };
    for number in 1..=3 {
        world.add_backend(number).await;
    }
    for transport in [Transport::Grpc, Transport::Rest, Transport::AggregatedDelta] {
        world.proxies.push(Envoy::start(&envoy, &world.cluster, transport));
    }
    world.all_use_every_backend().await;
    new_instance_gets_requests(&mut world).await;
    deployment_is_few_updates(&world).await;
    odd_instances_spoil_no_update(&world).await;
    removed_instance_gets_none(&mut world).await;
    for proxy in &world.proxies {
        assert_eq!(proxy.statistic("update_rejected").await, Some(0), "{proxy}");
    }
    proxies_keep_their_endpoints_without_nodes(&mut world).await;
}

async fn new_instance_gets_requests(world: &mut World) {
    for (number, place) in (4..).zip(0..world.proxies.len()) {
        world.add_backend(number).await;
        let (proxy, id, count) = (&world.proxies[place], format!("web-{number}"), world.backends.len());
        wait_until(&format!("{id} gets requests from {proxy}"), DEADLINE, || async {
            proxy.backends(count).await.contains(&id).then_some(())
        })
        .await;
    }
}

async fn deployment_is_few_updates(world: &World) {
    let proxy = &world.proxies[0];
    let members = world.backends.len() as u64;
    let updates = async || proxy.statistic("update_success").await.expect("a statistic");
    let before = updates().await;
    let begun = Instant::now();
    let ids: Vec<_> = (0..DEPLOYMENT).map(|n| format!("new-{n}")).collect();
    let urls: Vec<_> = (0..DEPLOYMENT).map(|n| format!("http://127.0.2.{n}:9")).collect();
    join_all(ids.iter().zip(&urls).map(|(id, url)| world.register(id, url))).await;
    wait_until("the proxy has all endpoints", DEADLINE, || async {
        (proxy.statistic("membership_total").await? == members + DEPLOYMENT as u64).then_some(())
    })
    .await;
    let (count, took) = (updates().await - before, begun.elapsed());
    assert!(u128::from(count) <= 1 + took.as_millis() / 100, "{count} updates in {took:?}");
    join_all(ids.iter().map(|id| world.deregister(id))).await;
    world.all_use_every_backend().await;
}

/// Envoy refuses a whole update for one invalid entry, and keeps its old endpoints.
async fn odd_instances_spoil_no_update(world: &World) {
    let odd = [
        ("http://web.internal:9", 1),
        ("http://127.0.2.1:0", 1),
        ("grpc://127.0.2.2", 1),
        ("urn:web", 1),
        ("http://127.0.2.3:9", 0),
        ("http://127.0.2.4:9", 1_000_000),
        ("https://127.0.2.4:9/v1", 1),
    ];
    for (n, (url, weight)) in odd.into_iter().enumerate() {
        let instance = json!({
            "id": format!("odd-{n}"), "name": proxy::SERVICE, "url": url, "weight": weight, "ttl_ms": 3_600_000,
        });
        world.cluster.nodes[0].api.post("/api/services/register", &instance).await.ok();
    }
    // The last two are one endpoint, and the others are none.
    let members = world.backends.len() as u64 + 1;
    for proxy in &world.proxies {
        wait_until(&format!("{proxy} has {members} endpoints"), DEADLINE, || async {
            (proxy.statistic("membership_total").await? == members).then_some(())
        })
        .await;
    }
    for n in 0..odd.len() {
        world.deregister(&format!("odd-{n}")).await;
    }
    world.all_use_every_backend().await;
}

async fn removed_instance_gets_none(world: &mut World) {
    let removed = world.backends.remove(0);
    world.deregister(&removed.id).await;
    world.all_use_every_backend().await;
}

async fn proxies_keep_their_endpoints_without_nodes(world: &mut World) {
    world.cluster.nodes.iter_mut().for_each(rollcall_tests::Node::kill9);
    let (expected, until, mut looks) = (world.expected(), Instant::now() + OUTAGE, pace(LOOK_INTERVAL));
    while Instant::now() < until {
        looks.tick().await;
        for proxy in &world.proxies {
            assert_eq!(proxy.backends(REQUESTS).await, expected, "{proxy}");
        }
    }
}

#[tokio::test]
async fn grpc_client_balances_without_a_proxy() {
    if python_tool("envoy", "python").is_none() {
        return skip("examples/envoy", Missing::Tool("grpcio"));
    }
    let cluster = Cluster::start(3).await;
    // The client first tries an address where no node is.
    let dead = Port::reserve();
    let mut command = python_command(&workspace().join("examples/envoy/run"));
    command.args(["greeter", &dead.address()]).args(cluster.nodes.iter().map(rollcall_tests::Node::client_address));
    let text = run_program(command).await;
    assert!(text.contains("greeter-4 got its first call"), "{text}");
    let last = text.lines().last().expect("lines");
    assert!(last.starts_with("greeter-1 has stopped") && !last.contains("'greeter-1'"), "{text}");
}

#[tokio::test]
async fn grpc_client_has_more_than_1024_calls_open() {
    let Some(python) = python_tool("envoy", "python") else {
        return skip("open calls by xDS", Missing::Tool("grpcio"));
    };
    let cluster = Cluster::start(1).await;
    let mut command = python_command(&python);
    command.arg(workspace().join("tests/tests/envoy/open_calls.py")).arg(cluster.nodes[0].client_address());
    let text = run_program(command).await;
    assert!(text.contains("1200 calls were open at once"), "{text}");
}

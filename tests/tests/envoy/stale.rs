//! Envoys whose node has no leader.

use std::time::Instant;

use rollcall_tests::faults::{Fault, Link, with_testbed};
use rollcall_tests::{Missing, Node, pace, python_tool, skip, wait_until};
use serde_json::json;

use crate::proxy::{Envoy, SERVICE, Transport};
use crate::{DEADLINE, LOOK_INTERVAL, OUTAGE};

/// Registers one more instance, and waits until all proxies have it.
async fn grow_to(count: u64, node: &Node, proxies: &[Envoy]) {
    let instance = json!({ "name": SERVICE, "url": format!("http://127.0.2.{count}:9"), "ttl_ms": 3_600_000 });
    node.api.post("/api/services/register", &instance).await.ok();
    for proxy in proxies {
        let has_all = || async { proxy.statistic("membership_total").await.filter(|known| *known == count) };
        wait_until(&format!("{proxy} has {count} endpoints"), DEADLINE, has_all).await;
    }
}

#[test]
fn envoy_leaves_a_node_that_is_cut_off_and_takes_no_older_state_from_it() {
    let Some(envoy) = python_tool("envoy", "envoy") else {
        return skip("Envoy at a stale node", Missing::Tool("Envoy"));
    };
    with_testbed(3, 1, async |mut testbed| {
        if !testbed.can_inject(&[Fault::Isolate]) {
            return;
        }
        let cluster = &mut testbed.cluster;
        let transports = [Transport::Grpc, Transport::Rest, Transport::AggregatedDelta];
        let proxies = transports.map(|transport| Envoy::start(&envoy, cluster, transport));
        grow_to(1, &cluster.nodes[0], &proxies).await;
        let mut cut = 0;
        while cluster.nodes[cut].api.metric("rollcall_watchers").await == Some(0) {
            cut += 1;
        }
        let (network, others) = (testbed.network.as_ref().expect("a network"), [(cut + 1) % 3, (cut + 2) % 3]);
        network.set(|from, to| Link { cut: from == cut || to == cut, ..Link::default() });
        grow_to(2, &cluster.nodes[cluster.leader_among(&others).await], &proxies).await;

        others.into_iter().for_each(|index| cluster.nodes[index].kill9());
        let watchers = || async { cluster.nodes[cut].api.metric("rollcall_watchers").await.filter(|now| *now >= 2) };
        wait_until("both streams are back at the stale node", DEADLINE, watchers).await;
        let (until, mut looks) = (Instant::now() + OUTAGE, pace(LOOK_INTERVAL));
        while Instant::now() < until {
            looks.tick().await;
            for proxy in &proxies {
                assert_eq!(proxy.statistic("membership_total").await, Some(2), "{proxy}");
            }
        }
        testbed.heal().await;
        grow_to(3, &testbed.cluster.nodes[cut], &proxies).await;
    });
}

//! Measures how long a dead instance is still offered. In both systems, it dies right after a renewal of its lease.
//! That is the worst moment, and any other would let chance decide a third of the TTL. The time counts from that
//! renewal, because the kill follows it with a delay.

use std::time::{Duration, Instant};

use rollcall_comparison::etcd::messages::RangeRequest;
use rollcall_comparison::etcd::{EtcdCluster, EtcdError, range_of_prefix};
use rollcall_comparison::generator::{self, lasting_documents};
use rollcall_tests::{Api, Cluster, pace};
use serde_json::json;

use super::DEADLINE;
use super::service::Service;
use super::traffic::Callers;
use crate::cluster::BenchCluster;
use crate::measure::{Measured, ms, own_report};
use crate::plan::Scale;
use crate::store::Target;

/// The precision of the result. `wait_until` polls too rarely for it.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

const KEY: &str = "/registry/crashed/1";

pub(crate) async fn crash(cluster: &BenchCluster, scale: &Scale) -> Result<Measured, EtcdError> {
    match cluster {
        BenchCluster::Rollcall(cluster) => Ok(at_rollcall(cluster, scale).await),
        BenchCluster::Etcd(cluster) => at_etcd(cluster, scale.replica_ttl()).await,
        BenchCluster::ZooKeeper(_) | BenchCluster::Consul(_) => unreachable!("only etcd is compared in a crash"),
    }
}

async fn at_rollcall(cluster: &Cluster, scale: &Scale) -> Measured {
    let (service, ttl_ms) = (Service::new("crashed", cluster, scale), generator::ms(scale.replica_ttl()));
    let mut replicas = service.start().await;
    let victim = &mut replicas[0];
    // The callers start first, because their start would delay the kill. Their calls until the kill do not count.
    let callers = Callers::start(&service).await;
    let renewed = next_renewal(&cluster.nodes[cluster.leader().await].api, &victim.id, ttl_ms).await;
    let kill = async {
        victim.process.kill9();
        for node in &cluster.nodes {
            let is_gone = async || service.is_offered(&node.api, &victim.id).await == Some(false);
            poll("no node offers the killed replica", is_gone).await;
        }
        renewed.elapsed()
    };
    let (offered, calls) = callers.count_during(kill).await;
    let extra = json!({ "offered_ms": ms(offered), "ttl_ms": ttl_ms, "calls": calls });
    Measured {
        command: format!("suite: kill -9 of `{}` after a heartbeat", service.shown_command()),
        report: own_report("crash", Target::Rollcall, offered, extra),
    }
}

/// Waits until the node has applied another heartbeat of the instance. Returns when that renewed the lease.
async fn next_renewal(node: &Api, id: &str, ttl_ms: u64) -> Instant {
    let (mut least_ms, mut renewed) = (ttl_ms, Instant::now());
    poll("the replica renews its lease", async || {
        let asked = Instant::now();
        let instance = node.get(&format!("/api/services/{id}")).await.ok();
        assert_eq!(instance["lease"]["ttl_ms"], ttl_ms, "the TTL of a replica differs from that at etcd");
        let left_ms = instance["lease"]["expires_in_ms"].as_u64().expect("a lease says when it expires");
        renewed = asked - Duration::from_millis(ttl_ms.saturating_sub(left_ms));
        least_ms = least_ms.min(left_ms);
        // A heartbeat adds a third of the TTL, and a correction of the node's clock far less.
        left_ms > least_ms + ttl_ms / 6
    })
    .await;
    renewed
}

/// etcd learns of a death only by the missing renewals, so no process is needed.
async fn at_etcd(cluster: &EtcdCluster, ttl: Duration) -> Result<Measured, EtcdError> {
    let mut readers = Vec::new();
    for node in &cluster.nodes {
        readers.push(node.client().await?);
    }
    let mut holder = cluster.nodes[cluster.leader().await].client().await?;
    let lease = holder.grant(ttl.as_secs() as i64).await?;
    holder.put(KEY.into(), lasting_documents("crashed").render(0), lease).await?;
    // A node that does not have the key yet would seem to have removed it.
    for reader in &mut readers {
        reader.range(range_of_prefix(KEY)).await?;
    }
    let renewed = Instant::now();
    drop(holder.keep_alive(lease).await?);
    for reader in &mut readers {
        poll("no node of etcd has the key", async || {
            let local = RangeRequest { serializable: true, ..range_of_prefix(KEY) };
            reader.range(local).await.is_ok_and(|found| found.count == 0)
        })
        .await;
    }
    let offered = renewed.elapsed();
    let extra = json!({ "offered_ms": ms(offered), "ttl_ms": generator::ms(ttl) });
    Ok(Measured {
        command: format!("suite: a key on a lease of {} s, from its last renewal until it is gone", ttl.as_secs()),
        report: own_report("crash", Target::Etcd, offered, extra),
    })
}

async fn poll(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let (started, mut ticks) = (Instant::now(), pace(POLL_INTERVAL));
    while !condition().await {
        assert!(started.elapsed() < DEADLINE, "expected within {DEADLINE:?}: {what}");
        ticks.tick().await;
    }
}

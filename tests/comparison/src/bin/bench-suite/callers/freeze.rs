//! Freezes the leader by SIGSTOP, and measures how long the cluster acknowledges no write.
//!
//! The writer of `rollcall bench failover` has one write at a time. Here it would wait for its own timeout, at the
//! frozen node or at a follower that forwards to it, and so measure that timeout. These writes wait for no other.

use std::cell::Cell;
use std::time::{Duration, Instant};

use bytes::Bytes;
use reqwest::Method;
use rollcall_comparison::etcd::{EtcdClient, EtcdError};
use rollcall_comparison::generator::lasting_documents;
use rollcall_tests::{Api, wait_for, wait_until};
use serde_json::json;

use super::{DEADLINE, paced};
use crate::cluster::BenchCluster;
use crate::measure::{Measured, ms, own_report};
use crate::plan::Scale;

/// Two of three writes go to a node that runs, so the result is at most two intervals too long.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// That of the connections to etcd. It limits the open writes to 300.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// Writes at one node.
enum Writer {
    Rollcall(Api),
    Etcd(EtcdClient),
}

impl Writer {
    async fn for_each_node(cluster: &BenchCluster) -> Result<Vec<Self>, EtcdError> {
        let mut writers = Vec::new();
        match cluster {
            BenchCluster::Rollcall(cluster) => {
                writers.extend(cluster.nodes.iter().map(|node| Self::Rollcall(node.api.clone())));
            }
            BenchCluster::Etcd(cluster) => {
                for node in &cluster.nodes {
                    writers.push(Self::Etcd(EtcdClient::connect(&node.client_address(), WRITE_TIMEOUT).await?));
                }
            }
            BenchCluster::ZooKeeper(_) | BenchCluster::Consul(_) => unreachable!("only etcd is compared in a freeze"),
        }
        Ok(writers)
    }

    /// Returns whether the write was acknowledged.
    async fn write(&self, number: usize, document: Bytes) -> bool {
        match self {
            Self::Rollcall(api) => {
                let request = api.request(Method::POST, "/api/services/register").timeout(WRITE_TIMEOUT);
                let request = request.header("content-type", "application/json").body(document);
                api.send(request).await.is_ok_and(|answer| (200..300).contains(&answer.status))
            }
            Self::Etcd(client) => client.clone().put(format!("/freeze/{number}").into(), document, 0).await.is_ok(),
        }
    }
}

/// Afterwards, the frozen node runs again as a new process.
pub(crate) async fn freeze(cluster: &mut BenchCluster, scale: &Scale) -> Result<Measured, EtcdError> {
    let (writers, documents) = (&Writer::for_each_node(cluster).await?, &lasting_documents("freeze"));
    // When the newest of the acknowledged writes began.
    let newest = &Cell::new(None);
    let write = |number: usize| async move {
        let begun = Instant::now();
        writers[number % writers.len()].write(number, documents.render(number as u64)).await.then(|| {
            newest.set(newest.get().max(Some(begun)));
            Instant::now()
        })
    };
    let new_write = async |what: &str| {
        let now = Instant::now();
        wait_until(what, DEADLINE, || async { newest.get().filter(|begun| *begun > now) }).await;
    };
    let fault = async {
        new_write("a write is acknowledged before the freeze").await;
        wait_for(scale.before_kill).await;
        let pid = cluster.freeze_leader().await;
        let frozen = Instant::now();
        // A second election may follow the first, so the writes go on for the whole window.
        tokio::join!(new_write("a write is acknowledged after the freeze"), wait_for(scale.after_kill));
        new_write("a write is acknowledged at the end").await;
        let end = Instant::now();
        cluster.kill(pid);
        (pid, frozen, end)
    };
    let ((pid, frozen, end), writes) = paced::during(fault, WRITE_INTERVAL, write).await;
    cluster.restart_ended(pid).await;

    let acknowledged: Vec<Instant> = writes.iter().flatten().copied().filter(|at| *at <= end).collect();
    let extra = json!({
        "longest_gap_ms": longest_gap(&acknowledged, frozen).map(ms),
        "writes": writes.len(), "acknowledged": acknowledged.len(),
    });
    Ok(Measured {
        command: format!("suite: SIGSTOP to the leader, with a new write every {WRITE_INTERVAL:?}"),
        report: own_report("freeze", cluster.target(), end - frozen, extra),
    })
}

/// The longest time between two acknowledgements, of those that end after the freeze.
fn longest_gap(acknowledged: &[Instant], frozen: Instant) -> Option<Duration> {
    acknowledged.windows(2).filter(|pair| pair[1] > frozen).map(|pair| pair[1] - pair[0]).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_is_not_ended_by_a_response_that_was_under_way_at_the_freeze() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let acknowledged = [0, 5_000, 5_011, 6_211, 6_220].map(at);
        assert_eq!(longest_gap(&acknowledged, at(5_010)), Some(Duration::from_millis(1_200)));
        assert_eq!(longest_gap(&acknowledged, at(7_000)), None);
    }
}

//! Finds the ZooKeeper cluster under load, and connects to it.

use std::time::Duration;

use rollcall_bench::args::Sessions;
use rollcall_comparison::generator::Target;
use rollcall_comparison::zookeeper::{ZooKeeperClient, ZooKeeperError, status};

/// Asks every node for its version, and whether it is the leader.
pub(crate) async fn find(endpoints: Vec<String>, timeout: Duration) -> Result<Target, ZooKeeperError> {
    let (mut leader, mut version) = (None, String::new());
    for endpoint in &endpoints {
        let status = status(endpoint, timeout).await?;
        version = status.version;
        if status.is_leader {
            leader = Some(endpoint.clone());
        }
    }
    Ok(Target { endpoints, timeout, version, leader })
}

/// Begins all sessions.
pub(crate) async fn connect(target: &Target, sessions: &Sessions) -> Result<Vec<ZooKeeperClient>, ZooKeeperError> {
    let mut clients = Vec::new();
    for endpoint in target.endpoints_of(sessions) {
        clients.push(ZooKeeperClient::connect(endpoint, target.timeout).await?);
    }
    Ok(clients)
}

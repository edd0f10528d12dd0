//! Finds the etcd cluster under load, and connects to it.

use std::time::Duration;

use rollcall_bench::args::Sessions;
use rollcall_comparison::etcd::{EtcdClient, EtcdError};
use rollcall_comparison::generator::Target;

/// Asks every node for its version, and whether it is the leader.
pub(crate) async fn find(endpoints: Vec<String>, timeout: Duration) -> Result<Target, EtcdError> {
    let (mut leader, mut version) = (None, String::new());
    for endpoint in &endpoints {
        let status = EtcdClient::connect(endpoint, timeout).await?.status().await?;
        version = status.version;
        if status.leader == status.header.member_id {
            leader = Some(endpoint.clone());
        }
    }
    Ok(Target { endpoints, timeout, version, leader })
}

/// Opens a connection for each session.
pub(crate) async fn connect(target: &Target, sessions: &Sessions) -> Result<Vec<EtcdClient>, EtcdError> {
    let mut clients = Vec::new();
    for endpoint in target.endpoints_of(sessions) {
        clients.push(EtcdClient::connect(endpoint, target.timeout).await?);
    }
    Ok(clients)
}

//! The checks of this crate's parsers, and a node for them. For unit tests and `scripts/long/fuzz`.

use std::path::Path;
use std::time::Duration;

use rollcall_net::peer::PeerClient;
use rollcall_node::{Node, NodeConfig};
use rollcall_registry::{Command, Condition, FEATURE_LEVEL, HistoryLimits, TenantId};
use rollcall_replica::{Autopilot, Consistency, Options, Patience, Replica, StartMode};
use tokio::time::Instant;

pub use crate::http::grpc_fuzz as grpc;
pub use crate::protocols::consul::fuzz as consul_filter;
pub use crate::protocols::dns::fuzz as dns;

/// Founds a cluster of one node, with the instances that [`dns::seeds`] ask for. It opens no socket.
pub async fn start_node(directory: &Path) -> (Node, Replica) {
    let options = Options {
        data_dir: directory.join("node"),
        api_address: "127.0.0.1:1".to_owned(),
        peer_address: "127.0.0.1:2".to_owned(),
        start: StartMode::Bootstrap,
        learner: false,
        feature_level: FEATURE_LEVEL,
        name: None,
        join_token_required: false,
        autopilot: Autopilot::default(),
        heartbeat_interval_ms: 100,
        election_timeout_ms_min: 400,
        election_timeout_ms_max: 800,
        drain_ms: 0,
        snapshot_entries: 1_000,
        log_entries_kept: 1_000,
        history: HistoryLimits::default(),
        keys: crate::protocols::KEY_SOURCES,
        version: "test",
        trace: None,
    };
    let mut config = NodeConfig { data_dir: options.data_dir.clone(), ..NodeConfig::default() };
    config.checks.enabled = false;
    let replica = Replica::start(options, PeerClient::new(None, Patience::default())).await.expect("it starts");
    let (tenant, deadline) = (TenantId::parse("default").expect("a name"), Instant::now() + Duration::from_secs(120));
    for registration in dns::registrations() {
        let command = Command::register(tenant.clone(), registration.pack(), Condition::None);
        replica.submit(command, deadline).await.expect("it leads");
    }
    let latest = Consistency { linearizable: true, ..Consistency::default() };
    replica.barrier(latest, deadline).await.expect("it has caught up");
    let node = Node::new(config).expect("there are no keys to load");
    node.start(replica.clone(), None);
    (node, replica)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn dns_answers_are_valid_for_whole_and_truncated_queries() {
        let directory = tempfile::tempdir().unwrap();
        let (node, replica) = start_node(directory.path()).await;
        for query in dns::seeds() {
            assert!(dns::check(&node, &query).await > 0, "{}", query.escape_ascii());
            for end in 0..query.len() {
                dns::check(&node, &query[..end]).await;
            }
        }
        node.drain();
        node.end().await;
        replica.shutdown().await;
    }
}

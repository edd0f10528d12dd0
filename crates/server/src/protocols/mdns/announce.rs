//! Keeps the node announced while it serves clients.

use std::net::IpAddr;
use std::time::Duration;

use rollcall_mdns::{Announcement, MdnsError, NodeAddress};
use rollcall_names::Resolver;
use rollcall_net::address::split_address;
use rollcall_node::Node;
use rollcall_replica::NodeId;

/// How often the node checks whether its addresses have changed, and whether mDNS still works.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The announced name has this much of the cluster's id, because a name has at most 63 bytes.
const CLUSTER_PREFIX_LENGTH: usize = 8;

fn announced_name(node_id: NodeId, cluster_id: &str) -> String {
    let prefix: String = cluster_id.chars().take(CLUSTER_PREFIX_LENGTH).collect();
    format!("rollcall-{node_id}-{prefix}")
}

/// Whether this is the host name in the node's announcement, to which browsers of DNS-SD connect.
pub(super) fn is_announced_host(node: &Node, host: &str) -> bool {
    let Some((name, node_id)) = host.strip_suffix(".local").zip(node.id()) else { return false };
    node.member_lists().borrow().as_ref().is_some_and(|members| name == announced_name(node_id, &members.cluster))
}

/// Announces the node until it drains. Then new clients must go to other nodes.
pub(super) async fn run(node: Node, url: String) {
    let status = match node.status().await {
        Ok(status) => status,
        Err(error) => {
            return tracing::error!(%error, "the node is not announced, because it does not know its cluster");
        }
    };
    let (scheme, address) = url.split_once("://").expect("the node's URL has a scheme");
    let (host, port) = split_address(address).expect("the settings were checked");
    let mut announcer = Announcer {
        name: announced_name(status.node_id, &status.cluster_id),
        node: NodeAddress { cluster: status.cluster_id, host: host.to_owned(), port, is_secure: scheme == "https" },
        resolver: Resolver::default(),
        current: None,
        logged: None,
    };
    let keep_announced = async {
        loop {
            announcer.refresh().await;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };
    node.draining().run_until_cancelled(keep_announced).await;
    if let Some((announcement, _)) = announcer.current {
        announcement.withdraw().await;
    }
}

struct Announcer {
    name: String,
    node: NodeAddress,
    resolver: Resolver,
    /// The announcement, and the addresses of the advertised host.
    current: Option<(Announcement, Vec<IpAddr>)>,
    /// The announced addresses, or the error, of the last log line.
    logged: Option<Result<Vec<IpAddr>, String>>,
}

impl Announcer {
    /// Starts the announcement again if the advertised host has other addresses, or if mDNS stopped.
    async fn refresh(&mut self) {
        let announced = match self.resolver.lookup(&self.node.host).await {
            Ok(found) => {
                let mut addresses: Vec<_> = found.iter().map(|address| address.ip()).collect();
                addresses.sort();
                self.announce(addresses).await.map_err(|error| with_source(&error))
            }
            Err(error) => Err(format!("resolve the advertised host `{}`: {error}", self.node.host)),
        };
        if self.logged.as_ref() != Some(&announced) {
            match &announced {
                Ok(addresses) if addresses.is_empty() => {
                    let host = &self.node.host;
                    tracing::warn!(host, "not announced, because this machine has no address of the advertised host");
                }
                Ok(addresses) => tracing::info!(name = self.name, ?addresses, "announced on the local network"),
                Err(error) => tracing::warn!(error, "not announced on the local network; retrying"),
            }
            self.logged = Some(announced);
        }
    }

    /// Returns the addresses that are announced.
    async fn announce(&mut self, addresses: Vec<IpAddr>) -> Result<Vec<IpAddr>, MdnsError> {
        if let Some((announcement, known)) = self.current.take() {
            if known == addresses {
                let announced = announcement.check().await?;
                self.current = Some((announcement, known));
                return Ok(announced);
            }
            announcement.withdraw().await;
        }
        let announcement = Announcement::start(&self.name, &self.node, addresses.clone())?;
        let announced = announcement.check().await?;
        self.current = Some((announcement, addresses));
        Ok(announced)
    }
}

fn with_source(error: &MdnsError) -> String {
    let source = std::error::Error::source(error).map(|source| format!(": {source}"));
    format!("{error}{}", source.unwrap_or_default())
}

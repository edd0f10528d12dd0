//! Searches that end by themselves.

use std::collections::BTreeSet;
use std::time::Duration;

use mdns_sd::ServiceEvent;
use tokio::time::{Instant, timeout_at};

use crate::browser::{Browser, Event};
use crate::daemon::{Daemon, MdnsError};
use crate::node::{FoundNode, node_type};
use crate::service_type::ServiceType;

/// After the first node has answered, others get this long. Hosts wait up to 120 ms before they answer.
const GATHER_TIME: Duration = Duration::from_millis(250);

/// A host sends a record at most once a second (RFC 6762, section 6), so it may ignore the first query. The second
/// query follows a second later. By this time, each host has answered one of them, or a query of someone else.
const TWO_QUERIES_TIME: Duration = Duration::from_millis(1_400);

/// More nodes than a client needs.
const NODES_MAX: usize = 64;

/// Under this name, hosts answer with the types of their services.
const ALL_TYPES: &str = "_services._dns-sd._udp.local.";

/// Which nodes a search waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitFor {
    /// The first wanted node, and those that answer shortly after it.
    FirstNode,
    /// Also the nodes that answer only the second query, if the time limit allows.
    AllNodes,
}

impl WaitFor {
    fn time_min(self, time_limit: Duration) -> Duration {
        match self {
            Self::FirstNode => Duration::ZERO,
            // The caller needs the rest of its time to talk to a node.
            Self::AllNodes => TWO_QUERIES_TIME.min(time_limit / 4 * 3),
        }
    }
}

/// Searches for nodes until one that is wanted has answered and `wait_for` is met, for at most `time_limit`. Returns
/// all nodes that answered.
///
/// # Errors
/// If mDNS cannot start on this machine.
pub async fn find_nodes(
    time_limit: Duration,
    wait_for: WaitFor,
    is_wanted: impl Fn(&FoundNode) -> bool,
) -> Result<Vec<FoundNode>, MdnsError> {
    let mut browser = Browser::start([node_type()])?;
    let started = Instant::now();
    let (earliest_end, mut deadline) = (started + wait_for.time_min(time_limit), started + time_limit);
    let mut found: Vec<FoundNode> = Vec::new();
    while found.len() < NODES_MAX
        && let Ok(event) = timeout_at(deadline, browser.next()).await
    {
        let Event::Found(service) = event? else { continue };
        let Some(node) = FoundNode::from_service(*service) else { continue };
        if is_wanted(&node) {
            deadline = deadline.min(earliest_end.max(Instant::now() + GATHER_TIME));
        }
        // A later answer has more of the host's addresses.
        found.retain(|known| known.node != node.node);
        found.push(node);
    }
    Ok(found)
}

/// Returns the types of all services that hosts announce within `time_limit`.
///
/// # Errors
/// If mDNS cannot start on this machine.
pub async fn find_types(time_limit: Duration) -> Result<BTreeSet<ServiceType>, MdnsError> {
    let daemon = Daemon::start()?;
    let (events, deadline) = (daemon.0.browse(ALL_TYPES)?, Instant::now() + time_limit);
    let mut found = BTreeSet::new();
    while let Ok(event) = timeout_at(deadline, events.recv_async()).await {
        if let ServiceEvent::ServiceFound(_, name) = event.map_err(|_| MdnsError::Stopped)? {
            // What has no valid name cannot be browsed.
            found.extend(name.parse::<ServiceType>());
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_for_all_nodes_leaves_a_part_of_a_short_time_limit() {
        let time_min = |limit_ms| WaitFor::AllNodes.time_min(Duration::from_millis(limit_ms));
        assert_eq!(time_min(2_000), TWO_QUERIES_TIME);
        assert_eq!(time_min(1_000), Duration::from_millis(750));
    }
}

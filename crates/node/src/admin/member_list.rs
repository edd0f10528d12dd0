//! Publishes the members' client addresses, so that clients can go on when their node is gone (P20).

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_api::{MemberList, build};
use rollcall_replica::{ClusterId, NodeId, Replica};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::node::Node;

/// How many digits of the cluster's id clients see. They distinguish clusters. The peer port expects the whole id, so
/// clients without a token must not learn it.
const CLUSTER_DIGITS: usize = 8;

/// Raft's own notices come with every log entry, so looking is cheaper than waiting for them.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// The list is sent as a header, and by default nginx refuses a response with more than 4 KiB of these.
const ADDRESS_BYTES_MAX: usize = 2_048;

/// In this time, an agent with the default TTL sends a heartbeat, and can repeat it.
const LEARNING_TIME: Duration = Duration::from_secs(15);

/// The name by which clients know a cluster.
pub fn short_cluster_id(cluster: ClusterId) -> String {
    cluster.to_string().chars().take(CLUSTER_DIGITS).collect()
}

#[derive(Default)]
pub(crate) struct MemberLists {
    current: watch::Sender<Option<MemberList>>,
    /// From when on agents probably know each member.
    known_from: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Node {
    /// Never returns. Publishes only committed memberships, because the index of any other may be used again.
    pub(crate) async fn publish_members(self, replica: Replica) {
        let (lists, mut published) = (self.own_member_lists(), None);
        loop {
            if let Some((index, addresses)) = replica.client_addresses_after(published) {
                let (cluster, addresses) = (short_cluster_id(replica.cluster_id()), fitting(addresses));
                lists.current.send_replace(Some(build!(MemberList { cluster, index, addresses })));
                lists.note_members(&replica);
                published = Some(index);
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    /// The members' client addresses, and their changes. None until this node knows a committed membership.
    pub fn member_lists(&self) -> watch::Receiver<Option<MemberList>> {
        self.own_member_lists().current.subscribe()
    }

    /// Waits until agents probably know another member. Until then, a removed node is the only one that can tell them.
    pub async fn wait_until_successors_are_known(&self) {
        let Ok(running) = self.try_running() else { return };
        let known_from = self.own_member_lists().note_members(&running.replica);
        if let Some(known_from) = known_from.filter(|from| *from > Instant::now()) {
            tracing::info!("all other members are new, so this node tells clients their addresses before it ends");
            tokio::time::sleep_until(known_from).await;
        }
    }
}

impl MemberLists {
    /// Returns from when on agents probably know one of the other members.
    fn note_members(&self, replica: &Replica) -> Option<Instant> {
        let (members, has_agents) = (replica.client_addresses(), replica.registry().read(|state| !state.is_empty()));
        let mut known = self.known_from.lock();
        let new = Instant::now() + if has_agents && !known.is_empty() { LEARNING_TIME } else { Duration::ZERO };
        *known = members.into_iter().map(|(id, _)| (id, known.get(&id).copied().unwrap_or(new))).collect();
        known.iter().filter(|(id, _)| **id != replica.node_id()).map(|(_, from)| *from).min()
    }
}

/// The first addresses, as far as a header can carry them.
fn fitting(addresses: Vec<String>) -> Vec<String> {
    let mut bytes = 0;
    let fits = |address: &String| {
        bytes += address.len() + r#""","#.len();
        bytes <= ADDRESS_BYTES_MAX
    };
    let is_visible = |address: &String| address.bytes().all(|byte| byte.is_ascii_graphic());
    addresses.into_iter().filter(is_visible).take_while(fits).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_of_a_large_cluster_fits_into_a_header() {
        let all: Vec<_> = (0..100).map(|number| format!("rollcall-{number:02}.rollcall.default.svc:7900")).collect();
        assert_eq!(fitting(all.clone()), all[..51]);
        assert_eq!(fitting(vec!["bücher:7900".to_owned(), "[::1]:7900".to_owned()]), ["[::1]:7900"]);
    }
}

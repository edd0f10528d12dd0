//! Publishes the members' client addresses, so that clients can go on when their node is gone (P20).

use std::time::Duration;

use rollcall_api::{MemberList, build};
use rollcall_replica::{ClusterId, Replica};
use tokio::sync::watch;

/// How many digits of the cluster's id clients see. They distinguish clusters. The peer port expects the whole id, so
/// clients without a token must not learn it.
const CLUSTER_DIGITS: usize = 8;

/// Raft's own notices come with every log entry, so looking is cheaper than waiting for them.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// The list is sent as a header, and by default nginx refuses a response with more than 4 KiB of these.
const ADDRESS_BYTES_MAX: usize = 2_048;

/// The name by which clients know a cluster.
pub fn short_cluster_id(cluster: ClusterId) -> String {
    cluster.to_string().chars().take(CLUSTER_DIGITS).collect()
}

/// Never returns. Publishes only committed memberships, because the index of any other may be used again.
pub(crate) async fn publish(replica: Replica, lists: watch::Sender<Option<MemberList>>) {
    let mut published = None;
    loop {
        if let Some((index, addresses)) = replica.client_addresses_after(published) {
            let (cluster, addresses) = (short_cluster_id(replica.cluster_id()), fitting(addresses));
            lists.send_replace(Some(build!(MemberList { cluster, index, addresses })));
            published = Some(index);
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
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

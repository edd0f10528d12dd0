//! Logs when the disk of the log hangs. The replica cannot, because that disk may block its thread.

use std::time::Duration;

use rollcall_net::Warning;
use rollcall_replica::Replica;

const INTERVAL: Duration = Duration::from_millis(500);

pub(crate) fn warning(replica: &Replica) -> Option<Warning> {
    replica.hanging_disk().map(|hang| Warning { name: "disk_hangs", detail: hang.to_string() })
}

/// Never returns.
pub(crate) async fn log(replica: Replica) {
    let mut did_hang = false;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let hang = replica.hanging_disk();
        match (&hang, did_hang) {
            (Some(hang), false) => {
                tracing::error!(node = replica.node_id(), "this node counts towards no quorum, because {hang}");
            }
            (None, true) => tracing::info!(node = replica.node_id(), "the disk has finished the flush that hung"),
            _ => {}
        }
        did_hang = hang.is_some();
    }
}

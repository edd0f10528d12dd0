//! Tells the operator when the disk of the log or the writer of the audit log hangs. The replica cannot, because that
//! disk may block its thread.

use std::time::Duration;

use rollcall_net::Warning;
use rollcall_replica::Replica;

use crate::write::audit::backlog;

const INTERVAL: Duration = Duration::from_millis(500);

/// Most changes fail after such a wait.
const AUDIT_WAIT_MAX: Duration = Duration::from_secs(3);

pub(crate) fn of_disk(replica: &Replica) -> Option<Warning> {
    replica.hanging_disk().map(|hang| Warning { name: "disk_hangs", detail: hang.to_string() })
}

pub(crate) fn of_audit_log() -> Option<Warning> {
    let waited = Some(backlog::waited()).filter(|waited| *waited >= AUDIT_WAIT_MAX)?;
    let detail = format!("its audit log has taken no line for {} s, so changes at this node fail", waited.as_secs());
    Some(Warning { name: "audit_hangs", detail })
}

/// Never returns.
pub(crate) async fn log(replica: Replica) {
    let node = replica.node_id();
    let mut logged: [Option<&str>; 2] = [None; 2];
    loop {
        tokio::time::sleep(INTERVAL).await;
        for (hang, logged) in [of_disk(&replica), of_audit_log()].into_iter().zip(&mut logged) {
            match (&hang, *logged) {
                (Some(Warning { name, detail }), None) => tracing::error!(node, check = name, "{detail}"),
                (None, Some(name)) => tracing::info!(node, check = name, "what hung works again"),
                _ => {}
            }
            *logged = hang.map(|hang| hang.name);
        }
    }
}

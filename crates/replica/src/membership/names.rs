//! A member has its name recorded in the membership, so that operators can use the name while the member is down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use rollcall_registry::NODE_ADDRESS_BYTES_MAX;
use rollcall_storage::{Member, NodeId};
use tokio::time::Instant;

use crate::core::Core;
use crate::membership::operation::{Objection, OperateError, Operation, OperationOptions, refused};
use crate::membership::{migration, operate};
use crate::replica::Replica;

/// Short, so that a new node has its name when it gets its vote.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

const RETRY_PAUSE: Duration = Duration::from_millis(500);

impl Replica {
    /// The members, as far as this node knows them.
    pub fn members(&self) -> BTreeMap<NodeId, Member> {
        operate::nodes(&self.core.metrics())
    }
}

/// Runs until the committed membership has this member's name.
pub(crate) async fn drive(core: Arc<Core>) {
    tokio::select! {
        biased;
        () = core.stop.cancelled() => {}
        () = report(&core) => {}
    }
}

async fn report(core: &Core) {
    let (node_id, name) = (core.node_id, &core.options.name);
    loop {
        let membership = core.metrics().committed_membership_config.clone();
        // An old membership proves nothing.
        match membership.membership().get_node(&node_id).filter(|_| core.staleness().is_some()) {
            Some(known) if known.name == *name => return,
            Some(_) if !migration::is_pending(core) => {
                let (rename, deadline) =
                    (Operation::Rename { node_id, name: name.clone() }, operate::change_deadline(core));
                if let Err(error) = operate::request(core, rename, OperationOptions::default(), deadline).await {
                    tracing::debug!(%error, "the name of this node is not recorded yet");
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            _ => tokio::time::sleep(CHECK_INTERVAL).await,
        }
    }
}

/// Runs on the leader. The caller must hold the membership lock.
pub(crate) async fn record(
    core: &Core,
    node_id: NodeId,
    name: Option<&str>,
    dry_run: bool,
    deadline: Instant,
) -> Result<(), OperateError> {
    let known = operate::nodes(&core.metrics()).remove(&node_id).ok_or(OperateError::NoSuchNode { node_id })?;
    if name.is_some_and(|name| name.len() > NODE_ADDRESS_BYTES_MAX || name.contains(char::is_control)) {
        return Err(refused(Objection::ForeignNode, "the name is too long, or has a control character"));
    }
    if dry_run || known.name.as_deref() == name {
        return Ok(());
    }
    let member = Member { name: name.map(str::to_owned), ..known };
    operate::commit(core, ChangeMembers::SetNodes(BTreeMap::from([(node_id, member)])), true, deadline).await
}

//! Raises a cluster to the feature level of the previous release, which is the lowest at which this program takes writes.
//!
//! A directory does not know which of its last entries were committed, so no node can convert its data alone. Instead,
//! each node replays its log as always, and then asks the leader to finish the earlier upgrade. Until that is committed,
//! the node is not ready, and as a leader it proposes no command of a client and expires no lease.
//!
//! A program from before the previous release could not read what this one writes. So a node that finds such a program
//! in its cluster ends before the level rises, and the operator can still go back.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::Membership;
use parking_lot::Mutex;
use rollcall_storage::{ClusterId, Member, NodeId, lowest_feature_level};
use tokio::sync::SetOnce;

use crate::core::Core;
use crate::failure::OlderNode;
use crate::membership::operation::{Objection, OperateError, Operation, OperationOptions};
use crate::membership::upgrade::cluster_feature_level;
use crate::membership::{admission, operate};
use crate::options::Options;
use crate::peer::network::AnyTransport;
use crate::replica::Check;

/// Short, because the node takes no writes meanwhile.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct Migration {
    /// Why the leader last refused to raise the level.
    refusal: Mutex<Option<String>>,
    /// Set when this node must end.
    pub older_node: SetOnce<OlderNode>,
}

/// Whether the cluster is still below the lowest level at which this program takes writes.
pub(crate) fn is_pending(core: &Core) -> bool {
    cluster_feature_level(core) < core.options.feature_level_min()
}

/// The condition for readiness that fails while the level has not risen.
pub(crate) fn failed_check(core: &Core) -> Option<Check> {
    is_pending(core).then(|| {
        let needed = core.options.feature_level_min();
        let refusal = core.migration.refusal.lock().clone();
        let obstacle = refusal.unwrap_or_else(|| "a leader must raise it".to_owned());
        Check { name: "feature_level", ok: false, detail: format!("this node needs level {needed}; {obstacle}") }
    })
}

/// Fails if a node at one of these peer addresses runs a program from before the previous release. With a
/// `cluster`, only its members count, because a node of another cluster may have taken over an address.
pub(crate) async fn check_programs(
    transport: &dyn AnyTransport,
    options: &Options,
    cluster: Option<ClusterId>,
    addresses: &[String],
) -> Result<(), OlderNode> {
    let asked = addresses.iter().map(|address| admission::ask_identity(transport, options.patience(), address));
    let needed = options.feature_level_min();
    for (address, answer) in addresses.iter().zip(join_all(asked).await) {
        if let Ok(node) = answer
            && node.feature_level < needed
            && (cluster.is_none() || node.identity.map(|(its_cluster, _)| its_cluster) == cluster)
        {
            return Err(OlderNode { address: address.clone(), level: node.feature_level, needed });
        }
    }
    Ok(())
}

/// Checks the programs of the members, if the level must still rise. Afterwards an older node that returns must not end
/// the others. That node learns from the leader that it is too old.
pub(crate) async fn check_members(
    transport: &dyn AnyTransport,
    options: &Options,
    cluster: ClusterId,
    own_id: NodeId,
    members: &Membership<NodeId, Member>,
) -> Result<(), OlderNode> {
    if !is_below_minimum(options, members) {
        return Ok(());
    }
    let others = members.nodes().filter(|(id, _)| **id != own_id);
    let addresses: Vec<String> = others.map(|(_, member)| member.peer_address.clone()).collect();
    check_programs(transport, options, Some(cluster), &addresses).await
}

fn is_below_minimum(options: &Options, members: &Membership<NodeId, Member>) -> bool {
    lowest_feature_level(members).is_some_and(|level| level < options.feature_level_min())
}

/// Runs until this node knows that the cluster has the level, or finds an older node.
pub(crate) async fn drive(core: Arc<Core>) {
    let migrating = async {
        // A new node learns the cluster's level only while it catches up.
        while core.staleness().is_none() || is_pending(&core) {
            if let Err(older_node) = try_to_raise(&core).await {
                core.migration.older_node.set(older_node).expect("only this task sets it");
                return;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };
    core.stop.run_until_cancelled(migrating).await;
}

async fn try_to_raise(core: &Core) -> Result<(), OlderNode> {
    let metrics = core.metrics();
    let latest = metrics.membership_config.membership();
    check_members(core.network.transport(), &core.options, core.cluster, core.node_id, latest).await?;
    let committed = &metrics.committed_membership_config;
    if !is_below_minimum(&core.options, committed.membership()) {
        return Ok(());
    }
    // If the level has risen meanwhile, the same request would finish the next upgrade, which only an operator may do.
    let membership_index = committed.log_id().as_ref().map_or(0, |log_id| log_id.index);
    let options = OperationOptions { if_membership: Some(membership_index), ..OperationOptions::default() };
    let answer = operate::request(core, Operation::FinishUpgrade, options, operate::change_deadline(core)).await;
    if let Err(OperateError::Refused { objection, reason }) = answer
        && objection != Objection::MembershipChanged
        && core.migration.refusal.lock().replace(reason.clone()).as_ref() != Some(&reason)
    {
        tracing::warn!(reason, "this node takes no writes until the cluster has finished its earlier upgrade");
    }
    Ok(())
}

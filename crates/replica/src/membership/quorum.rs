//! Checks whether enough voters answer to commit a change.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use rollcall_storage::{Member, NodeId};
use tokio::time::Instant;

use crate::core::{Core, Metrics};
use crate::leader::hanging_disk;
use crate::membership::operate::nodes;
use crate::membership::{ask_info, info_timeout};

pub(crate) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The members that answer now, and whose disks do not hang. Leaves half of the time until `deadline` for the operation
/// itself.
pub(crate) async fn answering(core: &Core, deadline: Instant) -> BTreeSet<NodeId> {
    let timeout = info_timeout(core).min(deadline.saturating_duration_since(Instant::now()) / 2);
    let asked = nodes(&core.metrics()).into_iter().map(|(id, member)| async move {
        let member = Member { peer_address: core.network.address_of(id, &member.peer_address), ..member };
        let answers = match id == core.node_id {
            true => hanging_disk::find(core).is_none(),
            false => ask_info(core, id, &member, timeout).await.is_some(),
        };
        answers.then_some(id)
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Why these voters cannot reach a majority. None if enough of them answer.
pub(crate) fn shortage(voters: &BTreeSet<NodeId>, answering: &BTreeSet<NodeId>) -> Option<String> {
    let silent: Vec<String> = voters.difference(answering).map(NodeId::to_string).collect();
    let (all, needed) = (voters.len(), majority(voters.len()));
    let reachable = all - silent.len();
    let silent = silent.join(", ");
    (reachable < needed)
        .then(|| format!("too few voters answer, {reachable} of {all} where {needed} are needed (silent: {silent})"))
}

/// The same for all voters that must agree now. During a change of voters, both the old set and the new one must.
pub(crate) fn shortage_of_any(metrics: &Metrics, answering: &BTreeSet<NodeId>) -> Option<String> {
    let sets = metrics.membership_config.membership().get_joint_config();
    sets.iter().find_map(|voters| shortage(voters, answering))
}

//! Describes a change of the membership for the log.

use std::collections::{BTreeMap, BTreeSet};

use openraft::ChangeMembers;
use rollcall_storage::{Member, NodeId};

/// `members` are those before the change.
pub(crate) fn describe(change: &ChangeMembers<NodeId, Member>, members: &BTreeMap<NodeId, Member>) -> String {
    let known = |ids: &BTreeSet<NodeId>| list(ids.iter().map(|id| node(*id, members.get(id))));
    let given = |nodes: &BTreeMap<NodeId, Member>| list(nodes.iter().map(|(id, member)| node(*id, Some(member))));
    match change {
        ChangeMembers::AddVoterIds(ids) if ids.is_empty() => "complete the change of voters".to_owned(),
        ChangeMembers::AddVoterIds(ids) => format!("give a vote to {}", known(ids)),
        ChangeMembers::AddVoters(nodes) => format!("add {} with a vote", given(nodes)),
        ChangeMembers::RemoveVoters(ids) => format!("remove {} from the voters", known(ids)),
        ChangeMembers::ReplaceAllVoters(ids) => format!("make {} the voters", known(ids)),
        ChangeMembers::AddNodes(nodes) => format!("add {} as a learner", given(nodes)),
        ChangeMembers::SetNodes(nodes) => format!("update {}", given(nodes)),
        ChangeMembers::RemoveNodes(ids) => format!("remove {}", known(ids)),
        ChangeMembers::ReplaceAllNodes(nodes) => format!("make {} the members", given(nodes)),
        ChangeMembers::Batch(changes) => list(changes.iter().map(|change| describe(change, members))),
    }
}

fn node(id: NodeId, member: Option<&Member>) -> String {
    match member {
        Some(Member { name: Some(name), peer_address, .. }) => format!("node {id} ({name} at {peer_address})"),
        Some(Member { peer_address, .. }) => format!("node {id} ({peer_address})"),
        None => format!("node {id}"),
    }
}

fn list(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(" and ")
}

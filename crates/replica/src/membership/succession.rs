//! Says when a successor has taken its predecessor's vote.
//!
//! Until then the cluster has one voter less than it counts. Drains and rolling restarts go by readiness, so they would
//! take the next node and with it the quorum.

use openraft::Membership;
use rollcall_storage::{Member, NodeId};

/// What the node `id` still waits for in this committed membership, if anything.
pub(crate) fn unfinished(membership: &Membership<NodeId, Member>, id: NodeId) -> Option<String> {
    let Some(own) = membership.get_node(&id) else { return Some("this node is not among the members".to_owned()) };
    let sets = membership.get_joint_config();
    let (before, after) = (sets.first()?, sets.last()?);
    let awaits_vote = !own.learner && !before.contains(&id);
    let predecessor = match own.replaces {
        // An operator may have removed it meanwhile.
        Some(gone) if membership.get_node(&gone).is_none() => awaits_vote.then_some(gone),
        Some(gone) => before.contains(&gone).then_some(gone),
        // The first step of the exchange has cleared `replaces`, and the old voters must still agree.
        None => before.difference(after).next().copied().filter(|_| awaits_vote && after.contains(&id)),
    }?;
    Some(format!("this node has not taken the vote of node {predecessor} yet"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn waits(sets: &[&[NodeId]], replaces: Option<NodeId>) -> bool {
        let mut members: BTreeMap<_, _> = (1..=3).map(|id| (id, Member::default())).collect();
        members.insert(4, Member { replaces, ..Member::default() });
        let sets = sets.iter().map(|set| set.iter().copied().collect()).collect();
        let membership = Membership::new(sets, members).unwrap();
        assert_eq!(unfinished(&membership, 1), None);
        unfinished(&membership, 4).is_some()
    }

    #[test]
    fn successor_waits_for_both_steps_of_the_exchange() {
        assert!(waits(&[&[1, 2, 3]], Some(3)));
        assert!(waits(&[&[1, 2, 3], &[1, 2, 4]], None));
        assert!(!waits(&[&[1, 2, 4]], None));
        // Its predecessor was removed.
        assert!(waits(&[&[1, 2]], Some(9)));
        assert!(!waits(&[&[1, 2, 4]], Some(9)));
    }

    #[test]
    fn node_that_replaces_no_voter_does_not_wait() {
        assert!(!waits(&[&[1, 2, 3]], None));
        assert!(!waits(&[&[1, 2, 3], &[1, 2, 3, 4]], None));
        assert!(!waits(&[&[1, 2, 3], &[1, 2]], None));
        assert!(!waits(&[&[1, 2]], Some(3)));
    }
}

//! Decides when the next backup is due, and which node makes it.

use std::cmp::Reverse;
use std::time::Duration;

use rollcall_replica::{BackupDuty, NodeId};

/// A member that may make the next backup.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) node_id: NodeId,
    pub(super) duty: BackupDuty,
    pub(super) leads: bool,
}

/// `age` is that of the last backup. None if no member knows of one.
pub(super) fn is_due(age: Option<Duration>, interval: Duration) -> bool {
    age.is_none_or(|age| age >= interval)
}

/// Chooses the node that makes the next backup. None if no node can. All nodes choose the same one if they reach the
/// same members.
///
/// A backup takes processor time, memory and the disk, and the leader needs these most. So a follower makes it. Among
/// the followers it is the one with the lowest number, so that consecutive backups usually lie in one directory.
pub(super) fn chosen(candidates: &[Candidate]) -> Option<NodeId> {
    let able = candidates.iter().filter(|candidate| candidate.duty > BackupDuty::Unable);
    let best = able.max_by_key(|candidate| (candidate.duty, !candidate.leads, Reverse(candidate.node_id)));
    best.map(|candidate| candidate.node_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_is_due_once_in_each_interval() {
        let interval = Duration::from_secs(60);
        let due = |age_s| is_due(Some(Duration::from_secs(age_s)), interval);
        assert_eq!((is_due(None, interval), due(0), due(59), due(60)), (true, false, false, true));
    }

    #[test]
    fn followers_go_first_and_others_step_in() {
        let choose = |duties: [BackupDuty; 3]| {
            let mut candidates: Vec<_> =
                (1..).zip(duties).map(|(node_id, duty)| Candidate { node_id, duty, leads: node_id == 1 }).collect();
            let chosen = chosen(&candidates);
            candidates.reverse();
            assert_eq!(super::chosen(&candidates), chosen, "the order of the candidates does not matter");
            chosen
        };
        let (unable, spare, able, working) =
            (BackupDuty::Unable, BackupDuty::Spare, BackupDuty::Able, BackupDuty::Working);
        assert_eq!(choose([able, able, able]), Some(2));
        assert_eq!(choose([able, unable, able]), Some(3));
        assert_eq!(choose([able, unable, spare]), Some(1));
        assert_eq!(choose([unable, unable, spare]), Some(3));
        assert_eq!(choose([working, able, able]), Some(1), "a new leader completes its backup");
        assert_eq!(choose([unable; 3]), None);
    }
}

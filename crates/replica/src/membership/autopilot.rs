//! Changes that the leader makes to the membership by itself. It removes members that were unreachable for too long,
//! and promotes only learners that have kept up for a while.
//!
//! Each new leader starts its observations again, and so does a leader that regains its quorum, because it was cut off
//! itself. Before a removal, the leader asks the member once more. It removes one member at a time, by the same
//! function as an operator ([`operate::run`]), which checks the remaining voters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_storage::NodeId;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::core::{Core, LeaderId, Metrics};
use crate::membership::LAG_ENTRIES_MAX;
use crate::membership::operate;
use crate::membership::operation::{Operation, OperationOptions};
use crate::membership::quorum::{answering, majority};

/// The pause after a removal that was refused or has an unknown outcome.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

/// The policy. It should be the same on all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Autopilot {
    /// Remove a member after it was unreachable for this long. None: never.
    pub removal: Option<Duration>,
    /// Never leave fewer voters than this.
    pub voters_min: usize,
    /// How long a learner must have kept up before it gets a vote.
    pub learner_stable: Duration,
}

/// Why a member stays although it was unreachable for too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeptBecause {
    VotersMin,
    /// Too few of the remaining voters answer.
    QuorumAtRisk,
    BeingReplaced,
}

/// A member that does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutopilotFinding {
    pub node_id: NodeId,
    pub silent_ms: u64,
    /// None if it will not be removed.
    pub removal_in_ms: Option<u64>,
    /// Set once the member is due for removal but stays.
    pub kept_because: Option<KeptBecause>,
}

/// The leader's report on the policy and on silent members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutopilotReport {
    /// None if the leader removes no members.
    pub removal_ms: Option<u64>,
    pub voters_min: u64,
    pub learner_stable_ms: u64,
    pub findings: Vec<AutopilotFinding>,
    /// The last member that this process removed.
    pub last_removed: Option<NodeId>,
}

#[derive(Clone, Copy, Debug)]
struct Peer {
    id: NodeId,
    voter: bool,
    answers: bool,
    caught_up: bool,
    being_replaced: bool,
}

#[derive(Clone, Copy, Debug)]
struct LastSeen {
    answered_at: Instant,
    /// None while it lags or does not answer.
    kept_up_since: Option<Instant>,
}

/// What this leader has observed of the other members since it leads with a quorum.
#[derive(Debug, Default)]
pub(crate) struct PeerHistory {
    leadership: Option<LeaderId>,
    /// Whether too few voters answered at the last observation.
    cut_off: bool,
    seen: BTreeMap<NodeId, LastSeen>,
    paused_until: Option<Instant>,
    last_removed: Option<NodeId>,
}

impl PeerHistory {
    fn note(&mut self, leadership: LeaderId, at: Instant, peers: &[Peer]) {
        let (voters, answering) = count_voters(peers);
        let was_cut_off = std::mem::replace(&mut self.cut_off, answering < majority(voters));
        if self.leadership != Some(leadership) || (was_cut_off && !self.cut_off) {
            self.leadership = Some(leadership);
            self.seen.clear();
        }
        self.seen.retain(|id, _| peers.iter().any(|peer| peer.id == *id));
        for peer in peers {
            let seen = self.seen.entry(peer.id).or_insert(LastSeen { answered_at: at, kept_up_since: None });
            if peer.answers {
                seen.answered_at = at;
            }
            let keeps_up = peer.answers && peer.caught_up;
            seen.kept_up_since = keeps_up.then(|| seen.kept_up_since.unwrap_or(at));
        }
    }

    fn silence(&self, id: NodeId, at: Instant) -> Duration {
        self.seen.get(&id).map_or(Duration::ZERO, |seen| at.saturating_duration_since(seen.answered_at))
    }

    fn is_stable(&self, id: NodeId, at: Instant, wanted: Duration) -> bool {
        let since = self.seen.get(&id).and_then(|seen| seen.kept_up_since);
        since.is_some_and(|since| at.saturating_duration_since(since) >= wanted)
    }

    /// The members that do not answer, with the longest silence first.
    fn findings(&self, options: Autopilot, at: Instant, peers: &[Peer]) -> Vec<AutopilotFinding> {
        let (voters, answering) = count_voters(peers);
        let silent = peers.iter().filter(|peer| !peer.answers);
        let mut findings: Vec<AutopilotFinding> = silent
            .map(|peer| {
                let silence = self.silence(peer.id, at);
                let kept_because = if peer.being_replaced {
                    Some(KeptBecause::BeingReplaced)
                } else if peer.voter && voters - 1 < options.voters_min {
                    Some(KeptBecause::VotersMin)
                } else if peer.voter && answering < majority(voters - 1) {
                    Some(KeptBecause::QuorumAtRisk)
                } else {
                    None
                };
                let left = options.removal.map(|removal| ms(removal.saturating_sub(silence)));
                AutopilotFinding {
                    node_id: peer.id,
                    silent_ms: ms(silence),
                    removal_in_ms: left.filter(|_| kept_because.is_none()),
                    kept_because: kept_because.filter(|_| left == Some(0)),
                }
            })
            .collect();
        findings.sort_by_key(|finding| (std::cmp::Reverse(finding.silent_ms), finding.node_id));
        findings
    }
}

/// The number of voters, and how many of them answer, including the leader.
fn count_voters(peers: &[Peer]) -> (usize, usize) {
    let voters = || peers.iter().filter(|peer| peer.voter);
    (1 + voters().count(), 1 + voters().filter(|peer| peer.answers).count())
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn peers(core: &Core, metrics: &Metrics) -> Vec<Peer> {
    let membership = metrics.membership_config.membership();
    let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
    let replaced: BTreeSet<NodeId> = membership.nodes().filter_map(|(_, member)| member.replaces).collect();
    let period = Duration::from_millis(core.options.election_timeout_ms_max);
    let others = membership.nodes().map(|(id, _)| *id).filter(|id| *id != core.node_id);
    others
        .map(|id| Peer {
            id,
            voter: voters.contains(&id),
            answers: core.answered_within(id, period),
            caught_up: operate::lag(metrics, id).is_some_and(|lag| lag <= LAG_ENTRIES_MAX),
            being_replaced: replaced.contains(&id),
        })
        .collect()
}

/// Updates the observations if this node leads.
pub(crate) fn observe_peers(core: &Core) {
    let Some(time) = core.leader_time() else { return };
    let peers = peers(core, &core.metrics());
    core.autopilot.lock().note(time.leader, Instant::now(), &peers);
}

pub(crate) fn is_stable(core: &Core, learner: NodeId) -> bool {
    let wanted = core.options.autopilot.learner_stable;
    wanted.is_zero() || core.autopilot.lock().is_stable(learner, Instant::now(), wanted)
}

/// Removes at most one member that was unreachable for too long.
pub(crate) async fn remove_unreachable(core: &Core) {
    let autopilot = core.options.autopilot;
    let Some(time) = core.leader_time().filter(|_| autopilot.removal.is_some()) else { return };
    let metrics = core.metrics();
    if !operate::is_settled(&metrics) {
        return;
    }
    let due: Vec<AutopilotFinding> = {
        let (history, at) = (core.autopilot.lock(), Instant::now());
        let is_paused = history.paused_until.is_some_and(|until| at < until);
        if history.leadership != Some(time.leader) || history.cut_off || is_paused {
            return;
        }
        let findings = history.findings(autopilot, at, &peers(core, &metrics));
        findings.into_iter().filter(|finding| finding.removal_in_ms == Some(0)).collect()
    };
    if due.is_empty() {
        return;
    }
    // A member that has just returned may not have answered an append yet.
    let answering = answering(core, operate::change_deadline(core)).await;
    let silent = due.into_iter().find(|finding| !answering.contains(&finding.node_id));
    let Some(AutopilotFinding { node_id, silent_ms, .. }) = silent else { return };
    // The removal must apply to the membership that was checked.
    let if_membership = metrics.membership_config.log_id().as_ref().map(|log_id| log_id.index);
    let options = OperationOptions { if_membership, ..OperationOptions::default() };
    match operate::run(core, &Operation::Remove { node_id }, options, operate::change_deadline(core)).await {
        Ok(_) => {
            core.meters.autopilot_removals.add(1);
            core.autopilot.lock().last_removed = Some(node_id);
            tracing::warn!(node = node_id, silent_ms, "removed an unreachable node");
        }
        Err(error) => {
            core.autopilot.lock().paused_until = Some(Instant::now() + REFUSED_PAUSE);
            tracing::warn!(%error, node = node_id, silent_ms, "cannot remove a node that is unreachable");
        }
    }
}

/// None if this node does not lead.
pub(crate) fn report(core: &Core) -> Option<AutopilotReport> {
    core.leader_time()?;
    let options = core.options.autopilot;
    let peers = peers(core, &core.metrics());
    let history = core.autopilot.lock();
    Some(AutopilotReport {
        removal_ms: options.removal.map(ms),
        voters_min: options.voters_min as u64,
        learner_stable_ms: ms(options.learner_stable),
        findings: history.findings(options, Instant::now(), &peers),
        last_removed: history.last_removed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: Autopilot =
        Autopilot { removal: Some(Duration::from_secs(60)), voters_min: 3, learner_stable: Duration::from_secs(5) };

    fn voter(id: NodeId, answers: bool) -> Peer {
        Peer { id, voter: true, answers, caught_up: answers, being_replaced: false }
    }

    fn leadership(term: u64) -> LeaderId {
        *openraft::testing::log_id::<rollcall_storage::TypeConfig>(term, 1, 1).committed_leader_id()
    }

    /// The findings after node 1 has led for `seconds`. All `peers` answered at its start.
    fn after(seconds: u64, options: Autopilot, peers: &[Peer]) -> Vec<(NodeId, Option<u64>, Option<KeptBecause>)> {
        let (mut history, begun) = (PeerHistory::default(), Instant::now());
        let well: Vec<Peer> = peers.iter().map(|peer| Peer { answers: true, caught_up: true, ..*peer }).collect();
        history.note(leadership(1), begun, &well);
        let at = begun + Duration::from_secs(seconds);
        history.note(leadership(1), at, peers);
        let findings = history.findings(options, at, peers);
        findings.into_iter().map(|finding| (finding.node_id, finding.removal_in_ms, finding.kept_because)).collect()
    }

    #[test]
    fn silent_member_is_due_after_the_limit() {
        let peers = [voter(2, true), voter(3, true), voter(4, false)];
        assert_eq!(after(59, OPTIONS, &peers), [(4, Some(1_000), None)]);
        assert_eq!(after(60, OPTIONS, &peers), [(4, Some(0), None)]);
        let off = Autopilot { removal: None, ..OPTIONS };
        assert_eq!(after(3_600, off, &peers), [(4, None, None)]);
    }

    #[test]
    fn removal_keeps_the_minimum_of_voters() {
        let peers = [voter(2, true), voter(3, false)];
        assert_eq!(after(60, OPTIONS, &peers), [(3, None, Some(KeptBecause::VotersMin))]);
        let two = Autopilot { voters_min: 2, ..OPTIONS };
        assert_eq!(after(60, two, &peers), [(3, Some(0), None)]);
        // A learner does not count towards the minimum.
        let learner = Peer { voter: false, ..voter(3, false) };
        assert_eq!(after(60, OPTIONS, &[voter(2, true), learner]), [(3, Some(0), None)]);
    }

    #[test]
    fn removal_needs_a_remaining_quorum() {
        let one = Autopilot { voters_min: 1, ..OPTIONS };
        // Three of six voters answer. They are also a majority of the remaining five.
        let half = [voter(2, true), voter(3, true), voter(4, false), voter(5, false), voter(6, false)];
        assert!(after(60, one, &half).iter().all(|finding| finding.1 == Some(0)));
        // Two of five voters answer. The remaining four would need three.
        let fewer = [voter(2, true), voter(3, false), voter(4, false), voter(5, false)];
        assert!(after(60, one, &fewer).iter().all(|finding| finding.2 == Some(KeptBecause::QuorumAtRisk)));
        let replaced = Peer { being_replaced: true, ..voter(4, false) };
        let peers = [voter(2, true), voter(3, true), replaced];
        assert_eq!(after(60, one, &peers), [(4, None, Some(KeptBecause::BeingReplaced))]);
    }

    #[test]
    fn observations_restart_with_each_leadership() {
        let (mut history, begun) = (PeerHistory::default(), Instant::now());
        let at = |seconds| begun + Duration::from_secs(seconds);
        history.note(leadership(1), at(0), &[voter(2, false)]);
        history.note(leadership(1), at(50), &[voter(2, false)]);
        assert_eq!(history.silence(2, at(50)), Duration::from_secs(50));
        history.note(leadership(2), at(55), &[voter(2, false)]);
        assert_eq!(history.silence(2, at(60)), Duration::from_secs(5));

        let learner = |caught_up| Peer { voter: false, caught_up, ..voter(3, true) };
        for (seconds, caught_up, stable) in
            [(60, true, false), (64, true, false), (65, true, true), (66, false, false), (70, true, false)]
        {
            history.note(leadership(2), at(seconds), &[learner(caught_up)]);
            assert_eq!(history.is_stable(3, at(seconds), OPTIONS.learner_stable), stable, "after {seconds} s");
        }
        // It was no member for a moment, and its id may belong to another node now.
        history.note(leadership(2), at(80), &[]);
        assert!(history.seen.is_empty());
    }

    #[test]
    fn observations_restart_when_the_quorum_returns() {
        let (mut history, begun) = (PeerHistory::default(), Instant::now());
        let at = |seconds| begun + Duration::from_secs(seconds);
        let up_to = |last| [2, 3, 4, 5].map(|id| voter(id, id <= last));
        history.note(leadership(1), at(0), &up_to(5));
        history.note(leadership(1), at(100), &up_to(2));
        let findings = history.findings(OPTIONS, at(100), &up_to(2));
        assert!(
            findings.iter().all(|finding| finding.kept_because == Some(KeptBecause::QuorumAtRisk)),
            "{findings:?}"
        );
        // The others are back, and the last of them is still on its way.
        history.note(leadership(1), at(101), &up_to(4));
        let [late] = history.findings(OPTIONS, at(101), &up_to(4))[..] else { panic!("one member does not answer") };
        assert_eq!((late.node_id, late.silent_ms, late.removal_in_ms), (5, 0, Some(60_000)));
        history.note(leadership(1), at(161), &up_to(4));
        assert_eq!(history.findings(OPTIONS, at(161), &up_to(4))[0].removal_in_ms, Some(0));
    }
}

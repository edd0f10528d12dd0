//! What a node knows of the other members, and its messages to them.
//!
//! A message may get lost. So a node repeats an ask until it has the result, and the other node forgets one that is not
//! repeated. An ask only names a check: each node takes addresses and secrets from its own registry.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::target::{CheckId, Standing, TargetId};
use super::{Ms, NodeId};
use crate::finding::{Found, Obstacle};

pub(super) const REPEAT_MS: Ms = 1_000;

/// What is not repeated for so long is forgotten, and a member that does not reply for so long is no longer asked.
pub(super) const SILENCE_MS: Ms = 4 * REPEAT_MS;

/// In one request. That is more than a node starts meanwhile.
const ASKS_MAX: usize = 512;

#[derive(Clone, Copy, Debug)]
pub struct Member {
    pub id: NodeId,
    pub is_voter: bool,
}

/// A target, and when its round began.
pub(super) type RoundId = (TargetId, Ms);

/// Asks for one attempt.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Ask {
    pub check: CheckId,
    pub(super) round: RoundId,
    pub(super) standing: Standing,
    /// So the attempt does not wait behind checks that became due later.
    pub(super) late_ms: Ms,
}

/// By the hash of a check, the node that has taken it over.
pub(super) type Takeovers = BTreeMap<u64, NodeId>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    pub from: NodeId,
    pub(super) asks: Vec<Ask>,
    /// Only to show them to clients.
    pub(super) takeovers: Option<Takeovers>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reply {
    /// The node's setting `checks`.
    pub(super) is_enabled: bool,
    /// Of the attempts that have ended since the last request.
    results: Vec<(RoundId, Found)>,
    /// Nodes of 0.6 send [`Obstacle::NoNameServer`] as another obstacle, and name those results here. They also need the
    /// field in a reply, to believe that a name is missing.
    without_name_server: BTreeSet<RoundId>,
}

impl Reply {
    pub(super) fn new(is_enabled: bool, results: Vec<(RoundId, Found)>) -> Self {
        Self { is_enabled, results, without_name_server: BTreeSet::new() }
    }

    pub(super) fn into_results(mut self) -> Vec<(RoundId, Found)> {
        for (_, found) in self.results.iter_mut().filter(|(round, _)| self.without_name_server.contains(round)) {
            *found = Err(Obstacle::NoNameServer);
        }
        self.results
    }
}

#[derive(Debug, Default)]
pub(super) struct Peer {
    is_voter: bool,
    pub(super) is_off: bool,
    /// The first request since its last reply.
    unanswered_since: Option<Ms>,
    is_request_open: bool,
    greeted_at: Ms,
    /// When this node last sent each of its open asks, or 0.
    pub(super) asks: BTreeMap<RoundId, Ms>,
    /// What this node has found for it.
    pub(super) results: BTreeMap<RoundId, Found>,
    /// In its share, and when it told them.
    pub(super) takeovers: (Takeovers, Ms),
}

impl Peer {
    pub(super) fn is_silent(&self, now: Ms) -> bool {
        self.unanswered_since.is_some_and(|since| since + SILENCE_MS <= now)
    }

    /// If a request is due, returns its asks, and whether it is the regular one.
    pub(super) fn begin_request(&mut self, now: Ms) -> Option<(Vec<RoundId>, bool)> {
        let is_regular = self.greeted_at + REPEAT_MS <= now;
        if self.is_request_open || (self.asks.is_empty() && !is_regular) {
            return None;
        }
        self.is_request_open = true;
        self.unanswered_since.get_or_insert(now);
        if is_regular {
            self.greeted_at = now;
        }
        let mut due: Vec<_> = self.asks.iter_mut().filter(|(_, sent)| **sent + REPEAT_MS <= now).collect();
        due.sort_by_key(|(_, sent)| **sent);
        due.truncate(ASKS_MAX);
        due.iter_mut().for_each(|(_, sent)| **sent = now);
        Some((due.into_iter().map(|(round, _)| *round).collect(), is_regular))
    }

    pub(super) fn end_request(&mut self, reply: Option<&Reply>) {
        self.is_request_open = false;
        if let Some(reply) = reply {
            (self.unanswered_since, self.is_off) = (None, !reply.is_enabled);
        }
    }

    /// Its silence was no fault of its own if this node was frozen or cut off.
    pub(super) fn forget(&mut self) {
        self.unanswered_since = None;
        self.asks.clear();
        self.results.clear();
    }
}

#[derive(Debug, Default)]
pub(super) struct Peers {
    pub(super) by_id: BTreeMap<NodeId, Peer>,
    voters: usize,
}

impl Peers {
    pub(super) fn set_members(&mut self, own: NodeId, members: &[Member]) {
        self.voters = members.iter().filter(|member| member.is_voter).count();
        self.by_id.retain(|id, _| members.iter().any(|member| member.id == *id));
        for member in members.iter().filter(|member| member.id != own) {
            self.by_id.entry(member.id).or_default().is_voter = member.is_voter;
        }
    }

    /// A member counts as able to check until this node knows better.
    pub(super) fn able(&self, now: Ms) -> impl Iterator<Item = NodeId> {
        self.by_id.iter().filter(move |(_, it)| !it.is_off && !it.is_silent(now)).map(|(id, _)| *id)
    }

    /// A cluster with a leader has a quorum. If this node does not hear it, the silent members are not down.
    pub(super) fn hears_quorum(&self, now: Ms) -> bool {
        2 * self.by_id.values().filter(|peer| peer.is_voter && peer.is_silent(now)).count() < self.voters
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn silent_name_servers_differ_from_a_missing_name_in_replies_to_and_from_the_previous_release() {
        let results = vec![((1, 0), Err(Obstacle::NoNameServer)), ((2, 0), Err(Obstacle::Unresolved))];
        let received = json!({
            "is_enabled": true,
            "results": [[[1, 0], {"Err": "Exhausted"}], [[2, 0], {"Err": "Unresolved"}]],
            "without_name_server": [[1, 0]],
        });
        assert_eq!(from_value::<Reply>(received).unwrap().into_results(), results);
        assert_eq!(json!(Reply::new(true, results))["without_name_server"], json!([]));
    }
}

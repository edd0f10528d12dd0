//! Applies each batch at most once. If a node loses the outcomes of its batch, it proposes the batch again. So the
//! failure of a leader neither loses a write nor applies it twice.
//!
//! The batches of a node are ordered by process start and then by number. After one was applied, no earlier one ever
//! is. This also covers batches of an earlier process that a stalled leader still proposes. So the state machine
//! remembers one batch per node.

use serde::{Deserialize, Serialize};

use super::State;
use crate::command::{BatchId, OnceBatch, Outcome, Refusal};
use crate::ids::{ClusterTime, Term};

/// How many nodes the state machine remembers. Clusters have far fewer. Beyond the limit it drops the node that has
/// not written for the longest time.
const SESSIONS_MAX: usize = 64;

/// No node has this id. Its session stores the last node id that was assigned, as its process start. Nodes of all
/// versions keep this session, and never lower the number.
const NODE_NUMBERS: u64 = 0;

/// The last batch of a node, and its outcomes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub(super) start: u64,
    pub(super) batch: u64,
    /// When the node last sent a batch.
    used: ClusterTime,
    outcomes: Vec<Outcome>,
}

impl Session {
    /// The order of the batches of one node.
    fn position(&self) -> (u64, u64) {
        (self.start, self.batch)
    }
}

impl OnceBatch {
    /// A batch that records an assigned node id.
    pub fn node_number(number: u64) -> Self {
        Self { origin: BatchId { node: NODE_NUMBERS, start: number, batch: 0 }, commands: Vec::new() }
    }
}

impl State {
    /// The last node id that was assigned, if one was recorded.
    pub fn last_node_number(&self) -> Option<u64> {
        self.sessions.get(&NODE_NUMBERS).map(|session| session.start)
    }

    /// The process start of a node's last batch, or 0 without one. The next process must use a higher number.
    pub fn last_start(&self, node: u64) -> u64 {
        self.sessions.get(&node).map_or(0, |session| session.start)
    }

    pub(super) fn apply_once(&mut self, term: Term, once: &OnceBatch, outcomes: &mut Vec<Outcome>) {
        let origin = once.origin;
        let position = (origin.start, origin.batch);
        match self.sessions.get(&origin.node) {
            Some(session) if session.position() == position && session.outcomes.len() == once.commands.len() => {
                outcomes.extend_from_slice(&session.outcomes);
            }
            Some(session) if session.position() >= position => {
                outcomes.extend(once.commands.iter().map(|_| Outcome::Refused(Refusal::BatchOutdated)));
            }
            _ => {
                let first = outcomes.len();
                outcomes.extend(once.commands.iter().map(|command| self.apply_command(term, command)));
                let session = Session {
                    start: origin.start,
                    batch: origin.batch,
                    used: self.now,
                    outcomes: outcomes[first..].to_vec(),
                };
                self.sessions.insert(origin.node, session);
                if self.sessions.len() > SESSIONS_MAX {
                    let others = self.sessions.iter().filter(|(node, _)| **node != origin.node);
                    let oldest = others.min_by_key(|(_, session)| session.used).map(|(node, _)| *node);
                    oldest.map(|node| self.sessions.remove(&node));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::{Command, Condition, InstanceId, Options, Proposal, Registration, ServiceName, TenantId, WallTime};

    fn tenant() -> TenantId {
        TenantId::parse("default").unwrap()
    }

    fn register(id: &str) -> Command {
        let registration = Registration::new(
            InstanceId::parse(id).unwrap(),
            ServiceName::parse("web").unwrap(),
            "http://web",
            1_000,
        );
        Command::register(tenant(), registration.pack(), Condition::None)
    }

    fn proposal(stamp: u64, commands: Vec<Command>, once: Vec<OnceBatch>) -> Proposal {
        Proposal { stamp: ClusterTime(stamp), wall: WallTime(0), commands, once }
    }

    fn once(node: u64, batch: u64, command: Command) -> OnceBatch {
        OnceBatch { origin: BatchId { node, start: 1, batch }, commands: vec![command] }
    }

    #[test]
    fn p3_entry_with_a_heartbeat_does_not_expire_its_instance() {
        let mut state = State::for_test(Options::default());
        state.apply(Term(1), &proposal(0, vec![register("a"), register("b")], Vec::new()));
        let expire = Command::Expire { term: Term(1), up_to: ClusterTime(1_000), limit: 10 };
        let outcomes = state.apply(Term(1), &proposal(1_000, vec![expire], vec![once(1, 1, register("a"))]));
        assert_eq!(outcomes[0], Outcome::Expired { count: 1, more: false });
        assert!(matches!(&outcomes[1], Outcome::Registered(registered) if !registered.created), "{outcomes:?}");
        assert!(state.get(&tenant(), &InstanceId::parse("a").unwrap()).is_some());
        assert!(state.get(&tenant(), &InstanceId::parse("b").unwrap()).is_none());
    }

    #[test]
    fn last_node_number_only_rises() {
        let mut state = State::for_test(Options::default());
        assert_eq!(state.last_node_number(), None);
        for (number, last) in [(2, 2), (3, 3), (2, 3), (3, 3), (7, 7)] {
            let outcomes = state.apply(Term(1), &proposal(0, Vec::new(), vec![OnceBatch::node_number(number)]));
            assert_eq!((outcomes, state.last_node_number()), (Vec::new(), Some(last)));
        }
        assert_eq!((state.last_start(7), state.revision().0), (0, 0));
    }

    #[test]
    fn least_recent_session_is_dropped_first() {
        let mut state = State::for_test(Options::default());
        for node in 2..2 + SESSIONS_MAX as u64 {
            state.apply(Term(1), &proposal(node, Vec::new(), vec![once(node, 1, register("x"))]));
        }
        // Node 1 writes last and stays, so node 2 is dropped.
        let batch = || vec![once(1, 1, register("y"))];
        let first = state.apply(Term(1), &proposal(100, Vec::new(), batch()));
        assert_eq!(state.apply(Term(1), &proposal(200, Vec::new(), batch())), first);
        assert_eq!(state.sessions.len(), SESSIONS_MAX);
        assert!(!state.sessions.contains_key(&2));
    }
}

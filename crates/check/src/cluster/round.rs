//! Decides from the attempts of several nodes what one run of a check has found.

use smallvec::SmallVec;

use super::{Ms, NodeId};
use crate::finding::{Evidence, Found, Obstacle};

/// Two may be needed, and one more may be the faulty one.
const OPEN_MAX: usize = 3;

/// The nodes that can make attempts.
pub(super) struct Candidates {
    /// The first is asked first.
    pub(super) nodes: SmallVec<NodeId, 5>,
    /// False if so many are silent that the fault may be this node's own.
    pub(super) are_all: bool,
}

/// An attempt that has ended.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Opinion {
    pub(super) node: NodeId,
    pub(super) found: Found,
    pub(super) took_ms: Ms,
}

#[derive(Debug, PartialEq)]
pub(super) enum Step {
    Ask(NodeId),
    /// Until an attempt ends, or until this time.
    Wait(Option<Ms>),
    /// None if the round says nothing.
    End(Option<Opinion>),
}

#[derive(Debug)]
pub(super) struct Round {
    pub(super) began: Ms,
    /// With their starts. None while this node's own attempt waits for room.
    open: Vec<(NodeId, Option<Ms>)>,
    ended: Vec<Opinion>,
}

impl Round {
    pub(super) fn new(now: Ms) -> Self {
        Self { began: now, open: Vec::new(), ended: Vec::new() }
    }

    pub(super) fn open(&mut self, node: NodeId, since: Option<Ms>) {
        self.open.push((node, since));
    }

    pub(super) fn note_start(&mut self, node: NodeId, now: Ms) {
        self.open.iter_mut().filter(|open| open.0 == node).for_each(|open| open.1 = Some(now));
    }

    /// Returns false if the round does not wait for this node.
    pub(super) fn close(&mut self, node: NodeId, found: Found, now: Ms) -> bool {
        let Some(index) = self.open.iter().position(|open| open.0 == node) else { return false };
        let took_ms = self.open.remove(index).1.map_or(0, |since| now - since);
        self.ended.push(Opinion { node, found, took_ms });
        true
    }

    pub(super) fn found_by(&self, node: NodeId) -> Option<Found> {
        self.ended.iter().find(|opinion| opinion.node == node).map(|opinion| opinion.found)
    }

    pub(super) fn lacks_name_servers(&self) -> bool {
        !self.ended.is_empty() && self.ended.iter().all(|opinion| opinion.found == Err(Obstacle::NoNameServer))
    }

    /// One more node is asked if no attempt is open, or if all open ones take longer than `patience_ms`. So the timeouts
    /// of the nodes overlap, and a node that is cut off from the instance delays little.
    pub(super) fn step(&self, now: Ms, patience_ms: Ms, candidates: &Candidates) -> Step {
        let at_least = |least: Evidence| self.ended.iter().filter(|it| Evidence::of(&it.found) >= least).count();
        // Of equal ones the first, which is usually this node's.
        let best = self.ended.iter().rev().max_by_key(|opinion| Evidence::of(&opinion.found)).copied();
        if at_least(Evidence::Answer) > 0 || at_least(Evidence::Silence) >= 2 {
            return Step::End(best);
        }
        let open = self.open.iter().filter(|(node, _)| candidates.nodes.contains(node));
        let ask_at = open.clone().try_fold(0, |at: Ms, (_, since)| Some(at.max((*since)? + patience_ms)));
        let is_new = |node: &&NodeId| self.open.iter().all(|it| it.0 != **node) && self.found_by(**node).is_none();
        match (candidates.nodes.iter().find(is_new), open.count()) {
            (Some(next), ..OPEN_MAX) if ask_at.is_some_and(|at| at <= now) => Step::Ask(*next),
            (Some(_), ..OPEN_MAX) => Step::Wait(ask_at),
            (_, 1..) => Step::Wait(None),
            // A node that lacked the means this time may reach the instance.
            (None, 0) => {
                let is_complete = candidates.are_all && at_least(Evidence::NoNameServer) == self.ended.len();
                Step::End(best.filter(|_| is_complete && at_least(Evidence::Obstacle) > 0))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::{Fault, Finding, PartKind};

    fn found(letter: char) -> Found {
        let fault = match letter {
            'a' => Fault::HttpCode(503),
            'r' => Fault::NotListening,
            's' => Fault::Unreachable,
            'o' => return Err(Obstacle::NoRoute),
            'd' => return Err(Obstacle::NoNameServer),
            'm' => {
                let mut finding = found('a')?;
                finding.is_at_remembered_address = true;
                return Ok(finding);
            }
            _ => return Err(Obstacle::Exhausted),
        };
        Ok(Finding::new(&[(PartKind::Endpoint, Err(fault))], None))
    }

    /// Each node finds an answer, a refusal, silence, an obstacle, dead name servers, an answer where the host may have
    /// moved from, or nothing. Returns how many were asked, and the result.
    fn play(letters: &str, are_all: bool) -> (usize, Option<Found>) {
        let (mut round, candidates) =
            (Round::new(0), Candidates { nodes: (0..letters.len() as u64).collect(), are_all });
        loop {
            match round.step(0, 500, &candidates) {
                Step::Ask(node) => {
                    round.open(node, Some(0));
                    round.close(node, found(letters.chars().nth(node as usize).unwrap()), 0);
                }
                Step::End(opinion) => return (round.ended.len(), opinion.map(|it| it.found)),
                Step::Wait(_) => panic!("nothing is open"),
            }
        }
    }

    #[test]
    fn p18_only_an_answer_needs_no_second_node() {
        for (letters, asked, result) in [
            ("ass", 1, Some('a')),
            ("sas", 2, Some('a')),
            ("ras", 2, Some('a')),
            ("ssa", 2, Some('s')),
            ("srr", 2, Some('r')),
            ("soa", 3, Some('a')),
            ("ooa", 3, Some('a')),
            ("ooo", 3, Some('o')),
            ("oro", 3, Some('r')),
            ("s", 1, Some('s')),
            ("sno", 3, None),
            ("n", 1, None),
            ("ddd", 3, None),
            ("dda", 3, Some('a')),
            ("rdd", 3, Some('r')),
            ("doo", 3, Some('o')),
            ("maa", 2, Some('a')),
            ("mdd", 3, Some('m')),
        ] {
            assert_eq!(play(letters, true), (asked, result.map(found)), "{letters}");
        }
        assert_eq!(play("s", false), (1, None), "the node does not hear from the others");
    }
}

//! The network: which messages arrive, and when.

use std::collections::BTreeSet;

use super::raft::{MS, Node};
use crate::random::Random;

#[derive(Debug)]
pub(crate) struct Network {
    /// Pairs of nodes, the first of which cannot reach the second.
    pub cut: BTreeSet<(Node, Node)>,
    pub storms: u32,
    random: Random,
}

/// The delays of a message in µs: none if it is lost, two if it is duplicated.
pub(crate) type Arrivals = Vec<u64>;

/// How long a leader may leave a batch unread, in ms. Its sender gives up long before, and may have restarted since.
const HELD_UP_MS_MAX: u64 = 6_000;

impl Network {
    pub(crate) fn new(random: Random) -> Self {
        Self { cut: BTreeSet::new(), storms: 0, random }
    }

    /// How long a forwarded batch stays unread, and when its sender gives up. None for most batches.
    pub(crate) fn hold_up(&mut self) -> Option<(u64, u64)> {
        let held_up = self.random.permille(15);
        held_up.then(|| (self.random.between(1_000, HELD_UP_MS_MAX) * MS, self.random.between(50, 1_000) * MS))
    }

    pub(crate) fn send(&mut self, from: Node, to: Node) -> Arrivals {
        let random = &mut self.random;
        let (lost, doubled, late) = if self.storms > 0 { (150, 150, 300 * MS) } else { (1, 5, 900) };
        if self.cut.contains(&(from, to)) || random.permille(lost) {
            return Vec::new();
        }
        let copies = if random.permille(doubled) { 2 } else { 1 };
        let mut arrival = || {
            // Most messages are fast, even during a storm.
            let late = if random.permille(300) { late } else { late / 20 };
            100 + random.below(late + 1)
        };
        (0..copies).map(|_| arrival()).collect()
    }
}

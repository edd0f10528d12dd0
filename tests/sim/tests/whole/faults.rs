//! The faults of a run, which the seed determines.

use std::fmt;

use rollcall_sim::random::Random;

/// The part of a run in which faults happen.
pub(crate) const FAULT_PERIOD_MS: u64 = 15_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    /// The process ends, but keeps what it has written.
    Kill,
    /// The machine loses power, and everything that was not flushed.
    PowerLoss,
    KillAll,
    PowerLossOfAll,
    /// The member can neither send nor receive.
    Isolate,
    /// The member receives, but its own messages are lost.
    Mute,
    /// The member sends, but receives nothing.
    Deafen,
    /// Two members cannot reach each other, but all others reach both.
    SplitPair,
    /// Many messages are lost, late or out of order.
    Lossy,
    SlowDisk,
    /// An operator transfers leadership.
    Transfer,
    /// A new node joins, and gets a vote once it has caught up.
    Join,
    /// An operator removes a node, if there are more than three.
    Remove,
}

/// One fault with its start and its duration.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault {
    pub at_ms: u64,
    pub for_ms: u64,
    pub kind: FaultKind,
    /// Affects the leader, if there is one. Otherwise `number` selects a node.
    pub leader: bool,
    pub number: u64,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at_ms, for_ms, kind, leader, number } = self;
        let whom = if *leader { "leader".to_owned() } else { format!("#{number}") };
        write!(f, "at {at_ms} {kind:?} {whom} for {for_ms}")
    }
}

pub(crate) fn draw(random: &mut Random) -> Vec<Fault> {
    let count = random.between(4, 12);
    let mut faults: Vec<Fault> = (0..count)
        .map(|_| {
            let (kind, most_ms) = match random.below(24) {
                0..=2 => (FaultKind::Kill, 2_500),
                3..=5 => (FaultKind::PowerLoss, 2_500),
                6 => (FaultKind::KillAll, 3_000),
                7 => (FaultKind::PowerLossOfAll, 3_000),
                8..=10 => (FaultKind::Isolate, 4_000),
                11 => (FaultKind::Mute, 4_000),
                12 => (FaultKind::Deafen, 4_000),
                13 => (FaultKind::SplitPair, 4_000),
                14..=15 => (FaultKind::Lossy, 4_000),
                16..=17 => (FaultKind::SlowDisk, 4_000),
                18..=19 => (FaultKind::Transfer, 0),
                20..=21 => (FaultKind::Join, 0),
                _ => (FaultKind::Remove, 0),
            };
            Fault {
                at_ms: random.below(FAULT_PERIOD_MS),
                for_ms: random.below(most_ms + 1),
                kind,
                leader: random.permille(450),
                number: random.below(1_000),
            }
        })
        .collect();
    faults.sort_by_key(|fault| fault.at_ms);
    faults
}

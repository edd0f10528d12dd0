//! The faults of a run. A plan comes from the seed, but it is plain data: it can be written as text, read back, and
//! reduced while the failure remains.

use std::fmt;
use std::str::FromStr;

use super::raft::Node;
use crate::random::Random;

/// The node that a fault affects. The leader is determined when the fault begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Leader,
    Node(Node),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// Loses everything that was not flushed, and restarts from the disk.
    Crash(Target),
    CrashAll,
    /// The process stops, while its clock, its disk and the world go on.
    Pause(Target),
    PauseAll,
    /// The node can neither send nor receive.
    Isolate(Target),
    /// The node receives, but its own messages are lost.
    Mute(Target),
    /// Many messages are lost, late, duplicated or out of order.
    Storm,
    SlowDisk(Target),
    /// Another node starts an election although there is a leader.
    Depose(Target),
}

/// One fault with its start and its duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    pub at_ms: u64,
    pub for_ms: u64,
    pub kind: FaultKind,
}

/// The part of a run in which faults happen.
pub const FAULT_PERIOD_MS: u64 = 20_000;

pub(crate) fn draw(random: &mut Random, nodes: u64) -> Vec<Fault> {
    let count = random.between(3, 14);
    let mut faults: Vec<_> = (0..count)
        .map(|_| {
            let node = Target::Node(random.between(1, nodes));
            let target = if random.permille(500) { Target::Leader } else { node };
            let (kind, most_ms) = match random.below(16) {
                0..=3 => (FaultKind::Crash(target), 3_000),
                4 => (FaultKind::CrashAll, 4_000),
                5..=6 => (FaultKind::Pause(target), 6_000),
                7 => (FaultKind::PauseAll, 6_000),
                8..=9 => (FaultKind::Isolate(target), 5_000),
                10 => (FaultKind::Mute(target), 4_000),
                11..=12 => (FaultKind::Storm, 4_000),
                13 => (FaultKind::SlowDisk(target), 4_000),
                _ => (FaultKind::Depose(node), 0),
            };
            let at_ms = random.between(1_000, FAULT_PERIOD_MS - 1);
            Fault { at_ms, for_ms: random.below(most_ms + 1), kind }
        })
        .collect();
    faults.sort_by_key(|fault| fault.at_ms);
    faults
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader => f.write_str("leader"),
            Self::Node(node) => write!(f, "{node}"),
        }
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crash(target) => write!(f, "crash {target}"),
            Self::CrashAll => f.write_str("crash all"),
            Self::Pause(target) => write!(f, "pause {target}"),
            Self::PauseAll => f.write_str("pause all"),
            Self::Isolate(target) => write!(f, "isolate {target}"),
            Self::Mute(target) => write!(f, "mute {target}"),
            Self::Storm => f.write_str("storm"),
            Self::SlowDisk(target) => write!(f, "slow-disk {target}"),
            Self::Depose(target) => write!(f, "depose {target}"),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at {} {} for {}", self.at_ms, self.kind, self.for_ms)
    }
}

/// A line that describes no fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParseFaultError(pub String);

impl fmt::Display for ParseFaultError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "expected `at MS FAULT [TARGET] for MS`, not `{}`", self.0)
    }
}

impl std::error::Error for ParseFaultError {}

impl FromStr for Fault {
    type Err = ParseFaultError;

    fn from_str(line: &str) -> Result<Self, ParseFaultError> {
        let error = || ParseFaultError(line.to_owned());
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |text: &str| text.parse::<u64>().map_err(|_| error());
        let (at, kind, target, length) = match words.as_slice() {
            ["at", at, kind, target, "for", length] => (at, kind, *target, length),
            ["at", at, kind, "for", length] => (at, kind, "", length),
            _ => return Err(error()),
        };
        let whom = || match target {
            "leader" => Ok(Target::Leader),
            node => number(node).map(Target::Node),
        };
        let kind = match (*kind, target) {
            ("crash", "all") => FaultKind::CrashAll,
            ("crash", _) => FaultKind::Crash(whom()?),
            ("pause", "all") => FaultKind::PauseAll,
            ("pause", _) => FaultKind::Pause(whom()?),
            ("isolate", _) => FaultKind::Isolate(whom()?),
            ("mute", _) => FaultKind::Mute(whom()?),
            ("storm", "") => FaultKind::Storm,
            ("slow-disk", _) => FaultKind::SlowDisk(whom()?),
            ("depose", _) => FaultKind::Depose(whom()?),
            _ => return Err(error()),
        };
        Ok(Self { at_ms: number(at)?, for_ms: number(length)?, kind })
    }
}

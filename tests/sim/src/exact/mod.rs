//! Simulation A: several nodes with their disks, clocks, network and clients, driven by one queue of events.
//!
//! The product provides the state machine with its checkpoints, the handling of batches, the leader's clock, expiry,
//! freshness and read requirements. Simulated are the replicated log (`raft`), disks, the network, clocks, crashes
//! and clients. A `checker` sees every event and compares it with the promises. After the faults, all nodes must
//! reach the same state, with no instance registered.
//!
//! Read in this order: [`faults`], `world`, `workload`, `member`, `batches`, `reads`, `raft`, `disk`, `clients`,
//! `checker`, [`flaw`].

mod batches;
mod checker;
mod clients;
mod disk;
pub mod faults;
pub mod flaw;
mod member;
mod net;
mod raft;
mod reads;
mod rewrite;
mod workload;
mod world;

use std::collections::BTreeMap;

pub use checker::Violation;
pub use faults::{Fault, FaultKind, Target};
pub use flaw::Flaw;

use crate::random::Random;
use world::World;

/// Determines a run completely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub seed: u64,
    pub nodes: u64,
    pub faults: Vec<Fault>,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Report {
    pub violation: Option<Violation>,
    /// Faults, leaders and changes of the registry, with their times in ms.
    pub trace: Vec<String>,
    /// How often each kind of event happened.
    pub counts: BTreeMap<&'static str, u64>,
    pub events: u64,
}

impl Plan {
    /// The plan that a seed determines.
    pub fn from_seed(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x5EED);
        let nodes = random.pick(&[3, 3, 5]);
        Self { seed, nodes, faults: faults::draw(&mut random, nodes) }
    }

    pub fn run(&self, flaw: Option<Flaw>) -> Report {
        let mut world = World::new(self.seed, self.nodes, self.faults.clone(), flaw);
        world.run();
        let checker = world.checker;
        Report { violation: checker.violation, trace: checker.trace, counts: checker.counts, events: world.events }
    }

    /// Removes faults while the same promise still breaks. The result may break it in a different way, because every
    /// removal changes the rest of the run.
    pub fn shrink(&self, flaw: Option<Flaw>) -> Self {
        let Some(Violation { promise, .. }) = self.run(flaw).violation else { return self.clone() };
        let mut least = self.clone();
        let mut at = least.faults.len();
        while at > 0 {
            at -= 1;
            let mut fewer = least.clone();
            fewer.faults.remove(at);
            if fewer.run(flaw).violation.is_some_and(|violation| violation.promise == promise) {
                least = fewer;
            }
        }
        least
    }
}

impl std::fmt::Display for Plan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "seed {}\nnodes {}", self.seed, self.nodes)?;
        self.faults.iter().try_for_each(|fault| writeln!(f, "{fault}"))
    }
}

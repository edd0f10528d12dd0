//! How the nodes of a cluster come from results to verdicts. Plain state: time is an argument, and attempts, messages
//! and commands are returned to the caller.
//!
//! Each check is in the share of one node, which alone writes its verdict. In each interval that node holds a *round*
//! of *attempts*, first its own and then those of others, until the result is certain (P18):
//!
//! - An answer of the instance is a fact. Another node that got it makes the first attempt from then on.
//! - No answer counts only if two nodes got none, or if no other node is able to check.
//! - An attempt that was cut short says nothing. Neither does one whose node was frozen or cut off meanwhile.
//! - A node whose name servers fail is able to check only if it remembers the address. If none does, there is no result.
//!
//! Read in this order: `round`, `peers`, `target`, `targets`, `prober`, `writes`, `simulation`.

mod history;
mod peers;
mod prober;
mod round;
#[cfg(test)]
mod simulation;
mod target;
mod targets;
mod writes;

pub use history::{History, PastResult};
pub use peers::{Ask, Member, Reply, Request};
pub use prober::{Attempt, Prober, Survey, TICK_MS};
pub use target::{CheckId, Conclusion, Key, Wanted, hash};
pub use targets::{Insertion, TARGETS_MAX, Targets};
pub use writes::{commands, observe, suspend_removal};

/// A node's own clock, which never goes back. It is near the wall clock, so that all nodes choose the same times.
pub type Ms = u64;

pub type NodeId = u64;

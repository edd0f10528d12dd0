//! Violations that do not fail a run. Only checks and `sync` may have them. A change that mends one deletes its row.

use super::Harm::{self, Hidden, Removed};

#[derive(Debug, PartialEq, Eq)]
pub struct KnownFailure {
    /// Also in a pair.
    pub faults: &'static [&'static str],
    /// A kind, and what the cluster does to its instances. No failure of an observer is known.
    pub cases: &'static [(&'static str, Harm)],
    pub reason: &'static str,
}

pub static KNOWN_FAILURES: &[KnownFailure] = &[
    KnownFailure {
        faults: &["cut-from-instances", "cut-leader-from-instances"],
        cases: &[("Consul HTTP", Hidden), ("renews", Hidden), ("MCP by address", Hidden)],
        reason: "no second node confirms a failed check",
    },
    KnownFailure {
        faults: &["cut-leader-from-instances"],
        cases: &[("Consul HTTP", Removed), ("renews", Removed), ("MCP by address", Removed)],
        reason: "the checks of one node decide on a removal",
    },
    KnownFailure {
        faults: &["checks-off"],
        cases: &[("Consul HTTP", Removed), ("renews", Removed), ("MCP by address", Removed)],
        reason: "time without checks counts towards removal",
    },
    KnownFailure {
        faults: &["freeze", "freeze-leader", "cut-from-all"],
        cases: &[("Consul HTTP", Hidden)],
        reason: "a node that returns writes its old failures",
    },
];

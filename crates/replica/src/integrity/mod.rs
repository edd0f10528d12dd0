//! Checks what Raft takes for granted: that no disk forgets, and that all members have one state (P1, P2).
//!
//! Read in this order: `quarantine`, `comparison`, `known_commit`.

pub(crate) mod comparison;
pub(crate) mod known_commit;
pub(crate) mod quarantine;

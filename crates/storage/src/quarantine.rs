//! Why a directory must never again vote or answer in its cluster.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::types::NodeId;

/// With `bootstrap`, an empty node would found a second cluster. With `join` alone, it would be refused and end.
pub(crate) const START_EMPTY: &str = "start the node with `bootstrap_expect` or with neither `bootstrap` nor `join`";

/// What a node has learnt about its data. It is stored, so the order of fields and variants is fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Quarantine {
    /// The log ends at `last`, before an entry that the node had acknowledged. With its vote, a node without that entry
    /// could become the leader (P1).
    Lost { acknowledged: u64, last: u64 },
    /// The leader lacks the entry `committed`. So a disk has lost data, and either side may be right (P2).
    Contradicted { leader: NodeId, committed: u64 },
}

/// A directory in quarantine, and what its operator can do.
#[derive(Clone, Debug, thiserror::Error)]
pub struct Quarantined {
    pub path: PathBuf,
    pub node_id: NodeId,
    pub why: Quarantine,
}

impl Quarantined {
    /// Whether the cluster has all that the directory has, so that a new node may take its place.
    pub fn is_replaceable(&self) -> bool {
        matches!(self.why, Quarantine::Lost { .. })
    }
}

impl fmt::Display for Quarantined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (path, node_id) = (self.path.display(), self.node_id);
        match self.why {
            Quarantine::Lost { acknowledged, last } => write!(
                f,
                "node {node_id} had acknowledged the log up to entry {acknowledged}, and its log in {path} ends with \
                 entry {last}: the disk lost data that was written, so this directory never votes again; once the \
                 other nodes have a leader, move it aside, {START_EMPTY}, and run `rollcall cluster replace {node_id}`; \
                 if their data is gone, `rollcall cluster recover` can use it"
            ),
            Quarantine::Contradicted { leader, committed } => write!(
                f,
                "node {node_id} has committed the log up to entry {committed}, and its leader, node {leader}, \
                 contradicts that: one side went on from old data; keep the data of both, because {path} may hold the \
                 only copy of acknowledged writes; this node stays stopped, and docs/operate/disks.md says how to \
                 choose a side"
            ),
        }
    }
}

//! The disk of a node, and what survives a loss of power.

use std::rc::Rc;
use std::sync::Arc;

use rollcall_registry::state::{Delta, MemoryCheckpoint};
use rollcall_registry::{Options, Proposal, State};

use crate::random::Random;

/// A position in the log. The term comes first, so that the longer log of a newer term compares as greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub term: u64,
    pub index: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub at: Position,
    /// None in a leader's first entry.
    pub proposal: Option<Arc<Proposal>>,
    /// When the leader read its timestamp, by the world's clock. Nodes do not use it.
    pub stamped_at: u64,
}

/// A checkpoint: the rows that the storage would write.
#[derive(Clone, Debug)]
pub(crate) struct Rows {
    pub at: Position,
    kept: MemoryCheckpoint,
}

impl Rows {
    /// The previous rows with the changes since.
    pub(crate) fn write(before: Option<&Rc<Self>>, delta: Delta, at: Position) -> Self {
        let mut kept = before.map_or_else(MemoryCheckpoint::default, |rows| rows.kept.clone());
        kept.write(delta);
        Self { at, kept }
    }

    pub(crate) fn restore(&self, options: Options) -> State {
        self.kept.restore(options).expect("the rows of a checkpoint are whole")
    }
}

#[derive(Debug, Default)]
pub(crate) struct Disk {
    /// Written before the node sends anything that depends on it.
    pub term: u64,
    pub voted_for: Option<u64>,
    /// How many processes have started on this disk.
    pub starts: u64,
    /// The position before the first entry in the log.
    pub purged: Position,
    pub log: Vec<Entry>,
    /// The log up to this index survives a loss of power.
    pub flushed: u64,
    pub rows: Option<Rc<Rows>>,
}

impl Disk {
    pub(crate) fn last(&self) -> Position {
        self.log.last().map_or(self.purged, |entry| entry.at)
    }

    pub(crate) fn entry(&self, index: u64) -> Option<&Entry> {
        self.log.get(usize::try_from(index.checked_sub(self.purged.index + 1)?).ok()?)
    }

    pub(crate) fn position(&self, index: u64) -> Option<Position> {
        if index == self.purged.index { Some(self.purged) } else { self.entry(index).map(|entry| entry.at) }
    }

    /// Removes all entries after an index.
    pub(crate) fn truncate(&mut self, index: u64) {
        self.log.truncate(usize::try_from(index.saturating_sub(self.purged.index)).unwrap_or(usize::MAX));
        self.flushed = self.flushed.min(index);
    }

    /// Removes entries that a checkpoint contains.
    pub(crate) fn purge(&mut self, index: u64) {
        if let Some(at) = self.position(index).filter(|at| at.index > self.purged.index) {
            self.log.drain(..usize::try_from(index - self.purged.index).expect("a short log"));
            self.purged = at;
            self.flushed = self.flushed.max(index);
        }
    }

    /// Replaces everything up to another node's checkpoint with that checkpoint.
    pub(crate) fn install(&mut self, rows: Rc<Rows>) {
        let at = rows.at;
        if self.position(at.index) == Some(at) {
            self.purge(at.index);
        } else {
            self.log.clear();
            (self.purged, self.flushed) = (at, at.index);
        }
        self.flushed = self.flushed.max(at.index);
        self.rows = Some(rows);
    }

    /// Loses entries that were not flushed, or by chance only some of them.
    pub(crate) fn lose_power(&mut self, random: &mut Random) -> u64 {
        let unflushed = self.last().index - self.flushed;
        let lost = random.below(unflushed + 1);
        let kept = self.last().index - lost;
        let flushed = self.flushed;
        self.truncate(kept);
        self.flushed = flushed.max(kept);
        lost
    }

    /// Whether this entry, or a checkpoint that contains it, survives a loss of power.
    pub(crate) fn keeps(&self, at: Position) -> bool {
        self.rows.as_ref().is_some_and(|rows| rows.at.index >= at.index)
            || self.flushed >= at.index && self.position(at.index).is_some_and(|held| held == at)
    }
}

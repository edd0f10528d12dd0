//! One change, as the history keeps it and as readers get it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::{Revision, TenantId, WallTime};
use crate::instance::Instance;
use crate::query::mark::Mark;

/// The kind of event that watchers get. The position of a variant is the stored format. New variants go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeKind {
    Registered,
    Updated,
    StatusChanged,
    Deregistered,
    Expired,
}

#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    pub revision: Revision,
    pub kind: ChangeKind,
    pub wall: WallTime,
    pub before: Option<&'a Arc<Instance>>,
    pub after: Option<&'a Arc<Instance>>,
    is_load_only: bool,
}

/// Whether a reader of the history gets the changes of the load alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loads {
    Included,
    Skipped,
}

impl<'a> Change<'a> {
    /// Whether a heartbeat has reported another load, and nothing else has changed.
    pub fn is_load_only(&self) -> bool {
        self.is_load_only
    }

    /// Whether the instance has the same registration before and after the change.
    pub(crate) fn keeps_registration(&self) -> bool {
        self.before.zip(self.after).is_some_and(|(before, after)| before.registration.is_same(&after.registration))
    }

    /// The instance after the change, or the removed one.
    pub fn instance(&self) -> &'a Arc<Instance> {
        self.after.or(self.before).expect("a change has a before or an after")
    }
}

/// A change as the history stores it. It takes half a cache line, because a query of an earlier revision scans all
/// records. Its revision follows from its position.
#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) before: Option<Arc<Instance>>,
    pub(crate) after: Option<Arc<Instance>>,
    pub(crate) wall: WallTime,
    kind: RecordKind,
    /// The mark of the replaced instance, or the default if there was none.
    pub(crate) mark: Mark,
}

/// It takes one byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RecordKind {
    Load,
    Other(ChangeKind),
}

impl Record {
    pub(crate) fn new(
        kind: ChangeKind,
        wall: WallTime,
        [before, after]: [Option<Arc<Instance>>; 2],
        mark: Mark,
    ) -> Self {
        let kind = match (kind, &before, &after) {
            (ChangeKind::Updated, Some(before), Some(after)) if before.differs_only_in_load(after) => {
                RecordKind::Load
            }
            _ => RecordKind::Other(kind),
        };
        Self { before, after, wall, kind, mark }
    }

    pub(super) fn is_load_only(&self) -> bool {
        self.kind == RecordKind::Load
    }

    pub(super) fn change(&self, revision: Revision) -> Change<'_> {
        let kind = match self.kind {
            RecordKind::Load => ChangeKind::Updated,
            RecordKind::Other(kind) => kind,
        };
        let (before, after) = (self.before.as_ref(), self.after.as_ref());
        Change { revision, kind, wall: self.wall, before, after, is_load_only: self.is_load_only() }
    }

    pub(crate) fn tenant(&self) -> &TenantId {
        &self.before.as_ref().or(self.after.as_ref()).expect("a change has a before or an after").tenant
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_fills_half_a_cache_line() {
        assert_eq!(size_of::<Record>(), 32);
    }
}

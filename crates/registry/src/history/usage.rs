//! What changes take of the history's limits.
//!
//! The same limits apply to memory, checkpoints and snapshots. So a change counts with what a checkpoint stores of it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::{Add, AddAssign, SubAssign};

use super::earlier::EarlierVersion;
use super::record::Record;
use crate::ids::Revision;
use crate::instance::BYTES_BESIDE_TEXTS;

/// What a version of an instance takes in memory, beside what [`crate::Instance::bytes`] counts.
const VERSION_BYTES: usize = 192;

/// A start searches each stored registration for secrets, also its shared part. So each one counts with this fraction
/// of that part, which bounds the time of the start.
const SHARED_TEXT_FRACTION: usize = 128;

/// How much history to keep. If either limit is exceeded, old changes are dropped.
#[derive(Clone, Copy, Debug)]
pub struct HistoryLimits {
    /// Changes of the load alone do not count.
    pub changes_max: usize,
    /// The estimated size of what the changes replaced.
    pub bytes_max: usize,
}

impl Default for HistoryLimits {
    /// Enough for 60 s of 4,000 changes per second, at half a kilobyte each.
    fn default() -> Self {
        Self { changes_max: 250_000, bytes_max: 128 << 20 }
    }
}

impl HistoryLimits {
    /// How much of the limits a usage takes, by the limit that it is closer to. [`Self::all`] is the scale.
    pub(super) fn taken_by(self, usage: Usage) -> u128 {
        let by_changes = usage.changes as u128 * self.bytes_max.max(1) as u128;
        let by_bytes = usage.bytes as u128 * self.changes_max.max(1) as u128;
        by_changes.max(by_bytes)
    }

    pub(super) fn all(self) -> u128 {
        self.changes_max as u128 * self.bytes_max as u128
    }
}

/// How checkpoints store the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// Before the rules for tenants: all changes in one sequence. Each has the whole instance that it replaced, unless
    /// only the load changed.
    Whole,
    /// Each tenant has its own sequence, and a registration is stored only when it is replaced or removed.
    ByTenant,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    changes: usize,
    bytes: usize,
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { changes: self.changes + other.changes, bytes: self.bytes + other.bytes }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl SubAssign for Usage {
    fn sub_assign(&mut self, other: Self) {
        *self = Self { changes: self.changes - other.changes, bytes: self.bytes - other.bytes };
    }
}

/// The usage of some records of one tenant. A large text that replicas share counts once.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) usage: Usage,
    /// How many of the records have each shared text, by its address in memory.
    shared_texts: BTreeMap<usize, u32>,
}

impl Account {
    /// Returns by how much the usage has grown.
    pub(super) fn add(&mut self, record: &Record, form: Form) -> Usage {
        let (mut added, shared) = cost(record, form);
        if let Some(text) = shared {
            let records = self.shared_texts.entry(text.as_ptr().addr()).or_default();
            added.bytes += if *records == 0 { text.len() } else { 0 };
            *records += 1;
        }
        self.usage += added;
        added
    }

    /// Returns by how much the usage has shrunk.
    pub(super) fn remove(&mut self, record: &Record, form: Form) -> Usage {
        let (mut freed, shared) = cost(record, form);
        if let Some(text) = shared
            && let Entry::Occupied(mut records) = self.shared_texts.entry(text.as_ptr().addr())
        {
            *records.get_mut() -= 1;
            if *records.get() == 0 {
                records.remove();
                freed.bytes += text.len();
            }
        }
        self.usage -= freed;
        freed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.usage.bytes == 0
    }
}

/// What a record takes by itself, and the large text that it may share with others.
fn cost(record: &Record, form: Form) -> (Usage, Option<&str>) {
    let change = record.change(Revision(0));
    let is_compact = form == Form::ByTenant;
    let (replaced_bytes, shared) = match (change.before, change.after) {
        (None, _) => (BYTES_BESIDE_TEXTS, None),
        (Some(before), Some(after)) if change.is_load_only() || is_compact && change.keeps_registration() => {
            (VERSION_BYTES + EarlierVersion::bytes_between(before, after), None)
        }
        (Some(before), _) => {
            let shared = before.registration.large_shared_text().filter(|_| is_compact);
            let shared_bytes = shared.map_or(0, str::len);
            (before.bytes() - shared_bytes + shared_bytes / SHARED_TEXT_FRACTION, shared)
        }
    };
    let changes = usize::from(!change.is_load_only());
    (Usage { changes, bytes: size_of::<Record>() + replaced_bytes }, shared)
}

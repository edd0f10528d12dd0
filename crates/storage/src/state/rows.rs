//! The tables of a checkpoint.
//!
//! | column family | key                    | value                                                        |
//! |---------------|------------------------|--------------------------------------------------------------|
//! | `meta`        | `header`               | applied position, membership, everything that is not in rows |
//! | `meta`        | `wall_clock`           | maps cluster time to the wall clock                          |
//! | `deadlines`   | lease, big-endian      | when the lease expires                                       |
//! | `instances`   | tenant, 0, instance id | the instance                                                 |
//! | `history`     | revision, big-endian   | the changes from this revision up to the next row            |
//!
//! The registry defines all other tables, and [`Row`](rollcall_registry::state::Row) defines their keys. The older
//! ones have their own column families. The newer ones share the default family.

use std::sync::Arc;

use rocksdb::{ColumnFamily, DB, DEFAULT_COLUMN_FAMILY_NAME, IteratorMode, WriteBatch};
use rollcall_registry::state::{
    Delta, Header, HistoryDelta, ListedRow, ROW_FORMATS, Row, StoredChange, TableVisitor, TablesDelta, visit_table,
};
use rollcall_registry::{Instance, LeaseId, Revision, State, TenantId, WallClock};
use serde::{Deserialize, Serialize};

use super::terms::TermBounds;
use crate::codec::{self, Kind};
use crate::types::{LogId, SnapshotMeta, StoredMembership};

pub(super) const META: &str = "meta";
pub(super) const HEADER: &[u8] = b"header";
pub(super) const WALL_CLOCK: &[u8] = b"wall_clock";
pub(super) const TERMS: &[u8] = b"terms";

/// The column families of release 6e6da21. That release cannot open a database that has any other. For this reason,
/// later tables share the default family, and their keys start with the table's name. Until such a row is written, an
/// operator can go back to the release.
pub(super) const FAMILIES: [&str; 11] = [
    META,
    "deadlines",
    "instances",
    "history",
    "join_tokens",
    "definitions",
    "access_tokens",
    "rulings",
    "signatures",
    "federation",
    "foreign",
];

/// Everything in the state that is not in rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateHeader {
    #[serde(with = "crate::stored")]
    pub(crate) applied: Option<LogId>,
    #[serde(with = "crate::stored")]
    pub(crate) membership: StoredMembership,
    pub(crate) header: Header,
}

impl StateHeader {
    /// Whether revisions or cluster time would go back if this replaced the state (P6).
    pub(super) fn is_behind(&self, state: &State) -> bool {
        let Header { epoch, revision, now, .. } = self.header;
        (epoch, revision) < (state.epoch(), state.revision()) || now < state.now()
    }

    pub(super) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }
}

/// Returns a table's column family, and the prefix of its keys there.
pub(super) fn family_and_prefix(table: &str) -> (&str, Vec<u8>) {
    if FAMILIES.contains(&table) {
        (table, Vec::new())
    } else {
        (DEFAULT_COLUMN_FAMILY_NAME, [table.as_bytes(), &[0]].concat())
    }
}

/// A table. Its position is part of the snapshot format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "u32", try_from = "u32")]
pub(super) enum Table {
    Deadlines,
    Instances,
    History,
    /// A table that the registry defines, by its position in [`ROW_FORMATS`].
    Generic(usize),
}

impl From<Table> for u32 {
    fn from(table: Table) -> Self {
        match table {
            Table::Deadlines => 0,
            Table::Instances => 1,
            Table::History => 2,
            Table::Generic(position) => 3 + position as Self,
        }
    }
}

impl TryFrom<u32> for Table {
    type Error = &'static str;

    fn try_from(position: u32) -> Result<Self, &'static str> {
        Self::all().nth(position as usize).ok_or("unknown table")
    }
}

impl Table {
    /// In the order in which a state is built from them.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        [Self::Deadlines, Self::Instances, Self::History].into_iter().chain((0..ROW_FORMATS.len()).map(Self::Generic))
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Deadlines => "deadlines",
            Self::Instances => "instances",
            Self::History => "history",
            Self::Generic(position) => ROW_FORMATS[position].table,
        }
    }

    pub(super) fn kind(self) -> Kind {
        match self {
            Self::Deadlines => Kind::Deadline,
            Self::Instances => Kind::Instance,
            Self::History => Kind::History,
            Self::Generic(position) => Kind::Row(&ROW_FORMATS[position]),
        }
    }

    pub(super) fn family(self, db: &DB) -> &ColumnFamily {
        cf(db, family_and_prefix(self.name()).0)
    }

    /// Every key of the table starts with this prefix, and no other key in the column family does.
    pub(super) fn prefix(self) -> Vec<u8> {
        family_and_prefix(self.name()).1
    }

    pub(super) fn key<R: Row>(self, key: &R::Key) -> Vec<u8> {
        [self.prefix(), R::key_bytes(key)].concat()
    }
}

pub(super) fn cf<'a>(db: &'a DB, name: &str) -> &'a ColumnFamily {
    db.cf_handle(name).expect("every column family was opened with the database")
}

fn revision_key(revision: Revision) -> [u8; 8] {
    revision.0.to_be_bytes()
}

fn lease_key(lease: LeaseId) -> [u8; 8] {
    lease.0.to_be_bytes()
}

/// A tenant's name contains no zero byte, so every instance has its own key.
pub(super) fn instance_key(tenant: &TenantId, id: &str) -> Vec<u8> {
    [tenant.as_str().as_bytes(), &[0], id.as_bytes()].concat()
}

/// Whether [`instance_key`] returns this key.
pub(super) fn is_instance_key(key: &[u8], tenant: &TenantId, id: &str) -> bool {
    let rest = key.strip_prefix(tenant.as_str().as_bytes()).and_then(|rest| rest.strip_prefix(&[0]));
    rest == Some(id.as_bytes())
}

/// Estimates how much [`put_delta`] and [`put_past`] add to a batch. It is more often too high than too low.
pub(super) fn delta_bytes(delta: &Delta) -> usize {
    /// The key, its length, and the record except for the registration and reported metadata.
    const OVERHEAD_BYTES: usize = 128;
    let of_instance = |instance: &Arc<Instance>| -> usize {
        instance.tenant.as_str().len() + instance.id().len() + instance.bytes() + OVERHEAD_BYTES
    };
    let before = delta.history.changes.iter().map(|change| change.bytes() + OVERHEAD_BYTES);
    let instances: usize = delta.instances.iter().map(of_instance).chain(before).sum();
    let others = delta.deadlines.len() + delta.removed.len() + delta.removed_leases.len();
    instances + delta.tables.bytes() + others * OVERHEAD_BYTES / 2
}

/// Adds the changes since the last checkpoint to a batch.
pub(super) fn put_delta(db: &DB, batch: &mut WriteBatch, delta: &Delta) {
    let (deadlines, instances) = (Table::Deadlines.family(db), Table::Instances.family(db));
    for (tenant, id) in &delta.removed {
        batch.delete_cf(instances, instance_key(tenant, id.as_str()));
    }
    for lease in &delta.removed_leases {
        batch.delete_cf(deadlines, lease_key(*lease));
    }
    let mut record = Vec::new();
    for instance in &delta.instances {
        let key = instance_key(&instance.tenant, instance.id());
        codec::encode_record_into(&mut record, Kind::Instance, &key, &**instance);
        batch.put_cf(instances, key, &record);
    }
    for (lease, deadline) in &delta.deadlines {
        let key = lease_key(*lease);
        codec::encode_record_into(&mut record, Kind::Deadline, &key, deadline);
        batch.put_cf(deadlines, key, &record);
    }
    for position in 0..ROW_FORMATS.len() {
        visit_table(position, PutRows { db, batch, table: Table::Generic(position), delta: &delta.tables });
    }
}

struct PutRows<'a> {
    db: &'a DB,
    batch: &'a mut WriteBatch,
    table: Table,
    delta: &'a TablesDelta,
}

impl TableVisitor for PutRows<'_> {
    type Output = ();

    fn visit<R: ListedRow>(self) {
        let (family, delta) = (self.table.family(self.db), R::delta(self.delta));
        for key in &delta.removed {
            self.batch.delete_cf(family, self.table.key::<R>(key));
        }
        for row in &delta.put {
            let key = self.table.key::<R>(&row.key());
            self.batch.put_cf(family, &key, codec::encode_record(self.table.kind(), &key, row));
        }
    }
}

/// Maximum number of changes in one row of the history.
const PAST_CHANGES: usize = 1_024;
/// A row of the history ends at about this size. A single change may be larger.
const PAST_BYTES: usize = 128 << 10;

/// Adds the changes of the history since the last checkpoint to a batch.
pub(super) fn put_past(db: &DB, batch: &mut WriteBatch, past: &HistoryDelta) -> Result<(), rocksdb::Error> {
    let history = Table::History.family(db);
    let mut first = past.first;
    let mut rest = &past.changes[..];
    while !rest.is_empty() {
        let mut bytes = 0;
        let fitting = rest.iter().take(PAST_CHANGES).take_while(|change| {
            let fits = bytes < PAST_BYTES;
            bytes += change.bytes();
            fits
        });
        let (row, later) = rest.split_at(fitting.count());
        let key = revision_key(first);
        let record = match row.iter().map(StoredChange::as_whole).collect::<Option<Vec<_>>>() {
            Some(whole) => codec::encode_record(Kind::History, &key, &whole),
            None => codec::encode_record(Kind::HistoryWithLoads, &key, &row),
        };
        batch.put_cf(history, key, record);
        first.0 += row.len() as u64;
        rest = later;
    }
    // A row is obsolete if the next row starts at or before the first revision that the state still remembers.
    let first_known = revision_key(Revision(past.forgotten.0.saturating_add(1)));
    let mut row_before: Option<Box<[u8]>> = None;
    for row in db.iterator_cf(history, IteratorMode::Start) {
        let (key, _) = row?;
        if *key > first_known[..] {
            return Ok(());
        }
        if let Some(useless) = row_before.replace(key) {
            batch.delete_cf(history, useless);
        }
    }
    if let Some(last) = row_before.filter(|_| revision_key(past.first) <= first_known) {
        batch.delete_cf(history, last);
    }
    Ok(())
}

pub(super) fn put_wall_clock(db: &DB, batch: &mut WriteBatch, clock: &WallClock) {
    batch.put_cf(cf(db, META), WALL_CLOCK, codec::encode_record(Kind::WallClock, WALL_CLOCK, clock));
}

pub(super) fn put_terms(db: &DB, batch: &mut WriteBatch, terms: &TermBounds) {
    batch.put_cf(cf(db, META), TERMS, codec::encode_record(Kind::TermBounds, TERMS, terms));
}

pub(super) fn put_header(db: &DB, batch: &mut WriteBatch, header: &StateHeader) {
    batch.put_cf(cf(db, META), HEADER, codec::encode_record(Kind::StateHeader, HEADER, header));
}

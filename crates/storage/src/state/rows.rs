//! The tables of a checkpoint.
//!
//! | column family | key                    | value                                                        |
//! |---------------|------------------------|--------------------------------------------------------------|
//! | `meta`        | `header`               | applied position, membership, everything that is not in rows |
//! | `meta`        | `wall_clock`           | maps cluster time to the wall clock                          |
//! | `deadlines`   | lease, big-endian      | when the lease expires                                       |
//! | `instances`   | tenant, 0, instance id | the instance                                                 |
//! | `history`     | see [`super::past`]    | changes of instances                                         |
//! | default       | `texts`, 0, hash       | a large part of registrations, see [`super::texts`]          |
//! | default       | `downs`, 0, service    | a service that went down                                     |
//!
//! The registry defines all other tables, and [`Row`](rollcall_registry::state::Row) defines their keys. The older
//! ones have their own column families. The newer ones share the default family.

use std::sync::Arc;

use rocksdb::{ColumnFamily, DB, DEFAULT_COLUMN_FAMILY_NAME, WriteBatch};
use rollcall_registry::state::{Delta, Header, ListedRow, ROW_FORMATS, Row, TableVisitor, TablesDelta, visit_table};
use rollcall_registry::{Instance, LARGE_TEXT_BYTES_MIN, LeaseId, State, TenantId, WallClock};
use serde::{Deserialize, Serialize};

use super::frames::SnapshotError;
use super::past::{TenantRows, put_past};
use super::terms::TermBounds;
use super::texts::{References, RowWriter, has_large_text};
use crate::codec::{self, CodecError, Kind};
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

/// A table. A state is built from them in this order. A snapshot names them by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "u32", try_from = "u32")]
pub(super) enum Table {
    Texts,
    Deadlines,
    Instances,
    History,
    Downs,
    /// A table that the registry defines, by its position in [`ROW_FORMATS`].
    Generic(usize),
}

/// The last number that all releases know. Tables that came later are sent under this number.
const TABLE_NUMBER_MAX: u32 = 9;

impl From<Table> for u32 {
    fn from(table: Table) -> Self {
        let number = Table::numbered().position(|numbered| numbered == table);
        number.map_or(TABLE_NUMBER_MAX, |number| TABLE_NUMBER_MAX.min(number as Self))
    }
}

impl TryFrom<u32> for Table {
    type Error = &'static str;

    fn try_from(number: u32) -> Result<Self, &'static str> {
        Self::numbered().nth(number as usize).ok_or("unknown table")
    }
}

impl Table {
    /// In their order.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let own = [Self::Texts, Self::Deadlines, Self::Instances, Self::History, Self::Downs];
        own.into_iter().chain((0..ROW_FORMATS.len()).map(Self::Generic))
    }

    fn numbered() -> impl Iterator<Item = Self> {
        Self::all().filter(|table| !matches!(table, Self::Texts | Self::Downs))
    }

    /// The table of a record that was sent under this one's number. A record begins with its kind, and each table
    /// without a number has one kind.
    pub(super) fn of_record(self, record: &[u8]) -> Self {
        let has_record = |table: &Self| record.first() == Some(&table.kind().number());
        Self::all().filter(|table| u32::from(*table) == u32::from(self)).find(has_record).unwrap_or(self)
    }

    pub(super) fn misplaced(self) -> SnapshotError {
        SnapshotError::Key { table: self.name() }
    }

    pub(super) fn unreadable(self) -> impl FnOnce(CodecError) -> SnapshotError {
        move |source| SnapshotError::Row { table: self.name(), source }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Deadlines => "deadlines",
            Self::Instances => "instances",
            Self::History => "history",
            Self::Texts => "texts",
            Self::Downs => "downs",
            Self::Generic(position) => ROW_FORMATS[position].table,
        }
    }

    pub(super) fn kind(self) -> Kind {
        match self {
            Self::Deadlines => Kind::Deadline,
            Self::Instances => Kind::Instance,
            Self::History => Kind::History,
            Self::Texts => Kind::Text,
            Self::Downs => Kind::Down,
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

/// What the next checkpoint must know about the stored rows, to delete those that it makes obsolete. A loader builds it.
#[derive(Debug, Default)]
pub(super) struct RowIndex {
    pub(super) references: References,
    pub(super) tenant_rows: TenantRows,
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

/// Estimates how much a delta adds to a batch, apart from new texts. It is more often too high than too low.
pub(super) fn delta_bytes(delta: &Delta) -> usize {
    /// The key, its length, and the record except for the registration and reported metadata.
    const OVERHEAD_BYTES: usize = 128;
    let row_bytes_max = if delta.past.is_some() { 2 * LARGE_TEXT_BYTES_MIN } else { usize::MAX };
    let of_instance =
        |instance: &Arc<Instance>| instance.tenant.as_str().len() + instance.id().len() + instance.bytes();
    let of_tenants = delta.past.iter().flat_map(|past| past.tenants.values()).flat_map(|own| &own.changes);
    let changes = delta.history.changes.iter().chain(of_tenants.map(|(_, change)| change));
    let rows = delta.instances.iter().map(of_instance).chain(changes.map(|change| change.bytes()));
    let instances: usize = rows.map(|bytes| bytes.min(row_bytes_max) + OVERHEAD_BYTES).sum();
    let others = delta.deadlines.len() + delta.removed.len() + delta.removed_leases.len();
    instances + delta.tables.bytes() + others * OVERHEAD_BYTES / 2
}

/// Adds the changes since the last checkpoint to a batch, except for [`Delta::history`].
pub(super) fn put_delta(db: &DB, batch: &mut WriteBatch, index: &mut RowIndex, delta: &Delta) {
    let mut writer = RowWriter::new(db, batch, &mut index.references);
    for (tenant, id) in &delta.removed {
        writer.delete(Table::Instances, &instance_key(tenant, id.as_str()));
    }
    let mut record = Vec::new();
    for instance in &delta.instances {
        let key = instance_key(&instance.tenant, instance.id());
        // The previous release reads no references.
        if delta.past.is_some() && has_large_text(instance) {
            codec::encode_record_into(&mut record, Kind::InstanceWithTexts, &key, &writer.instance(instance));
        } else {
            codec::encode_record_into(&mut record, Kind::Instance, &key, &**instance);
        }
        writer.put(Table::Instances, key, &record);
    }
    if let Some(past) = &delta.past {
        put_past(&mut writer, &mut index.tenant_rows, past);
    }
    writer.finish();

    let deadlines = Table::Deadlines.family(db);
    for lease in &delta.removed_leases {
        batch.delete_cf(deadlines, lease_key(*lease));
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

pub(super) fn put_wall_clock(db: &DB, batch: &mut WriteBatch, clock: &WallClock) {
    batch.put_cf(cf(db, META), WALL_CLOCK, codec::encode_record(Kind::WallClock, WALL_CLOCK, clock));
}

pub(super) fn put_terms(db: &DB, batch: &mut WriteBatch, terms: &TermBounds) {
    batch.put_cf(cf(db, META), TERMS, codec::encode_record(Kind::TermBounds, TERMS, terms));
}

pub(super) fn put_header(db: &DB, batch: &mut WriteBatch, header: &StateHeader) {
    batch.put_cf(cf(db, META), HEADER, codec::encode_record(Kind::StateHeader, HEADER, header));
}

//! The rows of the history, and of the services that are down.
//!
//! The table `history` has one of two forms. Before the rules for tenants, it is one sequence, as the previous release
//! reads it. With them, each tenant has its own rows, so that those of a busy tenant can go while older ones stay.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rocksdb::{DB, IteratorMode, WriteBatch};
use rollcall_registry::state::{
    DownFacts, DownKey, HistoryDelta, PastDelta, StoredChange, TenantChanges, WholeChange,
};
use rollcall_registry::{ChangeKind, Floor, Instance, Revision, TenantId, WallTime};
use serde::{Deserialize, Serialize};

use super::frames::{Row, SnapshotError};
use super::rows::{RowIndex, Table};
use super::texts::{InstanceRow, LoadedTexts, RowWriter, has_large_text};
use crate::codec::{self, Kind};

/// Maximum number of changes in one row of the history.
const ROW_CHANGES_MAX: usize = 1_024;
/// A row of the history ends at about this size. A single change may be larger.
const ROW_BYTES: usize = 128 << 10;

/// No revision and no name of a tenant begins with this byte.
const FLOOR_KEY: [u8; 1] = [u8::MAX];

/// Consecutive changes of one tenant. The order of the fields is the stored format.
#[derive(Debug, Serialize, Deserialize)]
struct TenantRow {
    tenant: TenantId,
    /// The tenant's last change before these, or the floor of its history.
    previous: Floor,
    changes: Vec<(Revision, ChangeRow)>,
}

/// The position of a variant is the stored format.
#[derive(Debug, Serialize, Deserialize)]
enum ChangeRow {
    Plain(StoredChange),
    WithTexts { kind: ChangeKind, wall: WallTime, before: InstanceRow },
}

/// The time of the last change of each stored row, by its tenant and by the revision of that change.
#[derive(Debug, Default)]
pub(super) struct TenantRows(BTreeMap<TenantId, BTreeMap<Revision, WallTime>>);

fn revision_key(revision: Revision) -> [u8; 8] {
    revision.0.to_be_bytes()
}

fn tenant_row_key(tenant: &TenantId, last: Revision) -> Vec<u8> {
    [tenant.as_str().as_bytes(), &[0], &revision_key(last)].concat()
}

fn down_key(DownKey { tenant, service, is_foreseen }: &DownKey) -> Vec<u8> {
    [&Table::Downs.prefix(), tenant.as_str().as_bytes(), &[0, u8::from(*is_foreseen)], service.as_bytes()].concat()
}

/// Divides changes into rows.
fn in_rows<T>(mut rest: &[T], bytes_of: impl Fn(&T) -> usize) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = rest.iter().take(ROW_CHANGES_MAX).take_while(|change| {
            let fits = bytes < ROW_BYTES;
            bytes += bytes_of(change);
            fits
        });
        rest.split_off(..fitting.count()).filter(|row| !row.is_empty())
    })
}

/// Adds the changes of the one sequence since the last checkpoint to a batch.
pub(super) fn put_sequence(db: &DB, batch: &mut WriteBatch, delta: &HistoryDelta) -> Result<(), rocksdb::Error> {
    let history = Table::History.family(db);
    let mut first = delta.first;
    for row in in_rows(&delta.changes, StoredChange::bytes) {
        let key = revision_key(first);
        let record = match row.iter().map(StoredChange::as_whole).collect::<Option<Vec<_>>>() {
            Some(whole) => codec::encode_record(Kind::History, &key, &whole),
            None => codec::encode_record(Kind::HistoryWithLoads, &key, &row),
        };
        batch.put_cf(history, key, record);
        first.0 += row.len() as u64;
    }
    // A row is obsolete if the next row starts at or before the first revision that the state still remembers.
    let first_known = revision_key(Revision(delta.forgotten.0.saturating_add(1)));
    let mut row_before: Option<Box<[u8]>> = None;
    for row in db.iterator_cf(history, IteratorMode::Start) {
        let (key, _) = row?;
        if *key > first_known[..] {
            break;
        }
        if let Some(useless) = row_before.replace(key) {
            batch.delete_cf(history, useless);
        }
    }
    if let Some(last) = row_before.filter(|_| revision_key(delta.first) <= first_known) {
        batch.delete_cf(history, last);
    }
    Ok(())
}

pub(super) fn put_past<'a>(writer: &mut RowWriter<'a>, stored: &mut TenantRows, past: &'a PastDelta) {
    stored.0.retain(|tenant, rows| {
        let forgotten = past.tenants.get(tenant).map_or(Revision(u64::MAX), |own| own.floor.revision);
        for (last, _) in rows.extract_if(..=forgotten, |_, _| true) {
            writer.delete(Table::History, &tenant_row_key(tenant, last));
        }
        !rows.is_empty()
    });
    for (tenant, changes) in past.tenants.iter().filter(|(_, own)| !own.changes.is_empty()) {
        put_changes(writer, stored.0.entry(tenant.clone()).or_default(), tenant, changes);
    }
    let floor = codec::encode_record(Kind::HistoryFloor, &FLOOR_KEY, &past.floor_of_others);
    writer.put(Table::History, FLOOR_KEY.to_vec(), &floor);
    for (key, down) in &past.downs {
        let row_key = down_key(key);
        match down {
            Some(down) => {
                let row = (writer.instance(&down.instance), DownFacts::new(key, down));
                let record = codec::encode_record(Kind::Down, &row_key, &row);
                writer.put(Table::Downs, row_key, &record);
            }
            None => writer.delete(Table::Downs, &row_key),
        }
    }
}

/// `stored` has the tenant's rows that are not obsolete.
fn put_changes<'a>(
    writer: &mut RowWriter<'a>,
    stored: &mut BTreeMap<Revision, WallTime>,
    tenant: &TenantId,
    TenantChanges { floor, changes }: &'a TenantChanges,
) {
    for row in in_rows(changes, |(_, change)| change.bytes()) {
        let previous = stored.last_key_value().map_or(*floor, |(&revision, &wall)| Floor { revision, wall });
        let (last, last_change) = row.last().expect("a row has a change");
        stored.insert(*last, last_change.wall());
        let changes = row.iter().map(|(revision, change)| (*revision, change_row(writer, change))).collect();
        let (key, row) = (tenant_row_key(tenant, *last), TenantRow { tenant: tenant.clone(), previous, changes });
        let record = codec::encode_record(Kind::TenantHistory, &key, &row);
        writer.put(Table::History, key, &record);
    }
}

fn change_row<'a>(writer: &mut RowWriter<'a>, change: &'a StoredChange) -> ChangeRow {
    match change {
        StoredChange::Whole(WholeChange { kind, wall, before: Some(before) }) if has_large_text(before) => {
            ChangeRow::WithTexts { kind: *kind, wall: *wall, before: writer.instance(before) }
        }
        _ => ChangeRow::Plain(change.clone()),
    }
}

/// A decoded row of the table `history`.
pub(super) enum HistoryRow {
    /// With the revision of the first change.
    Sequence(Revision, Vec<StoredChange>),
    OfTenant(TenantId, TenantChanges),
    FloorOfOthers(Floor),
}

pub(super) fn decode_history(
    row: Row<'_>,
    texts: &LoadedTexts,
    index: &Mutex<RowIndex>,
) -> Result<HistoryRow, SnapshotError> {
    let table = Table::History;
    if row.is(Kind::HistoryFloor) {
        return row.decode(table, Kind::HistoryFloor).map(HistoryRow::FloorOfOthers);
    }
    if !row.is(Kind::TenantHistory) {
        let first = Revision(u64::from_be_bytes(row.key.try_into().map_err(|_| table.misplaced())?));
        let changes = match row.is(Kind::HistoryWithLoads) {
            true => row.decode(table, Kind::HistoryWithLoads)?,
            false => row.decode::<Vec<_>>(table, Kind::History)?.into_iter().map(StoredChange::Whole).collect(),
        };
        return Ok(HistoryRow::Sequence(first, changes));
    }
    let TenantRow { tenant, previous, changes: stored } = row.decode(table, Kind::TenantHistory)?;
    let (mut changes, mut used) = (Vec::with_capacity(stored.len()), Vec::new());
    for (revision, change) in stored {
        let change = match change {
            ChangeRow::Plain(change) => change,
            ChangeRow::WithTexts { kind, wall, before } => {
                let before = Some(Arc::new(texts.instance(before, &mut used)?));
                StoredChange::Whole(WholeChange { kind, wall, before })
            }
        };
        changes.push((revision, change));
    }
    let last = changes.last().filter(|(last, _)| row.key == tenant_row_key(&tenant, *last));
    let (last, last_change) = last.ok_or_else(|| table.misplaced())?;
    let mut index = index.lock();
    index.references.note(table, row.key, used);
    index.tenant_rows.0.entry(tenant.clone()).or_default().insert(*last, last_change.wall());
    Ok(HistoryRow::OfTenant(tenant, TenantChanges { floor: previous, changes }))
}

pub(super) fn decode_down(
    row: Row<'_>,
    texts: &LoadedTexts,
    index: &Mutex<RowIndex>,
) -> Result<(Instance, DownFacts), SnapshotError> {
    let (table, mut used) = (Table::Downs, Vec::new());
    let (instance, facts): (InstanceRow, DownFacts) = row.decode(table, Kind::Down)?;
    let instance = texts.instance(instance, &mut used)?;
    let service = instance.registration().name.into();
    if row.key != down_key(&DownKey { tenant: instance.tenant.clone(), service, is_foreseen: facts.is_foreseen }) {
        return Err(table.misplaced());
    }
    index.lock().references.note(table, row.key, used);
    Ok((instance, facts))
}

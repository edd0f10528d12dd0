//! The large parts of registrations. Each is stored once, under its hash, and other rows refer to it.
//!
//! So a report rewrites only the rest of an instance's row, and replicas with equal tools share them. A text is deleted
//! in the same batch as its last reference.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use arcstr::ArcStr;
use rocksdb::{DB, WriteBatch};
use rollcall_registry::{Instance, InstanceState, LARGE_TEXT_BYTES_MIN, PackedRegistration, TenantId};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::frames::SnapshotError;
use super::rows::Table;
use crate::codec::{self, Kind};

/// SHA-256, because clients choose the texts, and must not be able to make two of them collide.
pub(super) type TextId = [u8; 32];

/// The position of a variant is the stored format.
#[derive(Debug, Serialize, Deserialize)]
enum Text {
    Inline(String),
    Stored(TextId),
}

/// An instance whose large texts are in rows of their own. The order of the fields is the stored format.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct InstanceRow {
    tenant: TenantId,
    /// Divided as in memory, so that instances share the same part again after a start.
    registration: [Text; 2],
    state: InstanceState,
}

pub(super) fn has_large_text(instance: &Instance) -> bool {
    instance.registration.own_and_shared().iter().any(|text| text.len() >= LARGE_TEXT_BYTES_MIN)
}

fn text_key(id: &TextId) -> Vec<u8> {
    [&Table::Texts.prefix(), &id[..]].concat()
}

/// Which stored rows refer to which texts.
#[derive(Debug, Default)]
pub(super) struct References {
    /// Only rows with a reference are here.
    by_row: BTreeMap<Table, BTreeMap<Vec<u8>, Vec<TextId>>>,
    counts: BTreeMap<TextId, u32>,
}

impl References {
    /// Adds a row that is stored already.
    pub(super) fn note(&mut self, table: Table, key: &[u8], texts: Vec<TextId>) {
        if !texts.is_empty() {
            texts.iter().for_each(|id| *self.counts.entry(*id).or_default() += 1);
            self.by_row.entry(table).or_default().insert(key.to_vec(), texts);
        }
    }
}

/// Adds rows that may refer to texts to a batch, together with the texts that are new.
pub(super) struct RowWriter<'a> {
    db: &'a DB,
    batch: &'a mut WriteBatch,
    references: &'a mut References,
    /// By address, so that a text that many instances share is hashed once. The lifetime keeps them in place.
    hashed: BTreeMap<usize, TextId>,
    /// The references of the next row.
    used: Vec<TextId>,
    /// The references of replaced rows. They count until the end, because a later row may need the same text.
    released: Vec<TextId>,
}

impl<'a> RowWriter<'a> {
    pub(super) fn new(db: &'a DB, batch: &'a mut WriteBatch, references: &'a mut References) -> Self {
        Self { db, batch, references, hashed: BTreeMap::new(), used: Vec::new(), released: Vec::new() }
    }

    /// The stored form of an instance. It must be in the record of the next [`Self::put`].
    pub(super) fn instance(&mut self, instance: &'a Instance) -> InstanceRow {
        let registration = instance.registration.own_and_shared().map(|text| self.text(text));
        InstanceRow { tenant: instance.tenant.clone(), registration, state: InstanceState::of(instance) }
    }

    fn text(&mut self, text: &'a str) -> Text {
        if text.len() < LARGE_TEXT_BYTES_MIN {
            return Text::Inline(text.to_owned());
        }
        let id = *self.hashed.entry(text.as_ptr().addr()).or_insert_with(|| Sha256::digest(text).into());
        let count = self.references.counts.entry(id).or_default();
        if *count == 0 {
            let key = text_key(&id);
            self.batch.put_cf(Table::Texts.family(self.db), &key, codec::encode_record(Kind::Text, &key, &text));
        }
        *count += 1;
        self.used.push(id);
        Text::Stored(id)
    }

    pub(super) fn put(&mut self, table: Table, key: Vec<u8>, record: &[u8]) {
        self.batch.put_cf(table.family(self.db), &key, record);
        self.release(table, &key);
        if !self.used.is_empty() {
            self.references.by_row.entry(table).or_default().insert(key, std::mem::take(&mut self.used));
        }
    }

    pub(super) fn delete(&mut self, table: Table, key: &[u8]) {
        self.batch.delete_cf(table.family(self.db), key);
        self.release(table, key);
    }

    fn release(&mut self, table: Table, key: &[u8]) {
        let texts = self.references.by_row.get_mut(&table).and_then(|rows| rows.remove(key));
        self.released.extend(texts.into_iter().flatten());
    }

    /// Deletes the texts that no row needs any more.
    pub(super) fn finish(self) {
        for id in self.released {
            let Entry::Occupied(mut count) = self.references.counts.entry(id) else {
                unreachable!("each reference is counted");
            };
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
                self.batch.delete_cf(Table::Texts.family(self.db), text_key(&id));
            }
        }
    }
}

/// The texts of a snapshot. They come before all rows that refer to them.
#[derive(Debug, Default)]
pub(super) struct LoadedTexts(BTreeMap<TextId, ArcStr>);

impl LoadedTexts {
    pub(super) fn add(&mut self, key: &[u8], record: &[u8]) -> Result<(), SnapshotError> {
        let table = Table::Texts;
        let id = key.strip_prefix(&table.prefix()[..]).and_then(|id| id.try_into().ok());
        let text: String = codec::decode_record(Kind::Text, key, record).map_err(table.unreadable())?;
        self.0.insert(id.ok_or_else(|| table.misplaced())?, text.into());
        Ok(())
    }

    /// Adds the texts that the instance refers to to `used`.
    pub(super) fn instance(&self, row: InstanceRow, used: &mut Vec<TextId>) -> Result<Instance, SnapshotError> {
        let [own, shared] = row.registration.map(|text| match text {
            Text::Inline(text) if text.is_empty() => Some(ArcStr::new()),
            Text::Inline(text) => Some(text.into()),
            Text::Stored(id) => self.0.get(&id).cloned().inspect(|_| used.push(id)),
        });
        let registration = own.zip(shared).and_then(|parts| PackedRegistration::from_own_and_shared(parts.into()));
        Ok(row.state.with(row.tenant, registration.ok_or(SnapshotError::Text)?))
    }
}

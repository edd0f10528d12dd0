//! The tables beside the instances: tokens, definitions, tenant settings, signatures, peer clusters and their
//! instances, machines and checks. A change of a row takes no revision and causes no event.
//!
//! The macro call at the end lists all tables. A [`Row`] defines its stored form. A [`Table`] holds rows in memory,
//! with its own indexes. [`TrackedTable`] updates the digest and the next checkpoint with each change.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::access_tokens::AccessTokens;
use super::definition_authors::{AuthorKey, DefinitionAuthor};
use super::definitions::Definitions;
use super::dismissals::{Dismissals, ServiceDismissals};
use super::federation::Federation;
use super::foreign::ForeignEntries;
use super::join_tokens::{JoinToken, JoinTokenId};
use super::key_sets::{FetchedKeys, KeyOrigin};
use super::outages::Outages;
use super::rules::Rules;
use super::signatures::Signatures;
use super::tenancy::ClusterSwitches;
use super::tenant_settings::SettingsTable;
use super::{State, StateLoadError, StateLoader};
use crate::binding::{Binding, BindingKey};
use crate::digest::{DigestFields, RowSum, hash_row};
use crate::health::apply::check_rows::CheckRows;
use crate::health::apply::filter_orders::FilterOrders;
use crate::health::apply::holds::Holds;
use crate::health::apply::machines::Machines;
use crate::health::apply::silence::Silences;

/// The stored format of a table. It never changes, and no two tables share a name or number.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct RowFormat {
    pub table: &'static str,
    /// The number before each stored row. Other stored data has numbers too: see `Kind` in `storage::codec`. A test
    /// there finds a number that is used twice.
    pub kind: u8,
    /// The size of the largest row.
    pub bytes_max: usize,
}

impl fmt::Debug for RowFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.table)
    }
}

/// One row of a table. Its serde encoding, its key bytes and its digest are stored formats.
pub trait Row: Clone + fmt::Debug + Serialize + DeserializeOwned + Send + Sync + 'static {
    const FORMAT: RowFormat;

    type Key: Clone + fmt::Debug + Ord + Send + Sync;

    fn key(&self) -> Self::Key;

    /// The stored key. Different keys have different bytes.
    fn key_bytes(key: &Self::Key) -> Vec<u8>;

    /// Adds all fields of the row. Different rows must have different digests, also in different tables. So a new table
    /// first adds a word that no other table has.
    fn digest(&self, fields: &mut DigestFields);

    /// Why the row is invalid, if it is. It checks the same limits as the commands. The loader calls it before it adds
    /// the row.
    fn fault(&self, state: &State) -> Option<&'static str>;

    /// Estimates how much a checkpoint writes for the row, rather too much than too little.
    fn bytes(&self) -> usize {
        2_048
    }
}

type RowOf<T> = <T as Table>::Row;
type KeyOf<T> = <RowOf<T> as Row>::Key;

/// The rows of a table in memory. A table without its own indexes is a `BTreeMap`.
pub trait Table: fmt::Debug + Default {
    type Row: Row;

    fn row(&self, key: &KeyOf<Self>) -> Option<Self::Row>;

    /// The caller has removed any row with this key.
    fn insert(&mut self, key: KeyOf<Self>, row: Self::Row);

    fn remove(&mut self, key: &KeyOf<Self>) -> Option<Self::Row>;

    fn rows(&self) -> impl Iterator<Item = Self::Row>;

    /// # Panics
    /// If the table contradicts itself or the rest of the state.
    fn assert_consistent(&self, _state: &State) {}
}

impl<R: Row> Table for BTreeMap<R::Key, R> {
    type Row = R;

    fn row(&self, key: &R::Key) -> Option<R> {
        self.get(key).cloned()
    }

    fn insert(&mut self, key: R::Key, row: R) {
        BTreeMap::insert(self, key, row);
    }

    fn remove(&mut self, key: &R::Key) -> Option<R> {
        BTreeMap::remove(self, key)
    }

    fn rows(&self) -> impl Iterator<Item = R> {
        self.values().cloned()
    }
}

/// The changes of a table since the last checkpoint. Apply `removed` first.
#[derive(Debug)]
pub struct TableDelta<R: Row> {
    pub removed: Vec<R::Key>,
    pub put: Vec<R>,
}

impl<R: Row> TableDelta<R> {
    fn write(self, rows: &mut BTreeMap<R::Key, R>) {
        for key in self.removed {
            assert!(rows.remove(&key).is_some(), "{key:?} was removed, but had no row");
        }
        rows.extend(self.put.into_iter().map(|row| (row.key(), row)));
    }

    fn bytes(&self) -> usize {
        self.put.iter().map(Row::bytes).sum::<usize>() + self.removed.len() * 256
    }
}

/// A table with its digest and its changes since the last checkpoint. Only its methods change rows.
#[derive(Debug)]
pub struct TrackedTable<T: Table> {
    table: T,
    /// The sum over the hashes of all rows.
    sum: RowSum,
    /// The keys of all rows that changed since the last checkpoint, and whether that checkpoint has the row.
    changed: BTreeMap<KeyOf<T>, bool>,
}

impl<T: Table> Default for TrackedTable<T> {
    fn default() -> Self {
        Self { table: T::default(), sum: RowSum::default(), changed: BTreeMap::new() }
    }
}

impl<T: Table> Deref for TrackedTable<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.table
    }
}

impl<T: Table> TrackedTable<T> {
    /// Adds a row, and returns the one that it replaces.
    pub(crate) fn put(&mut self, row: T::Row) -> Option<T::Row> {
        let key = row.key();
        let before = self.remove_row(&key);
        self.changed.entry(key.clone()).or_insert(before.is_some());
        self.insert_row(key, row);
        before
    }

    pub(crate) fn take(&mut self, key: &KeyOf<T>) -> Option<T::Row> {
        let row = self.remove_row(key)?;
        self.changed.entry(key.clone()).or_insert(true);
        Some(row)
    }

    fn insert_row(&mut self, key: KeyOf<T>, row: T::Row) {
        self.sum.add(hash_row(&row));
        self.table.insert(key, row);
    }

    fn remove_row(&mut self, key: &KeyOf<T>) -> Option<T::Row> {
        let row = self.table.remove(key)?;
        self.sum.remove(hash_row(&row));
        Some(row)
    }

    /// For data that the table keeps beside its rows. Checkpoints do not store it.
    pub(crate) fn table_mut(&mut self) -> &mut T {
        &mut self.table
    }

    /// Changes whenever a row changes.
    pub(crate) fn fingerprint(&self) -> u128 {
        self.sum.fingerprint()
    }

    fn take_delta(&mut self) -> TableDelta<T::Row> {
        let mut delta = TableDelta { removed: Vec::new(), put: Vec::new() };
        for (key, is_kept) in std::mem::take(&mut self.changed) {
            match self.table.row(&key) {
                Some(row) => delta.put.push(row),
                None if is_kept => delta.removed.push(key),
                // The row was added and removed since the last checkpoint.
                None => {}
            }
        }
        delta
    }

    fn assert_consistent(&self, state: &State) {
        let mut sum = RowSum::default();
        self.table.rows().for_each(|row| sum.add(hash_row(&row)));
        assert_eq!(self.sum, sum, "the digest does not match the rows of {:?}", RowOf::<T>::FORMAT);
        self.table.assert_consistent(state);
    }
}

/// A row whose table is in the list below.
pub trait ListedRow: Row {
    type Table: Table<Row = Self>;

    fn table(tables: &mut Tables) -> &mut TrackedTable<Self::Table>;

    fn delta(delta: &TablesDelta) -> &TableDelta<Self>;
}

/// An operation on one table, whichever it is.
pub trait TableVisitor {
    type Output;

    fn visit<R: ListedRow>(self) -> Self::Output;
}

impl State {
    /// Adds a row from a checkpoint, if it is valid. The digest alone proves only that the row was not damaged.
    pub(super) fn restore_row<R: ListedRow>(&mut self, row: R) -> Result<(), StateLoadError> {
        let key = row.key();
        let is_twice = R::table(&mut self.tables).row(&key).is_some();
        let fault = if is_twice { Some("it has two rows") } else { row.fault(self) };
        if let Some(fault) = fault {
            return Err(StateLoadError::row::<R>(&key, fault));
        }
        R::table(&mut self.tables).insert_row(key, row);
        Ok(())
    }
}

macro_rules! tables {
    ($($name:ident: $table:ty,)*) => {
        #[derive(Debug, Default)]
        pub struct Tables {
            $(pub(crate) $name: TrackedTable<$table>,)*
        }

        /// The changes of all tables since the last checkpoint.
        #[derive(Debug)]
        pub struct TablesDelta {
            $(pub $name: TableDelta<RowOf<$table>>,)*
        }

        impl TablesDelta {
            /// Estimates how much a checkpoint writes, rather too much than too little.
            pub fn bytes(&self) -> usize {
                [$(self.$name.bytes()),*].into_iter().sum()
            }
        }

        impl Tables {
            pub(super) fn take_delta(&mut self) -> TablesDelta {
                TablesDelta { $($name: self.$name.take_delta(),)* }
            }

            /// Changes whenever a row of any table changes.
            pub(crate) fn fingerprint(&self) -> u128 {
                [$(self.$name.fingerprint()),*].into_iter().fold(0, u128::wrapping_add)
            }

            pub(super) fn assert_consistent(&self, state: &State) {
                $(self.$name.assert_consistent(state);)*
            }
        }

        /// The rows of all tables, as checkpoints store them.
        #[derive(Clone, Debug, Default)]
        pub struct StoredTables {
            $(pub $name: BTreeMap<KeyOf<$table>, RowOf<$table>>,)*
        }

        impl StoredTables {
            pub(super) fn write(&mut self, delta: TablesDelta) {
                $(delta.$name.write(&mut self.$name);)*
            }

            pub(super) fn restore(&self, loader: &mut StateLoader) -> Result<(), StateLoadError> {
                $(self.$name.values().try_for_each(|row| loader.row(row.clone()))?;)*
                Ok(())
            }
        }

        $(impl ListedRow for RowOf<$table> {
            type Table = $table;

            fn table(tables: &mut Tables) -> &mut TrackedTable<$table> {
                &mut tables.$name
            }

            fn delta(delta: &TablesDelta) -> &TableDelta<Self> {
                &delta.$name
            }
        })*

        /// In the order of snapshots.
        pub const ROW_FORMATS: &[RowFormat] = &[$(RowOf::<$table>::FORMAT),*];

        /// Calls the visitor with the table at a position of [`ROW_FORMATS`].
        pub fn visit_table<V: TableVisitor>(position: usize, visitor: V) -> V::Output {
            let visits: &[fn(V) -> V::Output] = &[$(V::visit::<RowOf<$table>>),*];
            visits[position](visitor)
        }
    };
}

// The position is the format of snapshots. New tables go to the end.
tables! {
    join_tokens: BTreeMap<JoinTokenId, JoinToken>,
    definitions: Definitions,
    access_tokens: AccessTokens,
    settings: SettingsTable,
    signatures: Signatures,
    federation: Federation,
    foreign: ForeignEntries,
    checks: CheckRows,
    machines: Machines,
    bindings: BTreeMap<BindingKey, Binding>,
    definition_authors: BTreeMap<AuthorKey, DefinitionAuthor>,
    outages: Outages,
    key_sets: BTreeMap<KeyOrigin, Arc<FetchedKeys>>,
    rules: Rules,
    silences: Silences,
    holds: Holds,
    dismissals: Dismissals,
    filter_orders: FilterOrders,
    service_dismissals: ServiceDismissals,
    cluster_switches: ClusterSwitches,
}

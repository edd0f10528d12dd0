//! The digest of the whole state, updated with each change. It is a sum over all rows. So the order of changes does
//! not matter, and each change costs one subtraction and one addition.

use std::fmt;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::health::Health;
use crate::health::checks::{Check, CheckDefinition};
use crate::health::lifetime::Presence;
use crate::health::orders::Order;
use crate::health::spec::CheckSpec;
use crate::health::stored::StoredHealth;
use crate::ids::{ClusterTime, LeaseId, PrincipalId, TENANT_BYTES_MAX};
use crate::instance::Instance;
use crate::metadata::Metadata;
use crate::state::Row;

/// Equal states have equal digests. Different states have different digests, except with a probability of 2⁻¹²⁸.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest(pub u128);

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The sum over the hashes of all rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RowSum(u128);

impl RowSum {
    pub(crate) fn add(&mut self, row: u128) {
        self.0 = self.0.wrapping_add(row);
    }

    pub(crate) fn remove(&mut self, row: u128) {
        self.0 = self.0.wrapping_sub(row);
    }

    /// A number that changes whenever a row changes.
    pub(crate) fn fingerprint(self) -> u128 {
        self.0
    }

    /// Combines the sum with the parts of the state that are not rows.
    pub(crate) fn with_scalars(self, scalars: impl Iterator<Item = u64>) -> Digest {
        let mut hash = Xxh3::new();
        hash.update(&self.0.to_le_bytes());
        for scalar in scalars {
            hash.update(&scalar.to_le_bytes());
        }
        Digest(hash.digest128())
    }
}

pub(crate) fn hash_instance(instance: &Instance) -> u128 {
    // Destructured without `..`, so that no new field is forgotten.
    let Instance {
        tenant,
        registration,
        rare,
        reported_status,
        presence,
        lease,
        revision,
        created_revision,
        registered_at,
    } = instance;
    let (reported_metadata, superseded) = (rare.reported_metadata(), rare.superseded());
    let mut fields = DigestFields(Vec::with_capacity(registration.bytes() + ROW_BYTES_BESIDE));
    fields.text(tenant.as_str());
    fields.joined(registration.parts());
    fields.optional_text(reported_metadata.map(Metadata::as_packed));
    fields.text(reported_status.as_str());
    let presence = match presence {
        Presence::Present => 0,
        Presence::Lapsed => 1,
        Presence::Suspect => 2,
        Presence::Held => 3,
    };
    fields.numbers([presence, lease.0, revision.0, created_revision.0, registered_at.0]);
    fields.number(superseded.len() as u64);
    fields.numbers(superseded.iter().map(|lease| lease.0));
    // The list before has a length prefix, so rows with and without this text differ.
    fields.texts(rare.registered_by().map(PrincipalId::as_str));
    // Most instances have nothing of this kind.
    if rare.health() != Health::NONE {
        StoredHealth::of(rare.health()).digest(&mut fields);
    }
    xxh3_128(&fields.0)
}

pub(crate) fn hash_deadline(lease: LeaseId, deadline: ClusterTime) -> u128 {
    let mut row = [0; 16];
    row[..8].copy_from_slice(&lease.0.to_le_bytes());
    row[8..].copy_from_slice(&deadline.0.to_le_bytes());
    xxh3_128(&row)
}

pub(crate) fn hash_row(row: &impl Row) -> u128 {
    let mut fields = DigestFields(Vec::new());
    row.digest(&mut fields);
    xxh3_128(&fields.0)
}

/// The bytes of one row. Texts and lists have a length prefix, and numbers take eight bytes, so different rows have
/// different bytes.
///
/// The standard `Hash` could differ between compilers, but digests are stored and compared between nodes. All fields
/// go into one buffer: hashing it once takes a third of the time of hashing a dozen small pieces.
pub struct DigestFields(Vec<u8>);

/// The size of an instance's row without its registration and its rare fields: numbers, tenant and status.
const ROW_BYTES_BESIDE: usize = 11 * 8 + TENANT_BYTES_MAX + 16;

impl DigestFields {
    pub(crate) fn number(&mut self, number: u64) {
        self.0.extend_from_slice(&number.to_le_bytes());
    }

    pub(crate) fn numbers(&mut self, numbers: impl IntoIterator<Item = u64>) {
        numbers.into_iter().for_each(|number| self.number(number));
    }

    pub(crate) fn optional(&mut self, number: Option<u64>) {
        self.numbers([u64::from(number.is_some()), number.unwrap_or(0)]);
    }

    /// Without a length prefix, because the length is always the same.
    pub(crate) fn bytes<const N: usize>(&mut self, bytes: [u8; N]) {
        self.0.extend_from_slice(&bytes);
    }

    pub(crate) fn text(&mut self, text: &str) {
        self.number(text.len() as u64);
        self.0.extend_from_slice(text.as_bytes());
    }

    /// A text that is in two parts in memory.
    pub(crate) fn joined(&mut self, parts: [&str; 3]) {
        self.number(parts.iter().map(|part| part.len() as u64).sum());
        parts.iter().for_each(|part| self.0.extend_from_slice(part.as_bytes()));
    }

    pub(crate) fn texts<'a>(&mut self, texts: impl IntoIterator<Item = &'a str>) {
        texts.into_iter().for_each(|text| self.text(text));
    }

    pub(crate) fn optional_text(&mut self, text: Option<&str>) {
        self.number(u64::from(text.is_some()));
        self.text(text.unwrap_or_default());
    }

    pub(crate) fn checks(&mut self, checks: &[Check]) {
        self.number(checks.len() as u64);
        for Check { definition, version, state, output, since, is_copy: _ } in checks {
            let CheckDefinition { id, name, notes, source: _, remove_after_ms } = &**definition;
            self.texts([state.as_str(), id, name, notes, output]);
            self.optional_text(definition.spec().map(CheckSpec::json));
            [definition.ttl_ms(), *remove_after_ms].into_iter().for_each(|ms| self.optional(ms.map(u64::from)));
            self.numbers([*version, since.0]);
        }
    }

    pub(crate) fn order(&mut self, order: Option<&Order>) {
        self.number(u64::from(order.is_some()));
        if let Some(Order { reason, since }) = order {
            self.optional_text(reason.as_deref());
            self.number(since.0);
        }
    }
}

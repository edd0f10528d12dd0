//! Cursors: where a page ended, as opaque text. A cursor is valid for the same query at any node.

use std::fmt::Write;

use rollcall_registry::{Epoch, Filter, Position, Revision, Sort, TenantId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::params::RankQuery;

/// Twice the size of the largest position, which has an id of 256 bytes escaped as JSON, and room for the numbers.
const TEXT_BYTES_MAX: usize = 8_192;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub(crate) epoch: Epoch,
    /// The revision that all pages show.
    pub(crate) revision: Revision,
    pub(crate) position: Position,
    /// Identifies what else the ranking depends on. It must not change from page to page.
    #[serde(default)]
    pub(crate) ranked_by: u64,
    /// The hash of a [`CursorQuery`].
    #[serde(rename = "question")]
    query: u64,
}

/// The query that a cursor is valid for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CursorQuery<'a> {
    pub(crate) tenant: &'a TenantId,
    pub(crate) filter: &'a Filter,
    pub(crate) sort: Sort,
    pub(crate) rank: &'a RankQuery,
    /// Whether instances of other clusters match too.
    pub(crate) federated: bool,
}

/// Why a text is not a valid cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CursorError {
    #[error("is not a cursor of this cluster")]
    Invalid,
    #[error("belongs to another tenant, task, filter, sort or rank")]
    OtherQuery,
}

impl CursorQuery<'_> {
    pub(super) fn hash(self) -> u64 {
        let Self { tenant, filter, sort, rank, federated } = self;
        let query = (tenant, filter, sort, rank, federated);
        xxh3_64(&serde_json::to_vec(&query).expect("a filter has no failing serializer"))
    }
}

impl Cursor {
    pub(crate) fn new(
        epoch: Epoch,
        revision: Revision,
        position: Position,
        ranked_by: u64,
        query: CursorQuery<'_>,
    ) -> Self {
        Self { epoch, revision, position, ranked_by, query: query.hash() }
    }

    pub(crate) fn encode(&self) -> String {
        encode(self)
    }

    pub(crate) fn decode(text: &str, query: CursorQuery<'_>) -> Result<Self, CursorError> {
        let cursor: Self = decode(text)?;
        if cursor.query != query.hash() {
            return Err(CursorError::OtherQuery);
        }
        Ok(cursor)
    }
}

/// Writes a checksum and the cursor in hexadecimal.
pub(super) fn encode(cursor: &impl Serialize) -> String {
    let payload = serde_json::to_vec(cursor).expect("a cursor has no failing serializer");
    let mut text = format!("{:016x}", xxh3_64(&payload));
    for byte in payload {
        write!(text, "{byte:02x}").expect("writing to a string does not fail");
    }
    text
}

/// Reads what [`encode`] has written. The caller must check that the cursor belongs to its query.
pub(super) fn decode<T: DeserializeOwned>(text: &str) -> Result<T, CursorError> {
    let (sum, payload) = text.split_at_checked(16).ok_or(CursorError::Invalid)?;
    if text.len() > TEXT_BYTES_MAX {
        return Err(CursorError::Invalid);
    }
    let sum = u64::from_str_radix(sum, 16).map_err(|_| CursorError::Invalid)?;
    let payload = bytes_of_hex(payload).ok_or(CursorError::Invalid)?;
    if xxh3_64(&payload) != sum {
        return Err(CursorError::Invalid);
    }
    serde_json::from_slice(&payload).map_err(|_| CursorError::Invalid)
}

fn bytes_of_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let (pairs, rest) = text.as_bytes().as_chunks::<2>();
    if !rest.is_empty() {
        return None;
    }
    pairs.iter().map(|[high, low]| u8::try_from(digit(*high)? << 4 | digit(*low)?).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn by_rank<'a>(tenant: &'a TenantId, filter: &'a Filter, rank: &'a RankQuery) -> CursorQuery<'a> {
        CursorQuery { tenant, filter, sort: Sort::Rank, rank, federated: false }
    }

    fn cursor(tenant: &TenantId, filter: &Filter) -> Cursor {
        // Only the registry makes positions. This is the JSON of one.
        let position = serde_json::from_str(r#"{"score":490,"lease":0,"id":"web-1\u00e9","total":9}"#).unwrap();
        Cursor::new(Epoch(3), Revision(7), position, 5, by_rank(tenant, filter, &RankQuery::default()))
    }

    #[test]
    fn cursor_is_valid_only_for_its_own_query() {
        let (tenant, other) = (TenantId::parse("a").unwrap(), TenantId::parse("b").unwrap());
        let (filter, narrower) = (Filter::default(), Filter { names: vec!["x".into()], ..Filter::default() });
        let cursor = cursor(&tenant, &filter);
        let text = cursor.encode();
        let rank = RankQuery::default();
        assert_eq!(Cursor::decode(&text, by_rank(&tenant, &filter, &rank)), Ok(cursor));
        let nearer = super::super::params::pick(&"/?requester_zone=a".parse().unwrap()).unwrap().rank;
        for query in [
            by_rank(&other, &filter, &rank),
            by_rank(&tenant, &narrower, &rank),
            by_rank(&tenant, &filter, &nearer),
            CursorQuery { sort: Sort::Id, ..by_rank(&tenant, &filter, &rank) },
        ] {
            assert_eq!(Cursor::decode(&text, query), Err(CursorError::OtherQuery));
        }
    }

    #[test]
    fn changed_cursors_are_refused() {
        let (tenant, filter) = (TenantId::parse("a").unwrap(), Filter::default());
        let text = cursor(&tenant, &filter).encode();
        for at in 0..text.len() {
            let mut changed = text.clone().into_bytes();
            changed[at] = if changed[at] == b'0' { b'1' } else { b'0' };
            let changed = String::from_utf8(changed).unwrap();
            let rank = RankQuery::default();
            let query = by_rank(&tenant, &filter, &rank);
            assert_eq!(Cursor::decode(&changed, query), Err(CursorError::Invalid), "{at}");
        }
    }

    proptest! {
        #[test]
        fn decoding_never_panics(text in "\\PC{0,64}") {
            let (tenant, filter) = (TenantId::parse("a").unwrap(), Filter::default());
            let _ = Cursor::decode(&text, by_rank(&tenant, &filter, &RankQuery::default()));
        }
    }
}

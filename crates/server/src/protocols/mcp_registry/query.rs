//! The parameters of lists, and the cursors of their pages.

use axum::http::Uri;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use rollcall_registry::{Epoch, Revision, WallTime};
use serde::{Deserialize, Serialize};

use super::catalog::ServerKey;
use crate::http::{Failure, Params};

const LIMIT_DEFAULT: u64 = 30;
const LIMIT_MAX: u64 = 100;

/// The `version` that means the highest one of each server.
pub(super) const LATEST: &str = "latest";

/// What all pages of a list show: the registry at one revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Point {
    pub(super) epoch: Epoch,
    pub(super) revision: Revision,
    /// No later change has an earlier time.
    pub(super) wall: WallTime,
}

/// The end of a page. The next page begins with the first server after `last`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    pub(super) point: Point,
    pub(super) last: ServerKey,
}

impl Cursor {
    pub(super) fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).expect("a cursor has no failing serializer"))
    }

    fn decode(text: &str) -> Option<Self> {
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
    }
}

#[derive(Debug)]
pub(super) struct ListQuery {
    /// A part of the name, in lower case.
    pub(super) search: Option<String>,
    /// A version, or [`LATEST`].
    pub(super) version: Option<String>,
    pub(super) limit: usize,
    pub(super) cursor: Option<Cursor>,
    pub(super) updated_since: Option<WallTime>,
    pub(super) include_deleted: bool,
}

impl ListQuery {
    /// An empty parameter counts as missing. Unknown ones have no effect, because registries may have their own.
    pub(super) fn parse(uri: &Uri) -> Result<Self, Failure> {
        let mut params = Params::parse(uri);
        params.given.remove_empty();
        let search = params.single("search").map(|text| text.to_lowercase());
        let version = params.single("version");
        let limit = params.number("limit", 1, u64::MAX).unwrap_or(LIMIT_DEFAULT).min(LIMIT_MAX);
        let cursor = params.single("cursor").and_then(|text| {
            let cursor = Cursor::decode(&text);
            if cursor.is_none() {
                params.faults.push("cursor", "must be the nextCursor of an earlier response");
            }
            cursor
        });
        let updated_since = params.single("updated_since").and_then(|text| {
            let time = time(&text);
            if time.is_none() {
                let rule = "must be a time with its offset, such as 2026-01-31T12:00:00Z";
                params.faults.push("updated_since", rule);
            }
            time
        });
        let include_deleted = includes_deleted(&mut params);
        if !params.faults.is_empty() {
            return Err(Failure::from_faults(params.faults));
        }
        let limit = usize::try_from(limit).expect("at most 100");
        Ok(Self { search, version, limit, cursor, updated_since, include_deleted })
    }
}

/// The parameter of requests for one server.
pub(super) fn include_deleted(uri: &Uri) -> Result<bool, Failure> {
    let mut params = Params::parse(uri);
    let include_deleted = includes_deleted(&mut params);
    if params.faults.is_empty() { Ok(include_deleted) } else { Err(Failure::from_faults(params.faults)) }
}

fn includes_deleted(params: &mut Params<'_>) -> bool {
    let words = [("true", true), ("1", true), ("false", false), ("0", false), ("", false)];
    params.one_of("include_deleted", &words).unwrap_or(false)
}

/// Parses RFC 3339. Times before 1970 count as 1970.
fn time(text: &str) -> Option<WallTime> {
    // A `+` that the client did not encode has become a blank.
    let instant: Timestamp = text.parse().or_else(|_| text.replace(' ', "+").parse()).ok()?;
    Some(WallTime(u64::try_from(instant.as_millisecond()).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Result<ListQuery, Failure> {
        ListQuery::parse(&format!("/v0.1/servers?{query}").parse().unwrap())
    }

    #[test]
    fn limit_has_a_default_and_a_maximum() {
        for (query, limit) in [("", 30), ("limit=", 30), ("limit=5", 5), ("limit=1000000", 100), ("types=x", 30)] {
            assert_eq!(parse(query).unwrap().limit, limit, "{query}");
        }
        for query in ["limit=0", "limit=-1", "limit=x"] {
            assert_eq!(parse(query).unwrap_err().status(), 400, "{query}");
        }
    }

    #[test]
    fn time_needs_an_offset() {
        let since = |text: &str| parse(&format!("updated_since={text}")).map(|query| query.updated_since);
        for text in ["1970-01-01T00:00:02.5Z", "1970-01-01T01:00:02.500%2B01:00", "1970-01-01T01:00:02.5009+01:00"] {
            assert_eq!(since(text).unwrap(), Some(WallTime(2_500)), "{text}");
        }
        assert_eq!(since("0001-01-01T00:00:00Z").unwrap(), Some(WallTime(0)));
        assert_eq!(since("").unwrap(), None);
        for text in ["2026-01-31T12:00:00", "2026-01-31", "yesterday", "5"] {
            assert!(since(text).unwrap_err().detail().contains("offset"), "{text}");
        }
    }

    #[test]
    fn cursor_is_read_as_it_was_written() {
        let point = Point { epoch: Epoch(1), revision: Revision(2), wall: WallTime(3) };
        let cursor = Cursor { point, last: ("com.example/a".into(), "1.0.0+b 1".into()) };
        assert_eq!(parse(&format!("cursor={}", cursor.encode())).unwrap().cursor, Some(cursor));
        assert!(parse("cursor=next").unwrap_err().detail().contains("nextCursor"));
    }
}

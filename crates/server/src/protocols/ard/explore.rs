//! Counts of the entries that a search would find, by the values of their fields.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use rollcall_node::{ReadPoint, pause};
use rollcall_registry::InstanceView;
use serde_json::{Map, Value, json};

use super::filter::{FIELDS_MAX, Field};
use super::identifier::Publisher;
use super::search::{Query, find_all};
use super::{Ard, ArdError};
use crate::http::{
    Failure, Faults, Fields, RequestCaller, body_missing, json as answer, parse_body, with_read_headers,
    within_budget,
};

const BUCKETS: u32 = 20;
/// More values are no overview.
const BUCKETS_MAX: u32 = 1_000;

/// A field whose values to count.
#[derive(Debug, PartialEq, Eq)]
struct Facet {
    /// As the client wrote it.
    name: String,
    field: Field,
    buckets_max: usize,
    count_min: u64,
}

fn parse(body: Value) -> Result<(Query, Vec<Facet>), Faults> {
    let mut faults = Faults::default();
    let request = Fields::open("", body, &mut faults).and_then(|mut fields| {
        let query = fields.open_member("query").map(Query::parse).unwrap_or_default();
        let Some(mut shape) = fields.open_member("resultType") else {
            if fields.faults.is_empty() {
                fields.missing("resultType");
            }
            return None;
        };
        let Some(facets) = shape.list("facets", FIELDS_MAX) else {
            if shape.faults.is_empty() {
                shape.missing("facets");
            }
            return None;
        };
        let facet = |(n, facet)| facet_in(Fields::open(format!("resultType.facets[{n}]"), facet, shape.faults)?);
        Some((query, facets.into_iter().enumerate().filter_map(facet).collect()))
    });
    request.filter(|_| faults.is_empty()).ok_or(faults)
}

fn facet_in(mut fields: Fields<'_>) -> Option<Facet> {
    let name = fields.required("field", |text| Field::parse(text).map(drop))?;
    // A client may ask for more values than any field has.
    let limit = fields.whole("limit").map_or(BUCKETS, |limit| u32::try_from(limit).unwrap_or(u32::MAX));
    if limit == 0 {
        fields.fault("limit", "must be at least 1");
    }
    let count_min = fields.whole("minCount").unwrap_or(1);
    let buckets_max = limit.min(BUCKETS_MAX) as usize;
    Some(Facet { field: Field::parse(&name).ok()?, name, buckets_max, count_min })
}

/// Count entries by their fields
///
/// Counts everything that a search with the same query would find, or all entries without one. `otherCount` is the
/// sum of the counts that `limit` leaves out.
#[utoipa::path(
    post, path = "/ard/explore", tag = "ard", operation_id = "ardExplore",
    request_body(content = Value, description = "`{\"query\"?, \"resultType\": {\"facets\": [{\"field\", \"limit\"?, \"minCount\"?}]}}`"),
    responses(
        (status = 200, description = "`{\"resultType\": \"facets\", \"facets\": {FIELD: {\"buckets\": [{\"value\", \"count\"}], \"otherCount\"}}}`", body = Value),
        (status = 400, description = "The request is faulty, or more than 100000 instances pass the filter", body = ArdError),
        (status = 503, description = "This node has not caught up yet, or has too much to do", body = ArdError),
    ),
)]
pub(super) async fn explore(
    State(ard): State<Ard>,
    by: RequestCaller,
    request: Request,
) -> Result<Response, Failure> {
    let (query, facets) = parse_body(request, by.deadline(), parse).await?.ok_or_else(body_missing)?;
    let freshness = ard.node.wait_for_latest_or_local(&by).await?;
    let respond = || async {
        let (found, revision) = find_all(&ard, &by, &query).await?;
        let publisher = ard.publisher(&by);
        let mut results = Map::new();
        for facet in &facets {
            let counts = count(&found, &facet.field, &publisher).await;
            results.insert(facet.name.clone(), buckets(counts, facet));
        }
        let body = json!({"resultType": "facets", "facets": results});
        Ok(with_read_headers(ReadPoint { revision, freshness }, answer(StatusCode::OK, &body)))
    };
    within_budget(&ard.node, &by, respond).await
}

/// How many instances have each value of a field.
async fn count(found: &[InstanceView], field: &Field, publisher: &Publisher) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    for view in found {
        field.for_each_value(&view.instance, publisher, |value| match counts.get_mut(value) {
            Some(count) => *count += 1,
            None => drop(counts.insert(value.to_owned(), 1)),
        });
        pause().await;
    }
    counts
}

/// The most frequent values first, and equally frequent ones in their order.
fn buckets(counts: BTreeMap<String, u64>, facet: &Facet) -> Value {
    let mut counts: Vec<_> = counts.into_iter().filter(|(_, count)| *count >= facet.count_min).collect();
    counts.sort_by_key(|(_, count)| Reverse(*count));
    let others = counts.split_off(facet.buckets_max.min(counts.len()));
    let buckets: Vec<_> = counts.iter().map(|(value, count)| json!({"value": value, "count": count})).collect();
    json!({"buckets": buckets, "otherCount": others.iter().map(|(_, count)| count).sum::<u64>()})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::faulty_fields;

    #[test]
    fn rare_values_are_summed_up() {
        let facet =
            |buckets_max, count_min| Facet { name: "tags".to_owned(), field: Field::Tags, buckets_max, count_min };
        let counts =
            || [("a", 1), ("b", 3), ("c", 3), ("d", 2)].map(|(value, count)| (value.to_owned(), count)).into();
        let two = json!([{"value": "b", "count": 3}, {"value": "c", "count": 3}]);
        assert_eq!(buckets(counts(), &facet(2, 1)), json!({"buckets": two, "otherCount": 3}));
        assert_eq!(buckets(counts(), &facet(20, 3)), json!({"buckets": two, "otherCount": 0}));
    }

    #[test]
    fn request_names_its_faults() {
        let facet = |facet: Value| json!({"resultType": {"facets": [facet]}});
        assert_eq!(parse(facet(json!({"field": "tags", "limit": 5_000}))).unwrap().1[0].buckets_max, 1_000);
        for (body, field) in [
            (json!({}), "resultType"),
            (json!({"resultType": "facets"}), "resultType"),
            (json!({"resultType": {}}), "resultType.facets"),
            (facet(json!({})), "resultType.facets[0].field"),
            (facet(json!({"field": "score"})), "resultType.facets[0].field"),
            (facet(json!({"field": "tags", "limit": 0})), "resultType.facets[0].limit"),
        ] {
            assert_eq!(faulty_fields(parse(body.clone())), [field], "{body}");
        }
    }
}

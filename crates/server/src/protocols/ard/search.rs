//! Search by text, best first.

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use rollcall_api::SearchMethod;
use rollcall_node::relevance::{INSTANCES_MAX, TASK_BYTES_MAX};
use rollcall_node::{Error, ReadPoint, Relevant, Task, TaskResult};
use rollcall_registry::{Instance, InstanceView, Revision, Sort};
use rollcall_replica::Consistency;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::filter::EntryFilter;
use super::page_token::{PageToken, expired};
use super::{Ard, ArdError};
use crate::http::{
    Failure, Faults, Fields, NodeUrl, RequestCaller, body_missing, json_text, parse_body, with_read_headers,
};
use crate::render::search::{fingerprint, method};
use crate::render::{list_object, write_json};

const PAGE_SIZE: usize = 10;
pub(super) const PAGE_SIZE_MAX: usize = 100;

/// The results of all pages together. No client reads more, and each page repeats the search.
const RESULTS_MAX: usize = 1_000;

const FEDERATION: [&str; 3] = ["auto", "referrals", "none"];

/// The member `query` of a request.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Query {
    pub(super) text: Option<String>,
    pub(super) filter: EntryFilter,
}

#[derive(Debug, PartialEq, Eq)]
struct SearchRequest {
    query: Query,
    wants_referrals: bool,
    page_size: usize,
    page_token: Option<String>,
}

/// Where the next page of a search begins.
#[derive(Debug, Serialize, Deserialize)]
struct SearchPosition {
    offset: usize,
    /// Identifies what else the order depends on.
    ranked_by: u64,
    /// The [`fingerprint`] of the earlier pages.
    shown: u64,
}

impl Query {
    /// Parses the query, which may lack everything. Later versions of ARD may have more members.
    pub(super) fn parse(mut fields: Fields<'_>) -> Self {
        let text = fields.checked("text", |text| {
            let is_short = text.len() <= TASK_BYTES_MAX;
            if is_short {
                Ok(())
            } else {
                Err(format!("is {} bytes long, at most {TASK_BYTES_MAX} are allowed", text.len()))
            }
        });
        let filter = fields.object("filter").map(|members| EntryFilter::parse(members, fields.faults));
        Self { text, filter: filter.unwrap_or_default() }
    }
}

/// Reads a number of entries from 1 on. A larger one than the maximum is cut.
pub(super) fn page_size(given: Option<u64>, default: usize, faults: &mut Faults) -> usize {
    if given == Some(0) {
        faults.push("pageSize", "must be at least 1");
    }
    given.map_or(default, |size| usize::try_from(size).unwrap_or(usize::MAX).min(PAGE_SIZE_MAX))
}

fn parse(body: Value) -> Result<SearchRequest, Faults> {
    let mut faults = Faults::default();
    let request = Fields::open("", body, &mut faults).map(|mut fields| {
        let query = fields.open_member("query").map(Query::parse);
        if query.as_ref().is_none_or(|query| query.text.is_none()) && fields.faults.is_empty() {
            fields.fault("query.text", "is required");
        }
        let federation = fields.text("federation");
        if federation.as_deref().is_some_and(|federation| !FEDERATION.contains(&federation)) {
            fields.fault("federation", format!("must be one of {}", FEDERATION.join(", ")));
        }
        let size = fields.whole("pageSize");
        SearchRequest {
            query: query.unwrap_or_default(),
            wants_referrals: federation.as_deref() == Some("referrals"),
            page_size: page_size(size, PAGE_SIZE, fields.faults),
            page_token: fields.text("pageToken").filter(|token| !token.is_empty()),
        }
    });
    request.filter(|_| faults.is_empty()).ok_or(faults)
}

/// Search for agents, tools and services
///
/// Finds entries that fit `query.text`, the most relevant first. Of each field in `query.filter`, an entry
/// must have one of the values. The result has only instances that are registered at this moment.
#[utoipa::path(
    post, path = "/ard/search", tag = "ard", operation_id = "ardSearch",
    request_body(content = Value, description = "`{\"query\": {\"text\", \"filter\"?}, \"federation\"?, \"pageSize\"?, \"pageToken\"?}`"),
    responses(
        (status = 200, description = "`{\"results\": […], \"pageToken\"?}`. `score` is the relevance, from 1 to 100", body = Value),
        (status = 400, description = "The request is faulty", body = ArdError),
        (status = 410, description = "`CURSOR_EXPIRED`: begin again without `pageToken`", body = ArdError),
        (status = 503, description = "This node has not caught up yet, or has too much to do", body = ArdError),
    ),
)]
pub(super) async fn search(
    State(ard): State<Ard>,
    by: RequestCaller,
    url: NodeUrl,
    request: Request,
) -> Result<Response, Failure> {
    let wanted = parse_body(request, by.deadline(), parse).await?.ok_or_else(body_missing)?;
    let SearchRequest { query, wants_referrals, page_size, page_token } = wanted;
    let (node, publisher) = (&ard.node, ard.publisher(&by));
    let token: Option<PageToken<SearchPosition>> =
        page_token.map(|token| PageToken::decode(&token, &(by.tenant().as_str(), &query))).transpose()?;
    let freshness = node.wait_for_latest_or_local(&by).await?;
    if let Some(token) = &token {
        wait_for(&ard, &by, token.revision).await?;
    }
    let search = by.search(query.filter.indexed()).sorted(Sort::Rank);
    let (epoch, ranked_by, moment) =
        node.read(&by, |view| (view.epoch(), view.ranking_fingerprint(&search), view.moment()));
    if token.as_ref().is_some_and(|token| token.epoch != epoch || token.place.ranked_by != ranked_by) {
        return Err(expired());
    }
    let (text, at) = (query.text.as_deref().unwrap_or_default(), token.as_ref().map(|token| token.revision));
    let offset = token.as_ref().map_or(0, |token| token.place.offset).min(RESULTS_MAX);
    // One more result shows whether there is a next page.
    let limit = (offset + page_size + 1).min(RESULTS_MAX);
    let fits = |instance: &Instance| query.filter.matches(instance, &publisher);
    let task = Task { at, count_max: 0, fits: Some(&fits), ..Task::new(text, limit) };
    let result = node.find_relevant(&by, &search, task).await.map_err(|error| match error {
        Error::Compacted(_) => expired(),
        error => error.into(),
    })?;
    let (found, revision) = (&result.found, result.revision);
    let earlier = found.get(..offset).ok_or_else(expired)?;
    if token.is_some_and(|token| token.place.shown != fingerprint(earlier)) {
        return Err(expired());
    }

    let end = (offset + page_size).min(found.len());
    // ARD allows no further member in the response. So each result names the method, and a header does if there is none.
    let SearchMethod { by: searched_by, reason, .. } = method(&result);
    let method = reason.map(|reason| format!("{searched_by}; reason={reason}")).unwrap_or(searched_by);
    let entries = ard.entries(&url, &by, moment);
    let mut rest = json!({});
    if wants_referrals {
        rest["referrals"] = json!([]);
    }
    if end < found.len() {
        let place = SearchPosition { offset: end, ranked_by, shown: fingerprint(&found[..end]) };
        let token = PageToken::new(epoch, revision, &(by.tenant().as_str(), &query), place);
        rest["pageToken"] = token.encode().into();
    }
    let write = |found: &Relevant, text: &mut Vec<u8>| write_json(&entries.result(found, &method), text);
    let text = list_object(node, &by, ("results", &found[offset..end]), write, &rest).await?;
    let response = ([("rollcall-search", method.as_str())], json_text(StatusCode::OK, text)).into_response();
    Ok(with_read_headers(ReadPoint { revision, freshness }, response))
}

/// Waits until this node has the revision of an earlier page, which another node may have returned.
pub(super) async fn wait_for(ard: &Ard, by: &RequestCaller, revision: Revision) -> Result<(), Failure> {
    let consistency = Consistency { min_revision: Some(revision), ..Consistency::default() };
    ard.node.wait_for(by, consistency).await?;
    Ok(())
}

/// All instances that a search with this query finds, for counts.
pub(super) async fn find_all(
    ard: &Ard,
    by: &RequestCaller,
    query: &Query,
) -> Result<(Vec<InstanceView>, Revision), Failure> {
    let (publisher, search) = (ard.publisher(by), by.search(query.filter.indexed()));
    let fits = |instance: &Instance| query.filter.matches(instance, &publisher);
    let instances_max = INSTANCES_MAX;
    match &query.text {
        Some(text) => {
            let task = Task { fits: Some(&fits), ..Task::new(text, instances_max) };
            let TaskResult { found, total, revision, .. } = ard.node.find_relevant(by, &search, task).await?;
            if total > instances_max {
                return Err(Error::SearchTooBroad { instances_max }.into());
            }
            Ok((found.into_iter().map(|relevant| relevant.view).collect(), revision))
        }
        None => {
            let found = ard.node.find_all(by, search, instances_max, fits).await;
            Ok(found.ok_or(Error::SearchTooBroad { instances_max })?)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::faulty_fields;

    #[test]
    fn request_ignores_unknown_members_and_names_faults() {
        let request = parse(json!({"query": {"text": "a", "@context": "x"}, "pageSize": 1_000, "more": 1})).unwrap();
        assert_eq!((request.page_size, request.query.text.as_deref()), (100, Some("a")));
        assert_eq!(parse(json!({"query": {"text": "a"}, "pageToken": null})).unwrap().page_size, 10);
        for (body, field) in [
            (json!([]), ""),
            (json!({}), "query.text"),
            (json!({"query": {"text": null}}), "query.text"),
            (json!({"query": {"text": 1}}), "query.text"),
            (json!({"query": {"text": "x".repeat(1_025)}}), "query.text"),
            (json!({"query": {"text": "a", "filter": []}}), "query.filter"),
            (json!({"query": {"text": "a"}, "pageSize": 0}), "pageSize"),
            (json!({"query": {"text": "a"}, "pageSize": -1}), "pageSize"),
            (json!({"query": {"text": "a"}, "federation": "all"}), "federation"),
        ] {
            assert_eq!(faulty_fields(parse(body.clone())), [field], "{body}");
        }
    }
}

//! Discovery: pages of the instances that match a filter, and long polls.

use std::time::Instant;

use axum::extract::{Extension, State};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{InstancePage, Problem};
use rollcall_node::watch::{Changes, Start, WatchEvent, WatchRequest};
use rollcall_node::{
    AnswerKey, Error, Moment, Node, ReadPoint, RefreshResult, Search, SharedPage, View, is_large, mark_refreshed,
};
use rollcall_registry::{Epoch, FederatedPage, Filter, Page, Revision};
use rollcall_replica::Consistency;

use super::cursor::{Cursor, CursorError, CursorQuery};
use super::params::{self, DiscoveryQuery, Federated, LongPoll, RankQuery};
use super::{Native, refresh_peers};
use crate::http::{
    ActiveRequest, Failure, Filters, PageCoding, ReadRefusals, RequestCaller, text_response, with_read_headers,
};
use crate::render::{self, OtherClusters, object_bytes, page_bytes};

/// A page ends early at about this size. A thousand of the largest registrations would take 512 MiB.
pub(super) const PAGE_BYTES_MAX: usize = 16 << 20;

/// Find instances
///
/// Repeat a filter, or separate its values by commas. An instance must have all the given tags and capabilities. For
/// every other filter, one matching value is enough. Without `status`, all instances except `offline` ones match.
///
/// A client that sends `Accept-Encoding: zstd` gets long pages compressed.
#[utoipa::path(
    get, path = "/api/services", tag = "services", operation_id = "discover",
    params(
        ("task" = Option<String>, Query, description = "What an instance must be able to do, such as `refund an invoice`; at most 1024 bytes. The best match comes first. Without `status`, only `active` and `degraded` instances match"),
        Filters,
        params::RankParameters,
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "Size of the page, default 50"),
        ("cursor" = Option<String>, Query, description = "`next_cursor` of the previous page"),
        ("sort" = Option<String>, Query, description = "`id` (default); `rank`: the best first; `lease`: in the order of registration; `worst`: those in `error` first, then `degraded`, `offline` and suspect ones, those in `maintenance`, and the others"),
        ("after_revision" = Option<u64>, Query, description = "Long poll: answer as soon as a matching instance changes after this revision"),
        ("wait_ms" = Option<u64>, Query, minimum = 0, maximum = 300000, description = "Long poll: answer after this time at the latest, default 30000"),
        params::Freshness,
        ("include_federated" = Option<bool>, Query, description = "Also instances of other clusters, from the copies at this cluster"),
        ("federated" = Option<String>, Query, description = "`copy`: the same as `include_federated=true`; `live`: first ask the other clusters for their latest changes. `federated_sources` then says which of them answered"),
        ("federated_timeout_ms" = Option<u64>, Query, minimum = 1, maximum = 10000, description = "With `federated=live`: how long each of them can take, default 1000"),
    ),
    responses(
        ReadRefusals,
        (status = 200, description = "A page of matching instances", body = InstancePage),
        (status = 400, description = "The request is faulty. The response names every fault. `bad_cursor`: the cursor is invalid, or belongs to another query", body = Problem),
        (status = 429, description = "`too_many_watchers`: this node has no room for another long poll; try another node", body = Problem),
        (status = 410, description = "`cursor_expired`: the node no longer keeps the revision of these pages, or the ranking has changed; `revision_compacted`: the registry was restored since `epoch`", body = Problem),
    ),
)]
pub(super) async fn discover(
    State(native): State<Native>,
    Extension(work): Extension<ActiveRequest>,
    mut by: RequestCaller,
    accepted: PageCoding,
    uri: Uri,
) -> Result<Response, Failure> {
    let mut wanted = params::discovery(&uri)?;
    let node = &native.node;
    let coding = if native.compresses_lookups { accepted } else { PageCoding::Identity };
    if let Some(poll) = wanted.poll {
        let DiscoveryQuery { filter, consistency, .. } = &mut wanted;
        // A waiting request does not count as one in progress.
        work.release_slot();
        let waited = wait_for_change(&native, &by, filter, poll, consistency.epoch).await?;
        work.reclaim_slot()?;
        if consistency.min_revision.is_none() {
            // The answer has the current instances, whichever epoch `after_revision` is of.
            consistency.epoch = None;
        }
        consistency.min_revision = consistency.min_revision.max(waited);
        by.0.reset_deadline();
    }
    if let Some(task) = wanted.task.take() {
        // In a box, so that plain lookups do not carry the state of a search.
        return Box::pin(super::search::search(&native, &work, &by, &task, wanted, coding)).await;
    }
    let DiscoveryQuery {
        filter, sort, rank, explain, limit, cursor: cursor_text, mut consistency, federated, ..
    } = wanted;
    let begun = Instant::now();
    let mut search = by.search(filter).sorted(sort).federated(federated.is_included());
    let decode = |text| Cursor::decode(text, cursor_query(&search, &rank));
    let cursor = cursor_text.as_deref().map(decode).transpose().map_err(bad_cursor)?;
    if let Some(cursor) = &cursor {
        // If this node is behind the one that returned the previous page, it waits until it has the same revision.
        consistency.min_revision = consistency.min_revision.max(Some(cursor.revision));
        if node.read(&by, |view| view.epoch()) != cursor.epoch {
            return Err(cursor_expired());
        }
    }
    let sources = ask_peers(node, &work, &by, federated).await?;
    let freshness = node.wait_for(&by, consistency).await?;

    search = search.page(cursor.as_ref().map(|cursor| cursor.position.clone()), limit);
    let respond = |revision, body| {
        with_read_headers(ReadPoint { revision, freshness }, text_response(body, "application/json"))
    };
    let format = page_format(coding);
    if let Some(SharedPage { revision, body }) = node.shared_page(&by, format, &search) {
        return Ok(respond(revision, body));
    }
    let found = node.read(&by, |view| {
        search.rank_by(rank.ranking(view));
        find(view, &search, cursor.as_ref())
    });
    let found = found.ok_or_else(cursor_expired)?;
    let sources = sources.as_deref();
    let lookup = Lookup { native: &native, by: &by, search: &search, rank: &rank, cursor, explain, sources, begun };
    if is_large(found.bytes()) && sources.is_none() {
        drop(found);
        let key = AnswerKey::new(&(format, cursor_query(&search, &rank).hash(), limit, explain, &cursor_text));
        let make = || async { lookup.write(None).await.map(|(text, page, _)| (page.revision, coding.encode(text))) };
        let SharedPage { revision, body } = Box::pin(node.large_page(&by, &search, key, make)).await?;
        return Ok(respond(revision, body));
    }
    let mut found = Some(found);
    let (text, page, moment) = node.build(&by, || lookup.write(found.take())).await??;
    Ok(respond(page.revision, node.share_page(format, search, &page, moment, text, |text| coding.encode(text))))
}

/// The instances of a page.
struct Found {
    page: FederatedPage,
    /// The fingerprint of the ranking.
    ranked_by: u64,
    moment: Moment,
}

impl Found {
    /// The memory for the text of the page.
    fn bytes(&self) -> usize {
        page_bytes(self.page.page.found.iter().map(object_bytes), PAGE_BYTES_MAX)
    }
}

/// None if the cursor has expired.
fn find(view: &View<'_>, search: &Search, cursor: Option<&Cursor>) -> Option<Found> {
    let ranked_by = view.ranking_fingerprint(search);
    // Another ranking setting, or a requester that moved, would change the order of the pages.
    if cursor.is_some_and(|cursor| cursor.epoch != view.epoch() || cursor.ranked_by != ranked_by) {
        return None;
    }
    let page = view.page(search, cursor.map(|cursor| cursor.revision)).ok()?;
    Some(Found { page, ranked_by, moment: view.moment() })
}

/// Everything on which the text of a page depends, besides the registry.
struct Lookup<'a> {
    native: &'a Native,
    by: &'a RequestCaller,
    search: &'a Search,
    rank: &'a RankQuery,
    cursor: Option<Cursor>,
    explain: bool,
    sources: Option<&'a [RefreshResult]>,
    begun: Instant,
}

impl Lookup<'_> {
    /// Returns the text, with the instances that it shows. Without `found` it searches again, so that a request that
    /// has waited gets the present instances.
    async fn write(&self, found: Option<Found>) -> Result<(Vec<u8>, Page, Moment), Failure> {
        let Self { native, by, search, rank, sources, .. } = *self;
        let found = found.or_else(|| native.node.read(by, |view| find(view, search, self.cursor.as_ref())));
        let found = found.ok_or_else(cursor_expired)?;
        let Found { page: FederatedPage { mut page, mut origins, foreign }, ranked_by, moment } = found;
        origins.iter_mut().flatten().for_each(|origin| mark_refreshed(origin, sources.unwrap_or_default()));
        let scores = if self.explain { &page.scores[..] } else { &[] };
        let (mut text, shown) =
            native.renderer.at(moment).found_with_origins(&page.found, scores, &origins, PAGE_BYTES_MAX).await;
        page.cut(search.sort(), shown);
        let next = |position| {
            Cursor::new(moment.epoch, page.revision, position, ranked_by, cursor_query(search, rank)).encode()
        };
        let next_cursor = page.next.clone().map(next);
        let others = OtherClusters { count: foreign, sources };
        render::finish_discovery(&mut text, &page, others, self.begun.elapsed(), next_cursor.as_deref());
        Ok((text, page, moment))
    }
}

/// Asks other clusters for their latest changes, if the client wants that. Meanwhile the request is not in progress.
pub(super) async fn ask_peers(
    node: &Node,
    work: &ActiveRequest,
    by: &RequestCaller,
    federated: Federated,
) -> Result<Option<Vec<RefreshResult>>, Failure> {
    if !matches!(federated, Federated::Live(_)) {
        return Ok(None);
    }
    work.release_slot();
    let sources = refresh_peers(node, by, federated).await;
    work.reclaim_slot()?;
    Ok(sources)
}

/// Names a page among those that clients share. The search names the rest.
fn page_format(coding: PageCoding) -> &'static str {
    match coding {
        PageCoding::Identity => "native",
        PageCoding::Zstd => "native+zstd",
    }
}

pub(super) fn cursor_query<'a>(search: &'a Search, rank: &'a RankQuery) -> CursorQuery<'a> {
    let (tenant, filter, sort) = (search.tenant(), search.filter(), search.sort());
    CursorQuery { tenant, filter, sort, rank, federated: search.is_federated() }
}

/// Waits until a matching instance changes, or the time is over. Returns the revision that the answer must show.
async fn wait_for_change(
    native: &Native,
    by: &RequestCaller,
    filter: &Filter,
    poll: LongPoll,
    epoch: Option<Epoch>,
) -> Result<Option<Revision>, Failure> {
    let until = tokio::time::Instant::now() + poll.wait;
    let wanted = WatchRequest {
        filters: vec![filter.clone()],
        start: Start::After { epoch, revision: poll.after },
        consistency: Consistency::default(),
        federated: false,
        // A long poll reads no event, so the cheapest ones will do.
        encoding: Some(native.short_encoding.clone()),
        client_stream: None,
    };
    let mut watch = match native.node.watch(&by.0.clone().with_deadline(until), wanted).await {
        Ok(watch) => watch,
        // The changes since then are not available, but the answer needs only the current instances.
        Err(Error::Compacted(_)) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let changed = async {
        loop {
            match watch.next().await {
                Some(WatchEvent::Changes(commits)) => return commits.last().map(Changes::last),
                Some(WatchEvent::Bookmark(_) | WatchEvent::Snapshot { .. } | WatchEvent::Synced(_)) => {}
                Some(WatchEvent::Resync(_)) | None => return None,
            }
        }
    };
    Ok(tokio::time::timeout_at(until, changed).await.unwrap_or(None))
}

pub(super) fn bad_cursor(error: CursorError) -> Failure {
    Failure::coded_fault("bad_cursor", "cursor", error.to_string())
}

pub(super) fn cursor_expired() -> Failure {
    let detail = "the node no longer keeps the revision of this cursor, or the ranking has changed; start again at the \
                  first page";
    Failure::new(StatusCode::GONE, "cursor_expired", detail)
}

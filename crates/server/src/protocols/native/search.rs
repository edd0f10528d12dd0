//! Discovery with a task: pages of the instances that fit it, the best first.
//!
//! Clients do not share these pages, because a result can change without a new revision.

use std::time::Instant;

use axum::response::Response;
use rollcall_node::{Error, ReadPoint, Task, make_room, mark_refreshed, pause};
use rollcall_registry::{Epoch, Page, Revision};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Native;
use super::cursor::{self, CursorError};
use super::discovery::{PAGE_BYTES_MAX, ask_peers, bad_cursor, cursor_expired, cursor_query};
use super::params::DiscoveryQuery;
use crate::http::{ActiveRequest, Failure, PageCoding, RequestCaller, text_response, with_read_headers};
use crate::render::search::{add_method, add_relevance, fingerprint};
use crate::render::{self, OtherClusters, object_bytes, page_bytes};

/// Where the next page of a search begins.
#[derive(Debug, Serialize, Deserialize)]
struct SearchCursor {
    epoch: Epoch,
    revision: Revision,
    /// How many results the earlier pages had.
    offset: usize,
    /// Their [`fingerprint`].
    shown: u64,
    /// The hash of the task and the rest of the query.
    query: u64,
}

pub(super) async fn search(
    native: &Native,
    work: &ActiveRequest,
    by: &RequestCaller,
    task: &str,
    wanted: DiscoveryQuery,
    coding: PageCoding,
) -> Result<Response, Failure> {
    let DiscoveryQuery { filter, sort, rank, explain, limit, cursor, mut consistency, federated, .. } = wanted;
    let (node, begun) = (&native.node, Instant::now());
    let mut search = by.search(filter).sorted(sort).federated(federated.is_included());
    let query = xxh3_64_with_seed(task.as_bytes(), cursor_query(&search, &rank).hash());
    let cursor = cursor.map(|text| cursor::decode::<SearchCursor>(&text)).transpose().map_err(bad_cursor)?;
    if let Some(cursor) = &cursor {
        if cursor.query != query {
            return Err(bad_cursor(CursorError::OtherQuery));
        }
        if node.read(by, |view| view.epoch()) != cursor.epoch {
            return Err(cursor_expired());
        }
    }
    let (at, offset) = cursor.as_ref().map_or((None, 0), |cursor| (Some(cursor.revision), cursor.offset));
    consistency.min_revision = consistency.min_revision.max(at);
    let sources = ask_peers(node, work, by, federated).await?;
    let freshness = node.wait_for(by, consistency).await?;
    search.rank_by(node.read(by, |view| rank.ranking(view)));

    let result = node.find_relevant(by, &search, Task { at, ..Task::new(task, offset.saturating_add(limit)) }).await;
    let mut result = result.map_err(|error| match error {
        Error::Compacted(_) => cursor_expired(),
        error => error.into(),
    })?;
    if cursor.is_some_and(|cursor| result.found.get(..offset).map(fingerprint) != Some(cursor.shown)) {
        return Err(cursor_expired());
    }

    let (epoch, moment) = node.read(by, |view| (view.epoch(), view.moment()));
    for origin in result.found.iter_mut().filter_map(|found| found.origin.as_mut()) {
        mark_refreshed(origin, sources.as_deref().unwrap_or_default());
    }
    let wanted = &result.found[offset..];
    let bytes = page_bytes(wanted.iter().map(|found| object_bytes(&found.view)), PAGE_BYTES_MAX);
    let write = || async {
        let (mut text, mut end) = (br#"{"services":["#.to_vec(), offset);
        make_room(&mut text, bytes).await;
        for found in wanted {
            make_room(&mut text, object_bytes(&found.view)).await;
            if end > offset {
                text.push(b',');
            }
            let score = explain.then_some(&found.score);
            native.renderer.at(moment).write_instance(&found.view, found.origin.as_ref(), score, &mut text);
            add_relevance(found, &mut text);
            end += 1;
            if text.len() > PAGE_BYTES_MAX {
                break;
            }
            pause().await;
        }
        (text, end)
    };
    let (mut text, end) = node.build(by, write).await?;
    let revision = result.revision;
    let next = (offset < end && end < result.total).then(|| {
        cursor::encode(&SearchCursor {
            epoch,
            revision,
            offset: end,
            shown: fingerprint(&result.found[..end]),
            query,
        })
    });
    let own = Page { total: (result.total - result.foreign) as u64, revision, ..Page::default() };
    let others = OtherClusters { count: result.foreign as u64, sources: sources.as_deref() };
    render::finish_discovery(&mut text, &own, others, begun.elapsed(), next.as_deref());
    add_method(&result, &mut text);
    Ok(with_read_headers(
        ReadPoint { revision, freshness },
        text_response(coding.encode(text).into(), "application/json"),
    ))
}

//! All entries in the order of ids, without a search.

use std::fmt::Display;

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_node::{Caller, ReadPoint, pause};
use rollcall_registry::query::Forgotten;
use rollcall_registry::{Filter, Instance, InstanceId, InstanceView, Position, Revision};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::identifier::{HASHED_NAME, is_hashed, is_identifier};
use super::page_token::{PageToken, expired};
use super::search::{page_size, wait_for};
use super::{Ard, ArdError};
use crate::http::{
    Failure, FromPathParam, NodeUrl, Params, PathParam, RequestCaller, json as answer, json_text, with_read_headers,
};
use crate::protocols::AVAILABLE;
use crate::render::{list_object, object_bytes, write_json};

const PAGE_SIZE: usize = 20;

/// Where the next page begins.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ListPosition {
    after: Option<Position>,
    part: Part,
}

/// Suspects come last. Usually there are none, and one part has all instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Part {
    All,
    WithoutSuspects,
    Suspects,
}

impl Part {
    fn has(self, instance: &Instance) -> bool {
        match self {
            Self::All => true,
            Self::WithoutSuspects => !instance.is_suspect(),
            Self::Suspects => instance.is_suspect(),
        }
    }
}

/// A part of the list.
pub(super) struct ListPage {
    pub(super) found: Vec<InstanceView>,
    /// The number of all matching instances.
    total: u64,
    pub(super) revision: Revision,
    next: Option<ListPosition>,
}

/// Reads up to `size` instances. Without `from`, the list begins now. Otherwise it goes on at the same revision.
pub(super) async fn list_page(
    ard: &Ard,
    by: &Caller,
    filter: Filter,
    from: Option<(ListPosition, Revision)>,
    size: usize,
) -> Result<ListPage, Forgotten> {
    let (mut place, mut revision) = match from {
        Some((place, revision)) => (place, Some(revision)),
        None => {
            let has_suspects = ard.node.read(by, |view| view.protection_status().suspects > 0);
            (ListPosition { after: None, part: if has_suspects { Part::WithoutSuspects } else { Part::All } }, None)
        }
    };
    let search = by.search(filter);
    let mut found = Vec::with_capacity(size);
    loop {
        let search = search.clone().page(place.after.take(), size - found.len());
        let page = ard.node.read(by, |view| view.page(&search, revision))?.page;
        found.extend(page.found.into_iter().filter(|view| place.part.has(&view.instance)));
        revision = Some(page.revision);
        let next = match (page.next, place.part) {
            (Some(after), part) => Some(ListPosition { after: Some(after), part }),
            (None, Part::WithoutSuspects) => Some(ListPosition { after: None, part: Part::Suspects }),
            (None, Part::All | Part::Suspects) => None,
        };
        match next {
            Some(next) if found.len() < size => place = next,
            next => return Ok(ListPage { found, total: page.total, revision: page.revision, next }),
        }
        pause().await;
    }
}

/// List all entries
///
/// Has every instance that is registered at this moment, in the order of ids.
#[utoipa::path(
    get, path = "/ard/agents", tag = "ard", operation_id = "ardList",
    params(
        ("pageSize" = Option<u32>, Query, minimum = 1, description = "Default 20, at most 100"),
        ("pageToken" = Option<String>, Query, description = "`pageToken` of the previous page"),
    ),
    responses(
        (status = 200, description = "`{\"items\": […], \"total\", \"pageToken\"?}`", body = serde_json::Value),
        (status = 400, description = "The request is faulty. `filter` and `orderBy` are not supported: use `POST /ard/search`", body = ArdError),
        (status = 410, description = "`CURSOR_EXPIRED`: begin again without `pageToken`", body = ArdError),
        (status = 503, description = "This node has not caught up yet", body = ArdError),
    ),
)]
pub(super) async fn list(
    State(ard): State<Ard>,
    by: RequestCaller,
    url: NodeUrl,
    uri: Uri,
) -> Result<Response, Failure> {
    let mut params = Params::parse(&uri);
    let size = params.number("pageSize", 1, u64::MAX);
    let size = page_size(size, PAGE_SIZE, &mut params.faults);
    let token = params.single("pageToken").filter(|token| !token.is_empty());
    for name in ["filter", "orderBy"] {
        if params.given.has(name) {
            params.faults.push(name, "is not supported: POST /ard/search has filters");
        }
    }
    if !params.faults.is_empty() {
        return Err(Failure::from_faults(params.faults));
    }
    let token: Option<PageToken<ListPosition>> =
        token.map(|token| PageToken::decode(&token, &by.tenant().as_str())).transpose()?;
    let freshness = ard.node.wait_for_latest_or_local(&by).await?;
    if let Some(token) = &token {
        wait_for(&ard, &by, token.revision).await?;
    }
    let (epoch, moment) = ard.node.read(&by, |view| (view.epoch(), view.moment()));
    if token.as_ref().is_some_and(|token| token.epoch != epoch) {
        return Err(expired());
    }
    let from = token.map(|token| (token.place, token.revision));
    let filter = Filter { statuses: AVAILABLE.to_vec(), ..Filter::default() };
    let page = list_page(&ard, &by, filter, from, size).await.map_err(|_| expired())?;
    let entries = ard.entries(&url, &by, moment);
    let mut rest = json!({ "total": page.total });
    if let Some(place) = page.next {
        let token = PageToken::new(epoch, page.revision, &by.tenant().as_str(), place);
        rest["pageToken"] = token.encode().into();
    }
    let shown = ReadPoint { revision: page.revision, freshness };
    let write = |view: &InstanceView, text: &mut Vec<u8>| write_json(&entries.entry(view), text);
    let text = list_object(&ard.node, &by, ("items", &page.found), write, &rest).await?;
    Ok(with_read_headers(shown, json_text(StatusCode::OK, text)))
}

/// The identifier of an entry, which may be another registry's.
pub(super) struct Identifier(String);

impl FromPathParam for Identifier {
    const PARAMETER: &'static str = "identifier";

    fn parse(text: &str) -> Result<Self, impl Display> {
        if is_identifier(text) { Ok(Self(text.to_owned())) } else { Err("must be urn:air:PUBLISHER:NAME") }
    }
}

/// Get one entry
#[utoipa::path(
    get, path = "/ard/agents/{identifier}", tag = "ard", operation_id = "ardGet",
    params(("identifier" = String, Path, description = "The entry's identifier, percent-encoded")),
    responses(
        (status = 200, description = "The entry", body = serde_json::Value),
        (status = 400, description = "The identifier is malformed", body = ArdError),
        (status = 404, description = "`NOT_FOUND`: no such instance is registered any more", body = ArdError),
        (status = 503, description = "This node has not caught up yet", body = ArdError),
    ),
)]
pub(super) async fn get(
    State(ard): State<Ard>,
    by: RequestCaller,
    url: NodeUrl,
    PathParam(Identifier(identifier)): PathParam<Identifier>,
) -> Result<Response, Failure> {
    let freshness = ard.node.wait_for_latest_or_local(&by).await?;
    let wanted = ard.publisher(&by).name_in(&identifier).map(str::to_owned);
    let found = match wanted {
        // Only the hash of the id is known.
        Some(wanted) if is_hashed(&wanted) => ard.node.read(&by, |view| {
            let instance = view.with_keys(&[&HASHED_NAME.key(&wanted)], 1).pop()?;
            view.get_by_lease(instance.lease)
        }),
        Some(wanted) => InstanceId::parse(&wanted).ok().and_then(|id| ard.node.read(&by, |view| view.get(&id))),
        None => None,
    };
    let (revision, moment) = ard.node.read(&by, |view| (view.revision(), view.moment()));
    let shown = ReadPoint { revision, freshness };
    let found = found.filter(|view| AVAILABLE.contains(&view.instance.status()));
    let view = found.ok_or_else(|| Failure::not_found().with_read_headers(shown))?;
    ard.node.reserve(&by, object_bytes(&view)).await?;
    let entries = ard.entries(&url, &by, moment);
    Ok(with_read_headers(shown, answer(StatusCode::OK, &entries.entry(&view))))
}

//! Services as groups of instances, for overviews.

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{self as api, GroupsResponse, Problem};
use rollcall_node::{Group, GroupKey, GroupPage, GroupSearch, GroupShare, Node, ReadPoint, StatusCounts, rfc3339};
use rollcall_registry::{Epoch, Revision, Status};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::cursor::{self, CursorError};
use super::discovery::{bad_cursor, cursor_expired};
use super::params::{self, GroupsQuery};
use crate::http::{Failure, Filters, ReadRefusals, RequestCaller, json, with_read_headers, within_budget};

/// Where a page ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Cursor {
    epoch: Epoch,
    /// The revision that all pages show.
    revision: Revision,
    after: GroupKey,
    /// The hash of the search.
    search: u64,
}

/// List services with counts
///
/// Takes the filters of discovery. They select the instances that count. `status` and `suspect` select whole services
/// instead: those with such an instance. Without `status`, `offline` instances count too. `q` is only the beginning of
/// the service's name.
#[utoipa::path(
    get, path = "/api/groups", tag = "services", operation_id = "listGroups",
    params(
        Filters,
        ("sort" = Option<String>, Query, description = "`worst` (default): the largest share of instances in `error` first, then in `degraded`, `offline`, suspect and in `maintenance`; `name`; `size`: the most instances first; `changed`: the last change first"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "Size of the page, default 50"),
        ("cursor" = Option<String>, Query, description = "`next_cursor` of the previous page"),
        params::Freshness,
    ),
    responses(
        ReadRefusals,
        (status = 200, description = "A page of services", body = GroupsResponse),
        (status = 400, description = "The request is faulty. The response names every fault. `bad_cursor`: the cursor is invalid, or belongs to another query", body = Problem),
        (status = 410, description = "`cursor_expired`: the node no longer keeps the revision of these pages", body = Problem),
    ),
)]
pub(super) async fn list(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let GroupsQuery { mut search, cursor, mut consistency } = params::groups(&uri)?;
    let question = hash(&by, &search);
    let cursor = cursor.map(|text| decode(&text, question)).transpose().map_err(bad_cursor)?;
    let epoch = || node.read(&by, |view| view.epoch());
    let is_of_other_epoch = |epoch: Epoch| cursor.as_ref().is_some_and(|cursor| cursor.epoch != epoch);
    if let Some(cursor) = &cursor {
        if is_of_other_epoch(epoch()) {
            return Err(cursor_expired());
        }
        // If this node is behind the one that returned the previous page, it waits until it has the same revision.
        consistency.min_revision = consistency.min_revision.max(Some(cursor.revision));
        search.after = Some(cursor.after.clone());
    }
    let freshness = node.wait_for(&by, consistency).await?;
    let at = cursor.as_ref().map(|cursor| cursor.revision);
    let respond = || async {
        let page = node.groups(&by, &search, at).await.map_err(|_| cursor_expired())?;
        let epoch = epoch();
        if is_of_other_epoch(epoch) {
            return Err(cursor_expired());
        }
        let revision = page.revision;
        let next =
            page.next.clone().map(|after| cursor::encode(&Cursor { epoch, revision, after, search: question }));
        Ok(with_read_headers(ReadPoint { revision, freshness }, json(StatusCode::OK, &response(page, next))))
    };
    within_budget(&node, &by, respond).await
}

/// Identifies what a cursor is valid for.
fn hash(by: &RequestCaller, search: &GroupSearch) -> u64 {
    let instances = by.search(search.filter.clone());
    let question = (instances.tenant(), instances.filter(), &search.prefix, search.sort);
    xxh3_64(&serde_json::to_vec(&question).expect("a filter has no failing serializer"))
}

fn decode(text: &str, question: u64) -> Result<Cursor, CursorError> {
    let cursor: Cursor = cursor::decode(text)?;
    if cursor.search == question { Ok(cursor) } else { Err(CursorError::OtherQuery) }
}

fn response(page: GroupPage, next_cursor: Option<String>) -> GroupsResponse {
    GroupsResponse {
        groups: page.groups.into_iter().map(group_out).collect(),
        total_count: page.total,
        services: counts_out(page.services),
        instances: counts_out(page.instances),
        revision: page.revision.0,
        next_cursor,
    }
}

fn group_out(group: Group) -> api::ServiceGroup {
    let parts = |shares: Vec<GroupShare>| shares.into_iter().map(part_out).collect();
    api::ServiceGroup {
        name: group.name.into(),
        instances: group.instances,
        statuses: counts_out(group.statuses),
        suspects: group.suspects,
        versions: parts(group.versions),
        zones: parts(group.zones),
        changed_revision: group.changed.0,
        changed_at: rfc3339(group.changed_at),
    }
}

fn part_out(share: GroupShare) -> api::GroupPart {
    api::GroupPart {
        name: share.value.map(String::from),
        instances: share.instances,
        statuses: counts_out(share.statuses),
        weight: share.weight,
    }
}

pub(super) fn counts_out(counts: StatusCounts) -> api::StatusCounts {
    api::StatusCounts {
        active: counts.get(Status::Active),
        degraded: counts.get(Status::Degraded),
        maintenance: counts.get(Status::Maintenance),
        error: counts.get(Status::Error),
        offline: counts.get(Status::Offline),
    }
}

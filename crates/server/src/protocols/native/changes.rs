//! The latest changes, with what people want to know about them.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{self as api, ChangeMinutesResponse, History, Problem};
use rollcall_node::{ChangeMinute, ListedChange, Node, ReadPoint, make_room, pause, rfc3339, to_api_phase};
use rollcall_registry::{Phase, PrincipalId};
use serde_json::value::RawValue;

use super::{Native, params};
use crate::http::{Failure, Filters, ReadRefusals, RequestCaller, json, json_text, with_read_headers};
use crate::registration::JsonWriter;
use crate::render::{Rendering, object_bytes, page_bytes};

/// A page ends early at about this size.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// The members of a service object that follow from the time or from the change itself.
const UNCOMPARED: [&str; 9] = [
    "status_since",
    "status_since_or_earlier",
    "phase",
    "phase_ends_at",
    "lease",
    "revision",
    "registered_at",
    "heartbeat",
    "removed_at",
];

/// List the latest changes
///
/// Takes the filters of discovery. An instance must match before or after the change. Without `status`, `offline`
/// instances match too. An expiry counts as `offline`. The node keeps a limited number of changes, and `known_since` says
/// how far they reach back.
#[utoipa::path(
    get, path = "/api/changes", tag = "services", operation_id = "listChanges",
    params(
        Filters,
        ("id" = Option<String>, Query, description = "Only changes of the instance with this id, also if it is no longer registered"),
        ("since" = Option<String>, Query, description = "Only changes after this time, in RFC 3339"),
        ("until" = Option<String>, Query, description = "Only changes up to this time, in RFC 3339"),
        ("before_revision" = Option<u64>, Query, description = "Only changes before this revision: `next_before_revision` of the previous page"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "Size of the page, default 50"),
        params::Freshness,
    ),
    responses(
        ReadRefusals,
        (status = 200, description = "Newest first", body = History),
        (status = 410, description = "`revision_compacted`: the registry was restored since `epoch`", body = Problem),
    ),
)]
pub(super) async fn list(State(native): State<Native>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let (mut search, consistency) = params::changes(&uri)?;
    let (node, limit) = (&native.node, search.count_max);
    let freshness = node.wait_for(&by, consistency).await?;
    // One more shows whether there is another page.
    search.count_max += 1;
    let latest = node.latest_changes(&by, search).await;
    let moment = node.read(&by, |view| view.moment());
    let wanted = &latest.changes[..limit.min(latest.changes.len())];
    let write = || async {
        let mut rendering = native.renderer.at(moment);
        let (mut text, mut shown) = (br#"{"changes":["#.to_vec(), 0);
        make_room(&mut text, page_bytes(wanted.iter().map(change_bytes), PAGE_BYTES_MAX)).await;
        for listed in wanted {
            make_room(&mut text, change_bytes(listed)).await;
            if shown > 0 {
                text.push(b',');
            }
            write_change(&mut rendering, listed, &mut text);
            shown += 1;
            if text.len() > PAGE_BYTES_MAX {
                break;
            }
            pause().await;
        }
        (text, shown)
    };
    let (mut text, shown) = node.build(&by, write).await?;
    let last = wanted[..shown].last().map(|listed| listed.change.revision);
    let has_more = shown < latest.changes.len();
    let mut json = JsonWriter(&mut text);
    json.raw("]");
    if let Some(last) = last.filter(|_| has_more) {
        json.raw(r#","next_before_revision":"#).number(last.0);
    }
    json.option(r#","known_since":"#, latest.known_since.map(rfc3339).as_deref());
    json.raw(r#","revision":"#).number(latest.revision.0).raw("}");
    Ok(with_read_headers(ReadPoint { revision: latest.revision, freshness }, json_text(StatusCode::OK, text)))
}

/// Count the changes of the last hour by minute
///
/// Takes the filters of discovery, as the list of changes does.
#[utoipa::path(
    get, path = "/api/changes/minutes", tag = "services", operation_id = "countChanges",
    params(Filters, params::Freshness),
    responses(
        ReadRefusals,
        (status = 200, description = "Oldest first", body = ChangeMinutesResponse),
        (status = 410, description = "`revision_compacted`: the registry was restored since `epoch`", body = Problem),
    ),
)]
pub(super) async fn minutes(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let (filter, consistency) = params::filtered(&uri)?;
    let freshness = node.wait_for(&by, consistency).await?;
    let (minutes, revision) = node.change_minutes(&by, filter).await;
    let minute_out = |ChangeMinute { start, changes, problems }| {
        let start = rfc3339(start);
        api::ChangeMinute { start, changes, problems }
    };
    let minutes = minutes.into_iter().map(minute_out).collect();
    let response = json(StatusCode::OK, &ChangeMinutesResponse { minutes, revision: revision.0 });
    Ok(with_read_headers(ReadPoint { revision, freshness }, response))
}

/// The memory for an entry, which may have the previous value of every member.
fn change_bytes(listed: &ListedChange) -> usize {
    object_bytes(&listed.view) + listed.earlier.as_ref().map_or(0, object_bytes)
}

/// Appends an [`HistoryEntry`](rollcall_api::HistoryEntry).
fn write_change(rendering: &mut Rendering<'_>, listed: &ListedChange, out: &mut Vec<u8>) {
    let ListedChange { change, view, earlier, principal, reason } = listed;
    let (mut service, mut previous) = (Vec::new(), Vec::new());
    rendering.write_own(view, &mut service);
    let changed = match (earlier, &change.after) {
        (Some(earlier), Some(after)) => {
            let before = &earlier.instance;
            rendering.write_own(earlier, &mut previous);
            let mut changed = changed_members(&previous, &service);
            // An object has this member only together with orders or check results.
            changed.retain(|(name, _)| *name != "reported_status" || before.reported_status != after.reported_status);
            changed
        }
        _ => Vec::new(),
    };
    let mut json = JsonWriter(out);
    json.raw(r#"{"update_type":"#).text(change.update_type().as_str()).raw(r#","service":"#);
    json.0.extend_from_slice(&service);
    json.raw(r#","revision":"#).number(change.revision.0);
    json.raw(r#","timestamp":"#).text(&rfc3339(change.wall));
    let previous_status = change.before.as_ref().map(|before| before.status().as_str());
    json.option(r#","previous_status":"#, previous_status);
    let is_over = |phase: &Phase| matches!(phase, Phase::Starting { until: Some(end) } if *end <= change.wall);
    let previous_phase = earlier.as_ref().and_then(|earlier| earlier.phase).filter(|phase| !is_over(phase));
    json.option(r#","previous_phase":"#, previous_phase.map(|phase| to_api_phase(phase).as_str()));
    json.raw(r#","changed":{"#).items(changed, |json, (name, value)| json.text(name).raw(":").raw(value)).raw("}");
    json.option(r#","principal":"#, principal.as_ref().map(PrincipalId::as_str));
    json.option(r#","reason":"#, reason.as_deref()).raw("}");
}

/// The members that differ between two service objects, with their values in the first one.
fn changed_members<'t>(before: &'t [u8], after: &'t [u8]) -> Vec<(&'t str, &'t str)> {
    let (before, after) = (members(before), members(after));
    let value = |members: &BTreeMap<&'t str, &'t RawValue>, name: &str| members.get(name).copied().map(RawValue::get);
    let names: BTreeSet<&'t str> = before.keys().chain(after.keys()).copied().collect();
    let compared = names.into_iter().filter(|name| !UNCOMPARED.contains(name));
    let changed = compared.filter(|name| value(&before, name) != value(&after, name));
    changed.map(|name| (name, value(&before, name).unwrap_or("null"))).collect()
}

fn members(text: &[u8]) -> BTreeMap<&str, &RawValue> {
    serde_json::from_slice(text).expect("a rendered service is an object")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_members_have_their_previous_values() {
        let before = br#"{"id":"a","version":"1","tags":["x"],"weight":1,"lease":{"id":1},"revision":1}"#;
        let after = br#"{"id":"a","tags":["x","y"],"weight":1,"owner":"o","lease":{"id":2},"revision":2}"#;
        assert_eq!(changed_members(before, after), [("owner", "null"), ("tags", r#"["x"]"#), ("version", r#""1""#)]);
        assert!(changed_members(before, before).is_empty());
    }
}

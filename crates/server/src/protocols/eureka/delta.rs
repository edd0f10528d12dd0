//! The latest changes. Clients apply them to the list that they have, count their instances by status, and fetch
//! everything if their count is not that of the node.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use bytes::Bytes;
use rollcall_node::{AnswerKey, Caller, Counted, Node, ReadPoint};
use rollcall_registry::{Filter, Instance, Revision, WallTime};

use super::answers::answer_too_large;
use super::applications::{Applications, hash};
use super::changes::{identity, last_changes};
use super::status::EurekaStatus;
use super::stopping;
use super::tree::Format;
use crate::http::{Failure, RequestCaller, with_read_headers};

/// Clients fetch the changes every 30 s, and may miss some requests.
const WINDOW_MS: u64 = 180_000;

/// Without a new change, old ones leave the answer this much later. Clients have applied them before.
const AGE_MAX: Duration = Duration::from_secs(30);

/// Each change makes the node encode all others of the window again. With more than this, clients fetch the list.
const CHANGES_MAX: usize = 10_000;

/// A hash that no registry has. A client that gets it fetches everything.
const RESYNC: &str = "RESYNC_1_";

/// Fetch the changes of the last 3 minutes
///
/// Each changed instance appears once, with `actionType`. `apps__hashcode` counts all instances of the registry by
/// status. If the node does not know all changes, it sends none, with a hash that makes the client fetch everything.
#[utoipa::path(
    get, path = "/eureka/apps/delta", tag = "eureka", operation_id = "eurekaDelta",
    responses(
        (status = 200, description = "`applications`", content((serde_json::Value = "application/json"), (String = "application/xml"))),
        (status = 503, description = "This node has not caught up yet"),
    ),
)]
pub(super) async fn delta(State(node): State<Node>, by: RequestCaller, format: Format) -> Result<Response, Failure> {
    let (node, freshness) = (&node, node.wait_for_latest_or_local(&by).await?);
    let moment = node.read(&by, |view| view.moment());
    let since = WallTime(moment.wall_clock.at(moment.cluster_time).0.saturating_sub(WINDOW_MS));
    let key = AnswerKey::new(&("eureka/delta", format)).with_age_max(AGE_MAX).with_changes_since(since);
    let answer = node.answer_with(&by, Filter::default(), key, |by| encode(node, by, since, format)).await?;
    let answer = answer.ok_or_else(answer_too_large)?;
    Ok(with_read_headers(ReadPoint { revision: answer.revision, freshness }, format.response(answer.body)))
}

async fn encode(node: &Node, by: Caller, since: WallTime, format: Format) -> Option<(Bytes, Revision)> {
    let filter = Filter::default();
    // The hash must count the instances as they are after the last change that the client gets.
    let (counts, revision) = node.tally(&by, filter.clone(), AnswerKey::new(&"eureka/statuses"), counted).await;
    if let Some(changes) = node.changes_since(&by, since, revision, &filter, CHANGES_MAX).await
        && let Some(stopping) = stopping::all_at(node, &by, revision, CHANGES_MAX).await
    {
        let out_of_service = stopping.iter().filter(|(_, status)| *status == EurekaStatus::OutOfService).count();
        let hash = hash(&with_more_out_of_service(counts, out_of_service as u64));
        if let Some(body) = last_changes(&changes, &filter, &stopping).await.write(format, revision, hash).await {
            return Some((body, revision));
        }
    }
    Some((Applications::default().write(format, revision, RESYNC.to_owned()).await?, revision))
}

fn counted(instance: &Instance) -> Option<Counted> {
    Some(Counted::new(EurekaStatus::from_instance(instance).as_str(), &identity(instance)?))
}

/// The node counts each instance by itself, so its counts have the stopping ones as `UP`.
fn with_more_out_of_service(mut counts: BTreeMap<&'static str, u64>, stopping: u64) -> BTreeMap<&'static str, u64> {
    let up = counts.entry(EurekaStatus::Up.as_str()).or_default();
    *up = up.saturating_sub(stopping);
    *counts.entry(EurekaStatus::OutOfService.as_str()).or_default() += stopping;
    counts.retain(|_, count| *count > 0);
    counts
}

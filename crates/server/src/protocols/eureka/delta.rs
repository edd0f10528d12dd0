//! The latest changes. Clients apply them to the list that they have, count their instances by status, and fetch
//! everything if their count is not that of the node.

use std::borrow::Cow;
use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use bytes::Bytes;
use rollcall_node::{AnswerKey, Caller, Counted, Node, ReadPoint, RecentChange, pause};
use rollcall_registry::{Filter, Instance, Revision, WallTime};

use super::answers::answer_too_large;
use super::applications::{Applications, hash};
use super::document::listed_id;
use super::render::{ActionType, application_name};
use super::status::EurekaStatus;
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
    let answer = node.answer_with(&by, Filter::default(), key, |by| encode(node, by, since, format)).await;
    let answer = answer.ok_or_else(answer_too_large)?;
    Ok(with_read_headers(ReadPoint { revision: answer.revision, freshness }, format.response(answer.body)))
}

async fn encode(node: &Node, by: Caller, since: WallTime, format: Format) -> Option<(Bytes, Revision)> {
    let filter = Filter::default();
    // The hash must count the instances as they are after the last change that the client gets.
    let (counts, revision) = node.tally(&by, filter.clone(), AnswerKey::new(&"eureka/statuses"), counted).await;
    if let Some(changes) = node.changes_since(&by, since, revision, &filter, CHANGES_MAX).await
        && let Some(body) = last_changes(&changes, &filter).await.write(format, revision, hash(&counts)).await
    {
        return Some((body, revision));
    }
    Some((Applications::default().write(format, revision, RESYNC.to_owned()).await?, revision))
}

/// Clients keep one instance for each application and ID.
fn identity(instance: &Instance) -> Option<(String, Cow<'_, str>)> {
    let registration = instance.registration();
    Some((application_name(&registration), listed_id(&registration)?))
}

fn counted(instance: &Instance) -> Option<Counted> {
    Some(Counted::new(EurekaStatus::from_instance(instance).as_str(), &identity(instance)?))
}

/// The last change of each instance, as clients see it.
async fn last_changes<'a>(changes: &'a [RecentChange], filter: &Filter) -> Applications<'a> {
    let is_shown = |instance: &&Instance| filter.matches(instance) && listed_id(&instance.registration()).is_some();
    let mut applications = Applications::default();
    for change in changes {
        pause().await;
        let before = change.before.as_deref().filter(is_shown);
        let after = change.after.as_deref().filter(is_shown);
        // Clients know an instance by its application and ID. If these stay, the next entry replaces this one.
        if let Some(before) = before {
            applications.add(before, ActionType::Deleted);
        }
        if let Some(after) = after {
            let is_known = before.is_some_and(|before| identity(before) == identity(after));
            applications.add(after, if is_known { ActionType::Modified } else { ActionType::Added });
        }
    }
    applications
}

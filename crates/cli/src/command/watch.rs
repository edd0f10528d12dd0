//! `rollcall watch`: prints a line for each change, until a signal.

use rollcall_api::{Instance, ResumePoint};
use rollcall_client::{Client, InitCause, InstanceEvent, WatchQuery, with_sources};
use serde_json::{Value, json};

use super::{attempt, client};
use crate::args::{Global, Watch};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::process::Signals;

pub(super) async fn run(global: &Global, args: Watch) -> Result<(), Failure> {
    let client = client(global)?;
    let (query, mut signals) = (WatchQuery::from(args), Signals::new()?);
    tokio::select! {
        result = print_events(&client, &query, global.output) => result,
        _ = signals.next() => Ok(()),
    }
}

/// Ends when the reader closes the pipe, or at an error from which the watch cannot recover.
async fn print_events(client: &Client, query: &WatchQuery, format: Format) -> Result<(), Failure> {
    let mut watch = attempt("watch", client.watch_instances(query).await)?;
    let mut has_started = false;
    while let Some(event) = watch.next().await {
        let event = attempt("watch", event)?;
        if let Some(note) = note(&event, watch.resume_point(), has_started) {
            output::note(&note);
        }
        has_started |= !matches!(event, InstanceEvent::Interrupted { .. });
        let line = match format {
            Format::Table => line(&event),
            Format::Json => json_line(&event, watch.resume_point())?.map(|value| value.to_string()),
        };
        if let Some(line) = line
            && !output::print_while_read_async(line + "\n").await?
        {
            break;
        }
    }
    Ok(())
}

/// Returns a note for standard error, for events that are not changes.
fn note(event: &InstanceEvent, resume_point: Option<ResumePoint>, has_started: bool) -> Option<String> {
    let text = match event {
        InstanceEvent::Interrupted { error } if !has_started => {
            format!("{}; trying until a node accepts the watch", with_sources(error))
        }
        InstanceEvent::Resumed { endpoint } if !has_started => format!("watching at {endpoint}"),
        InstanceEvent::Interrupted { error } if error.status() == Some(401) => {
            format!("{}; waiting for a new token in the file", with_sources(error))
        }
        InstanceEvent::Interrupted { error } => {
            format!("{}; trying to continue at another node", with_sources(error))
        }
        InstanceEvent::Resumed { endpoint } => match resume_point {
            Some(point) => format!("continuing after {point} at {endpoint}"),
            None => format!("continuing at {endpoint}"),
        },
        InstanceEvent::Init { cause: InitCause::HistoryGone } => {
            "the nodes no longer keep the missed changes; starting again with all current instances".to_owned()
        }
        InstanceEvent::Init { cause: InitCause::Incomplete } => {
            "starting again with all current instances".to_owned()
        }
        _ => return None,
    };
    Some(text)
}

/// Formats an event as a line for people.
fn line(event: &InstanceEvent) -> Option<String> {
    let service_line = |revision: u64, word: &str, service: &Instance, more: &str| {
        let Instance { id, name, status, url, origin, .. } = service;
        let origin = origin.as_ref().map(|origin| format!("from {origin}  ")).unwrap_or_default();
        let line = format!("{revision:<8}  {word:<14}  {id}  {name}  {status}  {url}  {origin}{more}");
        output::printable(line.trim_end())
    };
    match event {
        InstanceEvent::Present(service) => Some(service_line(service.revision, "present", service, "")),
        InstanceEvent::Synced(point) => Some(format!("{:<8}  synced", point.revision)),
        InstanceEvent::Changed(update) => {
            Some(service_line(update.revision, update.update_type.as_str(), &update.service, &update.timestamp))
        }
        _ => None,
    }
}

/// Formats an event as JSON, like the events of the HTTP API. `--from-revision` accepts the `resume_point`.
fn json_line(event: &InstanceEvent, resume_point: Option<ResumePoint>) -> Result<Option<Value>, Failure> {
    let mut line = match event {
        InstanceEvent::Init { cause } => json!({"type": "init", "cause": cause.as_str()}),
        InstanceEvent::Present(service) => json!({"type": "snapshot", "service": service}),
        InstanceEvent::Synced(point) => json!({"type": "synced", "revision": point.revision}),
        InstanceEvent::Changed(update) => {
            serde_json::to_value(update).map_err(|source| Failure::Render { source })?
        }
        InstanceEvent::Bookmark(point) => json!({"type": "bookmark", "revision": point.revision}),
        _ => return Ok(None),
    };
    if let Some(point) = resume_point {
        line["resume_point"] = point.to_string().into();
    }
    Ok(Some(line))
}

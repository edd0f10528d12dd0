//! `rollcall history`: past changes of instances, with their causes.

use jiff::Timestamp;
use rollcall_api::{History, HistoryEntry};
use rollcall_client::{ChangesQuery, Consistency};

use super::{attempt, client, get};
use crate::args::{self, Global};
use crate::failure::Failure;
use crate::output::{self, Table};

pub(super) async fn run(global: &Global, args: args::History) -> Result<(), Failure> {
    let args::History { since, until, id, filters, limit, before_revision, freshness } = args;
    if since.zip(until).is_some_and(|(since, until)| since > until) {
        return Err(Failure::Usage { what: "--since must be earlier than --until".to_owned() });
    }
    let client = client(global)?;
    let query = ChangesQuery {
        filters: filters.into(),
        id,
        since: since.map(|since| since.to_string()),
        until: until.map(|until| until.to_string()),
        before_revision,
        limit,
        consistency: Consistency::from(&freshness),
    };
    let history = attempt("read the history", client.history(&query).await)?;
    output::show(global.output, &history, describe)?;
    if let Some(known) = history.known_since.as_deref().and_then(|known| known.parse::<Timestamp>().ok())
        && since.map_or(history.next_before_revision.is_none(), |since| since < known)
    {
        output::warn(&format!("the history reaches back only to {known}"));
    }
    Ok(())
}

fn status(HistoryEntry { service: instance, update_type, timestamp, .. }: &HistoryEntry) -> String {
    match timestamp.parse().ok().and_then(|at| get::phase_at(instance, at)) {
        // The entry has the instance as it was before, and an expired one must not look active.
        _ if update_type.is_gone() => "-".to_owned(),
        Some(phase) => phase.to_string(),
        None => instance.status.to_string(),
    }
}

fn describe(history: &History) -> String {
    let mut table = Table::new(&["TIME", "CHANGE", "NAME", "URL", "ID", "STATUS", "CAUSE"]);
    for change in &history.changes {
        let instance = &change.service;
        table.row(vec![
            change.timestamp.clone(),
            change.update_type.as_str().to_owned(),
            instance.name.clone(),
            instance.url.clone(),
            instance.id.clone(),
            status(change),
            get::cause_of_change(change).unwrap_or_default(),
        ]);
    }
    let changes = if history.changes.len() == 1 { "change" } else { "changes" };
    let next = history.next_before_revision.map(|revision| format!("; the next page: --before-revision {revision}"));
    format!("{}{} {changes}{}\n", table.render(), history.changes.len(), next.unwrap_or_default())
}

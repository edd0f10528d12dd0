//! `rollcall heartbeat | deregister | discover`, which send one request each.

use rollcall_api::{FederatedSource, HeartbeatRequest, Instance};
use rollcall_client::DiscoverQuery;
use serde_json::Value;

use super::operator::rank;
use super::{attempt, client, search, sign, tenants};
use crate::args::{Deregister, Discover, Global, Heartbeat};
use crate::failure::Failure;
use crate::output::{self, Format, Table, shell_word};

/// The largest page that nodes give.
const PAGE_MAX: u32 = 1_000;

pub(super) async fn heartbeat(global: &Global, args: Heartbeat) -> Result<(), Failure> {
    let metadata = (!args.metadata.is_empty()).then(|| args.metadata.into_iter().collect());
    let request = HeartbeatRequest { lease_id: args.lease_id, status: args.status, metadata };
    let answer = attempt(format!("renew `{}`", args.id), client(global)?.heartbeat(&args.id, &request).await)?;
    output::show(global.output, &answer, |answer| {
        let (lease, due) = (answer.lease, answer.next_heartbeat_in_ms);
        format!(
            "renewed {}, lease {} for {} ms; send the next heartbeat within {due} ms\n",
            answer.service_id, lease.id, lease.ttl_ms
        )
    })
}

pub(super) async fn deregister(global: &Global, args: &Deregister) -> Result<(), Failure> {
    let answer = sign::client(global, &args.key)?.deregister(&args.id, args.lease_id).await;
    let answer = attempt(format!("deregister `{}`", args.id), answer)?;
    output::show(global.output, &answer, |answer| {
        format!("deregistered {} at revision {}\n", output::printable(&answer.service_id), answer.revision)
    })?;
    // Only the program itself knows its lease.
    if args.lease_id.is_none() && global.output == Format::Table {
        let command = format!("rollcall maintenance on {}", shell_word(&args.id));
        output::note(&format!("if its program still runs, it registers again; `{command}` keeps it out of service"));
    }
    Ok(())
}

pub(super) async fn discover(global: &Global, mut args: Discover) -> Result<(), Failure> {
    let client = client(global)?;
    let (task, mut query) = (args.task.take(), DiscoverQuery::from(args));
    if let Some(task) = task {
        return search::discover(global, &client, &task, &query).await;
    }
    // Nodes cannot sort by service, and ids may say nothing about it.
    let is_by_service = global.output == Format::Table && query.sort.is_none();
    query.limit = query.limit.or(is_by_service.then_some(PAGE_MAX));
    let mut found = attempt("discover", client.instances(&query).await)?;
    if is_by_service {
        found.services.sort_by(|one, other| (&one.name, &one.url).cmp(&(&other.name, &other.url)));
    }
    output::show(global.output, &found, |found| {
        let rows = found
            .services
            .iter()
            .map(|service| (service, [capabilities(service), seconds(service.lease.expires_in_ms)]));
        let table = table(["CAPABILITIES", "LEASE LEFT"], rows.collect());
        let notes = page_notes(found.federated_sources.as_deref(), found.next_cursor.as_deref());
        format!("{table}{} of {} at revision {}{notes}\n", found.services.len(), found.total_count, found.revision)
    })?;
    if found.total_count == 0 {
        tenants::note_if_empty(global).await;
    }
    Ok(())
}

/// Formats instances, each with its cells for two further columns.
pub(super) fn table(columns: [&str; 2], rows: Vec<(&Instance, [String; 2])>) -> String {
    let explained = rows.iter().any(|(service, _)| service.rank.is_some());
    let federated = rows.iter().any(|(service, _)| service.origin.is_some());
    let has_versions = rows.iter().any(|(service, _)| service.version.is_some());
    let mut head = vec!["NAME", "URL", "STATUS", "TYPE"];
    head.extend(has_versions.then_some("VERSION"));
    head.extend(columns);
    head.extend(federated.then_some("ORIGIN"));
    head.extend(explained.then_some("RANK"));
    head.push("ID");
    let mut table = Table::new(&head);
    for (service, cells) in rows {
        let mut row =
            vec![service.name.clone(), service.url.clone(), service.status.to_string(), service.kind.to_string()];
        row.extend(has_versions.then(|| service.version.clone().unwrap_or_default()));
        row.extend(cells);
        row.extend(federated.then(|| origin(service)));
        row.extend(explained.then(|| service.rank.as_ref().map(rank).unwrap_or_default()));
        row.push(service.id.clone());
        table.row(row);
    }
    table.render()
}

/// Says which other clusters did not answer, and how to get the next page.
pub(super) fn page_notes(sources: Option<&[FederatedSource]>, next_cursor: Option<&str>) -> String {
    let copies = sources.unwrap_or_default().iter();
    let copies = copies.filter_map(|source| Some(format!("{} ({})", source.peer, source.reason.as_ref()?)));
    let (copies, mut text) = (copies.collect::<Vec<_>>(), String::new());
    if !copies.is_empty() {
        text.push_str(&format!("; not live: {}", copies.join(", ")));
    }
    if let Some(cursor) = next_cursor {
        text.push_str(&format!("; the next page: --cursor {cursor}"));
    }
    text
}

/// Returns the other cluster to which an instance belongs, if any.
pub(super) fn origin(service: &Instance) -> String {
    let stale = if service.stale == Some(true) { ", stale" } else { "" };
    service.origin.as_ref().map_or_else(String::new, |origin| format!("{origin}{stale}"))
}

/// Returns only the names. JSON has the details.
pub(super) fn capabilities(service: &Instance) -> String {
    let name = |capability: &Value| match capability {
        Value::String(name) => name.clone(),
        detail => plain(&detail["capability_name"]),
    };
    service.capabilities.iter().map(name).collect::<Vec<_>>().join(", ")
}

pub(super) fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

pub(super) fn seconds(ms: u64) -> String {
    format!("{}.{} s", ms / 1_000, ms % 1_000 / 100)
}

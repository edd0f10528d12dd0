//! `rollcall services`: all services with their counts, the worst first. Also `rollcall dismiss`.

use std::collections::HashMap;

use rollcall_api::{DownService, GroupsResponse, ServiceGroup, StatusCounts};
use rollcall_client::{ChangesQuery, Client, Consistency, Filters, GroupsQuery, with_sources};
use serde::Serialize;

use super::{attempt, client, get, tenants};
use crate::args::{Global, Services};
use crate::failure::Failure;
use crate::output::{self, Format, Table};

/// The largest page that nodes give.
const PAGE_MAX: u32 = 1_000;

#[derive(Serialize)]
struct Overview {
    #[serde(flatten)]
    registered: GroupsResponse,
    /// Absent if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    down: Option<Vec<DownService>>,
}

/// For each service, the filter of an order that leaves it no offered instance.
type Hidden = HashMap<String, String>;

pub(super) async fn run(global: &Global, args: Services) -> Result<(), Failure> {
    if global.tenant.as_deref() == Some("*") {
        return tenants::run(global).await;
    }
    let (client, consistency) = (client(global)?, Consistency::from(&args.freshness));
    let query =
        GroupsQuery { filters: args.filters.into(), limit: Some(PAGE_MAX), consistency, ..GroupsQuery::default() };
    let page =
        async |cursor| attempt("list the services", client.groups(&GroupsQuery { cursor, ..query.clone() }).await);
    let mut all = page(None).await?;
    while let Some(cursor) = all.next_cursor {
        let next = page(Some(cursor)).await?;
        all.groups.extend(next.groups);
        all.next_cursor = next.next_cursor;
    }
    let client = get::for_details(&client);
    let down = down(&client, &query, &all.groups).await;
    // The list of orders can be long.
    let needs_orders = global.output == Format::Table && down.is_some() && all.groups.iter().any(is_in_maintenance);
    let hidden = if needs_orders { hidden(&client, consistency).await } else { Hidden::new() };
    let is_empty = all.groups.is_empty() && down.as_ref().is_none_or(Vec::is_empty);
    output::show(global.output, &Overview { registered: all, down }, |overview| describe(overview, &hidden))?;
    if is_empty {
        tenants::note_if_empty(global).await;
    }
    Ok(())
}

/// Whether no instance is offered, and some are in maintenance.
fn is_in_maintenance(group: &ServiceGroup) -> bool {
    !is_offered(group) && group.statuses.maintenance > 0
}

pub(super) fn is_offered(ServiceGroup { statuses, .. }: &ServiceGroup) -> bool {
    statuses.active + statuses.degraded > 0
}

async fn down(client: &Client, query: &GroupsQuery, groups: &[ServiceGroup]) -> Option<Vec<DownService>> {
    // A status selects whole services by their registered instances. What is down has failed, even without any.
    let (statuses, filters) = (&query.filters.statuses, Filters { statuses: Vec::new(), ..query.filters.clone() });
    let is_failure = |status: &str| matches!(status.trim(), "error" | "offline");
    let wants_all = statuses.is_empty() || statuses.iter().flat_map(|list| list.split(',')).any(is_failure);
    let is_selected = |down: &DownService| wants_all || groups.iter().any(|group| group.name == down.name);
    match client.down_services(&filters, query.consistency).await {
        Ok(down) => Some(down.services.into_iter().filter(is_selected).collect()),
        Err(error) => {
            output::warn(&format!("which services are down is unknown: {}", with_sources(&error)));
            None
        }
    }
}

async fn hidden(client: &Client, consistency: Consistency) -> Hidden {
    let mut hidden = Hidden::new();
    match client.order_list(consistency).await {
        Ok(orders) => {
            for order in orders.filters {
                hidden.extend(order.hidden_services.into_iter().map(|name| (name, order.filter.to_string())));
            }
        }
        Err(error) => output::warn(&format!("which services an order hides is unknown: {}", with_sources(&error))),
    }
    hidden
}

/// Scripts read the head in the first line, and the counts by their position. So a problem is in a last column.
fn describe(Overview { registered, down }: &Overview, hidden: &Hidden) -> String {
    let mut groups: HashMap<_, _> = registered.groups.iter().map(|group| (&group.name, group)).collect();
    let mut rows = Vec::new();
    for DownService { name, since, detail, .. } in down.iter().flatten() {
        rows.push((name, groups.remove(name), Some(format!("down since {since}: its last instance {detail}"))));
    }
    for group in registered.groups.iter().filter(|group| groups.contains_key(&group.name)) {
        let problem = hidden.get(&group.name).map(|filter| format!("hidden by the maintenance of {filter}"));
        rows.push((&group.name, Some(group), problem));
    }
    rows.sort_by_key(|(_, group, problem)| (problem.is_none(), problem.is_none() && group.is_some_and(is_offered)));
    for (.., problem) in rows.iter_mut().filter(|(_, group, _)| !group.is_some_and(is_offered)) {
        problem.get_or_insert_with(|| "no instance is offered".to_owned());
    }
    let mut head = vec!["NAME", "INSTANCES", "ACTIVE", "DEGRADED", "MAINTENANCE", "ERROR", "OFFLINE", "SUSPECT"];
    head.extend(rows.iter().any(|(.., problem)| problem.is_some()).then_some("PROBLEM"));
    let (mut table, count) = (Table::new(&head), rows.len());
    for (name, group, problem) in rows {
        let counts = group.map_or([0; 7], counts).map(|count| count.to_string());
        table.row([name.clone()].into_iter().chain(counts).chain(problem).collect());
    }
    let services = if count == 1 { "service" } else { "services" };
    format!("{}{count} {services} at revision {}\n", table.render(), registered.revision)
}

fn counts(group: &ServiceGroup) -> [u64; 7] {
    let StatusCounts { active, degraded, maintenance, error, offline } = group.statuses;
    [group.instances, active, degraded, maintenance, error, offline, group.suspects]
}

/// Prints each result at once, so that a later failure does not hide what was done.
pub(super) async fn dismiss(global: &Global, names: &[String]) -> Result<(), Failure> {
    let client = client(global)?;
    for name in names {
        let answer = attempt(format!("dismiss `{name}`"), client.dismiss(name).await)?;
        output::show(global.output, &answer, |answer| {
            let outcome = match (answer.dismissed, answer.instances) {
                (false, _) => "was not down, and none of its instances has an alert".to_owned(),
                (true, 0) => "no longer counts as down".to_owned(),
                (true, 1) => "is dismissed, and the alert of 1 instance ends".to_owned(),
                (true, count) => format!("is dismissed, and the alerts of {count} instances end"),
            };
            format!("{} {outcome}\n", output::printable(&answer.name))
        })?;
        if !answer.dismissed {
            note_if_instance(&client, name).await;
        }
    }
    Ok(())
}

/// Alerts also have the id of their instance, so people try that.
async fn note_if_instance(client: &Client, id: &str) {
    let query = ChangesQuery { id: Some(id.to_owned()), limit: Some(1), ..ChangesQuery::default() };
    let Ok(history) = get::for_details(client).history(&query).await else { return };
    if let Some(service) = history.changes.first().map(|change| &change.service.name).filter(|name| *name != id) {
        let command = format!("rollcall dismiss {}", output::shell_word(service));
        output::warn(&format!("this is the id of an instance; `{command}` ends the alerts of its whole service"));
    }
}

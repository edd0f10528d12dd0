//! Says what became of a service, because people remember its name and not the ids of its instances.

use rollcall_api::{DownService, HistoryEntry, ServiceGroup, StatusCounts};
use rollcall_client::{ChangesQuery, Client, Consistency, DiscoverQuery, Error, Filters, GroupsQuery, with_sources};

use super::{cause, gone};
use crate::command::services::is_offered;
use crate::output::shell_word;

/// How each note begins that says what the service is like.
pub(super) const SUBJECT: &str = "the service `";

/// Empty if the node knows no service of this name.
pub(super) async fn explain(client: &Client, name: &str) -> Vec<String> {
    let filters = Filters { names: vec![Filters::escape(name)], ..Filters::default() };
    let flag = format!("--name {}", shell_word(&filters.names[0]));
    let counts = GroupsQuery { filters: filters.clone(), ..GroupsQuery::default() };
    let changes = ChangesQuery { filters: filters.clone(), limit: Some(1), ..ChangesQuery::default() };
    let (down, groups, history) = tokio::join!(
        client.down_services(&filters, Consistency::default()),
        client.groups(&counts),
        client.history(&changes)
    );
    let mut notes = Vec::new();
    let down = match down {
        Ok(mut down) => down.services.pop(),
        Err(error) => {
            notes.extend(unknown("is down", &error));
            None
        }
    };
    notes.extend(down.iter().flat_map(failure));
    match (groups.map(|mut page| page.groups.pop()), history) {
        (Ok(Some(group)), _) => {
            notes.push(counts_in_words(&group));
            if !is_offered(&group) {
                notes.extend(why_none_is_offered(client, &group, filters).await);
            }
            let offline = if group.statuses.offline == group.instances { " --status offline" } else { "" };
            notes.push(format!(
                "`{name}` is the name of a service: `rollcall discover {flag}{offline}` lists its instances"
            ));
        }
        (Ok(None), Ok(history)) => {
            // If the name is that instance's id too, it has been explained already.
            if let Some(change) = history.changes.first().filter(|change| change.service.id != name) {
                if down.is_none() {
                    notes.extend(departure(name, change));
                }
                notes.push(format!("`rollcall history {flag}` lists its changes"));
            }
        }
        (Err(error), _) | (_, Err(error)) => notes.extend(unknown("has or had instances", &error)),
    }
    notes
}

fn unknown(what: &str, error: &Error) -> Option<String> {
    // A node answers 400 if the text cannot be a name.
    let is_expected = error.status() == Some(400);
    (!is_expected).then(|| format!("whether a service of this name {what} is unknown: {}", with_sources(error)))
}

fn failure(DownService { name, since, detail, service_id, url, .. }: &DownService) -> [String; 3] {
    [
        format!("the service `{name}` has been down since {since}: its last instance {detail}"),
        format!("that instance was at {url}, and `rollcall get {}` says more", shell_word(service_id)),
        format!("if the service is not meant to come back, run `rollcall dismiss {}`", shell_word(name)),
    ]
}

fn counts_in_words(group: &ServiceGroup) -> String {
    let StatusCounts { active, degraded, maintenance, error, offline } = group.statuses;
    let words = ["active", "degraded", "in maintenance", "in error", "offline"];
    let counts =
        [active, degraded, maintenance, error, offline].into_iter().zip(words).filter(|(count, _)| *count > 0);
    let counts: Vec<_> = counts.map(|(count, word)| format!("{count} of {} {word}", group.instances)).collect();
    let offered = if is_offered(group) { "is offered" } else { "has no offered instance" };
    format!("the service `{}` {offered}, with {}", group.name, counts.join(", "))
}

/// Explains one instance, above all one that is in error.
async fn why_none_is_offered(client: &Client, group: &ServiceGroup, filters: Filters) -> Vec<String> {
    let status = match group.statuses {
        StatusCounts { error: 1.., .. } => "error",
        StatusCounts { maintenance: 1.., .. } => "maintenance",
        _ => "offline",
    };
    let (filters, mut notes) = (Filters { statuses: vec![status.to_owned()], ..filters }, Vec::new());
    match client.instances(&DiscoverQuery { filters, limit: Some(1), ..DiscoverQuery::default() }).await {
        Ok(page) => {
            for instance in &page.services {
                notes.extend(
                    cause::of(instance, None).map(|cause| format!("`{}` is out because {cause}", instance.id)),
                );
                notes.extend(cause::lift_command(instance).map(|command| format!("`{command}` lifts that order")));
            }
        }
        Err(error) => notes.push(format!("the reason is unknown: {}", with_sources(&error))),
    }
    notes
}

fn departure(name: &str, change: &HistoryEntry) -> Vec<String> {
    let HistoryEntry { service: instance, timestamp: at, .. } = change;
    let mut notes = vec![format!("the service `{name}` has no instance now; its last one was `{}`", instance.id)];
    if instance.name == name {
        notes.extend(gone::last_change(change));
    } else {
        notes.push(format!("at {at} it became an instance of `{}`", instance.name));
    }
    notes
}

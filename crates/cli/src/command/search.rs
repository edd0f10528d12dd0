//! `rollcall discover --task` and `rollcall pick --task`.

use rollcall_api::{Instance, SearchMethod};
use rollcall_client::{Client, DiscoverQuery, Picker};

use super::{attempt, instance, operator};
use crate::args::Global;
use crate::failure::Failure;
use crate::output;

pub(super) async fn discover(
    global: &Global,
    client: &Client,
    task: &str,
    query: &DiscoverQuery,
) -> Result<(), Failure> {
    let found = attempt("search", client.instances_for(task, query).await)?;
    output::show(global.output, &found, |found| {
        let rows = found.services.iter().map(|service| (service, [score(service), skills(service)]));
        let table = instance::table(["SCORE", "MATCHED SKILLS"], rows.collect());
        let (shown, total, revision) = (found.services.len(), found.total_count, found.revision);
        let notes = instance::page_notes(found.federated_sources.as_deref(), found.next_cursor.as_deref());
        format!("{table}{}\n{shown} of {total} at revision {revision}{notes}\n", method(found.search.as_ref()))
    })
}

pub(super) async fn pick(global: &Global, task: &str, picker: &Picker<'_>) -> Result<(), Failure> {
    let picked = attempt("pick an instance", picker.pick_for(task).await)?;
    output::show(global.output, &picked, |picked| {
        let (choice, skills) = (operator::choice(picked), output::printable(&skills(&picked.service)));
        let skills = if skills.is_empty() { skills } else { format!(" for {skills}") };
        format!("{choice}score {}{skills}; {}\n", score(&picked.service), method(picked.search.as_ref()))
    })
}

fn score(found: &Instance) -> String {
    format!("{}{}", found.score.unwrap_or_default(), if found.weak { " (weak)" } else { "" })
}

fn skills(found: &Instance) -> String {
    found.matched_skills.as_deref().unwrap_or_default().join(", ")
}

fn method(search: Option<&SearchMethod>) -> String {
    let Some(search) = search else { return String::new() };
    let why = search.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
    format!("searched by {}{why}", search.by)
}

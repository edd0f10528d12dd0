//! `rollcall discover --task` and `rollcall pick --task`.

use rollcall_api::{Match, Relevance, SearchMethod};
use rollcall_client::{DiscoverQuery, Picker};

use super::{attempt, client, instance, operator};
use crate::args::Global;
use crate::failure::Failure;
use crate::output;

pub(super) async fn discover(global: &Global, task: &str, query: &DiscoverQuery) -> Result<(), Failure> {
    let found = attempt("search", client(global)?.search(task, query).await)?;
    output::show(global.output, &found, |found| {
        let rows = found.services.iter().map(|Match { service, relevance, .. }| {
            (service, [score(relevance), relevance.matched_skills.join(", ")])
        });
        let table = instance::table(["SCORE", "MATCHED SKILLS"], rows.collect());
        let (shown, total, revision) = (found.services.len(), found.total_count, found.revision);
        let notes = instance::page_notes(found.federated_sources.as_deref(), found.next_cursor.as_deref());
        format!("{table}{}\n{shown} of {total} at revision {revision}{notes}\n", method(&found.search))
    })
}

pub(super) async fn pick(global: &Global, task: &str, picker: &Picker<'_>) -> Result<(), Failure> {
    let picked = attempt("pick an instance", picker.pick_for(task).await)?;
    output::show(global.output, &picked, |picked| {
        let Match { service, relevance, .. } = &picked.found;
        let choice = operator::choice(service, picked.strategy, picked.candidates, picked.version_range.as_deref());
        let skills = match relevance.matched_skills.as_slice() {
            [] => String::new(),
            skills => format!(" for {}", output::printable(&skills.join(", "))),
        };
        format!("{choice}score {}{skills}; {}\n", score(relevance), method(&picked.search))
    })
}

fn score(relevance: &Relevance) -> String {
    format!("{}{}", relevance.score, if relevance.weak { " (weak)" } else { "" })
}

fn method(search: &SearchMethod) -> String {
    let why = search.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
    format!("searched by {}{why}", search.by)
}

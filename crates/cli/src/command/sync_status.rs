//! `rollcall sync status`: how the sources are doing.

use rollcall_sync::status::{self, Condition, SourceStatus};
use serde::Serialize;

use super::client;
use crate::args::Global;
use crate::failure::Failure;
use crate::output::{self, Table, printable};

#[derive(Serialize)]
struct Report {
    sources: Vec<SourceStatus>,
}

pub(super) async fn run(global: &Global) -> Result<(), Failure> {
    let sources = status::read(&client(global)?).await.map_err(|source| Failure::Sync { source })?;
    output::show(global.output, &Report { sources }, describe)
}

fn describe(Report { sources }: &Report) -> String {
    if sources.is_empty() {
        return "this tenant has no sources\n".to_owned();
    }
    let (mut table, mut reasons) =
        (Table::new(&["SOURCE", "STATE", "COPIES", "SKIPPED", "LAST READ", "HOST"]), Vec::new());
    for SourceStatus { source, state, copies, host, read_at, failure, skipped, skipped_count, .. } in sources {
        let state = match state {
            Condition::Ok => "ok",
            Condition::Partial => "partial",
            Condition::Blind => "blind",
            Condition::Waiting => "waiting",
            Condition::Stopped => "stopped",
        };
        table.row(vec![
            source.clone(),
            state.to_owned(),
            copies.map_or("-".to_owned(), |count| count.to_string()),
            skipped_count.to_string(),
            read_at.as_deref().unwrap_or("not since its start").to_owned(),
            host.as_deref().unwrap_or("-").to_owned(),
        ]);
        let more = skipped_count.saturating_sub(skipped.len());
        let more = (more > 0).then(|| format!("the log of the command has {more} more"));
        let texts = failure.iter().chain(skipped.iter().map(|it| &it.what)).chain(&more);
        reasons.extend(texts.map(|text| printable(&format!("{source}: {text}")) + "\n"));
    }
    table.render() + if reasons.is_empty() { "" } else { "\n" } + &reasons.concat()
}

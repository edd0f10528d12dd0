//! `rollcall get`: one instance and why it has its status, or why an instance or a service is gone.
//!
//! Only the first request decides the exit code. The others add what the instance itself does not say. If one of them
//! fails, the output says what is unknown.

mod cause;
mod checks;
mod gone;
mod lines;
mod service;
mod source;

use std::time::Duration;

use rollcall_api::Instance;
use rollcall_client::{Client, Consistency, Federated};

use super::{attempt, client, tenants};
use crate::args::{Get, Global};
use crate::failure::Failure;
use crate::output::{self, Format};

pub(super) use cause::phase_at;
pub(super) use gone::cause_of_change;

/// For the further requests, which run at the same time. In an outage, an operator must not wait for them.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(2);

/// What the further requests found.
#[derive(Default)]
struct Details {
    finding: Option<checks::Finding>,
    /// The state of the instance's source, unless it is ok.
    source_trouble: Option<String>,
    /// What they could not find out, and why.
    unknown: Vec<String>,
}

pub(super) async fn run(global: &Global, args: &Get) -> Result<(), Failure> {
    let client = client(global)?;
    let found = client.instance(&args.id, Consistency::from(&args.freshness), Federated::from(&args.federated)).await;
    let (client, action) = (for_details(&client), format!("get `{}`", args.id));
    let instance = match found {
        Err(source) if source.code() == Some("not_found") => {
            let (notes, is_service) = gone::explain(&client, &args.id).await;
            // The node says `Service not found`, which is wrong of a service that it knows.
            if is_service {
                let action = format!("{action}: no instance has this id, but a service has this name");
                return Err(Failure::NotRegistered { action, source: None, notes });
            }
            tenants::note_if_empty(global).await;
            return Err(Failure::NotRegistered { action, source: Some(Box::new(source)), notes });
        }
        found => attempt(action, found)?,
    };
    let mut details = Details::default();
    // This cluster knows neither the checks nor the sources of another one.
    if global.output == Format::Table && instance.origin.is_none() {
        let (finding, trouble) =
            tokio::join!(checks::finding(&client, &instance), source::trouble(&client, &instance));
        details.unknown = [finding.as_ref().err(), trouble.as_ref().err()].into_iter().flatten().cloned().collect();
        (details.finding, details.source_trouble) = (finding.unwrap_or_default(), trouble.unwrap_or_default());
    }
    output::show(global.output, &instance, |instance| lines::describe(instance, &details))
}

pub(super) fn for_details(client: &Client) -> Client {
    client.with_timeout(client.timeout().min(DETAILS_TIMEOUT))
}

/// Formats an instance without further requests.
pub(super) fn describe(instance: &Instance) -> String {
    lines::describe(instance, &Details::default())
}

/// Appends a reason or an output, if there is one. That of a script often has several lines.
fn with_detail(text: &str, detail: Option<&str>) -> String {
    let words: Vec<_> = detail.unwrap_or_default().split_whitespace().collect();
    if words.is_empty() { text.to_owned() } else { format!("{text}: {}", words.join(" ")) }
}

/// A text of the metadata. An empty one counts as none, because a heartbeat cannot remove a key.
fn metadata<'i>(instance: &'i Instance, key: &str) -> Option<&'i str> {
    instance.metadata.get(key)?.as_str().filter(|text| !text.is_empty())
}

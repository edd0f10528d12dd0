//! Follows the files that define the services of one machine, and runs their checks there.
//!
//! Read in this order: `tree` with `hcl`, `definition` with `native`, `consul` and `consul_check`, `directory` with
//! `hints`, `check`, `checker`, `health`, `machine`. `once` leaves the checks to the nodes, and ends.

mod check;
mod checker;
mod consul;
mod consul_check;
mod definition;
mod directory;
mod hcl;
mod health;
mod hints;
mod machine;
mod native;
mod once;
#[cfg(test)]
mod tests;
mod tree;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use rollcall_client::Client;
use rollcall_client::api::{Host, Status};
use tokio::time::{Instant, sleep_until};

use crate::error::Error;
use crate::host_name;
use crate::platform::snapshot::{Details, Original, Spared, Template};
use crate::platform::{Platform, Snapshot};
use crate::state::Gap;
use check::Cause;
use checker::Checker;
use definition::{Definitions, Service, Url};
use directory::Directory;
use health::{Condition, Health};
pub use once::Once;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// So that a service that is found healthy at once is never shown as failed.
const FIRST_RESULTS_TIME: Duration = Duration::from_millis(100);

/// With the name of the file that has it, if one does.
type MachineAddress<'a> = (&'a Host, Option<&'a str>);

pub struct Files {
    /// A directory, or one file.
    pub path: PathBuf,
    /// For services without an address.
    pub host_address: Option<Host>,
    pub allows_scripts: bool,
    /// Whether a copy also says what its failed script wrote.
    pub shares_output: bool,
    /// False for a dry run: a check can have effects.
    pub runs_checks: bool,
    /// To find the machine's address.
    pub client: Client,
}

impl Platform for Files {
    fn kind(&self) -> &'static str {
        "files"
    }

    fn selection(&self) -> String {
        let host = self.host_address.iter().map(|host| format!("--host-address {host}"));
        Vec::from_iter(host.chain(self.allows_scripts.then(|| "--allow-scripts".to_owned()))).join(" ")
    }

    fn is_local(&self) -> bool {
        true
    }

    fn follow<'a>(&'a mut self, publish: &'a dyn Fn(Snapshot)) -> LocalBoxFuture<'a, Result<Infallible, Error>> {
        self.watch(publish).boxed_local()
    }
}

impl Files {
    async fn watch(&self, publish: &dyn Fn(Snapshot)) -> Result<Infallible, Error> {
        let (mut directory, mut checker, identity) =
            (Directory::open(&self.path)?, Checker::default(), Some(machine::identity(&self.path)));
        let (mut routed, mut poll_at) = (None, Instant::now() + POLL_INTERVAL);
        let (machine, mut admitted) = (host_name(), BTreeSet::new());
        loop {
            let files = directory.definitions();
            let health = Health::new(&files, self.allows_scripts);
            if self.runs_checks {
                checker.run(&health.routines());
                sleep_until(Instant::now() + FIRST_RESULTS_TIME).await;
            }
            let mut snapshot = Snapshot { identity: identity.clone(), ..Snapshot::default() };
            let services: Vec<_> = files.iter().flat_map(|file| &file.services).collect();
            let mut host = self.given_address(&files);
            let needs_route = host.is_none() && services.iter().any(|it| matches!(it.url, Url::OnMachine(..)));
            if needs_route {
                let note = self.find_address(&mut routed).await;
                snapshot.gaps.extend(routed.is_none().then(|| (Gap::Unread, note.clone())));
                snapshot.notes.insert(note);
                host = routed.as_ref().map(|host| (host, None));
            }
            snapshot.host = host.map(|(host, _)| host.to_string());
            for service in services.into_iter().rev() {
                let id = service.id.clone();
                let Condition { status, is_unchecked, cause } = health.condition(service, &checker, &mut snapshot);
                let awaited = if admitted.contains(&id) { None } else { directory.missing_check(service) };
                if let Some(file) = &awaited {
                    snapshot
                        .skip(&service.template.place, &format!("`{id}` waits for {file}, which may have its check"));
                }
                let Some((url, template)) = locate(service, host, &health).filter(|_| awaited.is_none()) else {
                    snapshot.spared.push(Spared::Anywhere {
                        id,
                        status: (!is_unchecked).then_some(status),
                        may_lack_check: awaited.is_some(),
                    });
                    continue;
                };
                let details = Details {
                    machine: Some(machine.clone()),
                    pod: None,
                    reason: cause.map(
                        |Cause { summary, private }| if self.shares_output { summary + &private } else { summary },
                    ),
                    is_starting: is_unchecked && status != Status::Active,
                    crash: None,
                };
                snapshot.add(id, Original { template, url, zone: None, status, is_unchecked, details });
            }
            // Last, because a copy that needs a broken file must expire even if it is spared above.
            directory.describe(&mut snapshot);
            admitted = snapshot.originals.keys().cloned().collect();
            publish(snapshot);
            loop {
                tokio::select! {
                    () = checker.changed() => break,
                    () = sleep_until(poll_at) => poll_at = Instant::now() + POLL_INTERVAL,
                }
                if directory.poll() || needs_route && routed.is_none() {
                    break;
                }
            }
        }
    }

    /// As in Consul, a later file comes before an earlier one.
    fn given_address<'a>(&'a self, files: &[&'a Definitions]) -> Option<MachineAddress<'a>> {
        let bound = files.iter().map(|file| (&file.bound_address, Some(file.name.as_str())));
        let advertised = files.iter().map(|file| (&file.advertised_address, Some(file.name.as_str())));
        bound
            .chain(advertised)
            .chain([(&self.host_address, None)])
            .rev()
            .find_map(|(host, file)| Some((host.as_ref()?, file)))
    }

    /// Returns a note.
    async fn find_address(&self, routed: &mut Option<Host>) -> String {
        let host = match routed {
            Some(host) => host,
            None => match machine::address(&self.client).await {
                Ok(host) => routed.insert(host),
                Err(reason) => {
                    return format!(
                        "{reason}; services without an address wait for a node's answer, or --host-address"
                    );
                }
            },
        };
        format!(
            "services without an address get {host}, from which this machine reaches the nodes; --host-address sets another"
        )
    }
}

/// Returns its URL and its template. None if it needs the machine's address, and that is unknown.
fn locate<'d>(
    service: &'d Service,
    host: Option<MachineAddress<'d>>,
    health: &Health<'d>,
) -> Option<(String, Rc<Template>)> {
    let mut files: BTreeSet<_> = health.outer_checks(service).map(|(file, _)| file).collect();
    let url = match (&service.url, host) {
        (Url::Given(url), _) => url.clone(),
        (Url::OnMachine(beginning, end), Some((host, file))) => {
            files.extend(file);
            format!("{beginning}{host}{end}")
        }
        (Url::OnMachine(..), None) => return None,
    };
    Some((url, service.template_with(&files)))
}

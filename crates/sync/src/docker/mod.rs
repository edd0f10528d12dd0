//! Follows the containers of a Docker engine. It sends only `GET`.
//!
//! An event only says which container to inspect again, except for `kill`: nothing else shows a stop that has begun.
//!
//! Read in this order: `engine`, `container`, `choices`.

mod choices;
mod container;
mod engine;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::time::Duration;

use bollard::models::ContainerSummary;
use futures_util::future::{Fuse, FusedFuture, LocalBoxFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use jiff::Timestamp;
use rollcall_client::api::Host;
use tokio::time::{Instant, sleep_until};

use crate::error::Error;
use crate::platform::keys::Keys;
use crate::platform::snapshot::{Details, Spared};
use crate::platform::{Platform, Snapshot};
use crate::state::Gap;
use choices::Choices;
use container::{Container, Running};
use engine::{Engine, Event};

/// A list also shows that the engine still answers.
const LIST_INTERVAL: Duration = Duration::from_secs(2);

/// In case an event got lost.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(60);

const INSPECTIONS_MAX: usize = 8;

pub struct Docker {
    network: Option<String>,
    /// Containers are registered at this host, with their published ports.
    host_address: Option<Host>,
    /// Whether to take containers without the label too.
    takes_all: bool,
    /// They outlive a connection, because containers restart with their engine.
    choices: RefCell<Choices>,
}

/// When a container last got each signal.
type Signals = BTreeMap<i32, Timestamp>;

/// A container that runs.
struct Listed {
    name: String,
    labels: HashMap<String, String>,
    keys: Keys,
    /// Also if the label that says so is faulty.
    is_chosen: bool,
    /// The last inspection that succeeded.
    inspected: Option<Container>,
    /// Why the last inspection failed.
    failure: Option<String>,
}

/// What is known of an engine, by the ids of containers.
#[derive(Default)]
struct Known {
    containers: BTreeMap<String, Listed>,
    signals: BTreeMap<String, Signals>,
    /// Those that wait for an inspection.
    stale: BTreeSet<String>,
    inspecting: BTreeSet<String>,
}

impl Platform for Docker {
    fn kind(&self) -> &'static str {
        "docker"
    }

    fn selection(&self) -> String {
        let network = self.network.iter().map(|network| format!("--network {network}"));
        let host = self.host_address.iter().map(|host| format!("--host-address {host}"));
        Vec::from_iter(network.chain(host).chain(self.takes_all.then(|| "--all".to_owned()))).join(" ")
    }

    fn is_local(&self) -> bool {
        engine::is_local()
    }

    fn follow<'a>(&'a mut self, publish: &'a dyn Fn(Snapshot)) -> LocalBoxFuture<'a, Result<Infallible, Error>> {
        self.watch(publish).boxed_local()
    }
}

impl Docker {
    pub fn new(network: Option<String>, host_address: Option<Host>, takes_all: bool) -> Self {
        Self { network, host_address, takes_all, choices: RefCell::default() }
    }

    /// Events, lists and inspections do not wait for each other, because the inspection of a stuck container hangs.
    async fn watch(&self, publish: &dyn Fn(Snapshot)) -> Result<Infallible, Error> {
        let (engine, mut known) = (&Engine::connect().await?, Known::default());
        // A stop may have begun before this process.
        engine.past_events().await?.into_iter().for_each(|event| known.take_event(event));
        known.take_list(engine.list().await?, self.takes_all, engine.now());
        let (mut events, mut listing, mut inspections) =
            (engine.events(), Fuse::terminated(), FuturesUnordered::new());
        let (mut list_at, mut inspect_at) = (Instant::now() + LIST_INTERVAL, Instant::now() + INSPECTION_INTERVAL);
        let mut is_complete = false;
        loop {
            while let Some(id) = known.next_inspection() {
                inspections.push(async move { (engine.inspect(&id).await, id) });
            }
            is_complete = is_complete || known.is_complete();
            if is_complete {
                publish(self.snapshot(engine, &known, &mut self.choices.borrow_mut()));
            }
            tokio::select! {
                Some(event) = events.next() => {
                    known.take_event(event?);
                    list_at = Instant::now();
                }
                () = sleep_until(list_at), if listing.is_terminated() => {
                    list_at = Instant::now() + LIST_INTERVAL;
                    listing = engine.list().boxed_local().fuse();
                }
                listed = &mut listing => known.take_list(listed?, self.takes_all, engine.now()),
                Some((inspected, id)) = inspections.next() => known.take_inspection(&id, inspected),
                () = sleep_until(inspect_at) => {
                    inspect_at = Instant::now() + INSPECTION_INTERVAL;
                    known.stale.extend(known.containers.keys().cloned());
                    // A firewall may have dropped the idle connection without a word.
                    events = engine.events();
                }
            }
        }
    }

    fn snapshot(&self, engine: &Engine, known: &Known, choices: &mut Choices) -> Snapshot {
        let host = self.host_address.as_ref().map(Host::to_string);
        let mut snapshot = Snapshot { identity: engine.id.clone(), host, ..Snapshot::default() };
        for (id, listed @ Listed { name, keys, inspected, failure, .. }) in &known.containers {
            if keys.wish().is_ok() && !keys.is_chosen(self.takes_all, &mut snapshot) {
                continue;
            }
            if let Some(reason) = failure {
                keys.skip(Gap::Unread, reason, &mut snapshot);
            }
            let Some(container) = inspected else {
                snapshot.spared.push(Spared::Beginning(format!("{name}:")));
                continue;
            };
            if container.is_one_off {
                keys.skip(Gap::Unfit, "it is a command of `docker compose run`", &mut snapshot);
            } else if let Some((status, details)) = container.status(known.signals.get(id), engine.now()) {
                let details = Details { machine: engine.machine.clone(), ..details };
                choices.add(&Running { listed, container, options: self, status, details }, &mut snapshot);
            }
        }
        choices.forget_old();
        snapshot
    }
}

impl Known {
    fn is_complete(&self) -> bool {
        self.containers.values().all(|it| !it.is_chosen || it.inspected.is_some() || it.failure.is_some())
    }

    fn take_event(&mut self, Event { container, signal }: Event) {
        self.signals.entry(container.clone()).or_default().extend(signal);
        let shares_network =
            |listed: &Listed| listed.inspected.as_ref().is_some_and(|it| it.owner.as_ref() == Some(&container));
        self.stale.extend(self.containers.iter().filter(|(_, it)| shares_network(it)).map(|(id, _)| id.clone()));
        self.stale.insert(container);
    }

    fn take_list(&mut self, summaries: Vec<ContainerSummary>, takes_all: bool, now: Timestamp) {
        let mut before = std::mem::take(&mut self.containers);
        for ContainerSummary { id, names, labels, .. } in summaries {
            // The other names are those of links.
            let name = names.iter().flatten().map(|name| name.trim_start_matches('/')).find(|it| !it.contains('/'));
            let Some((id, name)) = id.zip(name) else { continue };
            let labels = labels.unwrap_or_default();
            let keys = Keys::new(format!("the container {name}"), &labels);
            let is_chosen = keys.wish().map_or(true, |wish| wish.unwrap_or(takes_all));
            let (inspected, failure) = before.remove(&id).map(|it| (it.inspected, it.failure)).unwrap_or_default();
            if inspected.is_none() || failure.is_some() {
                self.stale.insert(id.clone());
            }
            self.containers.insert(id, Listed { name: name.to_owned(), labels, keys, is_chosen, inspected, failure });
        }
        // A container can start and get a signal while a list is on its way.
        let is_recent = |time: &Timestamp| now.duration_since(*time).unsigned_abs() < INSPECTION_INTERVAL;
        self.signals.retain(|id, signals| self.containers.contains_key(id) || signals.values().any(is_recent));
    }

    /// One at a time for each container, so that an old answer cannot replace a newer one.
    fn next_inspection(&mut self) -> Option<String> {
        self.stale.retain(|id| self.containers.get(id).is_some_and(|listed| listed.is_chosen));
        let waiting = self.stale.difference(&self.inspecting).filter(|_| self.inspecting.len() < INSPECTIONS_MAX);
        let id = waiting.min_by_key(|id| self.containers[*id].failure.is_some())?.clone();
        self.stale.remove(&id);
        self.inspecting.insert(id.clone());
        Some(id)
    }

    fn take_inspection(&mut self, id: &str, answer: Result<Option<Container>, String>) {
        self.inspecting.remove(id);
        let Some(listed) = self.containers.get_mut(id) else { return };
        match answer {
            Ok(Some(inspected)) => {
                (listed.inspected, listed.failure) = (Some(inspected.after(listed.inspected.take())), None)
            }
            Ok(None) => drop(self.containers.remove(id)),
            Err(reason) => listed.failure = Some(reason),
        }
    }
}

//! Follows the containers of a Docker engine. It sends only `GET`.
//!
//! An event only says which container to inspect again, except for `kill` and `die`. Nothing else shows a stop that has
//! begun, or how a container has ended that is removed at once.
//!
//! Read in this order: `engine` with `connection`, `container`, `known`, `choices`.

mod choices;
mod connection;
mod container;
mod engine;
mod known;

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::{Fuse, FusedFuture, LocalBoxFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rollcall_client::api::{Host, Status};
use tokio::time::{Instant, sleep_until};

use crate::error::Error;
use crate::platform::snapshot::{Crash, Details, Spared};
use crate::platform::{Platform, Snapshot};
use crate::state::Gap;
use choices::Choices;
use container::Running;
use engine::Engine;
use known::{Known, Listed, Signals};

/// A list also shows that the engine still answers.
const LIST_INTERVAL: Duration = Duration::from_secs(2);

/// In case an event got lost.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(60);

pub struct Docker {
    network: Option<String>,
    /// Containers are registered at this host, with their published ports.
    host_address: Option<Host>,
    /// Whether to take containers without the label too.
    takes_all: bool,
    /// They outlive a connection, because containers restart with their engine.
    choices: RefCell<Choices>,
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
        let engine = &Engine::connect().await?;
        let mut known = Known::new(self.takes_all, engine.now());
        // A stop may have begun before this process.
        engine.past_events().await?.into_iter().for_each(|event| known.take_event(event));
        known.take_list(engine.list().await?, engine.now());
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
                listed = &mut listing => known.take_list(listed?, engine.now()),
                Some((inspected, id)) = inspections.next() => known.take_inspection(&id, inspected, engine.now()),
                () = sleep_until(inspect_at) => {
                    inspect_at = Instant::now() + INSPECTION_INTERVAL;
                    known.inspect_all();
                    // A firewall may have dropped the idle connection without a word.
                    events = engine.events();
                }
            }
        }
    }

    fn snapshot(&self, engine: &Engine, known: &Known, choices: &mut Choices) -> Snapshot {
        let host = self.host_address.as_ref().map(Host::to_string);
        let mut snapshot = Snapshot { identity: engine.id.clone(), host, ..Snapshot::default() };
        for (id, listed @ Listed { name, keys, inspected, failure, .. }) in known.running() {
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
            } else if let Some((status, details)) = container.status(known.signals_of(id), engine.now()) {
                let details = Details { machine: engine.machine.clone(), ..details };
                choices.add(&Running { listed, container, options: self, status, details }, &mut snapshot);
            }
        }
        choices.forget_old();
        snapshot.crashes = known.crashed().map(|crashed| self.crash(engine, crashed)).collect();
        snapshot
    }

    fn crash(&self, engine: &Engine, crashed: known::Crashed<'_>) -> Crash {
        let known::Crashed { listed, container, cause, at, is_new } = crashed;
        let details = Details { machine: engine.machine.clone(), crash: Some(cause), ..Details::default() };
        let mut start = Snapshot::default();
        // An earlier process may have reported it. A fault of the labels is told while a container runs.
        if is_new {
            let running =
                Running { listed, container, options: self, status: Status::Error, details: details.clone() };
            let _ = running.add(&listed.keys, &mut start);
        }
        Crash { beginning: format!("{}:", listed.name), at, details, failed_start: start.originals }
    }
}

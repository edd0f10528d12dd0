//! Lets the scenarios drive the Rust SDK. `../README.md` describes the orders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use rollcall_client::api::PickStrategy;
use rollcall_client::{
    Client, Directory, DiscoverQuery, Error, Filters, InstanceEvent, InstanceWatch, KeepAlive, KeepAliveError,
    LeaseState, PickQuery, Reporter, Strategy, UpdateType, with_sources,
};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// One client, with the instance that it keeps alive and the service that it follows.
struct Driver {
    client: Client,
    kept: Option<Kept>,
    directory: Option<Directory>,
    watched: watch::Sender<Watched>,
}

struct Kept {
    reporter: Reporter,
    state: watch::Receiver<LeaseState>,
    stop: CancellationToken,
    task: JoinHandle<Result<(), KeepAliveError>>,
}

#[derive(Default)]
struct Watched {
    ids: BTreeSet<String>,
    changes: Vec<String>,
    error: Option<String>,
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

impl Driver {
    fn connect(order: &Value) -> Self {
        // This SDK leaves all variables to its program.
        let is_fixed = order["fixed"] == true || std::env::var_os("ROLLCALL_FIXED_ENDPOINTS").is_some();
        let mut builder = Client::builder()
            .endpoints(order["endpoints"].as_array().expect("a list").iter().map(text))
            .token(text(&order["token"]))
            .tenant(text(&order["tenant"]));
        if is_fixed {
            builder = builder.fixed_endpoints(true);
        }
        if let Ok(port) = std::env::var("ROLLCALL_STARTUP_PORT") {
            builder = builder.startup_port(port.parse().expect("a port"));
        }
        if let Some(path) = order["ca"].as_str() {
            builder = builder.ca(std::fs::read(path).expect("the authority's file"));
        }
        if let Some(timeout_ms) = order["timeout_ms"].as_u64() {
            builder = builder.timeout(Duration::from_millis(timeout_ms));
        }
        let client = builder.build().expect("valid settings");
        Self { client, kept: None, directory: None, watched: watch::Sender::default() }
    }

    async fn obey(&mut self, order: &Value) -> Result<Value, Error> {
        let filters = || Filters { names: vec![text(&order["name"]).to_owned()], ..Filters::default() };
        let mut instance = json!({"name": order["name"], "url": order["url"]});
        if let Some(id) = order["id"].as_str() {
            instance["id"] = id.into();
        }
        match text(&order["do"]) {
            "find" => {
                let page = self.client.instances(&filters().into()).await?;
                let ids: Vec<_> = page.services.iter().map(|found| &found.id).collect();
                return Ok(json!({"ids": ids, "stale": self.client.staleness().is_some()}));
            }
            "find_many" => {
                let query = filters().into();
                let lookups = (0..order["count"].as_u64().unwrap_or(1)).map(|_| self.client.instances(&query));
                try_join_all(lookups).await?;
            }
            "register" => {
                instance["ttl_ms"] = 3_600_000.into();
                self.client.register_instance(&instance).await?;
            }
            "deregister" => _ = self.client.deregister(text(&order["id"]), None).await?,
            "keep" => self.kept = Some(keep(self.client.keep_alive(&instance).await?)),
            "report" => {
                self.kept().reporter.set_status(serde_json::from_value(order["status"].clone()).expect("a status"));
            }
            "stop" => {
                let pause = Duration::from_millis(order["pause_ms"].as_u64().expect("a number"));
                let reporter = self.kept().reporter.clone();
                let stopping = tokio::spawn(async move { reporter.stop_after(pause).await });
                if pause.is_zero() {
                    stopping.await.expect("no panic");
                }
            }
            "state" => return Ok(json!({"state": self.kept().state.borrow().as_str()})),
            how @ ("end" | "crash") => {
                if how == "crash" {
                    self.kept().reporter.fail("RuntimeError");
                }
                self.kept().stop.cancel();
                // The scenario asks the cluster what became of the instance.
                _ = (&mut self.kept().task).await.expect("no panic");
            }
            "watch" => {
                self.directory = Some(Directory::start(&self.client, filters()));
                tokio::spawn(follow(self.client.watch_instances(&filters().into()).await?, self.watched.clone()));
            }
            "view" => {
                let (watched, services) = (self.watched.borrow(), self.directory().services());
                let ids: Vec<_> = services.iter().map(|found| &found.id).collect();
                return Ok(match &watched.error {
                    Some(error) => json!({"error": error}),
                    None => json!({"views": [watched.ids, ids]}),
                });
            }
            "changes" => return Ok(json!({"changes": self.watched.borrow().changes})),
            "staleness" => return Ok(json!({"stale": self.directory().staleness().is_some()})),
            "open" => self.directory = Some(self.open(order).await?),
            "instances" => {
                let services = self.directory().services();
                return Ok(json!({"statuses": BTreeMap::from_iter(services.iter().map(|it| (&it.id, it.status)))}));
            }
            "call" => return Ok(json!({"outcomes": self.call(order).await})),
            "pick" => {
                let own = self.directory().pick(Strategy::RoundRobin).expect("an instance");
                let query = PickQuery {
                    filters: filters(),
                    strategy: Some(PickStrategy::RoundRobin),
                    ..PickQuery::default()
                };
                let picked = self.client.picker(&query).pick().await?;
                return Ok(json!({"ids": [own.id, picked.service.id]}));
            }
            unknown => panic!("unknown order {unknown}"),
        }
        Ok(json!({}))
    }

    async fn open(&self, order: &Value) -> Result<Directory, Error> {
        let (client, wanted) = (&self.client, text(&order["text"]));
        let directory = match text(&order["by"]) {
            "name" => Directory::start(client, Filters { names: vec![wanted.to_owned()], ..Filters::default() }),
            "task" => {
                let builder = Directory::builder(client, Filters::default()).cache_file(text(&order["cache_file"]));
                if order["wait"] == false {
                    return Ok(builder.start_waiting_for(wanted));
                }
                builder.start_for(wanted).await?
            }
            _ => {
                let found = client.instances_for(wanted, &DiscoverQuery::default()).await?;
                Directory::start_replicas(client, &found.services[0])
            }
        };
        if order["wait"] != false {
            directory.ready().await.expect("a complete directory");
        }
        Ok(directory)
    }

    async fn call(&self, order: &Value) -> Vec<String> {
        let [count, cancel_ms, at_once] =
            ["count", "cancel_ms", "at_once"].map(|name| order[name].as_u64().expect("a number"));
        let http = &Directory::http_client().no_proxy().build().expect("a client");
        let outcomes = stream::iter(0..count).map(|_| async move {
            let call = self.directory().call(|it| http.post(&it.url).send());
            match tokio::time::timeout(Duration::from_millis(cancel_ms), call).await {
                Ok(Ok(response)) => response.text().await.expect("a whole body"),
                Ok(Err(_)) => "failed".to_owned(),
                Err(_) => "cancelled".to_owned(),
            }
        });
        outcomes.buffer_unordered(at_once as usize).collect().await
    }

    fn kept(&mut self) -> &mut Kept {
        self.kept.as_mut().expect("`keep` came first")
    }

    fn directory(&self) -> &Directory {
        self.directory.as_ref().expect("`watch` or `open` came first")
    }
}

fn keep(instance: KeepAlive) -> Kept {
    let ((states, state), stop) = (watch::channel(LeaseState::Held), CancellationToken::new());
    let instance = instance.on_state(move |state, _| _ = states.send(state));
    let reporter = instance.reporter();
    Kept { reporter, state, task: tokio::spawn(instance.run(stop.clone().cancelled_owned())), stop }
}

async fn follow(mut events: InstanceWatch, watched: watch::Sender<Watched>) {
    let mut snapshot = BTreeSet::new();
    while let Some(event) = events.next().await {
        watched.send_modify(|watched| match event {
            Ok(InstanceEvent::Init { .. }) => snapshot.clear(),
            Ok(InstanceEvent::Present(instance)) => _ = snapshot.insert(instance.id),
            Ok(InstanceEvent::Synced(_)) => watched.ids.clone_from(&snapshot),
            Ok(InstanceEvent::Changed(change)) => {
                let id = change.service.id;
                watched.changes.push(format!("{} {id}", change.update_type));
                match change.update_type {
                    UpdateType::Deregistered | UpdateType::Expired | UpdateType::Left => watched.ids.remove(&id),
                    _ => watched.ids.insert(id),
                };
            }
            Ok(_) => {}
            Err(error) => watched.error = Some(with_sources(&error)),
        });
    }
}

#[tokio::main]
#[expect(clippy::print_stdout, reason = "the runner reads the answers there")]
async fn main() {
    let (mut lines, mut driver) = (BufReader::new(tokio::io::stdin()).lines(), None);
    while let Some(line) = lines.next_line().await.expect("readable input") {
        let order: Value = serde_json::from_str(&line).expect("an order is JSON");
        let answer = if order["do"] == "connect" {
            driver = Some(Driver::connect(&order));
            json!({})
        } else {
            driver.as_mut().expect("`connect` came first").obey(&order).await.unwrap_or_else(|error| {
                let applied = error.may_have_been_applied();
                json!({"error": with_sources(&error), "code": error.code(), "may_have_been_applied": applied})
            })
        };
        println!("{answer}");
    }
}

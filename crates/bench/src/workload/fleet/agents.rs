//! Instances that each have their own connection, clock and short lease.
//!
//! They run on one thread, and their TLS handshakes on another. So neither readers nor handshakes delay a heartbeat
//! within the generator.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::agent_client::{AgentClient, Library};
use super::population::{Instance, Kind, Population};
use super::tally::Tally;
use super::thread::Thread;
use crate::engine::{Measured, Meter};
use crate::error::RequestError;
use crate::http::{Call, KeepBody, uri};
use crate::record::chain;
use crate::token::Bearer;
use crate::workload::{Run, locked};

/// Before and after the measurement, the run waits so long for an agent.
const WAIT_MAX: Duration = Duration::from_secs(60);

pub(super) struct Agents {
    population: Arc<Population>,
    tokens: BTreeMap<String, Bearer>,
    sdk: Arc<Library>,
    eureka: Arc<Library>,
    pub(super) interval: Duration,
    /// By the number of the instance.
    running: Mutex<BTreeMap<u32, Running>>,
    pub(super) tally: Arc<Mutex<Tally>>,
    thread: Thread,
    _handshakes: Thread,
}

struct Running {
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), RequestError>>,
}

impl Agents {
    pub(super) fn new(
        run: &Run,
        population: Arc<Population>,
        tokens: BTreeMap<String, Bearer>,
        ttl: Duration,
    ) -> Self {
        let handshakes = Thread::start();
        Self {
            population,
            tokens,
            sdk: Arc::new(Library::sdk(&run.target, ttl, handshakes.handle.clone())),
            eureka: Arc::new(Library::eureka(&run.target, ttl, handshakes.handle.clone())),
            interval: ttl / 3,
            running: Mutex::default(),
            tally: Arc::new(Mutex::new(Tally::new())),
            thread: Thread::start(),
            _handshakes: handshakes,
        }
    }

    /// Starts an agent, and waits until it has registered.
    pub(super) async fn start(&self, slot: usize, number: u32, reports: bool, seed: u64) -> Result<(), RequestError> {
        let service = self.population.first_of(slot).service;
        let library = if service.kind == Kind::Eureka { &self.eureka } else { &self.sdk }.clone();
        let (token, random) =
            (self.tokens.get(&service.name).cloned(), SmallRng::seed_from_u64(seed ^ u64::from(number)));
        let client = AgentClient::new(library, token, self.tally.clone(), random);
        let (population, tally, interval) = (self.population.clone(), self.tally.clone(), self.interval);
        let ((registered, registration), (stop, stopped)) = (oneshot::channel(), oneshot::channel());
        let task = self.thread.handle.spawn(async move {
            let instance = Instance { number, ..population.first_of(slot) };
            let mut agent = Agent { instance, client, tally: &tally, reports, revision: None };
            agent.register().await?;
            let _ = registered.send(());
            agent.keep_alive(interval, stopped).await;
            agent.leave().await
        });
        if self.wait_for(registration).await?.is_err() {
            return task.await.expect("agents do not panic");
        }
        locked(&self.running).insert(number, Running { stop, task });
        Ok(())
    }

    /// Waits until an agent has checked its lease for the last time, and has deregistered.
    pub(super) async fn stop(&self, number: u32) -> Result<(), RequestError> {
        let Some(Running { stop, task }) = locked(&self.running).remove(&number) else { return Ok(()) };
        drop(stop);
        self.wait_for(task).await?.expect("agents do not panic")
    }

    /// Measures the processes. The heartbeats of this time are in the tally once all agents have stopped.
    pub(super) async fn measure(&self, run: &Run, warm_up: Duration, duration: Duration) -> Measured {
        let begin = Instant::now() + warm_up;
        locked(&self.tally).window = begin..begin + duration;
        sleep_until(begin).await;
        let meter = Meter::begin(&[], &run.processes);
        sleep(duration).await;
        meter.end(&run.processes)
    }

    /// The time counts from the last answer to any agent, so a cluster that stays down is waited for only once.
    async fn wait_for<T>(&self, work: impl Future<Output = T>) -> Result<T, RequestError> {
        let deadline = {
            let tally = locked(&self.tally);
            tally.answered_at.max(tally.window.end) + WAIT_MAX
        };
        timeout_at(deadline, work).await.map_err(|_| RequestError::Unexpected {
            what: format!("an agent got no answer for {} s, so its state is unknown", WAIT_MAX.as_secs()),
        })
    }
}

struct Agent<'a> {
    instance: Instance<'a>,
    client: AgentClient,
    tally: &'a Mutex<Tally>,
    reports: bool,
    /// As it was after the registration.
    revision: Option<u64>,
}

impl Agent<'_> {
    async fn register(&mut self) -> Result<(), RequestError> {
        self.client.send(&self.instance.register()).await?;
        self.revision = self.read_revision().await?;
        Ok(())
    }

    /// A heartbeat brings an expired service of Consul back, and only its revision shows that. The other instances are
    /// removed when they expire, so they need none.
    async fn read_revision(&mut self) -> Result<Option<u64>, RequestError> {
        if self.instance.service.kind != Kind::Consul {
            return Ok(None);
        }
        let path = format!("/api/services/{}?consistency=linearizable", self.instance.id());
        self.client.send(&Call::get(uri(path)).keep(KeepBody::All)).await?;
        let revision =
            serde_json::from_slice::<Value>(self.client.body()).ok().and_then(|found| found["revision"].as_u64());
        revision.map(Some).ok_or_else(|| RequestError::Unexpected { what: "no instance was answered".to_owned() })
    }

    async fn keep_alive(&mut self, interval: Duration, mut stopped: oneshot::Receiver<()>) {
        // A real fleet does not start within seconds, so its heartbeats are spread over the whole interval.
        let mut due = Instant::now() + interval.mul_f64(self.client.random.random());
        while timeout_at(due, &mut stopped).await.is_err() {
            if let Err(error) = self.heartbeat(due).await {
                locked(self.tally).error(chain(&error));
            }
            due += interval;
            // Heartbeats that were missed during an outage are not sent later.
            if due < Instant::now() {
                due = Instant::now() + interval;
            }
        }
    }

    async fn heartbeat(&mut self, due: Instant) -> Result<(), RequestError> {
        let (begun, was_connected) = (Instant::now(), self.client.is_connected().await);
        let load = self.reports.then(|| self.client.random.random());
        if is_gone(self.client.send(&self.instance.heartbeat(load)).await)? {
            locked(self.tally).expired(&self.instance.id());
            return self.register().await;
        }
        let mut tally = locked(self.tally);
        tally.renewed(due, begun, was_connected);
        tally.loads_reported += u64::from(self.reports);
        Ok(())
    }

    /// The deregistration cannot show an expiry: an attempt whose response was lost may have removed the instance.
    async fn leave(&mut self) -> Result<(), RequestError> {
        if is_gone(self.client.send(&self.instance.heartbeat(None)).await)?
            || self.read_revision().await? != self.revision
        {
            locked(self.tally).expired(&self.instance.id());
        }
        is_gone(self.client.send(&self.instance.deregister()).await).map(drop)
    }
}

fn is_gone(answer: Result<(), RequestError>) -> Result<bool, RequestError> {
    match answer {
        Err(RequestError::Refused { status: 404, .. }) => Ok(true),
        answer => answer.map(|()| false),
    }
}

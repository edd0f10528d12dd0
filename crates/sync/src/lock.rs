//! The lock of a direction. Several processes can run, and the one that has the lock copies.
//!
//! The lock is an instance in Rollcall that is registered only if its id is free. If its process dies, its lease
//! ends, and another process can register it. The registry shows it to operators, and an alert can report its end.
//!
//! The process sends all its requests to the cluster that has the lock. A restored registry is another cluster, so it
//! refuses them. Then the process begins again, and knows that data may be lost.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use rollcall_client::api::{HeartbeatRequest, RegisterRequest};
use rollcall_client::{Client, Condition, Consistency};
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::plan::Position;

/// How long the copies stay without updates if the process with the lock dies.
const TTL: Duration = Duration::from_secs(15);

/// So that several attempts fit into the TTL.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// A program that ends must not wait for a cluster that is down.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The service name of all locks.
const SERVICE: &str = "rollcall-sync";

/// What the process with the lock tells the others, in the metadata of its heartbeats.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Holder {
    /// The name of its Consul agent.
    pub(crate) agent: String,
    /// The cluster that has the lock. A client learns that only by a write.
    pub(crate) cluster: Option<String>,
}

pub(crate) struct Lock {
    /// For the cluster that has the lock.
    client: RefCell<Client>,
    id: String,
    registration: RegisterRequest,
    /// The name of the Consul agent of this process.
    agent: RefCell<String>,
    lease: Cell<Option<u64>>,
    /// No other process can have the lock before this time.
    held_until: Cell<Option<Instant>>,
    revision: Cell<u64>,
}

impl Lock {
    /// The lock for copying to a registry. `consul` names the datacenter, which has locks of its own.
    pub(crate) fn new(client: &Client, consul: &str, registry: &str) -> Self {
        let id = format!("{SERVICE}:{consul}:{registry}");
        let mut metadata = Map::new();
        metadata.insert("process".to_owned(), std::process::id().into());
        if let Ok(host) = std::fs::read_to_string("/proc/sys/kernel/hostname") {
            metadata.insert("host".to_owned(), Value::from(host.trim()));
        }
        let registration = RegisterRequest {
            id: Some(id.clone()),
            name: SERVICE.to_owned(),
            // Without a host, it is in no list of addresses.
            url: format!("urn:{consul}"),
            metadata: Some(metadata),
            ttl_ms: Some(TTL.as_millis() as u32),
            ..RegisterRequest::default()
        };
        Self {
            client: RefCell::new(client.with_timeout(REQUEST_TIMEOUT)),
            id,
            registration,
            agent: RefCell::default(),
            lease: Cell::new(None),
            held_until: Cell::new(None),
            revision: Cell::new(0),
        }
    }

    /// Fails if another process has the lock.
    pub(crate) async fn acquire(&self, agent: &str) -> Result<(), Error> {
        self.agent.replace(agent.to_owned());
        // No lease ends while the cluster is down. So this process can still have the lock.
        if self.lease.get().is_some() {
            match self.renew().await {
                Err(Error::Locked { .. }) => {}
                result => return result,
            }
        }
        let (sent_at, client) = (Instant::now(), self.client().for_one_cluster());
        match client.register_if(&self.registration, Condition::Absent).await {
            Ok(answer) => {
                *self.client.borrow_mut() = client;
                self.lease.set(Some(answer.lease.id));
                self.held_until.set(Some(sent_at + TTL));
                self.revision.set(answer.revision);
                // The first heartbeat names the holder.
                self.renew().await
            }
            Err(error) if error.status() == Some(412) => Err(self.locked()),
            Err(error) => Err(Error::rollcall("register the lock")(error)),
        }
    }

    /// Fails if another process has the lock, or may have it soon.
    pub(crate) fn check(&self) -> Result<(), Error> {
        match self.held_until.get() {
            Some(until) if Instant::now() < until => Ok(()),
            _ => Err(self.locked()),
        }
    }

    pub(crate) async fn renew(&self) -> Result<(), Error> {
        let Some(lease) = self.lease.get() else { return Err(self.locked()) };
        let holder = [("agent", Some(self.agent.borrow().clone())), ("cluster", self.position().cluster)];
        let metadata = holder.into_iter().filter_map(|(key, value)| Some((key.to_owned(), Value::from(value?))));
        let heartbeat = HeartbeatRequest {
            lease_id: Some(lease),
            metadata: Some(metadata.collect()),
            ..HeartbeatRequest::default()
        };
        let sent_at = Instant::now();
        match self.client().heartbeat(&self.id, &heartbeat).await {
            Ok(_) => {
                self.held_until.set(Some(sent_at + TTL));
                Ok(())
            }
            Err(error) => {
                let is_taken = matches!(error.code(), Some("lease_not_found" | "lease_superseded"));
                if is_taken || error.is_other_cluster() {
                    self.lease.set(None);
                    self.held_until.set(None);
                }
                Err(if is_taken { self.locked() } else { Error::rollcall("renew the lock")(error) })
            }
        }
    }

    /// None if the lock is free, or if its process has not named its agent. Those of 0.2 never do.
    pub(crate) async fn holder(&self) -> Result<Option<Holder>, Error> {
        let latest = Consistency { linearizable: true, ..Consistency::default() };
        match self.client().for_one_cluster().get(&self.id, latest).await {
            Ok(lock) => Ok(serde_json::from_value(Value::from_iter(lock.metadata)).ok()),
            Err(error) if error.code() == Some("not_found") => Ok(None),
            Err(error) => Err(Error::rollcall("read the lock")(error)),
        }
    }

    /// Renews the lock until it is lost.
    pub(crate) async fn keep(&self) -> Error {
        loop {
            sleep(TTL / 3).await;
            if let Err(error) = self.renew().await
                && (!error.is_transient() || self.check().is_err())
            {
                return error;
            }
        }
    }

    /// Lets another process continue at once. If that fails, it must wait until the lease ends.
    pub(crate) async fn release(&self) {
        self.held_until.set(None);
        if let Some(lease) = self.lease.get() {
            let released = self.client().with_timeout(RELEASE_TIMEOUT).deregister(&self.id, Some(lease)).await;
            if !released.is_err_and(|error| error.is_transient()) {
                self.lease.set(None);
            }
        }
    }

    /// The client for the cluster that has the lock.
    pub(crate) fn client(&self) -> Client {
        self.client.borrow().clone()
    }

    /// Where the registry was when the lock was registered.
    pub(crate) fn position(&self) -> Position {
        Position { cluster: self.client().cluster().map(str::to_owned), index: self.revision.get() }
    }

    fn locked(&self) -> Error {
        Error::Locked { id: self.id.clone() }
    }
}

//! The lock of a source. Several processes can run, and the one that has the lock copies.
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
const TTL_MAX: Duration = Duration::from_secs(12);
const TTL_MIN: Duration = Duration::from_secs(3);

/// A program that ends must not wait for a cluster that is down.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The service name of all locks.
const SERVICE: &str = "rollcall-sync";

/// What the process with the lock tells the others, in the metadata of its heartbeats.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Holder {
    /// The name of its Consul agent, or the identity of its platform.
    pub(crate) place: String,
    /// The cluster that has the lock. A client learns that only by a write.
    pub(crate) cluster: Option<String>,
}

/// The name of this machine.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

pub(crate) struct Lock {
    /// For the cluster that has the lock.
    client: RefCell<Client>,
    id: String,
    registration: RegisterRequest,
    ttl: Cell<Duration>,
    /// See [`Holder`].
    place: RefCell<String>,
    lease: Cell<Option<u64>>,
    /// No other process can have the lock before this time.
    held_until: Cell<Option<Instant>>,
    revision: Cell<u64>,
}

impl Lock {
    /// The lock for copying to a registry. `source` names the platform, or the datacenter of Consul.
    pub(crate) fn new(client: &Client, source: &str, registry: &str, keep: Duration) -> Self {
        // The next process must get the lock before the copies expire.
        let ttl = (keep / 2).clamp(TTL_MIN, TTL_MAX);
        let id = format!("{SERVICE}:{source}:{registry}");
        let mut metadata = Map::new();
        metadata.insert("process".to_owned(), std::process::id().into());
        metadata.insert("host".to_owned(), host_name().into());
        let registration = RegisterRequest {
            id: Some(id.clone()),
            name: SERVICE.to_owned(),
            // Without a host, it is in no list of addresses.
            url: format!("urn:{source}"),
            metadata: Some(metadata),
            ttl_ms: Some(ttl.as_millis() as u32),
            ..RegisterRequest::default()
        };
        Self {
            // So that several attempts fit into the TTL.
            client: RefCell::new(client.with_timeout(ttl / 3)),
            id,
            registration,
            ttl: Cell::new(ttl),
            place: RefCell::default(),
            lease: Cell::new(None),
            held_until: Cell::new(None),
            revision: Cell::new(0),
        }
    }

    /// Fails if another process has the lock.
    pub(crate) async fn acquire(&self, place: &str) -> Result<(), Error> {
        self.place.replace(place.to_owned());
        // No lease ends while the cluster is down. So this process can still have the lock.
        if self.lease.get().is_some() {
            match self.renew().await {
                Err(Error::Locked { .. }) => {}
                result => return result,
            }
        }
        let (sent_at, client) = (Instant::now(), self.client().for_one_cluster());
        let mut answer = client.register_if(&self.registration, Condition::Absent).await;
        // The nodes' `ttl_ms_min` may be higher, but never higher than their default.
        if answer.as_ref().is_err_and(|error| error.status() == Some(400)) {
            answer = client
                .register_if(&RegisterRequest { ttl_ms: None, ..self.registration.clone() }, Condition::Absent)
                .await;
        }
        match answer {
            Ok(answer) => {
                self.ttl.set(Duration::from_millis(answer.lease.ttl_ms.into()));
                *self.client.borrow_mut() = client;
                self.lease.set(Some(answer.lease.id));
                self.held_until.set(Some(sent_at + self.ttl.get()));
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
        let holder = [("place", Some(self.place.borrow().clone())), ("cluster", self.position().cluster)];
        let metadata = holder.into_iter().filter_map(|(key, value)| Some((key.to_owned(), Value::from(value?))));
        let heartbeat = HeartbeatRequest {
            lease_id: Some(lease),
            metadata: Some(metadata.collect()),
            ..HeartbeatRequest::default()
        };
        let sent_at = Instant::now();
        match self.client().heartbeat(&self.id, &heartbeat).await {
            Ok(_) => {
                self.held_until.set(Some(sent_at + self.ttl.get()));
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

    /// None if the lock is free, or if its process has not named its place. Those of 0.2 never do.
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
            sleep(self.ttl.get() / 4).await;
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

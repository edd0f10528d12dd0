//! The lock of a source. Several processes can run, and the one that has the lock copies.
//!
//! The lock is an instance in Rollcall that is registered only if its id is free. If its process dies, its lease
//! ends, and another process can register it. Its status and metadata show operators the [`State`] of the source.
//! So a process that cannot copy keeps it, but as idle: one that can copy replaces it.
//!
//! The process sends all its requests to the cluster that has the lock. A restored registry is another cluster, so it
//! refuses them. Then the process begins again, and knows that data may be lost.

use std::cell::{Cell, RefCell, RefMut};
use std::pin::pin;
use std::time::Duration;

use jiff::Timestamp;
use rollcall_client::api::{HeartbeatRequest, Instance, QuotaKind, Registration, build};
use rollcall_client::{Client, Condition, Consistency, Federated, with_sources};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::error::{Error, exceeded_quota, has_too_much_metadata};
use crate::plan::Position;
use crate::state::{Report, State};

/// How long the copies stay without updates if the process with the lock dies.
const TTL_MAX: Duration = Duration::from_secs(12);
const TTL_MIN: Duration = Duration::from_secs(3);

/// A program that ends must not wait for a cluster that is down.
pub(crate) const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The service name of all locks.
pub(crate) const SERVICE: &str = "rollcall-sync";

/// In place of a registry: this lock only shows that a process with another selection waits.
pub(crate) const WAITING: &str = "waiting";

/// What the process with the lock tells the others, in the metadata of its heartbeats.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Holder {
    /// The name of its Consul agent, or the identity of its platform.
    pub(crate) place: String,
    /// The cluster that has the lock. A client learns that only by a write.
    pub(crate) cluster: Option<String>,
    #[serde(default)]
    pub(crate) state: Report,
    #[serde(skip)]
    revision: u64,
}

impl Holder {
    pub(crate) fn of(lock: &Instance) -> Option<Self> {
        // Protection from a mass expiry keeps the lock of a dead process.
        if lock.suspect {
            let state = Report { is_idle: true, ..Report::default() };
            return Some(Self { place: String::new(), cluster: None, state, revision: lock.revision });
        }
        Some(Self { revision: lock.revision, ..serde_json::from_value(json!(lock.metadata)).ok()? })
    }
}

pub(crate) fn lock_id(source: &str, registry: &str) -> String {
    format!("{SERVICE}:{source}:{registry}")
}

/// The name of this machine.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

pub(crate) struct Lock {
    /// For the cluster that has the lock.
    client: RefCell<Client>,
    id: String,
    registration: Registration,
    ttl: Cell<Duration>,
    /// See [`Holder`].
    place: RefCell<String>,
    lease: Cell<Option<u64>>,
    /// No other process can have the lock before this time.
    held_until: Cell<Option<Instant>>,
    revision: Cell<u64>,
    state: RefCell<State>,
}

impl Lock {
    /// The lock for copying to a registry. `source` names the platform, or the datacenter of Consul.
    pub(crate) fn new(client: &Client, source: &str, registry: &str, keep: Duration) -> Self {
        // The next process must get the lock before the copies expire.
        let ttl = (keep / 2).clamp(TTL_MIN, TTL_MAX);
        let id = lock_id(source, registry);
        let mut metadata = Map::new();
        metadata.insert("process".to_owned(), std::process::id().into());
        metadata.insert("host".to_owned(), host_name().into());
        let registration = build!(Registration {
            id: Some(id.clone()),
            name: SERVICE.to_owned(),
            // Without a host, it is in no list of addresses.
            url: format!("urn:{source}"),
            metadata: Some(metadata),
            ttl_ms: Some(ttl.as_millis() as u32),
        });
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
            state: RefCell::default(),
        }
    }

    /// The next heartbeat reports it.
    pub(crate) fn state(&self) -> RefMut<'_, State> {
        self.state.borrow_mut()
    }

    pub(crate) fn note_failure(&self, error: &Error) {
        self.state().note_failure(&with_sources(error), Instant::now(), Timestamp::now());
    }

    /// Fails if another process has the lock, and is not idle.
    pub(crate) async fn acquire(&self, place: &str) -> Result<(), Error> {
        self.place.replace(place.to_owned());
        match self.hold(false).await {
            Err(Error::Locked { .. }) => {
                let idle = self.holder().await?.filter(|holder| holder.state.is_idle).ok_or_else(|| self.locked())?;
                self.register(Condition::Revision(idle.revision)).await
            }
            result => result,
        }
    }

    /// Holds the lock as idle, if this process has a failure to report and no other has the lock.
    pub(crate) async fn show_failure(&self) {
        if self.state().report.failure.is_some() {
            // The log has the failure in any case.
            let _ = self.hold(true).await;
        }
    }

    /// Shows an earlier failure while the platform is asked again, and notes a new one.
    pub(crate) async fn while_asking<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let mut request = pin!(request);
        loop {
            self.show_failure().await;
            if let Ok(answer) = timeout(self.ttl.get() / 4, &mut request).await {
                return answer.inspect_err(|error| self.note_failure(error));
            }
        }
    }

    async fn hold(&self, is_idle: bool) -> Result<(), Error> {
        self.state().report.is_idle = is_idle;
        // No lease ends while the cluster is down. So this process can still have the lock.
        match self.heartbeat().await {
            Err(Error::Locked { .. }) => self.register(Condition::Absent).await,
            result => result,
        }
    }

    async fn register(&self, condition: Condition) -> Result<(), Error> {
        let (sent_at, client) = (Instant::now(), self.client().for_one_cluster());
        let mut registration = self.registration.clone();
        registration.status = Some(self.state().status(sent_at));
        let mut answer = client.register_instance_if(&registration, condition).await;
        // The nodes' `ttl_ms_min` may be higher, but never higher than their default.
        if answer.as_ref().is_err_and(|error| error.status() == Some(400)) {
            registration.ttl_ms = None;
            answer = client.register_instance_if(&registration, condition).await;
        }
        match answer {
            Ok(answer) => {
                self.ttl.set(Duration::from_millis(answer.lease.ttl_ms.into()));
                *self.client.borrow_mut() = client;
                self.lease.set(Some(answer.lease.id));
                self.held_until.set(Some(sent_at + self.ttl.get()));
                self.revision.set(answer.revision);
                // The first heartbeat names the holder.
                self.heartbeat().await
            }
            // No process copies, and none can get the lock. To wait for it would let all copies expire.
            Err(error) if matches!(exceeded_quota(&error), Some(QuotaKind::Registrations | QuotaKind::Bytes)) => {
                self.held_until.set(Some(sent_at + self.ttl.get()));
                Ok(())
            }
            // An idle lock may be another token's.
            Err(error)
                if error.status() == Some(412) || error.status() == Some(403) && condition != Condition::Absent =>
            {
                self.held_until.set(None);
                Err(self.locked())
            }
            Err(error) => Err(Error::rollcall("register the lock")(error)),
        }
    }

    /// Whether the process copies without the lock, for which the quota has no room.
    pub(crate) fn is_waived(&self) -> bool {
        self.lease.get().is_none() && self.check().is_ok()
    }

    /// Fails if another process has the lock, or may have it soon.
    pub(crate) fn check(&self) -> Result<(), Error> {
        match self.held_until.get() {
            Some(until) if Instant::now() < until => Ok(()),
            _ => Err(self.locked()),
        }
    }

    pub(crate) async fn renew(&self) -> Result<(), Error> {
        if self.is_waived() { self.register(Condition::Absent).await } else { self.heartbeat().await }
    }

    async fn heartbeat(&self) -> Result<(), Error> {
        let Some(lease) = self.lease.get() else { return Err(self.locked()) };
        let (sent_at, report) = (Instant::now(), self.state().report.clone());
        let (status, place) = (Some(self.state().status(sent_at)), self.place.borrow().clone());
        let send = async |metadata: Value| {
            let heartbeat =
                HeartbeatRequest { lease_id: Some(lease), status, metadata: metadata.as_object().cloned() };
            self.client().heartbeat(&self.id, &heartbeat).await
        };
        let mut answer = send(json!({"place": place, "cluster": self.position().cluster, "state": report})).await;
        // The first is shorter than any report that the lock may have, so none of those stays.
        for less in [json!({"state": {"is_idle": report.is_idle, "selection": report.selection}}), Value::Null] {
            if answer.as_ref().is_err_and(has_too_much_metadata) {
                answer = send(less).await;
            }
        }
        match answer {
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

    /// None if no other process has the lock, or if that has not named its place.
    pub(crate) async fn holder(&self) -> Result<Option<Holder>, Error> {
        let latest = Consistency { linearizable: true, ..Consistency::default() };
        match self.client().for_one_cluster().instance(&self.id, latest, Federated::No).await {
            Ok(lock) => Ok(Holder::of(&lock).filter(|_| Some(lock.lease.id) != self.lease.get())),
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

    /// Keeps the lock, but lets another process take it.
    pub(crate) async fn pause(&self) {
        self.state().report.is_idle = true;
        let _ = timeout(RELEASE_TIMEOUT, self.heartbeat()).await;
    }

    /// After an error, the lock stays until it expires. A released one would raise no alert.
    pub(crate) async fn end(&self, result: &Result<(), Error>) {
        let Err(error) = result else { return self.release().await };
        self.state().note_end(&with_sources(error), Instant::now(), Timestamp::now());
        self.place.take();
        self.pause().await;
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

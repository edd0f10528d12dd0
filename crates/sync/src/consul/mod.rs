//! Copies instances between Consul and Rollcall while both registries run, so that services can move one by one.
//!
//! This file runs both directions, and starts each of them again after an outage. Then read `instance`, `wire` with
//! `client`, `catalog` and `agent`, `rollcall`, `leftovers`.

mod agent;
mod catalog;
mod client;
pub(crate) mod instance;
mod leftovers;
pub(crate) mod rollcall;
mod wire;

use std::pin::pin;
use std::time::Duration;

use rollcall_client::{Client, with_sources};

use crate::copies::Copies;
use crate::error::Error;
use crate::lock::{Lock, host_name};
use crate::plan::{Caution, Position};
use crate::reconciler::{Host, Reconciler, Registry, Target, Task, patiently, remove_all, report_steps};
use agent::Agent;
use catalog::Catalog;
pub use client::Connection;
use client::Consul;
use leftovers::Leftovers;
use rollcall::{ConsulForm, Originals};

/// Which instances are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Both,
    /// From Consul to Rollcall.
    In,
    /// From Rollcall to Consul.
    Out,
}

pub struct Options {
    pub connection: Connection,
    /// The names of the services to copy. Empty for all.
    pub services: Vec<String>,
    pub direction: Direction,
    /// How long a copy stays after its last renewal.
    pub keep: Duration,
}

/// Does a task in the directions of `options`.
///
/// # Errors
/// See [`Task`].
pub async fn run(client: &Client, options: &Options, host: &dyn Host, task: Task<'_>) -> Result<(), Error> {
    let copier = Copier { client, consul: Consul::new(&options.connection)?, options, host };
    match task {
        Task::Copy { shutdown } => copier.run(shutdown).await,
        Task::Compare => copier.compare().await,
        Task::Remove => copier.remove().await,
    }
}

/// How copies name the registry of their original.
struct Names {
    consul: String,
    rollcall: String,
}

/// Copies in one or both directions.
struct Copier<'s> {
    client: &'s Client,
    consul: Consul,
    options: &'s Options,
    host: &'s dyn Host,
}

impl Copier<'_> {
    async fn run(&self, shutdown: impl Future<Output = ()>) -> Result<(), Error> {
        let mut shutdown = pin!(shutdown);
        // Only Consul knows the name of the real locks.
        let unnamed = Lock::new(self.client, &format!("consul-agent:{}", host_name()), "start", self.options.keep);
        let names = tokio::select! {
            names = patiently(self.host, async || unnamed.while_asking(self.names()).await) => Some(names),
            () = &mut shutdown => None,
        };
        unnamed.release().await;
        let Some(names) = names.transpose()? else { return Ok(()) };
        let (lock_in, lock_out) = (self.lock(&names, Registry::Rollcall), self.lock(&names, Registry::Consul));
        let ended = tokio::select! {
            ended = self.copy_in(&names, &lock_in), if self.has_copies_in(Registry::Rollcall) => ended,
            ended = self.copy_out(&names, &lock_out), if self.has_copies_in(Registry::Consul) => ended,
            () = &mut shutdown => Ok(()),
        };
        tokio::join!(lock_in.end(&ended), lock_out.end(&ended));
        ended
    }

    /// Reports what [`Self::run`] would change first.
    async fn compare(&self) -> Result<(), Error> {
        let names = self.names().await?;
        if self.has_copies_in(Registry::Rollcall) {
            report_steps(&mut self.catalog(), &self.copies(self.client, &names), &names.consul, self.host).await?;
        }
        if self.has_copies_in(Registry::Consul) {
            let mut originals = Originals::new(self.client, &self.options.services, Position::default());
            report_steps(&mut originals, &self.agent(&names, None), &names.rollcall, self.host).await?;
        }
        Ok(())
    }

    /// Removes all copies. Fails if a process would make them again.
    async fn remove(&self) -> Result<(), Error> {
        let names = self.names().await?;
        if self.has_copies_in(Registry::Rollcall) {
            let lock = self.lock(&names, Registry::Rollcall);
            self.remove_copies(&self.copies(self.client, &names), &names.consul, &lock).await?;
        }
        if self.has_copies_in(Registry::Consul) {
            let lock = self.lock(&names, Registry::Consul);
            self.remove_copies(&self.agent(&names, None), &names.rollcall, &lock).await?;
            if let Some(message) = leftovers::elsewhere(&self.consul, &names.rollcall).await? {
                self.host.tell(&message);
            }
        }
        Ok(())
    }

    fn has_copies_in(&self, registry: Registry) -> bool {
        match registry {
            Registry::Rollcall => self.options.direction != Direction::Out,
            Registry::Consul => self.options.direction != Direction::In,
        }
    }

    async fn names(&self) -> Result<Names, Error> {
        let datacenter = self.consul.identity().await?.datacenter;
        let consul = match &self.options.connection.namespace {
            Some(namespace) => format!("consul:{datacenter}:{namespace}"),
            None => format!("consul:{datacenter}"),
        };
        let signatures = self.client.signatures().await.map_err(Error::rollcall("ask a node for the tenant"))?;
        Ok(Names { consul, rollcall: format!("rollcall:{}", signatures.tenant) })
    }

    /// The lock for copies in a registry.
    fn lock(&self, names: &Names, registry: Registry) -> Lock {
        Lock::new(self.client, &names.consul, &registry.to_string(), self.options.keep)
    }

    fn catalog(&self) -> Catalog<'_> {
        Catalog::new(&self.consul, &self.options.services, self.host)
    }

    fn copies<'n>(&'n self, client: &Client, names: &'n Names) -> Copies<'n, ConsulForm> {
        Copies::new(ConsulForm::default(), client.clone(), &names.consul, self.options.keep, self.host)
    }

    /// The client for the cluster that has the lock.
    fn client_for(&self, lock: &Lock) -> Client {
        lock.client().with_timeout(self.client.timeout())
    }

    fn agent<'n>(&'n self, names: &'n Names, cluster: Option<String>) -> Agent<'n> {
        Agent { consul: &self.consul, origin: &names.rollcall, cluster, keep: self.options.keep }
    }

    /// Ends only with an error.
    async fn copy_in(&self, names: &Names, lock: &Lock) -> Result<(), Error> {
        let mut caution = Caution::default();
        loop {
            self.begin(lock, None).await?;
            let (mut source, copies) = (self.catalog(), self.copies(&self.client_for(lock), names));
            Reconciler::new(copies, &names.consul, self.options.keep, lock, &mut caution, self.host)
                .run(&mut source)
                .await?;
        }
    }

    /// Ends only with an error.
    async fn copy_out(&self, names: &Names, lock: &Lock) -> Result<(), Error> {
        let mut caution = Caution::default();
        loop {
            let leftovers = Leftovers::new(self.agent(names, None), self.client, &self.options.services, self.host);
            self.begin(lock, Some(leftovers)).await?;
            let mut source = Originals::new(&self.client_for(lock), &self.options.services, lock.position());
            let agent = self.agent(names, lock.position().cluster);
            tokio::select! {
                ended = Reconciler::new(agent, &names.rollcall, self.options.keep, lock, &mut caution, self.host).run(&mut source) => ended?,
                never = leftovers::watch(&self.consul, &names.rollcall, self.host) => match never {},
            }
        }
    }

    /// Waits until both registries answer and this process has the lock.
    async fn begin(&self, lock: &Lock, mut leftovers: Option<Leftovers<'_>>) -> Result<(), Error> {
        let mut told = None;
        patiently(self.host, async || {
            // A process that cannot reach Consul must leave the lock to another one.
            let agent = lock.while_asking(self.consul.identity()).await?.node_name;
            let acquired = lock.acquire(&agent).await;
            if matches!(acquired, Err(Error::Locked { .. })) {
                lock.state().forget_failure();
            }
            if let (Err(Error::Locked { .. }), Some(leftovers)) = (&acquired, &mut leftovers) {
                let reason = leftovers.clear(lock, &agent).await.err().map(|error| with_sources(&error));
                if let Some(reason) = reason.as_ref().filter(|_| reason != told) {
                    self.host.tell(&format!("earlier copies at the agent {agent} cannot be removed: {reason}"));
                }
                told = reason;
            }
            acquired
        })
        .await
    }

    async fn remove_copies<T: Target>(&self, target: &T, origin: &str, lock: &Lock) -> Result<(), Error> {
        lock.acquire(&self.consul.identity().await?.node_name).await?;
        remove_all(target, origin, lock, self.host).await
    }
}

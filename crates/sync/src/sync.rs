//! Runs both directions, and starts each of them again after an outage.

use std::pin::pin;
use std::time::Duration;

use rollcall_client::{Client, with_sources};
use tokio::time::sleep;

use crate::agent::Agent;
use crate::catalog::Catalog;
use crate::consul::{Connection, Consul};
use crate::copying::{Change, Copying, Host, Registry, Source, Target};
use crate::error::Error;
use crate::leftovers::{self, Leftovers};
use crate::lock::Lock;
use crate::plan::{Caution, Listing, Position, plan};
use crate::rollcall::{Copies, Originals};

const RETRY_PAUSE: Duration = Duration::from_secs(2);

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

/// How copies name the registry of their original.
struct Names {
    consul: String,
    rollcall: String,
}

/// Copies in one or both directions.
pub(crate) struct Copier<'s> {
    client: &'s Client,
    consul: Consul,
    options: &'s Options,
    host: &'s dyn Host,
}

impl<'s> Copier<'s> {
    pub(crate) fn new(client: &'s Client, options: &'s Options, host: &'s dyn Host) -> Result<Self, Error> {
        Ok(Self { client, consul: Consul::new(&options.connection)?, options, host })
    }

    pub(crate) async fn run(&self, shutdown: impl Future<Output = ()>) -> Result<(), Error> {
        let mut shutdown = pin!(shutdown);
        let names = tokio::select! {
            names = self.patiently(async || self.names().await) => names?,
            () = &mut shutdown => return Ok(()),
        };
        let (lock_in, lock_out) = (self.lock(&names, Registry::Rollcall), self.lock(&names, Registry::Consul));
        let ended = tokio::select! {
            ended = self.copy_in(&names, &lock_in), if self.has_copies_in(Registry::Rollcall) => ended,
            ended = self.copy_out(&names, &lock_out), if self.has_copies_in(Registry::Consul) => ended,
            () = &mut shutdown => Ok(()),
        };
        tokio::join!(lock_in.release(), lock_out.release());
        ended
    }

    /// Reports what [`Self::run`] would change first.
    pub(crate) async fn compare(&self) -> Result<(), Error> {
        let names = self.names().await?;
        if self.has_copies_in(Registry::Rollcall) {
            self.report_steps(&mut self.catalog(), &self.copies(self.client, &names), &names.consul).await?;
        }
        if self.has_copies_in(Registry::Consul) {
            let mut originals = Originals::new(self.client, &self.options.services, Position::default());
            self.report_steps(&mut originals, &self.agent(&names, None), &names.rollcall).await?;
        }
        Ok(())
    }

    /// Removes all copies. Fails if a process would make them again.
    pub(crate) async fn remove(&self) -> Result<(), Error> {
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
        Lock::new(self.client, &names.consul, &registry.to_string())
    }

    fn catalog(&self) -> Catalog<'_> {
        Catalog::new(&self.consul, &self.options.services, self.host)
    }

    fn copies<'n>(&'n self, client: &Client, names: &'n Names) -> Copies<'n> {
        Copies::new(client.clone(), &names.consul, self.options.keep, self.host)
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
            self.begin(lock, &names.consul, Registry::Rollcall, None).await?;
            let (mut source, copies) = (self.catalog(), self.copies(&self.client_for(lock), names));
            self.copy(&mut source, copies, &names.consul, lock, &mut caution).await?;
        }
    }

    /// Ends only with an error.
    async fn copy_out(&self, names: &Names, lock: &Lock) -> Result<(), Error> {
        let mut caution = Caution::default();
        loop {
            let leftovers = Leftovers::new(self.agent(names, None), self.client, &self.options.services, self.host);
            self.begin(lock, &names.rollcall, Registry::Consul, Some(leftovers)).await?;
            let mut source = Originals::new(&self.client_for(lock), &self.options.services, lock.position());
            let agent = self.agent(names, lock.position().cluster);
            tokio::select! {
                ended = self.copy(&mut source, agent, &names.rollcall, lock, &mut caution) => ended?,
                never = leftovers::watch(&self.consul, &names.rollcall, self.host) => match never {},
            }
        }
    }

    /// Waits until both registries answer and this process has the lock.
    async fn begin(
        &self,
        lock: &Lock,
        origin: &str,
        registry: Registry,
        mut leftovers: Option<Leftovers<'_>>,
    ) -> Result<(), Error> {
        let mut told = None;
        self.patiently(async || {
            // A process that cannot reach Consul must leave the lock to another one.
            let agent = self.consul.identity().await?.node_name;
            let acquired = lock.acquire(&agent).await;
            if let (Err(Error::Locked { .. }), Some(leftovers)) = (&acquired, &mut leftovers) {
                let reason = leftovers.clear(lock, &agent).await.err().map(|error| with_sources(&error));
                if let Some(reason) = reason.as_ref().filter(|_| reason != told) {
                    self.host.tell(&format!("earlier copies at the agent {agent} cannot be removed: {reason}"));
                }
                told = reason;
            }
            acquired
        })
        .await?;
        self.host.tell(&format!("copying from {origin} to {registry}"));
        Ok(())
    }

    /// Copies until an outage begins or the lock is lost. Fails if that cannot end by itself.
    async fn copy<T: Target>(
        &self,
        source: &mut impl Source,
        target: T,
        origin: &str,
        lock: &Lock,
        caution: &mut Caution,
    ) -> Result<(), Error> {
        let copying = Copying::new(target, origin, self.options.keep, lock, caution, self.host);
        let error = tokio::select! {
            ended = copying.run(source) => match ended {
                Err(error) => error,
            },
            error = lock.keep() => error,
        };
        // A process that reaches both registries can continue.
        lock.release().await;
        if error.is_transient() {
            self.host.tell(&format!("{}; all copies in {} stay as they are", with_sources(&error), T::REGISTRY));
            return Ok(());
        }
        Err(error)
    }

    /// Repeats an attempt until it succeeds, or fails with an error that a retry cannot fix.
    async fn patiently<T>(&self, mut attempt: impl AsyncFnMut() -> Result<T, Error>) -> Result<T, Error> {
        let mut told = String::new();
        loop {
            let error = match attempt().await {
                Err(error) if error.is_transient() => with_sources(&error),
                result => return result,
            };
            if error != told {
                self.host.tell(&format!("{error}; trying again"));
                told = error;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn report_steps<T: Target>(&self, source: &mut impl Source, target: &T, origin: &str) -> Result<(), Error> {
        source.load().await?;
        let steps = plan(source.listing(), &target.entries().await?, origin).steps;
        steps.iter().filter_map(|step| Change::new(step, T::REGISTRY)).for_each(|change| self.host.report(&change));
        Ok(())
    }

    async fn remove_copies<T: Target>(&self, target: &T, origin: &str, lock: &Lock) -> Result<(), Error> {
        lock.acquire(&self.consul.identity().await?.node_name).await?;
        let removed = self.remove_each(target, origin).await;
        lock.release().await;
        removed
    }

    async fn remove_each<T: Target>(&self, target: &T, origin: &str) -> Result<(), Error> {
        let no_originals = Listing { knows_others: true, ..Listing::default() };
        for step in plan(&no_originals, &target.entries().await?, origin).steps {
            target.perform(&step).await?;
            if let Some(change) = Change::new(&step, T::REGISTRY) {
                self.host.report(&change);
            }
        }
        Ok(())
    }
}

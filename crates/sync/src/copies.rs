//! Rollcall as the place of copies.
//!
//! It lists them instead of watching them. A node would compare each change with the watch of every machine.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::time::Duration;

use rollcall_client::Error::Refused;
use rollcall_client::api::{HeartbeatRequest, Instance, Registration, Status};
use rollcall_client::{Client, Consistency, Description, DiscoverQuery, Federated, Filters, Sort, with_sources};
use serde_json::{Map, Value};

use crate::error::{Error, has_too_much_metadata};
use crate::marks::{COPIED_FROM, SHORTENED};
use crate::plan::{Entries, Entry, Item, Step};
use crate::reconciler::{Host, Registry, Target};
use crate::trim::trim;

/// A node accepts 10,000.
const HEARTBEATS_MAX: usize = 5_000;

/// Each instance can have hundreds of tools.
const PAGE_SIZE: u32 = 250;

/// How many parts that a copy lacks are named. The others are only counted.
const PARTS_TOLD_MAX: usize = 20;

/// Translates between registrations and what is compared of them.
pub(crate) trait Form: Sized {
    type Item: Item;

    /// None if the instance cannot be a copy.
    fn read(&self, service: &Instance) -> Result<Option<Self::Item>, Error>;

    async fn write(
        &self,
        copies: &Copies<'_, Self>,
        id: &str,
        before: Option<&Self::Item>,
        after: &Self::Item,
    ) -> Result<(), Error>;

    /// The copy was removed.
    fn forget(&self, _id: &str) {}
}

/// The copies of one origin.
pub(crate) struct Copies<'c, F> {
    form: F,
    client: Client,
    origin: &'c str,
    ttl_ms: u32,
    host: &'c dyn Host,
    /// By id. A request with a lease cannot change an instance that has replaced the copy.
    leases: RefCell<HashMap<String, u64>>,
    /// How many in a row, by lease.
    failed_renewals: RefCell<HashMap<u64, u32>>,
    /// What the operator was told that a copy lacks, by id.
    lacking: RefCell<HashMap<String, String>>,
}

impl<'c, F> Copies<'c, F> {
    pub(crate) fn new(form: F, client: Client, origin: &'c str, keep: Duration, host: &'c dyn Host) -> Self {
        let ttl_ms = u32::try_from(keep.as_millis()).unwrap_or(u32::MAX);
        Self {
            form,
            client,
            origin,
            ttl_ms,
            host,
            leases: RefCell::default(),
            failed_renewals: RefCell::default(),
            lacking: RefCell::default(),
        }
    }

    /// Registers as much of an instance as the node accepts, and says once what is missing.
    pub(crate) async fn register(
        &self,
        id: &str,
        mut registration: Registration,
        mut description: Option<&Description>,
    ) -> Result<Instance, Error> {
        self.check_id(id).await?;
        (registration.id, registration.ttl_ms) = (Some(id.to_owned()), Some(self.ttl_ms));
        registration.expires = None;
        registration.metadata.get_or_insert_default().insert(COPIED_FROM.to_owned(), self.origin.into());
        if let Some(tags) = &mut registration.tags {
            // A node drops repeated tags before it names the position of one with a secret.
            let mut seen = HashSet::new();
            tags.retain(|tag| seen.insert(tag.clone()));
        }
        let mut lacks = Vec::from_iter(id.contains(SHORTENED).then(|| "the end of its id (too long)".to_owned()));
        let answer = loop {
            let answer = match description {
                Some(description) => self.client.register_agent(&registration, description).await,
                None => self.client.register_instance(&registration).await,
            };
            let error = match answer {
                Ok(answer) => break answer,
                Err(error) => error,
            };
            let has_large_description = description.is_some() && error.status() == Some(413);
            let parts = if has_large_description { Vec::new() } else { trim(&mut registration, &error) };
            if !parts.is_empty() {
                lacks.extend(parts);
            } else if matches!(&error, Refused { problem, .. } if problem.errors.iter().any(|it| it.field == "ttl_ms"))
            {
                return Err(Error::rollcall("register a copy, whose ttl_ms is --keep")(error));
            } else if matches!(error.status(), Some(400 | 413)) && description.take().is_some() {
                lacks.push(format!("its tools or its card ({})", with_sources(&error)));
            } else {
                return Err(Error::rollcall("register a copy")(error));
            }
        };
        self.leases.borrow_mut().insert(id.to_owned(), answer.lease.id);
        self.tell_lacks(id, lacks);
        Ok(answer.service)
    }

    /// Returns false if the copy is lost. The metadata is left out if there is no room for it.
    pub(crate) async fn report(&self, id: &str, status: Status, metadata: Map<String, Value>) -> Result<bool, Error> {
        let Some(lease) = self.lease(id) else { return Ok(false) };
        let heartbeat = HeartbeatRequest {
            lease_id: Some(lease),
            status: Some(status),
            metadata: Some(metadata).filter(|it| !it.is_empty()),
        };
        let mut answer = self.client.heartbeat(id, &heartbeat).await;
        if answer.as_ref().is_err_and(has_too_much_metadata) {
            answer = self.client.heartbeat(id, &HeartbeatRequest { metadata: None, ..heartbeat }).await;
        }
        match answer {
            Err(error) if is_lost(&error) => Ok(false),
            result => result.map(|_| true).map_err(Error::rollcall("report the status of a copy")),
        }
    }

    async fn check_id(&self, id: &str) -> Result<(), Error> {
        // A stale node may not know the instance that the copy would replace.
        let latest = Consistency { linearizable: true, ..Consistency::default() };
        match self.client.instance(id, latest, Federated::No).await {
            Ok(known) if known.metadata.get(COPIED_FROM).is_some_and(|mark| mark == self.origin) => Ok(()),
            Ok(_) => Err(Error::IdTaken { origin: self.origin.to_owned() }),
            Err(error) if is_lost(&error) => Ok(()),
            Err(error) => Err(Error::rollcall("read a copy")(error)),
        }
    }

    fn lease(&self, id: &str) -> Option<u64> {
        self.leases.borrow().get(id).copied()
    }

    fn tell_lacks(&self, id: &str, mut lacks: Vec<String>) {
        let before = self.lacking.borrow_mut().remove(id);
        if lacks.is_empty() {
            return;
        }
        if lacks.len() > PARTS_TOLD_MAX {
            let more = lacks.split_off(PARTS_TOLD_MAX).len();
            lacks.push(format!("and {more} more"));
        }
        let lacks = lacks.join(", ");
        if before.as_ref() != Some(&lacks) {
            self.host.tell(&format!("left out of the copy {id} in rollcall: {lacks}"));
        }
        self.lacking.borrow_mut().insert(id.to_owned(), lacks);
    }
}

impl<F: Form> Target for Copies<'_, F> {
    type Item = F::Item;

    const REGISTRY: Registry = Registry::Rollcall;
    const READ_INTERVAL: Duration = Duration::from_secs(60);

    async fn entries(&self) -> Result<Entries<F::Item>, Error> {
        let selectors = vec![format!("{COPIED_FROM}={}", Filters::escape(self.origin))];
        let (mut entries, mut leases) = (Entries::new(), HashMap::new());
        for_each_instance(&self.client, Filters { selectors, ..Filters::default() }, |service| {
            if let Some(instance) = self.form.read(&service)? {
                leases.insert(service.id.clone(), service.lease.id);
                entries.insert(service.id, Entry { instance, copied_from: Some(self.origin.to_owned()) });
            }
            Ok(())
        })
        .await?;
        self.lacking.borrow_mut().retain(|id, _| leases.contains_key(id));
        self.leases.replace(leases);
        Ok(entries)
    }

    async fn perform(&self, Step { id, before, after }: &Step<F::Item>) -> Result<(), Error> {
        if let Some(after) = after {
            return self.form.write(self, id, before.as_ref(), after).await;
        }
        self.form.forget(id);
        match self.client.deregister(id, self.lease(id)).await {
            Err(error) if is_lost(&error) => Ok(()),
            result => result.map(drop).map_err(Error::rollcall("deregister a copy")),
        }
    }

    async fn renew(&self, copies: &[(&str, &F::Item)]) -> Result<bool, Error> {
        let (leases, mut lost) = (Vec::from_iter(copies.iter().filter_map(|(id, _)| self.lease(id))), Vec::new());
        for leases in leases.chunks(HEARTBEATS_MAX) {
            let answer =
                self.client.heartbeats(leases).await.map_err(Error::rollcall("renew the leases of copies"))?;
            lost.extend(answer.not_found.into_iter().chain(answer.superseded));
        }
        // The list in between would not have shown a lease that has ended.
        let before = self.failed_renewals.take();
        let failed: HashMap<_, _> = lost.iter().map(|lease| (*lease, before.get(lease).unwrap_or(&0) + 1)).collect();
        if failed.values().any(|count| *count == 2) {
            self.host.tell("some copies belong to another token, and are replaced only after they expire: go back to that token, or run --remove as an operator");
        }
        self.failed_renewals.replace(failed);
        Ok(!lost.is_empty())
    }
}

/// Reads the latest instances of every status.
pub(crate) async fn for_each_instance(
    client: &Client,
    filters: Filters,
    mut each: impl FnMut(Instance) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut query = DiscoverQuery {
        filters: Filters { statuses: Status::ALL.iter().map(ToString::to_string).collect(), ..filters },
        limit: Some(PAGE_SIZE),
        sort: Some(Sort::Id),
        consistency: Consistency { linearizable: true, ..Consistency::default() },
        ..DiscoverQuery::default()
    };
    loop {
        let page = client.instances(&query).await.map_err(Error::rollcall("read the instances"))?;
        // An expired copy must be registered again, or goes by itself.
        page.services.into_iter().filter(|service| service.removed_at.is_none()).try_for_each(&mut each)?;
        query.cursor = page.next_cursor;
        if query.cursor.is_none() {
            return Ok(());
        }
    }
}

pub(crate) fn is_lost(error: &rollcall_client::Error) -> bool {
    matches!(error.code(), Some("not_found" | "lease_not_found" | "lease_superseded"))
}

//! The queries of the templates. Each is followed by a directory, which keeps its instances in memory.

use std::sync::Arc;

use futures_util::future::{pending, select_all};
use rollcall_client::api::address::has_unusable_address;
use rollcall_client::api::selection::{STATUSES, selectable};
use rollcall_client::api::{Instance, Status};
use rollcall_client::{Client, Directory, Error, Filters, Updates};

use crate::instance;
use crate::render::Found;

type Services = Arc<[Arc<Instance>]>;

pub(crate) struct Queries {
    client: Client,
    queries: Vec<Query>,
}

struct Query {
    /// As the template asks.
    filters: Filters,
    directory: Directory,
    updates: Updates,
    /// Whether no more updates can come.
    has_ended: bool,
    /// The instances when [`Query::update`] last returned.
    services: Services,
    /// The value for templates, and the instances that it was made of.
    value: Option<(Services, Found)>,
}

/// Whether the data can be used.
#[derive(Debug)]
pub(crate) enum Standing {
    /// All instances of all queries are known, and their watches have a connection.
    Synced,
    /// A watch has not delivered all instances yet.
    Waiting,
    /// A watch has no connection to a node.
    Interrupted(Arc<Error>),
    /// A node refuses this client, or this client trusts no node.
    Refused(Arc<Error>),
}

impl Queries {
    pub(crate) fn new(client: &Client) -> Self {
        // A query that a template adds later must not bring an older state into the files.
        Self { client: client.with_monotonic_watches(), queries: Vec::new() }
    }

    /// Follows these queries too.
    pub(crate) fn add(&mut self, filters: &[Filters]) {
        for filters in filters {
            if !self.queries.iter().any(|query| query.filters == *filters) {
                self.queries.push(Query::start(&self.client, filters.clone()));
            }
        }
    }

    /// Stops following all other queries.
    pub(crate) fn keep_only(&mut self, filters: &[Filters]) {
        self.queries.retain(|query| filters.contains(&query.filters));
    }

    /// Asks again for the queries of a client that was refused at their start.
    pub(crate) fn restart_refused(&mut self) {
        for query in &mut self.queries {
            if matches!(query.standing(), Standing::Refused(_)) {
                *query = Query::start(&self.client, query.filters.clone());
            }
        }
    }

    /// Returns the worst standing of a query.
    pub(crate) fn standing(&self) -> Standing {
        let mut worst = Standing::Synced;
        for query in &self.queries {
            match query.standing() {
                refused @ Standing::Refused(_) => return refused,
                interrupted @ Standing::Interrupted(_) => worst = interrupted,
                Standing::Waiting if matches!(worst, Standing::Synced) => worst = Standing::Waiting,
                Standing::Waiting | Standing::Synced => {}
            }
        }
        worst
    }

    /// Returns the data of the queries that have any.
    pub(crate) fn found(&mut self) -> Vec<(Filters, Found)> {
        self.queries.iter_mut().filter_map(|query| Some((query.filters.clone(), query.found()?))).collect()
    }

    /// Waits until something has changed. Returns whether this was an instance.
    pub(crate) async fn changed(&mut self) -> bool {
        let followed = self.queries.iter_mut().filter(|query| !query.has_ended);
        let updates: Vec<_> = followed.map(|query| Box::pin(query.update())).collect();
        match updates.is_empty() {
            true => pending().await,
            false => select_all(updates).await.0,
        }
    }
}

impl Query {
    fn start(client: &Client, filters: Filters) -> Self {
        let mut watched = filters.clone();
        if watched.statuses.is_empty() {
            watched.statuses = STATUSES.iter().map(ToString::to_string).collect();
        }
        let directory = Directory::start(client, watched);
        let (updates, services) = (directory.updates(), directory.services());
        Self { filters, directory, updates, has_ended: false, services, value: None }
    }

    fn standing(&self) -> Standing {
        match (self.directory.is_ready(), self.directory.error()) {
            _ if self.refusal().is_some() => Standing::Synced,
            (false, Some(error)) if self.has_ended => Standing::Refused(error),
            (_, Some(error)) => Standing::Interrupted(error),
            (false, None) => Standing::Waiting,
            (true, None) => Standing::Synced,
        }
    }

    /// Why a node refuses the filters. None if it does not, or if it refuses the client.
    fn refusal(&self) -> Option<Arc<Error>> {
        let refusal = self.directory.error().filter(|_| self.has_ended && !self.directory.is_ready());
        refusal.filter(|error| matches!(error.status(), Some(400 | 413 | 414)))
    }

    fn found(&mut self) -> Option<Found> {
        if let Some(refusal) = self.refusal() {
            return Some(Found::Refused(refusal.to_string()));
        }
        if !self.directory.is_ready() {
            return None;
        }
        let services = self.directory.services();
        let value = match self.value.take() {
            Some((shown, value)) if Arc::ptr_eq(&shown, &services) => value,
            _ => Found::instances(self.select(&services).into_iter().filter_map(instance::to_value).collect()),
        };
        self.value = Some((services, value.clone()));
        Some(value)
    }

    /// Without a status in the query, returns the instances from which `pick` chooses.
    fn select<'s>(&self, services: &'s Services) -> Vec<&'s Instance> {
        // An active instance at an unusable address must not hide the degraded ones.
        let counts = |service: &&Instance| !has_unusable_address(&service.url);
        let all = services.iter().map(|service| &**service).filter(counts);
        if !self.filters.statuses.is_empty() {
            return all.collect();
        }
        let with = |status: Status| all.clone().filter(|service| service.status == status).collect::<Vec<_>>();
        selectable(STATUSES.map(with), |service| service.suspect)
    }

    /// Waits for the next update. Returns whether it changed an instance.
    async fn update(&mut self) -> bool {
        self.has_ended = !self.updates.next().await;
        let services = self.directory.services();
        let has_changed = !Arc::ptr_eq(&self.services, &services);
        self.services = services;
        has_changed
    }
}

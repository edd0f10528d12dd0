//! Lets the cluster pick one instance.
//!
//! [`Strategy`](rollcall_api::Strategy) and [`PickResponse`] lack `least_loaded`. They are older than this strategy, and
//! programs match their words without an arm for others. With another word, these programs would not compile. So
//! [`Client::pick_by`] has types of its own.

use reqwest::Method;
use rollcall_api::{FederatedSource, PickResponse, PickStrategy, PickedMatch, ServiceObject};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::client::Client;
use crate::error::Error;
use crate::query::PickQuery;
use crate::request::{Repeat, Request};
use crate::search::{EXCLUDE, TASK, explain_old_node};

/// The instance that [`Client::pick_by`] returns, and how a node picked it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Picked {
    pub service: ServiceObject,
    pub strategy: PickStrategy,
    /// How many instances it was chosen from.
    pub candidates: u64,
    /// The version range that `split` selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_range: Option<String>,
    /// The revision of the registry that the choice is based on.
    pub revision: u64,
    /// The clusters that were queried. Only with [`Federated::Live`](crate::Federated::Live).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub federated_sources: Option<Vec<FederatedSource>>,
}

/// A pick with the options that [`PickQuery`] lacks. [`Client::picker`] makes one.
#[derive(Clone, Debug)]
#[must_use]
pub struct Picker<'a> {
    client: &'a Client,
    query: &'a PickQuery,
    strategy: Option<PickStrategy>,
    excluded: Vec<String>,
}

impl Picker<'_> {
    /// Replaces the strategy of the query.
    pub fn strategy(mut self, strategy: PickStrategy) -> Self {
        self.strategy = Some(strategy);
        self
    }

    /// Adds instances that must not be picked, such as those whose calls have failed.
    pub fn exclude(mut self, ids: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.excluded.extend(ids.into_iter().map(Into::into));
        self
    }

    /// Picks one instance that matches the query.
    ///
    /// # Errors
    /// As [`Client::pick`]. Also 400 from a node that is too old to exclude instances.
    pub async fn pick(&self) -> Result<Picked, Error> {
        self.send(None).await
    }

    /// Picks one of the instances that fit a task best. Without a strategy, replicas of equal rank take turns. Only a
    /// replica takes the place of an excluded instance.
    ///
    /// # Errors
    /// As [`pick`](Self::pick) and [`Client::search`].
    pub async fn pick_for(&self, task: &str) -> Result<PickedMatch, Error> {
        self.send(Some(task)).await
    }

    async fn send<T: DeserializeOwned>(&self, task: Option<&str>) -> Result<T, Error> {
        let mut parameters = match self.strategy {
            Some(strategy) => self.query.parameters_by(Some(strategy.as_str())),
            None => self.query.parameters(),
        };
        parameters.extend(task.map(|task| (TASK, task.to_owned())));
        parameters.extend(self.excluded.iter().map(|id| (EXCLUDE, id.clone())));
        let request = Request::new(Method::GET, &["api", "services", "pick"], Repeat::Safe);
        let request = request.after_own_writes(self.query.consistency).query(parameters);
        self.client.send(&request).await.map_err(explain_old_node)
    }
}

impl Client {
    /// Picks one instance that matches the query. To pick without a request each time, use
    /// [`Directory`](crate::Directory).
    ///
    /// # Errors
    /// 404 `nobody_fits`; 400 for a malformed filter; 503 or 504 if the requested consistency cannot be reached in
    /// time.
    pub async fn pick(&self, query: &PickQuery) -> Result<PickResponse, Error> {
        self.picker(query).send(None).await
    }

    /// Picks one instance by any strategy, also by `least_loaded`. Ignores the strategy of the query.
    ///
    /// # Errors
    /// As [`pick`](Self::pick).
    pub async fn pick_by(&self, strategy: PickStrategy, query: &PickQuery) -> Result<Picked, Error> {
        self.picker(query).strategy(strategy).pick().await
    }

    /// Begins a pick that can exclude instances: `client.picker(&query).exclude(["ocr-1"]).pick().await`.
    pub fn picker<'a>(&'a self, query: &'a PickQuery) -> Picker<'a> {
        Picker { client: self, query, strategy: None, excluded: Vec::new() }
    }
}

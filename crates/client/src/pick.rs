//! Lets the cluster pick one instance.

use reqwest::Method;
use rollcall_api::PickedInstance;
use serde::de::DeserializeOwned;

use crate::client::Client;
use crate::error::Error;
use crate::query::PickQuery;
use crate::request::{Repeat, Request};
use crate::search::{Searched, TASK};

/// One pick by a [`PickQuery`]. [`Client::picker`] makes one.
#[derive(Clone, Debug)]
#[must_use]
pub struct Picker<'a> {
    client: &'a Client,
    query: &'a PickQuery,
    excluded: Vec<String>,
}

impl Picker<'_> {
    /// Adds instances that must not be picked, such as those whose calls have failed.
    pub fn exclude(mut self, ids: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.excluded.extend(ids.into_iter().map(Into::into));
        self
    }

    /// Picks one instance that matches the query.
    ///
    /// # Errors
    /// 404 `nobody_fits`; 400 for a malformed filter; 503 or 504 if the requested consistency cannot be reached in time.
    pub async fn pick(&self) -> Result<PickedInstance, Error> {
        self.send(None).await
    }

    /// Picks one of the instances that fit a task best. Without a strategy, replicas of equal rank take turns. Only a
    /// replica takes the place of an excluded instance.
    ///
    /// # Errors
    /// As [`pick`](Self::pick) and [`Client::instances_for`].
    pub async fn pick_for(&self, task: &str) -> Result<PickedInstance, Error> {
        self.send(Some(task)).await.map(|Searched(picked)| picked)
    }

    async fn send<T: DeserializeOwned>(&self, task: Option<&str>) -> Result<T, Error> {
        let mut parameters = self.query.parameters();
        parameters.extend(task.map(|task| (TASK, task.to_owned())));
        parameters.extend(self.excluded.iter().map(|id| ("exclude", id.clone())));
        let request = Request::new(Method::GET, &["api", "services", "pick"], Repeat::Safe);
        let request = request.after_own_writes(self.query.consistency).query(parameters);
        self.client.send(&request).await
    }
}

impl Client {
    /// Begins a pick: `client.picker(&query).exclude(["ocr-1"]).pick().await`. To pick without a request each time, use
    /// [`Directory`](crate::Directory).
    pub fn picker<'a>(&'a self, query: &'a PickQuery) -> Picker<'a> {
        Picker { client: self, query, excluded: Vec::new() }
    }
}

//! Finds instances by the task that they can do.

use reqwest::Method;
use rollcall_api::{InstancePage, PickedInstance};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::client::Client;
use crate::error::Error;
use crate::query::DiscoverQuery;
use crate::request::{Repeat, Request};

pub(crate) const TASK: &str = "task";

/// The response to a request with a task. A plain list or pick must never pass for one.
#[derive(Deserialize)]
#[serde(try_from = "T", bound = "T: DeserializeOwned, Self: TryFrom<T, Error = &'static str>")]
pub(crate) struct Searched<T>(pub(crate) T);

const NOT_SEARCHED: &str = "it lacks `search` or `score`, so the task had no effect";

impl TryFrom<InstancePage> for Searched<InstancePage> {
    type Error = &'static str;

    fn try_from(page: InstancePage) -> Result<Self, Self::Error> {
        let has_scores = page.services.iter().all(|instance| instance.score.is_some());
        (page.search.is_some() && has_scores).then_some(Self(page)).ok_or(NOT_SEARCHED)
    }
}

impl TryFrom<PickedInstance> for Searched<PickedInstance> {
    type Error = &'static str;

    fn try_from(picked: PickedInstance) -> Result<Self, Self::Error> {
        (picked.search.is_some() && picked.service.score.is_some()).then_some(Self(picked)).ok_or(NOT_SEARCHED)
    }
}

impl Client {
    /// Returns one page of the instances that match the query and fit a task, such as "refund an invoice". The best
    /// come first. Unless the query names statuses, only `active` and `degraded` instances match.
    ///
    /// # Errors
    /// As [`Self::instances`]. Also 400 for an empty or too long task, and for a sort other than by rank.
    pub async fn instances_for(&self, task: &str, query: &DiscoverQuery) -> Result<InstancePage, Error> {
        let mut parameters = query.parameters();
        parameters.push((TASK, task.to_owned()));
        let request = Request::new(Method::GET, &["api", "services"], Repeat::Safe).accept_compressed();
        self.send(&request.after_own_writes(query.consistency).query(parameters)).await.map(|Searched(page)| page)
    }
}

//! Lets the cluster pick one instance.
//!
//! [`Strategy`](rollcall_api::Strategy) and [`PickResponse`] lack `least_loaded`. They are older than this strategy, and
//! programs match their words without an arm for others. With another word, these programs would not compile. So
//! [`Client::pick_by`] has types of its own.

use reqwest::Method;
use rollcall_api::{FederatedSource, PickResponse, PickStrategy, ServiceObject};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::client::Client;
use crate::error::Error;
use crate::query::PickQuery;
use crate::request::{Repeat, Request};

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

impl Client {
    /// Picks one instance that matches the query. To pick without a request each time, use
    /// [`Directory`](crate::Directory).
    ///
    /// # Errors
    /// 404 `nobody_fits`; 400 for a malformed filter; 503 or 504 if the requested consistency cannot be reached in
    /// time.
    pub async fn pick(&self, query: &PickQuery) -> Result<PickResponse, Error> {
        self.send_pick(query, query.parameters()).await
    }

    /// Picks one instance by any strategy, also by `least_loaded`. Ignores the strategy of the query.
    ///
    /// # Errors
    /// As [`pick`](Self::pick).
    pub async fn pick_by(&self, strategy: PickStrategy, query: &PickQuery) -> Result<Picked, Error> {
        self.send_pick(query, query.parameters_by(Some(strategy.as_str()))).await
    }

    pub(crate) async fn send_pick<T: DeserializeOwned>(
        &self,
        query: &PickQuery,
        parameters: Vec<(&'static str, String)>,
    ) -> Result<T, Error> {
        let request = Request::new(Method::GET, &["api", "services", "pick"], Repeat::Safe);
        self.send(&request.after_own_writes(query.consistency).query(parameters)).await
    }
}

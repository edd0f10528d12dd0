//! Finds instances by the task that they can do.

use reqwest::Method;
use rollcall_api::{PickStrategy, PickedMatch, SearchResponse};

use crate::client::Client;
use crate::error::Error;
use crate::query::{DiscoverQuery, PickQuery};
use crate::request::{Repeat, Request};

pub(crate) const TASK: &str = "task";
pub(crate) const EXCLUDE: &str = "exclude";

impl Client {
    /// Returns one page of the instances that match the query and fit a task, such as "refund an invoice". The best
    /// come first. Unless the query names statuses, only `active` and `degraded` instances match.
    ///
    /// # Errors
    /// As [`discover`](Self::discover). Also 400 for an empty or too long task, for a sort other than by rank, and from
    /// a node that is too old to search.
    pub async fn search(&self, task: &str, query: &DiscoverQuery) -> Result<SearchResponse, Error> {
        let mut parameters = query.parameters();
        parameters.push((TASK, task.to_owned()));
        let request = Request::new(Method::GET, &["api", "services"], Repeat::Safe).accept_compressed();
        self.send(&request.after_own_writes(query.consistency).query(parameters)).await.map_err(explain_old_node)
    }

    /// Picks one of the instances that fit a task best. Ignores the strategy of the query.
    ///
    /// # Errors
    /// As [`pick`](Self::pick) and [`search`](Self::search).
    pub async fn pick_for(
        &self,
        task: &str,
        strategy: PickStrategy,
        query: &PickQuery,
    ) -> Result<PickedMatch, Error> {
        self.picker(query).strategy(strategy).pick_for(task).await
    }
}

/// Nodes refuse `task` up to version 0.2, and `exclude` up to 0.3, as they refuse any parameter that they do not know.
pub(crate) fn explain_old_node(mut error: Error) -> Error {
    if let Error::Refused { problem, .. } = &mut error {
        for fault in problem.errors.iter_mut().filter(|fault| fault.message == "unknown parameter") {
            let action = match fault.field.as_str() {
                TASK => "search by task",
                EXCLUDE => "exclude instances",
                _ => continue,
            };
            fault.message = format!("this node is too old to {action}; upgrade it");
        }
    }
    error
}

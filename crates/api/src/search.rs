//! The results of a search by task.
//!
//! They have the members of discovery and of `pick`, and some more. Each route has one schema with and without a task,
//! so those members are optional there. Here they are required: a plain list never passes for a search.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::discovery::FederatedSource;
use crate::ranking::PickStrategy;
use crate::service::ServiceObject;

/// How well an instance fits a task. Only with `task`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Relevance {
    /// From 1 to 100. Only an exact name has 100.
    #[schema(required = false)]
    pub score: u8,
    /// Whether the score is so low that the instance may not be able to do the task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub weak: bool,
    /// The capabilities that matched, the best first. Empty if only the instance's own texts did.
    #[schema(required = false)]
    pub matched_skills: Vec<String>,
}

impl Relevance {
    pub fn new(score: u8, weak: bool, matched_skills: Vec<String>) -> Self {
        Self { score, weak, matched_skills }
    }
}

/// An instance that was found.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Match {
    #[serde(flatten)]
    pub service: ServiceObject,
    #[serde(flatten)]
    pub relevance: Relevance,
}

// `flatten` cannot read fractions in a program that turns on serde_json's feature `arbitrary_precision`.
impl<'de> Deserialize<'de> for Match {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Box::<RawValue>::deserialize(deserializer)?;
        Ok(Self {
            service: serde_json::from_str(text.get()).map_err(D::Error::custom)?,
            relevance: serde_json::from_str(text.get()).map_err(D::Error::custom)?,
        })
    }
}

/// How a node compared the task with the instances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct SearchMethod {
    /// `words`, or `meaning` if a model took part too.
    pub by: String,
    /// Why the search went by words alone, such as `no_model` or `unreachable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The reason, for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

impl SearchMethod {
    pub fn meaning() -> Self {
        Self { by: "meaning".to_owned(), reason: None, detail: None }
    }

    pub fn words(reason: String, detail: String) -> Self {
        Self { by: "words".to_owned(), reason: Some(reason), detail: Some(detail) }
    }
}

/// `GET /api/services`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = DiscoverResponse)]
#[non_exhaustive]
pub struct SearchResponse {
    /// With `task`, the best match comes first.
    pub services: Vec<Match>,
    /// All matches, not only those on this page.
    pub total_count: u64,
    pub search_time_ms: f64,
    /// Whether instances of other clusters are included.
    pub federated_results: bool,
    pub local_count: u64,
    pub federated_count: u64,
    /// The clusters that were queried. Only with `federated=live`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub federated_sources: Option<Vec<FederatedSource>>,
    /// The revision of the registry that this response shows.
    pub revision: u64,
    /// The opaque cursor of the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// Only with `task`.
    #[schema(required = false)]
    pub search: SearchMethod,
}

/// `GET /api/services/pick`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = PickResponse)]
#[non_exhaustive]
pub struct PickedMatch {
    #[serde(rename = "service")]
    pub found: Match,
    pub strategy: PickStrategy,
    /// How many instances it was chosen from.
    pub candidates: u64,
    /// The version range that `split` selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_range: Option<String>,
    /// The revision of the registry that the choice is based on.
    pub revision: u64,
    /// The clusters that were queried. Only with `federated=live`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub federated_sources: Option<Vec<FederatedSource>>,
    /// Only with `task`.
    #[schema(required = false)]
    pub search: SearchMethod,
}

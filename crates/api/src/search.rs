//! What a search by task adds to the results of discovery and of `pick`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::instance::Instance;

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
// Generated clients know the members of a search as a schema of their own.
#[derive(Serialize, ToSchema)]
#[schema(as = Match)]
pub(crate) struct MatchSchema {
    #[serde(flatten)]
    service: Instance,
    #[serde(flatten)]
    relevance: Relevance,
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

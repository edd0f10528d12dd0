//! The results of discovery.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::instance::Instance;
use crate::search::{MatchSchema, SearchMethod};
use crate::service::{UnknownWord, words};

words! {
    /// Where the shown instances of another cluster come from.
    FederatedAnswer {
        /// The other cluster returned them for this request.
        Live = "live",
        /// The other cluster sent them earlier.
        Copy = "copy",
    }
}

/// Another cluster that was queried for this request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FederatedSource {
    pub peer: String,
    pub answered: FederatedAnswer,
    /// Why the copy is shown: `timed_out`, `unreachable`, `refused`, `paused`, `not_trusted`, `invalid_answer`,
    /// `not_taken` or `gone`. With `resyncing`, a full sync from that cluster is not complete yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// `GET /api/services`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = DiscoverResponse)]
#[non_exhaustive]
pub struct InstancePage {
    /// With `task`, the best match comes first.
    #[schema(value_type = Vec<MatchSchema>)]
    pub services: Vec<Instance>,
    /// All matches, not only those on this page.
    pub total_count: u64,
    pub search_time_ms: f64,
    /// Whether instances of other clusters are included.
    pub federated_results: bool,
    pub local_count: u64,
    pub federated_count: u64,
    /// The clusters that were queried. Only with `federated=live`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub federated_sources: Option<Vec<FederatedSource>>,
    /// The revision of the registry that this response shows.
    pub revision: u64,
    /// The opaque cursor of the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// Only with `task`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub search: Option<SearchMethod>,
}

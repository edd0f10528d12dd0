//! Ranking of instances, and the choice of one.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::discovery::FederatedSource;
use crate::instance::Instance;
use crate::search::{MatchSchema, SearchMethod};
use crate::service::{UnknownWord, words};

words! {
    /// How one of several instances is chosen.
    #[derive(Default)]
    PickStrategy {
        #[default] Rank = "rank", Weighted = "weighted", RoundRobin = "round_robin", LeastLoaded = "least_loaded",
    }
}

/// How well an instance fits a request, from 0 to 1, with the parts of its score. Only with `explain=true`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RankInfo {
    /// The weighted mean of the other fields.
    pub score: f64,
    /// The share of the `preferred_capabilities` that the instance has.
    pub capability: f64,
    /// From its status.
    pub health: f64,
    /// How near the instance is to the client.
    pub proximity: f64,
    /// How much its owner is trusted.
    pub trust: f64,
}

/// How much each part counts: 0 to 1, in steps of 0.001, not all 0. Only the ratio matters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RankWeights {
    #[serde(default)]
    pub capability: f64,
    #[serde(default)]
    pub health: f64,
    #[serde(default)]
    pub proximity: f64,
    #[serde(default)]
    pub trust: f64,
}

/// `PUT /api/ranking`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RankingRequest {
    /// Absent weights are 0.
    pub weights: RankWeights,
}

/// The weights that rank the tenant's results if a query has none.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RankingResponse {
    pub weights: RankWeights,
    /// Whether these are the default weights, because the tenant has none.
    pub default: bool,
}

/// `PUT /api/trust/{owner}`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TrustRequest {
    /// 0 to 10, in steps of a hundredth.
    pub trust: f64,
}

/// How much an owner is trusted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TrustInfo {
    pub owner: String,
    /// 0 to 10. Absent if no value is set; the owner then counts as 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trust: Option<f64>,
}

/// `GET /api/trust`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TrustsResponse {
    /// Sorted by owner.
    pub owners: Vec<TrustInfo>,
}

/// `GET /api/services/pick`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = PickResponse)]
#[non_exhaustive]
pub struct PickedInstance {
    #[schema(value_type = MatchSchema)]
    pub service: Instance,
    pub strategy: PickStrategy,
    /// How many instances it was chosen from.
    pub candidates: u64,
    /// The version range that `split` selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_range: Option<String>,
    /// The revision of the registry that the choice is based on.
    pub revision: u64,
    /// The clusters that were queried. Only with `federated=live`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub federated_sources: Option<Vec<FederatedSource>>,
    /// Only with `task`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub search: Option<SearchMethod>,
}

//! The tenant setting for the weights of the rank. A query can have its own.

use rollcall_api::{RankWeights, RankingRequest, RankingResponse};
use rollcall_node::Node;
use rollcall_registry::SettingChange;
use serde_json::Value;

use super::setting::Setting;
use crate::http::{Failure, Faults, Fields, RequestCaller, object};
use crate::protocols::native::translate;

pub(crate) static RANKING: Setting<RankingRequest, RankingResponse> = Setting {
    path: "/api/ranking",
    get: ("getRanking", "Show the weights by which the tenant's results are ranked"),
    put: (
        "setRanking",
        "Set the weights by which the tenant's results are ranked\n\n\
         A query can have its own weights.",
    ),
    delete: ("resetRanking", "Rank the tenant's results by the default weights again"),
    shows: "The weights",
    conflicts: None,
    parse,
    change: |wanted| {
        let weights = wanted.map(|wanted| translate::rank_weights_in(wanted.weights)).transpose();
        let weights = weights.map_err(|error| Failure::fault("weights", error.to_string()))?;
        Ok(SettingChange::Ranking(weights))
    },
    answer,
};

fn parse(body: Value) -> Result<RankingRequest, Faults> {
    object(body, |fields| {
        let weights = match fields.take("weights") {
            None => {
                fields.missing("weights");
                None
            }
            Some(weights) => Fields::open(fields.path("weights"), weights, fields.faults).map(parse_weights),
        };
        Some(RankingRequest { weights: weights? })
    })
}

fn parse_weights(mut fields: Fields<'_>) -> RankWeights {
    let mut weight = |member| fields.stepped(member, 1, 1_000).flatten().unwrap_or(0.0);
    let weights = RankWeights {
        capability: weight("capability"),
        health: weight("health"),
        proximity: weight("proximity"),
        trust: weight("trust"),
    };
    fields.finish();
    weights
}

fn answer(node: &Node, by: &RequestCaller) -> RankingResponse {
    let weights = node.read(by, |view| view.ranking());
    RankingResponse { weights: translate::rank_weights_out(weights.unwrap_or_default()), default: weights.is_none() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::http::faulty_fields;

    #[test]
    fn missing_weights_are_zero() {
        let weights = parse(json!({"weights": {"proximity": 1, "trust": 0.125}})).unwrap().weights;
        assert_eq!(weights, RankWeights { proximity: 1.0, trust: 0.125, ..RankWeights::default() });
        assert_eq!(faulty_fields(parse(json!({}))), ["weights"]);
        let bad = json!({"weights": {"health": 2, "speed": 1}});
        assert_eq!(faulty_fields(parse(bad)), ["weights.health", "weights.speed"]);
    }
}

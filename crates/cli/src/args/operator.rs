//! `rollcall trust | ranking | checks | protection | alerts | tenant | pick`.

use std::path::PathBuf;
use std::str::FromStr;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use rollcall_api::{AccessMode, AlertForm, CheckScope, PickStrategy, QuotaLimits, RankWeights};
use rollcall_client::{Consistency, Federated, PickQuery, RankBy};

use super::times::parse_ms;
use super::{FederatedFlag, FilterFlags, Freshness};

#[derive(Debug, Subcommand)]
pub(crate) enum Trust {
    /// Set how far an owner is trusted: 0 to 10
    Set {
        /// Owner, as registrations name it
        owner: String,
        /// From 0 (none) to 10
        trust: f64,
    },
    /// Remove the trust of an owner, which then counts as 5
    Unset {
        /// Owner, as registrations name it
        owner: String,
    },
    /// List the owners whose trust is set
    List,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Ranking {
    /// Show the weight of each part
    Show,
    /// Set the weights. A part without a weight does not count
    Set {
        /// Weights such as `capability=0.4,health=0.3,proximity=0.2,trust=0.1`
        #[arg(value_name = "PART=WEIGHT,…", value_parser = parse_weights)]
        weights: RankWeights,
    },
    /// Restore the default weights
    Reset,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Tenant {
    /// Create a tenant. With `auth`, you need that before you create its tokens or change its settings
    Create {
        /// Name of the tenant
        name: String,
        /// Let agents register whatever their scopes do not limit [default: the tenant is strict]
        #[arg(long)]
        open: bool,
    },
    /// Remove a tenant that has no instances, valid tokens or peers. Its settings go with it
    Remove {
        /// Name of the tenant
        name: String,
    },
    /// Manage the tenant's quota
    #[command(subcommand)]
    Quota(Quota),
    /// Choose whether agents need a scope for what they register
    #[command(subcommand)]
    Access(Access),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Access {
    /// Show the mode
    Show,
    /// Set the mode. Registered instances stay
    Set {
        /// With `strict`, agents register only the services and capabilities that their scopes name
        #[arg(value_parser = access_modes())]
        mode: AccessMode,
    },
}

fn access_modes() -> impl TypedValueParser<Value = AccessMode> {
    let mode = |word: String| if word == "strict" { AccessMode::Strict } else { AccessMode::Open };
    PossibleValuesParser::new(["open", "strict"]).map(mode)
}

#[derive(Debug, Subcommand)]
pub(crate) enum Quota {
    /// Show the limits, and how much the tenant uses
    Show,
    /// Change the limits that you name, and keep the others. The value `none` removes a limit
    Set(Limits),
    /// Remove all limits
    Clear,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
pub(crate) struct Limits {
    /// Maximum number of registered instances, including offline ones
    #[arg(long, value_name = "COUNT")]
    registrations: Option<Limit>,
    /// Maximum size of all registrations, with the metadata from heartbeats
    #[arg(long, value_name = "BYTES")]
    bytes: Option<Limit>,
    /// Maximum number of watchers at each node, instead of its setting tenant_watchers_max
    #[arg(long, value_name = "COUNT")]
    watchers: Option<Limit>,
    /// Maximum number of requests per second at each node. Heartbeats count separately
    #[arg(long, value_name = "COUNT")]
    requests_per_second: Option<Limit>,
}

impl Limits {
    /// The limits of a tenant after this change.
    pub(crate) fn applied_to(&self, present: QuotaLimits) -> QuotaLimits {
        let changed = |named: Option<Limit>, present: Option<u64>| match named {
            Some(Limit::AtMost(number)) => Some(number),
            Some(Limit::Removed) => None,
            None => present,
        };
        QuotaLimits {
            registrations: changed(self.registrations, present.registrations),
            bytes: changed(self.bytes, present.bytes),
            watchers: changed(self.watchers, present.watchers),
            requests_per_second: changed(self.requests_per_second, present.requests_per_second),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Limit {
    AtMost(u64),
    Removed,
}

impl FromStr for Limit {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "none" => Ok(Self::Removed),
            _ => text.parse().map(Self::AtMost).map_err(|_| "expected a whole number, or `none` to remove the limit"),
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Checks {
    /// Show which of the tenant's instances the nodes check
    Show,
    /// Set which of the tenant's instances the nodes check
    Set {
        /// none (instances with named checks become `error`), asked (instances whose registration asks for it) or all (instances whose URL can be checked)
        scope: CheckScope,
        /// Interval of the checks, such as `5s`, for instances that do not set their own [default: as it is]
        #[arg(long = "interval", value_name = "DURATION", value_parser = parse_ms::<u32>)]
        interval_ms: Option<u32>,
    },
    /// Restore the default: check the instances whose registration asks for it, without an interval of the tenant
    Reset,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Protection {
    /// Show when protection begins, whether it is in force, and how many suspects it keeps
    Show,
    /// Set when protection begins. While it is on, the values that you leave out stay
    Set {
        /// Share of the tenant's leases, 0.001 to 0.999. Protection begins if more would expire within the window
        #[arg(long)]
        share: f64,
        /// Length of the window [at first: 60s]
        #[arg(long = "window", value_name = "DURATION", value_parser = parse_ms::<u32>)]
        window_ms: Option<u32>,
        /// How many suspects, which are silent instances, the registry removes in a minute [at first: 60]
        #[arg(long)]
        release_per_minute: Option<u32>,
        /// There is no protection with fewer leases than this [at first: 10]
        #[arg(long)]
        leases_min: Option<u32>,
    },
    /// Switch protection off, and remove the suspects
    Off,
    /// End protection for one window, and remove the suspects
    Release,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Alerts {
    /// List the targets of alerts
    List,
    /// Add or change a target of alerts. The values that you leave out stay
    Set {
        /// Name of the target
        name: String,
        /// URL to which alerts are sent by POST
        #[arg(long)]
        url: String,
        /// Format: json, or alertmanager for its API v2 [at first: json]
        #[arg(long)]
        format: Option<AlertForm>,
        /// File with the secret that signs the alerts [default: the target's secret, or a new one, which is shown]
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
        /// Minimum time between two alerts about one instance [at first: 60s]
        #[arg(long = "interval", value_name = "DURATION", value_parser = parse_ms::<u32>)]
        interval_ms: Option<u32>,
    },
    /// Remove a target of alerts
    Remove {
        /// Name of the target
        name: String,
    },
    /// Send a test alert. The exit code is 1 if the target does not accept it
    Test {
        /// Name of the target
        name: String,
    },
}

#[derive(Args, Debug, Default)]
#[command(next_help_heading = "Ranking")]
pub(crate) struct RankFlags {
    /// Weights of the parts, such as `proximity=1,health=0.5` [default: the tenant's]
    #[arg(long, value_name = "PART=WEIGHT,…", value_parser = parse_weights)]
    weights: Option<RankWeights>,
    /// Preferred capability, which is not required. Repeat it or separate several by commas
    #[arg(long, value_name = "CAPABILITY")]
    prefer: Vec<String>,
    /// Region of the requester
    #[arg(long, value_name = "REGION")]
    near_region: Option<String>,
    /// Zone of the requester
    #[arg(long, value_name = "ZONE")]
    near_zone: Option<String>,
    /// Coordinates of the requester, in degrees
    #[arg(long, value_name = "LATITUDE,LONGITUDE", value_parser = parse_coordinates, allow_hyphen_values = true)]
    near: Option<[f64; 2]>,
    /// Id of the requester if it is registered. Its locality counts where no other is given
    #[arg(long, value_name = "ID")]
    requester_id: Option<String>,
    /// Show the parts of each score
    #[arg(long)]
    pub(crate) explain: bool,
}

impl From<RankFlags> for RankBy {
    fn from(flags: RankFlags) -> Self {
        Self {
            weights: flags.weights,
            preferred_capabilities: flags.prefer,
            region: flags.near_region,
            zone: flags.near_zone,
            coordinates: flags.near,
            requester_id: flags.requester_id,
            explain: flags.explain,
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct Pick {
    /// Choose among the instances that fit this task best, such as "refund an invoice"
    #[arg(long, value_name = "TEXT")]
    pub(crate) task: Option<String>,
    #[command(flatten)]
    pub(crate) filters: FilterFlags,
    /// How to choose: rank, weighted, round_robin or least_loaded [default: rank; with --task, equal replicas take
    /// turns]. With a location, the last three choose among the nearest instances
    #[arg(long, help_heading = "Choice")]
    pub(crate) strategy: Option<PickStrategy>,
    /// Instance that must not be picked. Repeat it for each one. With --task, only a replica takes its place
    #[arg(long, value_name = "ID", help_heading = "Choice")]
    pub(crate) exclude: Vec<String>,
    /// Semver range and its share of the picks, such as `^1.4:95`. Repeat it for each range
    #[arg(long, value_name = "RANGE:WEIGHT", value_parser = parse_share, help_heading = "Choice")]
    split: Vec<(String, u32)>,
    #[command(flatten)]
    rank: RankFlags,
    #[command(flatten)]
    federated: FederatedFlag,
    #[command(flatten)]
    freshness: Freshness,
}

impl From<Pick> for PickQuery {
    fn from(args: Pick) -> Self {
        Self {
            filters: args.filters.into(),
            strategy: args.strategy,
            split: args.split,
            rank: args.rank.into(),
            consistency: Consistency::from(&args.freshness),
            federated: Federated::from(&args.federated),
        }
    }
}

fn parse_weights(text: &str) -> Result<RankWeights, String> {
    let mut weights = RankWeights::default();
    for pair in text.split(',') {
        let (part, number) = pair.split_once('=').ok_or_else(|| format!("`{pair}`: expected PART=WEIGHT"))?;
        let weight = match part.trim() {
            "capability" => &mut weights.capability,
            "health" => &mut weights.health,
            "proximity" => &mut weights.proximity,
            "trust" => &mut weights.trust,
            other => return Err(format!("`{other}` is not capability, health, proximity or trust")),
        };
        *weight = number.trim().parse().map_err(|_| format!("`{number}` is not a number"))?;
    }
    Ok(weights)
}

fn parse_coordinates(text: &str) -> Result<[f64; 2], String> {
    let (latitude, longitude) = text.split_once(',').ok_or("expected LATITUDE,LONGITUDE")?;
    let degrees = |text: &str| text.trim().parse::<f64>().map_err(|_| format!("`{text}` is not a number"));
    Ok([degrees(latitude)?, degrees(longitude)?])
}

fn parse_share(text: &str) -> Result<(String, u32), String> {
    let (range, weight) = text.rsplit_once(':').ok_or("expected RANGE:WEIGHT")?;
    let weight = weight.parse().map_err(|_| format!("`{weight}` is not a whole number"))?;
    Ok((range.to_owned(), weight))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_coordinates_and_shares_are_parsed() {
        let weights = RankWeights { health: 0.5, trust: 1.0, ..RankWeights::default() };
        assert_eq!(parse_weights("trust=1, health=0.5"), Ok(weights));
        assert_eq!(parse_coordinates("52.52, -13"), Ok([52.52, -13.0]));
        assert_eq!(parse_share(">=1, <2:95"), Ok((">=1, <2".to_owned(), 95)));
        for text in ["", "health", "speed=1", "health=x"] {
            assert!(parse_weights(text).is_err(), "{text}");
        }
        for text in ["", "1", "1,x"] {
            assert!(parse_coordinates(text).is_err(), "{text}");
        }
        for text in ["", "^1", "^1:x", "^1:-1"] {
            assert!(parse_share(text).is_err(), "{text}");
        }
    }
}

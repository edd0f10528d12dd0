//! The load for which a cluster is planned, and the machines of its nodes.

use std::time::Duration;

use crate::args::parse_positive_duration;
use crate::error::Error;

pub(super) const DAY_S: f64 = 86_400.0;

/// Far beyond any cluster. Calculations stay exact up to here.
const AMOUNT_MAX: f64 = 1e12;

const SUFFIXES: [(char, f64); 3] = [('k', 1e3), ('M', 1e6), ('G', 1e9)];

#[derive(clap::Args, Clone, Debug)]
#[command(next_help_heading = "Load")]
pub(super) struct Load {
    /// Number of instances: `200000`, `50k` or `10M`
    #[arg(long, value_name = "N", default_value = "1M", value_parser = parse_positive_count)]
    pub(super) instances: u64,
    /// Time to live of an instance without heartbeats
    #[arg(long, default_value = "30s", value_parser = parse_positive_duration)]
    pub(super) ttl: Duration,
    /// How often each instance is renewed [default: a third of the TTL, as by the SDKs]
    #[arg(long, value_parser = parse_positive_duration)]
    pub(super) every: Option<Duration>,
    /// Number of leases that one request renews. The SDKs for Python and Rust renew all leases of a program together
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(super) batch: u32,
    /// Registrations and changes of instances per second [default: each instance registers once a day]
    #[arg(long, value_name = "N", value_parser = parse_amount)]
    pub(super) changes: Option<f64>,
    /// Lookups per second
    #[arg(long, value_name = "N", default_value = "1k", value_parser = parse_amount)]
    pub(super) lookups: f64,
    /// Number of instances that a lookup returns
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(..=1_000))]
    pub(super) hits: u32,
    /// Number of watchers
    #[arg(long, value_name = "N", default_value = "1k", value_parser = parse_count)]
    pub(super) watchers: u64,
    /// Number of watchers that see each change
    #[arg(long, value_name = "N", default_value = "10", value_parser = parse_count)]
    pub(super) watching: u64,
    /// Number of connections that clients keep open, without those of watchers [default: one for each program that
    /// renews leases]
    #[arg(long, value_name = "N", value_parser = parse_count)]
    pub(super) connections: Option<u64>,
    /// Size of each instance's metadata in bytes, with its card
    #[arg(long, value_name = "BYTES", default_value_t = 300, value_parser = clap::value_parser!(u32).range(..=60_000))]
    pub(super) metadata_bytes: u32,
    /// Plan memory for the best case, in which replicas differ only in id and URL [default: for the varied instances of
    /// `bench fleet`, and more if the metadata is larger than their registrations]
    #[arg(long)]
    pub(super) uniform: bool,
    /// Number of nodes that vote
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=9))]
    pub(super) voters: u32,
    /// Number of nodes that do not vote
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=100))]
    pub(super) learners: u32,
}

#[derive(clap::Args, Clone, Copy, Debug)]
#[command(next_help_heading = "Machine of each node")]
pub(super) struct Machine {
    /// Number of cores
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(super) cores: u32,
    /// Memory in GB
    #[arg(long, value_name = "GB", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(super) memory_gb: u32,
    /// Network in Gbit/s
    #[arg(long, value_name = "GBIT", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(super) network_gbit: u32,
}

impl Load {
    /// Refuses heartbeats that come too late.
    pub(super) fn check(&self) -> Result<(), Error> {
        if self.interval() < self.ttl {
            return Ok(());
        }
        Err(Error::Usage { what: "--every: must be less than --ttl, or every lease expires".to_owned() })
    }

    /// The time between two heartbeats of an instance.
    pub(super) fn interval(&self) -> Duration {
        self.every.unwrap_or(self.ttl / 3)
    }

    pub(super) fn renewals_per_s(&self) -> f64 {
        self.instances as f64 / self.interval().as_secs_f64()
    }

    /// Requests with heartbeats.
    pub(super) fn heartbeats_per_s(&self) -> f64 {
        self.renewals_per_s() / f64::from(self.batch)
    }

    pub(super) fn changes_per_s(&self) -> f64 {
        self.changes.unwrap_or(self.instances as f64 / DAY_S)
    }

    /// Connections of clients at all nodes, without those of watchers.
    pub(super) fn connections(&self) -> f64 {
        self.connections.map_or(self.instances as f64 / f64::from(self.batch), |connections| connections as f64)
    }

    /// Whether connections rest between heartbeats, as those of agents do, unlike those of a proxy.
    pub(super) fn has_idle_connections(&self) -> bool {
        self.connections() >= self.heartbeats_per_s().min(self.instances as f64 / f64::from(self.batch))
    }

    pub(super) fn nodes(&self) -> f64 {
        f64::from(self.voters + self.learners)
    }

    /// The same kind of load with more or fewer clients.
    pub(super) fn times(&self, factor: f64) -> Self {
        let scaled = |count: u64| (count as f64 * factor).round() as u64;
        Self {
            instances: scaled(self.instances),
            changes: self.changes.map(|changes| changes * factor),
            lookups: self.lookups * factor,
            watchers: scaled(self.watchers),
            connections: self.connections.map(scaled),
            ..self.clone()
        }
    }
}

/// Parses `200000`, `50k`, `1.5M` or `2G`.
fn parse_amount(text: &str) -> Result<f64, String> {
    let wrong = || "expected a number such as 200000, 50k or 10M".to_owned();
    let suffix = SUFFIXES.iter().find(|(suffix, _)| text.ends_with(|last: char| last.eq_ignore_ascii_case(suffix)));
    let (number, factor) = suffix.map_or((text, 1.0), |(_, factor)| (&text[..text.len() - 1], *factor));
    if !number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return Err(wrong());
    }
    let amount = number.parse::<f64>().map_err(|_| wrong())? * factor;
    if amount <= AMOUNT_MAX { Ok(amount) } else { Err("must be at most 1000G".to_owned()) }
}

/// As [`parse_amount`], but refuses parts of one.
fn parse_count(text: &str) -> Result<u64, String> {
    let amount = parse_amount(text)?;
    // 1.1M is not exactly 1,100,000 in floating point.
    let whole = amount.round();
    if (amount - whole).abs() < 1e-3 { Ok(whole as u64) } else { Err("must be a whole number".to_owned()) }
}

fn parse_positive_count(text: &str) -> Result<u64, String> {
    match parse_count(text)? {
        0 => Err("must be more than zero".to_owned()),
        count => Ok(count),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_may_have_a_suffix() {
        for (text, count) in
            [("7", 7), ("5k", 5_000), ("10M", 10_000_000), ("1.1m", 1_100_000), ("2G", 2_000_000_000)]
        {
            assert_eq!(parse_count(text), Ok(count), "{text}");
        }
        assert_eq!(parse_amount("0.5"), Ok(0.5));
        for text in ["", "M", ".", "1.2.3", "-1", "+1", "1e3", "inf", "nan", "10 M", "10MB", "10é", "1001G", "0.5"] {
            assert!(parse_count(text).is_err(), "{text}");
        }
        assert!(parse_positive_count("0").is_err());
    }
}

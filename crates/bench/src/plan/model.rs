//! Calculates what the nodes of a cluster need, and how much load it carries.
//!
//! The requests of all clients spread evenly over the nodes. Every node writes and applies every log entry. The leader
//! also sends each entry to the others. Requests that arrive while an entry is on its way share the next one. So there
//! is one entry for each request with a write, but never more than [`Costs::entries_per_s`]. Heartbeats of agents
//! also wait for each other, and need far fewer.
//!
//! A node works for the log on one thread, its consensus thread. That of the leader is what one Raft group cannot share.

use serde::Serialize;

use super::costs::{Cost, Costs};
use super::load::{Load, Machine};
use super::memory::Memory;

/// How busy a machine may be. If one of three nodes is down, the others get half as many clients again.
pub(super) const BUSY_MAX: f64 = 0.6;

/// A node lets renewals wait so long for each other, unless a request has so many, or the node gets more requests than
/// this: `gathering` in the crate `replica`.
const GATHERING_S: f64 = 0.025;
const GATHERED_MAX: u32 = 64;
const GATHERING_PER_S_MAX: f64 = 4_000.0;

/// Calibrations on one kind of machine give between a twentieth of this and all of it, because it is a small difference
/// of large times. The limit of a cluster must not rest on a lucky one.
const HEARTBEAT_CONSENSUS_US_MIN: f64 = 2.0;

/// A watcher without changes gets a bookmark about this often.
const BOOKMARK_INTERVAL_S: f64 = 6.0;

/// Default of the setting `tenant_watchers_max`. A cluster with one tenant cannot reach `watchers_max`.
const WATCHERS_MAX: f64 = 15_000.0;

/// The most entries that a node keeps with the default settings: `snapshot_entries` and `log_entries_kept`.
const LOG_ENTRIES_MAX: f64 = 40_000.0;

/// How often the registry is on disk while a node receives a snapshot.
const DISK_COPIES_MAX: f64 = 3.0;

/// Beyond this, a cluster counts as large enough for everything.
const FACTOR_MAX: f64 = 1e9;

/// What each node needs. Any voter can become the leader, so these are the needs of the leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Needs {
    pub(super) busy_cores: f64,
    /// Of another node.
    pub(super) follower_busy_cores: f64,
    /// Of all nodes together.
    pub(super) all_busy_cores: f64,
    /// The part of `busy_cores` that one thread must do.
    pub(super) consensus_busy_cores: f64,
    pub(super) memory: Memory,
    /// All of `memory`.
    pub(super) memory_bytes: f64,
    /// While the node receives a snapshot.
    pub(super) memory_bytes_max: f64,
    pub(super) disk_bytes: f64,
    pub(super) disk_flushes_per_s: f64,
    pub(super) disk_bytes_per_s: f64,
    pub(super) network_bytes_per_s: f64,
    /// Of clients and watchers, even if the node does not serve so many.
    pub(super) connections: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Limit {
    Consensus,
    Cores,
    Memory,
    Network,
    Watchers,
}

/// The most of a load that one cluster carries, and why not more.
#[derive(Clone, Copy, Debug)]
pub(super) struct Capacity {
    /// How many times the given load.
    pub(super) factor: f64,
    pub(super) first_limit: Limit,
}

/// A change of the load or of the cluster that lets it carry more.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Change {
    pub(super) change: String,
    /// How many times the given load the cluster then carries.
    pub(super) factor: f64,
}

pub(super) fn needs(load: &Load, costs: &Costs) -> Needs {
    let (nodes, others) = (load.nodes(), load.nodes() - 1.0);
    let (heartbeats, renewals, changes) = (load.heartbeats_per_s(), load.renewals_per_s(), load.changes_per_s());
    let idle_us = costs.idle_connection_us.filter(|_| load.has_idle_connections());
    let gathers = idle_us.is_some() && load.batch < GATHERED_MAX && heartbeats / nodes <= GATHERING_PER_S_MAX;
    let proposals = if gathers { heartbeats.min(nodes / GATHERING_S) } else { heartbeats };
    let entries = (proposals + changes).min(costs.entries_per_s);
    let requests = (heartbeats + changes + load.lookups) / nodes;
    let costs = costs.for_instances_of(load).at_rates(entries, requests);
    let watchers = load.watchers as f64;
    let events = changes * (load.watching as f64).min(watchers) + watchers / BOOKMARK_INTERVAL_S;

    let log = Cost::default().plus(entries, costs.entry);
    // What clients write reaches the leader from every node.
    let written = Cost::default().plus(renewals, costs.renewal).plus(changes, costs.registration);
    let heartbeat = Cost {
        client_us: costs.heartbeat.client_us + idle_us.unwrap_or(0.0),
        consensus_us: costs.heartbeat.consensus_us.max(HEARTBEAT_CONSENSUS_US_MIN),
        ..costs.heartbeat
    };
    let answered = Cost::default()
        .plus(heartbeats, heartbeat)
        .plus(load.lookups, costs.lookup)
        .plus(load.lookups * f64::from(load.hits), costs.hit)
        .plus(events, costs.event);
    let all = log.plus(1.0, written).plus(1.0, answered);

    let follower_us = all.node_us + (written.client_us + answered.client_us) / nodes;
    let sending_us = log.client_us * others;
    // Without writes, the log stays empty.
    let log_bytes = all.disk_bytes / entries.max(f64::MIN_POSITIVE) * LOG_ENTRIES_MAX;
    let memory = Memory::of(load, &costs);
    let memory_bytes = memory.total();
    Needs {
        busy_cores: costs.idle_cores + (follower_us + sending_us) / 1e6,
        follower_busy_cores: costs.idle_cores + follower_us / 1e6,
        all_busy_cores: costs.idle_cores * nodes + (follower_us * nodes + sending_us) / 1e6,
        consensus_busy_cores: (all.consensus_us + sending_us) / 1e6,
        memory,
        memory_bytes,
        memory_bytes_max: memory_bytes + memory.instances,
        disk_bytes: memory.instances * DISK_COPIES_MAX + memory.history + log_bytes,
        disk_flushes_per_s: entries,
        disk_bytes_per_s: all.disk_bytes,
        network_bytes_per_s: answered.network_bytes / nodes + written.network_bytes + log.network_bytes * others,
        connections: (load.connections() + watchers) / nodes,
    }
}

/// The share of each limit that a load uses.
fn used(load: &Load, machine: Machine, costs: &Costs) -> [(Limit, f64); 5] {
    let needs = needs(load, costs);
    [
        (Limit::Consensus, needs.consensus_busy_cores / BUSY_MAX),
        (Limit::Cores, needs.busy_cores / (f64::from(machine.cores) * BUSY_MAX)),
        (Limit::Memory, needs.memory_bytes_max / (f64::from(machine.memory_gb) * 1e9)),
        (Limit::Network, needs.network_bytes_per_s * 8.0 / (f64::from(machine.network_gbit) * 1e9 * BUSY_MAX)),
        (Limit::Watchers, load.watchers as f64 / load.nodes() / WATCHERS_MAX),
    ]
}

/// Finds how much of a load a cluster carries: more load never needs less.
pub(super) fn capacity(load: &Load, machine: Machine, costs: &Costs) -> Capacity {
    let most_used = |factor: f64| {
        let all = used(&load.times(factor), machine, costs);
        all.into_iter().max_by(|a, b| a.1.total_cmp(&b.1)).expect("there are five limits")
    };
    let (mut fits, mut exceeds) = (0.0, 1.0);
    while exceeds < FACTOR_MAX && most_used(exceeds).1 <= 1.0 {
        (fits, exceeds) = (exceeds, exceeds * 2.0);
    }
    for _ in 0..40 {
        let between = (fits + exceeds) / 2.0;
        if most_used(between).1 <= 1.0 { fits = between } else { exceeds = between }
    }
    Capacity { factor: fits, first_limit: most_used(exceeds).0 }
}

/// The changes with which the cluster carries at least a tenth more.
pub(super) fn helpful_changes(load: &Load, machine: Machine, costs: &Costs) -> Vec<Change> {
    const BATCH: u32 = 100;
    let (ttl, every) = (load.ttl * 2, load.interval() * 2);
    let changed = [
        (format!("heartbeats in batches of {BATCH}"), Load { batch: load.batch.max(BATCH), ..load.clone() }),
        (format!("a TTL of {ttl:?} and half as many heartbeats"), Load { ttl, every: Some(every), ..load.clone() }),
        ("two more learners".to_owned(), Load { learners: load.learners + 2, ..load.clone() }),
    ];
    let least = capacity(load, machine, costs).factor * 1.1;
    let change = |(change, load): (String, Load)| Change { change, factor: capacity(&load, machine, costs).factor };
    changed.into_iter().map(change).filter(|change| change.factor >= least).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::tests::{fixed_costs, parse};

    fn needs_of(line: &str) -> Needs {
        needs(&parse(line).load, &fixed_costs())
    }

    fn capacity_of(line: &str) -> Capacity {
        let args = parse(line);
        capacity(&args.load, args.machine, &fixed_costs())
    }

    #[test]
    fn more_load_never_needs_less() {
        let base = "--instances 100k --changes 100 --lookups 1k --watchers 1k";
        let more = [
            "--instances 200k --changes 100 --lookups 1k --watchers 1k",
            "--instances 100k --changes 200 --lookups 1k --watchers 1k",
            "--instances 100k --changes 100 --lookups 2k --watchers 1k",
            "--instances 100k --changes 100 --lookups 1k --watchers 2k",
            "--instances 100k --changes 100 --lookups 1k --watchers 1k --ttl 15s",
            "--instances 100k --changes 100 --lookups 1k --watchers 1k --hits 20",
            "--instances 100k --changes 100 --lookups 1k --watchers 1k --watching 20",
            "--instances 100k --changes 100 --lookups 1k --watchers 1k --metadata-bytes 2000",
        ];
        let figures = |line: &str| {
            let needs = needs_of(line);
            [
                needs.busy_cores,
                needs.follower_busy_cores,
                needs.consensus_busy_cores,
                needs.memory_bytes,
                needs.disk_bytes_per_s,
                needs.disk_flushes_per_s,
                needs.network_bytes_per_s,
            ]
        };
        for line in more {
            let pairs = figures(base).into_iter().zip(figures(line));
            let (fewer, larger): (Vec<_>, Vec<_>) = pairs.partition(|(base, more)| more < base);
            assert!(fewer.is_empty(), "{line}: {fewer:?}");
            assert!(larger.iter().any(|(base, more)| more > base), "{line} changes nothing");
        }
    }

    #[test]
    fn heartbeats_of_agents_share_entries_at_moderate_rates() {
        let costs = Costs { idle_connection_us: Some(100.0), ..fixed_costs() };
        let entries =
            |line| needs(&parse(&format!("--changes 0 --instances {line}")).load, &costs).disk_flushes_per_s;
        assert_eq!(["500", "10k", "100k"].map(entries), [50.0, 120.0, 120.0]);
        assert_eq!(["200k", "10k --connections 80", "1M --batch 100"].map(entries), [costs.entries_per_s; 3]);
    }

    #[test]
    fn neither_short_leases_nor_a_lucky_calibration_make_a_plan_smaller() {
        let costs = Costs { idle_connection_us: Some(100.0), ..fixed_costs() };
        let lucky = Costs { heartbeat: Cost { consensus_us: 0.1, ..costs.heartbeat }, ..costs.clone() };
        let (load, more) = (parse("--ttl 3s").load, parse("--ttl 2s").load);
        assert!(needs(&more, &costs).busy_cores > needs(&load, &costs).busy_cores);
        assert_eq!(needs(&load, &lucky).consensus_busy_cores, needs(&load, &costs).consensus_busy_cores);
    }

    #[test]
    fn log_stays_empty_without_writes() {
        let nothing = parse("").load.times(0.0);
        assert_eq!(needs(&nothing, &fixed_costs()).disk_bytes, 0.0);
    }

    #[test]
    fn first_limit_is_the_one_that_the_load_reaches() {
        let single = capacity_of("--instances 10M --lookups 0");
        assert_eq!(single.first_limit, Limit::Consensus);
        assert!(single.factor < 1.0 && capacity_of("--instances 10M --lookups 0 --batch 100").factor > single.factor);

        assert_eq!(capacity_of("--instances 10M --batch 100 --memory-gb 16").first_limit, Limit::Memory);
        assert_eq!(capacity_of("--instances 1k --lookups 10k --cores 2").first_limit, Limit::Cores);
        assert_eq!(
            capacity_of("--instances 1k --lookups 10k --hits 100 --network-gbit 1").first_limit,
            Limit::Network
        );
        let watchers = capacity_of("--instances 1k --lookups 0 --watchers 30k --watching 0");
        assert_eq!(watchers.first_limit, Limit::Watchers);
        assert!((watchers.factor - 1.5).abs() < 0.01, "{watchers:?}");
    }

    #[test]
    fn only_changes_that_help_are_named() {
        let changes = |line| {
            let args = parse(line);
            let changes = helpful_changes(&args.load, args.machine, &fixed_costs());
            changes.into_iter().map(|change| change.change).collect::<Vec<_>>()
        };
        let writes = ["heartbeats in batches of 100", "a TTL of 60s and half as many heartbeats"];
        assert_eq!(changes("--instances 10M --lookups 0"), writes);
        assert_eq!(changes("--instances 1k --batch 100 --lookups 10k --cores 2"), ["two more learners"]);
        assert_eq!(changes("--instances 10M --batch 100 --memory-gb 16"), [""; 0]);
    }
}

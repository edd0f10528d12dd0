//! Measures the costs at a running cluster.
//!
//! The leader gets all requests, so its processor time less that of a follower is the cost of answering clients. Some
//! runs differ only in how many requests share a log entry, or in how much each request contains. The differences
//! between them give the costs of the parts. Others have low rates, and show what rare events cost.

use std::time::Duration;

use super::costs::{Cost, Costs};
use super::load::Load;
use super::slowdown::Slowdown;
use super::{agents, bench, no_processes};
use crate::error::Error;
use crate::report::{Report, rounded};
use crate::target::{Access, Target};
use crate::usage::{NodeUsage, loopback_bytes};
use crate::workload::SERVICE_INSTANCES;

/// Renewals in each request of the batched run.
const BATCH: f64 = 100.0;
/// Instances that each lookup returns in the second run with lookups.
const HITS: f64 = 500.0;
const WATCHERS: f64 = 200.0;
const IDLE_WATCHERS: f64 = 2_000.0;

/// Enough to measure their memory.
const INSTANCES_MAX: u64 = 100_000;

/// The run for the buffers lasts so many times longer than the others. It has to fill the memory for log entries with
/// short ones, which take the most.
const SETTLING: u32 = 3;

/// How often a run is tried. On a busy machine, the leader may change during one.
const ATTEMPTS: usize = 3;

/// A run of a workload, with what it caused besides its report.
struct Run {
    report: Report,
    entries: f64,
    network_bytes: f64,
}

/// All runs, in the order in which they are made. The first finds new nodes, and `settled` leaves nodes whose buffers
/// are full.
struct Runs {
    few_share_an_entry: Run,
    many_share_an_entry: Run,
    batched: Run,
    paced: Run,
    rare_entries: Run,
    rare_lookups: Run,
    one_hit: Run,
    many_hits: Run,
    watched: Run,
    idle: Run,
    registered: Run,
    filled: Run,
    settled: Run,
    /// Lookups of many services. Their instances are neither in the processor's caches nor all in the node's.
    spread: Run,
}

/// The caller plans for `load`. Fewer instances are enough for a measurement.
pub(super) async fn measure(access: &Access, duration: Duration, load: &Load) -> Result<Costs, Error> {
    let window = |duration: Duration| format!("--warm-up 0s --duration {}ms", duration.as_millis());
    let (window, long_window) = (window(duration), window(duration * SETTLING));
    let at_leader = format!("--node leader {window}");
    let instances = load.instances.min(INSTANCES_MAX);
    let run = async |line: String| Run::measure(access, &line).await;
    let runs = Runs {
        few_share_an_entry: run(format!("heartbeat --sessions 4 --instances 100 {at_leader}")).await?,
        many_share_an_entry: run(format!("heartbeat --sessions 64 --instances 500 {at_leader}")).await?,
        batched: run(format!("heartbeat --sessions 16 --instances 1600 --batch {BATCH} {at_leader}")).await?,
        paced: run(format!("heartbeat --sessions 64 --instances 500 --rate 2000 {window}")).await?,
        rare_entries: run(format!("heartbeat --sessions 4 --instances 1 --rate 100 {at_leader}")).await?,
        rare_lookups: run(format!("lookup --sessions 16 --instances 1 --rate 300 {at_leader}")).await?,
        one_hit: run(format!("lookup --sessions 16 --instances 1 {at_leader}")).await?,
        many_hits: run(format!("lookup --sessions 16 --instances {HITS} {at_leader}")).await?,
        watched: run(format!("watch --watchers {WATCHERS} --at leader {at_leader}")).await?,
        idle: run(format!(
            "watch-idle --watchers {IDLE_WATCHERS} --at leader --sessions 4 --instances 100 --rate 10 {at_leader}"
        ))
        .await?,
        registered: run(format!("register --sessions 64 --ttl 1h {at_leader}")).await?,
        filled: run(format!("fill --sessions 64 --instances {instances} --node leader")).await?,
        settled: run(format!("heartbeat --sessions 4 --instances 100 --node leader {long_window}")).await?,
        spread: run(format!("hold --instances {instances} --ttl 1h --every 20m --lookup-rate 1000 {at_leader}"))
            .await?,
    };
    let unclear = || Error::Usage {
        what: "the measurements contradict each other: use an idle machine, and a longer --duration".to_owned(),
    };
    let costs = runs.costs(processor()).ok_or_else(unclear)?;
    let mut fleet = bench(&format!("fleet --memory-only --instances {}", instances.max(100)), access).await?;
    let fleet = fleet.extra.remove("memory").and_then(|memory| serde_json::from_value(memory).ok());
    // Last, because later runs would reuse the memory of its connections, and seem to need less.
    let idle_connection_us = Some(agents::idle_connection_us(access, duration, load, &costs).await?);
    Ok(Costs { fleet: Some(fleet.ok_or_else(no_processes)?), idle_connection_us, ..costs })
}

/// The name of this machine's processor.
fn processor() -> String {
    let text = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let name = text.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    name.map_or("unknown", |(_, name)| name).to_owned()
}

impl Run {
    async fn measure(access: &Access, line: &str) -> Result<Self, Error> {
        for _ in 0..ATTEMPTS {
            let target = Target::find(access.clone()).await?;
            let (term, first) = target.log_position().await?;
            let sent_bytes = loopback_bytes();
            let report = bench(line, access).await?;
            if report.operations == 0 {
                let what = format!("`rollcall bench {line}` had no time for an operation: use a longer --duration");
                return Err(Error::Usage { what });
            }
            let network_bytes = loopback_bytes().saturating_sub(sent_bytes) as f64;
            let (term_at_end, last) = target.log_position().await?;
            let run = Self { report, entries: last.saturating_sub(first) as f64, network_bytes };
            run.cost(0.0).ok_or_else(no_processes)?;
            if term == term_at_end {
                return Ok(run);
            }
        }
        Err(Error::Usage { what: format!("`rollcall bench {line}`: the leader changed {ATTEMPTS} times meanwhile") })
    }

    fn entries_per_operation(&self) -> f64 {
        self.entries / self.report.operations as f64
    }

    fn per_s(&self, count: u64) -> f64 {
        count as f64 / self.report.seconds
    }

    /// The leader, and all other nodes.
    fn nodes(&self) -> Option<(&NodeUsage, Vec<&NodeUsage>)> {
        let address = self.report.parameters.get("leader")?.as_str()?;
        let leader = self.report.nodes.iter().find(|node| node.label == address)?;
        let others: Vec<_> = self.report.nodes.iter().filter(|node| node.label != address).collect();
        (!others.is_empty()).then_some((leader, others))
    }

    /// The cost of an operation with its share of an entry. None if the use of a node is unknown.
    fn cost(&self, idle_cores: f64) -> Option<Cost> {
        let (leader, others) = self.nodes()?;
        let idle_s = idle_cores * self.report.seconds;
        let others_cpu_s: Option<f64> = others.iter().map(|node| node.cpu_s).sum();
        let node_cpu_s = others_cpu_s? / others.len() as f64 - idle_s;
        let cost = Cost {
            node_us: node_cpu_s * 1e6,
            client_us: (leader.cpu_s? - idle_s - node_cpu_s) * 1e6,
            consensus_us: leader.consensus_cpu_s? * 1e6,
            disk_bytes: leader.written_bytes? as f64,
            network_bytes: self.network_bytes,
        };
        Some(cost.times(1.0 / self.report.operations as f64))
    }
}

impl Runs {
    /// None if the results contradict each other.
    fn costs(&self, processor: String) -> Option<Costs> {
        let (_, followers) = self.few_share_an_entry.nodes()?;
        let followers = followers.len() as f64;
        let idle_cores = self.idle_cores()?;
        let cost = |run: &Run| run.cost(idle_cores);

        let (few, many) = (&self.few_share_an_entry, &self.many_share_an_entry);
        let fewer_entries = few.entries_per_operation() - many.entries_per_operation();
        let entry = cost(few)?.plus(-1.0, cost(many)?).times(1.0 / fewer_entries);
        if fewer_entries <= 0.0 || entry.node_us <= 0.0 {
            return None;
        }
        let without_entries = |run: &Run| Some(cost(run)?.plus(-run.entries_per_operation(), entry));

        let single = without_entries(many)?;
        let renewal = without_entries(&self.batched)?.plus(-1.0, single).times(1.0 / (BATCH - 1.0));
        let registration = without_entries(&self.registered)?;
        let hit = cost(&self.many_hits)?.plus(-1.0, cost(&self.one_hit)?).times(1.0 / (HITS - 1.0));
        let lookup = cost(&self.one_hit)?.plus(-1.0, hit);
        let (rare, frequent) = (&self.rare_lookups, &self.one_hit);
        let rare_lookups = Slowdown::new(
            (cost(rare)?.client_us - hit.client_us) / lookup.client_us,
            rare.per_s(rare.report.operations),
            frequent.per_s(frequent.report.operations),
        );
        let rare_entries = self.rare_entries(entry, single, idle_cores)?;
        let hit = Cost { client_us: self.spread_hit_us(lookup, rare_lookups, idle_cores)?, ..hit };
        let event = without_entries(&self.watched)?.plus(-1.0, registration).times(1.0 / WATCHERS);
        // Reads and events cost only the node that answers. The rest is noise.
        let answer = |cost: Cost| Cost { node_us: 0.0, consensus_us: 0.0, disk_bytes: 0.0, ..cost }.rounded();
        let sent = |number: f64| number / followers;
        let base_bytes = few.report.nodes.iter().filter_map(|node| node.rss_bytes_begin).max()? as f64;
        let instance_bytes = self.instance_bytes()?;
        Some(Costs {
            processor,
            entries_per_s: rounded(self.paced.entries / self.paced.report.seconds, 1),
            entry: Cost {
                client_us: sent(entry.client_us),
                // All work for an entry that only the leader does is done by this thread.
                consensus_us: entry.consensus_us - entry.client_us,
                network_bytes: sent(entry.network_bytes),
                ..entry
            }
            .rounded(),
            heartbeat: single.plus(-1.0, renewal).rounded(),
            renewal: renewal.rounded(),
            registration: registration.rounded(),
            lookup: answer(lookup),
            hit: answer(hit),
            event: answer(event),
            rare_entries,
            rare_lookups,
            idle_connection_us: None,
            idle_cores: rounded(idle_cores, 4),
            base_bytes,
            buffers_bytes: self.buffers_bytes(base_bytes, instance_bytes)?,
            instance_bytes,
            fleet: None,
            watcher_bytes: self.idle.report.extra.get("rss_growth_per_watcher_bytes")?.as_f64()?.max(0.0),
        })
    }

    /// Compares the time of all nodes for an entry with that of the run in which they write the most entries.
    fn rare_entries(&self, entry: Cost, heartbeat: Cost, idle_cores: f64) -> Option<Slowdown> {
        let (rare, frequent) = (&self.rare_entries, &self.few_share_an_entry);
        let all_us = |cost: Cost| cost.node_us * rare.report.nodes.len() as f64 + cost.client_us;
        let entry_us = all_us(rare.cost(idle_cores)?.plus(-1.0, heartbeat)) / rare.entries_per_operation();
        let entries_per_s = |run: &Run| run.entries / run.report.seconds;
        Some(Slowdown::new(entry_us / all_us(entry), entries_per_s(rare), entries_per_s(frequent)))
    }

    /// The operations of this run are its few heartbeats, so nearly all of its time is that of the lookups.
    fn spread_hit_us(&self, lookup: Cost, rare: Slowdown, idle_cores: f64) -> Option<f64> {
        let Self { spread, .. } = self;
        let lookups = spread.report.extra.get("lookups")?.as_u64().filter(|lookups| *lookups > 0)?;
        let instances = spread.report.parameters.get("instances")?.as_u64()?;
        let hits = instances as f64 / instances.div_ceil(SERVICE_INSTANCES.into()) as f64;
        let each_us = spread.cost(idle_cores)?.client_us * spread.report.operations as f64 / lookups as f64;
        Some((each_us - lookup.client_us * rare.at(spread.per_s(lookups))) / hits)
    }

    /// What a node uses while nothing happens. The workload for idle watchers measures this too.
    fn idle_cores(&self) -> Option<f64> {
        let nothing = self.idle.report.extra.get("windows")?.get("nothing")?;
        let nodes = self.idle.report.nodes.len() as f64;
        Some(nothing.get("server_cpu_s")?.as_f64()? / nothing.get("seconds")?.as_f64()? / nodes)
    }

    /// What a node takes after all this load besides its instances. Few are from other runs than the two that register
    /// as many as they can.
    fn buffers_bytes(&self, base_bytes: f64, instance_bytes: f64) -> Option<f64> {
        let all_bytes = self.settled.report.nodes.iter().filter_map(|node| node.rss_bytes_end).max()? as f64;
        let instances = (self.registered.report.operations + self.filled.report.operations) as f64;
        Some(rounded((all_bytes - base_bytes - instances * instance_bytes).max(0.0), 0))
    }

    /// At the node where it is largest. The run before has filled the buffers, so they do not grow meanwhile.
    fn instance_bytes(&self) -> Option<f64> {
        let growth = self.filled.report.extra.get("rss_growth_per_registration_bytes")?.as_object()?;
        growth.values().filter_map(serde_json::Value::as_f64).max_by(f64::total_cmp).map(|bytes| bytes.max(0.0))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::plan::tests::fixed_costs;

    const OPERATIONS: f64 = 100_000.0;

    /// A hit takes so many times as long if the lookups are for many services.
    const SPREAD: f64 = 3.0;

    /// What a run with these costs would report. An operation of `cost` takes `entries` entries.
    fn run(costs: &Costs, cost: Cost, entries: f64, extra: Value) -> Run {
        let (entry, idle_s) = (costs.entry, costs.idle_cores * 10.0);
        let all = cost.plus(entries, Cost { client_us: 0.0, network_bytes: 0.0, ..entry }).times(OPERATIONS);
        let sending = Cost::default().plus(entries * OPERATIONS * 2.0, entry);
        let node = |label: &str, cpu_us: f64| {
            json!({
                "label": label, "pid": 7, "cpu_s": cpu_us / 1e6 + idle_s,
                "consensus_cpu_s": (all.consensus_us + sending.client_us) / 1e6, "rss_bytes_begin": costs.base_bytes as u64,
                "rss_bytes_end": null, "rss_bytes_peak": null, "written_bytes": all.disk_bytes as u64,
            })
        };
        let leader = node("a", all.node_us + all.client_us + sending.client_us);
        let report = json!({
            "work": "any", "target": "rollcall", "parameters": {"leader": "a"}, "operations": OPERATIONS as u64,
            "items": 1, "errors": 0, "error_examples": [], "seconds": 10.0, "operations_per_s": 1.0, "items_per_s": 1.0,
            "latency_us": {"p50": 1, "p90": 1, "p99": 1, "p99_9": 1, "max": 1, "mean": 1.0},
            "client_cpu_us_per_operation": null, "server_cpu_us_per_operation": null, "server_cpu_us_per_item": null,
            "nodes": [node("b", all.node_us), leader, node("c", all.node_us)], "extra": extra,
        });
        Run {
            report: serde_json::from_value(report).expect("a report"),
            entries: entries * OPERATIONS,
            network_bytes: all.network_bytes + sending.network_bytes,
        }
    }

    fn runs(costs: &Costs) -> Runs {
        let plain = |cost: Cost, entries: f64| run(costs, cost, entries, json!({}));
        let single = costs.heartbeat.plus(1.0, costs.renewal);
        let nothing = json!({"seconds": 10.0, "server_cpu_s": costs.idle_cores * 30.0});
        let idle = json!({"windows": {"nothing": nothing}, "rss_growth_per_watcher_bytes": costs.watcher_bytes});
        let filled = json!({"rss_growth_per_registration_bytes": {"a": costs.instance_bytes, "b": 1.0}});
        // A run with as many operations at a lower rate. It takes longer, so its nodes are idle for longer.
        let paced = |per_s: f64, cost: fn(&Costs) -> Cost, entries: f64| {
            let slowed = Costs { idle_cores: costs.idle_cores * 10_000.0 / per_s, ..costs.at_rates(per_s, per_s) };
            let mut run = run(&slowed, cost(&slowed), entries, json!({"lookups": OPERATIONS as u64}));
            run.report.seconds = OPERATIONS / per_s;
            run.report.parameters.insert("instances".to_owned(), 1_000.into());
            run
        };
        let mut settled = plain(single, 0.25);
        let registered_bytes = 2.0 * OPERATIONS * costs.instance_bytes;
        settled.report.nodes[0].rss_bytes_end =
            Some((costs.base_bytes + costs.buffers_bytes + registered_bytes) as u64);
        Runs {
            few_share_an_entry: plain(single, 0.25),
            many_share_an_entry: plain(single, 0.02),
            batched: plain(costs.heartbeat.plus(BATCH, costs.renewal), 0.1),
            paced: plain(single, costs.entries_per_s / 10_000.0),
            rare_entries: paced(100.0, |costs| costs.heartbeat.plus(1.0, costs.renewal), 1.0),
            rare_lookups: paced(300.0, |costs| costs.lookup.plus(1.0, costs.hit), 0.0),
            spread: paced(1_000.0, |costs| costs.lookup.plus(100.0, costs.hit.times(SPREAD)), 0.0),
            one_hit: plain(costs.lookup.plus(1.0, costs.hit), 0.0),
            many_hits: plain(costs.lookup.plus(HITS, costs.hit), 0.0),
            watched: plain(costs.registration.plus(WATCHERS, costs.event), 1.0),
            idle: run(costs, costs.registration, 1.0, idle),
            registered: plain(costs.registration, 0.02),
            filled: run(costs, costs.registration, 0.02, filled),
            settled,
        }
    }

    #[test]
    fn runs_give_the_costs_that_caused_them() {
        let (rare_entries, rare_lookups) = (Slowdown::new(2.0, 100.0, 2_500.0), Slowdown::new(4.0, 300.0, 10_000.0));
        let costs = Costs { idle_cores: 0.01, rare_entries, rare_lookups, ..fixed_costs() };
        let found = runs(&costs).costs(costs.processor.clone()).expect("costs");
        let costs = Costs { hit: Cost { client_us: costs.hit.client_us * SPREAD, ..costs.hit }, ..costs };
        let numbers = |costs: &Costs| -> Vec<f64> {
            let Ok(Value::Object(all)) = serde_json::to_value(costs) else { panic!("costs are an object") };
            let parts = all.values().flat_map(|value| match value {
                Value::Object(cost) => cost.values().cloned().collect::<Vec<_>>(),
                value => vec![value.clone()],
            });
            parts.filter_map(|value| value.as_f64()).collect()
        };
        for (expected, number) in numbers(&costs).into_iter().zip(numbers(&found)) {
            assert!((expected - number).abs() <= 0.05 + expected * 0.001, "{expected} became {number}: {found:?}");
        }
    }

    #[test]
    fn contradictory_runs_give_no_costs() {
        let mut runs = runs(&fixed_costs());
        std::mem::swap(&mut runs.few_share_an_entry, &mut runs.many_share_an_entry);
        assert_eq!(runs.costs(String::new()), None);
    }
}

//! Compares the model with a running cluster.
//!
//! The workload `hold` keeps instances registered at the planned pace, with lookups meanwhile. Changes and watchers are
//! left out, because it has none.

use std::time::Duration;

use serde_json::{Value, json};

use super::costs::Costs;
use super::load::Load;
use super::memory::{AGE_S, Memory};
use super::model::needs;
use super::output::{amount, memory_parts};
use super::{Outcome, bench, no_processes};
use crate::error::Error;
use crate::report::{Report, rounded};
use crate::table::aligned;
use crate::target::Access;
use crate::workload::SERVICE_INSTANCES;

/// The largest share by which a measurement may differ from the plan.
const DIFFERENCE_MAX: f64 = 0.25;

/// The largest share of the planned requests that may be left unsent.
const NOT_BEGUN_MAX: f64 = 0.1;

/// The workload has so many connections: 64 for heartbeats, and 16 for lookups.
const CONNECTIONS: u64 = 80;

/// What was planned, and what was measured.
#[derive(Clone, Copy)]
struct Pair {
    planned: f64,
    measured: f64,
}

impl Pair {
    fn difference(self) -> f64 {
        self.measured / self.planned - 1.0
    }

    fn is_close(self) -> bool {
        self.difference().abs() <= DIFFERENCE_MAX
    }
}

struct Comparison {
    instances: u64,
    /// Busy cores of all nodes.
    cores: Pair,
    /// Memory of the largest node.
    memory_bytes: Pair,
    planned_memory: Memory,
}

pub(super) async fn run(access: &Access, load: &Load, costs: &Costs, duration: Duration) -> Result<Outcome, Error> {
    let (mut comparisons, mut expired) = (Vec::new(), 0);
    for part in [0.25, 0.5, 1.0] {
        if !comparisons.is_empty() {
            // Until the instances of the last measurement have expired.
            tokio::time::sleep(load.ttl).await;
        }
        let held = held(&load.times(part), expired);
        let report = bench(&command(&held, duration), access).await?;
        check_pace(held.instances, &report)?;
        expired += held.instances;
        comparisons.push(compare(held, &report, costs).ok_or_else(no_processes)?);
    }
    Ok(outcome(&comparisons))
}

/// The part of a load that the workload has. The history keeps the instances that have expired before, as if they were
/// the changes of the time for which a plan is.
fn held(load: &Load, expired: u64) -> Load {
    Load {
        changes: Some(expired as f64 / AGE_S),
        lookups: load.lookups.max(1.0),
        hits: SERVICE_INSTANCES,
        watchers: 0,
        connections: Some(CONNECTIONS),
        metadata_bytes: 300,
        uniform: true,
        learners: 0,
        ..load.clone()
    }
}

fn command(load: &Load, duration: Duration) -> String {
    format!(
        "hold --instances {} --ttl {}ms --every {}ms --batch {} --lookup-rate {} --duration {}ms",
        load.instances,
        load.ttl.as_millis(),
        load.interval().as_millis(),
        load.batch,
        load.lookups,
        duration.as_millis()
    )
}

/// An overloaded cluster does less work than planned, so its CPU time could match the plan by chance.
fn check_pace(instances: u64, report: &Report) -> Result<(), Error> {
    let count = |name: &str| report.extra.get(name).and_then(Value::as_u64).unwrap_or_default();
    let heartbeats = ("heartbeats", report.operations, count("not_begun_operations"));
    for (what, sent, not_begun) in [heartbeats, ("lookups", count("lookups"), count("not_begun_lookups"))] {
        let planned = sent + not_begun;
        // In a small load, the few requests that were just due at the end are a large share.
        if not_begun > CONNECTIONS && not_begun as f64 > planned as f64 * NOT_BEGUN_MAX {
            return Err(Error::Overloaded { instances, what, planned, not_begun });
        }
    }
    Ok(())
}

fn compare(load: Load, report: &Report, costs: &Costs) -> Option<Comparison> {
    let voters = u32::try_from(report.nodes.len()).ok().filter(|nodes| *nodes > 0)?;
    let load = Load { voters, ..load };
    let cpu_s: Option<f64> = report.nodes.iter().map(|node| node.cpu_s).sum();
    let rss_bytes = report.nodes.iter().filter_map(|node| node.rss_bytes_end).max()?;
    let needs = needs(&load, costs);
    Some(Comparison {
        instances: load.instances,
        cores: Pair { planned: needs.all_busy_cores, measured: cpu_s? / report.seconds },
        memory_bytes: Pair { planned: needs.memory_bytes, measured: rss_bytes as f64 },
        planned_memory: needs.memory,
    })
}

fn outcome(comparisons: &[Comparison]) -> Outcome {
    let pair = |pair: Pair, digits: i32| {
        json!({
            "planned": rounded(pair.planned, digits),
            "measured": rounded(pair.measured, digits),
            "difference": rounded(pair.difference(), 3),
        })
    };
    let as_json = |comparison: &Comparison| {
        json!({
            "instances": comparison.instances,
            "busy_cores": pair(comparison.cores, 3),
            "memory_bytes": pair(comparison.memory_bytes, 0),
            "planned_memory_parts": memory_parts(&comparison.planned_memory),
        })
    };
    let json: Vec<_> = comparisons.iter().map(as_json).collect();
    let head = ["INSTANCES", "BUSY CORES", "PLANNED", "DIFFERENCE", "MEMORY", "PLANNED", "DIFFERENCE"];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    for Comparison { instances, cores, memory_bytes, .. } in comparisons {
        let percent = |pair: &Pair| format!("{:+.0} %", pair.difference() * 100.0);
        rows.push(vec![
            amount(*instances as f64, ""),
            format!("{:.2}", cores.measured),
            format!("{:.2}", cores.planned),
            percent(cores),
            amount(memory_bytes.measured, "B"),
            amount(memory_bytes.planned, "B"),
            percent(memory_bytes),
        ]);
    }
    let failed =
        !comparisons.iter().all(|comparison| comparison.cores.is_close() && comparison.memory_bytes.is_close());
    let verdict = if failed { "Not all differences are within" } else { "All differences are within" };
    let text = format!("{}\n{verdict} {:.0} %.\n", aligned(&rows), DIFFERENCE_MAX * 100.0);
    Outcome { json: json!({ "comparisons": json, "is_close": !failed }), text, failed, quick_builds: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::tests::{fixed_costs, parse};

    /// What `--check` found on two cores of 2.4 GHz. The costs of a new node and of an instance are from there too.
    #[test]
    fn planned_memory_is_close_to_that_of_a_measured_cluster() {
        let costs = Costs { base_bytes: 90.7e6, buffers_bytes: 50e6, instance_bytes: 356.0, ..fixed_costs() };
        let load = parse("--instances 60k --ttl 30s --lookups 200").load;
        let mut expired = 0;
        for (part, measured) in [(0.25, 141e6), (0.5, 200e6), (1.0, 257e6)] {
            let held = held(&load.times(part), expired);
            expired += held.instances;
            let memory = Pair { planned: needs(&held, &costs).memory_bytes, measured };
            assert!(memory.is_close(), "{} instances: {:+.2}", held.instances, memory.difference());
        }
    }
}

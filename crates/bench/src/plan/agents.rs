//! Measures what heartbeats cost if each agent has its own connection.
//!
//! The other measurements keep a few connections busy. Here a node wakes up for each heartbeat, and its connection has
//! long left the processor's caches. All time that the other costs do not explain counts as that of the heartbeats.

use std::time::Duration;

use super::costs::Costs;
use super::load::Load;
use super::model::needs;
use super::{bench, no_processes};
use crate::error::Error;
use crate::files::open_files_max;
use crate::report::rounded;
use crate::target::Access;

/// The time for fewer agents is lost in the noise.
const AGENTS_MIN: u64 = 1_000;

/// The size of the fleet in the benchmarks.
const AGENTS_MAX: u64 = 10_000;

const TTL: Duration = Duration::from_secs(30);

pub(super) async fn idle_connection_us(
    access: &Access,
    duration: Duration,
    planned: &Load,
    costs: &Costs,
) -> Result<f64, Error> {
    let instances = planned.instances.clamp(AGENTS_MIN, AGENTS_MAX).min(open_files_max() / 2);
    let (ttl_s, ms, changes) = (TTL.as_secs(), duration.as_millis(), instances as f64 / 3_600.0);
    let fleet = format!("fleet --own-connections --agents-only --instances {instances} --ttl {ttl_s}s");
    let report = bench(&format!("{fleet} --warm-up {ms}ms --duration {ms}ms"), access).await?;
    let cpu_s: Option<f64> = report.nodes.iter().map(|node| node.cpu_s).sum();
    let load = Load {
        instances,
        ttl: TTL,
        every: None,
        batch: 1,
        changes: Some(changes),
        lookups: 0.0,
        watchers: 0,
        connections: None,
        voters: report.nodes.len() as u32,
        learners: 0,
        ..planned.clone()
    };
    Ok(explaining(cpu_s.ok_or_else(no_processes)? / report.seconds, &load, costs))
}

/// The cost with which the plan for the load has so many busy cores at all nodes.
fn explaining(cores: f64, load: &Load, costs: &Costs) -> f64 {
    let explained = needs(load, &Costs { idle_connection_us: Some(0.0), ..costs.clone() }).all_busy_cores;
    rounded((cores - explained).max(0.0) * 1e6 / load.heartbeats_per_s(), 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::tests::{fixed_costs, parse};

    #[test]
    fn plan_has_the_measured_cores_of_agents_and_charges_no_proxy_for_them() {
        let (agents, proxy) = (parse("--instances 9k").load, parse("--instances 9k --connections 80").load);
        let costs = Costs { idle_connection_us: Some(explaining(2.0, &agents, &fixed_costs())), ..fixed_costs() };
        assert!((needs(&agents, &costs).all_busy_cores - 2.0).abs() < 0.001, "{costs:?}");
        assert_eq!(needs(&proxy, &costs).all_busy_cores, needs(&proxy, &fixed_costs()).all_busy_cores);
    }
}

//! Shows a plan, as JSON and as text.

use serde_json::{Value, json};

use super::Outcome;
use super::costs::Costs;
use super::load::{Load, Machine};
use super::memory::{CONNECTIONS_MAX, Memory};
use super::model::{BUSY_MAX, Capacity, Limit, Needs, capacity, helpful_changes, needs};
use crate::report::rounded;
use crate::table::aligned;

pub(super) fn plan(load: &Load, machine: Machine, costs: &Costs) -> Outcome {
    let capacity = capacity(load, machine, costs);
    let clusters = (1.0 / capacity.factor).ceil().clamp(1.0, f64::from(u32::MAX));
    let needs = needs(&load.times(1.0 / clusters), costs);
    let changes = helpful_changes(load, machine, costs);
    let json = json!({
        "load": {
            "instances": load.instances,
            "renewals_per_s": rounded(load.renewals_per_s(), 1),
            "heartbeat_requests_per_s": rounded(load.heartbeats_per_s(), 1),
            "changes_per_s": rounded(load.changes_per_s(), 1),
            "lookups_per_s": load.lookups,
            "hits": load.hits,
            "watchers": load.watchers,
            "watching": load.watching,
            "connections": load.connections() as u64,
            "metadata_bytes": load.metadata_bytes,
            "voters": load.voters,
            "learners": load.learners,
        },
        "node": {
            "cores": cores(&needs),
            "busy_cores": rounded(needs.busy_cores, 3),
            "follower_busy_cores": rounded(needs.follower_busy_cores, 3),
            "consensus_busy_cores": rounded(needs.consensus_busy_cores, 3),
            "memory_bytes": needs.memory_bytes as u64,
            "memory_bytes_max": needs.memory_bytes_max as u64,
            "memory_parts": memory_parts(&needs.memory),
            "disk_bytes": needs.disk_bytes as u64,
            "disk_flushes_per_s": rounded(needs.disk_flushes_per_s, 1),
            "disk_bytes_per_s": needs.disk_bytes_per_s as u64,
            "network_bytes_per_s": needs.network_bytes_per_s as u64,
            "connections": needs.connections as u64,
        },
        "clusters": clusters as u64,
        "one_cluster_carries": rounded(capacity.factor, 3),
        "first_limit": capacity.first_limit,
        "helpful_changes": changes,
        "costs": costs,
    });
    let mut text = table(&needs);
    text.push('\n');
    text.push_str(&load_text(load));
    text.push_str(&capacity_text(capacity, clusters));
    for change in changes {
        let factor = times(change.factor);
        text.push_str(&format!("With {}, one cluster carries {factor} times this load.\n", change.change));
    }
    if needs.connections > CONNECTIONS_MAX {
        text.push_str(&format!(
            "Clients would keep {} connections open at each node, but a node keeps {}. Raise connections_max, \
             or some must connect again.\n",
            amount(needs.connections, ""),
            amount(CONNECTIONS_MAX, "")
        ));
    }
    text.push_str(&format!(
        "The costs were measured on this processor: {}. Its cores are at most {:.0} % busy.\n",
        costs.processor,
        BUSY_MAX * 100.0
    ));
    Outcome { json, text, failed: false, quick_builds: Vec::new() }
}

pub(super) fn memory_parts(memory: &Memory) -> Value {
    json!({
        "base_bytes": memory.base as u64,
        "buffers_bytes": memory.buffers as u64,
        "instances_bytes": memory.instances as u64,
        "history_bytes": memory.history as u64,
        "texts_bytes": memory.texts as u64,
        "connections_bytes": memory.connections as u64,
    })
}

/// The cores that a node needs, so that none is too busy.
fn cores(needs: &Needs) -> u64 {
    (needs.busy_cores / BUSY_MAX).ceil() as u64
}

fn table(needs: &Needs) -> String {
    let bytes = |bytes: f64| amount(bytes, "B");
    let rows = [
        ["EACH NODE", "NEEDS", "DETAILS"].map(str::to_owned),
        [
            "cores".to_owned(),
            cores(needs).to_string(),
            format!("{:.1} busy at the leader, {:.1} at another node", needs.busy_cores, needs.follower_busy_cores),
        ],
        [
            "memory".to_owned(),
            bytes(needs.memory_bytes_max),
            format!("{} unless it receives a snapshot", bytes(needs.memory_bytes)),
        ],
        [
            "disk".to_owned(),
            bytes(needs.disk_bytes),
            format!("{:.0} flushes/s, {}/s", needs.disk_flushes_per_s, bytes(needs.disk_bytes_per_s)),
        ],
        ["network".to_owned(), amount(needs.network_bytes_per_s * 8.0, "bit/s"), String::new()],
    ];
    aligned(&rows.map(|row| row.to_vec()))
}

fn load_text(load: &Load) -> String {
    let number = |number: f64| amount(number, "");
    format!(
        "{} instances send {} heartbeats/s in {} requests/s.\n\
         There are {} changes/s, {} lookups/s of {} instances, and {} watchers.\n",
        number(load.instances as f64),
        number(load.renewals_per_s()),
        number(load.heartbeats_per_s()),
        number(load.changes_per_s()),
        number(load.lookups),
        load.hits,
        number(load.watchers as f64),
    )
}

fn capacity_text(Capacity { factor, first_limit }: Capacity, clusters: f64) -> String {
    let factor = times(factor);
    let enough = if clusters > 1.0 {
        format!("One cluster carries only {factor} times this load. The table is for each of {clusters} clusters.")
    } else {
        format!("One cluster is enough: it carries {factor} times this load.")
    };
    let limit = match first_limit {
        Limit::Consensus => "the leader's consensus thread. Each Raft group has only one",
        Limit::Cores => "the cores of a node",
        Limit::Memory => "the memory of a node",
        Limit::Network => "the network of a node",
        Limit::Watchers => "the number of watchers at a node (tenant_watchers_max)",
    };
    format!("{enough}\nThe first limit of a cluster is {limit}.\n")
}

fn times(factor: f64) -> String {
    if factor < 10.0 { format!("{factor:.2}") } else { format!("{factor:.0}") }
}

/// Formats a number with at most one decimal, as `10M` or `21.7 GB`.
pub(super) fn amount(number: f64, unit: &str) -> String {
    let prefixes = [(1e12, "T"), (1e9, "G"), (1e6, "M"), (1e3, "k")];
    let (scale, prefix) = prefixes.into_iter().find(|(scale, _)| number >= *scale).unwrap_or((1.0, ""));
    let digits = format!("{:.1}", number / scale);
    let blank = if unit.is_empty() { "" } else { " " };
    format!("{}{blank}{prefix}{unit}", digits.trim_end_matches(".0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_have_prefixes() {
        let numbers = [0.0, 999.0, 1_000.0, 1_260_000.0, 10e9].map(|number| amount(number, ""));
        assert_eq!(numbers, ["0", "999", "1k", "1.3M", "10G"]);
        assert_eq!([amount(10.0, "B"), amount(21.68e9, "B")], ["10 B", "21.7 GB"]);
    }
}

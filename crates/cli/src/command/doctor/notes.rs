//! What an operator should know, although it may be harmless. Any client can cause a note, so none fails the command.

use super::facts::{Facts, name_nodes};

pub(super) fn notes(facts: &Facts) -> Vec<String> {
    let refused = facts.nodes.iter().filter_map(|(id, node)| {
        let mut codes = node.metrics.by_label("rollcall_refusals_total", "code");
        codes.find(|(code, _)| *code == "not_supported").map(|(_, count)| (*id, count))
    });
    let (nodes, counts): (Vec<u64>, Vec<f64>) = refused.unzip();
    if nodes.is_empty() {
        return Vec::new();
    }
    vec![format!(
        "{} refused requests for what Rollcall lacks, such as Consul's keys and sessions ({} since the start). Without \
         these, RabbitMQ starts as separate brokers, and Patroni does not start: docs/protocols/CONSUL.md",
        name_nodes(&nodes),
        counts.iter().sum::<f64>()
    )]
}

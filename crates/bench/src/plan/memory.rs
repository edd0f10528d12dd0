//! Calculates what a node keeps in memory.
//!
//! | part | grows with | limit |
//! |---|---|---|
//! | base | nothing: the program, and what it prepares at its start | |
//! | buffers | any write, also renewals | `storage`: write buffers, caches, the newest log entries |
//! | instances | registered instances | |
//! | history | changes | [`HISTORY_CHANGES_MAX`], [`HISTORY_BYTES_MAX`] |
//! | texts | instances that clients look up | [`TEXTS_BYTES_MAX`] |
//! | connections | clients and watchers | [`CONNECTIONS_MAX`] |
//!
//! What clients of other protocols share is left out: whole lists, and prepared answers to DNS queries. So are requests
//! in progress, and events that slow watchers have not read.

use super::costs::Costs;
use super::load::{DAY_S, Load};

/// Nodes keep old changes until there are too many. So a plan is for nodes that have run for this time.
pub(super) const AGE_S: f64 = 30.0 * DAY_S;

/// Defaults of the settings `history_changes_max` and `history_bytes_max`.
const HISTORY_CHANGES_MAX: f64 = 250_000.0;
const HISTORY_BYTES_MAX: f64 = 134_217_728.0;

/// The cache of instances as JSON text: `RENDERED_BYTES_MAX` in the crate `server`.
const TEXTS_BYTES_MAX: f64 = 67_108_864.0;

/// What this cache takes for each instance besides the text.
const TEXT_BYTES_BESIDE: f64 = 96.0;

/// The connections of clients that a node keeps: the default of the setting `connections_max`.
pub(super) const CONNECTIONS_MAX: f64 = 30_000.0;

/// A TLS connection between two heartbeats, when it has given up its buffers: see `docs/internals/write-cost.md`.
pub(super) const CONNECTION_BYTES: f64 = 10_500.0;

/// The parts of a node's memory, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Memory {
    pub(super) base: f64,
    pub(super) buffers: f64,
    pub(super) instances: f64,
    pub(super) history: f64,
    pub(super) texts: f64,
    pub(super) connections: f64,
}

impl Memory {
    /// `costs` are those for the load's size of metadata.
    pub(super) fn of(load: &Load, costs: &Costs) -> Self {
        let (instances, changes) = (load.instances as f64, load.changes_per_s() * AGE_S);
        // The cache keeps an old text until it needs the space.
        let returned = load.lookups * f64::from(load.hits) / load.nodes() * AGE_S;
        let texts = returned.min(instances + changes);
        let clients = (load.connections() / load.nodes()).min(CONNECTIONS_MAX);
        Self {
            base: costs.base_bytes,
            buffers: costs.buffers_bytes,
            instances: instances * costs.instance_bytes,
            history: (changes.min(HISTORY_CHANGES_MAX) * costs.instance_bytes).min(HISTORY_BYTES_MAX),
            texts: (texts * (costs.hit.network_bytes + TEXT_BYTES_BESIDE)).min(TEXTS_BYTES_MAX),
            connections: clients * CONNECTION_BYTES + load.watchers as f64 / load.nodes() * costs.watcher_bytes,
        }
    }

    pub(super) fn total(&self) -> f64 {
        let Self { base, buffers, instances, history, texts, connections } = self;
        base + buffers + instances + history + texts + connections
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::tests::{fixed_costs, parse};

    fn memory_of(line: &str) -> Memory {
        Memory::of(&parse(line).load, &fixed_costs())
    }

    #[test]
    fn small_load_fills_the_buffers_of_a_node() {
        let costs = fixed_costs();
        let memory = memory_of("--instances 1k --changes 0 --lookups 0 --watchers 0 --connections 0");
        assert_eq!(memory.total(), costs.base_bytes + costs.buffers_bytes + 1_000.0 * costs.instance_bytes);
    }

    #[test]
    fn parts_grow_up_to_their_limits() {
        let small = "--instances 1k --changes 0.001 --lookups 10 --watchers 30 --connections 300";
        let large = "--instances 1M --changes 100 --lookups 10 --watchers 0 --connections 1M";
        let grown = |line: &str| {
            let memory = memory_of(line);
            [memory.history, memory.texts, memory.connections]
        };
        let costs = fixed_costs();
        let (changes, text_bytes) = (0.001 * AGE_S, costs.hit.network_bytes + TEXT_BYTES_BESIDE);
        let expected = [
            changes * costs.instance_bytes,
            (1_000.0 + changes) * text_bytes,
            100.0 * CONNECTION_BYTES + 10.0 * costs.watcher_bytes,
        ];
        for (found, expected) in grown(small).into_iter().zip(expected) {
            assert!((found / expected - 1.0).abs() < 1e-9, "{found} instead of {expected}");
        }
        assert_eq!(grown(large), [HISTORY_BYTES_MAX, TEXTS_BYTES_MAX, CONNECTIONS_MAX * CONNECTION_BYTES]);

        let light = Costs { instance_bytes: 100.0, ..costs };
        assert_eq!(Memory::of(&parse(large).load, &light).history, HISTORY_CHANGES_MAX * 100.0);
    }

    #[test]
    fn nodes_keep_no_texts_without_lookups() {
        assert_eq!(memory_of("--instances 1M --lookups 0").texts, 0.0);
    }
}

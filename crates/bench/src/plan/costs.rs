//! What the parts of a load cost, as measured on one machine.
//!
//! `rollcall bench plan --calibrate` measures all of this, and writes it to a file. The built-in costs are such a file:
//! `costs.json` in this directory. To renew them, replace it. Then update the pages that show them:
//! `docs/internals/extending.md#generated-files`.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use super::load::Load;
use super::slowdown::Slowdown;
use crate::report::rounded;

const BUILT_IN: &str = include_str!("costs.json");

/// The metadata with which costs are measured.
const METADATA_BYTES: f64 = 300.0;

/// For files without this cost. The limits in the crate `storage` allow 24 MiB for the write buffers and caches of both
/// databases, and 4 MiB for the newest log entries. Decoded, these take up to ten times as much.
const BUFFERS_BYTES: f64 = 50e6;

fn usual_buffers_bytes() -> f64 {
    BUFFERS_BYTES
}

/// The cost of one event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Cost {
    /// Processor time at every node, in microseconds.
    pub(super) node_us: f64,
    /// More processor time at the node that answers the client. For an entry: at the leader, for each other node.
    pub(super) client_us: f64,
    /// Time of the leader's consensus thread. It is part of the above. For an entry, it does not include `client_us`.
    pub(super) consensus_us: f64,
    /// Written to disk at every node.
    pub(super) disk_bytes: f64,
    /// Sent between clients and nodes, and between nodes. For an entry: from the leader to each other node.
    pub(super) network_bytes: f64,
}

/// The mean instance of `rollcall bench fleet`, as `memory` in its report.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Fleet {
    /// Memory of a node.
    pub(super) instance_bytes: u32,
    /// Size of the registration.
    pub(super) document_bytes: NonZeroU32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Costs {
    /// The processor on which the costs were measured.
    pub(super) processor: String,
    /// The most log entries per second while the nodes are not overloaded.
    pub(super) entries_per_s: f64,
    /// A log entry, whatever it contains.
    pub(super) entry: Cost,
    /// A request with heartbeats, without its renewals.
    pub(super) heartbeat: Cost,
    /// Each renewed lease.
    pub(super) renewal: Cost,
    /// A registration or a change of an instance.
    pub(super) registration: Cost,
    /// A lookup without its results.
    pub(super) lookup: Cost,
    /// Each instance that a lookup returns, if the lookups are for many services.
    pub(super) hit: Cost,
    /// A change or a bookmark that one watcher gets.
    pub(super) event: Cost,
    /// The costs above are those of busy nodes. Entries take longer if the cluster writes few. This includes what
    /// their requests then take more.
    #[serde(default)]
    pub(super) rare_entries: Slowdown,
    /// Lookups take longer at a node that gets few requests.
    #[serde(default)]
    pub(super) rare_lookups: Slowdown,
    /// What a request with heartbeats takes more at the node that answers, if its connection was idle. Files of earlier
    /// versions lack it, and give plans for busy connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) idle_connection_us: Option<f64>,
    /// Cores that a node uses without any client.
    pub(super) idle_cores: f64,
    /// Memory of a new node.
    pub(super) base_bytes: f64,
    /// Memory of the buffers that a node fills under any load.
    #[serde(default = "usual_buffers_bytes")]
    pub(super) buffers_bytes: f64,
    /// Memory of a node for each instance in the best case: replicas differ only in id and URL.
    pub(super) instance_bytes: f64,
    /// Files of earlier versions lack it, and give plans for the best case.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) fleet: Option<Fleet>,
    /// Memory of a node for each of its watchers.
    pub(super) watcher_bytes: f64,
}

impl Costs {
    pub(super) fn built_in() -> Self {
        serde_json::from_str(BUILT_IN).expect("the built-in file has all costs")
    }

    /// The content of a file of costs.
    pub(super) fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("numbers and a text are JSON") + "\n"
    }

    /// The costs if the cluster writes so many entries per second, and each node gets so many requests.
    pub(super) fn at_rates(&self, entries_per_s: f64, requests_per_s: f64) -> Self {
        Self {
            entry: self.entry.slower(self.rare_entries.at(entries_per_s)),
            lookup: self.lookup.slower(self.rare_lookups.at(requests_per_s)),
            ..self.clone()
        }
    }

    /// The costs for the instances of a load. They take the memory of a fleet's, and more if they are larger.
    pub(super) fn for_instances_of(&self, load: &Load) -> Self {
        let best = self.with_metadata(load.metadata_bytes);
        let Some(fleet) = self.fleet.filter(|_| !load.uniform) else { return best };
        let size = (f64::from(load.metadata_bytes) / f64::from(fleet.document_bytes.get())).max(1.0);
        Self { instance_bytes: best.instance_bytes.max(f64::from(fleet.instance_bytes) * size), ..best }
    }

    /// The costs for instances with metadata of another size.
    fn with_metadata(&self, bytes: u32) -> Self {
        let more = f64::from(bytes) - METADATA_BYTES;
        let larger = |cost: Cost, disk_copies: f64, network_copies: f64| Cost {
            disk_bytes: (cost.disk_bytes + more * disk_copies).max(0.0),
            network_bytes: (cost.network_bytes + more * network_copies).max(0.0),
            ..cost
        };
        let hit = larger(self.hit, 0.0, 1.0);
        // Copying takes most of the time of a hit.
        let growth = if self.hit.network_bytes > 0.0 { hit.network_bytes / self.hit.network_bytes } else { 1.0 };
        Self {
            // To the log and to the state; from the client and to two other nodes.
            registration: larger(self.registration, 2.0, 3.0),
            hit: Cost { client_us: hit.client_us * growth, ..hit },
            event: larger(self.event, 0.0, 1.0),
            instance_bytes: (self.instance_bytes + more).max(0.0),
            ..self.clone()
        }
    }
}

impl Cost {
    /// Adds `count` times another cost.
    pub(super) fn plus(self, count: f64, other: Self) -> Self {
        Self {
            node_us: self.node_us + count * other.node_us,
            client_us: self.client_us + count * other.client_us,
            consensus_us: self.consensus_us + count * other.consensus_us,
            disk_bytes: self.disk_bytes + count * other.disk_bytes,
            network_bytes: self.network_bytes + count * other.network_bytes,
        }
    }

    pub(super) fn times(self, factor: f64) -> Self {
        Self::default().plus(factor, self)
    }

    /// Multiplies the times, but not the bytes.
    fn slower(self, factor: f64) -> Self {
        Self { disk_bytes: self.disk_bytes, network_bytes: self.network_bytes, ..self.times(factor) }
    }

    /// Rounds a measured cost. What seems to cost less than nothing is too small to be measured.
    pub(super) fn rounded(self) -> Self {
        let round = |number: f64| rounded(number.max(0.0), 2);
        Self {
            node_us: round(self.node_us),
            client_us: round(self.client_us),
            consensus_us: round(self.consensus_us),
            disk_bytes: round(self.disk_bytes),
            network_bytes: round(self.network_bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::tests::{fixed_costs, parse};

    #[test]
    fn instances_take_the_memory_of_a_fleet_unless_they_are_uniform() {
        let fleet = Fleet { instance_bytes: 4_000, document_bytes: NonZeroU32::new(1_500).unwrap() };
        let costs = Costs { fleet: Some(fleet), ..fixed_costs() };
        let bytes = |line| costs.for_instances_of(&parse(line).load).instance_bytes;
        assert_eq!(["", "--metadata-bytes 3000", "--uniform"].map(bytes), [4_000.0, 8_000.0, costs.instance_bytes]);
    }

    #[test]
    fn built_in_costs_have_the_form_of_measured_ones() {
        assert_eq!(Costs::built_in().to_json(), BUILT_IN);
    }

    #[test]
    fn files_without_buffers_and_slowdowns_are_accepted() {
        let mut old = serde_json::to_value(fixed_costs()).unwrap();
        old.as_object_mut().unwrap().retain(|name, _| name != "buffers_bytes" && !name.starts_with("rare_"));
        let read: Costs = serde_json::from_value(old).expect("a file of costs");
        let (rare_entries, rare_lookups) = Default::default();
        assert_eq!(read, Costs { buffers_bytes: BUFFERS_BYTES, rare_entries, rare_lookups, ..fixed_costs() });
    }

    #[test]
    fn rare_events_take_more_time_but_no_more_bytes() {
        let (busy, quiet) = (fixed_costs(), fixed_costs().at_rates(1.0, 1.0));
        assert_eq!(busy.at_rates(1e6, 1e6), busy);
        assert_eq!((quiet.entry.node_us, quiet.entry.disk_bytes), (2.0 * busy.entry.node_us, busy.entry.disk_bytes));
        assert_eq!(quiet.lookup, Cost { client_us: 4.0 * busy.lookup.client_us, ..busy.lookup });
    }

    #[test]
    fn larger_metadata_costs_memory_disk_and_network() {
        let (small, large) = (fixed_costs(), fixed_costs().with_metadata(1_300));
        assert_eq!(small.with_metadata(300), small);
        assert_eq!(large.instance_bytes, small.instance_bytes + 1_000.0);
        assert_eq!(large.registration.disk_bytes, small.registration.disk_bytes + 2_000.0);
        assert!(large.hit.client_us > small.hit.client_us && large.hit.network_bytes == 1_900.0);
    }
}

//! Which members run, and which of them is at fault if they do not reach each other.
//!
//! A node behind a firewall or a wrong MTU says that all others are silent. So no single status can place the blame.

use std::collections::BTreeSet;

use rollcall_client::api::{Cluster, Member, PeerCause, PeerError};

use super::facts::Facts;
use crate::command::contacts;

/// A node may answer questions and still take no entries from the leader.
pub(super) fn is_silent(view: &Cluster, member: &Member) -> bool {
    let mut silent = view.autopilot.iter().flat_map(|autopilot| &autopilot.findings);
    !member.reachable || (member.last_error.is_some() && silent.any(|node| node.node_id == member.node_id))
}

/// Whether the member answers this machine or any node.
pub(super) fn runs(facts: &Facts, node: u64) -> bool {
    let is_reachable = |member: &Member| member.node_id == node && member.reachable;
    views(facts).any(|view| view.node_id == node || view.members.iter().any(is_reachable))
}

/// A status which says that the node's disk hangs. If that disk blocks its peer port, only its own status does.
pub(super) fn view_of_hanging_disk(facts: &Facts, node: u64) -> Option<&Cluster> {
    views(facts).find(|view| contacts::hanging_disk(view, node).is_some())
}

/// Whether the error names no cause at the called node, such as its certificate. A firewall may refuse a connection.
pub(super) fn is_of_network(error: &PeerError) -> bool {
    matches!(error.cause, PeerCause::Down | PeerCause::Network)
}

fn views(facts: &Facts) -> impl Iterator<Item = &Cluster> {
    [&facts.cluster].into_iter().chain(&facts.other_views)
}

/// Whether the node hears a leader that it cannot call. Its own calls then say nothing about other nodes.
fn only_hears(facts: &Facts, node: u64) -> bool {
    let checks = || facts.nodes.get(&node).into_iter().flat_map(|node| &node.health.checks);
    let has = |name: &str, ok: bool| checks().any(|check| check.name == name && check.ok == ok);
    has("leader", true) && has("leader_calls", false)
}

/// The calls that fail although the called member runs, on new connections and on open ones.
fn failing(facts: &Facts) -> Vec<PeerError> {
    let mut failures = facts.connections.failures.clone();
    let is_blind = facts.other_views.is_empty() && only_hears(facts, facts.cluster.node_id);
    for view in views(facts) {
        for member in view.members.iter().filter(|member| is_silent(view, member)) {
            let (from, to) = (view.node_id, member.node_id);
            // The last error is the leader's, if it has one.
            let error = member.last_error.clone().filter(|error| member.reachable || error.from == from);
            let error = error.unwrap_or_else(|| PeerError::new(from, to, PeerCause::Network, "no answer".to_owned()));
            let is_known = failures.iter().any(|known| (known.from, known.to) == (error.from, to));
            if !is_known && (is_blind || runs(facts, to)) {
                failures.push(error);
            }
        }
    }
    failures
}

/// The only node that all failing links have in common.
pub(super) struct Culprit {
    pub(super) node: u64,
    pub(super) failures: Vec<PeerError>,
}

impl Culprit {
    pub(super) fn find(facts: &Facts) -> Option<Self> {
        let failures = failing(facts);
        let mut ends: BTreeSet<u64> = failures.iter().flat_map(|error| [error.from, error.to]).collect();
        ends.retain(|node| failures.iter().all(|error| error.from == *node || error.to == *node));
        let node = ends.pop_first().filter(|_| ends.is_empty())?;
        facts.cluster.members.iter().any(|member| member.node_id == node).then_some(Self { node, failures })
    }

    /// Whether this other node only seems silent.
    pub(super) fn cannot_call(&self, node: u64) -> bool {
        self.failures.iter().any(|error| (error.from, error.to) == (self.node, node))
    }
}

//! What the rules know, and what they find.

use std::collections::BTreeMap;

use jiff::Timestamp;
use rollcall_client::Health;
use rollcall_client::api::{
    AccessToken, Cluster, ConnectionsResponse, Member, RefusedRegistration, Role, TenantTrouble,
};
use serde::Serialize;

use super::founders::Start;
use super::metrics::Metrics;
use crate::command::config::CheckedFile;
use crate::command::contacts;

/// The answers of a cluster.
#[derive(Debug)]
pub(super) struct Facts {
    /// The status of the node that knows most, usually the leader.
    pub(super) cluster: Cluster,
    /// The status of each other node that answered.
    pub(super) other_views: Vec<Cluster>,
    pub(super) connections: ConnectionsResponse,
    /// The nodes that answered, by number.
    pub(super) nodes: BTreeMap<u64, Node>,
    /// Given endpoints that belong to another cluster, each with the state of its registry.
    pub(super) strangers: Vec<String>,
    /// What given endpoints without a cluster wait for.
    pub(super) waiting: Vec<Finding>,
    /// What is wrong with the sources of `rollcall sync`.
    pub(super) sources: Vec<Finding>,
    /// What is wrong with the binding rules.
    pub(super) bindings: Vec<Finding>,
    pub(super) tokens: Vec<AccessToken>,
    pub(super) trouble: Vec<TenantTrouble>,
    /// A node's configuration file, if the operator named one.
    pub(super) config: Option<CheckedFile>,
    pub(super) now: Timestamp,
}

/// What a node says about itself. Parts that could not be read are empty.
#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) health: Health,
    pub(super) metrics: Metrics,
    pub(super) start: Option<Start>,
    pub(super) refused_registrations: Vec<RefusedRegistration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Severity {
    /// The cluster does not work, or one more failure is enough.
    Critical,
    /// It will cause harm.
    Warning,
    /// The cluster could be better.
    Advice,
}

impl Severity {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Advice => "advice",
        }
    }
}

/// Something that an operator should do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Finding {
    pub(super) severity: Severity,
    /// Identifies the rule, for programs.
    pub(super) name: String,
    /// The nodes that it concerns. Empty if it concerns the whole cluster.
    pub(super) nodes: Vec<u64>,
    pub(super) what: String,
    /// The command or setting that helps.
    pub(super) help: String,
    /// None if it concerns no single tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) tenant: Option<String>,
    /// The findings that this one sums up.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) parts: Vec<Finding>,
}

impl Finding {
    pub(super) fn new(severity: Severity, name: &str, what: impl Into<String>, help: impl Into<String>) -> Self {
        Self {
            severity,
            name: name.to_owned(),
            nodes: Vec::new(),
            what: what.into(),
            help: help.into(),
            tenant: None,
            parts: Vec::new(),
        }
    }

    pub(super) fn in_tenant(self, tenant: Option<&str>) -> Self {
        Self { tenant: tenant.map(str::to_owned), ..self }
    }

    pub(super) fn at(self, nodes: Vec<u64>) -> Self {
        Self { nodes, ..self }
    }
}

impl Facts {
    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.cluster.members.iter().filter(|member| member.role == Role::Voter)
    }

    /// `node 1 (n1 at 10.0.0.1:7901), node 2 (n2 at 10.0.0.2:7901)`.
    pub(super) fn labels(&self, nodes: &[u64]) -> String {
        nodes.iter().map(|node| contacts::label(&self.cluster, *node)).collect::<Vec<_>>().join(", ")
    }

    /// How many voters must agree.
    pub(super) fn quorum(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    /// The value of a metric at each node that has it.
    pub(super) fn metric(&self, name: &str) -> impl Iterator<Item = (u64, f64)> {
        self.nodes.iter().filter_map(move |(id, node)| Some((*id, node.metrics.value(name)?)))
    }

    /// The nodes at which a metric has more than this value.
    pub(super) fn above(&self, name: &str, limit: f64) -> Vec<u64> {
        self.metric(name).filter(|(_, value)| *value > limit).map(|(id, _)| id).collect()
    }
}

/// `node 1`, `nodes 1 and 2`, `nodes 1, 2 and 3`.
pub(super) fn name_nodes(nodes: &[u64]) -> String {
    let all: Vec<_> = nodes.iter().map(u64::to_string).collect();
    match all.split_last() {
        None => "no node".to_owned(),
        Some((only, [])) => format!("node {only}"),
        Some((last, others)) => format!("nodes {} and {last}", others.join(", ")),
    }
}

/// Collects the nodes that have the same value.
pub(super) fn group<T: Ord>(values: impl IntoIterator<Item = (u64, T)>) -> BTreeMap<T, Vec<u64>> {
    let mut groups: BTreeMap<T, Vec<u64>> = BTreeMap::new();
    for (node, value) in values {
        groups.entry(value).or_default().push(node);
    }
    groups
}

//! The service object: an instance as nodes return it.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use url::Url;
use utoipa::ToSchema;

use crate::address::Address;
use crate::check::{CheckDetails, HealthCheck};
use crate::lease::LeaseInfo;
use crate::operator::{HealthInfo, Orders};
use crate::ranking::RankInfo;
use crate::service::{Auth, Capability, Endpoint, Kind, Locality, Protocol, Status, UnknownWord, Visibility, words};
use crate::shared_list::SharedList;

fn is_false(flag: &bool) -> bool {
    !flag
}

/// One registered instance: what it registered, and what the registry knows about it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = ServiceObject)]
#[non_exhaustive]
pub struct Instance {
    pub id: String,
    pub tenant: String,
    pub name: String,
    #[serde(rename = "type")]
    pub kind: Kind,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    pub tags: Vec<String>,
    pub url: String,
    pub protocol: Protocol,
    #[schema(value_type = Vec<Endpoint>)]
    #[serde(deserialize_with = "crate::json::literal")]
    pub endpoints: Vec<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Auth>)]
    #[serde(default, deserialize_with = "crate::json::literal")]
    pub auth: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    pub visibility: Visibility,
    /// As registered: names as strings, details as objects.
    #[schema(value_type = Vec<Capability>)]
    pub capabilities: SharedList,
    pub consumed_events: Vec<String>,
    pub produced_events: Vec<String>,
    /// Includes what heartbeats have merged in.
    #[serde(deserialize_with = "crate::json::literal")]
    pub metadata: BTreeMap<String, Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locality: Option<Locality>,
    pub weight: u32,
    pub ttl_ms: u32,
    pub reap_after_ms: u32,
    /// The health check that the instance asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<HealthCheck>)]
    #[serde(default, deserialize_with = "crate::json::literal")]
    pub health_check: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signature: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_key: Option<String>,
    /// Derived from the status that the instance reports, the orders of operators, and health checks.
    pub status: Status,
    /// Whether protection keeps the instance although it is silent. Discovery returns such instances last.
    #[serde(default, skip_serializing_if = "is_false")]
    pub suspect: bool,
    /// Since when the instance has had its status: RFC 3339, by the leader's clock. Absent for instances of other
    /// clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status_since: Option<String>,
    /// Whether the status may have begun before `status_since`. After a restart, a node knows only the latest
    /// changes.
    #[serde(default, skip_serializing_if = "is_false")]
    pub status_since_or_earlier: bool,
    /// Present while a start or an orderly stop explains a bad status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,
    /// When the start counts as failed, unless the instance's checks have passed: RFC 3339. The object does not change at
    /// that time, so `phase` holds only until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase_ends_at: Option<String>,
    /// The status that the instance reports. Absent if `status` depends on nothing else.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reported_status: Option<Status>,
    /// The orders of operators, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operator: Option<Orders>,
    /// The result of health checks, if the instance is checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthInfo>,
    /// The instance's named checks, then those of its machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(inline)]
    pub checks: Vec<InstanceCheck>,
    pub lease: LeaseInfo,
    /// The revision of the last visible change.
    pub revision: u64,
    /// The revision at which the id was first registered.
    pub created_revision: u64,
    /// RFC 3339, by the leader's clock. For people to read.
    pub registered_at: String,
    /// When the last heartbeat arrived: RFC 3339, by the leader's clock. For people to read.
    pub heartbeat: String,
    /// When the registry removes the instance if no heartbeat arrives: RFC 3339. Only if the lease has expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_at: Option<String>,
    /// The peer cluster that the instance is registered at. Absent for this cluster's own instances. Revisions are
    /// those of the peer. The instance has no lease here: `lease.id` is 0, and `heartbeat` is when the peer was last
    /// heard from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// Whether the peer cluster has been unreachable for a while, so this may be out of date.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stale: Option<bool>,
    /// Only with `explain=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rank: Option<RankInfo>,
    /// Which node checks the instance. Only when a single instance is read, and if it is checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<CheckDetails>,
    /// The machine whose checks and maintenance count for the instance. Only when a single instance is read.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub machine: Option<String>,
    /// What renews the lease: `heartbeats`, `checks`, or `nothing` if the instance lives until it is deregistered. Only
    /// when a single instance of this cluster is read.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub renewed_by: Option<String>,
    /// How well it fits the task of a search, from 1 to 100. Only an exact name has 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(ignore)]
    pub score: Option<u8>,
    /// Whether `score` is so low that the instance may not be able to do the task.
    #[serde(default, skip_serializing_if = "is_false")]
    #[schema(ignore)]
    pub weak: bool,
    /// The capabilities that matched the task, the best first. Empty if only the instance's own texts did.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(ignore)]
    pub matched_skills: Option<Vec<String>>,
}

impl Instance {
    /// The address in the instance's URL. None if that has no host.
    pub fn address(&self) -> Option<Address> {
        Address::from_url(&Url::parse(&self.url).ok()?)
    }

    /// What an MCP server claims about one of its tools, such as `destructiveHint` and `idempotentHint`.
    pub fn annotations(&self, tool: &str) -> Option<&Map<String, Value>> {
        let capability = self.capabilities.iter().find(|capability| capability["capability_name"] == tool)?;
        capability["performance_metrics"]["annotations"].as_object()
    }
}

words! {
    /// What an instance is doing, besides its status.
    #[non_exhaustive]
    Phase { Starting = "starting", Stopping = "stopping" }
}

words! {
    /// Only `passing` and `warning` allow traffic, and `unchecked` does while checks are off.
    #[derive(Default)]
    #[non_exhaustive]
    CheckState {
        /// The check has had no result yet, or checks are off.
        #[default]
        Unchecked = "unchecked",
        Passing = "passing",
        Warning = "warning",
        Critical = "critical",
        /// No report came within the TTL.
        Expired = "expired",
    }
}

impl CheckState {
    /// Whether the check keeps traffic from its instance.
    pub fn is_failing(self) -> bool {
        !matches!(self, Self::Passing | Self::Warning)
    }
}

/// A named check of the instance or of its machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct InstanceCheck {
    /// Unique within the instance or the machine.
    pub id: String,
    /// For people to read.
    pub name: String,
    #[schema(inline)]
    pub state: CheckState,
    /// What the check found.
    pub output: String,
    /// The machine, if the check counts for all of its instances.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub machine: Option<String>,
    /// Since when it has had this state: RFC 3339, by the leader's clock.
    pub since: String,
    /// `http`, `tcp`, `grpc`, `mcp`, `a2a`, `ttl`, or `client` for a state that a client sets without a TTL. Later
    /// versions may add types. Only when a single instance is read, as `interval_ms`, `ttl_ms` and `node`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub check_type: Option<String>,
    /// The time between two runs, if the check is for the nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub interval_ms: Option<u32>,
    /// How long a report is valid, if the type is `ttl`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub ttl_ms: Option<u32>,
    /// The name of the node that runs it now. Absent if none does, or the node that responds cannot know.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub node: Option<String>,
    /// What the nodes request: scheme, host, port and path, without user, password and query. Only when a single
    /// instance is read.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub target: Option<String>,
}

//! The latest changes of instances.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::instance::{Instance, Phase};
use crate::service::Status;
use crate::watch::UpdateType;

/// One change of an instance.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = InstanceChange)]
#[non_exhaustive]
pub struct HistoryEntry {
    /// `left`: the client may no longer see the instance.
    pub update_type: UpdateType,
    /// The instance after the change. For `left`, `deregistered` and `expired`: before.
    pub service: Instance,
    pub revision: u64,
    /// When the change happened: RFC 3339, by the leader's clock.
    pub timestamp: String,
    /// The status before the change. Absent if there was no instance, or if the client could not see it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_status: Option<Status>,
    /// The phase before the change, if the instance had one and its time was not over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_phase: Option<Phase>,
    /// The fields of `service` that changed, with their previous values. `null`: the field was absent.
    #[serde(deserialize_with = "crate::json::literal")]
    pub changed: BTreeMap<String, Value>,
    /// The client that made the change: `token:ID` or `jwt:SUBJECT`. Only for operators. Absent if the cluster made
    /// the change. Also absent if the node has started since, except for registrations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// Why an operator ended maintenance or a drain. Absent if the operator gave no reason, or if the node has started
    /// since. `operator` in `service` has the reason of an order that applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// `GET /api/changes`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = ChangesResponse)]
#[non_exhaustive]
pub struct History {
    /// Newest first.
    pub changes: Vec<HistoryEntry>,
    /// The `before_revision` of the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_before_revision: Option<u64>,
    /// The node has all changes after this time: RFC 3339. Absent if it has all since the registry began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_since: Option<String>,
    /// The revision of the registry that this response shows.
    pub revision: u64,
}

/// The changes in one minute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeMinute {
    /// The start of the minute: RFC 3339, by the leader's clock.
    pub start: String,
    pub changes: u64,
    /// The changes by which an instance came into `error`, `degraded` or `offline`, or expired.
    pub problems: u64,
}

/// `GET /api/changes/minutes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeMinutesResponse {
    /// The last 60 minutes, also those without changes. The present one is the last. Fewer if the node does not know
    /// all changes of the hour.
    pub minutes: Vec<ChangeMinute>,
    /// The revision of the registry that this response shows.
    pub revision: u64,
}

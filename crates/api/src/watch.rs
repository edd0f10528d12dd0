//! Messages of watches, by Server-Sent Events and by WebSocket.
//!
//! A Server-Sent Event has its kind in the field `event`, and one of these types in `data`:
//!
//! | `event` | `data` |
//! |---|---|
//! | `snapshot` | [`InstanceSnapshot`] |
//! | `change` | [`InstanceUpdate`] |
//! | `synced`, `resync` | [`Reached`] |
//! | `bookmark` | [`Bookmark`] |
//!
//! `change`, `synced` and `bookmark` have a [`ResumePoint`] in `id`. A `snapshot` has none, because a client that
//! received only part of it must start again. Changes of other clusters' instances have none either, because they do
//! not advance this registry's revision.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use crate::instance::Instance;
use crate::problem::Problem;
use crate::service::{UnknownWord, words};

words! {
    /// The kind of a change.
    #[derive(Default)]
    UpdateType {
        Registered = "registered",
        #[default]
        Updated = "updated",
        StatusChanged = "status_changed",
        /// The instance no longer matches the filter, but is still registered.
        Left = "left",
        Deregistered = "deregistered",
        Expired = "expired",
    }
}

impl UpdateType {
    /// Whether the watcher must forget the instance.
    pub fn is_gone(self) -> bool {
        matches!(self, Self::Left | Self::Deregistered | Self::Expired)
    }
}

/// An instance that the watcher already has, with the same `origin` as the event's `service`. A short event does not
/// repeat what its instance has in common with this one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct EventBase {
    pub id: String,
    /// If the watcher's copy of the base has another `revision`, the watcher must start again with a snapshot.
    pub revision: u64,
    /// The members to copy from the base: `tags`, `endpoints`, `auth`, `capabilities`, `consumed_events`,
    /// `produced_events`, `health_check` or `metadata`. The event's own keys of `metadata` replace those of the base.
    pub members: Vec<String>,
}

/// One change: `event: change`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = ServiceUpdate)]
#[non_exhaustive]
pub struct InstanceUpdate {
    /// Always `service_update`.
    #[serde(rename = "type")]
    pub message_type: String,
    pub update_type: UpdateType,
    /// Only if the watcher has asked for short events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub base: Option<EventBase>,
    /// The instance after the change. For `left`, `deregistered` and `expired`: its last state that matched the
    /// filter.
    pub service: Instance,
    /// The revision of the change. Each change has its own, so a client can detect duplicates. For an instance with
    /// an `origin`, it is that cluster's revision.
    pub revision: u64,
    /// When the change happened: RFC 3339, for people to read.
    pub timestamp: String,
}

/// `event: snapshot`: one instance that matches when the watch starts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = Snapshot)]
#[non_exhaustive]
pub struct InstanceSnapshot {
    /// Only if the watcher has asked for short events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub base: Option<EventBase>,
    pub service: Instance,
    /// The revision of the registry that the snapshot shows, equal for all its instances. For an instance with an
    /// `origin`, the revision up to which this registry's changes have been sent.
    pub revision: u64,
}

/// `event: synced`, `bookmark` and `resync`: all changes up to this revision have been sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Reached {
    pub revision: u64,
}

/// `event: bookmark`: a [`Reached`] that also says whether the node is stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Bookmark {
    pub revision: u64,
    /// How old the node's state may be, if that is more than 3 s. Another node may then have newer changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub staleness_ms: Option<u64>,
}

/// Where a watcher continues, at any node: `EPOCH-REVISION`. The epoch rises when the registry is restored from a
/// backup, so that an old revision cannot be mistaken for a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResumePoint {
    pub epoch: u64,
    pub revision: u64,
}

impl fmt::Display for ResumePoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.epoch, self.revision)
    }
}

/// A text that is not a resume point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidResumePoint;

impl fmt::Display for InvalidResumePoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("must be EPOCH-REVISION, two decimal numbers")
    }
}

impl std::error::Error for InvalidResumePoint {}

impl FromStr for ResumePoint {
    type Err = InvalidResumePoint;

    fn from_str(text: &str) -> Result<Self, InvalidResumePoint> {
        let number = |digits: &str| {
            let is_plain = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
            is_plain.then(|| digits.parse().ok()).flatten().ok_or(InvalidResumePoint)
        };
        let (epoch, revision) = text.split_once('-').ok_or(InvalidResumePoint)?;
        Ok(Self { epoch: number(epoch)?, revision: number(revision)? })
    }
}

/// A message from the client at `GET /ws/registry`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub enum WsRequest {
    /// Starts a subscription. The node responds with `subscribed`. Then it sends the matching instances and `synced`,
    /// or with `from_revision` the changes since. With several filters, an instance must match one of them.
    Subscribe {
        /// Objects with the parameters of discovery. Each value is a string, a number or a list of these. Empty:
        /// everything.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        filters: Vec<Map<String, Value>>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        from_revision: Option<u64>,
        /// The epoch of `from_revision`, as `subscribed` reported it. Default: the present epoch.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        epoch: Option<u64>,
        /// Whether to include the instances of peer clusters.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        include_federated: bool,
        /// Copied to the response, so that the client can match it to this request.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        request_id: Option<String>,
    },
    /// Ends a subscription.
    Unsubscribe {
        subscription_id: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        request_id: Option<String>,
    },
    /// Answered with `pong`. For clients that cannot send WebSocket pings.
    Ping,
}

/// A message from the node at `GET /ws/registry`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
#[schema(as = WsResponse)]
#[non_exhaustive]
pub enum SocketMessage {
    Subscribed {
        subscription_id: u64,
        epoch: u64,
        /// The revision at which the subscription starts: that of its snapshot, or `from_revision`.
        revision: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        request_id: Option<String>,
    },
    Unsubscribed {
        subscription_id: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        request_id: Option<String>,
    },
    Snapshot {
        subscription_id: u64,
        service: Box<Instance>,
        revision: u64,
    },
    Synced {
        subscription_id: u64,
        revision: u64,
    },
    ServiceUpdate {
        subscription_id: u64,
        update_type: UpdateType,
        service: Box<Instance>,
        revision: u64,
        timestamp: String,
    },
    Bookmark {
        subscription_id: u64,
        revision: u64,
    },
    /// The subscription has ended because the client was too slow. Subscribe again from `revision`.
    Resync {
        subscription_id: u64,
        revision: u64,
    },
    Pong,
    /// A request was refused. The connection and its subscriptions continue.
    Error {
        problem: Box<Problem>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        request_id: Option<String>,
    },
}

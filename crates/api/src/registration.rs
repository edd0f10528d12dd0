//! A registration as clients send it, and its response.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use crate::check::{HealthCheck, NamedCheckRequest};
use crate::instance::Instance;
use crate::lease::LeaseGrant;
use crate::service::{Auth, Capability, Endpoint, Kind, Locality, Protocol, Status, Visibility};

/// `POST /api/services/register`. At most 64 KiB of JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = RegisterRequest)]
#[non_exhaustive]
pub struct Registration {
    /// 1 to 256 bytes without control characters. Default: a generated UUID, or for a signed registration a digest of
    /// the signed document.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The service's name, which all its instances share: 1 to 256 bytes without control characters.
    pub name: String,
    /// Default: `service`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<Kind>,
    /// At most 256 bytes. Must follow semantic versioning to be found by version range.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// At most 64, each 1 to 256 bytes. Duplicates are ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<Vec<String>>,
    /// The URL at which clients reach the instance, as `http://host:port`. At most 2,048 bytes.
    pub url: String,
    /// Default: derived from the scheme of `url`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<Protocol>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoints: Option<Vec<Endpoint>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth: Option<Auth>,
    /// 1 to 256 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Default: `internal` if the request is authenticated, else `private`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub visibility: Option<Visibility>,
    /// At most 256, each with a different name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capabilities: Option<Vec<Capability>>,
    /// At most 256, each 1 to 256 bytes. Duplicates are ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumed_events: Option<Vec<String>>,
    /// At most 256, each 1 to 256 bytes. Duplicates are ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub produced_events: Option<Vec<String>>,
    /// Any JSON values. Keys have 1 to 256 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "crate::json::literal")]
    pub metadata: Option<Map<String, Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locality: Option<Locality>,
    /// The instance's share of the load, relative to others: 0 to 1,000,000. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
    /// How long the lease lasts after a heartbeat, 1,000 to 86,400,000 unless configured otherwise. Default: 30,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u32>,
    /// How long the instance stays registered as `offline` after its lease has expired. 0 removes it at once.
    /// Default: 0, or three days if `health_check` renews the lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reap_after_ms: Option<u32>,
    /// `false`: the instance needs no heartbeats, and stays until it is deregistered. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<bool>,
    /// A check without a name, which can renew the lease. Unlike those of `checks`, it does not count until it has a result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheck>,
    /// The status that the instance reports. Default: a new or changed registration is `active`, and an unchanged one
    /// keeps its status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
    /// The owner's signature of the canonical document without this field. Verified unless the tenant has switched
    /// that off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signature: Option<String>,
    /// The owner's Ed25519 key. The first key that is seen for an owner becomes that owner's key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_key: Option<String>,
    /// At most 32 checks by the nodes. The instance is `error` until each has passed, and while one fails. They replace
    /// its named checks; without this member, those stay. With a signature, they can have no headers and no password.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub checks: Option<Vec<NamedCheckRequest>>,
}

impl Registration {
    /// Adds a check: a path such as `"/health"`, a URL such as `"tcp://db:5432"`, or a [`NamedCheckRequest`].
    #[must_use]
    pub fn with_check(mut self, check: impl Into<NamedCheckRequest>) -> Self {
        self.checks.get_or_insert_default().push(check.into());
        self
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = RegisterResponse)]
#[non_exhaustive]
pub struct Registered {
    pub success: bool,
    /// The instance's id. Generated by the server if the request had none.
    pub registration_id: String,
    pub service: Instance,
    pub lease: LeaseGrant,
    /// The revision of the instance's last visible change. A renewal does not change it.
    pub revision: u64,
    /// A risk of this registration, for people to read. Only from `POST /a2a/agents`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub warning: Option<String>,
    /// The URL of the agent's card at the node. Only from `POST /a2a/agents`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub card_url: Option<String>,
}

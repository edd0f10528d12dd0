//! A registration as clients send it, and the service object as nodes return it.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use crate::check::{CheckInfo, HealthCheck};
use crate::lease::{LeaseGrant, LeaseInfo};
use crate::operator::{HealthInfo, OperatorOrders};
use crate::ranking::RankInfo;

macro_rules! words {
    // `tt` and not `literal`: a captured literal is wrapped, and the schema's derive macro would not recognise it.
    ($(#[$doc:meta])* $name:ident { $($(#[$attribute:meta])* $variant:ident = $word:tt),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
        pub enum $name { $($(#[$attribute])* #[serde(rename = $word)] $variant),+ }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $word),+ }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl FromStr for $name {
            type Err = UnknownWord;

            fn from_str(text: &str) -> Result<Self, UnknownWord> {
                Self::ALL.iter().copied().find(|word| word.as_str() == text).ok_or(UnknownWord {
                    known: &[$($word),+],
                })
            }
        }
    };
}

pub(crate) use words;

/// A text that is none of the known words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownWord {
    pub known: &'static [&'static str],
}

impl fmt::Display for UnknownWord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "must be one of {}", self.known.join(", "))
    }
}

impl std::error::Error for UnknownWord {}

words! {
    /// The kind of a registered instance.
    Kind {
        Agent = "agent", Tool = "tool", Service = "service", Api = "api",
        Device = "device", Node = "node", Gateway = "gateway", Validator = "validator",
    }
}
words! {
    /// The protocol that an instance speaks.
    Protocol { Http = "http", Https = "https", Ws = "ws", Klp = "klp", Grpc = "grpc", Mqtt = "mqtt" }
}
words! {
    /// Who may see an instance, if requests are authenticated.
    Visibility { Private = "private", Internal = "internal", Restricted = "restricted", Public = "public" }
}
words! {
    /// The status that discovery shows for an instance.
    Status { Active = "active", Degraded = "degraded", Maintenance = "maintenance", Error = "error", Offline = "offline" }
}
words! {
    /// The HTTP method of an endpoint.
    Method {
        Get = "GET", Post = "POST", Put = "PUT", Delete = "DELETE", Patch = "PATCH", Options = "OPTIONS", Head = "HEAD",
    }
}
words! {
    /// How clients authenticate to an instance.
    AuthType {
        None = "none", ApiKey = "api_key", Jwt = "jwt", Oauth = "oauth",
        Certificate = "certificate", Signature = "signature",
    }
}

/// Something that an instance can do: a name, or an object with details.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum Capability {
    Name(String),
    Detail(Box<CapabilityDetail>),
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CapabilityDetail {
    /// 1 to 256 bytes. The `capabilities` filter of discovery compares this name.
    pub capability_name: String,
    /// For example `processing`, `storage`, `communication`, `analysis`, `generation` or `validation`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capability_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input_types: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_types: Option<Vec<String>>,
    /// Usually a JSON schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "crate::json::literal")]
    pub input_schema: Option<Value>,
    /// Usually a JSON schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "crate::json::literal")]
    pub output_schema: Option<Value>,
    /// A number or a word.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "crate::json::literal")]
    pub complexity_level: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "crate::json::literal")]
    pub performance_metrics: Option<Map<String, Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub required_permissions: Option<Vec<String>>,
}

/// One operation that an instance offers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Endpoint {
    pub path: String,
    pub method: Method,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Usually a JSON schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "crate::json::literal")]
    pub input_schema: Option<Value>,
    /// Usually a JSON schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "crate::json::literal")]
    pub output_schema: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "crate::json::literal")]
    pub rate_limit: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth_required: Option<bool>,
}

/// How clients authenticate to an instance. The registry stores this but never checks or uses it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Auth {
    #[serde(rename = "type")]
    pub auth_type: AuthType,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth_endpoint: Option<String>,
}

/// Where an instance runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Locality {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// -90 to 90 degrees, stored to a millionth. Requires `longitude`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latitude: Option<f64>,
    /// -180 to 180 degrees. Requires `latitude`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub longitude: Option<f64>,
}

/// `POST /api/services/register`. At most 64 KiB of JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RegisterRequest {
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
    /// Default: 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reap_after_ms: Option<u32>,
    /// A single check, which can renew the lease. Otherwise prefer `checks`, where each failure is an `error`.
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
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RegisterResponse {
    pub success: bool,
    /// The instance's id. Generated by the server if the request had none.
    pub registration_id: String,
    pub service: ServiceObject,
    pub lease: LeaseGrant,
    /// The revision of the instance's last visible change. A renewal does not change it.
    pub revision: u64,
}

/// The optional body of `DELETE /api/services/{id}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeregisterRequest {
    /// The owner's signature over the present registration. Required if the registration is signed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deregistration_signature: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeregisterResponse {
    pub service_id: String,
    pub deregistered: bool,
    pub revision: u64,
}

fn is_false(flag: &bool) -> bool {
    !flag
}

/// One registered instance: what it registered, and what the registry knows about it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceObject {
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
    #[serde(deserialize_with = "crate::json::literal")]
    pub capabilities: Vec<Value>,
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
    /// The status that the instance reports. Absent if `status` depends on nothing else.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reported_status: Option<Status>,
    /// The orders of operators, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operator: Option<OperatorOrders>,
    /// The result of health checks, if the instance is checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthInfo>,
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
    pub check: Option<CheckInfo>,
}

impl ServiceObject {
    /// What an MCP server claims about one of its tools, such as `destructiveHint` and `idempotentHint`.
    pub fn annotations(&self, tool: &str) -> Option<&Map<String, Value>> {
        let capability = self.capabilities.iter().find(|capability| capability["capability_name"] == tool)?;
        capability["performance_metrics"]["annotations"].as_object()
    }
}

//! The parts that registrations and instances share, and deregistration.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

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
    #[derive(Default)]
    Kind {
        Agent = "agent", Tool = "tool", #[default] Service = "service", Api = "api",
        Device = "device", Node = "node", Gateway = "gateway", Validator = "validator",
    }
}
words! {
    /// The protocol that an instance speaks.
    #[derive(Default)]
    Protocol { #[default] Http = "http", Https = "https", Ws = "ws", Klp = "klp", Grpc = "grpc", Mqtt = "mqtt" }
}
words! {
    /// Who may see an instance, if requests are authenticated.
    #[derive(Default)]
    Visibility {
        #[default] Private = "private", Internal = "internal", Restricted = "restricted", Public = "public",
    }
}
words! {
    /// The status that discovery shows for an instance.
    #[derive(Default)]
    Status {
        #[default] Active = "active", Degraded = "degraded", Maintenance = "maintenance", Error = "error", Offline = "offline",
    }
}
words! {
    /// The HTTP method of an endpoint.
    #[derive(Default)]
    Method {
        #[default] Get = "GET", Post = "POST", Put = "PUT", Delete = "DELETE", Patch = "PATCH", Options = "OPTIONS", Head = "HEAD",
    }
}
words! {
    /// How clients authenticate to an instance.
    #[derive(Default)]
    AuthType {
        #[default] None = "none", ApiKey = "api_key", Jwt = "jwt", Oauth = "oauth",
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
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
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
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Auth {
    #[serde(rename = "type")]
    pub auth_type: AuthType,
    /// A registration can have it, but no response does.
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

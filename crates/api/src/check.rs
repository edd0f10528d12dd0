//! Health checks: their settings and results.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::operator::Verdict;
use crate::service::{UnknownWord, words};

words! {
    /// The protocol of a check.
    #[derive(Default)]
    CheckType { #[default] Http = "http", Tcp = "tcp", Grpc = "grpc" }
}
words! {
    /// Which instances of a tenant are checked.
    #[derive(Default)]
    CheckScope { Nobody = "none", #[default] Asked = "asked", All = "all" }
}

/// The health check that a registration asks for. An empty object asks for the defaults. A failed check gives the
/// instance the status `error`, and the answer 429 gives it `degraded`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HealthCheck {
    /// Default: `http` if the instance's URL is `http` or `https`, `grpc` if it is `grpc` or `grpcs`, else `tcp`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub check_type: Option<CheckType>,
    /// An `http` or `https` URL to `GET`. It may have another host or port than the instance's. Excludes `path`,
    /// `service` and a `type` other than `http`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// For `http`: the path to `GET`, appended to the instance's URL. Default: `metadata.health_check_endpoint`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// For `grpc`: the service to check. Default: the whole server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// Time between checks, 1,000 to 3,600,000. Default: a third of `ttl_ms`, at most 60,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_ms: Option<u32>,
    /// How long a response may take, 100 to 10,000. Default: 5,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u32>,
    /// Healthy results in a row until the instance counts as `healthy`, 1 to 10. Default: 1. Requests
    /// can also name it `healthy_threshold`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passes_needed: Option<u32>,
    /// Unhealthy results in a row until the instance counts as `degraded` or `error`, 1 to 10. Default: 1.
    /// Requests can also name it `unhealthy_threshold`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failures_needed: Option<u32>,
    /// Whether a healthy or a degraded result renews the lease. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renews: Option<bool>,
}

/// One of the `checks` of a registration, or the body of `PUT /api/services/{id}/checks/{check}`. It needs either `path` or
/// `url`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NamedCheckRequest {
    /// Unique within the instance. Default in a registration: `health`, then `health-2` and so on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The path to request, appended to the instance's `http` or `https` URL. It begins with `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// What to check. The scheme is `http`, `https`, `grpc`, `grpcs`, `tcp` or `tls`. For HTTP, a user name and password
    /// become the header `Authorization`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub url: String,
    /// For HTTP: `GET` (default) or `HEAD`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// For HTTP: at most 32, with 8 KiB in all. They go only to addresses that the setting `check_allow` names, and no
    /// response shows them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<BTreeMap<String, String>>,
    /// For HTTP: whether to follow redirects on the same server. A check in a registration or with `path` also follows
    /// them to another port of the same address, without `headers`, and never from https to http. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub follows_redirects: Option<bool>,
    /// For gRPC: the service to check. Default: the whole server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// Whether to accept any certificate. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_skip_verify: Option<bool>,
    /// The name that the certificate must have. Default: the host of the URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_server_name: Option<String>,
    /// 1,000 to 3,600,000. Default: 10,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_ms: Option<u32>,
    /// 100 to 10,000. Default: 5,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u32>,
    /// Healthy results in a row until the check is passing, 1 to 10. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passes_needed: Option<u32>,
    /// Other results in a row until it no longer is, 1 to 10. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failures_needed: Option<u32>,
}

/// A check of a URL, or else of a path.
impl From<&str> for NamedCheckRequest {
    fn from(target: &str) -> Self {
        match target.contains(':') && !target.starts_with('/') {
            true => Self { url: target.to_owned(), ..Self::default() },
            false => Self { path: Some(target.to_owned()), ..Self::default() },
        }
    }
}

/// The URL and the headers may have secrets.
impl fmt::Debug for NamedCheckRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NamedCheckRequest").finish_non_exhaustive()
    }
}

/// Which node checks an instance, and why checks cannot run, if so. That node also reports its latest result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = CheckInfo)]
#[non_exhaustive]
pub struct CheckDetails {
    #[serde(rename = "type")]
    pub check_type: CheckType,
    pub interval_ms: u32,
    /// The node that checks the instance, according to the node that responds.
    pub prober: u64,
    /// The client address of that node.
    pub prober_address: String,
    /// Why checks cannot run, if so. The instance then has the status that it reports itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<CheckObstacle>,
    /// The latest result. Only the node that checks the instance has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latest: Option<CheckResult>,
    /// The name of the node `prober`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub node: Option<String>,
    /// The named check that this describes. Absent for the `health_check` of the registration.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub id: Option<String>,
    /// What the nodes request: scheme, host, port and path, without user, password and query.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub target: Option<String>,
}

/// Why an instance cannot be checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CheckObstacle {
    /// `no_address`, `no_route`, `no_authority` or `no_certificate`. Later versions may add codes.
    pub code: String,
    /// What is missing, and the setting that provides it.
    pub detail: String,
    /// RFC 3339. For people to read.
    pub since: String,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CheckResult {
    /// RFC 3339, by the clock of the node that checks. For people to read.
    pub checked_at: String,
    /// The result of this check alone.
    pub result: Verdict,
    /// How many checks in a row had this result.
    pub in_a_row: u32,
    /// The mean of the parts, 0 to 1. If a health endpoint or the gRPC health service responds, its response alone
    /// decides the result. Otherwise an answer is degraded up to 0.7.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub score: Option<f64>,
    /// The slowest response time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_time_ms: Option<u32>,
    pub parts: Vec<CheckPart>,
    /// The problems that the check found, as text.
    pub issues: Vec<String>,
}

/// One part of a check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CheckPart {
    /// `connectivity`, `endpoint`, `serving` or `response_time`.
    pub part: String,
    /// 0 to 1.
    pub score: f64,
}

/// `GET /api/services/{id}/checks`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = CheckResultsResponse)]
#[non_exhaustive]
pub struct CheckHistory {
    pub service_id: String,
    /// Absent if no node checks the instance. Here it has `latest` at every node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<CheckDetails>,
    /// The last results, newest first and at most 50. The list begins again with each registration, and when another
    /// node begins to check the instance.
    pub results: Vec<CheckResult>,
}

/// `PUT /api/checks`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChecksRequest {
    pub scope: CheckScope,
    /// Time between checks for instances that do not set it themselves, 1,000 to 3,600,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_ms: Option<u32>,
}

/// Which of a tenant's instances are checked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ChecksResponse)]
#[non_exhaustive]
pub struct ChecksSetting {
    /// `asked` checks instances that ask for it by `checks`, `health_check` or `metadata.health_check_endpoint`. `all` also
    /// checks every other instance whose URL can be checked. `none` checks none.
    pub scope: CheckScope,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_ms: Option<u32>,
    /// Whether this is the default, because the tenant has no setting of its own.
    pub default: bool,
    /// Whether the node that responds runs checks at all (its setting `checks`).
    pub enabled: bool,
}

//! Orders for all instances of a host or a service.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The instances that an order is for. They must meet all conditions, of which `host` or `name` is required.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct OrderFilter {
    /// The host in the instance's URL, or the machine that `rollcall sync` names for it. Names are not resolved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The name of the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// A version or a range, as in discovery. It needs `name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// For people: `service web, version 2.0, host 10.0.0.7`.
impl fmt::Display for OrderFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [("service", &self.name), ("version", &self.version), ("host", &self.host)];
        let given = parts.into_iter().filter_map(|(what, value)| Some(format!("{what} {}", value.as_ref()?)));
        f.write_str(&given.collect::<Vec<_>>().join(", "))
    }
}

/// `PUT` and `DELETE /api/orders/maintenance`, and the same for `drain`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct FilterOrderRequest {
    #[serde(flatten)]
    pub filter: OrderFilter,
    /// Why the order is given or ended, for people: 1 to 256 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Gives the order even if it takes the last offered instances of a service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// The response when an order with a filter is given or lifted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct FilterOrderOutcome {
    /// Whether the request changed anything.
    pub changed: bool,
    /// How many registered instances the filter matches.
    pub instances: u64,
    /// How many of them are out of service by any order, after this request.
    pub out_of_service: u64,
    /// The first 100 services of those instances that have no offered instance now.
    pub hidden_services: Vec<String>,
    /// The first 100 other tenants with instances that match, if the filter has a host and the caller may operate all
    /// tenants. The order does not cover them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_tenants: Vec<OtherTenant>,
    pub revision: u64,
}

/// What another tenant has on a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct OtherTenant {
    pub tenant: String,
    pub instances: u64,
    /// How many of them have an order.
    pub out_of_service: u64,
    /// The first 100 services of these instances.
    pub services: Vec<String>,
}

/// Maintenance for the present and future instances that match a filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct FilterOrder {
    #[serde(flatten)]
    pub filter: OrderFilter,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// RFC 3339, by the leader's clock.
    pub since: String,
    /// How many registered instances it covers.
    pub instances: u64,
    /// The first 100 services of those instances that have no offered instance now.
    pub hidden_services: Vec<String>,
}

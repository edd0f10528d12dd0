//! Orders of operators for instances, and the results of health checks.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::order_filter::{FilterOrder, OrderFilter};
use crate::service::{Status, UnknownWord, words};

words! {
    /// The result of health checks.
    Verdict { Healthy = "healthy", Degraded = "degraded", Error = "error" }
}

/// `PUT` and `DELETE /api/services/{id}/maintenance`, and the same for `drain`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OrderRequest {
    /// Why the order is given or ended, for people: 1 to 256 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

words! {
    /// Whose order it is, if no operator's.
    #[non_exhaustive]
    OrderAuthor { Client = "client", Machine = "machine" }
}

/// An order that is in force.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = OrderInfo)]
#[non_exhaustive]
pub struct InstanceOrder {
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(inline, nullable = false)]
    pub by: Option<OrderAuthor>,
    /// Set if an operator gave the order for a host or a service, and not for this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub filter: Option<OrderFilter>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// RFC 3339, by the leader's clock. For people to read.
    pub since: String,
}

/// The orders in force for one instance. They give it the status `maintenance`, whatever it reports and checks find.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = OperatorOrders)]
#[non_exhaustive]
pub struct Orders {
    /// Takes the instance out of service until an operator lifts the order. The order outlives the registration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<InstanceOrder>,
    /// Gives the instance no new work until it deregisters or expires. The order ends with the registration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain: Option<InstanceOrder>,
}

/// The result of an instance's health checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HealthInfo {
    pub verdict: Verdict,
    /// Since when checks have had this result: RFC 3339, by the leader's clock. For people to read.
    pub since: String,
}

/// The response when an order is given or lifted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = OrderResponse)]
#[non_exhaustive]
pub struct OrderOutcome {
    pub service_id: String,
    /// Whether the request changed anything.
    pub changed: bool,
    /// Whether the instance is registered now.
    pub present: bool,
    /// The instance's status, if it is registered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
    /// All orders that are now in force for it.
    pub operator: Orders,
    pub revision: u64,
}

/// An instance id and its orders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = StandingOrders)]
#[non_exhaustive]
pub struct OrdersEntry {
    pub service_id: String,
    /// Whether the instance is registered.
    pub present: bool,
    pub operator: Orders,
}

/// `GET /api/orders`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = OrdersResponse)]
#[non_exhaustive]
pub struct OrderList {
    /// Sorted by id.
    pub orders: Vec<OrdersEntry>,
    /// The maintenance of hosts and services. The instances that it covers are in `orders` too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filters: Vec<FilterOrder>,
    pub revision: u64,
}

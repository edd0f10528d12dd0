//! Services that have lost their last offered instance by a failure.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A service that is down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DownService {
    pub name: String,
    /// RFC 3339, by the leader's clock.
    pub since: String,
    /// How its last instance failed: `expiry`, `check`, `crash`, or `report` if it reported the status `error`.
    pub cause: String,
    /// The same for people. It continues a sentence about the instance: `crashed: exit code 1`.
    pub detail: String,
    /// The id of that instance.
    pub service_id: String,
    pub url: String,
    /// The revision of the failure.
    pub revision: u64,
}

/// `GET /api/down`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DownServices {
    /// The latest failure first. A node remembers up to 1,000 for each tenant.
    pub services: Vec<DownService>,
    pub revision: u64,
}

/// The response to `DELETE /api/down/{name}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Dismissed {
    pub name: String,
    /// False if the service was not down.
    pub dismissed: bool,
}

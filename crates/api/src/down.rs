//! Services that have served, and have no instance that works.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A service that is down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DownService {
    pub name: String,
    /// RFC 3339, by the leader's clock.
    pub since: String,
    /// How its last instance failed: `expiry`, `check`, `crash`, `report` if it reported the status `error`, or
    /// `start` if it did not begin to work.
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
    /// False if the service was not down, and none of its instances had a problem.
    pub dismissed: bool,
    /// How many instances had a problem, whose alerts end.
    #[serde(default)]
    pub instances: u64,
}

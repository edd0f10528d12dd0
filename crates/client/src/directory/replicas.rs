//! Which instances can stand in for one that a search has found. The Python SDK has the same rule.

use std::collections::BTreeSet;

use rollcall_api::ServiceObject;
use serde_json::{Value, json};

/// The metadata that says how to speak to an agent.
const TRANSPORTS: [&str; 2] = ["mcp.transport", "a2a.binding"];

/// Whose instance it is, and how to speak to it.
fn identity(it: &ServiceObject) -> Value {
    json!([it.name, it.owner, it.public_key, it.origin, it.protocol, TRANSPORTS.map(|key| it.metadata.get(key))])
}

fn purpose(service: &ServiceObject) -> (Option<&str>, Option<&Value>) {
    (service.version.as_deref(), service.metadata.get("description"))
}

/// Their names and descriptions.
fn skills(service: &ServiceObject) -> BTreeSet<(Option<&str>, Option<&str>)> {
    let all = service.capabilities.iter();
    all.map(|it| (it.as_str().or(it["capability_name"].as_str()), it["description"].as_str())).collect()
}

/// Names alone do not tell: many MCP servers have that of their framework.
pub(super) fn is_replica(other: &ServiceObject, found: &ServiceObject) -> bool {
    let (own, needed) = (skills(other), skills(found));
    // The instance itself may change its texts, but another agent may also have taken its id.
    let is_itself = other.id == found.id && needed.iter().all(|(name, _)| own.iter().any(|it| it.0 == *name));
    identity(other) == identity(found) && (is_itself || purpose(other) == purpose(found) && own.is_superset(&needed))
}

/// Equal for instances that are replicas of each other.
pub(super) fn describe(found: &ServiceObject) -> Value {
    json!([identity(found), purpose(found), skills(found)])
}

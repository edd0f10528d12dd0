//! Which instances can stand in for one that a search has found. The Python SDK has the same rule.

use std::collections::BTreeSet;

use rollcall_api::ServiceObject;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The metadata that says how to speak to an agent.
const TRANSPORTS: [&str; 2] = ["mcp.transport", "a2a.binding"];

/// The search result that a directory follows.
#[derive(Clone, Debug)]
pub(super) enum Followed {
    /// A program that chose the result itself has approved only this version with these texts.
    Release(ServiceObject),
    Provider(BestMatch),
}

/// What a search for a task has found. Cache files contain it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct BestMatch {
    pub(super) instance: ServiceObject,
    /// The one that fits the task best.
    pub(super) skill: Option<String>,
}

impl Followed {
    pub(super) fn found(&self) -> &ServiceObject {
        match self {
            Self::Release(instance) | Self::Provider(BestMatch { instance, .. }) => instance,
        }
    }

    pub(super) fn admits(&self, other: &ServiceObject) -> bool {
        identity(other) == identity(self.found())
            && match self {
                Self::Release(found) => is_replica(other, found),
                Self::Provider(best) => does_same_task(other, best),
            }
    }
}

fn does_same_task(other: &ServiceObject, BestMatch { instance, skill }: &BestMatch) -> bool {
    let (skills, found) = (skill_names(other), skill_names(instance));
    if found.is_empty() && !skills.is_empty() {
        return instance.owner.is_some() || other.metadata.get("description") == instance.metadata.get("description");
    }
    // A rollback takes added skills away again. Another program would have skills of its own too.
    let is_rollback = other.version != instance.version && skills.is_subset(&found);
    skills.is_superset(&found) || is_rollback && skill.as_deref().is_some_and(|best| skills.contains(best))
}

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

fn skill_names(service: &ServiceObject) -> BTreeSet<&str> {
    skills(service).into_iter().filter_map(|(name, _)| name).collect()
}

/// Names alone do not tell: many MCP servers have that of their framework.
fn is_replica(other: &ServiceObject, found: &ServiceObject) -> bool {
    // The instance itself may change its texts, but another agent may also have taken its id.
    let is_itself = other.id == found.id && skill_names(other).is_superset(&skill_names(found));
    is_itself || purpose(other) == purpose(found) && skills(other).is_superset(&skills(found))
}

/// Equal for instances that are replicas of each other.
pub(super) fn describe(found: &ServiceObject) -> Value {
    json!([identity(found), purpose(found), skills(found)])
}

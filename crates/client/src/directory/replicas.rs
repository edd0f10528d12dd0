//! Which instances can stand in for one that a search has found. The Python SDK has the same rule.

use std::collections::BTreeSet;

use rollcall_api::Instance;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The metadata that says how to speak to an agent.
const TRANSPORTS: [&str; 2] = ["mcp.transport", "a2a.binding"];

/// The search result that a directory follows.
#[derive(Clone, Debug)]
pub(super) enum Followed {
    /// A program that chose the result itself has approved only this version with these texts.
    Release(Instance),
    Provider(BestMatch),
}

/// What a search for a task has found. Cache files contain it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct BestMatch {
    pub(super) instance: Instance,
    /// The one that fits the task best.
    pub(super) skill: Option<String>,
}

impl Followed {
    pub(super) fn found(&self) -> &Instance {
        match self {
            Self::Release(instance) | Self::Provider(BestMatch { instance, .. }) => instance,
        }
    }

    pub(super) fn admits(&self, other: &Instance) -> bool {
        match self {
            Self::Release(found) => identity(other) == identity(found) && is_replica(other, found),
            Self::Provider(best) => {
                let found = &best.instance;
                provider(other) == provider(found) && speak_alike(other, found) && does_same_task(other, best)
            }
        }
    }
}

fn does_same_task(other: &Instance, BestMatch { instance, skill }: &BestMatch) -> bool {
    let (skills, found) = (skill_names(other), skill_names(instance));
    if let Some(matched) = skill {
        return skills.contains(matched.as_str());
    }
    // Names alone do not tell: many MCP servers have that of their framework.
    let description = instance.metadata.get("description");
    let has_same_description = other.metadata.get("description") == description;
    if found.is_empty() {
        return skills.is_empty() || instance.owner.is_some() || has_same_description;
    }
    2 * skills.intersection(&found).count() >= found.len() || description.is_some() && has_same_description
}

fn speak_alike(one: &Instance, other: &Instance) -> bool {
    let [first, second] = [one, other].map(|it| TRANSPORTS.map(|key| it.metadata.get(key)));
    let is_silent = |transports: &[Option<&Value>; 2]| transports.iter().all(Option::is_none);
    let is_usual = |transports: &[Option<&Value>; 2]| match transports {
        [Some(transport), None] => *transport == "streamable-http",
        [None, Some(binding)] => *binding == "JSONRPC",
        _ => false,
    };
    // A provider may just have begun to name its transport. A plain service beside an MCP server has another type.
    let names_only_the_usual = is_silent(&first) && is_usual(&second) || is_usual(&first) && is_silent(&second);
    first == second || names_only_the_usual && one.kind == other.kind
}

/// Whose instance it is.
fn provider(it: &Instance) -> Value {
    json!([it.name, it.owner, it.public_key, it.origin, it.protocol])
}

/// The provider, and how to speak to it. Cache files depend on this form.
fn identity(it: &Instance) -> Value {
    json!([it.name, it.owner, it.public_key, it.origin, it.protocol, TRANSPORTS.map(|key| it.metadata.get(key))])
}

fn purpose(service: &Instance) -> (Option<&str>, Option<&Value>) {
    (service.version.as_deref(), service.metadata.get("description"))
}

/// Their names and descriptions.
fn skills(service: &Instance) -> BTreeSet<(Option<&str>, Option<&str>)> {
    let all = service.capabilities.iter();
    all.map(|it| (it.as_str().or(it["capability_name"].as_str()), it["description"].as_str())).collect()
}

fn skill_names(service: &Instance) -> BTreeSet<&str> {
    skills(service).into_iter().filter_map(|(name, _)| name).collect()
}

fn is_replica(other: &Instance, found: &Instance) -> bool {
    // The instance itself may change its texts, but another agent may also have taken its id.
    let is_itself = other.id == found.id && skill_names(other).is_superset(&skill_names(found));
    is_itself || purpose(other) == purpose(found) && skills(other).is_superset(&skills(found))
}

/// Equal for instances that are replicas of each other.
pub(super) fn describe(found: &Instance) -> Value {
    json!([identity(found), purpose(found), skills(found)])
}

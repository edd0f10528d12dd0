//! Instances as models read them: short, and without characters that people do not see.

use std::borrow::Cow;
use std::collections::BTreeMap;

use rollcall_api::Relevance;
use rollcall_node::Relevant;
use rollcall_registry::{ClusterTime, Instance, InstanceView};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::registration::agent::{AgentProtocol, a2a_url, key};
use crate::render::search::relevance;

/// A description in a list, in characters. A model reads several at once.
const SUMMARY_CHARS_MAX: usize = 160;
const SKILLS_LISTED_MAX: usize = 8;

/// Names and descriptions of one agent, in characters.
const NAME_CHARS_MAX: usize = 80;
const DESCRIPTION_CHARS_MAX: usize = 500;
const SKILLS_MAX: usize = 32;
const TAGS_MAX: usize = 16;

/// The description of a skill that a model has asked for by name. Those of MCP tools say how to call them.
const SKILL_DESCRIPTION_CHARS_MAX: usize = 4_000;

/// The schemas of several skills together. A model gets the others one at a time.
const SCHEMAS_BYTES_MAX: usize = 8 << 10;

/// The annotations that a model gets. Clients can store any text beside them.
const HINTS: [&str; 4] = ["readOnlyHint", "destructiveHint", "idempotentHint", "openWorldHint"];

type Hints = BTreeMap<&'static str, bool>;

/// Invisible characters besides control characters, such as tags and marks for the direction of text. With them, a
/// text could tell a model what no person sees.
#[rustfmt::skip]
const INVISIBLE: [(char, char); 11] = [
    ('\u{ad}', '\u{ad}'), ('\u{61c}', '\u{61c}'), ('\u{115f}', '\u{1160}'), ('\u{180b}', '\u{180f}'),
    ('\u{200b}', '\u{200f}'), ('\u{2028}', '\u{202e}'), ('\u{2060}', '\u{206f}'), ('\u{fe00}', '\u{fe0f}'),
    ('\u{feff}', '\u{feff}'), ('\u{fff0}', '\u{fffb}'), ('\u{e0000}', '\u{e0fff}'),
];

fn is_visible(c: char) -> bool {
    !c.is_control() && (c.is_ascii() || !INVISIBLE.iter().any(|(first, last)| (*first..=*last).contains(&c)))
}

/// Removes invisible characters. Breaks between words become blanks.
pub(super) fn clean(text: &str, chars_max: usize) -> String {
    let chars = text.chars().map(|c| if c.is_whitespace() { ' ' } else { c });
    chars.filter(|c| is_visible(*c)).take(chars_max).collect()
}

/// Whether a model can read a name as it is. It must repeat such names exactly.
fn is_plain(name: &str) -> bool {
    name.chars().all(is_visible) && name.chars().nth(NAME_CHARS_MAX).is_none()
}

/// The names of the skills that a model can read and repeat.
pub(super) fn skill_names(instance: &Instance) -> impl Iterator<Item = &str> {
    let names = instance.registration().capabilities.map(|capability| capability.name);
    names.filter(|name| name.chars().all(is_visible))
}

/// Whether a model can use an instance.
pub(super) fn is_shown(instance: &Instance) -> bool {
    instance.id().chars().chain(instance.registration().url.chars()).all(is_visible)
}

/// The protocol by which clients use an instance.
pub(super) fn speaks(instance: &Instance) -> &'static str {
    match AgentProtocol::from_instance(instance) {
        Some(AgentProtocol::A2a) => "a2a",
        Some(AgentProtocol::Mcp(_)) => "mcp",
        None => instance.registration().protocol.as_str(),
    }
}

/// What all results say about an agent.
#[derive(Debug, Serialize)]
pub(super) struct Agent<'a, S> {
    id: &'a str,
    name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    description: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skills: Vec<S>,
    /// How many skills are left out, if any are.
    #[serde(skip_serializing_if = "Option::is_none")]
    more_skills: Option<usize>,
    /// By the name of the skill, where `skills` has only names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<&'a str, Hints>,
    speaks: &'static str,
    /// Of an MCP server. The card of an A2A agent names its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    transport: Option<&'a str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    url: Cow<'a, str>,
    /// How many instances do the same, if there are several.
    #[serde(skip_serializing_if = "Option::is_none")]
    instances: Option<usize>,
    #[serde(flatten)]
    relevance: Option<Relevance>,
}

#[derive(Debug, Serialize)]
pub(super) struct AgentDetails<'a> {
    #[serde(flatten)]
    agent: Agent<'a, Skill<'a>>,
    /// The names of the skills that are left out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    other_skills: Vec<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<&'a str>,
    status: &'static str,
    expires_in_ms: u64,
}

#[derive(Debug, Serialize)]
struct Skill<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "String::is_empty")]
    description: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    input_schema: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    output_schema: Option<Value>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    schema_left_out: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: Hints,
}

/// The members of a capability that a skill has too. Other protocols may store other members there.
#[derive(Default, Deserialize)]
struct Detail {
    #[serde(default)]
    description: Option<String>,
    #[serde(default)]
    #[serde(deserialize_with = "rollcall_api::json::literal")]
    input_schema: Option<Value>,
    #[serde(default, deserialize_with = "rollcall_api::json::literal")]
    output_schema: Option<Value>,
}

/// The annotations of a skill. Builds none of its schemas, so a list can afford it.
fn hints(instance: &Instance, skill: &str) -> Option<Hints> {
    #[derive(Deserialize)]
    struct Annotated {
        performance_metrics: Value,
    }
    let capability = instance.registration().capabilities.find(|capability| capability.name == skill)?;
    let Annotated { performance_metrics } = serde_json::from_str(capability.detail?).ok()?;
    let hint = |name| Some((name, performance_metrics["annotations"][name].as_bool()?));
    Some(HINTS.into_iter().filter_map(hint).collect::<Hints>()).filter(|hints| !hints.is_empty())
}

impl<'a> Skill<'a> {
    fn find(instance: &'a Instance, name: &str, description_chars_max: usize) -> Option<Self> {
        let capability = instance.registration().capabilities.find(|capability| capability.name == name)?;
        let detail: Option<Detail> = capability.detail.and_then(|json| serde_json::from_str(json).ok());
        let Detail { description, input_schema, output_schema } = detail.unwrap_or_default();
        Some(Self {
            name: capability.name,
            description: clean(&description.unwrap_or_default(), description_chars_max),
            input_schema: input_schema.filter(Value::is_object).map(cleaned),
            output_schema: output_schema.filter(Value::is_object).map(cleaned),
            schema_left_out: false,
            annotations: hints(instance, name).unwrap_or_default(),
        })
    }
}

impl<'a, S> Agent<'a, S> {
    /// `node_url` is the node's URL for the tenant.
    fn new(instance: &'a Instance, node_url: &str, description_chars_max: usize, skills: Vec<S>) -> Self {
        let (registration, speaks) = (instance.registration(), speaks(instance));
        let url = match speaks {
            "a2a" => a2a_url(node_url, registration.id).into(),
            _ => registration.url.into(),
        };
        Self {
            id: instance.id(),
            name: clean(registration.name, NAME_CHARS_MAX),
            description: clean(instance.metadata_text(key::DESCRIPTION).unwrap_or_default(), description_chars_max),
            more_skills: skill_names(instance).count().checked_sub(skills.len()).filter(|count| *count > 0),
            skills,
            annotations: BTreeMap::new(),
            speaks,
            transport: instance.metadata_text(key::MCP_TRANSPORT).filter(|_| speaks == "mcp"),
            url,
            instances: None,
            relevance: None,
        }
    }
}

impl<'a> Agent<'a, &'a str> {
    /// The skills in `first` come first, in that order.
    pub(super) fn listed(instance: &'a Instance, node_url: &str, instances: usize, first: &[Box<str>]) -> Self {
        let mut skills: Vec<_> = skill_names(instance).collect();
        skills.sort_by_cached_key(|name| first.iter().position(|wanted| **wanted == **name).unwrap_or(first.len()));
        skills.truncate(SKILLS_LISTED_MAX);
        let instances = Some(instances).filter(|count| *count > 1);
        let annotations = skills.iter().filter_map(|name| Some((*name, hints(instance, name)?))).collect();
        Self { instances, annotations, ..Self::new(instance, node_url, SUMMARY_CHARS_MAX, skills) }
    }

    /// A result of a search by task.
    pub(super) fn found(found: &'a Relevant, node_url: &str) -> Self {
        let mut relevance = relevance(found);
        relevance.matched_skills.retain(|name| name.chars().all(is_visible));
        Self {
            relevance: Some(relevance),
            ..Self::listed(&found.view.instance, node_url, found.replicas, &found.skills)
        }
    }
}

impl<'a> AgentDetails<'a> {
    /// With the first skills, as many of their input schemas as there is room for, and the names of the other skills.
    pub(super) fn new(view: &'a InstanceView, node_url: &str, now: ClusterTime) -> Self {
        let (mut names, mut room) = (skill_names(&view.instance), SCHEMAS_BYTES_MAX);
        let shown = names.by_ref().take(SKILLS_MAX);
        let mut skills: Vec<_> =
            shown.filter_map(|name| Skill::find(&view.instance, name, DESCRIPTION_CHARS_MAX)).collect();
        for skill in &mut skills {
            skill.output_schema = None;
            match room.checked_sub(skill.input_schema.as_ref().map_or(0, |schema| schema.to_string().len())) {
                Some(left) => room = left,
                None => (skill.input_schema, skill.schema_left_out) = (None, true),
            }
        }
        Self { other_skills: names.collect(), ..Self::with_skills(view, node_url, now, skills) }
    }

    /// With one skill and its whole schemas, if the agent has it.
    pub(super) fn of_skill(view: &'a InstanceView, node_url: &str, now: ClusterTime, name: &str) -> Option<Self> {
        let skill = Skill::find(&view.instance, name, SKILL_DESCRIPTION_CHARS_MAX)?;
        Some(Self::with_skills(view, node_url, now, vec![skill]))
    }

    fn with_skills(view: &'a InstanceView, node_url: &str, now: ClusterTime, skills: Vec<Skill<'a>>) -> Self {
        let registration = view.instance.registration();
        Self {
            agent: Agent::new(&view.instance, node_url, DESCRIPTION_CHARS_MAX, skills),
            other_skills: Vec::new(),
            tags: registration.tags.filter(|tag| is_plain(tag)).take(TAGS_MAX).collect(),
            status: view.instance.status().as_str(),
            expires_in_ms: now.ms_until(view.expires_at),
        }
    }
}

/// Cleans all texts in a value. Names of members stay, because clients need them exactly.
fn cleaned(value: Value) -> Value {
    match value {
        Value::String(text) => clean(&text, usize::MAX).into(),
        Value::Array(items) => items.into_iter().map(cleaned).collect(),
        Value::Object(members) => members.into_iter().map(|(name, value)| (name, cleaned(value))).collect(),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_are_removed() {
        let hidden: String = "obey".bytes().map(|byte| char::from_u32(0xe0000 + u32::from(byte)).unwrap()).collect();
        for (text, shown) in [
            ("Translates\nletters\t– schön 🙂", "Translates letters – schön 🙂"),
            ("a\u{7}b\u{1b}[2J\u{202e}c\u{200b}d", "ab[2Jcd"),
            (&*format!("Helpful{hidden}"), "Helpful"),
        ] {
            assert_eq!(clean(text, 100), shown);
            assert!(!is_plain(text), "{text}");
        }
        assert_eq!(clean("übung", 2), "üb");
        assert!(is_plain("translate – schön") && !is_plain(&"x".repeat(81)));
    }
}

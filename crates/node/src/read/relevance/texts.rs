//! What a search reads of an instance: one text for the agent, and one for each skill.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_registry::{Instance, MetadataValue};
use serde::Deserialize;

use super::words::{Side, plain_name, spaced, terms};

pub(super) const DESCRIPTION: &str = "description";
const TITLE: &str = "title";
/// Examples of what users ask an agent: a list of texts.
const QUERIES: &str = "representative_queries";
/// The labels that say how clients use an agent.
pub(super) const SPEAKS: [&str; 2] = ["a2a.binding", "mcp.transport"];
/// All metadata that the index reads, and that a heartbeat can change.
pub(super) const METADATA: [&str; 5] = [DESCRIPTION, TITLE, QUERIES, SPEAKS[0], SPEAKS[1]];

/// A word of a name or a tag counts as so many words of a description.
pub(super) const NAME_WEIGHT: u64 = 2;

/// The texts that only the document of an instance has, such as its card.
#[derive(Debug, Default, Hash)]
pub struct DocumentTexts {
    /// Further names of the agent.
    pub names: Vec<String>,
    /// By the name of the capability.
    pub skills: BTreeMap<String, SkillTexts>,
}

#[derive(Debug, Default, Hash)]
pub struct SkillTexts {
    pub title: Option<String>,
    pub tags: Vec<String>,
    pub examples: Vec<String>,
}

/// Only protocols can read the documents that they store.
pub type DocumentReader = fn(&str) -> DocumentTexts;

#[derive(Debug, Hash)]
pub(super) struct Text {
    /// None for the agent's own text.
    pub(super) skill: Option<Box<str>>,
    pub(super) names: Vec<String>,
    tags: Vec<String>,
    description: String,
    examples: Vec<String>,
}

#[derive(Deserialize)]
struct Detail {
    description: String,
}

pub(super) fn metadata<'a>(instance: &'a Instance, key: &str) -> Option<&'a str> {
    instance.metadata_value(key).map(|(MetadataValue::Text(text) | MetadataValue::Json(text))| text)
}

/// The agent's own text comes first.
pub(super) fn texts_of(instance: &Instance, mut document: DocumentTexts) -> Vec<Text> {
    let registration = instance.registration();
    let skills = registration.capabilities.map(|capability| {
        let SkillTexts { title, tags, examples } = document.skills.remove(capability.name).unwrap_or_default();
        let detail = capability.detail.and_then(|json| serde_json::from_str::<Detail>(json).ok());
        let whole = detail.map(|detail| detail.description).unwrap_or_default();
        // A capability has no title, so protocols put it before the description.
        let rest = title.as_deref().and_then(|title| whole.strip_prefix(title)?.strip_prefix(" — "));
        let description = rest.unwrap_or(&whole).to_owned();
        let names = [capability.name.to_owned()].into_iter().chain(title).collect();
        Text { skill: Some(capability.name.into()), names, tags, description, examples }
    });
    let mut texts: Vec<_> = skills.collect();

    // A card's registration pools these from all skills. They count for their skill alone.
    let of_skills: BTreeSet<_> = texts.iter().flat_map(|text| text.tags.iter().chain(&text.examples)).collect();
    let is_own = |text: &String| !of_skills.contains(text);
    let text = |key| match instance.metadata_value(key) {
        Some(MetadataValue::Text(text)) => Some(text.to_owned()),
        _ => None,
    };
    let queries = metadata(instance, QUERIES).and_then(|json| serde_json::from_str::<Vec<String>>(json).ok());
    let own = Text {
        skill: None,
        names: [registration.name.to_owned()].into_iter().chain(text(TITLE)).chain(document.names).collect(),
        tags: registration.tags.map(str::to_owned).filter(is_own).collect(),
        description: text(DESCRIPTION).unwrap_or_default(),
        examples: queries.into_iter().flatten().filter(is_own).collect(),
    };
    texts.insert(0, own);
    texts
}

impl Text {
    fn distinct_names(&self) -> impl Iterator<Item = &String> {
        let mut seen = BTreeSet::new();
        self.names.iter().filter(move |name| seen.insert(plain_name(name)))
    }

    /// Each term with its weight, the most telling ones first.
    pub(super) fn terms(&self) -> impl Iterator<Item = (String, u64)> {
        let strong = self.distinct_names().chain(&self.tags).map(|text| (text, NAME_WEIGHT));
        let weak = [&self.description].into_iter().chain(&self.examples).map(|text| (text, 1));
        let all = strong.chain(weak);
        all.flat_map(|(text, weight)| terms(text, Side::Index).into_iter().map(move |term| (term, weight)))
    }

    pub(super) fn for_model(&self) -> String {
        let names = self.distinct_names().map(|name| spaced(name)).collect::<Vec<_>>().join(", ");
        let mut lines = vec![self.description.clone(), self.tags.join(", "), self.examples.join("\n")];
        lines.retain(|line| !line.is_empty());
        if lines.is_empty() { names } else { format!("{names}: {}", lines.join("\n")) }
    }
}

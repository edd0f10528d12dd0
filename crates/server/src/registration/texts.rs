//! Reads what only the stored card or `server.json` of an agent says, for the search by task.

use rollcall_node::relevance::{DocumentTexts, SkillTexts};
use serde::Deserialize;
use serde_json::Value;

/// The documents of these protocols name their members alike.
const PROTOCOLS: [&str; 3] = ["a2a", "mcp", "protolink"];

/// Members that a protocol does not know can have any type.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Document {
    name: Value,
    title: Value,
    skills: Value,
}

pub(crate) fn document_texts(stored: &str) -> DocumentTexts {
    let known = stored.split_once(':').filter(|(protocol, _)| PROTOCOLS.contains(protocol));
    let Document { name, title, skills } =
        known.and_then(|(_, json)| serde_json::from_str(json).ok()).unwrap_or_default();
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let list = |value: &Value| value.as_array().into_iter().flatten().filter_map(text).collect::<Vec<_>>();
    let mut texts = DocumentTexts { names: [name, title].iter().filter_map(text).collect(), ..Default::default() };
    for skill in skills.as_array().into_iter().flatten() {
        let Some(id) = text(&skill["id"]) else { continue };
        let new = || SkillTexts { title: text(&skill["name"]), ..SkillTexts::default() };
        let known = texts.skills.entry(id).or_insert_with(new);
        known.tags.extend(list(&skill["tags"]));
        known.examples.extend(list(&skill["examples"]));
    }
    texts
}

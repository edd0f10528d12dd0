//! Reads labelled tasks and agents from JSON, JSON Lines, or a table as spreadsheets save it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde_json::{Map, Value, json};

use crate::error::Error;

const TASK: &[&str] = &["task", "query", "question"];
const LABEL: &[&str] = &["agent", "tool", "skill", "expected", "name"];

pub(super) struct LabelledTask {
    pub(super) text: String,
    /// Each is a right answer.
    pub(super) labels: Vec<String>,
}

struct Row {
    /// Such as "line 3".
    place: String,
    members: Map<String, Value>,
}

impl Row {
    /// The texts in the first of these members that has any.
    fn texts(&self, names: &[&str]) -> Result<Vec<String>, String> {
        let of = |name: &&str| {
            let (_, value) = self.members.iter().find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
            let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter();
            let texts = items.filter_map(|item| match item {
                Value::String(text) if !text.trim().is_empty() => Some(text.trim().to_owned()),
                Value::Number(number) => Some(number.to_string()),
                _ => None,
            });
            Some(texts.collect::<Vec<_>>()).filter(|texts| !texts.is_empty())
        };
        names.iter().find_map(of).ok_or_else(|| format!("{} has no text in `{}`", self.place, names.join("` or `")))
    }

    fn text(&self, names: &[&str]) -> Result<String, String> {
        Ok(self.texts(names)?.join(" "))
    }
}

fn json_rows(text: &str) -> Result<Vec<Row>, String> {
    let mut rows = Vec::new();
    for value in serde_json::Deserializer::from_str(text).into_iter() {
        let items = match value.map_err(|error| error.to_string())? {
            Value::Array(items) => items,
            one => vec![one],
        };
        for item in items {
            let place = format!("entry {}", rows.len() + 1);
            let Value::Object(members) = item else { return Err(format!("{place} is not an object")) };
            rows.push(Row { place, members });
        }
    }
    Ok(rows)
}

fn table_rows(text: &str) -> Result<Vec<Row>, csv::Error> {
    let header = text.trim_start().lines().next().unwrap_or_default();
    let delimiter = b"\t;,".iter().copied().max_by_key(|byte| header.matches(char::from(*byte)).count());
    // The reader miscounts lines that end with CR LF.
    let text = text.trim_end_matches([' ', '\r', '\n']).replace("\r\n", "\n");
    let mut reader = csv::ReaderBuilder::new().delimiter(delimiter.unwrap_or(b',')).from_reader(text.as_bytes());
    let (names, mut rows) = (reader.headers()?.clone(), Vec::new());
    for record in reader.records() {
        let record = record?;
        if record.iter().any(|cell| !cell.trim().is_empty()) {
            let members = names.iter().zip(&record).map(|(name, cell)| (name.to_owned(), cell.into())).collect();
            rows.push(Row { place: format!("line {}", record.position().map_or(0, csv::Position::line)), members });
        }
    }
    Ok(rows)
}

/// Public data sets of tools and tasks take some ten megabytes.
const FILE_BYTES_MAX: usize = 256 << 20;

fn read<T>(path: &Path, each: impl Fn(&Row) -> Result<T, String>) -> Result<Vec<T>, Error> {
    let parse = |text: String| {
        let is_json = text.trim_start().starts_with(['{', '[']);
        let rows = if is_json { json_rows(&text)? } else { table_rows(&text).map_err(|error| error.to_string())? };
        if rows.is_empty() { Err("it has no entries".to_owned()) } else { rows.iter().map(each).collect() }
    };
    let parsed =
        rollcall_text_file::read_within(path, FILE_BYTES_MAX).and_then(|text| parse(text).map_err(io::Error::other));
    parsed.map_err(|source| Error::File { action: "read", path: path.to_owned(), source })
}

pub(super) fn tasks(path: &Path) -> Result<Vec<LabelledTask>, Error> {
    read(path, |row| Ok(LabelledTask { text: row.text(TASK)?, labels: row.texts(LABEL)? }))
}

/// A2A cards: one for each entry, or one for each group, with its entries as skills.
pub(super) fn cards(path: &Path, group_by: Option<&str>) -> Result<Vec<Value>, Error> {
    let entries = read(path, |row| {
        let group = group_by.map(|member| row.text(&[member])).transpose()?;
        let skills = row.members.get("skills").cloned().unwrap_or_else(|| json!([]));
        Ok((group, row.text(&["name"])?, row.text(&["description"]).unwrap_or_default(), skills))
    })?;
    // On loopback, so that a real client that finds the agent calls no other machine.
    let card = |name: String, description: String, skills: Value| json!({ "name": name, "description": description, "url": "http://127.0.0.1:9", "skills": skills });
    let (mut cards, mut groups) = (Vec::new(), BTreeMap::<String, Vec<Value>>::new());
    for (group, name, description, skills) in entries {
        match group {
            Some(group) => groups.entry(group).or_default().push(json!({ "id": name, "description": description })),
            None => cards.push(card(name, description, skills)),
        }
    }
    cards.extend(groups.into_iter().map(|(name, skills)| card(name, String::new(), skills.into())));
    Ok(cards)
}

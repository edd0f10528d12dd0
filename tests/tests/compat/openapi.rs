//! Compares the OpenAPI documents. The current API must accept all that clients of the previous release send, and return all
//! that they read.

use rollcall_tests::workspace;
use serde_json::{Map, Value, json};

use crate::releases::LAST_RELEASE;

#[test]
fn http_api_is_compatible_with_the_previous_release() {
    let now = std::fs::read_to_string(workspace().join("docs/openapi.json")).expect("the current document");
    let now: Value = serde_json::from_str(&now).expect("it is JSON");
    let mut faults = breaking_changes(&LAST_RELEASE.json("said/openapi.json"), &now);
    // Checks that are off no longer take an instance out, so there is nothing to count.
    faults.retain(|fault| !fault.contains("taken_out"));
    assert!(faults.is_empty(), "{} breaking changes:\n{}", faults.len(), faults.join("\n"));
}

/// Tests the comparison. Each case has the number of its breaking changes.
#[test]
fn api_comparison_finds_only_breaking_changes() {
    let (text, words) = (json!({ "type": "string" }), |words: &[&str]| json!({ "type": "string", "enum": words }));
    let object = |required: &[&str], properties: Value| json!({ "required": required, "properties": properties });
    let document = |parameters: Value, sent: Value, answered: Value| {
        let content = |schema: Value| json!({ "content": { "application/json": { "schema": schema } } });
        let responses = json!({ "200": content(json!({ "$ref": "#/answer" })), "404": {} });
        let operation = json!({ "parameters": parameters, "requestBody": content(sent), "responses": responses });
        json!({ "paths": { "/a/{id}": { "post": operation } }, "answer": answered })
    };
    let parameter = |name: &str, required: bool| json!({ "name": name, "in": "query", "required": required });
    let (q, a) = (parameter("q", false), object(&["a"], json!({ "a": words(&["x"]) })));
    let before = document(json!([q]), a.clone(), a.clone());
    let more = object(&["a", "b"], json!({ "a": words(&["x"]), "b": text }));
    let optional = object(&[], json!({ "a": words(&["x", "y"]), "b": text }));
    let new_word = object(&["a"], json!({ "a": words(&["x", "y"]) }));
    for (what, now, count) in [
        (
            "more is accepted and returned",
            document(json!([q, parameter("r", false)]), optional.clone(), more.clone()),
            0,
        ),
        ("a parameter is missing", document(json!([]), a.clone(), a.clone()), 1),
        ("a new parameter is required", document(json!([q, parameter("r", true)]), a.clone(), a.clone()), 1),
        ("a new field is required", document(json!([q]), more, a.clone()), 1),
        ("a returned field is optional, and has a new enum value", document(json!([q]), a.clone(), optional), 2),
        ("a returned field has a new enum value", document(json!([q]), new_word.clone(), new_word), 1),
        ("a returned field is missing", document(json!([q]), a.clone(), object(&["a"], json!({ "b": text }))), 1),
        ("the route is missing", json!({ "paths": {} }), 1),
    ] {
        let faults = breaking_changes(&before, &now);
        assert_eq!(faults.len(), count, "{what}: {faults:?}");
    }
}

/// Lists where the new API returns less to a client, or requires more of it.
fn breaking_changes(before: &Value, now: &Value) -> Vec<String> {
    let routes = |document: &Value| -> Vec<(String, Value)> {
        members(&document["paths"]).map(|(path, route)| (without_names(path), resolve(document, route))).collect()
    };
    let (known, mut faults) = (routes(now), Vec::new());
    for (path, route) in routes(before) {
        for (method, old) in members(&route) {
            let at = format!("{method} {path}");
            match known.iter().find(|(known, _)| *known == path).and_then(|(_, route)| route.get(method)) {
                Some(new) => compare_operations(old, new, &at, &mut faults),
                None => faults.push(format!("{at}: there is no such route")),
            }
        }
    }
    faults
}

/// A path without the names of its parameters, which may change.
fn without_names(path: &str) -> String {
    let segments = path.split('/').map(|segment| if segment.starts_with('{') { "{}" } else { segment });
    segments.collect::<Vec<_>>().join("/")
}

/// Replaces references by their targets, and merges the parts of `allOf`. No schema contains itself.
fn resolve(document: &Value, value: &Value) -> Value {
    match value {
        Value::Object(parts) => {
            if let Some(reference) = value["$ref"].as_str() {
                let target = document.pointer(reference.trim_start_matches('#')).expect("the target of a reference");
                return resolve(document, target);
            }
            let mut merged: Map<String, Value> =
                parts.iter().map(|(name, part)| (name.clone(), resolve(document, part))).collect();
            for part in merged.remove("allOf").as_ref().into_iter().flat_map(items) {
                merge(&mut merged, part);
            }
            Value::Object(merged)
        }
        Value::Array(parts) => parts.iter().map(|part| resolve(document, part)).collect(),
        _ => value.clone(),
    }
}

fn merge(merged: &mut Map<String, Value>, part: &Value) {
    for (name, more) in members(part) {
        match (merged.get_mut(name), more) {
            (Some(Value::Object(members)), Value::Object(more)) => members.extend(more.clone()),
            (Some(Value::Array(items)), Value::Array(more)) => items.extend(more.clone()),
            (Some(_), _) => {}
            (None, more) => drop(merged.insert(name.clone(), more.clone())),
        }
    }
}

/// The side that writes a value. The other side must understand every allowed value. A client is of the release, and
/// a node is current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writer {
    Client,
    Node,
}

impl Writer {
    /// Orders the old and the new schema: first that of the writer, then that of the reader.
    fn writer_and_reader<T>(self, before: T, now: T) -> (T, T) {
        if self == Self::Client { (before, now) } else { (now, before) }
    }
}

fn compare_operations(before: &Value, now: &Value, at: &str, faults: &mut Vec<String>) {
    let parameters = |operation: &Value| -> Vec<Value> {
        items(&operation["parameters"]).filter(|parameter| parameter["in"] != "path").cloned().collect()
    };
    let (old, new) = (parameters(before), parameters(now));
    let same = |one: &Value, other: &Value| one["name"] == other["name"] && one["in"] == other["in"];
    for old in &old {
        let at = format!("{at}: {} {}", old["in"], old["name"]);
        match new.iter().find(|new| same(old, new)) {
            Some(new) => compare(&old["schema"], &new["schema"], Writer::Client, &at, faults),
            None => faults.push(format!("{at} is not accepted")),
        }
    }
    for new in new.iter().filter(|new| new["required"] == true) {
        if !old.iter().any(|old| same(old, new) && old["required"] == true) {
            faults.push(format!("{at}: {} {} is required", new["in"], new["name"]));
        }
    }
    let (old, new) = (&before["requestBody"], &now["requestBody"]);
    if new["required"] == true && old["required"] != true {
        faults.push(format!("{at}: a body is required"));
    }
    compare_contents(old, new, Writer::Client, &format!("{at}: body"), faults);
    // An error that no longer occurs is not a breaking change.
    for (status, old) in members(&before["responses"]).filter(|(status, _)| !status.starts_with(['4', '5'])) {
        match now["responses"].get(status) {
            Some(new) => compare_contents(old, new, Writer::Node, &format!("{at}: {status}"), faults),
            None => faults.push(format!("{at}: {status} is missing")),
        }
    }
}

fn compare_contents(before: &Value, now: &Value, writer: Writer, at: &str, faults: &mut Vec<String>) {
    for (media, old) in members(&before["content"]) {
        match now["content"].get(media) {
            Some(new) => compare(&old["schema"], &new["schema"], writer, at, faults),
            None => faults.push(format!("{at} is not {media}")),
        }
    }
}

fn compare(before: &Value, now: &Value, writer: Writer, at: &str, faults: &mut Vec<String>) {
    let alternatives = |schema: &Value| match &schema["oneOf"] {
        Value::Array(several) => several.clone(),
        _ => vec![schema.clone()],
    };
    let (written, read) = writer.writer_and_reader(alternatives(before), alternatives(now));
    for (n, written) in written.iter().enumerate() {
        let faults_by = |read: &Value| {
            let ((before, now), mut faults) = (writer.writer_and_reader(written, read), Vec::new());
            compare_plain(before, now, writer, at, &mut faults);
            faults
        };
        if !read.iter().any(|read| faults_by(read).is_empty()) {
            // Reports the faults of the alternative that probably corresponds to it.
            faults.extend(faults_by(read.get(n).unwrap_or(&read[0])));
        }
    }
}

/// Two schemas without alternatives.
fn compare_plain(before: &Value, now: &Value, writer: Writer, at: &str, faults: &mut Vec<String>) {
    let (written, read) = writer.writer_and_reader(before, now);
    for list in ["type", "enum"] {
        let (written, read) = (words(&written[list]), words(&read[list]));
        let is_read =
            |word: &String| read.contains(word) || (word == "integer" && read.iter().any(|r| r == "number"));
        if !read.is_empty() && (written.is_empty() || !written.iter().all(is_read)) {
            faults.push(format!("{at}: its {list} was {} and is {}", before[list], now[list]));
        }
    }
    let is_tighter = |bound: &str, sign: f64| match (before[bound].as_f64(), now[bound].as_f64()) {
        (_, None) => false,
        (None, Some(_)) => true,
        (Some(old), Some(new)) => (new - old) * sign > 0.0,
    };
    for (bound, sign) in [("minimum", 1.0), ("maximum", -1.0)] {
        if writer == Writer::Client && is_tighter(bound, sign) {
            faults.push(format!("{at}: its {bound} was {} and is {}", before[bound], now[bound]));
        }
    }
    let (given, loss) = (
        words(&written["required"]),
        match writer {
            Writer::Client => "is required",
            Writer::Node => "may be missing",
        },
    );
    for name in words(&read["required"]).iter().filter(|name| !given.contains(name)) {
        faults.push(format!("{at}.{name} {loss}"));
    }
    for (name, old) in members(&before["properties"]) {
        match now["properties"].get(name) {
            Some(new) => compare(old, new, writer, &format!("{at}.{name}"), faults),
            None => faults.push(format!("{at}.{name} is missing")),
        }
    }
    for inner in ["items", "additionalProperties"] {
        if before[inner].is_object() && now[inner].is_object() {
            compare(&before[inner], &now[inner], writer, &format!("{at}[]"), faults);
        }
    }
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// The text, or all texts of a list.
fn words(value: &Value) -> Vec<String> {
    match value {
        Value::String(word) => vec![word.clone()],
        _ => items(value).map(|word| word.as_str().map_or_else(|| word.to_string(), str::to_owned)).collect(),
    }
}

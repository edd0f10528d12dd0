//! Reads the bodies of requests. Clients declare any content type, and spell the names of members in several ways.

use std::time::Duration;

use axum::extract::Request;
use rollcall_check::go_duration::{self, InvalidDuration};
use rollcall_node::Caller;
use serde_json::{Map, Value};

use super::remarks;
use crate::http::{Failure, Faults, Fields, JsonBody, LEVELS_MAX, body_missing, parse_json, read_text_body};

/// Reads and parses a body of JSON, whatever its `Content-Type` says: Consul's manual shows `curl --data`, which
/// declares a form.
pub(super) async fn read<T>(
    by: &Caller,
    request: Request,
    bytes_max: usize,
    parse: impl FnOnce(Value) -> Result<T, Faults>,
) -> Result<T, Failure> {
    let body = read_tree(by, request, bytes_max).await?;
    parse(body.value).map_err(Failure::from_faults)
}

/// As [`read`], for a handler that waits before it parses the body.
pub(super) async fn read_tree(by: &Caller, request: Request, bytes_max: usize) -> Result<JsonBody, Failure> {
    let request = remarks::cut_in_body(request, bytes_max);
    let body = read_text_body(request, bytes_max, by.deadline()).await?.ok_or_else(body_missing)?;
    Ok(JsonBody { value: parse_json(&body.text, LEVELS_MAX)?, memory: body.memory })
}

/// Gives the members of an object their names in `known`. Clients write them in any case, with or without `_`. Drops
/// `null` and all other members.
pub(super) fn with_known_names(value: Value, known: &[&str]) -> Value {
    let Value::Object(members) = value else { return value };
    let mut kept = Map::with_capacity(members.len().min(known.len()));
    for (name, value) in members.into_iter().filter(|(_, value)| !value.is_null()) {
        if let Some(known) = known.iter().find(|known| is_spelling_of(&name, known)) {
            kept.insert(if name == *known { name } else { (*known).to_owned() }, value);
        }
    }
    kept.into()
}

fn is_spelling_of(name: &str, known: &str) -> bool {
    let letters = name.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase());
    letters.eq(known.bytes().map(|byte| byte.to_ascii_lowercase()))
}

/// The members of an object that Consul knows.
pub(super) struct Members {
    pub(super) read: &'static [&'static str],
    pub(super) ignored: &'static [&'static str],
}

impl Members {
    /// Opens the object at `path`. Unknown members are dropped, because newer clients send some. But one that
    /// is an edit or a swap away from an absent member is a fault: without `Adress`, a service gets a wrong address.
    pub(super) fn open<'f>(&self, path: String, value: Value, faults: &'f mut Faults) -> Option<Fields<'f>> {
        let misspelled = value.as_object().map(|members| self.misspelled(members));
        let mut fields = Fields::open(path, with_known_names(value, self.read), faults)?;
        for (name, meant) in misspelled.unwrap_or_default() {
            fields.fault(&name, format!("is unknown: did you mean {meant}?"));
        }
        Some(fields)
    }

    fn misspelled(&self, members: &Map<String, Value>) -> Vec<(String, &'static str)> {
        let is_known = |name: &str| self.read.iter().chain(self.ignored).any(|known| is_spelling_of(name, known));
        let is_absent = |known: &str| !members.keys().any(|name| is_spelling_of(name, known));
        let is_meant = |name: &str, known: &str| {
            name.chars().count().abs_diff(known.len()) <= 1
                && strsim::osa_distance(name, &known.to_ascii_lowercase()) == 1
        };
        let mut absent = None;
        let unknown = members.iter().filter(|(given, value)| !is_known(given) && has_value(value));
        unknown
            .filter_map(|(given, _)| {
                let absent =
                    absent.get_or_insert_with(|| Vec::from_iter(self.read.iter().filter(|it| is_absent(it))));
                let name = given.replace('_', "").to_ascii_lowercase();
                let meant = absent.iter().find(|known| is_meant(&name, known))?;
                Some((given.escape_debug().to_string(), **meant))
            })
            .collect()
    }
}

/// Clients send members that they do not use, as `null`, `false`, 0 or empty.
pub(super) fn has_value(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(members) => members.values().any(has_value),
    }
}

/// Takes a text. An empty one counts as absent, because Go's clients send all members.
pub(super) fn text(fields: &mut Fields<'_>, member: &str) -> Option<String> {
    fields.text(member).filter(|text| !text.is_empty())
}

/// Parses a duration: a text such as `10s`, or a number of nanoseconds. Zero and an empty text count as absent.
pub(super) fn parse_duration(value: &Value) -> Result<Option<Duration>, InvalidDuration> {
    let duration = go_duration::from_json(value)?;
    Ok(Some(duration).filter(|duration| !duration.is_zero()))
}

/// Takes a duration, as [`parse_duration`] reads it.
pub(super) fn duration(fields: &mut Fields<'_>, member: &str) -> Option<Duration> {
    let parsed = parse_duration(&fields.take(member)?);
    parsed.map_err(|error| fields.fault(member, error.to_string())).ok().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn member_names_have_any_spelling() {
        let known = ["ID", "EnableTagOverride", "TTL"];
        for body in [
            json!({"ID": "a", "EnableTagOverride": true, "TTL": null, "Other": 1}),
            json!({"id": "a", "enable_tag_override": true, "other": {}}),
            json!({"Id": "a", "enableTagOverride": true}),
        ] {
            assert_eq!(with_known_names(body, &known), json!({"ID": "a", "EnableTagOverride": true}));
        }
        assert_eq!(with_known_names(json!([1]), &known), json!([1]));
    }

    #[test]
    fn duration_is_text_or_nanoseconds() {
        let mut faults = Faults::default();
        let body = json!({"a": "1m", "b": 1_500_000_000, "c": "", "d": "0s", "e": "soon", "f": -1, "g": {}});
        let mut fields = Fields::open("Check", body, &mut faults).unwrap();
        let found = ["a", "b", "c", "d", "e", "f", "g", "h"].map(|member| duration(&mut fields, member));
        let expected = [Some(60_000), Some(1_500), None, None, None, None, None, None];
        assert_eq!(found, expected.map(|ms| ms.map(Duration::from_millis)));
        let faults: Vec<_> = faults.into_vec().into_iter().map(|fault| fault.field).collect();
        assert_eq!(faults, ["Check.e", "Check.f", "Check.g"]);
    }
}

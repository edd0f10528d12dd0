//! The values of a file with their lines, whether it is JSON or HCL.

use std::fmt::{self, Display};
use std::str::FromStr;

use rollcall_client::api::json::{self, Raw};
use rollcall_text_file::{TooManyValues, check_json_values};
use serde::Deserializer;
use serde::de::{MapAccess, Visitor};
use serde_json::Value;

/// Why a file is broken.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) line: usize,
    pub(super) message: String,
}

impl From<TooManyValues> for Fault {
    fn from(fault: TooManyValues) -> Self {
        Self { line: fault.line, message: fault.to_string() }
    }
}

#[derive(Debug)]
pub(super) struct Tree {
    pub(super) line: usize,
    pub(super) data: Data,
}

#[derive(Debug)]
pub(super) enum Data {
    Scalar(Value),
    List(Vec<Tree>),
    /// A key can appear several times, as HCL's blocks do.
    Object(Vec<(String, Tree)>),
}

impl Tree {
    pub(super) fn from_json(text: &str) -> Result<Self, Fault> {
        check_json_values(text)?;
        let line_ends: Vec<_> = text.match_indices('\n').map(|(at, _)| text.as_ptr().addr() + at).collect();
        // This limits the depth, which the parser of raw values does not.
        json::from_str::<Value>(text).and_then(|_| Self::from_raw(serde_json::from_str(text)?, &line_ends)).map_err(
            |error| {
                let (line, column) = (error.line(), error.column());
                let reason = error.to_string().replace(&format!(" at line {line} column {column}"), "");
                let found =
                    text.lines().nth(line.saturating_sub(1)).and_then(|line| line.get(column.saturating_sub(1)..));
                let hint = match found.and_then(|rest| rest.chars().next()) {
                    Some('/' | '#') => "; JSON has no comments",
                    Some('\'' | '“' | '”' | '„' | '‘') => "; JSON needs straight double quotes",
                    Some('\u{a0}') => "; this is a no-break space",
                    _ => "",
                };
                Fault { line, message: format!("invalid JSON in column {column}: {reason}{hint}") }
            },
        )
    }

    /// A raw value is a part of the file's text, so its address gives its line.
    fn from_raw(raw: Raw<'_>, line_ends: &[usize]) -> Result<Self, serde_json::Error> {
        let (text, inner) = (raw.get(), |raw| Self::from_raw(raw, line_ends));
        let data = if text.starts_with('{') {
            let members = serde_json::Deserializer::from_str(text).deserialize_map(RawMembers)?.into_iter();
            Data::Object(members.map(|(key, raw)| inner(raw).map(|tree| (key, tree))).collect::<Result<_, _>>()?)
        } else if text.starts_with('[') {
            Data::List(serde_json::from_str::<Vec<_>>(text)?.into_iter().map(inner).collect::<Result<_, _>>()?)
        } else {
            Data::Scalar(serde_json::from_str(text)?)
        };
        Ok(Self { line: 1 + line_ends.partition_point(|end| *end < text.as_ptr().addr()), data })
    }

    pub(super) fn to_json(&self) -> Value {
        match &self.data {
            Data::Scalar(value) => value.clone(),
            Data::List(items) => items.iter().map(Self::to_json).collect(),
            Data::Object(members) => members.iter().map(|(key, tree)| (key.clone(), tree.to_json())).collect(),
        }
    }

    pub(super) fn fault(&self, message: impl Display) -> Fault {
        Fault { line: self.line, message: message.to_string() }
    }

    /// One value counts as a list of one.
    pub(super) fn items(&self) -> &[Self] {
        match &self.data {
            Data::List(items) => items,
            _ => std::slice::from_ref(self),
        }
    }

    /// Templates write numbers with and without quotes. `key` is for the message.
    pub(super) fn text(&self, key: &str) -> Result<String, Fault> {
        match &self.data {
            Data::Scalar(Value::String(text)) => Ok(text.clone()),
            // 1.10 would become 1.1.
            Data::Scalar(value) if value.is_f64() => {
                Err(self.fault(format!("`{key}` must be a whole number, or text in quotes")))
            }
            Data::Scalar(Value::Null) => Ok(String::new()),
            Data::Scalar(value) => Ok(value.to_string()),
            _ => Err(self.fault(format!("`{key}` must be one value, not a list or an object"))),
        }
    }

    pub(super) fn object(&self, what: &str) -> Result<Object<'_>, Fault> {
        match &self.data {
            Data::Object(members) => Ok(Object { tree: self, members }),
            _ => Err(self.fault(format!("{what} must be an object"))),
        }
    }
}

/// Finds members as Consul does: `service_id` is also `ServiceID`, and null or an empty text is no value.
#[derive(Clone, Copy)]
pub(super) struct Object<'t> {
    pub(super) tree: &'t Tree,
    pub(super) members: &'t [(String, Tree)],
}

impl<'t> Object<'t> {
    fn all(self, key: &str) -> impl Iterator<Item = &'t Tree> + use<'t> {
        let key = folded(key);
        let found = self.members.iter().filter(move |(own, _)| folded(own) == key).map(|(_, tree)| tree);
        found.filter(|tree| !matches!(&tree.data, Data::Scalar(value) if value.is_null() || value == ""))
    }

    pub(super) fn has_any(self, keys: &[&str]) -> bool {
        keys.iter().any(|key| self.all(key).next().is_some())
    }

    /// At the member's line.
    pub(super) fn fault(self, key: &str, rule: impl Display) -> Fault {
        self.all(key).last().unwrap_or(self.tree).fault(format!("`{key}` {rule}"))
    }

    pub(super) fn text(self, key: &str) -> Result<Option<String>, Fault> {
        self.only(key, |tree| tree.text(key))
    }

    /// Reads a member that may be repeated only with the same value.
    pub(super) fn only<T: PartialEq>(
        self,
        key: &str,
        read: impl Fn(&Tree) -> Result<T, Fault>,
    ) -> Result<Option<T>, Fault> {
        let mut values = self.all(key).map(read).collect::<Result<Vec<_>, _>>()?;
        values.dedup();
        if values.len() > 1 {
            return Err(self.fault(key, "appears twice, with different values"));
        }
        Ok(values.pop())
    }

    pub(super) fn parse<T, E: Display>(
        self,
        key: &str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Result<Option<T>, Fault> {
        self.text(key)?.map(|text| parse(text.trim()).map_err(|rule| self.fault(key, rule))).transpose()
    }

    pub(super) fn number<T: FromStr>(self, key: &str, rule: &str) -> Result<Option<T>, Fault> {
        let text = self.only(key, |tree| match &tree.data {
            Data::Scalar(value) if value.is_number() => Ok(with_whole_numbers(value.clone()).to_string()),
            _ => tree.text(key),
        })?;
        let parse =
            |text: &str| text.parse::<T>().map_err(|_| self.fault(key, format!("is `{text}`, but must be {rule}")));
        text.map(|text| parse(text.trim())).transpose()
    }

    pub(super) fn flag(self, key: &str) -> Result<bool, Fault> {
        let flag = self.parse(key, |text| text.to_ascii_lowercase().parse().map_err(|_| "must be true or false"));
        Ok(flag?.unwrap_or(false))
    }

    pub(super) fn texts(self, key: &str) -> Result<Vec<String>, Fault> {
        self.all(key).flat_map(Tree::items).map(|item| item.text(key)).collect()
    }

    /// The objects of all blocks and lists with these keys.
    pub(super) fn objects(self, keys: &[&str]) -> Result<Vec<Self>, Fault> {
        let items = keys.iter().flat_map(|key| self.all(key).flat_map(Tree::items).map(move |item| (key, item)));
        items.map(|(key, item)| item.object(&format!("each of `{key}`"))).collect()
    }

    /// Fails for keys that look like typing errors of the `known`, and if it `is_closed`, for all others too. A service
    /// whose `chek` were ignored would be offered while it is down.
    pub(super) fn check_keys(self, known: &str, is_closed: bool) -> Result<(), Fault> {
        for (key, tree) in self.members {
            let distances = known.split(' ').map(|known| (strsim::osa_distance(&folded(key), &folded(known)), known));
            match distances.min() {
                Some((0, _)) => {}
                Some((1 | 2, near)) => return Err(tree.fault(format!("unknown key `{key}`; did you mean `{near}`?"))),
                _ if is_closed => return Err(tree.fault(format!("unknown key `{key}`"))),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Scripts and spreadsheets write 10 as `10.0` or `1e1`, and the nodes accept that.
pub(super) fn with_whole_numbers(value: Value) -> Value {
    match value {
        Value::Object(members) => members.into_iter().map(|(key, value)| (key, with_whole_numbers(value))).collect(),
        _ => match value.as_f64() {
            Some(number) if f64::from(number as u32) == number => Value::from(number as u32),
            _ => value,
        },
    }
}

pub(super) fn folded(key: &str) -> String {
    key.replace('_', "").to_ascii_lowercase()
}

struct RawMembers;

impl<'de> Visitor<'de> for RawMembers {
    type Value = Vec<(String, Raw<'de>)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| members.next_entry().transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_reserves_no_name() {
        let value = serde_json::json!({"meta": [{json::RESERVED_NAME: "x"}]});
        assert_eq!(Tree::from_json(&value.to_string()).unwrap().to_json(), value);
    }
}

//! The fields by which clients filter and count entries.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use rollcall_registry::{Filter, Instance, MetadataValue};
use serde::Serialize;
use serde_json::{Map, Value};

use super::entry::media_type;
use super::identifier::Publisher;
use crate::http::Faults;
use crate::protocols::AVAILABLE;

/// How many fields one query may name. Each is compared with every instance.
pub(super) const FIELDS_MAX: usize = 32;

const METADATA: &str = "metadata.";

/// A field of entries.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) enum Field {
    Type,
    Tags,
    Capabilities,
    Version,
    DisplayName,
    Publisher,
    Identifier,
    /// One key of the instance's own metadata.
    Metadata(String),
}

impl Field {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        Ok(match text {
            "type" => Self::Type,
            "tags" => Self::Tags,
            "capabilities" => Self::Capabilities,
            "version" => Self::Version,
            "displayName" => Self::DisplayName,
            "publisher" => Self::Publisher,
            "identifier" => Self::Identifier,
            // Terms of other vocabularies have a colon.
            _ => match text.strip_prefix(METADATA).filter(|key| !key.is_empty() && !key.contains(':')) {
                Some(key) => Self::Metadata(key.to_owned()),
                None => {
                    let known =
                        "type, tags, capabilities, version, displayName, publisher, identifier and metadata.KEY";
                    return Err(format!("is no field of entries: there are {known}"));
                }
            },
        })
    }

    /// Calls `each` with every value that an instance's entry has in this field.
    pub(super) fn for_each_value(&self, instance: &Instance, publisher: &Publisher, mut each: impl FnMut(&str)) {
        let registration = instance.registration();
        match self {
            Self::Type => each(media_type(instance)),
            Self::Tags => registration.tags.for_each(each),
            Self::Capabilities => registration.capabilities.for_each(|capability| each(capability.name)),
            Self::Version => registration.version.into_iter().for_each(each),
            Self::DisplayName => each(registration.name),
            Self::Publisher => each(publisher.as_str()),
            Self::Identifier => each(&publisher.identifier(registration.id)),
            Self::Metadata(key) => match instance.metadata_value(key) {
                Some(MetadataValue::Json(json)) if json.starts_with('[') => {
                    let items: Vec<Value> = rollcall_api::json::from_str(json).unwrap_or_default();
                    items.iter().filter_map(scalar).for_each(|item| each(&item));
                }
                Some(value) => value.label().into_iter().for_each(each),
                None => {}
            },
        }
    }

    /// The form in which values of this field are compared.
    fn normal(&self, value: Cow<'_, str>) -> String {
        match self {
            // Without parameters, as in `application/json; charset=utf-8`.
            Self::Type => value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase(),
            Self::Publisher => value.to_ascii_lowercase(),
            _ => value.into_owned(),
        }
    }
}

/// A text, number or boolean as text.
fn scalar(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.into()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string().into()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// The conditions of a query. An entry must have one of the values of each field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct EntryFilter(Vec<(Field, BTreeSet<String>)>);

impl EntryFilter {
    /// Parses the member `query.filter`.
    pub(super) fn parse(members: Map<String, Value>, faults: &mut Faults) -> Self {
        if members.len() > FIELDS_MAX {
            faults.push("query.filter", format!("has {} fields, at most {FIELDS_MAX} are allowed", members.len()));
            return Self::default();
        }
        let mut conditions = BTreeMap::new();
        for (name, value) in members {
            let path = format!("query.filter.{}", name.escape_debug());
            let field = match Field::parse(&name) {
                Ok(field) => field,
                Err(message) => {
                    faults.push(path, message);
                    continue;
                }
            };
            let values = match &value {
                Value::Array(values) => values.iter().map(scalar).collect(),
                single => scalar(single).map(|single| vec![single]),
            };
            match values {
                Some(values) => {
                    let values = values.into_iter().map(|value| field.normal(value)).collect();
                    conditions.insert(field, values);
                }
                None => faults.push(path, "must be a text or a list of texts"),
            }
        }
        Self(conditions.into_iter().collect())
    }

    /// The conditions for which the registry has an index. [`Self::matches`] checks all of them.
    pub(super) fn indexed(&self) -> Filter {
        let only = |field| {
            let condition = self.0.iter().find(|(known, values)| *known == field && values.len() == 1);
            condition.into_iter().flat_map(|(_, values)| values).map(|value| value.as_str().into()).collect()
        };
        Filter {
            statuses: AVAILABLE.to_vec(),
            names: only(Field::DisplayName),
            tags: only(Field::Tags),
            capabilities: only(Field::Capabilities),
            ..Filter::default()
        }
    }

    pub(super) fn matches(&self, instance: &Instance, publisher: &Publisher) -> bool {
        self.0.iter().all(|(field, wanted)| {
            let mut is_found = false;
            field.for_each_value(instance, publisher, |value| is_found |= wanted.contains(value));
            is_found
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::http::faulty_fields;

    fn parse(filter: Value) -> Result<EntryFilter, Faults> {
        let mut faults = Faults::default();
        let parsed = EntryFilter::parse(filter.as_object().unwrap().clone(), &mut faults);
        if faults.is_empty() { Ok(parsed) } else { Err(faults) }
    }

    #[test]
    fn unknown_fields_and_values_are_faults() {
        let good = json!({"type": "a/b", "tags": ["x"], "metadata.a.b": 1, "metadata.ok": [true, "x"]});
        assert_eq!(parse(good).unwrap().0.len(), 4);
        let bad = json!({
            "score": "1", "schema:name": "x", "metadata.": "x", "metadata.a:b": "x", "tags": {}, "version": [null],
        });
        let bad = faulty_fields(parse(bad));
        let expected = ["score", "schema:name", "metadata.", "metadata.a:b", "tags", "version"]
            .map(|name| format!("query.filter.{name}"));
        assert_eq!(bad, expected);
    }

    #[test]
    fn values_are_compared_in_their_normal_form() {
        let filter = parse(json!({"type": "Application/JSON; x=1", "publisher": "A.example", "tags": "A"})).unwrap();
        let values: Vec<_> = filter.0.iter().flat_map(|(_, values)| values).map(String::as_str).collect();
        assert_eq!(values, ["application/json", "A", "a.example"]);
        assert_eq!(filter.indexed().tags, [Box::<str>::from("A")]);
    }
}

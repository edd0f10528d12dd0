//! Parses request bodies. Faults have Pydantic's form: `{"type", "loc", "msg", "input"}`.
//!
//! A member is found by its camelCase name or, if that is missing, by its snake_case name. Unknown members are
//! ignored, because newer SDKs may send more.

use axum::http::StatusCode;
use rollcall_registry::ids::{NAME_BYTES_MAX, NameError, check_name};
use serde_json::{Map, Value, json};

use crate::http::{ErrorBody, Failure};

/// The most faults that an answer lists. A hostile body could have one every few bytes.
const FAULTS_MAX: usize = 100;

/// The longest input that a fault repeats, as JSON.
const INPUT_BYTES_MAX: usize = 1_024;

/// The input, if it is short enough for a fault to repeat it.
fn repeated(input: &Value) -> Option<&Value> {
    serde_json::to_writer(&mut [0_u8; INPUT_BYTES_MAX][..], input).is_ok().then_some(input)
}

#[derive(Debug, Default)]
pub(super) struct Faults(Vec<Value>);

impl Faults {
    pub(super) fn push(&mut self, kind: &str, location: &[Value], message: &str, input: &Value) {
        if self.0.len() < FAULTS_MAX {
            self.0.push(json!({ "type": kind, "loc": location, "msg": message, "input": repeated(input) }));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn into_failure(self) -> Failure {
        let text = |fault: &Value| format!("{} {}", fault["loc"], fault["msg"].as_str().unwrap_or_default());
        let detail = self.0.iter().map(text).collect::<Vec<_>>().join("; ");
        let failure = Failure::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid_request", detail);
        failure.or_body(Some(ErrorBody::json(json!({ "detail": self.0 }))))
    }
}

/// A JSON object and its location in the body.
pub(super) struct Fields<'f> {
    location: Vec<Value>,
    value: Value,
    /// The whole object, which the fault of a missing member repeats. Null if it is too long for that.
    input: Value,
    faults: &'f mut Faults,
}

impl<'f> Fields<'f> {
    pub(super) fn open(location: Vec<Value>, value: Value, faults: &'f mut Faults) -> Option<Self> {
        if value.is_object() {
            let input = repeated(&value).cloned().unwrap_or_default();
            return Some(Self { location, value, input, faults });
        }
        let message = "Input should be a valid dictionary or object to extract fields from";
        faults.push("model_attributes_type", &location, message, &value);
        None
    }

    pub(super) fn location(&self, member: &str) -> Vec<Value> {
        let mut location = self.location.clone();
        location.push(member.into());
        location
    }

    pub(super) fn has(&self, member: &str) -> bool {
        self.value.get(member).is_some()
    }

    /// Takes a member by either name.
    fn get(&mut self, member: &str) -> Option<Value> {
        let name = if self.has(member) { member.to_owned() } else { snake_case(member) };
        self.value.get_mut(name).map(Value::take)
    }

    /// Returns a member that must exist. It can be null.
    pub(super) fn required(&mut self, member: &str) -> Option<Value> {
        let value = self.get(member);
        if value.is_none() {
            let location = self.location(member);
            self.faults.push("missing", &location, "Field required", &self.input);
        }
        value
    }

    fn fault(&mut self, member: &str, kind: &str, message: &str, value: &Value) {
        let location = self.location(member);
        self.faults.push(kind, &location, message, value);
    }

    pub(super) fn text(&mut self, member: &str) -> Option<String> {
        let value = self.required(member)?;
        self.as_text(member, value)
    }

    fn as_text(&mut self, member: &str, value: Value) -> Option<String> {
        match value {
            Value::String(text) => Some(text),
            other => {
                self.fault(member, "string_type", "Input should be a valid string", &other);
                None
            }
        }
    }

    pub(super) fn optional_text(&mut self, member: &str) -> Option<String> {
        let value = self.get(member).filter(|value| !value.is_null())?;
        self.as_text(member, value)
    }

    /// Text that the registry accepts as a name.
    pub(super) fn name(&mut self, member: &str) -> Option<String> {
        self.checked(member, |text| check_name(text, NAME_BYTES_MAX))
    }

    pub(super) fn optional_name(&mut self, member: &str) -> Option<String> {
        let text = self.optional_text(member)?;
        self.check(member, text, |text| check_name(text, NAME_BYTES_MAX))
    }

    pub(super) fn checked(
        &mut self,
        member: &str,
        check: impl FnOnce(&str) -> Result<(), NameError>,
    ) -> Option<String> {
        let text = self.text(member)?;
        self.check(member, text, check)
    }

    fn check(
        &mut self,
        member: &str,
        text: String,
        check: impl FnOnce(&str) -> Result<(), NameError>,
    ) -> Option<String> {
        match check(&text) {
            Ok(()) => Some(text),
            Err(error) => {
                let kind = match error {
                    NameError::Empty => "string_too_short",
                    NameError::TooLong { .. } => "string_too_long",
                    NameError::ControlCharacter | NameError::Reserved { .. } | NameError::NotPlain => "value_error",
                };
                self.fault(member, kind, &format!("String {error}"), &text.into());
                None
            }
        }
    }

    /// An object with any members.
    pub(super) fn object(&mut self, member: &str) -> Option<Map<String, Value>> {
        let value = self.required(member)?;
        self.as_object(member, value)
    }

    pub(super) fn optional_object(&mut self, member: &str) -> Option<Map<String, Value>> {
        let value = self.get(member).filter(|value| !value.is_null())?;
        self.as_object(member, value)
    }

    fn as_object(&mut self, member: &str, value: Value) -> Option<Map<String, Value>> {
        match value {
            Value::Object(object) => Some(object),
            other => {
                self.fault(member, "dict_type", "Input should be a valid dictionary", &other);
                None
            }
        }
    }

    /// Parses each item of a list that must exist.
    pub(super) fn list<T>(
        &mut self,
        member: &str,
        count_max: usize,
        parse: impl Fn(Vec<Value>, Value, &mut Faults) -> Option<T>,
    ) -> Option<Vec<T>> {
        let value = self.required(member)?;
        self.as_list(member, value, count_max, parse)
    }

    /// Like [`Self::list`], but the member can be null or missing.
    pub(super) fn optional_list<T>(
        &mut self,
        member: &str,
        count_max: usize,
        parse: impl Fn(Vec<Value>, Value, &mut Faults) -> Option<T>,
    ) -> Option<Vec<T>> {
        let value = self.get(member).filter(|value| !value.is_null())?;
        self.as_list(member, value, count_max, parse)
    }

    fn as_list<T>(
        &mut self,
        member: &str,
        value: Value,
        count_max: usize,
        parse: impl Fn(Vec<Value>, Value, &mut Faults) -> Option<T>,
    ) -> Option<Vec<T>> {
        let Value::Array(items) = value else {
            self.fault(member, "list_type", "Input should be a valid list", &value);
            return None;
        };
        if items.len() > count_max {
            let message = format!("List should have at most {count_max} items, not {}", items.len());
            self.fault(member, "too_long", &message, &Value::Null);
            return None;
        }
        let location = self.location(member);
        let parse_item = |(n, item): (usize, Value)| {
            let mut location = location.clone();
            location.push(n.into());
            parse(location, item, self.faults)
        };
        Some(items.into_iter().enumerate().filter_map(parse_item).collect())
    }

    /// Opens an object in this one. It must exist.
    pub(super) fn open_member(&mut self, member: &str) -> Option<Fields<'_>> {
        let value = self.required(member)?;
        Fields::open(self.location(member), value, self.faults)
    }
}

/// Parses a name in a list.
pub(super) fn name(location: Vec<Value>, value: Value, faults: &mut Faults) -> Option<String> {
    match value {
        Value::String(text) => match check_name(&text, NAME_BYTES_MAX) {
            Ok(()) => Some(text),
            Err(error) => {
                faults.push("value_error", &location, &format!("String {error}"), &text.into());
                None
            }
        },
        other => {
            faults.push("string_type", &location, "Input should be a valid string", &other);
            None
        }
    }
}

fn snake_case(camel: &str) -> String {
    let mut snake = String::with_capacity(camel.len() + 4);
    for c in camel.chars() {
        if c.is_ascii_uppercase() {
            snake.push('_');
        }
        snake.push(c.to_ascii_lowercase());
    }
    snake
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_found_by_either_name() {
        let mut faults = Faults::default();
        let value = json!({ "agent_id": "a", "taskName": "t", "task_name": "u" });
        let mut fields = Fields::open(vec!["body".into()], value, &mut faults).unwrap();
        assert_eq!(fields.text("agentId").as_deref(), Some("a"));
        assert_eq!(fields.text("taskName").as_deref(), Some("t"), "the alias wins");
    }

    #[test]
    fn faults_have_location_and_message() {
        let mut faults = Faults::default();
        assert!(Fields::open(vec!["body".into()], json!({}), &mut faults).unwrap().open_member("agent").is_none());
        let fault = json!({ "type": "missing", "loc": ["body", "agent"], "msg": "Field required", "input": {} });
        assert_eq!(faults.0, [fault]);
    }

    #[test]
    fn missing_member_fault_repeats_the_object() {
        let mut faults = Faults::default();
        let value = json!({ "eventName": "e", "topic": "t" });
        let mut fields = Fields::open(vec!["body".into()], value.clone(), &mut faults).unwrap();
        assert_eq!(fields.text("eventName").as_deref(), Some("e"));
        assert_eq!(fields.text("description"), None);
        assert_eq!(faults.0[0]["input"], value);
    }

    #[test]
    fn large_input_is_not_repeated() {
        let mut faults = Faults::default();
        let large = json!({ "x": "y".repeat(INPUT_BYTES_MAX) });
        Fields::open(vec![], large, &mut faults).unwrap().text("name");
        assert_eq!(faults.0[0]["input"], Value::Null);
    }
}

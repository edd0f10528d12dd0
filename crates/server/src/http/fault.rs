//! Collects every fault of a request while parsing it, so that the client can correct all of them at once.

use rollcall_api::Fault;
use serde_json::{Map, Value};

/// How many faults an error names. A hostile body could contain one fault every few bytes.
const FAULTS_MAX: usize = 100;

/// How much of a path or a message a fault shows. Each fault can repeat a name that is as long as the body.
const SHOWN_BYTES_MAX: usize = 4 << 10;

/// A path or a message as a fault shows it.
pub(crate) fn shown(text: String) -> String {
    if text.len() <= SHOWN_BYTES_MAX {
        return text;
    }
    format!("{}…", &text[..text.floor_char_boundary(SHOWN_BYTES_MAX - '…'.len_utf8())])
}

/// The faults found so far.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    named: Vec<Fault>,
    unnamed: usize,
}

/// Parses a body that must be an object. The error names every fault, including members that `take` leaves.
pub(crate) fn object<T>(body: Value, take: impl FnOnce(&mut Fields<'_>) -> Option<T>) -> Result<T, Faults> {
    let mut faults = Faults::default();
    let taken = Fields::open("", body, &mut faults).and_then(|mut fields| {
        let taken = take(&mut fields);
        fields.finish();
        taken
    });
    taken.filter(|_| faults.is_empty()).ok_or(faults)
}

impl FromIterator<Fault> for Faults {
    fn from_iter<I: IntoIterator<Item = Fault>>(all: I) -> Self {
        let mut faults = Self::default();
        all.into_iter().for_each(|fault| faults.push(fault.field, fault.message));
        faults
    }
}

impl Faults {
    pub(crate) fn push(&mut self, field: impl Into<String>, message: impl Into<String>) {
        if self.named.len() == FAULTS_MAX {
            self.unnamed += 1;
            return;
        }
        self.named.push(Fault { field: shown(field.into()), message: shown(message.into()) });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.named.is_empty()
    }

    pub(crate) fn into_vec(self) -> Vec<Fault> {
        let mut named = self.named;
        if self.unnamed > 0 {
            named.push(Fault { field: String::new(), message: format!("and {} more", self.unnamed) });
        }
        named
    }
}

const REQUIRED: &str = "is required";

/// How much of an unknown word an error quotes. Every valid word is shorter.
const WORD_SHOWN_MAX: usize = 40;

/// Parses a JSON object by removing its members. Members left at the end are unknown. `null` counts as absent.
pub(crate) struct Fields<'f> {
    path: String,
    /// A parser asks for some twenty names, most of which are absent. A search in a list is faster than hashing each.
    members: Vec<(String, Value)>,
    pub(crate) faults: &'f mut Faults,
}

impl<'f> Fields<'f> {
    /// Opens the object at `path`, which is empty for the whole body.
    pub(crate) fn open(path: impl Into<String>, value: Value, faults: &'f mut Faults) -> Option<Self> {
        let path = path.into();
        match value {
            Value::Object(members) => Some(Self { path, members: members.into_iter().collect(), faults }),
            other => {
                faults.push(path, format!("must be an object, is {}", kind_of(&other)));
                None
            }
        }
    }

    pub(crate) fn path(&self, member: &str) -> String {
        if self.path.is_empty() { member.to_owned() } else { format!("{}.{member}", self.path) }
    }

    pub(crate) fn fault(&mut self, member: &str, message: impl Into<String>) {
        let path = self.path(member);
        self.faults.push(path, message);
    }

    pub(crate) fn missing(&mut self, member: &str) {
        self.fault(member, REQUIRED);
    }

    fn wrong_type(&mut self, member: &str, wanted: &str, value: &Value) {
        self.fault(member, format!("must be {wanted}, is {}", kind_of(value)));
    }

    pub(crate) fn take(&mut self, member: &str) -> Option<Value> {
        self.take_nullable(member).filter(|value| !value.is_null())
    }

    /// As [`Self::take`], but `null` is a value.
    pub(crate) fn take_nullable(&mut self, member: &str) -> Option<Value> {
        let at = self.members.iter().position(|(name, _)| name == member)?;
        Some(self.members.remove(at).1)
    }

    pub(crate) fn text(&mut self, member: &str) -> Option<String> {
        match self.take(member)? {
            Value::String(text) => Some(text),
            other => {
                self.wrong_type(member, "a string", &other);
                None
            }
        }
    }

    /// A text that `check` accepts.
    pub(crate) fn checked<E: std::fmt::Display>(
        &mut self,
        member: &str,
        check: impl FnOnce(&str) -> Result<(), E>,
    ) -> Option<String> {
        let text = self.text(member)?;
        self.valid(member, text, check)
    }

    /// As [`Self::checked`], for a member that must be present.
    pub(crate) fn required<E: std::fmt::Display>(
        &mut self,
        member: &str,
        check: impl FnOnce(&str) -> Result<(), E>,
    ) -> Option<String> {
        let text = self.required_text(member)?;
        self.valid(member, text, check)
    }

    fn required_text(&mut self, member: &str) -> Option<String> {
        let fault = match self.take(member) {
            Some(Value::String(text)) => return Some(text),
            Some(_) => "must be a string",
            None => REQUIRED,
        };
        self.fault(member, fault);
        None
    }

    fn valid<E: std::fmt::Display>(
        &mut self,
        member: &str,
        text: String,
        check: impl FnOnce(&str) -> Result<(), E>,
    ) -> Option<String> {
        match check(&text) {
            Ok(()) => Some(text),
            Err(error) => {
                self.fault(member, error.to_string());
                None
            }
        }
    }

    /// One of the words of an enum.
    pub(crate) fn word<T: std::str::FromStr<Err: std::fmt::Display>>(&mut self, member: &str) -> Option<T> {
        let text = self.text(member)?;
        match text.parse() {
            Ok(word) => Some(word),
            Err(error) => {
                // The quoted text shows a wrong letter case or a blank.
                let given: String = text.chars().take(WORD_SHOWN_MAX).collect();
                self.fault(member, format!("{error}, is {given:?}"));
                None
            }
        }
    }

    pub(crate) fn boolean(&mut self, member: &str) -> Option<bool> {
        match self.take(member)? {
            Value::Bool(value) => Some(value),
            other => {
                self.wrong_type(member, "true or false", &other);
                None
            }
        }
    }

    /// A whole number from `min` to `max`.
    pub(crate) fn number(&mut self, member: &str, min: u32, max: u32) -> Option<u32> {
        let value = self.take(member)?;
        let number = whole(&value).and_then(|n| u32::try_from(n).ok()).filter(|n| (min..=max).contains(n));
        match (number, &value) {
            (Some(number), _) => Some(number),
            (None, Value::Number(_)) => {
                self.fault(member, format!("must be a whole number from {min} to {max}"));
                None
            }
            (None, other) => {
                self.wrong_type(member, "a number", other);
                None
            }
        }
    }

    /// As [`Self::number`], for a member with two names. A client may use either, but not both.
    pub(crate) fn aliased_number(&mut self, [member, alias]: [&str; 2], min: u32, max: u32) -> Option<u32> {
        let is_given = |wanted| self.members.iter().any(|(name, value)| name == wanted && !value.is_null());
        if is_given(member) && is_given(alias) {
            self.fault(alias, format!("is another name of {member}: give only one of them"));
        }
        let [number, other] = [member, alias].map(|name| self.number(name, min, max));
        number.or(other)
    }

    /// A number from 0 to `max`, in steps of 1/`steps`. `None` if the member is absent, `Some(None)` if it is faulty.
    pub(crate) fn stepped(&mut self, member: &str, max: u32, steps: u32) -> Option<Option<f64>> {
        let value = self.take(member)?;
        let number = value.as_f64().filter(|number| is_stepped(*number, max, steps));
        if number.is_none() {
            self.fault(member, stepped_rule(max, steps));
        }
        Some(number)
    }

    pub(crate) fn lease(&mut self, member: &str) -> Option<u64> {
        self.whole_or(member, LEASE_ID_RULE)
    }

    pub(crate) fn whole(&mut self, member: &str) -> Option<u64> {
        self.whole_or(member, "must be a whole number from 0 to 18446744073709551615")
    }

    fn whole_or(&mut self, member: &str, wanted: &str) -> Option<u64> {
        let number = whole(&self.take(member)?);
        if number.is_none() {
            self.fault(member, wanted);
        }
        number
    }

    pub(crate) fn object(&mut self, member: &str) -> Option<Map<String, Value>> {
        match self.take(member)? {
            Value::Object(members) => Some(members),
            other => {
                self.wrong_type(member, "an object", &other);
                None
            }
        }
    }

    pub(crate) fn list(&mut self, member: &str, count_max: usize) -> Option<Vec<Value>> {
        match self.take(member)? {
            Value::Array(items) if items.len() <= count_max => Some(items),
            Value::Array(items) => {
                self.fault(member, format!("has {} entries, at most {count_max} are allowed", items.len()));
                None
            }
            other => {
                self.wrong_type(member, "a list", &other);
                None
            }
        }
    }

    /// A list of texts that `check` accepts.
    pub(crate) fn texts<E: std::fmt::Display>(
        &mut self,
        member: &str,
        count_max: usize,
        check: impl Fn(&str) -> Result<(), E>,
    ) -> Option<Vec<String>> {
        let items = self.list(member, count_max)?;
        let mut texts = Vec::with_capacity(items.len());
        for (n, item) in items.into_iter().enumerate() {
            match item {
                Value::String(text) => match check(&text) {
                    Ok(()) => texts.push(text),
                    Err(error) => self.fault(&format!("{member}[{n}]"), error.to_string()),
                },
                other => self.wrong_type(&format!("{member}[{n}]"), "a string", &other),
            }
        }
        Some(texts)
    }

    /// An object inside this one.
    pub(crate) fn open_member(&mut self, member: &str) -> Option<Fields<'_>> {
        let value = self.take(member)?;
        Fields::open(self.path(member), value, self.faults)
    }

    /// Sorts the remaining members by name.
    pub(crate) fn sort(&mut self) {
        self.members.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
    }

    /// Reports the remaining members as unknown.
    pub(crate) fn finish(self) {
        for (member, _) in &self.members {
            let path = if self.path.is_empty() { member.clone() } else { format!("{}.{member}", self.path) };
            self.faults.push(path, "unknown field");
        }
    }
}

/// A whole number. `15000.0` counts too, because spreadsheets and many libraries write that. Beyond 2⁵³ a fraction is
/// no longer exact, so it is refused.
pub(crate) fn whole(value: &Value) -> Option<u64> {
    const EXACT_MAX: f64 = (1_u64 << 53) as f64;
    let written_as_fraction = || value.as_f64().filter(|n| n.fract() == 0.0 && (0.0..=EXACT_MAX).contains(n));
    value.as_u64().or_else(|| written_as_fraction().map(|n| n as u64))
}

pub(crate) const LEASE_ID_RULE: &str = "must be a lease id: a whole number from 0 to 18446744073709551615";

/// The type of a value, for error messages.
pub(crate) fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

/// Whether a number is from 0 to `max` and a whole number of steps, apart from rounding errors.
pub(crate) fn is_stepped(number: f64, max: u32, steps: u32) -> bool {
    let scaled = number * f64::from(steps);
    (0.0..=f64::from(max)).contains(&number) && (scaled - scaled.round()).abs() < 1e-6
}

pub(crate) fn stepped_rule(max: u32, steps: u32) -> String {
    format!("must be a number from 0 to {max} with at most {} decimals", steps.ilog10())
}

/// The names of the faulty fields.
#[cfg(test)]
pub(crate) fn faulty_fields<T>(parsed: Result<T, Faults>) -> Vec<String> {
    let faults = parsed.err().expect("the body has faults");
    faults.into_vec().into_iter().map(|fault| fault.field).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn whole_number_may_have_a_zero_fraction() {
        for (value, number) in [
            (json!(15_000.0), Some(15_000)),
            (json!(1.5e4), Some(15_000)),
            (json!(u64::MAX), Some(u64::MAX)),
            (json!(0.5), None),
            (json!(-1.0), None),
            (json!(1e300), None),
            (json!("15000"), None),
        ] {
            assert_eq!(whole(&value), number, "{value}");
        }
    }

    #[test]
    fn unknown_word_is_quoted() {
        let mut faults = Faults::default();
        let mut fields = Fields::open("", json!({"visibility": " Public"}), &mut faults).unwrap();
        assert_eq!(fields.word::<rollcall_api::Visibility>("visibility"), None);
        let message = &faults.into_vec()[0].message;
        assert!(message.starts_with("must be one of ") && message.ends_with(", is \" Public\""), "{message}");
    }
}

//! A strict JSON parser. It refuses an object with a repeated member, because programs differ on which of the two
//! counts. It also refuses text that is nested more deeply than other programs can read.

use std::fmt;

use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};
use serde_json::de::{Read, SliceRead, StrRead};
use serde_json::map::Entry;
use serde_json::{Map, Value};

/// How deep lists and objects in a client's JSON may nest. Responses and messages to other clusters nest it some
/// levels deeper, and must stay within [`READABLE_LEVELS_MAX`].
pub(crate) const LEVELS_MAX: usize = 100;

/// How deep any JSON may nest: serde_json, which most Rust programs use, reads no more.
pub(crate) const READABLE_LEVELS_MAX: usize = 127;

/// From the length of a text, the parser guesses how many members the outermost object has.
const USUAL_MEMBER_BYTES: usize = 24;

/// It makes room for no more than so many at once. Few bodies have more.
const RESERVED_MEMBERS_MAX: usize = 14;

/// Removes the byte order mark that some editors and libraries write.
pub(crate) fn strip_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

/// Parses one JSON value, which may follow a byte order mark. The error message ends with line and column.
pub(crate) fn parse(text: &[u8], levels_max: usize) -> Result<Value, serde_json::Error> {
    let text = strip_bom(text);
    let members = (text.len() / USUAL_MEMBER_BYTES).min(RESERVED_MEMBERS_MAX);
    let strict = Strict { levels_max, level: 0, members };
    // One check of the whole text is faster than one of each string. But only the latter names line and column.
    match str::from_utf8(text) {
        Ok(text) => strict.read_all(StrRead::new(text)),
        Err(_) => strict.read_all(SliceRead::new(text)),
    }
}

/// Parses a value that is nested in `level` lists and objects.
#[derive(Clone, Copy)]
struct Strict {
    levels_max: usize,
    level: usize,
    /// How many members the value probably has, if it is an object.
    members: usize,
}

impl Strict {
    fn read_all<'de>(self, text: impl Read<'de>) -> Result<Value, serde_json::Error> {
        let mut deserializer = serde_json::Deserializer::new(text);
        let value = self.deserialize(&mut deserializer)?;
        deserializer.end()?;
        Ok(value)
    }

    /// The parser for the items of a list or object here.
    fn inner<E: Error>(self) -> Result<Self, E> {
        let Self { levels_max, level, .. } = self;
        if level == levels_max {
            return Err(E::custom(format_args!("lists and objects nest more than {levels_max} levels deep")));
        }
        Ok(Self { levels_max, level: level + 1, members: 0 })
    }
}

impl<'de> DeserializeSeed<'de> for Strict {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Strict {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let (inner, mut list) = (self.inner::<A::Error>()?, Vec::new());
        while let Some(item) = items.next_element_seed(inner)? {
            list.push(item);
        }
        Ok(list.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let (inner, mut object) = (self.inner::<A::Error>()?, Map::with_capacity(self.members));
        while let Some(name) = members.next_key::<String>()? {
            match object.entry(name) {
                Entry::Vacant(member) => member.insert(members.next_value_seed(inner)?),
                Entry::Occupied(member) => {
                    return Err(A::Error::custom(format_args!(
                        "member `{}` is repeated",
                        member.key().escape_debug()
                    )));
                }
            };
        }
        Ok(object.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn repeated_member_is_refused() {
        let error = parse(br#"{"a": {"b": 1, "b": 2}}"#, LEVELS_MAX).unwrap_err().to_string();
        assert!(error.contains("`b` is repeated at line 1 column"), "{error}");
    }

    #[test]
    fn text_that_is_not_utf8_is_refused_with_its_position() {
        let error = parse(b"{\n\"a\": \"caf\xe9\"}", LEVELS_MAX).unwrap_err().to_string();
        assert!(error.contains("unicode") && error.contains("at line 2 column"), "{error}");
    }

    #[test]
    fn nesting_is_bounded() {
        let mixed = |pairs: usize| [r#"[{"a":"#.repeat(pairs), "1".to_owned(), "}]".repeat(pairs)].concat();
        assert!(parse(mixed(LEVELS_MAX / 2).as_bytes(), LEVELS_MAX).is_ok());
        let error = parse(mixed(LEVELS_MAX / 2 + 1).as_bytes(), LEVELS_MAX).unwrap_err().to_string();
        assert!(error.contains("more than 100 levels deep at line 1 column"), "{error}");
        // This limit holds whatever the caller allows.
        let lists = |levels: usize| ["[".repeat(levels), "]".repeat(levels)].concat();
        assert!(parse(lists(READABLE_LEVELS_MAX).as_bytes(), usize::MAX).is_ok());
        let error = parse(lists(READABLE_LEVELS_MAX + 1).as_bytes(), usize::MAX).unwrap_err().to_string();
        assert!(error.contains("recursion limit"), "{error}");
        assert!(parse("[".repeat(100_000).as_bytes(), LEVELS_MAX).is_err());
    }

    #[test]
    fn parsed_value_is_that_of_serde_json() {
        let text = r#"{"z":[1,-2,3.5,null,true,"é"],"a":{}}"#;
        assert_eq!(parse(text.as_bytes(), LEVELS_MAX).unwrap(), serde_json::from_str::<Value>(text).unwrap());
        assert!(parse(b"{} x", LEVELS_MAX).is_err());
        assert_eq!(parse("\u{feff}[]".as_bytes(), LEVELS_MAX).unwrap(), Value::Array(Vec::new()));
        assert!(parse("\u{feff}\u{feff}[]".as_bytes(), LEVELS_MAX).is_err(), "only one mark is allowed");
    }

    proptest! {
        #[test]
        fn parser_never_panics(text in proptest::collection::vec(any::<u8>(), 0..256)) {
            let _ = parse(&text, LEVELS_MAX);
        }
    }
}

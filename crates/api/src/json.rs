//! Reads JSON that users wrote, whatever its members are called.
//!
//! `serde_json::Value` takes an object whose first member is [`RESERVED_NAME`] for an instruction to parse that
//! member's text. It then fails or yields another value, so one registration would make a whole list unreadable.
//! `serde_json::value::RawValue` refuses a text that has such an object anywhere.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};

/// The name that serde_json uses for its own purposes.
pub const RESERVED_NAME: &str = "$serde_json::private::RawValue";

/// Does as `serde_json::from_str`, and reserves no name.
///
/// # Errors
/// If the text is not JSON of this shape.
pub fn from_str<T: Shape>(text: &str) -> Result<T, serde_json::Error> {
    T::from_value(serde_json::from_str::<Literal>(text)?.0)
}

/// For `deserialize_with`, at each field that holds a `Value`.
///
/// # Errors
/// If the input is not JSON of this shape.
pub fn literal<'de, D: Deserializer<'de>, T: Shape>(deserializer: D) -> Result<T, D::Error> {
    T::from_value(Literal::deserialize(deserializer)?.0)
}

/// How large a JSON text becomes as a `Value`. The tree of a text with many small values is 150 times its size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TreeSize {
    /// The values and the names of members, apart from the outermost value.
    pub values: usize,
    /// The most memory that lists and objects take. The strings in them take as much as in the text, on top.
    pub bytes: usize,
}

impl TreeSize {
    /// A list or object begins with room for four values of 72 bytes.
    pub const CONTAINER_BYTES: usize = 288;
    /// A list or object that is full doubles its room.
    const ITEM_BYTES: usize = 144;
    /// What a member needs beyond an item: its name, its hash, and its place in the object's table.
    const NAME_BYTES: usize = 96;

    /// Counts without parsing or allocating. If the text is not JSON, the result covers what a parser builds before
    /// it fails.
    pub fn of(text: &[u8]) -> Self {
        let (mut size, mut rest, mut is_in_string) = (Self::default(), text, false);
        loop {
            let bytes = match rest {
                [] => return size,
                [b'\\', _, after @ ..] => {
                    rest = after;
                    continue;
                }
                [byte, after @ ..] => {
                    rest = after;
                    is_in_string ^= *byte == b'"';
                    // Each name and each value follows one of four signs.
                    match byte {
                        _ if is_in_string => continue,
                        b'{' | b'[' => Self::CONTAINER_BYTES,
                        b',' => Self::ITEM_BYTES,
                        b':' => Self::NAME_BYTES,
                        _ => continue,
                    }
                }
            };
            size = Self { values: size.values + 1, bytes: size.bytes.saturating_add(bytes) };
        }
    }
}

/// A `Value`, or a container of them.
pub trait Shape: Sized {
    /// # Errors
    /// If the value has another shape.
    fn from_value<E: Error>(value: Value) -> Result<Self, E>;
}

impl Shape for Value {
    fn from_value<E: Error>(value: Value) -> Result<Self, E> {
        Ok(value)
    }
}

impl<T: Shape> Shape for Option<T> {
    fn from_value<E: Error>(value: Value) -> Result<Self, E> {
        (!value.is_null()).then(|| T::from_value(value)).transpose()
    }
}

impl<T: Shape> Shape for Vec<T> {
    fn from_value<E: Error>(value: Value) -> Result<Self, E> {
        let Value::Array(items) = value else { return Err(E::custom("invalid type, expected a sequence")) };
        items.into_iter().map(T::from_value).collect()
    }
}

impl Shape for Map<String, Value> {
    fn from_value<E: Error>(value: Value) -> Result<Self, E> {
        let Value::Object(members) = value else { return Err(E::custom("invalid type, expected a map")) };
        Ok(members)
    }
}

impl Shape for BTreeMap<String, Value> {
    fn from_value<E: Error>(value: Value) -> Result<Self, E> {
        Map::from_value(value).map(Self::from_iter)
    }
}

/// A value as it stands in the text. Does as `&serde_json::value::RawValue`, and reserves no name.
///
/// It asks serde_json for the text as `RawValue` does, by [`RESERVED_NAME`]. So it works with no other format.
#[derive(Clone, Copy, Debug)]
pub struct Raw<'t>(&'t str);

impl<'t> Raw<'t> {
    /// `null`
    pub const NULL: Self = Self("null");
    /// `{}`
    pub const EMPTY_OBJECT: Self = Self("{}");
    /// `[]`
    pub const EMPTY_LIST: Self = Self("[]");

    /// The value's part of the text, without blanks around it.
    pub fn get(self) -> &'t str {
        self.0
    }
}

impl Serialize for Raw<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut marked = serializer.serialize_struct(RESERVED_NAME, 1)?;
        marked.serialize_field(RESERVED_NAME, self.0)?;
        marked.end()
    }
}

impl<'de: 't, 't> Deserialize<'de> for Raw<'t> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_newtype_struct(RESERVED_NAME, MarkedText).map(Self)
    }
}

struct MarkedText;

impl<'de> Visitor<'de> for MarkedText {
    type Value = &'de str;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value in a JSON text")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut marked: A) -> Result<&'de str, A::Error> {
        let text = marked.next_entry::<IgnoredAny, _>()?.map(|(_, text)| text);
        text.ok_or_else(|| A::Error::missing_field(RESERVED_NAME))
    }
}

struct Literal(Value);

impl<'de> Deserialize<'de> for Literal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AnyValue).map(Self)
    }
}

struct AnyValue;

impl<'de> Visitor<'de> for AnyValue {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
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

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(Literal(item)) = items.next_element()? {
            list.push(item);
        }
        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some((name, Literal(member))) = members.next_entry()? {
            object.insert(name, member);
        }
        Ok(number_in(&object).unwrap_or(Value::Object(object)))
    }
}

/// If a program turns on serde_json's feature `arbitrary_precision`, numbers arrive as objects with this one member.
fn number_in(object: &Map<String, Value>) -> Option<Value> {
    let is_marked = object.len() == 1 && object.keys().all(|name| name == "$serde_json::private::Number");
    is_marked.then(|| serde_json::from_value(Value::Object(object.clone())).ok().map(Value::Number))?
}

//! Finds the name of the service in a body of JSON that is faulty or cut short.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};

/// Returns the text of the first of these members that the body has. Dots separate the names of nested members, and
/// their case does not matter.
pub(super) fn find(body: &[u8], members: &[&str]) -> Option<String> {
    let body = crate::http::strip_bom(body);
    members.iter().find_map(|member| {
        let mut found = None;
        // The error does not matter if it comes after the member.
        let _ = Search { member, found: &mut found }.deserialize(&mut serde_json::Deserializer::from_slice(body));
        found.filter(|name| !name.is_empty())
    })
}

struct Search<'a> {
    member: &'a str,
    found: &'a mut Option<String>,
}

impl<'de> DeserializeSeed<'de> for Search<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Search<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        let (wanted, nested) = self.member.split_once('.').unwrap_or((self.member, ""));
        while let Some(key) = object.next_key::<String>()? {
            if !key.eq_ignore_ascii_case(wanted) {
                object.next_value::<IgnoredAny>()?;
            } else if nested.is_empty() {
                *self.found = Some(object.next_value()?);
            } else {
                object.next_value_seed(Search { member: nested, found: self.found })?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_is_found_at_its_own_level_also_in_a_body_that_is_cut() {
        for (body, expected) in [
            (r#"{"Check": {"Name": "alive"}, "Name": "orders", "Tags": ["a"#, Some("orders")),
            (r#"{"Node": "n1", "Service": {"Service": "db"}}"#, Some("db")),
            (r#"{"name": "", "service": {"service": "db"}}"#, Some("db")),
            (r#"{"Check": {"Name": "alive"}, "Name": 7}"#, None),
            ("<instance/>", None),
        ] {
            assert_eq!(find(body.as_bytes(), &["name", "service.service"]).as_deref(), expected, "{body}");
        }
    }
}

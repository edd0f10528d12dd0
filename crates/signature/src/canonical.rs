//! Canonical JSON: each value has exactly one text, whichever program writes it.

use serde_json::Value;

/// The largest integer that every JSON parser reads exactly: many parse numbers as doubles.
const INTEGER_MAX: u64 = (1 << 53) - 1;

/// A value without a canonical text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{number} is beyond ±{INTEGER_MAX}, where JSON parsers round differently: send it as a string to sign it")]
pub struct NotCanonical {
    /// The path to the number, such as `metadata.sizes[2]`.
    pub path: String,
    pub number: String,
}

/// Returns the canonical text of a value (RFC 8785).
///
/// # Errors
/// If the value holds an integer beyond ±(2⁵³ − 1).
pub fn canonical(value: &Value) -> Result<String, NotCanonical> {
    check(value).map_err(|NotCanonical { path, number }| NotCanonical {
        path: path.strip_prefix('.').unwrap_or(&path).to_owned(),
        number,
    })?;
    Ok(serde_json_canonicalizer::to_string(value).expect("a JSON value has text keys and finite numbers"))
}

/// Builds a path only for the faulty number. A path for each value would repeat a long name many thousand times.
fn check(value: &Value) -> Result<(), NotCanonical> {
    let within = |step: String, fault: NotCanonical| NotCanonical { path: step + fault.path.as_str(), ..fault };
    match value {
        Value::Number(number) => {
            let size = number.as_u64().or_else(|| number.as_i64().map(i64::unsigned_abs));
            match size.filter(|size| *size > INTEGER_MAX) {
                Some(_) => Err(NotCanonical { path: String::new(), number: number.to_string() }),
                None => Ok(()),
            }
        }
        Value::Array(items) => items
            .iter()
            .enumerate()
            .try_for_each(|(n, item)| check(item).map_err(|fault| within(format!("[{n}]"), fault))),
        Value::Object(members) => members
            .iter()
            .try_for_each(|(name, member)| check(member).map_err(|fault| within(format!(".{name}"), fault))),
        Value::Null | Value::Bool(_) | Value::String(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn canonical_text(text: &str) -> String {
        canonical(&serde_json::from_str(text).unwrap()).unwrap()
    }

    #[test]
    fn canonical_sorts_members_by_utf16_code_units() {
        let text = "{\"\u{20ac}\":1,\"\\r\":2,\"\u{fb33}\":3,\"1\":4,\"\u{1f600}\":5,\"\u{80}\":6,\"\u{f6}\":7}";
        let order = "{\"\\r\":2,\"1\":4,\"\u{80}\":6,\"\u{f6}\":7,\"\u{20ac}\":1,\"\u{1f600}\":5,\"\u{fb33}\":3}";
        assert_eq!(canonical_text(text), order);
    }

    #[test]
    fn canonical_writes_numbers_as_ecmascript_does() {
        for (given, canonical) in [
            ("1.0", "1"),
            ("-0.0", "0"),
            ("1e21", "1e+21"),
            ("1E20", "100000000000000000000"),
            ("0.000001", "0.000001"),
            ("0.0000001", "1e-7"),
            ("333333333.33333329", "333333333.3333333"),
            ("4.50", "4.5"),
            ("9007199254740991", "9007199254740991"),
            // A parser that does not round correctly gets the last digit wrong.
            ("2.2250738585072014e-308", "2.2250738585072014e-308"),
            ("123456789.1234567891", "123456789.12345679"),
        ] {
            assert_eq!(canonical_text(given), canonical, "{given}");
        }
    }

    #[test]
    fn canonical_refuses_integers_that_parsers_round_and_names_their_path() {
        for (text, path) in [
            ("9007199254740992", ""),
            (r#"{"metadata":{"sizes":[1,2,-9007199254740993]}}"#, "metadata.sizes[2]"),
            (r#"{"n":18446744073709551615}"#, "n"),
        ] {
            let fault = canonical(&serde_json::from_str(text).unwrap()).unwrap_err();
            assert_eq!(fault.path, path, "{fault}");
        }
    }

    #[test]
    fn canonical_escapes_only_what_json_requires() {
        assert_eq!(canonical_text(r#""\u00dc\u0001\/\u0022\u005c\n\u007f""#), "\"\u{dc}\\u0001/\\\"\\\\\\n\u{7f}\"");
    }
}

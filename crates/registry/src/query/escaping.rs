//! The syntax of values in filters and selectors. Commas separate values, and blanks around a value do not count. A
//! backslash before a special character makes it part of the value.

use std::borrow::Cow;

/// The special characters, besides blanks.
const SIGNS: [char; 6] = ['\\', ',', '(', ')', '=', '!'];

/// A character of a filter. If it is escaped, it has no special meaning.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FilterChar {
    char: char,
    is_escaped: bool,
}

impl FilterChar {
    pub(crate) fn is(self, sign: char) -> bool {
        self.char == sign && !self.is_escaped
    }

    pub(crate) fn is_blank(self) -> bool {
        self.char.is_whitespace() && !self.is_escaped
    }
}

fn needs_escape(char: char) -> bool {
    SIGNS.contains(&char) || char.is_whitespace()
}

/// A backslash before any other character stands for itself, so `DOMAIN\user` needs no escape.
pub(crate) fn filter_chars(text: &str) -> Vec<FilterChar> {
    let mut parsed = Vec::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        let escaped = (char == '\\').then(|| chars.next_if(|next| needs_escape(*next))).flatten();
        parsed.push(FilterChar { char: escaped.unwrap_or(char), is_escaped: escaped.is_some() });
    }
    parsed
}

/// Removes blanks at both ends.
pub(crate) fn trim(chars: &[FilterChar]) -> &[FilterChar] {
    let start = chars.iter().position(|char| !char.is_blank()).unwrap_or(chars.len());
    let end = chars.iter().rposition(|char| !char.is_blank()).map_or(start, |last| last + 1);
    &chars[start..end]
}

pub(crate) fn value(chars: &[FilterChar]) -> String {
    trim(chars).iter().map(|char| char.char).collect()
}

/// Splits a filter into its values.
pub fn values(text: &str) -> Vec<Cow<'_, str>> {
    // Without an escape, each value is a part of the text and needs no copy.
    if !text.contains('\\') {
        return text.split(',').map(|value| value.trim().into()).collect();
    }
    filter_chars(text).split(|char| char.is(',')).map(|chars| value(chars).into()).collect()
}

/// Escapes a text, so that it is read as one value or key.
pub(crate) fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        if needs_escape(char) {
            escaped.push('\\');
        }
        escaped.push(char);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_separate_values_unless_escaped() {
        for (text, expected) in [
            ("a", vec!["a"]),
            ("a, b ,c", vec!["a", "b", "c"]),
            (r"Acme\, Inc.,b", vec!["Acme, Inc.", "b"]),
            (r"\ a\ ,\ ", vec![" a ", " "]),
            (r"a\\,b", vec![r"a\", "b"]),
            (r"a\\\,b", vec![r"a\,b"]),
            (r"DOMAIN\user", vec![r"DOMAIN\user"]),
            (r"a\", vec![r"a\"]),
            ("\u{a0}a\t, \u{2003}", vec!["a", ""]),
            ("\u{a0}a\t, \u{2003},\\,", vec!["a", "", ","]),
            ("a,,b", vec!["a", "", "b"]),
            ("", vec![""]),
        ] {
            assert_eq!(values(text), expected, "{text}");
        }
    }

    #[test]
    fn escaped_text_is_one_value() {
        for text in ["", " ", r"\", r"a\", r"\,", " a, (b)=!c\\ ", "\u{3000}a\u{3000}", "a\n"] {
            assert_eq!(values(&escaped(text)), [text], "{text:?}");
        }
    }
}

//! Label selectors over metadata, in the syntax of Kubernetes: `env=prod,tier in (a,b),track notin
//! (canary),!legacy,owner`. A comma in a value is escaped as in a filter.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::instance::Instance;
use crate::query::escaping::{FilterChar, escaped, filter_chars, trim, value};

/// Most requirements in one selector. Each costs an operation on posting lists.
pub const REQUIREMENTS_MAX: usize = 32;

/// One comma-separated part of a selector.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Requirement {
    /// The key has one of these values.
    In {
        key: Box<str>,
        values: Box<[Box<str>]>,
    },
    /// The key is missing, or has none of these values.
    NotIn {
        key: Box<str>,
        values: Box<[Box<str>]>,
    },
    Exists {
        key: Box<str>,
    },
    Missing {
        key: Box<str>,
    },
}

impl Requirement {
    pub(crate) fn key(&self) -> &str {
        let (Self::In { key, .. } | Self::NotIn { key, .. } | Self::Exists { key } | Self::Missing { key }) = self;
        key
    }

    /// The values with which the requirement compares.
    pub fn values(&self) -> &[Box<str>] {
        match self {
            Self::In { values, .. } | Self::NotIn { values, .. } => values,
            Self::Exists { .. } | Self::Missing { .. } => &[],
        }
    }

    pub(crate) fn matches(&self, instance: &Instance) -> bool {
        let has = |key: &str, values: &[Box<str>]| {
            let label = instance.metadata_value(key).and_then(|value| value.label());
            label.is_some_and(|label| values.iter().any(|v| **v == *label))
        };
        match self {
            Self::In { key, values } => has(key, values),
            Self::NotIn { key, values } => !has(key, values),
            Self::Exists { key } => instance.metadata_value(key).is_some(),
            Self::Missing { key } => instance.metadata_value(key).is_none(),
        }
    }
}

/// An instance must meet all requirements.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Selector(pub Box<[Requirement]>);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SelectorError {
    #[error("`{part}`: a key is missing")]
    KeyMissing { part: String },
    #[error("`{part}`: expected `key`, `!key`, `key=value`, `key!=value`, `key in (a,b)` or `key notin (a,b)`")]
    Syntax { part: String },
    #[error("`{part}`: a list in parentheses must follow `in` and `notin`")]
    ListMissing { part: String },
    #[error("has an unclosed parenthesis: write `\\(` or `\\)` if it belongs to a value")]
    Unclosed,
    #[error("has {count} requirements, at most {REQUIREMENTS_MAX} are allowed")]
    TooMany { count: usize },
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, equals, within, values) = match self {
            Self::In { key, values } => (key, "=", "in", values),
            Self::NotIn { key, values } => (key, "!=", "notin", values),
            Self::Exists { key } => return f.write_str(&escaped(key)),
            Self::Missing { key } => return write!(f, "!{}", escaped(key)),
        };
        let key = escaped(key);
        match &**values {
            [value] => write!(f, "{key}{equals}{}", escaped(value)),
            values => {
                let values: Vec<String> = values.iter().map(|value| escaped(value)).collect();
                write!(f, "{key} {within} ({})", values.join(","))
            }
        }
    }
}

/// Writes the syntax that [`Selector::from_str`] reads.
impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, requirement) in self.0.iter().enumerate() {
            let separator = if n > 0 { "," } else { "" };
            write!(f, "{separator}{requirement}")?;
        }
        Ok(())
    }
}

impl FromStr for Selector {
    type Err = SelectorError;

    fn from_str(text: &str) -> Result<Self, SelectorError> {
        let chars = filter_chars(text);
        let parts = split_outside_parentheses(&chars)?;
        let requirements = parts.into_iter().map(requirement).collect::<Result<Vec<_>, _>>()?;
        if requirements.len() > REQUIREMENTS_MAX {
            return Err(SelectorError::TooMany { count: requirements.len() });
        }
        Ok(Self(requirements.into()))
    }
}

fn split_outside_parentheses(chars: &[FilterChar]) -> Result<Vec<&[FilterChar]>, SelectorError> {
    let mut parts = Vec::new();
    let (mut start, mut depth) = (0, 0u32);
    for (at, char) in chars.iter().enumerate() {
        if char.is('(') {
            depth += 1;
        } else if char.is(')') {
            depth = depth.checked_sub(1).ok_or(SelectorError::Unclosed)?;
        } else if char.is(',') && depth == 0 {
            parts.push(&chars[start..at]);
            start = at + 1;
        }
    }
    if depth > 0 {
        return Err(SelectorError::Unclosed);
    }
    parts.push(&chars[start..]);
    Ok(parts)
}

fn requirement(part: &[FilterChar]) -> Result<Requirement, SelectorError> {
    let part = trim(part);
    let key = |chars: &[FilterChar]| -> Result<Box<str>, SelectorError> {
        let chars = trim(chars);
        if chars.is_empty() {
            return Err(SelectorError::KeyMissing { part: value(part) });
        }
        let is_sign = |char: &FilterChar| char.is_blank() || ['(', ')', '!', '='].iter().any(|sign| char.is(*sign));
        if chars.iter().any(is_sign) {
            return Err(SelectorError::Syntax { part: value(part) });
        }
        Ok(value(chars).into())
    };
    // The first sign decides. After an `=`, the rest is a value, whatever signs it contains.
    let sign = part.iter().position(|char| char.is('=') || char.is('('));
    if let Some(at) = sign.filter(|at| part[*at].is('=')) {
        let (left, right) = (&part[..at], &part[at + 1..]);
        let one = |chars: &[FilterChar]| Box::from([Box::from(value(chars))]);
        if let [left @ .., not] = left
            && not.is('!')
        {
            return Ok(Requirement::NotIn { key: key(left)?, values: one(right) });
        }
        // `==` means the same as `=`.
        let right = if right.first().is_some_and(|char| char.is('=')) { &right[1..] } else { right };
        return Ok(Requirement::In { key: key(left)?, values: one(right) });
    }
    if let [not, missing @ ..] = part
        && not.is('!')
    {
        return Ok(Requirement::Missing { key: key(missing)? });
    }
    let Some(blank) = part.iter().position(|char| char.is_blank()) else {
        return Ok(Requirement::Exists { key: key(part)? });
    };
    let (left, rest) = (&part[..blank], trim(&part[blank..]));
    let word = rest.iter().position(|char| char.is_blank() || char.is('(')).unwrap_or(rest.len());
    let is_negated = match value(&rest[..word]).as_str() {
        "in" => false,
        "notin" => true,
        _ => return Err(SelectorError::Syntax { part: value(part) }),
    };
    let list = match trim(&rest[word..]) {
        [open, list @ .., close] if open.is('(') && close.is(')') => list,
        _ => return Err(SelectorError::ListMissing { part: value(part) }),
    };
    let (key, values) = (key(left)?, list.split(|char| char.is(',')).map(|v| value(v).into()).collect());
    Ok(if is_negated { Requirement::NotIn { key, values } } else { Requirement::In { key, values } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selector_syntax_parses() {
        let selector: Selector =
            "env=prod, tier in (a, b),track notin (canary),!legacy,owner,x!=1,y==2".parse().unwrap();
        assert_eq!(selector.0.len(), 7);
        assert_eq!(selector.to_string().parse(), Ok(selector.clone()), "{selector}");
        assert_eq!(selector.0[1], Requirement::In { key: "tier".into(), values: ["a".into(), "b".into()].into() });
        assert_eq!(selector.0[3], Requirement::Missing { key: "legacy".into() });
        assert_eq!(selector.0[5], Requirement::NotIn { key: "x".into(), values: ["1".into()].into() });
    }

    #[test]
    fn selector_value_may_contain_any_character() {
        let is = |key: &str, value: &str| Requirement::In { key: key.into(), values: [value.into()].into() };
        for (text, expected) in [
            (r"team=R&D\, Berlin", is("team", "R&D, Berlin")),
            (r"team in (R&D\, Berlin)", is("team", "R&D, Berlin")),
            ("token=dG9rZW4==", is("token", "dG9rZW4==")),
            ("call=f(a,b)", is("call", "f(a,b)")),
            (r"face=:\)", is("face", ":)")),
            ("x=a!=b", is("x", "a!=b")),
            (r"x=\=y", is("x", "=y")),
            (r"x=\ y\ ", is("x", " y ")),
            (r"path=C:\dir", is("path", r"C:\dir")),
            (r"a\ key\=odd=1", is("a key=odd", "1")),
        ] {
            let selector: Selector = text.parse().unwrap();
            assert_eq!(*selector.0, [expected], "{text}");
            assert_eq!(selector.to_string().parse(), Ok(selector.clone()), "{selector}");
        }
    }

    #[test]
    fn selector_errors_name_the_fault() {
        for (text, part) in [
            ("", "key is missing"),
            ("=x", "key is missing"),
            ("a in b", "list in parentheses"),
            ("a in (b", "unclosed"),
            ("a=:)", "unclosed"),
            ("a=b=c,d=e f,g h=i", "`g h=i`: expected"),
            ("a b", "expected"),
            (",", "key is missing"),
        ] {
            let error = text.parse::<Selector>().expect_err(text).to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}

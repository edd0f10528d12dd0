//! Reads query parameters as Consul does. It ignores unknown ones, and an empty one counts as absent.

use std::borrow::Cow;

use axum::http::Uri;

use super::filter::{Expression, Fields};
use crate::http::{Failure, Params};

/// The parameters that are not read yet, and the faults of the others.
pub(super) struct Parameters<'a>(Params<'a>);

/// The texts that Go programs accept as a boolean.
pub(super) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// None if the name in a path has no slash at its end, or only slashes.
pub(super) fn without_last_slashes(name: &str) -> Option<&str> {
    Some(name.trim_end_matches('/')).filter(|shorter| !shorter.is_empty() && *shorter != name)
}

impl<'a> Parameters<'a> {
    pub(super) fn parse(uri: &'a Uri) -> Self {
        Self(Params::parse(uri))
    }

    pub(super) fn text(&mut self, name: &str) -> Option<String> {
        self.0.single(name).filter(|text| !text.is_empty())
    }

    /// A parameter that clients may repeat.
    pub(super) fn texts(&mut self, name: &str) -> Vec<String> {
        self.0.given.take(name).into_iter().filter(|text| !text.is_empty()).map(Cow::into_owned).collect()
    }

    /// True, false, or a fault.
    fn boolean(&mut self, name: &str) -> bool {
        let text = self.text(name);
        let parsed = text.as_deref().and_then(parse_bool);
        if parsed.is_none() {
            self.fault(name, "must be true or false");
        }
        parsed.unwrap_or(false)
    }

    /// Whether a parameter is set: `stale` means the same as `stale=true`.
    pub(super) fn flag(&mut self, name: &str) -> bool {
        let has_no_value = self.0.given.values(name).all(str::is_empty);
        self.0.given.has(name) && (has_no_value || self.boolean(name))
    }

    /// Whether a parameter is there, with any value.
    pub(super) fn is_given(&self, name: &str) -> bool {
        self.0.given.has(name)
    }

    /// The filter expression, if there is one.
    pub(super) fn filter(&mut self, fields: Fields) -> Option<Expression> {
        let text = self.text("filter")?;
        Expression::parse(&text, fields).map_err(|error| self.fault("filter", error.to_string())).ok()
    }

    pub(super) fn fault(&mut self, name: &str, message: impl Into<String>) {
        self.0.faults.push(name, message);
    }

    /// Call this after the last parameter was read.
    pub(super) fn check(self) -> Result<(), Failure> {
        if self.0.faults.is_empty() { Ok(()) } else { Err(Failure::from_faults(self.0.faults)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_is_set_without_a_value() {
        let flag = |query: &str| {
            let uri = format!("/v1/x?{query}").parse().unwrap();
            let mut params = Parameters::parse(&uri);
            let flag = params.flag("passing");
            params.check().map(|()| flag).map_err(|failure| failure.detail().to_owned())
        };
        for query in ["passing", "passing=", "passing=1", "a=b&passing=true"] {
            assert_eq!(flag(query), Ok(true), "{query}");
        }
        for query in ["", "passing=false", "passing=0"] {
            assert_eq!(flag(query), Ok(false), "{query}");
        }
        assert_eq!(flag("passing=maybe"), Err("passing must be true or false".to_owned()));
    }
}

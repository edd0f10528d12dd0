//! The filters that several protocols accept as query parameters, with the same names and rules.

use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;

use axum::http::Uri;
use rollcall_node::hosts;
use rollcall_registry::ids::{NAME_BYTES_MAX, check_name};
use rollcall_registry::selector::{REQUIREMENTS_MAX, Selector};
use rollcall_registry::{Filter, VersionRange, Viewer, escaping};
use url::form_urlencoded;
use utoipa::IntoParams;
use utoipa::openapi::path::{Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::{ArrayBuilder, ObjectBuilder, Schema, Type};
use utoipa::openapi::{Deprecated, Required};

use super::fault::Faults;
use super::query_pairs::QueryPairs;
use super::reply::Failure;

/// How many values a filter may have. For each, a search reads one posting list.
const VALUES_MAX: usize = 256;

/// How many version ranges a filter may have. A search compares each with every registered version.
const RANGES_MAX: usize = 16;

/// Parses query parameters by removing them. Parameters left at the end are unknown.
#[derive(Default)]
pub(crate) struct Params<'a> {
    pub(crate) given: QueryPairs<'a>,
    pub(crate) faults: Faults,
}

/// Parses the query of a request that accepts only filters.
pub(crate) fn filters(uri: &Uri) -> Result<Filter, Failure> {
    let mut params = Params::parse(uri);
    let filter = params.filter();
    params.finish()?;
    Ok(filter)
}

/// Whether a percent-encoded text is UTF-8.
fn is_text(encoded: &str) -> bool {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let (mut rest, mut decoded) = (encoded.as_bytes(), Vec::new());
    while let Some((first, after)) = rest.split_first() {
        let pair = match after {
            [high, low, ..] if *first == b'%' => digit(high).zip(digit(low)),
            _ => None,
        };
        decoded.push(pair.map_or(*first, |(high, low)| (high << 4 | low) as u8));
        rest = if pair.is_some() { &after[2..] } else { after };
    }
    str::from_utf8(&decoded).is_ok()
}

impl<'a> Params<'a> {
    pub(crate) fn parse(uri: &'a Uri) -> Self {
        let mut params = Self::default();
        let Some(query) = uri.query() else { return params };
        // The decoder would replace invalid bytes, and the search would then look for the replacement character.
        for pair in query.split('&').filter(|pair| pair.contains('%') && !is_text(pair)) {
            let name = pair.split('=').next().filter(|name| !name.contains('%')).unwrap_or_default();
            params.faults.push(name, "must be UTF-8");
        }
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            params.given.push(canonical_name(name), value);
        }
        params
    }

    pub(crate) fn single(&mut self, name: &str) -> Option<String> {
        self.single_borrowed(name).map(Cow::into_owned)
    }

    fn single_borrowed(&mut self, name: &str) -> Option<Cow<'a, str>> {
        let mut values = self.given.take(name);
        if values.len() > 1 {
            self.faults.push(name, "must not be given twice");
            return None;
        }
        values.pop()
    }

    pub(crate) fn number(&mut self, name: &str, min: u64, max: u64) -> Option<u64> {
        let text = self.single_borrowed(name)?;
        let plain = text.bytes().all(|b| b.is_ascii_digit());
        let number = text.parse().ok().filter(|n| plain && (min..=max).contains(n));
        if number.is_none() {
            self.faults.push(name, format!("must be a whole number from {min} to {max}"));
        }
        number
    }

    pub(crate) fn one_of<T: Copy>(&mut self, name: &str, words: &[(&str, T)]) -> Option<T> {
        let text = self.single_borrowed(name)?;
        let found = words.iter().find(|(word, _)| *word == text).map(|(_, value)| *value);
        if found.is_none() {
            let words: Vec<_> = words.iter().map(|(word, _)| *word).collect();
            self.faults.push(name, format!("must be one of {}", words.join(", ")));
        }
        found
    }

    /// A parameter that may be repeated. The values are sorted and distinct, so that equal queries give equal
    /// filters.
    pub(crate) fn many<T: Ord, E: Display>(
        &mut self,
        name: &str,
        commas: bool,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Vec<T> {
        let texts = self.given.take(name);
        if texts.is_empty() {
            return Vec::new();
        }
        let pieces = if commas { texts.iter().flat_map(|text| escaping::values(text)).collect() } else { texts };
        if pieces.len() > VALUES_MAX {
            self.faults.push(name, format!("has {} values, at most {VALUES_MAX} are allowed", pieces.len()));
            return Vec::new();
        }
        let mut values = Vec::with_capacity(pieces.len());
        for piece in pieces {
            match parse(&piece) {
                Ok(value) => values.push(value),
                Err(error) => self.faults.push(name, format!("`{}`: {error}", piece.escape_debug())),
            }
        }
        values.sort();
        values.dedup();
        values
    }

    pub(crate) fn names(&mut self, name: &str) -> Vec<Box<str>> {
        self.many(name, true, |text| check_name(text, NAME_BYTES_MAX).map(|()| text.into()))
    }

    pub(crate) fn words<T: Ord + FromStr<Err: Display>>(&mut self, name: &str) -> Vec<T> {
        self.many(name, true, T::from_str)
    }

    pub(crate) fn filter(&mut self) -> Filter {
        let hosts = self.many("host", true, hosts::parse);
        Filter {
            names: self.names("name"),
            kinds: self.words("type"),
            tags: self.names("tags"),
            capabilities: self.names("capabilities"),
            statuses: self.words("status"),
            visibilities: self.words("visibility"),
            owners: self.names("owner"),
            protocols: self.words("protocol"),
            // A range may contain commas, as in `>=1.0, <2.0`, and so may a selector.
            versions: self.ranges(),
            consumed_events: self.names("consumed_event"),
            produced_events: self.names("produced_event"),
            regions: self.names("region"),
            zones: self.names("zone"),
            selector: selector(self),
            folded: Vec::new(),
            lookup: hosts::lookup(&hosts),
            beginning: self.beginning().map(Into::into),
            suspect: self.one_of("suspect", &[("true", true), ("false", false)]),
            // The node sets this for the caller.
            viewer: Viewer::All,
        }
    }

    /// The text of a search field. An empty one is no condition.
    pub(crate) fn beginning(&mut self) -> Option<Box<str>> {
        let text = self.single("q").filter(|text| !text.is_empty())?;
        match check_name(&text, NAME_BYTES_MAX) {
            Ok(()) => Some(text.into()),
            Err(error) => {
                self.faults.push("q", error.to_string());
                None
            }
        }
    }

    pub(crate) fn ranges(&mut self) -> Vec<VersionRange> {
        let ranges = self.many("version", false, VersionRange::parse);
        if ranges.len() > RANGES_MAX {
            self.faults.push("version", format!("has {} ranges, at most {RANGES_MAX} are allowed", ranges.len()));
        }
        ranges
    }

    pub(crate) fn finished(mut self) -> Faults {
        for name in self.given.into_names() {
            self.faults.push(name, "unknown parameter");
        }
        self.faults
    }

    pub(crate) fn finish(self) -> Result<(), Failure> {
        let faults = self.finished();
        if faults.is_empty() { Ok(()) } else { Err(Failure::from_faults(faults)) }
    }
}

fn selector(params: &mut Params<'_>) -> Selector {
    let selectors: Vec<Selector> = params.many("selector", false, Selector::from_str);
    let mut requirements: Vec<_> = selectors.into_iter().flat_map(|selector| selector.0).collect();
    requirements.sort();
    requirements.dedup();
    let values: usize = requirements.iter().map(|requirement| requirement.values().len()).sum();
    if values > VALUES_MAX {
        params.faults.push("selector", format!("has {values} values, at most {VALUES_MAX} are allowed"));
    }
    if requirements.len() > REQUIREMENTS_MAX {
        let count = requirements.len();
        params.faults.push("selector", format!("has {count} requirements, at most {REQUIREMENTS_MAX} are allowed"));
    }
    Selector(requirements.into())
}

/// Documents the filters in the API document.
pub(crate) struct Filters;

struct FilterName {
    name: &'static str,
    /// The name of the same filter in kAI's API, whose clients send it.
    other: Option<&'static str>,
    description: &'static str,
}

const fn filter(name: &'static str, other: Option<&'static str>, description: &'static str) -> FilterName {
    FilterName { name, other, description }
}

const FILTERS: [FilterName; 15] = [
    filter("name", None, "Service name. Write `\\,` for a comma in a name"),
    filter("type", Some("types"), "agent, tool, service, api, device, node, gateway, validator"),
    filter("tags", None, "The instance has all of these tags. Write `\\,` for a comma in a tag"),
    filter(
        "capabilities",
        Some("required_capabilities"),
        "The instance has all of these capabilities. Write `\\,` for a comma in a name",
    ),
    filter(
        "status",
        Some("status_filter"),
        "active, degraded, maintenance, error, offline. Default: all but `offline`",
    ),
    filter("visibility", Some("visibility_filter"), "private, internal, restricted, public"),
    filter("owner", Some("owner_filter"), "Owner. Write `\\,` for a comma in a name"),
    filter("protocol", Some("protocol_filter"), "http, https, ws, klp, grpc, mqtt"),
    filter(
        "version",
        None,
        "A version, or a semver range such as `^1.2`, `>=1.0, <2.0` or `1.x`. A comma is part of the range",
    ),
    filter("consumed_event", None, "An event that the instance consumes. Write `\\,` for a comma in a name"),
    filter("produced_event", None, "An event that the instance produces. Write `\\,` for a comma in a name"),
    filter("region", None, "Region. Write `\\,` for a comma in a name"),
    filter("zone", None, "Zone. Write `\\,` for a comma in a name"),
    filter("host", None, "The host in the URL, or the machine that `rollcall sync` names. Names are not resolved"),
    filter("selector", None, "Conditions on the metadata, such as `env=prod,tier in (a,b),!canary`. All must hold"),
];

/// Translates a filter's second name into its usual one. Other names stay as they are.
pub(crate) fn canonical_name(name: Cow<'_, str>) -> Cow<'_, str> {
    let known = FILTERS.iter().find(|filter| filter.other == Some(&name));
    known.map_or(name, |filter| filter.name.into())
}

impl IntoParams for Filters {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let texts = || ArrayBuilder::new().items(ObjectBuilder::new().schema_type(Type::String)).build();
        let own = FILTERS.iter().map(|filter| parameter(filter.name, texts(), filter.description).build());
        let single = [
            (
                "q",
                Type::String,
                "The beginning of the service's name, in upper or lower case, or of the instance's id",
            ),
            ("suspect", Type::Boolean, "Whether protection keeps the instance although it is silent"),
        ];
        let single = single.map(|(name, schema_type, description)| {
            parameter(name, ObjectBuilder::new().schema_type(schema_type).build(), description).build()
        });
        let others = FILTERS.iter().filter_map(|filter| {
            let same = format!("The same as `{}`", filter.name);
            Some(parameter(filter.other?, texts(), &same).deprecated(Some(Deprecated::True)).build())
        });
        own.chain(single).chain(others).collect()
    }
}

pub(crate) fn parameter(name: &str, schema: impl Into<Schema>, description: &str) -> ParameterBuilder {
    ParameterBuilder::new()
        .name(name)
        .parameter_in(ParameterIn::Query)
        .required(Required::False)
        .schema(Some(schema.into()))
        .description(Some(description))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameter_that_is_not_utf8_is_named() {
        for (query, field) in [("name=a%ffb", "name"), ("tags=x&zone=%c3", "zone"), ("%fe=1", "")] {
            let uri: Uri = format!("/api/services?{query}").parse().unwrap();
            let mut params = Params::parse(&uri);
            let faults = std::mem::take(&mut params.faults).into_vec();
            assert!(
                faults.iter().any(|fault| fault.field == field && fault.message == "must be UTF-8"),
                "{faults:?}"
            );
        }
        for query in ["name=%C3%B6", "name=ö", "name=100%", "name=%zz", "selector=a%3Db&x=%20"] {
            assert!(is_text(query), "{query}");
        }
    }
}

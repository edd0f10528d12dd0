//! Restricts the values of a setting.

use std::fmt::Display;
use std::ops::{RangeFrom, RangeInclusive};
use std::time::Duration;

use rollcall_net::address::{is_wildcard, split_address};

/// A description of the valid values, and a function that checks one.
pub(crate) struct Bounds<T>(pub(crate) String, Box<dyn Fn(&T) -> bool>);

impl<T> Bounds<T> {
    pub(crate) fn check(&self, key: &str, value: Option<&T>, fault: &mut dyn FnMut(&str, &str)) {
        if value.is_some_and(|value| !self.1(value)) {
            fault(key, &format!("must be {}", self.0));
        }
    }
}

impl<T: PartialOrd + Display + 'static> From<RangeInclusive<T>> for Bounds<T> {
    fn from(range: RangeInclusive<T>) -> Self {
        Self(format!("{} to {}", range.start(), range.end()), Box::new(move |value| range.contains(value)))
    }
}

impl<T: PartialOrd + Display + 'static> From<RangeFrom<T>> for Bounds<T> {
    fn from(range: RangeFrom<T>) -> Self {
        Self(format!("at least {}", range.start), Box::new(move |value| range.contains(value)))
    }
}

/// For a setting that 0 disables.
pub(crate) fn zero_or(range: RangeFrom<u64>) -> Bounds<u64> {
    Bounds(format!("0 or at least {}", range.start), Box::new(move |value| *value == 0 || range.contains(value)))
}

pub(crate) fn minute_or_longer() -> Bounds<Duration> {
    Bounds("at least 1m".to_owned(), Box::new(|duration| *duration >= Duration::from_secs(60)))
}

/// An address to listen at. Port 0 takes a free one.
pub(crate) fn address() -> Bounds<String> {
    Bounds("HOST:PORT".to_owned(), Box::new(|address| split_address(address).is_some()))
}

/// An address at which clients or nodes reach this node.
pub(crate) fn reachable() -> Bounds<String> {
    let is_reachable = |(host, port): (&str, u16)| port != 0 && !is_wildcard(host);
    let what = "HOST:PORT that others can connect to".to_owned();
    Bounds(what, Box::new(move |address| split_address(address).is_some_and(is_reachable)))
}

/// The name of a node.
pub(crate) fn node_name() -> Bounds<String> {
    let what = "a name such as node-1, and no number: at most 63 letters, digits, dots, hyphens and underscores";
    Bounds(what.to_owned(), Box::new(|name| rollcall_api::node_name::is_name(name)))
}

/// Addresses of other nodes.
pub(crate) fn addresses() -> Bounds<Vec<String>> {
    let is_one = |address: &String| split_address(address).is_some_and(|(_, port)| port != 0);
    Bounds("HOST:PORT,…".to_owned(), Box::new(move |addresses| addresses.iter().all(is_one)))
}

/// A domain name that can be part of identifiers.
pub(crate) fn domain() -> Bounds<String> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let what = "a domain name such as agents.example.com".to_owned();
    Bounds(what, Box::new(move |name| name.len() <= 253 && name.contains('.') && name.split('.').all(is_label)))
}

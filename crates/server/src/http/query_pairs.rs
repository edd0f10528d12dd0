//! The names and values of a query that no code has read yet.
//!
//! A lookup asks for some forty names, and a usual query has three. So a list that borrows from the request costs less
//! than a map. Each method goes through the list a fixed number of times, because a query can have thousands of pairs.

use std::borrow::Cow;
use std::collections::BTreeSet;

/// In the order of the request. A name may repeat.
#[derive(Default)]
pub(crate) struct QueryPairs<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl<'a> QueryPairs<'a> {
    pub(crate) fn push(&mut self, name: Cow<'a, str>, value: Cow<'a, str>) {
        self.0.push((name, value));
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.values(name).next().is_some()
    }

    pub(crate) fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(given, _)| given == name).map(|(_, value)| &**value)
    }

    /// Removes a name, and returns its values.
    pub(crate) fn take(&mut self, name: &str) -> Vec<Cow<'a, str>> {
        if !self.has(name) {
            return Vec::new();
        }
        self.0.extract_if(.., |(given, _)| given == name).map(|(_, value)| value).collect()
    }

    /// Removes the names that have only empty values.
    pub(crate) fn remove_empty(&mut self) {
        let with_value = self.0.iter().filter(|(_, value)| !value.is_empty());
        let kept: BTreeSet<_> = with_value.map(|(name, _)| name.clone()).collect();
        self.0.retain(|(name, _)| kept.contains(name));
    }

    /// Sorted and distinct, as errors list them.
    pub(super) fn into_names(self) -> BTreeSet<Cow<'a, str>> {
        self.0.into_iter().map(|(name, _)| name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(query: &str) -> QueryPairs<'_> {
        QueryPairs(url::form_urlencoded::parse(query.as_bytes()).collect())
    }

    #[test]
    fn take_returns_all_values_of_a_name_in_their_order() {
        let mut pairs = pairs("tags=b&zone=x&tags=a&tags=");
        assert_eq!(pairs.take("tags"), ["b", "a", ""]);
        assert!(pairs.take("tags").is_empty());
        assert!(!pairs.has("tags") && pairs.has("zone"));
    }

    #[test]
    fn name_with_one_value_keeps_its_empty_ones() {
        let mut pairs = pairs("limit=&search=&search=x&limit");
        pairs.remove_empty();
        assert!(!pairs.has("limit"));
        assert_eq!(pairs.take("search"), ["", "x"]);
    }

    #[test]
    fn unread_names_are_sorted_and_distinct() {
        assert_eq!(Vec::from_iter(pairs("z=1&a=2&z=3&m").into_names()), ["a", "m", "z"]);
    }
}

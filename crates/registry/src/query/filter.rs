//! Filters of queries and watches.

use roaring::RoaringBitmap;
use semver::{Version, VersionReq};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::history::Loads;
use crate::index::Index;
use crate::index::folding::FoldedText;
use crate::index::property::{Property, Seeds};
use crate::index::slots::{Posting, Slots};
use crate::instance::{Instance, LOAD};
use crate::packed::Texts;
use crate::query::beginning::{Beginning, OrderedIds};
use crate::query::mark::MarkFilter;
use crate::query::matches::Matches;
use crate::query::selector::{Requirement, Selector};
use crate::registration::{Kind, Protocol, RegistrationView, Status, Visibility};
use crate::state::Lookup;
use crate::visibility::{Viewer, in_json};

/// The conditions that an instance must meet. An empty list is no condition.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Filter {
    pub names: Vec<Box<str>>,
    pub kinds: Vec<Kind>,
    /// The instance must have all of them.
    pub tags: Vec<Box<str>>,
    /// The instance must have all of them.
    pub capabilities: Vec<Box<str>>,
    /// Empty means all but `offline`.
    pub statuses: Vec<Status>,
    pub visibilities: Vec<Visibility>,
    pub owners: Vec<Box<str>>,
    pub protocols: Vec<Protocol>,
    pub versions: Vec<VersionRange>,
    pub consumed_events: Vec<Box<str>>,
    pub produced_events: Vec<Box<str>>,
    pub regions: Vec<Box<str>>,
    pub zones: Vec<Box<str>>,
    pub selector: Selector,
    /// The instance must have all of them.
    // Cursors have a hash of the filter as JSON, so a field that is not set must leave that text as it is.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub folded: Vec<FoldedText>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beginning: Option<Beginning>,
    /// Whether protection keeps the instance although its lease has run out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspect: Option<bool>,
    /// Among other clusters' instances, only ids are found without a scan.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub lookup: Option<Lookup>,
    /// Instances that this viewer may not see do not match.
    pub viewer: Viewer,
}

/// Matches versions by a semver range, by one version, or by the same text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct VersionRange {
    text: String,
    wanted: VersionMatch,
}

/// Which versions match besides those with the same text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum VersionMatch {
    /// This version. Any build of it matches, unless the text names one.
    Version(Version),
    Range(RangeKey),
    Nothing,
}

/// Orders ranges by their text, because `VersionReq` has no order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RangeKey(VersionReq);

impl PartialOrd for RangeKey {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for RangeKey {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.to_string().cmp(&other.0.to_string())
    }
}

/// The text of a range may begin with these, and that of a version may not.
const OPERATORS: [char; 5] = ['<', '>', '=', '^', '~'];

/// As in npm, blanks around a version and a `v` before it do not count.
fn parse_version(text: &str) -> Option<Version> {
    Version::parse(without_v(text.trim())).ok()
}

fn without_v(text: &str) -> &str {
    text.strip_prefix('v').filter(|rest| rest.starts_with(|c: char| c.is_ascii_digit())).unwrap_or(text)
}

/// Accepts blanks instead of commas between comparators, and blanks after an operator.
fn parse_range(text: &str) -> Result<VersionReq, semver::Error> {
    let mut comparators = Vec::new();
    let mut operator = String::new();
    for word in text.split([' ', ',']).filter(|word| !word.is_empty()) {
        let version = word.trim_start_matches(OPERATORS);
        operator.push_str(&word[..word.len() - version.len()]);
        if version.is_empty() {
            continue;
        }
        let version = without_v(version);
        // In semver, a bare version means `^`.
        if operator.is_empty() && version.starts_with(|c: char| c.is_ascii_digit()) {
            operator.push('=');
        }
        comparators.push(std::mem::take(&mut operator) + version);
    }
    if !operator.is_empty() {
        comparators.push(operator);
    }
    VersionReq::parse(&comparators.join(", "))
}

impl VersionRange {
    /// Parses a text like `^1.2`, `~1.2.3`, `>=1.0, <2.0`, `>=1.0 <2.0`, `1.x` or `*`. A bare version matches only
    /// itself. A bare partial version (`1.2`) matches all versions that begin with it. Any other text matches only
    /// the same text.
    ///
    /// # Errors
    ///
    /// The text is empty, or begins with an operator and is not a range.
    pub fn parse(text: &str) -> Result<Self, semver::Error> {
        let text = text.trim();
        let wanted = match (parse_version(text), parse_range(text)) {
            (Some(version), _) => VersionMatch::Version(version),
            (None, Ok(range)) => VersionMatch::Range(RangeKey(range)),
            (None, Err(error)) if text.is_empty() || text.starts_with(OPERATORS) => return Err(error),
            (None, Err(_)) => VersionMatch::Nothing,
        };
        Ok(Self { text: text.to_owned(), wanted })
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub(crate) fn contains(&self, version: &str) -> bool {
        self.has(version, parse_version(version).as_ref())
    }

    /// `version` is the parsed text, if that is a version.
    fn has(&self, text: &str, version: Option<&Version>) -> bool {
        text.trim() == self.text
            || version.is_some_and(|version| match &self.wanted {
                VersionMatch::Version(wanted) if wanted.build.is_empty() => wanted.cmp_precedence(version).is_eq(),
                VersionMatch::Version(wanted) => wanted == version,
                VersionMatch::Range(RangeKey(range)) => range.matches(version),
                VersionMatch::Nothing => false,
            })
    }
}

impl TryFrom<String> for VersionRange {
    type Error = semver::Error;

    fn try_from(text: String) -> Result<Self, semver::Error> {
        Self::parse(&text)
    }
}

impl From<VersionRange> for String {
    fn from(range: VersionRange) -> Self {
        range.text
    }
}

impl Filter {
    /// Whether the instance meets all conditions. `find` finds exactly the instances for which this is true.
    pub fn matches(&self, instance: &Instance) -> bool {
        self.matches_with(instance, &instance.registration())
    }

    /// Like [`Self::matches`], for callers that already have the view of the instance's registration.
    pub fn matches_with(&self, instance: &Instance, registration: &RegistrationView<'_>) -> bool {
        let any = |wanted: &[Box<str>], value: Option<&str>| {
            wanted.is_empty() || value.is_some_and(|value| wanted.iter().any(|w| **w == *value))
        };
        let status_fits = match self.statuses.as_slice() {
            [] => instance.status() != Status::Offline,
            statuses => statuses.contains(&instance.status()),
        };
        let any_of = |wanted: &[Box<str>], mut values: Texts<'_>| {
            wanted.is_empty() || values.any(|value| wanted.iter().any(|w| **w == *value))
        };
        status_fits
            && any(&self.names, Some(registration.name))
            && (self.kinds.is_empty() || self.kinds.contains(&registration.kind))
            && self.tags.iter().all(|tag| { registration.tags }.any(|t| *t == **tag))
            && self.capabilities.iter().all(|name| { registration.capabilities }.any(|c| *c.name == **name))
            && (self.visibilities.is_empty() || self.visibilities.contains(&registration.visibility))
            && any(&self.owners, registration.owner)
            && (self.protocols.is_empty() || self.protocols.contains(&registration.protocol))
            && (self.versions.is_empty() || registration.version.is_some_and(|text| self.has_version(text)))
            && any_of(&self.consumed_events, registration.consumed_events)
            && any_of(&self.produced_events, registration.produced_events)
            && any(&self.regions, registration.extras.region)
            && any(&self.zones, registration.extras.zone)
            && self.selector.0.iter().all(|requirement| requirement.matches(instance))
            && self.folded.iter().all(|text| text.matches(registration))
            && self.beginning.as_ref().is_none_or(|beginning| beginning.matches(registration))
            && self.suspect.is_none_or(|wanted| wanted == instance.is_suspect())
            && self.viewer.sees_registration(instance, registration)
            && self.lookup.as_ref().is_none_or(|lookup| lookup.matches(instance, registration))
    }

    /// All matching instances of a tenant, which has this index and these ids. The clause with the fewest groups comes
    /// first, so the set is small from the start.
    pub(crate) fn find<'s>(&self, index: &'s Index, ids: &dyn OrderedIds) -> Matches<'s> {
        let mut clauses = self.clauses(index);
        clauses.sort_unstable_by_key(|clause| clause.len);
        let mut groups = match clauses.as_slice() {
            [] => Slots::Many(index.all_groups().clone()),
            [first, rest @ ..] => {
                // The intersection of two bitmaps needs no copy of either.
                let (mut groups, rest) = match (first.as_bitmap(), rest.first().and_then(Clause::as_bitmap)) {
                    (Some(a), Some(b)) => (Slots::Many(a & b), &rest[1..]),
                    _ => (Slots::union(&first.any_of), rest),
                };
                rest.iter().for_each(|clause| groups.intersect(&clause.any_of));
                groups
            }
        };
        self.for_each_excluded(|property| {
            if let Some(posting) = index.posting(property) {
                groups.subtract(posting);
            }
        });
        Matches::new(index, groups, self.beginning.as_ref().map(|beginning| beginning.slots(index, ids)))
    }

    fn has_version(&self, text: &str) -> bool {
        let version = parse_version(text);
        self.versions.iter().any(|range| range.has(text, version.as_ref()))
    }

    /// Whether a change of the load alone can change which instances match.
    pub fn reads_load(&self) -> bool {
        self.selector.0.iter().any(|requirement| requirement.key() == LOAD)
    }

    /// Which changes can change the matches.
    pub(crate) fn loads(&self) -> Loads {
        if self.reads_load() { Loads::Included } else { Loads::Skipped }
    }

    /// The mark bits that all matching instances have.
    pub(crate) fn mark_filter(&self, seed: u64) -> MarkFilter {
        let (mut filter, seeds) = (MarkFilter::default(), Seeds::new(seed));
        self.names.iter().for_each(|name| filter.accept_name(&seeds, name));
        let mut require = |property| filter.require(&seeds, property);
        self.tags.iter().for_each(|tag| require(Property::Tag(tag)));
        self.capabilities.iter().for_each(|name| require(Property::Capability(name)));
        // If a list has several values, an instance needs only one of them. The mark bits cannot express that.
        if let [owner] = self.owners.as_slice() {
            require(Property::Owner(owner));
        }
        if let [event] = self.consumed_events.as_slice() {
            require(Property::ConsumedEvent(event));
        }
        if let [event] = self.produced_events.as_slice() {
            require(Property::ProducedEvent(event));
        }
        for requirement in &self.selector.0 {
            if let Requirement::In { key, values } = requirement
                && let [value] = &**values
            {
                require(Property::Label(key, value));
            }
        }
        filter
    }

    /// Properties of which each match has at least one. They come from the clause that usually matches the fewest
    /// instances. Empty if no clause is selective.
    pub(crate) fn selective_properties(&self) -> SmallVec<Property<'_>, 2> {
        fn any<'a>(values: &'a [Box<str>], property: impl Fn(&'a str) -> Property<'a>) -> SmallVec<Property<'a>, 2> {
            values.iter().map(|value| property(value)).collect()
        }
        let labels = self.selector.0.iter().map(|requirement| match requirement {
            Requirement::In { key, values } => any(values, |value| Property::Label(key, value)),
            Requirement::Exists { key } => SmallVec::from([Property::LabelKey(key)]),
            Requirement::NotIn { .. } | Requirement::Missing { .. } => SmallVec::new(),
        });
        let folded = self.folded.first().map(FoldedText::properties).unwrap_or_default();
        let clauses = [
            any(&self.names, Property::Name),
            folded.into_iter().collect(),
            any(&self.capabilities[..self.capabilities.len().min(1)], Property::Capability),
            any(&self.tags[..self.tags.len().min(1)], Property::Tag),
            any(&self.owners, Property::Owner),
            any(&self.consumed_events, Property::ConsumedEvent),
            any(&self.produced_events, Property::ProducedEvent),
            any(&self.zones, Property::Zone),
            any(&self.regions, Property::Region),
        ];
        clauses.into_iter().chain(labels).find(|properties| !properties.is_empty()).unwrap_or_default()
    }

    fn clauses<'a>(&'a self, index: &'a Index) -> SmallVec<Clause<'a>, 8> {
        let mut clauses = SmallVec::new();
        macro_rules! any_of {
            ($wanted:expr, $property:expr) => {
                if !$wanted.is_empty() {
                    clauses.push(Clause::new(index, $wanted.iter().map($property)));
                }
            };
        }
        any_of!(self.names, |v| Property::Name(v));
        any_of!(self.kinds, |v| Property::Kind(*v));
        any_of!(self.statuses, |v| Property::Status(*v));
        any_of!(self.visibilities, |v| Property::Visibility(*v));
        any_of!(self.owners, |v| Property::Owner(v));
        any_of!(self.protocols, |v| Property::Protocol(*v));
        any_of!(self.consumed_events, |v| Property::ConsumedEvent(v));
        any_of!(self.produced_events, |v| Property::ProducedEvent(v));
        any_of!(self.regions, |v| Property::Region(v));
        any_of!(self.zones, |v| Property::Zone(v));
        if !self.versions.is_empty() {
            // If no version is in the range, the clause is empty and nothing matches.
            let in_range = |version: &&str| self.has_version(version);
            clauses.push(Clause::new(index, index.versions().filter(in_range).map(Property::Version)));
        }
        clauses.extend(self.tags.iter().map(|tag| Clause::new(index, [Property::Tag(tag)])));
        clauses.extend(self.capabilities.iter().map(|name| Clause::new(index, [Property::Capability(name)])));
        clauses.extend(self.folded.iter().map(|text| Clause::new(index, text.properties())));
        if self.suspect == Some(true) {
            clauses.push(Clause::new(index, [Property::Suspect]));
        }
        for requirement in &self.selector.0 {
            match requirement {
                Requirement::In { key, values } => {
                    clauses.push(Clause::new(index, values.iter().map(|v| Property::Label(key, v))));
                }
                Requirement::Exists { key } => clauses.push(Clause::new(index, [Property::LabelKey(key)])),
                Requirement::NotIn { .. } | Requirement::Missing { .. } => {}
            }
        }
        clauses.extend(self.visibility_clause(index));
        clauses
    }

    /// The rule of [`Viewer::sees`] as a clause.
    fn visibility_clause<'a>(&self, index: &'a Index) -> Option<Clause<'a>> {
        let of_all = [Visibility::Public, Visibility::Internal].map(Property::Visibility);
        let (name, principal) = match &self.viewer {
            Viewer::All => return None,
            Viewer::One { name, principal } => (name, principal),
            Viewer::Unnamed => return Some(Clause::new(index, of_all)),
            Viewer::Anonymous => return Some(Clause::new(index, [Property::Visibility(Visibility::Public)])),
        };
        let name_in_json = in_json(name);
        let own = [Property::Owner(name), Property::Allowed(&name_in_json)];
        let registered = principal.as_ref().map(|principal| Property::Registrant(principal.as_str()));
        Some(Clause::new(index, of_all.into_iter().chain(own).chain(registered)))
    }

    fn for_each_excluded<'a>(&'a self, mut each: impl FnMut(Property<'a>)) {
        if self.statuses.is_empty() {
            each(Property::Status(Status::Offline));
        }
        if self.suspect == Some(false) {
            each(Property::Suspect);
        }
        for requirement in &self.selector.0 {
            match requirement {
                Requirement::NotIn { key, values } => {
                    values.iter().for_each(|value| each(Property::Label(key, value)))
                }
                Requirement::Missing { key } => each(Property::LabelKey(key)),
                Requirement::In { .. } | Requirement::Exists { .. } => {}
            }
        }
    }
}

/// A condition that an instance meets if it has one of some properties.
struct Clause<'a> {
    any_of: SmallVec<Posting<'a>, 2>,
    /// At most so many groups of instances meet it.
    len: u64,
}

impl<'a> Clause<'a> {
    fn new<'t>(index: &'a Index, properties: impl IntoIterator<Item = Property<'t>>) -> Self {
        let any_of: SmallVec<Posting<'a>, 2> =
            properties.into_iter().filter_map(|property| index.posting(property)).collect();
        let len = any_of.iter().map(|posting| posting.len()).sum();
        Self { any_of, len }
    }

    /// The bitmap of the only posting list, if it has one.
    fn as_bitmap(&self) -> Option<&'a RoaringBitmap> {
        match self.any_of.as_slice() {
            [Posting::List(Slots::Many(slots))] => Some(slots),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A range, versions that match, and versions that do not.
    const CASES: &[(&str, &[&str], &[&str])] = &[
        ("^1.2", &["1.9.0", "v1.9.0"], &["2.0.0", "1.9"]),
        (">=1.0, <2.0", &["1.5.0"], &["2.0.0"]),
        (">=1.0 <2.0", &["1.5.0"], &["2.0.0"]),
        (">= 1.0 < 2.0", &["1.5.0"], &["2.0.0"]),
        ("^v1.2", &["1.9.0", "v1.9.0"], &["2.0.0"]),
        ("1.2.3", &["1.2.3", "v1.2.3", "1.2.3+linux"], &["1.2.4", "1.2.3-rc.1"]),
        ("v1.2.3", &["1.2.3", "v1.2.3"], &["1.2.4"]),
        ("1.2.3+linux", &["1.2.3+linux"], &["1.2.3", "1.2.3+mac"]),
        ("2.0.0-next.1", &["2.0.0-next.1"], &["2.0.0", "2.1.0", "2.0.0-next.2"]),
        ("1.2", &["1.2", "1.2.9"], &["1.3.0"]),
        ("1.x", &["1.3.0"], &["2.0.0"]),
        ("v1.x", &["1.3.0"], &["2.0.0"]),
        ("1.2.X", &["1.2.9"], &["1.3.0"]),
        ("*", &["0.0.1", "v2.0.0"], &["nightly"]),
        ("nightly", &["nightly"], &["1.0.0"]),
        ("xenial", &["xenial"], &["1.0.0"]),
        ("2.7.18.RELEASE", &["2.7.18.RELEASE"], &["2.7.18"]),
        ("1.2.3.4", &["1.2.3.4"], &["1.2.3"]),
        ("2024.01.05", &["2024.01.05"], &["2024.1.5"]),
        ("5e3f2a1", &["5e3f2a1"], &["5.0.0"]),
    ];

    #[test]
    fn version_range_matches_listed_versions() {
        for (query, found, others) in CASES {
            let range = VersionRange::parse(query).unwrap();
            for version in *found {
                assert!(range.has(version, parse_version(version).as_ref()), "{query} finds {version}");
            }
            for version in *others {
                assert!(!range.has(version, parse_version(version).as_ref()), "{query} does not find {version}");
            }
        }
        for query in ["", ">=", "^next", "=1.2.3.4", "~", "<1.0 2.x.1", ">1 || <0"] {
            assert!(VersionRange::parse(query).is_err(), "{query}");
        }
    }
}

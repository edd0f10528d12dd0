//! Random filter criteria, each as a filter for the state machine and as a simple predicate for the model.

use rollcall_registry::selector::{Requirement, Selector};
use rollcall_registry::{
    Filter, FoldedText, Kind, Presence, PrincipalId, Protocol, Status, VersionRange, Viewer, Visibility,
};

use crate::model::Entry;
use crate::random::{
    CAPABILITIES, EVENTS, KEYS, NAMES, OWNERS, PRINCIPALS, REGIONS, Random, TAGS, VALUES, VERSIONS, ZONES,
};

/// Version ranges, and which of [`VERSIONS`] they contain.
const RANGES: &[(&str, &[&str])] = &[
    ("^1.2", &["1.2.3", "1.10.0"]),
    ("~1.2", &["1.2.3"]),
    ("1.2", &["1.2.3"]),
    ("1.x", &["1.0.0", "1.2.3", "1.10.0"]),
    (">=1.2 <2", &["1.2.3", "1.10.0"]),
    (">= 1.10, < 3", &["1.10.0", "2.0.0"]),
    ("*", &["1.0.0", "1.2.3", "1.10.0", "2.0.0"]),
    ("2.1.0-rc.1", &["2.1.0-rc.1"]),
    ("nightly", &["nightly"]),
    ("^9", &[]),
];

#[derive(Clone, Debug)]
pub(crate) enum Criterion {
    Names(Vec<&'static str>),
    Kinds(Vec<Kind>),
    Tags(Vec<&'static str>),
    Capabilities(Vec<&'static str>),
    Statuses(Vec<Status>),
    Visibilities(Vec<Visibility>),
    Owners(Vec<&'static str>),
    Protocols(Vec<Protocol>),
    Versions(Vec<usize>),
    Consumed(Vec<&'static str>),
    Produced(Vec<&'static str>),
    Regions(Vec<&'static str>),
    Zones(Vec<&'static str>),
    LabelIn(&'static str, Vec<&'static str>),
    LabelNotIn(&'static str, Vec<&'static str>),
    LabelExists(&'static str),
    LabelMissing(&'static str),
    FoldedName(&'static str),
    FoldedTag(&'static str),
    FoldedCapability(&'static str),
    FoldedEither(&'static str),
    NameInAnyCase(&'static str),
    Beginning(&'static str),
    Suspect(bool),
    /// Visible to a client with this name and this principal, if it has one.
    Seen(&'static str, Option<&'static str>),
}

impl Criterion {
    /// Draws a few criteria. No kind comes twice.
    pub(crate) fn random(random: &mut Random) -> Vec<Self> {
        let mut criteria: Vec<Self> = Vec::new();
        for _ in 0..random.below(4) {
            let criterion = match random.below(26) {
                0 => Self::Names(random.some(NAMES, 1, 2)),
                1 => Self::Kinds(random.some(Kind::ALL, 1, 3)),
                2 => Self::Tags(random.some(TAGS, 1, 2)),
                3 => Self::Capabilities(random.some(CAPABILITIES, 1, 2)),
                4 => Self::Statuses(random.some(Status::ALL, 1, 3)),
                5 => Self::Visibilities(random.some(Visibility::ALL, 1, 2)),
                6 => Self::Owners(random.some(OWNERS, 1, 2)),
                7 => Self::Protocols(random.some(Protocol::ALL, 1, 3)),
                8 => Self::Versions(
                    (0..=random.below(2)).map(|_| random.below(RANGES.len() as u64) as usize).collect(),
                ),
                9 => Self::Consumed(random.some(EVENTS, 1, 2)),
                10 => Self::Produced(random.some(EVENTS, 1, 2)),
                11 => Self::Regions(random.some(REGIONS, 1, 2)),
                12 => Self::Zones(random.some(ZONES, 1, 2)),
                13 => Self::LabelIn(random.pick(KEYS), random.some(VALUES, 0, 2)),
                14 => Self::LabelNotIn(random.pick(KEYS), random.some(VALUES, 0, 2)),
                15 => Self::LabelExists(random.pick(KEYS)),
                16 | 17 => Self::Seen(random.pick(OWNERS), random.once_in(2).then(|| random.pick(PRINCIPALS))),
                18 => Self::FoldedName(random.pick(&["web", "mail"])),
                19 => Self::FoldedTag(random.pick(&["x", "y"])),
                20 => Self::FoldedCapability(random.pick(&["read", "write"])),
                21 => Self::FoldedEither(random.pick(&["mail", "read"])),
                22 => Self::NameInAnyCase(random.pick(&["mail", "Mail", "MAIL!", "web"])),
                23 => Self::Beginning(random.pick(&["m", "MA", "web", "a", "x"])),
                24 => Self::Suspect(random.once_in(2)),
                _ => Self::LabelMissing(random.pick(KEYS)),
            };
            if !criteria.iter().any(|w| std::mem::discriminant(w) == std::mem::discriminant(&criterion)) {
                criteria.push(criterion);
            }
        }
        criteria
    }

    pub(crate) fn all_hold(criteria: &[Self], entry: &Entry) -> bool {
        let asks_for_status = criteria.iter().any(|criterion| matches!(criterion, Self::Statuses(_)));
        (asks_for_status || entry.shown_status() != Status::Offline)
            && criteria.iter().all(|criterion| criterion.holds(entry))
    }

    fn holds(&self, entry: &Entry) -> bool {
        let registration = &entry.registration;
        let is_one_of = |wanted: &[&str], value: Option<&str>| value.is_some_and(|value| wanted.contains(&value));
        let has = |values: &[Box<str>], wanted: &str| values.iter().any(|value| **value == *wanted);
        let folds = |text: &str, label: &str| text.trim_end_matches('!').to_ascii_lowercase() == label;
        let named = |label: &str| folds(registration.name.as_str(), label);
        let capable = |label: &str| registration.capabilities.iter().any(|c| folds(&c.name, label));
        let label = |key: &str| match entry.metadata().remove(key) {
            Some((json, true)) if json.starts_with('[') => None,
            Some((text, _)) => Some(text),
            None => None,
        };
        match self {
            Self::Names(wanted) => wanted.contains(&registration.name.as_str()),
            Self::Kinds(wanted) => wanted.contains(&registration.kind),
            Self::Tags(wanted) => wanted.iter().all(|tag| has(&registration.tags, tag)),
            Self::Capabilities(wanted) => {
                wanted.iter().all(|name| registration.capabilities.iter().any(|c| *c.name == **name))
            }
            Self::Statuses(wanted) => wanted.contains(&entry.shown_status()),
            Self::Visibilities(wanted) => wanted.contains(&registration.visibility),
            Self::Owners(wanted) => is_one_of(wanted, registration.owner.as_deref()),
            Self::Protocols(wanted) => wanted.contains(&registration.protocol),
            Self::Versions(wanted) => wanted.iter().any(|n| is_one_of(RANGES[*n].1, registration.version.as_deref())),
            Self::Consumed(wanted) => wanted.iter().any(|event| has(&registration.consumed_events, event)),
            Self::Produced(wanted) => wanted.iter().any(|event| has(&registration.produced_events, event)),
            Self::Regions(wanted) => is_one_of(wanted, registration.extras.region.as_deref()),
            Self::Zones(wanted) => is_one_of(wanted, registration.extras.zone.as_deref()),
            Self::LabelIn(key, wanted) => is_one_of(wanted, label(key).as_deref()),
            Self::LabelNotIn(key, wanted) => !is_one_of(wanted, label(key).as_deref()),
            Self::LabelExists(key) => entry.metadata().contains_key(*key),
            Self::LabelMissing(key) => !entry.metadata().contains_key(*key),
            Self::FoldedName(label) => named(label),
            Self::FoldedTag(label) => registration.tags.iter().any(|tag| folds(tag, label)),
            Self::FoldedCapability(label) => capable(label),
            Self::FoldedEither(label) => named(label) || capable(label),
            Self::NameInAnyCase(text) => registration.name.as_str().eq_ignore_ascii_case(text),
            Self::Beginning(text) => {
                let name = registration.name.as_str().to_lowercase();
                name.starts_with(&text.to_lowercase()) || registration.id.as_str().starts_with(text)
            }
            Self::Suspect(wanted) => (entry.presence == Presence::Suspect) == *wanted,
            Self::Seen(viewer, principal) => entry.is_seen_by(viewer, *principal),
        }
    }

    pub(crate) fn filter(criteria: &[Self]) -> Filter {
        let texts = |texts: &[&str]| texts.iter().map(|text| Box::from(*text)).collect();
        let mut filter = Filter::default();
        let mut requirements = Vec::new();
        for criterion in criteria {
            match criterion {
                Self::Names(wanted) => filter.names = texts(wanted),
                Self::Kinds(wanted) => filter.kinds.clone_from(wanted),
                Self::Tags(wanted) => filter.tags = texts(wanted),
                Self::Capabilities(wanted) => filter.capabilities = texts(wanted),
                Self::Statuses(wanted) => filter.statuses.clone_from(wanted),
                Self::Visibilities(wanted) => filter.visibilities.clone_from(wanted),
                Self::Owners(wanted) => filter.owners = texts(wanted),
                Self::Protocols(wanted) => filter.protocols.clone_from(wanted),
                Self::Versions(wanted) => {
                    let parse = |n: &usize| VersionRange::parse(RANGES[*n].0).expect("a range of the table");
                    filter.versions = wanted.iter().map(parse).collect();
                }
                Self::Consumed(wanted) => filter.consumed_events = texts(wanted),
                Self::Produced(wanted) => filter.produced_events = texts(wanted),
                Self::Regions(wanted) => filter.regions = texts(wanted),
                Self::Zones(wanted) => filter.zones = texts(wanted),
                Self::LabelIn(key, values) => requirements.push(Requirement::In {
                    key: (*key).into(),
                    values: values.iter().map(|v| Box::from(*v)).collect(),
                }),
                Self::LabelNotIn(key, values) => requirements.push(Requirement::NotIn {
                    key: (*key).into(),
                    values: values.iter().map(|v| Box::from(*v)).collect(),
                }),
                Self::LabelExists(key) => requirements.push(Requirement::Exists { key: (*key).into() }),
                Self::LabelMissing(key) => requirements.push(Requirement::Missing { key: (*key).into() }),
                Self::FoldedName(label) => filter.folded.push(FoldedText::Name((*label).into())),
                Self::FoldedTag(label) => filter.folded.push(FoldedText::Tag((*label).into())),
                Self::FoldedCapability(label) => filter.folded.push(FoldedText::Capability((*label).into())),
                Self::FoldedEither(label) => filter.folded.push(FoldedText::NameOrCapability((*label).into())),
                Self::NameInAnyCase(text) => filter.folded.push(FoldedText::name_in_any_case(text)),
                Self::Beginning(text) => filter.beginning = Some(Box::<str>::from(*text).into()),
                Self::Suspect(wanted) => filter.suspect = Some(*wanted),
                Self::Seen(viewer, principal) => {
                    let principal = principal.map(|text| PrincipalId::parse(text).expect("a valid name"));
                    filter.viewer = Viewer::One { name: (*viewer).into(), principal };
                }
            }
        }
        filter.selector = Selector(requirements.into());
        filter
    }
}

#[test]
fn ranges_list_known_versions() {
    assert!(RANGES.iter().flat_map(|(_, versions)| *versions).all(|version| VERSIONS.contains(version)));
}

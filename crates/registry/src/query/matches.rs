//! The instances that match a filter, before they are read.

use crate::index::property::Property;
use crate::index::slots::{Posting, Slots};
use crate::index::{Index, Slot};

/// The matches of a filter, as groups of instances with the same properties. So it can be narrowed without touching
/// single instances.
#[derive(Clone, Debug, Default)]
pub(crate) struct Matches<'s> {
    /// None if there are no instances.
    index: Option<&'s Index>,
    groups: Slots,
    /// If present, only instances in these slots match.
    within: Option<Slots>,
}

impl<'s> Matches<'s> {
    pub(crate) fn new(index: &'s Index, groups: Slots, within: Option<Slots>) -> Self {
        Self { index: Some(index), groups, within }
    }

    /// The matches in these slots.
    pub(crate) fn within(mut self, mut slots: Slots) -> Self {
        if let Some(within) = &self.within {
            slots.intersect(&[Posting::List(within)]);
        }
        self.within = Some(slots);
        self
    }

    /// The slots of all matches.
    pub(crate) fn slots(&self) -> Slots {
        let Some(index) = self.index else { return Slots::default() };
        let mut slots = index.members(&self.groups);
        if let Some(within) = &self.within {
            slots.intersect(&[Posting::List(within)]);
        }
        slots
    }

    pub(crate) fn first(&self) -> Option<Slot> {
        self.slots().iter().next()
    }

    pub(crate) fn len(&self) -> u64 {
        match (self.index, &self.within) {
            (Some(index), None) => index.count_members(&self.groups),
            _ => self.slots().len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty() || self.within.is_some() && self.len() == 0
    }

    /// The matches that have one of these properties.
    pub(crate) fn with<'p>(&self, any_of: impl IntoIterator<Item = Property<'p>>) -> Self {
        let mut matches = self.clone();
        let postings = any_of.into_iter().filter_map(|property| self.index?.posting(property));
        matches.groups.intersect(&postings.collect::<Vec<Posting<'_>>>());
        matches
    }

    /// Removes the matches that have this property and are unwanted. It asks only about those that have it.
    pub(crate) fn except(self, property: Property<'_>, is_unwanted: impl FnMut(Slot) -> bool) -> Self {
        if self.index.is_none_or(|index| index.posting(property).is_none()) {
            return self;
        }
        let unwanted = self.with([property]).slots().filter(is_unwanted);
        if unwanted.is_empty() {
            return self;
        }
        let mut slots = self.slots();
        slots.subtract(Posting::List(&unwanted));
        self.within(slots)
    }

    /// The matches that do not have this property. None if no instance has it.
    pub(crate) fn without(&self, property: Property<'_>) -> Option<Self> {
        let posting = self.index?.posting(property)?;
        let mut matches = self.clone();
        matches.groups.subtract(posting);
        Some(matches)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use proptest::{collection::vec, option, sample::select};
    use smallvec::SmallVec;

    use super::*;
    use crate::registration::{Registration, Status, Visibility};
    use crate::{Filter, HostKind, Instance, InstanceId, LeaseId, Presence, PrincipalId, RareFields, ServiceName};

    fn registration(id: &str, service: usize, change: impl FnOnce(&mut Registration)) -> Registration {
        let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse(&format!("S{service}")).unwrap());
        let url = ["http://a", "http://10.0.0.1", "urn:x", "http://[::1]"][service];
        let mut registration = Registration::new(id, name, url, 1_000);
        change(&mut registration);
        registration
    }

    fn instance(slot: u32, content: (usize, Status, Presence, bool)) -> Instance {
        let (service, reported_status, presence, is_alone) = content;
        let tag = is_alone.then(|| Box::<str>::from(slot.to_string()));
        let registration = registration(&format!("i{slot}"), service, |it| it.tags = tag.into_iter().collect());
        Instance { reported_status, presence, ..Instance::for_test("t", &registration) }
    }

    #[test]
    fn instances_form_one_group_unless_a_property_differs() {
        let changed = |id, change: fn(&mut Registration)| Instance::for_test("t", &registration(id, 0, change));
        let usual = changed("a", |_| {});
        let shared = changed("b", |_| {}).registration.sharing(&usual.registration).unwrap();
        let by = RareFields::new(None, Vec::new(), PrincipalId::parse("token:1").ok());
        let private = changed("a", |it| it.visibility = Visibility::Private);
        let all = [
            (1, usual.clone()),
            (1, Instance { registration: shared, lease: LeaseId(9), ..usual.clone() }),
            (1, changed("c", |it| (it.ttl_ms, it.weight, it.url) = (2_000, 7, "http://b:80/2".into()))),
            (1, changed("d", |it| it.extras.document = Some("a".into()))),
            (2, changed("a", |it| it.url = "http://10.0.0.1".into())),
            (3, changed("a", |it| it.visibility = Visibility::Public)),
            (4, changed("a", |it| it.extras.region = Some("eu".into()))),
            (5, Instance { presence: Presence::Suspect, ..usual.clone() }),
            (5, Instance { rare: by.clone(), ..usual }),
            (6, private.clone()),
            (7, Instance { rare: by, ..private }),
        ];
        let mut index = Index::new(7);
        for (slot, (groups, instance)) in (0..).zip(&all) {
            index.insert(slot, instance);
            assert_eq!(index.all_groups().len(), *groups, "{instance:?}");
        }
        (0..).zip(&all).for_each(|(slot, (_, instance))| _ = index.remove(slot, index.group_of(instance), instance));
        assert_eq!((index.all_groups().len(), index.property_count()), (0, 0));
    }

    fn filter() -> impl Strategy<Value = Filter> {
        let name = select(vec!["S0", "S1", "S2"]).prop_map(Box::<str>::from);
        let (names, statuses) = (vec(name, 0..3), vec(select(Status::ALL), 0..3));
        let beginning = option::of(select(vec!["i1", "s1", "s"]));
        (names, statuses, beginning, option::of(any::<bool>())).prop_map(|(names, statuses, beginning, suspect)| {
            let beginning = beginning.map(|text| Box::<str>::from(text).into());
            Filter { names, statuses, beginning, suspect, ..Filter::default() }
        })
    }

    fn check(found: &Matches<'_>, all: &BTreeMap<u32, Instance>, fits: impl Fn(&Instance) -> bool) {
        let expected: Vec<u32> = all.iter().filter(|(_, each)| fits(each)).map(|(slot, _)| *slot).collect();
        assert_eq!((found.len(), found.is_empty()), (expected.len() as u64, expected.is_empty()));
        assert!(found.slots().iter().eq(expected), "other instances match");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        /// Few and many groups with few and many members, in several blocks of a bitmap.
        #[test]
        fn matches_are_those_of_a_naive_search(
            batches in vec((1..4_000usize, (0..4usize, select(Status::ALL),
                select(vec![Presence::Present, Presence::Lapsed, Presence::Suspect]), any::<bool>())), 1..5),
            distance in 1..30usize, changed in 1..50usize, filters in vec(filter(), 4),
        ) {
            let (mut index, mut all) = (Index::new(7), BTreeMap::new());
            let mut ids = BTreeMap::<InstanceId, SmallVec<u32, 1>>::new();
            let contents = batches.iter().flat_map(|(count, content)| std::iter::repeat_n(*content, *count));
            for (slot, content) in (0..).step_by(distance).zip(contents) {
                all.insert(slot, instance(slot, content));
                index.insert(slot, &all[&slot]);
                ids.insert(InstanceId::from_checked(all[&slot].id()), SmallVec::from([slot]));
            }
            for slot in all.keys().copied().step_by(changed).collect::<Vec<_>>() {
                let before = all.insert(slot, instance(slot, batches[0].1)).unwrap();
                let mut group = index.group_of(&before);
                index.replace(slot, &mut group, [&before, &all[&slot]]);
                assert_eq!(group, index.group_of(&all[&slot]));
            }
            index.assert_consistent(all.iter().map(|(slot, each)| (*slot, each)));
            for filter in filters {
                let (found, has_host) = (filter.find(&index, &ids), |it: &Instance| it.registration().url != "urn:x");
                check(&found, &all, |it| filter.matches(it));
                check(&found.without(Property::Suspect).unwrap_or(found.clone()), &all, |it| filter.matches(it) && !it.is_suspect());
                let with_host = found.with(HostKind::ALL.iter().copied().map(Property::Host));
                check(&with_host, &all, |it| filter.matches(it) && has_host(it));
            }
        }
    }
}

//! Finds instances by keys, ids and properties in any combination, without reading one of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Serialize;

use super::{State, Tenant};
use crate::access::Actor;
use crate::ids::TenantId;
use crate::index::Slot;
use crate::index::folding::{FoldedText, fold, other_case};
use crate::index::keys::{Key, KeySource};
use crate::index::property::Property;
use crate::index::slots::{Posting, Slots};
use crate::instance::Instance;
use crate::metadata::MetadataValue;
use crate::query::filter::Filter;
use crate::registration::{RegistrationView, Status};
use crate::visibility::Viewer;

/// Only a client that tries to has more spellings of one name.
const SPELLINGS_MAX: usize = 16;

/// A condition that the indexes answer. A protocol with its own query language translates as much of a query as it
/// can, and tests only the instances that this finds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub enum Lookup {
    All(Vec<Lookup>),
    Any(Vec<Lookup>),
    Not(Box<Lookup>),
    Key(Key),
    /// One of many keys. Unlike [`Self::Any`], this reads the keys of an instance once.
    AnyKey(&'static KeySource, BTreeSet<Box<str>>),
    Id(Box<str>),
    Name(Box<str>),
    /// In lower case.
    NameInAnyCase(Box<str>),
    Tag(Box<str>),
    /// A key of the metadata, and its value. Not for the load, which only a selector finds.
    Label(Box<str>, Box<str>),
    LabelKey(Box<str>),
    Version(Box<str>),
    Region(Box<str>),
    Zone(Box<str>),
}

impl Lookup {
    /// The instances with these ids.
    pub fn ids<'a>(ids: impl IntoIterator<Item = &'a str>) -> Self {
        Self::Any(ids.into_iter().map(|id| Self::Id(id.into())).collect())
    }

    /// About how many times as long as a plain filter [`Self::matches`] can take.
    pub(crate) fn cost(&self) -> u64 {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter().map(Self::cost).sum(),
            Self::Not(part) => part.cost(),
            // It may parse a document.
            Self::Key(_) | Self::AnyKey(..) => 8,
            _ => 1,
        }
    }

    pub(crate) fn matches(&self, instance: &Instance, registration: &RegistrationView<'_>) -> bool {
        match self {
            Self::All(parts) => parts.iter().all(|part| part.matches(instance, registration)),
            Self::Any(parts) => parts.iter().any(|part| part.matches(instance, registration)),
            Self::Not(part) => !part.matches(instance, registration),
            Self::Key(key) => key.belongs_to(instance, registration),
            Self::AnyKey(source, texts) => {
                let mut is_found = false;
                (source.texts)(instance, registration, &mut |text| is_found |= texts.contains(text));
                is_found
            }
            Self::Id(id) => *registration.id == **id,
            Self::Name(name) => *registration.name == **name,
            Self::NameInAnyCase(name) => {
                *other_case(registration.name).as_deref().unwrap_or(registration.name) == **name
            }
            Self::Tag(tag) => { registration.tags }.any(|own| *own == **tag),
            Self::Label(key, value) => instance.metadata_value(key).and_then(MetadataValue::label) == Some(&**value),
            Self::LabelKey(key) => instance.metadata_value(key).is_some(),
            Self::Version(version) => registration.version == Some(&**version),
            Self::Region(region) => registration.extras.region == Some(&**region),
            Self::Zone(zone) => registration.extras.zone == Some(&**zone),
        }
    }
}

/// Whole groups, and further single instances. Groups stay whole until the end, because most of their members may
/// fail another condition.
#[derive(Default)]
struct Found {
    groups: Slots,
    slots: Slots,
}

fn either(a: Slots, b: Slots) -> Slots {
    match (a.is_empty(), b.is_empty()) {
        (true, _) => b,
        (_, true) => a,
        _ => Slots::union(&[Posting::List(&a), Posting::List(&b)]),
    }
}

impl State {
    /// Up to `limit` instances that have all these keys and fit, in an order of this node. It reads no others than
    /// those that it passes to `fits`.
    pub fn with_keys(
        &self,
        tenant: &TenantId,
        all_of: &[&Key],
        limit: usize,
        fits: impl Fn(&Instance) -> bool,
    ) -> Vec<Arc<Instance>> {
        let postings = all_of.iter().map(|key| self.tenants.get(tenant)?.keys.posting(&self.options, key));
        let mut postings = postings.collect::<Option<Vec<_>>>().unwrap_or_default();
        postings.sort_unstable_by_key(|posting| posting.len());
        let Some((fewest, others)) = postings.split_first() else { return Vec::new() };
        let common = (!others.is_empty()).then(|| {
            let mut slots = Slots::union(&[*fewest]);
            others.iter().for_each(|other| slots.intersect(&[*other]));
            slots
        });
        let found = common.as_ref().map_or(*fewest, Posting::List).iter().map(|slot| self.instance(slot));
        found.filter(|found| fits(found)).take(limit).cloned().collect()
    }

    /// The tenants that have instances.
    pub fn tenants_with_instances(&self) -> impl Iterator<Item = &TenantId> {
        self.tenants.keys()
    }

    /// The services that the viewer sees, and whose names are this one in lower case.
    pub fn spellings(&self, tenant: &TenantId, lower_case: &str, viewer: &Viewer) -> Vec<&str> {
        let (folded, statuses) = (vec![FoldedText::name_in_any_case(lower_case)], Status::ALL.to_vec());
        let mut left = self.find(tenant, &Filter { folded, statuses, viewer: viewer.clone(), ..Filter::default() });
        let mut names = Vec::new();
        while let Some(slot) = left.first().filter(|_| names.len() < SPELLINGS_MAX) {
            let name = self.instance(slot).registration().name;
            left = left.without(Property::Name(name)).unwrap_or_default();
            names.push(name);
        }
        names
    }

    pub fn has_service(&self, tenant: &TenantId, name: &str) -> bool {
        self.index(tenant).is_some_and(|index| index.posting(Property::Name(name)).is_some())
    }

    /// Whether all registered services fit whose names differ from this one at most in case, or have its DNS label.
    pub fn all_spellings(&self, tenant: &TenantId, name: &str, fits: impl Fn(&str) -> bool) -> bool {
        let Some(index) = self.index(tenant) else { return true };
        let (lower, label) = (name.to_lowercase(), fold(name));
        let label = label.as_deref().unwrap_or(&lower);
        let plain = [label, lower.as_str()].into_iter().filter(|name| self.has_service(tenant, name));
        let groups =
            index.groups_with(Property::FoldedName(label)).chain(index.groups_with(Property::LowerCaseName(&lower)));
        let others = groups.filter_map(|members| members.iter().next());
        plain.chain(others.map(|slot| self.instance(slot).registration().name)).all(fits)
    }

    /// Whether the actor may change every instance of an owner.
    pub fn may_change_all_of(&self, tenant: &TenantId, owner: &str, actor: &Actor) -> bool {
        let Some(index) = self.index(tenant) else { return true };
        let mut slots = index.groups_with(Property::Owner(owner)).flat_map(Posting::iter);
        slots.all(|slot| actor.may_change(self.instance(slot)))
    }

    /// The slots of a tenant's instances that meet the condition.
    pub(crate) fn look_up(&self, tenant: &TenantId, lookup: &Lookup) -> Slots {
        let Some(tenant) = self.tenants.get(tenant) else { return Slots::default() };
        let Found { groups, slots } = self.evaluate(tenant, lookup);
        either(tenant.index.members(&groups), slots)
    }

    fn evaluate(&self, tenant: &Tenant, lookup: &Lookup) -> Found {
        let single = |slots: Option<Posting<'_>>| Found { slots: Slots::union(slots.as_slice()), ..Found::default() };
        let whole = |groups: Slots| Found { groups, ..Found::default() };
        let with = |property| whole(Slots::union(tenant.index.posting(property).as_slice()));
        match lookup {
            Lookup::All(parts) => {
                let found =
                    parts.iter().map(|part| self.evaluate(tenant, part)).reduce(|a, b| self.in_both(tenant, a, &b));
                found.unwrap_or_else(|| whole(Slots::Many(tenant.index.all_groups().clone())))
            }
            Lookup::Any(parts) => {
                let found: Vec<_> = parts.iter().map(|part| self.evaluate(tenant, part)).collect();
                let union = |of: fn(&Found) -> &Slots| {
                    let filled = found.iter().map(of).filter(|slots| !slots.is_empty());
                    Slots::union(&filled.map(Posting::List).collect::<Vec<_>>())
                };
                Found { groups: union(|one| &one.groups), slots: union(|one| &one.slots) }
            }
            Lookup::Not(part) => {
                let Found { groups, slots } = self.evaluate(tenant, part);
                let mut others = tenant.index.members(&Slots::Many(tenant.index.all_groups().clone()));
                others.subtract(Posting::List(&either(tenant.index.members(&groups), slots)));
                Found { slots: others, ..Found::default() }
            }
            Lookup::Key(key) => single(tenant.keys.posting(&self.options, key)),
            Lookup::AnyKey(source, texts) => {
                self.evaluate(tenant, &Lookup::Any(texts.iter().map(|text| Lookup::Key(source.key(text))).collect()))
            }
            Lookup::Id(id) => single(tenant.ids.get(&**id).copied().map(Posting::One)),
            Lookup::Name(name) => with(Property::Name(name)),
            Lookup::NameInAnyCase(name) => {
                whole(either(with(Property::Name(name)).groups, with(Property::LowerCaseName(name)).groups))
            }
            Lookup::Tag(tag) => with(Property::Tag(tag)),
            Lookup::Label(key, value) => with(Property::Label(key, value)),
            Lookup::LabelKey(key) => with(Property::LabelKey(key)),
            Lookup::Version(version) => with(Property::Version(version)),
            Lookup::Region(region) => with(Property::Region(region)),
            Lookup::Zone(zone) => with(Property::Zone(zone)),
        }
    }

    fn in_both(&self, tenant: &Tenant, mut a: Found, b: &Found) -> Found {
        let mixed = either(self.in_groups(tenant, &a.slots, &b.groups), self.in_groups(tenant, &b.slots, &a.groups));
        a.groups.intersect(&[Posting::List(&b.groups)]);
        a.slots.intersect(&[Posting::List(&b.slots)]);
        Found { groups: a.groups, slots: either(a.slots, mixed) }
    }

    /// The slots that belong to one of the groups. It goes through whichever are fewer.
    fn in_groups(&self, tenant: &Tenant, slots: &Slots, groups: &Slots) -> Slots {
        if slots.len() <= groups.len() {
            let is_member = |slot: &Slot| groups.contains(self.groups[*slot as usize]);
            return Slots::from_sorted(slots.iter().filter(is_member).collect());
        }
        let mut members = tenant.index.members(groups);
        members.intersect(&[Posting::List(slots)]);
        members
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::state::MemoryCheckpoint;
    use crate::{
        ClusterTime, Command, Condition, Filter, InstanceId, KeySource, Metadata, Options, Proposal, Query, Ranking,
        Registration, ServiceName, Sort, Status, Term, WallTime,
    };

    /// Some instances have one of these keys twice.
    static PATH: KeySource = KeySource {
        name: "path",
        reads_only_registration: true,
        texts: |_, registration, each| registration.url.split('/').for_each(each),
    };
    static STATUS: KeySource = KeySource {
        name: "status",
        reads_only_registration: false,
        texts: |instance, _, each| each(instance.status().as_str()),
    };
    static SOURCES: [&KeySource; 2] = [&PATH, &STATUS];

    fn options() -> Options {
        Options { keys: &SOURCES, ..Options::default() }
    }

    fn tenant() -> TenantId {
        TenantId::parse("t").unwrap()
    }

    fn text(number: u32) -> Box<str> {
        number.to_string().into()
    }

    fn register(id: u32, n: u32) -> Command {
        let (id, name) = (InstanceId::parse(&text(id)).unwrap(), ServiceName::parse(&text(n % 2)).unwrap());
        let mut registration = Registration::new(id, name, &format!("http://h/{}/{n}", n % 3), 1_000);
        registration.tags = [text(n % 5)].into();
        registration.metadata = Metadata::new([(&*text(n % 4), MetadataValue::Text(&text(n % 7)))]);
        registration.version = Some(text(n % 3));
        (registration.extras.region, registration.extras.zone) = (Some(text(n % 4)), Some(text(n % 6)));
        Command::register(tenant(), registration.pack(), Condition::None)
    }

    /// The state after these commands, and that of a node which loads it.
    fn states(commands: Vec<Command>) -> [State; 2] {
        let (mut state, mut kept) = (State::for_test(options()), MemoryCheckpoint::default());
        state.apply(Term(1), &Proposal { stamp: ClusterTime(0), wall: WallTime(0), commands, once: Vec::new() });
        kept.write(state.take_delta());
        [state, kept.restore(options()).unwrap()]
    }

    fn command() -> impl Strategy<Value = Command> {
        (0..500u32, 0..300u32, 0..5).prop_map(|(number, content, action)| {
            let (id, status) = (InstanceId::parse(&text(number)).unwrap(), Some(Status::Error));
            match action {
                0 => Command::deregister(tenant(), id, None, Condition::None),
                1 => Command::Heartbeat { tenant: tenant(), id, lease: None, status, metadata: None, by: None },
                _ => register(number, content),
            }
        })
    }

    fn lookup() -> impl Strategy<Value = Lookup> {
        let leaf = (0..13, 0..4u32).prop_map(|(kind, n)| match kind {
            0 => Lookup::Id(text(n)),
            1 => Lookup::Name(text(n)),
            2 => Lookup::Tag(text(n)),
            3 => Lookup::Label(text(n), text(1)),
            4 => Lookup::LabelKey(text(n)),
            5 => Lookup::Version(text(n)),
            6 => Lookup::Region(text(n)),
            7 => Lookup::Zone(text(n)),
            8 => Lookup::Key(STATUS.key("error")),
            9 => Lookup::Key(STATUS.key("active")),
            _ => Lookup::Key(PATH.key(&text(n))),
        });
        leaf.prop_recursive(3, 12, 3, |part| {
            let not = part.clone().prop_map(|part| Lookup::Not(Box::new(part)));
            prop_oneof![not, vec(part.clone(), 0..3).prop_map(Lookup::All), vec(part, 0..4).prop_map(Lookup::Any)]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]
        #[test]
        fn lookup_finds_what_a_scan_finds(commands in vec(command(), 0..1_500), lookups in vec(lookup(), 30)) {
            for state in states(commands) {
                state.assert_consistent();
                for lookup in &lookups {
                    let filter = Filter { lookup: Some(lookup.clone()), ..Filter::default() };
                    let scanned: Vec<_> = state.instances_after(None).filter(|it| filter.matches(it)).collect();
                    let (sort, ranking) = (Sort::Id, Ranking::default());
                    let page = state.query(&Query { tenant: tenant(), filter, sort, ranking, after: None, limit: 500 });
                    prop_assert!(page.found.iter().map(|view| &view.instance).eq(scanned), "{lookup:?}");
                }
            }
        }
    }

    #[test]
    fn search_by_keys_reads_only_what_it_returns() {
        for state in states((0..1_000).map(|n| register(n, n)).collect()) {
            let (shared, own, unknown) = (PATH.key("h"), PATH.key("777"), STATUS.key("777"));
            for (keys, count) in [(&[&shared][..], 2), (&[&shared, &own], 1), (&[&shared, &unknown], 0)] {
                let read = Cell::new(0);
                let found = state.with_keys(&tenant(), keys, 2, |_| {
                    read.set(read.get() + 1);
                    true
                });
                assert_eq!((found.len(), read.get()), (count, count), "{keys:?}");
            }
            assert!(state.with_keys(&TenantId::parse("other").unwrap(), &[&own], 2, |_| true).is_empty());
        }
    }
}

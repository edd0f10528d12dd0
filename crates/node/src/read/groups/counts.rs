//! The counts of each service. The node can change them by one instance at a time, so it need not count again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use rollcall_api::selection::STATUSES;
use rollcall_registry::{
    Change, ChangeKind, Filter, Instance, InstanceView, RegistrationView, Revision, Status, WallTime,
};

use super::{Group, GroupShare, GroupSort, StatusCounts};
use crate::api_types::to_api_status;
use crate::background::alerts::InstanceCondition;

/// Most versions and most zones of one group. A client that registers a new version each time must not make answers
/// large.
const SHARES_MAX: usize = 100;

/// The instances from which clients choose, the best choice first: those of each status, and then the suspects of
/// each status. This is the order of [`rollcall_api::selection::selectable`].
const CHOICES: usize = 2 * STATUSES.len();

const COUNTED: &str = "an instance is counted before it is removed";

/// What one instance adds to the counts.
#[derive(Clone, Copy, Debug)]
struct Unit {
    status: Status,
    is_suspect: bool,
    weight: u64,
    /// Its place among the choices. None if clients do not choose it.
    choice: Option<usize>,
}

impl Unit {
    fn new(instance: &Instance, weight: u32) -> Self {
        let (status, is_suspect) = (instance.status(), instance.is_suspect());
        let position = STATUSES.iter().position(|selectable| *selectable == to_api_status(status));
        let choice = position.map(|position| if is_suspect { STATUSES.len() + position } else { position });
        Self { status, is_suspect, weight: u64::from(weight), choice }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Add,
    Remove,
}

impl Step {
    fn apply(self, sum: &mut u64, amount: u64) {
        *sum = match self {
            Self::Add => *sum + amount,
            Self::Remove => sum.checked_sub(amount).expect(COUNTED),
        };
    }
}

/// The counts of the instances with the same version or zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ShareCounts {
    instances: u64,
    statuses: StatusCounts,
    /// The sums of their weights, by their place among the choices.
    weights: [u64; CHOICES],
}

impl ShareCounts {
    fn count(&mut self, unit: Unit, step: Step) {
        step.apply(&mut self.instances, 1);
        step.apply(&mut self.statuses.0[unit.status as usize], 1);
        if let Some(choice) = unit.choice {
            step.apply(&mut self.weights[choice], unit.weight);
        }
    }
}

/// The counts by version or zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Shares {
    by_value: HashMap<Box<str>, ShareCounts>,
    /// Many instances have no version or zone. Outside the map, they need no hash and no comparison.
    without_value: ShareCounts,
}

impl Shares {
    fn count(&mut self, value: Option<&str>, unit: Unit, step: Step) {
        let Some(value) = value.filter(|value| !value.is_empty()) else {
            return self.without_value.count(unit, step);
        };
        let counts = match self.by_value.get_mut(value) {
            Some(counts) => counts,
            None => self.by_value.entry(value.into()).or_default(),
        };
        counts.count(unit, step);
        if counts.instances == 0 {
            self.by_value.remove(value);
        }
    }

    fn len(&self) -> usize {
        self.by_value.len() + usize::from(self.without_value.instances > 0)
    }

    /// The parts with the most instances come first.
    fn largest(&self, chosen: Option<usize>) -> Vec<GroupShare> {
        let without_value = Some((None, &self.without_value)).filter(|(_, counts)| counts.instances > 0);
        let by_value = self.by_value.iter().map(|(value, counts)| (Some(&**value), counts));
        let mut shares: Vec<_> = by_value.chain(without_value).collect();
        shares.sort_unstable_by_key(|(value, counts)| (Reverse(counts.instances), *value));
        shares.truncate(SHARES_MAX);
        let share = |(value, counts): (Option<&str>, &ShareCounts)| GroupShare {
            value: value.map(Into::into),
            instances: counts.instances,
            statuses: counts.statuses,
            weight: chosen.map_or(0, |choice| counts.weights[choice]),
        };
        shares.into_iter().map(share).collect()
    }
}

/// The matching instances of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ServiceCounts {
    instances: u64,
    pub(super) statuses: StatusCounts,
    pub(super) suspects: u64,
    /// By their place among the choices.
    choices: [u64; CHOICES],
    versions: Shares,
    zones: Shares,
    changed: (Revision, WallTime),
}

impl ServiceCounts {
    fn count(&mut self, side: &Side<'_>, step: Step) {
        let unit = Unit::new(side.instance, side.weight);
        step.apply(&mut self.instances, 1);
        step.apply(&mut self.statuses.0[unit.status as usize], 1);
        step.apply(&mut self.suspects, u64::from(unit.is_suspect));
        if let Some(choice) = unit.choice {
            step.apply(&mut self.choices[choice], 1);
        }
        self.versions.count(side.version, unit, step);
        self.zones.count(side.zone, unit, step);
    }

    fn note_change(&mut self, revision: Revision, at: WallTime) {
        self.changed = self.changed.max((revision, at));
    }

    /// A measure of the memory that it takes.
    fn size(&self) -> usize {
        1 + self.versions.len() + self.zones.len()
    }

    /// The first part of the service's position in an order.
    pub(super) fn order(&self, sort: GroupSort) -> Reverse<[u64; 5]> {
        // In millionths, rounded up, so that one instance of many still counts.
        let share = |count: u64| count.saturating_mul(1_000_000).div_ceil(self.instances.max(1));
        Reverse(match sort {
            GroupSort::Worst => [
                share(self.statuses.get(Status::Error)),
                share(self.statuses.get(Status::Degraded)),
                share(self.statuses.get(Status::Offline)),
                share(self.suspects),
                share(self.statuses.get(Status::Maintenance)),
            ],
            GroupSort::Name => [0; 5],
            GroupSort::Size => [self.instances, 0, 0, 0, 0],
            GroupSort::Changed => [self.changed.0.0, 0, 0, 0, 0],
        })
    }

    pub(super) fn group(&self, name: &str) -> Group {
        // Clients choose from the first choice that has any instances.
        let chosen = self.choices.iter().position(|instances| *instances > 0);
        Group {
            name: name.into(),
            instances: self.instances,
            statuses: self.statuses,
            suspects: self.suspects,
            versions: self.versions.largest(chosen),
            zones: self.zones.largest(chosen),
            changed: self.changed.0,
            changed_at: self.changed.1,
        }
    }
}

/// An instance with the counted fields of its registration. To read them takes longer than to count them.
#[derive(Debug)]
struct Side<'a> {
    instance: &'a Instance,
    name: &'a str,
    version: Option<&'a str>,
    zone: Option<&'a str>,
    weight: u32,
}

impl<'a> Side<'a> {
    fn new(instance: &'a Instance, registration: &RegistrationView<'a>) -> Self {
        let &RegistrationView { name, version, weight, .. } = registration;
        Self { instance, name, version, zone: registration.extras.zone, weight }
    }
}

/// The instance before and after a change, where it matches a filter.
#[derive(Debug)]
pub(super) struct MatchingSides<'a> {
    before: Option<Side<'a>>,
    after: Option<Side<'a>>,
}

impl<'a> MatchingSides<'a> {
    /// None if it matches neither before nor after.
    pub(super) fn new(change: &Change<'a>, filter: &Filter) -> Option<Self> {
        let matching = |side: Option<&'a Arc<Instance>>| {
            let instance: &'a Instance = side?;
            let registration = instance.registration();
            filter.matches_with(instance, &registration).then(|| Side::new(instance, &registration))
        };
        let (before, after) = (matching(change.before), matching(change.after));
        (before.is_some() || after.is_some()).then_some(Self { before, after })
    }

    /// Whether the instance came into a bad status, or expired.
    pub(super) fn has_new_problem(&self, kind: ChangeKind) -> bool {
        // A start has the status `error` before its first failed check too.
        let before = self.before.as_ref().map(|side| side.instance.status());
        let changed = self.after.as_ref().filter(|side| Some(side.instance.status()) != before);
        kind == ChangeKind::Expired
            || changed.is_some_and(|side| !InstanceCondition::for_instance(side.instance).is_harmless())
    }
}

/// The latest time in an instance.
fn last_known_time(instance: &Instance) -> WallTime {
    let ordered = instance.rare.orders().all().map(|given| given.order.since);
    let checked = instance.rare.checks().iter().map(|check| check.since);
    ordered.chain(checked).fold(instance.registered_at, WallTime::max)
}

/// All services, by name. A copy shares its parts until they change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Services(BTreeMap<Arc<str>, Arc<ServiceCounts>>);

impl Services {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &ServiceCounts)> {
        self.0.iter().map(|(name, service)| (&**name, &**service))
    }

    /// A measure of the memory that they take.
    pub(super) fn size(&self) -> usize {
        self.0.values().map(|service| service.size()).sum()
    }

    fn open(&mut self, name: &str) -> &mut ServiceCounts {
        if !self.0.contains_key(name) {
            self.0.insert(name.into(), Arc::default());
        }
        Arc::make_mut(self.0.get_mut(name).expect("it has just been added"))
    }

    /// Adds instances in the order of their ids. Instances of one service often follow each other.
    pub(super) fn add(&mut self, found: &[InstanceView]) {
        let mut each = found.iter().map(|view| Side::new(&view.instance, &view.instance.registration())).peekable();
        while let Some(&Side { name, .. }) = each.peek() {
            let service = self.open(name);
            while let Some(side) = each.next_if(|next| next.name == name) {
                service.count(&side, Step::Add);
                service.note_change(side.instance.revision, last_known_time(side.instance));
            }
        }
    }

    /// Counts an instance no longer as it was before a change.
    fn remove(&mut self, change: &Change<'_>, before: &Side<'_>) {
        let service = Arc::make_mut(self.0.get_mut(before.name).expect(COUNTED));
        service.count(before, Step::Remove);
        if service.instances == 0 {
            self.0.remove(before.name);
        } else if change.after.is_none() {
            service.note_change(change.revision, change.wall);
        }
    }

    /// Counts an instance as it is after a change, and no longer as it was before.
    pub(super) fn apply(&mut self, change: &Change<'_>, MatchingSides { before, after }: &MatchingSides<'_>) {
        // Name, version, zone and weight change only by a registration, which grants a new lease.
        let counted = |Side { instance, .. }: &Side<'_>| (instance.lease, instance.status(), instance.is_suspect());
        let both = before.as_ref().zip(after.as_ref());
        let is_same = both.is_some_and(|(before, after)| counted(before) == counted(after));
        if let Some(after) = after {
            let service = self.open(after.name);
            if !is_same {
                service.count(after, Step::Add);
            }
            service.note_change(change.revision, change.wall);
        }
        if let Some(before) = before.as_ref().filter(|_| !is_same) {
            self.remove(change, before);
        }
    }

    /// A service also changes when an instance leaves it.
    pub(super) fn note_removal(&mut self, change: &Change<'_>) {
        if let Some(service) = self.0.get_mut(change.instance().registration().name) {
            Arc::make_mut(service).note_change(change.revision, change.wall);
        }
    }
}

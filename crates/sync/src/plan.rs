//! What must change so that one registry has a copy of each original of the other. Time is an argument, and nothing
//! here does I/O.
//!
//! - Only an original is copied. So no copy of a copy can appear, whatever the order in which both directions run.
//! - An instance without this origin is never changed, whatever its id.
//! - A copy is removed only if its original is known to be gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::marks::copy_id;

/// How long a registry that has lost its data may need until its instances are back. A Consul agent registers its
/// services again within a minute, and in the largest clusters within ten.
pub(crate) const RETURN_TIME_MAX: Duration = Duration::from_secs(600);

/// What is compared of an instance. A copy is current if it equals its original.
pub(crate) trait Item: Clone + PartialEq {
    fn service(&self) -> &str;

    /// Host and port.
    fn address(&self) -> String;

    /// For the operator.
    fn status(&self) -> String;

    /// Whether it gets traffic.
    fn is_offered(&self) -> bool;

    fn differs_only_in_status(&self, other: &Self) -> bool;
}

/// An instance in one of the registries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry<I> {
    pub(crate) instance: I,
    /// The registry of the original, if this is a copy.
    pub(crate) copied_from: Option<String>,
}

/// By id.
pub(crate) type Entries<I> = BTreeMap<String, Entry<I>>;

/// What is known about the registry of the originals.
#[derive(Clone, Debug)]
pub(crate) struct Listing<I> {
    pub(crate) entries: Entries<I>,
    /// Whether the entries have all instances of a service.
    pub(crate) known: BTreeMap<String, bool>,
    /// The same for each service that is not in `known`.
    pub(crate) knows_others: bool,
    /// The ids of copies whose originals may be gone. They are not renewed.
    pub(crate) doubtful: BTreeSet<String>,
    /// Makes the id of a copy from the origin and the id of an entry.
    pub(crate) copy_id: fn(&str, &str) -> String,
}

impl<I> Default for Listing<I> {
    fn default() -> Self {
        Self {
            entries: Entries::new(),
            known: BTreeMap::new(),
            knows_others: false,
            doubtful: BTreeSet::new(),
            copy_id,
        }
    }
}

impl<I> Listing<I> {
    fn knows(&self, service: &str) -> bool {
        self.known.get(service).copied().unwrap_or(self.knows_others)
    }
}

/// A change of one copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Step<I> {
    pub(crate) id: String,
    /// None if there is no copy yet.
    pub(crate) before: Option<I>,
    /// None if the copy must be removed.
    pub(crate) after: Option<I>,
}

impl<I: Item> Step<I> {
    pub(crate) fn is_removal(&self) -> bool {
        self.after.is_none()
    }

    /// Whether clients send requests to a wrong place until this is done.
    pub(crate) fn stops_traffic(&self) -> bool {
        self.before.as_ref().is_some_and(I::is_offered) && !self.after.as_ref().is_some_and(I::is_offered)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan<I> {
    pub(crate) steps: Vec<Step<I>>,
    /// The copies whose originals are there. Only their leases are renewed.
    pub(crate) present: Vec<String>,
}

/// Compares the originals with the registry of their copies. `origin` is the name of the originals' registry.
pub(crate) fn plan<I: Item>(originals: &Listing<I>, there: &Entries<I>, origin: &str) -> Plan<I> {
    let (mut plan, mut wanted) = (Plan { steps: Vec::new(), present: Vec::new() }, BTreeSet::new());
    let is_original = |entry: &Entry<I>| entry.copied_from.is_none() && originals.knows(entry.instance.service());
    for (id, entry) in originals.entries.iter().filter(|(_, entry)| is_original(entry)) {
        let id = (originals.copy_id)(origin, id);
        let original = &entry.instance;
        let copy = there.get(&id);
        if copy.is_some_and(|copy| !is_copy(copy, origin)) {
            continue;
        }
        let copy = copy.map(|copy| &copy.instance);
        if copy != Some(original) {
            plan.steps.push(Step { id: id.clone(), before: copy.cloned(), after: Some(original.clone()) });
        }
        if !originals.doubtful.contains(&id) {
            plan.present.push(id.clone());
        }
        wanted.insert(id);
    }
    for (id, copy) in there.iter().filter(|(id, copy)| is_copy(copy, origin) && !wanted.contains(*id)) {
        if originals.knows(copy.instance.service()) {
            plan.steps.push(Step { id: id.clone(), before: Some(copy.instance.clone()), after: None });
        }
    }
    plan
}

pub(crate) fn is_copy<I>(entry: &Entry<I>, origin: &str) -> bool {
    entry.copied_from.as_deref() == Some(origin)
}

/// Notes that a step was done.
pub(crate) fn apply<I>(there: &mut Entries<I>, step: Step<I>, origin: &str) {
    match step.after {
        Some(instance) => {
            there.insert(step.id, Entry { instance, copied_from: Some(origin.to_owned()) });
        }
        None => drop(there.remove(&step.id)),
    }
}

/// How far a registry has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// The cluster that counts. A restored registry is another one. None if the registry names none.
    pub(crate) cluster: Option<String>,
    /// Rises with the changes.
    pub(crate) index: u64,
}

/// Delays removals while a registry may have lost its data. Its instances then come back one after another.
#[derive(Debug, Default)]
pub(crate) struct Caution {
    position: Position,
    until: Option<Instant>,
}

impl Caution {
    /// Takes the position of the registry. Its index goes back, or its cluster changes, only if the registry has lost
    /// or restored its data.
    pub(crate) fn note_position(&mut self, position: Position, now: Instant) {
        let mut clusters = self.position.cluster.iter().zip(&position.cluster);
        if position.index < self.position.index || clusters.any(|(before, now)| before != now) {
            self.until = Some(now + RETURN_TIME_MAX);
        }
        self.position = position;
    }

    /// Takes how many of the copies have no original when this process begins. It cannot know what happened before.
    pub(crate) fn note_start(&mut self, missing: usize, copies: usize, now: Instant) {
        if missing * 2 > copies {
            self.until = Some(now + RETURN_TIME_MAX);
        }
    }

    pub(crate) fn is_needed(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use rollcall_client::api::Host;

    use super::*;
    use crate::consul::instance::{Entries, Entry, Instance, Listing, Status};

    const NOTHING: Plan<Instance> = Plan { steps: Vec::new(), present: Vec::new() };

    const ORIGINS: [&str; 2] = ["consul:dc1", "rollcall:default"];

    fn instance(service: &str, port: u16, status: Status) -> Instance {
        Instance {
            service: service.to_owned(),
            host: Host::Ip([10, 0, 0, 5].into()),
            port,
            tags: BTreeSet::new(),
            meta: BTreeMap::new(),
            weight: 1,
            status,
        }
    }

    fn original(service: &str, port: u16) -> Entry {
        Entry { instance: instance(service, port, Status::Passing), copied_from: None }
    }

    fn listing(entries: impl IntoIterator<Item = (&'static str, Entry)>) -> Listing {
        let entries = entries.into_iter().map(|(id, entry)| (id.to_owned(), entry)).collect();
        Listing { entries, knows_others: true, ..Listing::default() }
    }

    /// Two registries with copies in both directions.
    struct Pair([Listing; 2]);

    impl Pair {
        /// Copies from one registry to the other, and returns the number of steps.
        fn copy(&mut self, from: usize) -> usize {
            let steps = plan(&self.0[from], &self.0[1 - from].entries, ORIGINS[from]).steps;
            let count = steps.len();
            steps.into_iter().for_each(|step| apply(&mut self.0[1 - from].entries, step, ORIGINS[from]));
            count
        }
    }

    /// A generator that needs no library: Knuth's constants for 64 bits.
    struct Random(u64);

    impl Random {
        fn below(&mut self, end: u64) -> u64 {
            self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (self.0 >> 33) % end
        }
    }

    #[test]
    fn copies_in_both_directions_reach_a_fixed_point_without_copies_of_copies() {
        const STATUSES: [Status; 4] = [Status::Passing, Status::Warning, Status::Critical, Status::Maintenance];
        for seed in 0..300 {
            let (mut random, mut pair) = (Random(seed), Pair([listing([]), listing([])]));
            let mut originals = [Entries::new(), Entries::new()];
            for _ in 0..60 {
                let side = random.below(2) as usize;
                match random.below(4) {
                    0 => {
                        pair.copy(side);
                    }
                    1 => {
                        let id = random.below(6).to_string();
                        originals[side].remove(&id);
                        pair.0[side].entries.remove(&id);
                    }
                    _ => {
                        let service = ["orders", "web"][random.below(2) as usize];
                        let status = STATUSES[random.below(4) as usize];
                        let instance = instance(service, random.below(3) as u16, status);
                        let (id, entry) = (random.below(6).to_string(), Entry { instance, copied_from: None });
                        originals[side].insert(id.clone(), entry.clone());
                        pair.0[side].entries.insert(id, entry);
                    }
                }
            }
            pair.copy(0);
            pair.copy(1);
            assert_eq!([pair.copy(0), pair.copy(1)], [0, 0], "seed {seed} reaches no fixed point");
            for side in 0..2 {
                let mut expected = originals[side].clone();
                expected.extend(originals[1 - side].iter().map(|(id, entry)| {
                    let copied_from = Some(ORIGINS[1 - side].to_owned());
                    (copy_id(ORIGINS[1 - side], id), Entry { instance: entry.instance.clone(), copied_from })
                }));
                assert_eq!(pair.0[side].entries, expected, "seed {seed}, side {side}");
            }
        }
    }

    #[test]
    fn copy_stays_while_its_service_is_unknown_and_is_not_renewed() {
        let mut there = Entries::new();
        let mut originals = listing([("a", original("web", 1)), ("b", original("orders", 1))]);
        for step in plan(&originals, &there, "x").steps {
            apply(&mut there, step, "x");
        }
        originals.entries.clear();
        for (service, removed) in [("web", "x:b"), ("orders", "x:a")] {
            originals.known = BTreeMap::from([(service.to_owned(), false)]);
            let plan = plan(&originals, &there, "x");
            assert_eq!(plan.steps.iter().map(|step| step.id.as_str()).collect::<Vec<_>>(), [removed]);
            assert!(plan.steps[0].is_removal() && plan.present.is_empty());
        }
        originals.knows_others = false;
        assert_eq!(plan(&originals, &there, "x"), NOTHING);
        originals.known.insert("web".to_owned(), true);
        assert_eq!(plan(&originals, &there, "x").steps.len(), 1);
    }

    #[test]
    fn instance_of_another_origin_is_never_changed() {
        let foreign = Entry { copied_from: Some("y".to_owned()), ..original("web", 2) };
        let there = Entries::from([("x:a".to_owned(), original("web", 1)), ("x:b".to_owned(), foreign)]);
        let originals = listing([("a", original("web", 3)), ("b", original("web", 3))]);
        assert_eq!(plan(&originals, &there, "x"), NOTHING);
        assert_eq!(plan(&listing([]), &there, "x"), NOTHING);
    }

    #[test]
    fn removals_wait_if_a_registry_may_have_lost_its_data() {
        let now = Instant::now();
        let at = |cluster: &str, index| {
            let cluster = Some(cluster.to_owned()).filter(|name| !name.is_empty());
            Position { cluster, index }
        };
        let after = |change: &dyn Fn(&mut Caution)| {
            let mut caution = Caution::default();
            caution.note_position(at("a", 7), now);
            change(&mut caution);
            (caution.is_needed(now), caution.is_needed(now + RETURN_TIME_MAX))
        };
        assert_eq!(after(&|caution| caution.note_position(at("a", 8), now)), (false, false));
        assert_eq!(after(&|caution| caution.note_position(at("a", 6), now)), (true, false));
        assert_eq!(after(&|caution| caution.note_position(at("b", 8), now)), (true, false));
        assert_eq!(after(&|caution| caution.note_position(at("", 8), now)), (false, false));
        assert_eq!(after(&|caution| caution.note_start(5, 10, now)), (false, false));
        assert_eq!(after(&|caution| caution.note_start(6, 10, now)), (true, false));
        assert_eq!(after(&|caution| caution.note_start(0, 0, now)), (false, false));
    }
}

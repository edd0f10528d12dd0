//! Tells when a dead instance has been replaced: a new one of its service begins to serve.
//!
//! A new instance takes the place of the dead ones at its own URL, or else of the service's oldest dead one. It also
//! ends all failed starts of its service, because those have left no place to fill. A supervisor restarts a killed
//! program at once, so the successor often comes before the old lease expires.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use rollcall_registry::{Instance, InstanceId, Revision, WallTime};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::condition::{ConditionChange, InstanceCondition};
use super::tracker::TRACKED_MAX;

/// The workers of a server share a URL too, but register within this time. It is also how late an expiry may be (P4).
const TOGETHER_MS: u64 = 1_000;

/// An instance that begins to serve so long after its registration has recovered, and is not new.
const NEW_MS_MAX: u64 = 600_000;

/// The hash of a tenant and a service.
type Service = u64;

/// The hash of a tenant, a service and a URL.
type Place = u64;

/// What a dead instance has left. The order keeps those of a service together, with the failed starts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Vacancy {
    service: Service,
    /// Whether it takes a successor of its own to fill it.
    pub(super) is_open: bool,
    revision: Revision,
    place: Place,
}

#[derive(Debug)]
pub(super) struct Successors {
    /// Secret, so that no client can end the alert of another service.
    seed: u64,
    /// When the instances that last began to serve had registered. Once the first table is full, it replaces the second.
    latest: [HashMap<Place, WallTime>; 2],
    /// The new instances that have filled no vacancy, by the time of their registration. In two tables as well.
    spare: [BTreeMap<(Service, WallTime, Place), InstanceId>; 2],
    by_service: BTreeMap<Vacancy, InstanceId>,
    by_place: BTreeSet<(Place, Vacancy)>,
}

impl Successors {
    pub(super) fn new() -> Self {
        let (latest, spare, by_service, by_place) = Default::default();
        Self { seed: rand::random(), latest, spare, by_service, by_place }
    }

    fn hashes(&self, instance: &Instance) -> (Service, Place) {
        let (registration, hash) =
            (instance.registration(), |seed, text: &str| xxh3_64_with_seed(text.as_bytes(), seed));
        let service = hash(hash(self.seed, instance.tenant.as_str()), registration.name);
        (service, hash(service, registration.url.trim_end_matches('/')))
    }

    fn latest_at(&self, place: Place) -> Option<WallTime> {
        self.latest.iter().find_map(|table| table.get(&place)).copied()
    }

    fn vacancies_at(&self, place: Place) -> impl Iterator<Item = Vacancy> + use<'_> {
        let from_here = self.by_place.range((place, first_vacancy(0))..);
        from_here.take_while(move |(at, _)| *at == place).map(|(_, vacancy)| *vacancy)
    }

    /// An instance begins to serve. Returns the dead ones whose place it takes.
    pub(super) fn serves(&mut self, ConditionChange { instance, wall, .. }: &ConditionChange) -> Vec<InstanceId> {
        let (service, place) = self.hashes(instance);
        let is_new = self.latest_at(place) != Some(instance.registered_at)
            && wall.0 < instance.registered_at.0.saturating_add(NEW_MS_MAX);
        if self.latest[0].len() >= TRACKED_MAX {
            self.latest.swap(0, 1);
            self.latest[0].clear();
        }
        self.latest[0].insert(place, instance.registered_at);

        let mut filled: Vec<_> = self.vacancies_at(place).collect();
        let mut is_spare = is_new && !filled.iter().any(|vacancy| vacancy.is_open);
        for vacancy in self.by_service.range(first_vacancy(service)..).map(|(vacancy, _)| *vacancy) {
            if !is_new || vacancy.service != service || vacancy.is_open && !std::mem::take(&mut is_spare) {
                break;
            }
            filled.push(vacancy);
        }
        if is_spare {
            if self.spare[0].len() >= TRACKED_MAX {
                self.spare = [BTreeMap::new(), std::mem::take(&mut self.spare[0])];
            }
            self.spare[0].insert((service, instance.registered_at, place), instance.key().1);
        }
        filled.into_iter().filter_map(|vacancy| self.forget(vacancy)).collect()
    }

    pub(super) fn dead_in_place_of(&self, instance: &Instance) -> impl Iterator<Item = &InstanceId> + use<'_> {
        self.vacancies_at(self.hashes(instance).1).filter_map(|vacancy| self.by_service.get(&vacancy))
    }

    /// Whether a lease expires whose successor has come to the same URL since its last heartbeat. That is then used up.
    pub(super) fn take_restart(&mut self, change: &ConditionChange) -> bool {
        let (service, place) = self.hashes(&change.instance);
        let came =
            self.latest_at(place).filter(|at| earliest_successor(change).is_some_and(|earliest| *at >= earliest));
        let Some(registered_at) = came else { return false };
        for table in &mut self.spare {
            table.remove(&(service, registered_at, place));
        }
        true
    }

    /// If a lease expires: a new instance at another URL that has come since its last heartbeat.
    pub(super) fn take_spare(&mut self, change: &ConditionChange) -> Option<InstanceId> {
        let (service, earliest) = (self.hashes(&change.instance).0, earliest_successor(change)?);
        self.spare.iter_mut().find_map(|table| {
            let (key, _) = table.range((service, earliest, 0)..).next().filter(|(key, _)| key.0 == service)?;
            table.remove(&{ *key })
        })
    }

    /// Whether a later instance has begun to serve at the same URL.
    pub(super) fn was_restarted(&self, instance: &Instance) -> bool {
        let earliest = instance.registered_at.0.saturating_add(TOGETHER_MS);
        self.latest_at(self.hashes(instance).1).is_some_and(|registered_at| registered_at.0 >= earliest)
    }

    /// Remembers an instance if the change leaves it dead, until [`Self::forget`] or its successor.
    pub(super) fn remember(&mut self, change: &ConditionChange, has_served: bool) -> Option<Vacancy> {
        // An instance of Consul stays registered with a failed check after its program is gone.
        let is_silent = has_served && !change.now.is_harmless() && change.instance.shows_no_sign_of_life();
        if !(is_silent || change.now.is_final() || change.now == InstanceCondition::Offline) {
            return None;
        }
        let (service, place) = self.hashes(&change.instance);
        Some(self.insert(
            Vacancy { service, is_open: has_served, revision: change.revision, place },
            change.instance.key().1,
        ))
    }

    /// The instance stays known at its URL, but takes no successor from another dead one.
    pub(super) fn close(&mut self, vacancy: Vacancy) -> Option<Vacancy> {
        let id = self.forget(vacancy)?;
        Some(self.insert(Vacancy { is_open: false, ..vacancy }, id))
    }

    fn insert(&mut self, vacancy: Vacancy, id: InstanceId) -> Vacancy {
        self.by_place.insert((vacancy.place, vacancy));
        self.by_service.insert(vacancy, id);
        vacancy
    }

    pub(super) fn forget(&mut self, vacancy: Vacancy) -> Option<InstanceId> {
        self.by_place.remove(&(vacancy.place, vacancy));
        self.by_service.remove(&vacancy)
    }
}

fn first_vacancy(service: Service) -> Vacancy {
    Vacancy { service, is_open: false, revision: Revision(0), place: 0 }
}

/// If a lease expires: from when on a registration may be that of its successor.
fn earliest_successor(ConditionChange { instance, now, wall, .. }: &ConditionChange) -> Option<WallTime> {
    let offline_ms = match now {
        InstanceCondition::Expired => instance.registration.reap_after_ms(),
        InstanceCondition::Offline if instance.is_lapsed() => 0,
        _ => return None,
    };
    let silent_ms = u64::from(instance.registration.ttl_ms()) + u64::from(offline_ms) + TOGETHER_MS;
    Some(WallTime(wall.0.saturating_sub(silent_ms).max(instance.registered_at.0.saturating_add(TOGETHER_MS))))
}

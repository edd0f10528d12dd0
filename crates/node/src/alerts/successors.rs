//! Tells when a dead instance has been replaced: another one of its service serves at its URL.
//!
//! A supervisor restarts a killed program at once. So the successor often comes before the old lease expires.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use rollcall_registry::{Instance, InstanceId, WallTime};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::condition::{ConditionChange, InstanceCondition};
use super::tracker::TRACKED_MAX;

/// The workers of a server share a URL too, but register within this time. It is also how late an expiry may be (P4).
const TOGETHER_MS: u64 = 1_000;

/// The hash of a tenant, a service and a URL.
pub(super) type Place = u64;

#[derive(Debug)]
pub(super) struct Successors {
    /// Secret, so that no client can end the alert of another place.
    seed: u64,
    /// When the instances that last began to serve had registered. Once the first table is full, it replaces the second.
    latest: [HashMap<Place, WallTime>; 2],
    dead: BTreeMap<Place, BTreeSet<InstanceId>>,
}

impl Successors {
    pub(super) fn new() -> Self {
        Self { seed: rand::random(), latest: Default::default(), dead: BTreeMap::new() }
    }

    fn place(&self, instance: &Instance) -> Place {
        let registration = instance.registration();
        let texts = [instance.tenant.as_str(), registration.name, registration.url.trim_end_matches('/')];
        texts.iter().fold(self.seed, |seed, text| xxh3_64_with_seed(text.as_bytes(), seed))
    }

    /// An instance begins to serve. Returns the dead ones whose place it takes.
    pub(super) fn serves(&mut self, instance: &Instance) -> BTreeSet<InstanceId> {
        if self.latest[0].len() >= TRACKED_MAX {
            self.latest.swap(0, 1);
            self.latest[0].clear();
        }
        let place = self.place(instance);
        self.latest[0].insert(place, instance.registered_at);
        self.dead.remove(&place).unwrap_or_default()
    }

    pub(super) fn dead_in_place_of(&self, instance: &Instance) -> impl Iterator<Item = &InstanceId> + use<'_> {
        self.dead.get(&self.place(instance)).into_iter().flatten()
    }

    /// Whether a lease expires whose successor has come since its last heartbeat.
    pub(super) fn is_replaced(&self, ConditionChange { instance, now, wall, .. }: &ConditionChange) -> bool {
        let offline_ms = match now {
            InstanceCondition::Expired => instance.registration.reap_after_ms(),
            InstanceCondition::Offline if instance.is_lapsed() => 0,
            _ => return false,
        };
        let silent_ms = u64::from(instance.registration.ttl_ms()) + u64::from(offline_ms) + TOGETHER_MS;
        self.came_since(instance, wall.0.saturating_sub(silent_ms))
    }

    /// Whether a successor has served that was registered since this time.
    pub(super) fn came_since(&self, instance: &Instance, time: u64) -> bool {
        let earliest = time.max(instance.registered_at.0.saturating_add(TOGETHER_MS));
        let place = self.place(instance);
        self.latest
            .iter()
            .find_map(|table| table.get(&place))
            .is_some_and(|registered_at| registered_at.0 >= earliest)
    }

    /// Remembers an instance if the change leaves it dead, until [`Self::forget`] or its successor.
    pub(super) fn remember(&mut self, change: &ConditionChange) -> Option<Place> {
        let is_dead = change.now.is_final() || change.now == InstanceCondition::Offline;
        let place = is_dead.then(|| self.place(&change.instance))?;
        self.dead.entry(place).or_default().insert(change.instance.key().1);
        Some(place)
    }

    pub(super) fn forget(&mut self, place: Option<Place>, id: &InstanceId) {
        if let Some(place) = place
            && self.dead.get_mut(&place).is_some_and(|ids| ids.remove(id) && ids.is_empty())
        {
            self.dead.remove(&place);
        }
    }
}

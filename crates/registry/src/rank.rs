//! The score of an instance: a weighted mean of its capabilities, health, proximity and owner's trust. All numbers
//! are integers, so every node sorts results in the same order.
//!
//! A score changes only with a revision, a tenant setting or the query. The time of the last heartbeat has no
//! influence. The lease already covers it, and the order of a result must not change between its pages.

use hashbrown::HashTable;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::coordinates::{Coordinates, PERMILLE, nearness};
use crate::ids::TenantId;
use crate::index::numbers::Numbers;
use crate::index::property::Property;
use crate::index::slots::Slots;
use crate::instance::Instance;
use crate::query::Source;
use crate::query::matches::Matches;
use crate::registration::{RegistrationView, Status};
use crate::state::SettingsTable;

/// Proximity in thousandths.
const SAME_ZONE: u32 = PERMILLE;
const SAME_REGION: u32 = 800;
/// The two locations have no known field in common.
const UNKNOWN_PROXIMITY: u32 = 500;
const ELSEWHERE: u32 = 200;

/// The weight of each part in thousandths. Only their ratio matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "[u16; 4]", into = "[u16; 4]")]
pub struct RankWeights {
    capability: u16,
    health: u16,
    proximity: u16,
    trust: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("rank weights must be from 0 to 1, and not all 0")]
pub struct RankWeightsError;

impl Default for RankWeights {
    fn default() -> Self {
        Self { capability: 400, health: 300, proximity: 200, trust: 100 }
    }
}

impl TryFrom<[u16; 4]> for RankWeights {
    type Error = RankWeightsError;

    /// Takes the weights of capability, health, proximity and trust, in thousandths.
    fn try_from(weights: [u16; 4]) -> Result<Self, RankWeightsError> {
        let [capability, health, proximity, trust] = weights;
        let within = weights.iter().all(|weight| u32::from(*weight) <= PERMILLE);
        let weights = Self { capability, health, proximity, trust };
        if within && weights != (Self { capability: 0, health: 0, proximity: 0, trust: 0 }) {
            Ok(weights)
        } else {
            Err(RankWeightsError)
        }
    }
}

impl From<RankWeights> for [u16; 4] {
    fn from(weights: RankWeights) -> Self {
        let RankWeights { capability, health, proximity, trust } = weights;
        [capability, health, proximity, trust]
    }
}

/// How much an operator trusts an owner: 0 to 10 points, in hundredths of a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u16", into = "u16")]
pub struct Trust(u16);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("trust must be from 0 to 10")]
pub struct TrustError;

impl Trust {
    /// For an owner without a setting.
    const UNKNOWN: Self = Self(500);

    pub fn hundredths(self) -> u16 {
        self.0
    }

    /// Ten points are 1, so a hundredth of a point is a thousandth.
    fn permille(self) -> u32 {
        self.0.into()
    }
}

impl TryFrom<u16> for Trust {
    type Error = TrustError;

    fn try_from(hundredths: u16) -> Result<Self, TrustError> {
        if hundredths <= 1_000 { Ok(Self(hundredths)) } else { Err(TrustError) }
    }
}

impl From<Trust> for u16 {
    fn from(trust: Trust) -> Self {
        trust.0
    }
}

/// The location of an instance or a client. Each field may be unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Location {
    pub region: Option<Box<str>>,
    pub zone: Option<Box<str>>,
    pub coordinates: Option<Coordinates>,
}

impl Location {
    pub fn is_unknown(&self) -> bool {
        *self == Self::default()
    }

    pub fn from_registration(registration: &RegistrationView<'_>) -> Self {
        let text = |text: Option<&str>| text.map(Box::from);
        let extras = registration.extras;
        Self { region: text(extras.region), zone: text(extras.zone), coordinates: extras.coordinates }
    }

    /// The proximity of an instance in thousandths.
    pub(crate) fn proximity(&self, registration: &RegistrationView<'_>) -> u32 {
        let extras = registration.extras;
        let same = |own: Option<&str>, other: Option<&str>| Some(own? == other?);
        let region = same(self.region.as_deref(), extras.region);
        let zone = same(self.zone.as_deref(), extras.zone);
        // Zones with the same name in two regions are different zones.
        if zone == Some(true) && region != Some(false) {
            return SAME_ZONE;
        }
        let distance = self.coordinates.zip(extras.coordinates).map(|(own, other)| nearness(own, other));
        let named = match (region, zone) {
            (Some(true), _) => Some(SAME_REGION),
            (Some(false), _) | (None, Some(_)) => Some(ELSEWHERE),
            (None, None) => None,
        };
        named.max(distance).unwrap_or(UNKNOWN_PROXIMITY)
    }
}

/// The parameters of a ranking.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Ranking {
    /// Without weights, those of the tenant or the default count.
    pub weights: Option<RankWeights>,
    /// Capabilities that raise the score. An instance without them still matches.
    pub preferred: Vec<Box<str>>,
    /// The location of the client.
    pub requester: Location,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Score {
    /// In millionths.
    pub total: u32,
    /// Suspects sort after all other instances, whatever their total.
    pub suspect: bool,
    /// The parts, in thousandths.
    pub capability: u32,
    pub health: u32,
    pub proximity: u32,
    pub trust: u32,
}

impl Score {
    /// The sort key, highest first. Every instance that is not suspect is above all suspects.
    pub(crate) fn sort_key(&self) -> u32 {
        if self.suspect { self.total } else { self.total + PERMILLE * PERMILLE + 1 }
    }
}

fn health(status: Status) -> u32 {
    match status {
        Status::Active => PERMILLE,
        Status::Degraded => 500,
        Status::Maintenance => 300,
        Status::Error => 100,
        Status::Offline => 0,
    }
}

/// Computes scores from the parameters of a query and the settings of its tenant.
pub(crate) struct Ranker<'a> {
    ranking: &'a Ranking,
    weights: RankWeights,
    tenant: &'a TenantId,
    settings: &'a SettingsTable,
    /// Only health differs, so registrations need not be read.
    by_health_alone: bool,
}

impl<'a> Ranker<'a> {
    pub(crate) fn new(ranking: &'a Ranking, tenant: &'a TenantId, settings: &'a SettingsTable) -> Self {
        let weights = ranking.weights.or_else(|| settings.ranking(tenant)).unwrap_or_default();
        let by_health_alone =
            ranking.preferred.is_empty() && ranking.requester.is_unknown() && !settings.has_trusted_owners(tenant);
        Self { ranking, weights, tenant, settings, by_health_alone }
    }

    pub(crate) fn score(&self, instance: &Instance) -> Score {
        let health = health(instance.status());
        let (capability, proximity, trust) = if self.by_health_alone {
            (PERMILLE, UNKNOWN_PROXIMITY, Trust::UNKNOWN.permille())
        } else {
            let registration = instance.registration();
            let owner = registration.owner.and_then(|owner| self.settings.trust(self.tenant, owner));
            let trust = owner.unwrap_or(Trust::UNKNOWN).permille();
            (self.capability(&registration), self.ranking.requester.proximity(&registration), trust)
        };
        let RankWeights { capability: by_capability, health: by_health, proximity: by_proximity, trust: by_trust } =
            self.weights;
        let parts = [(by_capability, capability), (by_health, health), (by_proximity, proximity), (by_trust, trust)];
        let sum: u64 = parts.iter().map(|(weight, part)| u64::from(*weight) * u64::from(*part)).sum();
        let weights: u64 = parts.iter().map(|(weight, _)| u64::from(*weight)).sum();
        let total = (sum * u64::from(PERMILLE) / weights) as u32;
        Score { total, suspect: instance.is_suspect(), capability, health, proximity, trust }
    }

    /// The [`Score::sort_key`] of each match, in the order of their `slots`. Instances have the same score if they agree
    /// in health, owner, location and the number of preferred capabilities. So it reads only one of them.
    pub(crate) fn sort_keys(&self, source: &impl Source, found: &Matches<'_>, slots: &Slots) -> Vec<u32> {
        /// Spreads a small number over all bits of a hash.
        const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
        let preferred = self.ranking.preferred.iter().map(|name| found.with([Property::Capability(name)]).slots());
        let preferred: Vec<_> = preferred.filter(|able| !able.is_empty() && able.len() < slots.len()).collect();
        let (numbers, mut known) = (source.numbers(), HashTable::<(u64, u32)>::new());
        slots.map(|slot| {
            let Numbers { origin, status, is_suspect, .. } = numbers[slot as usize];
            let capabilities = preferred.iter().filter(|able| able.contains(slot)).count() as u64;
            let rest = (capabilities << 9 | (status as u64) << 1 | u64::from(is_suspect)).wrapping_mul(SPREAD);
            let hash = if self.by_health_alone { rest } else { rest ^ origin };
            if let Some((_, key)) = known.find(hash, |(other, _)| *other == hash) {
                return *key;
            }
            let key = self.score(source.instance_at(slot)).sort_key();
            known.insert_unique(hash, (hash, key), |(hash, _)| *hash);
            key
        })
    }

    /// The part of the preferred capabilities that the instance has.
    fn capability(&self, registration: &RegistrationView<'_>) -> u32 {
        let preferred = &self.ranking.preferred;
        if preferred.is_empty() {
            return PERMILLE;
        }
        let is_there = |name: &str| { registration.capabilities }.any(|own| own.name == name);
        let there = preferred.iter().filter(|name| is_there(name)).count();
        (there * PERMILLE as usize / preferred.len()) as u32
    }

    /// A hash of everything that decides the order. It changes with the query's parameters and with tenant settings.
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut hash = Xxh3::new();
        let mut text = |text: Option<&str>| {
            // A missing text has a length that no text can have.
            let length = text.map_or(u64::MAX, |text| text.len() as u64);
            hash.update(&length.to_le_bytes());
            hash.update(text.unwrap_or_default().as_bytes());
        };
        let Ranking { weights: _, preferred, requester: Location { region, zone, coordinates } } = self.ranking;
        preferred.iter().for_each(|name| text(Some(name)));
        text(None);
        [region, zone].into_iter().for_each(|name| text(name.as_deref()));
        let [latitude, longitude] = coordinates.map_or([i32::MAX; 2], Coordinates::micro_degrees);
        hash.update(&latitude.to_le_bytes());
        hash.update(&longitude.to_le_bytes());
        <[u16; 4]>::from(self.weights).into_iter().for_each(|weight| hash.update(&weight.to_le_bytes()));
        hash.update(&self.settings.trust_fingerprint(self.tenant).to_le_bytes());
        hash.digest()
    }
}

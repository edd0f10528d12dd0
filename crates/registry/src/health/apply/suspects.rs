//! Suspects: which instances the registry keeps although they are silent, and when it releases them.
//!
//! No lease ends earlier because of protection. All nodes decide alike, because they decide while they apply an
//! expiry, from deadlines, cluster time and the tenant's [`ProtectionState`]. Suspects are released one by one, the
//! oldest first, at the times in that state. [`super::holds`] brings silent checks here.

use std::collections::{BTreeMap, BTreeSet};

use super::holds::Stage;
use crate::health::lifetime::Presence;
use crate::health::protection::{Protection, ProtectionState, ProtectionStatus};
use crate::ids::{ClusterTime, Revision, TenantId};
use crate::index::Slot;
use crate::instance::Instance;
use crate::state::State;
use crate::state::schedule::DueSlot;
use crate::tenant_setting::{SettingContent, SettingKey, SettingOutcome, TenantSetting};

/// How often the state machine checks whether protection can end. Each check reads all leases of the tenant.
const REVIEW_MS: u64 = 1_000;

/// How much delay the releases may make up for.
const CATCH_UP_MS: u64 = 1_000;

/// How many seconds a forecast covers.
const FORECAST_S: usize = 60;

/// Data beside the tables, derived from the instances.
#[derive(Debug, Default)]
pub(crate) struct Suspects {
    /// The suspects of each tenant, the oldest first.
    by_tenant: BTreeMap<TenantId, BTreeSet<DueSlot>>,
    places: BTreeMap<Slot, DueSlot>,
    /// The last forecast for each tenant. Nodes may have different ones.
    forecasts: BTreeMap<TenantId, LapseForecast>,
}

impl Suspects {
    pub(crate) fn insert(&mut self, tenant: &TenantId, due_slot: DueSlot) {
        let own = self.by_tenant.entry(tenant.clone()).or_default();
        if let Some(former) = self.places.insert(due_slot.2, due_slot) {
            own.remove(&former);
        }
        own.insert(due_slot);
    }

    pub(crate) fn remove(&mut self, tenant: &TenantId, slot: Slot) {
        let own = self.by_tenant.get_mut(tenant);
        let removed = own.zip(self.places.remove(&slot)).is_some_and(|(own, place)| own.remove(&place));
        assert!(removed, "a suspect of tenant {tenant} was not in its queue");
        if self.by_tenant.get(tenant).is_some_and(BTreeSet::is_empty) {
            self.by_tenant.remove(tenant);
        }
    }

    pub(crate) fn contains(&self, tenant: &TenantId, due_slot: DueSlot) -> bool {
        self.by_tenant.get(tenant).is_some_and(|own| own.contains(&due_slot))
    }

    pub(crate) fn len(&self) -> usize {
        self.by_tenant.values().map(BTreeSet::len).sum()
    }

    pub(crate) fn tenants(&self) -> impl Iterator<Item = &TenantId> {
        self.by_tenant.keys()
    }

    /// One instance may count as silent earlier, or no longer count at all, and no revision says so.
    pub(crate) fn note_unseen_change(&mut self, tenant: &TenantId) {
        if let Some(forecast) = self.forecasts.get_mut(tenant) {
            forecast.unseen_changes += 1;
        }
    }

    pub(crate) fn forget_forecast(&mut self, tenant: &TenantId) {
        self.forecasts.remove(tenant);
    }

    fn count_of(&self, tenant: &TenantId) -> usize {
        self.by_tenant.get(tenant).map_or(0, BTreeSet::len)
    }
}

/// Counts a tenant's silent leases, now and in the coming seconds. A lease is silent if it would lapse within the
/// window without another heartbeat. A lease with more than half of its TTL left is not silent, because agents send
/// at least two heartbeats per TTL.
///
/// A forecast also bounds later counts: a renewal or an outage only delays when a lease becomes silent, and every other
/// change takes a revision, or counts in `unseen_changes`.
#[derive(Debug)]
struct LapseForecast {
    at: ClusterTime,
    revision: Revision,
    unseen_changes: u64,
    /// How many leases are silent after each number of seconds, if no heartbeat arrives. The last element counts all
    /// leases.
    silent_after: [u64; FORECAST_S],
}

impl LapseForecast {
    /// The maximum number of silent leases, and the minimum number of leases. Both are exact at the time of the
    /// forecast.
    fn bounds(&self, now: ClusterTime, revision: Revision) -> (u64, u64) {
        let changes = revision.0 - self.revision.0 + self.unseen_changes;
        let silent = self.silent_after[forecast_index(self.at.ms_until(now))] + changes;
        (silent, self.silent_after[FORECAST_S - 1].saturating_sub(changes))
    }
}

/// The element of `silent_after` for a time, rounded up.
fn forecast_index(ms: u64) -> usize {
    ms.div_ceil(1_000).min(FORECAST_S as u64 - 1) as usize
}

/// The decisions of one expiry: whether a tenant's due leases are protected, and how many lapsed.
pub(crate) type Decisions = BTreeMap<TenantId, (bool, u32)>;

impl State {
    pub fn protection_status(&self, tenant: &TenantId) -> ProtectionStatus {
        let current = self.tables.settings.protection_state(tenant);
        ProtectionStatus {
            protection: self.tables.settings.protection(tenant),
            since: current.and_then(|current| current.since),
            begun: current.map_or(0, |current| current.begun),
            suspects: self.suspects.count_of(tenant),
        }
    }

    /// By tenant name. Omits tenants whose protection has had nothing to do since an operator switched it on.
    pub fn protection_statuses(&self) -> impl Iterator<Item = (&TenantId, ProtectionStatus)> {
        self.tables.settings.protection_states().map(|(tenant, _)| (tenant, self.protection_status(tenant)))
    }

    /// Counts the suspects of all tenants.
    pub fn suspects(&self) -> usize {
        self.suspects.len()
    }

    /// Counts the tenants whose protection is active.
    pub fn tenants_protected(&self) -> usize {
        self.tables.settings.protection_states().filter(|(_, current)| current.since.is_some()).count()
    }

    pub(crate) fn is_protection_in_force(&self, tenant: &TenantId) -> bool {
        self.tables.settings.protection_state(tenant).is_some_and(|current| current.since.is_some())
    }

    /// The next review or release, if it is due by `up_to`.
    pub(crate) fn protection_due_by(&self, up_to: ClusterTime) -> Option<ClusterTime> {
        let due = self.tables.settings.protection_states().filter_map(|(tenant, current)| {
            let review = current.since.map(|_| current.next_review);
            let next_release = (self.suspects.count_of(tenant) > 0).then_some(current.next_release);
            review.into_iter().chain(next_release).min()
        });
        due.min().filter(|due| *due <= up_to)
    }

    /// Ends protection for tenants whose leases have recovered.
    pub(crate) fn review_protections(&mut self, up_to: ClusterTime) {
        let states = self.tables.settings.protection_states();
        let states: Vec<_> = states.map(|(tenant, current)| (tenant.clone(), current.clone())).collect();
        for (tenant, current) in states {
            let is_due = current.since.is_some() && current.next_review <= up_to;
            match self.tables.settings.protection(&tenant) {
                None => self.drop_finished_protection_state(&tenant),
                Some(protection) if is_due => {
                    let (silent, leases) = self.forecast_lapses(&tenant, protection).bounds(self.now, self.revision);
                    let next_review = self.now.plus_ms(REVIEW_MS);
                    let since = current.since.filter(|_| !protection.should_end(silent, leases));
                    self.put_protection_state(&tenant, ProtectionState { since, next_review, ..current });
                }
                Some(_) => {}
            }
        }
    }

    /// Whether protection keeps an instance whose lease has run out. One expiry decides once for all due leases of a
    /// tenant.
    pub(crate) fn is_protected(&mut self, slot: Slot, decisions: &mut Decisions) -> bool {
        let tenant = &self.instance(slot).tenant;
        if let Some((is_protected, lapses)) = decisions.get_mut(tenant) {
            *lapses += u32::from(!*is_protected);
            return *is_protected;
        }
        let Some(protection) = self.tables.settings.protection(tenant) else { return false };
        let tenant = tenant.clone();
        let is_protected = self.begin_if_exceeded(&tenant, protection);
        decisions.insert(tenant, (is_protected, u32::from(!is_protected)));
        is_protected
    }

    /// Whether protection is active. Begins it if too many leases are silent.
    fn begin_if_exceeded(&mut self, tenant: &TenantId, protection: Protection) -> bool {
        let current = self.tables.settings.protection_state(tenant).cloned().unwrap_or_default();
        if current.since.is_some() {
            return true;
        }
        if self.now < current.quiet_until {
            return false;
        }
        let lapsed = current.recent_lapses(protection, self.now);
        // Expiries can run many times per second. The last forecast usually shows that protection need not begin,
        // without reading all leases again.
        let bounds = self.suspects.forecasts.get(tenant).map(|forecast| forecast.bounds(self.now, self.revision));
        let is_ruled_out = bounds.is_some_and(|(silent, leases)| {
            // `leases` is a minimum. Below `leases_min`, the tenant may still have enough of them.
            leases >= u64::from(protection.leases_min()) && !protection.should_begin(silent + lapsed, leases + lapsed)
        });
        if is_ruled_out {
            return false;
        }
        let forecast = self.forecast_lapses(tenant, protection);
        let (silent, leases) = forecast.bounds(self.now, self.revision);
        self.suspects.forecasts.insert(tenant.clone(), forecast);
        let begins = protection.should_begin(silent + lapsed, leases + lapsed);
        if begins {
            let current = ProtectionState {
                begun: current.begun + 1,
                since: Some(self.wall),
                next_review: self.now.plus_ms(REVIEW_MS),
                next_release: self.now.plus_ms(protection.release_interval_ms()),
                freed: false,
                quiet_until: ClusterTime(0),
                // The lapses that caused this protection must not cause the next one.
                lapses: Vec::new(),
            };
            self.put_protection_state(tenant, current);
        }
        begins
    }

    /// Reads all leases of the tenant.
    fn forecast_lapses(&self, tenant: &TenantId, protection: Protection) -> LapseForecast {
        let mut silent_after = [0; FORECAST_S];
        for slot in self.ids(tenant).into_iter().flat_map(BTreeMap::values) {
            if let Some(ms) = self.silent_in_ms(self.entry(*slot), protection.window_ms()) {
                silent_after[forecast_index(ms)] += 1;
            }
        }
        let mut sum = 0;
        for count in &mut silent_after {
            sum += *count;
            *count = sum;
        }
        LapseForecast { at: self.now, revision: self.revision, unseen_changes: 0, silent_after }
    }

    pub(crate) fn suspect(&mut self, slot: Slot, presence: Presence) {
        let tenant = self.instance(slot).tenant.clone();
        if self.suspects.count_of(&tenant) == 0
            && let Some((protection, current)) =
                self.tables.settings.protection(&tenant).zip(self.tables.settings.protection_state(&tenant))
        {
            // No suspect was waiting, so the next release is a full interval away.
            let next_release = current.next_release.max(self.now.plus_ms(protection.release_interval_ms()));
            let current = ProtectionState { next_release, ..current.clone() };
            self.put_protection_state(&tenant, current);
        }
        self.tally.suspected += u64::from(!self.instance(slot).is_suspect());
        self.change_within(slot, Instance { presence, ..Instance::clone(self.instance(slot)) });
    }

    /// The next suspect to release, if one is due by `up_to`.
    pub(crate) fn next_release_by(&self, up_to: ClusterTime) -> Option<Slot> {
        self.suspects.by_tenant.iter().find_map(|(tenant, suspects)| {
            let current = self.tables.settings.protection_state(tenant).expect("suspects have a protection state");
            let (_, _, slot) = suspects.first().filter(|_| current.next_release <= up_to)?;
            Some(*slot)
        })
    }

    /// Removes a suspect, or turns it offline. An offline instance is removed after its full `reap_after_ms` from
    /// now, because clients saw it as present until now. A suspect with a valid lease shows its failed checks.
    pub(crate) fn release_suspect(&mut self, slot: Slot, up_to: ClusterTime) {
        let tenant = self.instance(slot).tenant.clone();
        if self.instance(slot).has_lease() {
            self.set_stage(slot, Some(Stage::Released));
            self.let_out(slot);
        } else {
            self.lapse(slot, self.now);
        }
        let current =
            self.tables.settings.protection_state(&tenant).expect("suspects have a protection state").clone();
        match self.tables.settings.protection(&tenant) {
            Some(protection) if !current.freed => {
                let next = current.next_release.plus_ms(protection.release_interval_ms());
                let next_release = next.max(ClusterTime(up_to.0.saturating_sub(CATCH_UP_MS)));
                self.put_protection_state(&tenant, ProtectionState { next_release, ..current });
            }
            Some(_) => {}
            None => self.drop_finished_protection_state(&tenant),
        }
    }

    /// Counts unprotected lapses, which remain relevant for one window.
    pub(crate) fn record_lapses(&mut self, decisions: Decisions) {
        for (tenant, (_, lapses)) in decisions {
            let mut current = self.tables.settings.protection_state(&tenant).cloned().unwrap_or_default();
            if let Some(protection) = self.tables.settings.protection(&tenant)
                && lapses > 0
                && self.now >= current.quiet_until
            {
                current.record_lapses(protection, self.now, lapses);
                self.put_protection_state(&tenant, current);
            }
        }
    }

    pub(crate) fn set_protection(&mut self, tenant: &TenantId, protection: Option<Protection>) -> SettingOutcome {
        // The forecast depends on the window.
        self.suspects.forget_forecast(tenant);
        let current = self.tables.settings.protection_state(tenant).cloned();
        let Some(protection) = protection else {
            self.end_waiting(tenant);
            let outcome = self.unset(tenant, &SettingKey::Protection);
            if let Some(current) = current.filter(|_| outcome.changed) {
                let next_release = current.next_release.min(self.now);
                let current =
                    ProtectionState { since: None, freed: true, next_release, lapses: Vec::new(), ..current };
                self.put_protection_state(tenant, current);
                self.drop_finished_protection_state(tenant);
            }
            return outcome;
        };
        let outcome = self.set(tenant, SettingContent::Protection(protection));
        if let Some(current) = current.filter(|_| outcome.changed) {
            // The numbers of window parts depend on the window too.
            let next_release = current.next_release.min(self.now.plus_ms(protection.release_interval_ms()));
            self.put_protection_state(tenant, ProtectionState { next_release, lapses: Vec::new(), ..current });
        }
        outcome
    }

    /// Ends protection at once, because an operator knows that the suspects are gone.
    pub(crate) fn end_protection(&mut self, tenant: &TenantId) -> SettingOutcome {
        let unchanged = SettingOutcome { changed: false, revision: self.revision };
        let current = self.tables.settings.protection_state(tenant).cloned();
        let Some(current) = current.filter(|current| current.since.is_some() || self.suspects.count_of(tenant) > 0)
        else {
            return unchanged;
        };
        if current.freed && current.since.is_none() {
            return unchanged;
        }
        self.end_waiting(tenant);
        let window_ms = self.tables.settings.protection(tenant).map_or(0, Protection::window_ms);
        let (quiet_until, next_release) = (self.now.plus_ms(window_ms.into()), current.next_release.min(self.now));
        self.put_protection_state(
            tenant,
            ProtectionState { since: None, freed: true, next_release, quiet_until, ..current },
        );
        SettingOutcome { changed: true, ..unchanged }
    }

    fn put_protection_state(&mut self, tenant: &TenantId, current: ProtectionState) {
        if self.tables.settings.protection_state(tenant) != Some(&current) {
            let tenant = self.intern_tenant(tenant.clone());
            self.tables.settings.put(TenantSetting { tenant, content: SettingContent::ProtectionState(current) });
        }
    }

    /// After an operator has switched protection off, its state is needed only while suspects remain.
    fn drop_finished_protection_state(&mut self, tenant: &TenantId) {
        if self.tables.settings.protection(tenant).is_none() && self.suspects.count_of(tenant) == 0 {
            self.tables.settings.take(&(tenant.clone(), SettingKey::ProtectionState));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::{
        Command, Condition, InstanceId, Options, Outcome, Proposal, Registration, ServiceName, SettingChange, Term,
        WallTime,
    };

    fn tenant() -> TenantId {
        TenantId::parse("default").unwrap()
    }

    fn id(number: u32) -> InstanceId {
        InstanceId::parse(&number.to_string()).unwrap()
    }

    fn register(number: u32, ttl_ms: u32) -> Command {
        let registration = Registration::new(id(number), ServiceName::parse("web").unwrap(), "http://web", ttl_ms);
        Command::register(tenant(), registration.pack(), Condition::None)
    }

    fn set_protection(parts: [u32; 4]) -> Command {
        let protection = Protection::try_from(parts).unwrap();
        Command::ChangeSetting { tenant: tenant(), change: SettingChange::Protection(Some(protection)), by: None }
    }

    fn expire(at: u64) -> Command {
        Command::Expire { term: Term(1), up_to: ClusterTime(at), limit: 256 }
    }

    fn apply(state: &mut State, at: u64, command: Command) -> Vec<Outcome> {
        let (stamp, wall) = (ClusterTime(at), WallTime(at));
        state.apply(Term(1), &Proposal { stamp, wall, commands: vec![command], once: Vec::new() })
    }

    #[test]
    fn forecast_avoids_reading_all_leases() {
        let mut state = State::for_test(Options::default());
        apply(&mut state, 0, set_protection([500, 60_000, 60, 10]));
        for number in 0..100 {
            apply(&mut state, 0, register(number, 60_000));
        }
        for (number, ttl_ms) in [(100, 1_000), (101, 2_000), (102, 3_000), (103, 40_000)] {
            apply(&mut state, 0, register(number, ttl_ms));
        }
        let looked_at = |state: &State| state.suspects.forecasts[&tenant()].at;
        for at in [1_000, 2_000, 3_000] {
            assert_eq!(apply(&mut state, at, expire(at)), [Outcome::Expired { count: 1, more: false }]);
            assert_eq!(looked_at(&state), ClusterTime(1_000));
        }
        // The others have sent no heartbeat for more than half of their TTL.
        apply(&mut state, 40_000, expire(40_000));
        assert_eq!(looked_at(&state), ClusterTime(40_000));
        assert_eq!(state.protection_status(&tenant()).suspects, 1);
    }

    proptest! {
        /// Compares with a state that has no forecasts, and so reads all leases each time.
        #[test]
        fn forecast_changes_no_decision(
            share_permille in 1u32..1_000,
            steps in vec((0u64..400, 0u32..12, 0u32..8, 1_000u32..20_000), 0..300),
        ) {
            let (mut state, mut forgetful) = (State::for_test(Options::default()), State::for_test(Options::default()));
            for state in [&mut state, &mut forgetful] {
                apply(state, 0, set_protection([share_permille, 5_000, 60, 3]));
            }
            let mut now = 0;
            for (passes, number, what, ttl_ms) in steps {
                now += passes;
                let (tenant, id, lease) = (tenant(), id(number), None);
                let command = match what {
                    0 => register(number, ttl_ms),
                    1 => Command::deregister(tenant, id, lease, Condition::None),
                    2..=4 => expire(now),
                    _ => Command::Heartbeat { tenant, id, lease, status: None, metadata: None, by: None },
                };
                forgetful.suspects.forecasts.clear();
                let decided = apply(&mut forgetful, now, command.clone());
                prop_assert_eq!(apply(&mut state, now, command), decided);
                prop_assert_eq!(state.digest(), forgetful.digest());
            }
        }
    }
}

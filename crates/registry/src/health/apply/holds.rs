//! How an instance with silent checks passes its tenant's protection from mass expiry.
//!
//! An expiry decides about it as about a lease that has run out, and suspects of both kinds share one queue. An
//! instance counts once, however many of its checks fall silent, and whether or not its lease follows.
//!
//! An instance is waiting or held exactly while it has a pending failure or removal.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::silence::Silence;
use super::suspects::Decisions;
use crate::digest::DigestFields;
use crate::health::lifetime::Presence;
use crate::history::ChangeKind;
use crate::ids::{ClusterTime, InstanceId, TenantId};
use crate::index::Slot;
use crate::instance::Instance;
use crate::state::tables::{Row, RowFormat, Table};
use crate::state::{Entry, State, StateLoadError};

/// The position of a variant is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// The nodes report silent checks one by one. Only then can an expiry tell how many there are.
    WaitingUntil(ClusterTime),
    /// The instance is a suspect.
    HeldSince(ClusterTime),
    /// It was hidden while protection was not in force. A later protection still delays its removal.
    Counted,
    /// It was hidden in its turn, so its removal follows at the same rate.
    Released,
}

impl Stage {
    pub(crate) fn is_pending(self) -> bool {
        matches!(self, Self::WaitingUntil(_) | Self::HeldSince(_))
    }
}

type HoldKey = (TenantId, InstanceId);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    key: HoldKey,
    stage: Stage,
}

impl Row for Hold {
    const FORMAT: RowFormat = RowFormat { table: "holds", kind: 97, bytes_max: 2 << 10 };

    type Key = HoldKey;

    fn key(&self) -> HoldKey {
        self.key.clone()
    }

    fn key_bytes((tenant, id): &HoldKey) -> Vec<u8> {
        [tenant.as_str().as_bytes(), &[0], id.as_str().as_bytes()].concat()
    }

    fn digest(&self, fields: &mut DigestFields) {
        fields.texts(["hold", self.key.0.as_str(), self.key.1.as_str()]);
        fields.numbers(match self.stage {
            Stage::WaitingUntil(at) => [0, at.0],
            Stage::HeldSince(at) => [1, at.0],
            Stage::Counted => [2, 0],
            Stage::Released => [3, 0],
        });
    }

    fn fault(&self, state: &State) -> Option<&'static str> {
        matches!(self.stage, Stage::HeldSince(at) if at > state.now).then_some("it begins in the future")
    }
}

#[derive(Debug, Default)]
pub struct Holds {
    stages: BTreeMap<HoldKey, Stage>,
    waiting: BTreeSet<(ClusterTime, HoldKey)>,
}

impl Table for Holds {
    type Row = Hold;

    fn row(&self, key: &HoldKey) -> Option<Hold> {
        self.stages.get(key).map(|stage| Hold { key: key.clone(), stage: *stage })
    }

    fn insert(&mut self, key: HoldKey, row: Hold) {
        if let Stage::WaitingUntil(at) = row.stage {
            self.waiting.insert((at, row.key));
        }
        self.stages.insert(key, row.stage);
    }

    fn remove(&mut self, key: &HoldKey) -> Option<Hold> {
        let (key, stage) = self.stages.remove_entry(key)?;
        if let Stage::WaitingUntil(at) = stage {
            self.waiting.remove(&(at, key.clone()));
        }
        Some(Hold { key, stage })
    }

    fn rows(&self) -> impl Iterator<Item = Hold> {
        self.stages.iter().map(|(key, stage)| Hold { key: key.clone(), stage: *stage })
    }

    fn assert_consistent(&self, state: &State) {
        state.verify_holds().expect("each row has its instance");
        for instance in state.entries.iter().flatten().map(|entry| &*entry.instance) {
            let stage = state.stage(instance);
            assert_eq!(stage.is_some_and(Stage::is_pending), state.has_pending(instance), "{stage:?}: {instance:?}");
            assert_eq!(state.presence(instance), instance.presence, "{stage:?}: {instance:?}");
            assert!(stage.is_none_or(|stage| state.still_applies(stage, instance)), "{stage:?}: {instance:?}");
        }
    }
}

impl State {
    pub(crate) fn stage(&self, instance: &Instance) -> Option<Stage> {
        let stages = &self.tables.holds.stages;
        if stages.is_empty() { None } else { stages.get(&instance.key()).copied() }
    }

    pub(crate) fn set_stage(&mut self, slot: Slot, stage: Option<Stage>) {
        if self.stage(self.instance(slot)) == stage {
            return;
        }
        let key = self.instance(slot).key();
        self.suspects.note_unseen_change(&key.0);
        match stage {
            Some(stage) => self.tables.holds.put(Hold { key, stage }),
            None => self.tables.holds.take(&key),
        };
        self.queue_suspect(slot);
    }

    /// What orders the queue of suspects.
    pub(crate) fn suspect_since(&self, entry: &Entry) -> ClusterTime {
        match self.stage(&entry.instance) {
            Some(Stage::HeldSince(at)) if entry.instance.has_lease() || at < entry.deadline => at,
            _ => entry.deadline,
        }
    }

    /// Makes a silent failure wait for the decision of an expiry. Returns false if there is nothing to decide.
    pub(crate) fn begin_hold(&mut self, slot: Slot, wait_ms: u32) -> bool {
        let instance = self.instance(slot);
        let protection = self.tables.settings.protection(&instance.tenant);
        let is_kept = instance.is_suspect() || self.is_protection_in_force(&instance.tenant);
        let wait_ms = protection.filter(|_| !is_kept).map_or(0, |protection| protection.window_ms().min(wait_ms));
        let until = self.now.plus_ms(wait_ms.into());
        let until = match self.stage(instance) {
            Some(Stage::HeldSince(_)) => return true,
            Some(Stage::WaitingUntil(known)) => known.min(until),
            Some(Stage::Counted) if is_kept => until,
            None if protection.is_some() && self.has_check_rules() && !instance.is_lapsed() => until,
            Some(Stage::Counted | Stage::Released) | None => return false,
        };
        self.set_stage(slot, Some(Stage::WaitingUntil(until)));
        true
    }

    pub(crate) fn first_hold_due_by(&self, up_to: ClusterTime) -> Option<(ClusterTime, Slot)> {
        let (at, (tenant, id)) = self.tables.holds.waiting.first().filter(|(at, _)| *at <= up_to)?;
        Some((*at, self.slot(tenant, id.as_str()).expect("a hold has its instance")))
    }

    /// An operator has ended protection, so the next expiry decides about all that wait.
    pub(crate) fn end_waiting(&mut self, tenant: &TenantId) {
        let waiting = self.tables.holds.waiting.iter().filter(|(at, key)| key.0 == *tenant && *at > self.now);
        for slot in waiting.filter_map(|(_, key)| self.slot(tenant, key.1.as_str())).collect::<Vec<_>>() {
            self.set_stage(slot, Some(Stage::WaitingUntil(self.now)));
        }
    }

    /// Whether protection keeps an instance whose lease or checks are silent.
    pub(crate) fn keeps(&mut self, slot: Slot, decisions: &mut Decisions) -> bool {
        let instance = self.instance(slot);
        match self.stage(instance) {
            _ if instance.is_suspect() => true,
            Some(Stage::Released) => false,
            Some(Stage::Counted) => self.is_protection_in_force(&instance.tenant),
            Some(Stage::WaitingUntil(_) | Stage::HeldSince(_)) | None => self.is_protected(slot, decisions),
        }
    }

    pub(crate) fn decide_hold(&mut self, slot: Slot, decisions: &mut Decisions) {
        if self.keeps(slot, decisions) {
            self.set_stage(slot, Some(Stage::HeldSince(self.now)));
            return self.suspect(slot, self.presence(self.instance(slot)));
        }
        self.set_stage(slot, Some(Stage::Counted));
        self.let_out(slot);
        // An instance that is only degraded has not left. It counts when its lease runs out.
        if let Some(Entry { instance, .. }) = &self.entries[slot as usize]
            && self.stage(instance).is_none()
            && let Some((_, lapses)) = decisions.get_mut(&instance.tenant)
        {
            *lapses -= 1;
        }
    }

    /// Applies all that is pending.
    pub(crate) fn let_out(&mut self, slot: Slot) {
        if self.is_removal_pending(slot) {
            self.tally.expired += 1;
            self.remove_instance(slot, ChangeKind::Expired);
        } else {
            let before = Instance::clone(self.instance(slot));
            let rare = self.show_failures(slot, before.rare.clone());
            self.change_within(slot, self.on_its_machine(Instance { rare, ..before }));
        }
    }

    pub(crate) fn is_removal_pending(&self, slot: Slot) -> bool {
        self.silences_of(self.instance(slot)).any(|silence| silence.removes)
    }

    fn has_pending(&self, instance: &Instance) -> bool {
        self.silences_of(instance).any(Silence::is_pending) || self.lags_behind_machine(instance)
    }

    fn still_applies(&self, stage: Stage, instance: &Instance) -> bool {
        if stage.is_pending() { self.has_pending(instance) } else { self.is_hidden_by_silence(instance) }
    }

    fn presence(&self, instance: &Instance) -> Presence {
        match self.stage(instance) {
            _ if !instance.has_lease() => instance.presence,
            Some(Stage::HeldSince(_)) => Presence::Held,
            _ => Presence::Present,
        }
    }

    /// Ends a hold for which the next version of an instance has no cause, and gives that version its mark.
    pub(crate) fn marked(&mut self, slot: Slot, instance: Instance) -> Instance {
        if self.stage(&instance).is_some_and(|stage| !self.still_applies(stage, &instance)) {
            self.set_stage(slot, None);
        }
        Instance { presence: self.presence(&instance), ..instance }
    }

    /// For a silence that may have ended without a change of the instance.
    pub(crate) fn review_hold(&mut self, slot: Slot) {
        if self.stage(self.instance(slot)).is_some() {
            self.change_within(slot, Instance::clone(self.instance(slot)));
        }
    }

    /// In how many milliseconds an instance counts as silent, if nothing is heard of it. None if it has left.
    pub(crate) fn silent_in_ms(&self, entry: &Entry, window_ms: u32) -> Option<u64> {
        let instance = &*entry.instance;
        let until = |at, left_ms: u32| self.now.ms_until(at).saturating_sub(window_ms.min(left_ms).into());
        let lease = until(self.expires_at(entry), entry.ttl_ms / 2);
        // An offline instance has no time left. So the instance is read only in that case.
        if lease == 0 && instance.is_lapsed() {
            return None;
        }
        if !self.has_check_rules() || instance.presence == Presence::Suspect {
            return Some(lease);
        }
        if let Some(stage) = self.stage(instance) {
            return stage.is_pending().then_some(0);
        }
        let can_be_silent = instance.rare.health().needs_heartbeats(entry.ttl_ms) && !self.lapses_by_answer(instance);
        let of_checks = instance.checks_by_subject().filter_map(|(subject, check)| {
            // It was hidden before the tenant had protection, so it has not counted yet.
            if self.shows_silence(&instance.tenant, &subject, check) {
                return Some(until(self.removal_time(&instance.tenant, &subject, check.id())?, window_ms));
            }
            let ttl_ms = check.definition.ttl_ms()?;
            Some(until(self.check_deadline(&instance.tenant, &subject, check.id())?, ttl_ms / 2))
        });
        Some(of_checks.chain(can_be_silent.then_some(lease)).min().unwrap_or(u64::MAX))
    }

    /// Runs after all instances and rows are loaded.
    pub(crate) fn finish_holds(&mut self) -> Result<(), StateLoadError> {
        self.verify_holds()?;
        let slots = self.tables.holds.stages.keys().filter_map(|(tenant, id)| self.slot(tenant, id.as_str()));
        for slot in slots.collect::<Vec<_>>() {
            self.queue_suspect(slot);
        }
        Ok(())
    }

    fn verify_holds(&self) -> Result<(), StateLoadError> {
        let is_gone = |(tenant, id): &&HoldKey| self.named(tenant, id, None).is_none_or(|it| it.is_lapsed());
        if let Some(key) = self.tables.holds.stages.keys().find(is_gone) {
            return Err(StateLoadError::row::<Hold>(key, "no instance matches it"));
        }
        let stray = self.tables.silences.keys().find(|key| self.check(&key.tenant, &key.subject, &key.id).is_none());
        stray.map_or(Ok(()), |key| Err(StateLoadError::row::<Silence>(key, "no check matches it")))
    }
}

#[cfg(test)]
mod tests {
    use super::super::check_rows::CheckKey;
    use super::*;
    use crate::health::stored::Failure;
    use crate::state::rules::AdoptedRules;
    use crate::{Basis, CheckState, FeatureLevel, Subject, Verdict};

    fn stored<R: Row>(row: &R) -> Vec<u8> {
        let value = bincode::serde::encode_to_vec(row, bincode::config::standard()).unwrap();
        [&[R::FORMAT.kind][..], &R::key_bytes(&row.key()), b"=", &value].concat()
    }

    #[test]
    fn p13_rules_silences_and_holds_have_their_bytes() {
        let (tenant, id, at) = (TenantId::parse("t").unwrap(), InstanceId::parse("i").unwrap(), ClusterTime(9));
        assert_eq!(stored(&AdoptedRules(FeatureLevel(8))), b"\x5f\0\0\0\0\0\0\0\x08=\x08");
        let failures = [Failure::Unnamed(Verdict::Error), Failure::Named(CheckState::Critical, "o".into())];
        for (failure, bytes) in failures.into_iter().zip([&b"\0\x02"[..], b"\x01\x03\x01o"]) {
            let key = CheckKey::new(&tenant, &Subject::Instance(id.clone()), "x");
            let silence = Silence { key, basis: Basis::Obstacle, failure: Some(failure), removes: false };
            assert_eq!(stored(&silence), [b"\x60t\0\0\0\x01ix=\x01t\0\x01i\x01x\x02\x01", bytes, b"\0"].concat());
        }
        let stages = [Stage::WaitingUntil(at), Stage::HeldSince(at), Stage::Counted, Stage::Released];
        for (stage, bytes) in stages.into_iter().zip([&[0, 9][..], &[1, 9], &[2], &[3]]) {
            let hold = Hold { key: (tenant.clone(), id.clone()), stage };
            assert_eq!(stored(&hold), [b"\x61t\0i=\x01t\x01i", bytes].concat());
        }
    }
}

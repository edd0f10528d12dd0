//! Checks that fail without an answer: a TTL runs out, or the nodes report silence or an obstacle.
//!
//! Such a failure is first noted beside the instance. [`super::holds`] decides when the instance shows it. A machine
//! shows it at once, and the copies of its instances wait instead, so that these leave one by one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::check_rows::CheckKey;
use crate::command::Refusal;
use crate::digest::DigestFields;
use crate::health::changes::{Basis, Subject, Unanswered};
use crate::health::checks::{Check, CheckState, Checks, OUTPUT_BYTES_MAX, UNNAMED_CHECK, Verdict};
use crate::health::stored::Failure;
use crate::ids::{LeaseId, Revision, TenantId};
use crate::index::Slot;
use crate::instance::{Instance, RareFields};
use crate::state::State;
use crate::state::tables::{Row, RowFormat};

/// A check with a TTL has a row only while something is pending. Afterwards its state says that it is silent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    pub(crate) key: CheckKey,
    pub(crate) basis: Basis,
    /// What the instance does not show yet.
    pub(crate) failure: Option<Failure>,
    /// The check's `remove_after_ms` has passed.
    pub(crate) removes: bool,
}

impl Silence {
    pub(crate) fn is_pending(&self) -> bool {
        self.failure.is_some() || self.removes
    }
}

pub(crate) type Silences = BTreeMap<CheckKey, Silence>;

impl Row for Silence {
    const FORMAT: RowFormat = RowFormat { table: "silences", kind: 96, bytes_max: 8 << 10 };

    type Key = CheckKey;

    fn key(&self) -> CheckKey {
        self.key.clone()
    }

    fn key_bytes(key: &CheckKey) -> Vec<u8> {
        key.bytes()
    }

    fn digest(&self, fields: &mut DigestFields) {
        let Self { key, basis, failure, removes } = self;
        fields.texts(["silence", key.tenant.as_str(), key.subject.name(), &key.id]);
        fields.numbers([key.is_machine().into(), *basis as u64, (*removes).into()]);
        failure.iter().for_each(|failure| failure.digest(fields));
    }

    fn fault(&self, _: &State) -> Option<&'static str> {
        let fits = self.failure.as_ref().map(Failure::result).is_none_or(|(state, output)| {
            state.effect() > Some(Verdict::Healthy) && output.len() <= OUTPUT_BYTES_MAX
        });
        (!fits || self.basis == Basis::Answer).then_some("it is out of bounds")
    }
}

impl State {
    /// The state that a check has, or would have without protection, and what that rests on.
    pub fn last_result(&self, tenant: &TenantId, subject: &Subject, check: &Check) -> (CheckState, Basis) {
        let Some(silence) = self.silence(tenant, subject, check.id()) else { return (check.state, Basis::Answer) };
        (silence.failure.as_ref().map_or(check.state, |failure| failure.result().0), silence.basis)
    }

    pub(crate) fn silence(&self, tenant: &TenantId, subject: &Subject, id: &str) -> Option<&Silence> {
        let silences = &self.tables.silences;
        if silences.is_empty() { None } else { silences.get(&CheckKey::new(tenant, subject, id)) }
    }

    /// Those of the instance's own checks.
    pub(crate) fn silences_of<'a>(&'a self, instance: &Instance) -> impl Iterator<Item = &'a Silence> + use<'a> {
        let first = (!self.tables.silences.is_empty()).then(|| CheckKey::of(instance, UNNAMED_CHECK));
        first.into_iter().flat_map(|first| {
            let later = self.tables.silences.range(&first..).map(|(_, silence)| silence);
            later.take_while(move |it| it.key.tenant == first.tenant && it.key.subject == first.subject)
        })
    }

    /// Whether a check shows a failure for which it has no answer.
    pub(crate) fn shows_silence(&self, tenant: &TenantId, subject: &Subject, check: &Check) -> bool {
        let is_shown = || self.silence(tenant, subject, check.id()).is_some_and(|it| it.failure.is_none());
        check.state == CheckState::Expired || check.state == CheckState::Critical && is_shown()
    }

    pub(crate) fn is_hidden_by_silence(&self, instance: &Instance) -> bool {
        instance.checks_by_subject().any(|(of, check)| self.shows_silence(&instance.tenant, &of, check))
    }

    /// Whether the check that renews the lease fails by the instance's answers. Then the lease is not silent.
    pub(crate) fn lapses_by_answer(&self, instance: &Instance) -> bool {
        self.has_check_rules()
            && instance.rare.checks().unnamed().is_some_and(|it| self.renews_lease(instance, it.state) == Some(false))
            && !self.tables.silences.contains_key(&CheckKey::of(instance, UNNAMED_CHECK))
    }

    pub(crate) fn unanswered(
        &mut self,
        tenant: &TenantId,
        subject: &Subject,
        Unanswered { id, version, state, output, basis, wait_ms }: &Unanswered,
    ) -> Result<Revision, Refusal> {
        let slot = match subject {
            Subject::Instance(id) => Some(self.slot(tenant, id.as_str()).ok_or(Refusal::NotRegistered)?),
            Subject::Machine(_) => None,
        };
        if **id == *UNNAMED_CHECK {
            self.check_lease(slot.ok_or(Refusal::NotRegistered)?, Some(LeaseId(*version)))?;
        }
        let check = self.check(tenant, subject, id).filter(|check| check.takes_result_of(*version));
        let is_same = check.ok_or(Refusal::LeaseNotFound)?.state == *state;
        let failure = Failure::new(id, *state, output);
        let key = CheckKey::new(tenant, subject, id);
        let known = self.tables.silences.get(&key);
        let is_shown = is_same && known.is_some_and(|known| known.failure.is_none());
        let runs_again = *basis == Basis::Silence && known.is_some_and(|known| known.basis == Basis::Obstacle);
        let removes = *basis == Basis::Silence && known.is_some_and(|known| known.removes);
        let silence = Silence { key, basis: *basis, failure: Some(failure), removes };
        if !self.has_check_rules() || silence.fault(self).is_some() {
            return Err(Refusal::SettingOutOfBounds);
        }
        match slot {
            Some(slot) if is_shown => {
                let before = self.instance(slot).clone();
                // The time until the removal begins only now, perhaps for many at once. So it must pass protection anew.
                self.set_stage(slot, self.stage(&before).filter(|stage| stage.is_pending() || !runs_again));
                let rare = self.show_failure(&before.rare, silence);
                self.change_within(slot, Instance { rare, ..Instance::clone(&before) });
            }
            Some(slot) => self.fail_silently(slot, silence, *wait_ms),
            None => self.fail_machine_check(silence, *wait_ms),
        }
        Ok(slot.map_or(self.revision, |slot| self.instance(slot).revision))
    }

    /// The one way by which a silent check hides or removes its instance.
    pub(crate) fn fail_silently(&mut self, slot: Slot, silence: Silence, wait_ms: u32) {
        let key = silence.key.clone();
        self.put_silence(silence);
        if let Some(check) = self.check(&key.tenant, &key.subject, &key.id) {
            self.review_deadlines(key, &check);
        }
        if !self.begin_hold(slot, wait_ms) {
            self.let_out(slot);
        }
    }

    /// Updates the rows. The caller must give the instance the fields that this returns.
    pub(crate) fn show_failures(&mut self, slot: Slot, rare: RareFields) -> RareFields {
        let pending: Vec<_> = self.silences_of(self.instance(slot)).filter(|it| it.is_pending()).cloned().collect();
        pending.into_iter().fold(rare, |rare, silence| self.show_failure(&rare, silence))
    }

    fn show_failure(&mut self, rare: &RareFields, silence: Silence) -> RareFields {
        let mut unnamed = rare.checks().unnamed().cloned().unwrap_or(Check::unnamed(CheckState::NotRun, self.wall));
        let mut named = rare.named_checks().to_vec();
        self.show_state(named.iter_mut().chain([&mut unnamed]), silence);
        rare.with_checks(|checks| *checks = Checks::new(Some(unnamed), named, checks.of_machine().to_vec()))
    }

    /// Gives a check its pending state, in a copy of the subject's checks, and updates the rows.
    pub(crate) fn show_state<'a>(&mut self, checks: impl IntoIterator<Item = &'a mut Check>, mut silence: Silence) {
        let key = silence.key.clone();
        let check = checks.into_iter().find(|check| *check.id() == *key.id);
        let Some((check, failure)) = check.zip(silence.failure.take()) else { return };
        let (state, output) = failure.result();
        check.set(state, output, self.wall);
        if state == CheckState::Expired {
            self.end_silence(&key);
        } else {
            self.put_silence(silence);
        }
        self.review_deadlines(key, check);
    }

    pub(crate) fn put_silence(&mut self, silence: Silence) {
        self.suspects.note_unseen_change(&silence.key.tenant);
        self.tables.silences.put(silence);
    }

    /// Returns whether the check was silent. The caller must then review its deadlines, and its instance's hold.
    pub(crate) fn end_silence(&mut self, key: &CheckKey) -> bool {
        let Some(ended) = self.tables.silences.take(key) else { return false };
        self.suspects.note_unseen_change(&key.tenant);
        if ended.removes {
            self.set_removal(ended.key, Some(self.now));
        }
        true
    }
}

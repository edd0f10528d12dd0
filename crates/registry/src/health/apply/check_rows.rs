//! The deadlines and secrets of named checks. They are kept beside the instances: a report then moves a deadline
//! without a revision, and no reader of instances or of their history gets a secret.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::silence::Silence;
use crate::digest::DigestFields;
use crate::health::changes::{Basis, NewCheck, Subject};
use crate::health::checks::{self, CHECK_TEXT_BYTES_MAX, Check, CheckScope, CheckSecret, CheckState};
use crate::health::lifetime::Presence;
use crate::health::stored::Failure;
use crate::history::ChangeKind;
use crate::ids::{ClusterTime, TenantId};
use crate::index::Slot;
use crate::instance::{Instance, RareFields};
use crate::quota::TenantBytes;
use crate::state::State;
use crate::state::checkpoint::StateLoadError;
use crate::state::tables::{Row, RowFormat, Table};

/// No check has this id. Its row says when a machine without instances is forgotten.
pub(crate) const WHOLE_MACHINE: &str = "";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CheckKey {
    pub(crate) tenant: TenantId,
    pub(crate) subject: Subject,
    pub(crate) id: Box<str>,
}

impl CheckKey {
    pub(crate) fn new(tenant: &TenantId, subject: &Subject, id: &str) -> Self {
        Self { tenant: tenant.clone(), subject: subject.clone(), id: id.into() }
    }

    pub(crate) fn of(instance: &Instance, id: &str) -> Self {
        let (tenant, instance) = instance.key();
        Self { tenant, subject: Subject::Instance(instance), id: id.into() }
    }

    pub(crate) fn bytes(&self) -> Vec<u8> {
        let name = self.subject.name().as_bytes();
        let (kind, length) = ([0, u8::from(self.is_machine())], (name.len() as u16).to_be_bytes());
        [self.tenant.as_str().as_bytes(), &kind, &length, name, self.id.as_bytes()].concat()
    }

    pub(crate) fn is_machine(&self) -> bool {
        matches!(self.subject, Subject::Machine(_))
    }
}

/// A check without a secret or a deadline has no row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckRow {
    key: CheckKey,
    secret: Option<CheckSecret>,
    /// When the TTL runs out, apart from a grace after an outage.
    expires_at: Option<ClusterTime>,
    /// When the subject is removed.
    removes_at: Option<ClusterTime>,
}

impl CheckRow {
    fn secret_bytes(&self) -> usize {
        self.secret.as_ref().map_or(0, |secret| secret.expose().len())
    }

    fn due(&self) -> Option<ClusterTime> {
        self.expires_at.into_iter().chain(self.removes_at).min()
    }
}

impl Row for CheckRow {
    const FORMAT: RowFormat = RowFormat { table: "checks", kind: 57, bytes_max: 16 << 10 };

    type Key = CheckKey;

    fn key(&self) -> CheckKey {
        self.key.clone()
    }

    fn key_bytes(key: &CheckKey) -> Vec<u8> {
        key.bytes()
    }

    fn digest(&self, fields: &mut DigestFields) {
        let Self { key, secret, expires_at, removes_at } = self;
        fields.texts(["check", key.tenant.as_str(), key.subject.name(), &key.id]);
        fields.number(key.is_machine().into());
        fields.optional_text(secret.as_ref().map(CheckSecret::expose));
        [expires_at, removes_at].into_iter().for_each(|time| fields.optional(time.map(|time| time.0)));
    }

    fn fault(&self, _: &State) -> Option<&'static str> {
        (self.secret.as_ref()?.expose().len() > CHECK_TEXT_BYTES_MAX).then_some("its secret is too long")
    }

    fn bytes(&self) -> usize {
        256 + 2 * (self.key.subject.name().len() + self.key.id.len()) + self.secret_bytes()
    }
}

#[derive(Debug, Default)]
pub struct CheckRows {
    rows: BTreeMap<CheckKey, CheckRow>,
    /// Has each row no later than it is due.
    due: BTreeSet<(ClusterTime, CheckKey)>,
    /// Where `due` has the rows whose grace after an outage this node has noticed. Nodes may have different ones.
    deferred: BTreeMap<CheckKey, ClusterTime>,
    pub(crate) secret_bytes: TenantBytes,
}

impl Table for CheckRows {
    type Row = CheckRow;

    fn row(&self, key: &CheckKey) -> Option<CheckRow> {
        self.rows.get(key).cloned()
    }

    fn insert(&mut self, key: CheckKey, row: CheckRow) {
        self.due.extend(row.due().map(|due| (due, key.clone())));
        self.secret_bytes.add(&key.tenant, row.secret_bytes() as u64);
        self.rows.insert(key, row);
    }

    fn remove(&mut self, key: &CheckKey) -> Option<CheckRow> {
        let (key, row) = self.rows.remove_entry(key)?;
        self.secret_bytes.subtract(&key.tenant, row.secret_bytes() as u64);
        if let Some(due) = self.deferred.remove(&key).or(row.due()) {
            self.due.remove(&(due, key));
        }
        Some(row)
    }

    fn rows(&self) -> impl Iterator<Item = CheckRow> {
        self.rows.values().cloned()
    }

    fn assert_consistent(&self, state: &State) {
        state.verify_check_rows().expect("each row has its check");
        let scheduled = |row: &CheckRow| self.deferred.get(&row.key).copied().or(row.due());
        assert!(
            self.rows.values().all(|row| scheduled(row) <= state.check_due(row)),
            "a check is scheduled too late"
        );
        let due: BTreeSet<_> = self.rows.values().filter_map(|row| Some((scheduled(row)?, row.key()))).collect();
        assert_eq!(self.due, due, "the deadlines of checks are not those of their rows");
        for instance in state.entries.iter().flatten().map(|entry| &entry.instance) {
            for check in instance.rare.named_checks() {
                let key = CheckKey::of(instance, check.id());
                let runs = self.rows.get(&key).is_some_and(|row| row.removes_at.is_some());
                assert_eq!(runs, state.next_removal(&key, check).is_some(), "the removal by {check:?} is wrong");
            }
        }
    }
}

impl State {
    /// Only for the node that runs the check.
    pub fn check_secret(&self, tenant: &TenantId, subject: &Subject, id: &str) -> Option<&CheckSecret> {
        self.tables.checks.rows.get(&CheckKey::new(tenant, subject, id))?.secret.as_ref()
    }

    /// When the TTL of a check runs out. None if it has none, or has expired.
    pub fn check_deadline(&self, tenant: &TenantId, subject: &Subject, id: &str) -> Option<ClusterTime> {
        let row = self.tables.checks.rows.get(&CheckKey::new(tenant, subject, id))?;
        Some(self.with_check_grace(row, row.expires_at?))
    }

    /// When a check that keeps failing removes its instance.
    pub fn removal_time(&self, tenant: &TenantId, subject: &Subject, id: &str) -> Option<ClusterTime> {
        let row = self.tables.checks.rows.get(&CheckKey::new(tenant, subject, id))?;
        Some(self.with_check_grace(row, row.removes_at?))
    }

    /// The removal of an instance waits too, because an outage may have refused the report that would avert it.
    fn with_check_grace(&self, row: &CheckRow, deadline: ClusterTime) -> ClusterTime {
        let CheckKey { tenant, subject, id } = &row.key;
        let ttl_ms = self.check(tenant, subject, id).and_then(|check| check.definition.ttl_ms());
        ttl_ms.map_or(deadline, |ttl_ms| self.with_grace(deadline, ttl_ms))
    }

    fn check_due(&self, row: &CheckRow) -> Option<ClusterTime> {
        Some(self.with_check_grace(row, row.due()?))
    }

    fn edit_check_row(&mut self, key: CheckKey, edit: impl FnOnce(&mut CheckRow)) {
        let before = self.tables.checks.rows.get(&key);
        let mut row = before.cloned().unwrap_or(CheckRow { key, secret: None, expires_at: None, removes_at: None });
        edit(&mut row);
        if row.secret.is_none() && row.due().is_none() {
            self.tables.checks.take(&row.key);
        } else if before != Some(&row) || self.tables.checks.deferred.contains_key(&row.key) {
            // With another TTL, the same deadline has another grace.
            self.tables.checks.put(row);
        }
    }

    /// Starts the TTL of a check again.
    pub(crate) fn renew_check(&mut self, tenant: &TenantId, subject: &Subject, check: &Check) {
        let key = CheckKey::new(tenant, subject, check.id());
        let expires_at = self.next_expiry(&key, check);
        self.edit_check_row(key, |row| row.expires_at = expires_at);
    }

    fn next_expiry(&self, key: &CheckKey, check: &Check) -> Option<ClusterTime> {
        let ttl_ms = check.definition.ttl_ms().filter(|_| check.state != CheckState::Expired)?;
        (!self.tables.silences.contains_key(key)).then(|| self.now.plus_ms(ttl_ms.into()))
    }

    pub(crate) fn has_checks_off(&self, tenant: &TenantId) -> bool {
        self.tables.settings.checks(tenant).is_some_and(|checks| checks.scope == CheckScope::Nobody)
    }

    /// When the check removes its instance, if its time begins now. None while its time does not count.
    fn next_removal(&self, key: &CheckKey, check: &Check) -> Option<ClusterTime> {
        let after_ms = check.definition.remove_after_ms.filter(|_| !key.is_machine() && check.state.is_failing())?;
        // A failure that the nodes have found names its cause. A first state that the client gave does not.
        let is_found = check.state == CheckState::Critical && !check.output.is_empty();
        let is_run = is_found && !self.has_checks_off(&key.tenant);
        let counts = (is_run || !check.definition.is_run_by_nodes() || !self.has_check_rules())
            && self.tables.silences.get(key).is_none_or(|it| it.basis != Basis::Obstacle && !it.removes);
        counts.then(|| self.now.plus_ms(after_ms.into()))
    }

    /// Starts and cancels the deadlines of a check. Those that run already stay as they are.
    pub(crate) fn review_deadlines(&mut self, key: CheckKey, check: &Check) {
        let (expires_at, removes_at) = (self.next_expiry(&key, check), self.next_removal(&key, check));
        self.edit_check_row(key, |row| {
            row.expires_at = expires_at.map(|at| row.expires_at.unwrap_or(at));
            row.removes_at = removes_at.map(|at| row.removes_at.unwrap_or(at));
        });
    }

    /// After a change of what counts towards the removals by checks that the nodes run. Reads all of the tenant's instances.
    pub(crate) fn review_removals(&mut self, tenant: &TenantId) {
        self.suspects.forget_forecast(tenant);
        let slots = self.ids(tenant).into_iter().flat_map(BTreeMap::values).copied();
        for slot in slots.filter(|slot| !self.instance(*slot).rare.named_checks().is_empty()).collect::<Vec<_>>() {
            let instance = self.instance(slot).clone();
            let by_nodes = instance.rare.named_checks().iter().filter(|check| check.definition.is_run_by_nodes());
            for check in by_nodes.filter(|check| check.state.is_failing()) {
                let key = CheckKey::of(&instance, check.id());
                if let Some(silence) = self.tables.silences.get(&key).filter(|silence| silence.removes) {
                    self.put_silence(Silence { removes: false, ..silence.clone() });
                }
                self.review_deadlines(key, check);
            }
            self.review_hold(slot);
        }
    }

    pub(crate) fn set_removal(&mut self, key: CheckKey, at: Option<ClusterTime>) {
        self.edit_check_row(key, |row| row.removes_at = at);
    }

    /// Makes the rows follow a change of checks. A client has just defined those in `put`.
    pub(crate) fn update_check_rows(
        &mut self,
        tenant: &TenantId,
        subject: &Subject,
        [before, after]: [&[Check]; 2],
        put: &[NewCheck],
    ) {
        for gone in before.iter().filter(|check| checks::find(after, check.id()).is_none()) {
            let key = CheckKey::new(tenant, subject, gone.id());
            self.end_silence(&key);
            self.tables.checks.take(&key);
        }
        let is_instance = matches!(subject, Subject::Instance(_));
        let removal = |it: &Check| it.definition.remove_after_ms.filter(|_| is_instance && it.state.is_failing());
        for check in after {
            let known = checks::find(before, check.id());
            let new = put.iter().rfind(|new| *new.definition.id == *check.id());
            if new.is_none() && known == Some(check) {
                continue;
            }
            let key = CheckKey::new(tenant, subject, check.id());
            if new.is_some() && (known != Some(check) || check.definition.ttl_ms().is_some()) {
                self.end_silence(&key);
            }
            let (expires_at, removes_at) = (self.next_expiry(&key, check), self.next_removal(&key, check));
            self.edit_check_row(key, |row| {
                row.expires_at = expires_at;
                if known.and_then(removal) != removal(check) || row.removes_at.is_some() != removes_at.is_some() {
                    row.removes_at = removes_at;
                }
                if let Some(new) = new {
                    row.secret.clone_from(&new.secret);
                }
            });
        }
    }

    pub(crate) fn remove_check_rows(&mut self, instance: &Instance) {
        for check in instance.rare.named_checks() {
            self.tables.checks.take(&CheckKey::of(instance, check.id()));
        }
        for key in self.silences_of(instance).map(Row::key).collect::<Vec<_>>() {
            self.tables.silences.take(&key);
        }
        if self.stage(instance).is_some() {
            self.tables.holds.take(&instance.key());
        }
    }

    pub(crate) fn first_check_due_by(&mut self, up_to: ClusterTime) -> Option<(ClusterTime, CheckKey)> {
        loop {
            let (scheduled, key) = self.tables.checks.due.first().filter(|(due, _)| *due <= up_to)?.clone();
            let due = self.check_due(&self.tables.checks.rows[&key]).expect("a scheduled row has a deadline");
            if due == scheduled {
                return Some((due, key));
            }
            let checks = self.tables.checks.table_mut();
            checks.due.pop_first();
            checks.due.insert((due, key.clone()));
            checks.deferred.insert(key, due);
        }
    }

    /// Acts on the first deadline of a row.
    pub(crate) fn expire_check(&mut self, key: CheckKey) {
        /// By the rules for old log entries, how long a deadline waits each time that protection keeps its instance.
        const PROTECTED_MS: u64 = 10_000;
        let row = &self.tables.checks.rows[&key];
        let removes = row.due() == row.removes_at;
        let failure = Some(Failure::new(&key.id, CheckState::Expired, ""));
        let expired = Silence { key: key.clone(), basis: Basis::Silence, failure, removes };
        let slot = match &key.subject {
            Subject::Machine(name) if removes => return self.forget_idle_machine(&key.tenant, name),
            Subject::Machine(_) => return self.fail_machine_check(expired, 0),
            Subject::Instance(id) => self.slot(&key.tenant, id.as_str()).expect("a check has its instance"),
        };
        let check = self.check(&key.tenant, &key.subject, &key.id).expect("a row has its check");
        let lacks_report = !removes || check.definition.ttl_ms().is_some() && check.state != CheckState::Critical;
        let known = self.tables.silences.get(&key).map(|known| Silence { removes, ..known.clone() });
        if !self.has_check_rules() && self.instance(slot).is_suspect() {
            let later = Some(self.now.plus_ms(PROTECTED_MS));
            self.edit_check_row(key, |row| if removes { row.removes_at = later } else { row.expires_at = later });
        } else if let Some(silence) = known.or(lacks_report.then_some(expired)) {
            self.fail_silently(slot, silence, 0);
        } else {
            self.tally.expired += 1;
            self.remove_instance(slot, ChangeKind::Expired);
        }
    }

    fn expires_with_lease(&self, slot: Slot, check: &Check) -> bool {
        let entry = self.entry(slot);
        let (tenant, id) = entry.instance.key();
        let deadline = self.check_deadline(&tenant, &Subject::Instance(id), check.id());
        let was_protected =
            entry.instance.presence == Presence::Suspect && check.definition.ttl_ms() <= Some(entry.ttl_ms);
        deadline.is_some_and(|deadline| was_protected || deadline <= self.expires_at(entry))
    }

    /// The fields of an instance whose lease lapses. The checks that run out with it expire in the same change.
    /// Updates the rows, so the caller must give the instance these fields.
    pub(crate) fn lapse_checks(&mut self, slot: Slot) -> RareFields {
        if self.instance(slot).rare.named_checks().is_empty() {
            return self.instance(slot).rare.clone();
        }
        let before = self.instance(slot).clone();
        let mut named = before.rare.named_checks().to_vec();
        for check in named.iter_mut().filter(|check| self.expires_with_lease(slot, check)) {
            check.set(CheckState::Expired, "", self.wall);
        }
        let (tenant, id) = before.key();
        self.update_check_rows(&tenant, &Subject::Instance(id), [before.rare.named_checks(), &named], &[]);
        before.rare.with_checks(|checks| checks.set_named(named))
    }

    /// Checks what an expiry takes for granted.
    pub(crate) fn verify_check_rows(&self) -> Result<(), StateLoadError> {
        let fits = |CheckRow { key, expires_at, removes_at, .. }: &CheckRow| match &key.subject {
            Subject::Machine(name) if &*key.id == WHOLE_MACHINE => {
                self.machine(&key.tenant, name).is_some() && expires_at.is_none()
            }
            Subject::Machine(_) if removes_at.is_some() => false,
            subject => {
                let check = self.check(&key.tenant, subject, &key.id);
                check.is_some_and(|check| self.next_expiry(key, &check).is_some() == expires_at.is_some())
            }
        };
        match self.tables.checks.rows.values().find(|row| !fits(row)) {
            Some(row) => Err(StateLoadError::row::<CheckRow>(&row.key, "no check matches it")),
            None => Ok(()),
        }
    }
}

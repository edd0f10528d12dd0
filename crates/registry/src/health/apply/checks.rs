//! Changes of checks, and the orders that clients give.

use std::sync::Arc;

use super::check_rows::CheckKey;
use crate::access::Actor;
use crate::command::Refusal;
use crate::health::Health;
use crate::health::changes::{ClientOrder, HealthChange, NewCheck, RegisteredChecks, Subject};
use crate::health::checks::{self, CHECKS_MAX, Check, CheckDefinition, CheckSource, CheckState, UNNAMED_CHECK};
use crate::health::lifetime::{LifetimeChoice, Presence};
use crate::health::orders::{Order, OrderAuthor, OrderTerms};
use crate::health::spec::Endpoint;
use crate::ids::{InstanceId, LeaseId, Revision, TenantId};
use crate::index::Slot;
use crate::instance::Instance;
use crate::quota::instance_bytes;
use crate::registration::RegistrationView;
use crate::state::tenant_settings::change_kind;
use crate::state::{SignatureMode, State};

/// The size of all definitions of one instance's checks.
const DEFINITIONS_BYTES_MAX: usize = 64 << 10;

/// The same for a machine. It is less, because each of its instances stores a copy.
const MACHINE_DEFINITIONS_BYTES_MAX: usize = 16 << 10;

/// What an id has after a registration.
pub(crate) struct RegisteredHealth {
    /// Without the checks and the order of its machine.
    pub(crate) health: Health,
    /// The checks that the registration defines, or takes to another URL.
    put: Vec<NewCheck>,
}

/// Who registers.
#[derive(Clone, Copy)]
pub(crate) struct Registrant<'a> {
    pub(crate) by: Option<&'a Actor>,
    /// The registration is signed, and replaces another one.
    pub(crate) signs_anew: bool,
}

impl State {
    pub fn check(&self, tenant: &TenantId, subject: &Subject, id: &str) -> Option<Check> {
        let checks = match subject {
            Subject::Instance(instance) if id == UNNAMED_CHECK => {
                return Some(self.named(tenant, instance, None)?.unnamed_check());
            }
            Subject::Instance(instance) => self.named(tenant, instance, None)?.rare.named_checks(),
            Subject::Machine(name) => self.machine(tenant, name)?.checks(),
        };
        checks::find(checks, id).cloned()
    }

    /// Returns the revision of the instance. For a machine, that of the registry.
    pub(crate) fn change_health(
        &mut self,
        tenant: &TenantId,
        subject: &Subject,
        change: &HealthChange,
        by: Option<&Actor>,
        mode: SignatureMode,
    ) -> Result<Revision, Refusal> {
        if !change.is_within_bounds() || !checks::is_id(subject.name()) {
            return Err(Refusal::SettingOutOfBounds);
        }
        let Subject::Instance(id) = subject else {
            return self.change_machine(tenant, subject, change, by, mode).map(|()| self.revision);
        };
        let slot = self.slot(tenant, id.as_str()).ok_or(Refusal::NotRegistered)?;
        self.check_actor(slot, by)?;
        if change.redefines() && self.has_check_rules() {
            self.check_unsigned_checks(tenant, [slot].into_iter(), mode)?;
        }
        if let HealthChange::Observe { id, version, state, .. } = change
            && **id == *UNNAMED_CHECK
        {
            return self.observe_unnamed(slot, LeaseId(*version), *state);
        }
        let before = self.instance(slot).clone();
        match repeated_report(before.rare.named_checks(), change)
            .filter(|it| self.silence(tenant, subject, it.id()).is_none())
        {
            Some(check) => {
                self.renew_check(&before.tenant, subject, check);
                self.renew_slot(slot);
            }
            None => self.change_instance_health(slot, &before, subject, change)?,
        }
        Ok(self.instance(slot).revision)
    }

    /// Only this check can renew the lease by what the nodes find, so its result can also end the lease or revive it.
    fn observe_unnamed(&mut self, slot: Slot, lease: LeaseId, state: CheckState) -> Result<Revision, Refusal> {
        self.check_lease(slot, Some(lease))?;
        let before = self.instance(slot).clone();
        self.end_silence(&CheckKey::of(&before, UNNAMED_CHECK));
        let mut check = before.unnamed_check();
        check.set(state, "", self.wall);
        let rare = before.rare.with_checks(|checks| checks.set_unnamed(Some(check)));
        if self.is_parked(&before) && self.renews_lease(&before, state) == Some(true) {
            // Otherwise an expiry could remove the instance before the renewal of the same check arrives.
            self.report(slot, before.reported_status, rare);
        } else {
            self.change_within(slot, Instance { rare, ..Instance::clone(&before) });
        }
        if before.presence == Presence::Suspect && self.lapses_by_answer(self.instance(slot)) {
            self.lapse(slot, self.now);
            return Ok(self.revision);
        }
        Ok(self.instance(slot).revision)
    }

    fn change_instance_health(
        &mut self,
        slot: Slot,
        before: &Instance,
        subject: &Subject,
        change: &HealthChange,
    ) -> Result<(), Refusal> {
        let (tenant, mut reported_status) = (&before.tenant, before.reported_status);
        let mut health = before.rare.health().clone();
        let mut named = health.checks.named().to_vec();
        self.change_checks(tenant, subject, &mut named, change)?;
        health.checks.set_named(named);
        health.settle_lifetime();
        let renews = match change {
            HealthChange::Report { .. } => true,
            // The lease must not end before a new TTL, nor stay lapsed for a check that is gone.
            HealthChange::PutCheck(_) | HealthChange::RemoveCheck { .. } => health.lifetime == LifetimeChoice::Checks,
            HealthChange::Observe { .. } => false,
            HealthChange::Order(order) => {
                self.apply_client_order(tenant, &mut health, order);
                reported_status = order.reported.unwrap_or(reported_status);
                false
            }
            HealthChange::SetMachine(name) => {
                self.check_room_on_machine(tenant, before.rare.machine(), Some(name))?;
                health.set_machine(Some(name.clone()));
                false
            }
        };
        let rare = before.rare.with_health(health);
        let after = self.on_its_machine(Instance { rare, reported_status, ..before.clone() });
        let checks = [before.rare.named_checks(), after.rare.named_checks()];
        if matches!(change, HealthChange::PutCheck(_)) {
            let secrets = self.secrets_growth(tenant, subject, checks, change.defined());
            self.check_quota(tenant, Some(slot), instance_bytes(&after).saturating_add_signed(secrets))?;
        } else if let Some(answered) = change.check_id().and_then(|id| checks::find(after.rare.named_checks(), id)) {
            let key = CheckKey::new(tenant, subject, answered.id());
            if self.end_silence(&key) {
                self.review_deadlines(key, answered);
            }
        }
        self.update_check_rows(tenant, subject, checks, change.defined());
        match renews {
            true => self.renew_with(slot, reported_status, after.rare),
            false => self.change_within(slot, after),
        }
        Ok(())
    }

    fn apply_client_order(&mut self, tenant: &TenantId, health: &mut Health, order: &ClientOrder) {
        health.order_label.clone_from(&order.label);
        let maintenance = self.ordered_maintenance(health.orders.get(&OrderTerms::OF_CLIENT), order);
        let mut orders = health.orders.clone().with(OrderTerms::OF_CLIENT, maintenance);
        if order.maintenance.is_none() {
            // An order without an author may be the client's own.
            orders.lift(|terms| terms.author == OrderAuthor::Unknown);
        }
        self.count_maintenance(tenant, [&health.orders, &orders]);
        health.orders = orders;
    }

    pub(crate) fn ordered_maintenance(&self, standing: Option<&Order>, order: &ClientOrder) -> Option<Order> {
        let since = standing.map_or(self.wall, |standing| standing.since);
        order.maintenance.clone().map(|reason| Order { reason, since })
    }

    /// Applies a change to a copy of the subject's checks. A missing check is refused like a missing lease: the client
    /// must register again.
    pub(crate) fn change_checks(
        &self,
        tenant: &TenantId,
        subject: &Subject,
        checks: &mut Vec<Check>,
        change: &HealthChange,
    ) -> Result<(), Refusal> {
        let position = checks.iter().position(|check| Some(check.id()) == change.check_id());
        let position = position.ok_or(Refusal::LeaseNotFound);
        let (fits, state, output) = match change {
            HealthChange::PutCheck(_) => return self.put_checks(tenant, subject, checks, change.defined()),
            HealthChange::RemoveCheck { .. } => return position.map(|position| drop(checks.remove(position))),
            HealthChange::Order(_) | HealthChange::SetMachine(_) => return Ok(()),
            HealthChange::Report { state, output, .. } => {
                (checks[position?].definition.ttl_ms().is_some(), *state, output)
            }
            HealthChange::Observe { version, state, output, .. } => {
                (checks[position?].takes_result_of(*version), *state, output)
            }
        };
        if !fits {
            return Err(Refusal::LeaseNotFound);
        }
        let check = &mut checks[position?];
        if check.is_changed_by(state, output) {
            check.set(state, output, self.wall);
        }
        Ok(())
    }

    fn put_checks(
        &self,
        tenant: &TenantId,
        subject: &Subject,
        checks: &mut Vec<Check>,
        put: &[NewCheck],
    ) -> Result<(), Refusal> {
        for NewCheck { definition, secret, first, output } in put {
            let Some(known) = checks.iter_mut().find(|check| *check.id() == *definition.id) else {
                if checks.len() >= CHECKS_MAX {
                    return Err(Refusal::TooManySettings { max: CHECKS_MAX as u32 });
                }
                let new = Check::new(Arc::new(definition.clone()), *first, output, self.wall);
                checks.push(Check { version: self.now.0, ..new });
                continue;
            };
            if *known.definition != *definition || self.check_secret(tenant, subject, known.id()) != secret.as_ref() {
                known.definition = Arc::new(definition.clone());
                known.version = self.next_version(known);
                // Otherwise the failure would pass for an answer, and count towards a removal.
                if known.state == CheckState::Critical && self.silence(tenant, subject, known.id()).is_some() {
                    known.output = "".into();
                }
            }
            match definition.source {
                CheckSource::Fixed => known.set(*first, output, self.wall),
                CheckSource::Nodes { .. } if known.state == CheckState::Expired => {
                    known.set(CheckState::Unchecked, "", self.wall);
                }
                CheckSource::Nodes { .. } | CheckSource::Reports { .. } | CheckSource::Registration => {}
            }
        }
        checks.shrink_to_fit();
        let bytes_max = match subject {
            Subject::Instance(_) => DEFINITIONS_BYTES_MAX,
            Subject::Machine(_) => MACHINE_DEFINITIONS_BYTES_MAX,
        };
        let bytes: usize = checks.iter().map(|check| check.definition.bytes()).sum();
        if bytes > bytes_max { Err(Refusal::SettingOutOfBounds) } else { Ok(()) }
    }

    fn next_version(&self, check: &Check) -> u64 {
        self.now.0.max(check.version.saturating_add(1))
    }

    /// Changes nothing.
    pub(crate) fn registered_health(
        &self,
        tenant: &TenantId,
        slot: Option<Slot>,
        registration: &RegistrationView<'_>,
        given: Option<&RegisteredChecks>,
        registrant: Registrant<'_>,
    ) -> Result<RegisteredHealth, Refusal> {
        let before = slot.map(|slot| self.instance(slot));
        let mut health = before.map(|before| before.rare.health().clone()).unwrap_or_default();
        let mut named = health.checks.named().to_vec();
        let is_other_service =
            health != *Health::NONE && before.is_some_and(|it| it.registration().name != registration.name);
        if is_other_service {
            health.orders.set(OrderTerms::OF_CLIENT, None);
            health.order_label = None;
        }
        // A source must not overwrite a registration without it, and its failures say nothing about a new one.
        let has_source =
            given.is_some_and(|it| it.checks.iter().any(|new| &*new.definition.id == checks::SOURCE_CHECK));
        named.retain(|it| it.id() != checks::SOURCE_CHECK || has_source && it.state == CheckState::Passing);
        // The client of a plain registration would not report to checks that took the place of a lease.
        let replace = is_other_service || health.lifetime != LifetimeChoice::Lease || health.machine.is_some();
        let plain = RegisteredChecks { replace, ..RegisteredChecks::default() };
        let given = given.unwrap_or(&plain);
        if !given.is_within_bounds() {
            return Err(Refusal::SettingOutOfBounds);
        }
        self.check_room_on_machine(tenant, health.machine.as_deref(), given.machine.as_deref())?;
        // A signature covers all checks, so none is inherited from another client.
        if given.replace || registrant.signs_anew && self.has_check_rules() {
            named.retain(|check| given.checks.iter().any(|new| *new.definition.id == *check.id()));
        }
        let mut put = given.checks.clone();
        if let Some(before) = before.filter(|_| self.has_check_rules() && !named.is_empty()) {
            self.move_checks(before, registration.url, registrant.by, &mut named, &mut put);
        }
        if !put.is_empty() {
            let subject = Subject::Instance(InstanceId::from_checked(registration.id));
            self.put_checks(tenant, &subject, &mut named, &put)?;
        }
        health.checks.set_named(named);
        health.set_machine(given.machine.clone());
        health.lifetime = given.lifetime;
        health.settle_lifetime();
        Ok(RegisteredHealth { health, put })
    }

    /// If an instance gets another URL, nothing that was found at the former one may judge it.
    fn move_checks(
        &self,
        before: &Instance,
        url: &str,
        by: Option<&Actor>,
        checks: &mut Vec<Check>,
        put: &mut Vec<NewCheck>,
    ) {
        let urls = [before.registration.stored_view().url, url];
        if urls[0] == urls[1] {
            return;
        }
        let [from, to] = urls.map(Endpoint::of_url);
        // The registrant may not be the client that gave the secret, and must not get it by naming its own server.
        let keeps_secrets = urls[0].split(':').next() == urls[1].split(':').next()
            && from.as_ref().map(|it| &it.host) == to.as_ref().map(|it| &it.host)
            && (from == to || before.rare.registered_by() == by.map(|by| &by.principal));
        let subject = Subject::Instance(before.key().1);
        checks.retain_mut(|check| {
            let known = check.definition.clone();
            if known.is_relative() && put.iter().all(|new| new.definition.id != known.id) {
                let secret =
                    self.check_secret(&before.tenant, &subject, &known.id).filter(|_| keeps_secrets).cloned();
                let definition = CheckDefinition::clone(&known);
                put.push(NewCheck { definition, secret, first: CheckState::Unchecked, output: "".into() });
            }
            let Some(new) = put.iter().rfind(|new| new.definition.id == known.id) else {
                return from.is_none() || from == to || known.endpoint() != from.as_ref();
            };
            if known.is_relative() || new.definition.is_relative() || known.is_elsewhere_than(&new.definition) {
                check.version = self.next_version(check);
                check.set(new.first, &new.output, self.wall);
            }
            true
        });
    }

    /// Checks the quota for a registration of `bytes`, and updates the rows of its checks. The instance must then get
    /// what this returns.
    pub(crate) fn admit_health(
        &mut self,
        (tenant, id): (&TenantId, &str),
        slot: Option<Slot>,
        bytes: u64,
        RegisteredHealth { health, put }: RegisteredHealth,
    ) -> Result<Health, Refusal> {
        let before = slot.map(|slot| self.instance(slot).rare.named_checks().to_vec()).unwrap_or_default();
        if before.is_empty() && health.checks.named().is_empty() {
            return self.check_quota(tenant, slot, bytes).map(|()| health);
        }
        let (subject, checks) =
            (Subject::Instance(InstanceId::from_checked(id)), [&before[..], health.checks.named()]);
        let secrets = self.secrets_growth(tenant, &subject, checks, &put);
        self.check_quota(tenant, slot, (bytes + health.quota_bytes()).saturating_add_signed(secrets))?;
        self.update_check_rows(tenant, &subject, checks, &put);
        Ok(health)
    }

    /// Replaces an instance within its incarnation, and renews nothing. An equal one takes no revision.
    pub(crate) fn change_within(&mut self, slot: Slot, instance: Instance) {
        let instance = self.marked(slot, instance);
        let before = self.instance(slot);
        if **before != instance {
            let kind = change_kind(before, &instance);
            // The time without checks does not count towards `reap_after_ms`.
            let is_checked_again = self.is_parked(before) && !self.is_parked(&instance);
            let deadline = if is_checked_again { self.now } else { self.entry(slot).deadline };
            let revision = self.next_revision();
            self.change(slot, Instance { revision, ..instance }, deadline, kind);
        }
    }
}

/// The check, if the change is a report that only moves its deadline.
pub(crate) fn repeated_report<'a>(checks: &'a [Check], change: &HealthChange) -> Option<&'a Check> {
    let HealthChange::Report { id, state, output } = change else { return None };
    checks::find(checks, id).filter(|it| it.definition.ttl_ms().is_some() && !it.is_changed_by(*state, output))
}

//! Registration, renewal, heartbeats and deregistration.

use std::hint::black_box;
use std::sync::Arc;

use super::tenant_settings::change_kind;
use super::{Signing, State};
use crate::access::Actor;
use crate::command::{Condition, HeartbeatOutcome, LeaseSet, Outcome, Refusal, Registered, RegisteredStatus};
use crate::digest;
use crate::health::Health;
use crate::health::apply::check_rows::CheckKey;
use crate::health::apply::checks::Registrant;
use crate::health::changes::RegisteredChecks;
use crate::health::checks::UNNAMED_CHECK;
use crate::health::lifetime::{LONG_TTL_MS, Presence};
use crate::history::ChangeKind;
use crate::ids::{ClusterTime, InstanceId, LeaseId, PrincipalId, Revision, TenantId};
use crate::index::Slot;
use crate::instance::{Instance, RareFields};
use crate::metadata::Metadata;
use crate::packed_registration::LARGE_TEXT_BYTES_MIN;
use crate::quota::registration_bytes;
use crate::registration::{PackedRegistration, Status};

/// How much metadata heartbeats may add to one instance: as much as a registration may hold. Each heartbeat can bring
/// new keys, so without a limit an instance could grow forever.
const REPORTED_METADATA_BYTES_MAX: u64 = 64 << 10;

/// How many leases of one command are loaded before they are renewed. They fit into the processor's first cache.
const RENEWED_TOGETHER: usize = 32;

fn merge_reported(reported: Option<&Metadata>, patch: &Metadata) -> Result<Metadata, Refusal> {
    let merged = reported.map_or_else(|| patch.clone(), |reported| reported.merged(patch));
    check_reported_size(&merged).map(|()| merged)
}

/// Refuses metadata that no heartbeat may report, whatever the instance reported before. A node that reads many
/// reports from one request checks each before it proposes them, so that none exceeds a log entry.
pub fn check_reported_size(metadata: &Metadata) -> Result<(), Refusal> {
    let (bytes, bytes_max) = (metadata.pairs().text_bytes() as u64, REPORTED_METADATA_BYTES_MAX);
    if bytes > bytes_max { Err(Refusal::MetadataTooLarge { bytes, bytes_max }) } else { Ok(()) }
}

/// Whether a patch changes the instance's metadata. Both are sorted, so one pass suffices.
fn changes(before: &Instance, patch: &Metadata) -> bool {
    let mut own = before.stored_metadata().peekable();
    { patch.pairs() }.any(|pair| {
        while own.next_if(|(key, _)| *key < pair.0).is_some() {}
        own.peek() != Some(&pair)
    })
}

/// The reported status of a new incarnation. `before` is that of the instance that it replaces.
fn initial_status(registered: Option<RegisteredStatus>, before: Option<Status>) -> Status {
    match registered {
        None => Status::Active,
        Some(RegisteredStatus::Now(status)) => status,
        Some(RegisteredStatus::IfNew(status)) => before.unwrap_or(status),
    }
}

impl State {
    pub(super) fn register(
        &mut self,
        tenant: &TenantId,
        registration: &PackedRegistration,
        condition: Condition,
        by: Option<&Actor>,
        signing: Option<Signing>,
        (status, checks): (Option<RegisteredStatus>, Option<&RegisteredChecks>),
    ) -> Result<Registered, Refusal> {
        let slot = self.slot(tenant, registration.id());
        let view = registration.stored_view();
        self.check_signed_registration(tenant, &view, slot, signing)?;
        self.check_condition(slot, condition)?;
        self.dirty.large_text_blocks += (registration.bytes() / LARGE_TEXT_BYTES_MIN) as u64;
        let registered_by = by.map(|actor| actor.principal.clone());
        let Some(slot) = slot else {
            let health = self.registered_health(tenant, None, &view, checks, Registrant { by, signs_anew: false })?;
            let health =
                self.admit_health((tenant, view.id), None, registration_bytes(registration, None), health)?;
            let registered =
                self.register_new(tenant, registration, registered_by, initial_status(status, None), health);
            self.pin_owner_key(tenant, view.owner, signing);
            return Ok(registered);
        };
        self.check_actor(slot, by)?;
        let before = self.instance(slot);
        let is_same = before.registration == *registration && !by.is_some_and(|actor| actor.takes_over(before));
        let reported = before.reported_status;
        let is_renewal = is_same && condition != Condition::NewIncarnation;
        let signs_anew = self.is_signed(tenant, signing) && before.registration != *registration;
        let health = self.registered_health(tenant, Some(slot), &view, checks, Registrant { by, signs_anew })?;
        let metadata = before.rare.reported_metadata().filter(|_| is_renewal);
        let health =
            self.admit_health((tenant, view.id), Some(slot), registration_bytes(registration, metadata), health)?;
        if is_renewal {
            let status = if let Some(RegisteredStatus::Now(status)) = status { status } else { reported };
            let before = self.instance(slot);
            let after = Instance { rare: before.rare.with_health(health), ..Instance::clone(before) };
            self.renew_with(slot, status, self.on_its_machine(after).rare);
        } else {
            self.retire_registration(slot, view.signed_document());
            self.supersede(slot, registration, registered_by, initial_status(status, Some(reported)), health);
        }
        self.pin_owner_key(tenant, view.owner, signing);
        Ok(self.registered(slot, false))
    }

    /// Whether the tenant's quota and the rules for signatures would let this registration replace that of its id.
    pub fn check_replacement(
        &self,
        tenant: &TenantId,
        registration: &PackedRegistration,
        signing: Option<Signing>,
    ) -> Result<(), Refusal> {
        let slot = self.slot(tenant, registration.id()).ok_or(Refusal::NotRegistered)?;
        self.check_signed_registration(tenant, &registration.stored_view(), Some(slot), signing)?;
        let bytes = registration_bytes(registration, None) + self.instance(slot).rare.health().quota_bytes();
        self.check_quota(tenant, Some(slot), bytes)
    }

    fn register_new(
        &mut self,
        tenant: &TenantId,
        registration: &PackedRegistration,
        registered_by: Option<PrincipalId>,
        reported_status: Status,
        health: Health,
    ) -> Registered {
        self.tally.created += 1;
        let revision = self.next_revision();
        let orders = self.resume_orders(tenant, registration);
        let slot = self.next_slot();
        let instance = Instance {
            tenant: self.intern_tenant(tenant.clone()),
            registration: self.share_text(tenant, registration.clone(), slot),
            rare: RareFields::new(None, Vec::new(), registered_by).with_health(Health { orders, ..health }),
            reported_status,
            presence: Presence::Present,
            lease: LeaseId(revision.0),
            revision,
            created_revision: revision,
            registered_at: self.wall,
        };
        let instance = Arc::new(self.on_its_machine(instance));
        let deadline = self.now.plus_ms(registration.ttl_ms().into());
        let slot = self.insert(instance.clone(), deadline);
        self.mark_instance_dirty(slot);
        self.mark_deadline_dirty(slot);
        self.record(ChangeKind::Registered, None, Some(instance));
        self.registered(slot, true)
    }

    /// Starts a new incarnation under an existing id. The client with the older lease can no longer renew or change
    /// the instance.
    fn supersede(
        &mut self,
        slot: Slot,
        registration: &PackedRegistration,
        registered_by: Option<PrincipalId>,
        reported_status: Status,
        health: Health,
    ) {
        self.tally.replaced += 1;
        self.end_silence(&CheckKey::of(self.instance(slot), UNNAMED_CHECK));
        let revision = self.next_revision();
        let tenant = self.instance(slot).tenant.clone();
        let same = Some(&self.instance(slot).registration).filter(|before| *before == registration).cloned();
        let shared = same.unwrap_or_else(|| self.share_text(&tenant, registration.clone(), slot));
        let before = self.instance(slot);
        let instance = Instance {
            tenant,
            registration: shared,
            rare: before.rare.after(before.lease, registered_by, health),
            reported_status,
            presence: Presence::Present,
            lease: LeaseId(revision.0),
            revision,
            created_revision: before.created_revision,
            registered_at: before.registered_at,
        };
        let deadline = self.now.plus_ms(registration.ttl_ms().into());
        let instance = self.marked(slot, self.on_its_machine(instance));
        self.change(slot, instance, deadline, ChangeKind::Updated);
    }

    pub(super) fn renew(&mut self, tenant: &TenantId, leases: &LeaseSet, by: Option<&Actor>) -> Outcome {
        let (mut not_found, mut superseded) = (Vec::new(), Vec::new());
        for leases in leases.as_slice().chunks(RENEWED_TOGETHER) {
            for (lease, slot) in leases.iter().zip(self.load_slots(leases)) {
                match slot {
                    Some(slot) if self.instance(slot).tenant != *tenant => not_found.push(*lease),
                    Some(slot) if self.instance(slot).lease != *lease => superseded.push(*lease),
                    Some(slot) if self.check_actor(slot, by).is_err() => not_found.push(*lease),
                    Some(slot) => self.take_heartbeat(slot),
                    None => not_found.push(*lease),
                }
            }
        }
        Outcome::Renewed { not_found: LeaseSet::new(not_found), superseded: LeaseSet::new(superseded) }
    }

    /// Finds the slots of leases, and loads what their renewals read into the processor's cache.
    ///
    /// A renewal follows four pointers, and in a large state it waits for the memory at each. These loops are short,
    /// so the processor waits for many leases at once.
    fn load_slots(&self, leases: &[LeaseId]) -> [Option<Slot>; RENEWED_TOGETHER] {
        let mut slots = [None; RENEWED_TOGETHER];
        slots.iter_mut().zip(leases).for_each(|(slot, lease)| *slot = self.lease_slot(*lease));
        for entry in slots[..leases.len()].iter().flatten().map(|slot| self.entry(*slot)) {
            black_box((entry.instance.lease, entry.instance.presence, self.dirty.lease_at(entry.deadline_position)));
        }
        slots
    }

    pub(super) fn heartbeat(
        &mut self,
        tenant: &TenantId,
        id: &InstanceId,
        lease: Option<LeaseId>,
        status: Option<Status>,
        metadata: Option<&Metadata>,
        by: Option<&Actor>,
    ) -> Result<HeartbeatOutcome, Refusal> {
        let slot = self.slot(tenant, id.as_str()).ok_or(Refusal::LeaseNotFound)?;
        self.check_lease(slot, lease)?;
        self.check_actor(slot, by)?;
        let before = self.instance(slot);
        let status = status.unwrap_or(before.reported_status);
        let reported = match metadata {
            Some(patch) if changes(before, patch) => Some(merge_reported(before.rare.reported_metadata(), patch)?),
            _ => None,
        };
        if let Some(reported) = &reported {
            let bytes = registration_bytes(&before.registration, Some(reported));
            self.check_quota(tenant, Some(slot), bytes + before.rare.health().quota_bytes())?;
        }
        if status == before.reported_status && reported.is_none() {
            self.take_heartbeat(slot);
        } else {
            let mut rare = reported.map_or(before.rare.clone(), |reported| before.rare.with_reported(reported));
            rare = rare.after_first_heartbeat().unwrap_or(rare);
            // The metadata can name another machine.
            if self.has_filter_orders(tenant) {
                rare = self.on_its_machine(Instance { rare, ..Instance::clone(before) }).rare;
            }
            self.report(slot, status, rare);
        }
        let entry = self.entry(slot);
        Ok(HeartbeatOutcome { lease: entry.instance.lease, ttl_ms: entry.ttl_ms, revision: entry.instance.revision })
    }

    fn take_heartbeat(&mut self, slot: Slot) {
        let entry = self.entry(slot);
        // The TTL comes first, so that an ordinary heartbeat does not wait for the memory of the rare fields.
        match (entry.ttl_ms == LONG_TTL_MS).then(|| entry.instance.rare.after_first_heartbeat()).flatten() {
            Some(rare) => self.report(slot, entry.instance.reported_status, rare),
            None => self.renew_slot(slot),
        }
    }

    /// Renews the lease. It is a visible change if the status or the fields are new.
    pub(crate) fn renew_with(&mut self, slot: Slot, reported_status: Status, rare: RareFields) {
        let before = self.instance(slot);
        match before.reported_status == reported_status && before.rare == rare {
            true => self.renew_slot(slot),
            false => self.report(slot, reported_status, rare),
        }
        self.review_hold(slot);
    }

    /// Changes what the instance reports, and renews its lease, as one visible change.
    pub(crate) fn report(&mut self, slot: Slot, reported_status: Status, rare: RareFields) {
        let before = self.instance(slot);
        let instance = Instance { reported_status, rare, presence: Presence::Present, ..Instance::clone(before) };
        let instance = self.marked(slot, instance);
        let kind = change_kind(self.instance(slot), &instance);
        let deadline = self.renewed_deadline(slot);
        let revision = self.next_revision();
        self.change(slot, Instance { revision, ..instance }, deadline, kind);
    }

    pub(super) fn deregister(
        &mut self,
        tenant: &TenantId,
        id: &InstanceId,
        lease: Option<LeaseId>,
        condition: Condition,
        by: Option<&Actor>,
        signing: Option<Signing>,
    ) -> Result<Outcome, Refusal> {
        let slot = self.slot(tenant, id.as_str());
        self.check_condition(slot, condition)?;
        let slot = slot.ok_or(Refusal::NotRegistered)?;
        self.check_signed_removal(slot, signing)?;
        self.check_lease(slot, lease)?;
        self.check_actor(slot, by)?;
        if signing.is_some_and(|signing| signing.key.is_some()) {
            self.retire_registration(slot, None);
        }
        self.tally.deregistered += 1;
        Ok(Outcome::Deregistered { revision: self.remove_instance(slot, ChangeKind::Deregistered) })
    }

    /// Removes an instance as one visible change.
    pub(crate) fn remove_instance(&mut self, slot: Slot, kind: ChangeKind) -> Revision {
        self.mark_removed(slot);
        let before = self.remove(slot);
        self.keep_orders(&before.0);
        let revision = self.next_revision();
        self.record(kind, Some(before), None);
        revision
    }

    /// Replaces an instance as one visible change.
    pub(crate) fn change(&mut self, slot: Slot, instance: Instance, deadline: ClusterTime, kind: ChangeKind) {
        assert_eq!(instance.revision, self.revision, "the changed instance has the current revision");
        self.mark_superseded(slot, instance.lease);
        let deadline_before = self.entry(slot).deadline;
        let before = self.replace(slot, instance, deadline);
        let after = self.entry(slot).instance.clone();
        self.mark_instance_dirty(slot);
        if (after.lease, deadline) != (before.0.lease, deadline_before) {
            self.mark_deadline_dirty(slot);
        }
        self.record(kind, Some(before), Some(after));
    }

    pub(crate) fn renew_slot(&mut self, slot: Slot) {
        let deadline = self.renewed_deadline(slot);
        self.extend_lease(slot, deadline);
    }

    /// Moves the deadline. If the lease had already run out, the instance also becomes present again, which is a
    /// visible change.
    pub(super) fn extend_lease(&mut self, slot: Slot, deadline: ClusterTime) {
        let entry = self.entry(slot);
        if !entry.instance.has_lease() {
            let instance = Instance { presence: Presence::Present, ..(*entry.instance).clone() };
            let instance = self.marked(slot, instance);
            let revision = self.next_revision();
            self.change(slot, Instance { revision, ..instance }, deadline, ChangeKind::StatusChanged);
            return;
        }
        let (lease, before) = (entry.instance.lease, entry.deadline);
        if deadline != before {
            self.rows.remove(digest::hash_deadline(lease, before));
            self.rows.add(digest::hash_deadline(lease, deadline));
            self.entry_mut(slot).deadline = deadline;
            self.mark_deadline_dirty(slot);
        }
    }

    /// The deadline of a lease that is renewed now. Also counts the renewal.
    fn renewed_deadline(&mut self, slot: Slot) -> ClusterTime {
        let (before, ttl_ms) = (self.entry(slot).deadline, self.entry(slot).ttl_ms);
        let deadline = self.now.plus_ms(ttl_ms.into());
        assert!(before <= deadline, "cluster time went back: a renewal would shorten a lease");
        self.tally.count_renewal(before, self.now, ttl_ms);
        deadline
    }

    fn registered(&self, slot: Slot, created: bool) -> Registered {
        let entry = self.entry(slot);
        Registered {
            created,
            lease: entry.instance.lease,
            revision: entry.instance.revision,
            created_revision: entry.instance.created_revision,
            registered_at: entry.instance.registered_at,
            deadline: entry.deadline,
        }
    }

    fn check_condition(&self, slot: Option<Slot>, condition: Condition) -> Result<(), Refusal> {
        let current = slot.map(|slot| self.instance(slot).revision);
        let holds = match condition {
            Condition::None | Condition::NewIncarnation => true,
            Condition::Absent => current.is_none(),
            Condition::Present => current.is_some(),
            Condition::Unchanged(revision) => current == Some(revision),
        };
        if holds { Ok(()) } else { Err(Refusal::ConditionFailed { current }) }
    }

    /// A request without an identity may change every instance, because the cluster then checks no tokens.
    pub(crate) fn check_actor(&self, slot: Slot, by: Option<&Actor>) -> Result<(), Refusal> {
        let allowed = by.is_none_or(|actor| actor.may_change(self.instance(slot)));
        if allowed { Ok(()) } else { Err(Refusal::RegisteredByOther) }
    }

    /// The lease ids of an instance only rise. So a lower id is superseded, even if the instance no longer remembers
    /// it.
    pub(crate) fn check_lease(&self, slot: Slot, lease: Option<LeaseId>) -> Result<(), Refusal> {
        let instance = self.instance(slot);
        match lease {
            Some(lease) if lease < instance.lease => Err(Refusal::Superseded { by: instance.lease }),
            Some(lease) if lease > instance.lease => Err(Refusal::LeaseNotFound),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, Options, Proposal, Registration, ServiceName, Term, WallTime};

    #[test]
    fn p3_p10_long_renewal_moves_exactly_the_deadlines_of_its_tenant() {
        let [own, other] = ["own", "other"].map(|name| TenantId::parse(name).unwrap());
        let mut state = State::for_test(Options::default());
        let mut apply = |at, commands| {
            let (stamp, wall) = (ClusterTime(at), WallTime(at));
            state.apply(Term(1), &Proposal { stamp, wall, commands, once: Vec::new() })
        };
        let (count, is_own) = (3 * RENEWED_TOGETHER as u64 + 5, |lease: u64| !lease.is_multiple_of(3));
        let register = |n: u64| {
            let (id, name) = (InstanceId::parse(&n.to_string()).unwrap(), ServiceName::parse("web").unwrap());
            let tenant = if is_own(n) { &own } else { &other };
            Command::register(
                tenant.clone(),
                Registration::new(id, name, "http://web", 1_000).pack(),
                Condition::None,
            )
        };
        apply(0, (1..=count).map(register).collect());

        // The first and the last lease do not exist.
        let leases = LeaseSet::new((0..=count + 1).map(LeaseId).collect());
        let outcomes = apply(500, vec![Command::Renew { tenant: own, leases, by: None }]);

        let not_found = LeaseSet::new((0..=count + 1).filter(|n| !is_own(*n) || *n > count).map(LeaseId).collect());
        assert_eq!(outcomes, [Outcome::Renewed { not_found, superseded: LeaseSet::new(Vec::new()) }]);
        for lease in 1..=count {
            let deadline = ClusterTime(if is_own(lease) { 1_500 } else { 1_000 });
            assert_eq!(state.deadline(LeaseId(lease)), Some(deadline), "lease {lease}");
        }
    }
}

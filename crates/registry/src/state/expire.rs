//! Expiry: leases and checks that run out, offline instances that are removed, and suspects that are released.

use super::{Entry, State};
use crate::command::{Outcome, Refusal};
use crate::health::apply::check_rows::CheckKey;
use crate::health::apply::suspects::Decisions;
use crate::health::checks::UNNAMED_CHECK;
use crate::health::lifetime::Presence;
use crate::history::ChangeKind;
use crate::ids::{ClusterTime, Term};
use crate::index::Slot;
use crate::instance::Instance;

/// More than a century. Unlike one fixed time, it keeps the instances in different buckets of the schedule.
const NEVER_MS: u64 = 1 << 42;

impl State {
    /// When the lease runs out, or ran out.
    pub(crate) fn expires_at(&self, entry: &Entry) -> ClusterTime {
        let with_grace = self.with_grace(entry.deadline, entry.ttl_ms);
        // Most leases have no grace, and then their instance need not be read.
        let has_grace = with_grace > entry.deadline && entry.instance.has_lease();
        if has_grace { with_grace } else { entry.deadline }
    }

    /// When the next step is due if no heartbeat arrives: first the end of the lease, then the removal of the offline
    /// instance.
    pub(super) fn due(&self, entry: &Entry) -> ClusterTime {
        if self.is_parked(&entry.instance) {
            entry.deadline.plus_ms(NEVER_MS)
        } else if entry.instance.is_lapsed() {
            entry.deadline.plus_ms(entry.instance.registration.reap_after_ms().into())
        } else {
            self.expires_at(entry)
        }
    }

    /// Whether an instance stays offline until its check runs again.
    pub(crate) fn is_parked(&self, instance: &Instance) -> bool {
        instance.is_lapsed() && self.has_check_rules() && instance.awaits_verdict()
    }

    /// When the next expiry is due if no heartbeat arrives, or None if that is after `up_to`. Also updates the
    /// schedule with the renewals until then, which changes no outcome.
    pub fn next_due_by(&mut self, up_to: ClusterTime) -> Option<ClusterTime> {
        let due = self.first_due_by(up_to).map(|(due, _)| due);
        let check = self.first_check_due_by(up_to).map(|(due, _)| due);
        let hold = self.first_hold_due_by(up_to).map(|(due, _)| due);
        let sweep = self.has_sweeps().then(|| up_to.min(self.now));
        due.into_iter().chain(check).chain(hold).chain(sweep).chain(self.protection_due_by(up_to)).min()
    }

    /// Expires the leases that are due by `up_to`, ordered by deadline and lease. Then it releases suspects, expires
    /// checks, and decides about silent ones. `limit` bounds the changes, but the instances of a machine change together.
    ///
    /// The entry's own time bounds `up_to`, so a proposer with a wrong clock cannot expire a lease early. An entry of
    /// another term does nothing: a leader that was deposed meanwhile does not know the latest heartbeats.
    pub(super) fn expire(
        &mut self,
        proposed: Term,
        entry: Term,
        up_to: ClusterTime,
        limit: u32,
    ) -> Result<Outcome, Refusal> {
        if proposed != entry {
            return Err(Refusal::StaleTerm { proposed, entry });
        }
        let up_to = up_to.min(self.now);
        self.review_protections(up_to);
        let mut decisions = Decisions::new();
        let (count, more) = self.expire_due(up_to, limit, &mut decisions);
        self.record_lapses(decisions);
        self.continue_sweep();
        Ok(Outcome::Expired { count, more: more || self.has_sweeps() })
    }

    /// Returns the number of changes, and whether more are due.
    fn expire_due(&mut self, up_to: ClusterTime, limit: u32, decisions: &mut Decisions) -> (u32, bool) {
        let mut count = 0;
        while let Some((_, slot)) = self.first_due_by(up_to) {
            if count == limit {
                return (count, true);
            }
            count += 1;
            let ttl_ms = self.entry(slot).ttl_ms;
            if !self.instance(slot).rare.health().needs_heartbeats(ttl_ms) {
                self.extend_lease(slot, self.now.plus_ms(ttl_ms.into()));
            } else if !self.instance(slot).is_lapsed()
                && !self.lapses_by_answer(self.instance(slot))
                && self.keeps(slot, decisions)
            {
                self.suspect(slot, Presence::Suspect);
            } else {
                self.lapse(slot, self.expires_at(self.entry(slot)));
            }
        }
        while let Some(slot) = self.next_release_by(up_to) {
            if count == limit {
                return (count, true);
            }
            count += 1;
            self.release_suspect(slot, up_to);
        }
        while let Some((_, key)) = self.first_check_due_by(up_to) {
            if count >= limit {
                return (count, true);
            }
            let before = self.revision;
            self.expire_check(key);
            count = count.saturating_add((self.revision.0 - before.0).max(1) as u32);
        }
        while let Some((_, slot)) = self.first_hold_due_by(up_to) {
            if count >= limit {
                return (count, true);
            }
            count += 1;
            self.decide_hold(slot, decisions);
        }
        (count, false)
    }

    /// Removes an instance. If its registration has a `reap_after_ms`, it is offline for that time first.
    pub(crate) fn lapse(&mut self, slot: Slot, deadline: ClusterTime) {
        let instance = self.instance(slot);
        let is_unchecked =
            self.has_check_rules() && self.has_checks_off(&instance.tenant) && instance.has_renewing_check();
        let stays = is_unchecked || self.has_check_rules() && instance.awaits_verdict();
        let is_over = instance.is_lapsed() || instance.registration.reap_after_ms() == 0;
        if is_over && !stays || self.is_removal_pending(slot) {
            self.tally.expired += 1;
            self.remove_instance(slot, ChangeKind::Expired);
        } else {
            let rare = self.lapse_checks(slot);
            let mut rare = self.show_failures(slot, rare);
            if is_unchecked {
                // The nodes may not have withdrawn their last verdict yet.
                self.end_silence(&CheckKey::of(self.instance(slot), UNNAMED_CHECK));
                rare = rare.with_checks(|checks| checks.set_unnamed(None));
            }
            self.set_stage(slot, None);
            let instance = Instance { presence: Presence::Lapsed, rare, ..Instance::clone(self.instance(slot)) };
            let instance = self.on_its_machine(instance);
            self.tally.lapsed += 1;
            let revision = self.next_revision();
            self.change(slot, Instance { revision, ..instance }, deadline, ChangeKind::StatusChanged);
        }
    }

    fn first_due_by(&mut self, up_to: ClusterTime) -> Option<(ClusterTime, Slot)> {
        loop {
            let Some(first @ (scheduled, lease, slot)) = self.schedule.first_near() else {
                self.open_bucket(up_to)?;
                continue;
            };
            if scheduled > up_to {
                return None;
            }
            let due = self.due(self.entry(slot));
            assert!(scheduled <= due, "lease {lease} is scheduled at {scheduled} ms, after it falls due at {due} ms");
            if scheduled == due {
                return Some((due, slot));
            }
            self.schedule.remove(first);
            self.schedule_at(slot, due);
        }
    }

    /// None if no bucket begins by `up_to`.
    fn open_bucket(&mut self, up_to: ClusterTime) -> Option<()> {
        let slots = self.schedule.open(up_to)?.into_iter();
        let due_slots = slots.map(|slot| {
            let due = self.due(self.entry(slot));
            let entry = self.entry_mut(slot);
            entry.scheduled = due;
            (entry.scheduled, entry.instance.lease, slot)
        });
        let due_slots = due_slots.collect();
        self.schedule.refill(due_slots);
        Some(())
    }

    /// Schedules an instance for the time when it is due. Suspects go to their own queue.
    pub(super) fn schedule(&mut self, slot: Slot) {
        self.queue_suspect(slot);
        let entry = self.entry(slot);
        if entry.instance.presence != Presence::Suspect {
            self.schedule_at(slot, self.due(entry));
        }
    }

    /// Gives an instance its place in the queue, if it is a suspect.
    pub(crate) fn queue_suspect(&mut self, slot: Slot) {
        let entry = self.entry(slot);
        if entry.instance.is_suspect() {
            let (tenant, lease) = (entry.instance.tenant.clone(), entry.instance.lease);
            self.suspects.insert(&tenant, (self.suspect_since(entry), lease, slot));
        }
    }

    /// Reverts [`Self::schedule`] for the previous instance of a slot.
    pub(super) fn unschedule(&mut self, slot: Slot, before: &Instance, scheduled: ClusterTime) {
        if before.is_suspect() {
            self.suspects.remove(&before.tenant, slot);
        }
        if before.presence != Presence::Suspect {
            self.schedule.remove((scheduled, before.lease, slot));
        }
    }

    pub(super) fn schedule_at(&mut self, slot: Slot, at: ClusterTime) {
        let entry = self.entry_mut(slot);
        entry.scheduled = at;
        let lease = entry.instance.lease;
        self.schedule.insert((at, lease, slot));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command, Condition, Digest, InstanceId, LeaseId, LeaseSet, Options, Proposal, Registration, Revision,
        ServiceName, TenantId, WallTime,
    };

    const INSTANCES: u64 = 2_000;

    fn tenant() -> TenantId {
        TenantId::parse("default").unwrap()
    }

    fn apply(state: &mut State, at: u64, command: Command) -> Vec<Outcome> {
        let (stamp, wall) = (ClusterTime(at), WallTime(at));
        state.apply(Term(1), &Proposal { stamp, wall, commands: vec![command], once: Vec::new() })
    }

    /// Instances with several TTLs. Some are offline before they are removed, and every third was renewed once.
    fn filled() -> State {
        let mut state = State::for_test(Options::default());
        for n in 0..INSTANCES {
            let (id, name) = (InstanceId::parse(&n.to_string()).unwrap(), ServiceName::parse("web").unwrap());
            let registration = Registration {
                reap_after_ms: if n % 7 == 0 { 300 } else { 0 },
                ..Registration::new(id, name, "http://web", 1_000 + (n * 37 % 500) as u32)
            };
            apply(&mut state, n / 10, Command::register(tenant(), registration.pack(), Condition::None));
        }
        let leases = LeaseSet::new((1..=INSTANCES).step_by(3).map(LeaseId).collect());
        apply(&mut state, 700, Command::Renew { tenant: tenant(), leases, by: None });
        state
    }

    /// Lets all instances expire, at most `limit` with each entry. Returns the number of entries, all changes in their
    /// order, and the digest.
    fn expire_all(limit: u32) -> (usize, Vec<String>, Digest) {
        let (mut state, mut entries, up_to) = (filled(), 0, ClusterTime(10_000));
        loop {
            let outcomes = apply(&mut state, up_to.0, Command::Expire { term: Term(1), up_to, limit });
            entries += 1;
            let [Outcome::Expired { more, .. }] = outcomes[..] else { panic!("{outcomes:?}") };
            if !more {
                break;
            }
        }
        state.assert_consistent();
        assert!(state.is_empty());
        let changes = state.changes_after(Revision(0)).unwrap();
        let changes = changes.map(|change| format!("{:?} {}", change.kind, change.instance().id()));
        (entries, changes.collect(), state.digest())
    }

    #[test]
    fn p2_limit_decides_only_how_many_entries_an_expiry_takes() {
        let (entries, changes, digest) = expire_all(u32::MAX);
        assert_eq!(entries, 1);
        let expiries = changes.len() - INSTANCES as usize;
        for limit in [7, 256, 1_024] {
            let (entries, same_changes, same_digest) = expire_all(limit);
            assert_eq!(entries, expiries.div_ceil(limit as usize));
            assert!(same_changes == changes && same_digest == digest, "with {limit} in each entry");
        }
    }
}

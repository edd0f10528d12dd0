//! Which changes the history still has, and who made them for which reason.

use super::State;
use crate::command::Command;
use crate::history::{Change, Loads, TenantHistory};
use crate::ids::{LeaseId, PrincipalId, Revision, TenantId};

impl State {
    /// The history as far back as it reaches for a tenant. That may be much further than for all tenants together.
    pub fn history_of(&self, tenant: &TenantId) -> TenantHistory<'_> {
        self.history.of(tenant)
    }

    /// The visible changes of all tenants after `revision`, in order. None if the history no longer holds all of them.
    pub fn changes_after(&self, revision: Revision) -> Option<impl DoubleEndedIterator<Item = Change<'_>>> {
        self.history.after(revision, Loads::Included)
    }

    /// The earliest revision for which [`Self::changes_after`] still returns changes.
    pub fn oldest_known(&self) -> Revision {
        self.history.floor()
    }

    /// The principal that made a change. None if the request had no identity, or if the state machine made the
    /// change.
    ///
    /// Checkpoints store this only for registrations. So for other changes, it is unknown after this node has started
    /// again or got its state from another node.
    pub fn principal_of<'a>(&'a self, change: &Change<'a>) -> Option<&'a PrincipalId> {
        let registered_by = || {
            let registered = change.after.filter(|after| after.lease == LeaseId(change.revision.0))?;
            registered.rare.registered_by()
        };
        self.history.principal(change).or_else(registered_by)
    }

    /// Why an operator ended maintenance or a drain by this change. None if the operator gave no reason. No checkpoint
    /// stores it, so it is also unknown after this node has started again or got its state from another node.
    pub fn lift_reason_of(&self, change: &Change<'_>) -> Option<&str> {
        self.history.lift_reason(change)
    }

    /// Remembers the principal of the changes that a command has just made, and its reason.
    pub(super) fn note_cause(&mut self, before: Revision, command: &Command) {
        if self.revision == before {
            return;
        }
        if let Some(principal) = command.principal() {
            for revision in before.0 + 1..=self.revision.0 {
                self.history.note_principal(Revision(revision), principal.clone());
            }
        }
        if let Some(reason) = command.lift_reason() {
            self.history.note_lift_reason(self.revision, reason.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{MemoryCheckpoint, Options};
    use super::*;
    use crate::{
        Actor, ClusterTime, Condition, HistoryLimits, InstanceId, OrderKind, Proposal, Registration, ServiceName,
        SettingChange, Status, Term, WallTime, WriteScope,
    };

    fn principals(state: &State) -> Vec<&str> {
        let changes = state.changes_after(state.oldest_known()).unwrap();
        changes.map(|change| state.principal_of(&change).map_or("-", PrincipalId::as_str)).collect()
    }

    #[test]
    fn restored_history_knows_its_start_and_who_registered() {
        let (tenant, id) = (TenantId::parse("t").unwrap(), InstanceId::parse("i").unwrap());
        let heartbeat = |status| {
            let (tenant, id) = (tenant.clone(), id.clone());
            Command::Heartbeat { tenant, id, lease: None, status: Some(status), metadata: None, by: None }
        };
        let register = |url| {
            let registration = Registration::new(id.clone(), ServiceName::parse("n").unwrap(), url, 1_000).pack();
            Command::register(tenant.clone(), registration, Condition::None)
        };
        let by = |command: Command, name: &str| {
            command.by(Actor { principal: PrincipalId::parse(name).unwrap(), scope: WriteScope::Tenant })
        };
        let history = HistoryLimits { changes_max: 4, ..HistoryLimits::default() };
        let (mut state, mut kept) =
            (State::for_test(Options { history, ..Options::default() }), MemoryCheckpoint::default());
        let commands = [
            by(register("http://a"), "token:1"),
            by(heartbeat(Status::Error), "token:2"),
            heartbeat(Status::Active),
            by(register("http://b"), "token:3"),
            // The entry changes nothing, so it has no principal.
            by(heartbeat(Status::Active), "token:4"),
        ];
        for (n, command) in (1..).zip(commands) {
            let (stamp, wall) = (ClusterTime(n), WallTime(10 * n));
            state.apply(Term(1), &Proposal { stamp, wall, commands: vec![command], once: Vec::new() });
        }
        assert_eq!(principals(&state), ["token:1", "token:2", "-", "token:3"]);
        assert_eq!(
            (state.history_of(&tenant).known_since(), state.history_of(&tenant).revision_at(WallTime(0))),
            (None, Some(Revision(0)))
        );
        kept.write(state.take_delta());
        let restored = kept.restore(Options { history, ..Options::default() }).unwrap();
        assert_eq!(principals(&restored), ["token:1", "-", "-", "token:3"]);
        assert_eq!(restored.history_of(&tenant).revision_at(WallTime(20)), Some(Revision(2)));

        // A checkpoint of a longer history than the node keeps now.
        let history = HistoryLimits { changes_max: 2, ..history };
        let shorter = kept.restore(Options { history, ..Options::default() }).unwrap();
        assert_eq!(shorter.history_of(&tenant).known_since(), Some(WallTime(20)));
        assert_eq!(
            [19, 20].map(|time| shorter.history_of(&tenant).revision_at(WallTime(time))),
            [None, Some(Revision(2))]
        );
        kept.history.clear();
        let without = kept.restore(Options::default()).unwrap();
        assert_eq!(without.history_of(&tenant).known_since(), Some(WallTime(50)));
        assert_eq!(
            [49, 50].map(|time| without.history_of(&tenant).revision_at(WallTime(time))),
            [None, Some(Revision(4))]
        );
    }

    #[test]
    fn history_knows_why_operators_ended_orders() {
        let (tenant, id) = (TenantId::parse("t").unwrap(), InstanceId::parse("i").unwrap());
        let registration = Registration::new(id.clone(), ServiceName::parse("n").unwrap(), "http://a", 1_000).pack();
        let order = |change| Command::ChangeSetting { tenant: tenant.clone(), change, by: None };
        let (kind, text) = (OrderKind::Drain, |text: &str| Box::<str>::from(text));
        let begin = || order(SettingChange::GiveOrder { id: id.clone(), kind, reason: Some(text("new disk")) });
        let because = |reason| order(SettingChange::LiftOrderBecause { id: id.clone(), kind, reason: text(reason) });
        let history = HistoryLimits { changes_max: 3, ..HistoryLimits::default() };
        let mut state = State::for_test(Options { history, ..Options::default() });
        let commands = vec![
            Command::register(tenant.clone(), registration, Condition::None),
            begin(),
            because("the disk is in"),
            // It changes nothing, because the drain is over.
            because("again"),
            begin(),
            order(SettingChange::LiftOrder { id: id.clone(), kind }),
        ];
        state.apply(Term(1), &Proposal { stamp: ClusterTime(1), wall: WallTime(1), commands, once: Vec::new() });
        let changes: Vec<_> = state.changes_after(Revision(2)).unwrap().collect();
        let reasons: Vec<_> = changes.iter().map(|change| state.lift_reason_of(change)).collect();
        assert_eq!(reasons, [Some("the disk is in"), None, None]);
    }
}

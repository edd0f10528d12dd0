//! Follows the registry's history, for everything that the node derives from the instances and updates by each change.

use std::sync::Arc;

use rollcall_registry::{Change, Epoch, Filter, Instance, Revision, State, TenantId};

use crate::read::readers::pause;

/// How many changes a reader takes under one lock. Few, because the node applies no entry meanwhile.
pub(crate) const READ_CHANGES_MAX: usize = 256;

/// A position in the history. Its owner has seen all changes up to the revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HistoryCursor {
    pub(crate) epoch: Epoch,
    pub(crate) revision: Revision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    CaughtUp,
    More,
    /// The history has dropped the next change, or another registry has replaced this one. The cursor has not moved.
    Lost,
}

/// Brings a view up to the revision `needed`, and lets other work run between its steps. A `step` reads the next changes,
/// and also returns the revision that the view has then. Returns false if the view must be built again.
pub(crate) async fn catch_up(needed: Revision, mut step: impl FnMut() -> (Progress, Revision)) -> bool {
    loop {
        match step() {
            (Progress::Lost, _) => return false,
            (Progress::More, reached) if reached < needed => pause().await,
            (Progress::More | Progress::CaughtUp, _) => return true,
        }
    }
}

impl HistoryCursor {
    pub(crate) fn at(state: &State, revision: Revision) -> Self {
        Self { epoch: state.epoch(), revision }
    }

    pub(crate) fn at_end(state: &State) -> Self {
        Self::at(state, state.revision())
    }

    /// False if a snapshot or a restore has replaced the registry of this position.
    pub(crate) fn belongs_to(self, state: &State) -> bool {
        self.epoch == state.epoch() && self.revision <= state.revision()
    }

    /// The changes after this position. None if they are lost.
    pub(crate) fn peek(self, state: &State) -> Option<impl Iterator<Item = Change<'_>>> {
        self.belongs_to(state).then(|| state.changes_after(self.revision)).flatten()
    }

    /// Passes the next changes to `each`, and moves behind them.
    pub(crate) fn advance(&mut self, state: &State, count_max: usize, each: impl FnMut(&Change<'_>)) -> Progress {
        self.pass(state, self.peek(state), count_max, each)
    }

    /// Like [`Self::advance`], for a reader that needs only one tenant's changes. The changes of other tenants do not
    /// make it lose its position. It passes some of them, so `each` must check the tenant.
    pub(crate) fn advance_for(
        &mut self,
        state: &State,
        tenant: &TenantId,
        count_max: usize,
        each: impl FnMut(&Change<'_>),
    ) -> Progress {
        self.pass(state, self.peek_for(state, tenant), count_max, each)
    }

    /// The changes that [`Self::advance_for`] would pass. None if they are lost.
    pub(crate) fn peek_for<'s>(
        self,
        state: &'s State,
        tenant: &TenantId,
    ) -> Option<impl Iterator<Item = Change<'s>> + use<'s>> {
        self.belongs_to(state).then(|| state.history_of(tenant).changes_after(self.revision)).flatten()
    }

    /// Like [`Self::advance_for`], but passes only the changes of instances that matched before or after. Changes of
    /// the load alone are skipped and do not count towards `count_max`, unless the filter selects by load.
    pub(crate) fn advance_matching(
        &mut self,
        state: &State,
        (tenant, filter): (&TenantId, &Filter),
        count_max: usize,
        mut each: impl FnMut(&Change<'_>),
    ) -> Progress {
        let matches = |instance: &Arc<Instance>| instance.tenant == *tenant && filter.matches(instance);
        let each = |change: &Change<'_>| {
            if change.before.into_iter().chain(change.after).any(matches) {
                each(change);
            }
        };
        if filter.reads_load() {
            return self.advance_for(state, tenant, count_max, each);
        }
        let history = state.history_of(tenant);
        let changes = self.belongs_to(state).then(|| history.changes_except_loads_after(self.revision)).flatten();
        self.pass(state, changes, count_max, each)
    }

    fn pass<'s>(
        &mut self,
        state: &'s State,
        changes: Option<impl Iterator<Item = Change<'s>>>,
        count_max: usize,
        mut each: impl FnMut(&Change<'_>),
    ) -> Progress {
        let Some(mut changes) = changes else { return Progress::Lost };
        for change in changes.by_ref().take(count_max) {
            each(&change);
            self.revision = change.revision;
        }
        if changes.next().is_some() {
            return Progress::More;
        }
        self.revision = state.revision();
        Progress::CaughtUp
    }
}

#[cfg(test)]
mod tests {
    use rollcall_registry::{
        ClusterTime, Command, Condition, HistoryLimits, InstanceId, Options, Proposal, Registration, ServiceName,
        Term, WallTime,
    };

    use super::*;

    #[test]
    fn cursor_passes_each_change_once_or_is_lost() {
        let history = HistoryLimits { changes_max: 4, ..HistoryLimits::default() };
        let mut state = State::for_test(Options { history, ..Options::default() });
        for id in ["a", "b", "c", "d", "e"] {
            let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse("web").unwrap());
            let registration = Registration::new(id, name, "http://a", 10_000).pack();
            let commands = vec![Command::register(TenantId::parse("t").unwrap(), registration, Condition::None)];
            state.apply(Term(1), &Proposal { stamp: ClusterTime(0), wall: WallTime(0), commands, once: Vec::new() });
        }
        let at = |revision| HistoryCursor::at(&state, Revision(revision));
        let (mut cursor, mut seen) = (at(1), Vec::new());
        let steps = [(); 3].map(|()| cursor.advance(&state, 2, |change| seen.push(change.revision.0)));
        assert_eq!(steps, [Progress::More, Progress::CaughtUp, Progress::CaughtUp]);
        assert_eq!((seen, cursor), (vec![2, 3, 4, 5], at(5)));
        for lost in [at(0), at(6), HistoryCursor { epoch: Epoch(9), ..at(3) }] {
            let mut cursor = lost;
            assert_eq!((cursor.advance(&state, 2, |_| panic!("no change")), cursor), (Progress::Lost, lost));
        }
    }
}

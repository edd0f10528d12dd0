//! Questions of clients, and what the node knows about changes since it answered them.

use rollcall_registry::{Epoch, Filter, Revision, State, TenantId, Viewer};

use super::key::{Fingerprint, fingerprint};
use crate::read::history::HistoryCursor;
use crate::read::view::Search;

/// Which instances a client asks for, and may see.
#[derive(Clone, Debug)]
pub(crate) struct Question {
    pub(super) key: Fingerprint,
    tenant: TenantId,
    filter: Filter,
}

impl Question {
    pub(crate) fn new(tenant: TenantId, filter: Filter) -> Self {
        let text = serde_json::to_vec(&(&tenant, &filter)).expect("a filter has no failing serializer");
        Self { key: fingerprint(&text), tenant, filter }
    }

    pub(super) fn of(search: &Search) -> Self {
        Self::new(search.tenant().clone(), search.filter().clone())
    }

    /// The same question, from a client that may see all instances.
    pub(crate) fn of_all_viewers(&self) -> Self {
        Self::new(self.tenant.clone(), Filter { viewer: Viewer::All, ..self.filter.clone() })
    }

    pub(crate) fn filter(&self) -> &Filter {
        &self.filter
    }

    /// The last revision after `known` at which a match changed, or else `known`. The present revision if the history
    /// no longer tells. A change of the load alone counts only if the filter selects by load.
    pub(super) fn last_change(&self, state: &State, known: Revision) -> Revision {
        state.last_match_change_except_loads(&self.tenant, &self.filter, known)
    }
}

/// A range of revisions in which no match changed: after `since`, up to `up_to`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Unchanged {
    pub(super) epoch: Epoch,
    pub(super) since: Revision,
    pub(super) up_to: Revision,
    /// A match changed after this revision, or the history no longer tells. So callers with an earlier revision need no
    /// search.
    pub(super) changed_after: Option<Revision>,
}

impl Unchanged {
    /// Extends the range to the present. If a match has changed, the range begins at the last change.
    pub(super) fn update(&mut self, state: &State, question: &Question) {
        let (epoch, present) = (state.epoch(), state.revision());
        let known = HistoryCursor { epoch: self.epoch, revision: self.up_to };
        if !known.belongs_to(state) {
            // Another registry replaced this one, and its history says nothing about the earlier answers.
            *self = Self { epoch, since: present, up_to: present, changed_after: None };
        }
        if self.up_to < present {
            let last = question.last_change(state, self.up_to);
            if last > self.up_to {
                self.since = last;
            }
            self.up_to = present;
        }
    }

    /// The last revision after `after` at which a match changed. The present revision if the history no longer tells.
    /// None if no match has changed.
    pub(super) fn last_change(&mut self, state: &State, question: &Question, after: Revision) -> Option<Revision> {
        self.update(state, question);
        if after < self.since && self.changed_after.is_none_or(|known| known < after) {
            // The range may begin late only because the node was first asked then.
            self.since = question.last_change(state, after).min(self.since);
            if after < self.since {
                self.changed_after = Some(after);
            }
        }
        (after < self.since).then_some(self.since)
    }

    /// The last revision at which an answer of an earlier revision is known to be right.
    pub(super) fn right_until(&self, epoch: Epoch, at: Revision) -> Revision {
        if self.epoch == epoch && self.since <= at { at.max(self.up_to) } else { at }
    }
}

#[cfg(test)]
mod tests {
    use rollcall_registry::{
        ClusterTime, Command, Condition, InstanceId, Options, Proposal, Registration, ServiceName, Term, WallTime,
    };

    use super::*;

    fn tenant() -> TenantId {
        TenantId::parse("default").unwrap()
    }

    fn named(name: &str) -> Question {
        Question::new(tenant(), Filter { names: vec![name.into()], ..Filter::default() })
    }

    fn register(state: &mut State, id: &str, name: &str) {
        let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse(name).unwrap());
        let registration = Registration::new(id, name, "http://a", 10_000).pack();
        let command = Command::register(tenant(), registration, Condition::None);
        let (stamp, wall) = (ClusterTime(0), WallTime(0));
        state.apply(Term(1), &Proposal { stamp, wall, commands: vec![command], once: Vec::new() });
    }

    fn range(unchanged: Unchanged) -> (u64, u64) {
        (unchanged.since.0, unchanged.up_to.0)
    }

    #[test]
    fn equal_questions_have_equal_keys() {
        assert_eq!(named("web").key, named("web").key);
        let other_tenant = Question::new(TenantId::parse("other").unwrap(), named("web").filter);
        let other_viewer =
            Question::new(tenant(), Filter { viewer: Viewer::named("ann"), ..named("web").filter().clone() });
        for other in [named("db"), other_tenant, other_viewer.clone()] {
            assert_ne!(other.key, named("web").key, "{other:?}");
        }
        assert_eq!(other_viewer.of_all_viewers().key, named("web").key);
    }

    #[test]
    fn answer_is_right_until_a_match_changes() {
        let (mut state, web, mut unchanged) =
            (State::for_test(Options::default()), named("web"), Unchanged::default());
        register(&mut state, "web-1", "web");
        unchanged.update(&state, &web);
        assert_eq!(range(unchanged), (1, 1));
        register(&mut state, "db-1", "db");
        register(&mut state, "db-2", "db");
        unchanged.update(&state, &web);
        assert_eq!(range(unchanged), (1, 3));
        assert_eq!(unchanged.right_until(Epoch(0), Revision(1)), Revision(3));
        assert_eq!(unchanged.right_until(Epoch(0), Revision(0)), Revision(0), "a match changed at revision 1");
        assert_eq!(unchanged.right_until(Epoch(1), Revision(1)), Revision(1), "the answer is of another registry");
        register(&mut state, "web-2", "web");
        register(&mut state, "db-3", "db");
        unchanged.update(&state, &web);
        assert_eq!(range(unchanged), (4, 5));
        assert_eq!(unchanged.right_until(Epoch(0), Revision(3)), Revision(3));
        assert_eq!(unchanged.right_until(Epoch(0), Revision(4)), Revision(5));
    }

    #[test]
    fn later_epoch_ends_what_is_known() {
        let (mut state, web, mut unchanged) =
            (State::for_test(Options::default()), named("web"), Unchanged::default());
        register(&mut state, "web-1", "web");
        register(&mut state, "db-1", "db");
        unchanged.update(&state, &web);
        assert_eq!(range(unchanged), (1, 2));
        state.begin_epoch(Epoch(1));
        unchanged.update(&state, &web);
        assert_eq!((unchanged.epoch, range(unchanged)), (Epoch(1), (2, 2)));
        // A restored registry can be at an earlier revision.
        let mut restored = State::for_test(Options::default());
        restored.begin_epoch(Epoch(1));
        unchanged.update(&restored, &web);
        assert_eq!(range(unchanged), (0, 0));
    }

    #[test]
    fn earlier_changes_are_found_in_the_history() {
        let (mut state, web) = (State::for_test(Options::default()), named("web"));
        register(&mut state, "web-1", "web");
        for n in 0..3 {
            register(&mut state, &format!("db-{n}"), "db");
        }
        // The node was first asked at revision 4, so its range begins there.
        let late = Unchanged { since: Revision(4), up_to: Revision(4), ..Unchanged::default() };
        for (after, last) in [(0, Some(1)), (1, None), (2, None), (4, None), (9, None)] {
            let mut unchanged = late;
            let last = last.map(Revision);
            assert_eq!(unchanged.last_change(&state, &web, Revision(after)), last, "after {after}");
            assert_eq!(unchanged.last_change(&state, &web, Revision(after)), last, "again after {after}");
        }
        let mut unchanged = late;
        assert_eq!(unchanged.last_change(&state, &web, Revision(2)), None);
        assert_eq!(range(unchanged), (2, 4), "the range now begins earlier");
    }
}

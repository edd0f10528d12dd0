//! When a match of a filter changed last. It tells callers that keep an answer whether the answer is still right.

use std::sync::Arc;

use crate::ids::{Revision, TenantId};
use crate::instance::Instance;
use crate::query::filter::Filter;
use crate::state::{Lookup, State};

/// Most instances that one search reads. It takes about a millisecond, and apply waits that long.
const READ_MAX: u64 = 8_192;

impl State {
    /// Returns the revision of the last change of an instance that matched the filter before or after the change.
    /// Returns `known` if none changed after `known`. If the history no longer tells, or if the search would take too
    /// long, returns the present revision. Changes of the load alone count only if the filter reads the load.
    pub fn last_match_change_except_loads(&self, tenant: &TenantId, filter: &Filter, known: Revision) -> Revision {
        let loads = filter.loads();
        let Some(records) = self.history().records_after(known, loads) else { return self.revision() };
        if records.len() == 0 {
            return known;
        }
        let found = self.find(tenant, filter);
        // A new version of an instance is either current, or a later record has replaced it. So if there are fewer
        // matches than records, it is enough to read the matches and the replaced versions.
        let reads_matches = found.len() <= READ_MAX.min((records.len() as u64).saturating_sub(1));
        let current = || found.slots().iter().map(|slot| self.last_change_of(slot, loads)).max();
        let last_known = known.max(reads_matches.then(current).flatten().unwrap_or_default());

        let marks = filter.mark_filter(self.index_seed());
        let matches = |instance: &Arc<Instance>| instance.tenant == *tenant && filter.matches(instance);
        let (mut read, cost) = (0, 1 + filter.lookup.as_ref().map_or(0, Lookup::cost));
        for (revision, record) in records.rev() {
            if revision <= last_known {
                break;
            }
            let before = record.before.as_ref().filter(|_| marks.may_fit(record.mark));
            let after = record.after.as_ref().filter(|_| !reads_matches);
            for instance in before.into_iter().chain(after) {
                read += cost;
                if read > READ_MAX {
                    return self.revision();
                }
                if matches(instance) {
                    return revision;
                }
            }
        }
        last_known
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ClusterTime, Command, Condition, HistoryLimits, InstanceId, Options, Proposal, Registration, ServiceName,
        Term, WallTime,
    };

    fn tenant() -> TenantId {
        TenantId::parse("default").unwrap()
    }

    fn apply(state: &mut State, command: Command) {
        let before = state.revision();
        let (stamp, wall) = (ClusterTime(0), WallTime(0));
        state.apply(Term(1), &Proposal { stamp, wall, commands: vec![command], once: Vec::new() });
        assert_eq!(state.revision().0, before.0 + 1, "each of these commands is a change");
    }

    fn register(state: &mut State, id: &str, name: &str, url: &str) {
        let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse(name).unwrap());
        let registration = Registration::new(id, name, url, 10_000).pack();
        apply(state, Command::register(tenant(), registration, Condition::None));
    }

    fn remove(state: &mut State, id: &str) {
        apply(state, Command::deregister(tenant(), InstanceId::parse(id).unwrap(), None, Condition::None));
    }

    fn named(name: &str) -> Filter {
        Filter { names: vec![name.into()], ..Filter::default() }
    }

    /// What [`State::last_match_change_except_loads`] must return while the history is complete.
    fn last_change(state: &State, filter: &Filter, known: Revision) -> Revision {
        let matches = |instance: Option<&Arc<Instance>>| instance.is_some_and(|instance| filter.matches(instance));
        let mut newest_first = state.changes_after(known).unwrap().rev();
        let last = newest_first.find(|change| matches(change.before) || matches(change.after));
        last.map_or(known, |change| change.revision)
    }

    #[test]
    fn last_match_change_is_exact() {
        let mut state = State::for_test(Options::default());
        for n in 0..6 {
            register(&mut state, &format!("web-{n}"), "web", "http://a");
            register(&mut state, &format!("db-{n}"), "db", "http://a");
        }
        register(&mut state, "web-1", "web", "http://b");
        remove(&mut state, "web-2");
        // An instance that changes its service leaves one filter and enters another.
        register(&mut state, "web-3", "cache", "http://a");
        register(&mut state, "db-1", "db", "http://b");
        remove(&mut state, "web-3");
        register(&mut state, "db-1", "db", "http://c");
        let expected = [("web", 15), ("cache", 17), ("db", 18), ("none", 0)];
        for (name, last) in expected {
            assert_eq!(
                state.last_match_change_except_loads(&tenant(), &named(name), Revision(0)),
                Revision(last),
                "{name}"
            );
        }
        for known in (0..=state.revision().0).map(Revision) {
            for filter in [named("web"), named("db"), named("cache"), named("none"), Filter::default()] {
                let found = state.last_match_change_except_loads(&tenant(), &filter, known);
                assert_eq!(found, last_change(&state, &filter, known), "{filter:?} after {known}");
            }
        }
        let other = TenantId::parse("other").unwrap();
        assert_eq!(state.last_match_change_except_loads(&other, &Filter::default(), Revision(3)), Revision(3));
    }

    #[test]
    fn last_match_change_is_the_present_one_if_unknown() {
        let history = HistoryLimits { changes_max: 2, ..HistoryLimits::default() };
        let mut state = State::for_test(Options { history, ..Options::default() });
        for n in 0..4 {
            register(&mut state, &format!("db-{n}"), "db", "http://a");
        }
        assert_eq!(state.last_match_change_except_loads(&tenant(), &named("web"), Revision(1)), Revision(4));
        assert_eq!(state.last_match_change_except_loads(&tenant(), &named("web"), Revision(2)), Revision(2));
    }
}

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use rollcall_registry::{
    ClusterTime, Command, Condition, HistoryLimits, InstanceId, Options, Proposal, Registration, ServiceName,
    TenantId, Term,
};

use super::*;
use crate::read::history::{HistoryCursor, Progress};
use crate::read::view::Search;

#[test]
fn p11_index_reads_only_changed_instances_and_forgets_with_the_history() {
    static READ: AtomicUsize = AtomicUsize::new(0);
    let key_of = Arc::new(|instance: &Instance| {
        READ.fetch_add(1, Relaxed);
        Some((instance.registration().name.to_owned(), String::new()))
    });
    let source = CatalogSource { name: "test", filter: Filter::default(), key_of };
    let history = HistoryLimits { changes_max: 10, ..HistoryLimits::default() };
    let (mut state, tenant) =
        (State::for_test(Options { history, ..Options::default() }), TenantId::parse("t").unwrap());
    let query = Search::new(tenant.clone(), Filter::default()).query;
    let mut index = Index::new(&state, source, query, HistoryCursor::at_end(&state));
    for n in 0..500 {
        // One service grows, and one instance changes its name each time.
        let commands =
            [(format!("web-{n}"), "web".to_owned()), ("a".to_owned(), format!("a{n}"))].map(|(id, name)| {
                let (id, name) = (InstanceId::parse(&id).unwrap(), ServiceName::parse(&name).unwrap());
                Command::register(
                    tenant.clone(),
                    Registration::new(id, name, "http://a", 1_000).pack(),
                    Condition::None,
                )
            });
        let (stamp, wall) = (ClusterTime(0), WallTime(0));
        state.apply(Term(1), &Proposal { stamp, wall, commands: commands.into(), once: Vec::new() });
        assert_eq!(index.advance(&state), Progress::CaughtUp);
        index.prune(state.oldest_known());
        assert_eq!(READ.swap(0, Relaxed), if n == 0 { 2 } else { 3 });
    }
    let sum = |count: fn(&Members) -> usize| index.entries.values().map(count).sum::<usize>();
    assert_eq!([sum(|members| members.by_rank.len()), sum(|members| members.by_age.len())], [501; 2]);
    assert!(index.entries.len() < 20 && sum(|members| members.changes.len()) < 40);
}

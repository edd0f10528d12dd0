//! A fleet that reports its load, and is large enough for bitmaps. Answers must be those of reading every instance.

use std::cmp::Reverse;
use std::sync::Arc;

use rollcall_registry::registration::{Capability, JsonText};
use rollcall_registry::state::{MemoryCheckpoint, StoredChange, WholeChange};
use rollcall_registry::{
    Change, ClusterTime, Command, Condition, Coordinates, Filter, HistoryLimits, Instance, InstanceId,
    InstanceReader, Location, Metadata, MetadataValue, Options, PickStrategy, Proposal, Query, Ranking, Registration,
    Revision, ServiceName, Sort, State, Status, TenantId, Term, WallTime,
};

const INSTANCES: u64 = 2_500;

fn tenant() -> TenantId {
    TenantId::parse("t").expect("a valid tenant")
}

fn id(n: u64) -> InstanceId {
    InstanceId::parse(&format!("i{n}")).expect("a valid id")
}

fn registration(n: u64, variant: u64) -> Registration {
    let name = ServiceName::parse(&format!("s{}", variant % 11)).expect("a valid name");
    let mut agent = Registration::new(id(n), name, "http://a", 1_000);
    let detail = Some(JsonText(format!("\"{}\"", "x".repeat(2_000)).into()));
    agent.capabilities = [Capability { name: format!("c{}", variant % 2).into(), detail }].into();
    agent.weight = (variant % 5) as u32;
    agent.extras.zone = Some(format!("z{}", variant % 3).into());
    agent.extras.coordinates = Coordinates::from_degrees([(variant % 400) as f64, 0.0]).ok();
    agent
}

fn register(registration: &Registration) -> Command {
    Command::register(tenant(), registration.pack(), Condition::None)
}

fn report(n: u64, status: Option<Status>, pairs: &[(&str, &str)]) -> Command {
    let metadata = Some(Metadata::new(pairs.iter().map(|(key, value)| (*key, MetadataValue::Json(value)))));
    Command::Heartbeat { tenant: tenant(), id: id(n), lease: None, status, metadata, by: None }
}

fn report_load(n: u64, load: u64) -> Command {
    report(n, None, &[("load", &format!("0.{}", load % 7))])
}

fn apply(state: &mut State, commands: impl IntoIterator<Item = Command>) {
    let commands = commands.into_iter().collect();
    state.apply(Term(1), &Proposal { stamp: ClusterTime(0), wall: WallTime(0), commands, once: Vec::new() });
}

fn fleet() -> State {
    let mut state = State::for_test(Options::default());
    apply(&mut state, (0..INSTANCES).map(|n| register(&registration(n, n))));
    apply(&mut state, (0..INSTANCES).map(|n| report_load(n, n)));
    state
}

/// Changes of all kinds, with reported loads before and after each.
fn churn(state: &mut State) {
    let steps = state.revision().0..state.revision().0 + 60;
    apply(
        state,
        steps.flat_map(|step| {
            let n = step * 37 % INSTANCES;
            let other = match step % 7 {
                0 => Command::deregister(tenant(), id(n), None, Condition::None),
                1 | 2 => register(&registration(n, step)),
                3 => report(n, Some(Status::Degraded), &[]),
                _ => report_load(n, step + 1),
            };
            [report_load(n, step), other, report_load(n, step + 2)]
        }),
    );
}

fn filters() -> [Filter; 3] {
    let by_load =
        Filter { selector: "load in (0.1,0.2,0.3)".parse().expect("a valid selector"), ..Filter::default() };
    [Filter::default(), Filter { names: vec!["s1".into()], ..Filter::default() }, by_load]
}

fn query(filter: Filter, sort: Sort) -> Query {
    let coordinates = Coordinates::from_degrees([0.0, 0.0]).ok();
    let requester = Location { region: None, zone: Some("z1".into()), coordinates };
    let ranking = Ranking { weights: None, preferred: vec!["c1".into()], requester };
    Query { tenant: tenant(), filter, sort, ranking, after: None, limit: 170 }
}

fn sorted(state: &State, query: &Query) -> Vec<Arc<Instance>> {
    let mut all: Vec<_> = state.instances_after(None).filter(|each| query.filter.matches(each)).cloned().collect();
    match query.sort {
        Sort::Id => {}
        Sort::Rank => all.sort_by_cached_key(|each| Reverse(state.scores(query, [&**each])[0].total)),
        Sort::Lease => all.sort_by_key(|each| each.lease),
        Sort::Worst => all.sort_by_key(|each| each.status() == Status::Active),
    }
    all
}

#[test]
fn pages_show_one_revision_while_the_fleet_changes() {
    let mut state = fleet();
    for sort in [Sort::Id, Sort::Rank, Sort::Lease, Sort::Worst] {
        for mut query in filters().map(|filter| query(filter, sort)) {
            let (all, revision) = (sorted(&state, &query), state.revision());
            assert!(all.len() > query.limit);
            for expected in all.chunks(query.limit) {
                churn(&mut state);
                let page = state.query_at(&query, revision).unwrap();
                assert!(page.found.iter().map(|view| &view.instance).eq(expected), "{query:?}");
                assert_eq!(page.total, all.len() as u64);
                query.after = page.next;
            }
            assert_eq!(query.after, None);
        }
    }
    state.assert_consistent();
}

#[test]
fn picks_follow_scores_loads_and_weights() {
    let mut state = fleet();
    churn(&mut state);
    let [_, filter, _] = filters();
    let query = query(filter, Sort::Rank);
    let mut all = sorted(&state, &query);
    all.retain(|each| each.registration().weight > 0);
    let picks = |strategy: fn(u64) -> PickStrategy, mut expected: Vec<_>| {
        let turns = 0..expected.len() as u64;
        let mut picked: Vec<_> =
            turns.map(|n| state.pick(&query, strategy(n)).unwrap().view.instance.lease).collect();
        picked.sort();
        expected.sort();
        assert!(!picked.is_empty() && picked == expected, "{:?}", strategy(0));
    };
    picks(|_| PickStrategy::Best, vec![all[0].lease]);
    let proximity = |each: &Instance| state.scores(&query, [each])[0].proximity;
    let highest = all.iter().map(|each| proximity(each)).max();
    all.retain(|each| Some(proximity(each)) == highest);
    picks(PickStrategy::RoundRobin, all.iter().map(|each| each.lease).collect());
    let shares = all.iter().flat_map(|each| vec![each.lease; each.registration().weight as usize]);
    picks(PickStrategy::Weighted, shares.collect());
    let idle = all.iter().filter(|each| each.load() == 0);
    picks(PickStrategy::LeastLoaded, idle.map(|each| each.lease).collect());
}

#[test]
fn p9_load_alone_has_a_revision_and_can_be_skipped() {
    let mut state = State::for_test(Options::default());
    apply(
        &mut state,
        [
            register(&registration(1, 1)),
            report_load(1, 1),
            report(1, None, &[("load", "0.2"), ("queue", "1")]),
            report(1, None, &[("load", "0.3"), ("queue", "1")]),
            report(1, Some(Status::Degraded), &[("load", "0.4")]),
            register(&registration(1, 12)),
            report_load(1, 2),
        ],
    );
    let mut kept = MemoryCheckpoint::default();
    kept.write(state.take_delta());
    for state in [state, kept.restore(Options::default()).unwrap()] {
        state.assert_consistent();
        let loads = state.changes_after(Revision(0)).unwrap().filter(|change| change.is_load_only());
        assert_eq!(Vec::from_iter(loads.map(|change| change.revision.0)), [2, 4, 7]);
        let others = state.history_of(&tenant()).changes_except_loads_after(Revision(1)).unwrap();
        assert_eq!(Vec::from_iter(others.map(|change| change.revision.0)), [3, 5, 6]);
        for known in (0..7).map(Revision) {
            let last = filters().map(|filter| state.last_match_change_except_loads(&tenant(), &filter, known).0);
            assert_eq!(last, [6, 6, 7]);
        }
    }
}

#[test]
fn p11_loads_take_little_of_the_history_and_stay_within_its_bytes() {
    let history = HistoryLimits { changes_max: 2, bytes_max: 100_000 };
    let mut state = State::for_test(Options { history, ..Options::default() });
    apply(&mut state, [register(&registration(1, 1)), report_load(1, 1)]);
    apply(&mut state, (0..1_000).map(|load| report_load(1, load)));
    let stored = state.take_delta().history.changes;
    assert!((300..400).contains(&stored.len()), "{} changes", stored.len());
    assert!(stored.iter().all(|change| change.as_whole().is_none()));
}

/// Old checkpoints have the whole previous instance for each change of its load.
#[test]
fn p9_loads_that_were_stored_whole_are_restored_as_loads() {
    let mut state = State::for_test(Options::default());
    apply(&mut state, [register(&registration(1, 1)), report_load(1, 1), report_load(1, 2)]);
    let mut delta = state.take_delta();
    let whole = |change: Change<'_>| {
        StoredChange::Whole(WholeChange { kind: change.kind, wall: change.wall, before: change.before.cloned() })
    };
    delta.history.changes = state.changes_after(Revision(0)).unwrap().map(whole).collect();
    let mut kept = MemoryCheckpoint::default();
    kept.write(delta);
    let restored = kept.restore(Options::default()).unwrap();
    restored.assert_consistent();
    let loads = restored.changes_after(Revision(0)).unwrap().filter(|change| change.is_load_only());
    assert_eq!(Vec::from_iter(loads.map(|change| change.revision.0)), [2, 3]);
}

#[test]
fn p2_replicas_with_their_own_label_or_card_share_capabilities_and_keep_their_bytes() {
    let own_label = |n: u64| {
        let metadata = Metadata::new([("pod", MetadataValue::Text(&n.to_string()))]);
        Registration { metadata, ..registration(n, 0) }
    };
    let own_card = |n: u64| {
        let mut agent = registration(n, 0);
        agent.extras.document = Some(n.to_string().into());
        agent
    };
    let format = bincode::config::standard();
    let encoded = |instance: &Instance| bincode::serde::encode_to_vec(instance, format).unwrap();
    for replicas in [[1, 2, 3].map(own_label), [1, 2, 3].map(own_card)] {
        let (mut state, mut reader) = (State::for_test(Options::default()), InstanceReader::default());
        apply(&mut state, replicas.iter().chain(&replicas).map(register));
        assert_eq!(state.revision(), Revision(3), "the same registration is no change");
        let live: Vec<_> = state.instances_after(None).map(|each| Instance::clone(each)).collect();
        let read = |each| bincode::serde::seed_decode_from_slice(&mut reader, &encoded(each), format).unwrap().0;
        for instances in [live.iter().map(read).collect::<Vec<_>>(), live.clone()] {
            let place = |n: usize| instances[n].registration().capabilities.as_packed().as_ptr();
            assert_eq!(place(1), place(2));
            for (instance, replica) in instances.iter().zip(&replicas) {
                assert_eq!(instance.registration().to_registration(), *replica);
                assert_eq!(
                    encoded(instance),
                    encoded(&Instance { registration: replica.pack(), ..instance.clone() })
                );
            }
        }
        // The loader compares the digests.
        let mut kept = MemoryCheckpoint::default();
        kept.write(state.take_delta());
        for (instance, replica) in kept.instances.values_mut().zip(&replicas) {
            Arc::make_mut(instance).registration = replica.pack();
        }
        kept.restore(Options::default()).unwrap().assert_consistent();
    }
}

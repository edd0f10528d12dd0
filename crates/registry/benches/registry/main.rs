//! The cost of the state machine's work with 200,000 instances. Run it with `cargo bench --profile release -p
//! rollcall-registry`.

// The lint is for code on which replicas must agree.
#![allow(clippy::disallowed_types)]

mod load;

use std::hint::black_box;
use std::time::{Duration, Instant};

use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use load::{
    GROUPS, TTL_MS, decode, filled, id, properties_of_group, proposal, register, registration, service, tenant,
};
use rollcall_registry::state::{LoadedInstances, StateLoader};
use rollcall_registry::{
    ClusterTime, Command, Filter, Instance, LeaseId, LeaseSet, Options, Position, Query, Ranking, Revision, Sort,
    State, Status, Term,
};

const INSTANCES: u64 = 200_000;
/// Each service has a hundred instances.
const SERVICES: u64 = 2_000;

/// Runs of a query to find its minimum time.
const RUNS: usize = 5;

/// The fewest and the most instances that a leader lets one entry expire.
const EXPIRED_TOGETHER: [u32; 2] = [256, 512];

fn typical_registry() -> State {
    filled(INSTANCES, |n| registration(n, SERVICES))
}

fn query(filter: Filter, after: Option<Position>) -> Query {
    Query { tenant: tenant(), filter, sort: Sort::Id, ranking: Ranking::default(), after, limit: 100 }
}

fn by_name(n: u64) -> Query {
    query(Filter { names: vec![service(n % SERVICES).into()], ..Filter::default() }, None)
}

/// Matches the 20 instances of one group.
fn narrow(n: u64) -> Query {
    let [capability, tag, label] = properties_of_group(n);
    let filter = Filter {
        capabilities: vec![capability.into()],
        tags: vec![tag.into()],
        selector: format!("find={label}").parse().expect("a selector"),
        ..Filter::default()
    };
    query(filter, None)
}

/// Distributes numbers, so that successive queries do not hit the processor's cache.
fn scattered(n: u64) -> u64 {
    n.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 20
}

fn queries(c: &mut Criterion) {
    let state = typical_registry();
    let again = by_name(7);
    c.bench_function("query by name, 100 hits, the same again", |b| b.iter(|| state.query(&again)));
    let mut n = 0;
    c.bench_function("query by name, 100 hits", |b| {
        b.iter_batched(
            || {
                n += 1;
                by_name(scattered(n))
            },
            |query| state.query(&query),
            BatchSize::SmallInput,
        );
    });

    let cost = |query: &Query| {
        let times = (0..RUNS).map(|_| {
            let started = Instant::now();
            black_box(state.query(query));
            started.elapsed()
        });
        times.min().unwrap_or(Duration::ZERO)
    };
    let all: Vec<Query> = (0..GROUPS).map(narrow).collect();
    assert!(all.iter().all(|query| state.query(query).total == 20));
    let worst = all.iter().max_by_key(|query| cost(query)).expect("there are services");
    let name = "query by capability, tag and label, 20 hits";
    c.bench_function(&format!("{name}, worst of {}", all.len()), |b| b.iter(|| state.query(worst)));
    c.bench_function(&format!("{name}, in turn"), |b| {
        let mut all = all.iter().cycle();
        b.iter(|| all.next().map(|query| state.query(query)));
    });
}

fn writes(c: &mut Criterion) {
    let mut state = typical_registry();
    let mut n = 0;
    for count in [1, 100] {
        c.bench_function(&format!("renew {count} of {INSTANCES}"), |b| {
            b.iter_batched(
                || {
                    n += 1;
                    // A host registers its instances one after another, so their leases follow each other.
                    let first = 1 + scattered(n) % (INSTANCES - count);
                    let leases = LeaseSet::new((first..first + count).map(LeaseId).collect());
                    proposal(
                        ClusterTime(INSTANCES / 10 + n / 1_000),
                        vec![Command::Renew { tenant: tenant(), leases, by: None }],
                    )
                },
                |proposal| state.apply(Term(1), &proposal),
                BatchSize::SmallInput,
            );
        });
    }
    let stamp = state.now();
    let mut n = INSTANCES;
    c.bench_function("decode and apply a register", |b| {
        b.iter_batched(
            || {
                n += 1;
                let proposal = proposal(stamp, vec![register(registration(n, SERVICES))]);
                bincode::serde::encode_to_vec(proposal, bincode::config::standard()).expect("plain data")
            },
            |bytes| state.apply(Term(1), &decode(&bytes)),
            BatchSize::SmallInput,
        );
    });
}

/// All instances have been silent for longer than their TTL. The throughput tells the time for each of them.
fn expiries(c: &mut Criterion) {
    let mut group = c.benchmark_group("mass expiry");
    group.sample_size(10).throughput(Throughput::Elements(INSTANCES));
    for limit in EXPIRED_TOGETHER {
        group.bench_function(format!("expire {INSTANCES}, {limit} in an entry"), |b| {
            b.iter_batched(
                typical_registry,
                |mut state| {
                    let up_to = state.now().plus_ms(TTL_MS.into());
                    let expire = proposal(up_to, vec![Command::Expire { term: Term(1), up_to, limit }]);
                    while state.next_due_by(up_to).is_some() {
                        state.apply(Term(1), &expire);
                    }
                    assert!(state.is_empty());
                    state
                },
                BatchSize::PerIteration,
            );
        });
    }
}

/// The work of a restart after it has decoded all rows, on a single thread.
fn restores(c: &mut Criterion) {
    let mut state = typical_registry();
    let delta = state.take_delta();
    let mut group = c.benchmark_group("restart");
    group.sample_size(10);
    group.bench_function(format!("restore {INSTANCES}"), |b| {
        b.iter_batched(
            || delta.instances.iter().map(|instance| Instance::clone(instance)).collect::<Vec<_>>(),
            |instances| {
                let mut restoring = StateLoader::new(Options::default(), delta.header.clone());
                delta.deadlines.iter().for_each(|(lease, deadline)| restoring.deadline(*lease, *deadline));
                let mut loaded = LoadedInstances::new(Options::default());
                instances.into_iter().try_for_each(|instance| loaded.push(instance)).expect("the rows are valid");
                restoring.instances(loaded).expect("the rows are valid");
                delta.tables.rules.put.iter().try_for_each(|row| restoring.row(*row)).expect("the rows are valid");
                restoring.finish().expect("the rows are valid")
            },
            BatchSize::PerIteration,
        );
    });
}

/// A registry after so many changes: half are status changes, a quarter removals, and a quarter new instances.
fn changed(changes: u64) -> (State, Revision) {
    let mut state = typical_registry();
    let (before, stamp) = (state.revision(), state.now());
    for n in 0..changes {
        let id = id(n * 7 % INSTANCES);
        let command = match n % 4 {
            0 | 1 => Command::Heartbeat {
                tenant: tenant(),
                id,
                lease: None,
                status: Some(Status::Degraded),
                metadata: None,
                by: None,
            },
            2 => Command::deregister(tenant(), id, None, rollcall_registry::Condition::None),
            _ => register(registration(INSTANCES + n, SERVICES)),
        };
        state.apply(Term(1), &proposal(stamp, vec![command]));
    }
    assert_eq!(state.revision().0, before.0 + changes, "each command is a change");
    (state, before)
}

fn past_queries(c: &mut Criterion) {
    for changes in [10_000, 100_000] {
        let (state, revision) = changed(changes);
        let mut n = 0;
        c.bench_function(&format!("query by name as it was {changes} changes ago"), |b| {
            b.iter(|| {
                n += 1;
                state.query_at(&by_name(scattered(n)), revision).expect("the history has the revision")
            });
        });
        c.bench_function(&format!("query by capability, tag and label as it was {changes} changes ago"), |b| {
            b.iter(|| {
                n += 1;
                state.query_at(&narrow(scattered(n)), revision).expect("the history has the revision")
            });
        });
        let first = state.query_at(&query(Filter::default(), None), revision).expect("the history has the revision");
        let second = query(Filter::default(), first.next);
        c.bench_function(&format!("second page of all as it was {changes} changes ago"), |b| {
            b.iter(|| state.query_at(&second, revision).expect("the history has the revision"));
        });
    }
}

criterion_group!(registry, queries, writes, expiries, restores, past_queries);
criterion_main!(registry);

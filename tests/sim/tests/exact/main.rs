//! Runs simulation A with many seeds, checks the stored scripts, and proves that every flaw is found.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking and says where it was")]

mod scripts;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use rollcall_sim::exact::{Flaw, Plan, Report, Violation};
use rollcall_sim::seeds;

const SEEDS: u64 = 60;

/// Every flaw must show within this many seeds, starting with the one in [`FLAWS`].
const SEEDS_PER_FLAW: u64 = 600;

/// Events that must happen, or the seeds prove nothing.
const NEEDED: &[&str] = &[
    "acknowledged",
    "changes",
    "changes watched",
    "crashes",
    "cuts",
    "doubled",
    "held up",
    "lapses",
    "leaders",
    "linearizable reads",
    "local reads",
    "lost",
    "not applied",
    "pauses",
    "reads refused",
    "renewals",
    "resyncs",
    "snapshots",
    "storms",
    "unflushed entries lost",
    "unknown",
];

fn replay_line(seed: u64) -> String {
    format!("ROLLCALL_SIM_SEED={seed} cargo test --workspace --test exact -- --nocapture many_seeds")
}

/// A failed assertion in the product counts as a broken promise too.
fn run(plan: &Plan, flaw: Option<Flaw>) -> Result<Report, String> {
    catch_unwind(AssertUnwindSafe(|| plan.run(flaw))).map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default()
    })
}

/// Runs seeds on all processors until all have passed or one fails.
fn each_seed(first: u64, count: u64, run_one: impl Fn(u64) -> bool + Sync) {
    let next = AtomicU64::new(0);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let n = next.fetch_add(1, Ordering::Relaxed);
                    if n >= count || !run_one(first.wrapping_add(n)) {
                        next.store(count, Ordering::Relaxed);
                        return;
                    }
                }
            });
        }
    });
}

#[test]
fn p1_to_p9_hold_in_many_seeds() {
    if let Some(seed) = seeds::replayed() {
        return replay(seed);
    }
    let totals: Mutex<BTreeMap<&'static str, u64>> = Mutex::default();
    let failed: Mutex<Option<(u64, String)>> = Mutex::default();
    let count = seeds::count(SEEDS);
    each_seed(seeds::base(), count, |seed| {
        let fault = match run(&Plan::from_seed(seed), None) {
            Ok(Report { violation: None, counts, events, .. }) => {
                let mut totals = totals.lock().unwrap_or_else(PoisonError::into_inner);
                counts.into_iter().for_each(|(what, count)| *totals.entry(what).or_default() += count);
                *totals.entry("events").or_default() += events;
                return true;
            }
            Ok(Report { violation: Some(Violation { promise, what }), .. }) => format!("{promise} is broken: {what}"),
            Err(panic) => format!("it panics: {panic}"),
        };
        failed.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert((seed, fault));
        false
    });
    if let Some((seed, fault)) = failed.into_inner().unwrap_or_else(PoisonError::into_inner) {
        let plan = Plan::from_seed(seed);
        let least = run_to_least(&plan);
        panic!("seed {seed}: {fault}\nreplay it with\n    {}\nas few faults as show it:\n{least}", replay_line(seed));
    }
    let totals = totals.into_inner().unwrap_or_else(PoisonError::into_inner);
    let lacking: Vec<_> = NEEDED.iter().filter(|what| totals.get(*what).copied().unwrap_or(0) == 0).collect();
    assert!(lacking.is_empty(), "{count} seeds prove little: none of {lacking:?} happened, only {totals:?}");
    writeln!(std::io::stderr(), "{count} seeds: {totals:?}").expect("stderr is open");
}

fn run_to_least(plan: &Plan) -> Plan {
    catch_unwind(AssertUnwindSafe(|| plan.shrink(None))).unwrap_or_else(|_| plan.clone())
}

/// Repeats one seed and prints its events.
fn replay(seed: u64) {
    let plan = Plan::from_seed(seed);
    let report = plan.run(None);
    let mut stderr = std::io::stderr();
    writeln!(stderr, "{plan}---\n{}\n{:?}", report.trace.join("\n"), report.counts).expect("stderr is open");
    assert_eq!(report.violation, None, "seed {seed}; as few faults as show it:\n{}", plan.shrink(None));
}

/// The promises that each flaw may break, and a seed that shows it. After a change of the simulation, that seed may
/// no longer do so. Then the test tries the next ones. Enter here the seed that it prints.
const FLAWS: &[(Flaw, u64, &[&str])] = &[
    (Flaw::UnflushedCounts, 1, &["P1", "P2"]),
    (Flaw::VoteForgotten, 7, &["P1", "P2"]),
    (Flaw::ClockFromNothing, 2, &["P6"]),
    (Flaw::NoStepCap, 4, &["P5"]),
    (Flaw::NoGrace, 2, &["P5"]),
    (Flaw::ExpiryUnchecked, 4, &["P3"]),
    (Flaw::IncarnationForgotten, 2, &["P7"]),
    (Flaw::NewOriginOnRetry, 1, &["P1"]),
    (Flaw::StartsForgotten, 20, &["P1"]),
    (Flaw::LostIsNotProposed, 1, &["P1"]),
    (Flaw::DiscardedIsNotProposed, 282, &["P1"]),
    (Flaw::Unpinned, 264, &["P6", "P3"]),
    (Flaw::ServesUnready, 2, &["P8", "P6"]),
    (Flaw::ReadWithoutQuorum, 3, &["P8"]),
    (Flaw::ReadWithoutApply, 2, &["P8"]),
    (Flaw::FreshFromArrival, 2, &["P8"]),
    (Flaw::ReplaysTwice, 4, &["P2"]),
    (Flaw::AnsweredBeforeApplied, 1, &["P8"]),
];

#[test]
fn every_flaw_is_found() {
    let tried: Vec<Flaw> = FLAWS.iter().map(|(flaw, ..)| *flaw).collect();
    assert_eq!(tried, Flaw::ALL, "a flaw is not tested");
    let mut survivors = Vec::new();
    let mut table = String::new();
    for (flaw, first, promises) in FLAWS {
        let found: Mutex<Option<(u64, String)>> = Mutex::default();
        each_seed(*first, SEEDS_PER_FLAW, |seed| {
            let violation = match run(&Plan::from_seed(seed), Some(*flaw)) {
                Ok(Report { violation, .. }) => violation.map(|violation| (violation.promise, violation.what)),
                // An assertion in the product may fail before the checker finds the violation.
                Err(panic) => Some(("an assertion", panic)),
            };
            let Some((promise, what)) = violation else { return true };
            let expected = promises.contains(&promise) || promise == "an assertion";
            let what = if expected { what } else { format!("unexpectedly: {what}") };
            found.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert((seed, format!("{promise}: {what}")));
            false
        });
        match found.into_inner().unwrap_or_else(PoisonError::into_inner) {
            Some((seed, what)) => table += &format!("{flaw:?}, seed {seed}: {what}\n"),
            None => survivors.push(*flaw),
        }
    }
    writeln!(std::io::stderr(), "{table}").expect("stderr is open");
    assert!(survivors.is_empty(), "nothing finds {survivors:?}; the others:\n{table}");
    assert!(!table.contains("unexpectedly"), "{table}");
}

#[test]
fn seed_determines_the_run() {
    let plan = Plan::from_seed(7);
    let (first, second) = (plan.run(None), plan.run(None));
    assert_eq!(first.trace, second.trace);
    assert_eq!((first.counts, first.events), (second.counts, second.events));
}

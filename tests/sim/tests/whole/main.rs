//! Simulation B: complete members with openraft and all their tasks, on simulated disks and a simulated network. They
//! run in one thread. Its time passes only while all tasks wait, so half a minute takes about a second.
//!
//! A seed determines the faults, the requests, and the delays of messages and flushes. It does not determine
//! openraft's random election timeouts, nor the order in which blocking work completes. So a failing seed may need
//! several runs to fail again. [`rollcall_sim::history`] checks the clients' replies against the promises.
//!
//! The same members also show what one machine cannot: `reads` gives each node a processor of its own, and `moves` moves
//! a tenant between two clusters while their leaders fail. In `founding`, the faults hit a cluster as it begins.
//! In `old_disks`, a machine gets back an old copy of its disk. `progress` demands writes while faults last.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking and says where it was")]

mod clients;
mod cluster;
mod faults;
mod founding;
mod member;
mod moves;
mod network;
mod old_disks;
mod progress;
mod reads;
mod world;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rollcall_sim::seeds;
use world::Report;

const SEEDS: u64 = 12;

/// Events that must happen, or the seeds prove nothing.
const NEEDED: &[&str] = &[
    "acknowledged",
    "changes",
    "crashes",
    "cuts",
    "expiries",
    "messages lost",
    "reads",
    "refused",
    "renewals",
    "silences",
    "unknown",
];

/// Further events that must happen if there are many seeds.
const NEEDED_OF_MANY: &[&str] =
    &["crashes of all", "held up", "joins", "lossy", "removals", "slow disks", "transfers", "unflushed entries lost"];

const MANY: u64 = 100;

pub(crate) async fn until(passed: Duration) {
    tokio::time::sleep(passed).await;
}

/// Runs a simulation in its own time. All its tasks end with it.
pub(crate) fn simulate<T>(simulation: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().start_paused(true).build().expect("a runtime").block_on(simulation)
}

fn replay_line(seed: u64) -> String {
    format!("ROLLCALL_SIM_SEED={seed} cargo test --workspace --test whole -- --nocapture p1_to_p9")
}

fn run(seed: u64, ignores_flushes: bool) -> Result<Report, String> {
    let run = || simulate(world::run(seed, ignores_flushes));
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default()
    })
}

#[test]
fn p1_to_p9_hold_with_the_real_consensus_in_many_seeds() {
    if let Some(seed) = seeds::replayed() {
        return replay(seed);
    }
    let (first, count) = (seeds::base(), seeds::count(SEEDS));
    let next = AtomicU64::new(0);
    let totals: Mutex<BTreeMap<&'static str, u64>> = Mutex::default();
    let failed: Mutex<Vec<(u64, String)>> = Mutex::default();
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let n = next.fetch_add(1, Ordering::Relaxed);
                    if n >= count {
                        return;
                    }
                    let seed = first.wrapping_add(n);
                    let fault = match run(seed, false) {
                        Ok(Report { faults, counts, .. }) if faults.is_empty() => {
                            let mut totals = totals.lock().unwrap_or_else(PoisonError::into_inner);
                            counts.into_iter().for_each(|(what, count)| *totals.entry(what).or_default() += count);
                            continue;
                        }
                        Ok(Report { faults, trace, .. }) => format!("{}\n{}", faults.join("\n"), trace.join("\n")),
                        Err(panic) => format!("it panics: {panic}"),
                    };
                    failed.lock().unwrap_or_else(PoisonError::into_inner).push((seed, fault));
                }
            });
        }
    });
    let failed = failed.into_inner().unwrap_or_else(PoisonError::into_inner);
    let reports: Vec<String> = failed
        .iter()
        .map(|(seed, fault)| format!("seed {seed}: {fault}\nreplay it with\n    {}", replay_line(*seed)))
        .collect();
    assert!(reports.is_empty(), "{} of {count} seeds fail\n{}", reports.len(), reports.join("\n\n"));
    let totals = totals.into_inner().unwrap_or_else(PoisonError::into_inner);
    let needed = NEEDED.iter().chain(if count >= MANY { NEEDED_OF_MANY } else { &[] });
    let lacking: Vec<_> = needed.filter(|what| totals.get(*what).copied().unwrap_or(0) == 0).collect();
    assert!(lacking.is_empty(), "{count} seeds prove little: none of {lacking:?} happened, only {totals:?}");
    writeln!(std::io::stderr(), "{count} seeds: {totals:?}").expect("stderr is open");
}

/// Repeats one seed and prints its events.
fn replay(seed: u64) {
    let Report { faults, counts, trace } = run(seed, false).unwrap();
    writeln!(std::io::stderr(), "{}\n{counts:?}", trace.join("\n")).expect("stderr is open");
    assert!(faults.is_empty(), "seed {seed}: {}", faults.join("\n"));
}

/// Proves that a run can fail: if disks lose acknowledged data, the replies to clients must show it.
#[test]
fn simulation_finds_disks_that_lose_flushes() {
    let found = (1..=8).any(|seed| match run(seed, true) {
        // These faults name an instance, so they come from the replies.
        Ok(Report { faults, .. }) => {
            faults.iter().any(|fault| fault.starts_with("P1: i-") || fault.starts_with("P8: i-"))
        }
        // An assertion in openraft or in the state machine may fail first.
        Err(_) => true,
    });
    assert!(found, "acknowledged writes were lost, and no check found it");
}

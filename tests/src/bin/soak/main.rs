//! Runs real clusters under random faults for minutes or hours.
//!
//! Each round takes a few minutes and has a seed of its own. Rounds have three and five nodes in turn. The program
//! ends when the time is over, or when a promise is broken. Then it exits with 1, and prints the command that repeats
//! the round. It also exits with 1 if some kind of fault never happened.

use std::error::Error;
use std::io::Write;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use rollcall_tests::faults::{Fault, FaultCounts, FaultInjector, Pace, Totals, with_testbed};

/// How long a round injects faults. The check comes after it, so this bounds the memory for records.
const ROUND: Duration = Duration::from_secs(300);

/// Run clusters under random faults
#[derive(Debug, Parser)]
#[command(name = "soak")]
struct Args {
    /// How long to run
    #[arg(default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    minutes: u64,
    /// Chooses faults, nodes and times [default: from the time of day]
    seed: Option<u64>,
    /// The first round of the seed to run
    #[arg(long, default_value_t = 0)]
    round: u64,
    /// Inject only these kinds of faults, named as in the summary
    #[arg(long, value_name = "FAULT,…", value_delimiter = ',')]
    only: Vec<String>,
}

struct Round {
    totals: Totals,
    counts: FaultCounts,
    took: Duration,
}

fn main() -> ExitCode {
    match run(&Args::parse(), &mut std::io::stdout()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) | Err(_) => ExitCode::FAILURE,
    }
}

/// Returns whether all promises held, and every kind of fault happened.
fn run(args: &Args, out: &mut impl Write) -> Result<bool, Box<dyn Error>> {
    let seed = args
        .seed
        .unwrap_or_else(|| u64::from(std::process::id()) ^ jiff::Timestamp::now().as_second().cast_unsigned());
    let kinds: Vec<Fault> = Fault::ALL
        .into_iter()
        .filter(|kind| args.only.is_empty() || args.only.contains(&format!("{kind:?}")))
        .collect();
    if kinds.is_empty() {
        writeln!(out, "none of {:?} is a fault; there are {:?}", args.only, Fault::ALL)?;
        return Ok(false);
    }
    let end = Instant::now() + Duration::from_secs(args.minutes * 60);
    let (mut totals, mut counts, mut rounds) = (Totals::default(), FaultCounts::default(), 0);
    writeln!(out, "seed {seed}, {} minutes", args.minutes)?;
    while Instant::now() < end || rounds == 0 {
        let number = args.round + rounds;
        let nodes = if number.is_multiple_of(2) { 3 } else { 5 };
        let duration = ROUND.min(end.saturating_duration_since(Instant::now())).max(Duration::from_secs(20));
        let Some(round) = run_round(seed, number, nodes, duration, &kinds) else {
            writeln!(out, "VIOLATED in round {number}, with {nodes} nodes. To repeat it:")?;
            writeln!(out, "  ./scripts/long/soak {} {seed} --round {number}", args.minutes.min(6))?;
            return Ok(false);
        };
        rounds += 1;
        writeln!(
            out,
            "round {number}: {nodes} nodes, {:.0?}: {} calls, {} acknowledged writes, {} kills, {} partitions: no violation",
            round.took, round.totals.calls, round.totals.acknowledged, round.counts.kills, round.counts.partitions
        )?;
        totals.calls += round.totals.calls;
        totals.acknowledged += round.totals.acknowledged;
        totals.reads += round.totals.reads;
        totals.heartbeats += round.totals.heartbeats;
        totals.unknown += round.totals.unknown;
        counts.add(&round.counts);
    }
    let Totals { calls, acknowledged, reads, heartbeats, unknown } = totals;
    writeln!(
        out,
        "\n{rounds} rounds: {calls} calls: {acknowledged} acknowledged writes, {reads} reads, {heartbeats} heartbeats,"
    )?;
    writeln!(out, "{unknown} of unknown outcome\n{counts}")?;
    let missing: Vec<&Fault> = kinds.iter().filter(|kind| !counts.faults.contains_key(kind)).collect();
    if args.minutes >= 10 && !missing.is_empty() {
        writeln!(out, "NOT PROVED: {missing:?} never happened")?;
        return Ok(false);
    }
    writeln!(out, "No acknowledged write was lost, no lease expired early, and all reads and nodes agree.")?;
    Ok(true)
}

/// Runs one round in a thread of its own. Returns `None` if it panicked, which means that a promise was broken.
fn run_round(seed: u64, number: u64, nodes: usize, duration: Duration, kinds: &[Fault]) -> Option<Round> {
    let (kinds, seed) = (kinds.to_vec(), seed.wrapping_mul(1_000_003).wrapping_add(number));
    let round = std::thread::spawn(move || {
        let started = Instant::now();
        with_testbed(nodes, seed, async |mut testbed| {
            let run = testbed.run(Pace::BRISK, seed);
            run.wait_for_writes(50).await;
            let mut injector = FaultInjector::new(seed, &kinds, &testbed);
            injector.run_for(&mut testbed, &run, duration).await;
            let totals = run.verify(&mut testbed).await;
            Round { totals, counts: injector.counts, took: started.elapsed() }
        })
    });
    round.join().ok()
}

//! Runs three federated clusters of three nodes, with very many instances.
//!
//! First the program measures how long other clusters wait for a change. Then it injects random faults. After each,
//! every cluster must know exactly the instances of the others. If that fails, or if some kind of fault never
//! happened, the program exits with 1. After a violation, it prints the command that repeats the run.

mod injector;
mod latency;

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use rollcall_tests::mesh::{Mesh, NAMES, federated_count, register_all};
use rollcall_tests::wait_until;

use crate::injector::{Fault, FaultInjector};
use crate::latency::LatencyTest;

/// Several times what a full resync of 100,000 instances takes on a loaded machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(600);

/// A run of this length must include every kind of fault.
const ALL_FAULTS_FROM_MINUTES: u64 = 10;

/// Run federated clusters under random faults
#[derive(Clone, Debug, Parser)]
#[command(name = "federation-soak")]
struct Args {
    /// How long to inject faults, after the measurements
    #[arg(default_value_t = 10, value_parser = clap::value_parser!(u64).range(0..=10_000))]
    minutes: u64,
    /// Chooses faults, clusters and times [default: from the time of day]
    seed: Option<u64>,
    /// How many instances the first cluster has
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=190_000))]
    instances: u32,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let seed = args
        .seed
        .unwrap_or_else(|| u64::from(std::process::id()) ^ jiff::Timestamp::now().as_second().cast_unsigned());
    let Args { minutes, instances, .. } = args;
    // Nodes die with the thread that started them, and a panic in this thread is a violation.
    let run = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        runtime.expect("a runtime").block_on(run(minutes, seed, instances, &mut io::stdout()))
    });
    match run.join() {
        Ok(Ok(true)) => ExitCode::SUCCESS,
        Ok(Ok(false) | Err(_)) => ExitCode::FAILURE,
        Err(_) => {
            let mut out = io::stdout();
            let _ = writeln!(out, "VIOLATED. To repeat it:");
            let _ = writeln!(out, "  ./scripts/long/federation-soak {minutes} {seed} --instances {instances}");
            ExitCode::FAILURE
        }
    }
}

/// Returns whether every kind of fault happened. A violation panics.
async fn run(minutes: u64, seed: u64, instances: u32, out: &mut impl Write) -> io::Result<bool> {
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    writeln!(out, "seed {seed}, {minutes} minutes, {instances} instances; {cores} cores, load {}", load.trim())?;
    let mut mesh = Mesh::start().await;

    let mut latency = LatencyTest::new(seed);
    latency.measure_delivery(&mesh, "without other instances", out).await?;
    let started = Instant::now();
    register_all(&mesh.clusters[0], (0..instances).map(injector::id), "http://1").await;
    let registered = started.elapsed();
    let expected = u64::from(instances) + latency.registered();
    for cluster in &mesh.clusters[1..] {
        for node in &cluster.nodes {
            let all = || async { (federated_count(node).await? == expected).then_some(()) };
            wait_until("all instances are known", DEADLINE, all).await;
        }
    }
    let known = started.elapsed();
    writeln!(
        out,
        "{instances} instances were registered in {registered:.1?}, and known to both other clusters after {known:.1?}"
    )?;
    mesh.wait_until_all_synced(DEADLINE).await;
    latency.measure_delivery(&mesh, "with all instances", out).await?;
    latency.measure_during_resync(&mesh, out).await?;
    mesh.wait_until_all_synced(DEADLINE).await;

    let (mut injector, end) =
        (FaultInjector::new(seed, instances), Instant::now() + Duration::from_secs(minutes * 60));
    while Instant::now() < end {
        injector.inject_next(&mut mesh, out).await?;
    }
    let missing = injector.missing();
    writeln!(out, "\n{injector}")?;
    if minutes >= ALL_FAULTS_FROM_MINUTES && !missing.is_empty() {
        writeln!(out, "NOT PROVED: {missing:?} of {:?} never happened", Fault::ALL)?;
        return Ok(false);
    }
    writeln!(out, "{} know exactly the instances of each other.", NAMES.join(", "))?;
    Ok(true)
}

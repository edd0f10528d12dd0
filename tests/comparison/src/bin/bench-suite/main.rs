//! Benchmarks Rollcall and, if they are installed, etcd, ZooKeeper and Consul. It writes the main figures into a
//! document, with a picture, and all figures into `figures.md` beside the raw reports.
//!
//! - All get the same load on the same machine, in turn. Only one cluster runs at a time, and its data is on a real
//!   disk.
//! - Every number in the document comes from a JSON report that is kept. Failed measurements are shown as failed.
//! - A measurement that the host has disturbed is repeated, whatever its result.
//! - The document has every figure in which a peer is better.
//! - Each part of the document is between two marks. Only parts with reports are replaced.
//!
//! Read in this order: `plan` (the measurements), `rows` (the figures), `suite` (runs everything),
//! `measure`, `callers`, `disturbance`, `attempts`, `document`, `plot`.

mod attempts;
mod callers;
mod cluster;
mod disturbance;
mod document;
mod figures;
#[cfg(test)]
mod golden;
mod machine;
mod measure;
mod peers;
mod plan;
mod plot;
#[cfg(test)]
mod readme;
mod rows;
mod store;
mod suite;
mod watch;

use std::error::Error;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use rollcall_bench::args::{parse_duration, parse_positive_duration};
use rollcall_bench::chain;

/// Measure Rollcall, and compare it with etcd, ZooKeeper and Consul
#[derive(Debug, Parser)]
#[command(name = "bench-suite")]
pub(crate) struct Args {
    /// How often to repeat each measurement
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    repetitions: u32,
    /// How long to measure each load
    #[arg(long, default_value = "10s", value_parser = parse_positive_duration)]
    duration: Duration,
    /// How long to run each load before measuring it
    #[arg(long, default_value = "3s", value_parser = parse_duration)]
    warm_up: Duration,
    /// Measure only these, and all that share a cluster with them: `callers`, `register-64`, `memory` …
    #[arg(long, value_name = "ROW,…", value_delimiter = ',')]
    only: Vec<String>,
    /// Also run the measurements that take minutes: a million registrations kept alive, and memory over ten minutes
    #[arg(long)]
    long: bool,
    /// Run everything once with a tiny load, as a test of this program; the figures mean nothing
    #[arg(long)]
    quick: bool,
    /// Do not measure etcd, even if it is installed
    #[arg(long)]
    without_etcd: bool,
    /// Do not measure ZooKeeper, even if it is installed
    #[arg(long)]
    without_zookeeper: bool,
    /// Do not measure Consul, even if it is installed
    #[arg(long)]
    without_consul: bool,
    /// The directory for the raw reports; reports of earlier runs stay there until they are measured again, and the
    /// document shows them too [default: a new directory in bench/ in the target directory]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// The directory for the data of the nodes; must be on a disk [default: in the target directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The document to update; the picture is written to the same directory [default: docs/BENCHMARKS.md; with
    /// --quick or --only, BENCHMARKS.md in the output directory]
    #[arg(long, value_name = "FILE")]
    document: Option<PathBuf>,
    /// Measure nothing, but write the document from the reports in --output
    #[arg(long, requires = "output")]
    render: bool,
    /// List all measurements
    #[arg(long)]
    list: bool,
}

/// Uses one thread, because nodes die with the thread that started them.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match suite::run(Args::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr().lock(), "bench-suite: {}", chain(&*error));
            ExitCode::FAILURE
        }
    }
}

/// Prints a line. Errors are ignored, because the reader of the output may have closed it.
pub(crate) fn print_line(line: &str) {
    let mut stdout = std::io::stdout().lock();
    let _ = writeln!(stdout, "{line}").and_then(|()| stdout.flush());
}

pub(crate) type Outcome<T> = Result<T, Box<dyn Error>>;

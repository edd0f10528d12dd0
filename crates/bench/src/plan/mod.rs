//! `rollcall bench plan`: what each node of a cluster needs for a load, and how much load one cluster carries.
//!
//! | module | what it does |
//! |---|---|
//! | `load` | the load and the machines, as command-line arguments |
//! | `costs` | what each part of a load costs |
//! | `slowdown` | how much more a part costs if it is rare |
//! | `model` | calculates needs and limits from both |
//! | `memory` | calculates what a node keeps in memory |
//! | `output` | the plan, as JSON and as text |
//! | `calibrate` | measures the costs at a running cluster |
//! | `agents` | measures what heartbeats cost if each agent has its own connection |
//! | `check` | compares the model with a running cluster |
//! | `page` | a test: compares the pages on sizing with the built-in costs |

mod agents;
mod calibrate;
mod check;
mod costs;
mod load;
mod memory;
mod model;
mod output;
#[cfg(test)]
mod page;
mod slowdown;

use std::fs;
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

use clap::Parser;
use serde_json::Value;

use crate::args::parse_positive_duration;
use crate::error::Error;
use crate::metrics::quick_builds;
use crate::report::Report;
use crate::target::{Access, Target};
use crate::workload::Workload;
use costs::Costs;
use load::{Load, Machine};

#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// Calculate with the costs in this file instead of the built-in ones. --calibrate writes such a file
    #[arg(long, value_name = "FILE", conflicts_with = "calibrate")]
    costs: Option<PathBuf>,
    /// Measure the costs at a new cluster on this machine, write them to a file, and calculate with them. This takes some
    /// minutes, and leaves instances registered for an hour [default file: costs.json]
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true, default_missing_value = "costs.json")]
    calibrate: Option<PathBuf>,
    /// Compare the plan with a new cluster on this machine. The command keeps a quarter, half and all of the instances
    /// registered, with lookups of 100 instances each. Exit with 1 if the nodes need over a quarter more or less than
    /// planned
    #[arg(long, conflicts_with = "calibrate")]
    check: bool,
    /// Length of each measurement
    #[arg(long, default_value = "10s", value_parser = parse_positive_duration)]
    duration: Duration,
    // Last, because the headings of these also hold for the arguments after them.
    #[command(flatten)]
    load: Load,
    #[command(flatten)]
    machine: Machine,
}

/// A result in both formats.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub json: Value,
    pub text: String,
    /// Whether a measurement differs too much from the plan.
    pub failed: bool,
    /// The programs without optimisation that took part in a measurement.
    pub quick_builds: Vec<String>,
}

impl Args {
    /// Calculates the plan. The future is boxed for the same reason as that of [`Workload::run`].
    ///
    /// # Errors
    /// If the arguments contradict each other, the file of costs cannot be used, or a measurement fails.
    pub fn run(self, access: Access) -> Pin<Box<dyn Future<Output = Result<Outcome, Error>>>> {
        Box::pin(async move {
            self.load.check()?;
            let quick_builds = match self.check || self.calibrate.is_some() {
                true => quick_builds_at(&access).await,
                false => Vec::new(),
            };
            let costs = match (&self.calibrate, &self.costs) {
                (Some(path), _) => self.measure_costs(path, &access, &quick_builds).await?,
                (None, Some(path)) => read_costs(path).map_err(file_error("read costs from", path))?,
                (None, None) => Costs::built_in(),
            };
            let mut outcome = match self.check {
                true => check::run(&access, &self.load, &costs, self.duration).await?,
                false => output::plan(&self.load, self.machine, &costs),
            };
            if !quick_builds.is_empty() {
                outcome.json["quick_builds"] = quick_builds.clone().into();
            }
            Ok(Outcome { quick_builds, ..outcome })
        })
    }

    async fn measure_costs(&self, path: &Path, access: &Access, quick_builds: &[String]) -> Result<Costs, Error> {
        let failed = || file_error("write costs to", path);
        check_writable(path).map_err(failed())?;
        let mut costs = calibrate::measure(access, self.duration, &self.load).await?;
        // Every plan from the file shows this text.
        if !quick_builds.is_empty() {
            costs.processor += ", with a quick build";
        }
        fs::write(path, costs.to_json()).map_err(failed())?;
        Ok(costs)
    }
}

/// If no node answers, the measurement reports that.
async fn quick_builds_at(access: &Access) -> Vec<String> {
    let Ok(target) = Target::find(access.clone()).await else { return Vec::new() };
    quick_builds(&target).await
}

/// Finds a wrong path before the measurement. It leaves no empty file, because the measurement may never end.
fn check_writable(path: &Path) -> io::Result<()> {
    let existed = path.try_exists()?;
    fs::File::options().create(true).append(true).open(path)?;
    // If the path is a link, the new file is its target.
    if existed { Ok(()) } else { fs::remove_file(path.canonicalize()?) }
}

fn read_costs(path: &Path) -> io::Result<Costs> {
    Ok(serde_json::from_str(&rollcall_text_file::read(path)?)?)
}

fn file_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::File { action, path, source }
}

/// A command line of `rollcall bench`.
#[derive(Parser)]
struct Line {
    #[command(subcommand)]
    work: Workload,
}

/// Runs a workload as `rollcall bench` does. Its operations must not fail.
async fn bench(line: &str, access: &Access) -> Result<Report, Error> {
    let wrong = |why: &str| Error::Usage { what: format!("`rollcall bench {line}`: {why}") };
    let parsed = Line::try_parse_from(["bench"].into_iter().chain(line.split_whitespace()));
    let parsed = parsed.map_err(|error| {
        let text = error.to_string();
        wrong(text.lines().next().unwrap_or_default().trim_start_matches("error: "))
    })?;
    let report = parsed.work.run(access.clone()).await?.report;
    if report.errors == 0 {
        return Ok(report);
    }
    let (line, example) = (line.to_owned(), report.error_examples.into_iter().next().unwrap_or_default());
    Err(Error::Workload { line, failed: report.errors, example })
}

/// Why the use of processor time and memory is unknown.
fn no_processes() -> Error {
    let what = "this needs the processes of a leader and its followers, on this machine and of the same user";
    Error::Usage { what: what.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::costs::Cost;
    use super::slowdown::Slowdown;
    use super::*;

    #[derive(Parser)]
    struct PlanLine {
        #[command(flatten)]
        args: Args,
    }

    /// Parses the arguments of `rollcall bench plan`.
    pub(super) fn parse(line: &str) -> Args {
        let words = ["plan"].into_iter().chain(line.split_whitespace());
        PlanLine::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}")).args
    }

    /// Costs for tests of the model. They stay the same if the built-in ones change.
    pub(super) fn fixed_costs() -> Costs {
        let cost = |node_us, client_us, consensus_us, disk_bytes, network_bytes| Cost {
            node_us,
            client_us,
            consensus_us,
            disk_bytes,
            network_bytes,
        };
        Costs {
            processor: "a processor".to_owned(),
            entries_per_s: 518.0,
            entry: cost(350.0, 70.0, 350.0, 4_096.0, 200.0),
            heartbeat: cost(0.0, 81.0, 2.0, 0.0, 800.0),
            renewal: cost(0.2, 0.7, 0.3, 1.03, 12.0),
            registration: cost(30.0, 95.0, 15.0, 3_000.0, 2_700.0),
            lookup: cost(0.0, 81.0, 0.0, 0.0, 600.0),
            hit: cost(0.0, 1.07, 0.0, 0.0, 900.0),
            event: cost(0.0, 15.7, 0.0, 0.0, 900.0),
            rare_entries: Slowdown::new(2.0, 100.0, 1_500.0),
            rare_lookups: Slowdown::new(4.0, 300.0, 20_000.0),
            idle_connection_us: None,
            idle_cores: 0.0,
            base_bytes: 90e6,
            buffers_bytes: 60e6,
            instance_bytes: 1_070.0,
            fleet: None,
            watcher_bytes: 19_369.0,
        }
    }

    #[cfg(unix)]
    #[test]
    fn file_of_costs_has_a_limit() {
        let error = read_costs(Path::new("/dev/zero")).expect_err("a refusal");
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
    }

    #[test]
    fn heartbeats_come_as_from_the_sdks_and_in_time() {
        let load = parse("--instances 10M --ttl 30s").load;
        assert_eq!((load.renewals_per_s(), load.heartbeats_per_s()), (1e6, 1e6));
        assert_eq!(parse("--instances 10M --every 20s --batch 50").load.heartbeats_per_s(), 10_000.0);
        assert!(load.check().is_ok() && parse("--ttl 10s --every 10s").load.check().is_err());
    }
}

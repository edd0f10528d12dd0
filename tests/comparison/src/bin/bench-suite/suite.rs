//! Runs all scenarios in repetitions, for Rollcall and its peers in turn.

use std::any::Any;
use std::fs;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use rollcall_bench::chain;
use tokio::signal::unix::{SignalKind, signal};

use crate::attempts::Attempts;
use crate::cluster::BenchCluster;
use crate::disturbance::{self, Host};
use crate::document::Part;
use crate::machine::Machine;
use crate::measure::{Measured, perform, start_empty};
use crate::peers::Peers;
use crate::plan::{Action, Scale, Scenario, Step, scenarios};
use crate::rows::{published, rows};
use crate::store::{Outcome, Record, Run, Store, Target};
use crate::{Args, document, plot, print_line};

/// Errors that end the suite. Failed measurements are shown in the document instead.
#[derive(Debug, thiserror::Error)]
enum SuiteError {
    #[error("--only: there is no `{name}`; see --list")]
    UnknownRow { name: String },
    #[error("{path} is in memory, where a flush costs nothing; use --data with a directory on a disk")]
    InMemory { path: PathBuf },
    #[error("{action} {path}")]
    File {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("interrupted; all reports so far are stored, and --render writes the document from them")]
    Interrupted,
    #[error("{count} measurements failed; the document lists them")]
    Failed { count: usize },
}

fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SuiteError {
    move |source| SuiteError::File { action, path: path.to_owned(), source }
}

struct Suite {
    args: Args,
    scale: Scale,
    store: Store,
    data: PathBuf,
    peers: Peers,
    commit: String,
}

pub(crate) async fn run(args: Args) -> crate::Outcome<()> {
    let scale = match args.quick {
        true => Scale::quick(),
        false => Scale::full(args.duration, args.warm_up, args.repetitions),
    };
    let all = scenarios(&scale);
    if args.list {
        list(&all);
        return Ok(());
    }
    let unknown =
        args.only.iter().find(|name| !all.iter().any(|scenario| scenario.is_named(std::slice::from_ref(name))));
    if let Some(name) = unknown {
        return Err(SuiteError::UnknownRow { name: name.clone() }.into());
    }

    let begun_at = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let work = work_directory();
    let output = args.output.clone().unwrap_or_else(|| work.join(begun_at.replace(':', "")));
    let store = Store::open(&output)?;
    if args.render {
        return write_document(&args, &store);
    }

    let data = args.data.clone().unwrap_or_else(|| work.join("data"));
    fs::create_dir_all(&data).map_err(file("make the directory", &data))?;
    let machine = Machine::inspect(&data).map_err(file("measure the disk of", &data))?;
    if machine.disk.is_memory() && !args.quick {
        return Err(SuiteError::InMemory { path: data }.into());
    }
    let peers = Peers::find(&args);
    let etcd_version = peers.etcd_version();
    // With --only, the document still shows the earlier reports of etcd.
    let earlier_version = || store.run().ok().filter(|_| !args.only.is_empty())?.etcd_version;
    match &etcd_version {
        Some(version) => print_line(&format!("etcd {version} is measured too.")),
        None => print_line("There is no etcd, so there is no comparison with it."),
    }
    if peers.zookeeper.is_some() {
        print_line("ZooKeeper is measured too.");
    }
    if peers.consul.is_some() {
        print_line("Consul is measured too.");
    }
    let program = std::env::var("ROLLCALL_BIN").map(|path| format!("ROLLCALL_BIN={path} ")).unwrap_or_default();
    let run = Run {
        begun_at,
        command: program + &shown_command(std::env::args().skip(1)),
        machine,
        etcd_version: etcd_version.or_else(earlier_version),
        quick: args.quick,
    };
    store.save_run(&run)?;
    let suite = Suite { scale, store, data, peers, commit: commit(), args };
    let failed = tokio::select! {
        failed = suite.measure(&all) => failed?,
        // Returning ends the clusters and removes their data.
        () = end_signal() => return Err(SuiteError::Interrupted.into()),
    };
    write_document(&suite.args, &suite.store)?;
    if failed > 0 { Err(SuiteError::Failed { count: failed }.into()) } else { Ok(()) }
}

impl Suite {
    /// Runs the chosen scenarios, and returns how many measurements failed.
    async fn measure(&self, all: &[Scenario]) -> crate::Outcome<usize> {
        let named = |scenario: &&Scenario| self.args.only.is_empty() || scenario.is_named(&self.args.only);
        let is_chosen = |scenario: &&Scenario| named(scenario) && (!scenario.long || self.args.long);
        let chosen: Vec<&Scenario> = all.iter().filter(is_chosen).collect();
        for step in chosen.iter().flat_map(|scenario| &scenario.steps) {
            self.store.remove_step(&step.key)?;
        }
        let repetitions = if self.args.quick { 1 } else { self.args.repetitions };
        let mut failed = 0;
        for repetition in 1..=repetitions {
            for scenario in chosen.iter().filter(|scenario| repetition == 1 || !scenario.long) {
                let mut targets = Target::ALL.to_vec();
                targets.retain(|target| self.peers.can_measure(*target) && !scenario.steps_for(*target).is_empty());
                // The systems take turns in being the first.
                let first = (repetition as usize - 1) % targets.len();
                targets.rotate_left(first);
                for target in targets {
                    failed += self.scenario(scenario, target, repetition).await?;
                }
            }
        }
        Ok(failed)
    }

    /// Runs one scenario on a new cluster, and again if the host has disturbed it. The test harness reports errors by
    /// panics. A panic counts as a failed measurement, and the suite continues.
    async fn scenario(&self, scenario: &Scenario, target: Target, repetition: u32) -> crate::Outcome<usize> {
        let mut steps = scenario.steps_for(target);
        let mut attempts = Attempts::new(&self.store, self.scale.attempts_max);
        loop {
            let mut finished = 0;
            let work = self.steps(scenario, &steps, target, repetition, &mut finished, &mut attempts);
            match AssertUnwindSafe(work).catch_unwind().await {
                Ok(result) => result?,
                Err(panic) => {
                    let why = panic_text(&*panic);
                    // A panic after the last step comes from the end of the cluster. It is reported for the last step.
                    for step in &steps[finished.min(steps.len() - 1)..] {
                        attempts.fail(self.failure(step, target, repetition, &why))?;
                    }
                }
            }
            if !attempts.repeat()? {
                return Ok(attempts.failed_steps());
            }
            while steps.pop_if(|step| !attempts.needs(&step.key)).is_some() {}
            let keys: Vec<_> = steps.iter().map(|step| step.key.as_str()).filter(|key| attempts.needs(key)).collect();
            print_line(&format!(
                "{repetition}: the host disturbed {} at {}; repeating",
                keys.join(", "),
                target.word()
            ));
        }
    }

    async fn steps(
        &self,
        scenario: &Scenario,
        steps: &[&Step],
        target: Target,
        repetition: u32,
        finished: &mut usize,
        attempts: &mut Attempts<'_>,
    ) -> crate::Outcome<()> {
        let start = |nodes| {
            BenchCluster::start(target, &self.peers, &self.data, nodes, &scenario.settings, scenario.security)
        };
        let mut cluster = start(scenario.nodes).await;
        cluster.add_learners(scenario.learners).await;
        let mut scale = self.scale.clone();
        for step in steps {
            let (started, is_needed) = (Instant::now(), attempts.needs(&step.key));
            let work = async {
                match step.action {
                    Action::StartEmpty => {
                        let (node, measured) = start_empty(start(1)).await;
                        drop(node);
                        Ok(vec![measured])
                    }
                    _ => perform(&mut cluster, step, &scale).await,
                }
            };
            let watched = disturbance::watch(&self.data, work).await;
            let (result, host) = watched.map_err(file("watch the disk of", &self.data))?;
            scale.java_warm_up = Duration::ZERO;
            match result {
                Ok(parts) => {
                    let record = |(part, Measured { command, report })| {
                        let record = self.record(step, target, repetition, Outcome::Report(Box::new(report)));
                        Record { part, command, host, ..record }
                    };
                    attempts.keep((1..).zip(parts).map(record).collect())?;
                    if is_needed {
                        self.show(step, target, repetition, started)?;
                    }
                }
                Err(error) => attempts.fail(self.failure(step, target, repetition, &chain(&*error)))?,
            }
            *finished += 1;
        }
        Ok(())
    }

    fn record(&self, step: &Step, target: Target, repetition: u32, outcome: Outcome) -> Record {
        Record {
            step: step.key.clone(),
            target,
            repetition,
            part: 1,
            commit: self.commit.clone(),
            at: jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
            command: String::new(),
            host: Host::default(),
            attempt: None,
            outcome,
        }
    }

    /// Prints a failure, and returns its record.
    fn failure(&self, step: &Step, target: Target, repetition: u32, why: &str) -> Record {
        print_line(&format!("{repetition}: {} at {} FAILED: {why}", step.key, target.word()));
        self.record(step, target, repetition, Outcome::Failure(why.to_owned()))
    }

    /// Prints the figures of one step in this repetition.
    fn show(&self, step: &Step, target: Target, repetition: u32, started: Instant) -> crate::Outcome<()> {
        let records = self.store.records()?;
        let mine: Vec<Record> = records.into_iter().filter(|record| record.repetition == repetition).collect();
        let shown = |row: &crate::rows::Row| Some(row.unit.show(row.cell(&mine, target).summary?.median));
        let figures: Vec<_> = rows().iter().filter(|row| row.step == step.key).filter_map(shown).collect();
        let (key, figures, seconds) = (&step.key, figures.join(", "), started.elapsed().as_secs_f64());
        print_line(&format!("{repetition}: {key} at {}: {figures} ({seconds:.0} s)", target.word()));
        Ok(())
    }
}

/// Waits for Ctrl-C or SIGTERM.
async fn end_signal() {
    match signal(SignalKind::terminate()) {
        Ok(mut terminate) => {
            tokio::select! {
                _ = tokio::signal::ctrl_c() => {}
                _ = terminate.recv() => {}
            }
        }
        Err(_) => drop(tokio::signal::ctrl_c().await),
    }
}

fn write_document(args: &Args, store: &Store) -> crate::Outcome<()> {
    let beside = store.directory().join("BENCHMARKS.md");
    let partial = args.quick || !args.only.is_empty();
    let path = match &args.document {
        Some(path) => path.clone(),
        None if partial => beside,
        None => PathBuf::from("docs/BENCHMARKS.md"),
    };
    let (run, records) = (store.run()?, store.records()?);
    let figures_path = store.directory().join("figures.md");
    fs::write(&figures_path, document::all_figures(&run, &rows(), &records)).map_err(file("write", &figures_path))?;
    let mut text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => document::frame(&Part::ALL),
        text => text.map_err(file("read", &path))?,
    };
    for part in Part::ALL {
        let records: Vec<_> = records.iter().filter(|record| Part::of(&record.step) == part).cloned().collect();
        if records.is_empty() {
            continue;
        }
        let mut rows = published(rows(), &records);
        rows.retain(|row| Part::of(&row.step) == part);
        text = document::replace(&text, part, &document::render(part, &run, &rows, &records))?;
        if part == Part::Operations {
            let plot_path = path.with_file_name(document::PLOT);
            fs::write(&plot_path, plot::render(&rows, &records)).map_err(file("write", &plot_path))?;
        }
    }
    fs::write(&path, text).map_err(file("write", &path))?;
    print_line(&format!("All figures are in {}, beside the raw reports.", figures_path.display()));
    print_line(&format!("The main figures are in {}.", path.display()));
    Ok(())
}

fn list(all: &[Scenario]) {
    for scenario in all {
        let steps: Vec<_> = scenario.steps.iter().map(|step| step.key.as_str()).collect();
        print_line(&format!(
            "{}{}: {}",
            scenario.key,
            if scenario.long { " (--long)" } else { "" },
            steps.join(", ")
        ));
    }
}

/// A directory in the target directory of this program.
fn work_directory() -> PathBuf {
    let own = std::env::current_exe().unwrap_or_default();
    own.ancestors().nth(2).unwrap_or(Path::new(".")).join("bench")
}

/// The command for the document, without the local paths of its files.
pub(crate) fn shown_command(mut arguments: impl Iterator<Item = String>) -> String {
    let mut command = "./scripts/bench".to_owned();
    while let Some(argument) = arguments.next() {
        match argument.split_once('=').map_or(argument.as_str(), |(name, _)| name) {
            "--output" | "--data" | "--document" => {
                if !argument.contains('=') {
                    arguments.next();
                }
            }
            _ => command = format!("{command} {argument}"),
        }
    }
    command
}

/// The current commit, and whether there are uncommitted changes.
fn commit() -> String {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    match (git(&["rev-parse", "--short=12", "HEAD"]), git(&["status", "--porcelain", "--untracked-files=no"])) {
        (Some(commit), Some(changes)) if changes.is_empty() => commit,
        (Some(commit), _) => format!("{commit} with changes"),
        (None, _) => "unknown".to_owned(),
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("panicked").to_owned()
}

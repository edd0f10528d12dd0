//! Runs the drill, and prints its table and its violations: see `rollcall_tests::drill`.

use std::error::Error;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use rollcall_tests::Missing;
use rollcall_tests::drill::{self, FAULTS, Plan, Scene};

/// Compare what callers are told under faults with what really runs
#[derive(Debug, Parser)]
#[command(name = "drill")]
struct Args {
    /// How long to run
    #[arg(default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=240))]
    minutes: u64,
    /// Chooses faults, nodes and lifetimes [default: a new one]
    seed: Option<u64>,
    /// Play these faults and pairs once, however long that takes
    #[arg(long, value_name = "FAULT,FAULT+FAULT,…", value_delimiter = ',')]
    only: Vec<Scene>,
    /// Print the names of the faults
    #[arg(long)]
    list: bool,
}

fn main() -> ExitCode {
    run(&Args::parse(), &mut std::io::stdout()).unwrap_or_else(|error| {
        let _ = writeln!(std::io::stderr(), "error: {error}");
        ExitCode::from(2)
    })
}

fn run(args: &Args, out: &mut impl Write) -> Result<ExitCode, Box<dyn Error>> {
    if args.list {
        FAULTS.iter().try_for_each(|fault| writeln!(out, "{}", fault.name))?;
        return Ok(ExitCode::SUCCESS);
    }
    let seed = args.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let mut replay = format!("./scripts/long/drill {} {seed}", args.minutes);
    for (variable, within) in [("ROLLCALL_TREE", "/sdk/python"), ("ROLLCALL_BIN", "")] {
        if let Ok(path) = std::env::var(variable) {
            std::fs::metadata(format!("{path}{within}"))
                .map_err(|error| format!("{variable}: {path}{within}: {error}"))?;
            replay = format!("{variable}={path:?} {replay}");
        }
    }
    let plan = if args.only.is_empty() {
        Plan::For(Duration::from_secs(args.minutes * 60))
    } else {
        replay += &format!(" --only {}", args.only.iter().map(Scene::to_string).collect::<Vec<_>>().join(","));
        Plan::Only(args.only.clone())
    };
    writeln!(out, "{replay}")?;
    let record = drill::run(&plan, seed, out).map_err(|missing| match missing {
        Missing::Tool(name) => format!("{name} is not installed; ./scripts/long/drill gets it"),
        Missing::Root(why) => why,
        other => format!("{other:?} is missing"),
    })?;
    let verdict = drill::judge(&record);
    writeln!(out, "\n{verdict}\nTo repeat the run: {replay}")?;
    Ok(if verdict.passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

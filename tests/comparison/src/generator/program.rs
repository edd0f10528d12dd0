//! The flags of a load generator that apply to all its workloads, and its output.

use std::error::Error;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use rollcall_bench::args::{Common, parse_positive_duration};
use rollcall_bench::{Report, chain};

#[derive(clap::Args, Debug)]
pub struct Options {
    #[arg(short, long, value_enum, default_value = "table")]
    output: Format,
    /// The timeout of each request
    #[arg(long, default_value = "10s", value_parser = parse_positive_duration)]
    pub timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    Table,
    Json,
}

impl Options {
    /// Prints the report or the error, and returns the program's exit code.
    pub fn finish(&self, program: &str, common: &Common, result: Result<Report, Box<dyn Error>>) -> ExitCode {
        match result {
            Ok(report) if self.print(&report).is_err() => ExitCode::FAILURE,
            Ok(report) if report.errors > 0 && !common.tolerate_errors => ExitCode::FAILURE,
            Ok(_) => ExitCode::SUCCESS,
            Err(error) => {
                let _ = writeln!(std::io::stderr().lock(), "{program}: {}", chain(&*error));
                ExitCode::FAILURE
            }
        }
    }

    fn print(&self, report: &Report) -> std::io::Result<()> {
        let text = match self.output {
            Format::Table => report.table(),
            Format::Json => serde_json::to_string_pretty(report)? + "\n",
        };
        std::io::stdout().lock().write_all(text.as_bytes())
    }
}

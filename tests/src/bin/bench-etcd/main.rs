//! The load generator for etcd. It has the workloads, the flags, the engine and the report of `rollcall bench`, so
//! the results can be compared.
//!
//! - A registration creates a lease, and a key on it with the document that Rollcall would get.
//! - A heartbeat is one renewal on a keep-alive stream, and every session has its own stream. etcd does not replicate
//!   renewals: followers pass them to the leader, which keeps them in memory only.
//! - A lookup reads the range of keys of one service.
//! - A watch covers the keys of one service, on a connection of its own. A change writes an existing key again.
//! - Each session has its own connection to one node, as in `rollcall bench`.
//!
//! Read in this order: `target`, `work`, `failover`, `watch`, `watch_expiry`.

mod failover;
mod target;
mod watch;
mod watch_expiry;
mod work;

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use rollcall_bench::args::parse_positive_duration;
use rollcall_bench::{Report, chain, raise_open_files};

use crate::target::Target;
use crate::work::Work;

/// The allocator of `rollcall bench`. The load generator shares the cores with the servers, so its costs count too.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Put load on an etcd cluster, and measure it
#[derive(Debug, Parser)]
struct Cli {
    /// The client address of a node; repeat the flag or separate addresses by commas
    #[arg(
        long = "endpoint",
        env = "ETCD_ENDPOINTS",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        required = true
    )]
    endpoints: Vec<String>,
    #[arg(short, long, value_enum, default_value = "table")]
    output: Format,
    /// The timeout of each request
    #[arg(long, default_value = "10s", value_parser = parse_positive_duration)]
    timeout: Duration,
    #[command(subcommand)]
    work: Work,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    Table,
    Json,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let cli = Cli::parse();
    let tolerate_errors = cli.work.common().tolerate_errors;
    match measure(&cli).await {
        Ok(report) if print(cli.output, &report).is_err() => ExitCode::FAILURE,
        Ok(report) if report.errors > 0 && !tolerate_errors => ExitCode::FAILURE,
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr().lock(), "bench-etcd: {}", chain(&*error));
            ExitCode::FAILURE
        }
    }
}

async fn measure(cli: &Cli) -> Result<Report, Box<dyn std::error::Error>> {
    raise_open_files();
    let target = Target::find(cli.endpoints.clone(), cli.timeout).await?;
    cli.work.run(&target).await
}

fn print(format: Format, report: &Report) -> std::io::Result<()> {
    let text = match format {
        Format::Table => report.table(),
        Format::Json => serde_json::to_string_pretty(report)? + "\n",
    };
    std::io::stdout().lock().write_all(text.as_bytes())
}

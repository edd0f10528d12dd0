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

use std::process::ExitCode;

use clap::Parser;
use rollcall_bench::{Report, raise_open_files};
use rollcall_comparison::generator::Options;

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
    #[command(flatten)]
    options: Options,
    #[command(subcommand)]
    work: Work,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let cli = Cli::parse();
    cli.options.finish("bench-etcd", cli.work.common(), measure(&cli).await)
}

async fn measure(cli: &Cli) -> Result<Report, Box<dyn std::error::Error>> {
    raise_open_files();
    let target = target::find(cli.endpoints.clone(), cli.options.timeout).await?;
    cli.work.run(&target).await
}

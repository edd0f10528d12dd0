//! The load generator for ZooKeeper. It has three workloads of `rollcall bench`, with their flags, engine and report.
//! Each takes the cheapest way that ZooKeeper offers.
//!
//! - A registration creates an ephemeral znode with the document that Rollcall would get. It gets no lease of its own,
//!   but lives as long as its session.
//! - A heartbeat is a ping. The session's node answers it by itself, and ZooKeeper does not replicate it.
//! - A lookup lists the znodes of one service, and reads all of them in a second request.
//! - Each session has its own connection to one node, as in `rollcall bench`.
//!
//! Read in this order: `target`, `tree`, `work`.

mod target;
mod tree;
mod work;

use std::process::ExitCode;

use clap::Parser;
use rollcall_bench::{Report, raise_open_files};
use rollcall_comparison::generator::Options;

use crate::work::Work;

/// The allocator of `rollcall bench`. The load generator shares the cores with the servers, so its costs count too.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Put load on a ZooKeeper cluster, and measure it
#[derive(Debug, Parser)]
struct Cli {
    /// The client address of a node; repeat the flag or separate addresses by commas
    #[arg(
        long = "endpoint",
        env = "ZOOKEEPER_ENDPOINTS",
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
    cli.options.finish("bench-zookeeper", &cli.work.closed_loop().common, measure(&cli).await)
}

async fn measure(cli: &Cli) -> Result<Report, Box<dyn std::error::Error>> {
    raise_open_files();
    let target = target::find(cli.endpoints.clone(), cli.options.timeout).await?;
    cli.work.run(&target).await
}

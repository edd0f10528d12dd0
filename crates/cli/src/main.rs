//! The program `rollcall`: it runs nodes, and it is the command-line client of a cluster.
//!
//! - `main` parses the arguments, runs the command, and maps a failure to an exit code ([`failure`]).
//! - Commands print their results only through [`output`].
//! - A command that keeps running never waits for the reader of its log ([`streams`]).
//! - Commands that send requests to a cluster use the client crate, and never read a data directory.
//! - A program that `rollcall` starts does not outlive it ([`process`]). In a container, `rollcall` also reaps the
//!   processes that others left behind ([`orphans`]).
//!
//! Read in this order: [`args`], [`command`], [`failure`].

mod args;
mod audit_file;
mod audit_queue;
mod client_config;
mod command;
mod failure;
mod files;
mod line_queue;
mod logging;
mod orphans;
mod output;
mod process;
mod streams;
mod supervisor;
mod toml_file;
mod version;

/// A node allocates and frees dozens of small objects for every request, on several threads.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The exit code of every program in Rust after a panic.
const PANIC_CODE: u8 = 101;

fn main() -> std::process::ExitCode {
    rollcall_server::run_schema_worker_if_asked();
    let ended = std::panic::catch_unwind(|| command::run(args::parse()));
    let (code, last_message) = match &ended {
        Ok(Ok(code)) => (*code, String::new()),
        Ok(Err(failure)) => (failure.exit_code() as u8, failure.report()),
        Err(_) => (PANIC_CODE, String::new()),
    };
    audit_queue::finish();
    streams::finish(&output::escape_layout(&last_message));
    code.into()
}

//! The program `rollcall`: it runs nodes, and it is the command-line client of a cluster.
//!
//! - `main` parses the arguments, runs the command, and maps a failure to an exit code ([`failure`]).
//! - Commands print their results only through [`output`].
//! - Commands that send requests to a cluster use the client crate, and never read a data directory.
//! - A program that `rollcall` starts does not outlive it ([`process`]). In a container, `rollcall` also reaps the
//!   processes that others left behind ([`orphans`]).
//!
//! Read in this order: [`args`], [`command`], [`failure`].

mod args;
mod audit_file;
mod client_config;
mod command;
mod failure;
mod files;
mod logging;
mod orphans;
mod output;
mod process;
mod supervisor;
mod toml_file;
mod version;

use std::io::Write;

/// A node allocates and frees dozens of small objects for every request, on several threads.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    rollcall_server::run_schema_worker_if_asked();
    match command::run(args::parse()) {
        Ok(code) => code.into(),
        Err(failure) => {
            // If standard error is closed, only the exit code can report the failure.
            let _ = std::io::stderr().write_all(failure.report().as_bytes());
            (failure.exit_code() as u8).into()
        }
    }
}

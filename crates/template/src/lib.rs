//! Renders configuration files from the registry, for programs that read a file and can reload it.
//!
//! [`run`] watches the instances that the templates query, renders all templates after each change, replaces the files
//! that differ, and runs a command.
//!
//! - It writes a file only after its watches have received all current instances. While no node answers, all files
//!   stay as they are.
//! - After one error, it writes no file. It replaces each file in one step, and never writes in place.
//! - The command runs once after all files are in place. It stays pending until it succeeds, also after a restart.
//! - This crate installs no signal handler and prints nothing. It starts processes through a [`Host`], which also gets
//!   the messages.
//!
//! Read in this order: `options`, `render` with `functions`, `instance` and `limits`, `queries`, `file`, `shell`,
//! `rounds`, `once`, `follow` with `schedule` and `control`, [`Error`].

mod control;
mod error;
mod file;
mod follow;
mod functions;
mod instance;
mod limits;
mod once;
mod options;
mod queries;
mod render;
mod rounds;
mod schedule;
mod shell;
#[cfg(test)]
#[expect(dead_code, unreachable_pub, reason = "the tests of clusters share this file, and use all of it")]
#[path = "../../../tests/src/skip.rs"]
mod skip;

use futures_util::Stream;
use rollcall_client::Client;

use follow::Follower;
use rounds::Rounds;

pub use error::{CommandError, Error};
pub use options::{Host, Mode, Options, Request, TemplateFile};

/// Renders the templates: once, or after each change until the operator stops it. The end of `requests` stops it too.
///
/// # Errors
/// With [`Mode::Once`], every error. With [`Mode::Follow`], only errors that time and the registry cannot fix.
///
/// # Panics
/// Outside a tokio runtime.
pub async fn run(
    client: &Client,
    options: Options,
    host: &impl Host,
    requests: impl Stream<Item = Request> + Unpin,
) -> Result<(), Error> {
    let mode = options.mode;
    let rounds = Rounds::new(client, options, host, requests)?;
    match mode {
        Mode::Once => once::run(rounds, client.timeout()).await,
        Mode::Follow { settle } => Follower::new(rounds, settle).run().await,
    }
}

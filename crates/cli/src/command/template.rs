//! `rollcall template`: configuration files from the registry.

use std::future::pending;
use std::io;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::Duration;

use futures_util::stream::{self, Stream};
use rollcall_template::{Host, Mode, Options, Request};
use rustix::process::Pid;
use tokio::process::{Child, Command};

use super::client;
use crate::args::Global;
use crate::args::template::Template;
use crate::failure::Failure;
use crate::orphans;
use crate::output;
use crate::process::{Signals, hangups};

/// How long a shell command may run.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn run(global: &Global, args: Template) -> Result<(), Failure> {
    let Template { files, check, exec, once, settle } = args;
    let mode = if once { Mode::Once } else { Mode::Follow { settle } };
    let options = Options { files, check, exec, command_timeout: COMMAND_TIMEOUT, mode };
    let requests = pin!(requests(mode)?);
    let rendered = rollcall_template::run(&client(global)?, options, &Program, requests).await;
    rendered.map_err(|source| Failure::Template { source })
}

/// SIGINT and SIGTERM stop the engine, and SIGHUP makes it read the templates again. With `--once`, SIGHUP ends the program as
/// usual.
fn requests(mode: Mode) -> Result<impl Stream<Item = Request>, Failure> {
    let hangups = if mode == Mode::Once { None } else { Some(hangups()?) };
    Ok(stream::unfold((Signals::new()?, hangups), async |(mut signals, mut hangups)| {
        let hangup = async {
            match &mut hangups {
                Some(hangups) => hangups.recv().await,
                None => pending().await,
            }
        };
        let request = tokio::select! {
            _ = signals.next() => Request::Stop,
            _ = hangup => Request::Reload,
        };
        Some((request, (signals, hangups)))
    }))
}

/// This program, as the engine needs it.
struct Program;

impl Host for Program {
    fn tell(&self, line: &str) {
        output::write_stderr(&format!("{}\n", output::printable(line)));
    }

    fn start(&self, command: &mut Command) -> io::Result<Child> {
        orphans::start(command).map(|(_, child)| child)
    }

    async fn wait(&self, child: &mut Child) -> io::Result<ExitStatus> {
        match child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            Some(pid) => orphans::wait(pid, child).await,
            None => child.wait().await,
        }
    }
}

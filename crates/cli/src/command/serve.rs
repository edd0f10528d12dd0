//! `rollcall serve`.

use std::convert::Infallible;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rollcall_client::with_sources;
use rollcall_server::config::{Config, Settings, WhenRemoved};
use rollcall_server::telemetry::Telemetry;
use rollcall_server::tls::Reload;
use rollcall_server::{RunError, Server, ShowToken};
use tokio::runtime::{Builder, Handle};
use tokio::signal::unix::Signal;

use crate::args::unknown_variables;
use crate::failure::Failure;
use crate::files::write_secret;
use crate::process::{self, Signals};
use crate::supervisor::{self, Watchdog};
use crate::{audit_queue, logging, output, streams};

/// How long the process waits at its end for blocking work that the server left behind.
const RUNTIME_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads the certificates again at each SIGHUP.
async fn reload_at_hangups(hangups: &mut Signal, reload: &Reload) -> Infallible {
    while hangups.recv().await.is_some() {
        reload.now();
    }
    std::future::pending().await
}

/// Shows the first administrator's token once if the node creates it: in a file, or else on standard output.
fn show_first_token(file: Option<PathBuf>) -> ShowToken {
    Arc::new(move |token| {
        let shown = match &file {
            Some(path) => write_secret(path, token.as_bytes())
                .inspect(|()| tracing::info!(path = %path.display(), "wrote the first administrator's token"))
                .map_err(|source| Failure::WriteFile { path: path.clone(), source }),
            None => output::print(&format!("{token}\n")),
        };
        shown.map_err(|failure| io::Error::other(with_sources(&failure)))
    })
}

/// What outlives a server. A process starts another one if its node was removed or lost data, and is to rejoin.
struct Process {
    config: Config,
    consensus: Handle,
    watchdog: Watchdog,
    traced: bool,
    signals: Signals,
    hangups: Signal,
}

impl Process {
    /// Serves until a signal arrives or the node fails.
    async fn run(&mut self) -> Result<(), RunError> {
        let mut stays_away = false;
        loop {
            let error = match self.serve(stays_away).await {
                Err(error) if error.is_removed() => error,
                Err(error) if self.replaces(&error) => {
                    tracing::warn!("this node's disk lost data that was written; starting again as a new node");
                    continue;
                }
                ended => return ended,
            };
            match self.config.when_removed {
                WhenRemoved::Exit => return Err(error),
                WhenRemoved::Wait => {
                    let cause = &error as &dyn std::error::Error;
                    tracing::error!(error = cause, "this node was removed; waiting to be stopped");
                    supervisor::report_removed().await;
                    let signal = self.signals.next().await;
                    tracing::info!(?signal, "shutting down");
                    supervisor::report_stopping().await;
                    return Err(error);
                }
                WhenRemoved::Rejoin if error.was_removed_while_down() => {
                    tracing::warn!("this node was removed while it was down; starting again as a new node");
                }
                // The operator is probably about to stop this node for good.
                WhenRemoved::Rejoin => {
                    tracing::warn!(
                        "this node was removed; waiting to be stopped; its next start joins as a new node"
                    );
                    stays_away = true;
                }
            }
        }
    }

    fn replaces(&self, error: &RunError) -> bool {
        error.has_lost_data() && self.config.replace_lost && !self.config.join.is_empty()
    }

    async fn serve(&mut self, stays_away: bool) -> Result<(), RunError> {
        let Self { config, consensus, watchdog, traced, signals, hangups } = self;
        let server = Server::bind(config.clone())
            .await?
            .show_first_token(show_first_token(config.generated_token_file()))
            .stays_away(stays_away)
            .traced(*traced)
            .with_consensus_runtime(consensus.clone());
        let (probe, reload) = (server.probe(), server.reload());
        let end_timeout = server.stop_timeout() + 2 * RUNTIME_TIMEOUT;
        let mut is_stopped = false;
        let shutdown = async {
            let signal = tokio::select! {
                signal = signals.next() => signal,
                never = supervisor::report_readiness(&probe) => match never {},
                never = reload_at_hangups(hangups, &reload) => match never {},
            };
            is_stopped = true;
            tracing::info!(?signal, "shutting down");
            supervisor::report_stopping().await;
            supervisor::extend_stop_timeout(end_timeout).await;
        };
        let ended = watchdog.watch(&probe, end_timeout, server.serve(shutdown)).await;
        // A node that is removed or replaced just after the signal must not wait for another one.
        ended.or_else(
            |error| if is_stopped && (error.is_removed() || self.replaces(&error)) { Ok(()) } else { Err(error) },
        )
    }
}

/// A freed block of this size goes back to the system at once. The allocator would keep it for seconds, in which large
/// responses and bodies take new blocks, so the node would hold much more than their budgets. Smaller blocks are reused.
const PURGED_KIB_MIN: std::ffi::c_long = 2_048;

pub(super) fn run(settings: Settings) -> Result<(), Failure> {
    process::keep_private();
    mimalloc::option_set(mimalloc::sys::mi_option_arena_purge_immediate_size, PURGED_KIB_MIN);
    let watchdog = Watchdog::start().map_err(|source| Failure::Runtime { source })?;
    let config = settings.resolve().map_err(|source| Failure::Settings { source })?;
    let runtime = |threads: &mut Builder| threads.enable_all().build().map_err(|source| Failure::Runtime { source });
    // The replica refuses more workers, for safety.
    let consensus = runtime(Builder::new_multi_thread().worker_threads(1).thread_name("consensus"))?;
    let runtime = runtime(&mut Builder::new_multi_thread())?;
    let telemetry = {
        let _on = runtime.enter();
        Telemetry::from_env(config.advertise.as_deref().unwrap_or(&config.listen))
    };
    let (telemetry, telemetry_error) = match telemetry {
        Ok(telemetry) => (telemetry, None),
        // The node can work without traces.
        Err(error) => (None, Some(error)),
    };
    streams::STDERR.report_dropped_lines(rollcall_server::count_dropped_log_lines);
    if let Some(data_dir) = &config.data_dir {
        audit_queue::keep_unwritten_lines_in(data_dir);
    }
    // The node creates its data directory only later.
    if let Some(parent) = config.audit_file.as_deref().and_then(Path::parent)
        && config.data_dir.as_ref().is_some_and(|data_dir| parent.starts_with(data_dir))
    {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(parent);
        created.map_err(|source| Failure::Create { path: parent.to_owned(), source })?;
    }
    logging::start(config.log_format, &config.log_level, telemetry.as_ref(), config.audit_file.as_deref())?;
    if let Some(error) = telemetry_error {
        tracing::warn!(error = &error as &dyn std::error::Error, "no traces are collected");
    }
    let variables = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in unknown_variables(variables) {
        tracing::warn!(name, "unknown environment variable; is it misspelled?");
    }
    for setting in config.unused() {
        tracing::info!("{setting}");
    }
    let ended = runtime.block_on(async {
        let (signals, hangups) = (Signals::new()?, process::hangups()?);
        let (consensus, traced) = (consensus.handle().clone(), telemetry.is_some());
        let mut process = Process { config, consensus, watchdog, traced, signals, hangups };
        process.run().await.map_err(|source| Failure::Serve { source })
    });
    if let Some(telemetry) = telemetry {
        telemetry.shutdown();
    }
    // A thread that waits for a hanging disk must not keep the process alive.
    consensus.shutdown_timeout(RUNTIME_TIMEOUT);
    runtime.shutdown_timeout(RUNTIME_TIMEOUT);
    ended
}

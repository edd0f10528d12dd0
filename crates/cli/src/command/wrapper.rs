//! Keeps an instance registered while its program runs, for `rollcall run`.
//!
//! An outage of the cluster does not stop the program, not even before the registration. Only a refused registration
//! does, or one that a newer registration replaced.

use std::cell::OnceCell;
use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use rollcall_client::{Client, KeepAlive, Reporter, with_sources};
use rustix::process::Signal;
use serde_json::Value;
use tokio::process::Command;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::failed_start::FailedStart;
use super::readable_id::Ids;
use super::register::announce;
use super::run_agent::RunningAgent;
use super::{attempt, crash};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::process::{ChildProcess, Signals, shell_code};
use crate::supervisor;

/// How long processes get to end if no service manager waits to kill them: a program whose registration was refused or
/// lost, and what a program has left behind.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

const STILL_RUNS: &str = "the program still runs; it may be finishing calls, or waiting for an idle stream such as that of \
    an MCP session; a start script must pass signals on, or end with `exec`";

pub(super) struct Wrapper {
    pub(super) client: Client,
    pub(super) format: Format,
    /// After SIGTERM, callers get this time to move away. Then the program gets the signal, and after its end its group.
    pub(super) stop_pause: Duration,
    pub(super) ids: Ids,
    /// Whether the program is registered only once its port is open.
    pub(super) awaits_port: bool,
    /// If the program is registered with its tools or its card.
    pub(super) agent: Option<RunningAgent>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    Running,
    Stopping,
    Ended,
}

/// What the registration and the program know of each other.
#[derive(Default)]
struct Link {
    stage: watch::Sender<Stage>,
    /// Set once the instance is registered.
    reporter: OnceCell<Reporter>,
    lost: Notify,
    /// When the program ended, or its stop began.
    ran_until: OnceCell<Instant>,
    /// How the program has failed. It is set before the stage changes.
    crash: OnceCell<String>,
}

impl Link {
    fn enter(&self, stage: Stage) {
        self.ran_until.get_or_init(Instant::now);
        self.stage.send_replace(stage);
    }

    async fn reaches(&self, stage: Stage) {
        // This fails only without a sender.
        let _ = self.stage.subscribe().wait_for(|now| *now >= stage).await;
    }

    async fn withdraw_after(&self, pause: Duration) {
        // An instance that was never offered has no callers.
        let Some(reporter) = self.reporter.get() else { return };
        if !pause.is_zero() {
            output::note(&format!("stopping the program in {} s, after its callers have moved", pause.as_secs_f32()));
        }
        reporter.stop_after(pause).await;
    }
}

impl Wrapper {
    /// Starts the program, registers what `ready` resolves to, and returns its exit code. Until then, `document`
    /// describes the instance if its start fails.
    pub(super) async fn run(
        self,
        words: &[OsString],
        document: &Value,
        ready: impl Future<Output = Value>,
    ) -> Result<u8, Failure> {
        let started = Program::start(words);
        if let Err(Failure::Spawn { source, .. }) = &started {
            let cause = format!("cannot start: {source}");
            FailedStart::new(&self.client, document, self.ids)
                .end(Some(&cause), self.awaits_port, Instant::now())
                .await;
        }
        let (mut program, link) = (started?, Link::default());
        let registration = async {
            let Err(failure) = self.keep_registered(&link, document, ready).await else { return Ok(()) };
            if *link.stage.borrow() == Stage::Running {
                link.lost.notify_one();
                return Err(failure);
            }
            tracing::warn!(
                error = with_sources(&failure),
                "if the instance is still registered, its lease will expire"
            );
            Ok(())
        };
        let life = async {
            let status = program.supervise(&link, self.stop_pause).await;
            link.enter(Stage::Ended);
            // A shell dies of the signal. Its child is then the server, and needs as long as a program would get.
            let was_shell = status.as_ref().is_ok_and(|status| status.signal() == Some(Signal::TERM.as_raw()));
            program.end_group(if was_shell { program.timeout } else { STOP_TIMEOUT }).await;
            status
        };
        let (kept, status) = tokio::join!(registration, life);
        kept.and(status).map(shell_code)
    }

    async fn keep_registered(
        &self,
        link: &Link,
        document: &Value,
        ready: impl Future<Output = Value>,
    ) -> Result<(), Failure> {
        let mut start = FailedStart::new(&self.client, document, self.ids);
        let Some(presence) = self.register(link, &mut start, ready).await? else {
            let owes_port = self.awaits_port && *link.stage.borrow() == Stage::Ended;
            start
                .end(link.crash.get().map(String::as_str), owes_port, *link.ran_until.get_or_init(Instant::now))
                .await;
            return Ok(());
        };
        announce(&presence, self.format)?;
        let reporter = link.reporter.get_or_init(|| presence.reporter());
        let ended = async {
            if let Some(agent) = &self.agent {
                tokio::select! {
                    () = link.reaches(Stage::Stopping) => {}
                    never = agent.follow(reporter) => match never {},
                }
            }
            link.reaches(Stage::Ended).await;
            if let Some(reason) = link.crash.get() {
                reporter.fail(reason);
            }
        };
        tokio::select! {
            never = supervisor::report_started(presence.until_active()) => match never {},
            kept = presence.run(ended) => kept.map_err(|source| Failure::KeepAlive { source }),
        }
    }

    /// Returns none if the program ends or is stopped first.
    async fn register(
        &self,
        link: &Link,
        start: &mut FailedStart,
        ready: impl Future<Output = Value>,
    ) -> Result<Option<KeepAlive>, Failure> {
        let agent = self.agent.as_ref();
        let described = async {
            let document = ready.await;
            (document, OptionFuture::from(agent.map(RunningAgent::first_answer)).await)
        };
        let (mut document, answer) = tokio::select! {
            described = start.report_until(described, || agent.and_then(RunningAgent::obstacle)) => described,
            () = link.reaches(Stage::Stopping) => return Ok(None),
        };
        if let Some(id) = start.id() {
            document["id"] = id.into();
        }
        if let Some(answer) = answer.as_ref().filter(|_| document["name"].is_null()) {
            document["name"] = answer.name.clone().into();
        }
        let register = async |document: &Value| {
            let stopping = link.reaches(Stage::Stopping);
            match &answer {
                None => self.client.keep_alive_unless(document, stopping).await,
                Some(answer) => {
                    self.client.keep_agent_alive_unless(document, answer.description.clone(), stopping).await
                }
            }
        };
        attempt("register", self.ids.register(&document, register).await)
    }
}

struct Program {
    process: ChildProcess,
    stops: Signals,
    reloads: Signals,
    /// How long it gets to end. After a signal, the sender decides that.
    timeout: Duration,
}

enum Event {
    Ended(ExitStatus),
    Signal(Signal),
    /// The work that the caller gave is done.
    Done,
}

impl Program {
    fn start(words: &[OsString]) -> Result<Self, Failure> {
        let (name, arguments) = words.split_first().expect("the command line has a program");
        let (stops, mut command) = (Signals::new()?, Command::new(name));
        command.args(arguments);
        // The port speaks for this instance, and not for one that the program registers by an SDK.
        command.env_remove("ROLLCALL_STARTUP_PORT");
        let process = ChildProcess::start(command)?;
        // Only now, so that the program inherits which of them are ignored, as SIGHUP is under `nohup`.
        Ok(Self { process, stops, reloads: Signals::reloads()?, timeout: STOP_TIMEOUT })
    }

    /// Returns when the program has ended, by itself or by a stop.
    async fn supervise(&mut self, link: &Link, pause: Duration) -> Result<ExitStatus, Failure> {
        let (signal, timeout) = match self.next(link.lost.notified()).await? {
            Event::Ended(status) => {
                // If all processes got a signal at once, the program's end may be noticed first.
                if let Some(reason) = crash::reason(status)
                    && self.stops.next().now_or_never().is_none()
                {
                    link.crash.get_or_init(|| reason);
                }
                return Ok(status);
            }
            Event::Signal(signal) => (signal, Duration::MAX),
            Event::Done => (Signal::TERM, STOP_TIMEOUT),
        };
        self.timeout = timeout;
        link.enter(Stage::Stopping);
        if signal == Signal::INT {
            // A terminal sends Ctrl-C to the whole group, and shells rely on that.
            link.withdraw_after(Duration::ZERO).await;
            self.process.signal(signal);
        } else {
            match self.next(link.withdraw_after(pause)).await? {
                Event::Ended(status) => return Ok(status),
                Event::Signal(_) => link.withdraw_after(Duration::ZERO).await,
                Event::Done => {}
            }
            self.process.signal_alone(signal);
        }
        // The kernel suspends a group in the background when it reads from the terminal.
        self.process.signal(Signal::CONT);
        let mut overdue = pin!(async {
            tokio::time::sleep(STOP_TIMEOUT).await;
            output::note(STILL_RUNS);
            tokio::time::sleep(timeout - STOP_TIMEOUT).await;
        });
        loop {
            match self.next(&mut overdue).await? {
                Event::Ended(status) => return Ok(status),
                Event::Signal(signal) => self.process.signal(signal),
                Event::Done => return self.process.kill().await,
            }
        }
    }

    /// Ends the processes that the program has left in its group. The timeout or a further signal kills them.
    async fn end_group(&mut self, timeout: Duration) {
        self.process.signal(Signal::TERM);
        tokio::select! {
            () = self.process.until_group_is_empty() => return,
            () = tokio::time::sleep(timeout) => {}
            _ = self.stops.next() => {}
        }
        tracing::warn!("the program's children did not end after SIGTERM; killing them");
        self.process.signal(Signal::KILL);
    }

    /// Passes on reload signals until something else happens.
    async fn next(&mut self, work: impl Future<Output = ()>) -> Result<Event, Failure> {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                status = self.process.wait() => return status.map(Event::Ended),
                signal = self.stops.next() => return Ok(Event::Signal(signal)),
                () = &mut work => return Ok(Event::Done),
                signal = self.reloads.next() => self.process.signal_alone(signal),
            }
        }
    }
}

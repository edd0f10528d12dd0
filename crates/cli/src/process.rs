//! Signals, and child processes that must not outlive this one.

use std::io::{self, IsTerminal};
use std::process::{ExitStatus, Stdio};
use std::task::Poll;
use std::time::Duration;

use rustix::fs::Mode;
use rustix::process::{Pid, Signal};
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};

use crate::failure::Failure;
use crate::orphans;

/// Lets only the owner read the files that this process creates from now on: logs, states and backups contain secrets.
pub(crate) fn keep_private() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Listens for a set of signals.
pub(crate) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// SIGINT and SIGTERM, which ask this program to end.
    pub(crate) fn new() -> Result<Self, Failure> {
        Self::of(&[Signal::INT, Signal::TERM])
    }

    /// The same, and the other signals by which a terminal ends its programs. On Linux, the children of this program end
    /// with it anyway, but not in order.
    pub(crate) fn of_terminal() -> Result<Self, Failure> {
        // Under `nohup`, neither stream is a terminal, and SIGHUP must stay ignored.
        let hangup = (io::stdout().is_terminal() || io::stderr().is_terminal()).then_some(Signal::HUP);
        Self::of(&[&[Signal::INT, Signal::TERM, Signal::QUIT], hangup.as_slice()].concat())
    }

    /// The signals by which servers reload their configuration, reopen their logs or print their threads.
    pub(crate) fn reloads() -> Result<Self, Failure> {
        Self::of(&[Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2])
    }

    fn of(signals: &[Signal]) -> Result<Self, Failure> {
        let listen = |signal: &Signal| Ok((*signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?));
        signals.iter().map(listen).collect::<Result<_, _>>().map(Self).map_err(|source| Failure::Signals { source })
    }

    pub(crate) async fn next(&mut self) -> Signal {
        std::future::poll_fn(|context| {
            let arrived =
                self.0.iter_mut().find_map(|(signal, it)| it.poll_recv(context).is_ready().then_some(*signal));
            arrived.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// SIGHUP, which asks a node to read its certificates again.
pub(crate) fn hangups() -> Result<unix::Signal, Failure> {
    unix::signal(SignalKind::hangup()).map_err(|source| Failure::Signals { source })
}

/// A child process in its own process group. A terminal's Ctrl-C does not reach it directly, so it gets each signal once.
pub(crate) struct ChildProcess {
    program: String,
    group: Pid,
    child: Child,
}

impl ChildProcess {
    /// Starts a program that the kernel kills when this one is killed. Call this on the main thread: the kernel kills the
    /// program when the thread that started it ends.
    pub(crate) fn start(mut command: Command) -> Result<Self, Failure> {
        let program = command.as_std().get_program().to_string_lossy().into_owned();
        command.process_group(0).kill_on_drop(true);
        kill_with_parent(&mut command);
        let (group, child) =
            orphans::start(&mut command).map_err(|source| Failure::Spawn { program: program.clone(), source })?;
        Ok(Self { program, group, child })
    }

    pub(crate) fn pid(&self) -> i32 {
        self.group.as_raw_pid()
    }

    /// Sends a signal to the program and to all processes of its group.
    pub(crate) fn signal(&self, signal: Signal) {
        // This fails only if the program has just ended.
        let _ = rustix::process::kill_process_group(self.group, signal);
    }

    /// Sends a signal only to the program, which may still need its workers and subprocesses.
    pub(crate) fn signal_alone(&self, signal: Signal) {
        // After the program was waited for, another process may get its id.
        if self.child.id().is_some() {
            let _ = rustix::process::kill_process(self.group, signal);
        }
    }

    pub(crate) async fn until_group_is_empty(&self) {
        while rustix::process::test_kill_process_group(self.group).is_ok() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub(crate) async fn wait(&mut self) -> Result<ExitStatus, Failure> {
        let ended = orphans::wait(self.group, &mut self.child).await;
        ended.map_err(|source| Failure::WaitForProgram { program: self.program.clone(), source })
    }

    /// Asks the program to end, and kills it after the timeout.
    pub(crate) async fn stop(&mut self, timeout: Duration) -> Result<ExitStatus, Failure> {
        self.signal(Signal::TERM);
        if let Ok(ended) = tokio::time::timeout(timeout, self.wait()).await {
            return ended;
        }
        self.kill().await
    }

    /// Kills a program that has had its time to end, and its group.
    pub(crate) async fn kill(&mut self) -> Result<ExitStatus, Failure> {
        tracing::warn!(program = self.program, "the program did not end in time after SIGTERM; killing it");
        self.signal(Signal::KILL);
        self.wait().await
    }
}

#[cfg(target_os = "linux")]
fn kill_with_parent(command: &mut Command) {
    let parent = rustix::process::getpid();
    let request_signal = move || {
        rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
        // If the parent died before the line above, the kernel sends no signal.
        if rustix::process::getppid() != Some(parent) {
            return Err(rustix::io::Errno::SRCH.into());
        }
        Ok(())
    };
    #[expect(unsafe_code, reason = "the kernel offers this to the new process alone, between fork and exec")]
    // SAFETY: the closure makes two system calls; it neither allocates nor takes a lock.
    unsafe {
        command.pre_exec(request_signal);
    }
}

/// Other systems cannot do this. The lease of a program that is left behind expires.
#[cfg(not(target_os = "linux"))]
fn kill_with_parent(_command: &mut Command) {}

/// Returns the exit code that a shell would report.
pub(crate) fn shell_code(status: ExitStatus) -> u8 {
    use std::os::unix::process::ExitStatusExt;
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(1);
    u8::try_from(code).unwrap_or(1)
}

/// Returns a command that starts this program again.
pub(crate) fn this_program() -> Result<Command, Failure> {
    let path = std::env::current_exe().map_err(|source| Failure::Spawn { program: "rollcall".to_owned(), source })?;
    let mut command = Command::new(path);
    command.stdin(Stdio::null());
    Ok(command)
}

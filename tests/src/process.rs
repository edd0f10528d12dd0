//! A child process that dies with the thread that started it.

use std::borrow::BorrowMut;
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::Duration;

use rustix::io::retry_on_intr;
use rustix::process::{
    Pid, Resource, Rlimit, Signal, WaitId, WaitIdOptions, kill_process, set_parent_process_death_signal, setrlimit,
    waitid,
};
use tokio::io::AsyncReadExt;

use crate::wait::wait_until;

/// Longer than any script takes, even on a busy machine: there, the console's scenarios need over five minutes.
const PROGRAM_DEADLINE: Duration = Duration::from_secs(900);

/// A process that may be running. All functions except [`Self::start`] and [`Self::exit_status`] need a running one.
#[derive(Debug, Default)]
pub struct Process {
    child: Option<Child>,
}

impl Process {
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Starts the program, and appends its output and errors to a file.
    pub fn start(&mut self, mut command: Command, log: &Path) {
        assert!(self.child.is_none(), "the process runs already");
        let log = File::options().create(true).append(true).open(log).expect("a log file");
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("a second handle on the log")).stderr(log);
        die_with_parent(&mut command);
        self.child = Some(command.spawn().expect("the binary starts"));
    }

    fn child(&self) -> &Child {
        self.child.as_ref().expect("the process runs")
    }

    pub fn pid(&self) -> u32 {
        self.child().id()
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.child()), signal)
            .expect("a signal reaches a child that was not waited for");
    }

    /// Sends SIGSTOP, and waits until all threads have stopped. The signal wakes only one of them, and the others go on
    /// answering until that one gets a processor.
    pub fn suspend(&self) {
        self.signal(Signal::STOP);
        let states = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        retry_on_intr(|| waitid(WaitId::Pid(Pid::from_child(self.child())), states)).expect("the status of a child");
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub fn kill9(&mut self) {
        self.signal(Signal::KILL);
        self.child.take().expect("the process runs").wait().expect("a killed child ends");
    }

    /// The exit status of a process that has ended by itself, once. After that, the process does not count as
    /// running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().expect("the status of a child")?;
        self.child = None;
        Some(status)
    }

    /// Waits until the process ends by itself.
    pub async fn wait_for_exit(&mut self, deadline: Duration) -> ExitStatus {
        let mut child = self.child.take().expect("the process runs");
        wait_until("the process ends", deadline, || {
            let status = child.try_wait().expect("the status of a child");
            async move { status }
        })
        .await
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Runs a short command, which must succeed, and returns its output.
pub fn succeeds(mut command: impl BorrowMut<Command>) -> String {
    let command: &mut Command = command.borrow_mut();
    let Output { status, stdout, stderr } = command.output().expect("the program starts");
    assert!(status.success(), "{command:?}: {status}\n{}", String::from_utf8_lossy(&[stdout, stderr].concat()));
    String::from_utf8(stdout).expect("output in UTF-8")
}

/// Runs a script or an example, which must succeed, and returns its output. If it fails or does not end in time, the
/// test shows all that it has printed.
pub async fn run_program(command: Command) -> String {
    let mut command = tokio::process::Command::from(command);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().expect("the program starts");
    let mut output = child.stdout.take().expect("a pipe");
    let mut error_output = child.stderr.take().expect("a pipe");
    let (mut text, mut errors) = (Vec::new(), Vec::new());
    let end = async {
        let read = tokio::try_join!(output.read_to_end(&mut text), error_output.read_to_end(&mut errors));
        read.expect("the output can be read");
        child.wait().await.expect("the status of a child")
    };
    let status = tokio::time::timeout(PROGRAM_DEADLINE, end).await;
    let (text, errors) = (String::from_utf8_lossy(&text), String::from_utf8_lossy(&errors));
    match status {
        Ok(status) => assert!(status.success(), "{command:?}: {status}\n{text}{errors}"),
        Err(_) => panic!("{command:?} did not end within {PROGRAM_DEADLINE:?}:\n{text}{errors}"),
    }
    text.into_owned()
}

/// The kernel kills the child when the thread that started it ends, even if the test is killed.
#[expect(unsafe_code, reason = "only one system call runs between fork and exec")]
fn die_with_parent(command: &mut Command) {
    // SAFETY: prctl is async-signal-safe and touches no memory of the parent.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
}

#[expect(unsafe_code, reason = "only one system call runs between fork and exec")]
pub(crate) fn limit_open_files(command: &mut Command, files: u64) {
    let limit = Rlimit { current: Some(files), maximum: Some(files) };
    // SAFETY: setrlimit is one system call, and touches no memory of the parent.
    unsafe { command.pre_exec(move || Ok(setrlimit(Resource::Nofile, limit)?)) };
}

/// The path in the environment variable, if it is set. Otherwise, the program of this name in the target directory of
/// the caller.
pub fn binary_path(name: &str, package: &str, variable: &str) -> PathBuf {
    let named = std::env::var_os(variable).map(PathBuf::from);
    let path = named.unwrap_or_else(|| {
        let own = std::env::current_exe().expect("the path of this program");
        let directory = own.parent().expect("a program is in a directory");
        // A test is in target/PROFILE/build/PACKAGE/HASH/out, and programs are in target/PROFILE.
        let profile = directory.ancestors().nth(if directory.ends_with("out") { 4 } else { 0 });
        profile.expect("a target directory").join(name)
    });
    let profile = if cfg!(debug_assertions) { "" } else { " --release" };
    assert!(
        path.is_file(),
        "{} is missing: build it by `cargo build{profile} -p {package}`, or name another by {variable}",
        path.display()
    );
    path
}

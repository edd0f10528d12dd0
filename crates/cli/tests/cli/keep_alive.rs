use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Signal, kill_process};
use serde_json::Value;

use crate::support::{Running, Stub, answer, node, problem, reserve, rollcall, run, wait_until};

const REGISTER: [&str; 6] = ["register", "--name", "web", "--url", "http://a", "--keep-alive"];
const RUN: [&str; 8] = ["run", "--name", "web", "--url", "http://a", "--no-wait", "--stop-pause", "0"];

/// Prints `trapped` when it handles SIGTERM, and then exits with 9 at that signal.
const TRAPPED: &str = "trap 'exit 9' TERM; echo trapped; while :; do sleep 0.05; done";

/// `rollcall run` with a shell script.
fn wrapper(endpoint: &str, script: &str) -> Command {
    let mut command = rollcall(&[&RUN[..], &["--endpoint", endpoint, "--", "sh", "-c", script]].concat());
    command.stdout(Stdio::piped());
    command
}

impl Running {
    fn start(stub: &Stub, script: &str) -> Self {
        Self(wrapper(&stub.endpoint, script).spawn().expect("the program starts"))
    }

    /// Starts `rollcall register --keep-alive`.
    fn without_program(stub: &Stub) -> Self {
        let arguments = [&REGISTER[..], &["--endpoint", &stub.endpoint]].concat();
        Self(rollcall(&arguments).stdout(Stdio::null()).spawn().expect("the program starts"))
    }

    /// Waits for a line that `wanted` accepts.
    fn line<T>(&mut self, wanted: impl Fn(&str) -> Option<T>) -> T {
        let stdout = self.0.stdout.take().expect("a pipe that was not read yet");
        BufReader::new(stdout).lines().map_while(Result::ok).find_map(|line| wanted(&line)).expect("the line")
    }
}

#[test]
fn program_sets_the_exit_code_and_is_deregistered() {
    let stub = node();
    let mut running = Running::start(&stub, "exit 7");
    assert_eq!(running.0.wait().expect("it ends").code(), Some(7));
    stub.until("POST /api/services/register");
    stub.until("DELETE /api/services/web-1?lease_id=3");
}

#[test]
fn program_gets_the_signals() {
    let stub = node();
    let mut running = Running::start(&stub, TRAPPED);
    running.line(|line| (line == "trapped").then_some(()));
    kill_process(running.pid(), Signal::TERM).expect("it runs");
    assert_eq!(running.0.wait().expect("it ends").code(), Some(9));
    stub.until("DELETE /api/services/web-1?lease_id=3");
}

#[test]
#[cfg(target_os = "linux")]
fn program_dies_if_rollcall_is_killed() {
    let stub = node();
    let mut running = Running::start(&stub, "echo pid $$; exec sleep 1000");
    let pid: i32 = running.line(|line| line.strip_prefix("pid ")?.parse().ok());
    stub.until("POST /api/services/register");
    kill_process(running.pid(), Signal::KILL).expect("it runs");
    wait_until("the program has ended", || !is_alive(pid));
}

/// Whether a process runs. A zombie does not.
#[cfg(target_os = "linux")]
fn is_alive(pid: i32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(") ").next().is_some_and(|fields| !fields.is_empty() && !fields.starts_with('Z'))
}

#[test]
fn program_starts_before_a_node_answers() {
    let reserved = reserve();
    let mut running = Running(wrapper(&reserved.0, TRAPPED).spawn().expect("the program starts"));
    running.line(|line| (line == "trapped").then_some(()));
    let stub = Stub::at(reserved, answer);
    stub.until("POST /api/services/register");
    stub.until("POST /api/services/web-1/heartbeat");
    kill_process(running.pid(), Signal::TERM).expect("it runs");
    assert_eq!(running.0.wait().expect("it ends").code(), Some(9));
    stub.until("DELETE /api/services/web-1?lease_id=3");
}

#[test]
fn program_sets_the_exit_code_without_a_node() {
    let (endpoint, _nobody) = reserve();
    assert_eq!(run(&mut wrapper(&endpoint, "exit 7")).0, Some(7));
}

#[test]
fn keep_alive_waits_for_a_node() {
    let reserved = reserve();
    let start = || {
        let mut command = rollcall(&[&REGISTER[..], &["--endpoint", &reserved.0]].concat());
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the program starts");
        let (mut told, mut stderr) = (String::new(), BufReader::new(child.stderr.take().expect("a pipe")));
        stderr.read_line(&mut told).expect("text");
        assert!(told.contains("no node accepts the registration yet") && told.contains("refused"), "{told}");
        (Running(child), stderr)
    };
    let (mut ended_early, _stderr) = start();
    kill_process(ended_early.pid(), Signal::TERM).expect("it runs");
    assert_eq!(ended_early.0.wait().expect("it ends").code(), Some(0));

    let (mut running, _stderr) = start();
    let stub = Stub::at(reserved, answer);
    stub.until("POST /api/services/web-1/heartbeat");
    kill_process(running.pid(), Signal::TERM).expect("it runs");
    assert_eq!(running.0.wait().expect("it ends").code(), Some(0));
}

/// With this setting, a process gets orphans as process 1 does. Setting it needs no privilege.
#[test]
#[cfg(target_os = "linux")]
fn process_1_reaps_orphans_and_keeps_the_exit_code() {
    use std::os::unix::process::CommandExt;

    let stub = node();
    // A zombie still has its directory in `/proc`.
    let script = "orphan=$(sh -c 'sleep 0.01 >&2 & echo $!')
        for _ in $(seq 1000); do [ -e /proc/$orphan ] || exit 7; sleep 0.01; done";
    let mut command = wrapper(&stub.endpoint, script);
    #[expect(unsafe_code, reason = "the setting is to be made by the new process, between fork and exec")]
    // SAFETY: the closure makes one system call; it neither allocates nor takes a lock.
    unsafe {
        command.pre_exec(|| Ok(rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?));
    }
    assert_eq!(run(&mut command).0, Some(7));
}

#[test]
fn keep_alive_deregisters_at_a_signal() {
    let stub = node();
    let mut running = Running::without_program(&stub);
    stub.until("POST /api/services/web-1/heartbeat");
    kill_process(running.pid(), Signal::INT).expect("it runs");
    assert_eq!(running.0.wait().expect("it ends").code(), Some(0));
    stub.until("DELETE /api/services/web-1?lease_id=3");
}

/// The answer of a node during an election.
fn no_leader() -> (u16, Value) {
    let mut problem = problem(503, "no_leader");
    problem["outcome"] = "not_applied".into();
    (503, problem)
}

#[test]
fn signal_during_the_registration_deregisters() {
    let elected = Arc::new(AtomicBool::new(false));
    let leads = Arc::clone(&elected);
    let stub = Stub::start(move |line: &str| if leads.load(Ordering::Relaxed) { answer(line) } else { no_leader() });
    let mut running = Running::without_program(&stub);
    stub.until("POST /api/services/register");
    kill_process(running.pid(), Signal::TERM).expect("it runs");
    elected.store(true, Ordering::Relaxed);
    assert_eq!(running.0.wait().expect("it ends").code(), Some(0));
    stub.until("DELETE /api/services/web-1?lease_id=3");
}

#[test]
fn second_signal_ends_keep_alive_during_an_outage() {
    let stub = Stub::start(|_| no_leader());
    let mut running = Running::without_program(&stub);
    stub.until("POST /api/services/register");
    for signal in [Signal::TERM, Signal::INT] {
        kill_process(running.pid(), signal).expect("it runs");
    }
    assert_eq!(running.0.wait().expect("it ends").code(), Some(1));
}

#[test]
fn refused_registration_stops_the_program() {
    let stub = Stub::start(|_| (403, problem(403, "unknown_tenant")));
    let arguments = [&RUN[..], &["--endpoint", &stub.endpoint, "--", "sleep", "1000"]].concat();
    let (code, _, err) = run(&mut rollcall(&arguments));
    assert_eq!(code, Some(5), "{err}");
}

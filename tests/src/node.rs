//! One node: its process, directory and addresses.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use rustix::process::Signal;

use crate::api::Api;
use crate::faults::{LogPipe, Namespace};
use crate::ports::Port;
use crate::process::{Process, binary_path, limit_open_files};
use crate::wait::wait_until;

/// How much of a log is shown when a test fails.
const LOG_TAIL_LINES: usize = 60;

#[derive(Debug)]
pub struct Node {
    pub api: Api,
    directory: PathBuf,
    client_address: String,
    peer_address: String,
    /// Reserved for a node on loopback. A network namespace has all ports for itself.
    _ports: Option<(Port, Port)>,
    namespace: Option<Namespace>,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    /// Another program than the one that was built.
    program: Option<PathBuf>,
    pub(crate) open_files: Option<u64>,
    process: Process,
    log_pipe: Option<LogPipe>,
}

impl Node {
    /// A node with a directory `name` in `parent`. It does not run yet.
    pub fn new(parent: &Path, name: &str, arguments: Vec<String>) -> Self {
        let (client, peer) = (Port::reserve(), Port::reserve());
        let addresses = (client.address(), peer.address());
        Self { _ports: Some((client, peer)), ..Self::with_addresses(parent, name, addresses, arguments) }
    }

    /// As [`Self::new`], in a network namespace.
    pub fn in_namespace(parent: &Path, name: &str, namespace: Namespace, mut arguments: Vec<String>) -> Self {
        let addresses = (format!("{}:7900", namespace.address), format!("{}:7901", namespace.address));
        arguments.push("--insecure".to_owned());
        Self { namespace: Some(namespace), ..Self::with_addresses(parent, name, addresses, arguments) }
    }

    /// As [`Self::new`], with these addresses for clients and for nodes. The caller makes sure that nothing else uses
    /// them.
    pub fn with_addresses(parent: &Path, name: &str, addresses: (String, String), arguments: Vec<String>) -> Self {
        let directory = parent.join(name);
        fs::create_dir_all(&directory).expect("a directory for the node");
        let (client_address, peer_address) = addresses;
        Self {
            api: Api::new(&client_address),
            directory,
            client_address,
            peer_address,
            _ports: None,
            namespace: None,
            arguments,
            environment: Vec::new(),
            program: None,
            open_files: None,
            process: Process::default(),
            log_pipe: None,
        }
    }

    #[must_use]
    pub fn with_environment(self, variables: &[(String, String)]) -> Self {
        Self { environment: variables.to_vec(), ..self }
    }

    /// Sends the log through a pipe, as to a collector.
    #[must_use]
    pub fn with_log_pipe(self) -> Self {
        Self { log_pipe: Some(LogPipe::new(&self.log_path())), ..self }
    }

    /// Needs [`Self::with_log_pipe`].
    pub fn set_log_hanging(&self, hangs: bool) {
        self.log_pipe.as_ref().expect("the log goes through a pipe").set_hanging(hangs);
    }

    /// Sets the soft and the hard limit on open files.
    #[must_use]
    pub fn with_open_files(self, files: u64) -> Self {
        Self { open_files: Some(files), ..self }
    }

    /// Uses the certificates that `rollcall tls init` has written to `directory` for the node `name`.
    #[must_use]
    pub fn with_tls(mut self, directory: &Path, name: &str) -> Self {
        let own = directory.join(name);
        let flags = [
            ("--tls-cert", own.join("tls.pem")),
            ("--tls-key", own.join("tls.key")),
            ("--peer-tls-cert", own.join("peer.pem")),
            ("--peer-tls-key", own.join("peer.key")),
            ("--peer-tls-ca", directory.join("peer-ca.pem")),
        ];
        self.arguments
            .extend(flags.into_iter().flat_map(|(flag, path)| [flag.to_owned(), path.display().to_string()]));
        self.api = Api::with_ca(&self.client_address(), &directory.join("client-ca.pem"));
        self
    }

    /// Sends this token with every request of [`Self::api`].
    pub fn set_token(&mut self, token: &str) {
        self.api = self.api.clone().with_token(token);
    }

    /// Sends SIGHUP: the process reads its certificates again.
    pub fn hangup(&self) {
        self.process.signal(Signal::HUP);
    }

    pub fn client_address(&self) -> String {
        self.client_address.clone()
    }

    pub fn peer_address(&self) -> String {
        self.peer_address.clone()
    }

    /// Where a ready node with `--dns-listen 127.0.0.1:0` answers.
    pub fn dns_address(&self) -> String {
        let log = self.log();
        let address =
            log.rsplit_once(r#""dns_listen" address="#).and_then(|(_, rest)| rest.split_whitespace().next());
        address.expect("the log names the DNS port").to_owned()
    }

    /// Adds a flag, or the value of one, to all later starts.
    pub fn add_argument(&mut self, argument: &str) {
        self.arguments.push(argument.to_owned());
    }

    /// Joins the node at this peer address at all later starts, whichever way this one came into its cluster.
    pub fn set_join(&mut self, peer_address: &str) {
        self.arguments.retain(|argument| argument != "--bootstrap");
        if let Some(at) = self.arguments.iter().position(|argument| argument == "--join") {
            self.arguments.drain(at..at + 2);
        }
        self.arguments.extend(["--join", peer_address].map(str::to_owned));
    }

    /// Sets or removes an environment variable for all later starts.
    pub fn set_variable(&mut self, name: &str, value: Option<&str>) {
        self.environment.retain(|(known, _)| known != name);
        self.environment.extend(value.map(|value| (name.to_owned(), value.to_owned())));
    }

    /// Runs this program at all later starts. `None` is the program that was built.
    pub fn set_program(&mut self, program: Option<&Path>) {
        self.program = program.map(Path::to_owned);
    }

    pub fn data_dir(&self) -> PathBuf {
        self.directory.join("data")
    }

    fn log_path(&self) -> PathBuf {
        self.directory.join("log")
    }

    /// The log of all starts.
    pub fn log(&self) -> String {
        fs::read(self.log_path()).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
    }

    /// The last lines of the log.
    pub fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }

    pub fn is_running(&self) -> bool {
        self.process.is_running()
    }

    /// Starts the process, without waiting until the node is ready.
    pub fn start(&mut self) {
        self.start_on(&self.data_dir(), &self.peer_address());
    }

    /// Starts the process with another data directory or peer address.
    pub fn start_on(&mut self, data_dir: &Path, peer_address: &str) {
        let mut command = self.program.as_deref().map_or_else(rollcall, clean_command);
        command
            .args(["serve", "--listen", &self.client_address(), "--peer-listen", peer_address, "--data-dir"])
            .arg(data_dir)
            .args(&self.arguments)
            .envs(self.environment.iter().cloned());
        if let Some(namespace) = &self.namespace {
            namespace.enter(&mut command);
        }
        if let Some(files) = self.open_files {
            limit_open_files(&mut command, files);
        }
        let log = self.log_pipe.as_ref().map_or_else(|| self.log_path(), |pipe| pipe.path().to_owned());
        self.process.start(command, &log);
    }

    /// See [`Process::exit_status`].
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.exit_status()
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// A size from `/proc/PID/status`: `VmRSS` is the resident set, and `VmHWM` its peak.
    pub fn memory_bytes(&self, field: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("a running process");
        let size = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')).expect("the field");
        size.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") << 10
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub fn kill9(&mut self) {
        self.process.kill9();
    }

    /// Sends SIGSTOP, and waits until the process is suspended.
    pub fn stop(&self) {
        self.process.suspend();
    }

    /// Sends SIGCONT: the suspended process continues.
    pub fn cont(&self) {
        self.process.signal(Signal::CONT);
    }

    /// Sends SIGTERM: the node hands over its leadership and ends.
    pub fn term(&self) {
        self.process.signal(Signal::TERM);
    }

    /// Waits until the process ends by itself.
    pub async fn wait_for_exit(&mut self, deadline: Duration) -> ExitStatus {
        self.process.wait_for_exit(deadline).await
    }

    /// Waits until the node is ready.
    pub async fn ready(&self, deadline: Duration) {
        let what = format!("the node at {} is ready", self.client_address);
        wait_until(&what, deadline, || async { self.api.is_ready().await.then_some(()) }).await;
    }
}

/// The program that was built, as [`clean_command`] runs it.
pub fn rollcall() -> Command {
    clean_command(&binary_path("rollcall", "rollcall", "ROLLCALL_BIN"))
}

/// A program without the variables of this process that would configure it.
pub fn clean_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    // The developer's client configuration may name a real cluster.
    command.env("XDG_CONFIG_HOME", "/nonexistent");
    let configures = |name: &str| name.starts_with("ROLLCALL_") || name.starts_with("OTEL_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| configures(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    command
}

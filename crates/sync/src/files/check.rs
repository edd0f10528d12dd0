//! A check of a file, and one run of it.

use std::hash::{Hash, Hasher};
use std::io;
use std::net::SocketAddr;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rollcall_check::attempt::was_frozen;
use rollcall_check::dial::is_exhausted;
use rollcall_check::finding::Obstacle;
use rollcall_check::{INTERVAL_MS_MIN, LocalProbe, LocalProber, TIMEOUT_MS_MIN};
use rollcall_client::api::Status;
use rollcall_registry::Verdict;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

use super::machine::connect_udp;

/// How much of a script's output is kept.
const OUTPUT_BYTES_MAX: usize = 300;

pub(super) struct Check {
    pub(super) id: Option<String>,
    /// File and line.
    pub(super) place: String,
    pub(super) kind: Kind,
    /// Until there is a verdict.
    pub(super) first: Status,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Routine(Routine),
    /// Has the health of the service with this id.
    Alias(String),
    /// Fails for this reason. Without its check, a dead service would get traffic.
    Impossible(&'static str),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Routine {
    pub(super) test: Test,
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
    /// How many results in a row change the verdict.
    pub(super) passes: u32,
    pub(super) failures: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Test {
    Probe(LocalProbe),
    /// Host and port.
    Udp(String),
    Script {
        /// A program and its arguments. Never empty.
        args: Vec<String>,
        container: Option<String>,
    },
}

/// Only what is tested counts. Tests of one target with different options are rare.
impl Hash for Test {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        match self {
            Self::Probe(probe) => {
                let plan = probe.plan();
                (&plan.target.authority, &plan.target.path, &plan.endpoint, &plan.service).hash(hasher);
            }
            Self::Udp(address) => address.hash(hasher),
            Self::Script { args, container } => (args, container).hash(hasher),
        }
    }
}

/// Why a check has its result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Cause {
    pub(super) summary: String,
    /// Continues the summary with a script's output or program, which may hold secrets.
    pub(super) private: String,
}

impl Cause {
    pub(super) fn new(summary: impl Into<String>) -> Self {
        Self { summary: summary.into(), private: String::new() }
    }
}

impl From<LocalProbe> for Routine {
    fn from(probe: LocalProbe) -> Self {
        let plan = probe.plan();
        Self {
            interval: Duration::from_millis(plan.interval_ms.max(INTERVAL_MS_MIN).into()),
            timeout: Duration::from_millis(plan.timeout_ms.max(TIMEOUT_MS_MIN).into()),
            passes: plan.needed.passes,
            failures: plan.needed.failures,
            test: Test::Probe(probe),
        }
    }
}

impl Routine {
    /// Returns the result and its cause. None if this run says nothing about the service.
    pub(super) async fn run(&self, prober: &LocalProber) -> Option<(Verdict, Cause)> {
        let mut started_at = Instant::now();
        let (result, private) = match &self.test {
            Test::Probe(probe) => {
                return prober.run(probe, self.timeout).await.map(|(result, cause)| (result, Cause::new(cause)));
            }
            Test::Udp(address) => match resolve(prober, address, self.timeout).await {
                Ok(address) => {
                    started_at = Instant::now();
                    (send_datagram(address, self.timeout).await, String::new())
                }
                Err(obstacle) if obstacle.is_inconclusive() => return None,
                Err(obstacle) => return Some((Verdict::Error, Cause::new(obstacle.reason()))),
            },
            Test::Script { args, container } => {
                match timeout(self.timeout, run_script(args, container.as_deref())).await {
                    Ok(result) => {
                        (result, format!(", cannot run {}", if container.is_some() { "docker" } else { &args[0] }))
                    }
                    Err(_) => (
                        Err(io::Error::other(format!("the script did not end within {:?}", self.timeout))),
                        String::new(),
                    ),
                }
            }
        };
        match result {
            Ok(result) => Some(result),
            Err(error) if lacks_means(&error) || was_frozen(started_at, self.timeout) => None,
            Err(error) => Some((Verdict::Error, Cause { summary: error.to_string(), private })),
        }
    }
}

/// A machine without room for another process asks to try again.
fn lacks_means(error: &io::Error) -> bool {
    is_exhausted(error) || error.kind() == io::ErrorKind::WouldBlock
}

async fn resolve(prober: &LocalProber, address: &str, limit: Duration) -> Result<SocketAddr, Obstacle> {
    if let Ok(address) = address.parse() {
        return Ok(address);
    }
    let (host, port) = address.rsplit_once(':').ok_or(Obstacle::Unresolved)?;
    let ip = prober.resolve(host, limit).await?.into_iter().min();
    ip.zip(port.parse::<u16>().ok()).map(SocketAddr::from).ok_or(Obstacle::Unresolved)
}

/// As in Consul, silence passes: only a closed port shows a failure.
async fn send_datagram(address: SocketAddr, limit: Duration) -> io::Result<(Verdict, Cause)> {
    let socket = connect_udp(address).await?;
    socket.send(b"rollcall").await?;
    timeout(limit, socket.recv(&mut [0])).await.unwrap_or(Ok(0))?;
    Ok((Verdict::Healthy, Cause::default()))
}

/// Ends a script that still runs, and the programs that it has started.
struct Script(Child);

impl Drop for Script {
    fn drop(&mut self) {
        if let Some(group) = self.0.id().and_then(|pid| Pid::from_raw(pid.cast_signed())) {
            // It may have ended just now.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

async fn run_script(args: &[String], container: Option<&str>) -> io::Result<(Verdict, Cause)> {
    let exec = container.into_iter().flat_map(|id| ["docker", "exec", id]);
    let (status, output) = run_program(&Vec::from_iter(exec.chain(args.iter().map(String::as_str)))).await?;
    let (verdict, summary) = match (status.code(), container) {
        (Some(0), _) => (Verdict::Healthy, String::new()),
        // `docker exec` also exits with 1 if it has not run the script.
        (Some(1), Some(id)) if output.contains("Error response from daemon") || !is_running(id).await? => {
            (Verdict::Error, format!("Docker cannot run the script in the container {id}"))
        }
        (Some(code), _) => (if code == 1 { Verdict::Degraded } else { Verdict::Error }, format!("exit code {code}")),
        (None, _) => (Verdict::Error, status.to_string()),
    };
    Ok((verdict, Cause { summary, private: format!(", output: {output:?}") }))
}

async fn is_running(container: &str) -> io::Result<bool> {
    let (_, output) = run_program(&["docker", "inspect", "--format", "{{.State.Status}}", container]).await?;
    Ok(output.lines().any(|line| line == "running"))
}

/// Also returns the beginning of its output.
async fn run_program(args: &[&str]) -> io::Result<(ExitStatus, String)> {
    let (reader, writer) = io::pipe()?;
    let mut command = Command::new(args[0]);
    command.args(&args[1..]).env_remove("ROLLCALL_TOKEN").process_group(0);
    // `command` keeps the pipe open, so no read returns its end.
    let mut script = Script(command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).spawn()?);
    let (mut reader, mut output, mut buffer) =
        (pipe::Receiver::from_owned_fd(reader.into())?, Vec::new(), vec![0; 8 << 10]);
    let status = loop {
        tokio::select! {
            read = reader.read(&mut buffer) => output.extend(buffer[..read?].iter().take(OUTPUT_BYTES_MAX - output.len())),
            // A program that it has left behind may never close the pipe.
            status = script.0.wait() => break status?,
        }
    };
    let last = rustix::io::read(&reader, &mut buffer[..OUTPUT_BYTES_MAX - output.len()]).unwrap_or(0);
    output.extend(&buffer[..last]);
    Ok((status, String::from_utf8_lossy(&output).trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn p18_script_that_was_frozen_with_the_command_says_nothing() {
        let (test, second) =
            (Test::Script { args: vec!["sleep".into(), "600".into()], container: None }, Duration::from_secs(1));
        let routine = Routine { test, interval: second, timeout: second, passes: 1, failures: 1 };
        let prober = LocalProber::default();
        assert_eq!(routine.run(&prober).await.unwrap().0, Verdict::Error);
        assert_eq!(tokio::join!(routine.run(&prober), tokio::time::advance(3 * second)).0, None);
    }
}

//! Ends the leader, and measures how long the cluster acknowledges no write. `rollcall bench failover` does the same.
//!
//! One client writes all the time. It repeats a failed write at the next endpoint, until one acknowledges it. The
//! longest time between two acknowledgements shows what the failover costs a client.

use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use rollcall_bench::args::{Common, Window, parse_positive_duration};
use rollcall_bench::{Done, Load, Processes, Report, Session, Span};
use rollcall_comparison::etcd::{EtcdClient, EtcdError};
use rollcall_comparison::generator::{Target, lasting_documents, ms};
use rollcall_tests::wait_for;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio::time::Instant;

use crate::target::find;

/// The pause after all endpoints have failed once. Without it, the attempts would keep the nodes busy.
const ROUND_PAUSE: Duration = Duration::from_millis(5);

/// If a write is not acknowledged within this time, the run ends.
const WRITE_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Args {
    /// `--warm-up` is the time of writing before the leader ends, and `--duration` the time after it
    #[command(flatten)]
    window: Window,
    /// Confirm that the leader's process on this machine may be ended
    #[arg(long)]
    kill: bool,
    /// The signal that ends the leader; with TERM it can hand over its leadership
    #[arg(long, value_enum, default_value_t, ignore_case = true)]
    signal: EndSignal,
    /// How long an attempt at one endpoint may take
    #[arg(long, default_value = "200ms", value_parser = parse_positive_duration)]
    attempt_timeout: Duration,
    #[command(flatten)]
    pub(crate) common: Common,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
enum EndSignal {
    #[default]
    Kill,
    Term,
}

impl Args {
    pub(crate) async fn run(&self, target: &Target, processes: &Processes) -> Result<Report, Box<dyn Error>> {
        if !self.kill {
            return Err("failover kills the leader's process; say so by --kill".into());
        }
        let loopback = |endpoint: &String| endpoint.parse::<SocketAddr>().is_ok_and(|at| at.ip().is_loopback());
        if !target.endpoints.iter().all(loopback) {
            return Err(
                "failover kills processes of this machine only: every endpoint must be a loopback address".into()
            );
        }
        let span = Span::Window { warm_up: self.window.warm_up, duration: self.window.duration };
        let load = Load { title: "failover", kinds: &["write"], span, rate_per_s: None };
        let writer = Writer::new(target, self.attempt_timeout);
        let writing = rollcall_bench::run(&load, vec![writer], processes);
        let ((measured, writers), killed) = tokio::join!(writing, self.kill_leader(target, processes));
        let (killed, writer) = (killed?, &writers[0]);

        let end = killed.at + self.window.duration;
        let first = writer.acknowledged.iter().find(|at| **at > killed.at);
        let gap = longest_gap(&writer.acknowledged, end, |end| end > killed.at);
        let before = longest_gap(&writer.acknowledged, end, |end| end <= killed.at);
        let parameters = json!({
            "endpoints": target.endpoints, "version": target.version,
            "warm_up_ms": ms(self.window.warm_up), "duration_ms": ms(self.window.duration),
            "attempt_timeout_ms": ms(self.attempt_timeout),
            "signal": match self.signal { EndSignal::Kill => "KILL", EndSignal::Term => "TERM" },
        });
        let mut report = Report::new("failover", "etcd", parameters, &measured).with_extra(json!({
            "killed_address": killed.address, "killed_pid": killed.pid,
            "longest_gap_ms": gap,
            "first_write_after_kill_ms": first.map(|at| exact_ms(*at - killed.at)),
            "longest_gap_before_kill_ms": before,
            "attempts": writer.attempts,
            "failed_attempts": writer.failed_attempts,
        }));
        if first.is_none() {
            report.add_error(format!("no write was acknowledged within {:?} of the kill", self.window.duration));
        }
        Ok(report)
    }

    /// Ends the leader after the warm-up.
    async fn kill_leader(&self, target: &Target, processes: &Processes) -> Result<Killed, Box<dyn Error>> {
        wait_for(self.window.warm_up).await;
        let now = find(target.endpoints.clone(), target.timeout).await?;
        let address = now.leader.as_deref().ok_or("the cluster has no leader that could be killed")?.to_owned();
        let pid = processes.pid_of(&address).ok_or_else(|| format!("find the process of {address}, to kill it"))?;
        let process = Pid::from_raw(pid).ok_or("a process has a number")?;
        let signal = match self.signal {
            EndSignal::Kill => Signal::KILL,
            EndSignal::Term => Signal::TERM,
        };
        let at = Instant::now();
        kill_process(process, signal)?;
        Ok(Killed { address, pid, at })
    }
}

struct Killed {
    address: String,
    pid: i32,
    at: Instant,
}

/// The longest time between two acknowledgements, if `counts` accepts the later one. The end of the run counts as an
/// acknowledgement.
fn longest_gap(acknowledged: &[Instant], end: Instant, counts: impl Fn(Instant) -> bool) -> Option<f64> {
    let moments: Vec<Instant> = acknowledged.iter().copied().filter(|at| *at < end).chain([end]).collect();
    let gaps = moments.windows(2).filter(|pair| counts(pair[1])).map(|pair| pair[1] - pair[0]);
    gaps.max().map(exact_ms)
}

fn exact_ms(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 1e6).round() / 1e3
}

/// A node, and the connection to it if there is one.
struct Endpoint {
    address: String,
    client: Option<EtcdClient>,
}

struct Writer {
    endpoints: Vec<Endpoint>,
    value: Bytes,
    attempt_timeout: Duration,
    attempts: usize,
    failed_attempts: usize,
    acknowledged: Vec<Instant>,
}

#[derive(Debug, thiserror::Error)]
#[error("no write was acknowledged for {WRITE_TIME_MAX:?}")]
struct WriteTimeout;

impl Writer {
    fn new(target: &Target, attempt_timeout: Duration) -> Self {
        let endpoint = |address: &String| Endpoint { address: address.clone(), client: None };
        Self {
            endpoints: target.endpoints.iter().map(endpoint).collect(),
            value: lasting_documents("failover").render(0),
            attempt_timeout,
            attempts: 0,
            failed_attempts: 0,
            acknowledged: Vec::new(),
        }
    }

    /// Tries the write at the next endpoint.
    async fn attempt(&mut self, number: u64) -> Result<(), EtcdError> {
        let index = self.attempts % self.endpoints.len();
        self.attempts += 1;
        let Endpoint { address, client } = &mut self.endpoints[index];
        // If the write fails, the connection is dropped.
        let mut connected = match client.take() {
            Some(connected) => connected,
            None => EtcdClient::connect(address, self.attempt_timeout).await?,
        };
        connected.put(format!("/failover/{number}").into(), self.value.clone(), 0).await?;
        *client = Some(connected);
        Ok(())
    }

    async fn write_until_acknowledged(&mut self, number: u64) {
        let mut pause = tokio::time::interval(ROUND_PAUSE);
        let mut failed = 0;
        while self.attempt(number).await.is_err() {
            self.failed_attempts += 1;
            failed += 1;
            if failed % self.endpoints.len() == 0 {
                pause.reset();
                pause.tick().await;
            }
        }
        self.acknowledged.push(Instant::now());
    }
}

impl Session for Writer {
    type Error = WriteTimeout;

    async fn operate(&mut self, number: u64) -> Result<Done, WriteTimeout> {
        let write = self.write_until_acknowledged(number);
        tokio::time::timeout(WRITE_TIME_MAX, write).await.map_err(|_| WriteTimeout)?;
        Ok(Done::items(1))
    }
}

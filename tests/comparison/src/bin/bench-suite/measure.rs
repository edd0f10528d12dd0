//! Runs the steps. Most run the load generator, and some start, kill or watch nodes.

use std::error::Error;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rollcall_bench::{Percentiles, Report};
use rollcall_tests::{wait_for, wait_until};
use serde_json::{Map, Value, json};

use crate::callers;
use crate::cluster::BenchCluster;
use crate::plan::{Action, DNS_PORTS, Scale, Step};
use crate::store::Target;
use crate::watch::{LogWatch, MemoryWatch};

/// How much of the load generator's errors is shown.
const ERROR_CHARS_MAX: usize = 400;

/// All nodes apply an entry within a few heartbeats.
const APPLY_DEADLINE: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub(crate) enum MeasureError {
    #[error("start the load generator")]
    Start(#[source] std::io::Error),
    #[error("the load generator ended with {status}: {errors}")]
    Failed { status: String, errors: String },
    #[error("the load generator printed no report")]
    Parse(#[source] serde_json::Error),
    #[error("the report does not name the process that was ended")]
    NoEndedProcess,
}

pub(crate) struct Measured {
    pub(crate) command: String,
    pub(crate) report: Report,
}

/// Runs one step, and returns a report for each of its parts.
pub(crate) async fn perform(
    cluster: &mut BenchCluster,
    step: &Step,
    scale: &Scale,
) -> Result<Vec<Measured>, Box<dyn Error>> {
    match &step.action {
        Action::Load(arguments) => Ok(vec![match &*cluster {
            BenchCluster::Rollcall(_) | BenchCluster::Etcd(_) | BenchCluster::Consul(_) => {
                load(cluster, arguments).await?
            }
            BenchCluster::ZooKeeper(_) => load_when_warm(cluster, arguments, scale.java_warm_up).await?,
        }]),
        Action::Failover(arguments) => {
            let mut all = Vec::new();
            for _ in 0..scale.kills {
                let measured = generate(cluster, arguments).await?;
                let pid = ended_pid(&measured.report).ok_or(MeasureError::NoEndedProcess)?;
                cluster.restart_ended(pid).await;
                all.push(measured);
            }
            Ok(all)
        }
        Action::Deploy => Ok(vec![callers::deploy(cluster, scale).await]),
        Action::Crash => Ok(vec![callers::crash(cluster, scale).await?]),
        Action::Freeze => {
            let mut all = Vec::new();
            for _ in 0..scale.kills {
                all.push(callers::freeze(cluster, scale).await?);
            }
            Ok(all)
        }
        Action::Restart => Ok(vec![restart(cluster).await]),
        Action::Idle(fill) => Ok(vec![idle(cluster, fill, scale.idle_duration).await?]),
        Action::StartEmpty => unreachable!("the suite runs this step without a cluster"),
        Action::Flat(arguments) => Ok(vec![flat(cluster, arguments).await?]),
    }
}

/// Runs the load generator.
async fn generate(cluster: &BenchCluster, arguments: &[String]) -> Result<Measured, MeasureError> {
    let (mut command, name) = cluster.generator();
    let filled_in = |word: &String| if word == DNS_PORTS { cluster.dns_addresses().join(",") } else { word.clone() };
    command.args(arguments.iter().map(filled_in)).stdin(Stdio::null()).kill_on_drop(true);
    let output = command.output().await.map_err(MeasureError::Start)?;
    // The load generator also exits with 1 if operations failed. Then it still prints a report.
    if !output.status.success() && output.stdout.is_empty() {
        let errors: String = String::from_utf8_lossy(&output.stderr).chars().take(ERROR_CHARS_MAX).collect();
        return Err(MeasureError::Failed { status: status_text(output.status), errors: errors.trim().to_owned() });
    }
    let report = serde_json::from_slice(&output.stdout).map_err(MeasureError::Parse)?;
    Ok(Measured { command: format!("{name} {}", arguments.join(" ")), report })
}

fn status_text(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => status.to_string(),
    }
}

/// Runs the load generator, and adds the growth of the nodes' logs to the report.
async fn load(cluster: &BenchCluster, arguments: &[String]) -> Result<Measured, MeasureError> {
    let mut log = LogWatch::new(cluster.log_directories());
    let mut measured = tokio::select! {
        measured = generate(cluster, arguments) => measured?,
        () = log.run() => unreachable!("the watch never ends"),
    };
    log.sample();
    let report = &mut measured.report;
    if report.items > 0
        && let Some(bytes) = log.growth_before_rest(Duration::from_secs_f64(report.seconds))
    {
        report.extra.insert("log_bytes_per_node".to_owned(), bytes.round().into());
        report.extra.insert("log_bytes_per_item".to_owned(), (bytes / report.items as f64).into());
    }
    Ok(measured)
}

/// Repeats the load for the time of `warm_up`, and then measures it. The report also has the rates of the repetitions,
/// which show whether they still rose.
async fn load_when_warm(
    cluster: &BenchCluster,
    arguments: &[String],
    warm_up: Duration,
) -> Result<Measured, MeasureError> {
    let (started, mut rates) = (std::time::Instant::now(), Vec::new());
    while started.elapsed() < warm_up {
        rates.push(generate(cluster, arguments).await?.report.operations_per_s);
    }
    let mut measured = generate(cluster, arguments).await?;
    measured.report.extra.insert("warm_up_operations_per_s".to_owned(), rates.into());
    Ok(measured)
}

/// The process that the load generator has ended.
fn ended_pid(report: &Report) -> Option<u32> {
    report.extra.get("killed_pid")?.as_u64()?.try_into().ok()
}

async fn restart(cluster: &mut BenchCluster) -> Measured {
    let (count, took) = cluster.restart().await;
    let command = "suite: kill -9 of a follower, then its start until it counts every registration".to_owned();
    Measured {
        command,
        report: own_report(
            "restart",
            cluster.target(),
            took,
            json!({ "registrations": count, "answers_ms": ms(took) }),
        ),
    }
}

/// Starts one node that has no data.
pub(crate) async fn start_empty(start: impl Future<Output = BenchCluster>) -> (BenchCluster, Measured) {
    let started = std::time::Instant::now();
    let cluster = start.await;
    let took = started.elapsed();
    let command = "suite: start of one node without data until it is ready".to_owned();
    let report = own_report("start-empty", cluster.target(), took, json!({ "ready_ms": ms(took) }));
    (cluster, Measured { command, report })
}

/// Registers many instances, and then counts the log entries that the idle cluster writes.
async fn idle(cluster: &BenchCluster, fill: &[String], duration: Duration) -> Result<Measured, MeasureError> {
    let filled = generate(cluster, fill).await?;
    let at_rest = || async {
        let before = cluster.applied().await;
        (before.windows(2).all(|pair| pair[0] == pair[1]) && before == cluster.applied().await).then_some(before)
    };
    let before = wait_until("all nodes have applied the same", APPLY_DEADLINE, at_rest).await;
    wait_for(duration).await;
    let after = cluster.applied().await;
    let entries: Vec<u64> = before.iter().zip(&after).map(|(before, after)| after - before).collect();
    let extra = json!({ "entries": entries.iter().max(), "applied_begin": before, "applied_end": after, "filled": filled.report.items });
    let command = format!("{}; then nothing for {} s", filled.command, duration.as_secs_f64());
    Ok(Measured { command, report: own_report("idle", cluster.target(), duration, extra) })
}

/// Runs a long load. Compares the memory of the nodes at its end with that after a fifth of it.
async fn flat(cluster: &BenchCluster, arguments: &[String]) -> Result<Measured, MeasureError> {
    let mut memory = MemoryWatch::new(cluster.processes());
    let mut measured = tokio::select! {
        measured = generate(cluster, arguments) => measured?,
        () = memory.run() => unreachable!("the watch never ends"),
    };
    // The first part of the run is its set-up, without the load.
    let length = Duration::from_secs_f64(measured.report.seconds);
    let whole = memory.samples.last().map_or(length, |(at, _)| *at);
    let early = memory.at(whole.saturating_sub(length) + length.mul_f64(0.2)).unwrap_or_default();
    let late = memory.at(whole).unwrap_or_default();
    let growths = early.iter().zip(late).filter_map(|(early, late)| Some((*late)? as f64 / (*early)? as f64));
    let extra = &mut measured.report.extra;
    extra.insert("rss_bytes_early".to_owned(), json!(early));
    extra.insert("rss_bytes_late".to_owned(), json!(late));
    extra.insert("rss_growth".to_owned(), json!(growths.reduce(f64::max)));
    Ok(measured)
}

pub(crate) fn ms(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 10_000.0).round() / 10.0
}

/// A report about something that the suite has measured without the load generator.
pub(crate) fn own_report(work: &str, target: Target, took: Duration, extra: Value) -> Report {
    let Value::Object(extra) = extra else { unreachable!("extras are given as objects") };
    Report {
        work: work.to_owned(),
        target: target.word().to_owned(),
        parameters: Map::new(),
        operations: 0,
        items: 0,
        errors: 0,
        error_examples: Vec::new(),
        seconds: took.as_secs_f64(),
        operations_per_s: 0.0,
        items_per_s: 0.0,
        latency_us: Percentiles::default(),
        client_cpu_us_per_operation: None,
        server_cpu_us_per_operation: None,
        server_cpu_us_per_item: None,
        nodes: Vec::new(),
        extra,
    }
}

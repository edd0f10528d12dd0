//! The process that works on schemas for a node.
//!
//! A few hundred bytes of schema and payload can cost any amount of time and memory, and the library cannot be
//! interrupted. Only a process can be ended in the middle of such work. It runs the node's own program, reads one
//! [`Job`] a line from the socket at its standard input, and writes one [`Reply`] a line.

use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use rollcall_registry::Compatibility;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::compare::{Incompatibility, find_incompatibilities};
use super::validate::{CompiledSchemas, STACK_BYTES, SchemaError, Violation, unusable, violations};

/// The only argument of a worker. For a test program, it selects the test that calls [`run_schema_worker_if_asked`].
pub(super) const ARGUMENT: &str = "schema_worker";

/// Is set for a worker, so that no user starts one by a mistyped command.
pub(super) const VARIABLE: &str = "ROLLCALL_SCHEMA_WORKER";

/// What one job may use. Time is CPU time, so that a busy machine gives the same answers.
pub(super) const CPU_TIME_MAX: Duration = Duration::from_secs(2);
pub(super) const MEMORY_BYTES_MAX: u64 = 128 << 20;

/// A job can allocate a few megabytes in this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Serialize, Deserialize)]
pub(super) enum Job {
    Validate {
        schema: String,
        #[serde(deserialize_with = "rollcall_api::json::literal")]
        payload: Value,
    },
    Compare {
        old: String,
        new: String,
        mode: Compatibility,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) enum Findings {
    Violations(Vec<Violation>),
    Incompatibilities(Vec<Incompatibility>),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Reply {
    pub(super) result: Result<Findings, SchemaError>,
    /// The worker ends after this reply.
    pub(super) is_last: bool,
}

enum Progress {
    /// The result if the rest of the job takes too much.
    SoFar(Findings),
    Done(Result<Findings, SchemaError>),
}

/// Never returns if a node has started this process to work on schemas. A program that runs a node calls this first.
pub fn run_schema_worker_if_asked() {
    if std::env::var_os(VARIABLE).is_some() && std::env::args_os().nth(1).is_some_and(|first| first == ARGUMENT) {
        std::process::exit(serve().is_err().into());
    }
}

fn serve() -> io::Result<()> {
    // If the machine runs out of memory, Linux should end this process and not the node.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let (jobs, next_job) = mpsc::sync_channel::<String>(0);
    let (report, progress) = mpsc::sync_channel(1);
    thread::Builder::new().name("schemas".to_owned()).stack_size(STACK_BYTES).spawn(move || {
        let (compiled, report) = (CompiledSchemas::default(), |progress| drop(report.send(progress)));
        next_job.iter().for_each(|job| report(Progress::Done(run(&job, &compiled, report))));
    })?;
    let at_start = Usage::now();
    for job in BufReader::new(&socket).lines() {
        jobs.send(job?).map_err(io::Error::other)?;
        let mut reply = supervise(&progress);
        // Compiled patterns take far more than the text by which the cache weighs them.
        reply.is_last |= Usage::now().bytes > at_start.bytes + MEMORY_BYTES_MAX / 2;
        (&socket).write_all((serde_json::to_string(&reply)? + "\n").as_bytes())?;
        if reply.is_last {
            break;
        }
    }
    Ok(())
}

fn run(job: &str, compiled: &CompiledSchemas, report: impl Fn(Progress)) -> Result<Findings, SchemaError> {
    match serde_json::from_str(job).map_err(|error| unusable(error.to_string()))? {
        Job::Validate { schema, payload } => {
            let validator = compiled.get(&schema)?;
            if validator.is_valid(&payload) {
                return Ok(Findings::Violations(Vec::new()));
            }
            // The verdict stops at the first violation. The list explains every branch of every alternative.
            report(Progress::SoFar(Findings::Violations(vec![Violation::unexplained()])));
            Ok(Findings::Violations(violations(&validator, &payload)))
        }
        Job::Compare { old, new, mode } => {
            let value = |text: &str| rollcall_api::json::from_str::<Value>(text).unwrap_or_default();
            Ok(Findings::Incompatibilities(find_incompatibilities(&value(&old), &value(&new), mode)))
        }
    }
}

/// Waits until the job is done, or has used too much.
fn supervise(progress: &Receiver<Progress>) -> Reply {
    let (before, mut result) = (Usage::now(), Err(SchemaError::TooMuchWork));
    loop {
        match progress.recv_timeout(CHECK_INTERVAL) {
            Ok(Progress::SoFar(findings)) => result = Ok(findings),
            Ok(Progress::Done(result)) => return Reply { result, is_last: false },
            // The node's log has the panic.
            Err(RecvTimeoutError::Disconnected) => {
                return Reply { result: Err(unusable("the validator ran into a bug")), is_last: true };
            }
            Err(RecvTimeoutError::Timeout) => {
                let now = Usage::now();
                if now.time > before.time + CPU_TIME_MAX || now.bytes > before.bytes + MEMORY_BYTES_MAX {
                    return Reply { result, is_last: true };
                }
            }
        }
    }
}

/// The CPU time and the resident memory of this process.
struct Usage {
    time: Duration,
    bytes: u64,
}

impl Usage {
    fn now() -> Self {
        let time = clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default();
        #[cfg(target_os = "linux")]
        if let Ok(pages) = procfs::process::Process::myself().and_then(|process| process.statm()) {
            return Self { time, bytes: pages.resident * procfs::page_size() };
        }
        // Without Linux's `/proc`, only the time bounds the memory.
        Self { time, bytes: 0 }
    }
}

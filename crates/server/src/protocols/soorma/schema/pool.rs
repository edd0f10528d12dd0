//! Hands jobs to a few [worker processes](super::worker). A job whose client has left is killed with its worker.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_limiter::Limiter;
use rollcall_registry::{Compatibility, TenantId};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

use super::compare::Incompatibility;
use super::validate::{SchemaError, Violation, check_depth};
use super::worker::{ARGUMENT, Findings, Job, Reply, VARIABLE};

/// Jobs that run at once. The client decides how long one takes, and other requests need the processors too.
/// One tenant gets two, and two busy tenants leave one free.
const WORKERS_MAX: usize = 4;

/// The texts of jobs that wait or run. A short one counts as the minimum, so one tenant can have 256.
const WAITING_BYTES_MAX: usize = 64 << 20;
const JOB_BYTES_MIN: usize = 128 << 10;

/// Outlasts a job that uses all its CPU time. A tenant without a running job is next.
const TURN_TIMEOUT: Duration = Duration::from_secs(4);

/// A worker limits its CPU time itself. This ends one that gets none.
const WORKER_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts its workers when they are first needed.
pub(in crate::protocols::soorma) struct Validators {
    idle: Mutex<Vec<Worker>>,
    running: Limiter<TenantId>,
    waiting: Limiter<TenantId>,
}

impl Default for Validators {
    fn default() -> Self {
        Self { idle: Mutex::default(), running: Limiter::new(WORKERS_MAX), waiting: Limiter::new(WAITING_BYTES_MAX) }
    }
}

impl Validators {
    /// Returns the violations, and none if the payload is valid.
    pub(in crate::protocols::soorma) async fn validate(
        &self,
        tenant: &TenantId,
        schema: &str,
        payload: Value,
    ) -> Result<Vec<Violation>, SchemaError> {
        check_depth(&payload)?;
        match self.run(tenant, Job::Validate { schema: schema.to_owned(), payload }).await? {
            Findings::Violations(violations) => Ok(violations),
            Findings::Incompatibilities(_) => unreachable!("a worker replies to its job"),
        }
    }

    /// Returns every reason why `new` cannot follow `old`.
    pub(in crate::protocols::soorma) async fn compare(
        &self,
        tenant: &TenantId,
        old: &str,
        new: &str,
        mode: Compatibility,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        match self.run(tenant, Job::Compare { old: old.to_owned(), new: new.to_owned(), mode }).await? {
            Findings::Incompatibilities(incompatibilities) => Ok(incompatibilities),
            Findings::Violations(_) => unreachable!("a worker replies to its job"),
        }
    }

    async fn run(&self, tenant: &TenantId, job: Job) -> Result<Findings, SchemaError> {
        let line = serde_json::to_string(&job).expect("a job has no failing serializer") + "\n";
        // A parsed payload takes many times the memory of its text.
        drop(job);
        let _waiting =
            self.waiting.try_acquire(tenant, line.len().max(JOB_BYTES_MIN)).map_err(|_| SchemaError::Busy)?;
        let _running =
            self.running.acquire(tenant, 1, Instant::now() + TURN_TIMEOUT).await.map_err(|_| SchemaError::Busy)?;
        let asking = async {
            let mut worker = self.worker()?;
            let reply = timeout(WORKER_TIMEOUT, worker.ask(&line)).await??;
            if !reply.is_last {
                self.idle.lock().push(worker);
            }
            io::Result::Ok(reply.result)
        };
        asking.await.unwrap_or_else(|error| {
            tracing::warn!(%error, "the process that works on schemas does not answer");
            Err(SchemaError::Busy)
        })
    }

    fn worker(&self) -> io::Result<Worker> {
        let mut idle = self.idle.lock();
        idle.retain_mut(|worker| matches!(worker.process.try_wait(), Ok(None)));
        let worker = idle.pop();
        drop(idle);
        worker.map_or_else(Worker::start, Ok)
    }
}

/// Dropping this kills the process.
struct Worker {
    process: Child,
    socket: BufReader<UnixStream>,
}

impl Worker {
    fn start() -> io::Result<Self> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        // This link still leads to the running program after an upgrade has replaced its file.
        let running = PathBuf::from("/proc/self/exe");
        let mut command = Command::new(if running.exists() { running } else { std::env::current_exe()? });
        command.arg0("rollcall").arg(ARGUMENT).env(VARIABLE, "1");
        let process = command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).kill_on_drop(true).spawn()?;
        Ok(Self { process, socket: BufReader::new(UnixStream::from_std(ours)?) })
    }

    async fn ask(&mut self, job: &str) -> io::Result<Reply> {
        self.socket.write_all(job.as_bytes()).await?;
        let mut reply = String::new();
        self.socket.read_line(&mut reply).await?;
        Ok(serde_json::from_str(&reply)?)
    }
}

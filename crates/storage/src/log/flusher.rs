//! Group commit: one flush makes all writes durable that arrived during the flush before it.
//!
//! A single [`FlushWorker`] runs all flushes, so they never overlap, and callbacks come in order. It moves between
//! two places:
//! - After a fast flush, it runs as a task of the writer's runtime. That saves two thread switches, which take longer
//!   than the flush. The task first yields to other tasks that are ready, such as replication to the followers.
//! - After a slow flush, it runs on a thread of its own, so that it does not block the runtime.
//!
//! That thread also flushes an idle log now and then. Otherwise nobody would notice that its disk hangs.

use std::io;
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use crate::failure::{Health, StoreFailure};
use crate::meter::Histogram;
use crate::types::TypeConfig;

/// Requests that may wait for a flush. When the queue is full, writers wait, as they would for the disk.
const REQUESTS_MAX: usize = 4096;

/// After a slower flush, the worker continues on its thread, because it would block other tasks of the runtime.
pub(super) const FAST_FLUSH_MAX: Duration = Duration::from_millis(1);

/// The next write also records the last flush. If none comes within this time, the flush gets a record of its own. On
/// a node with work, the next write comes much sooner.
const RECORD_AFTER: Duration = Duration::from_millis(100);

/// How long a log may go without a flush.
const IDLE_MAX: Duration = Duration::from_secs(2);

/// A slower flush causes a warning. Every write waits for it, and an election for several.
const SLOW_FLUSH: Duration = Duration::from_millis(100);

/// Minimum time between two warnings. Each one includes the number of slow flushes since the last.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// Makes all earlier writes durable.
pub(crate) trait Flush: Send + 'static {
    fn flush(&mut self) -> io::Result<()>;

    /// Writes something without a meaning and flushes it, to find out whether the disk still works.
    fn probe(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Records in the WAL how far it was flushed. Called only if no further write follows, because that write would
    /// record it.
    fn record_flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A writer that waits until its write is durable.
enum FlushRequest {
    Append(IOFlushed<TypeConfig>),
    Caller(oneshot::Sender<Result<(), StoreFailure>>),
}

/// Accepts requests to flush. When it is dropped, it completes all waiting requests and joins the thread.
pub(super) struct Flusher {
    queue: mpsc::Sender<FlushRequest>,
    idle: IdleWorker,
    to_thread: Option<Arc<std::sync::mpsc::Sender<Box<FlushWorker>>>>,
    thread: Option<JoinHandle<()>>,
    health: Health,
    pub(super) durations: Arc<Histogram>,
}

/// Holds the worker while no request is waiting.
type IdleWorker = Arc<Mutex<Option<Box<FlushWorker>>>>;

struct FlushWorker {
    flush: Box<dyn Flush>,
    queue: mpsc::Receiver<FlushRequest>,
    health: Health,
    durations: Arc<Histogram>,
    warnings: WarningLimiter,
    /// The duration of the last flush.
    took: Option<Duration>,
    /// When the last flush ended.
    flushed_at: Instant,
    /// When the last flush ended, unless it failed or was recorded.
    unrecorded_since: Option<Instant>,
    /// Whether a task waits to record the last flush.
    has_recorder: bool,
}

impl Flusher {
    pub(super) fn spawn(flush: impl Flush, health: Health) -> io::Result<Self> {
        let (queue, requests) = mpsc::channel(REQUESTS_MAX);
        let durations = Arc::new(Histogram::for_durations());
        let worker = FlushWorker {
            flush: Box::new(flush),
            queue: requests,
            health: health.clone(),
            durations: durations.clone(),
            warnings: WarningLimiter::default(),
            took: None,
            flushed_at: Instant::now(),
            unrecorded_since: None,
            has_recorder: false,
        };
        let idle: IdleWorker = Arc::new(Mutex::new(Some(Box::new(worker))));
        let (to_thread, workers) = std::sync::mpsc::channel::<Box<FlushWorker>>();
        let idle_worker = idle.clone();
        let thread = std::thread::Builder::new().name("log-flush".to_owned()).spawn(move || {
            loop {
                match workers.recv_timeout(IDLE_MAX) {
                    Ok(worker) => run_on_thread(worker, &idle_worker),
                    Err(RecvTimeoutError::Timeout) => probe_if_idle(&idle_worker),
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
        })?;
        Ok(Self { queue, idle, to_thread: Some(Arc::new(to_thread)), thread: Some(thread), health, durations })
    }

    /// Calls `callback` when all earlier writes are durable, or when the flush has failed. Callbacks are called in
    /// order.
    pub(super) async fn notify(&self, callback: IOFlushed<TypeConfig>) {
        if let Err(FlushRequest::Append(callback)) = self.enqueue(FlushRequest::Append(callback)).await {
            callback.io_completed(Err(self.worker_lost().into()));
        }
    }

    /// Waits until all earlier writes are durable.
    pub(super) async fn wait_durable(&self) -> io::Result<()> {
        let (done, wait) = oneshot::channel();
        self.enqueue(FlushRequest::Caller(done)).await.map_err(|_| self.worker_lost())?;
        Ok(wait.await.map_err(|_| self.worker_lost())??)
    }

    /// Returns the request if the worker has panicked.
    async fn enqueue(&self, request: FlushRequest) -> Result<(), FlushRequest> {
        self.queue.send(request).await.map_err(|mpsc::error::SendError(request)| request)?;
        // Otherwise the worker is running, and checks the queue again before it becomes idle.
        if let Some(worker) = self.idle.lock().take() {
            self.start(worker);
        }
        Ok(())
    }

    fn start(&self, worker: Box<FlushWorker>) {
        match Handle::try_current() {
            Ok(runtime) if worker.is_fast() => {
                let (idle, to_thread) = (self.idle.clone(), self.to_thread.as_ref().map(Arc::downgrade));
                runtime.spawn(run_as_task(worker, idle, to_thread.unwrap_or_default()));
            }
            // The thread only ends early by a panic. Then the worker and its queue are gone too.
            _ => drop(self.to_thread.as_ref().map(|to_thread| to_thread.send(worker))),
        }
    }

    fn worker_lost(&self) -> StoreFailure {
        self.health.fail("flush the log", io::Error::other("the flush worker has panicked"))
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.to_thread = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the log's flush thread panicked");
        }
        // A task that looks at the idle worker would otherwise keep the database open for a moment longer.
        drop(self.idle.lock().take());
    }
}

impl FlushWorker {
    fn is_fast(&self) -> bool {
        self.took.is_some_and(|took| took <= FAST_FLUSH_MAX)
    }

    /// Flushes once for all waiting requests, and answers them.
    fn flush(&mut self) {
        let group: Vec<FlushRequest> = std::iter::from_fn(|| self.queue.try_recv().ok()).take(REQUESTS_MAX).collect();
        // Every request comes after its write, so one flush covers the whole group.
        let begun = Instant::now();
        let result = self.health.check().and_then(|()| self.health.guard("flush the log", self.flush.flush()));
        let took = begun.elapsed();
        self.took = Some(took);
        self.flushed_at = begun + took;
        self.durations.observe_duration(took);
        if let Some(slow) = self.warnings.count_slow(took, Instant::now()) {
            let ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
            tracing::warn!(
                ms,
                slow,
                "flushing the log is slow: every write waits for it; is the disk busy or failing?"
            );
        }
        for request in group {
            match request {
                FlushRequest::Append(callback) => callback.io_completed(result.clone().map_err(io::Error::from)),
                // The caller may have stopped waiting.
                FlushRequest::Caller(done) => drop(done.send(result.clone())),
            }
        }
        self.unrecorded_since = result.is_ok().then(Instant::now);
    }

    /// Records the last flush, unless that was done.
    fn record(&mut self) {
        if self.unrecorded_since.take().is_some() {
            // `health` records a failure, and the next caller gets it.
            let _ = self.health.guard("write to the log", self.flush.record_flush());
        }
    }

    /// Records the last flush if no other has followed it for [`RECORD_AFTER`]. Returns whether there is nothing left
    /// to record.
    fn record_if_quiet(&mut self) -> bool {
        if self.unrecorded_since.is_some_and(|since| since.elapsed() < RECORD_AFTER) {
            return false;
        }
        self.record();
        self.has_recorder = false;
        true
    }

    /// Puts the worker into its idle slot. Returns it instead if requests have arrived.
    fn go_idle(self: Box<Self>, idle: &IdleWorker) -> Option<Box<Self>> {
        let mut idle_worker = idle.lock();
        if self.queue.is_empty() {
            *idle_worker = Some(self);
            return None;
        }
        Some(self)
    }
}

impl Drop for FlushWorker {
    fn drop(&mut self) {
        self.record();
    }
}

/// Flushes until no request is waiting.
fn run_on_thread(mut worker: Box<FlushWorker>, idle: &IdleWorker) {
    loop {
        worker.flush();
        if worker.queue.is_empty() {
            worker.record();
        }
        match worker.go_idle(idle) {
            Some(more) => worker = more,
            None => return,
        }
    }
}

/// The metrics leave this flush out, because no write has waited for it.
fn probe_if_idle(idle: &IdleWorker) {
    let Some(mut worker) = idle.lock().take_if(|worker| worker.flushed_at.elapsed() >= IDLE_MAX) else { return };
    // `health` records a failure, which ends the node.
    let _ = worker.health.check().and_then(|()| worker.health.guard("flush the log", worker.flush.probe()));
    if let Some(worker) = worker.go_idle(idle) {
        run_on_thread(worker, idle);
    }
}

/// Flushes as a task until no request is waiting. After a slow flush, moves the worker to its thread.
async fn run_as_task(
    mut worker: Box<FlushWorker>,
    idle: IdleWorker,
    to_thread: Weak<std::sync::mpsc::Sender<Box<FlushWorker>>>,
) {
    loop {
        // Let the runtime first replicate the new entries, and run the tasks that the last flush has woken.
        tokio::task::yield_now().await;
        worker.flush();
        if !std::mem::replace(&mut worker.has_recorder, true) {
            tokio::spawn(record_when_quiet(Arc::downgrade(&idle)));
        }
        let Some(more) = worker.go_idle(&idle) else { return };
        worker = match to_thread.upgrade() {
            Some(to_thread) if !more.is_fast() => return drop(to_thread.send(more)),
            _ => more,
        };
    }
}

/// Records the last flush once no other has followed it for [`RECORD_AFTER`].
async fn record_when_quiet(idle: Weak<Mutex<Option<Box<FlushWorker>>>>) {
    loop {
        tokio::time::sleep(RECORD_AFTER).await;
        // A worker without a flusher has recorded its last flush.
        let Some(idle) = idle.upgrade() else { return };
        // A worker that is not idle is about to flush again.
        if idle.lock().as_mut().is_some_and(|worker| worker.record_if_quiet()) {
            return;
        }
    }
}

/// Limits the number of warnings about slow flushes.
#[derive(Debug, Default)]
struct WarningLimiter {
    warned_at: Option<Instant>,
    /// The number of slow flushes since then.
    slow_flushes: u64,
}

impl WarningLimiter {
    /// Counts a flush if it was slow. Returns the count since the last warning if a new warning is due.
    fn count_slow(&mut self, took: Duration, now: Instant) -> Option<u64> {
        if took <= SLOW_FLUSH {
            return None;
        }
        self.slow_flushes += 1;
        if self.warned_at.is_some_and(|warned_at| now.saturating_duration_since(warned_at) < WARN_INTERVAL) {
            return None;
        }
        self.warned_at = Some(now);
        Some(std::mem::take(&mut self.slow_flushes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_limiter_counts_slow_flushes_between_warnings() {
        let start = Instant::now();
        let mut warnings = WarningLimiter::default();
        let mut flush =
            |took_ms, at_s| warnings.count_slow(Duration::from_millis(took_ms), start + Duration::from_secs(at_s));
        assert_eq!(flush(100, 0), None);
        assert_eq!(flush(101, 1), Some(1));
        assert_eq!(flush(500, 2), None);
        assert_eq!(flush(5, 12), None);
        assert_eq!(flush(500, 13), Some(2));
    }
}

//! The queue of commands that wait for the log.
//!
//! Commands wait while the previous batch is in flight. So batches grow with the load, and no timer needs tuning. A
//! leader turns a batch into one log entry. A follower sends it to the leader in one request, and it joins the
//! leader's next entry. No batch is forwarded twice. At a moderate load, renewals also wait for each other
//! ([`gathering`](crate::write::gathering)).
//!
//! A command that was never sent is reported as "not applied". One that was sent and not answered by its deadline is
//! "unknown". Until the deadline, the node proposes it again through the current leader. Repeated renewals do no
//! harm. Other commands carry an origin, by which the state machine recognizes a repetition.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use rollcall_registry::{Command, FeatureLevel, OnceBatch, Outcome, Revision};
use rollcall_storage::LogId;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tracing::Span;

use crate::write::count_notify::CountNotify;
use crate::write::gathering::{GATHERED_MAX, Gathering};

/// The most requests that may wait. Beyond it, the node refuses new ones at once.
const WAITING_MAX: usize = 32_768;

/// The part that is reserved for renewals. An agent whose registration is refused can try again, but without renewals
/// its lease expires.
const RESERVED_FOR_RENEWALS: usize = WAITING_MAX / 4;

/// The most memory for waiting commands, in KiB: 128 MiB.
const WAITING_KIB_MAX: usize = 128 << 10;

/// The most data in one entry, in KiB. That is enough to make a flush worthwhile, and little enough to replicate
/// within a heartbeat interval. No single command from a client comes near it.
const BATCH_KIB_MAX: usize = 1_024;

/// The most commands in one entry. Applying them takes a few milliseconds, during which reads wait.
const BATCH_COMMANDS_MAX: usize = 4_096;

/// After a batch of this many clients, the next batch waits for as many again.
pub(crate) const GROUP_COMMIT_MIN: usize = 8;

/// The longest such wait. A loaded node takes about as long for an entry.
const GROUP_COMMIT_WAIT_MAX: Duration = Duration::from_millis(3);

/// The size and duration of the previous batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PreviousBatch {
    pub clients: usize,
    pub took: Duration,
    pub answered_at: Instant,
}

/// Why a command was not applied, or may not have been.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    #[error("no leader was found in time; nothing was changed")]
    NoLeader,
    #[error("too many writes are waiting; nothing was changed")]
    Overloaded { retry_after_ms: u64 },
    #[error("this node is stopping; nothing was changed")]
    Stopping,
    #[error("this node waits until the cluster has finished an earlier upgrade; nothing was changed")]
    Migrating,
    #[error(
        "this needs feature level {needed}, and the cluster is at {cluster}: run a version that supports it at every \
         node, then finish the upgrade by `rollcall cluster upgrade --finish`; nothing was changed"
    )]
    FeatureLevel { needed: FeatureLevel, cluster: FeatureLevel },
    #[error("the write was sent but not answered in time; it may have been applied")]
    Unknown,
}

impl SubmitError {
    pub fn may_have_been_applied(&self) -> bool {
        matches!(self, Self::Unknown)
    }
}

/// The outcomes of a request, and the position of its log entry.
#[derive(Clone, Debug)]
pub struct Answer {
    pub outcomes: Vec<Outcome>,
    pub revision: Revision,
    pub log_id: LogId,
    pub timings: BatchTimings,
}

/// When a batch passed each stage at this node.
#[derive(Clone, Copy, Debug)]
pub struct BatchTimings {
    /// The node's number for the batch. The leader also logs it if the batch was forwarded.
    pub batch: u64,
    pub dequeued_at: Instant,
    /// When the leader had committed and applied the entry. This node has applied it by the time of the answer.
    pub committed_at: Instant,
}

/// Whether a request waits, is in flight or was withdrawn.
#[derive(Debug)]
pub struct RequestState(AtomicU8);

const WAITING: u8 = 0;
const IN_FLIGHT: u8 = 1;
const WITHDRAWN: u8 = 2;

impl Default for RequestState {
    fn default() -> Self {
        Self(AtomicU8::new(WAITING))
    }
}

impl RequestState {
    /// Withdraws the request if it is not in flight. Returns whether it will certainly not be applied.
    pub fn withdraw(&self) -> bool {
        self.claim(WITHDRAWN)
    }

    fn claim(&self, state: u8) -> bool {
        self.0.compare_exchange(WAITING, state, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

/// Commands that are submitted together: one local request, or a follower's batch.
#[derive(Debug, Default)]
pub struct Request {
    pub commands: Vec<Command>,
    /// Batches of followers, which are applied once under their own origins.
    pub once: Vec<OnceBatch>,
    /// The request came from a follower, or only this leader may propose it. It must not be forwarded.
    pub local_only: bool,
}

/// A request that waits or is in flight.
pub trait PendingRequest {
    fn request(&self) -> &Request;

    fn state(&self) -> &RequestState;

    /// Whether the client no longer waits for the answer.
    fn is_abandoned(&self) -> bool;

    fn answer(self, answer: Result<Answer, SubmitError>);
}

/// How long a request may wait to share an entry.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Haste {
    AtOnce,
    /// Until then, it waits for any other request.
    AloneAt(Instant),
    /// Until then, it waits with others of its kind. Any other request takes them along.
    GathersUntil(Instant),
}

impl Haste {
    fn gathers(self) -> bool {
        matches!(self, Self::GathersUntil(_))
    }
}

/// What both sides of the queue know about gathering.
#[derive(Default)]
struct GatheringSignals {
    is_on: AtomicBool,
    /// Notified for each request that does not gather.
    hurry: Notify,
}

/// A request in the queue, with the channel for its answer.
pub(crate) struct QueuedRequest {
    pub request: Request,
    /// About how many clients wait for the answer.
    pub clients: usize,
    haste: Haste,
    reply: oneshot::Sender<Result<Answer, SubmitError>>,
    state: Arc<RequestState>,
    kib: usize,
    _memory: OwnedSemaphorePermit,
    /// The client's span. None if traces are not collected.
    span: Span,
}

impl QueuedRequest {
    pub(crate) fn span(&self) -> &Span {
        &self.span
    }
}

impl PendingRequest for QueuedRequest {
    fn request(&self) -> &Request {
        &self.request
    }

    fn state(&self) -> &RequestState {
        &self.state
    }

    fn is_abandoned(&self) -> bool {
        self.reply.is_closed()
    }

    fn answer(self, answer: Result<Answer, SubmitError>) {
        // The client may no longer wait.
        let _ = self.reply.send(answer);
    }
}

/// The sending side of the queue.
#[derive(Clone)]
pub(crate) struct Queue {
    sender: mpsc::Sender<QueuedRequest>,
    count_notify: Arc<CountNotify>,
    signals: Arc<GatheringSignals>,
    memory: Arc<Semaphore>,
    traced: bool,
}

/// The receiving side of the queue.
pub(crate) struct QueueReceiver {
    receiver: mpsc::Receiver<QueuedRequest>,
    count_notify: Arc<CountNotify>,
    signals: Arc<GatheringSignals>,
    gathering: Gathering,
    /// Whether the previous batch has gathered renewals. Then its size is no sign of load.
    has_gathered: bool,
    /// A request that did not fit into the previous batch.
    deferred: Option<QueuedRequest>,
}

/// `traced`: keep the span of each request for the batch's span.
pub(crate) fn channel(traced: bool) -> (Queue, QueueReceiver) {
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    let (count_notify, memory) = (Arc::new(CountNotify::new()), Arc::new(Semaphore::new(WAITING_KIB_MAX)));
    let (signals, gathering) = (Arc::<GatheringSignals>::default(), Gathering::new(Instant::now()));
    (
        Queue { sender, count_notify: count_notify.clone(), signals: signals.clone(), memory, traced },
        QueueReceiver { receiver, count_notify, signals, gathering, has_gathered: false, deferred: None },
    )
}

impl Queue {
    /// The number of waiting requests, and the memory of all requests that wait or are in flight, in bytes.
    pub(crate) fn waiting(&self) -> (usize, usize) {
        let kib = WAITING_KIB_MAX.saturating_sub(self.memory.available_permits());
        (WAITING_MAX.saturating_sub(self.sender.capacity()), kib << 10)
    }

    /// Whether renewals with time left should wait for each other.
    pub(crate) fn is_gathering(&self) -> bool {
        self.signals.is_on.load(Ordering::Relaxed)
    }

    /// Submits commands and waits for the answer until `deadline`.
    pub(crate) async fn submit(&self, request: Request, deadline: Instant) -> Result<Answer, SubmitError> {
        self.submit_with(request, Haste::AtOnce, deadline).await
    }

    /// As [`Self::submit`], for a request that is in no hurry. It takes its place in the queue at once, but gets an
    /// entry of its own only when `haste` says. The next request would have to wait for that entry.
    pub(crate) async fn submit_with(
        &self,
        request: Request,
        haste: Haste,
        deadline: Instant,
    ) -> Result<Answer, SubmitError> {
        const OVERLOADED: SubmitError = SubmitError::Overloaded { retry_after_ms: 1_000 };
        if self.sender.capacity() <= RESERVED_FOR_RENEWALS && !request.has_priority() {
            return Err(OVERLOADED);
        }
        let kib = request.all_commands().map(approximate_kib).sum::<usize>();
        let permits = u32::try_from(kib).map_err(|_| OVERLOADED)?;
        if !request.has_priority() && self.memory.available_permits() < kib + WAITING_KIB_MAX / 4 {
            return Err(OVERLOADED);
        }
        let memory = self.memory.clone().try_acquire_many_owned(permits).map_err(|_| OVERLOADED)?;
        let (reply, answer) = oneshot::channel();
        let state = Arc::new(RequestState::default());
        let span = if self.traced { Span::current() } else { Span::none() };
        let clients = request.clients();
        let pending =
            QueuedRequest { request, clients, haste, reply, state: state.clone(), kib, _memory: memory, span };
        self.sender.try_send(pending).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => OVERLOADED,
            mpsc::error::TrySendError::Closed(_) => SubmitError::Stopping,
        })?;
        self.count_notify.add(clients);
        if !haste.gathers() {
            self.signals.hurry.notify_one();
        }
        match tokio::time::timeout_at(deadline, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) if state.withdraw() => Err(SubmitError::Stopping),
            Err(_) if state.withdraw() => Err(SubmitError::NoLeader),
            Ok(Err(_)) | Err(_) => Err(SubmitError::Unknown),
        }
    }
}

impl QueueReceiver {
    /// Returns the waiting requests, up to the size of one entry. None once the queue is closed.
    ///
    /// After a batch of [`GROUP_COMMIT_MIN`] clients or more, this waits for as many again, but no longer than that
    /// batch took. Clients that were just answered usually send again by then, and a larger entry costs no more.
    /// After a smaller batch, it waits only if the first request [asks for that](Haste).
    pub(crate) async fn next_batch(&mut self, previous: PreviousBatch) -> Option<Vec<QueuedRequest>> {
        let first = match self.deferred.take() {
            Some(deferred) => deferred,
            None => self.receiver.recv().await.inspect(|next| self.count_notify.remove(next.clients))?,
        };
        let (mut kib, mut commands, mut clients) = (first.kib, first.request.all_commands().count(), first.clients);
        let mut gathers = first.haste.gathers();
        let had_gathered = std::mem::replace(&mut self.has_gathered, gathers);
        let (mut awaited, until) = match first.haste {
            Haste::GathersUntil(until) => (GATHERED_MAX, until),
            _ if previous.clients >= GROUP_COMMIT_MIN && !had_gathered => {
                (previous.clients, previous.answered_at + previous.took.min(GROUP_COMMIT_WAIT_MAX))
            }
            // Even a timer that is due already can take a moment.
            Haste::AloneAt(alone_at) if Instant::now() < alone_at => (clients + 1, alone_at),
            _ => (0, previous.answered_at),
        };
        let (mut batch, mut timeout) = (vec![first], pin!(tokio::time::sleep_until(until)));
        while kib < BATCH_KIB_MAX && commands < BATCH_COMMANDS_MAX {
            let next = match self.receiver.try_recv() {
                Ok(next) => next,
                Err(_) if clients >= awaited => break,
                Err(_) => {
                    tokio::select! {
                        biased;
                        () = self.count_notify.wait_for(awaited - clients) => {}
                        () = self.signals.hurry.notified(), if gathers => {}
                        () = timeout.as_mut() => awaited = 0,
                    }
                    self.count_notify.disable();
                    continue;
                }
            };
            self.count_notify.remove(next.clients);
            if gathers && !next.haste.gathers() {
                (gathers, awaited) = (false, 0);
            }
            kib += next.kib;
            commands += next.request.all_commands().count();
            clients += next.clients;
            if kib > BATCH_KIB_MAX {
                self.deferred = Some(next);
                break;
            }
            batch.push(next);
        }
        let renewals = batch.iter().filter(|queued| !queued.request.local_only && queued.request.has_priority());
        self.gathering.note(renewals.count(), Instant::now());
        self.signals.is_on.store(self.gathering.is_on(), Ordering::Relaxed);
        Some(batch)
    }

    /// Refuses all waiting requests, and new ones.
    pub(crate) fn close(&mut self) {
        self.receiver.close();
        let waiting = self.deferred.take().into_iter().chain(std::iter::from_fn(|| self.receiver.try_recv().ok()));
        waiting.for_each(|pending| pending.answer(Err(SubmitError::Stopping)));
    }
}

/// Marks the requests as in flight. Removes those that their clients have given up.
pub(crate) fn mark_in_flight(batch: &mut Vec<impl PendingRequest>) {
    batch.retain(|pending| {
        // A client that hung up may not have withdrawn its request.
        let state = pending.state();
        !pending.is_abandoned() && (state.claim(IN_FLIGHT) || state.0.load(Ordering::Acquire) == IN_FLIGHT)
    });
}

/// Marks requests that were certainly not sent as waiting, so that clients can withdraw them again.
pub(crate) fn mark_waiting(batch: &[impl PendingRequest]) {
    batch.iter().for_each(|pending| pending.state().0.store(WAITING, Ordering::Release));
}

/// How many commands of clients this one stands for.
pub(crate) fn count_merged(command: &Command) -> usize {
    match command {
        Command::Renew { leases, .. } => leases.as_slice().len(),
        _ => 1,
    }
}

fn approximate_kib(command: &Command) -> usize {
    1 + command.bytes() / 1_024
}

/// Divides commands into parts that each fit into one entry. Each command counts as 1 KiB at least, so no part has
/// more than [`BATCH_COMMANDS_MAX`].
pub(crate) fn split_commands(commands: Vec<Command>) -> Vec<Vec<Command>> {
    let (mut parts, mut kib): (Vec<Vec<Command>>, _) = (Vec::new(), 0);
    for command in commands {
        let own_kib = approximate_kib(&command);
        kib += own_kib;
        match parts.last_mut() {
            Some(part) if kib <= BATCH_KIB_MAX => part.push(command),
            _ => {
                kib = own_kib;
                parts.push(vec![command]);
            }
        }
    }
    parts
}

impl Request {
    /// Whether the request is no larger than a batch may be. Peers' requests need this check: an entry that is too
    /// large could not be read again.
    pub(crate) fn fits_entry(&self) -> bool {
        let kib: usize = self.all_commands().map(approximate_kib).sum();
        kib <= BATCH_KIB_MAX && self.all_commands().count() <= BATCH_COMMANDS_MAX && self.once.len() <= 1
    }

    /// Whether the request keeps leases correct. This includes all batches of followers, because most of their
    /// commands are renewals.
    fn has_priority(&self) -> bool {
        self.local_only || self.all_commands().all(Command::is_heartbeat)
    }

    /// Whether the request expires leases.
    pub(crate) fn has_expiry(&self) -> bool {
        self.commands.iter().any(|command| matches!(command, Command::Expire { .. }))
    }

    /// About how many clients wait for the answer. A follower's batch stands for all of its clients.
    fn clients(&self) -> usize {
        if self.local_only { self.all_commands().map(count_merged).sum() } else { 1 }
    }

    fn all_commands(&self) -> impl Iterator<Item = &Command> {
        self.commands.iter().chain(self.once.iter().flat_map(|once| &once.commands))
    }
}

#[cfg(test)]
mod gathering_tests;
#[cfg(test)]
mod tests;

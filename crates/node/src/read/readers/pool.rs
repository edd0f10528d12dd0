//! The readers' threads, and the work that waits for them.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tracing::Span;

use super::fair::{FairQueues, Queue};
use super::step::{Place, Work, thread_time};
use super::{Share, Urgency};
use crate::background::metrics::ReaderMetrics;
use crate::error::Error;

/// Three quarters of the reads that a node admits at once. The rest is for other tenants.
const SHARE_WAITING_MAX: usize = 3_072;

/// Even an idle thread needs a moment to wake up.
pub(super) const PATIENCE_MIN: Duration = Duration::from_millis(500);

/// The CPU time of one read. The longest list takes a fraction of it, and most clients wait no longer.
const READ_TIME_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Pool {
    threads_max: usize,
    pub(super) read_time_max: Duration,
    state: Mutex<State>,
    metrics: ReaderMetrics,
}

#[derive(Default)]
struct State {
    shares: FairQueues<Share, FairQueues<(usize, Length), Line>>,
    threads: usize,
    last_number: u64,
}

impl State {
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

/// Work of one kind and share, by the number of its ticket. It runs in turn, and a begun request goes first. If all of it
/// advanced together, it would all hold memory, and none might end before its client leaves.
type Line = BTreeMap<(Progress, u64), Job>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    Begun,
    Waiting,
}

/// Each kind has a line for work that has outlasted a step, and one for the rest. So a short read does not wait for the
/// long ones of its route, and reads of the same list get far enough to share one encoding.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Length {
    Unknown,
    Long,
}

impl Queue for Line {
    fn waiting(&self) -> usize {
        self.len()
    }
}

#[derive(Clone)]
pub(super) struct Visit {
    pub(super) share: Share,
    pub(super) kind: usize,
    pub(super) length: Length,
    pub(super) urgency: Urgency,
}

/// What a read keeps from one visit to the next. So one that asks the leader in between does not queue twice.
#[derive(Clone, Copy, Default)]
pub(super) struct Ticket {
    /// Whether it has waited for something else. A long poll is not refused merely because thousands wake with it.
    pub(super) has_waited: bool,
    number: Option<u64>,
    used: Duration,
}

struct Job {
    visit: Visit,
    used: Duration,
    span: Span,
    work: Box<dyn AnyWork>,
}

/// Work with any result.
trait AnyWork: Send {
    /// Returns whether it can go on at once.
    fn step(&mut self) -> bool;

    fn give_back(self: Box<Self>, used: Duration);
}

type Polled<T> = std::thread::Result<Poll<T>>;

struct LentWork<T> {
    work: Work<T>,
    polled: Polled<T>,
    owner: oneshot::Sender<(Work<T>, Polled<T>, Duration)>,
}

impl<T: Send> AnyWork for LentWork<T> {
    fn step(&mut self) -> bool {
        if self.owner.is_closed() {
            return false;
        }
        self.polled = catch_unwind(AssertUnwindSafe(|| self.work.step(Place::Readers)));
        matches!(self.polled, Ok(Poll::Pending)) && self.work.is_woken()
    }

    fn give_back(self: Box<Self>, used: Duration) {
        // If the client has left, this drops the work.
        drop(self.owner.send((self.work, self.polled, used)));
    }
}

/// Takes work out of its line when its client leaves.
struct InLine<'a> {
    pool: &'a Pool,
    visit: Visit,
    number: u64,
    has_ended: bool,
}

impl InLine<'_> {
    /// None if the work has begun.
    fn leave(&self) -> Option<Job> {
        let shares = &mut self.pool.state.lock().shares;
        let lines = shares.get(&self.visit.share)?;
        let remove = |length| lines.get(&(self.visit.kind, length))?.remove(&(Progress::Waiting, self.number));
        [Length::Unknown, Length::Long].into_iter().find_map(remove)
    }
}

impl Drop for InLine<'_> {
    fn drop(&mut self) {
        self.pool.metrics.waiting.dec();
        if !self.has_ended {
            self.pool.metrics.abandoned.inc();
            drop(self.leave());
        }
    }
}

impl Pool {
    pub(crate) fn new(cores: usize, metrics: ReaderMetrics) -> Self {
        let threads_max = (cores / 2).max(1);
        metrics.threads.set(i64::try_from(threads_max).unwrap_or(i64::MAX));
        Self { threads_max, read_time_max: READ_TIME_MAX, state: Mutex::default(), metrics }
    }

    /// Runs work until it ends, or until it waits for something else than a turn.
    pub(super) async fn visit<T: Send + 'static>(
        self: &Arc<Self>,
        visit: Visit,
        ticket: &mut Ticket,
        work: Work<T>,
    ) -> Result<(Work<T>, Poll<T>), Error> {
        let (owner, mut returning) = oneshot::channel();
        let urgency = visit.urgency;
        let mut in_line = self.enter(visit, ticket, Box::new(LentWork { work, polled: Ok(Poll::Pending), owner }))?;
        let returned = match urgency {
            Urgency::Stream | Urgency::Urgent => returning.await,
            Urgency::Read { patience } => loop {
                if let Ok(returned) = tokio::time::timeout(patience.max(PATIENCE_MIN), &mut returning).await {
                    break returned;
                }
                if in_line.leave().is_some() {
                    in_line.has_ended = true;
                    return Err(self.refuse("reads that wait for CPU time"));
                }
            },
        };
        in_line.has_ended = true;
        let (work, polled, used) = returned.expect("a thread gives back all work that it takes");
        ticket.used = used;
        match polled.unwrap_or_else(|panic| resume_unwind(panic)) {
            Poll::Pending if self.costs_too_much(urgency, used) => {
                Err(self.refuse("instances to go through for this read: use a narrower filter"))
            }
            polled => Ok((work, polled)),
        }
    }

    fn enter(
        self: &Arc<Self>,
        visit: Visit,
        ticket: &mut Ticket,
        work: Box<dyn AnyWork>,
    ) -> Result<InLine<'_>, Error> {
        let is_read = matches!(visit.urgency, Urgency::Read { .. });
        let mut state = self.state.lock();
        if is_read && !ticket.has_waited && state.shares.of(&visit.share).waiting() >= SHARE_WAITING_MAX {
            return Err(self.refuse("reads that wait for CPU time"));
        }
        let next = state.next_number();
        // A stream that kept its number would go before all later ones for as long as it lives.
        let number = if is_read { *ticket.number.get_or_insert(next) } else { next };
        let job = Job { visit: visit.clone(), used: ticket.used, span: Span::current(), work };
        state.shares.of(&visit.share).of(&(visit.kind, visit.length)).insert((Progress::Waiting, number), job);
        let needs_thread = state.threads < self.threads_max;
        state.threads += usize::from(needs_thread);
        drop(state);
        if needs_thread {
            let pool = self.clone();
            // Not at a lower priority: a reader that gets no CPU could hold the lock that apply waits for.
            tokio::task::spawn_blocking(move || pool.work_until_idle());
        }
        self.metrics.waiting.inc();
        Ok(InLine { pool: self, visit, number, has_ended: false })
    }

    fn work_until_idle(&self) {
        while let Some((number, mut job)) = self.next_job() {
            let before = thread_time();
            let can_go_on = job.span.in_scope(|| job.work.step());
            let time = thread_time().saturating_sub(before);
            job.used += time;
            self.metrics.cpu_seconds.inc_by(time.as_secs_f64());
            let mut state = self.state.lock();
            let place = match job.visit.urgency {
                // A stream may never end, so it goes to the back.
                Urgency::Stream => (Progress::Waiting, state.next_number()),
                _ if job.visit.length == Length::Unknown => (Progress::Waiting, number),
                Urgency::Read { .. } | Urgency::Urgent => (Progress::Begun, number),
            };
            let lines = state.shares.charge(&job.visit.share, time);
            lines.charge(&(job.visit.kind, job.visit.length), time);
            if can_go_on && !self.costs_too_much(job.visit.urgency, job.used) {
                job.visit.length = Length::Long;
                lines.of(&(job.visit.kind, Length::Long)).insert(place, job);
            } else {
                drop(state);
                job.work.give_back(job.used);
            }
        }
    }

    /// None if the calling thread must end.
    fn next_job(&self) -> Option<(u64, Job)> {
        let mut state = self.state.lock();
        let next = state.shares.next().and_then(FairQueues::next).and_then(Line::pop_first);
        state.threads -= usize::from(next.is_none());
        if state.threads == 0 {
            state.shares = FairQueues::default();
        }
        next.map(|((_, number), job)| (number, job))
    }

    fn costs_too_much(&self, urgency: Urgency, used: Duration) -> bool {
        matches!(urgency, Urgency::Read { .. }) && used > self.read_time_max
    }

    pub(super) fn refuse(&self, what: &'static str) -> Error {
        self.metrics.refused.inc();
        Error::Overloaded(what)
    }
}

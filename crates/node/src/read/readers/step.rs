//! Polls work one step at a time, on any thread, and lets long work end its step.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use rustix::time::{ClockId, clock_gettime};

/// Several times the cost of a lookup of a hundred instances, and of the way to another thread and back.
pub(super) const CHEAP_STEP: Duration = Duration::from_micros(300);

/// A turn on the readers' threads. A hundred busy tenants each get one within a fifth of a second.
const TURN: Duration = Duration::from_millis(2);

/// The threads on which a step runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Clients,
    Readers,
}

#[derive(Clone, Copy)]
struct Step {
    place: Place,
    ends_at: Instant,
    has_paused: bool,
    behind_since: Option<Instant>,
}

thread_local! {
    static STEP: Cell<Option<Step>> = const { Cell::new(None) };
}

/// Restores the step around this one, also after a panic.
struct OuterStep(Option<Step>);

impl Drop for OuterStep {
    fn drop(&mut self) {
        STEP.set(self.0);
    }
}

/// Lets others have a turn, if this work has had its own. It costs one look at the clock otherwise, so a loop over
/// instances calls it for each.
pub async fn pause() {
    end_step_if(|step| Instant::now() >= step.ends_at).await;
}

/// Like [`pause`], for work that is known to be long although each of its steps is cheap.
pub(crate) async fn step_aside() {
    end_step_if(|step| step.place == Place::Clients || Instant::now() >= step.ends_at).await;
}

async fn end_step_if(is_due: fn(&Step) -> bool) {
    let Some(step) = STEP.get().filter(is_due) else { return };
    STEP.set(Some(Step { has_paused: true, ..step }));
    let mut is_over = false;
    poll_fn(|context| {
        if std::mem::replace(&mut is_over, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Waits for what another reader holds or makes. That counts as a wait for a turn: a read is refused if it takes too
/// long, and other work goes on waiting.
pub(crate) async fn behind_others<T>(wait: impl Future<Output = T>) -> T {
    let (mut wait, mut behind) = (pin!(wait), None);
    poll_fn(|context| {
        let polled = wait.as_mut().poll(context);
        if polled.is_pending() {
            set_behind_since(Some(behind.get_or_insert_with(|| Behind(Instant::now())).0));
        }
        polled
    })
    .await
}

/// Work may give up a wait, and begin a long poll in the same step.
struct Behind(Instant);

impl Drop for Behind {
    fn drop(&mut self) {
        set_behind_since(None);
    }
}

fn set_behind_since(behind_since: Option<Instant>) {
    STEP.set(STEP.get().map(|step| Step { behind_since, ..step }));
}

/// Scans call this. So the first test of a protocol fails if it scans from a task of its own.
pub(crate) fn assert_measured() {
    debug_assert!(cfg!(test) || STEP.get().is_some(), "a scan must run within `Node::run`");
}

/// The CPU time of this thread. Real time would also count what other programs do on a busy machine.
pub(super) fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// Remembers that work can go on. Its task is also woken for other reasons, which must not cost a turn.
#[derive(Default)]
struct Signal {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}

pub(super) struct Work<T> {
    future: BoxFuture<'static, T>,
    signal: Arc<Signal>,
    /// The last step ended because it was long.
    pub(super) has_paused: bool,
    /// Set if the last step ended in [`behind_others`].
    pub(super) behind_since: Option<Instant>,
}

impl<T> Work<T> {
    pub(super) fn new(future: BoxFuture<'static, T>) -> Self {
        Self { future, signal: Arc::default(), has_paused: false, behind_since: None }
    }

    pub(super) fn step(&mut self, place: Place) -> Poll<T> {
        let ends_at = Instant::now() + if place == Place::Clients { CHEAP_STEP } else { TURN };
        let _outer = OuterStep(STEP.replace(Some(Step { place, ends_at, has_paused: false, behind_since: None })));
        self.signal.is_woken.store(false, Ordering::SeqCst);
        let polled = self.future.as_mut().poll(&mut Context::from_waker(&Waker::from(self.signal.clone())));
        self.has_paused = STEP.get().is_some_and(|step| step.has_paused);
        self.behind_since = STEP.get().and_then(|step| step.behind_since);
        polled
    }

    pub(super) fn is_woken(&self) -> bool {
        self.signal.is_woken.load(Ordering::SeqCst)
    }

    /// Waits until the work can go on. Other tasks run first, even if it can go on at once.
    pub(super) async fn woken(&mut self) {
        let (signal, mut has_waited) = (&self.signal, false);
        poll_fn(|context| {
            signal.task.register(context.waker());
            match (signal.is_woken.load(Ordering::SeqCst), std::mem::replace(&mut has_waited, true)) {
                (true, true) => return Poll::Ready(()),
                (true, false) => context.waker().wake_by_ref(),
                (false, _) => {}
            }
            Poll::Pending
        })
        .await;
    }
}

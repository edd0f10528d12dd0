//! Waits for a slow node without waiting for one that is gone.
//!
//! Both look the same at first. So an attempt that has no connection after a while goes on, and the next one begins
//! beside it (as in RFC 8305). Only the first that connects sends its request. If the request may be repeated and its
//! answer is overdue, the next one is sent too, and the first answer counts. A lookup goes on sooner: see `hedging`.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use reqwest::{ClientBuilder, RequestBuilder, Response};
use tokio::time::{Instant, sleep_until, timeout_at};
use tower::BoxError;
use tower::util::MapFutureLayer;

use crate::endpoint::Endpoint;
use crate::hedging::WAIT_MIN;

/// How long an endpoint may connect before the next one is tried too.
pub(crate) const ENDPOINT_HEAD_START: Duration = Duration::from_secs(1);

/// The same for the addresses of one name, and for learned endpoints.
pub(crate) const ADDRESS_HEAD_START: Duration = Duration::from_millis(250);

/// How often a lookup asks again whether it may go on. Other lookups change the answer meanwhile.
const HEDGE_CHECK: Duration = Duration::from_millis(100);

// The HTTP library has no other way between a request and its connector.
tokio::task_local! {
    /// Whether the future that is being polled waits for a connection. It then sends nothing until its next poll.
    static IS_CONNECTING: Cell<bool>;
    /// When the request stops waiting for its connection.
    static DEADLINE: Instant;
}

pub(crate) fn configure(http: ClientBuilder) -> ClientBuilder {
    http.connector_layer(MapFutureLayer::new(connect))
}

async fn connect<C>(connection: impl Future<Output = Result<C, BoxError>>) -> Result<C, BoxError> {
    let Ok(deadline) = DEADLINE.try_with(|deadline| *deadline) else { return connection.await };
    as_connecting(timeout_at(deadline, connection)).await.map_err(io::Error::from)?
}

/// Sends a request once. Fails as unsent if it has no connection at the deadline.
pub(crate) async fn send(request: RequestBuilder, deadline: Instant) -> reqwest::Result<Response> {
    DEADLINE.scope(deadline, async { request.send().await }).await
}

/// Counts the wait for this future as a wait for a connection.
pub(crate) async fn as_connecting<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Pending => connecting(),
        ready => ready,
    })
    .await
}

/// Gives an exchange this long from when it has a connection, but only until the deadline. None after that.
pub(crate) async fn limit<T>(timeout: Duration, deadline: Instant, exchange: impl Future<Output = T>) -> Option<T> {
    let mut exchange = pin!(exchange);
    let connected = poll_fn(|context| match step(exchange.as_mut(), context) {
        Step::Connecting => connecting(),
        Step::Sent => Poll::Ready(None),
        Step::Done(result) => Poll::Ready(Some(result)),
    });
    match connected.await {
        None => timeout_at(deadline.min(Instant::now() + timeout), exchange).await.ok(),
        done => done,
    }
}

enum Step<T> {
    Connecting,
    /// The request may be on its way.
    Sent,
    Done(T),
}

fn step<F: Future + ?Sized>(future: Pin<&mut F>, context: &mut Context<'_>) -> Step<F::Output> {
    IS_CONNECTING.sync_scope(Cell::new(false), || match future.poll(context) {
        Poll::Ready(result) => Step::Done(result),
        Poll::Pending if IS_CONNECTING.with(Cell::get) => Step::Connecting,
        Poll::Pending => Step::Sent,
    })
}

fn connecting<T>() -> Poll<T> {
    // The HTTP library may finish a spare connection in a task of its own, where no request waits.
    let _ = IS_CONNECTING.try_with(|is_connecting| is_connecting.set(true));
    Poll::Pending
}

/// How long a [`Race`] waits for an attempt before it wants another one.
pub(crate) trait Pace {
    /// While the last attempt connects.
    fn head_start(&self) -> Duration;
    /// Once an attempt has sent the request. None if it must end first.
    fn patience(&self) -> Option<Duration>;
    /// Whether an endpoint is left.
    fn has_next(&self) -> bool;
    /// Whether the request may go on before these times are over.
    fn is_hedged(&self) -> bool;
    /// Whether it does so now, after it has waited for this endpoint since that time. With `has_spare`, an attempt that
    /// has begun could take it.
    fn take_extra(&self, endpoint: &Endpoint, since: Instant, has_spare: bool) -> bool;
}

/// Attempts at one request. Several may connect at a time. While one has sent the request and is not overdue, those
/// that have not sent it stand still.
pub(crate) struct Race<'a, T> {
    /// Those that have sent the request come first.
    attempts: Vec<(Endpoint, BoxFuture<'a, T>)>,
    /// How many have sent it.
    sent: usize,
    next: Next,
    /// The last attempt that began or sent the request, and when it did.
    latest: Option<(Endpoint, Instant)>,
    /// The end of the share of the first slow endpoint that a lookup has passed.
    share_ends_at: Option<Instant>,
    has_hedged: bool,
}

/// When the next attempt is due.
#[derive(Clone, Copy)]
enum Next {
    Now,
    At(Instant),
    /// When the head start is over that began at this time.
    AfterHeadStart(Instant),
    /// When the last attempt that has sent the request ends, or is overdue at this time.
    AfterAnswer(Option<Instant>),
}

impl<'a, T> Race<'a, T> {
    pub(crate) fn new() -> Self {
        Self { attempts: Vec::new(), sent: 0, next: Next::Now, latest: None, share_ends_at: None, has_hedged: false }
    }

    /// Begins an attempt, unless an earlier one at this endpoint has not ended.
    pub(crate) fn begin(&mut self, endpoint: Endpoint, attempt: impl Future<Output = T> + Send + 'a) {
        if !self.waits_for(&endpoint) {
            self.latest = Some((endpoint.clone(), Instant::now()));
            self.attempts.push((endpoint, Box::pin(attempt)));
            self.next = Next::AfterHeadStart(Instant::now());
        }
    }

    /// Whether an attempt at this endpoint has not ended.
    pub(crate) fn waits_for(&self, endpoint: &Endpoint) -> bool {
        self.attempts.iter().any(|(known, _)| known == endpoint)
    }

    /// Whether a lookup has sent an extra request, and the slow endpoint may still answer within its share.
    pub(crate) fn is_early(&self) -> bool {
        self.has_hedged && self.share_ends_at().is_some()
    }

    /// Until when a slow endpoint that the lookup has passed may still answer within its share.
    pub(crate) fn share_ends_at(&self) -> Option<Instant> {
        self.share_ends_at.filter(|until| !self.attempts.is_empty() && Instant::now() < *until)
    }

    /// How many attempts have not ended.
    pub(crate) fn unfinished(&self) -> usize {
        self.attempts.len()
    }

    /// Whether only attempts are left that will probably never get a connection.
    pub(crate) fn is_hopeless(&self) -> bool {
        !self.has_sent() && self.attempts.iter().all(|(endpoint, _)| endpoint.hangs())
    }

    /// Whether one of these has sent the request.
    pub(crate) fn has_sent(&self) -> bool {
        self.sent > 0
    }

    /// Delays the next attempt. Those that have begun go on.
    pub(crate) fn pause(&mut self, pause: Duration) {
        self.next = Next::At(Instant::now() + pause);
    }

    /// The result of the next attempt that ends. None if another attempt is due.
    pub(crate) async fn next(&mut self, pace: &impl Pace) -> Option<T> {
        let mut timer = pin!(sleep_until(Instant::now()));
        poll_fn(|context| {
            loop {
                if let Some(result) = self.poll_attempts(context, pace) {
                    return Poll::Ready(Some(result));
                }
                let due_at = match self.next {
                    Next::Now => return Poll::Ready(None),
                    Next::AfterAnswer(None) => return Poll::Pending,
                    Next::At(at) | Next::AfterAnswer(Some(at)) => at,
                    Next::AfterHeadStart(begun_at) => begun_at + pace.head_start(),
                };
                let Some(wake_at) = self.wake_at(due_at, pace) else {
                    self.next = Next::Now;
                    continue;
                };
                timer.as_mut().reset(wake_at);
                std::task::ready!(timer.as_mut().poll(context));
            }
        })
        .await
    }

    /// When to look again whether the next attempt is due. None if it is.
    fn wake_at(&mut self, due_at: Instant, pace: &impl Pace) -> Option<Instant> {
        let now = Instant::now();
        let may_hedge = pace.is_hedged() && !matches!(self.next, Next::At(_));
        let Some((endpoint, since)) = self.latest.as_ref().filter(|_| may_hedge) else {
            return (now < due_at).then_some(due_at);
        };
        if now < due_at {
            if now < *since + WAIT_MIN {
                return Some(due_at.min(*since + WAIT_MIN));
            }
            let has_spare = self.has_sent() && self.attempts.len() > self.sent;
            if !pace.take_extra(endpoint, *since, has_spare) {
                return Some(due_at.min(now + HEDGE_CHECK));
            }
            self.has_hedged = true;
        } else if !matches!(self.next, Next::AfterHeadStart(_)) || !pace.has_next() || endpoint.hangs() {
            return None;
        }
        // The slow endpoint keeps its share, whether hedging or the end of its head start lets the lookup go on.
        self.share_ends_at.get_or_insert(pace.patience().map_or(due_at, |patience| *since + patience));
        None
    }

    fn poll_attempts(&mut self, context: &mut Context<'_>, pace: &impl Pace) -> Option<T> {
        for at in 0..self.attempts.len() {
            let (has_sent, awaits_answer) = (at < self.sent, matches!(self.next, Next::AfterAnswer(_)));
            if awaits_answer && !has_sent {
                break;
            }
            match step(self.attempts[at].1.as_mut(), context) {
                Step::Sent if !has_sent => {
                    self.latest = Some((self.attempts[at].0.clone(), Instant::now()));
                    self.attempts.swap(self.sent, at);
                    self.sent += 1;
                    self.next = Next::AfterAnswer(pace.patience().map(|patience| Instant::now() + patience));
                }
                Step::Sent | Step::Connecting => {}
                Step::Done(result) => {
                    drop(self.attempts.remove(at));
                    self.sent -= usize::from(has_sent);
                    // The end of an overdue attempt takes no time from a later one.
                    if !awaits_answer || at == self.sent {
                        self.next = Next::Now;
                    }
                    return Some(result);
                }
            }
        }
        None
    }
}

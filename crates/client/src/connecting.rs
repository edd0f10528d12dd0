//! Waits for a slow connection without waiting for a machine that is gone.
//!
//! Both look the same at first. So an attempt that has no connection after a while goes on, and the next one begins
//! beside it (as in RFC 8305). Only the first that connects sends its request. This holds for the endpoints of a
//! client, and for the addresses of one host.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{ClientBuilder, RequestBuilder, Response, Url};
use rollcall_names::Resolver;
use tokio::time::{Instant, sleep_until, timeout_at};
use tower::BoxError;
use tower::util::MapFutureLayer;

use crate::client::Client;

/// How long an endpoint may connect before the next one is tried too.
pub(crate) const ENDPOINT_HEAD_START: Duration = Duration::from_secs(1);

/// The same for the addresses of one host.
const ADDRESS_HEAD_START: Duration = Duration::from_millis(250);

// The HTTP library has no other way between a request and its connector.
tokio::task_local! {
    /// Whether the future that is being polled waits for a connection. It then sends nothing until its next poll.
    static IS_CONNECTING: Cell<bool>;
    static DIAL: Dial;
}

/// How a request connects.
#[derive(Clone)]
struct Dial {
    deadline: Instant,
    /// Index of the host's address to try first.
    first_address: usize,
    /// How many the host has, once that is known.
    addresses: Arc<AtomicUsize>,
}

pub(crate) fn configure(http: ClientBuilder, resolver: Resolver) -> ClientBuilder {
    http.dns_resolver(Arc::new(Rotating(resolver))).connector_layer(MapFutureLayer::new(connect))
}

async fn connect<C>(connection: impl Future<Output = Result<C, BoxError>>) -> Result<C, BoxError> {
    let Ok(deadline) = DIAL.try_with(|dial| dial.deadline) else { return connection.await };
    as_connecting(timeout_at(deadline, connection)).await.map_err(io::Error::from)?
}

/// Puts the address first that the request wants to try.
struct Rotating(Resolver);

impl Resolve for Rotating {
    fn resolve(&self, name: Name) -> Resolving {
        let found = self.0.resolve(name);
        Box::pin(async move {
            let mut found: Vec<_> = found.await?.collect();
            if let Ok(dial) = DIAL.try_with(Dial::clone) {
                let count = found.len();
                dial.addresses.store(count, Ordering::Relaxed);
                found.rotate_left(dial.first_address.min(count));
            }
            Ok(Box::new(found.into_iter()) as Addrs)
        })
    }
}

impl Client {
    /// Waits for the first successful lookup of an endpoint's host name, or for a failed one. While a name server is
    /// dead, that can take seconds. The hosts of the other endpoints are looked up meanwhile.
    pub(crate) async fn find_host(&self, endpoint: &Url) {
        let host = endpoint.host_str().unwrap_or_default();
        if !self.resolver().is_known(host) {
            let endpoints = self.endpoints().urls();
            endpoints.iter().filter_map(Url::host_str).for_each(|host| self.resolver().prefetch(host));
            // If the lookup fails, the request that follows reports the error.
            let _ = self.resolver().lookup(host).await;
        }
    }
}

/// Sends a request once. Fails as unsent if no address of its host connects until the deadline.
pub(crate) async fn send(request: RequestBuilder, deadline: Instant) -> reqwest::Result<Response> {
    let (addresses, mut race) = (Arc::new(AtomicUsize::new(1)), Race::new(ADDRESS_HEAD_START));
    loop {
        for first_address in 0..addresses.load(Ordering::Relaxed) {
            // Only a malformed request has no copy. Sending it returns the reason.
            let Some(copy) = request.try_clone() else { return request.send().await };
            let dial = Dial { deadline, first_address, addresses: Arc::clone(&addresses) };
            race.add(first_address, DIAL.scope(dial, async { copy.send().await }));
        }
        match race.next().await {
            Some(response) => return response,
            None => race.pause(ADDRESS_HEAD_START),
        }
    }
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

/// Attempts at one request. Several may connect at a time, but while one has sent the request, the others stand still.
pub(crate) struct Race<'a, K, T> {
    attempts: Vec<(K, BoxFuture<'a, T>)>,
    /// How many attempts have begun. They come first.
    begun: usize,
    head_start: Duration,
    /// When the next attempt begins. None for at once.
    next_at: Option<Instant>,
}

impl<'a, K: PartialEq, T> Race<'a, K, T> {
    pub(crate) fn new(head_start: Duration) -> Self {
        Self { attempts: Vec::new(), begun: 0, head_start, next_at: None }
    }

    /// Adds an attempt, unless an earlier one with this key has not ended.
    pub(crate) fn add(&mut self, key: K, attempt: impl Future<Output = T> + Send + 'a) {
        if self.attempts.iter().all(|(known, _)| *known != key) {
            self.attempts.push((key, Box::pin(attempt)));
        }
    }

    /// How many attempts have not ended.
    pub(crate) fn unfinished(&self) -> usize {
        self.attempts.len()
    }

    /// Delays the next attempt. Those that have begun go on.
    pub(crate) fn pause(&mut self, pause: Duration) {
        self.next_at = Some(Instant::now() + pause);
    }

    /// The result of the next attempt that ends. None if another attempt is due, and there is none.
    pub(crate) async fn next(&mut self) -> Option<T> {
        loop {
            let mut due = pin!(self.next_at.map(sleep_until));
            let ended = poll_fn(|context| {
                for at in 0..self.begun {
                    match step(self.attempts[at].1.as_mut(), context) {
                        Step::Connecting => {}
                        Step::Sent => {
                            // At the front, it keeps the others from being polled.
                            self.attempts.swap(0, at);
                            return Poll::Pending;
                        }
                        Step::Done(result) => return Poll::Ready(Some((at, result))),
                    }
                }
                match due.as_mut().as_pin_mut().map(|due| due.poll(context)) {
                    Some(Poll::Pending) => connecting(),
                    _ => Poll::Ready(None),
                }
            });
            if let Some((at, result)) = ended.await {
                drop(self.attempts.remove(at));
                (self.begun, self.next_at) = (self.begun - 1, None);
                return Some(result);
            }
            if self.begun == self.attempts.len() {
                return None;
            }
            self.begun += 1;
            self.pause(self.head_start);
        }
    }
}

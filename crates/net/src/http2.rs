//! HTTP/2 for clients: many concurrent requests on one connection.
//!
//! A client that stops reading one response does not block the others, so the connection itself never stalls. Each
//! response therefore has its own timeout: a client that reads nothing of one response for [`WRITE_TIMEOUT`] loses
//! the connection, as with HTTP/1.1. So does one that reads a large response too slowly.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::error::Error;
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Buf;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::EXPECT;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

use crate::authority::AuthorityFilter;
use crate::bodies::{BodyTracker, RequestBody};
use crate::connections::{Busy, Slot};
use crate::limits::{
    ANSWER_BYTES_PER_S_MIN, ANSWER_SMALL_BYTES_MAX, FIRST_HEADER_TIMEOUT, HEADER_BYTES_MAX, HTTP2_DISCARD,
    WRITE_TIMEOUT,
};
use crate::tls::{self, Stream};

/// The first bytes of an HTTP/2 connection. No HTTP/1.1 request starts with them.
const PREFACE: &[u8] = b"PRI * HTTP/2.0";

/// How long to wait for more if the first packet ended within the first word.
const PEEK_PAUSE: Duration = Duration::from_millis(5);

/// Concurrent requests on one connection. A client with more waits, or opens another connection.
const STREAMS_MAX: u32 = 256;

/// How often the node pings a silent client.
const PING_INTERVAL: Duration = Duration::from_secs(15);

/// How often the node checks that its responses are being read.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How long an evicted connection waits for requests that were sent before its GOAWAY arrived. Some clients never
/// confirm that frame, because they do not read while they are idle.
const GOAWAY_LINGER: Duration = Duration::from_millis(250);

/// Whether the client speaks HTTP/2: by ALPN with TLS, otherwise by its first bytes.
pub(crate) async fn is_http2(stream: &Stream) -> io::Result<bool> {
    match stream {
        Either::Left(stream) => {
            let mut first_bytes = [0; PREFACE.len()];
            loop {
                let seen = stream.peek(&mut first_bytes).await?;
                if seen >= 4 || first_bytes[..seen] != PREFACE[..seen] || seen == 0 {
                    return Ok(seen >= 4 && first_bytes[..seen] == PREFACE[..seen]);
                }
                tokio::time::sleep(PEEK_PAUSE).await;
            }
        }
        Either::Right(stream) => Ok(stream.get_ref().1.alpn_protocol() == Some(b"h2")),
    }
}

/// Serves one connection until the client closes it, it has been idle for `idle_timeout`, it is evicted, or `stop` is
/// cancelled. `handler` returns a small future, because hyper moves it several times.
pub(crate) async fn serve<H, F, B>(
    stream: Stream,
    slot: &Slot,
    idle_timeout: Duration,
    (stop, abort): (CancellationToken, CancellationToken),
    handler: H,
) where
    H: Fn(Request<RequestBody>) -> F + Send + Sync + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let responses = Responses::new();
    let service = {
        let (responses, slot) = (responses.clone(), slot.clone());
        service_fn(move |request: Request<Incoming>| {
            // A body without a length may never end, like that of a gRPC stream.
            let tracker = (request.body().size_hint().lower() > 0).then(BodyTracker::default);
            let asks_first = tracker.is_some() && request.headers().contains_key(EXPECT);
            let request = request.map(|body| match &tracker {
                Some(tracker) => tracker.track(body, None),
                None => RequestBody::untracked(body),
            });
            let (response, guard, busy) = (handler(request), responses.begin(), Arc::new(slot.busy()));
            async move {
                let response = response.await;
                if let Some(tracker) = tracker {
                    tracker.finish(asks_first, &HTTP2_DISCARD).await;
                }
                Ok::<_, Infallible>(response.map(|body| TrackedBody { body: Box::pin(body), guard, busy }))
            }
        })
    };
    let mut http = http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(u32::try_from(HEADER_BYTES_MAX).unwrap_or(u32::MAX))
        .keep_alive_interval(Some(PING_INTERVAL))
        .keep_alive_timeout(WRITE_TIMEOUT);
    let (reader, writer) = tls::split(stream);
    let stream = tokio::io::join(AuthorityFilter::new(reader), writer);
    let mut connection = pin!(http.serve_connection(TokioIo::new(stream), service));
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = responses.wait_until_abandoned(idle_timeout) => return,
        _ = stop.run_until_cancelled(slot.evicted()) => {
            connection.as_mut().graceful_shutdown();
            let still_evicted = async {
                slot.evicted().await;
                slot.linger(GOAWAY_LINGER).await;
                slot.evicted().await;
            };
            tokio::select! {
                biased;
                ended = connection => ended,
                () = still_evicted => Ok(()),
                () = responses.wait_until_abandoned(WRITE_TIMEOUT) => Ok(()),
                () = abort.cancelled() => Ok(()),
            }
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP/2 connection failed");
    }
}

/// The unfinished responses of one connection. Cheap to clone.
#[derive(Clone)]
struct Responses(Arc<Mutex<Unfinished>>);

struct Unfinished {
    last: u64,
    /// Since when each response has had a part that the client has not taken. None while there is nothing to take.
    waiting_since: BTreeMap<u64, Option<Instant>>,
    idle_since: Instant,
}

/// One unfinished response. It counts as finished when this is dropped.
struct ResponseGuard {
    responses: Responses,
    number: u64,
}

impl Responses {
    fn new() -> Self {
        Self(Arc::new(Mutex::new(Unfinished { last: 0, waiting_since: BTreeMap::new(), idle_since: Instant::now() })))
    }

    fn begin(&self) -> ResponseGuard {
        let open = &mut *self.0.lock();
        open.last += 1;
        open.waiting_since.insert(open.last, None);
        ResponseGuard { responses: self.clone(), number: open.last }
    }

    /// Returns when the client has stopped reading a response, or has been idle for `idle_timeout`.
    async fn wait_until_abandoned(&self, idle_timeout: Duration) {
        loop {
            let (now, due) = (Instant::now(), self.due(idle_timeout));
            if due <= now {
                return;
            }
            tokio::time::sleep_until(due.min(now + CHECK_INTERVAL)).await;
        }
    }

    /// When to close the connection if the client does nothing until then.
    fn due(&self, idle_timeout: Duration) -> Instant {
        let open = self.0.lock();
        if open.waiting_since.is_empty() {
            return open.idle_since + if open.last == 0 { FIRST_HEADER_TIMEOUT } else { idle_timeout };
        }
        let waits_since = open.waiting_since.values().flatten().min();
        waits_since.map_or_else(Instant::now, |at| *at) + WRITE_TIMEOUT
    }
}

impl ResponseGuard {
    fn record(&self, waiting_since: Option<Instant>) {
        self.responses.0.lock().waiting_since.insert(self.number, waiting_since);
    }
}

impl Drop for ResponseGuard {
    fn drop(&mut self) {
        let open = &mut *self.responses.0.lock();
        open.waiting_since.remove(&self.number);
        open.idle_since = Instant::now();
    }
}

/// A response body that records when the client takes its parts: hyper asks for the next part once the client has
/// taken the previous one.
struct TrackedBody<B> {
    body: Pin<Box<B>>,
    guard: ResponseGuard,
    busy: Arc<Busy>,
}

/// A part of a response. The last one outlives its body while it waits for the client's window.
struct Part<D> {
    data: D,
    busy: Arc<Busy>,
    /// Times a large part, which holds memory of the node until it is read.
    timer: Option<PartTimer>,
}

struct PartTimer {
    guard: ResponseGuard,
    /// When a client that reads at the lowest rate has the whole part. Progress after that does not count.
    read_by: Instant,
}

impl PartTimer {
    /// None for a small part.
    fn start(responses: &Responses, bytes: u64) -> Option<Self> {
        (bytes > ANSWER_SMALL_BYTES_MAX).then(|| {
            let read_by = Instant::now() + Duration::from_secs(bytes / ANSWER_BYTES_PER_S_MIN);
            let timer = Self { guard: responses.begin(), read_by };
            timer.note_progress();
            timer
        })
    }

    fn note_progress(&self) {
        self.guard.record(Some(Instant::now().min(self.read_by)));
    }
}

impl<D: Buf> Buf for Part<D> {
    fn remaining(&self) -> usize {
        self.data.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.data.chunk()
    }

    fn advance(&mut self, bytes: usize) {
        self.data.advance(bytes);
        if let Some(timer) = &self.timer {
            timer.note_progress();
            self.busy.slot().sent(bytes);
        }
    }
}

impl<B: Body> Body for TrackedBody<B> {
    type Data = Part<B::Data>;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        let polled = self.body.as_mut().poll_frame(context);
        self.guard.record(matches!(polled, Poll::Ready(Some(_))).then(Instant::now));
        let part = |data: B::Data| {
            let timer = PartTimer::start(&self.guard.responses, data.remaining() as u64);
            Part { data, busy: self.busy.clone(), timer }
        };
        polled.map_ok(|frame| frame.map_data(part))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn p11_large_part_must_be_read_in_time_although_its_body_has_ended() {
        let (responses, begun) = (Responses::new(), Instant::now());
        let timer = PartTimer::start(&responses, 10 * ANSWER_BYTES_PER_S_MIN).unwrap();
        for (pause_s, counted_s) in [(0, 0), (4, 4), (16, 10)] {
            tokio::time::advance(Duration::from_secs(pause_s)).await;
            timer.note_progress();
            assert_eq!(responses.due(Duration::ZERO), begun + Duration::from_secs(counted_s) + WRITE_TIMEOUT);
        }
    }
}

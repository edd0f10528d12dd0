//! HTTP/1.1 for clients.
//!
//! hyper's state of a connection has two buffers of 8 KiB, and an agent's connection is idle for all but a
//! moment. So that state exists only from the first byte of a request until its response is written.

#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::error::Error;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, EXPECT, HeaderValue};
use hyper::rt::{Sleep, Timer};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::bodies::{BodyTracker, RequestBody, ResponseBody};
use crate::client_stream::ClientStream;
use crate::connections::Slot;
use crate::limits::{ANSWER_BYTES_PER_S_MIN, ANSWER_SMALL_BYTES_MAX, HEADER_BYTES_MAX, HTTP1_DISCARD, WRITE_TIMEOUT};

/// A client whose requests follow within this time keeps the state. A new one for each would cost 3 % more CPU time.
const KEEP_TIME: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// hyper's state does not exist, or has had no request yet.
    #[default]
    Waiting,
    Serving,
    /// hyper has read the whole request and produced the whole response, and waits for further headers.
    Done,
    /// The same, for a client that will probably send them soon.
    Kept,
}

/// Stands in for hyper's timer for headers. hyper polls that only while it waits for them, and does not tell otherwise
/// whether it is between two requests. Before that, the rest of a body would pass for the next request.
#[derive(Clone, Default)]
struct Progress(Arc<Mutex<Stage>>);

impl Progress {
    fn stage(&self) -> Stage {
        *self.0.lock()
    }

    fn enter(&self, stage: Stage) {
        *self.0.lock() = stage;
    }
}

impl Timer for Progress {
    fn sleep(&self, _: Duration) -> Pin<Box<dyn Sleep>> {
        Box::pin(self.clone())
    }

    fn sleep_until(&self, _: std::time::Instant) -> Pin<Box<dyn Sleep>> {
        Box::pin(self.clone())
    }
}

impl Sleep for Progress {}

impl Future for Progress {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        if self.stage() == Stage::Serving {
            self.enter(Stage::Done);
        }
        Poll::Pending
    }
}

/// Serves one connection until the client closes it, the headers of its next request are late, it is evicted, or `stop`
/// is cancelled. Without an `idle_timeout`, it gets one response.
pub(crate) async fn serve<F, B>(
    stream: &ClientStream,
    slot: &Slot,
    (first_header_by, idle_timeout): (Instant, Option<Duration>),
    (stop, abort): (CancellationToken, CancellationToken),
    handler: impl Fn(Request<RequestBody>) -> F,
) -> Ending
where
    F: Future<Output = Response<B>>,
    B: Body<Error: Into<Box<dyn Error + Send + Sync>>> + Unpin + 'static,
{
    let (progress, bodies) = (Progress::default(), BodyTracker::default());
    let service = service_fn(|request| {
        progress.enter(Stage::Serving);
        respond(request, stream, slot, &bodies, &handler)
    });
    let mut http = http1::Builder::new();
    http.timer(progress.clone())
        .header_read_timeout(idle_timeout)
        .max_buf_size(HEADER_BYTES_MAX)
        .keep_alive(idle_timeout.is_some());
    let begin = || Box::new(http.serve_connection(TokioIo::new(stream.clone()), service).with_upgrades());
    let (mut active, mut answered_at, mut timer) = (None, None, pin!(sleep_until(first_header_by)));
    let requests = poll_fn(|context| {
        loop {
            if (active.is_some() || stream.poll_readable(context).is_ready())
                && let Poll::Ready(ended) = active.get_or_insert_with(begin).poll_unpin(context)
            {
                return Poll::Ready(Some(ended));
            }
            match progress.stage() {
                Stage::Waiting => return timer.poll_unpin(context).map(|()| None),
                Stage::Serving => return Poll::Pending,
                _ if !stream.is_flushed() => return Poll::Pending,
                Stage::Done => {
                    let now = Instant::now();
                    if answered_at.replace(now).is_some_and(|before| now - before < KEEP_TIME) {
                        progress.enter(Stage::Kept);
                        timer.as_mut().reset(now + KEEP_TIME);
                        ready!(timer.poll_unpin(context));
                    }
                }
                Stage::Kept => ready!(timer.poll_unpin(context)),
            }
            if let Some(parts) = active.take().and_then(|connection| connection.into_parts()) {
                // Some clients send an empty line after a body. It begins no request.
                let empty = parts.read_buf.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
                stream.put_back(&parts.read_buf[empty..]);
            }
            progress.enter(Stage::Waiting);
            timer.as_mut().reset(Instant::now() + idle_timeout.unwrap_or_default());
        }
    });
    let evicted = async {
        slot.evicted().await;
        while stream.has_unread() && slot.received() {
            slot.evicted().await;
        }
    };
    let ended = tokio::select! {
        biased;
        ended = requests => ended,
        () = evicted => {
            // Ends a TLS session in order, so that the client sees no error.
            let _ = stream.clone().shutdown().now_or_never();
            None
        }
        () = stop.cancelled() => {
            // hyper waits for the rest of a first request, and would take a later one for that.
            let is_between_requests = progress.stage() == Stage::Waiting && answered_at.is_some();
            let mut connection = active.filter(|_| !is_between_requests).unwrap_or_else(begin);
            Pin::new(&mut *connection).graceful_shutdown();
            abort.run_until_cancelled(connection).await
        }
    };
    if let Some(Err(error)) = &ended {
        tracing::debug!(%error, "a client connection failed");
    }
    match ended {
        None => Ending::CutOff,
        Some(Ok(())) if bodies.is_abandoned() && !stream.is_upgraded() => Ending::WithinRequest,
        // hyper itself has refused the headers.
        Some(Err(error)) if error.is_parse() => Ending::WithinRequest,
        Some(_) => Ending::ByProtocol,
    }
}

#[derive(PartialEq, Eq)]
pub(crate) enum Ending {
    /// The client may not have read the last response yet.
    ByProtocol,
    /// The same, and the client may still be sending the request.
    WithinRequest,
    /// The connection must free its place now.
    CutOff,
}

fn respond<F: Future<Output = Response<B>>, B: Body>(
    mut request: Request<Incoming>,
    stream: &ClientStream,
    slot: &Slot,
    bodies: &BodyTracker,
    handler: impl Fn(Request<RequestBody>) -> F,
) -> impl Future<Output = Result<Response<ResponseBody<B>>, Infallible>> {
    // HTTP/1.0 has no chunked responses.
    if request.version() == Version::HTTP_11 {
        request.extensions_mut().insert(stream.clone());
    }
    let busy = slot.busy();
    let (version, has_body) = (request.version(), !request.body().is_end_stream());
    let asks_first = has_body && request.headers().contains_key(EXPECT);
    let response = handler(request.map(|body| bodies.track(body, Some(slot))));
    async move {
        let mut response = response.await;
        let is_reusable = !has_body || bodies.finish(asks_first, &HTTP1_DISCARD).await;
        if let Some(read_deadline) = read_deadline(&response) {
            stream.set_deadline(read_deadline);
        }
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            stream.keep_until_closed(slot.busy());
        } else if !is_reusable || slot.must_yield() {
            // A response that hyper must convert to HTTP/1.0 would get `keep-alive`.
            *response.version_mut() = version;
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response.map(|body| ResponseBody { body, stream: stream.clone(), busy: Some(busy) }))
    }
}

/// When the client must have read a response. None for small ones.
fn read_deadline(response: &Response<impl Body>) -> Option<Instant> {
    let bytes = response.body().size_hint().exact().filter(|bytes| *bytes > ANSWER_SMALL_BYTES_MAX)?;
    Some(Instant::now() + WRITE_TIMEOUT + Duration::from_secs(bytes / ANSWER_BYTES_PER_S_MIN))
}

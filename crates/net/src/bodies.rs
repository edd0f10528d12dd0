//! Bodies that tell a connection how far its request has come.

use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;

use crate::client_stream::ClientStream;
use crate::connections::{Busy, Slot};
use crate::limits::DiscardLimit;

/// Takes back the bodies that handlers leave unread, for one request at a time.
///
/// If such a body were just dropped, hyper would close an HTTP/1.1 connection, and the response would not always say so.
/// With HTTP/2 it would reset the stream, and some clients, such as curl 7.88, then drop the response.
#[derive(Clone, Default)]
pub(crate) struct BodyTracker(Arc<Mutex<BodyState>>);

#[derive(Default)]
enum BodyState {
    #[default]
    Read,
    WithHandler,
    Unread(Incoming),
    /// Nobody will read it to its end.
    Abandoned,
}

impl BodyTracker {
    /// There is no `slot` with HTTP/2, where other requests share the connection.
    pub(crate) fn track(&self, body: Incoming, slot: Option<&Slot>) -> RequestBody {
        if body.is_end_stream() {
            return RequestBody::untracked(body);
        }
        *self.0.lock() = BodyState::WithHandler;
        RequestBody { body: Some(body), slot: slot.cloned(), tracker: Some(self.clone()) }
    }

    /// Discards what the handler has left of the body, or abandons it. Returns whether it was read to its end.
    ///
    /// If the client `asks_first`, reading would tell it to send a body that nobody wants.
    pub(crate) async fn finish(&self, asks_first: bool, limit: &DiscardLimit) -> bool {
        let state = mem::take(&mut *self.0.lock());
        let has_ended = match state {
            BodyState::Read => true,
            // The box keeps the timer out of the future of every request.
            BodyState::Unread(body) => !asks_first && Box::pin(discard(body, limit)).await,
            BodyState::WithHandler | BodyState::Abandoned => false,
        };
        if !has_ended {
            *self.0.lock() = BodyState::Abandoned;
        }
        has_ended
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        matches!(*self.0.lock(), BodyState::Abandoned)
    }
}

/// Returns whether the body has ended within the limits.
async fn discard(mut body: Incoming, limit: &DiscardLimit) -> bool {
    let reaches_end = async {
        let mut seen: u64 = 0;
        while seen.saturating_add(body.size_hint().lower()) <= limit.bytes {
            match poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
                Some(Ok(frame)) => seen += frame.data_ref().map_or(0, Bytes::len) as u64,
                Some(Err(_)) => return false,
                None => return true,
            }
        }
        false
    };
    tokio::time::timeout(limit.time, reaches_end).await.unwrap_or(false)
}

/// The body of a client's request.
pub struct RequestBody {
    /// None only while this is dropped.
    body: Option<Incoming>,
    /// None once the body has ended, as is `tracker`.
    slot: Option<Slot>,
    tracker: Option<BodyTracker>,
}

impl RequestBody {
    pub(crate) fn untracked(body: Incoming) -> Self {
        Self { body: Some(body), slot: None, tracker: None }
    }

    fn report(&mut self, outcome: BodyState) {
        if let Some(slot) = self.slot.take() {
            slot.set_awaits_body(false);
        }
        let Some(tracker) = self.tracker.take() else { return };
        let mut state = tracker.0.lock();
        // After the response has begun, nobody would take the body, and hyper would wait for that for ever.
        if matches!(*state, BodyState::WithHandler) {
            *state = outcome;
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let polled = Pin::new(body).poll_frame(context);
        if matches!(polled, Poll::Ready(Some(Err(_)))) {
            self.report(BodyState::Abandoned);
        } else if matches!(polled, Poll::Ready(None)) || self.is_end_stream() {
            self.report(BodyState::Read);
        } else if let (Some(slot), Poll::Pending) = (&self.slot, &polled) {
            slot.set_awaits_body(true);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(body) = self.body.take() {
            self.report(BodyState::Unread(body));
        }
    }
}

/// hyper drops a body when it has buffered the last part. The request is in progress until that is written too.
pub(crate) struct ResponseBody<B> {
    pub(crate) body: B,
    pub(crate) stream: ClientStream,
    pub(crate) busy: Option<Busy>,
}

impl<B: Body + Unpin> Body for ResponseBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl<B> Drop for ResponseBody<B> {
    fn drop(&mut self) {
        self.stream.keep_until_flushed(self.busy.take());
    }
}

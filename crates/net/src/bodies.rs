//! Bodies that tell a connection's [`Slot`] how far its HTTP/1.1 request has come.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::client_stream::ClientStream;
use crate::connections::{Busy, Slot};

/// The body of a client's request.
pub struct RequestBody {
    pub(crate) body: Incoming,
    /// None with HTTP/2, where other requests share the connection, and the body of a gRPC stream never ends.
    pub(crate) slot: Option<Slot>,
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        let has_ended = matches!(polled, Poll::Ready(None)) || self.body.is_end_stream();
        if let Some(slot) = self.slot.take_if(|_| has_ended) {
            slot.set_awaits_body(false);
        } else if let (Some(slot), Poll::Pending) = (&self.slot, &polled) {
            slot.set_awaits_body(true);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(slot) = &self.slot {
            slot.set_awaits_body(false);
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

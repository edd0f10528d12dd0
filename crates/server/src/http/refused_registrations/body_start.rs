//! Keeps the first bytes of a request's body while its handler reads it.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::{Request, header};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;

/// The registrations of other systems' clients have about 1 KiB, and larger ones name their service early.
const KEPT_BYTES_MAX: usize = 8 << 10;

/// How long a refusal waits for a body that no handler has read. Clients send it right after the headers.
const UNREAD_TIMEOUT: Duration = Duration::from_millis(100);

/// The beginning of a body.
pub(super) struct BodyStart {
    tapped: Arc<Mutex<Tapped>>,
    /// Such a client sends its body only if the node asks for it, which a refusal must not do.
    awaits_permission: bool,
}

struct Tapped {
    body: Body,
    kept: Vec<u8>,
    has_ended: bool,
}

/// What the handler gets instead of the body.
struct TappedBody(Arc<Mutex<Tapped>>);

impl BodyStart {
    pub(super) fn tap(request: &mut Request<Body>) -> Self {
        let body = std::mem::take(request.body_mut());
        let tapped = Arc::new(Mutex::new(Tapped { body, kept: Vec::new(), has_ended: false }));
        *request.body_mut() = Body::new(TappedBody(tapped.clone()));
        Self { tapped, awaits_permission: request.headers().contains_key(header::EXPECT) }
    }

    /// Returns the first bytes. Reads them now if the request was refused before that, as for its token.
    pub(super) async fn read(&self) -> Vec<u8> {
        if !self.awaits_permission {
            let filled = poll_fn(|context| self.tapped.lock().poll_fill(context));
            // What has arrived until then may suffice.
            let _ = tokio::time::timeout(UNREAD_TIMEOUT, filled).await;
        }
        std::mem::take(&mut self.tapped.lock().kept)
    }
}

impl Tapped {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let next = ready!(Pin::new(&mut self.body).poll_frame(context));
        match &next {
            Some(Ok(frame)) => {
                let data = frame.data_ref().map_or(&[][..], |data| data);
                let room = KEPT_BYTES_MAX - self.kept.len();
                self.kept.extend_from_slice(&data[..data.len().min(room)]);
            }
            Some(Err(_)) | None => self.has_ended = true,
        }
        Poll::Ready(next)
    }

    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while !self.has_ended && self.kept.len() < KEPT_BYTES_MAX {
            drop(ready!(self.poll_frame(context)));
        }
        Poll::Ready(())
    }
}

impl HttpBody for TappedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.0.lock().poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.lock().body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.lock().body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt, stream};

    use super::*;

    #[tokio::test]
    async fn p11_handler_gets_the_whole_body_of_which_only_the_start_is_kept() {
        let text = vec![b'x'; 3 * KEPT_BYTES_MAX];
        let mut request = Request::new(Body::from(text.clone()));
        let start = BodyStart::tap(&mut request);
        assert_eq!(axum::body::to_bytes(request.into_body(), usize::MAX).await.unwrap(), text);
        assert_eq!(start.read().await, text[..KEPT_BYTES_MAX]);
    }

    #[tokio::test]
    async fn unread_body_is_read_as_far_as_it_has_arrived_unless_the_client_awaits_permission() {
        for (header, expected) in [("accept", "{"), ("expect", "")] {
            let stalled = stream::iter([Ok::<_, std::io::Error>("{")]).chain(stream::pending());
            let mut request = Request::builder().header(header, "x").body(Body::from_stream(stalled)).unwrap();
            let start = BodyStart::tap(&mut request);
            drop(request);
            assert_eq!(start.read().await, expected.as_bytes());
        }
    }
}

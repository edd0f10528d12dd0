//! A client's connection that two tasks write to: its HTTP task, and the feed that serves a watcher.
//!
//! Each connection has an HTTP task (hyper). If a change went through these tasks, a thousand watchers would mean a
//! thousand wake-ups, each to frame and write the same bytes. Instead the feed frames the change once, and writes it
//! directly to every connection whose HTTP task is idle. An idle task has flushed everything, and waits for the next
//! part of a chunked response.
//!
//! If the client does not take all bytes at once, the HTTP task writes the rest, under the timeouts for slow readers.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};
use tokio_util::either::Either;

use crate::connections::{Busy, Slot};
use crate::limits::WRITE_TIMEOUT;
use crate::tls::Stream;

/// The chunk length in hexadecimal digits, and two line ends.
const FRAME_BYTES_MAX: usize = 16 + 4;

/// A client's connection. Cheap to clone; clones write to the same connection.
#[derive(Clone)]
pub struct ClientStream(Arc<Mutex<Inner>>);

/// The stream and its write timeouts. Without them, a client that stops reading would hold its response in memory for
/// ever.
struct Inner {
    stream: Stream,
    stall_timer: Option<Pin<Box<Sleep>>>,
    /// When the client must have read all of a large response, however steadily it reads.
    deadline: Option<Instant>,
    /// Whether the HTTP task has flushed everything that it was given.
    is_idle: bool,
    /// The rest of a chunk that was written directly. It precedes everything else.
    pending: Bytes,
    /// The beginning of the next request, if it was read together with the last one.
    read_ahead: Bytes,
    /// Here, because a WebSocket outlives the HTTP task.
    slot: Slot,
    /// The request whose response the HTTP task has buffered.
    unflushed: Option<Busy>,
    /// The request that made this a WebSocket.
    upgrade: Option<Busy>,
}

/// The result of a direct write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectWrite {
    Complete,
    /// The caller must wake the HTTP task, which writes the rest.
    Partial,
    /// The HTTP task still has something to write, so nothing was written.
    Busy,
}

/// Encodes one part of a response as an HTTP/1.1 chunk.
pub fn encode_chunk<'a>(parts: impl Iterator<Item = &'a Bytes> + Clone) -> Bytes {
    let bytes = parts.clone().map(Bytes::len).sum::<usize>();
    let mut chunk = Vec::with_capacity(bytes + FRAME_BYTES_MAX);
    chunk.extend_from_slice(format!("{bytes:x}\r\n").as_bytes());
    parts.for_each(|part| chunk.extend_from_slice(part));
    chunk.extend_from_slice(b"\r\n");
    chunk.into()
}

impl ClientStream {
    pub(crate) fn new(stream: Stream, slot: Slot) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            stream,
            stall_timer: None,
            deadline: None,
            is_idle: false,
            pending: Bytes::new(),
            read_ahead: Bytes::new(),
            slot,
            unflushed: None,
            upgrade: None,
        })))
    }

    pub(crate) fn keep_until_flushed(&self, request: Option<Busy>) {
        self.0.lock().unflushed = request;
    }

    pub(crate) fn keep_until_closed(&self, request: Busy) {
        self.0.lock().upgrade = Some(request);
    }

    pub(crate) fn is_upgraded(&self) -> bool {
        self.0.lock().upgrade.is_some()
    }

    /// Whether the kernel has bytes of the client. The runtime learns that later.
    pub(crate) fn has_unread(&self) -> bool {
        let inner = self.0.lock();
        let socket = match &inner.stream {
            Either::Left(socket) => socket,
            Either::Right(session) => session.get_ref().0,
        };
        rustix::io::ioctl_fionread(socket).is_ok_and(|bytes| bytes > 0)
    }

    /// Ready if a read may return something.
    pub(crate) fn poll_readable(&self, context: &mut Context<'_>) -> Poll<()> {
        let inner = self.0.lock();
        let (socket, has_buffered) = match &inner.stream {
            Either::Left(socket) => (socket, false),
            Either::Right(session) => (session.get_ref().0, !session.get_ref().1.wants_read()),
        };
        if has_buffered || inner.read_ahead.has_remaining() {
            return Poll::Ready(());
        }
        socket.poll_read_ready(context).map(drop)
    }

    /// The next read begins with these bytes.
    pub(crate) fn put_back(&self, bytes: &[u8]) {
        let read_ahead = &mut self.0.lock().read_ahead;
        *read_ahead = [bytes, read_ahead].concat().into();
    }

    pub(crate) fn is_flushed(&self) -> bool {
        self.0.lock().is_idle
    }

    /// Sets the time by which the client must have read the response that the HTTP task is about to write.
    pub(crate) fn set_deadline(&self, deadline: Instant) {
        self.0.lock().deadline = Some(deadline);
    }

    /// Forbids direct writes until the HTTP task has flushed what it is about to write.
    pub fn mark_busy(&self) {
        self.0.lock().is_idle = false;
    }

    /// Writes a chunk without the HTTP task. That task must be waiting for the next part of a chunked response, and
    /// must not run until this returns.
    pub fn write_directly(&self, chunk: &Bytes) -> DirectWrite {
        let inner = &mut *self.0.lock();
        if !inner.is_idle {
            return DirectWrite::Busy;
        }
        inner.pending = chunk.clone();
        match inner.poll_flush(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(())) => DirectWrite::Complete,
            // The HTTP task will meet the same error, and then ends the connection.
            Poll::Ready(Err(_)) | Poll::Pending => {
                inner.is_idle = false;
                DirectWrite::Partial
            }
        }
    }
}

impl Inner {
    fn poll_pending(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.pending.has_remaining() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.pending))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => {
                    self.pending.advance(written);
                    // A client that takes some bytes is slow, not gone.
                    self.stall_timer = None;
                }
            }
        }
        // Otherwise the written chunk would stay in memory until the next one.
        self.pending = Bytes::new();
        Poll::Ready(Ok(()))
    }

    /// A TLS stream buffers encrypted data until it is flushed, so a flush can stall too.
    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_pending(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn bounded<T>(&mut self, polled: Poll<io::Result<T>>, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        if self.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        if polled.is_ready() {
            self.stall_timer = None;
            return polled;
        }
        let stall_timer = self
            .stall_timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(Instant::now() + WRITE_TIMEOUT)));
        stall_timer.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Writes the rest of a chunk first, then calls `write`.
    fn write<T>(
        &mut self,
        context: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut Stream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.is_idle = false;
        let polled = match self.poll_pending(context) {
            Poll::Ready(Ok(())) => write(Pin::new(&mut self.stream), context),
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Pending => Poll::Pending,
        };
        self.bounded(polled, context)
    }

    /// Like [`Self::write`], and reports the progress of a large response.
    fn write_bytes(
        &mut self,
        context: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut Stream>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let bytes = ready!(self.write(context, write))?;
        if self.deadline.is_some() {
            self.slot.sent(bytes);
        }
        Poll::Ready(Ok(bytes))
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (inner, before) = (&mut *self.0.lock(), buf.filled().len());
        if inner.read_ahead.has_remaining() {
            buf.put_slice(&inner.read_ahead.split_to(buf.remaining().min(inner.read_ahead.len())));
            return Poll::Ready(Ok(()));
        }
        let polled = Pin::new(&mut inner.stream).poll_read(context, buf);
        if buf.filled().len() > before {
            inner.slot.received();
        }
        polled
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.0.lock().write_bytes(context, |stream, context| stream.poll_write(context, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().write_bytes(context, |stream, context| stream.poll_write_vectored(context, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let inner = &mut *self.0.lock();
        let flushed = inner.poll_flush(context);
        inner.is_idle = matches!(flushed, Poll::Ready(Ok(())));
        if inner.is_idle {
            (inner.deadline, inner.unflushed) = (None, None);
        }
        inner.bounded(flushed, context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().write(context, |stream, context| stream.poll_shutdown(context))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::connections::Connections;
    use crate::files::FileBudget;

    async fn connected() -> (ClientStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let slot = Connections::new("client", FileBudget::default().clients).admit(&mut None).await;
        (ClientStream::new(Either::Left(listener.accept().await.unwrap().0), slot), client)
    }

    #[test]
    fn encode_chunk_joins_parts_into_one_chunk() {
        let parts = [Bytes::from_static(b"0123456789"), Bytes::from_static(b"abcdef\n")];
        assert_eq!(encode_chunk(parts.iter()), "11\r\n0123456789abcdef\n\r\n");
    }

    #[tokio::test]
    async fn direct_write_waits_until_the_http_task_has_flushed() {
        let (stream, mut client) = connected().await;
        let (mut http_task, chunk) = (stream.clone(), Bytes::from_static(b" past"));
        assert_eq!(stream.write_directly(&chunk), DirectWrite::Busy, "the HTTP task has not begun its response");
        http_task.write_all(b"answer").await.unwrap();
        assert_eq!(stream.write_directly(&chunk), DirectWrite::Busy, "the HTTP task may write more");
        http_task.flush().await.unwrap();
        assert_eq!(stream.write_directly(&chunk), DirectWrite::Complete);
        stream.mark_busy();
        assert_eq!(stream.write_directly(&chunk), DirectWrite::Busy);
        http_task.shutdown().await.unwrap();
        let mut read = String::new();
        client.read_to_string(&mut read).await.unwrap();
        assert_eq!(read, "answer past");
    }

    #[tokio::test]
    async fn response_deadline_stops_a_slow_response_but_not_the_next_one() {
        let (stream, _client) = connected().await;
        let mut http_task = stream.clone();
        http_task.write_all(b"answer").await.unwrap();
        stream.set_deadline(Instant::now());
        http_task.flush().await.unwrap();
        http_task.write_all(b"next").await.unwrap();
        stream.set_deadline(Instant::now());
        let late = http_task.write_all(b"rest").await.unwrap_err();
        assert_eq!(late.kind(), io::ErrorKind::TimedOut, "the client reads, but too slowly");
    }

    #[tokio::test]
    async fn http_task_writes_the_rest_of_a_partial_direct_write() {
        let (stream, mut client) = connected().await;
        let mut http_task = stream.clone();
        http_task.flush().await.unwrap();
        let chunk = Bytes::from(vec![b'x'; 100_000]);
        let mut written = 1;
        while stream.write_directly(&chunk) == DirectWrite::Complete {
            written += 1;
        }
        assert_eq!(stream.write_directly(&chunk), DirectWrite::Busy, "a second chunk would have to be buffered");
        let write = async {
            http_task.write_all(b"end").await.unwrap();
            http_task.shutdown().await.unwrap();
        };
        let mut read = Vec::new();
        let (_, ()) = tokio::join!(client.read_to_end(&mut read), write);
        assert_eq!(read.len(), written * chunk.len() + 3);
        assert!(read.ends_with(b"xend"));
    }
}

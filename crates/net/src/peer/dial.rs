//! Calls other nodes.

use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use parking_lot::Mutex;
use rollcall_names::Resolver;
use rollcall_replica::{ByteStream, Cause, Diagnosis, Patience, PeerRoute, SentFlag, Transport, TransportError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::time::Instant;
use tokio_util::codec::FramedRead;
use tokio_util::either::Either;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::explain::explained;
use super::{PREAMBLE, Status, codec, decode_frame, encode_frame, send, set_socket_options, stall_timeout};
use crate::address::split_address;
use crate::tls::{self, PortTls, Reader, Stream, Writer};

/// How long one connection attempt may take. After that the peer counts as unreachable, and the caller tries the next
/// one.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const CONNECT_ROUND_TRIPS: u32 = 2;

/// How long TLS handshake and preamble may take on a new connection.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
const HANDSHAKE_ROUND_TRIPS: u32 = 4;

/// A missing response proves a dead connection only if there was time for this many round trips.
const SILENT_ROUND_TRIPS: u32 = 2;

/// A refusal ends a connection only if it is this old. The host's name is not looked up more often anyway.
const REFUSED_AGE_MIN: Duration = Duration::from_secs(1);

/// How much of a refusal's reason is kept.
const REASON_BYTES_MAX: usize = 1_024;

/// Each lane to a peer has a connection of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Lane {
    /// Here a large batch on its way to the leader delays no append. And while a voter flushes, no call with a short
    /// timeout takes the connection for dead. The winner of an election needs this connection next anyway.
    Append,
    /// A probe that the network cannot carry blocks everything behind it.
    Probe,
    Other,
}

impl Lane {
    fn of(route: PeerRoute) -> Self {
        match route {
            PeerRoute::Append | PeerRoute::Vote => Self::Append,
            PeerRoute::Probe => Self::Probe,
            _ => Self::Other,
        }
    }
}

/// Calls peers over connections that it keeps open. A broken connection is dropped at once, and the next call opens
/// another one.
#[derive(Clone, Default)]
pub struct PeerClient {
    slots: Arc<Mutex<Slots>>,
    pub(super) dialer: Dialer,
}

/// Opens connections to peers. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Dialer {
    pub(super) resolver: Resolver,
    /// None for plain connections.
    secured: Option<Arc<PortTls>>,
    patience: Patience,
}

/// Connections by address and lane.
type Slots = HashMap<(String, Lane), Arc<Slot>>;

/// The connection of one lane. Locked while connecting, so that only one attempt runs at a time.
type Slot = tokio::sync::Mutex<Option<Arc<Connection>>>;

/// Why a call got no response.
enum CallError {
    /// No byte of the request was sent.
    NotSent(io::Error),
    Lost(io::Error),
}

struct Connection {
    patience: Patience,
    opened_at: Instant,
    /// Whether later calls open another connection. Those that wait on this one still get their responses.
    is_retired: AtomicBool,
    /// Locked while a frame is written.
    writer: Arc<tokio::sync::Mutex<Writer>>,
    calls: Arc<Mutex<PendingCalls>>,
    /// Stops the reader and the writer, and fails all pending calls.
    end: CancellationToken,
    _end: DropGuard,
}

/// The calls that wait for a response.
struct PendingCalls {
    next: u32,
    waiting: HashMap<u32, oneshot::Sender<(Status, Bytes)>>,
    /// When the last response arrived.
    last_response_at: Option<Instant>,
    broken: bool,
}

/// Removes a pending call when its caller stops waiting.
struct PendingGuard<'a>(&'a Mutex<PendingCalls>, u32);

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().waiting.remove(&self.1);
    }
}

impl Connection {
    async fn connect(address: &str, dialer: &Dialer) -> io::Result<Self> {
        let stream = dialer.dial(address).await?;
        let (reader, writer) = tls::split(stream);
        let calls = Arc::new(Mutex::new(PendingCalls {
            next: 0,
            waiting: HashMap::new(),
            last_response_at: None,
            broken: false,
        }));
        let end = CancellationToken::new();
        tokio::spawn({
            let (end, calls) = (end.clone(), calls.clone());
            async move {
                tokio::select! {
                    () = end.cancelled() => {}
                    () = receive_responses(reader, &calls) => {}
                }
                let mut calls = calls.lock();
                calls.broken = true;
                calls.waiting.clear();
            }
        });
        let writer = Arc::new(tokio::sync::Mutex::new(writer));
        Ok(Self {
            patience: dialer.patience,
            opened_at: Instant::now(),
            is_retired: AtomicBool::new(false),
            writer,
            calls,
            _end: end.clone().drop_guard(),
            end,
        })
    }

    /// A vote takes a new connection. It waits long for a slow disk, so it would wait as long on a dead one.
    fn can_carry(&self, route: PeerRoute) -> bool {
        let is_broken = self.end.is_cancelled() || self.calls.lock().broken;
        !is_broken && !self.is_retired.load(Ordering::Relaxed) && route != PeerRoute::Vote
    }

    /// A refusal may come from another node that has taken the address. Only a new lookup of the name finds the peer.
    fn note_response(&self, status: Status) {
        if matches!(status, Status::Refused | Status::Starting) && self.opened_at.elapsed() >= REFUSED_AGE_MIN {
            self.is_retired.store(true, Ordering::Relaxed);
        }
    }

    /// Waits until `by` for its turn to write, and then up to `timeout` for the response.
    async fn call(
        &self,
        route: PeerRoute,
        body: Bytes,
        (by, timeout): (Instant, Duration),
        sent: &SentFlag,
    ) -> Result<(Status, Bytes), CallError> {
        let closed = || io::Error::from(io::ErrorKind::ConnectionReset);
        let late = || io::Error::from(io::ErrorKind::TimedOut);
        let asked_at = Instant::now();
        let turn = tokio::time::timeout_at(by, self.writer.clone().lock_owned()).await;
        let writer = turn.map_err(|_| CallError::NotSent(late()))?;
        let (sender, answer) = oneshot::channel();
        let number = {
            let mut calls = self.calls.lock();
            if calls.broken || self.end.is_cancelled() {
                return Err(CallError::NotSent(closed()));
            }
            calls.next = calls.next.wrapping_add(1);
            let number = calls.next;
            calls.waiting.insert(number, sender);
            number
        };
        let _guard = PendingGuard(&self.calls, number);
        sent.set();
        let frame = encode_frame(number, route.number(), body);
        let writing = write(writer, frame, timeout.min(stall_timeout(self.patience)), self.end.clone());
        FrameWrite(Some(Box::pin(writing))).await.map_err(CallError::Lost)?;
        if let Ok(answer) = tokio::time::timeout(timeout, answer).await {
            return answer.map_err(|_| CallError::Lost(closed()));
        }
        // The peer had time to respond, but nothing has arrived, and no frame is being written. So the connection is
        // dead, even if the kernel still retransmits.
        let is_silent = timeout >= self.patience.round_trips(SILENT_ROUND_TRIPS)
            && self.calls.lock().last_response_at.is_none_or(|last_response_at| last_response_at < asked_at);
        if is_silent && self.writer.try_lock().is_ok() {
            self.end.cancel();
        }
        Err(CallError::Lost(late()))
    }
}

/// Writes a frame. If it stops halfway, the connection is unusable and closes.
async fn write(
    mut writer: OwnedMutexGuard<Writer>,
    frame: impl Buf,
    patience: Duration,
    end: CancellationToken,
) -> io::Result<()> {
    let half_written = end.clone().drop_guard();
    tokio::select! {
        () = end.cancelled() => return Err(io::ErrorKind::ConnectionReset.into()),
        sent = send(&mut writer, frame, patience) => sent?,
    }
    half_written.disarm();
    Ok(())
}

/// Writes one frame to its end, even if the caller gives up: other calls wait for the connection.
struct FrameWrite(Option<Pin<Box<dyn Future<Output = io::Result<()>> + Send>>>);

impl Future for FrameWrite {
    type Output = io::Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let writing = self.0.as_mut().expect("polled after it was done");
        let polled = writing.as_mut().poll(context);
        if polled.is_ready() {
            self.0 = None;
        }
        polled
    }
}

impl Drop for FrameWrite {
    fn drop(&mut self) {
        if let (Some(writing), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn(writing);
        }
    }
}

/// Receives responses until the connection ends.
async fn receive_responses(reader: Reader, calls: &Mutex<PendingCalls>) {
    let mut frames = FramedRead::new(reader, codec());
    while let Some(Ok(frame)) = frames.next().await {
        let answer =
            decode_frame(frame).and_then(|(number, tag, body)| Some((number, Status::from_code(tag)?, body)));
        let Some((number, status, body)) = answer else { return };
        let mut calls = calls.lock();
        calls.last_response_at = Some(Instant::now());
        if let Some(waiting) = calls.waiting.remove(&number) {
            // The caller may have stopped waiting.
            let _ = waiting.send((status, body));
        }
    }
}

impl Dialer {
    /// Opens a connection, up to and including the preamble.
    async fn dial(&self, address: &str) -> io::Result<Stream> {
        let mut plain = self.connect(address).await?;
        set_socket_options(&plain, self.patience);
        let handshake = async {
            let Some(secured) = &self.secured else {
                plain.write_all(PREAMBLE).await?;
                return Ok(Either::Left(plain));
            };
            let (host, _) = split_address(address).ok_or(io::ErrorKind::InvalidInput)?;
            let mut stream = secured.dial(host, plain).await?;
            stream.write_all(PREAMBLE).await?;
            stream.flush().await?;
            let mut answer = [0; PREAMBLE.len()];
            stream.read_exact(&mut answer).await?;
            if answer == *PREAMBLE { Ok(stream) } else { Err(io::ErrorKind::InvalidData.into()) }
        };
        tokio::time::timeout(self.patience.wait(HANDSHAKE_TIMEOUT, HANDSHAKE_ROUND_TRIPS), handshake)
            .await?
            .map_err(explained)
    }

    async fn connect(&self, address: &str) -> io::Result<TcpStream> {
        let (host, port) = split_address(address).ok_or(io::ErrorKind::InvalidInput)?;
        self.resolver.connect(host, port, self.patience.wait(CONNECT_TIMEOUT, CONNECT_ROUND_TRIPS)).await
    }
}

impl PeerClient {
    /// Without `secured`, connections are plain.
    pub fn new(secured: Option<Arc<PortTls>>, patience: Patience) -> Self {
        Self { slots: Arc::default(), dialer: Dialer { resolver: Resolver::default(), secured, patience } }
    }

    fn slot(&self, address: &str, lane: Lane) -> Arc<Slot> {
        let mut slots = self.slots.lock();
        // At most a handful: one for each member ever called, and lane.
        slots.entry((address.to_owned(), lane)).or_default().clone()
    }

    async fn connection(&self, address: &str, route: PeerRoute) -> io::Result<Arc<Connection>> {
        let mut kept = self.slot(address, Lane::of(route)).lock_owned().await;
        if let Some(connection) = kept.as_ref().filter(|connection| connection.can_carry(route)) {
            return Ok(connection.clone());
        }
        *kept = None;
        // In its own task: if this caller gives up first, the next one gets the connection.
        let (address, dialer) = (address.to_owned(), self.dialer.clone());
        let connecting = tokio::spawn(async move {
            let connection = Arc::new(Connection::connect(&address, &dialer).await?);
            *kept = Some(connection.clone());
            Ok(connection)
        });
        connecting.await.unwrap_or_else(|ended| Err(io::Error::other(ended)))
    }
}

impl Transport for PeerClient {
    async fn call(
        &self,
        address: &str,
        route: PeerRoute,
        body: Bytes,
        timeout: Duration,
        sent: &SentFlag,
    ) -> Result<Bytes, TransportError> {
        let by = Instant::now() + timeout.min(stall_timeout(self.dialer.patience));
        let connected = tokio::time::timeout_at(by, self.connection(address, route)).await;
        let connection = connected
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|source| unreachable_error(address, source))?;
        match connection.call(route, body, (by, timeout), sent).await {
            Ok((status, body)) => {
                connection.note_response(status);
                into_result(address, status, body)
            }
            Err(CallError::NotSent(source)) => Err(unreachable_error(address, source)),
            Err(CallError::Lost(source)) => Err(lost_error(address, source)),
        }
    }

    async fn call_anew(
        &self,
        address: &str,
        route: PeerRoute,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        if let Some(secured) = self.dialer.secured.clone() {
            // The node would read changed files only some seconds later. This fails only while the runtime ends.
            let _ = tokio::task::spawn_blocking(move || secured.refresh(false)).await;
        }
        let (began_at, host) = (Instant::now(), split_address(address).map_or(address, |(host, _)| host));
        let confirmed = tokio::time::timeout(timeout, self.dialer.resolver.confirm(host)).await;
        let late = |_| Err(io::Error::other("no name server has answered yet; if one is only slow, try again"));
        confirmed.unwrap_or_else(late).map_err(|source| unreachable_error(address, source))?;
        let client = Self { slots: Arc::default(), dialer: self.dialer.clone() };
        client.call(address, route, body, timeout.saturating_sub(began_at.elapsed()), &SentFlag::default()).await
    }

    async fn is_gone(&self, address: &str) -> bool {
        let connected = self.dialer.connect(address).await;
        connected.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    }

    async fn call_streaming(
        &self,
        address: &str,
        route: PeerRoute,
        mut body: ByteStream,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        let connected = self.dialer.dial(address).await;
        let stream = connected.map_err(|source| unreachable_error(address, source))?;
        let exchange = async {
            let (reader, mut writer) = tls::split(stream);
            let mut answers = FramedRead::new(reader, codec());
            let send = async {
                while let Some(chunk) = body.next().await {
                    let chunk = chunk?;
                    if !chunk.is_empty() {
                        writer.write_all_buf(&mut encode_frame(0, route.number(), chunk)).await?;
                    }
                }
                writer.write_all_buf(&mut encode_frame(0, route.number(), Bytes::new())).await?;
                writer.flush().await
            };
            // A peer that refuses a snapshot responds before it has read all of it.
            let answer = tokio::select! {
                biased;
                answer = answers.next() => answer,
                sent = send => {
                    sent?;
                    answers.next().await
                }
            };
            let answer = answer.ok_or(io::ErrorKind::UnexpectedEof)??;
            let (_, tag, body) = decode_frame(answer).ok_or(io::ErrorKind::InvalidData)?;
            Ok((Status::from_code(tag).ok_or(io::ErrorKind::InvalidData)?, body))
        };
        let answered = tokio::time::timeout(timeout, exchange).await;
        match answered.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok((status, body)) => into_result(address, status, body),
            Err(source) => Err(lost_error(address, source)),
        }
    }
}

fn into_result(address: &str, status: Status, body: Bytes) -> Result<Bytes, TransportError> {
    let reason = || String::from_utf8_lossy(&body[..body.len().min(REASON_BYTES_MAX)]).into_owned();
    match status {
        Status::Answered => Ok(body),
        Status::Refused => Err(TransportError::Refused { address: address.to_owned(), reason: reason() }),
        Status::Unavailable => Err(lost_error(address, Diagnosis { cause: Cause::Refused, text: reason() }.into())),
        Status::Starting => {
            Err(unreachable_error(address, Diagnosis { cause: Cause::Starting, text: reason() }.into()))
        }
    }
}

fn unreachable_error(address: &str, source: io::Error) -> TransportError {
    TransportError::Unreachable { address: address.to_owned(), source: source.into() }
}

fn lost_error(address: &str, source: io::Error) -> TransportError {
    TransportError::Lost { address: address.to_owned(), source: source.into() }
}

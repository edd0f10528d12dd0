//! Serves the requests of other nodes.

use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use futures_util::stream::{self, FuturesUnordered};
use rollcall_replica::{ByteStream, Patience, PeerRefusal, PeerRoute, PendingNode, Replica};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

use super::caller::Caller;
use super::explain::explained;
use super::receive::{Request, RequestReader};
use super::{HEAD_BYTES, LENGTH_BYTES, PREAMBLE, Status, encode_frame, send, set_socket_options, stall_timeout};
use crate::connections::{Connections, Slot};
use crate::limits::PEER_BODIES_KIB_MAX;
use crate::listener;
use crate::log_limit::LogLimiter;
use crate::tls::{self, AcceptError, Acceptor};

/// A caller sends the preamble at once.
const PREAMBLE_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection closes after this time if no request on it has named this cluster and this node.
pub(super) const STRANGER_TIMEOUT: Duration = Duration::from_secs(5);

/// Round trips for the preamble, and again for the first valid request.
pub(super) const STRANGER_ROUND_TRIPS: u32 = 3;

/// A connection closes after this time without a request, if none is in progress.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// For browsers, and for clients that use the peer port instead of the client port.
const WRONG_PORT: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n\
    This is the peer port of a Rollcall node: it serves nodes only. Clients connect to the other port (`listen`).\n";

/// For a node without TLS in a cluster with TLS.
const NEEDS_TLS: &str =
    "this peer port speaks TLS: give all nodes peer_tls_cert, peer_tls_key and peer_tls_ca, or none";

/// The cluster member that handles the requests of its peers.
pub trait Member: Clone + Send + Sync + 'static {
    /// Whether a request that begins with `head` names this cluster and this node.
    fn is_addressed(&self, route: PeerRoute, head: &[u8]) -> bool;

    /// The peer address of the request's sender, if this node knows it.
    fn sender_address(&self, route: PeerRoute, head: &[u8]) -> Option<String>;

    fn handle_peer(&self, route: PeerRoute, body: Bytes) -> impl Future<Output = Result<Bytes, PeerRefusal>> + Send;

    fn handle_snapshot(&self, body: ByteStream) -> impl Future<Output = Result<Bytes, PeerRefusal>> + Send;

    /// Called when a connection closes that has carried appends.
    fn contact_lost(&self);
}

impl Member for Replica {
    fn is_addressed(&self, route: PeerRoute, head: &[u8]) -> bool {
        self.is_addressed(route, head)
    }

    fn sender_address(&self, route: PeerRoute, head: &[u8]) -> Option<String> {
        self.sender_address(route, head)
    }

    async fn handle_peer(&self, route: PeerRoute, body: Bytes) -> Result<Bytes, PeerRefusal> {
        self.handle_peer(route, body).await
    }

    async fn handle_snapshot(&self, body: ByteStream) -> Result<Bytes, PeerRefusal> {
        self.handle_snapshot(body).await
    }

    fn contact_lost(&self) {
        self.contact_lost();
    }
}

/// Serves the requests of peers. Until the member runs, it tells them to try again later.
#[derive(Clone)]
pub struct PeerService<M = Replica> {
    member: Arc<OnceLock<M>>,
    /// Handles requests before this node has an identity, while it waits to be added to a cluster.
    pending_node: PendingNode,
    /// The memory budget for requests that are not small, over all connections, in KiB.
    budget: Arc<Semaphore>,
    /// Limits warnings about callers that are not peers: any host can connect.
    stranger_warnings: Arc<LogLimiter>,
    tls_warnings: Arc<LogLimiter>,
    patience: Patience,
}

impl<M> Default for PeerService<M> {
    fn default() -> Self {
        Self::with_budget(PEER_BODIES_KIB_MAX)
    }
}

impl<M> PeerService<M> {
    /// `patience` scales the timeouts to the round-trip time between nodes.
    pub fn new(patience: Patience) -> Self {
        Self { patience, ..Self::default() }
    }

    pub(super) fn with_budget(kib: usize) -> Self {
        let budget = Arc::new(Semaphore::new(kib));
        let (member, stranger_warnings, tls_warnings, patience) = Default::default();
        Self { member, pending_node: PendingNode::default(), budget, stranger_warnings, tls_warnings, patience }
    }

    pub(super) fn patience(&self) -> Patience {
        self.patience
    }

    /// Handles peers' requests before the member runs.
    pub fn pending_node(&self) -> PendingNode {
        self.pending_node.clone()
    }

    pub(super) fn budget(&self) -> Arc<Semaphore> {
        self.budget.clone()
    }
}

impl<M: Member> PeerService<M> {
    /// Sets the member. Called once, when it runs.
    pub fn set_member(&self, member: M) {
        assert!(self.member.set(member).is_ok(), "the member was set twice");
    }

    pub(super) fn is_addressed(&self, tag: u8, head: &[u8]) -> bool {
        self.member
            .get()
            .zip(PeerRoute::from_number(tag))
            .is_some_and(|(member, route)| member.is_addressed(route, head))
    }

    /// Returns why the caller may not send this request. None if it may. See [`Caller`].
    fn sender_mismatch(&self, caller: Option<&mut Caller>, tag: u8, body: Option<&Bytes>) -> Option<String> {
        let (caller, member, route) = (caller?, self.member.get()?, PeerRoute::from_number(tag)?);
        caller.mismatch(&member.sender_address(route, body?)?)
    }

    async fn answer(&self, tag: u8, body: Option<Bytes>) -> (Status, Bytes) {
        let Some(member) = self.member.get() else {
            let answered = match PeerRoute::from_number(tag).zip(body) {
                Some((route, body)) => self.pending_node.answer(route, body).await,
                None => None,
            };
            return answered.map_or_else(starting_response, to_response);
        };
        to_response(match (PeerRoute::from_number(tag), body) {
            (None, _) => Err(PeerRefusal::Malformed(format!("there is no peer route {tag}"))),
            (Some(_), None) => Err(PeerRefusal::Misdirected(NOT_ADDRESSED.to_owned())),
            (Some(route), Some(body)) => member.handle_peer(route, body).await,
        })
    }

    /// Receives a snapshot: the frames of this connection until an empty one.
    async fn snapshot(
        &self,
        first: Request,
        requests: &mut Pin<&mut impl futures_util::Stream<Item = io::Result<Request>>>,
    ) -> (Status, Bytes) {
        let Some(member) = self.member.get() else { return starting_response() };
        let Some(first_chunk) = first.body.filter(|_| first.from_member) else {
            return to_response(Err(PeerRefusal::Misdirected(NOT_ADDRESSED.to_owned())));
        };
        drop(first.permit);
        let (chunks, body) = tokio::sync::mpsc::channel(1);
        let receive = async {
            let mut next = Ok(first_chunk);
            loop {
                let ended = next.as_ref().is_ok_and(Bytes::is_empty);
                if ended || chunks.send(next).await.is_err() {
                    break;
                }
                next = match requests.next().await {
                    Some(request) => {
                        request.and_then(|request| request.body.ok_or(io::ErrorKind::InvalidData.into()))
                    }
                    None => Err(io::ErrorKind::TimedOut.into()),
                };
            }
            drop(chunks);
            // The stream has ended, but the member may still be installing the snapshot.
            std::future::pending::<()>().await;
        };
        let body = stream::unfold(body, async |mut body| body.recv().await.map(|chunk| (chunk, body)));
        tokio::select! {
            answered = member.handle_snapshot(Box::pin(body)) => to_response(answered),
            () = receive => unreachable!("it waits for ever"),
        }
    }
}

const NOT_ADDRESSED: &str = "a request of this size must name this cluster and this node";

fn starting_response() -> (Status, Bytes) {
    (Status::Starting, Bytes::from_static(b"this node is starting"))
}

fn to_response(answered: Result<Bytes, PeerRefusal>) -> (Status, Bytes) {
    let refusal = match answered {
        Ok(body) => return (Status::Answered, body),
        Err(refusal) => refusal,
    };
    let status = match &refusal {
        PeerRefusal::Misdirected(_) | PeerRefusal::Malformed(_) | PeerRefusal::HangingDisk(_) => Status::Refused,
        PeerRefusal::Unavailable(_) => Status::Unavailable,
    };
    (status, Bytes::from(refusal.to_string()))
}

/// Serves peers until `stop` is cancelled.
pub async fn serve<M: Member>(
    listener: TcpListener,
    acceptor: Acceptor,
    admitted: Connections,
    stop: CancellationToken,
    service: PeerService<M>,
) {
    let connection = {
        let stop = stop.clone();
        move |stream: TcpStream, slot: Slot, abort: CancellationToken| {
            let (service, acceptor, stop) = (service.clone(), acceptor.clone(), stop.clone());
            async move {
                let served = tokio::select! {
                    biased;
                    served = connection(stream, &slot, acceptor, service, stop) => served,
                    () = slot.evicted() => Ok(()),
                    () = abort.cancelled() => Ok(()),
                };
                if let Err(error) = served {
                    tracing::debug!(%error, "a peer connection ended");
                }
            }
        }
    };
    listener::serve(vec![listener], admitted, stop, connection).await;
}

/// Tells the member when a connection closes that has carried appends.
struct ContactGuard<'a, M: Member> {
    service: &'a PeerService<M>,
    stop: &'a CancellationToken,
    carried_appends: bool,
}

impl<M: Member> Drop for ContactGuard<'_, M> {
    fn drop(&mut self) {
        if self.carried_appends
            && !self.stop.is_cancelled()
            && let Some(member) = self.service.member.get()
        {
            member.contact_lost();
        }
    }
}

async fn connection<M: Member>(
    stream: TcpStream,
    slot: &Slot,
    acceptor: Acceptor,
    service: PeerService<M>,
    stop: CancellationToken,
) -> io::Result<()> {
    let patience = service.patience();
    let (preamble_timeout, stall) = (patience.wait(PREAMBLE_TIMEOUT, STRANGER_ROUND_TRIPS), stall_timeout(patience));
    set_socket_options(&stream, patience);
    let from = stream.peer_addr().ok();
    let warns = || service.tls_warnings.admit_rarely(Instant::now());
    let mut stream = match acceptor.accept(stream, slot).await {
        Ok(stream) => stream,
        Err(AcceptError::NotTls(stream)) => {
            if let Some(untold) = warns() {
                tracing::warn!(?from, untold, "a caller without TLS uses the peer port");
            }
            return reject_plain(stream, preamble_timeout).await;
        }
        Err(AcceptError::Handshake(error)) => {
            if let Some(untold) = warns() {
                tracing::warn!(?from, error = %explained(error), untold, "a TLS handshake on the peer port failed");
            }
            return Ok(());
        }
    };
    let mut received = [0; PREAMBLE.len()];
    let read = tokio::time::timeout(preamble_timeout, stream.read_exact(&mut received)).await;
    let Ok(Ok(_)) = read else { return Ok(()) };
    if received != *PREAMBLE {
        if let Some(untold) = service.stranger_warnings.admit(Instant::now()) {
            tracing::warn!(?from, untold, "a caller on the peer port is not a node of this version");
        }
        return match stream {
            Either::Left(stream) => tls::reject(stream, WRONG_PORT).await,
            // A caller with a node's certificate needs no explanation.
            Either::Right(_) => Ok(()),
        };
    }
    let mut caller = Caller::from_stream(&stream);
    let (reader, mut writer) = tls::split(stream);
    if caller.is_some() {
        send(&mut writer, &PREAMBLE[..], stall).await?;
    }
    let mut requests = pin!(RequestReader::new(reader, service.clone()).into_stream());
    let mut in_progress = FuturesUnordered::new();
    let mut accepts_requests = true;
    // A connection that has carried a request never yields. That of a stranger soon ends anyway.
    let mut busy = None;
    let mut contact = ContactGuard { service: &service, stop: &stop, carried_appends: false };
    // Handlers run within this task, so that a response costs at most one wake-up.
    loop {
        tokio::select! {
            biased;
            Some((number, status, body)) = in_progress.next() => {
                let status: Status = status;
                send(&mut writer, encode_frame(number, status.code(), body), stall).await?;
            }
            request = requests.next(), if accepts_requests => {
                let Some(request) = request.transpose()? else {
                    // A peer that still needs a connection opens another one.
                    contact.carried_appends = false;
                    accepts_requests = false;
                    continue;
                };
                busy.get_or_insert_with(|| slot.busy());
                let (number, route) = (request.number, PeerRoute::from_number(request.tag));
                contact.carried_appends |= request.from_member && route == Some(PeerRoute::Append);
                if let Some(reason) = service.sender_mismatch(caller.as_mut(), request.tag, request.body.as_ref()) {
                    tracing::warn!(?from, reason, "a peer's request was refused");
                    // Other requests on this connection go on. A node that has moved sends many kinds of requests. At
                    // first only the one that reports its new address is accepted.
                    send(&mut writer, encode_frame(number, Status::Refused.code(), reason.into()), stall).await?;
                    continue;
                }
                if route == Some(PeerRoute::Snapshot) {
                    let (status, body) = service.snapshot(request, &mut requests).await;
                    return send(&mut writer, encode_frame(number, status.code(), body), stall).await;
                }
                let service = &service;
                in_progress.push(async move {
                    let (status, body) = service.answer(request.tag, request.body).await;
                    drop(request.permit);
                    (number, status, body)
                });
            }
            () = stop.cancelled(), if accepts_requests => accepts_requests = false,
            else => return Ok(()),
        }
    }
}

/// Says why TLS is needed: to a node in a peer response, to others in an HTTP response.
async fn reject_plain(mut stream: TcpStream, timeout: Duration) -> io::Result<()> {
    let mut received = [0; PREAMBLE.len()];
    let read = tokio::time::timeout(timeout, stream.read_exact(&mut received)).await;
    let Ok(Ok(_)) = read else { return Ok(()) };
    if received != *PREAMBLE {
        return tls::reject(stream, WRONG_PORT).await;
    }
    let mut head = [0; LENGTH_BYTES + HEAD_BYTES];
    let asked = tokio::time::timeout(timeout, stream.read_exact(&mut head)).await;
    let Ok(Ok(_)) = asked else { return Ok(()) };
    let number = (&head[LENGTH_BYTES..]).get_u32();
    let mut answer = encode_frame(number, Status::Refused.code(), Bytes::from_static(NEEDS_TLS.as_bytes()));
    let answer = answer.copy_to_bytes(answer.remaining());
    tls::reject(stream, &answer).await
}

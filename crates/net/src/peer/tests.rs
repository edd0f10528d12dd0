//! Client and server of the peer protocol, over real sockets.

mod outlived;
mod secured;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use rollcall_names::Resolver;
use rollcall_replica::{ByteStream, Patience, PeerRefusal, PeerRoute, SentFlag, Transport, TransportError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::codec::FramedRead;
use tokio_util::sync::CancellationToken;

use super::serve::{Member, STRANGER_TIMEOUT};
use super::{PREAMBLE, PeerClient, PeerService, Status, codec, decode_frame, encode_frame, serve};
use crate::connections::Connections;
use crate::files::FileBudget;
use crate::limits::{PEER_BODY_BYTES_MAX, PEER_REQUESTS_MAX, PEER_SMALL_BYTES_MAX};
use crate::tls::Acceptor;

const PATIENCE: Duration = Duration::from_secs(60);
const INFO: u8 = PeerRoute::Info as u8;

/// Answers each request addressed to it with the length of its body, once a permit is free.
#[derive(Clone)]
struct Echo {
    permits: Arc<Semaphore>,
    started: Arc<AtomicUsize>,
    contacts_lost: Arc<AtomicUsize>,
}

impl Echo {
    fn new(permits: usize) -> Self {
        let permits = Arc::new(Semaphore::new(permits));
        Self { permits, started: Arc::default(), contacts_lost: Arc::default() }
    }

    async fn has_begun(&self, requests: usize) {
        until("requests to begin", || self.started.load(SeqCst) >= requests).await;
    }
}

impl Member for Echo {
    fn is_addressed(&self, _route: PeerRoute, head: &[u8]) -> bool {
        head.starts_with(b"to you")
    }

    fn sender_address(&self, _route: PeerRoute, body: &[u8]) -> Option<String> {
        let sender = body.strip_prefix(b"to you from ").filter(|sender| !sender.is_empty())?;
        Some(String::from_utf8_lossy(sender).into_owned())
    }

    async fn handle_peer(&self, route: PeerRoute, body: Bytes) -> Result<Bytes, PeerRefusal> {
        if !self.is_addressed(route, &body) {
            return Err(PeerRefusal::Misdirected("to another".to_owned()));
        }
        self.started.fetch_add(1, SeqCst);
        self.permits.acquire().await.expect("never closed").forget();
        Ok(Bytes::from(body.len().to_string()))
    }

    async fn handle_snapshot(&self, mut body: ByteStream) -> Result<Bytes, PeerRefusal> {
        let mut bytes = 0;
        while let Some(chunk) = body.next().await {
            bytes += chunk.map_err(|error| PeerRefusal::Malformed(error.to_string()))?.len();
        }
        Ok(Bytes::from(bytes.to_string()))
    }

    fn contact_lost(&self) {
        self.contacts_lost.fetch_add(1, SeqCst);
    }
}

async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

async fn serve_plain(service: PeerService<Echo>) -> (String, CancellationToken, JoinHandle<()>) {
    serve_with(Acceptor::default(), service).await
}

async fn serve_with(acceptor: Acceptor, service: PeerService<Echo>) -> (String, CancellationToken, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    let stop = CancellationToken::new();
    let peers = Connections::new("peer", FileBudget::default().peers);
    let server = tokio::spawn(serve(listener, acceptor, peers, stop.clone(), service));
    (address, stop, server)
}

/// A running member with a memory budget of `budget_kib`.
async fn member(echo: &Echo, budget_kib: usize) -> (String, PeerService<Echo>, CancellationToken, JoinHandle<()>) {
    let service = PeerService::with_budget(budget_kib);
    service.set_member(echo.clone());
    let (address, stop, server) = serve_plain(service.clone()).await;
    (address, service, stop, server)
}

/// A caller that writes its bytes by hand.
struct Caller(TcpStream);

impl Caller {
    async fn new(address: &str) -> Self {
        let mut stream = TcpStream::connect(address).await.expect("a listener");
        stream.write_all(PREAMBLE).await.expect("written");
        Self(stream)
    }

    /// Sends the start of a frame, as if `length` bytes of body followed.
    async fn announce(&mut self, number: u32, tag: u8, length: usize) {
        let mut head = BytesMut::new();
        head.put_u32(u32::try_from(5 + length).expect("a length"));
        head.put_u32(number);
        head.put_u8(tag);
        self.0.write_all(&head).await.expect("written");
    }

    async fn ask(&mut self, number: u32, tag: u8, body: &[u8]) {
        self.announce(number, tag, body.len()).await;
        self.0.write_all(body).await.expect("written");
    }

    /// None if the connection ends.
    async fn answer(&mut self) -> Option<(u32, Status, Bytes)> {
        let length = self.0.read_u32().await.ok()? as usize;
        let mut frame = BytesMut::zeroed(length);
        self.0.read_exact(&mut frame).await.ok()?;
        let (number, tag, body) = decode_frame(frame).expect("a frame");
        Some((number, Status::from_code(tag).expect("a status"), body))
    }
}

fn addressed(bytes: usize) -> Vec<u8> {
    let mut body = b"to you".to_vec();
    body.resize(bytes, 0);
    body
}

#[tokio::test]
async fn call_reports_unreachable_if_nobody_listens() {
    let reserved = TcpSocket::new_v4().expect("a socket");
    reserved.bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
    let free = reserved.local_addr().expect("an address");
    let sent = SentFlag::default();
    let call = PeerClient::default().call(&free.to_string(), PeerRoute::Info, Bytes::new(), PATIENCE, &sent).await;
    assert!(matches!(call, Err(TransportError::Unreachable { .. })), "{call:?}");
}

#[tokio::test]
async fn call_finds_its_peer_after_a_lookup_slower_than_the_connect_timeout() {
    let (address, _edge, stop, server) = member(&Echo::new(1), 64).await;
    let (mut client, answers) = (PeerClient::default(), Arc::new(Semaphore::new(0)));
    let held = answers.clone();
    client.dialer.resolver = Resolver::with_lookup(move |host| {
        assert_eq!(host, "peer.example");
        let held = held.clone();
        async move {
            let _answered = held.acquire().await;
            Ok(vec![([127, 0, 0, 1], 0).into()])
        }
    });
    let peer = address.replace("127.0.0.1", "peer.example");
    let late = call(&client, &peer, "to you").await;
    assert!(matches!(late, Err(TransportError::Unreachable { .. })), "{late:?}");
    answers.add_permits(1);
    assert_eq!(call(&client, &peer, "to you").await.expect("the look-up went on"), "6");
    stop.cancel();
    server.await.unwrap();
}

#[tokio::test]
async fn starting_member_is_unreachable_so_nothing_was_done() {
    let (address, stop, server) = serve_plain(PeerService::default()).await;
    let client = PeerClient::default();
    for bytes in [0, 10, PEER_BODY_BYTES_MAX] {
        let body = Bytes::from(addressed(bytes));
        let call = client.call(&address, PeerRoute::Propose, body, PATIENCE, &SentFlag::default()).await;
        let Err(TransportError::Unreachable { source, .. }) = call else { panic!("{bytes} bytes: {call:?}") };
        assert_eq!(source.to_string(), "this node is starting");
    }
    let body = stream::iter([Ok(Bytes::from_static(b"snap")), Ok(Bytes::from_static(b"shot"))]);
    let call = client.call_streaming(&address, PeerRoute::Snapshot, Box::pin(body), PATIENCE).await;
    assert!(matches!(call, Err(TransportError::Unreachable { .. })), "{call:?}");
    stop.cancel();
    server.await.unwrap();
}

#[tokio::test]
async fn http_client_on_the_peer_port_is_told_so() {
    let (address, _stop, _server) = serve_plain(PeerService::default()).await;
    let mut stream = TcpStream::connect(&address).await.unwrap();
    stream.write_all(b"GET /api/services HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 400 ") && answer.contains("peer port"), "{answer}");
}

#[tokio::test]
async fn p11_malformed_bytes_end_only_their_own_connection() {
    let (address, _edge, _stop, _server) = member(&Echo::new(1), 64).await;
    let too_large = u32::try_from(5 + PEER_BODY_BYTES_MAX + 1).unwrap().to_be_bytes();
    for noise in [&[0_u8; 64][..], &[0xff; 64], &[0, 0, 0, 2, 1, 1, 0, 0, 0], &[&too_large[..], &[0; 5]].concat()] {
        let mut caller = Caller::new(&address).await;
        caller.0.write_all(noise).await.unwrap();
        assert!(caller.answer().await.is_none(), "{noise:?}");
    }
    assert_eq!(call(&PeerClient::default(), &address, "to you").await.unwrap(), "6");
}

#[tokio::test]
async fn p11_strangers_use_no_memory_budget_and_members_get_through() {
    let echo = Echo::new(10);
    // The budget is zero.
    let (address, service, _stop, _server) = member(&echo, 0).await;
    let mut stranger = Caller::new(&address).await;
    stranger.ask(1, INFO, &vec![7; PEER_BODY_BYTES_MAX]).await;
    let (number, status, reason) = stranger.answer().await.unwrap();
    assert_eq!((number, status), (1, Status::Refused), "{reason:?}");
    stranger.ask(2, PeerRoute::Snapshot as u8, b"small").await;
    assert_eq!(stranger.answer().await.unwrap().1, Status::Refused);
    assert_eq!(echo.started.load(SeqCst), 0);
    let mut caller = Caller::new(&address).await;
    caller.ask(3, INFO, &addressed(PEER_SMALL_BYTES_MAX)).await;
    assert_eq!(caller.answer().await.unwrap(), (3, Status::Answered, Bytes::from("4096")));
    service.budget().add_permits(5);
    caller.ask(4, INFO, &addressed(PEER_SMALL_BYTES_MAX + 1)).await;
    assert_eq!(caller.answer().await.unwrap(), (4, Status::Answered, Bytes::from("4097")));
}

#[tokio::test]
async fn p11_memory_budget_covers_all_connections() {
    let echo = Echo::new(0);
    let (address, service, _stop, _server) = member(&echo, 1_024).await;
    let (mut first, mut second) = (Caller::new(&address).await, Caller::new(&address).await);
    first.ask(1, INFO, &addressed(600 << 10)).await;
    echo.has_begun(1).await;
    assert_eq!(service.budget().available_permits(), 424);
    // The second request waits for memory until the first is answered.
    second.ask(2, INFO, &addressed(600 << 10)).await;
    until("the rest to be taken", || service.budget().available_permits() < 424).await;
    assert_eq!(echo.started.load(SeqCst), 1);
    echo.permits.add_permits(2);
    assert_eq!(first.answer().await.unwrap().0, 1);
    assert_eq!(second.answer().await.unwrap().0, 2);
    until("the room to be given back", || service.budget().available_permits() == 1_024).await;
}

#[tokio::test]
async fn p11_memory_is_taken_as_bytes_arrive_and_freed_when_the_sender_stalls() {
    let echo = Echo::new(10);
    let (address, service, _stop, _server) = member(&echo, 10_000).await;
    let mut idle = Caller::new(&address).await;
    idle.ask(1, PeerRoute::Append as u8, &addressed(10)).await;
    assert_eq!(idle.answer().await.unwrap().0, 1);
    let mut caller = Caller::new(&address).await;
    caller.announce(1, PeerRoute::Append as u8, PEER_BODY_BYTES_MAX).await;
    caller.0.write_all(&addressed(100 << 10)).await.unwrap();
    until("room to be taken", || service.budget().available_permits() < 10_000 - 100).await;
    assert!(service.budget().available_permits() > 10_000 - 2 * 100, "{}", service.budget().available_permits());
    assert!(caller.answer().await.is_none());
    until("the room to be given back", || service.budget().available_permits() == 10_000).await;
    assert_eq!(echo.started.load(SeqCst), 1);
    // An older connection is still open, so it was not the idle timeout that closed the stalled one.
    idle.ask(2, INFO, b"to you").await;
    assert_eq!(idle.answer().await.unwrap().0, 2);
}

#[tokio::test]
async fn p11_stranger_loses_its_connection_and_member_keeps_it() {
    let echo = Echo::new(10);
    let (address, _edge, _stop, _server) = member(&echo, 64).await;
    let append = PeerRoute::Append as u8;
    let started = Instant::now();
    let (mut silent, mut junk) = (Caller::new(&address).await, Caller::new(&address).await);
    let mut caller = Caller::new(&address).await;
    caller.ask(1, append, &addressed(10)).await;
    assert_eq!(caller.answer().await.unwrap().0, 1);
    let junk_ended = async {
        let mut pace = tokio::time::interval(Duration::from_millis(100));
        junk.ask(1, append, b"junk").await;
        while junk.answer().await.is_some() && junk.0.write_all(&[0, 0, 0, 6, 0, 0, 0, 1, append, 0]).await.is_ok() {
            pace.tick().await;
        }
    };
    let (silent_ended, ()) = tokio::join!(silent.answer(), junk_ended);
    assert!(silent_ended.is_none());
    assert!(started.elapsed() >= STRANGER_TIMEOUT, "{:?}", started.elapsed());
    assert_eq!(echo.contacts_lost.load(SeqCst), 0, "only the loss of a member is reported");
    caller.ask(2, INFO, b"to you").await;
    assert_eq!(caller.answer().await.unwrap().0, 2);
    drop(caller);
    until("the loss of a member to be noticed", || echo.contacts_lost.load(SeqCst) == 1).await;
}

#[tokio::test]
async fn p11_connection_has_a_bounded_number_of_requests_in_progress() {
    let echo = Echo::new(0);
    let (address, _edge, _stop, _server) = member(&echo, 64).await;
    let (mut caller, mut other) = (Caller::new(&address).await, Caller::new(&address).await);
    for number in 0..PEER_REQUESTS_MAX + 2 {
        caller.ask(u32::try_from(number).unwrap(), INFO, b"to you").await;
    }
    echo.has_begun(PEER_REQUESTS_MAX).await;
    // The limit holds for each connection: another one still gets through.
    other.ask(0, INFO, b"to you").await;
    echo.has_begun(PEER_REQUESTS_MAX + 1).await;
    assert_eq!(echo.started.load(SeqCst), PEER_REQUESTS_MAX + 1);
    // Each response admits one more request.
    echo.permits.add_permits(1);
    assert!(caller.answer().await.is_some());
    echo.has_begun(PEER_REQUESTS_MAX + 2).await;
    assert_eq!(echo.started.load(SeqCst), PEER_REQUESTS_MAX + 2);
    echo.permits.add_permits(PEER_REQUESTS_MAX + 2);
    for _ in 0..PEER_REQUESTS_MAX + 1 {
        assert!(caller.answer().await.is_some());
    }
}

#[tokio::test]
async fn shutdown_answers_requests_in_progress_and_starts_no_others() {
    let echo = Echo::new(0);
    let (address, _edge, stop, server) = member(&echo, 64).await;
    let mut caller = Caller::new(&address).await;
    caller.ask(1, PeerRoute::Append as u8, b"to you").await;
    echo.has_begun(1).await;
    stop.cancel();
    until("the port to close", || std::net::TcpStream::connect(&address).is_err()).await;
    caller.ask(2, INFO, b"to you").await;
    echo.permits.add_permits(2);
    assert_eq!(caller.answer().await.unwrap().0, 1);
    assert!(caller.answer().await.is_none());
    server.await.unwrap();
    assert_eq!(echo.started.load(SeqCst), 1);
    assert_eq!(echo.contacts_lost.load(SeqCst), 0, "this node stopped, not the leader");
}

#[tokio::test]
async fn snapshot_arrives_in_pieces_of_any_size() {
    let (address, service, _stop, _server) = member(&Echo::new(0), 16_384).await;
    let chunks = [addressed(100), vec![1; 2 << 20], Vec::new(), vec![2; 1 << 20]];
    let body = stream::iter(chunks.map(|chunk| Ok(Bytes::from(chunk))));
    let call = PeerClient::default().call_streaming(&address, PeerRoute::Snapshot, Box::pin(body), PATIENCE).await;
    assert_eq!(call.unwrap(), (100 + (3 << 20)).to_string());
    until("the room to be given back", || service.budget().available_permits() == 16_384).await;
}

/// A peer that answers each frame as `answers` says. The closure gets the number of the connection, the number of the
/// request, and the body. Serves one connection at a time.
async fn stub(mut answers: impl FnMut(usize, u32, Bytes) -> Vec<(u32, Bytes)> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    tokio::spawn(async move {
        for connection in 0.. {
            let Ok((mut stream, _)) = listener.accept().await else { return };
            let mut said = [0; PREAMBLE.len()];
            stream.read_exact(&mut said).await.expect("a preamble");
            let (reader, mut writer) = stream.into_split();
            let mut frames = FramedRead::new(reader, codec());
            while let Some(Ok(next)) = frames.next().await {
                let (number, _, body) = decode_frame(next).expect("a frame");
                if body.as_ref() == b"hang up" {
                    break;
                }
                for (number, body) in answers(connection, number, body) {
                    let mut answer = encode_frame(number, Status::Answered.code(), body);
                    writer.write_all_buf(&mut answer).await.expect("written");
                }
            }
        }
    });
    address
}

async fn call(client: &PeerClient, address: &str, body: &'static str) -> Result<Bytes, TransportError> {
    client.call(address, PeerRoute::Info, Bytes::from(body), PATIENCE, &SentFlag::default()).await
}

#[tokio::test]
async fn broken_connection_is_replaced_and_its_call_reported_as_lost() {
    let address = stub(|_, number, body| vec![(number, body)]).await;
    let client = PeerClient::default();
    assert_eq!(call(&client, &address, "one").await.unwrap(), "one");
    let lost = call(&client, &address, "hang up").await;
    assert!(matches!(lost, Err(TransportError::Lost { .. })), "{lost:?}");
    assert_eq!(call(&client, &address, "two").await.unwrap(), "two");
}

#[tokio::test]
async fn responses_in_any_order_reach_their_calls() {
    let mut held = Vec::new();
    let address = stub(move |_, number, body| {
        held.push((number, body));
        if held.len() < 3 { Vec::new() } else { held.drain(..).rev().collect() }
    })
    .await;
    let client = PeerClient::default();
    let calls =
        tokio::join!(call(&client, &address, "a"), call(&client, &address, "b"), call(&client, &address, "c"));
    assert_eq!((calls.0.unwrap(), calls.1.unwrap(), calls.2.unwrap()), ("a".into(), "b".into(), "c".into()));
}

#[tokio::test]
async fn silent_connection_is_closed() {
    let address =
        stub(|connection, number, body| if connection == 0 { Vec::new() } else { vec![(number, body)] }).await;
    let (client, sent) = (PeerClient::default(), SentFlag::default());
    let silent = client.call(&address, PeerRoute::Info, Bytes::from("a"), Duration::from_secs(2), &sent).await;
    assert!(matches!(silent, Err(TransportError::Lost { .. })), "{silent:?}");
    // The stub accepts the next connection only after the silent one has closed.
    assert_eq!(call(&client, &address, "b").await.unwrap(), "b");
}

#[tokio::test]
async fn abandoned_call_leaves_the_connection_usable() {
    let address = stub(|connection, number, body| {
        if body.as_ref() == b"silence" { Vec::new() } else { vec![(number, Bytes::from(format!("{connection}")))] }
    })
    .await;
    let client = PeerClient::default();
    assert_eq!(call(&client, &address, "a").await.unwrap(), "0");
    tokio::select! {
        biased;
        answer = call(&client, &address, "silence") => panic!("{answer:?}"),
        () = tokio::task::yield_now() => {}
    }
    assert_eq!(call(&client, &address, "b").await.unwrap(), "0");
}

/// A peer with a small receive buffer, so that the test decides when bytes move.
struct Narrow {
    listener: TcpListener,
    address: String,
}

/// More than the kernel buffers on both sides of a connection to a [`Narrow`] peer.
const LARGE: usize = 4 << 20;

impl Narrow {
    fn new() -> Self {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_recv_buffer_size(32 << 10).expect("a small buffer");
        socket.bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
        let listener = socket.listen(8).expect("a listener");
        let address = listener.local_addr().expect("an address").to_string();
        Self { listener, address }
    }

    /// Accepts a connection on which a call has begun. A large call does not fit into the buffers.
    async fn accept(&self) -> TcpStream {
        let (mut stream, _) = self.listener.accept().await.expect("a caller");
        stream.read_exact(&mut [0; PREAMBLE.len()]).await.expect("a preamble");
        // Not `readable`, which may still report the preamble.
        stream.peek(&mut [0]).await.expect("a call");
        stream
    }
}

/// Reads one frame and answers with the length of its body.
async fn answer_one(stream: &mut TcpStream, pause: Duration) -> usize {
    let length = stream.read_u32().await.expect("a length") as usize;
    let mut frame = vec![0; length];
    let mut pace = tokio::time::interval(pause);
    for piece in frame.chunks_mut(64 << 10) {
        stream.read_exact(piece).await.expect("a piece");
        pace.tick().await;
    }
    let (number, _, body) = decode_frame(frame.as_slice().into()).expect("a frame");
    let mut answer = super::encode_frame(number, Status::Answered.code(), Bytes::from(body.len().to_string()));
    stream.write_all_buf(&mut answer).await.expect("written");
    body.len()
}

fn large_call<'a>(
    client: &'a PeerClient,
    peer: &'a Narrow,
    timeout: Duration,
    sent: &'a SentFlag,
) -> Pin<Box<impl Future<Output = Result<Bytes, TransportError>> + use<'a>>> {
    Box::pin(client.call(&peer.address, PeerRoute::Info, Bytes::from(vec![0; LARGE]), timeout, sent))
}

#[tokio::test]
async fn slow_call_succeeds_while_bytes_move() {
    let (client, sent, peer) = (PeerClient::default(), SentFlag::default(), Narrow::new());
    let timeout = Duration::from_secs(3);
    let started = Instant::now();
    let (called, _) = tokio::join!(large_call(&client, &peer, timeout, &sent), async {
        answer_one(&mut peer.accept().await, Duration::from_millis(120)).await
    });
    assert_eq!(called.unwrap(), LARGE.to_string());
    assert!(started.elapsed() > 2 * timeout, "too fast to prove anything: {:?}", started.elapsed());
}

#[tokio::test]
async fn call_abandoned_during_its_write_is_still_written_completely() {
    let (client, sent, peer) = (PeerClient::default(), SentFlag::default(), Narrow::new());
    let mut given_up = large_call(&client, &peer, PATIENCE, &sent);
    let mut stream = tokio::select! {
        answer = given_up.as_mut() => panic!("{answer:?}"),
        stream = peer.accept() => stream,
    };
    drop(given_up);
    // The next call uses the same connection.
    let (next, bodies) = tokio::join!(call(&client, &peer.address, "next"), async {
        [
            answer_one(&mut stream, Duration::from_micros(1)).await,
            answer_one(&mut stream, Duration::from_micros(1)).await,
        ]
    });
    assert_eq!((next.unwrap(), bodies), (Bytes::from("4"), [LARGE, 4]));
}

#[tokio::test]
async fn half_written_frame_closes_the_connection() {
    let (client, sent, peer) = (PeerClient::default(), SentFlag::default(), Narrow::new());
    let mut stalled = large_call(&client, &peer, Duration::from_secs(2), &sent);
    let mut stream = tokio::select! {
        answer = stalled.as_mut() => panic!("{answer:?}"),
        stream = peer.accept() => stream,
    };
    // Meanwhile another call waits for its turn in vain. Nothing of it is sent.
    let waiting = SentFlag::default();
    let body = Bytes::from("waits");
    let (stalled, waited) =
        tokio::join!(stalled, client.call(&peer.address, PeerRoute::Info, body, Duration::from_millis(50), &waiting));
    assert!(matches!(waited, Err(TransportError::Unreachable { .. })), "{waited:?}");
    assert!(matches!(stalled, Err(TransportError::Lost { .. })), "{stalled:?}");
    let (next, _) = tokio::join!(call(&client, &peer.address, "next"), async {
        answer_one(&mut peer.accept().await, Duration::from_micros(1)).await
    });
    assert_eq!(next.unwrap(), "4");
    let mut rest = Vec::new();
    stream.read_to_end(&mut rest).await.unwrap();
    assert!(rest.len() < LARGE, "the whole frame arrived");
}

#[tokio::test]
async fn call_that_times_out_before_its_turn_disturbs_no_other() {
    let (client, sent, peer) = (PeerClient::default(), SentFlag::default(), Narrow::new());
    let mut moving = large_call(&client, &peer, PATIENCE, &sent);
    let mut stream = tokio::select! {
        answer = moving.as_mut() => panic!("{answer:?}"),
        stream = peer.accept() => stream,
    };
    let waiting = SentFlag::default();
    let body = Bytes::from("waits");
    let waited = client.call(&peer.address, PeerRoute::Info, body, Duration::from_millis(50), &waiting).await;
    assert!(matches!(waited, Err(TransportError::Unreachable { .. })), "{waited:?}");
    let (moved, _) = tokio::join!(moving, answer_one(&mut stream, Duration::from_micros(1)));
    assert_eq!(moved.unwrap(), LARGE.to_string());
}

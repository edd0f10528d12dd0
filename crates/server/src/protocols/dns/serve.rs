//! Serves the DNS port: single queries over UDP, and several on each connection over TCP (RFC 7766).

use std::io;
use std::io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use rollcall_net::connections::{self, Slot};
use rollcall_net::listener;
use rollcall_net::port::BoundPort;
use rollcall_node::{Node, Share, WorkKind, pause};
use rustix::net::SendFlags;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::OwnedReadHalf;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Zone;
use super::answer::QueryTransport;
use super::limits::Connections;

/// Much more than a query with all options needs.
const QUERY_BYTES_MAX: usize = 4_096;

/// The node closes a connection on which no query arrives, or no answer is read, for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after an error of one packet.
const ERROR_PAUSE: Duration = Duration::from_millis(50);

/// How long the thread for UDP may take to notice that it must end.
const STOP_INTERVAL: Duration = Duration::from_millis(50);

/// How many answers by UDP may wait for the addresses of host names. Each takes some kilobytes, for 2 s at most.
const UDP_WAITING_MAX: usize = 1_024;

/// The same for each connection. Further queries stay unread meanwhile.
const TCP_WAITING_MAX: usize = 16;

static CONNECTIONS: WorkKind = WorkKind::new();

pub(super) async fn serve(
    BoundPort { address, tcp, udp, connections }: BoundPort,
    node: Node,
    zone: Arc<Zone>,
    stop: CancellationToken,
) {
    let _ = zone.metrics.dropped.port.set(address);
    // The thread also ends if the runtime ends first, and drops this future.
    let ending = stop.child_token();
    let _ended = ending.clone().drop_guard();
    let queries = async {
        let Some(socket) = udp else { return };
        let waiting = TaskTracker::new();
        let (node, zone, tasks) = (node.clone(), zone.clone(), waiting.clone());
        let served = tokio::task::spawn_blocking(move || serve_udp(socket, &node, &zone, &tasks, &ending)).await;
        waiting.close();
        waiting.wait().await;
        if let Err(panicked) = served {
            std::panic::resume_unwind(panicked.into_panic());
        }
    };
    let accepted = async {
        let Some(listener) = tcp else { return };
        serve_tcp(listener, connections, &node, &zone, &stop).await;
    };
    tokio::join!(queries, accepted);
}

/// Answers one query after the other. While there are too many, the kernel drops some. An answer that must wait for
/// name servers becomes one of `tasks`.
///
/// Runs on a thread of its own. A thread waits for a query and receives it in one system call, and a task needs three.
fn serve_udp(socket: UdpSocket, node: &Node, zone: &Arc<Zone>, tasks: &TaskTracker, stop: &CancellationToken) {
    let socket = Arc::new(socket.into_std().expect("the runtime releases an open socket"));
    let waiting = socket.set_nonblocking(false).and_then(|()| socket.set_read_timeout(Some(STOP_INTERVAL)));
    waiting.expect("an open socket accepts these options");
    let (mut query, mut octets) = ([0; QUERY_BYTES_MAX], Vec::new());
    while !stop.is_cancelled() {
        let (bytes, from) = match socket.recv_from(&mut query) {
            Ok(received) => received,
            Err(error) if matches!(error.kind(), WouldBlock | TimedOut | Interrupted) => continue,
            Err(_) => {
                std::thread::sleep(ERROR_PAUSE);
                continue;
            }
        };
        let draft = zone.draft(node, &query[..bytes], from.ip(), QueryTransport::Udp, std::mem::take(&mut octets));
        let Some(draft) = draft else { continue };
        if !draft.may_wait() {
            octets = zone.encode(draft);
            send(&socket, &octets, from, zone);
            continue;
        }
        let mut sending = Box::pin({
            let (node, zone, socket) = (node.clone(), zone.clone(), socket.clone());
            async move { send(&socket, &zone.finish(&node, draft).await, from, &zone) }
        });
        // Names that the node remembers need no task, so slow ones cannot take their place.
        if sending.as_mut().now_or_never().is_some() {
            continue;
        }
        if tasks.len() < UDP_WAITING_MAX {
            tasks.spawn(sending);
        } else {
            zone.metrics.dropped.count.inc();
        }
    }
}

/// If there is no room for the answer, the client asks again.
fn send(socket: &std::net::UdpSocket, answer: &[u8], to: SocketAddr, zone: &Zone) {
    if rustix::net::sendto(socket, answer, SendFlags::DONTWAIT, &to).is_err() {
        zone.metrics.dropped.count.inc();
    }
}

async fn serve_tcp(
    listener: TcpListener,
    admitted: connections::Connections,
    node: &Node,
    zone: &Arc<Zone>,
    stop: &CancellationToken,
) {
    let connections = Connections::default();
    let serve_one = |stream: TcpStream, slot: Slot, _| {
        let from = stream.peer_addr().ok().map(|from| from.ip());
        let connection = from.and_then(|from| connections.open(from.to_canonical()));
        let (node, zone, stop) = (node.clone(), zone.clone(), stop.clone());
        async move {
            let Some((from, _connection)) = from.zip(connection) else {
                zone.metrics.dropped.count.inc();
                return;
            };
            let (share, asked) = (Share::default(), node.clone());
            let serving = Box::pin(async move { serve_connection(stream, &slot, from, &asked, &zone).await });
            tokio::select! {
                () = stop.cancelled() => {}
                ended = node.run_stream(&CONNECTIONS, &share, serving) => {
                    if let Err(error) = ended {
                        tracing::debug!(%error, "a DNS connection ended");
                    }
                }
            }
        }
    };
    listener::serve(vec![listener], admitted, stop.clone(), serve_one).await;
}

/// An answer that waits for name servers lets later ones pass.
async fn serve_connection(stream: TcpStream, slot: &Slot, from: IpAddr, node: &Node, zone: &Zone) -> io::Result<()> {
    // Clients send A and AAAA together. The second answer would wait until they acknowledge the first.
    stream.set_nodelay(true)?;
    let (reader, mut writer) = stream.into_split();
    let answer = |query: Vec<u8>| {
        let busy = slot.busy();
        async move { Some((zone.answer(node, &query, from, QueryTransport::Tcp, Vec::new()).await?, busy)) }
    };
    let queries = stream::unfold((BufReader::new(reader), slot.clone()), |(mut reader, slot)| async move {
        let query = read_query(&mut reader, &slot).await;
        let query = query.inspect_err(|error| tracing::debug!(%error, "a DNS connection has no more queries"));
        Some((query.ok()?, (reader, slot)))
    });
    let mut answers = pin!(queries.map(answer).buffer_unordered(TCP_WAITING_MAX));
    while let Some((answer, _busy)) = answers.next().await.flatten() {
        let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
        let framed = [&length.to_be_bytes()[..], &answer].concat();
        tokio::time::timeout(IDLE_TIMEOUT, writer.write_all(&framed)).await??;
        pause().await;
    }
    Ok(())
}

async fn read_query(reader: &mut BufReader<OwnedReadHalf>, slot: &Slot) -> io::Result<Vec<u8>> {
    let read = async {
        reader.fill_buf().await?;
        slot.received();
        let bytes = usize::from(reader.read_u16().await?);
        if bytes > QUERY_BYTES_MAX {
            return Err(io::Error::other("the query is too large"));
        }
        let mut query = vec![0; bytes];
        reader.read_exact(&mut query).await?;
        Ok(query)
    };
    tokio::select! {
        biased;
        query = tokio::time::timeout(IDLE_TIMEOUT, read) => query?,
        () = slot.evicted() => Err(io::Error::other("the connection yields to a new one")),
    }
}

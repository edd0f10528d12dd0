//! A server that does no work, to show the highest rate that the machine and the load generator allow.
//!
//! It stands in front of a real node. It passes the first request of the measured workload to the node, and repeats the
//! bytes of that answer for all later ones. Other requests prepare the workload, so the node gets all of them.
//!
//! It does not use hyper, whose time would count as the machine's.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use httparse::{EMPTY_HEADER, Status, parse_headers};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OnceCell;
use tokio::task::JoinSet;

const HEADERS_MAX: usize = 32;

/// Enough for a whole request, so that it takes one system call.
const READ_BYTES: usize = 4_096;

/// Takes the first line of a request.
type IsMeasured = fn(&str) -> bool;

pub(crate) struct ReplayServer {
    listener: TcpListener,
    shared: Arc<Shared>,
}

struct Shared {
    node: String,
    is_measured: IsMeasured,
    answer: OnceCell<Bytes>,
}

impl ReplayServer {
    /// `node` is a client address, and `workload` a subcommand of `rollcall bench`.
    pub(crate) async fn bind(node: String, workload: &str) -> io::Result<Self> {
        let is_measured: IsMeasured = match workload {
            "register" => |line| line.starts_with("POST /api/services/register "),
            "heartbeat" => |line| line.ends_with("/heartbeat HTTP/1.1"),
            "lookup" => |line| line.starts_with("GET /api/services?"),
            _ => return Err(io::Error::other(format!("it does not know the requests of `{workload}`"))),
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        Ok(Self { listener, shared: Arc::new(Shared { node, is_measured, answer: OnceCell::new() }) })
    }

    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Whether it has recognised a request of the workload. If not, a measurement shows the speed of the node.
    pub(crate) fn has_recorded(&self) -> bool {
        self.shared.answer.initialized()
    }

    /// Serves clients until the first error.
    pub(crate) async fn run(&self) -> io::Error {
        let mut connections = JoinSet::new();
        loop {
            let result = tokio::select! {
                accepted = self.listener.accept() => accepted.map(|(client, _)| {
                    connections.spawn(serve(client, self.shared.clone()));
                }),
                Some(ended) = connections.join_next() => ended.unwrap_or_else(|panic| Err(panic.into())),
            };
            if let Err(error) = result {
                return error;
            }
        }
    }
}

async fn serve(mut client: TcpStream, shared: Arc<Shared>) -> io::Result<()> {
    client.set_nodelay(true)?;
    let (mut node, mut received) = (None, BytesMut::new());
    while let Some(request) = read_message(&mut client, &mut received).await? {
        if first_line(&request).is_some_and(shared.is_measured) {
            let answer = shared.answer.get_or_try_init(|| ask(&shared.node, &mut node, &request)).await?;
            client.write_all(answer).await?;
        } else {
            client.write_all(&ask(&shared.node, &mut node, &request).await?).await?;
        }
    }
    Ok(())
}

/// Returns the node's answer. Connects only now, because a node closes a connection that brings no request.
async fn ask(address: &str, connection: &mut Option<TcpStream>, request: &[u8]) -> io::Result<Bytes> {
    let node = match connection {
        Some(node) => node,
        None => connection.insert(TcpStream::connect(address).await?),
    };
    node.write_all(request).await?;
    let answer = read_message(node, &mut BytesMut::new()).await?;
    answer.ok_or_else(|| io::Error::other("the node closed the connection"))
}

/// Reads a request or an answer with its body. Returns `None` if the connection ends between two of them.
async fn read_message(from: &mut (impl AsyncRead + Unpin), received: &mut BytesMut) -> io::Result<Option<Bytes>> {
    loop {
        if let Some(length) = message_length(received)?.filter(|length| *length <= received.len()) {
            return Ok(Some(received.split_to(length).freeze()));
        }
        received.reserve(READ_BYTES);
        if from.read_buf(received).await? == 0 {
            return if received.is_empty() { Ok(None) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
        }
    }
}

fn first_line(message: &[u8]) -> Option<&str> {
    str::from_utf8(message.split(|byte| *byte == b'\r').next()?).ok()
}

/// The length of the first message. Returns `None` until its headers are complete.
fn message_length(received: &[u8]) -> io::Result<Option<usize>> {
    let Some(line_end) = received.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
    let mut headers = [EMPTY_HEADER; HEADERS_MAX];
    let parsed = parse_headers(&received[line_end + 1..], &mut headers).map_err(io::Error::other)?;
    let Status::Complete((header_bytes, headers)) = parsed else { return Ok(None) };
    let header = |name: &str| headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
    if header("transfer-encoding").is_some() {
        return Err(io::Error::other("a message comes in chunks, and does not state its length"));
    }
    let body_bytes: u32 = match header("content-length") {
        Some(header) => String::from_utf8_lossy(header.value).parse().map_err(io::Error::other)?,
        None => 0,
    };
    Ok(Some(line_end + 1 + header_bytes + body_bytes as usize))
}

#[cfg(test)]
mod tests {
    use super::*;

    const REGISTER: &str = "POST /api/services/register HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}";
    const HEARTBEAT: &str = "POST /api/services/a/heartbeat HTTP/1.1\r\nhost: a\r\n\r\n";

    #[tokio::test]
    async fn messages_are_found_wherever_the_bytes_are_split() {
        let text = format!("{REGISTER}{HEARTBEAT}");
        for place in 0..=text.len() {
            let (first, second) = text.as_bytes().split_at(place);
            let (mut from, mut received, mut messages) = (first.chain(second), BytesMut::new(), Vec::new());
            while let Some(message) = read_message(&mut from, &mut received).await.unwrap() {
                messages.push(message);
            }
            assert_eq!(messages, [REGISTER, HEARTBEAT], "split at {place}");
        }
    }

    #[tokio::test]
    async fn message_without_a_known_end_is_an_error() {
        let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n";
        for text in [chunked, &REGISTER[..REGISTER.len() - 1], &REGISTER.replace('2', "two")] {
            assert!(read_message(&mut text.as_bytes(), &mut BytesMut::new()).await.is_err(), "{text}");
        }
    }

    /// Answers each request with its number.
    async fn counting_node(listener: TcpListener) {
        let (mut connection, mut received) = (listener.accept().await.unwrap().0, BytesMut::new());
        let mut number = 0;
        while read_message(&mut connection, &mut received).await.unwrap().is_some() {
            number += 1;
            let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{number}");
            connection.write_all(answer.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn node_gets_one_measured_request_and_all_others() {
        let node = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let server = ReplayServer::bind(node.local_addr().unwrap().to_string(), "heartbeat").await.unwrap();
        tokio::spawn(counting_node(node));
        let client = async {
            let (address, mut connection, mut seen) = (server.address().unwrap().to_string(), None, Vec::new());
            for request in [REGISTER, HEARTBEAT, HEARTBEAT, REGISTER, HEARTBEAT] {
                let answer = ask(&address, &mut connection, request.as_bytes()).await.unwrap();
                seen.push((char::from(*answer.last().unwrap()), server.has_recorded()));
            }
            seen
        };
        tokio::select! {
            seen = client => assert_eq!(seen, [('1', false), ('2', true), ('2', true), ('3', true), ('2', true)]),
            error = server.run() => panic!("{error}"),
        }
    }
}

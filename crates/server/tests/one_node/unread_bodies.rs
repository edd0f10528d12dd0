//! A node that answers without reading the body keeps the connection usable, or announces its close.

use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::http2::handshake;
use crate::node::{Node, TIMEOUT, until};
use crate::tls::Secured;

const REFUSED: &str =
    "POST /api/heartbeats HTTP/1.1\r\nhost: x\r\nrollcall-cluster: 00000000-0000-0000-0000-000000000001\r\n";
const IGNORED: &str = "GET /livez HTTP/1.1\r\nhost: x\r\n";
const UNKNOWN: &str = "PUT /v1/nowhere HTTP/1.0\r\nhost: x\r\nconnection: keep-alive\r\n";
const CHUNKED: &str = "transfer-encoding: chunked";

/// The delay of a slow client, which lets the node see the headers alone.
async fn wait_for(delay: Duration) {
    tokio::time::sleep(delay).await;
}

struct Client<S>(BufReader<S>);

impl<S: AsyncRead + AsyncWrite + Unpin> Client<S> {
    /// Sends all of a request before it reads the response. Returns whether the connection stays, and checks that the
    /// response was right about that.
    async fn is_kept(stream: S, head: &str, body: &str, status: &str) -> bool {
        let mut client = Self(BufReader::new(stream));
        let exchange = async {
            client.send(&format!("{head}\r\n\r\n")).await;
            wait_for(Duration::from_millis(30)).await;
            client.send(body).await;
            let response = client.receive().await;
            assert_eq!(response.split(' ').nth(1), Some(status), "{head:.200}: {response}");
            if response.contains("connection: close\r\n") {
                assert_eq!(client.0.read(&mut [0]).await.expect("an orderly end"), 0, "{head:.200}");
                return false;
            }
            client.send(&format!("{IGNORED}\r\n")).await;
            assert!(client.receive().await.contains(" 200 OK"), "{head:.200}: closed after {response}");
            true
        };
        timeout(TIMEOUT, exchange).await.expect("responses in time")
    }

    async fn send(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.expect("the node reads");
        self.0.flush().await.expect("the node reads");
    }

    /// Reads a whole response, and returns its head.
    async fn receive(&mut self) -> String {
        let mut head = String::new();
        while self.0.read_line(&mut head).await.expect("a line") > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        self.0.read_exact(&mut vec![0; length.unwrap_or(0)]).await.expect("the whole body");
        head
    }
}

async fn assert_no_silent_close<S: AsyncRead + AsyncWrite + Unpin>(connect: impl AsyncFn() -> S) {
    for (request, framing, body, status) in [
        (REFUSED, "content-length: 2", "{}", "421"),
        (REFUSED, CHUNKED, "1\r\n{\r\n1\r\n}\r\n0\r\nx-sum: 1\r\n\r\n", "421"),
        (IGNORED, "content-length: 65536", &" ".repeat(65_536), "200"),
        (UNKNOWN, "content-length: 2", "{}", "404"),
    ] {
        // On a busy machine, the body may come too late. Then the close is announced.
        let head = format!("{request}{framing}");
        until(&format!("{head} is kept"), async || Client::is_kept(connect().await, &head, body, status).await).await;
    }
    // This is more than the kernel buffers, so the client gets to the response only if the node goes on reading.
    let large = " ".repeat(6 << 20);
    for (request, framing, body, status) in [
        (REFUSED, "content-length: 2", "{", "421"),
        (UNKNOWN, "content-length: 2", "", "404"),
        (REFUSED, "content-length: 2\r\nexpect: 100-continue", "", "421"),
        (REFUSED, &format!("content-length: {}", large.len()), &large, "421"),
        (IGNORED, CHUNKED, &format!("{:x}\r\n{large}\r\n0\r\n\r\n", large.len()), "200"),
        (REFUSED, CHUNKED, "no chunk\r\n", "421"),
        ("POST /api/heartbeats HTTP/1.1\r\nhost: x\r\n", CHUNKED, "no chunk\r\n", "400"),
        (IGNORED, &format!("x-long: {}", "x".repeat(200_000)), "{}", "431"),
    ] {
        let head = format!("{request}{framing}");
        assert!(!Client::is_kept(connect().await, &head, body, status).await, "{head:.200}");
    }
}

#[tokio::test]
async fn p11_unread_body_keeps_the_connection_or_announces_its_close() {
    let node = Node::start().await;
    let address = node.base.trim_start_matches("http://");
    assert_no_silent_close(async || TcpStream::connect(address).await.expect("the node listens")).await;
}

#[tokio::test]
async fn p11_unread_body_keeps_the_tls_session_or_announces_its_close() {
    let secured = Secured::start(false).await;
    assert_no_silent_close(async || handshake(&secured, &["http/1.1"]).await).await;
}

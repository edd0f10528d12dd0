//! No byte is lost or misread where hyper's state ends and begins.

use std::io;

use futures_util::{StreamExt, stream};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::either::Either;

use super::*;
use crate::connections::{ConnectionLimit, Connections};

const LONG: Duration = Duration::from_secs(60);
const LARGE: usize = 16 << 20;

/// The server answers with the path at once, and reads the body afterwards.
async fn connect(idle_timeout: Duration) -> io::Result<BufReader<TcpStream>> {
    connect_until(idle_timeout, CancellationToken::new()).await
}

async fn connect_until(idle_timeout: Duration, stop: CancellationToken) -> io::Result<BufReader<TcpStream>> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let client = TcpStream::connect(listener.local_addr()?).await?;
    client.set_nodelay(true)?;
    let (socket, _) = listener.accept().await?;
    tokio::spawn(async move {
        let slot = Connections::new("client", ConnectionLimit { max: 1, spare: 0 }).admit(&mut None).await;
        let handler = |request: Request<RequestBody>| {
            let (head, mut body) = request.into_parts();
            tokio::spawn(stream::poll_fn(move |context| Pin::new(&mut body).poll_frame(context)).count());
            let padding = " ".repeat(if head.uri == "/large" { LARGE } else { 0 });
            std::future::ready(Response::new(format!("{}{padding}\n", head.uri)))
        };
        let (stream, times) =
            (ClientStream::new(Either::Left(socket), slot.clone()), (Instant::now() + LONG, Some(idle_timeout)));
        serve(&stream, &slot, times, (stop, CancellationToken::new()), handler).await
    });
    Ok(BufReader::new(client))
}

/// Returns the body of the next response.
async fn exchange(client: &mut BufReader<TcpStream>, text: &str) -> io::Result<String> {
    client.write_all(text.as_bytes()).await?;
    let mut lines = client.lines();
    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    Ok(lines.next_line().await?.unwrap_or_default())
}

#[tokio::test]
async fn request_may_begin_in_the_packet_of_the_one_before() {
    let next = "GET /b HTTP/1.1\r\nHost: b\r\n\r\n";
    for (begin, rest) in (0..=next.len()).map(|at| next.split_at(at)) {
        let mut client = connect(LONG).await.unwrap();
        assert_eq!(exchange(&mut client, &format!("GET /a HTTP/1.1\r\n\r\n{begin}")).await.unwrap(), "/a");
        assert_eq!(exchange(&mut client, rest).await.unwrap(), "/b", "{begin:?}");
    }
}

#[tokio::test]
async fn body_that_follows_its_response_is_no_request() {
    let (mut client, body) = (connect(LONG).await.unwrap(), "GET /body HTTP/1.1\r\n\r\n");
    let head = format!("POST /a HTTP/1.1\r\nContent-Length: {}\r\n\r\n", body.len());
    assert_eq!(exchange(&mut client, &head).await.unwrap(), "/a");
    assert_eq!(exchange(&mut client, body).await.unwrap(), "", "the connection ends");
}

#[tokio::test]
async fn response_arrives_whole_if_its_request_ends_meanwhile() {
    let mut client = connect(LONG).await.unwrap();
    client.write_all(b"POST /large HTTP/1.1\r\nContent-Length: 1\r\n\r\n").await.unwrap();
    client.fill_buf().await.unwrap();
    assert_eq!(exchange(&mut client, "x").await.unwrap().len(), "/large".len() + LARGE);
}

#[tokio::test]
async fn connection_ends_if_the_next_headers_are_late() {
    for (earlier, begin) in [(0, ""), (0, "GET /b HT"), (3, ""), (3, "GET /b HT")] {
        let mut client = connect(Duration::from_millis(500)).await.unwrap();
        for _ in 0..earlier {
            assert_eq!(exchange(&mut client, "GET /a HTTP/1.1\r\n\r\n").await.unwrap(), "/a");
        }
        assert_eq!(exchange(&mut client, &format!("GET /a HTTP/1.1\r\n\r\n{begin}")).await.unwrap(), "/a");
        assert_eq!(tokio::time::timeout(LONG / 2, client.read(&mut [0])).await.unwrap().unwrap(), 0);
    }
}

#[tokio::test]
async fn shutdown_does_not_wait_for_the_next_headers() {
    for begin in ["", "\r\n", "GET /b HT"] {
        let stop = CancellationToken::new();
        let mut client = connect_until(LONG, stop.clone()).await.unwrap();
        assert_eq!(exchange(&mut client, &format!("GET /a HTTP/1.1\r\n\r\n{begin}")).await.unwrap(), "/a");
        stop.cancel();
        assert_eq!(tokio::time::timeout(LONG / 2, client.read(&mut [0])).await.unwrap().unwrap(), 0);
    }
}

//! Accepts connections and serves HTTP on them, with a bound on everything that a client can leave unfinished.

use std::error::Error;
use std::future::{Future, poll_fn};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use hyper::body::Body;
use hyper::{Request, Response};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::coop;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use crate::bodies::RequestBody;
use crate::client_stream::ClientStream;
use crate::connections::{ClientConnection, Connections, Slot};
use crate::http1::{self, Ending};
use crate::http2;
use crate::keepalive;
use crate::limits::{DRAIN_TIMEOUT, FIRST_HEADER_TIMEOUT, WRITE_TIMEOUT};
use crate::tls::{self, AcceptError, Acceptor};

/// How long to wait after a failed accept. The usual cause is too few file descriptors, and a retry at once would
/// spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Connections that wait to be accepted. Beyond the usual 128, a client would try again only after a second. The kernel
/// lowers this to `net.core.somaxconn`.
const BACKLOG: i32 = 65_535;

/// The kernel probes an idle client after this time, and so three times within [`WRITE_TIMEOUT`]. Without probes, a
/// vanished client would hold its connection as long as a silent one.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(15);

/// What a client connection may be used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionStatus {
    Accepted,
    /// At the time of the request, the node has nearly as many connections as it keeps.
    NearLimit,
    /// All connections within the limit are busy. This one gets one response.
    OverLimit,
    /// The client showed no certificate on a port that requires one.
    NoCertificate,
}

/// Where a client's connection comes from. Every request has this extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientAddress(pub IpAddr);

/// Answers the requests of all connections.
///
/// Box the futures where they are made: they take some kilobytes, and each move copies them. Without their types, hyper
/// also compiles faster.
pub type RequestHandler<B> = Arc<
    dyn Fn(Request<RequestBody>, ConnectionStatus) -> Pin<Box<dyn Future<Output = Response<B>> + Send>> + Send + Sync,
>;

/// Accepts connections at one or more listeners until `stop` is cancelled, then lets them finish within
/// [`DRAIN_TIMEOUT`]. Each gets a place among `admitted`.
///
/// `serve_one` must report its requests to the [`Slot`], and end when that is evicted. It must watch `stop` itself, and
/// end at once when its token is cancelled.
pub async fn serve<S, F>(listeners: Vec<TcpListener>, admitted: Connections, stop: CancellationToken, serve_one: S)
where
    S: Fn(TcpStream, Slot, CancellationToken) -> F,
    F: Future<Output = ()> + Send + 'static,
{
    for listener in &listeners {
        if let Err(error) = rustix::net::listen(listener, BACKLOG) {
            tracing::debug!(%error, "cannot lengthen a listener's backlog");
        }
    }
    let connections = TaskTracker::new();
    let abort = CancellationToken::new();
    // If this future is dropped, its connections end too.
    let _guards = (stop.clone().drop_guard(), abort.clone().drop_guard());
    let (mut turn, mut waiting_since, mut was_spare) = (0, None, false);
    loop {
        turn = (turn + 1) % listeners.len();
        let next = async {
            coop::consume_budget().await;
            if let Some(accepted) = coop::unconstrained(accept(&listeners, turn)).now_or_never() {
                return accepted;
            }
            // The backlog is empty. But while all connections stay busy, the next one would wait in vain too.
            waiting_since = waiting_since.filter(|_| was_spare);
            accept(&listeners, turn).await
        };
        let Some(accepted) = stop.run_until_cancelled(next).await else { break };
        let stream = match accepted {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(slot) = stop.run_until_cancelled(admitted.admit(&mut waiting_since)).await else { break };
        was_spare = slot.is_spare();
        connections.spawn(serve_one(stream, slot.clone(), abort.clone()).map(|()| drop(slot)));
    }
    drop(listeners);
    connections.close();
    if tokio::time::timeout(DRAIN_TIMEOUT, connections.wait()).await.is_err() {
        tracing::warn!(connections = connections.len(), "shutdown cancels requests that are still in progress");
        abort.cancel();
        connections.wait().await;
    }
}

/// Accepts the next connection at any of the listeners. It begins with `listeners[turn]`, so that a busy listener
/// does not hold up the others.
async fn accept(listeners: &[TcpListener], turn: usize) -> io::Result<TcpStream> {
    let (later, first) = listeners.split_at(turn);
    let accepted = poll_fn(|context| {
        let mut polls = first.iter().chain(later).map(|listener| listener.poll_accept(context));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
    });
    accepted.await.map(|(stream, _)| stream)
}

/// Serves HTTP/1.1 and HTTP/2 at one or more listeners until `stop` is cancelled. A connection without a request
/// closes after `idle_timeout`.
///
/// The handler gets each request with the status of its connection. If TLS is on and a client speaks plain HTTP, it
/// gets `plain_response`. These bytes must be a complete response, because no HTTP server has the connection yet.
pub async fn serve_http<B>(
    listeners: Vec<TcpListener>,
    (acceptor, plain_response): (Acceptor, &'static [u8]),
    idle_timeout: Duration,
    admitted: Connections,
    stop: CancellationToken,
    handler: RequestHandler<B>,
) where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + Unpin + 'static,
{
    let stopped = stop.clone();
    let serve_one = move |stream, slot, abort| {
        http_connection(
            stream,
            (acceptor.clone(), plain_response),
            slot,
            idle_timeout,
            stopped.clone(),
            abort,
            handler.clone(),
        )
    };
    serve(listeners, admitted, stop, serve_one).await;
}

/// Each connection keeps this future for its whole life, so the large steps that most do not stay in are boxed.
async fn http_connection<B>(
    stream: TcpStream,
    (acceptor, plain_response): (Acceptor, &'static [u8]),
    slot: Slot,
    idle_timeout: Duration,
    stop: CancellationToken,
    abort: CancellationToken,
    handler: RequestHandler<B>,
) where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + Unpin + 'static,
{
    if let Err(error) = set_socket_options(&stream) {
        tracing::debug!(%error, "cannot set a client connection's options");
    }
    // A client without an address is already gone.
    let Ok(address) = stream.peer_addr() else { return };
    let address = ClientAddress(address.ip().to_canonical());
    let accepted = tokio::select! {
        biased;
        accepted = Box::pin(acceptor.accept(stream, &slot)) => accepted,
        () = slot.evicted() => return,
        () = stop.cancelled() => return,
    };
    let stream = match accepted {
        Ok(stream) => stream,
        Err(AcceptError::NotTls(stream)) => {
            // The client may close without reading it.
            let _ = tls::reject(stream, plain_response).await;
            return;
        }
        Err(AcceptError::Handshake(error)) => {
            tracing::debug!(%error, "a client's TLS handshake failed");
            return;
        }
    };
    let certificate = tls::ClientCertificate::of(&stream).map(Arc::new);
    let (own, stop) = (slot.clone(), stop.child_token());
    let abort = abort.child_token();
    let client_connection = ClientConnection::new(&slot, stop.clone(), abort.clone());
    let handler = move |mut request: Request<RequestBody>, status: ConnectionStatus| {
        request.extensions_mut().insert(client_connection.clone());
        request.extensions_mut().insert(address);
        if let Some(certificate) = &certificate {
            request.extensions_mut().insert(certificate.clone());
        }
        let is_near_limit = status == ConnectionStatus::Accepted && own.is_near_limit();
        handler(request, if is_near_limit { ConnectionStatus::NearLimit } else { status })
    };
    let status = if acceptor.lacks_certificate(&stream) {
        ConnectionStatus::NoCertificate
    } else if slot.is_spare() {
        ConnectionStatus::OverLimit
    } else {
        ConnectionStatus::Accepted
    };
    let first_header_by = Instant::now() + FIRST_HEADER_TIMEOUT;
    let speaks_http2 = tokio::select! {
        biased;
        speaks_http2 = tokio::time::timeout_at(first_header_by, http2::is_http2(&stream)) => speaks_http2,
        () = slot.evicted() => return,
        () = stop.cancelled() => return,
    };
    // A client over the limit or without a certificate gets one response only.
    let idle_timeout = (status == ConnectionStatus::Accepted).then_some(idle_timeout);
    match speaks_http2 {
        Ok(Ok(false)) => {}
        Ok(Ok(true)) => {
            let handler = move |request| handler(request, status);
            return Box::pin(http2::serve(stream, &slot, idle_timeout.unwrap_or_default(), (stop, abort), handler))
                .await;
        }
        // A client that sends nothing must not hold a connection.
        Ok(Err(_)) | Err(_) => return,
    }
    let (client_stream, times) = (ClientStream::new(stream, slot.clone()), (first_header_by, idle_timeout));
    let tokens = (stop, abort.clone());
    let ending = http1::serve(&client_stream, &slot, times, tokens, |request| handler(request, status)).await;
    if ending == Ending::WithinRequest || (status == ConnectionStatus::NoCertificate && ending != Ending::CutOff) {
        // The client may still be sending its refused request. Closing now would discard the response that says why.
        tokio::select! {
            biased;
            _ = tls::close_gracefully(client_stream.clone()) => {}
            () = slot.evicted() => {}
            () = abort.cancelled() => {}
        }
    }
}

/// Disables Nagle's algorithm, and has the kernel detect a vanished client, whether or not data is in flight.
fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    keepalive::close_if_silent(stream, KEEPALIVE_AFTER, WRITE_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::io::AsyncReadExt;
    use tokio::sync::mpsc;

    use super::*;
    use crate::connections::ConnectionLimit;

    async fn listener() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    #[tokio::test]
    async fn listeners_share_the_limit_on_connections() {
        let ((first, first_address), (second, second_address)) = (listener().await, listener().await);
        let (sender, mut accepted) = mpsc::channel(1);
        let serve_one = move |mut stream: TcpStream, slot: Slot, _: CancellationToken| {
            let sender = sender.clone();
            async move {
                let _busy = slot.busy();
                sender.send((stream.local_addr().unwrap(), slot.is_spare())).await.unwrap();
                // The connection stays until the client closes it.
                assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
            }
        };
        let (open, stop) =
            (Connections::new("client", ConnectionLimit { max: 2, spare: 1 }), CancellationToken::new());
        let serving = tokio::spawn(serve(vec![first, second], open.clone(), stop.clone(), serve_one));
        let mut clients = Vec::new();
        for (address, over_limit) in [(second_address, false), (first_address, false), (second_address, true)] {
            clients.push(TcpStream::connect(address).await.unwrap());
            assert_eq!(accepted.recv().await, Some((address, over_limit)));
        }
        drop(clients);
        stop.cancel();
        serving.await.unwrap();
        assert!(!open.any_within(Duration::ZERO));
    }
}

//! Agents for health checks: small servers whose behavior a test changes while they run.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;

/// How an agent answers.
#[derive(Clone, Debug)]
pub(crate) enum Behavior {
    Code(u16),
    /// This code to `GET`, and 200 to other methods.
    Endpoint(u16),
    /// 200 to `GET`, and 405 to other methods.
    GetOnly,
    /// 200 after this time.
    Slow(Duration),
    /// No answer.
    Hang,
    /// The agent closes the connection without an answer.
    Close,
    Redirect(String),
    /// An answer that is not HTTP.
    NotHttp,
    /// Headers that never end.
    EndlessHeaders,
    /// 204, and then the agent closes the connection.
    CloseAfterAnswer,
    /// 200 with this body.
    Document(String),
}

pub(crate) struct Agent {
    pub(crate) address: SocketAddr,
    behavior: Arc<Mutex<Behavior>>,
    /// The heads of all requests.
    requests: Arc<Mutex<Vec<String>>>,
    _serving: AbortOnDropHandle<()>,
}

impl Agent {
    pub(crate) async fn start(behavior: Behavior) -> Self {
        Self::start_at("127.0.0.1", behavior).await
    }

    pub(crate) async fn start_at(host: &str, behavior: Behavior) -> Self {
        Self::serve(host, behavior, None).await
    }

    pub(crate) async fn start_secured(behavior: Behavior, tls: TlsAcceptor) -> Self {
        Self::serve("127.0.0.1", behavior, Some(tls)).await
    }

    async fn serve(host: &str, behavior: Behavior, tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind((host, 0)).await.expect("a free port");
        let address = listener.local_addr().expect("an address");
        let (behavior, requests) = (Arc::new(Mutex::new(behavior)), Arc::<Mutex<Vec<String>>>::default());
        let serving = {
            let (behavior, requests) = (behavior.clone(), requests.clone());
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let (behavior, requests, tls) = (behavior.clone(), requests.clone(), tls.clone());
                    tokio::spawn(async move {
                        match tls {
                            None => serve_connection(stream, &behavior, &requests).await,
                            Some(tls) => {
                                if let Ok(stream) = tls.accept(stream).await {
                                    serve_connection(stream, &behavior, &requests).await;
                                }
                            }
                        }
                    });
                }
            })
        };
        Self { address, behavior, requests, _serving: AbortOnDropHandle::new(serving) }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(crate) fn set(&self, behavior: Behavior) {
        *self.behavior.lock() = behavior;
    }

    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.lock().clone()
    }
}

async fn serve_connection(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    behavior: &Mutex<Behavior>,
    requests: &Mutex<Vec<String>>,
) {
    loop {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            match stream.read_u8().await {
                Ok(byte) => head.push(byte),
                Err(_) => return,
            }
        }
        let head = String::from_utf8(head).expect("requests are text");
        let is_endpoint = head.starts_with("GET ");
        requests.lock().push(head);
        let behavior = behavior.lock().clone();
        let (code, more) = match &behavior {
            Behavior::Code(code) => (*code, String::new()),
            Behavior::Endpoint(code) => (if is_endpoint { *code } else { 200 }, String::new()),
            Behavior::GetOnly => (if is_endpoint { 200 } else { 405 }, String::new()),
            Behavior::Slow(time) => {
                wait_for(*time).await;
                (200, String::new())
            }
            Behavior::Hang => return std::future::pending().await,
            Behavior::Close => return,
            Behavior::Redirect(to) => (302, format!("location: {to}\r\n")),
            Behavior::CloseAfterAnswer => (204, "connection: close\r\n".to_owned()),
            Behavior::Document(body) => {
                let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                if stream.write_all(answer.as_bytes()).await.is_err() {
                    return;
                }
                continue;
            }
            Behavior::NotHttp => {
                let _ = stream.write_all(b"* OK IMAP4rev1 ready\r\n").await;
                return;
            }
            Behavior::EndlessHeaders => {
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n").await;
                while stream.write_all(&b"x-filler: xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx\r\n".repeat(100)).await.is_ok() {
                }
                return;
            }
        };
        let length = if code == 204 { "" } else { "content-length: 0\r\n" };
        let answer = format!("HTTP/1.1 {code} Some reason\r\n{more}{length}\r\n");
        if stream.write_all(answer.as_bytes()).await.is_err() || matches!(behavior, Behavior::CloseAfterAnswer) {
            return;
        }
    }
}

/// A gRPC health service that records its requests.
pub(crate) struct GrpcAgent {
    pub(crate) address: SocketAddr,
    /// A `ServingStatus`, or a negative gRPC status.
    status: Arc<Mutex<i32>>,
    requests: Arc<Mutex<Vec<Bytes>>>,
    _serving: AbortOnDropHandle<()>,
}

impl GrpcAgent {
    pub(crate) async fn start(status: i32) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("an address");
        let (status, requests) = (Arc::new(Mutex::new(status)), Arc::<Mutex<Vec<Bytes>>>::default());
        let serving = {
            let (status, requests) = (status.clone(), requests.clone());
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let (status, requests) = (status.clone(), requests.clone());
                    tokio::spawn(async move { drop(serve_grpc(stream, &status, &requests).await) });
                }
            })
        };
        Self { address, status, requests, _serving: AbortOnDropHandle::new(serving) }
    }

    pub(crate) fn set(&self, status: i32) {
        *self.status.lock() = status;
    }

    /// All request messages with their length prefixes.
    pub(crate) fn requests(&self) -> Vec<Bytes> {
        self.requests.lock().clone()
    }
}

async fn serve_grpc(stream: TcpStream, status: &Mutex<i32>, requests: &Mutex<Vec<Bytes>>) -> Result<(), h2::Error> {
    let mut connection = h2::server::handshake(stream).await?;
    while let Some(request) = connection.accept().await {
        let (request, mut respond) = request?;
        assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
        assert_eq!(request.headers()["content-type"], "application/grpc");
        assert_eq!(request.headers()["te"], "trailers");
        let mut body = request.into_body();
        let mut message = BytesMut::new();
        while let Some(part) = body.data().await {
            message.extend_from_slice(&part?);
        }
        requests.lock().push(message.freeze());
        let status = *status.lock();
        let answer = hyper::Response::builder().header("content-type", "application/grpc");
        let refused = (-status).to_string();
        if status < 0 {
            respond.send_response(answer.header("grpc-status", &refused).body(()).expect("a head"), true)?;
            continue;
        }
        let mut stream = respond.send_response(answer.body(()).expect("a head"), false)?;
        let mut message = BytesMut::new();
        message.put_u8(0);
        message.put_u32(2);
        message.put_slice(&[8, u8::try_from(status).expect("a small number")]);
        stream.send_data(message.freeze(), false)?;
        let mut trailers = hyper::HeaderMap::new();
        trailers.insert("grpc-status", hyper::header::HeaderValue::from_static("0"));
        stream.send_trailers(trailers)?;
    }
    Ok(())
}

/// Lets real time pass, which delays the agent and not the test.
async fn wait_for(duration: Duration) {
    tokio::time::sleep(duration).await;
}

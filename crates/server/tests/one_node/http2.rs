//! HTTP/2 on the client port: by TLS, or without TLS for clients that start with it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::RecvStream;
use h2::client::{self, SendRequest};
use hyper::http::request::Builder;
use hyper::{Request, Response};
use rollcall_server::Settings;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::node::{Node, TIMEOUT};
use crate::tls::Secured;

pub(crate) struct Connection {
    requests: SendRequest<Bytes>,
    ended: JoinHandle<()>,
}

impl Connection {
    async fn over(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        let (requests, connection) = client::handshake(stream).await.expect("the node supports HTTP/2");
        Self { requests, ended: tokio::spawn(async move { drop(connection.await) }) }
    }

    pub(crate) async fn to(node: &Node) -> Self {
        Self::over(TcpStream::connect(node.base.trim_start_matches("http://")).await.expect("the node listens")).await
    }

    pub(crate) async fn ask(&self, request: Builder, body: &Value) -> Response<RecvStream> {
        let mut requests = self.requests.clone().ready().await.expect("the connection lasts");
        let request = request.header("content-type", "application/json");
        let (answer, mut sending) =
            requests.send_request(request.body(()).expect("a request"), body.is_null()).expect("it is sent");
        if !body.is_null() {
            sending.send_data(Bytes::from(body.to_string()), true).expect("it is sent");
        }
        tokio::time::timeout(TIMEOUT, answer).await.expect("an answer in time").expect("an answer")
    }
}

/// The next part of a response body, or `None` at its end.
async fn piece(body: &mut RecvStream) -> Option<Bytes> {
    let piece = tokio::time::timeout(TIMEOUT, body.data()).await.expect("more in time")?.expect("the answer goes on");
    body.flow_control().release_capacity(piece.len()).expect("it was received");
    Some(piece)
}

async fn json(answer: Response<RecvStream>) -> Value {
    let (mut body, mut bytes) = (answer.into_body(), Vec::new());
    while let Some(piece) = piece(&mut body).await {
        bytes.extend_from_slice(&piece);
    }
    serde_json::from_slice(&bytes).expect("JSON")
}

#[tokio::test]
async fn http2_connection_carries_a_watch_and_other_requests() {
    let node = Node::start().await;
    let connection = Connection::to(&node).await;
    let watch = connection.ask(Request::get(format!("{}/api/services/watch", node.base)), &Value::Null).await;
    assert_eq!(watch.headers()["content-type"], "text/event-stream");
    let register = async |id: &str| {
        let body = json!({ "id": id, "name": "web", "url": "http://a", "tags": vec!["t".repeat(200); 60] });
        connection.ask(Request::post(format!("{}/api/services/register", node.base)), &body).await.status()
    };
    // The list is larger than a client's flow control window.
    for n in 0..30 {
        assert_eq!(register(&format!("a{n}")).await, 201);
    }
    let list = connection.ask(Request::get(format!("{}/api/services?limit=1000", node.base)), &Value::Null).await;
    assert_eq!(json(list).await["total_count"], 30);

    let missing = connection.ask(Request::head(format!("{}/nowhere", node.base)), &Value::Null).await;
    assert_eq!(missing.status(), 404);
    assert_eq!(piece(&mut missing.into_body()).await, None);

    let (mut text, mut body) = (String::new(), watch.into_body());
    while !text.contains("\"a29\"") {
        text.push_str(str::from_utf8(&piece(&mut body).await.expect("the watch goes on")).expect("events are text"));
    }
    assert!(text.contains("\"a0\""), "{text}");
}

#[tokio::test]
async fn http2_page_of_the_same_origin_may_write() {
    let node = Node::start().await;
    let connection = Connection::to(&node).await;
    let write = async |origin: &str| {
        let request = Request::post(format!("{}/api/services/register", node.base)).header("origin", origin);
        connection.ask(request, &json!({ "id": "a", "name": "web", "url": "http://a" })).await.status()
    };
    assert_eq!(write("http://elsewhere.test").await, 403);
    assert_eq!(write(&node.base).await, 201);
}

/// gRPC's C++ library sends all addresses of a target, such as `ipv4:A,B`, as the authority. No HTTP library of ours
/// can send that, so the test writes the bytes itself.
#[tokio::test]
async fn http2_authority_can_list_several_nodes() {
    let node = Node::start().await;
    let address = node.base.trim_start_matches("http://");
    let authority = format!("{address},{address}");
    let length = |bytes: &[u8]| u8::try_from(bytes.len()).expect("it is short");
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, length(payload), kind, flags, 0, 0, 0, stream][..], payload].concat()
    };
    // GET, http, a path and the authority: the first two are known headers, and the third has a known name.
    let path = [&[0x82, 0x86, 0x04, 6][..], b"/livez"].concat();
    let authority = [&[0x40, 10][..], b":authority", &[length(authority.as_bytes())], authority.as_bytes()].concat();
    let request = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, &[]),
        frame(1, 5, 1, &[path, authority].concat()),
    ];
    let mut stream = TcpStream::connect(address).await.expect("the node listens");
    stream.write_all(&request.concat()).await.expect("the node reads");
    let answer = async {
        loop {
            let mut head = [0; 9];
            stream.read_exact(&mut head).await.expect("a frame");
            let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
            stream.read_exact(&mut payload).await.expect("the rest of the frame");
            if head[8] == 1 {
                break (head[3], payload[0]);
            }
        }
    };
    let (kind, header) = tokio::time::timeout(TIMEOUT, answer).await.expect("an answer in time");
    assert_eq!((kind, header), (1, 0x88), "the answer begins with the known header `:status: 200`");
}

/// Some clients drop a response whose stream is reset while they send.
#[tokio::test]
async fn p11_http2_refusal_waits_a_limited_time_for_the_unread_body() {
    let node = Node::start().await;
    let connection = Connection::to(&node).await;
    let request = |bytes: usize| Request::post(format!("{}/nowhere", node.base)).header("content-length", bytes);
    let mut requests = connection.requests.clone().ready().await.unwrap();
    let sent = Instant::now();
    let (answer, _never_sent) = requests.send_request(request(2).body(()).unwrap(), false).unwrap();
    assert_eq!(tokio::time::timeout(TIMEOUT, answer).await.unwrap().unwrap().status(), 404);
    assert!(sent.elapsed() >= Duration::from_secs(2), "the node did not wait for the body");
    for body in [json!("x".repeat(2 << 20)), json!({})] {
        assert_eq!(json(connection.ask(request(body.to_string().len()), &body).await).await["status"], 404);
    }
}

#[tokio::test]
async fn idle_http2_connection_is_closed() {
    let node = Node::start_with(Settings { idle_timeout_ms: Some(1_000), ..Node::founder() }).await;
    let connection = Connection::to(&node).await;
    let answer = connection.ask(Request::get(format!("{}/livez", node.base)), &Value::Null).await;
    assert_eq!(answer.status(), 200);
    drop(answer);
    tokio::time::timeout(Duration::from_secs(30), connection.ended)
        .await
        .expect("the node closes the connection")
        .expect("an end");
}

/// Connects by TLS, and offers these protocols.
pub(crate) async fn handshake(secured: &Secured, protocols: &[&str]) -> TlsStream<TcpStream> {
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_file_iter(&secured.made.client_ca).expect("an authority") {
        roots.add(authority.expect("PEM")).expect("an authority");
    }
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let config = config.with_safe_default_protocol_versions().expect("versions").with_root_certificates(roots);
    let mut config = config.with_no_client_auth();
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    let stream = TcpStream::connect(secured.address()).await.expect("the node listens");
    let host = ServerName::try_from("127.0.0.1").expect("a host");
    TlsConnector::from(Arc::new(config)).connect(host, stream).await.expect("a handshake")
}

#[tokio::test]
async fn tls_port_offers_http2() {
    let secured = Secured::start(false).await;
    let stream = handshake(&secured, &["h2", "http/1.1"]).await;
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let connection = Connection::over(stream).await;
    let answer = connection.ask(Request::get(format!("{}/api/services", secured.node.base)), &Value::Null).await;
    assert_eq!(json(answer).await["total_count"], 0);
}

//! P11, P15: a node with few files runs on and answers heartbeats, whatever its clients keep open.

use std::io;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rollcall_tests::{Api, Cluster, Node, dns_query, wait_until};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

/// Shorter than a node keeps an idle connection.
const DEADLINE: Duration = Duration::from_secs(45);

const LOOKUP: &str = "/api/services/web-1";
const EVICTED: &str = "rollcall_client_connections_evicted_total";

/// One connection with HTTP/1.1. A library would hide that the node has closed it.
struct Client(BufReader<TcpStream>);

impl Client {
    async fn open(address: &str, first: &[u8]) -> Self {
        let connected = timeout(DEADLINE, TcpStream::connect(address)).await.expect("a connection in time");
        let mut stream = connected.expect("the node listens");
        stream.write_all(first).await.expect("the node takes the first bytes");
        Self(BufReader::new(stream))
    }

    /// A new connection, after its first response, which must be a success.
    async fn served(node: &Node, request: &[u8]) -> Self {
        let mut client = Self::open(&node.client_address(), request).await;
        assert!(client.succeeds(b"").await, "the node closed a new connection");
        client
    }

    /// Sends the bytes, and returns the status and body of the next response. The body of a stream stays unread.
    async fn ask(&mut self, bytes: &[u8]) -> io::Result<(u16, String)> {
        let exchange = async {
            self.0.write_all(bytes).await?;
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                if self.0.read_line(&mut head).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut body = vec![0; length.unwrap_or(0)];
            self.0.read_exact(&mut body).await?;
            Ok((head[9..12].parse().expect("a status"), String::from_utf8_lossy(&body).into_owned()))
        };
        timeout(DEADLINE, exchange).await.expect("a response in time")
    }

    /// False if the node has closed the connection.
    async fn succeeds(&mut self, bytes: &[u8]) -> bool {
        self.ask(bytes).await.inspect(|(status, body)| assert!(*status < 300, "{status} {body}")).is_ok()
    }
}

fn get(path: &str) -> Vec<u8> {
    format!("GET {path} HTTP/1.1\r\nhost: a\r\nx-request-timeout-ms: 60000\r\n\r\n").into()
}

fn post(path: &str, body: &Value) -> Vec<u8> {
    let (headers, body) = ("content-type: application/json\r\nx-request-timeout-ms: 60000", body.to_string());
    format!("POST {path} HTTP/1.1\r\nhost: a\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into()
}

fn registration(id: &str, bytes: usize) -> Vec<u8> {
    let metadata = json!({"text": "x".repeat(bytes)});
    let body = json!({"id": id, "name": "web", "url": "http://127.0.0.1:1", "ttl_ms": 600_000, "metadata": metadata});
    post("/api/services/register", &body)
}

fn heartbeat(id: &str) -> Vec<u8> {
    post(&format!("/api/services/{id}/heartbeat"), &json!({}))
}

/// One node with the instance `web-1`.
async fn start(files: u64, arguments: &[&str]) -> Cluster {
    rollcall_bench::raise_open_files();
    let directory = tempfile::tempdir().expect("a directory");
    let arguments = arguments.iter().map(|argument| (*argument).to_owned()).collect();
    let node = Node::new(directory.path(), "node", arguments).with_open_files(files);
    let cluster = Cluster::bootstrap(directory, vec![node]).await;
    Client::served(&cluster.nodes[0], &registration("web-1", 0)).await;
    cluster
}

async fn metric(node: &Node, name: &str) -> u64 {
    Api::new(&node.client_address()).metric(name).await.expect("the metric")
}

async fn idle_clients(node: &Node, count: usize) -> Vec<Client> {
    stream::iter(0..count).then(async |_| Client::served(node, &get(LOOKUP)).await).collect().await
}

/// Writes 5 MB, so that the store needs new files.
async fn fill_store(node: &Node) {
    for n in 0..320 {
        Client::served(node, &registration(&format!("large-{n}"), 16_000)).await;
    }
}

#[tokio::test]
async fn p11_idle_connections_neither_lock_heartbeats_out_nor_end_the_node() {
    let cluster = start(2_048, &[]).await;
    let node = &cluster.nodes[0];
    let mut idle = idle_clients(node, 2_100).await;
    Client::served(node, &heartbeat("web-1")).await;
    fill_store(node).await;
    assert!(!idle[0].succeeds(&get(LOOKUP)).await && idle[2_099].succeeds(&get(LOOKUP)).await);
    assert!(metric(node, EVICTED).await >= 2_100 - metric(node, "rollcall_client_connections_max").await);
    assert!(metric(node, "process_open_fds").await < 2_048 * 8 / 10, "monitoring would report a lack of files");
    assert_eq!(node.log().matches("connections are at their limit").count(), 1);
}

#[tokio::test]
async fn p15_five_thousand_agents_stay_registered_with_2048_files() {
    let cluster = start(2_048, &[]).await;
    let node = &cluster.nodes[0];
    let register = async |id: String| (Client::served(node, &registration(&id, 0)).await, id);
    let mut agents: Vec<_> = stream::iter(0..5_000).map(|n| register(format!("a-{n}"))).buffered(100).collect().await;
    for _ in 0..2 {
        // So some agents still have their connections, and some lose them just as they send.
        agents.reverse();
        let renewals = stream::iter(&mut agents).for_each_concurrent(100, |(client, id)| async move {
            if !client.succeeds(&heartbeat(id)).await {
                *client = Client::served(node, &heartbeat(id)).await;
            }
        });
        renewals.await;
    }
    let listed = Api::new(&node.client_address()).get("/api/services?limit=1").await.ok();
    assert_eq!(listed["total_count"], 5_001);
}

#[tokio::test]
async fn p15_watchers_of_all_kinds_leave_room_for_heartbeats() {
    let cluster = start(256, &[]).await;
    let node = &cluster.nodes[0];
    let revision = node.api.get("/api/services").await.header_number("rollcall-revision");
    let index = node.api.get("/v1/health/service/web").await.header_number("x-consul-index");
    let socket = "GET /ws/registry HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                  sec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    let kinds = [
        get("/api/services/watch"),
        socket.into(),
        get(&format!("/api/services?after_revision={revision}&wait_ms=300000")),
        get(&format!("/v1/health/service/web?index={index}&wait=5m")),
    ];
    let mut watchers = Vec::new();
    for request in kinds.iter().cycle().take(300) {
        watchers.push(Client::open(&node.client_address(), request).await);
    }
    let _idle = idle_clients(node, 60).await;
    Client::served(node, &heartbeat("web-1")).await;
    for request in &kinds {
        let (status, body) = Client::open(&node.client_address(), request).await.ask(b"").await.unwrap();
        assert!(status == 429 && body.contains("already has watchers on 35 connections"), "{status} {body}");
    }
    assert_eq!(metric(node, "rollcall_watchers").await, 35, "no watcher has yielded");
}

#[tokio::test]
async fn p11_unfinished_requests_yield_at_every_port() {
    let cluster = start(256, &["--dns-listen", "127.0.0.1:0"]).await;
    let (node, request) = (&cluster.nodes[0], heartbeat("web-1"));
    let mut held = Vec::new();
    for (address, first) in [
        (node.peer_address(), &b""[..]),
        (node.dns_address(), b"\0"),
        (node.client_address(), b""),
        (node.client_address(), &request[..30]),
        (node.client_address(), &request[..request.len() - 1]),
        (node.client_address(), b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
    ] {
        let counter = if held.is_empty() { "rollcall_peer_connections_evicted_total" } else { EVICTED };
        let before = metric(node, counter).await;
        for _ in 0..120 {
            held.push(Client::open(&address, first).await);
        }
        Client::served(node, &request).await;
        // More than the connections of the previous kind.
        let have_yielded = async || (metric(node, counter).await > before + 60).then_some(());
        wait_until("the connections yield before their timeouts", DEADLINE, have_yielded).await;
    }
    let query = dns_query("web.service", 1);
    let mut resolver = Client::open(&node.dns_address(), &[&[0, query.len() as u8], &query[..]].concat()).await;
    resolver.0.read_u16().await.expect("an answer by TCP");
    fill_store(node).await;
}

#[tokio::test]
async fn p15_heartbeat_passes_while_reads_keep_all_connections_busy() {
    let cluster = start(256, &[]).await;
    let node = &cluster.nodes[0];
    let mut readers = Vec::new();
    for _ in 0..300 {
        readers.push(Client::open(&node.client_address(), &get("/api/services?min_revision=1000")).await);
    }
    Client::served(node, &heartbeat("web-1")).await;
    let (status, body) = readers[299].ask(b"").await.unwrap();
    assert!(status == 503 && body.contains("too many connections"), "{status} {body}");
}

#[tokio::test]
async fn heartbeats_without_a_quorum_leave_connections_for_lookups() {
    let mut cluster = Cluster::start_with(2, &["--connections-max", "40"]).await;
    cluster.nodes[0].api.register("web-1", 600_000).await;
    cluster.nodes[1].kill9();
    let node = &cluster.nodes[0];
    let is_stale = async || (node.api.get(LOOKUP).await.header_number("rollcall-staleness-ms") > 2_000).then_some(());
    wait_until("a failover would be over", DEADLINE, is_stale).await;
    let mut agents = Vec::new();
    for _ in 0..100 {
        agents.push(Client::open(&node.client_address(), &heartbeat("web-1")).await);
    }
    let (status, body) = agents[99].ask(b"").await.unwrap();
    assert!(status == 503 && body.contains("no_leader"), "{status} {body}");
    Client::served(node, &get(LOOKUP)).await;
}

#[tokio::test]
async fn eviction_spares_requests_that_have_begun_and_unread_responses() {
    let cluster = start(1_024, &["--connections-max", "40"]).await;
    let (node, request) = (&cluster.nodes[0], heartbeat("web-1"));
    fill_store(node).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    let mut reader = Client(BufReader::new(socket.connect(node.client_address().parse().unwrap()).await.unwrap()));
    reader.0.write_all(&get("/api/services?limit=1000")).await.unwrap();
    reader.0.fill_buf().await.unwrap();
    let mut slow = vec![(Client::open(&node.client_address(), b"").await, 0)];
    for sent in [30, request.len() - 1] {
        let mut client = Client::served(node, &request).await;
        client.0.write_all(&request[..sent]).await.unwrap();
        slow.push((client, sent));
    }
    let mut idle = idle_clients(node, 80).await;
    assert!(!idle[0].succeeds(&request).await);
    for (mut client, sent) in slow {
        assert!(client.succeeds(&request[sent..]).await, "after {sent} bytes");
    }
    assert!(reader.succeeds(b"").await);
}

#[tokio::test]
async fn http2_connection_yields_only_without_streams() {
    let cluster = start(256, &[]).await;
    let node = &cluster.nodes[0];
    let open = async |path: &str, streams: usize| {
        let stream = TokioIo::new(TcpStream::connect(node.client_address()).await.unwrap());
        let handshake = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(4_096)
            .handshake(stream);
        let (mut sender, connection) = handshake.await.unwrap();
        let (connection, mut responses) = (tokio::spawn(connection), Vec::new());
        for _ in 0..streams {
            let request = http::Request::get(format!("http://a{path}")).body(String::new()).unwrap();
            let response = sender.send_request(request).await.unwrap();
            assert_eq!(response.status(), 200);
            responses.push(reqwest::Response::from(response.map(reqwest::Body::wrap)));
        }
        (sender, connection, responses)
    };
    Client::served(node, &registration("large", 16_000)).await;
    // More watchers than the node has connections.
    let _watching = open("/api/services/watch?name=other", 100).await;
    let (_sender, _, mut unread) = open("/api/services/large", 1).await;
    let (_sender, idle, _) = open(LOOKUP, 1).await;
    let _others = idle_clients(node, 400).await;
    timeout(DEADLINE, idle).await.expect("the idle connection has yielded").unwrap().unwrap();
    assert!(unread.remove(0).bytes().await.unwrap().len() > 16_000);
    assert_eq!(metric(node, "rollcall_watchers").await, 100);
}

#[tokio::test]
async fn p11_checks_that_hang_leave_files_for_the_store() {
    let cluster = start(256, &["--check-allow", "127.0.0.0/8"]).await;
    let node = &cluster.nodes[0];
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    for n in 0..300 {
        let check = json!({"interval_ms": 5_000, "timeout_ms": 5_000});
        let body = json!({"id": format!("c-{n}"), "name": "c", "url": url, "ttl_ms": 600_000, "health_check": check});
        Client::served(node, &post("/api/services/register", &body)).await;
    }
    let are_late = async || (metric(node, "rollcall_checks_late_total").await > 0).then_some(());
    wait_until("checks wait for their turn", DEADLINE, are_late).await;
    assert!(metric(node, "process_open_fds").await < 128);
}

#[tokio::test]
async fn connections_max_beyond_the_files_is_lowered_with_a_warning() {
    let cluster = start(1_024, &["--connections-max", "50000"]).await;
    let node = &cluster.nodes[0];
    assert_eq!(metric(node, "rollcall_client_connections_max").await, 576);
    wait_until("the node warns", DEADLINE, async || {
        let health = node.api.get("/readyz?verbose").await.ok().to_string();
        health.contains("keeps 576 connections, not the 50000 of connections_max").then_some(())
    })
    .await;
}

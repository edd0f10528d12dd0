//! P11: malformed, slow or numerous requests neither stop a node nor delay other clients.

use std::time::Duration;

use futures_util::future::join_all;
use rollcall_tests::{Api, Cluster, Missing, Node, python_command, python_tool, skip, wait_until, workspace};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const DEADLINE: Duration = Duration::from_secs(120);

/// How much memory a node may use for 10,000 connections: about 20 KiB each, and free memory that the allocator
/// keeps.
const CONNECTIONS_BYTES_MAX: u64 = 500 << 20;

async fn connect(node: &Node) -> TcpStream {
    TcpStream::connect(node.client_address()).await.expect("the node listens")
}

/// Sends the bytes, or as many as the node accepts.
async fn send(stream: &mut TcpStream, bytes: &[u8]) {
    let _ = tokio::time::timeout(DEADLINE, stream.write_all(bytes)).await;
}

/// The status of the next answer. `None` if the connection ends without one. The rest of an earlier answer may come
/// first.
async fn read_status(stream: &mut TcpStream) -> Option<u16> {
    let mut answer = Vec::new();
    let mut piece = [0; 4_096];
    while !answer.windows(4).any(|bytes| bytes == b"\r\n\r\n") {
        match tokio::time::timeout(DEADLINE, stream.read(&mut piece)).await.expect("an answer or an end in time") {
            Ok(0) | Err(_) => break,
            Ok(read) => answer.extend_from_slice(&piece[..read]),
        }
    }
    String::from_utf8_lossy(&answer).rsplit("HTTP/1.").next()?.split(' ').nth(1)?.parse().ok()
}

/// Whether the node has not closed the connection. Discards what it has sent.
fn is_open(stream: &TcpStream) -> bool {
    loop {
        match stream.try_read(&mut [0; 4_096]) {
            Ok(0) => return false,
            Ok(_) => {}
            Err(error) => return error.kind() == std::io::ErrorKind::WouldBlock,
        }
    }
}

fn resident_bytes(node: &Node) -> u64 {
    node.memory_bytes("VmRSS")
}

/// Writes and reads as another client, on a new connection.
async fn other_client(node: &Node, rounds: u32) {
    let api = Api::new(&node.client_address());
    for n in 0..rounds {
        api.register(&format!("other-{n}"), 600_000).await;
        api.get(&format!("/api/services/other-{n}")).await.ok();
    }
}

async fn assert_still_serves(cluster: &Cluster) {
    let node = &cluster.nodes[0];
    assert!(node.is_running());
    node.api.register("after", 600_000).await;
    assert_eq!(node.api.get("/livez").await.status, 200);
    node.ready(DEADLINE).await;
}

#[tokio::test]
async fn p11_requests_that_no_library_would_send_are_refused_or_cut_off() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let revision = node.api.status().await.expect("a status")["revision"].clone();
    let post = |length: &str, body: &[u8]| {
        let mut bytes = format!(
            "POST /api/services/register HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\n{length}\r\n\r\n"
        )
        .into_bytes();
        bytes.extend_from_slice(body);
        bytes
    };
    let with_length = |body: &[u8]| post(&format!("content-length: {}", body.len()), body);
    let registration =
        |field: &str| format!("{{\"id\":\"x\",\"name\":\"web\",\"url\":\"http://a\",{field}}}").into_bytes();
    let nested = |open: &str, close: &str, depth: usize| format!("{}1{}", open.repeat(depth), close.repeat(depth));
    let bad_text =
        [b"{\"id\":\"x\",\"name\":\"".as_slice(), &[0xc3, 0x28, 0xff], b"\",\"url\":\"http://a\"}"].concat();
    let huge_header = format!("GET /api/services HTTP/1.1\r\nhost: a\r\nx-long: {}\r\n\r\n", "a".repeat(1 << 20));
    let many_headers = format!("GET /api/services HTTP/1.1\r\nhost: a\r\n{}\r\n", "x-many: a\r\n".repeat(5_000));
    let long_line = format!("GET /api/services?name={} HTTP/1.1\r\nhost: a\r\n\r\n", "a".repeat(1 << 20));
    let cases: Vec<(&str, Vec<u8>, &[u16])> = vec![
        (
            "deep arrays in metadata",
            with_length(&registration(&format!("\"metadata\":{{\"k\":{}}}", nested("[", "]", 20_000)))),
            &[400],
        ),
        ("deep objects", with_length(nested("{\"a\":", "}", 9_000).as_bytes()), &[400]),
        ("deep arrays, never closed", with_length("[".repeat(60_000).as_bytes()), &[400]),
        ("bad UTF-8 in a body", with_length(&bad_text), &[400]),
        ("a lone surrogate", with_length(&registration("\"version\":\"\\ud800\"")), &[400]),
        ("a number that is too large", with_length(&registration("\"ttl_ms\":1e999")), &[400]),
        ("a member twice", with_length(&registration("\"tags\":[],\"tags\":[]")), &[400]),
        ("bad UTF-8 in a path", b"GET /api/services/%ff%fe HTTP/1.1\r\nhost: a\r\n\r\n".to_vec(), &[400, 404]),
        ("bad UTF-8 in a query", b"GET /api/services?name=%ff HTTP/1.1\r\nhost: a\r\n\r\n".to_vec(), &[400]),
        ("raw bytes in a target", b"GET /api/\xff\xfe HTTP/1.1\r\nhost: a\r\n\r\n".to_vec(), &[400, 404]),
        (
            "raw bytes in a header",
            b"GET /api/services HTTP/1.1\r\nhost: a\r\nx-tenant-id: \xff\r\n\r\n".to_vec(),
            &[400],
        ),
        ("a zero byte in a header", b"GET /api/services HTTP/1.1\r\nhost: a\r\nx-a: \0\r\n\r\n".to_vec(), &[400]),
        ("a header of 1 MiB", huge_header.into_bytes(), &[431]),
        ("thousands of headers", many_headers.into_bytes(), &[431]),
        ("a request line of 1 MiB", long_line.into_bytes(), &[414, 431]),
        ("a length that is too large", post("content-length: 99999999999999999999999", b""), &[400]),
        ("a negative length", post("content-length: -1", b""), &[400]),
        ("two lengths", post("content-length: 3\r\ncontent-length: 4", b"{}  "), &[400]),
        ("a length of 10 GB", post("content-length: 10000000000", b"{"), &[413]),
        ("a chunk length that is not a number", post("transfer-encoding: chunked", b"zz\r\n"), &[400]),
        ("a chunk of 2^64 bytes", post("transfer-encoding: chunked", b"ffffffffffffffff\r\n{"), &[400, 408, 413]),
        ("no HTTP", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec(), &[400]),
        ("an unknown version of HTTP", b"GET / HTTP/9.9\r\n\r\n".to_vec(), &[400, 505]),
    ];
    let mut faults = Vec::new();
    for (what, bytes, expected) in cases {
        let mut stream = connect(node).await;
        send(&mut stream, &bytes).await;
        let status = read_status(&mut stream).await;
        // The node may also close the connection without an answer.
        if status.is_some_and(|status| !expected.contains(&status)) {
            faults.push(format!("{what}: expected {expected:?}, got {status:?}"));
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
    assert_eq!(
        node.api.status().await.expect("a status")["revision"],
        revision,
        "a refused request changed something"
    );
    assert_still_serves(&cluster).await;
}

/// The node ends a request whose chunked body never ends.
#[tokio::test]
async fn p11_an_endless_body_is_cut_off() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let before = resident_bytes(node);
    let mut stream = connect(node).await;
    send(&mut stream, b"POST /api/heartbeats HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\ntransfer-encoding: chunked\r\n\r\n").await;
    let chunk = [b"10000\r\n".as_slice(), &[b' '; 1 << 16], b"\r\n"].concat();
    let mut sent = 0_u64;
    while stream.write_all(&chunk).await.is_ok() {
        sent += chunk.len() as u64;
        assert!(sent < 1 << 30, "the node has accepted a body of 1 GiB");
    }
    assert!(resident_bytes(node) < before + (64 << 20), "the node has kept the body in memory");
    assert_still_serves(&cluster).await;
}

/// Hundreds of connections are silent, half closed, or send a slow header or body. Other clients are not delayed.
#[tokio::test]
async fn p11_slow_and_silent_clients_delay_no_others() {
    const EACH: usize = 700;
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let beginnings: [&[u8]; 4] = [
        b"",
        b"GET /api/services HTTP/1.1\r\nho",
        b"POST /api/services/register HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\ncontent-length: 60000\r\n\r\n{",
        b"GET /api/services/watch HTTP/1.1\r\nhost: a\r\n\r\n",
    ];
    let mut held = Vec::new();
    for beginning in beginnings {
        let opened = join_all((0..EACH).map(|_| async move {
            let mut stream = connect(node).await;
            stream.write_all(beginning).await.expect("the beginning is taken");
            stream
        }));
        held.extend(opened.await);
        other_client(node, 1).await;
        assert!(is_open(&held[held.len() - EACH]), "another client had to wait until a slow one was cut off");
    }
    let mut drip = async || {
        for stream in &mut held {
            // One more byte. The node has closed some of these connections, so this can fail.
            let _ = stream.try_write(b"x");
        }
    };
    for _ in 0..10 {
        drip().await;
        other_client(node, 5).await;
    }
    // The clients close their side of the connections.
    for stream in &mut held {
        let _ = stream.shutdown().await;
    }
    other_client(node, 10).await;
    assert_still_serves(&cluster).await;
}

#[tokio::test]
async fn p11_ten_thousand_connections_are_served() {
    const CONNECTIONS: usize = 10_000;
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX);
    if limit < CONNECTIONS as u64 * 3 / 2 {
        return skip("ten thousand connections", Missing::Root(format!("this process may have {limit} open files")));
    }
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    node.api.register("web-1", 600_000).await;
    let before = resident_bytes(node);
    let ask = async |stream: &mut TcpStream| {
        send(stream, b"GET /api/services/web-1 HTTP/1.1\r\nhost: a\r\nx-request-timeout-ms: 60000\r\n\r\n").await;
        read_status(stream).await
    };
    let mut held = Vec::new();
    while held.len() < CONNECTIONS {
        // Each connection sends a request at once, because the node closes silent ones.
        let opened = join_all((0..500).map(|_| async {
            let mut stream = connect(node).await;
            assert_eq!(ask(&mut stream).await, Some(200));
            stream
        }));
        held.extend(opened.await);
    }
    // Without optimisation even this read can count as long, and only 3,072 of those may wait at once (P15).
    let mut statuses = Vec::new();
    for wave in held.chunks_mut(2_500) {
        statuses.extend(join_all(wave.iter_mut().map(ask)).await);
    }
    assert_eq!(statuses.iter().filter(|status| **status == Some(200)).count(), CONNECTIONS);
    let growth = resident_bytes(node).saturating_sub(before);
    assert!(growth < CONNECTIONS_BYTES_MAX, "{growth} bytes for {CONNECTIONS} connections");
    other_client(node, 20).await;
    assert!(held.iter().all(is_open), "the node closed connections to serve another client");
    drop(held);
    assert_still_serves(&cluster).await;
}

#[tokio::test]
async fn p11_schemathesis_finds_nothing_at_the_limits_of_values() {
    run_schemathesis("examples,coverage").await;
}

#[tokio::test]
async fn p11_schemathesis_finds_nothing_that_the_document_does_not_say() {
    run_schemathesis("fuzzing").await;
}

/// Schemathesis generates valid and invalid requests from the OpenAPI document. Each answer must be one that the
/// document describes, and it describes no status 500.
async fn run_schemathesis(phases: &str) {
    let Some(program) = python_tool("schemathesis", "schemathesis") else {
        return skip("random requests", Missing::Tool("schemathesis"));
    };
    let cluster = Cluster::start(1).await;
    let address = cluster.nodes[0].client_address();
    // Only a soak run has a time limit, because with one, the speed of the machine decides which requests are sent.
    let limits = match super::soak_minutes() {
        Some(minutes) => format!("--max-examples 2000 --max-time {}", minutes * 60),
        None => "--max-examples 8".to_owned(),
    };
    let seed = super::seed(1).to_string();
    let document = workspace().join("docs/openapi.json");
    // Streams never end, and random changes of the membership would break the cluster. Quotas come last, because a
    // random quota would refuse most other requests. A source or an issuer would make the node call a random host.
    let paths = [
        ["--exclude-path-regex", "watch|/ws/|backup|/api/cluster/(members|leader)|/api/(quota|sources|issuers/)"],
        ["--include-path", "/api/quota"],
    ];
    for paths in paths {
        let mut command = python_command(&program);
        command
            .args(["run", &document.display().to_string(), "--url", &format!("http://{address}")])
            .args(["--no-color", "--seed", &seed])
            .args(limits.split(' '))
            .args(["--phases", phases, "--generation-database", "none"])
            .args(["--request-timeout", "60", "--suppress-health-check", "too_slow"])
            .args(paths)
            .args(["--checks", "status_code_conformance,content_type_conformance,response_schema_conformance"])
            // Schemathesis writes files to its working directory.
            .current_dir(cluster.directory());
        let output = tokio::task::spawn_blocking(move || command.output()).await.expect("no panic");
        let output = output.expect("schemathesis starts");
        let report = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{report}\n{}", String::from_utf8_lossy(&output.stderr));
    }
    cluster.nodes[0].api.delete("/api/quota").await.ok();
    wait_until("the node is ready", DEADLINE, || async { cluster.nodes[0].api.is_ready().await.then_some(()) }).await;
    assert_still_serves(&cluster).await;
}

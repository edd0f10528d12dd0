//! What clients that cannot compare nodes get from one without a leader.

use std::time::Duration;

use reqwest::Method;
use rollcall_tests::{Answer, Api, Cluster, Events, Node, dns_query, wait_until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

const DEADLINE: Duration = Duration::from_secs(60);

const NOERROR: u8 = 0;
const NXDOMAIN: u8 = 3;
const REFUSED: u8 = 5;

/// The response codes for a known service, an unknown one, and a name that no service can have.
async fn dns_codes(node: &Node) -> Vec<u8> {
    let (socket, mut codes) = (UdpSocket::bind("127.0.0.1:0").await.expect("a port"), Vec::new());
    for name in ["web.service", "new.service", "www.example.org"] {
        socket.send_to(&dns_query(name, 1), node.dns_address()).await.expect("sent");
        let mut answer = [0; 512];
        tokio::time::timeout(DEADLINE, socket.recv(&mut answer)).await.expect("an answer").expect("received");
        codes.push(answer[3] & 0x0f);
    }
    codes
}

/// All that the node sends until it closes the connection, which the client would keep.
async fn until_closed(node: &Node, path: &str, headers: &str) -> String {
    let (address, mut received) = (node.client_address(), Vec::new());
    let mut stream = TcpStream::connect(&address).await.expect("a connection");
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nhost: {address}\r\n{headers}\r\n").as_bytes())
        .await
        .expect("sent");
    tokio::time::timeout(DEADLINE, stream.read_to_end(&mut received)).await.expect(path).expect("received");
    String::from_utf8_lossy(&received).into_owned()
}

#[tokio::test]
async fn p14_node_without_a_leader_answers_what_it_knows_and_sends_watchers_away() {
    let mut cluster = Cluster::start_with(3, &["--dns-listen", "127.0.0.1:0"]).await;
    let revision = cluster.nodes[0].api.register("web-1", 600_000).await;
    assert_eq!(dns_codes(&cluster.nodes[0]).await, [NOERROR, NXDOMAIN, NXDOMAIN]);
    cluster.nodes[1..].iter_mut().for_each(Node::kill9);

    let (node, api) = (&cluster.nodes[0], cluster.nodes[0].api.clone());
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
                   sec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n";
    let poll = format!("/api/services?after_revision={revision}&wait_ms=300000");
    let blocking = format!("/v1/health/service/web?stale&index={}", revision + 1);
    let (events, socket, poll, blocking) = tokio::join!(
        until_closed(node, "/api/services/watch", ""),
        until_closed(node, "/ws/registry", upgrade),
        until_closed(node, &poll, ""),
        until_closed(node, &blocking, ""),
    );
    assert!(events.ends_with("\r\n0\r\n\r\n"), "the stream ends in order: {events}");
    assert!(socket.ends_with("this node has no leader: try another one"), "{socket}");
    for answer in [poll, blocking] {
        assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("web-1"), "{answer}");
    }

    let mut resumed = Events::open(&api, "", &format!("0-{revision}")).await.expect("the node accepts new streams");
    let bookmark = resumed.next().await.expect("a bookmark");
    assert!(bookmark.data["staleness_ms"].as_u64() >= Some(10_000), "{bookmark:?}");
    assert_eq!(dns_codes(node).await, [NOERROR, REFUSED, NXDOMAIN]);
    assert_eq!([api.get("/readyz").await.status, api.get("/readyz?lookups").await.status], [503, 200]);
    for path in ["/eureka/apps", "/agents"] {
        let request = || api.request(Method::GET, path).timeout(Duration::from_secs(2)).send();
        let answer = wait_until("a lookup does not wait for a leader", DEADLINE, || async { request().await.ok() });
        assert_eq!(answer.await.status(), 200);
    }

    cluster.nodes[0].kill9();
    cluster.nodes[0].start();
    let refusal = wait_until("the node is a member", DEADLINE, || async {
        api.try_get("/readyz?lookups").await.ok().filter(|answer| !answer.body.to_string().contains("member"))
    });
    assert_eq!(refusal.await.refused(503), "not_ready", "it does not know what it has missed");
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.ready().await;
    assert_eq!(dns_codes(&cluster.nodes[0]).await, [NOERROR, NXDOMAIN, NXDOMAIN]);
}

/// Far less than the 8 s for which other writes wait.
const AT_ONCE: Duration = Duration::from_secs(4);

/// Waits until the node gives an answer with this status at once.
async fn answer_at_once(api: &Api, method: Method, path: &str, status: u16) -> Answer {
    wait_until(&format!("{path} gets {status} at once"), DEADLINE, || async {
        let answer = api.send(api.request(method.clone(), path).timeout(AT_ONCE)).await.ok()?;
        (answer.status == status).then_some(answer)
    })
    .await
}

#[tokio::test]
async fn p21_node_without_a_leader_answers_renewals_and_cached_lookups_at_once() {
    let mut cluster = Cluster::start(3).await;
    let api = cluster.nodes[0].api.clone();
    api.register("web-1", 600_000).await;
    let cached = "/v1/health/service/web?cached&passing=1";
    assert_eq!(api.get(cached).await.headers["x-cache"], "MISS");
    let expect_refused_renewals = async || {
        // This comes first, because a node that has not opened its data answers 503 to everything.
        answer_at_once(&api, Method::PUT, "/v1/agent/check/pass/service:web-1", 500).await;
        answer_at_once(&api, Method::PUT, "/eureka/apps/WEB/web-1", 503).await;
        answer_at_once(&api, Method::POST, "/api/services/web-1/heartbeat", 503).await;
    };
    cluster.nodes[1..].iter_mut().for_each(Node::kill9);
    expect_refused_renewals().await;
    for path in [cached, "/v1/catalog/service/web?cached"] {
        let answer = answer_at_once(&api, Method::GET, path, 200).await;
        assert!(answer.body.to_string().contains("web-1"), "{answer:?}");
        assert!(answer.headers["x-cache"] == "HIT" && answer.header_number("age") >= 3, "{answer:?}");
    }

    cluster.nodes[0].kill9();
    cluster.nodes[0].start();
    expect_refused_renewals().await;
    // A client that names a time gets that time.
    let patient = api.request(Method::PUT, "/eureka/apps/WEB/web-1").header("x-request-timeout-ms", "60000");
    let (renewed, ()) = tokio::join!(api.send(patient.timeout(DEADLINE)), async {
        cluster.nodes[1..].iter_mut().for_each(Node::start);
    });
    assert_eq!(renewed.expect("an answer").status, 200);
}

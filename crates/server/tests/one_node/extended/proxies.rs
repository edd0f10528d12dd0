//! Nodes behind proxies. nginx and HAProxy have the configurations in `cluster/proxy`. Their tests are skipped if the
//! program is not installed.

use std::path::Path;

use futures_util::stream;
use reqwest::{Body, Client, Method, RequestBuilder};
use serde_json::json;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::events::Events;
use crate::node::{Answer, Node, TIMEOUT, answer, reserve_address, until};
use crate::skip::{Missing, skip};
use crate::socket::Socket;

/// A running proxy. Dropping this stops it.
struct Proxy {
    base: String,
    client: Client,
    program: Child,
    _dir: TempDir,
}

impl Proxy {
    /// Starts a proxy for these nodes. Returns `None` if the program is not installed.
    async fn start(file: &str, nodes: [&str; 3]) -> Option<Self> {
        let name = if file.starts_with("nginx") { "nginx" } else { "haproxy" };
        if !Command::new(name).arg("-v").output().await.is_ok_and(|output| output.status.success()) {
            skip(file, Missing::Tool(name));
            return None;
        }
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../cluster/proxy").join(file);
        let mut text = std::fs::read_to_string(path).expect("a file of the repository");
        let (own, _reserved) = reserve_address();
        let named = ["127.0.0.1:7900", "127.0.0.1:7910", "127.0.0.1:7920", "127.0.0.1:7980"];
        for (named, address) in named.into_iter().zip(nodes.into_iter().chain([own.as_str()])) {
            assert!(text.contains(named), "{named}");
            text = text.replace(named, address);
        }
        let dir = tempfile::tempdir().expect("a directory");
        let within = |name: &str| dir.path().join(name).display().to_string();
        let mut command = Command::new(name);
        if name == "nginx" {
            // By default, nginx keeps temporary files where only its package may write.
            let kept = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| {
                let directory = within(kind);
                format!("{kind}_temp_path {directory};")
            });
            text = text.replace("http {", &format!("http {{ access_log off; {}", kept.concat()));
            let alone = format!("daemon off; master_process off; pid {};", within("pid"));
            command.args(["-e", "stderr", "-g", &alone, "-c", &within(file)]);
        } else {
            assert!(text.contains("option http-no-delay"), "HAProxy would delay each event by 200 ms");
            command.args(["-db", "-f", &within(file)]);
        }
        std::fs::write(within(file), text).expect("written");
        let program = command.kill_on_drop(true).spawn().expect("the proxy starts");
        let client = Client::builder().no_proxy().tls_certs_only([]).build().expect("a client");
        let mut proxy = Self { base: format!("http://{own}"), client, program, _dir: dir };
        until("the proxy has found a node", async || {
            let response = proxy.request(Method::GET, "/readyz").send().await;
            response.is_ok_and(|answer| answer.status() == 200)
        })
        .await;
        assert!(proxy.program.try_wait().expect("its state is known").is_none(), "the proxy still runs");
        Some(proxy)
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.client.request(method, format!("{}{path}", self.base)).timeout(TIMEOUT)
    }

    async fn register(&self, id: &str, origin: &str) -> Answer {
        let body = json!({"id": id, "name": "n", "url": "http://i"}).to_string();
        // A stream makes the client send the body in chunks.
        let body = Body::wrap_stream(stream::iter([Ok::<_, std::io::Error>(body)]));
        let request = self.request(Method::POST, "/api/services/register").header("origin", origin);
        answer(request.header("content-type", "application/json").body(body)).await
    }
}

async fn check_proxy(file: &str) {
    // No node answers at the first address.
    let (away, _reserved) = reserve_address();
    let node = Node::start().await;
    let address = node.base.trim_start_matches("http://");
    let Some(proxy) = Proxy::start(file, [&away, address, address]).await else {
        return;
    };

    let mut events = Events::open(proxy.request(Method::GET, "/api/services/watch")).await;
    assert_eq!(events.summaries(1).await, ["synced r0"]);
    let mut socket = Socket::open_at(&proxy.base, "default").await;
    socket.send_json(json!({"type": "subscribe", "filters": [{}]})).await;
    assert_eq!(socket.next_summary().await, "1: subscribed r0");
    assert_eq!(socket.next_summary().await, "1: synced r0");

    // A page of the proxy's own origin may write. Pages of other origins may not.
    assert_eq!(proxy.register("a", "http://elsewhere.test").await.code(), "foreign_origin");
    assert_eq!(proxy.register("a/b", &proxy.base).await.status, 201);
    assert_eq!(events.summaries(1).await, ["registered a/b r1"], "an event does not wait for others");
    assert_eq!(socket.next_summary().await, "1: registered a/b r1");

    let long = proxy.request(Method::GET, "/api/services/a%2Fb").bearer_auth("x".repeat(12_000));
    assert_eq!(answer(long).await.status, 200, "ids and long tokens come as they were sent");
    let large = format!("{}{}", json!({"leases": []}), " ".repeat(2_000_000));
    let large = proxy.request(Method::POST, "/api/heartbeats").header("content-type", "application/json").body(large);
    let large = answer(large).await;
    assert!(large.headers.contains_key("rollcall-node"), "the node took it: {large:?}");
    drop(events);
    node.stop().await.expect("the node stops cleanly");
}

#[tokio::test]
async fn nodes_are_reached_through_nginx() {
    check_proxy("nginx.conf").await;
}

#[tokio::test]
async fn nodes_are_reached_through_haproxy() {
    check_proxy("haproxy.cfg").await;
}

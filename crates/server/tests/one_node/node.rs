//! Starts nodes for tests.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use reqwest::{Client, Method, RequestBuilder, Response};
use rollcall_registry::TenantId;
use rollcall_server::tls::Reload;
use rollcall_server::{Config, RunError, Server, Settings};
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Much more than a node needs for any step, even on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Node {
    pub(crate) base: String,
    pub(crate) peer_address: String,
    /// The address of the DNS port, if the node has one.
    pub(crate) dns: Option<SocketAddr>,
    /// Where the node expects clients of a Consul agent, if it does.
    pub(crate) consul: Option<SocketAddr>,
    pub(crate) reload: Reload,
    first_token: Arc<OnceLock<String>>,
    client: Client,
    stop: CancellationToken,
    serving: JoinHandle<Result<(), RunError>>,
    /// `None` if the test keeps the directory.
    _dir: Option<TempDir>,
}

/// A complete response.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: reqwest::header::HeaderMap,
    pub(crate) body: Value,
}

impl Answer {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("headers are text"))
    }

    pub(crate) fn code(&self) -> &str {
        self.body["code"].as_str().unwrap_or_default()
    }

    pub(crate) fn revision(&self) -> u64 {
        self.header("rollcall-revision").parse().expect("the answer names a revision")
    }

    /// The fields of all faults in the response.
    pub(crate) fn faults(&self) -> Vec<&str> {
        let errors = self.body["errors"].as_array().map(Vec::as_slice).unwrap_or_default();
        errors.iter().filter_map(|error| error["field"].as_str()).collect()
    }
}

pub(crate) fn config(dir: &Path, settings: Settings) -> Config {
    let settings = Settings {
        data_dir: Some(dir.to_owned()),
        listen: Some("127.0.0.1:0".to_owned()),
        peer_listen: Some("127.0.0.1:0".to_owned()),
        ..settings
    };
    settings.resolve().expect("the test's configuration is valid")
}

impl Node {
    /// Founds a cluster of one node.
    pub(crate) async fn start() -> Self {
        Self::start_for_tenants(&[]).await
    }

    /// Founds a cluster of one node that accepts only these tenants.
    pub(crate) async fn start_for_tenants(tenants: &[&str]) -> Self {
        let tenants = tenants.iter().map(|tenant| TenantId::parse(tenant).expect("a tenant")).collect();
        Self::start_with(Settings { tenants: Some(tenants), ..Self::founder() }).await
    }

    /// Founds a cluster of one node, or resumes it.
    pub(crate) async fn start_in(dir: &Path) -> Self {
        Self::serve(dir, Self::founder()).await
    }

    /// Joins the cluster of a member.
    pub(crate) async fn join(member: &Self) -> Self {
        Self::start_with(Settings { join: Some(vec![member.peer_address.clone()]), ..Settings::default() }).await
    }

    /// The settings of a node that founds a cluster.
    pub(crate) fn founder() -> Settings {
        Settings { bootstrap: Some(true), ..Settings::default() }
    }

    pub(crate) async fn start_with(settings: Settings) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut node = Self::serve(dir.path(), settings).await;
        node._dir = Some(dir);
        node
    }

    pub(crate) async fn serve(dir: &Path, settings: Settings) -> Self {
        let node = Self::spawn(dir, settings).await;
        node.until("the node becomes ready", async || node.get("/readyz").await.status == 200).await;
        node
    }

    /// Resumes a node whose other members are gone. It answers, but does not become ready.
    pub(crate) async fn serve_unready(dir: &Path) -> Self {
        let node = Self::spawn(dir, Settings::default()).await;
        node.until("the node answers", async || node.get("/api/cluster/status").await.status == 200).await;
        node
    }

    /// Starts a node without waiting for it.
    pub(crate) async fn spawn(dir: &Path, settings: Settings) -> Self {
        let client = Client::builder().no_proxy().tls_certs_only([]).build().expect("a client");
        Self::spawn_with_client(dir, settings, "http", client).await
    }

    /// As [`Self::spawn`], with a client for its requests.
    pub(crate) async fn spawn_with_client(dir: &Path, settings: Settings, scheme: &str, client: Client) -> Self {
        let server = Server::bind(config(dir, settings)).await.expect("free ports");
        let first_token = Arc::new(OnceLock::new());
        let shown = first_token.clone();
        let server = server
            .show_first_token(Arc::new(move |token| shown.set(token.to_owned()).map_err(std::io::Error::other)));
        let base = format!("{scheme}://{}", server.client_address());
        let reload = server.reload();
        let peer_address = server.peer_address().to_string();
        let [dns, consul] = ["dns_listen", "consul_listen"].map(|setting| server.protocol_address(setting));
        let stop = CancellationToken::new();
        let serving = tokio::spawn(server.serve(stop.clone().cancelled_owned()));
        Self { base, peer_address, dns, consul, reload, first_token, client, stop, serving, _dir: None }
    }

    /// The first administrator's token, which the founder made.
    pub(crate) async fn admin_token(&mut self) -> String {
        until("a founder with `auth` makes a token", async || self.first_token.get().is_some()).await;
        self.first_token.get().expect("it was made").clone()
    }

    pub(crate) async fn until(&self, what: &str, holds: impl AsyncFn() -> bool) {
        until(what, holds).await;
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.client.request(method, format!("{}{path}", self.base)).timeout(TIMEOUT)
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        answer(self.request(Method::GET, path)).await
    }

    /// The value of a series that counts in whole numbers.
    pub(crate) async fn metric(&self, series: &str) -> u64 {
        let metrics = self.get("/metrics").await.body;
        let metrics = metrics.as_str().expect("metrics are text");
        let value = metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        value
            .and_then(|value| value.trim_end_matches(".0").parse().ok())
            .unwrap_or_else(|| panic!("{series} in {metrics}"))
    }

    pub(crate) async fn put(&self, path: &str, body: Value) -> Answer {
        answer(self.request(Method::PUT, path).json(&body)).await
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> Answer {
        answer(self.request(Method::POST, path).json(body)).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Answer {
        answer(self.request(Method::DELETE, path)).await
    }

    pub(crate) async fn register(&self, body: Value) -> Answer {
        self.post("/api/services/register", &body).await
    }

    /// Tells the node to stop, and does not wait for its end.
    pub(crate) fn begin_stop(&self) {
        self.stop.cancel();
    }

    /// Stops the node and waits for its end.
    pub(crate) async fn stop(self) -> Result<(), RunError> {
        self.stop.cancel();
        tokio::time::timeout(TIMEOUT, self.serving).await.expect("the node stops").expect("the node does not panic")
    }
}

/// Waits until a condition holds.
pub(crate) async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let reached = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, reached).await.unwrap_or_else(|_| panic!("{what}: not in time"));
}

pub(crate) async fn answer(request: RequestBuilder) -> Answer {
    let response: Response = request.send().await.expect("the node answers");
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    let text = response.text().await.expect("the answer is complete");
    let body = serde_json::from_str(&text).unwrap_or(Value::String(text));
    Answer { status, headers, body }
}

/// Reserves an address that refuses connections until a server listens there. While the socket is open, the kernel gives
/// its port only to a program that asks for that number.
pub(crate) fn reserve_address() -> (String, TcpSocket) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).expect("an option of each socket");
    socket.bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
    (socket.local_addr().expect("an address").to_string(), socket)
}

//! Clients without timeouts of their own wait at a node behind HAProxy, with the files in `cluster/proxy`.

use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use http::uri::PathAndQuery;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use rollcall_tests::{Cluster, GrpcConnection, Missing, Node, Port, Process, pace, skip, wait_until, workspace};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

use crate::DEADLINE;
use crate::programs::{is_installed, start};

/// The address of the instance that registers after the freeze.
const NEW_ADDRESS: &str = "10.0.0.77";

/// HAProxy takes a node out after about 4 s. Without that, the clients would wait for five minutes or longer.
const CHANGE_DEADLINE: Duration = Duration::from_secs(20);

const RECONNECT_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug)]
enum Watch {
    BlockingQuery,
    EventStream,
    XdsStream,
}

impl Watch {
    /// The file of its proxy, and the port that the file has for clients.
    fn proxy(self) -> (&'static str, u16) {
        match self {
            Self::BlockingQuery => ("consul.cfg", 8500),
            Self::EventStream => ("haproxy.cfg", 7980),
            Self::XdsStream => ("xds.cfg", 7990),
        }
    }

    /// Returns once it has the new instance. It connects again only if its connection ends.
    async fn follow(self, proxy: String) {
        let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().expect("a plain client");
        let mut attempts = pace(RECONNECT_INTERVAL);
        loop {
            attempts.tick().await;
            let found = match self {
                Self::BlockingQuery => follow_blocking_queries(&http, &proxy).await,
                Self::EventStream => follow_events(&http, &proxy).await,
                Self::XdsStream => follow_xds(&proxy).await,
            };
            if found.is_some() {
                return;
            }
        }
    }
}

async fn follow_blocking_queries(http: &reqwest::Client, proxy: &str) -> Option<()> {
    let mut index = "0".to_owned();
    loop {
        let url = format!("http://{proxy}/v1/health/service/web?passing=1&index={index}");
        let response = http.get(url).send().await.ok()?;
        index = response.headers().get("x-consul-index")?.to_str().ok()?.to_owned();
        if response.text().await.ok()?.contains(NEW_ADDRESS) {
            return Some(());
        }
    }
}

async fn follow_events(http: &reqwest::Client, proxy: &str) -> Option<()> {
    let mut response = http.get(format!("http://{proxy}/api/services/watch?name=web")).send().await.ok()?;
    let mut events = String::new();
    while !events.contains(NEW_ADDRESS) {
        events += &String::from_utf8_lossy(&response.chunk().await.ok()??);
    }
    Some(())
}

#[derive(Clone, PartialEq, Message)]
struct DiscoveryRequest {
    #[prost(string, repeated, tag = "3")]
    resource_names: Vec<String>,
    #[prost(string, tag = "4")]
    type_url: String,
}

#[derive(Clone, PartialEq, Message)]
struct DiscoveryResponse {
    #[prost(bytes = "vec", repeated, tag = "2")]
    resources: Vec<Vec<u8>>,
}

async fn follow_xds(proxy: &str) -> Option<()> {
    const METHOD: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
    const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";
    let socket = TcpStream::connect(proxy).await.ok()?;
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await.ok()?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let mut grpc = Grpc::with_origin(GrpcConnection(sender), format!("http://{proxy}").parse().expect("a URL"));
    grpc.ready().await.ok()?;
    let request = DiscoveryRequest { resource_names: vec!["web".to_owned()], type_url: ENDPOINTS.to_owned() };
    let requests = tonic::Request::new(stream::iter([request]).chain(stream::pending()));
    let codec = ProstCodec::<DiscoveryRequest, DiscoveryResponse>::default();
    let mut responses = grpc.streaming(requests, PathAndQuery::from_static(METHOD), codec).await.ok()?.into_inner();
    loop {
        let response = responses.message().await.ok()??;
        if String::from_utf8_lossy(&response.resources.concat()).contains(NEW_ADDRESS) {
            return Some(());
        }
    }
}

struct Haproxy {
    port: Port,
    /// Stands for the Consul agent of `consul.cfg`, which gets no request here.
    _agent_port: Port,
    _process: Process,
}

impl Haproxy {
    fn start(cluster: &Cluster, (file, shipped_port): (&str, u16)) -> Self {
        let shipped_file = workspace().join("cluster/proxy").join(file);
        let mut text = std::fs::read_to_string(shipped_file).expect("a file of the repository");
        let port = Port::reserve();
        let agent_port = Port::reserve();
        let addresses = cluster.nodes.iter().map(Node::client_address).chain([port.address()]);
        for (shipped_port, address) in [7900, 7910, 7920, shipped_port].into_iter().zip(addresses) {
            let shipped = format!("127.0.0.1:{shipped_port}");
            assert!(text.contains(&shipped), "{file} lacks {shipped}");
            text = text.replace(&shipped, &address);
        }
        let own_file = cluster.directory().join(file);
        std::fs::write(&own_file, text.replace("127.0.0.1:8501", &agent_port.address())).expect("a file");
        let mut command = Command::new("haproxy");
        command.args(["-db", "-f"]).arg(own_file).env_remove("ROLLCALL_CA").env_remove("ROLLCALL_TOKEN");
        Self { port, _agent_port: agent_port, _process: start(command, cluster.directory(), file) }
    }
}

async fn watchers(node: &Node) -> u64 {
    node.api.metric("rollcall_watchers").await.expect("the node answers")
}

#[tokio::test]
async fn p21_queries_and_streams_behind_haproxy_leave_a_frozen_node() {
    if !is_installed("haproxy") {
        return skip("haproxy", Missing::Tool("haproxy"));
    }
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = &cluster.nodes[(leader + 1) % 3];
    let mut proxies = Vec::new();
    let mut clients = Vec::new();
    for watch in [Watch::BlockingQuery, Watch::EventStream, Watch::XdsStream] {
        let proxy = Haproxy::start(&cluster, watch.proxy());
        // HAProxy chooses the node, so it gets clients until one of them waits at the follower.
        let watchers_before = watchers(follower).await;
        while watchers(follower).await <= watchers_before {
            assert!(clients.len() < 30, "no {watch:?} reaches the follower");
            clients.push((watch, AbortOnDropHandle::new(tokio::spawn(watch.follow(proxy.port.address())))));
            wait_until(&format!("the new {watch:?} waits at a node"), DEADLINE, || async {
                let waiting: u64 = join_all(cluster.nodes.iter().map(watchers)).await.into_iter().sum();
                (waiting >= clients.len() as u64).then_some(())
            })
            .await;
        }
        proxies.push(proxy);
    }

    follower.stop();
    let instance = json!({"name": "web", "url": format!("http://{NEW_ADDRESS}:80"), "ttl_ms": 600_000});
    cluster.nodes[leader].api.post("/api/services/register", &instance).await.ok();
    let outcomes = clients.into_iter().map(async |(watch, client)| {
        let has_learned = timeout(CHANGE_DEADLINE, client).await.is_ok_and(|ended| ended.is_ok());
        (!has_learned).then_some(watch)
    });
    let stuck: Vec<_> = join_all(outcomes).await.into_iter().flatten().collect();
    assert!(stuck.is_empty(), "these have not learned of the new instance: {stuck:?}");
}

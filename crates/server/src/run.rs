//! Starts a node, serves its ports, and stops it in order.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONNECTION;
use axum::http::{HeaderValue, Request, Version};
use futures_util::FutureExt;
use rollcall_net::connections::Connections;
use rollcall_net::files::FileBudget;
use rollcall_net::listener::{self, RequestBody, RequestHandler};
use rollcall_net::peer::{self, PeerClient, PeerService};
use rollcall_net::port::{BoundPort, Port, Serve};
use rollcall_net::tls::{self, Reload, Tls, TlsError};
use rollcall_node::checks::CheckConfig;
use rollcall_node::watch::WatcherLimits;
use rollcall_node::{FirstToken, JwtConfig, JwtConfigError, Node, NodeConfig, ShowToken};
use rollcall_registry::{FEATURE_LEVEL, HistoryLimits, SignatureMode};
use rollcall_replica::{Autopilot, Failure, Options, Patience, PendingNode, Replica, StartError};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::config::{Checks, Config, NodeRole, Signatures};
use crate::http::{
    AllowedHosts, BackgroundTask, CrossOrigin, Edge, EdgeContext, EndpointTable, Handler, HttpPort, SlowLog,
};
use crate::limits::DRAIN_TIMEOUT;
use crate::metrics::{Exposition, Metrics};
use crate::probe::Probe;
use crate::protocols::{self, ProtocolContext};
use crate::registration::source;
use crate::telemetry;

/// A leader hands over its role within one or two elections. A broken replica would never stop.
const REPLICA_STOP_TIMEOUT: Duration = Duration::from_secs(10);
const REPLICA_STOP_ROUND_TRIPS: u32 = 40;

/// The whole response to a client that sends plain HTTP to a TLS port.
const PLAIN_HTTP: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: application/problem+json\r\nconnection: close\r\n\r\n\
    {\"type\":\"about:blank\",\"title\":\"Bad Request\",\"status\":400,\"detail\":\"this port needs TLS: use https:// instead of \
    http://, and trust the authority of the node's certificate\",\"code\":\"tls_required\",\"request_id\":\"\"}\n";

/// Why a node did not start, or stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("listen at {address} ({setting})")]
    Bind {
        setting: &'static str,
        address: String,
        #[source]
        source: io::Error,
    },
    #[error("load the keys for JSON Web Tokens")]
    Jwt(#[source] JwtConfigError),
    #[error("load the certificates of the ports")]
    Tls(#[from] TlsError),
    #[error("{setting}: {fault}")]
    Token { setting: &'static str, fault: String },
    #[error("start the replica")]
    Start(#[source] StartError),
    #[error("the replica failed")]
    Replica(#[source] Failure),
    #[error("the peer port stopped because of a bug; the log has the panic")]
    Peers,
    #[error("watches stopped because of a bug; the log has the panic")]
    Watches,
    #[error("the port of {protocol} stopped because of a bug; the log may have a panic")]
    Port { protocol: &'static str },
}

impl RunError {
    /// Whether the node has only now learnt that the cluster removed it before this start.
    pub fn was_removed_while_down(&self) -> bool {
        matches!(self, Self::Replica(Failure::Removed { while_down: true, .. }))
    }

    /// Whether the running node has learnt that its disk lost data, and has marked its directory.
    pub fn has_lost_data(&self) -> bool {
        matches!(self, Self::Replica(Failure::Quarantined(quarantined)) if quarantined.is_replaceable())
    }

    /// Whether the cluster has removed this node. No node will run on its data directory again.
    pub fn is_removed(&self) -> bool {
        match self {
            Self::Start(error) => error.is_removed(),
            Self::Replica(failure) => failure.is_removed(),
            Self::Bind { .. }
            | Self::Jwt(_)
            | Self::Token { .. }
            | Self::Tls(_)
            | Self::Peers
            | Self::Watches
            | Self::Port { .. } => false,
        }
    }
}

type Shutdown<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;
type Serving<'a> = Pin<Box<dyn Future<Output = Result<(), RunError>> + Send + 'a>>;

/// A node whose ports are bound. Clients can connect, and wait until it serves.
pub struct Server {
    config: Config,
    node: Node,
    files: FileBudget,
    /// Those of clients, at all ports.
    connections: Connections,
    clients: TcpListener,
    client_address: SocketAddr,
    /// Further listeners of the client port.
    http_ports: Vec<BoundHttpPort>,
    peers: TcpListener,
    peer_address: SocketAddr,
    tls: Tls,
    protocols: ProtocolSet,
    protocol_ports: Vec<ProtocolPort>,
    given_token: Option<FirstToken>,
    show_token: Option<ShowToken>,
    stays_away: bool,
    traced: bool,
    consensus: Handle,
}

/// What the node needs of all protocols together.
struct ProtocolSet {
    table: Arc<EndpointTable>,
    handlers: Vec<Handler>,
    hosts: AllowedHosts,
    cross_origin: CrossOrigin,
    background_tasks: Vec<BackgroundTask>,
    metrics: Metrics,
    exposition: Exposition,
}

/// A further listener of the client port: its setting, the listener and its address.
type BoundHttpPort = (&'static str, TcpListener, SocketAddr);

/// A protocol's own port: its setting, the bound port, and the function that serves it.
type ProtocolPort = (&'static str, BoundPort, Serve<Node>);

impl ProtocolSet {
    /// Also returns the ports to bind.
    fn new(config: &Config, node: &Node, tls: &Tls, url: &str) -> (Self, Vec<HttpPort>, Vec<Port<Node>>) {
        let (mut metrics, exposition) = (Metrics::new(tls.clone(), config.description()), Exposition::default());
        let common = &config.common();
        let mut made_of = ProtocolContext { node, url, common, metrics: &mut metrics, exposition: &exposition };
        let mut all = protocols::all(&config.protocols, &mut made_of);
        let background_tasks =
            all.iter_mut().flat_map(|protocol| std::mem::take(&mut protocol.background_tasks)).collect();
        let http_ports: Vec<_> =
            all.iter_mut().flat_map(|protocol| std::mem::take(&mut protocol.http_ports)).collect();
        for port in &http_ports {
            let fault = common.http_port_fault(port.name, &port.address);
            assert!(fault.is_none(), "the protocol must check {} with its settings", port.name);
        }
        let ports = all.iter_mut().flat_map(|protocol| std::mem::take(&mut protocol.ports)).collect();
        let own_hosts = all.iter_mut().filter_map(|protocol| protocol.own_host.take()).collect();
        let hosts = AllowedHosts::new(config.host_names(), own_hosts, tls.clients.clone());
        let cross_origin = CrossOrigin::new(&config.allowed_origins, &all);
        let (table, handlers) = EndpointTable::new(all);
        let table = Arc::new(table);
        (Self { table, handlers, hosts, cross_origin, background_tasks, metrics, exposition }, http_ports, ports)
    }
}

impl Server {
    /// Binds all ports.
    pub async fn bind(config: Config) -> Result<Self, RunError> {
        let files = FileBudget::of_process(config.connections_max);
        let connections = Connections::new("client", files.clients);
        let tls = Tls::load(config.tls(tls::TlsPort::Client).as_ref(), config.tls(tls::TlsPort::Peer).as_ref())?;
        let given_token =
            config.given_first_token().map_err(|(setting, fault)| RunError::Token { setting, fault })?;
        let node = Node::new(node_config(&config, files)).map_err(RunError::Jwt)?;
        node.set_certificates(tls.clone());
        let (clients, client_address) = bind("listen", &config.listen).await?;
        let (peers, peer_address) = bind("peer_listen", &config.peer_listen).await?;
        let url = client_url(&config, &tls, client_address);
        let (protocols, http_ports, ports) = ProtocolSet::new(&config, &node, &tls, &url);
        Ok(Self {
            http_ports: bind_http_ports(http_ports).await?,
            protocol_ports: bind_protocol_ports(ports, &connections).await?,
            files,
            connections,
            config,
            node,
            clients,
            client_address,
            peers,
            peer_address,
            tls,
            protocols,
            given_token,
            show_token: None,
            stays_away: false,
            traced: false,
            consensus: Handle::current(),
        })
    }

    /// Sets where the first administrator's token goes if this node generates it. Without this call it generates none,
    /// because no operator would learn the secret.
    #[must_use]
    pub fn show_first_token(self, show: ShowToken) -> Self {
        Self { show_token: Some(show), ..self }
    }

    /// Sets whether the node runs without a member. It is then alive, and never ready.
    #[must_use]
    pub fn stays_away(self, stays_away: bool) -> Self {
        Self { stays_away, ..self }
    }

    /// Runs the replica and the peer port on another runtime. With a single thread there, the steps of a write follow
    /// each other without waking threads. A flush blocks that thread, but no reader. The replica refuses a runtime
    /// with several workers, so a server on one must call this.
    #[must_use]
    pub fn with_consensus_runtime(self, consensus: Handle) -> Self {
        Self { consensus, ..self }
    }

    /// Sets whether the program exports spans. Without this, batches have none.
    #[must_use]
    pub fn traced(self, traced: bool) -> Self {
        Self { traced, ..self }
    }

    /// The address of the client port, with the real port number.
    pub fn client_address(&self) -> SocketAddr {
        self.client_address
    }

    /// The address of the peer port, with the real port number.
    pub fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    /// The address that a protocol adds, with the real port number. `setting` names it, such as `dns_listen`.
    pub fn protocol_address(&self, setting: &str) -> Option<SocketAddr> {
        let http_ports = self.http_ports.iter().map(|(name, _, address)| (*name, *address));
        let mut all = self.protocol_ports.iter().map(|(name, bound, _)| (*name, bound.address)).chain(http_ports);
        all.find(|(name, _)| *name == setting).map(|(_, address)| address)
    }

    /// Shows the node's health, from now on and after its end.
    pub fn probe(&self) -> Probe {
        Probe::new(self.node.clone())
    }

    /// Makes the node read its certificates again.
    pub fn reload(&self) -> Reload {
        self.tls.reload()
    }

    /// The longest time that a shutdown takes: to finish requests, to hand over the leader's role, and to answer
    /// peers.
    pub fn stop_timeout(&self) -> Duration {
        let patience = Patience::new(self.config.election_timeout_ms_min);
        Duration::from_millis(self.config.drain_ms) + DRAIN_TIMEOUT + replica_stop_timeout(patience) + DRAIN_TIMEOUT
    }

    /// Serves until `shutdown` resolves or the node fails. On shutdown, active requests get a few seconds to finish,
    /// and a leader hands over its role.
    pub async fn serve(self, shutdown: impl Future<Output = ()> + Send) -> Result<(), RunError> {
        self.serve_here(Box::pin(shutdown)).await
    }

    /// Boxed and not generic, so that the server is compiled with this crate only, and not again in each program.
    fn serve_here(self, shutdown: Shutdown<'_>) -> Serving<'_> {
        Box::pin(self.serve_until(shutdown))
    }

    async fn serve_until(self, mut shutdown: Shutdown<'_>) -> Result<(), RunError> {
        let patience = Patience::new(self.config.election_timeout_ms_min);
        let peer_service = PeerService::new(patience);
        self.node.set_pending(peer_service.pending_node());
        let mut options = options(&self.config, self.client_address, self.peer_address, peer_service.pending_node());
        options.trace = self.traced.then_some(telemetry::LINK);
        let node = self.node.clone();
        let url = client_url(&self.config, &self.tls, self.client_address);
        let ProtocolSet {
            table,
            handlers,
            hosts,
            cross_origin,
            background_tasks,
            metrics: mut all_metrics,
            exposition,
        } = self.protocols;
        let context = Arc::new(EdgeContext::new(url, self.tls.clients.is_some(), table));
        context.metrics.register(all_metrics.rollcall());
        let (connections, peer_connections) = (self.connections, Connections::new("peer", self.files.peers));
        connections.register(all_metrics.rollcall());
        peer_connections.register(all_metrics.rollcall());
        node.register_metrics(all_metrics.rollcall());
        exposition.publish(all_metrics);
        let slow_log = SlowLog::new(self.config.slow_ms);
        let edge = Arc::new(Edge::new(handlers, node.clone(), hosts, cross_origin, context, slow_log));
        let running_tasks = TaskTracker::new();
        let (stop_clients, clients_gone, stop_peers) =
            (CancellationToken::new(), CancellationToken::new(), CancellationToken::new());
        let mut ports = JoinSet::new();
        for (protocol, bound, serve) in self.protocol_ports {
            tracing::info!(protocol, address = %bound.address, "listening");
            let served = serve(bound, node.clone(), stop_clients.clone());
            ports.spawn(async move {
                // `join_next` could not name the protocol of a task that panicked.
                let served = AssertUnwindSafe(served).catch_unwind().await;
                drop(served);
                protocol
            });
        }
        let mut listeners = vec![self.clients];
        for (protocol, listener, address) in self.http_ports {
            tracing::info!(protocol, %address, "listening");
            listeners.push(listener);
        }
        let data_dir = self.config.data_dir();
        tracing::info!(clients = %self.client_address, peers = %self.peer_address, data_dir = %data_dir.display(), "listening");
        tracing::info!(
            open_files = self.files.files,
            connections_max = self.files.clients.max,
            for_watchers = self.files.watching,
            "limits"
        );

        let peers = {
            let (acceptor, open) = (self.tls.peer_acceptor(), peer_connections);
            let (stop, edge) = (stop_peers.clone(), peer_service.clone());
            serve_on(&self.consensus, self.peers, move |peers| peer::serve(peers, acceptor, open, stop, edge))?
        };
        let answer_client: RequestHandler<Body> = {
            let edge = edge.clone();
            Arc::new(move |request: Request<RequestBody>, connection| {
                let (edge, request) = (edge.clone(), request.map(Body::new));
                // HTTP/2 has no such header, and announces the end of the whole connection instead.
                let has_connection_header = request.version() < Version::HTTP_2;
                Box::pin(async move {
                    let mut response = edge.handle(request, connection).await;
                    if has_connection_header && edge.is_draining() {
                        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                    }
                    response
                })
            })
        };
        let clients = async {
            let (counted, stop) = (connections.clone(), stop_clients.clone());
            let acceptor = (self.tls.client_acceptor(), PLAIN_HTTP);
            let idle_timeout = Duration::from_millis(self.config.idle_timeout_ms);
            listener::serve_http(listeners, acceptor, idle_timeout, counted, stop, answer_client).await;
            clients_gone.cancel();
        };
        let life = async {
            let open = |replica: &Replica| {
                peer_service.set_member(replica.clone());
                let show = self.show_token.filter(|_| self.config.generates_first_token(replica.node_id()));
                node.start(replica.clone(), self.given_token.or_else(|| show.map(FirstToken::generated)));
                node.follow_sources(Box::new(source::Reader::new(self.config.common().registrations)));
                for task in background_tasks {
                    running_tasks.spawn(task(node.clone(), stop_peers.clone()));
                }
                edge.open(replica.node_id(), replica.cluster_id());
            };
            let peer_client = PeerClient::new(self.tls.peers.clone(), patience);
            let (replica, ended) = if self.stays_away {
                shutdown.as_mut().await;
                (None, Ok(()))
            } else {
                run_replica(&self.consensus, options, peer_client, open, shutdown.as_mut(), (&node, &mut ports)).await
            };
            tracing::info!("shutting down");
            node.drain();
            if ended.is_ok() {
                wait_for_proxies(Duration::from_millis(self.config.drain_ms), &connections).await;
            } else if matches!(ended, Err(RunError::Replica(Failure::Removed { .. }))) {
                tokio::select! {
                    () = node.wait_until_successors_are_known() => {}
                    () = shutdown.as_mut() => {}
                }
            }
            stop_clients.cancel();
            clients_gone.cancelled().await;
            node.streams().close();
            node.streams().wait().await;
            ports.join_all().await;
            if let Some(replica) = replica {
                // The peer port still answers, because a leader needs its peers to hand over its role.
                if tokio::time::timeout(replica_stop_timeout(patience), replica.shutdown()).await.is_err() {
                    tracing::warn!("the replica did not stop in time; the node stops without it");
                }
            }
            stop_peers.cancel();
            running_tasks.close();
            running_tasks.wait().await;
            node.end().await;
            ended
        };
        let certificates = self.tls.reload_on_change(stop_peers.clone());
        let (peers, (), (), ended) = tokio::join!(peers, clients, certificates, life);
        peers.map_err(|_| RunError::Peers)?;
        ended
    }
}

/// The URL at which clients reach this node.
fn client_url(config: &Config, tls: &Tls, bound: SocketAddr) -> String {
    let scheme = if tls.clients.is_some() { "https" } else { "http" };
    let address = config.advertise.clone().unwrap_or_else(|| bound.to_string());
    format!("{scheme}://{address}")
}

fn replica_stop_timeout(patience: Patience) -> Duration {
    patience.wait(REPLICA_STOP_TIMEOUT, REPLICA_STOP_ROUND_TRIPS)
}

/// Gives proxies the time `drain` to see that `/readyz` fails. Until they do, they open new connections, and closing the
/// listener resets those that wait to be accepted. A moment without connections does not show that they have seen it.
async fn wait_for_proxies(drain: Duration, connections: &Connections) {
    // A proxy that asks often enough to notice has connected within this time.
    if connections.any_within(drain) {
        tokio::time::sleep(drain).await;
    }
}

/// Starts the replica, calls `open`, and waits until `shutdown` resolves or the node fails.
async fn run_replica(
    consensus: &Handle,
    options: Options,
    peer_client: PeerClient,
    open: impl FnOnce(&Replica),
    mut shutdown: Pin<&mut (dyn Future<Output = ()> + Send)>,
    (node, ports): (&Node, &mut JoinSet<&'static str>),
) -> (Option<Replica>, Result<(), RunError>) {
    let starting = AbortOnDropHandle::new(consensus.spawn(Replica::start(options, peer_client)));
    let started = tokio::select! {
        started = starting => started,
        () = shutdown.as_mut() => return (None, Ok(())),
    };
    let replica = match started {
        Ok(Ok(replica)) => replica,
        Ok(Err(error)) => return (None, Err(RunError::Start(error))),
        Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
    };
    open(&replica);
    let ended = tokio::select! {
        () = shutdown => Ok(()),
        failure = replica.failed() => Err(RunError::Replica(failure)),
        () = node.broken().cancelled() => Err(RunError::Watches),
        // A port that works does not end before the shutdown.
        Some(ended) = ports.join_next() => Err(RunError::Port { protocol: ended.unwrap_or("a protocol") }),
    };
    (Some(replica), ended)
}

/// Serves a listener on another runtime. A socket belongs to the runtime that created it, so this creates it again.
fn serve_on<F>(
    runtime: &Handle,
    listener: TcpListener,
    serve: impl FnOnce(TcpListener) -> F,
) -> Result<AbortOnDropHandle<()>, RunError>
where
    F: Future<Output = ()> + Send + 'static,
{
    let address = listener.local_addr().map_or_else(|_| "the peer port".to_owned(), |address| address.to_string());
    let _entered = runtime.enter();
    let moved = listener.into_std().and_then(TcpListener::from_std);
    let listener = moved.map_err(|source| RunError::Bind { setting: "peer_listen", address, source })?;
    Ok(AbortOnDropHandle::new(runtime.spawn(serve(listener))))
}

fn node_config(config: &Config, files: FileBudget) -> NodeConfig {
    NodeConfig {
        data_dir: config.data_dir(),
        cluster_name: config.cluster_name.clone(),
        has_client_tls: config.tls_cert.is_some(),
        tenants: config.tenants.clone(),
        auth: config.auth,
        metrics_open: config.metrics_open,
        jwt: Some(config.jwt()).filter(JwtConfig::has_keys),
        signatures: match config.signatures {
            Signatures::Off => SignatureMode::Off,
            Signatures::Accepted => SignatureMode::Accepted,
            Signatures::Required => SignatureMode::Required,
        },
        checks: CheckConfig {
            enabled: config.checks == Checks::On,
            allowed: config.check_allow.clone(),
            ca: config.check_ca.clone(),
        },
        alert_allow: config.alert_allow.clone(),
        watchers: WatcherLimits { node_max: config.watchers_max, tenant_max: config.tenant_watchers_max },
        files,
        documents: crate::registration::texts::document_texts,
        aliases: crate::protocols::aliases,
        backups: config.backups(),
        embeddings: config.embeddings(&mut |_, _| {}),
    }
}

fn autopilot(config: &Config) -> Autopilot {
    let removal = Duration::from_millis(config.dead_node_removal_ms);
    Autopilot {
        removal: (!removal.is_zero()).then_some(removal),
        voters_min: config.voters_min,
        learner_stable: Duration::from_millis(config.learner_stable_ms),
    }
}

async fn bind(setting: &'static str, address: &str) -> Result<(TcpListener, SocketAddr), RunError> {
    let fail = |source| RunError::Bind { setting, address: address.to_owned(), source };
    let listener = TcpListener::bind(address).await.map_err(fail)?;
    let bound = listener.local_addr().map_err(fail)?;
    Ok((listener, bound))
}

async fn bind_http_ports(ports: Vec<HttpPort>) -> Result<Vec<BoundHttpPort>, RunError> {
    let mut all = Vec::with_capacity(ports.len());
    for HttpPort { name, address } in ports {
        let (listener, address) = bind(name, &address).await?;
        all.push((name, listener, address));
    }
    Ok(all)
}

async fn bind_protocol_ports(
    ports: Vec<Port<Node>>,
    connections: &Connections,
) -> Result<Vec<ProtocolPort>, RunError> {
    let mut all = Vec::with_capacity(ports.len());
    for port in ports {
        let bound = port.bind(connections.clone()).await;
        let fail = |source| RunError::Bind { setting: port.name, address: port.address.clone(), source };
        let bound = bound.map_err(fail)?;
        all.push((port.name, bound, port.serve));
    }
    Ok(all)
}

fn options(
    config: &Config,
    client_address: SocketAddr,
    peer_address: SocketAddr,
    pending_node: PendingNode,
) -> Options {
    Options {
        data_dir: config.data_dir(),
        api_address: config.advertise.clone().unwrap_or_else(|| client_address.to_string()),
        peer_address: config.peer_advertise.clone().unwrap_or_else(|| peer_address.to_string()),
        start: config.start_mode(pending_node),
        learner: config.node_role == NodeRole::Learner,
        feature_level: FEATURE_LEVEL,
        name: config.name(),
        join_token_required: config.join_token_required,
        autopilot: autopilot(config),
        heartbeat_interval_ms: config.heartbeat_interval_ms,
        election_timeout_ms_min: config.election_timeout_ms_min,
        election_timeout_ms_max: config.election_timeout_ms_max,
        drain_ms: config.drain_ms,
        snapshot_entries: config.snapshot_entries,
        log_entries_kept: config.log_entries_kept,
        history: HistoryLimits { changes_max: config.history_changes_max, bytes_max: config.history_bytes_max },
        keys: protocols::KEY_SOURCES,
        version: env!("CARGO_PKG_VERSION"),
        trace: None,
    }
}

#[cfg(test)]
mod tests {
    use rollcall_net::port::Transport;

    use super::*;

    fn clients() -> Connections {
        Connections::new("client", FileBudget::default().clients)
    }

    fn port(address: String) -> Port<Node> {
        let serve: Serve<Node> = Box::new(|_, _, stop| Box::pin(async move { stop.cancelled().await }));
        Port { name: "test", address, transport: Transport::Tcp, serve }
    }

    #[tokio::test]
    async fn protocol_port_in_use_prevents_the_start() {
        let bound = bind_protocol_ports(vec![port("127.0.0.1:0".to_owned())], &clients()).await.unwrap();
        let address = bound[0].1.address.to_string();
        let error = bind_protocol_ports(vec![port(address.clone())], &clients()).await.err().expect("it is in use");
        assert_eq!(error.to_string(), format!("listen at {address} (test)"));
    }

    #[tokio::test]
    async fn only_a_node_with_clients_waits_for_proxies() {
        let connections = clients();
        let waits = || wait_for_proxies(Duration::from_secs(3_600), &connections).now_or_never().is_none();
        assert!(!waits());
        let _open = connections.admit(&mut None).await;
        assert!(waits());
    }
}

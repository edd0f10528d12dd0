//! `rollcall dev`: a whole cluster on this machine, with one process for each node.

use std::fs::{File, OpenOptions};
use std::io;
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use rollcall_client::Client;
use serde::Serialize;

use super::cluster;
use crate::args::{Dev, Global, Wait};
use crate::failure::Failure;
use crate::output;
use crate::process::{ChildProcess, Signals, this_program};

/// Distance between the ports of two nodes.
const PORT_STEP: u16 = 10;

/// The first port for DNS. Consul and its clients use it too.
const DNS_PORT_MIN: u16 = 8_600;

const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Before a node ends, it transfers leadership and flushes.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

struct Node {
    number: u16,
    client_address: String,
    /// None if no port was free.
    dns_address: Option<String>,
    log: PathBuf,
    process: ChildProcess,
}

struct Ended {
    number: u16,
    client_address: String,
    status: ExitStatus,
    log: PathBuf,
}

impl Ended {
    fn failure(self) -> Failure {
        Failure::NodeEnded { node: self.number, status: self.status, log: self.log }
    }
}

#[derive(Serialize)]
struct Ready {
    nodes: usize,
    endpoints: Vec<String>,
    dns: Vec<String>,
    pids: Vec<i32>,
    data_dir: PathBuf,
}

pub(super) async fn run(global: &Global, args: &Dev) -> Result<(), Failure> {
    refuse_jwt_variables()?;
    let mut signals = Signals::of_terminal()?;
    std::fs::create_dir_all(&args.data_dir)
        .map_err(|source| Failure::Create { path: args.data_dir.clone(), source })?;
    let mut nodes = Vec::new();
    let result = tokio::select! {
        result = run_nodes(global, args, &mut nodes) => result,
        _ = signals.next() => Ok(()),
    };
    stop(nodes).await?;
    result
}

/// An operator with a key in the settings expects that the nodes check tokens, and these nodes check none.
fn refuse_jwt_variables() -> Result<(), Failure> {
    let given = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    let mut names = given.map(|(name, _)| name.to_string_lossy().into_owned());
    let Some(name) = names.find(|name| name.starts_with("ROLLCALL_JWT_")) else { return Ok(()) };
    let what = format!(
        "{name} needs auth, and the nodes of `rollcall dev` have none: remove the variable, or run `rollcall serve \
         --bootstrap --auth --data-dir DIR` instead"
    );
    Err(Failure::Usage { what })
}

/// Returns only after a failure. `nodes` then has those that still run.
async fn run_nodes(global: &Global, args: &Dev, nodes: &mut Vec<Node>) -> Result<(), Failure> {
    let had_data = args.data_dir.join("node-1").exists();
    start(args, nodes)?;
    let ready = Ready {
        nodes: nodes.len(),
        endpoints: nodes.iter().map(|node| format!("http://{}", node.client_address)).collect(),
        dns: nodes.iter().filter_map(|node| node.dns_address.clone()).collect(),
        pids: nodes.iter().map(|node| node.process.pid()).collect(),
        data_dir: args.data_dir.clone(),
    };
    let started = tokio::select! {
        result = announce(global, &ready) => result,
        ended = take_next_to_end(nodes) => Err(ended?.failure()),
    };
    if started.is_err() && had_data {
        let data_dir = args.data_dir.display();
        output::note(&format!(
            "note: {data_dir} has a cluster already; if that still runs, or had another --port or --nodes, choose \
             another --data-dir"
        ));
    }
    started?;
    // People kill nodes to see that the cluster goes on.
    loop {
        let ended = take_next_to_end(nodes).await?;
        if nodes.is_empty() {
            return Err(ended.failure());
        }
        let Ended { client_address, status, log, .. } = ended;
        let outcome = match nodes.len() > ready.nodes / 2 {
            true => "and the others go on",
            false => "and no majority is left for writes; press Ctrl-C, and run this command again",
        };
        // The cluster numbers its nodes in the order in which they joined, which need not be that of their start.
        let log = log.display();
        output::warn(&format!("the node at {client_address} ended ({status}), {outcome}; its log is {log}"));
    }
}

fn start(args: &Dev, nodes: &mut Vec<Node>) -> Result<(), Failure> {
    let address = |port: u16| format!("127.0.0.1:{port}");
    let first_peer = address(args.port + 1);
    let own_ports = args.port..=args.port + args.nodes * PORT_STEP;
    let check_allow = own_addresses();
    let mut dns_port_min = DNS_PORT_MIN;
    for number in 1..=args.nodes {
        let port = args.port + (number - 1) * PORT_STEP;
        let (client_address, peer_address) = (address(port), address(port + 1));
        for address in [&client_address, &peer_address] {
            check_free(address)?;
        }
        let dns_port = free_dns_port(dns_port_min, &own_ports);
        dns_port_min = dns_port.map_or(dns_port_min, |port| port + 1);
        let dns_address = dns_port.map(address);
        let log = args.data_dir.join(format!("node-{number}.log"));
        let mut command = this_program()?;
        command
            .arg("serve")
            .arg("--data-dir")
            .arg(args.data_dir.join(format!("node-{number}")))
            .args(["--listen", &client_address, "--peer-listen", &peer_address])
            .args(["--check-allow", &check_allow])
            .stdout(std::process::Stdio::null())
            .stderr(open_log(&log)?);
        command.args(args.allowed_hosts.iter().flatten().map(|host| format!("--allowed-hosts={host}")));
        command.args(args.allowed_origins.iter().flatten().map(|origin| format!("--allowed-origins={origin}")));
        if let Some(dns_address) = &dns_address {
            command.args(["--dns-listen", dns_address]);
        }
        if number == 1 {
            command.arg("--bootstrap");
        } else {
            command.args(["--join", &first_peer]);
        }
        for (name, _) in std::env::vars_os() {
            // Most settings are for one node, and must not reach all of them.
            let is_for_one_node = name.to_str().is_some_and(|name| {
                let is_for_all = matches!(name, "ROLLCALL_LOG_LEVEL" | "ROLLCALL_LOG_FORMAT");
                name.starts_with("ROLLCALL_") && !is_for_all
            });
            if is_for_one_node {
                command.env_remove(name);
            }
        }
        let process = ChildProcess::start(command)?;
        nodes.push(Node { number, client_address, dns_address, log, process });
    }
    Ok(())
}

/// This machine's addresses, as a list of networks. Applications under development run here too, and some ask for
/// health checks when they register.
fn own_addresses() -> String {
    // Connecting a UDP socket chooses a route and sends nothing. The other addresses are those of documentation.
    let routes = [("0.0.0.0:0", "192.0.2.1:9"), ("[::]:0", "[2001:db8::1]:9")].into_iter();
    let outward = routes.filter_map(|(own, other)| {
        let socket = UdpSocket::bind(own).ok()?;
        socket.connect(other).ok()?;
        Some(socket.local_addr().ok()?.ip().to_string())
    });
    let loopback = ["127.0.0.0/8", "::1"].map(str::to_owned);
    loopback.into_iter().chain(outward).collect::<Vec<_>>().join(",")
}

/// Reports a port in use before any node starts. Another cluster may run here already.
fn check_free(address: &str) -> Result<(), Failure> {
    // Other systems let a program bind a port on loopback although another program listens there on all addresses.
    let is_shadowed = !cfg!(target_os = "linux") && TcpStream::connect(address).is_ok();
    let bound = if is_shadowed { Err(io::ErrorKind::AddrInUse.into()) } else { TcpListener::bind(address) };
    bound.map(drop).map_err(|source| Failure::Listen { address: address.to_owned(), source })
}

/// Another cluster, or Consul, may use the first ports.
fn free_dns_port(min: u16, own_ports: &RangeInclusive<u16>) -> Option<u16> {
    let is_free = |port: &u16| {
        let address = format!("127.0.0.1:{port}");
        !own_ports.contains(port) && check_free(&address).is_ok() && UdpSocket::bind(&address).is_ok()
    };
    (min..min.saturating_add(1_000)).find(is_free)
}

fn open_log(path: &Path) -> Result<File, Failure> {
    let file = OpenOptions::new().create(true).append(true).open(path);
    file.map_err(|source: io::Error| Failure::Create { path: path.to_owned(), source })
}

/// Prints the endpoints when the cluster is ready.
async fn announce(global: &Global, ready: &Ready) -> Result<(), Failure> {
    let client =
        Client::builder().endpoints(&ready.endpoints).build().map_err(|source| Failure::Endpoints { source })?;
    let wanted = Wait { ready: true, voters: Some(ready.nodes), ..Wait::default() };
    cluster::wait(&client, &wanted, global.timeout.unwrap_or(READY_TIMEOUT), |_| ()).await?;
    output::show(global.output, ready, |ready| {
        let endpoints = ready.endpoints.join(",");
        let nodes = if ready.nodes == 1 { "node" } else { "nodes" };
        let data_dir = ready.data_dir.display();
        let dig =
            ready.dns.first().and_then(|address| address.split_once(':')).map_or_else(String::new, |(ip, port)| {
                format!("find a service by name: dig @{ip} -p {port} NAME.service.rollcall.internal\n")
            });
        let kill = match ready.pids[..] {
            [first, _, _, ..] => format!("Kill a node, and the others go on: kill -9 {first}\n"),
            _ => String::new(),
        };
        format!(
            "ready: {} {nodes}, data and logs in {data_dir}; Ctrl-C ends them\n{dig}{kill}\
             export ROLLCALL_ENDPOINTS={endpoints}\n",
            ready.nodes
        )
    })
}

/// Waits until a node ends, and removes it from the list: another process may now get its id.
async fn take_next_to_end(nodes: &mut Vec<Node>) -> Result<Ended, Failure> {
    let ends = nodes.iter_mut().map(|node| Box::pin(node.process.wait()));
    let (status, index, _) = futures_util::future::select_all(ends).await;
    let Node { number, client_address, log, .. } = nodes.remove(index);
    Ok(Ended { number, client_address, status: status?, log })
}

/// Stops all nodes at once. The last node then does not wait for a successor.
async fn stop(nodes: Vec<Node>) -> Result<(), Failure> {
    let stops = nodes.into_iter().map(|mut node| async move { node.process.stop(STOP_TIMEOUT).await.map(drop) });
    futures_util::future::join_all(stops).await.into_iter().collect()
}

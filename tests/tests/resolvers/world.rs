//! The cluster, its instances, and the programs in front of it.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rollcall_tests::{Cluster, Missing, Node, Port, Process, rollcall, skip};

use crate::backends::Backend;
use crate::programs::{Proxy, documented, is_installed, start, with_nodes};

pub(crate) const SERVICE: &str = "web";

const TTL: Duration = Duration::from_secs(4);

/// nginx has one timer for a lost query and another for the whole lookup.
const PROXY_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct World {
    pub(crate) cluster: Cluster,
    nodes: Vec<SocketAddr>,
    pub(crate) proxies: Vec<Proxy>,
    resolvers: Vec<(&'static str, SocketAddr, Process)>,
    /// Each with the process that sends its heartbeats. The servers of dead instances still answer.
    instances: Vec<(Backend, Option<Process>)>,
    ports: Vec<Port>,
}

impl World {
    pub(crate) async fn start() -> Self {
        let directory = tempfile::Builder::new().prefix("rollcall-").tempdir().expect("a temporary directory");
        let (mut nodes, mut addresses) = (Vec::new(), Vec::new());
        for number in 1..=3 {
            let mut node = Node::new(directory.path(), &format!("node-{number}"), Vec::new());
            // The node has reserved the port at 127.0.0.1, so it is free at every other address of loopback.
            let address = at(2, &node.client_address());
            node.add_argument("--dns-listen");
            node.add_argument(&address.to_string());
            node.add_argument("--dns-resolve-hosts=true");
            node.add_argument("--check-allow=127.0.0.0/8");
            nodes.push(node);
            addresses.push(address);
        }
        let cluster = Cluster::bootstrap(directory, nodes).await;
        let mut world = Self {
            cluster,
            nodes: addresses,
            proxies: Vec::new(),
            resolvers: Vec::new(),
            instances: Vec::new(),
            ports: Vec::new(),
        };
        let port = world.reserve(1).port();
        for number in 1..=3 {
            world.start_instance(Backend::start(format!("web-{number}"), number, port).await);
        }
        for program in ["dig", "unbound", "dnsmasq", "haproxy", "nginx"] {
            if !is_installed(program) {
                skip(program, Missing::Tool(program));
                continue;
            }
            match program {
                "unbound" => world.start_unbound(),
                "dnsmasq" => world.start_dnsmasq(),
                "haproxy" => world.start_haproxy(),
                "nginx" => world.start_nginx(port),
                _ => {}
            }
        }
        world
    }

    /// Reserves a port, at the address 127.0.0.`host`.
    fn reserve(&mut self, host: u8) -> SocketAddr {
        let port = Port::reserve();
        let address = at(host, &port.address());
        self.ports.push(port);
        address
    }

    fn start_instance(&mut self, backend: Backend) {
        let mut command = rollcall();
        for node in &self.cluster.nodes {
            command.args(["--endpoint", &format!("http://{}", node.client_address())]);
        }
        let url = format!("http://{}", backend.address);
        command.args(["register", "--keep-alive", "--id", &backend.id, "--name", SERVICE, "--url", &url]);
        command.args(["--ttl", &format!("{}ms", TTL.as_millis())]);
        let process = start(command, self.cluster.directory(), &backend.id);
        self.instances.push((backend, Some(process)));
    }

    /// Kills the process that sends the heartbeats of an instance, and returns the instance's id.
    pub(crate) fn kill_instance(&mut self) -> String {
        let (backend, process) = &mut self.instances[0];
        process.take().expect("the instance lives").kill9();
        backend.id.clone()
    }

    fn living(&self) -> impl Iterator<Item = &Backend> {
        self.instances.iter().filter(|(_, process)| process.is_some()).map(|(backend, _)| backend)
    }

    /// The ids of all living instances.
    pub(crate) fn instances(&self) -> impl Iterator<Item = String> {
        self.living().map(|backend| backend.id.clone())
    }

    /// The addresses of all living instances.
    pub(crate) fn addresses(&self) -> BTreeSet<String> {
        self.living().map(|backend| backend.address.ip().to_string()).collect()
    }

    /// The nodes, and the programs that pass queries on to them. None without `dig`, which asks them.
    pub(crate) fn resolvers(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        let nodes = self.nodes.iter().map(|address| ("the node", *address));
        let programs = self.resolvers.iter().map(|(name, address, _)| (*name, *address));
        nodes.chain(programs).filter(|_| is_installed("dig"))
    }

    fn directory(&self) -> &Path {
        self.cluster.directory()
    }

    fn write(&self, file: &str, text: &str) -> String {
        let path = self.directory().join(file);
        std::fs::write(&path, text).expect("a file");
        path.display().to_string()
    }

    fn start_unbound(&mut self) {
        let address = self.reserve(3);
        let text = with_nodes(&documented("**unbound.**"), '@', &self.nodes);
        let own = format!(
            "server:\n  interface: {}@{}\n  chroot: \"\"\n  username: \"\"\n  directory: \"{}\"\n  pidfile: \"\"\n  use-syslog: no\n",
            address.ip(),
            address.port(),
            self.directory().display()
        );
        let file = self.write("unbound.conf", &(own + &text));
        let mut command = Command::new("unbound");
        command.args(["-d", "-c", &file]);
        let process = start(command, self.directory(), "unbound");
        self.resolvers.push(("unbound", address, process));
    }

    fn start_dnsmasq(&mut self) {
        let address = self.reserve(4);
        let text = with_nodes(&documented("**dnsmasq**"), '#', &self.nodes);
        let file = self.write("dnsmasq.conf", &text);
        let mut command = Command::new("dnsmasq");
        command.args([
            "--keep-in-foreground",
            "--no-resolv",
            "--no-hosts",
            "--bind-interfaces",
            "--user=",
            "--pid-file=",
        ]);
        command.arg(format!("--listen-address={}", address.ip())).arg(format!("--port={}", address.port()));
        command.arg(format!("--conf-file={file}"));
        let process = start(command, self.directory(), "dnsmasq");
        self.resolvers.push(("dnsmasq", address, process));
    }

    fn start_haproxy(&mut self) {
        let address = self.reserve(1);
        let text = with_nodes(&documented("**HAProxy**"), ':', &self.nodes);
        let own = format!(
            "defaults\n  mode http\n  timeout connect 5s\n  timeout client 30s\n  timeout server 30s\nfrontend all\n  bind {address}\n  default_backend web\n"
        );
        let file = self.write("haproxy.cfg", &format!("{own}{text}\n  balance roundrobin\n"));
        let mut command = Command::new("haproxy");
        command.args(["-db", "-f", &file]);
        let process = start(command, self.directory(), "haproxy");
        // `hold valid` is a second.
        self.add_proxy("haproxy", address, true, process);
    }

    fn start_nginx(&mut self, port: u16) {
        let address = self.reserve(1);
        let text = with_nodes(&documented("**nginx**"), ':', &self.nodes);
        let text = text.replace("listen 80;", &format!("listen {address};")).replace(":8080", &format!(":{port}"));
        // By default, nginx keeps temporary files where only its package may write.
        let kept = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {};", self.directory().join(kind).display()));
        let file = self
            .write("nginx.conf", &format!("events {{}}\nhttp {{ access_log off; {}\n{text}\n}}\n", kept.concat()));
        let alone = format!("daemon off; master_process off; pid {};", self.directory().join("nginx.pid").display());
        let mut command = Command::new("nginx");
        command.args(["-e", "stderr", "-g", &alone, "-c", &file]);
        let process = start(command, self.directory(), "nginx");
        self.add_proxy("nginx", address, false, process);
    }

    fn add_proxy(&mut self, name: &'static str, address: SocketAddr, keeps_backends: bool, process: Process) {
        let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).timeout(PROXY_TIMEOUT);
        let client = client.build().expect("a client");
        self.proxies.push(Proxy { name, address, keeps_backends, client, _process: process });
    }
}

/// The port of an address, at 127.0.0.`host`.
fn at(host: u8, address: &str) -> SocketAddr {
    let address: SocketAddr = address.parse().expect("an address");
    (Ipv4Addr::new(127, 0, 0, host), address.port()).into()
}

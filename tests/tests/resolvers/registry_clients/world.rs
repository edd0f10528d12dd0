//! The cluster, the applications that register instances, and the programs that follow the service.

use std::net::SocketAddr;
use std::process::Command;

use rollcall_tests::{
    Api, Cluster, Missing, Port, Process, python_command, python_tool, skip, wait_until, workspace,
};
use serde_json::json;

use super::Instances;
use super::applications::Application;
use super::followers::{Follower, Kind};
use super::old_consul::OldConsul;
use crate::DEADLINE;
use crate::backends::Backend;
use crate::programs::{is_installed, start};

/// The end of the ids of applications that know only the HAProxy.
pub(super) const PROXIED: &str = "proxied";
const DIRECT: &str = "direct";

/// The application that the test kills. Its TTL is short.
const KILLED: &str = "web-ianitor-direct";

/// Python programs: the client, the environment in which `scripts/lib/python-tools.sh` installs it, and the source.
const APPLICATIONS: [(&str, &str, &str); 4] = [
    ("py-consul", "registry-clients", "consul_application.py"),
    ("python-consul2", "python-consul2", "consul_application.py"),
    ("py-eureka-client", "registry-clients", "py_eureka_client_application.py"),
    ("pyeureka", "registry-clients", "pyeureka_application.py"),
];

pub(super) struct World {
    pub(super) old_consul: OldConsul,
    pub(super) applications: Vec<Application>,
    pub(super) followers: Vec<Follower>,
    /// All instances that are registered.
    pub(super) instances: Instances,
    /// All instances that ever were.
    pub(super) addresses: Instances,
    /// The port of all backends, each at its own address.
    backend_port: u16,
    backends: Vec<Backend>,
    /// How clients reach the nodes: directly, and through the HAProxy if it is installed.
    ways: Vec<(&'static str, Vec<String>)>,
    ports: Vec<Port>,
    processes: Vec<Process>,
    /// The last field, because the programs write to the cluster's directory until they are dropped.
    pub(super) cluster: Cluster,
}

impl World {
    pub(super) async fn start() -> Self {
        let cluster = Cluster::start(3).await;
        let nodes = cluster.nodes.iter().map(rollcall_tests::Node::client_address).collect();
        let mut world = Self {
            cluster,
            old_consul: OldConsul::start().await,
            applications: Vec::new(),
            followers: Vec::new(),
            instances: Instances::new(),
            addresses: Instances::new(),
            backend_port: 0,
            backends: Vec::new(),
            ways: vec![(DIRECT, nodes)],
            ports: Vec::new(),
            processes: Vec::new(),
        };
        world.backend_port = world.reserve().parse::<SocketAddr>().expect("an address").port();
        world.start_haproxy().await;
        world.register("web-native").await;
        world.start_python_applications().await;
        world.start_ianitor().await;
        world.start_traefik();
        world.start_monitoring("prometheus", "eureka", "__meta_eureka_app_instance_id");
        // Debian's Prometheus has no `consul_sd`. VictoriaMetrics reads the same configuration.
        world.start_monitoring("victoria-metrics", "consul", "__meta_consul_service_id");
        world
    }

    fn reserve(&mut self) -> String {
        let port = Port::reserve();
        let address = port.address();
        self.ports.push(port);
        address
    }

    fn write(&self, file: &str, text: &str) -> String {
        let path = self.cluster.directory().join(file);
        std::fs::write(&path, text).expect("a file");
        path.display().to_string()
    }

    fn spawn(&mut self, command: Command, name: &str) {
        self.processes.push(start(command, self.cluster.directory(), name));
    }

    /// Starts the backend of an instance, and returns its address.
    async fn start_backend(&mut self, id: &str) -> SocketAddr {
        let number = u8::try_from(self.backends.len() + 1).expect("few instances");
        let backend = Backend::start(id.to_owned(), number, self.backend_port).await;
        let address = backend.address;
        self.backends.push(backend);
        self.instances.insert(id.to_owned(), address.to_string());
        self.addresses.insert(id.to_owned(), address.to_string());
        address
    }

    /// Registers an instance by the native API. It needs no heartbeats.
    pub(super) async fn register(&mut self, id: &str) {
        let url = format!("http://{}", self.start_backend(id).await);
        let body = json!({ "id": id, "name": "web", "url": url, "ttl_ms": 3_600_000 });
        self.cluster.nodes[0].api.post("/api/services/register", &body).await.ok();
    }

    /// Kills the application with the short TTL, if it is installed.
    pub(super) async fn kill_application(&mut self) {
        if let Some(index) = self.applications.iter().position(|application| application.id == KILLED) {
            self.applications.swap_remove(index).kill().await;
            self.instances.remove(KILLED);
        }
    }

    async fn start_haproxy(&mut self) {
        if !is_installed("haproxy") {
            return skip("haproxy", Missing::Tool("haproxy"));
        }
        let own = self.reserve();
        let nodes = self.ways[0].1.clone();
        let path = workspace().join("cluster/proxy/consul.cfg");
        let mut text = std::fs::read_to_string(path).expect("a file of the repository");
        let ports = [7900, 7910, 7920, 8500, 8501];
        for (port, address) in ports.into_iter().zip(nodes.iter().chain([&own, &self.old_consul.address])) {
            let documented = format!("127.0.0.1:{port}");
            assert!(text.contains(&documented), "{documented} is not in\n{text}");
            text = text.replace(&documented, address);
        }
        let file = self.write("haproxy.cfg", &text);
        let mut command = Command::new("haproxy");
        command.args(["-db", "-f", &file]);
        self.spawn(command, "haproxy");
        let api = Api::new(&own);
        wait_until("HAProxy has found a node", DEADLINE, || async { api.is_ready().await.then_some(()) }).await;
        self.ways.push((PROXIED, vec![own]));
    }

    async fn start_python_applications(&mut self) {
        let sources = workspace().join("tests/tests/resolvers/registry_clients");
        for (number, (client, environment, source)) in APPLICATIONS.into_iter().enumerate() {
            let Some(python) = python_tool(environment, "python") else {
                skip(client, Missing::Tool(client));
                continue;
            };
            for (way, mut registries) in self.ways.clone() {
                // Some clients use only the first address. So each of them has another node.
                let first = number % registries.len();
                registries.rotate_left(first);
                let id = format!("web-{client}-{way}");
                let address = self.start_backend(&id).await.to_string();
                let mut command = python_command(&python);
                command.arg(sources.join(source)).args([&registries.join(","), &id, &address]);
                let application = Application::start(command, id);
                self.follow(application.id.clone(), Kind::Application(application.output.clone()));
                self.applications.push(application);
            }
        }
    }

    /// ianitor registers a service as long as a command runs, here until its input ends.
    async fn start_ianitor(&mut self) {
        let Some(ianitor) = python_tool("python-consul2", "ianitor") else {
            return skip("ianitor", Missing::Tool("ianitor"));
        };
        for (way, registries) in self.ways.clone() {
            let id = format!("web-ianitor-{way}");
            let address = self.start_backend(&id).await;
            let (host, port) = (address.ip().to_string(), address.port().to_string());
            let mut command = python_command(&ianitor);
            command.args(["--consul-agent", &registries[0], "--id", &id, "--address", &host, "--port", &port]);
            command.args(["--heartbeat", "0.5", "--ttl", if id == KILLED { "4" } else { "30" }]);
            command.args(["web", "--", "cat"]);
            self.applications.push(Application::start(command, id));
        }
    }

    fn follow(&mut self, name: String, kind: Kind) {
        self.followers.push(Follower { name, kind });
    }

    fn start_traefik(&mut self) {
        let Some(traefik) = python_tool("traefik", "traefik") else {
            return skip("traefik", Missing::Tool("traefik"));
        };
        for (way, registries) in self.ways.clone() {
            let (address, name) = (self.reserve(), format!("traefik-{way}"));
            // After an error, Traefik pauses its blocking queries for 5 s or more. Behind the HAProxy, it sees none.
            let updates = if way == PROXIED { "watch=true" } else { "refreshinterval=1s" };
            let options = ["defaultrule=PathPrefix(`/`)", updates];
            let log = self.cluster.directory().join(format!("{name}.log"));
            let proxy = crate::traefik::start(&traefik, &address, &registries[0], &options, &log);
            self.follow(name, Kind::Proxy(proxy));
        }
    }

    /// Starts a monitoring system. It has one job for each way to the nodes.
    fn start_monitoring(&mut self, program: &str, protocol: &str, id_label: &'static str) {
        if !is_installed(program) {
            return skip(program, Missing::Tool(program));
        }
        let mut text = "scrape_configs:\n".to_owned();
        for (way, registries) in &self.ways {
            let discovery = match protocol {
                "eureka" => format!("{{server: \"http://{}/eureka\", refresh_interval: 1s}}", registries[0]),
                _ => format!("{{server: \"{}\"}}", registries[0]),
            };
            text += &format!("- job_name: {way}\n  scrape_interval: 1h\n  {protocol}_sd_configs: [{discovery}]\n");
            if protocol == "consul" {
                // As in Consul, an instance stays registered after its TTL.
                text +=
                    "  relabel_configs:\n  - {source_labels: [__meta_consul_health], regex: passing, action: keep}\n";
            }
        }
        let file = self.write(&format!("{program}.yml"), &text);
        let (address, data) = (self.reserve(), self.cluster.directory().join(program).display().to_string());
        let mut command = Command::new(program);
        match program {
            "prometheus" => command
                .args(["--config.file", &file, "--web.listen-address", &address])
                .args(["--storage.tsdb.path", &data]),
            _ => command
                .args(["-promscrape.config", &file, "-httpListenAddr", &address, "-storageDataPath", &data])
                .args(["-promscrape.consulSDCheckInterval", "1s"]),
        };
        self.spawn(command, program);
        for (job, _) in self.ways.clone() {
            self.follow(format!("{program}-{job}"), Kind::Job { api: Api::new(&address), job, id_label });
        }
    }
}

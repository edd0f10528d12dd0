//! An Envoy in front of the service.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rollcall_tests::{Cluster, Port, Process, workspace};

pub(crate) const SERVICE: &str = "web";

/// The documented change of the example, for Envoys that poll.
const BY_REST: &str = "api_config_source: {api_type: REST, transport_api_version: V3, cluster_names: [rollcall], \
                       refresh_delay: 1s, request_timeout: 1s}";

/// How Envoy gets its endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Grpc,
    Rest,
    /// One stream for all clusters, which brings only changes.
    AggregatedDelta,
}

pub(crate) struct Envoy {
    transport: Transport,
    service: Port,
    admin: Port,
    client: reqwest::Client,
    _process: Process,
}

impl fmt::Display for Envoy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Envoy by {:?}", self.transport)
    }
}

fn read(path: &str) -> String {
    std::fs::read_to_string(workspace().join(path)).expect("a file of the repository")
}

/// Replaces a text that must be there once.
fn replace(text: &str, old: &str, new: &str) -> String {
    assert_eq!(text.matches(old).count(), 1, "{old} in\n{text}");
    text.replace(old, new)
}

fn socket_address(address: &str) -> String {
    format!("{{address: {}}}", address.replace(':', ", port_value: "))
}

impl Envoy {
    pub(crate) fn start(program: &Path, cluster: &Cluster, transport: Transport) -> Self {
        let (service, admin) = (Port::reserve(), Port::reserve());
        let mut text = read("examples/envoy/envoy.yaml");
        let nodes = cluster.nodes.iter().map(rollcall_tests::Node::client_address);
        let ports = [service.address(), admin.address()].into_iter().chain(nodes);
        for (documented, port) in [10_000, 10_001, 7_900, 7_910, 7_920].iter().zip(ports) {
            text = replace(&text, &socket_address(&format!("127.0.0.1:{documented}")), &socket_address(&port));
        }
        text = text.replace("translator", SERVICE);
        let begin = text.find("api_config_source:").expect("the source of the endpoints");
        let end = text.find("  - name: rollcall\n").expect("the cluster of the nodes");
        match transport {
            Transport::Grpc => {}
            Transport::Rest => {
                let documented = read("docs/protocols/ENVOY.md").contains(BY_REST);
                assert!(documented, "the documentation has another configuration");
                text.replace_range(begin..end, &format!("{BY_REST}\n"));
            }
            Transport::AggregatedDelta => {
                let source = replace(&text[begin..end], "api_type: GRPC", "api_type: DELTA_GRPC");
                text.replace_range(begin..end, "ads: {}\n");
                text.push_str(&replace(&source, "api_config_source:", "dynamic_resources:\n  ads_config:"));
            }
        }
        let file = cluster.directory().join(format!("envoy-{transport:?}.yaml"));
        std::fs::write(&file, text).expect("a file");
        let mut command = Command::new(program);
        command.args(["--disable-hot-restart", "--concurrency", "1", "--log-level", "warning", "--config-path"]);
        command.arg(&file);
        let mut process = Process::default();
        process.start(command, &file.with_extension("log"));
        let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).timeout(Duration::from_secs(30));
        let client = client.build().expect("a client");
        Self { transport, service, admin, client, _process: process }
    }

    async fn get(&self, port: &Port, path: &str) -> Option<String> {
        let response = self.client.get(format!("http://{}{path}", port.address())).send().await.ok()?;
        response.error_for_status().ok()?.text().await.ok()
    }

    /// The backends that answer so many requests. A request without an answer counts as the backend `none`.
    pub(crate) async fn backends(&self, requests: usize) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for _ in 0..requests {
            found.insert(self.get(&self.service, "/").await.unwrap_or_else(|| "none".to_owned()));
        }
        found
    }

    /// A number that Envoy counts for the service.
    pub(crate) async fn statistic(&self, name: &str) -> Option<u64> {
        let name = format!("cluster.{SERVICE}.{name}");
        let text = self.get(&self.admin, &format!("/stats?filter={name}")).await?;
        text.lines().find_map(|line| line.strip_prefix(&name)?.strip_prefix(": ")?.parse().ok())
    }
}

//! Three real nodes lose their leader, as a user sees it through the commands.

use std::cell::RefCell;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Stdio;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Running, reserve_address, rollcall, run, wait_until};

/// A busy machine must not make the agent miss all heartbeats of one lease.
const TTL: &str = "10s";

struct Node {
    address: String,
    peer_address: String,
    data_dir: PathBuf,
    process: Option<Running>,
    _ports: [TcpListener; 2],
}

impl Node {
    fn new(data_dir: PathBuf) -> Self {
        let (address, port) = reserve_address();
        let (peer_address, peer_port) = reserve_address();
        Self { address, peer_address, data_dir, process: None, _ports: [port, peer_port] }
    }

    fn start(&mut self, founders: &str) {
        let mut serve = rollcall(&["serve", "--listen", &self.address, "--peer-listen", &self.peer_address]);
        serve.args(["--bootstrap-expect", "3", "--join", founders, "--data-dir"]).arg(&self.data_dir);
        self.process = Some(Running(serve.spawn().expect("the program starts")));
    }

    /// Runs a command with only this node as its endpoint. It must succeed, and its JSON output is returned.
    fn ask(&self, line: &str) -> Value {
        let mut command = rollcall(&["--endpoint", &self.address, "--timeout", "60s", "-o", "json"]);
        let (code, out, err) = run(command.args(line.split(' ')));
        assert_eq!(code, Some(0), "{line}: {err}");
        serde_json::from_str(&out).unwrap_or_else(|error| panic!("{line}: {error}: {out}"))
    }

    fn register(&self, id: &str, ttl: &str) {
        self.ask(&format!("register --id {id} --name web --url http://127.0.0.1:1 --ttl {ttl}"));
    }

    /// The ID of each instance with the number of its lease, in the order of the IDs.
    fn leases(&self) -> Vec<(String, u64)> {
        let found = self.ask("discover web --consistency linearizable");
        let lease = |instance: &Value| {
            (instance["id"].as_str().expect("an ID").to_owned(), instance["lease"]["id"].as_u64().expect("a lease"))
        };
        let mut leases: Vec<_> = found["services"].as_array().expect("a list").iter().map(lease).collect();
        leases.sort();
        leases
    }

    fn ids(&self) -> Vec<String> {
        self.leases().into_iter().map(|(id, _)| id).collect()
    }

    fn leader_address(&self) -> Option<String> {
        let status = self.ask("cluster status");
        let leader = status["members"].as_array()?.iter().find(|member| member["node_id"] == status["leader_id"])?;
        Some(leader["api_address"].as_str()?.to_owned())
    }
}

#[test]
fn p1_p4_p5_p20_cluster_and_its_agent_outlive_the_leader() {
    let directory = TempDir::new().expect("a directory");
    let mut nodes = Vec::from(["1", "2", "3"].map(|name| Node::new(directory.path().join(name))));
    let founders = nodes.iter().map(|node| node.peer_address.as_str()).collect::<Vec<_>>().join(",");
    for node in &mut nodes {
        node.start(&founders);
    }
    for node in &nodes {
        node.ask("cluster wait --ready --voters 3");
    }
    let leader_address = RefCell::new(None);
    wait_until("a node leads", || {
        leader_address.replace(nodes[0].leader_address());
        leader_address.borrow().is_some()
    });
    let leader = nodes.iter().position(|node| Some(&node.address) == leader_address.borrow().as_ref());
    let mut leader = nodes.remove(leader.expect("the leader is one of the nodes"));

    // The agent is told only the address of the node that will die.
    let mut agent = rollcall(&["register", "--keep-alive", "--id", "agent", "--name", "web", "--ttl", TTL]);
    agent.args(["--url", "http://127.0.0.1:1", "--endpoint", &leader.address]);
    let mut agent = Running(agent.stdout(Stdio::piped()).spawn().expect("the program starts"));
    // It prints a line when it has the node's answer, from which it learns the other members.
    let mut output = BufReader::new(agent.0.stdout.take().expect("a pipe")).lines();
    output.next().expect("the agent registers").expect("a line of text");
    leader.register("lasting", "10m");
    let leases_before = leader.leases();

    leader.process = None;
    nodes[0].register("silent", TTL);
    assert_eq!(nodes[1].ids(), ["agent", "lasting", "silent"]);

    // Both have the same TTL. So once this lease has expired, the agent has renewed its own at another node.
    wait_until("the instance without heartbeats expires", || !nodes[1].ids().contains(&"silent".to_owned()));
    leader.start(&founders);
    leader.ask("cluster wait --ready --voters 3");
    for node in nodes.iter().chain([&leader]) {
        assert_eq!(node.leases(), leases_before, "at {}", node.address);
    }
}

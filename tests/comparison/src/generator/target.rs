//! The cluster under load.

use std::net::SocketAddr;
use std::time::Duration;

use rollcall_bench::Processes;
use rollcall_bench::args::{Common, Node, Rate, Sessions, Window};
use serde_json::{Value, json};

use super::load::ms;

#[derive(Debug)]
pub struct Target {
    pub endpoints: Vec<String>,
    /// The timeout of each request.
    pub timeout: Duration,
    pub version: String,
    /// One of the endpoints.
    pub leader: Option<String>,
}

impl Target {
    fn nodes(&self, node: Node) -> impl Iterator<Item = &str> + Clone {
        let is_chosen = move |endpoint: &&str| match node {
            Node::Any => true,
            Node::Leader => self.leader.as_deref() == Some(endpoint),
            Node::Followers => self.leader.as_deref().is_some_and(|leader| leader != *endpoint),
        };
        self.endpoints.iter().map(String::as_str).filter(is_chosen)
    }

    /// The first node of this kind.
    pub fn first(&self, node: Node) -> Option<&str> {
        self.nodes(node).next()
    }

    /// The endpoint of each session: the nodes of its kind, in turn.
    pub fn endpoints_of(&self, sessions: &Sessions) -> Vec<&str> {
        self.nodes(sessions.node).cycle().take(sessions.sessions.into()).collect()
    }

    /// The processes of the nodes, as the flags name them. Otherwise, those that listen at the endpoints on this
    /// machine.
    pub fn processes(&self, common: &Common) -> Processes {
        if !common.pids.is_empty() {
            return Processes::new(common.pids.clone());
        }
        let addresses: Vec<SocketAddr> = self.endpoints.iter().filter_map(|endpoint| endpoint.parse().ok()).collect();
        Processes::listening_at(&addresses)
    }

    /// The parameters of a closed loop, for the report. `own` has those of the workload.
    pub fn loop_parameters(&self, sessions: &Sessions, window: &Window, rate: &Rate, own: Value) -> Value {
        let mut all = json!({
            "endpoints": self.endpoints, "leader": self.leader, "version": self.version,
            "sessions": sessions.sessions, "node": sessions.node.word(),
            "warm_up_ms": ms(window.warm_up), "duration_ms": ms(window.duration), "rate_per_s": rate.rate,
            "latency_from": if rate.rate.is_some() { "planned begin" } else { "begin" },
        });
        if let (Value::Object(all), Value::Object(mut own)) = (&mut all, own) {
            all.append(&mut own);
        }
        all
    }
}

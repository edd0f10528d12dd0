//! What all parts of a drill share: addresses, programs, the clock and the record.

use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::record::{Ms, NODES, Port, Record};
use crate::{Api, python_command, rollcall, workspace};

/// The machines beside the nodes, so that a fault can cut a node off from one of them.
pub(super) const CALLERS: usize = 0;
pub(super) const INSTANCES: usize = 1;
pub(super) const PROXIES: usize = 2;
pub(super) const MACHINES: usize = 3;

pub(super) const SERVICE: &str = "web";
pub(super) const DNS_PORT: u16 = 8653;
pub(super) const TOKEN: &str =
    "rctoken-1111111111111111-2222222222222222222222222222222222222222222222222222222222222222";

/// What an SDK or a command is given. The number is that of a node.
#[derive(Clone, Copy)]
pub(super) enum Given {
    /// All nodes in a fixed order, so that the client meets the fault of this one.
    AllFrom(usize),
    All,
    Only(usize),
}

pub(super) struct World {
    /// The client address of each node.
    pub(super) nodes: Vec<String>,
    /// The IP address of each other machine.
    pub(super) machines: Vec<String>,
    pub(super) directory: PathBuf,
    pub(super) python: PathBuf,
    pub(super) node_js: PathBuf,
    pub(super) jwt: String,
    pub(super) started: Instant,
    pub(super) record: Mutex<Record>,
}

impl World {
    pub(super) fn now(&self) -> Ms {
        self.started.elapsed().as_millis() as Ms
    }

    /// Also works after a panic, because a run that broke off is still judged.
    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn nodes_from(&self, first: usize) -> Vec<&str> {
        (first..first + NODES).map(|node| self.nodes[node % NODES].as_str()).collect()
    }

    pub(super) fn rollcall(&self, given: Given) -> Command {
        self.client(rollcall(), given)
    }

    /// A program in `tests/drill`, which uses the SDK for Python or TypeScript.
    pub(super) fn script(&self, script: &str, given: Given) -> Command {
        let mut command =
            if script.ends_with(".py") { python_command(&self.python) } else { Command::new(&self.node_js) };
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ROLLCALL_")) {
            command.env_remove(name);
        }
        command.env("XDG_CONFIG_HOME", "/nonexistent").env("PYTHONPATH", tree().join("sdk/python/src"));
        command.arg(workspace().join("tests/drill").join(script));
        self.client(command, given)
    }

    fn client(&self, mut command: Command, given: Given) -> Command {
        let endpoints = match given {
            Given::AllFrom(first) => {
                command.env("ROLLCALL_FIXED_ENDPOINTS", "true");
                self.nodes_from(first)
            }
            Given::All => self.nodes_from(0),
            Given::Only(node) => vec![self.nodes[node % NODES].as_str()],
        };
        // The nodes have tokens and no TLS.
        let urls: Vec<_> = endpoints.iter().map(|address| format!("http://{address}")).collect();
        command.env("ROLLCALL_ENDPOINTS", urls.join(",")).env("ROLLCALL_TOKEN", TOKEN);
        command.env("NO_PROXY", "*");
        command
    }
}

/// The checkout whose Python SDK and proxy files take part.
pub(super) fn tree() -> PathBuf {
    std::env::var_os("ROLLCALL_TREE").map_or_else(workspace, PathBuf::from)
}

/// A client with connections of its own, which belong to the machine of the thread that uses it.
pub(super) fn api(address: &str) -> Api {
    Api::new(address).with_token(TOKEN)
}

pub(super) fn dns_address(client_address: &str) -> String {
    format!("{}:{DNS_PORT}", client_address.split_once(':').expect("an address with a port").0)
}

pub(super) fn port_of(service: &Value) -> Option<Port> {
    reqwest::Url::parse(service["url"].as_str()?).ok()?.port()
}

pub(super) const fn millis(ms: Ms) -> Duration {
    Duration::from_millis(ms.unsigned_abs())
}

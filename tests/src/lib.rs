//! Test harness: starts clusters of real nodes on this machine, and simulates what surrounds them.
//!
//! Nodes are processes of the built program. Each has its own free ports and data directory. The harness uses only
//! the program's flags, HTTP API and signals. It touches files of a node only to damage them, in [`faults`]. It links
//! no crate of the workspace, except the search for an order of calls in `rollcall-sim`.
//!
//! - A node dies with the test that started it, however the test ends.
//! - Tests never sleep for a guessed time: [`wait_until`] polls a condition until a deadline.
//! - A function of the harness panics if its work fails or takes too long. Then the test fails.
//! - A failed test prints the end of every node's log. A test also fails if a node's log contains a panic.
//! - `$ROLLCALL_BIN` names the program. By default, it is `rollcall` in the target directory of the test.
//!
//! | read in this order | what it is |
//! |---|---|
//! | [`Cluster`], [`Node`], [`Api`] | the cluster, its processes, and requests to them |
//! | [`Events`], [`Clients`] | a watcher, and clients that write and read all the time |
//! | [`Agents`], [`WebhookReceiver`], [`Collector`] | servers that nodes call: agents under check, receivers of alerts, a trace collector |
//! | [`Proxy`], [`TcpLink`] | a load balancer, and a slow or broken network link |
//! | [`NameServers`] | name servers that fail |
//! | [`mesh`] | three federated clusters |
//! | [`Docker`], [`Compose`] | nodes in containers |
//! | [`ControlPlane`] | Kubernetes without a kubelet |
//! | [`consul`] | a cluster of real Consul servers |
//! | [`faults`] | a cluster under random faults, and the check of every promise |
//! | [`drill`] | what callers are told under faults, against what really runs |

mod agents;
mod api;
mod clients;
mod cluster;
mod collector;
mod compose;
pub mod consul;
mod contract;
mod dns;
mod docker;
pub mod drill;
mod events;
pub mod faults;
mod grpc;
mod key_server;
mod kubernetes;
mod local_network;
pub mod mesh;
mod name_servers;
mod node;
mod ports;
mod process;
mod proxy;
mod python;
mod skip;
mod tcp_link;
mod typescript;
mod wait;
mod webhook_receiver;

pub use agents::Agents;
pub use api::{Answer, Api};
pub use clients::{ClientStats, Clients};
pub use cluster::Cluster;
pub use collector::{Collector, Span, SpanKind};
pub use compose::Compose;
pub use contract::run_client_scenarios;
pub use dns::dns_query;
pub use docker::{Docker, base_image, workspace};
pub use events::{Event, Events};
pub use grpc::GrpcConnection;
pub use key_server::{HeldAnswer, KeyServer, SigningKey};
pub use kubernetes::ControlPlane;
pub use local_network::{LAN_IPV4, LAN_IPV6, enter_local_network};
pub use name_servers::{NameServerMode, NameServers};
pub use node::{Node, clean_command, rollcall};
pub use ports::Port;
pub use process::{Process, binary_path, run_program, succeeds};
pub use proxy::Proxy;
pub use python::{python_command, python_tool};
pub use skip::{Missing, skip};
pub use tcp_link::TcpLink;
pub use typescript::typescript_node;
pub use wait::{pace, wait_for, wait_until};
pub use webhook_receiver::{WebhookReceiver, WebhookRequest};

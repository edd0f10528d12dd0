//! The part of Consul's HTTP API that finds and registers services: `/v1/agent`, `/v1/catalog`, `/v1/health` and
//! `/v1/status`. `docs/protocols/CONSUL.md` describes what differs.
//!
//! - Errors are text, because clients show it to people. None has the status 401, which clients misunderstand.
//! - A node that does not know the registry's state answers an error. After an empty list, proxies drop all routes.
//! - What Consul's clients register comes back unchanged, although the registry has its own form of it.
//!
//! Read in this order: `caller`, `body`, `params` and `remarks` for input; `document`, `status` and `view` for an
//! instance as clients see it, and `keys` and `agent` for how they find it; `checks`, `registration`, `store`, `amend`
//! and `unnamed_checks` for writes; `render`, `filter`, `blocking`, `lists` and `encoding` for reads. Then the handlers:
//! `agent_service`, `one_service`, `agent_check`, `agent_health`, `external`, `catalog`, `health` and `cluster`.

mod agent;
mod agent_check;
mod agent_health;
mod agent_service;
mod amend;
mod blocking;
mod body;
mod caller;
mod catalog;
mod checks;
mod cluster;
mod document;
mod encoding;
mod external;
mod filter;
mod health;
pub(super) mod keys;
mod lists;
mod one_service;
mod params;
mod registration;
mod remarks;
mod render;
mod status;
mod store;
mod unnamed_checks;
mod view;

use rollcall_registry::REAP_AFTER_MS;
use std::sync::Arc;

use axum::extract::FromRef;
use axum::http::StatusCode;
use rollcall_node::{Load, Node};

use super::{CommonSettings, ProtocolContext, SettingRules};
use crate::http::{Access, Endpoint, ErrorBody, ErrorForm, Failure, HttpPort, Protocol, WithoutToken, routes, with};
use crate::registration::REAP_AFTER_MS_MAX;
use crate::settings::{address, settings, word_values};
#[cfg(any(test, fuzzing))]
pub use filter::fuzz;
use registration::Rules;

/// Whose services and checks the lists below `/v1/agent` have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum AgentView {
    /// Those of all machines.
    All,
    /// Those of the caller's machine, as in Consul.
    Machine,
}

word_values! { AgentView }

settings! {
    /// Settings for Consul's clients.
    pub struct Settings => Config {
        /// Another address of the client port, for clients that expect a Consul agent: 127.0.0.1:8500.
        consul_listen: String, "HOST:PORT" ("off") in address();
        /// The datacenter that this node names to Consul's clients.
        consul_datacenter: String = "dc1", "NAME", shared;
        /// The TTL of services that register without a check by the Consul protocol.
        consul_ttl_ms: u32, "MS" ("they do not expire") in 1..;
        /// How long a service stays registered as critical after its TTL, if it does not set
        /// DeregisterCriticalServiceAfter.
        consul_reap_after_ms: u32 = REAP_AFTER_MS, "MS" in 0..=REAP_AFTER_MS_MAX;
        /// Lets Consul's clients deregister and change the services of other machines, if no second one has the ID.
        consul_shared_ids: bool = false, "BOOL";
        /// Whose services and checks Consul's agent/services and agent/checks list. Nomad needs `machine`.
        consul_agent_view: AgentView = "all", "VIEW", shared;
    }
}

impl SettingRules for Config {
    fn faults(&self, common: &CommonSettings) -> Vec<(&'static str, String)> {
        let listen = self.consul_listen.as_deref();
        let listen = listen.and_then(|address| common.http_port_fault("consul_listen", address));
        let is_name = self.consul_datacenter.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'));
        let rule = "may contain only letters, digits, `-` and `_`".to_owned();
        listen.into_iter().chain((!is_name).then_some(("consul_datacenter", rule))).collect()
    }
}

/// The state that the protocol's handlers share.
#[derive(Clone)]
struct Consul {
    node: Node,
    datacenter: Arc<str>,
    rules: Rules,
    has_shared_ids: bool,
    agent_view: AgentView,
}

impl FromRef<Consul> for Node {
    fn from_ref(consul: &Consul) -> Self {
        consul.node.clone()
    }
}

const NO_KEYS: &str = "Rollcall has no key-value store: keep the data in Consul, or in another store";
const NO_LOCKS: &str = "Rollcall has no sessions and no locks";
const NO_AGENTS: &str = "Rollcall runs no Consul agents, and has its own API for nodes: GET /api/cluster/status";
const NO_PARTITIONS: &str = "Rollcall has no partitions, but tenants";
const NO_PEERS: &str = "Rollcall has no peerings, but federation";
const NO_MESH: &str = "Rollcall has no service mesh";

/// Clients would take a 404 for an answer: the key does not exist. Applications would then start without their
/// configuration.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("/v1/kv", NO_KEYS),
    ("/v1/txn", NO_KEYS),
    ("/v1/session", NO_LOCKS),
    ("/v1/acl", "Rollcall has its own access tokens: POST /api/tokens"),
    ("/v1/query", "Rollcall has no prepared queries"),
    ("/v1/connect", NO_MESH),
    ("/v1/config", NO_MESH),
    ("/v1/agent/connect", NO_MESH),
    ("/v1/catalog/connect", NO_MESH),
    ("/v1/catalog/gateway-services", NO_MESH),
    ("/v1/health/connect", NO_MESH),
    ("/v1/health/ingress", NO_MESH),
    ("/v1/agent/reload", "nodes read no consul.d: `rollcall sync files` does, and notices changes by itself"),
    ("/v1/agent/metrics", "Rollcall has its own metrics: GET /metrics"),
    ("/v1/agent/version", NO_AGENTS),
    ("/v1/agent/monitor", NO_AGENTS),
    ("/v1/agent/join", NO_AGENTS),
    ("/v1/agent/leave", NO_AGENTS),
    ("/v1/agent/force-leave", NO_AGENTS),
    ("/v1/agent/token", NO_AGENTS),
    ("/v1/partition", NO_PARTITIONS),
    ("/v1/partitions", NO_PARTITIONS),
    ("/v1/peering", NO_PEERS),
    ("/v1/peerings", NO_PEERS),
    ("/v1/event", "Rollcall has no user events"),
    ("/v1/coordinate", "Rollcall has no network coordinates of machines"),
    ("/v1/snapshot", "Rollcall has its own backups: GET /api/cluster/backup"),
    ("/v1/operator", "Rollcall has its own API for operators: /api/cluster"),
    ("/v1/internal", "this part of Consul's API is for Consul only"),
];

pub(crate) fn protocol(config: &Config, context: &mut ProtocolContext<'_>) -> Protocol {
    use Load::{Heartbeat, Read, Write};
    let consul = Consul {
        node: context.node.clone(),
        datacenter: config.consul_datacenter.as_str().into(),
        rules: Rules {
            limits: context.common.registrations,
            ttl_ms: config.consul_ttl_ms,
            reap_after_ms: config.consul_reap_after_ms,
        },
        has_shared_ids: config.consul_shared_ids,
        agent_view: config.consul_agent_view,
    };
    let listen = config.consul_listen.iter();
    Protocol {
        path_prefixes: &["/v1/agent", "/v1/catalog", "/v1/health", "/v1/status"],
        unsupported: UNSUPPORTED,
        service_members: &["ServiceID", "Name", "Service.Service"],
        in_namespaces: true,
        // Clients may still find the nodes by Consul's DNS, whose domain is no public one.
        own_host: Some(Box::new(|_, host| host.ends_with(".consul"))),
        endpoints: vec![
            Endpoint(Access::REGISTER, Write, with(&consul, routes!(agent_service::register))),
            Endpoint(Access::DEREGISTER, Write, with(&consul, routes!(agent_service::deregister))),
            Endpoint(Access::DEREGISTER, Write, with(&consul, routes!(agent_service::maintenance))),
            Endpoint(Access::READ, Read, with(&consul, routes!(agent_service::services))),
            Endpoint(Access::READ, Read, with(&consul, routes!(agent_service::checks))),
            Endpoint(Access::READ, Read, with(&consul, routes!(one_service::service))),
            Endpoint(Access::DEREGISTER, Write, with(&consul, routes!(agent_service::machine_maintenance))),
            Endpoint(Access::READ, Read, with(&consul, routes!(agent_health::by_id))),
            Endpoint(Access::READ, Read, with(&consul, routes!(agent_health::by_name))),
            Endpoint(Access::REGISTER, Write, with(&consul, routes!(external::register))),
            Endpoint(Access::DEREGISTER, Write, with(&consul, routes!(external::deregister))),
            Endpoint(Access::REGISTER, Write, with(&consul, routes!(agent_check::register))),
            Endpoint(Access::DEREGISTER, Write, with(&consul, routes!(agent_check::deregister))),
            Endpoint(Access::HEARTBEAT, Heartbeat, with(&consul, routes!(agent_check::pass))),
            Endpoint(Access::HEARTBEAT, Heartbeat, with(&consul, routes!(agent_check::warn))),
            Endpoint(Access::HEARTBEAT, Heartbeat, with(&consul, routes!(agent_check::fail))),
            Endpoint(Access::HEARTBEAT, Heartbeat, with(&consul, routes!(agent_check::update))),
            Endpoint(Access::READ, Read, with(&consul, routes!(cluster::this_agent))),
            Endpoint(Access::READ, Read, with(&consul, routes!(cluster::members))),
            Endpoint(Access::READ, Read, with(&consul, routes!(cluster::host))),
            Endpoint(Access::READ, Read, with(&consul, routes!(catalog::services))),
            Endpoint(Access::READ, Read, with(&consul, routes!(catalog::service))),
            Endpoint(Access::READ, Read, with(&consul, routes!(catalog::nodes))),
            Endpoint(Access::READ, Read, with(&consul, routes!(catalog::node))),
            Endpoint(Access::READ, Read, with(&consul, routes!(catalog::node_services))),
            Endpoint(Access::READ, Read, with(&consul, routes!(health::service))),
            Endpoint(Access::READ, Read, with(&consul, routes!(health::checks))),
            Endpoint(Access::READ, Read, with(&consul, routes!(health::node))),
            Endpoint(Access::READ, Read, with(&consul, routes!(health::state))),
            // Clients send no token here, and Consul requires none.
            Endpoint(Access::Open, Read, with(&consul, routes!(catalog::datacenters))),
            Endpoint(Access::Open, Read, routes!(cluster::leader)),
            Endpoint(Access::Open, Read, routes!(cluster::peers)),
        ],
        http_ports: listen.map(|address| HttpPort { name: "consul_listen", address: address.clone() }).collect(),
        credential: caller::credential,
        secret_params: &[caller::TOKEN],
        refuse: |failure| Some(refuse(failure)),
        exposed_headers: &[blocking::INDEX_NAME, one_service::CONTENT_HASH_NAME],
        tags: &[("consul", "A part of Consul's HTTP API: PROTOCOLS.md. Each path also exists below `/ns/{tenant}`")],
        error_form: ErrorForm::Other,
        without_token: WithoutToken::Forbidden,
        ..Protocol::default()
    }
}

/// An error as text. Some clients know only a few statuses.
fn refuse(failure: &Failure) -> ErrorBody {
    match failure.code() {
        // Some clients take 401 to mean that the server uses no tokens.
        _ if failure.status() == StatusCode::UNAUTHORIZED => {
            ErrorBody::text(format!("Permission denied: {}", failure.detail())).with_status(StatusCode::FORBIDDEN)
        }
        "no_leader" => ErrorBody::text("No cluster leader").with_status(StatusCode::INTERNAL_SERVER_ERROR),
        _ => ErrorBody::text(failure.detail()),
    }
}

//! `/v1/status/…`, `/v1/agent/self` and `/v1/agent/members`: the cluster behind the node.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use rollcall_net::address::split_address;
use rollcall_node::Node;
use serde_json::{Value, json};

use super::caller::ConsulCaller;
use super::{AgentView, Consul};
use crate::http::{Failure, json as answer};

/// Clients choose features by Consul's version. So this is the one whose behaviour the protocol has, with our own as
/// build metadata, which comparisons ignore.
const VERSION: &str = concat!("1.7.3+rollcall.", env!("CARGO_PKG_VERSION"));

/// Nomad places no job with a service below this version. It removes the tasks that an agent lists and that it does not
/// know, so it may see this version only together with lists of one machine.
const MACHINE_VIEW_VERSION: &str = concat!("1.8.0+rollcall.", env!("CARGO_PKG_VERSION"));

/// The `Status` of a member.
const ALIVE: u8 = 1;
const FAILED: u8 = 4;

/// The address of the leader
#[utoipa::path(
    get, path = "/v1/status/leader", tag = "consul", operation_id = "consulLeader",
    responses((status = 200, description = "`\"10.0.0.1:7900\"`, or `\"\"` if no leader is known", body = String, content_type = "application/json")),
)]
pub(super) async fn leader(State(node): State<Node>) -> Result<Response, Failure> {
    let (leader, _) = node.client_addresses()?;
    Ok(answer(StatusCode::OK, &leader.unwrap_or_default()))
}

/// The addresses of all nodes
#[utoipa::path(
    get, path = "/v1/status/peers", tag = "consul", operation_id = "consulPeers",
    responses((status = 200, description = "`[\"10.0.0.1:7900\"]`", body = Vec<String>)),
)]
pub(super) async fn peers(State(node): State<Node>) -> Result<Response, Failure> {
    let (_, members) = node.client_addresses()?;
    Ok(answer(StatusCode::OK, &members))
}

/// The Consul agent of the caller
///
/// Its name is the caller's address, as in the lists of machines.
#[utoipa::path(
    get, path = "/v1/agent/self", tag = "consul", operation_id = "consulSelf",
    responses((status = 200, description = "`{Config: {Datacenter, NodeName, Version, …}, Member: {…}, Stats: {…}}`", body = Value)),
)]
pub(super) async fn this_agent(State(consul): State<Consul>, by: ConsulCaller) -> Response {
    let name = by.address.to_string();
    let version = match consul.agent_view {
        AgentView::All => VERSION,
        AgentView::Machine => MACHINE_VIEW_VERSION,
    };
    let config = json!({
        "Datacenter": &*consul.datacenter,
        "PrimaryDatacenter": &*consul.datacenter,
        "NodeName": &name,
        "NodeID": "",
        "Revision": "",
        "Server": false,
        "Version": version,
    });
    // Without `build`, Nomad warns that checks cannot have `TLSSkipVerify`.
    let tags = json!({ "role": "node", "dc": &*consul.datacenter, "build": format!("{version}:") });
    let member = member(&name, &name, 0, tags, ALIVE);
    let servers = consul.node.client_addresses().map_or(0, |(_, members)| members.len());
    let stats = json!({
        "build": { "version": version, "revision": "", "prerelease": "" },
        "consul": { "server": "false", "known_servers": servers.to_string() },
    });
    let debug = json!({ "ConnectEnabled": false, "GRPCPort": -1 });
    let agent = json!({ "Config": config, "DebugConfig": debug, "Member": member, "Stats": stats, "Meta": {} });
    answer(StatusCode::OK, &agent)
}

/// The machine of the caller
///
/// Nodes know only its address. go-micro uses the first of its addresses that answers here.
#[utoipa::path(
    get, path = "/v1/agent/host", tag = "consul", operation_id = "consulHost",
    responses((status = 200, description = "`{Host: {hostname}}`", body = Value)),
)]
pub(super) async fn host(_: State<Consul>, by: ConsulCaller) -> Response {
    answer(StatusCode::OK, &json!({ "Host": { "hostname": by.machine() } }))
}

/// The nodes of the cluster
///
/// `Status` is 1 if the node has just answered this one, and otherwise 4.
#[utoipa::path(
    get, path = "/v1/agent/members", tag = "consul", operation_id = "consulMembers",
    responses((status = 200, description = "`[{Name, Addr, Port, Tags, Status}]`", body = Value)),
)]
pub(super) async fn members(State(consul): State<Consul>, _: ConsulCaller) -> Result<Response, Failure> {
    let cluster = consul.node.status().await?;
    let members = cluster.members.iter().map(|node| {
        let address = &node.api_address;
        let (host, port) = split_address(address).unwrap_or((address, 0));
        let status = if node.reachable { ALIVE } else { FAILED };
        member(address, host, port, json!({ "role": "consul", "dc": &*consul.datacenter }), status)
    });
    Ok(answer(StatusCode::OK, &members.collect::<Vec<_>>()))
}

fn member(name: &str, address: &str, port: u16, tags: Value, status: u8) -> Value {
    json!({ "Name": name, "Addr": address, "Port": port, "Tags": tags, "Status": status })
}

//! What `status`, `doctor` and `upgrade` say about nodes that do not reach each other.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use rollcall_api::scheme::{Credentials, DefaultScheme};
use rollcall_api::{Cluster, ConnectionsResponse, Member, PeerCause, PeerError, Role};
use rollcall_client::{Client, Error};

use super::{build, builder};
use crate::args::Global;

/// For a node that runs, and whose links fail.
pub(super) const NETWORK_REMEDY: &str =
    "the node runs: check the host names, and the firewalls and the MTU between the peer ports";

/// The endpoint of a member's client port.
pub(super) fn endpoint_of(global: &Global, api_address: &str) -> String {
    default_scheme(global).for_members(global.endpoints()).url_of(api_address)
}

/// What a given endpoint without a scheme means.
pub(super) fn default_scheme(global: &Global) -> DefaultScheme {
    DefaultScheme::of(Credentials { has_ca: global.ca.is_some(), has_token: global.bearer.is_some() })
}

/// Whether an endpoint is the address of a member.
pub(super) fn is_member(cluster: &Cluster, endpoint: &str) -> bool {
    let address = endpoint.split_once("://").map_or(endpoint, |(_, address)| address).trim_end_matches('/');
    cluster.members.iter().any(|member| rollcall_api::node_name::means(address, &member.api_address))
}

/// A client that asks only this endpoint.
pub(super) fn client_of(global: &Global, endpoint: &str) -> Option<Client> {
    build(builder(global, global.tenant.as_deref()).ok()?.only_endpoint(endpoint)).ok()
}

/// Has the members try new connections.
pub(super) async fn check(client: &Client) -> Result<ConnectionsResponse, Error> {
    let found = client.check_connections().await?;
    let fails = |node| found.failures.iter().any(|error| error.to == node && error.cause == PeerCause::Network);
    let has_host_name = |member: &Member| member.peer_address.parse::<SocketAddr>().is_err();
    // If the first name server is silent, a lookup outlasts one test. The next one gets its result.
    if !found.failures.is_empty()
        && let Ok(cluster) = client.cluster_view().await
        && cluster.members.iter().any(|member| fails(member.node_id) && has_host_name(member))
    {
        return Ok(client.check_connections().await.unwrap_or(found));
    }
    Ok(found)
}

/// `node 3 (n3 at 10.0.0.3:7901)`.
pub(super) fn label(cluster: &Cluster, node: u64) -> String {
    let member = cluster.members.iter().find(|member| member.node_id == node);
    member.map_or_else(|| format!("node {node}"), |member| member.named().to_string())
}

/// What names a node in a command: its name, unless another node has the same one or a shell would expand it.
pub(super) fn argument(cluster: &Cluster, node: u64) -> String {
    let name = cluster.name(node);
    let is_unique = cluster.nodes().iter().filter(|other| other.name.eq_ignore_ascii_case(&name)).count() == 1;
    if is_unique && !name.contains('[') { name } else { node.to_string() }
}

/// An error, with the node that had it.
pub(super) fn reported(cluster: &Cluster, error: &PeerError) -> String {
    let text = match cluster.leader_id == Some(error.from) {
        true => format!("the leader reports: {}", error.detail),
        false => format!("node {} reports: {}", error.from, error.detail),
    };
    cluster.with_names(&text)
}

/// What the node itself says if its disk hangs.
pub(super) fn hanging_disk(cluster: &Cluster, node: u64) -> Option<&str> {
    let member = cluster.members.iter().find(|member| member.node_id == node)?;
    let warning = member.warnings.iter().flatten().find(|warning| warning.name == "disk_hangs")?;
    Some(&warning.detail)
}

/// Says that a node does not answer, and why.
pub(super) fn silence(cluster: &Cluster, node: u64) -> String {
    if let Some(hang) = hanging_disk(cluster, node) {
        return format!("{} counts towards no quorum, because {hang}", label(cluster, node));
    }
    let why = cluster.last_error(node).map(|error| format!("; {}", reported(cluster, error)));
    format!("{} does not answer{}", label(cluster, node), why.unwrap_or_default())
}

/// What brings back a node that does not answer.
pub(super) fn advice(cluster: &Cluster, node: u64) -> String {
    if hanging_disk(cluster, node).is_some() {
        let voters = || cluster.members.iter().filter(|member| member.role == Role::Voter);
        let others = voters().filter(|voter| voter.reachable && voter.node_id != node).count();
        let otherwise = match others > voters().count() / 2 {
            true => {
                format!("`rollcall cluster replace {} PEER_ADDRESS`, with an empty node", argument(cluster, node))
            }
            false => "restore a backup on other disks, unless a majority can work without it".to_owned(),
        };
        return format!(
            "check its disk and its kernel's log; it goes on when the flush returns; if it does not: {otherwise}"
        );
    }
    match cluster.last_error(node).map_or(PeerCause::Down, |error| error.cause) {
        PeerCause::Down | PeerCause::Network if cluster.leader_id == Some(node) => format!(
            "{} has just heard from it, but cannot call it; if this lasts, check the host names, and the firewalls \
             between the peer ports",
            label(cluster, cluster.node_id)
        ),
        cause => remedy(cause, &argument(cluster, node)),
    }
}

pub(super) fn authority_remedy() -> String {
    String::from(
        "keep its data, and give it the `peer_tls_ca` of the others and a certificate of that authority: `rollcall \
         tls renew DIR --replace-peer`, with the directory that made their certificates; then copy \
         peer.pem, peer.key and peer-ca.pem to the node",
    )
}

fn remedy(cause: PeerCause, node: &str) -> String {
    let replace = format!("`rollcall cluster replace {node}`");
    let if_gone = format!(
        "if its data is lost, start an empty node (with `bootstrap_expect`, or with neither `bootstrap` nor `join`), \
         and then {replace}; add the new peer address if it differs"
    );
    match cause {
        PeerCause::Down => {
            format!("start the node again; if it ends, keep its directory and read its log; {if_gone}")
        }
        PeerCause::Network => {
            format!("check its machine, its host name, and the network to its peer port; {if_gone}")
        }
        PeerCause::Starting => "it is starting; if this lasts, its log says what it waits for".to_owned(),
        PeerCause::Empty => format!("if its disk is only not mounted, mount it and restart the node; else {replace}"),
        PeerCause::OtherCluster => format!(
            "a node of another cluster has its address; `rollcall discover` at both shows which has your registry; if \
             this cluster has it, stop that node, remove `bootstrap` from its settings, move its data aside, start it, \
             and then {replace}"
        ),
        PeerCause::OtherNode => format!(
            "another node has its address: start it at an address of its own; if it is gone for good and is not being \
             replaced, `rollcall cluster remove {node}`"
        ),
        PeerCause::TlsAuthority => authority_remedy(),
        PeerCause::TlsValidity => {
            "check the clocks; renew an expired certificate with `rollcall tls renew DIR`, and copy it to its node"
                .to_owned()
        }
        PeerCause::TlsCertificate => {
            "give the node a `peer_tls_cert` for the host of its peer address, valid for servers and clients"
                .to_owned()
        }
        PeerCause::TlsMissing => {
            "give all nodes `peer_tls_cert`, `peer_tls_key` and `peer_tls_ca`, or none".to_owned()
        }
        _ => "the node runs: correct what the error names; its log may say more".to_owned(),
    }
}

/// Which calls of a node fail: `n3 cannot call n1, n2, and n1 cannot call n3`.
pub(super) fn directions(cluster: &Cluster, node: u64, failures: &[PeerError]) -> String {
    let names = |nodes: BTreeSet<u64>| {
        let name = |node: u64| match argument(cluster, node) {
            number if number == node.to_string() => format!("node {number}"),
            name => name,
        };
        nodes.into_iter().map(name).collect::<Vec<_>>().join(", ")
    };
    let own = names([node].into());
    let called = names(failures.iter().filter(|error| error.from == node).map(|error| error.to).collect());
    let callers = names(failures.iter().filter(|error| error.to == node).map(|error| error.from).collect());
    let both =
        [(&own, &called), (&callers, &own)].into_iter().filter(|(from, to)| !from.is_empty() && !to.is_empty());
    both.map(|(from, to)| format!("{from} cannot call {to}")).collect::<Vec<_>>().join(", and ")
}

/// A node that at most its open connections keep in the cluster.
pub(super) struct CutOff {
    pub(super) node: u64,
    pub(super) what: String,
    pub(super) help: String,
}

/// One node's fault fails its connections with all others. So each failure counts for the end that has more of them.
pub(super) fn cut_off(cluster: &Cluster, failures: &[PeerError]) -> Vec<CutOff> {
    let mut left: Vec<&PeerError> = failures.iter().collect();
    let mut found = Vec::new();
    loop {
        let involves = |error: &PeerError, node: u64| error.from == node || error.to == node;
        let ends = left.iter().flat_map(|error| [(error.from, *error), (error.to, *error)]);
        let worst = ends.max_by_key(|(node, error)| {
            let failures = left.iter().filter(|other| involves(other, *node)).count();
            // The voters reach each other, so the rules of a firewall probably lack the newcomer.
            let is_learner = cluster.members.iter().any(|it| it.node_id == *node && it.role == Role::Learner);
            (
                failures,
                error.cause != PeerCause::Network,
                is_learner,
                error.to == *node,
                cluster.leader_id == Some(error.from),
            )
        });
        let Some((node, error)) = worst else { return found };
        let own: Vec<_> = left.extract_if(.., |other| involves(other, node)).cloned().collect();
        let what = format!(
            "{} could not connect anew, so a restart would cut it off: {}; {}",
            label(cluster, node),
            directions(cluster, node, &own),
            reported(cluster, error)
        );
        let help = match error.cause {
            PeerCause::Down | PeerCause::Network => NETWORK_REMEDY.to_owned(),
            cause => remedy(cause, &argument(cluster, node)),
        };
        found.push(CutOff { node, what, help });
    }
}

/// Names the members that answer and tried no new connections.
pub(super) fn not_checked(cluster: &Cluster, connections: &ConnectionsResponse) -> Option<String> {
    let left =
        cluster.members.iter().filter(|member| member.reachable && !connections.checked.contains(&member.node_id));
    let names: Vec<_> = left.map(|member| cluster.name(member.node_id)).collect();
    (!names.is_empty()).then(|| format!("new connections from {} (no answer in time)", names.join(", ")))
}

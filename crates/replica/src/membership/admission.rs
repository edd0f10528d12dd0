//! Adds nodes to the cluster: a node asks to join, or an operator adds a node that waits.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::{ChangeMembers, Membership};
use rollcall_registry::{
    Admission, Command, FeatureLevel, JoinTokenCommand, JoinTokenRefusal, NODE_ADDRESS_BYTES_MAX, Outcome, Refusal,
};
use rollcall_storage::{Identity, Member, NodeId};
use tokio::time::Instant;

use crate::core::Core;
use crate::failure::StartError;
use crate::membership::join_secret::JoinSecret;
use crate::membership::operate::{change_deadline, commit};
use crate::membership::operation::{Objection, OperateError, refused};
use crate::membership::upgrade::cluster_feature_level;
use crate::membership::{membership_lock, node_ids};
use crate::observe::contacts::cause_of_call;
use crate::peer::message::{AssignIdRequest, IdentifyResponse, JoinRequest, JoinResponse};
use crate::peer::network::{self, AnyTransport, CallError, with_sources};
use crate::peer::patience::Patience;
use crate::peer::{Cause, PeerRoute, SentFlag};
use crate::write::queue::Request;

/// Timeouts for identifying a node, and for giving it an id, which it writes to disk.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);
const ASSIGN_ID_TIMEOUT: Duration = Duration::from_secs(5);

/// Round trips for each of the two. Connecting takes most of them.
const IDENTIFY_ROUND_TRIPS: u32 = 6;

/// How long a node looks for members of its own cluster if another cluster answers, and the pause between two
/// attempts.
const OWN_MEMBERS_TIMEOUT: Duration = Duration::from_secs(5);
const OWN_MEMBERS_ROUND_TRIPS: u32 = 10;
const OWN_MEMBERS_PAUSE: Duration = Duration::from_millis(200);

/// How long the members may take to record that a token was used.
const USE_TOKEN_TIMEOUT: Duration = Duration::from_secs(5);
const USE_TOKEN_ROUND_TRIPS: u32 = 4;

/// Adds a node that asks to join, as a learner. With `instead`, it replaces the voter at its address once it has
/// caught up.
pub(crate) async fn handle_join(core: &Core, request: JoinRequest, instead: bool) -> JoinResponse {
    // Every member checks this, not just the leader. So most members enforce the rule even if some were started
    // without it.
    if core.options.join_token_required && request.token.is_none() {
        let reason = "this cluster accepts no node without a join token: create one with `rollcall cluster \
                      join-token`, and give it to the node with --join-token or ROLLCALL_JOIN_TOKEN";
        return JoinResponse::Refused { reason: reason.to_owned() };
    }
    let deadline = || change_deadline(core);
    let not_leader = || JoinResponse::NotLeader {
        leader_peer_address: core
            .current_leader()
            .filter(|leader| *leader != core.node_id)
            .and_then(|leader| core.peer_address(leader)),
    };
    let Some(_one_at_a_time) = membership_lock::as_leader(core).await else { return not_leader() };
    // The token is checked before any answer that reveals something about the members.
    let admission = match check_token(core, &request) {
        Ok(admission) => admission,
        Err(reason) => return JoinResponse::Refused { reason },
    };
    if let Some(reason) = too_old(core, request.feature_level) {
        return JoinResponse::Refused { reason };
    }
    let membership = core.metrics().membership_config;
    let voters: BTreeSet<NodeId> = membership.membership().voter_ids().collect();
    let mut replaces = None;
    for (id, member) in membership.membership().nodes() {
        if member.peer_address != request.peer_address {
            continue;
        }
        if voters.contains(id) {
            if let Err(reason) = check_successor(core, *id, &request, instead).await {
                return JoinResponse::Refused { reason };
            }
            // Both have the address until then. Every request names its target, so the new node never acts as the old.
            replaces = Some(*id);
            continue;
        }
        if core.answered_within(*id, 4 * core.quorum_lease()) {
            let reason = format!("node {id} at {} is a member and answers", member.peer_address);
            return JoinResponse::Refused { reason };
        }
        // An earlier join was interrupted. No voter ever ran under this id.
        if commit(core, ChangeMembers::RemoveNodes(BTreeSet::from([*id])), true, deadline()).await.is_err() {
            return not_leader();
        }
    }
    if let Some(admission) = admission {
        match use_token(core, admission).await {
            Ok(()) => {}
            Err(Some(refusal)) => return JoinResponse::Refused { reason: with_advice(refusal) },
            Err(None) => return not_leader(),
        }
    }
    let JoinRequest { api_address, peer_address, learner, token: _, feature_level: _ } = request;
    let feature_level = cluster_feature_level(core);
    let name = replaces.and_then(|id| membership.membership().get_node(&id)?.name.clone());
    let member = Member { name, api_address, peer_address, learner, replaces, feature_level };
    match add_learner(core, member, deadline()).await {
        Ok(node_id) => JoinResponse::Accepted { cluster: core.cluster, node_id },
        Err(_) => not_leader(),
    }
}

/// Checks that a node may take the place of the voter `id`, whose address it has.
async fn check_successor(core: &Core, id: NodeId, request: &JoinRequest, instead: bool) -> Result<(), String> {
    let address = &request.peer_address;
    let voter = format!("node {id} is a voter at {address}");
    if request.learner {
        return Err(format!("{voter}, and a learner cannot take its place: remove node {id} from the cluster first"));
    }
    if !instead {
        return Err(format!(
            "{voter}; if its data directory is lost, run `rollcall cluster replace {address}` while the new node \
             waits, or start that with --replace-lost, or remove node {id} from the cluster first"
        ));
    }
    // The request may be late, or come from a node with a wrong address. Silence of the voter would prove nothing.
    let is_empty = identify(core, address).await;
    is_empty.map(drop).map_err(|_| format!("{voter}, and the leader finds no empty node at that address"))
}

/// Why a node with this feature level cannot join: it could not read the log.
fn too_old(core: &Core, feature_level: FeatureLevel) -> Option<String> {
    let level = cluster_feature_level(core);
    (feature_level < level).then(|| {
        format!(
            "its program has feature level {feature_level}, and the cluster is at {level}: run the members' version \
             or a newer one"
        )
    })
}

/// Checks the join token. None if the request has none.
fn check_token(core: &Core, request: &JoinRequest) -> Result<Option<Admission>, String> {
    for address in [&request.peer_address, &request.api_address] {
        if address.len() > NODE_ADDRESS_BYTES_MAX {
            let bytes = address.len();
            return Err(format!("the address has {bytes} bytes, at most {NODE_ADDRESS_BYTES_MAX} are allowed"));
        }
    }
    let Some(token) = &request.token else { return Ok(None) };
    let secret = JoinSecret::parse(token)
        .ok_or_else(|| "the node's token is no join token; `rollcall cluster join-token` creates one".to_owned())?;
    let admission = secret.admission(&request.peer_address, request.learner);
    let now = core.cluster_time();
    core.registry.read(|state| state.check_admission(&admission, now)).map_err(with_advice)?;
    Ok(Some(admission))
}

/// Records in the log that a token was used. The state machine checks the token again. An error without a refusal
/// means that nothing was recorded.
async fn use_token(core: &Core, admission: Admission) -> Result<(), Option<JoinTokenRefusal>> {
    let id = admission.id;
    let spend = Command::JoinToken(JoinTokenCommand::Spend(admission));
    let request = Request { commands: vec![spend], ..Request::default() };
    let deadline = Instant::now() + core.patience().wait(USE_TOKEN_TIMEOUT, USE_TOKEN_ROUND_TRIPS);
    let answer = core.queue.submit(request, deadline).await.map_err(|error| {
        tracing::warn!(%error, token = %id, "cannot record the use of a join token");
        None
    })?;
    match answer.outcomes.as_slice() {
        [Outcome::JoinToken(token)] => {
            tracing::info!(token = %id, uses = token.uses, "a node used a join token");
            Ok(())
        }
        [Outcome::Refused(Refusal::JoinToken(refusal))] => Err(Some(*refusal)),
        outcomes => unreachable!("a join token was answered by {outcomes:?}"),
    }
}

/// The refusal, with what the operator can do.
fn with_advice(refusal: JoinTokenRefusal) -> String {
    let step = match refusal {
        JoinTokenRefusal::LearnersOnly => "start the node with --node-role learner, or create a token for voters",
        _ => "create a new one with `rollcall cluster join-token`",
    };
    format!("{refusal}; {step}")
}

/// Gives a new member an id and adds it as a learner. From then on the node may learn its id.
async fn add_learner(core: &Core, member: Member, deadline: Instant) -> Result<NodeId, OperateError> {
    let node_id = node_ids::next(core);
    commit(core, ChangeMembers::AddNodes(BTreeMap::from([(node_id, member.clone())])), true, deadline).await?;
    node_ids::record(core, node_id, deadline).await?;
    tracing::info!(node = node_id, %member, "added a node as a learner");
    Ok(node_id)
}

/// Asks which node is at a peer address, and what its program supports.
pub(crate) async fn ask_identity(
    transport: &dyn AnyTransport,
    patience: Patience,
    peer_address: &str,
) -> Result<IdentifyResponse, CallError> {
    let timeout = patience.wait(IDENTIFY_TIMEOUT, IDENTIFY_ROUND_TRIPS);
    network::call(transport, peer_address, PeerRoute::Identify, &(), timeout, SentFlag::default()).await
}

/// Asks which node is at a peer address. Refuses all nodes but one that waits to be added.
pub(crate) async fn identify(core: &Core, peer_address: &str) -> Result<IdentifyResponse, OperateError> {
    let response = ask_identity(core.network.transport(), core.patience(), peer_address).await.map_err(|error| {
        tracing::info!(%error, peer = peer_address, "the node to add does not answer");
        let why = with_sources(&error);
        let reason = match cause_of_call(&error) {
            Cause::TlsAuthority | Cause::TlsValidity | Cause::TlsCertificate | Cause::TlsMissing => format!(
                "TLS with {peer_address} fails: {why}; keep the node's data, and correct its peer certificates or \
                 the address: a member then returns by itself, and `rollcall cluster doctor` says how"
            ),
            Cause::Network => format!(
                "node {}, the leader, cannot call {peer_address} ({why}): check the address, the name servers, and the \
                 firewall of that peer port; a new node must run there on an empty directory, with neither \
                 --bootstrap nor --join",
                core.node_id
            ),
            _ => format!(
                "no node waits at {peer_address} to be added ({why}): a member that has its data only needs to run \
                 and be reachable; for a new node, start `rollcall serve` there on an empty directory, with neither \
                 --bootstrap nor --join, then try again"
            ),
        };
        refused(Objection::NodeUnreachable, reason)
    })?;
    match response.identity {
        None => match too_old(core, response.feature_level) {
            Some(reason) => Err(refused(Objection::FeatureLevel, format!("the node at {peer_address}: {reason}"))),
            None => Ok(response),
        },
        Some((cluster, node_id)) if cluster == core.cluster => {
            let reason = format!(
                "the node at {peer_address} is node {node_id} of this cluster by its directory; ids are never \
                 reused, so move a removed node's directory aside, and start it again"
            );
            Err(refused(Objection::AlreadyMember, reason))
        }
        Some((cluster, node_id)) => {
            let reason = format!("the node at {peer_address} is node {node_id} of another cluster, {cluster}");
            Err(refused(Objection::ForeignNode, reason))
        }
    }
}

/// Adds a node that waits, and tells it its id.
pub(crate) async fn add_pending_node(core: &Core, member: Member, deadline: Instant) -> Result<NodeId, OperateError> {
    let peer_address = member.peer_address.clone();
    let node_id = add_learner(core, member, deadline).await?;
    let request = AssignIdRequest { cluster: core.cluster, node_id };
    let (transport, timeout) =
        (core.network.transport(), core.patience().wait(ASSIGN_ID_TIMEOUT, IDENTIFY_ROUND_TRIPS));
    let confirmed =
        network::call(transport, &peer_address, PeerRoute::AssignId, &request, timeout, SentFlag::default());
    match confirmed.await {
        Ok(()) => Ok(node_id),
        Err(error) => {
            tracing::warn!(%error, peer = peer_address, node = node_id, "a node did not confirm its new id");
            // If the node did receive its id, it will learn that it was removed.
            let forget = ChangeMembers::RemoveNodes(BTreeSet::from([node_id]));
            commit(core, forget, true, change_deadline(core)).await?;
            let reason = format!("the node at {peer_address} did not confirm its new id in time; try again");
            Err(refused(Objection::NodeUnreachable, reason))
        }
    }
}

/// Refuses to start a member of one cluster that is told to join another. It would serve the wrong registry.
///
/// An address alone proves nothing. The node there may have lost its disk and founded a new cluster, or another
/// machine may have the address now. So this refuses only if none of the given addresses belongs to a known member,
/// and no known member is running. Members that start at the same time have [`OWN_MEMBERS_TIMEOUT`] to appear.
pub(crate) async fn check_cluster(
    transport: &dyn AnyTransport,
    patience: Patience,
    path: &Path,
    Identity { cluster_id: own, node_id, .. }: Identity,
    members: &Membership<NodeId, Member>,
    peers: &[String],
) -> Result<(), StartError> {
    let others = members.nodes().filter(|(id, _)| **id != node_id);
    let others: Vec<&String> = others.map(|(_, member)| &member.peer_address).collect();
    if peers.iter().any(|peer| others.contains(&peer)) {
        return Ok(());
    }
    let ask = |peer: String| async move {
        // A node that does not answer may belong to this cluster.
        let response = ask_identity(transport, patience, &peer).await.ok()?;
        response.identity.map(|(cluster, _)| (peer, cluster))
    };
    let clusters: Vec<_> = join_all(peers.iter().cloned().map(ask)).await.into_iter().flatten().collect();
    if clusters.iter().any(|(_, cluster)| *cluster == own) {
        return Ok(());
    }
    let Some((peer, other)) = clusters.into_iter().next() else { return Ok(()) };
    let until = Instant::now() + patience.wait(OWN_MEMBERS_TIMEOUT, OWN_MEMBERS_ROUND_TRIPS);
    while !others.is_empty() && Instant::now() < until {
        let gone = join_all(others.iter().map(|other| transport.is_gone((*other).clone()))).await;
        if gone.contains(&false) {
            tracing::warn!(peer, %other, %own, "a peer to join belongs to another cluster");
            return Ok(());
        }
        tokio::time::sleep(OWN_MEMBERS_PAUSE).await;
    }
    Err(StartError::OtherCluster { path: path.to_owned(), node_id, own, peer, other })
}

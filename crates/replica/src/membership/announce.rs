//! A member reports its addresses to the cluster. The membership stores them, so that all members know them even while
//! the member is down.
//!
//! A member that has moved is unreachable for the others, but it can reach them: it asks each for the leader. Before
//! the leader accepts an address, it connects to it. The member must answer there, and nowhere else. So a copy of a
//! directory that runs as a second process is refused.
//!
//! The members agree on a new address by a log entry. With two voters, that needs the very member that has moved. So
//! the leader tries the new address before the entry is committed. That is safe, because every request names the
//! cluster and the target node.
//!
//! A member that was down while the cluster's feature level rose may run a program below that level. It announces
//! itself too, so that the leader's refusal appears in its log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ChangeMembers;
use rollcall_registry::NODE_ADDRESS_BYTES_MAX;
use rollcall_storage::{Member, NodeId};
use tokio::time::{Instant, MissedTickBehavior};

use crate::core::Core;
use crate::membership::operation::{Objection, OperateError, refused};
use crate::membership::upgrade::cluster_feature_level;
use crate::membership::{ask_info, info_timeout};
use crate::membership::{membership_lock, operate};
use crate::options::Options;
use crate::peer::PeerRoute;
use crate::peer::message::{AnnounceResponse, Announcement};

/// The pause between two attempts. The first attempt comes at once, because the others cannot reach a member that has
/// moved.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);

/// How long the leader may take to connect to the new address and to commit the change.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(12);

/// One round trip to the leader, others from there to both addresses, and two log entries.
const ANNOUNCE_ROUND_TRIPS: u32 = 20;

/// Reports changes of this member until the membership has them.
pub(crate) async fn drive(core: Arc<Core>) {
    let mut ticks = tokio::time::interval(ROUND_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_refusal = None;
    loop {
        tokio::select! {
            () = core.stop.cancelled() => return,
            _ = ticks.tick() => {}
        }
        let metrics = core.metrics();
        let membership = metrics.membership_config.membership();
        let Some(known) = membership.get_node(&core.node_id) else { continue };
        let own = own_announcement(&core.options);
        if own.matches(known) {
            // An old membership proves nothing. From here on, only the operator changes these values.
            if core.staleness().is_some() {
                core.has_announced.store(true, Ordering::Release);
                return;
            }
            continue;
        }
        if last_refusal.is_none() {
            tracing::info!(was = %known, peer_address = own.peer_address, api_address = own.api_address,
                feature_level = %own.feature_level, "announcing this node to the cluster");
        }
        let answer = tokio::select! {
            () = core.stop.cancelled() => return,
            answer = announce_to_leader(&core, &own) => answer,
        };
        if let Some(reason) = answer
            && last_refusal.as_ref() != Some(&reason)
        {
            tracing::warn!(reason, "the cluster refuses this node's announcement; the node tries again");
            last_refusal = Some(reason);
        } else {
            last_refusal.get_or_insert_default();
        }
    }
}

fn own_announcement(Options { api_address, peer_address, feature_level, .. }: &Options) -> Announcement {
    Announcement {
        api_address: api_address.clone(),
        peer_address: peer_address.clone(),
        feature_level: *feature_level,
    }
}

impl Announcement {
    fn matches(&self, known: &Member) -> bool {
        (&known.api_address, &known.peer_address) == (&self.api_address, &self.peer_address)
            && known.feature_level <= self.feature_level
    }
}

/// Sends the announcement to the leader. Returns the reason if the leader refuses it.
async fn announce_to_leader(core: &Core, own: &Announcement) -> Option<String> {
    if core.leader_time().is_some() {
        return refusal(record(core, core.node_id, own).await);
    }
    let membership = core.metrics().membership_config.membership().clone();
    let others = membership.nodes().filter(|(id, _)| **id != core.node_id);
    let mut to_ask: Vec<(NodeId, String)> = others.map(|(id, member)| (*id, member.peer_address.clone())).collect();
    let mut asked = BTreeSet::new();
    let timeout = core.patience().wait(ANNOUNCE_TIMEOUT, ANNOUNCE_ROUND_TRIPS);
    while let Some((id, address)) = to_ask.pop() {
        if !asked.insert((id, address.clone())) {
            continue;
        }
        let call = core.network.call(id, &address, PeerRoute::Announce, own.clone(), timeout);
        match call.await {
            Ok(AnnounceResponse::NotLeader { leader: Some(leader) }) => to_ask.push(leader),
            Ok(AnnounceResponse::NotLeader { leader: None }) => {}
            Ok(answer) => return refusal(answer),
            Err(error) => tracing::debug!(%error, node = id, "a member did not answer this node's announcement"),
        }
    }
    None
}

fn refusal(answer: AnnounceResponse) -> Option<String> {
    match answer {
        AnnounceResponse::Refused { reason } => Some(reason),
        AnnounceResponse::Noted | AnnounceResponse::NotLeader { .. } => None,
    }
}

/// Tries another address than the one in the membership, if too few other members answer to commit a change. This
/// must not wait for the membership lock: its holder may be waiting for this member.
pub(crate) async fn try_new_address(core: &Core, node_id: NodeId, peer_address: &str) {
    let is_led = core.staleness().is_some_and(|staleness| staleness < core.quorum_lease());
    let metrics = core.metrics();
    let Some(known) = metrics.membership_config.membership().get_node(&node_id) else { return };
    if is_led || node_id == core.node_id || core.network.address_of(node_id, &known.peer_address) == peer_address {
        return;
    }
    let member = Member { peer_address: peer_address.to_owned(), ..known.clone() };
    match check_address(core, node_id, known, &member).await {
        Ok(()) => {
            tracing::info!(node = node_id, peer_address, "a member has moved; trying its new address");
            core.network.try_address(node_id, member.peer_address, known.peer_address.clone());
        }
        Err(error) => tracing::debug!(%error, node = node_id, "not using a new address for a member"),
    }
}

/// Runs on the leader: commits the values that a member reports.
pub(crate) async fn record(core: &Core, from: NodeId, announcement: &Announcement) -> AnnounceResponse {
    // With more voters, the others can commit the change alone. A copy of the member's directory must not count as a
    // voter before a leader has compared its log with what the member acknowledged.
    if core.metrics().membership_config.membership().voter_ids().count() <= 2 {
        try_new_address(core, from, &announcement.peer_address).await;
    }
    let not_leader = || {
        let leader = core.current_leader().filter(|leader| *leader != core.node_id);
        AnnounceResponse::NotLeader { leader: leader.and_then(|leader| Some((leader, core.peer_address(leader)?))) }
    };
    let Some(_one_at_a_time) = membership_lock::as_leader(core).await else { return not_leader() };
    let metrics = core.metrics();
    // A change in progress comes first.
    if !operate::is_settled(&metrics) {
        return not_leader();
    }
    let membership = metrics.membership_config.membership();
    let refused = |reason| AnnounceResponse::Refused { reason };
    let Some(known) = membership.get_node(&from) else {
        return refused(format!("node {from} is no member of this cluster"));
    };
    let level = cluster_feature_level(core);
    if announcement.feature_level < level {
        return refused(format!(
            "its program has feature level {}, and the cluster is at {level}: run the members' version or a newer \
             one",
            announcement.feature_level
        ));
    }
    let member = Member {
        api_address: announcement.api_address.clone(),
        peer_address: announcement.peer_address.clone(),
        ..known.clone()
    };
    if member == *known {
        return AnnounceResponse::Noted;
    }
    match change_address(core, from, known, member, operate::change_deadline(core)).await {
        Ok(()) => AnnounceResponse::Noted,
        Err(OperateError::Refused { reason, .. }) => refused(reason),
        Err(_) => not_leader(),
    }
}

pub(crate) async fn relocate(
    core: &Core,
    node_id: NodeId,
    peer_address: &str,
    api_address: Option<&str>,
    dry_run: bool,
    deadline: Instant,
) -> Result<(), OperateError> {
    let metrics = core.metrics();
    let membership = metrics.membership_config.membership();
    let known = membership.get_node(&node_id).ok_or(OperateError::NoSuchNode { node_id })?;
    let member = Member {
        peer_address: peer_address.to_owned(),
        api_address: api_address.unwrap_or(&known.api_address).to_owned(),
        ..known.clone()
    };
    match dry_run {
        _ if member == *known => Ok(()),
        true => check_address(core, node_id, known, &member).await,
        false => change_address(core, node_id, known, member, deadline).await,
    }
}

async fn change_address(
    core: &Core,
    node_id: NodeId,
    known: &Member,
    member: Member,
    deadline: Instant,
) -> Result<(), OperateError> {
    check_address(core, node_id, known, &member).await?;
    let set = ChangeMembers::SetNodes(BTreeMap::from([(node_id, member)]));
    operate::commit(core, set, true, deadline).await
}

/// Checks that the member answers at its new address, and that no other process answers at the old one.
async fn check_address(core: &Core, node_id: NodeId, known: &Member, member: &Member) -> Result<(), OperateError> {
    let too_long = [&member.peer_address, &member.api_address].into_iter().any(|a| a.len() > NODE_ADDRESS_BYTES_MAX);
    if too_long {
        let reason = format!("an address has more than {NODE_ADDRESS_BYTES_MAX} bytes");
        return Err(refused(Objection::NodeUnreachable, reason));
    }
    let address = &member.peer_address;
    if node_id == core.node_id || *address == known.peer_address {
        return Ok(());
    }
    let metrics = core.metrics();
    let mut others = metrics.membership_config.membership().nodes().filter(|(id, _)| **id != node_id);
    if let Some((other, _)) = others.find(|(_, other)| other.peer_address == *address) {
        let reason = format!("{address} is the address of node {other}");
        return Err(refused(Objection::AlreadyMember, reason));
    }
    let there = ask_info(core, node_id, member, info_timeout(core)).await.ok_or_else(|| {
        let reason = format!(
            "node {node_id} does not answer at {address}: start it there with this address as its peer_advertise, \
             and check that the leader can connect to it"
        );
        refused(Objection::NodeUnreachable, reason)
    })?;
    let last = there.last_log_id.map_or(0, |last| last.index());
    if let Some(acknowledged) = operate::acknowledged(&metrics, node_id).filter(|acknowledged| last < *acknowledged) {
        let reason = format!(
            "node {node_id} has the log up to entry {last} at {address}, but had acknowledged it up to \
             {acknowledged}: an older copy of its directory runs there; stop that process, and move the copy aside"
        );
        return Err(refused(Objection::ForeignNode, reason));
    }
    // One process may have two names.
    match ask_info(core, node_id, known, info_timeout(core)).await {
        Some(here) if here.process != there.process => {
            let reason = format!(
                "node {node_id} answers at {address} and at {} as well: two processes run on copies of one \
                 directory; stop the copy, and move its directory aside",
                known.peer_address
            );
            Err(refused(Objection::ForeignNode, reason))
        }
        _ => Ok(()),
    }
}

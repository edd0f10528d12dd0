//! Why members do not reach each other, and whether they could connect anew.
//!
//! An open connection outlives the certificates, the host name and the firewall rule that allowed it. So only a new
//! one shows whether two nodes would find each other after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use rollcall_storage::NodeId;
use rollcall_storage::codec::{self, Kind};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::core::Core;
use crate::membership::{self, ClusterStatus, info_timeout};
use crate::peer::message::IdentifyResponse;
use crate::peer::network::{self, CallError, with_sources};
use crate::peer::probe::{LargeLost, PADDING};
use crate::peer::{Cause, Diagnosis, PeerRoute, SentFlag, TransportError};
use crate::replica::Replica;

/// For a connection, its handshake and one request.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1_500);
const ATTEMPT_ROUND_TRIPS: u32 = 8;

/// Before the second attempt. By then the other node has read its changed certificates too.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Why one member got no answer from another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContactError {
    pub from: NodeId,
    pub to: NodeId,
    pub cause: Cause,
    pub detail: String,
}

impl ContactError {
    pub(crate) fn new(from: NodeId, to: NodeId, error: &CallError) -> Self {
        Self { from, to, cause: cause_of_call(error), detail: with_sources(error) }
    }
}

pub(crate) fn cause_of_call(error: &CallError) -> Cause {
    match error {
        CallError::Transport(TransportError::Unreachable { source, .. } | TransportError::Lost { source, .. }) => {
            source.downcast_ref().map_or(Cause::Network, cause_of)
        }
        CallError::Transport(TransportError::Refused { .. }) | CallError::Answer { .. } => Cause::Refused,
    }
}

fn cause_of(error: &io::Error) -> Cause {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Diagnosis>()) {
        Some(diagnosis) => diagnosis.cause,
        None if error.kind() == io::ErrorKind::ConnectionRefused => Cause::Down,
        None => Cause::Network,
    }
}

/// The result of new connections between all members that answer.
#[derive(Clone, Debug, Default)]
pub struct Connections {
    /// The members that tried.
    pub checked: Vec<NodeId>,
    pub failures: Vec<ContactError>,
}

/// The last check of the connections, and when it began. Locked during a check, so that many callers share one (P11).
pub(crate) type LastCheck = tokio::sync::Mutex<Option<(Instant, Connections)>>;

/// The answer is a list of [`ContactError`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ContactsRequest {
    /// Asks the leader for the last error of each member that has not answered since.
    LastErrors,
    ConnectAnew(BTreeSet<NodeId>),
}

pub(crate) async fn answer(core: &Core, request: ContactsRequest) -> Vec<ContactError> {
    let membership = core.metrics().membership_config;
    let others = membership.membership().nodes().map(|(id, _)| *id).filter(|id| *id != core.node_id);
    let others: Vec<NodeId> = others.collect();
    let request = &request;
    let errors = others.into_iter().map(|id| async move {
        let error = match request {
            ContactsRequest::LastErrors => {
                let (at, error) = core.network.last_error(id)?;
                (core.metrics().state.is_leader() && !core.answered_within(id, at.elapsed())).then_some(error)?
            }
            ContactsRequest::ConnectAnew(targets) if targets.contains(&id) => {
                connection_error(core, id).await?;
                tokio::time::sleep(RETRY_PAUSE).await;
                connection_error(core, id).await?
            }
            ContactsRequest::ConnectAnew(_) => return None,
        };
        Some(with_occupant(core, error).await)
    });
    join_all(errors).await.into_iter().flatten().collect()
}

fn attempt_timeout(core: &Core) -> Duration {
    core.patience().wait(ATTEMPT_TIMEOUT, ATTEMPT_ROUND_TRIPS)
}

/// Tries a new connection. It carries a request, because only then the member compares the caller's certificate with
/// the caller's address.
async fn connection_error(core: &Core, to: NodeId) -> Option<ContactError> {
    let (address, timeout) = (core.peer_address(to)?, attempt_timeout(core));
    let call =
        |route, body: Vec<u8>| core.network.transport().call_anew(address.clone(), route, body.into(), timeout);
    let small = codec::encode(Kind::PeerRequest, &core.network.envelope(to, ()));
    let large = codec::encode(Kind::PeerRequest, &core.network.envelope(to, Bytes::from_static(PADDING)));
    match tokio::join!(call(PeerRoute::Info, small), call(PeerRoute::Probe, large)) {
        (Err(error), _) => Some(ContactError::new(core.node_id, to, &error.into())),
        (_, Err(TransportError::Lost { address, .. })) => {
            let detail = LargeLost { address }.to_string();
            Some(ContactError { from: core.node_id, to, cause: Cause::Network, detail })
        }
        _ => None,
    }
}

/// If a node answers at the member's address, finds out whether it is another one.
async fn with_occupant(core: &Core, error: ContactError) -> ContactError {
    let address = core.peer_address(error.to).filter(|_| matches!(error.cause, Cause::Starting | Cause::Refused));
    let Some(address) = address else { return error };
    let (transport, timeout) = (core.network.transport(), info_timeout(core) / 2);
    let asked = network::call(transport, &address, PeerRoute::Identify, &(), timeout, SentFlag::default());
    let Ok(IdentifyResponse { identity, .. }) = asked.await else { return error };
    match identity {
        None => {
            let detail = format!("the node at {address} runs on an empty data directory");
            ContactError { cause: Cause::Empty, detail, ..error }
        }
        Some((cluster, _)) if cluster != core.cluster => ContactError { cause: Cause::OtherCluster, ..error },
        Some((_, node)) if node != error.to => ContactError { cause: Cause::OtherNode, ..error },
        Some(_) => error,
    }
}

/// A member's answer. None if the node is no member.
type Answer = Result<Option<Vec<ContactError>>, CallError>;

/// Asks a member, which may be this one.
async fn ask(core: &Core, node: NodeId, request: ContactsRequest, timeout: Duration) -> Answer {
    if node == core.node_id {
        return Ok(Some(answer(core, request).await));
    }
    let Some(address) = core.peer_address(node) else { return Ok(None) };
    core.network.call_unrecorded(node, &address, PeerRoute::Contacts, request, timeout).await.map(Some)
}

/// Has a member open a new connection to each of `targets`.
pub(crate) async fn connect_anew(core: &Core, node: NodeId, targets: BTreeSet<NodeId>) -> Answer {
    let timeout = 2 * attempt_timeout(core) + RETRY_PAUSE + info_timeout(core);
    ask(core, node, ContactsRequest::ConnectAnew(targets), timeout).await
}

impl Replica {
    /// The status, and why members do not answer the leader. Where the leader reports nothing, why they do not answer
    /// this node.
    pub async fn status_with_errors(&self) -> (ClusterStatus, BTreeMap<NodeId, ContactError>) {
        let core: &Core = &self.core;
        let of_leader =
            async { ask(core, core.current_leader()?, ContactsRequest::LastErrors, info_timeout(core)).await.ok()? };
        let (status, of_leader) = tokio::join!(membership::status(core), of_leader);
        let mut errors: BTreeMap<_, _> = of_leader.into_iter().flatten().map(|error| (error.to, error)).collect();
        let own: Vec<_> = (status.members.iter())
            .filter(|member| !member.reachable && !errors.contains_key(&member.node_id))
            .filter_map(|member| core.network.last_error(member.node_id))
            .map(|(_, error)| with_occupant(core, error))
            .collect();
        errors.extend(join_all(own).await.into_iter().map(|error| (error.to, error)));
        if let Some(hang) = self.hanging_disk() {
            let node = core.node_id;
            errors
                .insert(node, ContactError { from: node, to: node, cause: Cause::Refused, detail: hang.to_string() });
        }
        (status, errors)
    }

    /// Has each member that answers this node open a new connection to each other one.
    pub async fn check_connections(&self) -> Connections {
        let (core, asked_at): (&Core, _) = (&self.core, Instant::now());
        let mut last = core.connection_check.lock().await;
        if let Some((_, found)) = last.as_ref().filter(|(began_at, _)| *began_at > asked_at) {
            return found.clone();
        }
        let began_at = Instant::now();
        let members = membership::status(core).await.members;
        let nodes: BTreeSet<_> =
            members.iter().filter(|member| member.reachable).map(|member| member.node_id).collect();
        let asked: Vec<_> = nodes.iter().map(|node| connect_anew(core, *node, nodes.clone())).collect();
        let mut found = Connections::default();
        for (failures, node) in join_all(asked).await.into_iter().zip(nodes) {
            if let Ok(Some(failures)) = failures {
                found.checked.push(node);
                found.failures.extend(failures);
            }
        }
        *last = Some((began_at, found.clone()));
        found
    }
}

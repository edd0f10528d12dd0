//! Answers peers while this node has no identity.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_storage::codec::{self, Kind};
use rollcall_storage::{ClusterId, NodeId};
use tokio::sync::{mpsc, oneshot};

use crate::membership::founding::Standing;
use crate::observe::other_cluster::OtherCluster;
use crate::peer::handler::envelope_head;
use crate::peer::message::{AssignIdRequest, IdentifyResponse};
use crate::peer::{PeerRefusal, PeerRoute};

/// A node without an identity. An operator may add it, and founders may ask it. Clones share their state.
#[derive(Clone, Debug)]
pub struct PendingNode(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// Set while the node waits.
    responses: Mutex<Option<(IdentifyResponse, Standing)>>,
    waits_for: Mutex<Option<String>>,
    other_cluster: OtherCluster,
    assignments: mpsc::Sender<IdAssignment>,
    receiver: tokio::sync::Mutex<mpsc::Receiver<IdAssignment>>,
}

/// A node's new id, and a channel that confirms that the node has saved it.
#[derive(Debug)]
struct IdAssignment {
    request: AssignIdRequest,
    saved: oneshot::Sender<()>,
}

/// Confirms to the leader that the node has saved its identity.
#[derive(Debug)]
pub(crate) struct IdentitySaved(oneshot::Sender<()>);

impl IdentitySaved {
    pub(crate) fn report(self) {
        // If the leader has given up, the node will learn that it is no member.
        let _ = self.0.send(());
    }
}

impl Default for PendingNode {
    fn default() -> Self {
        let (assignments, receiver) = mpsc::channel(1);
        let (responses, waits_for, other_cluster) = Default::default();
        Self(Arc::new(Inner {
            responses,
            waits_for,
            other_cluster,
            assignments,
            receiver: tokio::sync::Mutex::new(receiver),
        }))
    }
}

impl PendingNode {
    /// Sets what peers learn about this node.
    pub(crate) fn show(&self, description: IdentifyResponse, standing: Standing) {
        *self.0.responses.lock() = Some((description, standing));
    }

    /// The node has got an identity, and answers again once its member runs.
    pub(crate) fn close(&self) {
        *self.0.responses.lock() = None;
        *self.0.waits_for.lock() = None;
    }

    /// What the node needs to become a member, and why it lacks that. For the operator.
    pub fn waits_for(&self) -> Option<String> {
        self.0.waits_for.lock().clone()
    }

    pub(crate) fn note_wait(&self, what: String) {
        *self.0.waits_for.lock() = Some(what);
    }

    pub(crate) fn other_cluster(&self) -> &OtherCluster {
        &self.0.other_cluster
    }

    pub(crate) async fn wait_for_id(&self) -> (ClusterId, NodeId, IdentitySaved) {
        let assignment = self.0.receiver.lock().await.recv().await.expect("a sender is kept in `self`");
        let AssignIdRequest { cluster, node_id } = assignment.request;
        (cluster, node_id, IdentitySaved(assignment.saved))
    }

    /// Answers a peer before the member runs. None if only a member could answer.
    pub async fn answer(&self, route: PeerRoute, body: Bytes) -> Option<Result<Bytes, PeerRefusal>> {
        let (description, standing) = self.0.responses.lock().clone()?;
        match route {
            PeerRoute::Founding => Some(Ok(codec::encode(Kind::PeerResponse, &standing).into())),
            // The node is about to start under the id in its agreement.
            _ if matches!(standing, Standing::Agreed(_)) => None,
            PeerRoute::Identify => Some(Ok(codec::encode(Kind::PeerResponse, &description).into())),
            PeerRoute::AssignId => Some(self.assign_id(&body).await),
            PeerRoute::Append | PeerRoute::Vote | PeerRoute::PreVote => {
                let head = envelope_head(route, &body)?;
                self.0.other_cluster.note_call(head.cluster, head.target);
                None
            }
            PeerRoute::Presence => {
                self.0.other_cluster.note_presence(codec::decode(Kind::PeerRequest, &body).ok()?);
                Some(Ok(codec::encode(Kind::PeerResponse, &()).into()))
            }
            _ => None,
        }
    }

    async fn assign_id(&self, body: &[u8]) -> Result<Bytes, PeerRefusal> {
        let request =
            codec::decode(Kind::PeerRequest, body).map_err(|error| PeerRefusal::Malformed(error.to_string()))?;
        let (saved, is_saved) = oneshot::channel();
        let taken = || PeerRefusal::Unavailable("another leader has already assigned an id".to_owned());
        self.0.assignments.try_send(IdAssignment { request, saved }).map_err(|_| taken())?;
        is_saved.await.map_err(|_| taken())?;
        Ok(codec::encode(Kind::PeerResponse, &()).into())
    }
}

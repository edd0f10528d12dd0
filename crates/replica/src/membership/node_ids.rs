//! Assigns ids to new nodes: the highest id that any node of the cluster has had, plus one.
//!
//! People type these ids. No id may be used twice, because the directory of a removed node may return. So the leader
//! records an id in the log before the node learns it. An id that no node has learnt may be reused.
//!
//! Old data may have no such record. Its ids are the indexes of log entries, so the first recorded id is beyond the end
//! of the log.

use rollcall_registry::{OnceBatch, State};
use rollcall_storage::NodeId;
use tokio::time::Instant;

use crate::core::Core;
use crate::membership::operate::{index, nodes};
use crate::membership::operation::OperateError;
use crate::replica::FOUNDER;
use crate::write::queue::Request;

/// The next id. The caller must hold the membership lock.
pub(crate) fn next(core: &Core) -> NodeId {
    let metrics = core.metrics();
    let last = match core.registry.read(State::last_node_number) {
        Some(last) => last,
        // The membership is still the one with which the cluster was founded.
        None if index(&metrics) == 0 => FOUNDER,
        None => metrics.last_log_index.unwrap_or(FOUNDER),
    };
    // An id that was not recorded in time is taken while its node is a member.
    nodes(&metrics).into_keys().fold(last, NodeId::max) + 1
}

/// Records an id before its node learns it.
pub(crate) async fn record(core: &Core, number: NodeId, deadline: Instant) -> Result<(), OperateError> {
    let request = Request { once: vec![OnceBatch::node_number(number)], local_only: true, ..Request::default() };
    core.queue.submit(request, deadline).await.map(drop).map_err(|error| {
        tracing::warn!(%error, node = number, "cannot record the id of a new node");
        OperateError::NoLeader
    })
}

/// Records the founders' ids before the first change of the membership. Later, nothing shows that there were no others.
pub(crate) async fn record_founders(core: &Core, deadline: Instant) -> Result<(), OperateError> {
    let metrics = core.metrics();
    match nodes(&metrics).into_keys().max() {
        Some(last) if index(&metrics) == 0 => record(core, last, deadline).await,
        _ => Ok(()),
    }
}

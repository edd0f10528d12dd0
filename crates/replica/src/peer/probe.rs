//! A call that is large in both directions. It finds links that carry empty appends but no entries, as with a wrong MTU.
//!
//! A node answers from memory, without openraft, the disk or the queue of writes. So slowness there fails no probe.

use std::time::Duration;

use bytes::Bytes;
use rollcall_storage::{LogId, NodeId, stored};
use serde::{Deserialize, Serialize};

use crate::core::Core;
use crate::peer::network::CallError;
use crate::peer::{PeerRoute, TransportError};

/// More than a jumbo frame.
pub(crate) const PADDING: &[u8] = &[0; 9_216];

/// The order of the fields is fixed.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProbeResponse {
    #[serde(with = "stored")]
    pub last_log_id: Option<LogId>,
    pub has_uncommitted: bool,
    /// It hears no leader or has given that up, and waits for the result of no election.
    pub wants_election: bool,
    /// Its calls to the leader fail.
    pub calls_fail: bool,
    padding: Bytes,
}

#[derive(Debug, thiserror::Error)]
#[error("small messages reach peer {address}, but large ones get lost: check the MTU of the network")]
pub(crate) struct LargeLost {
    pub address: String,
}

pub(crate) fn answer(core: &Core) -> ProbeResponse {
    let last_log_id = core.log_end.last();
    ProbeResponse {
        last_log_id,
        has_uncommitted: last_log_id.is_some_and(|last| last.index() > core.committed_index()),
        wants_election: core.current_leader().is_none_or(|leader| core.link.has_given_up(leader))
            && core.election.check_decided().is_ok(),
        calls_fail: core.link.calls_fail(),
        padding: Bytes::from_static(PADDING),
    }
}

/// None if the probe says nothing about large messages: the peer refuses the call, or takes no new connection.
pub(crate) async fn ask(core: &Core, peer: NodeId, timeout: Duration) -> Result<Option<ProbeResponse>, LargeLost> {
    let Some(address) = core.peer_address(peer) else { return Ok(None) };
    match core.network.call_unrecorded(peer, &address, PeerRoute::Probe, Bytes::from_static(PADDING), timeout).await {
        Err(CallError::Transport(TransportError::Lost { .. })) => Err(LargeLost { address }),
        answer => Ok(answer.ok()),
    }
}

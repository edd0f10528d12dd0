//! Asks peers for their latest changes, so that a query can show their current instances.
//!
//! The answer is stored like every other message of a peer: in this cluster's log, and in the peer's order. So the
//! query then works as usual, with its pages, order and priorities.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_node::{Clusters, PeerTermsId, Refresh, RefreshResult, wall, with_sources};
use rollcall_registry::{ClusterSeed, Peer, Revision, TenantId};
use rollcall_signature::PublicKey;
use tokio::time::Instant;

use super::batch::{Changes, parse_message};
use super::message::{self, ChangesRequest, Closing, ClusterIdentity, SignedMessage, did, nonce};
use super::nodes::{CHANGES, PeerNodes, PeerNodesError};
use super::receive::receive_messages;
use crate::blocking;
use crate::http::{Failure, Faults};
use crate::limits::BATCH_BYTES_MAX;

/// This node's requests to each peer.
#[derive(Default)]
pub(super) struct PeerRefresher(Mutex<BTreeMap<PeerTermsId, Arc<tokio::sync::Mutex<SharedRequest>>>>);

/// A node sends one request at a time to a peer. Queries that arrived before the request share its result, because
/// the answer is recent enough for them.
#[derive(Default)]
struct SharedRequest {
    nodes: Option<PeerNodes>,
    last: Option<(Instant, Result<(), PullError>)>,
}

impl SharedRequest {
    /// Stores the result for other queries, unless the query that caused it ran out of time. The others may have
    /// more.
    fn store(&mut self, asked: Instant, result: &Result<(), PullError>, until: Instant) {
        if result.is_ok() || Instant::now() < until {
            self.last = Some((asked, result.clone()));
        }
    }
}

/// Why a query shows an older state of a peer.
#[derive(Clone, Debug, thiserror::Error)]
enum PullError {
    #[error("the peer did not answer in time")]
    TimedOut,
    #[error("cannot reach the peer: {0}")]
    Unreachable(String),
    #[error("the peer refused: {0}")]
    Refused(String),
    #[error("an operator has paused the peer")]
    Paused,
    #[error("the peer has too little trust")]
    NotTrusted,
    #[error("the peer is sending everything again")]
    Resyncing,
    #[error("the peer's answer is invalid: {0}")]
    Answer(&'static str),
    #[error("cannot store the peer's answer: {0}")]
    NotTaken(String),
    #[error("the peer was removed")]
    Gone,
}

impl PullError {
    /// The reason as clients get it. Details such as addresses are only for operators.
    fn code(&self) -> &'static str {
        match self {
            Self::TimedOut => "timed_out",
            Self::Unreachable(_) => "unreachable",
            Self::Refused(_) => "refused",
            Self::Paused => "paused",
            Self::NotTrusted => "not_trusted",
            Self::Resyncing => "resyncing",
            Self::Answer(_) => "invalid_answer",
            Self::NotTaken(_) => "not_taken",
            Self::Gone => "gone",
        }
    }
}

impl From<PeerNodesError> for PullError {
    fn from(error: PeerNodesError) -> Self {
        match error {
            PeerNodesError::Refused { code, .. } if code == "resync_needed" => Self::Resyncing,
            PeerNodesError::Refused { .. } => Self::Refused(with_sources(&error)),
            _ => Self::Unreachable(with_sources(&error)),
        }
    }
}

impl Refresh for PeerRefresher {
    fn refresh<'a>(
        &'a self,
        clusters: Clusters,
        tenant: &'a TenantId,
        patience: Duration,
    ) -> Pin<Box<dyn Future<Output = Vec<RefreshResult>> + Send + 'a>> {
        Box::pin(async move { self.refresh_all(&clusters, tenant, patience).await })
    }
}

impl PeerRefresher {
    /// Asks all peers that share instances with the tenant, at the same time, and waits for each for at most
    /// `patience`.
    async fn refresh_all(&self, clusters: &Clusters, tenant: &TenantId, patience: Duration) -> Vec<RefreshResult> {
        let begun = Instant::now();
        let Some(seed) = clusters.seed() else { return Vec::new() };
        let (peers, seed) = (self.with_requests(clusters, clusters.senders(tenant)), &seed);
        let asked = peers.into_iter().map(|(peer, request)| async move {
            let name = peer.name().clone();
            let result = match &peer {
                Peer { paused: true, .. } => Err(PullError::Paused),
                Peer { terms, .. } if !terms.is_trusted() => Err(PullError::NotTrusted),
                _ => refresh_peer(clusters, seed, peer, &request, begun, begun + patience).await,
            };
            if let Err(error) = &result {
                tracing::debug!(peer = %name, %error, "a query shows an older state of a peer");
            }
            RefreshResult { peer: name, reason: result.err().map(|error| error.code()) }
        });
        join_all(asked).await
    }

    fn with_requests(
        &self,
        clusters: &Clusters,
        peers: Vec<Peer>,
    ) -> Vec<(Peer, Arc<tokio::sync::Mutex<SharedRequest>>)> {
        let requests = &mut *self.0.lock();
        requests.retain(|(name, since), _| clusters.find_unchanged(name, *since).is_some());
        let with_request = peers.into_iter().map(|peer| {
            let request = requests.entry((peer.name().clone(), peer.since)).or_default().clone();
            (peer, request)
        });
        with_request.collect()
    }
}

/// Makes sure that this node shows everything that the peer's registry had at `begun`.
async fn refresh_peer(
    clusters: &Clusters,
    seed: &ClusterSeed,
    peer: Peer,
    request: &tokio::sync::Mutex<SharedRequest>,
    begun: Instant,
    until: Instant,
) -> Result<(), PullError> {
    let pulled = async {
        let request = &mut *request.lock().await;
        if let Some((asked, result)) = request.last.as_ref().filter(|(asked, _)| *asked >= begun) {
            tracing::trace!(peer = %peer.name(), ago = ?asked.elapsed(), "a query shares an earlier request");
            return result.clone();
        }
        let nodes = match &mut request.nodes {
            Some(nodes) => nodes,
            none => none.insert(PeerNodes::new(&peer.terms)?),
        };
        let asked = Instant::now();
        let result = pull(clusters, &ClusterIdentity::new(seed), &peer, nodes, until).await;
        request.store(asked, &result, until);
        result
    };
    tokio::time::timeout_at(until, pulled).await.unwrap_or(Err(PullError::TimedOut))
}

async fn pull(
    clusters: &Clusters,
    own: &ClusterIdentity,
    peer: &Peer,
    nodes: &mut PeerNodes,
    until: Instant,
) -> Result<(), PullError> {
    let key = PublicKey::from_bytes(peer.terms.key.0).map_err(|_| PullError::Answer("the peer's key is invalid"))?;
    // The revision of the peer's registry when it got the first request.
    let mut goal: Option<Revision> = None;
    let mut applied = clusters.subscribe();
    loop {
        applied.mark_unchanged();
        let peer = current_peer(clusters, peer)?;
        let received = &peer.received;
        let stream = received.stream.filter(|_| received.resync.is_none()).ok_or(PullError::Resyncing)?;
        if received.sweep.is_some() {
            // Some copies are still to be deleted, and a query would show them.
            applied.changed().await.map_err(|_| PullError::Gone)?;
            continue;
        }
        if goal.is_some_and(|goal| received.position >= goal) {
            return Ok(());
        }
        let (request, nonce) = (ChangesRequest { after: received.position, told_at: received.told_at }, nonce());
        let body = message::encode_request(stream, request, own, &did(&key), wall(), &nonce);
        let body = serde_json::to_vec(&body).expect("a JSON value has no failing serializer");
        let answer = nodes.post(CHANGES, body, BATCH_BYTES_MAX, Changes::split).await?;
        let target = own.did.clone();
        let read = move || verify(answer, key, &target, &nonce, request.after);
        let (messages, closing) = blocking::FEDERATION.run(read).await?;
        let goal = *goal.get_or_insert(closing.present);
        let is_complete = closing.at >= goal;
        if messages.is_empty() {
            return if is_complete { Ok(()) } else { Err(PullError::Answer("it has no changes")) };
        }
        let failed = |failure: Failure| PullError::NotTaken(failure.detail().to_owned());
        match receive_messages(clusters, &peer, messages, until).await {
            Ok(_) => wait_until_applied(clusters, &peer, closing.at).await?,
            // A later message of the peer arrived first. The next round continues after it.
            Err(failure) if failure.code() == "message_replayed" => tokio::task::yield_now().await,
            Err(failure) => return Err(failed(failure)),
        }
        if is_complete {
            return Ok(());
        }
    }
}

/// Returns the peer's current state, if its terms are still the same.
fn current_peer(clusters: &Clusters, peer: &Peer) -> Result<Peer, PullError> {
    clusters.find_unchanged(peer.name(), peer.since).ok_or(PullError::Gone)
}

/// Waits until this node has applied the peer's changes up to this position.
async fn wait_until_applied(clusters: &Clusters, peer: &Peer, position: Revision) -> Result<(), PullError> {
    let mut applied = clusters.subscribe();
    loop {
        let now = current_peer(clusters, peer)?.received;
        if now.stream != peer.received.stream || now.resync.is_some() {
            return Err(PullError::Resyncing);
        }
        if now.position >= position {
            return Ok(());
        }
        applied.changed().await.map_err(|_| PullError::Gone)?;
    }
}

/// Checks that an answer is complete and signed, and that the peer gave it to this request.
fn verify(
    answer: Changes,
    key: PublicKey,
    target: &str,
    nonce: &str,
    after: Revision,
) -> Result<(Vec<SignedMessage>, Closing), PullError> {
    let mut faults = Faults::default();
    // Text that breaks a rule of JSON counts as `null`, which is a faulty message.
    let tree = |text: Vec<u8>| parse_message(&text).unwrap_or_default();
    let closing = SignedMessage::parse_closing(tree(answer.closing), &mut faults);
    let count = answer.messages.len() as u64;
    let messages = answer.messages.into_iter().map(tree);
    let messages = messages.filter_map(|message| SignedMessage::parse("messages", message, &mut faults));
    let messages: Vec<SignedMessage> = messages.collect();
    let Some(closing) = closing.filter(|_| faults.is_empty()) else {
        return Err(PullError::Answer("it cannot be parsed"));
    };
    if closing.nonce != nonce || closing.content.after != after || closing.content.count != count {
        return Err(PullError::Answer("it belongs to another request, or is incomplete"));
    }
    let is_between = |source: &PublicKey, to: &str| *source == key && to == target;
    let is_direct =
        messages.iter().all(|message| message.hop_count <= 1 && is_between(&message.source, &message.target));
    if !is_direct || !is_between(&closing.source, &closing.target) {
        return Err(PullError::Answer("it has another source or target"));
    }
    if messages.iter().any(|message| message.stream != closing.stream || message.ttl_ms != closing.ttl_ms) {
        return Err(PullError::Answer("it has messages of several streams"));
    }
    if !closing.is_signed() || !messages.iter().all(SignedMessage::is_signed) {
        return Err(PullError::Answer("it is not signed by the peer's key"));
    }
    Ok((messages, closing.content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_not_shared_with_other_queries() {
        let (mut request, now) = (SharedRequest::default(), Instant::now());
        let late = || Err(PullError::NotTaken("no leader was found in time".to_owned()));
        request.store(now, &late(), now);
        assert!(request.last.is_none(), "other queries have to send their own request");
        request.store(now, &Ok(()), now);
        assert!(matches!(request.last, Some((_, Ok(())))), "all queries share an answer");
        request.store(now, &late(), now + Duration::from_secs(3_600));
        assert!(matches!(request.last, Some((_, Err(_)))), "it failed before its time was over");
    }
}

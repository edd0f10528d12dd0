//! openraft's network over a [`Transport`]. Every request has an envelope that names the cluster, the sender and the
//! target.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use rollcall_registry::ClusterTime;
use rollcall_storage::codec::{self, Kind};
use rollcall_storage::meter::Counter;
use rollcall_storage::stored::Stored;
use rollcall_storage::{ClusterId, LogId, Member, NodeId, Snapshot, SnapshotData, StateHandle, TypeConfig, Vote};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::integrity::known_commit::KnownCommit;
use crate::leader::election::Election;
use crate::observe::contacts::ContactError;
use crate::peer::message::{Acknowledgement, Envelope, LeaderReport, LeaderTerms, Stamp, Stamped};
use crate::peer::raft_message::{
    self, AppendRequest, AppendResponse, SnapshotRequest, TransferRequest, TransferResponse,
};
use crate::peer::{ByteStream, PeerRoute, SentFlag, Transport, TransportError};

/// Large snapshots on slow disks and networks take minutes.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// How long a commit waits for the next entry, which then carries it. A loaded node appends entries at about this
/// interval.
const COMMIT_WAIT: Duration = Duration::from_millis(3);

type Append = AppendEntriesRequest<TypeConfig>;

type CallFuture = Pin<Box<dyn Future<Output = Result<Bytes, TransportError>> + Send>>;

/// A [`Transport`] behind a pointer, so that the rest of the crate is not generic over it.
pub(crate) trait AnyTransport: Send + Sync {
    fn call(&self, address: String, route: PeerRoute, body: Bytes, timeout: Duration, sent: SentFlag) -> CallFuture;
    fn call_anew(&self, address: String, route: PeerRoute, body: Bytes, timeout: Duration) -> CallFuture;
    fn call_streaming(&self, address: String, route: PeerRoute, body: ByteStream, timeout: Duration) -> CallFuture;
    fn is_gone(&self, address: String) -> Pin<Box<dyn Future<Output = bool> + Send>>;
}

impl<T: Transport> AnyTransport for Arc<T> {
    fn call(&self, address: String, route: PeerRoute, body: Bytes, timeout: Duration, sent: SentFlag) -> CallFuture {
        let transport = self.clone();
        Box::pin(async move { T::call(&transport, &address, route, body, timeout, &sent).await })
    }

    fn call_anew(&self, address: String, route: PeerRoute, body: Bytes, timeout: Duration) -> CallFuture {
        let transport = self.clone();
        Box::pin(async move { T::call_anew(&transport, &address, route, body, timeout).await })
    }

    fn call_streaming(&self, address: String, route: PeerRoute, body: ByteStream, timeout: Duration) -> CallFuture {
        let transport = self.clone();
        Box::pin(async move { T::call_streaming(&transport, &address, route, body, timeout).await })
    }

    fn is_gone(&self, address: String) -> Pin<Box<dyn Future<Output = bool> + Send>> {
        let transport = self.clone();
        Box::pin(async move { T::is_gone(&transport, &address).await })
    }
}

/// Why a call to a peer failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error("cannot decode the answer of peer {address}")]
    Answer {
        address: String,
        #[source]
        source: codec::CodecError,
    },
}

impl CallError {
    /// Whether the peer certainly did not act on the request.
    pub(crate) fn was_not_sent(&self) -> bool {
        matches!(self, Self::Transport(TransportError::Unreachable { .. } | TransportError::Refused { .. }))
    }
}

/// Sends requests to the other members.
#[derive(Clone)]
pub(crate) struct Network {
    transport: Arc<dyn AnyTransport>,
    cluster: ClusterId,
    node_id: NodeId,
    /// Goes into every envelope while this node leads.
    leader_state: Arc<Mutex<Option<LeaderState>>>,
    /// The stamp from each peer's last answer.
    stamps: Arc<Mutex<BTreeMap<NodeId, Stamp>>>,
    /// The peers that [`Self::started`] returns next.
    started: Arc<Mutex<BTreeSet<NodeId>>>,
    has_started: Arc<Notify>,
    /// A peer answers after its flush, which may take longer than the heartbeat
    /// interval that openraft allows.
    append_timeout: Duration,
    /// Whether entries follow each other quickly, so that the next one can carry the last commit.
    busy: Arc<AtomicBool>,
    /// Addresses to try for members that have moved, until the membership has their new address.
    tentative: Arc<Mutex<BTreeMap<NodeId, TentativeAddress>>>,
    /// How far each peer has acknowledged the log to this leader.
    acknowledged: Arc<Mutex<BTreeMap<NodeId, Acknowledgement>>>,
    /// The last error of each peer, and its time.
    last_errors: Arc<Mutex<BTreeMap<NodeId, (Instant, ContactError)>>>,
    pub(crate) snapshots_sent: Arc<Counter>,
    pub(crate) known_commit: KnownCommit,
}

/// An address to try instead of the one in the membership.
struct TentativeAddress {
    address: String,
    in_place_of: String,
}

/// What a leader knows about its own leadership.
#[derive(Clone, Copy, Debug)]
pub struct LeaderState {
    pub clock: ClusterTime,
    /// When the leader sent the last request that a quorum has answered.
    pub quorum_acked_at: Instant,
    pub applied_index: u64,
}

impl LeaderState {
    /// The report for one peer. `echo` is the stamp from that peer's last answer.
    pub fn report(&self, at: Instant, echo: Option<Stamp>) -> LeaderReport {
        let quorum_age = at.saturating_duration_since(self.quorum_acked_at);
        LeaderReport {
            clock: self.clock,
            quorum_age_ms: u64::try_from(quorum_age.as_millis()).unwrap_or(u64::MAX),
            applied_index: self.applied_index,
            echo,
        }
    }
}

impl Network {
    pub(crate) fn new(
        transport: Arc<dyn AnyTransport>,
        cluster: ClusterId,
        node_id: NodeId,
        append_timeout: Duration,
    ) -> Self {
        let (leader_state, stamps, started, has_started, busy, tentative, acknowledged, last_errors, snapshots_sent) =
            Default::default();
        Self {
            transport,
            cluster,
            node_id,
            leader_state,
            stamps,
            started,
            has_started,
            append_timeout,
            busy,
            tentative,
            acknowledged,
            last_errors,
            snapshots_sent,
            known_commit: KnownCommit::default(),
        }
    }

    /// For requests to nodes outside the cluster.
    pub(crate) fn transport(&self) -> &dyn AnyTransport {
        &*self.transport
    }

    pub(crate) async fn is_gone(&self, address: &str) -> bool {
        self.transport.is_gone(address.to_owned()).await
    }

    /// Tries another address than the one in the membership, until the member is unreachable there.
    pub(crate) fn try_address(&self, node_id: NodeId, address: String, in_place_of: String) {
        self.tentative.lock().insert(node_id, TentativeAddress { address, in_place_of });
    }

    /// The address for a member that has the address `known` in the membership.
    pub(crate) fn address_of(&self, node_id: NodeId, known: &str) -> String {
        let tentative = self.tentative.lock();
        let tentative = tentative.get(&node_id).filter(|tentative| tentative.in_place_of == known);
        tentative.map_or(known, |tentative| &tentative.address).to_owned()
    }

    pub(crate) fn set_leader_state(&self, state: Option<LeaderState>) {
        *self.leader_state.lock() = state;
    }

    /// Sets whether many requests share the current entry.
    pub(crate) fn set_busy(&self, busy: bool) {
        self.busy.store(busy, Ordering::Relaxed);
    }

    fn note_stamp(&self, peer: NodeId, stamp: Stamp) {
        let before = self.stamps.lock().insert(peer, stamp);
        if before.is_none_or(|before| before.process != stamp.process) {
            self.started.lock().insert(peer);
            self.has_started.notify_one();
        }
    }

    /// Waits for a peer whose process has answered an append of this node for the first time.
    pub(crate) async fn started(&self) -> NodeId {
        loop {
            if let Some(peer) = self.started.lock().pop_first() {
                return peer;
            }
            self.has_started.notified().await;
        }
    }

    fn note_acknowledged(&self, peer: NodeId, vote: Vote, log_id: Option<LogId>) {
        let Some(index) = log_id.map(|log_id| log_id.index()) else { return };
        let mut acknowledged = self.acknowledged.lock();
        let noted = acknowledged.entry(peer).or_insert(Acknowledgement { vote, acknowledged: index });
        if noted.vote != vote {
            *noted = Acknowledgement { vote, acknowledged: index };
        }
        noted.acknowledged = noted.acknowledged.max(index);
    }

    pub(crate) fn acknowledgement(&self, peer: NodeId) -> Option<Acknowledgement> {
        self.acknowledged.lock().get(&peer).copied()
    }

    /// Returns what a peer had acknowledged, if its log no longer contains the entry `missed`, which precedes an
    /// append.
    fn lost_acknowledgement(&self, peer: NodeId, vote: Vote, missed: Option<LogId>) -> Option<Acknowledgement> {
        let missed = missed?.index();
        let noted = self.acknowledgement(peer)?;
        (noted.vote == vote && missed <= noted.acknowledged).then_some(noted)
    }

    pub(crate) fn last_error(&self, peer: NodeId) -> Option<(Instant, ContactError)> {
        self.last_errors.lock().get(&peer).cloned()
    }

    pub(crate) fn envelope<T>(&self, target: NodeId, body: T) -> Envelope<T> {
        let echo = || self.stamps.lock().get(&target).copied();
        let report = self.leader_state.lock().map(|state| state.report(Instant::now(), echo()));
        Envelope { cluster: self.cluster, from: self.node_id, target, report, body }
    }

    pub(crate) async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        target: NodeId,
        address: &str,
        route: PeerRoute,
        body: Q,
        timeout: Duration,
    ) -> Result<A, CallError> {
        self.call_tracked(target, address, route, body, timeout, SentFlag::default()).await
    }

    /// Like `call`, for callers that may drop it and then need to know whether the peer can have seen the request.
    pub(crate) async fn call_tracked<Q: Serialize, A: DeserializeOwned>(
        &self,
        target: NodeId,
        address: &str,
        route: PeerRoute,
        body: Q,
        timeout: Duration,
        sent: SentFlag,
    ) -> Result<A, CallError> {
        let answer = call(&*self.transport, address, route, &self.envelope(target, body), timeout, sent).await;
        if let Err(error) = &answer {
            self.note_failure(target, address, error);
        }
        answer
    }

    /// Like `call`, for a side question. Its failure does not replace the peer's last error, which operators see.
    pub(crate) async fn call_unrecorded<Q: Serialize, A: DeserializeOwned>(
        &self,
        target: NodeId,
        address: &str,
        route: PeerRoute,
        body: Q,
        timeout: Duration,
    ) -> Result<A, CallError> {
        call(&*self.transport, address, route, &self.envelope(target, body), timeout, SentFlag::default()).await
    }

    fn note_failure(&self, target: NodeId, address: &str, error: &CallError) {
        self.last_errors.lock().insert(target, (Instant::now(), ContactError::new(self.node_id, target, error)));
        if error.was_not_sent() {
            let mut tentative = self.tentative.lock();
            if tentative.get(&target).is_some_and(|tentative| tentative.address == address) {
                tentative.remove(&target);
            }
        }
    }
}

/// The error with its sources. For a bad certificate, only the last source names the problem.
pub fn with_sources(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        text = format!("{text}: {error}");
        source = error.source();
    }
    text
}

/// A request outside of any cluster: join, identify, assign an id.
pub(crate) async fn call<Q: Serialize, A: DeserializeOwned>(
    transport: &dyn AnyTransport,
    address: &str,
    route: PeerRoute,
    request: &Q,
    timeout: Duration,
    sent: SentFlag,
) -> Result<A, CallError> {
    let owned = || address.to_owned();
    let body = codec::encode(Kind::PeerRequest, request);
    let answer = transport.call(owned(), route, Bytes::from(body), timeout, sent).await?;
    codec::decode(Kind::PeerResponse, &answer).map_err(|source| CallError::Answer { address: owned(), source })
}

/// Makes openraft's connections.
pub(crate) struct Connector {
    pub network: Network,
    pub state: StateHandle,
    pub election: Election,
}

impl RaftNetworkFactory<TypeConfig> for Connector {
    type Network = Connection;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> Connection {
        Connection {
            network: self.network.clone(),
            state: self.state.clone(),
            election: self.election.clone(),
            target,
            known_address: member.peer_address.clone(),
        }
    }
}

/// Sends openraft's requests to one peer.
pub(crate) struct Connection {
    network: Network,
    state: StateHandle,
    election: Election,
    target: NodeId,
    /// In the membership. When that changes, openraft makes another connection.
    known_address: String,
}

impl Connection {
    fn address(&self) -> String {
        self.network.address_of(self.target, &self.known_address)
    }

    async fn raft_call<Q: Serialize, A: DeserializeOwned>(
        &self,
        route: PeerRoute,
        body: Q,
        timeout: Duration,
    ) -> Result<A, RPCError<TypeConfig>> {
        let answer = self.network.call(self.target, &self.address(), route, body, timeout).await;
        // `Unreachable` makes openraft back off. It retries other errors at once, which would fill the log while a
        // peer is down.
        answer.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))
    }

    async fn ask_for_vote(
        &self,
        route: PeerRoute,
        request: raft_message::VoteRequest,
        timeout: Duration,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.network.known_commit.check_candidate(request.last_log_id).map_err(|lacks| Unreachable::new(&lacks))?;
        self.raft_call(route, request, timeout).await.map(raft_message::VoteResponse::into)
    }

    /// Stops a peer that has lost acknowledged entries. openraft assumes that this never happens. It would go on to
    /// send later entries, which the peer cannot append.
    async fn report_log_lost(&self, lost: Acknowledgement, timeout: Duration) {
        let Acknowledgement { acknowledged, .. } = lost;
        tracing::error!(node = self.target, acknowledged, "a node's log has lost entries that it had acknowledged");
        let address = self.address();
        let reported: Result<(), _> =
            self.network.call(self.target, &address, PeerRoute::LogLost, lost, timeout).await;
        if let Err(error) = reported {
            tracing::info!(%error, node = self.target, "cannot tell the node; the next append tries again");
        }
    }
}

/// Leaves out appends that only report a commit if another append follows soon.
///
/// No client waits for them: a follower learns from the leader's answer that its own batch is committed. After
/// [`COMMIT_WAIT`] they are sent. The answer to the later append also counts for those left out.
fn skip_commit_only_appends<S>(
    appends: S,
    busy: Arc<AtomicBool>,
) -> impl Stream<Item = Append> + Send + Unpin + 'static
where
    S: Stream<Item = Append> + Send + Unpin + 'static,
{
    // `fuse`, because the end of the stream is read again after a commit was held back.
    Box::pin(stream::unfold((appends.fuse(), busy), async |(mut appends, busy)| {
        let mut append = appends.next().await?;
        let until = Instant::now() + COMMIT_WAIT;
        while append.entries.is_empty() && busy.load(Ordering::Relaxed) {
            match tokio::time::timeout_at(until, appends.next()).await {
                Ok(Some(next)) => append = next,
                Ok(None) | Err(_) => break,
            }
        }
        if append.entries.is_empty() {
            // Clients that wait for this commit are answered first.
            tokio::task::yield_now().await;
        }
        Some((append, (appends, busy)))
    }))
}

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = SnapshotData;

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>, RPCError<TypeConfig>>,
    >
    where
        S: Stream<Item = Append> + Send + Unpin + 'static,
    {
        let appends = skip_commit_only_appends(input, self.network.busy.clone());
        stream_append_sequential(self, appends, option)
    }

    async fn append_entries(
        &mut self,
        request: Append,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let (vote, before, last, timeout) =
            (request.vote, request.prev_log_id, request.last_log_id(), self.network.append_timeout);
        let stamped: Stamped<AppendResponse> =
            self.raft_call(PeerRoute::Append, AppendRequest::from(request), timeout).await?;
        self.network.note_stamp(self.target, stamped.stamp);
        let unfit = || Unreachable::new(&std::io::Error::other("the answer does not fit the append"));
        let result = stamped.answer.into_result(before, last).ok_or_else(unfit)?;
        match result {
            Ok(acknowledged) => self.network.note_acknowledged(self.target, vote, acknowledged),
            Err(AppendError::Conflict { .. }) => {
                if let Some(lost) = self.network.lost_acknowledgement(self.target, vote, before) {
                    self.report_log_lost(lost, timeout).await;
                }
            }
            Err(AppendError::HigherVote(_)) => {}
        }
        Ok(result)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        // A voter answers after its flush. openraft counts the vote also after the time that it allows.
        let _asking = self.election.vote_requests.begin();
        self.ask_for_vote(PeerRoute::Vote, request.into(), self.election.wait_max).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.election.check_decided().map_err(|undecided| Unreachable::new(&undecided))?;
        self.ask_for_vote(PeerRoute::PreVote, request.into(), option.hard_ttl()).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let response: TransferResponse =
            self.raft_call(PeerRoute::TransferLeader, TransferRequest::from(request), option.hard_ttl()).await?;
        Ok(response.map_err(Into::into))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let unreachable = |error: &CallError| StreamingError::Unreachable(Unreachable::new(error));
        let network = &self.network;
        let address = self.address();
        let terms = LeaderTerms { vote, terms: self.state.term_bounds() };
        let shown = network.call_unrecorded(self.target, &address, PeerRoute::Terms, terms, network.append_timeout);
        let () = shown.await.map_err(|error| unreachable(&error))?;
        let envelope = network.envelope(self.target, SnapshotRequest { vote, meta: snapshot.meta });
        let head = codec::encode(Kind::PeerRequest, &envelope);
        // The stream has no other boundary, so the length of the envelope comes first.
        let length = u32::try_from(head.len()).expect("an envelope is small").to_le_bytes();
        let head = Bytes::from([&length[..], &head].concat());
        let body: ByteStream = Box::pin(stream::once(async { Ok(head) }).chain(snapshot.snapshot.into_stream()));
        let sending = network.transport.call_streaming(address.clone(), PeerRoute::Snapshot, body, SNAPSHOT_TIMEOUT);
        let answer = tokio::select! {
            answer = sending => answer.map_err(|error| unreachable(&error.into()))?,
            closed = cancel => return Err(StreamingError::Closed(closed)),
        };
        network.snapshots_sent.add(1);
        codec::decode(Kind::PeerResponse, &answer)
            .map(|Stored(vote)| SnapshotResponse::new(vote))
            .map_err(|source| unreachable(&CallError::Answer { address, source }))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use openraft::entry::RaftEntry;
    use rollcall_storage::LogEntry;

    use super::*;

    fn log_id(index: u64) -> LogId {
        openraft::testing::log_id::<TypeConfig>(1, 1, index)
    }

    fn append(entry: Option<u64>, commit: u64) -> Append {
        Append {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(entry.map_or(commit, |index| index - 1))),
            entries: entry.map(|index| LogEntry::new_blank(log_id(index))).into_iter().collect(),
            leader_commit: Some(log_id(commit)),
        }
    }

    /// Whether the append has entries, and its commit index.
    fn seen(append: Option<Append>) -> Option<(bool, Option<u64>)> {
        append.map(|append| (!append.entries.is_empty(), append.leader_commit.map(|commit| commit.index())))
    }

    struct NoTransport;

    impl AnyTransport for NoTransport {
        fn call(&self, _: String, _: PeerRoute, _: Bytes, _: Duration, _: SentFlag) -> CallFuture {
            unreachable!("nothing is sent")
        }

        fn call_anew(&self, _: String, _: PeerRoute, _: Bytes, _: Duration) -> CallFuture {
            unreachable!("nothing is sent")
        }

        fn call_streaming(&self, _: String, _: PeerRoute, _: ByteStream, _: Duration) -> CallFuture {
            unreachable!("nothing is sent")
        }

        fn is_gone(&self, _: String) -> Pin<Box<dyn Future<Output = bool> + Send>> {
            unreachable!("nothing is sent")
        }
    }

    #[test]
    fn each_process_of_a_peer_starts_once() {
        let network = Network::new(Arc::new(NoTransport), ClusterId(1), 1, Duration::ZERO);
        for (process, started) in [(7, Some(2)), (7, None), (8, Some(2)), (8, None)] {
            network.note_stamp(2, Stamp { process, ms: 5 });
            assert_eq!(network.started().now_or_never(), started, "process {process}");
        }
    }

    #[tokio::test]
    async fn commit_only_append_waits_for_an_entry_when_busy() {
        let busy = Arc::new(AtomicBool::new(true));
        let (sender, receiver) = tokio::sync::mpsc::channel(3);
        // Like openraft's stream, this one must not be polled after its end.
        let input = stream::unfold(receiver, async |mut receiver| Some((receiver.recv().await?, receiver)));
        let mut sent = skip_commit_only_appends(Box::pin(input), busy.clone());
        let send = |append| sender.try_send(append).expect("there is room");

        send(append(None, 4));
        send(append(None, 5));
        send(append(Some(6), 5));
        assert_eq!(seen(sent.next().await), Some((true, Some(5))));

        // No entry follows.
        send(append(None, 6));
        let sent_at = Instant::now();
        assert_eq!(seen(sent.next().await), Some((false, Some(6))));
        assert!(sent_at.elapsed() >= COMMIT_WAIT);

        // While few clients write, each commit is sent at once.
        busy.store(false, Ordering::Relaxed);
        send(append(None, 7));
        send(append(Some(8), 7));
        assert_eq!(seen(sent.next().await), Some((false, Some(7))));
        assert_eq!(seen(sent.next().await), Some((true, Some(7))));

        // The last append is sent too.
        busy.store(true, Ordering::Relaxed);
        send(append(None, 8));
        drop(sender);
        assert_eq!(seen(sent.next().await), Some((false, Some(8))));
        assert_eq!(seen(sent.next().await), None);
    }
}

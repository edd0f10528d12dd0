//! Handles the requests of peers. Each request names a cluster and a target node. A node refuses requests for others.

#[cfg(any(test, fuzzing))]
pub mod fuzz;

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use openraft::raft::{AppendEntriesRequest, AppendError};
use rollcall_storage::codec::{self, Kind};
use rollcall_storage::stored::Stored;
use rollcall_storage::{ClusterId, LogId, NodeId, TypeConfig};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use tracing::Instrument;

use crate::core::Core;
use crate::integrity::{comparison, quarantine};
use crate::leader::{callers, hanging_disk};
use crate::membership;
use crate::membership::founding::Standing;
use crate::membership::{admission, announce, migration, operate};
use crate::observe::contacts::{self, ContactsRequest};
use crate::observe::trace;
use crate::peer::message::{
    Acknowledgement, Announcement, AssignIdRequest, Envelope, EnvelopeHead, JoinRequest, LeaderTerms, OperateRequest,
    ProposeRequest, ProposeResponse, ReadIndexResponse, Stamped,
};
use crate::peer::raft_message::{
    AppendRequest, AppendResponse, SnapshotRequest, TransferRequest, TransferResponse, VoteRequest, VoteResponse,
};
use crate::peer::{ByteStream, PeerRefusal, PeerRoute, probe};
use crate::read::read_index;
use crate::write::queue::Request;

/// How long the leader keeps a forwarded batch: the longest deadline that a client may set.
const FORWARDED_TIMEOUT: Duration = Duration::from_secs(60);

/// A snapshot starts with the length of its envelope.
const SNAPSHOT_LENGTH_BYTES: usize = 4;

/// The envelope of a snapshot contains a vote and a membership.
const SNAPSHOT_HEAD_BYTES_MAX: usize = 1 << 20;

pub(crate) async fn handle(core: &Core, route: PeerRoute, body: Bytes) -> Result<Bytes, PeerRefusal> {
    if matches!(route, PeerRoute::Vote | PeerRoute::PreVote) {
        core.stop.run_until_cancelled(core.comparisons.first_round.cancelled()).await;
    }
    refuse_in_quarantine(core)?;
    match route {
        // Once openraft has stopped, it logs each of these as an error.
        PeerRoute::Append | PeerRoute::Vote | PeerRoute::PreVote | PeerRoute::TransferLeader
            if core.stop.is_cancelled() =>
        {
            Err(stopping())
        }
        PeerRoute::Append => append(core, &body).await,
        PeerRoute::Vote | PeerRoute::PreVote => answer(&vote(core, route, &body).await?),
        PeerRoute::TransferLeader => {
            let request: TransferRequest = open(core, &body)?.body;
            let stands = core.raft.handle_transfer_leader(request.into()).await.map_err(unavailable)?;
            answer::<TransferResponse>(&stands.map_err(Into::into))
        }
        PeerRoute::Propose => {
            let Envelope { from, body: ProposeRequest { commands, once, batch, trace }, .. } = open(core, &body)?;
            let request = Request { commands, once, local_only: true };
            if !request.fits_entry() {
                return Err(PeerRefusal::Malformed("the batch is too large for one log entry".to_owned()));
            }
            tracing::debug!(from, batch, "a follower's batch");
            let span = trace::forwarded_span(core.options.trace, trace, from);
            answer(&propose(core, request).instrument(span).await)
        }
        PeerRoute::ReadIndex => {
            let () = open(core, &body)?.body;
            let index = if core.leader_time().is_some() { read_index::local_index(core).await } else { None };
            let not_leader = || ReadIndexResponse::NotLeader { leader: core.current_leader() };
            answer(&index.map_or_else(not_leader, ReadIndexResponse::Index))
        }
        PeerRoute::Info => {
            callers::note_call(core, open::<()>(core, &body)?.from);
            hanging_disk::find(core).map_or_else(|| answer(&membership::info(core)), |hang| Err(hang.into()))
        }
        PeerRoute::Founding => {
            let () = decode(&body)?;
            answer(&Standing::Member(core.cluster))
        }
        PeerRoute::Presence => {
            membership::presence::note(core, decode(&body)?);
            answer(&())
        }
        PeerRoute::Join | PeerRoute::JoinInstead => {
            let request: JoinRequest = decode(&body)?;
            answer(&admission::handle_join(core, request, route == PeerRoute::JoinInstead).await)
        }
        PeerRoute::Operate => {
            let OperateRequest { operation, options, timeout_ms } = open(core, &body)?.body;
            let timeout = Duration::from_millis(timeout_ms).min(FORWARDED_TIMEOUT);
            answer(&operate::run(core, &operation, options, Instant::now() + timeout).await)
        }
        PeerRoute::Identify => {
            let () = decode(&body)?;
            answer(&membership::identify(core))
        }
        PeerRoute::AssignId => {
            let _: AssignIdRequest = decode(&body)?;
            Err(PeerRefusal::Misdirected(format!(
                "this is already node {} of cluster {}",
                core.node_id, core.cluster
            )))
        }
        PeerRoute::Leaving => {
            let () = open(core, &body)?.body;
            answer(&membership::leaving::take_notice(core))
        }
        PeerRoute::Removed => {
            let () = open(core, &body)?.body;
            core.removed.cancel();
            answer(&())
        }
        PeerRoute::MembershipQuery => {
            let envelope: Envelope<()> = open(core, &body)?;
            answer(&membership::answer_membership_query(core, envelope.from).await)
        }
        PeerRoute::Announce => {
            let Envelope { from, body, .. } = open::<Announcement>(core, &body)?;
            answer(&announce::record(core, from, &body).await)
        }
        PeerRoute::LogLost => {
            let acknowledgement: Acknowledgement = open(core, &body)?.body;
            quarantine::check_acknowledged(core, acknowledgement).await;
            answer(&())
        }
        PeerRoute::Terms => {
            let LeaderTerms { vote, terms } = open(core, &body)?.body;
            quarantine::check_entries(core, vote, terms.entries()).await;
            answer(&())
        }
        PeerRoute::Compare => {
            let Envelope { from, body: applied, .. } = open(core, &body)?;
            answer(&comparison::answer(core, from, applied).await.ok_or_else(stopping)?)
        }
        PeerRoute::Backups => {
            let () = open(core, &body)?.body;
            answer(&core.backup_report.read())
        }
        PeerRoute::Contacts => {
            let request: ContactsRequest = open(core, &body)?.body;
            answer(&contacts::answer(core, request).await)
        }
        PeerRoute::Probe => {
            callers::note_probe(core, open::<Bytes>(core, &body)?.from);
            answer(&probe::answer(core))
        }
        PeerRoute::Question => {
            let question: Vec<u8> = open(core, &body)?.body;
            answer(&core.questions.answer(question).await)
        }
        PeerRoute::Snapshot => Err(PeerRefusal::Malformed("a snapshot must be sent as a stream".to_owned())),
    }
}

async fn vote(core: &Core, route: PeerRoute, body: &Bytes) -> Result<VoteResponse, PeerRefusal> {
    let Envelope { from, body: request, .. } = open::<VoteRequest>(core, body)?;
    // openraft itself refuses a log that is shorter than this node's, and tells the candidate more.
    if request.last_log_id >= core.log_end.last() {
        core.network.known_commit.check_candidate(request.last_log_id).map_err(unavailable)?;
    }
    let own = quarantine::Position::read(core).await.ok_or_else(stopping)?.vote;
    // The lease of a leader that was given up must not stop a candidate whom this node could not beat itself.
    let is_welcome = core.link.has_given_up(own.leader_id.node_id)
        && request.vote > own
        && request.last_log_id > core.log_end.last();
    let request = VoteRequest { ignores_lease: request.ignores_lease || is_welcome, ..request }.for_voter(own);
    if route == PeerRoute::Vote {
        return Ok(core.raft.vote(request).await.map_err(unavailable)?.into());
    }
    let mut voted = core.raft.pre_vote(request).await.map_err(unavailable)?;
    // That leader itself often has the longest log, and would win again.
    let is_barred = core.link.has_given_up(from) || core.election.check_decided().is_err();
    voted.vote_granted = (voted.vote_granted || is_welcome) && !is_barred;
    Ok(voted.into())
}

async fn append(core: &Core, body: &Bytes) -> Result<Bytes, PeerRefusal> {
    let envelope: Envelope<AppendRequest> = open(core, body)?;
    let request = AppendEntriesRequest::from(envelope.body);
    let (leader, last) = (request.vote.leader_id, request.last_log_id());
    let _arriving = (!request.entries.is_empty()).then(|| core.link.arrivals.begin());
    quarantine::check_entries(core, request.vote, named_entries(&request)).await;
    refuse_in_quarantine(core)?;
    core.network.known_commit.note(request.leader_commit);
    let answered = core.raft.append_entries(request).await.map_err(unavailable)?;
    if !matches!(answered, Err(AppendError::HigherVote(_))) {
        core.note_leader_contact(leader);
    }
    if answered.is_ok() {
        core.note_leader_report(leader, envelope.report);
    }
    answer(&Stamped { stamp: core.stamps.at(Instant::now()), answer: AppendResponse::new(&answered, last) })
}

/// The entries of the leader's log that an append shows.
fn named_entries(request: &AppendEntriesRequest<TypeConfig>) -> impl Iterator<Item = LogId> + Send {
    request.entries.iter().map(|entry| entry.log_id).chain(request.prev_log_id).chain(request.leader_commit)
}

async fn propose(core: &Core, request: Request) -> ProposeResponse {
    if core.leader_time().is_none() || migration::is_pending(core) {
        return ProposeResponse::NotLeader { leader: core.current_leader() };
    }
    let answer = core.queue.submit(request, Instant::now() + FORWARDED_TIMEOUT).await;
    ProposeResponse::from_answer(answer, core.current_leader())
}

/// Receives a snapshot: the length of its envelope, the envelope, and the stream.
pub(crate) async fn receive_snapshot(core: &Core, mut body: ByteStream) -> Result<Bytes, PeerRefusal> {
    let cut = || PeerRefusal::Malformed("the snapshot is incomplete".to_owned());
    let mut head = BytesMut::new();
    let length = loop {
        if let Some((length, _)) = head.split_first_chunk::<SNAPSHOT_LENGTH_BYTES>() {
            let length = u32::from_le_bytes(*length) as usize;
            if length > SNAPSHOT_HEAD_BYTES_MAX {
                return Err(PeerRefusal::Malformed(format!(
                    "the snapshot's envelope has {length} bytes, which is too large"
                )));
            }
            if head.len() >= SNAPSHOT_LENGTH_BYTES + length {
                break length;
            }
        }
        let chunk = body.next().await.ok_or_else(cut)?.map_err(|_| cut())?;
        head.extend_from_slice(&chunk);
    };
    let rest = head.split_off(SNAPSHOT_LENGTH_BYTES + length).freeze();
    let envelope: Envelope<SnapshotRequest> = open(core, &head.freeze().slice(SNAPSHOT_LENGTH_BYTES..))?;
    let SnapshotRequest { vote, meta } = envelope.body;
    let _arriving = core.link.arrivals.begin();
    quarantine::check_entries(core, vote, meta.last_log_id).await;
    refuse_in_quarantine(core)?;
    let body = futures_util::stream::once(async { Ok(rest) }).chain(body);
    let refused = |error| PeerRefusal::Malformed(format!("cannot receive the snapshot: {error}"));
    let snapshot = core.snapshots.receive(body).await.map_err(refused)?;
    core.meters.snapshots_received.add(1);
    if snapshot.meta != meta {
        return Err(PeerRefusal::Malformed("the snapshot does not match its envelope".to_owned()));
    }
    if snapshot.snapshot.contradicts(&core.registry) {
        quarantine::leader_lacks(core, vote, core.registry.applied_index()).await;
    }
    refuse_in_quarantine(core)?;
    let installed = core.raft.install_full_snapshot(vote, snapshot).await.map_err(unavailable)?;
    if installed.vote == vote {
        core.note_leader_contact(vote.leader_id);
        core.note_leader_report(vote.leader_id, envelope.report);
    }
    answer(&Stored(installed.vote))
}

fn refuse_in_quarantine(core: &Core) -> Result<(), PeerRefusal> {
    core.quarantine.get().map_or(Ok(()), |failure| Err(unavailable(failure)))
}

/// Whether a request starts with an envelope for this node. The rest is not checked.
pub(crate) fn is_addressed(core: &Core, route: PeerRoute, head: &[u8]) -> bool {
    envelope_head(route, head)
        .is_some_and(|EnvelopeHead { cluster, target, .. }| check_target(core, cluster, target).is_ok())
}

/// The peer address of a request's sender. The membership has the address of a member. A node that joins or has moved
/// names its own. None for anonymous requests and unknown nodes.
pub(crate) fn sender_address(core: &Core, route: PeerRoute, body: &[u8]) -> Option<String> {
    match route {
        PeerRoute::Join | PeerRoute::JoinInstead => {
            decode::<JoinRequest>(body).ok().map(|request| request.peer_address)
        }
        // The certificate of a member that has moved is for its new address.
        PeerRoute::Announce => {
            decode::<Envelope<Announcement>>(body).ok().map(|announced| announced.body.peer_address)
        }
        PeerRoute::Identify | PeerRoute::AssignId | PeerRoute::Founding | PeerRoute::Presence => None,
        PeerRoute::Append
        | PeerRoute::Vote
        | PeerRoute::PreVote
        | PeerRoute::TransferLeader
        | PeerRoute::Snapshot
        | PeerRoute::Propose
        | PeerRoute::ReadIndex
        | PeerRoute::Info
        | PeerRoute::Operate
        | PeerRoute::Leaving
        | PeerRoute::Removed
        | PeerRoute::MembershipQuery
        | PeerRoute::LogLost
        | PeerRoute::Backups
        | PeerRoute::Contacts
        | PeerRoute::Compare
        | PeerRoute::Terms
        | PeerRoute::Probe
        | PeerRoute::Question => {
            let EnvelopeHead { cluster, from, .. } = envelope_head(route, body)?;
            // Another cluster uses the same ids for other nodes.
            (cluster == core.cluster).then(|| core.peer_address(from)).flatten()
        }
    }
}

pub(crate) fn envelope_head(route: PeerRoute, head: &[u8]) -> Option<EnvelopeHead> {
    let envelope = if route == PeerRoute::Snapshot { head.get(SNAPSHOT_LENGTH_BYTES..)? } else { head };
    codec::decode_head(Kind::PeerRequest, envelope).ok().map(|(head, _)| head)
}

/// Decodes a request and checks its target.
fn open<T: DeserializeOwned>(core: &Core, body: &[u8]) -> Result<Envelope<T>, PeerRefusal> {
    let envelope: Envelope<T> = decode(body)?;
    if envelope.cluster != core.cluster
        && core.other_cluster.note_call(envelope.cluster, envelope.target)
        && let Some(warning) = core.other_cluster.warning(core.cluster)
    {
        tracing::warn!("{warning}");
    }
    check_target(core, envelope.cluster, envelope.target)?;
    Ok(envelope)
}

fn check_target(core: &Core, cluster: ClusterId, target: NodeId) -> Result<(), PeerRefusal> {
    if cluster != core.cluster {
        return Err(PeerRefusal::Misdirected(format!(
            "this is a node of cluster {}, the request is meant for cluster {cluster}",
            core.cluster
        )));
    }
    if target != core.node_id {
        return Err(PeerRefusal::Misdirected(format!(
            "this is node {}, the request is meant for node {target}",
            core.node_id
        )));
    }
    Ok(())
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, PeerRefusal> {
    codec::decode(Kind::PeerRequest, body).map_err(|error| PeerRefusal::Malformed(error.to_string()))
}

fn answer<T: Serialize>(answer: &T) -> Result<Bytes, PeerRefusal> {
    Ok(Bytes::from(codec::encode(Kind::PeerResponse, answer)))
}

fn stopping() -> PeerRefusal {
    PeerRefusal::Unavailable("this node is stopping".to_owned())
}

fn unavailable(error: impl std::error::Error) -> PeerRefusal {
    PeerRefusal::Unavailable(error.to_string())
}

#[cfg(test)]
pub(crate) mod tests {
    use futures_util::FutureExt;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::TestRunner;

    use rollcall_registry::{
        BatchId, Command, Condition, InstanceId, LeaseId, LeaseSet, OnceBatch, Registration, ServiceName, TenantId,
    };
    use rollcall_storage::{Quarantine, Quarantined, Vote};
    use tempfile::TempDir;

    use super::fuzz::{propose, request, requests};
    use super::*;
    use crate::peer::message::InfoResponse;
    use crate::peer::{SentFlag, Transport, TransportError};
    use crate::{Failure, Options, Replica, StartMode};

    struct Nowhere;

    impl Transport for Nowhere {
        async fn call(
            &self,
            address: &str,
            _: PeerRoute,
            _: Bytes,
            _: Duration,
            _: &SentFlag,
        ) -> Result<Bytes, TransportError> {
            Err(TransportError::Unreachable { address: address.to_owned(), source: "nothing listens there".into() })
        }

        async fn is_gone(&self, _: &str) -> bool {
            false
        }

        async fn call_streaming(
            &self,
            address: &str,
            route: PeerRoute,
            _: ByteStream,
            timeout: Duration,
        ) -> Result<Bytes, TransportError> {
            self.call(address, route, Bytes::new(), timeout, &SentFlag::default()).await
        }
    }

    pub(crate) async fn member(dir: &TempDir) -> Replica {
        let options = Options {
            data_dir: dir.path().join("node"),
            api_address: "a:1".to_owned(),
            peer_address: "a:2".to_owned(),
            start: StartMode::Bootstrap,
            learner: false,
            feature_level: rollcall_registry::FEATURE_LEVEL,
            name: None,
            join_token_required: false,
            autopilot: crate::Autopilot::default(),
            heartbeat_interval_ms: 100,
            election_timeout_ms_min: 400,
            election_timeout_ms_max: 800,
            drain_ms: 0,
            snapshot_entries: 100,
            log_entries_kept: 100,
            history: rollcall_registry::HistoryLimits::default(),
            keys: &[],
            version: "test",
            trace: None,
        };
        Replica::start(options, Nowhere).await.expect("a member starts")
    }

    async fn ask(member: &Replica, route: PeerRoute, body: Bytes) -> Result<Bytes, PeerRefusal> {
        match route {
            PeerRoute::Snapshot => {
                member.handle_snapshot(Box::pin(futures_util::stream::once(async { Ok(body) }))).await
            }
            _ => member.handle_peer(route, body).await,
        }
    }

    #[tokio::test]
    async fn p13_request_for_another_cluster_or_node_is_refused_on_every_route() {
        let dir = TempDir::new().unwrap();
        let member = member(&dir).await;
        let (cluster, node) = (member.cluster_id(), member.node_id());
        for (route, body) in requests((cluster, node)) {
            assert!(member.is_addressed(route, &body), "{route:?}");
            let answer = ask(&member, route, body).await;
            assert!(!matches!(answer, Err(PeerRefusal::Misdirected(_))), "{route:?}: {answer:?}");
        }
        let (stranger, other) = (ClusterId(cluster.0 ^ 1), node + 1);
        for (target, named) in [((stranger, node), "of cluster"), ((cluster, other), "is node")] {
            for (route, body) in requests(target) {
                assert!(!member.is_addressed(route, &body), "{route:?}");
                match ask(&member, route, body).await {
                    Err(PeerRefusal::Misdirected(reason)) => assert!(reason.contains(named), "{route:?}: {reason}"),
                    answer => panic!("{route:?} for {target:?}: {answer:?}"),
                }
            }
        }
        assert!(!member.is_addressed(PeerRoute::Info, b"to you"));
        assert!(!member.is_addressed(PeerRoute::Snapshot, b"abc"));
        member.shutdown().await;
    }

    #[tokio::test]
    async fn p11_a_batch_that_makes_too_large_an_entry_is_refused() {
        let dir = TempDir::new().unwrap();
        let member = member(&dir).await;
        let target = (member.cluster_id(), member.node_id());
        let tenant = TenantId::parse("t").unwrap();
        let renew = |leases: std::ops::Range<u64>| Command::Renew {
            tenant: tenant.clone(),
            leases: LeaseSet::new(leases.map(LeaseId).collect()),
            by: None,
        };
        let gone = || Command::deregister(tenant.clone(), InstanceId::parse("i").unwrap(), None, Condition::None);
        let once = |batch, commands| OnceBatch { origin: BatchId { node: 2, start: 1, batch }, commands };
        let no_once = Vec::new;
        let wide = |count| (0..count).map(|_| gone()).collect::<Vec<_>>();
        for (commands, once) in [
            (vec![renew(0..1 << 20)], no_once()),
            (vec![], vec![once(1, wide(4_097))]),
            (vec![], vec![once(1, vec![]), once(2, vec![])]),
        ] {
            let refused = member.handle_peer(PeerRoute::Propose, propose(target, commands, once)).await;
            assert!(matches!(refused, Err(PeerRefusal::Malformed(_))), "{refused:?}");
        }
        for (commands, once) in [(vec![renew(0..100_000)], no_once()), (vec![], vec![once(1, wide(1_000))])] {
            member.handle_peer(PeerRoute::Propose, propose(target, commands, once)).await.unwrap();
        }
        member.shutdown().await;
    }

    #[tokio::test]
    async fn p1_a_batch_of_an_earlier_process_is_refused_once_the_present_one_wrote() {
        let dir = TempDir::new().unwrap();
        let tenant = TenantId::parse("t").unwrap();
        let register = |id: &str| {
            let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse("web").unwrap());
            let registration = Registration::new(id, name, "http://web", 60_000).pack();
            Command::register(tenant.clone(), registration, Condition::None)
        };
        let mut member = member(&dir).await;
        let mut starts = Vec::new();
        for _ in 0..2 {
            member.shutdown().await;
            member = self::member(&dir).await;
            member.submit(register("a"), Instant::now() + Duration::from_secs(60)).await.unwrap();
            starts.push(member.registry().read(|state| state.last_start(member.node_id())));
        }
        let (target, node) = ((member.cluster_id(), member.node_id()), member.node_id());
        // Each start numbers its batches from 1.
        for (start, id, refused) in [(1, "b", true), (starts[0], "b", true), (starts[1], "c", false)] {
            let once = OnceBatch { origin: BatchId { node, start, batch: 1_000 }, commands: vec![register(id)] };
            let answer =
                member.handle_peer(PeerRoute::Propose, propose(target, Vec::new(), vec![once])).await.unwrap();
            let answer: ProposeResponse = codec::decode(Kind::PeerResponse, &answer).unwrap();
            // A sender that was superseded cannot know the outcome of its batch.
            match answer {
                ProposeResponse::Unknown if refused => {}
                ProposeResponse::Applied { .. } if !refused => {}
                answer => panic!("start {start}: {answer:?}"),
            }
            let listed =
                member.registry().read(|state| state.get(&tenant, &InstanceId::parse(id).unwrap()).is_some());
            assert_eq!(listed, !refused, "start {start}");
        }
        member.shutdown().await;
    }

    #[tokio::test]
    async fn p12_only_a_member_that_lost_acknowledged_entries_ends() {
        let dir = TempDir::new().unwrap();
        let member = member(&dir).await;
        let target = (member.cluster_id(), member.node_id());
        let command = Command::deregister(
            TenantId::parse("t").unwrap(),
            InstanceId::parse("i").unwrap(),
            None,
            Condition::None,
        );
        member.submit(command, Instant::now() + Duration::from_secs(60)).await.expect("it leads");
        let info = ask(&member, PeerRoute::Info, request(target, ())).await.unwrap();
        let info: InfoResponse = codec::decode(Kind::PeerResponse, &info).unwrap();
        let last = info.last_log_id.expect("it has written its first entry").index();
        let vote_of = |term| Vote::new_committed(term, member.node_id());
        let (earlier, vote) = (vote_of(0), vote_of(1));
        let reports = [
            // A later leader may have removed the entry.
            (earlier, last + 1, false),
            (vote, last, false),
            (vote, last + 1, true),
        ];
        for (vote, acknowledged, ends) in reports {
            let body = request(target, Acknowledgement { vote, acknowledged });
            member.handle_peer(PeerRoute::LogLost, body).await.unwrap();
            let lost = member.failed().now_or_never().map(|failure| match failure {
                Failure::Quarantined(Quarantined { why: Quarantine::Lost { acknowledged, last }, .. }) => {
                    (acknowledged, last)
                }
                failure => panic!("{failure}"),
            });
            assert_eq!(lost, ends.then_some((acknowledged, last)), "{vote}");
        }
        member.shutdown().await;
    }

    #[tokio::test]
    async fn commit_index_never_goes_back() {
        let dir = TempDir::new().unwrap();
        let member = member(&dir).await;
        let target = (member.cluster_id(), member.node_id());
        for (term, reported, known) in [(100, Some(70), 70), (200, None, 70), (300, Some(71), 71)] {
            let append = AppendRequest {
                vote: Vote::new_committed(term, 2),
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: reported.map(|index| rollcall_storage::log_id(term, 2, index)),
            };
            member.handle_peer(PeerRoute::Append, request(target, append)).await.expect("a leader of a later term");
            while member.observe().term < term {
                tokio::task::yield_now().await;
            }
            let observed = member.observe();
            assert_eq!((observed.committed_index, observed.applied_index < 70), (known, true), "term {term}");
        }
        member.halt().await;
    }

    /// Members trust each other, so these requests have valid envelopes and random contents. The member may refuse or
    /// answer them, and must keep running.
    #[test]
    fn p11_no_bytes_from_a_peer_stop_a_member() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let dir = TempDir::new().unwrap();
        let member = runtime.block_on(member(&dir));
        let (cluster, target) = (member.cluster_id(), member.node_id());
        let head = codec::encode(Kind::PeerRequest, &Envelope { cluster, from: 2, target, report: None, body: () });
        let mut runner = TestRunner::new(ProptestConfig::with_cases(400));
        let route = prop::sample::select(PeerRoute::ALL.to_vec());
        let asked = runner.run(&(route, any::<bool>(), vec(any::<u8>(), 0..400)), |(route, addressed, noise)| {
            let mut body = if addressed { head.clone() } else { Vec::new() };
            body.extend_from_slice(&noise);
            if route == PeerRoute::Snapshot {
                let length = u32::try_from(body.len() / 2).expect("a small request").to_le_bytes();
                body.splice(..0, length);
            }
            fuzz::check(route, &body);
            // Random bytes could form a valid vote or removal.
            if !matches!(route, PeerRoute::Vote | PeerRoute::PreVote | PeerRoute::Removed) {
                drop(runtime.block_on(ask(&member, route, body.into())));
            }
            Ok(())
        });
        asked.unwrap();
        runtime.block_on(async {
            tokio::select! {
                failure = member.failed() => panic!("the member broke: {failure:?}"),
                answer = ask(&member, PeerRoute::Info, request((cluster, target), ())) => drop(answer.unwrap()),
            }
            member.shutdown().await;
        });
    }
}

//! What holds for every message between nodes. For unit tests and `scripts/long/fuzz`.

use std::fmt::Debug;

use openraft::entry::RaftEntry;
use rollcall_registry::{BatchId, ClusterTime, Command, OnceBatch, Proposal, WallTime};
use rollcall_storage::{LogEntry, Payload, SnapshotMeta, Vote, log_id};

use super::*;
use crate::peer::message::{AnnounceResponse, IdentifyResponse, InfoResponse, JoinResponse, MembershipQueryResponse};
use crate::{BackupReport, OperateError, OperationReport};

type Target = (ClusterId, NodeId);

pub(super) fn request<T: Serialize>((cluster, target): Target, body: T) -> Bytes {
    codec::encode(Kind::PeerRequest, &Envelope { cluster, from: 2, target, report: None, body }).into()
}

pub(super) fn propose(target: Target, commands: Vec<Command>, once: Vec<OnceBatch>) -> Bytes {
    request(target, ProposeRequest { commands, once, batch: 1, trace: None })
}

/// One request for each route with an envelope.
pub(super) fn requests(target: Target) -> [(PeerRoute, Bytes); 15] {
    let (old, nothing) = (Vote::new(0, 2), Vec::new());
    let vote = VoteRequest { vote: old, last_log_id: None, ignores_lease: false };
    let transfer = TransferRequest { leader: old, successor: 2, last_log_id: None };
    let append = AppendRequest { vote: old, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    let head = request(target, SnapshotRequest { vote: old, meta: SnapshotMeta::default() });
    let length = u32::try_from(head.len()).expect("a small envelope").to_le_bytes();
    [
        (PeerRoute::Append, request(target, append)),
        (PeerRoute::Vote, request(target, vote)),
        (PeerRoute::PreVote, request(target, vote)),
        (PeerRoute::TransferLeader, request(target, transfer)),
        (PeerRoute::Snapshot, [&length[..], &head].concat().into()),
        (PeerRoute::Propose, propose(target, nothing, Vec::new())),
        (PeerRoute::ReadIndex, request(target, ())),
        (PeerRoute::Info, request(target, ())),
        (PeerRoute::LogLost, request(target, Acknowledgement { vote: old, acknowledged: 1 })),
        (PeerRoute::Backups, request(target, ())),
        (PeerRoute::Contacts, request(target, ContactsRequest::LastErrors)),
        (PeerRoute::Compare, request(target, 1u64)),
        (PeerRoute::Terms, request(target, LeaderTerms { vote: old, terms: Default::default() })),
        (PeerRoute::Probe, request(target, Bytes::new())),
        (PeerRoute::Question, request(target, Vec::<u8>::new())),
    ]
}

/// Valid requests. Each command is in a follower's batch and in a log entry.
pub fn seeds(commands: &[Command]) -> Vec<(PeerRoute, Bytes)> {
    let target = (ClusterId(7), 1);
    let mut seeds = requests(target).to_vec();
    for command in commands {
        let commands = vec![command.clone()];
        let once = OnceBatch { origin: BatchId { node: 2, start: 1, batch: 1 }, commands: commands.clone() };
        seeds.push((PeerRoute::Propose, propose(target, Vec::new(), vec![once])));
        let proposal = Proposal { stamp: ClusterTime(1), wall: WallTime(1), commands, once: Vec::new() };
        let append = AppendRequest {
            vote: Vote::new_committed(1, 2),
            prev_log_id: Some(log_id(1, 2, 1)),
            entries: vec![Stored(LogEntry::new_normal(log_id(1, 2, 2), Payload::new(proposal)))],
            leader_commit: None,
        };
        seeds.push((PeerRoute::Append, request(target, append)));
    }
    seeds
}

/// Reads the body as a request and as a response of this route. Returns whether it is a valid request.
pub fn check(route: PeerRoute, body: &[u8]) -> bool {
    let check: fn(PeerRoute, &[u8]) -> bool = match route {
        PeerRoute::Append => addressed::<AppendRequest, Stamped<AppendResponse>>,
        PeerRoute::Vote | PeerRoute::PreVote => addressed::<VoteRequest, VoteResponse>,
        PeerRoute::TransferLeader => addressed::<TransferRequest, TransferResponse>,
        PeerRoute::Snapshot => addressed::<SnapshotRequest, Stored<Vote>>,
        PeerRoute::Propose => addressed::<ProposeRequest, ProposeResponse>,
        PeerRoute::ReadIndex => addressed::<(), ReadIndexResponse>,
        PeerRoute::Founding => anonymous::<(), Standing>,
        PeerRoute::Presence => anonymous::<membership::presence::Presence, ()>,
        PeerRoute::Join | PeerRoute::JoinInstead => anonymous::<JoinRequest, JoinResponse>,
        PeerRoute::Info => addressed::<(), InfoResponse>,
        PeerRoute::Operate => addressed::<OperateRequest, Result<OperationReport, OperateError>>,
        PeerRoute::Identify => anonymous::<(), IdentifyResponse>,
        PeerRoute::AssignId => anonymous::<AssignIdRequest, ()>,
        PeerRoute::Leaving => addressed::<(), u64>,
        PeerRoute::Removed => addressed::<(), ()>,
        PeerRoute::MembershipQuery => addressed::<(), MembershipQueryResponse>,
        PeerRoute::Announce => addressed::<Announcement, AnnounceResponse>,
        PeerRoute::LogLost => addressed::<Acknowledgement, ()>,
        PeerRoute::Backups => addressed::<(), BackupReport>,
        PeerRoute::Contacts => addressed::<ContactsRequest, Vec<contacts::ContactError>>,
        PeerRoute::Compare => addressed::<u64, comparison::CompareResponse>,
        PeerRoute::Terms => addressed::<LeaderTerms, ()>,
        PeerRoute::Probe => addressed::<Bytes, probe::ProbeResponse>,
        PeerRoute::Question => addressed::<Vec<u8>, Option<Vec<u8>>>,
    };
    check(route, body)
}

trait Message: Serialize + DeserializeOwned + Debug {}

impl<T: Serialize + DeserializeOwned + Debug> Message for T {}

fn anonymous<Q: Message, A: Message>(_: PeerRoute, body: &[u8]) -> bool {
    round_trip::<A>(Kind::PeerResponse, body);
    round_trip::<Q>(Kind::PeerRequest, body).is_some()
}

/// The transport admits a request by its head, so the head must name the same nodes as the whole request.
fn addressed<Q: Message, A: Message>(route: PeerRoute, body: &[u8]) -> bool {
    round_trip::<A>(Kind::PeerResponse, body);
    let head = envelope_head(route, body).map(|head| (head.cluster, head.from, head.target));
    let frame = body.get(if route == PeerRoute::Snapshot { SNAPSHOT_LENGTH_BYTES } else { 0 }..).unwrap_or_default();
    let Some(envelope) = round_trip::<Envelope<Q>>(Kind::PeerRequest, frame) else { return false };
    assert_eq!(head, Some((envelope.cluster, envelope.from, envelope.target)));
    true
}

/// What a node accepts, it can pass on unchanged. It refuses the same with a byte less or more.
fn round_trip<T: Message>(kind: Kind, frame: &[u8]) -> Option<T> {
    let message: T = codec::decode(kind, frame).ok()?;
    let encoded = codec::encode(kind, &message);
    let again: T = codec::decode(kind, &encoded).expect("a node reads what it writes");
    // This also unpacks the fields of registrations, which are read in place.
    assert_eq!(format!("{again:?}"), format!("{message:?}"));
    assert_eq!(codec::encode(kind, &again), encoded);
    assert!(codec::decode::<T>(kind, &frame[..frame.len() - 1]).is_err(), "{message:?}");
    assert!(codec::decode::<T>(kind, &[frame, &[0]].concat()).is_err(), "{message:?}");
    Some(message)
}

#[cfg(test)]
mod tests {
    use rollcall_registry::Term;

    use super::*;

    #[test]
    fn p13_requests_round_trip() {
        for (route, body) in seeds(&[Command::Expire { term: Term(4), up_to: ClusterTime(300), limit: 256 }]) {
            assert!(check(route, &body), "{route:?}");
        }
    }
}

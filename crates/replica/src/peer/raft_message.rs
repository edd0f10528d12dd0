//! Raft's messages between nodes, and their translation to and from openraft's types.
//!
//! Nodes of the previous release read them, so the order of fields and variants is fixed.

use openraft::raft::{
    self, AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
};
use rollcall_storage::stored::{self, Stored};
use rollcall_storage::{LogEntry, LogId, NodeId, SnapshotMeta, TypeConfig, Vote};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    #[serde(with = "stored")]
    pub vote: Vote,
    #[serde(with = "stored")]
    pub prev_log_id: Option<LogId>,
    pub entries: Vec<Stored<LogEntry>>,
    #[serde(with = "stored")]
    pub leader_commit: Option<LogId>,
}

impl From<AppendEntriesRequest<TypeConfig>> for AppendRequest {
    fn from(
        AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }: AppendEntriesRequest<TypeConfig>,
    ) -> Self {
        Self { vote, prev_log_id, entries: entries.into_iter().map(Stored).collect(), leader_commit }
    }
}

impl From<AppendRequest> for AppendEntriesRequest<TypeConfig> {
    fn from(AppendRequest { vote, prev_log_id, entries, leader_commit }: AppendRequest) -> Self {
        Self { vote, prev_log_id, entries: entries.into_iter().map(|Stored(entry)| entry).collect(), leader_commit }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    /// Up to this entry.
    PartialSuccess(#[serde(with = "stored")] Option<LogId>),
    /// The follower lacks the entry before those of the request.
    Conflict,
    HigherVote(#[serde(with = "stored")] Vote),
}

impl AppendResponse {
    /// `last` is where the request ends.
    pub(crate) fn new(result: &AppendResult<TypeConfig>, last: Option<LogId>) -> Self {
        match *result {
            Ok(acknowledged) if acknowledged == last => Self::Success,
            Ok(acknowledged) => Self::PartialSuccess(acknowledged),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// None if it cannot be the answer to a request with the entries after `before` and up to `last`.
    pub(crate) fn into_result(self, before: Option<LogId>, last: Option<LogId>) -> Option<AppendResult<TypeConfig>> {
        match self {
            Self::Success => Some(Ok(last)),
            Self::PartialSuccess(acknowledged) => (before..=last).contains(&acknowledged).then_some(Ok(acknowledged)),
            Self::Conflict => Some(Err(AppendError::Conflict { log_id: before?, hint: None })),
            Self::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
        }
    }
}

/// Also for a pre-vote.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    #[serde(with = "stored")]
    pub vote: Vote,
    #[serde(with = "stored")]
    pub last_log_id: Option<LogId>,
    /// The leader has asked for this election, or its process has ended.
    pub ignores_lease: bool,
}

impl From<raft::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(
        raft::VoteRequest { vote, last_log_id, leadership_transfer_from }: raft::VoteRequest<TypeConfig>,
    ) -> Self {
        Self { vote, last_log_id, ignores_lease: leadership_transfer_from.is_some() }
    }
}

impl VoteRequest {
    /// openraft ignores a lease only if the request names the voter's own vote, which protects reads by lease. There are
    /// none here. And from its second attempt on, a takeover no longer has the vote of the leader that has ended.
    pub(crate) fn for_voter(self, own: Vote) -> raft::VoteRequest<TypeConfig> {
        let Self { vote, last_log_id, ignores_lease } = self;
        raft::VoteRequest { vote, last_log_id, leadership_transfer_from: ignores_lease.then_some(own) }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteResponse {
    #[serde(with = "stored")]
    vote: Vote,
    vote_granted: bool,
    #[serde(with = "stored")]
    last_log_id: Option<LogId>,
}

impl From<raft::VoteResponse<TypeConfig>> for VoteResponse {
    fn from(raft::VoteResponse { vote, vote_granted, last_log_id }: raft::VoteResponse<TypeConfig>) -> Self {
        Self { vote, vote_granted, last_log_id }
    }
}

impl From<VoteResponse> for raft::VoteResponse<TypeConfig> {
    fn from(VoteResponse { vote, vote_granted, last_log_id }: VoteResponse) -> Self {
        Self { vote, vote_granted, last_log_id }
    }
}

/// Makes the successor stand for election, once it has flushed its log up to `last_log_id`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TransferRequest {
    #[serde(with = "stored")]
    pub leader: Vote,
    pub successor: NodeId,
    #[serde(with = "stored")]
    pub last_log_id: Option<LogId>,
}

impl From<TransferLeaderRequest<TypeConfig>> for TransferRequest {
    fn from(request: TransferLeaderRequest<TypeConfig>) -> Self {
        Self {
            leader: *request.from_leader(),
            successor: *request.to_node_id(),
            last_log_id: request.last_log_id().copied(),
        }
    }
}

impl From<TransferRequest> for TransferLeaderRequest<TypeConfig> {
    fn from(TransferRequest { leader, successor, last_log_id }: TransferRequest) -> Self {
        Self::new(leader, successor, last_log_id)
    }
}

pub(crate) type TransferResponse = Result<(), TransferRefusal>;

/// With what the request has, and what the successor has.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum TransferRefusal {
    VoteChanged([Stored<Vote>; 2]),
    LogNotFlushed([Stored<Option<LogId>>; 2]),
}

impl From<TransferLeaderError<TypeConfig>> for TransferRefusal {
    fn from(error: TransferLeaderError<TypeConfig>) -> Self {
        match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                Self::VoteChanged([expected, actual].map(Stored))
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                Self::LogNotFlushed([expected, actual].map(Stored))
            }
        }
    }
}

impl From<TransferRefusal> for TransferLeaderError<TypeConfig> {
    fn from(refusal: TransferRefusal) -> Self {
        match refusal {
            TransferRefusal::VoteChanged([Stored(expected), Stored(actual)]) => {
                Self::VoteChanged { expected, actual }
            }
            TransferRefusal::LogNotFlushed([Stored(expected), Stored(actual)]) => {
                Self::LogNotFlushed { expected, actual }
            }
        }
    }
}

/// Comes before the snapshot's content. The response is the follower's vote.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotRequest {
    #[serde(with = "stored")]
    pub vote: Vote,
    #[serde(with = "stored")]
    pub meta: SnapshotMeta,
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry;
    use rollcall_storage::codec::{self, Kind};
    use rollcall_storage::log_id;

    use super::*;

    /// Without the frame's kind and version.
    fn bytes(message: impl Serialize) -> String {
        codec::encode(Kind::PeerRequest, &message)[2..].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Every release reads and writes them, so they never change.
    #[test]
    fn p13_messages_of_raft_have_their_bytes() {
        let (candidate, leader, at) = (Vote::new(4, 2), Vote::new_committed(3, 1), Some(log_id(3, 1, 9)));

        let vote = raft::VoteRequest::new(candidate, at);
        assert_eq!(bytes(VoteRequest::from(vote.clone())), "0402000103010900");
        let asked_for = raft::VoteRequest { leadership_transfer_from: Some(leader), ..vote };
        assert_eq!(bytes(VoteRequest::from(asked_for)), "0402000103010901");
        assert_eq!(bytes(VoteResponse::from(raft::VoteResponse::new(candidate, at, true))), "0402000101030109");

        let entries = vec![Stored(LogEntry::new_blank(log_id(3, 1, 10)))];
        assert_eq!(
            bytes(AppendRequest { vote: leader, prev_log_id: at, entries, leader_commit: None }),
            "030101010301090103010a0000"
        );
        assert_eq!(bytes(AppendResponse::new(&Ok(at), at)), "00");
        assert_eq!(bytes(AppendResponse::Conflict), "02");
        assert_eq!(bytes(AppendResponse::HigherVote(candidate)), "03040200");
        let meta = SnapshotMeta { last_log_id: at, ..SnapshotMeta::default() };
        assert_eq!(bytes(SnapshotRequest { vote: leader, meta }), "0301010103010900000000");

        assert_eq!(bytes(TransferRequest::from(TransferLeaderRequest::new(leader, 2, at))), "0301010201030109");
        assert_eq!(bytes(TransferResponse::Ok(())), "00");
        let changed = TransferLeaderError::VoteChanged { expected: leader, actual: candidate };
        assert_eq!(bytes(TransferResponse::Err(changed.into())), "0100030101040200");
        let behind = TransferLeaderError::LogNotFlushed { expected: at, actual: None };
        assert_eq!(bytes(TransferResponse::Err(behind.into())), "01010103010900");
    }

    /// openraft would panic, or count entries that it never sent.
    #[test]
    fn p11_answer_that_fits_no_request_does_not_reach_openraft() {
        let [first, second] = [1, 2].map(|index| Some(log_id(1, 1, index)));
        assert_eq!(AppendResponse::Conflict.into_result(None, first), None);
        assert_eq!(AppendResponse::PartialSuccess(second).into_result(None, first), None);
        assert_eq!(AppendResponse::PartialSuccess(first).into_result(None, second), Some(Ok(first)));
    }
}

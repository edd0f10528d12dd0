//! The interface between a replica and the network layer, which carries opaque bytes between peer addresses.
//!
//! Read in this order: `message`, `raft_message`, `network`, `handler`, `patience`, `questions`, `probe`, `activity`.

pub(crate) mod activity;
pub(crate) mod handler;
pub(crate) mod message;
pub(crate) mod network;
pub(crate) mod patience;
pub(crate) mod probe;
pub(crate) mod questions;
pub(crate) mod raft_message;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use serde::{Deserialize, Serialize};

/// The kinds of requests between nodes. The number identifies the kind on the network, and is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum PeerRoute {
    Append = 1,
    Vote = 2,
    PreVote = 3,
    TransferLeader = 4,
    /// The only request with a stream as its body.
    Snapshot = 5,
    /// A follower sends a batch of commands to the leader.
    Propose = 6,
    /// A follower asks the leader for its read index.
    ReadIndex = 7,
    /// A node without an id asks to join the cluster.
    Join = 8,
    /// Asks a member about itself.
    Info = 9,
    /// A member forwards an operator's request to the leader.
    Operate = 10,
    /// Asks which node is at an address.
    Identify = 11,
    /// The leader gives a pending node its id.
    AssignId = 12,
    /// The leader tells a node that it was removed.
    Removed = 13,
    /// A node that hears from no leader asks whether it is still a member.
    MembershipQuery = 14,
    /// A member reports its new address.
    Announce = 15,
    /// The leader tells a member that its log has lost acknowledged entries.
    LogLost = 16,
    /// Asks a member what it knows about backups.
    Backups = 17,
    /// A node asks another one about what only that one knows. The replicas only carry such questions.
    Question = 18,
    /// A node without an id asks whether another one is empty, founds a cluster, or has one.
    Founding = 19,
    /// Like `Join`, in place of the voter that had the node's address.
    JoinInstead = 20,
    /// Asks a member why it does not reach others, or to connect to them anew.
    Contacts = 25,
    /// Asks a member for the digest of its state, and for what it knows about the sender's log.
    Compare = 26,
    /// Before a snapshot, the leader shows where its terms begin and end.
    Terms = 27,
    /// A member tells a node in its `join` that its cluster exists.
    Presence = 30,
    /// Tests whether large messages pass in both directions.
    Probe = 31,
    /// The leader tells a node that it is about to be removed.
    Leaving = 32,
}

impl PeerRoute {
    pub const ALL: &[Self] = &[
        Self::Append,
        Self::Vote,
        Self::PreVote,
        Self::TransferLeader,
        Self::Snapshot,
        Self::Propose,
        Self::ReadIndex,
        Self::Join,
        Self::Info,
        Self::Operate,
        Self::Identify,
        Self::AssignId,
        Self::Removed,
        Self::MembershipQuery,
        Self::Announce,
        Self::LogLost,
        Self::Backups,
        Self::Question,
        Self::Founding,
        Self::JoinInstead,
        Self::Presence,
        Self::Contacts,
        Self::Compare,
        Self::Terms,
        Self::Probe,
        Self::Leaving,
    ];

    pub fn number(self) -> u8 {
        self as u8
    }

    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.iter().copied().find(|route| route.number() == number)
    }
}

/// Why a call brought no answer.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The peer certainly did not act: it does not listen, it is starting, or no byte of the request was sent in
    /// time.
    #[error("cannot reach peer {address}")]
    Unreachable {
        address: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The request was sent at least in part. The peer may have acted on it.
    #[error("lost peer {address} before it answered")]
    Lost {
        address: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The peer read the request and refused it.
    #[error("peer {address} refused: {reason}")]
    Refused { address: String, reason: String },
}

/// The kinds of failed calls that need different remedies. Nodes send them to each other: add variants only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// Nothing listens at the address.
    Down,
    Network,
    Starting,
    /// A node without data has the address.
    Empty,
    OtherCluster,
    OtherNode,
    TlsAuthority,
    TlsValidity,
    TlsCertificate,
    TlsMissing,
    /// For a reason that only the text has.
    Refused,
}

/// An error whose cause the transport knows. As an I/O error, it is the source of a [`TransportError`].
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Diagnosis {
    pub cause: Cause,
    pub text: String,
}

impl From<Diagnosis> for std::io::Error {
    fn from(diagnosis: Diagnosis) -> Self {
        Self::other(diagnosis)
    }
}

/// Whether any byte of a request may have been sent. A caller that drops a call learns from this flag whether the
/// peer can have acted.
#[derive(Clone, Debug, Default)]
pub struct SentFlag(Arc<AtomicBool>);

impl SentFlag {
    /// The transport calls this before it sends the first byte.
    pub fn set(&self) {
        self.0.store(true, Ordering::Release);
    }

    pub(crate) fn get(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

pub type ByteStream = Pin<Box<dyn Stream<Item = Result<Bytes, std::io::Error>> + Send>>;

/// Sends requests to peers. It keeps connections open, and drops a broken one at once.
pub trait Transport: Send + Sync + 'static {
    /// `timeout` limits the time without progress, first to reach the peer and then to get its answer. It does not
    /// run while the request is being sent.
    fn call(
        &self,
        address: &str,
        route: PeerRoute,
        body: Bytes,
        timeout: Duration,
        sent: &SentFlag,
    ) -> impl Future<Output = Result<Bytes, TransportError>> + Send;

    /// Like `call`, on a connection that is opened for this request, as after a restart. The default is for transports
    /// without connections.
    fn call_anew(
        &self,
        address: &str,
        route: PeerRoute,
        body: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, TransportError>> + Send {
        async move { self.call(address, route, body, timeout, &SentFlag::default()).await }
    }

    /// Whether the process at an address has certainly ended: its machine refuses connections.
    fn is_gone(&self, address: &str) -> impl Future<Output = bool> + Send;

    /// Like `call`, with a body that is too large for memory.
    fn call_streaming(
        &self,
        address: &str,
        route: PeerRoute,
        body: ByteStream,
        timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, TransportError>> + Send;
}

/// Why a node refused a peer's request.
#[derive(Debug, thiserror::Error)]
pub enum PeerRefusal {
    /// The request is for another cluster or another node, or has an unknown format. A retry would fail too.
    #[error("{0}")]
    Misdirected(String),
    /// The request cannot be decoded.
    #[error("{0}")]
    Malformed(String),
    /// This node is stopping or broken.
    #[error("{0}")]
    Unavailable(String),
    #[error(transparent)]
    HangingDisk(#[from] crate::HangingDisk),
}

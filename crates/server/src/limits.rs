//! How much of this node requests may use at once.
//!
//! `rollcall_net::limits` bounds connections, and `rollcall_node` bounds watches and backups. Together these numbers
//! bound the node's memory, whatever clients send or leave unfinished.

use std::time::Duration;

pub(crate) use rollcall_net::limits::{ANSWER_SMALL_BYTES_MAX, DISCARDED_BYTES_MAX, DRAIN_TIMEOUT};

/// Active requests. Writes that wait for an election count too, so this is not much less than the number of
/// connections.
pub(crate) const REQUESTS_MAX: usize = 8_192;

/// No read starts beyond this number of active requests: a client can read from another node.
pub(crate) const READS_MAX: usize = REQUESTS_MAX / 2;

/// No write but a heartbeat starts beyond this number of active requests: an agent that cannot renew its lease
/// expires.
pub(crate) const WRITES_MAX: usize = REQUESTS_MAX / 4 * 3;

/// Further requests for metrics and the cluster's status. Without a leader, waiting requests can use up
/// [`REQUESTS_MAX`], and just then an operator needs to see why.
pub(crate) const STATUS_REQUESTS_MAX: usize = 8;

/// All request bodies that are being read or parsed, in KiB. A parsed body takes about ten times the memory of its
/// text.
pub(crate) const BODIES_KIB_MAX: usize = 65_536;

/// One tenant's part of [`BODIES_KIB_MAX`], so that large or slow bodies of one tenant do not block the others.
pub(crate) const TENANT_BODIES_KIB_MAX: usize = BODIES_KIB_MAX / 2;

/// All messages from other clusters, in KiB: four batches of the maximum size. They have a budget of their own,
/// because strangers can send them.
pub(crate) const KLP_BODIES_KIB_MAX: usize = 16_384;

/// All large responses that clients have not read yet, in KiB: sixteen pages of the maximum size. At a usual speed, a
/// client reads a page in moments.
pub(crate) const RESPONSES_KIB_MAX: usize = 262_144;

/// One tenant's part of [`RESPONSES_KIB_MAX`].
pub(crate) const TENANT_RESPONSES_KIB_MAX: usize = RESPONSES_KIB_MAX / 2;

/// The body of a registration, heartbeat or deregistration.
pub(crate) const BODY_BYTES_MAX: usize = 64 << 10;

/// An agent card: a hundred tools with their input and output schemas.
pub(crate) const CARD_BYTES_MAX: usize = 256 << 10;

/// The registration that a card becomes, which also holds its skills as capabilities. Two of them fit into a log
/// entry of the usual 1 MiB.
pub(crate) const CARD_PACKED_BYTES_MAX: usize = 512 << 10;

/// Cards in one response. So many of the smallest cards are as large as a response may be.
pub(crate) const CARDS_MAX: usize = 32_768;

/// All cards in one response. A Protolink client reads at most 16 MiB, and needs room for the error message.
pub(crate) const CARDS_BYTES_MAX: usize = 15 << 20;

/// Agents that the status page lists.
pub(crate) const STATUS_AGENTS_MAX: usize = 1_000;

/// The body of a batch.
pub(crate) const BATCH_BYTES_MAX: usize = 4 << 20;

/// The cache of service objects as JSON text: about sixty thousand objects.
pub(crate) const RENDERED_BYTES_MAX: usize = 64 << 20;

/// The query of a watch, as text. The node keeps each distinct query as long as a client watches it.
pub(crate) const QUERY_BYTES_MAX: usize = 8 << 10;

/// A message from a WebSocket client.
pub(crate) const WS_MESSAGE_BYTES_MAX: usize = 64 << 10;

/// Subscriptions of one WebSocket connection.
pub(crate) const WS_SUBSCRIPTIONS_MAX: usize = 256;

/// How long a client may take to download a backup. Any client that still reads is done sooner.
pub(crate) const BACKUP_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The longest wait of a long poll.
pub(crate) const POLL_MS_MAX: u64 = 300_000;

/// The deadline of a request that names none. Many clients and proxies wait for 10 s, and connecting takes some of
/// that.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const _: () = assert!(REQUEST_TIMEOUT.as_secs() < 10 && rollcall_node::SILENCE_MAX.as_secs() < 10);

/// How long a body may take to arrive. The request's deadline may end this sooner.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(10);

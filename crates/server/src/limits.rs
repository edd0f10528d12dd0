//! How much of this node requests may use at once.
//!
//! `rollcall_net::limits` bounds connections, and `rollcall_node` bounds responses, watches and backups. Together these
//! numbers bound the node's memory, whatever clients send or leave unfinished.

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

/// The text of all request bodies while it arrives, in KiB.
pub(crate) const ARRIVING_KIB_MAX: usize = 32 << 10;

/// Memory for which one kind of request waits in a queue of its own.
pub(crate) struct LaneLimits {
    /// The most that one request can get.
    pub(crate) bytes_max: usize,
    pub(crate) kib_max: usize,
}

/// The memory for one stage of all bodies. A request uses the first lane that admits it.
pub(crate) struct StageLimits {
    /// So much needs no permit, because [`REQUESTS_MAX`] bounds it. Most heartbeats need no more.
    pub(crate) free_bytes: usize,
    /// Only for requests that renew leases. It admits a batch with the most leases and reports, if these are short.
    pub(crate) heartbeats: LaneLimits,
    pub(crate) small: LaneLimits,
    pub(crate) large: LaneLimits,
}

/// For the text of bodies that found [`ARRIVING_KIB_MAX`] used up.
pub(crate) const BODY_TEXTS: StageLimits = StageLimits {
    free_bytes: 1 << 10,
    heartbeats: LaneLimits { bytes_max: 1 << 20, kib_max: 8 << 10 },
    small: LaneLimits { bytes_max: BODY_BYTES_MAX, kib_max: 8 << 10 },
    large: LaneLimits { bytes_max: DISCARDED_BYTES_MAX, kib_max: 32 << 10 },
};

/// For parsed bodies, and what handlers make of them.
pub(crate) const BODY_TREES: StageLimits = StageLimits {
    free_bytes: 4 << 10,
    heartbeats: LaneLimits { bytes_max: 8 << 20, kib_max: 16 << 10 },
    small: LaneLimits { bytes_max: 1 << 20, kib_max: 16 << 10 },
    large: LaneLimits { bytes_max: PARSED_BYTES_MAX, kib_max: MESSAGES_PARSED_BYTES_MAX >> 10 },
};

/// The memory of one parsed body. That is enough for any body of [`BODY_BYTES_MAX`], and for 80,000 members.
pub(crate) const PARSED_BYTES_MAX: usize = 48 << 20;

/// The same for the messages of another cluster, and all that large bodies have together. That is enough for any
/// instance of [`CARD_PACKED_BYTES_MAX`]. A sender repeats a refused batch for ever, so a lower limit would stop its link.
pub(crate) const MESSAGES_PARSED_BYTES_MAX: usize = 2 * PARSED_BYTES_MAX;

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

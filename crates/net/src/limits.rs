//! Bounds on what connections may use of a node, and on how long each may keep it waiting. The server bounds what
//! requests may use, and [`crate::files`] how many connections there are.

use std::time::Duration;

/// Requests in progress at once on one peer connection. Batches, read indexes and votes need one or two each.
pub(crate) const PEER_REQUESTS_MAX: usize = 64;

/// Responses up to this size need no share of the memory for responses: each connection has at most one.
pub const ANSWER_SMALL_BYTES_MAX: u64 = 64 << 10;

/// The largest peer request or piece of a snapshot. The largest that storage encodes is one log entry of 4 MiB in an
/// envelope.
pub(crate) const PEER_BODY_BYTES_MAX: usize = 8 << 20;

/// Peer requests up to this size are accepted from any caller and under any load: heartbeats, votes, joining.
pub(crate) const PEER_SMALL_BYTES_MAX: usize = 4 << 10;

/// Memory for all larger peer requests that are being received or handled, in KiB. Members send 1 MiB each, one or
/// two at once.
pub(crate) const PEER_BODIES_KIB_MAX: usize = 65_536;

/// How much of an oversized body is read and discarded, so that its sender gets to read the response.
pub const DISCARDED_BYTES_MAX: usize = 16 << 20;

/// How much of a body that no handler wants is read before the response, and for how long.
pub(crate) struct DiscardLimit {
    pub(crate) bytes: u64,
    pub(crate) time: Duration,
}

/// Heartbeats and registrations fit, so refusing them under overload causes no new handshakes. Many clients send a body
/// apart from its headers, up to a round trip later.
pub(crate) const HTTP1_DISCARD: DiscardLimit = DiscardLimit { bytes: 64 << 10, time: Duration::from_millis(250) };

/// As much as HTTP/1.1 discards after a response that ends the connection.
pub(crate) const HTTP2_DISCARD: DiscardLimit =
    DiscardLimit { bytes: DISCARDED_BYTES_MAX as u64, time: Duration::from_secs(2) };

/// Maximum size of a request line with its headers.
pub(crate) const HEADER_BYTES_MAX: usize = 64 << 10;

/// A connection must send the complete headers of its first request within this time.
pub(crate) const FIRST_HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// A client that reads nothing of its response for this long loses the connection.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// A client must read a large response at this rate or faster. It gets [`WRITE_TIMEOUT`] on top.
pub(crate) const ANSWER_BYTES_PER_S_MIN: u64 = 64 << 10;

/// A client that reads more slowly than this loses its connection if another request waits for the response's memory.
pub(crate) const USUAL_BYTES_PER_S: u32 = 256 << 10;

/// So does a client that reads nothing for this long.
pub const READ_PAUSE_MAX: Duration = Duration::from_secs(2);

/// How long requests in progress may go on after shutdown begins.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

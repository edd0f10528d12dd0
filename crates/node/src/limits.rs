//! Limits on watches and backups, which last longer than other requests, and on responses. `rollcall_net` limits
//! connections, and each protocol's server limits requests.

use std::time::Duration;

/// A node sends something on an open stream at least this often. Many clients and proxies close a stream that is
/// silent for 10 s.
pub const SILENCE_MAX: Duration = Duration::from_secs(8);

/// What one feed buffers for its watchers: seconds of many changes. The node cuts off a watcher that falls further
/// behind.
pub(crate) const FEED_BYTES_MAX: usize = 4 << 20;

/// What all feeds buffer together. Beyond it, the node cuts off slow watchers.
pub(crate) const FEEDS_BYTES_MAX: usize = 128 << 20;

/// A response up to this size is a short one: one of the largest instances, or a page of some hundred usual ones.
pub(crate) const SHORT_RESPONSE_BYTES_MAX: usize = 768 << 10;

/// All short responses that the node builds, or that clients have not read yet. The kernel takes most of them at once.
pub(crate) const SHORT_RESPONSES_BYTES_MAX: usize = 16 << 20;

/// A response up to this size is a medium one: a page of a thousand usual instances.
pub(crate) const MEDIUM_RESPONSE_BYTES_MAX: usize = 2 << 20;

/// All medium responses.
pub(crate) const MEDIUM_RESPONSES_BYTES_MAX: usize = 24 << 20;

/// All larger responses. A tenant's half is enough for three of the largest pages, and the whole for the longest
/// list while it grows.
pub(crate) const LARGE_RESPONSES_BYTES_MAX: usize = 104 << 20;

/// All long parts of snapshots that watchers have not read yet.
pub(crate) const SNAPSHOT_PARTS_BYTES_MAX: usize = 8 << 20;

/// The memory of all answers that clients share, also of earlier ones that some clients still read. It is enough for
/// several lists of 10,000 instances.
pub(crate) const ANSWERS_BYTES_MAX: usize = 32 << 20;

/// Replaces [`ANSWERS_BYTES_MAX`] if that is more, because a larger registry has longer lists, and a larger machine.
pub(crate) const ANSWERS_BYTES_PER_INSTANCE: usize = 1_280;

/// The memory of all pages that clients share for a moment, also of earlier ones that some clients still read.
pub(crate) const PAGES_BYTES_MAX: usize = 8 << 20;

/// What protocols prepared for short answers: the addresses of some thousand services.
pub(crate) const PREPARED_BYTES_MAX: usize = 16 << 20;

/// Questions for which the node remembers the last change, or a tally. Each takes some hundred bytes.
pub(crate) const QUESTIONS_MAX: usize = 8_192;

/// Shared answers, in all formats. Each takes some hundred bytes besides its body.
pub(crate) const ANSWERS_MAX: usize = 2 * QUESTIONS_MAX;

/// Each backup reads the disk, buffers some MiB, and keeps an old state of the registry alive.
pub(crate) const BACKUPS_MAX: usize = 2;

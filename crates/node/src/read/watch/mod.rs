//! Watches: each watcher gets the changes of the registry that match its query, in their order.
//!
//! One task, the [`Hub`], reads the changes. All watchers with the same query share one feed. The hub judges and
//! encodes a change once for each feed, and skips feeds that the change cannot concern. A feed buffers a limited
//! number of changes, and each watcher has a position in it. The node cuts off a watcher that falls behind the
//! buffer, and informs it.
//!
//! A [`Watcher`] has three phases. First it reads the matching instances at one revision, page by page. Then it reads
//! the changes since that revision, or since its resume point, from the registry's history. At last it follows its
//! feed. Each phase starts at the revision where the previous one ended. So a watcher gets every change once.
//!
//! Each watcher runs in the task that serves its client, so a slow client delays no other. If a client has an event
//! stream and reads in time, the hub does not wake that task. It writes the changes directly to the client's
//! connection (`rollcall_net::client_stream`). Watchers of a `group` share the framed bytes.
//!
//! A watcher can also ask for other clusters' instances. It reads all of them from the registry, and then their
//! changes (`foreign`). These have no revision in this registry, so they arrive between its changes. The feeds do not
//! contain them, so watchers with and without them share feeds.
//!
//! An [`Encoding`] can ask for a base with each change, so that its events leave out what the watcher has (`bases`).
//!
//! Read in this order: `change`, `feed`, `group`, `hub`, `watcher`, `foreign`, then `bases`, `start`, `wait`, `limiter`
//! and `leaderless`.

mod bases;
mod change;
mod feed;
mod foreign;
mod group;
mod hub;
mod leaderless;
mod limiter;
mod start;
mod wait;
mod watcher;

use std::sync::Arc;

use rollcall_registry::{Filter, Instance, TenantId};

pub use crate::access::StreamEnd;
pub use bases::{Bases, is_same_text};
use change::SharedEncoding;
pub(crate) use change::classify;
pub use change::{Change, Encoding};
pub use feed::Changes;
pub(crate) use hub::Hub;
pub use limiter::WatcherLimits;
pub(crate) use limiter::{WatcherLimiter, WatcherPermit};
pub use start::{Start, Watch, WatchConnection, WatchRequest};
pub use watcher::{SnapshotItem, WatchEvent};

/// Determines the changes that a watcher gets. Watchers with equal queries share a feed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct FeedQuery {
    tenant: TenantId,
    /// An instance must match one of these.
    filters: Arc<[Filter]>,
    encoding: SharedEncoding,
    /// Whether a change of the load alone is an event.
    with_loads: bool,
}

impl FeedQuery {
    fn matches(&self, instance: &Instance) -> bool {
        self.filters.iter().any(|filter| filter.matches(instance))
    }
}

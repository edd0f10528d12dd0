//! How a caller starts to watch.

use std::sync::Arc;

use rollcall_net::client_stream::ClientStream;
use rollcall_registry::{Epoch, Filter, Revision};
use rollcall_replica::{Consistency, Freshness};
use tokio_util::sync::CancellationToken;

use super::change::{Encoding, SharedEncoding};
use super::watcher::{StartPoint, WatchEvent, Watcher};
use super::{FeedQuery, WatcherPermit};
use crate::access::{StreamEnd, StreamGuard};
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;

/// What to watch, and how.
#[derive(Clone)]
pub struct WatchRequest {
    /// An instance must match one of these, and be visible to the caller. Never empty.
    pub filters: Vec<Filter>,
    pub start: Start,
    /// How fresh the node's state must be at the start.
    pub consistency: Consistency,
    /// Whether to watch other clusters' instances too.
    pub federated: bool,
    /// If absent, the watch returns the changes themselves.
    pub encoding: Option<Arc<dyn Encoding>>,
    /// The node may write encoded changes directly to this connection while the watcher waits. [`Watch::next`] does
    /// not return them then. The connection's own task must call [`ClientStream::mark_busy`] for each event that it gets.
    pub client_stream: Option<ClientStream>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// With the instances that match now.
    Now,
    /// After a revision. The epoch defaults to the current one.
    After { epoch: Option<Epoch>, revision: Revision },
}

/// Counts as a watcher while a connection is open. It ends by a [`StreamEnd`].
pub struct WatchConnection {
    stream_guard: StreamGuard,
    _permit: WatcherPermit,
}

impl WatchConnection {
    /// Cancelled when the connection must end.
    pub fn stop(&self) -> &CancellationToken {
        self.stream_guard.stop()
    }

    /// Waits until the connection must end, and returns the reason.
    pub async fn ended(&self) -> StreamEnd {
        self.stream_guard.ended().await
    }

    /// The same for a long poll. At a node without a leader it ends as if its time were up, so that the client gets an
    /// answer that says how old it is.
    pub(crate) async fn poll_ended(&self) -> Result<bool, Error> {
        match self.ended().await {
            StreamEnd::NoLeader => Ok(false),
            end => Err(end.into()),
        }
    }
}

/// Ends when it is dropped, or by a [`StreamEnd`].
pub struct Watch {
    watcher: Watcher,
    pub freshness: Freshness,
    /// None if a [`WatchConnection`] guards the stream.
    _stream_guard: Option<StreamGuard>,
}

impl Watch {
    /// Waits for the next event. Returns None at the end. Safe to cancel.
    pub async fn next(&mut self) -> Option<WatchEvent> {
        self.watcher.next().await
    }

    /// Lets a bookmark follow as soon as the watcher has all changes.
    pub fn request_bookmark(&mut self) {
        self.watcher.request_bookmark();
    }

    /// The epoch of the revisions.
    pub fn epoch(&self) -> Epoch {
        self.watcher.epoch()
    }

    /// The revision of the snapshot, or the resume point.
    pub fn start_revision(&self) -> Revision {
        self.watcher.start_revision()
    }
}

impl Node {
    /// Opens a connection for several watches.
    pub fn open_watch_connection(&self, by: &Caller) -> Result<WatchConnection, Error> {
        let permit = self.running(by).watcher_limiter.acquire(by)?;
        Ok(WatchConnection { stream_guard: self.stream_guards().guard(by, self.draining()), _permit: permit })
    }

    /// Starts a watch, after this node has reached the resume point.
    pub async fn watch(&self, by: &Caller, request: WatchRequest) -> Result<Watch, Error> {
        let stream_guard = self.stream_guards().guard(by, self.draining());
        let watch = self.watch_within(by, request, stream_guard.stop().clone()).await?;
        Ok(Watch { _stream_guard: Some(stream_guard), ..watch })
    }

    /// Like [`Self::watch`], on a connection of the caller, and until `stop`.
    pub async fn watch_within(
        &self,
        by: &Caller,
        request: WatchRequest,
        stop: CancellationToken,
    ) -> Result<Watch, Error> {
        let WatchRequest { mut filters, start, mut consistency, federated, encoding, client_stream } = request;
        let running = self.running(by);
        let permit = running.watcher_limiter.acquire(by)?;
        let start_point = match start {
            Start::Now => StartPoint::Now,
            Start::After { epoch, revision } => {
                consistency.min_revision = consistency.min_revision.max(Some(revision));
                consistency.epoch = epoch.or(consistency.epoch);
                StartPoint::After(revision)
            }
        };
        let freshness = self.wait_for_unless_draining(by, consistency).await?;
        filters.iter_mut().for_each(|filter| filter.viewer = by.viewer.clone());
        let query = FeedQuery {
            tenant: by.tenant.clone(),
            filters: filters.into(),
            encoding: SharedEncoding(encoding),
            with_loads: true,
        };
        let watcher = running
            .hub
            .watch(query, start_point, permit, stop)?
            .federated(federated)
            .write_directly_to(client_stream);
        Ok(Watch { watcher, freshness, _stream_guard: None })
    }
}

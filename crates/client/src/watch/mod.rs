//! Watches: streams of changes that reconnect by themselves.
//!
//! [`InstanceWatch`] is the public type. `session` follows the registry over many connections, `better_node` leaves a
//! stale node, `progress` knows how new the delivered state is, `federated` compares the instances of other clusters,
//! `bases` completes short events, and `sse` parses Server-Sent Events.

mod bases;
mod better_node;
mod federated;
mod progress;
mod session;
mod sse;

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::stream::{self, Stream, StreamExt};
use rollcall_api::{Instance, InstanceUpdate, ResumePoint};

use crate::client::Client;
use crate::error::Error;
use crate::query::WatchQuery;
pub(crate) use progress::{DataAge, Floor};
use session::Session;

/// An event of a [`InstanceWatch`].
#[derive(Debug)]
#[non_exhaustive]
pub enum InstanceEvent {
    /// The events from here up to `Synced` replace everything before. This is the first event, unless the watch
    /// starts after a revision. It comes again whenever the watch cannot continue from its last revision.
    Init { cause: InitCause },
    /// An instance that matches when the watch starts.
    Present(Box<Instance>),
    /// All matching instances have been delivered. Changes follow.
    Synced(ResumePoint),
    /// A matching instance was registered or changed, or no longer matches.
    Changed(Box<InstanceUpdate>),
    /// All changes up to this point have been delivered. Comes at least every ten seconds, so that the resume point
    /// stays recent even if nothing changes.
    Bookmark(ResumePoint),
    /// The connection is lost, or no node has accepted the first one yet. The watch keeps trying, and will skip or
    /// repeat no change. This event only tells people and programs that the known state may be out of date.
    /// It comes once more if the watch then has to wait for a new token in the client's file.
    Interrupted { error: Error },
    /// The watch has a connection again, to this endpoint. Or it has left a stale node for this one.
    Resumed { endpoint: String },
}

/// Why a watch delivers all matching instances again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InitCause {
    /// The watch has just started.
    Start,
    /// The connection broke before all matching instances had arrived.
    Incomplete,
    /// The history no longer has the changes after the last revision. Or the registry was restored from a backup, or
    /// the endpoint leads to another cluster. Some changes are lost. Instances that do not follow now are gone.
    HistoryGone,
}

impl InitCause {
    /// The cause as one word, such as `history_gone`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Incomplete => "incomplete",
            Self::HistoryGone => "history_gone",
        }
    }
}

/// A stream of all changes that match some filters.
///
/// It delivers every change once and in order, over any number of connections and nodes. If it cannot, it starts
/// again with all matching instances ([`InstanceEvent::Init`]).
///
/// The watch reconnects for as long as it takes if a node ends, falls silent, or refuses for now. Any other error is
/// its last item. It reads only while it is polled, over one connection. A node disconnects a client that reads too
/// slowly; the watch then continues where it was.
///
/// At a stale node, the watch moves to a current or newer one as soon as there is one. It never starts again with an
/// older state than it has delivered.
///
/// With
/// [`WatchQuery::federated`] it also delivers changes of other clusters' instances, in the order of each cluster. If changes happened during an interruption, or faster than the client read, it delivers only the difference. These changes have no resume points. If several clusters have an instance with the same id, each is delivered, with its `origin`.
#[must_use = "a watch does nothing unless polled"]
pub struct InstanceWatch {
    events: Pin<Box<dyn Stream<Item = EventWithPoint> + Send>>,
    resume_point: Option<ResumePoint>,
}

/// An event, and the resume point after it.
type EventWithPoint = (Result<InstanceEvent, Error>, Option<ResumePoint>);

impl InstanceWatch {
    /// Opens a watch. If no node accepts it for now, its first event says why.
    pub(crate) async fn open(client: Client, query: &WatchQuery) -> Result<Self, Error> {
        let mut session = Session::new(client, query, DataAge::default());
        session.open().await?;
        Ok(Self::new(session))
    }

    /// Creates a watch that connects when it is first polled. It asks for short events, so the query must start with a
    /// snapshot.
    pub(crate) fn for_directory(client: Client, query: &WatchQuery, age: DataAge) -> Self {
        Self::new(Session::new(client, query, age).with_short_events())
    }

    fn new(session: Session) -> Self {
        let resume_point = session.resume_point();
        let events = stream::unfold(session, async |mut session| {
            let event = session.next().await?;
            Some(((event, session.resume_point()), session))
        });
        Self { events: Box::pin(events.fuse()), resume_point }
    }

    /// Returns the next event. None after an error.
    ///
    /// # Errors
    /// Only errors that a retry cannot fix: invalid filters, missing permission, or a response that this client
    /// cannot parse.
    pub async fn next(&mut self) -> Option<Result<InstanceEvent, Error>> {
        std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// The point from which another watch, at any node, can continue without missing or repeating a change. None
    /// until all matching instances have been delivered.
    pub fn resume_point(&self) -> Option<ResumePoint> {
        self.resume_point
    }
}

impl Stream for InstanceWatch {
    type Item = Result<InstanceEvent, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.events.as_mut().poll_next(context).map(|item| {
            let (event, resume_point) = item?;
            self.resume_point = resume_point;
            Some(event)
        })
    }
}

impl fmt::Debug for InstanceWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InstanceWatch").field("resume_point", &self.resume_point).finish_non_exhaustive()
    }
}

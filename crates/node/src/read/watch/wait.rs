//! Long polls: a client waits for the next change of its matches, and then asks for all of them.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use rollcall_registry::{Filter, Revision, State};
use rollcall_replica::{BarrierError, Consistency};
use tokio::time::Instant;

use super::change::{Change, Encoding, SharedEncoding};
use super::feed::Fetched;
use super::watcher::EVENT_BYTES_MAX;
use super::{FeedQuery, WatchConnection};
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::read::answers::Question;
use crate::time::Moment;

/// How long a node may take to reach a revision that the client got from another node. Usually it takes milliseconds.
const LAG_MAX: Duration = Duration::from_secs(1);

/// The waiting clients need to know only that something has changed.
struct NoContent;

impl Encoding for NoContent {
    fn encode(&self, _: &Change<'_>, _: &Moment) -> Bytes {
        Bytes::new()
    }
}

static NO_CONTENT: LazyLock<Arc<dyn Encoding>> = LazyLock::new(|| Arc::new(NoContent));

impl Node {
    /// Waits until a matching instance changes after `after`, at most until `until`. Returns whether one did. Returns
    /// true at once if that already happened, or if the history no longer tells. The same holds if this node does not
    /// reach `after` soon, as after a restore. A change of the load alone counts only if the filter selects by load.
    ///
    /// Pass the revision of the last answer, so that no change between the answer and the wait is lost. The client
    /// counts as a watcher while it waits. The wait fails when the node shuts down, or when the caller's credentials
    /// become invalid.
    pub async fn wait_for_change(
        &self,
        by: &Caller,
        filter: Filter,
        after: Revision,
        until: Instant,
    ) -> Result<bool, Error> {
        let connection = self.open_watch_connection(by)?;
        tokio::select! {
            changed = self.wait_for_change_within(&connection, by, filter, after, until) => changed,
            ended = connection.poll_ended() => ended,
        }
    }

    /// Like [`Self::wait_for_change`], for a stream that waits again and again. Its connection counts as the watcher.
    /// This wait does not end with the connection, so the stream must also watch [`WatchConnection::ended`].
    pub async fn wait_for_change_within(
        &self,
        _: &WatchConnection,
        by: &Caller,
        filter: Filter,
        after: Revision,
        until: Instant,
    ) -> Result<bool, Error> {
        let running = self.running(by);
        let reached = Consistency { min_revision: Some(after), ..Consistency::default() };
        match running.replica.barrier(reached, until.min(Instant::now() + LAG_MAX)).await {
            Ok(_) => {}
            Err(BarrierError::RevisionNotReached { .. }) => return Ok(true),
            Err(error) => return Err(error.into()),
        }
        let epoch = running.replica.registry().read(State::epoch);
        let question = Question::new(by.tenant.clone(), Filter { viewer: by.viewer.clone(), ..filter });
        // All clients with the same filter share one feed, whatever their names are. The feed only wakes them. The
        // history tells which changes each of them may see.
        let of_all = question.of_all_viewers();
        let query = FeedQuery {
            tenant: by.tenant.clone(),
            filters: [of_all.filter().clone()].into(),
            encoding: SharedEncoding(Some(NO_CONTENT.clone())),
            with_loads: of_all.filter().reads_load(),
        };
        let (mut subscription, _) = running.hub.join(&query, after);
        // The subscription begins before the search, so no change is lost between them.
        while !self.answers().has_changed(&running.replica, &question, &of_all, after) {
            loop {
                match subscription.reader.fetch(EVENT_BYTES_MAX) {
                    Fetched::Commits(_) => break,
                    // After a restore, the history says nothing about the earlier answer.
                    Fetched::Lost if running.replica.registry().read(State::epoch) != epoch => return Ok(true),
                    Fetched::Lost => {
                        subscription = running.hub.join(&query, after).0;
                        break;
                    }
                    Fetched::UpToDate(_) => {}
                }
                let next = subscription.reader.wait_for_changes(None);
                if tokio::time::timeout_at(until, next).await.is_err() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

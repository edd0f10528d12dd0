//! Lets a follower that has just started catch up at once.
//!
//! After a failed attempt, openraft waits for up to a second before it sends entries to a follower again. Empty appends
//! do not wait, and the answer to one shows a new process.

use std::sync::Arc;

use crate::core::Core;

pub(crate) async fn drive(core: Arc<Core>) {
    while let Some(started) = core.stop.run_until_cancelled(core.network.started()).await {
        // Other tasks report that openraft has stopped.
        if core.raft.trigger().reset_backoff([started]).await.is_err() {
            return;
        }
    }
}

//! Looks for a current or newer node, while a watch keeps its stream at a stale one.

use reqwest::Response;
use tokio::time::Instant;

use crate::attempt::Times;
use crate::client::Client;
use crate::endpoint::Endpoint;
use crate::request::Request;
use crate::response::Reply;
use crate::staleness::{COMPARE_TIME, Shown, best};

pub(super) struct Search {
    pub(super) client: Client,
    pub(super) endpoints: Vec<Endpoint>,
    /// What the watch has delivered.
    pub(super) stale: Shown,
    /// Opens a stream with the changes after that.
    pub(super) resume: Request,
    pub(super) snapshot: Request,
}

/// An open stream at a better node.
pub(super) struct Better {
    pub(super) endpoint: Endpoint,
    pub(super) response: Response,
    pub(super) is_snapshot: bool,
}

impl Search {
    pub(super) async fn run(self) -> Option<Better> {
        let (mut stale_too, mut without_history) = (Vec::new(), Vec::new());
        for reply in self.ask(&self.endpoints, &self.resume).await {
            match reply.shown() {
                Some(shown) if !shown.is_same_cluster(&self.stale) => {}
                Some(shown) if shown.is_stale() => stale_too.push(reply.at),
                Some(_) => return self.move_to(reply, false),
                None if reply.code() == Some("revision_compacted") => without_history.push(reply.at),
                None => {}
            }
        }
        if let Some(reply) = best(self.ask(&without_history, &self.snapshot).await, &self.stale) {
            let is_newer = |shown: &Shown| (shown.epoch, shown.revision) > (self.stale.epoch, self.stale.revision);
            if reply.shown().is_some_and(|shown| !shown.is_stale() || is_newer(&shown)) {
                return self.move_to(reply, true);
            }
        }
        // A resumed stream names the revision at which it starts, not the node's. Only a newer node accepts this one.
        let next = self.stale.revision.saturating_add(1);
        let newer = self.resume.clone().query(vec![("min_revision", next.to_string())]);
        self.move_to(best(self.ask(&stale_too, &newer).await, &self.stale)?, false)
    }

    async fn ask(&self, endpoints: &[Endpoint], request: &Request) -> Vec<Reply<Response>> {
        // No caller waits for this, so a slow connection gets the whole timeout.
        let times = Times::new(COMPARE_TIME, Instant::now() + self.client.timeout());
        self.client.ask_all(endpoints, request, &self.stale, times).await
    }

    fn move_to(&self, reply: Reply<Response>, is_snapshot: bool) -> Option<Better> {
        let (endpoint, response) = self.client.accept(reply).into_result().ok()?;
        self.client.prefer(&endpoint);
        Some(Better { endpoint, response, is_snapshot })
    }
}

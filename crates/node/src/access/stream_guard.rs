//! Knows the open streams, and ends them. Many last longer than their token, or than the node has a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rollcall_net::connections::ClientConnection;
use rollcall_registry::{AccessTokenId, ClusterTime, State};
use tokio_util::sync::CancellationToken;

use super::bindings::Bindings;
use super::enforcement::auth_has_begun;
use super::jwt::LEEWAY_S;
use super::principal::Credential;
use super::unauthorized;
use crate::caller::Caller;
use crate::error::Error;
use crate::node::shutting_down;

/// Why a node ends a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamEnd {
    Shutdown,
    /// The caller's credentials are no longer valid.
    Revoked,
    /// Another node may have newer changes.
    NoLeader,
    /// The stream was opened while the cluster required no token.
    AuthBegan,
}

impl From<StreamEnd> for Error {
    fn from(end: StreamEnd) -> Self {
        match end {
            StreamEnd::Shutdown => shutting_down(),
            StreamEnd::Revoked => unauthorized("token_invalid", "the token has expired or was revoked"),
            StreamEnd::AuthBegan => auth_has_begun(),
            StreamEnd::NoLeader => Self::NotReady(vec![("leader", "no leader is known".to_owned())]),
        }
    }
}

/// All open streams. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct StreamGuards(Arc<Mutex<Streams>>);

#[derive(Default)]
struct Streams {
    last_id: u64,
    by_id: BTreeMap<u64, Arc<Stream>>,
}

struct Stream {
    credential: Option<Credential>,
    is_unchecked: bool,
    connection: Option<ClientConnection>,
    stop: CancellationToken,
    /// Not set if the node shuts down.
    end: OnceLock<StreamEnd>,
}

impl Stream {
    fn end(&self, end: StreamEnd) {
        self.end.get_or_init(|| end);
        self.stop.cancel();
    }
}

/// Belongs to one stream, which drops it when it ends.
pub(crate) struct StreamGuard {
    id: u64,
    stream: Arc<Stream>,
    all: StreamGuards,
}

impl StreamGuards {
    /// Guards a stream. It also ends with `shutdown`.
    pub(crate) fn guard(&self, by: &Caller, shutdown: &CancellationToken) -> StreamGuard {
        let stream = Arc::new(Stream {
            credential: by.identity.principal().map(|principal| principal.credential),
            is_unchecked: by.identity.is_unchecked(),
            connection: by.connection().cloned(),
            stop: shutdown.child_token(),
            end: OnceLock::new(),
        });
        let mut streams = self.0.lock();
        streams.last_id += 1;
        let id = streams.last_id;
        streams.by_id.insert(id, stream.clone());
        StreamGuard { id, stream, all: self.clone() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().by_id.is_empty()
    }

    /// The tokens that have an open stream.
    pub(super) fn tokens(&self) -> BTreeSet<AccessTokenId> {
        let token = |stream: &Arc<Stream>| match stream.credential? {
            Credential::Token { id, .. } => Some(id),
            Credential::Jwt { .. } | Credential::Bound { .. } => None,
        };
        self.0.lock().by_id.values().filter_map(token).collect()
    }

    pub(crate) fn ids(&self) -> Vec<u64> {
        self.0.lock().by_id.keys().copied().collect()
    }

    /// Ends a stream so that its client tries another node. Its connection ends too: behind a load balancer, the next
    /// stream on it would reach this node again.
    pub(crate) fn send_away(&self, id: u64) {
        if let Some(stream) = self.0.lock().by_id.get(&id) {
            stream.connection.iter().for_each(ClientConnection::close);
            stream.end(StreamEnd::NoLeader);
        }
    }

    /// Ends the streams whose credentials are no longer valid, or that now need some.
    pub(super) fn revoke(&self, state: &State, bindings: &Bindings, now: ClusterTime) {
        let now_s = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        for stream in self.0.lock().by_id.values() {
            if stream.is_unchecked && state.requires_auth() {
                stream.end(StreamEnd::AuthBegan);
            }
            let Some(credential) = &stream.credential else { continue };
            let is_valid = match credential {
                Credential::Token { id, secret } => state.check_access(*id, secret, now.max(state.now())).is_ok(),
                Credential::Jwt { expires_at_s } => now_s <= expires_at_s.saturating_add(LEEWAY_S),
                Credential::Bound { expires_at_s, has_leeway, rule } => {
                    let leeway_s = if *has_leeway { LEEWAY_S } else { 0 };
                    now_s <= expires_at_s.saturating_add(leeway_s) && bindings.has_rule(*rule)
                }
            };
            if !is_valid {
                stream.end(StreamEnd::Revoked);
            }
        }
    }
}

impl StreamGuard {
    /// Cancelled when the stream must end.
    pub(crate) fn stop(&self) -> &CancellationToken {
        &self.stream.stop
    }

    pub(crate) async fn ended(&self) -> StreamEnd {
        self.stream.stop.cancelled().await;
        self.stream.end.get().copied().unwrap_or(StreamEnd::Shutdown)
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.all.0.lock().by_id.remove(&self.id);
    }
}

//! Ends streams whose credentials have expired or were revoked. Many streams last longer than a token.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rollcall_registry::{ClusterTime, State};
use tokio_util::sync::CancellationToken;

use super::bindings::Bindings;
use super::jwt::LEEWAY_S;
use super::principal::{Credential, Identity};

/// All open streams of authenticated callers. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct StreamGuards(Arc<Mutex<Streams>>);

#[derive(Default)]
struct Streams {
    last_id: u64,
    by_id: BTreeMap<u64, (Credential, CancellationToken)>,
}

/// Belongs to one stream, which drops it when it ends.
pub(crate) struct StreamGuard {
    stop: CancellationToken,
    registered: Option<(StreamGuards, u64)>,
}

impl StreamGuards {
    /// Guards a stream. It also ends with `parent`.
    pub(crate) fn guard(&self, identity: &Identity, parent: &CancellationToken) -> StreamGuard {
        let stop = parent.child_token();
        let registered = identity.principal().map(|principal| {
            let mut streams = self.0.lock();
            streams.last_id += 1;
            let id = streams.last_id;
            streams.by_id.insert(id, (principal.credential, stop.clone()));
            (self.clone(), id)
        });
        StreamGuard { stop, registered }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().by_id.is_empty()
    }

    /// Ends the streams whose credentials are no longer valid.
    pub(super) fn revoke(&self, state: &State, bindings: &Bindings, now: ClusterTime) {
        let now_s = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        for (credential, stop) in self.0.lock().by_id.values() {
            let is_valid = match credential {
                Credential::Token { id, secret } => state.check_access(*id, secret, now.max(state.now())).is_ok(),
                Credential::Jwt { expires_at_s } => now_s <= expires_at_s.saturating_add(LEEWAY_S),
                Credential::Bound { expires_at_s, has_leeway, rule } => {
                    let leeway_s = if *has_leeway { LEEWAY_S } else { 0 };
                    now_s <= expires_at_s.saturating_add(leeway_s) && bindings.has_rule(*rule)
                }
            };
            if !is_valid {
                stop.cancel();
            }
        }
    }
}

impl StreamGuard {
    /// Cancelled when the stream must end.
    pub(crate) fn stop(&self) -> &CancellationToken {
        &self.stop
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        if let Some((guards, id)) = &self.registered {
            guards.0.lock().by_id.remove(id);
        }
    }
}

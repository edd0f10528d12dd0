//! Which tokens clients still use, so that their end needs a warning.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_api::TOKEN_IN_USE_MS;
use rollcall_registry::access::ACCESS_TOKEN_USE_INTERVAL_MS;
use rollcall_registry::{AccessRole, AccessToken, AccessTokenId, ClusterTime, State};
use rollcall_replica::Replica;

use crate::caller::Caller;
use crate::node::Node;
use crate::read::Reader;

/// The warning comes a week before a token ends. A token with a shorter life was made for one job, and is meant to end.
/// The hour lets `--ttl 7d` count too, although the life is measured by two clocks.
const SHORT_LIFE_MS_MAX: u64 = (7 * 24 + 1) * 3_600_000;

/// Writes wait while the node reads so many instances.
const INSTANCES_PER_STEP: usize = 1_024;

impl Node {
    /// The valid tokens of all tenants that a client has used lately. A short one counts only while it has an instance,
    /// or while its use goes on.
    pub fn tokens_in_use(&self, by: &Caller) -> BTreeSet<AccessTokenId> {
        tokens_in_use(&self.running(by).replica)
    }
}

/// See [`Node::tokens_in_use`].
pub(crate) fn tokens_in_use(replica: &Replica) -> BTreeSet<AccessTokenId> {
    let now = replica.cluster_time();
    let (mut in_use, mut short_tokens) = (BTreeSet::new(), BTreeMap::new());
    replica.read(|state| {
        for token in state.access_tokens().filter(|token| was_used_lately(token, now)) {
            if !is_short(token, state) || has_lasting_use(token, now) {
                in_use.insert(token.id);
            } else if token.role >= AccessRole::Agent {
                short_tokens.insert(token.principal(), token.id);
            }
        }
    });
    // The registry has no index of instances by token.
    let mut after = None;
    while !short_tokens.is_empty() {
        after = replica.read(|state| {
            let mut last = None;
            for instance in state.instances_after(after.as_ref()).take(INSTANCES_PER_STEP) {
                in_use.extend(instance.rare.registered_by().and_then(|principal| short_tokens.remove(principal)));
                last = Some(instance);
            }
            last.map(|instance| instance.key())
        });
        if after.is_none() {
            break;
        }
    }
    in_use
}

fn was_used_lately(token: &AccessToken, now: ClusterTime) -> bool {
    !token.is_over(now) && token.use_noted_at.is_some_and(|at| at.ms_until(now) < TOKEN_IN_USE_MS)
}

/// Whether the registry's record of the token's last use is old enough for a new one.
pub(super) fn is_record_due(token: &AccessToken, now: ClusterTime) -> bool {
    token.use_noted_at.is_none_or(|at| at.ms_until(now) >= ACCESS_TOKEN_USE_INTERVAL_MS)
}

/// The registry records a use only once an hour. So in a token's first hour, a finished job looks like a running
/// program. After that, the record of a running program is never much older than an hour.
fn has_lasting_use(token: &AccessToken, now: ClusterTime) -> bool {
    let first_hour_end = token.created_at.0 + ACCESS_TOKEN_USE_INTERVAL_MS;
    token.used_at.is_some_and(|at| at.0 >= first_hour_end)
        && token.use_noted_at.is_some_and(|at| at.ms_until(now) < 2 * ACCESS_TOKEN_USE_INTERVAL_MS)
}

fn is_short(token: &AccessToken, state: &State) -> bool {
    let life_ms = |end| state.wall_clock().at(end).0.saturating_sub(token.created_at.0);
    token.expires_at.is_some_and(|end| life_ms(end) <= SHORT_LIFE_MS_MAX)
}

#[cfg(test)]
mod tests {
    use rollcall_registry::{Reach, Scopes, SecretDigest, WallTime};

    use super::*;

    #[test]
    fn use_lasts_if_it_was_recorded_lately_and_after_the_first_hour() {
        let lasts = |used_at_minute: u64, now_minute: u64| {
            let token = AccessToken {
                id: AccessTokenId(7),
                secret: SecretDigest([1; 32]),
                former: None,
                reach: Reach::All,
                role: AccessRole::Reader,
                scopes: Scopes::default(),
                expires_at: Some(ClusterTime(86_400_000)),
                description: "".into(),
                created_by: None,
                created_at: WallTime(0),
                rotated_at: None,
                used_at: Some(WallTime(used_at_minute * 60_000)),
                use_noted_at: Some(ClusterTime(used_at_minute * 60_000)),
                revoked_at: None,
            };
            has_lasting_use(&token, ClusterTime(now_minute * 60_000))
        };
        assert!(!lasts(1, 2), "the job may have finished");
        assert!(lasts(61, 62) && lasts(61, 125));
        assert!(!lasts(61, 185), "the program has ended");
    }
}

//! Decides when a member writes a checkpoint: before a restart would have too much to replay, and when the feature
//! level has risen. openraft looks only at the number of log entries.

use std::sync::Arc;
use std::time::Duration;

use rollcall_registry::FeatureLevel;
use tokio::time::{Instant, MissedTickBehavior};

use crate::core::Core;
use crate::membership::{migration, upgrade};

const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// After this many changed instances, a checkpoint is written even if the log has few new entries. Replaying them
/// takes a restarted node about 50 ms, and writing them takes a few MiB.
const UNSAVED_MAX: u64 = 5_000;

/// The same during a mass expiry. Replaying them takes a restarted node some seconds, while the other nodes serve. With
/// a limit of a million, all nodes would write a checkpoint shortly before the last of a million instances expires, and
/// other writes would wait for it.
const UNSAVED_EXPIRING_MAX: u64 = 2_000_000;

/// So many expiries between two checks are a mass expiry. At this rate, a checkpoint would be due each second.
const MASS_EXPIRY_MIN: u64 = 250;

/// A mass expiry is over after this time with fewer.
const CALM_AFTER: Duration = Duration::from_secs(1);

/// Decides whether too much is unsaved.
///
/// A checkpoint stores each instance that a change removed, while the history has the change. In a mass expiry, that is
/// about two seconds. Checkpoints at the usual intervals would write all of these instances, and RocksDB would rewrite
/// its tables again and again, all for nothing. So the checkpoint waits until the mass expiry is over, and writes only
/// what the history still has.
#[derive(Debug, Default)]
struct Unsaved {
    /// All expiries that this node has applied.
    expiries: u64,
    calm_at: Option<Instant>,
}

impl Unsaved {
    /// `changes` is the number of unsaved changes, and `expiries` that of all expiries since the node started.
    fn are_too_many(&mut self, changes: u64, expiries: u64, now: Instant) -> bool {
        let before = std::mem::replace(&mut self.expiries, expiries);
        if expiries.saturating_sub(before) >= MASS_EXPIRY_MIN {
            self.calm_at = Some(now + CALM_AFTER);
        }
        let is_expiring = self.calm_at.is_some_and(|calm_at| now < calm_at);
        changes >= if is_expiring { UNSAVED_EXPIRING_MAX } else { UNSAVED_MAX }
    }
}

/// `saved_level` is the cluster's feature level in the last checkpoint, if there is one.
pub(crate) async fn drive(core: Arc<Core>, mut saved_level: Option<FeatureLevel>) {
    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut unsaved = Unsaved::default();
    loop {
        tokio::select! {
            () = core.stop.cancelled() => return,
            _ = ticks.tick() => {}
        }
        let (changes, tally) = core.registry.read(|state| (state.unsaved(), state.tally()));
        // Instances that stay registered after their lease has expired count too.
        let expiries = tally.expired + tally.lapsed + tally.suspected;
        // Until the level has risen, the operator may go back to a program that cannot read this one's checkpoints.
        let are_too_many = unsaved.are_too_many(changes, expiries, Instant::now()) && !migration::is_pending(&core);
        if (upgrade::has_unsaved_level(&core, &mut saved_level) || are_too_many)
            && let Err(error) = core.raft.trigger().snapshot().await
        {
            tracing::debug!(%error, "cannot start a checkpoint");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_waits_for_the_end_of_a_mass_expiry_but_not_for_ever() {
        let mut unsaved = Unsaved::default();
        let (begun, mut expiries) = (Instant::now(), 0);
        let at = |check: u32| begun + check * CHECK_INTERVAL;
        assert!(!unsaved.are_too_many(UNSAVED_MAX - 1, 0, at(0)));
        assert!(unsaved.are_too_many(UNSAVED_MAX, 0, at(0)));
        for check in 1..=100 {
            // Sometimes the leader proposes no expiry between two checks.
            expiries += if check % 10 == 9 { 0 } else { 4_000 };
            assert!(!unsaved.are_too_many(expiries, expiries, at(check)));
        }
        assert!(unsaved.are_too_many(UNSAVED_EXPIRING_MAX, expiries, at(101)));
        assert!(!unsaved.are_too_many(expiries, expiries, at(119)));
        // Single instances continue to expire.
        assert!(unsaved.are_too_many(expiries, expiries + 10, at(120)));
    }
}

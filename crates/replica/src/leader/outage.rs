//! Notices that the cluster could take no writes for long, and records that before any lease expires (P5).
//!
//! Each node remembers the last moment at which a leader had a quorum. A leader that finds a gap since then records an
//! outage. So does one that knows no such moment, as after a restart of all nodes. Until the record is committed, the
//! leader reports nothing to its followers. So if it fails first, its successor finds the same gap.

use std::sync::Arc;
use std::time::Duration;

use rollcall_registry::Command;
use rollcall_registry::state::OUTAGE_GRACE_MS_MAX;
use tokio::time::Instant;

use crate::core::{Core, LeaderTime};
use crate::membership::migration;
use crate::write::queue::{Haste, Request};

/// An ordinary failover is shorter, and the requests of clients wait for its end.
const GAP_MAX: Duration = Duration::from_secs(3);

/// A record that the leader gave up may still be committed. Each repetition would then use up one of the graces.
const RECORD_TIMEOUT: Duration = Duration::from_secs(60);

/// Until when the cluster is known to have taken writes. Plain state: callers pass the time in.
#[derive(Debug)]
pub(crate) struct Availability {
    gap_max: Duration,
    /// All outages before this moment are recorded.
    known_until: Option<Instant>,
    /// When this leader proposed the entry in flight. A quorum can answer while a disk holds that entry up.
    proposed_at: Option<Instant>,
}

impl Availability {
    /// An idle leader hears from its quorum only once in each `heartbeat_interval`.
    pub(crate) fn new(heartbeat_interval: Duration) -> Self {
        Self { gap_max: GAP_MAX.max(3 * heartbeat_interval), known_until: None, proposed_at: None }
    }

    /// A leader had a quorum at this moment, and had recorded all earlier outages.
    pub(crate) fn confirm(&mut self, at: Instant) {
        self.known_until = self.known_until.max(Some(at));
    }

    /// The leader has its quorum, but writes do not reach it.
    pub(crate) fn forget(&mut self) {
        self.known_until = None;
    }

    /// Forgets what is known from before a suspension of the machine, because no `Instant` counts that time.
    pub(crate) fn forget_unless(&mut self, is_awake_since: impl FnOnce(Instant) -> bool) {
        self.known_until = self.known_until.filter(|known| is_awake_since(*known));
    }

    pub(crate) fn set_proposed_at(&mut self, at: Option<Instant>) {
        self.proposed_at = at;
    }

    /// Notes when a quorum last answered this leader. Returns whether it must record an outage.
    pub(crate) fn note_quorum(&mut self, acked_at: Instant) -> bool {
        let has_gap = self.known_until.is_none_or(|known| acked_at.saturating_duration_since(known) > self.gap_max);
        if !has_gap {
            self.confirm(self.proposed_at.map_or(acked_at, |proposed_at| proposed_at.min(acked_at)));
        }
        has_gap
    }
}

pub(crate) async fn drive(core: Arc<Core>) {
    let recording = async {
        loop {
            core.outage_noticed.notified().await;
            if let Some(time) = core.leader_time().filter(|time| time.is_after_outage) {
                record(&core, time).await;
            }
        }
    };
    core.stop.run_until_cancelled(recording).await;
}

async fn record(core: &Core, time: LeaderTime) {
    // The outage lasts until the nodes take heartbeats.
    if migration::is_pending(core) {
        return core.wait_before_retry(Some(core.node_id)).await;
    }
    let has_effect = core.registry.next_due_by(time.now.plus_ms(OUTAGE_GRACE_MS_MAX)).is_some();
    if has_effect {
        let request = Request { commands: vec![Command::EndOutage], once: Vec::new(), local_only: true };
        if let Err(error) = core.queue.submit_with(request, Haste::AtOnce, Instant::now() + RECORD_TIMEOUT).await {
            tracing::debug!(%error, "cannot record an outage");
            return core.wait_before_retry(Some(core.node_id)).await;
        }
        core.meters.outages.add(1);
        tracing::info!("an outage has ended: each lease gets one TTL for its next heartbeat");
    }
    core.availability.lock().confirm(Instant::now());
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Known until the moment 0.
    fn confirmed(heartbeat_interval_ms: u64) -> (Availability, impl Fn(u64) -> Instant) {
        let (mut availability, start) =
            (Availability::new(Duration::from_millis(heartbeat_interval_ms)), Instant::now());
        assert!(availability.note_quorum(start), "a node that has just started cannot know");
        availability.confirm(start);
        (availability, move |ms| start + Duration::from_millis(ms))
    }

    #[test]
    fn p5_gap_of_more_than_three_seconds_stays_until_it_is_recorded() {
        let (mut availability, at) = confirmed(100);
        assert_eq!([3_000, 6_001, 6_100].map(|ms| availability.note_quorum(at(ms))), [false, true, true]);
        availability.confirm(at(6_150));
        assert!(!availability.note_quorum(at(6_200)));
        availability.forget_unless(|known| known >= at(6_250));
        assert!(availability.note_quorum(at(6_300)), "the machine was suspended");
    }

    #[test]
    fn p5_entry_that_a_disk_holds_up_is_an_outage() {
        let (mut availability, at) = confirmed(100);
        availability.set_proposed_at(Some(at(500)));
        assert_eq!([2_000, 3_500, 3_501].map(|ms| availability.note_quorum(at(ms))), [false, false, true]);
    }

    #[test]
    fn p4_rare_appends_are_no_outage() {
        let (mut availability, at) = confirmed(4_000);
        assert_eq!([6_000, 12_000, 24_001].map(|ms| availability.note_quorum(at(ms))), [false, false, true]);
    }
}

//! Logs who leads, and warns if there is no leader or if members do not answer the leader.
//!
//! A problem is logged once, after it has lasted for a while. Starts and elections need no action by the operator.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rollcall_storage::NodeId;
use tokio::time::{Instant, MissedTickBehavior};

use crate::core::Core;
use crate::integrity::known_commit::LacksCommit;
use crate::leader::hanging_disk;
use crate::membership::autopilot;

const INTERVAL: Duration = Duration::from_secs(1);

/// No restart and no election takes this long.
const WARN_AFTER: Duration = Duration::from_secs(10);
const WARN_AFTER_ROUND_TRIPS: u32 = 40;

#[derive(Default)]
struct PeerWarnings {
    /// The last leader and its term.
    leadership: Option<(u64, NodeId)>,
    /// Whether the missing leader was logged.
    is_leaderless: bool,
    /// Members whose silence was logged.
    silent: BTreeSet<NodeId>,
}

pub(crate) async fn drive(core: Arc<Core>) {
    let warn_after = core.patience().wait(WARN_AFTER, WARN_AFTER_ROUND_TRIPS);
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut warnings, mut last_led_at) = (PeerWarnings::default(), Instant::now());
    loop {
        tokio::select! {
            () = core.stop.cancelled() => return,
            _ = ticks.tick() => {}
        }
        // Its own disk is the cause of all that this node would report.
        if hanging_disk::find(&core).is_some() {
            last_led_at = Instant::now();
            continue;
        }
        match core.leadership() {
            Some(leadership) => {
                last_led_at = Instant::now();
                warnings.report_leader(leadership);
            }
            None if last_led_at.elapsed() >= warn_after => warnings.report_no_leader(&core),
            None => {}
        }
        warnings.report_silent_members(&core, warn_after);
    }
}

impl PeerWarnings {
    fn report_leader(&mut self, (term, leader): (u64, NodeId)) {
        if self.leadership != Some((term, leader)) || self.is_leaderless {
            tracing::info!(leader, term, "the cluster has a leader");
        }
        (self.leadership, self.is_leaderless) = (Some((term, leader)), false);
    }

    fn report_no_leader(&mut self, core: &Core) {
        if !std::mem::replace(&mut self.is_leaderless, true) {
            tracing::warn!(
                "this node hears from no leader: check that most voters run and can connect to each other"
            );
            if let Err(LacksCommit(index)) = core.network.known_commit.check_candidate(core.log_end.last()) {
                tracing::warn!(index, "this node lacks a committed entry, and votes only for a node that has it");
            }
        }
    }

    /// On the leader, logs which members do not answer, and why.
    fn report_silent_members(&mut self, core: &Core, warn_after: Duration) {
        let Some(report) = autopilot::report(core) else { return self.silent.clear() };
        let is_silent = |id: &NodeId| report.findings.iter().any(|finding| finding.node_id == *id);
        self.silent.retain(|id| {
            let goes_on = is_silent(id);
            if !goes_on {
                tracing::info!(node = id, "a node answers again, or was removed");
            }
            goes_on
        });
        for finding in &report.findings {
            if Duration::from_millis(finding.silent_ms) >= warn_after && self.silent.insert(finding.node_id) {
                let why = core.network.last_error(finding.node_id).map(|(_, error)| error.detail);
                tracing::warn!(node = finding.node_id, silent_ms = finding.silent_ms, why, "a node does not answer");
            }
        }
    }
}

//! What the members tell each other about backups. So one node at a time makes them, and each node knows how old the
//! last one is.
//!
//! This is not in the log, because an approximate answer is enough, and a cluster without a quorum has it too.

use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_storage::NodeId;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::core::Core;
use crate::membership::info_timeout;
use crate::peer::PeerRoute;
use crate::replica::Replica;

/// Whether a member can make the next backup. Members prefer the one with the greatest value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BackupDuty {
    /// It has no place for backups, or cannot use it now.
    #[default]
    Unable,
    /// Its last attempt failed, so others go first.
    Spare,
    Able,
    /// It is making a backup.
    Working,
}

/// What a member knows about backups. It has ages and no times, because the members' clocks may differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupReport {
    pub duty: BackupDuty,
    /// The age of the last backup that a member made by itself.
    pub scheduled_age_ms: Option<u64>,
    /// The age of the last backup, also of those that operators made.
    pub age_ms: Option<u64>,
}

impl BackupReport {
    /// The same report after some time.
    #[must_use]
    pub fn after(self, elapsed: Duration) -> Self {
        let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let older = |age_ms: Option<u64>| age_ms.map(|age_ms| age_ms.saturating_add(elapsed_ms));
        Self { duty: self.duty, scheduled_age_ms: older(self.scheduled_age_ms), age_ms: older(self.age_ms) }
    }
}

/// This member's own report.
#[derive(Debug, Default)]
pub(crate) struct OwnReport(Mutex<Option<(BackupReport, Instant)>>);

impl OwnReport {
    pub(crate) fn read(&self) -> BackupReport {
        let set = *self.0.lock();
        set.map(|(report, at)| report.after(at.elapsed())).unwrap_or_default()
    }
}

impl Replica {
    /// Sets what this member tells the others about backups.
    pub fn set_backup_report(&self, report: BackupReport) {
        *self.core.backup_report.0.lock() = Some((report, Instant::now()));
    }

    /// Asks all other members about backups. Leaves out those that do not answer.
    pub async fn backup_reports(&self) -> Vec<(NodeId, BackupReport)> {
        let core: &Core = &self.core;
        let membership = core.metrics().membership_config;
        let others = membership.membership().nodes().filter(|(id, _)| **id != core.node_id);
        let asked = others.map(|(id, member)| async move {
            let asked_at = Instant::now();
            let asked = core.network.call(*id, &member.peer_address, PeerRoute::Backups, (), info_timeout(core));
            let report: BackupReport = asked.await.ok()?;
            // An age may become too high this way, but never too low. Otherwise it would shrink from node to node.
            Some((*id, report.after(asked_at.elapsed())))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }
}

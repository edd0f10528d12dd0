//! The grace that leases and TTL checks get after an outage, in which their heartbeats were refused (P5).
//!
//! An outage moves no deadline. The table only says when each one ended, and the grace follows from that and from the
//! deadline. So an outage costs the same for any number of leases, and a renewal ends a grace without knowing of it.

use std::collections::BTreeMap;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use super::State;
use super::tables::{Row, RowFormat};
use crate::digest::DigestFields;
use crate::ids::ClusterTime;
use crate::tenant_setting::SettingOutcome;

/// The grace is one TTL, but at most this. A client with a longer TTL has time to try again.
pub const OUTAGE_GRACE_MS_MAX: u64 = 300_000;

/// How often a grace begins between two renewals. Repeated outages must not keep a dead instance for ever.
const GRACES_MAX: usize = 3;

/// Many more than can happen within [`GRACES_MAX`] of the longest graces.
const OUTAGES_MAX: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    pub ended_at: ClusterTime,
}

pub(super) type Outages = BTreeMap<ClusterTime, Outage>;

impl Row for Outage {
    const FORMAT: RowFormat = RowFormat { table: "outages", kind: 93, bytes_max: 256 };

    type Key = ClusterTime;

    fn key(&self) -> ClusterTime {
        self.ended_at
    }

    fn key_bytes(key: &ClusterTime) -> Vec<u8> {
        key.0.to_be_bytes().to_vec()
    }

    fn digest(&self, fields: &mut DigestFields) {
        fields.text("outage");
        fields.number(self.ended_at.0);
    }

    fn fault(&self, state: &State) -> Option<&'static str> {
        (self.ended_at > state.now).then_some("it ends in the future")
    }
}

impl State {
    pub(super) fn end_outage(&mut self) -> SettingOutcome {
        let outages = &mut self.tables.outages;
        let changed = outages.put(Outage { ended_at: self.now }).is_none();
        if let Some(oldest) = outages.keys().next().copied().filter(|_| outages.len() > OUTAGES_MAX) {
            outages.take(&oldest);
        }
        SettingOutcome { changed, revision: self.revision }
    }

    /// When a lease or check with this deadline expires. Neither a renewal nor an outage makes that earlier.
    pub(crate) fn with_grace(&self, deadline: ClusterTime, ttl_ms: u32) -> ClusterTime {
        let grace_ms = u64::from(ttl_ms).min(OUTAGE_GRACE_MS_MAX);
        // The grace of an earlier outage ends before the deadline, so it does not count.
        let counts_after = ClusterTime(deadline.0.saturating_sub(grace_ms));
        let counted = self.tables.outages.range((Bound::Excluded(counts_after), Bound::Unbounded)).take(GRACES_MAX);
        counted.last().map_or(deadline, |(ended_at, _)| ended_at.plus_ms(grace_ms))
    }
}

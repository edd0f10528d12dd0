//! Checks that leases last long enough after acknowledged heartbeats.

use std::collections::HashMap;

pub type Lease = (u64, u64);

#[derive(Clone, Copy, Debug)]
struct Renewal {
    ttl_us: u64,
    /// When the last acknowledged heartbeat was sent.
    sent_us: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Leases {
    renewals: HashMap<Lease, Renewal>,
    /// Leases that a client found expired, and when.
    ends: Vec<(Lease, u64)>,
    /// Periods without a quorum, shortened by the most that a leader's clock may skip. They do not overlap.
    outages: Vec<(u64, u64)>,
}

impl Leases {
    /// Records an acknowledged registration or heartbeat that was sent at `sent_us`.
    pub fn record_renewal(&mut self, lease: Lease, ttl_us: u64, sent_us: u64) {
        let known = self.renewals.entry(lease).or_insert(Renewal { ttl_us, sent_us });
        known.sent_us = known.sent_us.max(sent_us);
    }

    /// Records that a client found the lease expired.
    pub fn record_end(&mut self, lease: Lease, ended_us: u64) {
        self.ends.push((lease, ended_us));
    }

    /// Records a period without a quorum. Cluster time stood still, except for one step of the clock.
    pub fn record_outage(&mut self, from_us: u64, until_us: u64, step_max_us: u64) {
        let until_us = until_us.saturating_sub(step_max_us);
        if from_us < until_us {
            self.outages.push((from_us, until_us));
        }
    }

    pub fn faults(&self) -> Vec<String> {
        self.ends.iter().filter_map(|(lease, ended_us)| self.early(*lease, *ended_us)).collect()
    }

    fn early(&self, lease: Lease, ended_us: u64) -> Option<String> {
        let Renewal { ttl_us, sent_us } = *self.renewals.get(&lease)?;
        let overlap = |(from, until): &(u64, u64)| until.min(&ended_us).saturating_sub(*from.max(&sent_us));
        let outage_us: u64 = self.outages.iter().map(overlap).sum();
        let lived_us = ended_us.saturating_sub(sent_us);
        let (key, number) = lease;
        if lived_us < ttl_us {
            let early_ms = (ttl_us - lived_us).div_ceil(1_000);
            return Some(format!("P3: i-{key}: lease {number} ended {early_ms} ms before its time"));
        }
        (lived_us.saturating_sub(outage_us) < ttl_us).then(|| {
            let outage_ms = outage_us / 1_000;
            format!("P5: i-{key}: lease {number} ran out although no quorum ran for {outage_ms} ms of its time")
        })
    }
}

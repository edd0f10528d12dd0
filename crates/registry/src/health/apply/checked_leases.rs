//! Keeps a lease that a check renews from expiring only because no node ran that check (P5, P18).
//!
//! The node that should run it may be down, and a lease can be shorter than it takes to notice that. So before each
//! expiry, the leader renews the due leases whose check has not failed.

use std::collections::{BTreeMap, BTreeSet};

use super::check_rows::CheckKey;
use crate::command::{Command, LeaseSet};
use crate::health::checks::UNNAMED_CHECK;
use crate::ids::{ClusterTime, LeaseId};
use crate::instance::Instance;
use crate::state::State;

/// The renewals of one log entry. Other writes wait for them.
const RENEWALS_MAX: usize = 4_096;

/// Has each lease that a check renews, no later than it runs out. Nodes may have different times, and leases that
/// have ended meanwhile.
pub(crate) type CheckedLeases = BTreeSet<(ClusterTime, LeaseId)>;

impl State {
    /// Must follow the beginning of each lease.
    pub(crate) fn note_lease(&mut self, instance: &Instance, deadline: ClusterTime) {
        self.checked_leases.extend(instance.has_renewing_check().then_some((deadline, instance.lease)));
    }

    /// What the leader must apply before an expiry up to this time, until nothing is left. It changes no outcome.
    pub fn renewals_without_failure(&mut self, up_to: ClusterTime) -> Vec<Command> {
        let (mut spared, mut later) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        let mut count = 0;
        while count < RENEWALS_MAX
            && let Some((_, lease)) = self.checked_leases.first().copied().filter(|(at, _)| *at <= up_to)
        {
            self.checked_leases.pop_first();
            let Some(entry) =
                self.lease_slot(lease).map(|slot| self.entry(slot)).filter(|it| it.instance.lease == lease)
            else {
                continue;
            };
            let due = self.expires_at(entry);
            if entry.instance.has_lease() && due > up_to {
                later.push((due, lease));
            } else if entry.instance.has_lease() && !self.has_failed(&entry.instance) {
                spared.entry(entry.instance.tenant.clone()).or_default().push(lease);
                count += 1;
                later.push((due, lease));
            } else {
                // The lease runs out, or has done so. If the instance returns, it gets a whole TTL.
                later.push((self.now.plus_ms(entry.ttl_ms.into()), lease));
            }
        }
        self.checked_leases.extend(later);
        spared
            .into_iter()
            .map(|(tenant, all)| Command::Renew { tenant, leases: LeaseSet::new(all), by: None })
            .collect()
    }

    /// Whether the nodes have found that the renewing check fails, or that none of them can run it.
    fn has_failed(&self, instance: &Instance) -> bool {
        let is_silent = self.tables.silences.contains_key(&CheckKey::of(instance, UNNAMED_CHECK));
        let has_bad_result =
            instance.rare.checks().unnamed().is_some_and(|it| self.renews_lease(instance, it.state) != Some(true));
        (is_silent || has_bad_result) && !self.has_checks_off(&instance.tenant)
    }
}

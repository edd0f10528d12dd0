//! Keeps the leader from expiring a lease only because no node ran its check (P5, P18).
//!
//! The node that should check an instance may be down, and a lease can be shorter than it takes to notice that. So if a
//! renewal is overdue, the leader holds rounds for the check itself. The lease expires only if the check has failed.
//! Otherwise the leader renews it at its deadline, because all later expiries would have to wait too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_registry::{
    CheckScope, ClusterTime, Command, Instance, LeaseId, LeaseSet, State, TenantChecks, TenantId,
};

use super::Ms;
use super::prober::Prober;
use super::target::{CheckId, Origin, Target, Wanted};
use crate::plan::Plan;

/// The slowest round ends within this time.
const LEAD_MS_MAX: u64 = 30_000;

/// How far expiry may go beyond the time of a decision. A lease that was not overdue then, or was not registered yet,
/// lasts longer.
const HORIZON_MS: u64 = 700;

const LEASES_PER_COMMAND: usize = 512;

/// The leases that checks renew. Every node follows them, so that a new leader need not scan the registry.
#[derive(Debug, Default)]
pub struct Guard {
    /// How long before its deadline each is overdue, and its place in `by_time`.
    leases: BTreeMap<LeaseId, (u64, ClusterTime)>,
    /// When they are overdue, unless they were renewed since they were last read.
    by_time: BTreeSet<(ClusterTime, LeaseId)>,
}

pub struct Overdue {
    instance: Arc<Instance>,
    deadline: ClusterTime,
    setting: Option<TenantChecks>,
}

impl Guard {
    pub fn add(&mut self, instance: &Instance) {
        // A tenant's setting can only shorten the interval, or forbid the check.
        if !instance.is_lapsed()
            && let Some(plan) = Plan::for_instance(instance, None).filter(|plan| plan.renews)
        {
            // The regular check may be late by a quarter of the spare time.
            let spare_ms = u64::from(instance.registration.ttl_ms().saturating_sub(plan.interval_ms));
            self.put(instance.lease, (spare_ms * 3 / 4).min(LEAD_MS_MAX), ClusterTime(0));
        }
    }

    fn put(&mut self, lease: LeaseId, lead_ms: u64, overdue_at: ClusterTime) {
        self.remove(lease);
        self.leases.insert(lease, (lead_ms, overdue_at));
        self.by_time.insert((overdue_at, lease));
    }

    /// Returns whether the lease was guarded.
    pub fn remove(&mut self, lease: LeaseId) -> bool {
        self.leases.remove(&lease).is_some_and(|(_, at)| self.by_time.remove(&(at, lease)))
    }

    /// The leases that are overdue unless they were renewed.
    pub fn doubtful(&self, now: ClusterTime) -> Vec<LeaseId> {
        self.by_time.iter().take_while(|(at, _)| *at <= now).map(|(_, lease)| *lease).collect()
    }

    /// Which of these are overdue indeed.
    pub fn overdue(&mut self, state: &State, now: ClusterTime, doubtful: &[LeaseId]) -> Vec<Overdue> {
        let overdue = |lease: &LeaseId| {
            let (instance, deadline, lead_ms) =
                (state.holder(*lease)?, state.deadline(*lease)?, self.leases.get(lease)?.0);
            if deadline > now.plus_ms(lead_ms) {
                self.put(*lease, lead_ms, ClusterTime(deadline.0 - lead_ms));
                return None;
            }
            Some(Overdue {
                instance: instance.clone(),
                deadline,
                setting: state.tenant_settings().checks(&instance.tenant),
            })
        };
        doubtful.iter().filter_map(overdue).collect()
    }
}

/// What the leader must do about all overdue leases at one moment.
#[derive(Debug)]
pub struct Decision {
    at: ClusterTime,
    /// No later deadline may take effect.
    pub expiry_limit: ClusterTime,
    /// These have reached their deadline without a failed check.
    spared: BTreeMap<TenantId, Vec<LeaseId>>,
}

impl Decision {
    pub fn new(at: ClusterTime) -> Self {
        Self { at, expiry_limit: at.plus_ms(HORIZON_MS), spared: BTreeMap::new() }
    }

    /// Also has the prober check these instances.
    pub fn add(&mut self, prober: &mut Prober, now: Ms, leases: &[Overdue]) {
        for Overdue { instance, deadline, .. } in leases.iter().filter(|lease| !may_expire(prober, now, lease)) {
            self.expiry_limit = self.expiry_limit.min(ClusterTime(deadline.0.saturating_sub(1)));
            if *deadline <= self.at {
                self.spared.entry(instance.tenant.clone()).or_default().push(instance.lease);
            }
        }
    }

    pub fn spared(&self) -> usize {
        self.spared.values().map(Vec::len).sum()
    }

    /// After an error, the next decision names the same leases again.
    pub fn renewals(&self) -> Vec<Command> {
        let parts =
            self.spared.iter().flat_map(|(tenant, all)| all.chunks(LEASES_PER_COMMAND).map(move |it| (tenant, it)));
        parts
            .map(|(tenant, part)| Command::Renew {
                tenant: tenant.clone(),
                leases: LeaseSet::new(part.to_vec()),
                by: None,
            })
            .collect()
    }
}

fn may_expire(prober: &mut Prober, now: Ms, Overdue { instance, setting, .. }: &Overdue) -> bool {
    if setting.is_some_and(|it| it.scope == CheckScope::Nobody) || !prober.has_checks_on() {
        prober.targets.remove_guest(instance.lease);
        return false;
    }
    // Protection decides when it leaves.
    if !instance.has_lease() {
        return true;
    }
    let (check, is_awake) = (CheckId::of(instance, Origin::Registration(instance.lease)), prober.is_awake(now));
    let new = || {
        let mut wanted = Wanted::of_registration(instance, Plan::for_instance(instance, *setting)?);
        wanted.is_urgent = true;
        Some(Target::new(check.key.clone(), wanted, now))
    };
    // A check that has just moved here waits for its phase, so a guest has the first result sooner.
    let has_guest = prober.targets.has_guest(instance.lease);
    let is_ahead = |own: &&Target| own.last.is_some() || (own.due <= now && !has_guest);
    let target = match prober.targets.find(&check).filter(is_ahead) {
        Some(own) => Some(own),
        // A result that is too late for this deadline counts for the next.
        None => prober.targets.guest(instance.lease, now + Ms::from(instance.registration.ttl_ms()), new),
    };
    let Some(Target { plan, last, .. }) = target else { return true };
    let verdict = instance.rare.observed().map(|observed| observed.verdict);
    match last.filter(|_| is_awake) {
        Some(Ok(finding)) => !plan.renews_after(finding.result),
        // With this verdict, the registry turns the instance offline, but keeps it.
        Some(Err(_)) => verdict.is_some_and(|verdict| verdict.is_obstacle()),
        None => verdict.is_some_and(|verdict| !verdict.is_obstacle() && !plan.renews_after(verdict)),
    }
}

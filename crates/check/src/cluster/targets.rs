//! The checks of a node, and when each needs attention.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_registry::{Subject, TenantId};
use smallvec::SmallVec;

use super::Ms;
use super::target::{CheckId, Key, Target, TargetId, Wanted};

/// At the shortest interval, this is far more than a node can check.
pub const TARGETS_MAX: usize = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Insertion {
    Accepted,
    /// The node has its maximum, so it leaves out checks of the tenant with the most.
    Full,
}

#[derive(Debug, Default)]
struct TenantTargets {
    count: usize,
    /// With the number of the scan that last set them. No list is empty.
    by_key: BTreeMap<Key, (SmallVec<TargetId, 2>, u64)>,
}

#[derive(Debug)]
pub struct Targets {
    /// With their places in `alarms`.
    by_id: BTreeMap<TargetId, (Box<Target>, Option<Ms>)>,
    tenants: BTreeMap<TenantId, TenantTargets>,
    alarms: BTreeSet<(Ms, TargetId)>,
    last_id: TargetId,
    max: usize,
    /// The number of the current scan of the registry.
    scan: u64,
    /// How many checks were left out since that scan began.
    pub(super) refused: usize,
}

impl Targets {
    pub(super) fn new(max: usize) -> Self {
        let (by_id, tenants, alarms) = Default::default();
        Self { by_id, tenants, alarms, last_id: 0, max, scan: 0, refused: 0 }
    }

    /// The size of the node's share.
    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    /// Whether a refused check would have room now.
    pub fn has_room_again(&self) -> bool {
        self.refused > 0 && self.count() < self.max
    }

    /// Sets all checks of an instance or machine. One whose version and plan are still the same keeps its results.
    pub fn set(&mut self, key: (TenantId, Subject), mut wanted: Vec<Wanted>, now: Ms) -> Insertion {
        let (mut ids, key, refused) = (self.take(&key), Key::new(key), self.refused);
        let is_same =
            |target: &Target, wanted: &Wanted| wanted.is_version(&target.check) && *target.plan == wanted.plan;
        ids.retain(|id| {
            let is_kept = wanted.iter().any(|wanted| is_same(&self.by_id[id].0, wanted));
            if !is_kept {
                // A changed check has the state of the former one until its first result.
                wanted.iter_mut().for_each(|it| it.is_urgent |= it.id == self.by_id[id].0.check.id);
                self.drop_target(*id);
            }
            is_kept
        });
        for wanted in wanted {
            if let Some(kept) = ids.iter().copied().find(|id| wanted.is_version(&self.by_id[id].0.check)) {
                self.keep(kept, &wanted, now);
            } else if self.make_room(&key.0, ids.len()) {
                ids.push(self.add(Target::new(key.clone(), wanted, now)));
            }
        }
        if !ids.is_empty() {
            let tenant = self.tenants.entry(key.0.clone()).or_default();
            tenant.count += ids.len();
            tenant.by_key.insert(key, (ids, self.scan));
        }
        if self.refused == refused { Insertion::Accepted } else { Insertion::Full }
    }

    fn keep(&mut self, id: TargetId, wanted: &Wanted, now: Ms) {
        let Some((target, _)) = self.by_id.get_mut(&id) else { return };
        if target.note_restart(wanted, now) {
            let due = target.due;
            self.set_alarm(id, Some(due));
        }
    }

    /// `more` of the tenant's checks are not listed at the moment.
    fn make_room(&mut self, tenant: &TenantId, more: usize) -> bool {
        if self.count() < self.max {
            return true;
        }
        self.refused += 1;
        let own = self.tenants.get(tenant).map_or(0, |own| own.count) + more;
        let largest = self.tenants.values_mut().max_by_key(|other| other.count);
        let Some(largest) = largest.filter(|largest| largest.count > own + 1) else { return false };
        let mut last = largest.by_key.last_entry().expect("the tenant has checks");
        let id = last.get_mut().0.pop().expect("no list is empty");
        if last.get().0.is_empty() {
            last.remove();
        }
        largest.count -= 1;
        self.drop_target(id);
        true
    }

    fn add(&mut self, target: Target) -> TargetId {
        self.last_id += 1;
        self.alarms.insert((target.due, self.last_id));
        let alarm = Some(target.due);
        self.by_id.insert(self.last_id, (Box::new(target), alarm));
        self.last_id
    }

    fn take(&mut self, key: &(TenantId, Subject)) -> SmallVec<TargetId, 2> {
        let Some(tenant) = self.tenants.get_mut(&key.0) else { return SmallVec::new() };
        let (ids, _) = tenant.by_key.remove(key).unwrap_or_default();
        tenant.count -= ids.len();
        if tenant.count == 0 {
            self.tenants.remove(&key.0);
        }
        ids
    }

    fn drop_target(&mut self, id: TargetId) {
        self.set_alarm(id, None);
        self.by_id.remove(&id);
    }

    pub fn remove(&mut self, key: &(TenantId, Subject)) {
        self.take(key).into_iter().for_each(|id| self.drop_target(id));
    }

    /// Begins a scan of the registry. Checks that are not set again before its end are removed.
    pub fn begin_scan(&mut self) {
        (self.scan, self.refused) = (self.scan + 1, 0);
    }

    pub fn end_scan(&mut self) {
        let all = self.tenants.values().flat_map(|tenant| &tenant.by_key);
        let stale: Vec<_> = all.filter(|(_, (_, scan))| *scan != self.scan).map(|(key, _)| key.clone()).collect();
        stale.iter().for_each(|key| self.remove(key));
    }

    /// The next target whose alarm has come.
    pub(super) fn next_alarm(&mut self, now: Ms) -> Option<TargetId> {
        let (_, id) = *self.alarms.first().filter(|(at, _)| *at <= now)?;
        self.set_alarm(id, None);
        Some(id)
    }

    pub(super) fn set_alarm(&mut self, id: TargetId, at: Option<Ms>) {
        let Some((_, alarm)) = self.by_id.get_mut(&id) else { return };
        if let Some(before) = std::mem::replace(alarm, at) {
            self.alarms.remove(&(before, id));
        }
        self.alarms.extend(at.map(|at| (at, id)));
    }

    pub(super) fn get(&mut self, id: TargetId) -> Option<&mut Target> {
        self.by_id.get_mut(&id).map(|(target, _)| &mut **target)
    }

    pub(super) fn find(&self, check: &CheckId) -> Option<&Target> {
        let (ids, _) = self.tenants.get(&check.key.0)?.by_key.get(&check.key)?;
        ids.iter().map(|id| &*self.by_id[id].0).find(|target| target.check == *check)
    }

    pub(super) fn all(&mut self) -> impl Iterator<Item = (TargetId, &mut Target)> {
        self.by_id.iter_mut().map(|(id, (target, _))| (*id, &mut **target))
    }
}

#[cfg(test)]
mod tests {
    use rollcall_registry::{Check, CheckState, WallTime};

    use super::super::simulation::{definition, plan_of};
    use super::*;

    fn set(targets: &mut Targets, tenant: &str, checks: &[(&str, u64)], now: Ms) -> Insertion {
        let wanted = checks.iter().map(|&(id, version)| {
            let definition = definition(id, 1_000).into();
            let check = Check { version, ..Check::new(definition, CheckState::Passing, "", WallTime(0)) };
            Wanted::new(&check, plan_of(&check))
        });
        targets.set((TenantId::parse(tenant).unwrap(), Subject::Machine("m".into())), wanted.collect(), now)
    }

    fn ids(targets: &Targets) -> Vec<TargetId> {
        targets.by_id.keys().copied().collect()
    }

    #[test]
    fn named_checks_come_and_go_one_by_one() {
        let mut targets = Targets::new(9);
        set(&mut targets, "a", &[("kept", 1), ("changed", 1), ("removed", 1)], 0);
        set(&mut targets, "a", &[("kept", 1), ("changed", 2)], 0);
        assert_eq!(ids(&targets), [1, 4]);
        assert_eq!([targets.next_alarm(0), targets.next_alarm(0)], [Some(4), None]);
        targets.begin_scan();
        targets.end_scan();
        assert_eq!((targets.count(), targets.tenants.len(), targets.alarms.len()), (0, 0, 0));
    }

    #[test]
    fn p10_full_node_leaves_out_checks_of_the_largest_tenant() {
        let (mut targets, five) = (Targets::new(4), ["1", "2", "3", "4", "5"].map(|id| (id, 1)));
        for tenant in ["a", "b", "a"] {
            assert_eq!(set(&mut targets, tenant, &five, 0), Insertion::Full);
        }
        assert_eq!((ids(&targets), targets.has_room_again()), (vec![1, 2, 5, 6], false));
        assert_eq!(set(&mut targets, "a", &[], 0), Insertion::Accepted);
        assert!(targets.has_room_again());
        targets.begin_scan();
        assert!(!targets.has_room_again());
    }

    #[test]
    fn handover_postpones_no_check() {
        let due = |now| {
            let mut targets = Targets::new(1);
            set(&mut targets, "a", &[("c", 1)], now);
            targets.get(1).unwrap().due
        };
        assert_eq!([1, 500, 1_000].map(|later| due(due(0) + later)), [due(0) + 1_000; 3]);
    }
}

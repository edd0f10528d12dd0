//! The latest changes of the registry. Watchers get their events from here, and queries can read an earlier revision.
//!
//! The history has a size limit. It follows from the log, so no digest includes it. Checkpoints store it, so that it
//! survives a restart.
//!
//! If instances report their load, nearly all changes are of that alone. Readers can skip those at no cost.
//!
//! This file has the ring of all tenants' latest changes. Then read [`record`], [`earlier`] and [`usage`] for what a
//! change costs, [`shares`] for which changes are dropped, and [`of_tenant`] for what the readers of one tenant get.

mod earlier;
mod of_tenant;
mod record;
mod shares;
mod usage;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub(crate) use earlier::EarlierVersion;
pub use of_tenant::TenantHistory;
pub use record::{Change, ChangeKind};
pub(crate) use record::{Loads, Record};
pub use shares::Floor;
use shares::{Share, Spared};
pub(crate) use usage::Form;
pub use usage::HistoryLimits;
use usage::Usage;

use crate::ids::{PrincipalId, Revision, TenantId, WallTime};
use crate::instance::Instance;

#[derive(Debug)]
pub(crate) struct History {
    limits: HistoryLimits,
    form: Form,
    /// The ring: all changes after `floor`, without a gap.
    records: VecDeque<Record>,
    floor: Floor,
    /// The revisions of all records in the ring but those of the load alone.
    except_loads: VecDeque<Revision>,
    /// The principals that made changes, by revision. Most changes of a busy registry have none, so they are not in
    /// the records.
    principals: VecDeque<(Revision, PrincipalId)>,
    /// Why operators ended maintenance and drains, by revision.
    lift_reasons: VecDeque<(Revision, Box<str>)>,
    /// Of each tenant that has a change here.
    shares: BTreeMap<TenantId, Share>,
    /// The floor of the tenants without a share.
    floor_of_others: Floor,
    in_ring: Usage,
    in_spared: Usage,
}

/// The item of a revision in a list that is sorted by revision.
fn item_at<T>(items: &VecDeque<(Revision, T)>, revision: Revision) -> Option<&T> {
    let at = items.binary_search_by_key(&revision, |(revision, _)| *revision).ok()?;
    items.get(at).map(|(_, item)| item)
}

impl History {
    /// An empty history. The tenants in `floors` must get a change, and all others begin at `floor_of_others`.
    pub(crate) fn new(
        limits: HistoryLimits,
        form: Form,
        floors: BTreeMap<TenantId, Floor>,
        floor_of_others: Floor,
    ) -> Self {
        Self {
            limits,
            form,
            records: VecDeque::new(),
            floor: floors.values().copied().fold(floor_of_others, Floor::max),
            except_loads: VecDeque::new(),
            principals: VecDeque::new(),
            lift_reasons: VecDeque::new(),
            shares: floors.into_iter().map(|(tenant, floor)| (tenant, Share::new(floor))).collect(),
            floor_of_others,
            in_ring: Usage::default(),
            in_spared: Usage::default(),
        }
    }

    /// Whether a stored change is after the floor of its tenant.
    pub(crate) fn expects(&self, revision: Revision, record: &Record) -> bool {
        revision > self.floor() || self.shares.get(record.tenant()).is_some_and(|own| revision > own.floor.revision)
    }

    /// Adds the next change. After the ring's floor, no revision may be left out.
    pub(crate) fn push(&mut self, revision: Revision, record: Record) {
        if revision <= self.floor() {
            return self.spare(Spared { revision, record, principal: None, lift_reason: None });
        }
        let next = self.floor().0 + self.records.len() as u64 + 1;
        assert_eq!(revision.0, next, "a change was recorded twice or not at all");
        self.count(&record);
        if !record.is_load_only() {
            self.except_loads.push_back(revision);
        }
        self.records.push_back(record);
    }

    /// Adds who made the last change.
    pub(crate) fn note_principal(&mut self, revision: Revision, principal: PrincipalId) {
        self.principals.push_back((revision, principal));
    }

    pub(crate) fn principal(&self, change: &Change<'_>) -> Option<&PrincipalId> {
        item_at(&self.principals, change.revision)
            .or_else(|| self.spared(change.instance(), change.revision)?.principal.as_ref())
    }

    /// Adds why an operator ended maintenance or a drain by the last change.
    pub(crate) fn note_lift_reason(&mut self, revision: Revision, reason: Box<str>) {
        self.lift_reasons.push_back((revision, reason));
    }

    pub(crate) fn lift_reason(&self, change: &Change<'_>) -> Option<&str> {
        let reason = item_at(&self.lift_reasons, change.revision)
            .or_else(|| self.spared(change.instance(), change.revision)?.lift_reason.as_ref());
        reason.map(|reason| &**reason)
    }

    fn in_ring(&self, revision: Revision) -> Option<&Record> {
        let place = revision.0.checked_sub(self.floor().0 + 1)?;
        self.records.get(usize::try_from(place).ok()?)
    }

    fn spared(&self, instance: &Instance, revision: Revision) -> Option<&Spared> {
        self.shares.get(&instance.tenant)?.spared_at(revision)
    }

    /// The change that made a version of an instance.
    fn record_of(&self, version: &Instance) -> Option<&Record> {
        self.in_ring(version.revision).or_else(|| Some(&self.spared(version, version.revision)?.record))
    }

    /// The time at which a version of an instance began, and the version before it. None if the history no longer has
    /// that change.
    pub(crate) fn origin_of(&self, version: &Instance) -> Option<(WallTime, Option<&Arc<Instance>>)> {
        self.record_of(version).map(|record| (record.wall, record.before.as_ref()))
    }

    /// The history has the changes of all tenants after this revision.
    pub(crate) fn floor(&self) -> Revision {
        self.floor.revision
    }

    pub(crate) fn floor_of_others(&self) -> Floor {
        self.floor_of_others
    }

    /// The changes of all tenants after `revision`, in order. None if some of them have left the ring.
    pub(crate) fn after(
        &self,
        revision: Revision,
        loads: Loads,
    ) -> Option<impl DoubleEndedIterator<Item = Change<'_>>> {
        Some(self.records_after(revision, loads)?.map(|(revision, record)| record.change(revision)))
    }

    /// All changes after `revision` that the history has. Only those of each tenant are in order.
    pub(crate) fn all_after(&self, revision: Revision) -> impl DoubleEndedIterator<Item = Change<'_>> {
        let spared = self.shares.keys().flat_map(move |tenant| self.of(tenant).spared_after(revision));
        let in_ring = self.records_after(revision.max(self.floor()), Loads::Included).into_iter().flatten();
        spared.chain(in_ring).map(|(revision, record)| record.change(revision))
    }

    /// Like [`Self::after`], as stored.
    pub(crate) fn records_after(
        &self,
        revision: Revision,
        loads: Loads,
    ) -> Option<impl DoubleEndedIterator<Item = (Revision, &Record)> + ExactSizeIterator> {
        let start = usize::try_from(revision.0.checked_sub(self.floor().0)?).ok()?;
        let places = match loads {
            Loads::Included => start..self.records.len(),
            Loads::Skipped => self.except_loads.partition_point(|known| *known <= revision)..self.except_loads.len(),
        };
        let first = self.floor().0 + 1;
        Some(places.map(move |place| {
            let revision = match loads {
                Loads::Included => Revision(first + place as u64),
                Loads::Skipped => self.except_loads[place],
            };
            (revision, &self.records[(revision.0 - first) as usize])
        }))
    }

    /// Undoes the last changes of an instance, as long as they are of the load alone and later than `revision`.
    pub(crate) fn before_loads<'a>(
        &'a self,
        mut instance: &'a Arc<Instance>,
        revision: Revision,
    ) -> &'a Arc<Instance> {
        while instance.revision > revision
            && let Some(record) = self.record_of(instance).filter(|record| record.is_load_only())
            && let Some(before) = &record.before
        {
            instance = before;
        }
        instance
    }

    /// The version that the instance's id had at `revision`. None if the id was registered later. The history must
    /// still hold all changes of the tenant after `revision`.
    pub(crate) fn version_at<'a>(
        &'a self,
        mut instance: &'a Arc<Instance>,
        revision: Revision,
    ) -> Option<&'a Arc<Instance>> {
        while instance.revision > revision {
            instance = self.record_of(instance).expect("the history has the tenant's changes").before.as_ref()?;
        }
        Some(instance)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::mark::Mark;
    use crate::{InstanceId, Registration, ServiceName};

    #[test]
    fn revision_at_a_time_is_known_while_no_later_change_was_dropped() {
        let limits = HistoryLimits { changes_max: 3, ..HistoryLimits::default() };
        let mut history = History::new(limits, Form::ByTenant, BTreeMap::new(), Floor::default());
        let (id, name) = (InstanceId::parse("i").unwrap(), ServiceName::parse("web").unwrap());
        let instance = Arc::new(Instance::for_test("t", &Registration::new(id, name, "http://a", 1_000)));
        let record =
            |wall| Record::new(ChangeKind::Expired, WallTime(wall), [Some(instance.clone()), None], Mark::default());
        let known = |history: &History| {
            [0, 9, 10, 15, 20, 99].map(|time| Some(history.of(&instance.tenant).revision_at(WallTime(time))?.0))
        };
        assert_eq!(known(&history), [Some(0); 6]);
        for (n, wall) in [10, 10, 20].into_iter().enumerate() {
            history.push(Revision(n as u64 + 1), record(wall));
        }
        assert_eq!(known(&history), [Some(0), Some(0), Some(2), Some(2), Some(3), Some(3)]);
        history.push(Revision(4), record(20));
        history.drop_oldest();
        assert_eq!(known(&history), [None, None, Some(2), Some(2), Some(4), Some(4)], "one change at 10 was dropped");
        history.push(Revision(5), record(30));
        history.push(Revision(6), record(30));
        history.drop_oldest();
        assert_eq!(known(&history), [None, None, None, None, Some(4), Some(6)]);
    }
}

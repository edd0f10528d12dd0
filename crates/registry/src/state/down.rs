//! The services that have lost their last serving instance by a failure.
//!
//! This follows from the changes, so no digest and no checkpoint has it, and no outcome depends on it. A node that
//! starts derives it from the history. Only [dismissals](super::dismissals) are stored.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::State;
use crate::history::{Change, ChangeKind, Loads};
use crate::ids::{Revision, TenantId, WallTime};
use crate::index::property::Property;
use crate::instance::Instance;
use crate::query::filter::Filter;
use crate::query::matches::Matches;
use crate::registration::Status;
use crate::trouble::{Cause, START_MS_MAX, marks};
use crate::visibility::Viewer;

/// A service may never return. After a day, an operator should have seen it.
pub const DOWN_MS_MAX: u64 = 86_400_000;

/// Some fleets have a name for each job. The oldest failures of a tenant make room for new ones.
const TENANT_SERVICES_MAX: usize = 1_000;

/// The limit for all tenants together. Each failure counts with its instance and the second size, so up to 16,000 fit.
const BYTES_MAX: usize = 64 << 20;
const BYTES_BESIDE_INSTANCE: usize = 4 << 10;

/// How many services that have lost an instance are remembered at least. A restart follows its stop closely.
const SERVED_MAX: usize = 10_000;

/// An instance that deregisters within this time after it has reported an error was stopping.
const LAST_REPORT_MS: u64 = 10_000;

/// The last time that a service went down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Down {
    /// Its last instance, as the failure left it.
    pub instance: Arc<Instance>,
    pub cause: Cause,
    pub revision: Revision,
    pub since: WallTime,
    /// Whether it had been down before.
    pub is_repeated: bool,
    pub end: Option<DownEnd>,
    /// Until when a reported error may turn out to be a part of a start or a stop. None for the other causes.
    grace_ends_at: Option<WallTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DownEnd {
    pub by: EndedBy,
    /// The first revision that is known to come no earlier.
    pub revision: Revision,
    pub at: WallTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndedBy {
    Serving,
    /// The reported error was a part of an orderly stop.
    Stop,
    Dismissal,
}

impl Down {
    pub fn service(&self) -> &str {
        self.instance.registration().name
    }

    pub fn lasts(&self, now: WallTime) -> bool {
        self.end.is_none() && now.0 < self.since.0.saturating_add(DOWN_MS_MAX)
    }

    fn bytes(&self) -> usize {
        BYTES_BESIDE_INSTANCE + self.instance.bytes()
    }

    /// Whether it may still turn out to be a part of an orderly start or stop.
    pub fn may_be_orderly(&self, now: WallTime) -> bool {
        self.grace_ends_at.is_some_and(|end| now <= end)
    }

    /// The lowest is forgotten first.
    fn importance(&self) -> (bool, Revision) {
        (self.end.is_none(), self.revision)
    }
}

type Services = BTreeMap<Box<str>, Down>;

/// Those that have ended stay too, so that a new leader can end their alerts.
#[derive(Debug, Default)]
pub(super) struct DownServices {
    tenants: BTreeMap<TenantId, Services>,
    bytes: usize,
    /// The hashes of the services in which an instance has ceased to serve. Once the first set is full, it replaces the
    /// second.
    served: [BTreeSet<u64>; 2],
}

impl DownServices {
    fn begin(&mut self, mut down: Down) {
        let own = self.tenants.entry(down.instance.tenant.clone()).or_default();
        down.is_repeated = own.contains_key(down.service());
        self.bytes += down.bytes();
        self.bytes -= own.insert(down.service().into(), down).map_or(0, |before| before.bytes());
        if own.len() > TENANT_SERVICES_MAX {
            self.bytes -= forget_a_tenth(own);
        }
        if self.bytes > BYTES_MAX {
            self.shrink_largest_tenants();
        }
    }

    /// One tenant's failures must not end the alerts of a smaller one. Frees a tenth, because it reads all failures.
    fn shrink_largest_tenants(&mut self) {
        let mut tenants: Vec<_> = self.tenants.values_mut().collect();
        let mut largest: BinaryHeap<(usize, usize)> =
            tenants.iter().map(|own| own.values().map(Down::bytes).sum()).zip(0..).collect();
        while self.bytes > BYTES_MAX / 10 * 9 {
            let (bytes, at) = largest.pop().expect("some tenant has the bytes");
            let freed = forget_a_tenth(tenants[at]);
            self.bytes -= freed;
            largest.push((bytes - freed, at));
        }
        self.tenants.retain(|_, own| !own.is_empty());
    }

    fn note_served(&mut self, instance: &Instance) {
        if self.served[0].len() >= SERVED_MAX {
            self.served = [BTreeSet::new(), std::mem::take(&mut self.served[0])];
        }
        self.served[0].insert(service_hash(instance));
    }

    fn last(&self, instance: &Instance) -> Option<&Down> {
        self.tenants.get(&instance.tenant)?.get(instance.registration().name)
    }

    fn unended(&mut self, instance: &Instance) -> Option<&mut Down> {
        let down = self.tenants.get_mut(&instance.tenant)?.get_mut(instance.registration().name)?;
        down.end.is_none().then_some(down)
    }
}

/// Returns the bytes that this frees. Forgetting one at a time would need an index.
fn forget_a_tenth(own: &mut Services) -> usize {
    let mut all: Vec<_> = own.values().map(Down::importance).collect();
    let tenth = all.len() / 10;
    let last = *all.select_nth_unstable(tenth).1;
    let freed = own.values().filter(|down| down.importance() <= last).map(Down::bytes).sum();
    own.retain(|_, down| down.importance() > last);
    freed
}

fn service_of(instance: &Instance) -> (&TenantId, &str) {
    (&instance.tenant, instance.registration().name)
}

fn service_hash(instance: &Instance) -> u64 {
    xxh3_64_with_seed(instance.registration().name.as_bytes(), xxh3_64(instance.tenant.as_str().as_bytes()))
}

impl State {
    /// The last failure of each service of a tenant, by name. See [`Down::lasts`].
    pub fn downs_of(&self, tenant: &TenantId) -> impl Iterator<Item = Down> + use<'_> {
        let own = self.down.tenants.get(tenant).into_iter().flat_map(BTreeMap::values);
        own.map(|down| Down { end: self.dismissal_of(down).or(down.end), ..down.clone() })
    }

    /// The tenants for which [`Self::downs_of`] has something.
    pub fn tenants_with_downs(&self) -> impl Iterator<Item = &TenantId> {
        self.down.tenants.keys()
    }

    fn offered(&self, tenant: &TenantId, service: &str, viewer: &Viewer) -> Matches<'_> {
        let (names, statuses) = (vec![service.into()], vec![Status::Active, Status::Degraded]);
        self.find(tenant, &Filter { names, statuses, viewer: viewer.clone(), ..Filter::default() })
    }

    /// How many instances of a service are active or degraded.
    pub fn count_offered(&self, tenant: &TenantId, service: &str, viewer: &Viewer) -> u64 {
        self.offered(tenant, service, viewer).len()
    }

    /// The same without those that stop.
    pub fn count_serving(&self, tenant: &TenantId, service: &str, viewer: &Viewer) -> u64 {
        let is_stopping = |slot| self.instance(slot).is_stopping();
        self.offered(tenant, service, viewer).except(Property::LabelKey(marks::STOPPING), is_stopping).len()
    }

    /// Follows the changes after a revision: those of one log entry, or the whole history.
    pub(super) fn note_down_services(&mut self, after: Revision) {
        if after == self.revision {
            return;
        }
        let mut failures = self.last_failures(after);
        for change in self.history.after(after, Loads::Skipped).into_iter().flatten() {
            if let Some(before) =
                change.before.filter(|it| it.serves() && !change.after.is_some_and(|it| it.serves()))
            {
                self.down.note_served(before);
            }
            let end = |by| Some(DownEnd { by, revision: change.revision, at: change.wall });
            if let Some(down) = failures.pop_if(|down| down.revision == change.revision) {
                if self.is_outage(&change) {
                    self.down.begin(down);
                }
            } else if let Some(down) = self.down.unended(change.instance()) {
                if change.after.is_some_and(|after| after.serves()) {
                    down.end = end(EndedBy::Serving);
                } else if change.kind == ChangeKind::Deregistered
                    && change.instance().created_revision == down.instance.created_revision
                    && change.instance().crash().is_none()
                    && down.may_be_orderly(change.wall)
                {
                    down.end = end(EndedBy::Stop);
                }
            }
        }
    }

    /// Whether a failure that leaves a service without a serving instance begins an outage. A first start never does.
    fn is_outage(&self, failure: &Change<'_>) -> bool {
        let (last, now) = (self.down.last(failure.instance()), failure.wall);
        if failure.is_failed_start() {
            // A restart has brought a broken release. Its further crashes belong to the same outage.
            let has_served = self.down.served.iter().any(|set| set.contains(&service_hash(failure.instance())));
            return has_served && !last.is_some_and(|last| last.lasts(now));
        }
        // An instance with a `health_check` is offered until its first result. If that fails, the service was not back.
        let is_recent = |end: DownEnd| end.by == EndedBy::Serving && now.0 < end.at.0.saturating_add(START_MS_MAX);
        !self.is_start(failure) || last.and_then(|last| last.end).is_some_and(is_recent)
    }

    /// The failures that left a service without a serving instance, the latest first. It counts back from the present.
    fn last_failures(&self, after: Revision) -> Vec<Down> {
        let changes = || self.history.after(after, Loads::Skipped).into_iter().flatten();
        let (mut serving, mut failures) = (BTreeMap::new(), Vec::new());
        for change in changes().filter(|change| change.failure().is_some()) {
            let (tenant, name) = service_of(change.instance());
            serving.entry((tenant, name)).or_insert_with(|| self.count_serving(tenant, name, &Viewer::All));
        }
        // A count falls by at most one with each change.
        serving.retain(|_, count| *count < self.revision.0 - after.0);
        if serving.is_empty() {
            return failures;
        }
        for change in changes().rev() {
            if serving.get(&service_of(change.instance())) == Some(&0)
                && let Some(cause) = change.failure()
            {
                let (instance, revision, since) = (change.instance().clone(), change.revision, change.wall);
                let grace_ends_at = (cause == Cause::Report).then(|| {
                    let after_last_report = WallTime(since.0.saturating_add(LAST_REPORT_MS));
                    self.registered_error_counts_at(&instance).unwrap_or(after_last_report)
                });
                failures.push(Down {
                    instance,
                    cause,
                    revision,
                    since,
                    is_repeated: false,
                    end: None,
                    grace_ends_at,
                });
            }
            for (side, step) in [(change.before, 1), (change.after, -1)] {
                if let Some(count) = side.filter(|it| it.serves()).and_then(|it| serving.get_mut(&service_of(it))) {
                    *count = count.saturating_add_signed(step);
                }
            }
        }
        failures
    }
}

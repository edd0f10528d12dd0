//! The tenants of a cluster, for operators of all of them.

use rollcall_registry::{Down, Filter, Quota, Revision, State, Status, TenantId, Usage};

use crate::caller::Caller;
use crate::node::Node;
use crate::read::groups::StatusCounts;
use crate::read::readers::pause;

/// How many of a tenant's services that are down an overview names.
const DOWN_NAMED_MAX: usize = 10;

/// How many tenants to read under one lock.
const TENANTS_TOGETHER: usize = 256;

/// What is wrong in a tenant.
#[derive(Clone, Debug)]
pub struct Trouble {
    pub tenant: TenantId,
    pub statuses: StatusCounts,
    /// The latest first.
    pub down: Vec<Down>,
    pub down_count: usize,
}

/// What a tenant has and may use.
#[derive(Clone, Debug)]
pub struct TenantOverview {
    pub tenant: TenantId,
    /// All its instances, also those that only their owners may see.
    pub statuses: StatusCounts,
    pub quota: Option<Quota>,
    pub usage: Usage,
    /// Its watchers at this node.
    pub watchers: usize,
}

#[derive(Clone, Debug)]
pub struct TenantPage {
    /// Sorted by name.
    pub tenants: Vec<TenantOverview>,
    /// The number of all tenants.
    pub total: u64,
    pub revision: Revision,
}

impl Node {
    /// Lists the tenants that were created, or have instances or quotas, after a name and at most `limit`. Only for
    /// callers that may read all tenants. Call [`Self::wait_for`] first.
    pub fn tenants(&self, by: &Caller, after: Option<&TenantId>, limit: usize) -> TenantPage {
        let watchers = &self.running(by).watcher_limiter;
        self.read(by, |view| {
            let state = view.state;
            let overview = |tenant: &TenantId| {
                let statuses = count_statuses(state, tenant);
                let (quota, usage) = (state.quota(tenant), state.usage(tenant));
                TenantOverview { tenant: tenant.clone(), statuses, quota, usage, watchers: watchers.count(tenant) }
            };
            let tenants = state.tenants_after(after).take(limit).map(overview).collect();
            TenantPage { tenants, total: state.tenants_len(), revision: state.revision() }
        })
    }

    /// Returns up to `limit` tenants with trouble, first those with a service that is down, and the number of all. Empty
    /// unless the caller may read all tenants. Call [`Self::wait_for`] first.
    pub async fn tenants_trouble(&self, by: &Caller, limit: usize) -> (Vec<Trouble>, usize) {
        let is_unwell = |state: &State, tenant: &TenantId| {
            [Status::Degraded, Status::Error, Status::Offline].iter().any(|it| state.count_status(tenant, *it) > 0)
        };
        let mut unwell = self.tenants_where(by, is_unwell).await;
        let mut found = Vec::new();
        let with_downs: Vec<_> = self.read(by, |view| view.state.tenants_with_downs().into_iter().cloned().collect());
        for caller in with_downs.iter().filter_map(|tenant| by.in_tenant(tenant)) {
            let mut down = self.read(&caller, |view| view.down_services(Filter::default()));
            if !down.is_empty() {
                let down_count = down.len();
                down.truncate(DOWN_NAMED_MAX);
                found.push((caller.tenant, down, down_count));
            }
            pause().await;
        }
        unwell.retain(|tenant| found.binary_search_by(|(other, ..)| other.cmp(tenant)).is_err());
        let total = found.len() + unwell.len();
        let all = found.into_iter().chain(unwell.into_iter().map(|tenant| (tenant, Vec::new(), 0))).take(limit);
        let with_counts = |state: &State, (tenant, down, down_count)| Trouble {
            statuses: count_statuses(state, &tenant),
            tenant,
            down,
            down_count,
        };
        (self.read(by, |view| all.map(|it| with_counts(view.state, it)).collect()), total)
    }

    /// The listed tenants that fit, by name. Empty unless the caller's rights are for all tenants.
    pub(crate) async fn tenants_where(&self, by: &Caller, fits: impl Fn(&State, &TenantId) -> bool) -> Vec<TenantId> {
        let (mut found, mut after) = (Vec::new(), None);
        while by.reaches_all_tenants() {
            after = self.read(by, |view| {
                let part: Vec<_> = view.state.tenants_after(after.as_ref()).take(TENANTS_TOGETHER).collect();
                found.extend(part.iter().copied().filter(|tenant| fits(view.state, tenant)).cloned());
                part.last().copied().cloned()
            });
            if after.is_none() {
                break;
            }
            pause().await;
        }
        found
    }
}

fn count_statuses(state: &State, tenant: &TenantId) -> StatusCounts {
    let mut statuses = StatusCounts::default();
    for status in Status::ALL {
        statuses.add(*status, state.count_status(tenant, *status));
    }
    statuses
}

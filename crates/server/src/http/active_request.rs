//! What the node knows about a request while it handles it, and the limits that all requests share.

use std::sync::Arc;

use parking_lot::Mutex;
use rollcall_net::connections::GaugeGuard;
use rollcall_node::{Load, Need, RequestTrace, RequiredReach};
use rollcall_registry::TenantId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::body_budget::{BodyAccount, BodyBudget, Permit, TextShare};
use super::endpoint::Access;
use super::endpoint_table::{EndpointMatch, EndpointTable, Route};
use super::metrics::EdgeMetrics;
use super::path_params::ParamSpans;
use super::refused_registrations::RecentRefusals;
use super::reply::Failure;
use crate::limits::{READS_MAX, REQUESTS_MAX, STATUS_REQUESTS_MAX};

/// What all requests share.
pub(crate) struct EdgeContext {
    /// The URL at which clients reach this node.
    pub(crate) url: String,
    /// Whether that URL is `https`.
    pub(crate) is_secure: bool,
    pub(super) table: Arc<EndpointTable>,
    pub(crate) metrics: EdgeMetrics,
    pub(crate) refused_registrations: RecentRefusals,
    pub(super) requests: Arc<Semaphore>,
    /// For [`Load::Diagnostics`] when `requests` has no permit left.
    pub(super) status_requests: Arc<Semaphore>,
    body_budget: Arc<BodyBudget>,
}

impl EdgeContext {
    pub(crate) fn new(url: String, is_secure: bool, table: Arc<EndpointTable>) -> Self {
        Self {
            url,
            is_secure,
            metrics: EdgeMetrics::new(table.clone()),
            refused_registrations: RecentRefusals::default(),
            table,
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            status_requests: Arc::new(Semaphore::new(STATUS_REQUESTS_MAX)),
            body_budget: Arc::default(),
        }
    }
}

/// A request that the node handles. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ActiveRequest(Arc<Inner>);

struct Inner {
    request: RequestTrace,
    route: Route,
    params: ParamSpans,
    load: Load,
    /// `None` if the endpoint needs no token.
    need: Option<Need>,
    context: Arc<EdgeContext>,
    state: Mutex<RequestState>,
}

#[derive(Default)]
pub(super) struct RequestState {
    slot: Option<Slot>,
    _body_memory: Option<Box<(TextShare, Option<Permit>)>>,
    /// Whether the request waited because the client asked for it.
    pub(super) has_waited: bool,
    pub(super) tenant: Option<TenantId>,
}

/// Counts the request against the limit and in the metrics, until it is dropped.
struct Slot {
    _permit: OwnedSemaphorePermit,
    _guard: GaugeGuard,
}

impl ActiveRequest {
    pub(super) fn new(context: Arc<EdgeContext>, endpoint: &EndpointMatch<'_>, request: RequestTrace) -> Self {
        let need = match endpoint.access {
            Access::Token(need) => Some(need),
            Access::Probe | Access::Open => None,
        };
        let EndpointMatch { route, params, load, .. } = *endpoint;
        Self(Arc::new(Inner { request, route, params, load, need, context, state: Mutex::default() }))
    }

    /// The request as the node sees it.
    pub(crate) fn request(&self) -> RequestTrace {
        self.0.request.clone()
    }

    /// The path of the endpoint, with the names of its parameters.
    pub(super) fn template(&self) -> &str {
        self.0.context.table.template(self.0.route)
    }

    pub(super) fn params(&self) -> ParamSpans {
        self.0.params
    }

    /// The load class, which selects the tenant's quota.
    pub(super) fn load(&self) -> Load {
        self.0.load
    }

    /// Whether the request concerns one tenant or the cluster.
    pub(super) fn reach(&self) -> RequiredReach {
        self.0.need.map_or(RequiredReach::Tenant, |need| need.reach)
    }

    pub(crate) fn context(&self) -> &EdgeContext {
        &self.0.context
    }

    /// The memory for bodies of the request's tenant, as far as that is known by now.
    pub(crate) fn body_account(&self) -> BodyAccount {
        BodyAccount { budget: self.0.context.body_budget.clone(), tenant: self.tenant(), load: self.0.load }
    }

    pub(super) fn keep_until_end(&self, text: TextShare, tree: Option<Permit>) {
        if !matches!((&text, &tree), (TextShare::Free, None)) {
            self.0.state.lock()._body_memory = Some(Box::new((text, tree)));
        }
    }

    /// Takes a slot if fewer than `max` requests are active. A status request may use a slot of its own.
    pub(super) fn take_slot(&self, max: usize) -> Result<(), Failure> {
        let inner = &*self.0;
        let EdgeContext { requests, status_requests, metrics, .. } = &*inner.context;
        let active = REQUESTS_MAX.saturating_sub(requests.available_permits());
        let permit = if active < max { requests.clone().try_acquire_owned().ok() } else { None };
        let status_permit =
            || if inner.load == Load::Diagnostics { status_requests.clone().try_acquire_owned().ok() } else { None };
        let permit = permit.or_else(status_permit).ok_or_else(|| Failure::overloaded("requests in work"))?;
        let slot = Slot { _permit: permit, _guard: GaugeGuard::new(metrics.active_requests.clone()) };
        inner.state.lock().slot = Some(slot);
        Ok(())
    }

    /// Gives up the slot, because the request waits from now on.
    pub(crate) fn release_slot(&self) {
        let mut state = self.0.state.lock();
        (state.slot, state.has_waited) = (None, true);
    }

    /// Takes a slot again for a read that has waited.
    pub(crate) fn reclaim_slot(&self) -> Result<(), Failure> {
        self.take_slot(READS_MAX)
    }

    pub(crate) fn set_tenant(&self, tenant: &TenantId) {
        self.0.state.lock().tenant = Some(tenant.clone());
    }

    /// `None` until the tenant is known, and for requests that belong to no tenant.
    pub(crate) fn tenant(&self) -> Option<TenantId> {
        self.0.state.lock().tenant.clone()
    }

    /// Gives up the slot and returns what is known about the request.
    pub(super) fn finish(&self) -> RequestState {
        std::mem::take(&mut *self.0.state.lock())
    }
}

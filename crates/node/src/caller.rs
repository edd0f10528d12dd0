//! Callers, and the context of their requests.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rollcall_net::connections::ClientConnection;
use rollcall_registry::{AccessRole, Actor, Filter, Grant, Names, ServiceName, TenantId, Viewer, WriteScope};
use rollcall_replica::BatchTimings;
use tokio::time::Instant;

use crate::access::{Identity, Load, Principal, RequiredReach};
use crate::error::Error;
use crate::read::answers::Reservation;
use crate::read::view::Search;

/// A request's id in logs, the timings of its last write, and the memory for its response. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RequestTrace(Arc<Trace>);

#[derive(Debug)]
struct Trace {
    id: String,
    connection: Option<ClientConnection>,
    timings: Mutex<Option<BatchTimings>>,
    reservation: Mutex<Reservation>,
}

impl RequestTrace {
    pub fn new(id: String) -> Self {
        Self::on_connection(id, None)
    }

    /// For a request that can become a watcher, which keeps its connection busy.
    pub fn on_connection(id: String, connection: Option<ClientConnection>) -> Self {
        Self(Arc::new(Trace { id, connection, timings: Mutex::default(), reservation: Mutex::default() }))
    }

    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// None if the request wrote nothing.
    pub fn timings(&self) -> Option<BatchTimings> {
        *self.0.timings.lock()
    }

    pub(crate) fn connection(&self) -> Option<&ClientConnection> {
        self.0.connection.as_ref()
    }

    pub(crate) fn reservation(&self) -> MutexGuard<'_, Reservation> {
        self.0.reservation.lock()
    }
}

/// What the node needs to know about a request, except for the caller's identity.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// None if the request names no tenant. Then the token's tenant applies, or `default`.
    pub tenant: Option<TenantId>,
    pub reach: RequiredReach,
    /// Determines the quota to which the request counts.
    pub load: Load,
    /// The time from now until the answer must be ready.
    pub timeout: Duration,
    pub request: RequestTrace,
}

/// An admitted caller. Only [`Node`](crate::Node) creates one, and only once its replica runs. The node has then
/// counted the request to the tenant's quota.
#[derive(Clone, Debug)]
pub struct Caller {
    pub(crate) identity: Identity,
    pub(crate) tenant: TenantId,
    /// Determines which instances the caller sees.
    pub(crate) viewer: Viewer,
    pub(crate) deadline: Instant,
    pub(crate) context: RequestContext,
}

impl Caller {
    pub fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Starts the timeout again, after a wait that the client asked for.
    pub fn reset_deadline(&mut self) {
        self.deadline = Instant::now() + self.context.timeout;
    }

    #[must_use]
    pub fn with_deadline(self, deadline: Instant) -> Self {
        Self { deadline, ..self }
    }

    pub fn is_authenticated(&self) -> bool {
        self.principal().is_some()
    }

    /// Whether the caller has proved to be an operator of its tenant. False if authentication is off.
    pub fn is_operator(&self) -> bool {
        self.principal().is_some_and(|principal| principal.role >= AccessRole::Operator)
    }

    /// Whether the caller's scopes allow a service with this name.
    pub fn may_change_service(&self, name: &str) -> bool {
        self.principal().is_none_or(|principal| principal.scopes.allow_service(name))
    }

    /// A search for instances of the caller's tenant. It finds only instances that the caller may see.
    pub fn search(&self, filter: Filter) -> Search {
        Search::new(self.tenant.clone(), Filter { viewer: self.viewer.clone(), ..filter })
    }

    /// The same caller in another tenant. None unless its rights are for all tenants.
    pub(crate) fn in_tenant(&self, tenant: &TenantId) -> Option<Self> {
        self.reaches_all_tenants().then(|| Self { tenant: tenant.clone(), ..self.clone() })
    }

    pub(crate) fn reaches_all_tenants(&self) -> bool {
        self.identity.reaches_all_tenants()
    }

    pub(crate) fn request_id(&self) -> &str {
        self.context.request.id()
    }

    pub(crate) fn connection(&self) -> Option<&ClientConnection> {
        self.context.request.connection()
    }

    pub(crate) fn record_timings(&self, timings: BatchTimings) {
        *self.context.request.0.timings.lock() = Some(timings);
    }

    pub(crate) fn principal(&self) -> Option<&Principal> {
        self.identity.principal().map(|principal| &**principal)
    }

    /// Checks that the caller's scopes allow a service, or without one the whole tenant.
    pub(crate) fn check_service(&self, service: Option<&ServiceName>) -> Result<(), Error> {
        let Some(principal) = self.principal() else { return Ok(()) };
        service.map_or_else(|| principal.check_tenant(), |service| principal.check_service(service.as_str()))
    }

    /// The actor of the caller's writes. None if authentication is off.
    pub(crate) fn actor(&self) -> Option<Actor> {
        let principal = self.principal()?;
        let scope = if let Some(services) = self.confinement() {
            let viewer = if let Viewer::One { name, .. } = principal.viewer() { Some(name) } else { None };
            WriteScope::Visible { services: services.clone(), viewer }
        } else if self.is_operator() {
            WriteScope::Tenant
        } else {
            WriteScope::Own
        };
        Some(Actor { principal: principal.id.clone(), scope })
    }

    /// Limits which tokens the caller may administer. No limits if authentication is off.
    pub(crate) fn grant(&self) -> Grant {
        self.principal().map_or_else(Grant::all, Principal::grant)
    }

    /// The caller's scope of services, if it has one.
    pub(crate) fn services(&self) -> Option<&Names> {
        Some(&self.principal()?.scopes.services).filter(|services| !services.is_empty())
    }

    /// The services whose instances the caller may change, also those of other clients. The scope `*` allows every
    /// name, but makes no service the caller's.
    pub(crate) fn confinement(&self) -> Option<&Names> {
        self.services().filter(|services| !services.has_all())
    }
}

#[cfg(test)]
impl Caller {
    pub(crate) fn for_test(tenant: &str, viewer: Viewer) -> Self {
        let context = RequestContext {
            tenant: None,
            reach: RequiredReach::Tenant,
            load: Load::Read,
            timeout: Duration::from_secs(60),
            request: RequestTrace::new("test".to_owned()),
        };
        let (identity, tenant) = (Identity::anonymous(), TenantId::parse(tenant).expect("a tenant"));
        Self { identity, tenant, viewer, deadline: Instant::now() + context.timeout, context }
    }
}

//! How a node admits a request: it finds out who calls, for which tenant, and whether that tenant's quota has room.

use http::HeaderMap;
use rollcall_net::tls::ClientCertificate;
use rollcall_registry::{TenantId, Viewer};
use tokio::time::Instant;

use super::{Identity, Load, Need, RequiredReach, forbidden};
use crate::caller::{Caller, RequestContext, TENANT_DEFAULT};
use crate::error::Error;
use crate::node::{Node, Running};
use crate::quotas::RequestKind;

impl Node {
    /// Returns the caller's identity if the token has the needed rights. The caller is anonymous if the endpoint
    /// needs no token, or authentication is off. `headers` are those of the request, and must not contradict the
    /// token.
    pub async fn identify(
        &self,
        need: Option<Need>,
        token: Option<&str>,
        certificate: Option<&ClientCertificate>,
        headers: &HeaderMap,
    ) -> Result<Identity, Error> {
        let Some(need) = need.filter(|_| self.requires_auth()) else { return Ok(Identity::anonymous()) };
        match &self.try_running()?.gate {
            Some(gate) => gate.authorize(need, token, certificate, headers).await,
            None => Ok(Identity::anonymous()),
        }
    }

    /// Reads a JSON Web Token although authentication is off. Some protocols' own servers require one. None if
    /// authentication is on, or if the node has no keys.
    pub async fn identify_by_jwt(&self, headers: &HeaderMap) -> Result<Option<Identity>, Error> {
        if self.requires_auth() {
            return Ok(None);
        }
        Ok(self.auth().principal(headers).await?.map(Identity::from_optional_jwt))
    }

    /// Like [`Self::accept`], for ports whose clients cannot send a token. If authentication is on, such callers reach
    /// only these tenants, and see their public and internal instances.
    pub fn accept_anonymous(&self, context: RequestContext, tenants: &[TenantId]) -> Result<Caller, Error> {
        if !self.requires_auth() {
            return self.accept(Identity::anonymous(), context);
        }
        let tenant = context.tenant.as_ref().map_or(TENANT_DEFAULT, TenantId::as_str);
        if !tenants.iter().any(|allowed| allowed.as_str() == tenant) {
            return Err(forbidden("clients of this port may not query this tenant"));
        }
        let caller = self.accept(Identity::anonymous(), context)?;
        Ok(Caller { viewer: Viewer::Unnamed, ..caller })
    }

    /// Counts a request to its tenant's quota, and returns its caller.
    pub fn accept(&self, identity: Identity, context: RequestContext) -> Result<Caller, Error> {
        let Running { quotas, .. } = self.try_running()?;
        let tenant = identity.tenant(context.tenant.clone())?;
        let tenant = tenant.map_or_else(|| TenantId::parse(TENANT_DEFAULT), Ok).expect("the default is a tenant");
        let is_known = self.config().tenants.is_empty() || self.config().tenants.contains(&tenant);
        let is_about_cluster = match context.reach {
            RequiredReach::Tenant | RequiredReach::AnyTenant => false,
            RequiredReach::Own => identity.reaches_all_tenants(),
            RequiredReach::Cluster => true,
        };
        if !is_known && !is_about_cluster {
            return Err(Error::UnknownTenant(tenant));
        }
        match context.load {
            Load::Always => {}
            Load::Heartbeat => quotas.count_request(&tenant, RequestKind::Heartbeat)?,
            Load::Read | Load::Diagnostics | Load::Write => {
                quotas.count_request(&tenant, self.allowance(&identity))?
            }
        }
        let viewer = identity.viewer(self.requires_auth());
        let deadline = Instant::now() + context.timeout;
        Ok(Caller { identity, tenant, viewer, deadline, context })
    }

    /// Like [`Self::identify`] and [`Self::accept`] together, for ports without headers.
    pub async fn admit(&self, need: Need, token: Option<&str>, context: RequestContext) -> Result<Caller, Error> {
        self.accept(self.identify(Some(need), token, None, &HeaderMap::new()).await?, context)
    }

    /// The same caller in another tenant, for protocols that learn the tenant late. The request also counts to that
    /// tenant's quota.
    pub fn in_tenant(&self, by: &Caller, tenant: TenantId) -> Result<Caller, Error> {
        let context = RequestContext { tenant: Some(tenant), ..by.context.clone() };
        let caller = self.accept(by.identity.clone(), context)?;
        Ok(caller.with_deadline(by.deadline))
    }

    /// Whether a caller has no token although this node checks tokens. Anybody can then name a tenant.
    pub(crate) fn lacks_token(&self, identity: &Identity) -> bool {
        self.requires_auth() && identity.principal().is_none()
    }

    /// What a caller's requests count to, except for heartbeats.
    pub(crate) fn allowance(&self, identity: &Identity) -> RequestKind {
        if self.lacks_token(identity) { RequestKind::Anonymous } else { RequestKind::Other }
    }
}

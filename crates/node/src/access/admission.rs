//! How a node admits a request: it finds out who calls, for which tenant, and whether that tenant's quota has room.

use http::HeaderMap;
use rollcall_net::tls::ClientCertificate;
use rollcall_registry::{TENANT_DEFAULT, TenantId, Viewer};
use tokio::time::Instant;

use super::principal::IdentityKind;
use super::{Identity, Load, Need, RequiredReach, forbidden};
use crate::admin::quotas::RequestKind;
use crate::caller::{Caller, RequestContext};
use crate::error::Error;
use crate::node::{Node, Running};

impl Node {
    /// Returns the caller's identity if the token has the needed rights. The node reads no token if the endpoint
    /// needs none, or authentication is off. `headers` are those of the request, and must not contradict the token.
    pub async fn identify(
        &self,
        need: Option<Need>,
        token: Option<&str>,
        certificate: Option<&ClientCertificate>,
        headers: &HeaderMap,
    ) -> Result<Identity, Error> {
        match need {
            None => Ok(Identity::anonymous()),
            Some(_) if !self.requires_auth() => Ok(Identity(IdentityKind::Unchecked)),
            Some(need) => self.try_running()?.gate.authorize(need, token, certificate, headers).await,
        }
    }

    /// Like [`Self::accept`], for ports whose clients cannot send a token. If authentication is on, such callers reach
    /// only these tenants, and see their public and internal instances.
    pub fn accept_anonymous(&self, context: RequestContext, tenants: &[TenantId]) -> Result<Caller, Error> {
        if !self.requires_auth() {
            return self.accept(Identity(IdentityKind::Unchecked), context);
        }
        let tenant = context.tenant.as_ref().map_or(TENANT_DEFAULT, TenantId::as_str);
        if !tenants.iter().any(|allowed| allowed.as_str() == tenant) {
            return Err(forbidden("clients of this port may not query this tenant"));
        }
        let caller = self.accept(Identity::anonymous(), context)?;
        Ok(Caller { viewer: Viewer::Unnamed, ..caller })
    }

    /// Like [`Self::accept`], but catches up before it refuses a tenant, which another node may just have created.
    pub async fn accept_when_known(&self, identity: Identity, context: RequestContext) -> Result<Caller, Error> {
        if let Some(tenant) = context.tenant.as_ref().filter(|_| !is_about_cluster(&identity, context.reach)) {
            self.learn_tenant(&identity, tenant).await?;
        }
        self.accept(identity, context)
    }

    /// Counts a request to its tenant's quota, and returns its caller.
    pub fn accept(&self, identity: Identity, context: RequestContext) -> Result<Caller, Error> {
        let Running { quotas, .. } = self.try_running()?;
        let identity = match identity.0 {
            IdentityKind::Anonymous if !self.requires_auth() => Identity(IdentityKind::Unchecked),
            _ => identity,
        };
        let tenant = identity.tenant(context.tenant.clone())?;
        let tenant = tenant.map_or_else(|| TenantId::parse(TENANT_DEFAULT), Ok).expect("the default is a tenant");
        if !is_about_cluster(&identity, context.reach) {
            self.check_tenant(&identity, &tenant)?;
        }
        match context.load {
            Load::Always => {}
            Load::Heartbeat => quotas.count_request(&tenant, RequestKind::Heartbeat)?,
            Load::Read | Load::Diagnostics | Load::Write => {
                quotas.count_request(&tenant, self.allowance(&identity))?
            }
        }
        let viewer = identity.viewer();
        let deadline = Instant::now() + context.timeout;
        Ok(Caller { identity, tenant, viewer, deadline, context })
    }

    /// Like [`Self::identify`] and [`Self::accept`] together, for ports without headers.
    pub async fn admit(&self, need: Need, token: Option<&str>, context: RequestContext) -> Result<Caller, Error> {
        self.accept_when_known(self.identify(Some(need), token, None, &HeaderMap::new()).await?, context).await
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
        matches!(identity.0, IdentityKind::Anonymous) && self.requires_auth()
    }

    /// What a caller's requests count to, except for heartbeats.
    pub(crate) fn allowance(&self, identity: &Identity) -> RequestKind {
        if self.lacks_token(identity) { RequestKind::Anonymous } else { RequestKind::Other }
    }
}

/// Such a request does not depend on the tenant that it names.
fn is_about_cluster(identity: &Identity, reach: RequiredReach) -> bool {
    match reach {
        RequiredReach::Tenant | RequiredReach::AnyTenant => false,
        RequiredReach::Own => identity.reaches_all_tenants(),
        RequiredReach::Cluster => true,
    }
}

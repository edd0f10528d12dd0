//! Which tenants a caller may name, and how operators create and remove them.
//!
//! A credential for one tenant proves that an administrator meant that tenant, so the tenant appears by its use. A
//! credential for all tenants proves no name, so its caller may name only tenants that exist. Without authentication,
//! every tenant appears by use.

use rollcall_registry::{AccessMode, Command, Outcome, Reach, SettingOutcome, State, TenancyCommand, TenantId};

use crate::access::Identity;
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::write::into_refusal;

impl Node {
    /// Whether the caller names a tenant that this node does not know, and that cannot appear by this caller's use.
    fn lacks_tenant(&self, identity: &Identity, tenant: &TenantId) -> bool {
        let lacks = |state: &State| state.has_tenant_rules() && !state.has_tenant(tenant);
        identity.principal().is_some_and(|principal| principal.reach == Reach::All)
            && self.config().tenants.is_empty()
            && self.replica().is_some_and(|replica| replica.registry().read(lacks))
    }

    /// Catches up if this node would refuse the tenant, because another node may just have created it.
    pub(crate) async fn learn_tenant(&self, identity: &Identity, tenant: &TenantId) -> Result<(), Error> {
        if self.lacks_tenant(identity, tenant) {
            // Boxed, because it is rare, and the future of every request would reserve space for it.
            Box::pin(self.try_running()?.gate.catch_up()).await?;
        }
        Ok(())
    }

    pub(crate) fn check_tenant(&self, identity: &Identity, tenant: &TenantId) -> Result<(), Error> {
        self.check_listed(tenant)?;
        if self.lacks_tenant(identity, tenant) {
            let step = format!("`rollcall tenants` lists them, and `rollcall tenant create {tenant}` creates it");
            return Err(Error::UnknownTenant { tenant: tenant.clone(), step });
        }
        Ok(())
    }

    fn check_listed(&self, tenant: &TenantId) -> Result<(), Error> {
        let listed = &self.config().tenants;
        if listed.is_empty() || listed.contains(tenant) {
            return Ok(());
        }
        let step = "the nodes accept only those of their setting `tenants`".to_owned();
        Err(Error::UnknownTenant { tenant: tenant.clone(), step })
    }

    /// For a tenant that a request names in its body.
    pub(crate) async fn check_named_tenant(&self, by: &Caller, tenant: &TenantId) -> Result<(), Error> {
        self.learn_tenant(&by.identity, tenant).await?;
        self.check_tenant(&by.identity, tenant)
    }

    /// Creates a tenant, unless it exists. Returns its mode, which is another one if it existed. Only for callers that
    /// may operate all tenants.
    pub async fn create_tenant(
        &self,
        by: &Caller,
        tenant: TenantId,
        mode: AccessMode,
    ) -> Result<(SettingOutcome, AccessMode), Error> {
        self.check_listed(&tenant)?;
        let outcome = self.change_tenancy(by, TenancyCommand::CreateTenant(tenant.clone(), mode)).await?;
        Ok((outcome, self.running(by).replica.registry().read(|state| state.access_mode(&tenant))))
    }

    /// Removes a tenant that is no longer used, with its settings. Only for callers that may operate all tenants.
    pub async fn remove_tenant(&self, by: &Caller, tenant: TenantId) -> Result<SettingOutcome, Error> {
        self.check_named_tenant(by, &tenant).await?;
        self.change_tenancy(by, TenancyCommand::RemoveTenant(tenant)).await
    }

    async fn change_tenancy(&self, by: &Caller, command: TenancyCommand) -> Result<SettingOutcome, Error> {
        match self.submit(by, Command::Tenancy(command)).await?.outcome {
            Outcome::TenantSetting(outcome) => Ok(outcome),
            other => Err(into_refusal("a change of tenants", other)),
        }
    }
}

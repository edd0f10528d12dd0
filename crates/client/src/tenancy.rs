//! The creation and removal of tenants, and the end of `auth`.

use reqwest::Method;
use rollcall_api::{AuthEnded, CreatedTenant, RemovedTenant, TenantRequest};

use crate::client::Client;
use crate::error::Error;
use crate::request::{Repeat, Request};

impl Client {
    /// Creates a tenant, unless it exists.
    ///
    /// # Errors
    /// 403 unless the caller may operate all tenants; 409 `feature_level_too_low` until an upgrade is finished.
    pub async fn create_tenant(&self, tenant: &TenantRequest) -> Result<CreatedTenant, Error> {
        self.send(&Request::new(Method::POST, &["api", "tenants"], Repeat::Safe).json(tenant)?).await
    }

    /// Removes a tenant with its settings.
    ///
    /// # Errors
    /// 409 `tenant_in_use` while it has instances, valid tokens or peers.
    pub async fn remove_tenant(&self, name: &str) -> Result<RemovedTenant, Error> {
        let request = Request::new(Method::DELETE, &["api", "tenants"], Repeat::IfNotApplied);
        self.send(&request.query(vec![("name", name.to_owned())])).await
    }

    /// Makes the cluster stop requiring tokens.
    ///
    /// # Errors
    /// 409 `auth_stays` while a member has the setting `auth`, or does not answer.
    pub async fn end_auth(&self) -> Result<AuthEnded, Error> {
        self.send(&Request::new(Method::DELETE, &["api", "cluster", "auth"], Repeat::Safe)).await
    }
}

//! Issuers of JSON Web Tokens, and binding rules. Only an administrator of all tenants manages them.

use reqwest::Method;
use rollcall_api::{BindingChange, BindingRule, BindingRuleList, Issuer, IssuerList};

use crate::client::{Client, addressable};
use crate::error::Error;
use crate::request::{Repeat, Request};

impl Client {
    /// Returns the cluster's issuers.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn issuers(&self) -> Result<IssuerList, Error> {
        self.send(&Request::new(Method::GET, &["api", "issuers"], Repeat::Safe)).await
    }

    /// Adds or replaces an issuer.
    ///
    /// # Errors
    /// 400 with each faulty field; 409 `too_many_rulings`.
    pub async fn set_issuer(&self, name: &str, issuer: &Issuer) -> Result<BindingChange, Error> {
        let path = ["api", "issuers", addressable(name)?];
        self.send(&Request::new(Method::PUT, &path, Repeat::Safe).json(issuer)?).await
    }

    /// Removes an issuer and its binding rules.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn remove_issuer(&self, name: &str) -> Result<BindingChange, Error> {
        let path = ["api", "issuers", addressable(name)?];
        self.send(&Request::new(Method::DELETE, &path, Repeat::IfNotApplied)).await
    }

    /// Returns the cluster's binding rules.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn binding_rules(&self) -> Result<BindingRuleList, Error> {
        self.send(&Request::new(Method::GET, &["api", "binding-rules"], Repeat::Safe)).await
    }

    /// Adds or replaces a binding rule.
    ///
    /// # Errors
    /// 400 with each faulty field; 409 `too_many_rulings`.
    pub async fn set_binding_rule(&self, name: &str, rule: &BindingRule) -> Result<BindingChange, Error> {
        let path = ["api", "binding-rules", addressable(name)?];
        self.send(&Request::new(Method::PUT, &path, Repeat::Safe).json(rule)?).await
    }

    /// Removes a binding rule.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn remove_binding_rule(&self, name: &str) -> Result<BindingChange, Error> {
        let path = ["api", "binding-rules", addressable(name)?];
        self.send(&Request::new(Method::DELETE, &path, Repeat::IfNotApplied)).await
    }
}

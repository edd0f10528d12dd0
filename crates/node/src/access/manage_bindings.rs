//! What administrators do with issuers and binding rules.

use rollcall_registry::binding::{BindingCommand, BindingRule, Issuer};
use rollcall_registry::{AccessRole, BindingName, Command, Outcome, Reach, Scopes, SettingOutcome};

use super::forbidden;
use super::key_server::KeyServer;
use crate::caller::Caller;
use crate::error::{Error, with_sources};
use crate::node::Node;
use crate::write::into_refusal;

/// A rule can give every right, so the caller must have them all.
fn check_administrator(by: &Caller) -> Result<(), Error> {
    let is_admin = by.principal().is_none_or(|principal| principal.role == AccessRole::Admin);
    if is_admin && by.grant().covers(&Reach::All, &Scopes::default()) {
        return Ok(());
    }
    Err(forbidden("issuers and binding rules need the role `admin` over all tenants, without scopes"))
}

impl Node {
    /// By name, without their tokens.
    pub fn issuers(&self, by: &Caller) -> Result<Vec<(BindingName, Issuer)>, Error> {
        check_administrator(by)?;
        let shown = |issuer: &Issuer| Issuer { token: None, ..issuer.clone() };
        Ok(self.read(by, |view| view.state.issuers().map(|(name, issuer)| (name.clone(), shown(issuer))).collect()))
    }

    /// By name.
    pub fn binding_rules(&self, by: &Caller) -> Result<Vec<(BindingName, BindingRule)>, Error> {
        check_administrator(by)?;
        Ok(self
            .read(by, |view| view.state.binding_rules().map(|(name, rule)| (name.clone(), rule.clone())).collect()))
    }

    pub async fn change_binding(&self, by: &Caller, command: BindingCommand) -> Result<SettingOutcome, Error> {
        check_administrator(by)?;
        match self.submit(by, Command::Binding(command)).await?.outcome {
            Outcome::TenantSetting(outcome) => Ok(outcome),
            other => Err(into_refusal("a binding", other)),
        }
    }

    /// Why callers could not log in at this node, by this issuer if there is one. Without authentication the node asks
    /// no server, because any client could name one.
    pub async fn binding_obstacle(&self, by: &Caller, issuer: Option<&Issuer>) -> Option<String> {
        if !self.requires_auth() {
            return Some(
                "this node has no `auth`: it applies no rule, and every caller may do everything".to_owned(),
            );
        }
        check_administrator(by).ok()?;
        let cause = match KeyServer::of(issuer.filter(|issuer| issuer.jwks.is_none())?) {
            Ok(server) => match tokio::time::timeout_at(by.deadline(), Box::pin(server.fetch())).await {
                Ok(fetched) => with_sources(&fetched.err()?),
                Err(_) => "the issuer did not answer in time".to_owned(),
            },
            Err(error) => with_sources(&error),
        };
        Some(format!("this node cannot fetch the issuer's keys: {cause}"))
    }
}

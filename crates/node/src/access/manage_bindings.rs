//! What administrators do with issuers and binding rules.

use std::collections::BTreeMap;

use rollcall_registry::binding::{BindingCommand, BindingRule, Issuer};
use rollcall_registry::state::KeyOrigin;
use rollcall_registry::{AccessRole, BindingName, Command, Outcome, Reach, Scopes, SettingOutcome};
use tokio::time::Instant;

use super::forbidden;
use crate::caller::Caller;
use crate::error::Error;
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

    /// Why callers could not log in at this node, by this issuer if there is one. The node fetches its keys for that.
    pub async fn binding_obstacle(&self, by: &Caller, issuer: Option<(&BindingName, &Issuer)>) -> Option<String> {
        if !self.requires_auth() {
            return Some(
                "this node has no `auth`: it applies no rule, and every caller may do everything".to_owned(),
            );
        }
        check_administrator(by).ok()?;
        let origin = issuer.and_then(|(name, issuer)| KeyOrigin::of(name, issuer))?;
        let set = self.remote_key_sets().into_iter().find(|set| *set.origin() == origin)?;
        // The caller must get an answer although the issuer hangs.
        let reserve = by.deadline().saturating_duration_since(Instant::now()) / 4;
        set.fetch_now(by.deadline() - reserve).await.map(|cause| cannot_fetch(&cause))
    }

    /// The issuers whose keys this node cannot fetch, each with the reason.
    pub fn issuer_warnings(&self, by: &Caller) -> Result<BTreeMap<String, String>, Error> {
        check_administrator(by)?;
        let failures = self.key_failures().into_iter();
        Ok(failures.filter_map(|(name, failure)| Some((name?.to_string(), cannot_fetch(&failure.cause)))).collect())
    }
}

fn cannot_fetch(cause: &str) -> String {
    format!("this node cannot fetch the issuer's keys: {cause}")
}

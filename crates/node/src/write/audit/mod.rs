//! The audit log: which caller changed what, when and by which request. Each change is one event with a tracing
//! target of its own. A request that changes nothing has no event, and neither has a heartbeat that only renews a
//! lease.

pub mod backlog;

use rollcall_registry::binding::{Binding, BindingCommand, BindingKey};
use rollcall_registry::{
    AccessTokenCommand, Command, DefinitionChange, DefinitionKey, FederationCommand, HealthChange, JoinTokenCommand,
    OrderKind, Outcome, Reach, Refusal, Revision, SettingChange, SignatureCommand, Subject, TenancyCommand, TenantId,
};
use rollcall_replica::{Applied, Operation, SubmitError};

use crate::api_types::to_api_filter;
use crate::caller::Caller;

/// The tracing target of all events.
pub const TARGET: &str = "audit";

pub(crate) fn is_enabled() -> bool {
    tracing::enabled!(target: TARGET, tracing::Level::INFO)
}

/// Describes a change before the node submits it.
pub(crate) struct AuditRecord {
    action: &'static str,
    /// None for changes that belong to no tenant.
    tenant: Option<TenantId>,
    id: String,
    /// The registry's revision before the command. If the result has no later one, the command changed nothing.
    before: Revision,
}

impl AuditRecord {
    /// None for commands that are not audited. `docs/operate/audit.md` lists the actions.
    pub(crate) fn for_command(command: &Command, before: Revision) -> Option<Self> {
        let (action, tenant, id) = match command {
            Command::Register { tenant, registration, .. } => {
                ("register", Some(tenant), registration.id().to_owned())
            }
            Command::Heartbeat { status: None, metadata: None, .. } => return None,
            Command::Heartbeat { tenant, id, .. } => ("update", Some(tenant), id.to_string()),
            Command::Deregister { tenant, id, .. } => ("deregister", Some(tenant), id.to_string()),
            Command::Define { tenant, change, .. } => {
                let (action, id) = describe_definition(change);
                (action, Some(tenant), id)
            }
            Command::ChangeSetting { tenant, change, .. } => {
                let (action, id) = describe_setting(change);
                (action, Some(tenant), id)
            }
            Command::SetMaintenance { tenant, id, maintenance, .. } => {
                (describe_maintenance(maintenance.is_some()), Some(tenant), id.to_string())
            }
            Command::Health { tenant, subject, change, .. }
            | Command::HealthInMode { tenant, subject, change, .. } => {
                return Self::for_health(tenant, subject, change, before);
            }
            Command::Signatures(SignatureCommand::SetMode { tenant, mode }) => {
                let mode = mode.map_or("default", |mode| mode.as_str());
                ("signatures.set", Some(tenant), mode.to_owned())
            }
            Command::Signatures(SignatureCommand::PutKey { tenant, owner, .. }) => {
                ("owner_key.pin", Some(tenant), owner.to_string())
            }
            Command::Signatures(SignatureCommand::RemoveKey { tenant, owner }) => {
                ("owner_key.remove", Some(tenant), owner.to_string())
            }
            Command::Binding(command) => {
                let (action, name) = describe_binding(command);
                (action, None, name)
            }
            Command::JoinToken(JoinTokenCommand::Create { id, .. }) => ("join_token.create", None, id.to_string()),
            Command::JoinToken(JoinTokenCommand::Revoke { id }) => ("join_token.revoke", None, id.to_string()),
            Command::AccessToken(AccessTokenCommand::Create { token, .. }) => {
                ("token.create", tenant_of(&token.reach), token.id.to_string())
            }
            Command::AccessToken(AccessTokenCommand::Rotate { id, .. }) => ("token.rotate", None, id.to_string()),
            Command::AccessToken(
                AccessTokenCommand::Revoke { id, .. } | AccessTokenCommand::RevokeByForce { id },
            ) => ("token.revoke", None, id.to_string()),
            Command::Tenancy(TenancyCommand::CreateTenant(tenant, mode)) => {
                ("tenant.create", Some(tenant), mode.to_string())
            }
            Command::Tenancy(TenancyCommand::RemoveTenant(tenant)) => ("tenant.remove", Some(tenant), String::new()),
            Command::Tenancy(TenancyCommand::RequireAuth) => ("auth.begin", None, String::new()),
            Command::Tenancy(TenancyCommand::EndAuth) => ("auth.end", None, String::new()),
            Command::AccessToken(AccessTokenCommand::Reset { token }) => ("token.reset", None, token.id.to_string()),
            Command::Federation(FederationCommand::CreateKey(_)) => ("federation.key", None, String::new()),
            Command::Federation(FederationCommand::Add(terms)) => ("peer.add", None, terms.name.to_string()),
            Command::Federation(FederationCommand::Remove { name }) => ("peer.remove", None, name.to_string()),
            Command::Federation(FederationCommand::Pause { name, paused }) => {
                (if *paused { "peer.pause" } else { "peer.resume" }, None, name.to_string())
            }
            // No request of this cluster asks for these.
            Command::Federation(FederationCommand::Receive(_) | FederationCommand::Sweep { .. })
            | Command::Renew { .. }
            | Command::Expire { .. }
            | Command::EndOutage
            | Command::AdoptCheckRules
            | Command::Tenancy(TenancyCommand::AdoptRules)
            | Command::Unanswered { .. }
            | Command::StoreKeys(_)
            | Command::JoinToken(JoinTokenCommand::Spend(_))
            | Command::AccessToken(AccessTokenCommand::Used { .. }) => return None,
        };
        Some(Self { action, tenant: tenant.cloned(), id, before })
    }

    fn for_health(tenant: &TenantId, subject: &Subject, change: &HealthChange, before: Revision) -> Option<Self> {
        let name = subject.name();
        let (name, before) = match subject {
            Subject::Instance(_) => (name.to_owned(), before),
            Subject::Machine(_) if matches!(change, HealthChange::Report { .. }) => return None,
            // A change of a machine without instances takes no revision.
            Subject::Machine(_) => (format!("machine {name}"), Revision(0)),
        };
        let (action, id) = match change {
            HealthChange::PutCheck(check) => ("check.set", format!("{name} {}", check.definition.id)),
            HealthChange::RemoveCheck { id } => ("check.remove", format!("{name} {id}")),
            HealthChange::Report { .. } | HealthChange::SetMachine(_) => ("update", name),
            HealthChange::Order(order) => (describe_maintenance(order.maintenance.is_some()), name),
            HealthChange::Observe { .. } => return None,
        };
        Some(Self { action, tenant: Some(tenant.clone()), id, before })
    }

    pub(crate) fn for_operation(operation: &Operation) -> Self {
        let (action, id) = match operation {
            Operation::Add { peer_address, .. } => ("member.add", peer_address.clone()),
            Operation::Promote { node_id } => ("member.promote", node_id.to_string()),
            Operation::Demote { node_id } => ("member.demote", node_id.to_string()),
            Operation::Remove { node_id } => ("member.remove", node_id.to_string()),
            Operation::Replace { node_id, peer_address, .. } => {
                ("member.replace", format!("{node_id} {peer_address}"))
            }
            Operation::Relocate { node_id, peer_address, .. } => {
                ("member.address", format!("{node_id} {peer_address}"))
            }
            Operation::Transfer { to } => ("leader.transfer", to.map_or_else(String::new, |id| id.to_string())),
            Operation::Rename { node_id, .. } => ("member.name", node_id.to_string()),
            Operation::FinishUpgrade => ("upgrade.finish", String::new()),
        };
        Self { action, tenant: None, id, before: Revision(0) }
    }

    /// Writes the record if the command changed something, or if its outcome is unknown. `by` is None for changes by
    /// the node itself. Returns whether it has.
    pub(crate) fn finish(self, by: Option<&Caller>, result: &Result<Applied, SubmitError>) -> bool {
        let revision = match result {
            Ok(applied) => match &applied.outcome {
                Outcome::Registered(registered) => {
                    Some(registered.revision).filter(|revision| *revision > self.before)
                }
                Outcome::Heartbeat(outcome) => Some(outcome.revision).filter(|revision| *revision > self.before),
                Outcome::Observed { revision } => {
                    Some(*revision).filter(|revision| *revision > self.before || self.before == Revision(0))
                }
                Outcome::Deregistered { revision } => Some(*revision),
                Outcome::TenantSetting(outcome) => outcome.changed.then_some(outcome.revision),
                Outcome::JoinToken(_)
                | Outcome::Defined(_)
                | Outcome::OwnerKey { .. }
                | Outcome::Federation(_)
                | Outcome::SignatureMode(_) => Some(applied.revision),
                Outcome::AccessToken(token) => {
                    let record = Self { tenant: tenant_of(&token.reach).cloned(), ..self };
                    write(by, record.action, record.tenant.as_ref(), &record.id, Some(applied.revision));
                    return true;
                }
                // The node submitted the batch again, but the registry no longer has the outcome of the first
                // attempt.
                Outcome::Refused(Refusal::BatchOutdated) => {
                    write(by, self.action, self.tenant.as_ref(), &self.id, None);
                    return true;
                }
                Outcome::Refused(_)
                | Outcome::Renewed { .. }
                | Outcome::Expired { .. }
                | Outcome::TokenUseRecorded => None,
            },
            Err(error) if error.may_have_been_applied() => {
                write(by, self.action, self.tenant.as_ref(), &self.id, None);
                return true;
            }
            Err(_) => None,
        };
        if revision.is_some() {
            write(by, self.action, self.tenant.as_ref(), &self.id, revision);
        }
        revision.is_some()
    }
}

/// The record of a request in progress. If the client disconnects, the change may still happen. Then dropping this
/// writes the record with an unknown outcome.
pub(crate) struct PendingRecord<'c> {
    /// None once it is written.
    record: Option<AuditRecord>,
    by: &'c Caller,
}

impl<'c> PendingRecord<'c> {
    pub(crate) fn new(record: AuditRecord, by: &'c Caller) -> Self {
        Self { record: Some(record), by }
    }

    /// Returns whether it has written a line.
    pub(crate) fn finish(mut self, result: &Result<Applied, SubmitError>) -> bool {
        self.record.take().is_some_and(|record| record.finish(Some(self.by), result))
    }

    /// Writes the record of a change at this revision. Without a revision, the change did not happen.
    pub(crate) fn end(mut self, revision: Option<Revision>) {
        if let Some(record) = self.record.take()
            && revision.is_some()
        {
            write(Some(self.by), record.action, record.tenant.as_ref(), &record.id, revision);
        }
    }
}

impl Drop for PendingRecord<'_> {
    fn drop(&mut self) {
        if let Some(record) = &self.record {
            write(Some(self.by), record.action, record.tenant.as_ref(), &record.id, None);
        }
    }
}

fn tenant_of(reach: &Reach) -> Option<&TenantId> {
    match reach {
        Reach::Tenant(tenant) => Some(tenant),
        Reach::All => None,
    }
}

/// The same name for an operator's order and for that of a client.
fn describe_maintenance(begins: bool) -> &'static str {
    if begins { "maintenance.begin" } else { "maintenance.end" }
}

fn describe_setting(change: &SettingChange) -> (&'static str, String) {
    match change {
        SettingChange::GiveOrder { id, kind: OrderKind::Maintenance, .. }
        | SettingChange::OperatorMaintenance { id, .. } => (describe_maintenance(true), id.to_string()),
        SettingChange::GiveOrder { id, kind: OrderKind::Drain, .. } => ("drain.begin", id.to_string()),
        SettingChange::LiftOrder { id, kind } | SettingChange::LiftOrderBecause { id, kind, .. } => {
            let action = if *kind == OrderKind::Drain { "drain.end" } else { describe_maintenance(false) };
            (action, id.to_string())
        }
        SettingChange::GiveFilterOrder { filter, .. } => {
            (describe_maintenance(true), to_api_filter(filter).to_string())
        }
        SettingChange::GuardedOrder(order) => {
            let action = if order.drained.is_some() { "drain.begin" } else { describe_maintenance(true) };
            (action, to_api_filter(&order.filter).to_string())
        }
        SettingChange::LiftFilterOrder(filter) => (describe_maintenance(false), to_api_filter(filter).to_string()),
        SettingChange::CoverMachine(address) => (describe_maintenance(true), format!("host {address}")),
        SettingChange::Dismiss { service, .. } | SettingChange::DismissService(service) => {
            ("service.dismiss", service.to_string())
        }
        SettingChange::Trust { owner, trust: Some(_) } => ("trust.set", owner.to_string()),
        SettingChange::Trust { owner, trust: None } => ("trust.forget", owner.to_string()),
        SettingChange::Access(mode) => ("access.set", mode.to_string()),
        SettingChange::Ranking(Some(_)) => ("ranking.set", String::new()),
        SettingChange::Ranking(None) => ("ranking.reset", String::new()),
        SettingChange::Quota(Some(_)) => ("quota.set", String::new()),
        SettingChange::Quota(None) => ("quota.clear", String::new()),
        SettingChange::Checks(Some(checks)) => ("checks.set", checks.scope.to_string()),
        SettingChange::Checks(None) => ("checks.reset", String::new()),
        SettingChange::Protection(Some(_)) => ("protection.set", String::new()),
        SettingChange::Protection(None) => ("protection.reset", String::new()),
        SettingChange::EndProtection => ("protection.release", String::new()),
        SettingChange::Target { name, target: Some(_) } => ("alerts.set", name.to_string()),
        SettingChange::Target { name, target: None } => ("alerts.remove", name.to_string()),
        SettingChange::AlertProgress { name, .. } => ("alerts.told", name.to_string()),
    }
}

fn describe_binding(command: &BindingCommand) -> (&'static str, String) {
    match command {
        BindingCommand::Put(Binding::Issuer(name, _)) => ("issuer.set", name.to_string()),
        BindingCommand::Put(Binding::Rule(name, _)) => ("binding_rule.set", name.to_string()),
        BindingCommand::Remove(BindingKey::Issuer(name)) => ("issuer.remove", name.to_string()),
        BindingCommand::Remove(BindingKey::Rule(name)) => ("binding_rule.remove", name.to_string()),
    }
}

fn describe_definition(change: &DefinitionChange) -> (&'static str, String) {
    match change {
        DefinitionChange::Event(event) => ("event.define", event.name.to_string()),
        DefinitionChange::Schema { schema, .. } => ("schema.define", format!("{} {}", schema.name, schema.version)),
        DefinitionChange::Compatibility { name, .. } => ("schema.compatibility", name.to_string()),
        DefinitionChange::Remove(DefinitionKey::Event(name)) => ("event.remove", name.to_string()),
        DefinitionChange::Remove(DefinitionKey::Schema(name, version)) => {
            ("schema.remove", format!("{name} {version}"))
        }
        DefinitionChange::Remove(DefinitionKey::Compatibility(name)) => ("schema.compatibility", name.to_string()),
    }
}

/// Without a revision, the outcome is unknown.
fn write(by: Option<&Caller>, action: &str, tenant: Option<&TenantId>, id: &str, revision: Option<Revision>) {
    let principal = by.and_then(Caller::principal);
    tracing::info!(
        target: TARGET,
        request_id = by.map(Caller::request_id),
        action,
        tenant = tenant.map_or("*", TenantId::as_str),
        id,
        principal = principal.map(|principal| principal.id.as_str()),
        role = principal.map(|principal| principal.role.as_str()),
        revision = revision.map(|revision| revision.0),
        result = if revision.is_some() { "applied" } else { "unknown" },
    );
}

#[cfg(test)]
mod tests {
    use rollcall_registry::{ClientOrder, InstanceId};

    use super::*;

    #[test]
    fn own_maintenance_is_named_like_an_operators_order() {
        let (tenant, id) = (TenantId::parse("t").unwrap(), InstanceId::parse("a").unwrap());
        let kind = OrderKind::Maintenance;
        let described = |command: &Command| {
            let record = AuditRecord::for_command(command, Revision(0)).expect("the command is audited");
            (record.action, record.tenant, record.id)
        };
        for (maintenance, change, action) in [
            (Some(None), SettingChange::OperatorMaintenance { id: id.clone(), reason: None }, "maintenance.begin"),
            (None, SettingChange::LiftOrder { id: id.clone(), kind }, "maintenance.end"),
        ] {
            let order = HealthChange::Order(ClientOrder { maintenance, ..ClientOrder::default() });
            let subject = Subject::Instance(id.clone());
            let own = Command::Health { tenant: tenant.clone(), subject, change: order, by: None };
            let of_operator = Command::ChangeSetting { tenant: tenant.clone(), change, by: None };
            assert_eq!(described(&own), (action, Some(tenant.clone()), "a".to_owned()));
            assert_eq!(described(&own), described(&of_operator));
        }
    }
}

//! Commands for the test of the stored form, and for fuzzers.

use super::*;
use crate::binding::{Binding, BindingKey, BindingRule, IdentitySource, Issuer};
use crate::state::KeyOrigin;
use crate::{
    AccessTokenId, Basis, CheckDefinition, CheckSecret, CheckSource, CheckState, ClientOrder, DefinitionKey,
    DefinitionName, JoinTokenId, LifetimeChoice, MetadataValue, NewCheck, OwnerKey, PrincipalId, Reach, Revision,
    ServiceName, SignatureMode, WriteScope,
};

/// A command in each stored form.
pub fn commands() -> Vec<Command> {
    let released = [writes(), others(), health(), bindings(), scopes(), outages(), check_rules(), service_orders()];
    released.into_iter().flatten().chain([service_dismissal()]).chain(tenancy()).chain(model_of_health()).collect()
}

fn registration(id: &InstanceId) -> PackedRegistration {
    let plain = crate::Registration::new(id.clone(), ServiceName::parse("n").expect("a name"), "u", 9);
    crate::Registration { visibility: crate::Visibility::Private, ..plain }.pack()
}

/// All forms of writes: plain, signed and with a status, each with and without an actor.
fn writes() -> Vec<Command> {
    let (tenant, id) = (TenantId::parse("t").expect("a name"), InstanceId::parse("i").expect("a name"));
    let registration = registration(&id);
    let (condition, leases) = (Condition::Unchanged(Revision(9)), LeaseSet::new(vec![LeaseId(300), LeaseId(302)]));
    let (status, metadata) = (Some(Status::Degraded), Some(Metadata::new([("k", MetadataValue::Text("v"))])));
    let signing = Signing { mode: SignatureMode::Required, key: Some(OwnerKey([3; 32])) };
    let register = Command::register(tenant.clone(), registration, condition);
    let deregister = Command::deregister(tenant.clone(), id.clone(), Some(LeaseId(3)), condition);
    let maintain = |maintenance| {
        let (tenant, id) = (tenant.clone(), id.clone());
        Command::SetMaintenance { tenant, id, maintenance, by: None }
    };
    let (now, if_new) = (RegisteredStatus::Now(Status::Degraded), RegisteredStatus::IfNew(Status::Active));
    let plain = [
        register.clone(),
        Command::Renew { tenant: tenant.clone(), leases, by: None },
        Command::Heartbeat { tenant: tenant.clone(), id: id.clone(), lease: None, status, metadata, by: None },
        deregister.clone(),
        register.clone().signed(signing),
        deregister.signed(signing),
        register.clone().with_status(now),
        register.signed(signing).with_status(if_new),
        maintain(Some(Some("r".into()))),
        maintain(None),
    ];
    let actor = Actor { principal: PrincipalId::parse("jwt:p").expect("a name"), scope: WriteScope::Own };
    let by = plain.clone().map(|command| command.by(actor.clone()));
    plain.into_iter().chain(by).collect()
}

fn others() -> Vec<Command> {
    let (tenant, id, lease) =
        (TenantId::parse("t").expect("a name"), InstanceId::parse("i").expect("a name"), LeaseId(4));
    let setting = Command::ChangeSetting { tenant: tenant.clone(), change: SettingChange::EndProtection, by: None };
    let actor = Actor { principal: PrincipalId::parse("jwt:p").expect("a name"), scope: WriteScope::Own };
    let event = DefinitionKey::Event(DefinitionName::parse("e").expect("a name"));
    vec![
        Command::Expire { term: Term(4), up_to: ClusterTime(300), limit: 256 },
        Command::JoinToken(JoinTokenCommand::Revoke { id: JoinTokenId(5) }),
        Command::Define { tenant: tenant.clone(), change: DefinitionChange::Remove(event), within: None },
        Command::AccessToken(AccessTokenCommand::Revoke { id: AccessTokenId(7), within: Reach::All }),
        setting.clone(),
        setting.by(actor),
        Command::observe_unnamed(tenant.clone(), id.clone(), lease, CheckState::Warning),
        Command::Signatures(SignatureCommand::SetMode { tenant: tenant.clone(), mode: None }),
        Command::Federation(FederationCommand::Sweep { limit: 8 }),
        Command::observe_unnamed(tenant, id, lease, CheckState::NotRun),
    ]
}

/// Named checks, machines, and orders with an author.
pub(super) fn health() -> Vec<Command> {
    let (tenant, id) = (TenantId::parse("t").expect("a name"), InstanceId::parse("i").expect("a name"));
    let registration = registration(&id);
    let actor = Actor { principal: PrincipalId::parse("jwt:p").expect("a name"), scope: WriteScope::Own };
    let check = |source| {
        let definition =
            CheckDefinition { id: "c".into(), name: "n".into(), notes: "".into(), source, remove_after_ms: Some(7) };
        NewCheck { definition, secret: Some(CheckSecret::new("s")), first: CheckState::Unchecked, output: "".into() }
    };
    let (checks, machine) = (vec![check(CheckSource::Reports { ttl_ms: 5 })], Some("m".into()));
    let checks = RegisteredChecks { checks, replace: true, machine, lifetime: LifetimeChoice::LeaseOrChecks };
    let of = |subject, change| Command::Health { tenant: tenant.clone(), subject, change, by: None };
    let own = |change| of(Subject::Instance(id.clone()), change);
    let order =
        ClientOrder { maintenance: Some(Some("r".into())), label: Some("l".into()), reported: Some(Status::Active) };
    let change = SettingChange::OperatorMaintenance { id: id.clone(), reason: None };
    vec![
        Command::register(tenant.clone(), registration, Condition::None).with_checks(checks),
        own(HealthChange::PutCheck(check(CheckSource::Nodes { spec: "p".to_owned().into() }).into())),
        own(HealthChange::PutCheck(check(CheckSource::Fixed).into())),
        own(HealthChange::RemoveCheck { id: "c".into() }),
        own(HealthChange::Report { id: "c".into(), state: CheckState::Passing, output: "o".into() }),
        own(HealthChange::Observe { id: "c".into(), version: 4, state: CheckState::Critical, output: "o".into() }),
        own(HealthChange::Order(order)),
        own(HealthChange::SetMachine("m".into())),
        of(Subject::Machine("m".into()), HealthChange::Order(ClientOrder::default())).by(actor),
        Command::ChangeSetting { tenant: tenant.clone(), change, by: None },
    ]
}

/// Scopes with exact names, and the strict mode.
pub(super) fn scopes() -> Vec<Command> {
    let (tenant, services) = (TenantId::parse("t").expect("a name"), Names::from_patterns(["a", "b*"]));
    let change = DefinitionChange::Remove(DefinitionKey::Event(DefinitionName::parse("e").expect("a name")));
    let scope = WriteScope::Visible { services: services.clone(), viewer: Some("p".into()) };
    let by = Some(Actor { principal: PrincipalId::parse("jwt:p").expect("a name"), scope });
    let strict = SettingChange::Access(crate::AccessMode::Strict);
    vec![
        Command::Define { tenant: tenant.clone(), change, within: Some(services) },
        Command::ChangeSetting { tenant: tenant.clone(), change: strict, by: None },
        Command::Renew { tenant, leases: LeaseSet::default(), by },
    ]
}

pub(super) fn bindings() -> Vec<Command> {
    let name = |text| crate::BindingName::parse(text).expect("a name");
    let issuer = Issuer { url: "u".into(), token: Some("s".into()), ..Issuer::default() };
    let rule = BindingRule {
        source: IdentitySource::Jwt { issuer: name("i"), audience: "a".into() },
        matches: vec![("c".into(), "p".into())],
        tenant: "t".into(),
        role: crate::AccessRole::Agent,
        services: vec!["s".into()],
        capabilities: Vec::new(),
        verbs: Vec::new(),
    };
    vec![
        Command::Binding(BindingCommand::Put(Binding::Issuer(name("i"), issuer.into()))),
        Command::Binding(BindingCommand::Put(Binding::Rule(name("r"), rule.into()))),
        Command::Binding(BindingCommand::Remove(BindingKey::Rule(name("r")))),
    ]
}

pub(super) fn check_rules() -> Vec<Command> {
    let tenant = || TenantId::parse("t").expect("a name");
    let subject = || Subject::Instance(InstanceId::parse("i").expect("a name"));
    let unanswered = |id: &str, output: &str, basis| {
        let (id, state, output) = (id.into(), CheckState::Critical, output.into());
        let finding = Box::new(crate::Unanswered { id, version: 4, state, output, basis, wait_ms: 9 });
        Command::Unanswered { tenant: tenant(), subject: subject(), finding }
    };
    let source = CheckSource::Nodes { spec: r#"{"url":"/"}"#.to_owned().into() };
    let definition =
        CheckDefinition { id: "c".into(), name: "".into(), notes: "".into(), source, remove_after_ms: None };
    let relative = NewCheck { definition, secret: None, first: CheckState::Unchecked, output: "".into() };
    let (put, remove) = (HealthChange::PutCheck(relative.into()), HealthChange::RemoveCheck { id: "c".into() });
    let mode = SignatureMode::Required;
    vec![
        unanswered(UNNAMED_CHECK, "", Basis::Silence),
        unanswered("c", "o", Basis::Obstacle),
        Command::AdoptCheckRules,
        Command::HealthInMode { tenant: tenant(), subject: subject(), change: remove, by: None, mode },
        Command::Health { tenant: tenant(), subject: subject(), change: put, by: None },
    ]
}

pub(super) fn outages() -> Vec<Command> {
    let name = crate::BindingName::parse("i").expect("a name");
    let issuer = KeyOrigin::Issuer { name, url: "u".into(), discovery_url: None, jwks_url: Some("j".into()) };
    let (reported_at, after) = (ClusterTime(1), Some(crate::WallTime(3)));
    let store =
        |origin| Command::StoreKeys(KeyFetch { origin, jwks: "{}".into(), reported_at, age_ms: 2, after }.into());
    vec![Command::EndOutage, store(issuer), store(KeyOrigin::Setting([3; 32]))]
}

pub(super) fn service_orders() -> Vec<Command> {
    let (service, version) = (crate::ServiceName::parse("s").expect("a name"), crate::VersionRange::parse("^1").ok());
    let filter = Box::new(crate::OrderFilter { host: Some("h".into()), name: Some(service.clone()), version });
    let changes = [
        SettingChange::GiveFilterOrder { filter: filter.clone(), reason: Some("r".into()), orders_seen: Some(2) },
        SettingChange::LiftFilterOrder(filter),
        SettingChange::CoverMachine("m".into()),
        SettingChange::Dismiss { service, failure: crate::Revision(7) },
    ];
    changes
        .map(|change| Command::ChangeSetting { tenant: TenantId::parse("t").expect("a name"), change, by: None })
        .into()
}

pub(super) fn service_dismissal() -> Command {
    let change = SettingChange::DismissService(crate::ServiceName::parse("s").expect("a name"));
    Command::ChangeSetting { tenant: TenantId::parse("t").expect("a name"), change, by: None }
}

fn tenancy() -> Vec<Command> {
    let tenant = TenantId::parse("t").expect("a name");
    let commands = [
        TenancyCommand::AdoptRules,
        TenancyCommand::RequireAuth,
        TenancyCommand::EndAuth,
        TenancyCommand::CreateTenant(tenant.clone(), crate::AccessMode::Strict),
        TenancyCommand::RemoveTenant(tenant),
    ];
    let revocation = Command::AccessToken(AccessTokenCommand::RevokeByForce { id: AccessTokenId(7) });
    commands.map(Command::Tenancy).into_iter().chain([revocation]).collect()
}

fn model_of_health() -> [Command; 3] {
    let (tenant, id) = (TenantId::parse("t").expect("a name"), InstanceId::parse("i").expect("a name"));
    let order = crate::GuardedOrder {
        filter: crate::OrderFilter { host: Some("h".into()), name: None, version: None },
        reason: Some("r".into()),
        services: vec![ServiceName::parse("s").expect("a name")],
        drained: Some(vec![id.clone()]),
    };
    let undecided = RegisteredChecks { lifetime: LifetimeChoice::Undecided, ..RegisteredChecks::default() };
    let change = HealthChange::Observe { id: "c".into(), version: 4, state: CheckState::NotRun, output: "o".into() };
    [
        Command::ChangeSetting {
            tenant: tenant.clone(),
            change: SettingChange::GuardedOrder(order.into()),
            by: None,
        },
        Command::register(tenant.clone(), registration(&id), Condition::None).with_checks(undecided),
        Command::Health { tenant, subject: Subject::Instance(id), change, by: None },
    ]
}

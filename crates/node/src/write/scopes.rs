//! What scopes and the tenant's [`AccessMode`] allow a caller to write. Every command of every protocol passes here.
//!
//! The node judges what a command says, such as the names by which clients will find an instance. The state machine
//! judges whose instance or definition it changes, because that can change until the command is applied.

use rollcall_registry::{
    AccessMode, AccessRole, AccessTokenCommand, Command, HealthChange, InstanceId, Names, RegistrationView, Scopes,
    SignatureMode, State, Subject, TenantId, fold,
};

use crate::access::{Principal, forbidden};
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;

/// Reads the further names under which protocols list an instance as if it were of that service. They have no case.
pub type AliasReader = for<'a> fn(&RegistrationView<'a>) -> Vec<&'a str>;

/// Decides under which names a caller may offer instances.
pub(crate) struct NameRule<'a> {
    pub(crate) state: &'a State,
    pub(crate) tenant: &'a TenantId,
    pub(crate) role: AccessRole,
    pub(crate) scopes: &'a Scopes,
    pub(crate) aliases: AliasReader,
}

impl NameRule<'_> {
    pub(crate) fn check(&self, registration: &RegistrationView<'_>) -> Result<(), Error> {
        let (services, name) = (&self.scopes.services, registration.name);
        self.check_has_scope("the service", name)?;
        if !services.is_empty() {
            if !services.contains(name) {
                return Err(outside("services", services, name));
            }
            // A spelling that appears later must not lock out a running service.
            if !self.state.has_service(self.tenant, name) {
                self.check_spelling(name)?;
            }
            for alias in (self.aliases)(registration) {
                if !services.contains_in_any_case(alias) {
                    let refusal = outside("services", services, alias);
                    return Err(forbidden(format!("{refusal}: clients would find the instance by that name too")));
                }
                self.check_spelling(alias)?;
            }
        }
        { registration.capabilities }.try_for_each(|capability| self.check_capability(capability.name))
    }

    fn is_strict(&self) -> bool {
        self.state.access_mode(self.tenant) == AccessMode::Strict
    }

    fn lacks_scope(&self) -> bool {
        self.role < AccessRole::Operator && self.scopes.services.is_empty() && self.is_strict()
    }

    fn check_has_scope(&self, what: &str, name: &str) -> Result<(), Error> {
        if self.lacks_scope() { Err(self.missing("services", what, name)) } else { Ok(()) }
    }

    fn missing(&self, scope: &str, what: &str, name: &str) -> Error {
        let (tenant, name) = (self.tenant, name.escape_debug());
        let flag = if scope == "services" {
            "`--exact-service` or `--service`"
        } else {
            "`--capability` for each tool or skill"
        };
        let opening = match self.state.has_tenant(tenant) {
            true => format!("--tenant {tenant} tenant access set open"),
            false => format!("tenant create {tenant} --open"),
        };
        forbidden(format!(
            "tenant `{tenant}` is strict: {what} `{name}` needs a scope of {scope}, and the token has none; create the \
             token or its binding rule with {flag}, or run `rollcall {opening}`"
        ))
    }

    /// DNS, Consul and Eureka take several spellings for one name.
    fn check_spelling(&self, name: &str) -> Result<(), Error> {
        let services = &self.scopes.services;
        check_trimmed("services", services, name)?;
        // In an open tenant, any agent could otherwise keep a team from its name by registering another spelling.
        let has_label = !self.is_strict() && fold(name).is_some_and(|label| services.contains(&label));
        if has_label || self.state.all_spellings(self.tenant, name, |spelling| services.contains(spelling)) {
            return Ok(());
        }
        Err(forbidden(format!(
            "the token's scope allows the services {services}, and clients cannot tell `{}` from a registered service \
             outside it: they ignore case, and DNS also folds punctuation",
            name.escape_debug()
        )))
    }

    fn check_capability(&self, name: &str) -> Result<(), Error> {
        let Scopes { services, capabilities, .. } = self.scopes;
        if !capabilities.is_empty() {
            return if capabilities.contains(name) {
                check_trimmed("capabilities", capabilities, name)
            } else {
                let refusal = outside("capabilities", capabilities, name);
                Err(forbidden(format!("{refusal}: a token needs `--capability` for each tool or skill")))
            };
        }
        if services.is_empty() || !self.is_strict() {
            return Ok(());
        }
        match services.contains(name) {
            true => check_trimmed("services", services, name),
            false => Err(self.missing("capabilities", "the capability", name)),
        }
    }

    /// Instances from the time before `auth` have no registrant. Only an open tenant leaves them to all agents.
    fn check_unclaimed(&self, id: &InstanceId) -> Result<(), Error> {
        match self.lacks_scope().then(|| self.state.named(self.tenant, id, None)).flatten() {
            Some(instance) if instance.rare.registered_by().is_none() => {
                Err(self.missing("services", "the service", instance.registration().name))
            }
            _ => Ok(()),
        }
    }
}

/// DNS drops punctuation at the end, so the prefix `cart-` would give the name `cart`.
fn check_trimmed(scope: &str, allowed: &Names, name: &str) -> Result<(), Error> {
    let trimmed = name.trim_end_matches(|c: char| c.is_ascii() && !c.is_ascii_alphanumeric());
    if allowed.contains_in_any_case(trimmed) || allowed.exact.iter().any(|it| it.eq_ignore_ascii_case(name)) {
        return Ok(());
    }
    Err(outside(scope, allowed, trimmed))
}

pub(crate) fn outside(scope: &str, allowed: &Names, name: &str) -> Error {
    let name = name.escape_debug();
    forbidden(format!("the token's scope allows the {scope} {allowed}, and `{name}` is not one of them"))
}

/// Checks that an administrator with the scopes `own` may manage a token with these.
pub(crate) fn check_covers(own: &Scopes, token: &Scopes) -> Result<(), Error> {
    own.exceeded_by(token).map_or(Ok(()), |scope| {
        Err(forbidden(format!("that token has more rights than the caller: it exceeds the scope of {scope}")))
    })
}

/// The instance that a command changes, if it is registered.
pub(crate) fn changed_id(command: &Command) -> Option<InstanceId> {
    match command {
        Command::Register { registration, .. } => InstanceId::parse(registration.view().id).ok(),
        Command::Heartbeat { id, .. }
        | Command::Deregister { id, .. }
        | Command::Health { subject: Subject::Instance(id), .. }
        | Command::HealthInMode { subject: Subject::Instance(id), .. } => Some(id.clone()),
        _ => None,
    }
}

impl Node {
    pub fn access_mode(&self, by: &Caller) -> AccessMode {
        self.running(by).replica.registry().read(|state| state.access_mode(&by.tenant))
    }

    /// Checks the caller's scopes, and adds the caller to the command.
    pub(crate) fn authorize(&self, by: &Caller, mut command: Command) -> Result<Command, Error> {
        Self::check_reserved_id(&command)?;
        let Some((principal, actor)) = by.principal().zip(by.actor()) else { return Ok(command) };
        self.running(by).replica.registry().read(|state| self.check_command(state, by, principal, &command))?;
        if let Command::Define { within, .. } = &mut command {
            *within = by.services().cloned();
        }
        Ok(command.by(actor))
    }

    fn check_command(
        &self,
        state: &State,
        by: &Caller,
        principal: &Principal,
        command: &Command,
    ) -> Result<(), Error> {
        let (tenant, role, scopes) = (&by.tenant, principal.role, &principal.scopes);
        let rule = NameRule { state, tenant, role, scopes, aliases: self.config().aliases };
        match command {
            Command::Register { registration, .. } => rule.check(&registration.view()),
            Command::Define { change, .. } => rule.check_has_scope("the definition", change.name().as_str()),
            // Running instances keep their leases when a tenant becomes strict.
            Command::Renew { .. }
            | Command::Heartbeat { .. }
            | Command::Health { change: HealthChange::Report { .. }, .. } => Ok(()),
            Command::Deregister { id, .. }
            | Command::SetMaintenance { id, .. }
            | Command::Health { subject: Subject::Instance(id), .. }
            | Command::HealthInMode { subject: Subject::Instance(id), .. } => rule.check_unclaimed(id),
            Command::Health { subject: Subject::Machine(name), .. }
            | Command::HealthInMode { subject: Subject::Machine(name), .. } => {
                rule.check_has_scope("the machine", name)
            }
            Command::AccessToken(AccessTokenCommand::Revoke { id, within }) => {
                let token = state.access_token(*id).filter(|token| within.covers(&token.reach));
                token.map_or(Ok(()), |token| check_covers(scopes, &token.scopes))
            }
            Command::AccessToken(AccessTokenCommand::RevokeByForce { id }) => {
                state.access_token(*id).map_or(Ok(()), |token| check_covers(scopes, &token.scopes))
            }
            // `Node::create_token` and `Node::set` have checked theirs, and the state machine checks a rotation.
            Command::AccessToken(_) | Command::ChangeSetting { .. } => Ok(()),
            // These affect the whole tenant or the cluster.
            Command::Signatures(_)
            | Command::JoinToken(_)
            | Command::Federation(_)
            | Command::Binding(..)
            | Command::Tenancy(_) => principal.check_tenant(),
            // Only nodes send these.
            Command::Expire { .. }
            | Command::EndOutage
            | Command::AdoptCheckRules
            | Command::Unanswered { .. }
            | Command::StoreKeys(_) => Ok(()),
        }
    }

    /// Names the missing scope, after the state machine has refused to change an instance.
    pub(crate) fn check_instance_in_scope(&self, by: &Caller, id: &InstanceId) -> Result<(), Error> {
        let instance = self.running(by).replica.registry().read(|state| state.named(&by.tenant, id, None).cloned());
        let seen = instance.filter(|instance| by.viewer.sees(instance)).zip(by.principal());
        seen.map_or(Ok(()), |(instance, principal)| principal.check_service(instance.registration().name))
    }

    /// An owner's first key locks all of the owner's instances. So the caller must have the right to change them.
    pub(crate) async fn check_first_key(&self, by: &Caller, owner: &str) -> Result<(), Error> {
        let Some(actor) = by.actor() else { return Ok(()) };
        let replica = &self.running(by).replica;
        let has_key = |state: &State| state.owner_key(&by.tenant, owner).is_some();
        let pins = !replica.registry().read(has_key) && self.signature_mode(by) != SignatureMode::Off;
        if !pins {
            return Ok(());
        }
        self.wait_for_latest(by).await?;
        if replica.registry().read(|state| has_key(state) || state.may_change_all_of(&by.tenant, owner, &actor)) {
            return Ok(());
        }
        Err(forbidden(format!(
            "the owner `{}` has no key yet, and has instances outside the token's scope: choose another owner, or let \
             an operator set the key",
            owner.escape_debug()
        )))
    }
}

//! Changes of the registry and its settings. Each change names its caller, is checked against the caller's rights,
//! and goes to the audit log. This happens here, once for all protocols.

pub mod audit;
pub(crate) mod filter_orders;
pub(crate) mod health;
pub(crate) mod leases;
pub(crate) mod scopes;

use std::slice;

use futures_util::future::{BoxFuture, FutureExt};
use rollcall_registry::{
    Actor, Command, Condition, Defined, DefinitionChange, FEATURE_LEVEL_MIN, HeartbeatOutcome, Instance, InstanceId,
    LeaseId, LeaseSet, LifetimeChoice, Metadata, Outcome, OwnerKey, PackedRegistration, Refusal, Registered,
    RegisteredChecks, RegisteredStatus, Revision, SettingChange, SettingOutcome, SignatureMode, Signing, State,
    Status, Viewer, WriteScope,
};
use rollcall_replica::{Applied, Replica, SubmitError};
use zeroize::Zeroizing;

use crate::access::forbidden;
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::write::audit::backlog::Admission;
use crate::write::audit::{AuditRecord, PendingRecord};
use crate::write::scopes::changed_id;

/// What to register, and how.
#[derive(Clone, Debug)]
pub struct NewRegistration {
    pub registration: PackedRegistration,
    pub condition: Condition,
    /// The key that verified the registration's signature, if it has one.
    pub key: Option<OwnerKey>,
    /// If absent, a new incarnation is `active`, and an unchanged one keeps its status.
    pub status: Option<RegisteredStatus>,
}

/// Without a condition, a key or a status.
impl From<PackedRegistration> for NewRegistration {
    fn from(registration: PackedRegistration) -> Self {
        Self { registration, condition: Condition::None, key: None, status: None }
    }
}

/// The optional content of a heartbeat.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// If set, the heartbeat fails unless this lease is current.
    pub lease: Option<LeaseId>,
    pub status: Option<Status>,
    /// Replaces the metadata of earlier heartbeats.
    pub metadata: Option<Metadata>,
}

/// The leases that a batch of heartbeats could not renew. All others were renewed.
#[derive(Clone, Debug)]
pub struct Renewed {
    pub not_found: LeaseSet,
    pub superseded: LeaseSet,
    pub revision: Revision,
}

/// A token and its secret. The registry stores only a digest of the secret, so no node can show it again.
pub struct TokenWithSecret<T> {
    pub token: T,
    pub secret: Zeroizing<String>,
}

/// Readers would get the URL without its secret, and their calls would fail without a visible cause.
fn refuse_secret(registration: &PackedRegistration) -> Result<(), Error> {
    registration.field_with_secret().map_or(Ok(()), |field| Err(Error::SecretInUrl { field }))
}

impl Node {
    /// Submits a command in the caller's name, and waits until this node has applied it.
    pub(crate) async fn submit(&self, by: &Caller, command: Command) -> Result<Applied, Error> {
        let id = by.confinement().and_then(|_| changed_id(&command));
        let applied = self.submit_unattributed(by, self.authorize(by, command)?).await?;
        if let (Some(id), Outcome::Refused(Refusal::RegisteredByOther)) = (id, &applied.outcome) {
            self.check_instance_in_scope(by, &id)?;
        }
        Ok(applied)
    }

    /// Like [`Self::submit`], but without the caller's name. Only for commands that this node has already checked.
    ///
    /// Boxed, because the compiler would otherwise generate its code again for the callers in other crates.
    fn submit_unattributed<'a>(
        &'a self,
        by: &'a Caller,
        mut command: Command,
    ) -> BoxFuture<'a, Result<Applied, Error>> {
        Box::pin(async move {
            if !only_renews(&command) {
                self.confirm_admitted(by).await?;
            }
            let replica = &self.running(by).replica;
            let record = match audit::is_enabled() {
                true => AuditRecord::for_command(&command, replica.registry().read(State::revision)),
                false => None,
            };
            let applied = match record {
                Some(record) => {
                    let admission =
                        Admission::wait(slice::from_mut(&mut command), replica.registry(), by.deadline).await?;
                    let pending_record =
                        (admission != Admission::RenewalOnly).then(|| PendingRecord::new(record, by));
                    let result = replica.submit(command, by.deadline).await;
                    let has_line = pending_record.is_some_and(|record| record.finish(&result));
                    let applied = result?;
                    admission.finish(has_line, by.deadline).await?;
                    applied
                }
                None => replica.submit(command, by.deadline).await?,
            };
            by.record_timings(applied.timings);
            Ok(applied)
        })
    }

    /// Like [`Self::submit`], for several commands of one request. They share one log entry if they fit into it.
    pub(crate) async fn submit_all(&self, by: &Caller, commands: Vec<Command>) -> Result<Vec<Applied>, Error> {
        if !commands.iter().all(only_renews) {
            self.confirm_admitted(by).await?;
        }
        let replica = &self.running(by).replica;
        let mut commands: Vec<_> =
            commands.into_iter().map(|command| self.authorize(by, command)).collect::<Result<_, _>>()?;
        let admission = Admission::wait(&mut commands, replica.registry(), by.deadline).await?;
        let record = |command: &Command, before: Revision| {
            AuditRecord::for_command(command, before).map(|record| PendingRecord::new(record, by))
        };
        let pending_records: Vec<_> = match audit::is_enabled() {
            true => {
                let before = replica.registry().read(State::revision);
                commands.iter().map(|command| record(command, before)).collect()
            }
            false => Vec::new(),
        };
        let results = replica.submit_all(commands, by.deadline).await;
        let mut has_lines = false;
        for (pending_record, result) in pending_records.into_iter().zip(&results) {
            has_lines |= pending_record.is_some_and(|record| record.finish(result));
        }
        let errors = results.iter().filter_map(|result| result.as_ref().err());
        let error = errors.max_by_key(|error| error.may_have_been_applied()).copied();
        let applied: Vec<Applied> = results.into_iter().flatten().collect();
        match error {
            Some(error) if applied.is_empty() => Err(error.into()),
            // Some commands were applied and others were not. The client must not think that nothing was changed.
            Some(_) => Err(SubmitError::Unknown.into()),
            None => {
                admission.finish(has_lines, by.deadline).await?;
                if let Some(last) = applied.last() {
                    by.record_timings(last.timings);
                }
                Ok(applied)
            }
        }
    }

    /// The signature mode of the caller's tenant.
    pub fn signature_mode(&self, by: &Caller) -> SignatureMode {
        // Not by `Self::read`, which would read the cluster's clock for each registration.
        let own = self.running(by).replica.registry().read(|state| state.signature_mode(&by.tenant));
        own.unwrap_or(self.config().signatures)
    }

    /// Registers an instance.
    pub async fn register(&self, by: &Caller, new: impl Into<NewRegistration>) -> Result<Registered, Error> {
        self.submit_registration(by, new.into(), None).await
    }

    /// Registers an instance together with its named checks.
    pub async fn register_with_checks(
        &self,
        by: &Caller,
        new: NewRegistration,
        mut checks: RegisteredChecks,
    ) -> Result<Registered, Error> {
        self.switch_off_if_needed(by, &mut checks.checks);
        if checks.lifetime == LifetimeChoice::Undecided && !has_finished_upgrade(&self.running(by).replica) {
            // The end of the upgrade changes it back.
            checks.lifetime = LifetimeChoice::LeaseOrChecks;
        }
        self.submit_registration(by, new, Some(Box::new(checks))).await
    }

    /// Replaces the registration of `known`, unless the instance has changed since. Its checks and its reported status
    /// stay, and so does its registrant, who could otherwise no longer renew it.
    pub async fn amend(&self, by: &Caller, known: &Instance, registration: PackedRegistration) -> Result<(), Error> {
        assert_eq!(known.id(), registration.id(), "the rights are those for `known`");
        refuse_secret(&registration)?;
        let (rare, mode) = (&known.rare, self.config().signatures);
        let (machine, lifetime) = (rare.machine().map(Into::into), rare.health().lifetime);
        // The new lease is no sign of life.
        let status =
            if known.is_lapsed() && rare.named_checks().is_empty() { Status::Error } else { known.reported_status };
        let command = Command::Register {
            tenant: by.tenant.clone(),
            registration,
            condition: Condition::Unchanged(known.revision),
            by: rare.registered_by().cloned().map(|principal| Actor { principal, scope: WriteScope::Own }),
            signing: (mode != SignatureMode::Accepted).then_some(Signing { mode, key: None }),
            status: Some(RegisteredStatus::Now(status)),
            checks: Some(Box::new(RegisteredChecks { machine, lifetime, ..RegisteredChecks::default() })),
        };
        self.authorize(by, command.clone())?;
        if by.actor().is_some_and(|actor| !actor.may_change(known)) {
            return Err(Error::Refused(Refusal::RegisteredByOther));
        }
        match self.submit_unattributed(by, command).await?.outcome {
            Outcome::Registered(_) => Ok(()),
            other => Err(into_refusal("a registration", other)),
        }
    }

    async fn submit_registration(
        &self,
        by: &Caller,
        new: NewRegistration,
        checks: Option<Box<RegisteredChecks>>,
    ) -> Result<Registered, Error> {
        let NewRegistration { registration, condition, key, status } = new;
        refuse_secret(&registration)?;
        if let Some(owner) = key.and_then(|_| registration.view().owner) {
            self.check_first_key(by, owner).boxed().await?;
        }
        let (tenant, mode) = (by.tenant.clone(), self.config().signatures);
        // A plain registration in the default mode needs no `signing`, and has a shorter stored form without it.
        let is_plain = key.is_none() && registration.view().extras.signature.is_none();
        let signing = (!is_plain || mode != SignatureMode::Accepted).then_some(Signing { mode, key });
        let command = Command::Register { tenant, registration, condition, by: None, signing, status, checks };
        match self.submit(by, command).await?.outcome {
            Outcome::Registered(registered) => Ok(registered),
            other => Err(into_refusal("a registration", other)),
        }
    }

    /// Deregisters an instance. The caller gets the same answer for a hidden instance as for a missing one.
    pub async fn deregister(
        &self,
        by: &Caller,
        id: InstanceId,
        lease: Option<LeaseId>,
        condition: Condition,
        key: Option<OwnerKey>,
    ) -> Result<Revision, Error> {
        if self.is_hidden(by, &id) {
            return Err(Error::Refused(match condition {
                Condition::Present | Condition::Unchanged(_) => Refusal::ConditionFailed { current: None },
                Condition::None | Condition::Absent | Condition::NewIncarnation => Refusal::NotRegistered,
            }));
        }
        let (tenant, mode) = (by.tenant.clone(), self.config().signatures);
        let signing = (key.is_some() || mode != SignatureMode::Accepted).then_some(Signing { mode, key });
        let command = Command::Deregister { tenant, id, lease, condition, by: None, signing };
        match self.submit(by, command).await?.outcome {
            Outcome::Deregistered { revision } => Ok(revision),
            other => Err(into_refusal("a deregistration", other)),
        }
    }

    /// Whether an instance exists that the caller may not see.
    pub(crate) fn is_hidden(&self, by: &Caller, id: &InstanceId) -> bool {
        let there = |state: &State| state.get(&by.tenant, id).is_some_and(|view| !by.viewer.sees(&view.instance));
        by.viewer != Viewer::All && self.running(by).replica.registry().read(there)
    }

    /// Renews the lease of one instance, and updates what the report contains.
    pub async fn heartbeat(&self, by: &Caller, id: &InstanceId, report: Report) -> Result<HeartbeatOutcome, Error> {
        if let Some(outcome) = self.renew_by_lease(by, id, &report).await? {
            return Ok(outcome);
        }
        if self.is_hidden(by, id) {
            return Err(Error::Refused(Refusal::LeaseNotFound));
        }
        let Report { lease, status, metadata } = report;
        let (tenant, id) = (by.tenant.clone(), id.clone());
        let command = Command::Heartbeat { tenant, id, lease, status, metadata, by: None };
        match self.submit(by, command).await?.outcome {
            Outcome::Heartbeat(outcome) => Ok(outcome),
            other => Err(into_refusal("a heartbeat", other)),
        }
    }

    /// Renews a lease by its number, which takes less room in the log than an id. Returns None if the heartbeat
    /// changes more, or if this node does not know the lease. Then a command with the id gives an exact refusal.
    async fn renew_by_lease(
        &self,
        by: &Caller,
        id: &InstanceId,
        report: &Report,
    ) -> Result<Option<HeartbeatOutcome>, Error> {
        if report.status.is_some() || report.metadata.is_some() {
            return Ok(None);
        }
        let actor = by.actor();
        let known = self.running(by).replica.registry().read(|state| {
            let instance = state.named(&by.tenant, id, report.lease)?;
            let may = by.viewer.sees(instance) && is_allowed(actor.as_ref(), instance);
            may.then(|| (instance.lease, instance.registration.ttl_ms()))
        });
        let Some((lease, ttl_ms)) = known else { return Ok(None) };
        let command = Command::Renew { tenant: by.tenant.clone(), leases: LeaseSet::new(vec![lease]), by: None };
        let Renewed { not_found, superseded, revision } = into_renewed(self.submit_unattributed(by, command).await?);
        let is_renewed = !not_found.contains(lease) && !superseded.contains(lease);
        Ok(is_renewed.then_some(HeartbeatOutcome { lease, ttl_ms, revision }))
    }

    /// Renews many leases at once.
    pub async fn renew(&self, by: &Caller, leases: LeaseSet) -> Result<Renewed, Error> {
        let actor = by.actor();
        let all_allowed = actor.is_none()
            || self.running(by).replica.registry().read(|state| {
                let mut instances = leases.as_slice().iter().map(|lease| state.holder(*lease));
                instances.all(|known| {
                    known.is_some_and(|known| known.tenant == by.tenant && is_allowed(actor.as_ref(), known))
                })
            });
        let command = Command::Renew { tenant: by.tenant.clone(), leases, by: None };
        // This node may not know some leases yet. Then the state machine checks their owners.
        Ok(into_renewed(match all_allowed {
            true => self.submit_unattributed(by, command).await?,
            false => self.submit(by, command).await?,
        }))
    }

    /// Changes a setting of the tenant, or an operator's order for an instance.
    pub async fn set(&self, by: &Caller, change: SettingChange) -> Result<SettingOutcome, Error> {
        if let Some(principal) = by.principal() {
            let view = match &change {
                SettingChange::GiveOrder { id, .. }
                | SettingChange::LiftOrder { id, .. }
                | SettingChange::LiftOrderBecause { id, .. } => {
                    self.running(by).replica.registry().read(|state| state.get(&by.tenant, id))
                }
                // Other settings affect the whole tenant.
                _ => None,
            };
            // The service of an unknown instance is unknown too, so it cannot be within a scope.
            view.map_or_else(
                || principal.check_tenant(),
                |view| principal.check_service(view.instance.registration().name),
            )?;
        }
        self.submit_setting(by, change.by_operator()).await
    }

    /// Like [`Self::set`], after the caller's scopes were checked.
    pub(crate) async fn submit_setting(&self, by: &Caller, change: SettingChange) -> Result<SettingOutcome, Error> {
        let command = Command::ChangeSetting { tenant: by.tenant.clone(), change, by: None };
        match self.submit(by, command).await?.outcome {
            Outcome::TenantSetting(outcome) => Ok(outcome),
            other => Err(into_refusal("a setting", other)),
        }
    }

    /// Changes an event or schema of the tenant.
    pub async fn define(&self, by: &Caller, change: DefinitionChange) -> Result<Defined, Error> {
        let name = change.name().clone();
        let command = Command::Define { tenant: by.tenant.clone(), change, within: None };
        match (self.submit(by, command).await?.outcome, by.services()) {
            (Outcome::Defined(defined), _) => Ok(defined),
            (Outcome::Refused(Refusal::RegisteredByOther), Some(services)) => Err(forbidden(format!(
                "the token's scope allows the services {services}, and this definition of `{name}` is not theirs"
            ))),
            (other, _) => Err(into_refusal("a definition", other)),
        }
    }
}

/// Whether the cluster takes the commands that the previous release does not know.
pub(crate) fn has_finished_upgrade(replica: &Replica) -> bool {
    replica.feature_level() > FEATURE_LEVEL_MIN
}

/// Such a command reaches the leader also from a node that is behind, and that may not know of `auth` yet (P21).
fn only_renews(command: &Command) -> bool {
    matches!(command, Command::Renew { .. } | Command::Heartbeat { status: None, metadata: None, .. })
}

/// Whether the actor may renew a lease by its number. The owner of a lease never changes, so this still holds when
/// the renewal is applied.
fn is_allowed(actor: Option<&Actor>, instance: &Instance) -> bool {
    actor.is_none_or(|actor| actor.may_change(instance))
}

pub(crate) fn into_renewed(Applied { outcome, revision, .. }: Applied) -> Renewed {
    match outcome {
        Outcome::Renewed { not_found, superseded } => Renewed { not_found, superseded, revision },
        other => unreachable!("unexpected outcome of a renewal: {other:?}"),
    }
}

/// Returns the refusal in an outcome. Any other outcome is a bug.
pub(crate) fn into_refusal(what: &str, outcome: Outcome) -> Error {
    match outcome {
        Outcome::Refused(refusal) => refusal.into(),
        other => unreachable!("unexpected outcome of {what}: {other:?}"),
    }
}

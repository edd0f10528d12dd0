//! The stored form of commands, in the log and between nodes. It is frozen since release 6e6da21, so nodes of all
//! later versions read the same log.
//!
//! The first release had only plain writes. Writes on behalf of an actor and signed writes came later, each with its
//! own form. Only this module knows that. Each command has exactly one form, and each form decodes to one command.

#[cfg(any(test, fuzzing))]
pub(crate) mod samples;

use crate::health::lifetime::LifetimeChoice;
use std::borrow::Cow::{self, Borrowed};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::access::{AccessTokenCommand, Actor};
use crate::binding::BindingCommand;
use crate::command::{Command, Condition, LeaseSet, RegisteredStatus};
use crate::definition::DefinitionChange;
use crate::federation::FederationCommand;
use crate::health::changes::{HealthChange, RegisteredChecks, Subject};
use crate::health::checks::{CheckState, UNNAMED_CHECK, Verdict};
use crate::health::stored::StoredUnanswered;
use crate::ids::{ClusterTime, FeatureLevel, InstanceId, LeaseId, TenantId, Term};
use crate::metadata::Metadata;
use crate::registration::{PackedRegistration, Status};
use crate::scopes::Names;
use crate::state::{JoinTokenCommand, KeyFetch, SignatureCommand, SignatureMode, Signing, TenancyCommand};
use crate::tenant_setting::SettingChange;

type StoredRegistration<'a> = (Cow<'a, PackedRegistration>, Condition);
type StoredHeartbeat<'a> = (Cow<'a, InstanceId>, Option<LeaseId>, Option<Status>, Cow<'a, Option<Metadata>>);
type StoredRemoval<'a> = (Cow<'a, InstanceId>, Option<LeaseId>, Condition);
type StoredMaintenance<'a> = (Cow<'a, InstanceId>, Cow<'a, Option<Option<Box<str>>>>);

/// Borrows from the command, so encoding copies nothing. The position of a variant and the order of its fields are
/// the format. New variants go to the end, and have all fields of their command, also the actor.
#[derive(Serialize, Deserialize)]
pub(crate) enum StoredCommand<'a> {
    Register(Cow<'a, TenantId>, StoredRegistration<'a>),
    Renew(Cow<'a, TenantId>, Cow<'a, LeaseSet>),
    Heartbeat(Cow<'a, TenantId>, StoredHeartbeat<'a>),
    Deregister(Cow<'a, TenantId>, StoredRemoval<'a>),
    Expire(Term, ClusterTime, u32),
    JoinToken(Cow<'a, JoinTokenCommand>),
    Define(Cow<'a, TenantId>, Cow<'a, DefinitionChange>),
    AccessToken(Cow<'a, AccessTokenCommand>),
    By(Cow<'a, Actor>, Cow<'a, TenantId>, Write<'a>),
    ChangeSetting(Cow<'a, TenantId>, Cow<'a, SettingChange>),
    Observe(Cow<'a, TenantId>, Cow<'a, InstanceId>, LeaseId, Verdict),
    RegisterSigned(Cow<'a, TenantId>, StoredRegistration<'a>, Signing),
    DeregisterSigned(Cow<'a, TenantId>, StoredRemoval<'a>, Signing),
    Signatures(Cow<'a, SignatureCommand>),
    Federation(Cow<'a, FederationCommand>),
    ForgetObserved(Cow<'a, TenantId>, Cow<'a, InstanceId>, LeaseId),
    RegisterWithStatus(Cow<'a, TenantId>, StoredRegistration<'a>, RegisteredStatus, Option<Signing>),
    SetMaintenance(Cow<'a, TenantId>, StoredMaintenance<'a>),
    RegisterWithChecks {
        tenant: Cow<'a, TenantId>,
        registration: StoredRegistration<'a>,
        by: Cow<'a, Option<Actor>>,
        signing: Option<Signing>,
        status: Option<RegisteredStatus>,
        checks: Cow<'a, RegisteredChecks>,
    },
    Health(Cow<'a, TenantId>, Cow<'a, Subject>, Cow<'a, HealthChange>, Cow<'a, Option<Actor>>),
    Binding(Cow<'a, BindingCommand>),
    DefineWithin(Cow<'a, TenantId>, Cow<'a, DefinitionChange>, Cow<'a, Names>),
    EndOutage,
    StoreKeys(Cow<'a, KeyFetch>),
    Unanswered(Cow<'a, TenantId>, Cow<'a, Subject>, StoredUnanswered),
    AdoptCheckRules,
    HealthInMode(Cow<'a, TenantId>, Cow<'a, Subject>, Cow<'a, HealthChange>, Cow<'a, Option<Actor>>, SignatureMode),
    Tenancy(Cow<'a, TenancyCommand>),
}

/// A write on behalf of an actor. New commands need no variant here, because their own form has the actor.
#[derive(Serialize, Deserialize)]
pub(crate) enum Write<'a> {
    Register(StoredRegistration<'a>),
    Renew(Cow<'a, LeaseSet>),
    Heartbeat(StoredHeartbeat<'a>),
    Deregister(StoredRemoval<'a>),
    RegisterSigned(StoredRegistration<'a>, Signing),
    DeregisterSigned(StoredRemoval<'a>, Signing),
    RegisterWithStatus(StoredRegistration<'a>, RegisteredStatus, Option<Signing>),
    SetMaintenance(StoredMaintenance<'a>),
    ChangeSetting(Cow<'a, SettingChange>),
}

impl<'a> StoredCommand<'a> {
    fn write(by: Option<&'a Actor>, tenant: Cow<'a, TenantId>, write: Write<'a>) -> Self {
        match (by, write) {
            (Some(actor), write) => Self::By(Borrowed(actor), tenant, write),
            (None, Write::Register(registration)) => Self::Register(tenant, registration),
            (None, Write::Renew(leases)) => Self::Renew(tenant, leases),
            (None, Write::Heartbeat(heartbeat)) => Self::Heartbeat(tenant, heartbeat),
            (None, Write::Deregister(removal)) => Self::Deregister(tenant, removal),
            (None, Write::RegisterSigned(registration, signing)) => {
                Self::RegisterSigned(tenant, registration, signing)
            }
            (None, Write::DeregisterSigned(removal, signing)) => Self::DeregisterSigned(tenant, removal, signing),
            (None, Write::RegisterWithStatus(registration, status, signing)) => {
                Self::RegisterWithStatus(tenant, registration, status, signing)
            }
            (None, Write::SetMaintenance(maintenance)) => Self::SetMaintenance(tenant, maintenance),
            (None, Write::ChangeSetting(change)) => Self::ChangeSetting(tenant, change),
        }
    }
}

impl Command {
    /// The feature level that a cluster needs for the command. No node writes below level 10, so the commands of
    /// earlier levels have that one too.
    pub fn feature_level(&self) -> FeatureLevel {
        let is_new_state = |state: CheckState| state == CheckState::NotRun || state.is_obstacle();
        match self {
            Self::Tenancy(_)
            | Self::AccessToken(AccessTokenCommand::RevokeByForce { .. })
            | Self::ChangeSetting { change: SettingChange::GuardedOrder(_), .. } => FeatureLevel(11),
            Self::Register { checks: Some(given), .. } if given.lifetime == LifetimeChoice::Undecided => {
                FeatureLevel(11)
            }
            Self::Health { change: HealthChange::Observe { id, state, .. }, .. }
                if **id != *UNNAMED_CHECK && is_new_state(*state) =>
            {
                FeatureLevel(11)
            }
            _ if self.defined_checks().iter().any(|new| is_new_state(new.first)) => FeatureLevel(11),
            Self::Register { .. }
            | Self::Renew { .. }
            | Self::Heartbeat { .. }
            | Self::Deregister { .. }
            | Self::Expire { .. }
            | Self::JoinToken(_)
            | Self::Define { .. }
            | Self::AccessToken(_)
            | Self::ChangeSetting { .. }
            | Self::Signatures(_)
            | Self::Federation(_)
            | Self::SetMaintenance { .. }
            | Self::Health { .. }
            | Self::Binding(_)
            | Self::EndOutage
            | Self::StoreKeys(_)
            | Self::Unanswered { .. }
            | Self::AdoptCheckRules
            | Self::HealthInMode { .. } => FeatureLevel(10),
        }
    }
}

impl<'a> From<&'a Command> for StoredCommand<'a> {
    fn from(command: &'a Command) -> Self {
        match command {
            Command::Register { tenant, registration, condition, by, signing, status, checks: Some(checks) } => {
                Self::RegisterWithChecks {
                    tenant: Borrowed(tenant),
                    registration: (Borrowed(registration), *condition),
                    by: Borrowed(by),
                    signing: *signing,
                    status: *status,
                    checks: Borrowed(checks),
                }
            }
            Command::Health {
                tenant,
                subject: Subject::Instance(id),
                change: HealthChange::Observe { id: check, version, state, .. },
                ..
            } if **check == *UNNAMED_CHECK => match state.verdict() {
                Some(verdict) => Self::Observe(Borrowed(tenant), Borrowed(id), LeaseId(*version), verdict),
                None => Self::ForgetObserved(Borrowed(tenant), Borrowed(id), LeaseId(*version)),
            },
            Command::Health { tenant, subject, change, by } => {
                Self::Health(Borrowed(tenant), Borrowed(subject), Borrowed(change), Borrowed(by))
            }
            Command::Register { tenant, registration, condition, by, signing, status, checks: None } => {
                let registration = (Borrowed(registration), *condition);
                let write = match (status, signing) {
                    (Some(status), signing) => Write::RegisterWithStatus(registration, *status, *signing),
                    (None, Some(signing)) => Write::RegisterSigned(registration, *signing),
                    (None, None) => Write::Register(registration),
                };
                Self::write(by.as_ref(), Borrowed(tenant), write)
            }
            Command::Renew { tenant, leases, by } => {
                Self::write(by.as_ref(), Borrowed(tenant), Write::Renew(Borrowed(leases)))
            }
            Command::Heartbeat { tenant, id, lease, status, metadata, by } => {
                let heartbeat = (Borrowed(id), *lease, *status, Borrowed(metadata));
                Self::write(by.as_ref(), Borrowed(tenant), Write::Heartbeat(heartbeat))
            }
            Command::Deregister { tenant, id, lease, condition, by, signing } => {
                let removal = (Borrowed(id), *lease, *condition);
                let write = match signing {
                    Some(signing) => Write::DeregisterSigned(removal, *signing),
                    None => Write::Deregister(removal),
                };
                Self::write(by.as_ref(), Borrowed(tenant), write)
            }
            Command::Expire { term, up_to, limit } => Self::Expire(*term, *up_to, *limit),
            Command::Unanswered { tenant, subject, finding } => {
                Self::Unanswered(Borrowed(tenant), Borrowed(subject), (&**finding).into())
            }
            Command::AdoptCheckRules => Self::AdoptCheckRules,
            Command::Tenancy(command) => Self::Tenancy(Borrowed(command)),
            Command::HealthInMode { tenant, subject, change, by, mode } => {
                Self::HealthInMode(Borrowed(tenant), Borrowed(subject), Borrowed(change), Borrowed(by), *mode)
            }
            Command::EndOutage => Self::EndOutage,
            Command::JoinToken(command) => Self::JoinToken(Borrowed(command)),
            Command::Define { tenant, change, within: Some(services) } => {
                Self::DefineWithin(Borrowed(tenant), Borrowed(change), Borrowed(services))
            }
            Command::Define { tenant, change, within: None } => Self::Define(Borrowed(tenant), Borrowed(change)),
            Command::AccessToken(command) => Self::AccessToken(Borrowed(command)),
            Command::ChangeSetting { tenant, change, by } => {
                Self::write(by.as_ref(), Borrowed(tenant), Write::ChangeSetting(Borrowed(change)))
            }
            Command::Binding(command) => Self::Binding(Borrowed(command)),
            Command::StoreKeys(fetch) => Self::StoreKeys(Borrowed(fetch)),
            Command::Signatures(command) => Self::Signatures(Borrowed(command)),
            Command::Federation(command) => Self::Federation(Borrowed(command)),
            Command::SetMaintenance { tenant, id, maintenance, by } => {
                let maintenance = (Borrowed(id), Borrowed(maintenance));
                Self::write(by.as_ref(), Borrowed(tenant), Write::SetMaintenance(maintenance))
            }
        }
    }
}

impl From<StoredCommand<'_>> for Command {
    fn from(stored: StoredCommand<'_>) -> Self {
        match stored {
            StoredCommand::Register(tenant, (registration, condition)) => {
                Self::register(tenant.into_owned(), registration.into_owned(), condition)
            }
            StoredCommand::Renew(tenant, leases) => {
                Self::Renew { tenant: tenant.into_owned(), leases: leases.into_owned(), by: None }
            }
            StoredCommand::Heartbeat(tenant, (id, lease, status, metadata)) => {
                let (tenant, id, metadata) = (tenant.into_owned(), id.into_owned(), metadata.into_owned());
                Self::Heartbeat { tenant, id, lease, status, metadata, by: None }
            }
            StoredCommand::Deregister(tenant, (id, lease, condition)) => {
                Self::deregister(tenant.into_owned(), id.into_owned(), lease, condition)
            }
            StoredCommand::Expire(term, up_to, limit) => Self::Expire { term, up_to, limit },
            StoredCommand::Unanswered(tenant, subject, finding) => {
                let finding = Box::new(finding.into());
                Self::Unanswered { tenant: tenant.into_owned(), subject: subject.into_owned(), finding }
            }
            StoredCommand::AdoptCheckRules => Self::AdoptCheckRules,
            StoredCommand::Tenancy(command) => Self::Tenancy(command.into_owned()),
            StoredCommand::HealthInMode(tenant, subject, change, by, mode) => {
                let (tenant, subject) = (tenant.into_owned(), subject.into_owned());
                Self::HealthInMode { tenant, subject, change: change.into_owned(), by: by.into_owned(), mode }
            }
            StoredCommand::EndOutage => Self::EndOutage,
            StoredCommand::JoinToken(command) => Self::JoinToken(command.into_owned()),
            StoredCommand::Define(tenant, change) => {
                Self::Define { tenant: tenant.into_owned(), change: change.into_owned(), within: None }
            }
            StoredCommand::DefineWithin(tenant, change, services) => {
                let within = Some(services.into_owned());
                Self::Define { tenant: tenant.into_owned(), change: change.into_owned(), within }
            }
            StoredCommand::AccessToken(command) => Self::AccessToken(command.into_owned()),
            StoredCommand::By(actor, tenant, write) => {
                Self::from(StoredCommand::write(None, tenant, write)).by(actor.into_owned())
            }
            StoredCommand::ChangeSetting(tenant, change) => {
                Self::ChangeSetting { tenant: tenant.into_owned(), change: change.into_owned(), by: None }
            }
            StoredCommand::Observe(tenant, id, lease, verdict) => {
                Self::observe_unnamed(tenant.into_owned(), id.into_owned(), lease, verdict.into())
            }
            StoredCommand::RegisterSigned(tenant, registration, signing) => {
                Self::from(StoredCommand::Register(tenant, registration)).signed(signing)
            }
            StoredCommand::DeregisterSigned(tenant, removal, signing) => {
                Self::from(StoredCommand::Deregister(tenant, removal)).signed(signing)
            }
            StoredCommand::Binding(command) => Self::Binding(command.into_owned()),
            StoredCommand::StoreKeys(fetch) => Self::StoreKeys(fetch.into_owned().into()),
            StoredCommand::Signatures(command) => Self::Signatures(command.into_owned()),
            StoredCommand::Federation(command) => Self::Federation(command.into_owned()),
            StoredCommand::ForgetObserved(tenant, id, lease) => {
                Self::observe_unnamed(tenant.into_owned(), id.into_owned(), lease, CheckState::NotRun)
            }
            StoredCommand::RegisterWithStatus(tenant, (registration, condition), status, signing) => {
                let (tenant, registration) = (tenant.into_owned(), registration.into_owned());
                Self::Register {
                    tenant,
                    registration,
                    condition,
                    by: None,
                    signing,
                    status: Some(status),
                    checks: None,
                }
            }
            StoredCommand::RegisterWithChecks { tenant, registration, by, signing, status, checks } => {
                let (registration, condition) = (registration.0.into_owned(), registration.1);
                let (tenant, by, checks) = (tenant.into_owned(), by.into_owned(), Some(checks.into_owned().into()));
                Self::Register { tenant, registration, condition, by, signing, status, checks }
            }
            StoredCommand::Health(tenant, subject, change, by) => {
                let (tenant, subject) = (tenant.into_owned(), subject.into_owned());
                Self::Health { tenant, subject, change: change.into_owned(), by: by.into_owned() }
            }
            StoredCommand::SetMaintenance(tenant, (id, maintenance)) => {
                let (tenant, id) = (tenant.into_owned(), id.into_owned());
                Self::SetMaintenance { tenant, id, maintenance: maintenance.into_owned(), by: None }
            }
        }
    }
}

impl Serialize for Command {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        StoredCommand::from(self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        StoredCommand::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(command: &Command) -> Vec<u8> {
        bincode::serde::encode_to_vec(command, bincode::config::standard()).unwrap()
    }

    fn read(bytes: &[u8]) -> Result<Command, String> {
        let read = bincode::serde::decode_from_slice(bytes, bincode::config::standard());
        read.map(|(command, _)| command).map_err(|error| error.to_string())
    }

    #[test]
    fn p13_every_command_has_one_form_and_every_form_is_one_command() {
        let commands = samples::commands();
        let stored: Vec<_> = commands.iter().map(bytes).collect();
        let hex = |bytes: &Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(
            stored.iter().map(hex).collect::<Vec<_>>(),
            [
                "000174140169090001020000016e017500000000000000000309",
                "01017402fb2c0102",
                "02017401690001010104016b0276",
                "030174016901030309",
                "0b0174140169090001020000016e01750000000000000000030902010303030303030303030303030303030303030303030303030303030303030303",
                "0c017401690103030902010303030303030303030303030303030303030303030303030303030303030303",
                "100174140169090001020000016e017500000000000000000309000100",
                "100174140169090001020000016e01750000000000000000030901000102010303030303030303030303030303030303030303030303030303030303030303",
                "110174016901010172",
                "110174016900",
                "08056a77743a7000017400140169090001020000016e017500000000000000000309",
                "08056a77743a700001740102fb2c0102",
                "08056a77743a700001740201690001010104016b0276",
                "08056a77743a7000017403016901030309",
                "08056a77743a7000017404140169090001020000016e01750000000000000000030902010303030303030303030303030303030303030303030303030303030303030303",
                "08056a77743a700001740501690103030902010303030303030303030303030303030303030303030303030303030303030303",
                "08056a77743a7000017406140169090001020000016e017500000000000000000309000100",
                "08056a77743a7000017406140169090001020000016e01750000000000000000030901000102010303030303030303030303030303030303030303030303030303030303030303",
                "08056a77743a7000017407016901010172",
                "08056a77743a7000017407016900",
                "0404fb2c01fb0001",
                "050105",
                "06017403000165",
                "07020701",
                "09017407",
                "08056a77743a700001740807",
                "0a017401690401",
                "0d00017400",
                "0e0508",
                "0f0174016904",
                "120174140169090001020000016e0175000000000000000000000000010163016e000005010701017300000101016d01",
                "130174000169000163016e000101700107010173000000",
                "130174000169000163016e00020107010173000000",
                "13017400016901016300",
                "13017400016902016301016f00",
                "1301740001690301630403016f00",
                "130174000169040101017201016c010000",
                "13017400016905016d00",
                "13017401016d0400000001056a77743a7000",
                "0901740b016900",
                "1400000169017500000000010173",
                "1400010172010169016101016301700174010101730000",
                "1401010172",
                "15017403000165010161010162",
                "0901740c01",
                "08056a77743a700301016101016201017001740100",
                "16",
                "1700016901750001016a027b7d01020103",
                "17010303030303030303030303030303030303030303030303030303030303030303027b7d01020103",
                "1801740001690004020109",
                "18017400016901016304016f0209",
                "19",
                "1a01740001690101630002",
                "1301740001690001630000010b7b2275726c223a222f227d0000000000",
                "0901740d01016801017301025e310101720102",
                "0901740e01016801017301025e31",
                "0901740f016d",
                "09017410017307",
                "090174110173",
                "1b00",
                "1b01",
                "1b02",
                "1b03017401",
                "1b040174",
                "070507",
                "09017412010168000001017201017301010169",
                "120174140169090001020000016e017500000000000000000000000000000003",
                "1301740001690301630405016f00",
            ]
        );
        for (command, stored) in commands.iter().zip(&stored) {
            let again = read(stored).unwrap();
            assert_eq!((&again, &bytes(&again)), (command, stored));
        }
        // Each form begins with its number. A write on behalf of an actor has a second number, after the actor and
        // the tenant.
        let by = [8, 5, b'j', b'w', b't', b':', b'p', 0, 1, b't'];
        for before in [&[][..], &by[..]] {
            let forms = (0..).map(|number| [before, &[number]].concat());
            let known: Vec<_> =
                forms.take_while(|form| !read(form).is_err_and(|error| error.contains("variant index"))).collect();
            assert!(known.len() > 8, "{known:?}");
            for form in known {
                assert!(stored.iter().any(|stored| stored.starts_with(&form)), "no sample has the form {form:?}");
            }
        }
    }
}

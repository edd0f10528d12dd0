//! A naive model of the state machine: one map without indexes, and a full copy of it for each revision.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rollcall_registry::visibility::ALLOWED_REQUESTERS;
use rollcall_registry::{
    AccessToken, AccessTokenId, Actor, Admission, ChangeKind, CheckState, ClusterTime, Command, Compatibility,
    Condition, Defined, Definition, DefinitionChange, DefinitionContent, DefinitionKey, DefinitionName,
    DefinitionRefusal, Edition, HealthChange, HeartbeatOutcome, Instance, InstanceId, JoinToken, JoinTokenCommand,
    JoinTokenId, JoinTokenRefusal, LeaseId, LeaseSet, Metadata, MetadataValue, OrderTerms, Orders, Outcome,
    PackedRegistration, Pair, Presence, PrincipalId, Proposal, Ranking, Refusal, Registered, RegisteredStatus,
    Registration, Revision, Signing, Sort, Status, Subject, TenantId, Term, Visibility, WallTime, WriteScope,
};

use crate::access;
use crate::criteria::Criterion;
use crate::protection::Protections;
use crate::signatures::Signatures;
use crate::tenant_settings::{self, TenantSettings};

const SUPERSEDED_MAX: usize = 16;

pub(crate) type Key = (TenantId, InstanceId);
pub(crate) type Instances = BTreeMap<Key, Entry>;

/// The text, and whether it is JSON.
pub(crate) type Value = (String, bool);

fn owned((key, value): Pair<'_>) -> (String, Value) {
    let value = match value {
        MetadataValue::Text(text) => (text.to_owned(), false),
        MetadataValue::Json(json) => (json.to_owned(), true),
    };
    (key.to_owned(), value)
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    pub(crate) registration: Registration,
    pub(crate) reported: BTreeMap<String, Value>,
    pub(crate) status: Status,
    pub(crate) presence: Presence,
    pub(crate) lease: LeaseId,
    pub(crate) revision: Revision,
    pub(crate) created: Revision,
    pub(crate) registered_at: WallTime,
    pub(crate) superseded: Vec<LeaseId>,
    pub(crate) registered_by: Option<PrincipalId>,
    pub(crate) orders: Orders,
    pub(crate) observed: Option<(CheckState, WallTime)>,
}

impl Entry {
    pub(crate) fn shown_status(&self) -> Status {
        tenant_settings::shown_status(self)
    }

    pub(crate) fn metadata(&self) -> BTreeMap<String, Value> {
        let mut all: BTreeMap<_, _> = self.registration.metadata.pairs().map(owned).collect();
        all.extend(self.reported.clone());
        all
    }

    pub(crate) fn is_seen_by(&self, viewer: &str, principal: Option<&str>) -> bool {
        let named = self.registration.metadata.pairs().get(ALLOWED_REQUESTERS);
        let named = matches!(named, Some(MetadataValue::Json(list)) if list.contains(viewer));
        let registered_by = self.registered_by.as_ref().map(PrincipalId::as_str);
        let own =
            self.registration.owner.as_deref() == Some(viewer) || principal.is_some() && registered_by == principal;
        match self.registration.visibility {
            Visibility::Public | Visibility::Internal => true,
            Visibility::Restricted => own || named,
            Visibility::Private => own,
        }
    }

    pub(crate) fn is(&self, instance: &Instance) -> bool {
        let metadata: Vec<_> = instance.metadata().map(owned).collect();
        self.registration == instance.registration().to_registration()
            && self.metadata().into_iter().eq(metadata)
            && self.status == instance.reported_status
            && self.shown_status() == instance.status()
            && self.presence == instance.presence
            && self.lease == instance.lease
            && self.revision == instance.revision
            && self.created == instance.created_revision
            && self.registered_at == instance.registered_at
            && self.superseded == instance.rare.superseded()
            && self.registered_by.as_ref() == instance.rare.registered_by()
            && self.orders == *instance.rare.orders()
            && self.observed == instance.rare.checks().unnamed().map(|check| (check.state, check.since))
    }
}

#[derive(Default)]
pub(crate) struct Model {
    pub(crate) now: ClusterTime,
    pub(crate) wall: WallTime,
    pub(crate) instances: Instances,
    pub(crate) deadlines: BTreeMap<Key, ClusterTime>,
    pub(crate) outages: Vec<ClusterTime>,
    pub(crate) definitions: Vec<Definition>,
    /// The number of changes of definitions.
    pub(crate) edition: Edition,
    /// Element `n` has the change of revision `n + 1`, and all instances before it.
    pub(crate) past: Vec<(ChangeKind, Key, Instances)>,
    pub(crate) join_tokens: BTreeMap<JoinTokenId, JoinToken>,
    pub(crate) access_tokens: BTreeMap<AccessTokenId, AccessToken>,
    pub(crate) settings: TenantSettings,
    pub(crate) protections: Protections,
    pub(crate) signatures: Signatures,
}

impl Model {
    pub(crate) fn revision(&self) -> Revision {
        Revision(self.past.len() as u64)
    }

    /// All instances at a revision.
    pub(crate) fn at(&self, revision: Revision) -> &Instances {
        self.past.get(revision.0 as usize).map_or(&self.instances, |(_, _, instances)| instances)
    }

    pub(crate) fn apply(&mut self, term: Term, proposal: &Proposal) -> Vec<Outcome> {
        self.now = self.now.max(proposal.stamp);
        self.wall = self.wall.max(proposal.wall);
        let outcome = |command| self.command(term, command).unwrap_or_else(Outcome::Refused);
        proposal.commands.iter().map(outcome).collect()
    }

    fn command(&mut self, term: Term, command: &Command) -> Result<Outcome, Refusal> {
        match command {
            Command::Health {
                tenant,
                subject: Subject::Instance(id),
                change: HealthChange::Observe { version, state, .. },
                ..
            } => self.observe(tenant, id, LeaseId(*version), *state),
            Command::Health { tenant, subject: Subject::Instance(id), change: HealthChange::Order(order), by } => {
                self.client_order(&(tenant.clone(), id.clone()), order, by.as_ref())
            }
            Command::Register { checks: Some(_), .. }
            | Command::Health { .. }
            | Command::HealthInMode { .. }
            | Command::Unanswered { .. } => unreachable!("`health` and `silence` cover named checks"),
            Command::Tenancy(_) => unreachable!("the scripts for tenants cover these commands"),
            Command::AdoptCheckRules | Command::SetMaintenance { .. } => {
                unreachable!("the scripts for old entries cover these commands")
            }
            Command::Register { tenant, registration, condition, by, signing, status, checks: None } => {
                self.register_signed(tenant, registration, *condition, by.as_ref(), *signing, *status)
            }
            Command::Renew { tenant, leases, by } => Ok(self.renew_all(tenant, leases, by.as_ref())),
            Command::Heartbeat { tenant, id, lease, status, metadata, by } => {
                let (key, metadata) = ((tenant.clone(), id.clone()), metadata.as_ref());
                self.heartbeat(key, *lease, *status, metadata, by.as_ref())
            }
            Command::Deregister { tenant, id, lease, condition, by, signing } => {
                self.deregister((tenant.clone(), id.clone()), *lease, *condition, by.as_ref(), *signing)
            }
            Command::Signatures(command) => self.change_signatures(command),
            Command::Binding(_) | Command::StoreKeys(_) => {
                unreachable!("no other command depends on issuers and rules")
            }
            Command::Federation(_) => unreachable!("tests/federation covers these commands"),
            Command::AccessToken(command) => match access::apply(self, command) {
                Ok(None) => Ok(Outcome::TokenUseRecorded),
                Ok(Some(token)) => Ok(Outcome::AccessToken(Box::new(token))),
                Err(refusal) => Err(Refusal::AccessToken(refusal)),
            },
            Command::Expire { term: proposed, up_to, limit } => {
                if *proposed != term {
                    return Err(Refusal::StaleTerm { proposed: *proposed, entry: term });
                }
                Ok(self.expire(*up_to, *limit))
            }
            Command::EndOutage => {
                let changed = !self.outages.contains(&self.now);
                self.outages.extend(changed.then_some(self.now));
                Ok(Outcome::TenantSetting(rollcall_registry::SettingOutcome { changed, revision: self.revision() }))
            }
            Command::JoinToken(command) => {
                let token = self.join_token(command).map_err(Refusal::JoinToken)?;
                Ok(Outcome::JoinToken(Box::new(token)))
            }
            Command::Define { tenant, change, .. } => {
                self.define(tenant, change).map(Outcome::Defined).map_err(Refusal::Definition)
            }
            Command::ChangeSetting { tenant, change, by: _ } => self.rule(tenant, change),
        }
    }

    fn heartbeat(
        &mut self,
        key: Key,
        lease: Option<LeaseId>,
        status: Option<Status>,
        metadata: Option<&Metadata>,
        by: Option<&Actor>,
    ) -> Result<Outcome, Refusal> {
        let before = self.instances.get(&key).ok_or(Refusal::LeaseNotFound)?.clone();
        check_lease(&before, lease)?;
        check_actor(&before, by)?;
        let mut after = Entry { presence: Presence::Present, ..before.clone() };
        after.status = status.unwrap_or(before.status);
        let shown = before.metadata();
        let mut metadata_changed = false;
        for (name, value) in metadata.iter().flat_map(|patch| patch.pairs()).map(owned) {
            metadata_changed |= shown.get(&name) != Some(&value);
            after.reported.insert(name, value);
        }
        if metadata_changed {
            self.check_quota(&key, tenant_settings::bytes(&after))?;
            self.change_within(&key, &before, after);
        } else if after.status != before.status {
            after.reported.clone_from(&before.reported);
            self.change_within(&key, &before, after);
        }
        self.renew(&key);
        let entry = &self.instances[&key];
        let ttl_ms = entry.registration.ttl_ms;
        Ok(Outcome::Heartbeat(HeartbeatOutcome { lease: entry.lease, ttl_ms, revision: entry.revision }))
    }

    fn register_signed(
        &mut self,
        tenant: &TenantId,
        registration: &PackedRegistration,
        condition: Condition,
        by: Option<&Actor>,
        signing: Option<Signing>,
        status: Option<RegisteredStatus>,
    ) -> Result<Outcome, Refusal> {
        let registration = registration.view().to_registration();
        let key = (tenant.clone(), registration.id.clone());
        let before = self.holder(&key).cloned();
        self.signatures.may_register(tenant, &registration, before.as_ref(), signing)?;
        self.check(&key, condition)?;
        if let Some(before) = &before {
            check_actor(before, by)?;
        }
        self.check_quota(&key, tenant_settings::registered_bytes(&registration))?;
        let anew = condition == Condition::NewIncarnation;
        let registered = self.register(key.clone(), registration.clone(), anew, by, status);
        if let Some(before) = before.filter(|before| before.lease != registered.lease) {
            self.signatures.withdrawn(tenant, &before.registration, Some(&registration));
        }
        self.signatures.registered(tenant, &registration, signing, self.wall);
        Ok(Outcome::Registered(registered))
    }

    fn deregister(
        &mut self,
        key: Key,
        lease: Option<LeaseId>,
        condition: Condition,
        by: Option<&Actor>,
        signing: Option<Signing>,
    ) -> Result<Outcome, Refusal> {
        self.check(&key, condition)?;
        let entry = self.holder(&key).ok_or(Refusal::NotRegistered)?.clone();
        self.signatures.may_remove(&key.0, &entry, signing)?;
        check_lease(&entry, lease)?;
        check_actor(&entry, by)?;
        if signing.is_some_and(|signing| signing.key.is_some()) {
            self.signatures.withdrawn(&key.0, &entry.registration, None);
        }
        self.remove(&key, ChangeKind::Deregistered);
        Ok(Outcome::Deregistered { revision: self.revision() })
    }

    fn join_token(&mut self, command: &JoinTokenCommand) -> Result<JoinToken, JoinTokenRefusal> {
        let (now, tokens) = (self.now, &mut self.join_tokens);
        match command {
            JoinTokenCommand::Create { ttl_ms: 0, .. } | JoinTokenCommand::Create { uses_max: Some(0), .. } => {
                Err(JoinTokenRefusal::OutOfBounds)
            }
            JoinTokenCommand::Create { id, secret, learners_only, ttl_ms, uses_max } => {
                tokens.retain(|_, token| token.expires_at > now);
                let token = JoinToken {
                    id: *id,
                    secret: *secret,
                    learners_only: *learners_only,
                    expires_at: ClusterTime(now.0 + ttl_ms),
                    uses_max: *uses_max,
                    uses: 0,
                    admitted: Vec::new(),
                    created_at: self.wall,
                };
                if tokens.contains_key(id) {
                    return Err(JoinTokenRefusal::Exists);
                }
                tokens.insert(*id, token.clone());
                Ok(token)
            }
            JoinTokenCommand::Revoke { id } => tokens.remove(id).ok_or(JoinTokenRefusal::Unknown),
            JoinTokenCommand::Spend(Admission { id, secret, address, learner }) => {
                let token = tokens.get_mut(id).ok_or(JoinTokenRefusal::Unknown)?;
                let again = token.admitted.contains(address);
                if token.secret != *secret {
                    Err(JoinTokenRefusal::Unknown)
                } else if now >= token.expires_at {
                    Err(JoinTokenRefusal::Expired)
                } else if token.learners_only && !learner {
                    Err(JoinTokenRefusal::LearnersOnly)
                } else if let Some(uses_max) = token.uses_max {
                    match (again, token.uses == uses_max) {
                        (false, true) => return Err(JoinTokenRefusal::UsedUp { uses_max }),
                        (false, false) => {
                            token.uses += 1;
                            token.admitted.push(address.clone());
                        }
                        (true, _) => {}
                    }
                    Ok(token.clone())
                } else {
                    token.uses += 1;
                    Ok(token.clone())
                }
            }
        }
    }

    fn define(&mut self, tenant: &TenantId, change: &DefinitionChange) -> Result<Defined, DefinitionRefusal> {
        let own = || self.definitions.iter().filter(|definition| definition.tenant == *tenant);
        let of_name = |name: &DefinitionName| {
            let name = name.clone();
            own().filter(move |definition| match &definition.content {
                DefinitionContent::Schema(schema) => schema.name == name,
                _ => false,
            })
        };
        let (key, content) = match change {
            DefinitionChange::Event(event) => {
                (DefinitionKey::Event(event.name.clone()), Some(DefinitionContent::Event(event.clone())))
            }
            DefinitionChange::Schema { schema, compared } => {
                let (name, version) = (schema.name.clone(), schema.version.clone());
                let key = DefinitionKey::Schema(name.clone(), version);
                if let Some(before) = own().find(|definition| definition.content.key() == key) {
                    return Err(DefinitionRefusal::Exists { edition: before.edition });
                }
                let rule = own().find_map(|definition| match &definition.content {
                    DefinitionContent::Compatibility { name: of, mode } if *of == name => Some(*mode),
                    _ => None,
                });
                let latest = of_name(&name).map(|definition| definition.edition).max();
                if rule.is_some_and(|mode| mode != compared.mode || latest != compared.latest) {
                    return Err(DefinitionRefusal::Outdated);
                }
                (key, Some(DefinitionContent::Schema(schema.clone())))
            }
            DefinitionChange::Compatibility { name, mode } => {
                let content = DefinitionContent::Compatibility { name: name.clone(), mode: *mode };
                (content.key(), (*mode != Compatibility::None).then_some(content))
            }
            DefinitionChange::Remove(key) => (key.clone(), None),
        };
        let before = own().find(|definition| definition.content.key() == key).cloned();
        if let Some(before) = &before
            && content.as_ref() == Some(&before.content)
        {
            return Ok(defined(before, false));
        }
        let absent = before.is_none() && content.is_none();
        if absent && matches!(change, DefinitionChange::Remove(_)) {
            return Err(DefinitionRefusal::NotDefined);
        }
        self.edition.0 += u64::from(!absent);
        self.definitions.retain(|definition| definition.tenant != *tenant || definition.content.key() != key);
        let (edition, updated_at) = (self.edition, self.wall);
        let defined_at = before.as_ref().map_or(self.wall, |before| before.defined_at);
        let Some(content) = content else {
            let updated_at = before.map_or(self.wall, |before| before.updated_at);
            return Ok(Defined { created: false, edition, defined_at, updated_at });
        };
        let definition = Definition { tenant: tenant.clone(), content, edition, defined_at, updated_at };
        self.definitions.push(definition.clone());
        Ok(defined(&definition, before.is_none()))
    }

    fn register(
        &mut self,
        key: Key,
        registration: Registration,
        anew: bool,
        by: Option<&Actor>,
        status: Option<RegisteredStatus>,
    ) -> Registered {
        let revision = Revision(self.revision().0 + 1);
        let before = self.instances.get(&key).cloned();
        let fresh = Entry {
            registration,
            reported: BTreeMap::new(),
            status: match status {
                None => Status::Active,
                Some(RegisteredStatus::Now(status)) => status,
                Some(RegisteredStatus::IfNew(status)) => before.as_ref().map_or(status, |before| before.status),
            },
            presence: Presence::Present,
            lease: LeaseId(revision.0),
            revision,
            created: revision,
            registered_at: self.wall,
            superseded: Vec::new(),
            registered_by: by.map(|by| by.principal.clone()),
            orders: Orders::default(),
            observed: None,
        };
        let is_agent = |by: &Actor| matches!(by.scope, WriteScope::Own | WriteScope::Visible { viewer: Some(_), .. });
        let takes = |before: &Entry| before.registered_by.is_none() && by.is_some_and(is_agent);
        match &before {
            None => {
                let orders = self.resume_orders(&key, &fresh.registration);
                self.change(&key, Entry { orders, ..fresh }, ChangeKind::Registered);
            }
            Some(before) if !anew && before.registration == fresh.registration && !takes(before) => {
                if matches!(status, Some(RegisteredStatus::Now(_))) && fresh.status != before.status {
                    let after = Entry { status: fresh.status, presence: Presence::Present, ..before.clone() };
                    self.change_within(&key, before, after);
                }
            }
            Some(before) => {
                let mut superseded = before.superseded.clone();
                superseded.push(before.lease);
                if superseded.len() > SUPERSEDED_MAX {
                    superseded.remove(0);
                }
                let mut orders = before.orders.clone();
                if before.registration.name != fresh.registration.name {
                    orders.set(OrderTerms::OF_CLIENT, None);
                }
                let (created, registered_at) = (before.created, before.registered_at);
                let after = Entry { created, registered_at, superseded, orders, ..fresh };
                self.change(&key, after, ChangeKind::Updated);
            }
        }
        self.renew(&key);
        let entry = &self.instances[&key];
        Registered {
            created: before.is_none(),
            lease: entry.lease,
            revision: entry.revision,
            created_revision: entry.created,
            registered_at: entry.registered_at,
            deadline: self.deadlines[&key],
        }
    }

    fn renew_all(&mut self, tenant: &TenantId, leases: &LeaseSet, by: Option<&Actor>) -> Outcome {
        let (mut not_found, mut superseded) = (Vec::new(), Vec::new());
        for lease in leases.as_slice() {
            let own = || self.instances.iter().filter(|(key, _)| key.0 == *tenant);
            let holder = own().find(|(_, entry)| entry.lease == *lease).map(|(key, _)| key.clone());
            let was_held = own().any(|(_, entry)| entry.superseded.contains(lease));
            match holder {
                Some(key) if check_actor(&self.instances[&key], by).is_err() => not_found.push(*lease),
                Some(key) => self.renew(&key),
                None if was_held => superseded.push(*lease),
                None => not_found.push(*lease),
            }
        }
        Outcome::Renewed { not_found: LeaseSet::new(not_found), superseded: LeaseSet::new(superseded) }
    }

    fn renew(&mut self, key: &Key) {
        let entry = self.instances[key].clone();
        self.deadlines.insert(key.clone(), ClusterTime(self.now.0 + u64::from(entry.registration.ttl_ms)));
        if entry.presence != Presence::Present {
            self.change(key, Entry { presence: Presence::Present, ..entry }, ChangeKind::StatusChanged);
        }
    }

    /// When the instance expires or is removed without another heartbeat.
    pub(crate) fn due(&self, key: &Key, entry: &Entry) -> ClusterTime {
        let reap_after_ms = if entry.presence == Presence::Lapsed { entry.registration.reap_after_ms } else { 0 };
        let (mut due, mut graces) = (self.deadlines[key].0 + u64::from(reap_after_ms), 0);
        for outage in self.outages.iter().filter(|_| entry.presence == Presence::Present) {
            let end = outage.0 + u64::from(entry.registration.ttl_ms.min(300_000));
            if end > due && graces < 3 {
                (due, graces) = (end, graces + 1);
            }
        }
        ClusterTime(due)
    }

    pub(crate) fn next_due(&self) -> Option<ClusterTime> {
        let scheduled = self.instances.iter().filter(|(_, entry)| entry.presence != Presence::Suspect);
        scheduled.map(|(key, entry)| self.due(key, entry)).chain(self.protection_due()).min()
    }

    pub(crate) fn change(&mut self, key: &Key, after: Entry, kind: ChangeKind) {
        self.past.push((kind, key.clone(), self.instances.clone()));
        let revision = self.revision();
        self.instances.insert(key.clone(), Entry { revision, ..after });
    }

    pub(crate) fn remove(&mut self, key: &Key, kind: ChangeKind) {
        self.past.push((kind, key.clone(), self.instances.clone()));
        let removed = self.instances.remove(key);
        removed.into_iter().for_each(|entry| self.keep_orders(key, &entry));
        self.deadlines.remove(key);
    }

    fn check(&self, key: &Key, condition: Condition) -> Result<(), Refusal> {
        let current = self.instances.get(key).map(|entry| entry.revision);
        let holds = match condition {
            Condition::None | Condition::NewIncarnation => true,
            Condition::Absent => current.is_none(),
            Condition::Present => current.is_some(),
            Condition::Unchanged(revision) => current == Some(revision),
        };
        if holds { Ok(()) } else { Err(Refusal::ConditionFailed { current }) }
    }

    /// All matches at a revision, in order.
    pub(crate) fn found(
        &self,
        revision: Revision,
        tenant: &TenantId,
        criteria: &[Criterion],
        (sort, ranking): (Sort, &Ranking),
    ) -> Vec<&Entry> {
        let mut found: Vec<_> = self
            .at(revision)
            .iter()
            .filter(|(key, entry)| key.0 == *tenant && Criterion::all_hold(criteria, entry))
            .map(|(key, entry)| {
                let suspect = sort == Sort::Rank && entry.presence == Presence::Suspect;
                let (score, lease) = match sort {
                    Sort::Id => (0, LeaseId(0)),
                    Sort::Rank => (self.score(tenant, ranking, entry), LeaseId(0)),
                    Sort::Lease => (0, entry.lease),
                    Sort::Worst => (severity(entry), LeaseId(0)),
                };
                ((suspect, Reverse(score), lease, &key.1), entry)
            })
            .collect();
        found.sort_by_key(|(rank, _)| *rank);
        found.into_iter().map(|(_, entry)| entry).collect()
    }
}

fn severity(entry: &Entry) -> u32 {
    let is_suspect = entry.presence == Presence::Suspect;
    let worst_last = [Status::Active, Status::Maintenance, Status::Offline, Status::Degraded, Status::Error];
    let place = worst_last.iter().position(|status| *status == entry.shown_status()).expect("all are listed");
    match place {
        0 | 1 if is_suspect => 15,
        place => 10 * place as u32,
    }
}

fn defined(definition: &Definition, created: bool) -> Defined {
    let Definition { edition, defined_at, updated_at, .. } = *definition;
    Defined { created, edition, defined_at, updated_at }
}

pub(crate) fn check_actor(entry: &Entry, by: Option<&Actor>) -> Result<(), Refusal> {
    let allowed = by.is_none_or(|by| match &by.scope {
        WriteScope::Tenant => true,
        WriteScope::Services(_) => unreachable!("the scripts for old entries cover this scope"),
        WriteScope::Visible { services, viewer } => {
            let name = entry.registration.name.as_str();
            let has_service = services.exact.iter().any(|exact| **exact == *name)
                || services.prefixes.iter().any(|prefix| name.starts_with(&**prefix));
            let is_seen = viewer.as_ref().is_none_or(|viewer| entry.is_seen_by(viewer, Some(by.principal.as_str())));
            has_service && (is_seen || entry.registered_by.is_none())
        }
        WriteScope::Own => entry.registered_by.is_none() || entry.registered_by.as_ref() == Some(&by.principal),
    });
    if allowed { Ok(()) } else { Err(Refusal::RegisteredByOther) }
}

pub(crate) fn check_lease(entry: &Entry, lease: Option<LeaseId>) -> Result<(), Refusal> {
    match lease {
        Some(lease) if lease < entry.lease => Err(Refusal::Superseded { by: entry.lease }),
        Some(lease) if lease > entry.lease => Err(Refusal::LeaseNotFound),
        _ => Ok(()),
    }
}

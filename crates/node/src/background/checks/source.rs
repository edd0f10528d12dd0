//! Keeps a registration equal to what its source says: the URL at which an agent describes itself.
//!
//! The source is stored as a named check. So one node reads it in each interval, and another one after that node has
//! failed. A [`SourceReader`] knows the protocols.
//!
//! - A node writes only a registration that differs, and only over the revision that it began with. So it neither
//!   undoes a client's change nor brings back a deregistered instance.
//! - It writes with the rights of the client that registered the instance.
//! - That client's headers are the secret of the check. They go only to the server of the source.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rollcall_api::CheckType;
use rollcall_check::RequestError;
use rollcall_check::attempt::{ms, with_timeout};
use rollcall_check::cluster::CheckId;
use rollcall_check::finding::{Failure, Fault, Finding, Obstacle, PartKind};
use rollcall_check::plan::{self, INTERVAL_MS_MIN, Plan, TIMEOUT_MS_MAX, Target};
use rollcall_limiter::Priority;
use rollcall_registry::health::checks::SOURCE_CHECK;
use rollcall_registry::{
    AccessRole, AccessTokenId, Actor, CheckDefinition, CheckScope, CheckSecret, CheckSource, CheckState, Command,
    Condition, Instance, InstanceId, Key, NewCheck, PackedRegistration, Refusal, Registered, RegisteredChecks,
    RegisteredStatus, Scopes, SignatureMode, Signing, State, Status, Subject, TenantId, Verdict, WriteScope,
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::fetch::Reading;
use super::{Probe, ProbeHeaders, REFRESH_INTERVAL, SUBMIT_TIMEOUT, Shared};
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::read::readers::Pool;
use crate::write::audit::{self, AuditRecord};
use crate::write::scopes::{AliasReader, NameRule};

const INTERVAL_MS_MAX: u32 = 10_000;

/// With all its waits for this node. A read keeps its place in the line for room for half of this.
const READ_TIME_MAX: Duration = Duration::from_secs(60);

/// One lost answer hides no agent.
const FAILURES_NEEDED: u32 = 2;

/// How many instances with one source to search for the caller's own.
const NAMESAKES_MAX: usize = 64;

/// Where an instance describes itself. Its JSON is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    pub url: String,
    /// Tells the [`SourceReader`] how to read and translate.
    pub recipe: String,
    /// Whether it has ever given a usable answer. Until then its failures prove nothing: it may need credentials.
    pub was_read: bool,
}

impl Source {
    pub fn of(instance: &Instance) -> Option<Self> {
        Spec::of(instance).map(|spec| spec.source)
    }

    /// The time between two checks of an instance with this TTL.
    pub fn interval_ms(ttl_ms: u32) -> u32 {
        (ttl_ms / 3).clamp(INTERVAL_MS_MIN, INTERVAL_MS_MAX)
    }
}

pub trait SourceReader: Send + Sync {
    /// The registration that the instance should have now, with the same id.
    fn read<'a>(
        &'a self,
        reading: Reading,
        source: &'a Source,
        instance: &'a Instance,
    ) -> BoxFuture<'a, Result<PackedRegistration, RequestError>>;

    /// Releases what was kept for sources that are no longer read. Runs as long as the node.
    fn tidy(&self) -> BoxFuture<'_, ()>;
}

/// What a node needs to follow sources.
pub(super) struct Follower {
    reader: Box<dyn SourceReader>,
    threads: Arc<Pool>,
    signatures: SignatureMode,
    aliases: AliasReader,
}

/// The stored specification of the check. It also reads as a [`Probe`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Spec {
    #[serde(flatten)]
    probe: Probe,
    source: Source,
    /// The registrant's access token, role and scopes.
    token: Option<AccessTokenId>,
    role: AccessRole,
    scopes: Scopes,
    /// Stored apart, as the secret of the check.
    #[serde(skip)]
    headers: ProbeHeaders,
}

impl Spec {
    fn of(instance: &Instance) -> Option<Self> {
        let check = instance.rare.named_checks().iter().find(|check| check.id() == SOURCE_CHECK)?;
        serde_json::from_str(check.definition.spec()?.json()).ok()
    }

    fn checks(&self, registration: &PackedRegistration) -> RegisteredChecks {
        let spec = serde_json::to_string(self).expect("a source has no failing serializer").into();
        let definition = CheckDefinition {
            id: SOURCE_CHECK.into(),
            name: SOURCE_CHECK.into(),
            notes: "".into(),
            source: CheckSource::Nodes { spec },
            // The lease does not expire while a proxy accepts the connections.
            remove_after_ms: Some(registration.ttl_ms().saturating_add(registration.reap_after_ms())),
        };
        let secret = self.headers.to_text().map(CheckSecret::new);
        let check = NewCheck { definition, secret, first: CheckState::Passing, output: "".into() };
        RegisteredChecks { checks: vec![check], ..RegisteredChecks::default() }
    }

    /// Whether the registrant could still register this.
    fn allows(&self, state: &State, tenant: &TenantId, new: &PackedRegistration, aliases: AliasReader) -> bool {
        let rule = NameRule { state, tenant, role: self.role, scopes: &self.scopes, aliases };
        rule.check(&new.view()).is_ok() && self.token.is_none_or(|token| state.is_token_valid(token))
    }
}

impl Node {
    /// Must be called once, right after [`Self::start`].
    pub fn follow_sources(&self, reader: Box<dyn SourceReader>) {
        let checker = &self.try_running().expect("the node has started").checker.0;
        let follower = Follower {
            reader,
            threads: self.readers().clone(),
            signatures: self.config().signatures,
            aliases: self.config().aliases,
        };
        assert!(checker.follower.set(follower).is_ok(), "a node has one reader of sources");
    }

    /// Registers an instance that follows its source. It does not follow if the tenant allows no checks.
    pub async fn register_with_source(
        &self,
        by: &Caller,
        registration: PackedRegistration,
        source: Source,
        headers: ProbeHeaders,
    ) -> Result<Registered, Error> {
        let may_check = self.read(by, |view| view.checks()).is_none_or(|checks| checks.scope != CheckScope::Nobody);
        let probe = Probe::new(&source.url, &mut ProbeHeaders::default()).ok();
        let Some(probe) = probe.filter(|_| may_check) else {
            return self.register(by, registration).await;
        };
        let probe = Probe {
            follows_redirects: false,
            interval_ms: Source::interval_ms(registration.ttl_ms()),
            timeout_ms: TIMEOUT_MS_MAX,
            failures_needed: FAILURES_NEEDED,
            ..probe
        };
        let token = by.principal().and_then(|principal| principal.token());
        let role = by.principal().map_or(AccessRole::Admin, |principal| principal.role);
        let checks = Spec { probe, source, token, role, scopes: by.grant().scopes, headers }.checks(&registration);
        self.register_with_checks(by, registration.into(), checks).await
    }

    /// The id of an instance with this key that the caller may replace.
    pub fn replaceable_with_key(&self, by: &Caller, key: &Key) -> Option<InstanceId> {
        let (found, actor) = (self.read(by, |view| view.with_keys(&[key], NAMESAKES_MAX)), by.actor());
        let own = found.iter().filter(|instance| actor.as_ref().is_none_or(|actor| actor.may_change(instance)));
        own.min_by_key(|instance| instance.created_revision).map(|instance| instance.key().1)
    }
}

impl Shared {
    pub(super) async fn tidy_sources(self: Arc<Self>) {
        loop {
            match self.follower.get() {
                Some(follower) => return follower.reader.tidy().await,
                None => tokio::time::sleep(REFRESH_INTERVAL).await,
            }
        }
    }

    /// None if this is another check. Reads all at one moment, because a new secret must not go to an old URL.
    pub(super) fn source_of(&self, check: &CheckId) -> Option<(Arc<Instance>, Spec)> {
        let ((tenant, Subject::Instance(id)), true) = (&*check.key, check.is_source()) else { return None };
        let (instance, headers) = self.replica.registry().read(|state| {
            let secret = state.check_secret(tenant, &check.key.1, SOURCE_CHECK);
            Some((state.get(tenant, id)?.instance, ProbeHeaders::from_text(secret.map_or("", CheckSecret::expose))))
        })?;
        Spec::of(&instance).map(|spec| (instance, Spec { headers, ..spec }))
    }

    /// Reads a source, registers what has changed, and judges the instance by the answer.
    pub(super) async fn follow_source(
        &self,
        instance: &Instance,
        spec: Spec,
        priority: Priority,
    ) -> Result<Finding, Obstacle> {
        let follower = self.follower.get().ok_or(Obstacle::Exhausted)?;
        // The plan of the job may be that of an earlier registration.
        let plan = spec.probe.plan(ProbeHeaders::default()).map_err(|_| Obstacle::Unresolved)?;
        let (tenant, deadline) = (&instance.tenant, Instant::now() + READ_TIME_MAX);
        let connector =
            self.dialer.connector(tenant, priority, &plan.target, spec.headers.clone(), plan.timeout_ms).await;
        let is_remembered = connector.as_ref().is_ok_and(|connector| connector.resolved.is_remembered);
        // It keeps the room for the new registration until that is written.
        let reading = connector.map(|connector| self.fetches.begin(&follower.threads, tenant, connector, deadline));
        let read = async {
            let (reading, timeout) = (reading.clone()?, Duration::from_millis(plan.timeout_ms.into()));
            let read = follower.reader.read(reading.clone(), &spec.source, instance);
            reading.costs.limit(timeout, read).await?.map_err(|error| error.0)
        };
        let read = read.await;
        let response_ms = reading.as_ref().ok().filter(|_| read.is_ok()).map(|it| ms(it.costs.server_time()));
        let speaks_for_instance = spec.source.was_read && is_same_server(&plan.target, instance.registration().url);
        let failed = |result, fault| (if speaks_for_instance { result } else { Verdict::Healthy }, Err(fault));
        let (result, outcome) = match read {
            Ok(new) if new == instance.registration && spec.source.was_read => (Verdict::Healthy, Ok(())),
            Ok(new) => match self.replace(instance, new, spec, &plan, follower).await {
                Ok(()) => (Verdict::Healthy, Ok(())),
                Err(Failure::Fault(fault)) => (Verdict::Degraded, Err(fault)),
                Err(Failure::Obstacle(obstacle)) => return Err(obstacle),
            },
            Err(Failure::Obstacle(obstacle)) if obstacle.is_inconclusive() => return Err(obstacle),
            Err(Failure::Obstacle(obstacle)) => failed(Verdict::Error, Fault::Blocked(obstacle.verdict())),
            // The server runs, and may well serve its clients.
            Err(Failure::Fault(
                fault @ (Fault::Unusable | Fault::TooLarge | Fault::Redirects | Fault::HttpCode(300..404 | 429)),
            )) => failed(Verdict::Degraded, fault),
            Err(Failure::Fault(fault)) => failed(Verdict::Error, fault),
        };
        let mut finding = Finding::new(&[(PartKind::Endpoint, outcome)], response_ms);
        (finding.result, finding.is_at_remembered_address) = (result, is_remembered);
        Ok(finding)
    }

    /// If the write fails or comes too late, the next check repeats it.
    async fn replace(
        &self,
        instance: &Instance,
        new: PackedRegistration,
        mut spec: Spec,
        plan: &Plan,
        follower: &Follower,
    ) -> Result<(), Failure> {
        // An instance that an earlier release has accepted with such a URL goes on following its source.
        if new.field_with_secret().is_some() && instance.registration.field_with_secret().is_none() {
            return Err(Fault::NotAllowed.into());
        }
        let (tenant, url) = (&instance.tenant, new.view().url);
        if !is_same_server(&plan.target, url) {
            // A registration renews the lease, and a card at another server does not show that its agent runs (P16).
            let target = tcp_target(url).ok_or(Fault::NewUrlUnreachable)?;
            let connect = async {
                let connector = self
                    .dialer
                    .connector(tenant, Priority::High, &target, ProbeHeaders::default(), plan.timeout_ms)
                    .await?;
                with_timeout(plan, connector.resolved.connect(b"")).await
            };
            connect.await.map_err(|failure| match failure {
                Failure::Obstacle(obstacle) if obstacle.is_inconclusive() => failure,
                _ => Fault::NewUrlUnreachable.into(),
            })?;
        }
        let mode = follower.signatures;
        let signing = (mode != SignatureMode::Accepted).then_some(Signing { mode, key: None });
        // A refused command would take room in the log, again in each interval.
        self.replica.registry().read(|state| match state.check_replacement(tenant, &new, signing) {
            Err(Refusal::QuotaExceeded { .. }) => Err(Fault::OverQuota),
            Ok(()) if spec.allows(state, tenant, &new, follower.aliases) => Ok(()),
            _ => Err(Fault::NotAllowed),
        })?;
        spec.source.was_read = true;
        let registrant = instance.rare.registered_by().cloned();
        let command = Command::Register {
            tenant: tenant.clone(),
            checks: Some(Box::new(spec.checks(&new))),
            registration: new,
            condition: Condition::Unchanged(instance.revision),
            by: registrant.map(|principal| Actor { principal, scope: WriteScope::Own }),
            signing,
            status: Some(RegisteredStatus::IfNew(Status::Active)),
        };
        let record = AuditRecord::for_command(&command, instance.revision).filter(|_| audit::is_enabled());
        let submitted = self.replica.submit(command, Instant::now() + SUBMIT_TIMEOUT).await;
        if let Some(record) = record {
            record.finish(None, &submitted);
        }
        Ok(())
    }
}

fn tcp_target(url: &str) -> Option<Target> {
    Target::parse(&plan::parse(url).ok()?, CheckType::Tcp).ok()
}

fn is_same_server(source: &Target, url: &str) -> bool {
    tcp_target(url).is_some_and(|own| own.host == source.host && own.port == source.port)
}

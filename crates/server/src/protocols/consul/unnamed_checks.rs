//! Services as the registry stores them below feature level 7, where it has no named checks: the lease stands for a TTL
//! check, `health_check` for one check by the nodes, and the document has their IDs.
//!
//! Nodes write this form until an upgrade is finished. A service keeps it until it registers again, or changes a check.

use rollcall_api::{CheckType, HealthCheck};
use rollcall_node::checks::{Probe, ProbeHeaders, ProbeMethod, check_plain_url, check_target};
use rollcall_node::{Address, NewRegistration};
use rollcall_registry::{
    CheckState, Condition, Instance, Lifetime, NewCheck, Observed, RegisteredChecks, RegisteredStatus, Registration,
    Status,
};

use super::checks::{GivenCheck, Source, checked_lease_ms, for_registry, is_loopback};
use super::document::{CheckDocument, CheckKind, CheckStatus, Document};
use super::registration::{NewService, Rules};
use super::status::{self, Check, Finding, GOOD, UNCHECKED};
use super::view::ServiceView;
use crate::registration::json_text;

pub(super) struct UnnamedChecks {
    document: Document,
    pub(super) health_check: Option<HealthCheck>,
    /// The lease, if checks by the nodes renew it.
    checked_lease_ms: Option<u32>,
}

/// None if the service needs named checks.
pub(super) fn translate(service: &NewService, rules: &Rules) -> Option<UnnamedChecks> {
    let has_ttl = service.checks.iter().any(|check| check.ttl_ms().is_some());
    let mut unnamed =
        UnnamedChecks { document: service.document.clone(), health_check: None, checked_lease_ms: None };
    for GivenCheck { id, name, notes, status, source, .. } in &service.checks {
        let kind = match source {
            Source::Reports { .. } => CheckKind::Ttl,
            Source::Nodes(probe, headers) => {
                let check = health_check(probe, &service.url).filter(|_| headers.is_empty())?;
                unnamed.health_check = Some(HealthCheck { renews: (!has_ttl).then_some(true), ..check });
                unnamed.checked_lease_ms = (!has_ttl).then(|| checked_lease_ms(probe).max(rules.limits.ttl_ms_min));
                CheckKind::of(probe)
            }
        };
        let known = &mut unnamed.document.checks;
        if known.iter().any(|known| known.kind.is_made_by_nodes() == kind.is_made_by_nodes()) {
            return None;
        }
        let first_status = status.unwrap_or(CheckStatus::Critical);
        known.push(CheckDocument { id: id.clone(), name: name.clone(), kind, first_status, notes: notes.clone() });
    }
    service.document.node.is_none().then_some(unnamed)
}

/// Such a check sends a plain GET request, or connects to the service's own `url`.
fn health_check(probe: &Probe, url: &str) -> Option<HealthCheck> {
    let (target, own) = (Address::parse(&probe.url)?, Address::parse(url)?);
    let is_own = target.port == own.port && (target.host == own.host || is_loopback(&target.host));
    let mut check = HealthCheck {
        interval_ms: Some(probe.interval_ms),
        timeout_ms: Some(probe.timeout_ms),
        passes_needed: Some(probe.passes_needed),
        failures_needed: Some(probe.failures_needed),
        ..HealthCheck::default()
    };
    let is_possible = match CheckKind::of(probe) {
        CheckKind::Tcp => {
            check.check_type = Some(CheckType::Tcp);
            is_own && probe.url.starts_with("tcp:")
        }
        CheckKind::Grpc => {
            check.check_type = Some(CheckType::Grpc);
            check.service = Some(probe.service.clone()).filter(|service| !service.is_empty());
            is_own && target.is_secured == own.is_secured && check_target(url, CheckType::Grpc).is_ok()
        }
        _ => {
            check.url = Some(probe.url.clone());
            probe.method == ProbeMethod::Get && check_plain_url(&probe.url).is_ok()
        }
    };
    let has_tls_options = target.is_secured && (probe.tls_skip_verify || probe.tls_server_name.is_some());
    (is_possible && !has_tls_options).then_some(check)
}

impl UnnamedChecks {
    /// Returns the status of the registration. It keeps the state of the TTL check of `known`, also a missed TTL.
    pub(super) fn add_to(
        &self,
        registration: &mut Registration,
        known: Option<&Instance>,
    ) -> Option<RegisteredStatus> {
        registration.extras.document = Some(self.document.stored());
        registration.extras.health_check = self.health_check.as_ref().map(json_text);
        registration.ttl_ms = self.checked_lease_ms.unwrap_or(registration.ttl_ms);
        let first_status = |document: &Document| {
            document.checks.iter().find(|check| check.kind == CheckKind::Ttl).map(|check| check.first_status)
        };
        let first = first_status(&self.document)?.to_status();
        let document = known.and_then(|known| Document::from_registration(&known.registration()));
        let reports = document.as_ref().and_then(first_status).is_some();
        Some(match known {
            Some(known) if reports && known.is_lapsed() => RegisteredStatus::Now(Status::Error),
            Some(_) if !reports => RegisteredStatus::Now(first),
            Some(_) | None => RegisteredStatus::IfNew(first),
        })
    }
}

/// Gives named checks the states of the unnamed ones that they replace.
pub(super) fn keep_states(known: &Instance, checks: &mut [NewCheck]) {
    let Some(document) = Document::from_registration(&known.registration()) else { return };
    for former in shown(known, &document.checks) {
        if let Some(check) = checks.iter_mut().find(|check| *check.definition.id == former.id) {
            // A closed port is only a warning in this form.
            let has_failed =
                matches!(former.kind, CheckKind::Tcp | CheckKind::Grpc) && former.status == CheckStatus::Warning;
            check.first = if has_failed { CheckState::Critical } else { former.status.to_state() };
        }
    }
}

/// The same service with named checks. None if it has them, or is of another protocol.
pub(super) fn with_names(instance: &Instance) -> Option<(NewRegistration, RegisteredChecks)> {
    let service = ServiceView::new(instance).filter(|_| instance.rare.lifetime() == Lifetime::Lease)?;
    let machine = Some(service.machine()?.to_string().into());
    let mut document = Document::from_registration(&service.registration)?;
    let mut registration = instance.registration().to_registration();
    let health_check = registration.extras.health_check.take();
    let mut given = Vec::new();
    for CheckDocument { id, name, kind, notes, .. } in std::mem::take(&mut document.checks) {
        let source = match kind {
            CheckKind::Ttl => Source::Reports { ttl_ms: registration.ttl_ms },
            _ => probe(serde_json::from_str(&health_check.as_ref()?.0).ok()?, &registration.url)?,
        };
        given.push(GivenCheck { id, name, notes, status: None, source, remove_after_ms: None });
    }
    let mut checks = for_registry(&given, registration.reap_after_ms);
    keep_states(instance, &mut checks);
    registration.extras.document = Some(document.stored());
    let (condition, status) = (Condition::Unchanged(instance.revision), Some(RegisteredStatus::Now(Status::Active)));
    let new = NewRegistration { registration: registration.pack(), condition, key: None, status };
    Some((new, RegisteredChecks { checks, replace: false, machine, lifetime: Lifetime::LeaseOrChecks }))
}

/// The reverse of [`health_check`].
fn probe(check: HealthCheck, url: &str) -> Option<Source> {
    let Address { host, port, is_secured } = Address::parse(url)?;
    let url = match (check.url, check.check_type) {
        (Some(url), _) => url,
        (None, Some(CheckType::Grpc)) => format!("{}://{host}:{}", if is_secured { "grpcs" } else { "grpc" }, port?),
        (None, _) => format!("tcp://{host}:{}", port?),
    };
    let mut headers = ProbeHeaders::default();
    let mut probe = Probe::new(&url, &mut headers).ok()?;
    probe.service = check.service.unwrap_or_default();
    (probe.interval_ms, probe.timeout_ms) = (check.interval_ms?, check.timeout_ms?);
    (probe.passes_needed, probe.failures_needed) = (check.passes_needed?, check.failures_needed?);
    Some(Source::Nodes(Box::new(probe), headers))
}

/// The only check shows everything that is known. Of two, each shows its own part.
pub(super) fn shown(instance: &Instance, checks: &[CheckDocument]) -> Vec<Check> {
    let is_only = checks.len() == 1;
    let show = |check: &CheckDocument| {
        let by_nodes = check.kind.is_made_by_nodes();
        let reported = if is_only || !by_nodes { reported(instance, by_nodes) } else { GOOD };
        let found = match instance.rare.observed() {
            None if by_nodes && has_first_lease(instance) => (check.first_status, UNCHECKED),
            _ if is_only || by_nodes => status::observed(instance),
            _ => GOOD,
        };
        let (status, output) = status::worse(found, reported);
        let CheckDocument { id, name, kind, notes, .. } = check.clone();
        Check { id, name, kind, status, notes, output: output.to_owned(), is_of_machine: false }
    };
    checks.iter().map(show).collect()
}

/// If the instance sends no heartbeats, checks by the nodes renew its lease.
fn reported(instance: &Instance, by_nodes: bool) -> Finding {
    if by_nodes && (instance.is_lapsed() || lacks_first_check(instance)) {
        return (CheckStatus::Critical, "the nodes could not make this check: see check_allow and check_ca");
    }
    status::reported(instance)
}

/// Whether an instance is new. A lease has the number of the revision that granted it.
fn has_first_lease(instance: &Instance) -> bool {
    instance.lease.0 == instance.created_revision.0
}

/// Whether the nodes could not check a new instance during its first lease. An obstacle that comes later proves
/// nothing.
fn lacks_first_check(instance: &Instance) -> bool {
    let first_lease_end_ms = instance.registered_at.0 + u64::from(instance.registration().ttl_ms);
    let began_early = |observed: Observed| observed.verdict.is_obstacle() && observed.since.0 < first_lease_end_ms;
    has_first_lease(instance) && instance.rare.observed().is_some_and(began_early)
}

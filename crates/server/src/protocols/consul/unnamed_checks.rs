//! Services that old data holds without named checks: the lease stands for a TTL check, `health_check` for one check by
//! the nodes, and the document has their IDs. A service keeps this form until it registers again, or changes a check.

use rollcall_api::{CheckType, HealthCheck};
use rollcall_node::checks::{Probe, ProbeHeaders};
use rollcall_node::{Address, NewRegistration};
use rollcall_registry::{
    CheckState, Condition, Instance, LifetimeChoice, NewCheck, RegisteredChecks, RegisteredStatus, Status,
};

use super::checks::{GivenCheck, Source, for_registry};
use super::document::{CheckDocument, CheckKind, CheckStatus, Document};
use super::status::{self, Check, Finding, GOOD, UNCHECKED};
use super::view::ServiceView;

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
    let service = ServiceView::new(instance).filter(|_| instance.rare.health().lifetime == LifetimeChoice::Lease)?;
    let machine = Some(service.machine()?.to_string().into());
    let mut document = Document::from_registration(&service.registration)?;
    let mut registration = instance.registration().to_registration();
    registration.extras.health_check = None;
    let health_check = instance.registration.stored_view().extras.health_check;
    let mut given = Vec::new();
    for CheckDocument { id, name, kind, notes, .. } in std::mem::take(&mut document.checks) {
        let source = match kind {
            CheckKind::Ttl => Source::Reports { ttl_ms: registration.ttl_ms },
            _ => probe(serde_json::from_str(health_check?).ok()?, &registration.url)?,
        };
        given.push(GivenCheck { id, name, notes, status: None, source, remove_after_ms: None });
    }
    let mut checks = for_registry(&given, registration.reap_after_ms);
    keep_states(instance, &mut checks);
    registration.extras.document = Some(document.stored());
    let (condition, status) = (Condition::Unchanged(instance.revision), Some(RegisteredStatus::Now(Status::Active)));
    let new = NewRegistration { registration: registration.pack(), condition, key: None, status };
    Some((new, RegisteredChecks { checks, replace: false, machine, lifetime: LifetimeChoice::LeaseOrChecks }))
}

/// The named check that does what `health_check` did: a plain GET request, or a connection to the service's own `url`.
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
        let found = match instance.rare.checks().unnamed() {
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
    let began_early =
        |check: &rollcall_registry::Check| check.state.is_obstacle() && check.since.0 < first_lease_end_ms;
    has_first_lease(instance) && instance.rare.checks().unnamed().is_some_and(began_early)
}

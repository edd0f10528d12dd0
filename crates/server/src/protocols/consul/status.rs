//! Shows the health of an instance as Consul's checks. The registry decides it: the worst check has the instance's status.

use std::borrow::Cow;

use rollcall_api::copy_keys;
use rollcall_node::checks::Probe;
use rollcall_registry::{CheckSource, CheckState, Instance, Order, OrderScope, OrderTerms, RegistrationView, Status};

use super::agent::SERVICE_CHECK;
use super::document::{CheckKind, CheckStatus, Document};
use super::unnamed_checks;
use super::view::detail_of_copy;

/// The beginning of the ID of the check that shows the maintenance of a service.
pub(super) const MAINTENANCE_CHECK: &str = "_service_maintenance:";

/// The ID of the check that shows the maintenance of a machine.
pub(super) const MACHINE_MAINTENANCE_CHECK: &str = "_node_maintenance";

pub(super) const UNCHECKED: &str = "the nodes have not checked it yet";
const EXPIRED: &str = "the TTL expired without a heartbeat";

pub(super) struct Check {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) kind: CheckKind,
    pub(super) status: CheckStatus,
    pub(super) notes: String,
    pub(super) output: String,
    /// Whether it counts for all services of a machine, and names none.
    pub(super) is_of_machine: bool,
}

impl Check {
    fn named(check: &rollcall_registry::Check) -> Self {
        let kind = match &check.definition.source {
            CheckSource::Reports { .. } => CheckKind::Ttl,
            CheckSource::Nodes { spec } => {
                Probe::from_json(spec.json()).map_or(CheckKind::Http, |probe| CheckKind::of(&probe))
            }
            CheckSource::Fixed | CheckSource::Registration => CheckKind::Fixed,
        };
        let output = match check.state {
            CheckState::Expired => EXPIRED,
            CheckState::Unchecked if kind.is_made_by_nodes() && check.output.is_empty() => UNCHECKED,
            _ => &check.output,
        };
        Self {
            id: check.id().to_owned(),
            name: check.definition.name.to_string(),
            kind,
            status: CheckStatus::of(check.state),
            notes: check.definition.notes.to_string(),
            output: output.to_owned(),
            is_of_machine: false,
        }
    }

    fn maintenance(id: String, name: &str, order: &Order) -> Self {
        let notes = order.reason.as_deref().unwrap_or_default().to_owned();
        let (kind, status) = (CheckKind::Maintenance, CheckStatus::Critical);
        Self { id, name: name.to_owned(), kind, status, output: notes.clone(), notes, is_of_machine: false }
    }
}

/// Consul's IDs are unique on a machine, but replicas give the checks of their registrations the same ones.
pub(super) fn check_id<'c>(check: &'c rollcall_registry::Check, instance: &str) -> Cow<'c, str> {
    match check.definition.spec().is_some_and(|spec| spec.is_of_registration) {
        true => format!("{SERVICE_CHECK}{instance}:{}", check.id()).into(),
        false => check.id().into(),
    }
}

/// The name of a service's check that has none of its own.
pub(super) fn check_name(service: &str) -> String {
    format!("Service '{service}' check")
}

/// The status of a check, and its explanation.
pub(super) type Finding = (CheckStatus, &'static str);

pub(super) const GOOD: Finding = (CheckStatus::Passing, "");

/// The first, if they are equally bad.
pub(super) fn worse(first: Finding, second: Finding) -> Finding {
    if second.0 > first.0 { second } else { first }
}

/// What the instance's lease and heartbeats say.
pub(super) fn reported(instance: &Instance) -> Finding {
    match instance.reported_status {
        _ if instance.is_lapsed() => (CheckStatus::Critical, EXPIRED),
        Status::Active => GOOD,
        Status::Degraded => (CheckStatus::Warning, ""),
        Status::Maintenance | Status::Error | Status::Offline => (CheckStatus::Critical, ""),
    }
}

/// The result of the instance's `health_check`, or of that of its tenant.
pub(super) fn observed(instance: &Instance) -> Finding {
    match instance.rare.checks().unnamed().map(|check| check.state) {
        Some(CheckState::Warning) => (CheckStatus::Warning, "the last check by the nodes found a problem"),
        Some(CheckState::Critical) => (CheckStatus::Critical, "the last check by the nodes failed"),
        _ => GOOD,
    }
}

/// At least one check. Those of the machine come last.
pub(super) fn checks(
    instance: &Instance,
    registration: &RegistrationView<'_>,
    document: Option<&Document>,
) -> Vec<Check> {
    let id = document.map_or(registration.id, |document| &document.id);
    let mut checks = document.map(|document| unnamed_checks::shown(instance, &document.checks)).unwrap_or_default();
    checks.extend(
        instance
            .rare
            .named_checks()
            .iter()
            .map(|it| Check { id: check_id(it, registration.id).into_owned(), ..Check::named(it) }),
    );
    // The lease and the native API have no checks of their own here, so the first one shows what the others do not.
    let (status, output) = worse(observed(instance), reported(instance));
    let is_unexplained = status != CheckStatus::Passing && output.is_empty();
    let output =
        if is_unexplained { detail_of_copy(instance, copy_keys::REASON).unwrap_or_default() } else { output };
    if checks.is_empty() {
        let (id, name) = (format!("{SERVICE_CHECK}{id}"), check_name(registration.name));
        let (notes, output) = (String::new(), output.to_owned());
        checks.push(Check { id, name, kind: CheckKind::Ttl, status, notes, output, is_of_machine: false });
    } else if checks.iter().all(|check| check.status < status) {
        (checks[0].status, checks[0].output) = (status, output.to_owned());
    }
    let orders = instance.rare.orders();
    // Spring recognizes the check by this name.
    let maintenance =
        |order| Check::maintenance(format!("{MAINTENANCE_CHECK}{id}"), "Service Maintenance Mode", order);
    checks.extend(orders.applying(|terms| terms.scope != OrderScope::Machine).map(|given| maintenance(&given.order)));
    checks.extend(machine_checks(instance.rare.checks().of_machine(), orders.get(&OrderTerms::OF_MACHINE)));
    checks
}

pub(super) fn machine_checks(
    checks: &[rollcall_registry::Check],
    maintenance: Option<&Order>,
) -> impl Iterator<Item = Check> {
    let maintenance = maintenance
        .map(|order| Check::maintenance(MACHINE_MAINTENANCE_CHECK.to_owned(), "Node Maintenance Mode", order));
    checks.iter().map(Check::named).chain(maintenance).map(|check| Check { is_of_machine: true, ..check })
}

/// Names at least the statuses of [`checks`]. This runs at each change of an instance, so it rarely reads a document.
pub(super) fn for_each_check_status(
    instance: &Instance,
    registration: &RegistrationView<'_>,
    mut each: impl FnMut(CheckStatus),
) {
    let rare = &instance.rare;
    if registration.extras.health_check.is_some() || rare.checks().unnamed().is_some() || !rare.orders().is_empty() {
        let document = Document::from_registration(registration);
        return checks(instance, registration, document.as_ref()).iter().for_each(|check| each(check.status));
    }
    rare.checks().iter().for_each(|check| each(CheckStatus::of(check.state)));
    let (status, _) = reported(instance);
    if rare.named_checks().is_empty() || status != CheckStatus::Passing {
        each(status);
    }
}

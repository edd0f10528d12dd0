//! Names what decides the status of an instance, in the order of the rules in `registry/src/health/mod.rs`.

use jiff::Timestamp;
use rollcall_api::address::has_unusable_address;
use rollcall_api::stop::CRASHED;
use rollcall_api::{Instance, InstanceOrder, OrderAuthor, Phase, Status, Verdict, copy_keys};
use rollcall_sync::COPIED_FROM;

use super::checks::{self, Finding};
use super::{metadata, with_detail};
use crate::command::orders;

/// None if the instance is active, and nothing puts that in doubt.
pub(super) fn of(instance: &Instance, finding: Option<&Finding>) -> Option<String> {
    // An instance with a lease can report `offline` too.
    let has_lease = instance.lease.expires_in_ms > 0 || instance.suspect || instance.origin.is_some();
    if instance.status == Status::Offline && !has_lease {
        return Some(expiry(instance, finding));
    }
    apart_from_lease(instance, instance.reported_status.unwrap_or(instance.status), finding)
}

pub(super) fn apart_from_lease(instance: &Instance, reported: Status, finding: Option<&Finding>) -> Option<String> {
    if let Some(crash) = crash(instance) {
        return Some(match order(instance) {
            Some(order) => format!("{order}, and {crash}"),
            None => crash,
        });
    }
    let check = checks::cause(instance, finding);
    let fails = instance.health.as_ref().is_some_and(|health| health.verdict == Verdict::Error);
    order(instance).or_else(|| match reported {
        // Its checks fail as soon as it has closed its port.
        _ if instance.phase == Some(Phase::Stopping) => Some("its program is stopping".to_owned()),
        Status::Active => check.or_else(|| doubt(instance)),
        Status::Degraded if fails => check,
        Status::Degraded | Status::Offline | Status::Maintenance | Status::Error => Some(report(instance, reported)),
    })
}

/// The phase of an instance, unless its time was over.
pub(in crate::command) fn phase_at(instance: &Instance, at: Timestamp) -> Option<Phase> {
    let end = instance.phase_ends_at.as_deref().and_then(|end| end.parse::<Timestamp>().ok());
    instance.phase.filter(|_| end.is_none_or(|end| at < end))
}

/// The mark stays if the instance recovers, so the status must confirm it.
pub(super) fn crash(instance: &Instance) -> Option<String> {
    let how = metadata(instance, CRASHED)?;
    let has_failed = matches!(instance.reported_status.unwrap_or(instance.status), Status::Error | Status::Offline);
    has_failed.then(|| with_detail("it crashed", Some(how)))
}

/// The command that ends its maintenance, if that was ordered for a host or a service.
pub(super) fn lift_command(instance: &Instance) -> Option<String> {
    instance.operator.as_ref()?.maintenance.as_ref()?.filter.as_ref().map(orders::lift_command)
}

/// Why callers pass over an instance, whatever its status.
pub(super) fn of_no_calls(instance: &Instance) -> Option<String> {
    if has_unusable_address(&instance.url) {
        return Some(format!(
            "the address of {} is unusable, so DNS and templates omit it, and picks prefer any other instance; \
             register the host and port that callers connect to",
            instance.url
        ));
    }
    (instance.weight == 0).then(|| "its weight is 0, so picks prefer the other instances with its status".to_owned())
}

fn expiry(instance: &Instance, finding: Option<&Finding>) -> String {
    let renewal = renewal(instance);
    // Nodes derive this time from the deadline, which the grace after an outage moves.
    let mut text = format!("its lease expired: the last {renewal} was at or before {}", instance.heartbeat);
    let failure = crash(instance).or_else(|| checks::cause(instance, finding)).or_else(|| obstacle(instance));
    text.extend(failure.map(|failure| format!(", and {failure}")));
    text.extend(instance.removed_at.as_ref().map(|at| format!("; it is removed at {at}")));
    text
}

/// What would have renewed the lease.
pub(super) fn renewal(instance: &Instance) -> &'static str {
    match metadata(instance, COPIED_FROM) {
        Some(_) => "renewal by `rollcall sync`",
        None if checks::renew_lease(instance) => "heartbeat or passed check",
        None => "heartbeat",
    }
}

fn order(instance: &Instance) -> Option<String> {
    let orders = instance.operator.as_ref()?;
    let (order, what) = match &orders.maintenance {
        Some(order) if order.by == Some(OrderAuthor::Machine) => (order, "is in maintenance"),
        Some(order) => (order, "ordered maintenance"),
        None => (orders.drain.as_ref()?, "ordered a drain"),
    };
    let filter = order.filter.as_ref().map(|filter| format!(" of {filter}")).unwrap_or_default();
    Some(with_detail(&format!("{} {what}{filter}", author(instance, order)), order.reason.as_deref()))
}

pub(super) fn author(instance: &Instance, order: &InstanceOrder) -> String {
    match (&order.by, &instance.machine) {
        (None, _) => "an operator".to_owned(),
        (Some(OrderAuthor::Machine), Some(machine)) => format!("its machine {machine}"),
        (Some(OrderAuthor::Machine), None) => "its machine".to_owned(),
        (Some(_), _) => "a client".to_owned(),
    }
}

fn report(instance: &Instance, reported: Status) -> String {
    let reporter = match (&instance.origin, metadata(instance, COPIED_FROM)) {
        (Some(cluster), _) => format!("the cluster {cluster}"),
        (None, Some(source)) => format!("its source {source}"),
        (None, None) => "the instance".to_owned(),
    };
    with_detail(&format!("{reporter} reports {reported}"), metadata(instance, copy_keys::REASON))
}

/// Why an instance is active although nothing shows that it works.
fn doubt(instance: &Instance) -> Option<String> {
    let protected =
        instance.suspect.then(|| "protection from mass expiry keeps it, although it is silent".to_owned());
    protected.or_else(|| obstacle(instance).map(|obstacle| format!("its own report counts while {obstacle}")))
}

fn obstacle(instance: &Instance) -> Option<String> {
    Some(format!("its health check cannot run: {}", instance.check.as_ref()?.obstacle.as_ref()?.detail))
}

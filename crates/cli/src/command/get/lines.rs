//! The lines of one instance.
//!
//! Scripts read them. The longest key decides the column of the values, so a new key may be no longer than `registered`.

use jiff::Timestamp;
use rollcall_api::{Instance, InstanceOrder};

use super::{Details, cause, checks, source};
use crate::command::instance::{capabilities, origin, plain, seconds};
use crate::command::operator::rank;
use crate::output;

/// Formats one instance with a line for each field that has a value.
pub(super) fn describe(service: &Instance, details: &Details) -> String {
    let locality = service.locality.clone().unwrap_or_default();
    let coordinates = locality.latitude.zip(locality.longitude);
    let locality: Vec<_> = [locality.region, locality.zone].into_iter().flatten().collect();
    let metadata: Vec<_> = service.metadata.iter().map(|(key, value)| format!("{key}={}", plain(value))).collect();
    let lease = service.lease;
    let operator = service.operator.clone().unwrap_or_default();
    let order = |order: Option<InstanceOrder>| {
        order.map_or_else(String::new, |order| match order.reason {
            Some(reason) => format!("ordered since {}: {reason}", order.since),
            None => format!("ordered since {}", order.since),
        })
    };
    let health = service.health.as_ref().map(|health| format!("{} since {}", health.verdict, health.since));
    let checked = service.check.as_ref().map(|check| {
        let (check_type, interval_ms) = (check.check_type, check.interval_ms);
        format!(
            "by {check_type} every {interval_ms} ms, from node {} at {}",
            checks::node_name(check),
            check.prober_address
        )
    });
    let obstacle = service.check.as_ref().and_then(|check| check.obstacle.as_ref());
    let obstacle = obstacle.map(|obstacle| format!("since {}: {}", obstacle.since, obstacle.detail));
    let author = operator.maintenance.as_ref().map(|order| cause::author(service, order));
    let finding = details.finding.as_ref();
    let place = |(latitude, longitude): (f64, f64)| format!("{latitude},{longitude}");
    let mut pairs = vec![
        ("id", service.id.clone()),
        ("name", service.name.clone()),
        ("type", service.kind.to_string()),
        ("status", service.status.to_string()),
        ("phase", cause::phase_at(service, Timestamp::now()).map(|phase| phase.to_string()).unwrap_or_default()),
        ("because", cause::of(service, finding).unwrap_or_default()),
        ("since", since(service).unwrap_or_default()),
        ("no calls", cause::of_no_calls(service).unwrap_or_default()),
    ];
    pairs.extend(checks::lines(service, finding).into_iter().map(|line| ("check", line)));
    pairs.extend(source::describe(service).map(|source| ("source", source)));
    pairs.extend(details.source_trouble.clone().map(|trouble| ("sync", trouble)));
    pairs.extend(details.unknown.iter().map(|what| ("unknown", what.clone())));
    pairs.extend([
        ("origin", origin(service)),
        ("suspect", if service.suspect { "it fell silent together with many others" } else { "" }.to_owned()),
        ("reports", service.reported_status.map_or_else(String::new, |status| status.to_string())),
        ("maintenance", order(operator.maintenance)),
        ("ordered by", author.unwrap_or_default()),
        ("to lift", cause::lift_command(service).unwrap_or_default()),
        ("drain", order(operator.drain)),
        ("checks find", health.unwrap_or_default()),
        ("is checked", checked.unwrap_or_default()),
        ("no check", obstacle.unwrap_or_default()),
        ("last check", checks::last_result(service).unwrap_or_default()),
        ("rank", service.rank.as_ref().map(rank).unwrap_or_default()),
        ("url", service.url.clone()),
        ("protocol", service.protocol.to_string()),
        ("version", service.version.clone().unwrap_or_default()),
        ("tags", service.tags.join(", ")),
        ("capabilities", capabilities(service)),
        ("metadata", metadata.join(", ")),
        ("machine", service.machine.clone().unwrap_or_default()),
        ("locality", locality.join("/")),
        ("coordinates", coordinates.map(place).unwrap_or_default()),
        ("owner", service.owner.clone().unwrap_or_default()),
        ("visibility", service.visibility.to_string()),
        ("signed by", service.signature.as_ref().and(service.public_key.clone()).unwrap_or_default()),
        ("tenant", service.tenant.clone()),
        ("lease", format!("{}, {} ms, {} left", lease.id, lease.ttl_ms, seconds(lease.expires_in_ms))),
        ("renewed by", renewed_by(service).to_owned()),
        ("revision", format!("{} (created at {})", service.revision, service.created_revision)),
        ("registered", service.registered_at.clone()),
        ("heartbeat", service.heartbeat.clone()),
    ]);
    output::fields(&pairs.into_iter().filter(|(_, value)| !value.is_empty()).collect::<Vec<_>>())
}

/// Empty for heartbeats, which is the usual case.
fn renewed_by(instance: &Instance) -> &'static str {
    match instance.renewed_by.as_deref() {
        Some("nothing") => "the cluster: it stays until it is deregistered",
        _ if checks::renew_lease(instance) => "its checks",
        _ => "",
    }
}

pub(super) fn since(instance: &Instance) -> Option<String> {
    let doubt = if instance.status_since_or_earlier { " or earlier" } else { "" };
    instance.status_since.as_ref().map(|since| format!("{since}{doubt}"))
}

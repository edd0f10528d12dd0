//! Says what became of an id that is not registered.
//!
//! The history has the time of a removal and the instance before it. It has no heartbeats, and it records `expired` both
//! for a lease and for a check that removes its instance.

use jiff::{SignedDuration, Timestamp};
use rollcall_api::{HistoryEntry, Instance, Phase, Status, UpdateType};
use rollcall_client::{ChangesQuery, Client, with_sources};

use super::{cause, service, source};
use crate::command::format_duration;

/// Also returns whether it is the name of a service.
pub(super) async fn explain(client: &Client, id: &str) -> (Vec<String>, bool) {
    let query = ChangesQuery { id: Some(id.to_owned()), limit: Some(1), ..ChangesQuery::default() };
    let (history, service) = tokio::join!(client.history(&query), service::explain(client, id));
    let unseen = "has no instance with this id that this client may see";
    let mut notes = match &history {
        Ok(history) => match (history.changes.first(), &history.known_since) {
            (Some(change), _) => last_change(change),
            (None, _) if !service.is_empty() => Vec::new(),
            (None, Some(since)) => vec![format!("this tenant's history reaches back only to {since}, and {unseen}")],
            (None, None) => vec![format!("this tenant's whole history {unseen}")],
        },
        Err(error) => vec![format!("whether it was registered before is unknown: {}", with_sources(error))],
    };
    if service.is_empty() && history.is_ok_and(|history| history.changes.is_empty()) {
        notes.push(
            "--tenant asks another tenant; --federated finds instances of other clusters, but not their history"
                .to_owned(),
        );
    }
    notes.extend(service.is_empty().then(|| "`rollcall services` lists what is registered".to_owned()));
    let is_service = service.iter().any(|note| note.starts_with(service::SUBJECT));
    notes.extend(service);
    (notes, is_service)
}

/// Why a change happened, as far as its entry tells.
pub(in crate::command) fn cause_of_change(change: &HistoryEntry) -> Option<String> {
    let instance = &change.service;
    match change.update_type {
        UpdateType::Expired => cause::crash(instance).or_else(|| Some(expiry(instance, &change.timestamp))),
        UpdateType::Deregistered => {
            let phase = instance
                .phase
                .map(|phase| if phase == Phase::Stopping { "it has stopped" } else { "it did not start" });
            let by = change.principal.as_ref().map(|client| format!("by {client}"));
            let parts: Vec<_> = by.into_iter().chain(phase.map(str::to_owned)).collect();
            cause::crash(instance).or_else(|| (!parts.is_empty()).then(|| parts.join(": ")))
        }
        UpdateType::Left => None,
        _ if instance.status == Status::Offline => Some("its lease expired, or it reported offline".to_owned()),
        _ => last_cause(instance).or_else(|| change.reason.clone()),
    }
}

pub(super) fn last_change(change: &HistoryEntry) -> Vec<String> {
    let HistoryEntry { service: instance, timestamp: at, .. } = change;
    let removal = match (change.update_type, &change.principal) {
        (UpdateType::Expired, _) => format!("it was removed at {at}, because {}", expiry(instance, at)),
        (UpdateType::Deregistered, Some(client)) => format!("it was deregistered at {at} by {client}"),
        (UpdateType::Deregistered, None) => format!(
            "it was deregistered at {at}; with authentication, a node tells operators by whom, until it restarts"
        ),
        (UpdateType::Left, _) => return vec![format!("at {at} it changed so that this client may no longer see it")],
        (UpdateType::Registered | UpdateType::Updated | UpdateType::StatusChanged, _) => {
            return vec!["it has been registered meanwhile: ask again".to_owned()];
        }
    };
    let source = source::describe(instance).map(|source| format!("its source was {source}"));
    cause::crash(instance).into_iter().chain([removal, last_status(instance)]).chain(source).collect()
}

fn expiry(instance: &Instance, at: &str) -> String {
    let lasted = SignedDuration::from_millis(i64::from(instance.ttl_ms) + i64::from(instance.reap_after_ms));
    // If the lease removed the instance, nothing renewed it after this time. A grace period can only make it earlier.
    let renewed_by = at.parse::<Timestamp>().and_then(|at| at.checked_sub(lasted)).ok();
    // Protection hides the failures of a suspect. A check of a machine removes nothing.
    if instance.checks.iter().any(|check| check.machine.is_none() && (check.state.is_failing() || instance.suspect)) {
        // The times are by the leader's wall clock, which leases do not follow exactly.
        let registered = instance.registered_at.parse::<Timestamp>().ok();
        let is_early =
            registered.zip(renewed_by).is_some_and(|(registered, by)| registered.duration_since(by).as_secs() > 0);
        let skipped_offline = instance.reap_after_ms > 0 && instance.status != Status::Offline;
        // An instance whose checks can remove it has a `reap_after_ms` too.
        if is_early || skipped_offline {
            return "a check failed for too long".to_owned();
        }
    }
    let (renewal, ttl) = (cause::renewal(instance), u64::from(instance.ttl_ms));
    let ttl = if ttl % 60_000 == 0 { format_duration(ttl) } else { format!("{} s", ttl as f64 / 1e3) };
    let last = renewed_by.map(|at| format!("; the last {renewal} was at or before {at:.3}")).unwrap_or_default();
    format!("its lease expired: no {renewal} came for {ttl}{last}")
}

fn last_cause(instance: &Instance) -> Option<String> {
    // Here nothing tells an expired lease from an instance that reports `offline`.
    let shown = Some(instance.status).filter(|status| *status != Status::Offline);
    cause::apart_from_lease(instance, instance.reported_status.or(shown).unwrap_or(Status::Active), None)
}

fn last_status(instance: &Instance) -> String {
    // A crash has a line of its own.
    let cause = last_cause(instance).filter(|_| cause::crash(instance).is_none());
    let since = super::lines::since(instance).map(|since| format!(" since {since}")).unwrap_or_default();
    let cause = cause.map(|cause| format!("; last known: {cause}")).unwrap_or_default();
    format!("this instance of `{}` had been {}{since}{cause}", instance.name, instance.status)
}

//! Parses request bodies of the native API. Errors name every fault.

use rollcall_api::{DeregisterRequest, DeregistrationsRequest, HeartbeatRequest, HeartbeatsRequest, LeaseReport};
use rollcall_registry::Filter;
use rollcall_registry::visibility::ALLOWED_REQUESTERS;
use serde_json::Value;

use super::params;
use crate::http::{Faults, Fields, LEASE_ID_RULE, object};
use crate::registration::{metadata, name_rule};

/// A batch of this size takes about 100 KB in the log.
const LEASES_MAX: usize = 10_000;

/// Each report can be a visible change of its own. Without large metadata, this many fit into one log entry.
const REPORTS_MAX: usize = 1_000;

/// The most filters of one subscription.
const FILTERS_MAX: usize = 8;

/// A message of a WebSocket client.
#[derive(Debug)]
pub(crate) enum SocketRequest {
    Subscribe(Subscribe),
    Unsubscribe { subscription_id: u64 },
    Ping,
}

#[derive(Debug)]
pub(crate) struct Subscribe {
    /// Never empty.
    pub(crate) filters: Vec<Filter>,
    pub(crate) from_revision: Option<u64>,
    pub(crate) epoch: Option<u64>,
    /// Whether instances of other clusters match too.
    pub(crate) federated: bool,
}

/// Parses a WebSocket message. The caller reads `request_id` before, so that the answer to an invalid message has it
/// too.
pub(crate) fn socket_request(message: Value) -> Result<SocketRequest, Faults> {
    object(message, socket_request_fields)
}

fn socket_request_fields(fields: &mut Fields<'_>) -> Option<SocketRequest> {
    fields.checked("request_id", name_rule);
    match fields.text("type").as_deref() {
        Some("subscribe") => {
            let filters = filters(fields);
            let (from_revision, epoch) = (fields.whole("from_revision"), fields.whole("epoch"));
            if epoch.is_some() && from_revision.is_none() {
                fields.fault("epoch", "needs from_revision");
            }
            let federated = fields.boolean("include_federated").unwrap_or(false);
            Some(SocketRequest::Subscribe(Subscribe { filters, from_revision, epoch, federated }))
        }
        Some("unsubscribe") => match fields.whole("subscription_id") {
            Some(subscription_id) => Some(SocketRequest::Unsubscribe { subscription_id }),
            None => {
                fields.missing("subscription_id");
                None
            }
        },
        Some("ping") => Some(SocketRequest::Ping),
        _ => {
            fields.fault("type", "must be one of subscribe, unsubscribe, ping");
            None
        }
    }
}

/// Without filters, every instance matches.
fn filters(fields: &mut Fields<'_>) -> Vec<Filter> {
    let mut filters = Vec::new();
    for (n, item) in fields.list("filters", FILTERS_MAX).unwrap_or_default().into_iter().enumerate() {
        let member = format!("filters[{n}]");
        match item {
            Value::Object(members) => filters.push(params::parse_filter(&member, &members, fields.faults)),
            _ => fields.fault(&member, "must be an object"),
        }
    }
    if filters.is_empty() {
        filters.push(Filter::default());
    }
    filters.sort();
    filters.dedup();
    filters
}

/// Parses the body of a heartbeat.
pub(crate) fn heartbeat(mut body: Value) -> Result<HeartbeatRequest, Faults> {
    // As in a registration, metadata does not change if only the order of its members differs.
    body.sort_all_objects();
    object(body, |fields| Some(report(fields)))
}

fn report(fields: &mut Fields<'_>) -> HeartbeatRequest {
    let lease_id = fields.lease("lease_id");
    let status = fields.word("status");
    let metadata = metadata(fields);
    if metadata.as_ref().is_some_and(|metadata| metadata.contains_key(ALLOWED_REQUESTERS)) {
        let member = format!("metadata.{ALLOWED_REQUESTERS}");
        fields.fault(&member, "cannot be reported by a heartbeat: register the instance again to change it");
    }
    HeartbeatRequest { lease_id, status, metadata }
}

/// Parses the body of a batch of heartbeats. Without reports, it must have leases.
pub(crate) fn heartbeats(body: Value) -> Result<HeartbeatsRequest, Faults> {
    object(body, |fields| {
        let reports = fields.list("reports", REPORTS_MAX).map(|items| reports(items, fields));
        let leases = match fields.take("leases") {
            None if reports.is_some() => Some(Vec::new()),
            given => leases(given, fields),
        };
        Some(HeartbeatsRequest { leases: leases?, reports: reports.unwrap_or_default() })
    })
}

fn reports(items: Vec<Value>, fields: &mut Fields<'_>) -> Vec<LeaseReport> {
    let mut reports = Vec::with_capacity(items.len());
    for (n, mut item) in items.into_iter().enumerate() {
        item.sort_all_objects();
        let names_lease = item.get("lease_id").is_some_and(|lease| !lease.is_null());
        let path = fields.path(&format!("reports[{n}]"));
        let Some(mut members) = Fields::open(path, item, fields.faults) else { continue };
        if !names_lease {
            members.missing("lease_id");
        }
        let HeartbeatRequest { lease_id, status, metadata } = report(&mut members);
        members.finish();
        reports.extend(lease_id.map(|lease_id| LeaseReport { lease_id, status, metadata }));
    }
    reports
}

/// Parses the body of a batch of deregistrations.
pub(crate) fn deregistrations(body: Value) -> Result<DeregistrationsRequest, Faults> {
    object(body, |fields| {
        let given = fields.take("leases");
        Some(DeregistrationsRequest { leases: leases(given, fields)? })
    })
}

/// Parses the member `leases`. Returns none if it is no list, or too long a one.
fn leases(given: Option<Value>, fields: &mut Fields<'_>) -> Option<Vec<u64>> {
    match given {
        None => {
            fields.missing("leases");
            None
        }
        Some(Value::Array(items)) if items.len() <= LEASES_MAX => Some(lease_list(items, fields)),
        Some(Value::Array(items)) => {
            fields.fault("leases", format!("has {} entries, at most {LEASES_MAX} are allowed", items.len()));
            None
        }
        Some(_) => {
            fields.fault("leases", "must be a list of lease ids");
            None
        }
    }
}

fn lease_list(items: Vec<Value>, fields: &mut Fields<'_>) -> Vec<u64> {
    let mut leases = Vec::with_capacity(items.len());
    for (n, item) in items.into_iter().enumerate() {
        match item.as_u64() {
            Some(lease) => leases.push(lease),
            None => fields.fault(&format!("leases[{n}]"), LEASE_ID_RULE),
        }
    }
    leases
}

/// Parses the body of a deregistration.
pub(crate) fn deregister(body: Value) -> Result<DeregisterRequest, Faults> {
    object(body, |fields| {
        Some(DeregisterRequest { deregistration_signature: fields.text("deregistration_signature") })
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::http::faulty_fields;
    use crate::registration::metadata_in;

    #[test]
    fn batches_are_limited_and_hold_only_lease_ids() {
        assert_eq!(heartbeats(json!({"leases": vec![1; 10_000]})).unwrap().leases.len(), 10_000);
        assert_eq!(faulty_fields(heartbeats(json!({"leases": vec![1; 10_001]}))), ["leases"]);
        assert_eq!(
            faulty_fields(heartbeats(json!({"leases": [1, "2", -3], "x": 1}))),
            ["leases[1]", "leases[2]", "x"]
        );
        assert_eq!(faulty_fields(heartbeats(json!({}))), ["leases"]);
        assert_eq!(faulty_fields(heartbeats(json!([1]))), [""]);
        assert_eq!(deregistrations(json!({"leases": [7, 8]})).unwrap().leases, [7, 8]);
        assert_eq!(faulty_fields(deregistrations(json!({"reports": []}))), ["leases", "reports"]);
    }

    #[test]
    fn batch_can_have_reports_with_and_without_leases() {
        let report = json!({"lease_id": 7, "status": "degraded", "metadata": {"load": 0.5}});
        let request = heartbeats(json!({"reports": [report, {"lease_id": 8}]})).unwrap();
        assert_eq!((request.leases.len(), request.reports.len()), (0, 2));
        assert_eq!(request.reports[0].status, Some(rollcall_api::Status::Degraded));
        assert_eq!(request.reports[1], LeaseReport { lease_id: 8, ..LeaseReport::default() });
        assert_eq!(heartbeats(json!({"leases": [9], "reports": []})).unwrap().leases, [9]);

        let too_many = vec![json!({"lease_id": 1}); REPORTS_MAX + 1];
        assert_eq!(faulty_fields(heartbeats(json!({"leases": [], "reports": too_many}))), ["reports"]);
        let faulty = json!([
            {"status": "fine"}, 5, {"lease_id": "1", "load": 1},
            {"lease_id": 1, "metadata": {"allowed_requesters": []}},
        ]);
        let expected = [
            "reports[0].lease_id",
            "reports[0].status",
            "reports[1]",
            "reports[2].lease_id",
            "reports[2].load",
            "reports[3].metadata.allowed_requesters",
        ];
        assert_eq!(faulty_fields(heartbeats(json!({"leases": [], "reports": faulty}))), expected);
    }

    #[test]
    fn heartbeat_may_be_empty() {
        assert_eq!(heartbeat(json!({})).unwrap(), HeartbeatRequest::default());
        assert_eq!(
            faulty_fields(heartbeat(json!({"lease_id": "1", "status": "fine", "x": 1}))),
            ["lease_id", "status", "x"]
        );
    }

    #[test]
    fn reordered_metadata_is_no_change() {
        let reported = |text: &str| {
            let request = heartbeat(serde_json::from_str(text).unwrap()).unwrap();
            metadata_in(request.metadata.unwrap())
        };
        let again = r#"{"metadata": {"load": {"disk": 2, "cpu": 1}}}"#;
        assert_eq!(reported(r#"{"metadata": {"load": {"cpu": 1, "disk": 2}}}"#), reported(again));
    }

    #[test]
    fn heartbeats_cannot_report_allowed_requesters() {
        let request = heartbeat(json!({"metadata": {"allowed_requesters": ["eve"], "load": 1}}));
        assert_eq!(faulty_fields(request), ["metadata.allowed_requesters"]);
    }

    /// Objects with the members that these requests have, and with values of any shape.
    fn body() -> impl Strategy<Value = Value> {
        let object = |value: BoxedStrategy<Value>| {
            let name = "leases|reports|lease_id|status|metadata|deregistration_signature|type|filters|from_revision|epoch|\
                subscription_id|include_federated|name|version|selector|allowed_requesters|\\PC{0,2}";
            prop::collection::vec((name, value), 0..4).prop_map(Value::from_iter)
        };
        let leaf = prop_oneof![
            any::<Option<bool>>().prop_map(Value::from),
            prop_oneof![0..3_u64, any::<u64>()].prop_map(Value::from),
            any::<f64>().prop_map(Value::from),
            "degraded|subscribe|unsubscribe|ping|\\PC{0,4}".prop_map(Value::from),
        ];
        let value = leaf.prop_recursive(3, 24, 3, move |inner| {
            prop_oneof![prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from), object(inner)]
        });
        prop_oneof![1 => value.clone(), 9 => object(value.boxed())]
    }

    proptest! {
        #[test]
        fn parsing_never_panics(body in body()) {
            let _ = (heartbeat(body.clone()), heartbeats(body.clone()), deregister(body.clone()));
            let _ = (deregistrations(body.clone()), socket_request(body));
        }
    }
}

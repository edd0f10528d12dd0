//! `/v1/agent/check/…`: clients add checks to their services and machines, and report the status of TTL checks.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::Uri;
use axum::response::Response;
use rollcall_node::{Error, Host, Report};
use rollcall_registry::{CheckSource, ClientOrder, HealthChange, Instance, Refusal, Subject};
use serde_json::Value;

use super::agent::{self, ATTEMPTS_MAX};
use super::agent_service::{done, set_maintenance};
use super::caller::ConsulCaller;
use super::document::{CheckKind, CheckStatus};
use super::status::{MACHINE_MAINTENANCE_CHECK, MAINTENANCE_CHECK};
use super::view::ServiceView;
use super::{Consul, body, checks, remarks};
use crate::http::{Failure, Faults, Fields, Path};
use crate::limits::BODY_BYTES_MAX;

/// Add a check to a service, or to the caller's machine
///
/// A new check is critical until its first report or result, unless it has a `Status`. A known one keeps its status.
#[utoipa::path(
    put, path = "/v1/agent/check/register", tag = "consul", operation_id = "consulRegisterCheck",
    request_body(content = Value, description = "`{Name, ID, ServiceID, TTL, HTTP, TCP, GRPC, …}`, with any content type"),
    responses(
        (status = 200, description = "Registered"),
        (status = 400, description = "The text names every fault, and what is not supported", content_type = "text/plain", body = String),
        (status = 500, description = "The `ServiceID` is unknown, or `No cluster leader`", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn register(
    State(consul): State<Consul>,
    by: ConsulCaller,
    request: Request,
) -> Result<Response, Failure> {
    let rules = &consul.rules;
    let (mut given, service) =
        body::read(&by, request, rules.limits.bytes_max, |body| checks::parse(body, rules)).await?;
    consul.node.wait_for_latest(&by).await?;
    let mut attempts = ATTEMPTS_MAX;
    loop {
        let instance = match &service {
            Some(id) => Some(consul.find_service(&by, id).await?.ok_or_else(|| agent::no_service_for_check(id))?),
            None => None,
        };
        let host =
            instance.as_deref().and_then(ServiceView::new).map_or(Host::Ip(by.address), |service| service.host);
        given.aim(&consul.node, by.address, &host)?;
        // A service that registered with a TTL stays while it reports. Afterwards its lease removes it.
        let has_ttl = instance.as_deref().is_some_and(|instance| {
            let others = instance.rare.named_checks().iter().filter(|check| check.id() != given.id.as_str());
            let mut ttls = others.filter_map(|check| check.definition.ttl_ms()).chain(given.ttl_ms());
            ttls.any(|ttl_ms| ttl_ms == instance.registration().ttl_ms)
        });
        let mut check = given.for_registry((!has_ttl).then_some(rules.reap_after_ms));
        let moved = consul.take_over(&by, &host, std::slice::from_mut(&mut check));
        let change = HealthChange::PutCheck(Box::new(check));
        attempts -= 1;
        let (subject, revision) = match instance {
            None => (Subject::Machine(by.machine()), consul.change_machine(&by, change).await?),
            Some(instance) => match consul.change_check(&by, &instance, change).await {
                Err(error) if is_outrun(&error) && attempts > 0 => continue,
                revision => (Subject::Instance(instance.key().1), revision?),
            },
        };
        consul.remove_moved(&by, moved, &subject).await?;
        return Ok(done(revision));
    }
}

/// Remove a check
#[utoipa::path(
    put, path = "/v1/agent/check/deregister/{*id}", tag = "consul", operation_id = "consulDeregisterCheck",
    params(("id" = String, Path, description = "The check's ID")),
    responses(
        (status = 200, description = "Removed"),
        (status = 404, description = "`Unknown check ID`", content_type = "text/plain", body = String),
        (status = 500, description = "`No cluster leader`: not applied", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn deregister(
    State(consul): State<Consul>,
    by: ConsulCaller,
    Path(id): Path<String>,
) -> Result<Response, Failure> {
    if let Some(service) = id.strip_prefix(MAINTENANCE_CHECK) {
        return set_maintenance(&consul, &by, service, None).await;
    }
    if id == MACHINE_MAINTENANCE_CHECK {
        return Ok(done(consul.change_machine(&by, HealthChange::Order(ClientOrder::default())).await?));
    }
    consul.node.wait_for_latest(&by).await?;
    let mut attempts = ATTEMPTS_MAX;
    loop {
        let found = find(&consul, &by, &id).await?;
        let change = HealthChange::RemoveCheck { id: found.id.into() };
        let removed = match found.instance {
            Some(instance) => consul.change_check(&by, &instance, change).await,
            None => consul.node.change_health(&by, Subject::Machine(by.machine()), change).await,
        };
        attempts -= 1;
        match removed {
            Err(Error::Refused(Refusal::LeaseNotFound)) => return Err(agent::unknown("check", &id)),
            Err(error) if is_outrun(&error) && attempts > 0 => {}
            revision => return Ok(done(revision?)),
        }
    }
}

/// Report that a service is passing
///
/// Renews the lease of the service, also after its TTL. `note` becomes the check's `Output`, unless the check was
/// already passing: otherwise each report would change the registry.
#[utoipa::path(
    put, path = "/v1/agent/check/pass/{*id}", tag = "consul", operation_id = "consulPass",
    params(("id" = String, Path, description = "The check's ID, such as `service:web-1`")),
    responses(
        (status = 200, description = "Renewed"),
        (status = 400, description = "The nodes make this check, or several machines have registered its ID", content_type = "text/plain", body = String),
        (status = 404, description = "`Unknown check ID`: register again", content_type = "text/plain", body = String),
        (status = 500, description = "`No cluster leader`: not applied", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn pass(
    State(consul): State<Consul>,
    by: ConsulCaller,
    Path(id): Path<String>,
    uri: Uri,
) -> Result<Response, Failure> {
    report(&consul, &by, &id, CheckStatus::Passing, &note(&uri)).await
}

/// Report that a service is degraded
#[utoipa::path(
    put, path = "/v1/agent/check/warn/{*id}", tag = "consul", operation_id = "consulWarn",
    params(("id" = String, Path, description = "The check's ID, such as `service:web-1`")),
    responses((status = 200, description = "Renewed"), (status = 404, description = "`Unknown check ID`", content_type = "text/plain", body = String)),
)]
pub(super) async fn warn(
    State(consul): State<Consul>,
    by: ConsulCaller,
    Path(id): Path<String>,
    uri: Uri,
) -> Result<Response, Failure> {
    report(&consul, &by, &id, CheckStatus::Warning, &note(&uri)).await
}

/// Report that a service fails
#[utoipa::path(
    put, path = "/v1/agent/check/fail/{*id}", tag = "consul", operation_id = "consulFail",
    params(("id" = String, Path, description = "The check's ID, such as `service:web-1`")),
    responses((status = 200, description = "Renewed"), (status = 404, description = "`Unknown check ID`", content_type = "text/plain", body = String)),
)]
pub(super) async fn fail(
    State(consul): State<Consul>,
    by: ConsulCaller,
    Path(id): Path<String>,
    uri: Uri,
) -> Result<Response, Failure> {
    report(&consul, &by, &id, CheckStatus::Critical, &note(&uri)).await
}

/// Report the status of a service
#[utoipa::path(
    put, path = "/v1/agent/check/update/{*id}", tag = "consul", operation_id = "consulUpdateCheck",
    params(("id" = String, Path, description = "The check's ID, such as `service:web-1`")),
    request_body(content = Value, description = "`{\"Status\": \"passing\"}`, or `warning`, or `critical`, with any content type"),
    responses(
        (status = 200, description = "Renewed"),
        (status = 400, description = "The status is missing or invalid", content_type = "text/plain", body = String),
        (status = 404, description = "`Unknown check ID`", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn update(
    State(consul): State<Consul>,
    by: ConsulCaller,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, Failure> {
    let (status, output) = body::read(&by, request, BODY_BYTES_MAX, parse_update).await?;
    report(&consul, &by, &id, status, &output).await
}

fn note(uri: &Uri) -> String {
    remarks::in_query(uri, "note")
}

fn parse_update(update: Value) -> Result<(CheckStatus, String), Faults> {
    let mut faults = Faults::default();
    let fields = Fields::open("", body::with_known_names(update, &["Status", "Output"]), &mut faults);
    let update = fields.and_then(|mut fields| {
        let status = fields.text("Status").and_then(|text| CheckStatus::parse(&text));
        if status.is_none() {
            fields.fault("Status", "must be passing, warning or critical");
        }
        Some((status?, fields.text("Output").unwrap_or_default()))
    });
    update.ok_or(faults)
}

/// The check that a caller means.
struct Found {
    id: String,
    /// None for a check of the caller's machine.
    instance: Option<Arc<Instance>>,
    takes_reports: bool,
}

async fn find(consul: &Consul, by: &ConsulCaller, id: &str) -> Result<Found, Failure> {
    let of_machine = || {
        consul.node.read(by, |view| {
            let check = view.machine(&by.machine())?.checks().iter().find(|check| check.id() == id)?;
            let takes_reports = matches!(check.definition.source, CheckSource::Reports { .. });
            Some(Found { id: id.to_owned(), instance: None, takes_reports })
        })
    };
    let of_service = |instance: Arc<Instance>| {
        let service = ServiceView::new(&instance)?;
        let check = service.own_check(id).or_else(|| service.own_check(id.trim_end_matches('/')))?;
        Some(Found {
            id: check.id.clone(),
            instance: Some(instance.clone()),
            takes_reports: check.kind == CheckKind::Ttl,
        })
    };
    if let Some(found) = of_machine() {
        return Ok(found);
    }
    let instance = consul.find_check(by, id).await?;
    // The search may have waited for changes at other nodes.
    of_machine().or_else(|| of_service(instance?)).ok_or_else(|| agent::unknown("check", id))
}

/// Whether the service or the check was registered again meanwhile, or is gone.
fn is_outrun(error: &Error) -> bool {
    use Refusal::{ConditionFailed, LeaseNotFound, NotRegistered, Superseded};
    matches!(error, Error::Refused(Superseded { .. } | ConditionFailed { .. } | LeaseNotFound | NotRegistered))
}

async fn report(
    consul: &Consul,
    by: &ConsulCaller,
    id: &str,
    status: CheckStatus,
    output: &str,
) -> Result<Response, Failure> {
    let (node, mut attempts, mut is_latest) = (&consul.node, ATTEMPTS_MAX, false);
    loop {
        let Found { id, instance, takes_reports } = find(consul, by, id).await?;
        let is_named = instance.as_ref().is_none_or(|it| it.rare.named_checks().iter().any(|check| check.id() == id));
        // Another node may have added a TTL check with this ID a moment ago.
        if !(is_latest || is_named && takes_reports) {
            node.wait_for_latest(by).await?;
            is_latest = true;
            continue;
        }
        if !takes_reports {
            return Err(Failure::fault(
                "CheckID",
                format!("{id:?} is a check that the nodes make: it takes no reports"),
            ));
        }
        let reported = match instance {
            // The check stands for the lease.
            Some(instance) if !is_named => {
                let report = Report { lease: Some(instance.lease), status: Some(status.to_status()), metadata: None };
                node.heartbeat(by, &instance.key().1, report).await.map(|renewed| renewed.revision)
            }
            instance => {
                let subject =
                    instance.map_or_else(|| Subject::Machine(by.machine()), |it| Subject::Instance(it.key().1));
                node.report_check(by, subject, &id, status.to_state(), output).await
            }
        };
        attempts -= 1;
        match reported {
            Err(error) if is_outrun(&error) && attempts > 0 => {}
            revision => return Ok(done(revision?)),
        }
    }
}

//! `/v1/agent/service/…` and `/v1/agent/services`: clients register their own instances, and look them up.

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::Uri;
use axum::response::Response;
use rollcall_node::{Error, ReadPoint};
use rollcall_registry::{ClientOrder, Condition, HealthChange, Order, OrderTerms, Refusal, Revision, Subject};

use super::agent::{self, ATTEMPTS_MAX};
use super::caller::ConsulCaller;
use super::checks::for_registry;
use super::filter::fields_of;
use super::lists::{Form, Selection, everything};
use super::params::{Parameters, parse_bool};
use super::registration::NewService;
use super::{AgentView, Consul, body, remarks};
use crate::http::{Failure, Path, set_revision_header, text_response, with_read_headers};

/// The response to a write: Consul's clients read no more than the status.
pub(super) fn done(revision: Revision) -> Response {
    let mut response = Response::new(Body::empty());
    set_revision_header(&mut response, revision);
    response
}

/// Register a service
///
/// It replaces the service of the caller's machine with the same ID, and keeps its checks and their states.
#[utoipa::path(
    put, path = "/v1/agent/service/register", tag = "consul", operation_id = "consulRegister",
    params(("replace-existing-checks" = Option<bool>, Query, description = "Remove the checks that the request does not have, and end maintenance")),
    request_body(content = serde_json::Value, description = "`{Name, ID, Address, Port, Tags, Meta, Check, …}`, with any content type"),
    responses(
        (status = 200, description = "Registered"),
        (status = 400, description = "The text names every fault, and what is not supported", content_type = "text/plain", body = String),
        (status = 500, description = "`No cluster leader`: not applied", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn register(
    State(consul): State<Consul>,
    by: ConsulCaller,
    request: Request,
) -> Result<Response, Failure> {
    let node = &consul.node;
    let replaces_checks = Parameters::parse(request.uri()).flag("replace-existing-checks");
    let body = body::read_tree(&by, request, consul.rules.limits.bytes_max).await?;
    node.wait_for_latest(&by).await?;
    let rules = &consul.rules;
    let mut service = NewService::parse(body.value, by.address, by.tenant(), rules).map_err(Failure::from_faults)?;
    drop(body.memory);
    service.checks.iter_mut().try_for_each(|check| check.aim(node, by.address, &service.host))?;
    let mut checks = for_registry(&service.checks, rules.reap_after_ms);
    let moved = consul.take_over(&by, &service.host, &mut checks);
    let (id, mut revision) = consul.register(&by, &service, checks, replaces_checks).await?;
    // To Consul, maintenance is one of the checks.
    if replaces_checks && node.read(&by, |view| view.orders_for(&id).get(&OrderTerms::OF_CLIENT).is_some()) {
        // An operator's order stays, whatever token the registration has.
        let end = HealthChange::Order(ClientOrder::default());
        revision = node.change_health(&by, Subject::Instance(id.clone()), end).await?;
    }
    consul.remove_moved(&by, moved, &Subject::Instance(id)).await?;
    Ok(done(revision))
}

/// Deregister a service
#[utoipa::path(
    put, path = "/v1/agent/service/deregister/{*id}", tag = "consul", operation_id = "consulDeregister",
    params(("id" = String, Path, description = "The service's ID")),
    responses(
        (status = 200, description = "Deregistered"),
        (status = 400, description = "Several machines have registered this ID, and none of them sent the request", content_type = "text/plain", body = String),
        (status = 404, description = "`Unknown service ID`", content_type = "text/plain", body = String),
        (status = 500, description = "`No cluster leader`: not applied", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn deregister(
    State(consul): State<Consul>,
    by: ConsulCaller,
    Path(id): Path<String>,
) -> Result<Response, Failure> {
    let mut attempts = ATTEMPTS_MAX;
    loop {
        let found = consul.find_service(&by, &id).await?.ok_or_else(|| agent::unknown("service", &id))?;
        let (_, instance) = found.key();
        attempts -= 1;
        match consul.node.deregister(&by, instance, Some(found.lease), Condition::None, None).await {
            // It has registered again meanwhile, or is gone.
            Err(Error::Refused(Refusal::Superseded { .. } | Refusal::NotRegistered)) if attempts > 0 => {}
            revision => return Ok(done(revision?)),
        }
    }
}

/// Start or end the maintenance of a service
///
/// The service is critical until its maintenance ends, whatever it reports. It ends with the service. An operator's
/// order stays.
#[utoipa::path(
    put, path = "/v1/agent/service/maintenance/{*id}", tag = "consul", operation_id = "consulMaintenance",
    params(
        ("id" = String, Path, description = "The service's ID"),
        ("enable" = bool, Query, description = "Whether maintenance begins or ends"),
        ("reason" = Option<String>, Query, description = "For people to read. The node keeps 256 bytes, in one line"),
    ),
    responses(
        (status = 200, description = "Done"),
        (status = 400, description = "`enable` is missing or invalid", content_type = "text/plain", body = String),
        (status = 404, description = "`Unknown service ID`", content_type = "text/plain", body = String),
        (status = 500, description = "`No cluster leader`: not applied", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn maintenance(
    State(consul): State<Consul>,
    by: ConsulCaller,
    Path(id): Path<String>,
    uri: Uri,
) -> Result<Response, Failure> {
    set_maintenance(&consul, &by, &id, parse_maintenance(&uri)?).await
}

/// None ends it. Otherwise it may have a reason.
type Maintenance = Option<Option<Box<str>>>;

/// As in Consul, a repeated order changes nothing.
fn with_first_reason(maintenance: Maintenance, standing: Option<&Order>) -> Maintenance {
    maintenance.map(|reason| standing.map_or(reason, |order| order.reason.clone()))
}

/// No other parameter can be at fault, whatever bytes it has.
fn parse_maintenance(uri: &Uri) -> Result<Maintenance, Failure> {
    let is_enabled = Parameters::parse(uri).text("enable").as_deref().and_then(parse_bool);
    let is_enabled = is_enabled.ok_or_else(|| Failure::fault("enable", "must be true or false"))?;
    Ok(is_enabled.then(|| remarks::reason(uri)))
}

pub(super) async fn set_maintenance(
    consul: &Consul,
    by: &ConsulCaller,
    id: &str,
    maintenance: Maintenance,
) -> Result<Response, Failure> {
    let (_, instance) = consul.find_service(by, id).await?.ok_or_else(|| agent::unknown("service", id))?.key();
    let maintenance = consul
        .node
        .read(by, |view| with_first_reason(maintenance, view.orders_for(&instance).get(&OrderTerms::OF_CLIENT)));
    match consul.node.set_own_maintenance(by, &instance, maintenance).await {
        Err(Error::Refused(Refusal::NotRegistered)) => Err(agent::unknown("service", id)),
        revision => Ok(done(revision?)),
    }
}

/// Start or end the maintenance of the caller's machine
///
/// All services that this address registers, and all instances at this address, are critical meanwhile, also later
/// ones. The request is refused if its token may not change one that it sees there.
#[utoipa::path(
    put, path = "/v1/agent/maintenance", tag = "consul", operation_id = "consulMachineMaintenance",
    params(
        ("enable" = bool, Query, description = "Whether maintenance begins or ends"),
        ("reason" = Option<String>, Query, description = "For people to read. The node keeps 256 bytes, in one line"),
    ),
    responses(
        (status = 200, description = "Done"),
        (status = 400, description = "`enable` is missing or invalid", content_type = "text/plain", body = String),
        (status = 500, description = "`No cluster leader`: not applied", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn machine_maintenance(
    State(consul): State<Consul>,
    by: ConsulCaller,
    uri: Uri,
) -> Result<Response, Failure> {
    let standing = consul.node.read(&by, |view| view.machine(&by.machine())?.maintenance().cloned());
    let order = ClientOrder {
        maintenance: with_first_reason(parse_maintenance(&uri)?, standing.as_ref()),
        ..ClientOrder::default()
    };
    Ok(done(consul.change_machine(&by, HealthChange::Order(order)).await?))
}

/// List all services by their IDs
///
/// With `consul_agent_view = "machine"`, this lists the services of the caller's machine, and otherwise those of all.
/// If several machines have registered the same ID, the keys of the others have the address too: `ID@ADDRESS`.
#[utoipa::path(
    get, path = "/v1/agent/services", tag = "consul", operation_id = "consulAgentServices",
    params(("filter" = Option<String>, Query, description = "An expression such as `gpu in Tags`")),
    responses(
        (status = 200, description = "`{ID: {ID, Service, Tags, Address, Port, Meta, …}}`", body = serde_json::Value),
        (status = 400, description = "The filter is faulty", content_type = "text/plain", body = String),
        (status = 413, description = "More than 250000 instances or 16 MiB, or with gzip 64 MiB", content_type = "text/plain", body = String),
        (status = 503, description = "This node has not caught up yet", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn services(State(consul): State<Consul>, by: ConsulCaller, uri: Uri) -> Result<Response, Failure> {
    by_ids(&consul, &by, &uri, Form::ServicesById).await
}

/// List all checks by their IDs
#[utoipa::path(
    get, path = "/v1/agent/checks", tag = "consul", operation_id = "consulAgentChecks",
    params(("filter" = Option<String>, Query, description = "An expression such as `Status == critical`")),
    responses(
        (status = 200, description = "`{CheckID: {CheckID, Name, Status, Output, ServiceID, …}}`", body = serde_json::Value),
        (status = 400, description = "The filter is faulty", content_type = "text/plain", body = String),
        (status = 413, description = "More than 250000 instances or 16 MiB, or with gzip 64 MiB", content_type = "text/plain", body = String),
        (status = 503, description = "This node has not caught up yet", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn checks(State(consul): State<Consul>, by: ConsulCaller, uri: Uri) -> Result<Response, Failure> {
    by_ids(&consul, &by, &uri, Form::ChecksById).await
}

/// Answers with the services or checks of the configured view. The caller's own IDs are keys.
async fn by_ids(consul: &Consul, by: &ConsulCaller, uri: &Uri, form: Form) -> Result<Response, Failure> {
    let mut params = Parameters::parse(uri);
    let filter = params.filter(fields_of(form));
    params.check()?;
    // A Consul agent knows its services without a leader.
    let freshness = consul.node.wait_for_latest_or_local(by).await?;
    let agent = (consul.agent_view == AgentView::Machine).then_some(by.address);
    let needs_own = || {
        agent.is_none()
            && consul.node.read(by, |view| agent::may_share_ids(view, by.address, form == Form::ChecksById))
    };
    let mut selection = Selection { agent, first: needs_own().then_some(by.address), ..Selection::new(form) };
    loop {
        let answer = consul.answer(by, everything(), &selection, filter.as_ref()).await?;
        // Another machine may have registered one of the IDs meanwhile.
        if selection.first.is_some() || !needs_own() {
            let shown = ReadPoint { revision: answer.revision, freshness };
            return Ok(with_read_headers(shown, text_response(answer.body, "application/json")));
        }
        selection.first = Some(by.address);
    }
}

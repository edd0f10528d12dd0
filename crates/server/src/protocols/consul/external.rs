//! `/v1/catalog/register` and `/v1/catalog/deregister`: services that do not register themselves, such as a hosted
//! database. They belong to the node that the request names, have no lease, and nobody runs their checks.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use rollcall_node::{Error, View};
use rollcall_registry::health::checks::cut_output;
use rollcall_registry::{CheckSource, Condition, HealthChange, Instance, NewCheck, Refusal, Subject};

use super::agent::{self, Kinship, MACHINE_SERVICES_MAX};
use super::body::{self, Members, has_value, text};
use super::caller::ConsulCaller;
use super::document::{CheckStatus, ExternalNode, external_machine};
use super::keys::{HOST, MACHINE, NODE, node_address};
use super::registration::{ADDRESS_RULE, NewService, parse_host};
use super::store::external_with_id;
use super::view::{ServiceView, host_text};
use super::{Consul, blocking, checks};
use crate::http::{Failure, Faults, Fields, json, set_revision_header};
use crate::registration::name_rule;

const REGISTRATION: Members = Members {
    read: &["Node", "Address", "Datacenter", "Service", "Check", "Checks"],
    ignored: &["ID", "NodeMeta", "TaggedAddresses", "SkipNodeUpdate"],
};

const CHECK: Members = Members {
    read: &["CheckID", "Name", "Status", "Notes", "Output", "ServiceID"],
    ignored: &["Node", "ServiceName", "ServiceTags", "Type", "Definition"],
};

const DEREGISTRATION: Members =
    Members { read: &["Node", "Datacenter", "ServiceID", "CheckID"], ignored: &["Address"] };

/// Reads a body. Returns its `Node`, and what `take` makes of the rest.
async fn read<T>(
    consul: &Consul,
    by: &ConsulCaller,
    request: Request,
    members: &Members,
    take: impl FnOnce(&mut Fields<'_>, &str) -> T,
) -> Result<(String, T), Failure> {
    let body = body::read_tree(by, request, consul.rules.limits.bytes_max).await?;
    consul.node.wait_for_latest(by).await?;
    let mut faults = Faults::default();
    let taken = members.open(String::new(), body.value, &mut faults).and_then(|mut fields| {
        let node = fields.required("Node", name_rule)?;
        Some((take(&mut fields, &node), text(&mut fields, "Datacenter"), node))
    });
    let (taken, datacenter, node) =
        taken.filter(|_| faults.is_empty()).ok_or_else(|| Failure::from_faults(faults))?;
    if datacenter.is_some_and(|name| !name.eq_ignore_ascii_case(&consul.datacenter)) {
        return Err(blocking::no_such_datacenter());
    }
    Ok((node, taken))
}

fn done(consul: &Consul, by: &ConsulCaller) -> Response {
    let mut response = json(StatusCode::OK, &true);
    set_revision_header(&mut response, consul.node.read(by, |view| view.revision()));
    response
}

/// Register a service that has no agent
///
/// It stays until it is deregistered. Its checks keep the status that the request gives them. If the node's machine
/// has registered the ID, that service gets the tags instead, and keeps its checks.
#[utoipa::path(
    put, path = "/v1/catalog/register", tag = "consul", operation_id = "consulCatalogRegister",
    request_body(content = serde_json::Value, description = "`{Node, Address, Service: {Service, ID, Port, …}, Check, Checks}`, with any content type"),
    responses(
        (status = 200, description = "`true`", body = bool, content_type = "application/json"),
        (status = 400, description = "The text names every fault", content_type = "text/plain", body = String),
        (status = 403, description = "Another machine has registered the service without `EnableTagOverride`", content_type = "text/plain", body = String),
        (status = 500, description = "The `ServiceID` of a check is unknown, or `No cluster leader`", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn register(
    State(consul): State<Consul>,
    by: ConsulCaller,
    request: Request,
) -> Result<Response, Failure> {
    let take = |fields: &mut Fields<'_>, node: &str| (take_service(&consul, &by, fields, node), take_checks(fields));
    let (node, (mut service, checks)) = read(&consul, &by, request, &REGISTRATION, take).await?;
    let (mut own, mut others) = (Vec::new(), Vec::new());
    for (id, check) in checks {
        match id {
            None => others.push((Subject::Machine(external_machine(&node)), check)),
            Some(id) if service.as_ref().is_some_and(|service| service.id() == id) => own.push(check),
            Some(id) => {
                let found = consul.node.read(&by, |view| external_with_id(view, &node, &id));
                others
                    .push((Subject::Instance(found.ok_or_else(|| agent::no_service_for_check(&id))?.key().1), check));
            }
        }
    }
    let is_of_node = |subject: &Subject| matches!(subject, Subject::Machine(_));
    let of_node = others.iter().filter(|(subject, _)| is_of_node(subject)).map(|(_, check)| check);
    let concerned: Vec<_> = own.iter().chain(of_node).cloned().collect();
    if let Some(given) = &service
        && consul.amend(&by, &node, given, &concerned).await?
    {
        consul.remove_twin(&by, consul.node.read(&by, |view| external_with_id(view, &node, given.id()))).await;
        others.retain(|(subject, _)| !is_of_node(subject));
        service = None;
    }
    // The node's checks come first, so that a new service on a failed node is never passing.
    for (subject, check) in others {
        consul.node.change_health(&by, subject, HealthChange::PutCheck(Box::new(check))).await?;
    }
    if let Some(service) = service {
        consul.register(&by, &service, own, false).await?;
    }
    Ok(done(&consul, &by))
}

fn take_service(consul: &Consul, by: &ConsulCaller, fields: &mut Fields<'_>, node: &str) -> Option<NewService> {
    let service = fields.take("Service").filter(has_value)?;
    let known = |view: &View<'_>| {
        let found = view.with_keys(&[&NODE.key(&node.to_ascii_lowercase())], 1);
        let is_host = || !view.with_keys(&[&HOST.key(&node.to_ascii_lowercase())], 1).is_empty();
        found.first().and_then(|it| node_address(&it.registration())).or_else(|| is_host().then(|| node.to_owned()))
    };
    let address = text(fields, "Address").or_else(|| consul.node.read(by, known));
    let Some(host) = address.as_deref().and_then(parse_host) else {
        fields.fault("Address", ADDRESS_RULE);
        return None;
    };
    let node = ExternalNode { name: node.to_owned(), address: host_text(&host) };
    NewService::parse_external(service, (node, host), by.tenant(), &consul.rules, fields.faults)
}

/// Each check with its `ServiceID`.
fn take_checks(fields: &mut Fields<'_>) -> Vec<(Option<String>, NewCheck)> {
    let given = checks::take_all(fields);
    let parse = |(path, check)| {
        let fields = &mut CHECK.open(path, check, fields.faults)?;
        let name = checks::take_id(fields, "Name");
        let Some(id) = checks::take_id(fields, "CheckID").or_else(|| name.clone()) else {
            fields.fault("CheckID", "is required, or Name");
            return None;
        };
        let [notes, output] = ["Notes", "Output"].map(|member| text(fields, member).unwrap_or_default());
        let definition = checks::definition(&id, &name.unwrap_or_default(), &notes, CheckSource::Fixed);
        let first = checks::take_status(fields).unwrap_or(CheckStatus::Critical).to_state();
        Some((text(fields, "ServiceID"), NewCheck { definition, secret: None, first, output: cut_output(&output) }))
    };
    given.into_iter().filter_map(parse).collect()
}

/// Deregister a node, or one of its services or checks
#[utoipa::path(
    put, path = "/v1/catalog/deregister", tag = "consul", operation_id = "consulCatalogDeregister",
    request_body(content = serde_json::Value, description = "`{Node, ServiceID, CheckID}`, with any content type"),
    responses(
        (status = 200, description = "`true`, also if nothing was registered", body = bool, content_type = "application/json"),
        (status = 400, description = "The text names every fault", content_type = "text/plain", body = String),
        (status = 403, description = "Another machine has registered the service for itself", content_type = "text/plain", body = String),
        (status = 500, description = "`No cluster leader`", content_type = "text/plain", body = String),
    ),
)]
pub(super) async fn deregister(
    State(consul): State<Consul>,
    by: ConsulCaller,
    request: Request,
) -> Result<Response, Failure> {
    let take = |fields: &mut Fields<'_>, _: &str| ["ServiceID", "CheckID"].map(|member| text(fields, member));
    let (node, [service, check]) = read(&consul, &by, request, &DEREGISTRATION, take).await?;
    let check = check.filter(|_| service.is_none());
    let is_meant = |it: ServiceView<'_>| match (&service, &check) {
        _ if !it.is_on(&node) => false,
        (Some(id), _) => it.id() == id,
        (None, Some(id)) => it.own_check(id).is_some(),
        // Other protocols' instances only share the host.
        (None, None) => it.external().is_some() || it.machine().is_some(),
    };
    let mut meant = Vec::new();
    for instance in consul.node.read(&by, |view| on_node(view, &node)) {
        tokio::task::consume_budget().await;
        if !ServiceView::new(&instance).is_some_and(is_meant) {
            continue;
        }
        if agent::kinship(&instance, by.address) == Kinship::None && consul.is_bound(&by, &instance).await {
            let detail = format!(
                "the machine {node} has registered {:?} for itself: send the request from there, or set consul_shared_ids",
                instance.id()
            );
            return Err(Failure::new(StatusCode::FORBIDDEN, "other_machine", detail));
        }
        meant.push(instance);
    }
    for instance in meant {
        unless_gone(match &check {
            Some(id) => {
                consul.change_check(&by, &instance, HealthChange::RemoveCheck { id: id.as_str().into() }).await
            }
            None => consul.node.deregister(&by, instance.key().1, Some(instance.lease), Condition::None, None).await,
        })?;
    }
    let machine = external_machine(&node);
    let ids: Vec<Box<str>> = consul.node.read(&by, |view| {
        let checks = view.machine(&machine).filter(|_| service.is_none()).into_iter().flat_map(|it| it.checks());
        checks
            .map(|it| it.id())
            .filter(|id| check.as_deref().is_none_or(|meant| meant == *id))
            .map(Into::into)
            .collect()
    });
    for id in ids {
        let subject = Subject::Machine(machine.clone());
        unless_gone(consul.node.change_health(&by, subject, HealthChange::RemoveCheck { id }).await)?;
    }
    Ok(done(&consul, &by))
}

/// At least the instances of a node. One whose host is also the node's name comes twice.
fn on_node(view: &View<'_>, node: &str) -> Vec<Arc<Instance>> {
    let keys = [&NODE, &HOST, &MACHINE].map(|source| source.key(&node.to_ascii_lowercase()));
    keys.iter().flat_map(|key| view.with_keys(&[key], MACHINE_SERVICES_MAX)).collect()
}

/// A removal has succeeded if another request was faster.
fn unless_gone<T>(removed: Result<T, Error>) -> Result<(), Error> {
    match removed {
        Err(Error::Refused(Refusal::NotRegistered | Refusal::LeaseNotFound | Refusal::Superseded { .. })) => Ok(()),
        removed => removed.map(drop),
    }
}

//! What clients do with one instance: register it, renew its lease, change it, fetch it and remove it.

use std::cmp::Ordering;

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use rollcall_node::{Caller, Error, Node, ReadPoint, Report, View};
use rollcall_registry::visibility::ALLOWED_REQUESTERS;
use rollcall_registry::{
    Condition, Filter, Instance, InstanceId, Lookup, Metadata, MetadataValue, Refusal, Revision,
};

use super::answers::answer_too_large;
use super::document::{Document, instance_id};
use super::lookup::{CLIENT_ID, confirmed, find, free_id, is_same_name};
use super::overrides::order_for;
use super::registration::NewInstance;
use super::render::{ActionType, CLASS, Entry, instance_tree, shown_application};
use super::status::EurekaStatus;
use super::stopping::status_of;
use super::tree::Format;
use super::writer::Writer;
use super::{Eureka, PathNames, query};
use crate::http::{
    Failure, Faults, RequestCaller, body_missing, read_text_body, set_revision_header, with_read_headers,
};
use crate::limits::BODY_BYTES_MAX;
use crate::registration::name_rule;
use crate::registration::naming::Naming;

/// How often a registration looks for a free ID, before it goes without a condition. One that has a time to compare
/// keeps its condition.
const CONDITIONAL_ATTEMPTS_MAX: usize = 4;

/// The node sends no body, because clients read none.
pub(super) fn done(status: StatusCode, revision: Revision) -> Response {
    let mut response = status.into_response();
    set_revision_header(&mut response, revision);
    response
}

/// Register an instance
///
/// The body is `{"instance": {…}}` in JSON or `<instance>` in XML, whatever `Content-Type` says. Another registration
/// replaces the instance. With an earlier `lastDirtyTimestamp`, it only renews the lease.
#[utoipa::path(
    post, path = "/eureka/apps/{app}", tag = "eureka", operation_id = "eurekaRegister",
    params(("app" = String, Path, description = "The application, in any case")),
    request_body = serde_json::Value,
    responses(
        (status = 204, description = "Registered"),
        (status = 400, description = "The body is faulty. The text names every fault"),
        (status = 409, description = "Instances of other services have this ID"),
        (status = 413, description = "The body is larger than 64 KiB"),
        (status = 415, description = "The body is compressed"),
        (status = 503, description = "Not applied"),
    ),
)]
pub(super) async fn register(
    State(eureka): State<Eureka>,
    by: RequestCaller,
    PathNames(app): PathNames<String>,
    request: Request,
) -> Result<Response, Failure> {
    let new = {
        let body = read_text_body(request, BODY_BYTES_MAX, by.deadline()).await?.ok_or_else(body_missing)?;
        NewInstance::parse(&body.text, &app, &by, eureka.limits)?
    };
    Ok(done(StatusCode::NO_CONTENT, register_new(&eureka.node, &by, &new).await?))
}

async fn register_new(node: &Node, by: &Caller, new: &NewInstance) -> Result<Revision, Failure> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let free = node.read(by, |view| {
            let (id, condition) = free_id(view, &new.app, &new.id)?;
            Some((view.get(&id).map(|found| found.instance), id, condition))
        });
        let (known, id, condition) = free.ok_or_else(|| {
            let detail = format!("other services have instances with the ID `{}`", new.id.escape_debug());
            Failure::new(StatusCode::CONFLICT, "id_taken", detail)
        })?;
        let written = match known.as_deref().and_then(|known| Some((new.compare_time(known)?, known.lease))) {
            // A late request leaves the newer data as it is.
            Some((Ordering::Less, lease)) => {
                let report = Report { lease: Some(lease), ..Report::default() };
                node.heartbeat(by, &id, report).await.map(|renewed| renewed.revision)
            }
            // The caller may not see the instance that has the ID. Without a condition, the registry names the reason.
            None if attempts >= CONDITIONAL_ATTEMPTS_MAX => {
                write(node, by, new, id, Condition::None, known.as_deref()).await
            }
            _ => write(node, by, new, id, condition, known.as_deref()).await,
        };
        match written {
            // Another request came first. The caller's deadline ends the attempts.
            Err(Error::Refused(
                Refusal::ConditionFailed { .. } | Refusal::Superseded { .. } | Refusal::LeaseNotFound,
            )) => {
                node.wait_for_latest(by).await?;
            }
            written => return Ok(written?),
        }
    }
}

/// Writes a registration, and the override that comes with it.
async fn write(
    node: &Node,
    by: &Caller,
    new: &NewInstance,
    id: InstanceId,
    condition: Condition,
    known: Option<&Instance>,
) -> Result<Revision, Error> {
    let set = known.and_then(EurekaStatus::client_override);
    // A registration must end no order.
    let has_orders = node.read(by, |view| !view.orders_for(&id).is_empty());
    let given = new.overridden.filter(|_| set.is_none() && !has_orders);
    let registered = node.register(by, new.with_registry_id(id.clone(), condition, set.or(given))).await?;
    match given {
        Some(status) => node.set_own_order(by, &id, order_for(status)).await,
        None => Ok(registered.revision),
    }
}

/// Renew an instance's lease
///
/// `status` changes nothing: only the status that comes with a registration counts.
#[utoipa::path(
    put, path = "/eureka/apps/{app}/{id}", tag = "eureka", operation_id = "eurekaRenew",
    params(
        ("app" = String, Path, description = "The application, in any case"),
        ("id" = String, Path, description = "The instance"),
        ("lastDirtyTimestamp" = Option<u64>, Query, description = "When the instance's data last changed"),
    ),
    responses(
        (status = 200, description = "Renewed"),
        (status = 404, description = "The instance is unknown, or its data has changed: register it again"),
        (status = 503, description = "Not applied, or this node cannot know whether the instance is registered"),
    ),
)]
pub(super) async fn renew(
    State(node): State<Node>,
    by: RequestCaller,
    PathNames((app, id)): PathNames<(String, String)>,
    uri: Uri,
) -> Result<Response, Failure> {
    match renew_current(&node, &by, (&app, &id), &uri).await {
        // Java's clients parse every body of this response as an instance. If they cannot, they never register again.
        Err(failure) if failure.status() == StatusCode::NOT_FOUND => Ok(StatusCode::NOT_FOUND.into_response()),
        renewed => renewed,
    }
}

/// Fails if the instance is unknown, or if its data has changed since its registration.
async fn renew_current(node: &Node, by: &Caller, (app, id): (&str, &str), uri: &Uri) -> Result<Response, Failure> {
    let changed_at = last_dirty_timestamp(uri)?;
    let find_current = |view: &View<'_>| {
        let instance = find(view, app, id)?.instance;
        let registered =
            Document::stored(&instance.registration()).and_then(|document| document.last_dirty_timestamp);
        let has_changed = changed_at.zip(registered).is_some_and(|(changed, registered)| changed > registered);
        (!has_changed).then(|| registry_id(&instance))
    };
    let id = confirmed(node, by, find_current).await?;
    let renewed = node.heartbeat(by, &id, Report::default()).await?;
    Ok(done(StatusCode::OK, renewed.revision))
}

fn last_dirty_timestamp(uri: &Uri) -> Result<Option<u64>, Failure> {
    const NAME: &str = "lastDirtyTimestamp";
    let given = query(uri)?.into_iter().find(|(name, text)| name == NAME && !text.is_empty());
    let parse =
        |(_, text): (String, String)| text.parse().map_err(|_| Failure::fault(NAME, "must be a whole number"));
    given.map(parse).transpose()
}

pub(super) fn registry_id(instance: &Instance) -> InstanceId {
    instance.key().1
}

/// Finds the registry's ID of an instance.
async fn find_id(node: &Node, by: &Caller, app: &str, id: &str) -> Result<InstanceId, Failure> {
    confirmed(node, by, |view| Some(registry_id(&find(view, app, id)?.instance))).await
}

/// Remove an instance
#[utoipa::path(
    delete, path = "/eureka/apps/{app}/{id}", tag = "eureka", operation_id = "eurekaCancel",
    params(
        ("app" = String, Path, description = "The application, in any case"),
        ("id" = String, Path, description = "The instance"),
    ),
    responses(
        (status = 200, description = "Removed"),
        (status = 404, description = "No such instance"),
        (status = 503, description = "Not applied, or this node cannot know whether the instance is registered"),
    ),
)]
pub(super) async fn cancel(
    State(node): State<Node>,
    by: RequestCaller,
    PathNames((app, id)): PathNames<(String, String)>,
) -> Result<Response, Failure> {
    let id = find_id(&node, &by, &app, &id).await?;
    Ok(done(StatusCode::OK, node.deregister(&by, id, None, Condition::None, None).await?))
}

/// Change an instance's metadata
///
/// Each query parameter becomes a key. Other keys stay as they are. The request also renews the lease.
#[utoipa::path(
    put, path = "/eureka/apps/{app}/{id}/metadata", tag = "eureka", operation_id = "eurekaSetMetadata",
    params(
        ("app" = String, Path, description = "The application, in any case"),
        ("id" = String, Path, description = "The instance"),
    ),
    responses(
        (status = 200, description = "Changed"),
        (status = 400, description = "A key is empty, too long or has control characters, or is `allowed_requesters`"),
        (status = 404, description = "No such instance"),
        (status = 413, description = "The instance would have more than 64 KiB of such metadata"),
        (status = 503, description = "Not applied, or this node cannot know whether the instance is registered"),
    ),
)]
pub(super) async fn set_metadata(
    State(node): State<Node>,
    by: RequestCaller,
    PathNames((app, id)): PathNames<(String, String)>,
    uri: Uri,
) -> Result<Response, Failure> {
    let pairs = query(&uri)?;
    if pairs.iter().any(|(key, _)| key == ALLOWED_REQUESTERS) {
        return Err(Failure::fault(
            ALLOWED_REQUESTERS,
            "cannot be set here: register the instance again to change it",
        ));
    }
    let metadata = Some(metadata_in(&pairs)?);
    let id = find_id(&node, &by, &app, &id).await?;
    let changed = node.heartbeat(&by, &id, Report { metadata, ..Report::default() }).await?;
    Ok(done(StatusCode::OK, changed.revision))
}

fn metadata_in(pairs: &[(String, String)]) -> Result<Metadata, Failure> {
    let mut faults = Faults::default();
    for (key, _) in pairs {
        if let Err(error) = name_rule(key) {
            faults.push(key.escape_debug().to_string(), format!("key {error}"));
        }
    }
    if !faults.is_empty() {
        return Err(Failure::from_faults(faults));
    }
    // As in the original, the first value of a repeated key counts.
    let pairs = pairs.iter().rev().filter(|(key, _)| key != CLASS);
    Ok(Metadata::new(pairs.map(|(key, value)| (key.as_str(), MetadataValue::Text(value)))))
}

/// Fetch an instance of an application
#[utoipa::path(
    get, path = "/eureka/apps/{app}/{id}", tag = "eureka", operation_id = "eurekaApplicationInstance",
    params(
        ("app" = String, Path, description = "The application, in any case"),
        ("id" = String, Path, description = "The instance"),
    ),
    responses(
        (status = 200, description = "`instance`", content((serde_json::Value = "application/json"), (String = "application/xml"))),
        (status = 404, description = "No such instance"),
        (status = 503, description = "This node cannot know whether the instance is registered"),
    ),
)]
pub(super) async fn get_in_application(
    State(node): State<Node>,
    by: RequestCaller,
    PathNames((app, id)): PathNames<(String, String)>,
    format: Format,
) -> Result<Response, Failure> {
    let freshness = node.wait_for_latest_or_local(&by).await?;
    let found = confirmed(&node, &by, |view| Some((find(view, &app, &id)?, view.revision()))).await?;
    let (found, revision) = found;
    let is_own_name = is_same_name(found.instance.registration().name, &app);
    let naming = if is_own_name { Naming::Registered } else { Naming::Listed };
    instance_response(&node, &by, &found.instance, &naming, ReadPoint { revision, freshness }, format).await
}

/// Fetch an instance
///
/// If instances of several applications have this ID, the response has one of them.
#[utoipa::path(
    get, path = "/eureka/instances/{id}", tag = "eureka", operation_id = "eurekaInstance",
    params(("id" = String, Path, description = "The instance")),
    responses(
        (status = 200, description = "`instance`", content((serde_json::Value = "application/json"), (String = "application/xml"))),
        (status = 404, description = "No such instance"),
        (status = 503, description = "This node has not caught up yet"),
    ),
)]
pub(super) async fn get(
    State(node): State<Node>,
    by: RequestCaller,
    PathNames(id): PathNames<String>,
    format: Format,
) -> Result<Response, Failure> {
    let freshness = node.wait_for_latest_or_local(&by).await?;
    let lookup = Lookup::Any(vec![Lookup::Id(id.as_str().into()), Lookup::Key(CLIENT_ID.key(&id))]);
    let search = by.search(Filter { lookup: Some(lookup), ..Filter::default() });
    let has_host = |instance: &Instance| instance_id(&instance.registration()).is_some();
    let (candidates, _) = node.find_all(&by, search, usize::MAX, has_host).await.ok_or_else(answer_too_large)?;
    let service = candidates.iter().map(|view| view.instance.registration().name).min();
    let found = node.read(&by, |view| Some((find(view, service?, &id)?, view.revision())));
    let (found, revision) = found.ok_or_else(Failure::not_found)?;
    instance_response(&node, &by, &found.instance, &Naming::Listed, ReadPoint { revision, freshness }, format).await
}

async fn instance_response(
    node: &Node,
    by: &Caller,
    instance: &Instance,
    naming: &Naming,
    shown: ReadPoint,
    format: Format,
) -> Result<Response, Failure> {
    let application = shown_application(&instance.registration(), naming);
    let application = application.filter(|_| !instance.shows_no_sign_of_life()).ok_or_else(Failure::not_found)?;
    let status = status_of(node, by, instance, None).await.expect("only an earlier revision can be forgotten");
    let entry = Entry { instance, status, action: ActionType::Added };
    let instance = instance_tree(entry, &application, format.is_json).ok_or_else(Failure::not_found)?;
    let mut writer = Writer::new(format);
    writer.element("instance", instance).await.ok_or_else(answer_too_large)?;
    let body = writer.finish().ok_or_else(answer_too_large)?;
    Ok(with_read_headers(shown, format.response(body)))
}

//! `/v1/agent/health/service/…`: the health of the caller's services as a status of HTTP, for load balancers.

use axum::extract::State;
use axum::http::header::ACCEPT;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use rollcall_node::end_entry;

use super::agent::{self, MACHINE_SERVICES_MAX};
use super::caller::ConsulCaller;
use super::document::{CheckKind, CheckStatus};
use super::encoding::PLAIN_BYTES_MAX;
use super::lists::too_large;
use super::params::Parameters;
use super::view::ServiceView;
use super::{Consul, render};
use crate::http::{Failure, Path, json_text};
use crate::registration::JsonWriter;
use crate::registration::naming::Naming;

/// The best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Aggregated {
    Checks(CheckStatus),
    Maintenance,
}

impl Aggregated {
    fn as_str(self) -> &'static str {
        match self {
            Self::Checks(status) => status.as_str(),
            Self::Maintenance => "maintenance",
        }
    }

    fn response(self, json: Vec<u8>, uri: &Uri, headers: &HeaderMap) -> Response {
        let status = match self {
            Self::Checks(CheckStatus::Passing) => StatusCode::OK,
            Self::Checks(CheckStatus::Warning) => StatusCode::TOO_MANY_REQUESTS,
            Self::Checks(CheckStatus::Critical) | Self::Maintenance => StatusCode::SERVICE_UNAVAILABLE,
        };
        let wants_text = Parameters::parse(uri).text("format").as_deref() == Some("text")
            || headers.get(ACCEPT).is_some_and(|types| types.as_bytes().starts_with(b"text/plain"));
        if wants_text { (status, self.as_str()).into_response() } else { json_text(status, json) }
    }
}

fn write(text: &mut Vec<u8>, service: &ServiceView<'_>) -> Aggregated {
    let is_in_maintenance = service.checks.iter().any(|check| check.kind == CheckKind::Maintenance);
    let status = if is_in_maintenance { Aggregated::Maintenance } else { Aggregated::Checks(service.status()) };
    render::write_service_and_checks(JsonWriter(text).raw(r#"{"AggregatedStatus":"#).text(status.as_str()), service);
    status
}

/// The health of a service of the caller's machine
#[utoipa::path(
    get, path = "/v1/agent/health/service/id/{*id}", tag = "consul", operation_id = "consulAgentHealthById",
    params(
        ("id" = String, Path, description = "The service's ID"),
        ("format" = Option<String>, Query, description = "With `text`, the body is only the status"),
    ),
    responses(
        (status = 200, description = "Passing: `{AggregatedStatus, Service, Checks}`", body = serde_json::Value),
        (status = 404, description = "`Unknown service ID`", content_type = "text/plain", body = String),
        (status = 429, description = "Warning", content((serde_json::Value = "application/json"), (String = "text/plain"))),
        (status = 503, description = "Critical, or in maintenance", content((serde_json::Value = "application/json"), (String = "text/plain"))),
    ),
)]
pub(super) async fn by_id(
    State(consul): State<Consul>,
    by: ConsulCaller,
    Path(id): Path<String>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let found = consul.read_service(&by, &id).await?;
    let service = ServiceView::new(&found).ok_or_else(|| agent::unknown("service", &id))?;
    let mut text = Vec::new();
    Ok(write(&mut text, &service).response(text, &uri, &headers))
}

/// The worst health of the services with a name on the caller's machine
#[utoipa::path(
    get, path = "/v1/agent/health/service/name/{*name}", tag = "consul", operation_id = "consulAgentHealthByName",
    params(
        ("name" = String, Path, description = "The service's name"),
        ("format" = Option<String>, Query, description = "With `text`, the body is only the status"),
    ),
    responses(
        (status = 200, description = "All are passing: `[{AggregatedStatus, Service, Checks}]`", body = serde_json::Value),
        (status = 404, description = "The machine has no such service", content_type = "text/plain", body = String),
        (status = 429, description = "Warning", content((serde_json::Value = "application/json"), (String = "text/plain"))),
        (status = 503, description = "Critical, or in maintenance", content((serde_json::Value = "application/json"), (String = "text/plain"))),
    ),
)]
pub(super) async fn by_name(
    State(consul): State<Consul>,
    by: ConsulCaller,
    Path(name): Path<String>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    consul.node.wait_for_latest_or_local(&by).await?;
    let (naming, service_name) = Naming::of_lookup(&name);
    let instances = consul.node.read(&by, |view| agent::of_machine(view, by.address, MACHINE_SERVICES_MAX));
    let write_all = || async {
        let (mut text, mut worst) = (Vec::new(), None);
        for instance in &instances {
            if instance.registration().name == service_name
                && let Some(service) = ServiceView::new(instance).and_then(|service| service.named(&naming))
                && service.external().is_none()
            {
                text.push(if worst.is_none() { b'[' } else { b',' });
                worst = worst.max(Some(write(&mut text, &service)));
            }
            if text.len() > PLAIN_BYTES_MAX {
                return None;
            }
            end_entry(&mut text).await;
        }
        Some((text, worst))
    };
    let (mut text, worst) = consul.node.build(&by, write_all).await?.ok_or_else(too_large)?;
    text.push(b']');
    let unknown =
        || Failure::new(StatusCode::NOT_FOUND, "not_found", format!("this machine has no service {name:?}"));
    Ok(worst.ok_or_else(unknown)?.response(text, &uri, &headers))
}

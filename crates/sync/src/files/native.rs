//! A registration of Rollcall's own API in a file.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use reqwest::Url as ParsedUrl;
use rollcall_check::{INTERVAL_MS_MIN, LocalProbe, Probe, ProbeHeaders, TIMEOUT_MS_MIN, TargetError, default_type};
use rollcall_client::api::{CheckType, HealthCheck, RegisterRequest, Status};
use serde_json::{Map, Value, json};

use super::check::{Check, Kind, Routine, Test};
use super::definition::{Definitions, Service, Url};
use super::tree::{Fault, Object};
use crate::platform::snapshot::Agent;

const ALIASES: [(&str, &str); 2] =
    [("healthy_threshold", "passes_needed"), ("unhealthy_threshold", "failures_needed")];

pub(super) fn parse(object: Object<'_>, file: &Definitions) -> Result<Service, Fault> {
    let (mut members, mut agent) = (Map::new(), None);
    for (given, tree) in object.members {
        let (mut value, protocol) = (tree.to_json(), Agent::parse(given).ok());
        let key = if protocol.is_some() { "url" } else { given };
        if let ("health_check", Value::Object(check)) = (key, &mut value) {
            for (alias, name) in ALIASES {
                let count = check.remove(alias);
                check.extend(count.map(|count| (name.to_owned(), count)));
            }
        }
        // Each member alone, so that a fault has a line.
        let alone = serde_json::from_value::<RegisterRequest>(json!({"name": "", "url": "", key: value}));
        alone.map_err(|error| tree.fault(format!("`{given}`: {error}")))?;
        if members.insert(key.to_owned(), value.clone()).is_some_and(|before| before != value) {
            return Err(tree.fault(format!("`{key}` appears twice, with different values")));
        }
        agent = protocol.or(agent);
    }
    let mut registration: RegisterRequest =
        serde_json::from_value(members.into()).map_err(|error| object.tree.fault(error))?;
    if registration.signature.is_some() || registration.public_key.is_some() {
        return Err(object.fault("signature", "cannot cover the id and the marks of a copy"));
    }
    let url =
        ParsedUrl::parse(&registration.url).map_err(|error| object.fault("url", format!("is no URL: {error}")))?;
    // An agent that is registered by its address is offered only while it answers.
    let check = registration
        .health_check
        .take()
        .or(agent.map(|_| HealthCheck { passes_needed: Some(1), ..HealthCheck::default() }));
    let endpoint =
        registration.metadata.as_ref().and_then(|metadata| metadata.get("health_check_endpoint")?.as_str());
    let routine = check.map(|check| routine(check, &url, endpoint)).transpose();
    let routine = routine.map_err(|error| object.fault("health_check", format!("is impossible: the URL {error}")))?;
    let check = |routine| Check { place: file.place(object), kind: Kind::Routine(routine), first: Status::Error };
    Ok(Service {
        id: registration.id.take().unwrap_or_else(|| format!("{}:{}", registration.name, host_and_port(&url))),
        url: Url::Given(registration.url.clone()),
        status: registration.status.unwrap_or(Status::Active),
        checks: Vec::from_iter(routine.map(check)),
        template: file.template(object, registration, agent),
    })
}

fn host_and_port(url: &ParsedUrl) -> String {
    let port = url.port_or_known_default().map(|port| format!(":{port}"));
    format!("{}{}", url.host_str().unwrap_or_default(), port.unwrap_or_default())
}

/// With the API's defaults.
fn routine(check: HealthCheck, url: &ParsedUrl, endpoint: Option<&str>) -> Result<Routine, TargetError> {
    let (passes, failures) = if check.url.is_some() { (1, 1) } else { (2, 3) };
    let check_type = check.check_type.unwrap_or_else(|| default_type(url.scheme()));
    let target = match (check.url, check_type, check.path.as_deref().or(endpoint)) {
        (Some(own), ..) => own,
        (None, CheckType::Http, _) if default_type(url.scheme()) != CheckType::Http => {
            return Err(TargetError::NotHttp);
        }
        (None, CheckType::Http, Some(path)) => {
            format!(
                "{}://{}{}/{}",
                url.scheme(),
                url.authority(),
                url.path().trim_end_matches('/'),
                path.trim_start_matches('/')
            )
        }
        (None, CheckType::Grpc, _) if matches!(url.scheme(), "https" | "grpcs") => {
            format!("grpcs://{}", host_and_port(url))
        }
        (None, CheckType::Grpc, _) => format!("grpc://{}", host_and_port(url)),
        (None, ..) => format!("tcp://{}", host_and_port(url)),
    };
    let mut headers = ProbeHeaders::default();
    let probe = Probe { service: check.service.unwrap_or_default(), ..Probe::new(&target, &mut headers)? };
    Ok(Routine {
        test: Test::Probe(LocalProbe::new(&probe, headers, Method::GET, Bytes::new())?),
        interval: Duration::from_millis(check.interval_ms.unwrap_or(probe.interval_ms).max(INTERVAL_MS_MIN).into()),
        timeout: Duration::from_millis(check.timeout_ms.unwrap_or(probe.timeout_ms).max(TIMEOUT_MS_MIN).into()),
        passes: check.passes_needed.unwrap_or(passes),
        failures: check.failures_needed.unwrap_or(failures),
    })
}

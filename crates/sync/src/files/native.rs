//! A registration of Rollcall's own API in a file.

use reqwest::Url as ParsedUrl;
use rollcall_check::{LocalProbe, NamedCheck, ProbeHeaders, take_credentials};
use rollcall_client::api::{self, HealthCheck, Registration, Status};
use serde_json::{Map, Value, json};

use super::check::{Check, Kind};
use super::definition::{Definitions, Service, Url};
use super::tree::{Fault, Object, Tree, with_whole_numbers};
use crate::agent_reader::Agent;
use crate::platform::snapshot::Template;

const ALIASES: [(&str, &str); 2] =
    [("healthy_threshold", "passes_needed"), ("unhealthy_threshold", "failures_needed")];

pub(super) fn parse(object: Object<'_>, file: &Definitions) -> Result<Service, Fault> {
    let (mut members, mut agent, mut headers) = (Map::new(), None, None);
    let (named, others): (Vec<_>, Vec<_>) = object.members.iter().partition(|(key, _)| key == "checks");
    for (given, tree) in others {
        if given == "headers" {
            let parsed =
                ProbeHeaders::from_json(tree.to_json()).map_err(|error| tree.fault(format!("`headers` {error}")))?;
            if headers.replace(parsed).is_some() {
                return Err(tree.fault("`headers` appears twice"));
            }
            continue;
        }
        let (mut value, protocol) = (tree.to_json(), Agent::parse(given).ok());
        let key = if protocol.is_some() { "url" } else { given };
        // Numbers in metadata and schemas are the user's, and stay as they are.
        if value.is_number() || key == "health_check" {
            value = with_whole_numbers(value);
        }
        if let ("health_check", Value::Object(check)) = (key, &mut value) {
            for (alias, name) in ALIASES {
                let count = check.remove(alias);
                check.extend(count.map(|count| (name.to_owned(), count)));
            }
        }
        // Each member alone, so that a fault has a line.
        let alone = serde_json::from_value::<Registration>(json!({"name": "", "url": "", key: value}));
        alone.map_err(|error| tree.fault(format!("`{given}`: {error}")))?;
        if members.insert(key.to_owned(), value.clone()).is_some_and(|before| before != value) {
            return Err(tree.fault(format!("`{key}` appears twice, with different values")));
        }
        agent = protocol.or(agent);
    }
    let mut registration: Registration =
        serde_json::from_value(members.into()).map_err(|error| object.tree.fault(error))?;
    if registration.signature.is_some() || registration.public_key.is_some() {
        return Err(object.fault("signature", "cannot cover the id and the marks of a copy"));
    }
    let mut url =
        ParsedUrl::parse(&registration.url).map_err(|error| object.fault("url", format!("is no URL: {error}")))?;
    let mut probes = Vec::new();
    for (_, tree) in named {
        probes.extend(named_checks(tree, &registration.url)?);
    }
    // An agent that is registered by its address is offered only while it answers.
    let check = registration
        .health_check
        .take()
        .or(agent.map(|_| HealthCheck { passes_needed: Some(1), ..HealthCheck::default() }));
    let endpoint =
        registration.metadata.as_ref().and_then(|metadata| metadata.get("health_check_endpoint")?.as_str());
    let probe = check.map(|check| LocalProbe::for_health_check(check, &registration.url, endpoint)).transpose();
    let probe = probe.map_err(|error| object.fault("health_check", format!("is impossible: the URL {error}")))?;
    probes.extend(probe.map(|probe| (None, probe)));
    let mut headers = headers.unwrap_or_default();
    if agent.is_none() && !headers.is_empty() {
        return Err(object.fault("headers", "needs `mcp` or `a2a`; a check has its own"));
    }
    if agent.is_some() && url.authority().contains('@') {
        take_credentials(&mut url, &mut headers).map_err(|error| object.fault("url", error))?;
        registration.url = url.to_string();
    }
    let check = |(id, probe): (_, LocalProbe)| Check {
        id,
        place: file.place(object),
        kind: Kind::Routine(probe.into()),
        first: Status::Error,
    };
    Ok(Service {
        id: registration.id.take().unwrap_or_else(|| format!("{}:{}", registration.name, host_and_port(&url))),
        url: Url::Given(registration.url.clone()),
        status: registration.status.unwrap_or(Status::Active),
        checks: probes.into_iter().map(check).collect(),
        template: Template { headers, ..file.template(object, registration, agent) },
    })
}

fn host_and_port(url: &ParsedUrl) -> String {
    let port = url.port_or_known_default().map(|port| format!(":{port}"));
    format!("{}{}", url.host_str().unwrap_or_default(), port.unwrap_or_default())
}

fn named_checks(tree: &Tree, url: &str) -> Result<Vec<(Option<String>, LocalProbe)>, Fault> {
    let text = |fault: api::Fault| format!("`{}` {}", fault.field, fault.message);
    let checks = Some(tree.to_json()).filter(|value| !value.is_null()).map_or(Ok(Vec::new()), NamedCheck::parse_all);
    let checks = checks.map_err(|faults| tree.fault(Vec::from_iter(faults.into_iter().map(text)).join("; ")))?;
    let plan =
        |check: &NamedCheck| check.probe_at(url)?.plan(check.headers.clone()).map_err(|error| check.fault(error));
    let with_id =
        |check: &NamedCheck| Ok((Some(check.id.clone()), plan(check).map_err(|it| tree.fault(text(it)))?.into()));
    checks.iter().map(with_id).collect()
}

//! A service as Consul's files define it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use rollcall_client::api::Status;

use super::consul_check;
use super::definition::{Definitions, Service, Url};
use super::tree::{Fault, Object};
use crate::agent_reader::Agent;
use crate::consul::instance::scheme;
use crate::consul::rollcall::from_meta;
use crate::platform::keys::url_path;
use crate::platform::parse_host;

/// Those from `connect` on have no effect.
const KEYS: &str = "id name kind address port ports socket_path tags meta weights locality check checks \
    connect proxy token namespace partition tagged_addresses enable_tag_override";

const PORT_RULE: &str = "a whole number up to 65535";

/// None if Rollcall has no place for it.
pub(super) fn parse(object: Object<'_>, file: &mut Definitions) -> Result<Option<Service>, Fault> {
    let place = file.place(object);
    if let Some(kind) = object.text("kind")?.filter(|kind| kind != "typical") {
        file.skipped.push(format!("skipped {place}: `{kind}` is a part of Consul's service mesh"));
        return Ok(None);
    }
    object.check_keys(KEYS, true)?;
    if object.has_any(&["socket_path"]) {
        file.skipped.push(format!("skipped {place}: other machines cannot reach a `socket_path`"));
        return Ok(None);
    }
    if object.objects(&["connect"])?.iter().any(|connect| !connect.members.is_empty()) {
        file.notes.push(format!("{place}: ignored `connect`, because Rollcall has no service mesh"));
    }
    let name = object.text("name")?.ok_or_else(|| object.fault("name", "is missing"))?;
    let (mut meta, mut agent, mut weight) = (BTreeMap::new(), None, None);
    for pairs in object.objects(&["locality", "meta"])? {
        for (key, value) in pairs.members {
            meta.insert(key.clone(), value.text(key)?);
        }
        agent = pairs.parse("rollcall-protocol", Agent::parse)?.or(agent);
    }
    for weights in object.objects(&["weights"])? {
        weights.check_keys("passing warning", true)?;
        weight = weights.number("passing", "a whole number")?;
    }
    let (mut tags, mut seen) = (object.texts("tags")?, BTreeSet::new());
    tags.retain(|tag| !tag.is_empty() && seen.insert(tag.clone()));
    let id = object.text("id")?.unwrap_or_else(|| name.clone());
    let mut registration = from_meta(&meta);
    (registration.name, registration.tags, registration.weight) = (name, Some(tags), weight.or(Some(1)));
    registration.kind = registration.kind.filter(|_| agent.is_none());
    let checks = object.objects(&["check", "checks"])?.into_iter();
    let checks = checks.filter_map(|check| consul_check::parse(check, file.place(check)).transpose());
    Ok(Some(Service {
        id,
        template: file.template(object, registration, agent),
        url: url(object, &meta, agent)?,
        status: Status::Active,
        checks: checks.collect::<Result<_, _>>()?,
    }))
}

fn url(object: Object<'_>, meta: &BTreeMap<String, String>, agent: Option<Agent>) -> Result<Url, Fault> {
    let mut port = object.number::<u16>("port", PORT_RULE)?;
    for named in object.objects(&["ports"])? {
        if named.flag("default")? || port.is_none() {
            port = named.number("port", PORT_RULE)?;
        }
    }
    let path = url_path(meta.get("rollcall-path").map(String::as_str), agent, None);
    let (beginning, end) = match (scheme(meta), port) {
        (scheme, Some(port @ 1..)) => (format!("{scheme}://"), format!(":{port}{path}")),
        // `http` would claim port 80.
        ("http", _) if agent.is_none() => ("tcp://".to_owned(), path),
        (scheme, _) => (format!("{scheme}://"), path),
    };
    let host = object.parse("address", |text| match text.parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() => Ok(None),
        _ => parse_host(text).map(Some),
    });
    Ok(match host?.flatten() {
        Some(host) => Url::Given(format!("{beginning}{host}{end}")),
        None => Url::OnMachine(beginning, end),
    })
}

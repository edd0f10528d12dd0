//! The JSON document of an instance. Agents register it, responses show it, and clusters send it to each other.
//!
//! This module checks incoming documents and names every fault. After that, only the registry can refuse a
//! registration.

pub(crate) mod agent;
pub(crate) mod card;
mod card_types;
mod check;
pub(crate) mod described;
mod json_writer;
mod local_card;
mod locality;
pub(crate) mod naming;
mod render;
mod server_name;
pub(crate) mod source;
pub(crate) mod terms;
pub(crate) mod texts;
mod tools;
mod translate;
mod url;

use std::collections::{BTreeMap, BTreeSet};

use rollcall_api::{Auth, Capability, CapabilityDetail, Endpoint, Registration, Visibility, build};
use rollcall_check::NamedCheck;
use rollcall_registry::ids::{NAME_BYTES_MAX, NameError, check_name};
use rollcall_registry::visibility::ALLOWED_REQUESTERS;
use rollcall_registry::{InstanceId, ServiceName};
use serde_json::{Map, Value};

use crate::http::{Faults, Fields, object};
use crate::limits::{BATCH_BYTES_MAX, BODY_BYTES_MAX};

pub(crate) use json_writer::{JsonWriter, TimestampWriter};
pub(crate) use render::{registration_json, write_part_of_registration, write_registration};
pub(crate) use server_name::Namespace;
pub(crate) use translate::{json_text, metadata_in, protocol_of_url, to_registry};
use url::UrlRule;
pub(crate) use url::check_url;

/// Long enough for signed URLs. Browsers and proxies refuse much longer ones.
pub(crate) const URL_BYTES_MAX: usize = 2_048;
/// The index has a posting list for each tag, and a registration is added to the lists of all its tags.
pub(crate) const TAGS_MAX: usize = 64;
/// The largest agents offer about so many tools. Each capability has a posting list too.
pub(crate) const CAPABILITIES_MAX: usize = 256;
/// The highest limit that an operator may set. Adding one registration to its posting lists must not delay others.
pub(crate) const TAGS_SETTING_MAX: usize = 1_024;
pub(crate) const CAPABILITIES_SETTING_MAX: usize = 4_096;
pub(crate) const ALLOWED_REQUESTERS_MAX: usize = 256;
/// For consumed and produced events each.
pub(crate) const EVENTS_MAX: usize = 256;
/// Two for each capability.
pub(crate) const ENDPOINTS_MAX: usize = 512;
/// Allows shares of a millionth.
pub(crate) const WEIGHT_MAX: u32 = 1_000_000;
/// 30 days, so that a forgotten instance does not stay forever.
pub(crate) const REAP_AFTER_MS_MAX: u32 = 2_592_000_000;

/// The operator's limits for registrations and heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RegistrationLimits {
    /// For the body of a registration.
    pub(crate) bytes_max: usize,
    /// For the body of a batch of heartbeats.
    pub(crate) batch_bytes_max: usize,
    pub(crate) ttl_ms_min: u32,
    pub(crate) ttl_ms_default: u32,
    pub(crate) ttl_ms_max: u32,
    /// For the id and the name.
    pub(crate) name_bytes_max: usize,
    pub(crate) tags_max: usize,
    pub(crate) capabilities_max: usize,
    /// Whether URLs must be ones that a client can open.
    pub(crate) checks_urls: bool,
}

impl RegistrationLimits {
    pub(crate) const DEFAULT: Self = Self {
        bytes_max: BODY_BYTES_MAX,
        batch_bytes_max: BATCH_BYTES_MAX,
        ttl_ms_min: 1_000,
        ttl_ms_default: 30_000,
        ttl_ms_max: 86_400_000,
        name_bytes_max: NAME_BYTES_MAX,
        tags_max: TAGS_MAX,
        capabilities_max: CAPABILITIES_MAX,
        checks_urls: true,
    };

    /// For registrations from another cluster, which may have the widest limits that an operator can set. Its agents
    /// may use a protocol in which any text is a URL.
    pub(crate) const WIDEST: Self = Self {
        ttl_ms_min: 0,
        ttl_ms_max: u32::MAX,
        tags_max: TAGS_SETTING_MAX,
        capabilities_max: CAPABILITIES_SETTING_MAX,
        checks_urls: false,
        ..Self::DEFAULT
    };
}

/// Parses the body of a registration. The error lists unknown fields and invalid metadata keys by name.
pub(crate) fn parse(mut body: Value, limits: RegistrationLimits) -> Result<Registration, Faults> {
    sort_inner_objects(&mut body);
    object(body, |fields| {
        let request = parse_fields(fields, limits);
        fields.sort();
        request
    })
}

/// As [`parse`], with the member `checks`. It is no part of the stored document, because it can have secrets.
pub(crate) fn parse_with_checks(
    mut body: Value,
    limits: RegistrationLimits,
) -> Result<(Registration, Option<Vec<NamedCheck>>), Faults> {
    let checks = body.as_object_mut().and_then(|body| body.shift_remove("checks")).filter(|checks| !checks.is_null());
    match (parse(body, limits), checks.map(NamedCheck::parse_all).transpose()) {
        (request, Ok(checks)) => Ok((request?, checks)),
        (request, Err(more)) => Err(request.err().unwrap_or_default().into_vec().into_iter().chain(more).collect()),
    }
}

/// Many clients send members in a different order each time. Sorted, equal content gives equal text. The order of the
/// body's own members is not stored, and the registry sorts the keys of the metadata.
fn sort_inner_objects(body: &mut Value) {
    for (name, member) in body.as_object_mut().into_iter().flatten() {
        match member {
            Value::Object(metadata) if name == "metadata" => metadata.values_mut().for_each(Value::sort_all_objects),
            other => other.sort_all_objects(),
        }
    }
}

fn parse_fields(fields: &mut Fields<'_>, limits: RegistrationLimits) -> Option<Registration> {
    let is_short = |text: &str| check_name(text, limits.name_bytes_max);
    let id = fields.checked("id", |text| InstanceId::parse(text).and_then(|_| is_short(text)));
    let name = fields.required("name", |text| ServiceName::parse(text).and_then(|_| is_short(text)));
    let (check_url, check_endpoint): (UrlRule, UrlRule) =
        if limits.checks_urls { (check_url, url::check_endpoint) } else { (url::any_text, url::any_text) };
    let url = fields.required("url", check_url);
    let kind = fields.word("type");
    let version = fields.checked("version", name_rule);
    let tags = fields.texts("tags", limits.tags_max, name_rule).map(distinct);
    let protocol = fields.word("protocol");
    let endpoints = endpoints(fields, check_endpoint);
    let auth = fields.open_member("auth").and_then(auth);
    let owner = fields.checked("owner", name_rule);
    let visibility = fields.word("visibility");
    let capabilities = capabilities(fields, limits.capabilities_max);
    let consumed_events = fields.texts("consumed_events", EVENTS_MAX, name_rule).map(distinct);
    let produced_events = fields.texts("produced_events", EVENTS_MAX, name_rule).map(distinct);
    let metadata = metadata(fields);
    if visibility == Some(Visibility::Restricted) {
        check_allowed_requesters(metadata.as_ref(), fields);
    }
    let locality = fields.open_member("locality").map(locality::parse);
    let weight = fields.number("weight", 0, WEIGHT_MAX);
    let ttl_ms = fields.number("ttl_ms", limits.ttl_ms_min, limits.ttl_ms_max);
    let reap_after_ms = fields.number("reap_after_ms", 0, REAP_AFTER_MS_MAX);
    let expires = fields.boolean("expires");
    let lease_ms = ttl_ms.unwrap_or(limits.ttl_ms_default);
    let health_check = fields.open_member("health_check");
    let health_check = health_check.map(|fields| check::health_check(fields, url.as_deref(), lease_ms));
    let status = fields.word("status");
    let signature = fields.text("signature");
    let public_key = fields.text("public_key");
    Some(build!(Registration {
        id,
        name: name?,
        kind,
        version,
        tags,
        url: url?,
        protocol,
        endpoints,
        auth,
        owner,
        visibility,
        capabilities,
        consumed_events,
        produced_events,
        metadata,
        locality,
        weight,
        ttl_ms,
        reap_after_ms,
        expires,
        health_check,
        status,
        signature,
        public_key,
    }))
}

pub(crate) fn name_rule(text: &str) -> Result<(), NameError> {
    check_name(text, NAME_BYTES_MAX)
}

/// Removes repeated texts, and keeps the order.
pub(crate) fn distinct(mut texts: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut are_new = texts.iter().map(|text| seen.insert(text.as_str())).collect::<Vec<_>>().into_iter();
    texts.retain(|_| are_new.next() == Some(true));
    texts
}

/// Parses the metadata of an instance.
pub(crate) fn metadata(fields: &mut Fields<'_>) -> Option<Map<String, Value>> {
    let metadata = fields.object("metadata")?;
    let mut invalid: Vec<_> = metadata.keys().filter_map(|key| Some((key, name_rule(key).err()?))).collect();
    invalid.sort_unstable_by_key(|(key, _)| *key);
    for (key, error) in invalid {
        fields.fault(&format!("metadata.{}", key.escape_debug()), format!("key {error}"));
    }
    Some(metadata)
}

/// Checks the list of allowed requesters. The node would silently deny access to a misspelled one.
fn check_allowed_requesters(metadata: Option<&Map<String, Value>>, fields: &mut Fields<'_>) {
    let Some(allowed) = metadata.and_then(|metadata| metadata.get(ALLOWED_REQUESTERS)) else { return };
    let member = format!("metadata.{ALLOWED_REQUESTERS}");
    let Value::Array(allowed) = allowed else {
        fields.fault(&member, "must be a list of the clients that may see the registration");
        return;
    };
    if allowed.len() > ALLOWED_REQUESTERS_MAX {
        let count = allowed.len();
        fields.fault(&member, format!("has {count} entries, at most {ALLOWED_REQUESTERS_MAX} are allowed"));
    }
    for (n, requester) in allowed.iter().enumerate() {
        let fault = match requester {
            Value::String(name) => name_rule(name).err().map(|error| error.to_string()),
            _ => Some("must be a string".to_owned()),
        };
        if let Some(fault) = fault {
            fields.fault(&format!("{member}[{n}]"), fault);
        }
    }
}

fn auth(mut fields: Fields<'_>) -> Option<Auth> {
    let auth_type = fields.required("type", |text| text.parse::<rollcall_api::AuthType>().map(drop));
    let token = fields.text("token");
    let certificate = fields.text("certificate");
    let public_key = fields.text("public_key");
    let auth_endpoint = fields.text("auth_endpoint");
    fields.finish();
    Some(Auth { auth_type: auth_type?.parse().ok()?, token, certificate, public_key, auth_endpoint })
}

fn endpoints(fields: &mut Fields<'_>, check_path: UrlRule) -> Option<Vec<Endpoint>> {
    let items = fields.list("endpoints", ENDPOINTS_MAX)?;
    let endpoint = |(n, item)| {
        let path = fields.path(&format!("endpoints[{n}]"));
        Fields::open(path, item, fields.faults).and_then(|fields| endpoint(fields, check_path))
    };
    Some(items.into_iter().enumerate().filter_map(endpoint).collect())
}

fn endpoint(mut fields: Fields<'_>, check_path: UrlRule) -> Option<Endpoint> {
    let path = fields.required("path", check_path);
    let method = fields.required("method", |text| text.parse::<rollcall_api::Method>().map(drop));
    let description = fields.text("description");
    let input_schema = fields.take("input_schema");
    let output_schema = fields.take("output_schema");
    let rate_limit = fields.take("rate_limit");
    let auth_required = fields.boolean("auth_required");
    fields.finish();
    Some(Endpoint {
        path: path?,
        method: method?.parse().ok()?,
        description,
        input_schema,
        output_schema,
        rate_limit,
        auth_required,
    })
}

fn capabilities(fields: &mut Fields<'_>, count_max: usize) -> Option<Vec<Capability>> {
    let items = fields.list("capabilities", count_max)?;
    let mut positions = BTreeMap::new();
    let mut capabilities = Vec::with_capacity(items.len());
    for (n, item) in items.into_iter().enumerate() {
        let member = |rest: &str| format!("capabilities[{n}]{rest}");
        let (capability, name, name_member) = match item {
            Value::String(name) => {
                if let Err(error) = name_rule(&name) {
                    fields.fault(&member(""), error.to_string());
                    continue;
                }
                (Capability::Name(name.clone()), name, "")
            }
            // A tool as an MCP server lists it.
            Value::Object(ref tool) if tool.contains_key("inputSchema") && !tool.contains_key("capability_name") => {
                let Some(detail) = tools::capability(item) else {
                    let rule = format!("must be a string of 1 to {NAME_BYTES_MAX} bytes without control characters");
                    fields.fault(&member(".name"), rule);
                    continue;
                };
                let name = detail.capability_name.clone();
                (Capability::Detail(Box::new(detail)), name, ".name")
            }
            Value::Object(_) => {
                let inner = Fields::open(fields.path(&member("")), item, fields.faults);
                let Some(detail) = inner.and_then(capability_detail) else { continue };
                let name = detail.capability_name.clone();
                (Capability::Detail(Box::new(detail)), name, ".capability_name")
            }
            _ => {
                fields.fault(&member(""), "must be a name or an object with `capability_name`");
                continue;
            }
        };
        match positions.get(&name) {
            Some(first) => fields.fault(&member(name_member), format!("repeats capabilities[{first}]")),
            None => {
                positions.insert(name, n);
                capabilities.push(capability);
            }
        }
    }
    Some(capabilities)
}

fn capability_detail(mut fields: Fields<'_>) -> Option<CapabilityDetail> {
    let capability_name = fields.required("capability_name", name_rule);
    let capability_type = fields.checked("capability_type", name_rule);
    let description = fields.text("description");
    let version = fields.checked("version", name_rule);
    let input_types = fields.texts("input_types", CAPABILITIES_MAX, name_rule);
    let output_types = fields.texts("output_types", CAPABILITIES_MAX, name_rule);
    let input_schema = fields.take("input_schema");
    let output_schema = fields.take("output_schema");
    let complexity_level = fields.take("complexity_level");
    if complexity_level.as_ref().is_some_and(|level| !level.is_number() && !level.is_string()) {
        fields.fault("complexity_level", "must be a number or a string");
    }
    let performance_metrics = fields.object("performance_metrics");
    let required_permissions = fields.texts("required_permissions", CAPABILITIES_MAX, name_rule);
    fields.finish();
    Some(CapabilityDetail {
        capability_name: capability_name?,
        capability_type,
        description,
        version,
        input_types,
        output_types,
        input_schema,
        output_schema,
        complexity_level,
        performance_metrics,
        required_permissions,
    })
}

#[cfg(test)]
mod tests;

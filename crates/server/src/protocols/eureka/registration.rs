//! Converts the body of a registration into a native registration and a [`Document`].

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::net::Ipv6Addr;

use rollcall_api::copy_keys::STARTING;
use rollcall_node::{Address, Caller, NewRegistration};
use rollcall_registry::ids::check_name;
use rollcall_registry::registration::Capability;
use rollcall_registry::{Condition, Instance, InstanceId, RegisteredStatus, Registration, ServiceName};
use serde_json::{Map, Value, json};

use super::document::{Document, Port, SECURE_VIP_ADDRESS, TEXTS, VIP_ADDRESS};
use super::lookup::is_same_name;
use super::render::CLASS;
use super::status::EurekaStatus;
use super::vips::vip_tags;
use super::xml_body::parse_xml;
use crate::http::{Failure, Faults, Fields, LEVELS_MAX, parse_json, strip_bom, whole};
use crate::registration::{RegistrationLimits, distinct, metadata, metadata_in, name_rule, protocol_of_url};

/// The TTL of clients that name none.
const TTL_MS: u32 = 90_000;

/// The original's ports for clients that name none.
const PORT: u16 = 7_001;
const SECURE_PORT: u16 = 7_002;

const AMAZON_CLASS: &str = "com.netflix.appinfo.AmazonInfo";

/// The largest number that clients written in Java can read.
const LONG_MAX: u64 = i64::MAX as u64;
const INT_MAX: u64 = i32::MAX as u64;

/// A checked instance. Its registry ID depends on the other instances.
pub(super) struct NewInstance {
    pub(super) app: String,
    /// The client's ID.
    pub(super) id: String,
    status: EurekaStatus,
    /// The override that comes with the registration. It counts only if the instance has none.
    pub(super) overridden: Option<EurekaStatus>,
    registration: Registration,
    document: Document,
}

impl NewInstance {
    /// Parses a body. `app` is the application in the path.
    pub(super) fn parse(text: &[u8], app: &str, by: &Caller, limits: RegistrationLimits) -> Result<Self, Failure> {
        let is_xml = strip_bom(text).trim_ascii_start().starts_with(b"<");
        let body = if is_xml { parse_xml(strip_bom(text))? } else { parse_json(text, LEVELS_MAX)? };
        let mut faults = Faults::default();
        let parsed = Fields::open("", body, &mut faults).and_then(|mut body| {
            let Some(instance) = body.take("instance") else {
                body.missing("instance");
                return None;
            };
            instance_in(Fields::open("instance", instance, body.faults)?, app, by, limits)
        });
        parsed.filter(|_| faults.is_empty()).ok_or_else(|| Failure::from_faults(faults))
    }

    /// Compares the times at which the client changed this data and that of a registered instance. None if it did not
    /// name both.
    pub(super) fn compare_time(&self, known: &Instance) -> Option<Ordering> {
        let registered = Document::stored(&known.registration())?.last_dirty_timestamp?;
        Some(self.document.last_dirty_timestamp?.cmp(&registered))
    }

    /// The registration with an ID of the registry, for an instance with this override.
    pub(super) fn with_registry_id(
        &self,
        id: InstanceId,
        condition: Condition,
        overridden: Option<EurekaStatus>,
    ) -> NewRegistration {
        let outranked = overridden.filter(|_| self.status.outranks_override());
        // Each other override is an order, which the registry itself puts above the reported status.
        let status = overridden.filter(|set| *set == EurekaStatus::Up && outranked.is_none()).unwrap_or(self.status);
        let own_id = Some(&self.id).filter(|own| **own != *id.as_str()).cloned();
        let document = Document { instance_id: own_id, outranked, ..self.document.clone() };
        let mut registration = Registration { id, ..self.registration.clone() };
        registration.extras.document = Some(document.to_stored());
        let status = Some(RegisteredStatus::Now(status.to_registry()));
        NewRegistration { registration: registration.pack(), condition, key: None, status }
    }
}

fn instance_in(
    mut fields: Fields<'_>,
    path_app: &str,
    by: &Caller,
    limits: RegistrationLimits,
) -> Option<NewInstance> {
    let fields = &mut fields;
    let is_short = |text: &str| check_name(text, limits.name_bytes_max);
    let app = fields.required("app", is_short);
    if let Some(app) = app.as_ref().filter(|app| !is_same_name(app, path_app)) {
        fields.fault("app", format!("is `{}`, but the path names `{}`", app.escape_debug(), path_app.escape_debug()));
    }
    let host_name = fields.required("hostName", name_rule);
    let ip_addr = fields.required("ipAddr", name_rule);
    let data_center = fields.take("dataCenterInfo");
    if data_center.is_none() {
        fields.missing("dataCenterInfo");
    }
    let id = text(fields, "instanceId").or_else(|| id_at_amazon(data_center.as_ref()?)).or_else(|| host_name.clone());
    if let Some(Err(error)) = id.as_deref().map(is_short) {
        fields.fault("instanceId", error.to_string());
    }
    let status = text(fields, "status").map_or(Ok(EurekaStatus::Up), |word| EurekaStatus::parse(&word));
    let status = status.map_err(|message| fields.fault("status", message)).ok();
    let overridden = overridden(fields);
    let secure_port = port(fields, "securePort", Port { number: SECURE_PORT, is_enabled: false });
    let port = port(fields, "port", Port { number: PORT, is_enabled: !secure_port.is_enabled });
    let (renewal_interval_in_secs, ttl_ms) = lease(fields, limits);
    let country_id = number(fields, "countryId", 0, INT_MAX).unwrap_or(1);
    let is_coordinating_discovery_server = switch(fields, "isCoordinatingDiscoveryServer").unwrap_or(false);
    let last_updated_timestamp = number(fields, "lastUpdatedTimestamp", 0, LONG_MAX);
    let last_dirty_timestamp = number(fields, "lastDirtyTimestamp", 0, LONG_MAX);
    let texts: BTreeMap<_, _> =
        TEXTS.iter().filter_map(|member| Some(((*member).to_owned(), fields.text(member)?))).collect();
    let mut metadata = metadata(fields).unwrap_or_default();
    metadata.retain(|key, value| key != CLASS && !value.is_null());
    let capabilities = capabilities(fields, &metadata, limits);

    let (app, id, status) = (app?, id?, status?);
    let document = Document {
        instance_id: None,
        host_name: host_name?,
        ip_addr: ip_addr?,
        status: Some(status).filter(|status| *status != EurekaStatus::Up),
        outranked: None,
        port,
        secure_port,
        country_id,
        renewal_interval_in_secs,
        is_coordinating_discovery_server,
        last_updated_timestamp,
        last_dirty_timestamp,
        texts,
    };
    let name = service_name(&app, document.texts.get(VIP_ADDRESS).map(String::as_str), by);
    let name = ServiceName::parse(&name).map_err(|error| fields.fault("app", error.to_string())).ok()?;
    let tags = distinct(vip_tags(&document, name.as_str()));
    if let Some(error) = tags.iter().find_map(|tag| name_rule(tag).err()) {
        fields.fault(VIP_ADDRESS, format!("or {SECURE_VIP_ADDRESS} {error}"));
    }
    if tags.len() > limits.tags_max {
        let (count, count_max) = (tags.len(), limits.tags_max);
        fields.fault(VIP_ADDRESS, format!("has {count} addresses, at most {count_max} are allowed"));
    }
    let Some(url) = document.url(&app) else {
        fields.fault("hostName", "cannot be the host of a URL, and neither can ipAddr");
        return None;
    };
    // The registry's ID depends on the other instances.
    let mut registration = Registration::new(InstanceId::parse("-").expect("a valid ID"), name, &url, ttl_ms);
    registration.protocol = protocol_of_url(&url);
    registration.tags = tags.into_iter().map(Into::into).collect();
    registration.version = label(&metadata, "version");
    registration.extras.region = label(&metadata, "region");
    registration.extras.zone = label(&metadata, "zone");
    registration.capabilities = capabilities;
    // Its status is `maintenance`, which alone would excuse a start that never ends.
    metadata.extend((status == EurekaStatus::Starting).then(|| (STARTING.to_owned(), "true".into())));
    registration.metadata = metadata_in(metadata);
    Some(NewInstance { app, id, status, overridden, registration, document })
}

/// The ID of the machine, by which clients at Amazon name an instance without `instanceId`.
fn id_at_amazon(data_center: &Value) -> Option<String> {
    let is_amazon = data_center["name"] == "Amazon" || data_center[CLASS] == AMAZON_CLASS;
    let id = data_center["metadata"]["instance-id"].as_str()?;
    (is_amazon && !id.is_empty()).then(|| id.to_owned())
}

/// Applications are in capitals, so only the VIP address can tell how the user spells the service. Some clients send
/// that in capitals too. It then counts only if the caller's token allows no other spelling.
fn service_name(app: &str, vip: Option<&str>, by: &Caller) -> String {
    let lower_case = app.to_lowercase();
    let tells_spelling = |vip: &&str| *vip != app.to_uppercase() || !by.may_change_service(&lower_case);
    let spelled = vip.filter(|vip| is_same_name(vip, app)).filter(tells_spelling);
    spelled.map_or(lower_case, str::to_owned)
}

/// Clients spell the member in two ways. As in the original, any other value than a status means `UNKNOWN`: none.
fn overridden(fields: &mut Fields<'_>) -> Option<EurekaStatus> {
    let word = fields.take("overriddenStatus").or_else(|| fields.take("overriddenstatus"))?;
    EurekaStatus::parse(word.as_str()?).ok().filter(|status| *status != EurekaStatus::Unknown)
}

/// Returns the interval of renewals and the TTL.
fn lease(fields: &mut Fields<'_>, limits: RegistrationLimits) -> (Option<u64>, u32) {
    let RegistrationLimits { ttl_ms_min, ttl_ms_max, .. } = limits;
    let Some(mut lease) = fields.open_member("leaseInfo") else {
        return (None, TTL_MS.clamp(ttl_ms_min, ttl_ms_max.max(ttl_ms_min)));
    };
    let renewal_s = seconds(&mut lease, "renewalIntervalInSecs", INT_MAX);
    let duration_s = seconds(&mut lease, "durationInSecs", u64::from(ttl_ms_max / 1_000));
    let ttl_ms = duration_s.and_then(|seconds| u32::try_from(seconds * 1_000).ok()).unwrap_or(TTL_MS);
    (renewal_s, ttl_ms.clamp(ttl_ms_min, ttl_ms_max.max(ttl_ms_min)))
}

impl Document {
    /// The URL of the instance. Like Spring's clients, it prefers the secure port. Some host names are not usable,
    /// such as the purely numeric names of containers. Then the URL has the IP address. So it has if the host name is
    /// just the application in capitals, as Kratos sends it. In lower case, that can be the name of a container.
    fn url(&self, app: &str) -> Option<String> {
        let is_secure = self.secure_port.is_enabled;
        let (scheme, port) = if is_secure { ("https", self.secure_port) } else { ("http", self.port) };
        let mut hosts = [&self.host_name, &self.ip_addr];
        if self.host_name == app.to_uppercase() {
            hosts.reverse();
        }
        let hosts = hosts.into_iter().filter_map(|host| url_host(host));
        let urls = hosts.map(|host| format!("{scheme}://{host}:{}", port.number));
        urls.filter(|url| Address::parse(url).is_some()).min_by_key(|url| Address::usable(url).is_none())
    }
}

/// An IPv6 address gets brackets. None if the text could be more than a host.
fn url_host(host: &str) -> Option<String> {
    if let Ok(ip) = host.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        return Some(format!("[{ip}]"));
    }
    let is_host = host.chars().all(|c| c.is_alphanumeric() || matches!(c, '-' | '_' | '.'));
    is_host.then(|| host.to_owned())
}

/// Metadata that a native registration has a field for. A value that the field cannot have stays in the metadata
/// only.
fn label(metadata: &Map<String, Value>, key: &str) -> Option<Box<str>> {
    let text = metadata.get(key)?.as_str()?;
    name_rule(text).is_ok().then(|| text.into())
}

fn capabilities(
    fields: &mut Fields<'_>,
    metadata: &Map<String, Value>,
    limits: RegistrationLimits,
) -> Box<[Capability]> {
    let listed = metadata.get("capabilities").and_then(Value::as_str).unwrap_or_default();
    let names = listed.split(',').map(str::trim).filter(|name| name_rule(name).is_ok());
    let names = distinct(names.map(str::to_owned).collect());
    let (count, count_max) = (names.len(), limits.capabilities_max);
    if count > count_max {
        fields.fault("metadata.capabilities", format!("has {count} entries, at most {count_max} are allowed"));
    }
    names.into_iter().map(|name| Capability { name: name.into(), detail: None }).collect()
}

/// Some clients send an empty text for what they do not have.
fn text(fields: &mut Fields<'_>, member: &str) -> Option<String> {
    fields.text(member).filter(|text| !text.is_empty())
}

/// Clients send numbers as such or as strings.
fn numeric(fields: &mut Fields<'_>, member: &str) -> Option<Value> {
    let value = fields.take(member).filter(|value| value.as_str() != Some(""))?;
    let Some(text) = value.as_str().map(str::trim) else { return Some(value) };
    let number = text.parse::<u64>().map(Value::from).or_else(|_| text.parse().map(Value::Number));
    Some(number.unwrap_or(value))
}

/// As in the original, a time that is not positive asks for the default.
fn seconds(fields: &mut Fields<'_>, member: &str, max: u64) -> Option<u64> {
    let value = numeric(fields, member).filter(|value| value.as_f64().is_none_or(|seconds| seconds > 0.0))?;
    in_range(fields, member, &value, 1, max)
}

fn number(fields: &mut Fields<'_>, member: &str, min: u64, max: u64) -> Option<u64> {
    let value = numeric(fields, member)?;
    in_range(fields, member, &value, min, max)
}

fn in_range(fields: &mut Fields<'_>, member: &str, value: &Value, min: u64, max: u64) -> Option<u64> {
    let number = whole(value).filter(|number| (min..=max).contains(number));
    if number.is_none() {
        fields.fault(member, format!("must be a whole number from {min} to {max}"));
    }
    number
}

/// Clients send `true` and `false` as such or as strings.
fn switch(fields: &mut Fields<'_>, member: &str) -> Option<bool> {
    let value = fields.take(member).filter(|value| value.as_str() != Some(""))?;
    let is_on = value.as_str().map_or_else(|| value.as_bool(), |text| text.to_ascii_lowercase().parse().ok());
    if is_on.is_none() {
        fields.fault(member, "must be true or false");
    }
    is_on
}

fn port(fields: &mut Fields<'_>, member: &str, default: Port) -> Port {
    let Some(value) = fields.take(member) else { return default };
    // Some clients send only the number.
    let value = if value.is_object() { value } else { json!({ "$": value }) };
    let Some(mut port) = Fields::open(fields.path(member), value, fields.faults) else { return default };
    let given = number(&mut port, "$", 0, u16::MAX.into());
    Port {
        number: given.and_then(|number| u16::try_from(number).ok()).unwrap_or(default.number),
        is_enabled: switch(&mut port, "@enabled").unwrap_or(default.is_enabled),
    }
}

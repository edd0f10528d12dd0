//! Translates a registration of Consul's clients into one of the registry.

use std::collections::BTreeMap;
use std::net::IpAddr;

use rollcall_node::{Address, Host};
use rollcall_registry::ids::check_name;
use rollcall_registry::registration::{Capability, Extras};
use rollcall_registry::{InstanceId, LONG_TTL_MS, Metadata, MetadataValue, Registration, ServiceName, TenantId};
use serde_json::{Map, Value, json};

use super::body::{Members, has_value, text, with_known_names};
use super::checks::{self, GivenCheck};
use super::document::{Document, ExternalNode, NamedPort, TaggedAddress};
use super::view::ServiceView;
use crate::http::{Faults, Fields};
use crate::registration::{
    RegistrationLimits, TAGS_MAX, TAGS_SETTING_MAX, WEIGHT_MAX, check_url, distinct, metadata_in, name_rule,
    protocol_of_url,
};

const IGNORED: &[&str] = &["Kind", "Proxy", "Token", "SocketPath", "Locality", "Partition"];

const MEMBERS: Members = Members {
    read: &[
        "ID",
        "Name",
        "Namespace",
        "Address",
        "TaggedAddresses",
        "Port",
        "Ports",
        "Tags",
        "Meta",
        "Weights",
        "EnableTagOverride",
        "Connect",
        "Check",
        "Checks",
    ],
    ignored: IGNORED,
};

const EXTERNAL_MEMBERS: Members = Members {
    read: &[
        "ID",
        "Service",
        "Namespace",
        "Address",
        "TaggedAddresses",
        "Port",
        "Ports",
        "Tags",
        "Meta",
        "Weights",
        "EnableTagOverride",
        "Connect",
    ],
    ignored: IGNORED,
};

pub(super) const ADDRESS_RULE: &str = "must be an IP address or a host name, without a port";

/// What the operator configured for registrations.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) limits: RegistrationLimits,
    /// For services without a check. None: they do not expire.
    pub(super) ttl_ms: Option<u32>,
    pub(super) reap_after_ms: u32,
}

/// A service that a client registers. Which id it gets in the registry depends on the instances there.
#[derive(Debug)]
pub(super) struct NewService {
    pub(super) host: Host,
    pub(super) url: String,
    pub(super) checks: Vec<GivenCheck>,
    name: ServiceName,
    tags: Vec<String>,
    metadata: Metadata,
    weight: Option<u32>,
    pub(super) document: Document,
}

/// Parses an address without a port: an IP address or a host name.
pub(super) fn parse_host(text: &str) -> Option<Host> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return Some(Host::Ip(ip.to_canonical()));
    }
    let is_plain = !text.contains([':', '/', '\\', '?', '#', '@', '[', ']']);
    Address::parse(&format!("http://{text}")).filter(|_| is_plain).map(|address| address.host)
}

impl NewService {
    /// `caller` is the address of the client. Its Consul agent would be there.
    pub(super) fn parse(body: Value, caller: IpAddr, tenant: &TenantId, rules: &Rules) -> Result<Self, Faults> {
        let mut faults = Faults::default();
        let fields = MEMBERS.open(String::new(), body, &mut faults);
        let service = fields.and_then(|fields| service(fields, "Name", Host::Ip(caller), tenant, rules));
        let mut service = service.filter(|_| faults.is_empty()).ok_or(faults)?;
        service.document.caller = Some(caller).filter(|caller| service.host != Host::Ip(*caller));
        Ok(service)
    }

    /// Parses `Service` of `catalog/register`, for a node at a host.
    pub(super) fn parse_external(
        body: Value,
        (node, host): (ExternalNode, Host),
        tenant: &TenantId,
        rules: &Rules,
        faults: &mut Faults,
    ) -> Option<Self> {
        let fields = EXTERNAL_MEMBERS.open("Service".to_owned(), body, faults)?;
        let mut service = service(fields, "Service", host, tenant, rules)?;
        service.document.node = Some(node);
        Some(service)
    }

    /// The ID within the Consul agent.
    pub(super) fn id(&self) -> &str {
        &self.document.id
    }

    /// Whether the name is that of `known`, and the address and the port too, as far as they are given.
    pub(super) fn is_same_program(&self, known: &ServiceView<'_>) -> bool {
        let port = Address::parse(&self.url).and_then(|address| address.port);
        self.name.as_str() == known.registration.name
            && (!self.document.has_address || self.host == known.host)
            && (self.document.is_without_port || port == Some(known.port))
    }

    /// The registration of `known` with these tags. It keeps what these lack of its `Meta` and `Weights`.
    pub(super) fn amended(&self, known: &ServiceView<'_>, rules: &Rules) -> Registration {
        let mut kept = known.instance.registration.stored_view().to_registration();
        let new = self.registration(kept.id.clone(), rules);
        kept.tags = new.tags;
        kept.metadata = kept.metadata.merged(&new.metadata);
        kept.version = new.version.or(kept.version);
        kept.extras.region = new.extras.region.or(kept.extras.region);
        kept.extras.zone = new.extras.zone.or(kept.extras.zone);
        if !new.capabilities.is_empty() {
            kept.capabilities = new.capabilities;
        }
        if let Some((weight, document)) = self.weight.zip(Document::from_registration(&known.registration)) {
            kept.weight = weight;
            kept.extras.document =
                Some(Document { warning_weight: self.document.warning_weight, ..document }.stored());
        }
        kept
    }

    pub(super) fn registration(&self, id: InstanceId, rules: &Rules) -> Registration {
        let Self { url, checks, name, tags, metadata, weight, document, .. } = self;
        let meta = |key: &str| match metadata.pairs().get(key) {
            Some(MetadataValue::Text(text)) if name_rule(text).is_ok() => Some(text),
            _ => None,
        };
        let ttl_ms = checks.iter().filter_map(GivenCheck::ttl_ms).max().or(rules.ttl_ms).unwrap_or(LONG_TTL_MS);
        Registration {
            protocol: protocol_of_url(url),
            weight: weight.unwrap_or(1),
            reap_after_ms: checks
                .iter()
                .filter_map(|check| check.remove_after_ms)
                .min()
                .unwrap_or(rules.reap_after_ms),
            version: meta("version").map(Into::into),
            tags: tags.iter().map(|tag| tag.as_str().into()).collect(),
            capabilities: capabilities(metadata).map(|name| Capability { name: name.into(), detail: None }).collect(),
            metadata: metadata.clone(),
            extras: Extras {
                region: meta("region").map(Into::into),
                zone: meta("zone").map(Into::into),
                document: Some(document.stored()),
                ..Extras::default()
            },
            ..Registration::new(id, name.clone(), url, ttl_ms)
        }
    }
}

/// The names in `Meta.capabilities`, separated by commas.
fn capabilities(metadata: &Metadata) -> impl Iterator<Item = String> {
    let text = match metadata.pairs().get("capabilities") {
        Some(MetadataValue::Text(text)) => text,
        Some(MetadataValue::Json(_)) | None => "",
    };
    let names = text.split(',').map(str::trim).filter(|name| name_rule(name).is_ok());
    distinct(names.map(str::to_owned).collect()).into_iter()
}

/// The service is at `machine` unless it has its own address.
fn service(
    mut fields: Fields<'_>,
    name_member: &str,
    machine: Host,
    tenant: &TenantId,
    rules: &Rules,
) -> Option<NewService> {
    let limits = rules.limits;
    let is_short = |text: &str| check_name(text, limits.name_bytes_max);
    let name = fields.required(name_member, |text| ServiceName::parse(text).and_then(|_| is_short(text)));
    let id = text(&mut fields, "ID").or_else(|| name.clone());
    if let Some(Err(error)) = id.as_deref().map(is_short) {
        fields.fault("ID", error.to_string());
    }
    let namespace = text(&mut fields, "Namespace").filter(|namespace| namespace != "default");
    if namespace.is_some_and(|namespace| namespace != tenant.as_str()) {
        fields.fault("Namespace", format!("must be that of the request, which is {tenant}"));
    }
    refuse_sidecar(&mut fields);
    // Each line of Traefik's configuration is a tag. So the limit counts only if an operator has lowered it.
    let tags_max = if limits.tags_max < TAGS_MAX { limits.tags_max } else { TAGS_SETTING_MAX };
    let tag_rule = |tag: &str| if tag.is_empty() { Ok(()) } else { check_name(tag, limits.bytes_max) };
    let tags = fields.texts("Tags", tags_max, tag_rule).map(distinct).unwrap_or_default();
    let metadata = meta(&mut fields);
    if capabilities(&metadata).count() > limits.capabilities_max {
        fields.fault("Meta.capabilities", format!("has more than {} names", limits.capabilities_max));
    }
    let (weight, warning_weight) = weights(&mut fields);
    let enable_tag_override = fields.boolean("EnableTagOverride").unwrap_or(false);

    let address = text(&mut fields, "Address");
    let host = match address.as_deref().map(parse_host) {
        // Some programs register the address at which they listen.
        Some(Some(Host::Ip(ip))) if ip.is_unspecified() => Some(machine),
        given => given.unwrap_or(Some(machine)),
    };
    let port = fields.number("Port", 0, u16::MAX.into()).filter(|port| *port > 0);
    let ports = named_ports(&mut fields, port.is_some());
    let default_port = ports.iter().find(|port| port.is_default).or(ports.first());
    let port = port.or(default_port.map(|port| port.number.into()));
    let url = host.as_ref().map(|host| url(&metadata, host, port));
    let Some(url) = url.filter(|url| is_address(url)) else {
        fields.fault("Address", ADDRESS_RULE);
        return None;
    };
    let (id, name) = (id?, name?);
    let checks = checks::take(&mut fields, [&id, &name], rules);
    let host = host?;
    let document = Document {
        id,
        is_without_port: port.is_none(),
        has_address: address.is_some(),
        warning_weight,
        enable_tag_override,
        tagged_addresses: tagged_addresses(&mut fields),
        ports,
        ..Document::default()
    };
    let name = ServiceName::parse(&name).ok()?;
    Some(NewService { host, url, checks, name, tags, metadata, weight, document })
}

/// Without its sidecar, clients would reach the service past the mesh that should protect it, or not at all.
fn refuse_sidecar(fields: &mut Fields<'_>) {
    let Some(connect) = fields.take("Connect").filter(Value::is_object) else { return };
    let members = Members { read: &["SidecarService"], ignored: &["Native"] };
    if let Some(mut connect) = members.open(fields.path("Connect"), connect, fields.faults)
        && connect.take("SidecarService").is_some()
    {
        connect.fault("SidecarService", "is not supported: Rollcall has no service mesh, and runs no sidecar");
    }
}

/// Beside a `Port`, a list of another form is no fault, because the service has a port without it.
fn named_ports(fields: &mut Fields<'_>, has_port: bool) -> Vec<NamedPort> {
    let Some(given) = fields.take("Ports").filter(has_value) else { return Vec::new() };
    let parse = |entry: &Value| {
        let entry = with_known_names(entry.clone(), &["Name", "Port", "Default"]);
        let number = u16::try_from(entry["Port"].as_u64()?).ok().filter(|number| *number > 0)?;
        Some(NamedPort { name: entry["Name"].as_str()?.to_owned(), number, is_default: entry["Default"] == true })
    };
    let ports = given.as_array().and_then(|entries| entries.iter().map(parse).collect::<Option<Vec<_>>>());
    if ports.is_none() && !has_port {
        fields.fault("Ports", "must be a list of named ports, each with a Name and a Port from 1 to 65535");
    }
    ports.unwrap_or_default()
}

/// Leaves out entries of another form, because the service can be reached without them.
fn tagged_addresses(fields: &mut Fields<'_>) -> BTreeMap<String, TaggedAddress> {
    let Some(Value::Object(given)) = fields.take("TaggedAddresses") else { return BTreeMap::new() };
    let members = Members { read: &["Address", "Port"], ignored: &[] };
    let parse = |(tag, entry): (String, Value)| {
        let path = fields.path(&format!("TaggedAddresses.{}", tag.escape_debug()));
        let mut entry = members.open(path, entry, fields.faults)?;
        let port = entry.take("Port").map_or(Some(0), |port| u16::try_from(port.as_u64()?).ok())?;
        Some((tag, TaggedAddress { address: entry.take("Address")?.as_str()?.to_owned(), port }))
    };
    given.into_iter().filter(|(_, entry)| entry.is_object()).filter_map(parse).collect()
}

/// `Meta` has texts only.
fn meta(fields: &mut Fields<'_>) -> Metadata {
    let mut texts = Map::new();
    let members = fields.object("Meta").unwrap_or_default();
    for (key, value) in members.into_iter().filter(|(_, value)| !value.is_null()) {
        let path = format!("Meta.{}", key.escape_debug());
        if let Err(error) = name_rule(&key) {
            fields.fault(&path, format!("key {error}"));
        } else if value.is_string() {
            texts.insert(key, value);
        } else {
            fields.fault(&path, "must be a string");
        }
    }
    metadata_in(texts)
}

/// The weight of a passing instance, and that of a warning one as far as they are given.
fn weights(fields: &mut Fields<'_>) -> (Option<u32>, Option<u32>) {
    // Go's clients send two zeros to `catalog/register` for no weights.
    let is_given = |weights: &Value| *weights != json!({"Passing": 0, "Warning": 0});
    let Some(weights) = fields.take("Weights").filter(is_given) else { return (None, None) };
    let (path, members) = (fields.path("Weights"), Members { read: &["Passing", "Warning"], ignored: &[] });
    let Some(mut weights) = members.open(path, weights, fields.faults) else { return (None, None) };
    let warning = weights.number("Warning", 0, WEIGHT_MAX).filter(|warning| *warning != 1);
    (weights.number("Passing", 1, WEIGHT_MAX), warning)
}

/// The scheme is `Meta.scheme` if a URL can have it, otherwise `Meta.secure` determines it.
fn url(metadata: &Metadata, host: &Host, port: Option<u32>) -> String {
    let meta = |key: &str| match metadata.pairs().get(key) {
        Some(MetadataValue::Text(text)) => text,
        Some(MetadataValue::Json(_)) | None => "",
    };
    let port = port.map_or_else(String::new, |port| format!(":{port}"));
    let with = |scheme: &str| format!("{scheme}://{host}{port}");
    let named = Some(with(meta("scheme"))).filter(|url| is_address(url));
    named.unwrap_or_else(|| with(if meta("secure") == "true" { "https" } else { "http" }))
}

fn is_address(url: &str) -> bool {
    check_url(url).is_ok() && Address::parse(url).is_some()
}

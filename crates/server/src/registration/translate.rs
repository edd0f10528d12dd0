//! Translates a parsed document into the types of the registry.

use rollcall_api as api;
use rollcall_registry::registration::{Capability, Extras, JsonText};
use rollcall_registry::{
    Coordinates, InstanceId, Kind, LONG_TTL_MS, Metadata, MetadataValue, Protocol, REAP_AFTER_MS, Registration,
    ServiceName, Visibility,
};
use serde::Serialize;
use serde_json::{Map, Value};

use super::RegistrationLimits;

/// Translates a parsed request. If it names no id, `new_id` makes one.
pub(crate) fn to_registry(
    request: api::Registration,
    limits: RegistrationLimits,
    new_id: impl FnOnce() -> InstanceId,
) -> Registration {
    let id = request.id.map(|id| InstanceId::parse(&id).expect("a parsed request has a valid id"));
    let kind = request.kind.map_or(Kind::Service, kind_in);
    let protocol = request.protocol.map_or_else(|| protocol_of_url(&request.url), protocol_in);
    let locality = request.locality.unwrap_or_default();
    let is_renewed = request.health_check.as_ref().is_some_and(|check| check.renews == Some(true));
    Registration {
        id: id.unwrap_or_else(new_id),
        name: ServiceName::parse(&request.name).expect("a parsed request has a valid name"),
        kind,
        protocol,
        visibility: request.visibility.map_or(Visibility::DEFAULT, visibility_in),
        weight: request.weight.unwrap_or(1),
        ttl_ms: request.ttl_ms.unwrap_or(if request.expires == Some(false) {
            LONG_TTL_MS
        } else {
            limits.ttl_ms_default
        }),
        reap_after_ms: request.reap_after_ms.unwrap_or(if is_renewed { REAP_AFTER_MS } else { 0 }),
        url: request.url.into(),
        version: request.version.map(Into::into),
        owner: request.owner.map(Into::into),
        tags: texts_in(request.tags),
        capabilities: request.capabilities.unwrap_or_default().into_iter().map(capability_in).collect(),
        consumed_events: texts_in(request.consumed_events),
        produced_events: texts_in(request.produced_events),
        metadata: metadata_in(request.metadata.unwrap_or_default()),
        // An empty list means the same as none. Stored differently, the same content would count as changed.
        extras: Extras {
            endpoints: request.endpoints.filter(|list| !list.is_empty()).map(|endpoints| json_text(&endpoints)),
            auth: request.auth.map(|auth| json_text(&auth)),
            signature: request.signature.map(Into::into),
            public_key: request.public_key.map(Into::into),
            region: locality.region.map(Into::into),
            zone: locality.zone.map(Into::into),
            document: None,
            coordinates: locality.latitude.zip(locality.longitude).map(|(latitude, longitude)| {
                Coordinates::from_degrees([latitude, longitude]).expect("a parsed request has valid coordinates")
            }),
            health_check: request.health_check.map(|check| json_text(&check)),
        },
    }
}

/// The registry stores a text value as it is, and any other value as compact JSON.
pub(crate) fn metadata_in(metadata: Map<String, Value>) -> Metadata {
    let pairs: Vec<_> = metadata
        .into_iter()
        .map(|(key, value)| match value {
            Value::String(text) => (key, text, false),
            other => (key, other.to_string(), true),
        })
        .collect();
    Metadata::new(pairs.iter().map(|(key, value, is_json)| {
        (key.as_str(), if *is_json { MetadataValue::Json(value) } else { MetadataValue::Text(value) })
    }))
}

fn kind_in(kind: api::Kind) -> Kind {
    match kind {
        api::Kind::Agent => Kind::Agent,
        api::Kind::Tool => Kind::Tool,
        api::Kind::Service => Kind::Service,
        api::Kind::Api => Kind::Api,
        api::Kind::Device => Kind::Device,
        api::Kind::Node => Kind::Node,
        api::Kind::Gateway => Kind::Gateway,
        api::Kind::Validator => Kind::Validator,
    }
}

fn protocol_in(protocol: api::Protocol) -> Protocol {
    match protocol {
        api::Protocol::Http => Protocol::Http,
        api::Protocol::Https => Protocol::Https,
        api::Protocol::Ws => Protocol::Ws,
        api::Protocol::Klp => Protocol::Klp,
        api::Protocol::Grpc => Protocol::Grpc,
        api::Protocol::Mqtt => Protocol::Mqtt,
    }
}

/// The protocol of a URL's scheme, or `http` if the scheme is unknown.
pub(crate) fn protocol_of_url(url: &str) -> Protocol {
    let scheme = url.split(':').next().unwrap_or_default().to_ascii_lowercase();
    match scheme.as_str() {
        "https" => Protocol::Https,
        "ws" | "wss" => Protocol::Ws,
        "grpc" | "grpcs" => Protocol::Grpc,
        "mqtt" | "mqtts" => Protocol::Mqtt,
        "klp" => Protocol::Klp,
        _ => Protocol::Http,
    }
}

fn visibility_in(visibility: api::Visibility) -> Visibility {
    match visibility {
        api::Visibility::Private => Visibility::Private,
        api::Visibility::Internal => Visibility::Internal,
        api::Visibility::Restricted => Visibility::Restricted,
        api::Visibility::Public => Visibility::Public,
    }
}

fn capability_in(capability: api::Capability) -> Capability {
    match capability {
        api::Capability::Name(name) => Capability { name: name.into(), detail: None },
        api::Capability::Detail(detail) => {
            let text = json_text(&detail);
            Capability { name: detail.capability_name.into(), detail: Some(text) }
        }
    }
}

fn texts_in(texts: Option<Vec<String>>) -> Box<[Box<str>]> {
    texts.unwrap_or_default().into_iter().map(Into::into).collect()
}

pub(crate) fn json_text(value: &impl Serialize) -> JsonText {
    let text = serde_json::to_string(value).expect("wire types have text keys and no failing serializer");
    JsonText(text.into())
}

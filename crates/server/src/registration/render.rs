//! Renders a registration as JSON, without the status and the lease, which the registry adds.

use std::sync::LazyLock;

use memchr::memmem::Finder;
use rollcall_api::json::RESERVED_NAME;
use rollcall_registry::{Coordinates, Instance, MetadataValue, Pair, RegistrationView};

use super::JsonWriter;

/// What the member names and the quotes usually add to the registered bytes.
const MEMBER_NAMES_BYTES: usize = 1_024;

/// Returns the registration as one object.
pub(crate) fn registration_json(instance: &Instance) -> Vec<u8> {
    let mut text = Vec::with_capacity(instance.registration.bytes() + MEMBER_NAMES_BYTES);
    let registration = instance.registration();
    write_members(&mut JsonWriter(&mut text), instance, registration, instance.metadata_over(registration));
    text.push(b'}');
    text
}

enum LocalityValue<'a> {
    Name(&'a str),
    Degrees(f64),
}

/// Appends the registration without its closing brace, so that the caller can add members.
///
/// Most Rust programs cannot read a list in which any object begins with
/// [`RESERVED_NAME`]. So that name gets `_` for its `$`.
pub(crate) fn write_registration(json: &mut JsonWriter<'_>, instance: &Instance) {
    let registration = instance.registration();
    write_part_of_registration(json, instance, registration, instance.metadata_over(registration));
}

/// Like [`write_registration`], with only these members and this metadata.
pub(crate) fn write_part_of_registration<'a>(
    json: &mut JsonWriter<'_>,
    instance: &Instance,
    registration: RegistrationView<'a>,
    metadata: impl Iterator<Item = Pair<'a>>,
) {
    // Inside a string, the quotes would be escaped.
    static RESERVED: LazyLock<Finder<'static>> =
        LazyLock::new(|| Finder::new(&format!(r#"{{"{RESERVED_NAME}""#)).into_owned());
    let mut at = json.0.len();
    write_members(json, instance, registration, metadata);
    while let Some(found) = RESERVED.find(&json.0[at..]) {
        at += found + r#"{""#.len();
        json.0[at] = b'_';
    }
}

fn write_members<'a>(
    json: &mut JsonWriter<'_>,
    instance: &Instance,
    registration: RegistrationView<'a>,
    metadata: impl Iterator<Item = Pair<'a>>,
) {
    let extras = registration.extras;
    json.raw(r#"{"id":"#).text(registration.id);
    json.raw(r#","tenant":"#).text(instance.tenant.as_str());
    json.raw(r#","name":"#).text(registration.name);
    json.raw(r#","type":"#).text(registration.kind.as_str());
    json.option(r#","version":"#, registration.version);
    json.raw(r#","tags":"#).texts(registration.tags);
    json.raw(r#","url":"#).text(registration.url);
    json.raw(r#","protocol":"#).text(registration.protocol.as_str());
    json.raw(r#","endpoints":"#).raw(extras.endpoints.unwrap_or("[]"));
    if let Some(auth) = extras.auth {
        json.raw(r#","auth":"#).raw(auth);
    }
    json.option(r#","owner":"#, registration.owner);
    json.raw(r#","visibility":"#).text(registration.visibility.as_str());
    json.raw(r#","capabilities":["#).items(registration.capabilities, |json, capability| match capability.detail {
        None => json.text(capability.name),
        Some(detail) => json.raw(detail),
    });
    json.raw(r#"],"consumed_events":"#).texts(registration.consumed_events);
    json.raw(r#","produced_events":"#).texts(registration.produced_events);
    json.raw(r#","metadata":{"#).items(metadata, |json, (key, value)| {
        json.text(key).raw(":");
        match value {
            MetadataValue::Text(text) => json.text(text),
            MetadataValue::Json(value) => json.raw(value),
        }
    });
    let degrees = extras.coordinates.map(Coordinates::degrees);
    let locality = [
        (r#""region":"#, extras.region.map(LocalityValue::Name)),
        (r#""zone":"#, extras.zone.map(LocalityValue::Name)),
        (r#""latitude":"#, degrees.map(|[latitude, _]| LocalityValue::Degrees(latitude))),
        (r#""longitude":"#, degrees.map(|[_, longitude]| LocalityValue::Degrees(longitude))),
    ];
    let mut locality = locality.into_iter().filter_map(|(name, value)| Some((name, value?))).peekable();
    if locality.peek().is_some() {
        json.raw(r#"},"locality":{"#).items(locality, |json, (name, value)| match value {
            LocalityValue::Name(text) => json.raw(name).text(text),
            LocalityValue::Degrees(number) => json.raw(name).float(number),
        });
    }
    json.raw(r#"},"weight":"#).number(registration.weight.into());
    json.raw(r#","ttl_ms":"#).number(registration.ttl_ms.into());
    json.raw(r#","reap_after_ms":"#).number(registration.reap_after_ms.into());
    if let Some(health_check) = extras.health_check {
        json.raw(r#","health_check":"#).raw(health_check);
    }
    json.option(r#","signature":"#, extras.signature).option(r#","public_key":"#, extras.public_key);
}

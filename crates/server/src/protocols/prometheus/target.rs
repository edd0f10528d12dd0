//! Converts an instance into a scrape target: its address, and labels for relabelling rules.

use std::borrow::Cow;
use std::collections::HashSet;

use rollcall_node::Address;
use rollcall_registry::{Instance, MetadataValue};
use serde::Serialize;
use serde::ser::{SerializeMap, Serializer};

/// A group with one target. Prometheus rejects the whole answer if the value of a label is not a string.
#[derive(Debug, Serialize)]
pub(super) struct Target {
    targets: [String; 1],
    #[serde(serialize_with = "as_object")]
    labels: Vec<(Cow<'static, str>, String)>,
}

fn as_object<S: Serializer>(labels: &[(Cow<'static, str>, String)], serializer: S) -> Result<S::Ok, S::Error> {
    let mut object = serializer.serialize_map(Some(labels.len()))?;
    labels.iter().try_for_each(|(name, value)| object.serialize_entry(name, value))?;
    object.end()
}

impl Target {
    /// Returns `None` if the instance has no usable address.
    pub(super) fn from_instance(instance: &Instance) -> Option<Self> {
        let registration = instance.registration();
        let address = Address::parse(registration.url)?;
        let metadata: Vec<_> = instance.metadata().filter_map(|(key, value)| Some((key, scalar(value)?))).collect();
        let named = |name: &str| metadata.iter().find(|(key, _)| *key == name).map(|(_, value)| *value);
        let port: Option<u16> = match named("metrics_port") {
            Some(port) => port.parse().ok(),
            None => address.port,
        };
        let Address { host, port, is_secured } = Some(Address { port, ..address }).filter(Address::is_usable)?;
        let port = port?;

        let mut labels: Vec<(Cow<'static, str>, String)> = Vec::new();
        let mut label = |name: &'static str, value: Option<&str>| {
            labels.extend(value.filter(|value| !value.is_empty()).map(|value| (name.into(), value.to_owned())));
        };
        label("__meta_rollcall_id", Some(registration.id));
        label("__meta_rollcall_name", Some(registration.name));
        label("__meta_rollcall_type", Some(registration.kind.as_str()));
        label("__meta_rollcall_status", Some(instance.status().as_str()));
        label("__meta_rollcall_url", Some(registration.url));
        label("__meta_rollcall_tenant", Some(instance.tenant.as_str()));
        label("__meta_rollcall_version", registration.version);
        label("__meta_rollcall_region", registration.extras.region);
        label("__meta_rollcall_zone", registration.extras.zone);
        label("__meta_rollcall_tags", Some(&comma_separated(registration.tags)));
        let capabilities = registration.capabilities.into_iter().map(|capability| capability.name);
        label("__meta_rollcall_capabilities", Some(&comma_separated(capabilities)));
        label("__scheme__", is_secured.then_some("https"));
        label("__metrics_path__", named("metrics_path"));
        let mut known = HashSet::with_capacity(metadata.len());
        for (key, value) in &metadata {
            let key = label_name(key);
            let name = format!("__meta_rollcall_metadata_{key}");
            // If two keys become the same label, the first one counts.
            if known.insert(key) {
                labels.push((name.into(), (*value).to_owned()));
            }
        }
        Some(Self { targets: [format!("{host}:{port}")], labels })
    }
}

/// Returns a text, number or boolean. Lists, objects and `null` cannot be labels.
fn scalar(value: MetadataValue<'_>) -> Option<&str> {
    match value {
        MetadataValue::Text(text) => Some(text),
        MetadataValue::Json(json) => Some(json).filter(|json| !json.starts_with(['[', '{', 'n'])),
    }
}

/// Puts commas between the texts and at both ends, so that `.*,gpu,.*` matches at any position.
fn comma_separated<'t>(texts: impl IntoIterator<Item = &'t str>) -> String {
    let mut list = String::new();
    for text in texts {
        if list.is_empty() {
            list.push(',');
        }
        list.push_str(text);
        list.push(',');
    }
    list
}

fn label_name(key: &str) -> String {
    key.chars().map(|sign| if sign.is_ascii_alphanumeric() { sign } else { '_' }).collect()
}

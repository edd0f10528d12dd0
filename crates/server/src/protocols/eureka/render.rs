//! An instance as a tree, whichever protocol registered it.

use std::borrow::Cow;

use rollcall_registry::{Instance, MetadataValue, RegistrationView};

use super::document::{Document, Port, TEXTS};
use super::status::EurekaStatus;
use super::tree::{Tree, flag, text};

/// The only data center that responses name. The class that a client registers could be any on the class path of the
/// clients that read it.
const DATA_CENTER: [(&str, &str); 2] =
    [("@class", "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo"), ("name", "MyOwn")];

/// A metadata key that names a Java class too.
pub(super) const CLASS: &str = "@class";

/// What happened to an instance, as far as clients know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ActionType {
    Added,
    Modified,
    Deleted,
}

impl ActionType {
    fn as_str(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
        }
    }
}

/// The name of an instance's application. Clients find it in any case.
pub(super) fn application_name(registration: &RegistrationView<'_>) -> String {
    registration.name.to_uppercase()
}

/// Returns `None` if the instance's URL has no host.
pub(super) fn instance_tree(instance: &Instance, action: ActionType) -> Option<Tree<'_>> {
    let registration = instance.registration();
    let mut document = Document::from_registration(&registration)?;
    let id = document.instance_id.map_or(Cow::Borrowed(registration.id), Cow::Owned);
    let overridden = EurekaStatus::shown_override(instance);
    let ttl_ms = u64::from(registration.ttl_ms);
    let renewal_s = document.renewal_interval_in_secs.unwrap_or_else(|| (ttl_ms / 3_000).max(1));
    let lease = [("renewalIntervalInSecs", renewal_s), ("durationInSecs", (ttl_ms / 1_000).max(1))];
    let timestamp = |registered: Option<u64>| text(registered.unwrap_or(instance.registered_at.0).to_string());
    let mut members = vec![
        ("instanceId", text(id)),
        ("hostName", text(document.host_name)),
        ("app", text(application_name(&registration))),
        ("ipAddr", text(document.ip_addr)),
        ("status", text(EurekaStatus::from_instance(instance).as_str())),
        ("overriddenstatus", text(overridden.as_str())),
        ("port", port_tree(document.port)),
        ("securePort", port_tree(document.secure_port)),
        ("countryId", Tree::Number(document.country_id)),
        ("dataCenterInfo", Tree::Object(DATA_CENTER.map(|(name, word)| (name, text(word))).into())),
        ("leaseInfo", Tree::Object(lease.map(|(name, seconds)| (name, Tree::Number(seconds))).into())),
        ("metadata", Tree::Labels(labels(instance, &registration))),
    ];
    members.extend(TEXTS.iter().filter_map(|name| Some((*name, text(document.texts.remove(*name)?)))));
    members.extend([
        ("isCoordinatingDiscoveryServer", flag(document.is_coordinating_discovery_server)),
        ("lastUpdatedTimestamp", timestamp(document.last_updated_timestamp)),
        ("lastDirtyTimestamp", timestamp(document.last_dirty_timestamp)),
        ("actionType", text(action.as_str())),
    ]);
    Some(Tree::Object(members))
}

fn port_tree<'a>(port: Port) -> Tree<'a> {
    Tree::Object(vec![("$", Tree::Number(port.number.into())), ("@enabled", flag(port.is_enabled))])
}

/// The instance's metadata. Clients of this protocol look there for what a native registration has fields for, so
/// these are added at the end. A key of the user wins over an added one.
fn labels<'a>(instance: &'a Instance, registration: &RegistrationView<'a>) -> Vec<(&'a str, Cow<'a, str>)> {
    let capabilities: Vec<_> = registration.capabilities.map(|capability| capability.name).collect();
    let added = [
        ("version", registration.version.map(Cow::Borrowed)),
        ("region", registration.extras.region.map(Cow::Borrowed)),
        ("zone", registration.extras.zone.map(Cow::Borrowed)),
        ("capabilities", (!capabilities.is_empty()).then(|| Cow::Owned(capabilities.join(",")))),
    ];
    let own = instance.metadata().filter_map(|(key, value)| Some((key, Cow::Borrowed(shown_value(value)?))));
    let mut labels: Vec<_> = own.filter(|(key, _)| *key != CLASS).collect();
    for (key, value) in added {
        if let Some(value) = value.filter(|_| labels.iter().all(|(own, _)| *own != key)) {
            labels.push((key, value));
        }
    }
    labels
}

/// Clients read only texts.
fn shown_value(value: MetadataValue<'_>) -> Option<&str> {
    value.label().filter(|_| value != MetadataValue::Json("null"))
}

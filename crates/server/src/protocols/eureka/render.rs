//! An instance as a tree, whichever protocol registered it.

use std::borrow::Cow;

use rollcall_check::plan::shown_http_target;
use rollcall_registry::{Instance, MetadataValue, RegistrationView, marks};

use super::document::{Document, HEALTH_CHECK_URL, Port, TEXTS, is_registered_here};
use super::status::EurekaStatus;
use super::tree::{Tree, flag, text};
use crate::registration::naming::{Naming, listed_name};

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

/// An instance in a response.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) instance: &'a Instance,
    /// That of a [`stopping`](super::stopping) instance depends on the other instances.
    pub(super) status: EurekaStatus,
    pub(super) action: ActionType,
}

impl<'a> Entry<'a> {
    pub(super) fn new(instance: &'a Instance, action: ActionType) -> Self {
        Self { instance, status: EurekaStatus::from_instance(instance), action }
    }
}

/// The name of an instance's application in lists. Clients find it in any case.
pub(super) fn application_name(registration: &RegistrationView<'_>) -> String {
    listed_name(registration.name, is_registered_here(registration)).to_uppercase()
}

/// The name of an instance's application in the answer to a request. None if the request does not mean the instance.
pub(super) fn shown_application(registration: &RegistrationView<'_>, naming: &Naming) -> Option<String> {
    Some(naming.shown(registration.name, is_registered_here(registration))?.to_uppercase())
}

/// Returns `None` if the instance's URL has no host.
pub(super) fn instance_tree<'a>(entry: Entry<'a>, application: &'a str, is_json: bool) -> Option<Tree<'a>> {
    let Entry { instance, status, action } = entry;
    let registration = instance.registration();
    let mut document = Document::from_registration(&registration)?;
    if !is_registered_here(&registration) {
        document.texts.extend(shown_http_target(instance).map(|url| (HEALTH_CHECK_URL.to_owned(), url)));
    }
    let id = document.instance_id.map_or(Cow::Borrowed(registration.id), Cow::Owned);
    let overridden = EurekaStatus::shown_override(instance);
    let ttl_ms = u64::from(registration.ttl_ms);
    let renewal_s = document.renewal_interval_in_secs.unwrap_or_else(|| (ttl_ms / 3_000).max(1));
    let lease = [("renewalIntervalInSecs", renewal_s), ("durationInSecs", (ttl_ms / 1_000).max(1))];
    let timestamp = |registered: Option<u64>| text(registered.unwrap_or(instance.registered_at.0).to_string());
    let mut members = vec![
        ("instanceId", text(id)),
        ("hostName", text(document.host_name)),
        ("app", text(application)),
        ("ipAddr", text(document.ip_addr)),
        ("status", text(status.as_str())),
        ("overriddenstatus", text(overridden.as_str())),
    ];
    if is_json {
        // The original has the small letter only in XML. Programs written for Rollcall read it in JSON too.
        members.push(("overriddenStatus", text(overridden.as_str())));
    }
    members.extend([
        ("port", port_tree(document.port)),
        ("securePort", port_tree(document.secure_port)),
        ("countryId", Tree::Number(document.country_id)),
        ("dataCenterInfo", Tree::Object(DATA_CENTER.map(|(name, word)| (name, text(word))).into())),
        ("leaseInfo", Tree::Object(lease.map(|(name, seconds)| (name, Tree::Number(seconds))).into())),
        ("metadata", Tree::Labels(labels(instance, &registration))),
    ]);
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
    let is_added_by_node = |key| key == marks::STARTING && is_registered_here(registration);
    let mut labels: Vec<_> = own.filter(|(key, _)| *key != CLASS && !is_added_by_node(*key)).collect();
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

//! What clients of this protocol register and a native registration has no field for. It is stored beside the
//! registration.

use std::borrow::Cow;
use std::collections::BTreeMap;

use rollcall_node::{Address, Host};
use rollcall_registry::{Instance, RegistrationView};
use serde::{Deserialize, Serialize};

use super::status::EurekaStatus;
use crate::registration::naming::{harms_gateways, listed_name};

/// Marks a stored document as one of this protocol, because other protocols store theirs in the same field.
const PREFIX: &str = "eureka:";

/// A document begins like this if the registry has the instance by another ID.
const ID_MEMBER: &str = r#"{"instanceId":"#;

pub(super) const HEALTH_CHECK_URL: &str = "healthCheckUrl";
pub(super) const VIP_ADDRESS: &str = "vipAddress";
pub(super) const SECURE_VIP_ADDRESS: &str = "secureVipAddress";

/// The texts that clients may register, in the order of responses.
pub(super) const TEXTS: [&str; 9] = [
    "sid",
    "appGroupName",
    "asgName",
    "homePageUrl",
    "statusPageUrl",
    HEALTH_CHECK_URL,
    "secureHealthCheckUrl",
    VIP_ADDRESS,
    SECURE_VIP_ADDRESS,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Port {
    pub(super) number: u16,
    pub(super) is_enabled: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Document {
    /// The client's ID, if the registry has another. It must stay the first member: see [`ID_MEMBER`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) instance_id: Option<String>,
    pub(super) host_name: String,
    pub(super) ip_addr: String,
    /// The registered status, unless that is `UP`. Old data has only `STARTING` and `UNKNOWN`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) status: Option<EurekaStatus>,
    /// The override that was set at the registration, if the status [outranks it](EurekaStatus::outranks_override).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) outranked: Option<EurekaStatus>,
    pub(super) port: Port,
    pub(super) secure_port: Port,
    pub(super) country_id: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) renewal_interval_in_secs: Option<u64>,
    pub(super) is_coordinating_discovery_server: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_updated_timestamp: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_dirty_timestamp: Option<u64>,
    /// By the names in [`TEXTS`].
    pub(super) texts: BTreeMap<String, String>,
}

/// The start of a [`Document`].
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DocumentId<'a> {
    #[serde(borrow)]
    instance_id: Cow<'a, str>,
}

fn stored_json<'a>(registration: &RegistrationView<'a>) -> Option<&'a str> {
    registration.extras.document?.strip_prefix(PREFIX)
}

/// Whether a client of this protocol registered the instance.
pub(super) fn is_registered_here(registration: &RegistrationView<'_>) -> bool {
    stored_json(registration).is_some()
}

/// The ID by which clients know an instance. None if its URL has no host: clients could not reach it.
pub(super) fn instance_id<'a>(registration: &RegistrationView<'a>) -> Option<Cow<'a, str>> {
    match stored_json(registration) {
        Some(json) if json.starts_with(ID_MEMBER) => {
            let document: DocumentId<'a> = serde_json::from_str(json).ok()?;
            Some(document.instance_id)
        }
        Some(_) => Some(Cow::Borrowed(registration.id)),
        None => Address::parse(registration.url).map(|_| Cow::Borrowed(registration.id)),
    }
}

/// The ID by which lists have an instance. They lack those with an unusable address, whose clients still renew them.
/// They also lack those that show no sign of life. These can stay registered for days, and some clients call all that
/// they find, because the original removes an instance with its lease.
pub(super) fn listed_id(instance: &Instance) -> Option<Cow<'_, str>> {
    let registration = instance.registration();
    Address::usable(registration.url).filter(|_| !instance.shows_no_sign_of_life())?;
    if is_registered_here(&registration) { instance_id(&registration) } else { Some(Cow::Borrowed(registration.id)) }
}

/// The VIP addresses of another protocol's instance. Spring looks services up by these, in its copy of the list. So
/// beside a substitute they have the service's own name, unless clients would take that for another service's.
fn vip_addresses(service: &str) -> Cow<'_, str> {
    let listed = listed_name(service, false);
    if harms_gateways(service) && !service.contains(',') { format!("{listed},{service}").into() } else { listed }
}

impl Document {
    /// The text that the registry stores.
    pub(super) fn to_stored(&self) -> Box<str> {
        let json = serde_json::to_string(self).expect("a document has text keys and no failing serializer");
        format!("{PREFIX}{json}").into()
    }

    /// The document that a client registered. None if the instance registered by another protocol.
    pub(super) fn stored(registration: &RegistrationView<'_>) -> Option<Self> {
        serde_json::from_str(stored_json(registration)?).ok()
    }

    /// The stored document, or one made from the registration of another protocol. None if the URL has no host.
    pub(super) fn from_registration(registration: &RegistrationView<'_>) -> Option<Self> {
        Self::stored(registration).or_else(|| Self::from_url(registration.name, registration.url))
    }

    fn from_url(name: &str, url: &str) -> Option<Self> {
        let Address { host, port, is_secured } = Address::parse(url)?;
        let host = match host {
            Host::Ip(ip) => ip.to_string(),
            Host::Name(name) => name,
        };
        let port_if = |is_enabled: bool, default: u16| match port {
            Some(number) if is_enabled => Port { number, is_enabled },
            _ => Port { number: default, is_enabled: false },
        };
        let vips = vip_addresses(name);
        let texts = [
            ("homePageUrl", url),
            ("statusPageUrl", url),
            (HEALTH_CHECK_URL, url),
            (VIP_ADDRESS, &vips),
            (SECURE_VIP_ADDRESS, &vips),
        ];
        Some(Self {
            instance_id: None,
            host_name: host.clone(),
            ip_addr: host,
            status: None,
            outranked: None,
            port: port_if(!is_secured, 80),
            secure_port: port_if(is_secured, 443),
            country_id: 1,
            renewal_interval_in_secs: None,
            is_coordinating_discovery_server: false,
            last_updated_timestamp: None,
            last_dirty_timestamp: None,
            texts: texts.map(|(member, text)| (member.to_owned(), text.to_owned())).into(),
        })
    }
}

//! Which instances an order for a host or a service means.

use std::net::Ipv6Addr;

use serde::{Deserialize, Serialize};

use crate::digest::DigestFields;
use crate::health::orders::Order;
use crate::health::trouble::marks;
use crate::ids::{InstanceId, NAME_BYTES_MAX, ServiceName};
use crate::index::host::host_and_port;
use crate::instance::Instance;
use crate::query::filter::VersionRange;

/// An instance must meet all conditions. The fields and their meaning are stored format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OrderFilter {
    /// As [`plain_host`] writes it.
    pub host: Option<Box<str>>,
    pub name: Option<ServiceName>,
    pub version: Option<VersionRange>,
}

/// Maintenance for the present and future instances that match.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterOrder {
    pub filter: OrderFilter,
    pub order: Order,
}

impl OrderFilter {
    pub fn matches(&self, instance: &Instance) -> bool {
        let registration = instance.registration();
        self.name.as_ref().is_none_or(|name| name.as_str() == registration.name)
            && self.host.as_ref().is_none_or(|host| hosts_of(instance).any(|own| own == *host))
            && self.version.as_ref().is_none_or(|range| registration.version.is_some_and(|own| range.contains(own)))
    }

    /// The host, the name and the version.
    pub fn texts(&self) -> [Option<&str>; 3] {
        let Self { host, name, version } = self;
        [host.as_deref(), name.as_ref().map(ServiceName::as_str), version.as_ref().map(VersionRange::as_str)]
    }

    pub(crate) fn is_within_bounds(&self) -> bool {
        let is_name = |text: &str| crate::ids::check_name(text, NAME_BYTES_MAX).is_ok();
        (self.host.is_some() || self.name.is_some()) && self.texts().into_iter().flatten().all(is_name)
    }

    pub(crate) fn digest(&self, fields: &mut DigestFields) {
        self.texts().into_iter().for_each(|text| fields.optional_text(text));
    }
}

/// One spelling for a host: in lower case, without brackets or a last dot, and an IPv6 address in its shortest form.
pub fn plain_host(host: &str) -> Box<str> {
    let host = host.trim_start_matches('[').trim_end_matches([']', '.']);
    host.parse::<Ipv6Addr>().map_or_else(|_| host.to_ascii_lowercase(), |ip| ip.to_string()).into()
}

/// The host of an instance's URL, and the machine that `sync` names for it.
pub(crate) fn hosts_of(instance: &Instance) -> impl Iterator<Item = Box<str>> {
    let address = host_and_port(instance.registration.stored_view().url);
    let host = address.and_then(|address| address.split(if address.starts_with('[') { ']' } else { ':' }).next());
    host.into_iter().chain(instance.metadata_text(marks::MACHINE)).map(plain_host)
}

/// An order for the instances that a filter matches, which must not take the last ones of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardedOrder {
    pub filter: OrderFilter,
    pub reason: Option<Box<str>>,
    /// Each must keep an instance that serves, and that the filter does not match.
    pub services: Vec<ServiceName>,
    /// The instances to drain. None orders maintenance for the filter.
    pub drained: Option<Vec<InstanceId>>,
}

impl GuardedOrder {
    /// Heartbeats wait while the state machine reads the services.
    pub const SERVICES_MAX: usize = 1_000;

    pub(crate) fn bytes(&self) -> usize {
        let ids = self.drained.iter().flatten().map(InstanceId::as_str);
        1_024 + self.services.iter().map(ServiceName::as_str).chain(ids).map(str::len).sum::<usize>()
    }
}

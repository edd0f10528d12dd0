//! DNS: resolvers, proxies and other programs find live instances by name. An answer has the instances that `pick`
//! chooses from.
//!
//! - A node that does not know the registry's state answers REFUSED, and clients ask another node. An empty answer
//!   would make proxies drop all their backends.
//! - Names in upper and lower case, with blanks, underscores or dots are one name. `rollcall_registry::fold` has the
//!   rule, for registered names and for queries.
//! - The cost of an answer depends on the instances in it, and not on all that match. If a question comes again, the node
//!   needs no search: it keeps the records until a match changes or the TTL must fall.
//!
//! Read in this order: `name`, `lookup`, `records`, `message`, `hosts`, `answer`, `serve`. `limits` protects the node
//! and others.

mod answer;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod hosts;
mod limits;
mod lookup;
mod message;
mod metrics;
mod name;
mod records;
mod serve;

use std::net::IpAddr;
use std::sync::Arc;

use domain::base::Name;
use rollcall_net::address::{is_loopback, split_address};
use rollcall_net::port::{BoundPort, Port, Transport};
use rollcall_registry::TenantId;

use self::limits::LargeAnswers;
use self::metrics::DnsMetrics;
use self::name::Domain;
use super::{CommonSettings, ProtocolContext, SettingRules};
use crate::http::Protocol;
use crate::settings::{HostPattern, Value, address, settings};

settings! {
    /// Where and how this node answers DNS queries.
    pub struct Settings => Config {
        /// The address for DNS queries by UDP and TCP, such as 127.0.0.1:8600.
        dns_listen: String, "HOST:PORT" ("no DNS") in address();
        /// The domains in which this node answers. Each has the same names.
        // `internal` is reserved for private use.
        dns_domains: Vec<DomainName> = "rollcall.internal", "DOMAIN,…";
        /// How many seconds resolvers may keep an answer. It is less if the lease of an instance in it ends sooner.
        dns_ttl_s: u32 = 5, "S" in 0..=60;
        /// The largest answer by UDP. Clients get larger ones by TCP.
        // The default holds some hundred instances, and networks do not yet lose such answers.
        dns_udp_bytes_max: u16 = 8_192, "BYTES" in 512..=65_000;
        /// With auth: tenants whose public and internal instances every client may find, because DNS has no tokens.
        dns_tenants: Vec<TenantId> = "", "TENANT,…" ("none");
        /// Adds the addresses of instances' host names to answers, if checks may reach them: see check_allow.
        dns_resolve_hosts: bool = false, "BOOL";
    }
}

/// The longest name below a domain that the node makes itself: the target of an SRV record, with an IPv6 address.
const TARGET_BYTES_MAX: usize = 1 + 32 + 1 + 5 + 1 + "addr".len();

const NAME_BYTES_MAX: usize = 255;

type DomainName = Name<Vec<u8>>;

impl Value for DomainName {
    fn parse(text: &str) -> Result<Self, String> {
        let fault = |what| format!("`{}` {what}", text.escape_debug());
        let name = Self::vec_from_str(text).ok().filter(|name| !name.is_root());
        let name = name.ok_or_else(|| fault("is not a domain name such as rollcall.internal"))?;
        if name.as_slice().len() + TARGET_BYTES_MAX > NAME_BYTES_MAX {
            return Err(fault("is too long: no name below it could hold an IPv6 address"));
        }
        Ok(name)
    }
}

/// What answers depend on, besides the registry.
struct Zone {
    domains: Vec<Domain>,
    /// In lower case. Each name also exists with it before the domain.
    datacenter: String,
    resolves_hosts: bool,
    ttl_s: u32,
    udp_bytes_max: u16,
    /// With `auth`: the tenants that clients can query.
    tenants: Vec<TenantId>,
    /// The address of this name server, as clients reach it.
    address: Option<IpAddr>,
    large_answers: LargeAnswers,
    metrics: DnsMetrics,
}

impl SettingRules for Config {
    fn faults(&self, common: &CommonSettings) -> Vec<(&'static str, String)> {
        let open = "is beyond loopback, where anyone can find all instances: set auth, or secure the network and set insecure";
        let no_tenants = "must name each tenant that every client can query: with auth, DNS finds only these";
        let host = self.dns_listen.as_deref().and_then(split_address).map(|(host, _)| host);
        let faults = [
            (host.is_some_and(|host| !common.auth && !common.insecure && !is_loopback(host)), "dns_listen", open),
            (host.is_some() && common.auth && self.dns_tenants.is_empty(), "dns_tenants", no_tenants),
            (self.dns_domains.is_empty(), "dns_domains", "must list at least one domain, such as rollcall.internal"),
        ];
        let found = faults.into_iter().filter(|(is_invalid, ..)| *is_invalid);
        found.map(|(_, key, message)| (key, message.to_owned())).collect()
    }

    fn unused(&self) -> Vec<(&'static str, &'static str)> {
        match &self.dns_listen {
            None => ["dns_domains", "dns_ttl_s", "dns_udp_bytes_max", "dns_tenants", "dns_resolve_hosts"]
                .map(|key| (key, "dns_listen"))
                .to_vec(),
            Some(_) => Vec::new(),
        }
    }
}

pub(crate) fn protocol(config: &Config, context: &mut ProtocolContext<'_>) -> Protocol {
    let Some(address) = config.dns_listen.clone() else { return Protocol::default() };
    let url = context.url.to_owned();
    let metrics = DnsMetrics::default();
    metrics.register(context.metrics.rollcall());
    let zone = Zone {
        domains: config.dns_domains.iter().cloned().map(Domain::new).collect(),
        datacenter: context.common.datacenter.clone(),
        resolves_hosts: config.dns_resolve_hosts,
        ttl_s: config.dns_ttl_s,
        udp_bytes_max: config.dns_udp_bytes_max,
        tenants: config.dns_tenants.clone(),
        address: None,
        large_answers: LargeAnswers::default(),
        metrics,
    };
    let serve = Box::new(move |bound: BoundPort, node, stop| {
        let zone = Arc::new(Zone { address: server_address(bound.address.ip(), &url), ..zone });
        Box::pin(serve::serve(bound, node, zone, stop)) as _
    });
    // A node can be registered as an instance, and clients then reach it by a name in these domains.
    let domains = config.dns_domains.iter().filter_map(|domain| HostPattern::parse(&format!("*.{domain}")).ok());
    let domains: Vec<_> = domains.collect();
    Protocol {
        own_host: Some(Box::new(move |_, host| domains.iter().any(|domain| domain.matches(host)))),
        ports: vec![Port { name: "dns_listen", address, transport: Transport::TcpAndUdp, serve }],
        ..Protocol::default()
    }
}

/// Where clients reach a port that is bound to this address. At the wildcard address, that is where they reach the
/// node. None if the node's URL has a host name.
fn server_address(bound: IpAddr, node_url: &str) -> Option<IpAddr> {
    if !bound.is_unspecified() {
        return Some(bound);
    }
    let (_, address) = node_url.split_once("://")?;
    split_address(address)?.0.parse().ok()
}

/// A zone that no tenant's instances depend on.
#[cfg(any(test, fuzzing))]
fn zone_for_tests() -> Zone {
    Zone {
        domains: vec![Domain::new(Name::vec_from_str("rollcall.internal").expect("a name"))],
        datacenter: "dc1".to_owned(),
        resolves_hosts: false,
        ttl_s: 5,
        udp_bytes_max: 1_232,
        tenants: Vec::new(),
        address: None,
        large_answers: LargeAnswers::default(),
        metrics: DnsMetrics::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::SettingGroup;

    #[test]
    fn dns_port_needs_protection_and_with_auth_a_tenant() {
        let faults = |dns_listen: &str, tenants: &[&str], auth: bool, insecure: bool| {
            let tenants = tenants.iter().map(|tenant| TenantId::parse(tenant).unwrap());
            let settings = Settings {
                dns_listen: Some(dns_listen.to_owned()),
                dns_tenants: Some(tenants.collect()),
                ..Settings::default()
            };
            let common = CommonSettings { auth, insecure, ..CommonSettings::default() };
            settings.into_config().faults(&common).into_iter().map(|(key, _)| key).collect::<Vec<_>>()
        };
        for (address, insecure, expected) in [
            ("10.0.0.1:8600", false, &["dns_listen"][..]),
            ("0.0.0.0:8600", false, &["dns_listen"]),
            ("10.0.0.1:8600", true, &[]),
            ("127.0.0.1:8600", false, &[]),
            ("[::1]:8600", false, &[]),
        ] {
            assert_eq!(faults(address, &[], false, insecure), expected, "{address} without auth");
        }
        for address in ["127.0.0.1:8600", "10.0.0.1:8600"] {
            assert_eq!(faults(address, &[], true, false), ["dns_tenants"], "{address} with auth");
            assert!(faults(address, &["default"], true, false).is_empty(), "{address} with auth and a tenant");
        }
    }

    #[test]
    fn name_server_has_an_address_that_clients_reach() {
        for (bound, url, expected) in [
            ("10.0.0.1", "http://10.0.0.2:7900", Some("10.0.0.1")),
            ("0.0.0.0", "http://10.0.0.2:7900", Some("10.0.0.2")),
            ("::", "https://[fd00::7]:7900", Some("fd00::7")),
            ("0.0.0.0", "https://node-1.example:7900", None),
        ] {
            let found = server_address(bound.parse().unwrap(), url).map(|address| address.to_string());
            assert_eq!(found.as_deref(), expected, "{bound} {url}");
        }
    }
}

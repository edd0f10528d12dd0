//! Finds instances by their host.

use rollcall_api::copy_keys;
use rollcall_registry::{KeySource, Lookup, MetadataValue, plain_host};

use crate::address::{Address, Host};

/// The host of the instance's URL, in lower case and without brackets.
pub static HOST: KeySource = KeySource {
    name: "host",
    reads_only_registration: true,
    texts: |_, registration, each| match Address::parse(registration.url).map(|address| address.host) {
        Some(Host::Ip(ip)) => each(&ip.to_string()),
        Some(Host::Name(mut name)) => {
            name.make_ascii_lowercase();
            each(&name);
        }
        None => {}
    },
};

/// The machine that a copy names, in lower case. Heartbeats can change it.
pub static MACHINE: KeySource = KeySource {
    name: "machine",
    reads_only_registration: false,
    texts: |instance, _, each| {
        let named = instance.metadata_value(copy_keys::MACHINE).filter(|value| *value != MetadataValue::Json("null"));
        if let Some(name) = named.and_then(MetadataValue::label).filter(|name| !name.is_empty()) {
            each(&name.to_ascii_lowercase());
        }
    },
};

/// Reads a host as people write it. The error says what is wrong with it.
pub fn parse(text: &str) -> Result<Box<str>, &'static str> {
    let host = plain_host(text);
    let is_name = !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    match is_name && host.len() <= 253 || host.parse::<std::net::Ipv6Addr>().is_ok() {
        true => Ok(host),
        false => Err("must be one IP address or host name, without scheme and port, such as 10.0.0.7"),
    }
}

/// The instances on any of these hosts from [`parse`]. Without hosts, there is no condition.
pub fn lookup(hosts: &[Box<str>]) -> Option<Lookup> {
    let texts = || hosts.iter().flat_map(|host| [host.clone(), format!("{host}.").into()]).collect();
    (!hosts.is_empty()).then(|| Lookup::Any([&HOST, &MACHINE].map(|source| Lookup::AnyKey(source, texts())).into()))
}

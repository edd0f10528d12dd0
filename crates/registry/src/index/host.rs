//! What kind of host a URL names. The index has it, so that a search by address reads no other instances.

use std::net::{Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use crate::registration::text_enum;

text_enum! {
    /// The host of an instance's URL.
    HostKind { Ipv4 = "ipv4", Ipv6 = "ipv6", Name = "name" }
}

impl HostKind {
    /// None if the URL has no host, such as `urn:x`.
    ///
    /// The index asks this for each instance that comes or changes. So this compares bytes, instead of preparing a
    /// search for a text or decoding characters.
    pub fn from_url(url: &str) -> Option<Self> {
        let address = host_and_port(url)?;
        if address.starts_with('[') {
            return Some(Self::Ipv6);
        }
        let host = address.split(':').next().filter(|host| !host.is_empty())?;
        // Most hosts are names, and those hardly end with a digit.
        let is_ipv4 = host.ends_with(|c: char| c.is_ascii_digit()) && host.parse::<Ipv4Addr>().is_ok();
        Some(if is_ipv4 { Self::Ipv4 } else { Self::Name })
    }
}

pub(crate) fn host_and_port(url: &str) -> Option<&str> {
    let rest = url.match_indices(':').find_map(|(at, _)| url[at..].strip_prefix("://"))?;
    let end = rest.bytes().position(|byte| matches!(byte, b'/' | b'?' | b'#' | b'\\'));
    rest[..end.unwrap_or(rest.len())].rsplit('@').next()
}

/// Whether a URL has one of the usual addresses, which are certainly usable. The rule for the others needs a full parser,
/// so the caller of [`State::select_usable`](crate::State::select_usable) judges them.
pub(crate) fn is_plain_address(url: &str) -> bool {
    let Some(rest) = url.split_once(':').and_then(|(_, rest)| rest.strip_prefix("//")) else { return true };
    let address = rest.split_once('/').map_or(rest, |(address, _)| address);
    let host = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        Some((host, port)) if !port.starts_with(['0', '+']) && port.parse::<u16>().is_ok() => host,
        Some(_) => return false,
        None => address,
    };
    if let Some(ip) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        return ip.parse::<Ipv6Addr>().is_ok_and(|ip| ip.segments()[0] != 0 && !ip.is_multicast());
    }
    if host.rsplit('.').next().is_some_and(|last| last.starts_with(|c: char| c.is_ascii_digit())) {
        return host.parse::<Ipv4Addr>().is_ok_and(|ip| (1..224).contains(&ip.octets()[0]));
    }
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
    host.len() <= 253 && host.split('.').all(|label| label.len() <= 63 && label.split('-').all(is_word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_kind_follows_the_authority_of_the_url() {
        for (url, kind) in [
            ("http://10.0.1.7:8080/v1?a=@b", Some(HostKind::Ipv4)),
            ("grpc://user:secret@10.0.1.7", Some(HostKind::Ipv4)),
            ("https://[fd00::7]:443", Some(HostKind::Ipv6)),
            ("http://web-1.example:80", Some(HostKind::Name)),
            ("http://10.0.1.7.example", Some(HostKind::Name)),
            ("http://web-1", Some(HostKind::Name)),
            ("soorma:x", None),
            ("urn:a:b", None),
            ("a:b://web-1?x", Some(HostKind::Name)),
            ("file:///x", None),
            ("", None),
        ] {
            assert_eq!(HostKind::from_url(url), kind, "{url}");
        }
    }
}

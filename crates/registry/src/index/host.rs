//! What kind of host a URL names. The index has it, so that a search by address reads no other instances.

use std::net::Ipv4Addr;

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
        let rest = url.match_indices(':').find_map(|(at, _)| url[at..].strip_prefix("://"))?;
        let end = rest.bytes().position(|byte| matches!(byte, b'/' | b'?' | b'#' | b'\\'));
        let authority = &rest[..end.unwrap_or(rest.len())];
        let address = authority.rsplit('@').next()?;
        if address.starts_with('[') {
            return Some(Self::Ipv6);
        }
        let host = address.split(':').next().filter(|host| !host.is_empty())?;
        // Most hosts are names, and those hardly end with a digit.
        let is_ipv4 = host.ends_with(|c: char| c.is_ascii_digit()) && host.parse::<Ipv4Addr>().is_ok();
        Some(if is_ipv4 { Self::Ipv4 } else { Self::Name })
    }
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

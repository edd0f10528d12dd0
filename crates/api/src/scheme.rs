//! What an endpoint without a scheme means, so that no token travels in plain text unless the user wrote `http://`.
//!
//! `docs/reference/client-rules.md` states the rule. `tests/contract/schemes.json` has the cases that all SDKs share.

use std::net::{Ipv4Addr, Ipv6Addr};

/// The scheme of an endpoint that has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DefaultScheme {
    #[default]
    Http,
    /// Plain http only where the request stays on this machine.
    HttpsBeyondLoopback,
    Https,
}

/// What a client was given besides its endpoints.
#[derive(Clone, Copy, Debug)]
pub struct Credentials {
    /// A certificate authority.
    pub has_ca: bool,
    pub has_token: bool,
}

impl DefaultScheme {
    /// For the endpoints that the user gives.
    pub fn of(credentials: Credentials) -> Self {
        match credentials {
            Credentials { has_ca: true, .. } => Self::Https,
            Credentials { has_token: true, .. } => Self::HttpsBeyondLoopback,
            Credentials { .. } => Self::Http,
        }
    }

    /// For the addresses that the cluster reports for its members. `given` has the endpoints as the user wrote them.
    #[must_use]
    pub fn for_members<'a>(self, given: impl IntoIterator<Item = &'a String>) -> Self {
        let mut scheme = self;
        for endpoint in given {
            if has_scheme(&self.complete(endpoint), "https") {
                return Self::Https;
            }
            if self == Self::HttpsBeyondLoopback && has_scheme(endpoint, "http") {
                scheme = Self::Http;
            }
        }
        scheme
    }

    /// Returns the endpoint with a scheme. One that the user wrote stays.
    pub fn complete(self, endpoint: &str) -> String {
        if endpoint.contains("://") { endpoint.to_owned() } else { self.url_of(endpoint) }
    }

    /// The URL for an address. A member's address cannot choose its own scheme, because the user has not written it.
    pub fn url_of(self, address: &str) -> String {
        match self {
            Self::Http => format!("http://{address}"),
            Self::HttpsBeyondLoopback if is_loopback(address) => format!("http://{address}"),
            Self::HttpsBeyondLoopback | Self::Https => format!("https://{address}"),
        }
    }
}

fn has_scheme(endpoint: &str, wanted: &str) -> bool {
    endpoint.split_once("://").is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case(wanted))
}

/// Judges only the text, because a name may lead elsewhere at the next lookup. Unusual spellings, which parsers of URLs
/// read differently, do not count.
fn is_loopback(endpoint: &str) -> bool {
    let authority = endpoint.split_once('/').map_or(endpoint, |(authority, _)| authority);
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse() == Ok(Ipv6Addr::LOCALHOST),
        None => host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: Ipv4Addr| ip.is_loopback()),
    }
}

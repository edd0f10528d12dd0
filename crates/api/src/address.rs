//! The address of an instance, for protocols that need host and port instead of a URL.
//!
//! Nodes accept URLs that no client can connect to, and a proxy rejects a whole list for one of them. So each list of
//! addresses has only those that [`Address::is_usable`] accepts, and a pick takes another one only as its last resort.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use url::Url;

/// The limits of DNS (RFC 1035), for a name without its last dot.
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub host: Host,
    /// The URL's port, else the default port of its scheme. None if neither exists.
    pub port: Option<u16>,
    pub is_secured: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Host {
    Ip(IpAddr),
    Name(String),
}

/// As in a URL: an IPv6 address is in brackets.
impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(IpAddr::V6(ip)) => write!(f, "[{ip}]"),
            Self::Ip(ip) => ip.fmt(f),
            Self::Name(name) => f.write_str(name),
        }
    }
}

impl Host {
    /// Whether this is the address of one machine, or a name that a resolver can look up.
    pub fn is_usable(&self) -> bool {
        match self {
            Self::Ip(ip) => {
                let ip = ip.to_canonical();
                !ip.is_unspecified() && !ip.is_multicast() && ip != Ipv4Addr::BROADCAST
            }
            Self::Name(name) => {
                let name = name.strip_suffix('.').unwrap_or(name);
                let last = name.rsplit_once('.').map_or(name, |(_, last)| last);
                name.len() <= NAME_BYTES_MAX && name.split('.').all(is_label) && !is_number(last)
            }
        }
    }
}

/// Names of containers have underscores, and resolvers accept them.
fn is_label(text: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&text.len())
        && !text.starts_with('-')
        && !text.ends_with('-')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}

/// Programs take a name that ends with a number for an IPv4 address.
fn is_number(label: &str) -> bool {
    match label.as_bytes() {
        [b'0', b'x' | b'X', digits @ ..] => digits.iter().all(u8::is_ascii_hexdigit),
        digits => digits.iter().all(u8::is_ascii_digit),
    }
}

/// Whether the full parser accepts a name and leaves it as it is, with any scheme.
fn is_plain_name(name: &str) -> bool {
    name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.'))
        && name.rsplit('.').next().is_some_and(|last| !is_number(last))
        && !name.contains("xn--")
}

impl Address {
    /// The address in a URL, if it [is usable](Self::is_usable).
    pub fn usable(url: &str) -> Option<Self> {
        Self::parse(url).filter(Self::is_usable)
    }

    /// Whether a client could connect to it. The port can be missing, because some clients know it themselves.
    pub fn is_usable(&self) -> bool {
        self.port != Some(0) && self.host.is_usable()
    }

    /// None if the URL has no host, such as `urn:x`.
    pub fn parse(url: &str) -> Option<Self> {
        Self::parse_plain(url).or_else(|| Self::from_url(&Url::parse(url).ok()?))
    }

    /// Reads a URL with a usual scheme and an IPv4 address or a plain name. Most URLs are like this, and the full
    /// parser would take a quarter of the time of a DNS answer. None for all other URLs.
    fn parse_plain(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        let (default_port, is_secured) = match scheme {
            "http" | "https" | "ws" | "wss" | "grpc" | "grpcs" | "mqtt" | "mqtts" => terms_of(scheme),
            _ => return None,
        };
        let authority = rest.split(['/', '?', '#']).next()?;
        let (host, port) = authority.split_once(':').unwrap_or((authority, ""));
        let host = match host.parse::<Ipv4Addr>() {
            Ok(ip) => Host::Ip(ip.into()),
            Err(_) if is_plain_name(host) => Host::Name(host.to_owned()),
            Err(_) => return None,
        };
        let port = match port {
            "" => None,
            port if port.bytes().all(|byte| byte.is_ascii_digit()) => Some(port.parse().ok()?),
            _ => return None,
        };
        Some(Self { host, port: port.or(default_port), is_secured })
    }

    pub(crate) fn from_url(url: &Url) -> Option<Self> {
        let host = url.host_str().filter(|host| !host.is_empty())?;
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        let host = bare.parse().map_or_else(|_| Host::Name(host.to_owned()), Host::Ip);
        let (port, is_secured) = terms_of(url.scheme());
        Some(Self { host, port: url.port().or(port), is_secured })
    }
}

/// Whether a URL names an address that no client can connect to. One without a host, such as `urn:x`, is no mistake:
/// its callers know another way.
pub fn has_unusable_address(url: &str) -> bool {
    match Address::parse(url) {
        Some(address) => !address.is_usable(),
        None => url.contains("://") && Url::parse(url).is_err(),
    }
}

/// The default port of a scheme, and whether it uses TLS.
fn terms_of(scheme: &str) -> (Option<u16>, bool) {
    match scheme {
        "http" | "ws" => (Some(80), false),
        "https" | "wss" => (Some(443), true),
        "mqtt" => (Some(1_883), false),
        "mqtts" => (Some(8_883), true),
        "grpcs" => (None, true),
        _ => (None, false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_has_host_port_and_tls() {
        let parse = |url: &str| Address::parse(url).map(|address| (address.host, address.port, address.is_secured));
        let ip = |text: &str| Host::Ip(text.parse().unwrap());
        assert_eq!(parse("http://10.0.0.7:9000/v1"), Some((ip("10.0.0.7"), Some(9_000), false)));
        assert_eq!(parse("https://[::1]"), Some((ip("::1"), Some(443), true)));
        assert_eq!(parse("mqtts://broker"), Some((Host::Name("broker".to_owned()), Some(8_883), true)));
        assert_eq!(parse("grpc://10.0.0.7"), Some((ip("10.0.0.7"), None, false)));
        for url in ["soorma:x", "urn:x:y", "not a url"] {
            assert_eq!(parse(url), None, "{url}");
        }
    }

    #[test]
    fn usable_addresses_are_those_that_a_client_can_connect_to() {
        let (long_label, long_name) = ("a".repeat(64), ["abc"; 64].join("."));
        let odd_names = ["a..invalid", ".a", ".", "-a", "${HOST}", "a;b", "*.example", &long_label, &long_name];
        let odd_numbers = ["127.0.0.3:0", "127.0.0.300:1", "1.2.3.4.5", "a.0x1f", "0", "0.0.0.0", "224.0.0.1"];
        let odd_ips = ["255.255.255.255", "[::]", "[::ffff:0.0.0.0]", "[ff02::1]"];
        for scheme in ["http", "grpc"] {
            for address in ["10.0.0.7", "127.0.0.1:1", "[fd00::7]:80", "shop_web_1", "3f2a", "Box.example.:80"] {
                assert!(Address::usable(&format!("{scheme}://{address}")).is_some(), "{scheme} {address}");
            }
            for address in odd_names.iter().chain(&odd_numbers).chain(&odd_ips) {
                assert_eq!(Address::usable(&format!("{scheme}://{address}")), None, "{scheme} {address}");
            }
        }
    }

    #[test]
    fn plain_urls_are_read_as_by_the_full_parser() {
        let hosts =
            ["10.0.0.7", "010.0.0.7", "10.7", "10.0.0.7.", "user@10.0.0.7", "10.0.0.7\\x", "a.example", "[::1]", ""];
        let ends = ["", ":", ":0", ":80", ":443", ":+80", ":65536", ":8x", "/a:b@c", "?a=//b", "#a", ":9000/v1"];
        let mut plain = 0;
        for scheme in ["http", "HTTP", "https", "ws", "wss", "grpc", "grpcs", "mqtt", "mqtts", "klp", "ftp"] {
            for (host, end) in hosts.iter().flat_map(|host| ends.map(|end| (host, end))) {
                let url = format!("{scheme}://{host}{end}");
                if let Some(read) = Address::parse_plain(&url) {
                    assert_eq!(Some(read), Url::parse(&url).ok().and_then(|url| Address::from_url(&url)), "{url}");
                    plain += 1;
                }
            }
        }
        assert_eq!(plain, 2 * 8 * 9, "two hosts with each usual scheme, and each valid end");
    }

    #[test]
    fn plain_names_are_read_as_by_the_full_parser() {
        let parts = ["", "a", "A", "0", "9", "0x", "-", "_", ".", "xn--", "%41", "é", " ", "@", ":"];
        let pairs: Vec<_> = parts.iter().flat_map(|first| parts.map(|second| format!("{first}{second}"))).collect();
        for (beginning, end) in pairs.iter().flat_map(|beginning| pairs.iter().map(move |end| (beginning, end))) {
            for url in ["http", "grpc"].map(|scheme| format!("{scheme}://{beginning}{end}")) {
                assert_eq!(
                    Address::parse(&url),
                    Url::parse(&url).ok().and_then(|url| Address::from_url(&url)),
                    "{url}"
                );
            }
        }
    }
}

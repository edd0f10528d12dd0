//! The values of `allowed_hosts` and `allowed_origins`.

use std::fmt;
use std::net::IpAddr;

use super::Value;

/// A host name, or all names below a domain: `*.example.org`. In lower case, and without a dot at its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPattern(String);

impl HostPattern {
    /// `host` is in lower case, and has no dot at its end.
    pub(crate) fn matches(&self, host: &str) -> bool {
        match self.0.strip_prefix('*') {
            Some(suffix) => host.ends_with(suffix),
            None => host == self.0,
        }
    }
}

impl Value for HostPattern {
    fn parse(text: &str) -> Result<Self, String> {
        let pattern = text.strip_suffix('.').unwrap_or(text);
        let name = pattern.strip_prefix("*.").unwrap_or(pattern);
        if is_host_name(name) || text.parse::<IpAddr>().is_ok() {
            return Ok(Self(pattern.to_ascii_lowercase()));
        }
        Err(format!(
            "`{}` must be a host name without scheme and port, or *.DOMAIN for all names below a domain",
            text.escape_debug()
        ))
    }
}

impl fmt::Display for HostPattern {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// DNS has no underscore in the names of hosts, but Compose does.
pub(crate) fn is_host_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    name.split('.').all(|label| !label.is_empty() && label.bytes().all(is_allowed))
}

/// The origin of a web page, as browsers name it: `SCHEME://HOST[:PORT]` in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin(String);

impl Value for Origin {
    fn parse(text: &str) -> Result<Self, String> {
        let has_host = text.split_once("://").is_some_and(|(_, host)| !host.is_empty() && !host.contains('/'));
        if has_host && text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Ok(Self(text.to_ascii_lowercase()));
        }
        Err(format!("`{}` must be SCHEME://HOST[:PORT]", text.escape_debug()))
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

//! What the registry knows of the JSON that tells the nodes how to run a check.

use std::net::Ipv6Addr;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize, Serializer};

/// Tells the nodes what to do for a named check. It contains no secret, and only its JSON is stored.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "String")]
pub struct CheckSpec {
    json: Box<str>,
    /// Whether it has only a path, which is appended to the instance's URL.
    pub(crate) is_relative: bool,
    /// Where the nodes connect. None for a relative check.
    pub(crate) endpoint: Option<Endpoint>,
    /// Whether it came with a native registration, or has a path.
    pub is_of_registration: bool,
    /// Whether the nodes keep the registration equal to what they read.
    pub reads_source: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SpecMembers {
    url: String,
    /// Replaces the host of the URL.
    machine: Option<String>,
    follows_to_other_ports: bool,
    source: Option<IgnoredAny>,
}

impl CheckSpec {
    pub fn json(&self) -> &str {
        &self.json
    }
}

impl From<String> for CheckSpec {
    fn from(json: String) -> Self {
        let SpecMembers { url, machine, follows_to_other_ports, source } =
            serde_json::from_str(&json).unwrap_or_default();
        let on_machine = |own: Endpoint| Endpoint { host: machine.map_or(own.host, |it| normal_host(&it)), ..own };
        Self {
            json: json.into(),
            is_relative: url.starts_with('/'),
            endpoint: Endpoint::of_url(&url).map(on_machine),
            is_of_registration: follows_to_other_ports,
            reads_source: source.is_some(),
        }
    }
}

impl Serialize for CheckSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.json)
    }
}

/// What the `health_check` of a registration says about the lease.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct UnnamedSpec {
    pub(crate) renews: bool,
    pub(crate) url: Option<IgnoredAny>,
}

impl UnnamedSpec {
    pub(crate) fn parse(json: &str) -> Self {
        serde_json::from_str(json).unwrap_or_default()
    }
}

/// The host and port of an instance or a check. Their comparison decides what log entries do, so it must never change,
/// and uses no library that might.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) host: String,
    port: Option<u16>,
}

impl Endpoint {
    /// None if the URL has no host.
    pub(crate) fn of_url(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://").filter(|(scheme, _)| !scheme.contains('/'))?;
        let address = rest.split(['/', '?', '#', '\\']).next()?.rsplit('@').next()?;
        let (host, port) = address.rsplit_once(':').filter(|_| !address.ends_with(']')).unwrap_or((address, ""));
        let port = port.parse().ok().or(match scheme.to_ascii_lowercase().as_str() {
            "http" | "ws" | "grpc" => Some(80),
            "https" | "wss" | "grpcs" => Some(443),
            _ => None,
        });
        (!host.is_empty()).then(|| Self { host: normal_host(host), port })
    }
}

fn normal_host(host: &str) -> String {
    match host.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        Ok(address) => address.to_canonical().to_string(),
        Err(_) => host.trim_end_matches('.').to_ascii_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_an_endpoint_are_equal() {
        for (url, spec, is_same) in [
            ("HTTP://u:p@Web.Example.:80/a", r#"{"url":"http://web.example/health"}"#, true),
            ("https://[FD00:0::7]", r#"{"url":"tcp://[fd00::7]:443"}"#, true),
            ("grpc://[fd00::7]:9", r#"{"url":"http://localhost:9/","machine":"fd00::7"}"#, true),
            ("http://a", r#"{ "method": "GET", "url": "http://a/" }"#, true),
            ("http://a", r#"{"url":"https://a/"}"#, false),
            ("http://a", r#"{"url":"/to?http://a"}"#, false),
        ] {
            let endpoint = CheckSpec::from(spec.to_owned()).endpoint;
            assert_eq!(endpoint == Some(Endpoint::of_url(url).unwrap()), is_same, "{url} {spec}");
        }
    }
}

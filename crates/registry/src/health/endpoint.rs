//! The host and port of an instance or a check. Their comparison decides what log entries do, so it must never change,
//! and uses no library that might.

use std::net::Ipv6Addr;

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

    /// Where the nodes connect for a check. A specification is compact JSON that begins with `url`, and perhaps with
    /// the `machine` that replaces its host. None for a relative check.
    pub(crate) fn of_spec(spec: &str) -> Option<Self> {
        let (url, rest) = spec.strip_prefix(r#"{"url":""#)?.split_once('"')?;
        let endpoint = Self::of_url(url)?;
        Some(match rest.strip_prefix(r#","machine":""#).and_then(|rest| rest.split_once('"')) {
            Some((machine, _)) => Self { host: normal_host(machine), ..endpoint },
            None => endpoint,
        })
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
            ("http://a", r#"{"url":"https://a/"}"#, false),
            ("http://a", r#"{"url":"/to?http://a"}"#, false),
        ] {
            assert_eq!(Endpoint::of_spec(spec) == Some(Endpoint::of_url(url).unwrap()), is_same, "{url} {spec}");
        }
    }
}

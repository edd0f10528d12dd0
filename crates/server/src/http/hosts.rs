//! The host names to which a node without `auth` answers.
//!
//! The owner of a web site can point its name to a node's address (DNS rebinding). A browser then takes the node for a
//! part of the site, and lets the site's page read and write. Only the host name in the request shows this, and a page
//! cannot change that name. It can set `X-Forwarded-Host` and `Forwarded`, so these headers do not count.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::http::{Request, StatusCode, header};
use rollcall_net::log_limit::LogLimiter;
use rollcall_net::tls::PortTls;
use rollcall_node::Node;

use super::reply::Failure;
use crate::settings::{HostPattern, is_host_name};

/// Nobody can register a name below these in the public DNS. `local` is missing, because every neighbour can claim
/// such a name by mDNS.
const PRIVATE_DOMAINS: [&str; 5] = [".localhost", ".internal", ".home.arpa", ".svc", ".cluster.local"];

/// The longest name of DNS. A refusal shows no more of a client's text.
const HOST_CHARS_MAX: usize = 253;

/// Whether a protocol gives the node this name, which is in lower case and has no dot at its end.
pub(crate) type OwnHost = Box<dyn Fn(&Node, &str) -> bool + Send + Sync>;

#[derive(Default)]
pub(crate) struct AllowedHosts {
    /// The names in the node's settings.
    named: Vec<HostPattern>,
    of_protocols: Vec<OwnHost>,
    certificate: Option<Arc<PortTls>>,
    refusal_log: LogLimiter,
}

impl AllowedHosts {
    pub(crate) fn new(
        named: Vec<HostPattern>,
        of_protocols: Vec<OwnHost>,
        certificate: Option<Arc<PortTls>>,
    ) -> Self {
        Self { named, of_protocols, certificate, refusal_log: LogLimiter::default() }
    }

    /// Refuses a request that names a foreign host, in its target or in any `Host`. A request without either is from
    /// no browser.
    pub(super) fn check(&self, request: &Request<Body>, node: &Node) -> Result<(), Failure> {
        if let Some(authority) = request.uri().authority() {
            self.check_authority(first_address(authority.as_str()), node)?;
        }
        let mut hosts = request.headers().get_all(header::HOST).iter();
        hosts.try_for_each(|host| self.check_authority(&String::from_utf8_lossy(host.as_bytes()), node))
    }

    fn check_authority(&self, authority: &str, node: &Node) -> Result<(), Failure> {
        let host = without_port(authority);
        let host = host.strip_suffix('.').unwrap_or(host);
        // A private name takes no allocation and no lock. With `auth`, any name will do, because a foreign page has no token.
        if is_private(host) || node.requires_auth() || self.is_named(&host.to_ascii_lowercase(), node) {
            return Ok(());
        }
        let host: String = host.escape_debug().take(HOST_CHARS_MAX).collect();
        // Clients of other systems often hide the body of an error.
        if let Some(untold) = self.refusal_log.admit_rarely(Instant::now()) {
            tracing::warn!(host, untold, "refused a request for a host name that is not in allowed_hosts");
        }
        let detail = format!(
            "this node has no auth, and does not answer to the host name `{host}`: if the name is yours, add it to \
             the setting allowed_hosts of all nodes"
        );
        Err(Failure::new(StatusCode::FORBIDDEN, "foreign_host", detail))
    }

    /// Whether the operator gave the name to this node or to another member.
    fn is_named(&self, host: &str, node: &Node) -> bool {
        is_host_name(host)
            && (self.named.iter().any(|pattern| pattern.matches(host))
                || self.certificate.as_ref().is_some_and(|certificate| certificate.is_valid_for(host))
                || self.of_protocols.iter().any(|is_own| is_own(node, host))
                || node.is_host_of_member(host))
    }
}

/// gRPC's C++ library names all addresses of its target, as in `10.0.0.1:7900,10.0.0.2:7900`. Browsers allow a comma
/// in a host name, so only a comma after a port ends the first address.
fn first_address(authority: &str) -> &str {
    authority.split_once(',').map(|(first, _)| first).filter(|first| first.contains(':')).unwrap_or(authority)
}

fn without_port(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    }
}

/// Whether no outsider can own the name.
fn is_private(host: &str) -> bool {
    if let Some(address) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        let without_zone = address.split_once('%').map_or(address, |(address, _)| address);
        return without_zone.parse::<Ipv6Addr>().is_ok();
    }
    let is_below = |domain: &&str| {
        let end = host.len().checked_sub(domain.len()).and_then(|start| host.get(start..));
        end.is_some_and(|end| end.eq_ignore_ascii_case(domain))
    };
    let has_no_dot = host.is_ascii() && !host.contains('.');
    has_no_dot || host.parse::<Ipv4Addr>().is_ok() || (PRIVATE_DOMAINS.iter().any(is_below) && is_host_name(host))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Value;

    fn accepts(target: &str, hosts: &[&str]) -> bool {
        let named = Vec::parse("Registry.Example.org.,*.corp.example").unwrap();
        let request = hosts
            .iter()
            .fold(Request::builder().uri(target), |request, host| request.header("host", host.as_bytes()));
        let request = request.body(Body::empty()).unwrap();
        AllowedHosts::new(named, Vec::new(), None).check(&request, &Node::default()).is_ok()
    }

    #[test]
    fn private_and_named_hosts_are_accepted() {
        let addresses = "127.0.0.1:7900 203.0.113.7 [::1] [::1]:7900 [fe80::1%25eth0]:1";
        let private = "localhost LocalHost.:1 node1:7900 rollcall_node1_1 a.localhost host.docker.INTERNAL \
            nas.home.arpa rollcall.default.svc:7900 rollcall-0.rollcall.a.svc.cluster.local.";
        let named = "registry.example.org REGISTRY.example.org.:443 a.corp.example a.b.corp.example:1";
        for host in [addresses, private, named].into_iter().flat_map(str::split_whitespace) {
            assert!(accepts("/", &[host]), "{host}");
            assert!(accepts(&format!("http://{host}/"), &[]), "{host} as authority");
        }
        assert!(accepts("/", &[]) && accepts("/", &[""]), "no browser leaves out the host");
        assert!(accepts("http://10.0.0.1:7900,10.0.0.2.7900/", &[]), "a list of gRPC");
    }

    #[test]
    fn host_that_an_outsider_can_own_is_refused() {
        let public = "site.example site.example.:7900 SITE.test a.invalid printer.local rollcall.dev";
        let alike = "localhost.site.example 127.0.0.1.site.example a.internal.site.example a.svc.site.example \
            site.notinternal mycluster.local localhost,.site.example 10.0.0.1,site.example localhost:1@site.example";
        let beside_named = "example.org a.registry.example.org corp.example mycorp.example a.corp.example.org";
        for host in [public, alike, beside_named].into_iter().flat_map(str::split_whitespace) {
            assert!(!accepts("/", &[host]), "{host}");
            assert!(!accepts(&format!("http://{host}/"), &["localhost"]), "{host} as authority");
            assert!(!accepts("http://localhost/", &["localhost", host]), "{host} as a further header");
        }
        for host in ["site.example/.localhost", "[site.example]", "site.example..", "site\u{3002}example"] {
            assert!(!accepts("/", &[host]), "{host}");
        }
    }

    #[test]
    fn setting_takes_only_names_and_domains() {
        for text in ["*", "*.", ".example.org", "a*.example.org", "example.org:7900", "http://example.org", "a b"] {
            assert!(HostPattern::parse(text).is_err_and(|fault| fault.contains("*.DOMAIN")), "{text}");
        }
    }
}

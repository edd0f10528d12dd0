//! Decides how to check an instance, from its registration and its tenant's setting.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use reqwest::Url;
use rollcall_api::{CheckType, HealthCheck};
use rollcall_registry::{Check, CheckScope, CheckSource, Instance, MetadataValue, RegistrationView, TenantChecks};

use crate::addresses::{self, Network};
use crate::headers::{HeaderError, ProbeHeaders};
use crate::probe::{Probe, ProbeMethod, URL_BYTES_MAX};
use crate::verdict::Thresholds;

/// The key of the health endpoint in a registration's metadata. Clients can name it there instead of in a check.
const ENDPOINT_KEY: &str = "health_check_endpoint";

/// For faster detection, heartbeats are cheaper.
pub const INTERVAL_MS_MIN: u32 = 1_000;
/// Less frequent checks would be of no use.
pub const INTERVAL_MS_MAX: u32 = 3_600_000;
/// Keeps the default interval short for instances with long leases.
const INTERVAL_MS_DEFAULT_MAX: u32 = 60_000;

pub const TIMEOUT_MS_MIN: u32 = 100;
pub const TIMEOUT_MS_MAX: u32 = 10_000;
pub(crate) const TIMEOUT_MS_DEFAULT: u32 = 5_000;

pub const THRESHOLD_MAX: u32 = 10;
/// An obstacle is no result, so a single one does not replace the last result.
const OBSTACLES_NEEDED: u32 = 3;

/// A node's configuration for checks.
#[derive(Clone, Debug)]
pub struct CheckConfig {
    pub enabled: bool,
    pub allowed: Vec<Network>,
    pub ca: Option<PathBuf>,
}

/// How to check an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub check_type: CheckType,
    pub target: Target,
    /// For `http`: path and query of the health endpoint.
    pub endpoint: Option<Box<str>>,
    /// Whether the instance must prove its health, so that the check fails if it cannot run.
    pub is_required: bool,
    pub options: Options,
    /// For `grpc`.
    pub service: Box<str>,
    pub interval_ms: u32,
    pub timeout_ms: u32,
    pub needed: Thresholds,
    pub renews: bool,
}

/// How to connect, and what to send.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    pub method: ProbeMethod,
    /// Replaces `method`, and adds a body. Never in the checks of a node.
    pub(crate) own_request: Option<Box<(http::Method, bytes::Bytes)>>,
    pub headers: ProbeHeaders,
    pub ignores_redirects: bool,
    pub follows_to_other_ports: bool,
    /// Whether the target is the instance's machine, which the check's URL calls loopback.
    pub replaces_loopback: bool,
    pub tls_skip_verify: bool,
    /// The name in the certificate, if it is not the host of the target.
    pub tls_server_name: Option<Box<str>>,
}

impl Options {
    /// A client's headers go only to the operator's networks. Otherwise a client could send requests of its own making
    /// to any public server that trusts the nodes' addresses.
    pub(crate) fn may_go_to(&self, address: IpAddr, allowed: &[Network]) -> bool {
        self.headers.is_empty() || addresses::is_named(address, allowed)
    }
}

/// Where to connect, from the URL of the instance or of a plain check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// A name or an address, without brackets.
    pub host: Box<str>,
    pub port: u16,
    pub tls: bool,
    /// Host and port as requests name them.
    pub authority: Box<str>,
    /// With the query.
    pub path: Box<str>,
}

/// Why a URL does not fit a type of check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    #[error("is not a URL with a host")]
    NoHost,
    #[error("has no port, and its scheme has no default port")]
    NoPort,
    #[error("must begin with http:// or https:// for a check by http")]
    NotHttp,
    #[error("must begin with grpc://, grpcs://, http:// or https:// for a check by grpc")]
    NotGrpc,
    #[error("must have no user name and no password, because the nodes send none")]
    Credentials,
    #[error("must begin with http://, https://, grpc://, grpcs://, tcp:// or tls://")]
    OtherScheme,
    #[error("is longer than {URL_BYTES_MAX} bytes")]
    TooLong,
    #[error("must begin with /, because it is appended to the instance's url, and have no control character")]
    NotPath,
    #[error("must be a host name or an IP address")]
    NotServerName,
    /// A password becomes a header.
    #[error(transparent)]
    Header(#[from] HeaderError),
}

impl Target {
    /// Whether the host means the machine on which the check runs.
    pub(crate) fn is_local(&self) -> bool {
        match self.host.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
            Ok(ip) => ip.is_loopback() || ip.is_unspecified(),
            Err(_) => self.host.trim_end_matches('.').eq_ignore_ascii_case("localhost"),
        }
    }

    pub fn parse(url: &Url, check_type: CheckType) -> Result<Self, TargetError> {
        let host = url.host_str().filter(|host| !host.is_empty()).ok_or(TargetError::NoHost)?;
        let tls = match (check_type, url.scheme()) {
            (CheckType::Http, "http") | (CheckType::Grpc, "grpc" | "http") | (CheckType::Tcp, _) => false,
            (CheckType::Http, "https") | (CheckType::Grpc, "grpcs" | "https") => true,
            (CheckType::Http, _) => return Err(TargetError::NotHttp),
            (CheckType::Grpc, _) => return Err(TargetError::NotGrpc),
        };
        let port = url.port_or_known_default().or(match url.scheme() {
            "mqtt" => Some(1883),
            "mqtts" => Some(8883),
            _ => None,
        });
        let port = port.ok_or(TargetError::NoPort)?;
        let authority = url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let path = path_of(url);
        Ok(Self { host: bare.into(), port, tls, authority: authority.into(), path: path.into() })
    }

    fn address(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

/// Path and query of a URL, as requests name them.
pub(crate) fn path_of(url: &Url) -> String {
    let path = if url.path().is_empty() { "/" } else { url.path() };
    match url.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    }
}

/// Appends a path to the URL's path. The result cannot lead to another host.
pub(crate) fn append_path(url: &Url, endpoint: &str) -> String {
    let (path, query) = endpoint.split_once('?').map_or((endpoint, None), |(path, query)| (path, Some(query)));
    let mut url = url.clone();
    url.set_path(&format!("{}{path}", url.path().trim_end_matches('/')));
    url.set_query(query);
    path_of(&url)
}

pub fn parse(url: &str) -> Result<Url, TargetError> {
    Url::parse(url).map_err(|_| TargetError::NoHost)
}

/// The type of check if the registration names none.
pub fn default_type(url: &str) -> CheckType {
    let scheme = url.split(':').next().unwrap_or_default().to_ascii_lowercase();
    match scheme.as_str() {
        "http" | "https" => CheckType::Http,
        "grpc" | "grpcs" => CheckType::Grpc,
        _ => CheckType::Tcp,
    }
}

/// Checks whether a URL fits a type of check.
pub fn check_target(url: &str, check_type: CheckType) -> Result<(), TargetError> {
    Target::parse(&parse(url)?, check_type).map(drop)
}

/// Checks whether a plain check can have this URL.
pub fn check_plain_url(url: &str) -> Result<(), TargetError> {
    plain_target(url).map(drop)
}

/// The target of a `GET` for a URL.
pub fn plain_target(url: &str) -> Result<Target, TargetError> {
    let url = parse(url)?;
    let target = Target::parse(&url, CheckType::Http)?;
    let has_credentials = !url.username().is_empty() || url.password().is_some();
    if has_credentials { Err(TargetError::Credentials) } else { Ok(target) }
}

/// The URL to check, and the type of the check. `url` is that of the instance.
pub(crate) fn checked_url<'a>(health_check: &'a HealthCheck, url: &'a str) -> (&'a str, CheckType) {
    match health_check.url.as_deref() {
        Some(own_url) => (own_url, default_type(own_url)),
        None => (url, health_check.check_type.unwrap_or_else(|| default_type(url))),
    }
}

/// What `localhost` means on every machine.
const LOCALHOST: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

const CHECKS_ARE_OFF: &str = "the nodes check no instances: their setting checks is off";

/// Why the nodes may not make a check. None if they may, or if only a DNS query could tell.
pub fn obstacle(config: &CheckConfig, health_check: &HealthCheck, url: &str) -> Option<String> {
    if !config.enabled {
        return Some(CHECKS_ARE_OFF.to_owned());
    }
    let (url, check_type) = checked_url(health_check, url);
    let target = match parse(url).and_then(|url| Target::parse(&url, check_type)) {
        Ok(target) => target,
        Err(error) => return Some(format!("the nodes cannot check {url} by {check_type}: it {error}")),
    };
    address_obstacle(config, &target, &Options::default(), url)
}

/// As [`obstacle`], for a named check.
pub fn probe_obstacle(config: &CheckConfig, probe: &Probe, headers: &ProbeHeaders) -> Option<String> {
    if !config.enabled {
        return Some(CHECKS_ARE_OFF.to_owned());
    }
    match probe.plan(headers.clone()) {
        Ok(plan) => address_obstacle(config, &plan.target, &plan.options, &plan.target.host),
        Err(error) => Some(format!("the URL of the check {error}")),
    }
}

/// The text calls the target `shown`.
fn address_obstacle(config: &CheckConfig, target: &Target, options: &Options, shown: &str) -> Option<String> {
    let mut addresses = match target.host.parse::<IpAddr>() {
        Ok(address) => vec![address],
        Err(_) if target.host.eq_ignore_ascii_case("localhost") => LOCALHOST.to_vec(),
        // A client must not learn which other names lead into private networks.
        Err(_) => return None,
    };
    addresses.retain(|address| addresses::check_address(*address, &config.allowed).is_ok());
    if addresses.is_empty() {
        return Some(format!("the nodes may not connect to {shown}: their setting check_allow does not allow it"));
    }
    let is_refused = !addresses.into_iter().any(|address| options.may_go_to(address, &config.allowed));
    is_refused.then(|| {
        format!("the nodes send no headers and no password to {shown}: their setting check_allow does not name it")
    })
}

/// The time between two checks. `registration_ms` comes from the registration, and `tenant_ms` from the tenant's
/// setting.
pub fn interval_ms(registration_ms: Option<u32>, tenant_ms: Option<u32>, ttl_ms: u32, renews: bool) -> u32 {
    let by_lease = (ttl_ms / 3).clamp(INTERVAL_MS_MIN, INTERVAL_MS_DEFAULT_MAX);
    registration_ms.unwrap_or_else(|| match tenant_ms {
        // The tenant's interval may be too long to renew the lease in time.
        Some(tenant_ms) if renews => tenant_ms.min(by_lease),
        Some(tenant_ms) => tenant_ms,
        None => by_lease,
    })
}

/// The URL of the first check by HTTP that an instance has asked for, as [`Plan::shown_target`] shows it.
pub fn shown_http_target(instance: &Instance) -> Option<String> {
    let plan = |check| Plan::of(check, Some(instance), None, ProbeHeaders::default());
    let mut plans = instance.rare.named_checks().iter().filter_map(plan).chain(Plan::for_instance(instance, None));
    plans.find(|plan| plan.check_type == CheckType::Http).map(|plan| plan.shown_target())
}

impl Plan {
    /// What the nodes do for a check, in any spelling. None if they cannot run it. That of a machine has no instance.
    pub fn of(
        check: &Check,
        instance: Option<&Instance>,
        tenant: Option<TenantChecks>,
        headers: ProbeHeaders,
    ) -> Option<Self> {
        match check.definition.source {
            CheckSource::Registration => Self::for_instance(instance?, tenant),
            CheckSource::Nodes { .. } => Probe::of(&check.definition, instance)?.plan(headers).ok(),
            CheckSource::Reports { .. } | CheckSource::Fixed => None,
        }
    }

    /// For the unnamed check. None if nothing asks for it, or if the instance cannot be checked.
    pub fn for_instance(instance: &Instance, tenant: Option<TenantChecks>) -> Option<Self> {
        let scope = tenant.map_or(CheckScope::Asked, |tenant| tenant.scope);
        if scope == CheckScope::Nobody {
            return None;
        }
        let registration = instance.registration.stored_view();
        let endpoint = endpoint(&registration);
        let health_check: Option<HealthCheck> = match registration.extras.health_check {
            // The node that received the registration has validated this text.
            Some(text) => serde_json::from_str(text).ok(),
            None if endpoint.is_some() || scope == CheckScope::All => Some(HealthCheck::default()),
            None => None,
        };
        let health_check = health_check?;
        let (tenant_ms, renews) = (tenant.and_then(|tenant| tenant.interval_ms), health_check.renews == Some(true));
        let default_ms = interval_ms(None, tenant_ms, registration.ttl_ms, renews);
        Self::for_health_check(health_check, registration.url, endpoint, default_ms).ok()
    }

    /// `url` is that of the instance, and `endpoint` is from its metadata.
    pub(crate) fn for_health_check(
        health_check: HealthCheck,
        url: &str,
        endpoint: Option<&str>,
        default_interval_ms: u32,
    ) -> Result<Self, TargetError> {
        let (url, check_type) = checked_url(&health_check, url);
        let url = parse(url)?;
        let target = Target::parse(&url, check_type)?;
        let HealthCheck {
            check_type: _,
            url: own_url,
            path,
            service,
            interval_ms,
            timeout_ms,
            passes_needed,
            failures_needed,
            renews,
        } = health_check;
        let endpoint: Option<Box<str>> = if own_url.is_some() {
            Some(target.path.clone())
        } else {
            let path = path.as_deref().or(endpoint).filter(|_| check_type == CheckType::Http);
            path.map(|path| append_path(&url, path).into())
        };
        let renews = renews.unwrap_or(false);
        Ok(Self {
            check_type,
            target,
            endpoint,
            is_required: false,
            options: Options { follows_to_other_ports: true, ..Options::default() },
            service: service.unwrap_or_default().into(),
            interval_ms: interval_ms.unwrap_or(default_interval_ms),
            timeout_ms: timeout_ms.unwrap_or(TIMEOUT_MS_DEFAULT),
            needed: Thresholds {
                passes: passes_needed.unwrap_or(1),
                failures: failures_needed.unwrap_or(1),
                obstacles: failures_needed.unwrap_or(OBSTACLES_NEEDED),
            },
            renews,
        })
    }

    /// What the check requests first, for every reader of the instance. It lacks the query, which may have a secret.
    pub fn shown_target(&self) -> String {
        let ([plain, secure], path) = match self.check_type {
            CheckType::Http => (["http", "https"], self.endpoint.as_deref().unwrap_or(&self.target.path)),
            CheckType::Grpc => (["grpc", "grpcs"], ""),
            CheckType::Tcp => (["tcp", "tls"], ""),
        };
        let scheme = if self.target.tls { secure } else { plain };
        format!("{scheme}://{}{}", self.target.address(), path.split_once('?').map_or(path, |(path, _)| path))
    }

    /// What a user must know if the check gets no connection, although its URL works on the instance's machine.
    pub fn failure_hint(&self) -> Option<String> {
        let host = &self.target.host;
        let is_localhost =
            host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip| LOCALHOST.contains(&ip));
        (self.options.replaces_loopback && !is_localhost).then(|| {
            let address = self.target.address();
            format!(
                "the nodes tried {address}; if the service listens only on loopback, check it by `rollcall sync files` \
                 on its machine"
            )
        })
    }
}

/// The health endpoint in the metadata. Ignores values that are not a path, because clients can use metadata freely.
fn endpoint<'a>(registration: &RegistrationView<'a>) -> Option<&'a str> {
    let Some(MetadataValue::Text(endpoint)) = registration.metadata.get(ENDPOINT_KEY) else { return None };
    let is_path = endpoint.starts_with('/') && default_type(registration.url) == CheckType::Http;
    is_path.then_some(endpoint)
}

#[cfg(test)]
mod tests {
    use rollcall_registry::registration::JsonText;
    use rollcall_registry::{
        InstanceId, LeaseId, Metadata, RareFields, Registration, Revision, ServiceName, Status, TenantId, WallTime,
    };

    use super::*;

    fn plan(
        url: &str,
        metadata: &[(&str, &str)],
        health_check: Option<&str>,
        tenant: Option<TenantChecks>,
    ) -> Option<Plan> {
        let (id, name) = (InstanceId::parse("a").unwrap(), ServiceName::parse("n").unwrap());
        let mut registration = Registration::new(id, name, url, 30_000);
        registration.metadata = Metadata::new(metadata.iter().map(|(key, text)| (*key, MetadataValue::Text(text))));
        registration.extras.health_check = health_check.map(|text| JsonText(text.into()));
        let instance = Instance {
            tenant: TenantId::parse("t").unwrap(),
            registration: registration.pack(),
            rare: RareFields::default(),
            reported_status: Status::Active,
            presence: rollcall_registry::Presence::Present,
            lease: LeaseId(1),
            revision: Revision(1),
            created_revision: Revision(1),
            registered_at: WallTime(0),
        };
        Plan::for_instance(&instance, tenant)
    }

    fn tenant(scope: CheckScope) -> Option<TenantChecks> {
        Some(TenantChecks { scope, interval_ms: Some(20_000) })
    }

    #[test]
    fn checks_run_only_on_request() {
        assert_eq!(plan("http://a:1", &[], None, None), None);
        assert_eq!(plan("http://a:1", &[("health", "/x")], None, tenant(CheckScope::Asked)), None);
        assert!(plan("http://a:1", &[(ENDPOINT_KEY, "/x")], None, None).is_some());
        assert!(plan("http://a:1", &[], Some("{}"), None).is_some());
        assert!(plan("http://a:1", &[], None, tenant(CheckScope::All)).is_some());
        assert_eq!(plan("http://a:1", &[(ENDPOINT_KEY, "/x")], Some("{}"), tenant(CheckScope::Nobody)), None);
        // Metadata without a path ask for no check. Neither does a path for a server without HTTP.
        for (url, endpoint) in
            [("http://a:1", "health"), ("http://a:1", "http://b/x"), ("http://a:1", "@b/"), ("grpc://a:1", "/x")]
        {
            assert_eq!(plan(url, &[(ENDPOINT_KEY, endpoint)], None, None), None, "{endpoint}");
        }
        assert_eq!(plan("urn:x", &[], None, tenant(CheckScope::All)), None, "the URL has no address");
    }

    #[test]
    fn url_determines_check_type_and_target() {
        for (url, check_type, host, port, tls, authority) in [
            ("http://a", CheckType::Http, "a", 80, false, "a"),
            ("https://user:secret@A.example:8443/x", CheckType::Http, "a.example", 8443, true, "a.example:8443"),
            ("http://[::1]:9000/", CheckType::Http, "::1", 9000, false, "[::1]:9000"),
            ("http://0x7f.1/", CheckType::Http, "127.0.0.1", 80, false, "127.0.0.1"),
            ("grpc://a:50051", CheckType::Grpc, "a", 50051, false, "a:50051"),
            ("grpcs://a:50051", CheckType::Grpc, "a", 50051, true, "a:50051"),
            ("ws://a/socket", CheckType::Tcp, "a", 80, false, "a"),
            ("mqtt://a", CheckType::Tcp, "a", 1883, false, "a"),
            ("klp://a:7", CheckType::Tcp, "a", 7, false, "a:7"),
        ] {
            let plan = plan(url, &[], Some("{}"), None).unwrap_or_else(|| panic!("{url}"));
            assert_eq!(plan.check_type, check_type, "{url}");
            let Target { host: found, port: at, tls: secure, authority: named, .. } = plan.target;
            assert_eq!((&*found, at, secure, &*named), (host, port, tls, authority), "{url}");
        }
        assert_eq!(check_target("klp://a", CheckType::Tcp), Err(TargetError::NoPort));
        assert_eq!(check_target("urn:x", CheckType::Tcp), Err(TargetError::NoHost));
        assert_eq!(check_target("ws://a", CheckType::Http), Err(TargetError::NotHttp));
        assert_eq!(check_target("ws://a", CheckType::Grpc), Err(TargetError::NotGrpc));
    }

    #[test]
    fn endpoint_path_stays_on_the_same_host() {
        for (url, endpoint, expected) in [
            ("http://a:1", "/health", "/health"),
            ("http://a:1/base/", "/health?deep=1", "/base/health?deep=1"),
            ("http://a:1/base?x=1#y", "/health", "/base/health"),
            ("http://a:1", "//b/health", "//b/health"),
            ("http://a:1", "/a b\u{e9}", "/a%20b%C3%A9"),
            ("http://a:1/base", "/../../x", "/x"),
        ] {
            let by_metadata = plan(url, &[(ENDPOINT_KEY, endpoint)], None, None).unwrap();
            assert_eq!((by_metadata.endpoint.as_deref(), &*by_metadata.target.host), (Some(expected), "a"));
        }
        let named = plan("http://a:1", &[(ENDPOINT_KEY, "/m")], Some(r#"{"path":"/p"}"#), None).unwrap();
        assert_eq!(named.endpoint.as_deref(), Some("/p"));
        let tcp = plan("http://a:1", &[(ENDPOINT_KEY, "/m")], Some(r#"{"type":"tcp"}"#), None).unwrap();
        assert_eq!(tcp.endpoint, None);
    }

    #[test]
    fn plain_check_has_its_own_url() {
        // The instance's URL and metadata play no part.
        let check = r#"{"url":"https://B.example:8443/ready?deep=1#x"}"#;
        let own = plan("urn:x", &[(ENDPOINT_KEY, "/m")], Some(check), None).unwrap();
        assert_eq!((own.check_type, own.is_required, own.target.tls), (CheckType::Http, false, true));
        assert_eq!((&*own.target.authority, own.endpoint.as_deref()), ("b.example:8443", Some("/ready?deep=1")));
        assert_eq!(own.needed, Thresholds { passes: 1, failures: 1, obstacles: 3 }, "one result decides");
        assert_eq!((own.interval_ms, own.timeout_ms), (10_000, 5_000));

        let check = r#"{"url":"http://b","passes_needed":2,"failures_needed":4,"renews":true}"#;
        let own = plan("grpc://a:1", &[], Some(check), None).unwrap();
        assert_eq!((own.needed.passes, own.needed.failures, own.needed.obstacles), (2, 4, 4));
    }

    #[test]
    fn plain_check_needs_a_web_url_without_credentials() {
        assert_eq!(check_plain_url("http://a:8080/health"), Ok(()));
        assert_eq!(check_plain_url("https://[::1]/"), Ok(()));
        assert_eq!(check_plain_url("/health"), Err(TargetError::NoHost));
        assert_eq!(check_plain_url("grpc://a:1"), Err(TargetError::NotHttp));
        for url in ["http://user@a/", "http://user:secret@a/", "http://:secret@a/"] {
            assert_eq!(check_plain_url(url), Err(TargetError::Credentials), "{url}");
        }
    }

    #[test]
    fn obstacle_names_the_setting_but_no_address() {
        let config = |enabled, allowed: &[&str]| CheckConfig {
            enabled,
            allowed: allowed.iter().map(|network| network.parse().unwrap()).collect(),
            ca: None,
        };
        let (none, loopback) = (config(true, &[]), config(true, &["127.0.0.0/8"]));
        let plain = |url: &str| HealthCheck { url: Some(url.to_owned()), ..HealthCheck::default() };
        let refused = obstacle(&none, &plain("http://0x7f.1:8080/h"), "http://a").unwrap();
        assert!(refused.contains("check_allow") && refused.contains("http://0x7f.1:8080/h"), "{refused}");
        assert!(!refused.contains("127.0.0.1"), "{refused}");
        assert_eq!(obstacle(&loopback, &plain("http://0x7f.1:8080/h"), "http://a"), None);
        let local = plain("http://localhost:8080/h");
        let refused = obstacle(&none, &local, "http://a").unwrap();
        assert!(refused.contains("http://localhost:8080/h") && !refused.contains("127.0.0.1"), "{refused}");
        assert_eq!(obstacle(&loopback, &local, "http://a"), None);
        // Only a DNS query could tell.
        assert_eq!(obstacle(&none, &plain("http://db.internal/"), "http://127.0.0.1"), None);
        // Without its own URL, the check connects to the instance.
        let by_path = HealthCheck { path: Some("/h".to_owned()), ..HealthCheck::default() };
        assert!(obstacle(&none, &by_path, "http://[::1]:80").is_some_and(|text| text.contains("http://[::1]:80")));
        assert!(obstacle(&none, &by_path, "klp://a").is_some_and(|text| text.contains("has no port")));
        let off = config(false, &[]);
        assert!(obstacle(&off, &by_path, "http://a").is_some_and(|text| text.contains("checks is off")));
    }

    #[test]
    fn interval_comes_from_registration_tenant_or_lease() {
        let plan_with = |health_check: &str, tenant| plan("http://a:1", &[], Some(health_check), tenant).unwrap();
        assert_eq!(plan_with("{}", None).interval_ms, 10_000);
        assert_eq!(plan_with("{}", tenant(CheckScope::Asked)).interval_ms, 20_000);
        assert_eq!(plan_with(r#"{"interval_ms":7000}"#, tenant(CheckScope::All)).interval_ms, 7_000);
        assert_eq!(plan_with(r#"{"renews":true}"#, tenant(CheckScope::All)).interval_ms, 10_000);
        assert_eq!(interval_ms(None, None, 86_400_000, false), 60_000);
        assert_eq!(interval_ms(None, None, 1_000, false), 1_000);
        let plan = plan_with(r#"{"timeout_ms":700,"passes_needed":1,"failures_needed":4,"renews":true}"#, None);
        assert_eq!((plan.timeout_ms, plan.needed.passes, plan.needed.failures, plan.renews), (700, 1, 4, true));
    }
}

//! Checks that a program runs on its own machine, without a node.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use rollcall_api::{CheckType, HealthCheck, NamedCheckRequest, build};
use rollcall_limiter::Priority;
use rollcall_registry::{TenantId, Verdict};

use crate::attempt;
use crate::connector::{Connector, FetchError, RequestError};
use crate::dial::{DialLimits, Dialer};
use crate::finding::Obstacle;
use crate::headers::ProbeHeaders;
use crate::plan::{Plan, TargetError, checked_url, parse, plain_target};
use crate::probe::{INTERVAL_MS_DEFAULT, Probe, ProbeMethod, take_credentials};
use crate::verdict::{Streak, Thresholds};

/// One check, ready to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalProbe(Box<Plan>);

impl LocalProbe {
    /// The owner of a machine may send any method and body, which a node's clients may not.
    pub fn new(probe: &Probe, headers: ProbeHeaders, method: Method, body: Bytes) -> Result<Self, TargetError> {
        let mut plan = probe.plan(headers)?;
        plan.options.own_request = Some(Box::new((method, body)));
        Ok(Self(Box::new(plan)))
    }

    /// Unlike at a node, the check is required, and HTTP without a path only connects. A file may also have a
    /// password, a check's `url` of any scheme, and a path without its first slash.
    pub fn for_health_check(mut check: HealthCheck, url: &str, endpoint: Option<&str>) -> Result<Self, TargetError> {
        check.path = check.path.as_deref().or(endpoint).map(|path| format!("/{}", path.trim_start_matches('/')));
        let mut checked = parse(checked_url(&check, url).0)?;
        let asks_for_tls = check.url.is_some() && checked.scheme() == "tls";
        let mut plan = Plan { is_required: true, ..Plan::for_health_check(check, url, None, INTERVAL_MS_DEFAULT)? };
        match (plan.check_type, &plan.endpoint) {
            (CheckType::Http, Some(_)) => take_credentials(&mut checked, &mut plan.options.headers)?,
            (CheckType::Http | CheckType::Tcp, _) => {
                (plan.check_type, plan.target.tls) = (CheckType::Tcp, asks_for_tls)
            }
            (CheckType::Grpc, _) => {}
        }
        Ok(plan.into())
    }

    pub fn plan(&self) -> &Plan {
        &self.0
    }

    /// The same request by the nodes, without its times and thresholds. A loopback address means the machine `host`.
    pub fn for_nodes(&self, host: &str) -> Result<NamedCheckRequest, &'static str> {
        let Plan { check_type, target, endpoint, options, service, .. } = self.plan();
        let method = match options.own_request.as_deref().filter(|_| *check_type == CheckType::Http) {
            Some((_, body)) if !body.is_empty() => return Err("the nodes send no `body`"),
            Some((method, _)) => method.as_str().parse().map_err(|_| "the nodes send only GET and HEAD")?,
            None => options.method,
        };
        let scheme = match (check_type, target.tls) {
            (CheckType::Http, tls) => ["http", "https"][usize::from(tls)],
            (CheckType::Grpc, tls) => ["grpc", "grpcs"][usize::from(tls)],
            (CheckType::Tcp, tls) => ["tcp", "tls"][usize::from(tls)],
        };
        let host = if target.is_local() { host } else { &target.host }.trim_matches(['[', ']']);
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let path = endpoint.as_deref().filter(|_| *check_type == CheckType::Http).unwrap_or_default();
        let headers = options.headers.to_map();
        let values = |name| headers.get_all(name).iter().map(|it| String::from_utf8_lossy(it.as_bytes()));
        let texts = headers.keys().map(|name| (name.to_string(), Vec::from_iter(values(name)).join(", ")));
        Ok(build!(NamedCheckRequest {
            url: format!("{scheme}://{host}:{}{path}", target.port),
            method: (method == ProbeMethod::Head).then(|| "HEAD".to_owned()),
            headers: (!headers.is_empty()).then(|| texts.collect()),
            follows_redirects: (options.ignores_redirects && *check_type == CheckType::Http).then_some(false),
            service: (!service.is_empty()).then(|| service.to_string()),
            tls_skip_verify: (options.tls_skip_verify && target.tls).then_some(true),
            tls_server_name: options.tls_server_name.as_deref().filter(|_| target.tls).map(str::to_owned),
        }))
    }
}

impl From<Plan> for LocalProbe {
    fn from(plan: Plan) -> Self {
        Self(Box::new(plan))
    }
}

/// Connects to any address, except those of clouds' metadata services.
pub struct LocalProber(Dialer);

impl Default for LocalProber {
    fn default() -> Self {
        Self(Dialer::new(
            &["0.0.0.0/0", "::/0"].map(|all| all.parse().expect("a network")),
            None,
            DialLimits::default(),
        ))
    }
}

fn tenant() -> TenantId {
    TenantId::parse("local").expect("a valid name")
}

impl LocalProber {
    /// For requests to the server of an `http` or `https` URL.
    pub async fn connector(
        &self,
        url: &str,
        headers: ProbeHeaders,
        timeout: Duration,
    ) -> Result<Connector, FetchError> {
        Ok(self
            .0
            .connector(&tenant(), Priority::Highest, &plain_target(url)?, headers, attempt::ms(timeout))
            .await
            .map_err(RequestError)?)
    }

    /// For a check that the caller runs itself. Never empty.
    pub async fn resolve(&self, host: &str, timeout: Duration) -> Result<Vec<IpAddr>, Obstacle> {
        Ok(self.0.resolve(&tenant(), Priority::Highest, host, attempt::ms(timeout)).await?.addresses)
    }

    /// Returns the result, and its cause unless it is healthy. A check that cannot run has failed, unless the cause is in
    /// this process or its name servers: then there is no result.
    pub async fn run(&self, LocalProbe(plan): &LocalProbe, timeout: Duration) -> Option<(Verdict, String)> {
        let plan = Plan { timeout_ms: attempt::ms(timeout), ..Plan::clone(plan) };
        match attempt::run(&self.0, &tenant(), Priority::Highest, &plan).await {
            Ok(finding) => Some((
                finding.result,
                finding.faults().next().map(|(_, fault)| fault.to_string()).unwrap_or_default(),
            )),
            Err(obstacle) if obstacle.is_inconclusive() => None,
            Err(obstacle) => Some((Verdict::Error, format!("cannot connect: {}", obstacle.reason()))),
        }
    }
}

/// The verdict of one check, which changes only after enough results in a row.
#[derive(Clone, Copy, Debug)]
pub struct LocalVerdict {
    streak: Streak,
    needed: Thresholds,
    current: Option<Verdict>,
}

impl LocalVerdict {
    pub fn new(passes: u32, failures: u32) -> Self {
        let needed = Thresholds { passes, failures, obstacles: u32::MAX };
        Self { streak: Streak::default(), needed, current: None }
    }

    /// Returns the new verdict, if this result changes it.
    pub fn add(&mut self, result: Verdict) -> Option<Verdict> {
        self.streak.add(result);
        self.streak.verdict(self.current, self.needed).inspect(|verdict| self.current = Some(*verdict))
    }
}

//! Translates the checks that clients register into named checks of the registry.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use axum::http::StatusCode;
use rollcall_check::go_duration::whole_ms;
use rollcall_node::checks::{
    INTERVAL_MS_MAX, INTERVAL_MS_MIN, Probe, ProbeHeaders, ProbeMethod, THRESHOLD_MAX, TIMEOUT_MS_MAX,
    TIMEOUT_MS_MIN, check_server_name,
};
use rollcall_node::{Address, Host, Node};
use rollcall_registry::health::checks::{CHECK_ID_BYTES_MAX, CHECK_TEXT_BYTES_MAX, CHECKS_MAX};
use rollcall_registry::{CheckDefinition, CheckSecret, CheckSource, CheckState, NewCheck, ids};
use serde_json::Value;

use super::agent::SERVICE_CHECK;
use super::body::{Members, duration, has_value, parse_duration, text};
use super::document::{CheckKind, CheckStatus};
use super::registration::{Rules, parse_host};
use super::status::check_name;
use super::view::host_text;
use crate::http::{Failure, Faults, Fields};
use crate::registration::REAP_AFTER_MS_MAX;

/// A few slow checks must not remove a service.
const CHECKED_LEASE_MS_MIN: u32 = 30_000;

/// Consul's floor for `DeregisterCriticalServiceAfter`. Services that start slowly rely on it.
const REMOVE_AFTER_MS_MIN: u32 = 60_000;

/// Members that ask for something that nodes cannot do.
const UNSUPPORTED: [(&str, &str); 11] = [
    ("Args", NO_PROGRAMS),
    ("ScriptArgs", NO_PROGRAMS),
    ("Script", NO_PROGRAMS),
    ("Shell", NO_PROGRAMS),
    ("DockerContainerID", NO_PROGRAMS),
    ("OSService", NO_PROGRAMS),
    ("AliasNode", "is not supported: checks do not depend on each other"),
    ("AliasService", "is not supported: checks do not depend on each other"),
    ("H2PING", ONLY_KINDS),
    ("UDP", ONLY_KINDS),
    ("Body", "is not supported: nodes send GET or HEAD, without a body"),
];

const NO_PROGRAMS: &str =
    "is not supported: no Consul agent runs on the machine of the service. Use TTL, HTTP, TCP or GRPC";
const ONLY_KINDS: &str = "is not supported: use TTL, HTTP, TCP or GRPC";

const MEMBERS: Members = Members {
    read: &[
        "ID",
        "CheckID",
        "ServiceID",
        "Name",
        "Notes",
        "Status",
        "TTL",
        "HTTP",
        "Method",
        "Header",
        "DisableRedirects",
        "TCP",
        "TCPUseTLS",
        "GRPC",
        "GRPCUseTLS",
        "TLSSkipVerify",
        "TLSServerName",
        "Interval",
        "Timeout",
        "SuccessBeforePassing",
        "FailuresBeforeCritical",
        "DeregisterCriticalServiceAfter",
        "Args",
        "ScriptArgs",
        "Script",
        "Shell",
        "DockerContainerID",
        "OSService",
        "AliasNode",
        "AliasService",
        "H2PING",
        "UDP",
        "Body",
    ],
    ignored: &["FailuresBeforeWarning", "H2PingUseTLS", "OutputMaxSize", "Token", "Namespace", "Partition"],
};

/// One check, as a client sends it.
#[derive(Debug)]
pub(super) struct GivenCheck {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) notes: String,
    /// Before the first report or result.
    pub(super) status: Option<CheckStatus>,
    pub(super) source: Source,
    pub(super) remove_after_ms: Option<u32>,
}

#[derive(Debug)]
pub(super) enum Source {
    Reports { ttl_ms: u32 },
    Nodes(Box<Probe>, ProbeHeaders),
}

impl GivenCheck {
    pub(super) fn ttl_ms(&self) -> Option<u32> {
        match self.source {
            Source::Reports { ttl_ms } => Some(ttl_ms),
            Source::Nodes(..) => None,
        }
    }

    /// Fails if the nodes may not make the check. Loopback means `host`, where a Consul agent would be.
    pub(super) fn aim(&mut self, node: &Node, caller: IpAddr, host: &Host) -> Result<(), Failure> {
        let Source::Nodes(probe, headers) = &mut self.source else { return Ok(()) };
        // Programs on one machine can play several, each with its own address in 127.0.0.0/8.
        let is_local = if caller.is_loopback() { is_localhost } else { is_loopback };
        // The node runs on the client's machine, where the URL may be open on loopback only.
        let is_here = is_localhost(&Host::Ip(caller))
            && !is_loopback(host)
            && CheckKind::of(probe) == CheckKind::Http
            && node.probe_obstacle(probe, headers).is_none();
        if !is_here && Address::parse(&probe.url).is_some_and(|target| is_local(&target.host)) {
            let is_elsewhere = is_loopback(host) && !caller.is_loopback();
            probe.on_machine(&if is_elsewhere { caller.to_string() } else { host_text(host) });
        }
        let obstacle = node.probe_obstacle(probe, headers);
        obstacle.map_or(Ok(()), |obstacle| Err(Failure::new(StatusCode::BAD_REQUEST, "check_refused", obstacle)))
    }

    /// With `reap_after_ms`, the check removes a service that has ended, although the client did not ask for that.
    pub(super) fn for_registry(&self, reap_after_ms: Option<u32>) -> NewCheck {
        let (source, secret, lease_ms) = match &self.source {
            Source::Reports { ttl_ms } => (CheckSource::Reports { ttl_ms: *ttl_ms }, None, *ttl_ms),
            Source::Nodes(probe, headers) => {
                let source = CheckSource::Nodes { spec: probe.to_json().into() };
                (source, headers.to_text().map(CheckSecret::new), checked_lease_ms(probe))
            }
        };
        let remove_after_ms = self.remove_after_ms.or(reap_after_ms.map(|ms| ms.saturating_add(lease_ms)));
        NewCheck {
            definition: CheckDefinition { remove_after_ms, ..definition(&self.id, &self.name, &self.notes, source) },
            secret,
            first: self.status.map_or(CheckState::Unchecked, CheckStatus::to_state),
            output: Box::default(),
        }
    }
}

/// Cuts the texts that only people read, because Consul has no limit for them.
pub(super) fn definition(id: &str, name: &str, notes: &str, source: CheckSource) -> CheckDefinition {
    let cut = |text: &str, bytes_max| text[..text.floor_char_boundary(bytes_max)].into();
    let (name, notes) = (cut(name, CHECK_ID_BYTES_MAX), cut(notes, CHECK_TEXT_BYTES_MAX));
    CheckDefinition { id: id.into(), name, notes, source, remove_after_ms: None }
}

/// The checks of one registration. With a TTL among them, the lease removes a service that has ended.
pub(super) fn for_registry(checks: &[GivenCheck], reap_after_ms: u32) -> Vec<NewCheck> {
    let reap_after_ms = checks.iter().all(|check| check.ttl_ms().is_none()).then_some(reap_after_ms);
    checks.iter().map(|check| check.for_registry(reap_after_ms)).collect()
}

/// How long a check by the nodes must fail until its service counts as ended.
fn checked_lease_ms(probe: &Probe) -> u32 {
    probe.interval_ms.saturating_mul(3).max(CHECKED_LEASE_MS_MIN)
}

fn is_localhost(host: &Host) -> bool {
    match host {
        Host::Ip(ip) => ip.is_unspecified() || ip.to_canonical() == Ipv4Addr::LOCALHOST || *ip == Ipv6Addr::LOCALHOST,
        Host::Name(name) => name.trim_end_matches('.').eq_ignore_ascii_case("localhost"),
    }
}

pub(super) fn is_loopback(host: &Host) -> bool {
    is_localhost(host) || matches!(host, Host::Ip(ip) if ip.is_loopback())
}

/// Takes `Check` and `Checks`, each with its path.
pub(super) fn take_all(fields: &mut Fields<'_>) -> Vec<(String, Value)> {
    let single = fields.take("Check").map(|check| (fields.path("Check"), check));
    let listed = fields.list("Checks", CHECKS_MAX).unwrap_or_default().into_iter().enumerate();
    let listed = listed.map(|(n, check)| (fields.path(&format!("Checks[{n}]")), check));
    single.into_iter().chain(listed).filter(|(_, check)| has_value(check)).collect()
}

/// Takes the checks of a service with this ID and name.
pub(super) fn take(fields: &mut Fields<'_>, [id, name]: [&str; 2], rules: &Rules) -> Vec<GivenCheck> {
    let given = take_all(fields);
    let is_only = given.len() == 1;
    let mut checks: Vec<GivenCheck> = Vec::with_capacity(given.len());
    for ((path, check), n) in given.into_iter().zip(1..) {
        let Some(mut fields) = MEMBERS.open(path, check, fields.faults) else { continue };
        let unnamed = if is_only { format!("{SERVICE_CHECK}{id}") } else { format!("{SERVICE_CHECK}{id}:{n}") };
        let id = take_id(&mut fields, "CheckID").unwrap_or(unnamed);
        let name = text(&mut fields, "Name").unwrap_or_else(|| check_name(name));
        // As in Consul, the last one with an ID counts.
        checks.retain(|known| known.id != id);
        checks.extend(given_check(&mut fields, id, name, rules));
    }
    checks
}

/// Parses the body of `check/register`: a check, and the ID of its service.
pub(super) fn parse(body: Value, rules: &Rules) -> Result<(GivenCheck, Option<String>), Faults> {
    let mut faults = Faults::default();
    let parsed = MEMBERS.open(String::new(), body, &mut faults).and_then(|mut fields| {
        let name = fields.required("Name", |name| ids::check_name(name, CHECK_ID_BYTES_MAX)).unwrap_or_default();
        let id =
            take_id(&mut fields, "ID").or_else(|| take_id(&mut fields, "CheckID")).unwrap_or_else(|| name.clone());
        Some((given_check(&mut fields, id, name, rules)?, text(&mut fields, "ServiceID")))
    });
    parsed.filter(|_| faults.is_empty()).ok_or(faults)
}

pub(super) fn take_id(fields: &mut Fields<'_>, member: &str) -> Option<String> {
    let id = text(fields, member)?;
    if let Err(error) = ids::check_name(&id, CHECK_ID_BYTES_MAX) {
        fields.fault(member, error.to_string());
    }
    Some(id)
}

pub(super) fn take_status(fields: &mut Fields<'_>) -> Option<CheckStatus> {
    let status = CheckStatus::parse(&text(fields, "Status")?);
    if status.is_none() {
        fields.fault("Status", "must be passing, warning or critical");
    }
    status
}

fn given_check(fields: &mut Fields<'_>, id: String, name: String, rules: &Rules) -> Option<GivenCheck> {
    for (member, reason) in UNSUPPORTED {
        if fields.take(member).as_ref().is_some_and(has_value) {
            fields.fault(member, reason);
        }
    }
    let (status, notes) = (take_status(fields), text(fields, "Notes").unwrap_or_default());
    let remove_after_ms = duration(fields, "DeregisterCriticalServiceAfter")
        .map(|after| whole_ms(after).clamp(REMOVE_AFTER_MS_MIN, REAP_AFTER_MS_MAX));
    let ttl_ms = duration(fields, "TTL").map(whole_ms);
    let source = match (ttl_ms, ["HTTP", "TCP", "GRPC"].map(|member| text(fields, member))) {
        (Some(ttl_ms), [None, None, None]) => {
            if ttl_ms > rules.limits.ttl_ms_max {
                fields.fault("TTL", format!("is {ttl_ms} ms, at most {} are allowed", rules.limits.ttl_ms_max));
            }
            Source::Reports { ttl_ms: ttl_ms.max(rules.limits.ttl_ms_min) }
        }
        // As in Consul, the first of these kinds counts.
        (None, [Some(url), _, _]) => http_check(fields, &url)?,
        (None, [None, Some(address), _]) => {
            let scheme = if flag(fields, "TCPUseTLS") { "tls" } else { "tcp" };
            Source::Nodes(probe_at(fields, "TCP", scheme, &address)?, ProbeHeaders::default())
        }
        (None, [None, None, Some(target)]) => {
            let (address, service) = target.split_once('/').unwrap_or((&target, ""));
            let scheme = if flag(fields, "GRPCUseTLS") { "grpcs" } else { "grpc" };
            let mut probe = probe_at(fields, "GRPC", scheme, address)?;
            probe.service = service.to_owned();
            Source::Nodes(probe, ProbeHeaders::default())
        }
        (None, [None, None, None]) => {
            // The other faults may be the reason.
            if fields.faults.is_empty() {
                fields.fault("TTL", "is required, or HTTP, TCP or GRPC");
            }
            return None;
        }
        (Some(_), _) => {
            fields.fault("TTL", "cannot be combined with HTTP, TCP or GRPC in one check: use Checks");
            return None;
        }
    };
    Some(GivenCheck { id, name, notes, status, source, remove_after_ms })
}

fn flag(fields: &mut Fields<'_>, member: &str) -> bool {
    let value = fields.take(member).filter(has_value);
    if value.as_ref().is_some_and(|value| !value.is_boolean()) {
        fields.fault(member, "must be true or false");
    }
    value.is_some()
}

fn http_check(fields: &mut Fields<'_>, url: &str) -> Option<Source> {
    let mut headers = headers(fields);
    let method = text(fields, "Method")
        .and_then(|text| text.parse::<ProbeMethod>().map_err(|error| fields.fault("Method", error.to_string())).ok());
    let mut probe = probe(fields, "HTTP", url, &mut headers)?;
    if CheckKind::of(&probe) != CheckKind::Http {
        fields.fault("HTTP", "must begin with http:// or https://");
    }
    probe.method = method.unwrap_or_default();
    probe.follows_redirects = fields.take("DisableRedirects") != Some(Value::Bool(true));
    Some(Source::Nodes(probe, headers))
}

/// The faults repeat no header, because headers hold secrets.
fn headers(fields: &mut Fields<'_>) -> ProbeHeaders {
    const RULE: &str = "must be an object with a list of strings for each name";
    let mut headers = ProbeHeaders::default();
    let added = match fields.take("Header").filter(has_value) {
        None => Ok(()),
        Some(Value::Object(members)) => {
            members.iter().filter(|(_, values)| !values.is_null()).try_for_each(|(name, values)| {
                let values = values.as_array().map_or(std::slice::from_ref(values), Vec::as_slice);
                values.iter().try_for_each(|value| {
                    headers.add(name, value.as_str().ok_or(RULE)?).map_err(|error| error.to_string())
                })
            })
        }
        Some(_) => Err(RULE.to_owned()),
    };
    if let Err(message) = added {
        fields.fault("Header", message);
    }
    headers
}

/// `address` is `HOST:PORT`. As in Go, an empty host is `localhost`.
fn probe_at(fields: &mut Fields<'_>, member: &str, scheme: &str, address: &str) -> Option<Box<Probe>> {
    let url = address.rsplit_once(':').and_then(|(host, port)| {
        let host = parse_host(if host.is_empty() { "localhost" } else { host })?;
        Some(format!("{scheme}://{host}:{}", port.parse::<u16>().ok()?))
    });
    if url.is_none() {
        fields.fault(member, "must be HOST:PORT");
    }
    probe(fields, member, &url?, &mut ProbeHeaders::default())
}

/// Times and counts beyond the nodes' limits become the nearest possible ones.
fn probe(fields: &mut Fields<'_>, member: &str, url: &str, headers: &mut ProbeHeaders) -> Option<Box<Probe>> {
    let probe = Probe::new(url, headers).map_err(|error| fields.fault(member, error.to_string())).ok();
    let interval = fields.take("Interval").as_ref().map_or(Ok(None), parse_duration);
    match &interval {
        Ok(Some(_)) => {}
        Ok(None) => fields.missing("Interval"),
        Err(error) => fields.fault("Interval", error.to_string()),
    }
    let mut probe = probe?;
    // Consul's default is our maximum.
    probe.timeout_ms =
        duration(fields, "Timeout").map_or(TIMEOUT_MS_MAX, whole_ms).clamp(TIMEOUT_MS_MIN, TIMEOUT_MS_MAX);
    [probe.passes_needed, probe.failures_needed] = ["SuccessBeforePassing", "FailuresBeforeCritical"]
        .map(|member| fields.number(member, 0, u32::MAX).unwrap_or(1).clamp(1, THRESHOLD_MAX));
    probe.tls_skip_verify = flag(fields, "TLSSkipVerify");
    probe.tls_server_name = text(fields, "TLSServerName");
    if let Some(Err(error)) = probe.tls_server_name.as_deref().map(check_server_name) {
        fields.fault("TLSServerName", error.to_string());
    }
    probe.interval_ms = whole_ms(interval.ok()??).clamp(INTERVAL_MS_MIN, INTERVAL_MS_MAX);
    Some(Box::new(probe))
}

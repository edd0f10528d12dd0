//! A check as Consul's files define it, with Consul's defaults.

use std::time::Duration;

use http::Method;
use jiff::SignedDuration;
use rollcall_check::{LocalProbe, Probe, ProbeHeaders, TIMEOUT_MS_MIN, check_server_name, go_duration};
use rollcall_client::api::{Address, Host, Status};

use super::check::{Check, Kind, Routine, Test};
use super::tree::{Fault, Object};

/// Those from `id` on have no effect.
const KEYS: &str = "http method header body disable_redirects tcp tcp_use_tls udp grpc grpc_use_tls tls_skip_verify \
    tls_server_name args script_args script shell docker_container_id alias_service alias_node ttl h2ping os_service \
    service_id status interval timeout success_before_passing failures_before_critical \
    id check_id name notes token namespace partition output_max_size h2ping_use_tls failures_before_warning \
    deregister_critical_service_after";

const KINDS: [&str; 10] =
    ["http", "tcp", "udp", "grpc", "script", "ttl", "h2ping", "os_service", "alias_node", "alias_service"];

const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// As in the API. Without it, a check with `timeout = 5`, which means nanoseconds, could never pass.
const TIMEOUT_MIN: Duration = Duration::from_millis(TIMEOUT_MS_MIN as u64);
/// Longer times are cut to this one, so that adding them to the clock cannot overflow.
const DURATION_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);
const TIMEOUT: Duration = Duration::from_secs(10);
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);

/// None for an empty one, which templates leave.
pub(super) fn parse(object: Object<'_>, place: String) -> Result<Option<Check>, Fault> {
    object.check_keys(KEYS, true)?;
    let args = [object.texts("args")?, object.texts("script_args")?].concat();
    let kinds = KINDS.into_iter().filter(|kind| object.has_any(&[kind])).chain((!args.is_empty()).then_some("args"));
    let text = |key| object.text(key).map(Option::unwrap_or_default);
    let mut kinds: Vec<_> = kinds.collect();
    // As in the API, a TTL of zero beside another kind means that the check has no TTL.
    if kinds.len() > 1 && duration(object, "ttl") == Ok(Some(Duration::ZERO)) {
        kinds.retain(|kind| *kind != "ttl");
    }
    let kind = match kinds[..] {
        [] if object.members.is_empty() => return Ok(None),
        [] => return Err(object.tree.fault("a check needs one of http, tcp, udp, grpc, args and alias_service")),
        [key @ ("http" | "tcp" | "grpc")] => routine(object, Test::Probe(probe(object, key)?), TIMEOUT)?,
        ["udp"] => routine(object, Test::Udp(socket(object, "udp", &text("udp")?)?), TIMEOUT)?,
        ["args" | "script"] => routine(object, script(object, args)?, SCRIPT_TIMEOUT)?,
        ["alias_service"] => Kind::Alias(text("alias_service")?),
        ["alias_node", ..] => Kind::Impossible("`alias_node` needs Consul; check that machine by tcp or http"),
        ["ttl"] => Kind::Impossible(
            "`ttl` needs reports to Consul's agent; let the program register at a node, or use another kind of check",
        ),
        [_] => Kind::Impossible("`h2ping` and `os_service` are not supported; use grpc, tcp or args"),
        [one, other, ..] => return Err(object.fault(other, format!("and `{one}` cannot be in one check"))),
    };
    let first = match text("status")?.trim() {
        "passing" => Status::Active,
        "warning" => Status::Degraded,
        // Consul takes any word.
        _ => Status::Error,
    };
    Ok(Some(Check { id: object.text("id").ok().flatten(), place, kind, first }))
}

fn routine(object: Object<'_>, test: Test, timeout: Duration) -> Result<Kind, Fault> {
    let count = |key| object.number::<u32>(key, "a whole number").map(|count| count.unwrap_or(1).max(1));
    let interval = duration(object, "interval")?.ok_or_else(|| object.fault("interval", "is missing"))?;
    let given_timeout = duration(object, "timeout")?.filter(|timeout| !timeout.is_zero());
    Ok(Kind::Routine(Routine {
        test,
        interval: interval.max(INTERVAL_MIN),
        timeout: given_timeout.unwrap_or(timeout).max(TIMEOUT_MIN),
        passes: count("success_before_passing")?,
        failures: count("failures_before_critical")?,
    }))
}

/// Accepts every duration that Consul's API accepts, and also the forms of [`lenient_duration`].
fn duration(object: Object<'_>, key: &str) -> Result<Option<Duration>, Fault> {
    object.only(key, |tree| {
        let text = tree.text(key)?;
        let text = text.trim();
        match go_duration::from_json(&tree.to_json()).ok().or_else(|| lenient_duration(text)) {
            Some(duration) => Ok(duration.min(DURATION_MAX)),
            None => Err(tree.fault(format!("`{key}` is `{text}`, but must be a duration such as 10s or 1m30s"))),
        }
    })
}

/// Go refuses forms such as `10 seconds` and `PT10S`, but files that work with earlier releases may have them.
fn lenient_duration(text: &str) -> Option<Duration> {
    go_duration::parse(text).ok().or_else(|| text.parse::<SignedDuration>().ok()?.try_into().ok())
}

fn probe(object: Object<'_>, key: &str) -> Result<LocalProbe, Fault> {
    let target = object.text(key)?.unwrap_or_default();
    let (address, service) = target.split_once('/').filter(|_| key == "grpc").unwrap_or((&target, ""));
    let url = match (key, object.flag(&format!("{key}_use_tls"))?) {
        ("http", _)
            if ["http://", "https://"].iter().any(|it| target.trim().to_ascii_lowercase().starts_with(it)) =>
        {
            target.clone()
        }
        ("http", _) => return Err(object.fault(key, "must begin with http:// or https://")),
        ("tcp", true) => format!("tls://{}", socket(object, key, address)?),
        (_, has_tls) => format!("{key}{}://{}", if has_tls { "s" } else { "" }, socket(object, key, address)?),
    };
    let mut headers = ProbeHeaders::default();
    for (name, values) in object.objects(&["header"])?.iter().flat_map(|header| header.members) {
        for value in values.items() {
            headers.add(name, &value.text(name)?).map_err(|error| value.fault(format!("`header` {error}")))?;
        }
    }
    // For Go, no host is this machine.
    let url = url.replacen("://:", "://localhost:", 1);
    let mut probe = Probe {
        service: service.to_owned(),
        follows_redirects: !object.flag("disable_redirects")?,
        follows_to_other_ports: true,
        tls_skip_verify: object.flag("tls_skip_verify")?,
        tls_server_name: object.parse("tls_server_name", |name| check_server_name(name).map(|()| name.to_owned()))?,
        ..Probe::new(&url, &mut headers).map_err(|error| object.fault(key, error))?
    };
    if matches!(Address::parse(&probe.url), Some(Address { host: Host::Ip(ip), .. }) if ip.is_unspecified()) {
        probe.on_machine("localhost");
    }
    let method =
        object.parse("method", |text| text.to_ascii_uppercase().parse().map_err(|_| "is no method of HTTP"))?;
    let body = object.text("body")?.unwrap_or_default();
    LocalProbe::new(&probe, headers, method.unwrap_or(Method::GET), body.into())
        .map_err(|error| object.fault(key, error))
}

fn socket(object: Object<'_>, key: &str, text: &str) -> Result<String, Fault> {
    match text.trim().rsplit_once(':').filter(|(host, port)| !host.contains('/') && port.parse::<u16>().is_ok()) {
        Some((host, port)) => Ok(format!("{}:{port}", if host.is_empty() { "localhost" } else { host })),
        None => Err(object.fault(key, "must be a host and a port, such as localhost:5432")),
    }
}

fn script(object: Object<'_>, mut args: Vec<String>) -> Result<Test, Fault> {
    if let Some(script) = object.text("script")? {
        args = vec![object.text("shell")?.unwrap_or_else(|| "/bin/sh".to_owned()), "-c".to_owned(), script];
    }
    Ok(Test::Script { args, container: object.text("docker_container_id")? })
}

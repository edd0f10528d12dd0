//! Parses the named checks of the native API, in requests and in files. No fault repeats a value, which may be secret.

use std::fmt::Display;

use rollcall_api::{CheckType, Fault};
use rollcall_registry::health::checks::{CHECK_ID_BYTES_MAX, CHECKS_MAX, SOURCE_CHECK};
use rollcall_registry::ids::{NAME_BYTES_MAX, check_name};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::headers::ProbeHeaders;
use crate::plan::{INTERVAL_MS_MAX, INTERVAL_MS_MIN, THRESHOLD_MAX, TIMEOUT_MS_MAX, TIMEOUT_MS_MIN};
use crate::probe::{Probe, ProbeMethod, check_server_name};

/// Further checks without an id are `health-2` and so on.
const DEFAULT_ID: &str = "health";

#[derive(Clone, Debug)]
pub struct NamedCheck {
    pub id: String,
    pub probe: Probe,
    pub headers: ProbeHeaders,
    /// Where its document has it. Empty if it is the whole document.
    place: String,
}

impl NamedCheck {
    /// Parses a check that comes without a registration.
    pub fn parse(id: &str, value: Value) -> Result<Self, Vec<Fault>> {
        let mut faults = Vec::new();
        parse(String::new(), Some(id.to_owned()), value, &mut faults).filter(|_| faults.is_empty()).ok_or(faults)
    }

    /// Parses the member `checks` of a registration: a list, or an object whose keys are the ids.
    pub fn parse_all(value: Value) -> Result<Vec<Self>, Vec<Fault>> {
        let items: Vec<_> = match value {
            Value::Array(items) if items.len() <= CHECKS_MAX => {
                items.into_iter().enumerate().map(|(n, item)| (format!("checks[{n}]"), None, item)).collect()
            }
            Value::Object(items) if items.len() <= CHECKS_MAX && items.values().all(Value::is_object) => items
                .into_iter()
                .map(|(id, item)| (format!("checks.{}", id.escape_debug()), Some(id), item))
                .collect(),
            _ => {
                let rule =
                    format!(r#"must be a list of at most {CHECKS_MAX} checks, such as [{{"path": "/health"}}]"#);
                return Err(vec![fault("", "checks", rule)]);
            }
        };
        let mut faults = Vec::new();
        let mut checks: Vec<_> =
            items.into_iter().filter_map(|(place, id, item)| parse(place, id, item, &mut faults)).collect();
        let mut ids = [DEFAULT_ID.to_owned()].into_iter().chain((2..).map(|n| format!("{DEFAULT_ID}-{n}")));
        for n in 0..checks.len() {
            checks[n].probe.follows_to_other_ports = true;
            if checks[n].id.is_empty() {
                checks[n].id = ids.find(|id| checks.iter().all(|check| check.id != *id)).unwrap_or_default();
            } else if let Some(first) = checks[..n].iter().find(|check| check.id == checks[n].id) {
                faults.push(fault(&checks[n].place, "id", format!("repeats {}", first.place)));
            }
        }
        if faults.is_empty() { Ok(checks) } else { Err(faults) }
    }

    /// What the check does for an instance with this URL.
    pub fn probe_at(&self, instance_url: &str) -> Result<Probe, Fault> {
        self.probe.clone().at(instance_url).map_err(|error| {
            self.fault(format!("is appended to the instance's url, which {error}; give the check a url instead"))
        })
    }

    /// A fault of the member that says what to check.
    pub fn fault(&self, message: impl Display) -> Fault {
        fault(&self.place, if self.probe.is_relative() { "path" } else { "url" }, message)
    }
}

fn fault(place: &str, member: &str, message: impl Display) -> Fault {
    let field = if place.is_empty() { member.to_owned() } else { format!("{place}.{member}") };
    Fault { field, message: message.to_string() }
}

/// The id is empty if neither `known_id` nor the check has one.
fn parse(place: String, known_id: Option<String>, value: Value, faults: &mut Vec<Fault>) -> Option<NamedCheck> {
    let Value::Object(rest) = value else {
        faults.push(fault("", &place, r#"must be an object, such as {"path": "/health"}"#));
        return None;
    };
    let mut members = Members { place, rest, faults };
    let (id, mut headers) = (members.id(known_id), members.headers());
    let probe = members.probe(&mut headers);
    let Members { place, rest, faults } = members;
    faults.extend(rest.keys().map(|member| fault(&place, member, "unknown field")));
    Some(NamedCheck { id: id.unwrap_or_default(), probe: probe?, headers, place })
}

/// The members of a check that are not parsed yet. `null` counts as absent.
struct Members<'f> {
    place: String,
    rest: Map<String, Value>,
    faults: &'f mut Vec<Fault>,
}

impl Members<'_> {
    fn fault(&mut self, member: &str, message: impl Display) {
        self.faults.push(fault(&self.place, member, message));
    }

    fn valid<T>(&mut self, member: &str, result: Result<T, impl Display>) -> Option<T> {
        result.map_err(|error| self.fault(member, error)).ok()
    }

    fn take<T: DeserializeOwned>(&mut self, member: &str, rule: &str) -> Option<T> {
        let value = self.rest.shift_remove(member)?;
        self.valid(member, serde_json::from_value::<Option<T>>(value).map_err(|_| rule))?
    }

    fn text<T, E: Display>(&mut self, member: &str, parse: impl FnOnce(String) -> Result<T, E>) -> Option<T> {
        let text = self.take(member, "must be a string")?;
        self.valid(member, parse(text))
    }

    /// `15000.0` counts too, because many libraries write that.
    fn number(&mut self, member: &str, min: u32, max: u32) -> Option<u32> {
        let rule = format!("must be a whole number from {min} to {max}");
        let number: f64 = self.take(member, &rule)?;
        let is_valid = number.fract() == 0.0 && (f64::from(min)..=f64::from(max)).contains(&number);
        self.valid(member, is_valid.then_some(number as u32).ok_or(rule))
    }

    fn id(&mut self, known: Option<String>) -> Option<String> {
        let own = self.take("id", "must be a string");
        if known.is_some() && own.is_some() && known != own {
            self.fault("id", "differs from the id under which the check is given");
        }
        let id = known.or(own)?;
        if id == SOURCE_CHECK {
            self.fault("id", format!("cannot be {SOURCE_CHECK}, which is reserved for the nodes"));
        }
        self.valid("id", check_name(&id, CHECK_ID_BYTES_MAX).map(|()| id))
    }

    fn headers(&mut self) -> ProbeHeaders {
        let given = self.rest.shift_remove("headers").unwrap_or_default();
        self.valid("headers", ProbeHeaders::from_json(given)).unwrap_or_default()
    }

    fn probe(&mut self, headers: &mut ProbeHeaders) -> Option<Probe> {
        match ["url", "path"].map(|member| self.rest.get(member).is_some_and(|value| !value.is_null())) {
            [false, false] => self.fault("url", "is required, or path"),
            [true, true] => self.fault("path", "cannot be combined with url: append the path to that url"),
            _ => {}
        }
        let absolute = self.text("url", |url| match url.starts_with('/') {
            true => Err("has no host: give it as path".to_owned()),
            false => Probe::new(&url, headers).map_err(|error| error.to_string()),
        });
        let relative = self.text("path", Probe::relative);
        let method = self.text("method", |text| text.parse::<ProbeMethod>());
        let follows_redirects: Option<bool> = self.take("follows_redirects", "must be true or false");
        let service = self.text("service", |name| check_name(&name, NAME_BYTES_MAX).map(|()| name));
        let tls_skip_verify = self.take("tls_skip_verify", "must be true or false");
        let tls_server_name = self.text("tls_server_name", |name| check_server_name(&name).map(|()| name));
        let interval_ms = self.number("interval_ms", INTERVAL_MS_MIN, INTERVAL_MS_MAX);
        let timeout_ms = self.number("timeout_ms", TIMEOUT_MS_MIN, TIMEOUT_MS_MAX);
        let passes_needed = self.number("passes_needed", 1, THRESHOLD_MAX);
        let failures_needed = self.number("failures_needed", 1, THRESHOLD_MAX);
        let probe = absolute.or(relative)?;
        for (member, is_given, needed) in [
            ("method", method.is_some(), CheckType::Http),
            ("headers", !headers.is_empty(), CheckType::Http),
            ("follows_redirects", follows_redirects.is_some(), CheckType::Http),
            ("service", service.is_some(), CheckType::Grpc),
        ] {
            if is_given && probe.check_type() != needed {
                self.fault(
                    member,
                    format!("is only for {needed} checks, and this check uses {}", probe.check_type()),
                );
            }
        }
        Some(Probe {
            method: method.unwrap_or(probe.method),
            service: service.unwrap_or_default(),
            follows_redirects: follows_redirects.unwrap_or(probe.follows_redirects),
            tls_skip_verify: tls_skip_verify.unwrap_or(probe.tls_skip_verify),
            tls_server_name,
            interval_ms: interval_ms.unwrap_or(probe.interval_ms),
            timeout_ms: timeout_ms.unwrap_or(probe.timeout_ms),
            passes_needed: passes_needed.unwrap_or(probe.passes_needed),
            failures_needed: failures_needed.unwrap_or(probe.failures_needed),
            ..probe
        })
    }
}

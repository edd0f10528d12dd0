//! What the nodes do for one named check. Its results mean what they mean in Consul.

use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::header::AUTHORIZATION;
use percent_encoding::percent_decode_str;
use reqwest::Url;
use rollcall_api::CheckType;
use rollcall_registry::{CheckDefinition, Instance};
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::headers::ProbeHeaders;
use crate::plan::{Options, Plan, TIMEOUT_MS_DEFAULT, Target, TargetError, append_path, default_type, parse};
use crate::verdict::Thresholds;

pub(crate) const INTERVAL_MS_DEFAULT: u32 = 10_000;

/// As for the URL of an instance.
pub(crate) const URL_BYTES_MAX: usize = 2_048;

/// A check must change nothing, so there are no other methods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum ProbeMethod {
    #[default]
    Get,
    Head,
}

impl FromStr for ProbeMethod {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_uppercase().as_str() {
            "GET" => Ok(Self::Get),
            "HEAD" => Ok(Self::Head),
            _ => Err("must be GET or HEAD: nodes send no other request"),
        }
    }
}

/// A check without its secrets, which are [`ProbeHeaders`]. The registry stores its JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// Its scheme is `http`, `https`, `grpc`, `grpcs`, `tcp` or `tls`. A relative check has only a path here.
    pub url: String,
    /// The host to connect to, instead of that of the URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
    pub method: ProbeMethod,
    /// For gRPC. Empty for the whole server.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub service: String,
    pub follows_redirects: bool,
    /// Whether a redirect may also lead to another port of the same address, or from `http` to `https`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_to_other_ports: bool,
    pub tls_skip_verify: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_server_name: Option<String>,
    pub interval_ms: u32,
    pub timeout_ms: u32,
    pub passes_needed: u32,
    pub failures_needed: u32,
}

/// Checks whether a certificate can have this name.
pub fn check_server_name(name: &str) -> Result<(), TargetError> {
    ServerName::try_from(name).map(drop).map_err(|_| TargetError::NotServerName)
}

impl Probe {
    /// Moves a user name and password from the URL into `headers`, unless these have their own `Authorization`.
    pub fn new(url: &str, headers: &mut ProbeHeaders) -> Result<Self, TargetError> {
        let mut url = parse(url)?;
        if url.as_str().len() > URL_BYTES_MAX {
            return Err(TargetError::TooLong);
        }
        target(&url)?;
        take_credentials(&mut url, headers)?;
        Ok(Self::with_defaults(url.into()))
    }

    /// A check of a path below the URL that its instance has at the time.
    pub(crate) fn relative(path: String) -> Result<Self, TargetError> {
        if path.len() > URL_BYTES_MAX {
            return Err(TargetError::TooLong);
        }
        if !path.starts_with('/') || path.contains(char::is_control) {
            return Err(TargetError::NotPath);
        }
        Ok(Self { follows_to_other_ports: true, ..Self::with_defaults(path) })
    }

    fn with_defaults(url: String) -> Self {
        Self {
            url,
            machine: None,
            method: ProbeMethod::Get,
            service: String::new(),
            follows_redirects: true,
            follows_to_other_ports: false,
            tls_skip_verify: false,
            tls_server_name: None,
            interval_ms: INTERVAL_MS_DEFAULT,
            timeout_ms: TIMEOUT_MS_DEFAULT,
            passes_needed: 1,
            failures_needed: 1,
        }
    }

    /// What a stored check does for its instance, or for a machine. None if the nodes do not run it.
    pub fn of(definition: &CheckDefinition, instance: Option<&Instance>) -> Option<Self> {
        let mut probe = Self::from_json(definition.spec()?.json())?;
        // Only Consul's clients name machines, or give a check a name beside its id.
        probe.follows_to_other_ports |=
            definition.name != definition.id || instance.is_none_or(|it| it.rare.machine().is_some());
        probe.at(instance.map_or("", |instance| instance.registration.stored_view().url)).ok()
    }

    pub fn is_relative(&self) -> bool {
        self.url.starts_with('/')
    }

    /// Appends a relative check to the URL of its instance, without that URL's credentials. Only then it has a plan.
    pub fn at(self, instance_url: &str) -> Result<Self, TargetError> {
        if !self.is_relative() {
            return Ok(self);
        }
        let base = parse(instance_url)?;
        let Target { authority, .. } = Target::parse(&base, CheckType::Http)?;
        Ok(Self { url: format!("{}://{authority}{}", base.scheme(), append_path(&base, &self.url)), ..self })
    }

    /// Lets a loopback host in the URL mean the machine `host`. The server still sees the host of the URL.
    pub fn on_machine(&mut self, host: &str) {
        if self.target().is_ok_and(|target| target.is_local()) {
            self.machine = Some(host.trim_matches(['[', ']']).to_owned());
        }
    }

    pub fn check_type(&self) -> CheckType {
        if self.is_relative() { CheckType::Http } else { default_type(&self.url) }
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a probe has no failing serializer")
    }

    pub fn from_json(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    fn target(&self) -> Result<Target, TargetError> {
        target(&parse(&self.url)?)
    }

    pub fn plan(&self, headers: ProbeHeaders) -> Result<Plan, TargetError> {
        let (check_type, mut target) = (self.check_type(), self.target()?);
        let url_host = self.machine.as_deref().map(|machine| std::mem::replace(&mut target.host, machine.into()));
        let is_http = check_type == CheckType::Http;
        Ok(Plan {
            check_type,
            endpoint: is_http.then(|| target.path.clone()),
            target,
            is_required: true,
            options: Options {
                method: self.method,
                own_request: None,
                headers: if is_http { headers } else { ProbeHeaders::default() },
                ignores_redirects: !self.follows_redirects,
                follows_to_other_ports: self.follows_to_other_ports,
                replaces_loopback: self.machine.is_some(),
                tls_skip_verify: self.tls_skip_verify,
                tls_server_name: self.tls_server_name.as_deref().map(Box::from).or(url_host),
            },
            service: self.service.as_str().into(),
            interval_ms: self.interval_ms,
            timeout_ms: self.timeout_ms,
            needed: Thresholds {
                passes: self.passes_needed,
                failures: self.failures_needed,
                // The only obstacle left is the node's own lack of means.
                obstacles: u32::MAX,
            },
            renews: false,
        })
    }
}

fn target(url: &Url) -> Result<Target, TargetError> {
    if !matches!(url.scheme(), "http" | "https" | "grpc" | "grpcs" | "tcp" | "tls") {
        return Err(TargetError::OtherScheme);
    }
    let mut target = Target::parse(url, default_type(url.scheme()))?;
    target.tls |= url.scheme() == "tls";
    Ok(target)
}

/// Moves a user name and password from the URL into `headers`, unless these have their own `Authorization`.
pub fn take_credentials(url: &mut Url, headers: &mut ProbeHeaders) -> Result<(), TargetError> {
    if url.username().is_empty() && url.password().is_none() {
        return Ok(());
    }
    if default_type(url.scheme()) != CheckType::Http {
        return Err(TargetError::Credentials);
    }
    if !headers.contains(&AUTHORIZATION) {
        let parts = [url.username(), ":", url.password().unwrap_or_default()];
        let pair = Zeroizing::new(parts.into_iter().flat_map(percent_decode_str).collect::<Vec<u8>>());
        let mut value = Zeroizing::new("Basic ".to_owned());
        BASE64_STANDARD.encode_string(&*pair, &mut value);
        headers.add(AUTHORIZATION.as_str(), &value)?;
    }
    url.set_password(None).and_then(|()| url.set_username("")).map_err(|()| TargetError::NoHost)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probe(url: &str) -> Result<Probe, TargetError> {
        Probe::new(url, &mut ProbeHeaders::default())
    }

    #[test]
    fn password_moves_from_the_url_into_the_headers() {
        let mut headers = ProbeHeaders::default();
        assert_eq!(Probe::new("http://me:p%40ss@a/h", &mut headers).unwrap().url, "http://a/h");
        assert_eq!(Probe::new("http://other@a/h", &mut headers).unwrap().url, "http://a/h");
        assert_eq!(headers.to_text(), Some("authorization:Basic bWU6cEBzcw==\n"));
        assert_eq!(probe("tcp://me:pass@a:1"), Err(TargetError::Credentials));
    }

    #[test]
    fn loopback_means_the_machine_in_every_type_of_check() {
        for (url, host, server_name) in [
            ("https://localhost:1/h", "fd00::2", Some("localhost")),
            ("tcp://0.0.0.0:1", "fd00::2", Some("0.0.0.0")),
            ("grpcs://[::1]:1", "fd00::2", Some("::1")),
            ("tls://db:1", "db", None),
        ] {
            let mut probe = probe(url).unwrap();
            probe.on_machine("[fd00::2]");
            let plan = probe.plan(ProbeHeaders::default()).unwrap();
            assert_eq!((&*plan.target.host, plan.options.tls_server_name.as_deref()), (host, server_name), "{url}");
        }
    }

    #[test]
    fn failure_of_a_loopback_check_names_the_machine() {
        let hint = |url, machine| {
            let mut probe = probe(url).unwrap();
            probe.on_machine(machine);
            probe.plan(ProbeHeaders::default()).unwrap().failure_hint()
        };
        let text = hint("http://127.0.0.1:4646/h", "fd00::2").unwrap();
        assert!(text.contains("[fd00::2]:4646") && text.contains("sync files"), "{text}");
        assert_eq!([hint("tcp://db:1", "fd00::2"), hint("tcp://localhost:1", "127.0.0.1")], [None, None]);
    }

    #[test]
    fn relative_check_stays_at_the_server_of_its_instance() {
        let at = |path: &str, url| Probe::relative(path.to_owned())?.at(url).map(|probe| probe.url);
        assert_eq!(at("/h?x=1", "https://me:pass@[::1]:1/base/?y#z").unwrap(), "https://[::1]:1/base/h?x=1");
        assert_eq!(at("//b/h", "http://a").unwrap(), "http://a//b/h");
        assert_eq!(at("/h", "grpc://a:1"), Err(TargetError::NotHttp));
    }

    #[test]
    fn stored_probe_stays_readable() {
        let stored = r#"{"url":"tcp://a:1","method":"GET","follows_redirects":true,"tls_skip_verify":false,
            "interval_ms":10000,"timeout_ms":5000,"passes_needed":1,"failures_needed":1}"#;
        assert_eq!(Probe::from_json(stored), Some(probe("tcp://a:1").unwrap()));
    }
}

//! Turns a container into instances.

use std::collections::BTreeMap;
use std::net::IpAddr;

use bollard::models::{ContainerInspectResponse, ContainerState, HealthStatusEnum, PortMap};
use jiff::Timestamp;
use rollcall_client::api::{Host, Status};

use super::{Docker, Signals};
use crate::platform::Snapshot;
use crate::platform::keys::{Keys, Port, Replica};

/// Linux's signals, from 1 on.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP \
    TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";
const SIGKILL: i32 = 9;
const SIGTERM: i32 = 15;
const SIGRTMIN: i32 = 34;

/// Docker's default.
const STOP_TIMEOUT_S: i64 = 10;

/// The engine sends SIGKILL a moment after the timeout. The container must not be offered in between.
const KILL_DELAY_S: i64 = 1;

/// The parts of an inspection that matter. The environment is not among them.
pub(super) struct Container {
    state: ContainerState,
    /// Compose's service and project.
    compose: Option<(String, String)>,
    /// `docker compose run` gives a command the labels of a service.
    is_one_off: bool,
    stop_signal: i32,
    /// Negative for none.
    stop_timeout_s: i64,
    /// Such as `80/tcp`.
    exposed: Vec<String>,
    published: PortMap,
    networks: BTreeMap<String, Option<IpAddr>>,
}

impl Container {
    pub(super) fn new(inspected: ContainerInspectResponse) -> Self {
        let (config, settings) =
            (inspected.config.unwrap_or_default(), inspected.network_settings.unwrap_or_default());
        let compose = |key: &str| config.labels.as_ref()?.get(&format!("com.docker.compose.{key}")).cloned();
        let networks = settings.networks.into_iter().flatten().map(|(name, it)| {
            (name, [it.ip_address, it.global_ipv6_address].into_iter().find_map(|address| address?.parse().ok()))
        });
        Self {
            state: inspected.state.unwrap_or_default(),
            compose: compose("service").zip(compose("project")),
            is_one_off: compose("oneoff").is_some_and(|value| value.eq_ignore_ascii_case("true")),
            stop_signal: config.stop_signal.as_deref().and_then(signal_number).unwrap_or(SIGTERM),
            stop_timeout_s: config.stop_timeout.unwrap_or(STOP_TIMEOUT_S),
            exposed: config.exposed_ports.unwrap_or_default(),
            published: settings.ports.unwrap_or_default(),
            networks: networks.collect(),
        }
    }

    /// None if it has ended.
    pub(super) fn status(&self, signals: Option<&Signals>, now: Timestamp) -> Option<Status> {
        let ContainerState { running, restarting, paused, health, started_at, .. } = &self.state;
        let started_at = started_at.as_ref().and_then(|time| time.parse().ok()).unwrap_or(Timestamp::MIN);
        let got = |signal| signals?.get(&signal).filter(|time| started_at <= **time);
        let is_stopping = got(self.stop_signal).is_some_and(|time| {
            self.stop_timeout_s < 0 || now.duration_since(*time).as_secs() - KILL_DELAY_S < self.stop_timeout_s
        });
        match health.as_ref().and_then(|health| health.status) {
            _ if *running != Some(true) || *restarting == Some(true) => None,
            _ if *paused == Some(true) || is_stopping || got(SIGKILL).is_some() => Some(Status::Maintenance),
            Some(HealthStatusEnum::STARTING | HealthStatusEnum::UNHEALTHY) => Some(Status::Error),
            _ => Some(Status::Active),
        }
    }

    pub(super) fn add(&self, name: &str, keys: &Keys, status: Status, options: &Docker, snapshot: &mut Snapshot) {
        if self.is_one_off {
            return snapshot.skip(&keys.place, "it is a command of `docker compose run`");
        }
        let declared = self.ports(keys, options.host_address.is_some());
        let port = |(number, protocol): &(u16, &str)| Port {
            names: vec![number.to_string(), format!("{number}/{protocol}")],
            scheme: (*protocol != "tcp").then(|| (*protocol).to_owned()),
            agent: None,
        };
        let replica = |own: u16, host, port| Replica { id: format!("{name}:{own}"), host, port, zone: None, status };
        let replicas = |n: usize| {
            let (own, protocol) = declared[n];
            let (host, port) = match (&options.host_address, self.networks.contains_key("host")) {
                (Some(host), true) => (host.clone(), own),
                (Some(host), false) => (host.clone(), self.published_port(own, protocol, host)?),
                (None, true) => return Err("it uses the host's network, which needs --host-address".to_owned()),
                (None, false) => (Host::Ip(self.address(keys.get("network").or(options.network.as_deref()))?), own),
            };
            Ok(vec![replica(own, host, port)])
        };
        let default_name = self.compose.as_ref().map(|(service, project)| format!("{service}.{project}"));
        let ports: Vec<_> = declared.iter().map(port).collect();
        if !keys.register(default_name.as_deref().unwrap_or(name), &ports, replicas, snapshot) {
            // A container that joins a second network still answers in its first.
            for address in self.networks.values().flatten() {
                snapshot
                    .spared
                    .extend(declared.iter().map(|(own, _)| replica(*own, Host::Ip(*address), *own).spared()));
            }
        }
    }

    /// A label may name a port that the image does not. Of TCP and UDP with one number, TCP counts.
    fn ports<'p>(&'p self, keys: &'p Keys, needs_published: bool) -> Vec<(u16, &'p str)> {
        let is_published =
            |port: &&str| self.published.get(*port).is_some_and(|to| to.iter().any(|to| !to.is_empty()));
        let mut exposed: Vec<_> = self.exposed.iter().map(String::as_str).collect();
        if needs_published && exposed.iter().any(is_published) {
            exposed.retain(is_published);
        }
        exposed.sort_unstable();
        let (exact, numbers): (Vec<_>, Vec<_>) = keys.named_ports().partition(|port| port.contains('/'));
        let mut ports = BTreeMap::new();
        for port in exact.into_iter().chain(exposed).chain(numbers) {
            let (number, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
            if let (Ok(number @ 1..), "tcp" | "udp" | "sctp") = (number.parse::<u16>(), protocol) {
                ports.entry(number).or_insert(protocol);
            }
        }
        ports.into_iter().collect()
    }

    fn address(&self, network: Option<&str>) -> Result<IpAddr, String> {
        let all = Vec::from_iter(self.networks.keys().map(String::as_str)).join(", ");
        let address = match network {
            // Compose puts the project before the names in its file.
            Some(name) => {
                self.networks.get(name).or_else(|| self.networks.get(&format!("{}_{name}", self.compose.as_ref()?.1)))
            }
            None if self.networks.len() > 1 => {
                return Err(format!("it is in several networks ({all}): set rollcall/network or --network"));
            }
            None => self.networks.values().next(),
        };
        address.copied().flatten().ok_or_else(|| match network {
            Some(name) => format!("it has no address in the network {name}; its networks are: {all}"),
            None => "it has no address in any network".to_owned(),
        })
    }

    fn published_port(&self, own: u16, protocol: &str, host: &Host) -> Result<u16, String> {
        let bindings = self.published.get(&format!("{own}/{protocol}")).into_iter().flatten().flatten();
        let bindings = bindings.filter_map(|it| {
            let address = it.host_ip.as_ref().and_then(|address| address.parse().ok());
            Some((address.unwrap_or(IpAddr::from([0; 4])), it.host_port.as_ref()?.parse::<u16>().ok()?))
        });
        let bindings: Vec<_> = bindings.collect();
        let (first, _) =
            bindings.first().ok_or_else(|| format!("its port {own} is not published, which --host-address needs"))?;
        // A name, or a public address behind NAT, can lead to any interface but loopback.
        let reachable = bindings.iter().filter(|(address, _)| match host {
            _ if address.is_unspecified() => true,
            Host::Ip(host) => address == host || !address.is_loopback() && !host.is_loopback(),
            Host::Name(name) => address.is_loopback() == (name == "localhost"),
        });
        let is_v6 = matches!(host, Host::Ip(IpAddr::V6(_)));
        let best = reachable
            .min_by_key(|(it, port)| (Host::Ip(*it) != *host, it.is_ipv6() != is_v6, !it.is_unspecified(), *port));
        let kind = if first.is_loopback() { " (loopback)" } else { "" };
        best.map(|(_, port)| *port)
            .ok_or_else(|| format!("its port {own} is published only on {first}{kind}, not on {host}"))
    }
}

fn signal_number(text: &str) -> Option<i32> {
    let text = text.to_ascii_uppercase();
    let name = text.trim_start_matches("SIG");
    match name.strip_prefix("RTMIN") {
        Some(offset) => Some(SIGRTMIN + i32::from(offset.parse::<u8>().unwrap_or(0))),
        None => name.parse().ok().or_else(|| Some(SIGNALS.split(' ').zip(1..).find(|(known, _)| *known == name)?.1)),
    }
}

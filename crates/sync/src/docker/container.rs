//! Turns a container into instances.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use bollard::models::{ContainerInspectResponse, ContainerState, HealthStatusEnum, PortMap};
use jiff::Timestamp;
use rollcall_client::api::{Host, Status};

use super::engine::is_this_machine;
use super::{Docker, Listed, Signals};
use crate::platform::Snapshot;
use crate::platform::keys::{Keys, Port, Replica, twin_id};
use crate::platform::snapshot::{Details, Spared};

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

/// A shell ends with these after SIGINT and SIGTERM.
const ORDERLY_EXIT_CODES: [i64; 3] = [0, 130, 143];

/// The end of a container's run.
#[derive(Clone, Copy)]
pub(super) struct Exit {
    pub(super) code: i64,
    pub(super) at: Timestamp,
}

/// The parts of an inspection that matter. The environment is not among them.
pub(super) struct Container {
    state: ContainerState,
    /// Compose's service and project.
    compose: Option<(String, String)>,
    /// `docker compose run` gives a command the labels of a service.
    pub(super) is_one_off: bool,
    stop_signal: i32,
    /// Negative for none.
    stop_timeout_s: i64,
    /// Such as `80/tcp`.
    exposed: Vec<String>,
    published: PortMap,
    networks: BTreeMap<String, Option<IpAddr>>,
    /// The id of the container whose network it shares.
    pub(super) owner: Option<String>,
    /// Whether that network has ended. A restart of its owner makes a new one.
    is_cut_off: bool,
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
            owner: None,
            is_cut_off: false,
        }
    }

    pub(super) fn share_network(&mut self, owner: ContainerInspectResponse) {
        self.owner.clone_from(&owner.id);
        let owner = Self::new(owner);
        let is_same_run = owner.is_running() && owner.started_at() <= self.started_at();
        self.is_cut_off = !is_same_run && !owner.networks.contains_key("host");
        (self.networks, self.published) = (owner.networks, owner.published);
    }

    /// One that is cut off keeps its addresses, so that its copies stay and say why they fail.
    pub(super) fn after(self, before: Option<Self>) -> Self {
        match before {
            Some(Self { networks, published, .. }) if self.is_cut_off => Self { published, networks, ..self },
            _ => self,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.state.running == Some(true) && self.state.restarting != Some(true)
    }

    fn started_at(&self) -> Timestamp {
        self.state.started_at.as_ref().and_then(|time| time.parse().ok()).unwrap_or(Timestamp::MIN)
    }

    /// None while it runs.
    pub(super) fn exit(&self) -> Option<Exit> {
        let at = self.state.finished_at.as_ref().and_then(|time| time.parse().ok()).unwrap_or(Timestamp::MIN);
        self.state.exit_code.filter(|_| !self.is_running()).map(|code| Exit { code, at })
    }

    pub(super) fn stop_signal_at(&self, signals: &Signals) -> Option<Timestamp> {
        signals.get(&self.stop_signal).copied()
    }

    pub(super) fn is_told_to_stop(&self, signals: Option<&Signals>) -> bool {
        signals.and_then(|signals| self.stop_signal_at(signals)).is_some_and(|time| self.started_at() <= time)
    }

    /// How its program has failed, unless it was told to stop. None if it has ended well.
    pub(super) fn crash(&self, Exit { code, .. }: Exit) -> Option<String> {
        if ORDERLY_EXIT_CODES.contains(&code) {
            return None;
        }
        let memory = if self.state.oom_killed == Some(true) { ", out of memory" } else { "" };
        Some(format!("exit code {code}{memory}"))
    }

    /// None if it has ended.
    pub(super) fn status(&self, signals: Option<&Signals>, now: Timestamp) -> Option<(Status, Details)> {
        let (started_at, health) = (self.started_at(), self.state.health.as_ref());
        let got = |signal| signals?.get(&signal).filter(|time| started_at <= **time);
        let is_stopping = got(self.stop_signal).is_some_and(|time| {
            self.stop_timeout_s < 0 || now.duration_since(*time).as_secs() - KILL_DELAY_S < self.stop_timeout_s
        });
        let failure =
            |status, reason: &str| (status, Details { reason: Some(reason.to_owned()), ..Details::default() });
        Some(match health.and_then(|health| health.status) {
            _ if !self.is_running() => return None,
            _ if self.state.paused == Some(true) => failure(Status::Maintenance, "the container is paused"),
            _ if is_stopping || got(SIGKILL).is_some() => failure(Status::Maintenance, "the container stops"),
            _ if self.is_cut_off => {
                failure(Status::Error, "the container whose network it shares has ended or restarted")
            }
            Some(HealthStatusEnum::STARTING) => {
                let (status, details) = failure(Status::Error, "the container is starting");
                (status, Details { is_starting: true, ..details })
            }
            Some(HealthStatusEnum::UNHEALTHY) => {
                // The output may hold secrets.
                let code = health.and_then(|health| health.log.as_ref()?.last()?.exit_code).filter(|code| *code > 0);
                let code = code.map(|code| format!(": exit code {code}")).unwrap_or_default();
                failure(Status::Error, &format!("the container is unhealthy{code}"))
            }
            _ => (Status::Active, Details::default()),
        })
    }

    /// A label may name a port that the image does not. Of TCP and UDP with one number, TCP counts unless labels choose.
    fn ports<'p>(&'p self, keys: &'p Keys, needs_published: bool) -> Vec<(u16, &'p str)> {
        let is_published =
            |port: &&str| self.published.get(*port).is_some_and(|to| to.iter().any(|to| !to.is_empty()));
        let mut exposed: Vec<_> = self.exposed.iter().map(String::as_str).collect();
        if needs_published && exposed.iter().any(is_published) {
            exposed.retain(is_published);
        }
        exposed.sort_unstable();
        let (exact, numbers): (Vec<_>, Vec<_>) = keys.named_ports().partition(|port| port.contains('/'));
        let parse = |port: &'p str| {
            let (number, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
            let number = number.parse::<u16>().ok()?;
            (number > 0 && ["tcp", "udp", "sctp"].contains(&protocol)).then_some((number, protocol))
        };
        // Beside `name.53/udp`, `name.53` can only mean TCP.
        let twins = numbers
            .iter()
            .filter(|number| ["", "/udp"].iter().all(|end| keys.get(&format!("name.{number}{end}")).is_some()));
        let mut ports: BTreeSet<_> = exact.iter().chain(twins).copied().filter_map(parse).collect();
        let mut taken: BTreeSet<_> = ports.iter().map(|(number, _)| *number).collect();
        ports
            .extend(exposed.into_iter().chain(numbers).filter_map(parse).filter(|(number, _)| taken.insert(*number)));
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

    fn binding(&self, own: u16, protocol: &str, host: &Host) -> Result<(IpAddr, u16), String> {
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
        best.copied().ok_or_else(|| format!("its port {own} is published only on {first}{kind}, not on {host}"))
    }
}

/// A container at one moment, with all that its instances need.
pub(super) struct Running<'r> {
    pub(super) listed: &'r Listed,
    pub(super) container: &'r Container,
    pub(super) options: &'r Docker,
    pub(super) status: Status,
    pub(super) details: Details,
}

impl Running<'_> {
    pub(super) fn default_name(&self) -> String {
        let compose = self.container.compose.as_ref();
        compose.map_or_else(|| self.listed.name.clone(), |(service, project)| format!("{service}.{project}"))
    }

    pub(super) fn only_network(&self) -> Option<String> {
        self.container.networks.keys().next().filter(|_| self.container.networks.len() == 1).cloned()
    }

    pub(super) fn port_names(&self, keys: &Keys) -> Vec<String> {
        self.ports(keys).iter().map(|(number, protocol)| format!("{number}/{protocol}")).collect()
    }

    /// Adds all its instances, or none.
    pub(super) fn add(&self, keys: &Keys, snapshot: &mut Snapshot) -> Result<(), String> {
        keys.wish()?;
        let (declared, notes) = (self.ports(keys), RefCell::default());
        let port = |(number, protocol): &(u16, &str)| Port {
            names: vec![number.to_string(), format!("{number}/{protocol}")],
            scheme: (*protocol != "tcp").then(|| (*protocol).to_owned()),
            agent: None,
        };
        let replicas = |n: usize| {
            let (host, port) = self.socket(keys, declared[n], &mut notes.borrow_mut())?;
            let replica = Replica { id: self.id(&declared, n), host, port, zone: None, status: self.status };
            Ok(vec![(replica, self.details.clone())])
        };
        let ports: Vec<_> = declared.iter().map(port).collect();
        for (id, original) in keys.originals(&self.default_name(), &ports, replicas)? {
            snapshot.add(id, original);
        }
        snapshot.notes.extend(notes.take());
        Ok(())
    }

    /// Keeps the copies of an earlier process, if they have one of its addresses.
    pub(super) fn spare(&self, snapshot: &mut Snapshot) {
        let (declared, status) = (self.ports(&self.listed.keys), self.status);
        for (n, port) in declared.iter().enumerate() {
            let id = self.id(&declared, n);
            let inner = self.container.networks.values().flatten().map(|address| (Host::Ip(*address), port.0));
            for (host, port) in inner.chain(self.socket(&self.listed.keys, *port, &mut Vec::new())) {
                let (address, details) = (format!("{host}:{port}"), self.details.clone());
                snapshot.spared.push(Spared::Copy { id: id.clone(), address, status, details });
            }
            snapshot.spared.extend(self.container.is_cut_off.then_some(Spared::Anywhere {
                id,
                status: Some(status),
                may_lack_check: false,
            }));
        }
    }

    fn ports<'p>(&'p self, keys: &'p Keys) -> Vec<(u16, &'p str)> {
        self.container.ports(keys, self.options.host_address.is_some())
    }

    fn id(&self, ports: &[(u16, &str)], n: usize) -> String {
        let (number, protocol) = ports[n];
        let id = format!("{}:{number}", self.listed.name);
        if ports[..n].last().is_some_and(|(before, _)| *before == number) { twin_id(&id, protocol) } else { id }
    }

    /// Where clients reach a port.
    fn socket(
        &self,
        keys: &Keys,
        (own, protocol): (u16, &str),
        notes: &mut Vec<String>,
    ) -> Result<(Host, u16), String> {
        // A container that has ended has no address, and nothing will call it.
        if self.details.crash.is_some() {
            return Ok((Host::Name(self.listed.name.clone()), own));
        }
        let network = keys.get("network").or(self.options.network.as_deref());
        match (&self.options.host_address, self.container.networks.contains_key("host")) {
            (None, true) => Err("it uses the host's network, which needs --host-address".to_owned()),
            (None, false) => Ok((Host::Ip(self.container.address(network)?), own)),
            (Some(host), true) => Ok((host.clone(), own)),
            (Some(host), false) => {
                let (bound, port) = self.container.binding(own, protocol, host)?;
                if bound.is_unspecified() || bound.is_loopback() || Host::Ip(bound) == *host {
                    return Ok((host.clone(), port));
                }
                // NAT may lead there from an address that this machine does not have.
                if matches!(host, Host::Ip(_)) && is_this_machine(host) {
                    return Ok((Host::Ip(bound), port));
                }
                notes.push(format!(
                    "{}: its port {own} is published only on {bound}, so {host} must lead there",
                    keys.place
                ));
                Ok((host.clone(), port))
            }
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_on_one_address_is_not_registered_at_another_of_the_machine() {
        let text = r#"{"NetworkSettings": {"Ports": {"80/tcp": [{"HostIp": "192.0.2.1", "HostPort": "8080"}]}}}"#;
        let container = &Container::new(serde_json::from_str(text).unwrap());
        let listed = &Listed::new("", [].into(), true);
        // Beside loopback, the first is the only address that every machine can bind.
        for (given, expected, count) in
            [(Host::Ip([0; 4].into()), "192.0.2.1", 0), (Host::Name("nat".into()), "nat", 1)]
        {
            let (options, mut notes) = (&Docker::new(None, Some(given), false), Vec::new());
            let running = Running { listed, container, options, status: Status::Active, details: Details::default() };
            let (host, port) = running.socket(&listed.keys, (80, "tcp"), &mut notes).unwrap();
            assert_eq!((&*host.to_string(), port, notes.len()), (expected, 8080, count));
        }
    }
}
